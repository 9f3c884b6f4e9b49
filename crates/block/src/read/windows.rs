//! Plans and reads the ranges of a file. Entries that are close to each other share a *window*: one range of bytes. A
//! *round* is as many windows as the memory allows, which the source fetches at the same time.

use std::ops::Range;

use bytes::Bytes;

use super::{ReadMemory, ReadSizes};
use crate::ReadError;
use crate::pieces::PIECE_BYTES;
use crate::source::OpenFile;

/// The unit in which a cache fetches.
pub const CACHE_PAGE_BYTES: u64 = 64 << 10;
/// A gap up to this size is fetched with its neighbours. That takes 3 ms, and another request at least ten times as long.
pub const GAP_BYTES_MAX: u64 = 256 << 10;

const ROUND_BYTES_MIN: usize = 1 << 20;
/// Maximum size of a round: enough for all requests that a read has in flight.
const ROUND_BYTES_MAX: usize = 64 << 20;

pub(super) struct Windows<'a> {
    pub(super) file: &'a OpenFile,
    pub(super) sizes: &'a ReadSizes,
    pub(super) memory: &'a ReadMemory,
    /// No window reaches beyond this offset.
    pub(super) end: u64,
}

impl Windows<'_> {
    /// Calls `visit` with the entries, the offset and the bytes of each window. `extent` gives the bytes to read for an
    /// entry. `entries` are sorted by their starts, which are less than `end`.
    pub(super) fn visit<T>(
        &self,
        entries: &[T],
        extent: impl Fn(&T) -> Range<u64>,
        mut visit: impl FnMut(&[T], u64, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if let Some(first) = entries.first().filter(|_| self.file.is_mapped() && !self.file.is_compressed()) {
            let start = extent(first).start;
            return visit(entries, start, self.file.read(start, self.end - start)?);
        }
        // A round takes at most three quarters of the budget. The rest is for batches and other reads.
        let bytes_max = (self.memory.bytes_max() / 4 * 3).clamp(ROUND_BYTES_MIN, ROUND_BYTES_MAX);
        let mut rest = entries;
        while !rest.is_empty() {
            let mut allowance = self.memory.allowance(ROUND_BYTES_MIN, bytes_max);
            let mut parts = Vec::new();
            let mut ranges = Vec::new();
            let mut round_bytes = 0;
            // A compressed file decompresses one window at a time.
            let mut decompressed_bytes = 0;
            while let Some((count, range)) = self.first_window(rest, &extent) {
                let more_bytes = self.decompressed_bytes(&range).saturating_sub(decompressed_bytes);
                let bytes = round_bytes + more_bytes + self.memory_bytes(ranges.last(), &range);
                if !allowance.allows(bytes) && !ranges.is_empty() {
                    break;
                }
                round_bytes = bytes;
                decompressed_bytes += more_bytes;
                parts.push(&rest[..count]);
                ranges.push(range);
                rest = &rest[count..];
            }
            let _reserved = allowance.settle(round_bytes);
            self.file.visit_many(&ranges, |at, window| visit(parts[at], ranges[at].start, window))?;
        }
        Ok(())
    }

    /// The number of entries in the first window, and its range.
    fn first_window<T>(&self, entries: &[T], extent: impl Fn(&T) -> Range<u64>) -> Option<(usize, Range<u64>)> {
        let Range { start, mut end } = extent(entries.first()?);
        let mut count = 1;
        for next in entries[1..].iter().map(extent) {
            if next.start.saturating_sub(end) > self.sizes.gap_bytes || next.start - start > self.sizes.read_bytes {
                break;
            }
            end = end.max(next.end);
            count += 1;
        }
        Some((count, start..end.min(self.end)))
    }

    /// Memory for decompressing a window: the window, and the piece from which it is copied. Zero for an uncompressed
    /// file.
    fn decompressed_bytes(&self, window: &Range<u64>) -> usize {
        if self.file.is_compressed() { (window.end - window.start + PIECE_BYTES) as usize } else { 0 }
    }

    /// The memory that a window adds to its round. A compressed file is fetched in whole pieces.
    fn memory_bytes(&self, before: Option<&Range<u64>>, window: &Range<u64>) -> usize {
        if !self.file.is_compressed() {
            return self.fetched_bytes(before, window);
        }
        let before = before.map(|before| self.file.stored(before));
        let stored = self.file.stored(window);
        let start = before.as_ref().map_or(stored.start, |before| before.end.clamp(stored.start, stored.end));
        self.fetched_bytes(before.as_ref(), &(start..stored.end))
    }

    /// The memory for fetching a window. A cache copies the window from whole pages, and also fetches short gaps.
    fn fetched_bytes(&self, before: Option<&Range<u64>>, window: &Range<u64>) -> usize {
        let len = window.end - window.start;
        if !self.sizes.has_pages {
            return len as usize;
        }
        let first_page = window.start - window.start % CACHE_PAGE_BYTES;
        let fetched = before.map(|before| before.end.next_multiple_of(CACHE_PAGE_BYTES));
        let start = fetched.filter(|fetched| first_page <= fetched + GAP_BYTES_MAX).unwrap_or(first_page);
        (len + window.end.next_multiple_of(CACHE_PAGE_BYTES).saturating_sub(start)) as usize
    }
}
