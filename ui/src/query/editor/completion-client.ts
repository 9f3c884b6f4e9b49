// What the completion asks the server for.
import type { CompletionContext, CompletionResult } from '@codemirror/autocomplete';
import { newCompleteStrategy, type PromQLExtension } from '@prometheus-io/codemirror-promql';
import { loadMetadata, loadMetricNames } from '../../api/metric-names';
import { request } from '../../api/request';
import type { Labels } from '../../api/types';
import { labelName, quote, regexOf, seriesSelector } from '../../format/labels';
import { session } from '../../tenants/session';

type CompleteConfiguration = NonNullable<Parameters<PromQLExtension['setComplete']>[0]>;

/** Nobody reads more proposals than this. */
const VALUES_MAX = 1000;

/** With more metrics, proposals have no help texts. */
const METADATA_MAX = 30_000;

const selectorOf = (metric?: string) => (metric ? seriesSelector({ __name__: metric }) : undefined);

const client = {
  metricNames: loadMetricNames,
  metricMetadata: loadMetadata,
  labelNames: async (metric?: string) => {
    const { data } = await request<string[]>('labels', { 'match[]': selectorOf(metric) });
    return data.filter((name) => name !== '__name__');
  },
  series: async (metric: string) => {
    const { data } = await request<Labels[]>('series', { 'match[]': selectorOf(metric), limit: VALUES_MAX });
    return data.map((labels) => new Map(Object.entries(labels)));
  },
  flags: async () => (session.value?.isOperator ? (await request<Record<string, string>>('status/flags')).data : {}),
};

/** Of more values than fit into a response, the server searches those that contain what is typed. */
export async function completePromql(context: CompletionContext): Promise<CompletionResult | null> {
  const typed = context.matchBefore(/["'`][^"'`]*/)?.text.slice(1);
  let isTruncated = false;
  const labelValues = async (label: string, metric?: string) => {
    if (label === '__name__') return loadMetricNames();
    const load = async (selector?: string) => {
      const params = { 'match[]': selector, limit: VALUES_MAX };
      return (await request<string[]>(`label/${encodeURIComponent(label)}/values`, params)).data;
    };
    const first = await load(selectorOf(metric));
    isTruncated = first.length >= VALUES_MAX;
    if (!isTruncated || !typed) return first;
    const ofMetric = metric ? `__name__=${quote(metric)}, ` : '';
    return load(`{${ofMetric}${labelName(label)}=~${quote(`(?i).*${regexOf(typed)}.*`)}}`);
  };
  const remote = { ...client, labelValues } satisfies CompleteConfiguration['remote'];
  const result = await newCompleteStrategy({ remote, maxMetricsMetadata: METADATA_MAX }).promQL(context);
  // Without `validFor`, the editor asks again after the next letter.
  return result && isTruncated ? { ...result, validFor: undefined } : result;
}

/** Names with dots, which the grammar knows only in quotes. */
export async function completeDottedNames(context: CompletionContext): Promise<CompletionResult | null> {
  const typed = context.matchBefore(/[a-zA-Z_][\w:]*\.[\w:.]*/);
  const isInMatchers = typed && /\{[^}]*$/.test(context.state.sliceDoc(0, typed.from));
  if (!typed || isInMatchers) return null;
  const names = (await loadMetricNames().catch(() => [])).filter((name) => name.includes('.'));
  return { from: typed.from, options: names.map((label) => ({ label, apply: selectorOf(label) })) };
}
