import { useApi } from '../api/use-api';
import { ProblemReport } from '../problems/problem-views';
import type { Problem } from '../problems/problems';
import { Fact } from '../status/server-facts';
import { BucketNote } from './bucket-note';
import type { ClusterStatus } from './cluster-status';
import { CompactorNotes } from './compactor-notes';

/** What is promised without a cluster. */
export function SingleProcess({ problems, status }: { problems?: Problem[]; status?: ClusterStatus }) {
  const flags = useApi<Record<string, string>>('status/flags').response?.data;
  return (
    <>
      <ProblemReport
        list={problems}
        more="Acknowledged samples survive a crash of the process. They are on one disk: if it fails, the samples that are not in a bucket are lost."
      >
        Narthex runs as a single process.
      </ProblemReport>
      <BucketNote bucket={status?.bucket} />
      <CompactorNotes compactors={status?.compactors} />
      {flags && (
        <dl class="pairs">
          <Fact name="Data directory">{flags['storage.tsdb.path']}</Fact>
          <Fact name="Retention">{flags['storage.tsdb.retention.time']}</Fact>
          <Fact name="Bucket">{flags['objstore.config-file'] || 'none: blocks stay in the data directory'}</Fact>
        </dl>
      )}
      <p class="hint">
        In a cluster of three or more nodes, each sample has three replicas, and any one node can fail. The README says
        how to start one.
      </p>
    </>
  );
}
