import { Choice } from '../../components/choice';
import { useNarrowScreen } from '../../components/narrow-screen';
import { Rows, type Column } from '../../components/rows';
import { formatElapsed } from '../../format/duration';
import { formatBytes, formatCount, formatInteger } from '../../format/number';
import { formatDateTime } from '../../format/time';
import type { Execution, Slice, Task } from './execution';

interface ExecutionViewProps {
  execution: Execution;
  /** Undefined for an instant, which is never cached. */
  usesCache?: boolean;
  isRunning: boolean;
  onUsesCache: (usesCache: boolean) => void;
  onRunAgain: () => void;
}

interface Row extends Task {
  key: string;
  slice: Slice;
}

/** Which node did what for a query, for how long, and what came from a cache. */
export function ExecutionView({ execution, usesCache, isRunning, onUsesCache, onRunAgain }: ExecutionViewProps) {
  const isNarrow = useNarrowScreen();
  const rows = execution.slices.flatMap((slice, s) =>
    slice.tasks.map((task, t): Row => ({ ...task, slice, key: `${s} ${t}` })),
  );
  const used = (columns: Column<Row>[], valueOf: (row: Row) => unknown) => (rows.some(valueOf) ? columns : []);
  const columns = isNarrow
    ? [NODE, SERIES, TIME]
    : [
        NODE,
        SELECTOR,
        ...(execution.slices.length > 1 ? [FROM] : []),
        ...(usesCache === undefined ? [] : [STEPS]),
        SERIES,
        TIME,
        ...used([CPU], (row) => row.cpuSeconds),
        ...used([BUCKET, PAGE_CACHE], (row) => row.bucketBytes || row.cacheBytes),
        ...used([NETWORK], (row) => row.networkBytes),
      ];
  return (
    <section class="execution" aria-label="Execution" aria-busy={isRunning}>
      <div class="facts">
        <p class="summary" role="status">
          <b>{formatCount(rows.length, 'task')}</b> in {formatElapsed(execution.seconds * 1000)}.{' '}
          {usesCache !== undefined && describeReuse(execution)}
          {describeSkeletons(execution)}
        </p>
        <span class="space" />
        {usesCache !== undefined && (
          <Choice
            name="Result cache"
            value={usesCache ? 'with' : 'without'}
            options={[
              { id: 'with', label: 'With the cache' },
              { id: 'without', label: 'Without the cache' },
            ]}
            onChange={(id) => onUsesCache(id === 'with')}
          />
        )}
        <button onClick={onRunAgain}>Run again</button>
      </div>
      {rows.length > 0 && (
        <Rows
          name="Tasks"
          unit="tasks"
          rows={rows}
          columns={columns}
          keyOf={({ key }) => key}
          initialCount={10}
          detail={(row) => <TaskDetails row={row} />}
        />
      )}
    </section>
  );
}

function describeReuse({ steps, reusedSteps, cacheReason }: Execution): string {
  if (reusedSteps) return `${formatInteger(reusedSteps)} of ${formatCount(steps, 'step')} came from the result cache.`;
  return `All ${formatCount(steps, 'step')} were computed${cacheReason ? `: ${cacheReason}` : ''}.`;
}

function describeSkeletons({ skeletonShare, skeletonReason }: Execution): string {
  if (skeletonShare) return ` Skeletons stood for ${Math.ceil(skeletonShare * 100)}% of the samples.`;
  return skeletonReason ? ` No skeletons: ${skeletonReason}.` : '';
}

function TaskDetails({ row }: { row: Row }) {
  const { selector, slice, reason, groups, blocks, partitions, cpuSeconds } = row;
  const [from, to] = [slice.start, slice.end].map((seconds) => formatDateTime(seconds * 1000));
  const amounts = [
    cpuSeconds && `${formatElapsed(cpuSeconds * 1000)} of CPU time`,
    row.bucketBytes && `${formatBytes(row.bucketBytes)} from the bucket`,
    row.cacheBytes && `${formatBytes(row.cacheBytes)} from the page cache`,
    row.networkBytes && `${formatBytes(row.networkBytes)} over the network`,
  ].filter(Boolean);
  return (
    <>
      <pre class="rule-expression">{selector}</pre>
      <p>{slice.steps > 1 ? `${formatCount(slice.steps, 'step')} from ${from} to ${to}.` : `At ${to}.`}</p>
      {reason && <p>The querier ran this task: {reason}.</p>}
      {amounts.length > 0 && <p>{amounts.join(', ')}.</p>}
      {groups.length > 0 && (
        <p>
          Recent samples of {groups.length > 1 ? 'groups' : 'group'} {groups.join(', ')}.
        </p>
      )}
      {blocks.length > 0 && (
        <p>
          {formatCount(blocks.length, 'block')}: <code>{blocks.join(' ')}</code>
        </p>
      )}
      {partitions !== null && <p class="quiet">{formatCount(partitions, 'partition')}.</p>}
    </>
  );
}

function numberColumn(head: string, width: string, cell: (row: Row) => string): Column<Row> {
  return { id: head, head, width, alignRight: true, cell };
}

function bytesColumn(head: string, bytesOf: (row: Row) => number | null): Column<Row> {
  return numberColumn(head, '76px', (row) => {
    const bytes = bytesOf(row);
    return bytes ? formatBytes(bytes) : '–';
  });
}

const NODE: Column<Row> = {
  id: 'node',
  head: 'node',
  width: 'minmax(90px, 1fr)',
  cell: ({ node }) => node ?? <span class="quiet">this querier</span>,
};
const SELECTOR: Column<Row> = {
  id: 'selector',
  head: 'selector',
  width: 'minmax(0, 2fr)',
  cell: ({ selector }) => <code>{selector}</code>,
};
const FROM: Column<Row> = {
  id: 'from',
  head: 'from',
  width: 'minmax(0, 140px)',
  cell: ({ slice }) => formatDateTime(slice.start * 1000).slice(0, -3),
};
const STEPS = numberColumn('steps', '50px', ({ slice }) => formatInteger(slice.steps));
const SERIES = numberColumn('series', '70px', ({ series }) => formatInteger(series));
const TIME = numberColumn('time', '60px', ({ seconds }) => formatElapsed(seconds * 1000));
const CPU = numberColumn('CPU', '60px', ({ cpuSeconds }) => (cpuSeconds ? formatElapsed(cpuSeconds * 1000) : '–'));
const BUCKET = bytesColumn('bucket', (row) => row.bucketBytes);
const PAGE_CACHE = bytesColumn('page cache', (row) => row.cacheBytes);
const NETWORK = bytesColumn('network', (row) => row.networkBytes);
