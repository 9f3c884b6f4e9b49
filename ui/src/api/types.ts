// What the API answers, as far as several parts of the page read it.

export type Labels = Record<string, string>;

/** Seconds since 1970, and the value as text. */
export type Sample = [number, string];

export interface Histogram {
  count: string;
  sum: string;
  /** Which bounds belong to the bucket, lower bound, upper bound, count. */
  buckets?: [number, string, string, string][];
}

export interface InstantSeries {
  metric: Labels;
  value?: Sample;
  histogram?: [number, Histogram];
}

export interface RangeSeries {
  metric: Labels;
  values?: Sample[];
  histograms?: [number, Histogram][];
}

export interface QueryStats {
  /** Seconds. */
  timings?: { execTotalTime?: number };
  samples?: { totalQueryableSamples?: number };
}

export type QueryData = { stats?: QueryStats } & (
  | { resultType: 'vector'; result: InstantSeries[] }
  | { resultType: 'matrix'; result: RangeSeries[] }
  | { resultType: 'scalar' | 'string'; result: Sample }
);
