//! Reads the WAL for an entry, on a thread that may block.

use std::collections::BTreeMap;
use std::sync::Arc;

use cluster::Replica;
use remote_write_queue::{ItemCounts, Position, SampleSelector, SelectedItems};

use crate::sample_wal::{BatchName, PeerPosition, SampleWal};

/// Maximum size of the batches that are read at once. A single batch is no longer than that.
const READ_BYTES_MAX: usize = 1 << 20;
/// Maximum size of the batches that are read at once to count the samples that are skipped.
const SKIP_BYTES_MAX: usize = 16 << 20;

pub(crate) struct EntryReader {
    pub(crate) wal: Arc<dyn SampleWal>,
    pub(crate) selector: SampleSelector,
    /// How far earlier senders have sent the WALs of other members. Batches that were pulled from there are skipped.
    pub(crate) sent: BTreeMap<Replica, Position>,
}

/// The result of a read.
pub(crate) enum EntryRead {
    Samples {
        /// The samples of each batch.
        batches: Vec<(Position, SelectedItems)>,
        covers: Vec<(Position, PeerPosition)>,
        next: Position,
        /// Number of records that are corrupt or were deleted.
        lost_records: u64,
    },
    /// The backlog exceeded the limit, so the WAL was skipped up to `next`.
    Skipped {
        next: Position,
        samples: ItemCounts,
    },
    Failed(String),
}

impl EntryReader {
    /// Reads the next samples.
    pub(crate) fn read(&mut self, first: Position) -> EntryRead {
        let read = match self.wal.read(first, READ_BYTES_MAX) {
            Ok(read) => read,
            Err(error) => return EntryRead::Failed(error),
        };
        let mut batches = Vec::with_capacity(read.batches.len());
        for (position, batch) in read.batches {
            let name = BatchName::from_batch(&batch);
            let is_sent = |from: PeerPosition| self.sent.get(&from.peer).is_some_and(|sent| *sent >= from.position);
            if !self.wal.pulled_from(name).is_some_and(is_sent) {
                batches.push((position, self.selector.select(&batch, |ids| self.wal.definitions(ids))));
            }
        }
        EntryRead::Samples { batches, covers: read.covers, next: read.next, lost_records: read.lost_records }
    }
}

/// Skips as much of the WAL from `first` on as is over the limit, and counts the samples. Returns the size of the rest.
pub(crate) fn limit(log: &dyn SampleWal, first: Position, bytes_max: u64) -> (u64, Option<EntryRead>) {
    let mut next = first;
    let mut samples = ItemCounts::default();
    loop {
        let bytes = match log.bytes_from(next) {
            Ok(bytes) => bytes,
            Err(error) => return (0, Some(EntryRead::Failed(error))),
        };
        if bytes <= bytes_max {
            return (bytes, (next > first).then_some(EntryRead::Skipped { next, samples }));
        }
        let excess = usize::try_from(bytes - bytes_max).unwrap_or(usize::MAX);
        let read = match log.read(next, excess.min(SKIP_BYTES_MAX)) {
            Ok(read) => read,
            Err(error) => return (bytes, Some(EntryRead::Failed(error))),
        };
        // The whole WAL is skipped.
        if read.next <= next {
            return (bytes, (next > first).then_some(EntryRead::Skipped { next, samples }));
        }
        next = read.next;
        for (_, batch) in &read.batches {
            samples += ItemCounts { samples: batch.sample_count() as u64, ..ItemCounts::default() };
        }
    }
}
