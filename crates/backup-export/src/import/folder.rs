//! Blocks, or the data directory of a Prometheus, as the source.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::path::Path;
use std::rc::Rc;

use block::{Block, LocalBlock};
use model::{Labels, LabelsBuilder, TimeRange};
use prometheus_import::BlocksForUpload;
use sample_transfer::TransferProgress;
use storage::chain;

use crate::import::Error;
use crate::import::naming::Unmatched;
use crate::import::run::{ImportOrigin, Loaded, OriginSamples, length, print_line};
use crate::intake::{
    DestinationRetention, Indexed, IntakeAccount, IntakeBatch, IntakeBlock, SkipReason, block_bytes, overlapping,
};

struct Blocks {
    batches: HashMap<TimeRange, Vec<IntakeBlock>>,
    failures: BTreeSet<String>,
}

/// Returns an origin for each set of external labels. Corrupt data is counted in `account`, and does not stop the rest.
pub(crate) fn open(
    from: &Path,
    scratch: &Path,
    retention: DestinationRetention,
    account: &mut IntakeAccount,
) -> Result<Vec<ImportOrigin<'static>>, Error> {
    let found = Rc::new(find(from, scratch)?);
    for problem in &found.problems {
        account.failures += 1;
        print_line(&format!("FAILED: {problem}"));
    }
    let mut origins: BTreeMap<Labels, Vec<IntakeBlock>> = BTreeMap::new();
    for folder in &found.folders {
        let mut meta = Block::read_meta(&LocalBlock::new(folder))?;
        let is_marked = folder != from && folder.join("deletion-mark.json").exists();
        if is_marked || bucket::is_downsampled(&meta) {
            let why = if is_marked { "marked for deletion" } else { "downsampled" };
            print_line(&format!("WARNING: the block {} is {why}, and left out", meta.ulid));
            continue;
        }
        let mut external = LabelsBuilder::default();
        if let Some(thanos) = &mut meta.thanos {
            // The server validates the labels that name a tenant or a shard.
            let is_external = |name: &str| name == "__replica__" || name != "tenant_id" && !name.starts_with("__");
            for (name, value) in thanos.labels.extract_if(.., |name, _| is_external(name)) {
                external.set(&name, &value);
            }
        }
        origins.entry(external.build()).or_default().push(IntakeBlock {
            folder: folder.clone(),
            meta,
            _guard: found.clone(),
        });
    }
    Ok(origins.into_iter().map(|(external, parts)| origin(external, parts, retention)).collect())
}

fn find(from: &Path, scratch: &Path) -> Result<BlocksForUpload, Error> {
    let mut progress = TransferProgress::new("read the write-ahead log", 100, "bytes");
    let mut shown_percent = 0;
    let mut shown_bytes = 0;
    Ok(BlocksForUpload::find(from, scratch, &mut |step| {
        if let prometheus_import::ImportProgress::Wal { done, total } = step {
            let percent = done * 100 / total.max(1);
            progress.advance(percent.saturating_sub(shown_percent), done.saturating_sub(shown_bytes));
            shown_percent = percent;
            shown_bytes = done;
        }
    })?)
}

fn origin(external: Labels, parts: Vec<IntakeBlock>, retention: DestinationRetention) -> ImportOrigin<'static> {
    let bytes = parts.iter().map(|part| block_bytes(&part.folder)).sum();
    let (expired, kept): (Vec<_>, Vec<_>) = parts.into_iter().partition(|part| retention.expires(part.meta.range()));
    let batches = [expired, kept].map(|parts| overlapping(parts, |part| part.meta.range())).concat();
    let ranges = batches.iter().map(|(range, _)| *range).collect();
    let samples = Box::new(Blocks { batches: batches.into_iter().collect(), failures: BTreeSet::new() });
    ImportOrigin { external, write_rules: Vec::new(), unmatched: Unmatched::Keep, ranges, bytes, samples }
}

impl OriginSamples for Blocks {
    fn load(&mut self, range: TimeRange, progress: &mut TransferProgress) -> Result<Loaded, Error> {
        let mut loaded = Loaded { batch: IntakeBatch { range, blocks: Vec::new() }, skipped: Vec::new() };
        for part in &self.batches[&range] {
            match Indexed::open(part.clone()) {
                Ok(block) => loaded.batch.blocks.push(block),
                Err(error) => {
                    self.failures.insert(format!("block {}: {}", part.meta.ulid, chain(&error)));
                    loaded.skipped.push((SkipReason::Failed, part.meta.stats.num_samples));
                }
            }
        }
        progress.advance(length(range), self.count(range));
        Ok(loaded)
    }

    fn count(&self, range: TimeRange) -> u64 {
        self.batches[&range].iter().map(|part| part.meta.stats.num_samples).sum()
    }

    fn failures(&self) -> Vec<String> {
        self.failures.iter().cloned().collect()
    }
}
