//! Compares the ledger with the blocks of a bucket folder. Each acknowledged sample of a closed range must be there once.
//!
//! A range is closed if each group that has manifests (`closed/<cluster>/<group>/<start>.json`) has one for it. Its samples
//! are in the blocks that the manifests name, or in merged blocks that list these as sources. In a bucket without manifests, a
//! range is closed if it has blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result, ensure};
use block::{Block, BlockMeta, LocalBlock};
use canary::{Classifier, METRIC, PassScope, PassSummary, WritePlan};
use chunkenc::XorDecoder;
use model::{Matcher, TenantId, TimeRange, TimestampMs};
use serde::Deserialize;
use storage::{ChunkEncoding, SelectRequest, Shard, WantedLabels, WantedSamples};

use crate::record;

/// The fields of a manifest that are needed here.
#[derive(Clone, Debug, Deserialize)]
struct Manifest {
    group: u32,
    start: i64,
    end: i64,
    blocks: Vec<ManifestBlock>,
}

#[derive(Clone, Debug, Deserialize)]
struct ManifestBlock {
    ulid: String,
}

/// The closed ranges of a bucket.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Closed {
    /// `[start, end)` in milliseconds.
    pub ranges: Vec<(i64, i64)>,
    /// Folders of the blocks that belong to them. They do not contain each other.
    pub blocks: BTreeSet<PathBuf>,
    /// The number of blocks in manifests whose samples are in a merged block now.
    pub merged: usize,
    /// Folders of blocks that are in a merged block, and not deleted yet.
    pub superseded: BTreeSet<PathBuf>,
    /// The number of groups with manifests.
    pub groups: usize,
    /// Blocks that no manifest names (yet), and that have no source in one.
    pub unlisted: BTreeSet<PathBuf>,
}

impl Closed {
    pub fn contains(&self, at_ms: i64) -> bool {
        self.ranges.iter().any(|(start, end)| (*start..*end).contains(&at_ms))
    }
}

/// Compares the samples of the ledger in `folder` with the blocks of closed ranges.
pub fn by_blocks(folder: &Path, bucket: &Path) -> Result<PassSummary> {
    let plan = record::load_plan(folder)?;
    let accounts = record::load_accounts(&plan, folder)?;
    let mut classifier = Classifier::new(&plan, &accounts, "blocks");
    let closed = closed(bucket)?;
    for block in &closed.blocks {
        add_block(&plan, block, &mut classifier).with_context(|| format!("block {}", block.display()))?;
    }
    Ok(classifier.finish(&|_, at_ms| if closed.contains(at_ms) { PassScope::Complete } else { PassScope::Outside }))
}

pub fn closed(bucket: &Path) -> Result<Closed> {
    let blocks = blocks_of(bucket)?;
    let mut manifests = Vec::new();
    for cluster in entries(&bucket.join("closed"))? {
        // Beside the groups lie notes of the compactor.
        for group in entries(&cluster)?.into_iter().filter(|path| is_group(path)) {
            for file in entries(&group)?.into_iter().filter(|file| file.extension().is_some_and(|e| e == "json")) {
                let bytes = std::fs::read(&file).with_context(|| format!("read {}", file.display()))?;
                let manifest: Manifest =
                    serde_json::from_slice(&bytes).with_context(|| format!("{}", file.display()))?;
                manifests.push(manifest);
            }
        }
    }
    if manifests.is_empty() {
        let ranges = blocks.values().map(|meta| (meta.min_time, meta.max_time)).collect();
        return Ok(Closed { ranges, blocks: blocks.into_keys().collect(), ..Closed::default() });
    }
    // A group closes its ranges oldest first, and has none for the time in which it had failed over.
    let mut closed_until = BTreeMap::<u32, i64>::new();
    let mut closed = Closed::default();
    let mut named = BTreeSet::new();
    for manifest in &manifests {
        let until = closed_until.entry(manifest.group).or_insert(manifest.end);
        *until = manifest.end.max(*until);
        for block in &manifest.blocks {
            let holders = blocks.iter().filter(|(_, meta)| sources(meta).contains(&block.ulid));
            // As readers do, use the block that contains most of the others.
            let best = holders.max_by_key(|(_, meta)| (sources(meta).len(), meta.compaction.level, meta.ulid));
            let (path, meta) =
                best.with_context(|| format!("{} is in a manifest and not in the bucket", block.ulid))?;
            closed.merged += usize::from(meta.ulid.to_string() != block.ulid);
            closed.blocks.insert(path.clone());
            named.insert(block.ulid.clone());
        }
    }
    for (path, meta) in blocks.into_iter().filter(|(path, _)| !closed.blocks.contains(path)) {
        let of = if sources(&meta).is_disjoint(&named) { &mut closed.unlisted } else { &mut closed.superseded };
        of.insert(path);
    }
    closed.groups = closed_until.len();
    let ranges = manifests.iter().map(|manifest| (manifest.start, manifest.end));
    closed.ranges = ranges.filter(|(_, end)| closed_until.values().all(|until| end <= until)).collect();
    Ok(closed)
}

/// Whether a path in `closed/<cluster>/` is the folder of a group.
fn is_group(path: &Path) -> bool {
    path.file_name().is_some_and(|name| name.to_string_lossy().parse::<u32>().is_ok())
}

/// The blocks that were merged into a block, or the block itself.
fn sources(meta: &BlockMeta) -> BTreeSet<String> {
    let merged = meta.compaction.sources.iter().map(ToString::to_string);
    if meta.compaction.sources.is_empty() { [meta.ulid.to_string()].into() } else { merged.collect() }
}

/// The complete blocks.
fn blocks_of(bucket: &Path) -> Result<BTreeMap<PathBuf, BlockMeta>> {
    let mut found = BTreeMap::new();
    for path in entries(bucket)? {
        // This file is written last and deleted first.
        if path.join("meta.json").is_file() {
            let meta = Block::read_meta(&LocalBlock::new(&path)).with_context(|| format!("{}", path.display()))?;
            found.insert(path, meta);
        }
    }
    Ok(found)
}

fn add_block(plan: &WritePlan, path: &Path, classifier: &mut Classifier<'_>) -> Result<()> {
    let block = Block::open(Arc::new(LocalBlock::new(path)))?;
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
        matchers: vec![Matcher::equal("__name__", METRIC), Matcher::equal("run", &plan.run)],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    let mut result = Ok(());
    block.select(&request, &mut |batch| {
        for series in &batch {
            if let Err(error) = add_series(plan, series, classifier) {
                result = Err(error);
                return ControlFlow::Break(());
            }
        }
        ControlFlow::Continue(())
    })?;
    result
}

fn add_series(plan: &WritePlan, series: &storage::Series, classifier: &mut Classifier<'_>) -> Result<()> {
    let key = plan.find(series.labels.iter().map(|label| (label.name, label.value)));
    for chunk in &series.chunks {
        ensure!(chunk.encoding == ChunkEncoding::Xor, "{:?} has {:?}", series.labels, chunk.encoding);
        let mut decoder = XorDecoder::new(&chunk.data).with_context(|| format!("{:?}", series.labels))?;
        while let Some((at_ms, value)) = decoder.next().with_context(|| format!("{:?}", series.labels))? {
            match key {
                Some(key) => classifier.add(key, at_ms, value),
                None => classifier.add_phantom(&format!("{:?}", series.labels), at_ms, value),
            }
        }
    }
    Ok(())
}

/// Paths in a folder, sorted. Empty if the folder does not exist.
fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let listed = match std::fs::read_dir(folder) {
        Err(error) if error.kind() == std::io::ErrorKind::NotFound => return Ok(Vec::new()),
        listed => listed.with_context(|| format!("list {}", folder.display()))?,
    };
    let mut paths = Vec::new();
    for entry in listed {
        paths.push(entry.with_context(|| format!("list {}", folder.display()))?.path());
    }
    paths.sort();
    Ok(paths)
}

#[cfg(test)]
mod tests;
