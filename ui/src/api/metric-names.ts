// Names and help texts of all metrics, for completion and the list of metrics. Fetched once in a while.
import { request } from './request';

export interface MetricMetadata {
  type: string;
  help: string;
  unit?: string;
}

export type MetadataByMetric = Record<string, MetricMetadata[]>;

const MAX_AGE_MS = 5 * 60e3;

function cached<T>(load: () => Promise<T>): () => Promise<T> {
  let value: Promise<T> | undefined;
  let loadedMs = 0;
  return () => {
    if (value && Date.now() - loadedMs < MAX_AGE_MS) return value;
    loadedMs = Date.now();
    const loading = load();
    value = loading;
    loading.catch(() => (value = undefined));
    return loading;
  };
}

export const loadMetricList = cached(() => request<string[]>('label/__name__/values'));

export const loadMetricNames = async () => (await loadMetricList()).data;

export const loadMetadata = cached(async () => (await request<MetadataByMetric>('metadata')).data);

/** Metadata knows a histogram by its own name; its series end in _bucket, _sum and _count. */
export function metadataOf(all: MetadataByMetric, metric: string): MetricMetadata | undefined {
  return (all[metric] ?? all[metric.replace(/_(bucket|sum|count|total)$/, '')])?.[0];
}
