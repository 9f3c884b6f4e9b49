//! Why an expression is empty. The search descends into the empty operands, down to a part whose operands have series.

mod operators;
mod selectors;

use std::collections::HashMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use limits::shortened;
use model::{DurationMs, TimestampMs};
use promql::ast::{
    Aggregate, AggregateOp, AtModifier, Call, DurationExpr, Edges, Expr, ExprKind, Pos, Subquery, ValueType,
};
use promql::{ParseOptions, parse_expr};
use promql_engine::{QueryParams, Reservation, Value, VectorSample};
use rule_status::{DiagnosisReason, QueryFix};

use super::{Inquiry, aggregate, call};
use crate::{EvaluateError, QueryOutcome};

/// Maximum number of queries and label look-ups for one expression.
const QUERIES_MAX: usize = 100;
/// Maximum depth of the search. Protects the stack.
const DEPTH_MAX: usize = 32;
/// Maximum length of the expression. It is parsed again for each correction, and each correction is a copy of its text.
const TEXT_BYTES_MAX: usize = 16 << 10;
const TREE_BYTES_MAX: usize = 4 << 20;
/// Maximum number of series that are cached so that no part is evaluated twice.
const KEPT_SERIES_MAX: usize = 5000;
const REASONS_MAX: usize = 5;
const FIXES_MAX: usize = 3;

/// The functions that return nothing for a series with one sample.
const NEED_TWO_SAMPLES: [&str; 8] =
    ["rate", "irate", "increase", "delta", "idelta", "deriv", "predict_linear", "double_exponential_smoothing"];

/// An expression that may be empty.
#[derive(Clone, Copy)]
pub struct EmptyQuery<'a> {
    pub expr: &'a Expr,
    /// Any text of `expr`. Positions and corrections refer to it.
    pub text: &'a str,
    pub at: TimestampMs,
    /// Whether missing series are expected, and so no problem.
    pub may_be_empty: bool,
    /// The distinct names of all alerting rules. Empty if the caller does not know them all.
    pub alert_names: &'a [String],
}

#[derive(Clone, Copy, PartialEq)]
enum Verdict {
    Well,
    /// Series are missing. That is no problem in an alternative of `or`, or in a rule that may be empty.
    Absent,
    Defect,
    Unknown,
}

struct Finding {
    kind: &'static str,
    verdict: Verdict,
    pos: Pos,
    text: String,
    fixes: Vec<QueryFix>,
}

/// The limit or the missing data that prevents an explanation.
struct Obstacle(String);

type Findings = Result<Vec<Finding>, Obstacle>;

/// The series of a part.
struct Found {
    samples: Vec<VectorSample>,
    _memory: Option<Reservation>,
}

struct Search<'a> {
    inquiry: &'a Inquiry,
    query: EmptyQuery<'a>,
    queries: usize,
    depth: usize,
    kept: HashMap<(String, TimestampMs), Arc<Found>>,
}

impl Inquiry {
    /// Returns no reasons if the expression is not empty. If any reason is a fault, all are.
    pub async fn why_empty(&self, query: EmptyQuery<'_>) -> Vec<DiagnosisReason> {
        if !matches!(query.expr.value_type(), ValueType::Vector | ValueType::Matrix) {
            return Vec::new();
        }
        let mut search = Search { inquiry: self, query, queries: 0, depth: 0, kept: HashMap::new() };
        let whole = Pos { start: 0, end: query.text.len() };
        let mut findings = search.whole().await.unwrap_or_else(|obstacle| vec![obstacle.at(whole)]);
        let rank = |finding: &Finding| match finding.verdict {
            Verdict::Defect | Verdict::Absent => 2,
            Verdict::Unknown => 1,
            Verdict::Well => 0,
        };
        let worst = findings.iter().map(rank).max();
        findings.retain(|finding| Some(rank(finding)) == worst);
        let mut reasons: Vec<DiagnosisReason> = Vec::new();
        for reason in findings.into_iter().map(|finding| finding.into_reason(query.text)) {
            if reasons.len() < REASONS_MAX && reasons.iter().all(|other| other.text != reason.text) {
                reasons.push(reason);
            }
        }
        reasons
    }
}

impl Finding {
    fn new(kind: &'static str, verdict: Verdict, part: &Expr, text: String) -> Finding {
        Finding { kind, verdict, pos: part.pos, text, fixes: Vec::new() }
    }

    fn into_reason(self, query: &str) -> DiagnosisReason {
        let units = |bytes| query[..query.floor_char_boundary(bytes)].encode_utf16().count();
        DiagnosisReason {
            kind: self.kind.to_owned(),
            all_is_well: self.verdict == Verdict::Well,
            text: shortened(&self.text).into_owned(),
            code: shortened(query.get(self.pos.start..self.pos.end).unwrap_or_default()).into_owned(),
            from: units(self.pos.start),
            to: units(self.pos.end),
            fixes: self.fixes,
        }
    }
}

impl Obstacle {
    fn at(self, pos: Pos) -> Finding {
        let text = format!("The reason is unknown: {}.", self.0);
        Finding { kind: "unknown", verdict: Verdict::Unknown, pos, text, fixes: Vec::new() }
    }

    fn unexplained() -> Obstacle {
        Obstacle("this part returns nothing, although its operands have series".to_owned())
    }

    fn check_missing(missing: &[String]) -> Result<(), Obstacle> {
        missing.first().map_or(Ok(()), |first| Err(Obstacle(format!("data may be missing: {first}"))))
    }
}

impl From<EvaluateError> for Obstacle {
    fn from(error: EvaluateError) -> Obstacle {
        Obstacle(error.to_string())
    }
}

impl Found {
    fn is_empty(&self) -> bool {
        self.samples.is_empty()
    }

    fn histogram_count(&self) -> usize {
        self.samples.iter().filter(|sample| sample.histogram.is_some()).count()
    }

    fn has_only_histograms(&self) -> bool {
        self.histogram_count() == self.samples.len()
    }
}

impl Search<'_> {
    async fn whole(&mut self) -> Findings {
        let EmptyQuery { expr, text, at, .. } = self.query;
        if text.len() > TEXT_BYTES_MAX || expr.memory() > TREE_BYTES_MAX {
            return Err(Obstacle("the expression is too large".to_owned()));
        }
        let expr = self.parse(text.to_owned()).await?;
        Ok(self.why_if_empty(&expr, at).await?.unwrap_or_default())
    }

    async fn why_if_empty(&mut self, part: &Expr, at: TimestampMs) -> Result<Option<Vec<Finding>>, Obstacle> {
        Ok(if self.has_series(part, at).await? { None } else { Some(self.why(part, at).await) })
    }

    /// `part` is empty at the time `at`. Returns at least one finding.
    fn why<'s>(&'s mut self, part: &'s Expr, at: TimestampMs) -> BoxFuture<'s, Vec<Finding>> {
        Box::pin(async move {
            let part = without_parentheses(part);
            self.depth += 1;
            let findings = match &part.kind {
                _ if self.depth > DEPTH_MAX => Err(Obstacle(format!("it lies more than {DEPTH_MAX} levels deep"))),
                ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => Ok(self.why(inner, at).await),
                ExprKind::Vector(_) | ExprKind::Matrix(_) => Box::pin(self.explain_selector(part, at)).await,
                ExprKind::Subquery(subquery) => Box::pin(self.explain_subquery(part, subquery, at)).await,
                ExprKind::Aggregate(aggregate) => Box::pin(self.explain_aggregation(part, aggregate, at)).await,
                ExprKind::Call(call) => Box::pin(self.explain_call(part, call, at)).await,
                ExprKind::Binary(binary) => Box::pin(self.explain_operator(part, binary, at)).await,
                ExprKind::Number(_) | ExprKind::String(_) => Err(Obstacle::unexplained()),
            };
            self.depth -= 1;
            findings.unwrap_or_else(|obstacle| vec![obstacle.at(part.pos)])
        })
    }

    /// An empty subquery is explained at its last step.
    async fn explain_subquery(&mut self, part: &Expr, subquery: &Subquery, at: TimestampMs) -> Findings {
        let end = self.modified_time(at, subquery.at, subquery.offset.as_ref())?;
        let (range, step) = self.range_and_step(subquery)?;
        let since_step = DurationMs(end.0.rem_euclid(step.0));
        if since_step >= range {
            return Ok(vec![too_few_steps(part, range, step)]);
        }
        self.why_if_empty(&subquery.expr, end - since_step).await?.ok_or_else(Obstacle::unexplained)
    }

    async fn explain_aggregation(&mut self, part: &Expr, aggregate: &Aggregate, at: TimestampMs) -> Findings {
        use AggregateOp::{Avg, Bottomk, Max, Min, Quantile, Stddev, Stdvar, Sum, Topk};
        if let Some(findings) = self.why_if_empty(&aggregate.expr, at).await? {
            return Ok(findings);
        }
        let operand = self.series(&aggregate.expr, at).await?;
        let op = aggregate.op;
        match op {
            Min | Max | Quantile | Stddev | Stdvar | Topk | Bottomk if operand.has_only_histograms() => {
                Ok(vec![needs_floats(part, op.as_str())])
            }
            Sum | Avg if operand.histogram_count() > 0 && !operand.has_only_histograms() => {
                let text = format!("{op} cannot combine floats with histograms, and its operand has both.");
                Ok(vec![Finding::new("wrongType", Verdict::Defect, part, text)])
            }
            _ => Err(Obstacle::unexplained()),
        }
    }

    async fn explain_call(&mut self, part: &Expr, function: &Call, at: TimestampMs) -> Findings {
        let name = function.function;
        let has_series = |argument: &&Expr| matches!(argument.value_type(), ValueType::Vector | ValueType::Matrix);
        let operand = without_parentheses(function.args.iter().find(has_series).ok_or_else(Obstacle::unexplained)?);
        if matches!(name, "absent" | "absent_over_time") {
            let text = format!("All is well: {name} returns nothing, because its operand has series.");
            return Ok(vec![Finding::new("present", Verdict::Well, part, text)]);
        }
        if let Some(findings) = self.why_if_empty(operand, at).await? {
            return Ok(findings);
        }
        if NEED_TWO_SAMPLES.contains(&name) {
            let most = aggregate(AggregateOp::Max, None, call("count_over_time", plain(operand)));
            if self.series(&most, at).await?.samples.iter().all(|count| count.value < 2.0) {
                return self.explain_single_samples(operand, at).await;
            }
        }
        let found = self.series(operand, at).await?;
        let takes_buckets = matches!(name, "histogram_quantile" | "histogram_quantiles" | "histogram_fraction");
        let takes_both = matches!(name, "rate" | "irate" | "increase" | "delta" | "idelta" | "info")
            || matches!(name, "sum_over_time" | "avg_over_time");
        if !name.starts_with("histogram_") {
            let ignores_all = found.has_only_histograms() && !takes_both;
            return if ignores_all { Ok(vec![needs_floats(part, name)]) } else { Err(Obstacle::unexplained()) };
        }
        let has_buckets = takes_buckets && found.samples.iter().any(|sample| sample.labels.get("le").is_some());
        if found.histogram_count() > 0 || has_buckets {
            return Err(Obstacle::unexplained());
        }
        let text = match takes_buckets {
            true => format!("{name} needs native histograms or the label le, and its operand has neither."),
            false => format!("{name} needs native histograms, and its operand has only floats."),
        };
        let mut finding = Finding::new("wrongType", Verdict::Defect, part, text);
        if let Some(corrected) = keeping_buckets(part).filter(|_| takes_buckets) {
            finding.fixes.extend(self.replacing("Keep the label le".to_owned(), part, &corrected, at).await);
        }
        Ok(vec![finding])
    }

    /// Explains a `range_vector` in which no series has more than one sample.
    async fn explain_single_samples(&mut self, range_vector: &Expr, at: TimestampMs) -> Findings {
        let ExprKind::Subquery(subquery) = &range_vector.kind else {
            return self.explain_sparse_window(range_vector, at).await;
        };
        let (range, step) = self.range_and_step(subquery)?;
        if range.0 / 2 < step.0 {
            return Ok(vec![too_few_steps(range_vector, range, step)]);
        }
        let text = "Only one step of the subquery has a value, and two are needed.".to_owned();
        Ok(vec![Finding::new("tooFewSamples", self.absent(), range_vector, text)])
    }

    fn absent(&self) -> Verdict {
        if self.query.may_be_empty { Verdict::Well } else { Verdict::Absent }
    }

    fn range_and_step(&self, subquery: &Subquery) -> Result<(DurationMs, DurationMs), Obstacle> {
        let step = subquery.step.as_ref().map_or(Ok(self.inquiry.params.subquery_step), literal)?;
        Ok((literal(&subquery.range)?, step.max(DurationMs(1))))
    }

    /// The time at which a selector or a subquery with these modifiers ends.
    fn modified_time(
        &self,
        at: TimestampMs,
        modifier: Option<AtModifier>,
        offset: Option<&DurationExpr>,
    ) -> Result<TimestampMs, Obstacle> {
        let time = match modifier {
            None => at,
            Some(AtModifier::Timestamp(ms)) => TimestampMs(ms),
            Some(AtModifier::Start | AtModifier::End) => self.query.at,
        };
        Ok(time - offset.map_or(Ok(DurationMs::ZERO), literal)?)
    }

    /// Offers to replace `part`, if `corrected` has series.
    async fn replacing(&mut self, text: String, part: &Expr, corrected: &Expr, at: TimestampMs) -> Option<QueryFix> {
        self.has_series(corrected, at).await.ok().filter(|has_series| *has_series)?;
        self.editing(text, part.pos, &corrected.to_string()).await
    }

    /// Offers to replace a piece of the text, if the whole expression can then be evaluated.
    async fn editing(&mut self, text: String, piece: Pos, replacement: &str) -> Option<QueryFix> {
        let old = self.query.text;
        let expression = [old.get(..piece.start)?, replacement, old.get(piece.end..)?].concat();
        let expr = self.parse(expression.clone()).await.ok()?;
        self.series(&expr, self.query.at).await.ok()?;
        Some(QueryFix { text: shortened(&text).into_owned(), expression: Some(expression), time: None })
    }

    /// Offers a part that has series at the time `at`.
    fn showing(&self, text: &str, part: &Expr, at: TimestampMs) -> Option<QueryFix> {
        let Pos { start, end } = without_parentheses(part).pos;
        let expression = self.query.text.get(start..end).filter(|_| at == self.query.at)?;
        Some(QueryFix { text: text.to_owned(), expression: Some(expression.to_owned()), time: None })
    }

    /// The caller has checked the features that the expression uses, and corrections add none.
    async fn parse(&self, text: String) -> Result<Expr, Obstacle> {
        let parsed = self.inquiry.compute(move || parse_expr(text, &ParseOptions::ALL)).await?;
        parsed.map_err(|error| Obstacle(error.to_string()))
    }

    async fn has_series(&mut self, part: &Expr, at: TimestampMs) -> Result<bool, Obstacle> {
        Ok(!self.series(part, at).await?.is_empty())
    }

    /// A range vector gives the newest sample of each series, and a scalar one sample.
    async fn series(&mut self, part: &Expr, at: TimestampMs) -> Result<Arc<Found>, Obstacle> {
        let part = without_parentheses(part);
        let key = (part.to_string(), at);
        if let Some(found) = self.kept.get(&key) {
            return Ok(Arc::clone(found));
        }
        let outcome = match part.value_type() {
            ValueType::Matrix => self.run(&call("last_over_time", plain(part)), at).await?,
            _ => self.run(part, at).await?,
        };
        let samples = match outcome.result.value {
            Value::Vector { samples, .. } => samples,
            Value::Scalar { value, .. } => vec![VectorSample { labels: Default::default(), value, histogram: None }],
            Value::Matrix(_) | Value::String { .. } => Vec::new(),
        };
        if self.kept.values().map(|found| found.samples.len()).sum::<usize>() + samples.len() > KEPT_SERIES_MAX {
            return Ok(Arc::new(Found { samples, _memory: Some(outcome.memory) }));
        }
        Ok(Arc::clone(self.kept.entry(key).or_insert(Arc::new(Found { samples, _memory: None }))))
    }

    async fn run(&mut self, expr: &Expr, at: TimestampMs) -> Result<QueryOutcome, Obstacle> {
        self.count_query()?;
        let outcome = self.inquiry.query(expr, QueryParams::instant(at)).await?;
        Obstacle::check_missing(&outcome.missing.to_vec())?;
        Ok(outcome)
    }

    fn count_query(&mut self) -> Result<(), Obstacle> {
        self.queries += 1;
        if self.queries > QUERIES_MAX { Err(Obstacle(format!("it takes over {QUERIES_MAX} queries"))) } else { Ok(()) }
    }
}

fn without_parentheses(mut expr: &Expr) -> &Expr {
    while let ExprKind::Paren(inner) = &expr.kind {
        expr = inner;
    }
    expr
}

/// Removes `anchored` and `smoothed`, which only a few functions accept.
fn plain(range_vector: &Expr) -> Expr {
    let mut plain = range_vector.clone();
    if let ExprKind::Matrix(matrix) = &mut plain.kind {
        matrix.selector.edges = Edges::Plain;
    }
    plain
}

fn literal(duration: &DurationExpr) -> Result<DurationMs, Obstacle> {
    match duration {
        DurationExpr::Literal(ns) => Ok(DurationMs(ns / 1_000_000)),
        DurationExpr::Computed(_) => Err(Obstacle("this part is empty, and has a computed duration".to_owned())),
    }
}

fn needs_floats(part: &Expr, name: &str) -> Finding {
    let text = format!("{name} needs floats, and its operand has only native histograms.");
    Finding::new("wrongType", Verdict::Defect, part, text)
}

fn too_few_steps(subquery: &Expr, range: DurationMs, step: DurationMs) -> Finding {
    let text = format!("The steps of the subquery are {step} apart, so its window of {range} holds too few.");
    Finding::new("tooFewSamples", Verdict::Defect, subquery, text)
}

/// The call with `le` added to the clause `by` of its operand.
fn keeping_buckets(part: &Expr) -> Option<Expr> {
    let mut corrected = part.clone();
    let ExprKind::Call(function) = &mut corrected.kind else { return None };
    let grouping = function.args.iter_mut().find_map(|argument| match &mut argument.kind {
        ExprKind::Aggregate(aggregate) if !aggregate.grouping.without => Some(&mut aggregate.grouping),
        _ => None,
    })?;
    grouping.labels.push("le".to_owned());
    Some(corrected)
}
