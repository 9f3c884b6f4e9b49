//! Bytes per sample in blocks (VictoriaMetrics: merged parts).

use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde::Deserialize;

use super::running::Running;
use super::{Bench, History, Phase};
use crate::machine::folder_bytes;
use crate::report::{Report, Unit};
use crate::system::{Kind, Purpose, System};

pub(crate) const BYTES_PER_SAMPLE: &str = "bytes per sample";

/// The maximum time for writing blocks, and the time without changes after which they count as complete.
const CUT_TIME_MAX: Duration = Duration::from_secs(300);
const STEADY_TIME: Duration = Duration::from_secs(10);

/// Writes a history that is long enough for several blocks.
pub(super) fn measure(bench: &Bench, run: usize, system: &System, history: History, report: &mut Report) -> Result<()> {
    let fleet = bench.fleet(bench.scale.blocks_targets);
    let targets = fleet.targets();
    // The window is for Narthex: a long one keeps old samples in the head, a short one writes them as blocks.
    let mut running = Running::start(bench, system, &fleet, &Purpose { window: Some("4y"), ..Purpose::default() })?;
    let sent = bench.send(&running.address, targets, history, 10)?;
    running.finish_writing(bench)?;
    let (samples, bytes) = if system.kind == Kind::VictoriaMetrics {
        running.client().get("/internal/force_merge")?.success("merge")?;
        running.process.settle(CUT_TIME_MAX)?;
        let storage = running.folder.join("storage");
        (sent.samples, folder_bytes(&storage.join("data"))? + folder_bytes(&storage.join("indexdb"))?)
    } else {
        if system.kind.is_narthex() {
            let query = format!("node_load1{{instance=\"{}\"}}", fleet.instance(0));
            running.kill_and_restart(
                &Purpose { window: Some("1h"), ..Purpose::default() },
                &query,
                history.end_ms(),
            )?;
        }
        steady_blocks(&running.folder.join("storage"), 1, CUT_TIME_MAX)?
    };
    if system.kind == Kind::Narthex {
        let parquet = system.with_kind(Kind::Parquet);
        report.note(run, &parquet, Phase::Blocks.id(), BYTES_PER_SAMPLE, size_as_parquet(&running)?, Unit::Bytes)?;
    }
    let mut note = |metric, value, unit| report.note(run, system, Phase::Blocks.id(), metric, value, unit);
    note(BYTES_PER_SAMPLE, bytes as f64 / samples as f64, Unit::Bytes)?;
    note("share of the samples", samples as f64 / sent.samples as f64, Unit::Number)?;
    let verdict = bench.verify(&running.address, targets, history, 1)?;
    note("series that read back wrong", verdict.mismatches as f64, Unit::Number)?;
    verdict.ensure_equal()
}

/// The bytes per sample of the same blocks after a conversion.
fn size_as_parquet(running: &Running<'_>) -> Result<f64> {
    let converted = running.folder.join("parquet");
    let mut convert = Command::new(&running.system.binary);
    convert.args(["tool", "tsdb", "convert", "--format=parquet"]);
    let output = convert.arg(running.folder.join("storage/bucket")).arg(&converted).output().context("run narthex")?;
    ensure!(output.status.success(), "convert the blocks: {}", String::from_utf8_lossy(&output.stderr));
    let (samples, bytes) = blocks_below(&converted)?;
    ensure!(samples > 0, "no block was converted");
    Ok(bytes as f64 / samples as f64)
}

/// Waits until the blocks have at least `least` samples and do not change any more. Returns their samples and bytes.
pub(super) fn steady_blocks(storage: &Path, least: u64, most: Duration) -> Result<(u64, u64)> {
    let began = Instant::now();
    let mut since = Instant::now();
    let mut last = (0, 0);
    while last.0 < least || since.elapsed() < STEADY_TIME {
        ensure!(began.elapsed() < most, "no steady blocks of {least} samples within {most:?}: {last:?}");
        std::thread::sleep(Duration::from_secs(1));
        let now = blocks_below(storage)?;
        if now != last {
            (last, since) = (now, Instant::now());
        }
    }
    Ok(last)
}

#[derive(Deserialize)]
struct Meta {
    stats: Stats,
}

#[derive(Deserialize)]
struct Stats {
    #[serde(rename = "numSamples")]
    samples: u64,
}

/// The samples and bytes of all folders with a `meta.json`. Folders that are removed meanwhile are ignored.
pub(super) fn blocks_below(folder: &Path) -> Result<(u64, u64)> {
    let meta = folder.join("meta.json");
    if let Ok(text) = std::fs::read_to_string(&meta) {
        let meta: Meta = serde_json::from_str(&text).with_context(|| format!("read {}", meta.display()))?;
        return Ok((meta.stats.samples, folder_bytes(folder)?));
    }
    let mut samples = 0;
    let mut bytes = 0;
    let Ok(entries) = std::fs::read_dir(folder) else { return Ok((0, 0)) };
    for entry in entries.flatten().filter(|entry| entry.path().is_dir()) {
        // Prometheus writes blocks in folders with such names and renames them at the end.
        if !entry.file_name().to_string_lossy().contains(".tmp") {
            let (inner_samples, inner_bytes) = blocks_below(&entry.path())?;
            samples += inner_samples;
            bytes += inner_bytes;
        }
    }
    Ok((samples, bytes))
}
