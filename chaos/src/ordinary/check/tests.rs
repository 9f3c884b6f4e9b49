use super::*;
use crate::ordinary::history::{FailedRequest, Problem};
use crate::ordinary::site::Layout;

/// Two minutes of three nodes, with one event from second 40 to 50. One target is scraped, one alert always fires, and
/// one fires from second 20 to 45.
fn faultless(kind: Kind) -> History {
    let side = |offset_ms: i64| {
        let labels = [("__name__", "weight"), ("job", "app"), ("instance", "t0")]
            .map(|(name, value)| (name.to_owned(), value.to_owned()));
        let times = Vec::from_iter((offset_ms..120_000).step_by(2000));
        let weight = Series { labels: labels.into(), samples: times.iter().map(|at_ms| (*at_ms, 1.0)).collect() };
        let sum = Series { labels: BTreeMap::new(), samples: (0..=120).map(|second| (second * 1000, 1.0)).collect() };
        let notifications = vec![
            firing(STEADY, offset_ms),
            firing("Periodic", 20_000 + offset_ms),
            resolved("Periodic", 45_000 + offset_ms),
        ];
        let forwarded = [(series_name(&weight.labels), times)].into();
        Observations { stored: vec![weight], sums: vec![sum], notifications, forwarded }
    };
    let events = vec![Event { kind, began_ms: 40_000, ended_ms: 50_000 }];
    History {
        ended_ms: 120_000,
        compared_scrapes: 1,
        events,
        subject: side(0),
        reference: side(1500),
        ..History::default()
    }
}

fn firing(name: &str, received_ms: i64) -> Notification {
    Notification { name: name.to_owned(), labels: name.to_owned(), starts_ms: 0, ends_ms: i64::MAX, received_ms }
}

fn resolved(name: &str, received_ms: i64) -> Notification {
    Notification { ends_ms: received_ms, ..firing(name, received_ms) }
}

fn lose_scrapes(history: &mut History, from_ms: i64, to_ms: i64) {
    history.subject.stored[0].samples.retain(|sample| !(from_ms..=to_ms).contains(&sample.0));
}

/// `expected` names the checks that must fail.
#[track_caller]
fn check(kind: Kind, fault: impl Fn(&mut History), expected: &[&str]) {
    let mut history = faultless(kind);
    fault(&mut history);
    let failed = Vec::from_iter(CHECKS.iter().filter(|(_, check)| !check(&history).is_empty()).map(|(name, _)| *name));
    assert_eq!(failed, expected, "{}", describe_violations(&history, usize::MAX));
}

#[test]
fn other_offsets_than_the_reference_are_no_fault() {
    check(Kind::Restart, |_| {}, &[]);
}

#[test]
fn a_lost_scrape_needs_an_allowance_of_its_length_at_its_time() {
    let one = |history: &mut History| lose_scrapes(history, 44_000, 44_000);
    check(Kind::Restart, one, &["scrapes"]);
    check(Kind::Stall, one, &[]);
    check(Kind::Timeout, |history| lose_scrapes(history, 42_000, 44_000), &["scrapes"]);
    check(Kind::Crash, |history| lose_scrapes(history, 40_000, 52_000), &[]);
    check(Kind::Crash, |history| lose_scrapes(history, 40_000, 58_000), &["scrapes"]);
    check(Kind::LongStall, |history| lose_scrapes(history, 80_000, 80_000), &["scrapes"]);
    let of_one_process = |history: &mut History| {
        history.layout = Layout::One;
        one(history);
    };
    check(Kind::Restart, of_one_process, &[]);
}

#[test]
fn a_second_scrape_in_an_interval_is_found() {
    check(
        Kind::Restart,
        |history| history.subject.stored[0].samples.insert(22, (42_300, 1.0)),
        &["scrapes", "destination"],
    );
}

#[test]
fn a_target_that_is_never_scraped_or_no_longer_is_found() {
    check(Kind::AddJob, |history| history.subject.stored.clear(), &["series"]);
    check(Kind::Label, |history| lose_scrapes(history, 44_000, 120_000), &["series"]);
}

#[test]
fn scrapes_may_mix_only_while_a_node_is_away_or_stalls() {
    check(Kind::Restart, |history| history.mixed_ms.push(45_000), &[]);
    check(Kind::Restart, |history| history.compared_scrapes = 0, &["whole scrapes"]);
    check(Kind::Stall, |history| history.mixed_ms.push(45_000), &[]);
    check(Kind::Label, |history| history.mixed_ms.push(45_000), &["whole scrapes"]);
    check(Kind::Restart, |history| history.mixed_ms.push(70_000), &["whole scrapes"]);
}

#[test]
fn a_sum_may_differ_only_while_targets_change() {
    check(Kind::AddJob, |history| history.subject.sums[0].samples[45].1 = 2.0, &[]);
    check(Kind::AddJob, |history| history.subject.sums[0].samples[70].1 = 2.0, &["sums"]);
    check(Kind::Restart, |history| history.subject.sums[0].samples[45].1 = 2.0, &["sums"]);
}

#[test]
fn only_an_outage_lets_an_alert_outlive_its_cause() {
    let late = |history: &mut History| history.subject.notifications[2] = resolved("Periodic", 100_000);
    check(Kind::Restart, late, &["notifications"]);
    check(Kind::Threshold, late, &["notifications"]);
    check(Kind::Crash, late, &[]);
}

#[test]
fn no_outage_explains_a_false_alert_or_a_false_end() {
    let added =
        |more: Vec<Notification>| move |history: &mut History| history.subject.notifications.extend(more.clone());
    check(Kind::PowerCut, added(vec![firing("Gone", 51_000)]), &["notifications"]);
    check(Kind::PowerCut, added(vec![resolved(STEADY, 51_100), firing(STEADY, 51_200)]), &["notifications"]);
    check(
        Kind::PowerCut,
        added(vec![Notification { starts_ms: 51_000, ..firing(STEADY, 51_000) }]),
        &["notifications"],
    );
    check(Kind::PowerCut, added(vec![firing("NarthexNoLeader", 51_000)]), &["problems"]);
}

#[test]
fn no_outage_excuses_a_sample_that_the_destination_lacks() {
    let lose = |history: &mut History| {
        for times in history.subject.forwarded.values_mut() {
            times.remove(22);
        }
    };
    check(Kind::PowerCut, lose, &["destination"]);
    check(Kind::LongStall, lose, &["destination"]);
}

#[test]
fn a_run_that_needs_excuses_for_over_a_tenth_of_its_time_has_no_verdict() {
    for kind in [Kind::Stall, Kind::LongStall] {
        let mut history = faultless(kind);
        assert_eq!(evaluate(&history, 1), Verdict::Passed);
        lose_scrapes(&mut history, 44_000, 44_000);
        assert_eq!(evaluate(&history, 1), Verdict::None { excused_percent: 20 });
        history.ended_ms = 240_000;
        assert_eq!(evaluate(&history, 1), Verdict::Passed);
    }
}

#[test]
fn failed_requests_are_counted_against_their_event() {
    let failed = FailedRequest { failed_ms: 41_000, error: "status 503".to_owned() };
    check(Kind::Restart, |history| history.failed_requests = vec![failed.clone()], &["requests"]);
    check(Kind::Crash, |history| history.failed_requests = vec![failed.clone(); 2], &[]);
    check(Kind::Crash, |history| history.failed_requests = vec![failed.clone(); 3], &["requests"]);
}

#[test]
fn a_problem_needs_an_event_that_names_it() {
    let listed = |name: &'static str, listed_ms| {
        move |history: &mut History| {
            history.problems.push(Problem { listed_ms, name: name.to_owned(), description: String::new() });
        }
    };
    check(Kind::Reboot, listed("NarthexNodeDown", 45_000), &[]);
    check(Kind::Reboot, listed("NarthexNodeDown", 70_000), &["problems"]);
    check(Kind::Reboot, listed("NarthexRulesLackData", 45_000), &["problems"]);
}
