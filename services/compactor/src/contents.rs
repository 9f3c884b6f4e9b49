//! Lists what a backup of a tenant has to copy.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::BlockMeta;
use bucket::{Blocks, Clusters, StoredDeletion, StoredRuleGroup, TenantBlock, TenantContents};
use cluster::ClusterMap;
use deletions::DeletedRange;
use futures::{StreamExt, TryStreamExt};
use model::{Clock, TenantId, TimeRange, TimestampMs};
use tokio::sync::watch;
use ulid::Ulid;

use crate::sparing::applies;
use crate::{CompactorControlPlane, ControlPlaneError};

/// Maximum number of bucket listings for one request.
const LISTINGS_MAX: usize = 5;

/// What the routes for backups need from their process.
pub struct BackupSource {
    pub blocks: Arc<Blocks>,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub control_plane: Box<dyn CompactorControlPlane>,
    /// The time before which all samples are in the bucket, if it is known.
    pub complete_before: Box<dyn Fn() -> Option<TimestampMs> + Send + Sync>,
    pub wall_clock: Clock,
    /// How long it takes until all nodes read an uploaded block.
    pub spreads_within: std::time::Duration,
}

#[derive(Debug, thiserror::Error)]
pub(crate) enum ContentsError {
    #[error("{}", bucket_message(.0))]
    Bucket(#[from] bucket::Error),
    #[error("the server cannot get the current deletions and rule groups from the rulers")]
    ControlPlane(#[source] ControlPlaneError),
    #[error(
        "it is not known yet which samples are in the bucket: ingesters have not reported, or an import is under way"
    )]
    NotKnownYet,
    #[error("blocks were deleted during each listing of the bucket")]
    Changing,
    #[error("the meta.json of a block cannot be read; the logs name it")]
    UnknownBlock,
}

impl BackupSource {
    /// Records the losses of a server whose backup is restored, so that queries go on warning about them.
    pub(crate) async fn record_losses(&self, losses: &[(i64, i64)]) -> Result<(), ContentsError> {
        let group = self.map.borrow().groups().first().map(cluster::Group::id).ok_or(ContentsError::NotKnownYet)?;
        for (mint, maxt) in losses.iter().filter(|(mint, maxt)| mint < maxt) {
            let hole = cluster::Hole { group, range: TimeRange::new(TimestampMs(*mint), TimestampMs(*maxt)) };
            self.control_plane
                .propose(cluster::ClusterCommand::RecordHole(hole))
                .await
                .map_err(ContentsError::ControlPlane)?;
        }
        Ok(())
    }

    /// Reads in the order in which samples move on: a deletion leaves the map after its samples have left the blocks,
    /// and a range counts as complete after its blocks are in the bucket.
    pub(crate) async fn contents(&self, tenant: &TenantId) -> Result<TenantContents, ContentsError> {
        let time = (self.wall_clock)();
        // If this succeeds, the map is current.
        let groups = self.control_plane.rule_groups().await.map_err(ContentsError::ControlPlane)?;
        let groups = groups.into_iter().flatten().filter(|group| group.tenant == *tenant);
        let map = self.map.borrow().clone();
        let own = map.cluster().ok_or(ContentsError::NotKnownYet)?.to_string();
        let complete_before = (self.complete_before)().ok_or(ContentsError::NotKnownYet)?;
        let metas = self.list_blocks(tenant).await?;
        let clusters = self.blocks.bucket().clusters(&metas).await?;

        let in_force = deletions_in_force(tenant, &own, &map, &clusters);
        let mut blocks: Vec<TenantBlock> =
            metas.iter().map(|meta| TenantBlock { meta: BlockMeta::clone(meta), deletions: BTreeSet::new() }).collect();
        for (cluster, deletions) in &in_force {
            let is_lost = clusters.get(cluster).and_then(|of| of.state.as_ref()).is_some_and(|s| !s.is_fresh(time));
            // Apply the same deletions as queries do: see `bucket::OtherDeletions`.
            let governs =
                |meta: &BlockMeta| *cluster == own || bucket::written_by(meta).map_or(is_lost, |by| by == cluster);
            for stored in deletions {
                let Some(deleted) = stored.deletion().as_ref().and_then(DeletedRange::parse) else { continue };
                for block in blocks.iter_mut().filter(|block| governs(&block.meta) && applies(&deleted, &block.meta)) {
                    if !bucket::applied_deletions(&block.meta).contains(&deleted.id) {
                        block.deletions.insert(stored.id.clone());
                    }
                }
            }
        }
        let mut deletions = in_force;
        for (cluster, all) in &mut deletions {
            let mut past = self.blocks.bucket().past_deletions(cluster, tenant).await?;
            past.retain(|past| all.iter().all(|known| known.id != past.id));
            all.extend(past);
        }
        let expired = self.blocks.bucket().expired(&own).await?;
        let predecessors = clusters.iter().filter(|(other, _)| *other != own && clusters.is_owner(&own, other));
        Ok(TenantContents {
            predecessors: predecessors.map(|(other, _)| other.to_owned()).collect(),
            cluster: own,
            tenant: tenant.to_string(),
            time: time.0,
            complete_before: complete_before.0,
            blocks,
            deletions,
            rule_groups: groups.map(StoredRuleGroup::new).collect(),
            holes: map.holes().iter().map(|hole| (hole.range.mint.0, hole.range.maxt.0)).collect(),
            expired_before: expired.before(tenant.as_str()).filter(|before| *before > i64::MIN),
            foreign: self.blocks.foreign(tenant, TimeRange::new(TimestampMs::MIN, TimestampMs::MAX)),
            spreads_within_ms: self.spreads_within.as_millis() as u64,
            ..TenantContents::default()
        })
    }

    /// A listing takes time, and may miss both a merged block and the blocks that it replaces. So it counts only if it
    /// has the samples of the listing before it.
    async fn list_blocks(&self, tenant: &TenantId) -> Result<Vec<Arc<BlockMeta>>, ContentsError> {
        let mut before = self.list_once(tenant).await?;
        // Read before the listing that counts, which thus has the successor of each merged block among them.
        let marked = self.marked(&before).await?;
        for _ in 1..LISTINGS_MAX {
            let mut listed = self.list_once(tenant).await?;
            let held: BTreeSet<_> = listed.iter().flat_map(|meta| bucket::sources(meta)).copied().collect();
            if before.iter().flat_map(|meta| bucket::sources(meta)).all(|source| held.contains(source)) {
                // Stores do not read marked blocks. Only the sources of a corrupt block are still worth a copy.
                let all = listed.iter().map(|meta| &**meta);
                let of_corrupt = bucket::superseded(all.clone(), all);
                listed.retain(|meta| !marked.contains(&meta.ulid) || of_corrupt.contains_key(&meta.ulid));
                return Ok(listed);
            }
            before = listed;
        }
        Err(ContentsError::Changing)
    }

    /// The blocks among `metas` that are marked for deletion.
    async fn marked(&self, metas: &[Arc<BlockMeta>]) -> Result<BTreeSet<Ulid>, bucket::Error> {
        let bucket = self.blocks.bucket();
        let names: Vec<Ulid> = metas.iter().map(|meta| meta.ulid).collect();
        let reads = futures::stream::iter(names).map(|block| async move {
            match bucket.deletion_mark(block).await {
                // Stores look only at the name of the mark, so a malformed mark counts too.
                Err(bucket::Error::Json { .. }) => Ok(Some(block)),
                read => read.map(|mark| mark.map(|_| block)),
            }
        });
        let marked: Vec<Option<Ulid>> = reads.buffer_unordered(bucket.meta_reads_max()).try_collect().await?;
        Ok(marked.into_iter().flatten().collect())
    }

    /// Lists the tenant's blocks. Includes corrupt blocks, so that a backup fails on them instead of leaving them out.
    async fn list_once(&self, tenant: &TenantId) -> Result<Vec<Arc<BlockMeta>>, ContentsError> {
        self.blocks.refresh().await?;
        let mut metas = self.blocks.all_metas();
        if self.blocks.has_unknown() {
            return Err(ContentsError::UnknownBlock);
        }
        metas.retain(|meta| bucket::belongs(meta, tenant) && !bucket::is_downsampled(meta));
        let corrupt: BTreeSet<_> = self.blocks.corrupt_blocks().into_iter().map(|(ulid, _)| ulid).collect();
        let all = metas.iter().map(|meta| &**meta);
        let superseded = bucket::superseded(all.clone().filter(|meta| !corrupt.contains(&meta.ulid)), all);
        metas.retain(|meta| !superseded.contains_key(&meta.ulid));
        Ok(metas)
    }
}

/// The message for a bucket error. Errors other than those of the binding may name hosts and keys, which a tenant must
/// not see.
pub(crate) fn bucket_message(error: &bucket::Error) -> String {
    match error {
        bucket::Error::WrongBucket { .. } | bucket::Error::Moving => error.to_string(),
        _ => "the server cannot read its bucket; its logs have the cause".to_owned(),
    }
}

/// The tenant's active deletions by cluster, with an entry for each cluster that uses the bucket.
fn deletions_in_force(
    tenant: &TenantId,
    own: &str,
    map: &ClusterMap,
    clusters: &Clusters,
) -> BTreeMap<String, Vec<StoredDeletion>> {
    let mut all = BTreeMap::new();
    for (cluster, objects) in clusters.iter() {
        all.insert(cluster.to_owned(), objects.state.as_ref().map(|state| state.deletions.clone()).unwrap_or_default());
    }
    all.insert(own.to_owned(), map.deletions().map(StoredDeletion::new).collect());
    for deletions in all.values_mut() {
        deletions.retain(|deletion| deletion.tenant == tenant.as_str());
    }
    all
}
