//! HA deduplication: stores one copy of the samples that the replicas of an HA pair send. The cluster map says which
//! replica owns which timestamps.
//!
//! A distributor makes a [`RequestSurvey`] of each request. Its [`Tracker`] returns a [`DedupPlan`], which filters the
//! request, or makes the sender [`Wait`]. The tracker holds the samples of the standby that the owner has not passed
//! yet, and makes the standby wait once it is a timeout ahead. So the standby's samples from the owner's last one on
//! are always in a tracker or still at the sender.
//!
//! Trackers send a [`PairReport`] to the leader's [`Election`], and learn the owner's progress. A failover has two
//! steps. The leader pauses the pair, so that no distributor accepts more samples of the owner. When all of them have
//! reported the pause, the owner's newest sample is known, and the standby owns what follows.
//!
//! An owner that restarts during an outage has lost its backlog, and continues after a gap. Its new samples would pass
//! the standby's backlog. So they wait, and count as no progress, while the map names a standby that is *in sync*. The
//! wait ends with a failover, or when the leader declares the standby out of sync. Pairs whose gaps overlap share one
//! deadline.
//!
//! This crate reads no clock, and does no I/O.

mod election;
mod labels;
mod plan;
mod report;
mod shared_waits;
mod sites;
mod survey;
mod tracker;

pub use election::Election;
pub use labels::PairSettings;
pub use plan::{DedupPlan, FilteredRequest};
pub use report::{OwnerProgress, PairReport, REPLICAS_MAX, ReplicaReport};
pub use sites::{DISCARDED_SITES_MAX, DiscardedSites, SITES_MAX, SitesReport};
pub use survey::{RequestSurvey, SurveyCounts};
pub use tracker::{Due, LabelCollision, PairFailover, Tracker, Wait};
