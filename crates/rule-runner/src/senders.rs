//! Keeps alerts over pushed data right while samples are on their way.
//!
//! `backlogs.rs` notices when Narthex has held up the senders of a tenant, and the crate `sites` knows what each site has
//! delivered. From both, `holds.rs` decides which alerts wait.

mod backlogs;
mod holds;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::DurationMs;
use parking_lot::Mutex;
use receivers::Receivers;
use rules::{Alert, Group, Holds, TimeNs};
use sites::{Freshness, Sites};

use crate::runner::Shared;
use backlogs::{Backlog, Backlogs};
use holds::SenderHolds;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

#[derive(Default)]
pub(crate) struct Senders {
    /// No alert is held without it.
    pub(crate) sites: OnceLock<Arc<Sites>>,
    /// The lock is held only briefly, and never across an await.
    pub(crate) backlogs: Mutex<Backlogs>,
}

impl Shared {
    /// Follows the nodes that receive writes. It never ends.
    pub(crate) async fn watch_receivers(&self, receivers: &Receivers) {
        loop {
            let asked_at = self.now();
            let reports = receivers.reports().await;
            self.senders.backlogs.lock().observe(&reports, asked_at);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// The holds for the evaluation at `at`. Call it before the queries, so that they see all that a site has delivered.
    pub(crate) async fn holds(&self, group: &Group, at: TimeNs, query_offset: DurationMs) -> Option<Arc<dyn Holds>> {
        let definition = group.definition();
        let tenant = &definition.tenant;
        let has_alerts = definition.rules.iter().any(|rule| rule.alerting().is_some());
        let sites = self.senders.sites.get().filter(|_| has_alerts)?;
        let backlog = self.senders.backlogs.lock().of(tenant);
        let site_labels = sites.labels(tenant);
        let has_site_label = |alert: &Alert| site_labels.iter().any(|name| alert.labels.get(name).is_some());
        let is_waiting = |alert: &Alert| alert.keep_firing_since.is_some() && alert.held_because.is_some();
        let has_site_alerts = group.firing_alerts().any(has_site_label);
        let has_waiting = group.firing_alerts().any(|alert| is_waiting(alert) && has_site_label(alert));
        let survey = if has_waiting || backlog == Some(Backlog::Possible) {
            sites.survey(tenant, Freshness::Newest).await
        } else if has_site_alerts {
            sites.survey(tenant, Freshness::Usual).await
        } else {
            sites.last_survey(tenant)
        };
        let only_scrapes = survey.has_own_targets() && survey.sites().is_empty();
        let file = self.tenants.current();
        Some(Arc::new(SenderHolds {
            survey,
            at,
            query_offset,
            interval: definition.interval,
            has_backlog: backlog.is_some_and(|backlog| backlog == Backlog::Expected || !only_scrapes),
            failover_timeout: file.tenants.get(tenant).and_then(|of| Some(of.ha_pairs.as_ref()?.failover_timeout)),
        }))
    }
}
