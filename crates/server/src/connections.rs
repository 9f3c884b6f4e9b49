//! The limit on connections. Probes are answered beyond it, so that a full listener does not get its process killed.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use health::Problem;
use model::DurationMs;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::{OwnedSemaphorePermit, Semaphore, oneshot};
use tokio::time::{Instant, sleep, timeout};
use tracing::warn;

use crate::{Metrics, clock};

/// Maximum number of connections beyond the limit. A further one closes the oldest.
const EXTRA_MAX: usize = 64;
/// How long a connection may stay beyond the limit.
const EXTRA_LIFETIME: Duration = Duration::from_secs(10);
/// How long a request on such a connection waits for another connection to end.
const WAIT_MAX: Duration = Duration::from_secs(5);
/// How often a full listener is logged and reported.
const REPORT_INTERVAL: Duration = Duration::from_secs(30);

/// Where the listeners of a process report. Clones share the counters.
#[derive(Clone, Default)]
pub struct ListenerMetrics {
    metrics: Metrics,
    over_limit: Counter,
    pub(crate) stalled: Counter,
}

impl ListenerMetrics {
    /// To be called once per process.
    pub fn register(metrics: &Metrics) -> ListenerMetrics {
        let new = ListenerMetrics { metrics: metrics.clone(), ..ListenerMetrics::default() };
        metrics.register(|r| {
            let help = "Connections that arrived while all of --web.max-connections were taken";
            r.register("narthex_http_connections_over_limit", help, new.over_limit.clone());
            let help = "Connections that were closed because the client did not read";
            r.register("narthex_http_stalled_connections", help, new.stalled.clone());
        });
        new
    }
}

/// The connections of a listener.
pub(crate) struct Connections {
    address: String,
    max: usize,
    permits: Arc<Semaphore>,
    /// Dropping one closes its connection, unless that has got a permit meanwhile. Oldest first.
    extra: VecDeque<oneshot::Sender<()>>,
    reported_at: Option<Instant>,
    metrics: ListenerMetrics,
}

/// The right of a connection to stay open.
pub(crate) struct Slot {
    permit: OnceLock<OwnedSemaphorePermit>,
    permits: Arc<Semaphore>,
}

impl Connections {
    pub(crate) fn new(address: String, max: usize, metrics: ListenerMetrics) -> Connections {
        let permits = Arc::new(Semaphore::new(max.min(Semaphore::MAX_PERMITS)));
        Connections { address, max, permits, extra: VecDeque::new(), reported_at: None, metrics }
    }

    /// Returns the slot of a new connection, and a future that resolves when the connection must be closed.
    pub(crate) fn admit(&mut self) -> (Arc<Slot>, impl Future<Output = ()> + use<>) {
        let (permit, evicted) = match self.permits.clone().try_acquire_owned() {
            Ok(permit) => (OnceLock::from(permit), None),
            Err(_) => (OnceLock::new(), Some(self.add_extra())),
        };
        let slot = Arc::new(Slot { permit, permits: self.permits.clone() });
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
        })
    }

    fn add_extra(&mut self) -> oneshot::Receiver<()> {
        self.metrics.over_limit.inc();
        self.report();
        self.extra.retain(|evict| !evict.is_closed());
        if self.extra.len() >= EXTRA_MAX {
            self.extra.pop_front();
        }
        let (evict, evicted) = oneshot::channel();
        self.extra.push_back(evict);
        evicted
    }

    fn report(&mut self) {
        if self.reported_at.is_some_and(|at| at.elapsed() < REPORT_INTERVAL) {
            return;
        }
        self.reported_at = Some(Instant::now());
        let Connections { address, max, .. } = &*self;
        warn!(address, connections_max = max, "all connections are taken; only probes are answered on further ones");
        let problem = Problem::warning(
            "NarthexConnectionsExhausted",
            address,
            format!("All {max} connections of {address} are taken, and further requests are refused."),
            "Find the clients that hold them, or raise --web.max-connections.",
        );
        self.metrics.metrics.health().report(problem, clock::now(), DurationMs::mins(1));
    }
}

impl Slot {
    /// Whether the connection is within the limit.
    pub(crate) fn is_regular(&self) -> bool {
        self.permit.get().is_some()
    }

    /// Waits briefly for a place within the limit. Returns whether the connection has one.
    pub(crate) async fn make_regular(&self) -> bool {
        if !self.is_regular()
            && let Ok(Ok(permit)) = timeout(WAIT_MAX, self.permits.clone().acquire_owned()).await
        {
            drop(self.permit.set(permit));
        }
        self.is_regular()
    }
}
