//! The thread that makes writes durable, with one fsync for all writes since the last one.

use std::io;
use std::sync::Arc;
use std::thread::JoinHandle;

use openraft::type_config::TypeConfigExt as _;
use process::task;
use tokio::sync::mpsc;

use crate::disk::DiskBatch;
use crate::store::{RaftStore, WriteOutcome};
use crate::types::{IoFlushed, TypeConfig};

/// Maximum number of writes that wait for an fsync at once. Further writers wait for a free slot.
const CALLBACKS_MAX: usize = 1024;

/// Writes, and queues callbacks until writes are durable. Clones share the thread, which ends when the last clone is dropped.
#[derive(Clone)]
pub(crate) struct Flusher {
    store: Arc<RaftStore>,
    callbacks: mpsc::Sender<IoFlushed>,
}

impl Flusher {
    pub(crate) fn start(store: Arc<RaftStore>) -> io::Result<(Flusher, JoinHandle<()>)> {
        let (callbacks, queue) = mpsc::channel(CALLBACKS_MAX);
        let flusher = Flusher { store: Arc::clone(&store), callbacks };
        let thread = task::spawn_thread("raft-flush", move || run(&store, queue))?;
        Ok((flusher, thread))
    }

    /// Returns when the changes can be read. If the disk has failed, that is when they are durable.
    pub(crate) async fn write(&self, batch: DiskBatch) -> io::Result<()> {
        match self.store.write(batch).await {
            WriteOutcome::Readable => Ok(()),
            WriteOutcome::Deferred => self.flush().await,
        }
    }

    /// Returns when all earlier writes are durable.
    pub(crate) async fn flush(&self) -> io::Result<()> {
        let (sender, receiver) = TypeConfig::oneshot();
        self.when_flushed(IoFlushed::signal(sender)).await?;
        receiver.await.map_err(|_| io::Error::other("the flush thread has ended"))?
    }

    /// Calls `flushed` once all earlier writes are durable.
    pub(crate) async fn when_flushed(&self, flushed: IoFlushed) -> io::Result<()> {
        // Cancel-safe because openraft no longer waits for a callback that is dropped before it is sent.
        self.callbacks.send(flushed).await.map_err(|_| io::Error::other("the flush thread has ended"))
    }
}

fn run(store: &RaftStore, mut queue: mpsc::Receiver<IoFlushed>) {
    let mut batch = Vec::new();
    while let Some(first) = queue.blocking_recv() {
        batch.push(first);
        while batch.len() < CALLBACKS_MAX
            && let Ok(next) = queue.try_recv()
        {
            batch.push(next);
        }
        let result = store.sync(|| queue.is_closed());
        for flushed in batch.drain(..) {
            // An I/O error cannot be cloned.
            let result = match &result {
                Ok(()) => Ok(()),
                Err(e) => Err(io::Error::new(e.kind(), e.to_string())),
            };
            flushed.io_completed(result);
        }
    }
}
