//! Periodic work on the bucket: closing ranges into blocks and listing blocks. Also whether the bucket can be
//! used.

mod metrics;

use std::sync::Arc;
use std::time::Duration;

use bucket::Blocks;
use config::Config;
use parking_lot::Mutex;
use process::stopped;
use storage::chain;
use tokio::sync::{Notify, watch};
use tracing::{error, info, warn};

use crate::{CloseError, RangeCloser};
pub use metrics::UpkeepMetrics;

/// The error of the last access to the bucket; `None` if it succeeded. Clones share it.
#[derive(Clone, Default)]
pub struct BucketStatus(Arc<Mutex<Option<String>>>);

impl BucketStatus {
    /// A message for operators while the bucket cannot be used.
    pub fn message(&self) -> Option<String> {
        self.error().map(|error| format!("the bucket cannot be used, so no range is closed: {error}"))
    }

    pub fn error(&self) -> Option<String> {
        self.0.lock().clone()
    }

    /// Records the result of an access, and returns its value. Logs changes between success and failure.
    pub fn record<T>(&self, result: Result<T, impl std::error::Error>) -> Option<T> {
        let (value, error) = match result {
            Ok(value) => (Some(value), None),
            Err(e) => (None, Some(chain(&e))),
        };
        let mut last_error = self.0.lock();
        match (&*last_error, &error) {
            (None, Some(error)) => warn!(error, "the bucket cannot be used: samples are taken, no range is closed"),
            (Some(_), None) => info!("the bucket can be used again"),
            (None, None) | (Some(_), Some(_)) => {}
        }
        *last_error = error;
        value
    }
}

/// Closes ranges and lists blocks in rounds.
pub struct Upkeep {
    pub closer: RangeCloser,
    /// A change starts a round at once: a smaller window closes ranges.
    pub config: watch::Receiver<Arc<Config>>,
    pub blocks: Arc<Blocks>,
    /// Starts a round of the compactor of this process, if it has one.
    pub compact: Option<Arc<Notify>>,
    pub bucket_status: BucketStatus,
    pub metrics: UpkeepMetrics,
    /// Pause between two rounds.
    pub interval: Duration,
}

impl Upkeep {
    /// Runs until `stop` is true, and then ends at once. A step can take minutes if the bucket is unreachable, and a
    /// process that stops too slowly is killed.
    pub async fn run(self, mut stop: watch::Receiver<bool>) {
        tokio::select! {
            // Cancel-safe because closing can end at any step, as in a crash, and the closer is not used
            // again.
            () = self.run_forever() => {}
            () = stopped(&mut stop) => {}
        }
    }

    /// Errors are logged, and the step is retried in the next round.
    async fn run_forever(self) {
        let Upkeep { closer, config: mut reloaded, blocks, compact, bucket_status, metrics, interval } = self;
        loop {
            // In a cluster, stores and compactors follow the blocks.
            let listed = if compact.is_some() { blocks.refresh().await } else { blocks.bucket().check_binding().await };
            let is_reachable = listed.is_ok();
            let is_moving = matches!(listed, Err(bucket::Error::Moving));
            let has_own_problem = is_moving || matches!(listed, Err(bucket::Error::WrongBucket { .. }));
            bucket_status.record(if has_own_problem { Ok(()) } else { listed });
            metrics.listings.inc();
            metrics.failed_listings.inc_by(u64::from(!is_reachable && !is_moving));
            let closed = closer.run().await;
            match &closed {
                Ok(ranges) => drop(metrics.closed_ranges.inc_by(*ranges as u64)),
                Err(CloseError::Bucket(bucket::Error::Moving)) => {}
                Err(_) => drop(metrics.failed_closings.inc()),
            }
            // A bucket that cannot be used has its own problem.
            let failure = closed.as_ref().err().filter(|_| is_reachable);
            let failure = failure.filter(|e| !matches!(e, CloseError::Bucket(bucket::Error::Moving)));
            process::rounds::record("closing ranges", &failure.map_or(Ok(()), Err));
            match closed {
                Ok(0) => {}
                Ok(_) => {
                    if let Some(compact) = &compact {
                        compact.notify_one();
                    }
                }
                // The bucket's own problem reports this error.
                Err(CloseError::Bucket(_)) if !is_reachable => {}
                Err(e) => error!(error = chain(&e), "close range failed"),
            }
            closer.drop_resident();
            tokio::select! {
                // Cancel-safe because only time and signals are awaited.
                () = tokio::time::sleep(interval) => {}
                () = closer.until_range_is_due_early() => {}
                () = blocks.until_refreshed(), if is_moving => {}
                _ = reloaded.changed() => compact.iter().for_each(|compact| compact.notify_one()),
            }
        }
    }
}
