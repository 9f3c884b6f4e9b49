import { formatElapsed } from './duration';
import { formatBytes, formatExact, formatValue } from './number';
import { formatDateTime } from './time';

/** Seconds since 1970 of the years 2001 to 2096. No duration is that long. */
const DATES = [1e9, 4e9];

/** A value in the unit that the name of its metric gives. Empty if that is no easier to read than its digits. */
export function formatReadable(value: number, metric = ''): string {
  if (!Number.isFinite(value)) return '';
  const readable = inUnit(value, metric);
  if (readable) return value < 0 ? `−${readable}` : readable;
  return Math.abs(value) >= 1e5 && formatExact(value).length > 5 ? formatValue(value) : '';
}

function inUnit(value: number, metric: string): string | undefined {
  const size = Math.abs(value);
  const isDate = (seconds: number) => seconds >= DATES[0] && seconds < DATES[1];
  if (/[_.](count|bucket)$/.test(metric)) return undefined;
  if (/(time|timestamp|date|created|expiry|success)(_seconds|_milliseconds|_ms)?$/.test(metric)) {
    if (isDate(value)) return formatDateTime(value * 1000);
    if (isDate(value / 1000)) return formatDateTime(value);
  }
  const [, unit] = metric.match(/[_.](bytes|seconds|milliseconds|ratio)(_total|_sum)?$/) ?? [];
  if (unit === 'bytes' && size >= 1024) return formatBytes(size);
  if (unit === 'seconds' && size) return formatElapsed(size * 1000);
  if (unit === 'milliseconds' && size) return formatElapsed(size);
  return unit === 'ratio' ? `${Number((100 * size).toPrecision(3))} %` : undefined;
}
