import type { Sample } from '../api/types';
import { parseValue } from '../format/number';

const WIDTH = 180;
const HEIGHT = 44;
const PADDING = 4;

interface SparklineProps {
  values: Sample[];
  /** Seconds since 1970: the left edge, the start of the shaded range, and the right edge. */
  from: number;
  start: number;
  end: number;
}

/** A small graph without axes. The sentence beside it has the numbers. */
export function Sparkline({ values, from, start, end }: SparklineProps) {
  const points = values
    .map(([time, text]) => ({ time, value: parseValue(text) }))
    .filter(({ value }) => Number.isFinite(value));
  const low = Math.min(...points.map(({ value }) => value));
  const high = Math.max(...points.map(({ value }) => value));
  const step = Math.min(...values.slice(1).map(([time], index) => time - values[index][0]));
  const xOf = (time: number) => PADDING + ((WIDTH - 2 * PADDING) * (time - from)) / (end - from);
  const yOf = (value: number) => PADDING + (HEIGHT - 2 * PADDING) * (high > low ? (high - value) / (high - low) : 0.5);
  const path = points.map(({ time, value }, index) => {
    const place = `${xOf(time).toFixed(1)} ${yOf(value).toFixed(1)}`;
    // A gap stays a gap. `h0` draws a lone point as a dot.
    return index > 0 && time - points[index - 1].time < 1.5 * step ? `L${place}` : `M${place}h0`;
  });
  return (
    <svg class="sparkline" viewBox={`0 0 ${WIDTH} ${HEIGHT}`} aria-hidden="true">
      <rect x={xOf(start)} width={WIDTH - xOf(start)} height={HEIGHT} />
      <path d={path.join('')} />
    </svg>
  );
}
