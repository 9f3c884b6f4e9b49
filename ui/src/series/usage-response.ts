// The answer of status/usage.

export interface UsedSelector {
  /** Empty for a request that has read several tenants. */
  selector: string;
  source: string;
  lastUsed: number;
  count: number;
  /** Its labels that the printed rule sums over. */
  loses: string[];
}

export interface LabelUsage {
  name: string;
  values: number;
  isUsed: boolean;
  isSummed: boolean;
}

export interface MetricUsage {
  name: string;
  state: 'used' | 'unused' | 'sentOn' | 'unknown';
  isPerhapsUsed?: boolean;
  isSentOn: boolean;
  lastUsed: number | null;
  series: number;
  bytes: number;
  savedSeries: number;
  savedBytes: number;
  labels: LabelUsage[];
  selectors: UsedSelector[];
  lines: { kind: string; help: string; yaml: string }[];
}

export interface Usage {
  since: number;
  reason: 'asked' | 'recordingBegan' | 'earlierVersion' | 'tableFull';
  reasonText: string;
  metricCount: number;
  seriesCount: number;
  unusedMetricCount: number;
  unusedSeriesCount: number;
  metrics: MetricUsage[];
  unnamed: UsedSelector[];
  unnamedCount: number;
}

export const summedLabels = ({ labels }: MetricUsage) => labels.filter((l) => l.isSummed).map((l) => l.name);
