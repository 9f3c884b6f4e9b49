//! The commands that move samples: CPU and memory of export and import, and what a second backup copies.

use std::fs;
use std::path::Path;
use std::time::{Duration, SystemTime};

use anyhow::{Context, Result, ensure};
use rig::process::{self, Process};
use rig::write::{self, Series};

use super::running::Running;
use super::{Bench, History, Phase, SETTLE_TIME_MAX, STEP_MS};
use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::report::{Report, Unit};
use crate::system::{Kind, Purpose, System};

pub(crate) const IMPORT_CPU: &str = "CPU of tool and server, import to remote write";
pub(crate) const EXPORT_RATE: &str = "Parquet: samples per CPU-second of the tool";
pub(crate) const MEMORY_OF_YEAR: &str = "peak VmRSS of the tool, a year to a day";
pub(crate) const MEMORY_OF_MILLION: &str = "peak RssAnon of the tool in MiB, an hour of a million series";
pub(crate) const BACKUP_COPIES: &str = "samples that a second backup copies, to those in no block";

const DAY_MS: i64 = 86_400_000;
const MIB: f64 = (1 << 20) as f64;
/// Some commands take only tens of milliseconds.
const POLL_PAUSE: Duration = Duration::from_millis(1);
/// The most that the generator can send, which makes remote write cheapest.
const SAMPLES_PER_REQUEST: usize = 10;

type Note<'a> = dyn FnMut(&str, f64, Unit) -> Result<()> + 'a;

/// What a command has used.
struct Usage {
    cpu_seconds: f64,
    rss_peak_mib: f64,
    /// Without mapped files, which the kernel reclaims.
    anon_peak_mib: f64,
}

pub(super) fn measure(bench: &Bench, run: usize, system: &System, report: &mut Report) -> Result<()> {
    if system.kind != Kind::Narthex {
        return Ok(());
    }
    let mut note =
        |metric: &str, value: f64, unit: Unit| report.note(run, system, Phase::Moving.id(), metric, value, unit);
    // A part that fails does not keep the others from being measured.
    let parts = [year(bench, &mut note), day(bench, &mut note), hour(bench, &mut note)];
    report.failures.extend(parts.into_iter().filter_map(Result::err).map(|error| format!("moving: {error:#}")));
    Ok(())
}

/// Exports a day and a year of 1,000 series. The samples of a day lie in one range, or loading them would take minutes.
fn year(bench: &Bench, note: &mut Note<'_>) -> Result<()> {
    let fleet = bench.fleet(1);
    let source = start_source(bench, &fleet)?;
    let end_ms = harness::now_ms() / DAY_MS * DAY_MS;
    let mut client = source.client();
    for days_ago in (1..=365).rev() {
        let samples: Vec<_> = (0..24).map(|n| (end_ms - days_ago * DAY_MS + n * STEP_MS, n as f64)).collect();
        let one = |n: usize| Series { samples: samples.clone(), ..Series::new("sparse", &[("n", &n.to_string())]) };
        write::push(&mut client, &(0..SERIES_PER_TARGET).map(one).collect::<Vec<_>>())?;
    }
    let mut ratio_max = 0.0;
    for format in ["parquet", "blocks"] {
        let peak_mib = |days: i64| {
            let samples = days as u64 * 24 * SERIES_PER_TARGET as u64;
            export(&source, format, end_ms - days * DAY_MS, samples).map(|usage| usage.rss_peak_mib)
        };
        let of_day = peak_mib(1)?;
        let of_year = peak_mib(365)?;
        note(&format!("{format}: peak VmRSS in MiB, a day"), of_day, Unit::Number)?;
        note(&format!("{format}: peak VmRSS in MiB, a year"), of_year, Unit::Number)?;
        ratio_max = f64::max(ratio_max, of_year / of_day);
    }
    note(MEMORY_OF_YEAR, ratio_max, Unit::Number)
}

/// Loads a day by remote write, exports it, imports it into another process, and backs that up twice.
fn day(bench: &Bench, note: &mut Note<'_>) -> Result<()> {
    let targets = bench.scale.blocks_targets;
    let fleet = bench.fleet(targets);
    let (history, rest) = History::recent(30 * 60).split(24 * 60);
    let source = start_source(bench, &fleet)?;
    let (sent, receiving) = cpu_of(&source, || bench.send(&source.address, targets, history, SAMPLES_PER_REQUEST))?;
    let samples = sent.samples as f64;
    let exported = export(&source, "parquet", history.start_ms, sent.samples)?;
    note(EXPORT_RATE, samples / exported.cpu_seconds, Unit::SamplesPerCpuSecond)?;

    let target = start_target(bench, &fleet)?;
    let (imported, accepting) = cpu_of(&target, || import(&source, &target, history))?;
    bench.verify(&target.address, targets, history, 1)?.ensure_equal()?;
    for (who, seconds) in [
        ("remote write: CPU of the sender", sent.cpu_seconds),
        ("remote write: CPU of the server", receiving),
        ("import: CPU of the tool", imported.cpu_seconds),
        ("import: CPU of the server", accepting),
    ] {
        note(who, seconds, Unit::Seconds)?;
    }
    note(IMPORT_CPU, (imported.cpu_seconds + accepting) / (sent.cpu_seconds + receiving), Unit::Number)?;

    let (first_hour, second_hour) = rest.split(4 * 60).1.split(60);
    let folder = target.folder.join("backup");
    let backup = ["backup".to_owned(), format!("--url=http://{}", target.address), folder.display().to_string()];
    let mut recent = bench.send(&target.address, targets, first_hour, SAMPLES_PER_REQUEST)?.samples;
    tool(&target, &backup)?;
    let first = samples_written(&folder, SystemTime::UNIX_EPOCH)?;
    ensure!(first == sent.samples + recent, "the first backup has {first} samples");
    let marker = target.folder.join("first backup done");
    let since = fs::File::create(marker).and_then(|marker| marker.metadata()?.modified())?;
    recent += bench.send(&target.address, targets, second_hour, SAMPLES_PER_REQUEST)?.samples;
    tool(&target, &backup)?;
    let second = samples_written(&folder, since)?;
    ensure!(first + second >= sent.samples + recent, "the second backup has copied only {second} samples");
    note(BACKUP_COPIES, second as f64 / recent as f64, Unit::Number)
}

/// Exports and imports an hour of many series.
fn hour(bench: &Bench, note: &mut Note<'_>) -> Result<()> {
    let targets = bench.scale.moving_targets;
    let fleet = bench.fleet(targets);
    let history = History::recent(60);
    let source = start_source(bench, &fleet)?;
    let sent = bench.send(&source.address, targets, history, SAMPLES_PER_REQUEST)?;
    let exported = export(&source, "parquet", history.start_ms, sent.samples)?;
    note("parquet: peak VmRSS in MiB, an hour of many series", exported.rss_peak_mib, Unit::Number)?;
    let imported = import(&source, &start_target(bench, &fleet)?, history)?;
    note("import: peak VmRSS in MiB, an hour of many series", imported.rss_peak_mib, Unit::Number)?;
    if targets * SERIES_PER_TARGET >= 1_000_000 {
        note(MEMORY_OF_MILLION, exported.anon_peak_mib.max(imported.anon_peak_mib), Unit::Number)?;
    }
    Ok(())
}

fn start_source<'a>(bench: &'a Bench, fleet: &'a Fleet) -> Result<Running<'a>> {
    let purpose = Purpose { window: Some("4y"), flags: &["--storage.tsdb.retention.time=4y"], ..Purpose::default() };
    Running::start_in(bench.work.join("moving-source"), &bench.narthex, fleet, &purpose)
}

fn start_target<'a>(bench: &'a Bench, fleet: &'a Fleet) -> Result<Running<'a>> {
    let purpose = Purpose { flags: &["--web.enable-block-upload", "--web.enable-backup-api"], ..Purpose::default() };
    Running::start_in(bench.work.join("moving-target"), &bench.narthex, fleet, &purpose)
}

/// The result of `work`, and the CPU seconds of the server until it is quiet again.
fn cpu_of<T>(server: &Running<'_>, work: impl FnOnce() -> Result<T>) -> Result<(T, f64)> {
    let before = server.process.cpu_seconds()?;
    let result = work()?;
    server.process.settle(SETTLE_TIME_MAX)?;
    Ok((result, server.process.cpu_seconds()? - before))
}

/// Fails unless the export has so many samples.
fn export(source: &Running<'_>, format: &str, start_ms: i64, samples: u64) -> Result<Usage> {
    let folder = source.folder.join("export");
    let flags = [format!("--url=http://{}", source.address), format!("--format={format}"), start_flag(start_ms)];
    let (usage, log) = tool(source, &[&["export".to_owned(), folder.display().to_string()][..], &flags].concat())?;
    ensure!(log.lines().any(|line| line.starts_with(&format!("{samples} samples "))), "not {samples} samples: {log}");
    fs::remove_dir_all(&folder).context("remove the export")?;
    Ok(usage)
}

/// The command itself compares the numbers of samples.
fn import(source: &Running<'_>, target: &Running<'_>, history: History) -> Result<Usage> {
    let to = format!("--url=http://{}", target.address);
    let from = format!("--from=http://{}", source.address);
    Ok(tool(target, &["import".to_owned(), to, from, start_flag(history.start_ms)])?.0)
}

fn start_flag(start_ms: i64) -> String {
    format!("--start={}", start_ms / 1000)
}

/// Runs `narthex tool`, and writes its logs to the folder of `server`. Also returns these logs.
fn tool(server: &Running<'_>, arguments: &[String]) -> Result<(Usage, String)> {
    let mut command = process::command(&server.system.binary);
    command.arg("tool").args(arguments);
    let log = server.folder.join("tool.log");
    fs::write(&log, "").context("empty the log")?;
    let mut process = Process::start(command, &log)?;
    let mut rss_peak = 0;
    let mut anon_peak = 0;
    // A process that has ended has no memory, but keeps its CPU time until it is waited for.
    while let Ok(memory) = process.memory() {
        rss_peak = memory.rss_peak;
        anon_peak = memory.rss_anon.max(anon_peak);
        std::thread::sleep(POLL_PAUSE);
    }
    let usage = Usage {
        cpu_seconds: process.cpu_seconds()?,
        rss_peak_mib: rss_peak as f64 / MIB,
        anon_peak_mib: anon_peak as f64 / MIB,
    };
    let status = process.exit(SETTLE_TIME_MAX)?;
    ensure!(status.success(), "{arguments:?}: {status}\n{}", process.log_tail());
    ensure!(rss_peak > 0, "{arguments:?} ended before its memory was measured");
    Ok((usage, process.log()))
}

/// The samples of the blocks below `folder` whose index was written after `since`.
fn samples_written(folder: &Path, since: SystemTime) -> Result<u64> {
    if let Ok(index) = fs::metadata(folder.join("index")) {
        return Ok(if index.modified()? > since { super::blocks::blocks_below(folder)?.0 } else { 0 });
    }
    let entries = fs::read_dir(folder).with_context(|| format!("list {}", folder.display()))?;
    entries.flatten().filter(|entry| entry.path().is_dir()).map(|entry| samples_written(&entry.path(), since)).sum()
}
