//! The deletions in the states of a bucket, for tools that read its blocks without a server.

use std::collections::BTreeMap;

use block::BlockMeta;
use deletions::{DeletedRange, DeletedSeries};
use model::TimestampMs;

use crate::{
    Bucket, ClusterState, Clusters, Error, ImportOwner, applied_deletions, belongs, import_owner, imported_block,
    written_by,
};

#[derive(Default)]
pub struct ListedDeletions {
    clusters: Clusters,
    by_cluster: BTreeMap<String, Vec<DeletedRange>>,
}

impl ListedDeletions {
    pub async fn read(bucket: &Bucket) -> Result<ListedDeletions, Error> {
        let clusters = bucket.clusters(&[]).await?;
        let mut by_cluster = BTreeMap::new();
        for (cluster, objects) in clusters.iter() {
            let stored = objects.state.iter().flat_map(|state| &state.deletions);
            let parsed: Vec<_> = stored.filter_map(|stored| DeletedRange::parse(&stored.deletion()?)).collect();
            by_cluster.insert(cluster.to_owned(), parsed);
        }
        Ok(ListedDeletions { clusters, by_cluster })
    }

    /// Whether the list of deletions for a block is up to date. A cluster without a running compactor accepts
    /// deletions, but does not list them in the bucket.
    pub fn is_current(&self, meta: &BlockMeta, now: TimestampMs) -> bool {
        let is_fresh = |cluster: &str| self.state(cluster).is_some_and(|state| state.is_fresh(now));
        if let Some(owner) = owner(meta) {
            return is_fresh(self.clusters.successor(&owner));
        }
        let in_use = self.clusters.in_use();
        !in_use.is_empty() && in_use.into_iter().all(is_fresh)
    }

    pub fn series(&self, meta: &BlockMeta) -> DeletedSeries {
        self.for_block(meta).into_iter().collect()
    }

    /// The deletions of which a block may still have samples.
    pub(crate) fn for_block(&self, meta: &BlockMeta) -> Vec<&DeletedRange> {
        let owner = owner(meta);
        let applied = applied_deletions(meta);
        let imported = imported_block(meta);
        let mut open = Vec::new();
        for (cluster, deletions) in &self.by_cluster {
            if owner.as_ref().is_some_and(|owner| !self.deletes_for(cluster, owner)) {
                continue;
            }
            for deleted in deletions {
                let is_concerned = belongs(meta, &deleted.tenant) && deleted.range.overlaps(&meta.range());
                let is_spared = imported.as_ref().is_some_and(|imported| deleted.spares(imported));
                if is_concerned && !is_spared && !applied.contains(&deleted.id) {
                    open.push(deleted);
                }
            }
        }
        open
    }

    /// Whether the deletions of `cluster` apply to blocks of `owner`. They cover the blocks of earlier clusters, but
    /// not those of a cluster that ran at the same time.
    fn deletes_for(&self, cluster: &str, owner: &str) -> bool {
        let has_run_beside = self.state(cluster).zip(self.state(owner)).is_some_and(|(a, b)| a.since < b.written);
        cluster == owner || cluster == self.clusters.successor(owner) || !has_run_beside
    }

    fn state(&self, cluster: &str) -> Option<&ClusterState> {
        self.clusters.get(cluster)?.state.as_ref()
    }
}

fn owner(meta: &BlockMeta) -> Option<String> {
    match (written_by(meta), import_owner(meta)) {
        (Some(cluster), _) => Some(cluster.to_owned()),
        (None, Some(ImportOwner::Cluster(cluster))) => Some(cluster),
        (None, Some(ImportOwner::AnyCluster | ImportOwner::Nobody) | None) => None,
    }
}
