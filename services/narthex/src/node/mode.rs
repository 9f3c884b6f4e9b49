//! Whether a node is a single process or a member of a cluster, and its control plane in either case.

use std::sync::Arc;

use bucket::StateVersions;
use cluster::{ClusterCommand, ClusterMap, Feature, Features, NewRuleGroup};
use compactor::{CompactorControlPlane, ControlPlaneError};
use control_plane::single;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{ClusterLink, LocalStorage};

const DELETION_FEATURES: [Feature; 2] = [Feature::Compaction, Feature::DatedDeletions];

/// `docs/internals/equal-nodes.md` lists what differs between the two.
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

    /// The features that a new deletion may use. A single process enables them together with it.
    pub(crate) fn features_for_deletion(&self, map: &ClusterMap) -> Features {
        match self {
            NodeMode::Single(_) => DELETION_FEATURES.into_iter().fold(map.features(), Features::with),
            NodeMode::Cluster(_) => map.features(),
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
            let features: &[Feature] = match &command {
                // Also notifies the ingester, which adds the warnings to query results.
                ClusterCommand::RecordHole(hole) => return Ok((local.record_loss)(hole.range).await?),
                ClusterCommand::DeleteSeries(_) => &DELETION_FEATURES,
                ClusterCommand::SetRuleGroup(_) => &[Feature::Rules],
                _ => &[],
            };
            Ok(single::propose_with(&local.control_plane, features, command).await?)
        }
        .boxed()
    }
}
