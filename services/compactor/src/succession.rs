//! What a cluster does about lost clusters in its bucket. It warns about their last hours and names the command that
//! adopts them. After that command, it takes over their deletions and stored rule groups.

use bucket::{Adoption, ClusterObjects, ClusterState, Clusters};
use cluster::{ClusterCommand, Hole};
use health::{Advice, Problem, ProblemName};
use model::{DurationMs, TimeRange, TimestampMs, date};
use storage::chain;
use tracing::info;

use crate::StateKeeper;
use crate::state::StateError;

/// How far before its start a cluster that has closed no range may have had samples, with the default window.
const ACCEPTED_AGE: DurationMs = DurationMs::hours(3);

const NOT_ADOPTED: ProblemName = ProblemName::ClusterNotAdopted;

impl StateKeeper {
    /// Handles the other clusters of the bucket. Returns whether this cluster has taken over the blocks of one.
    pub(crate) async fn follow_others(&mut self, now: TimestampMs) -> Result<bool, StateError> {
        let own = self.cluster.clone();
        let clusters = self.blocks.bucket().clusters(&self.blocks.metas()).await?;
        let Some(since) = clusters.get(&own).and_then(|own| Some(own.state.as_ref()?.since)) else { return Ok(false) };
        let mut problems = Vec::new();
        let mut has_adopted = false;
        for (other, objects) in clusters.iter().filter(|(other, _)| *other != own) {
            let since = successor_since(&clusters, &own, objects).map_or(since, |earlier| earlier.min(since));
            let mut taken = Ok(());
            let is_lost = match (&objects.adoption, &objects.state) {
                (Some(_), _) if clusters.successor(other) != own => false,
                (Some(before), state) => {
                    let mut adoption = before.clone();
                    taken = self.take_over(other, state.as_ref(), &mut adoption).await;
                    has_adopted |= adoption.has_deletions != before.has_deletions;
                    true
                }
                (None, _) if !self.needs_adoption => false,
                (None, Some(state)) if state.is_fresh(now) => false,
                (None, state) => {
                    problems.push(not_adopted(other, &own, state.as_ref()));
                    // A cluster that has run beside this one may only lack its compactor.
                    state.as_ref().is_some_and(|state| state.written <= since)
                }
            };
            if is_lost && !self.recorded.contains(other) {
                taken = taken.and(self.record_lost_hours(other, objects, since).await);
            }
            if let Err(e) = taken {
                let description = format!("The state of the lost cluster {other} is not taken over: {}.", chain(&e));
                problems.push(Problem::warning(
                    NOT_ADOPTED,
                    other,
                    description,
                    "Fix the error. The compactor retries every minute.",
                ));
            }
        }
        self.status.lock().of_others = problems;
        Ok(has_adopted)
    }

    /// Takes over a lost cluster. Records each finished step in `adoption` and in the bucket.
    async fn take_over(
        &self,
        lost: &str,
        state: Option<&ClusterState>,
        adoption: &mut Adoption,
    ) -> Result<(), StateError> {
        let bucket = self.blocks.bucket();
        if !adoption.has_deletions {
            for stored in state.iter().flat_map(|state| &state.deletions) {
                self.propose(ClusterCommand::DeleteSeries(stored.deletion().ok_or(StateError::Invalid("deletion"))?))
                    .await?;
            }
            adoption.has_deletions = true;
            bucket.set_adoption(lost, adoption).await?;
            info!(lost, "this cluster has the deletions and blocks of a lost one");
        }
        if !adoption.has_rule_groups {
            self.add_rule_groups(state.map_or(&[], |state| &state.rule_groups)).await?;
            adoption.has_rule_groups = true;
            bucket.set_adoption(lost, adoption).await?;
            info!(lost, "this cluster has the stored rule groups of a lost one");
        }
        Ok(())
    }

    /// Makes query results warn about the time that a lost cluster had not written to the bucket, and about its own
    /// losses. `since` is the start of this cluster.
    pub(crate) async fn record_lost_hours(
        &mut self,
        lost: &str,
        objects: &ClusterObjects,
        since: i64,
    ) -> Result<(), StateError> {
        let state = objects.state.as_ref();
        let groups = state.map_or_else(|| objects.groups.iter().copied().collect(), |state| state.groups.clone());
        let mut ends = Vec::new();
        for group in groups {
            let closed = self.blocks.bucket().closed_until(lost, group).await?;
            ends.extend(closed.or(state.map(|state| TimestampMs(state.since) - ACCEPTED_AGE)));
        }
        let mut holes = state.map(|state| state.holes.clone()).unwrap_or_default();
        if let Some(TimestampMs(mint)) = ends.into_iter().min() {
            let maxt = match (state, &objects.adoption) {
                (Some(state), _) => since.max((TimestampMs(state.written) + ClusterState::INTERVAL).0),
                (None, Some(adoption)) if since <= mint => adoption.time,
                (None, _) => since,
            };
            holes.push((mint, maxt));
        }
        let map = self.map.borrow().clone();
        // A new cluster gets its groups in a moment.
        let Some(group) = map.groups().first().map(cluster::Group::id) else { return Ok(()) };
        for (mint, maxt) in holes.into_iter().filter(|(mint, maxt)| mint < maxt) {
            let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
            if !map.holes().for_group(group).iter().any(|hole| hole.mint <= range.mint && range.maxt <= hole.maxt) {
                self.propose(ClusterCommand::RecordHole(Hole { group, range })).await?;
            }
        }
        self.recorded.insert(lost.to_owned());
        Ok(())
    }
}

/// When the first of the predecessors of `own` began that has outlived `lost`. Nothing of `lost` is missing from then on.
fn successor_since(clusters: &Clusters, own: &str, lost: &ClusterObjects) -> Option<i64> {
    let ended = lost.state.as_ref().map(|state| state.written);
    let predecessors = clusters.iter().filter(|(cluster, _)| clusters.successor(cluster) == own);
    let states = predecessors.filter_map(|(_, objects)| objects.state.as_ref());
    states.filter(|state| Some(state.written) > ended).map(|state| state.since).min()
}

fn not_adopted(other: &str, own: &str, state: Option<&ClusterState>) -> Problem {
    let advice = Advice::from("If it is permanently lost, run ")
        .command(format!("narthex tool adopt --from-cluster={other} --cluster={own} --objstore.config-file=FILE"))
        .then(". This cluster's retention then applies to its blocks.");
    let Some(state) = state else {
        let description =
            format!("The bucket has data of the cluster {other}, which this one neither compacts nor expires.");
        return Problem::info(NOT_ADOPTED, other, description, advice);
    };
    let description = format!(
        "The cluster {other} has not written to the bucket since {}. Compaction and retention skip its blocks, and \
         its {} stored rule groups are not evaluated.",
        date::format(TimestampMs(state.written)),
        state.rule_groups.len()
    );
    Problem::warning(NOT_ADOPTED, other, description, advice)
}
