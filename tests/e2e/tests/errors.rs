//! Compares errors and warnings with those of a Prometheus 3: status, type and text.

use anyhow::{Result, ensure};
use e2e::api;
use e2e::narthex::{Server, Setup};
use e2e::write::{self, Series};
use harness::percent;
use serde_json::Value;

/// Expressions, one per line, nearly all invalid. Lines that begin with `-- ` are comments. They are used for instant queries,
/// range queries and `format_query`.
const EXPRESSIONS: &str = include_str!("errors/expressions.txt");
/// Expressions that cannot be in the file.
const MORE_EXPRESSIONS: [&str; 4] = ["", " ", "\"open\nline\"", "m\u{0}"];
/// Selectors for `match[]` and for queries of exemplars.
const SELECTORS: &str = include_str!("errors/selectors.txt");
/// Requests without `/api/v1/`.
const REQUESTS: &str = include_str!("errors/requests.txt");

/// The time of the newest samples and of queries.
const AT_MS: i64 = 1_772_322_300_000;
/// The minimum number of compared requests, and of rejected ones among them.
const REQUESTS_MIN: usize = 700;
const REJECTED_MIN: usize = 500;
/// A low limit, so that queries can exceed it.
const SAMPLES_MAX: &str = "--query.max-samples=2000";

#[test]
fn errors_and_warnings_are_those_of_prometheus() -> Result<()> {
    let folder = tempfile::tempdir()?;
    let Some(prometheus) = Setup::prometheus_3(&folder.path().join("prometheus"))? else { return Ok(()) };
    let window = "storage:\n  tsdb:\n    out_of_order_time_window: 20y\n";
    let narthex = Setup::narthex(&folder.path().join("narthex"))?.with_config(window);
    let mut ours = narthex.with_flag(SAMPLES_MAX).start()?;
    let mut theirs = prometheus.with_flag(SAMPLES_MAX).start()?;
    for server in [&mut ours, &mut theirs] {
        write::push(&mut server.client, &samples())?;
    }
    let mut rejected = 0;
    let mut failures = Vec::new();
    let requests = requests();
    for request in &requests {
        let outcomes = (outcome(&mut ours, request)?, outcome(&mut theirs, request)?);
        ours.process.ensure_running()?;
        rejected += usize::from(outcomes.1.status != 200);
        if outcomes.0 != outcomes.1 {
            failures.push(format!("{request}\n  ours:   {:?}\n  theirs: {:?}", outcomes.0, outcomes.1));
        }
    }
    eprintln!("errors: {} requests, {rejected} are refused, {} differ", requests.len(), failures.len());
    failures.iter().take(60).for_each(|failure| eprintln!("{failure}"));
    ensure!(failures.is_empty(), "{} of {} requests differ", failures.len(), requests.len());
    ensure!(
        requests.len() >= REQUESTS_MIN && rejected >= REJECTED_MIN,
        "{} requests, {rejected} refused",
        requests.len()
    );
    Ok(())
}

/// The response to a request without its result.
#[derive(Debug, PartialEq)]
struct Outcome {
    status: u16,
    kind: String,
    text: String,
    annotations: Vec<String>,
}

fn outcome(server: &mut Server, request: &str) -> Result<Outcome> {
    let response = server.client.get(request)?;
    // The response for an unknown path is no JSON.
    let body: Value = serde_json::from_slice(&response.body).unwrap_or_default();
    let text = |name: &str| body[name].as_str().unwrap_or_default().to_string();
    Ok(Outcome {
        status: response.status,
        kind: text("errorType"),
        text: text("error"),
        annotations: api::annotations(&body),
    })
}

fn requests() -> Vec<String> {
    let at = AT_MS / 1000;
    let mut all = Vec::new();
    for expr in lines(EXPRESSIONS).chain(MORE_EXPRESSIONS) {
        let query = percent(expr);
        all.push(format!("/api/v1/query?time={at}&query={query}"));
        all.push(format!("/api/v1/query_range?start={at}&end={}&step=60&query={query}", at + 300));
        all.push(format!("/api/v1/format_query?query={query}"));
    }
    for selector in lines(SELECTORS).chain([""]) {
        let selector = percent(selector);
        all.push(format!("/api/v1/series?match[]={selector}"));
        all.push(format!("/api/v1/labels?match[]={selector}"));
        all.push(format!("/api/v1/label/a/values?match[]={selector}"));
        all.push(format!("/api/v1/query_exemplars?query={selector}&start={at}&end={at}"));
    }
    all.extend(lines(REQUESTS).chain([""]).map(|request| format!("/api/v1/{request}")));
    all
}

fn lines(text: &'static str) -> impl Iterator<Item = &'static str> {
    text.lines().filter(|line| !line.starts_with("-- "))
}

/// Some of the series cannot be matched one to one.
fn samples() -> Vec<Series> {
    let sets: [(&str, &[(&str, &str)]); 14] = [
        ("m", &[("a", "1"), ("b", "x")]),
        ("m", &[("a", "1"), ("b", "y")]),
        ("m", &[("a", "2"), ("b", "x")]),
        ("n", &[("a", "1"), ("c", "x")]),
        ("n", &[("a", "1"), ("c", "y")]),
        ("n", &[("a", "3"), ("c", "x")]),
        ("one", &[]),
        ("same_a", &[("x", "y")]),
        ("same_b", &[("x", "y")]),
        ("things_total", &[("a", "1")]),
        ("waits_bucket", &[("le", "0.1")]),
        ("waits_bucket", &[("le", "1")]),
        ("waits_bucket", &[("le", "+Inf")]),
        ("odd_bucket", &[("le", "wide")]),
    ];
    let mut all: Vec<Series> = sets.iter().map(|(name, labels)| Series::new(name, labels)).collect();
    for (index, one) in all.iter_mut().enumerate() {
        one.samples = (0..40).map(|n| (AT_MS - 15_000 * (39 - n), (index as i64 * n) as f64)).collect();
    }
    all
}
