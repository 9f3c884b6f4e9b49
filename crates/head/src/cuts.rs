//! Finds the batches that a cut hides.

use std::collections::VecDeque;
use std::ops::RangeInclusive;

use model::{DurationMs, TimestampMs};
use storage::WriteCut;

use crate::marks::SeriesMarks;

/// A query that runs for longer may see later scrapes.
const KEPT_FOR: DurationMs = DurationMs::mins(5);
/// Protects memory.
const SCRAPES_MAX: usize = 1 << 16;

/// The recent batches that name the time from which they are visible, by position.
#[derive(Default)]
pub(crate) struct RecentScrapes(VecDeque<RecentScrape>);

struct RecentScrape {
    position: u64,
    visible_from: TimestampMs,
    /// The latest `visible_from` of this and all earlier batches.
    latest: TimestampMs,
}

/// Batches whose samples a selection leaves out, where they are the newest of their series.
#[derive(Clone)]
pub(crate) struct HiddenBatches {
    positions: RangeInclusive<u64>,
    /// Sorted. If set, only these of `positions`.
    only: Option<Vec<u64>>,
}

impl RecentScrapes {
    pub(crate) fn push(&mut self, position: u64, visible_from: TimestampMs) {
        let latest = self.0.back().map_or(visible_from, |last| last.latest.max(visible_from));
        while self.0.len() >= SCRAPES_MAX || self.0.front().is_some_and(|first| !first.is_near(visible_from)) {
            self.0.pop_front();
        }
        // After the clock was set back, nothing may be left.
        let latest = if self.0.is_empty() { visible_from } else { latest };
        self.0.push_back(RecentScrape { position, visible_from, latest });
    }

    /// The positions of the batches that are not visible at `time`, ascending.
    pub(crate) fn hidden_at(&self, time: TimestampMs) -> impl Iterator<Item = u64> {
        let candidates = self.0.range(self.0.partition_point(|scrape| scrape.latest <= time)..);
        candidates.filter(move |scrape| scrape.visible_from > time).map(|scrape| scrape.position)
    }

    /// `applied` is the position of the last batch.
    pub(crate) fn hidden_by(&self, cut: Option<WriteCut>, applied: u64) -> HiddenBatches {
        let (first, only) = match cut {
            None => (applied + 1, None),
            Some(WriteCut::Position(position)) => (position + 1, None),
            Some(WriteCut::Time(time)) => {
                let only = Vec::from_iter(self.hidden_at(time));
                (only.first().copied().unwrap_or(applied + 1), Some(only))
            }
        };
        HiddenBatches { positions: first..=applied, only }
    }
}

impl RecentScrape {
    fn is_near(&self, time: TimestampMs) -> bool {
        (self.visible_from - time).0.abs() < KEPT_FOR.0
    }
}

impl HiddenBatches {
    pub(crate) fn has_newest_sample(&self, marks: SeriesMarks) -> bool {
        let is_listed = |position| self.only.as_ref().is_none_or(|only| only.binary_search(&position).is_ok());
        marks.written_in(&self.positions).is_some_and(is_listed)
    }
}
