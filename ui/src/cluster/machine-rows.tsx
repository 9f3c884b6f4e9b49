import { useNarrowScreen } from '../components/narrow-screen';
import { Rows, type Column } from '../components/rows';
import { State, type Tone } from '../components/state';
import { formatBytes, formatInteger } from '../format/number';
import type { Machine } from './cluster-status';

const TONES: Record<Machine['state'], Tone> = {
  up: 'ok',
  stopping: 'wait',
  stopped: 'warn',
  down: 'bad',
  lost: 'bad',
  unknown: 'unknown',
  replaced: 'none',
};

const countOf = (count: number | null) => (count === null ? '' : formatInteger(count));

/** One row for each equal node. */
export function MachineRows({ machines }: { machines: Machine[] }) {
  const isNarrow = useNarrowScreen();
  const differ = new Set(machines.map(({ configuration }) => configuration).filter(Boolean)).size > 1;
  const first: Column<Machine>[] = [
    {
      id: 'name',
      head: 'node',
      width: 'minmax(60px, 1fr)',
      cell: ({ name, address }) => <span title={address}>{name}</span>,
    },
    { id: 'state', head: 'state', width: '100px', cell: ({ state }) => <State tone={TONES[state]}>{state}</State> },
    {
      id: 'configuration',
      head: 'configuration',
      width: '100px',
      cell: ({ configuration }) =>
        differ && configuration ? <State tone="warn">{configuration}</State> : configuration,
    },
  ];
  const more: Column<Machine>[] = [
    { id: 'version', head: 'version', width: '150px', cell: ({ version }) => version },
    { id: 'targets', head: 'targets', width: '70px', alignRight: true, cell: ({ targets }) => countOf(targets) },
    {
      id: 'groups',
      head: 'rule groups',
      width: '90px',
      alignRight: true,
      cell: ({ ruleGroups }) => countOf(ruleGroups),
    },
    {
      id: 'disk',
      head: 'free disk',
      width: '160px',
      alignRight: true,
      cell: ({ diskBytes, diskFreeBytes }) =>
        diskBytes && `${formatBytes(diskFreeBytes ?? 0)} of ${formatBytes(diskBytes)}`,
    },
  ];
  return (
    <Rows
      name="Nodes"
      rows={machines}
      columns={isNarrow ? first : [...first, ...more]}
      keyOf={({ name }) => name}
      unit="nodes"
    />
  );
}
