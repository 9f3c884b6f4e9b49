//! "Sent on, or it says so".

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, count};
use crate::random::history::{History, SampleId, Stream};

/// Counts the samples that the receiver has refused.
pub const FAILED_SAMPLES: &str = "prometheus_remote_storage_samples_failed_total";

/// Prometheus holds every acknowledged, scraped and recorded sample, unless it has refused that very sample. Refused
/// samples are counted.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let Some(end) = &history.end else { return Vec::new() };
    let (offered, refused) = offers(history);
    let received: BTreeSet<SampleId> = end.received.iter().copied().collect();
    let stored = end.reads.iter().filter(|read| !read.stream.is_written()).flat_map(|read| &read.samples);
    let stored = stored.map(|(id, _)| *id).filter(|id| id.at_ms < end.calm_ms);
    let is_missing =
        |id: &SampleId| id.stream != Stream::Dense && !received.contains(id) && !history.may_be_gone(*id, i64::MAX);
    let missing: BTreeSet<SampleId> = history.acknowledged(i64::MAX).chain(stored).filter(is_missing).collect();
    let dropped = missing.iter().filter(|id| offered.contains(id) && !refused.contains(id));
    let is_uncounted = !missing.is_disjoint(&refused) && history.counter(FAILED_SAMPLES) == 0.0;
    let found = [
        count("were never sent", missing.difference(&offered)),
        count("were refused because of other samples, and not sent again", dropped),
        is_uncounted.then(|| format!("Prometheus refused samples, and {FAILED_SAMPLES} is 0")),
    ];
    found.into_iter().flatten().map(Violation::pending).collect()
}

/// The samples that were sent, and those of them that Prometheus could not take: too old, or behind a newer one.
fn offers(history: &History) -> (BTreeSet<SampleId>, BTreeSet<SampleId>) {
    let mut offered = BTreeSet::new();
    let mut refused = BTreeSet::new();
    let mut newest_ms = BTreeMap::<(Stream, u32), i64>::new();
    for request in &history.forwarded {
        for id in &request.samples {
            offered.insert(*id);
            let is_behind = newest_ms.get(&(id.stream, id.series)).is_some_and(|newest_ms| id.at_ms < *newest_ms);
            if is_behind || matches!(id.stream, Stream::Old | Stream::Unordered) {
                refused.insert(*id);
            }
        }
        for id in request.samples.iter().filter(|_| request.status / 100 == 2) {
            let newest_ms = newest_ms.entry((id.stream, id.series)).or_insert(id.at_ms);
            *newest_ms = id.at_ms.max(*newest_ms);
        }
    }
    (offered, refused)
}
