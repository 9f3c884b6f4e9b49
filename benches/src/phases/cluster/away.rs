//! Writes go on while an ingester is away until its peers have cut their logs. It then copies what it has missed.

use std::time::{Duration, Instant};

use anyhow::{Result, ensure};

use super::processes::Processes;
use crate::phases::{Bench, History, Phase};
use crate::report::{Report, Unit};
use crate::system::Kind;
use crate::verify;

pub(crate) const FAILED_WRITES: &str = "writes that failed while an ingester was away";

const AWAY: &str = "ingester-2";
/// The WAL size limit per target. Three quarters of it hold six minutes of samples.
const LOG_BYTES_PER_TARGET: usize = 800_000;
const AWAY_MINUTES: u64 = 8;
const COPY_TIME_MAX: Duration = Duration::from_secs(900);

pub(super) fn measure(bench: &Bench, run: usize, report: &mut Report) -> Result<()> {
    let system = bench.narthex.with_kind(Kind::Cluster3);
    let targets = bench.scale.away_targets;
    eprintln!("{}: {}", Phase::Away.id(), system.title());
    let fleet = bench.fleet(targets);
    let limit = format!("--wal.retention-bytes={}", (targets * LOG_BYTES_PER_TARGET).max(1 << 30));
    let mut processes = Processes::start_with(bench, &system, &fleet, vec![limit])?;
    // The generator starts at multiples of ten steps.
    let all = History::recent(AWAY_MINUTES + 7).split(AWAY_MINUTES + 3).0;
    let (before, meanwhile) = all.split_steps(10);
    bench.send(processes.write_address(), targets, before, 10)?;
    processes.finish_writing()?;
    processes.cluster.kill(AWAY)?;
    let sent = bench.send(processes.write_address(), targets, meanwhile, 1)?;
    let began = Instant::now();
    while !processes.cluster.log("ingester-1").contains("the WAL is too long to keep") {
        ensure!(began.elapsed() < Duration::from_secs(60), "the WAL was not cut; it needs more series");
        std::thread::sleep(Duration::from_millis(100));
    }
    let began = Instant::now();
    processes.cluster.start(AWAY)?;
    let cluster = &processes.cluster;
    let appended = || cluster.metric(AWAY, "prometheus_tsdb_head_samples_appended_total").map(|values| values[0]);
    while appended()? < sent.samples as f64 || cluster.text(AWAY, "/-/ready")?.contains("copying") {
        ensure!(began.elapsed() < COPY_TIME_MAX, "{AWAY} has appended {} samples", appended()?);
        std::thread::sleep(Duration::from_secs(1));
    }
    let mut note = |metric, value, unit| report.note(run, &system, Phase::Away.id(), metric, value, unit);
    note(FAILED_WRITES, sent.repeats as f64, Unit::Number)?;
    note("samples that it missed", sent.samples as f64, Unit::Number)?;
    note("from its start until it has copied them", began.elapsed().as_secs_f64(), Unit::Seconds)?;
    // The member that was down and one other now serve the group's reads.
    processes.cluster.kill("ingester-1")?;
    let written = all.written(processes.query_address(), bench.scale.raw_targets);
    verify::totals(&fleet, &written)?.ensure_equal()?;
    verify::some_targets(&fleet, &written)?.ensure_equal()
}
