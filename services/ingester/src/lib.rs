//! The ingester: a replica of a group. It writes batches to its write-ahead log (WAL), syncs them, applies them to the
//! head and acknowledges them. It also writes snapshots, pulls batches that it missed from its peers, and closes time
//! ranges into blocks.
//!
//! All decisions are made by the core of `replication`, under one lock. Two threads process the records of the core:
//! the WAL thread writes all queued records with one sync (group commit), and the apply thread makes them visible and
//! replies. The writer has already checked the samples, so a batch is accepted as a whole or not at all.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod alone;
mod backlog;
mod bodies;
mod changes;
mod close;
mod config;
mod copy;
mod cut;
mod ended_series;
mod fill;
#[doc(hidden)]
pub mod fuzzing;
mod group;
mod homes;
mod id_tables;
mod ingester;
mod last_blocks;
mod member;
mod member_slot;
mod metrics;
mod node;
mod old_ranges;
mod outages;
mod owners;
mod pipeline;
mod problems;
mod progress;
mod pull;
mod queryable;
mod recent;
mod record_encoder;
mod records;
mod recover;
mod running_reads;
mod sample_wal;
mod senders;
mod sending_group;
mod series_limits;
mod series_memory;
mod single;
mod start;
mod upkeep;
mod waiting;
mod wal_marker;
mod wal_reader;

pub use close::{CloseError, NoMembers, RangeCloser, RecordLoss};
pub use config::{Config, OutOfOrderWindow, Sync};
pub use copy::CopyStatus;
pub use cut::CutError;
pub use fill::ReportFilled;
pub use ingester::{Ingester, LocalIngesterStatus, OpenError, WalFailed};
pub use last_blocks::{EndedWal, LastBlocks, LastBlocksError};
pub use node::readiness::REPAIRED;
pub use node::{IngesterNode, NodeConfig, NodeError};
pub use progress::ReplayProgress;
pub use pull::{PeerStatus, PullFailure, PullLimits};
pub use recent::{ClosedInHead, RecentQueryable};
pub use records::RecordError;
pub use recover::{DirectoryCorruption, RecoveryReport};
pub use replication::range::RANGE;
pub use sample_wal::{LocalWal, open_sender};
pub use single::SingleMember;
pub use start::{StartOptions, snapshot_after_loss, start};
pub use upkeep::{BucketStatus, Upkeep, UpkeepMetrics};
pub use wal_reader::LoggedBatches;

#[cfg(test)]
mod tests;
