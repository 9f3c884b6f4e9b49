//! Deleting blocks: those whose samples are in a merged block, and those that have expired.
//!
//! A block is marked first, then deleted. The mark names the cluster that owns the block, and is removed last. So the
//! compactor can finish an interrupted deletion although `meta.json` is gone.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::ControlFlow;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use block::{Block, BlockMeta};
use bucket::{DeletionMark, is_transient, tenant_of};
use compaction::{CheckError, check_digest, check_whole};
use model::{DurationMs, TenantId, TimestampMs};
use storage::chain;
use tracing::{error, info, warn};
use ulid::Ulid;

use super::report::RemovalLine;
use super::{Permit, RewritePermit};
use crate::compactor::BucketView;
use crate::merging::StopOnDrop;
use crate::removals::{BlockRemoval, RemovalReason};
use crate::retention::Ages;
use crate::{Compactor, Error};

/// Time after which an upload of another compactor counts as abandoned.
const UPLOAD_TIMEOUT: DurationMs = DurationMs::hours(24);

/// Longest time between two attempts to delete a replaced block.
const RETRY_AFTER_MAX: DurationMs = DurationMs::hours(7 * 24);

/// A mark that is further in the future was written by a clock that was ahead.
const MARK_AHEAD_MAX: DurationMs = DurationMs::hours(1);

/// Maximum number of blocks that one log line names.
const KEPT_NAMED_MAX: usize = 20;

/// Prefix of the details of a mark on a block whose samples are in a merged block.
const MERGED: &str = "merged into ";

/// The details of the marks on expired blocks.
const TOO_OLD: &str = "older than the retention";
const TOO_LARGE: &str = "more than the retention's size";

/// A function that reads and verifies a merged block.
type Check = fn(&Block, &dyn Fn(u64) -> ControlFlow<()>) -> Result<(), CheckError>;

#[derive(Clone, Copy, PartialEq, Eq)]
enum Condition {
    Sound,
    Corrupt,
    /// The bucket did not respond. The block is checked again in the next round.
    Unknown,
}

impl Permit {
    pub(super) fn for_expiry(removal: &BlockRemoval) -> Permit {
        let reason = if removal.reason == RemovalReason::Size { TOO_LARGE } else { TOO_OLD };
        Permit { block: removal.meta.ulid, reason: reason.to_owned() }
    }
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
                Ok(false) => self.bucket().delete(bucket::DeletionReason::Incomplete.permit(ulid)).await,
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
                self.bucket().delete(bucket::DeletionReason::Incomplete.permit(ulid)).await?;
            }
            self.bucket().end_upload(cluster, ulid).await?;
        }
        Ok(())
    }

    /// Marks the blocks whose samples are in a merged block of this cluster.
    pub(super) async fn mark_merged(&mut self, view: &BucketView) {
        for (ulid, by) in &view.superseded {
            let [Some(meta), Some(merged)] = [ulid, by].map(|ulid| view.metas.get(ulid)) else { continue };
            let is_marked = self.marks.contains_key(ulid) || view.has_mark(*ulid);
            if is_marked || !self.expires(view, meta) || !self.is_own(merged) || !self.is_complete(merged, view).await {
                continue;
            }
            self.mark(&Permit { block: *ulid, reason: format!("{MERGED}{by}") }, view.now).await;
        }
    }

    /// Whether a merged block can be opened and has all of its series and bytes. If it has a digest, all samples are
    /// read from the bucket and compared with it.
    async fn is_complete(&mut self, meta: &Arc<BlockMeta>, view: &BucketView) -> bool {
        let ulid = meta.ulid;
        if self.checked.contains(&ulid) || self.skipped.contains_key(&ulid) {
            return self.checked.contains(&ulid);
        }
        self.examine(meta, view, check_digest).await == Condition::Sound
    }

    async fn examine(&mut self, meta: &Arc<BlockMeta>, view: &BucketView, check: Check) -> Condition {
        let ulid = meta.ulid;
        let files = meta.thanos.iter().flat_map(|thanos| &thanos.files);
        let expected_bytes: u64 = files.map(|file| file.size_bytes).sum();
        let listed_bytes = view.listed.get(&ulid).map_or(0, |listed| listed.bytes - listed.skeleton_bytes);
        let source = self.bucket().source(ulid);
        let memory = self.bucket().merge_memory();
        let opened = meta.clone();
        let is_stopped = Arc::new(AtomicBool::new(false));
        let _stop_on_drop = StopOnDrop(is_stopped.clone());
        let count = move || {
            let block = Block::open_known(source, opened).map_err(CheckError::Read)?.with_memory(memory);
            check(&block, &|_| {
                if is_stopped.load(Ordering::Relaxed) { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            })?;
            block.postings(&[]).map(|series| series.len() as u64).map_err(CheckError::Read)
        };
        let reason = match tokio::task::spawn_blocking(count).await {
            Ok(Ok(series)) if series == meta.stats.num_series && listed_bytes >= expected_bytes => {
                self.checked.insert(ulid);
                return Condition::Sound;
            }
            Ok(Ok(series)) => format!(
                "it has {series} series and {listed_bytes} bytes instead of {} and {expected_bytes}",
                meta.stats.num_series
            ),
            Ok(Err(CheckError::Read(e))) if is_transient(&e) => return Condition::Unknown,
            Ok(Err(e)) => chain(&e),
            Err(_) => return Condition::Unknown,
        };
        self.checked.remove(&ulid);
        self.skip(ulid, reason);
        Condition::Corrupt
    }

    pub(crate) fn skip(&mut self, ulid: Ulid, reason: String) {
        error!(block_ulid = %ulid, error = reason, "block is corrupt and is not merged");
        self.skipped.insert(ulid, reason);
        self.show_skipped();
    }

    /// The prefix of the details in this cluster's marks.
    fn signature(&self) -> String {
        format!("narthex {}: ", self.config.cluster)
    }

    /// The reason in a mark of this cluster, or of one that it has adopted.
    fn signed_reason<'a>(&self, mark: &'a DeletionMark) -> Option<&'a str> {
        let (cluster, reason) = signer_and_reason(mark)?;
        self.clusters.is_owner(&self.config.cluster, cluster).then_some(reason)
    }

    /// Marks a block for deletion. Returns whether the mark was written. Otherwise the next round tries again.
    pub(super) async fn mark(&mut self, permit: &Permit, now: TimestampMs) -> bool {
        let ulid = permit.block;
        let reason = permit.reason.as_str();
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

    /// Marks the blocks of which a merge has left no sample.
    pub(crate) async fn mark_emptied(&mut self, view: &BucketView, blocks: &[Ulid], permit: &RewritePermit) {
        for block in blocks {
            self.mark(&Permit { block: *block, reason: "all samples were deleted".to_owned() }, view.now).await;
        }
        self.note_rewrite(view, blocks, permit);
    }

    /// Marks the blocks that are due, and whose wait is over.
    pub(super) async fn expire(&mut self, view: &BucketView, ages: &Ages) {
        let permitted =
            self.gate.announced.iter().filter(|one| one.removal.reason != RemovalReason::Series && one.is_permitted());
        let mut expired: Vec<BlockRemoval> = permitted.map(|one| one.removal.clone()).collect();
        expired.dedup_by_key(|removal| removal.meta.ulid);
        expired.retain(|removal| !self.is_marked(view, removal.meta.ulid));
        let metas: Vec<_> = expired.iter().map(|removal| &removal.meta).collect();
        self.share_expired(&metas, ages).await;
        let mut removed = BTreeSet::new();
        for removal in &expired {
            let permit = Permit::for_expiry(removal);
            // If the mark fails, the disk may be full. Deleting frees space.
            if self.mark(&permit, view.now).await
                || view.policy.expired_delay == DurationMs::ZERO && self.delete(&permit).await
            {
                self.note_removed(view, removal);
                removed.insert(permit.block);
            }
        }
        self.gate.announced.retain(|announced| !removed.contains(&announced.removal.meta.ulid));
        if !expired.is_empty() {
            self.bucket().write_change_notice().await;
        }
    }

    pub(super) fn note_removed(&mut self, view: &BucketView, removal: &BlockRemoval) {
        let metrics = &self.config.metrics;
        let counter =
            if removal.reason == RemovalReason::Size { &metrics.expired_by_size } else { &metrics.expired_by_time };
        counter.inc();
        self.gate.note.add_removed(RemovalLine::new(removal, view, view.now));
    }

    /// Records in the bucket that the data has expired up to these blocks. An ingester that was down looks for the
    /// blocks of its old ranges, and must know that they are gone on purpose.
    pub(super) async fn share_expired(&mut self, metas: &[&Arc<BlockMeta>], ages: &Ages) {
        for meta in metas {
            if self.is_own(meta) {
                self.expired.add(noted_tenant(meta, ages), meta.max_time);
            }
        }
        if let Err(e) = self.write_expired().await {
            warn!(error = chain(&e), "recording how far blocks have expired failed; retrying");
        }
    }

    async fn write_expired(&mut self) -> Result<(), bucket::Error> {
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

    /// Logs each old block of another owner once.
    pub(super) fn name_kept(&mut self, view: &BucketView) {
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

    /// Deletes the blocks that were marked long enough ago, if the reason of the mark still holds. `due` are the blocks
    /// that the retention does not keep.
    pub(super) async fn delete_marked(&mut self, view: &BucketView, ages: &Ages, due: &BTreeSet<Ulid>) {
        let mut marks = BTreeMap::new();
        for ulid in view.listed.keys() {
            if self.is_marked(view, *ulid)
                && let Some(mark) = self.read_mark(*ulid).await
            {
                marks.insert(*ulid, mark);
            }
        }
        let has_expired = |ulid: &Ulid| due.contains(ulid) && marks.get(ulid).is_some_and(is_of_expiry);
        self.gate.postponed.retain(|ulid, until| view.now < *until && marks.contains_key(ulid));
        let mut successors = BTreeMap::new();
        // Sources come first, because their merged block is read for them, and may be marked too.
        let mut marked = Vec::from_iter(&marks);
        marked.sort_by_key(|(ulid, _)| !view.superseded.contains_key(*ulid));
        for (ulid, mark) in marked {
            let permit = Permit { block: *ulid, reason: mark.details.clone() };
            let is_signed = self.signed_reason(mark).is_some();
            if !view.listed[ulid].is_complete {
                if is_signed {
                    self.delete(&permit).await;
                }
                continue;
            }
            // Other owners mark blocks for their own compactor.
            let Some(meta) = view.metas.get(ulid).filter(|meta| self.expires(view, meta)) else { continue };
            if !is_signed && !view.policy.merges {
                continue;
            }
            if is_of_expiry(mark) && !due.contains(ulid) {
                if !self.tenancy.is_starting(view.now) {
                    self.keep(*ulid, "the retention has been raised").await;
                    if self.signed_reason(mark) == Some(TOO_OLD) {
                        self.gate.note.add_waited(*ulid, view.policy.removal_delay.0);
                    }
                }
                continue;
            }
            let successor = view.superseded.get(ulid).and_then(|by| view.metas.get(by));
            let is_merged = signer_and_reason(mark).is_some_and(|(_, reason)| reason.starts_with(MERGED))
                && !successor.is_some_and(|successor| has_expired(&successor.ulid));
            if is_merged && successor.is_none() {
                self.keep(*ulid, "the merged block that has its samples is gone or corrupt").await;
                continue;
            }
            let delay = if is_merged { view.policy.merged_delay } else { view.policy.expired_delay };
            let marked_at = TimestampMs(mark.deletion_time.saturating_mul(1000));
            let latest = self.times(view).latest;
            if marked_at > latest + MARK_AHEAD_MAX
                && let Some(reason) = self.signed_reason(mark)
            {
                self.mark(&Permit { block: *ulid, reason: reason.to_owned() }, latest).await;
                continue;
            }
            if marked_at + delay > view.now || is_merged && self.gate.postponed.contains_key(ulid) {
                continue;
            }
            if is_merged
                && let Some(successor) = successor
                && !self.is_replaced(view, *ulid, successor, &mut successors).await
            {
                continue;
            }
            if is_of_expiry(mark) {
                self.share_expired(&[meta], ages).await;
            }
            // Sign the mark, so that the deletion can be finished if it is interrupted.
            if is_signed || self.mark(&permit, marked_at).await {
                info!(block_ulid = %ulid, max_time = meta.max_time, details = mark.details, "delete block");
                if !self.delete(&permit).await && is_merged {
                    // Each attempt reads the merged block, and some buckets reject all deletions. So the pause doubles.
                    let pause = DurationMs(view.now.0.saturating_sub(marked_at.0)).min(RETRY_AFTER_MAX);
                    self.gate.postponed.insert(*ulid, view.now + pause);
                }
            }
        }
    }

    /// Whether `successor` is intact and can replace `source`. Reads all of it, unless it is among the blocks `read` in
    /// this round. If it is corrupt, `source` loses its mark.
    async fn is_replaced(
        &mut self,
        view: &BucketView,
        source: Ulid,
        successor: &Arc<BlockMeta>,
        read: &mut BTreeMap<Ulid, Condition>,
    ) -> bool {
        let condition = match read.get(&successor.ulid) {
            Some(condition) => *condition,
            None => self.examine(successor, view, check_whole).await,
        };
        read.insert(successor.ulid, condition);
        if condition == Condition::Corrupt {
            self.keep(source, "the merged block that has its samples is corrupt").await;
        }
        condition == Condition::Sound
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

    /// Removes the mark of a block.
    async fn keep(&mut self, ulid: Ulid, reason: &str) {
        warn!(block_ulid = %ulid, "block is kept: {reason}");
        match self.bucket().remove_deletion_mark(ulid).await {
            Ok(()) => {
                self.marks.remove(&ulid);
                self.bucket().write_change_notice().await;
            }
            Err(e) => warn!(block_ulid = %ulid, error = chain(&e), "remove deletion mark failed"),
        }
    }

    /// Deletes a block. Returns whether it is gone.
    pub(super) async fn delete(&mut self, permit: &Permit) -> bool {
        let ulid = permit.block;
        if let Err(e) =
            self.config.blocks.delete(bucket::DeletionReason::Gate(permit.reason.clone()).permit(ulid)).await
        {
            warn!(block_ulid = %ulid, error = chain(&e), "delete block failed, and is tried again");
            return false;
        }
        self.marks.remove(&ulid);
        self.config.metrics.deleted_blocks.inc();
        true
    }
}

fn is_of_expiry(mark: &DeletionMark) -> bool {
    signer_and_reason(mark).is_some_and(|(_, reason)| reason == TOO_OLD || reason == TOO_LARGE)
}

/// The tenant under which `expired.json` records a block. While multi-tenancy is off, the file has one time for all
/// blocks.
fn noted_tenant<'a>(meta: &'a BlockMeta, ages: &Ages) -> &'a str {
    match ages {
        Ages::OfCluster => TenantId::ANONYMOUS,
        Ages::ByTenant(_) | Ages::Unknown => tenant_of(meta),
    }
}

impl BucketView {
    pub(crate) fn has_mark(&self, ulid: Ulid) -> bool {
        self.listed.get(&ulid).is_some_and(|listed| listed.has_deletion_mark)
    }
}

/// The cluster that wrote a mark, and its reason. `None` for a mark from other software.
fn signer_and_reason(mark: &DeletionMark) -> Option<(&str, &str)> {
    mark.details.strip_prefix("narthex ")?.split_once(": ")
}
