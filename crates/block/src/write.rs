//! Writes a block: first the symbols, then the series in order with their chunks, then the rest of the index, and at
//! last `meta.json`.
//!
//! The directory is called `<ULID>.tmp-for-creation` until everything in it is durable. Memory: the symbols, 4 bytes
//! per series, 16 bytes per label pair, and 12 bytes times [`WriterLimits::postings_per_pass`] while postings are
//! written.

mod chunks;
mod disk;
mod index;
mod pages;
mod skeletons;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use chunkenc::XorDecoder;
use model::{Labels, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding};
use ulid::Ulid;

use crate::meta::META_VERSION;
use crate::rows::unpack_row;
use crate::{
    BlockCorruption, BlockFile, BlockMeta, BlockParent, BlockStats, CREATION_SUFFIX, Compaction, Digest, Downsample,
    Format, IndexStats, Symbols, ThanosFile, ThanosMeta, WriteError, tombstones,
};

use self::chunks::ChunkWriter;
use self::disk::Output;
pub use self::disk::{Directory, LocalDirectory, OutputFile};
use self::index::IndexWriter;
use self::pages::PageWriter;
pub use self::skeletons::SkeletonWriter;

#[derive(Clone, Copy, Debug)]
pub struct WriterLimits {
    /// Maximum size of a chunk file in bytes. Prometheus and object stores expect at most 512 MiB.
    pub segment_bytes_max: u32,
    /// Postings that are collected in memory at a time, with 12 bytes each, but at least one per series. Smaller values
    /// need more passes over the series.
    pub postings_per_pass: usize,
}

impl Default for WriterLimits {
    fn default() -> WriterLimits {
        WriterLimits { segment_bytes_max: 512 << 20, postings_per_pass: 4 << 20 }
    }
}

/// The origin of a block, for `meta.json`.
#[derive(Clone, Debug, Default)]
pub struct Origin {
    /// 1 for a block from the head; 0 means 1 as well.
    pub level: u32,
    /// The blocks of level 1 in it. If empty, the block itself.
    pub sources: Vec<Ulid>,
    pub parents: Vec<BlockParent>,
    /// Such as `from-out-of-order`.
    pub hints: Vec<String>,
    /// Labels that Thanos adds to every series, such as `tenant_id`.
    pub labels: BTreeMap<String, String>,
    /// The component that uploads the block.
    pub source: String,
    /// Stored as `thanos.extensions`.
    pub extensions: Option<serde_json::Value>,
    pub digest: Option<Digest>,
}

pub struct Writer {
    disk: Arc<dyn Directory>,
    parent: PathBuf,
    dir: PathBuf,
    ulid: Ulid,
    range: TimeRange,
    index: IndexWriter,
    chunks: ChunkWriter,
    pages: PageWriter,
    format: Format,
    stats: BlockStats,
    last: Option<Labels>,
}

impl Writer {
    /// Starts the block `ulid` in `<parent>/<ulid>.tmp-for-creation`, and removes the remains of earlier attempts
    /// there. `symbols` must contain all label names and values. All samples must be in `range`.
    pub fn create(
        disk: Arc<dyn Directory>,
        parent: &Path,
        ulid: Ulid,
        range: TimeRange,
        symbols: Symbols,
        limits: WriterLimits,
    ) -> Result<Writer, WriteError> {
        let dir = parent.join(format!("{ulid}{CREATION_SUFFIX}"));
        let io = |source| WriteError::Io { path: dir.clone(), source };
        disk.remove_dir(&dir).map_err(io)?;
        disk.create_dir(&dir).map_err(io)?;
        let chunks = ChunkWriter::create(&disk, dir.join("chunks"), limits.segment_bytes_max)?;
        let path = dir.join(BlockFile::Index.to_string());
        let index = IndexWriter::create(&disk, path, symbols, limits.postings_per_pass)?;
        let parent = parent.to_owned();
        let pages = PageWriter::new(disk.clone(), dir.clone(), limits.segment_bytes_max);
        let format = Format::Prometheus;
        let stats = BlockStats::default();
        Ok(Writer { disk, parent, dir, ulid, range, index, chunks, pages, format, stats, last: None })
    }

    /// In a Parquet block, packed chunks become rows; [`crate::RowBuilder`] makes them. In a Prometheus block, which is
    /// the default, they become XOR chunks.
    pub fn with_format(self, format: Format) -> Writer {
        assert!(self.last.is_none(), "the format is set before the first series");
        Writer { format, ..self }
    }

    /// Adds a series. Series must be in ascending order of their labels, and the chunks of a series must be ascending
    /// without overlaps. After any error except `Io`, `IndexTooLarge` and `SymbolsTooLarge` the writer can still be
    /// used.
    pub fn add_series(&mut self, labels: &Labels, chunks: &[Chunk]) -> Result<(), WriteError> {
        if self.last.as_ref().is_some_and(|last| labels <= last) {
            return Err(WriteError::SeriesOrder { labels: labels.clone() });
        }
        if chunks.is_empty() {
            return Err(WriteError::NoChunks { labels: labels.clone() });
        }
        let unpacks = self.format == Format::Prometheus && chunks.iter().any(|c| c.encoding == ChunkEncoding::Packed);
        let unpacked = if unpacks { Some(without_rows(labels, chunks)?) } else { None };
        let chunks = unpacked.as_deref().unwrap_or(chunks);
        let mut previous_maxt = None;
        for chunk in chunks {
            check_chunk(labels, chunk, previous_maxt, self.range)?;
            previous_maxt = Some(chunk.maxt);
        }
        self.index.begin_series(labels)?;
        for chunk in chunks {
            let is_row = chunk.encoding == ChunkEncoding::Packed;
            let reference =
                if is_row { self.pages.add(labels, chunk, self.format)? } else { self.chunks.add(chunk)? };
            self.index.add_chunk(chunk.mint, chunk.maxt, reference);
            self.count(chunk);
        }
        self.index.end_series(chunks.len())?;
        self.stats.num_series += 1;
        self.last = Some(labels.clone());
        Ok(())
    }

    pub fn series_count(&self) -> u64 {
        self.stats.num_series
    }

    /// Writes the rest, makes everything durable and renames the directory. Returns the content of `meta.json`.
    pub fn finish(mut self, origin: Origin) -> Result<BlockMeta, WriteError> {
        if self.stats.num_series == 0 {
            return Err(WriteError::NoSeries);
        }
        let mut files = self.pages.finish()?;
        files.extend(self.chunks.finish()?);
        files.sort_by(|a, b| a.rel_path.cmp(&b.rel_path));
        let index = self.index.finish(&self.disk)?;
        // The writer of the index reads its series again, so the file is compressed afterwards.
        let size_bytes = if self.format.compresses() {
            disk::compress(&self.disk, &self.dir, BlockFile::Index)?
        } else {
            index.bytes
        };
        files.push(ThanosFile { rel_path: BlockFile::Index.to_string(), size_bytes });
        // As in Thanos, `meta.json` has no size here, since the size itself would change it.
        files.push(ThanosFile { rel_path: BlockFile::Meta.to_string(), size_bytes: 0 });
        let stats = IndexStats { series_max_size: index.series_max_bytes, chunk_max_size: self.chunks.chunk_max_bytes };
        let meta = meta_of(self.ulid, self.format, self.range, self.stats, origin, files, stats);

        let write = |file: BlockFile, bytes: &[u8]| {
            let mut out = Output::create(&self.disk, self.dir.join(file.to_string()))?;
            out.append(bytes)?;
            out.finish().map(|_| ())
        };
        write(BlockFile::Tombstones, &tombstones::encode(&[]))?;
        // Prometheus indents with tabs, but any valid JSON works.
        write(BlockFile::Meta, &serde_json::to_vec_pretty(&meta).map_err(WriteError::Meta)?)?;

        let target = self.parent.join(self.ulid.to_string());
        let io = |path: &Path| {
            let path = path.to_owned();
            move |source| WriteError::Io { path, source }
        };
        self.disk.sync_dir(&self.dir).map_err(io(&self.dir))?;
        self.disk.rename(&self.dir, &target).map_err(io(&target))?;
        self.disk.sync_dir(&self.parent).map_err(io(&self.parent))?;
        Ok(meta)
    }

    /// Removes the incomplete block.
    pub fn abort(self) -> Result<(), WriteError> {
        self.disk.remove_dir(&self.dir).map_err(|source| WriteError::Io { path: self.dir, source })
    }

    fn count(&mut self, chunk: &Chunk) {
        let samples = sample_count(chunk);
        self.stats.num_chunks += 1;
        self.stats.num_samples += samples;
        if chunk.encoding.has_floats() {
            self.stats.num_float_samples += samples;
        } else {
            self.stats.num_histogram_samples += samples;
        }
    }
}

fn without_rows(labels: &Labels, chunks: &[Chunk]) -> Result<Vec<Chunk>, WriteError> {
    let mut all = Vec::new();
    for chunk in chunks {
        if chunk.encoding == ChunkEncoding::Packed {
            let bad = |error| WriteError::Chunk {
                labels: labels.clone(),
                mint: chunk.mint,
                corruption: BlockCorruption::Chunk(error),
            };
            all.extend(unpack_row(chunk).map_err(bad)?);
        } else {
            all.push(chunk.clone());
        }
    }
    Ok(all)
}

/// All encodings start with the number of samples. Those of histograms with start timestamps use its two highest bits
/// for other flags.
fn sample_count(chunk: &Chunk) -> u64 {
    let mask = match chunk.encoding {
        ChunkEncoding::HistogramSt | ChunkEncoding::FloatHistogramSt => 0x3fff,
        ChunkEncoding::Xor | ChunkEncoding::Xor2 | ChunkEncoding::Histogram | ChunkEncoding::FloatHistogram => u16::MAX,
        ChunkEncoding::Packed | ChunkEncoding::Skeleton => u16::MAX,
    };
    chunk.data.first_chunk().map_or(0, |count| u64::from(u16::from_be_bytes(*count) & mask))
}

fn check_chunk(
    labels: &Labels,
    chunk: &Chunk,
    previous_maxt: Option<TimestampMs>,
    range: TimeRange,
) -> Result<(), WriteError> {
    let mint = chunk.mint;
    let maxt = chunk.maxt;
    let labels = || labels.clone();
    if maxt < mint || previous_maxt.is_some_and(|previous| mint <= previous) {
        return Err(WriteError::ChunkOrder { labels: labels(), mint, maxt, previous_maxt });
    }
    if !range.contains(mint) || !range.contains(maxt) {
        return Err(WriteError::OutsideRange { labels: labels(), mint, maxt, range });
    }
    let bad = |corruption| WriteError::Chunk { labels: labels(), mint, corruption };
    if chunk.encoding == ChunkEncoding::Skeleton {
        return Err(bad(BlockCorruption::Chunk(chunkenc::DecodeError::NotAllSamples)));
    }
    if sample_count(chunk) == 0 {
        return Err(bad(BlockCorruption::Count));
    }
    if chunk.encoding == ChunkEncoding::Xor {
        // Decoding the first sample is cheap, and detects data that is not a chunk.
        let first = XorDecoder::new(&chunk.data).and_then(|mut decoder| decoder.next());
        let first = first.map_err(|error| bad(BlockCorruption::Chunk(error)))?;
        if first.map(|(t, _)| t) != Some(mint.0) {
            return Err(bad(BlockCorruption::ChunkTimes));
        }
    }
    Ok(())
}

fn meta_of(
    ulid: Ulid,
    format: Format,
    range: TimeRange,
    stats: BlockStats,
    origin: Origin,
    files: Vec<ThanosFile>,
    index_stats: IndexStats,
) -> BlockMeta {
    let sources = if origin.sources.is_empty() { vec![ulid] } else { origin.sources };
    let compaction = Compaction {
        level: origin.level.max(1),
        sources,
        parents: origin.parents,
        hints: origin.hints,
        deletable: false,
        failed: false,
    };
    let thanos = ThanosMeta {
        version: META_VERSION,
        labels: origin.labels,
        downsample: Downsample { resolution: 0 },
        source: origin.source,
        files,
        index_stats: Some(index_stats),
        extensions: origin.extensions,
    };
    BlockMeta {
        ulid,
        min_time: range.mint.0,
        max_time: range.maxt.0,
        stats,
        compaction,
        version: format.version(),
        digest: origin.digest,
        thanos: Some(thanos),
    }
}

#[cfg(test)]
mod tests;
