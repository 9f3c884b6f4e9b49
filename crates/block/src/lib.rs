//! Prometheus' blocks: immutable directories with series, chunks and an index for a time range.
//!
//! [`Writer`] writes blocks that Prometheus, promtool and Thanos can read. [`Block`] reads blocks of all these tools,
//! from a directory or any other [`BlockSource`]. The formats are those of `tsdb/docs/format` (index version 2). All
//! code is synchronous and uses no clock, network or threads. Callers decide which blocks exist, and upload and merge
//! them.
//!
//! A block of [`Format::Parquet`] has its floats in Parquet files, and only Narthex and SQL read it. One of
//! [`Format::CompactParquet`] also has its index and its skeletons compressed.

mod cursor;
mod digest;
mod error;
mod format;
mod header;
mod meta;
pub mod parquet_pages;
mod pieces;
mod read;
mod rows;
mod skeletons;
mod source;
mod stream;
mod symbols;
mod tombstones;
mod write;

#[doc(hidden)]
pub mod fuzzing;

pub use crate::parquet_pages::PageKind;
pub use digest::{Digest, Digester};
pub use error::{BlockCorruption, BlockFile, ReadError, WriteError};
pub use format::{Format, UnknownFormat};
pub use header::{HeaderError, IndexHeader};
pub use meta::{BlockMeta, BlockParent, BlockStats, Compaction, Downsample, IndexStats, ThanosFile, ThanosMeta};
pub use read::{
    Block, CACHE_PAGE_BYTES, ChunkDefect, ChunkMeta, DownsampledSeries, GAP_BYTES_MAX, MatchedSeries, OrderedBatch,
    ReadCache, ReadMemory, SeriesRef, Verified, VerifyError,
};
pub use rows::RowBuilder;
pub use source::{BlockSource, LocalBlock, MemoryBlock, MemoryFile, RangeRead, UnmappedBlock};
pub use symbols::{Symbols, SymbolsBuilder};
pub use tombstones::{Interval, Tombstones};
pub use write::{Directory, LocalDirectory, Origin, OutputFile, SkeletonWriter, Writer, WriterLimits};

/// Suffix of a block's directory while it is being written.
pub const CREATION_SUFFIX: &str = ".tmp-for-creation";

/// Magic number of the index.
const INDEX_MAGIC: u32 = 0xBAAA_D700;
/// The version that is written. Version 3 can be read as well; version 1 (before Prometheus 2.1) is rejected.
const INDEX_VERSION: u8 = 2;
const INDEX_HEADER_BYTES: u64 = 5;
/// Series start at multiples of this, so that 32-bit references can address 64 GiB.
const SERIES_ALIGN: u64 = 16;
/// Six offsets and a checksum at the end of the index.
const TOC_BYTES: u64 = 6 * 8 + CRC_BYTES;
const CRC_BYTES: u64 = 4;

/// Magic number of a chunk file.
const SEGMENT_MAGIC: u32 = 0x85BD_40DD;
const SEGMENT_VERSION: u8 = 1;
/// Magic, version and three bytes of padding.
const SEGMENT_HEADER_BYTES: u64 = 8;

#[cfg(test)]
mod testing;
