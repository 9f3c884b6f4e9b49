//! A bounded number of threads that read blocks.
//!
//! A semaphore around `spawn_blocking` does not bound them: the next read starts before the thread of the last one is
//! idle, so the runtime starts another. Here each thread takes read after read from a queue.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::Duration;

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::oneshot;

/// How long a thread waits for more work before it goes back to the runtime.
const LINGER: Duration = Duration::from_millis(20);

type Job = Box<dyn FnOnce() + Send>;

/// Maximum number of threads for one call of [`side_by_side`].
const SIDE_BY_SIDE_MAX: usize = 32;

/// Calls `read` with each number below `count`, on several threads, so that their waits for the bucket overlap. Blocks
/// until all calls have returned.
pub fn side_by_side(count: usize, read: &(dyn Fn(usize) + Sync)) {
    let numbers = Mutex::new(0..count);
    let work = || std::iter::from_fn(|| numbers.lock().next()).for_each(read);
    std::thread::scope(|scope| {
        for _ in 1..count.min(SIDE_BY_SIDE_MAX) {
            // If a thread cannot be started, the others do its share.
            drop(std::thread::Builder::new().spawn_scoped(scope, work));
        }
        work();
    });
}

pub(crate) struct ReaderThreads {
    max: usize,
    /// The lock is not held while a job runs.
    queue: Mutex<Queue>,
    wake: Condvar,
}

#[derive(Default)]
struct Queue {
    /// Queued jobs: at most one for each block of each running query.
    jobs: VecDeque<Job>,
    threads: usize,
    /// How many of `threads` wait for a job.
    idle: usize,
}

impl ReaderThreads {
    pub(crate) fn new(max: usize) -> Arc<ReaderThreads> {
        Arc::new(ReaderThreads { max, queue: Mutex::default(), wake: Condvar::new() })
    }

    /// Queues `work`. It is not started if the receiver is dropped before. The receiver fails if `work` panics.
    pub(crate) fn run<T: Send + 'static>(
        self: &Arc<ReaderThreads>,
        work: impl FnOnce() -> T + Send + 'static,
    ) -> oneshot::Receiver<T> {
        let (sender, receiver) = oneshot::channel();
        self.spawn(move || {
            if !sender.is_closed() {
                drop(sender.send(work()));
            }
        });
        receiver
    }

    pub(crate) fn spawn(self: &Arc<ReaderThreads>, job: impl FnOnce() + Send + 'static) {
        let mut queue = self.queue.lock();
        queue.jobs.push_back(Box::new(job));
        let needs_thread = queue.jobs.len() > queue.idle && queue.threads < self.max;
        queue.threads += usize::from(needs_thread);
        drop(queue);
        if needs_thread {
            let this = self.clone();
            tokio::task::spawn_blocking(move || this.work());
        } else {
            self.wake.notify_one();
        }
    }

    fn work(&self) {
        let mut queue = self.queue.lock();
        while let Some(job) = queue.jobs.pop_front() {
            // The panic hook has already logged any panic.
            MutexGuard::unlocked(&mut queue, || drop(catch_unwind(AssertUnwindSafe(job))));
            queue.idle += 1;
            self.wake.wait_while_for(&mut queue, |queue| queue.jobs.is_empty(), LINGER);
            queue.idle -= 1;
        }
        queue.threads -= 1;
    }
}

#[cfg(test)]
mod tests {
    use std::collections::HashSet;

    use super::*;

    #[tokio::test(flavor = "multi_thread")]
    async fn a_thousand_reads_share_few_threads_and_survive_a_panic() {
        let threads = ReaderThreads::new(4);
        let gate = Arc::new(tokio::sync::RwLock::new(()));
        let closed = gate.write().await;
        let panicking = threads.run(|| panic!("on purpose"));
        let read = |_| {
            let gate = gate.clone();
            threads.run(move || {
                drop(gate.blocking_read());
                std::thread::current().id()
            })
        };
        let reads: Vec<_> = (0..1000).map(read).collect();
        drop(closed);
        let used: HashSet<_> = futures::future::try_join_all(reads).await.unwrap().into_iter().collect();
        assert!(used.len() <= 4, "{}", used.len());
        assert!(panicking.await.is_err());
    }
}
