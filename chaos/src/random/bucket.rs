//! Reads the bucket as third-party tools do, and keeps a block of another system in it.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use harness::now_ms;
use s3mock::MockS3;
use serde_json::Value;

use super::Run;
use super::history::{Bucket, DAY_MS, SampleId};

/// A block that promtool has written. It is older than the retention, and than all queries of the run.
pub(super) struct ForeignBlock {
    ulid: String,
    objects: BTreeMap<String, Vec<u8>>,
}

impl ForeignBlock {
    pub(super) fn upload(run: &Run, s3: &MockS3) -> Result<ForeignBlock> {
        let text = run.folder.join("foreign.txt");
        let folder = run.folder.join("foreign");
        std::fs::write(&text, format!("foreign 1 {}\n# EOF\n", (now_ms() - 20 * DAY_MS) / 1000))?;
        output(
            Command::new(&run.binaries.promtool)
                .args(["tsdb", "create-blocks-from", "openmetrics"])
                .arg(text)
                .arg(&folder),
        )?;
        let mut blocks = std::fs::read_dir(&folder)?.flatten().filter(|entry| entry.path().join("meta.json").exists());
        let ulid = blocks.next().context("promtool wrote no block")?.file_name().to_string_lossy().into_owned();
        let mut objects = BTreeMap::new();
        for file in ["chunks/000001", "index", "tombstones", "meta.json"] {
            let key = format!("{ulid}/{file}");
            let bytes = std::fs::read(folder.join(&key)).with_context(|| format!("read {key}"))?;
            s3.put(&key, bytes.clone());
            objects.insert(key, bytes);
        }
        Ok(ForeignBlock { ulid, objects })
    }

    fn changes(&self, s3: &MockS3) -> Vec<String> {
        let present = s3.keys().into_iter().filter(|key| key.starts_with(&self.ulid));
        let keys: BTreeSet<String> = present.chain(self.objects.keys().cloned()).collect();
        keys.into_iter().filter(|key| s3.get(key).as_deref() != self.objects.get(key).map(Vec::as_slice)).collect()
    }
}

/// Copies the default tenant's blocks that are in use to `blocks/`, and lets promtool read them.
pub(super) fn observe(run: &Run, s3: &MockS3, foreign: &ForeignBlock) -> Result<Bucket> {
    let folder = run.folder.join("blocks");
    if folder.exists() {
        std::fs::remove_dir_all(&folder)?;
    }
    // promtool needs this folder.
    std::fs::create_dir_all(folder.join("wal"))?;
    let mut bucket = Bucket { foreign_changes: foreign.changes(s3), ..Bucket::default() };
    let keys = s3.keys();
    for ulid in keys.iter().filter_map(|key| key.strip_suffix("/meta.json")).filter(|ulid| *ulid != foreign.ulid) {
        let objects = keys.iter().filter(|key| key.starts_with(ulid)).filter_map(|key| Some((key, s3.get(key)?)));
        let objects: Vec<_> = objects.collect();
        // Read last: the compactor may have deleted the block meanwhile, and begins with this object.
        let Some(meta) = s3.get(&format!("{ulid}/meta.json")) else { continue };
        if objects.iter().any(|(key, _)| key.ends_with("deletion-mark.json")) {
            continue;
        }
        let meta: Value = serde_json::from_slice(&meta).unwrap_or_default();
        if meta["thanos"]["labels"].as_object().is_none_or(serde_json::Map::is_empty) {
            bucket.defects.push(format!("block {ulid} has no labels for Thanos"));
        }
        if meta["version"] == 2 || meta["version"] == 3 {
            bucket.parquet_blocks += 1;
            continue;
        }
        if meta["thanos"]["labels"]["tenant_id"].as_str().is_some_and(|tenant| tenant != "anonymous") {
            continue;
        }
        bucket.merged_blocks += usize::from(meta["compaction"]["sources"].as_array().is_some_and(|all| all.len() > 1));
        std::fs::create_dir_all(folder.join(ulid).join("chunks"))?;
        for (key, bytes) in objects {
            std::fs::write(folder.join(key), bytes).with_context(|| format!("write {key}"))?;
        }
    }
    match dump(&run.binaries.promtool, &folder) {
        Ok(samples) => bucket.samples = samples,
        Err(error) => bucket.defects.push(format!("promtool cannot read the blocks: {error:#}")),
    }
    Ok(bucket)
}

fn dump(promtool: &Path, folder: &Path) -> Result<Vec<(SampleId, f64)>> {
    // promtool 2.53 works in a folder `data` of the working directory.
    std::fs::create_dir_all(folder.join("data"))?;
    let text = output(Command::new(promtool).args(["tsdb", "dump", "."]).current_dir(folder))?;
    Ok(text.lines().filter_map(parse_sample).collect())
}

/// Parses `{__name__="m", i="1"} VALUE TIME`. `None` for series of no stream.
fn parse_sample(line: &str) -> Option<(SampleId, f64)> {
    let label = |name: &str| line.split_once(&format!("{name}=\""))?.1.split('"').next();
    let mut words = line.rsplit(' ');
    let at_ms = words.next()?.parse().ok()?;
    let value = words.next()?.parse().ok()?;
    Some((SampleId::from_labels(label("__name__")?, label(" i")?, at_ms)?, value))
}

pub(super) fn output(command: &mut Command) -> Result<String> {
    let output = command.output().with_context(|| format!("run {command:?}"))?;
    ensure!(output.status.success(), "{command:?}: {}", String::from_utf8_lossy(&output.stderr));
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}
