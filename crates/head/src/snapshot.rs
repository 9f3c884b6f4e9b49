//! Snapshots, from which a restart begins instead of reading the whole WAL.
//!
//! ```text
//! file      = ("NTXSNAP1" | "NTXSNAP2") · frame*       `chunks/snapshots/<position, 20 digits>`; two are kept
//! frame     = len u32 · crc32c u32 · kind u8 · body     (the checksum covers kind and body)
//!   0 begin     = position u64 · partition_count u32 · extra_len u32 · extra · mint i64 · maxt i64
//!                 · file_count u32 · (chunk file u32 · maxt i64)* · covered u64 · flags u8
//!                 (older snapshots lack the last one or two)
//!   1 partition = tenant · partition u32 · applied u64 · series_count u32 · series* · histograms
//!   2 metadata  = tenant · count u32 · (type u8 · name · help · unit)*
//!   3 exemplars = tenant · count u32 · (id u128 · labels · timestamp i64 · value f64 · labels)*
//!   4 end       = frame_count u32 · file_count u32 · (chunk file u32 · maxt i64)*   (no files in older snapshots)
//!   5 index     = tenant · partition u32 (2^32 - 1: all) · applied u64 for each partition · series_count u32
//!                 · id u128 * series · (distance to the series that is expected next u32) * series
//!                 · symbol_count u32 · len u32 · packed label * symbols · label_count u32 * series
//!                 · symbol u32 * labels of all series · samples * series · histograms
//!   + 128         the body is compressed with zstd
//! series    = id u128 · labels · samples
//! samples   = dropped u32 · sealed_count u32 · sealed chunk * · open chunk · late_count u32
//!             · (sealed chunk of late samples)* · late_sample_count u32 · (timestamp i64 · value f64)*
//! histograms = nothing (if there are none, and in older snapshots)
//!             | count u32 · (place of the series u32 · encoding u8 · open chunk)*
//!               · (place of a series that had histograms, but has no open chunk of them u32)*   (none in older snapshots)
//! tenant, labels, name, help, unit, open chunk = len u32 · bytes
//! ```
//!
//! Version 2 has frames of indexes instead of partitions, and only it compresses frames.
//!
//! With flag 1, open chunks of floats end with the state of their encoder, so that loading does not decode them. Older
//! binaries ignore the flags and all bytes after the last sample.
//!
//! Partitions are written one after the other, each with its own position. A replay skips what each contains. Sealed
//! chunks are referred to, not copied. Files created while the snapshot is written are listed at its end. `extra` is
//! the state of the snapshot's owner at `position`, and its peers had the WAL up to `covered`.

mod frames;
mod index;
mod load;
mod metadata;
mod partitions;
mod series;
mod write;

pub(crate) use frames::{decompressed, with_valid_checksums};
pub(crate) use load::open;

const MAGIC_BYTES: usize = 8;
/// The part of the magic that all versions share. A digit follows.
const MAGIC_NAME: &[u8] = b"NTXSNAP";
const HAS_ENCODER_STATES: u8 = 1;

mod kind {
    pub(super) const BEGIN: u8 = 0;
    pub(super) const PARTITION: u8 = 1;
    pub(super) const METADATA: u8 = 2;
    pub(super) const EXEMPLARS: u8 = 3;
    pub(super) const END: u8 = 4;
    pub(super) const INDEX: u8 = 5;
    /// Flag that is added to any other frame kind if the body is compressed.
    pub(super) const COMPRESSED: u8 = 128;
}

/// How a snapshot is written. Both formats are read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SnapshotFormat {
    /// Each series has the text of its labels. All versions can open it.
    Plain,
    /// Smaller, and quicker to load. Versions without the feature `compact-formats` reject it.
    Compact,
}

impl SnapshotFormat {
    fn magic(self) -> &'static [u8; MAGIC_BYTES] {
        match self {
            SnapshotFormat::Plain => b"NTXSNAP1",
            SnapshotFormat::Compact => b"NTXSNAP2",
        }
    }
}

fn is_of_known_version(file: &[u8]) -> bool {
    [SnapshotFormat::Plain, SnapshotFormat::Compact].iter().any(|format| file.starts_with(format.magic()))
}

/// The state from which a head was opened.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecoveredState {
    /// The position of the snapshot. The WAL is needed from the next position on.
    pub position: u64,
    /// The owner's state at `position`; empty without a snapshot.
    pub extra: Vec<u8>,
    /// The owner's peers need no WAL record up to this position; 0 if that is not known.
    pub covered: u64,
    /// Corrupt snapshots that were skipped, with the reason.
    pub corrupt_snapshots: Vec<String>,
}

/// Whether a file starts like a snapshot of another version.
pub(crate) fn is_of_another_version(file: &[u8]) -> bool {
    let version = file.strip_prefix(MAGIC_NAME).and_then(<[u8]>::first);
    version.is_some_and(u8::is_ascii_digit) && !is_of_known_version(file)
}
