// Small instant queries, with which the page finds out things by itself.
import { parseValue } from '../format/number';
import { enclose } from '../promql/enclose';
import { BACKGROUND, request } from './request';
import type { Labels, QueryData } from './types';
import { showWarnings } from './warnings';

export interface CountedLabels {
  labels: Labels;
  value: number;
}

/** The series that `expression` returns at `timeMs`, or now. */
export async function queryVector(expression: string, timeMs?: number, signal?: AbortSignal): Promise<CountedLabels[]> {
  const time = timeMs === undefined ? undefined : timeMs / 1000;
  const { data, warnings } = await request<QueryData>('query', { query: expression, time }, signal, BACKGROUND);
  if (signal) showWarnings(signal, expression, warnings);
  if (data.resultType !== 'vector') return [];
  return data.result.map(({ metric, value }) => ({ labels: metric, value: parseValue(value?.[1]) }));
}

/** The number of series that `expression` returns at `timeMs`. */
export async function countSeries(expression: string, timeMs?: number, signal?: AbortSignal): Promise<number> {
  const [count] = await queryVector(`count${enclose(expression)}`, timeMs, signal);
  return count?.value ?? 0;
}
