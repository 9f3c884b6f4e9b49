//! Runs one query on both servers, and explains a difference.

use std::collections::BTreeSet;
use std::time::Duration;

use model::TimestampMs;
use promql::ast::{AggregateOp, DurationExpr, Edges, Expr, ExprKind, MatrixSelector, Pos, ValueType, VectorSelector};
use promql::duration::NS_PER_MS;

use crate::difference::{ComparisonOptions, Difference};
use crate::plan::PlannedAction;
use crate::reason::{Failure, ServerErrors, SkipReason};
use crate::result::QueryResult;
use crate::run::Options;
use crate::scope::ComparisonScope;
use crate::selectors::operands;
use crate::series::SeriesComparison;
use crate::server::{self, EvaluationTimes, Servers};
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
    /// The query reads series of these metrics that only one server has.
    DifferentSeries(BTreeSet<String>),
    /// There is no result, but both servers have the same series for the query. A healthy alert is such a query.
    EmptyWithEqualSeries,
    Empty,
    Failed(Failure),
    Skipped(SkipReason),
}

impl ComparisonVerdict {
    /// Adds what is known of the series of one selector of the query.
    pub(crate) fn with_series(self, series: &Result<SeriesComparison, ServerErrors>) -> ComparisonVerdict {
        match (self, series) {
            (verdict @ (Self::Different { .. } | Self::Failed(_)), _) => verdict,
            (Self::DifferentSeries(mut metrics), series) => {
                metrics.extend(series.iter().flat_map(|series| series.differences.keys().cloned()));
                Self::DifferentSeries(metrics)
            }
            (_, Err(errors)) => Self::Failed(Failure::Series(errors.clone())),
            (_, Ok(series)) if !series.differences.is_empty() => {
                Self::DifferentSeries(series.differences.keys().cloned().collect())
            }
            (Self::Empty, Ok(series)) if series.has_series => Self::EmptyWithEqualSeries,
            (verdict, Ok(_)) => verdict,
        }
    }
}

/// The samples that a query reads for its first differing point.
pub(crate) enum RawSamples {
    Equal,
    Different(Difference),
    Unknown(ServerErrors),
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
    pub(crate) fn check(&self, action: &PlannedAction) -> (ComparisonVerdict, Option<Latencies>) {
        let verdict = match action {
            PlannedAction::Skip(reason) => ComparisonVerdict::Skipped(reason.clone()),
            PlannedAction::Fail(failure) => ComparisonVerdict::Failed(failure.clone()),
            PlannedAction::CompareOnlySeries => ComparisonVerdict::Empty,
            PlannedAction::Compare { expr, times } => match self.query_both(expr, *times) {
                Ok((results, latencies)) => return (self.compare(expr, *times, results), Some(latencies)),
                Err(errors) if errors.is_same_rejection() => {
                    ComparisonVerdict::Skipped(SkipReason::RejectedByBoth(errors))
                }
                Err(errors) => ComparisonVerdict::Failed(Failure::Query(errors)),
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
        let below = operands(expr).into_iter().map(|child| self.count_ties(child, times)).sum::<Option<usize>>()?;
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
                    Err(errors) => return RawSamples::Unknown(errors),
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

    /// Narthex comes first in the results.
    fn query_both(&self, expr: &Expr, times: EvaluationTimes) -> Result<([QueryResult; 2], Latencies), ServerErrors> {
        let of_narthex = server::timed_query(&self.servers.narthex, &self.scope.for_narthex(expr), times);
        let of_reference = server::timed_query(&self.servers.reference, &self.scope.for_reference(expr), times);
        let [(first, narthex), (second, reference)] = ServerErrors::join(of_narthex, of_reference)?;
        Ok(([first, second], Latencies { narthex, reference }))
    }

    fn comparison(&self) -> ComparisonOptions<'_> {
        ComparisonOptions { ignored_labels: &self.scope.ignored_labels, tolerance: Some(self.options.tolerance) }
    }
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
