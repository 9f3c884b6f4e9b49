//! The selectors that a node knows to be used, and the time since which that record is complete.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::slice;
use std::sync::Arc;

use limits::{Budget, Reservation};
use model::{DurationMs, METRIC_NAME, Matcher, TenantId, TimestampMs};
use parking_lot::Mutex;
use promql::ParseOptions;
use promql::ast::Expr;
use serde::{Deserialize, Serialize};

use crate::ReadTimes;
use crate::selector::{self, MetricNames, SelectorContext, SelectorUse, UsageSource};

/// After a longer time without [`UsageTable::tick`], recording begins anew: an earlier version may have run meanwhile.
pub(crate) const GAP_MAX: DurationMs = DurationMs::mins(15);
/// The size of an entry, and of a tenant, without their texts.
const OVERHEAD_BYTES: usize = 320;

/// Why the record of uses is complete only since some time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum SinceReason {
    /// The request has named the time.
    Asked,
    RecordingBegan,
    EarlierVersion,
    /// Older entries were dropped for lack of memory.
    TableFull,
}

/// The uses of all tenants. Clones share them.
#[derive(Clone)]
pub struct UsageTable(pub(crate) Arc<Mutex<UsageEntries>>);

/// While its lock is held, only the lock of the memory ledger is taken.
pub(crate) struct UsageEntries {
    /// Distinguishes this table from the table of another process start.
    pub(crate) id: u64,
    /// Counts changes.
    pub(crate) version: u64,
    pub(crate) times: RecordingTimes,
    pub(crate) tenants: HashMap<TenantId, TenantUses>,
    budget: Budget,
}

/// The times that limit how complete a table is, in milliseconds.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct RecordingTimes {
    pub(crate) began: i64,
    /// The last tick.
    pub(crate) recorded_until: i64,
    /// Until this time, a node that records nothing may have served queries. Only stored tables of earlier versions set it.
    pub(crate) earlier_version_until: i64,
    /// The last use by a tenant that has got no memory at all.
    pub(crate) dropped_until: i64,
}

pub(crate) struct TenantUses {
    pub(crate) entries: HashMap<SelectorUse, UsageEntry>,
    /// The latest use among the dropped entries.
    pub(crate) dropped_until: i64,
    memory: Reservation,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct UsageEntry {
    pub(crate) last: i64,
    /// A lower bound: of uses that nodes count between two exchanges, only those of one node remain.
    pub(crate) count: u64,
    /// The age of the oldest sample that any use has read. `None` if only an earlier version has recorded uses.
    pub(crate) reach_ms: Option<i64>,
    /// The last use that an earlier version has recorded, which `reach_ms` may not cover.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    earlier_version_last: Option<i64>,
    /// One of the selectors with this key.
    pub(crate) example: String,
    /// The table version in which this entry last changed.
    #[serde(skip)]
    pub(crate) version: u64,
}

impl Default for UsageTable {
    /// A table without a memory limit. Recording begins with the first tick.
    fn default() -> UsageTable {
        UsageTable::new(Budget::default(), TimestampMs(0))
    }
}

impl UsageTable {
    pub fn new(budget: Budget, now: TimestampMs) -> UsageTable {
        let times = RecordingTimes { began: now.0, recorded_until: now.0, earlier_version_until: 0, dropped_until: 0 };
        let id = RandomState::new().hash_one(now) | 1;
        UsageTable(Arc::new(Mutex::new(UsageEntries { id, version: 0, times, tenants: HashMap::new(), budget })))
    }

    /// Records the selectors of a query that reads `tenants`.
    pub fn record_query(&self, tenants: &[TenantId], expr: &Expr, source: UsageSource, times: ReadTimes) {
        selector::walk(expr, SelectorContext::ALL, times, &mut |matchers, context, times| {
            self.record(tenants, matchers, context, source, times)
        });
    }

    pub fn record_rule(&self, tenant: &TenantId, expr: &Expr, times: ReadTimes) {
        self.record_query(slice::from_ref(tenant), expr, UsageSource::Rule, times);
    }

    /// Records a text from which a template may build a query, with any labels and range.
    pub fn record_template(&self, tenant: &TenantId, text: &str, now: TimestampMs) {
        let times = ReadTimes::from_start(TimestampMs::MIN, now);
        let record = |matchers: &[Matcher]| {
            self.record_selector(slice::from_ref(tenant), matchers, UsageSource::Template, times)
        };
        if let Ok(expr) = promql::parse_expr(text, &ParseOptions::ALL) {
            for selector in expr.selectors() {
                record(&selector.matchers);
            }
            return;
        }
        // It is a part of a query, or a format. Any word may be the name of a metric.
        for word in text.split(|c: char| !c.is_alphanumeric() && !"_:.".contains(c)).filter(|word| !word.is_empty()) {
            record(&[Matcher::equal(METRIC_NAME, word)]);
        }
    }

    /// Records a selector whose series leave the server with all labels.
    pub fn record_selector(&self, tenants: &[TenantId], matchers: &[Matcher], source: UsageSource, times: ReadTimes) {
        self.record(tenants, matchers, SelectorContext::ALL, source, times);
    }

    /// Notes that this node is recording. It must be called every few minutes at least.
    pub fn tick(&self, now: TimestampMs) {
        let times = &mut self.0.lock().times;
        if now.0.saturating_sub(times.recorded_until) > GAP_MAX.0 || now.0 < times.began.saturating_sub(GAP_MAX.0) {
            times.began = now.0;
        }
        times.recorded_until = now.0;
    }

    fn record(
        &self,
        tenants: &[TenantId],
        matchers: &[Matcher],
        context: SelectorContext<'_>,
        source: UsageSource,
        times: ReadTimes,
    ) {
        let key = SelectorUse::new(matchers, context, source, tenants.len() > 1);
        // An editor that lists the metrics of a job depends on none of them.
        if source == UsageSource::Lookup && matches!(key.names, MetricNames::Any(_)) {
            return;
        }
        let now = times.now;
        let reach_ms = Some(times.reach_ms());
        for tenant in tenants {
            if !self.0.lock().touch(tenant, &key, now.0, reach_ms) {
                let example = if key.is_shared { String::new() } else { selector::text(matchers) };
                self.0.lock().merge(
                    tenant,
                    key.clone(),
                    UsageEntry { last: now.0, count: 1, reach_ms, earlier_version_last: None, example, version: 0 },
                );
            }
        }
    }
}

impl UsageEntry {
    /// The time of the last use whose reach is unknown.
    pub(crate) fn last_without_reach(&self) -> Option<i64> {
        if self.reach_ms.is_some() { self.earlier_version_last } else { Some(self.last) }
    }

    /// Whether `other` adds nothing to this entry.
    fn covers(&self, other: &UsageEntry) -> bool {
        self.last >= other.last
            && self.count >= other.count
            && self.reach_ms >= other.reach_ms
            && self.last_without_reach() >= other.last_without_reach()
    }
}

impl UsageEntries {
    /// Since when all uses by the tenant are known.
    pub(crate) fn complete_since(&self, tenant: &TenantId) -> (i64, SinceReason) {
        let dropped_until = self.tenants.get(tenant).map_or(0, |of_tenant| of_tenant.dropped_until);
        (self.times.began, SinceReason::RecordingBegan)
            .max((self.times.earlier_version_until, SinceReason::EarlierVersion))
            .max((self.times.dropped_until.max(dropped_until), SinceReason::TableFull))
    }

    /// Counts a use. Returns false if the key is new.
    fn touch(&mut self, tenant: &TenantId, key: &SelectorUse, now: i64, reach_ms: Option<i64>) -> bool {
        let Some(entry) = self.tenants.get_mut(tenant).and_then(|of_tenant| of_tenant.entries.get_mut(key)) else {
            return false;
        };
        self.version += 1;
        entry.earlier_version_last = entry.last_without_reach();
        entry.last = entry.last.max(now);
        entry.reach_ms = entry.reach_ms.max(reach_ms);
        entry.count = entry.count.saturating_add(1);
        entry.version = self.version;
        true
    }

    pub(crate) fn merge(&mut self, tenant: &TenantId, key: SelectorUse, entry: UsageEntry) {
        self.version += 1;
        let version = self.version;
        let Some(of_tenant) = self.tenant_mut(tenant, entry.last) else { return };
        match of_tenant.entries.get_mut(&key) {
            Some(known) if known.covers(&entry) => {}
            Some(known) => {
                known.earlier_version_last = known.last_without_reach().max(entry.last_without_reach());
                known.last = known.last.max(entry.last);
                known.count = known.count.max(entry.count);
                known.reach_ms = known.reach_ms.max(entry.reach_ms);
                known.version = version;
            }
            None => of_tenant.insert(key, UsageEntry { version, ..entry }),
        }
    }

    pub(crate) fn merge_dropped(&mut self, tenant: &TenantId, until: i64) {
        if let Some(of_tenant) = self.tenant_mut(tenant, until) {
            of_tenant.dropped_until = of_tenant.dropped_until.max(until);
        }
    }

    /// Returns the tenant's entries. If there is no memory for a new tenant, notes that a use at `at` is lost.
    fn tenant_mut(&mut self, tenant: &TenantId, at: i64) -> Option<&mut TenantUses> {
        if !self.tenants.contains_key(tenant) {
            let mut memory = self.budget.for_tenant(tenant).reservation();
            if memory.resize_urgently(OVERHEAD_BYTES).is_err() {
                self.times.dropped_until = self.times.dropped_until.max(at);
                return None;
            }
            self.tenants.insert(tenant.clone(), TenantUses { entries: HashMap::new(), dropped_until: 0, memory });
        }
        self.tenants.get_mut(tenant)
    }
}

impl TenantUses {
    fn insert(&mut self, key: SelectorUse, entry: UsageEntry) {
        // Otherwise peers would send the dropped entries back.
        while entry.last > self.dropped_until {
            if self.memory.resize_urgently(self.memory.bytes() + bytes(&key, &entry)).is_ok() {
                self.entries.insert(key, entry);
                return;
            }
            self.drop_oldest(entry.last);
        }
    }

    /// Drops the quarter of the entries that were not used for the longest time.
    fn drop_oldest(&mut self, if_empty: i64) {
        let mut times: Vec<i64> = self.entries.values().map(|entry| entry.last).collect();
        times.sort_unstable();
        let until = times.get(times.len() / 4).copied().unwrap_or(if_empty);
        self.dropped_until = self.dropped_until.max(until);
        self.entries.retain(|_, entry| entry.last > until);
        self.entries.shrink_to_fit();
        let kept: usize = self.entries.iter().map(|(key, entry)| bytes(key, entry)).sum();
        self.memory.force(OVERHEAD_BYTES + kept);
    }
}

pub(crate) fn bytes(key: &SelectorUse, entry: &UsageEntry) -> usize {
    OVERHEAD_BYTES + key.bytes() + entry.example.len()
}

#[cfg(test)]
pub(crate) mod tests;
