//! Compares the alerts of the centre with those of its sites.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::Value;

use super::fleet::{FAULT_MS, INTERVAL_MS, LAG_MS, LAGGING, PAIR, RENAMED, RETIRED, SEND_DEADLINE_MS, STEADY, site_of};
use super::{Event, History, Kind, LISTED_AFTER_MS};
use crate::ordinary::check::{EXCUSED_PERCENT_MAX, Verdict};
use crate::ordinary::history::{Notification, Problem};

/// Servers scrape and evaluate at different times, and the machine adds delays.
const MARGIN_MS: i64 = 2500;
/// A scrape, the sender's deadline and two evaluations.
const RESOLUTION_MS: i64 = INTERVAL_MS + SEND_DEADLINE_MS + 2 * INTERVAL_MS;
/// One batch brings the recovery, and the next one confirms it.
pub(super) const LAGGING_RESOLUTION_MS: i64 = 2 * LAG_MS + RESOLUTION_MS + MARGIN_MS;
const ALERTS_HELD: &str = "NarthexAlertsHeld";
/// A site that is silent for this long has been overdue for two minutes.
const WARNED_AFTER_MS: i64 = 150_000;

/// The end of an alert.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct End {
    at_ms: i64,
    started_ms: i64,
    name: String,
    /// Empty without the label.
    site: String,
}

/// Shows at most `shown_max` violations of each check.
pub fn evaluate(history: &History, shown_max: usize) -> Verdict {
    let violations = describe_violations(history, shown_max);
    if !violations.is_empty() {
        return Verdict::Failed { violations };
    }
    let (stalls, events): (Vec<Event>, _) = history.events.iter().copied().partition(|event| event.kind == Kind::Stall);
    let seconds = (history.began_ms..=history.ended_ms).step_by(1000);
    let stalled = seconds.clone().filter(|at_ms| stalls.iter().any(|stall| stall.overlaps(*at_ms, *at_ms)));
    let excused_percent = (100 * stalled.count()).div_ceil(seconds.count());
    let needs_excuse = !describe_violations(&History { events, ..history.clone() }, 1).is_empty();
    if excused_percent > EXCUSED_PERCENT_MAX && needs_excuse || healthy_ends(history).is_empty() {
        return Verdict::None { excused_percent };
    }
    Verdict::Passed
}

fn describe_violations(history: &History, shown_max: usize) -> String {
    let checks = [
        ("false ends", false_ends(history)),
        ("false starts", false_starts(history)),
        ("late ends", late_ends(history)),
        ("lagging sites", late_ends_of_lagging_sites(history)),
        ("problems", problems(history)),
        ("held alerts", Vec::from_iter(unannounced_hold(history))),
    ];
    let mut violations = String::new();
    for (name, found) in checks {
        for (index, violation) in found.iter().take(shown_max).enumerate() {
            violations += &format!("  {name} ({} of {}): {violation}\n", index + 1, found.len());
        }
    }
    violations
}

pub fn summarize(history: &History) -> String {
    let events = Vec::from_iter(history.events.iter().map(|event| (event.kind, history.second(event.began_ms))));
    let delays = healthy_ends(history);
    let delay_max = delays.iter().filter_map(|(_, delay)| *delay).max().unwrap_or(0);
    let seconds = history.second(history.ended_ms);
    format!(
        "{events:?} in {seconds} s; {} alerts ended at healthy sites, at most {delay_max} ms before the centre",
        delays.len()
    )
}

/// No alert ends at the centre while it fires at its site. `Gone` ends when the first samples arrive.
fn false_ends(history: &History) -> Vec<String> {
    let of_sites = ends(&history.of_sites);
    let is_true = |end: &End| {
        let during = end.started_ms - MARGIN_MS..=end.at_ms + MARGIN_MS;
        of_sites.iter().any(|other| other.name == end.name && other.site == end.site && during.contains(&other.at_ms))
    };
    // Prometheus drops notifications for some seconds after a reload.
    let lacks_reference = |end: &End| {
        let mut reloads = history.events.iter().filter(|event| event.kind == Kind::Rename && event.concerns(&end.site));
        end.name == "Fault" && reloads.any(|event| event.overlaps(end.at_ms, end.at_ms))
    };
    let checked = ends(&history.of_centre).into_iter().filter(|end| {
        end.started_ms > history.began_ms || matches!(&*end.name, "Errors" | "Total" | "LongErrors" | "LongFault")
    });
    checked
        .filter(|end| end.name != "Gone" && !is_true(end) && !lacks_reference(end))
        .map(|end| history.describe(&end))
        .collect()
}

/// Some site always has samples, so `Gone` never fires, and `Total` keeps its start.
fn false_starts(history: &History) -> Vec<String> {
    let alerts = history.of_centre.iter().filter(|alert| matches!(&*alert.name, "Gone" | "Total"));
    let starts = alerts.filter(|alert| alert.starts_ms > history.began_ms + MARGIN_MS);
    let starts = BTreeSet::from_iter(starts.map(|alert| (history.second(alert.starts_ms), &alert.name)));
    starts.iter().map(|(second, name)| format!("{name} starts at {second} s")).collect()
}

fn late_ends(history: &History) -> Vec<String> {
    let late =
        healthy_ends(history).into_iter().filter(|(_, delay)| delay.is_none_or(|ms| ms > RESOLUTION_MS + MARGIN_MS));
    late.map(|(end, delay)| format!("{}, and at the centre after {delay:?} ms", history.describe(&end))).collect()
}

fn late_ends_of_lagging_sites(history: &History) -> Vec<String> {
    let Some(recovery) = history.events.iter().find(|event| event.kind == Kind::Recover) else { return Vec::new() };
    let due_ms = recovery.ended_ms + LAGGING_RESOLUTION_MS;
    let is_stalled = history.events.iter().any(|event| event.kind == Kind::Stall && event.overlaps(due_ms, due_ms));
    let of_centre = ends(&history.of_centre);
    let has_ended = |site: &str| {
        of_centre.iter().any(|end| end.name == "LongFault" && end.site == site && (end.at_ms <= due_ms || is_stalled))
    };
    let late = LAGGING.into_iter().filter(|site| !has_ended(site));
    late.map(|site| format!("LongFault of site {site:?} still fires at {} s", history.second(due_ms))).collect()
}

/// The alerts of a retired or renamed site are held, so the Alertmanager must have the warning at the end.
fn unannounced_hold(history: &History) -> Option<String> {
    let is_due = history.first_site_gone_ms()? + LISTED_AFTER_MS < history.ended_ms;
    let is_firing = history.of_centre.iter().any(|alert| alert.name == ALERTS_HELD && alert.ends_ms > history.ended_ms);
    (is_due && !is_firing).then(|| format!("{ALERTS_HELD} does not fire at the end"))
}

/// Only failures of the centre itself are warnings, and the held alerts of a site that is gone. That site is an info.
fn problems(history: &History) -> Vec<String> {
    let is_explained = |at_ms: i64| {
        let is_of_centre = |event: &&Event| matches!(event.kind, Kind::KillReceivers | Kind::StopCentre | Kind::Stall);
        history.events.iter().filter(is_of_centre).any(|event| event.overlaps(at_ms, at_ms))
    };
    let is_of_gone_site = |problem: &Problem| {
        problem.name == ALERTS_HELD
            && history
                .first_site_gone_ms()
                .is_some_and(|at_ms| problem.listed_ms >= at_ms + WARNED_AFTER_MS - MARGIN_MS)
            && [RETIRED, RENAMED].iter().any(|site| problem.description.contains(&format!("{site:?}")))
    };
    let unexplained =
        history.problems.iter().rev().filter(|problem| !is_explained(problem.listed_ms) && !is_of_gone_site(problem));
    let firsts = BTreeMap::from_iter(unexplained.map(|problem| (&problem.name, problem)));
    let mut found = Vec::from_iter(
        firsts
            .values()
            .map(|first| format!("{} at {} s: {}", first.name, history.second(first.listed_ms), first.description)),
    );
    let is_due = |event: &Event| event.kind == Kind::Retire && event.ended_ms + LISTED_AFTER_MS < history.ended_ms;
    let is_listed =
        history.last_status.lines().any(|line| line.starts_with("info:") && line.contains(&format!("{RETIRED:?}")));
    if history.events.iter().any(is_due) && !is_listed {
        found.push("no info names the retired site".to_owned());
    }
    found
}

/// The ends of `Fault` at undisturbed sites, each with the time until the centre's end.
fn healthy_ends(history: &History) -> Vec<(End, Option<i64>)> {
    let of_centre = ends(&history.of_centre);
    let is_healthy = |end: &End| {
        let from_ms = end.at_ms - FAULT_MS;
        let to_ms = end.at_ms + RESOLUTION_MS + MARGIN_MS;
        let is_disturbed =
            history.events.iter().any(|event| event.concerns(&end.site) && event.overlaps(from_ms, to_ms));
        end.name == "Fault" && history.began_ms < from_ms && to_ms < history.ended_ms && !is_disturbed
    };
    let with_delay = |end: End| {
        let same = of_centre.iter().filter(|other| other.name == end.name && other.site == end.site);
        let delay = same.map(|other| other.at_ms - end.at_ms).find(|delay| *delay >= -MARGIN_MS);
        (end, delay)
    };
    ends(&history.of_sites).into_iter().filter(is_healthy).map(with_delay).collect()
}

fn ends(notifications: &[Notification]) -> BTreeSet<End> {
    let end = |alert: &Notification| {
        let labels: Value = serde_json::from_str(&alert.labels).unwrap_or_default();
        let site = labels["cluster"].as_str().unwrap_or_default().to_owned();
        End { at_ms: alert.ends_ms, started_ms: alert.starts_ms, name: alert.name.clone(), site }
    };
    notifications.iter().filter(|alert| alert.ends_ms <= alert.received_ms).map(end).collect()
}

impl History {
    fn first_site_gone_ms(&self) -> Option<i64> {
        self.events.iter().find(|event| matches!(event.kind, Kind::Retire | Kind::Rename)).map(|event| event.began_ms)
    }

    fn second(&self, at_ms: i64) -> i64 {
        (at_ms - self.began_ms) / 1000
    }

    fn describe(&self, end: &End) -> String {
        format!("{} of site {:?} ends at {} s", end.name, end.site, self.second(end.at_ms))
    }
}

impl Event {
    fn concerns(&self, site: &str) -> bool {
        match self.kind {
            Kind::Recover => false,
            Kind::Retire => site == RETIRED,
            Kind::Rename => site.starts_with(RENAMED),
            Kind::CutLink => site == STEADY,
            Kind::CutPair | Kind::FailOver => site == site_of(PAIR[0]),
            Kind::KillReceivers | Kind::StopCentre | Kind::Stall => true,
        }
    }

    /// Includes the time that the centre may take to settle.
    fn overlaps(&self, from_ms: i64, to_ms: i64) -> bool {
        let settling_ms = match self.kind {
            Kind::Recover => 0,
            Kind::Retire | Kind::Rename | Kind::CutLink => 10_000,
            // A failover can leave a hole.
            Kind::CutPair | Kind::FailOver | Kind::KillReceivers => 30_000,
            Kind::StopCentre => 130_000,
            Kind::Stall => 6 * (self.ended_ms - self.began_ms),
        };
        self.began_ms <= to_ms && from_ms <= self.ended_ms + settling_ms
    }
}
