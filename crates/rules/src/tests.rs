//! Alerts after restarts, failed evaluations and reloads. `tests/conformance.rs` compares with Prometheus.

use std::sync::Arc;

use limits::{Budget, MemoryPurpose};
use model::{DurationMs, Labels, TimestampMs};
use template::ExternalUrl;

use crate::simulation::{EvaluationOutput, Settings, Simulation};
use crate::{
    Alert, AlertChange, AlertState, AlertStates, EvaluationSchedule, EvaluationSlot, GroupDefinition, LoadOptions,
    RuleGroupState, RuleKey, RuleResult, TemplateContext, TimeNs, Transition, load, shared_selectors,
};

const FIRES: &str =
    "groups: [{name: g, rules: [{alert: A, expr: m == 1, for: 3m, annotations: {v: 'is {{ $value }}'}}]}]";

fn definition(text: &str) -> Arc<GroupDefinition> {
    Arc::new(load("r.yml", text, &LoadOptions::default()).unwrap().groups.remove(0))
}

fn at(minutes: i64) -> TimeNs {
    TimeNs::from(TimestampMs(0) + DurationMs::mins(minutes))
}

/// A group, its series, and the stored state of alerts.
struct Fixture {
    simulation: Simulation,
    group: RuleGroupState,
    committed: AlertStates,
}

impl Fixture {
    fn new(text: &str, series: &str) -> Fixture {
        let simulation = Simulation::new(Settings::default(), &format!("load 1m\n  {series}\n"), TimestampMs(0));
        let group = RuleGroupState::new(definition(text));
        Fixture { simulation: simulation.unwrap(), group, committed: AlertStates::default() }
    }

    fn evaluate(&mut self, minutes: i64) -> EvaluationOutput {
        let done = self.simulation.evaluate(&mut self.group, at(minutes));
        let mut bytes = Vec::new();
        AlertChange::encode_all(done.changes.iter(), &mut bytes);
        AlertChange::decode_all(&bytes).unwrap().into_iter().for_each(|change| self.committed.apply(change));
        done
    }

    /// Ends the process and starts it again this many minutes after the last evaluation.
    fn restart(&mut self, downtime: i64) {
        let downtime = DurationMs::mins(downtime);
        let downtime_max = DurationMs::mins(10);
        self.group =
            RuleGroupState::resumed(Arc::clone(self.group.definition()), &self.committed, downtime, downtime_max);
    }

    fn alerts(&self) -> Vec<Alert> {
        self.group.status().rules.remove(0).alerting.unwrap().alerts
    }

    /// The state of the alert, and for how many minutes it has been active.
    fn alert(&self) -> Option<(AlertState, i64)> {
        self.alerts().first().map(|alert| (alert.state, alert.active_at.to_secs() / 60))
    }
}

#[test]
fn for_goes_on_through_a_restart() {
    let mut fixture = Fixture::new(FIRES, "m 1x20");
    fixture.evaluate(0);
    fixture.evaluate(1);
    fixture.restart(1);
    assert_eq!(fixture.alert(), Some((AlertState::Pending, 0)));
    fixture.evaluate(2);
    let done = fixture.evaluate(3);
    assert_eq!(fixture.alert(), Some((AlertState::Firing, 0)));
    assert_eq!(done.notifications.len(), 1);
    let names: Vec<&str> = done.written.iter().filter_map(|sample| sample.labels.metric_name()).collect();
    assert_eq!(names, ["ALERTS", "ALERTS_FOR_STATE", "ALERTS"], "with the end of the pending one");
}

#[test]
fn a_rule_settles_for_two_evaluations_after_a_long_stop() {
    for (downtime, expected) in [(2, [false; 3]), (20, [true, true, false])] {
        let mut fixture = Fixture::new(FIRES, "m 1x30");
        (0..=4).for_each(|minute| drop(fixture.evaluate(minute)));
        fixture.restart(downtime);
        let is_settling_at = |minute| {
            let is_settling = fixture.group.is_settling(0);
            fixture.evaluate(downtime + minute);
            is_settling
        };
        assert_eq!([4, 5, 6].map(is_settling_at), expected);
    }
}

#[test]
fn an_outage_that_version_0_9_has_stored_as_an_alert_is_deleted() {
    let group = definition(FIRES);
    let mut states = AlertStates::default();
    let outage_key = RuleKey(!group.rule_key(0).0);
    for rule in [outage_key, group.gaps_key()] {
        let alert = Alert::new(Labels::empty(), Default::default(), 0.0, at(1));
        states.apply(AlertChange { rule, labels: Labels::empty(), alert: Some(alert) });
    }
    assert_eq!(states.deletions(&group), [AlertChange { rule: outage_key, labels: Labels::empty(), alert: None }]);
}

#[test]
fn a_stop_longer_than_the_grace_period_does_not_count_for_for() {
    let mut fixture = Fixture::new(FIRES, "m 1x60");
    fixture.evaluate(0);
    fixture.evaluate(1);
    fixture.restart(30);
    fixture.evaluate(31);
    assert_eq!(fixture.alert(), Some((AlertState::Pending, 30)));
}

#[test]
fn a_failed_evaluation_changes_no_alert_and_ends_no_series() {
    let mut fixture = Fixture::new(FIRES, "m 1x20");
    (0..=3).for_each(|minute| drop(fixture.evaluate(minute)));
    let before = fixture.alerts();
    let missing = Err(std::io::Error::other("data is missing"));
    let decision = fixture.group.decide(RuleResult::new(Arc::clone(fixture.group.definition()), 0, at(4), missing));
    assert_eq!(decision.changes, []);
    assert_eq!(fixture.group.apply(decision, DurationMs::ZERO), None);
    let rule = fixture.group.status().rules.remove(0);
    assert_eq!((rule.health.as_str(), rule.last_error.as_deref()), ("err", Some("data is missing")));
    assert_eq!(fixture.alerts(), before);
    assert_eq!(fixture.evaluate(5).written.len(), 2, "the series go on");
}

#[test]
fn committed_changes_are_the_steps_of_alerts_and_nothing_else() {
    let mut fixture = Fixture::new(FIRES, "m 1x5 0x20");
    let steps: Vec<usize> = (0..=7).map(|minute| fixture.evaluate(minute).changes.len()).collect();
    // The alert becomes pending, fires and ends.
    assert_eq!(steps, [1, 0, 0, 1, 0, 0, 1, 0]);
    assert_eq!(fixture.committed.len(), 1);
    let again: Vec<AlertChange> = fixture.committed.changes().collect();
    let mut copy = AlertStates::default();
    again.into_iter().for_each(|change| copy.apply(change));
    assert_eq!(copy, fixture.committed);
    (8..=22).for_each(|minute| drop(fixture.evaluate(minute)));
    assert!(fixture.committed.is_empty(), "15 minutes after its end nothing is left");
}

#[test]
fn the_key_of_a_rule_is_its_own_and_the_same_after_changes_around_it() {
    let two = definition("groups: [{name: g, rules: [{alert: A, expr: a}, {alert: A, expr: b}, {alert: B, expr: a}]}]");
    let keys: Vec<_> = (0..3).map(|rule| two.rule_key(rule)).collect();
    assert!(keys[0] != keys[1] && keys[1] != keys[2] && keys[0] != keys[2]);
    let changed =
        definition("groups: [{name: g, interval: 5s, rules: [{record: r, expr: x}, {alert: A, expr: c, for: 1m}]}]");
    assert_eq!(changed.rule_key(1), keys[0]);
    let elsewhere = definition("groups: [{name: h, rules: [{alert: A, expr: a}]}]");
    assert_ne!(elsewhere.rule_key(0), keys[0]);
}

#[test]
fn corrupt_changes_are_rejected_or_read_and_never_panic() {
    let mut fixture = Fixture::new(FIRES, "m 1x20");
    let changes = fixture.evaluate(0).changes;
    let mut bytes = Vec::new();
    AlertChange::encode_all(changes.iter(), &mut bytes);
    let (key, state) = changes[0].to_entry();
    assert_eq!(AlertChange::from_entry(&key, &state.unwrap()).as_ref(), Ok(&changes[0]));
    let deleted = AlertChange { alert: None, ..changes[0].clone() };
    assert_eq!(deleted.to_entry(), (key, None));
    assert_eq!(AlertChange::decode_all(&bytes), Ok(changes));
    harness::corrupted(&[bytes], 7).take(5000).for_each(|bytes| crate::fuzzing::fuzz_alert_changes(&bytes));
    assert!(AlertChange::decode_all(&u32::MAX.to_le_bytes()).is_err(), "a count without changes");
}

#[test]
fn a_slow_evaluation_is_followed_by_the_newest_slot() {
    let schedule = EvaluationSchedule::new("r.yml", "g", DurationMs::mins(1));
    let first = schedule.first(at(0)).at;
    let after = |seconds: i64| {
        let EvaluationSlot { at, missed } = schedule.next(first, TimeNs(first.0 + seconds * 1_000_000_000));
        (at.since(first) / 1_000_000_000, missed)
    };
    assert_eq!([0, 59, 60, 119, 120, 250].map(after), [(60, 0), (60, 0), (60, 0), (60, 0), (120, 1), (240, 3)]);
}

#[test]
fn a_label_set_of_an_alert_has_no_name() {
    let mut fixture = Fixture::new("groups: [{name: g, rules: [{alert: A, expr: m}]}]", "m{i=\"1\"} 1x20");
    fixture.evaluate(0);
    let expected = Labels::from_pairs([("alertname", "A"), ("i", "1")]).unwrap();
    assert_eq!(fixture.alerts()[0].labels, expected);
}

#[test]
fn selectors_are_shared_by_rules_and_not_within_one() {
    let group = definition(
        "groups: [{name: g, rules: [{record: r, expr: a / a}, {record: s, expr: 'rate(b[5m]) + r'}, \
         {alert: A, expr: 'b > 1'}, {alert: B, expr: 'r > 2'}, {record: r, expr: 'c'}]}]",
    );
    let mut shared: Vec<(String, Vec<usize>)> = shared_selectors(&group)
        .into_iter()
        .map(|selector| (selector.matchers[0].value().to_owned(), selector.written_by))
        .collect();
    shared.sort();
    assert_eq!(shared, [("b".to_owned(), vec![]), ("r".to_owned(), vec![0, 4])]);
}

#[test]
fn a_label_of_the_group_that_is_no_template_gets_the_error_as_its_value() {
    let text = "groups: [{name: g, labels: {team: '{{ 1 | lower }}'}, rules: [{alert: A, expr: m == 1}]}]";
    let mut fixture = Fixture::new(text, "m 1x20");
    fixture.evaluate(0);
    let expected = "<error expanding template: error parsing template __alert_A: template: __alert_A:1: function \
                    \"lower\" not defined>";
    let labels = Labels::from_pairs([("alertname", "A"), ("team", expected)]).unwrap();
    assert_eq!(fixture.alerts()[0].labels, labels);
}

#[test]
fn the_longest_durations_do_not_overflow() {
    let text = "groups: [{name: g, interval: 290y, query_offset: 290y, rules: [{alert: A, expr: '1', for: 290y}]}]";
    let schedule = definition(text).schedule();
    let now = TimeNs::from(TimestampMs(1_800_000_000_000));
    assert!(schedule.next(schedule.first(now).at, now).at > now);
}

#[test]
fn equal_groups_of_two_tenants_have_other_ids_keys_and_times() {
    let [default, a, b] = ["anonymous", "a", "b"].map(|tenant| {
        let options = crate::LoadOptions { tenant: model::TenantId::new(tenant).unwrap(), ..Default::default() };
        crate::load_group("n", "{name: g, rules: [{alert: A, expr: up}]}", &options).unwrap().0
    });
    assert_eq!(default.id(), xxhash_rust::xxh3::xxh3_64(b"n\0g"), "released rulers compute this id");
    for (one, other) in [(&default, &a), (&a, &b)] {
        assert!(one.id() != other.id() && one.rule_key(0) != other.rule_key(0));
        assert!(one.schedule() != other.schedule() && !one.is_same(other));
    }
}

#[test]
fn templates_are_expanded_in_slices_until_the_steps_of_the_evaluation_are_used() {
    let heavy = "'{{ range 100000 }}{{ end }}'";
    let rule = format!("{{alert: A, expr: '1', annotations: {{a: {heavy}, b: {heavy}, c: {heavy}}}}}");
    let mut group = RuleGroupState::new(definition(&format!("groups: [{{name: g, rules: [{rule}]}}]")));
    let url = ExternalUrl::default();
    let outside = TemplateContext { external_url: &url, query: &|_| Err(String::new()), on_expanded: &drop };
    for (mut steps_left, slices, is_failed) in [(10_000_000, 3, false), (1000, 1, true), (0, 1, true)] {
        let value = Ok::<_, std::io::Error>(promql_engine::Value::Scalar { at: TimestampMs(0), value: 1.0 });
        let mut result = RuleResult::new(Arc::clone(group.definition()), 0, at(0), value);
        for _ in 0..slices {
            assert!(!result.is_expanded() && !result.is_small());
            result.expand_slice(outside, &mut steps_left);
        }
        group.apply(group.decide(result), DurationMs::ZERO);
        let status = group.status().rules.remove(0);
        assert_eq!(status.last_error.is_some_and(|error| error.contains("steps in one evaluation")), is_failed);
        assert_eq!(status.alerting.unwrap().alerts.len(), 1, "the alert keeps its state");
    }
}

#[test]
fn the_error_of_a_template_quotes_at_most_a_kibibyte() {
    let template = r#"'{{ printf "%9999s" "x" | humanize }}'"#;
    let rules = format!("groups: [{{name: g, rules: [{{alert: A, expr: m, annotations: {{a: {template}}}}}]}}]");
    let mut fixture = Fixture::new(&rules, "m 1");
    fixture.evaluate(0);
    let text = fixture.alerts()[0].annotations["a"].clone();
    assert!(text.len() < 1100 && text.ends_with("invalid syntax>"), "{text}");
}

/// Evaluates the only rule for series with these values of the label `i`. Returns its error.
fn evaluate_within(
    budget: &Budget,
    group: &mut RuleGroupState,
    minute: i64,
    series: std::ops::Range<u32>,
) -> Option<String> {
    let element = |i: u32| {
        let labels = Labels::from_pairs([("i", &*i.to_string())]).unwrap();
        promql_engine::VectorSample { labels, value: 1.0, histogram: None }
    };
    let value = promql_engine::Value::Vector { at: TimestampMs(0), samples: series.map(element).collect() };
    let result = RuleResult::new(Arc::clone(group.definition()), 0, at(minute), Ok::<_, std::io::Error>(value));
    let mut result = result.within(budget, group);
    let url = ExternalUrl::default();
    let outside = TemplateContext { external_url: &url, query: &|_| Err(String::new()), on_expanded: &drop };
    let mut steps_left = crate::EVALUATION_STEPS_MAX;
    while !result.is_expanded() {
        result.expand_slice(outside, &mut steps_left);
    }
    group.apply(group.decide(result), DurationMs::ZERO);
    group.status().rules.remove(0).last_error
}

fn group_with(rule: &str) -> RuleGroupState {
    RuleGroupState::new(definition(&format!("groups: [{{name: g, rules: [{rule}]}}]")))
}

#[test]
fn alerts_are_reserved_until_they_are_forgotten() {
    let budget = Budget::new(MemoryPurpose::Alerts, 2_500_000);
    let mut group = group_with(r#"{alert: A, expr: m, annotations: {a: '{{ printf "%100000s" "" }}'}}"#);
    assert_eq!(evaluate_within(&budget, &mut group, 0, 0..4), None);
    assert!(evaluate_within(&budget, &mut group, 1, 0..9).unwrap().contains("allows for alerts"));
    assert_eq!(group.rules[0].alerts.len(), 4, "the alerts keep their state");
    assert_eq!(evaluate_within(&budget, &mut group, 2, 4..8), None);
    assert_eq!(budget.used_bytes() / 300_000, 8, "four are resolved");
    assert_eq!(evaluate_within(&budget, &mut group, 3, 4..8), None, "a full budget fails no rule that does not grow");
    assert!(evaluate_within(&budget, &mut group, 4, 8..12).is_some());
    assert_eq!(evaluate_within(&budget, &mut group, 20, 8..12), None, "the resolved ones have made room");
    let group = group.reloaded(definition("groups: [{name: g, rules: [{alert: A, expr: n}]}]"));
    assert_eq!(budget.used_bytes() / 300_000, 8);
    drop(group);
    assert_eq!(budget.used_bytes(), 0);
}

#[test]
fn recorded_labels_and_the_patterns_of_templates_are_reserved() {
    let budget = Budget::new(MemoryPurpose::Alerts, 1_000_000);
    let mut group = group_with(&format!("{{record: r, expr: m, labels: {{a: {}}}}}", "x".repeat(50_000)));
    assert!(evaluate_within(&budget, &mut group, 0, 0..100).is_some());
    assert_eq!(evaluate_within(&budget, &mut group, 1, 0..10), None);
    assert_eq!(budget.used_bytes() / 50_000, 10);
    let mut group = group_with(r"{alert: A, expr: m, annotations: {a: '{{ match `\pL{50}` `x` }}'}}");
    assert!(evaluate_within(&budget, &mut group, 0, 0..1).is_some());
    let template = &group.definition().rules[0].alerting().unwrap().annotation_templates[0].template;
    assert_eq!(template.as_ref().unwrap().regexp_bytes(), 0);
}

/// Holds every change but the end of a pending alert, and gives the minute of the first miss as the reason.
#[derive(Debug)]
struct HoldsAll;

impl crate::Holds for HoldsAll {
    fn cause(&self, alert: &Alert, transition: Transition) -> Option<Arc<str>> {
        match transition {
            Transition::Fire => Some("backlog".into()),
            Transition::End { .. } if alert.state == AlertState::Pending => None,
            Transition::End { missed_at } => Some((missed_at.to_secs() / 60).to_string().into()),
        }
    }
}

#[test]
fn a_held_alert_neither_fires_nor_ends_and_its_first_miss_survives_a_restart() {
    use promql_engine::Value;
    let mut fixture = Fixture::new("groups: [{name: g, rules: [{alert: A, expr: m}]}]", "m 1");
    for (minute, has_element, is_held, expected) in [
        (0, true, true, "pending backlog"),
        (1, false, true, ""),
        (2, true, false, "firing "),
        (3, false, true, "firing 3"),
        (4, true, true, "firing "),
        (5, false, true, "firing 5"),
        (6, false, true, "firing 5"),
        (7, false, false, ""),
    ] {
        if minute == 6 {
            fixture.restart(1);
        }
        let value = match has_element {
            true => Value::Scalar { at: at(minute).to_ms(), value: 1.0 },
            false => Value::Vector { at: at(minute).to_ms(), samples: Vec::new() },
        };
        let result =
            RuleResult::new(Arc::clone(fixture.group.definition()), 0, at(minute), Ok::<_, std::fmt::Error>(value));
        let decision = fixture.group.decide(result.with_holds(is_held.then(|| Arc::new(HoldsAll) as _)));
        decision.changes.iter().for_each(|change| fixture.committed.apply(change.clone()));
        fixture.group.apply(decision, DurationMs::ZERO);
        let shown = |alert: Alert| format!("{} {}", alert.state.as_str(), alert.held_because.unwrap_or_default());
        assert_eq!(fixture.alerts().pop().map(shown).unwrap_or_default(), expected, "minute {minute}");
    }
}
