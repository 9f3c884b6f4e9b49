//! Keeps the state of the cluster in the bucket: its deletions and stored rule groups.
//!
//! This runs beside the rounds of the compactor, because a merge may take longer than the state stays fresh.

use std::collections::BTreeSet;
use std::sync::Arc;

use bucket::{Blocks, ClusterState, StateVersions, StoredDeletion, StoredRuleGroup};
use cluster::{ClusterCommand, ClusterMap, NewRuleGroup};
use futures::future::BoxFuture;
use health::{Problem, ProblemName};
use model::{Clock, DurationMs, TimestampMs, date};
use parking_lot::Mutex;
use storage::chain;
use tokio::sync::{Notify, watch};
use tokio::time::Instant;
use tracing::warn;

/// Retry interval until the first write succeeds. Until then, a data directory that was restored from an old copy shows
/// deleted samples.
const FIRST_RETRY_INTERVAL: DurationMs = DurationMs::secs(5);
/// How long a data directory that was restored from an old copy is reported as a problem.
const PUT_BACK_LISTED: DurationMs = DurationMs::hours(24);

/// Why the control plane has not responded, or has rejected a command.
pub type ControlPlaneError = Box<dyn std::error::Error + Send + Sync>;

/// What a [`StateKeeper`] needs from the control plane.
pub trait CompactorControlPlane: Send + Sync + 'static {
    /// All stored rule groups; `None` if the control plane never had one. Fails unless they and the cluster map of this
    /// process are current.
    fn rule_groups(&self) -> BoxFuture<'_, Result<Option<Vec<NewRuleGroup>>, ControlPlaneError>>;
    /// The versions that the control plane has committed so far.
    fn versions(&self) -> BoxFuture<'_, Result<StateVersions, ControlPlaneError>>;
    fn propose(&self, command: ClusterCommand) -> BoxFuture<'_, Result<(), ControlPlaneError>>;
}

/// Writes the state of its cluster, and takes over that of lost clusters.
pub struct StateKeeper {
    pub(crate) blocks: Arc<Blocks>,
    pub(crate) cluster: String,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    pub(crate) control_plane: Box<dyn CompactorControlPlane>,
    /// The wall clock, which other clusters compare with theirs.
    pub(crate) clock: Clock,
    /// Lost clusters whose lost hours are in the cluster map.
    pub(crate) recorded: BTreeSet<String>,
    /// Whether the blocks of a lost cluster expire only after its adoption.
    pub(crate) needs_adoption: bool,
    /// Whether new rulers still lack some of the rule groups in the bucket.
    is_restoring: bool,
    /// The versions of the last complete write of this process.
    pub(crate) written: Option<StateVersions>,
    /// The versions of a control plane that was restored from an old copy, until it has caught up.
    pub(crate) behind: Option<StateVersions>,
    first_write: Arc<Notify>,
    pub(crate) status: Arc<Mutex<StateStatus>>,
}

pub(crate) struct StateStatus {
    /// Time of the last complete write, or of startup.
    current_at: TimestampMs,
    /// `current_at` on the monotonic clock, which excludes the time in which the host was suspended.
    current_instant: Instant,
    error: Option<String>,
    pub(crate) of_others: Vec<Problem>,
    /// The problem of a restored data directory, with the time at which it was found.
    pub(crate) put_back: Option<(TimestampMs, Problem)>,
}

/// Why the state is not current.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StateError {
    #[error(transparent)]
    Bucket(#[from] bucket::Error),
    #[error(transparent)]
    ControlPlane(ControlPlaneError),
    #[error("its state has an invalid {0}")]
    Invalid(&'static str),
}

impl StateKeeper {
    /// `blocks` are those of the compactor.
    pub fn new(
        blocks: Arc<Blocks>,
        cluster: String,
        map: watch::Receiver<Arc<ClusterMap>>,
        control_plane: Box<dyn CompactorControlPlane>,
        clock: Clock,
    ) -> StateKeeper {
        let status = Arc::new(Mutex::new(StateStatus {
            current_at: clock(),
            current_instant: Instant::now(),
            error: None,
            of_others: Vec::new(),
            put_back: None,
        }));
        StateKeeper {
            blocks,
            cluster,
            map,
            control_plane,
            clock,
            recorded: BTreeSet::new(),
            needs_adoption: true,
            is_restoring: false,
            written: None,
            behind: None,
            first_write: Arc::default(),
            status,
        }
    }

    /// In the default bucket of `narthex all`, the blocks of earlier data directories expire without an adoption. So
    /// the keeper does not request one.
    #[must_use]
    pub fn in_default_bucket(self) -> StateKeeper {
        StateKeeper { needs_adoption: false, ..self }
    }

    /// Notifies `first_write` when a round has tried to write the state.
    #[must_use]
    pub fn notifying(self, first_write: Arc<Notify>) -> StateKeeper {
        StateKeeper { first_write, ..self }
    }

    /// Reports an outdated state, and clusters that seem lost, as problems.
    pub fn report_to(&self, health: &health::ProblemRegistry) {
        let status = self.status.clone();
        let clock = self.clock.clone();
        health.add_source(move || status.lock().problems(clock()));
    }

    /// Runs until `stopped` is true.
    pub async fn run(mut self, wake_compactor: Arc<Notify>, mut stopped: watch::Receiver<bool>) {
        let rounds = async {
            let mut map = self.map.clone();
            loop {
                let written = deletion_ids(&map.borrow());
                let had_groups = !map.borrow().groups().is_empty();
                if self.run_round().await {
                    wake_compactor.notify_one();
                }
                // A deletion is written at once. The first group gets the holes of earlier clusters.
                let changed = map.wait_for(|map| deletion_ids(map) != written || map.groups().is_empty() == had_groups);
                let interval = if self.written.is_some() { ClusterState::INTERVAL } else { FIRST_RETRY_INTERVAL };
                if let Ok(Err(_closed)) = tokio::time::timeout(interval.to_std(), changed).await {
                    return;
                }
            }
        };
        tokio::select! {
            // Cancel-safe because each write replaces a whole object, and each command can be repeated.
            () = rounds => {}
            _ = stopped.wait_for(|stopped| *stopped) => {}
        }
    }

    /// Runs one round. Returns whether the cluster has taken over the blocks of another one.
    pub(crate) async fn run_round(&mut self) -> bool {
        let now = (self.clock)();
        // If the bucket fails, the write reports it.
        let is_alone =
            matches!(self.blocks.bucket().has_other_clusters(&self.cluster, &self.blocks.metas()).await, Ok(false));
        let error = match self.write_state(now, is_alone).await {
            // The move is reported as a separate problem, and the default bucket needs no state.
            Err(StateError::Bucket(bucket::Error::Moving)) => {
                self.status.lock().set_current(now);
                return false;
            }
            written => written.err().map(|e| chain(&e)),
        };
        self.first_write.notify_one();
        let was_failing = {
            let mut status = self.status.lock();
            if error.is_none() {
                status.set_current(now);
            }
            std::mem::replace(&mut status.error, error.clone()).is_some()
        };
        if let (Some(error), false) = (&error, was_failing) {
            warn!(error, "update the state of the cluster in the bucket failed, and is tried again");
        }
        if is_alone {
            self.status.lock().of_others.clear();
            return false;
        }
        match self.follow_others(now).await {
            Ok(has_adopted) => has_adopted,
            Err(e) => {
                if error.is_none() {
                    warn!(error = chain(&e), "look for other clusters in the bucket failed, and is tried again");
                }
                false
            }
        }
    }

    /// Writes the state, even if the control plane is unavailable, because the cluster is still running. In that case
    /// the write keeps everything that another compactor has written.
    ///
    /// An unchanged state is confirmed instead of written only if the cluster `is_alone` in the bucket: a cluster of
    /// version 0.5 would consider it lost.
    async fn write_state(&mut self, now: TimestampMs, is_alone: bool) -> Result<(), StateError> {
        let bucket = self.blocks.bucket().clone();
        bucket.check_binding().await?;
        let stored = match bucket.stored_state(&self.cluster).await {
            Err(bucket::Error::Json { .. }) => None,
            read => read?,
        };
        let mut state = stored.clone().unwrap_or_else(|| ClusterState { since: now.0, ..ClusterState::default() });
        let followed = self.follow_control_plane(&mut state).await;
        let map = self.map.borrow().clone();
        state.cluster.clone_from(&self.cluster);
        if self.behind.is_some() {
            // The next attempt needs the state as it is.
            return followed;
        }
        state.compact_formats = true;
        state.groups = map.groups_in_use().map(|group| group.id().0).collect();
        state.holes = map.holes().iter().map(|hole| (hole.range.mint.0, hole.range.maxt.0)).collect();
        let known: BTreeSet<String> = state.deletions.iter().map(|stored| stored.id.clone()).collect();
        state.deletions.extend(map.deletions().map(StoredDeletion::new).filter(|stored| !known.contains(&stored.id)));
        // A lifecycle rule could archive an old file, which could then not be read.
        let is_young = (self.clock)() - TimestampMs(state.written) < DurationMs::hours(12);
        if is_alone && is_young && stored.as_ref() == Some(&state) {
            bucket.confirm_state(&state, (self.clock)()).await?;
        } else {
            state.written = (self.clock)().0;
            bucket.set_state(&state).await?;
        }
        followed.map(|()| self.written = Some(state.versions))
    }

    /// Gives the control plane what only `state` has. Then replaces deletions and rule groups of `state` with its own.
    async fn follow_control_plane(&mut self, state: &mut ClusterState) -> Result<(), StateError> {
        let versions = self.catch_up(state).await?;
        // Rule groups can take 20 MiB, so they are fetched only after a change.
        let is_unchanged = versions.rules > 0 && state.versions == versions && self.written == Some(versions);
        let groups = if is_unchanged { None } else { Some(self.current_rule_groups(&state.rule_groups).await?) };
        let map = self.map.borrow().clone();
        let restored = self.restore_deletions(state, &deletion_ids(&map).into_iter().collect()).await?;
        // Nodes that join raise the version of an old map. A state without versions may have forgotten deletions.
        if !restored.is_empty() && state.versions != StateVersions::default() {
            self.report_put_back(state).await?;
        }
        state.deletions = map.deletions().chain(&restored).map(StoredDeletion::new).collect();
        if let Some(groups) = groups {
            state.rule_groups = groups.into_iter().map(StoredRuleGroup::new).collect();
        }
        state.versions = versions;
        Ok(())
    }

    /// Returns the current rule groups. Rulers that have all lost their disks get the map from other nodes, but rule
    /// groups only from `stored`.
    async fn current_rule_groups(&mut self, stored: &[StoredRuleGroup]) -> Result<Vec<NewRuleGroup>, StateError> {
        let mut groups = self.control_plane.rule_groups().await.map_err(StateError::ControlPlane)?;
        self.is_restoring |= groups.is_none() && !stored.is_empty();
        if self.is_restoring {
            self.add_rule_groups(stored).await?;
            self.is_restoring = false;
            groups = self.control_plane.rule_groups().await.map_err(StateError::ControlPlane)?;
        }
        Ok(groups.unwrap_or_default())
    }

    /// Adds rule groups to the control plane. Replaces no group that exists.
    pub(crate) async fn add_rule_groups(&self, groups: &[StoredRuleGroup]) -> Result<(), StateError> {
        let existing = self.control_plane.rule_groups().await.map_err(StateError::ControlPlane)?;
        let mut added = Ok(());
        for stored in groups {
            let group = stored.group().ok_or(StateError::Invalid("rule group"))?;
            let key = (&group.tenant, &group.namespace, &group.name);
            if !existing.iter().flatten().any(|own| (&own.tenant, &own.namespace, &own.name) == key) {
                // A rejected group does not keep the others out.
                added = added.and(self.restore_rule_group(group).await);
            }
        }
        added
    }

    pub(crate) async fn restore_rule_group(&self, group: NewRuleGroup) -> Result<(), StateError> {
        let features = self.map.borrow().features();
        self.propose(ClusterCommand::SetRuleGroup(group.restored(features))).await
    }

    pub(crate) async fn propose(&self, command: ClusterCommand) -> Result<(), StateError> {
        self.control_plane.propose(command).await.map_err(StateError::ControlPlane)
    }
}

impl StateStatus {
    fn set_current(&mut self, now: TimestampMs) {
        self.current_at = now;
        self.current_instant = Instant::now();
    }

    pub(crate) fn problems(&self, now: TimestampMs) -> Vec<Problem> {
        let mut problems = self.of_others.clone();
        if let Some((_, problem)) = self.put_back.as_ref().filter(|(found, _)| now < *found + PUT_BACK_LISTED) {
            problems.push(problem.clone());
        }
        let is_failing = self.error.is_some() || self.current_instant.elapsed() >= ClusterState::FRESH_FOR.to_std();
        if is_failing && self.current_at + ClusterState::FRESH_FOR <= now {
            let since = date::format(self.current_at);
            let error = self.error.as_deref().unwrap_or("no response");
            let description = format!(
                "The bucket's copy of deletions and stored rule groups was not updated since {since}: {error}."
            );
            let advice = "Check that this process may write to the bucket, and that it reaches the rulers.";
            problems.push(Problem::warning(ProblemName::BucketStateOutdated, "", description, advice));
        }
        problems
    }
}

fn deletion_ids(map: &ClusterMap) -> Vec<u64> {
    map.deletions().map(|deletion| deletion.id).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_sleep_of_the_machine_makes_no_state_outdated_and_a_hanging_write_does() {
        let current_at = TimestampMs(0);
        let status = StateStatus {
            current_at,
            current_instant: Instant::now(),
            error: None,
            of_others: Vec::new(),
            put_back: None,
        };
        let woken = current_at + DurationMs::hours(9);
        assert!(status.problems(woken).is_empty());
        tokio::time::advance(ClusterState::FRESH_FOR.to_std()).await;
        assert_eq!(status.problems(woken)[0].name, "NarthexBucketStateOutdated");
    }
}
