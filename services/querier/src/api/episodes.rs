//! `/api/v1/episodes`: when alerts have fired.
//!
//! It reads every sample of `ALERTS`. A range query looks only at its steps, and misses what fires between them.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use futures::StreamExt;
use json::{put_labels, put_text};
use model::{DurationMs, Labels, METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs, date};
use promql_engine::Reservation;
use storage::{Missing, SelectRequest, Series, Shard, WantedLabels, WantedSamples};

use super::error::ApiError;
use super::form::Form;
use super::global::RequestView;
use super::query::TRUNCATED;
use super::response::ApiResult;
use super::{Api, held, params, raw};

const DEFAULT_RANGE: DurationMs = DurationMs::mins(7 * 24 * 60);
const DEFAULT_LIMIT: usize = 1000;
const STATE: &str = "alertstate";
/// Maximum size of the parameter `labels`. Bounds the memory of parsing.
const LABELS_BYTES_MAX: usize = 64 << 10;

/// Distinguishes the alerts of one rule from those of other rules with the same name. Alert series have only their
/// labels for that.
#[derive(Default)]
struct RuleFilter {
    /// The labels of the rule that are no templates.
    own: BTreeMap<String, String>,
    /// The constant labels of the loaded rules that have the labels of `own` and more. Alerts that have them belong to
    /// those rules.
    narrower: Vec<BTreeMap<String, String>>,
}

/// A time in which one alert has fired without a pause.
struct Episode {
    labels: Labels,
    start: TimestampMs,
    /// `None` if the alert fires at the end of the range.
    end: Option<TimestampMs>,
}

/// The episodes that were found so far. Each is reserved before it is added.
struct Episodes {
    list: Vec<Episode>,
    bytes: u64,
    memory: Reservation,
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
    let (rule, warnings) = RuleFilter::from_form(api, form, &name).await?;
    let view = RequestView::from_form(api, form)?;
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
        narrowed_by: Vec::new(),
        cut: None,
    });
    let mut found = Episodes { list: Vec::new(), bytes: 0, memory: api.reservation(&form.caller) };
    while let Some(batch) = batches.next().await {
        let mut batch = batch?;
        batch.retain(|series| rule.has_made(&series.labels));
        let add = move || batch.into_iter().try_for_each(|series| finder.add(series, &mut found)).map(|()| found);
        found = api.compute(add).await??;
    }
    let missing = Missing::new();
    batches.copy_missing(&missing);
    // These name the rulers that did not respond.
    warnings.iter().for_each(|warning| missing.add_permanent(warning.clone()));
    let mut warnings = view.check(&missing)?;
    let write = move || {
        if found.list.len() > limit {
            warnings.push(TRUNCATED.to_owned());
        }
        found.keep_newest(limit);
        found.memory.keep(found.bytes)?;
        held::list(&found.list, &warnings, found.memory, put_episode)
    };
    api.compute(write).await?
}

impl RuleFilter {
    /// Also returns the warnings of the list of rules.
    async fn from_form(api: &Api, form: &Form, name: &str) -> Result<(RuleFilter, Vec<String>), ApiError> {
        let text = form.get("labels");
        if text.is_empty() {
            return Ok(Default::default());
        }
        if text.len() > LABELS_BYTES_MAX {
            return Err(ApiError::parameter("labels", format!("it has more than {LABELS_BYTES_MAX} bytes")));
        }
        let rejected = |_| ApiError::parameter("labels", "expected the labels of a rule as a JSON object");
        let own = constants(&serde_json::from_slice(text).map_err(rejected)?);
        // The rules of one tenant say nothing about the alerts of another.
        let (Some(source), tenants @ [_]) = (&api.sources.rules, form.caller.tenants()) else {
            return Ok((RuleFilter { own, narrower: Vec::new() }, Vec::new()));
        };
        let wanted =
            role_api::RuleFilter { rule_names: vec![name.to_owned()], ..role_api::RuleFilter::alerting_rules() };
        let limits = api.reply_limits(&form.caller);
        let status = source.status(tenants, wanted, limits.clone()).await;
        let _memory = limits.into_memory()?;
        let rules = status.value.iter().flat_map(|status| &status.groups).flat_map(|group| &group.rules);
        let others =
            rules.filter(|rule| rule.alerting.is_some() && rule.name == name).map(|rule| constants(&rule.labels));
        let is_narrower = |other: &BTreeMap<String, String>| {
            other.len() > own.len() && own.iter().all(|(name, value)| other.get(name) == Some(value))
        };
        let narrower = others.filter(is_narrower).collect();
        Ok((RuleFilter { own, narrower }, status.warnings))
    }

    fn has_made(&self, alert: &Labels) -> bool {
        let fits = |labels: &BTreeMap<String, String>| {
            labels.iter().all(|(name, value)| alert.get(name).unwrap_or_default() == value)
        };
        fits(&self.own) && !self.narrower.iter().any(fits)
    }
}

/// The labels that each series of the rule's alerts has as they are written.
fn constants(labels: &BTreeMap<String, String>) -> BTreeMap<String, String> {
    let mut labels = labels.clone();
    labels.retain(|name, value| !value.contains("{{") && ![METRIC_NAME, STATE, "alertname"].contains(&name.as_str()));
    labels
}

impl Episode {
    /// The episode's memory, including its slot in a list that has just grown.
    fn memory_bytes(&self) -> u64 {
        size_of::<Episode>() as u64 + held::labels_bytes(&self.labels)
    }
}

impl Episodes {
    fn push(&mut self, episode: Episode, count_max: usize) -> Result<(), ApiError> {
        self.bytes += episode.memory_bytes();
        self.memory.grow_to(self.bytes)?;
        self.list.push(episode);
        if self.list.len() / 2 > count_max {
            self.keep_newest(count_max);
        }
        Ok(())
    }

    fn keep_newest(&mut self, count: usize) {
        self.list.sort_unstable_by(|a, b| (Reverse(a.start), &a.labels).cmp(&(Reverse(b.start), &b.labels)));
        self.list.truncate(count);
        self.bytes = self.list.iter().map(Episode::memory_bytes).sum();
    }
}

impl Finder {
    fn add(self, series: Series, found: &mut Episodes) -> Result<(), ApiError> {
        let labels = series.labels.without(&[METRIC_NAME, STATE]);
        let chunk_memory = found.memory.sibling();
        let mut push = |start, end| found.push(Episode { labels: labels.clone(), start, end }, self.count_max);
        // The first and the last sample of the current episode.
        let mut current: Option<(TimestampMs, TimestampMs)> = None;
        for chunk in raw::disjoint(series.chunks, self.range, &chunk_memory)? {
            for (at, value) in storage::chunks::decode(&chunk).map_err(storage::SelectError::from)? {
                let at = TimestampMs(at);
                if !self.range.contains(at) {
                    continue;
                }
                if let Some((start, last)) = current.take_if(|(_, last)| at - *last > self.lookback) {
                    push(start, Some(last))?;
                }
                if !value.is_stale() {
                    current = Some((current.map_or(at, |(start, _)| start), at));
                } else if let Some((start, _)) = current.take() {
                    push(start, Some(at))?;
                }
            }
        }
        if let Some((start, last)) = current {
            push(start, (self.range.maxt - last > self.lookback).then_some(last))?;
        }
        Ok(())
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
