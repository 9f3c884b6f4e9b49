//! Compares with the requests that Prometheus 3.14 sent, recorded in `remote-write-out/cases.jsonl` of the folder that
//! `NARTHEX_CONFORMANCE` names: the cases that scrape, and those about headers and redirects. Scraper, writer, ingester
//! and sender are wired as in `narthex all`. Only the disk is simulated.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

#[path = "../../../crates/remote-write-sender/tests/sending/decode.rs"]
mod decode;

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use axum::Router;
use axum::body::Bytes;
use axum::extract::Request;
use axum::http::header::{CONTENT_TYPE, LOCATION, USER_AGENT};
use axum::http::{HeaderMap, StatusCode};
use axum::response::IntoResponse;
use decode::{Family, Sample};
use disk::{Disk, SimDisk};
use futures::StreamExt;
use harness::conformance::{self, sorted};
use ingester::{Ingester, LocalWal};
use model::{Labels, TenantId, TimestampMs};
use process::{Process, clock};
use promql::parse_metric;
use remote_write_sender::{Dependencies, HttpDestinationTransport, Options, RemoteWriteSender, SenderMetrics};
use scraper::{ProcessSettings, Scraper};
use serde_json::{Value, json};
use storage::{Appender, SampleSource};
use tokio::net::TcpListener;
use tokio::time::sleep;

/// Cases that differ for other reasons than sending.
const SKIPPED: [(&str, &str); 10] = [
    ("created-st-storage-v1", "start timestamps are not stored"),
    ("created-st-storage-v2", "start timestamps are not stored"),
    ("created-zero-recent-v1", "needs a scrape within a second of its time"),
    ("created-zero-v1", "zeros from before the start of the entry are sent, too"),
    ("created-zero-v2", "zeros from before the start of the entry are sent, too"),
    ("exemplars-no-feature", "exemplars are always stored"),
    ("rules", "needs the rule evaluation, which writes like a scrape"),
    ("target-removed", "about scraping"),
    ("target-removed-job", "about scraping"),
    ("target-removed-stop", "about scraping"),
];

/// A request that the receiver got.
#[derive(Clone, Debug)]
struct Seen {
    method: String,
    path: String,
    headers: BTreeMap<String, String>,
    samples: Vec<Sample>,
    families: Vec<Family>,
}

/// Serves a router on a free port, and returns its address.
async fn serve(router: Router) -> String {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap().to_string();
    tokio::spawn(async move { axum::serve(listener, router).await });
    address
}

/// A target whose pages come one after the other. The last one repeats.
async fn target(pages: Vec<Value>) -> String {
    let count = Arc::new(AtomicUsize::new(0));
    let first = Arc::new(Mutex::new(None));
    let response = move || {
        let page = pages[count.fetch_add(1, Ordering::Relaxed).min(pages.len() - 1)].clone();
        let first = *first.lock().unwrap().get_or_insert_with(clock::now);
        async move {
            let kind = page["type"].as_str().unwrap_or("text/plain; version=0.0.4").to_owned();
            let status = page["status"].as_u64().unwrap_or(200);
            let status = StatusCode::from_u16(u16::try_from(status).unwrap()).unwrap();
            (status, [(CONTENT_TYPE, kind)], with_times(page["body"].as_str().unwrap(), first)).into_response()
        }
    };
    serve(Router::new().fallback(response)).await
}

/// Replaces `{s-60}` by the time in seconds, 60 seconds before `first`.
fn with_times(page: &str, first: TimestampMs) -> String {
    let mut out = String::new();
    for (n, part) in page.split("{s-").enumerate() {
        if n == 0 {
            out.push_str(part);
            continue;
        }
        let (seconds, rest) = part.split_once('}').unwrap();
        let time = first.0 as f64 / 1000.0 - seconds.parse::<f64>().unwrap();
        out.push_str(&format!("{time:.3}{rest}"));
    }
    out
}

/// A remote write receiver that sends the responses of the test case.
async fn receiver(responses: Vec<Value>, seen: Arc<Mutex<Vec<Seen>>>) -> String {
    let response = move |request: Request| {
        let responses = responses.clone();
        let seen = seen.clone();
        async move {
            let (parts, body) = request.into_parts();
            let body = axum::body::to_bytes(body, 1 << 20).await.unwrap();
            let at = note(&seen, parts.method.as_ref(), &parts.uri.to_string(), &parts.headers, &body);
            let response = responses.get(at).or(responses.last()).cloned().unwrap_or(json!({"status": 204}));
            let status = u16::try_from(response["status"].as_u64().unwrap()).unwrap();
            let mut headers = HeaderMap::new();
            for header in response["headers"].as_array().into_iter().flatten() {
                if header[0] == "Location" {
                    headers.insert(LOCATION, header[1].as_str().unwrap().parse().unwrap());
                }
            }
            (StatusCode::from_u16(status).unwrap(), headers).into_response()
        }
    };
    serve(Router::new().fallback(response)).await
}

/// Records a request and returns its number.
fn note(seen: &Mutex<Vec<Seen>>, method: &str, path: &str, headers: &HeaderMap, body: &Bytes) -> usize {
    let headers: BTreeMap<String, String> =
        headers.iter().map(|(name, value)| (name.to_string(), value.to_str().unwrap().to_owned())).collect();
    let is_second = headers.get("x-prometheus-remote-write-version").is_some_and(|version| version == "2.0.0");
    let (samples, families) = if body.is_empty() { Default::default() } else { decode::decode(body, is_second) };
    let mut seen = seen.lock().unwrap();
    seen.push(Seen { method: method.to_owned(), path: path.to_owned(), headers, samples, families });
    seen.len() - 1
}

/// Samples of value 1 of these series.
struct Ones(Vec<Labels>, TimestampMs);

impl SampleSource for Ones {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        for labels in &self.0 {
            let id = appender.series(labels, 1).unwrap();
            appender.sample(id, self.1.0, 1.0);
        }
        Ok(())
    }
}

fn labels(metric: &str) -> String {
    let metric = parse_metric(metric).unwrap();
    Labels::from_pairs(metric.iter()).unwrap().to_string()
}

/// Runs a case, and returns the requests that arrived.
async fn requests(case: &Value) -> Vec<Seen> {
    let list = |key: &str| case[key].as_array().cloned().unwrap_or_default();
    let seen = Arc::<Mutex<Vec<Seen>>>::default();
    let pages = list("pages");
    let receiver = receiver(list("answers"), seen.clone()).await;
    let target = if pages.is_empty() { String::new() } else { target(pages.clone()).await };
    let folder = tempfile::tempdir().unwrap();
    for (name, text) in case["files"].as_object().into_iter().flatten() {
        std::fs::write(folder.path().join(name), text.as_str().unwrap()).unwrap();
    }
    let text = case["config"].as_str().unwrap().replace("{receiver}", &receiver).replace("{target}", &target);
    let directory = folder.path().to_string_lossy().into_owned();
    let mut defaults = config::Defaults::default();
    defaults.scrape_features.type_and_unit_labels = case["flags"].to_string().contains("type-and-unit-labels");
    let config = config::parse(&text, &directory, &defaults, &|_| None).unwrap();

    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    let options = ingester::Config { disk: Arc::new(disk.clone()), ..ingester::Config::new("/data".into()) };
    let ingester = Ingester::open(options).unwrap();
    let writer = Arc::new(writer::testing::alone(ingester.clone(), writer::Limits::default()));
    let sender = RemoteWriteSender::open(
        Options::default(),
        Dependencies {
            wal: Arc::new(LocalWal(ingester.clone())),
            transport: Arc::new(HttpDestinationTransport {
                user_agent: "Narthex/1".to_owned(),
                ..HttpDestinationTransport::default()
            }),
            clock: Arc::new(clock::now),
            disk: Arc::new(disk),
            folder: "/data".into(),
            metrics: SenderMetrics::default(),
        },
    );
    assert_eq!(sender.apply(&config).len(), 0);
    let settings = ProcessSettings {
        tenants: tenants::Tenants::default(),
        discovery: discovery::Dependencies { user_agent: "Narthex/1".to_owned(), ..discovery::Dependencies::default() },
    };
    let limits = scraper::Limits { threads: 1, ..scraper::Limits::default() };
    let scraper = Scraper::new(writer.clone(), settings, limits, &Process::default(), cluster::ClusterId(0)).unwrap();
    scraper.apply_config(&config).await.unwrap();
    for step in list("steps") {
        let lines = step["write"].as_array().into_iter().flatten();
        let names = lines.map(|line| line.as_str().unwrap().strip_suffix(" 1").unwrap());
        let series = names.map(|name| Labels::from_pairs([("__name__", name)]).unwrap()).collect();
        let now = clock::now();
        writer.write(&TenantId::anonymous(), &Ones(series, now), now).await.unwrap();
        sleep(Duration::from_secs_f64(step["wait_s"].as_f64().unwrap_or(0.0))).await;
    }
    // One interval until the first scrape, and the deadline of the last request.
    sleep(Duration::from_secs(pages.len() as u64 + 4)).await;
    sender.stop().await;
    scraper.stop().await;

    seen.lock().unwrap().clone()
}

fn is_exemplar(sample: &Sample) -> bool {
    sample.value.contains(" {") && !sample.value.contains("{{")
}

/// The samples of all requests as in the recorded cases, with times relative to the scrapes.
fn scraped(seen: &[Seen], pages: usize, with_scrape_series: bool) -> Vec<Value> {
    let all = || seen.iter().flat_map(|seen| &seen.samples);
    let scrapes: BTreeSet<i64> = all().filter(|sample| !is_exemplar(sample)).map(|sample| sample.at).collect();
    let scrapes: Vec<i64> = scrapes.into_iter().take(pages).collect();
    let time = |at: i64| match (scrapes.iter().position(|scrape| *scrape == at), scrapes.first()) {
        (Some(n), _) => Some(format!("s{n}")),
        // The time of an exemplar in a page comes from the clock of the target.
        (None, Some(first)) if at < *first => Some(format!("s0-{}ms", (first - at + 250) / 500 * 500)),
        (None, _) => None,
    };
    let has_name = |sample: &Sample, start: &str| sample.series.contains(&format!(r#"__name__="{start}"#));
    let kept = all().filter(|sample| with_scrape_series || !has_name(sample, "up\"") && !has_name(sample, "scrape_"));
    let shown = kept.filter_map(|sample| {
        let is_any = has_name(sample, "scrape_duration") || sample.series.contains("_created\"");
        Some(json!([sample.series, time(sample.at)?, if is_any { "{any}" } else { &sample.value }]))
    });
    sorted(shown.collect())
}

fn expected(requests: &[Value]) -> Vec<Value> {
    let samples = requests.iter().flat_map(|request| request["series"].as_array().into_iter().flatten());
    let shown = samples.map(|sample| {
        let value = sample["value"].as_str().or(sample["histogram"].as_str()).unwrap();
        let value = if value.starts_with("seconds of ") { "{any}" } else { value };
        let exemplar = sample["exemplar"].as_str().map(|text| format!("{value} {}", labels(text)));
        json!([labels(sample["series"].as_str().unwrap()), sample["time"], exemplar.unwrap_or(value.to_owned())])
    });
    sorted(shown.collect())
}

async fn check_scraped(case: &Value) -> Result<(), String> {
    let seen = requests(case).await;
    let recorded = case["requests"].as_array().unwrap();
    let pages = case["pages"].as_array().unwrap().len();
    let found = scraped(&seen, pages, case["with_scrape_series"] == json!(true));
    conformance::compare("samples", &found, &expected(recorded))?;
    let families: BTreeSet<String> =
        seen.iter().flat_map(|seen| &seen.families).map(|f| json!(f).to_string()).collect();
    let recorded = recorded.iter().flat_map(|request| request["metadata"].as_array().into_iter().flatten());
    let recorded: BTreeSet<String> = recorded.map(Value::to_string).collect();
    // Most cases end before metadata is sent.
    if !recorded.is_empty() && families != recorded {
        return Err(format!("metadata {families:?}, not {recorded:?}"));
    }
    Ok(())
}

/// Compares method, path, headers and number of samples of each request.
async fn check_http(case: &Value) -> Result<(), String> {
    let seen = requests(case).await;
    let recorded = case["requests"].as_array().unwrap();
    if seen.len() != recorded.len() {
        return Err(format!("{} requests, not {}: {seen:#?}", seen.len(), recorded.len()));
    }
    for (seen, request) in seen.iter().zip(recorded) {
        let text = |key: &str, default: &str| request[key].as_str().unwrap_or(default).to_owned();
        let method = text("method", "POST");
        let path = text("path", "/write");
        if (&seen.method, &seen.path) != (&method, &path) {
            return Err(format!("{} {}, not {method} {path}", seen.method, seen.path));
        }
        let is_repeated = request["same_body_as"].is_number();
        if seen.samples.len() != request["series"].as_array().map_or(2 * usize::from(is_repeated), Vec::len) {
            return Err(format!("{seen:#?}"));
        }
        for header in request["headers"].as_array().into_iter().flatten() {
            let name = header[0].as_str().unwrap().to_lowercase();
            let value = header[1].as_str().unwrap();
            let value = if name == USER_AGENT.as_str() { "Narthex/1" } else { value };
            // Go's client names the page that has redirected it.
            if name != "referer" && seen.headers.get(&name).is_none_or(|found| found != value) {
                return Err(format!("header {name} of {:?} is not {value}", seen.headers));
            }
        }
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn scraped_samples_are_sent_as_by_prometheus() {
    let Some(cases) = conformance::cases("remote-write-out/cases.jsonl") else { return };
    rustls::crypto::aws_lc_rs::default_provider().install_default().ok();
    let is_skipped = |id: &str| SKIPPED.iter().any(|(skipped, _)| *skipped == id);
    let checks = cases.iter().filter(|case| !is_skipped(case["id"].as_str().unwrap())).filter_map(|case| {
        let id = case["id"].as_str().unwrap();
        let is_redirected = ["answer-301", "answer-302", "answer-308"].contains(&id);
        let is_http = id.starts_with("headers-") || is_redirected;
        (is_http || case["pages"].is_array()).then_some(async move {
            let checked = if is_http { check_http(case).await } else { check_scraped(case).await };
            checked.map_err(|error| format!("{id} ({}): {error}", case["about"]))
        })
    });
    let results: Vec<Result<(), String>> = futures::stream::iter(checks).buffer_unordered(64).collect().await;
    let failed: Vec<&String> = results.iter().filter_map(|result| result.as_ref().err()).collect();
    assert_eq!(results.len(), 52);
    assert!(failed.is_empty(), "{} of {} cases differ:\n{failed:#?}", failed.len(), results.len());
}
