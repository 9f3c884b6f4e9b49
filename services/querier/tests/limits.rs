//! Everything that ends a query early: disconnected clients, and each limit, with Prometheus' text and status.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

#[path = "common/sources.rs"]
#[expect(dead_code, reason = "shared with the test of the API")]
mod sources;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use chunkenc::XorEncoder;
use evaluator::{Evaluator, Limits};
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt};
use limits::{Budget, MemoryPurpose};
use model::{DurationMs, Labels, SeriesId, TenantId, TimestampMs};
use process::{ComputePool, Process};
use promql::{ParseOptions, parse_expr};
use promql_engine::{self as engine, Interrupt, QueryParams};
use querier::{Api, ApiOptions, ApiSources};
use sources::FakeProcess;
use storage::{
    Chunk, ChunkEncoding, LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, Series,
};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpStream};

/// Threads of the compute pool.
const WORKERS: usize = 2;
/// Forty other tests may run on the machine at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);
const END_S: i64 = 1_000_000;

/// A store whose responses never end: it returns series with `samples` samples, one per second.
#[derive(Clone)]
struct Endless {
    samples: i64,
    /// After this many batches the stream sends nothing more, and does not end.
    batches_max: u64,
    /// Number of returned batches.
    taken: Arc<AtomicU64>,
    /// Whether a response was started, and whether it was dropped.
    begun: Arc<AtomicBool>,
    dropped: Arc<AtomicBool>,
}

impl Endless {
    fn new(samples: i64, batches_max: u64) -> Endless {
        let taken = Arc::default();
        let flag = || Arc::new(AtomicBool::new(false));
        Endless { samples, batches_max, taken, begun: flag(), dropped: flag() }
    }
}

/// Sets a flag when the response that owns it is dropped.
struct Dropped(Arc<AtomicBool>);

impl Drop for Dropped {
    fn drop(&mut self) {
        self.0.store(true, Ordering::SeqCst);
    }
}

fn series(number: u64, samples: i64) -> Series {
    let number = number.to_string();
    let labels = Labels::from_pairs([("__name__", "x_total"), ("n", number.as_str())]).unwrap();
    let chunks = (END_S - samples..END_S).collect::<Vec<_>>();
    let chunk = |part: &[i64]| {
        let mut encoder = XorEncoder::new();
        part.iter().for_each(|s| encoder.append(s * 1000, (s % 97) as f64));
        let mint = TimestampMs(part[0] * 1000);
        let maxt = TimestampMs(part[part.len() - 1] * 1000);
        Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: Bytes::copy_from_slice(encoder.bytes()) }
    };
    let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
    Series { id, labels, chunks: chunks.chunks(120).map(chunk).collect() }
}

impl Queryable for Endless {
    fn select(&self, _: SelectRequest) -> Selection {
        let store = self.clone();
        let guard = Dropped(self.dropped.clone());
        store.begun.store(true, Ordering::SeqCst);
        let batches = stream::unfold((store, guard), |(store, guard)| async move {
            let number = store.taken.load(Ordering::SeqCst);
            if number == store.batches_max {
                std::future::pending::<()>().await;
            }
            // Let other tasks run between two batches. `yield_now` would wake this one later, like a silent store.
            std::future::poll_fn(|cx| std::task::Poll::Ready(cx.waker().clone())).await.wake();
            futures::pending!();
            store.taken.fetch_add(1, Ordering::SeqCst);
            Some((Ok(vec![series(number, store.samples)]), (store, guard)))
        });
        batches.boxed().into()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async { Ok(LabelQueryResult::default()) })
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async { Ok(LabelQueryResult::default()) })
    }
}

/// A store of this many series with 100 samples each.
#[derive(Clone)]
struct Finite(u64);

impl Queryable for Finite {
    fn select(&self, request: SelectRequest) -> Selection {
        if self.0 > request.series_max as u64 {
            return stream::iter([Err(SelectError::TooManySeries { limit: request.series_max })]).boxed().into();
        }
        let batch = (0..self.0).map(|number| series(number, 100)).collect();
        stream::iter([Ok(batch)]).boxed().into()
    }

    /// The only name shows the limit of the query.
    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let values = Vec::from_iter(query.limit.map(|limit| format!("limit_{limit}")));
        Box::pin(async { Ok(LabelQueryResult { values, ..LabelQueryResult::default() }) })
    }

    fn label_values(&self, _: &str, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async { Ok(LabelQueryResult::default()) })
    }
}

/// A store of this many series, label names and label values, each of 100 kB.
struct Wide(u64);

impl Wide {
    fn texts(&self) -> Vec<String> {
        (0..self.0).map(|number| format!("{}{number}", "x".repeat(100_000))).collect()
    }
}

impl Queryable for Wide {
    fn select(&self, _: SelectRequest) -> Selection {
        let labels = |text: &str| Labels::from_pairs([("__name__", "x"), ("n", text)]).unwrap();
        let batches =
            self.texts().into_iter().map(move |text| Ok(vec![Series { labels: labels(&text), ..series(0, 1) }]));
        stream::iter(batches).boxed().into()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(std::future::ready(Ok(LabelQueryResult { values: self.texts(), ..LabelQueryResult::default() })))
    }

    fn label_values(&self, _: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.label_names(query)
    }
}

fn evaluator(store: impl Queryable, limits: Limits) -> Evaluator {
    Evaluator::new(Arc::new(store), ComputePool::start(WORKERS, 64).unwrap(), limits)
}

async fn start(store: impl Queryable, limits: Limits, options: ApiOptions) -> SocketAddr {
    serve(evaluator(store, limits), options).await
}

async fn serve(evaluator: Evaluator, options: ApiOptions) -> SocketAddr {
    serve_process(evaluator, options, Arc::default()).await
}

async fn serve_process(evaluator: Evaluator, options: ApiOptions, process: Arc<FakeProcess>) -> SocketAddr {
    let sources = ApiSources {
        status: process.clone(),
        lifecycle: process.clone(),
        targets: Some(process.clone()),
        metadata: Some(process.clone()),
        exemplars: None,
        rules: Some(process),
        process: Process::new(evaluator.memory().memory().clone()),
    };
    let api = Arc::new(Api::new(evaluator, sources, options));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(async move { axum::serve(listener, api.router()).await });
    address
}

/// Sends a request without reading the response.
async fn send_request(address: SocketAddr, target: &str) -> TcpStream {
    let mut stream = TcpStream::connect(address).await.unwrap();
    let request = format!("GET {target} HTTP/1.1\r\nHost: x\r\nConnection: close\r\n\r\n");
    stream.write_all(request.as_bytes()).await.unwrap();
    stream
}

/// Status, error type and error text of the response.
async fn error_of(address: SocketAddr, target: &str) -> (u16, String, String) {
    let mut received = String::new();
    send_request(address, target).await.read_to_string(&mut received).await.unwrap();
    let status = received.split(' ').nth(1).unwrap().parse().unwrap();
    let body: serde_json::Value =
        serde_json::from_str(&received[received.find('{').unwrap()..=received.rfind('}').unwrap()]).unwrap();
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_owned();
    (status, text("errorType"), text("error"))
}

/// The number of running queries according to `/metrics`.
async fn queries(address: SocketAddr) -> String {
    let mut received = String::new();
    send_request(address, "/metrics").await.read_to_string(&mut received).await.unwrap();
    let line = received.lines().find_map(|line| line.strip_prefix("prometheus_engine_queries "));
    line.expect("the metric is there").to_owned()
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{what}: not within {TIMEOUT:?}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_heads_are_counted_for_one_request_at_a_time_even_if_its_client_leaves() {
    let process = Arc::new(FakeProcess { endless_countings: Some(AtomicU64::new(0)), ..FakeProcess::default() });
    let countings = || process.endless_countings.as_ref().unwrap().load(Ordering::SeqCst);
    let evaluator = evaluator(Endless::new(1, 0), Limits::default());
    let address = serve_process(evaluator, ApiOptions::default(), process.clone()).await;
    let first = send_request(address, "/api/v1/status/tsdb").await;
    until("the first request counts", || countings() == 1).await;
    let _second = send_request(address, "/api/v1/status/tsdb").await;
    drop(first);
    tokio::time::sleep(Duration::from_millis(300)).await;
    assert_eq!(countings(), 1);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn closing_the_connection_cancels_the_query() {
    for query in ["sum(x_total)", "sum(rate(x_total[5m]))", "max_over_time(x_total[1h])"] {
        let store = Endless::new(1_000, u64::MAX);
        let address = start(store.clone(), Limits::default(), ApiOptions::default()).await;
        let connection = send_request(address, &format!("/api/v1/query?query={query}&time={END_S}")).await;
        until("series are taken", || store.taken.load(Ordering::SeqCst) > 10).await;
        assert!(!store.dropped.load(Ordering::SeqCst), "the query runs while the client waits");
        assert_eq!(queries(address).await, "1");
        drop(connection);
        until("the answer of the store is dropped", || store.dropped.load(Ordering::SeqCst)).await;
        while queries(address).await != "0" {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    }
}

/// Runs a query until every worker is in the middle of a series of a million samples, and drops it. Returns the number
/// of samples that the workers read after that.
async fn samples_after(query: &str) -> u64 {
    let store = Endless::new(END_S, WORKERS as u64);
    let evaluator = evaluator(store.clone(), Limits::default());
    let params = QueryParams::instant(TimestampMs(END_S * 1000));
    let interrupt: Interrupt = params.interrupt.clone();
    let expr = parse_expr(query, &ParseOptions::ALL).unwrap();
    {
        let tenant = TenantId::anonymous();
        let mut running = pin!(evaluator.evaluate(&tenant, &expr, params, TIMEOUT * 10));
        // Each worker has a series now. The store sends no more, so the query runs until it is dropped.
        let all_taken = until("series are taken", || store.taken.load(Ordering::SeqCst) == WORKERS as u64);
        tokio::select! {
            _ = &mut running => panic!("a query without an end ended"),
            () = all_taken => {}
        }
    }
    // A thread runs one job at a time. So when these jobs run at the same time, all earlier ones have ended.
    let all = Arc::new(std::sync::Barrier::new(WORKERS));
    let jobs = (0..WORKERS).map(|_| {
        let all = all.clone();
        evaluator.pool().run(move || all.wait().is_leader())
    });
    let ended = tokio::time::timeout(TIMEOUT, stream::iter(jobs).buffer_unordered(WORKERS).collect::<Vec<_>>()).await;
    assert!(ended.is_ok_and(|ended| ended.iter().all(Option::is_some)), "{query}: the workers are still busy");
    interrupt.samples_after_stop()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_dropped_query_stops_in_the_middle_of_a_long_series() {
    for query in ["sum(x_total)", "sum(rate(x_total[20d]))", "max(quantile_over_time(0.9, x_total[20d]))"] {
        let after = samples_after(query).await;
        assert!(after <= WORKERS as u64 * 100_000, "{query}: {after} samples after the end");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_limit_of_a_query_has_its_text_and_status() {
    let default = engine::Limits::default();
    let too_many = |what: &str| format!("query processing would load too many {what} into memory in query execution");
    let range = format!("/api/v1/query_range?query=x_total&start={}&end={END_S}&step=1", END_S - 99);
    let instant = format!("/api/v1/query?query=count(x_total)&time={END_S}");
    let many_steps = format!("/api/v1/query_range?query=x_total&start={}&end={END_S}&step=1", END_S - 11_001);
    let resolution =
        "exceeded maximum resolution of 11,000 points per timeseries. Try decreasing the query resolution (?step=XX)";
    for (target, limits, series_max, expected) in [
        (&range, engine::Limits { samples_max: 999, ..default }, 10, (422, "execution", too_many("samples"))),
        (&instant, engine::Limits { series_max: 9, ..default }, 10, (422, "execution", too_many("series"))),
        (&instant, engine::Limits { chunk_bytes_max: 10, ..default }, 10, (422, "execution", too_many("bytes"))),
        (
            &instant,
            default,
            9,
            (422, "execution", "query processing would load more than 9 series into memory".to_owned()),
        ),
        (&many_steps, default, 10, (400, "bad_data", resolution.to_owned())),
    ] {
        let options = ApiOptions { query_limits: limits, ..ApiOptions::default() };
        let address = start(Finite(10), Limits { series_max, ..Limits::default() }, options).await;
        let (status, kind, text) = error_of(address, target).await;
        assert_eq!((status, kind.as_str(), text), expected, "{target} with {limits:?}");
    }
    // A query that reaches all limits exactly succeeds.
    let limits = engine::Limits { series_max: 10, steps_max: 99, ..default };
    let options = ApiOptions { query_limits: limits, ..ApiOptions::default() };
    let address = start(Finite(10), Limits { series_max: 10, ..Limits::default() }, options).await;
    let target = range.replace("x_total", "count(x_total)");
    assert_eq!(error_of(address, &target).await, (200, String::new(), String::new()));
    // The number of steps is checked before the step is truncated to milliseconds: 99 steps of 1.9 ms become 188.
    let target = format!("/api/v1/query_range?query=vector(1)&start={END_S}&end={END_S}.1881&step=0.0019");
    assert_eq!(error_of(address, &target).await, (200, String::new(), String::new()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_over_its_timeout_is_cancelled() {
    // Long enough to be planned on a busy machine. Timeouts during planning have another text.
    let expected = (503, "timeout".to_owned(), "query timed out in expression evaluation".to_owned());
    // One query waits for its store, the other computes.
    for store in [Endless::new(1_000, 0), Endless::new(1_000, u64::MAX)] {
        let address = start(store.clone(), Limits::default(), ApiOptions::default()).await;
        let target = format!("/api/v1/query?query=sum(x_total)&time={END_S}&timeout=3s");
        assert_eq!(error_of(address, &target).await, expected);
        until("the answer of the store is dropped", || store.dropped.load(Ordering::SeqCst)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_query_over_the_concurrency_limit_waits_and_times_out() {
    let store = Endless::new(1_000, u64::MAX);
    let limits = Limits { concurrency_max: 1, ..Limits::default() };
    let address = start(store.clone(), limits, ApiOptions::default()).await;
    let first = send_request(address, &format!("/api/v1/query?query=sum(x_total)&time={END_S}")).await;
    until("the first runs", || store.begun.load(Ordering::SeqCst)).await;
    let target = format!("/api/v1/query?query=1&time={END_S}&timeout=3s");
    // A 503, since a retry may succeed. A 4xx would mean that the query is wrong.
    let expected = (503, "timeout".to_owned(), "query timed out in query execution".to_owned());
    assert_eq!(error_of(address, &target).await, expected);
    // When the first query is cancelled, the next one can run.
    drop(first);
    until("the first query is dropped", || store.dropped.load(Ordering::SeqCst)).await;
    let target = format!("/api/v1/query?query=1&time={END_S}&timeout=60s");
    assert_eq!(error_of(address, &target).await.0, 200);
}

#[test]
fn a_large_pattern_of_label_replace_counts_in_the_effort() {
    let effort_ns = |pattern: &str| {
        let expr = parse_expr(format!("label_replace(x, 'a', '', 'b', '{pattern}')"), &ParseOptions::ALL).unwrap();
        engine::plan(&expr, QueryParams::instant(TimestampMs(0))).unwrap().float_effort_ns(1000, 0)
    };
    assert_eq!(effort_ns("([a-f]+)x"), effort_ns(".*"));
    assert!(effort_ns("[a-f]+(.?){500}x") > 10 * effort_ns(".*"));
}

#[test]
fn regular_expressions_are_not_compiled_on_the_thread_of_a_socket() {
    let is_quick = |query| {
        engine::is_quick_to_plan(&parse_expr(query, &ParseOptions::ALL).unwrap(), &QueryParams::instant(TimestampMs(0)))
    };
    assert!(is_quick("sum(abs(x))") && !is_quick(r#"sum(label_replace(x, "a", "", "b", ".*"))"#));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn lists_and_federation_count_in_the_memory_of_queries_until_they_are_sent() {
    // The items and the response take 30 MB each, far more than the buffers of a socket.
    let start_with = async |budget: &Budget| {
        let options = ApiOptions { lookback: DurationMs(i64::MAX / 4), ..ApiOptions::default() };
        serve(evaluator(Wide(300), Limits::default()).with_memory(budget.clone()), options).await
    };
    let status_of = async |connection: &mut TcpStream| {
        let mut line = [0; 12];
        connection.read_exact(&mut line).await.unwrap();
        String::from_utf8_lossy(&line[9..]).into_owned()
    };
    let small = Budget::new(MemoryPurpose::Queries, 50 << 20);
    let large = Budget::new(MemoryPurpose::Queries, 70 << 20);
    let with_small = start_with(&small).await;
    let with_large = start_with(&large).await;
    for target in ["/api/v1/series?match[]=x", "/api/v1/labels", "/api/v1/label/n/values", "/federate?match[]=x"] {
        assert_eq!(status_of(&mut send_request(with_small, target).await).await, "422", "{target}");
        let mut unread = send_request(with_large, target).await;
        assert_eq!(status_of(&mut unread).await, "200", "{target}");
        assert_eq!(status_of(&mut send_request(with_large, target).await).await, "503", "{target}");
        drop(unread);
        until("the memory is released", || small.used_bytes() + large.used_bytes() == 0).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn any_large_answer_counts_until_it_is_sent() {
    let help = "h".repeat(30 << 20);
    let metadata = model::Metadata { metric_type: model::MetricType::Gauge, help, unit: String::new() };
    let metadata = vec![querier::TargetMetadata { target: Labels::empty(), family: "x".to_owned(), metadata }];
    let budget = Budget::new(MemoryPurpose::Queries, 50 << 20);
    let evaluator = evaluator(Wide(1), Limits::default()).with_memory(budget.clone());
    let process = Arc::new(FakeProcess { metadata, ..FakeProcess::default() });
    let address = serve_process(evaluator, ApiOptions::default(), process).await;
    let unread = send_request(address, "/api/v1/metadata").await;
    until("the answer is counted", || budget.used_bytes() > 0).await;
    assert_eq!(error_of(address, "/api/v1/metadata").await.0, 503);
    drop(unread);
    until("the memory is released", || budget.used_bytes() == 0).await;
}

#[tokio::test]
async fn targets_and_rules_that_exceed_the_memory_of_queries_are_an_error() {
    let budget = Budget::new(MemoryPurpose::Queries, 4 << 20);
    for (reply_bytes, status) in [(3 << 20, 200), (5 << 20, 422)] {
        let evaluator = evaluator(Wide(1), Limits::default()).with_memory(budget.clone());
        let process = Arc::new(FakeProcess { reply_bytes, ..FakeProcess::default() });
        let address = serve_process(evaluator, ApiOptions::default(), process).await;
        for route in ["targets", "targets/metadata", "rules", "alerts", "alertmanagers"] {
            assert_eq!(error_of(address, &format!("/api/v1/{route}")).await.0, status, "{route}");
        }
    }
}

#[tokio::test]
async fn an_error_quotes_at_most_a_kibibyte_of_a_parameter() {
    let address = start(Wide(1), Limits::default(), ApiOptions::default()).await;
    let (status, _, text) = error_of(address, &format!("/api/v1/query?query=x&time={}", "y".repeat(30_000))).await;
    assert!(status == 400 && text.len() <= 1024 && text.ends_with("to a valid timestamp"), "{text}");
}

#[tokio::test]
async fn parsed_patterns_count_in_their_budget() {
    let memory = Budget::new(MemoryPurpose::Patterns, 1 << 20).for_purpose(MemoryPurpose::Queries);
    let address = serve(evaluator(Wide(1), Limits::default()).with_memory(memory), ApiOptions::default()).await;
    let selector = "x%7Ba=~%60%5CpL%7B100%7D%60%7D";
    for route in ["format_query?query", "series?match[]"] {
        let (status, _, text) = error_of(address, &format!("/api/v1/{route}={selector}")).await;
        assert!(status == 400 && text.contains("allows for patterns"), "{route}: {text}");
    }
}

#[tokio::test]
async fn the_limit_of_label_names_reaches_the_store() {
    let address = start(Finite(1), Limits::default(), ApiOptions::default()).await;
    let mut received = String::new();
    send_request(address, "/api/v1/labels?limit=5").await.read_to_string(&mut received).await.unwrap();
    assert!(received.contains(r#"["limit_6"]"#), "{received}");
}
