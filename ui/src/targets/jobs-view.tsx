import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { ShareBar } from '../components/share-bar';
import { State } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatInteger } from '../format/number';
import { causeOf, type Cause } from './scrape-error';
import { SharedUrls } from './shared-urls';
import { TargetRows } from './target-rows';
import { groupBy, isDown, type Target } from './targets-response';

interface CauseWithTargets extends Cause {
  targets: Target[];
}

interface Job {
  name: string;
  targets: Target[];
  downCount: number;
}

/** The most frequent first. */
export function causesOf(down: Target[]): CauseWithTargets[] {
  return [...groupBy(down, (target) => causeOf(target.lastError).name).values()]
    .map((targets) => ({ ...causeOf(targets[0].lastError), targets }))
    .sort((a, b) => b.targets.length - a.targets.length);
}

/** Those with a problem first. */
function jobsOf(all: Target[]): Job[] {
  return [...groupBy(all, (target) => target.scrapePool)]
    .map(([name, targets]) => ({ name, targets, downCount: targets.filter(isDown).length }))
    .sort((a, b) => Number(b.downCount > 0) - Number(a.downCount > 0) || (a.name < b.name ? -1 : 1));
}

/** Why targets are down, and how each job does. */
export function JobsView({ targets }: { targets: Target[] }) {
  const isNarrow = useNarrowScreen();
  const causes = causesOf(targets.filter(isDown));
  return (
    <>
      {causes.length > 0 && (
        <>
          <h2>Why</h2>
          <Rows
            name="Causes"
            rows={causes}
            columns={isNarrow ? causeColumns(isNarrow) : [...causeColumns(isNarrow), CAUSE_JOBS]}
            keyOf={({ name }) => name}
            detail={(cause) => (
              <>
                <p class="hint">{cause.advice}</p>
                <TargetRows targets={cause.targets} showsJob />
              </>
            )}
          />
        </>
      )}
      <SharedUrls targets={targets} />
      <h2>Jobs</h2>
      <Rows
        name="Jobs"
        rows={jobsOf(targets)}
        columns={isNarrow ? jobColumns(isNarrow) : [...jobColumns(isNarrow), ...WIDE_JOB_COLUMNS]}
        keyOf={({ name }) => name}
        unit="jobs"
        detail={(job) => <TargetRows targets={job.targets.toSorted((a, b) => Number(isDown(b)) - Number(isDown(a)))} />}
      />
    </>
  );
}

function causeColumns(isNarrow: boolean): Column<CauseWithTargets>[] {
  return [
    {
      id: 'cause',
      head: 'cause',
      width: isNarrow ? '1fr' : '220px',
      cell: ({ name }) => <State tone="bad">{name}</State>,
    },
    {
      id: 'targets',
      head: 'targets',
      width: '60px',
      alignRight: true,
      cell: ({ targets }) => formatInteger(targets.length),
    },
  ];
}

const CAUSE_JOBS: Column<CauseWithTargets> = {
  id: 'jobs',
  head: 'jobs',
  width: '1fr',
  cell: ({ targets }) => <span class="quiet">{[...new Set(targets.map((t) => t.scrapePool))].join(', ')}</span>,
};

function jobColumns(isNarrow: boolean): Column<Job>[] {
  return [
    { id: 'state', head: 'state', width: '100px', cell: (job) => <JobState job={job} /> },
    { id: 'job', head: 'job', width: isNarrow ? '1fr' : 'minmax(100px, 300px)', cell: ({ name }) => <bdi>{name}</bdi> },
    {
      id: 'targets',
      head: 'targets',
      width: '60px',
      alignRight: true,
      cell: ({ targets }) => formatInteger(targets.length),
    },
  ];
}

function JobState({ job: { targets, downCount } }: { job: Job }) {
  if (downCount) return <State tone="bad">{formatInteger(downCount)} down</State>;
  const isUp = targets.some(({ health }) => health === 'up');
  return isUp ? <State tone="ok">Up</State> : <State tone="wait">Pending</State>;
}

const WIDE_JOB_COLUMNS: Column<Job>[] = [
  {
    id: 'share',
    head: <span class="unseen">share of targets that are up</span>,
    width: 'minmax(80px, 3fr)',
    cell: ({ targets, downCount }) => (
      <ShareBar
        parts={[{ size: targets.length - downCount }, { size: downCount, tone: 'bad' }]}
        title={`${targets.length - downCount} up, ${downCount} down`}
      />
    ),
  },
  {
    id: 'slowest',
    head: 'slowest scrape',
    width: '100px',
    alignRight: true,
    cell: ({ targets }) => formatElapsed(1000 * Math.max(...targets.map((target) => target.lastScrapeDuration))),
  },
  {
    id: 'interval',
    head: 'interval',
    width: '80px',
    alignRight: true,
    cell: ({ targets }) => targets[0].scrapeInterval,
  },
];
