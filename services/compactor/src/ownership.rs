//! Which blocks a compactor may merge and delete: only those that are known to be its cluster's.

use std::sync::Arc;

use block::BlockMeta;
use bucket::{Clusters, ImportOwner};
use health::{Advice, Problem, ProblemName};
use tracing::warn;

use crate::compactor::BucketView;
use crate::{Compactor, ExpiryScope};

impl Compactor {
    /// Whether this cluster wrote a block, or the block was imported for it, or it has adopted the block or its cluster.
    pub(crate) fn is_own(&self, meta: &BlockMeta) -> bool {
        match self.owner(meta) {
            Some(ImportOwner::Cluster(cluster)) => self.clusters.is_owner(&self.config.cluster, &cluster),
            Some(ImportOwner::AnyCluster) => self.is_only_cluster,
            Some(ImportOwner::Nobody) | None => false,
        }
    }

    /// Whether a block may be deleted.
    pub(crate) fn expires(&self, view: &BucketView, meta: &BlockMeta) -> bool {
        view.policy.expiring == ExpiryScope::All || self.is_own(meta)
    }

    /// The owner of a block. `None` if other software wrote it.
    fn owner(&self, meta: &BlockMeta) -> Option<ImportOwner> {
        match bucket::written_by(meta) {
            Some(cluster) => Some(ImportOwner::Cluster(cluster.to_owned())),
            None => bucket::import_owner(meta).map(|owner| self.adopted.get(&meta.ulid).cloned().unwrap_or(owner)),
        }
    }

    /// Finds the clusters that use the bucket, if a block's owner depends on that. After an error such blocks are kept.
    pub(crate) async fn find_owners(&mut self, view: &mut BucketView) {
        let own = ImportOwner::Cluster(self.config.cluster.clone());
        let metas: Vec<Arc<BlockMeta>> = view.metas.values().cloned().collect();
        let owners: Vec<ImportOwner> =
            metas.iter().filter_map(|meta| self.owner(meta)).filter(|by| *by != own).collect();
        self.clusters = Clusters::default();
        if !owners.is_empty() {
            match self.bucket().clusters(&metas).await {
                Ok(clusters) => self.clusters = clusters,
                Err(e) => {
                    warn!(error = storage::chain(&e), "blocks that may belong to other clusters are kept");
                    view.policy.expiring = ExpiryScope::OwnCluster;
                }
            }
        }
        let cluster = &self.config.cluster;
        let mut states =
            self.clusters.iter().filter(|(other, _)| other != cluster).filter_map(|(_, of)| of.state.as_ref());
        if states.any(|state| state.is_fresh(view.now)) {
            // The folder is the bucket of a running cluster.
            view.policy.expiring = ExpiryScope::OwnCluster;
        }
        let is_other =
            |owner: &ImportOwner| matches!(owner, ImportOwner::Cluster(by) if !self.clusters.is_owner(cluster, by));
        let is_shared = owners.iter().any(is_other) || self.clusters.in_use().iter().any(|by| by != cluster);
        let is_certain = self.clusters.is_only(cluster) && !is_shared && !self.config.blocks.has_unknown();
        self.is_only_cluster = view.policy.expiring == ExpiryScope::All || is_certain;

        let is_unowned =
            |meta: &&Arc<BlockMeta>| matches!(self.owner(meta), Some(ImportOwner::AnyCluster | ImportOwner::Nobody));
        let kept = metas.iter().filter(is_unowned).filter(|meta| !self.expires(view, meta)).count();
        let description = format!("{kept} imported blocks have no owner, so retention and compaction skip them.");
        let advice = Advice::from("If they are this cluster's, run ")
            .command(format!("narthex tool adopt --cluster={cluster} --objstore.config-file=FILE"))
            .then(". Its retention then deletes the old ones.");
        // The only cluster of a bucket takes these blocks over automatically once it has closed its first range.
        let problem = if is_shared { Problem::warning } else { Problem::info };
        let problem = (kept > 0).then(|| problem(ProblemName::BlocksWithoutOwner, "", description, advice));
        self.config.progress.set_owner_problem(problem);
    }
}
