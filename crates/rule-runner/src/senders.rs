//! Keeps alerts over pushed data correct while samples are in transit.
//!
//! `backlogs.rs` notices when Narthex has held up the senders of a tenant, and the crate `sites` knows what each site
//! has delivered. From both, `holds.rs` decides which alerts wait, and `announcement.rs` notifies the tenant.
//! `inputs.rs` chooses whose senders count if a rule reads several tenants.

mod announcement;
mod backlogs;
mod holds;
mod inputs;

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesOrdered;
use health::{Problem, ProblemRegistry};
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use rules::{Alert, GroupDefinition, RuleGroupState, TimeNs};
use sender_stats::Receivers;
use sites::{Freshness, Sites};
use tokio::time::Instant;

use crate::runner::RunnerShared;
pub(crate) use announcement::{HeldAlert, HoldAnnouncement};
use backlogs::{Backlogs, SenderBacklog};
use holds::SenderHolds;
pub(crate) use inputs::InputHolds;
use inputs::TenantInput;

const POLL_INTERVAL: Duration = Duration::from_secs(2);
/// A call to a receiver times out after two seconds, so a poll that takes this long shows that the process was suspended.
const SUSPENDED_POLL_MIN: Duration = Duration::from_millis(2500);
/// Maximum number of tenants whose sites a group reads at the same time.
const CONCURRENT_SURVEYS_MAX: usize = 16;

pub(crate) struct SenderTracker {
    /// No alert is held until this is set.
    pub(crate) sites: OnceLock<Arc<Sites>>,
    /// The lock is held only briefly, and never across an await.
    pub(crate) backlogs: Mutex<Backlogs>,
    /// The problems that rule groups own, and send to their tenant.
    problems: Arc<Mutex<Vec<Weak<Problem>>>>,
}

impl SenderTracker {
    pub(crate) fn new(health: &ProblemRegistry) -> SenderTracker {
        let problems = Arc::<Mutex<Vec<Weak<Problem>>>>::default();
        let listed = Arc::clone(&problems);
        health.add_source(move || {
            Vec::from_iter(listed.lock().iter().filter_map(Weak::upgrade).map(Arc::unwrap_or_clone))
        });
        SenderTracker { sites: OnceLock::new(), backlogs: Mutex::default(), problems }
    }

    /// Lists a problem until the result is dropped.
    pub(crate) fn list(&self, problem: Problem) -> Arc<Problem> {
        let problem = Arc::new(problem);
        let mut problems = self.problems.lock();
        problems.retain(|listed| listed.strong_count() > 0);
        problems.push(Arc::downgrade(&problem));
        problem
    }
}

impl RunnerShared {
    /// Follows the nodes that receive writes. It never ends.
    pub(crate) async fn watch_receivers(&self, receivers: &Receivers) {
        loop {
            let (requested_at, reports) =
                repeat_if_suspended(|| async { (self.now(), receivers.reports().await) }).await;
            self.senders.backlogs.lock().observe(&reports, requested_at);
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Records that Narthex accepted no writes until `now`, for the owner of a group and the tenants that it reads.
    pub(crate) fn record_stop(&self, group: &GroupDefinition, now: TimeNs) {
        for tenant in self.sender_tenants(group).iter().chain([&group.tenant]) {
            self.senders.backlogs.lock().record_stop(tenant, now);
        }
    }

    /// Records that the storage rejects the samples of a group's owner. That also holds up the senders of its sources,
    /// which may have no rules to notice it. A source with shuffle sharding may write to other ingesters.
    pub(crate) fn record_failed_write(&self, group: &GroupDefinition, now: TimeNs) {
        let file = self.tenants.current();
        let mut tenants = self.sender_tenants(group);
        tenants.retain(|tenant| file.tenants.get(tenant).is_some_and(|source| source.groups.is_none()));
        tenants.insert(group.tenant.clone());
        for tenant in &tenants {
            self.senders.backlogs.lock().record_failed_write(tenant, now);
        }
    }

    /// The holds for the evaluation at `at`. Call it before the queries, so that they see all that a site has delivered.
    pub(crate) async fn holds(
        &self,
        group: &RuleGroupState,
        at: TimeNs,
        query_offset: DurationMs,
    ) -> Option<InputHolds> {
        let definition = group.definition();
        let sites = self.senders.sites.get().filter(|_| self.settings.holds_alerts)?;
        let file = self.tenants.current();
        let mut holds = InputHolds::default();
        for tenant in self.sender_tenants(definition) {
            let name = file.name(&tenant).to_owned();
            let is_owner = tenant == definition.tenant;
            holds.inputs.insert(name, TenantInput { tenant, is_owner, holds: SenderHolds::default() });
        }
        let mut running = FuturesOrdered::new();
        let mut surveyed: Vec<SenderHolds> = Vec::new();
        for input in holds.inputs.values() {
            let firing =
                Vec::from_iter(group.firing_alerts().filter(|alert| holds.may_come_from(&alert.labels, input)));
            let times = SenderHolds { at, query_offset, interval: definition.interval, ..SenderHolds::default() };
            running.push_back(self.holds_of_tenant(sites, &input.tenant, firing, times));
            if running.len() == CONCURRENT_SURVEYS_MAX {
                surveyed.extend(running.next().await);
            }
        }
        surveyed.extend(running.collect::<Vec<_>>().await);
        for (input, of_tenant) in holds.inputs.values_mut().zip(surveyed) {
            input.holds = of_tenant;
        }
        Some(holds)
    }

    /// The tenants whose senders may hold alerts of a group.
    fn sender_tenants(&self, group: &GroupDefinition) -> BTreeSet<TenantId> {
        let alerting = group.rules.iter().filter(|rule| rule.alerting().is_some());
        alerting.flat_map(|rule| self.outages.sender_tenants(group, rule)).collect()
    }

    /// Adds the state of a tenant's senders to `times`. `firing` are the alerts that may come from this tenant.
    async fn holds_of_tenant(
        &self,
        sites: &Sites,
        tenant: &TenantId,
        firing: Vec<&Alert>,
        times: SenderHolds,
    ) -> SenderHolds {
        let backlog = self.senders.backlogs.lock().for_tenant(tenant);
        let site_labels = sites.labels(tenant);
        let has_site_label = |alert: &Alert| site_labels.iter().any(|name| alert.labels.get(name).is_some());
        let is_waiting = |alert: &Alert| alert.keep_firing_since.is_some() && alert.held_because.is_some();
        let has_site_alerts = firing.iter().copied().any(has_site_label);
        let has_waiting = firing.iter().any(|alert| is_waiting(alert) && has_site_label(alert));
        let last = sites.last_survey(tenant);
        let is_restored =
            |alert: &&Alert| alert.active_at < self.started_at && has_site_label(alert) && !last.is_own(&alert.labels);
        let restored = Vec::from_iter(firing.iter().copied().filter(is_restored));
        let was_held = |alert: &Alert| alert.keep_firing_since.is_some_and(|since| since < self.started_at);
        if restored.iter().any(|alert| !sites.remembers_pushes(alert.active_at.to_ms()) || was_held(alert)) {
            sites.assume_pushes(tenant);
        }
        if has_waiting || backlog == Some(SenderBacklog::Possible) {
            sites.survey(tenant, Freshness::Newest).await;
        } else if has_site_alerts {
            sites.survey(tenant, Freshness::Usual).await;
        }
        let complete = sites.complete_survey(tenant);
        let unread_site_labels = if complete.is_none() && !restored.is_empty() { site_labels } else { Vec::new() };
        let survey = complete.unwrap_or(last);
        let only_scrapes = survey.has_own_targets() && survey.sites().is_empty();
        let has_backlog = backlog.is_some_and(|backlog| backlog == SenderBacklog::Expected || !only_scrapes);
        let file = self.tenants.current();
        SenderHolds {
            survey,
            unread_site_labels,
            has_backlog,
            holds_absent: has_backlog && self.senders.backlogs.lock().holds_absent(tenant, times.at),
            failover_timeout: file.tenants.get(tenant).and_then(|of| Some(of.ha_pairs.as_ref()?.failover_timeout)),
            ..times
        }
    }
}

/// Polls a second time if the process was suspended during the first. Its calls then time out although the receivers
/// have responded, which would hold alerts as if the receivers were lost.
async fn repeat_if_suspended<F: Future>(poll: impl Fn() -> F) -> F::Output {
    let began = Instant::now();
    let first = poll().await;
    if began.elapsed() < SUSPENDED_POLL_MIN { first } else { poll().await }
}

#[cfg(test)]
mod tests;
