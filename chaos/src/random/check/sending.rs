//! "Sent on, or it says so".

use std::collections::{BTreeMap, BTreeSet};

use super::{Violation, count};
use crate::random::history::{History, SampleId, Stream};

/// Counts the samples that the receiver has rejected.
pub const FAILED_SAMPLES: &str = "prometheus_remote_storage_samples_failed_total";
/// The same for samples that it may have had.
pub const UNCONFIRMED_SAMPLES: &str = "narthex_remote_write_unconfirmed_samples_total";

/// The acknowledged, scraped and recorded samples that Prometheus lacks.
#[derive(Default)]
struct Missing {
    never_sent: BTreeSet<SampleId>,
    /// Samples that Prometheus could have accepted, but whose whole request it rejected.
    rejected_with_others: BTreeSet<SampleId>,
    /// They were too old, or behind a newer one.
    rejected: BTreeSet<SampleId>,
}

/// Prometheus holds every sample, unless it has rejected that very sample. A Prometheus without remote write 2.0 may
/// also lack the other samples of the same request. Rejected samples are counted.
pub(super) fn check(history: &History) -> Vec<Violation> {
    let missing = missing(history);
    let counted = counted(history, FAILED_SAMPLES) + counted(history, UNCONFIRMED_SAMPLES);
    let is_excused = history.receiver_lacks_version_2 && counted >= missing.rejected_with_others.len();
    let dropped = missing.rejected_with_others.iter().filter(|_| !is_excused);
    let is_uncounted = !missing.rejected.is_empty() && counted == 0;
    let found = [
        count("were never sent", missing.never_sent.iter()),
        count("were refused because of other samples, and not sent again", dropped),
        is_uncounted.then(|| format!("Prometheus refused samples, and {FAILED_SAMPLES} is 0")),
    ];
    found.into_iter().flatten().map(Violation::pending).collect()
}

/// The numbers of missing and of counted samples. A sample is valid if it was written in order and in time.
pub fn summarize(history: &History) -> String {
    let Missing { never_sent, rejected_with_others, rejected } = missing(history);
    let all = Vec::from_iter([never_sent, rejected_with_others, rejected].into_iter().flatten());
    format!(
        "the receiver lacks {} samples ({}) after {} requests, at least {} failed and {} unconfirmed",
        all.len(),
        count("valid", all.iter().filter(|id| is_valid(id))).unwrap_or_else(|| "none valid".to_owned()),
        history.forwarded.len(),
        counted(history, FAILED_SAMPLES),
        counted(history, UNCONFIRMED_SAMPLES),
    )
}

/// A lower bound, because a process may have counted more before it ended.
fn counted(history: &History, metric: &str) -> usize {
    history.refusal_counters.get(metric).map_or(0, |processes| processes.values().sum::<f64>() as usize)
}

fn is_valid(id: &SampleId) -> bool {
    !matches!(id.stream, Stream::Old | Stream::Unordered)
}

fn missing(history: &History) -> Missing {
    let Some(end) = &history.end else { return Missing::default() };
    let (offered, rejected) = offers(history);
    let received: BTreeSet<SampleId> = end.received.iter().copied().collect();
    let stored = end.reads.iter().filter(|read| !read.stream.is_written()).flat_map(|read| &read.samples);
    let stored = stored.map(|(id, _)| *id).filter(|id| id.at_ms < end.calm_ms);
    let is_missing =
        |id: &SampleId| id.stream != Stream::Dense && !received.contains(id) && !history.may_be_gone(*id, i64::MAX);
    let missing: BTreeSet<SampleId> = history.acknowledged(i64::MAX).chain(stored).filter(is_missing).collect();
    Missing {
        never_sent: &missing - &offered,
        rejected_with_others: &(&missing & &offered) - &rejected,
        rejected: &missing & &rejected,
    }
}

/// The samples that were sent, and those of them that Prometheus could not take: too old, or behind a newer one.
fn offers(history: &History) -> (BTreeSet<SampleId>, BTreeSet<SampleId>) {
    let mut offered = BTreeSet::new();
    let mut rejected = BTreeSet::new();
    let mut newest_ms = BTreeMap::<(Stream, u32), i64>::new();
    for request in &history.forwarded {
        for id in &request.samples {
            offered.insert(*id);
            let is_behind = newest_ms.get(&(id.stream, id.series)).is_some_and(|newest_ms| id.at_ms < *newest_ms);
            if is_behind || !is_valid(id) {
                rejected.insert(*id);
            }
        }
        let is_stored = request.status / 100 == 2 || request.status == 400 && request.is_version_2;
        for id in request.samples.iter().filter(|_| is_stored) {
            let newest_ms = newest_ms.entry((id.stream, id.series)).or_insert(id.at_ms);
            *newest_ms = id.at_ms.max(*newest_ms);
        }
    }
    (offered, rejected)
}
