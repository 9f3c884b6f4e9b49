//! Background work for the limits: watches the real memory of the process, and frees the series of deletions.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::Batch;
use deletions::{DeletedRange, Deletions};
use head::Size;
use limits::{Mark, Memory, Purpose};
use replication::Position;
use tokio::sync::watch;
use tracing::{error, info, warn};

use crate::Ingester;
use crate::pull::PullError;

const INTERVAL: Duration = Duration::from_millis(250);
/// How often deletions are looked for. While nothing is written, the memory is watched as seldom.
const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Longer than a batch takes from the check of its series to the queue of the log.
const CHECK_TO_LOG_TIME: Duration = Duration::from_secs(2);

/// The memory that the process takes, if it is nearly all that it may.
fn exhausted(memory: &Memory) -> Option<usize> {
    (!memory.has_room(Mark::Full, 0)).then(|| memory.measured_bytes())
}

/// Logs once that the memory is too small for the log. Never ends.
pub(crate) async fn warn_while_replaying<T>(memory: &Memory) -> T {
    loop {
        if let Some((used, max)) = exhausted(memory).zip(memory.plan().limit_bytes()) {
            error!(
                used_mib = used >> 20,
                limit_mib = max >> 20,
                "the series of the log need more memory than this process has, and it may be killed: start it with more \
                 memory, then delete the series that are too many"
            );
            return std::future::pending().await;
        }
        tokio::time::sleep(INTERVAL / 10).await;
    }
}

impl Ingester {
    /// Runs until `stop` is true.
    pub async fn limits_loop(self: Arc<Ingester>, deletions: Deletions, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            // Cancel-safe because emptied series are also removed by the next garbage collection.
            _ = async { tokio::join!(self.watch_memory(), self.free_deleted_series(deletions), self.watch_senders()) } => {}
            () = process::stopped(&mut stop) => {}
        }
    }

    /// Whether writes are refused because the process is about to run out of memory.
    pub fn is_out_of_memory(&self) -> bool {
        self.admission.is_exhausted.load(Ordering::Relaxed)
    }

    /// Fails if the new series of these batches from a peer could end the process. The member then stays behind, as if
    /// it were cut off. Near its own limit for series it always goes on: a group whose members all stop pulling closes no
    /// range.
    pub(crate) fn check_room_for<'a>(&self, batches: impl Iterator<Item = &'a Batch>) -> Result<(), PullError> {
        let Some(bytes_max) = self.admission.bytes_max() else { return Ok(()) };
        let new = batches.flat_map(|batch| self.head().new_series(batch));
        let needed: u64 = new.map(|(_, labels)| Size::of_series(labels.as_bytes()).bytes).sum();
        let is_beyond_limit = needed > 0 && self.head().size().bytes + needed > bytes_max + bytes_max / 10;
        // Another peer may send as many at the same time.
        if is_beyond_limit && !self.admission.memory.has_room(Mark::High, 2 * needed as usize) {
            self.admission.stopped_pulls.fetch_add(1, Ordering::Relaxed);
            return Err(PullError::OutOfMemory);
        }
        Ok(())
    }

    async fn watch_memory(&self) {
        let memory = &self.admission.memory;
        if memory.plan().limit_bytes().is_some() {
            let memory = memory.clone();
            self.head().limit_selections(move |bytes| memory.has_room(Mark::High, bytes));
        }
        // Series are admitted by the rules of this module. Their budget tells other purposes how much they hold.
        let mut series = memory.budget(Purpose::Series).reservation();
        let mut has_dropped_metadata = false;
        loop {
            let position = self.shared.lock().core.appended_position();
            series.force(self.head().size().bytes as usize);
            let exhausted = exhausted(memory);
            match (self.admission.is_exhausted.swap(exhausted.is_some(), Ordering::Relaxed), exhausted) {
                (false, Some(used)) => warn!(used_mib = used >> 20, "the memory is nearly used up: writes are refused"),
                (true, None) => info!("memory is free again: writes are accepted"),
                (false, None) | (true, Some(_)) => {}
            }
            if self.head().dropped_metadata() > 0 && !std::mem::replace(&mut has_dropped_metadata, true) {
                warn!("too many metric families, or too long help texts: further metadata is not stored; samples are");
            }
            tokio::time::sleep(INTERVAL).await;
            if exhausted.is_none() {
                self.shared.until_appended(position, IDLE_INTERVAL - INTERVAL).await;
            }
        }
    }

    async fn free_deleted_series(self: &Arc<Ingester>, deletions: Deletions) {
        let mut done = HashSet::new();
        let mut seen = None;
        loop {
            tokio::time::sleep(IDLE_INTERVAL).await;
            // A member that is new, or was behind, may have got deleted series since.
            let follows_peers = self.peers().values().all(|peer| peer.was_pulled_lately(self.now()));
            let stopped_pulls = self.admission.stopped_pulls.load(Ordering::Relaxed);
            let state = Some((self.entry().newest().number, self.is_filling(), follows_peers, stopped_pulls));
            if std::mem::replace(&mut seen, state) != state {
                done.clear();
            }
            let current = deletions.current();
            let new: Vec<DeletedRange> =
                current.iter().filter(|deleted| !done.contains(&deleted.id)).cloned().collect();
            if new.is_empty() || self.free(new).await.is_some() {
                done = current.iter().map(|deleted| deleted.id).collect();
            }
        }
    }

    /// Removes the series that have only deleted samples. `None` if it has to be repeated.
    pub(crate) async fn free(self: &Arc<Ingester>, deleted: Vec<DeletedRange>) -> Option<()> {
        self.until_peers_have_the_log().await?;
        let head = self.head().clone();
        let empty = move || {
            deleted.iter().map(|d| head.empty_series(&d.tenant, &d.compiled_matchers(), d.range)).sum::<usize>()
        };
        if tokio::task::spawn_blocking(empty).await.ok()? == 0 {
            return Some(());
        }
        tokio::time::sleep(CHECK_TO_LOG_TIME).await;
        // Their samples are gone already, so a repetition would not find them.
        while self.until_peers_have_the_log().await.is_none() {
            tokio::time::sleep(CHECK_TO_LOG_TIME).await;
        }
        let this = self.clone();
        // Every batch that was checked before the series were emptied is applied by now.
        let remove = move || {
            let series = this.collect_garbage(model::TimestampMs::MIN);
            info!(series, "deleted series removed from memory");
            this.admission.culprits.lock().clear();
            // Otherwise the next start would load them.
            if let Err(e) = this.write_snapshot() {
                warn!(error = storage::chain(&e), "write head snapshot failed");
            }
        };
        tokio::task::spawn_blocking(remove).await.ok()
    }

    /// Waits until everything that is logged now is applied, and at all peers: a peer that pulls a batch may ask for the
    /// definitions of its series. `None` if the log fails.
    async fn until_peers_have_the_log(&self) -> Option<()> {
        let position: Position = self.change(|_| Default::default()).await.ok()?;
        while self.shared.lock().core.covered() < position {
            self.admission.is_deletion_waiting.store(true, Ordering::Relaxed);
            tokio::time::sleep(INTERVAL).await;
        }
        self.admission.is_deletion_waiting.store(false, Ordering::Relaxed);
        Some(())
    }
}
