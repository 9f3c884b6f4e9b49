import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { ShareBar } from '../components/share-bar';
import { State } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatInteger } from '../format/number';
import { JobDetails, type Job } from './job-details';
import { causeOf, type Cause } from './scrape-error';
import { SharedUrls } from './shared-urls';
import { TargetRows } from './target-rows';
import { countRefused, groupBy, hasFault, isDown, type Target, type TargetsResponse } from './targets-response';

interface CauseWithTargets extends Cause {
  targets: Target[];
}

/** The most frequent first. */
export function causesOf(down: Target[]): CauseWithTargets[] {
  return [...groupBy(down, (target) => causeOf(target).name).values()]
    .map((targets) => ({ ...causeOf(targets[0]), targets }))
    .sort((a, b) => b.targets.length - a.targets.length);
}

/** Every configured job, those with a problem first. The counts of dropped targets name them all. */
export function jobsOf({ activeTargets, droppedTargetCounts, jobs }: TargetsResponse): Job[] {
  const active = groupBy(activeTargets, (target) => target.scrapePool);
  const dropped = new Map(Object.entries(droppedTargetCounts ?? {}));
  const statuses = new Map(Object.entries(jobs ?? {}));
  const rank = ({ targets, downCount, status }: Job) => {
    if (downCount || hasFault(status)) return 0;
    return targets.length && !targets.some(countRefused) ? 2 : 1;
  };
  return [...new Set([...active.keys(), ...dropped.keys()])]
    .map((name) => {
      const targets = active.get(name) ?? [];
      const downCount = targets.filter(isDown).length;
      return { name, targets, downCount, droppedCount: dropped.get(name) ?? 0, status: statuses.get(name) };
    })
    .sort((a, b) => rank(a) - rank(b) || (a.name < b.name ? -1 : 1));
}

/** Why targets are down, and how each job does. */
export function JobsView({ targets, jobs }: { targets: Target[]; jobs: Job[] }) {
  const isNarrow = useNarrowScreen();
  const causes = causesOf(targets.filter(isDown));
  return (
    <>
      {causes.length > 0 && (
        <>
          <h2>Why</h2>
          <Rows
            name="Causes"
            parameter="open_cause"
            rows={causes}
            columns={isNarrow ? causeColumns(isNarrow) : [...causeColumns(isNarrow), CAUSE_JOBS]}
            keyOf={({ name }) => name}
            detail={(cause) => (
              <>
                {cause.advice && <p class="hint">{cause.advice}</p>}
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
        parameter="open_job"
        rows={jobs}
        columns={isNarrow ? jobColumns(isNarrow) : [...jobColumns(isNarrow), ...WIDE_JOB_COLUMNS]}
        keyOf={({ name }) => name}
        unit="jobs"
        detail={(job) => <JobDetails job={job} />}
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
    { id: 'state', head: 'state', width: '136px', cell: (job) => <JobState job={job} /> },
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

function JobState({ job: { targets, downCount, status } }: { job: Job }) {
  if (downCount) return <State tone="bad">{formatInteger(downCount)} down</State>;
  if (status?.discoveryErrors.length) return <State tone="bad">Discovery fails</State>;
  if (status?.refused) return <State tone="bad">{formatInteger(status.refused)} rejected</State>;
  if (!targets.length && !status?.isDiscovering) return <State tone="none">No targets</State>;
  if (targets.some(countRefused)) return <State tone="warn">Partly stored</State>;
  const isUp = targets.some(({ health }) => health === 'up');
  return isUp ? <State tone="ok">Up</State> : <State tone="wait">Pending</State>;
}

function countColumn(id: string, countOf: (job: Job) => number | undefined): Column<Job> {
  const cell = (job: Job) => <span class="quiet">{countOf(job)?.toLocaleString('en') ?? '–'}</span>;
  return { id, head: id, width: '60px', alignRight: true, cell };
}

const WIDE_JOB_COLUMNS: Column<Job>[] = [
  countColumn('found', ({ status }) => status?.found),
  countColumn('dropped', ({ droppedCount }) => droppedCount),
  countColumn('rejected', ({ status }) => status?.refused),
  {
    id: 'share',
    head: <span class="unseen">share of targets that are up</span>,
    width: 'minmax(0, 3fr)',
    cell: ({ targets, downCount }) =>
      targets.length > 0 && (
        <ShareBar
          parts={[{ size: targets.length - downCount }, { size: downCount, tone: 'bad' }]}
          title={`${targets.length - downCount} up, ${downCount} down`}
        />
      ),
  },
  {
    id: 'slowest',
    head: 'slowest scrape',
    width: 'minmax(0, 100px)',
    alignRight: true,
    cell: ({ targets }) =>
      targets.length > 0 && formatElapsed(1000 * Math.max(...targets.map((target) => target.lastScrapeDuration))),
  },
  {
    id: 'interval',
    head: 'interval',
    width: 'minmax(0, 80px)',
    alignRight: true,
    cell: ({ targets }) => targets[0]?.scrapeInterval,
  },
];
