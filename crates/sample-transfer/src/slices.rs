//! Adapts how much data one remote read request covers.

use model::{DurationMs, TimeRange, TimestampMs};

use crate::DAY;

/// Slices end at multiples of their length. Down to half an hour, chunks mostly end there too, and need not be cut.
const LENGTHS: [DurationMs; 6] =
    [DAY, DurationMs::hours(6), DurationMs::hours(2), DurationMs::mins(30), DurationMs::mins(10), DurationMs::mins(2)];
const FIRST_LEVEL: usize = 2;
/// Slices shorter than those of this level load the same chunks. So a server that supports shards gets requests for
/// parts of the series instead.
const SHARDED_LEVEL: usize = 3;
const SHARDS_MAX: u32 = 256;
/// The server holds a response in memory. The next slice is longer after a small one, and shorter after a large one.
const SMALL_BYTES: u64 = 16 << 20;
const LARGE_BYTES: u64 = 256 << 20;

pub(crate) struct ReadSlices {
    /// An index of [`LENGTHS`].
    level: usize,
    /// The lowest allowed level. The server rejected longer slices.
    level_min: usize,
    level_max: usize,
    /// Requests for one slice; a power of two.
    pub(crate) shards: u32,
    shards_max: u32,
}

impl ReadSlices {
    pub(crate) fn by_time() -> ReadSlices {
        ReadSlices { level: FIRST_LEVEL, level_min: 0, level_max: LENGTHS.len() - 1, shards: 1, shards_max: 1 }
    }

    pub(crate) fn by_time_and_series() -> ReadSlices {
        ReadSlices { level_max: SHARDED_LEVEL, shards_max: SHARDS_MAX, ..ReadSlices::by_time() }
    }

    /// Lets slices grow again: another day may have fewer series.
    pub(crate) fn forget_rejections(&mut self) {
        self.level_min = 0;
        self.shards = (self.shards / 2).max(1);
    }

    pub(crate) fn first_of(&self, range: TimeRange) -> TimeRange {
        let length = LENGTHS[self.level].0;
        let end = TimestampMs(range.mint.0.saturating_add(length - range.mint.0.rem_euclid(length)));
        TimeRange::new(range.mint, end.min(range.maxt))
    }

    pub(crate) fn on_response(&mut self, slice: TimeRange, bytes: u64) {
        if bytes > LARGE_BYTES {
            self.level = self.level.max(SHARDED_LEVEL.min(self.level + 1));
        } else if bytes < SMALL_BYTES && slice.maxt - slice.mint == LENGTHS[self.level] && self.level > self.level_min {
            self.level -= 1;
        }
    }

    /// Returns whether there is a shorter length.
    pub(crate) fn shorten(&mut self) -> bool {
        let is_possible = self.level < self.level_max;
        self.level += usize::from(is_possible);
        self.level_min = self.level;
        is_possible
    }

    /// Returns whether there can be twice the shards.
    pub(crate) fn split(&mut self) -> bool {
        let is_possible = self.shards < self.shards_max;
        self.shards <<= u32::from(is_possible);
        is_possible
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slices_grow_after_small_responses_and_shrink_after_large_ones() {
        let mut slices = ReadSlices::by_time();
        let mut rest = TimeRange::new(TimestampMs(0), TimestampMs::MAX);
        let hours = [0, SMALL_BYTES, 0, LARGE_BYTES + 1, LARGE_BYTES + 1, 0].map(|bytes| {
            let slice = slices.first_of(rest);
            slices.on_response(slice, bytes);
            rest.mint = slice.maxt;
            slice.maxt.0 / 3_600_000
        });
        assert_eq!(hours, [2, 6, 12, 24, 30, 32]);
    }
}
