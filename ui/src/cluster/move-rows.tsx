import { Rows, type Column } from '../components/rows';
import { formatInteger } from '../format/number';
import { formatDateTime } from '../format/time';
import type { Move } from './cluster-status';

/** Partitions on their way to another group. */
export function MoveRows({ moves }: { moves: Move[] }) {
  return (
    <>
      <h2>Moves</h2>
      <Rows name="Moves" rows={moves} columns={COLUMNS} keyOf={({ from, to }) => `${from} ${to}`} />
    </>
  );
}

const COLUMNS: Column<Move>[] = [
  { id: 'groups', head: 'groups', width: '70px', cell: ({ from, to }) => `${from} → ${to}` },
  {
    id: 'partitions',
    head: 'partitions',
    width: '70px',
    alignRight: true,
    cell: ({ partitions }) => formatInteger(partitions),
  },
  { id: 'last', head: 'the last one moves at', width: 'minmax(100px, 1fr)', cell: ({ last }) => formatDateTime(last) },
];
