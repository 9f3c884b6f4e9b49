//! `/api/v1/changes`: the metrics of a selector that behave differently in a range than before it.

use std::collections::BTreeMap;

use evaluator::{ChangeKind, ChangesQuery, MetricChange, QueryProgress};
use json::{put_labels, put_list, put_number, put_points, put_text, put_texts, put_timestamp, put_uint};
use model::{DurationMs, TimestampMs};
use promql_engine::QueryError;
use tokio::time::Instant;

use super::error::{ApiError, ErrorType};
use super::form::Form;
use super::global::RequestView;
use super::queries::Execution;
use super::query::TRUNCATED;
use super::query_limits::QueryLimits;
use super::response::ApiResult;
use super::rules::put_member;
use super::{Api, across, blocked, held, params, query, reasons};

const DEFAULT_RANGE: DurationMs = DurationMs::mins(15);
const RANGE_MAX: DurationMs = DurationMs::hours(31 * 24);
const DEFAULT_LIMIT: usize = 20;
/// Maximum size of the selector. Each query has a copy of the matchers.
const SELECTOR_BYTES_MAX: usize = 4 << 10;
const RELATED_MAX: usize = 100;
/// The JSON of a row without its texts.
const ROW_BYTES: usize = 3000;

pub(crate) async fn changes(api: &Api, form: &Form) -> ApiResult {
    let deadline = Instant::now() + params::timeout(form, api.options.query_timeout)?;
    let limit = params::limit(form)?.unwrap_or(DEFAULT_LIMIT);
    let (start, end) = range(form)?;
    let limits = QueryLimits::new(api, &form.caller);
    limits.check_length(end - start)?;
    let text = form.get("match[]");
    if form.all("match[]").count() != 1 || text.len() > SELECTOR_BYTES_MAX {
        let problem = format!("expected one selector of at most {SELECTOR_BYTES_MAX} bytes");
        return Err(ApiError::parameter("match[]", problem));
    }
    // Check before parsing the matchers, so that the regular expressions are not held twice.
    blocked::check_selector(api, form, text).await?;
    let matchers = params::matcher_sets(api, form, |problem| ApiError::parameter("match[]", problem)).await?.remove(0);
    let view = RequestView::from_form(api, form)?;
    let progress = QueryProgress::default();
    let evaluator = view.evaluator(&query::evaluator(api, form)?).counting(progress.clone());
    let inquiry = reasons::inquiry(api, form, &view, &evaluator, deadline)?;
    let find = async {
        let metadata = match &api.sources.metadata {
            Some(source) => across::metadata(api, &form.caller, &**source, None, &storage::Missing::new()).await,
            None => BTreeMap::new(),
        };
        inquiry.changes(ChangesQuery { matchers, start, end, metadata }).await
    };
    let execution = Execution { range: end - start, step: DurationMs::ZERO, origin: form.origin.clone() };
    let text = String::from_utf8_lossy(text);
    // Cancel-safe because it only reads.
    let found =
        tokio::time::timeout_at(deadline, api.queries.run(&form.caller, &text, execution, progress, find)).await;
    let found =
        found.map_err(|_| ApiError::new(ErrorType::Timeout, "the comparison timed out: narrow the selector"))?;
    let found = found.ok_or(QueryError::Canceled)??;
    let mut warnings = view.check(&found.missing)?;
    warnings.extend(found.warnings.into_iter().map(|warning| limits.naming_key_in_warning(warning)));
    let mut rows = found.rows;
    if rows.len() > limit {
        rows.truncate(limit);
        warnings.push(TRUNCATED.to_owned());
    }
    let bytes = rows.iter().map(|row| ROW_BYTES + row.text.len() + 2 * row.expression.len()).sum();
    held::estimated(api, &form.caller, bytes, warnings, move |out| put_list(out, b"[]", &rows, put_change)).await
}

fn range(form: &Form) -> Result<(TimestampMs, TimestampMs), ApiError> {
    let time = |name| Ok::<_, ApiError>(params::optional_time(form, name)?.map(|time| TimestampMs(time.millis())));
    // In the future all series have ended.
    let now = process::clock::now();
    let end = time("end")?.map_or(now, |end| end.min(now));
    let start = time("start")?.unwrap_or(end - DEFAULT_RANGE);
    if end.0 < 0 {
        return Err(ApiError::parameter("end", "the time must be after 1970"));
    }
    if start >= end || end - start > RANGE_MAX {
        return Err(ApiError::parameter(
            "start",
            format!("it must be in the past, and up to {RANGE_MAX} before the end"),
        ));
    }
    Ok((start, end))
}

fn put_change(out: &mut Vec<u8>, change: &MetricChange) {
    out.extend_from_slice(b"{\"metric\":");
    put_text(out, &change.metric);
    put_member(out, "kind", change.kind.as_str());
    if let ChangeKind::Relabelled { label, from, to } = &change.kind {
        put_member(out, "label", label);
        put_member(out, "from", from);
        put_member(out, "to", to);
    }
    put_member(out, "of", change.of);
    out.extend_from_slice(b",\"score\":");
    put_number(out, (change.score * 1000.0).round() / 1000.0);
    out.extend_from_slice(b",\"before\":");
    put_number(out, change.before);
    out.extend_from_slice(b",\"after\":");
    put_number(out, change.after);
    out.extend_from_slice(b",\"at\":");
    put_timestamp(out, change.at);
    put_member(out, "text", &change.text);
    out.extend_from_slice(b",\"labels\":");
    put_labels(out, &change.labels);
    out.extend_from_slice(b",\"series\":");
    put_uint(out, change.series as u64);
    put_member(out, "expression", &change.expression);
    out.extend_from_slice(b",\"values\":");
    put_points(out, change.points.iter().copied());
    out.extend_from_slice(b",\"related\":");
    put_texts(out, change.related.iter().take(RELATED_MAX));
    out.extend_from_slice(b",\"relatedCount\":");
    put_uint(out, change.related.len() as u64);
    out.push(b'}');
}
