//! Chooses how many bytes of each series id a compact batch has. A receiver that finds no series or the wrong one for a
//! short id gets the batch again with full ids, so a bad choice costs only bytes.

use std::sync::atomic::{AtomicUsize, Ordering};

use batch::ShortIdBytes;

/// Length of ids in responses to fetches. It is enough for any head and any order of series, because such a response is
/// large, and is repeated as a whole.
pub(crate) const FETCHED: ShortIdBytes = ShortIdBytes::new(6);

/// Points for a miss; a hit subtracts one. A further byte costs as much as repeating one push in twenty. Ids grow if
/// more than one push in this many is repeated.
const MISS_POINTS: usize = 32;
const POINTS_PER_BYTE: usize = 4 * MISS_POINTS;
/// Caps the points. Further misses come from unknown series, for which longer ids do not help.
const POINTS_MAX: usize = (FETCHED.get() - ShortIdBytes::MIN.get()) * POINTS_PER_BYTE - 1;

/// The length of ids in pushes to one member. It grows with misses, and shrinks with other pushes.
#[derive(Debug, Default)]
pub(crate) struct PushedIdBytes {
    points: AtomicUsize,
}

impl PushedIdBytes {
    pub(crate) fn get(&self) -> ShortIdBytes {
        ShortIdBytes::new(ShortIdBytes::MIN.get() + self.points.load(Ordering::Relaxed) / POINTS_PER_BYTE)
    }

    pub(crate) fn record_hit(&self) {
        self.change(|points| points.saturating_sub(1));
    }

    pub(crate) fn record_miss(&self) {
        self.change(|points| (points + MISS_POINTS).min(POINTS_MAX));
    }

    fn change(&self, change: impl Fn(usize) -> usize) {
        // An update that is lost to a concurrent one does no harm.
        self.points.store(change(self.points.load(Ordering::Relaxed)), Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_grow_with_frequent_misses_and_shrink_again() {
        let bytes = PushedIdBytes::default();
        let after = |pushes: usize, misses_one_in: usize| {
            (1..=pushes).for_each(|n| if n % misses_one_in == 0 { bytes.record_miss() } else { bytes.record_hit() });
            bytes.get().get()
        };
        assert_eq!([after(1000, 50), after(4, 1), after(1000, 1), after(128, 999), after(128, 999)], [3, 4, 5, 4, 3]);
    }
}
