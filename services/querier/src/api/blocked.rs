//! Rejects the `blocked_queries` of the tenants file. Rulers do not use the API, so no rule is blocked.

use model::{METRIC_NAME, MatchOp, Matcher};
use promql::ParseOptions;
use promql::ast::Expr;
use tenants::IncomingQuery;

use super::Api;
use super::error::{ApiError, ErrorType};
use super::form::Form;

/// Mimir's text.
const BLOCKED: &str = "the request has been blocked by the cluster administrator";

/// Rejects a query that any of the caller's tenants blocks. `expr` was parsed from `text`.
pub(crate) async fn check(api: &Api, form: &Form, text: &[u8], expr: Expr) -> Result<Expr, ApiError> {
    let file = api.evaluator.tenants().current();
    let caller = form.caller.clone();
    if caller.answerable().iter().all(|tenant| file.blocked_queries(tenant).is_empty()) {
        return Ok(expr);
    }
    let text = String::from_utf8_lossy(text).into_owned();
    let origin = form.origin.clone();
    // Hundreds of patterns over a long text are too slow for a thread that serves sockets.
    let compare = move || {
        let printed = &expr.to_string();
        let query = IncomingQuery {
            text: &text,
            printed,
            dashboard: origin.dashboard.as_deref(),
            panel: origin.panel.as_deref(),
        };
        let mut entries = caller.answerable().iter().flat_map(|tenant| file.blocked_queries(tenant));
        match entries.find(|entry| entry.matches(query)).map(|entry| entry.reason.as_str()) {
            None => Ok(expr),
            Some("") => Err(ApiError::new(ErrorType::BadData, BLOCKED)),
            Some(reason) => Err(ApiError::new(ErrorType::BadData, format!("{BLOCKED}: {reason}"))),
        }
    };
    api.parse(&form.caller, compare).await?.inspect_err(|_| _ = api.metrics.blocked_queries.inc())
}

/// Like [`check`], for a selector, which the list of slow queries shows like a query.
pub(crate) async fn check_selector(api: &Api, form: &Form, text: &[u8]) -> Result<(), ApiError> {
    let owned = text.to_vec();
    if let Ok(expr) = api.parse(&form.caller, move || promql::parse_expr(&owned, &ParseOptions::ALL)).await? {
        check(api, form, text, expr).await?;
    }
    Ok(())
}

/// Rejects a blocked remote read query. It is compared as `{__name__="up",job="a"}`, like Mimir, and as `up{job="a"}`.
pub(crate) async fn check_matchers(api: &Api, form: &Form, matchers: &[Matcher]) -> Result<(), ApiError> {
    let file = api.evaluator.tenants().current();
    if form.caller.answerable().iter().all(|tenant| file.blocked_queries(tenant).is_empty()) {
        return Ok(());
    }
    check_selector(api, form, deletions::selector(matchers).as_bytes()).await?;
    let is_name = |matcher: &Matcher| matcher.name() == METRIC_NAME && matcher.op() == MatchOp::Equal;
    let Some(index) = matchers.iter().position(is_name) else { return Ok(()) };
    let mut others = matchers.to_vec();
    let name = others.remove(index);
    check_selector(api, form, format!("{}{}", name.value(), deletions::selector(&others)).as_bytes()).await
}
