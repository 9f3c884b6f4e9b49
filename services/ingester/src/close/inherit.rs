//! Takes over the closed ranges of a group from the bucket, when no member is left to pass them on.

use model::TimestampMs;
use replication::closer::manifest_key;
use replication::range::{NAMED_AFTER_DROP, RANGE, end_of};

use super::{CloseError, RangeCloser, cluster_text};

/// Responses list this many of the newest ranges by name, like those of a member that has closed them: stores may not
/// list their blocks yet.
const NAMED_RANGES: usize = (NAMED_AFTER_DROP.0 / RANGE.0) as usize;

impl RangeCloser {
    /// Drops all ranges that have a manifest, so that queries read their blocks and writes to them are rejected.
    /// Returns the end of the newest range, or the least timestamp. Ranges are closed oldest first, so all earlier
    /// samples are in blocks.
    pub(crate) async fn inherit_closed_ranges(&self) -> Result<TimestampMs, CloseError> {
        let group = self.ingester.group;
        self.blocks.bucket().check_binding().await?;
        let starts = self.blocks.bucket().closed_ranges(&cluster_text(self.cluster), group.0).await?;
        let named: Vec<TimestampMs> = starts.into_iter().rev().take(NAMED_RANGES).map(TimestampMs).collect();
        let Some((&newest, &oldest)) = named.first().zip(named.last()) else { return Ok(TimestampMs::MIN) };
        // Only the newest range needs a check: a member has checked each earlier range before it went on to the next.
        if let Some(manifest) = self.read_manifest(newest).await? {
            self.find_blocks(newest, &manifest.blocks).await?;
            self.record_holes(&manifest).await?;
        }
        let now = self.now();
        let changed = self.ingester.change(|replica| {
            let mut all = replica.raise_watermark(oldest);
            for start in named {
                let name = manifest_key(self.cluster, group, start).into();
                all.append.extend(replica.drop_range(start, name, now).append);
            }
            all
        });
        changed.await?;
        Ok(end_of(newest))
    }
}
