//! "Your data is yours".

use std::collections::BTreeSet;

use super::{Violation, count};
use crate::random::history::{History, SampleId, Stream};

/// promtool finds the old samples in blocks with Thanos' metadata, also after a merge and back from Parquet. The block
/// of another system is untouched, although it is older than the retention.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let Some(end) = &history.end else { return Vec::new() };
    let bucket = &end.bucket;
    let changes = bucket.foreign_changes.iter().map(|key| format!("{key} of another system was changed"));
    let altered = bucket.samples.iter().filter(|(id, value)| (value - id.value()).abs() > 1e-3).map(|(id, _)| id);
    let broken = bucket.defects.iter().cloned().chain(changes).chain(count("have another value in blocks", altered));

    let present: BTreeSet<SampleId> = bucket.samples.iter().map(|(id, _)| *id).collect();
    let is_missing = |id: &SampleId| {
        matches!(id.stream, Stream::Old | Stream::Dense) && !present.contains(id) && !history.may_be_gone(*id, i64::MAX)
    };
    let missing = count("are in no block", history.acknowledged(i64::MAX).filter(is_missing));
    let unmerged = (bucket.merged_blocks == 0).then(|| "no blocks were merged".to_owned());
    let unconverted =
        (bucket.parquet_blocks > 0).then(|| format!("{} blocks are still Parquet", bucket.parquet_blocks));
    let pending = [missing, unmerged, unconverted].into_iter().flatten();
    broken.map(Violation::broken).chain(pending.map(Violation::pending)).collect()
}
