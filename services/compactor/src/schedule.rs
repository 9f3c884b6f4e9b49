//! How long each series of a tenant is kept.

use std::hash::{Hash, Hasher};

use block::{Block, BlockMeta, ReadError, SeriesRef};
use bucket::{RetentionEntry, RetentionLists};
use compaction::{LENGTHS, length_max};
use model::{DurationMs, Labels, Matcher, TenantId, TimestampMs};
use tenants::TenantsFile;
use xxhash_rust::xxh3::{Xxh3, xxh3_64_with_seed};

use crate::CompactorPolicy;

/// A retention that no age reaches.
const FOR_EVER: DurationMs = DurationMs(i64::MAX);

/// Time from the end of a retention until blocks are merged beyond it. Their expired series are removed first, because
/// that is cheaper in short blocks.
const MERGED_AFTER_EXPIRY: DurationMs = DurationMs::hours(12);

/// The retention of each series of a tenant. A series is kept as long as any of the lists requires.
#[derive(Clone, Debug)]
pub(crate) struct RetentionSchedule {
    /// At least one list. The first rule that matches applies, and the last rule of each list matches all series.
    lists: Vec<Vec<Rule>>,
    /// Equal for schedules with equal lists.
    pub(crate) id: u64,
}

#[derive(Clone, Debug, Hash)]
struct Rule {
    matchers: Vec<Matcher>,
    retention: DurationMs,
}

/// The result of a schedule for one series of a block.
#[derive(Clone, Copy)]
pub(crate) struct RetentionDecision {
    pub(crate) retention: DurationMs,
    /// The index of the entry that has decided, in the first list.
    pub(crate) entry: usize,
}

impl RetentionSchedule {
    /// Series that match no entry of a list have the retention `of_tenant`.
    pub(crate) fn new(
        lists: &RetentionLists,
        of_tenant: Option<DurationMs>,
        policy: &CompactorPolicy,
    ) -> RetentionSchedule {
        let entries = std::iter::once(&lists.current).chain(lists.earlier.iter().map(|list| &list.entries));
        let lists: Vec<Vec<Rule>> = entries.map(|entries| rules(entries, of_tenant, policy)).collect();
        let mut hasher = Xxh3::new();
        lists.hash(&mut hasher);
        RetentionSchedule { lists, id: hasher.finish() }
    }

    /// The age at which a whole block is deleted; `None` is never.
    pub(crate) fn longest(&self) -> Option<DurationMs> {
        self.lists.iter().flatten().map(|rule| rule.retention).max().filter(|longest| *longest != FOR_EVER)
    }

    /// Names the series that have expired in a block of this age. It changes only when the age reaches another
    /// retention. `None` if no series can have expired.
    pub(crate) fn expired_id(&self, age: DurationMs) -> Option<u64> {
        let reached = |list: &Vec<Rule>| list.iter().map(|rule| rule.retention).filter(|kept| *kept <= age).max();
        // `None` sorts first.
        self.lists.iter().map(reached).min()??;
        let latest = self.lists.iter().filter_map(reached).max()?;
        Some(xxh3_64_with_seed(&latest.0.to_le_bytes(), self.id))
    }

    pub(crate) fn retention(&self, labels: &Labels) -> DurationMs {
        let matches = |rule: &&Rule| rule.matchers.iter().all(|matcher| matcher.matches_labels(labels));
        let of_list = |list: &Vec<Rule>| list.iter().find(matches).map_or(FOR_EVER, |rule| rule.retention);
        self.lists.iter().map(of_list).max().unwrap_or(FOR_EVER)
    }

    /// Like [`RetentionSchedule::retention`], for each of `series`, which are sorted. It reads only postings.
    pub(crate) fn decisions(&self, block: &Block, series: &[SeriesRef]) -> Result<Vec<RetentionDecision>, ReadError> {
        let mut decisions = vec![RetentionDecision { retention: DurationMs::ZERO, entry: 0 }; series.len()];
        for (number, list) in self.lists.iter().enumerate() {
            let mut is_decided = vec![false; series.len()];
            for (entry, rule) in list.iter().enumerate() {
                for at in block.postings(&rule.matchers)?.iter().filter_map(|one| series.binary_search(one).ok()) {
                    if std::mem::replace(&mut is_decided[at], true) {
                        continue;
                    }
                    let decision = &mut decisions[at];
                    decision.retention = decision.retention.max(rule.retention);
                    if number == 0 {
                        decision.entry = entry;
                    }
                }
            }
        }
        Ok(decisions)
    }
}

/// The age of a block, counted back from `newest`.
pub(crate) fn age(meta: &BlockMeta, newest: TimestampMs) -> DurationMs {
    DurationMs(newest.0.saturating_sub(meta.max_time).min(FOR_EVER.0 - 1))
}

fn rules(entries: &[RetentionEntry], of_tenant: Option<DurationMs>, policy: &CompactorPolicy) -> Vec<Rule> {
    let for_all = |retention| Rule { matchers: Vec::new(), retention };
    let mut rules = Vec::new();
    for RetentionEntry { selector, retention_ms } in entries {
        let retention = policy.retention_of(Some(*retention_ms)).unwrap_or(FOR_EVER);
        if selector.is_empty() {
            rules.push(for_all(retention));
            return rules;
        }
        // A later version may have written a selector that this one cannot parse.
        let Ok(matchers) = promql::parse_stored_selector(selector) else { return vec![for_all(FOR_EVER)] };
        rules.push(Rule { matchers, retention });
    }
    rules.push(for_all(of_tenant.unwrap_or(FOR_EVER)));
    rules
}

impl CompactorPolicy {
    /// The age from which series of a tenant are removed once `file` is in force; `None` is never.
    pub fn shortest_retention(&self, file: &TenantsFile, tenant: &str) -> Option<DurationMs> {
        self.retentions(file, tenant).min().filter(|retention| *retention != FOR_EVER)
    }

    /// The age at which whole blocks of a tenant are deleted once `file` is in force; `None` is never.
    pub fn longest_retention(&self, file: &TenantsFile, tenant: &str) -> Option<DurationMs> {
        self.retentions(file, tenant).max().filter(|retention| *retention != FOR_EVER)
    }

    /// The longest window into which a block is merged. It suits each retention that the window has not outlived, and
    /// the longest. So all blocks of a window get ready at once, and are merged once.
    pub(crate) fn window_max(&self, file: &TenantsFile, meta: &BlockMeta, now: TimestampMs) -> DurationMs {
        let tenant = bucket::tenant_of(meta);
        let suits = |length: &DurationMs| {
            let end = meta.min_time.div_euclid(length.0).saturating_add(1).saturating_mul(length.0);
            let outlived = DurationMs((now - MERGED_AFTER_EXPIRY).0.saturating_sub(end));
            let ahead = self.retentions(file, tenant).filter(|retention| *retention > outlived).min();
            *length <= length_max(ahead.or_else(|| self.longest_retention(file, tenant)))
        };
        LENGTHS.into_iter().rfind(suits).unwrap_or_default()
    }

    fn retentions(&self, file: &TenantsFile, tenant: &str) -> impl Iterator<Item = DurationMs> {
        let entries = TenantId::new(tenant).and_then(|tenant| file.retention_by_series(&tenant)).unwrap_or_default();
        let of_entries = entries.iter().map(|entry| self.retention_of(Some(entry.retention.0.unsigned_abs())));
        of_entries.chain([self.retention_of_tenant(file, tenant)]).map(|retention| retention.unwrap_or(FOR_EVER))
    }
}
