import { useApi } from '../api/use-api';
import { useObservable } from '../app/observable';
import { Failure } from '../components/failure';
import { Note } from '../components/note';
import { formatElapsed } from '../format/duration';
import { formatCount } from '../format/number';
import { ProblemReport } from '../problems/problem-views';
import { problems } from '../problems/problems';
import { BucketNote } from './bucket-note';
import { CauseCards } from './cause-cards';
import type { ClusterStatus } from './cluster-status';
import { CompactorNotes } from './compactor-notes';
import { FailoverNotes } from './failover-notes';
import { HealthSummary } from './health-summary';
import { HomeRows } from './home-rows';
import { LoadList } from './load-list';
import { MachineRows } from './machine-rows';
import { MoveNotes } from './move-notes';
import { NodeTable } from './node-table';
import { readMembers } from './members';
import { ReplicaGroupRows } from './replica-group-rows';
import { SingleProcess } from './single-process';
import { asStale, withoutUnconfirmed } from './unconfirmed';

const REFRESH_MS = 5e3;

/** The health summary, the root causes of problems, then nodes and groups. */
export function ClusterPage() {
  const {
    response,
    receivedMs = 0,
    error,
    isOverdue,
  } = useApi<ClusterStatus>('status/cluster', { everyMs: REFRESH_MS });
  const list = useObservable(problems);
  if (response?.data.mode === 'single' || (!response && error?.kind === 'missing')) {
    return <SingleProcess problems={list} status={response?.data} />;
  }
  if (!response) return error ? <Failure error={error} subject="cluster status" /> : <div class="blank" />;

  const silentMs = Date.now() - receivedMs;
  const isStale = !!error || isOverdue;
  const status = withoutUnconfirmed(isStale ? asStale(response.data, silentMs) : response.data);
  const members = readMembers(status);
  const { overview, raftMembers, ageSeconds, replacements = [], nodes = [], machines = [] } = status;
  // Each step of an autoscaler leaves names behind.
  const present = nodes.filter(({ state }) => state !== 'left');
  const separate = present.filter(({ roles }) => !machines.length || roles.length === 1);
  return (
    <>
      {overview ? (
        <>
          <h1 class="unseen">Cluster health</h1>
          <HealthSummary overview={overview} />
          {!overview.confirmed && (
            <Note tone="unknown">
              {isStale && 'This node does not respond. Open the web UI of another one. '}
              {ageSeconds == null
                ? 'No Raft leader has confirmed the cluster’s state since this node started.'
                : `The cluster’s state was last confirmed ${formatElapsed(ageSeconds * 1000)} ago.`}
            </Note>
          )}
          <CauseCards causes={overview.causes} />
        </>
      ) : (
        <ProblemReport list={list}>The cluster reports no problem.</ProblemReport>
      )}
      <h2>Nodes</h2>
      {machines.length > 0 && <MachineRows machines={machines} />}
      {(separate.length > 0 || !machines.length) && <NodeTable nodes={separate} />}
      {raftMembers && (
        <p class="hint">
          Raft voters: {[...raftMembers.voters].sort().join(', ')}. Leader:{' '}
          {overview?.confirmed ? raftMembers.leader : 'unknown'}.
        </p>
      )}
      <h2>Groups</h2>
      <ReplicaGroupRows status={status} members={members} />
      {replacements.map(({ group, joining, copiesFrom, copiedPercent }) => (
        <p class="hint" key={group}>
          Group {group}: {joining} is being filled{copiesFrom && ` from ${copiesFrom}, ${copiedPercent} % so far`}.
        </p>
      ))}
      <MoveNotes status={status} />
      <FailoverNotes status={status} />
      {!!status.load?.roles.length && <LoadList roles={status.load.roles} />}
      {!!status.homes?.length && <HomeRows homes={status.homes} />}
      <BucketNote bucket={status.bucket} />
      <CompactorNotes compactors={status.compactors} />
      <p class="hint">
        {formatCount(machines.length + separate.length, 'node')}, {formatCount(status.partitions ?? 0, 'partition')},
        replication factor {status.replicationFactor}. Cluster map version {status.version}
        {status.ageSeconds != null && `, ${formatElapsed(status.ageSeconds * 1000)} old`}.
      </p>
    </>
  );
}
