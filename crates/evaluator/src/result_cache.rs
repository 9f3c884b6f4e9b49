//! Caches results of range queries, so that a dashboard that refreshes computes only its new steps.
//!
//! Nothing expires by age. Before each evaluation, the cache fetches the store's `storage::Revision`. A comparison with
//! the entry's revision shows from which time on samples may differ. Steps that read only earlier samples are reused.
//! Whenever the parts might not add up to the result of the whole query, the whole query is evaluated.

mod admission;
mod buckets;
mod cache;
mod entry;
mod metrics;
mod reads;
mod running;

pub use cache::{CacheQuery, Options, ResultCache, Reuse};

#[cfg(test)]
mod tests;
