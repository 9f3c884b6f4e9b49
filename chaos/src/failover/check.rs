//! Compares the cluster with the undisturbed process. Each check is a pure function that returns its violations.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use rig::api::Points;

use super::workload::{TARGETS, TEAM_ALERTS};
use super::{EVALUATION_INTERVAL_MS, FAULT_DURATION, Fault, Scenario};
use crate::random::history::Notification;

/// Another ruler evaluates the groups of a failed one within this time, even if the leader has failed too.
const RULER_FAILOVER_MS: i64 = 20_000;
/// Covered scrapes have values that are up to 3 s late, which moves a sum of rates a little.
const DEVIATION_MAX: f64 = 0.015;
/// Covering has half a second to spare at short scrape intervals.
const STALL_MIN: Duration = Duration::from_millis(500);
/// The report shows this many violations of each check.
const SHOWN_MAX: usize = 3;

pub struct History {
    pub scenario: Scenario,
    /// Start of the checked period, which lasts from the first fault until rule evaluation has passed the last fault.
    pub began_ms: i64,
    pub ended_ms: i64,
    pub subject: Observations,
    pub reference: Observations,
    /// When a response of the subject without a warning has mixed two scrapes.
    pub mixed_ms: Vec<i64>,
    pub longest_stall: Duration,
}

pub struct Observations {
    pub up: Vec<Points>,
    pub recorded: Vec<Points>,
    pub notifications: Vec<Notification>,
}

/// An alert has begun to fire, or has resolved.
#[derive(Debug)]
struct Transition<'a> {
    labels: &'a str,
    is_firing: bool,
    at_ms: i64,
    /// When its first notification arrived.
    received_ms: i64,
}

impl History {
    /// Describes what the person on call would have noticed. Empty if the run has passed.
    pub fn violations(&self) -> Vec<String> {
        let stall_ms = if self.scenario.has(Fault::HungWals) { FAULT_DURATION.as_millis() as i64 } else { 0 };
        let checks = [
            ("lost scrapes", self.lost_scrapes()),
            (
                "responses that mix two scrapes",
                self.mixed_ms.iter().map(|at| format!("at {} ms", at - self.began_ms)).collect(),
            ),
            ("wrong recorded samples", self.wrong_recorded_samples()),
            (
                "missing or late notifications",
                self.unmatched(&self.reference, &self.subject, RULER_FAILOVER_MS + stall_ms),
            ),
            ("false notifications", self.unmatched(&self.subject, &self.reference, 0)),
            ("wrong steady alerts", self.unsteady_alerts()),
            ("missing alerts of the team", self.missing_team_alerts()),
            ("false alerts about Narthex", self.false_own_alerts()),
        ];
        let describe = |(name, found): (&str, Vec<String>)| {
            format!("{} {name}, such as:\n    {}", found.len(), found[..found.len().min(SHOWN_MAX)].join("\n    "))
        };
        checks.into_iter().filter(|(_, found)| !found.is_empty()).map(describe).collect()
    }

    /// Whether the test machine may have caused violations.
    pub fn has_stalled(&self) -> bool {
        self.longest_stall >= STALL_MIN
    }

    pub fn summary(&self) -> String {
        let names = self.subject.notifications.iter().map(|one| one.name.as_str());
        let own = BTreeSet::from_iter(names.filter(|name| name.starts_with("Narthex")));
        format!(
            "{} scrapes, {} alerts fired or resolved, alerts about Narthex: {own:?}, longest stall: {:?}",
            self.subject.up.iter().map(|series| series.samples.len()).sum::<usize>(),
            transitions(&self.subject).iter().filter(|one| self.is_checked(one.at_ms)).count(),
            self.longest_stall,
        )
    }

    fn is_checked(&self, at_ms: i64) -> bool {
        (self.began_ms..self.ended_ms).contains(&at_ms)
    }

    /// Without any, the comparison of the sides says nothing about the team.
    fn missing_team_alerts(&self) -> Vec<String> {
        let has_fired = |name: &str| self.subject.notifications.iter().any(|one| one.name == name);
        TEAM_ALERTS
            .iter()
            .filter(|(name, _)| self.scenario.has_team && !has_fired(name))
            .map(|(name, _)| (*name).to_owned())
            .collect()
    }

    /// No fault loses samples, and a broken link between scrapers ends before it is sent as an alert.
    fn false_own_alerts(&self) -> Vec<String> {
        let names = self.subject.notifications.iter().map(|one| one.name.clone());
        names.filter(|name| matches!(name.as_str(), "NarthexScraperUnreachable" | "NarthexAlertsHeld")).collect()
    }

    fn lost_scrapes(&self) -> Vec<String> {
        let interval_ms = self.scenario.scrape_interval_ms;
        let mut lost = Vec::new();
        if self.subject.up.len() != TARGETS as usize {
            lost.push(format!("{} of {TARGETS} targets were scraped", self.subject.up.len()));
        }
        for series in &self.subject.up {
            let first_ms = series.samples[0].0;
            let ticks = (first_ms..self.ended_ms).step_by(interval_ms as usize);
            for tick_ms in ticks.filter(|tick_ms| !series.samples.contains(&(*tick_ms, 1.0))) {
                lost.push(format!("{} at {} ms", series.labels["instance"], tick_ms - self.began_ms));
            }
        }
        lost
    }

    fn wrong_recorded_samples(&self) -> Vec<String> {
        let samples = |side: &Observations| side.recorded.iter().flat_map(|series| series.samples.clone()).collect();
        let found: BTreeMap<i64, f64> = samples(&self.subject);
        let mut expected: BTreeMap<i64, f64> = samples(&self.reference);
        // The sides began to scrape at different times, so their rates differ until a whole window has passed.
        let since_ms = self.began_ms + 2 * self.scenario.scrape_interval_ms - self.scenario.query_offset_ms;
        expected.retain(|at_ms, _| (since_ms..self.ended_ms - self.scenario.query_offset_ms).contains(at_ms));
        if expected.is_empty() {
            return vec!["the reference has recorded nothing".to_owned()];
        }
        let is_close =
            |at_ms, value: f64| found.get(at_ms).is_some_and(|one| (one / value - 1.0).abs() < DEVIATION_MAX);
        let wrong = expected.iter().filter(|(at_ms, value)| !is_close(*at_ms, **value));
        let describe = |(at_ms, value): (&i64, &f64)| {
            format!("{:?} instead of {value} at {} ms", found.get(at_ms), at_ms - self.began_ms)
        };
        wrong.map(describe).collect()
    }

    /// The transitions of one side that the other does not notify in time.
    fn unmatched(&self, side: &Observations, other: &Observations, allowance_ms: i64) -> Vec<String> {
        let margin_ms = margin_ms(self.scenario.scrape_interval_ms);
        let others = transitions(other);
        let is_matched = |one: &Transition<'_>| {
            others.iter().any(|other| {
                (other.labels, other.is_firing) == (one.labels, one.is_firing)
                    && (other.at_ms - one.at_ms).abs() <= margin_ms
                    && (allowance_ms == 0 || other.received_ms <= one.received_ms + margin_ms + allowance_ms)
            })
        };
        let mut checked = transitions(side);
        checked.retain(|one| self.is_checked(one.at_ms) && !one.is_steady());
        if checked.is_empty() {
            return vec!["no alert has fired or resolved".to_owned()];
        }
        checked.iter().filter(|one| !is_matched(one)).map(|one| one.describe(self.began_ms)).collect()
    }

    /// These alerts need no reference: each target has two, which fire from the start.
    fn unsteady_alerts(&self) -> Vec<String> {
        let mut steady = transitions(&self.subject);
        steady.retain(Transition::is_steady);
        let firing = BTreeSet::from_iter(steady.iter().map(|one| one.labels)).len();
        let resolved = steady.iter().filter(|one| !one.is_firing && one.at_ms >= self.began_ms);
        let mut found = Vec::from_iter(resolved.map(|one| one.describe(self.began_ms)));
        if firing != 2 * TARGETS as usize {
            found.push(format!("{firing} of {} have fired", 2 * TARGETS));
        }
        found
    }
}

impl Transition<'_> {
    fn is_steady(&self) -> bool {
        self.labels.contains("Steady")
    }

    fn describe(&self, began_ms: i64) -> String {
        let verb = if self.is_firing { "fires" } else { "resolves" };
        format!("{} {verb} at {} ms", self.labels, self.at_ms - began_ms)
    }
}

/// How long after the faults the last notifications may arrive.
pub(super) fn delay_max_ms(scrape_interval_ms: i64) -> i64 {
    margin_ms(scrape_interval_ms) + 5000
}

/// The sides scrape at different times, so they see a change up to a scrape apart, rounded up to evaluations. A rule
/// can also run before a covered scrape is written.
fn margin_ms(scrape_interval_ms: i64) -> i64 {
    (scrape_interval_ms + EVALUATION_INTERVAL_MS - 1) / EVALUATION_INTERVAL_MS * EVALUATION_INTERVAL_MS
        + EVALUATION_INTERVAL_MS
}

/// Without the alerts about Narthex itself.
fn transitions(side: &Observations) -> Vec<Transition<'_>> {
    let mut first_received = BTreeMap::new();
    for one in side.notifications.iter().filter(|one| !one.name.starts_with("Narthex")) {
        first_received.entry((one.labels.as_str(), true, one.starts_ms)).or_insert(one.received_ms);
        if one.ends_ms <= one.received_ms {
            first_received.entry((one.labels.as_str(), false, one.ends_ms)).or_insert(one.received_ms);
        }
    }
    let transition = |((labels, is_firing, at_ms), received_ms)| Transition { labels, is_firing, at_ms, received_ms };
    first_received.into_iter().map(transition).collect()
}
