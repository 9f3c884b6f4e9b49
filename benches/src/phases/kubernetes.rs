//! A busy cluster of Kubernetes: discovery, roll-outs, scrapes, rules, panels and writes at once.

mod mock;

use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use harness::{Client, now_ms};
use serde_json::json;

use super::running::Running;
use super::{Bench, Phase};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::report::{Report, Unit};
use crate::response::{parse, run_instant_query, run_range_query};
use crate::system::{Kind, Purpose, System};
use crate::wire::Batch;
use crate::writer::{post, quantile};
use mock::MockCluster;

pub(crate) const CPU_GROWTH: &str = "CPU per pod, large to small";
pub(crate) const MEMORY_GROWTH: &str = "peak memory per pod, large to small";

const JOBS: usize = 100;
const INTERVAL_S: u64 = 15;
/// The time between two panels, and between two writes.
const REQUEST_INTERVAL: Duration = Duration::from_millis(100);

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    let mut note = |metric: &str, value, unit| report.note(run, system, Phase::Kubernetes.id(), metric, value, unit);
    let fleet = bench.fleet(1);
    let seconds = bench.scale.scrape_s;
    let mut cpu_per_pod = Vec::new();
    let mut memory_per_pod = Vec::new();
    for pods in bench.scale.pods {
        let cluster = MockCluster::start(pods)?;
        let purpose = Purpose { config: Some(configuration(bench, system, &cluster.address)?), ..Purpose::default() };
        let mut running = Running::start(bench, system, &fleet, &purpose)?;
        running.wait("bring all pods up", Duration::from_secs(600), |running| {
            std::thread::sleep(Duration::from_secs(1));
            number(running, "sum(up)", now_ms()).is_ok_and(|up| up >= pods as f64)
        })?;
        cluster.begin_roll_outs();
        let began = Instant::now();
        let cpu_before = running.process.cpu_seconds()?;
        let client = running.client();
        let (panels_ms, writes_ms) = std::thread::scope(|scope| {
            let writes = scope.spawn(|| write(client, &fleet, seconds));
            (query_panels(running.client(), seconds), writes.join().expect("the writer does not panic"))
        });
        let cores = (running.process.cpu_seconds()? - cpu_before) / began.elapsed().as_secs_f64();
        let peak_bytes = running.process.memory()?.rss_peak as f64;
        let lost = lost_scrapes(&running, pods / 2, seconds)?;
        note(&format!("{pods} pods: cores"), cores, Unit::Number)?;
        note(&format!("{pods} pods: peak memory"), peak_bytes, Unit::Bytes)?;
        note(&format!("{pods} pods: lost scrapes"), lost, Unit::Number)?;
        note(&format!("{pods} pods: panels, 99th"), panels_ms?, Unit::Millis)?;
        note(&format!("{pods} pods: writes, 99th"), writes_ms?, Unit::Millis)?;
        cpu_per_pod.push(cores / pods as f64);
        memory_per_pod.push(peak_bytes / pods as f64);
    }
    note(CPU_GROWTH, cpu_per_pod[1] / cpu_per_pod[0], Unit::Number)?;
    note(MEMORY_GROWTH, memory_per_pod[1] / memory_per_pod[0], Unit::Number)
}

/// Each application has a job like that of a PodMonitor, and a rule.
fn configuration(bench: &Bench, system: &System, api_server: &str) -> Result<String> {
    let pod = |name: &str| format!("__meta_kubernetes_pod_{name}");
    let job = |app: usize| {
        let rules = json!([
            {"source_labels": ["job"], "target_label": "__tmp_prometheus_job_name"},
            {"action": "drop", "source_labels": [pod("phase")], "regex": "(Failed|Succeeded)"},
            {"action": "keep", "source_labels": [pod("label_app")], "regex": format!("app-{app}")},
            {"source_labels": [pod("name")], "target_label": "instance"},
            {"source_labels": [pod("label_stays")], "target_label": "stays"},
        ]);
        json!({
            "job_name": format!("app-{app}"), "honor_labels": app < JOBS / 2, "relabel_configs": rules,
            "kubernetes_sd_configs": [{"role": "pod", "api_server": format!("http://{api_server}")}],
        })
    };
    let interval = format!("{INTERVAL_S}s");
    let mut config =
        json!({"global": {"scrape_interval": interval}, "scrape_configs": Vec::from_iter((0..JOBS).map(job))});
    if system.kind != Kind::VictoriaMetrics {
        let group = |app: usize| {
            let rule = json!({"record": "path:requests:rate1m", "expr": request_rate(app)});
            json!({"name": format!("app-{app}"), "interval": interval, "rules": [rule]})
        };
        let file = std::path::absolute(bench.work.join("kubernetes-rules.yml"))?;
        std::fs::write(&file, json!({"groups": Vec::from_iter((0..JOBS).map(group))}).to_string())?;
        config["rule_files"] = json!([file]);
    }
    Ok(config.to_string())
}

fn request_rate(app: usize) -> String {
    format!("sum by (job, path) (rate(requests_total{{job=\"app-{app}\"}}[1m]))")
}

fn query_panels(mut client: Client, seconds: u64) -> Result<f64> {
    repeat(seconds, |round| {
        let end_ms = now_ms();
        run_range_query(&mut client, &request_rate(round % JOBS), end_ms - 300_000, end_ms, 15_000).map(drop)
    })
}

fn write(mut client: Client, fleet: &Fleet, seconds: u64) -> Result<f64> {
    let start_ms = now_ms();
    let step_ms = REQUEST_INTERVAL.as_millis() as i64;
    let mut batch = Batch::new(fleet, &Vec::from_iter((0..SERIES_PER_TARGET).map(|series| (0, series))), 1, start_ms);
    let mut encoder = snap::raw::Encoder::new();
    let mut body = Vec::new();
    repeat(seconds, |round| {
        batch.fill(fleet, start_ms + round as i64 * step_ms, step_ms);
        batch.request().compress(&mut encoder, &mut body)?;
        post(&mut client, "/api/v1/write", &body).map(drop)
    })
}

/// Returns the 99th percentile of the latency in milliseconds. It counts from the time at which a request was due.
fn repeat(seconds: u64, mut request: impl FnMut(usize) -> Result<()>) -> Result<f64> {
    let began = Instant::now();
    let mut due = began;
    let mut latencies_ms = Vec::new();
    while began.elapsed().as_secs() < seconds {
        request(latencies_ms.len())?;
        latencies_ms.push(due.elapsed().as_secs_f64() * 1e3);
        due += REQUEST_INTERVAL;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
    }
    latencies_ms.sort_by(f64::total_cmp);
    Ok(quantile(&latencies_ms, 0.99))
}

/// The failed and missing scrapes of the pods that stay, in the last `seconds`.
fn lost_scrapes(running: &Running<'_>, pods: usize, seconds: u64) -> Result<f64> {
    let end_ms = now_ms();
    // Running scrapes finish.
    std::thread::sleep(Duration::from_secs(10));
    let rounds = seconds / INTERVAL_S;
    // One more second, because a scrape can be a little late.
    let good = format!("sum(clamp_max(sum_over_time(up{{stays=\"true\"}}[{}s]), {rounds}))", rounds * INTERVAL_S + 1);
    Ok((rounds * pods as u64) as f64 - number(running, &good, end_ms)?)
}

fn number(running: &Running<'_>, query: &str, at_ms: i64) -> Result<f64> {
    if let Some(path) = running.system.flush_path() {
        running.client().get(path)?.success("flush")?;
    }
    let body = run_instant_query(&mut running.client(), query, at_ms)?;
    let (_, value) =
        parse(&body)?.first().and_then(|series| series.value).with_context(|| format!("{query} is empty"))?;
    Ok(value.parse()?)
}
