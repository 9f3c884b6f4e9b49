//! The quantiles of a panel read the same buckets. So the cache keeps the aggregation below a quantile, as a query of its
//! own, and the quantile is computed for each request.

use std::sync::Arc;

use futures::future::try_join_all;
use promql::ast::{Expr, ExprKind, Pos};
use promql::{ParseOptions, parse_expr};
use promql_engine::{self as engine, Interrupt, QueryError, QueryParams, QueryResult, Reservation, unparen};
use storage::ErrorClass;

use crate::result_cache::cache::{CacheRun, Evaluated, INLINE_BYTES_MAX, Reuse, matrix};
use crate::result_cache::entry::{LimitUsage, ResultKey, step_count};
use crate::{EvaluateError, QueryOutcome, Timings};

/// A query with more aggregations of buckets is cached as a whole. Each of them is validated by itself.
const AGGREGATIONS_MAX: usize = 8;

/// A query with a larger tree is cached as a whole, because each request would compile its regular expressions twice.
const TREE_BYTES_MAX: usize = 1 << 20;
/// A larger tree is parsed on the pool.
const INLINE_TREE_BYTES_MAX: usize = 64 << 10;

const HISTOGRAM_FUNCTIONS: [&str; 3] = ["histogram_quantile", "histogram_quantiles", "histogram_fraction"];

/// An aggregation of buckets as a query of its own.
struct Aggregation {
    /// Its place in the whole query.
    pos: Pos,
    text: Arc<str>,
    expr: Expr,
}

impl CacheRun<'_> {
    /// `None` if the query must be evaluated in one piece.
    pub(super) async fn evaluate_over_buckets(&self) -> Result<Option<Evaluated>, EvaluateError> {
        let Some(aggregations) = self.aggregations().await? else { return Ok(None) };
        let keys =
            Vec::from_iter(aggregations.iter().map(|one| ResultKey { text: one.text.clone(), ..self.key.clone() }));
        if keys.iter().any(|key| self.verdict(key) == Some(Some(Reuse::TooLarge))) {
            return Ok(None);
        }
        let parts = try_join_all(aggregations.iter().zip(&keys).map(|(one, key)| self.evaluate_part(one, key))).await;
        let evaluated = match parts {
            Ok(parts) => self.finish(parts).await,
            Err(error) => Err(error),
        };
        match evaluated {
            Ok(Some(evaluated)) => Ok(Some(evaluated)),
            // The whole query may stay within the limits: run in slices of time, it holds only its quantiles.
            Ok(None)
            | Err(EvaluateError::Query(
                QueryError::TooManySamples
                | QueryError::TooManySamplesOfTenant { .. }
                | QueryError::TooMuchMemory { .. },
            )) => {
                keys.iter().for_each(|key| self.note(key, Some(Reuse::TooLarge)));
                Ok(None)
            }
            Err(error @ EvaluateError::Query(QueryError::TooManySeries | QueryError::TooManyBytes)) => Err(error),
            // The whole query may have another error first.
            Err(EvaluateError::Query(error)) if error.class() == ErrorClass::Caller => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Parses each aggregation again, because other nodes get the text of a query, and annotations have positions in it.
    async fn aggregations(&self) -> Result<Option<Vec<Aggregation>>, EvaluateError> {
        let mut found = Vec::new();
        let can_split = !self.params.options.delayed_name_removal && collect_aggregations(self.expr, &mut found);
        if !can_split || !(1..=AGGREGATIONS_MAX).contains(&found.len()) || self.expr.memory() > TREE_BYTES_MAX {
            return Ok(None);
        }
        let found: Vec<(Pos, String)> = found.into_iter().map(|expr| (expr.pos, expr.to_string())).collect();
        let whole = self.params.text.clone();
        let parse = move |(pos, printed): (Pos, String)| {
            let text = whole.get(pos.start..pos.end)?;
            // As Prometheus: the end of an expression is not always exact.
            let expr = parse_expr(text, &ParseOptions::ALL).ok().filter(|expr| expr.to_string() == printed)?;
            Some(Aggregation { pos, text: text.into(), expr })
        };
        let parse_all = move || Ok(found.into_iter().map(parse).collect());
        if self.expr.memory() <= INLINE_TREE_BYTES_MAX { Ok(parse_all()?) } else { self.on_pool(parse_all).await }
    }

    async fn evaluate_part(
        &self,
        aggregation: &Aggregation,
        key: &ResultKey,
    ) -> Result<(Pos, Evaluated), EvaluateError> {
        let Aggregation { pos, text, expr } = aggregation;
        let params = QueryParams { text: text.clone(), interrupt: Interrupt::default(), ..self.params.clone() };
        let run = CacheRun { evaluator: self.evaluator.clone(), key: key.clone(), expr, params, ..*self };
        Ok((*pos, run.evaluate_whole().await?))
    }

    /// Evaluates the query over the results of its aggregations. `None` if they are too large together.
    async fn finish(&self, parts: Vec<(Pos, Evaluated)>) -> Result<Option<Evaluated>, EvaluateError> {
        let reuse = parts.iter().map(|(_, part)| part.reuse).min_by_key(|reuse| rank(*reuse)).unwrap_or(Reuse::Small);
        // Each series becomes a row with all steps.
        let row_bytes = step_count(&self.params).cast_unsigned() * size_of::<f64>() as u64;
        let series = parts.iter().flat_map(|(_, part)| matrix(&part.outcome));
        let bytes: u64 = series.map(|one| one.memory_bytes().max(row_bytes)).sum();
        if bytes > self.entry_bytes_max() {
            return Ok(None);
        }
        let memory = Reservation::new(&self.evaluator.memory_of(&self.key.tenant));
        let mut usage = LimitUsage::default();
        let mut timings = Timings::default();
        let missing = storage::Missing::new();
        let mut buckets = Vec::new();
        let mut reservations = Vec::new();
        for (pos, Evaluated { mut outcome, usage: used, .. }) in parts {
            usage =
                LimitUsage { held_samples: usage.held_samples + used.held_samples, series: usage.series + used.series };
            timings.queue += outcome.timings.queue;
            timings.preparation += outcome.timings.preparation;
            timings.evaluation += outcome.timings.evaluation;
            missing.add_all(&outcome.missing);
            outcome.result.annotations.shift(pos.start);
            buckets.push((pos, Arc::new(outcome.result)));
            reservations.push(outcome.memory);
        }
        let params = QueryParams { memory: memory.clone(), ..self.params.clone() };
        let result = if bytes <= INLINE_BYTES_MAX && engine::is_quick_to_plan(self.expr, &params) {
            compute(self.expr, params, &buckets)?
        } else {
            let expr = self.expr.clone();
            self.on_pool(move || compute(&expr, params, &buckets)).await?
        };
        usage.held_samples += result.stats.held_samples;
        let text = self.params.text.clone();
        let outcome = QueryOutcome { result, timings, missing, text, memory };
        Ok(self.is_within_limits(usage).then_some(Evaluated { outcome, reuse, usage }))
    }
}

fn compute(expr: &Expr, params: QueryParams, buckets: &[(Pos, Arc<QueryResult>)]) -> Result<QueryResult, QueryError> {
    engine::plan_with_buckets(expr, params, buckets)?.finish([])
}

/// The query reports the part with the fewest reused steps, but a small part only if all are small.
fn rank(reuse: Reuse) -> u64 {
    if reuse == Reuse::Small { u64::MAX } else { reuse.steps() }
}

/// Adds the aggregated arguments of histogram functions to `found`. Returns whether these contain all selectors of
/// `expr`.
fn collect_aggregations<'a>(expr: &'a Expr, found: &mut Vec<&'a Expr>) -> bool {
    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Subquery(_) => false,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => collect_aggregations(inner, found),
        ExprKind::Binary(binary) => {
            collect_aggregations(&binary.lhs, found) && collect_aggregations(&binary.rhs, found)
        }
        // Selectors have another meaning in a parameter.
        ExprKind::Aggregate(aggregate) => {
            aggregate.param.as_ref().is_none_or(|param| param.selectors().is_empty())
                && collect_aggregations(&aggregate.expr, found)
        }
        // `info` selects series of its own.
        ExprKind::Call(call) if call.function == "info" => false,
        ExprKind::Call(call) => call.args.iter().map(unparen).all(|arg| {
            if HISTOGRAM_FUNCTIONS.contains(&call.function) && is_aggregated(arg) {
                found.push(arg);
                return true;
            }
            collect_aggregations(arg, found)
        }),
    }
}

/// Whether `expr` is an aggregation, or an operator between aggregations.
fn is_aggregated(expr: &Expr) -> bool {
    match &unparen(expr).kind {
        ExprKind::Aggregate(_) => engine::is_independent(expr),
        ExprKind::Binary(binary) => is_aggregated(&binary.lhs) && is_aggregated(&binary.rhs),
        _ => false,
    }
}
