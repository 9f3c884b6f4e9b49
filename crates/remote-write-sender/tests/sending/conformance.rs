//! Compares with the requests that Prometheus 3.14 sent, recorded in `remote-write-out/cases.jsonl` of the folder that
//! `NARTHEX_CONFORMANCE` names: the cases that write samples and do not scrape. Time is simulated.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use config::Config;
use disk::{Disk, SimDisk};
use harness::conformance;
use model::{DurationMs, FloatHistogram, Histogram, SampleValue, TimestampMs, date};
use promql::{SequenceValue, parse_series_desc};
use remote_write_queue::DestinationResponse;
use remote_write_sender::{Dependencies, Options, RemoteWriteSender, SenderMetrics};
use serde_json::Value;
use tokio::time::{Instant, sleep};

use crate::decode::Sample;
use crate::fake_wal::{FakeWal, Series};
use crate::store::{FakeTransport, MockResponse, Seen, Store};

const START: TimestampMs = TimestampMs(1_700_000_000_000);

/// Cases about redirects, which the HTTP client follows.
const REDIRECTS: [&str; 3] = ["answer-301", "answer-302", "answer-308"];

/// Where Narthex intentionally sends something else, as [`shown`] prints it. It sends what Prometheus loses at a
/// restart, samples from before its start, a rejected request again as 2.0, and no empty requests when all samples are
/// too old.
const DIFFERENCES: [(&str, &[&str]); 5] = [
    ("old-samples", &[r#": {__name__="a"} 1 @w0, {__name__="b"} 1 @w1"#]),
    (
        "answer-400",
        &[
            r#": {__name__="a"} 1 @w0, {__name__="b"} 1 @w0"#,
            r#": {__name__="a"} 1 @w0, {__name__="b"} 1 @w0"#,
            r#": {__name__="c"} 1 @w1"#,
        ],
    ),
    (
        "age-limit",
        &[
            r#": {__name__="a"} 1 @w0"#,
            r#"1: {__name__="a"} 1 @w0"#,
            r#": {__name__="b"} 1 @w1, {__name__="c"} 1 @w2"#,
            r#"1: {__name__="c"} 1 @w2"#,
        ],
    ),
    (
        "restart-unsent",
        &[
            r#": {__name__="a"} 1 @w0"#,
            r#"1: {__name__="a"} 1 @w0"#,
            r#"2: {__name__="a"} 1 @w0"#,
            r#"3: {__name__="a"} 1 @w0"#,
            r#"4: {__name__="a"} 1 @w0"#,
            r#": {__name__="a"} 1 @w0"#,
            r#": {__name__="a"} 2 @w1, {__name__="b"} 1 @w1"#,
        ],
    ),
    ("restart-killed", &[r#": {__name__="a"} 1 @w0, {__name__="a"} 2 @w1"#]),
];

/// Cases whose counters differ: Prometheus goes on counting samples that have become too old, and starts the counters anew
/// at a reload.
const OTHER_COUNTERS: [&str; 3] = ["age-limit-part", "reload", "restart"];

fn duration(value: &Value) -> Duration {
    Duration::from_secs_f64(value.as_f64().unwrap_or(0.0))
}

fn parse(text: &str) -> Config {
    let text = text.replace("{receiver}", "store");
    config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap()
}

/// Parses a line such as `integer h {{schema:0 count:4}} {{schema:0 count:5}}`, with a sample each millisecond.
fn series(line: &str, at: TimestampMs) -> Series {
    let (line, is_integer) = line.strip_prefix("integer ").map_or((line, false), |line| (line, true));
    let parsed = parse_series_desc(line, &|_, _, _| Err("not needed".to_owned())).unwrap();
    let samples = parsed.values.iter().zip(at.0..).map(|(value, timestamp)| {
        let value = match value {
            SequenceValue::Omitted => panic!("every step has a sample"),
            SequenceValue::Float(value) => SampleValue::Float(*value),
            SequenceValue::Histogram { histogram, .. } if is_integer => {
                SampleValue::Histogram(Box::new(integers(histogram)))
            }
            SequenceValue::Histogram { histogram, .. } => {
                SampleValue::FloatHistogram(Box::new(FloatHistogram::clone(histogram)))
            }
        };
        (timestamp, value)
    });
    (parsed.labels, samples.collect())
}

fn integers(h: &FloatHistogram) -> Histogram {
    let deltas = |counts: &[f64]| {
        let mut before = 0;
        let difference = |count: &f64| *count as i64 - std::mem::replace(&mut before, *count as i64);
        counts.iter().map(difference).collect()
    };
    Histogram {
        counter_reset_hint: h.counter_reset_hint,
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        zero_count: h.zero_count as u64,
        count: h.count as u64,
        sum: h.sum,
        positive_spans: h.positive_spans.clone(),
        negative_spans: h.negative_spans.clone(),
        positive_buckets: deltas(&h.positive_buckets),
        negative_buckets: deltas(&h.negative_buckets),
        custom_values: h.custom_values.clone(),
    }
}

/// `{date3}` is a date three seconds ahead of the first request, which all cases send within the first second.
fn http_date(text: &str, now: TimestampMs) -> String {
    let Some(seconds) = text.strip_prefix("{date").and_then(|text| text.strip_suffix('}')) else {
        return text.to_owned();
    };
    let at = now + DurationMs::secs(seconds.parse().unwrap());
    let text = date::format(TimestampMs(at.0 / 1000 * 1000));
    let (date, time) = text.split_once('T').unwrap();
    let [year, _, day] = date.split('-').collect::<Vec<_>>()[..] else { panic!("{date}") };
    format!("Tue, {day} Nov {year} {} GMT", time.trim_end_matches('Z'))
}

fn parse_response(reply: &Value) -> MockResponse {
    let header = |name: &str| {
        let mut headers = reply["headers"].as_array().into_iter().flatten();
        let found = headers.rfind(|header| header[0].as_str().unwrap().eq_ignore_ascii_case(name));
        found.map_or(String::new(), |header| http_date(header[1].as_str().unwrap(), START + DurationMs(600)))
    };
    let response = reply["status"].as_u64().map(|status| DestinationResponse {
        status: u16::try_from(status).unwrap(),
        retry_after: header("Retry-After"),
        samples_written: header("X-Prometheus-Remote-Write-Samples-Written"),
        histograms_written: header("X-Prometheus-Remote-Write-Histograms-Written"),
        exemplars_written: header("X-Prometheus-Remote-Write-Exemplars-Written"),
        ..DestinationResponse::default()
    });
    MockResponse { response, delay: duration(&reply["delay_s"]), confirms: reply["no_written_headers"].is_null() }
}

/// A process with its disk and its WAL, which outlive a restart.
struct Process {
    began: Instant,
    disk: SimDisk,
    log: Arc<FakeWal>,
    store: Arc<Store>,
    options: Options,
    metrics: SenderMetrics,
}

impl Process {
    fn now(&self) -> TimestampMs {
        START + DurationMs(i64::try_from(self.began.elapsed().as_millis()).unwrap())
    }

    fn start(&mut self, config: &Config) -> RemoteWriteSender {
        self.metrics = SenderMetrics::default();
        let began = self.began;
        let parts = Dependencies {
            wal: self.log.clone(),
            transport: Arc::new(FakeTransport(self.store.clone())),
            clock: Arc::new(move || START + DurationMs(i64::try_from(began.elapsed().as_millis()).unwrap())),
            disk: Arc::new(self.disk.clone()),
            folder: "/data".into(),
            metrics: self.metrics.clone(),
        };
        let sender = RemoteWriteSender::open(self.options, parts);
        assert_eq!(sender.apply(config).len(), 0);
        sender
    }

    /// The counters of samples, by their name without the common prefix, with the label `reason`.
    fn counters(&self) -> BTreeMap<String, String> {
        let mut registry = prometheus_client::registry::Registry::default();
        self.metrics.register(&mut registry);
        let mut page = String::new();
        prometheus_client::encoding::text::encode(&mut page, &registry).unwrap();
        let counter = |line: &str| {
            let (metric, value) = line.strip_prefix("prometheus_remote_storage_")?.rsplit_once(' ')?;
            let (name, labels) = metric.split_once('{').unwrap_or((metric, ""));
            let kinds = ["samples_", "histograms_", "exemplars_"];
            let is_counter = kinds.iter().any(|kind| name.starts_with(kind)) && name.ends_with("_total");
            let reason = labels.split(',').find(|label| label.starts_with("reason="));
            let name = reason.map_or(name.to_owned(), |reason| format!("{name}{{{reason}}}"));
            (is_counter && value != "0").then(|| (name, value.to_owned()))
        };
        page.lines().filter_map(counter).collect()
    }
}

/// Prints a request as its attempt and samples. Times are relative to the writes.
fn shown(seen: &Seen, writes: &[TimestampMs]) -> String {
    let time = |timestamp: i64| {
        let write = writes.iter().position(|write| (write.0..write.0 + 10).contains(&timestamp)).unwrap();
        match timestamp - writes[write].0 {
            0 => format!("w{write}"),
            ms => format!("w{write}+{ms}ms"),
        }
    };
    let mut samples: Vec<String> =
        seen.samples.iter().map(|Sample { series, at, value }| format!("{series} {value} @{}", time(*at))).collect();
    samples.sort();
    let attempt = seen.headers.get("retry-attempt").map_or("", String::as_str);
    format!("{attempt}: {}", samples.join(", "))
}

fn expected(requests: &[Value]) -> Vec<String> {
    let mut all: Vec<(String, String)> = Vec::new();
    for request in requests {
        let headers = request["headers"].as_array().into_iter().flatten();
        let mut attempt =
            headers.filter(|header| header[0] == "Retry-Attempt").map(|header| header[1].as_str().unwrap());
        let attempt = attempt.next_back().unwrap_or("").to_owned();
        let samples = match request["same_body_as"].as_u64() {
            Some(same) => all[usize::try_from(same).unwrap()].1.clone(),
            None => {
                let sample = |sample: &Value| {
                    let text = sample["series"].as_str().unwrap();
                    let (labels, _) = series(&format!("{text} 0"), START);
                    let value = sample["value"].as_str().or(sample["histogram"].as_str()).unwrap();
                    format!("{labels} {value} @{}", sample["time"].as_str().unwrap())
                };
                let mut samples: Vec<String> = request["series"].as_array().into_iter().flatten().map(sample).collect();
                samples.sort();
                samples.join(", ")
            }
        };
        all.push((attempt, samples));
    }
    all.into_iter().map(|(attempt, samples)| format!("{attempt}: {samples}")).collect()
}

async fn run(case: &Value) -> Result<(), String> {
    let id = case["id"].as_str().unwrap();
    let flags = case["flags"].as_array().into_iter().flatten().filter_map(Value::as_str);
    let deadline = flags.filter_map(|flag| flag.strip_prefix("--storage.remote.flush-deadline=")).next_back();
    let flush_deadline = deadline.map_or(Duration::from_secs(60), |text| DurationMs::parse(text).unwrap().to_std());
    let disk = SimDisk::new();
    disk.create_dir_all(Path::new("/data")).unwrap();
    let responses = case["answers"].as_array().into_iter().flatten().map(parse_response).collect();
    let mut process = Process {
        began: Instant::now(),
        disk,
        log: Arc::new(FakeWal::new()),
        store: Arc::new(Store::new(responses)),
        options: Options { flush_deadline, ..Options::default() },
        metrics: SenderMetrics::default(),
    };
    let mut config = parse(case["config"].as_str().unwrap());
    let mut sender = Some(process.start(&config));
    sleep(Duration::from_millis(500)).await;
    let mut writes = Vec::new();
    let mut first_write = None;
    for step in case["steps"].as_array().unwrap() {
        if let Some(lines) = step["write"].as_array() {
            let now = process.now();
            let at = now - DurationMs(i64::try_from(duration(&step["age_s"]).as_millis()).unwrap());
            let all: Vec<Series> = lines.iter().map(|line| series(line.as_str().unwrap(), at)).collect();
            process.log.write(now, &all);
            writes.push(at);
            first_write.get_or_insert(Instant::now());
        }
        match step["do"].as_str() {
            None => {}
            Some("stop") => {
                let started = Instant::now();
                sender.take().unwrap().stop().await;
                let took = started.elapsed().as_secs_f64();
                if let Some(most) = case["stop_takes_s"][1].as_f64().filter(|most| took > *most) {
                    return Err(format!("the stop took {took} s, not {most}"));
                }
            }
            Some("kill") => drop(sender.take()),
            Some("start") => sender = Some(process.start(&config)),
            Some("reload") => {
                config = parse(step["config"].as_str().unwrap());
                sender.as_ref().unwrap().apply(&config);
            }
            Some("close_receiver") => process.store.is_open.store(false, Ordering::Relaxed),
            Some("open_receiver") => process.store.is_open.store(true, Ordering::Relaxed),
            Some(other) => panic!("unknown step {other}"),
        }
        sleep(duration(&step["wait_s"])).await;
    }
    sleep(Duration::from_millis(18_500)).await;
    let seen = process.store.seen.lock().unwrap().clone();
    let found: Vec<String> = seen.iter().map(|seen| shown(seen, &writes)).collect();
    let requests = case["requests"].as_array().unwrap();
    if let Some((_, different)) = DIFFERENCES.iter().find(|(different, _)| *different == id) {
        return same(&found, different);
    }
    same(&found, &expected(requests))?;
    let mut before = first_write.unwrap_or(process.began);
    for (request, seen) in requests.iter().zip(&seen) {
        let after = (seen.at - before).as_secs_f64();
        before = seen.at;
        let bounds = [0, 1].map(|at| request["after_s"][at].as_f64());
        if let [Some(least), Some(most)] = bounds
            && !(least..=most).contains(&after)
        {
            return Err(format!("{} came after {after} s, not {bounds:?}", shown(seen, &writes)));
        }
        let headers = request["headers"].as_array().into_iter().flatten();
        for (name, value) in headers.map(|header| (header[0].as_str().unwrap(), header[1].as_str().unwrap())) {
            let name = name.to_lowercase();
            if (name.starts_with("content-") || name.starts_with("x-prometheus"))
                && seen.headers.get(name.as_str()).is_none_or(|found| found != value)
            {
                return Err(format!("header {name}: {:?}, not {value}", seen.headers));
            }
        }
    }
    let has_other_counters = OTHER_COUNTERS.iter().any(|other| id.starts_with(other));
    let expected: BTreeMap<String, String> = case["counters"]
        .as_object()
        .into_iter()
        .flatten()
        .map(|(name, value)| (name.clone(), value.as_str().unwrap().to_owned()))
        .collect();
    let found = process.counters();
    if !has_other_counters && !expected.is_empty() && found != expected {
        return Err(format!("counters {found:?}, not {expected:?}"));
    }
    Ok(())
}

fn same(found: &[String], expected: &[impl AsRef<str>]) -> Result<(), String> {
    let expected: Vec<&str> = expected.iter().map(AsRef::as_ref).collect();
    if found == expected { Ok(()) } else { Err(format!("\n    found    {found:#?}\n    expected {expected:#?}")) }
}

#[tokio::test(start_paused = true)]
async fn samples_are_sent_as_by_prometheus() {
    let Some(cases) = conformance::cases("remote-write-out/cases.jsonl") else { return };
    let mut failed = Vec::new();
    let mut count = 0;
    for case in &cases {
        let id = case["id"].as_str().unwrap();
        if case["steps"].is_null() || !case["pages"].is_null() || REDIRECTS.contains(&id) {
            continue;
        }
        count += 1;
        if let Err(error) = run(case).await {
            failed.push(format!("{id} ({}): {error}", case["about"]));
        }
    }
    assert_eq!(count, 75);
    assert!(failed.is_empty(), "{} cases differ:\n{}", failed.len(), failed.join("\n"));
}
