//! The panels of Kubernetes dashboards. Each reads few samples, of a few series among many with long labels. So it pays
//! for its request, its selectors and its series.

use anyhow::{Result, ensure};
use harness::percent;
use rig::write::{self, Series};

use super::running::Running;
use super::{Bench, History, Phase, cpu};
use crate::fleet::mix;
use crate::report::{Report, Unit};
use crate::response::{ERROR, compare, run_query, seconds};
use crate::system::{Kind, Purpose, System};

pub(crate) const ALL_PANELS: &str = "CPU of all panels";
pub(crate) const DIFFERENT: &str = "answers that differ from Prometheus'";

const INTERVAL_MS: i64 = 30_000;
const MINUTES: u64 = 80;
/// Requests have this many series, with the samples of this time.
const REQUEST_SERIES: usize = 2_000;
const REQUEST_MS: i64 = 20 * 60_000;
const PODS_PER_NODE: usize = 40;
const NAMESPACES: usize = 20;
/// Metrics of each container that no panel reads.
const UNREAD_METRICS: usize = 100;

/// A name, whether it shows an hour instead of an instant, and the query. `$pods` stands for the labels of a join.
const PANELS: [(&str, bool, &str); 9] = [
    ("one series", true, r#"host_load{site="a", node="node-1"}"#),
    ("a ratio of two series", false, r#"host_load{site="a", node="node-1"} / host_cores{site="a", node="node-1"}"#),
    ("the containers of a pod", true, r#"rate(cpu_seconds_total{site="a", pod="app-1-1", container!=""}[2m])"#),
    ("a namespace by pod", true, r#"sum by (pod) (memory_bytes{site="a", namespace="ns-1", container!=""})"#),
    (
        "a pattern of devices",
        true,
        r#"sum by (namespace) (rate(disk_reads_total{site="a", device=~"/dev/(nvme[0-9]+n.+|[sv]d[a-z]+)"}[2m]))"#,
    ),
    (
        "a namespace joined with all pods",
        true,
        r#"sum by (pod) (rate(received_bytes_total{namespace="ns-1"}[2m]) * on ($pods) group_left ()
           topk by ($pods) (1, max by ($pods) (pod_info{site="a"})))"#,
    ),
    (
        "all pods by workload",
        false,
        r#"sum by (workload) (max by ($pods, container) (memory_bytes{container!=""})
           * on ($pods) group_left (workload) pod_info{site="a"})"#,
    ),
    ("a table of namespaces", false, r#"sum by (namespace) (rate(cpu_seconds_total{site="a", container!=""}[2m]))"#),
    (
        "a quantile of listed nodes",
        true,
        r#"histogram_quantile(0.9, sum by (le, node) (rate(call_seconds_bucket{node=~"node-(0|1|2|3)"}[2m])))"#,
    ),
];

/// The label and the selector of a dashboard's variable.
const VARIABLE: (&str, &str) = ("pod", r#"pod_info{site="a", namespace="ns-1"}"#);

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let history = History::recent(MINUTES);
    let mut responses = Vec::new();
    bench.each(report, Phase::Dashboards, |system, report| {
        responses.push((system.clone(), measure_system(bench, run, system, history, report)?));
        Ok(())
    });
    let Some((_, right)) = responses.iter().find(|(system, _)| system.kind == Kind::Prometheus) else { return Ok(()) };
    for (system, own) in responses.iter().filter(|(system, _)| system.kind.is_narthex()) {
        let differences = own.iter().zip(right).map(|(own, right)| compare(own, right, ERROR));
        let count = differences.collect::<Result<Vec<_>>>()?.iter().flatten().count();
        report.note(run, system, Phase::Dashboards.id(), DIFFERENT, count as f64, Unit::Number)?;
    }
    Ok(())
}

/// Returns the results of the panels.
fn measure_system(
    bench: &Bench,
    run: usize,
    system: &System,
    history: History,
    report: &mut Report,
) -> Result<Vec<Vec<u8>>> {
    let fleet = bench.fleet(1);
    let running = Running::start(bench, system, &fleet, &Purpose::default())?;
    let mut client = running.client();
    let mut all: Vec<Series> = (0..bench.scale.dashboard_nodes).flat_map(series_of).collect();
    for start_ms in (history.start_ms..history.end_ms()).step_by(REQUEST_MS as usize) {
        for (number, series) in (0..).zip(&mut all) {
            let times = (start_ms..start_ms + REQUEST_MS).step_by(INTERVAL_MS as usize);
            series.samples = times.map(|at_ms| (at_ms, value(series, number, at_ms - history.start_ms))).collect();
        }
        all.chunks(REQUEST_SERIES).try_for_each(|part| write::push(&mut client, part))?;
    }
    running.finish_writing(bench)?;

    // Between two samples, so that the windows of all versions of Prometheus hold the same ones.
    let end_ms = history.end_ms() - 7_000;
    let start_ms = end_ms - 3_600_000;
    let mut note = |name: &str, ms| report.note(run, system, Phase::Dashboards.id(), name, ms, Unit::Millis);
    let mut responses = Vec::new();
    let mut all_ms = 0.0;
    for (name, is_range, query) in PANELS {
        let query = query.replace("$pods", "site, namespace, pod");
        let request = || run_query(&mut client, &query, start_ms, end_ms, is_range.then_some(INTERVAL_MS));
        let (reply, cpu_ms) = cpu::measure_query(&[&running.process], bench.scale.repeat_time, request)?;
        responses.push(reply.with_series()?);
        all_ms += cpu_ms;
        note(&format!("CPU of {name}"), cpu_ms)?;
    }
    note(ALL_PANELS, all_ms)?;
    let (label, selector) = VARIABLE;
    let [start, end] = [start_ms, end_ms].map(seconds);
    let path = format!("/api/v1/label/{label}/values?match[]={}&start={start}&end={end}", percent(selector));
    let request = || client.get(&path)?.success("label values");
    let (values, cpu_ms) = cpu::measure_query(&[&running.process], bench.scale.repeat_time, request)?;
    ensure!(String::from_utf8_lossy(&values.body).contains("\"app-1-1\""), "a pod is missing: {}", values.excerpt());
    note("CPU of a variable", cpu_ms)?;
    Ok(responses)
}

/// The series of a node and its pods, without samples.
fn series_of(node: usize) -> Vec<Series> {
    let node_name = format!("node-{node}");
    let address = format!("10.0.{node}.1:10250");
    let of_node = [("site", "a"), ("job", "agent"), ("instance", &address), ("node", &node_name)];
    let mut all = Vec::new();
    let mut add = |name: &str, labels: &[&[(&str, &str)]]| all.push(Series::new(name, &labels.concat()));
    add("host_load", &[&of_node]);
    add("host_cores", &[&of_node]);
    for call in (0..20).map(|call| format!("call-{call}")) {
        for le in ["0.001", "0.005", "0.025", "0.1", "0.5", "2.5", "+Inf"] {
            add("call_seconds_bucket", &[&of_node, &[("call", &call), ("le", le)]]);
        }
    }
    for number in 0..PODS_PER_NODE {
        let pod = format!("app-{number}-{node}");
        let namespace = format!("ns-{}", number % NAMESPACES);
        let uid = format!("{:016x}{:016x}", mix(node as u64), mix(number as u64));
        let of_pod = [("namespace", namespace.as_str()), ("pod", &pod)];
        add("pod_info", &[&of_node, &of_pod, &[("uid", &uid), ("workload", &format!("app-{number}"))]]);
        add("received_bytes_total", &[&of_node, &of_pod, &[("interface", "eth0")]]);
        // The pod as a whole has no label `container`.
        for container in ["", "main", "proxy"] {
            let group = format!("/pods.slice/pod-{uid}.slice/{container}.scope");
            let of_container = [("container", container), ("id", &group), ("image", "registry.example/app:1.2.3")];
            let labels = [&of_node[..], &of_pod, &of_container[usize::from(container.is_empty())..]].concat();
            add("cpu_seconds_total", &[&labels]);
            add("memory_bytes", &[&labels]);
            for device in ["/dev/nvme0n1", "/dev/loop0"] {
                add("disk_reads_total", &[&labels, &[("device", device)]]);
            }
            (0..UNREAD_METRICS).for_each(|metric| add(&format!("unread_{metric}"), &[&labels]));
        }
    }
    all
}

/// Counters rise evenly, the buckets of a histogram the faster the higher their bounds. Gauges change every few minutes.
fn value(series: &Series, number: u64, age_ms: i64) -> f64 {
    let steps = (age_ms / INTERVAL_MS) as u64;
    match series.labels[0].1.as_str() {
        "pod_info" => 1.0,
        "call_seconds_bucket" => (steps * number) as f64,
        name if name.ends_with("_total") => (steps * (mix(number) % 500)) as f64 / 100.0,
        _ => (1 + mix(number ^ ((steps / 8) << 32)) % 1_000_000) as f64,
    }
}
