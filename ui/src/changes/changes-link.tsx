// Links to "What changed?".
import type { Labels } from '../api/types';
import { link } from '../app/address';
import { quote, regexOf, seriesSelector } from '../format/labels';
import { rangeParameters } from '../query/panel-address';
import type { TimeRange } from '../query/time-range';

/** The labels that name a thing whose series change together, the narrowest first. */
export const SCOPES = ['pod', 'instance', 'job'];

export function changesLink(selector: string, range: TimeRange): string {
  const { range_input, end_input } = rangeParameters(range);
  return link('query', { changes: selector, 'g0.range_input': range_input, 'g0.end_input': end_input });
}

/** All series of the pod, instance or job that `labels` name. The name of a pod is unique only in its namespace. */
export function scopeSelector(labels: Labels, scope: string): string {
  const { namespace } = labels;
  return seriesSelector({ ...(scope === 'pod' && namespace && { namespace }), [scope]: labels[scope] });
}

const VALUES_MAX = 10;

/** A selector for what these series come from: one thing if they share one, else a few, else everything. */
export function selectorOfSeries(series: Labels[]): string {
  const scopes = SCOPES.map((name) => ({ name, values: [...new Set(series.map((labels) => labels[name]))] })).filter(
    ({ values }) => values.length > 0 && values.length <= VALUES_MAX && values.every(Boolean),
  );
  const shared = scopes.find(({ values }) => values.length === 1);
  if (shared) return scopeSelector(series[0], shared.name);
  if (!scopes.length) return '{__name__=~".+"}';
  const [{ name, values }] = scopes;
  return `{${name}=~${quote(values.map(regexOf).join('|'))}}`;
}

/** The cause precedes the alert, whose expression usually looks a few minutes back. */
const LEAD_MS = 5 * 60e3;
/** Later changes are consequences, or have nothing to do with it. */
const SEQUEL_MS = 15 * 60e3;

/** A link for each of the alert's pod, instance and job, to the time in which it became active. */
export function AlertChangesLinks({ labels, activeMs }: { labels: Labels; activeMs: number }) {
  const scopes = SCOPES.filter((scope) => labels[scope]);
  if (!scopes.length) return null;
  const endMs = Math.min(Date.now(), activeMs + SEQUEL_MS);
  const range = { lengthMs: Math.max(0, endMs - activeMs) + LEAD_MS, endMs };
  return (
    <p class="changes-links">
      <span>What changed?</span>{' '}
      {scopes.map((scope) => (
        <a key={scope} class="chip" href={changesLink(scopeSelector(labels, scope), range)}>
          <small>{scope}</small> <bdi>{labels[scope]}</bdi>
        </a>
      ))}
    </p>
  );
}
