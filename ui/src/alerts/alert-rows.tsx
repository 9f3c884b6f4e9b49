import type { Labels } from '../api/types';
import { AlertChangesLinks } from '../changes/changes-link';
import { LinkedText } from '../components/external-link';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { State } from '../components/state';
import { formatValue } from '../format/number';
import { formatClock, formatDateTime } from '../format/time';
import { DeliveryDetails, DeliveryState } from './delivery';
import type { Alert } from './rules-response';

interface AlertRowsProps {
  alerts: Alert[];
  /** Those of the rule, which all its alerts have. */
  hiddenLabels?: Labels;
}

export function AlertRows({ alerts, hiddenLabels = {} }: AlertRowsProps) {
  const isNarrow = useNarrowScreen();
  const labels: Column<Alert> = {
    id: 'labels',
    head: 'labels',
    width: 'minmax(100px, 4fr)',
    cell: (alert) => <LabelList labels={alert.labels} hide={['alertname', ...Object.keys(hiddenLabels)]} />,
  };
  const delivery = alerts.some((alert) => alert.delivery) ? [DELIVERY] : [];
  return (
    <Rows
      name="Alerts"
      rows={alerts}
      columns={isNarrow ? [STATE_AND_DELIVERY, labels, VALUE] : [STATE, ...delivery, labels, SUMMARY, VALUE, SINCE]}
      keyOf={(alert) => JSON.stringify(alert.labels)}
      initialCount={20}
      unit="alerts"
      detail={(alert) => <AlertDetails alert={alert} />}
    />
  );
}

export function AlertDetails({ alert }: { alert: Omit<Alert, 'state'> }) {
  const texts = {
    ...alert.labels,
    ...alert.annotations,
    value: alert.value,
    since: formatDateTime(Date.parse(alert.activeAt)),
  };
  return (
    <>
      {alert.heldBecause && (
        <Note tone="wait">
          <bdi>{alert.heldBecause}</bdi>
        </Note>
      )}
      <DeliveryDetails delivery={alert.delivery} />
      <AlertChangesLinks labels={alert.labels} activeMs={Date.parse(alert.activeAt)} />
      <dl class="pairs">
        {Object.entries(texts).map(([name, text]) => (
          <>
            <dt>{name}</dt>
            <dd>
              <LinkedText text={text} />
            </dd>
          </>
        ))}
      </dl>
    </>
  );
}

const STATE: Column<Alert> = {
  id: 'state',
  head: 'state',
  width: '84px',
  cell: ({ state, heldBecause }) =>
    state === 'firing' ? (
      <State tone="bad">{heldBecause ? 'Held' : 'Firing'}</State>
    ) : (
      <State tone="wait">Pending</State>
    ),
};

const DELIVERY: Column<Alert> = {
  id: 'delivery',
  head: 'notification',
  width: '96px',
  cell: ({ delivery }) => <DeliveryState delivery={delivery} />,
};

const STATE_AND_DELIVERY: Column<Alert> = {
  ...STATE,
  width: DELIVERY.width,
  cell: (alert) => (
    <span class="two-lines">
      {STATE.cell(alert)}
      {DELIVERY.cell(alert)}
    </span>
  ),
};

const SUMMARY: Column<Alert> = {
  id: 'summary',
  head: 'summary',
  width: 'minmax(100px, 4fr)',
  cell: ({ heldBecause, annotations: { summary, description } }) => {
    const text = heldBecause ?? summary ?? description;
    return <bdi title={text}>{text}</bdi>;
  },
};

const VALUE: Column<Alert> = {
  id: 'value',
  head: 'value',
  width: '70px',
  alignRight: true,
  cell: ({ value }) => formatValue(Number(value)),
};

const SINCE: Column<Alert> = {
  id: 'since',
  head: 'since',
  width: '78px',
  alignRight: true,
  cell: ({ activeAt }) => <span title={formatDateTime(Date.parse(activeAt))}>{formatClock(Date.parse(activeAt))}</span>,
};
