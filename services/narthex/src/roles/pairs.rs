//! Connects a distributor to the leader that chooses the owners of HA pairs.

use std::sync::Arc;

use axum::Router;
use control_plane::LocalElection;
use distributor::Distributor;
use futures::FutureExt;
use tokio::sync::watch;

use crate::node::Node;

/// For a node of a cluster. Returns the route of the status.
pub(crate) fn serve_in_cluster(distributor: &Arc<Distributor>, node: &Node) -> Router {
    let reporter = node.reporter.clone();
    let leader = move |reports: Vec<_>| {
        let reporter = reporter.clone();
        async move {
            let reply = reporter.report_pairs(&reports).await;
            reply
                .inspect_err(|error| tracing::debug!(%error, "no ruler took the report of HA pairs"))
                .unwrap_or_default()
        }
        .boxed()
    };
    distributor.serve_pairs(node.map.clone(), Box::new(leader), node.stopped.clone())
}

/// The same for `narthex all`.
pub(crate) fn serve_alone(
    distributor: &Arc<Distributor>,
    voter: &Arc<raft::Node>,
    stopped: watch::Receiver<bool>,
) -> Router {
    let election = Arc::new(LocalElection::new(voter.clone()));
    let leader = move |reports| {
        let election = election.clone();
        async move { election.report(reports).await }.boxed()
    };
    distributor.serve_pairs(voter.map(), Box::new(leader), stopped)
}
