import { formatCount } from '../format/number';
import { formatDateTime } from '../format/time';
import type { ClusterStatus } from './cluster-status';

/** What is moving, and until when. A new group gets partitions from all others, so moves are summed up. */
export function MoveNotes({ status }: { status: ClusterStatus }) {
  const { replacementsWaiting = [] } = status;
  const notes = [
    ...describeMoves(status),
    ...describeDrains(status),
    ...replacementsWaiting.map((why) => `Waiting: ${why}.`),
  ];
  if (!notes.length) return null;
  return (
    <>
      <h2>Moves</h2>
      {notes.map((note) => (
        <p key={note}>{note}</p>
      ))}
    </>
  );
}

function describeMoves({ moves = [], load }: ClusterStatus): string[] {
  if (!moves.length) return [];
  const count = formatCount(
    moves.reduce((sum, { partitions }) => sum + partitions, 0),
    'partition',
  );
  const way = `from ${nameGroups(moves.map(({ from }) => from))} to ${nameGroups(moves.map(({ to }) => to))}`;
  const last = Math.max(...moves.map(({ last }) => last));
  const freedAt = Math.max(0, ...(load?.groups ?? []).map(({ freedAt }) => freedAt ?? 0));
  const freed = freedAt ? ` Their old series use memory until about ${formatDateTime(freedAt)}.` : '';
  return [`${last > Date.now() ? 'Moving' : 'Moved'} ${count} ${way}, the last at ${formatDateTime(last)}.${freed}`];
}

export function nameGroups(groups: number[]): string {
  const distinct = [...new Set(groups)].sort((a, b) => a - b);
  if (distinct.length > 3) return `${distinct.length} groups`;
  return `${distinct.length > 1 ? 'groups' : 'group'} ${distinct.join(', ')}`;
}

function describeDrains({ groups = [], load }: ClusterStatus): string[] {
  const draining = groups.filter(({ drain }) => drain === 'draining');
  return draining.map(({ group, partitions }) => {
    if (partitions) return `Group ${group} is draining, and still owns ${formatCount(partitions, 'partition')}.`;
    const end = load?.groups.find((of) => of.group === group)?.freedAt ?? 0;
    const when = end > Date.now() ? `, at about ${formatDateTime(end)}` : '';
    return `Group ${group} is draining and has the only copies of its samples. Shut it down once it is drained${when}.`;
  });
}
