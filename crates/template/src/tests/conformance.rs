//! Compares with results of Prometheus, which are in `template/cases.jsonl` of the folder that `NARTHEX_CONFORMANCE`
//! names.

use std::collections::BTreeMap;
use std::rc::Rc;

use model::{FloatHistogram, Labels, SampleValue, TimestampMs};
use promql::{SequenceValue, parse_series_desc};
use serde_json::Value as Json;

use crate::template::MissingKey;
use crate::value::{Alert, Map, Slice, Type, Value};
use crate::{Environment, ExternalUrl, LabelMap, Sample, Template};

fn string(json: &Json, key: &str) -> String {
    json[key].as_str().unwrap_or_default().to_owned()
}

fn histogram(text: &str) -> FloatHistogram {
    let series = parse_series_desc(format!("m {text}"), &|a, _, _| Ok(a.clone())).expect("a histogram");
    match series.values.into_iter().next() {
        Some(SequenceValue::Histogram { histogram, .. }) => (*histogram).clone(),
        other => panic!("{text}: {other:?}"),
    }
}

fn sample_value(json: &Json) -> SampleValue {
    let text = string(json, "value");
    match json["type"].as_str() {
        Some("float") => SampleValue::Float(promql::numbers::parse_float(&text).expect("a float")),
        Some("histogram") => SampleValue::FloatHistogram(Box::new(histogram(&text))),
        other => panic!("{other:?}"),
    }
}

fn label_map(json: &Json) -> BTreeMap<String, String> {
    let entries = json.as_object().into_iter().flatten();
    entries.map(|(name, value)| (name.clone(), value.as_str().expect("a text").to_owned())).collect()
}

fn labels(json: &Json) -> Labels {
    let map = label_map(json);
    Labels::from_pairs(map.iter().map(|(name, value)| (name.as_str(), value.as_str()))).expect("labels")
}

fn list(json: &Json) -> Value {
    let of = match json["of"].as_str() {
        Some("any") => Type::Anys,
        Some("string") => Type::Strings,
        Some("float64") => Type::Floats,
        Some("int") => Type::Ints,
        Some("int64") => Type::Int64s,
        Some("uint") => Type::Uints,
        Some("uint64") => Type::Uint64s,
        other => panic!("{other:?}"),
    };
    Value::Slice(Slice::new(of, json["items"].as_array().into_iter().flatten().map(value).collect()))
}

/// Converts `data` of a case.
fn value(json: &Json) -> Value {
    let text = string(json, "value");
    match json["type"].as_str().expect("a type") {
        "nil" => Value::Invalid,
        "bool" => Value::Bool(text == "true"),
        "int" => Value::int(text.parse().unwrap()),
        "int64" => Value::Int(Type::Int64, text.parse().unwrap()),
        "uint" => Value::Uint(Type::Uint, text.parse().unwrap()),
        "uint64" => Value::Uint(Type::Uint64, text.parse().unwrap()),
        "duration" => Value::duration(text.parse().unwrap()),
        "string" => Value::text(text),
        "float" | "histogram" => Value::from_sample(&sample_value(json)),
        "string map" => Value::Labels(label_map(&json["labels"]).into()),
        "map" => {
            let entries = json["entries"].as_object().into_iter().flatten();
            let entries = entries.map(|(key, json)| (key.as_bytes().into(), value(json))).collect();
            Value::Map(Rc::new(Map { entries, depth: 1 }))
        }
        "list" => list(json),
        "sample" => Value::pointer(Value::Sample(Rc::new(sample(&json["labels"], &json["sample_value"])))),
        "alert" => Value::Alert(Rc::new(Alert {
            labels: LabelMap::from(label_map(&json["labels"])),
            external_labels: LabelMap::from(label_map(&json["external_labels"])),
            external_url: string(json, "external_url").into_bytes().into(),
            value: Value::from_sample(&sample_value(&json["sample_value"])),
        })),
        other => panic!("{other}"),
    }
}

fn sample(names: &Json, value: &Json) -> Sample {
    Sample { labels: labels(names), value: sample_value(value) }
}

fn query(queries: &Json, expression: &str) -> Result<Vec<Sample>, String> {
    if expression == "fails" {
        return Err("the query failed".to_owned());
    }
    let found = queries.get(expression).or(queries.get("*"));
    let samples = found.and_then(Json::as_array).into_iter().flatten();
    Ok(samples.map(|json| sample(&json["labels"], &json["value"])).collect())
}

/// Returns the expanded text or the error.
fn run(case: &Json) -> Result<String, String> {
    let name = string(case, "name");
    let mut template =
        Template::parse(&name, &string(case, "text")).map_err(|e| format!("error parsing template {name}: {e}"))?;
    for option in case["options"].as_array().into_iter().flatten() {
        template.missing_key = match option.as_str() {
            Some("missingkey=zero") => MissingKey::Zero,
            Some("missingkey=error") => MissingKey::Error,
            Some("missingkey=default" | "missingkey=invalid") => MissingKey::Invalid,
            other => panic!("{other:?}"),
        };
    }
    let external_url = ExternalUrl::new(&string(case, "external_url"));
    let response = |expression: &str| query(&case["queries"], expression);
    let now = TimestampMs(case["time_ms"].as_i64().expect("a time"));
    let environment = Environment { now, external_url: &external_url, query: &response };
    template.execute(value(&case["data"]), &environment, &mut 0).map_err(|e| e.to_string())
}

#[test]
fn all_cases_of_texts_end_as_in_prometheus() {
    let Some(cases) = harness::conformance::cases("template/cases.jsonl") else { return };
    let mut checked = 0;
    let mut wrong = Vec::new();
    for case in cases {
        // HTML is for the pages of consoles, which we have not.
        if case["html"] == true {
            continue;
        }
        checked += 1;
        let expected = if case["ok"] == true { Ok(string(&case, "output")) } else { Err(string(&case, "error")) };
        let got = run(&case);
        if got != expected {
            wrong.push(format!(
                "{}\n  data     {}\n  expected {expected:?}\n  got      {got:?}",
                case["text"], case["data"]
            ));
        }
    }
    assert!(wrong.is_empty(), "{} of {checked}:\n{}", wrong.len(), wrong.join("\n"));
    assert!(checked > 0);
}
