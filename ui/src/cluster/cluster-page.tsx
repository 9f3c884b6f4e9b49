import { useApi } from '../api/use-api';
import { useObservable } from '../app/observable';
import { Failure } from '../components/failure';
import { formatElapsed } from '../format/duration';
import { formatCount } from '../format/number';
import { ProblemReport } from '../problems/problem-views';
import { problems } from '../problems/problems';
import { BucketNote } from './bucket-note';
import type { ClusterStatus } from './cluster-status';
import { CompactorNotes } from './compactor-notes';
import { HomeRows } from './home-rows';
import { LoadList } from './load-list';
import { MachineRows } from './machine-rows';
import { MoveNotes } from './move-notes';
import { NodeTable } from './node-table';
import { readMembers } from './members';
import { ReplicaGroupRows } from './replica-group-rows';
import { SingleProcess } from './single-process';

const REFRESH_MS = 5e3;

/** What holds now, and what to do about what does not. */
export function ClusterPage() {
  const { response, error } = useApi<ClusterStatus>('status/cluster', { everyMs: REFRESH_MS });
  const list = useObservable(problems);
  if (response?.data.mode === 'single' || error?.kind === 'missing') {
    return <SingleProcess problems={list} status={response?.data} />;
  }
  if (!response) return error ? <Failure error={error} subject="cluster status" /> : <div class="blank" />;

  const status = response.data;
  const members = readMembers(status);
  const { promise, replacements = [], nodes = [], machines = [] } = status;
  // Each step of an autoscaler leaves names behind.
  const present = nodes.filter(({ state }) => state !== 'left');
  const separate = present.filter(({ roles }) => !machines.length || roles.length === 1);
  return (
    <>
      <ProblemReport list={list} more={promise && `${promise.charAt(0).toUpperCase()}${promise.slice(1)}.`}>
        The cluster reports no problem.
      </ProblemReport>
      {replacements.map(({ group, joining, copiesFrom, copiedPercent }) => (
        <p class="hint" key={group}>
          Group {group}: {joining} is being filled{copiesFrom && ` from ${copiesFrom}, ${copiedPercent} % so far`}.
        </p>
      ))}
      <BucketNote bucket={status.bucket} />
      <CompactorNotes compactors={status.compactors} />
      {!!status.load?.roles.length && <LoadList roles={status.load.roles} />}
      <MoveNotes status={status} />
      {machines.length > 0 && (
        <>
          <h2>Machines</h2>
          <MachineRows machines={machines} />
        </>
      )}
      {(separate.length > 0 || !machines.length) && (
        <>
          <h2>Nodes</h2>
          <NodeTable nodes={separate} />
        </>
      )}
      <h2>Replicas</h2>
      <ReplicaGroupRows status={status} members={members} />
      {!!status.homes?.length && <HomeRows homes={status.homes} />}
      <p class="hint">
        {formatCount(machines.length + separate.length, 'node')}, {formatCount(status.partitions ?? 0, 'partition')}.
        Cluster map version {status.version}
        {status.ageSeconds != null && `, ${formatElapsed(status.ageSeconds * 1000)} old`}.
      </p>
    </>
  );
}
