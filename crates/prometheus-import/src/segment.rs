//! Segments of a write-ahead log. Source of the format: Prometheus `tsdb/docs/format/wal.md`.
//!
//! ```text
//! segment  = page*                                          pages of 32 KiB; only the last one may be shorter
//! page     = fragment* zeros
//! fragment = kind u8 · length u16 · CRC32C of data u32 · data     (big-endian)
//! kind     = 1 whole record | 2 first, 3 middle, 4 last part of one;   + 8 snappy | + 16 zstd
//! ```

use std::io::Read;

use zstd::stream::read::Decoder;
use zstd::zstd_safe::DCtx;

pub(crate) const PAGE_BYTES: usize = 32 << 10;
pub(crate) const FRAGMENT_HEADER_BYTES: usize = 7;
/// Maximum size of a decompressed record. Prometheus writes one record per scrape or request.
const RECORD_BYTES_MAX: usize = 512 << 20;

const KIND_MASK: u8 = 7;
const WHOLE: u8 = 1;
const FIRST: u8 = 2;
const MIDDLE: u8 = 3;
const LAST: u8 = 4;
pub(crate) const SNAPPY: u8 = 8;
pub(crate) const ZSTD: u8 = 16;

/// Whether checksums are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksums {
    Compared,
    /// Only for fuzzing: code behind checksums must handle arbitrary bytes as well.
    Ignored,
}

/// The parts of a segment that could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct SegmentCorruption {
    /// Number of places where records are lost.
    pub(crate) places: u64,
    /// Whether no record follows the last of these places. A killed process leaves an unfinished record at the end of
    /// its WAL.
    pub(crate) is_at_end: bool,
}

impl SegmentCorruption {
    fn add(&mut self) {
        self.places += 1;
        self.is_at_end = true;
    }
}

/// Decompresses records.
#[derive(Default)]
struct Decompressor {
    snappy: snap::raw::Decoder,
    /// The zstd context. It rejects windows of more than 128 MiB.
    zstd: DCtx<'static>,
    record: Vec<u8>,
}

impl Decompressor {
    /// Decompresses a record. `None` if the data is corrupt or too long.
    fn decompress<'a>(&'a mut self, kind: u8, data: &'a [u8]) -> Option<&'a [u8]> {
        self.record.clear();
        if kind & SNAPPY != 0 {
            let len = snap::raw::decompress_len(data).ok()?;
            // Snappy expands data at most about 22 times. A much larger claim is false and would waste memory.
            if len > RECORD_BYTES_MAX || len > data.len().saturating_mul(64) {
                return None;
            }
            self.record.resize(len, 0);
            self.snappy.decompress(data, &mut self.record).ok()?;
        } else if kind & ZSTD != 0 {
            let decoder = Decoder::with_context(data, &mut self.zstd).single_frame();
            let read = decoder.take(RECORD_BYTES_MAX as u64 + 1).read_to_end(&mut self.record).ok()?;
            if read > RECORD_BYTES_MAX {
                return None;
            }
        } else {
            return Some(data);
        }
        Some(&self.record)
    }
}

/// Passes each record of a segment to `f`, and the position after it. After corruption, continues with the next page.
/// `f` returns whether it could read the record.
pub(crate) fn read(segment: &[u8], checksums: Checksums, mut f: impl FnMut(&[u8], usize) -> bool) -> SegmentCorruption {
    let mut corruption = SegmentCorruption::default();
    let mut decompressor = Decompressor::default();
    // The parts of an unfinished record.
    let mut parts: Option<Vec<u8>> = None;
    // Whether a record is being skipped because its first parts are lost.
    let mut is_skipping = false;
    let mut at = 0;
    while at < segment.len() {
        let page_end = ((at / PAGE_BYTES + 1) * PAGE_BYTES).min(segment.len());
        let rest_of_page = &segment[at..page_end];
        if rest_of_page[0] == 0 && rest_of_page.iter().all(|byte| *byte == 0) {
            at = page_end;
            continue;
        }
        let Some((kind, data)) = fragment(rest_of_page, checksums) else {
            corruption.add();
            (parts, is_skipping) = (None, true);
            at = page_end;
            continue;
        };
        at += FRAGMENT_HEADER_BYTES + data.len();
        let is_first = matches!(kind & KIND_MASK, WHOLE | FIRST);
        if is_first == parts.is_some() && !is_skipping {
            // A record begins within another one, or continues without a beginning.
            corruption.add();
        }
        if is_first {
            (parts, is_skipping) = (Some(Vec::new()), false);
        }
        let Some(so_far) = &mut parts else {
            is_skipping = true;
            continue;
        };
        if matches!(kind & KIND_MASK, FIRST | MIDDLE) {
            so_far.extend_from_slice(data);
            continue;
        }
        let whole = if so_far.is_empty() {
            data
        } else {
            so_far.extend_from_slice(data);
            so_far.as_slice()
        };
        if decompressor.decompress(kind, whole).is_some_and(|record| f(record, at)) {
            corruption.is_at_end = false;
        } else {
            corruption.add();
        }
        parts = None;
    }
    if parts.is_some() {
        corruption.add();
    }
    corruption
}

/// Reads the fragment at the beginning of `bytes`, which end with the page. `None` if it is corrupt.
fn fragment(bytes: &[u8], checksums: Checksums) -> Option<(u8, &[u8])> {
    let (header, rest) = bytes.split_first_chunk::<FRAGMENT_HEADER_BYTES>()?;
    let [kind, len @ .., c0, c1, c2, c3] = header;
    let data = rest.get(..usize::from(u16::from_be_bytes(*len)))?;
    let is_intact = checksums == Checksums::Ignored || crc32c::crc32c(data) == u32::from_be_bytes([*c0, *c1, *c2, *c3]);
    ((WHOLE..=LAST).contains(&(kind & KIND_MASK)) && is_intact).then_some((*kind, data))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::{compressed_segments, segment_of};

    fn records(segment: &[u8]) -> (Vec<Vec<u8>>, SegmentCorruption) {
        let mut found = Vec::new();
        let corruption = read(segment, Checksums::Compared, |record, _| {
            found.push(record.to_vec());
            true
        });
        (found, corruption)
    }

    /// Records of several sizes; some are longer than a page.
    fn written() -> Vec<Vec<u8>> {
        [1, 100, 40_000, 3, 0, 32_000, 70_000, 5].iter().enumerate().map(|(n, len)| vec![n as u8 + 1; *len]).collect()
    }

    #[test]
    fn records_are_read_across_pages() {
        let (read, corruption) = records(&segment_of(&written()));
        assert_eq!((read, corruption), (written(), SegmentCorruption::default()));
    }

    #[test]
    fn compressed_records_are_read() {
        let record = b"some text, some text, some text, some text".to_vec();
        for mut segment in compressed_segments(&record) {
            assert_eq!(records(&segment), (vec![record.clone()], SegmentCorruption::default()));
            segment[0] ^= SNAPPY | ZSTD;
            assert_eq!(
                records(&segment),
                (vec![], SegmentCorruption { places: 1, is_at_end: true }),
                "the other compression"
            );
        }
    }

    #[test]
    fn an_unfinished_record_at_the_end_is_no_other_damage() {
        let written = written();
        let segment = segment_of(&written);
        for cut in [1, 6, 8, 30_000] {
            let (read, corruption) = records(&segment[..segment.len() - cut]);
            assert!(written.starts_with(&read) && read.len() < written.len());
            assert_eq!(corruption, SegmentCorruption { places: 1, is_at_end: true }, "{cut}");
        }
    }

    #[test]
    fn after_damage_records_are_read_from_the_next_page_on() {
        let written = written();
        let mut segment = segment_of(&written);
        // Within the third record, which ends on the second page.
        segment[PAGE_BYTES - 100] ^= 1;
        let (read, corruption) = records(&segment);
        assert_eq!(read, [&written[..2], &written[3..]].concat());
        assert_eq!(corruption, SegmentCorruption { places: 1, is_at_end: false });
    }
}
