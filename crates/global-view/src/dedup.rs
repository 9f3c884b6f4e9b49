//! Merges the series that the servers of an HA pair have stored separately.
//!
//! All samples of the first replica are kept, and the next one fills its gaps. Values are never adjusted. This crate
//! does no I/O and knows nothing about where chunks come from.

mod chunks;
mod fill;
#[cfg(test)]
mod tests;

use chunkenc::DecodeError;
use model::{DurationMs, Labels, TimeRange, TimestampMs};
use storage::Chunk;

pub use chunks::{decode, disjoint, encode};

/// How far from a sample the merge looks to decide about it.
const MARGIN: DurationMs = DurationMs::mins(5);

/// The range to select, so that the choice of samples does not depend on the range of the query.
pub fn widened(range: TimeRange) -> TimeRange {
    let mint = range.mint.0.saturating_sub(MARGIN.0);
    let maxt = range.maxt.0.saturating_add(MARGIN.0);
    TimeRange::new(TimestampMs(mint), TimestampMs(maxt))
}

/// Returns the labels without the replica labels, and the replica labels. Replicas are preferred in the order of the
/// latter.
pub fn split(labels: &Labels, replica_labels: &[String]) -> (Labels, Labels) {
    let is_replica = |name: &str| replica_labels.iter().any(|replica| replica == name);
    if !labels.iter().any(|label| is_replica(label.name)) {
        return (labels.clone(), Labels::empty());
    }
    (labels.retain(|name| !is_replica(name)), labels.retain(is_replica))
}

/// Merges the chunks of each replica, the preferred one first. The chunks of a replica may be unsorted and may
/// overlap. Those of the result are sorted and do not overlap.
pub fn merge(replicas: Vec<Vec<Chunk>>) -> Result<Vec<Chunk>, DecodeError> {
    let mut merged = Vec::new();
    for replica in replicas {
        merged = fill::fill(merged, disjoint(replica)?)?;
    }
    Ok(merged)
}
