//! Hides what other clusters have deleted from their blocks, so that the loss of a cluster brings no samples back.
//!
//! These deletions apply when a block is opened. They start no rewrite, and never concern the reader's own blocks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::{Block, BlockMeta, ReadError};
use deletions::DeletedRange;
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tracing::error;
use ulid::Ulid;

use crate::foreign::created;
use crate::{
    Bucket, ClusterState, Error, ImportOwner, StoredDeletion, applied_deletions, belongs, import_owner, imported_block,
    written_by,
};

/// Follows the state of the other clusters that have blocks in a bucket.
#[derive(Default)]
pub struct OtherDeletions(Mutex<Arc<DeletionsByCluster>>);

/// A snapshot of the deletions of each other cluster.
#[derive(Clone, Default)]
pub struct DeletionsByCluster(BTreeMap<String, ClusterDeletions>);

#[derive(Clone)]
struct ClusterDeletions {
    stored: Vec<StoredDeletion>,
    parsed: Arc<[DeletedRange]>,
    /// Whether the cluster has stopped writing its state. Its deletions then also apply to blocks without an owner.
    is_lost: bool,
}

impl OtherDeletions {
    pub fn current(&self) -> Arc<DeletionsByCluster> {
        self.0.lock().clone()
    }

    /// Whether nothing has changed since [`OtherDeletions::current`] returned `used`. Otherwise a block that was opened
    /// with it must not stay open.
    pub fn is_current(&self, used: &Arc<DeletionsByCluster>) -> bool {
        Arc::ptr_eq(&self.0.lock(), used)
    }

    /// The clusters whose deletions concern a block: its owner, or all if it was imported without one.
    pub fn owner_to_follow(meta: &BlockMeta) -> Option<ImportOwner> {
        match written_by(meta) {
            Some(cluster) => Some(ImportOwner::Cluster(cluster.to_owned())),
            None => import_owner(meta).map(|_| ImportOwner::AnyCluster),
        }
    }

    /// Reads the state of the clusters that `owner` stands for, except `own`. Returns whether deletions have changed:
    /// then open blocks have to be closed.
    #[inline(never)]
    pub fn follow<'a>(
        &'a self,
        bucket: &'a Bucket,
        owner: &'a ImportOwner,
        own: Option<&'a str>,
    ) -> BoxFuture<'a, Result<bool, Error>> {
        Box::pin(async move {
            let clusters = match owner {
                ImportOwner::Cluster(cluster) => BTreeSet::from([cluster.clone()]),
                ImportOwner::AnyCluster | ImportOwner::Nobody => bucket.folders_in("closed").await?,
            };
            // All states are read before any applies, so that an error hides no change from the caller.
            let mut states = Vec::new();
            for cluster in clusters.into_iter().filter(|cluster| Some(cluster.as_str()) != own) {
                match bucket.state(&cluster).await {
                    Ok(Some(state)) => states.push((cluster, state)),
                    Ok(None) => {}
                    Err(e @ Error::Json { .. }) => {
                        error!(error = storage::chain(&e), "samples that this cluster has deleted may be shown");
                    }
                    Err(e) => return Err(e),
                }
            }
            let mut has_changed = false;
            for (cluster, state) in states {
                has_changed |= self.apply(&cluster, state);
            }
            Ok(has_changed)
        })
    }

    /// Returns whether the deletions have changed.
    fn apply(&self, cluster: &str, state: ClusterState) -> bool {
        let is_lost = !state.is_fresh(created(Ulid::generate()));
        let is_same = match self.current().0.get(cluster) {
            Some(known) => known.stored == state.deletions && known.is_lost == is_lost,
            None => state.deletions.is_empty(),
        };
        if is_same {
            return false;
        }
        let parsed = state.deletions.iter().filter_map(|stored| DeletedRange::parse(&stored.deletion()?)).collect();
        let mut current = self.0.lock();
        let mut all = DeletionsByCluster::clone(&current);
        all.0.insert(cluster.to_owned(), ClusterDeletions { stored: state.deletions, parsed, is_lost });
        *current = Arc::new(all);
        true
    }
}

impl DeletionsByCluster {
    /// The block without the samples that its cluster has deleted. Blocks the thread.
    pub fn hide(&self, mut block: Block) -> Result<Block, ReadError> {
        if self.0.is_empty() {
            return Ok(block);
        }
        let meta = block.meta().clone();
        let applied = applied_deletions(&meta);
        let imported = imported_block(&meta);
        for (cluster, deletions) in &self.0 {
            if !written_by(&meta).map_or(deletions.is_lost, |owner| owner == cluster) {
                continue;
            }
            for deleted in deletions.parsed.iter() {
                let is_spared = imported.as_ref().is_some_and(|imported| deleted.spares(imported));
                let is_concerned = belongs(&meta, &deleted.tenant) && deleted.range.overlaps(&meta.range());
                if is_concerned && !is_spared && !applied.contains(&deleted.id) {
                    block.hide(&deleted.matchers, deleted.range)?;
                }
            }
        }
        Ok(block)
    }
}
