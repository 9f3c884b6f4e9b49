import { useMemo } from 'preact/hooks';
import { useApi } from '../api/use-api';
import { withTenants } from '../app/address';
import type { ClusterStatus } from '../cluster/cluster-status';
import { describeHome } from '../cluster/home-rows';
import { Ago } from '../components/ago';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Note } from '../components/note';
import { Rows, type Column } from '../components/rows';
import { ShareBar } from '../components/share-bar';
import { State, type Tone } from '../components/state';
import { textFilter } from '../components/text-filter';
import { formatCount, formatInteger, formatPercent } from '../format/number';
import { session } from '../tenants/session';
import { MemoryBudgets, type Budget } from './memory-budgets';
import { Fact } from './server-facts';

interface RefusedMetric {
  job: string;
  metric: string;
  lastRefused: string;
  message: string;
  refusals: number;
}

/** A limit of 0 is none. */
interface TenantLimits {
  tenant: string;
  series: number;
  seriesLimit: number;
  samplesPerSecondLimit: number;
  exemplars: number;
  exemplarsLimit: number;
  metadata: number;
  metadataLimit: number;
  ruleGroupsLimit: number;
  samplesPerQueryLimit: number;
  /** Empty: that of the server. */
  retention: string;
  refused: RefusedMetric[];
  budgets?: Budget[];
  /** Added from the cluster's status, if any tenant has a home. */
  home?: string;
}

interface Limits {
  /** Empty for a tenant. */
  budgets?: Budget[];
  /** Missing while tenants are off. */
  tenants?: TenantLimits[];
}

/** Where the alerts of the mixin begin. */
const NEARLY_FULL = 0.8;

/** The limits of tenants, and for an operator the budgets of the process. */
export function LimitsView({ filter }: { filter: string }) {
  const { response, error } = useApi<Limits>('status/limits');
  if (!response) return error ? <Failure error={error} subject="limits" /> : null;
  const { tenants, budgets = [] } = response.data;
  const matches = textFilter(filter);
  const Tenants = session.value?.isOperator ? TenantRowsWithHomes : TenantRows;
  return (
    <>
      {tenants && <Tenants tenants={tenants} filter={filter} />}
      {budgets.length > 0 && (
        <dl class="pairs">
          <MemoryBudgets budgets={budgets.filter(({ name }) => matches([name, name.replace('_', ' ')]))} />
        </dl>
      )}
    </>
  );
}

/** Only operators see homes, because other tenants fill them too. */
function TenantRowsWithHomes({ tenants, filter }: { tenants: TenantLimits[]; filter: string }) {
  const homes = useApi<ClusterStatus>('status/cluster').response?.data.homes;
  const withHomes = useMemo(() => {
    if (!homes?.length) return tenants;
    const byTenant = new Map(homes.map((home) => [home.tenant, home]));
    return tenants.map((limits) => ({ ...limits, home: describeHome(byTenant.get(limits.tenant)) }));
  }, [tenants, homes]);
  return <TenantRows tenants={withHomes} filter={filter} />;
}

/** How much of its limits each tenant uses. Those with refused metrics come first, then the fullest. */
function TenantRows({ tenants, filter }: { tenants: TenantLimits[]; filter: string }) {
  const isNarrow = useNarrowScreen();
  const all = useMemo(() => tenants.toSorted(byUrgency), [tenants]);
  const matches = textFilter(filter);
  const rows = all.filter((limits) =>
    matches(
      limits.refused.map(({ metric }) => metric),
      { tenant: limits.tenant, state: stateOf(limits).word },
    ),
  );
  if (!rows.length) return <p class="hint">{filter ? `No tenant matches “${filter}”.` : 'No tenant is known.'}</p>;
  if (all.length === 1) return <LimitDetails limits={all[0]} />;
  const wide = [STATE, TENANT, SERIES, SERIES_BAR, ...(all[0].home ? [HOME] : []), EXEMPLARS, METADATA, RETENTION];
  return (
    <Rows
      name="Limits"
      parameter="open_row"
      unit="tenants"
      rows={rows}
      columns={isNarrow ? [STATE, NARROW_TENANT] : wide}
      keyOf={({ tenant }) => tenant}
      detail={(limits) => (
        <>
          <LimitDetails limits={limits} />
          <a class="chip" href={withTenants('series', limits.tenant)}>
            Show its series
          </a>
        </>
      )}
    />
  );
}

function shareOf({ series, seriesLimit }: TenantLimits): number {
  return seriesLimit ? series / seriesLimit : 0;
}

function byUrgency(a: TenantLimits, b: TenantLimits): number {
  return Math.sign(b.refused.length) - Math.sign(a.refused.length) || shareOf(b) - shareOf(a) || b.series - a.series;
}

function stateOf(limits: TenantLimits): { tone: Tone; word: string } {
  if (limits.refused.length) return { tone: 'bad', word: 'rejecting' };
  if (shareOf(limits) >= 1) return { tone: 'warn', word: 'full' };
  return shareOf(limits) >= NEARLY_FULL ? { tone: 'warn', word: 'nearly full' } : { tone: 'ok', word: 'ok' };
}

function formatUse(used: number, limit: number): string {
  return limit ? `${formatInteger(used)} of ${formatInteger(limit)}` : formatInteger(used);
}

function LimitDetails({ limits }: { limits: TenantLimits }) {
  const use = (used: number, limit: number) =>
    `${formatUse(used, limit)} (${limit ? formatPercent(used / limit) : 'no limit'})`;
  const atMost = (limit: number) => (limit ? `at most ${formatInteger(limit)}` : 'no limit');
  return (
    <>
      {limits.refused.map(({ job, metric, message, refusals, lastRefused }, index) => (
        <Note key={index} tone="bad">
          <b>
            New series of <code>{metric}</code> are rejected.
          </b>
          <p>
            <bdi>{message}</bdi>
          </p>
          <p class="quiet small">
            {job && (
              <>
                job <bdi>{job}</bdi> ·{' '}
              </>
            )}
            {formatCount(refusals, 'rejection')} · last <Ago ms={Date.parse(lastRefused)} />
          </p>
        </Note>
      ))}
      <dl class="pairs">
        <Fact name="Tenant">{limits.tenant}</Fact>
        <Fact name="Series">{use(limits.series, limits.seriesLimit)}</Fact>
        {limits.home && <Fact name="Groups">{limits.home}</Fact>}
        <Fact name="Exemplars">{use(limits.exemplars, limits.exemplarsLimit)}</Fact>
        <Fact name="Metadata">{use(limits.metadata, limits.metadataLimit)}</Fact>
        <Fact name="Samples per second">{atMost(limits.samplesPerSecondLimit)}</Fact>
        <Fact name="Samples per query">{atMost(limits.samplesPerQueryLimit)}</Fact>
        <Fact name="Rule groups">{atMost(limits.ruleGroupsLimit)}</Fact>
        <Fact name="Retention">{limits.retention || 'that of the server'}</Fact>
        <MemoryBudgets budgets={limits.budgets} />
      </dl>
    </>
  );
}

function columnOfUse(id: 'series' | 'exemplars' | 'metadata', width: string): Column<TenantLimits> {
  return { id, head: id, width, alignRight: true, cell: (limits) => formatUse(limits[id], limits[`${id}Limit`]) };
}

const STATE: Column<TenantLimits> = {
  id: 'state',
  head: 'state',
  width: '104px',
  cell: (limits) => <State tone={stateOf(limits).tone}>{stateOf(limits).word}</State>,
};
const TENANT: Column<TenantLimits> = {
  id: 'tenant',
  head: 'tenant',
  width: 'minmax(80px, 3fr)',
  cell: ({ tenant }) => <bdi title={tenant}>{tenant}</bdi>,
};
const NARROW_TENANT: Column<TenantLimits> = {
  ...TENANT,
  cell: ({ tenant, series, seriesLimit }) => (
    <span class="two-lines">
      <bdi>{tenant}</bdi>
      <small>{formatUse(series, seriesLimit)} series</small>
    </span>
  ),
};
const SERIES = columnOfUse('series', 'minmax(150px, 2fr)');
const SERIES_BAR: Column<TenantLimits> = {
  id: 'share',
  head: <span class="unseen">share of the limit</span>,
  width: 'minmax(40px, 2fr)',
  cell: (limits) => {
    if (!limits.seriesLimit) return <span class="quiet">no limit</span>;
    const size = Math.min(100, 100 * shareOf(limits));
    const parts = [
      { size, tone: stateOf(limits).tone },
      { size: 100 - size, tone: 'rest' as const },
    ];
    return <ShareBar parts={parts} title={formatPercent(shareOf(limits))} />;
  },
};
const HOME: Column<TenantLimits> = { id: 'home', head: 'groups', width: 'minmax(60px, 3fr)', cell: ({ home }) => home };
const EXEMPLARS = columnOfUse('exemplars', 'minmax(60px, 2fr)');
const METADATA = columnOfUse('metadata', 'minmax(60px, 2fr)');
const RETENTION: Column<TenantLimits> = {
  id: 'retention',
  head: 'retention',
  width: '72px',
  alignRight: true,
  cell: ({ retention }) => retention,
};
