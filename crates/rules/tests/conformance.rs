//! Compares with the results of Prometheus 3.14 for rule files and groups. They are in `rules`, `rulefmt` and `mixins`
//! of the folder that `NARTHEX_CONFORMANCE` names.

#![expect(clippy::unwrap_used, reason = "cases that cannot be read are to fail the test")]

#[path = "conformance/cases.rs"]
mod cases;

use std::collections::BTreeMap;
use std::fs;
use std::sync::Arc;

use cases::{START, duration, expected_rules, labels, notification_json, rule_json, sample_json, time};
use config::scheme::NameValidation;
use harness::conformance::{self, compare, sorted};
use model::DurationMs;
use rules::simulation::{Settings, Simulation};
use rules::{AlertState, EvaluationSchedule, LoadOptions, RuleGroupState, TimeNs, batches, load};
use serde_json::{Value, json};

/// Cases in which a template reads the first of several series, or an error names one. Prometheus returns series in the
/// order of their first samples. Narthex returns them in the order of their labels, which is the same on every node of a
/// cluster; see docs/reference/compatibility.md, "Order and last digits".
const ORDER_OF_STORAGE: [&str; 2] = ["eval-185", "eval-195"];

/// Runs `check` for all cases of a file, and prints those that fail.
fn check_all(file: &str, check: impl Fn(&Value) -> Result<(), String>) {
    let Some(cases) = conformance::cases(&format!("rules/{file}")) else { return };
    let failed: Vec<String> = cases
        .iter()
        .filter_map(|case| {
            let differs = ORDER_OF_STORAGE.contains(&text(case, "id"));
            let error = match (check(case), differs) {
                (Ok(()), true) => "is no exception".to_owned(),
                (Err(error), false) => error,
                _ => return None,
            };
            Some(format!("{} ({}): {error}", case["id"].as_str().unwrap(), case["about"].as_str().unwrap_or("")))
        })
        .collect();
    assert!(failed.is_empty(), "{} of {} cases of {file} differ:\n{}", failed.len(), cases.len(), failed.join("\n"));
}

fn text<'a>(value: &'a Value, key: &str) -> &'a str {
    value[key].as_str().unwrap_or_else(|| panic!("no {key} in {value}"))
}

fn same<T: PartialEq + std::fmt::Debug>(what: &str, found: T, expected: T) -> Result<(), String> {
    if found == expected { Ok(()) } else { Err(format!("{what}:\n    found    {found:?}\n    expected {expected:?}")) }
}

#[test]
fn groups_evaluate_as_in_prometheus() {
    check_all("eval.jsonl", check_evaluations);
}

#[test]
fn rules_of_users_evaluate_as_in_prometheus() {
    check_all("real.jsonl", check_evaluations);
}

fn check_evaluations(case: &Value) -> Result<(), String> {
    let config = &case["config"];
    let mut options = LoadOptions::default();
    let mut settings = Settings::default();
    settings.external_url = config["external_url"].as_str().unwrap_or("http://prom.example:9090").to_owned();
    settings.resend_delay = duration(&config["resend_delay"], settings.resend_delay);
    settings.query_offset = duration(&config["rule_query_offset"], settings.query_offset);
    if config["external_labels"].is_object() {
        options.external_labels = labels(&config["external_labels"]);
    }
    let loaded = load("rules.yml", text(case, "rules"), &options).map_err(|e| format!("{e:?}"))?;
    let groups = loaded.groups.into_iter().map(|group| (group.name.clone(), RuleGroupState::new(Arc::new(group))));
    let mut groups: BTreeMap<String, RuleGroupState> = groups.collect();
    let mut simulation = Simulation::new(settings, text(case, "load"), START).map_err(|e| e.to_string())?;
    for expected in case["evals"].as_array().unwrap() {
        let group = groups.get_mut(text(expected, "group")).unwrap();
        let at = time(&expected["at"]);
        let done = simulation.evaluate(group, at);
        let what = |what: &str| format!("{what} of {} at {}", expected["group"], expected["at"]);
        let written = sorted(done.written.iter().map(sample_json).collect());
        compare(&what("samples"), &written, &sorted(expected["wrote"].as_array().unwrap().clone()))?;
        let rules: Vec<Value> = group.status().rules.iter().map(rule_json).collect();
        compare(&what("rules"), &rules, &expected_rules(&expected["rules"]))?;
        let sent = done.notifications.iter().map(|notification| {
            let mut json = notification_json(notification);
            if notification.ends_at <= at {
                json["resolved"] = true.into();
            }
            json
        });
        let expected_sent = expected["sent"].as_array().cloned().unwrap_or_default();
        compare(&what("notifications"), &sorted(sent.collect()), &sorted(expected_sent))?;
    }
    Ok(())
}

#[test]
fn rule_files_load_as_in_prometheus() {
    check_all("load.jsonl", |case| {
        let names = match text(case, "name_validation_scheme") {
            "legacy" => NameValidation::Legacy,
            _ => NameValidation::Utf8,
        };
        let options = LoadOptions { names, ..LoadOptions::default() };
        match load("rules.yml", text(case, "rules"), &options) {
            Ok(loaded) => {
                same("loads", true, case["ok"].as_bool().unwrap())?;
                let groups = loaded.groups.iter().filter(|group| !group.rules.is_empty()).map(|group| {
                    let mut json =
                        json!({"name": group.name, "interval": group.interval.as_secs_f64(), "limit": group.limit});
                    if let Some(offset) = group.query_offset.filter(|offset| *offset != DurationMs::ZERO) {
                        json["query_offset"] = offset.to_string().into();
                    }
                    json["rules"] = group.rules.iter().map(definition_json).collect();
                    json
                });
                let groups: Vec<Value> = groups.collect();
                let expected = case["groups"].as_array().cloned().unwrap_or_default();
                same("groups", Value::from(groups).to_string(), with_floats(expected.into()).to_string())
            }
            Err(errors) => {
                let expected = case["errors"].as_array().ok_or_else(|| format!("refused: {errors:?}"))?;
                if expected[0].as_str().unwrap().contains("yaml: ") {
                    return Ok(());
                }
                let errors: Vec<Value> = errors.iter().map(|e| e.prometheus_text().into()).collect();
                same("errors", &errors, expected)
            }
        }
    });
}

fn definition_json(rule: &rules::RuleDefinition) -> Value {
    let kind = if rule.alerting().is_some() { "alerting" } else { "recording" };
    let mut json = json!({"type": kind, "name": rule.name, "query": *rule.query, "labels": rule.labels});
    if let Some(alerting) = rule.alerting() {
        json["duration"] = alerting.for_duration.as_secs_f64().into();
        json["keepFiringFor"] = alerting.keep_firing_for.as_secs_f64().into();
        if !alerting.annotations.is_empty() {
            json["annotations"] = json!(alerting.annotations);
        }
    }
    json
}

/// Converts all durations to floats.
fn with_floats(mut value: Value) -> Value {
    match &mut value {
        Value::Array(items) => items.iter_mut().for_each(|item| *item = with_floats(item.take())),
        Value::Object(fields) => {
            for (key, field) in fields.iter_mut() {
                *field = match field.as_f64() {
                    Some(seconds) if key != "limit" => seconds.into(),
                    _ => with_floats(field.take()),
                };
            }
        }
        _ => {}
    }
    value
}

#[test]
fn groups_run_at_the_times_of_prometheus() {
    check_all("grid.jsonl", |case| {
        let schedule = EvaluationSchedule::new(
            text(case, "file"),
            text(case, "group"),
            duration(&case["interval"], DurationMs::ZERO),
        );
        same("offset", schedule.offset_ns(), case["offset_ns"].as_i64().unwrap())?;
        case["slots"].as_array().unwrap().iter().try_for_each(|slot| {
            let [now, last] = [0, 1].map(|i| time(&slot[i]));
            same(&format!("slot before {}", slot[0]), schedule.last(now), last)
        })
    });
}

#[test]
fn rules_that_may_run_at_once_are_those_of_prometheus() {
    check_all("batches.jsonl", |case| {
        let loaded = load("rules.yml", text(case, "rules"), &LoadOptions::default()).unwrap();
        same("batches", json!(batches(&loaded.groups[0])), case["batches"].clone())
    });
}

#[test]
fn files_have_the_verdicts_of_promtool() {
    let Some(folder) = conformance::path("rulefmt") else { return };
    for line in fs::read_to_string(folder.join("verdicts.tsv")).unwrap().lines().skip(1) {
        let [file, verdict, error] = line.split('\t').collect::<Vec<_>>()[..] else { panic!("{line}") };
        let text = fs::read_to_string(folder.join(file)).unwrap();
        match (verdict, load(file, &text, &LoadOptions::default())) {
            ("loads", Ok(_)) => {}
            ("refused", Err(errors)) => {
                let texts: Vec<String> = errors.iter().map(|e| e.prometheus_text().replace('\n', "\\n")).collect();
                // Prometheus suggests no keys.
                let texts: Vec<&str> = texts.iter().map(|text| text.split("; did you mean").next().unwrap()).collect();
                assert_eq!(texts, [error], "{file}");
                assert!(errors.iter().all(|e| e.at.line > 0), "{file}: {errors:?}");
            }
            (_, found) => panic!("{file}: expected {verdict} {error}, found {found:?}"),
        }
    }
}

#[test]
fn rules_that_users_run_load_and_evaluate() {
    let Some(folder) = conformance::path("mixins") else { return };
    let series = "load 1m\n  up{job=\"node\",instance=\"a:9100\",namespace=\"n\",pod=\"p\"} 1x20\n  \
                  node_filesystem_avail_bytes{job=\"node\",instance=\"a:9100\",fstype=\"ext4\",mountpoint=\"/\"} 100-5x20\n";
    let mut rules = 0;
    for file in ["alertmanager.yaml", "kubePrometheus.yaml", "nodeExporter.yaml", "prometheus.yaml"] {
        let text = fs::read_to_string(folder.join(file)).unwrap();
        let loaded = load(file, &text, &LoadOptions::default()).unwrap_or_else(|e| panic!("{file}: {e:?}"));
        let mut simulation = Simulation::new(Settings::default(), series, START).unwrap();
        for definition in loaded.groups {
            let mut group = RuleGroupState::new(Arc::new(definition));
            for minutes in 0..10 {
                simulation.evaluate(&mut group, TimeNs::from(START + DurationMs::mins(minutes)));
            }
            for rule in group.status().rules {
                assert_eq!(rule.last_error, None, "{file}: {}", rule.name);
                rules += 1;
            }
        }
    }
    assert_eq!(rules, 85, "rules of all files");
}

/// The states are in the order in which an alert reaches them.
#[test]
fn a_rule_shows_the_state_of_the_alert_that_is_furthest() {
    assert!(AlertState::Inactive < AlertState::Pending && AlertState::Pending < AlertState::Firing);
}
