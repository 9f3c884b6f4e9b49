//! Whether a node is a single process or a member of a cluster, and its control plane in either case.

use std::sync::Arc;

use bucket::StateVersions;
use cluster::{ClusterCommand, ClusterMap, Feature, Features, NewRuleGroup};
use compactor::{CompactorControlPlane, ControlPlaneError};
use control_plane::single;
use futures::FutureExt;
use futures::future::BoxFuture;
use tokio::sync::watch;

use super::{LocalStorage, Member};

const DELETION_FEATURES: [Feature; 2] = [Feature::Compaction, Feature::DatedDeletions];

/// `docs/internals/equal-nodes.md` lists what differs between the two.
#[derive(Clone)]
pub(crate) enum Mode {
    Single(Arc<LocalStorage>),
    Cluster(Arc<Member>),
}

impl Mode {
    pub(crate) fn local(&self) -> Option<&Arc<LocalStorage>> {
        if let Mode::Single(local) = self { Some(local) } else { None }
    }

    pub(crate) fn member(&self) -> Option<&Arc<Member>> {
        if let Mode::Cluster(member) = self { Some(member) } else { None }
    }

    pub(crate) fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        match self {
            Mode::Single(local) => local.control_plane.map(),
            Mode::Cluster(member) => member.held.map(),
        }
    }

    /// The features that a new deletion may use. A single process enables them together with it.
    pub(crate) fn features_for_deletion(&self, map: &ClusterMap) -> Features {
        match self {
            Mode::Single(_) => DELETION_FEATURES.into_iter().fold(map.features(), Features::with),
            Mode::Cluster(_) => map.features(),
        }
    }
}

impl CompactorControlPlane for Mode {
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>> {
        async move {
            match self {
                Mode::Single(local) => {
                    let rules = local.control_plane.stored_rules().borrow().clone();
                    Ok((rules.version() > 0).then(|| rules.all().collect()))
                }
                Mode::Cluster(member) => Ok(member.reporter.stored_rule_groups().await?),
            }
        }
        .boxed()
    }

    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>> {
        async move {
            match self {
                Mode::Single(local) => {
                    let map = self.map().borrow().version().0;
                    Ok(StateVersions { map, rules: local.control_plane.stored_rules().borrow().version() })
                }
                Mode::Cluster(member) => {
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
                Mode::Single(local) => local,
                Mode::Cluster(member) => return Ok(member.reporter.report(&command).await?),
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
