//! The index header of a block: a local file with everything that queries read again and again, so that the rest of the
//! block can stay in the object store.
//!
//! It contains `meta.json`, `tombstones`, and the index without the series entries: symbols, postings and the postings
//! offset table. Series entries and chunks are read from the block itself. A compressed index stays compressed: the header
//! lacks the pieces that have only series, and the offsets are those of the stored file. Layout, with little-endian numbers:
//!
//! ```text
//! "NXIH"  version 1  three zero bytes
//! meta.json | tombstones | index up to the series | index from the end of the series
//! u64 bytes of meta.json | u64 bytes of tombstones, or 2^64-1 if there are none | u64 bytes of the first part
//! u64 offset of the second part in the index | u64 bytes of the index | u32 CRC-32C of everything before
//! ```

use std::fs;
use std::io::{self, Write};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use bytes::Bytes;

use crate::read::{INDEX_END_BYTES, read_toc};
use crate::source::{BlockSource, Checksums, MemoryFile, OpenFile, RangeRead, read_each};
use crate::{Block, BlockFile, BlockMeta, ReadError};

const MAGIC: &[u8; 8] = b"NXIH\x01\0\0\0";
const FOOTER_BYTES: u64 = 5 * 8 + 4;
const ABSENT: u64 = u64::MAX;
/// Size of a read while copying.
const COPY_BYTES: u64 = 8 << 20;
/// Size limit for `meta.json` and `tombstones`, which are held in memory.
const SMALL_FILE_BYTES_MAX: u64 = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub enum HeaderError {
    #[error("write or read index header {path}")]
    Local {
        path: PathBuf,
        #[source]
        source: io::Error,
    },
    #[error(transparent)]
    Block(#[from] ReadError),
    /// The file is corrupt and must be recreated.
    #[error("index header {path} is corrupt")]
    Corrupt { path: PathBuf },
}

/// A block whose index header is a local file.
pub struct IndexHeader {
    remote: Arc<dyn BlockSource>,
    meta: BlockMeta,
    meta_bytes: Bytes,
    tombstones: Option<Bytes>,
    index: Arc<HeaderIndex>,
}

/// The index of the block. Only its series entries are remote.
struct HeaderIndex {
    local: Arc<dyn RangeRead>,
    /// Offset of the index in the local file.
    base: u64,
    front: u64,
    back: u64,
    len: u64,
    remote: Arc<dyn BlockSource>,
    opened: OnceLock<Arc<dyn RangeRead>>,
}

/// The numbers of the footer.
struct Footer {
    meta: u64,
    tombstones: u64,
    front: u64,
    back: u64,
    len: u64,
}

/// Writes a file and computes its checksum.
struct ChecksumWriter {
    file: io::BufWriter<fs::File>,
    crc: u32,
}

impl ChecksumWriter {
    fn put(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.crc = crc32c::crc32c_append(self.crc, bytes);
        self.file.write_all(bytes)
    }
}

impl IndexHeader {
    /// Reads the header's parts of the block and writes them to `path`. After an error there is no file at `path`.
    pub fn write(source: &dyn BlockSource, path: &Path) -> Result<(), HeaderError> {
        let local = |source| HeaderError::Local { path: path.to_owned(), source };
        let unfinished = path.with_extension("unfinished");
        let file = fs::File::create(&unfinished).map_err(local)?;
        let written = IndexHeader::write_to(source, file, &local);
        let renamed = written.and_then(|()| fs::rename(&unfinished, path).map_err(local));
        if renamed.is_err() {
            // If the removal fails, the next attempt overwrites the file.
            drop(fs::remove_file(&unfinished));
        }
        renamed
    }

    fn write_to(
        source: &dyn BlockSource,
        file: fs::File,
        local: &dyn Fn(io::Error) -> HeaderError,
    ) -> Result<(), HeaderError> {
        let meta = small_file(source, BlockFile::Meta)?.ok_or_else(|| not_found(BlockFile::Meta))?;
        let tombstones = small_file(source, BlockFile::Tombstones)?;
        let known = BlockMeta::parse(&meta)?;
        let index = OpenFile::open_of(&known, source, BlockFile::Index, Checksums::Compared)?;
        // One read fetches a small index completely, and in any case more than the table of contents.
        let (_, content) = index.content_with_end(known.format(), INDEX_END_BYTES)?;
        let toc = read_toc(&content)?;
        let front = content.stored(&(0..toc.series)).end;
        let back = content.stored(&(toc.series_end..content.len)).start.max(front);
        let index = content.as_stored()?;
        let mut out = ChecksumWriter { file: io::BufWriter::new(file), crc: 0 };
        out.put(MAGIC).map_err(local)?;
        out.put(&meta).map_err(local)?;
        out.put(tombstones.as_deref().unwrap_or_default()).map_err(local)?;
        for (mut at, end) in [(0, front), (back, index.len)] {
            while at < end {
                let bytes = index.read(at, (end - at).min(COPY_BYTES))?;
                out.put(&bytes).map_err(local)?;
                at += bytes.len() as u64;
            }
        }
        let tombstones = tombstones.map_or(ABSENT, |bytes| bytes.len() as u64);
        for number in [meta.len() as u64, tombstones, front, back, index.len] {
            out.put(&number.to_le_bytes()).map_err(local)?;
        }
        let crc = out.crc;
        out.put(&crc.to_le_bytes()).map_err(local)?;
        let file = out.file.into_inner().map_err(|e| local(e.into_error()))?;
        file.sync_all().map_err(local)
    }

    /// Opens the block in `remote` with the index header at `path`. Reads the whole file once to check its checksum.
    pub fn open(path: &Path, remote: Arc<dyn BlockSource>) -> Result<IndexHeader, HeaderError> {
        let file = disk::map_finished(path).map_err(|source| HeaderError::Local { path: path.to_owned(), source })?;
        IndexHeader::read(Arc::new(MemoryFile(file)), path, remote, Checksums::Compared)
    }

    pub(crate) fn read(
        file: Arc<dyn RangeRead>,
        path: &Path,
        remote: Arc<dyn BlockSource>,
        checksums: Checksums,
    ) -> Result<IndexHeader, HeaderError> {
        let local = |source| HeaderError::Local { path: path.to_owned(), source };
        let corrupt = || HeaderError::Corrupt { path: path.to_owned() };
        let len = file.len().map_err(local)?;
        let footer_at = len.checked_sub(FOOTER_BYTES).ok_or_else(corrupt)?;
        let stored = file.read(len - 4, 4).map_err(local)?;
        let matches = checksum(&*file, len - 4).map_err(local)?.to_le_bytes()[..] == stored[..];
        if !matches && checksums == Checksums::Compared {
            return Err(corrupt());
        }
        let footer = file.read(footer_at, FOOTER_BYTES as usize).map_err(local)?;
        let head = file.read(0, MAGIC.len()).map_err(local)?;
        let footer = Footer::parse(&footer, footer_at).filter(|_| head[..] == MAGIC[..]).ok_or_else(corrupt)?;
        let small = |at: u64, len: u64| {
            let len = usize::try_from(len).map_err(|_| corrupt())?;
            file.read(at, len).map_err(local)
        };
        let meta_at = MAGIC.len() as u64;
        let meta_bytes = small(meta_at, footer.meta)?;
        let tombstones_at = meta_at + footer.meta;
        let (tombstones, base) = match footer.tombstones {
            ABSENT => (None, tombstones_at),
            bytes => (Some(small(tombstones_at, bytes)?), tombstones_at + bytes),
        };
        let meta = serde_json::from_slice(&meta_bytes).map_err(|_| corrupt())?;
        let Footer { front, back, len, .. } = footer;
        let opened = OnceLock::new();
        let index = Arc::new(HeaderIndex { local: file, base, front, back, len, remote: remote.clone(), opened });
        Ok(IndexHeader { remote, meta, meta_bytes, tombstones, index })
    }

    pub fn into_block(self) -> Result<Block, ReadError> {
        Block::open(Arc::new(self))
    }
}

impl Footer {
    /// Returns `None` if the parts do not fill the file up to `end`.
    fn parse(bytes: &[u8], end: u64) -> Option<Footer> {
        let mut numbers = bytes.as_chunks().0.iter().map(|b| u64::from_le_bytes(*b));
        let mut next = || numbers.next();
        let footer = Footer { meta: next()?, tombstones: next()?, front: next()?, back: next()?, len: next()? };
        let tombstones = if footer.tombstones == ABSENT { 0 } else { footer.tombstones };
        let back_bytes = footer.len.checked_sub(footer.back)?;
        let parts = [MAGIC.len() as u64, footer.meta, tombstones, footer.front, back_bytes];
        let total = parts.into_iter().try_fold(0u64, u64::checked_add)?;
        (total == end && footer.front <= footer.back).then_some(footer)
    }
}

fn checksum(file: &dyn RangeRead, end: u64) -> io::Result<u32> {
    let mut crc = 0;
    let mut at = 0;
    while at < end {
        let part = usize::try_from((end - at).min(COPY_BYTES)).expect("at most COPY_BYTES");
        let bytes = file.read(at, part)?;
        crc = crc32c::crc32c_append(crc, &bytes);
        at += part as u64;
    }
    Ok(crc)
}

fn not_found(file: BlockFile) -> ReadError {
    ReadError::Io { file, offset: 0, source: io::ErrorKind::NotFound.into() }
}

/// Reads a complete file; `None` if it does not exist.
fn small_file(source: &dyn BlockSource, name: BlockFile) -> Result<Option<Bytes>, ReadError> {
    match OpenFile::open(source, name, Checksums::Compared) {
        Err(ReadError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        Err(e) => Err(e),
        Ok(file) if file.len > SMALL_FILE_BYTES_MAX => {
            Err(ReadError::Io { file: name, offset: 0, source: io::ErrorKind::FileTooLarge.into() })
        }
        Ok(file) => file.read(0, file.len).map(Some),
    }
}

impl BlockSource for IndexHeader {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        match file {
            BlockFile::Meta => Ok(Arc::new(MemoryFile(self.meta_bytes.clone()))),
            BlockFile::Tombstones => match &self.tombstones {
                Some(bytes) => Ok(Arc::new(MemoryFile(bytes.clone()))),
                None => Err(io::ErrorKind::NotFound.into()),
            },
            BlockFile::Index => Ok(self.index.clone()),
            BlockFile::Skeletons => self.remote.open(file),
            BlockFile::Segment(_) | BlockFile::Pages(..) => match self.meta.size_of(file) {
                Some(len) => self.remote.open_sized(file, len),
                None => self.remote.open(file),
            },
        }
    }

    fn has_cache(&self) -> bool {
        self.remote.has_cache()
    }

    fn discard_cached(&self) {
        self.remote.discard_cached();
    }
}

impl HeaderIndex {
    fn remote_index(&self) -> io::Result<&Arc<dyn RangeRead>> {
        if let Some(open) = self.opened.get() {
            return Ok(open);
        }
        let open = self.remote.open_sized(BlockFile::Index, self.len)?;
        Ok(self.opened.get_or_init(|| open))
    }
}

impl RangeRead for HeaderIndex {
    fn len(&self) -> io::Result<u64> {
        Ok(self.len)
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let end = offset.checked_add(len as u64).filter(|end| *end <= self.len).ok_or(io::ErrorKind::UnexpectedEof)?;
        // Without a gap, the two parts follow each other.
        if end <= self.front || self.front == self.back {
            return self.local.read(self.base + offset, len);
        }
        if self.back <= offset {
            return self.local.read(self.base + self.front + (offset - self.back), len);
        }
        self.remote_index()?.read(offset, len)
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let is_remote = |range: &Range<u64>| self.front.max(range.start) < self.back.min(range.end);
        if ranges.iter().any(is_remote) { self.remote_index()?.read_many(ranges) } else { read_each(self, ranges) }
    }
}

#[cfg(test)]
mod tests;
