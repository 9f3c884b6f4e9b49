//! Updates a control plane whose data directory was restored from an old copy. It gets what it lacks from the state in
//! the bucket.

use std::collections::{BTreeMap, BTreeSet};

use bucket::{ClusterObjects, ClusterState, StateVersions, StoredRuleGroup};
use cluster::{ClusterCommand, Deletion};
use health::{Problem, ProblemName};
use model::{TenantId, TimestampMs, date};
use tracing::warn;

use crate::StateKeeper;
use crate::state::StateError;

impl StateKeeper {
    /// Returns the versions of the control plane once it has all of `stored`, which must have been read before.
    pub(crate) async fn catch_up(&mut self, stored: &ClusterState) -> Result<StateVersions, StateError> {
        let current = self.control_plane.versions().await.map_err(StateError::ControlPlane)?;
        // Later rounds compare with this process' own last write, so that a clone that runs ahead replaces no rule
        // group.
        let reached = self.written.unwrap_or(stored.versions);
        // The commands of an attempt that failed halfway have raised the versions.
        let found = self.behind.unwrap_or(current);
        if found.map >= reached.map && !found.has_older_rules_than(reached) {
            return Ok(current);
        }
        self.behind = Some(found);
        self.restore_deletions(stored, &BTreeSet::new()).await?;
        if found.has_older_rules_than(reached) {
            let own = self.control_plane.rule_groups().await.map_err(StateError::ControlPlane)?;
            let own: Vec<_> = own.into_iter().flatten().map(StoredRuleGroup::new).collect();
            for newer in stored.rule_groups.iter().filter(|group| !own.contains(group)) {
                self.restore_rule_group(newer.group().ok_or(StateError::Invalid("rule group"))?).await?;
            }
        }
        self.report_put_back(stored).await?;
        self.behind = None;
        Ok(current)
    }

    /// Records the lost time range, and reports the problem.
    pub(crate) async fn report_put_back(&mut self, stored: &ClusterState) -> Result<(), StateError> {
        let confirmed = self.blocks.bucket().state(&self.cluster).await?;
        let stored =
            &ClusterState { written: confirmed.map_or(stored.written, |state| state.written), ..stored.clone() };
        // If this process kept running meanwhile, only rulers were restored, and they hold no samples.
        if self.written.is_none() {
            let objects = ClusterObjects { state: Some(stored.clone()), ..ClusterObjects::default() };
            self.record_lost_hours(&stored.cluster, &objects, i64::MIN).await?;
        }
        warn!("the control plane was behind the state in the bucket, and has taken its deletions and rule groups");
        let description = format!(
            "A data directory was restored from a copy: it is older than the bucket's state of {}. Newer deletions \
             and rule groups were taken from the bucket. Samples that only the newer directory had are missing.",
            date::format(TimestampMs(stored.written))
        );
        let advice =
            "If you still have the newer directory, start with that. Rule groups that were deleted since are back.";
        let problem = Problem::warning(ProblemName::DirectoryPutBack, "", description, advice);
        self.status.lock().put_back = Some(((self.clock)(), problem));
        Ok(())
    }

    /// Proposes the deletions of `stored` that are neither `in_force` nor recorded as forgotten, and returns them. That
    /// needs no versions, which an old directory may have passed before it reaches the bucket.
    pub(crate) async fn restore_deletions(
        &self,
        stored: &ClusterState,
        in_force: &BTreeSet<u64>,
    ) -> Result<Vec<Deletion>, StateError> {
        let mut absent = BTreeMap::<TenantId, Vec<Deletion>>::new();
        for deletion in stored.deletions.iter().filter_map(|stored| stored.deletion()) {
            if !in_force.contains(&deletion.id) {
                absent.entry(deletion.tenant.clone()).or_default().push(deletion);
            }
        }
        let mut restored = Vec::new();
        for (tenant, deletions) in absent {
            let past = self.blocks.bucket().past_deletions(&self.cluster, &tenant).await?;
            let past: BTreeSet<u64> = past.iter().filter_map(|stored| Some(stored.deletion()?.id)).collect();
            for deletion in deletions.into_iter().filter(|deletion| !past.contains(&deletion.id)) {
                self.propose(ClusterCommand::DeleteSeries(deletion.clone())).await?;
                restored.push(deletion);
            }
        }
        Ok(restored)
    }
}
