//! Sends alerts to Alertmanagers like Prometheus 3.14: API v2, JSON, in batches.
//!
//! [`Notifier::send`] relabels alerts and adds them to the queue of each Alertmanager ([`queue`]), without waiting.
//! Each Alertmanager has a task that sends the alerts in its queue ([`alertmanager`]), so a slow one does not delay the
//! others. The mechanisms that discover targets for scraping also discover Alertmanagers ([`target`]).
//!
//! A tenant may have Alertmanagers of its own. At those that tenants share, they take turns ([`tenant_queues`]).
//!
//! Failed requests are not retried, because rules send an alert repeatedly while it fires and for some time afterwards.

mod alertmanager;
mod attempt;
mod message;
mod metrics;
mod notifier;
mod queue;
mod target;
mod tenant_queues;
mod transport;

pub use alertmanager::AlertmanagerFailure;
pub use metrics::NotifierMetrics;
pub use notifier::{
    ActiveAlerts, AlertingRejection, Alertmanagers, EmptyEntry, Notifier, Options, PreparedConfig, Renewal,
};
pub use transport::{AlertmanagerClient, AlertmanagerTransport, HttpTransport};
