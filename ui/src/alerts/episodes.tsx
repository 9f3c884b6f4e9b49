import type { Params } from '../api/request';
import { useApi } from '../api/use-api';
import type { Labels } from '../api/types';
import { AlertChangesLinks } from '../changes/changes-link';
import { Failure } from '../components/failure';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { formatElapsed } from '../format/duration';
import { formatDateTime } from '../format/time';
import { AlertDetails } from './alert-rows';
import { sharedLabelNames, type AlertingRule, type Rule } from './rules-response';

export interface Episode {
  labels: Labels;
  /** Only previews have these three. */
  annotations?: Labels;
  value?: string;
  activeAt?: string;
  startsAt: string;
  /** Null while it fires. */
  endsAt: string | null;
}

const LOOKBACK_SECONDS = 300;

/** Rules may share a name. The server tells their alerts apart by the rule's labels. */
export function episodeParameters({ name, labels = {}, group }: Rule): Params {
  return { name, labels: JSON.stringify(labels), lookback_delta: Math.max(LOOKBACK_SECONDS, 2 * group.interval) };
}

/** Each time that an alert of the rule has fired in the last week. */
export function Episodes({ rule }: { rule: Rule & AlertingRule }) {
  const { response, error } = useApi<Episode[]>('episodes', { params: episodeParameters(rule), kind: 'costly' });
  if (!response) return error ? <Failure error={error} subject="history of the alert" /> : <p class="hint">Reading…</p>;
  if (!response.data.length) return <p class="hint">It has not fired in the last week.</p>;
  return <EpisodeRows episodes={response.data} endMs={Date.now()} pendingMs={rule.duration * 1000} initialCount={20} />;
}

interface EpisodeRowsProps {
  episodes: Episode[];
  hiddenLabels?: Labels;
  /** Until when an episode without an end is known to last. */
  endMs: number;
  /** How long before its start an episode without `activeAt` became active. */
  pendingMs?: number;
  initialCount: number;
}

export function EpisodeRows({ episodes, hiddenLabels = {}, endMs, pendingMs = 0, initialCount }: EpisodeRowsProps) {
  const isNarrow = useNarrowScreen();
  const length: Column<Episode> = {
    id: 'length',
    head: 'for',
    width: '70px',
    alignRight: true,
    cell: ({ startsAt, endsAt }) =>
      endsAt === startsAt ? 'once' : formatElapsed((endsAt ? Date.parse(endsAt) : endMs) - Date.parse(startsAt)),
  };
  const labels: Column<Episode> = {
    id: 'labels',
    head: 'labels',
    width: 'minmax(60px, 1fr)',
    cell: (episode) => <LabelList labels={episode.labels} hide={sharedLabelNames(hiddenLabels)} />,
  };
  return (
    <Rows
      name="Episodes"
      unit="episodes"
      rows={episodes}
      columns={isNarrow ? [START, length, labels] : [START, END, length, labels]}
      keyOf={({ labels, startsAt }) => JSON.stringify([labels, startsAt])}
      initialCount={initialCount}
      detail={({ labels, annotations, value, activeAt, startsAt }) =>
        annotations ? (
          <AlertDetails alert={{ labels, annotations, value: value!, activeAt: activeAt! }} />
        ) : (
          <>
            <p>
              <LabelList labels={labels} />
            </p>
            <AlertChangesLinks labels={labels} activeMs={Date.parse(startsAt) - pendingMs} />
          </>
        )
      }
    />
  );
}

const START: Column<Episode> = {
  id: 'start',
  head: 'from',
  width: '150px',
  cell: ({ startsAt }) => formatDateTime(Date.parse(startsAt)),
};

const END: Column<Episode> = {
  id: 'end',
  head: 'until',
  width: '150px',
  cell: ({ endsAt }) => (endsAt ? formatDateTime(Date.parse(endsAt)) : 'still firing'),
};
