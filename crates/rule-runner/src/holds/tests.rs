//! A seeded model of senders and restarts. The real runner evaluates each scenario with holds, and without them as the
//! reference. Time is simulated, and given in seconds.

mod world;

use std::collections::BTreeSet;
use std::ops::Range;

use harness::Random;
use model::Labels;

use crate::RunnerSettings;
use world::{Event, FAILOVER_TIMEOUT, History, SECONDS, Scenario, Sender, play};

const WARNING: &str = "NarthexAlertsHeld";
const READ_INTERVAL: i64 = 15;
/// Nothing fails before this second.
const CALM_UNTIL: i64 = 700;

fn draw(seed: u64) -> Scenario {
    let mut random = Random::new(seed);
    let has_pairs = random.one_in(3);
    let senders = Vec::from_iter((0..2).map(|_| {
        let from = random.between(CALM_UNTIL, 900);
        Sender {
            interval: random.pick(&[5, 15, 30]),
            batch: random.pick(&[1, 5, 60]),
            behind: random.pick(&[-20, 0, 0, 20, 40]),
            speed: random.pick(&[3, 10, 1000]),
            recovers_at: [random.between(200, 300), random.between(CALM_UNTIL, 1300)],
            cut: match random.below(6) {
                0 | 1 => from..from + random.between(30, 600),
                // It is retired.
                2 => from..SECONDS,
                // The standby of a pair takes over with its backlog.
                3 if has_pairs => from..from + FAILOVER_TIMEOUT + 5,
                _ => 0..0,
            },
        }
    }));
    let at = random.between(CALM_UNTIL, 1200);
    let event = match random.below(5) {
        0 => Event::None,
        1 => Event::BadRollout(at),
        _ => Event::Restart(at..at + random.pick(&[2, 30, 400])),
    };
    Scenario {
        owner: "shop",
        is_federated: false,
        interval: random.pick(&[15, 30]),
        has_pairs,
        senders,
        event,
        unreadable: 0..0,
    }
}

fn name(alert: &Labels) -> &str {
    alert.get("alertname").unwrap()
}

fn subject(group: &str) -> String {
    format!("r.yml;{group} in tenant shop")
}

impl History {
    /// The first and the last second in which such an alert fires.
    fn span(&self, alert: &str, label: (&str, &str)) -> Option<(i64, i64)> {
        let fires = |firing: &BTreeSet<Labels>| {
            firing.iter().any(|one| name(one) == alert && one.get(label.0) == Some(label.1))
        };
        Some((self.firing.iter().position(fires)? as i64, self.firing.iter().rposition(fires)? as i64))
    }

    fn warning(&self) -> Option<(i64, i64)> {
        self.span(WARNING, ("severity", "warning"))
    }
}

/// The conditions of these alerts are always true at their sites.
fn false_resolution(held: &History) -> Option<String> {
    let is_false = |alert| matches!(name(alert), "Threshold" | "Rate" | "Recorded");
    let (second, alert) = held.resolved.iter().find(|(_, alert)| is_false(alert))?;
    Some(format!("false resolution: {alert} at {second}"))
}

fn late_resolution(scenario: &Scenario, held: &History, plain: &History) -> Option<String> {
    let failover = if scenario.has_pairs { 2 * FAILOVER_TIMEOUT + scenario.interval } else { 0 };
    scenario.senders.iter().enumerate().find_map(|(index, sender)| {
        let end = |history: &History| history.span("Early", ("cluster", &index.to_string())).unwrap().1;
        let delay = end(held) - end(plain);
        let allowed = sender.lag() + sender.interval + READ_INTERVAL + 2 * scenario.interval;
        (delay > allowed.max(failover)).then(|| format!("late resolution: by {delay} at site {index}"))
    })
}

fn late_absence(scenario: &Scenario, held: &History, plain: &History) -> Option<String> {
    let start = |history: &History| history.span("Gone", ("cluster", "0")).map_or(SECONDS, |span| span.0);
    let delay = start(held) - start(plain);
    let allowed = match scenario.event {
        Event::None => 0,
        Event::BadRollout(_) => 60 + scenario.interval,
        Event::Restart(_) | Event::FullDisk(_) => return None,
    };
    (delay > allowed).then(|| format!("late absence: by {delay}"))
}

fn silent_hold(held: &History, plain: &History) -> Option<String> {
    BTreeSet::from_iter(plain.firing.iter().flatten()).into_iter().find_map(|alert| {
        let subject = subject(name(alert));
        let mut silent_for = 0;
        let second = held.firing.iter().zip(&plain.firing).zip(&held.is_recovering).position(
            |((held, plain), is_recovering)| {
                let is_held = held.contains(alert) != plain.contains(alert);
                let is_announced = held.iter().any(|warning| warning.get("subject") == Some(subject.as_str()));
                silent_for = if is_held && !is_announced && !is_recovering { silent_for + 1 } else { 0 };
                silent_for > 300
            },
        )?;
        Some(format!("silent hold: {alert} at {second}"))
    })
}

fn false_warning(scenario: &Scenario, held: &History) -> Option<String> {
    let is_ordinary =
        !matches!(scenario.event, Event::BadRollout(_)) && scenario.senders.iter().all(|sender| sender.cut.is_empty());
    held.warning().filter(|_| is_ordinary).map(|span| format!("false warning: {span:?}"))
}

fn held_despite_annotation(held: &History, plain: &History) -> Option<String> {
    let mut differences = held.firing.iter().zip(&plain.firing).flat_map(|(a, b)| a.symmetric_difference(b));
    differences.find(|alert| name(alert) == "Heartbeat").map(|alert| format!("held despite its annotation: {alert}"))
}

#[tokio::test(start_paused = true)]
async fn holds_differ_from_prometheus_only_on_evidence_and_never_silently() {
    let mut violations = Vec::new();
    for seed in harness::seeds(20) {
        let scenario = draw(seed);
        let held = play(&scenario, RunnerSettings::default()).await;
        let plain = play(&scenario, RunnerSettings { holds_alerts: false, ..RunnerSettings::default() }).await;
        let found = [
            false_resolution(&held),
            late_resolution(&scenario, &held, &plain),
            late_absence(&scenario, &held, &plain),
            silent_hold(&held, &plain),
            false_warning(&scenario, &held),
            held_despite_annotation(&held, &plain),
        ];
        violations.extend(found.into_iter().flatten().map(|violation| format!("{violation} in {scenario:?}")));
    }
    assert!(violations.is_empty(), "{}", violations.join("\n"));
}

fn partition(cut: Range<i64>) -> Scenario {
    let sender = Sender { interval: 15, batch: 1, behind: 0, speed: 1000, recovers_at: [200; 2], cut };
    Scenario {
        owner: "shop",
        is_federated: false,
        interval: 15,
        has_pairs: false,
        senders: vec![sender],
        event: Event::None,
        unreadable: 0..0,
    }
}

#[tokio::test(start_paused = true)]
async fn a_hold_is_announced_while_its_site_is_overdue() {
    let scenario = partition(601..1200);
    let history = play(&scenario, RunnerSettings::default()).await;
    // The site has its info from second 750, and the lookback ends at 900.
    for (group, due) in [("Recorded", 750), ("Threshold", 900)] {
        let (first, last) = history.span(WARNING, ("subject", &subject(group))).unwrap();
        assert!((due..=due + 16).contains(&first) && (1200..=1231).contains(&last), "{group} {first} {last}");
    }
    assert_eq!(history.span(WARNING, ("subject", &subject("Gone"))), None, "the return of a site raises no warning");

    let unsent = play(&scenario, RunnerSettings { sends_problems: false, ..RunnerSettings::default() }).await;
    assert_eq!((unsent.warning(), false_resolution(&unsent)), (None, None));
    assert!(unsent.problems.contains(WARNING));
    let plain = play(&scenario, RunnerSettings { holds_alerts: false, ..RunnerSettings::default() }).await;
    assert!(false_resolution(&plain).is_some() && !plain.problems.contains(WARNING));
}

#[tokio::test(start_paused = true)]
async fn a_new_ruler_resolves_nothing_until_it_has_read_the_sites() {
    for at in [610, 1000] {
        let scenario =
            Scenario { event: Event::Restart(at..at + 2), unreadable: at..at + 400, ..partition(601..SECONDS) };
        assert_eq!(false_resolution(&play(&scenario, RunnerSettings::default()).await), None);
    }
}

#[tokio::test(start_paused = true)]
async fn a_partition_of_a_source_tenant_resolves_no_federated_alert() {
    let scenario =
        Scenario { owner: "platform", is_federated: true, event: Event::Restart(1000..1030), ..partition(601..1400) };
    let history = play(&scenario, RunnerSettings::default()).await;
    assert_eq!(false_resolution(&history), None);
    assert!(history.span(WARNING, ("subject", "r.yml;Threshold in tenant platform")).is_some());
    assert!(history.held_because.iter().any(|reason| reason.starts_with("Tenant shop: ")));
}

#[tokio::test(start_paused = true)]
async fn held_because_names_no_site_of_a_tenant_that_the_rule_does_not_read() {
    // The model gives all tenants the same series, but only `shop` has sites.
    let plain = play(&Scenario { owner: "platform", ..partition(601..1400) }, RunnerSettings::default()).await;
    assert!(false_resolution(&plain).is_some());
    assert!(plain.held_because.is_empty() && plain.warning().is_none(), "{:?}", plain.held_because);
    let scenario = Scenario { owner: "stranger", is_federated: true, ..partition(601..1400) };
    let ungranted = play(&scenario, RunnerSettings::default()).await;
    assert!(ungranted.held_because.is_empty());
    let names = BTreeSet::from_iter(ungranted.firing.iter().flatten().map(|alert| alert.get("alertname")));
    assert_eq!(names, [Some("NarthexSourceNotGranted")].into());
}

#[tokio::test(start_paused = true)]
async fn a_federated_alert_waits_for_the_backlog_of_its_source_after_failed_writes() {
    let mut scenario =
        Scenario { owner: "platform", is_federated: true, event: Event::FullDisk(700..1300), ..partition(0..0) };
    // The backlog then outlasts the settling time of the outage.
    scenario.senders[0].speed = 3;
    for holds_alerts in [true, false] {
        let history = play(&scenario, RunnerSettings { holds_alerts, ..RunnerSettings::default() }).await;
        let is_resolved = history.resolved.iter().any(|(_, alert)| name(alert) == "Total");
        assert_eq!(is_resolved, !holds_alerts, "{:?}", history.resolved);
    }
}
#[tokio::test(start_paused = true)]
async fn a_dead_mans_switch_resolves_when_its_site_is_silent() {
    for has_pairs in [false, true] {
        let scenario = Scenario { has_pairs, ..partition(601..SECONDS) };
        let history = play(&scenario, RunnerSettings::default()).await;
        let (_, last) = history.span("Switch", ("cluster", "0")).unwrap();
        assert!((899..=916).contains(&last), "the lookback ends at 900, and the alert at {last}");
    }
}

#[tokio::test(start_paused = true)]
async fn recording_rules_wait_for_the_backlog_after_a_restart() {
    for holds_alerts in [true, false] {
        let mut scenario = Scenario { event: Event::Restart(700..760), ..partition(760..772) };
        scenario.senders[0].speed = 10;
        let history = play(&scenario, RunnerSettings { holds_alerts, ..RunnerSettings::default() }).await;
        let after_start = history.recorded.iter().filter(|(at, _)| (760_000..850_000).contains(at));
        let right = after_start
            .filter(|(_, rate)| matches!(rate, model::SampleValue::Float(rate) if (rate - 1.0).abs() < 1e-9));
        assert_eq!(right.count() == 6, holds_alerts, "{:?}", history.recorded);
    }
}
