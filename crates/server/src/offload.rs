//! Runs handlers beside the threads that serve sockets, so that a large response holds up no write and no probe.

use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;

use tokio::runtime::{Handle, RuntimeFlavor};
use tokio::sync::Semaphore;
use tokio::task::block_in_place;

/// The handlers of these paths stay on the thread of their socket. They are frequent or must never queue, and they hand
/// large work over themselves.
const DIRECT_PATHS: [&str; 7] = [
    "/-/healthy",
    "/-/ready",
    "/api/v1/otlp/v1/metrics",
    "/api/v1/query",
    "/api/v1/query_range",
    "/api/v1/write",
    "/otlp/v1/metrics",
];
const DIRECT_PREFIX: &str = "/api/v1/import/";

/// Clones share their limit.
#[derive(Clone)]
pub struct Offload {
    /// A permit for each handler that computes. It bounds threads, and responses that are in no budget yet.
    turns: Arc<Semaphore>,
    /// Separate permits for `/metrics`. A scrape that queues behind large responses would raise an alert.
    scrape_turns: Arc<Semaphore>,
}

impl Default for Offload {
    fn default() -> Offload {
        let cores = std::thread::available_parallelism().map_or(1, usize::from);
        let turns = || Arc::new(Semaphore::new(cores.max(2)));
        Offload { turns: turns(), scrape_turns: turns() }
    }
}

impl Offload {
    /// Runs the handler of `path`. While it computes, another thread serves the sockets. While it waits, it holds neither
    /// a thread nor a permit.
    pub async fn run<T>(&self, path: &str, handler: impl Future<Output = T>) -> T {
        let mut handler = pin!(handler);
        let is_direct = DIRECT_PATHS.contains(&path) || path.starts_with(DIRECT_PREFIX);
        if is_direct || Handle::current().runtime_flavor() != RuntimeFlavor::MultiThread {
            return handler.await;
        }
        let turns = if path == "/metrics" { &self.scrape_turns } else { &self.turns };
        loop {
            let turn = turns.acquire().await;
            let polled = poll_fn(|cx| Poll::Ready(block_in_place(|| handler.as_mut().poll(cx)))).await;
            drop(turn);
            if let Poll::Ready(response) = polled {
                return response;
            }
            // The handler has registered the waker of this task.
            let mut is_woken = false;
            poll_fn(|_| if std::mem::replace(&mut is_woken, true) { Poll::Ready(()) } else { Poll::Pending }).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn a_handler_that_waits_holds_no_permit() {
        let offload = Offload { turns: Arc::new(Semaphore::new(1)), ..Offload::default() };
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let both = async { tokio::join!(offload.run("/a", receiver), offload.run("/b", async { sender.send(7) })) };
        assert_eq!(tokio::time::timeout(std::time::Duration::from_mins(1), both).await, Ok((Ok(7), Ok(()))));
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 1)]
    async fn scrapes_probes_and_writes_do_not_queue_behind_other_handlers() {
        let offload = Offload { turns: Arc::new(Semaphore::new(0)), ..Offload::default() };
        let runs = |path| futures::FutureExt::now_or_never(offload.run(path, async {})).is_some();
        assert_eq!(["/metrics", "/-/ready", "/api/v1/write", "/api/v1/targets"].map(runs), [true, true, true, false]);
    }
}
