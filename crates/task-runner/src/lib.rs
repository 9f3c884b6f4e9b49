//! Runs the tasks of queriers, in an ingester or a store.
//!
//! Writes come first. Tasks compute on threads of low priority, which never take a lock of the head: other threads read
//! the series for them. Their number and their memory are bounded. Beyond these bounds the node responds with `busy`,
//! and the querier tries another node, or fetches the chunks.

mod admission;
mod metrics;
mod runner;

pub use admission::Limits;
pub use metrics::Metrics;
pub use runner::{OwnStore, Runner, Runners, TaskSource};

#[cfg(test)]
mod tests;
