// What `rules` answers, as Prometheus has it.
import { isFault, type Reason } from '../api/explain';
import type { Labels } from '../api/types';

export interface Alert {
  labels: Labels;
  annotations: Labels;
  state: 'firing' | 'pending' | 'inactive' | 'unknown';
  activeAt: string;
  value: string;
  /** Absent until the first notification has ended. Prometheus does not have it. */
  delivery?: Delivery;
  /** Why missing data keeps it firing or pending. Prometheus does not have it. */
  heldBecause?: string;
}

/** The result of the last notification of an alert. */
export interface Delivery {
  state: 'taken' | 'failed' | 'dropped' | 'noAlertmanager';
  alertmanager?: string;
  error?: string;
}

export interface AlertingRule extends EvaluatedRule {
  type: 'alerting';
  state: 'firing' | 'pending' | 'inactive' | 'unknown';
  /** Seconds that an alert is pending before it fires. */
  duration: number;
  keepFiringFor: number;
  annotations: Labels;
  alerts: Alert[];
}

export interface RecordingRule extends EvaluatedRule {
  type: 'recording';
}

interface EvaluatedRule {
  name: string;
  query: string;
  /** Absent where a rule adds none. */
  labels?: Labels;
  health: 'ok' | 'err' | 'unknown';
  lastError?: string;
  /** Prometheus does not have it. */
  emptySelectors?: EmptySelector[];
  /** Why the rule had no results, up to an hour ago. Prometheus does not have it. */
  diagnosis?: { at: string; reasons: Reason[] };
  /** Seconds. */
  evaluationTime: number;
  lastEvaluation: string;
}

/** A selector that the rule needs, and that matches no series. */
export interface EmptySelector {
  selector: string;
  since: string;
  hasMatched: boolean;
}

export interface RuleGroup {
  name: string;
  file: string;
  /** Seconds. */
  interval: number;
  evaluationTime: number;
  lastEvaluation: string;
  rules: (AlertingRule | RecordingRule)[];
  /** The node that evaluates it, in a cluster. */
  ruler?: string;
}

/** A rule with the group that it stands in. */
export type Rule = (AlertingRule | RecordingRule) & { group: RuleGroup };

export function listRules(groups: RuleGroup[]): Rule[] {
  return groups.flatMap((group) => group.rules.map((rule) => ({ ...rule, group })));
}

export function keyOfRule({ group, name, query, labels }: Rule): string {
  return JSON.stringify([group.file, group.name, name, query, labels]);
}

/** A rule that cannot be evaluated cannot fire either. */
export function isBroken(rule: { health: string }): boolean {
  return rule.health === 'err';
}

/** Those that used to match come first. */
export function emptySelectorsOf({ emptySelectors = [] }: AlertingRule | RecordingRule): EmptySelector[] {
  return emptySelectors.toSorted((a, b) => Number(b.hasMatched) - Number(a.hasMatched));
}

export function faultOf({ diagnosis }: AlertingRule | RecordingRule): Reason | undefined {
  return diagnosis?.reasons.find(isFault);
}

export function readsNothing(rule: AlertingRule | RecordingRule): boolean {
  return !!rule.emptySelectors?.length || !!faultOf(rule);
}

export function hasLostSeries(rule: AlertingRule | RecordingRule): boolean {
  return !!rule.emptySelectors?.some(({ hasMatched }) => hasMatched);
}

export function alertsOf(rule: AlertingRule | RecordingRule): Alert[] {
  return rule.type === 'alerting' ? rule.alerts : [];
}

export function isFiring(rule: AlertingRule | RecordingRule): boolean {
  return rule.type === 'alerting' && rule.state === 'firing';
}

export function isPending(rule: AlertingRule | RecordingRule): boolean {
  return rule.type === 'alerting' && rule.state === 'pending';
}

/** When the first of its alerts became active; Infinity if there is none. */
export function activeSinceMs(rule: AlertingRule | RecordingRule): number {
  return Math.min(Infinity, ...alertsOf(rule).map(({ activeAt }) => Date.parse(activeAt)));
}

export function countAlerts(rules: (AlertingRule | RecordingRule)[], state: Alert['state']): number {
  return rules.flatMap(alertsOf).filter((alert) => alert.state === state).length;
}

/** Before its first evaluation. */
export function isUnevaluated(rule: AlertingRule | RecordingRule): boolean {
  return rule.health === 'unknown' || (rule.type === 'alerting' && rule.state === 'unknown');
}

export function isHeld({ state, heldBecause }: Alert): boolean {
  return state === 'firing' && Boolean(heldBecause);
}

export function isTemplate(text: string): boolean {
  return text.includes('{{');
}

/** The labels that say nothing about one alert, because all alerts of a rule with `labels` have the same value. */
export function sharedLabelNames(labels: Labels = {}): string[] {
  return ['alertname', ...Object.keys(labels).filter((name) => !isTemplate(labels[name]))];
}

/** The rules that have such alerts, with only these. */
export function withAlerts(rules: Rule[], keeps: (alert: Alert, rule: Rule) => boolean): Rule[] {
  return rules.flatMap((rule) => {
    const alerts = alertsOf(rule).filter((alert) => keeps(alert, rule));
    if (rule.type !== 'alerting' || !alerts.length) return [];
    return { ...rule, alerts, state: alerts.some(({ state }) => state === 'firing') ? 'firing' : 'pending' };
  });
}
