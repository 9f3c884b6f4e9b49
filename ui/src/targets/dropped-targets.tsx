import { useEffect, useState } from 'preact/hooks';
import { useApi } from '../api/use-api';
import { setParameter, useSearch } from '../app/address';
import { Failure } from '../components/failure';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { parseFilter } from '../components/text-filter';
import { formatInteger } from '../format/number';
import { Relabeling } from './relabeling';
import type { DroppedTarget, TargetsResponse } from './targets-response';

const PAGE_SIZE = 50;

/** A search makes the server read all dropped targets, so it waits for a pause in typing. */
const SEARCH_DELAY_MS = 300;

const poolOf = ({ scrapePool, discoveredLabels }: DroppedTarget) => scrapePool ?? discoveredLabels.job;

interface DroppedTargetsProps {
  filter: string;
  /** More than can be listed if the configuration limits the list. */
  total: number;
  jobs: string[];
  /** Gets the number of targets that match `filter`; undefined while it is not known. */
  onMatches: (count: number | undefined) => void;
}

export function DroppedTargets({ filter, total, jobs, onMatches }: DroppedTargetsProps) {
  const isNarrow = useNarrowScreen();
  const [search, setSearch] = useState(filter);
  useEffect(() => {
    const timer = setTimeout(() => setSearch(filter), SEARCH_DELAY_MS);
    return () => clearTimeout(timer);
  }, [filter]);
  const offset = Math.max(0, parseInt(useSearch().get('offset') ?? '') || 0);
  const terms = parseFilter(search);
  // The jobs of a request share a size limit, so one job alone lists more.
  const job = terms.find(([label, test, , isNegated]) => label === 'job' && test === 'equal' && !isNegated)?.[2];
  const { value, previous, error } = useApi<TargetsResponse>('targets', {
    kind: 'costly',
    params: {
      state: 'dropped',
      // Unlike a filter, this parameter is case-sensitive.
      scrapePool: jobs.find((name) => name === job),
      droppedFilter: terms.length ? JSON.stringify(terms) : undefined,
      droppedOffset: offset,
      droppedLimit: PAGE_SIZE,
    },
  });
  const matchCount = search === filter ? (value?.data.droppedMatches ?? value?.data.droppedTargets.length) : undefined;
  useEffect(() => {
    onMatches(matchCount);
    return () => onMatches(undefined);
  }, [matchCount]);
  const response = value ?? previous;
  if (!total) return <Note>Relabeling dropped no target that was discovered.</Note>;
  if (!response) return error ? <Failure error={error} subject="dropped targets" /> : <div class="blank" />;
  const { droppedTargets, droppedMatches = droppedTargets.length } = response.data;
  const turnTo = (next: number) => setParameter('offset', next > 0 ? String(next) : undefined);
  return (
    <>
      {!search && total > droppedMatches && (
        <p class="hint">
          {formatInteger(droppedMatches)} of {formatInteger(total)} are listed. Only operators see dropped targets, and
          at most keep_dropped_targets of each job.
        </p>
      )}
      {(offset > 0 || droppedMatches > droppedTargets.length) && (
        <div class="tools pager">
          <button disabled={!offset} onClick={() => turnTo(offset - PAGE_SIZE)}>
            Previous
          </button>
          <button disabled={offset + PAGE_SIZE >= droppedMatches} onClick={() => turnTo(offset + PAGE_SIZE)}>
            Next
          </button>
          <span class="quiet">
            {formatInteger(offset + 1)} to {formatInteger(Math.min(offset + PAGE_SIZE, droppedMatches))} of{' '}
            {formatInteger(droppedMatches)}
          </span>
        </div>
      )}
      <Rows
        name="Dropped targets"
        parameter="open_target"
        rows={droppedTargets}
        columns={isNarrow ? [JOB, ADDRESS] : [JOB, ADDRESS, LABELS]}
        keyOf={(target) => JSON.stringify(target)}
        unit="targets"
        detail={(target) => <Relabeling pool={poolOf(target)} discovered={target.discoveredLabels} />}
      />
      {value && search && !droppedMatches && <Note>No dropped target matches “{search}”.</Note>}
    </>
  );
}

const JOB: Column<DroppedTarget> = {
  id: 'job',
  head: 'job',
  width: 'minmax(80px, 1fr)',
  cell: (target) => <bdi>{poolOf(target)}</bdi>,
};

const ADDRESS: Column<DroppedTarget> = {
  id: 'address',
  head: 'address',
  width: 'minmax(100px, 2fr)',
  cell: ({ discoveredLabels }) => <bdi>{discoveredLabels.__address__}</bdi>,
};

/** Such as `__scheme__`. They are the same for most targets, and would fill the row. */
const isSetting = (name: string) => name === 'job' || name.endsWith('__');

const LABELS: Column<DroppedTarget> = {
  id: 'labels',
  head: 'discovered labels',
  width: 'minmax(100px, 5fr)',
  cell: ({ discoveredLabels }) => (
    <LabelList labels={discoveredLabels} hide={Object.keys(discoveredLabels).filter(isSetting)} />
  ),
};
