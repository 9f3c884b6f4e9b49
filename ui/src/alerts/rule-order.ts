import {
  activeSinceMs,
  alertsOf,
  hasLostSeries,
  isBroken,
  isFiring,
  isPending,
  isTemplate,
  readsNothing,
  type Alert,
  type Rule,
} from './rules-response';

const URGENCY: Record<string, number> = { page: 0, critical: 0, error: 1, warning: 2, info: 3 };
const URGENCY_OF_OTHERS = 2;

function urgencyOfSeverity(severity = ''): number {
  return Object.hasOwn(URGENCY, severity) ? URGENCY[severity] : URGENCY_OF_OTHERS;
}

/** Those of its alerts, the most urgent first. Without alerts, that of the rule, unless it is a template. */
export function severitiesOf(rule: Rule): string[] {
  const alerts = alertsOf(rule);
  const all = alerts.length ? alerts.map(({ labels }) => labels.severity) : [rule.labels?.severity ?? ''];
  return [...new Set(all)]
    .filter((severity) => severity && !isTemplate(severity))
    .sort((a, b) => urgencyOfSeverity(a) - urgencyOfSeverity(b));
}

function urgencyOf(rule: Rule): number {
  return urgencyOfSeverity(severitiesOf(rule)[0]);
}

/** Firing ones first, each kind by severity. */
export function sortAlerts(alerts: Alert[]): Alert[] {
  const rank = ({ state }: Alert) => Number(state !== 'firing');
  const urgency = ({ labels }: Alert) => urgencyOfSeverity(labels.severity);
  return alerts.toSorted((a, b) => rank(a) - rank(b) || urgency(a) - urgency(b));
}

/** By severity, then the newest first. */
export function sortByUrgency(rules: Rule[]): Rule[] {
  return rules.toSorted((a, b) => urgencyOf(a) - urgencyOf(b) || activeSinceMs(b) - activeSinceMs(a));
}

/** Rules with a problem first, each kind by severity. */
export function sortByState(rules: Rule[]): Rule[] {
  const rank = (rule: Rule) =>
    [isFiring, isBroken, isPending, hasLostSeries, readsNothing, () => true].findIndex((applies) => applies(rule));
  return rules.toSorted((a, b) => rank(a) - rank(b) || urgencyOf(a) - urgencyOf(b));
}
