//! Threads for computation, separate from those that serve sockets.
//!
//! Each [`Priority`] has a queue and threads of its own, so a job never waits for a job of another priority, however
//! long that runs. The kernel divides the cores: it prefers the threads of rules, and those that serve sockets and
//! writes, to the threads of queries.

use std::collections::VecDeque;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::time::{Duration, Instant};

use parking_lot::{Condvar, Mutex, MutexGuard};
use tokio::sync::{Semaphore, oneshot};
use tracing::{debug, error};

/// The stack of every thread that may hold an expression. Expressions with a thousand levels are parsed, evaluated,
/// printed, cloned and dropped recursively. Only the pages that a thread uses take memory.
pub const STACK_BYTES: usize = 16 << 20;

/// Added to the nice value of threads that work for clients. On a busy core they get a third of another thread's time.
const CLIENTS_NICENESS: i32 = 5;

/// After this time, a running job lets the next one start on a spare thread.
const LONG_JOB: Duration = Duration::from_millis(50);
/// Spare threads for each regular one. A query can have a long job on each regular thread, so two such queries still
/// leave free threads. More threads would take the cores from rules and writes.
const SPARE_FACTOR: usize = 2;

type Job = Box<dyn FnOnce() + Send>;

/// Which queue and threads a job uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Priority {
    /// Queries of rules.
    Rules,
    /// Parsing and printing for clients. Usually this takes microseconds, and must not wait for slow queries.
    Parsing,
    /// Queries of clients, and writing their results.
    Queries,
}

impl Priority {
    /// In the order of their discriminants.
    const ALL: [Priority; 3] = [Priority::Rules, Priority::Parsing, Priority::Queries];

    fn thread_name(self) -> &'static str {
        match self {
            Priority::Rules => "rules",
            Priority::Parsing => "parse",
            Priority::Queries => "compute",
        }
    }
}

/// A pool of compute threads. Jobs wait in a bounded queue; when it is full, `run` waits for a free slot. The threads
/// end when the last clone is dropped and all jobs are done.
#[derive(Clone)]
pub struct ComputePool {
    /// One for each priority.
    queues: Arc<[QueueSender]>,
    priority: Priority,
    threads: usize,
}

/// Closes the queue when the last clone of the pool is dropped.
struct QueueSender {
    queue: Arc<Queue>,
    /// One permit for each free place in the queue.
    free_slots: Arc<Semaphore>,
}

impl Drop for QueueSender {
    fn drop(&mut self) {
        self.queue.state.lock().is_closed = true;
        self.queue.ready.notify_all();
    }
}

/// Idle threads sleep at once. Those of `std::sync::mpsc` would spin first, on cores that others could use.
struct Queue {
    priority: Priority,
    /// Maximum number of running jobs that are not long.
    concurrency: usize,
    state: Mutex<QueueState>,
    ready: Condvar,
}

#[derive(Default)]
struct QueueState {
    jobs: VecDeque<Job>,
    is_closed: bool,
    /// The start of each running job, oldest first.
    running: Vec<Instant>,
    spare_threads: usize,
    spare_threads_max: usize,
}

impl ComputePool {
    /// Starts `threads` threads and a queue of at most `queue_max` jobs for each priority. Jobs have
    /// [`Priority::Queries`].
    pub fn start(threads: usize, queue_max: usize) -> std::io::Result<ComputePool> {
        let mut queues = Vec::new();
        for priority in Priority::ALL {
            let queue =
                Arc::new(Queue { priority, concurrency: threads, state: Mutex::default(), ready: Condvar::new() });
            queues.push(QueueSender { queue: queue.clone(), free_slots: Arc::new(Semaphore::new(queue_max)) });
            for number in 0..threads {
                queue.start_thread(number)?;
            }
        }
        Ok(ComputePool { queues: queues.into(), priority: Priority::Queries, threads })
    }

    /// Lets jobs of this priority pass those that run long and cannot be divided, such as subqueries. The spare threads
    /// start when they are needed.
    #[must_use]
    pub fn with_spare_threads(self) -> ComputePool {
        self.queues[self.priority as usize].queue.state.lock().spare_threads_max = SPARE_FACTOR * self.threads;
        self
    }

    /// The same pool, for jobs of another priority.
    pub fn with_priority(&self, priority: Priority) -> ComputePool {
        ComputePool { priority, ..self.clone() }
    }

    /// The number of threads of each priority, without spare ones.
    pub fn threads(&self) -> usize {
        self.threads
    }

    /// Runs `f` on the calling thread, for work that takes less time than waking another thread. Returns `None` if it
    /// panicked, which is logged.
    pub fn run_here<T>(&self, f: impl FnOnce() -> T) -> Option<T> {
        catch_unwind(AssertUnwindSafe(f)).inspect_err(|_| error!("a computation panicked")).ok()
    }

    /// Runs `f` on the pool. Returns `None` if it panicked, which is logged. If the future is dropped while `f` is in the
    /// queue, `f` does not run.
    pub async fn run<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> Option<T> {
        let _busy = limits::Busy::begin();
        let QueueSender { queue, free_slots } = &self.queues[self.priority as usize];
        let permit = free_slots.clone().acquire_owned().await.ok()?;
        let (sender, result) = oneshot::channel();
        let job: Job = Box::new(move || {
            drop(permit);
            if !sender.is_closed() {
                drop(sender.send(f()));
            }
        });
        queue.state.lock().jobs.push_back(job);
        queue.ready.notify_one();
        result.await.ok()
    }
}

impl Queue {
    #[expect(clippy::disallowed_methods, reason = "these threads catch the panic of each job")]
    fn start_thread(self: &Arc<Queue>, number: usize) -> std::io::Result<()> {
        let queue = self.clone();
        let name = format!("{}-{number}", self.priority.thread_name());
        std::thread::Builder::new().name(name).stack_size(STACK_BYTES).spawn(move || queue.work(number)).map(drop)
    }

    fn work(self: &Arc<Queue>, number: usize) {
        // Only on Linux does each thread have its own nice value. A spare thread inherits it.
        if self.priority != Priority::Rules
            && number < self.concurrency
            && cfg!(target_os = "linux")
            && let Err(error) = rustix::process::nice(CLIENTS_NICENESS)
        {
            debug!(%error, "lowering the priority of a compute thread failed");
        }
        let mut state = self.state.lock();
        while let Some(job) = self.next_job(&mut state) {
            let start = Instant::now();
            state.running.push(start);
            self.prepare_spare_thread(&mut state);
            MutexGuard::unlocked(&mut state, || {
                if catch_unwind(AssertUnwindSafe(job)).is_err() {
                    error!("a computation panicked");
                }
            });
            let own = state.running.partition_point(|other| *other < start);
            state.running.remove(own);
        }
    }

    /// Waits until a job may start. `None` if the queue is closed and empty.
    fn next_job(&self, state: &mut MutexGuard<'_, QueueState>) -> Option<Job> {
        loop {
            let free_at = state.running.iter().nth_back(self.concurrency - 1).map(|start| *start + LONG_JOB);
            if state.jobs.is_empty() && !state.is_closed {
                self.ready.wait(state);
            } else if let Some(free_at) = free_at.filter(|at| *at > Instant::now()) {
                self.ready.wait_until(state, free_at);
            } else {
                return state.jobs.pop_front();
            }
        }
    }

    /// Ensures that an idle thread notices when the running jobs become long.
    fn prepare_spare_thread(self: &Arc<Queue>, state: &mut QueueState) {
        let threads = self.concurrency + state.spare_threads;
        if state.running.len() == threads && state.spare_threads < state.spare_threads_max {
            match self.start_thread(threads) {
                Ok(()) => state.spare_threads += 1,
                Err(error) => debug!(%error, "starting a spare compute thread failed"),
            }
        } else if !state.jobs.is_empty() {
            self.ready.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_panic_ends_only_its_own_job() {
        let pool = ComputePool::start(2, 1).unwrap();
        assert_eq!(pool.run(|| 1).await, Some(1));
        assert_eq!(pool.run::<u8>(|| panic!("on purpose")).await, None);
        assert_eq!((pool.run_here(|| 1), pool.run_here::<u8>(|| panic!("on purpose"))), (Some(1), None));
        let many: Vec<_> = (0..50).map(|i| pool.run(move || i)).collect();
        let mut sum = 0;
        for job in many {
            sum += job.await.unwrap();
        }
        assert_eq!(sum, 49 * 50 / 2);
    }

    #[tokio::test]
    async fn rules_and_parsing_do_not_wait_for_queries() {
        let pool = ComputePool::start(1, 1).unwrap();
        let (release, released) = oneshot::channel::<()>();
        let slow = pool.run(move || released.blocking_recv().is_ok());
        let others = async {
            for priority in [Priority::Rules, Priority::Parsing] {
                assert_eq!(pool.with_priority(priority).run(|| 1).await, Some(1));
            }
            release.send(()).unwrap();
        };
        assert_eq!(tokio::join!(slow, pool.run(|| 2), others), (Some(true), Some(2), ()));
    }

    #[tokio::test]
    async fn a_job_passes_two_long_ones_but_not_three() {
        let pool = ComputePool::start(1, 8).unwrap().with_spare_threads();
        let long_job = || {
            let (release, released) = oneshot::channel::<()>();
            let mut job = Box::pin(pool.run(move || released.blocking_recv()));
            assert!(futures::FutureExt::now_or_never(&mut job).is_none());
            (release, job)
        };
        let began = Instant::now();
        let _two = [long_job(), long_job()];
        assert_eq!(tokio::time::timeout(Duration::from_mins(1), pool.run(|| 1)).await, Ok(Some(1)));
        assert!(began.elapsed() >= 2 * LONG_JOB, "a job that is not long yet keeps its turn");
        let _third = long_job();
        assert!(tokio::time::timeout(4 * LONG_JOB, pool.run(|| 1)).await.is_err());
    }

    #[tokio::test]
    async fn threads_end_with_the_last_clone() {
        let pool = ComputePool::start(2, 1).unwrap();
        let queue = Arc::downgrade(&pool.queues[Priority::Queries as usize].queue);
        assert_eq!(pool.clone().run(|| 1).await, Some(1));
        assert_eq!(queue.strong_count(), 3);
        drop(pool);
        while queue.strong_count() > 0 {
            tokio::task::yield_now().await;
        }
    }
}
