//! `/api/v1/alerts/episodes`: when alerts have fired.
//!
//! It reads every sample of `ALERTS`. A range query looks only at its steps, and misses what fires between them.

use std::cmp::Reverse;

use futures::StreamExt;
use json::{put_labels, put_text};
use model::{DurationMs, Labels, METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs, date};
use storage::{SelectRequest, Series, Shard, WantedLabels, WantedSamples};

use super::answer::ApiResult;
use super::error::ApiError;
use super::form::Form;
use super::global::View;
use super::query::TRUNCATED;
use super::{Api, held, params};

const DEFAULT_RANGE: DurationMs = DurationMs::mins(7 * 24 * 60);
const DEFAULT_LIMIT: usize = 1000;
const STATE: &str = "alertstate";

/// A time in which one alert has fired without a pause.
struct Episode {
    labels: Labels,
    start: TimestampMs,
    /// `None` if the alert fires at the end of the range.
    end: Option<TimestampMs>,
}

/// Finds the newest episodes in a range.
#[derive(Clone, Copy)]
struct Finder {
    range: TimeRange,
    /// A longer time without a sample ends an episode.
    lookback: DurationMs,
    /// One more than is returned, to know whether there are more.
    count_max: usize,
}

pub(crate) async fn episodes(api: &Api, form: &Form) -> ApiResult {
    let time = |name| Ok::<_, ApiError>(params::optional_time(form, name)?.map(|time| TimestampMs(time.millis())));
    let end = time("end")?.unwrap_or_else(process::clock::now);
    let start = time("start")?.unwrap_or(end - DEFAULT_RANGE);
    if end < start {
        return Err(ApiError::parameter("end", "end timestamp must not be before start time"));
    }
    let limit = params::limit(form)?.unwrap_or(DEFAULT_LIMIT);
    let finder = Finder {
        range: TimeRange::new(start, end + DurationMs(1)),
        lookback: params::lookback(form)?.unwrap_or(api.options.lookback),
        count_max: limit.saturating_add(1),
    };
    let name = String::from_utf8_lossy(form.get("name"));
    let wanted = [(METRIC_NAME, "ALERTS"), (STATE, "firing"), ("alertname", &*name)];
    let matchers = wanted.into_iter().filter(|(_, value)| !value.is_empty());
    let view = View::of(api, form)?;
    let mut batches = view.store().select(SelectRequest {
        tenant: view.tenant().clone(),
        range: finder.range,
        matchers: matchers
            .map(|(name, value)| Matcher::new(name, MatchOp::Equal, value).expect("no pattern"))
            .collect(),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: api.evaluator.limits().series_max,
        deadline: None,
        sources: None,
    });
    let memory = api.reservation(&form.caller);
    let mut found = Vec::new();
    while let Some(batch) = batches.next().await {
        let batch = batch?;
        let memory = memory.clone();
        let add = move || {
            for series in batch {
                finder.add(series, &mut found).map_err(|e| ApiError::internal(format!("decode chunk: {e}")))?;
            }
            memory.grow_to(found.iter().map(|episode| held::labels_bytes(&episode.labels)).sum())?;
            Ok::<_, ApiError>(found)
        };
        found = api.compute(add).await??;
    }
    let mut warnings = batches.missing();
    view.check(&warnings)?;
    let write = move || {
        finder.keep_newest(&mut found);
        if found.len() > limit {
            found.truncate(limit);
            warnings.push(TRUNCATED.to_owned());
        }
        held::list(&found, &warnings, memory, put_episode)
    };
    api.compute(write).await?
}

impl Finder {
    fn add(self, series: Series, found: &mut Vec<Episode>) -> Result<(), storage::SelectError> {
        let labels = series.labels.without(&[METRIC_NAME, STATE]);
        let mut push = |start, end| {
            found.push(Episode { labels: labels.clone(), start, end });
            if found.len() / 2 > self.count_max {
                self.keep_newest(found);
            }
        };
        // The first and the last sample of the current episode.
        let mut current: Option<(TimestampMs, TimestampMs)> = None;
        for chunk in storage::chunks::disjoint(series.chunks, &|_| Ok(()))? {
            for (at, value) in storage::chunks::decode(&chunk)? {
                let at = TimestampMs(at);
                if !self.range.contains(at) {
                    continue;
                }
                if let Some((start, last)) = current.take_if(|(_, last)| at - *last > self.lookback) {
                    push(start, Some(last));
                }
                if !value.is_stale() {
                    current = Some((current.map_or(at, |(start, _)| start), at));
                } else if let Some((start, _)) = current.take() {
                    push(start, Some(at));
                }
            }
        }
        if let Some((start, last)) = current {
            push(start, (self.range.maxt - last > self.lookback).then_some(last));
        }
        Ok(())
    }

    fn keep_newest(self, found: &mut Vec<Episode>) {
        found.sort_unstable_by(|a, b| (Reverse(a.start), &a.labels).cmp(&(Reverse(b.start), &b.labels)));
        found.truncate(self.count_max);
    }
}

fn put_episode(out: &mut Vec<u8>, episode: &Episode) {
    out.extend_from_slice(b"{\"labels\":");
    put_labels(out, &episode.labels);
    out.extend_from_slice(b",\"startsAt\":");
    put_text(out, &date::format(episode.start));
    out.extend_from_slice(b",\"endsAt\":");
    match episode.end {
        Some(end) => put_text(out, &date::format(end)),
        None => out.extend_from_slice(b"null"),
    }
    out.push(b'}');
}
