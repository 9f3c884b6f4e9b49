//! Decides which samples of the WAL a `remote_write` entry sends, in which requests, and when it retries them, like
//! Prometheus' queue manager.
//!
//! [`SampleSelector`] turns WAL batches into samples with the labels that the destination gets. [`Queue`] distributes
//! them over shards, each of which sends one request at a time, so that the samples of a series stay in order. The
//! queue knows up to which WAL position everything was delivered or dropped. The next queue sends everything from
//! there, and leaves it to the destination to reject duplicates.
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

pub use counts::ItemCounts;
pub use queue::{DeliveryVerdict, Now, Queue, QueueReport, ShardRequest};
pub use request::DeliveryRejection;
pub use response::{Backoff, DestinationResponse, ResponseOutcome};
pub use selector::{DroppedCounts, SampleSelector, SelectedItems, SelectorSettings};
pub use shard::QueuedItem;

/// The number of a record in the WAL.
pub type Position = u64;
