import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State } from '../components/state';
import { formatElapsed } from '../format/duration';
import { formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import { RuleDetails } from './rule-details';
import { severitiesOf, sortAlerts } from './rule-order';
import {
  activeSinceMs,
  alertsOf,
  countAlerts,
  emptySelectorsOf,
  faultOf,
  hasLostSeries,
  isBroken,
  isFiring,
  isHeld,
  isPending,
  isUnevaluated,
  keyOfRule,
  readsNothing,
  type Alert,
  type Rule,
} from './rules-response';

interface RuleRowsProps {
  rules: Rule[];
  showsGroup?: boolean;
}

export function RuleRows({ rules, showsGroup = false }: RuleRowsProps) {
  const isNarrow = useNarrowScreen();
  const columns = isNarrow ? [STATE, NAME_AND_SUMMARY] : [STATE, NAME, SUMMARY, SEVERITY];
  if (!isNarrow && showsGroup) columns.push(GROUP);
  if (rules.some((rule) => alertsOf(rule).length)) columns.push(SINCE);
  return (
    <Rows
      name="Rules"
      parameter="open_rule"
      rows={rules}
      columns={columns}
      keyOf={keyOfRule}
      initialCount={100}
      unit="rules"
      detail={(rule) => <RuleDetails rule={rule} />}
    />
  );
}

function RuleState({ rule }: { rule: Rule }) {
  if (isBroken(rule)) return <State tone="warn">Broken</State>;
  if (isFiring(rule)) {
    const areAllHeld = alertsOf(rule).filter(isHeld).length === countAlerts([rule], 'firing');
    return <State tone="bad">{areAllHeld ? 'Held' : 'Firing'}</State>;
  }
  if (isPending(rule)) return <State tone="wait">Pending</State>;
  if (readsNothing(rule)) return <State tone={hasLostSeries(rule) ? 'warn' : 'none'}>No series</State>;
  if (isUnevaluated(rule)) return <State tone="none">Not run yet</State>;
  return <State tone="ok">{rule.type === 'recording' ? 'Recording' : 'Inactive'}</State>;
}

const ALERTS_NAMED = 3;

/** The error, what an alert says of itself, or for what several alerts fire; else the expression. */
function summaryOf(rule: Rule): string {
  if (isBroken(rule)) return rule.lastError ?? '';
  const alerts = sortAlerts(alertsOf(rule));
  const fault = faultOf(rule);
  if (!alerts.length && fault) return fault.text;
  const [empty] = emptySelectorsOf(rule);
  if (!alerts.length && empty) return `${empty.selector} ${empty.hasMatched ? 'no longer matches' : 'matches nothing'}`;
  if (!alerts.length) return rule.query;
  if (alerts.length === 1) {
    const { summary, description } = alerts[0].annotations;
    return alerts[0].heldBecause ?? summary ?? description ?? rule.query;
  }
  const names = alerts.slice(0, ALERTS_NAMED).map((alert) => differenceOf(alert, alerts));
  return `${describeCounts(rule)}: ${names.join(', ')}${alerts.length > ALERTS_NAMED ? ' …' : ''}`;
}

/** `3 alerts`, or `2 firing (1 held), 1 pending`. */
function describeCounts(rule: Rule): string {
  const [firing, pending] = [countAlerts([rule], 'firing'), countAlerts([rule], 'pending')];
  const heldCount = alertsOf(rule).filter(isHeld).length;
  const held = heldCount ? ` (${formatInteger(heldCount)} held)` : '';
  if (!firing || !pending) return `${formatInteger(firing + pending)} alerts${held}`;
  return `${formatInteger(firing)} firing${held}, ${formatInteger(pending)} pending`;
}

/** The values of the labels in which the alerts of a rule differ. */
function differenceOf(alert: Alert, all: Alert[]): string {
  return Object.entries(alert.labels)
    .filter(([name, value]) => all.some(({ labels }) => labels[name] !== value))
    .map(([, value]) => value)
    .join(' ');
}

const STATE: Column<Rule> = { id: 'state', head: 'state', width: '104px', cell: (rule) => <RuleState rule={rule} /> };

const NAME: Column<Rule> = {
  id: 'rule',
  head: 'rule',
  width: 'minmax(120px, 3fr)',
  cell: ({ name }) => <bdi title={name}>{name}</bdi>,
};

const SUMMARY: Column<Rule> = {
  id: 'summary',
  head: 'summary or expression',
  width: 'minmax(140px, 6fr)',
  cell: (rule) => {
    const summary = summaryOf(rule);
    return summary === rule.query ? <code title={summary}>{summary}</code> : <bdi title={summary}>{summary}</bdi>;
  },
};

const NAME_AND_SUMMARY: Column<Rule> = {
  id: 'rule',
  head: 'rule',
  width: 'minmax(80px, 1fr)',
  cell: (rule) => (
    <span class="two-lines">
      <bdi>{rule.name}</bdi>
      <small>{summaryOf(rule)}</small>
    </span>
  ),
};

const SEVERITY: Column<Rule> = {
  id: 'severity',
  head: 'severity',
  width: '120px',
  cell: (rule) => <bdi>{severitiesOf(rule).join(', ') || '–'}</bdi>,
};

const GROUP: Column<Rule> = {
  id: 'group',
  head: 'group',
  width: 'minmax(60px, 2fr)',
  cell: ({ group }) => <bdi class="quiet">{group.name}</bdi>,
};

const SINCE: Column<Rule> = {
  id: 'since',
  head: 'active for',
  width: '72px',
  alignRight: true,
  cell: (rule) => {
    const sinceMs = activeSinceMs(rule);
    if (sinceMs === Infinity) return <span class="quiet">–</span>;
    return <span title={`since ${formatDateTime(sinceMs)}`}>{formatElapsed(Date.now() - sinceMs)}</span>;
  },
};
