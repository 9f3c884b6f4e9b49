import { useMemo } from 'preact/hooks';
import { address, link, pageOf, replaceAddress, useSearch } from '../app/address';
import { useApi } from '../api/use-api';
import { useBadgeCount } from '../app/badge-counts';
import { Choice } from '../components/choice';
import { Failure } from '../components/failure';
import { FilterField } from '../components/filter-field';
import { Headline } from '../components/headline';
import { Note } from '../components/note';
import { formatCount } from '../format/number';
import { useMayBeBlind } from '../problems/problems';
import { session } from '../tenants/session';
import { AlertsHeadline } from './alerts-headline';
import { GroupRows } from './group-rows';
import { matchingRules } from './rule-filter';
import { sortByState, sortByUrgency } from './rule-order';
import { RuleRows } from './rule-rows';
import {
  alertsOf,
  countAlerts,
  isBroken,
  isFiring,
  isPending,
  listRules,
  readsNothing,
  withAlerts,
  type Rule,
  type RuleGroup,
} from './rules-response';

export type View = 'firing' | 'pending' | 'broken' | 'empty' | 'rules';

/** What is firing, and since when. */
export function AlertsPage() {
  const search = useSearch();
  const filter = search.get('search') ?? '';
  const { response, error } = useApi<{ groups: RuleGroup[] }>('rules');
  const alertmanagers = useAlertmanagers();
  const groups = response?.data.groups;
  const rules = useMemo(() => listRules(groups ?? []), [groups]);
  const matching = useMemo(() => matchingRules(rules, filter), [rules, filter]);
  const mayBeBlind = useMayBeBlind(response?.warnings);
  useBadgeCount('alerts', groups && countAlerts(rules, 'firing'), response?.warnings);
  if (!groups && error?.kind === 'missing')
    return <Headline tone="none">This server does not evaluate rules.</Headline>;
  if (!groups) return error ? <Failure error={error} subject="rules" /> : <div class="blank" />;

  const view = readView(search, rules);
  const show = (next: View) => writeAddress(next, filter);
  if (!rules.length && mayBeBlind) return <Headline tone="warn">No rule is known.</Headline>;
  if (!rules.length) {
    const { isOperator, isDefault } = session.value!;
    const advice =
      isOperator && isDefault
        ? 'Add rule files under rule_files in the configuration, and reload.'
        : 'A tenant gets rules from rule_files in the tenants file, or through the rules API.';
    return (
      <Headline tone="none" more={advice}>
        There are no rules.
      </Headline>
    );
  }
  const firingCount = countAlerts(matching, 'firing');
  const broken = matching.filter(isBroken);
  const failedCount = rules
    .filter(isFiring)
    .flatMap(alertsOf)
    .filter(({ delivery }) => delivery?.state === 'failed').length;
  return (
    <>
      <AlertsHeadline rules={rules} mayBeBlind={mayBeBlind} onShow={(next) => writeAddress(next, '')} />
      {alertmanagers?.length === 0 && rules.some(({ type }) => type === 'alerting') && (
        <Note tone="warn">Alerts are not sent: no Alertmanager is known.</Note>
      )}
      {failedCount > 0 && <Note tone="warn">The last notification of {formatCount(failedCount, 'alert')} failed.</Note>}
      <div class="tools">
        <Choice<View>
          name="Show"
          value={view}
          options={[
            { id: 'firing', label: 'Firing', count: firingCount, tone: firingCount ? 'bad' : undefined },
            { id: 'pending', label: 'Pending', count: countAlerts(matching, 'pending') },
            { id: 'broken', label: 'Broken', count: broken.length, tone: broken.length ? 'warn' : undefined },
            { id: 'empty', label: 'No series', count: matching.filter(readsNothing).length },
            { id: 'rules', label: 'All rules', count: matching.length },
          ]}
          onChange={show}
        />
        <FilterField
          name="Filter by name, label or expression"
          value={filter}
          onChange={(next) => writeAddress(view, next)}
        />
      </div>
      {view === 'rules' && !filter ? (
        <GroupRows groups={groups} />
      ) : (
        <Matches view={view} rules={matching} filter={filter} />
      )}
      {alertmanagers && alertmanagers.length > 0 && <p class="hint">Alertmanagers: {alertmanagers.join(', ')}.</p>}
    </>
  );
}

/** What a person most likely came for, unless the address says more. */
function readView(search: URLSearchParams, rules: Rule[]): View {
  // `state` is Prometheus' word.
  const show = search.get('show') ?? search.get('state');
  if (show === 'firing' || show === 'pending' || show === 'broken' || show === 'empty' || show === 'rules') return show;
  if (pageOf(address.value) === 'rules' || search.get('search')) return 'rules';
  if (rules.some(isFiring)) return 'firing';
  return rules.some(isPending) ? 'pending' : 'rules';
}

function writeAddress(view: View, filter: string): void {
  replaceAddress(view === 'rules' ? link('rules', { search: filter }) : link('alerts', { show: view, search: filter }));
}

const NOTHING: Record<View, string> = {
  firing: 'No alert is firing.',
  pending: 'No alert is pending.',
  broken: 'All rules can be evaluated.',
  empty: 'No rule is known to lack the series that it needs.',
  rules: '',
};

function Matches({ view, rules, filter }: { view: View; rules: Rule[]; filter: string }) {
  const shown = {
    firing: () => sortByUrgency(withAlerts(rules, ({ state }) => state === 'firing')),
    pending: () => sortByUrgency(withAlerts(rules, ({ state }) => state === 'pending')),
    broken: () => rules.filter(isBroken),
    empty: () => sortByState(rules.filter(readsNothing)),
    rules: () => sortByState(rules),
  }[view]();
  if (shown.length) return <RuleRows rules={shown} showsGroup />;
  return (
    <Note tone="none">
      {filter
        ? `No ${view === 'firing' || view === 'pending' ? `${view} alert` : 'rule here'} matches “${filter}”.`
        : NOTHING[view]}
    </Note>
  );
}

interface AlertmanagersResponse {
  activeAlertmanagers: { url: string }[];
}

/** Above the alerts if nobody gets them, else below. */
function useAlertmanagers(): string[] | undefined {
  const { response } = useApi<AlertmanagersResponse>('alertmanagers');
  return response?.data.activeAlertmanagers.map(({ url }) => url.replace(/^https?:\/\/([^/]+).*$/, '$1'));
}
