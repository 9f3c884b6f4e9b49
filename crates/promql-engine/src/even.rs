//! Evenly spaced samples, which most series have. Their position is computed instead of searched.

use super::column::Grid;

/// Samples with exactly `gap` milliseconds between them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Even {
    first: i64,
    gap: i64,
    count: i64,
}

/// The number of samples at or before each step, if steps are a multiple of the gap: zero at first, then `stride`
/// more at each step, then all.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Counts {
    /// Number of steps before the first sample.
    pub(crate) before: usize,
    /// Number of the following steps that have new samples.
    pub(crate) within: usize,
    /// Number of samples at the first of these.
    pub(crate) first: usize,
    /// Number of new samples at each of the others.
    pub(crate) stride: usize,
}

impl Even {
    /// `None` if there are fewer than three samples, or if any gap differs.
    pub(crate) fn detect(ts: &[i64]) -> Option<Even> {
        let [first, second, .., last] = ts else { return None };
        let gap = second.checked_sub(*first).filter(|gap| *gap > 0)?;
        let count = i64::try_from(ts.len()).ok()?;
        if first.checked_add(gap.checked_mul(count - 1)?) != Some(*last) {
            return None;
        }
        // Uses no comparisons, so that it compiles to SIMD instructions. Not every processor has them for comparisons
        // of 64 bits.
        let is_even = |ts: &[i64]| ts.windows(2).fold(0, |odd, pair| odd | (pair[1].wrapping_sub(pair[0]) ^ gap)) == 0;
        // Jitter usually shows in the first samples.
        let split = (ts.len() - 1).min(32);
        (is_even(&ts[..=split]) && is_even(&ts[split..])).then_some(Even { first: *first, gap, count })
    }

    /// Milliseconds between samples.
    pub(crate) fn gap(self) -> i64 {
        self.gap
    }

    /// The number of samples at or before the steps of `grid`, shifted such that the first step is at `start`.
    pub(crate) fn counts(self, start: i64, grid: Grid) -> Option<Counts> {
        if grid.step % self.gap != 0 {
            return None;
        }
        let stride = grid.step / self.gap;
        // As if samples continued in both directions without end.
        let first = start.checked_sub(self.first)?.div_euclid(self.gap) + 1;
        let before = if first > 0 { 0 } else { first.checked_neg()? / stride + 1 };
        let until = if first > self.count { 0 } else { (self.count - first) / stride + 1 };
        let steps = |n: i64| usize::try_from(n).map_or(grid.count, |n| n.min(grid.count));
        let before_steps = steps(before);
        let until_steps = steps(until);
        let first = usize::try_from(first.checked_add(before.checked_mul(stride)?)?).ok()?;
        let within = until_steps.saturating_sub(before_steps);
        let stride = usize::try_from(stride).ok()?;
        Some(Counts { before: before_steps, within, first, stride })
    }
}

/// Whether each timestamp is greater than the one before.
pub(crate) fn is_ascending(ts: &[i64]) -> bool {
    // As above without comparisons. Gaps of up to 2^32 ms cannot add up to an overflow that ends above the start.
    let gaps = ts.windows(2).fold(0, |all, pair| all | pair[1].wrapping_sub(pair[0]).wrapping_sub(1));
    (gaps >> 32 == 0 && ts.first() <= ts.last()) || ts.is_sorted_by(|a, b| a < b)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn samples_are_even_if_all_gaps_are_equal() {
        let gap = |ts: &[i64]| Even::detect(ts).map(Even::gap);
        assert_eq!(gap(&[0, 15, 30, 45]), Some(15));
        assert_eq!(gap(&[i64::MIN, -1, i64::MAX - 1]), None);
        for odd in [&[0, 15][..], &[], &[0, 15, 31], &[0, 15, 29, 45], &[0, 0, 0], &[30, 15, 0], &[0, 10, 40, 30]] {
            assert_eq!(gap(odd), None, "{odd:?}");
        }
    }

    #[test]
    fn one_odd_gap_is_found_wherever_it_is() {
        for at in 0..70 {
            let mut ts: Vec<i64> = (0..70).map(|i| i * 15).collect();
            ts[at] += 1;
            assert!(Even::detect(&ts).is_none() && is_ascending(&ts), "{at}");
            ts[at] += 14;
            assert_eq!(is_ascending(&ts), at == 69, "{at}");
        }
        assert!(is_ascending(&[]) && is_ascending(&[i64::MIN, 0, i64::MAX]));
        assert!(!is_ascending(&[i64::MAX - 1, i64::MAX, i64::MIN]));
    }

    proptest! {
        #[test]
        fn computed_counts_equal_searched_counts(
            first in -500i64..500, gap in 1i64..20, n in 3i64..40, start in -900i64..900, stride in 1i64..9, count in 0usize..60,
        ) {
            let ts: Vec<i64> = (0..n).map(|i| first + i * gap).collect();
            let grid = Grid { start: 7, step: stride * gap, count, is_instant: false };
            let counts = Even::detect(&ts).unwrap().counts(start, grid).unwrap();
            let computed = (0..count).map(|i| match i.checked_sub(counts.before) {
                None => 0,
                Some(i) if i < counts.within => counts.first + i * counts.stride,
                Some(_) => ts.len(),
            });
            let found = (0..count as i64).map(|i| ts.partition_point(|t| *t <= start + i * grid.step));
            prop_assert_eq!(computed.collect::<Vec<_>>(), found.collect::<Vec<_>>());
        }
    }
}
