//! A small in-memory Prometheus for tests of the ledger. It accepts remote write and evaluates range selectors.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};

use anyhow::{Context, Result, ensure};
use rig::write;
use serde_json::json;

use crate::serve::{Reply, Request, Server};

/// The warning in responses that omit hidden samples.
pub const WARNING: &str = "some samples cannot be read";

type Labels = BTreeMap<String, String>;

#[derive(Default)]
struct State {
    series: BTreeMap<Labels, BTreeMap<i64, f64>>,
    /// Responses omit the samples in `(start, end]` and have a warning.
    hidden: Option<(i64, i64)>,
    /// The number of write requests that get status 503.
    failures: u64,
}

pub struct FakePrometheus {
    state: Arc<Mutex<State>>,
    server: Server,
}

impl FakePrometheus {
    pub fn start() -> Result<FakePrometheus> {
        let state = Arc::new(Mutex::<State>::default());
        let shared = state.clone();
        let server = Server::start(Arc::new(move |request: &Request| Some(respond(&mut lock(&shared), request))))?;
        Ok(FakePrometheus { state, server })
    }

    /// host:port.
    pub fn address(&self) -> String {
        self.server.address()
    }

    /// Omits the samples in `(start, end]` from responses, with a warning.
    pub fn hide(&self, start_ms: i64, end_ms: i64) {
        lock(&self.state).hidden = Some((start_ms, end_ms));
    }

    /// Fails the next write requests with status 503.
    pub fn fail_writes(&self, requests: u64) {
        lock(&self.state).failures = requests;
    }

    pub fn sample_count(&self) -> usize {
        lock(&self.state).series.values().map(BTreeMap::len).sum()
    }
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().expect("nothing panics while it holds the state")
}

fn respond(state: &mut State, request: &Request) -> Reply {
    let result = match request.path.as_str() {
        "/api/v1/write" if state.failures > 0 => {
            state.failures -= 1;
            return Reply::text(503, "later");
        }
        "/api/v1/write" => write(state, &request.body),
        "/api/v1/query" => query(state, &request.body),
        _ => return Reply::text(404, "no such path"),
    };
    result.unwrap_or_else(|error| Reply::text(400, &format!("{error:#}")))
}

fn write(state: &mut State, body: &[u8]) -> Result<Reply> {
    for series in write::decode(body)? {
        let samples = state.series.entry(series.labels.into_iter().collect()).or_default();
        samples.extend(series.samples);
    }
    Ok(Reply::text(204, ""))
}

fn query(state: &State, form: &[u8]) -> Result<Reply> {
    let form = std::str::from_utf8(form).context("a form")?;
    let field = |name: &str| form.split('&').find_map(|pair| pair.strip_prefix(name)?.strip_prefix('=')).map(unescape);
    let query = field("query").context("no query")?;
    let time = field("time").context("no time")?;
    let end_ms = (time.parse::<f64>().context("time")? * 1000.0).round() as i64;
    let (matchers, range_ms) = parse(&query).with_context(|| query.clone())?;
    let start_ms = end_ms - range_ms;
    let visible = |at: i64| state.hidden.is_none_or(|(start, end)| at <= start || at > end);
    let mut result = Vec::new();
    for (labels, samples) in &state.series {
        if matchers.iter().any(|(name, value)| labels.get(name) != Some(value)) {
            continue;
        }
        let within = samples.range(start_ms + 1..=end_ms).filter(|(at, _)| visible(**at));
        let values: Vec<_> = within.map(|(at, value)| json!([*at as f64 / 1000.0, value.to_string()])).collect();
        if !values.is_empty() {
            result.push(json!({ "metric": labels, "values": values }));
        }
    }
    let mut response = json!({ "status": "success", "data": { "resultType": "matrix", "result": result } });
    if state.hidden.is_some_and(|(start, end)| start < end_ms && start_ms < end) {
        response["warnings"] = json!([WARNING]);
    }
    Ok(Reply::text(200, &response.to_string()))
}

/// Parses `name{label="value",…}[range]`, the only form of query that it knows.
fn parse(query: &str) -> Result<(Vec<(String, String)>, i64)> {
    let (name, rest) = query.split_once('{').context("no {")?;
    let (inner, rest) = rest.split_once('}').context("no }")?;
    let mut matchers = vec![("__name__".to_string(), name.to_string())];
    for matcher in inner.split(',') {
        let (name, value) = matcher.split_once('=').context("no =")?;
        let value = value.strip_prefix('"').and_then(|value| value.strip_suffix('"')).context("no quotes")?;
        matchers.push((name.to_string(), value.to_string()));
    }
    let range = rest.strip_prefix('[').and_then(|range| range.strip_suffix(']')).context("no range")?;
    let (digits, unit) = match range.strip_suffix("ms") {
        Some(digits) => (digits, 1),
        None => (range.strip_suffix('s').context("unit")?, 1000),
    };
    let range: i64 = digits.parse().context("a range")?;
    ensure!(range > 0, "an empty range");
    Ok((matchers, range * unit))
}

fn unescape(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.bytes();
    while let Some(byte) = rest.next() {
        let digit = |byte: Option<u8>| byte.and_then(|byte| char::from(byte).to_digit(16)).unwrap_or_default() as u8;
        bytes.push(if byte == b'%' { digit(rest.next()) << 4 | digit(rest.next()) } else { byte });
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
