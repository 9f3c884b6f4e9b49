import { formatDateTime } from '../format/time';
import type { ClusterStatus } from './cluster-status';
import { nameGroups } from './move-notes';

/** The current group failover, or which groups could fail over. A cluster with one group shows nothing. */
export function FailoverNotes({ status }: { status: ClusterStatus }) {
  const notes = describeFailover(status);
  if (!notes.length) return null;
  return (
    <>
      <h2>Group failover</h2>
      {notes.map((note) => (
        <p key={note}>{note}</p>
      ))}
    </>
  );
}

function describeFailover({ failover, load }: ClusterStatus): string[] {
  if (failover) {
    const { group, survivor, substitutes, since } = failover;
    return [
      `Group ${group} failed over at ${formatDateTime(since)}. Its writes go to ${nameGroups(substitutes)}, and rules read its samples from ${survivor}.`,
    ];
  }
  const groups = load?.groups ?? [];
  if (groups.length < 2) return [];
  const byObstacle = new Map<string, number[]>();
  for (const { group, failoverObstacle } of groups) {
    if (typeof failoverObstacle !== 'string') continue;
    byObstacle.set(failoverObstacle, [...(byObstacle.get(failoverObstacle) ?? []), group]);
  }
  return [...byObstacle].map(([obstacle, numbers]) =>
    obstacle
      ? `Not possible for ${nameGroups(numbers)}: ${obstacle}.`
      : `Ready for ${nameGroups(numbers)}: other groups take the writes of a group that loses its quorum.`,
  );
}
