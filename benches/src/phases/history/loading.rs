//! Starts a system with a long history, and waits until it has merged it.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Result, ensure};
use serde_json::Value;

use super::samples::{BLOCK_MS, Samples};
use crate::machine::folder_bytes;
use crate::phases::Bench;
use crate::phases::running::Running;
use crate::system::{Kind, Purpose, System};

/// Merging may take this long, which allows for a pause of the compactor, and a further second for each million samples.
const MERGE_TIME_MIN: Duration = Duration::from_secs(90);
const LOOK_PAUSE: Duration = Duration::from_millis(250);

/// A system that has all samples, and is idle.
pub(super) struct Loaded<'a> {
    pub(super) running: Running<'a>,
    /// Where the samples are: for Narthex, the merged blocks.
    pub(super) folders: Vec<PathBuf>,
    /// With the index and skeletons.
    pub(super) bytes: u64,
    pub(super) skeleton_bytes: u64,
    /// From the start until it was idle.
    pub(super) cpu_seconds: f64,
}

/// `blocks` has the samples as blocks.
pub(super) fn load<'a>(bench: &Bench, system: &'a System, samples: &Samples<'a>, blocks: &Path) -> Result<Loaded<'a>> {
    let flags: &[&str] = match system.kind {
        Kind::VictoriaMetrics => &["-retentionPeriod=2y"],
        // Otherwise it would merge while it is measured.
        Kind::Prometheus => &["--storage.tsdb.retention.time=2y", "--storage.tsdb.max-block-duration=2h"],
        _ => &["--storage.tsdb.retention.time=2y"],
    };
    let blocks = (system.kind != Kind::VictoriaMetrics).then(|| blocks.to_owned());
    let mut running = Running::start(bench, system, samples.fleet, &Purpose { blocks, flags, ..Purpose::default() })?;
    let storage = running.folder.join("storage");
    let time_max = MERGE_TIME_MIN + Duration::from_micros(samples.count());
    let folders = match system.kind {
        Kind::VictoriaMetrics => {
            samples.push(&running)?;
            running.client().get("/internal/force_flush")?.success("flush")?;
            // A forced merge leaves out the parts that are being merged.
            running.process.settle(time_max)?;
            running.client().get("/internal/force_merge")?.success("merge")?;
            vec![storage.join("data"), storage.join("indexdb")]
        }
        Kind::Prometheus => std::fs::read_dir(&storage)?.map(|entry| Ok(entry?.path())).collect::<Result<_>>()?,
        kind => {
            let mut merged = Vec::new();
            running.wait("merge all blocks", time_max, |_| {
                std::thread::sleep(LOOK_PAUSE);
                merged = merged_blocks(&storage.join("bucket"), kind == Kind::Parquet);
                merged.iter().map(|(_, samples)| samples).sum::<u64>() >= samples.count()
            })?;
            let stored: u64 = merged.iter().map(|(_, samples)| samples).sum();
            ensure!(stored == samples.count(), "the merged blocks have {stored} samples, not {}", samples.count());
            merged.into_iter().map(|(folder, _)| folder).collect()
        }
    };
    running.process.settle(time_max)?;
    let bytes = folders.iter().filter(|path| path.is_dir()).map(|folder| folder_bytes(folder)).sum::<Result<u64>>()?;
    let skeletons = folders.iter().filter_map(|folder| folder.join("skeletons").metadata().ok());
    let skeleton_bytes = skeletons.map(|file| file.len()).sum();
    let cpu_seconds = running.process.cpu_seconds()?;
    Ok(Loaded { running, folders, bytes, skeleton_bytes, cpu_seconds })
}

/// The newest merged block of each time in this format, and its number of samples. The inputs stay in the
/// bucket for a while.
fn merged_blocks(bucket: &Path, is_parquet: bool) -> Vec<(PathBuf, u64)> {
    let mut folders: Vec<PathBuf> =
        std::fs::read_dir(bucket).into_iter().flatten().flatten().map(|e| e.path()).collect();
    folders.sort();
    let describe = |folder: PathBuf| {
        let meta: Value = serde_json::from_slice(&std::fs::read(folder.join("meta.json")).ok()?).ok()?;
        let start_ms = meta["minTime"].as_i64()?;
        let is_wanted = meta["maxTime"].as_i64()? - start_ms > BLOCK_MS && (meta["version"] != 1) == is_parquet;
        is_wanted.then_some((start_ms / BLOCK_MS, (folder, meta["stats"]["numSamples"].as_u64()?)))
    };
    folders.into_iter().filter_map(describe).collect::<BTreeMap<_, _>>().into_values().collect()
}
