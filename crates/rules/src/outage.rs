//! Outages: periods in which a rule lacks data for reasons outside the rule.
//!
//! This is the one rule for missing data: an alert that was active during an outage does not resolve before the outage
//! has settled. An outage is stored with the alerts of its rule, so it outlives the process that has noticed it.

use std::collections::BTreeMap;

use model::{DurationMs, Labels};
use rule_status::{Alert, AlertState, TimeNs, nanos};

use crate::group::RuleGroupState;
use crate::state::{AlertChange, AlertStates, RuleKey};

/// An outage settles in this many times its length. A lost scrape matters for as long as it is in the window of a rule,
/// and ten seconds without storage can cost a scrape in a window of a minute.
const SETTLING_FACTOR: i64 = 6;
/// Maximum settling time: two scrapes at the default interval, which `rate` needs.
const SETTLING_TIME_MAX: DurationMs = DurationMs::mins(2);
/// An outage holds alerts this long before its start, which a ruler knows only to within an election and a scrape.
const START_TOLERANCE: DurationMs = DurationMs::secs(20);
/// How long an outage is kept after its end. Rules that read the series of its rule may be evaluated late.
const RETENTION: DurationMs = DurationMs::mins(15);

/// An outage: a period in which data was missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Outage {
    pub since: TimeNs,
    /// `None` while data is missing.
    pub until: Option<TimeNs>,
    /// Added to the length from which the settling time follows. Negative for query offsets, which are no missing data.
    pub extra_length: DurationMs,
}

impl Outage {
    pub fn open(since: TimeNs) -> Outage {
        Outage { since, until: None, extra_length: DurationMs::ZERO }
    }

    pub fn closed(since: TimeNs, until: TimeNs) -> Outage {
        Outage { until: Some(until), ..Outage::open(since) }
    }

    /// The same outage with the longest settling time. However short it is, it may have cost the only scrape of a
    /// minute.
    pub fn with_lost_scrapes(self) -> Outage {
        Outage { extra_length: SETTLING_TIME_MAX, ..self }
    }

    /// The outage as queries with these offsets meet it. Its settling time stays the same.
    pub fn in_query_time(self, smallest_offset: DurationMs, largest_offset: DurationMs) -> Outage {
        let extra_length = DurationMs(self.extra_length.0 - (largest_offset.0 - smallest_offset.0));
        Outage {
            since: self.since + smallest_offset,
            until: self.until.map(|until| until + largest_offset),
            extra_length,
        }
    }

    /// Whether results at `at` are not affected any more.
    pub fn is_settled(self, at: TimeNs) -> bool {
        self.until.is_some_and(|until| at.since(until) > self.settling_ns(until))
    }

    fn settling_ns(self, until: TimeNs) -> i64 {
        (until + self.extra_length).since(self.since).saturating_mul(SETTLING_FACTOR).clamp(0, nanos(SETTLING_TIME_MAX))
    }

    /// Merges two outages. If the earlier one had settled when the later one began, returns the later one.
    pub fn join(self, other: Option<Outage>) -> Outage {
        let Some(other) = other else { return self };
        let (earlier, later) = if self.since <= other.since { (self, other) } else { (other, self) };
        if earlier.is_settled(later.since) { later } else { self.union(other) }
    }

    /// One outage that spans both, and the time between them.
    pub fn union(self, other: Outage) -> Outage {
        let (earlier, later) = if self.since <= other.since { (self, other) } else { (other, self) };
        let until = earlier.until.zip(later.until).map(|(a, b)| a.max(b));
        // The length counts from the earlier of the two points from which each one counts.
        let of_later = DurationMs(later.extra_length.0 - (later.since.to_ms() - earlier.since.to_ms()).0);
        Outage { since: earlier.since, until, extra_length: earlier.extra_length.max(of_later) }
    }

    /// The outage without any time after `latest`.
    pub fn not_after(self, latest: TimeNs) -> Outage {
        Outage { since: self.since.min(latest), until: self.until.map(|until| until.min(latest)), ..self }
    }

    /// Whether the outage holds the alert in its state, although the evaluation at `at` has no element for it.
    pub(crate) fn holds_alert(self, alert: &Alert, at: TimeNs) -> bool {
        self.has_begun(at) && !self.is_settled(at) && self.until.is_none_or(|until| alert.active_at <= until)
    }

    fn has_begun(self, at: TimeNs) -> bool {
        at + START_TOLERANCE >= self.since
    }

    /// The key of the [entry](AlertChange::to_entry) with the outage of a rule.
    pub fn entry_key(rule: RuleKey) -> Vec<u8> {
        Outage::change(rule, None).to_entry().0
    }

    /// Decodes the entry with this key.
    pub fn from_entry(key: &[u8], state: &[u8]) -> Option<Outage> {
        AlertChange::from_entry(key, state).ok()?.alert.as_ref().map(Outage::from_alert)
    }

    /// An outage is stored as an alert of a rule that no group has. So versions that do not know outages read and
    /// delete it.
    pub(crate) fn change(rule: RuleKey, outage: Option<Outage>) -> AlertChange {
        let as_alert = |outage: Outage| Alert {
            state: AlertState::Inactive,
            resolved_at: outage.until,
            ..Alert::new(Labels::empty(), BTreeMap::new(), outage.extra_length.0 as f64, outage.since)
        };
        AlertChange { rule: rule.outage_key(), labels: Labels::empty(), alert: outage.map(as_alert) }
    }

    #[expect(clippy::cast_possible_truncation, reason = "the value is a duration in whole milliseconds")]
    fn from_alert(alert: &Alert) -> Outage {
        Outage { since: alert.active_at, until: alert.resolved_at, extra_length: DurationMs(alert.value as i64) }
    }
}

impl RuleKey {
    /// The key under which the outage of this rule is stored.
    pub(crate) fn outage_key(self) -> RuleKey {
        RuleKey(!self.0)
    }
}

/// The last outage of a rule.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct OutageState {
    pub(crate) current: Option<Outage>,
    pub(crate) stored: Option<Outage>,
    /// The last evaluation that found the outage open.
    open_at: Option<TimeNs>,
}

impl OutageState {
    pub(crate) fn is_open(self) -> bool {
        self.current.is_some_and(|outage| outage.until.is_none())
    }
}

impl RuleGroupState {
    /// Restores the stored outages of the rules.
    pub fn with_outages(mut self, states: &AlertStates) -> RuleGroupState {
        for rule in 0..self.rules.len() {
            let alerts = states.for_rule(self.definition().rule_key(rule).outage_key());
            let stored = alerts.and_then(|alerts| alerts.values().next()).map(Outage::from_alert);
            self.rules[rule].outage = OutageState { current: stored, stored, open_at: None };
        }
        self
    }

    pub fn outage(&self, rule: usize) -> Option<Outage> {
        self.rules[rule].outage.current
    }

    /// Whether the rule has pending or firing alerts.
    pub fn has_active_alerts(&self, rule: usize) -> bool {
        self.rules[rule].alerts.values().any(Alert::is_active)
    }

    /// Records an outage that the evaluation of a rule at `at` has met. While the outage is open, alerts are sent even
    /// if the query fails, so that the Alertmanager does not resolve them either.
    ///
    /// A rule stores one outage. Of two separate ones, it keeps the earlier until that has settled, so the caller must
    /// pass the later one again.
    pub fn lacks_data(&mut self, rule: usize, at: TimeNs, outage: Outage) {
        let state = &mut self.rules[rule].outage;
        let joined = outage.join(state.current);
        let is_pending =
            |earlier: &Outage| earlier.since < joined.since && !earlier.is_settled(at) && !joined.has_begun(at);
        state.current = Some(state.current.into_iter().chain([outage]).find(is_pending).unwrap_or(joined));
        if outage.until.is_none() {
            state.open_at = Some(at);
        }
    }

    /// Closes, at `until`, the outages that the evaluation at `at` has not found open. Forgets old outages. Returns the
    /// rules whose outages have changed.
    pub fn close_outages(&mut self, at: TimeNs, until: TimeNs) -> Vec<usize> {
        let close = |(rule, OutageState { current, open_at, .. }): (usize, &mut OutageState)| {
            let outage = (*current)?;
            *current = match outage.until {
                None if *open_at != Some(at) => Some(Outage { until: Some(until), ..outage }),
                Some(end) if at.is_past(end, RETENTION) => None,
                None | Some(_) => return None,
            };
            Some(rule)
        };
        self.rules.iter_mut().map(|rule| &mut rule.outage).enumerate().filter_map(close).collect()
    }

    /// The changes of outages since the last call, which the caller must store. The outage of an alerting rule matters
    /// only for its active alerts, and that of a recording rule for all rules that read its series.
    pub fn take_outage_changes(&mut self) -> Vec<AlertChange> {
        let mut changes = Vec::new();
        for rule in 0..self.rules.len() {
            let matters =
                |_: &Outage| self.definition().rules[rule].alerting().is_none() || self.has_active_alerts(rule);
            let outage = self.outage(rule).filter(matters);
            if std::mem::replace(&mut self.rules[rule].outage.stored, outage) != outage {
                changes.push(Outage::change(self.definition().rule_key(rule), outage));
            }
        }
        changes
    }
}
