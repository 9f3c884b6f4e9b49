//! The recorded responses of Prometheus 3.14 to the same requests over the same data.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

#[path = "api/changes.rs"]
mod changes;
#[path = "common/client.rs"]
mod client;
#[path = "common/compare.rs"]
mod compare;
#[path = "api/episodes.rs"]
mod episodes;
#[path = "common/rules.rs"]
mod evaluated_rules;
#[path = "api/filtered_rules.rs"]
mod filtered_rules;
#[path = "api/global_view.rs"]
mod global_view;
#[path = "api/preview.rs"]
mod preview;
#[path = "api/process_status.rs"]
mod process_status;
#[path = "api/reasons.rs"]
mod reasons;
#[path = "api/remote_read.rs"]
mod remote_read;
#[path = "common/sources.rs"]
mod sources;
#[path = "common/store.rs"]
mod store;
#[path = "api/store_api.rs"]
mod store_api;
#[path = "api/target_details.rs"]
mod target_details;
#[path = "api/tenants.rs"]
mod tenancy;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

use client::HttpResponse;
use evaluator::{Evaluator, Limits};
use model::{DurationMs, Labels, Metadata, MetricType, SampleValue, TimestampMs};
use process::{ComputePool, Process};
use promql_engine as engine;
use querier::{
    ActiveTarget, Api, ApiOptions, ApiSources, DroppedTarget, TargetHealth, TargetMetadata, TargetsSnapshot,
};
use relabel::{Draft, Fields, NameValidation};
use rules::GroupStatus;
use rules::simulation::StoredSample;
use serde_json::{Value, json};
use sources::FakeProcess;
use store::MemoryStore;
use tokio::net::TcpListener;

/// Paths whose responses may differ, with the number of cases and the reason. A case that does not differ needs no
/// entry, so an implemented feature lowers a count.
const EXCEPTIONS: [(&str, usize, &str); 3] = [
    ("/api/v1/otlp/v1/metrics", 1, "the listener names the flag, not this router"),
    ("/api/v1/status/flags", 1, "the flags are Prometheus' own"),
    ("/api/v1/features", 1, "what is on differs between systems"),
];

/// The recorded request times out after 20 ms, but usually succeeds here. `limits.rs` tests timeouts.
const TOO_FAST: &str = "query_range-082";

/// Number of recorded requests that do not write.
const CASES: usize = 536;

fn load(root: &std::path::Path) -> MemoryStore {
    let mut store = MemoryStore::default();
    store.load_openmetrics(&std::fs::read(root.join("data.om")).unwrap());
    store.load_extra(&std::fs::read_to_string(root.join("data_extra.jsonl")).unwrap());
    store
}

/// Uses the sample limit of the recorded server.
async fn start(store: MemoryStore) -> (SocketAddr, Arc<FakeProcess>) {
    let query_limits = engine::Limits { samples_max: 50_000, ..Default::default() };
    start_with(store, ApiOptions { query_limits, ..ApiOptions::default() }).await
}

async fn start_with(store: MemoryStore, options: ApiOptions) -> (SocketAddr, Arc<FakeProcess>) {
    start_process(store, options, FakeProcess::default()).await
}

async fn start_process(
    store: MemoryStore,
    options: ApiOptions,
    process: FakeProcess,
) -> (SocketAddr, Arc<FakeProcess>) {
    let process = Arc::new(process);
    let router = router_of(store, options, &process);
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, router).await });
    (address, process)
}

fn router_of(store: MemoryStore, options: ApiOptions, process: &Arc<FakeProcess>) -> axum::Router {
    let store = Arc::new(store);
    let pool = ComputePool::start(2, 64).unwrap();
    let evaluator = Evaluator::new(store.clone(), pool, Limits::default());
    let sources = ApiSources {
        status: process.clone(),
        lifecycle: process.clone(),
        targets: Some(process.clone()),
        metadata: Some(process.clone()),
        exemplars: Some(store),
        rules: Some(process.clone()),
        process: Process::default(),
    };
    Arc::new(Api::new(evaluator, sources, options)).router()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recorded_answers_hold() {
    let Some(root) = harness::conformance::path("api") else { return };
    let store = load(&root);
    let (address, _) = start(store).await;
    let cases = std::fs::read_to_string(root.join("requests.jsonl")).unwrap();
    let cases = cases.lines().map(|l| serde_json::from_str::<Value>(l).unwrap());
    let cases = cases.filter(|c| c["data"] == "data" && c.get("writes").is_none());
    let mut explained = vec![0; EXCEPTIONS.len()];
    let mut failed = Vec::new();
    let mut held = 0;
    for case in cases {
        let response = client::send_case(address, &case).await;
        let differs = match case["id"] == TOO_FAST && response.status == 200 {
            true => Ok(()),
            false => compare::compare(&case, &response, &address.to_string(), 0),
        };
        match (differs, EXCEPTIONS.iter().position(|(path, _, _)| case["path"] == *path)) {
            (Ok(()), _) => held += 1,
            (Err(_), Some(at)) => explained[at] += 1,
            (Err(e), None) => failed.push(format!("{} {} {}: {e}", case["id"], case["path"], case["query"])),
        }
    }
    assert!(failed.is_empty(), "{held} held, {} failed\n{}", failed.len(), failed.join("\n"));
    let counts: Vec<usize> = EXCEPTIONS.iter().map(|(_, count, _)| *count).collect();
    let reasons: Vec<&str> = EXCEPTIONS.iter().map(|(_, _, reason)| *reason).collect();
    assert_eq!(explained, counts, "exceptions: {reasons:?}");
    assert_eq!(held, CASES - counts.iter().sum::<usize>());
}

async fn get(address: SocketAddr, target: &str) -> HttpResponse {
    client::send(address, "GET", target, &[], b"").await
}

/// A store of `series` with `points` samples a minute each.
fn many(series: usize, points: usize) -> MemoryStore {
    let mut page = String::new();
    for s in 0..series {
        for p in 0..points {
            page.push_str(&format!("m{{s=\"{s}\"}} {} {}\n", (s * points + p) as f64 / 7.0, 60 * p));
        }
    }
    page.push_str("# EOF\n");
    let mut store = MemoryStore::default();
    store.load_openmetrics(page.as_bytes());
    store
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn answers_equal_those_of_prometheus_byte_for_byte() {
    let mut store = MemoryStore::default();
    store.load_openmetrics(b"a{l=\"<&>\\\"\"} 0.1 1.5\na{l=\"x\"} -0 1.5\n# EOF\n");
    let (address, _) = start(store).await;
    for (target, expected) in [
        (
            "/api/v1/query?query=a&time=1.5",
            r#"{"status":"success","data":{"resultType":"vector","result":[{"metric":{"__name__":"a","l":"<&>\""},"value":[1.500,"0.1"]},{"metric":{"__name__":"a","l":"x"},"value":[1.500,"-0"]}]}}"#,
        ),
        (
            "/api/v1/query_range?query=a%7Bl=%22x%22%7D&start=1.5&end=3&step=1",
            r#"{"status":"success","data":{"resultType":"matrix","result":[{"metric":{"__name__":"a","l":"x"},"values":[[1.500,"-0"],[2.500,"-0"]]}]}}"#,
        ),
        (
            "/api/v1/query?query=1e-7&time=1.5",
            r#"{"status":"success","data":{"resultType":"scalar","result":[1.5,"0.0000001"]}}"#,
        ),
        (
            "/api/v1/query?query=%22%3Ca%3E%22&time=0",
            r#"{"status":"success","data":{"resultType":"string","result":[0,"\u003ca\u003e"]}}"#,
        ),
        ("/api/v1/label/l/values", r#"{"status":"success","data":["\u003c\u0026\u003e\"","x"]}"#),
        (
            "/api/v1/query?query=%3C",
            r#"{"status":"error","errorType":"bad_data","error":"invalid parameter \"query\": 1:1: parse error: unexpected \u003cop:\u003c\u003e"}"#,
        ),
    ] {
        assert_eq!(get(address, target).await.text(), expected, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn samples_are_counted_per_step_with_stats_all() {
    let mut store = MemoryStore::default();
    store.load_openmetrics(b"a 1 0\na 2 15\na 3 30\na 4 45\na 5 60\n# EOF\n");
    let engine = engine::Options { per_step_stats: true, ..engine::Options::default() };
    let (address, _) = start_with(store, ApiOptions { engine, ..ApiOptions::default() }).await;
    // Each window has two samples. All windows but the first read only one new sample.
    let of_windows = r#"{"totalQueryableSamplesPerStep":[[30,2],[45,2],[60,2]],"totalQueryableSamples":6,"samplesReadPerStep":[[30,2],[45,1],[60,1]],"samplesRead":4,"#;
    let of_instants = r#"{"totalQueryableSamplesPerStep":[[14.5,1],[29.5,1]],"totalQueryableSamples":2,"samplesReadPerStep":[[14.5,1],[29.5,1]],"samplesRead":2,"#;
    let of_one = r#"{"totalQueryableSamplesPerStep":[[60,4]],"totalQueryableSamples":4,"samplesReadPerStep":[[60,4]],"samplesRead":4,"#;
    let without_steps = r#"{"totalQueryableSamples":4,"samplesRead":4,"#;
    for (target, expected) in [
        ("query_range?query=sum_over_time(a%5B30s%5D)&start=30&end=60&step=15&stats=all", of_windows),
        ("query_range?query=a&start=14.5&end=30&step=15&stats=all", of_instants),
        ("query?query=sum_over_time(a%5B1m%5D)&time=60&stats=all", of_one),
        ("query?query=sum_over_time(a%5B1m%5D)&time=60&stats=true", without_steps),
    ] {
        let text = get(address, &format!("/api/v1/{target}")).await.text();
        let (_, samples) = text.split_once("\"samples\":").unwrap_or_else(|| panic!("{target}: {text}"));
        let (counts, peak) = samples.split_at(samples.find("\"peakSamples\":").unwrap());
        assert_eq!(counts, expected, "{target}");
        assert!(peak.ends_with("}}}"), "{target}: {peak}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_large_result_is_streamed_completely() {
    let (address, _) = start_with(many(300, 150), ApiOptions::default()).await;
    let target = "/api/v1/query_range?query=m&start=0&end=8940&step=60";
    let plain = get(address, target).await;
    assert_eq!(plain.header("transfer-encoding"), Some("chunked"));
    let json: Value = serde_json::from_slice(&plain.body).unwrap();
    let series = json["data"]["result"].as_array().unwrap();
    assert_eq!(series.len(), 300);
    assert!(series.iter().all(|s| s["values"].as_array().unwrap().len() == 150));
    for encoding in ["gzip", "deflate"] {
        let packed = client::send(address, "GET", target, &[("Accept-Encoding", encoding)], b"").await;
        assert_eq!(packed.header("content-encoding"), Some(encoding));
        assert_eq!(packed.body, plain.body, "{encoding}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_lifecycle_api_must_be_enabled() {
    let options = ApiOptions { lifecycle_enabled: true, ..ApiOptions::default() };
    let (address, process) = start_with(MemoryStore::default(), options).await;
    let post = |target: &'static str| client::send(address, "POST", target, &[], b"");
    let shown = |response: HttpResponse| (response.status, response.text());
    assert_eq!(shown(post("/-/reload").await), (200, String::new()));
    process.set_reload_error("bad yaml");
    assert_eq!(shown(post("/-/reload").await), (500, "failed to reload config: bad yaml\n".to_owned()));
    assert_eq!(shown(post("/-/quit").await), (200, "Requesting termination... Goodbye!".to_owned()));
    assert_eq!(shown(post("/-/quit").await), (200, "Termination already in progress.".to_owned()));
    // The process is shutting down.
    for target in ["/-/ready", "/api/v1/query?query=1", "/api/v1/targets", "/api/v1/search/label_names"] {
        let response = get(address, target).await;
        assert_eq!(response.header("x-prometheus-stopping"), Some("true"), "{target}");
        assert_eq!(shown(response), (503, "Service Unavailable".to_owned()), "{target}");
    }
    for target in ["/-/healthy", "/metrics", "/api/v1/notifications", "/api/v1/status/walreplay"] {
        assert_eq!(get(address, target).await.status, 200, "{target}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn missing_endpoints_say_so_and_requests_are_counted() {
    let (address, _) = start(MemoryStore::default()).await;
    get(address, "/api/v1/label/a/values").await;
    let response = client::send(address, "POST", "/api/v1/write", &[], b"").await;
    let expected =
        r#"{"status":"error","errorType":"not_found","error":"Narthex does not have remote write in this role yet"}"#;
    assert_eq!((response.status, response.text().as_str()), (404, expected));
    let metrics = get(address, "/metrics").await.text();
    for line in [
        "prometheus_http_requests_total{code=\"404\",handler=\"/api/v1/write\"} 1",
        "prometheus_http_requests_total{code=\"200\",handler=\"/api/v1/label/:name/values\"} 1",
        "prometheus_http_request_duration_seconds_count{handler=\"/api/v1/write\"} 1",
    ] {
        assert!(metrics.lines().any(|l| l == line), "{line} in {metrics}");
    }
}

/// The results of several selectors are merged in the order of labels before the limit applies.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_limit_keeps_the_first_series_by_labels_of_several_selectors() {
    let mut store = MemoryStore::default();
    let series =
        |name: &str, n: usize| format!(r#"{{"labels":{{"__name__":"{name}","n":"{n:03}"}},"samples":[[1000,"1"]]}}"#);
    let lines: Vec<String> = (0..600).flat_map(|n| [series("b", n), series("a", n)]).collect();
    store.load_extra(&lines.join("\n"));
    let (address, _) = start(store).await;
    let response =
        get(address, "/api/v1/series?match[]=b&match[]=%7B__name__=~%22a|b%22%7D&limit=3&start=0&end=2").await;
    let expected: Vec<String> = (0..3).map(|n| format!(r#"{{"__name__":"a","n":"{n:03}"}}"#)).collect();
    assert!(response.text().contains(&format!("\"data\":[{}]", expected.join(","))), "{}", response.text());
    assert!(response.text().contains("results truncated due to limit"), "{}", response.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_part_of_an_expression_is_explained() {
    let mut store = MemoryStore::default();
    let series = |name: &str, job: &str, n: usize| {
        format!(r#"{{"labels":{{"__name__":"{name}","job":"{job}","n":"{n}"}},"samples":[[1000,"1"],[2000,"2"]]}}"#)
    };
    let lines = [series("a", "x", 1), series("a", "x", 2), series("a", "y", 3), series("b", "x", 4)];
    store.load_extra(&lines.join("\n"));
    let (address, _) = start(store).await;
    // The non-ASCII letter shows that positions count UTF-16 units.
    let query = r#"vector(1) and on ("ü") sum by (job) ((rate(a{job=~"x|y"}[5s]))) > 1e3 or count_over_time(b[3s:1s])"#;
    let encoded: String = query.bytes().map(|b| format!("%{b:02X}")).collect();
    let response = get(address, &format!("/api/v1/explain?query={encoded}&time=2")).await;
    let data: Value = serde_json::from_slice(&response.body).unwrap();
    let units: Vec<u16> = query.encode_utf16().collect();
    let part = |part: &Value| {
        let [from, to] = ["from", "to"].map(|name| usize::try_from(part[name].as_u64().unwrap()).unwrap());
        let text = String::from_utf16(&units[from..to]).unwrap();
        assert!(part["seconds"].as_f64().unwrap() > 0.0 && part.get("nodes").is_none(), "{part}");
        format!("{} {} {} {}: {text}", part["depth"], part["kind"].as_str().unwrap(), part["series"], part["samples"])
    };
    let parts: Vec<String> =
        data["data"]["parts"].as_array().unwrap_or_else(|| panic!("{data}")).iter().map(part).collect();
    let rate = r#"rate(a{job=~"x|y"}[5s])"#;
    let expected = [
        format!("0 binary 1 8: {query}"),
        format!("1 binary 0 6: vector(1) and on (\"ü\") sum by (job) (({rate})) > 1e3"),
        "2 call 1 0: vector(1)".to_owned(),
        format!("2 binary 0 6: sum by (job) (({rate})) > 1e3"),
        format!("3 aggregation 2 6: sum by (job) (({rate}))"),
        format!("4 call 3 6: {rate}"),
        r#"5 selector 3 6: a{job=~"x|y"}[5s]"#.to_owned(),
        "1 call 1 2: count_over_time(b[3s:1s])".to_owned(),
        "2 subquery 1 2: b[3s:1s]".to_owned(),
        "3 selector 1 1: b".to_owned(),
    ];
    assert_eq!(parts, expected);
    let response = get(address, "/api/v1/explain?query=sum(a)&start=1&end=2.5&step=0.5").await;
    let execution = serde_json::from_slice::<Value>(&response.body).unwrap()["data"]["execution"].take();
    let slice = &execution["slices"][0];
    let task = &execution["slices"][0]["tasks"][0];
    let found = format!("{} {} {} {} {}", slice["end"], slice["steps"], task["selector"], task["series"], task["node"]);
    assert_eq!(found, r#"2.5 4 "{__name__=\"a\"}" 3 null"#, "{execution}");
    assert!(get(address, "/api/v1/query?query=a&pushdown=no").await.text().contains("expected true, false or always"));
    let many = format!("/api/v1/explain?query={}1&time=2", "time()%2B".repeat(100));
    assert!(get(address, &many).await.text().contains("more than 100 parts"));
    assert_eq!(get(address, "/api/v1/explain?query=sum(").await.status, 400);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_form_that_is_too_large_is_rejected() {
    let options = ApiOptions { body_bytes_max: 100, ..ApiOptions::default() };
    let (address, _) = start_with(MemoryStore::default(), options).await;
    let form = [("Content-Type", "application/x-www-form-urlencoded")];
    let response = client::send(address, "POST", "/api/v1/query", &form, "query=1+".repeat(20).as_bytes()).await;
    assert_eq!(response.status, 400);
    assert!(response.text().contains("http: POST too large"), "{}", response.text());
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn federation_returns_the_newest_sample_of_each_series() {
    let now = process::clock::now().0 / 1000;
    let old = now - 60;
    let fresh = now - 10;
    let outside = now - 400;
    let page = format!(
        "b{{instance=\"i\",x=\"<\\\"\"}} 1 {old}\nb{{instance=\"i\",x=\"<\\\"\"}} 2.5 {fresh}\n\
         b{{cluster=\"own\"}} NaN {fresh}\na 1e21 {fresh}\nc 7 {outside}\n# EOF\n"
    );
    let mut store = MemoryStore::default();
    store.load_openmetrics(page.as_bytes());
    let stale = format!(r#"{{"labels":{{"__name__":"d"}},"samples":[[{old}000,"1"],[{fresh}000,"stale"]]}}"#);
    store.load_extra(&stale);
    // Histograms with custom buckets become classic ones; exponential ones are omitted.
    for (name, text) in [
        ("h", "{{schema:-53 sum:3.5 count:8 custom_values:[0.1 1 10] buckets:[2 0 5 1]}}"),
        ("native", "{{schema:0 sum:1 count:2 buckets:[1 1]}}"),
    ] {
        store.load_extra(&format!(r#"{{"labels":{{"__name__":"{name}"}},"samples":[[{fresh}000,"{text}"]]}}"#));
    }
    let (address, _) = start(store).await;
    // Here an empty selector selects nothing.
    assert_eq!(get(address, "/federate?match[]=%7B%7D").await.text(), "");
    let response = get(address, "/federate?match[]=%7B__name__!=%22%22%7D&match[]=a").await;
    let expected = format!(
        "# TYPE a untyped\na{{cluster=\"golden\",instance=\"\"}} 1e+21 {fresh}000\n\
         # TYPE b untyped\nb{{cluster=\"own\",instance=\"\"}} NaN {fresh}000\n\
         b{{instance=\"i\",x=\"<\\\"\",cluster=\"golden\"}} 2.5 {fresh}000\n\
         # TYPE h histogram\n\
         h_bucket{{cluster=\"golden\",instance=\"\",le=\"0.1\"}} 2 {fresh}000\n\
         h_bucket{{cluster=\"golden\",instance=\"\",le=\"1\"}} 2 {fresh}000\n\
         h_bucket{{cluster=\"golden\",instance=\"\",le=\"10\"}} 7 {fresh}000\n\
         h_bucket{{cluster=\"golden\",instance=\"\",le=\"+Inf\"}} 8 {fresh}000\n\
         h_sum{{cluster=\"golden\",instance=\"\"}} 3.5 {fresh}000\n\
         h_count{{cluster=\"golden\",instance=\"\"}} 8 {fresh}000\n"
    );
    assert_eq!(response.text(), expected);
}

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn scraping_process() -> FakeProcess {
    let active = |pool: &str, instance: &str, last_scrape| ActiveTarget {
        discovered_labels: labels(&[("__address__", instance), ("job", pool)]),
        labels: labels(&[("instance", instance), ("job", pool)]),
        scrape_pool: pool.to_owned(),
        scrape_url: format!("http://{instance}/metrics?a=1&b=2"),
        global_url: format!("http://{instance}/metrics"),
        last_scrape,
        last_scrape_seconds: 0.0105,
        health: if last_scrape.is_some() { TargetHealth::Up } else { TargetHealth::Unknown },
        scrape_interval: "15s".to_owned(),
        scrape_timeout: "10s".to_owned(),
        ..ActiveTarget::default()
    };
    let scraped = Some(TimestampMs(1_700_000_400_250));
    let dropped = DroppedTarget {
        discovered_labels: labels(&[("__address__", "c:1")]),
        scrape_pool: "x".to_owned(),
        relabel_rule: Some(1),
    };
    let family = |instance: &str, family: &str, help: &str| TargetMetadata {
        target: labels(&[("instance", instance)]),
        family: family.to_owned(),
        metadata: Metadata { metric_type: MetricType::Counter, help: help.to_owned(), unit: "s".to_owned() },
    };
    let set = Fields {
        source_labels: Some(vec!["zone".to_owned()]),
        target_label: Some("region".to_owned()),
        ..Fields::default()
    };
    let drop = Fields {
        source_labels: Some(vec!["job".to_owned()]),
        regex: Some("b".to_owned()),
        action: Some(Some("drop".to_owned())),
        ..Fields::default()
    };
    let rule = |fields| Draft::new(fields).unwrap().validate(NameValidation::Utf8).unwrap();
    FakeProcess {
        targets: TargetsSnapshot {
            active: vec![active("x", "b:1", scraped), active("x", "a:1", None), active("a", "z:1", scraped)],
            dropped: vec![dropped],
            dropped_counts: [("x".to_owned(), 1), ("a".to_owned(), 0)].into(),
            ..TargetsSnapshot::default()
        },
        relabel_rules: [set, drop].map(rule).into(),
        metadata: vec![family("a", "f", "F"), family("a", "g", "G"), family("b", "f", "F")],
        ..FakeProcess::default()
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_and_their_metadata_are_listed() {
    let (address, _) = start_process(MemoryStore::default(), ApiOptions::default(), scraping_process()).await;
    let z = r#"{"discoveredLabels":{"__address__":"z:1","job":"a"},"labels":{"instance":"z:1","job":"a"},"scrapePool":"a","scrapeUrl":"http://z:1/metrics?a=1\u0026b=2","globalUrl":"http://z:1/metrics","lastError":"","lastScrape":"2023-11-14T22:20:00.25Z","lastScrapeDuration":0.0105,"health":"up","scrapeInterval":"15s","scrapeTimeout":"10s"}"#;
    let z_short = z.replace(r#""discoveredLabels":{"__address__":"z:1","job":"a"},"#, "");
    let c = r#"{"discoveredLabels":{"__address__":"c:1"},"scrapePool":"x","relabelRule":1}"#;
    let f = r#"{"target":{"instance":"a"},"metric":"f","type":"counter","help":"F","unit":"s"}"#;
    for (target, expected) in [
        ("targets?state=active&scrapePool=a", format!(r#"{{"activeTargets":[{z}],"droppedTargets":[],"droppedTargetCounts":null}}"#)),
        ("targets?state=active&scrapePool=a&discoveredLabels=false", format!(r#"{{"activeTargets":[{z_short}],"droppedTargets":[],"droppedTargetCounts":{{"a":0,"x":1}}}}"#)),
        ("targets?state=dropped&discoveredLabels=false", r#"{"activeTargets":[],"droppedTargets":[{"scrapePool":"x","relabelRule":1}],"droppedTargetCounts":{"a":0,"x":1}}"#.to_owned()),
        ("targets?state=DROPPED", format!(r#"{{"activeTargets":[],"droppedTargets":[{c}],"droppedTargetCounts":{{"a":0,"x":1}}}}"#)),
        ("scrape_pools", r#"{"scrapePools":["a","x"]}"#.to_owned()),
        ("targets/metadata?limit=1", format!("[{f},{}]", f.replace("\"f\"", "\"g\"").replace('F', "G"))),
        ("targets/metadata?limit=0", "[]".to_owned()),
        ("targets/metadata?metric=g", r#"[{"target":{"instance":"a"},"type":"counter","help":"G","unit":"s"}]"#.to_owned()),
        ("targets/metadata?match_target=%7Binstance%3D%22b%22%7D&metric=f", r#"[{"target":{"instance":"b"},"type":"counter","help":"F","unit":"s"}]"#.to_owned()),
        ("metadata?limit_per_metric=1", r#"{"f":[{"type":"counter","unit":"s","help":"F"}],"g":[{"type":"counter","unit":"s","help":"G"}]}"#.to_owned()),
        ("metadata?limit=1&metric=g", r#"{"g":[{"type":"counter","unit":"s","help":"G"}]}"#.to_owned()),
        (
            "targets/relabel_steps?scrapePool=x&labels=%7B%22job%22:%22b%22,%22zone%22:%22eu%22%7D",
            r#"{"steps":[{"rule":{"source_labels":["zone"],"separator":";","regex":"(.*)","target_label":"region","replacement":"$1","action":"replace"},"output":{"job":"b","region":"eu","zone":"eu"},"keep":true},{"rule":{"source_labels":["job"],"separator":";","regex":"b","replacement":"$1","action":"drop"},"output":{},"keep":false}]}"#.to_owned(),
        ),
    ] {
        let response = get(address, &format!("/api/v1/{target}")).await.text();
        assert_eq!(response, format!("{{\"status\":\"success\",\"data\":{expected}}}"), "{target}");
    }
    let all: Value = serde_json::from_slice(&get(address, "/api/v1/targets").await.body).unwrap();
    let urls: Vec<&str> =
        all["data"]["activeTargets"].as_array().unwrap().iter().map(|t| t["globalUrl"].as_str().unwrap()).collect();
    assert_eq!(
        urls,
        ["http://z:1/metrics", "http://b:1/metrics", "http://a:1/metrics"],
        "by pool, then as they were given"
    );
    assert_eq!(all["data"]["activeTargets"][2]["lastScrape"], "0001-01-01T00:00:00Z");
    let unknown = get(address, "/api/v1/targets/relabel_steps?scrapePool=nope&labels=%7B%7D").await.text();
    assert!(unknown.contains(r#"error retrieving scrape config: scrape pool \"nope\" not found"#), "{unknown}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_step_that_maps_a_label_to_an_empty_name_shows_the_other_labels() {
    let map = Fields { regex: Some("zon.".to_owned()), action: Some(Some("labelmap".to_owned())), ..Fields::default() };
    let relabel_rules = vec![Draft::new(map).unwrap().validate(NameValidation::Utf8).unwrap()];
    let process = FakeProcess { relabel_rules, ..scraping_process() };
    let (address, _) = start_process(MemoryStore::default(), ApiOptions::default(), process).await;
    let response =
        get(address, "/api/v1/targets/relabel_steps?scrapePool=x&labels=%7B%22zone%22:%22eu%22%7D").await.text();
    assert!(response.contains(r#""output":{"zone":"eu"},"keep":true"#), "{response}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn targets_of_a_cluster_are_listed_with_their_scrapers_and_warnings() {
    let mut process = scraping_process();
    process.targets.active[0].scraper = Some("s&1".to_owned());
    process.target_warnings = vec!["scraper s2 is away".to_owned()];
    let (address, _) = start_process(MemoryStore::default(), ApiOptions::default(), process).await;
    let of_b = get(address, "/api/v1/targets?scrapePool=x&state=active").await.text();
    assert_eq!(of_b.matches(r#""scrapeTimeout":"10s","scraper":"s\u00261"}"#).count(), 1, "{of_b}");
    assert_eq!(of_b.matches("\"scraper\"").count(), 1, "{of_b}");
    for target in ["targets", "scrape_pools", "targets/metadata", "targets/relabel_steps?scrapePool=x&labels=%7B%7D"] {
        let response = get(address, &format!("/api/v1/{target}")).await.text();
        assert!(response.ends_with(r#","warnings":["scraper s2 is away"]}"#), "{response}");
    }
    // The scraper that does not respond may know the pool.
    let unknown = get(address, "/api/v1/targets/relabel_steps?scrapePool=nope&labels=%7B%7D").await.text();
    assert_eq!(
        unknown,
        r#"{"status":"error","errorType":"unavailable","error":"error retrieving scrape config: scrape pool \"nope\" not found: scraper s2 is away"}"#
    );
}

const FRESH_CASES: usize = 55;

/// The state of a server with the recorded configuration after two scrapes of itself.
fn fresh_process(host: &str, groups: Vec<Arc<GroupStatus>>) -> FakeProcess {
    let target = labels(&[("instance", host), ("job", "self"), ("region", "eu"), ("zone", "eu")]);
    let discovered = labels(&[
        ("__address__", host),
        ("__always_scrape_classic_histograms__", "false"),
        ("__convert_classic_histograms_to_nhcb__", "false"),
        ("__metrics_path__", "/metrics"),
        ("__scheme__", "http"),
        ("__scrape_interval__", "5s"),
        ("__scrape_native_histograms__", "false"),
        ("__scrape_timeout__", "5s"),
        ("job", "self"),
        ("zone", "eu"),
    ]);
    let url = format!("http://{host}/metrics");
    let family = |family: &str| TargetMetadata {
        target: target.clone(),
        family: family.to_owned(),
        metadata: Metadata { metric_type: MetricType::Gauge, help: "Help.".to_owned(), unit: String::new() },
    };
    let region = Fields {
        source_labels: Some(vec!["zone".to_owned()]),
        target_label: Some("region".to_owned()),
        ..Fields::default()
    };
    FakeProcess {
        targets: TargetsSnapshot {
            active: vec![ActiveTarget {
                discovered_labels: discovered,
                labels: target.clone(),
                scrape_pool: "self".to_owned(),
                scrape_url: url.clone(),
                global_url: url,
                last_scrape: Some(process::clock::now()),
                last_scrape_seconds: 0.01,
                health: TargetHealth::Up,
                scrape_interval: "5s".to_owned(),
                scrape_timeout: "5s".to_owned(),
                ..ActiveTarget::default()
            }],
            dropped: Vec::new(),
            dropped_counts: [("self".to_owned(), 0)].into(),
            ..TargetsSnapshot::default()
        },
        relabel_rules: vec![Draft::new(region).unwrap().validate(NameValidation::Utf8).unwrap()],
        metadata: ["go_goroutines", "prometheus_ready", "process_start_time_seconds"].map(family).into(),
        groups,
        ..FakeProcess::default()
    }
}

/// The recorded page with its samples at `now_ms`, and the series `up`.
fn fresh_store(root: &std::path::Path, now_ms: i64) -> MemoryStore {
    let at = format!("{}.{:03}", now_ms / 1000, now_ms % 1000);
    let page = std::fs::read_to_string(root.join("fresh.om")).unwrap();
    let mut dated = format!("up{{job=\"self\"}} 1 {at}\n");
    for line in page.lines() {
        dated.push_str(line);
        if !line.starts_with('#') {
            dated.push_str(&format!(" {at}"));
        }
        dated.push('\n');
    }
    let mut store = MemoryStore::default();
    store.load_openmetrics(dated.as_bytes());
    store
}

/// The names of families differ between systems, so only their metadata is compared.
fn without_families(json: &mut Value) {
    if let Some(families) = json["data"].as_object() {
        json["data"] = families.values().cloned().collect();
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recorded_answers_of_a_fresh_server_hold() {
    let Some(root) = harness::conformance::path("api") else { return };
    let now_ms = process::clock::now().0;
    // Any host will do if it is used everywhere.
    let host = "fresh.example:9090";
    let series = "load 5s\n fed_gauge{instance=\"a:1\",job=\"x\"} 1.5x9\n fed_gauge{instance=\"b:1\",job=\"x\"} -2x9\n";
    let (groups, written) =
        evaluated_rules::evaluate(&root, &["fresh.rules.yml"], DurationMs::secs(5), series, TimestampMs(now_ms));
    let mut store = fresh_store(&root, now_ms);
    for StoredSample { labels, at, value } in written {
        let SampleValue::Float(value) = value else { panic!("{labels}: the rules write floats") };
        store.load_extra(&json!({"labels": pairs(&labels), "samples": [[at.0, value.to_string()]]}).to_string());
    }
    let (address, _) = start_process(store, ApiOptions::default(), fresh_process(host, groups)).await;
    let cases = std::fs::read_to_string(root.join("requests.jsonl")).unwrap();
    let cases = cases.lines().map(|l| serde_json::from_str::<Value>(l).unwrap()).filter(|c| c["data"] == "fresh");
    let mut held = 0;
    let mut failed = Vec::new();
    for mut case in cases {
        let mut response = client::send_case(address, &case).await;
        if case["path"] == "/api/v1/metadata" {
            let mut json: Value = serde_json::from_slice(&response.body).unwrap();
            without_families(&mut json);
            without_families(&mut case["response"]["json"]);
            response.body = serde_json::to_vec(&json).unwrap();
        }
        match compare::compare(&case, &response, host, now_ms) {
            Ok(()) => held += 1,
            Err(e) => failed.push(format!("{} {} {}: {e}", case["id"], case["path"], case["query"])),
        }
    }
    assert!(failed.is_empty(), "{held} held, {} failed\n{}", failed.len(), failed.join("\n"));
    assert_eq!(held, FRESH_CASES);
}

fn pairs(labels: &Labels) -> BTreeMap<&str, &str> {
    labels.iter().map(|label| (label.name, label.value)).collect()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recorded_answers_about_rules_hold() {
    let Some(root) = harness::conformance::path("rules") else { return };
    let cases = harness::conformance::cases("rules/api.jsonl").unwrap();
    let files = ["api.b.yml", "api.a.yml"];
    let (groups, _) = evaluated_rules::evaluate(&root, &files, DurationMs::secs(1), "load 1s\n", process::clock::now());
    let process = FakeProcess { groups, ..FakeProcess::default() };
    let (address, _) = start_process(MemoryStore::default(), ApiOptions::default(), process).await;
    let mut failed = Vec::new();
    for case in &cases {
        let response = client::send_case(address, case).await;
        if let Err(e) = compare::compare(case, &response, &address.to_string(), 0) {
            failed.push(format!("{} {}: {e}", case["id"], case["query"]));
        }
    }
    assert!(failed.is_empty(), "{} of {} cases differ\n{}", failed.len(), cases.len(), failed.join("\n"));
}

#[tokio::test]
async fn the_deepest_expressions_are_printed_and_all_selectors_share_their_limits() {
    let (address, _) = start(MemoryStore::default()).await;
    let post = async |path: &str, body: String| {
        let headers = [("Content-Type", "application/x-www-form-urlencoded")];
        client::send(address, "POST", path, &headers, body.as_bytes()).await
    };
    let levels = promql::DEPTH_MAX - 2;
    for query in [format!("{}up{}", "abs(".repeat(levels), ")".repeat(levels)), vec!["up"; levels].join("+or+")] {
        for path in ["/api/v1/parse_query", "/api/v1/format_query"] {
            assert_eq!(post(path, format!("query={query}")).await.status, 200, "{path}");
        }
    }
    let large = "match[]={a=~`\\pL{100}`}&".repeat(500);
    for (body, expected) in [(large, "more than 64 MiB"), ("match[]=a&".repeat(10_001), "at most 10000 selectors")] {
        let response = post("/api/v1/labels", body).await;
        assert!(response.status == 400 && response.text().contains(expected), "{}", response.text());
    }
}
