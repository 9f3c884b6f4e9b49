//! A file that is compressed in *pieces* of 64 KiB, so that any range of it can be read. The index and the skeletons of a
//! block of [`crate::Format::CompactParquet`] are stored like this. This module does no I/O.
//!
//! ```text
//! file   = piece* · table · footer
//! piece  = a frame of zstd · CRC
//! table  = u32 stored size of each piece
//! footer = u64 size of the content · "NXZP" · u8 version · CRC of table and footer
//! ```

use std::cell::RefCell;
use std::io;
use std::ops::Range;

use zstd::bulk::{Compressor, Decompressor};

use crate::cursor::{Cursor, put_crc};
use crate::{BlockCorruption, CRC_BYTES};

pub(crate) const PIECE_BYTES: u64 = 64 << 10;
pub(crate) const FOOTER_BYTES: u64 = 8 + MAGIC.len() as u64 + CRC_BYTES;

/// The magic number, followed by the version.
const MAGIC: &[u8; 5] = b"NXZP\x01";
const ENTRY_BYTES: u64 = 4;
/// Bounds the table in memory at 32 MiB. The series of an index end at 64 GiB.
const CONTENT_BYTES_MAX: u64 = 256 << 30;
/// zstd adds at most some hundred bytes to a piece that it cannot compress.
const STORED_BYTES_MAX: u64 = PIECE_BYTES + 1024;
/// Higher levels save less than 2 %.
const ZSTD_LEVEL: i32 = 3;

/// The positions of the pieces of a file.
pub(crate) struct PieceTable {
    /// The offset of each piece, and the end of the last.
    offsets: Vec<u64>,
    pub(crate) content_bytes: u64,
}

/// Compresses a file. Keeps one piece and the table in memory.
pub(crate) struct PieceEncoder {
    zstd: Compressor<'static>,
    open: Vec<u8>,
    table: Vec<u8>,
    content_bytes: u64,
}

impl PieceTable {
    /// Computes the total size of table and footer from the footer.
    pub(crate) fn size(footer: &[u8]) -> Result<u64, BlockCorruption> {
        Ok(content_bytes(footer)?.div_ceil(PIECE_BYTES) * ENTRY_BYTES + FOOTER_BYTES)
    }

    /// `bytes` are the table, which is at `offset`, and the footer without its checksum.
    pub(crate) fn parse(bytes: &[u8], offset: u64) -> Result<PieceTable, BlockCorruption> {
        let footer_at =
            bytes.len().checked_sub((FOOTER_BYTES - CRC_BYTES) as usize).ok_or(BlockCorruption::Truncated)?;
        let (table, footer) = bytes.split_at(footer_at);
        let content_bytes = content_bytes(footer)?;
        let mut offsets = Vec::with_capacity(table.len() / ENTRY_BYTES as usize + 1);
        let mut end = 0;
        offsets.push(end);
        for entry in table.as_chunks().0 {
            let stored_bytes = u64::from(u32::from_be_bytes(*entry));
            if stored_bytes > STORED_BYTES_MAX {
                return Err(BlockCorruption::TooLarge(stored_bytes));
            }
            end += stored_bytes;
            offsets.push(end);
        }
        let is_complete = end == offset && offsets.len() as u64 == content_bytes.div_ceil(PIECE_BYTES) + 1;
        if is_complete { Ok(PieceTable { offsets, content_bytes }) } else { Err(BlockCorruption::Count) }
    }

    /// The place of these pieces in the file.
    pub(crate) fn stored(&self, pieces: Range<u64>) -> Range<u64> {
        self.offsets[pieces.start as usize]..self.offsets[pieces.end as usize]
    }

    /// Decompresses the frame of a piece. zstd's output is limited to the size of the piece.
    pub(crate) fn decompress(&self, piece: u64, frame: &[u8]) -> Result<Vec<u8>, BlockCorruption> {
        let expected = (self.content_bytes - piece * PIECE_BYTES).min(PIECE_BYTES) as usize;
        thread_local!(static DECOMPRESSOR: RefCell<Decompressor<'static>> = RefCell::default());
        DECOMPRESSOR
            .with_borrow_mut(|zstd| zstd.decompress(frame, expected))
            .ok()
            .filter(|content| content.len() == expected)
            .ok_or(BlockCorruption::Piece)
    }

    pub(crate) fn memory_bytes(&self) -> usize {
        size_of_val(&self.offsets[..])
    }
}

/// The numbers of the pieces that have this range of the content.
pub(crate) fn pieces_of(content: &Range<u64>) -> Range<u64> {
    let first = content.start / PIECE_BYTES;
    first..if content.is_empty() { first } else { content.end.div_ceil(PIECE_BYTES) }
}

impl PieceEncoder {
    pub(crate) fn new() -> PieceEncoder {
        let zstd = Compressor::new(ZSTD_LEVEL).expect("a valid level");
        PieceEncoder { zstd, open: Vec::new(), table: Vec::new(), content_bytes: 0 }
    }

    /// Adds content. Returns the next bytes of the file.
    pub(crate) fn add(&mut self, mut content: &[u8]) -> io::Result<Vec<u8>> {
        self.content_bytes += content.len() as u64;
        if self.content_bytes > CONTENT_BYTES_MAX {
            return Err(io::ErrorKind::FileTooLarge.into());
        }
        let mut out = Vec::new();
        while let Some(rest_of_piece) = content.split_off(..PIECE_BYTES as usize - self.open.len()) {
            self.open.extend_from_slice(rest_of_piece);
            self.end_piece(&mut out)?;
        }
        self.open.extend_from_slice(content);
        Ok(out)
    }

    /// Returns the last bytes of the file.
    pub(crate) fn finish(mut self) -> io::Result<Vec<u8>> {
        let mut out = Vec::new();
        if !self.open.is_empty() {
            self.end_piece(&mut out)?;
        }
        let table_at = out.len();
        out.extend(self.table);
        out.extend(self.content_bytes.to_be_bytes());
        out.extend(MAGIC);
        put_crc(&mut out, table_at);
        Ok(out)
    }

    fn end_piece(&mut self, out: &mut Vec<u8>) -> io::Result<()> {
        let start = out.len();
        out.extend(self.zstd.compress(&self.open)?);
        put_crc(out, start);
        let stored_bytes = out.len() - start;
        assert!(stored_bytes as u64 <= STORED_BYTES_MAX);
        self.table.extend((stored_bytes as u32).to_be_bytes());
        self.open.clear();
        Ok(())
    }
}

fn content_bytes(footer: &[u8]) -> Result<u64, BlockCorruption> {
    let mut cursor = Cursor::new(footer);
    let bytes = cursor.be64().ok_or(BlockCorruption::Truncated)?;
    if cursor.take(MAGIC.len()) != Some(MAGIC) {
        return Err(BlockCorruption::OtherFile);
    }
    if bytes <= CONTENT_BYTES_MAX { Ok(bytes) } else { Err(BlockCorruption::TooLarge(bytes)) }
}
