// What the completion asks the server for.
import type { CompletionContext, CompletionResult } from '@codemirror/autocomplete';
import type { PromQLExtension } from '@prometheus-io/codemirror-promql';
import { loadMetadata, loadMetricNames } from '../../api/metric-names';
import { request } from '../../api/request';
import type { Labels } from '../../api/types';
import { seriesSelector } from '../../format/labels';
import { session } from '../../tenants/session';

type CompleteConfiguration = NonNullable<Parameters<PromQLExtension['setComplete']>[0]>;

/** Nobody reads more proposals than this. */
const VALUES_MAX = 1000;

const selectorOf = (metric?: string) => (metric ? seriesSelector({ __name__: metric }) : undefined);

export const completionClient = {
  metricNames: loadMetricNames,
  metricMetadata: loadMetadata,
  labelNames: async (metric?: string) => {
    const { data } = await request<string[]>('labels', { 'match[]': selectorOf(metric) });
    return data.filter((name) => name !== '__name__');
  },
  labelValues: async (label: string, metric?: string) => {
    if (label === '__name__') return loadMetricNames();
    const path = `label/${encodeURIComponent(label)}/values`;
    return (await request<string[]>(path, { 'match[]': selectorOf(metric), limit: VALUES_MAX })).data;
  },
  series: async (metric: string) => {
    const { data } = await request<Labels[]>('series', { 'match[]': selectorOf(metric), limit: VALUES_MAX });
    return data.map((labels) => new Map(Object.entries(labels)));
  },
  flags: async () => (session.value?.isOperator ? (await request<Record<string, string>>('status/flags')).data : {}),
} satisfies CompleteConfiguration['remote'];

/** Names with dots, which the grammar knows only in quotes. */
export async function completeDottedNames(context: CompletionContext): Promise<CompletionResult | null> {
  const typed = context.matchBefore(/[a-zA-Z_][\w:]*\.[\w:.]*/);
  const isInMatchers = typed && /\{[^}]*$/.test(context.state.sliceDoc(0, typed.from));
  if (!typed || isInMatchers) return null;
  const names = (await loadMetricNames().catch(() => [])).filter((name) => name.includes('.'));
  return { from: typed.from, options: names.map((label) => ({ label, apply: selectorOf(label) })) };
}
