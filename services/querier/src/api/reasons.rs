//! Why an expression is empty, for `explain`, previews and the list of rules.

use evaluator::{Evaluator, Inquiry};
use model::{DurationMs, TimestampMs};
use promql_engine::QueryParams;
use rules::{DiagnosisReason, QueryFix};
use serde_json::{Value, json};
use tokio::time::Instant;

use super::error::ApiError;
use super::form::Form;
use super::global::RequestView;
use super::{Api, query};

/// The JSON of a reason or a fix without its texts.
const ITEM_BYTES: usize = 100;

/// Queries with the tenants, limits and parameters of the request. `evaluator` is one of the view.
pub(super) fn inquiry(
    api: &Api,
    form: &Form,
    view: &RequestView,
    evaluator: &Evaluator,
    deadline: Instant,
) -> Result<Inquiry, ApiError> {
    let params = query::query_params(api, form, QueryParams::instant(TimestampMs(0)))?;
    Ok(Inquiry::new(evaluator, view.tenant(), params, deadline))
}

pub(super) fn as_json(reasons: &[DiagnosisReason]) -> Value {
    let of_fix = |QueryFix { text, expression, time }: &QueryFix| match time {
        Some(time) => json!({"text": text, "time": DurationMs(time.0).as_secs_f64()}),
        None => json!({"text": text, "expression": expression}),
    };
    let of_reason = |DiagnosisReason { kind, all_is_well, text, code, from, to, fixes }: &DiagnosisReason| {
        let fixes: Vec<Value> = fixes.iter().map(of_fix).collect();
        json!({"kind": kind, "allIsWell": all_is_well, "text": text, "code": code, "from": from, "to": to, "fixes": fixes})
    };
    reasons.iter().map(of_reason).collect()
}

pub(super) fn json_bytes(reasons: &[DiagnosisReason]) -> usize {
    let of_fix = |fix: &QueryFix| ITEM_BYTES + fix.text.len() + fix.expression.as_ref().map_or(0, String::len);
    let of_reason = |reason: &DiagnosisReason| {
        ITEM_BYTES + reason.text.len() + reason.code.len() + reason.fixes.iter().map(of_fix).sum::<usize>()
    };
    reasons.iter().map(of_reason).sum()
}
