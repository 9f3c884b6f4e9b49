//! Queries over servers of StoreAPI: other instances of the API, and fakes that misbehave.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use active_config::Reloader;
use axum::Router;
use axum::body::Body;
use axum::http::{HeaderMap, HeaderValue, Uri};
use axum::response::IntoResponse;
use bytes::Bytes;
use endpoints::{Dependencies, Endpoints, Limits, Options, Replicas};
use futures::{FutureExt, StreamExt, stream};
use http_body_util::StreamBody;
use hyper::body::Frame;
use model::{Labels, Matcher, TenantId, TimeRange, TimestampMs};
use querier::ApiOptions;
use read_protocol::RawSeries;
use read_protocol::grpc::{self, Compression};
use read_protocol::store_api::{self, Announcement, INFO_PATH};
use serde_json::{Value, json};
use server::{Metrics, Server};
use storage::{Queryable, RevisionRequest};
use tokio::sync::watch;

use crate::store::MemoryStore;
use crate::{client, start_with};

pub(crate) const ALL_TIME: TimeRange = TimeRange { mint: TimestampMs::MIN, maxt: TimestampMs::MAX };

/// Serves until the test ends.
pub(crate) async fn serve(router: Router) -> SocketAddr {
    let server = Server::bind("127.0.0.1:0", None, server::Limits::default()).await.unwrap();
    let address = server.address().unwrap();
    let (running, stop) = watch::channel(false);
    drop(tokio::spawn(server.serve(router, stop).map(move |()| drop(running))));
    address
}

pub(crate) fn open(options: Options, oldest_block: Option<TimestampMs>, metrics: &Metrics) -> Arc<Endpoints> {
    let (discovery, memory) = Default::default();
    let dependencies =
        Dependencies { discovery, deletions: None, memory, oldest_block: Arc::new(move || oldest_block) };
    Endpoints::new(options, dependencies, metrics)
}

pub(crate) async fn configure(endpoints: &Endpoints, text: &str) -> Result<(), String> {
    let config = Arc::new(config::parse(text, "", &Default::default(), &|_| None).unwrap());
    endpoints.prepare(&config, &[]).await.map_err(|e| e.to_string())?.await;
    Ok(())
}

/// Series in the notation of test scripts, with a sample every 10 seconds from 0 on.
pub(crate) fn store(series: &[&str]) -> MemoryStore {
    let mut store = MemoryStore::default();
    series.iter().for_each(|series| store.load_series(series, 0, 10_000));
    store
}

pub(crate) fn labels(text: &str) -> Labels {
    Labels::from_pairs(text.split_whitespace().map(|pair| pair.split_once('=').unwrap())).unwrap()
}

/// What a fake does with a call.
#[derive(Clone, Copy, PartialEq)]
enum Mood {
    Answers,
    Warns,
    Fails,
    /// `Info` fails, too.
    IsDown,
    Hangs,
    /// The stream ends without a status, this many times.
    Breaks(usize),
    SendsGarbage,
}

/// Sends all its series whatever it is asked: each chunk in a message of its own, the newest first.
struct Fake {
    address: String,
    mood: Arc<Mutex<Mood>>,
    calls: Arc<AtomicUsize>,
}

impl Fake {
    async fn start(announced: &str, series: &[&str]) -> Fake {
        Fake::start_with(announced, ALL_TIME, series).await
    }

    async fn start_with(announced: &str, range: TimeRange, series: &[&str]) -> Fake {
        let label_sets = vec![labels(announced)];
        let info = Announcement { component: "sidecar".to_owned(), label_sets, range: Some(range) }.encode();
        let mut messages = Vec::new();
        for series in store(series).all_series() {
            for chunk in series.chunks {
                let mut message = Vec::new();
                store_api::put_series(&mut message, &RawSeries { labels: series.labels.clone(), chunks: vec![chunk] });
                messages.insert(0, message);
            }
        }
        let mood = Arc::new(Mutex::new(Mood::Answers));
        let calls = Arc::new(AtomicUsize::new(0));
        let shared = mood.clone();
        let counted = calls.clone();
        let router = Router::new().fallback(move |uri: Uri| async move {
            let is_info = uri.path() == INFO_PATH;
            let mut mood = shared.lock().unwrap();
            counted.fetch_add(usize::from(!is_info), Ordering::Relaxed);
            let (messages, status) = match *mood {
                Mood::IsDown => (Vec::new(), Some("13")),
                _ if is_info => (vec![info], Some("0")),
                Mood::Answers | Mood::Breaks(0) => (messages, Some("0")),
                Mood::Warns => ([messages, vec![b"\x12\x0ba lost disk".to_vec()]].concat(), Some("0")),
                Mood::Fails => (messages, Some("13")),
                Mood::Hangs => {
                    return Body::from_stream(stream::pending::<Result<Bytes, Infallible>>()).into_response();
                }
                Mood::Breaks(times) => {
                    *mood = Mood::Breaks(times - 1);
                    (messages[..1].to_vec(), None)
                }
                Mood::SendsGarbage => (vec![vec![10, 3, 10, 1, 0xff]], Some("0")),
            };
            let mut body = Vec::new();
            let mut trailers = HeaderMap::new();
            messages.iter().for_each(|message| grpc::put_frame(&mut body, message, Compression::Identity));
            trailers.insert("grpc-message", HeaderValue::from_static("out of %C3%A9"));
            status
                .into_iter()
                .for_each(|status| drop(trailers.insert("grpc-status", HeaderValue::from_static(status))));
            let frames =
                stream::iter([Frame::data(Bytes::from(body)), Frame::trailers(trailers)]).map(Ok::<_, Infallible>);
            Body::new(StreamBody::new(frames)).into_response()
        });
        Fake { address: serve(router).await.to_string(), mood, calls }
    }

    fn set(&self, mood: Mood) {
        *self.mood.lock().unwrap() = mood;
    }

    fn calls(&self) -> usize {
        self.calls.load(Ordering::Relaxed)
    }
}

/// An API with endpoints.
pub(crate) struct Querier {
    address: SocketAddr,
    endpoints: Arc<Endpoints>,
    metrics: Metrics,
}

pub(crate) fn options(addresses: &[&str]) -> Options {
    let limits =
        Limits { info_interval: Duration::from_millis(20), silence_max: Duration::from_secs(600), ..Limits::default() };
    Options { addresses: addresses.iter().map(|address| (*address).to_owned()).collect(), limits, ..Options::default() }
}

fn with_replicas(addresses: &[&str]) -> Options {
    Options { replica_labels: vec!["replica".to_owned()], ..options(addresses) }
}

impl Querier {
    /// Waits until each listed endpoint has been asked for `Info`.
    pub(crate) async fn start(own: &[&str], options: Options) -> Querier {
        let metrics = Metrics::default();
        let endpoints = open(options, None, &metrics);
        configure(&endpoints, "").await.unwrap();
        let (address, _) =
            start_with(store(own), ApiOptions { endpoints: Some(endpoints.clone()), ..ApiOptions::default() }).await;
        let querier = Querier { address, endpoints, metrics };
        querier.until(|health| !health.contains("unknown")).await;
        querier
    }

    pub(crate) async fn get(&self, path: &str, query: &[(&str, &str)]) -> (u16, Value) {
        let answer = client::send_case(self.address, &json!({ "method": "GET", "path": path, "query": query })).await;
        (answer.status, serde_json::from_slice(&answer.body).unwrap())
    }

    /// The raw samples of a selector, as `labels: second=value …`, with the warnings and infos behind them.
    pub(crate) async fn samples(&self, selector: &str, more: &[(&str, &str)]) -> Vec<String> {
        let query = format!("{selector}[1h]");
        let (status, body) =
            self.get("/api/v1/query", &[&[("query", query.as_str()), ("time", "3000")], more].concat()).await;
        if status != 200 {
            return vec![format!("{status}: {}", body["error"].as_str().unwrap())];
        }
        let list = |value: &Value| value.as_array().cloned().unwrap_or_default();
        let line = |series: &Value| {
            let labels = series["metric"].as_object().unwrap().iter().filter(|(name, _)| *name != "__name__");
            let labels = labels.map(|(name, value)| format!("{name}={}", value.as_str().unwrap()));
            let values =
                list(&series["values"]).into_iter().map(|pair| format!("{}={}", pair[0], pair[1].as_str().unwrap()));
            format!("{}: {}", labels.collect::<Vec<_>>().join(" "), values.collect::<Vec<_>>().join(" "))
        };
        let mut lines: Vec<String> = list(&body["data"]["result"]).iter().map(line).collect();
        lines.sort();
        for kind in ["warning", "info"] {
            lines.extend(
                list(&body[format!("{kind}s")]).iter().map(|text| format!("{kind}: {}", text.as_str().unwrap())),
            );
        }
        lines
    }

    /// The health of all endpoints, sorted, and the warnings of `/api/v1/stores`.
    async fn health(&self) -> String {
        let (_, body) = self.get("/api/v1/stores", &[]).await;
        let all = body["data"].as_object().unwrap().values().flat_map(|list| list.as_array().unwrap());
        let mut words: Vec<&str> = all.map(|endpoint| endpoint["health"].as_str().unwrap()).collect();
        words.sort_unstable();
        words.extend(body["warnings"].as_array().into_iter().flatten().map(|text| text.as_str().unwrap()));
        words.join(" ")
    }

    async fn until(&self, is_reached: impl Fn(&str) -> bool) {
        let deadline = tokio::time::Instant::now() + Duration::from_secs(120);
        while !is_reached(&self.health().await) {
            assert!(tokio::time::Instant::now() < deadline, "{}", self.health().await);
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
    }

    fn problems(&self) -> Vec<String> {
        self.metrics.health().own(server::clock::now()).into_iter().map(|listed| listed.problem.subject).collect()
    }
}

const EU: [&str; 1] = [r#"x{region="eu"} 1 2"#];

fn missing(fake: &Fake, cause: &str) -> String {
    format!(
        r#"warning: endpoint {} ({{region="eu"}}, all time) has failed, its samples are missing: {cause}"#,
        fake.address
    )
}

#[tokio::test]
async fn unsorted_series_in_several_frames_are_merged_with_the_own_and_equal_timestamps_count_once() {
    let many: Vec<String> = (0..1200).map(|n| format!(r#"x{{n="{n}"}} {n}+1x13"#)).collect();
    let many: Vec<&str> = many.iter().map(String::as_str).collect();
    let fake = Fake::start("", &many[..800]).await;
    let global = Querier::start(&many[400..], options(&[&fake.address])).await;
    let alone = Querier::start(&many, options(&[])).await;
    assert_eq!(global.samples("x", &[]).await, alone.samples("x", &[]).await);

    let (_, body) = global.get("/api/v1/series", &[("match[]", "x")]).await;
    assert_eq!(body["data"].as_array().unwrap().len(), 1200);
    let (_, body) = global.get("/api/v1/explain", &[("query", "x"), ("time", "130")]).await;
    let node = &body["data"]["parts"][0]["nodes"][0];
    assert_eq!((&node["name"], &node["samples"]), (&json!(format!("endpoint {}", fake.address)), &json!(800 * 14)));
}

#[tokio::test]
async fn an_endpoint_that_cannot_match_gets_no_call_and_lets_the_query_be_cached() {
    let now = server::clock::now();
    let until = |maxt| TimeRange::new(TimestampMs(5_000_000), maxt);
    let eu = Fake::start("region=eu", &EU).await;
    let old = Fake::start_with("", until(TimestampMs(6_000_000)), &[]).await;
    let recent = Fake::start_with("", until(now + model::DurationMs::hours(1)), &[]).await;
    let querier = Querier::start(&[], options(&[&eu.address, &old.address, &recent.address])).await;
    assert!(querier.samples(r#"x{region=~"us|asia"}"#, &[]).await.is_empty());
    assert_eq!([eu.calls(), old.calls(), recent.calls()], [0, 0, 0]);
    // An end near the present is open.
    querier.get("/api/v1/query", &[("query", "x"), ("time", &(now.0 / 1000 + 86_400).to_string())]).await;
    assert_eq!([eu.calls(), old.calls(), recent.calls()], [1, 0, 1]);

    for (region, is_cacheable) in [("eu", false), ("us", true)] {
        let range = TimeRange::new(TimestampMs(0), TimestampMs(1000));
        let selectors = vec![vec![Matcher::equal("region", region)]];
        let request = RevisionRequest { tenant: TenantId::anonymous(), range, selectors, since: Vec::new() };
        let view = querier.endpoints.view(Arc::new(storage::Union::new(Vec::new())), Replicas::Merged).unwrap();
        assert_eq!(view.revision(&request).await.is_some(), is_cacheable);
    }
}

#[tokio::test]
async fn an_endpoint_that_fails_is_named_with_its_address_labels_and_time() {
    let fake = Fake::start("region=eu", &EU).await;
    let querier = Querier::start(&["x 7"], options(&[&fake.address])).await;
    for (mood, cause) in
        [(Mood::Fails, "gRPC status 13: out of é"), (Mood::SendsGarbage, "invalid response: unexpected EOF")]
    {
        fake.set(mood);
        assert_eq!(querier.samples("x", &[]).await, [": 0=7".to_owned(), missing(&fake, cause)]);
    }
    fake.set(Mood::IsDown);
    querier.until(|health| health == "down").await;
    let calls = fake.calls();
    assert_eq!(querier.samples("x", &[]).await, [": 0=7".to_owned(), missing(&fake, "gRPC status 13: out of é")]);
    assert_eq!((fake.calls(), querier.problems()), (calls, vec![fake.address.clone()]));
    for path in ["/api/v1/query", "/api/v1/series", "/api/v1/labels", "/api/v1/label/a/values"] {
        let (status, body) =
            querier.get(path, &[("query", "x"), ("match[]", "x"), ("partial_response", "false")]).await;
        assert!(status == 503 && body["error"].as_str().unwrap().contains(&fake.address), "{path}: {body}");
    }
    assert!(querier.samples(r#"x{region="us"}"#, &[("partial_response", "false")]).await.is_empty());

    fake.set(Mood::Answers);
    querier.until(|health| health == "up").await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=7", "region=eu: 0=1 10=2"]);
    assert!(querier.problems().is_empty());
}

#[tokio::test]
async fn a_silent_endpoint_fails() {
    let fake = Fake::start("region=eu", &EU).await;
    let mut options = options(&[]);
    fake.set(Mood::Hangs);
    (options.addresses, options.limits.silence_max) = (vec![fake.address.clone()], Duration::from_millis(100));
    // On a slow machine `Info` is late, too, with the same result.
    let found = Querier::start(&[], options).await.samples("x", &[]).await;
    assert!(found.len() == 1 && found[0].ends_with("its samples are missing: no answer for 100ms"), "{found:?}");
}

#[tokio::test]
async fn an_endpoint_that_has_never_answered_could_match_everything() {
    let fake = Fake::start("region=eu", &EU).await;
    fake.set(Mood::IsDown);
    let found = Querier::start(&[], options(&[&fake.address])).await.samples(r#"x{region="us"}"#, &[]).await;
    assert!(
        found[0].starts_with(&format!("warning: endpoint {} (labels and time unknown)", fake.address)),
        "{found:?}"
    );
}

#[tokio::test]
async fn the_warning_of_an_endpoint_counts_as_missing_data() {
    let fake = Fake::start("region=eu", &EU).await;
    fake.set(Mood::Warns);
    let querier = Querier::start(&[], options(&[&fake.address])).await;
    let warning = format!("endpoint {}: a lost disk", fake.address);
    assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2".to_owned(), format!("warning: {warning}")]);
    assert_eq!(
        querier.samples("x", &[("partial_response", "0")]).await,
        [format!("503: the answer would be incomplete: {warning}")]
    );
}

#[tokio::test]
async fn a_broken_stream_is_discarded_and_requested_once_more() {
    let fake = Fake::start("region=eu", &EU).await;
    let querier = Querier::start(&[], options(&[&fake.address])).await;
    fake.set(Mood::Breaks(1));
    assert_eq!((querier.samples("x", &[]).await, fake.calls()), (vec!["region=eu: 0=1 10=2".to_owned()], 2));
    fake.set(Mood::Breaks(2));
    assert_eq!(querier.samples("x", &[]).await, [missing(&fake, "the response ends without a gRPC status")]);
    assert_eq!(fake.calls(), 4);
}

#[tokio::test]
async fn replicas_are_merged_after_the_own_series_unless_dedup_is_off() {
    let a = Fake::start("replica=a", &[r#"x{replica="a"} 1 1 1 1 1 _ _ 1"#]).await;
    let b = Fake::start("replica=b", &[r#"x{replica="b"} 2 2 2 2 2 2 _ 2 2"#]).await;
    let querier = Querier::start(
        &["x 0 0", r#"x{replica="b"} _ _ _ _ _ _ 2"#, r#"x{n="1"} 5"#],
        with_replicas(&[&b.address, &a.address]),
    )
    .await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=0 10=0 20=1 30=1 40=1 50=2 60=2 70=1 80=2", "n=1: 0=5"]);
    let separate = querier.samples("x", &[("dedup", "false")]).await;
    assert_eq!(
        separate[2..],
        ["replica=a: 0=1 10=1 20=1 30=1 40=1 70=1", "replica=b: 0=2 10=2 20=2 30=2 40=2 50=2 60=2 70=2 80=2"]
    );
    assert!(querier.samples("x", &[("dedup", "no")]).await[0].starts_with("400: invalid parameter \"dedup\""));
}

#[tokio::test]
async fn own_replicas_are_merged_without_any_endpoint() {
    let querier = Querier::start(&[r#"x{replica="a"} 1 1"#, r#"x{replica="b"} 2 2 2"#], with_replicas(&[])).await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=1 10=1 20=2"]);
    let separate = querier.samples("x", &[("dedup", "false")]).await;
    assert_eq!(separate, ["replica=a: 0=1 10=1", "replica=b: 0=2 10=2 20=2"]);
}

#[tokio::test]
async fn a_failed_endpoint_is_an_info_if_its_replica_answers_and_covers_the_time() {
    let late = TimeRange::new(TimestampMs(1000), TimestampMs::MAX);
    for (other, range, dedup, expected) in [
        ("region=eu replica=b", ALL_TIME, "true", "info: "),
        ("region=eu replica=b", ALL_TIME, "false", "warning: "),
        ("region=eu replica=b", late, "true", "warning: "),
        ("region=us replica=b", ALL_TIME, "true", "warning: "),
        ("region=eu replica=a", ALL_TIME, "true", "warning: "),
    ] {
        let failed = Fake::start("region=eu replica=a", &[]).await;
        let other = Fake::start_with(other, range, &[]).await;
        let querier = Querier::start(&[], with_replicas(&[&failed.address, &other.address])).await;
        failed.set(Mood::Fails);
        let found = querier.samples("x", &[("dedup", dedup)]).await;
        assert!(
            found.len() == 1 && found[0].starts_with(&format!("{expected}endpoint {}", failed.address)),
            "{found:?}"
        );
    }
}

/// A file of endpoints, and a server of `http_sd_configs` that fails while it has no list.
struct Discovery {
    folder: tempfile::TempDir,
    url: String,
    listed: Arc<Mutex<Option<Value>>>,
}

impl Discovery {
    async fn start() -> Discovery {
        let listed = Arc::new(Mutex::new(None::<Value>));
        let shared = listed.clone();
        let router = Router::new().fallback(move || async move {
            let body = shared.lock().unwrap().as_ref().map_or("broken".to_owned(), Value::to_string);
            ([("content-type", "application/json")], body)
        });
        Discovery { folder: tempfile::tempdir().unwrap(), url: format!("http://{}", serve(router).await), listed }
    }

    fn list(&self, fakes: &[&Fake]) {
        let targets: Vec<&str> = fakes.iter().map(|fake| fake.address.as_str()).collect();
        *self.listed.lock().unwrap() = Some(
            json!([{ "targets": targets }, { "targets": [self.url.trim_start_matches("http://")], "labels": { "skip": "1" } }]),
        );
    }

    fn write(&self, text: &str) -> Options {
        let file = self.folder.path().join("endpoints.yml");
        std::fs::write(&file, text).unwrap();
        Options { file: Some(file), ..options(&[]) }
    }

    fn options(&self) -> Options {
        let rules = "relabel_configs: [{source_labels: [skip], regex: '1', action: drop}]";
        self.write(&format!(
            "endpoints: [{{http_sd_configs: [{{url: '{}', refresh_interval: 20ms}}], {rules}}}]",
            self.url
        ))
    }
}

#[tokio::test]
async fn an_endpoint_that_discovery_drops_has_failed_until_another_announces_its_labels_or_time_passes() {
    let first = Fake::start("region=eu", &EU).await;
    let second = Fake::start("region=eu", &EU).await;
    let us = Fake::start("region=us", &[]).await;
    let discovery = Discovery::start().await;
    discovery.list(&[&first]);
    let mut forgetful = discovery.options();
    forgetful.limits.dropped_for = Duration::from_millis(50);
    let querier = Querier::start(&[], discovery.options()).await;
    let forgetful = Querier::start(&[], forgetful).await;
    querier.until(|health| health == "up").await;
    forgetful.until(|health| health == "up").await;

    discovery.list(&[]);
    forgetful.until(str::is_empty).await;
    assert!(forgetful.samples("x", &[]).await.is_empty());
    discovery.list(&[&us]);
    querier.until(|health| health == "dropped up").await;
    assert_eq!(querier.samples("x", &[]).await, [missing(&first, "discovery has dropped it")]);
    discovery.list(&[&us, &second]);
    querier.until(|health| health == "up up").await;
    assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2"]);
}

#[tokio::test]
async fn discovery_that_fails_keeps_its_last_list_and_warns_without_one() {
    let fake = Fake::start("region=eu", &EU).await;
    let discovery = Discovery::start().await;
    let querier = Querier::start(&[], discovery.options()).await;
    querier.until(|health| health.contains("http_sd_configs")).await;
    let found = querier.samples("x", &[]).await;
    assert!(found.len() == 1 && found[0].contains("endpoints.yml has no list of endpoints"), "{found:?}");

    discovery.list(&[&fake]);
    querier.until(|health| health == "up").await;
    querier.until(|_| querier.problems().is_empty()).await;
    *discovery.listed.lock().unwrap() = None;
    querier.until(|_| !querier.problems().is_empty()).await;
    assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2"]);
}

#[tokio::test]
async fn one_member_of_a_group_is_asked_and_a_reload_changes_the_endpoints() {
    let a = Fake::start("region=eu", &EU).await;
    let b = Fake::start("region=eu", &EU).await;
    let discovery = Discovery::start().await;
    let file = format!("endpoints: [{{group: eu, addresses: ['{}', 'dns+{}']}}]", a.address, b.address);
    let querier = Querier::start(&[], discovery.write(&file)).await;
    querier.until(|health| health == "up up").await;
    for _ in 0..20 {
        assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2"]);
    }
    assert!(a.calls() + b.calls() == 20 && a.calls() > 0 && b.calls() > 0);
    a.set(Mood::Fails);
    for _ in 0..4 {
        assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2"]);
    }

    discovery.write("endpoints:\n- addresses: [http://a]");
    assert!(configure(&querier.endpoints, "").await.unwrap_err().contains("\"http://a\" is no address of an endpoint"));
    assert_eq!(querier.health().await, "up up");
    discovery.write("endpoints: []");
    configure(&querier.endpoints, "").await.unwrap();
    assert!(querier.samples("x", &[]).await.is_empty());
}

#[tokio::test]
async fn endpoints_beyond_the_limit_of_a_list_are_a_warning() {
    let a = Fake::start("", &[]).await;
    let b = Fake::start("", &[]).await;
    let discovery = Discovery::start().await;
    let mut options =
        discovery.write(&format!("endpoints: [{{static_configs: [{{targets: ['{}', '{}']}}]}}]", a.address, b.address));
    options.limits.listed_max = 1;
    let found = Querier::start(&[], options).await.samples("x", &[]).await;
    assert!(found[0].ends_with("has more than 1 endpoints; the others are not read"), "{found:?}");
}

#[tokio::test]
async fn responses_of_endpoints_beyond_the_limits_fail_the_query_and_release_their_memory() {
    let small = Fake::start("region=eu", &EU).await;
    let large = Fake::start("region=us", &["x 0+1x2000"]).await;
    for (query_bytes_max, all_bytes_max, words) in
        [(2000, 1 << 20, "select fewer series"), (1 << 20, 2000, "for all running queries")]
    {
        let mut options = options(&[&small.address, &large.address]);
        options.limits = Limits { query_bytes_max, all_bytes_max, ..options.limits };
        let querier = Querier::start(&[], options).await;
        let found = querier.samples(r#"x{region="us"}"#, &[]).await;
        assert!(found[0].starts_with("422: ") && found[0].contains(words), "{found:?}");
        assert_eq!(querier.samples(r#"x{region="eu"}"#, &[]).await, ["region=eu: 0=1 10=2"]);
    }
}
