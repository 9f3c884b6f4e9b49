//! The scrape interval of a series at each time: that of its densest replica.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use model::DurationMs;

use super::{DecodedReplica, MARGIN};

/// With fewer samples, the median interval of a chunk may be a gap.
pub(super) const SAMPLES_MIN: usize = 4;
/// For samples without any neighbour: Prometheus' default `scrape_interval`.
const INTERVAL_DEFAULT: DurationMs = DurationMs::mins(1);

pub(super) struct Intervals {
    /// Pairs of a time and the interval that applies from then until the next entry.
    steps: Vec<(i64, i64)>,
    least: i64,
}

/// The scrape interval that a chunk suggests for a time range. Of the estimates that cover a time, the lowest in sort
/// order counts.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Estimate {
    /// The chunk is short, or only near that time.
    is_weak: bool,
    interval: i64,
    first: i64,
    last: i64,
}

impl Intervals {
    pub(super) fn new(replicas: &[DecodedReplica]) -> Intervals {
        let mut estimates = Vec::new();
        for replica in replicas {
            for chunk in &replica.chunks {
                let Some(interval) = chunk.median_interval else { continue };
                let first = replica.time(chunk.samples.start);
                let last = replica.time(chunk.samples.end - 1);
                if chunk.samples.len() >= SAMPLES_MIN {
                    estimates.push(Estimate { is_weak: false, interval, first, last });
                }
                let first = first.saturating_sub(MARGIN.0);
                estimates.push(Estimate { is_weak: true, interval, first, last: last.saturating_add(MARGIN.0) });
            }
        }
        let mut changes: Vec<i64> = estimates.iter().flat_map(|one| [one.first, one.last.saturating_add(1)]).collect();
        changes.sort_unstable();
        estimates.sort_unstable_by_key(|estimate| Reverse(estimate.first));
        let mut begun = BinaryHeap::new();
        let mut steps = vec![(i64::MIN, INTERVAL_DEFAULT.0)];
        for at in changes {
            while let Some(estimate) = estimates.pop_if(|estimate| estimate.first <= at) {
                begun.push(Reverse(estimate));
            }
            while begun.peek().is_some_and(|least| least.0.last < at) {
                begun.pop();
            }
            steps.push((at, begun.peek().map_or(INTERVAL_DEFAULT.0, |least| least.0.interval)));
        }
        steps.dedup_by_key(|(_, interval)| *interval);
        let least = steps.iter().map(|(_, interval)| *interval).min().unwrap_or(INTERVAL_DEFAULT.0);
        Intervals { steps, least }
    }

    pub(super) fn at(&self, time: i64) -> i64 {
        self.steps[self.steps.partition_point(|(from, _)| *from <= time) - 1].1
    }

    /// Whether a sample is missing between two times.
    pub(super) fn is_gap(&self, before: i64, after: i64) -> bool {
        !reaches(before, after, self.least) && !reaches(before, after, self.at(before).min(self.at(after)))
    }
}

/// Whether two times are at most one and a half intervals apart.
pub(super) fn reaches(before: i64, after: i64, interval: i64) -> bool {
    after.saturating_sub(before) <= interval.saturating_add(interval / 2)
}
