//! A ruler's ownership of a group, and the commits that confirm it.

use std::collections::BTreeMap;

use cluster::{RuleGroupId, RuleGroupRecord};
use model::{Labels, TenantId};
use rules::{Alert, AlertChange, AlertState, AlertStates, RuleKey, TimeNs};

use crate::commits::{CommitOutcome, Commits, EvaluationCommit};
use crate::grid::EvaluationGrid;

/// Another ruler evaluates the group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Superseded;

/// Why no ruler has evaluated a group for longer than a failover takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ClusterStop {
    /// All-in-one nodes without scrape jobs had no majority for under a minute. Senders repeat their writes, so nothing is lost.
    Retried,
    /// All rulers were down, and in a power failure the other nodes, too.
    OfRulers,
    /// All-in-one nodes had no majority, and stored nothing. The missed evaluations are not made up: they would find healthy
    /// targets absent.
    OfAllRoles,
}

/// The time of a wait is stored as an alert of a rule that no group has. The next owner deletes it.
const WAIT_KEY: RuleKey = RuleKey(u128::from_le_bytes(*b"evaluation waits"));

/// This ruler's ownership of a group, which lasts until the cluster assigns the group to another ruler.
pub(crate) struct OwnershipTerm {
    pub(crate) tenant: TenantId,
    pub(crate) group: RuleGroupId,
    pub(crate) number: u64,
    pub(crate) commits: Commits,
    /// Time of the last evaluation, in nanoseconds.
    pub(crate) evaluated_at: i64,
    /// Whether another process or term has done that evaluation.
    pub(crate) takes_over: bool,
    /// When the next evaluation was due, or the previous owner last waited for its samples.
    pub(crate) due_at: TimeNs,
    /// `None` if the group was taken over in time.
    pub(crate) after_stop: Option<ClusterStop>,
    /// Changes since the last commit. At first, they delete the alerts of rules that the group no longer has.
    pub(crate) uncommitted: Vec<AlertChange>,
    pub(crate) grid: EvaluationGrid,
}

impl OwnershipTerm {
    /// The time of the last evaluation, if the term takes the group over.
    pub(crate) fn last_of_previous_owner(&self) -> Option<TimeNs> {
        (self.takes_over && self.evaluated_at != RuleGroupRecord::NEVER).then_some(TimeNs(self.evaluated_at))
    }

    /// Checks that this ruler still evaluates the group. If the group was never evaluated, commits that it counts as
    /// evaluated at `start`. So the next owner makes up the first evaluation, if this ruler fails before.
    pub(crate) async fn confirm(&mut self, start: TimeNs) -> CommitOutcome {
        if self.evaluated_at == RuleGroupRecord::NEVER {
            self.evaluated_at = start.0;
        }
        self.send(self.evaluated_at, Vec::new()).await
    }

    /// Commits that the next evaluation still waits. So a next owner does not conclude that no ruler was running.
    pub(crate) async fn commit_wait(&mut self, now: TimeNs) -> CommitOutcome {
        let alert = Alert { state: AlertState::Inactive, ..Alert::new(Labels::empty(), BTreeMap::new(), 0.0, now) };
        self.uncommitted.push(AlertChange { rule: WAIT_KEY, labels: Labels::empty(), alert: Some(alert) });
        self.commit(None).await
    }

    /// What [`OwnershipTerm::commit_wait`] has committed last.
    pub(crate) fn last_wait(states: &AlertStates) -> Option<TimeNs> {
        Some(states.for_rule(WAIT_KEY)?.values().next()?.active_at)
    }

    /// Commits the evaluation at `at`. With `None`, only its changes are committed, and the next owner repeats it.
    pub(crate) async fn commit(&mut self, at: Option<TimeNs>) -> CommitOutcome {
        let changes = std::mem::take(&mut self.uncommitted);
        self.send(at.map_or(self.evaluated_at, |at| at.0), changes).await
    }

    async fn send(&mut self, at: i64, changes: Vec<AlertChange>) -> CommitOutcome {
        let before = std::mem::replace(&mut self.evaluated_at, at);
        let tenant = self.tenant.clone();
        self.commits
            .commit(EvaluationCommit { tenant, group: self.group, term: self.number, at, before, changes })
            .await
    }
}
