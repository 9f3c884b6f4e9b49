//! Counts the routed samples of a tenant by the minute of their timestamps, across all nodes.
//!
//! Samples above the limit are lost. So a node uses only what the others have reported, and no estimate: a late or
//! missing report lets more samples pass, and never fewer.

use std::collections::BTreeMap;
use std::time::Duration;

use tokio::time::Instant;

/// A minute is reported for this long after its count has changed. Senders are at about the same minute on all nodes.
const REPORTED_FOR: Duration = Duration::from_secs(120);

/// Minutes count since 1970.
#[derive(Default)]
pub(crate) struct RoutedCounts {
    /// With the time of the last change.
    own: BTreeMap<i64, (u64, Instant)>,
    of_others: BTreeMap<i64, u64>,
}

impl RoutedCounts {
    pub(crate) fn total(&self, minute: i64) -> u64 {
        let own = self.own.get(&minute).map_or(0, |(count, _)| *count);
        own.saturating_add(self.of_others.get(&minute).copied().unwrap_or(0))
    }

    pub(crate) fn add(&mut self, minute: i64, samples: u64, now: Instant) {
        let (count, changed_at) = self.own.entry(minute).or_insert((0, now));
        *count += samples;
        *changed_at = now;
    }

    pub(crate) fn forget_before(&mut self, minute: i64) {
        while let Some(entry) = self.own.first_entry().filter(|entry| *entry.key() < minute) {
            entry.remove();
        }
    }

    pub(crate) fn report(&self, now: Instant) -> BTreeMap<i64, u64> {
        let recent = self.own.iter().filter(|(_, (_, changed_at))| now - *changed_at < REPORTED_FOR);
        recent.map(|(minute, (count, _))| (*minute, *count)).collect()
    }

    pub(crate) fn set_others<'a>(&mut self, reports: impl Iterator<Item = &'a BTreeMap<i64, u64>>) {
        self.of_others.clear();
        for (minute, count) in reports.flatten() {
            let sum = self.of_others.entry(*minute).or_default();
            *sum = sum.saturating_add(*count);
        }
    }
}
