import { countSeries, queryVector } from '../api/instant';
import { request } from '../api/request';
import { showWarnings } from '../api/warnings';
import { formatDuration } from '../format/duration';
import { labelName, quote } from '../format/labels';

/** What a label adds to the number of series of a metric. */
export interface LabelEffect {
  name: string;
  valueCount: number;
  /** How many series would be left if the label were dropped. */
  seriesWithout: number;
  /** The share of series that this would save. */
  share: number;
}

export interface Source {
  job?: string;
  instance?: string;
  seriesCount: number;
}

export interface MetricStatistics {
  /** All that had a sample within the time. */
  seriesCount: number;
  /** Those of them that have a value now. */
  activeCount: number;
  /** Active series more than an hour ago. */
  growth: number;
  /** Those that would save the most first. */
  labels: LabelEffect[];
  sources: Source[];
}

/** Each label costs two queries. */
const LABELS_MAX = 30;

/** The series of `selector` that had a sample within a time, also those that have ended. */
export function seriesWithin(selector: string, lengthMs: number): string {
  return `last_over_time(${selector}[${formatDuration(lengthMs)}])`;
}

export async function readMetricStatistics(
  metric: string,
  lengthMs: number,
  signal: AbortSignal,
): Promise<MetricStatistics> {
  const nowMs = Date.now();
  const active = `{__name__=${quote(metric)}}`;
  const selector = seriesWithin(active, lengthMs);
  const count = (expression: string) => countSeries(expression, nowMs, signal);
  const [seriesCount, activeCount, activeBefore, labelNames, sources] = await Promise.all([
    count(selector),
    count(active),
    count(`${active} offset 1h`),
    request<string[]>('labels', { 'match[]': active, start: (nowMs - lengthMs) / 1000 }, signal),
    queryVector(`topk(5, count by (job, instance) (${selector}))`, nowMs, signal),
  ]);

  showWarnings(signal, 'labels', labelNames.warnings);

  const names = labelNames.data.filter((name) => name !== '__name__').slice(0, LABELS_MAX);
  const effectOf = async (name: string): Promise<LabelEffect> => {
    const [valueCount, seriesWithout] = await Promise.all([
      count(`count by (${labelName(name)}) (${selector})`),
      count(`count without (${labelName(name)}) (${selector})`),
    ]);
    return { name, valueCount, seriesWithout, share: seriesCount ? 1 - seriesWithout / seriesCount : 0 };
  };
  const labels = await Promise.all(names.map(effectOf));

  return {
    seriesCount,
    activeCount,
    growth: activeCount - activeBefore,
    labels: labels.sort((a, b) => b.share - a.share),
    sources: sources
      .map(({ labels: { job, instance }, value }) => ({ job, instance, seriesCount: value }))
      .sort((a, b) => b.seriesCount - a.seriesCount),
  };
}
