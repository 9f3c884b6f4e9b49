//! Stores the Raft log, the vote and the committed log id for openraft.
//!
//! A write goes to RocksDB's write-ahead log immediately and in order, and can be read immediately. The flush thread
//! reports when it is durable. The write-ahead log is sequential, so when a write is durable, all earlier ones are,
//! too.

use std::fmt::Debug;
use std::io;
use std::ops::{Bound, RangeBounds};
use std::sync::Arc;

use openraft::OptionalSend;
use openraft::storage::{LogState, RaftLogReader, RaftLogStorage};

use crate::codec;
use crate::disk::{DiskBatch, KEY_COMMITTED, KEY_PURGED, KEY_VOTE, invalid};
use crate::flusher::Flusher;
use crate::store::RaftStore;
use crate::types::{Entry, IoFlushed, LogId, TypeConfig, Vote};

/// Bytes of entries in one request to a follower. The last entry may exceed it.
const READ_BYTES_MAX: usize = 1 << 20;

/// The Raft log of a voter. Clones share it.
#[derive(Clone)]
pub(crate) struct RaftLog {
    store: Arc<RaftStore>,
    flusher: Flusher,
}

impl RaftLog {
    pub(crate) fn new(store: Arc<RaftStore>, flusher: Flusher) -> RaftLog {
        RaftLog { store, flusher }
    }

    async fn read(&self, start: u64, end: u64, bytes_max: usize) -> io::Result<Vec<Entry>> {
        let mut entries: Vec<Entry> = Vec::new();
        let mut bytes = 0;
        if start >= end {
            return Ok(entries);
        }
        let db = self.store.db().await?;
        for item in db.entries(start) {
            let (index, value) = item?;
            if index >= end || bytes >= bytes_max {
                break;
            }
            let entry = codec::decode_entry(&value).map_err(invalid)?;
            let follows = entries.last().is_none_or(|last| last.log_id.index + 1 == index);
            if entry.log_id.index != index || !follows {
                return Err(invalid(format!("Raft log entry {index} is missing or misplaced")));
            }
            bytes += value.len();
            entries.push(entry);
        }
        Ok(entries)
    }

    async fn log_id(&self, key: &str) -> io::Result<Option<LogId>> {
        match self.store.db().await?.get(key)? {
            Some(bytes) => codec::decode_log_id(&bytes).map_err(invalid),
            None => Ok(None),
        }
    }
}

impl RaftLogReader<TypeConfig> for RaftLog {
    async fn try_get_log_entries<R>(&mut self, range: R) -> io::Result<Vec<Entry>>
    where
        R: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        let start = match range.start_bound() {
            Bound::Included(start) => *start,
            Bound::Excluded(before) => before.saturating_add(1),
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(last) => last.saturating_add(1),
            Bound::Excluded(end) => *end,
            Bound::Unbounded => u64::MAX,
        };
        self.read(start, end, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> io::Result<Vec<Entry>> {
        self.read(start, end, READ_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> io::Result<Option<Vote>> {
        let vote = self.store.db().await?.get(KEY_VOTE)?;
        vote.map(|bytes| codec::decode_vote(&bytes).map_err(invalid)).transpose()
    }
}

impl RaftLogStorage<TypeConfig> for RaftLog {
    type LogReader = RaftLog;

    async fn get_log_state(&mut self) -> io::Result<LogState<TypeConfig>> {
        let last_purged_log_id = self.log_id(KEY_PURGED).await?;
        let last = self.store.db().await?.last_entry()?;
        let last = last.map(|(_, value)| codec::decode_entry_log_id(&value).map_err(invalid)).transpose()?;
        Ok(LogState { last_purged_log_id, last_log_id: last.or(last_purged_log_id) })
    }

    async fn get_log_reader(&mut self) -> RaftLog {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> io::Result<()> {
        self.flusher.write(DiskBatch::build(|batch| batch.put(KEY_VOTE, &codec::encode_vote(vote)))).await?;
        self.flusher.flush().await
    }

    /// Does not wait until the write is durable. After a power loss, the state machine may start with an older state,
    /// and catches up when the group commits again. After a kill it starts with the same state.
    async fn save_committed(&mut self, committed: Option<LogId>) -> io::Result<()> {
        self.flusher
            .write(DiskBatch::build(|batch| batch.put(KEY_COMMITTED, &codec::encode_log_id(committed.as_ref()))))
            .await
    }

    async fn read_committed(&mut self) -> io::Result<Option<LogId>> {
        self.log_id(KEY_COMMITTED).await
    }

    async fn append<I>(&mut self, entries: I, callback: IoFlushed) -> io::Result<()>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let batch = DiskBatch::build(|batch| {
            for entry in entries {
                batch.put_entry(entry.log_id.index, &codec::encode_entry(&entry));
            }
        });
        self.flusher.write(batch).await?;
        self.flusher.when_flushed(callback).await
    }

    /// Does not wait until the write is durable. Entries that reappear after a power loss were never acknowledged by
    /// this voter.
    async fn truncate_after(&mut self, last_log_id: Option<LogId>) -> io::Result<()> {
        let first = last_log_id.map_or(0, |last| last.index + 1);
        self.flusher.write(DiskBatch::build(|batch| batch.remove_entries_from(first))).await
    }

    /// Does not wait until the write is durable. A durable snapshot contains what is purged.
    async fn purge(&mut self, log_id: LogId) -> io::Result<()> {
        let batch = DiskBatch::build(|batch| {
            batch.put(KEY_PURGED, &codec::encode_log_id(Some(&log_id)));
            batch.remove_entries_up_to(log_id.index);
        });
        self.flusher.write(batch).await
    }
}

#[cfg(test)]
mod tests;
