import type { Labels, QueryStats } from '../../api/types';

/** Count of samples between two bounds of a native histogram. */
export type Bucket = [lower: number, upper: number, count: number];

/** The answer of a range query: all series on one grid of times. */
export interface RangeData {
  /** Seconds since 1970 of the first column. */
  start: number;
  stepSeconds: number;
  steps: number;
  metrics: Labels[];
  /** `values[row * steps + column]`; NaN where a series has no value. */
  values: Float64Array;
  /** The native histograms of all series together, for each column. */
  buckets?: Bucket[][];
  warnings: string[];
  infos: string[];
  stats?: QueryStats;
}

export interface RangeRequest {
  /** The address under which `api/v1/` lies. */
  base: string;
  headers: Record<string, string>;
  query: string;
  start: number;
  end: number;
  stepSeconds: number;
}
