//! Analyses that take many ordinary queries: why an expression is empty, and what has changed.

pub(crate) mod changes;
pub(crate) mod why_empty;

use std::collections::BTreeSet;
use std::sync::Arc;

use model::{DurationMs, Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimestampMs, is_legacy_metric_name};
use promql::ast::{
    Aggregate, AggregateOp, Binary, BinaryOp, Call, DurationExpr, Edges, Expr, ExprKind, Grouping, MatrixSelector,
    NumberLiteral, Pos, ValueType, VectorMatching, VectorSelector,
};
use promql::numbers::{format_f, format_g};
use promql_engine::{Interrupt, QueryParams, Value};
use tokio::time::Instant;

use crate::{EvaluateError, Evaluator, QueryOutcome};

/// Runs the queries of one analysis. They share one tenant and one deadline, and run at query priority. They bypass
/// caches, the query log and usage tracking.
pub struct Inquiry {
    evaluator: Evaluator,
    tenant: TenantId,
    /// The parameters for all queries. Each query replaces the times.
    params: QueryParams,
    deadline: Instant,
}

impl Inquiry {
    pub fn new(evaluator: &Evaluator, tenant: &TenantId, params: QueryParams, deadline: Instant) -> Inquiry {
        Inquiry { evaluator: evaluator.for_inquiries(), tenant: tenant.clone(), params, deadline }
    }

    /// Evaluates `expr`. Only the start, end and step of `times` are used.
    async fn query(&self, expr: &Expr, times: QueryParams) -> Result<QueryOutcome, EvaluateError> {
        let QueryParams { start, end, step, .. } = times;
        let text: Arc<str> = expr.to_string().into();
        // A node runs a task only if the expression has the position that parsing its text gives.
        let expr = Expr { kind: expr.kind.clone(), pos: Pos { start: 0, end: text.len() } };
        let params = QueryParams { start, end, step, text, interrupt: Interrupt::default(), ..self.params.clone() };
        let timeout = self.deadline.saturating_duration_since(Instant::now());
        Box::pin(self.evaluator.evaluate(&self.tenant, &expr, params, timeout)).await
    }

    async fn compute<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> Result<T, EvaluateError> {
        self.evaluator.pool().run(f).await.ok_or(EvaluateError::Panicked)
    }
}

/// The median distance of the newest samples of a range vector's first series. `None` without two samples.
fn sample_interval(range_vector: &Value) -> Option<DurationMs> {
    const GAPS_MAX: usize = 15;
    let Value::Matrix(series) = range_vector else { return None };
    let points = &series.first()?.points;
    let mut times: Vec<TimestampMs> = points.iter().map(|(at, _)| at).collect();
    times.extend(points.histograms().map(|(at, _)| at));
    times.sort_unstable();
    let mut gaps: Vec<DurationMs> = times.windows(2).rev().take(GAPS_MAX).map(|pair| pair[1] - pair[0]).collect();
    gaps.sort_unstable();
    gaps.get(gaps.len().saturating_sub(1) / 2).map(|gap| whole_seconds(*gap))
}

/// Rounds a duration of a second or more.
fn whole_seconds(duration: DurationMs) -> DurationMs {
    if duration.0 < 1000 { duration } else { DurationMs(duration.0.saturating_add(500) / 1000 * 1000) }
}

/// A number with `digits` significant digits.
fn rounded(value: f64, digits: usize) -> String {
    let value = format!("{value:.*e}", digits - 1).parse().unwrap_or(value);
    if (1e-4..1e15).contains(&value.abs()) { format_f(value) } else { format_g(value) }
}

fn differing_labels(a: &Labels, b: &Labels) -> Vec<String> {
    let names: BTreeSet<&str> = a.iter().chain(b).map(|label| label.name).collect();
    names.into_iter().filter(|name| a.get(name) != b.get(name)).map(str::to_owned).collect()
}

fn node(kind: ExprKind) -> Expr {
    Expr { kind, pos: Pos::default() }
}

fn equalities(labels: &Labels) -> Vec<Matcher> {
    labels.iter().map(|label| Matcher::equal(label.name, label.value)).collect()
}

/// The name of the metric, if the matchers name exactly one.
fn metric_of(matchers: &[Matcher]) -> Option<&str> {
    let mut names = matchers.iter().filter(|matcher| matcher.name() == METRIC_NAME);
    names.next().filter(|first| first.op() == MatchOp::Equal && names.next().is_none()).map(Matcher::value)
}

fn selector(matchers: Vec<Matcher>) -> VectorSelector {
    let name = metric_of(&matchers).filter(|name| is_legacy_metric_name(name)).unwrap_or_default().to_owned();
    VectorSelector { name, matchers, inexact: Vec::new(), offset: None, at: None, edges: Edges::Plain }
}

fn range_of(selector: VectorSelector, window: DurationMs) -> Expr {
    let range = DurationExpr::Literal(window.0.saturating_mul(1_000_000));
    node(ExprKind::Matrix(MatrixSelector { selector, selector_pos: Pos::default(), range }))
}

fn call(function: &'static str, argument: Expr) -> Expr {
    node(ExprKind::Call(Call { function, args: vec![argument] }))
}

fn number(value: f64) -> Expr {
    node(ExprKind::Number(NumberLiteral { value, is_duration: false }))
}

fn aggregate(op: AggregateOp, param: Option<f64>, operand: Expr) -> Expr {
    let param = param.map(|value| Box::new(number(value)));
    let grouping = Grouping { without: false, labels: Vec::new() };
    node(ExprKind::Aggregate(Aggregate { op, expr: Box::new(operand), param, grouping }))
}

/// Builds a binary expression. `left` must be a vector.
fn binary(left: Expr, op: BinaryOp, right: Expr) -> Expr {
    let matching = (right.value_type() == ValueType::Vector).then(VectorMatching::default);
    node(ExprKind::Binary(Binary { op, lhs: Box::new(left), rhs: Box::new(right), matching, return_bool: false }))
}
