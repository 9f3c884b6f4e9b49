import type { Loaded } from '../api/use-api';
import { Ago } from '../components/ago';
import type { Option } from '../components/choice';
import { Failure } from '../components/failure';
import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { textFilter } from '../components/text-filter';
import { formatDateTime } from '../format/time';
import { session } from '../tenants/session';
import type { View } from './status-views';

interface Pair {
  tenant: string;
  cluster: string;
  replica: string;
  since: string;
}

/** What `status/pairs` answers. */
export interface Pairs {
  pairs: Pair[];
}

/** The button of this view. A server without pairs has none. */
export function pairsOption({ response }: Loaded<Pairs>, view: View): Option<View>[] {
  const count = response?.data.pairs.length;
  return count || view === 'pairs' ? [{ id: 'pairs', label: 'HA pairs', count }] : [];
}

/** The replica of each HA pair whose samples are stored. The latest failover comes first. */
export function PairsView({ pairs: { response, error }, filter }: { pairs: Loaded<Pairs>; filter: string }) {
  const isNarrow = useNarrowScreen();
  if (!response) return error ? <Failure error={error} subject="list of HA pairs" /> : null;
  if (!response.data.pairs.length) return <p class="hint">No HA pair is known.</p>;

  const hasTenants = session.value?.hasTenants;
  const matches = textFilter(filter);
  const rows = response.data.pairs
    .filter(({ tenant, cluster, replica }) =>
      matches([], { cluster, pair: cluster, replica }, hasTenants ? { tenant } : {}),
    )
    .sort((a, b) => Date.parse(b.since) - Date.parse(a.since));
  if (!rows.length) return <p class="hint">No pair matches “{filter}”.</p>;
  const names = !hasTenants ? [CLUSTER] : isNarrow ? [CLUSTER_OF_TENANT] : [TENANT, CLUSTER];
  return (
    <>
      <Rows
        name="HA pairs"
        unit="pairs"
        rows={rows}
        columns={[...names, REPLICA, isNarrow ? AGO : SINCE]}
        keyOf={({ tenant, cluster }) => `${tenant} ${cluster}`}
      />
      <p class="hint">Narthex stores the samples of the replica in use, and drops those of the other.</p>
    </>
  );
}

function nameColumn(id: 'tenant' | 'cluster' | 'replica', head: string): Column<Pair> {
  return {
    id,
    head,
    width: 'minmax(80px, 1fr)',
    cell: (pair) => (
      <bdi class="wraps" title={pair[id]}>
        {pair[id]}
      </bdi>
    ),
  };
}

const TENANT = nameColumn('tenant', 'tenant');
const CLUSTER = nameColumn('cluster', 'pair');
const CLUSTER_OF_TENANT: Column<Pair> = {
  ...CLUSTER,
  cell: ({ tenant, cluster }) => (
    <span class="two-lines">
      <bdi>{cluster}</bdi>
      <small>{tenant}</small>
    </span>
  ),
};
const REPLICA = nameColumn('replica', 'replica in use');
const AGO: Column<Pair> = {
  id: 'since',
  head: 'since',
  width: '84px',
  cell: ({ since }) => <Ago ms={Date.parse(since)} />,
};
const SINCE: Column<Pair> = {
  ...AGO,
  width: 'minmax(260px, 1fr)',
  cell: (pair) => (
    <>
      {formatDateTime(Date.parse(pair.since))} <span class="quiet">{AGO.cell(pair)}</span>
    </>
  ),
};
