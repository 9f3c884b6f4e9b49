//! When a single process may forget a deletion.

use cluster::{ClosedRanges, ClusterMap};

/// The places outside of the bucket in which a single process may have deleted samples. The compactor sees none of them.
#[derive(Clone, Copy, Debug, Default)]
pub struct OtherCopies {
    /// The ranges that have left the head. `None` if the ingester does not know them.
    pub closed: Option<ClosedRanges>,
    /// Imported blocks wait for their upload.
    pub is_uploading: bool,
    /// The data directory has files from Prometheus that the next startup may import.
    pub may_import: bool,
}

impl OtherCopies {
    /// Of the deletions whose samples have left the bucket, returns those that hide nothing any more.
    pub fn forgettable(&self, map: &ClusterMap, ids: &[u64]) -> Vec<u64> {
        if self.is_uploading || self.may_import {
            return Vec::new();
        }
        map.deletions_not_held(ids, &|_| self.closed)
    }
}
