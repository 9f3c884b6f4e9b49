//! Reads the content of a file that is compressed in [pieces](crate::pieces).

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use bytes::Bytes;
use ulid::Ulid;

use super::OpenFile;
use crate::cursor::split_crc;
use crate::pieces::{FOOTER_BYTES, PIECE_BYTES, PieceTable, pieces_of};
use crate::read::PieceKey;
use crate::{BlockCorruption, ReadCache, ReadError};

/// Limit for the content of one read, because a few stored bytes can expand to much content. It equals the postings
/// list of 67 million series.
const READ_BYTES_MAX: u64 = 256 << 20;
/// Maximum number of adjacent pieces in one request: 2 MiB, as for other files.
const REQUEST_PIECES_MAX: usize = 32;
/// Number of pieces that a file keeps if it has no cache. An entry may cross from one piece into the next.
const RECENT_PIECES: usize = 2;
/// The first read at the end of a file includes the table if the file is at least this many times as large as its
/// table. That holds unless the content is more than 16 times as large as the file.
const FILE_BYTES_PER_TABLE_BYTE: u64 = 1024;

/// The state that all views of an open compressed file share.
pub(super) struct Pieces {
    table: PieceTable,
    table_crc: u32,
    read_bytes_max: OnceLock<u64>,
    cache: OnceLock<(Arc<ReadCache>, Ulid)>,
    /// Recently decompressed pieces, indexed by piece number modulo `RECENT_PIECES`. The lock is never held across I/O.
    recent: Mutex<[Option<(u64, Bytes)>; RECENT_PIECES]>,
}

/// Pieces by their numbers.
pub(super) type Fetched = BTreeMap<u64, Piece>;

pub(super) enum Piece {
    Content(Bytes),
    /// A compressed piece. It is decompressed only when its range is read, so that a round of requests takes little
    /// memory.
    Stored(Bytes),
}

impl OpenFile {
    /// Reads the table of this compressed file. The result reads its content.
    pub(crate) fn decompressing(self) -> Result<OpenFile, ReadError> {
        let footer_at = self.len.saturating_sub(FOOTER_BYTES);
        let corrupt = |corruption| self.corrupt(footer_at, corruption);
        let size = PieceTable::size(&self.read(footer_at, FOOTER_BYTES)?).map_err(corrupt)?;
        let offset = self.len.saturating_sub(size);
        let bytes = self.read(offset, size)?;
        let (body, table_crc) = split_crc(&bytes).expect("as long as the footer");
        self.check(offset, table_crc, crc32c::crc32c(body))?;
        let table = PieceTable::parse(body, offset).map_err(corrupt)?;
        let len = table.content_bytes;
        let pieces = Pieces {
            table,
            table_crc,
            read_bytes_max: OnceLock::new(),
            cache: OnceLock::new(),
            recent: Mutex::default(),
        };
        Ok(OpenFile { len, pieces: Some(Arc::new(pieces)), ..self })
    }

    /// Like [`OpenFile::decompressing`]. The second result has the last `end_bytes` of the content in memory. One
    /// request fetches those and the table.
    pub(super) fn decompressing_with_end(self, end_bytes: u64) -> Result<(OpenFile, OpenFile), ReadError> {
        let stored_bytes = end_bytes + 2 * PIECE_BYTES + self.len / FILE_BYTES_PER_TABLE_BYTE;
        let end = self.prefetch(self.len.saturating_sub(stored_bytes), self.len)?.decompressing()?;
        Ok((OpenFile { reader: self.reader, ..end.clone() }, end))
    }

    pub(crate) fn is_compressed(&self) -> bool {
        self.pieces.is_some()
    }

    /// The bytes of the file that a read of this range of the content needs.
    pub(crate) fn stored(&self, content: &Range<u64>) -> Range<u64> {
        let Some(pieces) = &self.pieces else { return content.clone() };
        pieces.table.stored(pieces_of(&(content.start.min(self.len)..content.end.min(self.len))))
    }

    /// Keeps decompressed pieces in `cache` from now on.
    pub(crate) fn use_cache(&self, cache: &Arc<ReadCache>, block: Ulid) {
        if let Some(pieces) = &self.pieces {
            pieces.cache.get_or_init(|| (cache.clone(), block));
            *pieces.recent() = Default::default();
        }
    }

    /// Lowers the limit for the content that one read decompresses.
    pub(crate) fn limit_reads(&self, bytes_max: u64) {
        if let Some(pieces) = &self.pieces {
            pieces.read_bytes_max.get_or_init(|| bytes_max.min(READ_BYTES_MAX));
        }
    }

    /// The memory of the table, and of the pieces that no cache counts.
    pub(crate) fn memory_bytes(&self) -> usize {
        let Some(pieces) = &self.pieces else { return 0 };
        let recent = if pieces.cache.get().is_some() { 0 } else { RECENT_PIECES * PIECE_BYTES as usize };
        pieces.table.memory_bytes() + recent
    }
}

impl Pieces {
    /// Fetches the pieces of all `ranges` at the same time, unless the cache has them.
    pub(super) fn fetch(&self, file: &OpenFile, ranges: &[Range<u64>]) -> Result<Fetched, ReadError> {
        let bytes_max = self.read_bytes_max.get().copied().unwrap_or(READ_BYTES_MAX);
        if let Some(large) = ranges.iter().find(|range| range.end - range.start > bytes_max) {
            return Err(file.corrupt(large.start, BlockCorruption::Expansion(large.end - large.start)));
        }
        let mut fetched = Fetched::new();
        let mut missing = Vec::new();
        for piece in BTreeSet::from_iter(ranges.iter().flat_map(pieces_of)) {
            match self.cached(file, piece) {
                Some(content) => drop(fetched.insert(piece, Piece::Content(content))),
                None => missing.push(piece),
            }
        }
        if missing.is_empty() {
            return Ok(fetched);
        }
        let runs = missing.chunk_by(|a, b| a + 1 == *b).flat_map(|run| run.chunks(REQUEST_PIECES_MAX));
        let requests = Vec::from_iter(runs.clone().map(|run| self.table.stored(run[0]..run[run.len() - 1] + 1)));
        for (run, mut response) in runs.zip(file.read_stored(&requests)?) {
            for piece in run.iter().copied() {
                let stored = self.table.stored(piece..piece + 1);
                fetched.insert(piece, Piece::Stored(response.split_to((stored.end - stored.start) as usize)));
            }
        }
        Ok(fetched)
    }

    /// The content of one of the ranges that were fetched.
    pub(super) fn read(&self, file: &OpenFile, fetched: &Fetched, range: &Range<u64>) -> Result<Bytes, ReadError> {
        let len = (range.end - range.start) as usize;
        let mut joined = Vec::new();
        for piece in pieces_of(range) {
            let content = match &fetched[&piece] {
                Piece::Content(content) => content.clone(),
                Piece::Stored(bytes) => self.decompress(file, piece, bytes)?,
            };
            let start = piece * PIECE_BYTES;
            let part = range.start.saturating_sub(start) as usize..content.len().min((range.end - start) as usize);
            if part.len() == len {
                return Ok(content.slice(part));
            }
            joined.reserve_exact(len - joined.len());
            joined.extend_from_slice(&content[part]);
        }
        Ok(joined.into())
    }

    fn decompress(&self, file: &OpenFile, piece: u64, stored: &[u8]) -> Result<Bytes, ReadError> {
        // The previous range may have decompressed this piece already.
        if let Some(content) = self.cached(file, piece) {
            return Ok(content);
        }
        let offset = self.table.stored(piece..piece).start;
        let (frame, crc) = split_crc(stored).ok_or_else(|| file.corrupt(offset, BlockCorruption::Truncated))?;
        file.check(offset, crc, crc32c::crc32c(frame))?;
        let content =
            Bytes::from(self.table.decompress(piece, frame).map_err(|corruption| file.corrupt(offset, corruption))?);
        self.keep(file, piece, content.clone());
        Ok(content)
    }

    fn cached(&self, file: &OpenFile, piece: u64) -> Option<Bytes> {
        match self.cache.get() {
            Some((cache, block)) => cache.piece(self.key(*block, file, piece)),
            None => match &self.recent()[piece as usize % RECENT_PIECES] {
                Some((number, content)) if *number == piece => Some(content.clone()),
                _ => None,
            },
        }
    }

    fn keep(&self, file: &OpenFile, piece: u64, content: Bytes) {
        match self.cache.get() {
            Some((cache, block)) => cache.insert_piece(self.key(*block, file, piece), content),
            None => self.recent()[piece as usize % RECENT_PIECES] = Some((piece, content)),
        }
    }

    fn key(&self, block: Ulid, file: &OpenFile, piece: u64) -> PieceKey {
        PieceKey { block, file: file.name, table_crc: self.table_crc, piece }
    }

    fn recent(&self) -> MutexGuard<'_, [Option<(u64, Bytes)>; RECENT_PIECES]> {
        self.recent.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[cfg(test)]
mod tests;
