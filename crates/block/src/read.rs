//! Reads and queries a block.
//!
//! An open block keeps its symbols, every 32nd entry of the postings offset table, and its tombstones in memory.
//! Everything else is read on demand in ranges, and its checksums are verified.

mod batch;
mod cache;
mod chunks;
mod downsampled;
mod labels;
mod memory;
mod ordered;
mod pages;
mod postings;
mod select;
mod series;
mod sets;
mod skeletons;
mod sparse;
mod table;
mod verify;
mod windows;

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use model::{Matcher, TimeRange, TimestampMs};

use crate::cursor::{Cursor, split_crc};
use crate::source::{BlockSource, Checksums, OpenFile, with_refetch};
use crate::stream::Stream;
use crate::symbols::Texts;
use crate::tombstones::{Interval, Tombstones};
use crate::{
    BlockCorruption, BlockFile, BlockMeta, CRC_BYTES, INDEX_HEADER_BYTES, INDEX_MAGIC, INDEX_VERSION, ReadError,
    TOC_BYTES,
};

pub(crate) use self::cache::PieceKey;
pub use self::cache::ReadCache;
pub use self::downsampled::DownsampledSeries;
pub use self::memory::ReadMemory;
pub use self::ordered::OrderedBatch;
pub use self::select::MatchedSeries;
pub(crate) use self::skeletons::read_skeleton_file;
use self::table::PostingsTable;
pub use self::verify::{ChunkDefect, Verified, VerifyError};
pub use self::windows::{CACHE_PAGE_BYTES, GAP_BYTES_MAX};

/// Refers to a series of one block: its offset in the index, divided by 16. References are in the order of labels.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct SeriesRef(pub u32);

/// Position and time range of a chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ChunkMeta {
    pub mint: TimestampMs,
    /// Timestamp of the last sample.
    pub maxt: TimestampMs,
    /// The index of the chunk file, from 0, and the offset in its lower 32 bits. In a Parquet block, the two highest
    /// bits select the kind of file.
    pub reference: u64,
}

impl ChunkMeta {
    fn overlaps(&self, range: &TimeRange) -> bool {
        self.mint < range.maxt && range.mint <= self.maxt
    }
}

/// Offsets of the sections of the index, except for the label indices, which nothing reads any more.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Toc {
    symbols: u64,
    pub(crate) series: u64,
    pub(crate) series_end: u64,
    postings: u64,
    table: u64,
    /// Offset of the table of contents.
    end: u64,
}

/// Sizes of reads and batches. They depend on the cost of a read.
#[derive(Clone, Copy, Debug)]
struct ReadSizes {
    /// Adjacent entries are read together if at most this many bytes are between them.
    gap_bytes: u64,
    /// Maximum size of a read of series or chunks, unless a single one is larger.
    read_bytes: u64,
    /// Whether the source fetches whole pages.
    has_pages: bool,
    /// Minimum size of the read for a series, since its size is unknown. Most series are smaller.
    last_series_bytes: u64,
    /// Bytes that are read beyond the planned size of a chunk. Chunks with 120 floats are smaller.
    last_chunk_bytes: u64,
    /// Number of series in the first batch of a result. Each following batch has up to twice as many as the one before.
    batch_series_first: usize,
    /// Maximum number of series in a batch.
    batch_series: usize,
    /// Usual size of the chunks in a batch, estimated from the batch before.
    batch_bytes: usize,
}

impl ReadSizes {
    /// Memory-mapped files are read without cost, so one read covers everything, unless the file is compressed. Small
    /// batches let the evaluation start early and keep all threads busy until the end.
    const MAPPED: ReadSizes = ReadSizes {
        gap_bytes: 1 << 13,
        read_bytes: 1 << 16,
        has_pages: false,
        last_series_bytes: 1 << 10,
        last_chunk_bytes: 1 << 11,
        batch_series_first: 128,
        batch_series: 512,
        batch_bytes: 1 << 20,
    };

    /// A read from an object store takes some ten milliseconds, in which a megabyte can be transferred.
    const REMOTE: ReadSizes = ReadSizes {
        gap_bytes: GAP_BYTES_MAX,
        read_bytes: 1 << 21,
        has_pages: false,
        last_series_bytes: 1 << 12,
        last_chunk_bytes: 1 << 14,
        batch_series_first: 1 << 12,
        batch_series: 1 << 14,
        batch_bytes: 1 << 24,
    };

    /// A read from a cache costs as much as copying some kilobytes. The cache coalesces its misses into large requests,
    /// and sends the requests of a round concurrently.
    const CACHED: ReadSizes = ReadSizes {
        gap_bytes: 1 << 13,
        read_bytes: 1 << 16,
        has_pages: true,
        last_chunk_bytes: 1 << 11,
        ..ReadSizes::REMOTE
    };
}

/// Size of the first read at the end of a remote index. It covers a small index completely.
pub(crate) const INDEX_END_BYTES: u64 = 1 << 19;
/// Maximum size of a section that is read at once, and held in memory while the block is opened.
const SECTION_BYTES_MAX: u64 = 32 << 20;

pub struct Block {
    meta: Arc<BlockMeta>,
    source: Arc<dyn BlockSource>,
    checksums: Checksums,
    index: OpenFile,
    toc: Toc,
    symbols: Texts,
    table: PostingsTable,
    tombstones: Tombstones,
    sizes: ReadSizes,
    memory: ReadMemory,
    /// The average size of a chunk in its file.
    usual_chunk_bytes: u32,
    cache: Option<Arc<ReadCache>>,
    /// Open chunk files by number, from 0. They are opened on demand, because nothing says how many exist. The lock is
    /// held while a file is opened, but not while chunks are read.
    segments: Mutex<HashMap<u32, Arc<OpenFile>>>,
    /// The lock is never held across I/O.
    skeletons: Mutex<skeletons::SkeletonState>,
}

impl Block {
    /// Opens a block: reads `meta.json`, `tombstones`, and the symbols and the postings offset table of the index. For
    /// a remote block that is most of the index; see [`crate::IndexHeader`].
    pub fn open(source: Arc<dyn BlockSource>) -> Result<Block, ReadError> {
        Block::open_with(source, Checksums::Compared)
    }

    pub(crate) fn open_with(source: Arc<dyn BlockSource>, checksums: Checksums) -> Result<Block, ReadError> {
        let meta = Arc::new(Block::read_meta(&*source)?);
        let index = OpenFile::open(&*source, BlockFile::Index, checksums)?.content(meta.format())?;
        let tables = Tables::read(&index, &index, read_toc(&index)?)?;
        let tombstones = Tombstones::read(&*source, checksums)?;
        Ok(Block::from_parts(meta, source, checksums, index, tables, tombstones))
    }

    /// Opens a block whose `meta.json` is known. For a remote block this takes one read if the index is small, and
    /// three otherwise.
    pub fn open_known(source: Arc<dyn BlockSource>, meta: Arc<BlockMeta>) -> Result<Block, ReadError> {
        with_refetch(&*source, || Block::open_known_once(source.clone(), meta.clone()))
    }

    fn open_known_once(source: Arc<dyn BlockSource>, meta: Arc<BlockMeta>) -> Result<Block, ReadError> {
        let checksums = Checksums::Compared;
        let index = OpenFile::open_of(&meta, &*source, BlockFile::Index, checksums)?;
        let (index, end) = index.content_with_end(meta.format(), INDEX_END_BYTES)?;
        let toc = read_sections(&end)?;
        // The rest of a longer section is read in parts.
        let section = |from: u64, to: u64| end.prefetch(from, to.min(from + SECTION_BYTES_MAX));
        let front = section(0, toc.series)?;
        check_version(&front)?;
        let tables = Tables::read(&front, &section(toc.table, toc.end)?, toc)?;
        // Tools that delete samples from a block update this count.
        let has_tombstones = index.is_mapped() || meta.thanos.is_none() || meta.stats.num_tombstones > 0;
        let tombstones = if has_tombstones { Tombstones::read(&*source, checksums)? } else { Tombstones::default() };
        Ok(Block::from_parts(meta, source, checksums, index, tables, tombstones))
    }

    fn from_parts(
        meta: Arc<BlockMeta>,
        source: Arc<dyn BlockSource>,
        checksums: Checksums,
        index: OpenFile,
        tables: Tables,
        tombstones: Tombstones,
    ) -> Block {
        let Tables { toc, symbols, table } = tables;
        let remote_sizes = if source.has_cache() { ReadSizes::CACHED } else { ReadSizes::REMOTE };
        let sizes = if index.is_mapped() { ReadSizes::MAPPED } else { remote_sizes };
        let cache = None;
        let segments = Mutex::default();
        let skeletons = Mutex::default();
        let memory = source.memory();
        let usual_chunk_bytes = chunks::usual_bytes(&meta);
        Block {
            meta,
            source,
            checksums,
            index,
            toc,
            symbols,
            table,
            tombstones,
            sizes,
            memory,
            usual_chunk_bytes,
            cache,
            segments,
            skeletons,
        }
    }

    /// Makes reads reserve their bytes in `memory` instead of in the source's budget.
    pub fn with_memory(self, memory: ReadMemory) -> Block {
        Block { memory, ..self }
    }

    pub fn read_memory(&self) -> &ReadMemory {
        &self.memory
    }

    /// Makes the block use `cache` for the series that satisfy matchers, and for decompressed pieces.
    pub fn with_cache(self, cache: Arc<ReadCache>) -> Block {
        self.index.use_cache(&cache, self.meta.ulid);
        Block { cache: Some(cache), ..self }
    }

    /// Omits the samples of the matching series in `range`, as if the file `tombstones` had them.
    pub fn hide(&mut self, matchers: &[Matcher], range: TimeRange) -> Result<(), ReadError> {
        if range.mint < range.maxt {
            for series in self.postings(matchers)? {
                self.tombstones.add(series, Interval { mint: range.mint.0, maxt: range.maxt.0 - 1 });
            }
        }
        Ok(())
    }

    /// Reads only `meta.json`.
    pub fn read_meta(source: &dyn BlockSource) -> Result<BlockMeta, ReadError> {
        let file = OpenFile::open(source, BlockFile::Meta, Checksums::Compared)?;
        BlockMeta::parse(&file.read(0, file.len)?)
    }

    pub fn meta(&self) -> &BlockMeta {
        &self.meta
    }

    /// Approximate memory usage of the open block in bytes.
    pub fn memory_bytes(&self) -> usize {
        // The skeletons are opened later. If compressed, they take about as much memory as the index.
        self.symbols.memory_bytes() + self.table.memory_bytes() + 2 * self.index.memory_bytes()
    }

    /// Deleted samples. [`Block::select`] omits them.
    pub fn tombstones(&self) -> &Tombstones {
        &self.tombstones
    }

    /// The series that satisfy all matchers, in the order of their labels. No matchers select all series. Semantics:
    /// Prometheus' `PostingsForMatchers`.
    pub fn postings(&self, matchers: &[Matcher]) -> Result<Vec<SeriesRef>, ReadError> {
        with_refetch(&*self.source, || self.read_postings(matchers))
    }

    fn read_postings(&self, matchers: &[Matcher]) -> Result<Vec<SeriesRef>, ReadError> {
        let candidates = self.candidates(matchers)?;
        if candidates.unchecked.is_empty() {
            return Ok(candidates.series.into_iter().map(SeriesRef).collect());
        }
        let mut found = Vec::new();
        self.visit_series(&candidates.series, &mut |entry| {
            if entry.matches(&candidates.unchecked)? {
                found.push(entry.series());
            }
            Ok(())
        })?;
        Ok(found)
    }
}

/// The parts of an index that are kept in memory.
struct Tables {
    toc: Toc,
    symbols: Texts,
    table: PostingsTable,
}

impl Tables {
    /// `front` and `back` both read the index. `front` has its header and symbols in memory, `back` the postings offset
    /// table.
    fn read(front: &OpenFile, back: &OpenFile, toc: Toc) -> Result<Tables, ReadError> {
        Ok(Tables { toc, symbols: read_symbols(front, &toc)?, table: PostingsTable::read(back, &toc)? })
    }
}

pub(crate) fn read_toc(index: &OpenFile) -> Result<Toc, ReadError> {
    check_version(index)?;
    read_sections(index)
}

fn check_version(index: &OpenFile) -> Result<(), ReadError> {
    let header = index.read(0, INDEX_HEADER_BYTES)?;
    let magic = Cursor::new(&header).be32().expect("as long as the header");
    if magic != INDEX_MAGIC {
        return Err(index.corrupt(0, BlockCorruption::Magic(magic)));
    }
    let version = header[4];
    if version != INDEX_VERSION && version != INDEX_VERSION + 1 {
        return Err(ReadError::UnknownVersion { file: BlockFile::Index, version: u32::from(version) });
    }
    Ok(())
}

fn read_sections(index: &OpenFile) -> Result<Toc, ReadError> {
    let end = index.len.checked_sub(TOC_BYTES).ok_or_else(|| index.corrupt(0, BlockCorruption::Truncated))?;
    let bytes = index.read(end, TOC_BYTES)?;
    let (body, crc) = split_crc(&bytes).expect("as long as the table of contents");
    index.check(end, crc, crc32c::crc32c(body))?;
    let mut cursor = Cursor::new(body);
    let mut next = || cursor.be64().expect("six offsets");
    let symbols = next();
    let series = next();
    let label_indices = next();
    let _label_table = next();
    let postings = next();
    let table = next();
    // Old writers put label indices between series and postings, so the series end where the next section starts.
    let series_end = label_indices.max(series).min(postings);
    let toc = Toc { symbols, series, series_end, postings, table, end };
    let ordered = INDEX_HEADER_BYTES <= symbols && symbols <= series && series <= series_end && postings <= table;
    if ordered && table <= end { Ok(toc) } else { Err(index.corrupt(end, BlockCorruption::Sections)) }
}

/// Reads the length of a section, whose content and checksum follow. Returns the start and end of the content.
fn section(index: &OpenFile, start: u64, limit: u64) -> Result<(u64, u64), ReadError> {
    let len = u64::from(Cursor::new(&index.read(start, 4)?).be32().expect("four bytes"));
    let end = start + 4 + len;
    if end + CRC_BYTES > limit {
        return Err(index.corrupt(start, BlockCorruption::Truncated));
    }
    Ok((start + 4, end))
}

fn read_symbols(index: &OpenFile, toc: &Toc) -> Result<Texts, ReadError> {
    let (start, end) = section(index, toc.symbols, toc.series)?;
    let mut stream = Stream::new(index, start, end);
    let count = stream.entry(|cursor| cursor.be32().map(drop))?;
    let count = Cursor::new(count).be32().expect("four bytes");
    let mut texts = Texts::default();
    while !stream.is_at_end() {
        let offset = stream.offset();
        let entry = stream.entry(|cursor| cursor.text().map(drop))?;
        let text = Cursor::new(entry).text().expect("parsed above");
        let text = std::str::from_utf8(text).map_err(|_| index.corrupt(offset, BlockCorruption::Utf8))?;
        if texts.last().is_some_and(|last| text <= last) {
            return Err(index.corrupt(offset, BlockCorruption::Order));
        }
        if !texts.push(text) {
            return Err(index.corrupt(offset, BlockCorruption::Count));
        }
    }
    check_section(index, start, end, stream.into_crc())?;
    if texts.len() != count as usize {
        return Err(index.corrupt(start, BlockCorruption::Count));
    }
    texts.shrink();
    Ok(texts)
}

fn check_section(index: &OpenFile, start: u64, end: u64, computed: u32) -> Result<(), ReadError> {
    let stored = Cursor::new(&index.read(end, CRC_BYTES)?).be32().expect("four bytes");
    index.check(start, stored, computed)
}

#[cfg(test)]
mod tests;
