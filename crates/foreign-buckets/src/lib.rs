//! Reads the buckets of Thanos and Mimir in place, beside a store of our own.
//!
//! External labels change the id of a series, so a query collects the matching series of all blocks, sorts them, and
//! then merges them with the own ones. What cannot be read is named in a warning that fails no rule. This crate cannot
//! write to a bucket, and decides nothing about replicas that `replicas` decides.

mod buckets;
mod collect;
mod labels;
mod listing;
mod metrics;
mod query;
mod reading;
mod source;
#[cfg(test)]
mod tests;

pub use buckets::{ForeignBuckets, OpenError};
pub use collect::Limits;
pub use metrics::Metrics;
pub use query::WithForeign;
