//! Hides what other clusters have deleted from their blocks, so that the loss of a cluster brings no samples back.
//!
//! These deletions apply when a block is opened. They change no block, and never concern the reader's own ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::{Block, BlockMeta, ReadError};
use deletions::DeletedRange;
use parking_lot::Mutex;
use tracing::error;
use ulid::Ulid;

use crate::foreign::created;
use crate::{Bucket, Error, StoredDeletion, applied_deletions, belongs, imported_block, written_by};

/// Follows the state of the other clusters that have blocks in a bucket.
#[derive(Default)]
pub struct OtherDeletions(Mutex<Arc<DeletionsByCluster>>);

/// The deletions at one time.
#[derive(Clone, Default)]
pub struct DeletionsByCluster(BTreeMap<String, ClusterDeletions>);

#[derive(Clone)]
struct ClusterDeletions {
    stored: Vec<StoredDeletion>,
    parsed: Arc<[DeletedRange]>,
    /// The cluster has stopped writing its state. Then they also apply to blocks without an owner.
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

    /// The clusters beside `own` that have some of these blocks.
    pub fn clusters<'a>(metas: impl Iterator<Item = &'a Arc<BlockMeta>>, own: Option<&str>) -> BTreeSet<String> {
        let others: BTreeSet<&str> = metas.filter_map(|meta| written_by(meta)).filter(|by| Some(*by) != own).collect();
        others.into_iter().map(str::to_owned).collect()
    }

    /// Reads the state of a cluster. Returns whether its deletions have changed: then open blocks have to be closed.
    pub async fn read(&self, bucket: &Bucket, cluster: &str) -> Result<bool, Error> {
        let state = match bucket.state(cluster).await {
            Ok(Some(state)) => state,
            Ok(None) => return Ok(false),
            Err(e @ Error::Json { .. }) => {
                error!(error = storage::chain(&e), "samples that this cluster has deleted may be shown");
                return Ok(false);
            }
            Err(e) => return Err(e),
        };
        let is_lost = !state.is_fresh(created(Ulid::new()));
        let is_same = match self.current().0.get(cluster) {
            Some(known) => known.stored == state.deletions && known.is_lost == is_lost,
            None => state.deletions.is_empty(),
        };
        if is_same {
            return Ok(false);
        }
        let parsed = state.deletions.iter().filter_map(|stored| DeletedRange::parse(&stored.deletion()?)).collect();
        let mut current = self.0.lock();
        let mut all = DeletionsByCluster::clone(&current);
        all.0.insert(cluster.to_owned(), ClusterDeletions { stored: state.deletions, parsed, is_lost });
        *current = Arc::new(all);
        Ok(true)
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
