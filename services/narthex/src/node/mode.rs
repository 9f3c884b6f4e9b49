//! Whether a node is a single process or a member of a cluster, and its control plane in either case.

use std::sync::Arc;

use bucket::StateVersions;
use cluster::{ClusterCommand, ClusterMap, NewRuleGroup};
use compactor::{CompactorControlPlane, ControlPlaneError};
use control_plane::single;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{ClusterLink, LocalStorage};

/// `docs/internals/all-in-one-nodes.md` lists what differs between the two.
#[derive(Clone)]
pub(crate) enum NodeMode {
    Single(Arc<LocalStorage>),
    Cluster(Arc<ClusterLink>),
}

impl NodeMode {
    pub(crate) fn local(&self) -> Option<&Arc<LocalStorage>> {
        if let NodeMode::Single(local) = self { Some(local) } else { None }
    }

    pub(crate) fn member(&self) -> Option<&Arc<ClusterLink>> {
        if let NodeMode::Cluster(member) = self { Some(member) } else { None }
    }

    pub(crate) fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        match self {
            NodeMode::Single(local) => local.control_plane.map(),
            NodeMode::Cluster(member) => member.held.map(),
        }
    }
}

impl CompactorControlPlane for NodeMode {
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>> {
        async move {
            match self {
                NodeMode::Single(local) => {
                    let rules = local.control_plane.stored_rules().borrow().clone();
                    Ok((rules.version() > 0).then(|| rules.all().collect()))
                }
                NodeMode::Cluster(member) => Ok(member.reporter.stored_rule_groups().await?),
            }
        }
        .boxed()
    }

    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>> {
        async move {
            match self {
                NodeMode::Single(local) => {
                    let map = self.map().borrow().version().0;
                    Ok(StateVersions { map, rules: local.control_plane.stored_rules().borrow().version() })
                }
                NodeMode::Cluster(member) => {
                    let committed = member.reporter.committed_versions().await?;
                    Ok(StateVersions { map: committed.map_version, rules: committed.version })
                }
            }
        }
        .boxed()
    }

    fn propose(&self, command: ClusterCommand) -> BoxFuture<'_, Result<(), ControlPlaneError>> {
        async move {
            let local = match self {
                NodeMode::Single(local) => local,
                NodeMode::Cluster(member) => return Ok(member.reporter.report(&command).await?),
            };
            match command {
                // Also notifies the ingester, which adds the warnings to query results.
                ClusterCommand::RecordHole(hole) => Ok((local.record_loss)(hole.range).await?),
                command => Ok(single::propose_with_features(&local.control_plane, command).await?),
            }
        }
        .boxed()
    }
}
