//! The WAL of the ingester in the same process.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use batch::Batch;
use cluster::Replica;
use model::{Labels, Metadata, SeriesId, TimestampMs};
use remote_write_queue::Position;
use tokio::sync::watch;

/// The name that a batch has in the WALs of all members.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct BatchName {
    writer: u64,
    seq: u64,
}

impl BatchName {
    pub fn from_batch(batch: &Batch) -> BatchName {
        let header = batch.header();
        BatchName { writer: header.writer, seq: header.seq }
    }
}

/// A position in the WAL of another member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PeerPosition {
    pub peer: Replica,
    pub position: Position,
}

/// Batches from the WAL, in order.
#[derive(Clone, Debug, Default)]
pub struct WalBatches {
    pub batches: Vec<(Position, Arc<Batch>)>,
    /// Each cover with its own WAL position: up to that position, this WAL holds the peer's WAL up to the peer's
    /// position.
    pub covers: Vec<(Position, PeerPosition)>,
    /// Where the next read continues.
    pub next: Position,
    /// Number of records before `next` that are corrupt or were deleted.
    pub lost_records: u64,
}

/// The source of what is sent: WAL batches, and what is known about their series. Functions with a `Result` read files
/// and block the thread.
pub trait SampleWal: Send + Sync + 'static {
    /// The position up to which the WAL can be read.
    fn end(&self) -> watch::Receiver<Position>;

    /// Returns batches from `first` on, as many as fit into `bytes_max`, and at least one if there are any.
    fn read(&self, first: Position, bytes_max: usize) -> Result<WalBatches, String>;

    /// Size of the WAL from `first` on.
    fn bytes_from(&self, first: Position) -> Result<u64, String>;

    /// Keeps the WAL from `first` on from being deleted, until `holder` calls this again. `None` releases it.
    fn hold(&self, holder: &str, first: Option<Position>);

    /// Time since the newest complete pull from a peer began. The WAL may lack batches that were acknowledged since.
    fn pull_age(&self) -> Option<Duration>;

    /// Where a batch was pulled from, as far as that is known.
    fn pulled_from(&self, batch: BatchName) -> Option<PeerPosition>;

    /// The labels of these series, as far as they are known.
    fn definitions(&self, ids: &[SeriesId]) -> Vec<(SeriesId, Labels)>;

    /// The metadata of all metric families.
    fn metadata(&self) -> BTreeMap<String, Metadata>;

    /// The metadata of one metric family.
    fn family(&self, name: &str) -> Option<Metadata>;

    /// The newest timestamp of all samples.
    fn newest(&self) -> Option<TimestampMs>;
}
