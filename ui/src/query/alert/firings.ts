// The rules behind the link of an alert. The link is Prometheus', and has only the expression.
import { episodeParameters, type Episode } from '../../alerts/episodes';
import { listRules, type AlertingRule, type Rule, type RuleGroup } from '../../alerts/rules-response';
import { request } from '../../api/request';
import type { Labels } from '../../api/types';
import { useLoad } from '../../api/use-api';
import { DEFAULT_LENGTH_MS, LENGTHS_MS, type TimeRange } from '../time-range';

export interface RuleFirings {
  rule: Rule & AlertingRule;
  /** Of the last week, newest first. */
  episodes: Episode[];
}

/** Rules with one expression differ in `for` or in labels, and are few. */
const RULES_MAX = 5;

const NONE: RuleFirings[] = [];

/** Undefined while it is not known. Empty if no rule has the expression, or the server does not tell. */
export function useFirings(expression: string | undefined, run: number): RuleFirings[] | undefined {
  const load = async (signal: AbortSignal) => ({
    expression,
    firings: expression ? await loadFirings(expression, signal) : undefined,
  });
  const { value, previous, error, isOverdue } = useLoad(expression ? [expression, run] : [], load, { kind: 'once' });
  const loaded = value ?? previous;
  if (loaded?.expression === expression) return loaded?.firings;
  // The graph waits for its range no longer.
  return error || isOverdue ? NONE : undefined;
}

async function loadFirings(expression: string, signal: AbortSignal): Promise<RuleFirings[]> {
  const { data } = await request<{ groups: RuleGroup[] }>('rules', { type: 'alert' }, signal);
  const rules = listRules(data.groups).filter(
    (rule): rule is Rule & AlertingRule => rule.type === 'alerting' && rule.query === expression,
  );
  const load = async (rule: Rule & AlertingRule) => {
    const episodes = await request<Episode[]>('episodes', episodeParameters(rule), signal);
    return { rule, episodes: episodes.data };
  };
  return Promise.all(rules.slice(0, RULES_MAX).map(load));
}

/** One that still fires, else the one that began last. */
export function newestEpisode(episodes: Episode[]): Episode | undefined {
  return episodes.find(({ endsAt }) => !endsAt) ?? episodes[0];
}

/** A range with the whole of the newest firing, and at least as much time before it. */
export function rangeOfFirings(firings: RuleFirings[]): TimeRange | undefined {
  const all = firings.flatMap(({ episodes }) => episodes);
  const newest = newestEpisode(all.sort((a, b) => Date.parse(b.startsAt) - Date.parse(a.startsAt)));
  if (!newest) return undefined;
  const pendingMs = 1000 * Math.max(...firings.map(({ rule }) => rule.duration));
  const untilMs = newest.endsAt ? Date.parse(newest.endsAt) : Date.now();
  const wantedMs = Math.max(DEFAULT_LENGTH_MS, 2.5 * (untilMs - Date.parse(newest.startsAt) + pendingMs));
  const lengthMs = LENGTHS_MS.find((length) => length >= wantedMs) ?? LENGTHS_MS.at(-1)!;
  const endMs = untilMs + lengthMs / 5;
  return endMs < Date.now() ? { lengthMs, endMs } : { lengthMs };
}

/** Ranks the series of the expression: 2 if its alert fires, 1 if it has fired since `startMs`, else 0. */
export function rankByFirings(firings: RuleFirings[], startMs: number): (series: Labels) => number {
  // An alert has the labels of its series and those of its rule.
  const ignored = new Set(['alertname', ...firings.flatMap(({ rule }) => Object.keys(rule.labels ?? {}))]);
  const keyOf = (labels: Labels) =>
    JSON.stringify(Object.entries(labels).filter(([name]) => !ignored.has(name) && !name.startsWith('__')));
  const ranks = new Map<string, number>();
  for (const { labels, endsAt } of firings.flatMap(({ episodes }) => episodes)) {
    const rank = endsAt ? Number(Date.parse(endsAt) >= startMs) : 2;
    ranks.set(keyOf(labels), Math.max(rank, ranks.get(keyOf(labels)) ?? 0));
  }
  return (series) => ranks.get(keyOf(series)) ?? 0;
}
