//! The recorded responses of Prometheus 3.14 to remote write, and what was stored then, through the distributor, the
//! writer, the ingester and the querier as `narthex all` wires them. Only the disk is simulated.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

#[path = "../../querier/tests/common/client.rs"]
mod client;
#[path = "../../querier/tests/common/compare.rs"]
mod compare;
#[path = "../../querier/tests/common/sources.rs"]
#[expect(dead_code, reason = "other tests change the state of the process")]
mod sources;

use std::net::SocketAddr;
use std::sync::Arc;

use disk::SimDisk;
use distributor::Distributor;
use evaluator::Evaluator;
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::Ingester;
use model::{ExemplarSeries, Matcher, TenantId, TimeRange, TimestampMs};
use process::{ComputePool, Process, clock};
use querier::{Api, ApiOptions, ApiSources, ExemplarSource};
use serde_json::{Value, json};
use sources::FakeProcess;
use storage::SelectError;
use tokio::net::TcpListener;

/// The recorded samples are newer than this. One case has a sample of 1970, which must be too old.
const OLDEST: TimestampMs = TimestampMs(1_699_900_000_000);

/// Intended differences, by the id of the case. Narthex never rolls back a request, accepts all samples within the
/// window as in order, and keeps the larger of two values with the same timestamp. Its errors name a series.
const DIFFERENCES: [(&str, Expected); 14] = [
    ("remote_write-006", Expected::NamesSeries(r#"{__name__="written", job="x"}"#)),
    ("remote_write-007", Expected::NamesSeries(r#"{__name__="brand_new"}"#)),
    ("remote_write-037", Expected::NamesSeries(r#"{__name__="written_hist"}"#)),
    ("remote_write-038", Expected::NamesSeries(r#"{__name__="written_hist"}"#)),
    ("remote_write-039", Expected::NamesSeries(r#"{__name__="written_hist"}"#)),
    // Two values with the same timestamp.
    ("remote_write-004", Expected::Accepted),
    // Out of order for Prometheus.
    ("remote_write-005", Expected::Accepted),
    ("remote_write-008", Expected::Accepted),
    ("remote_write-009", Expected::Stored(&[("x", X), ("y", &[(1_700_002_210, "7")])])),
    (
        "remote_write-012",
        Expected::Stored(&[
            ("w", &[(1_700_002_210, "2"), (1_700_002_220, "1")]),
            ("x", X),
            ("y", &[(1_700_002_210, "7")]),
            ("z", &[(1_700_002_210, "2")]),
        ]),
    ),
    // The same with remote write 2.0, which returns the number of stored samples.
    ("remote_write-065", Expected::AcceptedV2(2)),
    ("remote_write-066", Expected::AcceptedV2(1)),
    ("remote_write-067", Expected::AcceptedV2(1)),
    (
        "remote_write-076",
        Expected::Stored(&[
            ("abc", &[(1_700_002_230, "4")]),
            ("x", &[(1_700_002_200, "1"), (1_700_002_230, "9"), (1_700_002_260, "2"), (1_700_002_320, "9")]),
        ]),
    ),
];
/// `written{job="x"}` after the cases 1 to 8.
const X: &[(i64, &str)] = &[(1_700_002_200, "1"), (1_700_002_210, "9"), (1_700_002_230, "9"), (1_700_002_260, "3")];

enum Expected {
    /// Prometheus' error, followed by this series.
    NamesSeries(&'static str),
    /// Status 204.
    Accepted,
    /// Status 204, and this number of stored samples.
    AcceptedV2(u64),
    /// The series of the recorded metric: their label `job`, and samples with time in seconds and value.
    Stored(&'static [(&'static str, &'static [(i64, &'static str)])]),
}

/// The number of cases that write, read what was written, or use a wrong method.
const CASES: usize = 78;

/// The number of series of each metric after all cases. Series with invalid labels are not stored.
const STORED: [(&str, usize); 8] = [
    ("millis", 1),
    ("special", 3),
    ("typed", 1),
    ("v2_first", 1),
    ("v2_written", 2),
    ("wr.it ten", 1),
    ("written", 8),
    ("written_hist", 1),
];
/// The response headers of remote write 2.0, which the shared comparison does not check.
const WRITTEN: [&str; 3] = ["samples", "histograms", "exemplars"];

struct Exemplars(Arc<Ingester>);

impl ExemplarSource for Exemplars {
    fn exemplars(
        &self,
        tenant: &TenantId,
        range: TimeRange,
        sets: Vec<Vec<Matcher>>,
        _: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        futures::future::ready(Ok(self.0.head().exemplars(tenant, range, &sets))).boxed()
    }
}

/// A server with an empty store.
async fn start() -> SocketAddr {
    let config = ingester::Config {
        exemplars_max: 1000,
        disk: Arc::new(SimDisk::new()),
        ..ingester::Config::new("/data".into())
    };
    let ingester = Ingester::open(config).unwrap();
    let window = clock::now() - OLDEST;
    let limits = writer::Limits { window, ..writer::Limits::default() };
    let writer = Arc::new(writer::testing::alone(ingester.clone(), limits));
    let process = Process::default();
    let distributor = Distributor::new(writer, distributor::Limits::default(), &process);
    let evaluator = Evaluator::new(ingester.clone(), ComputePool::start(2, 64).unwrap(), evaluator::Limits::default());
    let fake = Arc::new(FakeProcess::default());
    let sources = ApiSources {
        status: fake.clone(),
        lifecycle: fake,
        targets: None,
        metadata: None,
        exemplars: Some(Arc::new(Exemplars(ingester))),
        rules: None,
        process,
    };
    let api = Arc::new(Api::new(evaluator, sources, ApiOptions::default()));
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    let router = api.router().merge(distributor.router());
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// The case with the response that Narthex should give.
fn expected(mut case: Value) -> Value {
    let id = case["id"].as_str().unwrap().to_owned();
    match DIFFERENCES.iter().find(|(differs, _)| *differs == id) {
        None => {}
        Some((_, Expected::NamesSeries(series))) => {
            let text = case["response"]["text"].as_str().unwrap().trim_end();
            case["response"]["text"] = format!("{text} for series {series}\n").into();
        }
        Some((_, Expected::Accepted)) => case["response"] = json!({ "status": 204, "headers": [], "text": "" }),
        Some((_, Expected::AcceptedV2(samples))) => {
            let headers = WRITTEN.map(|what| {
                let count = if what == "samples" { *samples } else { 0 };
                (format!("X-Prometheus-Remote-Write-{what}-Written"), count.to_string())
            });
            case["response"] = json!({ "status": 204, "headers": headers, "text": "" });
        }
        Some((_, Expected::Stored(series))) => {
            let name = case["response"]["json"]["data"]["result"][0]["metric"]["__name__"].clone();
            let one = |(job, samples): &(&str, &[(i64, &str)])| json!({ "metric": { "__name__": name, "job": job }, "values": samples });
            case["response"]["json"]["data"]["result"] = series.iter().map(one).collect();
        }
    }
    case
}

/// The response headers of remote write 2.0, sorted.
fn written<'a>(headers: impl Iterator<Item = (&'a str, &'a str)>) -> Vec<(String, String)> {
    let of_2 = headers.map(|(name, value)| (name.to_lowercase(), value.to_owned()));
    let mut found: Vec<_> = of_2.filter(|(name, _)| name.starts_with("x-prometheus-remote-write-")).collect();
    found.sort();
    found
}

/// Compares the response, and also the headers of remote write 2.0.
fn compare(mut case: Value, response: &client::HttpResponse, host: &str) -> Result<(), String> {
    let all = case["response"]["headers"].as_array().cloned().unwrap_or_default();
    let pair = |h: &Value| (h[0].as_str().unwrap().to_owned(), h[1].as_str().unwrap().to_owned());
    let pairs: Vec<(String, String)> = all.iter().map(pair).collect();
    let recorded = written(pairs.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    let is_other = |h: &Value| !h[0].as_str().unwrap().to_lowercase().starts_with("x-prometheus-remote-write-");
    case["response"]["headers"] = all.into_iter().filter(is_other).collect();
    compare::compare(&case, response, host, 0)?;
    let got = written(response.headers.iter().map(|(name, value)| (name.as_str(), value.as_str())));
    if recorded == got { Ok(()) } else { Err(format!("expected {recorded:?}, got {got:?}")) }
}

async fn series_by_name(address: SocketAddr) -> Vec<(String, usize)> {
    let query = [["query", "count by (__name__) (last_over_time({__name__!=\"\"}[1d]))"], ["time", "1700002450"]];
    let case = json!({ "method": "GET", "path": "/api/v1/query", "query": query });
    let response: Value = serde_json::from_slice(&client::send_case(address, &case).await.body).unwrap();
    let result = response["data"]["result"].as_array().unwrap().iter();
    let one = |s: &Value| {
        (s["metric"]["__name__"].as_str().unwrap().to_owned(), s["value"][1].as_str().unwrap().parse().unwrap())
    };
    let mut found: Vec<(String, usize)> = result.map(one).collect();
    found.sort();
    found
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_recorded_answers_hold() {
    let Some(cases) = harness::conformance::cases("api/requests.jsonl") else { return };
    let address = start().await;
    let concerns = |c: &Value| c["data"] == "data" && (c["writes"] == true || c["path"] == "/api/v1/write");
    let mut held = 0;
    let mut failed = Vec::new();
    for case in cases.into_iter().filter(concerns) {
        let response = client::send_case(address, &case).await;
        let id = case["id"].as_str().unwrap();
        match compare(expected(case.clone()), &response, &address.to_string()) {
            Ok(()) => held += 1,
            Err(e) => failed.push(format!("{id} {}: {e}", case["note"])),
        }
    }
    assert!(failed.is_empty(), "{held} held, {} failed\n{}", failed.len(), failed.join("\n"));
    assert_eq!(held, CASES);
    assert_eq!(series_by_name(address).await, STORED.map(|(name, count)| (name.to_owned(), count)));
}
