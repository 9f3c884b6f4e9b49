//! Reads entries at known offsets of a file. Entries that are close to each other share a *window*: one range of bytes.

use std::ops::Range;

use bytes::Bytes;

use super::ReadSizes;
use crate::ReadError;
use crate::source::OpenFile;

/// A cache may fetch about this much beside a window.
const PAGE_BYTES: u64 = 64 << 10;

pub(super) struct Windows<'a> {
    pub(super) file: &'a OpenFile,
    pub(super) sizes: &'a ReadSizes,
    /// Bytes that are read for the last entry of a window, whose size is unknown.
    pub(super) last_bytes: u64,
    /// No window reaches beyond this offset.
    pub(super) end: u64,
}

impl Windows<'_> {
    /// Calls `visit` with the entries, the offset and the bytes of each window. `entries` are sorted by their offsets,
    /// which are less than `end`.
    pub(super) fn visit<T>(
        &self,
        entries: &[T],
        offset: impl Fn(&T) -> u64,
        mut visit: impl FnMut(&[T], u64, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let mut rest = entries;
        let mut parts = Vec::new();
        let mut ranges = Vec::<Range<u64>>::new();
        let mut round_bytes = 0;
        while let Some(first) = rest.first() {
            let start = offset(first);
            let near = rest.windows(2).take_while(|pair| {
                let next = offset(&pair[1]);
                next - offset(&pair[0]) <= self.sizes.gap_bytes && next - start <= self.sizes.read_bytes
            });
            let (part, after) = rest.split_at(1 + near.count());
            let end = (offset(&part[part.len() - 1]) + self.last_bytes).min(self.end);
            let gap = ranges.last().map_or(0, |before| start.saturating_sub(before.end));
            round_bytes += end - start + gap.min(PAGE_BYTES);
            parts.push(part);
            ranges.push(start..end);
            rest = after;
            if round_bytes >= self.sizes.round_bytes || rest.is_empty() {
                let windows = self.file.read_many(&ranges)?;
                for ((part, range), window) in parts.drain(..).zip(ranges.drain(..)).zip(windows) {
                    visit(part, range.start, window)?;
                }
                round_bytes = 0;
            }
        }
        Ok(())
    }
}
