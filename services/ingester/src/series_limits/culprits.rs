//! Remembers which metrics have rejected series, and finds the label that causes their cardinality.

use std::collections::{BTreeMap, HashMap, HashSet};

use head::{Head, UsageKey};
use model::{DurationMs, Labels, METRIC_NAME, Matcher, SeriesId, TenantId, TimestampMs};
use role_api::RejectedMetric;
use tracing::warn;

/// A metric that was not rejected for this long is not listed any more.
const LISTED_FOR: DurationMs = DurationMs::mins(10);
/// How often a metric is examined and logged again.
const EXAMINE_INTERVAL: DurationMs = DurationMs::mins(1);
/// Maximum number of metrics that are remembered for a tenant. The number of metric names can explode, too.
const REMEMBERED_MAX: usize = 100;
const LISTED_MAX: usize = 10;
/// Maximum number of series that are examined to find the label with the most values.
const EXAMINED_MAX: usize = 1000;
/// A label with fewer values is not reported as the cause.
const BLAMED_VALUES_MIN: usize = 10;
/// Names from senders are cut to this many characters.
const NAME_CHARS_MAX: usize = 200;

/// The limit that rejects a series.
#[derive(Clone, Copy, Debug)]
pub(super) enum RejectingLimit {
    /// `max_series` of the tenant.
    TenantSeries(u64),
    Series(u64),
    Bytes(u64),
    /// A memory limit below the budget, because the process is short of memory.
    MeasuredBytes(u64),
}

impl RejectingLimit {
    /// The label value in metrics.
    fn as_str(self) -> &'static str {
        match self {
            RejectingLimit::TenantSeries(_) => "max_series",
            RejectingLimit::Series(_) => "storage_max_series",
            RejectingLimit::Bytes(_) | RejectingLimit::MeasuredBytes(_) => "memory",
        }
    }
}

/// The rejected series of a batch.
pub(super) struct SeriesRejection<'a> {
    pub(super) tenant: &'a TenantId,
    /// The tenant's name in messages. `None` while multi-tenancy is off.
    pub(super) name: Option<&'a str>,
    pub(super) limit: RejectingLimit,
    pub(super) series: &'a [(SeriesId, Labels)],
}

struct Culprit {
    status: RejectedMetric,
    limit: RejectingLimit,
    examined: TimestampMs,
}

/// The metrics with rejected series. Each tenant has its own list, so that it sees only its own metrics, and no other
/// tenant displaces them.
#[derive(Default)]
pub(super) struct Culprits(BTreeMap<TenantId, TenantCulprits>);

#[derive(Default)]
struct TenantCulprits {
    by_metric: HashMap<UsageKey, Culprit>,
    /// When a metric with only a few rejections was last logged.
    logged: Option<TimestampMs>,
    /// Rejected series since the start, by limit.
    counts: BTreeMap<&'static str, u64>,
}

impl Culprits {
    /// Counts the rejected series of a batch for the metric that has most of them. Returns the message for the sender.
    pub(super) fn record(&mut self, head: &Head, rejection: &SeriesRejection<'_>, now: TimestampMs) -> String {
        self.0.entry(rejection.tenant.clone()).or_default().record(head, rejection, now)
    }

    /// Clears the lists after a deletion has freed capacity. Metrics that are still rejected are listed again at once.
    pub(super) fn clear(&mut self) {
        self.0.values_mut().for_each(|tenant| tenant.by_metric.clear());
    }

    pub(super) fn counts(&self) -> Vec<(TenantId, &'static str, u64)> {
        self.0.iter().flat_map(|(id, of)| of.counts.iter().map(|(limit, count)| (id.clone(), *limit, *count))).collect()
    }

    pub(super) fn most_rejected(&self, head: &Head, now: TimestampMs) -> Vec<RejectedMetric> {
        listed(head, self.0.iter(), now, |_| true)
    }

    pub(super) fn most_rejected_for_tenant(
        &self,
        head: &Head,
        tenant: &TenantId,
        now: TimestampMs,
    ) -> Vec<RejectedMetric> {
        listed(head, self.0.get_key_value(tenant).into_iter(), now, |_| true)
    }

    /// The most rejected metrics, except those that only the limit of their own tenant rejects.
    pub(super) fn most_rejected_for_capacity(&self, head: &Head, now: TimestampMs) -> Vec<RejectedMetric> {
        listed(head, self.0.iter(), now, |limit| !matches!(limit, RejectingLimit::TenantSeries(_)))
    }
}

fn listed<'a>(
    head: &Head,
    tenants: impl Iterator<Item = (&'a TenantId, &'a TenantCulprits)>,
    now: TimestampMs,
    is_wanted: impl Fn(RejectingLimit) -> bool,
) -> Vec<RejectedMetric> {
    let all = tenants.flat_map(|(id, of)| of.by_metric.iter().map(move |(key, culprit)| (id, key, culprit)));
    let mut recent: Vec<_> = all
        .filter(|(_, _, culprit)| now - culprit.status.last_rejected < LISTED_FOR && is_wanted(culprit.limit))
        .map(|(id, key, culprit)| (id, key, &culprit.status))
        .collect();
    recent.sort_by(|(_, _, a), (_, _, b)| (b.rejections, &a.job, &a.metric).cmp(&(a.rejections, &b.job, &b.metric)));
    let most = recent.into_iter().take(LISTED_MAX);
    most.map(|(id, key, status)| RejectedMetric { series: head.size_of(id, *key).series, ..status.clone() }).collect()
}

impl TenantCulprits {
    fn record(&mut self, head: &Head, rejection: &SeriesRejection<'_>, now: TimestampMs) -> String {
        let SeriesRejection { tenant, name, limit, series: rejected } = *rejection;
        *self.counts.entry(limit.as_str()).or_default() += rejected.len() as u64;
        let mut by_metric: HashMap<UsageKey, Vec<&Labels>> = HashMap::new();
        rejected.iter().for_each(|(_, labels)| by_metric.entry(UsageKey::for_metric(labels)).or_default().push(labels));
        let Some((key, series)) = by_metric.iter().max_by_key(|(_, series)| (series.len(), series[0])) else {
            return String::new();
        };
        let earlier = self.by_metric.remove(key);
        let rejections = earlier.as_ref().map_or(0, |earlier| earlier.status.rejections) + series.len() as u64;
        let mut culprit = earlier.filter(|earlier| now - earlier.examined < EXAMINE_INTERVAL).unwrap_or_else(|| {
            // If no metric has two series, the names differ.
            let like =
                if series.len() == 1 { rejected.iter().map(|(_, labels)| labels).collect() } else { series.clone() };
            Culprit { status: examine(head, tenant, series[0], &like), limit, examined: now }
        });
        culprit.status.series = head.size_of(tenant, *key).series;
        (culprit.status.why, culprit.limit) = (message(&culprit.status, name, limit), limit);
        if self.logged.is_none_or(|logged| now - logged >= EXAMINE_INTERVAL) {
            warn!(why = culprit.status.why, "new series rejected");
            self.logged = Some(now);
        }
        (culprit.status.rejections, culprit.status.last_rejected) = (rejections, now);
        self.by_metric.retain(|_, culprit| now - culprit.status.last_rejected < LISTED_FOR);
        if self.by_metric.len() >= REMEMBERED_MAX {
            let least = self.by_metric.iter().min_by_key(|(_, culprit)| culprit.status.rejections).map(|(key, _)| *key);
            self.by_metric.retain(|key, _| Some(*key) != least);
        }
        let why = culprit.status.why.clone();
        self.by_metric.insert(*key, culprit);
        why
    }
}

/// Describes the metric of `first`, from similar rejected series and from the metric's series in the head.
fn examine(head: &Head, tenant: &TenantId, first: &Labels, like: &[&Labels]) -> RejectedMetric {
    let job = first.get("job").unwrap_or_default();
    let metric = first.metric_name().unwrap_or_default();
    let held =
        head.some_series(tenant, &[Matcher::equal(METRIC_NAME, metric), Matcher::equal("job", job)], EXAMINED_MAX);
    let mut values: BTreeMap<&str, HashSet<&str>> = BTreeMap::new();
    for label in held.iter().chain(like.iter().copied().take(EXAMINED_MAX)).flat_map(Labels::iter) {
        values.entry(label.name).or_default().insert(label.value);
    }
    let label = values.iter().max_by_key(|(_, values)| values.len());
    let label = label.filter(|(_, values)| values.len() >= BLAMED_VALUES_MIN).map_or("", |(name, _)| name);
    let [job, metric, label] = [job, metric, label].map(|name| name.chars().take(NAME_CHARS_MAX).collect::<String>());
    RejectedMetric { job, metric, label, ..RejectedMetric::default() }
}

fn message(
    RejectedMetric { job, metric, label, series, .. }: &RejectedMetric,
    tenant: Option<&str>,
    limit: RejectingLimit,
) -> String {
    let tenant = tenant.map(|name| format!(" of tenant {name:?}")).unwrap_or_default();
    let limit = match limit {
        RejectingLimit::TenantSeries(max) => format!("its max_series of {max}"),
        RejectingLimit::Series(max) => format!("--storage.max-series={max}"),
        RejectingLimit::Bytes(max) => format!("the {} MiB that series may take of --memory.limit", max >> 20),
        RejectingLimit::MeasuredBytes(max) => {
            format!("{} MiB of series, because the process keeps using over 80 % of --memory.limit", max >> 20)
        }
    };
    let cause = match label.as_str() {
        "" => "Other metrics have used up the limit".to_owned(),
        // The series that this batch still gets are not counted yet.
        _ if *series == 0 => format!("Its label {label:?} has the most values"),
        _ => format!("It has {series} series in this ingester, and its label {label:?} has the most values"),
    };
    format!("too many series: new ones of metric {metric:?} of job {job:?}{tenant} are rejected at {limit}. {cause}")
}
