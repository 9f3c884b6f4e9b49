//! Previews of rules. The crate `rules` compares their episodes with those of live evaluations.

use std::net::SocketAddr;

use model::TimestampMs;
use querier::ApiOptions;
use serde_json::{Value, json};
use storage::SelectError;

use crate::global_view::store;
use crate::store::MemoryStore;
use crate::{client, start_with};

async fn preview(address: SocketAddr, rules: &str, parameters: &str) -> Value {
    let group = format!("{{name: g, interval: 10s, rules: [{rules}]}}");
    let form = format!("{parameters}&group={}", harness::percent(&group));
    let headers = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = client::send(address, "POST", "/api/v1/preview", &headers, form.as_bytes()).await;
    serde_json::from_slice(&response.body).unwrap()
}

#[tokio::test]
async fn a_label_proxy_cannot_be_bypassed_by_earlier_paths_or_multipart_forms() {
    let (address, _) = start_with(store(&[r#"m{team="a"} 1"#, r#"m{team="b"} 1"#]), ApiOptions::default()).await;
    let query = format!("start=0&end=10&group={}", harness::percent("{name: g, rules: [{alert: A, expr: m}]}"));
    for (earlier, path) in [("rules/preview", "preview"), ("alerts/episodes", "episodes")] {
        for (path, expected) in [(earlier, 404), (path, 200)] {
            let response = client::send(address, "GET", &format!("/api/v1/{path}?{query}"), &[], b"").await;
            assert_eq!(response.status, expected, "{path}");
        }
    }
    let form = b"--b\r\nContent-Disposition: form-data; name=\"match[]\"\r\n\r\nm\r\n--b--\r\n";
    let target = format!("/api/v1/series?match[]={}", harness::percent(r#"m{team="a"}"#));
    let response =
        client::send(address, "POST", &target, &[("Content-Type", "multipart/form-data; boundary=b")], form).await;
    let response: Value = serde_json::from_slice(&response.body).unwrap();
    assert_eq!(response["data"], json!([{"__name__": "m", "team": "a"}]));
}

#[tokio::test]
async fn a_preview_lists_the_newest_episodes_and_counts_all() {
    let options = ApiOptions { external_url: "http://n".to_owned(), ..ApiOptions::default() };
    let (address, _) = start_with(store(&[r#"m{q="a"} 0 1 2 3 0 0 0 4 0 5 6 7"#]), options).await;
    let rules = "{record: r, expr: m}, {alert: A, expr: m > 0, for: 10s, labels: {l: 'of {{ $labels.q }}'}, \
                 annotations: {t: '{{ $value }} at {{ $externalURL }}'}}";
    let episode = json!({
        "labels": {"alertname": "A", "l": "of a", "q": "a"}, "annotations": {"t": "6 at http://n"}, "value": "6e+00",
        "activeAt": "1970-01-01T00:01:30Z", "startsAt": "1970-01-01T00:01:40Z", "endsAt": null,
    });
    let rule = json!({"name": "A", "firings": 2, "firingSeconds": 30, "failedEvaluations": 0, "episodes": [episode]});
    let data = json!({"interval": 10, "start": "1970-01-01T00:00:10Z", "end": "1970-01-01T00:01:50Z", "rules": [rule]});
    assert_eq!(preview(address, rules, "start=1&end=119&limit=1").await, json!({"status": "success", "data": data}));
}

#[tokio::test]
async fn every_range_within_an_episode_shows_its_true_start() {
    let (address, _) = start_with(store(&["m 0x99 1x599 0x99"]), ApiOptions::default()).await;
    for (range, seconds) in [
        ("start=0&end=7900", 5700),
        ("start=1200&end=1400", 100),
        ("start=6000&end=6060", 60),
        ("start=6001&end=6009", 0),
    ] {
        let response = preview(address, "{alert: A, expr: m > 0, for: 5m}", range).await;
        let rule = &response["data"]["rules"][0];
        assert_eq!([&rule["firings"], &rule["firingSeconds"]], [1, seconds], "{range}: {response}");
        let times = [&rule["episodes"][0]["activeAt"], &rule["episodes"][0]["startsAt"]];
        assert_eq!(times, ["1970-01-01T00:16:40Z", "1970-01-01T00:21:40Z"], "{range}");
        assert_eq!(response["warnings"], Value::Null, "{range}");
    }
    let after = preview(address, "{alert: A, expr: m > 0, for: 5m}", "start=7000&end=7900").await;
    assert_eq!(after["data"]["rules"][0]["firings"], 0, "{after}");
}

#[tokio::test]
async fn an_alert_that_is_older_than_the_longest_warm_up_fires_with_a_warning() {
    let (address, _) = start_with(store(&[]), ApiOptions::default()).await;
    let response = preview(address, "{alert: A, expr: vector(1), for: 5m}", "start=200000&end=200060").await;
    assert_eq!(response["data"]["rules"][0]["firingSeconds"], 60, "{response}");
    let warning = "alerts of A may have begun earlier than shown: the preview looks back to 1970-01-02T03:28:20Z";
    assert_eq!(response["warnings"], json!([warning]));
}

#[tokio::test]
async fn old_data_that_fails_or_hangs_only_shortens_the_warm_ups_of_a_group() {
    for error in [Some(SelectError::Unavailable("the store".to_owned())), None] {
        let mut stored = store(&["m 1x999"]);
        stored.broken_before = Some((TimestampMs(8_000_000), error));
        let (address, _) = start_with(stored, ApiOptions::default()).await;
        let rules: Vec<String> = (0..40).map(|index| format!("{{alert: A{index}, expr: m, for: 1m}}")).collect();
        let response = preview(address, &rules.join(", "), "start=9000&end=9060&timeout=20").await;
        assert_eq!(response["data"]["rules"][39]["firingSeconds"], 60, "{response}");
        let warning = response["warnings"][0].as_str().unwrap();
        assert!(warning.starts_with("alerts of A0 may have begun earlier"), "{response}");
    }
}

#[tokio::test]
async fn thirty_days_at_30_seconds_fit_the_limits_of_a_query() {
    let mut stored = MemoryStore::default();
    // It fires for an hour each day, also across the ends of queries.
    stored.load_series(&format!("m{}", " 1 0x22".repeat(30)), 0, 3_600_000);
    for samples_max in [50_000_000, 3000] {
        let query_limits = promql_engine::Limits { samples_max, ..Default::default() };
        let (address, _) = start_with(stored.clone(), ApiOptions { query_limits, ..ApiOptions::default() }).await;
        let group = harness::percent("{name: g, interval: 30s, rules: [{alert: A, expr: m > 0, for: 10m}]}");
        let target = format!("/api/v1/preview?start=0&end=2591999&lookback_delta=1h&group={group}");
        let response: Value =
            serde_json::from_slice(&client::send(address, "GET", &target, &[], b"").await.body).unwrap();
        let rule = &response["data"]["rules"][0];
        assert_eq!([&rule["firings"], &rule["firingSeconds"]], [30, 30 * 50 * 60], "{response}");
    }
}

#[tokio::test]
async fn failed_evaluations_and_metrics_that_did_not_exist_are_warnings() {
    let stored = store(&[r#"m{q="a"} 1x9"#, r#"d{n="1"} 1x9"#, r#"d{n="2"} _x4 1 1 stale"#, "job:late _x5 1x4"]);
    let (address, _) = start_with(stored, ApiOptions::default()).await;
    let recorded = ": a preview reads only stored series, and evaluates no recording rule";
    let late = format!("job:late has no samples from the start until 1970-01-01T00:00:40Z{recorded}");
    for (rules, firings, warning) in [
        ("{alert: A, expr: m * on () d}", 1, "2 evaluations of A would have failed, the first at 1970-01-01T00:00:40Z"),
        ("{alert: A, expr: 'job:late'}", 1, &late),
        ("{record: r, expr: m}, {alert: A, expr: r}", 0, &format!("r has no samples in this range{recorded}")),
        ("{alert: A, expr: m, annotations: {a: '{{ query \"m\" }}'}}", 1, "a preview evaluates no queries"),
        ("{alert: A, expr: m, annotations: {a: 'a slow query on {{ $labels.q }}'}}", 1, ""),
        // In a rule, `end()` is the time of each evaluation.
        ("{alert: A, expr: 'count(d @ end()) == 2'}", 1, ""),
    ] {
        let response = preview(address, rules, "start=0&end=90").await;
        assert_eq!(response["data"]["rules"][0]["firings"], firings, "{response}");
        let found = response["warnings"][0].as_str().unwrap_or_default();
        assert!(found.starts_with(warning) && found.is_empty() == warning.is_empty(), "{response}");
    }
}

#[tokio::test]
async fn a_metric_with_a_single_sample_is_found_in_a_long_range() {
    let (address, _) = start_with(store(&["rare _x1234 1"]), ApiOptions::default()).await;
    let response = preview(address, "{alert: A, expr: rare}", "start=0&end=1000000").await;
    assert_eq!(response["warnings"], json!(["rare has no samples from the start until 1970-01-01T03:25:30Z"]));
}

#[tokio::test]
async fn a_rule_that_always_fails_is_rejected() {
    let (address, _) = start_with(store(&[r#"d{n="1"} 1"#, r#"d{n="2"} 1"#]), ApiOptions::default()).await;
    let response = preview(address, "{alert: A, expr: d * on () d}", "start=0&end=10010&lookback_delta=1d").await;
    let error = "over 1000 evaluations would have failed, as at 1970-01-01T02:46:40Z: found duplicate series";
    assert!(response["error"].as_str().unwrap().starts_with(error), "{response}");
}

#[tokio::test]
async fn bad_requests_name_their_mistake() {
    let query_limits = promql_engine::Limits { samples_max: 1, ..Default::default() };
    let options = ApiOptions { query_limits, ..ApiOptions::default() };
    let (address, _) = start_with(store(&[r#"m{q="a"} 1x9"#, r#"m{q="b"} 1x9"#]), options).await;
    let good = "{alert: A, expr: m}";
    for (rules, parameters, error) in [
        ("{alert: A, expr: 'm >'}", "start=0&end=9", "rule 1, \"A\": could not parse expression"),
        ("{alert: A, expr: 'm[1m]'}", "start=0&end=9", "invalid parameter \"group\": invalid expression type"),
        (&" ".repeat(128 << 10), "start=0&end=9", "more than 131072 bytes"),
        (good, "end=9", "invalid parameter \"start\""),
        (good, "start=-1&end=9", "between 1970 and 2262"),
        (good, "start=9&end=1", "the range has no past evaluation at an interval of 10s"),
        (good, "start=9000000000&end=9000000090", "the range has no past evaluation"),
        (good, "start=0&end=11000000", "more than 1100000 evaluations"),
        (good, "start=0&end=90", "too many samples"),
        ("{alert: A, expr: n}, {alert: B, expr: m}", "start=0&end=90", "B: query processing would load too many"),
        (good, "start=0&end=90&timeout=0.000001", "timed out"),
    ] {
        let response = preview(address, rules, parameters).await;
        assert!(response["error"].as_str().is_some_and(|text| text.contains(error)), "{parameters}: {response}");
    }
}
