import { endMsOf, loadReasons } from '../../api/explain';
import { countSeries } from '../../api/instant';
import { metadataOf, type MetadataByMetric } from '../../api/metric-names';
import { seriesSelector } from '../../format/labels';
import { endSecondsOf } from '../time-range';

export interface Metric {
  name: string;
  /** '' if it is not known. */
  type: string;
  help: string;
  /** The suffixes of the series that it has; '' stands for the name itself. */
  suffixes: string[];
}

/** The series `_bucket`, `_sum` and `_count` of a histogram are one metric to people. */
export function listMetrics(names: string[], metadata: MetadataByMetric): Metric[] {
  const known = new Set(names);
  const metrics = new Map<string, Metric>();
  for (const series of names) {
    const base = series.replace(/_(bucket|sum|count)$/, '');
    const baseType = metadata[base]?.[0]?.type;
    const isHistogram = baseType === 'histogram' || (known.has(`${base}_bucket`) && known.has(`${base}_count`));
    const name = isHistogram || baseType === 'summary' ? base : series;
    const about = metadataOf(metadata, name);
    const type = isHistogram ? 'histogram' : typeOf(name, about?.type);
    if (!metrics.has(name)) metrics.set(name, { name, type, help: about?.help ?? '', suffixes: [] });
    metrics.get(name)!.suffixes.push(series.slice(name.length));
  }
  return [...metrics.values()];
}

function typeOf(name: string, type: string | undefined): string {
  if (type && type !== 'unknown') return type;
  return name.endsWith('_total') ? 'counter' : '';
}

interface FirstQuery {
  description: string;
  expression: string;
}

/**
 * What to ask first of a metric, the best first: people who are new do not know that a counter needs a rate. The last
 * one is a plain selector.
 */
export function firstQueries({ name, type, suffixes }: Metric): FirstQuery[] {
  const selector = (suffix: string) => seriesSelector({ __name__: name + suffix });
  const rate = (suffix: string) => `rate(${selector(suffix)}[5m])`;
  const has = (suffix: string) => suffixes.includes(suffix);
  const queries: FirstQuery[] = [];
  const add = (description: string, expression: string) => queries.push({ description, expression });
  if (has('_bucket')) add('95th percentile', `histogram_quantile(0.95, sum by (le) (${rate('_bucket')}))`);
  if (has('') && type === 'histogram') add('95th percentile', `histogram_quantile(0.95, sum(${rate('')}))`);
  if (!has('') && has('_sum') && has('_count')) add('mean', `${rate('_sum')} / ${rate('_count')}`);
  if (type === 'counter') add('rate', rate(''));
  add('value', selector(has('') ? '' : suffixes.at(-1)!));
  return queries;
}

/**
 * The first query that has series at the end of its graph: a rate has none if the samples are few or far apart. If the
 * metric has ended, `endMs` is the time of its last sample.
 */
export async function chooseFirstQuery(metric: Metric): Promise<{ expression: string; endMs?: number }> {
  const expressions = firstQueries(metric).map(({ expression }) => expression);
  const selector = expressions.pop()!;
  try {
    const reasons = await loadReasons(selector, Date.now());
    const ended = reasons.flatMap(({ fixes }) => fixes).find((fix) => 'time' in fix);
    const endMs = ended && endMsOf(ended);
    const timeMs = endSecondsOf({ endMs }) * 1000;
    for (const expression of expressions) if (await countSeries(expression, timeMs)) return { expression, endMs };
    return { expression: selector, endMs };
  } catch {
    // The answer shows an error better than this list can.
    return { expression: expressions[0] ?? selector };
  }
}
