//! The messages between distributors and the leader.

use cluster::{MapVersion, PairKey, PairName};
use model::{DurationMs, TimestampMs};

use crate::sites::SitesReport;

/// Maximum number of a pair's replicas that a tracker or the leader remembers. The one that has been silent longest is
/// evicted.
pub const REPLICAS_MAX: usize = 8;

/// One distributor's report on a pair.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairReport {
    pub key: PairKey,
    /// As in [`crate::PairSettings`]. Zero in a report without replicas, which does not keep the pair from being idle.
    pub timeout: DurationMs,
    /// The pause that the distributor observes. If set, `replicas` cover all samples that it has accepted.
    pub paused: Option<MapVersion>,
    pub replicas: Vec<ReplicaReport>,
    pub sites: SitesReport,
}

/// The report on one replica. Timestamps are those of samples that were sent, whether or not they were stored.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReport {
    pub name: PairName,
    /// The newest timestamp, but not after the arrival of its request. So a clock that is ahead gains nothing.
    /// Samples of the owner that wait after a gap do not count. `MIN` if there are no others.
    pub progress: TimestampMs,
    /// The newest timestamp, by the replica's own clock.
    pub newest: TimestampMs,
    /// How far that clock is ahead, at least. If it is negative, the clock is behind by that much at most: the delay of
    /// sending looks the same.
    pub lead: DurationMs,
    /// The oldest sample that is held, or that the replica has to send again. Held requests count only until the owner
    /// has passed them.
    pub pending_since: Option<TimestampMs>,
    /// The newest sample that is held.
    pub held_until: Option<TimestampMs>,
    /// The oldest sample that the replica has to send again.
    pub waiting_since: Option<TimestampMs>,
    /// How long the replica has waited because there is no memory to hold its samples.
    pub stalled: DurationMs,
    /// The time since its last request.
    pub silent: DurationMs,
}

/// The leader's reply to a [`PairReport`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct OwnerProgress {
    pub key: PairKey,
    pub owner: PairName,
    /// The owner's greatest progress that any distributor has reported.
    pub progress: TimestampMs,
    /// Hashes of sites that only a standby sends.
    pub discarded_sites: Vec<u64>,
    /// Whether any distributor has reported an `up` of the pair. `None` until the owner has sent for a timeout without one.
    pub has_up: Option<bool>,
}
