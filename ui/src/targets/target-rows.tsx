import { Ago } from '../components/ago';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatCount } from '../format/number';
import { causeOf, withoutUrl } from './scrape-error';
import { TargetDetails } from './target-details';
import { countRefused, isDown, keyOfTarget, type Target } from './targets-response';

interface TargetRowsProps {
  targets: Target[];
  showsJob?: boolean;
}

export function TargetRows({ targets, showsJob = false }: TargetRowsProps) {
  const isNarrow = useNarrowScreen();
  return (
    <Rows
      name="Targets"
      parameter="open_target"
      rows={targets}
      columns={isNarrow ? [STATE, INSTANCE_AND_CAUSE, SCRAPED] : wideColumns(showsJob)}
      keyOf={keyOfTarget}
      initialCount={50}
      unit="targets"
      detail={(target) => <TargetDetails target={target} />}
    />
  );
}

function wideColumns(showsJob: boolean): Column<Target>[] {
  return showsJob
    ? [STATE, JOB, INSTANCE, ERROR_OR_LABELS, SCRAPED, DURATION]
    : [STATE, INSTANCE, ERROR_OR_LABELS, SCRAPED, DURATION];
}

const nameOf = ({ labels, scrapeUrl }: Target) => labels.instance ?? scrapeUrl;

const STATE: Column<Target> = {
  id: 'state',
  head: 'state',
  width: '84px',
  cell: (target) => {
    const { health } = target;
    if (health === 'up') return <State tone={countRefused(target) ? 'warn' : 'ok'}>Up</State>;
    return health === 'down' ? <State tone="bad">Down</State> : <State tone="wait">Pending</State>;
  },
};

const JOB: Column<Target> = {
  id: 'job',
  head: 'job',
  width: 'minmax(80px, 2fr)',
  cell: ({ scrapePool }) => <bdi>{scrapePool}</bdi>,
};

const INSTANCE: Column<Target> = {
  id: 'instance',
  head: 'instance',
  width: 'minmax(100px, 4fr)',
  cell: (target) => <bdi>{nameOf(target)}</bdi>,
};

const INSTANCE_AND_CAUSE: Column<Target> = {
  id: 'instance',
  head: 'instance',
  width: 'minmax(100px, 1fr)',
  cell: (target) => (
    <span class="two-lines">
      <bdi>{nameOf(target)}</bdi>
      <small>{isDown(target) ? causeOf(target).name : target.scrapePool}</small>
    </span>
  ),
};

const ERROR_OR_LABELS: Column<Target> = {
  id: 'labels',
  head: 'error or labels',
  width: 'minmax(100px, 6fr)',
  cell: (target) => {
    const { lastError, labels } = target;
    const refusedCount = countRefused(target);
    if (lastError)
      return (
        <span class="bad" title={lastError}>
          {withoutUrl(lastError)}
        </span>
      );
    if (refusedCount) return `${formatCount(refusedCount, 'sample')} rejected`;
    return <LabelList labels={labels} hide={['instance', 'job']} />;
  },
};

const SCRAPED: Column<Target> = {
  id: 'scraped',
  head: 'scraped',
  width: '84px',
  alignRight: true,
  // Go's zero time: not yet.
  cell: ({ lastScrape }) => (lastScrape.startsWith('0001') ? '–' : <Ago ms={Date.parse(lastScrape)} />),
};

const DURATION: Column<Target> = {
  id: 'duration',
  head: 'duration',
  width: '72px',
  alignRight: true,
  cell: ({ lastScrapeDuration }) => formatElapsed(lastScrapeDuration * 1000),
};
