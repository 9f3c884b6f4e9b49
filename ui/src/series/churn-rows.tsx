import { queryVector } from '../api/instant';
import { useLoad } from '../api/use-api';
import { Failure } from '../components/failure';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';
import { formatInteger } from '../format/number';
import { MetricDetails } from './metric-details';
import { seriesWithin } from './metric-statistics';

interface Churn {
  metric: string;
  seriesCount: number;
  endedCount: number;
}

const ALL = '{__name__=~".+"}';
const METRICS_MAX = 200;

/** The metrics with the most series within a time, and how many of these have ended. */
export function ChurnRows({ lengthMs, filter }: { lengthMs: number; filter: string }) {
  const { value: rows, error } = useLoad(lengthMs, (signal) => readChurn(lengthMs, signal), { kind: 'costly' });
  if (!rows && error?.isTransient) return <Failure error={error} subject="series counts" />;
  if (!rows && error) {
    return (
      <Note tone="bad">
        <b>Cannot count all series of this time.</b> Choose a shorter one, or open a metric under Metrics.{' '}
        {error.message}
      </Note>
    );
  }
  if (!rows) return <p class="hint">Counting …</p>;
  const matches = textFilter(filter);
  return (
    <Rows
      name="Series that have ended"
      parameter="open_row"
      rows={rows.filter(({ metric }) => matches([], { __name__: metric }))}
      columns={COLUMNS}
      keyOf={({ metric }) => metric}
      initialCount={40}
      detail={({ metric }) => <MetricDetails metric={metric} lengthMs={lengthMs} />}
    />
  );
}

async function readChurn(lengthMs: number, signal: AbortSignal): Promise<Churn[]> {
  const nowMs = Date.now();
  const [all, active] = await Promise.all([
    queryVector(`topk(${METRICS_MAX}, count by (__name__) (${seriesWithin(ALL, lengthMs)}))`, nowMs, signal),
    queryVector(`count by (__name__) (${ALL})`, nowMs, signal),
  ]);
  const activeCounts = new Map(active.map(({ labels, value }) => [labels.__name__, value]));
  return all
    .map(({ labels: { __name__: metric }, value }) => ({
      metric,
      seriesCount: value,
      endedCount: Math.max(0, value - (activeCounts.get(metric) ?? 0)),
    }))
    .sort((a, b) => b.endedCount - a.endedCount || b.seriesCount - a.seriesCount);
}

const COLUMNS: Column<Churn>[] = [
  { id: 'ended', head: 'ended', width: '80px', alignRight: true, cell: ({ endedCount }) => formatInteger(endedCount) },
  {
    id: 'series',
    head: 'series',
    width: '80px',
    alignRight: true,
    cell: ({ seriesCount }) => formatInteger(seriesCount),
  },
  {
    id: 'metric',
    head: 'metric',
    width: 'minmax(120px, 1fr)',
    cell: ({ metric }) => <bdi title={metric}>{metric}</bdi>,
  },
];
