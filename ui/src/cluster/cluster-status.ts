// What `status/cluster` answers: a cluster, or one process.
import type { Problem } from '../problems/problems';

export interface ClusterStatus {
  /** Absent in a single process. */
  overview?: Overview;
  mode?: 'single' | 'cluster';
  /** The node that answers. */
  self?: { name: string; roles: string[]; queries: boolean };
  compactors?: CompactorStatus[];
  /** Null in one process whose blocks stay in the data directory. */
  bucket?: BucketStatus | null;
  version?: number;
  ageSeconds?: number | null;
  replicationFactor?: number;
  partitions?: number;
  /** What an acknowledged write survives while no group is short. */
  promise?: string | null;
  replacements?: Replacement[];
  moves?: Move[];
  homes?: Home[];
  /** Why members are not replaced, partitions do not move, or no group is created. */
  replacementsWaiting?: string[];
  failover?: Failover | null;
  /** Absent until the leader has replied. */
  load?: { roles: RoleLoad[]; groups: GroupLoad[] };
  /** Absent until the leader has replied. */
  raftMembers?: { leader: string; voters: string[] };
  nodes?: ClusterNode[];
  machines?: Machine[];
  groups?: ReplicaGroup[];
}

/** The server's summary of the cluster's health. */
export interface Overview {
  /** Whether a Raft leader has recently confirmed the states of nodes and groups. */
  confirmed: boolean;
  writes: Assessment;
  queries: Assessment;
  alerting: Assessment;
  canLoseNode: Assessment;
  nodes: Record<string, 'up' | 'unknown' | 'down'>;
  causes: Cause[];
}

export interface Assessment {
  state: 'ok' | 'degraded' | 'failing' | 'unknown' | 'yes' | 'no';
  reason: string | null;
  /** False for alerting without an Alertmanager. */
  configured?: boolean;
}

export interface Cause {
  title: string;
  severity: Problem['severity'];
  impacts: string[];
  advice: string;
  commands: string[];
  runbook: string;
  runbookText: string | null;
  problems: Problem[];
}

/** The node of a role that is closest to a limit. */
export interface RoleLoad {
  role: string;
  nodes: number;
  node: string;
  limit: string;
  share: number;
  /** Empty while there is room. */
  advice: string;
}

export interface GroupLoad {
  group: number;
  /** Of the memory for series; null without a limit. */
  share: number | null;
  /** When the series of moved partitions are freed, in milliseconds. */
  freedAt: number | null;
  /** Why the group cannot fail over. Empty if it can. */
  failoverObstacle?: string | null;
}

/** A group without a quorum whose writes go to other groups. */
export interface Failover {
  group: number;
  survivor: string;
  substitutes: number[];
  /** In milliseconds. */
  since: number;
}

/** The groups of a tenant with the setting `groups`. */
export interface Home {
  tenant: string;
  /** Empty for all groups. */
  groups: number[];
  /** Null unless a change is under way. */
  nextGroups: number[] | null;
  /** Further groups that queries still ask. */
  formerGroups: number[];
  /** Of the memory for series in the fullest group; null without a limit. */
  share: number | null;
}

export interface BucketStatus {
  /** In milliseconds; null until the ingesters have reported. */
  completeBefore?: number | null;
}

/** What a compactor does with the blocks of the bucket. */
export interface CompactorStatus {
  /** Empty in a single process. */
  node: string;
  /** With the current one. */
  pendingMerges: number;
  /** The merged block covers the time from `mint` to `maxt`, in milliseconds. */
  merge: { mint: number; maxt: number; blocks: number; series: number } | null;
  /** Null without `--compactor.format` and without Parquet blocks. */
  formats?: { wanted: string | null; parquetBlocks: number; pendingConversions: number; savedBytes: number } | null;
  damagedBlocks: { block: string; problem: string }[];
  /** Seconds since 1970; null before the first round. */
  lastRound: number | null;
}

/** A new member of a group that copies its samples. */
export interface Replacement {
  group: number;
  joining: string;
  /** Empty until it has begun. */
  copiesFrom: string;
  copiedPercent: number;
}

/** Partitions that get another group, or got one while older samples are not in blocks yet. */
export interface Move {
  from: number;
  to: number;
  partitions: number;
  /** When the first and the last of them move, in milliseconds. */
  first: number;
  last: number;
}

export interface ClusterNode {
  name: string;
  roles: string[];
  zone: string;
  address: string;
  incarnation: string;
  state: string;
  drained?: boolean;
}

/** An equal node. What it has not reported is null. */
export interface Machine {
  name: string;
  address: string;
  state: 'up' | 'stopping' | 'stopped' | 'down' | 'lost' | 'replaced' | 'unknown';
  version: string | null;
  /** Equal on machines that have loaded the same files. */
  configuration: string | null;
  targets: number | null;
  ruleGroups: number | null;
  diskBytes: number | null;
  diskFreeBytes: number | null;
}

/** Ingesters that hold the same samples. */
export interface ReplicaGroup {
  group: number;
  members: GroupMember[];
  drain?: 'draining' | 'drained' | null;
  partitions: number;
}

export interface GroupMember {
  node: string;
  incarnation: string;
  filled: boolean;
}
