//! The rule groups of a ruler in a cluster. The ruler reports the groups of its rule files to the control plane, and
//! evaluates those that it is given.

use std::collections::{BTreeMap, HashSet};
use std::num::NonZeroU32;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{
    ClusterCommand, ClusterMap, Feature, MapVersion, NodeId, Replica, RuleGroupId, RuleGroupRecord, RuleGroups,
    RulerReport,
};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use membership::ClusterClock;
use model::TenantId;
use rules::{AlertChange, AlertStates, GroupDefinition, RuleKey, TimeNs};
use tenants::{TenancyPause, TenantsFile};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};
use tracing::{debug, warn};
use xxhash_rust::xxh3::Xxh3;

use crate::backlogs::SENDER_WAIT_MAX;
use crate::commits::{CommitOutcome, Commits, EvaluationCommit, Propose};
use crate::grid::{EvaluationGrid, GRID_KEY};
use crate::group_loop::{FAILOVER_MAX, MISSED_ALERTS_MAX};
use crate::recorders::Recorders;
use crate::runner::{AssignedGroup, GroupKey, Runner, key_of};
use crate::term::{ClusterStop, OwnershipTerm};

/// How often the ruler checks whether it still follows the control plane, and whether its clock is right.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout for reporting to the control plane that this ruler stops. Without the report, the groups move when its lease
/// ends.
const STOP_TIMEOUT: Duration = Duration::from_secs(3);

/// The control plane, as one ruler sees it at the moment.
pub trait ControlPlaneView: Send + Sync {
    /// Whether the ruler receives the decisions of the control plane. If it can only send, it must not get more groups.
    fn is_current(&self) -> bool;

    /// Whether the ruler had contact with the leader within less than two seconds, so that it is not cut off.
    fn has_leader_contact(&self) -> bool;

    /// The version of the map in the ruler's own Raft log. [`ClusterRuler::rule_groups`] is at least as new, but
    /// [`ClusterRuler::map`] can be newer, because it also comes from other nodes.
    fn applied_map_version(&self) -> MapVersion;

    /// A group with everything that its owner has committed. `None` on a non-voting node, whose copy is stale.
    fn committed_group(&self, group: RuleGroupId) -> Option<Arc<RuleGroupRecord>>;

    /// The rulers that deliver the alerts of a tenant to no Alertmanager.
    fn undelivered(&self) -> Vec<(NodeId, TenantId)>;

    /// Whether a ruler is cut off from ingesters or stores that another ruler reaches.
    fn stands_by(&self, ruler: &NodeId) -> bool;

    /// Whether the leader gets the heartbeats of a node, or another node reaches it. False without a leader.
    fn is_alive(&self, node: &NodeId) -> bool;
}

/// A ruler and its view of the cluster.
pub struct ClusterRuler {
    pub replica: Replica,
    /// Random for each start of the process.
    pub process: u64,
    pub map: watch::Receiver<Arc<ClusterMap>>,
    pub rule_groups: watch::Receiver<Arc<RuleGroups>>,
    pub control_plane: Arc<dyn ControlPlaneView>,
    /// Polls the scrapers of version 0.9.
    pub scrapers: Arc<dyn covering::CoveringTransport>,
    pub propose: Propose,
    pub clock: ClusterClock,
}

/// The groups of this ruler's rule files, some of which it evaluates.
pub struct ClusterGroups {
    pub(crate) ruler: ClusterRuler,
    commits: Commits,
    /// `None` until the rule files are loaded. Until then the ruler reports nothing, because the control plane deletes
    /// the state of a group that no ruler has.
    pub(crate) definitions: watch::Sender<Option<Arc<GroupDefinitions>>>,
}

pub(crate) struct GroupDefinitions {
    pub(crate) groups: BTreeMap<RuleGroupId, GroupDefinition>,
    keys: HashSet<GroupKey>,
    recorders: Arc<Recorders>,
    /// A hash of all definitions.
    digest: u64,
    /// The settings by which the groups were chosen.
    tenants: Arc<TenantsFile>,
}

impl ClusterGroups {
    /// Must be called within a Tokio runtime.
    pub fn new(ruler: ClusterRuler) -> ClusterGroups {
        let commits = Commits::start(ruler.replica.clone(), ruler.propose.clone());
        ClusterGroups { ruler, commits, definitions: watch::Sender::new(None) }
    }

    /// Replaces the groups of the rule files.
    pub fn define(&self, groups: Vec<GroupDefinition>, tenants: Arc<TenantsFile>) {
        let digest = digest(&groups);
        let recorders = Arc::new(Recorders::new(&groups));
        let keys = groups.iter().map(key_of).collect();
        let groups = groups.into_iter().map(|group| (id_of(&group), group)).collect();
        self.definitions.send_replace(Some(Arc::new(GroupDefinitions { groups, keys, recorders, digest, tenants })));
    }

    pub(crate) fn loaded_groups(&self, tenant: &TenantId) -> Option<NonZeroU32> {
        let defined = self.definitions.borrow().clone()?;
        NonZeroU32::new(u32::try_from(defined.keys.iter().filter(|key| key.0 == *tenant).count()).ok()?)
    }

    /// Evaluates what the control plane assigns, until `stopped` is true.
    pub async fn run(&self, runner: &Runner, stopped: watch::Receiver<bool>) {
        tokio::select! {
            () = self.follow_assignments(runner, stopped) => {}
            // Cancel-safe because it only reads.
            never = runner.shared.poll_scrapers_of_0_9(self.ruler.map.clone(), &*self.ruler.scrapers) => match never {}
        }
    }

    async fn follow_assignments(&self, runner: &Runner, mut stopped: watch::Receiver<bool>) {
        let mut definitions = self.definitions.subscribe();
        let mut map = self.ruler.map.clone();
        let mut rule_groups = self.ruler.rule_groups.clone();
        // The assignment that the runner was last given. Several things can change at once, so the cause of a wake-up
        // says nothing.
        let mut assigned: Option<(Arc<GroupDefinitions>, (u64, bool))> = None;
        let mut connected_at = runner.now();
        // The version of the last map in which this ruler was not up.
        let mut last_down_version = MapVersion::default();
        runner.shared.control_plane.get_or_init(|| Arc::clone(&self.ruler.control_plane));
        while !*stopped.borrow() {
            let defined = definitions.borrow_and_update().clone();
            // Read before `groups`, so that those are at least as new.
            let applied_map_version = self.ruler.control_plane.applied_map_version();
            let groups = rule_groups.borrow_and_update().clone();
            let observed = map.borrow_and_update().clone();
            let is_current = self.ruler.control_plane.is_current();
            if !is_current {
                connected_at = runner.now();
            }
            // The groups of a failed node start after this, so that their first evaluation finds a gap.
            runner.shared.observe_scrapers(&observed, is_current);
            let is_paused =
                defined.as_ref().is_some_and(|defined| defined.tenants.pause == Some(TenancyPause::FileMissing));
            if is_paused {
                assigned = None;
                self.give_up_groups(runner, &groups).await;
            }
            let newest = self.ruler.map.borrow().clone();
            let is_listed_up = newest.is_node_up(&self.ruler.replica.node);
            if !is_listed_up {
                last_down_version = newest.version();
            }
            // Until the Raft log has this ruler's failure, `groups` shows the terms that the failure has ended.
            let is_up = is_listed_up && applied_map_version >= last_down_version;
            // A ruler takes no group before it knows whether its clock is right.
            let is_ready = !is_paused && self.ruler.clock.is_compared();
            if let Some(defined) = defined.filter(|defined| is_ready && !self.lacks_tenants(defined)) {
                let state = (groups.version(), is_up);
                let is_same = |(old, old_state): &(_, (u64, bool))| Arc::ptr_eq(old, &defined) && *old_state == state;
                if !assigned.as_ref().is_some_and(is_same) {
                    runner.shared.set_recorders(Arc::clone(&defined.recorders));
                    let mut own = self.assigned(runner, &defined, &groups, connected_at);
                    // An all-in-one node that is cut off from the leader gets the map from others. It must not continue
                    // beside the next owner: it is slower, skips other evaluations, and gives alerts a second start.
                    own.retain(|own| is_up || self.other_rulers(own.term.group, &groups).next().is_none());
                    runner.assign(own, |key| defined.keys.contains(key));
                    assigned = Some((Arc::clone(&defined), state));
                }
                let is_leaving = !is_current || self.yields_to_better_ruler(&defined, &groups);
                let report = RulerReport { is_leaving, ..self.report(&defined) };
                if groups.report_of(&self.ruler.replica.node) != Some(&report) {
                    self.send(report).await;
                }
            }
            tokio::select! {
                // Cancel-safe because all branches only wait.
                biased;
                _ = stopped.wait_for(|stopped| *stopped) => {}
                Ok(()) = definitions.changed() => {}
                Ok(()) = rule_groups.changed() => {}
                Ok(()) = map.changed() => {}
                () = sleep(CHECK_INTERVAL) => {}
            }
        }
    }

    /// Whether the groups were chosen before this process knew that tenants are on. A report of them would delete the
    /// alerts of the tenants' groups.
    fn lacks_tenants(&self, defined: &GroupDefinitions) -> bool {
        self.ruler.map.borrow().features().contains(Feature::Tenants) && defined.tenants.is_behind(true)
    }

    /// Evaluates nothing. The groups of the last report stay in it, so that their alerts are kept.
    async fn give_up_groups(&self, runner: &Runner, groups: &RuleGroups) {
        runner.assign(Vec::new(), |_| true);
        if let Some(last) = groups.report_of(&self.ruler.replica.node).filter(|last| !last.is_leaving) {
            self.send(RulerReport { is_leaving: true, ..last.clone() }).await;
        }
    }

    /// Whether this ruler is cut off or its clock is wrong, and each of its groups can go to a ruler that does better.
    /// Otherwise the ruler continues, by the time of the cluster. So a wrong clock is less serious than being cut off.
    fn yields_to_better_ruler(&self, defined: &GroupDefinitions, groups: &RuleGroups) -> bool {
        let ClusterRuler { replica, clock, control_plane, .. } = &self.ruler;
        let is_cut_off = control_plane.stands_by(&replica.node);
        if !is_cut_off && clock.offset().is_none() {
            return false;
        }
        let is_better = |ruler: &NodeId| !control_plane.stands_by(ruler) && (is_cut_off || !clock.is_wrong(ruler));
        defined.groups.keys().all(|group| self.other_rulers(*group, groups).any(is_better))
    }

    /// The other rulers to which the control plane can give a group.
    fn other_rulers<'a>(&'a self, group: RuleGroupId, groups: &'a RuleGroups) -> impl Iterator<Item = &'a NodeId> {
        let able = groups.reports().filter(move |(ruler, report)| {
            let has_group = report.groups.binary_search(&group).is_ok();
            **ruler != self.ruler.replica.node
                && has_group
                && !report.is_leaving
                && self.ruler.map.borrow().is_node_up(ruler)
        });
        able.map(|(ruler, _)| ruler)
    }

    /// Commits the alerts of a single process to their groups, whichever ruler owns them. Returns false if that has to be
    /// repeated. The owners' own commits have no effect afterwards, until [`ClusterCommand::RecordTakeover`] starts new
    /// terms.
    pub(crate) async fn inherit(&self, states: &AlertStates, alive_at: TimeNs, now: TimeNs) -> bool {
        let defined = self.definitions.borrow().clone();
        let Some(defined) = defined.filter(|defined| defined.tenants.pause.is_none() && !self.lacks_tenants(defined))
        else {
            return false;
        };
        let mut by_rule: BTreeMap<RuleKey, Vec<AlertChange>> = BTreeMap::new();
        for change in states.changes() {
            by_rule.entry(change.rule).or_default().push(change);
        }
        // The time is above the sequence number of any owner, and of an earlier attempt.
        let commits =
            Commits::start_after(now.0.unsigned_abs(), self.ruler.replica.clone(), self.ruler.propose.clone());
        // Evaluations that were made up would find no scrapes, and raise alerts about that. After a long stop, the
        // owners need to know how long it was.
        let at = if now.is_past(alive_at, MISSED_ALERTS_MAX) { alive_at.0 } else { now.0 };
        let groups = self.ruler.rule_groups.borrow().clone();
        let committing = FuturesUnordered::new();
        for (id, definition) in &defined.groups {
            let Some(group) = groups.group(*id) else { return false };
            let changes = definition.stored_keys().filter_map(|key| by_rule.remove(&key)).flatten().collect();
            let tenant = definition.tenant.clone();
            committing.push(commits.commit(EvaluationCommit {
                tenant,
                group: *id,
                term: group.term,
                at,
                before: at,
                changes,
            }));
        }
        committing.all(async |outcome| outcome == CommitOutcome::Yes).await
    }

    /// Gives the groups to other rulers, after the runner has stopped.
    pub async fn hand_over(&self) {
        self.commits.flush().await;
        let defined = self.definitions.borrow().clone();
        if let Some(defined) = defined.filter(|defined| !self.lacks_tenants(defined)) {
            let report = RulerReport { is_leaving: true, ..self.report(&defined) };
            // Cancel-safe because the control plane can commit the report or not.
            drop(timeout(STOP_TIMEOUT, self.send(report)).await);
        }
    }

    async fn send(&self, report: RulerReport) {
        let command = ClusterCommand::ReportRuleGroups { ruler: self.ruler.replica.clone(), report };
        if let Err(error) = (self.ruler.propose)(command).await {
            debug!(?error, "the control plane does not know the rule groups of this ruler yet");
        }
    }

    fn report(&self, defined: &GroupDefinitions) -> RulerReport {
        let groups = defined.groups.keys().copied().collect();
        RulerReport { process: self.ruler.process, is_leaving: false, digest: defined.digest, groups }
    }

    /// `connected_at` is when this ruler has started, or was last without a leader.
    fn assigned(
        &self,
        runner: &Runner,
        defined: &GroupDefinitions,
        groups: &RuleGroups,
        connected_at: TimeNs,
    ) -> Vec<AssignedGroup> {
        let ClusterRuler { replica, process, map, .. } = &self.ruler;
        let is_equal_node = map.borrow().node(&replica.node).is_some_and(cluster::Node::is_all_in_one);
        let own = defined.groups.iter().filter_map(|(id, definition)| {
            let group = groups.group(*id)?;
            (group.owner == replica.node && group.process == *process).then_some((*id, definition, group))
        });
        let assigned = own.map(|(id, definition, group)| {
            let number = group.term;
            let evaluated_at = group.evaluated_at;
            let commits = self.commits.clone();
            let states = states_of(&group.alerts);
            let mut deletions = states.deletions(definition);
            deletions.retain(|change| change.rule != GRID_KEY);
            let grid = EvaluationGrid::from_committed(group);
            let due = TimeNs(evaluated_at) + definition.interval + runner.shared.evaluation_lag(definition);
            let due_at = OwnershipTerm::last_wait(&states).map_or(due, |waited_at| waited_at.max(due));
            let has_jobs = runner.shared.has_scrape_jobs.load(Ordering::Relaxed);
            let after_stop = if !is_equal_node {
                runner.shared.started_at.is_past(due_at, FAILOVER_MAX).then_some(ClusterStop::OfRulers)
            } else if connected_at.is_past(due_at, if has_jobs { FAILOVER_MAX } else { SENDER_WAIT_MAX }) {
                Some(ClusterStop::OfAllRoles)
            } else {
                connected_at.is_past(due_at, FAILOVER_MAX).then_some(ClusterStop::Retried)
            };
            let term = OwnershipTerm {
                tenant: definition.tenant.clone(),
                group: id,
                number,
                commits,
                evaluated_at,
                takes_over: true,
                due_at,
                after_stop,
                uncommitted: deletions,
                grid,
            };
            AssignedGroup { definition: definition.clone(), term, states }
        });
        assigned.collect()
    }
}

/// Decodes entries of [`RuleGroupRecord::alerts`].
pub(crate) fn states_of<'a>(entries: impl IntoIterator<Item = (&'a Vec<u8>, &'a Vec<u8>)>) -> AlertStates {
    let mut states = AlertStates::default();
    for (key, state) in entries {
        match AlertChange::from_entry(key, state) {
            Ok(change) => states.apply(change),
            Err(_) => warn!("the state of an alert cannot be read; the alert begins anew"),
        }
    }
    states
}

pub(crate) fn id_of(group: &GroupDefinition) -> RuleGroupId {
    RuleGroupId(group.id())
}

/// A hash of everything that rule files define. Equal files have equal hashes on all rulers.
fn digest(groups: &[GroupDefinition]) -> u64 {
    let mut hash = Xxh3::new();
    let mut add = |text: &str| {
        hash.update(&text.len().to_le_bytes());
        hash.update(text.as_bytes());
    };
    for group in groups {
        if !group.tenant.is_anonymous() {
            add(group.tenant.as_str());
        }
        add(&group.file);
        add(&group.name);
        add(&format!("{:?}", (group.interval, group.query_offset, group.limit, group.rules.len())));
        // Other groups have the same digest in every version.
        if group.is_federated() || group.is_aligned {
            let sources = Vec::from_iter(group.source_tenants.iter().map(TenantId::as_str));
            add(&format!("{:?}", (sources, group.is_aligned)));
        }
        for rule in &group.rules {
            let alerting = rule.alerting().map(|a| (a.for_duration, a.keep_firing_for, &a.annotations));
            add(&rule.name);
            add(&rule.query);
            add(&format!("{:?}", (&rule.labels, alerting)));
        }
    }
    hash.digest()
}
