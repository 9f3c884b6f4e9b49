import { useState } from 'preact/hooks';
import { useApi } from '../api/use-api';
import { Ago } from '../components/ago';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';
import { formatBytes, formatCount, formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import { SelectorList, UsageDetails } from './usage-details';
import { summedLabels, type MetricUsage, type Usage } from './usage-response';

const METRICS_MAX = 100;
/** Dashboards that are opened once a week are not known before. */
const YOUNG_MS = 7 * 86400e3;

/** The largest metrics, sorted by what could be saved. Uses that are older than `lengthMs` do not count. */
export function UsageRows({ lengthMs, filter }: { lengthMs?: number; filter: string }) {
  const [since] = useState(lengthMs && (Date.now() - lengthMs) / 1000);
  const { response, error } = useApi<Usage>('status/usage', { params: { limit: METRICS_MAX, since }, kind: 'costly' });
  const isNarrow = useNarrowScreen();
  if (!response) return error ? <Failure error={error} subject="usage" /> : <p class="hint">Counting …</p>;
  const usage = response.data;
  const matches = textFilter(filter);
  const shown = usage.metrics.filter((metric) => matches([finding(metric)], { __name__: metric.name }));
  const isYoung = Date.now() - usage.since < YOUNG_MS;
  return (
    <>
      <Note tone={isYoung || usage.reason === 'tableFull' ? 'warn' : 'none'}>
        <b>
          {formatInteger(usage.unusedMetricCount)} of {formatCount(usage.metricCount, 'metric', 'metrics')}, with{' '}
          {formatCount(usage.unusedSeriesCount, 'series', 'series')}, not queried since {formatDateTime(usage.since)}
        </b>
        , {usage.reasonText}. {isYoung && 'That is a short time: rare queries may not have run yet. '}
        Open a metric for the lines to copy. This page changes nothing.
      </Note>
      {usage.unnamedCount > 0 && (
        <details class="unnamed">
          <summary>
            {formatCount(usage.unnamedCount, 'selector', 'selectors')} without a metric name may read any of them
          </summary>
          <SelectorList selectors={usage.unnamed} />
        </details>
      )}
      <Rows
        name="What could be saved"
        parameter="open_row"
        rows={shown}
        columns={isNarrow ? [SAVES, METRIC] : [SAVES, ...SIZES, METRIC, ...USE]}
        keyOf={({ name }) => name}
        initialCount={40}
        detail={(metric) => <UsageDetails metric={metric} sinceMs={usage.since} />}
      />
      {!shown.length && filter && (
        <p class="hint">
          Nothing matches “{filter}” among the largest {formatInteger(usage.metrics.length)}.
        </p>
      )}
    </>
  );
}

function finding(metric: MetricUsage): string {
  const labels = summedLabels(metric);
  if (labels.length) return `unused: ${labels.join(', ')}`;
  if (metric.isPerhapsUsed) return 'perhaps used';
  return { used: '', unused: 'unused', sentOn: 'sent on', unknown: 'use unknown' }[metric.state];
}

const SAVES: Column<MetricUsage> = {
  id: 'saves',
  head: 'can save',
  width: '80px',
  alignRight: true,
  cell: ({ savedSeries }) => (savedSeries ? formatInteger(savedSeries) : <span class="quiet">–</span>),
};

const SIZES: Column<MetricUsage>[] = [
  { id: 'series', head: 'of series', width: '80px', alignRight: true, cell: ({ series }) => formatInteger(series) },
  { id: 'bytes', head: 'bytes', width: '80px', alignRight: true, cell: ({ bytes }) => formatBytes(bytes) },
];

const METRIC: Column<MetricUsage> = {
  id: 'metric',
  head: 'metric',
  width: 'minmax(120px, 3fr)',
  cell: ({ name }) => (
    <bdi class="wraps" title={name}>
      {name}
    </bdi>
  ),
};

const USE: Column<MetricUsage>[] = [
  {
    id: 'finding',
    head: 'finding',
    width: 'minmax(90px, 2fr)',
    cell: (metric) => <bdi title={finding(metric)}>{finding(metric)}</bdi>,
  },
  {
    id: 'last',
    head: 'last used',
    width: '110px',
    alignRight: true,
    cell: ({ lastUsed }) => (lastUsed === null ? <span class="quiet">–</span> : <Ago ms={lastUsed} />),
  },
];
