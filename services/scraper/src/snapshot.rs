//! The targets of a job.

use target_status::{ActiveTarget, DroppedTarget, JobStatus};

/// A job with its targets.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct PoolSnapshot {
    pub name: String,
    /// Scraped targets, sorted by URL.
    pub active: Vec<ActiveTarget>,
    /// Targets that relabelling dropped, at most `keep_dropped_targets`.
    pub dropped: Vec<DroppedTarget>,
    /// The number of dropped targets that match a request, but exceed its limit.
    pub unlisted_matches: usize,
    /// The number of all dropped targets.
    pub dropped_count: usize,
    pub job: JobStatus,
}
