import { parseValue } from '../../format/number';
import type { Bucket, RangeData } from './range-data';

/** A histogram over time: columns of time, rows of sizes, and in each cell the number of samples. */
export interface Heatmap {
  /** One more than there are rows. */
  bounds: number[];
  steps: number;
  /** `cells[row * steps + column]` */
  cells: Float64Array;
}

/** Native histograms, or series that differ in `le` only. */
export function readHeatmap(data: RangeData): Heatmap | undefined {
  return data.buckets ? ofNative(data.buckets) : ofClassic(data);
}

function ofNative(columns: Bucket[][]): Heatmap {
  const steps = columns.length;
  const bounds = [...new Set(columns.flat().flatMap(([lower, upper]) => [lowerBound(lower, upper), upper]))];
  bounds.sort((a, b) => a - b);
  const rows = new Map(bounds.map((bound, row) => [bound, row]));
  const cells = new Float64Array(bounds.length * steps);
  columns.forEach((buckets, column) => {
    for (const [lower, upper, count] of buckets) {
      const end = rows.get(upper)!;
      for (let row = rows.get(lowerBound(lower, upper))!; row < end; row++) cells[row * steps + column] += count;
    }
  });
  return { bounds, steps, cells };
}

/** The bucket around zero is drawn from zero on. */
function lowerBound(lower: number, upper: number): number {
  return lower < 0 && upper > 0 ? 0 : lower;
}

function ofClassic({ metrics, steps, values }: RangeData): Heatmap | undefined {
  const names = Object.keys(metrics[0] ?? {}).filter((name) => name !== 'le');
  const areBuckets = metrics.every((m) => m.le !== undefined && names.every((name) => m[name] === metrics[0][name]));
  if (metrics.length < 3 || !areBuckets) return undefined;

  const buckets = metrics
    .map(({ le }, series) => ({ upper: parseValue(le), series }))
    .sort((a, b) => a.upper - b.upper);
  const cells = new Float64Array((buckets.length + 1) * steps);
  buckets.forEach(({ series }, row) => {
    // Buckets of classic histograms hold all smaller samples, too.
    const below = buckets[row - 1]?.series;
    for (let column = 0; column < steps; column++) {
      const smaller = below === undefined ? 0 : values[below * steps + column] || 0;
      cells[row * steps + column] = Math.max(0, (values[series * steps + column] || 0) - smaller);
    }
  });
  return { bounds: [0, ...buckets.map(({ upper }) => upper)], steps, cells };
}
