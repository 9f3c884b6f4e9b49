//! The control plane of `narthex all`, for the part that keeps its state in the bucket.

use std::sync::Arc;

use bucket::StateVersions;
use cluster::{Command, Feature, NewRuleGroup};
use compactor::{ControlPlane, ControlPlaneError};
use control_plane::single;
use futures::FutureExt;
use futures::future::BoxFuture;
use ingester::RecordLoss;

pub(super) struct LocalControlPlane {
    pub(super) voter: Arc<raft::Node>,
    /// Also notifies the ingester, which adds the warnings to answers.
    pub(super) record_loss: RecordLoss,
}

impl ControlPlane for LocalControlPlane {
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>> {
        let rules = self.voter.stored_rules().borrow().clone();
        futures::future::ready(Ok((rules.version() > 0).then(|| rules.all().collect()))).boxed()
    }

    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>> {
        let map = self.voter.map().borrow().version().0;
        let rules = self.voter.stored_rules().borrow().version();
        futures::future::ready(Ok(StateVersions { map, rules })).boxed()
    }

    fn propose(&self, command: Command) -> BoxFuture<'_, Result<(), ControlPlaneError>> {
        async move {
            // One process enables the features that a command needs together with it.
            let features: &[Feature] = match &command {
                Command::RecordHole(hole) => return Ok((self.record_loss)(hole.range).await?),
                Command::DeleteSeries(_) => &[Feature::Compaction, Feature::DatedDeletions],
                Command::SetRuleGroup(_) => &[Feature::Rules],
                _ => &[],
            };
            Ok(single::propose_with(&self.voter, features, command).await?)
        }
        .boxed()
    }
}
