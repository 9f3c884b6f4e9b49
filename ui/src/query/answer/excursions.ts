// What happens between the steps of a graph, and which series meet its condition.
import type { Labels } from '../../api/types';
import type { Comparison } from '../../promql/syntax';
import type { RangeData } from './range-data';

/** Functions over time drop the name of the metric. */
function keyOf({ __name__, __type__, __unit__, ...labels }: Labels): string {
  return JSON.stringify(labels);
}

/** Adds an empty row for each series that has existed only between two steps. */
export function withRowsOf(data: RangeData, excursions: RangeData): RangeData {
  const known = new Set(data.metrics.map(keyOf));
  const missing = excursions.metrics.filter((labels) => !known.has(keyOf(labels)));
  if (!missing.length) return data;
  const [name, ...otherNames] = new Set(data.metrics.map(({ __name__ }) => __name__));
  const named = missing.map((labels) => (name && !otherNames.length ? { __name__: name, ...labels } : labels));
  const values = new Float64Array(data.values.length + missing.length * data.steps).fill(NaN);
  values.set(data.values);
  return { ...data, metrics: [...data.metrics, ...named], values };
}

/** Shows at each step the excursion since the step before, if there was one. */
export function withExcursions(data: RangeData, excursions: RangeData): RangeData {
  const { steps } = data;
  const rows = new Map<string, number | undefined>();
  // An excursion cannot be assigned if two series differ only in their names.
  data.metrics.map(keyOf).forEach((key, row) => rows.set(key, rows.has(key) ? undefined : row));
  const values = data.values.slice();
  excursions.metrics.forEach((labels, from) => {
    const row = rows.get(keyOf(labels));
    if (row === undefined) return;
    for (let step = 0; step < steps; step++) {
      const value = excursions.values[from * steps + step];
      if (!Number.isNaN(value)) values[row * steps + step] = value;
    }
  });
  return { ...data, values };
}

/** For each row, at how many steps it meets the condition. */
export function countOffences({ metrics, values, steps }: RangeData, comparison: Comparison): Int32Array {
  const counts = new Int32Array(metrics.length);
  for (let at = 0; at < values.length; at++) {
    if (meets(values[at], comparison)) counts[Math.floor(at / steps)]++;
  }
  return counts;
}

/** NaN is a gap. */
export function meets(value: number, { operator, limit }: Comparison): boolean {
  if (value === limit) return operator !== '!=' && operator.endsWith('=');
  if (value < limit) return operator === '!=' || operator.startsWith('<');
  return value > limit && (operator === '!=' || operator.startsWith('>'));
}
