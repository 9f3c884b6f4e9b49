//! Complete responses to queries and their comparison: labels and texts must be equal, numbers of floats and native histograms
//! may differ by rounding.

use std::collections::BTreeMap;

use anyhow::{Context, Result};
use e2e::api;
use e2e::compare::equal;
use e2e::narthex::Server;
use harness::Client;
use serde_json::Value;

/// The time or the range of a query.
#[derive(Clone, Copy, Debug)]
pub(crate) enum When {
    At(i64),
    Over(api::Range),
}

impl When {
    pub(crate) fn start_ms(&self) -> i64 {
        match self {
            When::At(at) => *at,
            When::Over(range) => range.start_ms,
        }
    }

    /// The parameters of the request.
    pub(crate) fn text(&self) -> String {
        match self {
            When::At(at) => format!("time={}", api::seconds(*at)),
            When::Over(range) => {
                let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(api::seconds);
                format!("start={start} end={end} step={step}")
            }
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Order {
    /// Series may come in any order.
    Free,
    /// Both servers must return the series in the same order.
    OfSeries,
}

#[derive(Clone, Copy, Debug)]
pub(crate) struct Strictness {
    /// Compares the texts of errors, warnings and infos, too.
    pub(crate) texts: bool,
    pub(crate) order: Order,
}

#[derive(Clone, Debug)]
pub(crate) struct FullResponse {
    pub(crate) status: u16,
    pub(crate) body: Value,
}

impl FullResponse {
    pub(crate) fn is_error(&self) -> bool {
        self.status != 200
    }

    /// Stands for a response that did not arrive in time.
    pub(crate) fn timed_out() -> FullResponse {
        FullResponse { status: 503, body: serde_json::json!({"status": "error", "errorType": "timeout"}) }
    }

    pub(crate) fn has_timed_out(&self) -> bool {
        self.body["errorType"] == "timeout"
    }

    /// Prometheus reports a panic of its engine as an error with this prefix.
    pub(crate) fn has_panicked(&self) -> bool {
        self.body["error"].as_str().is_some_and(|error| error.starts_with("unexpected error: "))
    }

    /// An empty vector or matrix.
    pub(crate) fn is_empty(&self) -> bool {
        self.body["data"]["result"].as_array().is_some_and(Vec::is_empty)
    }

    /// The elements of a vector or matrix.
    pub(crate) fn series(&self) -> impl Iterator<Item = &Value> {
        self.body["data"]["result"].as_array().into_iter().flatten()
    }

    pub(crate) fn with_label_renamed(mut self, from: &str, to: &str) -> FullResponse {
        for one in self.body["data"]["result"].as_array_mut().into_iter().flatten() {
            let metric = one.get_mut("metric").and_then(Value::as_object_mut);
            if let Some((metric, value)) = metric.and_then(|metric| metric.remove(from).map(|value| (metric, value))) {
                metric.insert(to.to_owned(), value);
            }
        }
        self
    }

    fn error(&self) -> (&Value, &Value) {
        (&self.body["errorType"], &self.body["error"])
    }

    pub(crate) fn annotations(&self) -> Vec<String> {
        api::annotations(&self.body)
    }

    /// All samples by time and series.
    fn samples(&self) -> BTreeMap<(String, String), Value> {
        let mut all = BTreeMap::new();
        for one in self.series() {
            let several = ["values", "histograms"].iter().flat_map(|name| one[name].as_array().into_iter().flatten());
            for sample in several.chain(["value", "histogram"].iter().filter_map(|name| one.get(name))) {
                all.insert((sample[0].to_string(), name_of(&one["metric"])), sample[1].clone());
            }
        }
        all
    }

    /// The sorted values at each time, whatever series they belong to.
    fn values_by_time(&self) -> BTreeMap<String, Vec<f64>> {
        let mut by_time: BTreeMap<String, Vec<f64>> = BTreeMap::new();
        for one in self.series() {
            let many = one["values"].as_array().map(Vec::as_slice).unwrap_or_default();
            for sample in many.iter().chain(one.get("value")) {
                let value: f64 = sample[1].as_str().and_then(|value| value.parse().ok()).unwrap_or(f64::NAN);
                // Adding 0.0 turns -0.0 into 0.0: `topk` treats them as equal.
                by_time.entry(sample[0].to_string()).or_default().push(value + 0.0);
            }
        }
        by_time.values_mut().for_each(|values| values.sort_by(f64::total_cmp));
        by_time
    }

    pub(crate) fn has_histograms(&self) -> bool {
        self.series().any(|one| one.get("histogram").is_some() || one.get("histograms").is_some())
    }

    pub(crate) fn excerpt(&self) -> String {
        let mut body = self.body.clone();
        if let Some(object) = body.as_object_mut() {
            object.remove("status");
        }
        body.to_string().chars().take(700).collect()
    }
}

pub(crate) fn run_query(server: &mut Server, expr: &str, when: When) -> Result<FullResponse> {
    query_client(&mut server.client, expr, when).with_context(|| format!("{expr}\n{}", when.text()))
}

fn query_client(client: &mut Client, expr: &str, when: When) -> Result<FullResponse> {
    let response = match when {
        When::At(at) => client.post_form("/api/v1/query", &[("query", expr), ("time", &api::seconds(at))])?,
        When::Over(range) => {
            let [start, end, step] = [range.start_ms, range.end_ms, range.step_ms].map(api::seconds);
            let fields = [("query", expr), ("start", &start), ("end", &end), ("step", &step)];
            client.post_form("/api/v1/query_range", &fields)?
        }
    };
    let body = serde_json::from_slice(&response.body).with_context(|| response.excerpt())?;
    Ok(FullResponse { status: response.status, body })
}

/// Describes the first difference, if there is one.
pub(crate) fn difference(ours: &FullResponse, theirs: &FullResponse, strictness: Strictness) -> Option<String> {
    if ours.status != theirs.status || strictness.texts && ours.error() != theirs.error() {
        return Some("status or error".to_owned());
    }
    if ours.is_error() {
        return None;
    }
    if strictness.texts && ours.annotations() != theirs.annotations() {
        return Some(format!("annotations: {:?} and {:?}", ours.annotations(), theirs.annotations()));
    }
    let a = &ours.body["data"];
    let b = &theirs.body["data"];
    if a["resultType"] != b["resultType"] {
        return Some("types".to_owned());
    }
    match a["resultType"].as_str() {
        Some("vector" | "matrix") => series(&a["result"], &b["result"], strictness.order),
        _ => (!same(&a["result"], &b["result"])).then(|| "values".to_owned()),
    }
}

/// Whether each number of a result is in the range of the other results' numbers, extended by its width on both sides.
/// Errors must have the same text, except for the series that they name.
pub(crate) fn is_among(ours: &FullResponse, others: &[FullResponse]) -> bool {
    if ours.is_error() {
        let words = |response: &FullResponse| without_series(response.body["error"].as_str().unwrap_or_default());
        return others.iter().any(|other| other.status == ours.status && words(other) == words(ours));
    }
    let in_order = |response: &FullResponse| {
        let mut data = response.body["data"].clone();
        if let Some(series) = data["result"].as_array_mut().filter(|list| list.iter().all(Value::is_object)) {
            series.sort_by_key(|one| name_of(&one["metric"]));
        }
        data
    };
    let others: Vec<Value> = others.iter().filter(|other| !other.is_error()).map(in_order).collect();
    !others.is_empty() && is_between(&in_order(ours), &others.iter().collect::<Vec<_>>())
}

fn is_between(ours: &Value, others: &[&Value]) -> bool {
    match ours {
        Value::Array(list) => {
            let same_length =
                others.iter().all(|other| other.as_array().is_some_and(|other| other.len() == list.len()));
            let of = |at: usize| others.iter().map(|other| &other[at]).collect::<Vec<_>>();
            same_length && list.iter().enumerate().all(|(at, one)| is_between(one, &of(at)))
        }
        Value::Object(map) => {
            let of = |name: &str| others.iter().map(|other| &other[name]).collect::<Vec<_>>();
            map.iter().all(|(name, one)| is_between(one, &of(name)))
        }
        Value::String(text) => {
            let numbers: Vec<f64> = others.iter().filter_map(|other| other.as_str()?.parse().ok()).collect();
            let least = numbers.iter().copied().fold(f64::INFINITY, f64::min);
            let most = numbers.iter().copied().fold(f64::NEG_INFINITY, f64::max);
            let apart = most - least;
            let is_near = |number: f64| number >= least - apart && number <= most + apart;
            others.iter().any(|other| same(ours, other)) || text.parse().is_ok_and(is_near)
        }
        _ => others.contains(&ours),
    }
}

fn without_series(text: &str) -> String {
    let mut out = String::new();
    let mut depth = 0;
    for c in text.chars() {
        depth -= i32::from(c == '}');
        if depth == 0 {
            out.push(c);
        }
        depth += i32::from(c == '{');
    }
    out
}

/// Whether the other result contains all samples of this one.
pub(crate) fn is_part_of(part: &FullResponse, whole: &FullResponse) -> bool {
    let whole = whole.samples();
    part.samples().iter().all(|(place, value)| whole.get(place).is_some_and(|other| same(value, other)))
}

/// Whether both have the same number of samples at each time.
pub(crate) fn same_counts(ours: &FullResponse, theirs: &FullResponse) -> bool {
    let counts = |response: &FullResponse| {
        let mut counts: BTreeMap<String, usize> = BTreeMap::new();
        response.samples().into_keys().for_each(|(at, _)| *counts.entry(at).or_default() += 1);
        counts
    };
    counts(ours) == counts(theirs)
}

/// Whether both have the same values at the same times, even if they belong to different series.
pub(crate) fn same_values(ours: &FullResponse, theirs: &FullResponse) -> bool {
    let ours = ours.values_by_time();
    let theirs = theirs.values_by_time();
    let alike = |a: &[f64], b: &[f64]| a.len() == b.len() && a.iter().zip(b).all(|(a, b)| equal(*a, *b));
    ours.len() == theirs.len() && ours.iter().zip(&theirs).all(|(a, b)| a.0 == b.0 && alike(a.1, b.1))
}

fn series(ours: &Value, theirs: &Value, order: Order) -> Option<String> {
    let lists = [ours, theirs].map(|list| list.as_array().map(Vec::as_slice).unwrap_or_default());
    let names = lists.map(|list| list.iter().map(|one| name_of(&one["metric"])).collect::<Vec<_>>());
    let [ours, theirs] =
        [0, 1].map(|side: usize| names[side].iter().cloned().zip(lists[side]).collect::<BTreeMap<String, &Value>>());
    if lists[0].len() != ours.len() {
        return Some("a series occurs twice".to_owned());
    }
    if let Some(metric) = ours.keys().find(|metric| !theirs.contains_key(*metric)) {
        return Some(format!("only Narthex returned {metric}"));
    }
    for (metric, b) in &theirs {
        let Some(a) = ours.get(metric) else { return Some(format!("only Prometheus returned {metric}")) };
        for name in ["value", "values", "histogram", "histograms"] {
            if let Some(why) = points(&a[name], &b[name]) {
                return Some(format!("{metric}: {why}"));
            }
        }
    }
    let is_in_order = match order {
        Order::Free => true,
        Order::OfSeries => names[0] == names[1],
    };
    (!is_in_order).then(|| "the order of series".to_owned())
}

fn name_of(metric: &Value) -> String {
    let labels = metric.as_object().into_iter().flatten();
    labels.map(|(name, value)| format!("{name}={}", value.as_str().unwrap_or_default())).collect::<Vec<_>>().join(",")
}

/// The first difference between samples.
fn points(a: &Value, b: &Value) -> Option<String> {
    if same(a, b) {
        return None;
    }
    match (a, b) {
        (Value::Array(x), Value::Array(y)) if x.len() == y.len() && x.iter().all(Value::is_array) => {
            let (x, y) = x.iter().zip(y).find(|(x, y)| !same(x, y))?;
            Some(format!("{x} and {y}"))
        }
        (Value::Array(x), Value::Array(y)) if x.len() != y.len() => {
            let other = x.iter().zip(y).find(|(x, y)| x[0] != y[0]).map(|(x, y)| format!("{x} and {y}"));
            Some(format!("{} and {} samples, {other:?}", x.len(), y.len()))
        }
        _ => Some(format!("{a} and {b}")),
    }
}

/// Whether two values are equal. Quoted numbers may differ by rounding.
fn same(a: &Value, b: &Value) -> bool {
    match (a, b) {
        (Value::Array(a), Value::Array(b)) => a.len() == b.len() && a.iter().zip(b).all(|(a, b)| same(a, b)),
        (Value::Object(a), Value::Object(b)) => {
            a.len() == b.len() && a.iter().all(|(name, a)| b.get(name).is_some_and(|b| same(a, b)))
        }
        (Value::String(a), Value::String(b)) => {
            a == b || matches!((a.parse(), b.parse()), (Ok(a), Ok(b)) if equal(a, b))
        }
        _ => a == b,
    }
}
