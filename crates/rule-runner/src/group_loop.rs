//! The task of a rule group. `schedule.rs` decides when the group is evaluated, `evaluation.rs` runs its rules, and
//! `writes.rs` stores their results.

mod evaluation;
mod restore;
mod schedule;
mod shares;
mod small_rules;
mod writes;

use std::sync::Arc;

use cluster::RuleGroupRecord;
use evaluator::SharedReads;
use model::{DurationMs, TenantId};
use parking_lot::Mutex;
use process::task;
use rules::{GroupStatus, RuleGroupState, RuleWrite, SharedSelector, TimeNs};
use template::ExternalUrl;
use tokio::sync::watch;

use crate::Storage;
use crate::blind::BlindGroup;
use crate::diagnoses::GroupDiagnoses;
use crate::empty_selectors::EmptySelectorSeries;
use crate::grant_alert::GrantAlert;
use crate::grid::EvaluationGrid;
use crate::holds::{GroupGaps, GroupHolds};
use crate::keep_firing::KeepFiring;
use crate::metrics::GroupMetrics;
use crate::pace::Pace;
use crate::runner::RunnerShared;
use crate::storage::keep_usage_recorded;
use crate::term::{OwnershipTerm, Superseded};
use crate::waiting::{self, EvaluationWait, RecorderWait, Stopped};

/// After evaluating for longer, a ruler confirms that it still owns the group before it writes. Less than a lease.
const CONFIRM_AFTER: DurationMs = DurationMs::secs(5);

/// Evaluations of alerts that were missed for longer are not made up.
pub(crate) const MISSED_ALERTS_MAX: DurationMs = DurationMs::mins(10);

/// A live ruler takes a group over within this time.
pub(crate) const FAILOVER_MAX: DurationMs = DurationMs::secs(15);

/// Why the task of a group ends.
enum LoopEnd {
    Stopped,
    Superseded,
}

impl From<Stopped> for LoopEnd {
    fn from(_: Stopped) -> LoopEnd {
        LoopEnd::Stopped
    }
}

impl From<Superseded> for LoopEnd {
    fn from(_: Superseded) -> LoopEnd {
        LoopEnd::Superseded
    }
}

/// One evaluation of a group.
#[derive(Clone)]
struct Evaluation {
    at: TimeNs,
    scope: Scope,
    wait: Arc<EvaluationWait>,
}

/// What an evaluation does. One that is made up after a takeover does less.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Scope {
    /// Repeats recording rules whose samples the previous owner has written, and writes nothing.
    Repetition,
    RecordingRules,
    /// Evaluates all rules, but sends no alerts.
    AllRules,
    Everything,
}

/// A group and what its task needs.
pub(crate) struct GroupLoop {
    group: RuleGroupState,
    shared: Arc<RunnerShared>,
    tenant: TenantId,
    /// The storage of `tenant`.
    storage: Arc<dyn Storage>,
    /// What rules, templates and diagnoses read: `storage`, or the sources of a federated group.
    input: Arc<dyn Storage>,
    metrics: GroupMetrics,
    empty_selectors: EmptySelectorSeries,
    diagnoses: Arc<GroupDiagnoses>,
    /// The state for the API, which is replaced after each evaluation.
    status: Arc<Mutex<Arc<GroupStatus>>>,
    /// For each rule, the indexes of earlier rules whose series it may read.
    reads: Vec<Vec<usize>>,
    /// Rules of a batch can be evaluated at the same time.
    batches: Vec<Vec<usize>>,
    /// For each rule, whether it has last read few series from several groups of ingesters.
    is_small: Vec<bool>,
    /// Selectors that several rules read, and their series during an evaluation.
    shared_selectors: Vec<SharedSelector>,
    shared_reads: Arc<SharedReads>,
    /// Pending writes, which no rule had to read yet.
    unwritten: Vec<RuleWrite>,
    /// `None` in a single process.
    term: Option<OwnershipTerm>,
    /// Becomes true when the group must stop.
    stop: watch::Receiver<bool>,
    awaited_tenants: waiting::AwaitedTenants,
    recorders: RecorderWait,
    /// Whether the last evaluation has failed because the storage was unavailable.
    has_given_up: bool,
    /// How long the group has waited for samples, nodes, commits and made up evaluations since it was last on time. The
    /// evaluations that became due meanwhile are late, but not skipped.
    delay: DurationMs,
    /// The steps that the templates of the current evaluation may still take.
    template_steps_left: usize,
    pace: Pace,
    blind: BlindGroup,
    holds: GroupHolds,
    grant_alert: GrantAlert,
    keep_firing: KeepFiring,
}

/// The state of a group that has stopped.
pub(crate) struct StoppedGroup {
    pub(crate) group: RuleGroupState,
    pub(crate) gaps: GroupGaps,
    /// Time of the last evaluation, in nanoseconds.
    pub(crate) evaluated_at: i64,
    pub(crate) grid: EvaluationGrid,
}

impl GroupLoop {
    pub(crate) fn new(
        group: RuleGroupState,
        gaps: GroupGaps,
        shared: Arc<RunnerShared>,
        status: Arc<Mutex<Arc<GroupStatus>>>,
        term: Option<OwnershipTerm>,
        stop: watch::Receiver<bool>,
    ) -> GroupLoop {
        let definition = Arc::clone(group.definition());
        *status.lock() = Arc::new(group.status());
        let shared_selectors = rules::shared_selectors(&definition);
        let batches = match shared.settings.concurrent_rules_max {
            0 => (0..definition.rules.len()).map(|rule| vec![rule]).collect(),
            _ => rules::batches(&definition),
        };
        let storage = (shared.storage)(&definition.tenant);
        let input = match definition.is_federated() {
            true => Arc::clone(&storage).across(&definition.granted_sources),
            false => Arc::clone(&storage),
        };
        GroupLoop {
            tenant: definition.tenant.clone(),
            storage,
            input,
            metrics: shared.metrics.for_group(&definition),
            empty_selectors: shared.metrics.empty_selectors(&definition),
            diagnoses: Arc::new(GroupDiagnoses::new(Arc::clone(&definition))),
            pace: shared.late.group(Arc::clone(&definition)),
            blind: shared.blind.group(Arc::clone(&definition)),
            holds: GroupHolds::new(Arc::clone(&shared), gaps),
            awaited_tenants: waiting::AwaitedTenants::default(),
            recorders: RecorderWait::new(Arc::clone(&shared), &definition),
            keep_firing: KeepFiring::new(
                Arc::clone(&shared),
                Arc::clone(&status),
                term.as_ref().and_then(OwnershipTerm::last_of_previous_owner),
            ),
            reads: rules::reads(&definition),
            batches,
            is_small: vec![false; definition.rules.len()],
            shared_reads: Arc::new(SharedReads::new(shared_selectors.iter().map(|s| s.matchers.clone()))),
            shared_selectors,
            group,
            shared,
            status,
            unwritten: Vec::new(),
            term,
            stop,
            has_given_up: false,
            delay: DurationMs::ZERO,
            grant_alert: GrantAlert::default(),
            template_steps_left: 0,
        }
    }

    /// Runs until it is stopped or another ruler evaluates the group. Completes an evaluation whose queries have begun.
    pub(crate) async fn run(mut self) -> StoppedGroup {
        if self.term.is_none() {
            self.set_back(self.shared.now());
        }
        let keep_firing = self.keep_firing.clone().run(self.tenant.clone(), self.stop.clone());
        let usage = keep_usage_recorded(Arc::clone(&self.storage), Arc::clone(self.group.definition()));
        let diagnose = self.keep_diagnosing();
        let evaluate = async {
            while task::survive("evaluation of rules", self.follow_schedule()).await.is_none() {
                // The evaluation has ended halfway. Its changes of alerts stay, and are committed with the next one.
                self.shared_reads.clear();
                self.unwritten.clear();
            }
        };
        tokio::select! {
            biased;
            () = evaluate => {}
            // Cancel-safe because it only waits between notifications. It never ends.
            () = keep_firing => {}
            // Cancel-safe because it only sleeps.
            () = usage => {}
            // Cancel-safe because it only reads.
            () = diagnose => {}
        }
        let grid = self.grid();
        let evaluated_at = self.term.map_or(RuleGroupRecord::NEVER, |term| term.evaluated_at);
        StoppedGroup { group: self.group, gaps: self.holds.gaps, evaluated_at, grid }
    }

    /// Runs the group's diagnoses. The future never ends.
    fn keep_diagnosing(&self) -> impl Future<Output = ()> + use<> {
        let diagnoses = Arc::clone(&self.diagnoses);
        let storage = Arc::clone(&self.input);
        let shared = Arc::clone(&self.shared);
        let status = Arc::clone(&self.status);
        async move {
            loop {
                task::survive("diagnosis of rules", diagnoses.run(&*storage, &shared.diagnosis_budget, &status)).await;
            }
        }
    }

    fn publish(&mut self) {
        let mut status = self.group.status();
        self.diagnoses.add_to(&mut status);
        self.empty_selectors.show(&status);
        *self.status.lock() = Arc::new(status);
    }
}

/// The URL of the server for users, in the form for templates and links.
pub(crate) fn external_url(url: &str) -> ExternalUrl {
    ExternalUrl::new(url.trim_end_matches('/'))
}

#[cfg(test)]
mod tests;
