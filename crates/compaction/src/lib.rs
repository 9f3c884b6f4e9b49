//! Compaction: which blocks to merge next ([`plan`]), and merging them ([`BlockMerge`]).
//!
//! Synchronous: no clock, no network, no threads. It reads blocks that are open and writes one into a local folder. Which blocks
//! exist, and what happens to them afterwards, is decided by the service `compactor`.

mod check;
mod chunks;
mod importing;
mod merge;
mod plan;
mod skeletons;
mod symbols;

pub use check::{CheckError, check_digest, check_whole};
pub use chunks::without_deleted;
pub use importing::write_in_format;
pub use merge::{BlockMerge, MergeError, SideBySide, read_each};
pub use plan::{CompactionJob, LENGTH_MAX, LENGTHS, Limits, MergeCandidate, length_max, plan};
pub use skeletons::write_skeletons;

#[cfg(test)]
mod tests;
