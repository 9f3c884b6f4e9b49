//! Lets an evaluation wait for samples that are on their way, and retries its queries and writes while nodes do not
//! respond. So a failure that loses no sample only delays the evaluation.
//!
//! `scrapes.rs` knows the scrapes that are not written yet, and `backlogs.rs` the senders that Narthex has held up.
//! Afterwards groups catch up side by side, and `catch_up.rs` keeps them in order.

mod catch_up;
mod scrapes;
mod scrapes_of_0_9;

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use model::{DurationMs, TenantId, TimestampMs};
use parking_lot::Mutex;
use rules::{GroupDefinition, RuleDefinition, TimeNs};
use tokio::sync::watch;
use tokio::time::{Instant, timeout};
use tracing::info;

pub(crate) use self::catch_up::{GroupProgress, RecorderWait};
pub(crate) use self::scrapes::ScrapeReports;
use crate::StorageError;
use crate::backlogs::SenderBacklog;
use crate::holds::is_scraped;
use crate::problems::named;
use crate::recorders::Recorders;
use crate::runner::RunnerShared;

/// An evaluation waits at most this long: a minute for stalled writes, and a minute for what has piled up meanwhile.
pub(crate) const WAIT_MAX: Duration = Duration::from_secs(120);
/// For how long after its start an evaluation is retried. Another ruler takes over sooner if this one has failed.
const RETRY_TIME: Duration = Duration::from_secs(60);
/// Scrapers and senders retry within this time, so the storage may be back this long before they write again.
const RECOVERY_TIME: Duration = Duration::from_secs(10);
const RETRY_PAUSE: Duration = Duration::from_millis(500);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);
/// A shorter wait is usual on slow disks, and is not logged.
const LONG_WAIT_MIN: Duration = Duration::from_secs(5);

/// The group must stop.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stopped;

/// What an evaluation does if the storage is unavailable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Retries {
    Allowed,
    /// A single process has no other node to try.
    Useless,
    /// The last evaluation has given up. More retries would only delay the rules that do not need the failed nodes.
    Exhausted,
}

/// The waits and retries of one evaluation.
pub(crate) struct EvaluationWait {
    shared: Arc<RunnerShared>,
    group: Arc<GroupDefinition>,
    /// See [`AwaitedTenants`].
    tenants: Arc<[TenantId]>,
    query_time: TimestampMs,
    retries: Retries,
    stop: watch::Receiver<bool>,
    pub(crate) began_at: TimeNs,
    began: Instant,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    /// From the start of the first query or write that was delayed, to the end of the last.
    delayed: Option<(Instant, Instant)>,
    waited_until: Option<Instant>,
    is_querying: bool,
    has_failed_query: bool,
    /// When a query first succeeded after a failed one.
    recovered_at: Option<Instant>,
    has_given_up: bool,
}

/// The tenants whose samples a group waits for: those that its rules read, directly or through recording rules.
#[derive(Default)]
pub(crate) struct AwaitedTenants {
    found_with: Weak<Recorders>,
    tenants: Arc<[TenantId]>,
}

impl AwaitedTenants {
    pub(crate) fn get(&mut self, shared: &RunnerShared, group: &GroupDefinition) -> Arc<[TenantId]> {
        let recorders = shared.recorders();
        if self.found_with.as_ptr() != Arc::as_ptr(&recorders) {
            let reading =
                group.rules.iter().filter(|rule| !rule.expr.selectors().is_empty() && group.failure.is_none());
            let tenants = BTreeSet::from_iter(reading.flat_map(|rule| recorders.input_tenants(group, rule)));
            *self = AwaitedTenants { found_with: Arc::downgrade(&recorders), tenants: tenants.into_iter().collect() };
        }
        Arc::clone(&self.tenants)
    }
}

/// Sleeps, unless the group must stop.
pub(crate) async fn pause(stop: &watch::Receiver<bool>, time: Duration) -> Result<(), Stopped> {
    // Cancel-safe because nothing is lost with the wait.
    match timeout(time, stop.clone().wait_for(|stop| *stop)).await {
        Ok(_) => Err(Stopped),
        Err(_) => Ok(()),
    }
}

impl EvaluationWait {
    pub(crate) fn new(
        shared: Arc<RunnerShared>,
        group: Arc<GroupDefinition>,
        tenants: Arc<[TenantId]>,
        query_time: TimestampMs,
        retries: Retries,
        stop: watch::Receiver<bool>,
    ) -> EvaluationWait {
        let state = Mutex::new(State { has_failed_query: retries == Retries::Exhausted, ..State::default() });
        let began_at = shared.now();
        EvaluationWait { shared, group, tenants, query_time, retries, stop, began_at, began: Instant::now(), state }
    }

    /// For how long retries and waits have delayed the queries and writes. `None` if they have not.
    pub(crate) fn delay(&self) -> Option<Duration> {
        self.state.lock().delayed.map(|(from, until)| until - from)
    }

    /// Whether the last attempt of a query or write has failed because the storage was unavailable.
    pub(crate) fn has_given_up(&self) -> bool {
        self.state.lock().has_given_up
    }

    /// For how long the evaluation has tried in vain. Its waits count only if the storage is unavailable after them.
    pub(crate) fn failing_for(&self) -> DurationMs {
        let state = self.state.lock();
        let since = state.waited_until.filter(|_| !state.has_given_up).unwrap_or(self.began);
        DurationMs(i64::try_from(since.elapsed().as_millis()).unwrap_or(i64::MAX))
    }

    /// The query time from which evaluations of the group would have to wait for a scrape.
    pub(crate) fn unwritten_from(&self) -> Option<TimestampMs> {
        self.tenants.iter().filter_map(|tenant| self.shared.scrapes.oldest_awaited(tenant, false)).min()
    }

    /// Returns when the samples up to the query time can be read, or will not come soon.
    pub(crate) async fn wait_for_samples(&self) -> Result<(), Stopped> {
        let Some(cause) = self.cause() else { return Ok(()) };
        let began = Instant::now();
        while self.cause().is_some() {
            self.wait_a_moment().await?;
        }
        if began.elapsed() >= LONG_WAIT_MIN {
            self.shared.progress.begin_catch_up(&self.tenants);
            let GroupDefinition { tenant, file, name, .. } = &*self.group;
            let seconds = began.elapsed().as_secs();
            info!(tenant = named(tenant), file, group = name, cause, seconds, "an evaluation has waited for samples");
        }
        Ok(())
    }

    /// Like [`EvaluationWait::retry`], for the query of `rule`. If samples turn out to be on their way, it waits for them,
    /// calls `forget_reads`, and runs the query again.
    pub(crate) async fn query<T, F>(
        &self,
        rule: &RuleDefinition,
        forget_reads: impl Fn(),
        query: impl Fn() -> F,
    ) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        self.state.lock().is_querying = true;
        let attempt = || async {
            // The samples may arrive while the query runs, and only some in time.
            let is_early = self.cause().is_some();
            let result = query().await;
            self.state.lock().has_failed_query |= matches!(result, Err(StorageError::Unavailable(_)));
            Ok((result?, is_early))
        };
        loop {
            let began = Instant::now();
            let (result, is_early) = self.retry(attempt).await?;
            if rule.expr.selectors().is_empty() {
                return Ok(result);
            }
            self.record_success();
            if !is_early && self.cause().is_none() {
                return Ok(result);
            }
            drop(result);
            let waited = self.wait_for_samples().await;
            self.record_delay(began);
            if waited.is_err() {
                self.state.lock().has_given_up = true;
                return Err(StorageError::Unavailable("samples are still being written".to_owned()));
            }
            forget_reads();
        }
    }

    /// Calls `attempt` until it succeeds, fails for good, or the time is over.
    pub(crate) async fn retry<T, F>(&self, attempt: impl Fn() -> F) -> Result<T, StorageError>
    where
        F: Future<Output = Result<T, StorageError>>,
    {
        let began = Instant::now();
        let mut result = attempt().await;
        while let Err(StorageError::Unavailable(_)) = &result {
            if !self.may_retry() || pause(&self.stop, RETRY_PAUSE).await.is_err() {
                self.state.lock().has_given_up = true;
                break;
            }
            result = attempt().await;
            self.record_delay(began);
            if result.is_ok() && began.elapsed() >= LONG_WAIT_MIN {
                self.shared.progress.begin_catch_up(&self.tenants);
            }
        }
        result
    }

    async fn wait_a_moment(&self) -> Result<(), Stopped> {
        pause(&self.stop, CHECK_INTERVAL).await?;
        self.state.lock().waited_until = Some(Instant::now());
        Ok(())
    }

    fn may_retry(&self) -> bool {
        let has_just_waited = self.state.lock().waited_until.is_some_and(|at| at.elapsed() < RECOVERY_TIME);
        self.retries == Retries::Allowed && (self.began.elapsed() <= RETRY_TIME || has_just_waited)
    }

    fn record_success(&self) {
        let mut state = self.state.lock();
        if state.has_failed_query {
            state.recovered_at.get_or_insert_with(Instant::now);
        }
    }

    fn record_delay(&self, began: Instant) {
        let delayed = &mut self.state.lock().delayed;
        *delayed = Some((delayed.map_or(began, |(from, _)| from.min(began)), Instant::now()));
    }

    /// What the evaluation has to wait for.
    fn cause(&self) -> Option<&'static str> {
        if self.began.elapsed() >= WAIT_MAX {
            return None;
        }
        let has_just_recovered = {
            let state = self.state.lock();
            state.is_querying
                && state.has_failed_query
                && state.recovered_at.is_none_or(|at| at.elapsed() < RECOVERY_TIME)
        };
        self.tenants.iter().find_map(|tenant| {
            if self.shared.scrapes.oldest_awaited(tenant, has_just_recovered).is_some_and(|at| at <= self.query_time) {
                return Some("unwritten scrapes");
            }
            self.awaits_senders(tenant, has_just_recovered).then_some("the backlog of senders")
        })
    }

    fn awaits_senders(&self, tenant: &TenantId, has_just_recovered: bool) -> bool {
        let Some(sites) = self.shared.sites.get().filter(|_| self.shared.settings.holds_alerts) else { return false };
        let (backlog, are_stranded) = {
            let backlogs = self.shared.backlogs.lock();
            if !backlogs.delays(tenant, self.query_time.into(), has_just_recovered, self.shared.now()) {
                return false;
            }
            (backlogs.for_tenant(tenant), backlogs.has_stranded_senders(tenant, self.shared.now()))
        };
        let survey = sites.last_survey(tenant);
        // The failure of a node must not delay alerts over scraped samples.
        if are_stranded && survey.has_own_targets() {
            return false;
        }
        let has_senders =
            backlog == Some(SenderBacklog::Expected) || sites.has_pushed(tenant) && !survey.has_only_own_targets();
        let mut selectors =
            self.group.rules.iter().filter(|rule| !rule.opts_out_of_holds()).flat_map(|rule| rule.expr.selectors());
        has_senders && selectors.any(|selector| !is_scraped(&survey, selector))
    }
}
