//! Evaluates a group according to its schedule.

mod held_alerts;
mod host_outages;
mod missing_data;
mod shares;
mod small_rules;

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{RuleGroupId, RuleGroupRecord};
use evaluator::{SharedReads, Trace};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use limits::shortened;
use model::{DurationMs, Labels, Matcher, TenantId, TimestampMs};
use parking_lot::Mutex;
use process::task;
use promql::{parse_expr, quoted};
use promql_engine::Value;
use role_api::{ReadScope, ReadScopeKind};
use rules::{
    AlertChange, EVALUATION_STEPS_MAX, EvaluationSchedule, EvaluationSlot, EvaluationTiming, ForState, GroupDefinition,
    GroupStatus, RuleDefinition, RuleGroupState, RuleResult, RuleWrite, SharedSelector, TimeNs,
};
use template::ExternalUrl;
use tokio::sync::watch;
use tokio::time::Instant;
use tracing::{debug, info, warn};

use crate::blind::BlindGroup;
use crate::commits::{CommitOutcome, Commits, EvaluationCommit};
use crate::diagnoses::GroupDiagnoses;
use crate::empty_selectors::EmptySelectorSeries;
use crate::grant_alert::GrantAlert;
use crate::grid::EvaluationGrid;
use crate::keep_firing::KeepFiring;
use crate::metrics::GroupMetrics;
use crate::outage_tracker::GroupOutages;
use crate::pace::Pace;
use crate::problems::named;
use crate::retries::EvaluationRetries;
use crate::runner::RunnerShared;
use crate::senders::{HoldAnnouncement, InputHolds};
use crate::storage::keep_usage_recorded;
use crate::{Storage, StorageError};

/// If the pending writes have more samples than this, they are written before the next rule is evaluated.
const WRITE_SAMPLES_MAX: usize = 20_000;

/// Number of evaluations before the series `ALERTS_FOR_STATE` are read. In the first evaluation, data may be missing.
/// In the second, recording rules have caught up, on which alerts may depend.
const EVALUATIONS_BEFORE_RESTORING: u32 = 2;

/// After evaluating for longer, a ruler confirms that it still owns the group before it writes. Less than a lease.
const CONFIRM_AFTER: DurationMs = DurationMs::secs(5);

/// A ruler of a cluster that is late by less does not skip evaluations, because a ruler that takes over would not
/// either.
const LATE_MAX: DurationMs = DurationMs::secs(10);

/// A group that has waited longer for nodes skips evaluations, so that it does not fall further behind.
const DELAY_MAX: DurationMs = DurationMs::mins(1);

/// A single process whose schedule is further ahead of its clock returns to the present. Its queries would find no samples.
const AHEAD_MAX: DurationMs = DurationMs::mins(5);

/// Evaluations of alerts that were missed for longer are not made up.
pub(crate) const MISSED_ALERTS_MAX: DurationMs = DurationMs::mins(10);

/// A live ruler takes a group over within this time.
pub(crate) const FAILOVER_MAX: DurationMs = DurationMs::secs(15);

/// This ruler's ownership of a group, which lasts until the cluster assigns the group to another ruler.
pub(crate) struct OwnershipTerm {
    pub(crate) group: RuleGroupId,
    pub(crate) number: u64,
    pub(crate) commits: Commits,
    /// Time of the last evaluation, in nanoseconds.
    pub(crate) evaluated_at: i64,
    /// Whether another process or term has done that evaluation.
    pub(crate) takes_over: bool,
    /// Whether nothing was scraped since then. The missed evaluations are then not made up: they would find healthy targets
    /// absent.
    pub(crate) was_unscraped: bool,
    /// To be committed with the first evaluation: the alerts of rules that the group no longer has are deleted.
    pub(crate) deletions: Vec<AlertChange>,
    pub(crate) grid: EvaluationGrid,
}

/// Which rules are evaluated, and whether their alerts are sent.
#[derive(Clone, Copy)]
struct Scope {
    alerts: bool,
    notifies: bool,
}

const EVERYTHING: Scope = Scope { alerts: true, notifies: true };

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
    /// Changes of alerts since the last commit to the cluster.
    uncommitted: Vec<AlertChange>,
    /// Becomes true when the group must stop.
    stop: watch::Receiver<bool>,
    /// The attempts of the current evaluation.
    retries: Arc<EvaluationRetries>,
    /// How long the group has waited for nodes, for commits and made up evaluations since it was last on time, in
    /// nanoseconds. The evaluations that became due meanwhile are late, but not skipped.
    delay: i64,
    /// The steps that the templates of the current evaluation may still take.
    template_steps_left: usize,
    /// Whether the previous owner has written the samples of the current evaluation.
    is_repeating: bool,
    pace: Pace,
    blind: BlindGroup,
    outages: GroupOutages,
    /// The holds of the current evaluation.
    holds: Option<InputHolds>,
    announcement: HoldAnnouncement,
    grant_alert: GrantAlert,
    keep_firing: KeepFiring,
    host_reads: host_outages::HostReads,
}

/// The state of a group that has stopped.
pub(crate) struct StoppedGroup {
    pub(crate) group: RuleGroupState,
    /// Time of the last evaluation, in nanoseconds.
    pub(crate) evaluated_at: i64,
    pub(crate) grid: EvaluationGrid,
}

/// The result of a rule's query.
struct RuleQueryResult {
    rule: usize,
    result: Result<Value, StorageError>,
    trace: Trace,
    started_at: TimeNs,
    /// Duration of the query.
    seconds: f64,
}

/// The time of the last evaluation, if the term takes the group over.
fn last_of_previous_owner(term: &OwnershipTerm) -> Option<TimeNs> {
    (term.takes_over && term.evaluated_at != RuleGroupRecord::NEVER).then_some(TimeNs(term.evaluated_at))
}

impl GroupLoop {
    pub(crate) fn new(
        group: RuleGroupState,
        shared: Arc<RunnerShared>,
        status: Arc<Mutex<Arc<GroupStatus>>>,
        mut term: Option<OwnershipTerm>,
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
            outages: shared.outages.group(&definition),
            host_reads: host_outages::HostReads::new(),
            keep_firing: KeepFiring::new(
                Arc::clone(&shared),
                Arc::clone(&status),
                term.as_ref().and_then(last_of_previous_owner),
            ),
            reads: rules::reads(&definition),
            batches,
            is_small: vec![false; definition.rules.len()],
            shared_reads: Arc::new(SharedReads::new(shared_selectors.iter().map(|s| s.matchers.clone()))),
            shared_selectors,
            retries: Arc::new(EvaluationRetries::none(stop.clone(), Arc::clone(&shared.outages))),
            group,
            shared,
            status,
            unwritten: Vec::new(),
            uncommitted: term.as_mut().map(|term| std::mem::take(&mut term.deletions)).unwrap_or_default(),
            term,
            stop,
            delay: 0,
            holds: None,
            announcement: HoldAnnouncement::default(),
            grant_alert: GrantAlert::default(),
            template_steps_left: 0,
            is_repeating: false,
        }
    }

    /// Runs until it is stopped or another ruler evaluates the group. Completes the current evaluation.
    pub(crate) async fn run(mut self) -> StoppedGroup {
        if self.term.is_none() {
            self.set_back(self.shared.now());
        }
        (0..self.reads.len())
            .filter(|rule| self.group.outage(*rule).is_some())
            .for_each(|rule| self.publish_outage(rule));
        let keep_firing = self.keep_firing.clone().run(self.tenant.clone(), self.stop.clone());
        let usage = keep_usage_recorded(Arc::clone(&self.storage), Arc::clone(self.group.definition()));
        let diagnose = self.keep_diagnosing();
        let evaluate = async {
            while task::survive("evaluation of rules", self.follow_schedule()).await.is_none() {
                // The evaluation has ended halfway. Its changes of alerts stay, and are committed with the next one.
                self.is_repeating = false;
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
        StoppedGroup { group: self.group, evaluated_at, grid }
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

    async fn follow_schedule(&mut self) {
        let schedule = self.group.definition().schedule();
        let interval = self.group.definition().interval.to_std();
        let mut slot = schedule.first(self.schedule_now());
        if let Some(last) = self.term.as_ref().and_then(last_of_previous_owner) {
            self.suspect_outage_since(last);
            if !self.was_unscraped() {
                let Some(last) = self.catch_up(&schedule, last).await else { return };
                slot = self.next_slot(last, self.on_time(last));
            }
        }
        if !self.confirm(slot.at - self.group.definition().interval).await {
            return;
        }
        let mut evaluations = 0;
        while self.wait_until(slot.at, interval).await {
            let began = self.schedule_now();
            if self.term.is_none() && slot.at.is_past(began, AHEAD_MAX) {
                self.shared.outages.set_back(self.shared.now());
                self.set_back(self.shared.now());
                slot = schedule.first(began);
                continue;
            }
            // While this process was suspended, another ruler may have taken over. Outdated alerts must not be written.
            let is_late = began.is_past(slot.at, CONFIRM_AFTER);
            if is_late && !self.confirm(slot.at).await || !self.evaluate(slot, EVERYTHING).await {
                return;
            }
            self.record_pace(slot.at, began);
            evaluations += 1;
            if evaluations == EVALUATIONS_BEFORE_RESTORING && self.group.is_restoring() {
                self.restore(slot.at).await;
            }
            slot = self.next_slot(slot.at, self.on_time(slot.at));
            if slot.at > self.schedule_now() || self.pace.is_slow() {
                self.delay = 0;
            }
        }
    }

    /// The present, less the evaluation lag. An evaluation is due when this reaches its timestamp.
    fn schedule_now(&self) -> TimeNs {
        self.shared.now() - self.evaluation_lag()
    }

    fn evaluation_lag(&self) -> DurationMs {
        self.shared.evaluation_lag(self.group.definition())
    }

    fn was_unscraped(&self) -> bool {
        self.term.as_ref().is_some_and(|term| term.was_unscraped)
    }

    /// Records the evaluation for the time `at`, which has just ended. `began` is by `schedule_now`.
    fn record_pace(&mut self, at: TimeNs, began: TimeNs) {
        let now = self.schedule_now();
        self.metrics.lag.set((now.to_ms() - at.to_ms()).max(DurationMs::ZERO).as_secs_f64());
        self.pace.record(at, began, now);
        if self.retries.has_given_up() {
            self.pace.clear_problem();
        }
    }

    /// A single process skips as Prometheus does, so its grid has all times.
    fn grid(&self) -> EvaluationGrid {
        self.term.as_ref().map_or_else(EvaluationGrid::default, |term| term.grid)
    }

    /// The evaluation after the one at `last`. Of those that were due at `on_time`, all but the newest are skipped.
    fn next_slot(&self, last: TimeNs, on_time: TimeNs) -> EvaluationSlot {
        let definition = self.group.definition();
        let schedule = definition.schedule();
        let newest = self.grid().floor(schedule.next(last, on_time).at, definition.interval);
        schedule.next(last, newest.max(self.grid().after(last, definition.interval)))
    }

    /// Whether evaluations that are made up after the one at `last` would keep the group in the past.
    fn cannot_catch_up(&self, last: TimeNs) -> bool {
        let next = self.grid().after(last, self.group.definition().interval);
        (self.pace.is_slow() || self.grid().skips())
            && (self.term.is_none() || self.schedule_now().is_past(next, DELAY_MAX))
    }

    /// The time up to which the evaluations after the one at `last` are not skipped.
    fn on_time(&self, last: TimeNs) -> TimeNs {
        let now = self.schedule_now();
        // While the storage fails, evaluations that are made up would fail, too.
        if self.retries.has_given_up() || self.cannot_catch_up(last) {
            return now;
        }
        let late_max = match &self.term {
            None => DurationMs::ZERO,
            // Rulers are late by different times, so only the grid skips.
            Some(term) if term.grid != EvaluationGrid::default() => DELAY_MAX,
            Some(_) => LATE_MAX,
        };
        TimeNs(now.0 - self.delay).min(now - late_max)
    }

    /// Whether this ruler still evaluates the group. If the group was never evaluated, commits that it counts as
    /// evaluated at `start`. So the next owner makes up the first evaluation, if this ruler fails before.
    async fn confirm(&mut self, start: TimeNs) -> bool {
        let Some(term) = &mut self.term else { return true };
        if term.evaluated_at == RuleGroupRecord::NEVER {
            term.evaluated_at = start.0;
        }
        let at = term.evaluated_at;
        let before = term.evaluated_at;
        let changes = Vec::new();
        let nothing =
            EvaluationCommit { tenant: self.tenant.clone(), group: term.group, term: term.number, at, before, changes };
        let commits = term.commits.clone();
        self.commit(&commits, nothing).await
    }

    /// Returns false if another ruler evaluates the group.
    async fn commit(&mut self, commits: &Commits, evaluation: EvaluationCommit) -> bool {
        let began = self.shared.now();
        let committed = commits.commit(evaluation).await;
        self.add_delay(began);
        if committed == CommitOutcome::NotYet {
            self.pace.add_commit_wait(self.shared.now().to_ms() - began.to_ms());
        }
        committed != CommitOutcome::Superseded
    }

    /// Counts the time since `began` as a delay.
    fn add_delay(&mut self, began: TimeNs) {
        let delay_max = self.delay.max(DELAY_MAX.0 * 1_000_000);
        self.delay = self.delay.saturating_add(self.shared.now().since(began).max(0)).min(delay_max);
    }

    /// Makes up the evaluations since the previous owner's last one, in order. Only the alerts of the newest evaluation
    /// are sent. A group that does not gain on the present skips to it. Returns the time of the last evaluation, or
    /// `None` if the group must stop.
    async fn catch_up(&mut self, schedule: &EvaluationSchedule, last: TimeNs) -> Option<TimeNs> {
        let interval = self.group.definition().interval;
        let started = self.schedule_now();
        let oldest = started - self.shared.catch_up_max() + interval;
        // Recording rules first repeat the last evaluation. That shows which series have to end when they vanish. It
        // writes nothing: a rule that reads itself or a later rule would get other values than the first time.
        // The clock of the previous owner may be ahead.
        let mut at = schedule.last(last.max(oldest).min(started + interval));
        let mut evaluated = 0_u64;
        let mut missed = 0;
        loop {
            let newest = self.grid().floor(schedule.last(started), interval);
            let scope = Scope { alerts: at > last && !started.is_past(at, MISSED_ALERTS_MAX), notifies: at >= newest };
            let began = self.schedule_now();
            // The first time is before the last evaluation if the group had another interval.
            self.is_repeating = at == last;
            if *self.stop.borrow() || at >= last && !self.evaluate(EvaluationSlot { at, missed }, scope).await {
                return None;
            }
            self.is_repeating = false;
            self.record_pace(at, began);
            if self.grid().after(at, interval) > started || at >= newest {
                self.delay = if at > newest { 0 } else { self.schedule_now().since(started) };
                let GroupStatus { file, name, .. } = &**self.status.lock();
                info!(
                    tenant = named(&self.tenant),
                    file,
                    group = name,
                    evaluated,
                    "this ruler has taken over a rule group"
                );
                return Some(at);
            }
            if self.retries.has_given_up() {
                // While the storage fails, each evaluation would only wait for its timeouts.
                at = newest;
            } else {
                let on_time = if self.cannot_catch_up(at) { self.schedule_now() } else { at };
                EvaluationSlot { at, missed } = self.next_slot(at, on_time);
            }
            evaluated += 1;
        }
    }

    /// Waits until the evaluation at `at` is due. Returns false if the group must stop. Waits for one interval at most, so that evaluations
    /// continue if the clock was set back.
    async fn wait_until(&mut self, at: TimeNs, interval: Duration) -> bool {
        let began = self.schedule_now();
        let wait = Duration::from_nanos(u64::try_from(at.since(began)).unwrap_or(0)).min(interval);
        let goes_on = tokio::select! {
            biased;
            // Cancel-safe because both branches only wait.
            _ = self.stop.wait_for(|stop| *stop) => false,
            () = tokio::time::sleep(wait) => true,
        };
        self.woke_up(at.max(began) + self.evaluation_lag());
        goes_on
    }

    /// Evaluates the rules in `scope`. Returns false if another ruler evaluates the group.
    async fn evaluate(&mut self, slot: EvaluationSlot, scope: Scope) -> bool {
        if scope.alerts {
            self.update_holds(slot.at).await;
        }
        let is_owner = ReadScope::run(ReadScopeKind::OfRuleGroup, self.evaluate_rules(slot, scope)).await;
        if is_owner && scope.alerts && scope.notifies {
            self.announce_holds(slot.at).await;
        }
        is_owner
    }

    async fn evaluate_rules(&mut self, slot: EvaluationSlot, scope: Scope) -> bool {
        self.metrics.iterations.inc_by(slot.missed + 1);
        self.metrics.missed.inc_by(slot.missed);
        if slot.missed > 0 {
            let GroupStatus { file, name, .. } = &**self.status.lock();
            warn!(
                tenant = named(&self.tenant),
                file,
                group = name,
                missed = slot.missed,
                "a slow evaluation has made the group miss others"
            );
        }
        let started_at = self.shared.now();
        let started = Instant::now();
        // If the storage has failed for long, waiting for it would only delay the rules that do not need it.
        self.retries = Arc::new(match self.term.is_some() && !self.retries.has_given_up() {
            true => EvaluationRetries::new(self.stop.clone(), Arc::clone(&self.shared.outages)),
            false => EvaluationRetries::none(self.stop.clone(), Arc::clone(&self.shared.outages)),
        });
        let definition = Arc::clone(self.group.definition());
        self.template_steps_left = EVALUATION_STEPS_MAX;
        let mut of_rules = 0.0;
        let is_in_scope = |rule: &usize| scope.alerts || definition.rules[*rule].alerting().is_none();
        let mut outages_stored = started;
        for mut batch in self.joined_batches() {
            batch.retain(is_in_scope);
            of_rules += self.evaluate_batch(&batch, slot.at).await;
            if outages_stored.elapsed() > CONFIRM_AFTER.to_std() {
                self.commit_outages().await;
                outages_stored = Instant::now();
            }
        }
        self.shared_reads.clear();
        let queries_took = started.elapsed();
        // Queries that hang while this ruler is cut off end when another one evaluates the group.
        if started.elapsed() > CONFIRM_AFTER.to_std() && !self.confirm(slot.at).await {
            return false;
        }
        let confirmed = Instant::now();
        self.write(slot.at).await;
        self.end_removed(slot.at).await;
        self.close_outages(slot.at).await;
        if self.retries.has_given_up() {
            self.delay = 0;
        } else if self.retries.has_failed() {
            self.add_delay(started_at);
        } else if let Some(term) = self.term.as_mut().filter(|_| scope.alerts) {
            // Leave out the wait for the leader, which only a ruler that is cut off has.
            self.uncommitted.extend(term.grid.record(queries_took + confirmed.elapsed(), definition.interval));
        }
        let is_owner = self.commit_to_cluster(slot.at, scope).await;
        if scope.notifies {
            self.keep_firing.sent(slot.at);
        }
        let timing = EvaluationTiming { started: started_at.to_ms(), seconds: started.elapsed().as_secs_f64() };
        self.group.took(timing);
        self.metrics.group_duration.observe(timing.seconds);
        self.metrics.last_duration.set(timing.seconds);
        self.metrics.last_rule_duration_sum.set(of_rules);
        self.metrics.last_evaluation.set(DurationMs(timing.started.0).as_secs_f64());
        self.metrics.last_samples.set(i64::try_from(self.group.series_count()).unwrap_or(i64::MAX));
        self.publish();
        self.shared.diagnosis_budget.earn(of_rules);
        if scope.notifies {
            self.diagnoses.end_evaluation();
        }
        is_owner
    }

    /// Commits an evaluation in a cluster, and sends its alerts afterwards. If this ruler fails before the commit, the
    /// next owner repeats the whole evaluation. Returns false if another ruler evaluates the group.
    async fn commit_to_cluster(&mut self, at: TimeNs, scope: Scope) -> bool {
        let Some(term) = &mut self.term else { return true };
        let before = term.evaluated_at;
        let changes = std::mem::take(&mut self.uncommitted);
        // If this ruler stops before the storage responds, the next owner repeats the evaluation.
        let is_broken_off = self.retries.has_given_up() && *self.stop.borrow();
        term.evaluated_at = if is_broken_off { before } else { at.0 };
        let evaluation = EvaluationCommit {
            tenant: self.tenant.clone(),
            group: term.group,
            term: term.number,
            at: term.evaluated_at,
            before,
            changes,
        };
        let commits = term.commits.clone();
        if !self.commit(&commits, evaluation).await {
            let GroupDefinition { file, name, .. } = &**self.group.definition();
            info!(tenant = named(&self.tenant), file, group = name, "another ruler evaluates this rule group");
            return false;
        }
        if scope.notifies {
            (0..self.group.definition().rules.len()).for_each(|rule| self.notify(rule, at));
        }
        true
    }

    fn notify(&mut self, rule: usize, at: TimeNs) {
        let late = self.shared.now().to_ms() - at.to_ms();
        self.shared.notify(&self.tenant, |sending| {
            let mut notifications = self.group.notify(rule, at, sending);
            let is_blind = self.group.outage(rule).is_some() || self.group.definition().lacks_grant();
            if is_blind && self.shared.is_alone.load(Ordering::Relaxed) {
                notifications.retain(|n| n.starts_at >= at || n.ends_at <= at);
            }
            // After a late evaluation, firing alerts must not arrive expired.
            if late > sending.period(self.group.definition().interval) {
                notifications.iter_mut().filter(|n| n.ends_at > at).for_each(|n| n.ends_at = n.ends_at + late);
            }
            notifications
        });
    }

    /// Stores changes of alerts. In a cluster, they are committed at the end of the evaluation.
    async fn store(&mut self, changes: Vec<AlertChange>) {
        if self.term.is_some() {
            self.uncommitted.extend(changes);
        } else if !changes.is_empty() {
            self.shared.commit(changes).await;
        }
    }

    fn publish(&mut self) {
        let mut status = self.group.status();
        self.diagnoses.add_to(&mut status);
        self.empty_selectors.show(&status);
        *self.status.lock() = Arc::new(status);
    }

    /// Evaluates the rules of a batch. Returns the sum of their durations in seconds.
    async fn evaluate_batch(&mut self, batch: &[usize], at: TimeNs) -> f64 {
        let is_read = |write: &RuleWrite| batch.iter().any(|rule| self.reads[*rule].contains(&write.rule()));
        if batch.iter().any(|rule| self.has_queries(*rule)) || self.unwritten.iter().any(is_read) {
            self.write(at).await;
        }
        if self.are_small(batch) {
            return self.evaluate_small(batch, at).await;
        }
        let mut of_rules = 0.0;
        let mut waiting = batch.iter().copied().peekable();
        let mut running = FuturesOrdered::new();
        loop {
            while waiting.peek().is_some() {
                // One query of each group always runs.
                let permit = match running.is_empty() {
                    true => None,
                    false => match Arc::clone(&self.shared.concurrent_rules).try_acquire_owned() {
                        Ok(permit) => Some(permit),
                        Err(_) => break,
                    },
                };
                let Some(rule) = waiting.next() else { break };
                let query = self.query(rule, at);
                running.push_back(async move {
                    let responded = query.await;
                    drop(permit);
                    responded
                });
            }
            let Some(responded) = running.next().await else { return of_rules };
            self.record_size(&responded);
            of_rules += self.process_result(responded, at).await;
        }
    }

    /// Whether templates of a rule contain queries. They may read the series of all earlier rules.
    fn has_queries(&self, rule: usize) -> bool {
        let definition = &self.group.definition().rules[rule];
        definition.alerting().is_some_and(|alerting| alerting.has_queries(&definition.labels))
    }

    /// Runs the query of a rule.
    fn query(&self, rule: usize, at: TimeNs) -> impl Future<Output = RuleQueryResult> + use<> {
        let shared = Arc::clone(&self.shared);
        let definition = Arc::clone(self.group.definition());
        let reads = Arc::clone(&self.shared_reads);
        let requested_at = self.group.query_time(at, shared.query_offset());
        let retries = Arc::clone(&self.retries);
        let storage = Arc::clone(&self.input);
        async move {
            let started_at = shared.now();
            let started = Instant::now();
            let trace = Trace::default();
            if let Some(failure) = &definition.failure {
                return RuleQueryResult {
                    rule,
                    result: Err(StorageError::Failed(failure.clone())),
                    trace,
                    started_at,
                    seconds: 0.0,
                };
            }
            let RuleDefinition { name, expr, query, .. } = &definition.rules[rule];
            // A rule without selectors, such as a dead man's switch, waits for no scrapes.
            let tenants = if expr.selectors().is_empty() {
                Vec::new()
            } else {
                definition.tenants_read_by(&definition.rules[rule])
            };
            let forget_reads = || {
                reads.clear();
                ReadScope::renew();
            };
            let attempt = || storage.query_shared(expr, query, requested_at, &reads, &trace);
            let result = retries.run_query(&shared.scrape_buffers, &tenants, forget_reads, attempt).await;
            if let Err(error) = &result {
                warn!(
                    tenant = named(&definition.tenant),
                    file = definition.file,
                    group = definition.name,
                    rule = name,
                    error = &*shortened(&error.to_string()),
                    "evaluating a rule failed"
                );
            }
            RuleQueryResult { rule, result, trace, started_at, seconds: started.elapsed().as_secs_f64() }
        }
    }

    /// Processes the result of a rule's query. Returns the duration of the rule's evaluation in seconds.
    async fn process_result(&mut self, responded: RuleQueryResult, at: TimeNs) -> f64 {
        let RuleQueryResult { rule, result, trace, started_at, seconds } = responded;
        let started = Instant::now();
        self.metrics.evaluations.inc();
        let has_queries = self.has_queries(rule);
        if has_queries {
            self.write(at).await;
        }
        match &result {
            Ok(value) => {
                self.find_outages(rule, at).await;
                self.record_selectors(rule, at, value, &trace);
            }
            Err(error) => {
                self.diagnoses.record(rule, None, Vec::new());
                self.failed(rule, at, error);
            }
        }
        self.act_on(rule, at, result, has_queries).await;
        let timing =
            EvaluationTiming { started: started_at.to_ms(), seconds: seconds + started.elapsed().as_secs_f64() };
        self.group.rule_took(rule, timing);
        self.metrics.rule_duration.observe(timing.seconds);
        timing.seconds
    }

    fn record_selectors(&mut self, rule: usize, at: TimeNs, value: &Value, trace: &Trace) {
        let slices = trace.slices();
        let has_series = |matchers: &[Matcher]| {
            let reads = slices.iter().flat_map(|slice| &slice.tasks).filter(|read| read.matchers == matchers);
            reads.map(|read| read.has_matched).max()
        };
        self.group.rule_read(rule, at, has_series);
        if !matches!(value, Value::Vector { samples, .. } if samples.is_empty()) {
            return self.diagnoses.record(rule, None, Vec::new());
        }
        let selectors = self.group.definition().rules[rule].expr.selectors();
        let matched = selectors.iter().map(|selector| has_series(&selector.matchers) != Some(false)).collect();
        self.diagnoses.record(rule, Some(self.group.query_time(at, self.shared.query_offset())), matched);
    }

    /// Processes the result of a query: stores changes of alerts, adds samples to the pending writes, and sends alerts.
    /// In a cluster, alerts are sent at the end of the evaluation.
    async fn act_on(&mut self, rule: usize, at: TimeNs, result: Result<Value, StorageError>, has_queries: bool) {
        let holds = self.holds_of(rule, at);
        let result = RuleResult::new(Arc::clone(self.group.definition()), rule, at, result).with_holds(holds);
        let result = result.within(&self.shared.alerts_budget.for_tenant(&self.tenant), &self.group);
        let decision = self.decide(result, at, has_queries).await;
        let has_changes = !decision.changes.is_empty();
        self.store(decision.changes.clone()).await;
        let written = self.group.apply(decision, self.shared.query_offset());
        if written.is_none() {
            self.metrics.failures.inc();
        }
        if self.term.is_none() {
            self.notify(rule, at);
            // If a later rule hangs, the alerts of the status are sent again.
            if has_changes {
                Arc::make_mut(&mut *self.status.lock()).rules[rule] = self.group.rule_status(rule);
            }
        }
        self.unwritten.extend(written);
        if self.unwritten.iter().map(|write| write.samples.len()).sum::<usize>() > WRITE_SAMPLES_MAX {
            self.write(at).await;
        }
    }

    /// Writes all pending samples and staleness markers.
    async fn write(&mut self, at: TimeNs) {
        let writes = std::mem::take(&mut self.unwritten);
        // No query of the group runs meanwhile.
        let is_changed = |selector: &&SharedSelector| writes.iter().any(|w| selector.written_by.contains(&w.rule()));
        for selector in self.shared_selectors.iter().filter(is_changed) {
            self.shared_reads.forget(&selector.matchers);
        }
        if self.is_repeating || writes.iter().all(|write| write.samples.is_empty() && write.ended.is_empty()) {
            writes.into_iter().for_each(|write| self.group.written(write, Vec::new()));
            return;
        }
        let written = match self.count_for_rate(&writes, at) {
            Ok(()) => self.retries.run(|| self.storage.write(&writes)).await,
            Err(error) => Err(error),
        };
        // Later rules read what was written.
        match written {
            Ok(_) => ReadScope::include_write(),
            Err(_) => ReadScope::renew(),
        }
        match written {
            Ok(rejected) => {
                for (write, rejected) in writes.into_iter().zip(rejected) {
                    if let Some(last) = rejected.last() {
                        debug!(error = last.error, "storage refused samples of a rule");
                    }
                    self.group.written(write, rejected);
                }
            }
            Err(error) => {
                let group = self.group.definition();
                warn!(
                    tenant = named(&self.tenant),
                    file = group.file,
                    group = group.name,
                    error = error.to_string(),
                    "writing the results of rules failed"
                );
                // A stopped group does not retry. Its timeout may come from a pause of this ruler, and proves no outage.
                if matches!(error, StorageError::Unavailable(_)) && !*self.stop.borrow() {
                    self.shared.record_failed_write(group, self.shared.now());
                }
                for write in writes {
                    self.metrics.failures.inc();
                    // The storage probably takes no scraped samples either.
                    self.failed(write.rule(), at, &error);
                    self.group.write_failed(write, &error);
                }
            }
        }
    }

    /// Ends the series of rules that a reload removed.
    async fn end_removed(&mut self, at: TimeNs) {
        let series = self.group.removed_series();
        if series.is_empty() {
            return;
        }
        let at = self.group.query_time(at, self.shared.query_offset());
        match self.storage.end(series, at).await {
            Ok(()) => self.group.ended(),
            Err(error) => warn!(%error, "ending the series of removed rules failed; the next evaluation tries again"),
        }
    }

    /// Restores alerts from their series from before the start.
    async fn restore(&mut self, now: TimeNs) {
        let started = Instant::now();
        let grace_period = self.shared.settings.for_grace_period;
        for rule in self.group.rules_to_restore(grace_period) {
            let name = self.group.definition().rules[rule].name.clone();
            match self.shared.states_before(&*self.storage, &name, now.to_ms()).await {
                Ok(before) => {
                    let changes = self.group.restore(rule, &before, now, grace_period);
                    self.store(changes).await;
                }
                Err(error) => warn!(rule = name, error = error.to_string(), "restoring alerts failed; they begin anew"),
            }
        }
        self.group.end_restoring();
        self.metrics.last_restore_duration.set(started.elapsed().as_secs_f64());
        self.publish();
    }
}

impl RunnerShared {
    /// Reads the series `ALERTS_FOR_STATE` of an alerting rule at `now`.
    async fn states_before(
        &self,
        storage: &dyn Storage,
        alert: &str,
        now: TimestampMs,
    ) -> Result<Vec<ForState>, StorageError> {
        let selector = format!("ALERTS_FOR_STATE{{alertname={}}}", quoted(alert.as_bytes()));
        let since = self.newest(storage, &selector, now).await?;
        let at = self.newest(storage, &format!("timestamp({selector})"), now).await?;
        let states = since.into_iter().filter_map(|(labels, active_since)| {
            let (_, seconds) = at.iter().find(|(other, _)| *other == labels)?;
            #[expect(clippy::cast_possible_truncation, reason = "the time of a sample")]
            Some(ForState { labels, at: TimestampMs((seconds * 1000.0).round() as i64), active_since })
        });
        Ok(states.collect())
    }

    /// Returns the newest values within `for_outage_tolerance`, with labels without the metric name.
    async fn newest(
        &self,
        storage: &dyn Storage,
        text: &str,
        now: TimestampMs,
    ) -> Result<Vec<(Labels, f64)>, StorageError> {
        let expr = parse_expr(text, &self.settings.parse).map_err(|e| StorageError::Failed(e.to_string()))?;
        let value = storage.query(&expr, &text.into(), now, Some(self.settings.for_outage_tolerance)).await?;
        let Value::Vector { samples, .. } = value else { return Ok(Vec::new()) };
        Ok(samples.into_iter().map(|sample| (sample.labels.without_metric_name(), sample.value)).collect())
    }
}

/// The URL of the server for users, in the form for templates and links.
pub(crate) fn external_url(url: &str) -> ExternalUrl {
    ExternalUrl::new(url.trim_end_matches('/'))
}

#[cfg(test)]
mod tests;
