//! The bytes of the open float chunks of a partition, in one buffer.
//!
//! All chunks begin at the same half hour and grow at different speeds. With an allocation for each, the slow ones keep
//! the allocator from reusing the pages that the fast ones have left, which wastes more memory than the chunks take.
//!
//! Here each chunk has a slot with some room to grow. A chunk that outgrows its slot gets a new one at the end. When the
//! abandoned slots are an eighth of the buffer, all chunks are packed into a new one, in the order of their series.
//! That is the order in which they are written and read.

use std::ops::Range;

use crate::postings::SeriesRef;
use crate::symbols::reserve_eighth;

pub(crate) const OPEN_CHUNK_BYTES_MAX: usize = 1 << 15;
/// Slots are multiples of this, so that 32 bits address 32 GiB.
const WORD_BYTES: usize = 8;
/// Holds the first samples of a chunk.
const SLOT_BYTES_MIN: usize = 32;

/// The size of a new slot for a chunk of this length.
fn slot_bytes(len: usize) -> usize {
    if len == 0 { 0 } else { (len + len / 6 + 8).next_multiple_of(WORD_BYTES).max(SLOT_BYTES_MIN) }
}

#[derive(Clone, Copy, Debug, Default)]
struct Slot {
    start_words: u32,
    capacity: u16,
    len: u16,
}

impl Slot {
    /// Adds a slot with this chunk to `bytes`.
    fn append(bytes: &mut Vec<u8>, chunk: &[u8]) -> Slot {
        let (start, len) = (bytes.len(), chunk.len());
        assert!(len <= OPEN_CHUNK_BYTES_MAX, "an open chunk of {len} bytes");
        let start_words = u32::try_from(start / WORD_BYTES).expect("less than 32 GiB of open chunks in a partition");
        bytes.extend_from_slice(chunk);
        bytes.resize(start + slot_bytes(len), 0);
        Slot { start_words, capacity: slot_bytes(len) as u16, len: len as u16 }
    }

    fn chunk(self) -> Range<usize> {
        let start = self.start_words as usize * WORD_BYTES;
        start..start + usize::from(self.len)
    }
}

#[derive(Debug, Default)]
pub(crate) struct OpenChunks {
    /// By series.
    slots: Vec<Slot>,
    bytes: Vec<u8>,
    /// The part of `bytes` that belongs to no slot.
    abandoned_bytes: usize,
    /// The buffer of an [`Appender`].
    tail: Vec<u8>,
}

impl OpenChunks {
    /// Makes room for exactly this many more series, and for about this many bytes of their chunks.
    pub(crate) fn reserve(&mut self, count: usize, chunk_bytes: usize) {
        self.slots.reserve_exact(count);
        self.bytes.reserve_exact(chunk_bytes);
    }

    /// Releases the memory that no chunk has needed.
    pub(crate) fn shrink(&mut self) {
        self.bytes.shrink_to(self.bytes.len() + self.bytes.len() / 8);
    }

    pub(crate) fn len_bytes(&self) -> usize {
        self.bytes.len()
    }

    /// Adds the chunk of the next series.
    pub(crate) fn push(&mut self, chunk: &[u8]) {
        reserve_eighth(&mut self.slots, 1);
        reserve_eighth(&mut self.bytes, slot_bytes(chunk.len()));
        self.slots.push(Slot::append(&mut self.bytes, chunk));
    }

    #[inline]
    pub(crate) fn get(&self, r: SeriesRef) -> &[u8] {
        &self.bytes[self.slots[r as usize].chunk()]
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
        let (slot, len) = (&mut self.slots[r as usize], start + self.tail.len());
        if len > usize::from(slot.capacity) {
            return self.relocate(r, start);
        }
        slot.len = len as u16;
        self.bytes[slot.chunk()][start..].copy_from_slice(&self.tail);
    }

    #[cold]
    fn relocate(&mut self, r: SeriesRef, start: usize) {
        let old = self.slots[r as usize];
        self.tail.splice(..0, self.bytes[old.chunk()][..start].iter().copied());
        reserve_eighth(&mut self.bytes, slot_bytes(self.tail.len()));
        self.slots[r as usize] = Slot::append(&mut self.bytes, &self.tail);
        self.abandon(old);
    }

    fn abandon(&mut self, slot: Slot) {
        self.abandoned_bytes += usize::from(slot.capacity);
        // Packing visits each series, also those without a chunk.
        if self.abandoned_bytes > (self.bytes.len() / 8).max(self.slots.len()) {
            self.pack();
        }
    }

    fn pack(&mut self) {
        let needed: usize = self.slots.iter().map(|slot| slot_bytes(usize::from(slot.len))).sum();
        // The rest is for the chunks that move until the next time. It takes no memory before it is written.
        let mut packed = Vec::with_capacity(needed + needed / 4);
        for slot in &mut self.slots {
            *slot = Slot::append(&mut packed, &self.bytes[slot.chunk()]);
        }
        (self.bytes, self.abandoned_bytes) = (packed, 0);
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
        let OpenChunks { slots, bytes, tail, .. } = self.chunks;
        tail.splice(..0, bytes[slots[self.r as usize].chunk()][..self.start].iter().copied());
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

    /// Appends the first sample, or another one of up to six bytes, to each series.
    fn scrape(chunks: &mut OpenChunks) {
        for r in SERIES {
            let len = if chunks.get(r).is_empty() { 16 } else { r % 7 };
            chunks.appender(r).tail().extend((0..len).map(|_| 1));
        }
    }

    #[test]
    fn chunks_that_grow_at_different_speeds_waste_little_and_are_seldom_packed() {
        let (mut chunks, mut packings) = (OpenChunks::default(), 0);
        SERIES.for_each(|_| chunks.push(&[]));
        for _ in 0..120 {
            let buffer = chunks.bytes.as_ptr();
            scrape(&mut chunks);
            packings += usize::from(chunks.bytes.as_ptr() != buffer);
            let used: usize = SERIES.map(|r| chunks.get(r).len()).sum();
            assert!(chunks.bytes.len() < used + used / 3 + 20 * SERIES.len(), "{} for {used}", chunks.bytes.len());
        }
        assert!(packings < 25, "{packings}");

        // The next chunks fit into the same slots.
        let before = (chunks.bytes.len(), chunks.abandoned_bytes);
        SERIES.for_each(|r| chunks.appender(r).clear());
        (0..120).for_each(|_| scrape(&mut chunks));
        assert_eq!((chunks.bytes.len(), chunks.abandoned_bytes), before);

        SERIES.for_each(|r| chunks.remove(r));
        assert!(chunks.bytes.capacity() <= 2 * SERIES.len(), "{}", chunks.bytes.capacity());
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
                let (mut appender, own) = (chunks.appender(r), &mut expected[r as usize]);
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
