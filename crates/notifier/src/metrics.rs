//! Metrics with Prometheus' names.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use model::TenantId;
use parking_lot::Mutex;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::metrics::histogram::Histogram;
use prometheus_client::registry::Registry;

/// Upper bounds of the latency buckets, in seconds.
const LATENCY_BOUNDS: [f64; 6] = [0.01, 0.1, 0.5, 1.0, 5.0, 10.0];

/// The labels `alertmanager`, which is the URL that receives alerts, and `tenant` if a named tenant owns the
/// Alertmanager.
type AlertmanagerLabel = Vec<(&'static str, String)>;

/// The metrics of all Alertmanagers. Clones share them.
#[derive(Clone, Debug)]
pub struct NotifierMetrics {
    latency: Family<AlertmanagerLabel, Histogram>,
    errors: Family<AlertmanagerLabel, Counter>,
    sent: Family<AlertmanagerLabel, Counter>,
    dropped: Family<AlertmanagerLabel, Counter>,
    queue_length: Family<AlertmanagerLabel, Gauge>,
    pub(crate) queue_capacity: Gauge,
    pub(crate) without_alertmanager: Counter,
    discovered: Gauge,
    /// Number of Alertmanagers that use each label. The lock is held only briefly.
    users: Arc<Mutex<HashMap<AlertmanagerLabel, usize>>>,
}

impl Default for NotifierMetrics {
    fn default() -> NotifierMetrics {
        NotifierMetrics {
            latency: Family::new_with_constructor(|| Histogram::new(LATENCY_BOUNDS)),
            errors: Family::default(),
            sent: Family::default(),
            dropped: Family::default(),
            queue_length: Family::default(),
            queue_capacity: Gauge::default(),
            without_alertmanager: Counter::default(),
            discovered: Gauge::default(),
            users: Arc::default(),
        }
    }
}

/// The metrics of one Alertmanager. They are removed when the last user of the label is dropped.
#[derive(Debug)]
pub(crate) struct AlertmanagerMetrics {
    label: AlertmanagerLabel,
    all: NotifierMetrics,
    latency: Histogram,
    errors: Counter,
    sent: Counter,
    dropped: Counter,
    queue_length: Gauge,
}

impl NotifierMetrics {
    pub fn register(&self, r: &mut Registry) {
        let help = "Latency for sending alert notifications in seconds";
        r.register("prometheus_notifications_latency_histogram_seconds", help, self.latency.clone());
        let help = "Total number of sent alerts affected by errors";
        r.register("prometheus_notifications_errors", help, self.errors.clone());
        r.register("prometheus_notifications_sent", "Total number of alerts sent", self.sent.clone());
        let help = "Total number of alerts dropped due to errors when sending to Alertmanager";
        r.register("prometheus_notifications_dropped", help, self.dropped.clone());
        let help = "The number of alert notifications in the queue";
        r.register("prometheus_notifications_queue_length", help, self.queue_length.clone());
        let help = "The capacity of the alert notifications queue";
        r.register("prometheus_notifications_queue_capacity", help, self.queue_capacity.clone());
        let help = "The number of alertmanagers discovered and active";
        r.register("prometheus_notifications_alertmanagers_discovered", help, self.discovered.clone());
        let help = "Alerts that were dropped because no Alertmanager was configured or discovered";
        r.register("narthex_ruler_notifications_without_alertmanager", help, self.without_alertmanager.clone());
    }

    /// The metrics of the Alertmanager at `url`. Calls with the same URL and owner share the metrics.
    pub(crate) fn for_alertmanager(&self, url: &str, owner: Option<&TenantId>) -> AlertmanagerMetrics {
        let mut label = vec![("alertmanager", url.to_owned())];
        label.extend(owner.filter(|owner| !owner.is_anonymous()).map(|owner| ("tenant", owner.to_string())));
        *self.users.lock().entry(label.clone()).or_default() += 1;
        self.discovered.inc();
        AlertmanagerMetrics {
            latency: self.latency.get_or_create(&label).clone(),
            errors: self.errors.get_or_create(&label).clone(),
            sent: self.sent.get_or_create(&label).clone(),
            dropped: self.dropped.get_or_create(&label).clone(),
            queue_length: self.queue_length.get_or_create(&label).clone(),
            label,
            all: self.clone(),
        }
    }
}

impl Drop for AlertmanagerMetrics {
    fn drop(&mut self) {
        let NotifierMetrics { latency, errors, sent, dropped, queue_length, discovered, users, .. } = &self.all;
        discovered.dec();
        let mut users = users.lock();
        let count = users.entry(self.label.clone()).or_default();
        *count = count.saturating_sub(1);
        if *count == 0 {
            users.remove(&self.label);
            latency.remove(&self.label);
            errors.remove(&self.label);
            sent.remove(&self.label);
            dropped.remove(&self.label);
            queue_length.remove(&self.label);
        }
    }
}

impl AlertmanagerMetrics {
    pub(crate) fn queued(&self, length: usize, dropped: usize) {
        self.queue_length.set(i64::try_from(length).unwrap_or(i64::MAX));
        self.dropped.inc_by(dropped as u64);
    }

    pub(crate) fn sent(&self, alerts: usize, took: Duration) {
        self.latency.observe(took.as_secs_f64());
        self.sent.inc_by(alerts as u64);
    }

    /// Counts a failed request and the alerts that were dropped with it.
    pub(crate) fn failed(&self, alerts: usize, took: Duration) {
        self.latency.observe(took.as_secs_f64());
        self.errors.inc_by(alerts as u64);
        self.dropped.inc_by(alerts as u64);
    }
}
