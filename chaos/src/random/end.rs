//! Observes the cluster after the faults, until nothing is pending any more.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use harness::{Client, now_ms};
use rig::api::{self, Range};

use super::check::overload::REJECTED_SAMPLES;
use super::history::{Comparison, End, HOUR_MS, Read, Recorder, Stream};
use super::nodes::Nodes;
use super::refresh::{PANELS, refresh};
use super::surroundings::{Surroundings, start_prometheus};
use super::workload::{self, EVERYTHING_MS};
use super::{Run, bucket, check, formats, tenants};

const OBSERVE_INTERVAL: Duration = Duration::from_secs(4);
/// The interval doubles with each restart, so that a slow compactor finishes a round, too. Nodes with all roles have
/// short timers instead.
const COMPACTOR_RESTART_INTERVAL: Duration = Duration::from_secs(12);

/// `M` is the metric. They mean the same in Prometheus 2 and 3.
const EXPRESSIONS: [&str; 6] = [
    "M + 0",
    "sum(rate(M[20s]))",
    "increase(M[1m])",
    "quantile_over_time(0.9, M[30s] offset 5s)",
    "avg by (i) (resets(M[2m])) / on () group_left count(M)",
    "topk(2, max_over_time(M[10s]))",
];

/// Returns without an error if the patience runs out, because the checkers then say what is pending.
pub(super) fn observe_until_settled(
    run: &Run,
    nodes: &mut Nodes<'_>,
    surroundings: &Surroundings,
    recorder: &Recorder,
) -> Result<()> {
    let calm_ms = now_ms();
    let fronts = nodes.fronts();
    // promtool reads the blocks in the end.
    if formats::leave_parquet(nodes, recorder) {
        nodes.restart_compactors()?;
    }
    nodes.wait_until_recovered()?;
    let mut comparisons = Vec::new();
    let reference = start_prometheus(run, "reference", &surroundings.reference)?;
    nodes.wait_for("answers to compare", |_| {
        compare(run, &fronts.queriers[0], &surroundings.reference).map(|all| comparisons = all).map(|()| true)
    })?;
    drop(reference);
    let mut progressed = Instant::now();
    let mut sent_on_max = 0;
    let mut restarted = progressed;
    let mut restart_interval = COMPACTOR_RESTART_INTERVAL;
    let mut is_first_look = true;
    loop {
        if std::mem::take(&mut is_first_look) || recorder.lock().counter(REJECTED_SAMPLES) == 0.0 {
            workload::send_excesses(&fronts, recorder);
        }
        // Twice, because a querier that was restarted has an empty cache.
        for panel in PANELS.into_iter().flat_map(|panel| [panel; 2]) {
            let refreshed = refresh(&fronts.queriers[0], panel, run.patience);
            recorder.lock().refreshes.extend(refreshed);
        }
        let mut reads = Vec::new();
        nodes
            .wait_for("the last answers", |_| read_all(run, &fronts.queriers).map(|all| reads = all).map(|()| true))?;
        nodes.wait_for("the last answers to tenants", |_| {
            workload::named::read_all(&fronts, run.patience, recorder, calm_ms)?;
            workload::pair::read_all(&fronts, run.patience, recorder).map(|()| true)
        })?;
        recorder.lock().refused_reloads = super::nodes::logged(&run.folder, tenants::MISTAKE).len();
        let prometheus = read_all(run, &[("prometheus".to_owned(), surroundings.prometheus.clone())])?;
        let received: Vec<_> = prometheus.into_iter().flat_map(|read| read.samples).map(|(id, _)| id).collect();
        // The backlog of `remote_write` may take any time while it shrinks.
        let sent_on = received.iter().filter(|id| id.at_ms < calm_ms).count();
        if sent_on > sent_on_max {
            (progressed, sent_on_max) = (Instant::now(), sent_on);
        }
        let bucket = bucket::observe(run, &surroundings.s3, &surroundings.foreign_block)?;
        nodes.record_counters();
        formats::count_reads(&surroundings.s3, recorder);
        let history = {
            let mut history = recorder.lock();
            history.reads.extend(reads.iter().cloned());
            history.end = Some(End { calm_ms, reads, received, comparisons: comparisons.clone(), bucket });
            // Checking all earlier results takes seconds, and shows nothing that is pending. The final verdict checks
            // them.
            let all_reads = std::mem::take(&mut history.reads);
            let without_reads = history.clone();
            history.reads = all_reads;
            without_reads
        };
        let is_pending = check::all(&history).iter().any(|(_, violation)| violation.is_pending);
        if !is_pending || progressed.elapsed() > run.patience {
            return Ok(());
        }
        if formats::leave_parquet(nodes, recorder) {
            (restarted, restart_interval) = (Instant::now(), COMPACTOR_RESTART_INTERVAL);
            progressed = Instant::now();
            nodes.restart_compactors()?;
        } else if run.equal_nodes.is_none() && restarted.elapsed() > restart_interval {
            (restarted, restart_interval) = (Instant::now(), 2 * restart_interval);
            nodes.restart_compactors()?;
        }
        let paused = Instant::now();
        nodes.wait_for("the next look", |_| Ok(paused.elapsed() > OBSERVE_INTERVAL))?;
    }
}

fn read_all(run: &Run, servers: &[(String, String)]) -> Result<Vec<Read>> {
    let pairs = servers.iter().flat_map(|server| Stream::ALL.map(|stream| (server, stream)));
    pairs.map(|(server, stream)| workload::read(server, stream, EVERYTHING_MS, run.patience)).collect()
}

/// An empty Prometheus gets the raw samples, so that a fault in sending changes nothing here.
fn compare(run: &Run, querier: &(String, String), prometheus: &str) -> Result<Vec<Comparison>> {
    let raw = workload::read(querier, Stream::Live, HOUR_MS / 2, run.patience)?;
    ensure!(raw.warnings.is_empty(), "{:?}", raw.warnings);
    let times_ms = || raw.samples.iter().map(|(id, _)| id.at_ms / 1000 * 1000);
    let (first_ms, end_ms) = times_ms().min().zip(times_ms().max()).context("no samples")?;
    // Prometheus rejects the samples if an earlier attempt has sent them.
    workload::post_samples(prometheus, &workload::encode(Stream::Live.metric(), raw.samples.iter().copied()))?;
    // An earlier attempt that has timed out may still be under way.
    let copy = workload::read(&("prometheus".to_owned(), prometheus.to_owned()), Stream::Live, HOUR_MS, run.patience)?;
    ensure!(copy.samples.len() >= raw.samples.len(), "Prometheus has not stored the samples");
    let range = Range { start_ms: first_ms.max(end_ms - HOUR_MS / 3), end_ms, step_ms: 7000 };
    let request = |address: &str, expression: &str| -> Result<BTreeMap<_, _>> {
        let response = api::query_range(&mut Client::new(address, run.patience), expression, &range)?;
        ensure!(!response.annotations.iter().any(|text| text.contains("may be missing")), "{:?}", response.annotations);
        Ok(response
            .result
            .series()
            .iter()
            .map(|series| (format!("{:?}", series.labels), series.samples.clone()))
            .collect())
    };
    let compare = |expression: &str| {
        let expression = expression.replace('M', Stream::Live.metric());
        Ok(Comparison {
            narthex: request(&querier.1, &expression)?,
            prometheus: request(prometheus, &expression)?,
            expression,
        })
    };
    EXPRESSIONS.into_iter().map(compare).collect()
}
