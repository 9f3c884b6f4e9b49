//! Reads recorded cases about rules, and shows rules, samples and notifications in their JSON. The tests of
//! `crates/rule-runner` use this file, too.

use harness::conformance::sorted;
use model::{CounterResetHint, DurationMs, FloatHistogram, Labels, SampleValue, TimestampMs, is_stale};
use promql::numbers::{format_e, json_float, parse_time};
use promql::test_expression;
use rules::simulation::StoredSample;
use rules::{Notification, RuleStatus, TimeNs};
use serde_json::{Value, json};

/// 2024-01-01T00:00:00Z, when all cases begin.
pub(crate) const START: TimestampMs = TimestampMs(1_704_067_200_000);

pub(crate) fn duration(value: &Value, default: DurationMs) -> DurationMs {
    value.as_str().map_or(default, |text| DurationMs::parse(text).unwrap())
}

pub(crate) fn time(value: &Value) -> TimeNs {
    let time = value.as_str().and_then(parse_time).unwrap_or_else(|| panic!("{value} is no time"));
    TimeNs(time.seconds * 1_000_000_000 + i64::from(time.nanos))
}

fn rfc3339(at: TimeNs) -> String {
    model::date::format_ns(at.0)
}

pub(crate) fn labels(value: &Value) -> Labels {
    let pairs = value.as_object().unwrap().iter().map(|(name, value)| (name.as_str(), value.as_str().unwrap()));
    Labels::from_pairs(pairs).unwrap()
}

fn labels_json(labels: &Labels) -> Value {
    labels.iter().map(|l| (l.name.to_owned(), Value::from(l.value))).collect::<serde_json::Map<_, _>>().into()
}

pub(crate) fn sample_json(sample: &StoredSample) -> Value {
    let value = match &sample.value {
        SampleValue::Float(v) if is_stale(*v) => "stale".to_owned(),
        SampleValue::Float(v) => json_float(*v).trim_matches('"').to_owned(),
        // The cases have no other hints.
        SampleValue::FloatHistogram(h) if h.counter_reset_hint == CounterResetHint::Gauge => test_expression(h),
        SampleValue::FloatHistogram(h) => {
            test_expression(&FloatHistogram { counter_reset_hint: CounterResetHint::Unknown, ..(**h).clone() })
        }
        SampleValue::Histogram(_) => panic!("rules write float histograms"),
    };
    json!({"labels": labels_json(&sample.labels), "sample": [sample.at.0, value]})
}

pub(crate) fn notification_json(n: &Notification) -> Value {
    json!({
        "labels": labels_json(&n.labels),
        "annotations": *n.annotations,
        "startsAt": rfc3339(n.starts_at),
        "endsAt": rfc3339(n.ends_at),
        "generatorURL": *n.generator_url,
    })
}

pub(crate) fn rule_json(rule: &RuleStatus) -> Value {
    let mut json = json!({"name": rule.name, "health": rule.health.as_str()});
    if let Some(error) = &rule.last_error {
        json["lastError"] = error.as_str().into();
    }
    let Some(alerting) = &rule.alerting else { return json };
    json["state"] = alerting.state().as_str().into();
    let alerts = alerting.alerts.iter().map(|alert| {
        let mut json = json!({
            "labels": labels_json(&alert.labels),
            "annotations": *alert.annotations,
            "state": alert.state.as_str(),
            "activeAt": rfc3339(alert.active_at),
            "value": format_e(alert.value),
        });
        if let Some(since) = alert.keep_firing_since {
            json["keepFiringSince"] = rfc3339(since).into();
        }
        json
    });
    let alerts = sorted(alerts.collect());
    if !alerts.is_empty() {
        json["alerts"] = alerts.into();
    }
    json
}

/// The rules of a case, with their alerts in the order of [`rule_json`].
pub(crate) fn expected_rules(rules: &Value) -> Vec<Value> {
    let mut rules = rules.as_array().unwrap().clone();
    for rule in &mut rules {
        if let Some(alerts) = rule.get_mut("alerts") {
            *alerts = sorted(alerts.as_array().unwrap().clone()).into();
        }
    }
    rules
}
