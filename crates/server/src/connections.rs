//! The connection limit. Probes are served beyond it, so that a full listener does not get its process killed. For
//! other requests, idle connections are closed to free capacity.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use health::{Problem, ProblemName};
use model::DurationMs;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use process::{Process, clock};

/// Maximum number of connections beyond the limit. A further one closes the oldest.
const EXTRA_MAX: usize = 64;
/// How long a connection may stay beyond the limit.
const EXTRA_LIFETIME: Duration = Duration::from_secs(10);
/// How long a request on such a connection waits for another connection to end.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// A connection that is idle for less is not closed, because its next request is probably on its way.
const IDLE_MIN: Duration = Duration::from_secs(1);
/// How often a waiting request looks for an idle connection.
const IDLE_CHECK_INTERVAL: Duration = Duration::from_millis(250);
/// How often a full listener is logged and reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// The default of `--web.max-connections`, for a process with these limits.
pub fn default_connections_max(open_files_max: u64, memory_limit_bytes: Option<usize>) -> usize {
    // Blocks, scrapes and other listeners need files, too.
    let by_files = usize::try_from(open_files_max / 2).unwrap_or(usize::MAX);
    // No budget counts the buffers of a connection, which can grow to 400 KiB.
    let by_memory = memory_limit_bytes.map_or(usize::MAX, |bytes| bytes >> 20);
    // The minimum is the default of Prometheus. The maximum bounds the search for an idle connection.
    by_files.min(by_memory).clamp(512, 16_384)
}

/// Where the listeners of a process report. Clones share the counters.
#[derive(Clone, Default)]
pub struct ListenerMetrics {
    process: Process,
    over_limit: Counter,
    pub(crate) stalled: Counter,
}

impl ListenerMetrics {
    /// To be called once per process.
    pub fn register(process: &Process) -> ListenerMetrics {
        let new = ListenerMetrics { process: process.clone(), ..ListenerMetrics::default() };
        process.metrics.register(|r| {
            let help = "Connections that arrived while all of --web.max-connections were taken";
            r.register("narthex_http_connections_over_limit", help, new.over_limit.clone());
            let help = "Connections that were closed because the client did not read";
            r.register("narthex_http_stalled_connections", help, new.stalled.clone());
        });
        new
    }
}

/// A request extension: the time since an earlier response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum IdleTime {
    /// The time since the last response on the same connection.
    SameConnection(Duration),
    /// The time since the last response on any closed connection, because some clients connect for each request.
    NewConnection(Duration),
}

/// The connections of a listener.
pub(crate) struct Connections {
    shared: Arc<Shared>,
    /// The connections beyond the limit, oldest first. Dropping a sender closes its connection, unless that has got a
    /// permit meanwhile.
    extra: VecDeque<(Weak<ConnectionSlot>, oneshot::Sender<()>)>,
}

struct Shared {
    address: String,
    max: usize,
    permits: Arc<Semaphore>,
    /// Locked before the activity of a slot.
    slots: Mutex<Vec<Weak<ConnectionSlot>>>,
    /// Requests that wait for a permit.
    waiting: AtomicUsize,
    reported_at: Mutex<Option<Instant>>,
    /// The time of the last response on a connection that is now closed. No other lock is taken while it is held.
    closed_response_at: Mutex<Option<Instant>>,
    metrics: ListenerMetrics,
}

/// A connection's permit to stay open, and its activity.
pub(crate) struct ConnectionSlot {
    permit: OnceLock<OwnedSemaphorePermit>,
    activity: Mutex<Activity>,
    close: Notify,
    shared: Arc<Shared>,
}

struct Activity {
    requests: usize,
    /// When the last request has ended.
    since: Instant,
    has_had_request: bool,
    is_closing: bool,
}

/// Keeps a connection from counting as idle.
pub(crate) struct OpenRequest(Arc<ConnectionSlot>);

/// Counts a request in [`Shared::waiting`] until it is dropped.
struct Waiting<'a>(&'a AtomicUsize);

impl Connections {
    pub(crate) fn new(address: String, max: usize, metrics: ListenerMetrics) -> Connections {
        let permits = Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        let (slots, waiting, reported_at, closed_response_at) = Default::default();
        let shared = Shared { address, max, permits, slots, waiting, reported_at, closed_response_at, metrics };
        Connections { shared: Arc::new(shared), extra: VecDeque::new() }
    }

    /// Returns the slot of a new connection, and a future that resolves when the connection must be closed.
    pub(crate) fn admit(&mut self) -> (Arc<ConnectionSlot>, impl Future<Output = ()> + use<>) {
        let permit = self.shared.permits.clone().try_acquire_owned().map(OnceLock::from).unwrap_or_default();
        let activity =
            Mutex::new(Activity { requests: 0, since: Instant::now(), has_had_request: false, is_closing: false });
        let slot = Arc::new(ConnectionSlot { permit, activity, close: Notify::new(), shared: self.shared.clone() });
        let evicted = (!slot.is_regular()).then(|| self.add_extra(&slot));
        let mut slots = self.shared.slots.lock();
        if slots.len() == slots.capacity() {
            slots.retain(|slot| slot.strong_count() > 0);
        }
        slots.push(Arc::downgrade(&slot));
        let watched = slot.clone();
        (slot, async move {
            if let Some(evicted) = evicted {
                tokio::select! {
                    // Cancel-safe because both only wait.
                    _ = evicted => {}
                    () = sleep(EXTRA_LIFETIME) => {}
                }
            }
            if watched.is_regular() {
                std::future::pending::<()>().await;
            }
            let cuts_request = watched.activity.lock().requests > 0;
            if cuts_request {
                watched.shared.report();
            }
        })
    }

    fn add_extra(&mut self, slot: &Arc<ConnectionSlot>) -> oneshot::Receiver<()> {
        self.shared.metrics.over_limit.inc();
        self.extra.retain(|(slot, _)| slot.upgrade().is_some_and(|slot| !slot.is_regular()));
        if self.extra.len() >= EXTRA_MAX {
            self.extra.pop_front();
        }
        let (evict, evicted) = oneshot::channel();
        self.extra.push_back((Arc::downgrade(slot), evict));
        evicted
    }
}

impl Shared {
    /// Closes the connection that has been idle for the longest time.
    fn close_idle(&self) {
        let slots = self.slots.lock();
        let idle = slots.iter().filter_map(Weak::upgrade).filter_map(|slot| Some((slot.idle_since()?, slot)));
        if let Some((since, slot)) = idle.min_by_key(|(since, _)| *since)
            && since.elapsed() >= IDLE_MIN
        {
            slot.activity.lock().is_closing = true;
            slot.close.notify_one();
        }
    }

    fn report(&self) {
        let mut reported_at = self.reported_at.lock();
        if reported_at.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        *reported_at = Some(Instant::now());
        let Shared { address, max, .. } = self;
        warn!(address, connections_max = max, "all connections are taken; only probes are served on further ones");
        let problem = Problem::warning(
            ProblemName::ConnectionsExhausted,
            address,
            format!("All {max} connections of {address} are in use, and further requests are rejected."),
            "Find the clients that hold them, or raise --web.max-connections.",
        );
        self.metrics.process.health.report(problem, clock::now(), DurationMs::mins(1));
    }
}

impl ConnectionSlot {
    /// Whether the connection is within the limit.
    fn is_regular(&self) -> bool {
        self.permit.get().is_some()
    }

    fn idle_since(&self) -> Option<Instant> {
        let activity = self.activity.lock();
        (self.is_regular() && activity.requests == 0 && !activity.is_closing).then_some(activity.since)
    }

    /// To be called before the request is opened.
    pub(crate) fn pause(&self) -> IdleTime {
        match self.responded_at() {
            Some(at) => IdleTime::SameConnection(at.elapsed()),
            None => {
                IdleTime::NewConnection(self.shared.closed_response_at.lock().map_or(Duration::MAX, |at| at.elapsed()))
            }
        }
    }

    fn responded_at(&self) -> Option<Instant> {
        let activity = self.activity.lock();
        activity.has_had_request.then_some(activity.since)
    }

    pub(crate) fn open_request(self: &Arc<ConnectionSlot>) -> OpenRequest {
        let mut activity = self.activity.lock();
        activity.requests += 1;
        activity.has_had_request = true;
        OpenRequest(self.clone())
    }

    pub(crate) fn has_had_request(&self) -> bool {
        self.activity.lock().has_had_request
    }

    /// Whether the connection may stay open after its response.
    pub(crate) fn may_keep_alive(&self) -> bool {
        self.is_regular() && self.shared.waiting.load(Ordering::Relaxed) == 0
    }

    /// Resolves when another connection needs the place of this one.
    pub(crate) async fn is_needed(&self) {
        self.close.notified().await;
    }

    /// Waits briefly for a place within the limit. Returns whether the connection has one.
    pub(crate) async fn make_regular(&self) -> bool {
        if self.is_regular() {
            return true;
        }
        let shared = &*self.shared;
        shared.waiting.fetch_add(1, Ordering::Relaxed);
        let _waiting = Waiting(&shared.waiting);
        let make_capacity = async {
            loop {
                shared.close_idle();
                sleep(IDLE_CHECK_INTERVAL).await;
            }
        };
        tokio::select! {
            biased;
            // Cancel-safe because both only wait.
            Ok(permit) = shared.permits.clone().acquire_owned() => drop(self.permit.set(permit)),
            _ = timeout(WAIT_MAX, make_capacity) => shared.report(),
        }
        self.is_regular()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let responded_at = self.responded_at();
        let mut latest = self.shared.closed_response_at.lock();
        *latest = responded_at.max(*latest);
    }
}

impl Drop for OpenRequest {
    fn drop(&mut self) {
        let mut activity = self.0.activity.lock();
        activity.requests -= 1;
        activity.since = Instant::now();
    }
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[test]
    fn the_default_limit_follows_files_and_memory() {
        assert_eq!(default_connections_max(1024, None), 512);
        assert_eq!(default_connections_max(10_240, Some(8 << 30)), 5120);
        assert_eq!(default_connections_max(1 << 20, Some(2 << 30)), 2048);
        assert_eq!(default_connections_max(1 << 20, Some(256 << 20)), 512);
        assert_eq!(default_connections_max(u64::MAX, None), 16_384);
    }

    #[tokio::test(start_paused = true)]
    async fn a_pause_counts_from_the_last_answer_on_the_same_connection_or_on_a_closed_one() {
        let mut connections = Connections::new(String::new(), 100, ListenerMetrics::default());
        let first = connections.admit().0;
        drop(first.open_request());
        sleep(IDLE_MIN).await;
        let second = connections.admit().0;
        assert_eq!(first.pause(), IdleTime::SameConnection(IDLE_MIN));
        assert_eq!(second.pause(), IdleTime::NewConnection(Duration::MAX));
        drop(first);
        assert_eq!(second.pause(), IdleTime::NewConnection(IDLE_MIN));
    }

    #[tokio::test(start_paused = true)]
    async fn only_connections_without_a_place_are_extra_and_only_a_cut_request_is_a_problem() {
        let process = Process::default();
        let mut connections = Connections::new(String::new(), 100, ListenerMetrics::register(&process));
        let mut open = VecDeque::from_iter((0..100).map(|_| connections.admit()));
        let (waiting, evicted) = connections.admit();
        let mut evicted = Box::pin(evicted);
        let _request = waiting.open_request();
        for _ in 0..200 {
            let (slot, closed) = connections.admit();
            open.pop_front();
            assert!(slot.make_regular().await);
            open.push_back((slot, closed));
        }
        assert_eq!(tokio::task::unconstrained(&mut evicted).now_or_never(), None);
        assert_eq!(process.health.all(clock::now()), []);
        open.extend((0..EXTRA_MAX).map(|_| connections.admit()));
        assert_eq!(tokio::task::unconstrained(evicted).now_or_never(), Some(()));
        assert_eq!(process.health.all(clock::now()).len(), 1);
    }
}
