//! The endpoint `explain`, which Prometheus does not have: what each part of an expression returns, and what it costs.
//!
//! Each part is evaluated separately, as an instant query. So the time of a part includes that of its operands.
//! The whole query then runs once more, to show which node does what (`execution.rs`). An empty expression
//! gets its reasons.

mod execution;

use std::collections::BTreeSet;
use std::sync::Arc;

use evaluator::{EmptyQuery, QueryOutcome};
use futures::future::BoxFuture;
use json::put_tree;
use model::TimestampMs;
use promql::ast::{Call, Edges, Expr, ExprKind, Pos};
use promql_engine::{QueryParams, Value};
use serde_json::json;
use storage::{LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, SelectionSources};
use tokio::time::Instant;

use super::error::ApiError;
use super::form::Form;
use super::global::RequestView;
use super::query_limits::QueryLimits;
use super::response::{ApiResponse, ApiResult};

use super::{Api, params, query, reasons};

/// Maximum number of parts in an expression. Each part costs a query.
const PARTS_MAX: usize = 100;

pub(crate) async fn explain(api: &Api, form: &Form) -> ApiResult {
    let time = params::optional_time(form, "time")?.map(|t| TimestampMs(t.millis()));
    let has_range = ["start", "end", "step"].into_iter().any(|name| !form.get(name).is_empty());
    let range = has_range.then(|| query::range_params(api, form)).transpose()?;
    let at = time.or(range.as_ref().map(|range| range.end)).unwrap_or_else(process::clock::now);
    let deadline = Instant::now() + params::timeout(form, api.options.query_timeout)?;
    let expr = query::parse_query(api, form).await?;
    let whole = range.unwrap_or_else(|| QueryParams::instant(at));
    let params = query::query_params(api, form, whole.clone())?;
    QueryLimits::new(api, &form.caller).check_selectors(api, &form.caller, &expr, &params).await?;
    match form.get("only") {
        b"" => {}
        b"reasons" => {
            let data = json!({ "reasons": why_empty(api, form, &expr, at, deadline).await? });
            return Ok(ApiResponse::data(|out| put_tree(out, &data)));
        }
        _ => return Err(ApiError::parameter("only", "expected reasons")),
    }
    let parts = parts_of(&expr);
    if parts.len() > PARTS_MAX {
        return Err(ApiError::bad_data(format!("the expression has more than {PARTS_MAX} parts")));
    }
    let text = form.get("query");
    let mut explained = Vec::with_capacity(parts.len());
    let mut warnings = Vec::new();
    for part in parts {
        let view = RequestView::from_form(api, form)?;
        let sources = SelectionSources::new();
        let store = Arc::new(CountingStore { store: view.store().clone(), sources: sources.clone() });
        let params = query::query_params(api, form, QueryParams::instant(at))?;
        let timeout = deadline.saturating_duration_since(Instant::now());
        let evaluated =
            view.evaluator(&api.evaluator).over(store).evaluate(view.tenant(), &part.query(), params, timeout).await?;
        if explained.is_empty() {
            warnings = evaluated.warnings();
        }
        explained.push(part.as_json(text, &evaluated, &sources));
    }
    let (mut data, of_whole) = execution::execution(api, form, &expr, whole, deadline).await?;
    let is_empty = explained.first().is_some_and(|whole| whole["series"] == 0);
    data["reasons"] = if is_empty { why_empty(api, form, &expr, at, deadline).await? } else { json!([]) };
    data["parts"] = explained.into();
    let warnings = if has_range { of_whole } else { warnings };
    Ok(ApiResponse::with_warnings(warnings, |out| put_tree(out, &data)))
}

async fn why_empty(
    api: &Api,
    form: &Form,
    expr: &Expr,
    at: TimestampMs,
    deadline: Instant,
) -> Result<serde_json::Value, ApiError> {
    let view = RequestView::from_form(api, form)?;
    let inquiry = reasons::inquiry(api, form, &view, &view.evaluator(&query::evaluator(api, form)?), deadline)?;
    let text = String::from_utf8_lossy(form.get("query"));
    let names = if text.contains("alertname") { alert_names(api, form, deadline).await } else { None };
    let names = names.unwrap_or_default();
    let query = EmptyQuery { expr, text: &text, at, may_be_empty: false, alert_names: &names };
    Ok(reasons::as_json(&inquiry.why_empty(query).await))
}

/// The names of the caller's alerting rules. `None` unless all rulers respond.
async fn alert_names(api: &Api, form: &Form, deadline: Instant) -> Option<Vec<String>> {
    let wanted = role_api::RuleFilter::alerting_rules();
    let status = api.sources.rules.as_ref()?.status(form.caller.tenants(), wanted, api.reply_limits(&form.caller));
    let status = tokio::time::timeout_at(deadline, status).await.ok().filter(|status| status.warnings.is_empty())?;
    let rules = status.value.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
    let names = BTreeSet::from_iter(rules.filter(|rule| rule.alerting.is_some()).map(|rule| &rule.name));
    Some(names.into_iter().cloned().collect())
}

/// A store that counts the series that each node returns.
struct CountingStore {
    store: Arc<dyn Queryable>,
    sources: SelectionSources,
}

impl Queryable for CountingStore {
    fn select(&self, request: SelectRequest) -> Selection {
        self.store.select(SelectRequest { sources: Some(self.sources.clone()), ..request })
    }

    fn depends_on_function(&self, tenant: &model::TenantId) -> bool {
        self.store.depends_on_function(tenant)
    }

    fn cut(&self) -> Option<storage::WriteCut> {
        self.store.cut()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_names(query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.store.label_values(name, query)
    }
}

/// A part of an expression.
struct Part<'e> {
    expr: &'e Expr,
    depth: usize,
    kind: Kind,
}

#[derive(Clone, Copy, PartialEq)]
enum Kind {
    Aggregation,
    Binary,
    Call,
    Selector,
    Subquery,
    Unary,
}

/// The parts of an expression, each before its operands. Parentheses, numbers and strings do not count.
fn parts_of(expr: &Expr) -> Vec<Part<'_>> {
    let mut parts = Vec::new();
    add_parts(expr, 0, &mut parts);
    parts
}

fn add_parts<'e>(expr: &'e Expr, depth: usize, parts: &mut Vec<Part<'e>>) {
    let (kind, children): (Kind, Vec<&'e Expr>) = match &expr.kind {
        ExprKind::Number(_) | ExprKind::String(_) => return,
        ExprKind::Paren(inner) => return add_parts(inner, depth, parts),
        ExprKind::Aggregate(a) => (Kind::Aggregation, a.param.as_deref().into_iter().chain([&*a.expr]).collect()),
        ExprKind::Binary(b) => (Kind::Binary, vec![&b.lhs, &b.rhs]),
        ExprKind::Call(call) => (Kind::Call, call.args.iter().collect()),
        ExprKind::Matrix(_) | ExprKind::Vector(_) => (Kind::Selector, Vec::new()),
        ExprKind::Subquery(subquery) => (Kind::Subquery, vec![&subquery.expr]),
        ExprKind::Unary(_, inner) => (Kind::Unary, vec![inner]),
    };
    parts.push(Part { expr, depth, kind });
    children.into_iter().for_each(|child| add_parts(child, depth + 1, parts));
}

impl Part<'_> {
    /// The expression to evaluate for this part. A range vector is no valid query result, so its series are counted by
    /// their newest sample.
    fn query(&self) -> Expr {
        let mut range = self.expr.clone();
        match &mut range.kind {
            // Only a few functions accept `anchored` and `smoothed`.
            ExprKind::Matrix(matrix) => matrix.selector.edges = Edges::Plain,
            ExprKind::Subquery(_) => {}
            _ => return range,
        }
        let pos = range.pos;
        Expr { kind: ExprKind::Call(Call { function: "last_over_time", args: vec![range] }), pos }
    }

    fn as_json(&self, text: &[u8], evaluated: &QueryOutcome, sources: &SelectionSources) -> serde_json::Value {
        let Pos { start, end } = self.expr.pos;
        let series = match &evaluated.result.value {
            Value::Vector { samples, .. } => samples.len(),
            Value::Matrix(series) => series.len(),
            Value::Scalar { .. } | Value::String { .. } => 1,
        };
        let mut part = json!({
            "from": utf16_units(text, start),
            "to": utf16_units(text, end),
            "depth": self.depth,
            "kind": self.kind.as_str(),
            "series": series,
            "samples": evaluated.result.stats.samples_read,
            "seconds": (evaluated.timings.preparation + evaluated.timings.evaluation).as_secs_f64(),
        });
        let counts = sources.counts();
        if self.kind == Kind::Selector && !counts.is_empty() {
            let nodes = counts.iter().map(|(name, node)| {
                let seconds = node.duration.as_secs_f64();
                json!({ "name": name, "series": node.series, "samples": node.samples, "seconds": seconds })
            });
            part["nodes"] = nodes.collect();
        }
        part
    }
}

impl Kind {
    fn as_str(self) -> &'static str {
        match self {
            Kind::Aggregation => "aggregation",
            Kind::Binary => "binary",
            Kind::Call => "call",
            Kind::Selector => "selector",
            Kind::Subquery => "subquery",
            Kind::Unary => "unary",
        }
    }
}

/// JavaScript counts string positions in UTF-16 units.
fn utf16_units(text: &[u8], bytes: usize) -> usize {
    String::from_utf8_lossy(&text[..bytes.min(text.len())]).encode_utf16().count()
}
