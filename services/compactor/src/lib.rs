//! The compactor: merges the blocks of a bucket into larger ones, and deletes those that are not needed any more.
//!
//! It works from the bucket alone, in rounds. Each round lists the bucket and does what is due, so a compactor that was
//! killed at any moment continues with the next round, and two compactors do the same work twice at worst. A merged
//! block is complete before the blocks in it are marked for deletion, and they are deleted after a delay. Readers use a
//! merged block instead of those in it.
//!
//! It decides when to merge and delete. Which blocks belong together is decided by `compaction`.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod agreement;
mod applying;
mod backup_api;
mod census;
mod compactor;
mod config;
mod contents;
mod converting;
mod copies;
mod gate;
mod grace;
mod merging;
mod metrics;
mod ownership;
mod policy;
mod preview;
mod progress;
mod put_back;
mod removals;
mod retention;
mod schedule;
mod series_expiry;
mod series_problems;
mod sharing;
mod skeletons;
mod sparing;
mod state;
mod status;
mod succession;
mod tenancy;

pub use agreement::{OwnRetention, RetentionAgreement};
pub use block::Format;
pub use compactor::{Compactor, Error};
pub use config::{CompactorPolicy, Config, ExpiryScope, ForgetDeletions};
pub use contents::BackupSource;
pub use copies::remove_deleted;
pub use merging::space;
pub use metrics::{BackupMetrics, Metrics};
pub use policy::{BlockLocation, RetentionTooShort};
pub use progress::{CompactorProgress, CorruptBlock, CurrentMerge, FormatReport, ProgressReport};
pub use sharing::{chores_owner, task_owner, wait_for_cluster, wake_on_changes};
pub use state::{CompactorControlPlane, ControlPlaneError, StateKeeper};

#[cfg(test)]
mod tests;
