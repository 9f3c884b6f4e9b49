//! Decides what a `remote_write` entry sends of the log, in which requests, and when it repeats them, like Prometheus'
//! queue manager.
//!
//! [`Selector`] turns logged batches into samples with the labels that the store gets. [`Queue`] distributes them over
//! shards, each of which sends one request at a time, so that the samples of a series stay in order. The queue knows up to
//! which position of the log everything was delivered or dropped. The next queue sends everything from there, and
//! leaves it to the store to refuse what it has.
//!
//! This crate has no clock, network or task: callers pass the time and the responses.

mod counts;
mod load;
mod order;
mod parts;
mod queue;
mod request;
mod response;
mod selector;
mod shard;

pub use counts::Counts;
pub use queue::{Now, Queue, Report, Request, Verdict};
pub use request::Refusal;
pub use response::{Backoff, Outcome, Response};
pub use selector::{DroppedCounts, SelectedItems, Selection, Selector};
pub use shard::QueuedItem;

/// Number of a record in the log.
pub type Position = u64;
