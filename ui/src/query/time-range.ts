import { formatDuration, parseDuration } from '../format/duration';

/** The time that all graphs and tables of the page show. */
export interface TimeRange {
  lengthMs: number;
  /** Undefined: it ends now, and moves on. */
  endMs?: number;
}

export const DEFAULT_LENGTH_MS = 3600e3;

export const REFRESH_SECONDS = [5, 15, 60];

export const LENGTHS_MS = ['5m', '15m', '30m', '1h', '3h', '6h', '12h', '1d', '2d', '1w', '2w', '4w'].map((text) =>
  parseDuration(text)!,
);

export function endOf(range: TimeRange): number {
  return range.endMs ?? Date.now();
}

/** The time of the last point of a graph. */
export function endSecondsOf({ endMs }: Pick<TimeRange, 'endMs'>): number {
  return Math.floor((endMs ?? Date.now()) / 1000);
}

/** Half a range later, or with -1 earlier. */
export function shift(range: TimeRange, direction: 1 | -1): TimeRange {
  const endMs = endOf(range) + (direction * range.lengthMs) / 2;
  return { ...range, endMs: endMs < Date.now() - 1000 ? endMs : undefined };
}

export function widen(range: TimeRange): TimeRange {
  return { ...range, lengthMs: LENGTHS_MS.find((length) => length > range.lengthMs) ?? range.lengthMs * 2 };
}

export function narrow(range: TimeRange): TimeRange {
  return { ...range, lengthMs: LENGTHS_MS.findLast((length) => length < range.lengthMs) ?? range.lengthMs / 2 };
}

const UNITS: Record<string, string> = { s: 'second', m: 'minute', h: 'hour', d: 'day', w: 'week' };

/** `15 minutes`, `1 day`. */
export function describeLength(lengthMs: number): string {
  const text = formatDuration(Math.round(lengthMs / 1000) * 1000);
  const [, count, unit] = text.match(/^(\d+)([smhdw])$/) ?? [];
  if (!unit) return text;
  return `${count} ${UNITS[unit]}${count === '1' ? '' : 's'}`;
}
