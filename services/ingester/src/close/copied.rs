//! Continues from a copy of a data directory that was taken while its process ran. Its `bucket/` may be older than its
//! WAL, and so lack the ranges that were closed during the copy.
//!
//! The ranges stay closed, and blocks are only added: the head of a copy may lack samples that a block has. The
//! manifest is written last, so that the next attempt finds an unfinished range again.

use std::collections::BTreeMap;

use bucket::{Manifest as Stored, ManifestBlock, ManifestId, tenant_of};
use health::{Problem, ProblemName};
use model::{DurationMs, TenantId, TimestampMs};
use replication::closer::manifest_key;
use replication::range::{RANGE, end_of, span_of};
use storage::chain;
use tracing::warn;
use ulid::Ulid;

use super::further::PROBLEM_LASTS;
use super::uploads::CutPurpose;
use super::{CloseError, CloseState, RangeCloser, cluster_text, from_stored};

/// The longest time that a copy is assumed to take. If the ranges after the bucket's newest manifest were closed over a
/// longer time, the bucket is an old one and stays rejected.
const COPY_TIME_MAX: DurationMs = DurationMs::hours(24);

impl RangeCloser {
    /// Completes the closed ranges that the bucket of a copied directory lacks. After a failure, each run tries again.
    pub async fn complete_copy(&self) {
        self.check_copy(&mut *self.state.lock().await).await;
    }

    /// Completes the closed ranges of a copied directory, unless that is done. A failure is only logged, because it
    /// must not keep later ranges open.
    pub(super) async fn check_copy(&self, closing: &mut CloseState) {
        if closing.is_copy_checked || self.wall_clock.is_none() {
            return;
        }
        match self.complete_ranges().await {
            Ok(()) => closing.is_copy_checked = true,
            Err(e) => warn!(error = chain(&e), "complete the closed ranges in the bucket failed, and is tried again"),
        }
    }

    async fn complete_ranges(&self) -> Result<(), CloseError> {
        let bucket = self.blocks.bucket();
        let Some(newest) = self.ingester.newest_manifest(self.cluster) else { return Ok(()) };
        if !bucket.is_of_directory().await? || !self.accept_copy(newest).await? {
            return Ok(());
        }
        self.blocks.refresh().await?;
        let mut outcome = Ok(());
        for (start, dropped) in self.ingester.state().dropped {
            // Skip ranges that an earlier cluster of this directory has closed.
            if *dropped.manifest != *manifest_key(self.cluster, self.ingester.group, start) {
                continue;
            }
            match self.complete_range(start, &dropped).await {
                Err(e) if is_corrupt_manifest(&e) => warn!(error = chain(&e), "a closed range cannot be checked"),
                completed => outcome = outcome.and(completed),
            }
        }
        outcome?;
        Ok(bucket.remember_manifest(newest).await?)
    }

    /// Binds the directory to the newest manifest that the bucket has. Returns false if the bucket is too old for that.
    async fn accept_copy(&self, newest: ManifestId) -> Result<bool, CloseError> {
        let state = self.ingester.state();
        let last_closed = state.dropped.values().map(|dropped| dropped.since).max().unwrap_or(TimestampMs::MIN);
        let unnamed = (state.watermark > TimestampMs::MIN).then(|| state.watermark - RANGE);
        let mut kept = None;
        for start in state.dropped.keys().rev().copied().chain(unnamed) {
            let has_manifest = match self.read_stored(start).await {
                Err(e) if is_corrupt_manifest(&e) => true,
                read => read?.is_some(),
            };
            if has_manifest {
                kept = Some(ManifestId { start: start.0, ..newest });
                break;
            }
            if state.dropped.get(&start).is_none_or(|dropped| dropped.since + COPY_TIME_MAX <= last_closed) {
                return Ok(false);
            }
        }
        self.blocks.bucket().forget_manifests_after(kept).await?;
        Ok(true)
    }

    /// Cuts a range again if the bucket lacks some of its blocks, and records a hole if the head lacks their samples too.
    async fn complete_range(&self, start: TimestampMs, dropped: &replication::Drop) -> Result<(), CloseError> {
        let stored = self.read_stored(start).await?;
        if let Some(stored) = &stored
            && !self.lacks_listed_blocks(stored).await?
        {
            return Ok(());
        }
        let mut blocks = self.present_blocks(start).await?;
        // Without a manifest, any tenant of the head may have had a block.
        let has_block = |tenant: &TenantId| blocks.iter().any(|block| block.tenant == tenant.as_str());
        let lacks_blocks =
            stored.is_some() || blocks.is_empty() || !self.ingester.head().tenants().iter().all(has_block);
        let is_cut = lacks_blocks && !dropped.freed;
        let mut has_hole = lacks_blocks && (dropped.freed || self.reopened().contains(&start.0));
        if is_cut {
            warn!(start = start.0, "the bucket lacks a closed range, as in a copy of a directory; it is cut again");
            let uploaded = self.cut_all(span_of(start), true, CutPurpose::Manifest).await?;
            has_hole |= !uploaded.holes.is_empty();
            blocks.extend(uploaded.blocks.into_values());
        }
        if has_hole {
            self.record_copy_hole(start).await?;
        }
        // A manifest keeps the names of lost blocks, which an operator may still have.
        if stored.is_none() || is_cut {
            let manifest = Stored { blocks, ..stored.unwrap_or_else(|| self.empty_manifest(start)) };
            self.blocks.bucket().replace_manifest(&manifest).await?;
            self.closed.set(BTreeMap::new());
            drop(std::fs::remove_dir_all(self.scratch_of(start)));
        }
        Ok(())
    }

    /// The blocks of the bucket that this replica has cut from the range.
    async fn present_blocks(&self, start: TimestampMs) -> Result<Vec<ManifestBlock>, CloseError> {
        let own = self.blocks_under_own_name(start);
        let inventory = self.blocks.bucket().inventory().await?;
        let metas = self.blocks.metas().into_iter().filter(|meta| own.contains(&meta.ulid));
        let present = metas.filter_map(|meta| {
            let bytes = inventory.get(&meta.ulid)?.bytes;
            Some(ManifestBlock { ulid: meta.ulid.to_string(), tenant: tenant_of(&meta).to_owned(), bytes })
        });
        Ok(present.collect())
    }

    async fn lacks_listed_blocks(&self, stored: &Stored) -> Result<bool, CloseError> {
        let mut manifest = from_stored(stored)?;
        let metas = self.blocks.metas();
        // Skipping the known blocks saves a listing for each range.
        manifest.blocks.retain(|block| !metas.iter().any(|meta| meta.ulid == Ulid(*block)));
        if manifest.blocks.is_empty() {
            return Ok(false);
        }
        match self.find_blocks(manifest.start, &manifest.blocks).await {
            Err(CloseError::MissingBlock { .. }) => Ok(true),
            found => found.map(|()| false),
        }
    }

    async fn record_copy_hole(&self, start: TimestampMs) -> Result<(), CloseError> {
        let span = span_of(start);
        if self.ingester.holes().iter().any(|hole| hole.mint <= span.mint && span.maxt <= hole.maxt) {
            return Ok(());
        }
        (self.record_loss)(span).await.map_err(|source| CloseError::LossUnrecorded { start, source })?;
        warn!(start = start.0, "the bucket lacks a closed range, as in a copy of a directory; it has a gap");
        let description = format!("Neither the bucket nor the head has all samples of the closed range {span}.");
        let advice = "If the data directory is a copy, copy it again while its process is stopped.";
        let problem = Problem::warning(ProblemName::SamplesLost, start.0.to_string(), description, advice);
        self.health.report(problem, process::clock::now(), PROBLEM_LASTS);
        Ok(())
    }

    fn empty_manifest(&self, start: TimestampMs) -> Stored {
        Stored {
            cluster: cluster_text(self.cluster),
            group: self.ingester.group.0,
            generation: self.ingester.entry().newest().number.0,
            start: start.0,
            end: end_of(start).0,
            sealed: Vec::new(),
            blocks: Vec::new(),
            holes: Vec::new(),
        }
    }
}

fn is_corrupt_manifest(e: &CloseError) -> bool {
    matches!(
        e,
        CloseError::Bucket(bucket::Error::Manifest { .. } | bucket::Error::Json { .. })
            | CloseError::MalformedManifest { .. }
    )
}
