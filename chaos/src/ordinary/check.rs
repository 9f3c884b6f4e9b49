//! Compares the subject with the reference. Each check is a pure function of the history, and returns its violations.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::{self, Write as _};

use super::events::{Allowance, Kind, WHOLE_EVENT_MS};
use super::files::{INTERVAL_MS, STEADY, interval_ms};
use super::history::{Event, History, Notification, Observations, Series, series_name};

pub type Check = fn(&History) -> Vec<String>;

pub const CHECKS: [(&str, Check); 8] = [
    ("series", series),
    ("scrapes", scrapes),
    ("whole scrapes", whole_scrapes),
    ("sums", sums),
    ("notifications", notifications),
    ("destination", destination),
    ("requests", requests),
    ("problems", problems),
];

/// An allowance begins this much before its event, because a scrape that is under way has an earlier timestamp.
const LEAD_MS: i64 = INTERVAL_MS;
/// It ends this much after its event: up to five seconds until discovery passes a change on, and a little more than two
/// intervals until the series of a removed target end. The load balancer needs less to find a node ready.
pub(super) const SETTLE_MS: i64 = 6000 + 2 * INTERVAL_MS;
/// Narthex lists dropped samples and missed evaluations for two minutes after the last one, which can be late.
const LASTING_MS: i64 = 180_000;
/// The two sides scrape and evaluate at different offsets. A third interval is for writing, committing and sending.
const NOTIFICATION_MARGIN_MS: i64 = 3 * INTERVAL_MS;

/// Stalls of the test machine may excuse this share of a run.
pub(super) const EXCUSED_PERCENT_MAX: usize = 10;

#[derive(Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    Failed {
        violations: String,
    },
    /// The run passes only with the excuses of stalls, and these cover too much of it.
    None {
        excused_percent: usize,
    },
}

impl fmt::Display for Verdict {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Verdict::Passed => write!(f, "passed"),
            Verdict::Failed { violations } => write!(f, "FAILED\n{}", violations.trim_end()),
            Verdict::None { excused_percent } => {
                write!(f, "NO VERDICT: stalls excuse {excused_percent} % of the run; repeat it on a quiet machine")
            }
        }
    }
}

/// Shows at most `shown_max` violations of each check.
pub fn evaluate(history: &History, shown_max: usize) -> Verdict {
    let violations = describe_violations(history, shown_max);
    if !violations.is_empty() {
        return Verdict::Failed { violations };
    }
    let mut unexcused = history.clone();
    unexcused.events.retain(|event| !event.is_stall());
    let is_stalled = |at_ms: &i64| history.events.iter().any(|event| event.is_stall() && event.covers(*at_ms));
    let excused_percent = (100 * history.seconds().filter(is_stalled).count()).div_ceil(history.seconds().count());
    if excused_percent > EXCUSED_PERCENT_MAX && !describe_violations(&unexcused, 1).is_empty() {
        return Verdict::None { excused_percent };
    }
    Verdict::Passed
}

/// A line for each violation.
fn describe_violations(history: &History, shown_max: usize) -> String {
    let mut text = String::new();
    for (name, check) in CHECKS {
        let violations = check(history);
        for (index, violation) in violations.iter().take(shown_max).enumerate() {
            writeln!(text, "  {name} ({} of {}): {violation}", index + 1, violations.len()).expect("a string");
        }
    }
    text
}

/// Both sides have the same scraped series, from and until the same time.
fn series(history: &History) -> Vec<String> {
    let spans = |side: &Observations| -> BTreeMap<String, (i64, [i64; 2])> {
        let span = |one: &Series| {
            let ends_ms = [one.samples.first()?.0, one.samples.last()?.0];
            Some((series_name(&one.labels), (interval_ms(one.labels.get("job")?), ends_ms)))
        };
        weights(side).filter_map(span).collect()
    };
    let found = spans(&history.subject);
    let expected = spans(&history.reference);
    let mut violations = Vec::new();
    for name in BTreeSet::from_iter(found.keys().chain(expected.keys())) {
        let (Some((interval_ms, found_ms)), Some((_, expected_ms))) = (found.get(name), expected.get(name)) else {
            let side = if found.contains_key(name) { "subject" } else { "reference" };
            let (_, span_ms) = found.get(name).unwrap_or_else(|| &expected[name]);
            // The first event can end a series after one scrape, or before it.
            if span_ms[1] > history.began_ms + SETTLE_MS {
                violations.push(format!("only the {side} has {name}, first {}", history.when(span_ms[0])));
            }
            continue;
        };
        for (verb, found_ms, expected_ms) in
            [("begins", found_ms[0], expected_ms[0]), ("ends", found_ms[1], expected_ms[1])]
        {
            let apart_ms = (found_ms - expected_ms).abs();
            let is_allowed =
                |allowance: &Allowance| allowance.changes_series || allowance.gap_ms >= apart_ms - interval_ms;
            if apart_ms > interval_ms * 3 / 2 && !history.allows(&[found_ms, expected_ms], is_allowed) {
                let [found, expected] = [found_ms, expected_ms].map(|at_ms| history.when(at_ms));
                violations.push(format!("{name} {verb} {found}, in the reference {expected}"));
            }
        }
    }
    violations
}

/// Each target is scraped once in each interval, whatever its labels are.
fn scrapes(history: &History) -> Vec<String> {
    let expected = scrapes_by_target(&history.reference);
    let mut violations = Vec::new();
    for (target @ (job, instance), times) in scrapes_by_target(&history.subject) {
        let interval_ms = interval_ms(job);
        for (&from_ms, &to_ms) in times.iter().zip(times.iter().skip(1)) {
            let apart_ms = to_ms - from_ms;
            let is_fine = if apart_ms > interval_ms * 3 / 2 {
                let has_reference = expected.get(&target).is_some_and(|times| times.range(from_ms..to_ms).count() > 0);
                let missed_ms = [from_ms + interval_ms, to_ms - interval_ms];
                // A gap is a whole number of intervals, so an allowance is rounded up.
                let is_allowed = |allowance: &Allowance| allowance.gap_ms > (apart_ms - 2 * interval_ms).max(0);
                // Two outages in a row can leave no time for a scrape between them.
                let mut ticks_ms =
                    (1..).map(|n| from_ms + n * interval_ms).take_while(|at_ms| *at_ms < to_ms - interval_ms / 2);
                let is_down = |at_ms| history.allows(&[at_ms], |allowance| allowance.gap_ms == WHOLE_EVENT_MS);
                !has_reference || history.allows(&missed_ms, is_allowed) || ticks_ms.all(is_down)
            } else {
                apart_ms >= interval_ms / 2 || history.allows(&[to_ms], |allowance| allowance.gap_ms > 0)
            };
            if !is_fine {
                let when = history.when(to_ms.min(from_ms + interval_ms));
                violations.push(format!("{apart_ms} ms between two scrapes of {job}/{instance}, {when}"));
            }
        }
    }
    violations
}

/// No response mixes two scrapes, unless a node is away or stalls, so that scrapes are covered, buffered or slow.
fn whole_scrapes(history: &History) -> Vec<String> {
    if history.compared_scrapes == 0 {
        return vec!["no response had a scrape to compare".to_owned()];
    }
    let is_disturbed = |allowance: &Allowance| !allowance.problems.is_empty() || allowance.gap_ms > INTERVAL_MS;
    let unexplained = history.mixed_ms.iter().filter(|at_ms| !history.allows(&[**at_ms], is_disturbed));
    unexplained.map(|at_ms| format!("a response mixes two scrapes {}", history.when(*at_ms))).collect()
}

/// Sums over targets are equal in each second. Reports the first difference of each sum.
fn sums(history: &History) -> Vec<String> {
    let values = |side: &Observations| -> BTreeMap<String, BTreeMap<i64, f64>> {
        side.sums.iter().map(|one| (series_name(&one.labels), one.samples.iter().copied().collect())).collect()
    };
    let sides = [values(&history.subject), values(&history.reference)];
    let mut violations = Vec::new();
    for name in BTreeSet::from_iter(sides.iter().flat_map(BTreeMap::keys)) {
        let at = |at_ms: i64| sides.each_ref().map(|side| side.get(name).and_then(|values| values.get(&at_ms)));
        let is_wrong = |at_ms: &i64| {
            at(*at_ms)[0] != at(*at_ms)[1] && !history.allows(&[*at_ms], |allowance| allowance.changes_series)
        };
        let wrong = Vec::from_iter(history.seconds().filter(is_wrong));
        if let Some(&first_ms) = wrong.first() {
            let [found, expected] = at(first_ms);
            let when = history.when(first_ms);
            violations.push(format!("{name} differs for {} s, first {when}: {found:?}, not {expected:?}", wrong.len()));
        }
    }
    violations
}

/// At any time, an Alertmanager would have the same alerts from both sides. Reports the first difference of each alert.
fn notifications(history: &History) -> Vec<String> {
    let found = notifications_by_alert(&history.subject);
    let expected = notifications_by_alert(&history.reference);
    let mut violations = Vec::new();
    for labels in BTreeSet::from_iter(found.keys().chain(expected.keys())) {
        let found = found.get(labels).map_or(&[][..], Vec::as_slice);
        let expected = expected.get(labels).map_or(&[][..], Vec::as_slice);
        // The times of notifications reveal a change that lasts less than a second.
        let times = history.seconds().chain(found.iter().map(|one| one.received_ms));
        let compared = history.began_ms + NOTIFICATION_MARGIN_MS..history.ended_ms;
        let is_wrong = |at_ms: &i64| !is_state_explained(history, is_firing(found, *at_ms), *at_ms, expected);
        if let Some(at_ms) = times.filter(|at_ms| compared.contains(at_ms)).filter(is_wrong).min() {
            let state = if is_firing(found, at_ms) { "fires" } else { "does not fire" };
            violations.push(format!("{labels} {state} {}, unlike in the reference", history.when(at_ms)));
        }
        let is_steady = |pair: &&[&Notification]| pair[1].name == STEADY && compared.contains(&pair[1].received_ms);
        for pair in found.windows(2).filter(is_steady) {
            if pair[0].starts_ms != pair[1].starts_ms && !history.is_excused(pair[1].starts_ms) {
                violations.push(format!("{labels} has a new start {}", history.when(pair[1].received_ms)));
            }
        }
    }
    violations
}

/// The destination has accepted each sample that the subject has stored.
pub(super) fn destination(history: &History) -> Vec<String> {
    let mut violations = Vec::new();
    for one in &history.subject.stored {
        let name = series_name(&one.labels);
        let forwarded = history.subject.forwarded.get(&name).map_or(&[][..], Vec::as_slice);
        let is_missing = |sample: &&(i64, f64)| forwarded.binary_search(&sample.0).is_err();
        let missing = Vec::from_iter(one.samples.iter().filter(is_missing));
        if let Some(first) = missing.first() {
            violations.push(format!(
                "{} samples of {name} are missing, first {}",
                missing.len(),
                history.when(first.0)
            ));
        }
    }
    violations
}

/// Queries and writes succeed, without warnings.
fn requests(history: &History) -> Vec<String> {
    let mut left = Vec::from_iter(history.allowances().map(|(event, allowance)| (event, allowance.failed_requests)));
    let mut violations = Vec::new();
    for request in &history.failed_requests {
        match left.iter_mut().find(|(event, count)| *count > 0 && event.covers(request.failed_ms)) {
            Some((_, count)) => *count -= 1,
            None => violations.push(format!("{}: {}", history.when(request.failed_ms), request.error)),
        }
    }
    violations
}

/// Narthex lists only the problems that an event explains, and sends no alert of its own. Reports each name once.
fn problems(history: &History) -> Vec<String> {
    let mut violations = BTreeMap::new();
    for problem in &history.problems {
        let name = problem.name.as_str();
        let lasts = |(event, allowance): (&Event, Allowance)| {
            allowance.lasting_problems.contains(&name) && event.extended(LASTING_MS).covers(problem.listed_ms)
        };
        let is_explained = history.allows(&[problem.listed_ms], |allowance| allowance.problems.contains(&name));
        if !is_explained && !history.allowances().any(lasts) {
            let text =
                format!("{} is listed {}: {}", problem.name, history.when(problem.listed_ms), problem.description);
            violations.entry(&problem.name).or_insert(text);
        }
    }
    for alert in history.subject.notifications.iter().filter(|alert| is_own(alert)) {
        if alert.ends_ms > alert.received_ms && !history.is_excused(alert.received_ms) {
            let text = format!("{} is sent {}", alert.labels, history.when(alert.received_ms));
            violations.entry(&alert.labels).or_insert(text);
        }
    }
    violations.into_values().collect()
}

/// One series of each target, with a sample for each successful scrape.
fn weights(side: &Observations) -> impl Iterator<Item = &Series> {
    side.stored.iter().filter(|one| one.labels.get("__name__").is_some_and(|name| name == "weight"))
}

fn scrapes_by_target(side: &Observations) -> BTreeMap<(&str, &str), BTreeSet<i64>> {
    let mut scrapes = BTreeMap::<_, BTreeSet<i64>>::new();
    for one in weights(side) {
        if let (Some(job), Some(instance)) = (one.labels.get("job"), one.labels.get("instance")) {
            scrapes.entry((job.as_str(), instance.as_str())).or_default().extend(one.samples.iter().map(|one| one.0));
        }
    }
    scrapes
}

fn notifications_by_alert(side: &Observations) -> BTreeMap<&str, Vec<&Notification>> {
    let mut alerts = BTreeMap::<_, Vec<_>>::new();
    for notification in side.notifications.iter().filter(|one| !is_own(one)) {
        alerts.entry(notification.labels.as_str()).or_default().push(notification);
    }
    alerts
}

fn is_own(notification: &Notification) -> bool {
    notification.name.starts_with("Narthex")
}

fn is_firing(notifications: &[&Notification], at_ms: i64) -> bool {
    notifications.iter().rfind(|one| one.received_ms <= at_ms).is_some_and(|one| one.ends_ms > at_ms)
}

/// Whether the reference has this state of an alert at nearly that time, or during an event that may delay alerts.
fn is_state_explained(history: &History, fires: bool, at_ms: i64, reference: &[&Notification]) -> bool {
    let has_state = |from_ms: i64, to_ms: i64| {
        let times = from_ms - NOTIFICATION_MARGIN_MS..=to_ms + NOTIFICATION_MARGIN_MS;
        let changes = reference.iter().map(|one| one.received_ms).filter(|at_ms| times.contains(at_ms));
        changes.chain([*times.start(), *times.end()]).any(|at_ms| is_firing(reference, at_ms) == fires)
    };
    let is_delayed = |(event, allowance): (&Event, Allowance)| {
        let held_ms = if fires { allowance.holds_alerts_ms } else { 0 };
        let until_ms = at_ms.max(event.ended_ms + SETTLE_MS);
        allowance.delays_alerts && event.extended(held_ms).covers(at_ms) && has_state(event.began_ms, until_ms)
    };
    has_state(at_ms, at_ms) || history.allowances().any(is_delayed) || history.is_excused(at_ms)
}

impl Event {
    pub(super) fn is_stall(&self) -> bool {
        matches!(self.kind, Kind::Stall | Kind::LongStall)
    }

    fn extended(&self, by_ms: i64) -> Event {
        Event { ended_ms: self.ended_ms + by_ms, ..*self }
    }

    fn covers(&self, at_ms: i64) -> bool {
        (self.began_ms - LEAD_MS..=self.ended_ms + SETTLE_MS).contains(&at_ms)
    }
}

impl History {
    fn allowances(&self) -> impl Iterator<Item = (&Event, Allowance)> {
        self.events.iter().map(|event| (event, event.kind.allowance(self.layout)))
    }

    /// Whether one event covers all these times and has such an allowance, or one of the times is excused.
    fn allows(&self, times_ms: &[i64], is_allowed: impl Fn(&Allowance) -> bool) -> bool {
        let covers_all = |event: &Event| times_ms.iter().all(|at_ms| event.covers(*at_ms));
        self.allowances().any(|(event, allowance)| is_allowed(&allowance) && covers_all(event))
            || times_ms.iter().any(|at_ms| self.is_excused(*at_ms))
    }

    fn is_excused(&self, at_ms: i64) -> bool {
        self.allowances().any(|(event, allowance)| allowance.excuses_all && event.covers(at_ms))
    }

    fn seconds(&self) -> impl Iterator<Item = i64> {
        (self.began_ms..=self.ended_ms).step_by(1000)
    }

    /// `at 31.5 s (Restart + 2.0 s)`, with the last event that was begun.
    fn when(&self, at_ms: i64) -> String {
        let seconds = |since_ms: i64| (at_ms - since_ms) as f64 / 1000.0;
        let last = self.events.iter().rfind(|event| !event.is_stall() && event.began_ms <= at_ms);
        let last = last.map(|event| format!(" ({:?} + {:.1} s)", event.kind, seconds(event.began_ms)));
        format!("at {:.1} s{}", seconds(self.began_ms), last.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests;
