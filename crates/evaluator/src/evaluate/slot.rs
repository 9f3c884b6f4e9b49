//! The slots of `--query.max-concurrency`. A query that only waits for a store gives its slot to others.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::task::{Context, Poll, Wake, Waker};
use std::time::Duration;

use futures::task::AtomicWaker;
use limits::Busy;
use model::TenantId;
use tenants::Permit;
use tokio::time::{Instant, sleep};

use super::Evaluator;
use crate::ActiveQuery;

/// A waiting query keeps its slot for this long. So the slots still limit the calls to stores that respond quickly.
const WAIT_MAX: Duration = Duration::from_millis(100);

/// A query's permit to run.
pub(super) struct QuerySlot {
    _entry: Option<ActiveQuery>,
    _permit: Permit,
    _busy: Busy,
}

/// Counts the jobs of one query that run on the pool or wait for it. Clones share the count.
#[derive(Clone, Default)]
pub struct JobCounter(Arc<AtomicUsize>);

/// Counts one job until it is dropped.
pub struct JobGuard<'a>(&'a AtomicUsize);

impl JobCounter {
    pub fn count(&self) -> JobGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        JobGuard(&self.0)
    }

    fn are_done(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl Drop for JobGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Evaluator {
    pub(super) async fn take_slot(&self, tenant: &TenantId, text: &str) -> QuerySlot {
        let _busy = Busy::begin();
        let _permit = self.running.acquire(tenant, 1).await;
        let _entry = self.active.as_ref().and_then(|active| active.begin(text, process::clock::now()));
        QuerySlot { _entry, _permit, _busy }
    }
}

/// Runs `query`, which only makes progress while it has a slot. It gives the slot up when it has waited for a while with
/// none of its `jobs` on the pool, and takes another when it is woken.
pub async fn run_in_slot<S, F: Future<Output = S>, T>(
    mut slot: S,
    take_slot: impl Fn() -> F,
    jobs: &JobCounter,
    query: impl Future<Output = T>,
) -> T {
    let mut query = pin!(query);
    let wakes = Arc::new(Wakes::default());
    let waker = Waker::from(Arc::clone(&wakes));
    loop {
        let mut silence = pin!(sleep(WAIT_MAX));
        let result = poll_fn(|cx| {
            if !wakes.take(cx) && silence.is_elapsed() && jobs.are_done() {
                return Poll::Ready(None);
            }
            if let Poll::Ready(result) = query.as_mut().poll(&mut Context::from_waker(&waker)) {
                return Poll::Ready(Some(result));
            }
            silence.as_mut().reset(Instant::now() + WAIT_MAX);
            if silence.as_mut().poll(cx).is_ready() {
                cx.waker().wake_by_ref();
            }
            Poll::Pending
        });
        if let Some(result) = result.await {
            return result;
        }
        drop(slot);
        poll_fn(|cx| if wakes.take(cx) { Poll::Ready(()) } else { Poll::Pending }).await;
        slot = take_slot().await;
    }
}

/// The waker of a query. It records wake-ups, so that the task can distinguish them from those of its timer.
#[derive(Default)]
struct Wakes {
    is_woken: AtomicBool,
    task: AtomicWaker,
}

impl Wakes {
    /// Returns whether the query was woken since the last call, and registers the task for the next wake-up.
    fn take(&self, cx: &Context<'_>) -> bool {
        self.task.register(cx.waker());
        self.is_woken.swap(false, Ordering::AcqRel)
    }
}

impl Wake for Wakes {
    fn wake(self: Arc<Wakes>) {
        self.is_woken.store(true, Ordering::Release);
        self.task.wake();
    }
}
