//! The interface between components that accept samples, store them and query them.
//!
//! Everything that stores series implements [`Queryable`], and PromQL and the HTTP API only use that trait.
//! A [`SampleSource`] passes its samples to an [`Appender`]. Components that accept samples
//! return an [`AppendOutcome`] or an [`AppendError`]. This crate stores no data and
//! starts no task.
#![warn(missing_docs)]

mod append;
mod appender;
mod blocks;
mod cause;
pub mod chunks;
mod merge;
mod missing;
mod partition_set;
mod recent_reads;
mod revision;
mod seen_blocks;
mod select;
mod skeletons;
mod sources;
pub mod start_zeros;
mod tasks;
mod union;
pub mod values;
mod windows;

pub use append::{AppendError, AppendOutcome, ErrorClass, RejectReason, Rejection};
pub use appender::{Appender, SampleSource};
pub use blocks::{BLOCK_LIST_SHARED_FOR, ForeignBlocks, ForeignCause, ImportedBlock, ImportedBlocks};
pub use cause::chain;
pub use merge::{SeriesMerge, SourceError};
pub use missing::Missing;
pub use partition_set::{PARTITION_WORDS, PartitionSet};
pub use recent_reads::RecentReads;
pub use revision::{HeadChanges, Revision, RevisionPart, RevisionRequest, WalMark};
pub use seen_blocks::SeenBlocks;
pub use select::{
    Aggregates, Chunk, ChunkEncoding, LINE_BYTES, LabelQuery, LabelQueryResult, Queryable, SampleUse, SelectError,
    SelectRequest, Selection, Series, SeriesBatch, Shard, WantedLabels, WantedSamples, WriteCut, fetch, sum_of_lines,
};
pub use skeletons::{SKELETON_PERIOD, SkeletonBuilder};
pub use sources::{SelectionSources, SourceCounts};
pub use tasks::{
    DividedSelection, Division, SelectionSize, SliceBoundary, Task, TaskCost, TaskResult, TaskSources, TaskWork, Tasks,
    divide_beside,
};
pub use union::Union;
pub use windows::{SkeletonUse, StepWindows};
