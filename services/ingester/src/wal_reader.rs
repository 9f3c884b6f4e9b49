//! Reads the WAL from a position on, for a component of the same process that handles every sample in it, such as
//! remote write. A reader keeps the records that it still needs from being truncated.

use std::collections::HashMap;
use std::sync::Arc;

use batch::Batch;
use cluster::Replica;
use remote_write_sender::{BatchName, PeerPosition};
use replication::Position;
use tokio::sync::watch;

use crate::Ingester;

/// Maximum number of pulled batches whose origin is remembered: about 30 MiB.
const ORIGINS_MAX: usize = 400_000;

/// The peer and position that each pulled batch came from, until WAL readers have passed the batch.
#[derive(Default)]
pub(crate) struct Origins {
    batches: HashMap<BatchName, PeerPosition>,
    /// The approximate WAL position of the last of these batches.
    until: Position,
}

/// Batches from [`Ingester::read_wal`], in the order of the WAL.
#[derive(Debug, Default)]
pub struct LoggedBatches {
    pub batches: Vec<(Position, Arc<Batch>)>,
    pub covers: Vec<(Position, PeerPosition)>,
    /// Where the next read continues.
    pub next: Position,
    /// Number of records before `next` that are corrupt or were truncated.
    pub lost_records: u64,
}

impl Ingester {
    /// The position up to which the WAL is applied and can be read.
    pub fn applied_position(&self) -> watch::Receiver<Position> {
        self.shared.readable.subscribe()
    }

    /// Returns batches from the WAL from `first` on, as many as fit into `bytes_max`, and at least one if there are
    /// any. Samples that were copied from a peer are among them. Corrupt and truncated records are skipped. Blocks the
    /// thread.
    pub fn read_wal(&self, first: Position, bytes_max: usize) -> Result<LoggedBatches, wal::Error> {
        let last = *self.shared.readable.borrow();
        self.shared.bodies.read_from(first, last, bytes_max)
    }

    /// Size of the part of the WAL that holds `first` and everything after it. Blocks the thread.
    pub fn wal_bytes_from(&self, first: Position) -> Result<u64, wal::Error> {
        self.shared.bodies.wal_bytes_from(first)
    }

    /// Keeps the WAL from `first` on from being truncated, until `holder` calls this again. `None` releases it. The
    /// holder must limit how much it keeps: a WAL that reaches its maximum size accepts no more samples.
    pub fn hold_wal(&self, holder: &str, first: Option<Position>) {
        let mut held = self.shared.held.lock();
        match first {
            Some(first) => held.insert(holder.to_owned(), first),
            None => held.remove(holder),
        };
        drop(held);
        let held_from = self.held_from();
        let mut origins = self.origins.lock();
        if held_from.is_none_or(|first| first > origins.until) {
            *origins = Origins::default();
        }
    }

    /// The first position that a reader needs.
    pub(crate) fn held_from(&self) -> Option<Position> {
        self.shared.held.lock().values().min().copied()
    }

    /// Remembers for readers that `batches` have these positions in the WAL of `peer`.
    pub(crate) fn record_origins(&self, peer: &Replica, positions: &[Position], batches: &[Batch]) {
        if self.held_from().is_none() {
            return;
        }
        let mut origins = self.origins.lock();
        origins.until = *self.shared.readable.borrow() + batches.len() as u64;
        let capacity = ORIGINS_MAX.saturating_sub(origins.batches.len());
        for (batch, position) in batches.iter().zip(positions).take(capacity) {
            origins
                .batches
                .insert(BatchName::from_batch(batch), PeerPosition { peer: peer.clone(), position: *position });
        }
    }

    pub(crate) fn origin(&self, batch: BatchName) -> Option<PeerPosition> {
        self.origins.lock().batches.get(&batch).cloned()
    }
}
