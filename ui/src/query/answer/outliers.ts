import type { RangeData } from './range-data';

/** The median of this many series stands for that of all. */
const SAMPLE = 500;

/**
 * How far each series gets from the others: its largest distance from their median, in units of the usual distance at
 * that time. It finds jumps better than slow drift.
 */
export function outlierScores({ steps, metrics, values }: RangeData): Float64Array {
  const scores = new Float64Array(metrics.length);
  const stride = Math.max(1, Math.floor(metrics.length / SAMPLE));
  const middles = new Float64Array(steps).fill(NaN);
  const usuals = new Float64Array(steps);
  for (let column = 0; column < steps; column++) {
    const sample: number[] = [];
    for (let row = 0; row < metrics.length; row += stride) {
      const value = values[row * steps + column];
      if (Number.isFinite(value)) sample.push(value);
    }
    if (sample.length < 5) continue;
    const middle = median(sample);
    middles[column] = middle;
    usuals[column] = median(sample.map((value) => Math.abs(value - middle))) || Math.abs(middle) / 100 || 1e-9;
  }
  // Row by row, as the values lie in memory.
  for (let row = 0; row < metrics.length; row++) {
    for (let column = 0; column < steps; column++) {
      const score = Math.abs(values[row * steps + column] - middles[column]) / usuals[column];
      if (score > scores[row]) scores[row] = score;
    }
  }
  return scores;
}

function median(numbers: number[]): number {
  return Float64Array.from(numbers).sort()[numbers.length >> 1];
}
