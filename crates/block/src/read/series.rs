//! Series entries of the index: the symbols of the labels, then the positions of the chunks.

use bytes::Bytes;
use model::{Labels, LabelsWriter, Matcher, TimestampMs};

use super::windows::Windows;
use super::{Block, ChunkMeta, SeriesRef};
use crate::cursor::{Cursor, split_crc};
use crate::source::OpenFile;
use crate::symbols::Texts;
use crate::{BlockCorruption, CRC_BYTES, ReadError, SERIES_ALIGN};

/// A longer entry may need separate reads.
const ENTRY_READ_BYTES_MAX: u64 = 64 << 10;

/// The entry of a series, with a verified checksum.
pub(super) struct SeriesEntry<'a> {
    block: &'a Block,
    series: SeriesRef,
    body: &'a [u8],
}

impl Block {
    /// Calls `visit` with the entries of `series`, which must be sorted.
    pub(super) fn visit_series(
        &self,
        series: &[u32],
        visit: &mut dyn FnMut(SeriesEntry<'_>) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        let (Some(first), Some(last)) = (series.first(), series.last()) else { return Ok(()) };
        if offset_of(*first) < self.toc.series || offset_of(*last) >= self.toc.series_end {
            return Err(self.index.corrupt(offset_of(*last), BlockCorruption::SeriesRef));
        }
        let file = &self.index;
        let windows = Windows { file, sizes: &self.sizes, memory: &self.memory, end: self.toc.series_end };
        let average = (self.toc.series_end - self.toc.series).checked_div(self.meta.stats.num_series).unwrap_or(0);
        let entry_bytes = average.saturating_mul(2).clamp(self.sizes.last_series_bytes, ENTRY_READ_BYTES_MAX);
        let visit_window = |together: &[u32], start: u64, window: Bytes| {
            for series in together {
                let offset = offset_of(*series);
                let at = usize::try_from(offset - start).expect("within a window");
                match entry_body(file, offset, &window[at..])? {
                    Some(body) => visit(SeriesEntry::new(self, SeriesRef(*series), body))?,
                    None => {
                        let bytes = self.read_long_entry(offset)?;
                        let body = entry_body(file, offset, &bytes)?;
                        let body = body.ok_or_else(|| file.corrupt(offset, BlockCorruption::Truncated))?;
                        visit(SeriesEntry::new(self, SeriesRef(*series), body))?;
                    }
                }
            }
            Ok(())
        };
        windows.visit(series, |series| offset_of(*series)..offset_of(*series) + entry_bytes, visit_window)
    }

    /// Labels and chunk positions of one series.
    pub fn series(&self, series: SeriesRef) -> Result<(Labels, Vec<ChunkMeta>), ReadError> {
        let mut labels = LabelsWriter::default();
        let mut chunks = Vec::new();
        self.visit_series(&[series.0], &mut |entry| {
            entry.labels(None, &mut labels)?;
            entry.chunks(&mut chunks)
        })?;
        Ok((labels.to_labels(), chunks))
    }

    /// Reads an entry that is longer than its window.
    fn read_long_entry(&self, offset: u64) -> Result<Bytes, ReadError> {
        let limit = self.toc.series_end - offset;
        let head = self.index.read(offset, limit.min(10))?;
        let mut cursor = Cursor::new(&head);
        let len = cursor.uvarint().ok_or_else(|| self.index.corrupt(offset, BlockCorruption::Truncated))?;
        let prefix = (head.len() - cursor.rest.len()) as u64;
        let entry_len = len.checked_add(prefix + CRC_BYTES).filter(|entry_len| *entry_len <= limit);
        self.index.read(offset, entry_len.ok_or_else(|| self.index.corrupt(offset, BlockCorruption::Truncated))?)
    }
}

fn offset_of(series: u32) -> u64 {
    u64::from(series) * SERIES_ALIGN
}

/// The content of the entry at the start of `bytes`; `None` if the slice ends too early.
fn entry_body<'a>(index: &OpenFile, offset: u64, bytes: &'a [u8]) -> Result<Option<&'a [u8]>, ReadError> {
    let mut cursor = Cursor::new(bytes);
    let Some(len) = cursor.uvarint() else { return Ok(None) };
    let entry_len = usize::try_from(len).ok().and_then(|len| len.checked_add(CRC_BYTES as usize));
    let Some(entry) = entry_len.and_then(|entry_len| cursor.take(entry_len)) else { return Ok(None) };
    let (body, crc) = split_crc(entry).expect("longer than a checksum");
    index.check(offset, crc, crc32c::crc32c(body))?;
    Ok(Some(body))
}

impl<'a> SeriesEntry<'a> {
    /// `body` must come from [`SeriesEntry::body`] of the same series.
    pub(super) fn new(block: &'a Block, series: SeriesRef, body: &'a [u8]) -> SeriesEntry<'a> {
        SeriesEntry { block, series, body }
    }

    pub(super) fn series(&self) -> SeriesRef {
        self.series
    }

    pub(super) fn body(&self) -> &'a [u8] {
        self.body
    }

    /// Calls `visit` with the symbols of each label's name and value.
    fn pairs(&self, mut visit: impl FnMut(u64, u64) -> Result<(), ReadError>) -> Result<(), ReadError> {
        let truncated = || self.corrupt(BlockCorruption::Truncated);
        let mut cursor = Cursor::new(self.body);
        let count = cursor.uvarint().ok_or_else(truncated)?;
        for _ in 0..count {
            let name = cursor.uvarint().ok_or_else(truncated)?;
            visit(name, cursor.uvarint().ok_or_else(truncated)?)?;
        }
        Ok(())
    }

    /// Returns a cursor at the data after the labels. It skips their symbols without decoding them.
    fn after_labels(&self) -> Option<Cursor<'a>> {
        let mut cursor = Cursor::new(self.body);
        let mut symbols = cursor.uvarint()?.checked_mul(2)?;
        // The last byte of a varint has no high bit, so a word ends at most eight symbols.
        while let (8.., Some((word, rest))) = (symbols, cursor.rest.split_first_chunk()) {
            symbols -= u64::from((!u64::from_le_bytes(*word) & 0x8080_8080_8080_8080).count_ones());
            cursor.rest = rest;
        }
        while symbols > 0 {
            symbols -= u64::from(cursor.take(1)?[0] < 0x80);
        }
        Some(cursor)
    }

    /// Calls `visit` with the symbol of each label name.
    pub(super) fn names(&self, visit: &mut dyn FnMut(u64)) -> Result<(), ReadError> {
        self.pairs(|name, _| {
            visit(name);
            Ok(())
        })
    }

    /// The size of all names and values.
    pub(super) fn label_bytes(&self) -> Result<usize, ReadError> {
        let mut bytes = 0;
        self.pairs(|name, value| {
            bytes += self.symbol(name)?.len() + self.symbol(value)?.len();
            Ok(())
        })?;
        Ok(bytes)
    }

    /// Writes the labels whose names have these symbols, or all labels.
    pub(super) fn labels(&self, names: Option<&[u64]>, into: &mut LabelsWriter) -> Result<(), ReadError> {
        into.clear();
        if names.is_some_and(<[u64]>::is_empty) {
            return Ok(());
        }
        let write = |name, value| {
            let is_wanted = names.is_none_or(|names| names.contains(&name));
            let is_written = !is_wanted || into.push(self.symbol(name)?, self.symbol(value)?);
            if is_written { Ok(()) } else { Err(self.corrupt(BlockCorruption::Labels)) }
        };
        self.pairs(write)
    }

    /// The value of a label; empty if the series does not have it.
    pub(super) fn value(&self, wanted: &str) -> Result<&'a str, ReadError> {
        let mut found = "";
        self.pairs(|name, value| {
            if self.symbol(name)? == wanted {
                found = self.symbol(value)?;
            }
            Ok(())
        })?;
        Ok(found)
    }

    pub(super) fn matches(&self, matchers: &[&Matcher]) -> Result<bool, ReadError> {
        for matcher in matchers {
            if !matcher.matches(self.value(matcher.name())?) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Replaces the content of `into` with the chunks, sorted by their start.
    pub(super) fn chunks(&self, into: &mut Vec<ChunkMeta>) -> Result<(), ReadError> {
        into.clear();
        let truncated = || self.corrupt(BlockCorruption::Truncated);
        let mut cursor = self.after_labels().ok_or_else(truncated)?;
        let count = cursor.uvarint().ok_or_else(truncated)?;
        for _ in 0..count {
            let chunk = next_chunk(&mut cursor, into.last()).ok_or_else(truncated)?;
            if chunk.maxt < chunk.mint {
                return Err(self.corrupt(BlockCorruption::ChunkTimes));
            }
            into.push(chunk);
        }
        if !into.is_sorted_by_key(|chunk| chunk.mint) {
            into.sort_by_key(|chunk| chunk.mint);
        }
        Ok(())
    }

    fn symbol(&self, number: u64) -> Result<&'a str, ReadError> {
        symbol(&self.block.symbols, number).ok_or_else(|| self.corrupt(BlockCorruption::Symbol(number)))
    }

    fn corrupt(&self, corruption: BlockCorruption) -> ReadError {
        self.block.index.corrupt(offset_of(self.series.0), corruption)
    }
}

fn symbol(symbols: &Texts, number: u64) -> Option<&str> {
    symbols.get(usize::try_from(number).ok()?)
}

/// Differences wrap around, as in Go: those of overlapping chunks are stored as very large numbers.
fn next_chunk(cursor: &mut Cursor<'_>, last: Option<&ChunkMeta>) -> Option<ChunkMeta> {
    let mint = match last {
        None => cursor.varint()?,
        Some(last) => last.maxt.0.wrapping_add(cursor.uvarint()?.cast_signed()),
    };
    let maxt = mint.wrapping_add(cursor.uvarint()?.cast_signed());
    let reference = match last {
        None => cursor.uvarint()?,
        Some(last) => last.reference.wrapping_add(cursor.varint()?.cast_unsigned()),
    };
    Some(ChunkMeta { mint: TimestampMs(mint), maxt: TimestampMs(maxt), reference })
}
