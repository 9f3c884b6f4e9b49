//! The store serves blocks of the bucket to queriers.
//!
//! It lists the bucket regularly, stores the index headers of requested blocks in a local folder, and reads series and
//! chunks by range requests. It loads any block that a querier names; queriers decide which store to query for which
//! block. A block that cannot be read is reported with the reason. Memory and concurrent requests are limited.
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod catalog;
mod headers;
mod listing;
mod manifests;
mod metrics;
mod readiness;
mod reads;
mod serve;

pub use metrics::Metrics;
pub use readiness::{listing_problem, not_ready_reason};
pub use serve::{BlockStore, Config, Limits, StartError};

#[cfg(test)]
mod tests;
