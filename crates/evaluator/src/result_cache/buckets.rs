//! The quantiles of a panel read the same buckets. So the cache keeps the aggregation below a quantile, as a query of its
//! own, and the quantile is computed for each request.

use std::sync::Arc;

use promql::ast::{Expr, ExprKind, Pos};
use promql::{ParseOptions, parse_expr};
use promql_engine::{self as engine, Interrupt, QueryError, QueryParams, QueryResult, Reservation, unparen};
use storage::ErrorClass;

use crate::result_cache::cache::{Evaluated, INLINE_BYTES_MAX, Reuse, Run, matrix};
use crate::result_cache::entry::{Key, Usage, series_bytes};
use crate::{EvaluateError, QueryOutcome, Timings};

/// A query with more aggregations of buckets is cached as a whole. Each of them is validated by itself.
const AGGREGATIONS_MAX: usize = 8;

const HISTOGRAM_FUNCTIONS: [&str; 3] = ["histogram_quantile", "histogram_quantiles", "histogram_fraction"];

/// An aggregation of buckets as a query of its own.
struct Aggregation {
    /// Its place in the whole query.
    pos: Pos,
    text: Arc<str>,
    expr: Expr,
}

impl Run<'_> {
    /// `None` if the query must be evaluated in one piece.
    pub(super) async fn evaluate_over_buckets(&self) -> Result<Option<Evaluated>, EvaluateError> {
        let Some(aggregations) = self.aggregations().await? else { return Ok(None) };
        let mut parts = Vec::new();
        for Aggregation { pos, text, expr } in &aggregations {
            let key = Key { text: text.clone(), ..self.key.clone() };
            if self.verdict(&key) == Some(Some(Reuse::TooLarge)) {
                return Ok(None);
            }
            let params = QueryParams { text: text.clone(), interrupt: Interrupt::default(), ..self.params.clone() };
            let run = Run { evaluator: self.evaluator.clone(), key, expr, params, ..*self };
            match run.evaluate_whole().await {
                Ok(part) => parts.push((*pos, part)),
                // The whole query may have another error first.
                Err(EvaluateError::Query(error)) if !is_limit(&error) => return Ok(None),
                Err(error) => return Err(error),
            }
        }
        match self.finish(parts).await {
            Ok(evaluated) => Ok(self.is_within_limits(evaluated.usage).then_some(evaluated)),
            Err(EvaluateError::Query(_)) => Ok(None),
            Err(error) => Err(error),
        }
    }

    /// Parses each again, because other nodes get the text of a query, and annotations have positions in it.
    async fn aggregations(&self) -> Result<Option<Vec<Aggregation>>, EvaluateError> {
        let mut found = Vec::new();
        let is_divisible = !self.params.options.delayed_name_removal && find(self.expr, &mut found);
        if !is_divisible || !(1..=AGGREGATIONS_MAX).contains(&found.len()) {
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
        self.on_pool(move || Ok(found.into_iter().map(parse).collect())).await
    }

    /// Evaluates the query over the results of its aggregations.
    async fn finish(&self, parts: Vec<(Pos, Evaluated)>) -> Result<Evaluated, EvaluateError> {
        let reuse = parts.iter().map(|(_, part)| part.reuse).min_by_key(|reuse| rank(*reuse)).unwrap_or(Reuse::Small);
        let bytes: u64 = parts.iter().map(|(_, part)| series_bytes(matrix(&part.outcome))).sum();
        let memory = Reservation::new(&self.evaluator.memory_of(&self.key.tenant));
        let mut usage = Usage::default();
        let mut timings = Timings::default();
        let mut missing = Vec::new();
        let mut missing_for_now = Vec::new();
        let mut is_outage = false;
        let mut buckets = Vec::new();
        let mut reservations = Vec::new();
        for (pos, Evaluated { mut outcome, usage: used, .. }) in parts {
            usage = Usage { held_samples: usage.held_samples + used.held_samples, series: usage.series + used.series };
            timings.queue += outcome.timings.queue;
            timings.preparation += outcome.timings.preparation;
            timings.evaluation += outcome.timings.evaluation;
            missing.append(&mut outcome.missing);
            missing_for_now.append(&mut outcome.missing_for_now);
            is_outage |= outcome.is_outage;
            outcome.result.annotations.shift(pos.start);
            buckets.push((pos, Arc::new(outcome.result)));
            reservations.push(outcome.memory);
        }
        for texts in [&mut missing, &mut missing_for_now] {
            texts.sort_unstable();
            texts.dedup();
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
        let outcome = QueryOutcome { result, timings, missing, missing_for_now, is_outage, text, memory };
        Ok(Evaluated { outcome, reuse, usage })
    }
}

fn compute(expr: &Expr, params: QueryParams, buckets: &[(Pos, Arc<QueryResult>)]) -> Result<QueryResult, QueryError> {
    engine::plan_with_buckets(expr, params, buckets)?.finish([])
}

/// The lowest rank speaks for the query: a miss, or else the fewest reused steps.
fn rank(reuse: Reuse) -> u64 {
    if reuse == Reuse::Small { u64::MAX } else { reuse.steps() }
}

/// Whether the whole query would only take longer to fail in the same way.
fn is_limit(error: &QueryError) -> bool {
    use QueryError as E;
    let is_too_large = matches!(error, E::TooManySamples | E::TooManySamplesOfTenant { .. } | E::TooManySeries);
    is_too_large || matches!(error, E::TooManyBytes | E::TooMuchMemory { .. }) || error.class() != ErrorClass::Caller
}

/// Adds the aggregated vectors of histogram functions to `found`. Returns whether they have all selectors.
fn find<'a>(expr: &'a Expr, found: &mut Vec<&'a Expr>) -> bool {
    match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => true,
        ExprKind::Vector(_) | ExprKind::Matrix(_) | ExprKind::Subquery(_) => false,
        ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => find(inner, found),
        ExprKind::Binary(binary) => find(&binary.lhs, found) && find(&binary.rhs, found),
        // Selectors have another meaning in a parameter.
        ExprKind::Aggregate(aggregate) => {
            aggregate.param.as_ref().is_none_or(|param| param.selectors().is_empty()) && find(&aggregate.expr, found)
        }
        // It selects series of its own.
        ExprKind::Call(call) if call.function == "info" => false,
        ExprKind::Call(call) => call.args.iter().map(unparen).all(|arg| {
            if HISTOGRAM_FUNCTIONS.contains(&call.function) && is_aggregated(arg) {
                found.push(arg);
                return true;
            }
            find(arg, found)
        }),
    }
}

/// Whether it is an aggregation, or an operator between aggregations. Annotations about a subquery have no position that
/// could be shifted.
fn is_aggregated(expr: &Expr) -> bool {
    match &unparen(expr).kind {
        ExprKind::Aggregate(_) => !engine::has_subquery(expr),
        ExprKind::Binary(binary) => is_aggregated(&binary.lhs) && is_aggregated(&binary.rhs),
        _ => false,
    }
}
