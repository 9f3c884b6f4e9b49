//! Retries queries and writes that fail because nodes do not respond. So a short failure causes no outage, and a ruler
//! that is cut off does not commit an evaluation that failed.
//!
//! If the storage has failed, scrapes may be lost, although an attempt succeeds in the end. If only this ruler was cut
//! off, nothing is lost, and alerts must resolve at the same time as without the failure.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

use crate::StorageError;
use crate::outage_tracker::OutageTracker;
use crate::scrape_buffers::ScrapeBuffers;

/// How long an evaluation retries. Another ruler takes over within this time, if it is this ruler that has failed.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);
/// If attempts fail for this long while the ruler is in contact with the leader, the storage has failed. A ruler that
/// is cut off notices that earlier.
const OUTAGE_MIN: Duration = Duration::from_secs(2);
/// A ruler that is cut off for so long loses its groups, unless there is no leader. More than a lease.
const CUT_OFF_MAX: Duration = Duration::from_secs(12);

/// A failure that a later attempt has overcome, and that may have cost samples.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Overcome {
    /// The storage has failed while there was no leader, or another ruler has the group by now.
    Unexplained,
    Outage,
}

/// The attempts of one evaluation.
pub(crate) struct EvaluationRetries {
    /// `None` allows only one attempt.
    deadline: Option<Mutex<Instant>>,
    stop: watch::Receiver<bool>,
    has_failed: AtomicBool,
    has_given_up: AtomicBool,
    query_failed_at: Mutex<Option<Instant>>,
    overcome: Mutex<Option<Overcome>>,
    outages: Arc<OutageTracker>,
}

impl EvaluationRetries {
    /// Allows retries for some time, or until `stop` is true.
    pub(crate) fn new(stop: watch::Receiver<bool>, outages: Arc<OutageTracker>) -> EvaluationRetries {
        EvaluationRetries {
            deadline: Some(Mutex::new(Instant::now() + PATIENCE)),
            ..EvaluationRetries::none(stop, outages)
        }
    }

    /// Allows no retries.
    pub(crate) fn none(stop: watch::Receiver<bool>, outages: Arc<OutageTracker>) -> EvaluationRetries {
        let has_failed = AtomicBool::new(false);
        let has_given_up = AtomicBool::new(false);
        EvaluationRetries {
            deadline: None,
            stop,
            has_failed,
            has_given_up,
            query_failed_at: Mutex::default(),
            overcome: Mutex::default(),
            outages,
        }
    }

    /// Whether an attempt has failed because of the storage.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Whether the last attempt of a query or write has failed because of the storage.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up.load(Ordering::Relaxed)
    }

    pub(crate) fn overcome(&self) -> Option<Overcome> {
        *self.overcome.lock()
    }

    /// Like [`EvaluationRetries::run`], for a query of `tenants`. If their scrapes were buffered when it ran, it waits
    /// for these, calls `forget_reads`, and runs again.
    pub(crate) async fn run_query<T, F>(
        &self,
        buffers: &ScrapeBuffers,
        tenants: &[TenantId],
        forget_reads: impl Fn(),
        query: impl Fn() -> F,
    ) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        let failed_at = || *self.query_failed_at.lock();
        let attempt = || async {
            let must_wait = buffers.are_draining(tenants, failed_at());
            let result = query().await;
            if let Err(StorageError::Unavailable(_)) = result {
                buffers.request_poll();
                *self.query_failed_at.lock() = Some(Instant::now());
            }
            Ok((result?, must_wait))
        };
        if let (result, false) = self.run(&attempt).await? {
            return Ok(result);
        }
        // The evaluations that become due meanwhile are made up.
        self.has_failed.store(true, Ordering::Relaxed);
        let mut stop = self.stop.clone();
        tokio::select! {
            // Cancel-safe because both only wait.
            () = buffers.wait(tenants, failed_at()) => {}
            _ = stop.wait_for(|stop| *stop) => {
                self.has_given_up.store(true, Ordering::Relaxed);
                return Err(StorageError::Unavailable("scrapers still write their buffered scrapes".to_owned()));
            }
        }
        if let Some(deadline) = &self.deadline {
            *deadline.lock() = Instant::now() + PATIENCE;
        }
        forget_reads();
        self.run(&query).await
    }

    /// Calls `attempt` until it succeeds, fails for good, or the time is over.
    pub(crate) async fn run<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        let began = Instant::now();
        let mut failure = None;
        let mut connected_since = None;
        loop {
            let error = match attempt().await {
                Ok(result) => {
                    let mut overcome = self.overcome.lock();
                    *overcome = failure.max(*overcome);
                    return Ok(result);
                }
                Err(error @ StorageError::Unavailable(_)) => error,
                Err(error @ (StorageError::Aborted(_) | StorageError::Failed(_))) => return Err(error),
            };
            self.has_failed.store(true, Ordering::Relaxed);
            connected_since = self.outages.has_leader_contact().then(|| connected_since.unwrap_or_else(Instant::now));
            if connected_since.is_some_and(|since: Instant| since.elapsed() >= OUTAGE_MIN) {
                failure = Some(Overcome::Outage);
            } else if began.elapsed() >= CUT_OFF_MAX {
                failure.get_or_insert(Overcome::Unexplained);
            }
            let may_retry = self.deadline.as_ref().is_some_and(|deadline| Instant::now() + PAUSE < *deadline.lock());
            let mut stop = self.stop.clone();
            // Cancel-safe because nothing is lost with the wait.
            if !may_retry || tokio::time::timeout(PAUSE, stop.wait_for(|stop| *stop)).await.is_ok() {
                self.has_given_up.store(true, Ordering::Relaxed);
                return Err(error);
            }
        }
    }
}
