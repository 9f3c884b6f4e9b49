import { textFilter } from '../components/text-filter';
import { alertsOf, isHeld, withAlerts, type Rule } from './rules-response';

/** A rule with alerts is reduced to those that match. Each alert also has the texts of its rule. */
export function matchingRules(rules: Rule[], filter: string): Rule[] {
  if (!filter) return rules;
  const matches = textFilter(filter);
  return rules.flatMap((rule) => {
    const { name, query, group, lastError, labels = {} } = rule;
    const texts = [name, query, group.name, group.file, lastError];
    if (!alertsOf(rule).length) {
      return matches(texts, labels, rule.type === 'alerting' ? { alertname: name } : {}) ? rule : [];
    }
    return withAlerts([rule], (alert) =>
      matches(
        [...texts, ...Object.values(alert.annotations)],
        alert.labels,
        { state: alert.state },
        isHeld(alert) ? { state: 'held' } : {},
      ),
    );
  });
}
