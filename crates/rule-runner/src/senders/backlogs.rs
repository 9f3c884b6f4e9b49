//! Notices when Narthex has held up the senders of a tenant, and when they have delivered their backlog.

use std::collections::{BTreeSet, HashMap};

use cluster::NodeId;
use model::{DurationMs, TenantId};
use rules::TimeNs;
use sender_stats::{ReceiverFetchError, TenantWrites, WriteReport};

use super::announcement::ANNOUNCE_AFTER;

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
    peak: DurationMs,
    low_since_peak: DurationMs,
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

    /// Records that Narthex accepted no writes until `now`.
    pub(crate) fn record_stop(&mut self, tenant: &TenantId, now: TimeNs) {
        let outage = self.begin(tenant, now);
        outage.first_minute_from = now;
        outage.down_at = Some(now);
        outage.awaits_receiver = true;
    }

    /// Records that the storage takes no samples of a tenant.
    pub(crate) fn record_failed_write(&mut self, tenant: &TenantId, now: TimeNs) {
        if self.receivers.contains_key(tenant) || self.outages.contains_key(tenant) {
            self.record_stop(tenant, now);
        }
    }

    pub(crate) fn record_lost_quorum(&mut self, is_held_up: impl Fn(&TenantId) -> bool, now: TimeNs) {
        let tenants = self.receivers.keys().chain(self.outages.keys());
        for tenant in BTreeSet::from_iter(tenants.filter(|tenant| is_held_up(tenant)).cloned()) {
            self.record_stop(&tenant, now);
        }
    }

    /// `reports` are those of all receivers, and were requested at `now`.
    pub(crate) fn observe(&mut self, reports: &Reports, now: TimeNs) {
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
        self.outages.retain(|tenant, outage| outage.goes_on(tenant, reports, now));
        self.recovering_at.retain(|_, at| *at <= now && !now.is_past(*at, ANNOUNCE_AFTER));
        let recovering = self.outages.iter().filter(|(_, outage)| outage.is_recovering(now));
        self.recovering_at.extend(recovering.map(|(tenant, _)| (tenant.clone(), now)));
    }

    fn begin(&mut self, tenant: &TenantId, now: TimeNs) -> &mut SenderOutage {
        let is_known = self.receivers.contains_key(tenant) || self.for_tenant(tenant) == Some(SenderBacklog::Expected);
        let backlog = if is_known { SenderBacklog::Expected } else { SenderBacklog::Possible };
        // The loss of another receiver does not renew the first minute.
        let new = || SenderOutage { first_minute_from: now, ..SenderOutage::default() };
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

    fn goes_on(&mut self, tenant: &TenantId, reports: &Reports, now: TimeNs) -> bool {
        // The clock may have been set back.
        self.since = self.since.min(now);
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
        let timeout = match self.lags {
            None => QUIET_MAX,
            // The first write may be that of a sender that was not held up.
            Some(lags) if lags.peak <= USUAL_LAG => USUAL_LAG,
            Some(_) => PROGRESS_TIMEOUT,
        };
        !now.is_past(self.changed_at, timeout) && !now.is_past(self.since, OUTAGE_MAX)
    }

    fn record_lag(&mut self, lag: DurationMs, now: TimeNs) {
        self.backlog = SenderBacklog::Expected;
        let lag = lag.max(USUAL_LAG);
        if self.lags.is_none_or(|lags| lags.low_since_peak.0 - lag.0 >= PROGRESS_MIN.0) {
            self.changed_at = now;
            self.shrank_at = self.lags.map(|_| now).or(self.shrank_at);
            self.lags = Some(Lags { peak: self.lags.map_or(lag, |lags| lags.peak), low_since_peak: lag });
        } else if self.lags.is_some_and(|lags| lag > lags.peak) {
            self.lags = Some(Lags { peak: lag, low_since_peak: lag });
        }
    }

    fn lacks_receivers(&self, reports: &Reports) -> bool {
        let up = nodes_up(reports);
        up.is_empty() || self.lost_nodes.iter().any(|node| !up.contains(node))
    }
}

fn nodes_up(reports: &Reports) -> BTreeSet<&NodeId> {
    let up = reports.iter().filter(|(_, report)| matches!(report, Ok(_) | Err(ReceiverFetchError::OldVersion)));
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
        backlogs.observe(&named([writing(0, 1), unused()]), TimeNs(0));
        cause(&mut backlogs);
        let has_ended = |second: &i64| {
            backlogs.observe(&named(responses(*second)), TimeNs(0) + DurationMs::secs(*second));
            assert_eq!(backlogs.for_tenant(&TenantId::new("other").unwrap()), None);
            is_reached(&backlogs, TimeNs(0) + DurationMs::secs(*second))
        };
        (1..4000).find(has_ended).unwrap()
    }

    #[test]
    fn absent_waits_for_a_minute_and_while_a_backlog_shrinks() {
        let down = || Err(ReceiverFetchError::Down);
        let fires = |backlogs: &Backlogs, now| !backlogs.holds_absent(&TenantId::anonymous(), now);
        let stop = |backlogs: &mut Backlogs| backlogs.record_stop(&TenantId::anonymous(), TimeNs(0));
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
            backlogs.observe(&[(node("a"), writing(0, 1)), (node("b"), other.clone())], TimeNs(0));
            backlogs.observe(&[(node("b"), other)], TimeNs(0) + DurationMs::secs(2));
            assert_eq!(backlogs.for_tenant(&TenantId::anonymous()), expected);
        }
    }

    #[test]
    fn an_outage_lasts_while_the_lag_shrinks() {
        let check = |lag: fn(i64) -> i64, expected: i64| {
            let stop = |backlogs: &mut Backlogs| backlogs.record_stop(&TenantId::anonymous(), TimeNs(0));
            assert_eq!(end(stop, |s| [writing(0, lag(s)), unused()]), expected);
        };
        check(|s| (1210 - 10 * s).max(s % 7), 150);
        check(|s| if s < 5 { 1 } else { (1210 - 10 * s).max(1) }, 150);
        check(|s| 10_000 - s, 1800);
        check(|_| 600, 31);
        check(|s| 600 + s, 31);
        check(|s| 600 * (s % 2), 32);
    }

    #[test]
    fn writes_from_before_the_loss_of_a_quorum_end_no_outage() {
        assert_eq!(end(|backlogs| backlogs.record_lost_quorum(|_| true, TimeNs(0)), |s| [writing(s, 1), unused()]), 60);
    }
}
