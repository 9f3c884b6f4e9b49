//! Deleting series through the cluster map.

use std::sync::Arc;

use cluster::{ClusterMap, Command, Feature};
use deletions::{check_share, cover_imports, new_deletion};
use fanout::Cluster;
use futures::FutureExt;
use futures::future::BoxFuture;
use membership::Reporter;
use model::{Matcher, TenantId, TimeRange};
use querier::{Administration, SnapshotHead};
use server::clock;
use tenants::Tenants;
use tokio::sync::watch;

/// The admin API of a querier.
pub(crate) struct ClusterAdministration {
    pub(crate) cluster: Cluster,
    pub(crate) reporter: Reporter,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    pub(crate) tenants: Tenants,
}

impl Administration for ClusterAdministration {
    fn delete_series(
        &self,
        tenant: TenantId,
        matchers: Vec<Matcher>,
        range: TimeRange,
    ) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let deletion = new_deletion(tenant, &matchers, range, clock::now()).map_err(|e| e.to_string())?;
            let Some(mut deletion) = deletion else { return Ok(()) };
            if self.tenants.are_enabled() {
                check_share(self.map.borrow().deletions(), &deletion).map_err(|e| e.to_string())?;
            }
            if !self.map.borrow().features().contains(Feature::Compaction) {
                return Err(
                    "some node runs a version that shows deleted series; /-/ready of a ruler says which".to_owned()
                );
            }
            if self.map.borrow().features().contains(Feature::DatedDeletions) {
                cover_imports(&mut deletion, &self.cluster).await;
            } else {
                deletion.requested = None;
            }
            let id = deletion.id;
            self.reporter.report(&Command::DeleteSeries(deletion)).await.map_err(|e| storage::chain(&e))?;
            // The next query to this node does not see the samples. Other nodes get the map at the same time.
            let mut map = self.map.clone();
            let seen = map.wait_for(|map| map.deletions().any(|deletion| deletion.id == id)).await;
            seen.map(drop).map_err(|_| "the node is stopping".to_owned())
        }
        .boxed()
    }

    fn clean_tombstones(&self) -> BoxFuture<'_, Result<(), String>> {
        // The compactors do it all the time.
        futures::future::ready(Ok(())).boxed()
    }

    fn snapshot(&self, _head: SnapshotHead) -> BoxFuture<'_, Result<String, String>> {
        let reason = "the blocks of a cluster are in its bucket: copy them from there";
        futures::future::ready(Err(reason.to_owned())).boxed()
    }
}
