//! Keeps alerts over pushed data right while samples are on their way.
//!
//! `backlogs.rs` notices when Narthex has held up the senders of a tenant, and the crate `sites` knows what each site has
//! delivered. From both, `holds.rs` decides which alerts wait, and `announcement.rs` tells the tenant.

mod announcement;
mod backlogs;
mod holds;

use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use health::{Problem, Registry};
use model::DurationMs;
use parking_lot::Mutex;
use receivers::Receivers;
use rules::{Alert, Group, TimeNs};
use sites::{Freshness, Sites};

use crate::runner::Shared;
pub(crate) use announcement::{ALERTS_HELD, Announcement, HeldAlert};
use backlogs::{Backlog, Backlogs};
pub(crate) use holds::SenderHolds;

const POLL_INTERVAL: Duration = Duration::from_secs(2);

pub(crate) struct Senders {
    /// No alert is held without it.
    pub(crate) sites: OnceLock<Arc<Sites>>,
    /// The lock is held only briefly, and never across an await.
    pub(crate) backlogs: Mutex<Backlogs>,
    /// The warnings about held alerts, which their groups own.
    problems: Arc<Mutex<Vec<Weak<Problem>>>>,
}

impl Senders {
    pub(crate) fn new(health: &Registry) -> Senders {
        let problems = Arc::<Mutex<Vec<Weak<Problem>>>>::default();
        let listed = Arc::clone(&problems);
        health.add_source(move || {
            Vec::from_iter(listed.lock().iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone))
        });
        Senders { sites: OnceLock::new(), backlogs: Mutex::default(), problems }
    }

    /// Lists a problem until the result is dropped.
    fn list(&self, problem: Problem) -> Arc<Problem> {
        let problem = Arc::new(problem);
        let mut problems = self.problems.lock();
        problems.retain(|listed| listed.strong_count() > 0);
        problems.push(Arc::downgrade(&problem));
        problem
    }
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
    pub(crate) async fn holds(&self, group: &Group, at: TimeNs, query_offset: DurationMs) -> Option<SenderHolds> {
        let definition = group.definition();
        let tenant = &definition.tenant;
        let has_alerts = definition.rules.iter().any(|rule| rule.alerting().is_some());
        let sites = self.senders.sites.get().filter(|_| has_alerts && self.settings.holds_alerts)?;
        let backlog = self.senders.backlogs.lock().of(tenant);
        let site_labels = sites.labels(tenant);
        let has_site_label = |alert: &Alert| site_labels.iter().any(|name| alert.labels.get(name).is_some());
        let is_waiting = |alert: &Alert| alert.keep_firing_since.is_some() && alert.held_because.is_some();
        let has_site_alerts = group.firing_alerts().any(has_site_label);
        let has_waiting = group.firing_alerts().any(|alert| is_waiting(alert) && has_site_label(alert));
        let last = sites.last_survey(tenant);
        let is_restored =
            |alert: &&Alert| alert.active_at < self.started_at && has_site_label(alert) && !last.is_own(&alert.labels);
        let restored = Vec::from_iter(group.firing_alerts().filter(is_restored));
        let was_held = |alert: &Alert| alert.keep_firing_since.is_some_and(|since| since < self.started_at);
        if restored.iter().any(|alert| !sites.remembers_pushes(alert.active_at.to_ms()) || was_held(alert)) {
            sites.assume_pushes(tenant);
        }
        if has_waiting || backlog == Some(Backlog::Possible) {
            sites.survey(tenant, Freshness::Newest).await;
        } else if has_site_alerts {
            sites.survey(tenant, Freshness::Usual).await;
        }
        let complete = sites.complete_survey(tenant);
        let unread_site_labels = if complete.is_none() && !restored.is_empty() { site_labels } else { Vec::new() };
        let survey = complete.unwrap_or(last);
        let only_scrapes = survey.has_own_targets() && survey.sites().is_empty();
        let has_backlog = backlog.is_some_and(|backlog| backlog == Backlog::Expected || !only_scrapes);
        let file = self.tenants.current();
        Some(SenderHolds {
            survey,
            unread_site_labels,
            at,
            query_offset,
            interval: definition.interval,
            allowed_lag: DurationMs::ZERO,
            has_backlog,
            holds_absent: has_backlog && self.senders.backlogs.lock().holds_absent(tenant, at),
            failover_timeout: file.tenants.get(tenant).and_then(|of| Some(of.ha_pairs.as_ref()?.failover_timeout)),
        })
    }
}

#[cfg(test)]
mod tests;
