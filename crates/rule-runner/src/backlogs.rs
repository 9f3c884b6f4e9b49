//! Notices when Narthex has held up the senders of a tenant, and when they have delivered their backlog.
//!
//! An outage of senders begins when Narthex was down, when a write is rejected because the storage is unavailable, or
//! when a receiver fails and writes then arrive at no other. Evaluations wait for its backlog, and it holds alerts.

use std::collections::{BTreeSet, HashMap};
use std::time::Duration;

use cluster::NodeId;
use model::{DurationMs, TenantId};
use rules::{GroupDefinition, TimeNs};
use sender_stats::{ReceiverFetchError, Receivers, TenantWrites, WriteReport};
use tenants::TenantsFile;
use tokio::time::Instant;

use crate::holds::ANNOUNCE_AFTER;
use crate::runner::RunnerShared;

const POLL_INTERVAL: DurationMs = DurationMs::secs(2);
/// A call to a receiver times out after two seconds, so a poll that takes this long shows that the process was suspended.
const SUSPENDED_POLL_MIN: Duration = Duration::from_millis(2500);
/// A poll finds each rejected write within this time.
const REJECTION_AGE_MAX: DurationMs = DurationMs::secs(6);
/// If the cluster finds a receiver alive this long after it stopped responding, only the link to it is broken.
const LINK_BROKEN_AFTER: DurationMs = DurationMs::secs(20);
/// Evaluations wait this long for the first write, and then as long for the backlog.
pub(crate) const SENDER_WAIT_MAX: DurationMs = DurationMs::mins(1);
/// The loss of a node concerns the tenants that have written to it within this time.
const RECENT: DurationMs = DurationMs::mins(2);
const OUTAGE_MAX: DurationMs = DurationMs::mins(30);
/// How long receivers that are up wait for the first write. Senders retry more often.
const QUIET_MAX: DurationMs = DurationMs::mins(1);
/// Healthy senders lag by less.
const USUAL_LAG: DurationMs = DurationMs::secs(10);
/// The lag has to shrink by this much within `PROGRESS_TIMEOUT`.
const PROGRESS_MIN: DurationMs = DurationMs::secs(2);
const PROGRESS_TIMEOUT: DurationMs = DurationMs::secs(30);

type Reports = [(NodeId, Result<WriteReport, ReceiverFetchError>)];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum SenderBacklog {
    /// Narthex was down, and does not know whether the tenant has senders.
    #[default]
    Possible,
    Expected,
}

/// The backlog state of all tenants. Its size is bounded by the numbers of tenants and nodes.
#[derive(Default)]
pub(crate) struct Backlogs {
    /// The tenants in the last reports, each with the nodes that have recently received its writes.
    receivers: HashMap<TenantId, BTreeSet<NodeId>>,
    outages: HashMap<TenantId, SenderOutage>,
    /// When each tenant was last [recovering](Backlogs::is_recovering), for as long as that delays an announcement.
    recovering_at: HashMap<TenantId, TimeNs>,
}

#[derive(Default)]
struct SenderOutage {
    /// When senders were last known to be held up.
    since: TimeNs,
    /// When the outage was noticed.
    began_at: TimeNs,
    /// The query time from which samples may be missing.
    missing_from: TimeNs,
    /// When the first write arrived after `began_at`.
    resumed_at: Option<TimeNs>,
    /// The start of the minute in which `absent` waits.
    first_minute_from: TimeNs,
    /// When Narthex was last down or could not store samples. `None` if it has only lost receivers.
    down_at: Option<TimeNs>,
    /// Whether no receiver has been up since `down_at`.
    awaits_receiver: bool,
    shrank_at: Option<TimeNs>,
    backlog: SenderBacklog,
    lost_nodes: BTreeSet<NodeId>,
    /// When a receiver was last down, the first write arrived, or the lag last shrank.
    changed_at: TimeNs,
    /// `None` before the first write.
    lags: Option<Lags>,
}

/// The lags of a tenant's writes. Only a new low is progress, so a lag that goes up and down prolongs no outage.
#[derive(Clone, Copy)]
struct Lags {
    first_at: TimeNs,
    peak: DurationMs,
    low_since_peak: DurationMs,
}

impl Lags {
    /// The first writes may be those of a sender that was not held up.
    fn is_drained(self, now: TimeNs) -> bool {
        self.low_since_peak <= USUAL_LAG && now.is_past(self.first_at, USUAL_LAG)
    }
}

impl RunnerShared {
    /// Follows the nodes that receive writes. It never ends.
    pub(crate) async fn watch_receivers(&self, receivers: &Receivers) {
        let is_alive = |node: &NodeId| self.control_plane.get().is_some_and(|view| view.is_alive(node));
        loop {
            let (requested_at, mut reports) =
                repeat_if_suspended(|| async { (self.now(), receivers.reports().await) }).await;
            let file = self.tenants.current();
            for report in reports.iter_mut().filter_map(|(_, report)| report.as_mut().ok()) {
                add_writes_of_routers(report, &file);
            }
            self.backlogs.lock().observe(&reports, &is_alive, requested_at);
            tokio::time::sleep(POLL_INTERVAL.to_std()).await;
        }
    }

    /// Records that Narthex accepted no writes from `since` until now, for the tenants that a group reads or writes.
    pub(crate) fn record_stop(&self, group: &GroupDefinition, since: TimeNs) {
        let recorders = self.recorders();
        let read = group.rules.iter().flat_map(|rule| recorders.sender_tenants(group, rule));
        for tenant in BTreeSet::from_iter(read.chain([group.tenant.clone()])) {
            self.backlogs.lock().record_stop(&tenant, since, self.now());
        }
    }
}

/// Counts the writes of a routing sender as those of each team. A team's samples may be anywhere in its backlog.
fn add_writes_of_routers(report: &mut WriteReport, file: &TenantsFile) {
    for team in file.routing.teams() {
        for router in file.routers_of(team) {
            let Some(routed) = report.get(router).cloned() else { continue };
            let writes = report.entry(team.clone()).or_insert_with(|| routed.clone());
            writes.idle = writes.idle.min(routed.idle);
            writes.lag = writes.lag.max(routed.lag);
            writes.unavailable_age = writes.unavailable_age.into_iter().chain(routed.unavailable_age).min();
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

impl Backlogs {
    pub(crate) fn for_tenant(&self, tenant: &TenantId) -> Option<SenderBacklog> {
        self.outages.get(tenant).map(|outage| outage.backlog)
    }

    /// Whether alerts on absent series wait: in the first minute of an outage, and while its backlog shrinks.
    pub(crate) fn holds_absent(&self, tenant: &TenantId, now: TimeNs) -> bool {
        self.outages
            .get(tenant)
            .is_some_and(|outage| outage.is_draining(now) || !now.is_past(outage.first_minute_from, QUIET_MAX))
    }

    /// Whether senders drain a backlog that Narthex has caused, or have had no time to begin after its downtime.
    pub(crate) fn is_recovering(&self, tenant: &TenantId, now: TimeNs) -> bool {
        self.outages.get(tenant).is_some_and(|outage| outage.is_recovering(now))
    }

    pub(crate) fn recovering_at(&self, tenant: &TenantId) -> Option<TimeNs> {
        self.recovering_at.get(tenant).copied()
    }

    /// Whether a query at `query_time` should wait for the tenant's senders. With `has_just_recovered`, it waits for
    /// their first write however old the outage is.
    pub(crate) fn delays(&self, tenant: &TenantId, query_time: TimeNs, has_just_recovered: bool, now: TimeNs) -> bool {
        let Some(outage) = self.outages.get(tenant).filter(|outage| query_time >= outage.missing_from) else {
            return false;
        };
        let Some(resumed_at) = outage.resumed_at else {
            return has_just_recovered || !now.is_past(outage.began_at, SENDER_WAIT_MAX);
        };
        let is_drained = outage.lags.is_some_and(|lags| lags.is_drained(now - POLL_INTERVAL));
        !is_drained && !now.is_past(resumed_at, SENDER_WAIT_MAX)
    }

    /// Whether senders have lost their receivers, and no load balancer has moved them. That can last for long.
    pub(crate) fn has_stranded_senders(&self, tenant: &TenantId, now: TimeNs) -> bool {
        self.outages.get(tenant).is_some_and(|outage| {
            outage.down_at.is_none() && outage.lags.is_none() && now.is_past(outage.began_at, USUAL_LAG)
        })
    }

    /// Records that Narthex accepted no writes from `since` until `now`.
    pub(crate) fn record_stop(&mut self, tenant: &TenantId, since: TimeNs, now: TimeNs) {
        let outage = self.begin(tenant, now);
        outage.missing_from = outage.missing_from.min(since - USUAL_LAG);
        outage.first_minute_from = now;
        outage.down_at = Some(now);
        outage.awaits_receiver = true;
    }

    /// `reports` are those of all receivers, and were requested at `now`. `is_alive` is the cluster's view of a node.
    pub(crate) fn observe(&mut self, reports: &Reports, is_alive: &dyn Fn(&NodeId) -> bool, now: TimeNs) {
        // A node that has restarted no longer lists the tenant.
        let lists = |node: &NodeId, tenant: &TenantId| writes_of(reports, tenant).any(|(id, _)| id == node);
        for (tenant, nodes) in self.receivers.clone() {
            let has_receiver = writes_of(reports, &tenant).any(|(_, writes)| writes.idle < RECENT);
            for node in nodes.into_iter().filter(|node| !lists(node, &tenant)) {
                // A node that shuts down gracefully leaves the cluster map, and a load balancer moves its senders.
                let is_handed_over = has_receiver && reports.iter().all(|(id, _)| *id != node);
                if !is_handed_over {
                    self.begin(&tenant, now).lost_nodes.insert(node);
                }
            }
        }
        self.receivers.clear();
        for (node, report) in reports {
            for (tenant, writes) in report.iter().flatten() {
                let nodes = self.receivers.entry(tenant.clone()).or_default();
                if writes.idle < RECENT {
                    nodes.insert(node.clone());
                }
            }
        }
        for (tenant, writes) in reports.iter().flat_map(|(_, report)| report.iter().flatten()) {
            let Some(age) = writes.unavailable_age.filter(|age| *age < REJECTION_AGE_MAX.min(writes.idle)) else {
                continue;
            };
            // Then the storage has a quorum, and only this receiver is cut off from it.
            let is_accepting = |writes: &TenantWrites| {
                writes.idle < USUAL_LAG && writes.unavailable_age.is_none_or(|age| age >= REJECTION_AGE_MAX)
            };
            if writes_of(reports, tenant).any(|(_, writes)| is_accepting(writes)) {
                continue;
            }
            self.record_stop(tenant, now - writes.idle.min(SENDER_WAIT_MAX), now - age);
            // An earlier write was not the end of the outage.
            if writes_of(reports, tenant).all(|(_, writes)| writes.idle >= SENDER_WAIT_MAX)
                && let Some(outage) = self.outages.get_mut(tenant)
            {
                outage.resumed_at = None;
            }
        }
        self.outages.retain(|tenant, outage| {
            outage.update(tenant, reports, now);
            !outage.has_ended(now) && !outage.is_waited_out(now) && !outage.is_refuted(reports, is_alive, now)
        });
        self.recovering_at.retain(|_, at| *at <= now && !now.is_past(*at, ANNOUNCE_AFTER));
        let recovering = self.outages.iter().filter(|(_, outage)| outage.is_recovering(now));
        self.recovering_at.extend(recovering.map(|(tenant, _)| (tenant.clone(), now)));
    }

    fn begin(&mut self, tenant: &TenantId, now: TimeNs) -> &mut SenderOutage {
        let is_known = self.receivers.contains_key(tenant) || self.for_tenant(tenant) == Some(SenderBacklog::Expected);
        let backlog = if is_known { SenderBacklog::Expected } else { SenderBacklog::Possible };
        // The loss of another receiver does not renew the first minute.
        let new = || SenderOutage {
            began_at: now,
            missing_from: now - USUAL_LAG - USUAL_LAG,
            first_minute_from: now,
            ..SenderOutage::default()
        };
        let before = self.outages.remove(tenant).unwrap_or_else(new);
        let outage = SenderOutage { since: now, backlog, changed_at: now, lags: None, ..before };
        self.outages.entry(tenant.clone()).or_insert(outage)
    }
}

impl SenderOutage {
    fn is_draining(&self, now: TimeNs) -> bool {
        self.shrank_at.is_some_and(|at| !now.is_past(at, PROGRESS_TIMEOUT))
    }

    fn is_recovering(&self, now: TimeNs) -> bool {
        self.is_draining(now) || self.down_at.is_some_and(|at| !now.is_past(at, QUIET_MAX))
    }

    fn update(&mut self, tenant: &TenantId, reports: &Reports, now: TimeNs) {
        // The clock may have been set back.
        self.since = self.since.min(now);
        self.began_at = self.began_at.min(now);
        self.resumed_at = self.resumed_at.min(Some(now));
        self.changed_at = self.changed_at.min(now);
        self.down_at = self.down_at.min(Some(now));
        self.shrank_at = self.shrank_at.min(Some(now));
        self.first_minute_from = if self.awaits_receiver { now } else { self.first_minute_from.min(now) };
        self.awaits_receiver &= nodes_up(reports).is_empty();
        let arrived = writes_of(reports, tenant).filter(|(_, writes)| now - writes.idle > self.since);
        match arrived.map(|(_, writes)| writes.lag.unwrap_or_default()).max() {
            Some(lag) => self.record_lag(lag, now),
            None if self.lacks_receivers(reports) => self.changed_at = now,
            None => {}
        }
    }

    /// Whether the loss of receivers has held up no sender: writes soon arrived elsewhere, or only this ruler cannot
    /// reach those receivers.
    fn is_refuted(&self, reports: &Reports, is_alive: &dyn Fn(&NodeId) -> bool, now: TimeNs) -> bool {
        let has_moved_on = self.resumed_at.is_some_and(|at| !at.is_past(self.began_at, USUAL_LAG));
        let is_only_unreachable = |node: &NodeId| !nodes_up(reports).contains(node) && is_alive(node);
        let is_link_broken =
            now.is_past(self.since, LINK_BROKEN_AFTER) && self.lost_nodes.iter().all(is_only_unreachable);
        self.down_at.is_none() && (has_moved_on || is_link_broken)
    }

    /// Whether the backlog has arrived while evaluations waited, so that no result lacks it.
    fn is_waited_out(&self, now: TimeNs) -> bool {
        let Some((resumed_at, lags)) = self.resumed_at.zip(self.lags) else { return false };
        let has_waited = !resumed_at.is_past(self.missing_from + USUAL_LAG + USUAL_LAG, SENDER_WAIT_MAX)
            && !now.is_past(resumed_at, SENDER_WAIT_MAX);
        // Not every tenant waits for stranded senders, so a long loss of receivers leaves holes in recorded series.
        let was_stranded = self.down_at.is_none() && resumed_at.is_past(self.began_at, PROGRESS_TIMEOUT);
        has_waited && !was_stranded && lags.is_drained(now)
    }

    fn has_ended(&self, now: TimeNs) -> bool {
        let timeout = match self.lags {
            None => QUIET_MAX,
            // The first write may be that of a sender that was not held up.
            Some(lags) if lags.peak <= USUAL_LAG => USUAL_LAG,
            Some(_) => PROGRESS_TIMEOUT,
        };
        now.is_past(self.changed_at, timeout) || now.is_past(self.since, OUTAGE_MAX)
    }

    fn record_lag(&mut self, lag: DurationMs, now: TimeNs) {
        self.backlog = SenderBacklog::Expected;
        self.resumed_at.get_or_insert(now);
        let lag = lag.max(USUAL_LAG);
        match &mut self.lags {
            None => {
                self.changed_at = now;
                self.lags = Some(Lags { first_at: now, peak: lag, low_since_peak: lag });
            }
            Some(lags) if lags.low_since_peak.0 - lag.0 >= PROGRESS_MIN.0 => {
                self.changed_at = now;
                self.shrank_at = Some(now);
                lags.low_since_peak = lag;
            }
            Some(lags) if lag > lags.peak => *lags = Lags { peak: lag, low_since_peak: lag, ..*lags },
            Some(_) => {}
        }
    }

    fn lacks_receivers(&self, reports: &Reports) -> bool {
        let up = nodes_up(reports);
        up.is_empty() || self.lost_nodes.iter().any(|node| !up.contains(node))
    }
}

fn nodes_up(reports: &Reports) -> BTreeSet<&NodeId> {
    let up = reports.iter().filter(|(_, report)| report.is_ok());
    up.map(|(node, _)| node).collect()
}

fn writes_of<'a>(reports: &'a Reports, tenant: &'a TenantId) -> impl Iterator<Item = (&'a NodeId, &'a TenantWrites)> {
    reports.iter().filter_map(|(node, report)| Some((node, report.as_ref().ok()?.get(tenant)?)))
}

#[cfg(test)]
mod tests {
    use super::*;

    type ReportResult = Result<WriteReport, ReceiverFetchError>;

    fn writing(idle: i64, lag: i64) -> ReportResult {
        let writes =
            TenantWrites { idle: DurationMs::secs(idle), lag: Some(DurationMs::secs(lag)), ..Default::default() };
        Ok([(TenantId::anonymous(), writes)].into())
    }

    fn unused() -> ReportResult {
        Ok(WriteReport::new())
    }

    /// The first second without an outage, if two nodes give these responses from second 1 on. Before, the first got
    /// writes.
    fn end(cause: impl Fn(&mut Backlogs), responses: impl Fn(i64) -> [ReportResult; 2]) -> i64 {
        first_second(cause, responses, |backlogs, _| backlogs.for_tenant(&TenantId::anonymous()).is_none())
    }

    fn first_second(
        cause: impl Fn(&mut Backlogs),
        responses: impl Fn(i64) -> [ReportResult; 2],
        is_reached: impl Fn(&Backlogs, TimeNs) -> bool,
    ) -> i64 {
        let named = |responses: [ReportResult; 2]| {
            Vec::from_iter(["a", "b"].map(|name| NodeId::new(name).unwrap()).into_iter().zip(responses))
        };
        let mut backlogs = Backlogs::default();
        backlogs.observe(&named([writing(0, 1), unused()]), &|_| false, TimeNs(0));
        cause(&mut backlogs);
        let has_ended = |second: &i64| {
            backlogs.observe(&named(responses(*second)), &|_| false, TimeNs(0) + DurationMs::secs(*second));
            assert_eq!(backlogs.for_tenant(&TenantId::new("other").unwrap()), None);
            is_reached(&backlogs, TimeNs(0) + DurationMs::secs(*second))
        };
        (1..4000).find(has_ended).unwrap()
    }

    #[test]
    fn a_team_has_the_outage_of_its_router_although_none_of_its_samples_has_arrived() {
        let token = format!("{{sha256: '{}', rights: [write], route_by: namespace}}", "0".repeat(64));
        let text =
            format!("enabled: true\ntenants: {{anonymous: {{tokens: [{token}]}}, a: {{route_values: [x]}}, b: {{}}}}");
        let file = config::tenants::parse_tenants(&text, "").unwrap();
        let mut backlogs = Backlogs::default();
        for (second, mut report) in [(0, writing(0, 1)), (2, Err(ReceiverFetchError::Down))] {
            report.iter_mut().for_each(|report| add_writes_of_routers(report, &file));
            backlogs.observe(&[(NodeId::new("n").unwrap(), report)], &|_| false, TimeNs(0) + DurationMs::secs(second));
        }
        let found = ["a", "b"].map(|name| backlogs.for_tenant(&TenantId::new(name).unwrap()));
        assert_eq!(found, [Some(SenderBacklog::Expected), None]);
    }

    #[test]
    fn absent_waits_for_a_minute_and_while_a_backlog_shrinks() {
        let down = || Err(ReceiverFetchError::Down);
        let fires = |backlogs: &Backlogs, now| !backlogs.holds_absent(&TenantId::anonymous(), now);
        let stop = |backlogs: &mut Backlogs| backlogs.record_stop(&TenantId::anonymous(), TimeNs(0), TimeNs(0));
        assert_eq!(first_second(|_| (), |_| [down(), unused()], fires), 61);
        assert_eq!(first_second(|_| (), |_| [down(), down()], fires), 61);
        assert_eq!(
            first_second(|_| (), |s| [if s % 20 < 15 { down() } else { writing(0, 1) }, unused()], fires),
            61,
            "crash loop"
        );
        assert_eq!(first_second(stop, |s| [down(), if s < 100 { down() } else { unused() }], fires), 160);
        assert_eq!(first_second(stop, |s| [writing(0, (1210 - 10 * s).max(1)), unused()], fires), 150);
    }

    #[test]
    fn the_loss_of_a_receiver_is_an_outage_until_writes_arrive_anywhere() {
        let down = || Err(ReceiverFetchError::Down);
        assert_eq!(end(|_| (), |_| [down(), unused()]), 1801);
        assert_eq!(end(|_| (), |s| [down(), if s < 100 { unused() } else { writing(0, 1) }]), 110);
        assert_eq!(end(|_| (), |s| [if s <= 100 { down() } else { unused() }, unused()]), 160, "nobody writes");
        assert_eq!(end(|_| (), |_| [writing(0, 1), down()]), 1, "the tenant did not use that node");
        assert_eq!(end(|_| (), |s| [writing(0, 600 + s), unused()]), 1, "throttling is no outage");
    }

    #[test]
    fn an_orderly_stop_is_an_outage_only_for_a_tenant_without_another_receiver() {
        let node = |name| NodeId::new(name).unwrap();
        for (other, expected) in [(writing(0, 1), None), (unused(), Some(SenderBacklog::Expected))] {
            let mut backlogs = Backlogs::default();
            backlogs.observe(&[(node("a"), writing(0, 1)), (node("b"), other.clone())], &|_| false, TimeNs(0));
            backlogs.observe(&[(node("b"), other)], &|_| false, TimeNs(0) + DurationMs::secs(2));
            assert_eq!(backlogs.for_tenant(&TenantId::anonymous()), expected);
        }
    }

    #[test]
    fn an_outage_lasts_while_the_lag_shrinks() {
        let check = |lag: fn(i64) -> i64, expected: i64| {
            let stop = |backlogs: &mut Backlogs| backlogs.record_stop(&TenantId::anonymous(), TimeNs(0), TimeNs(0));
            assert_eq!(end(stop, |s| [writing(0, lag(s)), unused()]), expected);
        };
        check(|s| (1210 - 10 * s).max(s % 7), 150);
        check(|s| if s < 5 { 1 } else { (1210 - 10 * s).max(1) }, 150);
        check(|s| 10_000 - s, 1800);
        check(|_| 600, 31);
        check(|s| 600 + s, 31);
        check(|s| 600 * (s % 2), 11);
    }

    #[test]
    fn a_backlog_that_evaluations_have_waited_for_holds_no_alert_afterwards() {
        let responses = |until| {
            move |s| [if s < until { rejecting(s, until) } else { writing(0, (2 * until - s).max(1)) }, unused()]
        };
        assert_eq!(end(|_| (), responses(40)), 70, "when the lag is usual again");
        assert_eq!(end(|_| (), responses(100)), 220, "recording rules have run without it, and need an evaluation");
    }

    /// The report of a node that has stored no write since second 0, and has rejected them until second `until`.
    fn rejecting(second: i64, until: i64) -> ReportResult {
        let mut report = writing(second, 1)?;
        report.values_mut().for_each(|writes| writes.unavailable_age = Some(DurationMs::secs((second - until).max(0))));
        Ok(report)
    }

    #[test]
    fn rejected_writes_are_an_outage_that_earlier_writes_do_not_end() {
        assert_eq!(end(|_| (), |s| [rejecting(s, 100), unused()]), 160);
    }

    #[test]
    fn rejections_are_no_outage_while_writes_are_stored() {
        assert_eq!(end(|_| (), |s| [rejecting(s, 4000), writing(3, 1)]), 1, "one receiver is cut off");
        let overloaded = || {
            let mut report = writing(0, 1)?;
            report.values_mut().for_each(|writes| writes.unavailable_age = Some(DurationMs::secs(1)));
            Ok(report)
        };
        assert_eq!(end(|_| (), |_| [overloaded(), unused()]), 1);
    }

    #[test]
    fn a_write_early_in_a_long_outage_does_not_use_up_the_wait_for_its_backlog() {
        let responses = |s: i64| match s {
            ..5 => [rejecting(s, 4000), unused()],
            5 => [writing(0, 1), unused()],
            6..200 => [rejecting(s - 5, 4000), unused()],
            _ => [writing(0, 10_000 - 10 * s), unused()],
        };
        let runs = |backlogs: &Backlogs, now: TimeNs| {
            now.to_secs() >= 200 && !backlogs.delays(&TenantId::anonymous(), now, false, now)
        };
        assert_eq!(first_second(|_| (), responses, runs), 260);
    }

    #[test]
    fn the_outage_of_a_flapping_receiver_ends_with_the_next_write_elsewhere() {
        let flapping = |s: i64| if s % 20 < 15 { Err(ReceiverFetchError::Down) } else { writing(0, 1) };
        let has_outage = |backlogs: &Backlogs, now: TimeNs| {
            let is_just_lost = now.to_secs() == 1 || now.to_secs() % 20 == 0;
            backlogs.for_tenant(&TenantId::anonymous()).is_some() && !is_just_lost || now.to_secs() == 300
        };
        assert_eq!(first_second(|_| (), |s| [flapping(s), writing(0, 1)], has_outage), 300);
    }

    #[test]
    fn senders_are_stranded_ten_seconds_after_the_loss_of_their_receiver() {
        let is_stranded = |backlogs: &Backlogs, now| backlogs.has_stranded_senders(&TenantId::anonymous(), now);
        assert_eq!(first_second(|_| (), |_| [Err(ReceiverFetchError::Down), unused()], is_stranded), 11);
    }

    #[test]
    fn a_broken_link_to_a_receiver_is_no_outage() {
        let node = NodeId::new("a").unwrap();
        for (is_alive, expected) in [(true, None), (false, Some(SenderBacklog::Expected))] {
            let mut backlogs = Backlogs::default();
            backlogs.observe(&[(node.clone(), writing(0, 1))], &|_| is_alive, TimeNs(0));
            for second in [2, 22] {
                let reports = [(node.clone(), Err(ReceiverFetchError::Failed(String::new())))];
                backlogs.observe(&reports, &|_| is_alive, TimeNs(0) + DurationMs::secs(second));
            }
            assert_eq!(backlogs.for_tenant(&TenantId::anonymous()), expected);
        }
    }

    #[test]
    fn evaluations_wait_until_the_backlog_is_drained_and_for_at_most_a_minute_of_it() {
        let stop = |backlogs: &mut Backlogs| backlogs.record_stop(&TenantId::anonymous(), TimeNs(0), TimeNs(0));
        let runs = |backlogs: &Backlogs, now| !backlogs.delays(&TenantId::anonymous(), now, false, now);
        let arriving =
            |from, lag: fn(i64) -> i64| move |s| [if s < from { unused() } else { writing(0, lag(s)) }, unused()];
        assert_eq!(first_second(stop, arriving(12, |s| if s < 25 { 50 } else { 1 }), runs), 25);
        assert_eq!(first_second(stop, arriving(12, |s| 10_000 - 10 * s), runs), 72);
        assert_eq!(first_second(stop, arriving(4000, |_| 1), runs), 60);
        let before_the_stop = TimeNs(0) - DurationMs::mins(1);
        let runs = |backlogs: &Backlogs, now| !backlogs.delays(&TenantId::anonymous(), before_the_stop, false, now);
        assert_eq!(first_second(stop, arriving(12, |_| 1), runs), 1, "a query offset");
    }

    #[tokio::test(start_paused = true)]
    async fn a_poll_during_which_the_process_was_suspended_is_repeated_once() {
        // A poll that only times out counts, because its receiver may be lost.
        for (seconds, expected) in [(0, 1), (2, 1), (3, 2), (10, 2)] {
            let polls = std::cell::Cell::new(0);
            let poll = || async {
                polls.set(polls.get() + 1);
                tokio::time::advance(std::time::Duration::from_secs(seconds)).await;
                polls.get()
            };
            assert_eq!(repeat_if_suspended(poll).await, expected, "{seconds} s");
        }
    }
}
