export function formatInteger(value: number): string {
  return value.toLocaleString('en');
}

/** `1 target`, `3,000 targets`. */
export function formatCount(count: number, singular: string, plural = `${singular}s`): string {
  return `${formatInteger(count)} ${count === 1 ? singular : plural}`;
}

export function formatBytes(bytes: number): string {
  const units = ['B', 'KiB', 'MiB', 'GiB', 'TiB', 'PiB'];
  let unit = 0;
  let size = bytes;
  while (size >= 1024 && unit < units.length - 1) {
    size /= 1024;
    unit++;
  }
  return `${unit === 0 ? size : size.toFixed(size < 10 ? 1 : 0)} ${units[unit]}`;
}

export function formatPercent(share: number): string {
  const percent = 100 * share;
  if (percent > 0 && percent < 1) return '< 1 %';
  if (percent > 99 && percent < 100) return '> 99 %';
  return `${Math.round(percent)} %`;
}

const PREFIXES: [number, string][] = [
  [1e12, 'T'],
  [1e9, 'G'],
  [1e6, 'M'],
  [1e4, 'k'],
];

const DIGITS = 4;
/** Beyond these, a double has only noise. */
export const DIGITS_MAX = 15;

/** A sample in a column of a table or at an axis: four digits (three below 1) unless more are given, and a unit prefix. */
export function formatValue(value: number | undefined, digits?: number): string {
  if (value === undefined) return '–';
  if (Number.isNaN(value)) return 'NaN';
  if (!Number.isFinite(value)) return value > 0 ? '+Inf' : '−Inf';
  return formatFinite(value, digits).replaceAll('-', '−');
}

function formatFinite(value: number, digits?: number): string {
  const size = Math.abs(value);
  if (size < 1e-100) return '0';
  if (size >= 1e15 || size < 1e-4) {
    return digits ? Number(value.toPrecision(digits)).toExponential() : value.toExponential(2);
  }
  if (Number.isInteger(value) && size < 1e5) return String(value);
  const [scale, prefix] = PREFIXES.find(([least]) => size >= least) ?? [1, ''];
  const unit = prefix === 'k' ? 1e3 : scale;
  const rounded = Number((value / unit).toPrecision(digits ?? (size < 1 ? DIGITS - 1 : DIGITS)));
  return prefix ? `${rounded} ${prefix}` : String(rounded);
}

/** The digits that show the difference of two values to two places. Undefined if the usual ones do, or if it is noise. */
export function digitsToTell(a: number, b: number): number | undefined {
  const size = Math.max(Math.abs(a), Math.abs(b));
  const digits = Math.floor(Math.log10(size)) - Math.floor(Math.log10(Math.abs(a - b))) + 2;
  const usual = size < 1 || size >= 1e15 ? DIGITS - 1 : DIGITS;
  return digits > usual && digits <= DIGITS_MAX ? digits : undefined;
}

/** The labels of an axis, with as many digits as it takes to tell neighbours apart. */
export function formatTicks(ticks: number[]): string[] {
  const digits = Math.max(0, ...ticks.slice(1).map((tick, index) => digitsToTell(ticks[index], tick) ?? 0));
  return ticks.map((tick) => formatValue(tick, digits || undefined));
}

/** The number of a sample as the API writes it. */
export function parseValue(text: string | undefined): number {
  return Number(text?.replace('Inf', 'Infinity'));
}

/** Every digit, as the API writes it. */
export function formatExact(value: number): string {
  return String(value)
    .replace(/^Infinity/, '+Inf')
    .replace('Infinity', 'Inf');
}
