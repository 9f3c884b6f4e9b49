//! Resolves the recorded selectors of a tenant against its metrics, and says what could be saved.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::hash::{BuildHasher, RandomState};

use model::{Labels, METRIC_NAME, MatchOp, Matcher, TenantId, TimestampMs};
use serde::{Deserialize, Serialize};

use crate::lines::{self, ConfigLines};
use crate::selector::{MetricNames, SelectorUse, UsageSource};
use crate::table::{self, SinceReason, UsageEntry, UsageTable};
use crate::unnamed::{UNNAMED_MAX, UnnamedGroup};

/// Maximum number of selectors that a report lists for each metric, and of selectors without a metric name.
const SELECTORS_MAX: usize = 20;

/// The response of `/api/v1/status/usage`. Times are in milliseconds.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct UsageReport {
    /// "Unused" means not used since this time.
    pub since: i64,
    pub reason: SinceReason,
    /// The reason in words, to follow the date.
    pub reason_text: String,
    pub metric_count: usize,
    pub series_count: u64,
    pub unused_metric_count: usize,
    pub unused_series_count: u64,
    /// The metrics with the most series. Those that could save the most are first.
    pub metrics: Vec<MetricReport>,
    /// The latest selectors without a condition on the name. The metrics that they match are perhaps used.
    pub unnamed: Vec<SelectorReport>,
    pub unnamed_count: usize,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum UsageState {
    Used,
    Unused,
    /// No use is known, but `remote_write` sends the metric to another system.
    SentOn,
    /// No use is known, but some node records none at present.
    Unknown,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct MetricReport {
    pub name: String,
    pub state: UsageState,
    /// The metric is [`UsageState::Used`] only by selectors without a name, lookups or templates. This is not a
    /// separate state, because released clients reject a state that they do not know.
    #[serde(default)]
    pub is_perhaps_used: bool,
    pub is_sent_on: bool,
    pub last_used: Option<i64>,
    pub series: u64,
    /// The estimated size of the metric's recent chunks.
    pub bytes: u64,
    pub saved_series: u64,
    pub saved_bytes: u64,
    /// Empty unless the metric is only read in sums, or the request names labels.
    pub labels: Vec<LabelReport>,
    /// The selectors that would lose a label come first, then the most recently used.
    pub selectors: Vec<SelectorReport>,
    pub lines: Vec<ConfigLines>,
    /// The indexes of the metric's entries in [`Uses`].
    #[serde(skip)]
    entries: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LabelReport {
    pub name: String,
    pub values: usize,
    pub is_used: bool,
    /// Whether the printed rule sums over this label.
    pub is_summed: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct SelectorReport {
    /// This selector stands for all that differ only in label values. Empty for a request that has read several
    /// tenants.
    pub selector: String,
    pub source: UsageSource,
    pub last_used: i64,
    /// A lower bound of the number of uses.
    pub count: u64,
    /// How many days of data the selector needs, at least three. `None` if that is unknown, or if it needs all.
    pub needed_days: Option<i64>,
    /// The labels that the selector depends on, and that the printed rule sums over.
    pub loses: Vec<String>,
}

/// The parameters of a report.
#[derive(Clone, Debug, Default)]
pub struct UsageQuery {
    /// Uses before this time do not count.
    pub since: Option<TimestampMs>,
    /// How many metrics are listed. `None` for all.
    pub limit: Option<usize>,
    /// Lists only this metric.
    pub metric: Option<String>,
    /// Sums over these labels instead of the unused ones.
    pub labels: Vec<String>,
    /// The tenant's name in the tenants file. `None` while tenants are off.
    pub tenant_name: Option<String>,
}

/// What the storage has of a metric.
#[derive(Clone, Debug, Default)]
pub struct StoredMetric {
    pub bytes: u64,
    /// All series if [`Uses::needs_series`], else none.
    pub series: Vec<Labels>,
}

/// A copy of one tenant's entries, the latest first.
pub struct Uses {
    entries: Vec<(SelectorUse, UsageEntry)>,
    query: UsageQuery,
    since: (i64, SinceReason),
    /// Whether `since` is in the past.
    is_known: bool,
    /// The indexes of the counted entries without a name.
    unnamed: Vec<usize>,
    /// The caller looks up the metrics of each group before [`Uses::resolve`].
    pub unnamed_groups: Vec<UnnamedGroup>,
}

impl UsageTable {
    pub fn uses(&self, tenant: &TenantId, query: UsageQuery, now: TimestampMs) -> Uses {
        let table = self.0.lock();
        let own = table.tenants.get(tenant).into_iter().flat_map(|of_tenant| &of_tenant.entries);
        let mut entries: Vec<(SelectorUse, UsageEntry)> =
            own.map(|(key, entry)| (key.clone(), entry.clone())).collect();
        let complete = table.complete_since(tenant);
        drop(table);
        entries.retain(|(key, _)| key.source != UsageSource::Export);
        entries.sort_unstable_by(|(_, a), (_, b)| (b.last, &a.example).cmp(&(a.last, &b.example)));
        let (since, reason) = query.since.map_or(complete, |requested| complete.max((requested.0, SinceReason::Asked)));
        let mut unnamed = Vec::new();
        let mut selectors = Vec::new();
        for (index, (key, entry)) in entries.iter().enumerate() {
            let MetricNames::Any(text) = &key.names else { continue };
            if query.counts(entry) {
                unnamed.push(index);
                if selectors.len() < UNNAMED_MAX {
                    selectors.push((index, text.clone()));
                }
            }
        }
        let unnamed_groups = UnnamedGroup::split(&selectors);
        Uses { entries, query, since: (since.min(now.0), reason), is_known: since < now.0, unnamed, unnamed_groups }
    }
}

impl UsageQuery {
    fn counts(&self, entry: &UsageEntry) -> bool {
        self.since.is_none_or(|since| entry.last >= since.0)
    }

    /// `None` if a use counts whose reach is unknown.
    fn reach_ms(&self, entry: &UsageEntry) -> Option<i64> {
        let is_unknown = entry.last_without_reach().is_some_and(|last| self.since.is_none_or(|since| last >= since.0));
        entry.reach_ms.filter(|_| !is_unknown)
    }
}

impl Uses {
    /// Its estimated size in memory.
    pub fn bytes(&self) -> usize {
        self.entries.iter().map(|(key, entry)| table::bytes(key, entry)).sum()
    }

    /// Makes the report, but for what [`Uses::advise`] adds. `metrics` are all names with their numbers of series.
    /// Patterns can take long, so it returns `None` once `is_late`.
    pub fn resolve(
        &self,
        mut metrics: Vec<(String, u64)>,
        is_sent_on: &dyn Fn(&str) -> bool,
        is_late: &dyn Fn() -> bool,
    ) -> Option<UsageReport> {
        metrics.sort_unstable_by(|a, b| (b.1, &a.0).cmp(&(a.1, &b.0)));
        let is_wanted = |name: &str| self.query.metric.as_ref().is_none_or(|wanted| wanted == name);
        let wanted = (0..metrics.len()).filter(|at| is_wanted(&metrics[*at].0));
        let mut listed: BTreeMap<usize, Vec<usize>> =
            wanted.take(self.query.limit.unwrap_or(usize::MAX)).map(|at| (at, Vec::new())).collect();
        let mut is_used = vec![false; metrics.len()];
        let by_name: HashMap<&str, usize> = metrics.iter().enumerate().map(|(at, (name, _))| (&**name, at)).collect();
        let mut is_perhaps_used = vec![self.has_too_many_unnamed(); metrics.len()];
        for (index, (key, entry)) in self.entries.iter().enumerate() {
            if is_late() {
                return None;
            }
            let matched: Vec<usize> = match &key.names {
                MetricNames::Exact(name) => Vec::from_iter(by_name.get(&**name).copied()),
                MetricNames::Pattern(pattern) => {
                    // A pattern that this version cannot read may match anything.
                    let matcher = Matcher::stored(METRIC_NAME, MatchOp::Regex, pattern).ok();
                    (0..metrics.len())
                        .filter(|at| matcher.as_ref().is_none_or(|m| m.matches(&metrics[*at].0)))
                        .collect()
                }
                MetricNames::Any(_) => continue,
            };
            for at in matched {
                is_used[at] |= self.query.counts(entry) && key.source.is_certain();
                is_perhaps_used[at] |= self.query.counts(entry);
                if let Some(entries) = listed.get_mut(&at) {
                    entries.push(index);
                }
            }
        }
        for group in &self.unnamed_groups {
            for at in (0..metrics.len()).filter(|at| group.matches(&metrics[*at].0)) {
                is_perhaps_used[at] = true;
                if let Some(entries) = listed.get_mut(&at) {
                    entries.extend(group.selectors.iter().map(|(index, _)| index));
                    entries.sort_unstable();
                }
            }
        }
        let state = |at: usize| match (is_used[at], self.is_known) {
            (true, _) => UsageState::Used,
            (false, _) if is_sent_on(&metrics[at].0) => UsageState::SentOn,
            (false, _) if is_perhaps_used[at] => UsageState::Used,
            (false, true) => UsageState::Unused,
            (false, false) => UsageState::Unknown,
        };
        let unused: Vec<u64> =
            (0..metrics.len()).filter(|at| state(*at) == UsageState::Unused).map(|at| metrics[at].1).collect();
        let report_of = |(at, entries): (usize, Vec<usize>)| MetricReport {
            name: metrics[at].0.clone(),
            state: state(at),
            is_perhaps_used: state(at) == UsageState::Used && !is_used[at],
            is_sent_on: is_sent_on(&metrics[at].0),
            last_used: entries.first().map(|index| self.entries[*index].1.last),
            series: metrics[at].1,
            bytes: 0,
            saved_series: 0,
            saved_bytes: 0,
            labels: Vec::new(),
            selectors: Vec::new(),
            lines: Vec::new(),
            entries,
        };
        let (since, reason) = self.since;
        Some(UsageReport {
            since,
            reason,
            reason_text: reason_text(reason).to_owned(),
            metric_count: metrics.len(),
            series_count: metrics.iter().map(|(_, series)| series).sum(),
            unused_metric_count: unused.len(),
            unused_series_count: unused.iter().sum(),
            metrics: listed.into_iter().map(report_of).collect(),
            unnamed_count: self.unnamed.len(),
            unnamed: self.selectors(&self.unnamed, &[]),
        })
    }

    /// Whether some label of the metric may be worth a sum.
    pub fn needs_series(&self, metric: &MetricReport) -> bool {
        let is_only_summed = !self.has_too_many_unnamed() && self.counted(metric).all(|(key, _)| !key.labels.is_all());
        let is_used = metric.state == UsageState::Used && !metric.is_perhaps_used;
        !self.query.labels.is_empty() || self.is_known && is_used && is_only_summed
    }

    /// Adds what could be saved, and how.
    pub fn advise(&self, metric: &mut MetricReport, stored: &StoredMetric) {
        let tenant = self.query.tenant_name.as_deref();
        let labels = self.labels(metric, &stored.series);
        let summed: Vec<&str> = labels.iter().filter(|label| label.is_summed).map(|label| &*label.name).collect();
        if !summed.is_empty() {
            let is_counter = ["_total", "_bucket"].iter().any(|suffix| metric.name.ends_with(suffix))
                || metric.entries.iter().any(|index| self.entries[*index].0.is_rate);
            let sums = count_without(&stored.series, &summed);
            let days = self.needed_days(metric);
            if days.is_some() {
                metric.saved_series = metric.series.saturating_sub(sums as u64);
            }
            metric.lines = lines::for_sum(&metric.name, &summed, is_counter, days, tenant);
        } else if metric.state == UsageState::Unused {
            metric.saved_series = metric.series;
            metric.lines = lines::for_unused(&metric.name, tenant);
        }
        metric.bytes = stored.bytes;
        let saved_bytes = u128::from(stored.bytes) * u128::from(metric.saved_series) / u128::from(metric.series.max(1));
        metric.saved_bytes = u64::try_from(saved_bytes).unwrap_or(stored.bytes);
        metric.selectors = self.selectors(&metric.entries, &summed);
        metric.labels = labels;
    }

    /// The shortest retention that leaves all uses of the metric their samples, if it is known.
    fn needed_days(&self, metric: &MetricReport) -> Option<i64> {
        let reach_ms =
            self.counted(metric).try_fold(0, |longest, (_, entry)| Some(self.query.reach_ms(entry)?.max(longest)))?;
        lines::retention_days(reach_ms).filter(|_| !self.has_too_many_unnamed())
    }

    fn has_too_many_unnamed(&self) -> bool {
        self.unnamed.len() > UNNAMED_MAX
    }

    fn counted(&self, metric: &MetricReport) -> impl Iterator<Item = &(SelectorUse, UsageEntry)> {
        let entries = metric.entries.iter().map(|index| &self.entries[*index]);
        entries.filter(|(_, entry)| self.query.counts(entry))
    }

    /// The labels of `series`, those with the most values first.
    fn labels(&self, metric: &MetricReport, series: &[Labels]) -> Vec<LabelReport> {
        let names: BTreeSet<&str> = series.iter().flat_map(Labels::iter).map(|label| label.name).collect();
        // Quantiles cannot be added, and a histogram needs its buckets.
        let can_sum = |name: &str| name != "le" && !names.contains("quantile");
        let mut labels = Vec::new();
        for name in names.iter().copied().filter(|name| *name != METRIC_NAME) {
            let values = series.iter().map(|labels| labels.get(name)).collect::<HashSet<_>>().len();
            let is_used = self.counted(metric).any(|(key, _)| key.labels.contains(name));
            let is_wanted = match &self.query.labels[..] {
                [] => !is_used && values > 1,
                requested => requested.iter().any(|requested| requested == name),
            };
            labels.push(LabelReport { name: name.to_owned(), values, is_used, is_summed: is_wanted && can_sum(name) });
        }
        let summed: Vec<&str> = labels.iter().filter(|label| label.is_summed).map(|label| &*label.name).collect();
        // Other labels may tell the same series apart, as `instance` does for `pod`.
        if count_without(series, &summed) == series.len() {
            for label in &mut labels {
                label.is_summed = false;
            }
        }
        labels.sort_by_key(|label| Reverse(label.values));
        labels
    }

    fn selectors(&self, indexes: &[usize], summed: &[&str]) -> Vec<SelectorReport> {
        let mut entries: Vec<&(SelectorUse, UsageEntry)> = indexes.iter().map(|index| &self.entries[*index]).collect();
        entries.sort_by_key(|(key, _)| !summed.iter().any(|name| key.labels.contains(name)));
        let report_of = |(key, entry): &(SelectorUse, UsageEntry)| SelectorReport {
            selector: entry.example.clone(),
            source: key.source,
            last_used: entry.last,
            count: entry.count,
            needed_days: self.query.reach_ms(entry).and_then(lines::retention_days),
            loses: summed.iter().filter(|name| key.labels.contains(name)).map(|name| (*name).to_owned()).collect(),
        };
        entries.into_iter().take(SELECTORS_MAX).map(report_of).collect()
    }
}

impl UsageReport {
    /// Puts the metrics first that could save the most.
    pub fn sort(&mut self) {
        self.metrics.sort_by_key(|metric| Reverse((metric.saved_series, metric.saved_bytes)));
    }
}

/// How many series remain without these labels.
fn count_without(series: &[Labels], names: &[&str]) -> usize {
    let mut names = names.to_vec();
    names.sort_unstable();
    let hasher = RandomState::new();
    series.iter().map(|labels| hasher.hash_one(labels.without(&names).as_packed())).collect::<HashSet<_>>().len()
}

fn reason_text(reason: SinceReason) -> &'static str {
    match reason {
        SinceReason::Asked => "as asked",
        SinceReason::RecordingBegan => "when recording began",
        SinceReason::EarlierVersion => "when a node of an earlier version, which records nothing, last ran",
        SinceReason::TableFull => "because the table of usage was full, and earlier uses were dropped",
    }
}

#[cfg(test)]
mod tests;
