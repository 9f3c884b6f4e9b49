//! The format of merged blocks, and the conversion of older ones.
//!
//! A conversion is a merge of one block. The new block is read twice before the old one is marked: in the scratch folder
//! by the merge, and in the bucket by [`crate::gate`].

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;

use block::{BlockMeta, Format};
use compaction::{CompactionJob, LENGTHS, MergeError};
use health::{Problem, ProblemName};
use model::TimestampMs;
use storage::chain;
use tracing::error;
use ulid::Ulid;

use crate::compactor::BucketView;
use crate::gate::RewritePermit;
use crate::merging::SETTLED_AFTER;
use crate::progress::FormatReport;
use crate::{Compactor, Error};

/// Conversions back to Prometheus' format leave the retention's size divided by this number for new samples, so that
/// the operator has time to raise the size.
const RESERVE_PARTS: u64 = 10;
/// Maximum number of blocks that problems name.
const NAMED_MAX: usize = 8;
const STOPPED: ProblemName = ProblemName::ConversionStopped;

#[derive(Default)]
pub(crate) struct Conversions {
    /// The bytes that this round may still add by writing Parquet blocks in Prometheus' format.
    growth_budget_bytes: u64,
    /// The growth of merges that did not fit although the estimate did, by the first of their blocks.
    measured: BTreeMap<Ulid, u64>,
    /// Prometheus blocks that were written because the Parquet block failed its check, with the reason.
    failed: BTreeMap<Ulid, String>,
}

impl Compactor {
    /// Computes the space that conversions may use in this round, and updates the status.
    pub(crate) fn follow_formats(&mut self, view: &BucketView, does_chores: bool) {
        self.conversions.measured.retain(|ulid, _| view.listed.contains_key(ulid));
        self.conversions.failed.retain(|ulid, _| view.listed.contains_key(ulid));
        let is_read =
            |meta: &&Arc<BlockMeta>| !view.superseded.contains_key(&meta.ulid) && !self.is_marked(view, meta.ulid);
        let left = || view.metas.values().filter(|meta| !view.deleted.contains(&meta.ulid) && self.expires(view, meta));
        let parquet = || left().filter(|meta| meta.format().is_parquet());
        let due = self.due_conversions(view);
        let report = FormatReport {
            wanted: view.policy.format,
            parquet_blocks: parquet().count(),
            pending_conversions: due.len(),
            saved_bytes: parquet().filter(is_read).map(|meta| view.growth(meta)).fold(0, u64::saturating_add),
        };
        let used =
            left().filter(is_read).map(|meta| view.bytes(meta)).fold(view.policy.other_bytes, u64::saturating_add);
        let needed = due.iter().map(|meta| self.growth(view, std::slice::from_ref(meta))).fold(0, u64::saturating_add);

        let mut problems: Vec<Problem> = self.conversions.failed.iter().take(NAMED_MAX).map(failed_check).collect();
        if view.policy.format == Some(Format::Parquet) && view.policy.usable_format().is_none() {
            let description = "No Parquet blocks are written until the feature parquet-blocks is enabled.";
            problems.push(Problem::info(STOPPED, "", description, "Run this version on all nodes."));
        }
        self.conversions.growth_budget_bytes = match view.policy.retention_bytes {
            None => u64::MAX,
            // Several compactors would each fill the same free space.
            Some(_) if !does_chores => 0,
            Some(limit) => (limit - limit / RESERVE_PARTS).saturating_sub(used),
        };
        if does_chores && needed > self.conversions.growth_budget_bytes {
            problems.push(no_capacity_problem(used.saturating_add(needed)));
        }
        self.config.progress.set_formats(report, problems);
    }

    /// Converts blocks, the newest first, and begins no further one after `until`. Returns false if there is none.
    pub(crate) async fn convert_next(&mut self, view: &BucketView, until: TimestampMs) -> Result<bool, Error> {
        let mut has_converted = false;
        for meta in self.due_conversions(view) {
            let job = CompactionJob { window: meta.range(), blocks: vec![meta] };
            if self.growth(view, &job.blocks) > self.conversions.growth_budget_bytes {
                break;
            }
            has_converted |= self.run_job(view, job).await?;
            if has_converted && (self.config.clock)() >= until {
                break;
            }
        }
        Ok(has_converted)
    }

    /// Whether the inputs of a block wait for the check of its copy in the bucket. A block that is merged from it would
    /// replace them without that check.
    pub(crate) fn awaits_check(&self, view: &BucketView, meta: &BlockMeta) -> bool {
        let waits = |(input, by): (&Ulid, &Ulid)| {
            *by == meta.ulid
                && !self.is_marked(view, *input)
                && view.metas.get(input).is_some_and(|input| self.expires(view, input))
        };
        let is_checked = meta.digest.is_none() || self.checked.contains(&meta.ulid);
        !is_checked && self.is_own(meta) && view.superseded.iter().any(waits)
    }

    /// Merges blocks into one in the scratch folder, in the format that is due. Returns `None` if it has no samples.
    pub(crate) async fn write_in_format(
        &mut self,
        view: &BucketView,
        inputs: Vec<Arc<BlockMeta>>,
        permit: &RewritePermit,
    ) -> Result<Option<BlockMeta>, Error> {
        let has_parquet = inputs.iter().any(|meta| meta.format().is_parquet());
        let format = match view.policy.usable_format() {
            Some(Format::Parquet | Format::CompactParquet) => view.policy.parquet_format(),
            Some(Format::Prometheus) if self.growth(view, &inputs) <= self.conversions.growth_budget_bytes => {
                Format::Prometheus
            }
            Some(Format::Prometheus) | None if has_parquet => view.policy.parquet_format(),
            Some(Format::Prometheus) | None => Format::Prometheus,
        };
        let mut written = self.write_merged(inputs.clone(), format, permit).await;
        let failure = failure_of_parquet(format, &written);
        if let Some(error) = &failure {
            error!(error, "the Parquet block differs from its inputs, so a Prometheus block is written");
            written = self.write_merged(inputs.clone(), Format::Prometheus, permit).await;
        }
        let Some(meta) = written? else { return Ok(None) };
        if has_parquet && meta.format() == Format::Prometheus {
            self.reserve_growth(view, &inputs)?;
        }
        if let Some(reason) = failure {
            self.conversions.failed.insert(meta.ulid, reason);
        }
        Ok(Some(meta))
    }

    /// The blocks to convert, the newest first. A Parquet block of the earlier version stays as it is until it is
    /// merged.
    fn due_conversions(&self, view: &BucketView) -> Vec<Arc<BlockMeta>> {
        let Some(format) = view.policy.usable_format().filter(|_| view.policy.merges) else { return Vec::new() };
        let settled = match format {
            // Younger blocks are about to be merged, or ingesters still refer to them.
            Format::Parquet | Format::CompactParquet => {
                (view.now - SETTLED_AFTER - LENGTHS[0]).min(view.now - view.policy.rewrites_after)
            }
            Format::Prometheus => TimestampMs::MAX,
        };
        let is_due = |meta: &&Arc<BlockMeta>| {
            meta.format().is_parquet() != format.is_parquet()
                && meta.max_time <= settled.0
                && !self.conversions.failed.contains_key(&meta.ulid)
        };
        let due = view.metas.values().filter(is_due).filter_map(|meta| self.candidate(view, meta));
        let mut due: Vec<Arc<BlockMeta>> = due.map(|candidate| candidate.meta).collect();
        due.sort_by_key(|meta| (Reverse(meta.max_time), meta.ulid));
        due
    }

    /// The bytes that the bucket gains if these blocks become one in Prometheus' format.
    fn growth(&self, view: &BucketView, inputs: &[Arc<BlockMeta>]) -> u64 {
        let estimate = inputs.iter().map(|meta| view.growth(meta)).fold(0, u64::saturating_add);
        let measured = inputs.iter().filter_map(|meta| self.conversions.measured.get(&meta.ulid)).copied();
        measured.fold(estimate, u64::max)
    }

    /// Counts the real size of the block in the scratch folder, and removes the block if it does not fit.
    fn reserve_growth(&mut self, view: &BucketView, inputs: &[Arc<BlockMeta>]) -> Result<(), Error> {
        let path = &self.config.scratch;
        let bytes = folder_bytes(path).map_err(|source| Error::Scratch { path: path.clone(), source })?;
        let growth_bytes = inputs.iter().fold(bytes, |left, input| left.saturating_sub(view.bytes(input)));
        if let Some(left) = self.conversions.growth_budget_bytes.checked_sub(growth_bytes) {
            self.conversions.growth_budget_bytes = left;
            return Ok(());
        }
        if let Some(first) = inputs.iter().find(|meta| meta.format().is_parquet()) {
            self.conversions.measured.insert(first.ulid, growth_bytes);
        }
        self.prepare_scratch(0)?;
        Err(Error::NoCapacity { growth_bytes })
    }

    pub(crate) fn is_marked(&self, view: &BucketView, ulid: Ulid) -> bool {
        view.has_mark(ulid) || self.marks.contains_key(&ulid)
    }
}

impl BucketView {
    fn bytes(&self, meta: &BlockMeta) -> u64 {
        self.listed.get(&meta.ulid).map_or(0, |listed| listed.bytes)
    }

    /// The size of a block in Prometheus' format. Limits of merges count this, because any merge may write that format.
    pub(crate) fn prometheus_bytes(&self, meta: &BlockMeta) -> u64 {
        bucket::prometheus_bytes(meta, self.bytes(meta))
    }

    fn growth(&self, meta: &BlockMeta) -> u64 {
        self.prometheus_bytes(meta).saturating_sub(self.bytes(meta))
    }
}

/// The total size of the files in a folder, including those whose size `meta.json` does not list.
fn folder_bytes(folder: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(folder)? {
        let entry = entry?;
        let found = entry.metadata()?;
        bytes += if found.is_dir() { folder_bytes(&entry.path())? } else { found.len() };
    }
    Ok(bytes)
}

/// Why a Parquet block has failed the check of its merge, if it has.
fn failure_of_parquet(format: Format, written: &Result<Option<BlockMeta>, Error>) -> Option<String> {
    match written {
        Err(Error::Merge(e @ MergeError::Check(_))) if format.is_parquet() => Some(chain(e)),
        _ => None,
    }
}

fn failed_check((ulid, reason): (&Ulid, &String)) -> Problem {
    let description =
        format!("Block {ulid} has Prometheus' format, because the Parquet block failed its check: {reason}.");
    let advice = "No sample is lost. Check the memory and the disk of this node, and report a bug if they are healthy.";
    Problem::warning(ProblemName::ParquetCheckFailed, ulid.to_string(), description, advice)
}

/// The problem that conversions exceed the retention's size. `bytes` is the size after all conversions.
fn no_capacity_problem(bytes: u64) -> Problem {
    let size_mb = bytes.saturating_add(bytes.div_ceil(RESERVE_PARTS - 1)).div_ceil(1 << 20);
    let description =
        "Not all Parquet blocks can become Prometheus blocks: size-based retention would then delete blocks.";
    Problem::warning(STOPPED, "", description, format!("Raise --storage.tsdb.retention.size to more than {size_mb}MB."))
}

#[cfg(test)]
mod tests {
    use compaction::CheckError;

    use super::*;

    #[test]
    fn only_a_failed_check_of_a_parquet_block_leads_to_a_prometheus_block() {
        let digest = |digit: &str| serde_json::from_value(digit.repeat(32).into()).unwrap();
        let differs = Err(MergeError::Check(CheckError::Differs { stored: digest("1"), computed: digest("2") }).into());
        assert!(failure_of_parquet(Format::Parquet, &differs).is_some());
        assert_eq!(failure_of_parquet(Format::Prometheus, &differs), None);
        assert_eq!(failure_of_parquet(Format::Parquet, &Err(MergeError::Stopped.into())), None);
    }
}
