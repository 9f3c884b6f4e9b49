//! Two flags and a position of each series, in the four bytes that a series has left.

use std::ops::RangeInclusive;

const RETIRING: u32 = 1 << 31;
const HAD_HISTOGRAMS: u32 = 1 << 30;
/// The low bits of the position of the batch that brought the newest sample.
const POSITION: u32 = HAD_HISTOGRAMS - 1;

#[derive(Clone, Copy, Default)]
pub(crate) struct SeriesMarks(u32);

impl SeriesMarks {
    /// Set by the garbage collector. The next sample must come with the definition again, otherwise the series is
    /// removed.
    pub(crate) fn is_retiring(self) -> bool {
        self.0 & RETIRING != 0
    }

    /// Returns the previous value.
    pub(crate) fn set_retiring(&mut self, is_retiring: bool) -> bool {
        let was_retiring = self.is_retiring();
        self.0 = self.0 & !RETIRING | if is_retiring { RETIRING } else { 0 };
        was_retiring
    }

    /// Whether a chunk may have histograms. Set by [`crate::partition::Partition::note_histograms`].
    pub(crate) fn had_histograms(self) -> bool {
        self.0 & HAD_HISTOGRAMS != 0
    }

    pub(crate) fn note_histograms(&mut self) {
        self.0 |= HAD_HISTOGRAMS;
    }

    pub(crate) fn set_written(&mut self, position: u64) {
        self.0 = self.0 & !POSITION | position as u32 & POSITION;
    }

    /// The batch that brought the newest sample, if it is one of these, which are the latest.
    pub(crate) fn written_in(self, positions: &RangeInclusive<u64>) -> Option<u64> {
        let after_start = self.0.wrapping_sub(*positions.start() as u32) & POSITION;
        Some(positions.start() + u64::from(after_start)).filter(|position| positions.contains(position))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_position_is_found_across_the_wrap_of_its_bits_whatever_the_flags_are() {
        let wrap = u64::from(POSITION) + 1;
        for position in [5, wrap - 1, wrap, 7 * wrap + 1] {
            let mut marks = SeriesMarks::default();
            marks.set_retiring(true);
            marks.note_histograms();
            marks.set_written(position);
            assert!(marks.is_retiring() && marks.had_histograms());
            assert_eq!(marks.written_in(&(position - 3..=position)), Some(position));
            assert_eq!(marks.written_in(&(position..=position + 3)), Some(position));
            assert_eq!(marks.written_in(&(position + 1..=position + 3)), None);
        }
    }
}
