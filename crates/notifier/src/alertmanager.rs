//! An Alertmanager: its queue, and the task that sends its alerts.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use parking_lot::Mutex;
use process::task;
use rule_status::Delivery;
use tokio::sync::watch;
use tokio::time::{Instant, timeout_at};
use tracing::{debug, error, warn};

use crate::message::{Ends, QueuedAlert, body, ends_of};
use crate::metrics::AlertmanagerMetrics;
use crate::tenant_queues::{BurstBudget, SendingTenant, TenantQueues};
use crate::transport::{AlertmanagerClient, is_about_alerts, without_response};

/// Maximum time for sending queued alerts after an Alertmanager was removed or the process was stopped.
const DRAIN_TIME_MAX: Duration = Duration::from_secs(10);

/// Further requests for finding the invalid alerts of a batch. One among 256 takes 16.
const SPLIT_REQUESTS_MAX: usize = 64;

/// How long dropped alerts count as a failure. Rules send alerts again every minute, so a lasting overflow stays listed.
pub(crate) const DROPS_LISTED_FOR: Duration = Duration::from_secs(5 * 60);

/// An Alertmanager that does not get all alerts.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AlertmanagerFailure {
    pub url: String,
    /// The error of the last request. `None` if that succeeded, but the queue has dropped alerts.
    pub error: Option<String>,
    /// Whether another Alertmanager of the same tenants works.
    pub has_fallback: bool,
}

/// The queue and its recent failures. The lock is held only briefly, and never across an await.
struct Outbox {
    queue: TenantQueues<QueuedAlert>,
    last_error: Option<String>,
    overflowed_at: Option<Instant>,
}

/// The settings of an Alertmanager's task.
pub(crate) struct AlertmanagerSettings {
    pub(crate) url: String,
    pub(crate) post: Arc<dyn AlertmanagerClient>,
    pub(crate) timeout: Duration,
    pub(crate) queue_capacity: usize,
    pub(crate) burst_max: usize,
    pub(crate) burst_budget: BurstBudget,
    pub(crate) batch_size: usize,
    pub(crate) metrics: Arc<AlertmanagerMetrics>,
}

/// A handle to the queue of an Alertmanager. After it is dropped, the task sends the queued alerts and ends.
pub(crate) struct Alertmanager {
    url: String,
    post: Arc<dyn AlertmanagerClient>,
    timeout: Duration,
    outbox: Arc<Mutex<Outbox>>,
    metrics: Arc<AlertmanagerMetrics>,
    /// A counter that changes with the queue, to wake the task.
    changes: watch::Sender<u64>,
    done: watch::Receiver<()>,
}

impl Alertmanager {
    /// Starts the task. Must be called within a Tokio runtime.
    pub(crate) fn start(settings: AlertmanagerSettings) -> Alertmanager {
        let queue = TenantQueues::new(settings.queue_capacity, settings.burst_max, settings.burst_budget.clone());
        let outbox = Arc::new(Mutex::new(Outbox { queue, last_error: None, overflowed_at: None }));
        let url = settings.url.clone();
        let post = Arc::clone(&settings.post);
        let timeout = settings.timeout;
        let metrics = Arc::clone(&settings.metrics);
        let (changes, changed) = watch::channel(0);
        let (is_running, done) = watch::channel(());
        let sending = SendState { settings, outbox: Arc::clone(&outbox) };
        task::spawn("notifications", async move {
            sending.run(changed).await;
            drop(is_running);
        });
        Alertmanager { url, post, timeout, outbox, metrics, changes, done }
    }

    /// Adds alerts to the queue, without waiting.
    pub(crate) fn send(&self, sender: SendingTenant, messages: Vec<QueuedAlert>) {
        // Record a failure in advance. The result of a request replaces it.
        let error = "the alert was dropped from the queue before it could be sent".into();
        let unsent = Delivery::Failed { alertmanager: self.url.as_str().into(), error };
        for message in &messages {
            message.alert.record(&unsent);
        }
        self.change_queue(|queue, now| queue.push(sender, messages, now));
    }

    /// Drops the alerts of a sender that have waited for a minute.
    pub(crate) fn drop_late(&self, sender: &SendingTenant) {
        self.change_queue(|queue, now| queue.drop_late(sender, now));
    }

    /// `change` returns the number of alerts that it has dropped.
    fn change_queue(&self, change: impl FnOnce(&mut TenantQueues<QueuedAlert>, Instant) -> usize) {
        let (length, dropped) = {
            let mut outbox = self.outbox.lock();
            let now = Instant::now();
            let dropped = change(&mut outbox.queue, now);
            if dropped > 0 {
                outbox.overflowed_at = Some(now);
            }
            (outbox.queue.len(), dropped)
        };
        if dropped > 0 {
            warn!(url = self.url, dropped, "the queue of an Alertmanager is full, the oldest alerts are dropped");
        }
        self.metrics.queued(length, dropped);
        self.changes.send_modify(|changes| *changes += 1);
    }

    pub(crate) fn failure(&self) -> Option<AlertmanagerFailure> {
        let outbox = self.outbox.lock();
        let has_overflowed = outbox.overflowed_at.is_some_and(|at| at.elapsed() < DROPS_LISTED_FOR);
        let fails = has_overflowed || outbox.last_error.is_some();
        fails.then(|| AlertmanagerFailure {
            url: self.url.clone(),
            error: outbox.last_error.clone(),
            has_fallback: false,
        })
    }

    /// Reads the active alerts, and returns them with the URL. `None` if that fails.
    pub(crate) fn active_alerts(&self, sender: SendingTenant) -> impl Future<Output = Option<(String, Ends)>> + use<> {
        let url = self.url.clone();
        let post = Arc::clone(&self.post);
        let timeout = self.timeout;
        async move {
            let body = tokio::time::timeout(timeout, post.get(url.clone(), sender)).await.ok()??;
            Some((url, ends_of(&body)?))
        }
    }

    /// Drops all queued alerts.
    pub(crate) fn clear(&self) {
        self.outbox.lock().queue.clear();
    }

    /// Sends queued alerts for at most [`DRAIN_TIME_MAX`] and ends the task.
    pub(crate) async fn stop(self) {
        let Alertmanager { changes, mut done, .. } = self;
        drop(changes);
        // The channel closes when the task ends, which is an error here.
        drop(done.changed().await);
    }
}

struct SendState {
    settings: AlertmanagerSettings,
    outbox: Arc<Mutex<Outbox>>,
}

impl SendState {
    async fn run(self, mut changed: watch::Receiver<u64>) {
        while changed.changed().await.is_ok() {
            while self.send_next().await {
                // The handle was dropped, so the time for the remaining alerts is limited.
                if changed.has_changed().is_err() {
                    break;
                }
            }
        }
        let drained = async { while self.send_next().await {} };
        if tokio::time::timeout(DRAIN_TIME_MAX, drained).await.is_err() {
            let alerts = self.outbox.lock().queue.len();
            error!(url = self.settings.url, alerts, "the Alertmanager is too slow: alerts that waited for it are lost");
        }
    }

    /// Sends the next batch once, even if that fails. Returns false if the queue is empty.
    ///
    /// Alertmanager does not say which alerts of a batch are invalid, so such a batch is sent again in halves.
    async fn send_next(&self) -> bool {
        let AlertmanagerSettings { url, post, timeout, batch_size, metrics, .. } = &self.settings;
        let batch = {
            let queue = &mut self.outbox.lock().queue;
            let batch = queue.take(*batch_size);
            metrics.queued(queue.len(), 0);
            batch
        };
        let Some((sender, batch)) = batch else { return false };
        let deadline = Instant::now() + *timeout;
        let mut parts = vec![&batch[..]];
        let mut split_requests = 0;
        let mut last_error = None;
        while let Some(part) = parts.pop() {
            let started = Instant::now();
            let sent = timeout_at(deadline, post.post(url.clone(), sender.clone(), Bytes::from(body(part)))).await;
            let sent = sent.unwrap_or_else(|_| Err(format!("no response within {timeout:?}")));
            if part.len() > 1 && split_requests < SPLIT_REQUESTS_MAX && sent.as_ref().is_err_and(|e| is_about_alerts(e))
            {
                let (first, second) = part.split_at(part.len() / 2);
                parts.extend([second, first]);
                split_requests += 2;
                continue;
            }
            self.record(part, &sent, started.elapsed());
            last_error = sent.err().or(last_error);
        }
        self.outbox.lock().last_error = last_error;
        true
    }

    fn record(&self, batch: &[QueuedAlert], sent: &Result<(), String>, took: Duration) {
        let AlertmanagerSettings { url, metrics, .. } = &self.settings;
        let alertmanager = url.as_str().into();
        let delivery = match sent {
            Ok(()) => Delivery::Taken { alertmanager },
            Err(error) => Delivery::Failed { alertmanager, error: limits::shortened(without_response(error)).into() },
        };
        for message in batch {
            message.alert.record(&delivery);
        }
        match sent {
            Ok(()) => {
                debug!(url, alerts = batch.len(), "alerts sent");
                metrics.sent(batch.len(), took);
            }
            Err(error) => {
                error!(
                    url,
                    alerts = batch.len(),
                    first = batch.first().and_then(|message| message.labels.get("alertname")),
                    error,
                    "sending alerts failed; rules send again those that still fire"
                );
                metrics.failed(batch.len(), took);
            }
        }
    }
}
