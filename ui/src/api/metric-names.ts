// Names and help texts of all metrics, for completion.
import { costlyPauseMs } from './poll';
import { request } from './request';

export interface MetricMetadata {
  type: string;
  help: string;
  unit?: string;
}

export type MetadataByMetric = Record<string, MetricMetadata[]>;

/** Spares the server a request for each letter. */
const CACHED_MS_MIN = 2e3;

function cached<T>(load: () => Promise<T>): () => Promise<T> {
  let value: Promise<T>;
  let expiresMs = 0;
  return () => {
    const beganMs = Date.now();
    if (beganMs < expiresMs) return value;
    expiresMs = Infinity;
    value = load();
    value.then(
      () => (expiresMs = Date.now() + costlyPauseMs(Date.now() - beganMs, CACHED_MS_MIN)),
      () => (expiresMs = 0),
    );
    return value;
  };
}

export const loadMetricNames = cached(async () => (await request<string[]>('label/__name__/values')).data);

export const loadMetadata = cached(async () => (await request<MetadataByMetric>('metadata')).data);

/** Metadata knows a histogram by its own name; its series end in _bucket, _sum and _count. */
export function metadataOf(all: MetadataByMetric, metric: string): MetricMetadata | undefined {
  return (all[metric] ?? all[metric.replace(/_(bucket|sum|count|total)$/, '')])?.[0];
}
