//! What Prometheus 3.14 returned for OTLP requests and stored, from `otlp/` of the folder that `NARTHEX_CONFORMANCE`
//! names.

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use harness::conformance::{self, compare, sorted};

use super::*;

/// Prometheus' text is that of a Go library, so only the status is compared.
const OTHER_SYNTAX_ERROR: [&str; 5] = ["body-json-1", "body-json-3", "body-json-10", "body-protobuf-2", "headers-8"];

/// Narthex accepts more headers: a charset, `identity` and `GZIP`. It gives these responses, and stores both samples of
/// a 200.
const MORE_HEADERS: [(&str, u16, &str); 4] = [
    ("headers-1", 200, ""),
    ("headers-4", 400, "unsupported compression: snappy. Supported: gzip,deflate,zstd,identity\n"),
    ("headers-6", 200, ""),
    ("headers-7", 400, "gzip: invalid header\n"),
];

/// Prometheus stores nothing of a request with an error. Narthex stores this many valid samples.
const NO_ROLLBACK: [(&str, usize); 13] = [
    ("delta", 1),
    ("exemplars-no-value", 1),
    ("exponential-coarse", 2),
    ("gauge-future", 1),
    ("labels-empty-name", 1),
    ("mixed", 4),
    ("names-UnderscoreEscapingWithSuffixes", 25),
    ("names-UnderscoreEscapingWithoutSuffixes", 25),
    ("nhcb-bad-bounds", 1),
    ("nhcb-bad-count", 1),
    ("no-data", 1),
    ("no-name", 1),
    ("sum-unspecified", 1),
];

/// Narthex accepts samples in any order, and keeps the larger of two values. So it returns 200 and stores these.
const ANY_ORDER: [(&str, &[&str]); 5] = [
    ("duplicate-other-value", &["temp 0 2.5"]),
    ("old-sample", &["other 61000 1", "temp 0 2", "temp 60000 1"]),
    ("old-sample-many", &["a 61000 2", "b 0 2", "b 60000 1", "c 61000 1"]),
    ("points", &["temp 0 1", "temp 10000 4", "temp 5000 3"]),
    ("types-one-name", &["x_total 0 5"]),
];

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn labels(series: &Value) -> Labels {
    Labels::from_pairs(promql::parse_metric(series.as_str().unwrap()).unwrap().iter()).unwrap()
}

fn request(recorded: &Value) -> Request {
    let mut body = match (recorded["body_base64"].as_str(), recorded["body"].as_str()) {
        (Some(encoded), _) => STANDARD.decode(encoded).unwrap(),
        (None, Some(text)) => text.into(),
        (None, None) => recorded["otlp"].to_string().into_bytes(),
    };
    let mut headers = BTreeMap::from([("Content-Type", if recorded["encoding"] == "json" { JSON } else { PROTOBUF })]);
    if recorded["gzip"] == true {
        body = gzip(&body);
        headers.insert("Content-Encoding", "gzip");
    }
    headers.extend(list(&recorded["headers"]).map(|pair| (pair[0].as_str().unwrap(), pair[1].as_str().unwrap())));
    let request = Request::builder().method(recorded["method"].as_str().unwrap_or("POST"));
    let request = headers.into_iter().fold(request, |request, (name, value)| request.header(name, value));
    request.uri("/api/v1/otlp/v1/metrics").body(Body::from(body)).unwrap()
}

fn recorded_samples(case: &Value) -> Vec<Value> {
    let of_series = list(&case["stored"]).flat_map(|series| {
        list(&series["samples"]).chain(list(&series["histograms"])).map(|sample| {
            // This hint comes from reading a chunk.
            let value = sample[1].as_str().unwrap().replace(" counter_reset_hint:not_reset", "");
            json!(format!("{} {} {value}", labels(&series["series"]), sample[0].as_i64().unwrap() - AT_MS))
        })
    });
    sorted(of_series.collect())
}

fn check_stored(case: &Value, stored: &Stored) -> Result<(), String> {
    let id = case["id"].as_str().unwrap();
    // Chunks do not keep this hint for their first sample.
    let lines = stored.lines().into_iter().map(|line| json!(line.replace(" counter_reset_hint:reset", "")));
    let found = sorted(lines.collect());
    if let Some((_, count)) = NO_ROLLBACK.iter().find(|(differs, _)| *differs == id) {
        return if found.len() == *count { Ok(()) } else { Err(format!("{} samples: {found:?}", found.len())) };
    }
    if let Some((_, samples)) = ANY_ORDER.iter().find(|(differs, _)| *differs == id) {
        let split = samples.iter().filter_map(|sample| sample.split_once(' '));
        let expected = split.map(|(name, rest)| json!(format!(r#"{{__name__="{name}", job="shop"}} {rest}"#)));
        return compare("samples", &found, &sorted(expected.collect()));
    }
    compare("samples", &found, &recorded_samples(case))?;
    // Exemplars need no feature in Narthex.
    if case["flags"].to_string().contains("exemplar-storage") {
        let text = |series: &Labels, at: &Value, value: &str, labels: &Labels| {
            json!(format!("{series} {at} {value} {labels}"))
        };
        let found = stored.exemplars.iter().map(|e| text(&stored.labels[&e.0], &json!(e.1), &e.2.to_string(), &e.3));
        let expected =
            list(&case["exemplars"]).map(|e| text(&labels(&e[0]), &e[1], e[2].as_str().unwrap(), &labels(&e[3])));
        compare("exemplars", &sorted(found.collect()), &sorted(expected.collect()))?;
    }
    Ok(())
}

async fn check(case: &Value) -> Result<(), String> {
    let id = case["id"].as_str().unwrap();
    let server = Server::new(&case["flags"].to_string(), case["config"].as_str().unwrap_or(""), Limits::default());
    for recorded in list(&case["requests"]) {
        let (status, text) = server.send(request(recorded)).await;
        if let Some((_, own_status, own_text)) = MORE_HEADERS.iter().find(|(differs, ..)| *differs == id) {
            let expected = json!([own_status, own_text, 2 * usize::from(*own_status == 200)]);
            return compare("answer", &[json!([status, text, server.lines().len()])], &[expected]);
        }
        let (without_count, _) = text.split_once(" samples of the request are stored)").unwrap_or_default();
        let text = without_count.rsplit_once('(').map_or(text.as_str(), |(errors, _)| errors);
        let is_equal = match id {
            _ if ANY_ORDER.iter().any(|(differs, _)| *differs == id) => status == 200,
            // The text goes on with the time of the sample.
            "gauge-future" => status == 400 && text.starts_with(recorded["answer"].as_str().unwrap().trim_end()),
            _ if OTHER_SYNTAX_ERROR.contains(&id) => recorded["status"] == status && !text.is_empty(),
            _ => recorded["status"] == status && recorded["answer"] == text,
        };
        if !is_equal {
            return Err(format!("{status} {text:?}, not {} {}", recorded["status"], recorded["answer"]));
        }
    }
    let metrics = server.process.metrics.encode();
    for (name, value) in case["counters"].as_object().into_iter().flatten() {
        if !metrics.contains(&format!("{name} {}\n", value.as_str().unwrap())) {
            return Err(format!("{name} is not {value}"));
        }
    }
    check_stored(case, &server.stored.lock())
}

#[tokio::test(flavor = "multi_thread")]
async fn otlp_is_answered_and_stored_as_by_prometheus() {
    let Some(cases) = conformance::cases("otlp/cases.jsonl") else { return };
    let mut failed = Vec::new();
    for case in &cases {
        failed.extend(check(case).await.err().map(|error| format!("{}: {error}", case["id"])));
    }
    assert!(
        failed.is_empty() && cases.len() >= 132,
        "{} of {} differ:\n{}",
        failed.len(),
        cases.len(),
        failed.join("\n")
    );
}

#[test]
fn the_otlp_block_is_rejected_as_by_prometheus() {
    let Some(cases) = conformance::cases("otlp/configurations.jsonl") else { return };
    for case in cases {
        let loaded = config::parse(case["config"].as_str().unwrap(), "", &config::Defaults::default(), &|_| None);
        assert_eq!(json!(loaded.err().map(|error| error.to_string())), case["error"], "{case}");
    }
}
