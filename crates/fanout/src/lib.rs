//! Global reads: a whole cluster as one `storage::Queryable`.
//!
//! 1. `members.rs` queries one replica of each group that can respond for a quorum, or else a quorum, as for small
//!    selections (`small.rs`). If replicas are slow, it sends the request to others as well (hedging).
//!    `replication::reader` decides which replies count. Peers vouch once for all reads of a query (`barrier.rs`).
//! 2. `stores.rs` queries the stores for blocks with samples that the replicas no longer hold.
//! 3. `gather.rs` collects the first reply of each source. These replies contain everything needed to know whether the
//!    result is complete.
//! 4. `stream.rs` merges the streams by series id, one batch per source at a time. If a stream breaks, another
//!    replica's stream replaces it. It is read from its beginning, and series that were already returned are skipped.
//!
//! A large selection can instead be divided into tasks, which ingesters and stores evaluate (`divide.rs`, `task.rs`).
//!
//! A result names the data that could not be read: a result without a warning is complete.
//!
//! This crate holds no data and starts no task. Dropping a result cancels all its requests.

mod barrier;
mod block_lists;
mod busy;
mod cardinality;
mod closed_time;
mod cluster;
mod divide;
mod dropped;
mod extras;
mod few;
mod gather;
mod imports;
mod latency;
mod members;
mod metrics;
mod missing;
mod placement;
mod request;
mod revision;
mod small;
mod stores;
mod stream;
mod task;
mod task_calls;

pub use crate::cluster::{Cluster, ReadTimeouts};
pub use metrics::Metrics;
pub use missing::{MissingData, MissingReason};
pub use task::select_of_head;

#[cfg(test)]
mod tests;
