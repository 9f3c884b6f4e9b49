import { queryLink } from '../app/address';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State, type Tone } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatCount, formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import { isOverdue, type Site } from './senders-response';

const STATES: Record<Site['state'], { tone: Tone; word: string; sentence: string }> = {
  silent: { tone: 'bad', word: 'Silent', sentence: 'No new samples arrive. Its alerts with a “for” keep firing.' },
  late: { tone: 'warn', word: 'Late', sentence: 'Only old samples arrive. Its alerts with a “for” keep firing.' },
  current: { tone: 'ok', word: 'Current', sentence: 'Its samples arrive in time.' },
  unknown: { tone: 'unknown', word: 'Unknown', sentence: 'Narthex cannot read its samples.' },
  ended: { tone: 'none', word: 'Ended', sentence: 'Its targets have ended, or it has been silent for an hour.' },
};

export function SiteRows({ sites }: { sites: Site[] }) {
  const isNarrow = useNarrowScreen();
  return (
    <Rows
      name="Sites"
      parameter="open_site"
      unit="sites"
      rows={sites}
      columns={isNarrow ? [STATE, LABELS, NEWEST] : [STATE, LABELS, NOTE, TARGETS, NEWEST]}
      keyOf={({ labels }) => JSON.stringify(labels)}
      initialCount={Math.min(50, Math.max(10, sites.filter(isOverdue).length))}
      detail={(site) => (
        <>
          <LabelList labels={site.labels} />
          <p>
            {describe(site)} <bdi>{site.hint}</bdi>
          </p>
          <p>
            It scrapes {formatCount(site.targets, 'target')}. The newest <a href={queryLink(site.selector)}>up</a> is
            from {formatDateTime(site.newest * 1000)}.
          </p>
        </>
      )}
    />
  );
}

function describe({ state, unconfirmedSeconds }: Site): string {
  const age = unconfirmedSeconds == null ? '' : ` Last read ${formatElapsed(unconfirmedSeconds * 1000)} ago.`;
  return STATES[state].sentence + age;
}

function formatLag(seconds: number): string {
  const amount = formatElapsed(Math.max(1, Math.abs(seconds)) * 1000);
  return seconds <= -1 ? `in ${amount}` : `${amount} ago`;
}

const STATE: Column<Site> = {
  id: 'state',
  head: 'state',
  width: '92px',
  cell: ({ state }) => <State tone={STATES[state].tone}>{STATES[state].word}</State>,
};

const LABELS: Column<Site> = {
  id: 'labels',
  head: 'site',
  width: 'minmax(100px, 1fr)',
  cell: ({ labels }) => <LabelList labels={labels} />,
};

const NOTE: Column<Site> = {
  id: 'note',
  head: 'note',
  width: 'minmax(100px, 1fr)',
  cell: (site) => <bdi class="quiet">{site.state === 'current' ? site.hint : describe(site)}</bdi>,
};

const TARGETS: Column<Site> = {
  id: 'targets',
  head: 'targets',
  width: '84px',
  alignRight: true,
  cell: ({ targets }) => formatInteger(targets),
};

const NEWEST: Column<Site> = {
  id: 'newest',
  head: 'newest up',
  width: '90px',
  alignRight: true,
  cell: ({ selector, lagSeconds, unconfirmedSeconds = 0 }) => (
    <a href={queryLink(selector)} title={selector}>
      {formatLag(lagSeconds + unconfirmedSeconds)}
    </a>
  ),
};
