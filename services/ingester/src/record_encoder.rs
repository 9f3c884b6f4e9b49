//! Encodes new WAL records. Batches get their compact form, if a table has their ids.

use bytes::Bytes;
use head::Head;
use replication::Record;

use crate::group::WalEntry;
use crate::id_tables::{TableFiles, TableWriter};
use crate::records;

/// Upper bound for the shrink factor. With constant values, records shrink much more, but the WAL is truncated by
/// segments and must keep more than one.
const SHRINK_FACTOR_MAX: u64 = 8;

/// The payload of a record, in two parts so that a batch is not copied.
pub(crate) struct RecordPayload {
    pub(crate) front: Vec<u8>,
    pub(crate) rest: Bytes,
    /// The length of the whole record in the plain form, which is a measure for the work of replaying it.
    pub(crate) plain_bytes: usize,
}

pub(crate) struct RecordEncoder {
    tables: TableWriter,
    /// Total length of all records since the start, in the plain form.
    plain_bytes: u64,
    stored_bytes: u64,
}

impl RecordEncoder {
    pub(crate) fn new(tables: TableWriter) -> RecordEncoder {
        RecordEncoder { tables, plain_bytes: 0, stored_bytes: 0 }
    }

    pub(crate) fn tables(&self) -> &TableFiles {
        self.tables.files()
    }

    /// How many times as long the WAL would be in the plain form.
    pub(crate) fn shrink_factor(&self) -> u64 {
        (self.plain_bytes / self.stored_bytes.max(1)).clamp(1, SHRINK_FACTOR_MAX)
    }

    /// Encodes the next record. All that it needs of a table is durable when this returns.
    pub(crate) fn encode(&mut self, entry: &WalEntry, head: &Head) -> RecordPayload {
        let (mut front, rest) = records::encode(&entry.record);
        let mut rest = rest.cloned().unwrap_or_default();
        let plain_bytes = wal::RECORD_HEADER_BYTES + front.len() + rest.len();
        if let Record::Batch(batch) | Record::Part(batch) = &entry.record
            && let Some((table, compact)) = self.tables.encode(entry.position, batch, head.size().series as usize)
        {
            front = records::compact_front(&entry.record, table);
            rest = compact.into();
        }
        self.plain_bytes += plain_bytes as u64;
        self.stored_bytes += (wal::RECORD_HEADER_BYTES + front.len() + rest.len()) as u64;
        RecordPayload { front, rest, plain_bytes }
    }
}
