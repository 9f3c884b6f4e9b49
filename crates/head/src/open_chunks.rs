//! The bytes of the open float chunks of a partition.
//!
//! All chunks begin at the same half hour and grow at different speeds. With an allocation for each, the slow ones keep
//! the allocator from reusing the pages that the fast ones have left, which wastes more memory than the chunks take.
//!
//! Here each chunk has a slot with spare capacity. A chunk that outgrows its slot gets a new one at the end. When a
//! sixteenth of the bytes are abandoned, all chunks are packed into new slots, in the order of their series. That is
//! the order in which they are written and read.

use std::ops::Range;

use crate::postings::SeriesRef;
use crate::symbols::reserve_eighth;

pub(crate) const OPEN_CHUNK_BYTES_MAX: usize = 4096;
/// All partitions are packed at about the same time. With allocations of one size, each reuses the memory that the one
/// before has freed. jemalloc adds no padding to this size.
const SEGMENT_BYTES: usize = 12 << 10;
/// Slots are multiples of this, so that 32 bits address 32 GiB.
const WORD_BYTES: usize = 8;
/// Minimum size of a slot. It holds the first samples of a chunk.
const SLOT_BYTES_MIN: usize = 32;

/// The size of a new slot for a chunk of this length.
fn slot_bytes(len: usize) -> usize {
    (len + (len / 6).min(64) + 8).next_multiple_of(WORD_BYTES).max(SLOT_BYTES_MIN)
}

/// The location of a chunk. The default has no capacity, and stands for an empty chunk.
#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    start_words: u32,
    capacity: u16,
    len: u16,
}

impl Slot {
    /// The segment of the chunk, and its bytes there.
    #[inline]
    fn place(self) -> (usize, Range<usize>) {
        let start = self.start_words as usize * WORD_BYTES;
        let offset = start % SEGMENT_BYTES;
        (start / SEGMENT_BYTES, offset..offset + usize::from(self.len))
    }
}

/// Slots, one after the other.
#[derive(Debug, Default)]
struct Segments(Vec<Vec<u8>>);

impl Segments {
    fn len_bytes(&self) -> usize {
        self.0.last().map_or(0, |last| (self.0.len() - 1) * SEGMENT_BYTES + last.len())
    }

    #[inline]
    fn get(&self, slot: Slot) -> &[u8] {
        let (segment, range) = slot.place();
        self.0.get(segment).map_or(&[], |bytes| &bytes[range])
    }

    #[inline]
    fn get_mut(&mut self, slot: Slot) -> &mut [u8] {
        let (segment, range) = slot.place();
        self.0.get_mut(segment).map_or(&mut [], |bytes| &mut bytes[range])
    }

    /// Adds a slot with this chunk, unless it is empty.
    fn push(&mut self, chunk: &[u8]) -> Slot {
        assert!(chunk.len() <= OPEN_CHUNK_BYTES_MAX, "an open chunk of {} bytes", chunk.len());
        if chunk.is_empty() {
            return Slot::default();
        }
        let capacity = slot_bytes(chunk.len());
        if self.0.last().is_none_or(|last| last.len() + capacity > SEGMENT_BYTES) {
            // The first segment grows with its slots, because a partition may have very few series.
            self.0.push(Vec::with_capacity(if self.0.is_empty() { 0 } else { SEGMENT_BYTES }));
        }
        let start_words = u32::try_from(self.len_bytes() / WORD_BYTES).expect("a partition has less than 32 GiB");
        let last = self.0.last_mut().expect("one was added");
        let end = last.len() + capacity;
        last.reserve_exact(end.next_power_of_two().min(SEGMENT_BYTES) - last.len());
        last.extend_from_slice(chunk);
        last.resize(end, 0);
        Slot { start_words, capacity: capacity as u16, len: chunk.len() as u16 }
    }
}

#[derive(Debug, Default)]
pub(crate) struct OpenChunks {
    /// The slot of each series, by its number.
    slots: Vec<Slot>,
    segments: Segments,
    /// The size of the slots that no series has any more.
    abandoned_bytes: usize,
    /// The buffer of an [`Appender`].
    tail: Vec<u8>,
}

impl OpenChunks {
    /// Reserves capacity for exactly `count` more series.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.slots.reserve_exact(count);
    }

    /// Adds the chunk of the next series.
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        reserve_eighth(&mut self.slots, 1);
        self.slots.push(self.segments.push(chunk));
    }

    #[inline]
    pub(crate) fn get(&self, r: SeriesRef) -> &[u8] {
        self.segments.get(self.slots[r as usize])
    }

    /// Drops the chunk of a series that has ended, with its slot.
    pub(crate) fn remove(&mut self, r: SeriesRef) {
        let slot = std::mem::take(&mut self.slots[r as usize]);
        self.abandon(slot);
    }

    #[inline]
    pub(crate) fn appender(&mut self, r: SeriesRef) -> Appender<'_> {
        let (start, last) = self.get(r).split_last().map_or((0, None), |(last, rest)| (rest.len(), Some(*last)));
        self.tail.clear();
        self.tail.extend(last);
        Appender { chunks: self, r, start }
    }

    /// Replaces the bytes of a chunk from `start` on by `tail`.
    #[inline]
    fn store_tail(&mut self, r: SeriesRef, start: usize) {
        let slot = &mut self.slots[r as usize];
        let len = start + self.tail.len();
        if len > usize::from(slot.capacity) {
            return self.relocate(r, start);
        }
        slot.len = len as u16;
        self.segments.get_mut(*slot)[start..].copy_from_slice(&self.tail);
    }

    #[cold]
    fn relocate(&mut self, r: SeriesRef, start: usize) {
        let old = self.slots[r as usize];
        self.tail.splice(..0, self.segments.get(old)[..start].iter().copied());
        self.slots[r as usize] = self.segments.push(&self.tail);
        self.abandon(old);
    }

    fn abandon(&mut self, slot: Slot) {
        self.abandoned_bytes += usize::from(slot.capacity);
        // Packing visits each series, also those without a chunk.
        if self.abandoned_bytes > (self.segments.len_bytes() / 16).max(self.slots.len()) {
            self.pack();
        }
    }

    fn pack(&mut self) {
        let old = std::mem::take(&mut self.segments);
        self.slots.iter_mut().for_each(|slot| *slot = self.segments.push(old.get(*slot)));
        self.abandoned_bytes = 0;
    }
}

/// Appends to one chunk. The new bytes are stored when it is dropped, so many samples move the chunk only once.
pub(crate) struct Appender<'a> {
    chunks: &'a mut OpenChunks,
    r: SeriesRef,
    /// The place of the tail in the chunk.
    start: usize,
}

impl Appender<'_> {
    /// The end of the chunk, with at least its last byte.
    pub(crate) fn tail(&mut self) -> &mut Vec<u8> {
        &mut self.chunks.tail
    }

    /// The whole chunk.
    pub(crate) fn whole(&mut self) -> &mut [u8] {
        let OpenChunks { slots, segments, tail, .. } = self.chunks;
        tail.splice(..0, segments.get(slots[self.r as usize])[..self.start].iter().copied());
        self.start = 0;
        tail
    }

    /// Begins the next chunk. It keeps the slot, because it is likely to become as long.
    pub(crate) fn clear(&mut self) {
        self.chunks.tail.clear();
        self.start = 0;
    }
}

impl Drop for Appender<'_> {
    #[inline]
    fn drop(&mut self) {
        self.chunks.store_tail(self.r, self.start);
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    const SERIES: Range<SeriesRef> = 0..5_000;

    /// Appends the first sample, or another one, to each series. Returns how often the chunks were packed.
    fn scrape(chunks: &mut OpenChunks, sample_bytes: fn(SeriesRef) -> u32) -> usize {
        let append = |r: &SeriesRef| {
            let len = if chunks.get(*r).is_empty() { 16 } else { sample_bytes(*r) };
            let abandoned = chunks.abandoned_bytes;
            chunks.appender(*r).tail().extend((0..len).map(|_| 1));
            chunks.abandoned_bytes < abandoned
        };
        SERIES.filter(append).count()
    }

    fn allocated_bytes(chunks: &OpenChunks) -> usize {
        chunks.segments.0.iter().map(Vec::capacity).sum()
    }

    #[test]
    fn growing_chunks_waste_little_and_are_seldom_packed() {
        let speeds: [fn(SeriesRef) -> u32; 2] = [|r| r % 7, |_| 9];
        for sample_bytes in speeds {
            let mut chunks = OpenChunks::default();
            let mut packings = 0;
            SERIES.for_each(|_| chunks.push(&[]));
            for _ in 0..120 {
                packings += scrape(&mut chunks, sample_bytes);
                let used = SERIES.map(|r| chunks.get(r).len()).sum::<usize>();
                let allocated = allocated_bytes(&chunks);
                assert!(allocated < used + used / 8 + 80 * SERIES.len(), "{allocated} for {used}");
                // The allocator could not reuse freed memory for a larger allocation.
                assert!(chunks.segments.0.iter().all(|segment| segment.capacity() == SEGMENT_BYTES));
            }
            assert!(packings < 30, "{packings}");

            // The next chunks fit into the same slots.
            let before = allocated_bytes(&chunks);
            SERIES.for_each(|r| chunks.appender(r).clear());
            assert_eq!((0..120).map(|_| scrape(&mut chunks, sample_bytes)).sum::<usize>(), 0);
            assert_eq!(allocated_bytes(&chunks), before);

            SERIES.for_each(|r| chunks.remove(r));
            assert!(allocated_bytes(&chunks) <= SEGMENT_BYTES);
        }
    }

    #[test]
    fn a_few_series_do_not_take_a_whole_segment() {
        let mut chunks = OpenChunks::default();
        [20, 50, 100].into_iter().for_each(|len| chunks.push(&vec![0; len]));
        assert_eq!(allocated_bytes(&chunks), 256);
    }

    proptest! {
        /// Compares the chunks with a vector for each.
        #[test]
        fn chunks_keep_their_bytes_while_others_move(
            lengths in proptest::collection::vec(prop_oneof![0..40usize, 900..1100usize], 1..40),
            steps in proptest::collection::vec((any::<u32>(), prop_oneof![0..40usize, 0..2000usize], 0..8), 0..300),
        ) {
            let bytes = |seed: usize, len: usize| (0..len).map(move |n| (seed * 31 + n) as u8);
            let mut expected: Vec<Vec<u8>> = (0..).zip(lengths).map(|(r, len)| bytes(r, len).collect()).collect();
            let mut chunks = OpenChunks::default();
            expected.iter().for_each(|chunk| chunks.push(chunk));
            for (step, (r, len, action)) in steps.into_iter().enumerate() {
                let r = r % expected.len() as u32;
                if action == 2 {
                    chunks.remove(r);
                    expected[r as usize].clear();
                    continue;
                }
                let mut appender = chunks.appender(r);
                let own = &mut expected[r as usize];
                if action == 0 || own.len() + len > OPEN_CHUNK_BYTES_MAX {
                    appender.clear();
                    own.clear();
                }
                for end in [appender.tail(), own] {
                    end.last_mut().into_iter().for_each(|last| *last ^= 1);
                    end.extend(bytes(step, len));
                }
                if action == 1 {
                    prop_assert_eq!(&*appender.whole(), &expected[r as usize][..]);
                }
            }
            for (r, own) in (0..).zip(&expected) {
                prop_assert_eq!(chunks.get(r), own);
            }
        }
    }
}
