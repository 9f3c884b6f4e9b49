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
use futures::{FutureExt, StreamExt, stream};
use global_view::{Dependencies, Endpoints, ExternalSources, Limits, Options, ReplicaLabels, ViewScope};
use http_body_util::StreamBody;
use hyper::body::Frame;
use model::{Labels, Matcher, TenantId, TimeRange, TimestampMs};
use process::Process;
use querier::ApiOptions;
use read_protocol::RawSeries;
use read_protocol::grpc::{self, GrpcCompression};
use read_protocol::store_api::{self, INFO_PATH, StoreAnnouncement};
use serde_json::{Value, json};
use server::Server;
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

pub(crate) fn open(options: Options, oldest_block: Option<TimestampMs>, process: &Process) -> Arc<Endpoints> {
    open_with(options, oldest_block, ReplicaLabels::default(), process)
}

fn open_with(
    options: Options,
    oldest: Option<TimestampMs>,
    replica_labels: ReplicaLabels,
    process: &Process,
) -> Arc<Endpoints> {
    let dependencies =
        Dependencies { discovery: Default::default(), replica_labels, oldest_block: Arc::new(move || oldest) };
    Endpoints::new(options, dependencies, process)
}

pub(crate) fn external(endpoints: &Arc<Endpoints>) -> Arc<ExternalSources> {
    Arc::new(ExternalSources { endpoints: Some(endpoints.clone()), ..ExternalSources::default() })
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
    Responds,
    Warns,
    Fails,
    /// `Info` fails, too.
    IsDown,
    /// Only `Info` fails. Other calls find nothing.
    Starts,
    Hangs,
    /// The stream ends without a status, this many times.
    Breaks(usize),
    SendsGarbage,
}

/// Sends all its series for any request: each chunk in a message of its own, the newest first.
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
        Fake::announcing(StoreAnnouncement { component: "sidecar".to_owned(), label_sets, range: Some(range) }, series)
            .await
    }

    async fn announcing(announcement: StoreAnnouncement, series: &[&str]) -> Fake {
        let info = announcement.encode();
        let mut messages = Vec::new();
        for series in store(series).all_series() {
            for chunk in series.chunks {
                let mut message = Vec::new();
                store_api::put_series(&mut message, &RawSeries { labels: series.labels.clone(), chunks: vec![chunk] });
                messages.insert(0, message);
            }
        }
        let mood = Arc::new(Mutex::new(Mood::Responds));
        let calls = Arc::new(AtomicUsize::new(0));
        let shared = mood.clone();
        let counted = calls.clone();
        let router = Router::new().fallback(move |uri: Uri| async move {
            let is_info = uri.path() == INFO_PATH;
            let mut mood = shared.lock().unwrap();
            counted.fetch_add(usize::from(!is_info), Ordering::Relaxed);
            let (messages, status) = match *mood {
                Mood::IsDown => (Vec::new(), Some("13")),
                Mood::Starts => (Vec::new(), Some(if is_info { "2" } else { "0" })),
                _ if is_info => (vec![info], Some("0")),
                Mood::Responds | Mood::Breaks(0) => (messages, Some("0")),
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
            grpc_response(&messages, status)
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

fn grpc_response(messages: &[Vec<u8>], status: Option<&'static str>) -> axum::response::Response {
    let mut body = Vec::new();
    let mut trailers = HeaderMap::new();
    messages.iter().for_each(|message| grpc::put_frame(&mut body, message, GrpcCompression::Identity));
    trailers.insert("grpc-message", HeaderValue::from_static("out of %C3%A9"));
    if let Some(status) = status {
        trailers.insert("grpc-status", HeaderValue::from_static(status));
    }
    let frames = stream::iter([Frame::data(Bytes::from(body)), Frame::trailers(trailers)]).map(Ok::<_, Infallible>);
    Body::new(StreamBody::new(frames)).into_response()
}

/// An API with endpoints.
pub(crate) struct Querier {
    address: SocketAddr,
    endpoints: Arc<Endpoints>,
    external: Arc<ExternalSources>,
    process: Process,
}

pub(crate) fn options(addresses: &[&str]) -> Options {
    let limits =
        Limits { info_interval: Duration::from_millis(20), silence_max: Duration::from_secs(600), ..Limits::default() };
    Options { addresses: addresses.iter().map(|address| (*address).to_owned()).collect(), limits, ..Options::default() }
}

fn replica_label() -> ReplicaLabels {
    ReplicaLabels { common: vec!["replica".to_owned()], ..ReplicaLabels::default() }
}

impl Querier {
    pub(crate) async fn start(own: &[&str], options: Options) -> Querier {
        Querier::start_with(own, options, ExternalSources::default()).await
    }

    async fn with_replicas(own: &[&str], options: Options) -> Querier {
        Querier::start_with(own, options, ExternalSources { replica_labels: replica_label(), ..Default::default() })
            .await
    }

    /// Waits until each listed endpoint has received an `Info` call.
    async fn start_with(own: &[&str], options: Options, others: ExternalSources) -> Querier {
        let process = Process::default();
        let endpoints = open_with(options, None, others.replica_labels.clone(), &process);
        configure(&endpoints, "").await.unwrap();
        let external = Arc::new(ExternalSources { endpoints: Some(endpoints.clone()), ..others });
        let options = ApiOptions { external: external.clone(), partial_response: Some(true), ..ApiOptions::default() };
        let (address, _) = start_with(store(own), options).await;
        let querier = Querier { address, endpoints, external, process };
        querier.until(|health| !health.contains("unknown")).await;
        querier
    }

    /// The value of a query with one series.
    async fn value(&self, query: &str, time: &str) -> f64 {
        let (_, body) = self.get("/api/v1/query", &[("query", query), ("time", time)]).await;
        body["data"]["result"][0]["value"][1].as_str().unwrap_or_else(|| panic!("{query}: {body}")).parse().unwrap()
    }

    pub(crate) async fn get(&self, path: &str, query: &[(&str, &str)]) -> (u16, Value) {
        let response = client::send_case(self.address, &json!({ "method": "GET", "path": path, "query": query })).await;
        (response.status, serde_json::from_slice(&response.body).unwrap())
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
        self.process.health.own(process::clock::now()).into_iter().map(|listed| listed.problem.subject).collect()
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
    let now = process::clock::now();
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
        let view =
            querier.external.view(Arc::new(storage::Union::new(Vec::new())), ViewScope::Query, Default::default());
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

    fake.set(Mood::Responds);
    querier.until(|health| health == "up").await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=7", "region=eu: 0=1 10=2"]);
    assert!(querier.problems().is_empty());
}

#[tokio::test]
async fn a_failed_endpoint_that_could_match_fails_a_query_by_default() {
    let failing = Fake::start("region=eu", &EU).await;
    let other = Fake::start("region=us", &[]).await;
    let querier = Querier::start(&[], options(&[&failing.address, &other.address])).await;
    let by_default = ApiOptions { external: querier.external.clone(), ..ApiOptions::default() };
    let querier = Querier { address: start_with(store(&[]), by_default).await.0, ..querier };
    failing.set(Mood::Fails);
    for selector in ["none", r#"x{region="eu"}"#] {
        let found = querier.samples(selector, &[]).await;
        assert!(found[0].starts_with("503: the result would be") && found[0].contains(&failing.address), "{found:?}");
    }
}

#[tokio::test]
async fn the_empty_answer_of_a_receiver_that_starts_is_a_failure() {
    let range = Some(TimeRange::new(TimestampMs(0), TimestampMs::MAX));
    let announcement =
        StoreAnnouncement { component: "receive".to_owned(), label_sets: vec![labels("region=eu")], range };
    let fake = Fake::announcing(announcement, &EU).await;
    let mut options = options(&[&fake.address]);
    options.limits.info_interval = Duration::from_secs(600);
    let querier = Querier::start(&[], options).await;
    assert!(querier.samples("x", &[]).await[0].starts_with("region=eu: "));
    fake.set(Mood::Starts);
    assert_eq!(querier.samples("x", &[]).await, [missing(&fake, "gRPC status 2: out of é")]);
}

#[tokio::test]
async fn a_silent_endpoint_fails() {
    let fake = Fake::start("region=eu", &EU).await;
    let mut options = options(&[]);
    fake.set(Mood::Hangs);
    (options.addresses, options.limits.silence_max) = (vec![fake.address.clone()], Duration::from_millis(100));
    // On a slow machine `Info` is late, too, with the same result.
    let found = Querier::start(&[], options).await.samples("x", &[]).await;
    assert!(found.len() == 1 && found[0].ends_with("its samples are missing: no response for 100ms"), "{found:?}");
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
        [format!("503: the result would be incomplete: {warning}")]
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
    let querier = Querier::with_replicas(
        &["x 0 0", r#"x{replica="b"} _ _ _ _ _ _ 2"#, r#"x{n="1"} 5"#],
        options(&[&b.address, &a.address]),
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
    let querier = Querier::with_replicas(&[r#"x{replica="a"} 1 1"#, r#"x{replica="b"} 2 2 2"#], options(&[])).await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=1 10=1 20=2"]);
    let separate = querier.samples("x", &[("dedup", "false")]).await;
    assert_eq!(separate, ["replica=a: 0=1 10=1", "replica=b: 0=2 10=2 20=2"]);
}

#[tokio::test]
async fn a_failed_endpoint_is_an_info_if_one_with_the_same_targets_answers_and_covers_the_time() {
    let [first, soon, late] = [1000, 61_000, 61_001].map(|mint| TimeRange::new(TimestampMs(mint), TimestampMs::MAX));
    let [one, two] = [&[r#"up{job="1"} 1"#][..], &[r#"up{job="2"} 1"#]];
    for (other, targets, range, dedup, expected) in [
        ("region=eu replica=b", [one, one], ALL_TIME, "true", "info: "),
        ("region=eu replica=b", [one, one], soon, "true", "info: "),
        // Shards, and receivers without targets.
        ("region=eu replica=b", [one, two], ALL_TIME, "true", "warning: "),
        ("region=eu replica=b", [&[], &[]], ALL_TIME, "true", "warning: "),
        ("region=eu replica=b", [one, one], ALL_TIME, "false", "warning: "),
        ("region=eu replica=b", [one, one], late, "true", "warning: "),
        ("region=us replica=b", [one, one], ALL_TIME, "true", "warning: "),
        ("region=eu replica=a", [one, one], ALL_TIME, "true", "warning: "),
    ] {
        let failed = Fake::start_with("region=eu replica=a", first, targets[0]).await;
        let other = Fake::start_with(other, range, targets[1]).await;
        let querier = Querier::with_replicas(&[], options(&[&failed.address, &other.address])).await;
        // The second request for the targets comes after the response to the first.
        querier.until(|_| failed.calls().min(other.calls()) >= 2).await;
        failed.set(Mood::Fails);
        let mut found = querier.samples("x", &[("dedup", dedup)]).await;
        found.retain(|line| !line.starts_with("job="));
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
async fn a_blank_file_is_a_problem_at_the_start_and_rejected_at_a_reload() {
    let fake = Fake::start("region=eu", &EU).await;
    let discovery = Discovery::start().await;
    let querier = Querier::start(&[], discovery.write("")).await;
    configure(&querier.endpoints, "").await.unwrap();
    assert!(querier.problems()[0].ends_with("endpoints.yml"));
    discovery.write(&format!("endpoints: [{{addresses: ['http://{}']}}]", fake.address));
    configure(&querier.endpoints, "").await.unwrap();
    discovery.write("endpoints:\n");
    assert!(configure(&querier.endpoints, "").await.unwrap_err().contains("lists no endpoint"));
    assert_eq!(querier.samples("x", &[]).await, ["region=eu: 0=1 10=2"]);
    assert!(querier.problems().is_empty());
}

#[tokio::test]
async fn an_endpoint_without_store_api_is_passed_over() {
    let ruler =
        Fake::announcing(StoreAnnouncement { component: "rule".to_owned(), label_sets: Vec::new(), range: None }, &[])
            .await;
    let querier = Querier::start(&["x 1"], options(&[&ruler.address])).await;
    assert_eq!(querier.samples("x", &[]).await, [": 0=1"]);
    assert!(ruler.calls() == 0 && querier.problems().is_empty());
}

#[tokio::test]
async fn a_ring_may_lack_as_many_endpoints_as_the_user_says() {
    let mut ring = Vec::new();
    for replica in ["replica=0", "replica=1", "replica=2"] {
        ring.push(Fake::start(replica, &[r#"up{job="1"} 1"#]).await);
    }
    let discovery = Discovery::start().await;
    let addresses = Vec::from_iter(ring.iter().map(|fake| &fake.address));
    let file = format!("endpoints: [{{max_missing: 1, addresses: {addresses:?}}}]");
    let querier = Querier::with_replicas(&[], discovery.write(&file)).await;
    // It is known that all have the same targets, but that does not count.
    querier.until(|_| ring.iter().all(|fake| fake.calls() >= 2)).await;
    for (fake, expected) in ring.iter().zip([&["info"][..], &["warning"; 2]]) {
        fake.set(Mood::Fails);
        let mut found = querier.samples("x", &[]).await;
        found.retain(|line| !line.starts_with("job="));
        assert_eq!(Vec::from_iter(found.iter().map(|text| text.split_once(':').unwrap().0)), expected);
    }
}

#[tokio::test]
async fn a_store_gateway_is_asked_more_coarsely_for_the_time_before_its_first_sample() {
    // A series with one chunk, in which the field `raw` or `sum` has a sample every five minutes.
    let series = |field: u8, first_minute: i64, value: f64| {
        let mut encoder = chunkenc::XorEncoder::new();
        (0..12).for_each(|n| encoder.append((first_minute + 5 * n) * 60_000, value));
        let nested = |number: u8, bytes: &[u8]| [&[number << 3 | 2, bytes.len() as u8], bytes].concat();
        let label = nested(1, &[nested(1, b"__name__"), nested(2, b"x")].concat());
        nested(1, &[label, nested(2, &nested(field, &nested(2, &encoder.into_bytes())))].concat())
    };
    let router = Router::new().fallback(move |uri: Uri, body: Bytes| async move {
        // `max_resolution_window` and the aggregate `SUM` end the request.
        let message = match uri.path() {
            INFO_PATH => {
                StoreAnnouncement { component: "store".to_owned(), label_sets: Vec::new(), range: Some(ALL_TIME) }
                    .encode()
            }
            _ if body.ends_with(&[32, 0xe0, 0xa7, 0x12, 42, 1, 2]) => {
                [series(5, 64, 10.0), series(5, 124, 10.0)].concat()
            }
            _ if body.ends_with(&[42, 1, 2]) => [series(5, 4, 100.0), series(5, 64, 100.0)].concat(),
            _ => series(3, 120, 1.0),
        };
        grpc_response(&[message], Some("0"))
    });
    let querier = Querier::start(&[], options(&[&serve(router).await.to_string()])).await;
    assert_eq!(querier.value("sum_over_time(x[3h])", "10799").await, 12.0 * 111.0);
    let (_, body) = querier.get("/api/v1/query", &[("query", "sum_over_time(x[3h])"), ("time", "10799")]).await;
    let expected =
        "between 1970-01-01T01:04:00Z and 1970-01-01T01:59:00.001Z, the result uses data that is downsampled to 5m";
    assert_eq!(body["infos"][0], expected);
}

#[path = "both_sources.rs"]
mod both_sources;
