//! Tasks: another node runs the workers of a leaf over some of its series, and returns their state.
//!
//! The node gets the text of the query and plans it again, so the query is never rewritten. The state travels as it is,
//! with compensation terms and kept rows. The querier merges it like that of a worker on another thread.

use std::sync::Arc;

use model::{DurationMs, TimestampMs};
use promql::ast::{AggregateOp, Expr};
use promql::{ParseOptions, parse_expr};
use storage::WantedSamples;

use crate::node::SinkSpec;
use crate::wire::{Reader, TaskError, Writer};
use crate::{Interrupt, LeafWorker, Limits, Options, Plan, QueryError, QueryParams, Reservation, Shortcuts};

/// Maximum length of an encoded result. Protects the querier, which holds a result whole before it merges it.
pub const RESULT_BYTES_MAX: usize = 64 << 20;

/// Nodes exchange the state of the engine, so they run tasks only for queriers with the same version. Raise it with
/// every change of plans, states or results; `tests/task_version.rs` fails if a recorded one changes. It is sent as
/// text, which earlier versions read and reject.
pub(crate) const VERSION: &str = "3";

/// Up to this step, the chunks of a series are smaller than its row.
const ROWS_LARGER_UP_TO: DurationMs = DurationMs::mins(1);

/// The errors that do not depend on which node finds them, by their number in a result. 0 stands for a state.
const ERRORS: [QueryError; 6] = [
    QueryError::TypesVary,
    QueryError::MixedKinds,
    QueryError::Sparse,
    QueryError::TooManySeries,
    QueryError::TooManyBytes,
    QueryError::Skeleton,
];

impl Plan {
    /// Why the querier evaluates a leaf itself. `None` if tasks would return less than its chunks.
    pub fn why_no_tasks(&self, leaf: usize) -> Option<&'static str> {
        let planned = &self.state.planned;
        // Another node would number the leaves differently.
        if planned.is_split {
            return Some("the query reads a selector once for each function");
        }
        planned.leaf_plans[leaf].pipelines.iter().map(|at| &planned.pipelines[*at]).find_map(|pipeline| {
            let grid = pipeline.out_grid();
            let has_long_rows = grid.count > 1 && grid.step <= ROWS_LARGER_UP_TO.0;
            match pipeline.sink {
                SinkSpec::Raw | SinkSpec::Points(..) => Some("the query needs the samples themselves"),
                SinkSpec::Collect | SinkSpec::Aggregate { op: AggregateOp::Quantile, .. } => {
                    let is_one_sample = planned.leaves[leaf].samples == WantedSamples::Newest;
                    (has_long_rows || is_one_sample || self.buffers_series(leaf))
                        .then_some("the query needs a row of each series, which is larger than its samples")
                }
                SinkSpec::Aggregate { .. }
                | SinkSpec::TopK { .. }
                | SinkSpec::CountValues { .. }
                | SinkSpec::Absent(_)
                | SinkSpec::ScalarOf => None,
            }
        })
    }

    /// Encodes what a node needs to plan the query again. `expr` is the expression that was planned.
    pub fn encode_task(&self, expr: &Expr, leaf: usize) -> Vec<u8> {
        let mut out = Writer::default();
        let params = self.params();
        let Limits { samples_max, series_max, chunk_bytes_max, steps_max } = params.limits;
        let Options { delayed_name_removal, type_and_unit_labels, start_timestamps, per_step_stats } = params.options;
        out.bytes(VERSION.as_bytes());
        for time in [params.start.0, params.end.0, params.step.0, params.lookback.0, params.subquery_step.0] {
            out.i64(time);
        }
        for limit in [samples_max, series_max, chunk_bytes_max, steps_max] {
            out.u64(limit);
        }
        for option in [delayed_name_removal, type_and_unit_labels, start_timestamps, per_step_stats] {
            out.bool(option);
        }
        for flag in [params.keeps_relabelled, params.types_vary, params.counts_steps, params.is_divisible] {
            out.bool(flag);
        }
        out.index(params.shortcuts as usize);
        out.bytes(params.text.as_bytes());
        out.u64(fingerprint(expr));
        out.index(leaf);
        out.0
    }

    /// Encodes the outcome of a task: the merged state of its workers, or an error that the querier acts on.
    pub fn encode_result(
        &self,
        leaf: usize,
        outcome: Result<Vec<LeafWorker>, QueryError>,
    ) -> Result<Vec<u8>, TaskError> {
        let merged = outcome.and_then(|workers| {
            let mut workers = workers.into_iter();
            let mut merged = workers.next().unwrap_or_else(|| self.worker(leaf));
            workers.try_for_each(|worker| merged.merge(worker)).map(|()| merged)
        });
        let mut out = Writer::default();
        match merged {
            Ok(worker) => {
                out.index(0);
                worker.put(&mut out)?;
            }
            Err(error) => {
                let is_it = |known: &QueryError| std::mem::discriminant(known) == std::mem::discriminant(&error);
                out.index(1 + ERRORS.iter().position(is_it).ok_or_else(|| TaskError::Failed(error.to_string()))?);
            }
        }
        if out.0.len() > RESULT_BYTES_MAX { Err(TaskError::TooLarge) } else { Ok(out.0) }
    }

    /// Decodes the result of a task into a worker of its leaf, and counts it against the limits of this query.
    pub fn decode_result(&self, leaf: usize, bytes: &[u8]) -> Result<LeafWorker, TaskError> {
        if bytes.len() > RESULT_BYTES_MAX {
            return Err(TaskError::TooLarge);
        }
        let mut from = Reader(bytes);
        match from.index(1 + ERRORS.len())?.checked_sub(1) {
            Some(error) => Err(ERRORS[error].clone().into()),
            None => LeafWorker::get(Arc::clone(&self.state), leaf, from),
        }
    }

    /// Bytes of the chunks that workers and tasks have evaluated so far.
    pub fn chunk_bytes(&self) -> u64 {
        self.state.budget.chunk_bytes()
    }
}

/// Plans a task that [`Plan::encode_task`] has encoded. Returns the plan, and the number of the leaf.
pub fn plan_task(bytes: &[u8], memory: Reservation, interrupt: Interrupt) -> Result<(Plan, usize), TaskError> {
    let task = DecodedTask::decode(bytes)?;
    let expr = parse_expr(&*task.params.text, &ParseOptions::ALL).map_err(|_| TaskError::OtherExpression)?;
    if fingerprint(&expr) != task.fingerprint {
        return Err(TaskError::OtherExpression);
    }
    let plan = crate::plan(&expr, QueryParams { memory, interrupt, ..task.params })?;
    if task.leaf < plan.leaves().len() { Ok((plan, task.leaf)) } else { Err(TaskError::Malformed("leaf")) }
}

pub(crate) struct DecodedTask {
    params: QueryParams,
    fingerprint: u64,
    leaf: usize,
}

impl DecodedTask {
    pub(crate) fn decode(bytes: &[u8]) -> Result<DecodedTask, TaskError> {
        let mut from = Reader(bytes);
        if from.text()? != VERSION {
            return Err(TaskError::Version);
        }
        let times = QueryParams::range(TimestampMs(from.i64()?), TimestampMs(from.i64()?), DurationMs(from.i64()?));
        let params = QueryParams {
            lookback: DurationMs(from.i64()?),
            subquery_step: DurationMs(from.i64()?),
            limits: Limits {
                samples_max: from.u64()?,
                series_max: from.u64()?,
                chunk_bytes_max: from.u64()?,
                steps_max: from.u64()?,
            },
            options: Options {
                delayed_name_removal: from.bool()?,
                type_and_unit_labels: from.bool()?,
                start_timestamps: from.bool()?,
                per_step_stats: from.bool()?,
            },
            keeps_relabelled: from.bool()?,
            types_vary: from.bool()?,
            counts_steps: from.bool()?,
            is_divisible: from.bool()?,
            shortcuts: Shortcuts::ALL[from.index(Shortcuts::ALL.len())?],
            text: from.text()?.into(),
            ..times
        };
        let task = DecodedTask { params, fingerprint: from.u64()?, leaf: from.index(usize::MAX)? };
        from.finish().map(|()| task)
    }
}

/// A hash of the expression. It differs between nodes if the text is not the source of the expression, or has lost
/// bytes that are not UTF-8.
fn fingerprint(expr: &Expr) -> u64 {
    xxhash_rust::xxh3::xxh3_64(format!("{}:{}:{expr}", expr.pos.start, expr.pos.end).as_bytes())
}
