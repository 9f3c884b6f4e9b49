import { queryLink } from '../app/address';
import { AlertChangesLinks } from '../changes/changes-link';
import { ExternalLink, LinkedText } from '../components/external-link';
import { LabelList } from '../components/label-list';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { State } from '../components/state';
import { labelFilter } from '../components/text-filter';
import { formatExact, formatValue, parseValue } from '../format/number';
import { formatClock, formatDateTime } from '../format/time';
import { DeliveryDetails, DeliveryState } from './delivery';
import { sortAlerts } from './rule-order';
import { sharedLabelNames, type Alert, type AlertingRule } from './rules-response';

export function AlertRows({ rule }: { rule: AlertingRule }) {
  const alerts = sortAlerts(rule.alerts);
  const isNarrow = useNarrowScreen();
  const labels: Column<Alert> = {
    id: 'labels',
    head: 'labels',
    width: 'minmax(100px, 4fr)',
    cell: (alert) => <LabelList labels={alert.labels} hide={sharedLabelNames(rule.labels)} />,
  };
  const delivery = alerts.some((alert) => alert.delivery) ? [DELIVERY] : [];
  return (
    <Rows
      name="Alerts"
      parameter="open_alert"
      rows={alerts}
      columns={isNarrow ? [STATE_AND_DELIVERY, labels, VALUE] : [STATE, ...delivery, labels, SUMMARY, VALUE, SINCE]}
      keyOf={(alert) => JSON.stringify(alert.labels)}
      initialCount={20}
      unit="alerts"
      detail={(alert) => <AlertDetails alert={alert} graph={graphLink(rule, alert)} />}
    />
  );
}

/** The rule's graph, with only the series of the alert. The series lacks the labels that the rule adds. */
function graphLink({ query, labels: ofRule = {} }: AlertingRule, { labels }: Alert): string {
  const own = Object.entries(labels).filter(([name]) => name !== 'alertname' && !Object.hasOwn(ofRule, name));
  return queryLink(query, { range_input: '3h', filter: labelFilter(Object.fromEntries(own)) });
}

export function AlertDetails({ alert, graph }: { alert: Omit<Alert, 'state'>; graph?: string }) {
  const runbook = alert.annotations.runbook_url;
  const texts = {
    ...alert.labels,
    ...alert.annotations,
    value: formatExact(parseValue(alert.value)),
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
      {graph && (
        <p>
          <a class="chip" href={graph}>
            Graph of this alert
          </a>
          {runbook && (
            <ExternalLink class="chip" url={runbook}>
              Runbook
            </ExternalLink>
          )}
        </p>
      )}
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
  cell: ({ value }) => formatValue(parseValue(value)),
};

const SINCE: Column<Alert> = {
  id: 'since',
  head: 'since',
  width: '78px',
  alignRight: true,
  cell: ({ activeAt }) => <span title={formatDateTime(Date.parse(activeAt))}>{formatClock(Date.parse(activeAt))}</span>,
};
