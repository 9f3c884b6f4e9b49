//! Runs PromQL queries over a `storage::Queryable`: queriers for HTTP requests, rulers for rules.
//!
//! A rule is evaluated as an instant query ([`promql_engine::QueryParams::instant`]) with [`Evaluator::evaluate`]. Its
//! result is in [`Evaluated::result`]; [`Evaluated::warnings`] lists what is missing from it.

mod active;
mod evaluate;
mod metrics;
mod progress;
mod query_log;
mod shared_reads;

pub use active::{ActiveQueries, ActiveQuery};
pub use evaluate::{EvaluateError, Evaluated, Evaluator, Limits, Timings};
pub use progress::Progress;
pub use query_log::QueryLog;
pub use shared_reads::SharedReads;
