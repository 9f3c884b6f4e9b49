//! Decides which alerts wait for their senders.

use std::sync::Arc;

use model::{DurationMs, Labels, LabelsBuilder, MatchOp, TenantId, TimestampMs};
use promql::ast::{Expr, ExprKind, VectorSelector};
use rules::{Alert, GroupDefinition, TimeNs};
use sites::{ALLOWED_LAG_MAX, Freshness, Site, SiteState, SiteSurvey, Sites};

use super::gaps::SETTLING_TIME;
use crate::backlogs::SenderBacklog;
use crate::runner::RunnerShared;

/// A gap in a site's scrapes holds alerts for this many times its length, because it stays in the windows of rules.
const GAP_SETTLING_FACTOR: i64 = 6;
/// Beside its timeout, a failover takes a scrape and a batch of the standby, and the pause. A timeout covers the first
/// two, unless it is very short.
const FAILOVER_EXTRA_MIN: DurationMs = DurationMs::secs(15);
/// The queues of a sender end their backoff at different times, by default within this time.
const BACKOFF: DurationMs = DurationMs::secs(5);

const BACKLOG: &str = "Narthex did not take writes for a while, and senders may still have a backlog.";
const FAILOVER: &str = "The owner of an HA pair is behind, and its standby may be taking over.";
const UNREAD: &str = "This ruler has not been able to read the sites since it started.";

/// What one evaluation of a group knows about the senders of one tenant.
#[derive(Clone, Debug, Default)]
pub(super) struct SenderHolds {
    pub(super) survey: Arc<SiteSurvey>,
    /// The site labels, while restored alerts wait for the first read of `up`. Otherwise empty.
    pub(super) unread_site_labels: Vec<String>,
    pub(super) at: TimeNs,
    pub(super) query_offset: DurationMs,
    pub(super) interval: DurationMs,
    /// The shortest range or lookback of the rule. `None` if sites do not hold its alerts.
    pub(super) window: Option<DurationMs>,
    pub(super) has_backlog: bool,
    pub(super) holds_absent: bool,
    /// `None` without HA pairs.
    pub(super) failover_timeout: Option<DurationMs>,
}

/// Why an alert is held.
#[derive(Clone, Copy)]
pub(super) enum Cause<'a> {
    /// None of the alert's sites confirms the resolution. This one is the least overdue.
    Site(&'a Site),
    Other(&'static str),
}

impl SenderHolds {
    /// Reads the state of a tenant's senders. `firing` are the alerts of `group` that may come from this tenant.
    pub(super) async fn read(
        shared: &RunnerShared,
        sites: &Sites,
        tenant: &TenantId,
        group: &GroupDefinition,
        firing: Vec<&Alert>,
        at: TimeNs,
    ) -> SenderHolds {
        let backlog = shared.backlogs.lock().for_tenant(tenant);
        let site_labels = sites.labels(tenant);
        let has_site_label = |alert: &Alert| site_labels.iter().any(|name| alert.labels.get(name).is_some());
        let is_waiting = |alert: &Alert| alert.keep_firing_since.is_some() && alert.held_because.is_some();
        let has_site_alerts = firing.iter().copied().any(has_site_label);
        let has_waiting = firing.iter().any(|alert| is_waiting(alert) && has_site_label(alert));
        let last = sites.last_survey(tenant);
        let is_restored = |alert: &&Alert| {
            alert.active_at < shared.started_at && has_site_label(alert) && !last.is_own(&alert.labels)
        };
        let restored = Vec::from_iter(firing.iter().copied().filter(is_restored));
        let was_held = |alert: &Alert| alert.keep_firing_since.is_some_and(|since| since < shared.started_at);
        let may_have_pushed =
            restored.iter().any(|alert| !sites.remembers_pushes(alert.active_at.to_ms()) || was_held(alert));
        let file = shared.tenants.current();
        let failover_timeout = file.pairs_of(tenant).map(|pairs| pairs.failover_timeout).max();
        // In an old survey, the owner of a pair would look as if it were behind.
        let needs_newest =
            has_waiting || backlog == Some(SenderBacklog::Possible) || failover_timeout.is_some() && !firing.is_empty();
        let routers = Vec::from_iter(file.routers_of(tenant));
        let mut is_complete = true;
        for sender in [&routers[..], &[tenant]].concat() {
            if may_have_pushed {
                sites.assume_pushes(sender);
            }
            if needs_newest {
                sites.survey(sender, Freshness::Newest).await;
            } else if has_site_alerts {
                sites.survey(sender, Freshness::Usual).await;
            }
            is_complete &= sites.complete_survey(sender).is_some();
        }
        let unread_site_labels = if !is_complete && !restored.is_empty() { site_labels } else { Vec::new() };
        let mut survey = sites.complete_survey(tenant).unwrap_or(last);
        for router in routers {
            survey = Arc::new(survey.with_sites_of(&sites.last_survey(router)));
        }
        let has_backlog =
            backlog.is_some_and(|backlog| backlog == SenderBacklog::Expected || !survey.has_only_own_targets());
        SenderHolds {
            survey,
            unread_site_labels,
            at,
            query_offset: shared.query_offset_of(group),
            interval: group.interval,
            window: None,
            has_backlog,
            holds_absent: has_backlog && shared.backlogs.lock().holds_absent(tenant, at),
            failover_timeout,
        }
    }

    pub(super) fn keeps_pending(&self, expr: &Expr) -> Option<Cause<'_>> {
        let is_absent = |node: &&Expr| matches!(&node.kind, ExprKind::Call(call) if matches!(call.function, "absent" | "absent_over_time"));
        let mut selectors = expr.nodes().filter(is_absent).flat_map(Expr::selectors);
        (self.holds_absent && selectors.any(|selector| !is_scraped(&self.survey, selector)))
            .then_some(Cause::Other(BACKLOG))
    }

    /// Whether the alert belongs to a site that has not ended.
    pub(super) fn has_site(&self, alert: &Labels) -> bool {
        let is_live = |site: &&Site| !site.is_stale && site.is_recent(self.query_time().to_ms());
        self.window.is_some() && self.survey.sites_of(alert).iter().any(is_live)
    }

    pub(super) fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Cause<'_>> {
        if self.survey.is_own(alert) {
            return None;
        }
        if self.window.is_some() && self.unread_site_labels.iter().any(|name| alert.get(name).is_some()) {
            return Some(Cause::Other(UNREAD));
        }
        let mut sites = self.survey.sites_of(alert);
        // Keep only recent sites, because a newer survey would not list the others.
        sites.retain(|site| site.is_recent(self.query_time().to_ms()));
        if sites.is_empty() || self.window.is_none() {
            // Any site may have the samples of an alert that belongs to none.
            let mut origins = if sites.is_empty() { Vec::from_iter(self.survey.sites()) } else { sites }.into_iter();
            // Without `up`, nothing shows that the owner of a pair keeps up.
            let is_unknown = self.survey.sites().is_empty() && !self.survey.has_only_own_targets();
            let may_fail_over = is_unknown && self.is_in_failover(missed_at, self.at)
                || origins.any(|site| self.may_be_taking_over(site, missed_at));
            return self.has_backlog.then_some(BACKLOG).or(may_fail_over.then_some(FAILOVER)).map(Cause::Other);
        }
        sites.retain(|site| !site.is_stale);
        if sites.iter().any(|site| self.confirms_end(site, missed_at)) {
            return None;
        }
        sites.into_iter().max_by_key(|site| site.due_at()).map(Cause::Site)
    }

    fn query_time(&self) -> TimeNs {
        self.at - self.query_offset
    }

    /// The time at which the lag of sites is measured. An old survey does not make them overdue.
    pub(super) fn lag_measured_at(&self) -> TimestampMs {
        self.query_time().to_ms().min(self.survey.at)
    }

    fn confirms_end(&self, site: &Site, missed_at: TimeNs) -> bool {
        let missed = (missed_at - self.query_offset).to_ms();
        let has_newer_scrape = site.newest > missed;
        has_newer_scrape
            && self.is_lag_allowed(site)
            && !self.may_be_taking_over(site, missed_at)
            && self.has_gap_settled(site, missed)
            && self.has_delay_settled(site, missed)
    }

    /// With less lag, the rule still sees the samples of an overdue site.
    fn allowed_lag(&self) -> DurationMs {
        DurationMs::secs(self.window.unwrap_or_default().0 / 2000).min(ALLOWED_LAG_MAX)
    }

    fn is_lag_allowed(&self, site: &Site) -> bool {
        site.state(self.lag_measured_at()) == SiteState::Current
            || self.lag_measured_at() - site.newest < self.allowed_lag()
    }

    /// Whether a standby may be taking over the site. It delivers in steps, so the site may never be overdue. No node
    /// knows of a failover before its timeout. A site that stays behind for longer has no standby.
    fn may_be_taking_over(&self, site: &Site, missed_at: TimeNs) -> bool {
        let behind_since = TimeNs::from(site.newest + site.interval + DurationMs(site.interval.0 / 2));
        !site.is_stale
            && self.query_time() > behind_since
            && self.is_in_failover(behind_since, self.query_time())
            && self.is_in_failover(missed_at, self.at)
    }

    fn is_in_failover(&self, since: TimeNs, at: TimeNs) -> bool {
        self.failover_timeout.is_some_and(|timeout| !at.is_past(since + timeout, timeout.max(FAILOVER_EXTRA_MIN)))
    }

    fn has_gap_settled(&self, site: &Site, missed: TimestampMs) -> bool {
        site.last_gap.filter(|gap| gap.mint <= missed).is_none_or(|gap| {
            let settling = DurationMs((gap.maxt - gap.mint).0.saturating_mul(GAP_SETTLING_FACTOR)).min(SETTLING_TIME);
            self.query_time().to_ms() - gap.maxt > settling
        })
    }

    /// Whether the site's last delay has settled. After a backlog, other series may arrive later than `up`, and
    /// recording rules need an evaluation.
    fn has_delay_settled(&self, site: &Site, missed: TimestampMs) -> bool {
        let delay = site.delays.last_beyond(self.allowed_lag()).filter(|delay| delay.contains(missed));
        delay.is_none_or(|delay| self.at.is_past((delay.maxt + BACKOFF).into(), self.interval))
    }
}

/// Whether the selector names a job that Narthex scrapes itself, so that no sender has its samples.
pub(crate) fn is_scraped(survey: &SiteSurvey, selector: &VectorSelector) -> bool {
    let mut labels = LabelsBuilder::default();
    for matcher in selector.matchers.iter().filter(|matcher| matcher.op() == MatchOp::Equal) {
        labels.set(matcher.name(), matcher.value());
    }
    survey.is_own(&labels.build())
}

#[cfg(test)]
mod tests {
    use model::TimeRange;
    use promql::{ParseOptions, parse_expr};
    use sites::SiteDelays;

    use super::*;
    use crate::holds::inputs::{InputHolds, TenantInput};

    fn labels(text: &str) -> Labels {
        Labels::from_pairs(text.split(' ').filter_map(|pair| pair.split_once('='))).unwrap()
    }

    fn time(second: i64) -> TimestampMs {
        TimestampMs(second * 1000)
    }

    fn site(name: &str, newest: i64) -> Site {
        Site {
            labels: labels(name),
            jobs: ["db".to_owned()].into(),
            newest: time(newest),
            interval: DurationMs::secs(15),
            ..Site::default()
        }
    }

    fn holds(second: i64, sites: Vec<Site>) -> SenderHolds {
        let names = vec!["cluster".to_owned(), "region".to_owned()];
        let survey = Arc::new(SiteSurvey::new(time(second), names, sites, [labels("job=own region=x")].into()));
        let window = Some(DurationMs::ZERO);
        SenderHolds {
            survey,
            at: time(second).into(),
            interval: DurationMs::secs(15),
            window,
            ..SenderHolds::default()
        }
    }

    impl SenderHolds {
        fn with_window(self, window: DurationMs) -> SenderHolds {
            SenderHolds { window: Some(window), ..self }
        }
    }

    /// The alert was first missed at second 1000.
    fn keeps(holds: &SenderHolds, alert: &str) -> bool {
        holds.keeps_firing(&labels(alert), time(1000).into()).is_some()
    }

    /// Nothing newer than `from` arrived before `to`.
    fn delayed(from: i64, to: i64) -> SiteDelays {
        SiteDelays::default().next(Some(time(from)), time(to - 1)).next(None, time(to))
    }

    #[test]
    fn a_site_may_lag_by_half_the_window_of_the_rule() {
        for (window, lag, is_kept) in
            [(20, 29, false), (20, 30, true), (120, 59, false), (120, 60, true), (900, 149, false), (900, 150, true)]
        {
            let lagging = site("cluster=eu", 1200 - lag);
            let after_batch = Site { delays: delayed(1000, 1001 + lag), ..site("cluster=eu", 1001 + lag) };
            let window = DurationMs::secs(window);
            assert_eq!(keeps(&holds(1200, vec![lagging]).with_window(window), "cluster=eu"), is_kept, "{window} {lag}");
            // With less, the site was never overdue.
            if lag >= 30 {
                assert_eq!(
                    keeps(&holds(1001 + lag, vec![after_batch]).with_window(window), "cluster=eu"),
                    is_kept,
                    "{window} {lag}"
                );
            }
        }
    }

    #[test]
    fn an_alert_of_a_site_ends_on_the_word_of_that_site() {
        let eu = |newest| site("cluster=eu", newest);
        let range = |from, to| Some(TimeRange::new(time(from), time(to)));
        for (case, second, site, is_kept) in [
            ("nothing newer", 1015, eu(995), true),
            ("a newer scrape", 1015, eu(1001), false),
            ("silent", 4500, eu(950), true),
            ("silent for an hour, but Narthex has held it up", 4550, eu(950), true),
            ("late", 2000, eu(1900), true),
            ("ended", 1000, Site { is_stale: true, ..eu(995) }, false),
            ("back with a hole", 1320, Site { last_gap: range(950, 1200), ..eu(1319) }, true),
            ("the hole has settled", 1321, Site { last_gap: range(950, 1200), ..eu(1319) }, false),
            ("a later hole", 1210, Site { last_gap: range(1100, 1200), ..eu(1200) }, false),
            ("just caught up", 1215, Site { delays: delayed(950, 1200), ..eu(1210) }, true),
            ("caught up", 1220, Site { delays: delayed(950, 1200), ..eu(1210) }, false),
        ] {
            // The backlog of other senders delays nothing.
            let holds = SenderHolds { has_backlog: true, ..holds(second, vec![site]) };
            assert_eq!(keeps(&holds, "cluster=eu job=db"), is_kept, "{case}");
        }
        assert!(!keeps(&holds(4550, vec![eu(950)]), "cluster=eu"), "silent for an hour");
        let with_offset = SenderHolds { query_offset: DurationMs::mins(2), ..holds(1000, vec![eu(900)]) };
        assert!(!keeps(&with_offset, "cluster=eu"));
    }

    #[test]
    fn one_current_site_ends_an_alert_of_several() {
        let holds = holds(1015, vec![site("cluster=a region=x", 900), site("cluster=b region=x", 1010)]);
        assert_eq!(
            ["cluster=a", "cluster=b", "region=x", ""].map(|alert| keeps(&holds, alert)),
            [true, false, false, false]
        );
    }

    #[test]
    fn a_backlog_holds_all_alerts_but_those_of_own_targets() {
        let holds = SenderHolds { has_backlog: true, holds_absent: true, ..holds(1000, vec![site("region=x", 900)]) };
        let alerts = ["", "job=db", "job=own cluster=eu", "job=own", "job=own region=x"];
        assert_eq!(alerts.map(|alert| keeps(&holds, alert)), [true, true, true, false, false]);
        for (text, is_held) in [
            ("absent(m)", true),
            ("x or absent_over_time(m{job='own', cluster='eu'}[5m])", true),
            ("absent(m{job='own'}) and x", false),
            ("up == 0", false),
        ] {
            let expr = parse_expr(text, &ParseOptions::STABLE).unwrap();
            assert_eq!(holds.keeps_pending(&expr).is_some(), is_held, "{text}");
            assert!(SenderHolds::default().keeps_pending(&expr).is_none());
        }
    }

    #[test]
    fn a_standby_that_has_delivered_half_of_its_backlog_ends_no_alert() {
        for (second, newest, is_kept) in [(1035, 1010, true), (1035, 1015, false), (1060, 1035, false)] {
            let failover_timeout = Some(DurationMs::secs(30));
            let holds = SenderHolds { failover_timeout, ..holds(second, vec![site("cluster=eu", newest)]) };
            assert_eq!(keeps(&holds, "cluster=eu"), is_kept, "{second} {newest}");
        }
    }

    #[test]
    fn other_alerts_wait_for_the_failover_of_a_pair_only_while_a_site_is_behind() {
        for (case, second, newest, is_kept) in [
            ("current", 1000, 980, false),
            ("behind", 1000, 975, true),
            ("still behind", 1055, 975, true),
            ("for longer than a failover takes", 1000, 900, false),
            ("held for as long as a failover takes", 1060, 1030, false),
        ] {
            let sites = vec![site("cluster=eu", newest), site("cluster=us", second)];
            let failover_timeout = Some(DurationMs::secs(30));
            let holds = SenderHolds { failover_timeout, window: None, ..holds(second, sites) };
            let kept = ["", "cluster=eu", "cluster=us", "job=own"].map(|alert| keeps(&holds, alert));
            assert_eq!(kept, [is_kept, is_kept, false, false], "{case}");
        }
    }

    #[test]
    fn only_a_backlog_holds_the_alert_of_a_silent_site_without_a_for() {
        for has_backlog in [false, true] {
            let holds = SenderHolds { has_backlog, window: None, ..holds(1015, vec![site("cluster=eu", 700)]) };
            assert_eq!(keeps(&holds, "cluster=eu"), has_backlog);
        }
    }

    #[test]
    fn an_alert_over_several_tenants_waits_only_for_its_source() {
        let input = |name: &str, holds: SenderHolds| {
            (
                name.to_owned(),
                TenantInput {
                    tenant: TenantId::new(name).unwrap(),
                    source: (name != "p").then(|| name.to_owned()),
                    holds,
                },
            )
        };
        let inputs = [
            input("a", holds(1015, vec![site("cluster=eu", 900), site("cluster=us", 900)])),
            input("b", holds(1015, vec![site("cluster=eu", 1010)])),
            input("c", SenderHolds { has_backlog: true, ..holds(1015, Vec::new()) }),
            input("p", holds(1015, Vec::new())),
        ];
        let all = InputHolds { inputs: inputs.into() };
        for (alert, expected) in [
            ("__tenant_id__=a cluster=eu", Some("Tenant a")),
            ("__tenant_id__=b cluster=eu", None),
            ("__tenant_id__=b cluster=us", None),
            ("__tenant_id__=p original___tenant_id__=a cluster=eu", Some("Tenant a")),
            ("__tenant_id__=b original___tenant_id__=a cluster=eu", None),
            ("cluster=us", Some("Tenant a")),
            ("cluster=eu", None),
            ("", Some("Tenant c")),
        ] {
            let reason = all.keeps_firing(&labels(alert), time(1000).into());
            assert_eq!(reason.as_deref().and_then(|reason| reason.split(':').next()), expected, "{alert}");
        }
    }
}
