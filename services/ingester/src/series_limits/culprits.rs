//! Remembers which metrics are refused, and finds the label that is to blame.

use std::collections::{BTreeMap, HashMap, HashSet};

use head::{Head, UsageKey};
use model::{DurationMs, Labels, METRIC_NAME, Matcher, SeriesId, TenantId, TimestampMs};
use role_api::RefusedMetric;
use tracing::warn;

/// A metric that was not refused for this long is not listed any more.
const LISTED_FOR: DurationMs = DurationMs::mins(10);
/// How often a metric is examined and logged again.
const EXAMINE_INTERVAL: DurationMs = DurationMs::mins(1);
/// Metrics that are remembered. Names can explode, too.
const REMEMBERED_MAX: usize = 100;
const LISTED_MAX: usize = 10;
/// Series from which the label with the most values is found.
const EXAMINED_MAX: usize = 1000;
/// A label with fewer values is not to blame.
const BLAMED_VALUES_MIN: usize = 10;
/// Names from senders are cut to this many characters.
const NAME_CHARS_MAX: usize = 200;

/// The limit that refuses.
#[derive(Clone, Copy, Debug)]
pub(super) enum Limit {
    Series(u64),
    Bytes(u64),
}

struct Culprit {
    status: RefusedMetric,
    examined: TimestampMs,
}

#[derive(Default)]
pub(super) struct Culprits {
    by_metric: HashMap<UsageKey, Culprit>,
    /// When a metric was last logged that had only a few refusals.
    logged: Option<TimestampMs>,
}

impl Culprits {
    /// Counts the refused series of a batch for the metric that has most of them. Returns the message for the sender.
    pub(super) fn record(
        &mut self,
        head: &Head,
        tenant: &TenantId,
        limit: Limit,
        refused: &[(SeriesId, Labels)],
        now: TimestampMs,
    ) -> String {
        let mut by_metric: HashMap<UsageKey, Vec<&Labels>> = HashMap::new();
        refused.iter().for_each(|(_, labels)| by_metric.entry(UsageKey::of_metric(labels)).or_default().push(labels));
        let Some((key, series)) = by_metric.iter().max_by_key(|(_, series)| (series.len(), series[0])) else {
            return String::new();
        };
        let earlier = self.by_metric.remove(key);
        let refusals = earlier.as_ref().map_or(0, |earlier| earlier.status.refusals) + series.len() as u64;
        let mut culprit = earlier.filter(|earlier| now - earlier.examined < EXAMINE_INTERVAL).unwrap_or_else(|| {
            // If no metric has two series, the names differ.
            let like =
                if series.len() == 1 { refused.iter().map(|(_, labels)| labels).collect() } else { series.clone() };
            Culprit { status: examine(head, tenant, series[0], &like), examined: now }
        });
        culprit.status.series = head.size_of(*key).series;
        culprit.status.why = message(&culprit.status, limit);
        if self.logged.is_none_or(|logged| now - logged >= EXAMINE_INTERVAL) {
            warn!(why = culprit.status.why, "new series refused");
            self.logged = Some(now);
        }
        (culprit.status.refusals, culprit.status.last_refused) = (refusals, now);
        self.by_metric.retain(|_, culprit| now - culprit.status.last_refused < LISTED_FOR);
        if self.by_metric.len() >= REMEMBERED_MAX {
            let least = self.by_metric.iter().min_by_key(|(_, culprit)| culprit.status.refusals).map(|(key, _)| *key);
            self.by_metric.retain(|key, _| Some(*key) != least);
        }
        let why = culprit.status.why.clone();
        self.by_metric.insert(*key, culprit);
        why
    }

    /// After a deletion has made room. What is still refused is listed again at once.
    pub(super) fn clear(&mut self) {
        self.by_metric.clear();
    }

    pub(super) fn most_refused(&self, head: &Head, now: TimestampMs) -> Vec<RefusedMetric> {
        let recent = self.by_metric.iter().filter(|(_, culprit)| now - culprit.status.last_refused < LISTED_FOR);
        let mut listed: Vec<RefusedMetric> = recent
            .map(|(key, culprit)| RefusedMetric { series: head.size_of(*key).series, ..culprit.status.clone() })
            .collect();
        listed.sort_by(|a, b| (b.refusals, &a.job, &a.metric).cmp(&(a.refusals, &b.job, &b.metric)));
        listed.truncate(LISTED_MAX);
        listed
    }
}

/// Describes the metric of `first`, from refused series like it and from those that the head has of it.
fn examine(head: &Head, tenant: &TenantId, first: &Labels, like: &[&Labels]) -> RefusedMetric {
    let (job, metric) = (first.get("job").unwrap_or_default(), first.metric_name().unwrap_or_default());
    let held =
        head.some_series(tenant, &[Matcher::equal(METRIC_NAME, metric), Matcher::equal("job", job)], EXAMINED_MAX);
    let mut values: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for label in held.iter().chain(like.iter().copied().take(EXAMINED_MAX)).flat_map(Labels::iter) {
        values.entry(label.name).or_default().insert(label.value);
    }
    let label = values.iter().max_by_key(|(_, values)| values.len());
    let label = label.filter(|(_, values)| values.len() >= BLAMED_VALUES_MIN).map_or("", |(name, _)| name);
    let [job, metric, label] = [job, metric, label].map(|name| name.chars().take(NAME_CHARS_MAX).collect::<String>());
    RefusedMetric { job, metric, label, ..RefusedMetric::default() }
}

fn message(RefusedMetric { job, metric, label, series, .. }: &RefusedMetric, limit: Limit) -> String {
    let limit = match limit {
        Limit::Series(max) => format!("--storage.max-series={max}"),
        Limit::Bytes(max) => format!("the {} MiB that series may take of --memory.limit", max >> 20),
    };
    let cause = match label.as_str() {
        "" => "Other metrics have taken the room".to_owned(),
        _ => format!("It has {series} series in this ingester, and its label {label:?} has the most values"),
    };
    format!("too many series: new ones of metric {metric:?} of job {job:?} are refused at {limit}. {cause}")
}
