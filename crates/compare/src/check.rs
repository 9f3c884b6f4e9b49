//! Runs one query on both servers, and explains a difference.

use std::time::Duration;

use model::TimestampMs;
use promql::ast::{AggregateOp, DurationExpr, Edges, Expr, ExprKind, MatrixSelector, Pos, ValueType, VectorSelector};
use promql::duration::NS_PER_MS;

use crate::difference::{ComparisonOptions, Difference};
use crate::plan::PlannedAction;
use crate::result::QueryResult;
use crate::run::Options;
use crate::scope::ComparisonScope;
use crate::server::{self, EvaluationTimes, QueryError, Servers};
use crate::window::{SelectorWindow, windows};

pub(crate) enum ComparisonVerdict {
    Equal,
    /// The results differ only in which of several equal series `topk` or `bottomk` has chosen.
    EqualButForTies,
    Different {
        difference: Difference,
        raw: RawSamples,
        warnings: Vec<String>,
    },
    Empty,
    Failed(String),
    Skipped(String),
}

/// The samples that a query reads for its first differing point.
pub(crate) enum RawSamples {
    Equal,
    Different(Difference),
    Unknown(String),
}

#[derive(Clone, Copy)]
pub(crate) struct Latencies {
    pub(crate) narthex: Duration,
    pub(crate) reference: Duration,
}

pub(crate) struct Checker<'a> {
    pub(crate) servers: &'a Servers,
    pub(crate) scope: &'a ComparisonScope,
    pub(crate) options: &'a Options,
}

impl Checker<'_> {
    /// Also returns the latencies, if both servers have returned a result.
    pub(crate) fn check(&self, text: &str, action: &PlannedAction) -> (ComparisonVerdict, Option<Latencies>) {
        let verdict = match action {
            PlannedAction::Skip(reason) => ComparisonVerdict::Skipped(reason.clone()),
            PlannedAction::Fail(reason) => ComparisonVerdict::Failed(reason.clone()),
            PlannedAction::Invalid(reason) => {
                let of_reference =
                    server::query(&self.servers.reference, text, EvaluationTimes::Instant(self.scope.end));
                failure(Some(QueryError::Rejected { status: 400, reason: reason.clone() }), of_reference.err())
            }
            PlannedAction::Compare { expr, times } => match self.query_both(expr, *times) {
                Ok((results, latencies)) => return (self.compare(expr, *times, results), Some(latencies)),
                Err((of_narthex, of_reference)) => failure(of_narthex, of_reference),
            },
        };
        (verdict, None)
    }

    fn compare(
        &self,
        expr: &Expr,
        times: EvaluationTimes,
        [narthex, reference]: [QueryResult; 2],
    ) -> ComparisonVerdict {
        let has_ties = || {
            has_ranking(expr)
                && self.comparison().have_same_values(&narthex, &reference)
                && self.count_ties(expr, times).is_some_and(|count| count > 0)
        };
        match self.comparison().first_difference(&narthex, &reference) {
            None if narthex.series.is_empty() => ComparisonVerdict::Empty,
            None => ComparisonVerdict::Equal,
            Some(_) if has_ties() => ComparisonVerdict::EqualButForTies,
            Some(difference) => {
                let of_narthex = narthex.warnings.iter().map(|warning| format!("Narthex warns: {warning}"));
                let of_reference = reference.warnings.iter().map(|warning| format!("the reference warns: {warning}"));
                let raw = self.compare_raw_samples(expr, difference.at);
                ComparisonVerdict::Different { difference, raw, warnings: of_narthex.chain(of_reference).collect() }
            }
        }
    }

    /// The number of rankings that return the same values in other series. `None` if anything else differs: each
    /// operand without a ranking must be equal, so a tie cannot hide a missing series.
    fn count_ties(&self, expr: &Expr, times: EvaluationTimes) -> Option<usize> {
        let is_equal =
            |[narthex, reference]: &[QueryResult; 2]| self.comparison().first_difference(narthex, reference).is_none();
        if expr.selectors().is_empty() {
            return Some(0);
        }
        // A range vector cannot be queried at these times.
        if expr.value_type() == ValueType::Matrix {
            return None;
        }
        if !has_ranking(expr) {
            return is_equal(&self.query_both(expr, times).ok()?.0).then_some(0);
        }
        let below = expr.children().map(|child| self.count_ties(child, times)).sum::<Option<usize>>()?;
        if below > 0 || !is_ranking(expr) {
            return Some(below);
        }
        let (results, _) = self.query_both(expr, times).ok()?;
        self.comparison().have_same_values(&results[0], &results[1]).then(|| usize::from(!is_equal(&results)))
    }

    fn compare_raw_samples(&self, expr: &Expr, at: TimestampMs) -> RawSamples {
        let exact = ComparisonOptions { tolerance: None, ..self.comparison() };
        for window in windows(expr, self.options.lookback).unwrap_or_default() {
            let mut results =
                match self.query_both(&raw_selector(&window), EvaluationTimes::Instant(at - window.newest)) {
                    Ok((results, _)) => results,
                    Err((of_narthex, of_reference)) => return RawSamples::Unknown(describe(of_narthex, of_reference)),
                };
            // Prometheus 2 includes the start of a range, and Prometheus 3 does not.
            for series in results.iter_mut().flat_map(|result| &mut result.series) {
                series.points.retain(|(time, _)| *time > at - window.oldest);
            }
            if let Some(difference) = exact.first_difference(&results[0], &results[1]) {
                return RawSamples::Different(difference);
            }
        }
        RawSamples::Equal
    }

    /// Narthex comes first in the results and in the errors.
    fn query_both(
        &self,
        expr: &Expr,
        times: EvaluationTimes,
    ) -> Result<([QueryResult; 2], Latencies), (Option<QueryError>, Option<QueryError>)> {
        let of_narthex = server::timed_query(&self.servers.narthex, &self.scope.for_narthex(expr), times);
        let of_reference = server::timed_query(&self.servers.reference, &self.scope.for_reference(expr), times);
        match (of_narthex, of_reference) {
            (Ok((first, narthex)), Ok((second, reference))) => Ok(([first, second], Latencies { narthex, reference })),
            (of_narthex, of_reference) => Err((of_narthex.err(), of_reference.err())),
        }
    }

    fn comparison(&self) -> ComparisonOptions<'_> {
        ComparisonOptions { ignored_labels: &self.scope.ignored_labels, tolerance: Some(self.options.tolerance) }
    }
}

/// A query that both servers reject with the same status is already broken, and shows no difference between them.
fn failure(of_narthex: Option<QueryError>, of_reference: Option<QueryError>) -> ComparisonVerdict {
    let status = |error: &Option<QueryError>| match error {
        Some(QueryError::Rejected { status, .. }) => Some(*status),
        Some(QueryError::Other(_)) | None => None,
    };
    if status(&of_narthex).is_some() && status(&of_narthex) == status(&of_reference) {
        return ComparisonVerdict::Skipped(format!("both servers reject it. {}", describe(of_narthex, of_reference)));
    }
    ComparisonVerdict::Failed(describe(of_narthex, of_reference))
}

fn describe(of_narthex: Option<QueryError>, of_reference: Option<QueryError>) -> String {
    let of_narthex = of_narthex.map(|error| format!("Narthex: {error}"));
    let of_reference = of_reference.map(|error| format!("the reference: {error}"));
    Vec::from_iter(of_narthex.into_iter().chain(of_reference)).join("; ")
}

fn is_ranking(expr: &Expr) -> bool {
    let ExprKind::Aggregate(aggregate) = &expr.kind else { return false };
    matches!(aggregate.op, AggregateOp::Topk | AggregateOp::Bottomk)
}

fn has_ranking(expr: &Expr) -> bool {
    expr.nodes().any(is_ranking)
}

/// Selects the samples of a window, if it is evaluated at the end of the window.
fn raw_selector(window: &SelectorWindow<'_>) -> Expr {
    let selector = VectorSelector { offset: None, at: None, edges: Edges::Plain, ..window.selector.clone() };
    let length_ms = window.oldest.0 - window.newest.0;
    let range = DurationExpr::Literal(length_ms.saturating_mul(NS_PER_MS));
    let matrix = MatrixSelector { selector, selector_pos: Pos::default(), range };
    Expr { kind: ExprKind::Matrix(matrix), pos: Pos::default() }
}
