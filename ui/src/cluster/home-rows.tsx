import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { formatPercent } from '../format/number';
import type { Home } from './cluster-status';
import { SeriesBar } from './load-list';
import { nameGroups } from './move-notes';

/** The homes of tenants, the fullest first. */
export function HomeRows({ homes }: { homes: Home[] }) {
  const isNarrow = useNarrowScreen();
  return (
    <>
      <h2>Shuffle sharding</h2>
      <Rows
        name="Shuffle sharding"
        unit="tenants"
        rows={homes.toSorted((a, b) => (b.share ?? 0) - (a.share ?? 0))}
        columns={isNarrow ? [TENANT, SUMMARY] : [TENANT, GROUPS, CHANGE, MEMORY]}
        keyOf={({ tenant }) => tenant}
        initialCount={10}
      />
    </>
  );
}

/** Such as "group 3 (42 % full)". */
export function describeHome(home?: Home): string {
  if (!home?.groups.length) return 'all groups';
  return nameGroups(home.groups) + (home.share == null ? '' : ` (${formatPercent(home.share)} full)`);
}

function describeChange({ nextGroups, formerGroups }: Home): string {
  if (nextGroups) return `moving to ${nextGroups.length ? nameGroups(nextGroups) : 'all groups'}`;
  return formerGroups.length ? `queries still read ${nameGroups(formerGroups)}` : '';
}

const TENANT: Column<Home> = {
  id: 'tenant',
  head: 'tenant',
  width: 'minmax(80px, 1fr)',
  cell: ({ tenant }) => <bdi title={tenant}>{tenant}</bdi>,
};
const SUMMARY: Column<Home> = { id: 'home', head: 'groups', width: '180px', cell: describeHome };
const GROUPS: Column<Home> = {
  id: 'groups',
  head: 'groups',
  width: 'minmax(60px, 1fr)',
  cell: ({ groups }) => groups.join(', ') || 'all',
};
const CHANGE: Column<Home> = {
  id: 'change',
  head: <span class="unseen">change</span>,
  width: 'minmax(80px, 2fr)',
  cell: (home) => <span class="quiet">{describeChange(home)}</span>,
};
const MEMORY: Column<Home> = {
  id: 'memory',
  head: 'fullest group',
  width: '160px',
  cell: ({ share }) => <SeriesBar share={share} />,
};
