//! Splits a rejected request, for a destination without remote write 2.0.
//!
//! Prometheus before 2.54 rejects a whole request with 400 if one sample is older than the newest of its series, or
//! than an hour. Parts keep the order of each series, and each part is sent.

use std::collections::{BTreeMap, HashMap};
use std::time::Duration;

use crate::shard::{QueueEntry, Tag};

/// Samples that are this much older than the newest of a rejected request go first, in a request of their own.
const OLD_AFTER_MS: i64 = 30 * 60_000;
/// Number of requests that a queue may halve at once. If nothing is accepted, halving takes two requests per sample.
const BUDGET_MAX: u32 = 128;
/// The budget grows by one per interval.
const BUDGET_INTERVAL: Duration = Duration::from_secs(5);

pub(crate) type RequestParts = Vec<Vec<QueueEntry>>;

/// A request could be halved, but the budget is used up.
pub(crate) struct Exhausted;

/// Limits how often the shards of a queue halve requests.
#[derive(Default)]
pub(crate) struct HalvingBudget {
    full_at: Duration,
}

impl HalvingBudget {
    fn take(&mut self, now: Duration) -> bool {
        let full_at = self.full_at.max(now) + BUDGET_INTERVAL;
        let is_left = full_at <= now + BUDGET_INTERVAL * BUDGET_MAX;
        if is_left {
            self.full_at = full_at;
        }
        is_left
    }
}

/// Splits samples that the destination may have already. It accepts a repeat of the newest sample of a series, so
/// splitting by timestamp saves halvings. `None` for a single sample.
pub(crate) fn divide_repeat(
    samples: &[QueueEntry],
    budget: &mut HalvingBudget,
    now: Duration,
) -> Result<Option<RequestParts>, Exhausted> {
    match by_age_or_batch(samples).or_else(|| by_rank(samples, |tag| tag.at)) {
        None => halve(samples, budget, now),
        parts => Ok(parts),
    }
}

/// Splits samples that the destination has not received before. `None` for a single sample.
pub(crate) fn divide_new(
    samples: &[QueueEntry],
    budget: &mut HalvingBudget,
    now: Duration,
) -> Result<Option<RequestParts>, Exhausted> {
    match by_age_or_batch(samples) {
        None => halve(samples, budget, now),
        parts => Ok(parts),
    }
}

fn halve(samples: &[QueueEntry], budget: &mut HalvingBudget, now: Duration) -> Result<Option<RequestParts>, Exhausted> {
    let parts = halves(samples);
    if parts.is_some() && !budget.take(now) { Err(Exhausted) } else { Ok(parts) }
}

fn by_age_or_batch(samples: &[QueueEntry]) -> Option<RequestParts> {
    let current_from = samples.iter().map(|sample| sample.tag.at).max()?.saturating_sub(OLD_AFTER_MS);
    by_rank(samples, |tag| tag.at >= current_from).or_else(|| by_rank(samples, |tag| tag.position))
}

/// Makes a part for each rank, if there are several. A sample joins a later one of its series that has a lower rank.
fn by_rank<R: Copy + Ord>(samples: &[QueueEntry], rank_of: impl Fn(&Tag) -> R) -> Option<RequestParts> {
    let mut lowest_by_series = HashMap::new();
    let mut parts = BTreeMap::<R, Vec<&QueueEntry>>::new();
    for sample in samples.iter().rev() {
        let rank = rank_of(&sample.tag);
        let lowest = lowest_by_series.entry(sample.tag.key).or_insert(rank);
        *lowest = rank.min(*lowest);
        parts.entry(*lowest).or_default().push(sample);
    }
    (parts.len() > 1).then(|| parts.into_values().map(|part| part.into_iter().rev().cloned().collect()).collect())
}

/// Cuts in front of the middle sample, so never between a sample and its exemplar.
fn halves(samples: &[QueueEntry]) -> Option<RequestParts> {
    let starts: Vec<usize> = (0..samples.len()).filter(|at| !samples[*at].is_exemplar()).collect();
    let (first, second) = samples.split_at(*starts.get(starts.len() / 2)?);
    (starts.len() > 1).then(|| vec![first.to_vec(), second.to_vec()])
}
