//! Runs PromQL queries over a `storage::Queryable`: queriers for HTTP requests, rulers for rules.
//!
//! A rule is evaluated as an instant query ([`promql_engine::QueryParams::instant`]) with [`Evaluator::evaluate`]. Its
//! result is in [`QueryOutcome::result`]; [`QueryOutcome::warnings`] lists what is missing from it.
//!
//! If the store has tasks, other nodes evaluate the series of large selectors, each with a [`PlannedTask`].
#![cfg_attr(test, allow(clippy::disallowed_methods, reason = "tests start their own tasks"))]

mod across;
mod active;
mod evaluate;
mod feed;
mod inline;
mod inquiry;
mod metrics;
mod progress;
mod query_log;
pub mod result_cache;
mod shared_reads;
mod steps;
mod task;
mod tenant_costs;
mod trace;

pub use across::{AcrossTenants, NamedTenant};
pub use active::{ActiveQueries, ActiveQuery};
pub use evaluate::{
    CancelOnDrop, EvaluateError, Evaluator, JobCounter, JobGuard, Limits, Pushdown, QueryOutcome, Timings, run_in_slot,
};
pub use inquiry::Inquiry;
pub use inquiry::changes::{ChangeKind, ChangesQuery, MetricChange, MetricChanges};
pub use inquiry::why_empty::EmptyQuery;
pub use progress::{CpuTime, QueryProgress};
pub use query_log::QueryLog;
pub use shared_reads::SharedReads;
pub use steps::{QueryStep, StepTimer};
pub use task::{PlannedTask, TaskRejection};
pub use tenant_costs::QueryCharge;
pub use trace::{EvaluationPlace, SliceTrace, TaskTrace, Trace};
