//! Limits the started queries of each tenant, so that an overloaded cluster finishes some queries instead of none.
//!
//! The evaluator's slots cannot do that: a query gives its slot up while it waits, also for busy ingesters. Here a
//! query counts while it is [`limits::Busy`]. A started query is never paused, so the count can exceed the limit.
//! A tenant's own limit counts all its started queries, busy or not.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::future::poll_fn;
use std::pin::pin;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use health::{Problem, ProblemName};
use limits::{Activity, Cores};
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use process::Process;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::metrics::GateMetrics;

/// Once the oldest query has waited this long, the newest starts first. Otherwise each would start as its client gives up.
const NEWEST_FIRST_AFTER: Duration = Duration::from_secs(5);
/// An overload is reported after this time. A shorter one is usually one large dashboard.
const REPORT_AFTER: Duration = Duration::from_secs(30);
/// The limit on the smallest nodes. Fewer queries would leave the node idle during round trips.
const SCALED_CONCURRENCY_MIN: usize = 4;
/// Two cores need three times the limit of one to stay busy over a link of 50 ms. Further cores do not raise the limit,
/// because it also protects the ingesters, which may be smaller.
const FACTOR_FROM_TWO_CORES: f64 = 3.0;
/// A query that is busy this long is slow. It probably waits for CPUs, so starting more would delay all queries.
const SLOW_AFTER: Duration = Duration::from_secs(1);

pub(crate) struct GateLimits {
    /// Maximum number of busy queries of one tenant.
    pub(crate) concurrency_max: usize,
    /// If set, `concurrency_max` is the limit with one core, and is scaled for other numbers of cores.
    pub(crate) cores: Option<Cores>,
}

pub(crate) struct QueryGate {
    limits: Arc<GateLimits>,
    /// Taken after the lock of `QueryAdmission`.
    state: Arc<Mutex<State>>,
    metrics: GateMetrics,
    health: health::ProblemRegistry,
}

/// The query was removed from a full queue.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Shed;

/// A started query.
pub(crate) struct Ticket<'a> {
    gate: &'a QueryGate,
    tenant: &'a TenantId,
    number: u64,
    /// A query that fails or is cancelled may be heavy, however soon it ends.
    has_succeeded: bool,
}

#[derive(Default)]
struct State {
    last_number: u64,
    /// Has only the tenants with started or waiting queries.
    queues: HashMap<TenantId, Queue>,
}

#[derive(Default)]
struct Queue {
    /// The numbers of the started queries.
    started: BTreeSet<u64>,
    /// The tenant's `max_concurrent_queries`, when its last query arrived.
    started_max: Option<u64>,
    /// Whether the busy queries of all tenants filled the node, before the last change of this queue.
    is_node_full: bool,
    /// Since when each query has been busy, keyed by its number.
    busy: BTreeMap<u64, Instant>,
    /// Queries that have succeeded while others waited, since one was last slow. Each raises the limit by one. While no
    /// query waits, it falls with the number of busy ones.
    quick_count: usize,
    /// Keyed by the query's number, so the oldest comes first.
    waiting: BTreeMap<u64, Waiter>,
    /// When the first query was shed, overtaken or given up since the queue was last empty.
    overloaded_since: Option<Instant>,
}

struct Waiter {
    since: Instant,
    /// Dropping this sender sheds the query.
    start: oneshot::Sender<()>,
}

impl GateLimits {
    fn busy_max(&self) -> usize {
        let cores = self.cores.as_ref().map_or(1.0, Cores::get);
        let factor = cores.min(1.0) + (cores - 1.0).clamp(0.0, 1.0) * (FACTOR_FROM_TWO_CORES - 1.0);
        let scaled = (self.concurrency_max as f64 * factor).round() as usize;
        scaled.max(SCALED_CONCURRENCY_MIN.min(self.concurrency_max)).max(1)
    }

    /// A tenant begins with the limit of one core, because the cost of a burst is unknown until some of its queries end.
    fn busy_max_after(&self, quick_count: usize) -> usize {
        self.busy_max().min(self.concurrency_max.max(1).saturating_add(quick_count))
    }
}

impl QueryGate {
    pub(crate) fn new(limits: GateLimits, process: &Process) -> QueryGate {
        let metrics = GateMetrics::register(&process.metrics);
        QueryGate { limits: Arc::new(limits), state: Arc::default(), metrics, health: process.health.clone() }
    }

    /// Returns a function for the limit in effect: the highest of any tenant.
    pub(crate) fn limit(&self) -> Arc<dyn Fn() -> usize + Send + Sync> {
        let limits = Arc::clone(&self.limits);
        let state = Arc::clone(&self.state);
        Arc::new(move || {
            limits.busy_max_after(state.lock().queues.values().map(|queue| queue.quick_count).max().unwrap_or(0))
        })
    }

    #[cfg(test)]
    async fn enter<'a>(&'a self, tenant: &'a TenantId, waiting_max: usize) -> Result<Ticket<'a>, Shed> {
        self.enter_within(tenant, waiting_max, None).await
    }

    /// Waits until the query may start. If over `waiting_max` queries of all tenants wait, the longest queue loses its
    /// oldest. Cancel-safe.
    pub(crate) async fn enter_within<'a>(
        &'a self,
        tenant: &'a TenantId,
        waiting_max: usize,
        started_max: Option<u64>,
    ) -> Result<Ticket<'a>, Shed> {
        let (start, started) = oneshot::channel();
        let ticket = {
            let mut state = self.state.lock();
            state.last_number += 1;
            let number = state.last_number;
            self.update(&mut state, tenant, |queue| {
                queue.started_max = started_max;
                queue.waiting.insert(number, Waiter { since: Instant::now(), start });
            });
            if state.queues.values().map(|queue| queue.waiting.len()).sum::<usize>() > waiting_max
                && let Some(longest) = state.queues.values_mut().max_by_key(|queue| queue.waiting.len())
            {
                self.shed(longest);
            }
            Ticket { gate: self, tenant, number, has_succeeded: false }
        };
        started.await.map_err(|_| Shed)?;
        Ok(ticket)
    }

    /// Returns false if no query of the tenant waits.
    pub(crate) fn shed_oldest(&self, tenant: &TenantId) -> bool {
        self.state.lock().queues.get_mut(tenant).is_some_and(|queue| self.shed(queue))
    }

    fn shed(&self, queue: &mut Queue) -> bool {
        let Some((_, oldest)) = queue.waiting.pop_first() else { return false };
        self.record_delay(&oldest);
        self.metrics.shed.inc();
        self.record_overload(queue);
        true
    }

    /// Applies `change` to the tenant's queue, and starts the queries that then fit.
    fn update(&self, state: &mut State, tenant: &TenantId, change: impl FnOnce(&mut Queue)) {
        let busy_count: usize = state.queues.values().map(|queue| queue.busy.len()).sum();
        let queue = state.queues.entry(tenant.clone()).or_default();
        queue.is_node_full = busy_count >= self.limits.busy_max_after(queue.quick_count);
        let now = Instant::now();
        let has_slow_query = queue.busy.values().any(|since| now - *since >= SLOW_AFTER);
        change(queue);
        if has_slow_query {
            queue.quick_count = 0;
        }
        let busy_max = self.limits.busy_max_after(queue.quick_count);
        while queue.busy.len() < busy_max
            && queue.started_max.is_none_or(|max| (queue.started.len() as u64) < max)
            && let Some((number, waiter)) = self.pop_next(queue)
        {
            self.record_delay(&waiter);
            queue.started.insert(number);
            queue.busy.insert(number, now);
            // If the query was cancelled, its ticket removes it.
            waiter.start.send(()).unwrap_or_default();
        }
        if queue.waiting.is_empty() {
            queue.overloaded_since = None;
            // Under a steady load, the next burst must not find a limit that an earlier one has raised.
            queue.quick_count = queue.quick_count.min(queue.busy.len().saturating_sub(self.limits.concurrency_max));
            if queue.started.is_empty() {
                state.queues.remove(tenant);
            }
        }
    }

    fn pop_next(&self, queue: &mut Queue) -> Option<(u64, Waiter)> {
        let (_, oldest) = queue.waiting.first_key_value()?;
        if oldest.since.elapsed() < NEWEST_FIRST_AFTER {
            return queue.waiting.pop_first();
        }
        self.record_overload(queue);
        queue.waiting.pop_last()
    }

    fn record_delay(&self, waiter: &Waiter) {
        self.metrics.delay.observe(waiter.since.elapsed().as_secs_f64());
    }

    fn record_overload(&self, queue: &mut Queue) {
        // A tenant that waits for its own limit shows no overload, unless the node is full too.
        if !queue.is_node_full && queue.started_max.is_some_and(|max| queue.started.len() as u64 + 1 >= max) {
            return;
        }
        if queue.overloaded_since.get_or_insert_with(Instant::now).elapsed() >= REPORT_AFTER {
            let description = "More queries arrive than this node can serve. The oldest ones time out or get 503.";
            let advice = "Find their source in /api/v1/status/queries, or add CPU to the busiest role.";
            let problem = Problem::warning(ProblemName::QueriesOverloaded, "", description, advice);
            self.health.report(problem, process::clock::now(), DurationMs::mins(1));
        }
    }
}

impl Ticket<'_> {
    /// Runs the query. Others may start while it waits without being busy.
    pub(crate) async fn run<T, E>(mut self, query: impl Future<Output = Result<T, E>>) -> Result<T, E> {
        let activity = Activity::default();
        let mut query = pin!(activity.track(query));
        let mut is_counted = true;
        poll_fn(|cx| {
            let polled = query.as_mut().poll(cx);
            if polled.is_pending() && activity.is_busy() != is_counted {
                is_counted = !is_counted;
                self.update(|queue| {
                    if is_counted {
                        queue.busy.insert(self.number, Instant::now());
                    } else {
                        queue.busy.remove(&self.number);
                    }
                });
            }
            self.has_succeeded = matches!(polled, Poll::Ready(Ok(_)));
            polled
        })
        .await
    }

    fn update(&self, change: impl FnOnce(&mut Queue)) {
        self.gate.update(&mut self.gate.state.lock(), self.tenant, change);
    }
}

impl Drop for Ticket<'_> {
    fn drop(&mut self) {
        self.update(|queue| {
            queue.started.remove(&self.number);
            if queue.busy.remove(&self.number).is_some() && self.has_succeeded && !queue.waiting.is_empty() {
                queue.quick_count += 1;
            }
            if let Some(waiter) = queue.waiting.remove(&self.number) {
                self.gate.record_delay(&waiter);
                if waiter.since.elapsed() >= NEWEST_FIRST_AFTER {
                    self.gate.record_overload(queue);
                }
            }
        });
    }
}

#[cfg(test)]
mod tests;
