import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State, type Tone } from '../components/state';
import { formatPercent } from '../format/number';
import type { ClusterStatus, ReplicaGroup } from './cluster-status';
import { SeriesBar } from './load-list';
import { quorumOf, type Members, type MemberState } from './members';

interface ReplicaGroupRowsProps {
  status: ClusterStatus;
  members: Members;
}

const REMARKS: Record<MemberState, string> = { up: '', unknown: '', down: ' (down)', filling: ' (filling)' };

export function ReplicaGroupRows({ status, members }: ReplicaGroupRowsProps) {
  const isNarrow = useNarrowScreen();
  const { groups = [], replicationFactor = 3, partitions = 1 } = status;
  const toneOf = (group: ReplicaGroup): Tone => {
    if (group.drain === 'drained') return 'none';
    const up = members.upIn(group);
    if (up < quorumOf(replicationFactor)) return 'bad';
    if (up < replicationFactor) return 'warn';
    return group.drain ? 'wait' : 'ok';
  };
  const columns: Column<ReplicaGroup>[] = [
    { id: 'group', head: 'group', width: '44px', cell: ({ group }) => group },
    {
      id: 'state',
      head: 'state',
      width: '130px',
      cell: (group) =>
        status.overview?.confirmed === false ? (
          <State tone="unknown">unknown</State>
        ) : (
          <State tone={toneOf(group)}>{group.drain ?? `${members.upIn(group)} of ${replicationFactor} up`}</State>
        ),
    },
    {
      id: 'ingesters',
      head: status.machines?.length ? 'members' : 'ingesters',
      width: 'minmax(60px, 1fr)',
      cell: (group) =>
        group.drain === 'drained' ? (
          <span class="quiet">holds nothing</span>
        ) : (
          <span class="labels">
            {group.members.map((member) => {
              const state = members.stateOf(member);
              return (
                <span key={member.incarnation} class={REMARKS[state] ? 'bad' : undefined}>
                  {member.node}
                  {REMARKS[state]}
                </span>
              );
            })}
          </span>
        ),
    },
  ];
  const share: Column<ReplicaGroup> = {
    id: 'share',
    head: status.homes?.length ? 'partitions' : 'share of series',
    width: '100px',
    alignRight: true,
    cell: (group) => (group.drain ? '' : formatPercent(group.partitions / partitions)),
  };
  const memory: Column<ReplicaGroup> = {
    id: 'memory',
    head: 'memory for series',
    width: '160px',
    cell: ({ group }) => <SeriesBar share={status.load?.groups.find((of) => of.group === group)?.share} />,
  };
  return (
    <Rows
      name="Replica groups"
      rows={groups}
      columns={isNarrow ? columns : [...columns, memory, share]}
      keyOf={({ group }) => String(group)}
      unit="groups"
    />
  );
}
