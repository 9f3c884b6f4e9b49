//! Sources of a block's bytes: a directory, memory, or anything else that can read ranges of files.

mod compressed;

use std::collections::HashMap;
use std::fs;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;
use std::sync::Arc;

use bytes::Bytes;
use storage::ErrorClass;

use self::compressed::Pieces;
use crate::{BlockCorruption, BlockFile, BlockMeta, Format, ReadError, ReadMemory};

/// A file from which ranges can be read. It must not change while it is open.
#[expect(clippy::len_without_is_empty, reason = "files of blocks are never empty")]
pub trait RangeRead: Send + Sync {
    /// Size in bytes.
    fn len(&self) -> io::Result<u64>;

    /// Reads exactly `len` bytes at `offset`. Fails with `UnexpectedEof` if the file ends before.
    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes>;

    /// Reads several ranges, which a remote file fetches at the same time.
    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        read_each(self, ranges)
    }

    /// Whether the file is in memory, so that reads cost nothing.
    fn is_mapped(&self) -> bool {
        false
    }
}

pub trait BlockSource: Send + Sync {
    /// Opens a file. Fails with `NotFound` if it does not exist.
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>>;

    /// Opens a file of known size, which may save a request.
    fn open_sized(&self, file: BlockFile, _len: u64) -> io::Result<Arc<dyn RangeRead>> {
        self.open(file)
    }

    /// Whether the files are read through a cache, so that small reads are cheap.
    fn has_cache(&self) -> bool {
        false
    }

    /// Removes the block from the cache.
    fn discard_cached(&self) {}

    /// The budget in which reads of the block reserve their bytes.
    fn memory(&self) -> ReadMemory {
        ReadMemory::default()
    }
}

/// Reads ranges one after the other.
pub(crate) fn read_each(file: &(impl RangeRead + ?Sized), ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
    let len = |range: &Range<u64>| usize::try_from(range.end - range.start).map_err(|_| io::ErrorKind::OutOfMemory);
    ranges.iter().map(|range| file.read(range.start, len(range)?)).collect()
}

/// Retries a read that finds corruption, after evicting the block from the cache. The bytes may have been corrupted on
/// their way into the cache.
pub(crate) fn with_refetch<T>(
    source: &dyn BlockSource,
    mut read: impl FnMut() -> Result<T, ReadError>,
) -> Result<T, ReadError> {
    match read() {
        Err(e) if e.class() == ErrorClass::Corrupt && source.has_cache() => {
            source.discard_cached();
            read()
        }
        done => done,
    }
}

/// A local file that may still grow. Read with `pread`.
#[derive(Debug)]
pub(crate) struct LocalFile(pub(crate) fs::File);

impl RangeRead for LocalFile {
    fn len(&self) -> io::Result<u64> {
        self.0.metadata().map(|m| m.len())
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let mut bytes = vec![0; len];
        self.0.read_exact_at(&mut bytes, offset)?;
        Ok(bytes.into())
    }
}

/// The directory of a block on a local disk. Its files are memory-mapped, because queries read hundreds of thousands of
/// small ranges.
#[derive(Clone, Debug)]
pub struct LocalBlock(PathBuf);

impl LocalBlock {
    pub fn new(dir: impl Into<PathBuf>) -> LocalBlock {
        LocalBlock(dir.into())
    }
}

impl BlockSource for LocalBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(MemoryFile(disk::map_finished(&self.0.join(file.to_string()))?)))
    }
}

/// The directory of a block that may lie on a share. Read with `pread`, because a failed read of a mapped file raises SIGBUS.
#[derive(Clone, Debug)]
pub struct UnmappedBlock(pub PathBuf);

impl BlockSource for UnmappedBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(LocalFile(fs::File::open(self.0.join(file.to_string()))?)))
    }
}

#[derive(Clone, Debug)]
pub struct MemoryFile(pub Bytes);

impl RangeRead for MemoryFile {
    fn len(&self) -> io::Result<u64> {
        Ok(self.0.len() as u64)
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let start = usize::try_from(offset).map_err(|_| io::ErrorKind::UnexpectedEof)?;
        let end = start.checked_add(len).filter(|end| *end <= self.0.len()).ok_or(io::ErrorKind::UnexpectedEof)?;
        Ok(self.0.slice(start..end))
    }

    fn is_mapped(&self) -> bool {
        true
    }
}

#[derive(Clone, Debug, Default)]
pub struct MemoryBlock(pub HashMap<BlockFile, Bytes>);

impl BlockSource for MemoryBlock {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        let bytes = self.0.get(&file).ok_or(io::ErrorKind::NotFound)?;
        Ok(Arc::new(MemoryFile(bytes.clone())))
    }
}

/// Whether checksums are verified.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Checksums {
    Compared,
    /// Only for fuzzing: code behind checksums must handle arbitrary bytes as well.
    Ignored,
}

/// An open file with its name and size. Checks the bounds of each read.
#[derive(Clone)]
pub(crate) struct OpenFile {
    pub(crate) name: BlockFile,
    /// Size of the file. For a compressed file, this size and all offsets refer to the decompressed content.
    pub(crate) len: u64,
    pub(crate) checksums: Checksums,
    reader: Arc<dyn RangeRead>,
    pieces: Option<Arc<Pieces>>,
}

impl OpenFile {
    pub(crate) fn open(source: &dyn BlockSource, name: BlockFile, checksums: Checksums) -> Result<OpenFile, ReadError> {
        let reader = source.open(name).map_err(|source| ReadError::Io { file: name, offset: 0, source })?;
        OpenFile::new(reader, name, checksums)
    }

    /// Opens a file of the block. Its size may be in `meta.json`.
    pub(crate) fn open_of(
        meta: &BlockMeta,
        source: &dyn BlockSource,
        name: BlockFile,
        checksums: Checksums,
    ) -> Result<OpenFile, ReadError> {
        let Some(len) = meta.size_of(name) else { return OpenFile::open(source, name, checksums) };
        let reader = source.open_sized(name, len).map_err(|source| ReadError::Io { file: name, offset: 0, source })?;
        OpenFile::new(reader, name, checksums)
    }

    pub(crate) fn new(
        reader: Arc<dyn RangeRead>,
        name: BlockFile,
        checksums: Checksums,
    ) -> Result<OpenFile, ReadError> {
        let len = reader.len().map_err(|source| ReadError::Io { file: name, offset: 0, source })?;
        Ok(OpenFile { name, len, checksums, reader, pieces: None })
    }

    /// The content of this index, or of these skeletons, in a block of `format`.
    pub(crate) fn content(self, format: Format) -> Result<OpenFile, ReadError> {
        if format.compresses() { self.decompressing() } else { Ok(self) }
    }

    /// Like [`OpenFile::content`], and also returns a second view that has the last `end_bytes` in memory. It takes one
    /// request.
    pub(crate) fn content_with_end(self, format: Format, end_bytes: u64) -> Result<(OpenFile, OpenFile), ReadError> {
        if format.compresses() {
            return self.decompressing_with_end(end_bytes);
        }
        let end = self.prefetch(self.len.saturating_sub(end_bytes), self.len)?;
        Ok((self, end))
    }

    /// The same file as it is stored, without decompression.
    pub(crate) fn as_stored(&self) -> Result<OpenFile, ReadError> {
        OpenFile::new(self.reader.clone(), self.name, self.checksums)
    }

    pub(crate) fn is_mapped(&self) -> bool {
        self.reader.is_mapped()
    }

    pub(crate) fn read(&self, offset: u64, len: u64) -> Result<Bytes, ReadError> {
        if offset.checked_add(len).is_none_or(|end| end > self.len) {
            return Err(self.corrupt(offset, BlockCorruption::Truncated));
        }
        if let Some(pieces) = &self.pieces {
            let range = offset..offset + len;
            return pieces.read(self, &pieces.fetch(self, std::slice::from_ref(&range))?, &range);
        }
        let io = |source| ReadError::Io { file: self.name, offset, source };
        let len = usize::try_from(len).map_err(|_| io(io::ErrorKind::OutOfMemory.into()))?;
        let bytes = self.reader.read(offset, len).map_err(io)?;
        if bytes.len() == len { Ok(bytes) } else { Err(io(io::ErrorKind::UnexpectedEof.into())) }
    }

    /// Fetches all ranges at the same time, and calls `visit` with the index and the bytes of each.
    pub(crate) fn visit_many(
        &self,
        ranges: &[Range<u64>],
        mut visit: impl FnMut(usize, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if let Some(beyond) = ranges.iter().find(|range| range.end > self.len) {
            return Err(self.corrupt(beyond.start, BlockCorruption::Truncated));
        }
        let Some(pieces) = &self.pieces else {
            return self.read_stored(ranges)?.into_iter().enumerate().try_for_each(|(at, bytes)| visit(at, bytes));
        };
        let fetched = pieces.fetch(self, ranges)?;
        ranges.iter().enumerate().try_for_each(|(at, range)| visit(at, pieces.read(self, &fetched, range)?))
    }

    fn read_stored(&self, ranges: &[Range<u64>]) -> Result<Vec<Bytes>, ReadError> {
        let io = |source| ReadError::Io { file: self.name, offset: ranges.first().map_or(0, |r| r.start), source };
        let read = self.reader.read_many(ranges).map_err(io)?;
        let is_whole = read.iter().map(|bytes| bytes.len() as u64).eq(ranges.iter().map(|r| r.end - r.start));
        if is_whole { Ok(read) } else { Err(io(io::ErrorKind::UnexpectedEof.into())) }
    }

    /// Reads the bytes from `start` to `end` into memory. Returns the same file, whose reads use these bytes.
    pub(crate) fn prefetch(&self, start: u64, end: u64) -> Result<OpenFile, ReadError> {
        let Range { start, end } = self.stored(&(start..end));
        let bytes = self.as_stored()?.read(start, end - start)?;
        let reader = Arc::new(PrefetchedFile { rest: self.reader.clone(), start, bytes });
        Ok(OpenFile { reader, ..self.clone() })
    }

    pub(crate) fn corrupt(&self, offset: u64, corruption: BlockCorruption) -> ReadError {
        ReadError::Corrupt { file: self.name, offset, corruption }
    }

    /// Verifies a checksum of data at `offset`.
    pub(crate) fn check(&self, offset: u64, stored: u32, computed: u32) -> Result<(), ReadError> {
        if stored == computed || self.checksums == Checksums::Ignored {
            return Ok(());
        }
        Err(self.corrupt(offset, BlockCorruption::Checksum { stored, computed }))
    }
}

/// A file of which one part is in memory.
struct PrefetchedFile {
    rest: Arc<dyn RangeRead>,
    start: u64,
    bytes: Bytes,
}

impl RangeRead for PrefetchedFile {
    fn len(&self) -> io::Result<u64> {
        self.rest.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let start = offset.checked_sub(self.start).and_then(|start| usize::try_from(start).ok());
        let inside = start.and_then(|start| Some(start..start.checked_add(len)?));
        match inside.filter(|inside| inside.end <= self.bytes.len()) {
            Some(inside) => Ok(self.bytes.slice(inside)),
            None => self.rest.read(offset, len),
        }
    }
}
