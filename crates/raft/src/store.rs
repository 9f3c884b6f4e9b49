//! The database of a running node, which outlives failures of the disk.
//!
//! openraft stops permanently after a failed write, so the store hides failures from it. The store closes the database,
//! and reads and writes wait until the flush thread has opened it again and repeated all writes since the last sync.
//! For Raft this is a pause. Meanwhile the node neither sends nor serves requests, so that the others elect another
//! leader.

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use tokio::sync::{Mutex, watch};

use crate::disk::{Db, Directory, DiskBatch, OpenError};
use crate::disk_delay::DiskDelay;

/// Time between two attempts to open the database again.
const REOPEN_INTERVAL: Duration = Duration::from_millis(500);

/// Why the node cannot write to its directory. It continues by itself when it can.
#[derive(Clone, Debug, thiserror::Error)]
#[error("the Raft log cannot be written: {0}")]
pub struct DiskError(Arc<io::Error>);

/// Whether the disk has failed. Does not keep the directory open.
#[derive(Clone)]
pub(crate) struct DiskStatus(watch::Receiver<Option<DiskError>>);

impl DiskStatus {
    pub(crate) fn error(&self) -> Option<DiskError> {
        self.0.borrow().clone()
    }

    /// Waits until the disk has failed. `None` if the store was closed first.
    pub(crate) async fn failed(mut self) -> Option<DiskError> {
        self.0.wait_for(Option::is_some).await.ok()?.clone()
    }
}

enum State {
    Open(Arc<Db>),
    Failed,
    /// The node stops, so the database is not opened again.
    Abandoned,
}

pub(crate) struct RaftStore {
    state: watch::Sender<State>,
    directory: Arc<Directory>,
    error: watch::Sender<Option<DiskError>>,
    /// The changes since the last sync, which follows each append. The lock is held during each write and sync:
    /// RocksDB with assertions, as Debian builds it, aborts the process in a sync after a failed write.
    unsynced: Mutex<DiskBatch>,
    is_stopping: AtomicBool,
    /// The lock is never held over I/O.
    pub(crate) delay: Arc<parking_lot::Mutex<DiskDelay>>,
}

/// What became of a write.
#[must_use]
pub(crate) enum WriteOutcome {
    Readable,
    /// The disk has failed. The next sync repeats the write.
    Deferred,
}

impl RaftStore {
    pub(crate) fn new(db: Db) -> RaftStore {
        let (error, unsynced, is_stopping, delay) = Default::default();
        let directory = db.directory();
        RaftStore {
            state: watch::Sender::new(State::Open(Arc::new(db))),
            directory,
            error,
            unsynced,
            is_stopping,
            delay,
        }
    }

    pub(crate) fn status(&self) -> DiskStatus {
        DiskStatus(self.error.subscribe())
    }

    /// The database, for a read. Waits while the disk has failed. The result must not be held over an await, because
    /// the database cannot be opened again until it is dropped.
    pub(crate) async fn db(&self) -> io::Result<Arc<Db>> {
        let mut state = self.state.subscribe();
        match state.wait_for(|state| !matches!(state, State::Failed)).await.as_deref() {
            Ok(State::Open(db)) => Ok(Arc::clone(db)),
            Ok(State::Failed | State::Abandoned) | Err(_) => Err(abandoned()),
        }
    }

    pub(crate) async fn write(&self, batch: DiskBatch) -> WriteOutcome {
        let mut unsynced = self.unsynced.lock().await;
        let written = if self.attempt(|db| db.apply(&batch)) { WriteOutcome::Readable } else { WriteOutcome::Deferred };
        unsynced.append(batch);
        written
    }

    /// Makes all earlier writes durable. Blocks until the disk takes them, or the node stops or `is_dropped`.
    pub(crate) fn sync(&self, is_dropped: impl Fn() -> bool) -> io::Result<()> {
        let mut unsynced = self.unsynced.blocking_lock();
        let began = Instant::now();
        let mut is_durable = self.attempt(Db::sync);
        self.delay.lock().record_sync(began, Instant::now());
        while !is_durable {
            if self.is_stopping.load(Ordering::Relaxed) || is_dropped() {
                self.state.send_replace(State::Abandoned);
                return Err(abandoned());
            }
            std::thread::sleep(REOPEN_INTERVAL);
            is_durable = self.reopen(&unsynced).map_err(|error| self.report(error)).is_ok();
        }
        *unsynced = DiskBatch::default();
        Ok(())
    }

    /// From now on, reads and writes fail instead of waiting for the disk.
    pub(crate) fn stop_waiting(&self) {
        self.is_stopping.store(true, Ordering::Relaxed);
    }

    /// Returns whether the database is open and the operation has succeeded. Closes the database if it fails.
    fn attempt(&self, operation: impl FnOnce(&Db) -> io::Result<()>) -> bool {
        let db = match &*self.state.borrow() {
            State::Open(db) => Arc::clone(db),
            State::Failed | State::Abandoned => return false,
        };
        self.delay.lock().busy_since = Some(Instant::now());
        let outcome = operation(&db);
        self.delay.lock().busy_since = None;
        let Err(error) = outcome else { return true };
        self.state.send_replace(State::Failed);
        self.report(error);
        false
    }

    /// Opens the database again, and repeats `unsynced`. The database may have any part of these changes already, and
    /// repeating all of them gives the same result.
    fn reopen(&self, unsynced: &DiskBatch) -> io::Result<()> {
        let db = Db::open_existing(Arc::clone(&self.directory)).map_err(|error| match error {
            OpenError::Io { source, .. } | OpenError::NoFreeSpace { source, .. } => source,
            OpenError::Corrupt { source, .. } => io::Error::other(format!("its directory is corrupt: {source}")),
            other => io::Error::other(other),
        })?;
        db.apply(unsynced)?;
        db.sync()?;
        self.error.send_replace(None);
        self.state.send_replace(State::Open(Arc::new(db)));
        tracing::info!("the Raft log can be written again");
        Ok(())
    }

    /// Publishes the latest error, and logs only the first.
    fn report(&self, error: io::Error) {
        let error = Arc::new(error);
        if self.error.send_replace(Some(DiskError(Arc::clone(&error)))).is_none() {
            tracing::error!(%error, "cannot write the Raft log; this voter pauses until it can");
        }
    }
}

fn abandoned() -> io::Error {
    io::Error::other("the node stops, and its disk has failed")
}
