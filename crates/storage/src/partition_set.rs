//! Sets of partitions.

use model::{PartitionId, SeriesId};

/// Words of 64 bits in a [`PartitionSet`].
pub const PARTITION_WORDS: usize = 64;

/// The maximum number of partitions in a set.
const FINEST: u32 = 64 * PARTITION_WORDS as u32;

/// A part of all series ids. Partitions are prefixes of ids, so sets can be compared even if their sources divide the
/// ids into different numbers of partitions.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PartitionSet(pub Box<[u64; PARTITION_WORDS]>);

impl Default for PartitionSet {
    /// The empty set.
    fn default() -> PartitionSet {
        PartitionSet(Box::new([0; PARTITION_WORDS]))
    }
}

impl PartitionSet {
    /// The set of all series.
    pub fn all() -> PartitionSet {
        PartitionSet(Box::new([u64::MAX; PARTITION_WORDS]))
    }

    /// The set of these partitions out of `count`, which is a power of two.
    pub fn new(count: u32, partitions: impl IntoIterator<Item = PartitionId>) -> PartitionSet {
        let mut set = PartitionSet::default();
        let finest = |partition: u64| partition * u64::from(FINEST) / u64::from(count);
        for PartitionId(partition) in partitions.into_iter().filter(|partition| partition.0 < count) {
            let first = finest(partition.into());
            for bit in first..finest(u64::from(partition) + 1).max(first + 1) {
                set.0[(bit / 64) as usize] |= 1 << (bit % 64);
            }
        }
        set
    }

    /// Whether the series belongs to one of the partitions.
    pub fn contains(&self, id: SeriesId) -> bool {
        self.has_bit(id.partition(FINEST).0)
    }

    /// Whether a series can be in both sets.
    pub fn intersects(&self, other: &PartitionSet) -> bool {
        self.0.iter().zip(other.0.iter()).any(|(a, b)| a & b != 0)
    }

    /// Adds all partitions of `other`.
    pub fn add(&mut self, other: &PartitionSet) {
        self.0.iter_mut().zip(other.0.iter()).for_each(|(a, b)| *a |= b);
    }

    /// The position of the lowest partition among all ids. `None` for the empty set.
    pub fn lowest(&self) -> Option<u32> {
        (0u32..).zip(self.0.iter()).find(|(_, word)| **word != 0).map(|(at, word)| 64 * at + word.trailing_zeros())
    }

    /// How many partitions out of `count` the set amounts to.
    pub fn len_of(&self, count: u32) -> u32 {
        let bits: u32 = self.0.iter().map(|word| word.count_ones()).sum();
        (bits * count.min(FINEST)).div_ceil(FINEST)
    }

    fn has_bit(&self, bit: u32) -> bool {
        self.0[bit as usize / 64] >> (bit % 64) & 1 == 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sets_of_different_partition_counts_are_compared_by_their_ids() {
        let set = |count, partition| PartitionSet::new(count, [PartitionId(partition)]);
        let id = SeriesId(0xabcd << 112);
        for (count, partition) in [(1, 0), (16, 0xa), (256, 0xab), (4096, 0xabc), (65_536, 0xabcd)] {
            assert!(set(count, partition).contains(id) && set(count, partition).intersects(&set(16, 0xa)), "{count}");
            assert!(!set(count, partition + 3).contains(id), "{count}");
        }
        assert!(!set(16, 0xa).intersects(&set(256, 0xb0)));
        assert_eq!((set(16, 1).lowest(), PartitionSet::default().lowest()), (Some(256), None));
        assert_eq!((set(16, 1).len_of(64), PartitionSet::all().len_of(64)), (4, 64));
    }
}
