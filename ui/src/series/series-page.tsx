import type { Labels } from '../api/types';
import { useApi } from '../api/use-api';
import { link, replaceAddress, useSearch } from '../app/address';
import { Choice } from '../components/choice';
import { Failure } from '../components/failure';
import { FilterField } from '../components/filter-field';
import { Headline } from '../components/headline';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { ShareBar } from '../components/share-bar';
import { textFilter } from '../components/text-filter';
import { parseDuration } from '../format/duration';
import { formatBytes, formatCount, formatInteger, formatPercent } from '../format/number';
import { ChurnRows } from './churn-rows';
import { LabelDetails } from './label-details';
import { MetricDetails } from './metric-details';
import { UsageRows } from './usage-rows';

interface Entry {
  name: string;
  value: number;
}

interface TsdbStatus {
  headStats: { numSeries: number; minTime: number };
  seriesCountByMetricName: Entry[];
  seriesCountByLabelValuePair: Entry[];
  labelValueCountByLabelName: Entry[];
  memoryInBytesByLabelName: Entry[];
}

type View = 'metrics' | 'pairs' | 'labels' | 'memory';

const VIEWS = ['metrics', 'usage', 'churn', 'pairs', 'labels', 'memory'] as const;
const RANGES = ['1h', '6h', '1d', '1w'];
const USAGE_RANGES = ['1w', '30d', '90d', '1y'];
const ENTRIES_MAX = 200;
const HOUR_MS = 3600e3;

/** Where the series come from: metrics, their labels, and the targets that bring them. */
export function SeriesPage() {
  const { response, receivedMs, error } = useApi<TsdbStatus>('status/tsdb', {
    params: { limit: ENTRIES_MAX },
    kind: 'costly',
  });
  const search = useSearch();
  const view = VIEWS.find((view) => view === search.get('show')) ?? 'metrics';
  const filter = search.get('search') ?? '';
  const ranges = view === 'usage' ? USAGE_RANGES : RANGES;
  const range = ranges.find((range) => range === search.get('range')) ?? '';
  const change = (changes: Record<string, string>) =>
    replaceAddress(link('series', { show: view, search: filter, range, ...changes }));
  if (!response) return error ? <Failure error={error} subject="series statistics" /> : <div class="blank" />;

  const status = response.data;
  const seriesCount = status.headStats.numSeries;
  const inMemoryMs = Math.max(1, Math.ceil((receivedMs! - status.headStats.minTime) / HOUR_MS)) * HOUR_MS;
  const lengthMs = parseDuration(range) ?? inMemoryMs;
  const [largest] = status.seriesCountByMetricName;
  return (
    <>
      <Headline
        more={
          largest &&
          view !== 'usage' && (
            <>
              <bdi>{largest.name}</bdi> has {formatPercent(largest.value / seriesCount)} of them. Open a metric to see
              which of its labels has the most effect.
            </>
          )
        }
      >
        {formatCount(seriesCount, 'series', 'series')} in memory.
      </Headline>
      <div class="tools">
        <Choice
          name="Show"
          value={view}
          options={[
            { id: 'metrics', label: 'Metrics' },
            { id: 'usage', label: 'Usage' },
            { id: 'churn', label: 'Churn' },
            { id: 'pairs', label: 'Label values' },
            { id: 'labels', label: 'Labels' },
            { id: 'memory', label: 'Memory' },
          ]}
          onChange={(show) => change({ show })}
        />
        <FilterField name="Filter by name" value={filter} onChange={(search) => change({ search })} />
        <select
          aria-label={view === 'usage' ? 'Time in which uses count' : 'Time of churn and of opened rows'}
          value={range}
          onChange={(event) => change({ range: event.currentTarget.value })}
        >
          <option value="">{view === 'usage' ? 'All recorded uses' : 'The time in memory'}</option>
          {ranges.map((range) => (
            <option key={range} value={range}>
              Last {range}
            </option>
          ))}
        </select>
      </div>
      {view === 'usage' ? (
        <UsageRows key={range} lengthMs={parseDuration(range)} filter={filter} />
      ) : view === 'churn' ? (
        <ChurnRows key={lengthMs} lengthMs={lengthMs} filter={filter} />
      ) : (
        <EntryRows status={status} view={view} filter={filter} lengthMs={lengthMs} />
      )}
    </>
  );
}

interface EntryRowsProps {
  status: TsdbStatus;
  view: View;
  filter: string;
  /** The time that opened rows look back. */
  lengthMs: number;
}

function EntryRows({ status, view, filter, lengthMs }: EntryRowsProps) {
  const isNarrow = useNarrowScreen();
  const entries = entriesOf(status, view);
  const matches = textFilter(filter);
  const shown = entries.filter(({ name }) => matches([name], labelsOf(view, name)));
  return (
    <>
      <Rows
        key={view}
        name="Series statistics"
        parameter="open_row"
        rows={shown}
        columns={columnsOf(view, entries, status.headStats.numSeries, isNarrow)}
        keyOf={({ name }) => name}
        initialCount={40}
        detail={({ name }) => <EntryDetails view={view} name={name} lengthMs={lengthMs} />}
      />
      {!shown.length && (
        <p class="hint">
          Nothing matches “{filter}” among the largest {formatInteger(entries.length)}.
        </p>
      )}
    </>
  );
}

function entriesOf(status: TsdbStatus, view: View): Entry[] {
  switch (view) {
    case 'metrics':
      return status.seriesCountByMetricName;
    case 'pairs':
      return status.seriesCountByLabelValuePair;
    case 'labels':
      return status.labelValueCountByLabelName;
    case 'memory':
      return status.memoryInBytesByLabelName;
  }
}

/** `job=node`. A value may contain `=`. */
function splitPair(pair: string): [label: string, value: string] {
  const at = pair.indexOf('=');
  return [pair.slice(0, at), pair.slice(at + 1)];
}

function labelsOf(view: View, name: string): Labels {
  if (view === 'pairs') return Object.fromEntries([splitPair(name)]);
  return view === 'metrics' ? { __name__: name } : {};
}

function EntryDetails({ view, name, lengthMs }: { view: View; name: string; lengthMs: number }) {
  if (view === 'metrics') return <MetricDetails metric={name} lengthMs={lengthMs} />;
  const [label, value] = view === 'pairs' ? splitPair(name) : [name];
  return <LabelDetails label={label} value={value} lengthMs={lengthMs} />;
}

const HEADS: Record<View, { value: string; name: string }> = {
  metrics: { value: 'series', name: 'metric' },
  pairs: { value: 'series', name: 'label = value' },
  labels: { value: 'values', name: 'label' },
  memory: { value: 'memory', name: 'label' },
};

/** Only the share of series is one of a known whole; the others are compared with the largest. */
function columnsOf(view: View, entries: Entry[], seriesCount: number, isNarrow: boolean): Column<Entry>[] {
  const isShareOfSeries = view === 'metrics' || view === 'pairs';
  const whole = Math.max(1, isShareOfSeries ? seriesCount : (entries[0]?.value ?? 0));
  const columns: Column<Entry>[] = [
    {
      id: 'value',
      head: HEADS[view].value,
      width: '80px',
      alignRight: true,
      cell: ({ value }) => (view === 'memory' ? formatBytes(value) : formatInteger(value)),
    },
  ];
  if (isShareOfSeries) {
    columns.push({
      id: 'share',
      head: 'share',
      width: '52px',
      alignRight: true,
      cell: ({ value }) => formatPercent(value / whole),
    });
  }
  if (!isNarrow) {
    columns.push({
      id: 'bar',
      head: <span class="unseen">share</span>,
      width: '160px',
      cell: ({ value }) => <ShareBar parts={[{ size: value }, { size: whole - value, tone: 'rest' }]} />,
    });
  }
  columns.push({
    id: 'name',
    head: HEADS[view].name,
    width: 'minmax(120px, 1fr)',
    cell: ({ name }) => (
      <bdi class="wraps" title={name}>
        {name}
      </bdi>
    ),
  });
  return columns;
}
