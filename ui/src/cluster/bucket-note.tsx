import { formatDateTime } from '../format/time';
import type { BucketStatus } from './cluster-status';

/** Which samples are in the bucket. A bucket that cannot be used is among the problems. */
export function BucketNote({ bucket }: { bucket?: BucketStatus | null }) {
  if (!bucket?.completeBefore) return null;
  return (
    <p class="hint">
      Bucket: all samples before {formatDateTime(bucket.completeBefore)} are uploaded. Newer ones are on local disks.
    </p>
  );
}
