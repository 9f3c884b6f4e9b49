//! Decides what a `remote_write` entry sends of the log, in which requests, and when it repeats them, like Prometheus'
//! queue manager.
//!
//! [`Selector`] turns logged batches into samples with the labels that the store gets. [`Queue`] distributes them over
//! shards, each of which sends one request at a time, so that the samples of a series stay in order. A sample that
//! the store refuses costs no others. The queue also knows up to which position of the log everything was delivered
//! or dropped. With its [`Checkpoint`], another queue continues where it was.
//!
//! This crate has no clock, network or task: callers pass the time and the responses.

mod batches;
mod checkpoint;
mod counts;
mod doubt;
mod finished;
#[doc(hidden)]
pub mod fuzzing;
mod load;
mod order;
mod parts;
mod queue;
mod response;
mod selector;
mod shard;
mod witness;

pub use batches::ReadBatch;
pub use checkpoint::{BatchName, Checkpoint};
pub use counts::Counts;
pub use queue::{Now, Queue, Report, Request};
pub use response::{Backoff, Outcome, Response};
pub use selector::{DroppedCounts, SelectedItems, Selection, Selector};
pub use shard::QueuedItem;

/// Number of a record in the log.
pub type Position = u64;
