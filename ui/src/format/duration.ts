const UNITS: [string, number][] = [
  ['y', 365 * 86400e3],
  ['w', 7 * 86400e3],
  ['d', 86400e3],
  ['h', 3600e3],
  ['m', 60e3],
  ['s', 1e3],
  ['ms', 1],
];
const PART = /(\d+(?:\.\d+)?)(ms|[ywdhms])/g;
const WHOLE = /^(\d+(?:\.\d+)?(ms|[ywdhms]))+$/;

/** Milliseconds of a duration as PromQL writes it (`1h30m`), or undefined. Spaces may surround the units. */
export function parseDuration(text: string): number | undefined {
  const trimmed = text.replace(/(?<=\d)\s+(?=[a-z])|(?<=[a-z])\s+/g, '').trim();
  if (!WHOLE.test(trimmed)) return undefined;
  let sum = 0;
  for (const [, number, unit] of trimmed.matchAll(PART)) {
    const [, size] = UNITS.find(([name]) => name === unit)!;
    sum += Number(number) * size;
  }
  return sum || undefined;
}

/** A duration as PromQL writes it: `1h30m`. */
export function formatDuration(ms: number): string {
  let text = '';
  let rest = ms;
  for (const [unit, size] of UNITS) {
    // 10d reads better than 1w3d.
    if (unit === 'w' && rest % size !== 0) continue;
    const count = Math.floor(rest / size);
    if (count) text += count + unit;
    rest -= count * size;
  }
  return text || '0s';
}

/** How long something took or how long ago it was, in one unit: `12 s`, `3 h`. */
export function formatElapsed(ms: number): string {
  const size = Math.abs(ms);
  if (size < 1) return `${size.toFixed(2)} ms`;
  if (size < 1e3) return `${Math.round(size)} ms`;
  if (size < 10e3) return `${(size / 1e3).toFixed(1)} s`;
  if (size < 90e3) return `${Math.round(size / 1e3)} s`;
  if (size < 2 * 3600e3) return `${Math.round(size / 60e3)} min`;
  if (size < 2 * 86400e3) return `${Math.round(size / 3600e3)} h`;
  return `${Math.round(size / 86400e3)} days`;
}
