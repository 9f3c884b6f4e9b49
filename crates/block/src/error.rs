//! Errors of blocks, with the file and the position.

use std::fmt;
use std::io;

use crate::parquet_pages::PageKind;
use chunkenc::DecodeError;
use model::{Labels, TimeRange, TimestampMs};
use storage::{ErrorClass, SelectError};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub enum BlockFile {
    /// `meta.json`.
    Meta,
    Index,
    Tombstones,
    Skeletons,
    /// `chunks/000001` and so on, counted from 1.
    Segment(u32),
    /// `chunks/integers-000001.parquet` and so on, counted from 1.
    Pages(PageKind, u32),
}

impl fmt::Display for BlockFile {
    /// The path within the block.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            BlockFile::Meta => f.write_str("meta.json"),
            BlockFile::Index => f.write_str("index"),
            BlockFile::Tombstones => f.write_str("tombstones"),
            BlockFile::Skeletons => f.write_str("skeletons"),
            BlockFile::Segment(number) => write!(f, "chunks/{number:06}"),
            BlockFile::Pages(kind, number) => write!(f, "chunks/{}-{number:06}.parquet", kind.name()),
        }
    }
}

/// The kind of corruption.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BlockCorruption {
    #[error("checksum is {computed:08x}, {stored:08x} is stored")]
    Checksum { stored: u32, computed: u32 },
    /// The file or section ends in the middle of an entry.
    #[error("ends too early")]
    Truncated,
    /// The magic number is that of another kind of file.
    #[error("magic number is {0:08x}")]
    Magic(u32),
    #[error("it is of another version or another block")]
    OtherFile,
    /// Offsets of sections are not ascending or outside of the file.
    #[error("sections are not in order")]
    Sections,
    /// Entries that must be ascending are not.
    #[error("entries are not in order")]
    Order,
    /// A count does not match the number of bytes.
    #[error("count does not fit the bytes")]
    Count,
    #[error("it has {0} bytes, more than such a file may have")]
    TooLarge(u64),
    #[error("text is not UTF-8")]
    Utf8,
    #[error("symbol {0} does not exist")]
    Symbol(u64),
    /// Labels are empty, duplicate or not sorted.
    #[error("labels are not valid")]
    Labels,
    #[error("no series can be there")]
    SeriesRef,
    #[error("no page of the expected kind begins there")]
    Page,
    #[error("the piece cannot be decompressed")]
    Piece,
    #[error("an entry would take {0} bytes after decompression")]
    Expansion(u64),
    #[error("chunk ends before it begins")]
    ChunkTimes,
    #[error(transparent)]
    Chunk(DecodeError),
}

#[derive(Debug, thiserror::Error)]
pub enum ReadError {
    #[error("read {file} at {offset}")]
    Io {
        file: BlockFile,
        offset: u64,
        #[source]
        source: io::Error,
    },
    #[error("{file} is corrupt at {offset}: {corruption}")]
    Corrupt { file: BlockFile, offset: u64, corruption: BlockCorruption },
    #[error("meta.json is corrupt")]
    Meta(#[source] serde_json::Error),
    /// Newer or much older software wrote the file.
    #[error("{file} has the unknown version {version}")]
    UnknownVersion { file: BlockFile, version: u32 },
    /// A chunk has an unknown encoding, for example Thanos' aggregates (255).
    #[error("{file} has a chunk of the unknown encoding {encoding} at {offset}")]
    UnknownEncoding { file: BlockFile, offset: u64, encoding: u8 },
    #[error("more than {limit} series match")]
    TooManySeries { limit: usize },
    #[error("the chunks of one series do not fit into memory: {0}")]
    Memory(limits::Exceeded),
}

impl ReadError {
    /// Whether the request has reached a limit. Such an error does not indicate a problem with the block.
    pub fn is_limit(&self) -> bool {
        matches!(self, ReadError::TooManySeries { .. } | ReadError::Memory(_))
    }

    /// Who must act, and whether a retry may help.
    pub fn class(&self) -> ErrorClass {
        match self {
            ReadError::Io { .. } => ErrorClass::Unavailable,
            ReadError::Corrupt { .. }
            | ReadError::Meta(_)
            | ReadError::UnknownVersion { .. }
            | ReadError::UnknownEncoding { .. } => ErrorClass::Corrupt,
            ReadError::TooManySeries { .. } => ErrorClass::Caller,
            ReadError::Memory(_) => ErrorClass::Overload,
        }
    }

    /// Converts the error for a query response. `block` is the block's name in the message.
    pub fn into_select_error(self, block: &str) -> SelectError {
        match self {
            ReadError::TooManySeries { limit } => SelectError::TooManySeries { limit },
            ReadError::Memory(cause) if cause.is_transient() => {
                SelectError::Unavailable(format!("memory for a series of block {block} ({cause})"))
            }
            ReadError::Memory(_) => SelectError::Limit(format!("block {block}: {self}; query a shorter time")),
            ReadError::Io { file, offset, source } => SelectError::Unreadable {
                what: format!("block {block}"),
                reason: format!("{file} at {offset}: {source}"),
            },
            ReadError::Meta(source) => {
                SelectError::Unreadable { what: format!("block {block}"), reason: format!("meta.json: {source}") }
            }
            other => SelectError::Unreadable { what: format!("block {block}"), reason: other.to_string() },
        }
    }
}

/// Why a block could not be written. The incomplete block is in a directory that ends in `.tmp-for-creation`.
#[derive(Debug, thiserror::Error)]
pub enum WriteError {
    #[error("write {path}")]
    Io {
        path: std::path::PathBuf,
        #[source]
        source: io::Error,
    },
    /// Series must be added in ascending order of their labels.
    #[error("series {labels} does not follow the one before")]
    SeriesOrder { labels: Labels },
    /// The symbols do not contain a label of the series.
    #[error("series {labels} has a label that is no symbol")]
    UnknownSymbol { labels: Labels },
    #[error("series {labels} has no chunks")]
    NoChunks { labels: Labels },
    /// Chunks of a series must be ascending and must not overlap.
    #[error("series {labels} has a chunk from {mint} to {maxt} after one that ends at {previous_maxt:?}")]
    ChunkOrder { labels: Labels, mint: TimestampMs, maxt: TimestampMs, previous_maxt: Option<TimestampMs> },
    #[error("series {labels} has a chunk from {mint} to {maxt} outside of the block's range {range:?}")]
    OutsideRange { labels: Labels, mint: TimestampMs, maxt: TimestampMs, range: TimeRange },
    /// The data is not a valid chunk, or its first sample has another timestamp.
    #[error("series {labels} has a bad chunk at {mint}: {corruption}")]
    Chunk { labels: Labels, mint: TimestampMs, corruption: BlockCorruption },
    /// Symbols must be ascending and unique.
    #[error("symbols are not in order")]
    SymbolOrder,
    #[error("symbols take more than 4 GiB")]
    SymbolsTooLarge,
    /// The index would exceed 64 GiB, or one of its sections 4 GiB.
    #[error("index would be too large")]
    IndexTooLarge,
    /// No series was added.
    #[error("a block without series is not written")]
    NoSeries,
    /// Creating the postings reads the series again, which failed.
    #[error("read back the index")]
    ReadBack(#[source] ReadError),
    #[error("write meta.json")]
    Meta(#[source] serde_json::Error),
}

impl WriteError {
    /// Who must act, and whether a retry may help.
    pub fn class(&self) -> ErrorClass {
        match self {
            WriteError::Io { .. } => ErrorClass::Unavailable,
            WriteError::ReadBack(error) => error.class(),
            WriteError::SymbolsTooLarge | WriteError::IndexTooLarge => ErrorClass::Overload,
            WriteError::Chunk { .. } => ErrorClass::Corrupt,
            WriteError::SeriesOrder { .. }
            | WriteError::UnknownSymbol { .. }
            | WriteError::NoChunks { .. }
            | WriteError::ChunkOrder { .. }
            | WriteError::OutsideRange { .. }
            | WriteError::SymbolOrder
            | WriteError::NoSeries
            | WriteError::Meta(_) => ErrorClass::Caller,
        }
    }
}
