//! The engine plans an expression, receives series from storage, and returns the value of the query.
//!
//! It evaluates series by series. It decodes a series once, computes all steps of the query for it, adds the result
//! to the columns of its group if it is aggregated, and then drops the series. The engine never requests data, reads
//! no clock and starts no thread. Callers drive it:
//!
//! 1. [`plan`] determines which series the query needs ([`Plan::leaves`]).
//! 2. For each leaf, one or more [`LeafWorker`]s receive the series ([`LeafWorker::push`]), each on a thread of its
//!    own.
//! 3. [`Plan::finish`] merges the output of the workers and computes the value. Joins of vectors can also run on
//!    several threads, with [`Plan::gather`], [`Partitions::join`] and [`QueryFinisher::finish`].
//!
//! The workers of a leaf can run on other nodes: [`Plan::encode_task`], [`plan_task`], [`Plan::encode_result`] and
//! [`Plan::decode_result`].

mod aggregate;
mod annotations;
mod binary;
mod column;
mod decode;
mod duration;
mod effort;
mod elements;
mod error;
mod eval;
mod even;
mod extended;
pub mod features;
mod finish;
mod format;
#[doc(hidden)]
pub mod fuzzing;
mod go_sort;
mod histogram;
mod hists;
mod info;
mod invariant;
mod lanes;
mod limits;
mod load;
mod map;
mod math;
mod merge_sort;
#[cfg(test)]
mod naive;
mod narrow;
mod node;
mod numbers;
mod partition;
mod plan;
pub mod promqltest;
mod quantile;
mod rate;
mod regression;
mod result;
mod row;
mod sink;
mod skeletons;
mod slices;
mod sort;
mod source;
mod splice;
mod starts;
mod step_local;
mod steps;
mod summaries;
mod task;
mod time;
mod window;
mod wire;
#[cfg(test)]
mod work;
mod worker;

use std::sync::{Arc, OnceLock};

use model::{DurationMs, Matcher, TimeRange, TimestampMs};
use promql::ast::{Expr, ExprKind, Pos};
use storage::{WantedLabels, WantedSamples};

pub use ::limits::StepwiseReservation as Reservation;
pub use annotations::{Annotation, Annotations, Severity};
pub use error::{DurationProblem, QueryError};
pub use finish::{JoinOutput, Partitions, QueryFinisher};
pub(crate) use histogram::almost_equal;
pub use invariant::unparen;
pub use limits::{Interrupt, Limits, QueryStats};
pub use result::{Points, QueryResult, RangeSeries, Value, VectorSample};
pub use skeletons::Shortcuts;
pub use slices::{Slices, can_slice};
pub use splice::splice;
pub use steps::StepStats;
pub use summaries::Summaries;
pub use task::{RESULT_BYTES_MAX, plan_task};
pub use wire::TaskError;
pub use worker::LeafWorker;

use histogram::HistogramStat;
use limits::Budget;
use plan::PlanTree;

/// Time range, limits and options of a query.
#[derive(Clone, Debug)]
pub struct QueryParams {
    /// First step.
    pub start: TimestampMs,
    /// Last step, inclusive. For an instant query it equals `start`.
    pub end: TimestampMs,
    /// Distance between steps; zero for an instant query.
    pub step: DurationMs,
    /// A sample older than this is not used for a step (exclusive).
    pub lookback: DurationMs,
    /// Step of subqueries that specify none.
    pub subquery_step: DurationMs,
    /// Bounds on samples, series, bytes and steps.
    pub limits: Limits,
    /// Optional features of Prometheus that change the result.
    pub options: Options,
    /// Collects all rows after label replacement before it continues. Needed after [`QueryError::MixedKinds`].
    pub keeps_relabelled: bool,
    /// Plans for series of one name that differ only in type or unit, even if these labels are no part of the
    /// language. Needed after [`QueryError::TypesVary`].
    pub types_vary: bool,
    /// Approximate number of series per partition if joins are evaluated partition by partition. Callers that set it
    /// must check [`Plan::replan_params`] after an error.
    pub partition_series: Option<usize>,
    /// Which samples storage may leave out. After [`QueryError::Skeleton`], the query is planned with fewer shortcuts.
    pub shortcuts: Shortcuts,
    /// Lets matchers cross joins, see [`LeafWorker::narrow`]. The statistics then lack the samples of dropped series.
    /// Callers that set it must check [`Plan::replan_params`] after an error.
    pub narrows_joins: bool,
    /// Counts samples per step, too.
    pub counts_steps: bool,
    /// Ends the query with [`QueryError::Sparse`] if it needs less memory in [`Slices`]. See [`can_slice`].
    pub is_divisible: bool,
    /// Leaves say which function reads them. See `storage::Queryable::depends_on_function`.
    pub names_functions: bool,
    /// The steps are a part of a step-local query. [`QueryError::TypesVary`] then ends the query, because the next plan
    /// may not be step-local.
    pub is_part: bool,
    /// Length of the steps before `start` that the caller has cached. Aggregations sort their rows only if they would for
    /// all steps.
    pub cached: DurationMs,
    /// The query's part of the memory that all queries share.
    pub memory: Reservation,
    /// Cancels the query.
    pub interrupt: Interrupt,
    /// The query text, for the active query log.
    pub text: Arc<str>,
}

impl QueryParams {
    /// An instant query at `at`, with Prometheus' defaults.
    pub fn instant(at: TimestampMs) -> QueryParams {
        QueryParams::range(at, at, DurationMs::ZERO)
    }

    /// A range query, with Prometheus' defaults.
    pub fn range(start: TimestampMs, end: TimestampMs, step: DurationMs) -> QueryParams {
        QueryParams {
            start,
            end,
            step,
            lookback: DurationMs::mins(5),
            subquery_step: DurationMs::mins(1),
            limits: Limits::default(),
            options: Options::default(),
            keeps_relabelled: false,
            types_vary: false,
            partition_series: None,
            shortcuts: Shortcuts::Skeletons,
            narrows_joins: false,
            counts_steps: false,
            is_divisible: false,
            names_functions: false,
            is_part: false,
            cached: DurationMs::ZERO,
            memory: Reservation::default(),
            interrupt: Interrupt::default(),
            text: Arc::from(""),
        }
    }

    fn is_instant(&self) -> bool {
        self.step <= DurationMs::ZERO
    }
}

/// Options of evaluation for which Prometheus has feature flags.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct Options {
    /// Drops metric names at the end of the query only (`promql-delayed-name-removal`).
    pub delayed_name_removal: bool,
    /// Reads the metric type from `__type__` (`type-and-unit-labels`).
    pub type_and_unit_labels: bool,
    /// Detects counter resets by the start timestamps of samples (`use-start-timestamps`).
    pub start_timestamps: bool,
    /// Allows requests for samples per step (`promql-per-step-stats`).
    pub per_step_stats: bool,
}

/// One selection that the engine needs from storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Leaf {
    /// The matchers that a series must all satisfy.
    pub matchers: Vec<Matcher>,
    /// Time range of the samples.
    pub range: TimeRange,
    /// All samples, those of some windows, or the newest only.
    pub samples: WantedSamples,
    /// The labels that the query uses.
    pub labels: WantedLabels,
}

/// State shared by all workers of a query.
#[derive(Debug)]
pub(crate) struct PlanState {
    params: QueryParams,
    planned: PlanTree,
    budget: Budget,
    /// The summary mode of each leaf. It is set before the leaf's first worker starts.
    summaries: Vec<OnceLock<summaries::SummaryMode>>,
    /// Indexed by leaf.
    known_rows: Vec<worker::KnownRows>,
}

impl PlanState {
    /// Empty counters per step, if the query counts them.
    fn step_stats(&self) -> Option<StepStats> {
        self.params.counts_steps.then(|| StepStats::new(self.planned.grid.count))
    }
}

/// A planned query, ready to receive series.
#[derive(Debug)]
pub struct Plan {
    state: Arc<PlanState>,
}

/// Whether planning `expr` is fast enough for an async task. Planning computes scalars at each step, and a subquery
/// may have millions of steps. A few bytes of a regular expression can take a second to compile.
pub fn is_quick_to_plan(expr: &Expr, params: &QueryParams) -> bool {
    /// Limit for steps multiplied by bytes of the query text. The text has fewer scalars than bytes.
    const NUMBERS_MAX: i64 = 1 << 20;
    let steps = if params.is_instant() { 1 } else { params.end.0.saturating_sub(params.start.0) / params.step.0 + 1 };
    let bytes = i64::try_from(params.text.len()).unwrap_or(i64::MAX);
    steps.saturating_mul(bytes) <= NUMBERS_MAX && !invariant::has_subquery(expr) && !invariant::compiles_regexp(expr)
}

/// Plans `expr`. Fails if the expression cannot be evaluated whatever the data is.
pub fn plan(expr: &Expr, params: QueryParams) -> Result<Plan, QueryError> {
    plan_with_buckets(expr, params, &[])
}

/// Whether the vector of a histogram function has the same result as a query of its own. Annotations about a subquery
/// have no position, `@` gives rows another order, and `histogram_count` would drop the buckets.
pub fn is_independent(vector: &Expr) -> bool {
    let has_stats =
        |kind: &ExprKind| matches!(kind, ExprKind::Call(call) if HistogramStat::from_name(call.function).is_some());
    !invariant::has_subquery(vector)
        && !invariant::contains(vector, has_stats)
        && vector.selectors().iter().all(|selector| selector.at.is_none())
}

/// Like [`plan`], with vectors of histogram functions that are evaluated already. Each is the result of a range query with
/// the same steps, and has the position of the argument, without its parentheses. Its annotations refer to the text of `expr`.
pub fn plan_with_buckets(
    expr: &Expr,
    params: QueryParams,
    buckets: &[(Pos, Arc<QueryResult>)],
) -> Result<Plan, QueryError> {
    let planned = plan::plan(expr, &params, buckets)?;
    let budget = Budget::new(&params);
    let summaries = planned.leaves.iter().map(|_| OnceLock::new()).collect();
    let known_rows = planned.leaves.iter().map(|_| worker::KnownRows::new()).collect();
    Ok(Plan { state: Arc::new(PlanState { params, planned, budget, summaries, known_rows }) })
}

impl Plan {
    /// Parameters that the query was planned with.
    pub fn params(&self) -> &QueryParams {
        &self.state.params
    }

    /// The selections that the query needs. The series of each leaf go to workers of that leaf.
    pub fn leaves(&self) -> &[Leaf] {
        &self.state.planned.leaves
    }

    /// Whether workers of the leaf keep pushed series encoded until [`Plan::gather`], because they take part in a
    /// join.
    pub fn buffers_series(&self, leaf: usize) -> bool {
        self.state.planned.leaf_plans[leaf].buffered_for.is_some()
    }

    /// Series of the leaf that do not satisfy these matchers can find no match in their join. See [`LeafWorker::narrow`].
    pub fn narrowed_by(&self, leaf: usize) -> &[model::Matcher] {
        &self.state.planned.leaf_plans[leaf].narrowed_by
    }

    /// Creates a worker for leaf number `leaf`.
    pub fn worker(&self, leaf: usize) -> LeafWorker {
        LeafWorker::buffering(Arc::clone(&self.state), leaf)
    }

    /// Merges the output of the workers and computes the value. A leaf without workers had no series.
    pub fn finish(&self, workers: impl IntoIterator<Item = LeafWorker>) -> Result<QueryResult, QueryError> {
        let (gathered, partitions) = self.gather(workers)?;
        let joined = partitions.join()?;
        gathered.finish([joined])
    }

    /// The first step of [`Plan::finish`]. Afterwards several threads can join partitions.
    pub fn gather(
        &self,
        workers: impl IntoIterator<Item = LeafWorker>,
    ) -> Result<(QueryFinisher, Partitions), QueryError> {
        finish::gather(&self.state, workers)
    }

    /// Returns the parameters to plan the query with again if `error` comes from an assumption of this plan. Returns
    /// `None` if Prometheus would fail, too.
    pub fn replan_params(&self, error: &QueryError) -> Option<QueryParams> {
        let params = &self.state.params;
        match error {
            QueryError::MixedKinds if !params.keeps_relabelled => {
                Some(QueryParams { keeps_relabelled: true, ..params.clone() })
            }
            QueryError::Skeleton if params.shortcuts == Shortcuts::Skeletons => {
                Some(QueryParams { shortcuts: Shortcuts::SkipChunks, ..params.clone() })
            }
            QueryError::Narrowed => Some(QueryParams { narrows_joins: false, ..params.clone() }),
            QueryError::TypesVary if params.is_part => None,
            QueryError::TypesVary if !params.types_vary => Some(QueryParams { types_vary: true, ..params.clone() }),
            QueryError::Canceled
            | QueryError::TimedOut
            | QueryError::TooManySeries
            | QueryError::TooManyBytes
            | QueryError::MemoryInUse { .. }
            | QueryError::MemoryExhausted
            | QueryError::Sparse
            | QueryError::Corrupt { .. } => None,
            // With partitions, another error may come first than in the whole. A join may also need less memory
            // without partitions.
            _ if !self.state.planned.partitioned.is_empty() => {
                Some(QueryParams { partition_series: None, ..params.clone() })
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests;
