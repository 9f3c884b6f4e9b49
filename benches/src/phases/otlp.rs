//! The cost of OTLP in protobuf, without compression. Each request has the metrics of one service, as its SDK sends them.

use std::time::Duration;

use anyhow::{Result, ensure};
use harness::protobuf::{put_bytes, put_double, put_varint, put_whole};

use super::running::Running;
use super::{AGE_MS, Bench, Phase, STEP_MS};
use crate::report::{Report, Unit};
use crate::response::{parse, run_instant_query};
use crate::system::{Kind, Purpose, System};

/// The first request of a service creates its series, and is not measured.
const STEPS: u64 = 20;
/// Counters and gauges, and histograms, of a service.
const NUMBERS: usize = 30;
const HISTOGRAMS: usize = 2;
const POINTS_PER_NUMBER: usize = 22;
const POINTS_PER_HISTOGRAM: usize = 10;
/// The advice of the semantic conventions for durations of requests.
const BOUNDS: [f64; 14] = [0.005, 0.01, 0.025, 0.05, 0.075, 0.1, 0.25, 0.5, 0.75, 1.0, 2.5, 5.0, 7.5, 10.0];
/// The last one is `target_info`.
const SERIES: usize = NUMBERS * POINTS_PER_NUMBER + HISTOGRAMS * POINTS_PER_HISTOGRAM * (BOUNDS.len() + 3) + 1;
const CONNECTIONS: usize = 4;
const SETTLE_TIME_MAX: Duration = Duration::from_secs(3);

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if system.kind == Kind::VictoriaMetrics || system.kind == Kind::Prometheus && system.version.starts_with("2.") {
        // These versions have no such receiver.
        return Ok(());
    }
    let fleet = bench.fleet(bench.scale.targets);
    let running = Running::start(bench, system, &fleet, &Purpose { otlp: true, ..Purpose::default() })?;
    let services = fleet.targets();
    let start_ms = harness::now_ms() - AGE_MS - STEPS as i64 * STEP_MS;
    send(&running, services, start_ms, 0..1)?;
    running.process.settle(SETTLE_TIME_MAX)?;
    let cpu_before = running.process.cpu_seconds()?;
    send(&running, services, start_ms, 1..STEPS + 1)?;
    running.process.settle(SETTLE_TIME_MAX)?;
    let cpu = running.process.cpu_seconds()? - cpu_before;

    let end_ms = start_ms + STEPS as i64 * STEP_MS;
    let number = |query: &str| -> Result<Vec<u8>> { run_instant_query(&mut running.client(), query, end_ms) };
    let expected = format!("count({{job=\"web\"}}) == {}", services * SERIES);
    ensure!(!parse(&number(&expected)?)?.is_empty(), "not true: {expected}");
    let sum = services * POINTS_PER_NUMBER * (0..=STEPS as usize).sum::<usize>();
    let expected = format!("sum(sum_over_time(app_work_0_bytes_total[1h])) == {sum}");
    ensure!(!parse(&number(&expected)?)?.is_empty(), "not true: {expected}");

    let micros = cpu * 1e6 / (services * SERIES * STEPS as usize) as f64;
    report.note(run, system, Phase::Otlp.id(), "CPU per sample", micros, Unit::CpuMicrosPerSample)
}

fn send(running: &Running<'_>, services: usize, start_ms: i64, steps: std::ops::Range<u64>) -> Result<()> {
    std::thread::scope(|scope| {
        let sender = |first: usize| {
            let mut client = running.client();
            let steps = steps.clone();
            scope.spawn(move || -> Result<()> {
                for step in steps {
                    // All services send the same points.
                    let metrics = scope_metrics(start_ms, step);
                    for service in (first..services).step_by(CONNECTIONS) {
                        let headers = [("Content-Type", "application/x-protobuf")];
                        let body = request(service, &metrics);
                        client.request("POST", "/api/v1/otlp/v1/metrics", &headers, &body)?.success("OTLP")?;
                    }
                }
                Ok(())
            })
        };
        let senders: Vec<_> = (0..CONNECTIONS).map(sender).collect();
        senders.into_iter().try_for_each(|sender| sender.join().expect("a sender does not panic"))
    })
}

fn request(service: usize, scope_metrics: &[u8]) -> Vec<u8> {
    let mut resource = Vec::new();
    let mut both = Vec::new();
    let mut request = Vec::new();
    let pod = format!("web-7d9f8b6c5d-{service:05}");
    for (key, value) in [
        ("service.name", "web"),
        ("service.instance.id", &pod),
        ("service.version", "1.42.0"),
        ("k8s.namespace.name", "production"),
        ("k8s.pod.name", &pod),
        ("telemetry.sdk.language", "go"),
        ("telemetry.sdk.name", "opentelemetry"),
    ] {
        put_attribute(&mut resource, 1, key, value);
    }
    put_bytes(&mut both, 1, &resource);
    put_bytes(&mut both, 2, scope_metrics);
    put_bytes(&mut request, 1, &both);
    request
}

/// In step `n`, each number is `n`, and so is each bucket.
fn scope_metrics(start_ms: i64, step: u64) -> Vec<u8> {
    let mut scope = Vec::new();
    for n in 0..NUMBERS + HISTOGRAMS {
        // The field of a histogram, a gauge or a sum.
        let (kind, unit) = if n >= NUMBERS { (9, "s") } else { (if n % 3 == 2 { 5 } else { 7 }, "By") };
        let mut metric = Vec::new();
        let mut points = Vec::new();
        for at in 0..if kind == 9 { POINTS_PER_HISTOGRAM } else { POINTS_PER_NUMBER } {
            put_bytes(&mut points, 1, &point(kind == 9, at, start_ms, step));
        }
        if kind != 5 {
            // Cumulative.
            put_whole(&mut points, 2, 2);
        }
        if kind == 7 {
            // Monotonic.
            put_whole(&mut points, 3, 1);
        }
        put_bytes(&mut metric, 1, format!("app.work.{n}").as_bytes());
        put_bytes(&mut metric, 2, b"Work that was done for requests of clients.");
        put_bytes(&mut metric, 3, unit.as_bytes());
        put_bytes(&mut metric, kind, &points);
        put_bytes(&mut scope, 2, &metric);
    }
    scope
}

fn point(is_histogram: bool, n: usize, start_ms: i64, step: u64) -> Vec<u8> {
    let mut point = Vec::new();
    let route = format!("/api/v2/items/{}", n / 2);
    for (key, value) in [
        ("http.request.method", ["GET", "POST"][n % 2]),
        ("http.response.status_code", "200"),
        ("http.route", &route),
        ("network.protocol.version", "1.1"),
        ("url.scheme", "https"),
    ] {
        put_attribute(&mut point, if is_histogram { 9 } else { 7 }, key, value);
    }
    put_fixed(&mut point, 2, start_ms.cast_unsigned() * 1_000_000);
    put_fixed(&mut point, 3, (start_ms + step as i64 * STEP_MS).cast_unsigned() * 1_000_000);
    if is_histogram {
        put_fixed(&mut point, 4, step * (BOUNDS.len() as u64 + 1));
        put_double(&mut point, 5, step as f64 * 27.3);
        put_bytes(&mut point, 6, &step.to_le_bytes().repeat(BOUNDS.len() + 1));
        put_bytes(&mut point, 7, BOUNDS.map(f64::to_le_bytes).as_flattened());
    } else {
        put_fixed(&mut point, 6, step);
    }
    point
}

fn put_attribute(out: &mut Vec<u8>, field: u64, key: &str, text: &str) {
    let mut value = Vec::new();
    let mut pair = Vec::new();
    put_bytes(&mut value, 1, text.as_bytes());
    put_bytes(&mut pair, 1, key.as_bytes());
    put_bytes(&mut pair, 2, &value);
    put_bytes(out, field, &pair);
}

fn put_fixed(out: &mut Vec<u8>, field: u64, value: u64) {
    put_varint(out, field << 3 | 1);
    out.extend_from_slice(&value.to_le_bytes());
}
