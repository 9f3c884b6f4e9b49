//! Chunks in `chunks_head/`: full chunks of the head, which are not in blocks yet. Source of the format: Prometheus
//! `tsdb/docs/format/head_chunks.md`.
//!
//! ```text
//! file  = 0130BC91 · version 1 u8 · 3 zeros · chunk* zeros                                    (big-endian)
//! chunk = series u64 · mint i64 · maxt i64 · encoding u8 · length uvarint · data · CRC32C of all before it u32
//! ```
//!
//! The highest bit of the encoding marks chunks of late samples.

use bytes::Bytes;
use model::TimestampMs;
use model::varint::take_uvarint;
use storage::{Chunk, ChunkEncoding};

use crate::segment::Checksums;

pub(crate) const MAGIC: [u8; 8] = [0x01, 0x30, 0xbc, 0x91, 1, 0, 0, 0];
const HEADER_BYTES: usize = 25;
const CRC_BYTES: usize = 4;
const LATE: u8 = 0x80;

/// A chunk of the head.
#[derive(Clone, Debug, PartialEq)]
pub(crate) struct HeadChunk {
    /// The number that Prometheus gave the series.
    pub(crate) series: u64,
    /// Whether its samples were late. Such a chunk may overlap others.
    pub(crate) is_late: bool,
    pub(crate) chunk: Chunk,
}

/// Passes each chunk of a file to `f`. Returns false if the file is corrupt: chunks after the corruption are lost. They
/// are in the WAL as well.
pub(crate) fn read(file: &Bytes, checksums: Checksums, mut f: impl FnMut(HeadChunk)) -> bool {
    if !file.starts_with(&MAGIC) {
        return false;
    }
    let mut at = MAGIC.len();
    loop {
        let rest = &file[at..];
        // Files are created with their full length.
        let Some(header) = rest.first_chunk::<HEADER_BYTES>() else { return rest.iter().all(|byte| *byte == 0) };
        if header[..HEADER_BYTES - 1].iter().all(|byte| *byte == 0) {
            return true;
        }
        let Some((chunk, len)) = chunk(file, at, header, checksums) else { return false };
        at += len;
        // Other versions may have other encodings.
        if let Some(chunk) = chunk {
            f(chunk);
        }
    }
}

/// Reads the chunk at `at`, and its length. `None` if it is corrupt.
fn chunk(
    file: &Bytes,
    at: usize,
    header: &[u8; HEADER_BYTES],
    checksums: Checksums,
) -> Option<(Option<HeadChunk>, usize)> {
    let number = |from: usize| u64::from_be_bytes(header[from..from + 8].try_into().expect("8 bytes"));
    let time = |from: usize| TimestampMs(number(from).cast_signed());
    let encoding = header[HEADER_BYTES - 1];
    let mut rest = &file[at + HEADER_BYTES..];
    let len = usize::try_from(take_uvarint(&mut rest)?).ok()?;
    let start = file.len() - rest.len();
    let end = start.checked_add(len).filter(|end| *end <= file.len())?;
    let crc = u32::from_be_bytes(*file[end..].first_chunk::<CRC_BYTES>()?);
    if checksums == Checksums::Compared && crc32c::crc32c(&file[at..end]) != crc {
        return None;
    }
    let chunk = ChunkEncoding::from_number(encoding & !LATE).map(|known| HeadChunk {
        series: number(0),
        is_late: encoding & LATE != 0,
        chunk: Chunk { encoding: known, mint: time(8), maxt: time(16), data: file.slice(start..end) },
    });
    Some((chunk, end + CRC_BYTES - at))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::chunk_file_of;

    #[test]
    fn chunks_are_read_up_to_the_first_damage() {
        let chunk = |series, at, len, is_late| HeadChunk {
            series,
            is_late,
            chunk: Chunk {
                encoding: ChunkEncoding::Xor,
                mint: TimestampMs(at),
                maxt: TimestampMs(at + 9),
                data: vec![7; len].into(),
            },
        };
        let chunks = [chunk(1, 100, 5, false), chunk(2, -100, 300, true), chunk(1, 200, 1, false)];
        let mut bytes = chunk_file_of(&chunks);
        let read = |bytes: &[u8]| {
            let mut found = Vec::new();
            let is_whole = read(&bytes.to_vec().into(), Checksums::Compared, |chunk| found.push(chunk));
            (found, is_whole)
        };
        assert_eq!(read(&bytes), (chunks.to_vec(), true));
        assert_eq!(read(&[&bytes[..], &[0; 1000]].concat()), (chunks.to_vec(), true), "zeros at the end");
        assert_eq!(read(&bytes[..bytes.len() - 1]), (chunks[..2].to_vec(), false));
        bytes[200] ^= 1;
        assert_eq!(read(&bytes), (chunks[..1].to_vec(), false));
        assert_eq!(read(&bytes[1..]), (vec![], false));
    }
}
