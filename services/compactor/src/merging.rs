//! Merging blocks and putting the result into the bucket.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{Block, BlockMeta, Format};
use bucket::{BegunUpload, is_transient, tenant_of};
use compaction::{BlockMerge, CompactionJob, Limits, MergeCandidate, MergeError, plan};
use model::{DurationMs, Labels, TimestampMs};
use tracing::{info, warn};
use ulid::Ulid;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::compactor::BucketView;
use crate::gate::RewritePermit;
use crate::sparing::AppliedDeletions;
use crate::{Compactor, Error};

/// Age from which windows are merged. Ranges are closed three hours after they have ended, and ingesters refer to their
/// blocks for another day. Blocks that arrive later are merged as well, but cost more work.
pub(crate) const SETTLED_AFTER: DurationMs = DurationMs::hours(30);
/// Maximum total size of the blocks that are merged at once, and so of a merged block.
const BYTES_MAX: u64 = 64 << 30;
/// Maximum number of blocks that are merged at once. Each has its symbols in memory.
const BLOCKS_MAX: usize = 512;
/// Free disk space that a merge leaves for the WAL. On a small disk, it leaves a twentieth of the disk.
const RESERVE_BYTES: u64 = 1 << 30;
/// Time until a merge that failed is tried again.
const RETRY_AFTER: DurationMs = DurationMs::mins(30);

/// Stops the merge on its thread when the task that waits for it is dropped.
pub(crate) struct StopOnDrop(pub(crate) Arc<AtomicBool>);

impl Drop for StopOnDrop {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

impl Compactor {
    /// Runs the next job of this compactor for each tenant, so that one listing of the bucket serves all tenants. Begins
    /// no further job after `until`. Returns false if there is none.
    pub(crate) async fn merge_next(&mut self, view: &BucketView, until: TimestampMs) -> Result<bool, Error> {
        self.postponed.retain(|_, until| view.now < *until);
        let candidates: Vec<MergeCandidate> =
            view.metas.values().filter_map(|meta| self.candidate(view, meta)).collect();
        let limits = Limits {
            settled: view.now - SETTLED_AFTER,
            bytes_max: BYTES_MAX,
            blocks_max: BLOCKS_MAX,
            small_window_bytes: view.policy.small_window_bytes,
        };
        let jobs = plan(&candidates, &limits);
        let planned = jobs.len();
        let mut served = BTreeSet::new();
        self.show_pending(planned);
        for job in jobs {
            let tenant = tenant_of(&job.blocks[0]).to_owned();
            if served.contains(&tenant) || !(self.config.is_own_task)(hash(&job)) || !self.run_job(view, job).await? {
                continue;
            }
            served.insert(tenant);
            self.show_pending(planned - served.len());
            if (self.config.clock)() >= until {
                break;
            }
        }
        Ok(!served.is_empty())
    }

    fn show_pending(&self, merges: usize) {
        self.config.metrics.pending_merges.set(i64::try_from(merges).unwrap_or(i64::MAX));
        self.config.progress.set_pending(merges);
    }

    /// Runs a job unless it failed lately. Returns false if there was nothing to do.
    pub(crate) async fn run_job(&mut self, view: &BucketView, job: CompactionJob) -> Result<bool, Error> {
        let first = job.blocks[0].ulid;
        if self.postponed.contains_key(&first) || job.blocks.iter().any(|meta| self.awaits_check(view, meta)) {
            return Ok(false);
        }
        self.config.progress.begin_merge(job.window, job.blocks.len());
        let merged = self.merge(view, job).await;
        self.config.progress.end_merge();
        match merged {
            Ok(()) => {}
            Err(e @ Error::Bucket(_)) => return Err(e),
            Err(e) => {
                warn!(error = storage::chain(&e), "merge failed; the other blocks are merged first");
                self.config.metrics.failed_merges.inc();
                self.postponed.insert(first, view.now + RETRY_AFTER);
            }
        }
        Ok(true)
    }

    /// Returns the block as a merge candidate, if it may be merged.
    pub(crate) fn candidate(&self, view: &BucketView, meta: &Arc<BlockMeta>) -> Option<MergeCandidate> {
        let ulid = meta.ulid;
        let listed = view.listed.get(&ulid)?;
        let is_excluded = listed.has_deletion_mark || listed.has_no_compact_mark || self.marks.contains_key(&ulid);
        let is_gone = view.superseded.contains_key(&ulid) || view.deleted.contains(&ulid);
        let is_readable = !self.skipped.contains_key(&ulid) && !is_gone;
        let is_raw = !bucket::is_downsampled(meta) && !bucket::foreign_labels(meta);
        let is_merged = !is_excluded && is_readable && is_raw && self.is_own(meta);
        let partitions = || bucket::partitions(meta).filter(|list| !list.is_all()).map(|list| list.ids().to_vec());
        // A merge deletes nothing, so a shorter retention counts at once.
        let length_max = view.policy.window_max(&view.tenants, meta, view.now);
        let bytes = view.prometheus_bytes(meta);
        is_merged.then(|| MergeCandidate { meta: meta.clone(), bytes, partitions: partitions(), length_max })
    }

    async fn merge(&mut self, view: &BucketView, job: CompactionJob) -> Result<(), Error> {
        let bytes = job.blocks.iter().map(|meta| view.prometheus_bytes(meta)).fold(0, u64::saturating_add);
        self.prepare_scratch(bytes)?;
        let blocks: Vec<Ulid> = job.blocks.iter().map(|meta| meta.ulid).collect();
        let sources: BTreeSet<Ulid> = job.blocks.iter().flat_map(|meta| bucket::sources(meta)).copied().collect();
        let permit = self.rewrite_permit(view, &job.blocks);
        let removes_series = permit.expired().is_some();
        let merged = match self.write_in_format(view, job.blocks, &permit).await {
            Ok(_) if removes_series && self.has_new_file(view) => return Ok(()),
            Ok(merged) => merged,
            Err(Error::Merge(e)) if corrupt_block(&e).is_some() || e.is_too_large() => {
                self.config.metrics.failed_merges.inc();
                // Without this block the others are merged next.
                let skipped = corrupt_block(&e).map_or(blocks, |block| vec![block]);
                skipped.into_iter().for_each(|ulid| self.skip(ulid, storage::chain(&e)));
                return Ok(());
            }
            Err(e) => return Err(e),
        };
        let Some(meta) = merged else {
            // Manifests name the blocks that were merged into these.
            for ulid in sources.iter().chain(blocks.iter().filter(|ulid| !sources.contains(ulid))) {
                self.bucket().note_emptied(&self.config.cluster, *ulid).await?;
            }
            self.mark_emptied(view, &blocks, &permit).await;
            self.bucket().write_change_notice().await;
            return Ok(());
        };
        self.put(&meta).await?;
        self.note_rewrite(view, &blocks, &permit);
        self.config.metrics.merges.inc();
        let series = meta.stats.num_series;
        let samples = meta.stats.num_samples;
        info!(block_ulid = %meta.ulid, blocks = blocks.len(), mint = meta.min_time, maxt = meta.max_time, series, samples, format = %meta.format(), "blocks merged");
        Ok(())
    }

    /// Removes what an earlier merge left, and checks that the disk has enough space.
    pub(crate) fn prepare_scratch(&self, bytes: u64) -> Result<(), Error> {
        let path = &self.config.scratch;
        let failed = |source| Error::Scratch { path: path.clone(), source };
        match std::fs::remove_dir_all(path) {
            Err(e) if e.kind() != std::io::ErrorKind::NotFound => return Err(failed(e)),
            _ => {}
        }
        std::fs::create_dir_all(path).map_err(failed)?;
        let (free_bytes, disk_bytes) = space(path).map_err(failed)?;
        let needed_bytes = bytes.saturating_add(reserve_bytes(disk_bytes));
        if free_bytes < needed_bytes {
            return Err(Error::NoSpace { path: path.clone(), free_bytes, needed_bytes });
        }
        Ok(())
    }

    /// Merges blocks into one in the scratch folder. Returns `None` if it has no samples.
    pub(crate) async fn write_merged(
        &self,
        metas: Vec<Arc<BlockMeta>>,
        format: Format,
        permit: &RewritePermit,
    ) -> Result<Option<BlockMeta>, Error> {
        let bucket = self.bucket().clone();
        let folder = self.config.scratch.clone();
        let applied = AppliedDeletions::new(&self.config.cluster, permit.deletions(), &metas);
        let applied = applied.without(permit.expired().cloned());
        let other_deletions = permit.other_deletions();
        let series = self.config.metrics.merged_series.clone();
        let shown = self.config.progress.clone();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let _stop_on_drop = StopOnDrop(is_stopped.clone());
        let merge = move || {
            let open = |meta: &Arc<BlockMeta>| {
                let opened = Block::open_known(bucket.source(meta.ulid), meta.clone());
                let opened = opened.and_then(|block| other_deletions.hide(block));
                let opened = opened.map(|block| block.with_memory(bucket.merge_memory()));
                opened.map(Arc::new).map_err(|source| MergeError::Read { block: meta.ulid, source })
            };
            let blocks = compaction::read_each(&bucket::side_by_side, &metas, open)?;
            let progress = |written: u64| {
                series.inc_by(written);
                shown.add_series(written);
                if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            };
            let ulid = Ulid::generate();
            let mut extensions = applied.extensions.clone();
            if format.is_parquet() {
                bucket::note_prometheus_bytes(&mut extensions, metas.iter().map(|meta| &**meta));
            }
            let deleted = |block: usize, labels: &Labels| applied.ranges(block, labels);
            BlockMerge {
                blocks: &blocks,
                ulid,
                folder: &folder,
                format,
                extensions,
                deleted: &deleted,
                progress: &progress,
            }
            .run_with(&bucket::side_by_side)
        };
        Ok(tokio::task::spawn_blocking(merge).await??)
    }

    /// Puts a merged block into the bucket.
    async fn put(&self, meta: &BlockMeta) -> Result<(), Error> {
        let ulid = meta.ulid;
        let folder = self.config.scratch.join(meta.ulid.to_string());
        if self.bucket().move_in(&folder, ulid).await? {
            return Ok(());
        }
        let upload = BegunUpload { holder: self.config.holder.clone(), begun: (self.config.clock)().0 };
        self.bucket().begin_upload(&self.config.cluster, ulid, &upload).await?;
        self.bucket().upload(&folder, ulid).await?;
        self.bucket().end_upload(&self.config.cluster, ulid).await?;
        std::fs::remove_dir_all(&folder).map_err(|source| Error::Scratch { path: folder, source })
    }
}

pub(crate) fn reserve_bytes(disk_bytes: u64) -> u64 {
    RESERVE_BYTES.min(disk_bytes / 20)
}

/// Free space for this process, and size of the disk.
pub fn space(path: &Path) -> std::io::Result<(u64, u64)> {
    let disk = rustix::fs::statvfs(path)?;
    Ok((disk.f_bavail.saturating_mul(disk.f_frsize), disk.f_blocks.saturating_mul(disk.f_frsize)))
}

/// The block without which the others can be merged.
fn corrupt_block(e: &MergeError) -> Option<Ulid> {
    match e {
        MergeError::Read { block, source } if !is_transient(source) => Some(*block),
        _ => e.corrupt_block(),
    }
}

/// The task hash of a job. It is the same for all compactors that plan the same job.
fn hash(job: &CompactionJob) -> u64 {
    let labels = job.blocks[0].thanos.as_ref().map(|thanos| &thanos.labels);
    // Without partitions it is the hash of earlier versions, so that they share the work.
    let partitions = bucket::BlockPartitions::from_merged(job.blocks.iter().map(|meta| &**meta));
    let lowest = partitions.map_or(0, |list| list.ids()[0].0);
    xxh3_64_with_seed(format!("{} {labels:?}", job.window.mint).as_bytes(), lowest.into())
}
