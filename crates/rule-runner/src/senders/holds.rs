//! Decides which alerts wait for their senders.

use std::sync::Arc;

use model::{DurationMs, Labels, LabelsBuilder, MatchOp, TenantId, TimestampMs};
use promql::ast::{Expr, ExprKind, VectorSelector};
use rules::{Alert, AlertState, Holds, Outage, RuleDefinition, TimeNs};
use sites::{ALLOWED_LAG_MAX, SILENCE_MAX, Site, SiteState, SiteSurvey};

use super::HeldAlert;

/// Beside its timeout, a failover takes a scrape and a batch of the standby, and the pause. A timeout covers the first
/// two, unless it is very short.
const FAILOVER_EXTRA_MIN: DurationMs = DurationMs::secs(15);
/// The queues of a sender end their backoff at different times, by default within this time.
const BACKOFF: DurationMs = DurationMs::secs(5);

const BACKLOG: &str = "Narthex did not take writes for a while, and senders may still have a backlog.";
const UNREAD: &str = "This ruler has not been able to read the sites since it started.";

/// What one evaluation of a group knows about the senders of one tenant.
#[derive(Clone, Debug, Default)]
pub(crate) struct SenderHolds {
    pub(super) survey: Arc<SiteSurvey>,
    /// The site labels, while restored alerts wait for the first read of `up`. Otherwise empty.
    pub(super) unread_site_labels: Vec<String>,
    pub(super) at: TimeNs,
    pub(super) query_offset: DurationMs,
    pub(super) interval: DurationMs,
    /// With less lag, the rule still sees the samples of an overdue site.
    pub(super) allowed_lag: DurationMs,
    pub(super) has_backlog: bool,
    pub(super) holds_absent: bool,
    /// `None` without HA pairs.
    pub(super) failover_timeout: Option<DurationMs>,
}

/// Why an alert is held.
enum Cause<'a> {
    /// None of the alert's sites confirms the resolution. This one is the least overdue.
    Site(&'a Site),
    Other(&'static str),
}

impl Holds for SenderHolds {
    fn keeps_firing(&self, alert: &Labels, missed_at: TimeNs) -> Option<Arc<str>> {
        Some(match self.cause(alert, missed_at)? {
            Cause::Site(site) => {
                let state = site.describe(self.lag_measured_at());
                format!("{state} The alert resolves when newer samples of the site confirm that.").into()
            }
            Cause::Other(reason) => reason.into(),
        })
    }

    fn keeps_pending(&self, expr: &Expr) -> Option<Arc<str>> {
        let is_absent = |node: &&Expr| matches!(&node.kind, ExprKind::Call(call) if matches!(call.function, "absent" | "absent_over_time"));
        let mut selectors = expr.nodes().filter(is_absent).flat_map(Expr::selectors);
        (self.holds_absent && selectors.any(|selector| !self.survey.is_own(&equalities(selector))))
            .then(|| BACKLOG.into())
    }
}

impl SenderHolds {
    /// The holds of a rule with this shortest range or lookback.
    pub(crate) fn with_window(self, window: DurationMs) -> SenderHolds {
        SenderHolds { allowed_lag: DurationMs::secs(window.0 / 2000).min(ALLOWED_LAG_MAX), ..self }
    }

    /// Describes a held alert. `None` if it does not wait for senders, but only for a [`Outage`].
    pub(crate) fn held_alert(&self, tenant: &TenantId, rule: &RuleDefinition, alert: &Alert) -> Option<HeldAlert> {
        let alerting = rule.alerting()?;
        let (since, cause) = if alert.state == AlertState::Pending {
            self.keeps_pending(&rule.expr)?;
            (alert.active_at + alerting.for_duration, Cause::Other(BACKLOG))
        } else {
            let missed_at = alert.keep_firing_since?;
            (missed_at + alerting.keep_firing_for, self.cause(&alert.labels, missed_at)?)
        };
        let (reason, is_overdue) = match cause {
            Cause::Site(site) => (site.describe(self.lag_measured_at()), site.is_long_overdue(self.survey.at)),
            Cause::Other(reason) => (reason.to_owned(), false),
        };
        Some(HeldAlert {
            tenant: tenant.clone(),
            labels: alert.labels.clone(),
            reason,
            since,
            overdue_at: is_overdue.then(|| self.survey.at.into()),
        })
    }

    /// Whether the alert belongs to a site that has not ended.
    pub(super) fn has_site(&self, alert: &Labels) -> bool {
        self.survey.sites_of(alert).iter().any(|site| !site.is_stale && site.is_recent(self.query_time().to_ms()))
    }

    fn cause(&self, alert: &Labels, missed_at: TimeNs) -> Option<Cause<'_>> {
        // A site that is always late must not keep its alerts for ever.
        if self.survey.is_own(alert) || self.at.is_past(missed_at, SILENCE_MAX) {
            return None;
        }
        if self.unread_site_labels.iter().any(|name| alert.get(name).is_some()) {
            return Some(Cause::Other(UNREAD));
        }
        let mut sites = self.survey.sites_of(alert);
        // Keep only recent sites, because a newer survey would not list the others.
        sites.retain(|site| site.is_recent(self.query_time().to_ms()));
        if sites.is_empty() {
            return self.without_site(missed_at).map(Cause::Other);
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
    fn lag_measured_at(&self) -> TimestampMs {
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

    fn is_lag_allowed(&self, site: &Site) -> bool {
        site.state(self.lag_measured_at()) == SiteState::Current
            || self.lag_measured_at() - site.newest < self.allowed_lag
    }

    /// Whether a standby may be taking over the site. It delivers in steps, so the site may never be overdue.
    fn may_be_taking_over(&self, site: &Site, missed_at: TimeNs) -> bool {
        let is_behind = (self.query_time().to_ms() - site.newest).0 / 3 > site.interval.0 / 2;
        is_behind && self.may_fail_over(missed_at)
    }

    fn has_gap_settled(&self, site: &Site, missed: TimestampMs) -> bool {
        let gap = site.last_gap.filter(|gap| gap.mint <= missed);
        gap.is_none_or(|gap| Outage::closed(gap.mint.into(), gap.maxt.into()).is_settled(self.query_time()))
    }

    /// Whether the site's last delay has settled. After a backlog, other series may arrive later than `up`, and
    /// recording rules need an evaluation.
    fn has_delay_settled(&self, site: &Site, missed: TimestampMs) -> bool {
        let delay = site.delays.last_beyond(self.allowed_lag).filter(|delay| delay.contains(missed));
        delay.is_none_or(|delay| self.at.is_past((delay.maxt + BACKOFF).into(), self.interval))
    }

    /// Why an alert that belongs to no site is held, if it is. Any sender may have its samples.
    fn without_site(&self, missed_at: TimeNs) -> Option<&'static str> {
        if self.has_backlog {
            return Some(BACKLOG);
        }
        self.may_fail_over(missed_at)
            .then_some("The alert belongs to no site, so it waits for as long as the failover of an HA pair takes.")
    }

    /// Whether the failover of an HA pair may still be in progress. No node knows of a failover before its timeout.
    fn may_fail_over(&self, missed_at: TimeNs) -> bool {
        self.failover_timeout
            .is_some_and(|timeout| !self.at.is_past(missed_at + timeout, timeout.max(FAILOVER_EXTRA_MIN)))
    }
}

fn equalities(selector: &VectorSelector) -> Labels {
    let mut labels = LabelsBuilder::default();
    for matcher in selector.matchers.iter().filter(|matcher| matcher.op() == MatchOp::Equal) {
        labels.set(matcher.name(), matcher.value());
    }
    labels.build()
}

#[cfg(test)]
mod tests {
    use model::TimeRange;
    use promql::{ParseOptions, parse_expr};
    use sites::SiteDelays;

    use super::*;
    use crate::senders::inputs::{InputHolds, TenantInput};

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
        SenderHolds { survey, at: time(second).into(), interval: DurationMs::secs(15), ..SenderHolds::default() }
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
            ("late for an hour", 4600, eu(4500), false),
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
            assert_eq!(SenderHolds::default().keeps_pending(&expr), None);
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
    fn only_alerts_without_a_site_wait_for_the_failover_of_a_pair() {
        for (timeout, second, is_kept) in [(2, 1016, true), (2, 1017, false), (30, 1059, true), (30, 1060, false)] {
            let failover_timeout = Some(DurationMs::secs(timeout));
            let holds = SenderHolds { failover_timeout, ..holds(second, vec![site("cluster=eu", second)]) };
            assert_eq!(["", "cluster=eu", "job=own"].map(|alert| keeps(&holds, alert)), [is_kept, false, false]);
        }
    }

    #[test]
    fn an_alert_over_several_tenants_waits_only_for_its_source() {
        let input = |name: &str, holds: SenderHolds| {
            (name.to_owned(), TenantInput { tenant: TenantId::new(name).unwrap(), is_owner: name == "p", holds })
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
