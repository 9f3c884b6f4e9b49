//! Decides when a group is evaluated: on time, after a wait, or to make up what another ruler has missed.

use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use model::DurationMs;
use rules::{EvaluationSlot, GroupStatus, TimeNs};
use tokio::time::timeout;
use tracing::{info, warn};

use super::{CONFIRM_AFTER, Evaluation, FAILOVER_MAX, GroupLoop, LoopEnd, MISSED_ALERTS_MAX, Scope};
use crate::commits::CommitOutcome;
use crate::grid::EvaluationGrid;
use crate::holds::{GapCause, GapScope};
use crate::problems::named;
use crate::term::{ClusterStop, OwnershipTerm, Superseded};
use crate::waiting::{self, EvaluationWait, Retries, Stopped};

/// Number of evaluations before the series `ALERTS_FOR_STATE` are read. In the first evaluation, data may be missing.
/// In the second, recording rules have caught up, on which alerts may depend.
const EVALUATIONS_BEFORE_RESTORING: u32 = 2;

/// A ruler of a cluster that is late by less does not skip evaluations, because a ruler that takes over would not
/// either.
const LATE_MAX: DurationMs = DurationMs::secs(10);

/// A slow group that is further behind skips evaluations, so that it does not fall behind for good.
const BEHIND_MAX: DurationMs = DurationMs::mins(1);

/// A group that has waited longer skips evaluations, too. More than one evaluation waits, with its retries.
const DELAY_MAX: DurationMs = DurationMs::mins(3);

const _: () = assert!(waiting::WAIT_MAX.as_millis() < DELAY_MAX.0 as u128);

const WAIT_COMMIT_INTERVAL: DurationMs = DurationMs::secs(10);

const _: () = assert!(WAIT_COMMIT_INTERVAL.0 < FAILOVER_MAX.0);

/// Rule groups return to a restarted node within this time.
const JUST_STARTED: DurationMs = DurationMs::mins(1);

/// A process that wakes up later than this was suspended.
const OVERSLEEP_MAX: DurationMs = DurationMs::secs(10);

/// A single process whose schedule is further ahead of its clock returns to the present. Its queries would find no samples.
const AHEAD_MAX: DurationMs = DurationMs::mins(5);

impl GroupLoop {
    pub(super) async fn follow_schedule(&mut self) -> Result<Infallible, LoopEnd> {
        let schedule = self.group.definition().schedule();
        let mut slot = schedule.first(self.schedule_now());
        if let Some(last) = self.term.as_ref().and_then(OwnershipTerm::last_of_previous_owner) {
            self.record_stop_before_term(last);
            self.suspect_backlog(last);
            if !self.was_unscraped() {
                let last = self.catch_up(last).await?;
                slot = self.next_slot(last, self.on_time(last));
            }
        }
        self.recorders.advance(slot.at);
        self.confirm(slot.at - self.group.definition().interval).await?;
        let mut evaluations = 0;
        loop {
            self.wait_until(slot.at).await?;
            let now = self.schedule_now();
            if self.term.is_none() && slot.at.is_past(now, AHEAD_MAX) {
                self.shared.gaps.set_back(self.shared.now());
                self.set_back(self.shared.now());
                slot = schedule.first(now);
                continue;
            }
            let evaluation = self.wait_for_input(slot, Scope::Everything).await?;
            let began = self.schedule_now();
            // While this process waited or was suspended, another ruler may have taken over. Outdated alerts must not be
            // written.
            if began.is_past(slot.at, CONFIRM_AFTER) {
                self.confirm(slot.at).await?;
            }
            self.evaluate(&evaluation).await?;
            self.record_pace(&evaluation, began);
            evaluations += 1;
            if evaluations == EVALUATIONS_BEFORE_RESTORING && self.group.is_restoring() {
                self.restore(slot.at).await;
            }
            // A slow group that skipped to an evaluation that has to wait would become slower still.
            let offset = self.shared.query_offset_of(self.group.definition());
            let ready_until = evaluation.wait.unwritten_from().filter(|_| !self.has_given_up);
            let on_time = self.on_time(slot.at);
            slot = self.next_slot(slot.at, ready_until.map_or(on_time, |at| on_time.min(TimeNs::from(at) + offset)));
            self.recorders.advance(slot.at);
            if slot.at > self.schedule_now() {
                self.recorders.record_on_time();
            }
            if slot.at > self.schedule_now() || self.pace.is_slow() {
                self.delay = DurationMs::ZERO;
            }
        }
    }

    /// Checks that this ruler still evaluates the group. See [`OwnershipTerm::confirm`].
    pub(super) async fn confirm(&mut self, start: TimeNs) -> Result<(), Superseded> {
        let began = self.shared.now();
        let Some(term) = &mut self.term else { return Ok(()) };
        let outcome = term.confirm(start).await;
        self.record_commit(outcome, began)
    }

    /// Counts the time of a commit as a delay.
    pub(super) fn record_commit(&mut self, outcome: CommitOutcome, began: TimeNs) -> Result<(), Superseded> {
        self.add_delay(began);
        match outcome {
            CommitOutcome::Yes => {}
            CommitOutcome::NotYet => self.pace.add_wait(self.shared.now().to_ms() - began.to_ms()),
            CommitOutcome::Superseded => return Err(Superseded),
        }
        Ok(())
    }

    /// Counts the time since `began` as a delay.
    pub(super) fn add_delay(&mut self, began: TimeNs) {
        let added = (self.shared.now().to_ms() - began.to_ms()).max(DurationMs::ZERO);
        self.delay = DurationMs(self.delay.0.saturating_add(added.0)).min(self.delay.max(DELAY_MAX));
    }

    /// Lets alerts and gaps continue at `now`, if the clock was ahead.
    pub(super) fn set_back(&mut self, now: TimeNs) {
        self.group.set_back(now);
        self.holds.gaps.set_back(now);
        self.keep_firing.set_back(now);
    }

    /// A single process skips as Prometheus does, so its grid has all times.
    pub(super) fn grid(&self) -> EvaluationGrid {
        self.term.as_ref().map_or_else(EvaluationGrid::default, |term| term.grid)
    }

    /// Makes up the evaluations since the previous owner's last one, in order. Only the alerts of the newest evaluation
    /// are sent. A group that does not gain on the present skips to it. Returns the time of the last evaluation.
    async fn catch_up(&mut self, last: TimeNs) -> Result<TimeNs, LoopEnd> {
        let schedule = self.group.definition().schedule();
        let interval = self.group.definition().interval;
        let started = self.schedule_now();
        let oldest = started - self.shared.catch_up_max() + interval;
        // Recording rules first repeat the last evaluation. That shows which series have to end when they vanish. It
        // writes nothing: a rule that reads itself or a later rule would get other values than the first time.
        // The clock of the previous owner may be ahead.
        let mut slot = EvaluationSlot { at: schedule.last(last.max(oldest).min(started + interval)), missed: 0 };
        if started.is_past(last, interval) {
            self.shared.progress.begin_catch_up(&self.awaited_tenants.get(&self.shared, self.group.definition()));
        }
        let mut evaluated = 0_u64;
        loop {
            let at = slot.at;
            let newest = self.grid().floor(schedule.last(started), interval);
            let scope = if at == last {
                Scope::Repetition
            } else if started.is_past(at, MISSED_ALERTS_MAX) {
                Scope::RecordingRules
            } else if at < newest {
                Scope::AllRules
            } else {
                Scope::Everything
            };
            if *self.stop.borrow() {
                return Err(LoopEnd::Stopped);
            }
            self.recorders.advance(at);
            // The first time is before the last evaluation if the group had another interval.
            if at >= last {
                let evaluation = self.wait_for_input(slot, scope).await?;
                let began = self.schedule_now();
                if self.shared.now().is_past(evaluation.wait.began_at, CONFIRM_AFTER) {
                    self.confirm(at).await?;
                }
                self.evaluate(&evaluation).await?;
                self.record_pace(&evaluation, began);
            }
            if self.grid().after(at, interval) > started || at >= newest {
                self.delay = if at > newest { DurationMs::ZERO } else { self.schedule_now().to_ms() - started.to_ms() };
                let GroupStatus { file, name, .. } = &**self.status.lock();
                info!(
                    tenant = named(&self.tenant),
                    file,
                    group = name,
                    evaluated,
                    "this ruler has taken over a rule group"
                );
                return Ok(at);
            }
            slot = if self.has_given_up {
                // While the storage fails, each evaluation would only wait for its timeouts.
                EvaluationSlot { at: newest, missed: 0 }
            } else {
                self.next_slot(at, if self.cannot_catch_up(at) { self.schedule_now() } else { at })
            };
            evaluated += 1;
        }
    }

    /// Waits until the evaluation at `at` is due. Waits for one interval at most, so that evaluations continue if the
    /// clock was set back.
    async fn wait_until(&mut self, at: TimeNs) -> Result<(), Stopped> {
        let interval = self.group.definition().interval;
        let began = self.schedule_now();
        let wait = Duration::from_nanos(u64::try_from(at.since(began)).unwrap_or(0)).min(interval.to_std());
        waiting::pause(&self.stop, wait).await?;
        // A single process that wakes up late has scraped nothing meanwhile.
        if self.term.is_none() && self.schedule_now().is_past(at.max(began), OVERSLEEP_MAX) {
            self.record_stop(began);
        }
        Ok(())
    }

    /// Begins an evaluation, and waits for the samples that it reads. That time does not count in the group's pace.
    async fn wait_for_input(&mut self, slot: EvaluationSlot, scope: Scope) -> Result<Evaluation, LoopEnd> {
        let definition = Arc::clone(self.group.definition());
        let retries = match (&self.term, self.has_given_up) {
            (None, _) => Retries::Useless,
            (Some(_), true) => Retries::Exhausted,
            (Some(_), false) => Retries::Allowed,
        };
        let wait = EvaluationWait::new(
            Arc::clone(&self.shared),
            Arc::clone(&definition),
            self.awaited_tenants.get(&self.shared, &definition),
            self.group.query_time(slot.at, self.shared.query_offset()),
            retries,
            self.stop.clone(),
        );
        {
            let mut waits = std::pin::pin!(async {
                wait.wait_for_samples().await?;
                self.recorders.wait(&wait, slot.at).await
            });
            // An evaluation that is late already, as after a takeover, commits its wait at once.
            let mut commit_in = (slot.at + WAIT_COMMIT_INTERVAL).to_ms() - self.shared.now().to_ms();
            commit_in = commit_in.clamp(DurationMs::ZERO, WAIT_COMMIT_INTERVAL);
            // Cancel-safe because `waits` is polled again.
            while timeout(commit_in.to_std(), &mut waits).await.ok().transpose()?.is_none() {
                commit_in = WAIT_COMMIT_INTERVAL;
                let has_leader = self.shared.control_plane.get().is_some_and(|view| view.has_leader_contact());
                if let Some(term) = self.term.as_mut().filter(|_| has_leader)
                    && term.commit_wait(self.shared.now()).await == CommitOutcome::Superseded
                {
                    return Err(Superseded.into());
                }
            }
        }
        self.add_delay(wait.began_at);
        self.metrics.iterations.inc_by(slot.missed + 1);
        self.metrics.missed.inc_by(slot.missed);
        if slot.missed > 0 {
            warn!(
                tenant = named(&self.tenant),
                file = definition.file,
                group = definition.name,
                missed = slot.missed,
                "a slow evaluation has made the group miss others"
            );
        }
        Ok(Evaluation { at: slot.at, scope, wait: Arc::new(wait) })
    }

    fn record_stop_before_term(&self, last: TimeNs) {
        match self.term.as_ref().and_then(|term| term.after_stop) {
            None => {}
            Some(ClusterStop::Retried) => self.shared.record_stop(self.group.definition(), last),
            Some(ClusterStop::OfRulers | ClusterStop::OfAllRoles) => self.record_stop(last),
        }
    }

    /// A process that has just started has not seen receivers fail. If the previous owner has waited or held alerts,
    /// it may be the receiver that senders lack.
    fn suspect_backlog(&self, last: TimeNs) {
        let started_at = self.shared.started_at;
        let due = last + self.group.definition().interval + self.evaluation_lag();
        let waited_since = self.term.as_ref().filter(|term| term.due_at > due).map(|_| last);
        let held_since =
            self.group.firing_alerts().filter_map(|alert| alert.keep_firing_since).chain(waited_since).min();
        if let Some(since) = held_since.filter(|since| *since < started_at)
            && !self.shared.now().is_past(started_at, JUST_STARTED)
        {
            self.shared.record_stop(self.group.definition(), since);
        }
    }

    /// Records that nothing was scraped or received since that time.
    fn record_stop(&self, since: TimeNs) {
        self.shared.gaps.record(GapScope::AllGroups, None, GapCause::NothingRan, self.shared.now());
        self.shared.record_stop(self.group.definition(), since);
    }

    /// The present, less the evaluation lag. An evaluation is due when this reaches its timestamp.
    fn schedule_now(&self) -> TimeNs {
        self.shared.now() - self.evaluation_lag()
    }

    fn evaluation_lag(&self) -> DurationMs {
        self.shared.evaluation_lag(self.group.definition())
    }

    fn was_unscraped(&self) -> bool {
        self.term.as_ref().is_some_and(|term| term.after_stop == Some(ClusterStop::OfAllRoles))
    }

    /// Records an evaluation that has just ended. `began` is by `schedule_now`.
    fn record_pace(&mut self, evaluation: &Evaluation, began: TimeNs) {
        let now = self.schedule_now();
        self.metrics.lag.set((now.to_ms() - evaluation.at.to_ms()).max(DurationMs::ZERO).as_secs_f64());
        if let Some(delay) = evaluation.wait.delay().filter(|_| !self.has_given_up) {
            self.pace.add_wait(DurationMs(i64::try_from(delay.as_millis()).unwrap_or(i64::MAX)));
        }
        self.pace.record(evaluation.at, began, now);
        if self.has_given_up {
            self.pace.clear_problem();
        }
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
            && (self.term.is_none() || self.schedule_now().is_past(next, BEHIND_MAX))
    }

    /// The time up to which the evaluations after the one at `last` are not skipped.
    fn on_time(&self, last: TimeNs) -> TimeNs {
        let now = self.schedule_now();
        // While the storage fails, evaluations that are made up would fail, too.
        if self.has_given_up || self.cannot_catch_up(last) {
            return now;
        }
        let late_max = match &self.term {
            None => DurationMs::ZERO,
            // Rulers are late by different times, so only the grid skips.
            Some(term) if term.grid != EvaluationGrid::default() => BEHIND_MAX,
            Some(_) => LATE_MAX,
        };
        now - self.delay.max(late_max)
    }
}
