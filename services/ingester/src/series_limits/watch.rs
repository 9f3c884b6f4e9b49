//! Background work for the limits: watches the real memory of the process.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use batch::Batch;
use deletions::Deletions;
use limits::{Mark, Memory, MemoryPurpose};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tokio::time::Instant;
use tracing::{error, info, warn};

use crate::Ingester;
use crate::pull::PullError;

pub(super) const INTERVAL: Duration = Duration::from_millis(250);
/// How often the ingester checks for deletions. While nothing is written, it also checks the memory at this interval.
pub(super) const IDLE_INTERVAL: Duration = Duration::from_secs(1);
/// Memory use that stays above [`Mark::High`] for this long does not come from queries or from closing a range.
const HIGH_MEMORY_TIME: Duration = Duration::from_mins(5);

/// The memory that the process uses, if that is close to its limit.
fn exhausted(memory: &Memory) -> Option<usize> {
    (!memory.has_capacity(Mark::Full, 0)).then(|| memory.measured_bytes())
}

/// Returns freed memory to the kernel. Closing and compacting a backlog frees memory so fast that it would otherwise stop
/// writes. Reads can take all blocking threads, so a purge that is late stays `running` for the next call.
async fn purge(memory: &Memory, running: &mut Option<JoinHandle<()>>) {
    let memory = memory.clone();
    let task = running.get_or_insert_with(|| tokio::task::spawn_blocking(move || memory.purge()));
    // Cancel-safe because `running` keeps the task.
    if tokio::time::timeout(INTERVAL, task).await.is_ok() {
        *running = None;
    }
}

/// Logs once that the memory is too small for the WAL replay. Never returns.
pub(crate) async fn warn_while_replaying<T>(memory: &Memory) -> T {
    loop {
        if let Some((used, max)) = exhausted(memory).zip(memory.plan().limit_bytes()) {
            error!(
                used_mib = used >> 20,
                limit_mib = max >> 20,
                "the series of the WAL need more memory than this process has, and it may be killed: start it with \
                 more memory, then delete the series that are too many"
            );
            return std::future::pending().await;
        }
        tokio::time::sleep(INTERVAL / 10).await;
    }
}

impl Ingester {
    /// Runs the background work for the limits until `stop` is true.
    pub async fn limits_loop(self: Arc<Ingester>, deletions: Deletions, mut stop: watch::Receiver<bool>) {
        let work = async {
            tokio::join!(
                self.watch_memory(),
                self.watch_old_ranges(),
                self.remove_series(deletions),
                self.watch_senders()
            )
        };
        tokio::select! {
            // Cancel-safe because emptied series are also removed by the next garbage collection.
            _ = work => {}
            () = process::stopped(&mut stop) => {}
        }
    }

    /// Whether writes are rejected because the process is about to run out of memory.
    pub fn is_out_of_memory(&self) -> bool {
        self.admission.is_exhausted.load(Ordering::Relaxed)
    }

    /// Fails if the new series of these batches from a peer could make the process run out of memory. The member then
    /// stays behind, as if it were cut off. Near its own limit for series it always continues: a group whose members
    /// all stop pulling closes no range.
    pub(crate) fn check_capacity_for<'a>(&self, batches: impl Iterator<Item = &'a Batch>) -> Result<(), PullError> {
        let Some(bytes_max) = self.admission.bytes_max() else { return Ok(()) };
        let new = batches.flat_map(|batch| self.head().new_series(batch));
        let needed: u64 = new.map(|series| series.size.bytes).sum();
        let is_beyond_limit = needed > 0 && self.head().size().bytes + needed > bytes_max + bytes_max / 10;
        // Another peer may send as many at the same time.
        if is_beyond_limit && !self.admission.memory.has_capacity(Mark::High, 2 * needed as usize) {
            self.admission.stopped_pulls.fetch_add(1, Ordering::Relaxed);
            return Err(PullError::OutOfMemory);
        }
        Ok(())
    }

    async fn watch_memory(&self) {
        let memory = &self.admission.memory;
        if memory.plan().limit_bytes().is_some() {
            let memory = memory.clone();
            self.head().limit_selections(move |bytes| memory.has_capacity(Mark::High, bytes));
        }
        // Series are admitted by the rules of this module. Their budget only shows other purposes how much memory they
        // hold.
        let mut series = memory.budget(MemoryPurpose::Series).reservation();
        let mut has_dropped_metadata = false;
        let mut had_capacity = Instant::now();
        let mut running_purge = None;
        loop {
            let position = self.shared.lock().core.appended_position();
            series.force(self.head().size().bytes as usize);
            let mut has_capacity = memory.has_capacity(Mark::High, 0);
            if !has_capacity {
                purge(memory, &mut running_purge).await;
                has_capacity = memory.has_capacity(Mark::High, 0);
            }
            if has_capacity {
                had_capacity = Instant::now();
                self.admission.measured_bytes_max.store(u64::MAX, Ordering::Relaxed);
            } else if had_capacity.elapsed() >= HIGH_MEMORY_TIME {
                self.lower_series_limit();
            }
            let exhausted = if has_capacity { None } else { exhausted(memory) };
            match (self.admission.is_exhausted.swap(exhausted.is_some(), Ordering::Relaxed), exhausted) {
                (false, Some(used)) => {
                    warn!(used_mib = used >> 20, "the memory is nearly used up: writes are rejected")
                }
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

    /// Caps series near their present size. Large samples and scrape caches are in no estimate, and must not bring the
    /// process to the point where it rejects all writes. If the series fit into their budget together with such caches,
    /// they are not the cause and get no cap.
    fn lower_series_limit(&self) {
        let limit = &self.admission.measured_bytes_max;
        if self.admission.bytes_max().is_some_and(|max| self.head().bytes_with_copies() >= max) {
            let bytes = self.head().size().bytes;
            limit.fetch_min(bytes + bytes / 32, Ordering::Relaxed);
        } else {
            limit.store(u64::MAX, Ordering::Relaxed);
        }
    }
}
