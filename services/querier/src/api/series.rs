//! The endpoints `series`, `labels` and `label/<name>/values`.

use std::pin::pin;

use futures::StreamExt;
use json::{put_labels, put_text};
use model::{Labels, Matcher, TimeRange};
use promql::numbers::ApiTime;
use promql_engine::Reservation;
use storage::{LabelQuery, Missing, SelectRequest, Shard, WantedLabels, WantedSamples};

use super::Api;
use super::error::ApiError;
use super::form::Form;
use super::global::RequestView;
use super::held;
use super::params;
use super::query::TRUNCATED;
use super::response::ApiResult;
use super::selectors::select_each;

/// A list up to this size in memory is sorted and written on the calling thread.
const INLINE_LIST_BYTES_MAX: u64 = 256 << 10;

pub(crate) async fn series(api: &Api, form: &Form) -> ApiResult {
    if let Some(problem) = form.problem() {
        return Err(ApiError::bad_data(format!("error parsing form values: {problem}")));
    }
    if form.all("match[]").next().is_none() {
        return Err(ApiError::bad_data("no match[] parameter provided"));
    }
    let limit = params::limit(form)?;
    let (start, end) = params::start_and_end(form)?;
    let sets = params::matcher_sets(api, form, |problem| ApiError::parameter("match[]", problem)).await?;
    let mut found = SelectedSeries { series: Vec::new(), bytes: 0, memory: api.reservation(&form.caller) };
    let view = RequestView::from_form(api, form)?;
    let missing = Missing::new();
    let range = params::range(start, end);
    super::usage::record_lookup(api, form, &sets, range);
    // One more than the limit, to know whether there are more.
    let most = limit.map_or(usize::MAX, |limit| limit.saturating_add(1));
    let truncation = if sets.len() == 1 { Truncation::Any(most) } else { Truncation::First(most) };
    if range.mint < range.maxt {
        select(api, &view, sets, range, truncation, &mut found, &missing).await?;
    }
    let mut warnings = view.check(&missing)?;
    let SelectedSeries { series: mut found, bytes, memory } = found;
    let sort = move || {
        memory.keep(bytes)?;
        model::sort_by_labels(&mut found, |labels| labels);
        found.dedup();
        let truncated = limit.is_some_and(|limit| found.len() > limit);
        found.truncate(limit.unwrap_or(usize::MAX));
        if truncated {
            warnings.push(TRUNCATED.to_owned());
        }
        held::list(&found, &warnings, memory, put_labels)
    };
    write_list(api, bytes, sort).await
}

async fn write_list(api: &Api, bytes: u64, write: impl FnOnce() -> ApiResult + Send + 'static) -> ApiResult {
    if bytes <= INLINE_LIST_BYTES_MAX { write() } else { api.compute(write).await? }
}

/// The series that were selected so far.
struct SelectedSeries {
    series: Vec<Labels>,
    bytes: u64,
    memory: Reservation,
}

impl SelectedSeries {
    fn truncate(&mut self, len: usize) {
        self.series.truncate(len);
        self.bytes = self.series.iter().map(held::labels_bytes).sum();
    }
}

/// Which series to return if there are more than the limit.
#[derive(Clone, Copy)]
enum Truncation {
    /// Any series: the first that storage returns.
    Any(usize),
    /// The first series in the order of labels. Prometheus returns these when it merges the results of several
    /// selectors.
    First(usize),
}

/// Adds the labels of the selected series to `found`, and what could not be read to `missing`.
async fn select(
    api: &Api,
    view: &RequestView,
    sets: Vec<Vec<Matcher>>,
    range: TimeRange,
    truncation: Truncation,
    found: &mut SelectedSeries,
    missing: &Missing,
) -> Result<(), ApiError> {
    let request = |matchers| SelectRequest {
        tenant: view.tenant().clone(),
        range,
        matchers,
        shard: Shard::ALL,
        samples: WantedSamples::None,
        labels: WantedLabels::All,
        series_max: api.evaluator.limits().series_max,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let mut batches = pin!(select_each(api, view, sets.into_iter().map(request), missing));
    while let Some(batch) = batches.next().await {
        for series in batch? {
            found.bytes += held::labels_bytes(&series.labels);
            found.series.push(series.labels);
        }
        found.memory.grow_to(found.bytes)?;
        match truncation {
            Truncation::Any(most) if found.series.len() >= most => {
                found.truncate(most);
                break;
            }
            // Sort from time to time, so that at most twice as many series as needed are in memory.
            Truncation::First(most) if found.series.len() / 2 > most => {
                found.series.sort_unstable();
                found.series.dedup();
                found.truncate(most);
            }
            Truncation::Any(_) | Truncation::First(_) => {}
        }
    }
    Ok(())
}

/// The endpoint `labels`.
pub(crate) async fn names(api: &Api, form: &Form) -> ApiResult {
    let limit = params::limit(form)?;
    let query = label_query(api, form, limit).await?;
    let view = RequestView::from_form(api, form)?;
    let found = view.store().label_names(query).await?;
    texts(api, form, found.values, view.check(&found.missing)?, limit).await
}

/// The endpoint `label/<name>/values`.
pub(crate) async fn values(api: &Api, form: &Form) -> ApiResult {
    // The path is `/api/v1/label/<name>/values`.
    let written = form.path().split('/').nth(4).unwrap_or("");
    let decoded = model::percent::unescape(written.as_bytes()).unwrap_or_else(|_| written.as_bytes().to_vec());
    let rejected = |name: &[u8]| ApiError::bad_data(format!("invalid label name: {}", promql::quoted(name)));
    let Ok(name) = std::str::from_utf8(&decoded) else { return Err(rejected(&decoded)) };
    let name = params::unescape_label_name(name);
    if name.is_empty() {
        return Err(rejected(b""));
    }
    let limit = params::limit(form)?;
    let query = label_query(api, form, limit).await?;
    let view = RequestView::from_form(api, form)?;
    let found = view.store().label_values(&name, query).await?;
    texts(api, form, found.values, view.check(&found.missing)?, limit).await
}

async fn label_query(api: &Api, form: &Form, limit: Option<usize>) -> Result<LabelQuery, ApiError> {
    let (start, end) = params::start_and_end(form)?;
    let matcher_sets = params::matcher_sets(api, form, ApiError::bad_data).await?;
    let range = normalized_range(start, end);
    super::usage::record_lookup(api, form, &matcher_sets, range);
    // One more than the limit, to know whether there are more.
    let limit = limit.map(|limit| limit.saturating_add(1));
    Ok(LabelQuery { tenant: form.caller.account().clone(), range, matcher_sets, limit })
}

/// Prometheus only checks whether two ranges overlap here. So a range that ends before it starts counts as its reverse.
fn normalized_range(start: ApiTime, end: ApiTime) -> TimeRange {
    if end.millis() < start.millis() { params::range(end, start) } else { params::range(start, end) }
}

async fn texts(
    api: &Api,
    form: &Form,
    mut values: Vec<String>,
    mut warnings: Vec<String>,
    limit: Option<usize>,
) -> ApiResult {
    if let Some(limit) = limit.filter(|limit| values.len() > *limit) {
        values.truncate(limit);
        warnings.push(TRUNCATED.to_owned());
    }
    let memory = api.reservation(&form.caller);
    let bytes = values.iter().map(|value| held::text_bytes(value)).sum();
    memory.keep(bytes)?;
    write_list(api, bytes, move || held::list(values.iter().map(String::as_str), &warnings, memory, put_text)).await
}
