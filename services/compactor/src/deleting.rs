//! Deleting blocks: those whose samples are in a merged block, and those that have expired.
//!
//! A block is marked first, then deleted. The mark names the cluster that owns the block, and is removed last. So the
//! compactor can finish an interrupted deletion although `meta.json` is gone.

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{Block, BlockMeta};
use bucket::{DeletionMark, may_pass, tenant_of};
use compaction::{CheckError, check_digest};
use model::{DurationMs, TenantId, TimestampMs};
use storage::chain;
use tracing::{error, info, warn};
use ulid::Ulid;

use crate::compactor::View;
use crate::merging::StopOnDrop;
use crate::retention::Ages;
use crate::{Compactor, Error};

/// Time after which an upload of another compactor counts as given up.
const UPLOAD_TIMEOUT: DurationMs = DurationMs::hours(24);

/// Blocks that one line of the log names.
const KEPT_NAMED_MAX: usize = 20;

/// Begins the details of a mark on a block whose samples are in a merged one.
const MERGED: &str = "merged into ";

/// Why blocks expire.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Expiry {
    Age,
    Size,
}

impl Compactor {
    /// Finishes the deletions that an earlier version has noted. A block that is still whole is kept, because the retention may have
    /// changed.
    pub(crate) async fn finish_noted_deletions(&mut self) {
        let Some(folder) = self.config.noted_deletions.take() else { return };
        let names = std::fs::read_dir(&folder).into_iter().flatten();
        let names = names.filter_map(|name| name.ok()?.file_name().to_str()?.parse::<Ulid>().ok());
        for ulid in names.collect::<Vec<_>>() {
            let deleted = match self.bucket().has(ulid).await {
                Ok(true) => Ok(()),
                Ok(false) => self.bucket().delete(ulid).await,
                Err(e) => Err(e),
            };
            match deleted {
                Ok(()) => drop(std::fs::remove_dir(folder.join(ulid.to_string()))),
                Err(e) => warn!(block_ulid = %ulid, error = chain(&e), "finish deleting an expired block failed"),
            }
        }
    }

    /// Removes the parts of merged blocks that were never completely uploaded.
    pub(crate) async fn remove_unfinished_uploads(&mut self) -> Result<(), Error> {
        let cluster = &self.config.cluster;
        let now = (self.config.clock)();
        for (ulid, upload) in self.bucket().begun_uploads(cluster).await? {
            // Nothing is being uploaded here at this moment.
            let is_over = upload.holder == self.config.holder || TimestampMs(upload.begun) + UPLOAD_TIMEOUT <= now;
            if !is_over {
                continue;
            }
            if !self.bucket().has(ulid).await? {
                info!(block_ulid = %ulid, "remove what is left of an upload");
                self.bucket().delete(ulid).await?;
            }
            self.bucket().end_upload(cluster, ulid).await?;
        }
        Ok(())
    }

    /// Marks the blocks whose samples are in a merged block of this cluster.
    pub(crate) async fn mark_merged(&mut self, view: &View) {
        for (ulid, by) in &view.superseded {
            let [Some(meta), Some(merged)] = [ulid, by].map(|ulid| view.metas.get(ulid)) else { continue };
            let is_marked = self.marks.contains_key(ulid) || view.has_mark(*ulid);
            if is_marked || !self.expires(view, meta) || !self.is_own(merged) || !self.is_complete(merged, view).await {
                continue;
            }
            self.mark(*ulid, &format!("{MERGED}{by}"), view.now).await;
        }
    }

    /// Whether a merged block can be opened and has all of its series and bytes. If it has a digest, all samples are
    /// read from the bucket and compared with it.
    async fn is_complete(&mut self, meta: &Arc<BlockMeta>, view: &View) -> bool {
        let ulid = meta.ulid;
        if self.checked.contains(&ulid) || self.skipped.contains_key(&ulid) {
            return self.checked.contains(&ulid);
        }
        let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
        let expected_bytes: u64 = files.map(|file| file.size_bytes).sum();
        let listed_bytes = view.listed.get(&ulid).map_or(0, |listed| listed.bytes - listed.skeleton_bytes);
        let source = self.bucket().source(ulid);
        let opened = meta.clone();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let _stop_on_drop = StopOnDrop(is_stopped.clone());
        let count = move || {
            let block = Block::open_known(source, opened).map_err(CheckError::Read)?;
            check_digest(&block, &|_| {
                if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            block.postings(&[]).map(|series| series.len() as u64).map_err(CheckError::Read)
        };
        let reason = match tokio::task::spawn_blocking(count).await {
            Ok(Ok(series)) if series == meta.stats.num_series && listed_bytes >= expected_bytes => {
                self.checked.insert(ulid);
                return true;
            }
            Ok(Ok(series)) => format!(
                "it has {series} series and {listed_bytes} bytes instead of {} and {expected_bytes}",
                meta.stats.num_series
            ),
            // It is looked at again in the next round.
            Ok(Err(CheckError::Read(e))) if may_pass(&e) => return false,
            Ok(Err(e)) => chain(&e),
            Err(_) => return false,
        };
        self.skip(ulid, reason);
        false
    }

    pub(crate) fn skip(&mut self, ulid: Ulid, reason: String) {
        error!(block_ulid = %ulid, error = reason, "block is damaged and is not merged");
        self.skipped.insert(ulid, reason);
        self.show_skipped();
    }

    /// Begins the details of the marks of this cluster.
    fn signature(&self) -> String {
        format!("narthex {}: ", self.config.cluster)
    }

    /// The reason in a mark of this cluster, or of one that it has adopted.
    fn signed_reason<'a>(&self, mark: &'a DeletionMark) -> Option<&'a str> {
        let (cluster, reason) = signer_and_reason(mark)?;
        self.clusters.is_owner(&self.config.cluster, cluster).then_some(reason)
    }

    /// Returns whether the mark was written. Otherwise the next round tries again.
    pub(crate) async fn mark(&mut self, ulid: Ulid, reason: &str, now: TimestampMs) -> bool {
        let details = self.signature() + reason;
        if let Err(e) = self.bucket().mark_for_deletion(ulid, details.clone(), now.0).await {
            warn!(block_ulid = %ulid, error = chain(&e), "mark block for deletion failed");
            return false;
        }
        info!(block_ulid = %ulid, reason, "block marked for deletion");
        let id = ulid.to_string();
        let deletion_time = now.0.div_euclid(1000);
        self.marks.insert(ulid, DeletionMark { id, version: 1, details, deletion_time });
        true
    }

    /// Marks the blocks that are older than their tenant's retention, or do not fit into its size.
    ///
    /// Age counts back from the newest block of any tenant, as in Prometheus. By the clock alone, one that is wrong for a moment would delete
    /// everything.
    pub(crate) async fn expire(&mut self, view: &View, ages: &Ages) {
        self.name_kept(view);
        let expired = self.expired(view, ages);
        for meta in expired.keys().filter_map(|ulid| view.metas.get(ulid)) {
            if self.is_own(meta) {
                self.expired.add(noted_tenant(meta, ages), meta.max_time);
            }
        }
        if let Err(e) = self.share_expired().await {
            warn!(error = chain(&e), "note how far history has expired failed, and is tried again");
        }
        let mut is_changed = false;
        for (ulid, expiry) in expired {
            if self.marks.contains_key(&ulid) || view.has_mark(ulid) {
                continue;
            }
            is_changed = true;
            let metrics = &self.config.metrics;
            let (reason, counter) = match expiry {
                Expiry::Age => ("older than the retention", metrics.expired_by_time.clone()),
                Expiry::Size => ("more than the retention's size", metrics.expired_by_size.clone()),
            };
            if self.mark(ulid, reason, view.now).await {
                counter.inc();
            } else if view.policy.expired_delay == DurationMs::ZERO {
                // The disk may be full. Deleting makes room.
                self.delete(ulid).await;
            }
        }
        if is_changed {
            self.bucket().write_change_notice().await;
        }
    }

    fn expired(&self, view: &View, ages: &Ages) -> BTreeMap<Ulid, Expiry> {
        let mut blocks: Vec<&Arc<BlockMeta>> = view.metas.values().filter(|meta| self.expires(view, meta)).collect();
        blocks.sort_by_key(|meta| (std::cmp::Reverse(meta.max_time), meta.ulid));
        let newest = blocks.first().map_or(i64::MIN, |meta| meta.max_time.min(view.now.0));
        let is_old = |meta: &BlockMeta| {
            let retention = view.longest_retention(ages, tenant_of(meta));
            retention.is_some_and(|retention| meta.max_time <= newest.saturating_sub(retention.0))
        };
        let mut expired: BTreeMap<Ulid, Expiry> =
            blocks.iter().filter(|meta| is_old(meta)).map(|meta| (meta.ulid, Expiry::Age)).collect();
        if let Some(limit) = view.policy.retention_bytes {
            let mut bytes = view.policy.other_bytes;
            let settled = view.now - view.policy.kept_at_least;
            let is_counted = |meta: &&&Arc<BlockMeta>| !view.superseded.contains_key(&meta.ulid) && !is_old(meta);
            for meta in blocks.iter().filter(is_counted) {
                bytes = bytes.saturating_add(view.listed.get(&meta.ulid).map_or(0, |listed| listed.bytes));
                if bytes > limit && meta.max_time <= settled.0 {
                    expired.insert(meta.ulid, Expiry::Size);
                }
            }
        }
        expired
    }

    /// Says in the bucket how far history has expired. An ingester that was away looks for the blocks of its old ranges, and must know
    /// that they are gone on purpose.
    async fn share_expired(&mut self) -> Result<(), bucket::Error> {
        if self.expired_written.as_ref() == Some(&self.expired) {
            return Ok(());
        }
        // Another compactor may have written it meanwhile.
        let written = self.bucket().expired(&self.config.cluster).await?;
        self.expired.merge(&written);
        if self.expired != written {
            self.bucket().set_expired(&self.config.cluster, &self.expired).await?;
        }
        self.expired_written = Some(self.expired.clone());
        Ok(())
    }

    /// Logs each old block of others once.
    fn name_kept(&mut self, view: &View) {
        let Some(retention) = view.policy.retention else { return };
        let newest = view.metas.values().map(|meta| meta.max_time).max().unwrap_or(i64::MIN);
        let kept_since = newest.min(view.now.0).saturating_sub(retention.0);
        let old = view.metas.values().filter(|meta| meta.max_time <= kept_since && !self.expires(view, meta));
        let old: Vec<Ulid> = old.map(|meta| meta.ulid).collect();
        let new: Vec<String> = old.into_iter().filter(|ulid| self.kept.insert(*ulid)).map(|u| u.to_string()).collect();
        if !new.is_empty() {
            let named = new[..new.len().min(KEPT_NAMED_MAX)].join(" ");
            let blocks = new.len();
            info!(
                blocks,
                named,
                "blocks are older than the retention and stay: this cluster did not write them. `narthex tool adopt` gives it those that were imported, and with --from-cluster those of a lost cluster"
            );
        }
    }

    /// Deletes the blocks that were marked long enough ago.
    pub(crate) async fn delete_marked(&mut self, view: &View, ages: &Ages) {
        let mut marked: Vec<Ulid> = view.listed.keys().filter(|ulid| view.has_mark(**ulid)).copied().collect();
        marked.extend(self.marks.keys().filter(|ulid| !view.has_mark(**ulid)));
        for ulid in marked {
            let Some(mark) = self.read_mark(ulid).await else { continue };
            let is_signed = self.signed_reason(&mark).is_some();
            let is_complete = view.listed.get(&ulid).is_some_and(|listed| listed.is_complete);
            if !is_complete {
                if is_signed {
                    self.delete(ulid).await;
                }
                continue;
            }
            // Others mark blocks for their own compactor.
            let Some(meta) = view.metas.get(&ulid).filter(|meta| self.expires(view, meta)) else { continue };
            if !is_signed && !view.policy.merges {
                continue;
            }
            // The merged block may have expired with it.
            let is_merged = signer_and_reason(&mark).is_some_and(|(_, reason)| reason.starts_with(MERGED))
                && !self.expired.covers(noted_tenant(meta, ages), meta.max_time);
            if is_merged && !view.superseded.contains_key(&ulid) {
                self.keep(ulid).await;
                continue;
            }
            let delay = if is_merged { view.policy.merged_delay } else { view.policy.expired_delay };
            let marked_at = TimestampMs(mark.deletion_time.saturating_mul(1000));
            if marked_at + delay > view.now {
                continue;
            }
            // Signed, so that the deletion can be finished if it is interrupted.
            if is_signed || self.mark(ulid, &mark.details, marked_at).await {
                info!(block_ulid = %ulid, max_time = meta.max_time, details = mark.details, "delete block");
                self.delete(ulid).await;
            }
        }
    }

    async fn read_mark(&mut self, ulid: Ulid) -> Option<DeletionMark> {
        if let Some(mark) = self.marks.get(&ulid) {
            return Some(mark.clone());
        }
        match self.bucket().deletion_mark(ulid).await {
            Ok(mark) => {
                self.marks.extend(mark.clone().map(|mark| (ulid, mark)));
                mark
            }
            Err(e) => {
                warn!(block_ulid = %ulid, error = chain(&e), "read deletion mark failed");
                None
            }
        }
    }

    /// Removes the mark of a block because the merged block cannot be read.
    async fn keep(&mut self, ulid: Ulid) {
        warn!(block_ulid = %ulid, "block is kept: the merged block that has its samples is gone or damaged");
        match self.bucket().remove_deletion_mark(ulid).await {
            Ok(()) => {
                self.marks.remove(&ulid);
                self.bucket().write_change_notice().await;
            }
            Err(e) => warn!(block_ulid = %ulid, error = chain(&e), "remove deletion mark failed"),
        }
    }

    async fn delete(&mut self, ulid: Ulid) {
        match self.config.blocks.delete(ulid).await {
            Ok(()) => {
                self.marks.remove(&ulid);
                self.config.metrics.deleted_blocks.inc();
            }
            Err(e) => warn!(block_ulid = %ulid, error = chain(&e), "delete block failed, and is tried again"),
        }
    }
}

/// The tenant under which `expired.json` notes a block. While tenants are off, it has one time for all blocks.
fn noted_tenant<'a>(meta: &'a BlockMeta, ages: &Ages) -> &'a str {
    match ages {
        Ages::OfCluster => TenantId::ANONYMOUS,
        Ages::ByTenant(_) | Ages::Unknown => tenant_of(meta),
    }
}

impl View {
    pub(crate) fn has_mark(&self, ulid: Ulid) -> bool {
        self.listed.get(&ulid).is_some_and(|listed| listed.has_deletion_mark)
    }
}

/// The cluster that wrote a mark, and its reason. `None` for the mark of another program.
fn signer_and_reason(mark: &DeletionMark) -> Option<(&str, &str)> {
    mark.details.strip_prefix("narthex ")?.split_once(": ")
}
