//! Decides which requests go through the result cache, and use summaries.

use axum::http::{HeaderMap, header};
use evaluator::result_cache::{CacheQuery, Reuse};
use evaluator::{EvaluateError, Evaluator, QueryOutcome};

use super::Api;
use super::form::Form;

/// Whether a request has `Cache-Control: no-store`.
pub(crate) fn has_no_store(headers: &HeaderMap) -> bool {
    let values = headers.get_all(header::CACHE_CONTROL).iter().filter_map(|value| value.to_str().ok());
    values.flat_map(|value| value.split(',')).any(|directive| directive.trim().eq_ignore_ascii_case("no-store"))
}

/// Evaluates a query, with cached steps if the request allows that.
pub(crate) async fn evaluate(
    api: &Api,
    form: &Form,
    evaluator: &Evaluator,
    query: CacheQuery<'_>,
) -> Result<(QueryOutcome, Reuse), EvaluateError> {
    // Statistics count all steps, and the other two change how series are read.
    let is_switched_off = |name| matches!(form.get(name).first(), Some(b'0' | b'f' | b'F'));
    // A cached result belongs to one tenant.
    let is_unwanted = form.no_store || form.caller.is_cross_tenant();
    if is_unwanted || !form.get("stats").is_empty() || is_switched_off("pushdown") || is_switched_off("dedup") {
        let CacheQuery { tenant, expr, params, timeout } = query;
        let evaluator = evaluator.without_summaries();
        return Ok((evaluator.evaluate(tenant, expr, params, timeout).await?, Reuse::Bypassed));
    }
    api.cache.evaluate(evaluator, query).await
}
