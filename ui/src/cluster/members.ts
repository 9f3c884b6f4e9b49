import type { ClusterStatus, GroupMember, ReplicaGroup } from './cluster-status';

export type MemberState = 'up' | 'down' | 'filling' | 'unknown';

/** Tells the states of the members of groups. */
export interface Members {
  stateOf: (member: GroupMember) => MemberState;
  upIn: (group: ReplicaGroup) => number;
}

export function readMembers({ nodes = [], overview }: ClusterStatus): Members {
  // A node that came back with an empty disk has another incarnation.
  const up = new Set(nodes.filter(({ state }) => state === 'up').map((node) => `${node.name} ${node.incarnation}`));
  const stateOf = (member: GroupMember): MemberState => {
    // A node that responds to probes may have lost its disk.
    if (overview?.confirmed === false) return 'unknown';
    if (!up.has(`${member.node} ${member.incarnation}`)) return 'down';
    return member.filled ? 'up' : 'filling';
  };
  return { stateOf, upIn: (group) => group.members.filter((member) => stateOf(member) === 'up').length };
}

/** How many replicas have to acknowledge a write. */
export function quorumOf(replicationFactor: number): number {
  return Math.floor(replicationFactor / 2) + 1;
}
