import { searchableLabels, textFilter } from '../components/text-filter';
import {
  activeSinceMs,
  alertsOf,
  hasLostSeries,
  isBroken,
  isFiring,
  isPending,
  readsNothing,
  type Rule,
} from './rules-response';

/** Searches names, labels, expressions, groups, files and errors, and the labels and annotations of alerts. */
export function matchingRules(rules: Rule[], filter: string): Rule[] {
  if (!filter) return rules;
  const matches = textFilter(filter);
  return rules.filter((rule) => {
    const { name, query, group, lastError = '', labels = {} } = rule;
    const alerts = alertsOf(rule).flatMap((alert) => [
      searchableLabels(alert.labels),
      ...Object.values(alert.annotations),
    ]);
    return matches([name, query, group.name, group.file, lastError, searchableLabels(labels), ...alerts].join(' '));
  });
}

const URGENCY: Record<string, number> = { page: 0, critical: 0, error: 1, warning: 2, info: 3 };
const URGENCY_OF_OTHERS = 2;

function urgencyOf({ labels }: Rule): number {
  return URGENCY[labels?.severity ?? ''] ?? URGENCY_OF_OTHERS;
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
