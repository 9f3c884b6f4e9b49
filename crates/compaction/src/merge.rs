//! Merging blocks into one, series by series in the order of labels.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::{Arc, OnceLock};

use block::{
    Block, BlockMeta, BlockParent, Digest, Digester, Format, LocalBlock, LocalDirectory, OrderedBatch, Origin,
    ReadError, RowBuilder, SeriesRef, Symbols, SymbolsBuilder, WriteError, Writer, WriterLimits,
};
use chunkenc::DecodeError;
use model::{Labels, TimeRange, TimestampMs};
use storage::{Chunk, ErrorClass};
use ulid::Ulid;

use crate::check::{CheckError, check_digest};
use crate::chunks::{SourceChunk, Undecodable, join_overlapping, join_small, leave_out};
use crate::skeletons::add_skeletons;
use crate::symbols::MergedTexts;

/// The memory of the series that are read at once, of all blocks together.
const READ_AHEAD_BYTES_MAX: usize = 128 << 20;
/// Maximum number of series that are read from a block at once.
const READ_AHEAD_SERIES_MAX: u64 = 8192;
/// Assumed size of a series if `meta.json` lacks the sizes of the chunk files.
const SERIES_BYTES: u64 = 4 << 10;
/// Number of series between two calls of the progress callback.
pub(crate) const PROGRESS_SERIES: u64 = 1024;

/// Calls a function with each number below a count. The calls may run at the same time.
pub type SideBySide<'a> = &'a dyn Fn(usize, &(dyn Fn(usize) + Sync));

/// Why blocks were not merged.
#[derive(Debug, thiserror::Error)]
pub enum MergeError {
    /// A block cannot be read.
    #[error("read block {block}")]
    Read {
        block: Ulid,
        #[source]
        source: ReadError,
    },
    /// A chunk has a valid checksum, but cannot be decoded.
    #[error("decode the chunk of block {block} that begins at {mint}")]
    Decode {
        block: Ulid,
        /// Timestamp of the chunk's first sample.
        mint: TimestampMs,
        #[source]
        source: DecodeError,
    },
    /// The contents of a block contradict each other.
    #[error("block {block} is corrupt: {what}")]
    Corrupt {
        block: Ulid,
        /// A description of the contradiction.
        what: String,
    },
    /// The merged block cannot be written.
    #[error("write the merged block")]
    Write(#[from] WriteError),
    /// The merged block does not have the samples of its inputs, or cannot be read. It was removed.
    #[error("check the merged block")]
    Check(#[source] CheckError),
    /// The caller stopped the merge.
    #[error("the merge was stopped")]
    Stopped,
}

impl MergeError {
    /// The block that causes the error whenever it is merged. `None` if another attempt may succeed.
    pub fn corrupt_block(&self) -> Option<Ulid> {
        match self {
            MergeError::Read { block, source } => (source.class() == ErrorClass::Corrupt).then_some(*block),
            MergeError::Decode { block, .. } | MergeError::Corrupt { block, .. } => Some(*block),
            MergeError::Write(_) | MergeError::Check(_) | MergeError::Stopped => None,
        }
    }

    /// Whether the merged block would exceed the limits of the format.
    pub fn is_too_large(&self) -> bool {
        matches!(self, MergeError::Write(WriteError::IndexTooLarge | WriteError::SymbolsTooLarge))
    }
}

/// The inputs and the destination of a merge.
pub struct BlockMerge<'a> {
    /// The blocks, of one tenant; at least one. A single block is written anew.
    pub blocks: &'a [Arc<Block>],
    /// The name of the merged block.
    pub ulid: Ulid,
    /// The folder in which it is written.
    pub folder: &'a Path,
    /// Format of the merged block. The inputs may have any format.
    pub format: Format,
    /// `thanos.extensions` of the merged block.
    pub extensions: serde_json::Value,
    /// The time ranges in which samples of a series were deleted from the block at an index of `blocks`.
    pub deleted: &'a dyn Fn(usize, &Labels) -> Vec<TimeRange>,
    /// Gets the number of series written since the last call, and decides whether to go on.
    pub progress: &'a dyn Fn(u64) -> ControlFlow<()>,
}

/// The writer of the merged block, with its helpers.
struct Output {
    writer: Writer,
    /// Only if a Parquet block is read or written.
    digester: Option<Digester>,
    /// Only if a Parquet block is written.
    rows: Option<RowBuilder>,
}

/// The series whose labels are the writer's symbols.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SymbolsOf {
    AllSeries,
    RemainingSeries,
}

impl BlockMerge<'_> {
    /// Writes the merged block, with its skeletons. Returns `None` if no samples are left.
    ///
    /// If it or an input is a Parquet block, it gets a digest and is read back.
    ///
    /// Memory: the symbols of all blocks, 4 bytes a series of each block, what [`Writer`] holds, and the chunks that
    /// the blocks' memory for reads allows.
    pub fn run(&self) -> Result<Option<BlockMeta>, MergeError> {
        self.run_with(&|count, read| (0..count).for_each(read))
    }

    /// Like [`BlockMerge::run`]. `side_by_side` runs the reads of different blocks.
    pub fn run_with(&self, side_by_side: SideBySide<'_>) -> Result<Option<BlockMeta>, MergeError> {
        let texts = MergedTexts::new(self.blocks.iter().map(|block| block.symbols()));
        let mut output = self.output(Symbols::from_sorted(texts)?)?;
        let mut reported = 0;
        let mut written = self.write_series(&mut output, SymbolsOf::AllSeries, &mut reported, side_by_side);
        if matches!(written, Ok(ControlFlow::Break(()))) {
            // The index begins with the symbols, and must not have those of a removed series.
            output.writer.abort()?;
            output = self.output(self.remaining_symbols()?)?;
            written = self.write_series(&mut output, SymbolsOf::RemainingSeries, &mut reported, side_by_side);
        }
        let Output { writer, digester, .. } = output;
        if written.is_err() || writer.series_count() == 0 {
            writer.abort()?;
            return written.map(|_| None);
        }
        let has_digest = digester.is_some();
        let meta = writer.finish(self.origin(digester.map(|digester| digester.finish())))?;
        let folder = self.folder.join(self.ulid.to_string());
        if has_digest {
            self.check(&folder)?;
        }
        add_skeletons(&folder, self.blocks[0].read_memory(), &|| (self.progress)(0))?;
        Ok(Some(meta))
    }

    fn output(&self, symbols: Symbols) -> Result<Output, MergeError> {
        let disk = Arc::new(LocalDirectory);
        let writer = Writer::create(disk, self.folder, self.ulid, self.range(), symbols, WriterLimits::default())?;
        let is_parquet = self.format.is_parquet();
        let has_digest = is_parquet || self.metas().any(|meta| meta.format().is_parquet());
        Ok(Output {
            writer: writer.with_format(self.format),
            digester: has_digest.then(Digester::default),
            rows: is_parquet.then(RowBuilder::default),
        })
    }

    /// The labels of the series that keep a sample. It reads all blocks.
    fn remaining_symbols(&self) -> Result<Symbols, MergeError> {
        let mut symbols = SymbolsBuilder::new();
        for (number, block) in self.blocks.iter().enumerate() {
            let mut reader = MergeReader::new(block, 1)?;
            let mut series = 0_u64;
            while let Some(labels) = reader.next()? {
                if !self.remaining_parts(number, &mut reader, &labels)?.is_empty() {
                    symbols.add_labels(&labels)?;
                }
                series += 1;
                if series.is_multiple_of(PROGRESS_SERIES) && (self.progress)(0).is_break() {
                    return Err(MergeError::Stopped);
                }
            }
        }
        Ok(symbols.finish())
    }

    /// Takes the chunks of the reader's current series, without deleted samples.
    fn remaining_parts(
        &self,
        block: usize,
        reader: &mut MergeReader<'_>,
        labels: &Labels,
    ) -> Result<Vec<SourceChunk>, MergeError> {
        let all = std::mem::take(&mut reader.chunks).into_iter().map(|chunk| SourceChunk { block, chunk });
        leave_out(all.collect(), &(self.deleted)(block, labels)).map_err(|e| self.undecodable(e))
    }

    /// Reads the merged block back and compares its digest. Removes the block if the check fails.
    fn check(&self, folder: &Path) -> Result<(), MergeError> {
        let block = Block::open(Arc::new(LocalBlock::new(folder))).map_err(CheckError::from);
        let block = block.map(|block| block.with_memory(self.blocks[0].read_memory().clone()));
        let Err(error) = block.and_then(|block| check_digest(&block, &|_| (self.progress)(0))) else { return Ok(()) };
        std::fs::remove_dir_all(folder).map_err(|source| WriteError::Io { path: folder.to_owned(), source })?;
        Err(if matches!(error, CheckError::Stopped) { MergeError::Stopped } else { MergeError::Check(error) })
    }

    fn metas(&self) -> impl Iterator<Item = &BlockMeta> {
        self.blocks.iter().map(|block| block.meta())
    }

    /// The time from the first to the last block.
    fn range(&self) -> TimeRange {
        let mint = self.metas().map(|meta| meta.min_time).min().unwrap_or_default();
        let maxt = self.metas().map(|meta| meta.max_time).max().unwrap_or_default();
        TimeRange::new(TimestampMs(mint), TimestampMs(maxt))
    }

    /// Writes all series. Breaks at a series that has symbols but keeps no sample. `reported` counts the series that
    /// were reported to `progress`.
    fn write_series(
        &self,
        output: &mut Output,
        symbols: SymbolsOf,
        reported: &mut u64,
        side_by_side: SideBySide<'_>,
    ) -> Result<ControlFlow<()>, MergeError> {
        let blocks = self.blocks;
        let mut readers = read_each(side_by_side, blocks, |block| MergeReader::new(block, blocks.len()))?;
        read_ahead(&mut readers, side_by_side)?;
        let mut heads = BinaryHeap::with_capacity(self.blocks.len());
        for (number, reader) in readers.iter_mut().enumerate() {
            heads.extend(reader.next()?.map(|labels| Reverse((labels, number))));
        }
        let mut series = 0_u64;
        while let Some(Reverse((labels, first))) = heads.pop() {
            let mut parts = Vec::new();
            let mut next = Some(first);
            while let Some(number) = next {
                if readers[number].must_read() {
                    read_ahead(&mut readers, side_by_side)?;
                }
                let reader = &mut readers[number];
                parts.extend(self.remaining_parts(number, reader, &labels)?);
                heads.extend(reader.next()?.map(|labels| Reverse((labels, number))));
                next = heads.peek().filter(|Reverse((next, _))| *next == labels).map(|Reverse((_, number))| *number);
                if next.is_some() {
                    heads.pop();
                }
            }
            if parts.is_empty() && symbols == SymbolsOf::AllSeries {
                return Ok(ControlFlow::Break(()));
            }
            self.write_one(output, &labels, parts)?;
            series += 1;
            if series.is_multiple_of(PROGRESS_SERIES) || heads.is_empty() {
                if (self.progress)(series.saturating_sub(*reported)).is_break() {
                    return Err(MergeError::Stopped);
                }
                *reported = series.max(*reported);
            }
        }
        Ok(ControlFlow::Continue(()))
    }

    fn undecodable(&self, Undecodable { block, mint, source }: Undecodable) -> MergeError {
        MergeError::Decode { block: self.blocks[block].meta().ulid, mint, source }
    }

    fn write_one(&self, output: &mut Output, labels: &Labels, parts: Vec<SourceChunk>) -> Result<(), MergeError> {
        let Output { writer, digester, rows } = output;
        let parts = join_overlapping(parts).map_err(|e| self.undecodable(e))?;
        if parts.is_empty() {
            return Ok(());
        }
        if let Some(digester) = digester {
            digester.add_series(labels);
            for SourceChunk { block, chunk } in &parts {
                digester.add_chunk(chunk).map_err(|fault| MergeError::Corrupt {
                    block: self.blocks[*block].meta().ulid,
                    what: format!("series {labels} has a chunk at {} that {fault}", chunk.mint),
                })?;
            }
        }
        let parts = if rows.is_some() { parts } else { join_small(parts).map_err(|e| self.undecodable(e))? };
        let (blocks, chunks): (Vec<usize>, Vec<Chunk>) = parts.into_iter().map(|part| (part.block, part.chunk)).unzip();
        let packed = rows.as_mut().map(|rows| rows.pack(&chunks).expect("the digester has decoded them"));
        writer.add_series(labels, packed.as_ref().unwrap_or(&chunks)).map_err(|error| match &error {
            WriteError::Chunk { mint, .. } => match chunks.iter().position(|chunk| chunk.mint == *mint) {
                Some(at) => MergeError::Corrupt { block: self.blocks[blocks[at]].meta().ulid, what: error.to_string() },
                None => error.into(),
            },
            _ => error.into(),
        })
    }

    fn origin(&self, digest: Option<Digest>) -> Origin {
        let sources: BTreeSet<Ulid> = self.metas().flat_map(sources_of).collect();
        let parent =
            |meta: &BlockMeta| BlockParent { ulid: meta.ulid, min_time: meta.min_time, max_time: meta.max_time };
        let labels = self.metas().find_map(|meta| meta.thanos.as_ref()).map(|thanos| thanos.labels.clone());
        // A hint says what a block lacks, so it holds for the merged block if it holds for all.
        let mut hints = self.metas().next().map(|meta| meta.compaction.hints.clone()).unwrap_or_default();
        hints.retain(|hint| self.metas().all(|meta| meta.compaction.hints.contains(hint)));
        Origin {
            level: 1 + self.metas().map(|meta| meta.compaction.level).max().unwrap_or_default().max(1),
            sources: sources.into_iter().collect(),
            parents: self.metas().map(parent).collect(),
            hints,
            labels: labels.unwrap_or_default(),
            source: "narthex".to_owned(),
            extensions: Some(self.extensions.clone()),
            digest,
        }
    }
}

/// The blocks of level 1 in a block. Old writers do not list a block in itself.
fn sources_of(meta: &BlockMeta) -> Vec<Ulid> {
    if meta.compaction.sources.is_empty() { vec![meta.ulid] } else { meta.compaction.sources.clone() }
}

/// The results of `read` for all items, or the first error.
pub fn read_each<'a, I: Sync, T: Send + Sync>(
    side_by_side: SideBySide<'_>,
    items: &'a [I],
    read: impl Fn(&'a I) -> Result<T, MergeError> + Sync,
) -> Result<Vec<T>, MergeError> {
    let results: Vec<_> = items.iter().map(|_| OnceLock::new()).collect();
    side_by_side(items.len(), &|at| drop(results[at].set(read(&items[at]))));
    results.into_iter().map(|result| result.into_inner().expect("each number was called")).collect()
}

/// Reads a batch for each reader that has begun its last one, so that all blocks share one wait for the bucket.
fn read_ahead(readers: &mut [MergeReader<'_>], side_by_side: SideBySide<'_>) -> Result<(), MergeError> {
    let due = Vec::from_iter(readers.iter_mut().filter(|reader| reader.read.len() <= 1 && reader.has_unread()));
    let batches = read_each(side_by_side, &due, |reader| reader.read_batch())?;
    for (reader, batch) in due.into_iter().zip(batches) {
        reader.push(batch);
    }
    Ok(())
}

/// Reads a block from front to back.
pub(crate) struct MergeReader<'a> {
    block: &'a Block,
    pub(crate) series: Vec<SeriesRef>,
    /// How many of `series` were read.
    at: usize,
    batch_series: usize,
    batch_bytes: usize,
    /// Batches that were read ahead: at most two, and none is empty.
    read: VecDeque<OrderedBatch>,
    last: Option<Labels>,
    /// The chunks of the series that [`MergeReader::next`] returned last.
    pub(crate) chunks: Vec<Chunk>,
}

impl MergeReader<'_> {
    pub(crate) fn new(block: &Block, blocks: usize) -> Result<MergeReader<'_>, MergeError> {
        let series = block.postings(&[]).map_err(|source| MergeError::Read { block: block.meta().ulid, source })?;
        let batch_series = batch_series(block, blocks);
        let batch_bytes = batch_bytes(block, blocks);
        let read = VecDeque::new();
        let chunks = Vec::new();
        Ok(MergeReader { block, series, at: 0, batch_series, batch_bytes, read, last: None, chunks })
    }

    fn has_unread(&self) -> bool {
        self.at < self.series.len()
    }

    fn must_read(&self) -> bool {
        self.read.is_empty() && self.has_unread()
    }

    fn read_batch(&self) -> Result<OrderedBatch, MergeError> {
        let end = self.series.len().min(self.at + self.batch_series);
        let read = self.block.read_first(&self.series[self.at..end], self.batch_bytes);
        read.map_err(|source| MergeError::Read { block: self.block.meta().ulid, source })
    }

    fn push(&mut self, batch: OrderedBatch) {
        self.at += batch.series.len();
        // Adapt the batch size, because the index entries of series that do not fit are read in vain.
        self.batch_series = (2 * batch.series.len()).min(READ_AHEAD_SERIES_MAX as usize);
        self.read.push_back(batch);
    }

    /// The labels of the next series; its chunks are in `chunks` then.
    pub(crate) fn next(&mut self) -> Result<Option<Labels>, MergeError> {
        let block = self.block.meta().ulid;
        if self.must_read() {
            self.push(self.read_batch()?);
        }
        let Some((labels, chunks)) = self.read.front_mut().and_then(|batch| batch.series.next()) else {
            return Ok(None);
        };
        self.read.retain(|batch| batch.series.len() > 0);
        if self.last.as_ref().is_some_and(|last| labels <= *last) {
            return Err(MergeError::Corrupt { block, what: format!("series {labels} is not in order") });
        }
        let range = self.block.meta().range();
        if let Some(chunk) = chunks.iter().find(|chunk| !range.contains(chunk.mint) || !range.contains(chunk.maxt)) {
            let what =
                format!("series {labels} has a chunk from {} to {}, outside of the block", chunk.mint, chunk.maxt);
            return Err(MergeError::Corrupt { block, what });
        }
        self.last = Some(labels.clone());
        self.chunks = chunks;
        Ok(Some(labels))
    }
}

/// The memory of a batch, if `blocks` are read side by side. Each has two batches, and the responses for one.
pub(crate) fn batch_bytes(block: &Block, blocks: usize) -> usize {
    (block.read_memory().bytes_max() / 3).min(READ_AHEAD_BYTES_MAX) / blocks
}

/// How many average series fill such a batch.
pub(crate) fn batch_series(block: &Block, blocks: usize) -> usize {
    let read_ahead = batch_bytes(block, blocks) as u64 / series_bytes(block.meta());
    usize::try_from(read_ahead.clamp(1, READ_AHEAD_SERIES_MAX)).unwrap_or(1)
}

/// Bytes of the chunks of a series, on average.
fn series_bytes(meta: &BlockMeta) -> u64 {
    let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
    let bytes: u64 = files.filter(|file| file.rel_path.starts_with("chunks/")).map(|file| file.size_bytes).sum();
    // In memory, each row has a copy of its timestamps, and one of its values while those are read.
    let bytes =
        if meta.format().is_parquet() { bytes.saturating_mul(2).saturating_add(meta.stats.num_samples) } else { bytes };
    if bytes == 0 { SERIES_BYTES } else { (bytes / meta.stats.num_series.max(1)).max(1) }
}
