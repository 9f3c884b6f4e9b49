// Replaces the states that nobody confirms, so that no view can show them as current.
import type { Assessment, ClusterStatus } from './cluster-status';

/** The last response of a node that has not responded for `silentMs`. */
export function asStale(status: ClusterStatus, silentMs: number): ClusterStatus {
  const unknown: Assessment = { state: 'unknown', reason: null };
  const nodes = Object.fromEntries(Object.keys(status.overview?.nodes ?? {}).map((name) => [name, 'unknown' as const]));
  return {
    ...status,
    ageSeconds: (status.ageSeconds ?? 0) + silentMs / 1000,
    overview: {
      confirmed: false,
      writes: unknown,
      queries: unknown,
      alerting: unknown,
      canLoseNode: unknown,
      nodes,
      causes: [],
    },
  };
}

/** Without a Raft leader, the cluster map and the leader's reports are outdated. */
export function withoutUnconfirmed(status: ClusterStatus): ClusterStatus {
  const { overview } = status;
  if (!overview || overview.confirmed) return status;
  const stateOf = (name: string) => overview.nodes[name] ?? 'unknown';
  const unreported = { configuration: null, targets: null, ruleGroups: null, diskBytes: null, diskFreeBytes: null };
  return {
    ...status,
    nodes: status.nodes?.map((node) => (node.state === 'left' ? node : { ...node, state: stateOf(node.name) })),
    machines: status.machines?.map((node) => ({ ...node, ...unreported, state: stateOf(node.name) })),
    homes: status.homes?.map((home) => ({ ...home, share: null })),
    load: undefined,
    compactors: [],
    replacements: [],
    replacementsWaiting: [],
  };
}
