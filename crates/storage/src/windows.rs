//! The windows that a query reads, for stores that can then return less.

use chunkenc::{CELL_MS, CELL_TAIL_MS};
use model::TimestampMs;

use crate::SampleUse;

/// Bound for the times and lengths of windows. Keeps sums of them from overflowing.
const TIME_MAX: i64 = 1 << 58;

/// The windows `(end - width, end]` of the steps of a query.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StepWindows {
    first_end: i64,
    step: i64,
    count: i64,
    width: i64,
    /// Which skeletons may replace chunks.
    pub skeletons: SkeletonUse,
    /// What the query computes from the samples, as in [`crate::WantedSamples::For`].
    pub used: Option<SampleUse>,
}

/// What a query needs of the samples in its windows, as far as a skeleton has it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SkeletonUse {
    /// The query needs all samples.
    Never,
    /// The newest sample. The start of a window does not matter then.
    Newest,
    /// The first sample, the last two, the extremes, the count or the sum.
    Summary,
    /// Like `Summary`, and also the samples around each decrease.
    Falls,
}

impl StepWindows {
    /// Creates the windows. Times and lengths are in milliseconds. `None` if there is no window, or if a time is
    /// millions of years away.
    pub fn new(first_end: i64, step: i64, count: i64, width: i64, skeletons: SkeletonUse) -> Option<StepWindows> {
        let step = if count == 1 { 1 } else { step };
        let are_lengths = [step, count, width, step.checked_mul(count)?].iter().all(|n| (1..TIME_MAX).contains(n));
        let is_valid = are_lengths && (-TIME_MAX..TIME_MAX).contains(&first_end);
        is_valid.then_some(StepWindows { first_end, step, count, width, skeletons, used: None })
    }

    /// The first four arguments of [`StepWindows::new`].
    pub fn numbers(&self) -> [i64; 4] {
        [self.first_end, self.step, self.count, self.width]
    }

    /// The time between two windows that neither covers, in milliseconds.
    pub fn gap_ms(&self) -> i64 {
        (self.step - self.width).max(0)
    }

    /// Whether a window has any of the times from `mint` to `maxt`, inclusive.
    #[inline]
    pub fn overlap(&self, mint: TimestampMs, maxt: TimestampMs) -> bool {
        let next = self.edges_before(self.first_end, mint);
        next < self.count && self.first_end + next * self.step - self.width < maxt.0
    }

    /// Whether all cells from `mint` to `maxt` fit: windows end only at their ends, and begin only in their last minutes.
    pub fn fit(&self, mint: TimestampMs, maxt: TimestampMs) -> bool {
        let edges_fit = |first: i64, slack: i64| {
            let within = self.edges_before(first, mint)..self.edges_before(first, maxt);
            let distinct = if self.step % CELL_MS == 0 { 1 } else { usize::MAX };
            within.take(distinct).all(|i| (-first - i * self.step).rem_euclid(CELL_MS) <= slack)
        };
        match self.skeletons {
            SkeletonUse::Never => false,
            SkeletonUse::Newest => edges_fit(self.first_end, 0),
            SkeletonUse::Summary | SkeletonUse::Falls => {
                edges_fit(self.first_end, 0) && edges_fit(self.first_end - self.width, CELL_TAIL_MS)
            }
        }
    }

    /// Whether this skeleton of the samples from `mint` to `maxt` gives the same result as those.
    pub fn accept(&self, mint: TimestampMs, maxt: TimestampMs, skeleton: &[u8]) -> bool {
        (self.skeletons != SkeletonUse::Falls || chunkenc::skeleton_has_falls(skeleton)) && self.fit(mint, maxt)
    }

    /// The number of steps whose edge is before `t`, if that of the first step is `first`.
    #[inline]
    fn edges_before(&self, first: i64, t: TimestampMs) -> i64 {
        let ahead = t.0.saturating_sub(first);
        if ahead <= 0 { 0 } else { ((ahead - 1) / self.step + 1).min(self.count) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MINUTE: i64 = 60_000;
    const HOUR: i64 = 60 * MINUTE;

    #[test]
    fn a_window_has_its_end_but_not_its_start() {
        let windows = StepWindows::new(100, 50, 3, 10, SkeletonUse::Never).unwrap();
        for mint in 80..210 {
            for maxt in mint..210 {
                let expected = (mint..=maxt).any(|t| matches!(t, 91..=100 | 141..=150 | 191..=200));
                assert_eq!(windows.overlap(TimestampMs(mint), TimestampMs(maxt)), expected, "{mint} {maxt}");
            }
        }
        assert!(windows.overlap(TimestampMs(i64::MIN), TimestampMs(i64::MAX)));
        assert!(!windows.overlap(TimestampMs(i64::MAX), TimestampMs(i64::MAX)));
    }

    #[test]
    fn cells_fit_if_windows_end_at_their_ends_and_begin_in_their_last_minutes() {
        use SkeletonUse::{Never, Newest, Summary};
        for (first_end, step, count, width, skeletons, expected) in [
            (0, HOUR, 99, HOUR, Summary, true),
            (0, HOUR, 99, HOUR + MINUTE, Summary, true),
            (0, HOUR, 99, HOUR + MINUTE + 1, Summary, false),
            (0, HOUR, 99, HOUR - 1, Summary, false),
            (0, HOUR, 99, 5 * MINUTE, Summary, false),
            (0, HOUR, 99, 5 * MINUTE, Newest, true),
            (0, HOUR, 99, HOUR, Never, false),
            (1, HOUR, 99, 5 * MINUTE, Newest, false),
            (-1, HOUR, 99, HOUR, Summary, false),
            (0, 45 * MINUTE, 99, HOUR, Newest, false),
            // Edges outside of the skeleton do not matter.
            (20 * HOUR + 7, 1, 1, 10 * HOUR + 8, Summary, true),
            (20 * HOUR + 7, 1, 1, 10 * HOUR, Summary, false),
            (21 * HOUR + 7, MINUTE, 99, 20 * HOUR, Summary, true),
        ] {
            let windows = StepWindows::new(first_end, step, count, width, skeletons).unwrap();
            assert_eq!(windows.fit(TimestampMs(10 * HOUR), TimestampMs(20 * HOUR + 7)), expected, "{windows:?}");
        }
    }

    #[test]
    fn windows_that_could_overflow_are_rejected() {
        for [first_end, step, count, width] in [
            [i64::MIN, 1, 1, 1],
            [0, 0, 2, 1],
            [0, 1, 0, 1],
            [0, 1, 1, 0],
            [0, 1 << 40, 1 << 40, 1],
            [0, 1, 1, i64::MAX],
        ] {
            assert_eq!(StepWindows::new(first_end, step, count, width, SkeletonUse::Never), None);
        }
    }
}
