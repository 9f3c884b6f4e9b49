//! Runs the same rules over the same samples in Narthex and Prometheus, and compares what they wrote at each evaluation.

use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result, bail, ensure};
use e2e::api::{Points, QueryData};
use e2e::compare::{self, Order};
use e2e::narthex::{Server, Setup};
use e2e::wait;
use e2e::write::{self, STALE, Series};
use harness::now_ms;
use xxhash_rust::xxh64::xxh64;

const INTERVAL_MS: i64 = 500;
const EVALUATIONS: i64 = 16;
/// Samples lie between evaluations. Prometheus 2 and 3 differ in whether a window includes its left edge.
const SAMPLES_PER_INTERVAL: i64 = 2;
/// Alerts of a starting server are not written before its third evaluation.
const WARM_UP_MS: i64 = 5 * INTERVAL_MS;

/// What all rules write.
const WRITTEN: &str = "{__name__=~\"ALERTS|ALERTS_FOR_STATE|[a-z_]+:.+\"}";

/// `MIXED` and `LIMITED` stand for the names of the groups.
const RULES: &str = r#"
groups:
- name: MIXED
  rules:
  - {record: 'job:requests:rate', expr: 'sum by (job) (rate(requests_total[2s]))', labels: {source: rule}}
  - {record: 'room:heat:max', expr: max by (room) (heat)}
  - {record: 'heat:hot_rooms', expr: 'count(room:heat:max > 50) or vector(0)'}
  - {record: 'broken:join', expr: heat * on () heat}
  - {record: 'broken:labels', expr: heat, labels: {room: all}}
  - alert: Hot
    expr: heat > 50
    labels: {severity: '{{ if gt $value 75.0 }}page{{ else }}warn{{ end }}'}
  - {alert: StaysHot, expr: 'room:heat:max > 50', for: 1s}
  - {alert: KeepsFiring, expr: heat > 50, keep_firing_for: 1s}
  - {alert: Gone, expr: 'absent(heat{room="attic"})', for: 1s}
  - {record: 'alerts:firing', expr: 'count by (alertname) (ALERTS{alertname!="LimitedHot",alertstate="firing"})'}
- name: LIMITED
  limit: 1
  rules:
  - {record: 'limited:hot', expr: heat > 50}
  - {alert: LimitedHot, expr: heat > 50}
"#;

#[test]
fn prometheus_writes_the_same_series_at_each_evaluation() -> Result<()> {
    for _ in 0..3 {
        let folder = tempfile::tempdir()?;
        let Some(prometheus) = Setup::prometheus(&folder.path().join("prometheus"))? else { return Ok(()) };
        if run(folder.path(), prometheus)? {
            return Ok(());
        }
        eprintln!("the machine is too slow: a server missed evaluations; once more");
    }
    bail!("a server missed evaluations in each of three runs")
}

/// Returns false if a server has missed evaluations.
fn run(folder: &Path, prometheus: Setup) -> Result<bool> {
    let file = folder.join("rules.yml");
    let path = file.display().to_string();
    let hash = if prometheus.is_prometheus_3()? { hash_of_3 } else { hash_of_2 };
    let (mixed, phase) = same_time("mixed", &path, hash)?;
    let (limited, _) = same_time("limited", &path, hash)?;
    std::fs::write(&file, RULES.replace("MIXED", &mixed).replace("LIMITED", &limited)).context("write the rules")?;
    let config = format!("global: {{evaluation_interval: {INTERVAL_MS}ms}}\nrule_files: ['{path}']\n");
    let narthex = Setup::narthex(&folder.join("narthex"))?.with_config(&config);
    let mut ours = narthex.start()?;
    let mut theirs = prometheus.with_config(&config).start()?;

    let earliest = now_ms() + WARM_UP_MS;
    let first = earliest - earliest.rem_euclid(INTERVAL_MS) + phase;
    let last = first + EVALUATIONS * INTERVAL_MS;
    let series = samples(first);
    for server in [&mut ours, &mut theirs] {
        write::push(&mut server.client, &series)?;
    }
    let wait = u64::try_from(last + INTERVAL_MS - now_ms()).unwrap_or(0);
    std::thread::sleep(Duration::from_millis(wait));
    let compared = wait::until_ok("both have written the same", Duration::from_secs(3), || {
        let responses = (written(&mut ours, first, last)?, written(&mut theirs, first, last)?);
        match compare::difference(&responses.0, &responses.1, Order::Free) {
            None => Ok(responses.1),
            Some(difference) => bail!("{difference}"),
        }
    });
    if missed(&mut ours)? + missed(&mut theirs)? > 0.0 {
        return Ok(false);
    }
    ensure_complete(&compared?)?;
    ours.stop()?;
    Ok(true)
}

/// Each rule that can write has done so, and one that always does has written at each evaluation.
fn ensure_complete(response: &QueryData) -> Result<()> {
    let find = |name: &str, value: &str| -> Vec<&Points> {
        response.series().iter().filter(|one| one.labels.get(name).is_some_and(|v| v == value)).collect()
    };
    for name in ["job:requests:rate", "heat:hot_rooms", "alerts:firing", "limited:hot", "ALERTS_FOR_STATE"] {
        ensure!(!find("__name__", name).is_empty(), "no {name}: {response:?}");
    }
    for alert in ["Hot", "StaysHot", "KeepsFiring", "Gone", "LimitedHot"] {
        ensure!(!find("alertname", alert).is_empty(), "no {alert}: {response:?}");
    }
    ensure!(find("alertstate", "pending").len() >= 2, "no pending alerts: {response:?}");
    let times = find("__name__", "heat:hot_rooms")[0].samples.len();
    ensure!(i64::try_from(times)? == EVALUATIONS, "{times} evaluations, not {EVALUATIONS}");
    Ok(())
}

/// What the rules wrote after `first` and up to `last`.
fn written(server: &mut Server, first: i64, last: i64) -> Result<QueryData> {
    let QueryData::Matrix(mut series) = server.query(&format!("{WRITTEN}[1m]"), last)? else { bail!("not a matrix") };
    for one in &mut series {
        one.samples.retain(|(at, _)| (first + 1..=last).contains(at));
    }
    series.retain(|one| !one.samples.is_empty());
    Ok(QueryData::Matrix(series))
}

fn missed(server: &mut Server) -> Result<f64> {
    let page = server.client.get("/metrics")?.success("metrics")?;
    let text = String::from_utf8_lossy(&page.body).into_owned();
    let lines = text.lines().filter(|line| line.starts_with("prometheus_rule_group_iterations_missed_total{"));
    let counts: Option<Vec<f64>> = lines.map(|line| line.rsplit(' ').next()?.parse().ok()).collect();
    let counts = counts.filter(|counts| counts.len() == 2);
    Ok(counts.context("prometheus_rule_group_iterations_missed_total of two groups")?.iter().sum())
}

/// Samples from `first` on. Counters grow and restart. Rooms get hot and cool down; one of them vanishes for a while.
fn samples(first: i64) -> Vec<Series> {
    let step = INTERVAL_MS / SAMPLES_PER_INTERVAL;
    let times = (0..EVALUATIONS * SAMPLES_PER_INTERVAL).map(|n| (n, first + n * step + step / 2));
    let series = |name: &str, labels: &[(&str, &str)], value: &dyn Fn(i64) -> Option<f64>| {
        let mut one = Series::new(name, labels);
        one.samples = times.clone().filter_map(|(n, at)| Some((at, value(n)?))).collect();
        one
    };
    vec![
        series("requests_total", &[("job", "a"), ("instance", "1")], &|n| Some((1000 + n % 11 * 7) as f64)),
        series("requests_total", &[("job", "a"), ("instance", "2")], &|n| Some((1000 + n * n) as f64)),
        series("requests_total", &[("job", "b"), ("instance", "1")], &|n| Some(1000.0 + n as f64 / 7.0)),
        series("heat", &[("room", "lab")], &|n| Some(if n % 16 < 8 { 20.0 } else { 60.0 + (n % 16 * 2) as f64 })),
        series("heat", &[("room", "kitchen")], &|n| Some(if n % 5 < 3 { 80.0 } else { 10.0 })),
        series("heat", &[("room", "attic")], &|n| match n {
            10 => Some(STALE),
            11..20 => None,
            _ => Some(30.0),
        }),
    ]
}

/// A hash of a group, by its file and name. Modulo the interval, it is the time of the group's evaluations.
type GroupHash = fn(&str, &str) -> u64;

fn hash_of_2(file: &str, name: &str) -> u64 {
    let labels = ["file", file, "name", name];
    xxh64(&labels.map(|text| [text.as_bytes(), b"\xff"].concat()).concat(), 0)
}

/// Narthex has the same. For a text of 255 bytes and more, the length has another form.
fn hash_of_3(file: &str, name: &str) -> u64 {
    let labels = ["file", file, "name", name];
    xxh64(&labels.map(|text| [&[text.len() as u8], text.as_bytes()].concat()).concat(), 0)
}

/// Finds a name for a group for which both servers evaluate it in the same millisecond. Returns it with that time in the interval.
fn same_time(prefix: &str, file: &str, theirs: GroupHash) -> Result<(String, i64)> {
    ensure!(file.len() < 255, "the path of the temporary folder is too long: {file}");
    let phase = |hash: GroupHash, name: &str| {
        let interval_ns = INTERVAL_MS.unsigned_abs() * 1_000_000;
        (hash(file, name) % interval_ns / 1_000_000).cast_signed()
    };
    let names = (0..100_000).map(|n| format!("{prefix} {n}"));
    let mut found = names.map(|name| (phase(hash_of_3, &name), phase(theirs, &name), name));
    let found = found.find(|(ours, theirs, _)| ours == theirs);
    found.map(|(phase, _, name)| (name, phase)).context("no group is evaluated at the same time")
}
