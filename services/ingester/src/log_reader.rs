//! Reads the log from a position on, for a part of the same process that processes every logged sample, such as remote
//! write. It keeps the records that it still needs from being truncated.

use std::sync::Arc;

use batch::Batch;
use replication::Position;
use tokio::sync::watch;

use crate::Ingester;

/// Batches from [`Ingester::read_log`], in the order of the log.
#[derive(Debug, Default)]
pub struct LoggedBatches {
    pub batches: Vec<(Position, Arc<Batch>)>,
    /// Where the next read continues.
    pub next: Position,
    /// Number of records before `next` that are damaged or were truncated.
    pub lost_records: u64,
}

impl Ingester {
    /// The position up to which the log is applied and can be read.
    pub fn applied_position(&self) -> watch::Receiver<Position> {
        self.shared.readable.subscribe()
    }

    /// Returns logged batches from `first` on, as many as fit into `bytes_max`, and at least one if there are any.
    /// Samples that were copied from a peer are among them. Damaged and truncated records are skipped. Blocks the
    /// thread.
    pub fn read_log(&self, first: Position, bytes_max: usize) -> Result<LoggedBatches, wal::Error> {
        let last = *self.shared.readable.borrow();
        self.shared.bodies.read_from(first, last, bytes_max)
    }

    /// Size of the part of the log that holds `first` and everything after it. Blocks the thread.
    pub fn log_bytes_from(&self, first: Position) -> Result<u64, wal::Error> {
        self.shared.bodies.log_bytes_from(first)
    }

    /// Keeps the log from `first` on from being truncated, until `holder` calls this again. `None` releases it. The
    /// holder must limit how much it keeps: a log that reaches its maximum size accepts no more samples.
    pub fn hold_log(&self, holder: &str, first: Option<Position>) {
        let mut held = self.shared.held.lock();
        match first {
            Some(first) => held.insert(holder.to_owned(), first),
            None => held.remove(holder),
        };
    }
}
