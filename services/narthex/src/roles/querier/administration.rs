//! Deleting series through the cluster map.

use std::sync::Arc;

use cluster::{ClusterMap, Command};
use deletions::DeletionRequest;
use fanout::Cluster;
use futures::FutureExt;
use futures::future::BoxFuture;
use membership::Reporter;
use process::clock;
use querier::{AdminError, Administration, SnapshotHead};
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
    fn delete_series(&self, request: DeletionRequest) -> BoxFuture<'_, Result<(), AdminError>> {
        async move {
            let map = self.map.borrow().clone();
            let deletion = request.prepare(&map, map.features(), &self.tenants, &self.cluster, clock::now()).await?;
            let Some(deletion) = deletion else { return Ok(()) };
            let id = deletion.id;
            let reported = self.reporter.report(&Command::DeleteSeries(deletion)).await;
            reported.map_err(|e| AdminError::ControlPlane(e.into()))?;
            // The next query to this node does not see the samples. Other nodes get the map at the same time.
            let mut map = self.map.clone();
            let seen = map.wait_for(|map| map.deletions().any(|deletion| deletion.id == id)).await;
            seen.map(drop).map_err(|_| AdminError::Stopping)
        }
        .boxed()
    }

    fn clean_tombstones(&self) {
        // The compactors do it all the time.
    }

    fn snapshot(&self, _head: SnapshotHead) -> BoxFuture<'_, Result<String, AdminError>> {
        futures::future::ready(Err(AdminError::SnapshotOfCluster)).boxed()
    }
}
