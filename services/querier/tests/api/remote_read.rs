//! Remote read in both directions, against the recorded requests and responses of Prometheus 3.14.

use std::net::SocketAddr;
use std::sync::{Arc, Mutex};

use axum::Router;
use axum::http::{HeaderMap, StatusCode, Uri};
use bytes::Bytes;
use model::{Labels, SampleValue, TimestampMs};
use querier::{ApiOptions, RemoteReadLimits};
use read_protocol::remote_read::{self, RemoteReadRequest, ResponseType};
use read_protocol::{DecodeError, RawSeries};
use serde_json::{Value, json};

use crate::client::{self, HttpResponse};
use crate::sources::FakeProcess;
use crate::store::MemoryStore;
use crate::{global_view, start_process, start_with};

fn list(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten()
}

fn load<'a>(store: &mut MemoryStore, lines: impl IntoIterator<Item = &'a Value>) {
    for line in lines {
        let number = |name: &str| line[name].as_i64().unwrap();
        store.load_series(line["series"].as_str().unwrap(), number("start_ms"), number("step_ms"));
    }
}

fn labels(series: &Value) -> Labels {
    let combine = |_: &_, _: &_, _| Err(String::new());
    promql::parse_series_desc(series["series"].as_str().unwrap(), &combine).unwrap().labels
}

/// A timestamp and a value in the notation of the cases, without hints about counter resets, which depend on chunks.
type Point = (i64, String);
/// The number of a query, and a series.
type Found = (u64, Labels, Vec<Point>);

fn recorded_points(of: &Value) -> Vec<Point> {
    let text = |value: &Value| value.as_str().unwrap().replace(" counter_reset_hint:not_reset", "");
    list(&of["samples"])
        .chain(list(&of["histograms"]))
        .map(|pair| (pair[0].as_i64().unwrap(), text(&pair[1])))
        .collect()
}

fn points(series: &RawSeries) -> Vec<Point> {
    let text = |value: SampleValue| match value {
        _ if value.is_stale() => "stale".to_owned(),
        SampleValue::Float(value) => value.to_string().replace("inf", "Inf"),
        SampleValue::FloatHistogram(h) => format!("float {}", promql::test_expression(&h)),
        SampleValue::Histogram(h) => promql::test_expression(&h.to_float()),
    };
    let samples = series.chunks.iter().flat_map(|chunk| storage::chunks::decode(chunk).unwrap());
    samples.map(|(at, value)| (at, text(value).replace(" counter_reset_hint:not_reset", ""))).collect()
}

/// How series are cut into frames is free.
fn joined(mut parts: Vec<Found>) -> Vec<Found> {
    parts.dedup_by(|next, kept| {
        let is_same = (next.0, &next.1) == (kept.0, &kept.1);
        if is_same {
            kept.2.append(&mut next.2);
        }
        is_same
    });
    parts
}

fn received(response: &HttpResponse) -> Vec<Found> {
    let mut found = Vec::new();
    let each = |query, series: RawSeries| {
        found.push((query, series.labels.clone(), points(&series)));
        Ok::<(), DecodeError>(())
    };
    match response.header("content-type") {
        Some(remote_read::SAMPLES_TYPE) => remote_read::read_samples(&response.body, each).unwrap(),
        _ => remote_read::read_frames(&Bytes::from(response.body.clone()), 1 << 20, each).unwrap(),
    }
    found
}

fn check_samples(case: &Value, response: &HttpResponse) {
    let mut expected = Vec::new();
    for (query, result) in (0..).zip(list(&case["results"])) {
        expected.extend(list(result).map(|series| (query, labels(series), recorded_points(series))));
    }
    // A series without samples may be missing, unless only labels are requested.
    let wants_labels = case["request"]["queries"][0]["hints"]["func"] == "series";
    let [found, expected] = [received(response), expected].map(|mut all| {
        all.retain(|series| wants_labels || !series.2.is_empty());
        all.iter_mut().for_each(|series| series.2.sort());
        all.sort();
        all
    });
    assert_eq!(found, expected, "{}", case["id"]);
}

fn check_chunks(case: &Value, response: &HttpResponse) {
    let mut expected = Vec::new();
    let mut counts = 0;
    for frame in list(&case["frames"]) {
        for series in list(&frame["series"]) {
            counts += list(&series["chunks"]).map(|chunk| chunk["count"].as_u64().unwrap() as usize).sum::<usize>();
            let points = list(&series["chunks"]).flat_map(recorded_points).collect();
            expected.push((frame["query_index"].as_u64().unwrap(), labels(series), points));
        }
    }
    let parts = received(response);
    let expected = joined(expected);
    assert!(case["id"] != "frames-small-long" || parts.len() > 1, "the series fills several frames");
    let mut found = joined(parts);
    assert_eq!(found.iter().map(|series| series.2.len()).sum::<usize>(), counts, "{}", case["id"]);
    // Of long chunks, the cases have the first and the last sample.
    found.iter_mut().zip(&expected).for_each(|(found, expected)| found.2.retain(|point| expected.2.contains(point)));
    assert_eq!(found, expected, "{}", case["id"]);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recorded_answers_of_remote_read_hold() {
    let Some(mut cases) = harness::conformance::cases("remote-read/requests.jsonl") else { return };
    let mut store = MemoryStore::default();
    load(&mut store, &harness::conformance::cases("remote-read/data.jsonl").unwrap());
    assert!(cases.len() > 50);
    for case in &mut cases {
        let mut limits = RemoteReadLimits::default();
        for flag in list(&case["flags"]) {
            match flag.as_str().unwrap().split_once('=').unwrap() {
                ("--storage.remote.read-sample-limit", n) => limits.samples_max = n.parse().unwrap(),
                ("--storage.remote.read-max-bytes-in-frame", n) => limits.frame_bytes_max = n.parse().unwrap(),
                other => panic!("{other:?}"),
            }
        }
        let external_labels = Labels::from_pairs([("cluster", "eu"), ("replica", "0")]);
        let options = ApiOptions { remote_read: limits, ..ApiOptions::default() };
        let (address, _) =
            start_process(store.clone(), options, FakeProcess { external_labels, ..FakeProcess::default() }).await;
        (case["path"], case["method"]) = (json!("/api/v1/read"), json!(case["method"].as_str().unwrap_or("POST")));
        let response = client::send_case(address, case).await;
        let id = &case["id"];
        assert_eq!(case["status"], response.status, "{id}: {}", response.text());
        for name in ["Content-Type", "Content-Encoding", "X-Content-Type-Options"] {
            let expected = list(&case["answer_headers"]).find(|pair| pair[0] == name).and_then(|pair| pair[1].as_str());
            assert_eq!(response.header(&name.to_lowercase()), expected, "{id}: {name}");
        }
        match response.header("content-type") {
            Some(remote_read::SAMPLES_TYPE) => check_samples(case, &response),
            Some(remote_read::CHUNKS_TYPE) => check_chunks(case, &response),
            _ => assert_eq!(case["error"], response.text(), "{id}"),
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn stored_series_have_no_external_labels_and_come_in_shards() {
    let mut store = MemoryStore::default();
    for n in 0..20 {
        store.load_series(&format!("x{{n=\"{n}\"}} 1 2"), 0, 10_000);
    }
    let process = FakeProcess { external_labels: Labels::from_pairs([("cluster", "eu")]), ..FakeProcess::default() };
    let (address, _) = start_process(store, ApiOptions::default(), process).await;
    let matchers = vec![model::Matcher::equal("__name__", "x")];
    let body =
        remote_read::RemoteReadQuery { range: global_view::ALL_TIME, matchers, is_labels_only: false }.to_request();
    let request = async |query: &str| client::send(address, "POST", &format!("/api/v1/read?{query}"), &[], &body).await;
    for (query, cluster, header) in
        [("", Some("eu"), None), ("stored=false", Some("eu"), None), ("stored=true", None, Some("true"))]
    {
        let response = request(query).await;
        let found = received(&response);
        assert_eq!((found.len(), found[0].1.get("cluster")), (20, cluster), "{query}");
        assert_eq!(response.header(remote_read::STORED_HEADER), header, "{query}");
    }
    let shard = async |index, count| received(&request(&format!("stored=true&shard={index}&shards={count}")).await);
    // A client relies on that when it splits a shard that was rejected for a limit.
    let mut parts = [shard(0, 2).await, shard(2, 4).await, shard(3, 4).await].concat();
    parts.sort();
    assert_eq!(parts, shard(0, 1).await);
    for bad in ["stored=maybe", "stored=true&shards=3", "stored=true&shards=0", "stored=true&shard=1"] {
        assert_eq!(request(bad).await.status, 400, "{bad}");
    }
}

type Requested = Arc<Mutex<Vec<(Uri, HeaderMap, Bytes)>>>;

/// A server that sends the response of the test case to any request.
async fn start_remote(case: &Value) -> (SocketAddr, Requested) {
    let mut store = MemoryStore::default();
    let mut body = Vec::new();
    load(&mut store, list(&case["remote_series"]));
    remote_read::put_result(&mut body, |out| {
        for series in store.all_series() {
            let samples = series.chunks.iter().flat_map(|chunk| storage::chunks::decode(chunk).unwrap());
            remote_read::put_time_series(out, &series.labels, |out| {
                samples.for_each(|(at, value)| remote_read::put_sample(out, at, &value))
            });
        }
    });
    let status = StatusCode::from_u16(case["remote_status"].as_u64().unwrap_or(200) as u16).unwrap();
    let response = match case["remote_body"].as_str() {
        Some(text) => (status, [("content-type", "text/plain; charset=utf-8")], text.as_bytes().to_vec()),
        None => (status, [("content-type", remote_read::SAMPLES_TYPE)], remote_read::compress(&body).unwrap()),
    };
    let requested = Requested::default();
    let noted = requested.clone();
    let router = Router::new().fallback(move |uri: Uri, headers: HeaderMap, body: Bytes| async move {
        noted.lock().unwrap().push((uri, headers, body));
        response
    });
    (global_view::serve(router).await, requested)
}

/// Of the hints, only the times and the function `series` are sent. Matchers have no order.
fn check_requests(case: &Value, requested: &Requested) {
    let of_record = |request: &Value| {
        let query = &request["request"]["queries"][0];
        let hints = &request["request"]["queries"][0]["hints"];
        let end = hints["end_ms"].as_i64().min(query["end_ms"].as_i64());
        let matchers = harness::conformance::sorted(list(&query["matchers"]).cloned().collect());
        json!([request["path"], hints["start_ms"], end, matchers, hints["func"] == "series"])
    };
    let of_ours = |(uri, _, body): &(Uri, HeaderMap, Bytes)| {
        let RemoteReadRequest { queries, response_type } = RemoteReadRequest::decode(body).unwrap();
        assert_eq!(response_type, ResponseType::Chunks);
        let [query] = queries.unwrap().try_into().unwrap();
        let matchers = query.matchers.iter().map(|m| json!([m.op().as_str(), m.name(), m.value()])).collect();
        json!([
            uri.path(),
            query.range.mint.0,
            query.range.maxt.0 - 1,
            harness::conformance::sorted(matchers),
            query.is_labels_only
        ])
    };
    let requested = requested.lock().unwrap();
    let [found, expected] = [requested.iter().map(of_ours).collect(), list(&case["asked"]).map(of_record).collect()]
        .map(harness::conformance::sorted);
    assert_eq!(found, expected, "{}", case["id"]);
    for pair in list(&case["asked"][0]["headers"]).filter(|pair| pair[0] != "User-Agent") {
        assert_eq!(requested[0].1[pair[0].as_str().unwrap()], pair[1].as_str().unwrap());
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn entries_of_remote_read_are_asked_as_prometheus_asks_them() {
    let Some(mut cases) = harness::conformance::cases("remote-read/reader.jsonl") else { return };
    assert!(cases.len() > 15);
    for case in &mut cases {
        let (remote, requested) = start_remote(case).await;
        let mut store = MemoryStore::default();
        let blocks = case["blocks"].as_str().unwrap_or("# EOF\n");
        store.load_openmetrics(blocks.as_bytes());
        let oldest_block: Option<TimestampMs> = store.all_series().iter().map(|series| series.chunks[0].mint).min();
        load(&mut store, list(&case["write"]));
        let config = case["config"].as_str().unwrap().replace("{remote}", &remote.to_string());
        let endpoints = global_view::open(Default::default(), oldest_block, &Default::default());
        global_view::configure(&endpoints, &config).await.unwrap();
        let (address, _) = start_with(
            store,
            // Prometheus returns partial results.
            ApiOptions {
                external: crate::global_view::external(&endpoints),
                partial_response: Some(true),
                ..ApiOptions::default()
            },
        )
        .await;

        case["method"] = json!("GET");
        let response = client::send_case(address, case).await;
        let mut found: Value = serde_json::from_str(&response.text().replace(&remote.to_string(), "{remote}")).unwrap();
        if let Some(Value::Array(result)) = found.pointer_mut("/data/result") {
            result.sort_by_key(|series| series["metric"].to_string());
        }
        if case["id"] == "same-series" {
            // Of two values with one timestamp Prometheus takes either, and Narthex always the greater.
            case["answer"]["data"]["result"][0]["values"][0][1] = json!("10");
        }
        assert_eq!((&json!(response.status), &found), (&case["status"], &case["answer"]), "{}", case["id"]);
        check_requests(case, &requested);
    }
}

#[test]
fn the_recorded_verdicts_on_entries_of_remote_read_hold() {
    let Some(cases) = harness::conformance::cases("remote-read/configurations.jsonl") else { return };
    assert!(!cases.is_empty());
    for case in cases {
        let parsed = config::parse(case["config"].as_str().unwrap(), "", &Default::default(), &|_| None);
        match (parsed, case["error"].as_str()) {
            (Ok(config), None) => assert!(config.remote_read.len() == 1 && config.unsupported.is_empty(), "{case}"),
            (Err(error), Some(expected)) => assert!(error.to_string().starts_with(expected), "{error}: {case}"),
            (parsed, _) => panic!("{case}: {parsed:?}"),
        }
    }
}

#[tokio::test]
async fn the_selectors_of_remote_read_and_of_federation_share_a_read_scope() {
    use tower::ServiceExt;
    let mut store = MemoryStore::default();
    store.needs_read_scope = true;
    let router = crate::router_of(store, ApiOptions::default(), &Arc::new(FakeProcess::default()));
    // One literal of snappy, with a query for `{a="b"}`.
    let query = &b"\x0c\x2c\x0a\x0a\x10\x01\x1a\x06\x12\x01a\x1a\x01b"[..];
    for (method, route, body) in [("POST", "/api/v1/read", query), ("GET", "/federate?match[]=x&match[]=y", &[][..])] {
        let request = axum::http::Request::builder().method(method).uri(route).body(axum::body::Body::from(body));
        assert_eq!(router.clone().oneshot(request.unwrap()).await.unwrap().status(), 200, "{route}");
    }
}
