//! Rewrites blocks without the samples that were deleted from them.

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::Arc;

use block::{Block, BlockMeta};
use bucket::{StoredDeletion, applied_deletions, is_transient, tenant_of};
use cluster::Deletion;
use compaction::CompactionJob;
use deletions::DeletedRange;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use storage::chain;
use tracing::warn;

use crate::compactor::BucketView;
use crate::sparing::applies;
use crate::{Compactor, Error};

/// A deletion stays in force at least this long after the end of its range, for samples that are still in flight.
/// [`crate::Config::forget_deletions`] checks whether ingesters hold older ones.
const IN_FORCE_AFTER: DurationMs = DurationMs::hours(48);

/// The progress of removing a deletion's samples from the bucket.
pub(crate) struct Erasure {
    pub(crate) deleted: DeletedRange,
    /// Number of blocks that may have the deletion's series, including superseded blocks that are not deleted yet.
    pub(crate) blocks: usize,
    /// Whether ingesters may still write blocks with the deletion's samples.
    pub(crate) is_recent: bool,
}

impl Compactor {
    /// Counts the blocks of each deletion, and announces the end of the deletions that have none. Returns the
    /// unfinished deletions first.
    pub(crate) async fn follow_deletions(&mut self, view: &BucketView) -> Vec<Erasure> {
        let deletions = self.config.deletions.current();
        let mut blocks: BTreeMap<u64, usize> = deletions.iter().map(|deleted| (deleted.id, 0)).collect();
        self.is_affected.retain(|(_, id), _| blocks.contains_key(id));
        let by_tenant = by_tenant(&deletions);
        for meta in view.metas.values() {
            let Some(of_tenant) = by_tenant.get(tenant_of(meta)) else { continue };
            if bucket::is_downsampled(meta) || view.deleted.contains(&meta.ulid) {
                continue;
            }
            let affected = self.affected(view, meta, of_tenant).await;
            for id in BTreeSet::from_iter(affected.iter().map(|deleted| deleted.id)) {
                *blocks.entry(id).or_default() += 1;
            }
        }
        let unknown = usize::from(self.config.blocks.has_unknown());
        let erasure = |deleted: &DeletedRange| Erasure {
            deleted: deleted.clone(),
            blocks: blocks[&deleted.id].max(unknown),
            is_recent: view.now < deleted.range.maxt + IN_FORCE_AFTER,
        };
        let mut erasures: Vec<Erasure> = deletions.iter().map(erasure).collect();
        erasures.sort_by_key(|erasure| (erasure.blocks == 0, !erasure.is_recent));
        let unneeded = erasures.iter().filter(|erasure| erasure.blocks == 0 && !erasure.is_recent);
        let unneeded: Vec<u64> = unneeded.map(|erasure| erasure.deleted.id).collect();
        self.announce_forgetting(view, &unneeded).await;
        erasures
    }

    /// Rewrites the next block of each tenant that has deleted samples, and starts no further rewrite after `until`.
    /// Returns false if there is no such block. In that case, deletions that no block has needed for the removal delay
    /// are removed from the cluster map.
    pub(crate) async fn apply_next_deletions(&mut self, view: &BucketView, until: TimestampMs) -> Result<bool, Error> {
        let deletions = self.config.deletions.current();
        if deletions.is_empty() {
            return Ok(false);
        }
        let young = deletions.iter().filter(|deleted| view.now < deleted.range.maxt + IN_FORCE_AFTER);
        let mut in_force: BTreeSet<u64> = young.map(|deleted| deleted.id).collect();
        let mut waiting = by_tenant(&deletions);
        let mut has_rewritten = false;
        for meta in view.metas.values().filter(|meta| !bucket::is_downsampled(meta)) {
            let Some(of_tenant) = waiting.get(tenant_of(meta)) else { continue };
            let affected = self.affected(view, meta, of_tenant).await;
            in_force.extend(affected.iter().map(|deleted| deleted.id));
            let is_settled = meta.max_time <= (view.now - view.policy.rewrites_after).0;
            if affected.is_empty() || !is_settled || !self.can_rewrite(view, meta) {
                continue;
            }
            let window = TimeRange::new(TimestampMs(meta.min_time), TimestampMs(meta.max_time));
            if self.run_job(view, CompactionJob { window, blocks: vec![meta.clone()] }).await? {
                has_rewritten = true;
                waiting.remove(tenant_of(meta));
            }
            if has_rewritten && (self.config.clock)() >= until {
                break;
            }
        }
        if has_rewritten || view.policy.keeps_deletions {
            return Ok(has_rewritten);
        }
        in_force.extend(deletions.iter().map(|deleted| deleted.id).filter(|id| !self.may_forget(view, *id)));
        self.forget_deletions(view, deletions.iter().filter(|deleted| !in_force.contains(&deleted.id)).collect())
            .await?;
        Ok(false)
    }

    /// Whether this compactor may rewrite a block. Blocks of other owners stay, and so do the deletions that hide their
    /// samples.
    pub(crate) fn can_rewrite(&self, view: &BucketView, meta: &BlockMeta) -> bool {
        let is_excluded =
            view.listed.get(&meta.ulid).is_none_or(|listed| listed.has_deletion_mark || listed.has_no_compact_mark);
        let is_gone = view.superseded.contains_key(&meta.ulid) || view.deleted.contains(&meta.ulid);
        let is_used = !is_gone && !self.marks.contains_key(&meta.ulid);
        !is_excluded && is_used && !self.skipped.contains_key(&meta.ulid) && self.expires(view, meta)
    }

    /// The deletions of which a block still has samples. Those of a block that was just deleted stay in force for
    /// another round, because others may still read it.
    async fn affected(
        &mut self,
        view: &BucketView,
        meta: &Arc<BlockMeta>,
        deletions: &[DeletedRange],
    ) -> Vec<DeletedRange> {
        let applied = applied_deletions(meta);
        let is_open = |deleted: &&DeletedRange| {
            !applied.contains(&deleted.id)
                && self.is_affected.get(&(meta.ulid, deleted.id)) != Some(&false)
                && applies(deleted, meta)
        };
        let open: Vec<DeletedRange> = deletions.iter().filter(is_open).cloned().collect();
        let is_known = open.iter().all(|deleted| self.is_affected.contains_key(&(meta.ulid, deleted.id)));
        if is_known || view.deleted.contains(&meta.ulid) {
            return open;
        }
        let source = self.bucket().source(meta.ulid);
        let opened = meta.clone();
        let requested = open.clone();
        let find = move || {
            let block = Block::open_known(source, opened)?;
            let has_series =
                |deleted: &DeletedRange| block.postings(&deleted.matchers).map(|series| !series.is_empty());
            requested.iter().map(has_series).collect::<Result<Vec<bool>, _>>()
        };
        let found = match tokio::task::spawn_blocking(find).await {
            Ok(Ok(found)) => found,
            Ok(Err(e)) => {
                if !is_transient(&e) {
                    self.skip(meta.ulid, chain(&e));
                }
                return open;
            }
            Err(_) => return open,
        };
        self.is_affected.extend(open.iter().zip(&found).map(|(deleted, found)| ((meta.ulid, deleted.id), *found)));
        open.into_iter().zip(found).filter(|(_, found)| *found).map(|(deleted, _)| deleted).collect()
    }

    /// Removes deletions from the cluster map. `deletions` are those that no block of `view` needs.
    async fn forget_deletions(&self, view: &BucketView, mut deletions: Vec<&DeletedRange>) -> Result<(), Error> {
        if deletions.is_empty() {
            return Ok(());
        }
        // During a long round, ingesters may have written blocks and freed their samples.
        self.config.blocks.refresh().await?;
        for new in self.config.blocks.all_metas().iter().filter(|meta| !view.metas.contains_key(&meta.ulid)) {
            deletions.retain(|deleted| !applies(deleted, new));
        }
        if deletions.is_empty() || self.config.blocks.has_unknown() {
            return Ok(());
        }
        let mut by_tenant = BTreeMap::<&TenantId, Vec<StoredDeletion>>::new();
        for deleted in &deletions {
            let DeletedRange { id, tenant, matchers, range, requested } = DeletedRange::clone(deleted);
            let deletion = Deletion { id, tenant, selector: deletions::selector(&matchers), range, requested };
            by_tenant.entry(&deleted.tenant).or_default().push(StoredDeletion::new(&deletion));
        }
        for (tenant, past) in by_tenant {
            // Record the deletions first. Otherwise a restore would bring the samples back.
            if let Err(e) = self.bucket().add_past_deletions(&self.config.cluster, tenant, past).await {
                warn!(%tenant, error = chain(&e), "record deletions for backups failed, so they stay in force");
                return Ok(());
            }
        }
        if let Err(error) = (self.config.forget_deletions)(deletions.iter().map(|deleted| deleted.id).collect()).await {
            warn!(error, "remove deletions from the cluster map failed, and is tried again");
        }
        Ok(())
    }
}

fn by_tenant(deletions: &[DeletedRange]) -> HashMap<&str, Vec<DeletedRange>> {
    let mut by_tenant = HashMap::<&str, Vec<DeletedRange>>::new();
    for deleted in deletions {
        by_tenant.entry(deleted.tenant.as_str()).or_default().push(deleted.clone());
    }
    by_tenant
}
