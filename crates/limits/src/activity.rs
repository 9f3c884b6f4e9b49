//! Tracks whether a request uses CPU of this process or of ingesters, or only waits for something else.
//!
//! The count belongs to the task, because the layers between admission control and the work know nothing of it.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

tokio::task_local! {
    static CURRENT: Activity;
}

/// Counts the [`Busy`] guards of one request. Clones share the count.
#[derive(Clone, Default)]
pub struct Activity(Arc<AtomicUsize>);

/// Marks a request as busy until it is dropped.
#[must_use]
pub struct Busy(Option<Activity>);

impl Activity {
    /// Runs `work`, and counts the guards that it creates.
    pub fn track<F: Future>(&self, work: F) -> impl Future<Output = F::Output> + use<F> {
        CURRENT.scope(self.clone(), work)
    }

    pub fn is_busy(&self) -> bool {
        self.0.load(Ordering::Relaxed) > 0
    }
}

impl Busy {
    /// Has no effect outside of [`Activity::track`].
    pub fn begin() -> Busy {
        let activity = CURRENT.try_with(Activity::clone).ok();
        if let Some(activity) = &activity {
            activity.0.fetch_add(1, Ordering::Relaxed);
        }
        Busy(activity)
    }
}

impl Drop for Busy {
    fn drop(&mut self) {
        if let Some(activity) = &self.0 {
            activity.0.fetch_sub(1, Ordering::Relaxed);
        }
    }
}
