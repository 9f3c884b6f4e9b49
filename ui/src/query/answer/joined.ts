// The answers of several expressions as one, for one graph and one table.
import type { InstantSeries } from '../../api/types';
import { mergeWarnings } from '../../api/warnings';
import type { RangeData } from './range-data';

/** The label that says which expression has returned a series. No stored series has it. */
export const EXPRESSION_LABEL = '__expression__';

export function joinInstants(expressions: string[], all: InstantSeries[][]): InstantSeries[] {
  if (all.length === 1) return all[0];
  return all.flatMap((list, index) =>
    list.map((series) => ({ ...series, metric: { ...series.metric, [EXPRESSION_LABEL]: expressions[index] } })),
  );
}

/** All have the same times. Native histograms become lines of their counts. */
export function joinRanges(expressions: string[], all: RangeData[]): RangeData {
  if (all.length === 1) return all[0];
  const metrics = all.flatMap((data, index) =>
    data.metrics.map((labels) => ({ ...labels, [EXPRESSION_LABEL]: expressions[index] })),
  );
  const { start, stepSeconds, steps } = all[0];
  const values = new Float64Array(metrics.length * steps);
  let at = 0;
  for (const data of all) {
    values.set(data.values, at);
    at += data.values.length;
  }
  const totalQueryableSamples = all.reduce((sum, { stats }) => sum + (stats?.samples?.totalQueryableSamples ?? 0), 0);
  const execTotalTime = Math.max(...all.map(({ stats }) => stats?.timings?.execTotalTime ?? 0));
  const stats = { samples: { totalQueryableSamples }, timings: { execTotalTime } };
  const warnings = mergeWarnings(all.map((data) => data.warnings));
  const infos = mergeWarnings(all.map((data) => data.infos));
  return { start, stepSeconds, steps, metrics, values, warnings, infos, stats };
}
