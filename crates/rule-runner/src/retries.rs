//! Repeats queries and writes that fail because nodes do not answer. So a short failure leaves no gap, and a ruler that
//! is cut off does not commit an evaluation that failed.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use crate::StorageError;

/// Another ruler takes over within this time, if the failure is that of this one.
const PATIENCE: Duration = Duration::from_secs(30);
const PAUSE: Duration = Duration::from_millis(500);

/// The attempts of one evaluation.
pub(crate) struct Retries {
    /// `None` allows only one attempt.
    deadline: Option<Instant>,
    stop: watch::Receiver<bool>,
    has_failed: AtomicBool,
    has_given_up: AtomicBool,
}

impl Retries {
    /// Allows repetitions for some time, or until `stop` is true.
    pub(crate) fn new(stop: watch::Receiver<bool>) -> Retries {
        Retries { deadline: Some(Instant::now() + PATIENCE), ..Retries::none(stop) }
    }

    /// Allows no repetition.
    pub(crate) fn none(stop: watch::Receiver<bool>) -> Retries {
        let (has_failed, has_given_up) = (AtomicBool::new(false), AtomicBool::new(false));
        Retries { deadline: None, stop, has_failed, has_given_up }
    }

    /// Whether an attempt has failed because of the storage.
    pub(crate) fn has_failed(&self) -> bool {
        self.has_failed.load(Ordering::Relaxed)
    }

    /// Whether the last attempt of a query or write has failed because of the storage.
    pub(crate) fn has_given_up(&self) -> bool {
        self.has_given_up.load(Ordering::Relaxed)
    }

    /// Calls `attempt` until it succeeds, fails for good, or the time is over.
    pub(crate) async fn run<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        loop {
            let error = match attempt().await {
                Ok(result) => return Ok(result),
                Err(error @ StorageError::Unavailable(_)) => error,
                Err(error @ (StorageError::Aborted(_) | StorageError::Failed(_))) => return Err(error),
            };
            self.has_failed.store(true, Ordering::Relaxed);
            let may_retry = self.deadline.is_some_and(|deadline| Instant::now() + PAUSE < deadline);
            let mut stop = self.stop.clone();
            // Cancel-safe because nothing is lost with the wait.
            if !may_retry || tokio::time::timeout(PAUSE, stop.wait_for(|stop| *stop)).await.is_ok() {
                self.has_given_up.store(true, Ordering::Relaxed);
                return Err(error);
            }
        }
    }
}
