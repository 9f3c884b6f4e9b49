//! The threads that run scrapes.
//!
//! A scrape is a sequence of short steps with waits between them: connect, read the head, read the body, write. A
//! multi-threaded runtime wakes another thread at each step to look for more work, which is a tenth of the cost of a
//! scrape. Here each loop stays on the thread on which it was started, with everything that it waits for.

use std::sync::atomic::{AtomicUsize, Ordering};

use process::task;
use tokio::runtime::{Builder, Handle};
use tokio::sync::watch;

/// The threads of a scraper, or the runtime of the caller.
#[derive(Debug, Default)]
pub(crate) struct Threads {
    handles: Vec<Handle>,
    next: AtomicUsize,
}

impl Threads {
    /// Starts `count` threads, which end when `shutdown` is set or dropped. With 0, tasks run on the runtime of the
    /// caller.
    pub(crate) fn start(count: usize, shutdown: &watch::Receiver<bool>) -> std::io::Result<Threads> {
        let mut handles = Vec::with_capacity(count);
        for number in 0..count {
            let runtime = Builder::new_current_thread().enable_all().build()?;
            handles.push(runtime.handle().clone());
            let mut shutdown = shutdown.clone();
            let run = move || {
                // The sender is dropped with the scraper.
                drop(runtime.block_on(async { shutdown.wait_for(|stopped| *stopped).await.map(|_| ()) }));
                runtime.shutdown_background();
            };
            task::spawn_thread(&format!("scrape-{number}"), run)?;
        }
        Ok(Threads { handles, next: AtomicUsize::new(0) })
    }

    pub(crate) fn report_to(&self, load: &process::ResourceUtilisation) {
        let threads = Vec::from_iter(self.handles.iter().map(Handle::metrics));
        load.add_time(process::LimitedResource::Scrapes, threads.len() as f64, move || {
            threads.iter().map(|thread| thread.worker_total_busy_duration(0)).sum()
        });
    }

    /// The thread for the next task.
    pub(crate) fn next(&self) -> Handle {
        let turn = self.next.fetch_add(1, Ordering::Relaxed);
        self.handles.get(turn % self.handles.len().max(1)).cloned().unwrap_or_else(Handle::current)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn tasks_are_spread_over_threads_that_stop_with_the_scraper() {
        let (stop, stopped) = watch::channel(false);
        let threads = Threads::start(2, &stopped).unwrap();
        drop(stopped);
        let name = || async { std::thread::current().name().map(str::to_owned) };
        let first = threads.next().spawn(name()).await.unwrap();
        let second = threads.next().spawn(name()).await.unwrap();
        assert_eq!((first.as_deref(), second.as_deref()), (Some("scrape-0"), Some("scrape-1")));
        let unending = threads.next().spawn(std::future::pending::<()>());
        stop.send_replace(true);
        assert!(unending.await.unwrap_err().is_cancelled());
        // All threads have dropped their receivers.
        stop.closed().await;
        let here = Threads::start(0, &stop.subscribe()).unwrap();
        assert_eq!(here.next().spawn(async { 7 }).await.unwrap(), 7);
    }
}
