//! Mechanisms that ask at each refresh interval. Jobs with an equal configuration of a mechanism share its requests.

use std::fmt::Display;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::ServiceDiscovery;
use model::Labels;
use parking_lot::Mutex;
use process::task;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep_until};
use tracing::error;

use crate::group::{Group, Update};
use crate::problems::ProblemSlot;

/// Minimum time for which the answer of a refresh serves the other jobs.
const SHARING_TIME: Duration = Duration::from_millis(100);

/// What an origin has now.
#[derive(Debug, PartialEq)]
pub(crate) struct OriginTargets {
    /// One of a fixed set: a name, a region.
    pub(crate) origin: String,
    pub(crate) targets: Vec<Labels>,
}

#[derive(Clone)]
pub(crate) struct OriginGroups {
    pub(crate) origin: String,
    pub(crate) groups: Vec<Group>,
}

impl From<OriginTargets> for OriginGroups {
    fn from(OriginTargets { origin, targets }: OriginTargets) -> OriginGroups {
        let group = Group { source: origin.clone(), targets, ..Group::default() };
        OriginGroups { origin, groups: if group.targets.is_empty() { Vec::new() } else { vec![group] } }
    }
}

/// Why a refresh has failed.
pub(crate) struct Failure {
    pub(crate) message: String,
    /// How long the server asks to wait.
    pub(crate) retry_after: Option<Duration>,
}

impl<E: Display> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure { message: error.to_string(), retry_after: None }
    }
}

/// The last refresh of a mechanism. It is locked during the next one.
pub(crate) type LastRefresh = tokio::sync::Mutex<Option<Refresh>>;

#[derive(Clone)]
pub(crate) struct Refresh {
    answer: Arc<Result<Vec<OriginGroups>, Failure>>,
    failures_in_a_row: u32,
    next: Instant,
}

/// The last refreshes of all running mechanisms. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Refreshes(Arc<Mutex<Vec<SharedRefresh>>>);

type SharedRefresh = (ServiceDiscovery, Weak<LastRefresh>);

impl Refreshes {
    pub(crate) fn of(&self, mechanism: &ServiceDiscovery) -> Arc<LastRefresh> {
        let mut all = self.0.lock();
        all.retain(|(_, last)| last.strong_count() > 0);
        all.iter().find(|(of, _)| of == mechanism).and_then(|(_, last)| last.upgrade()).unwrap_or_else(|| {
            let last = Arc::default();
            all.push((mechanism.clone(), Arc::downgrade(&last)));
            last
        })
    }
}

/// How a mechanism of one job is asked.
pub(crate) struct Poller {
    /// Its key in the configuration.
    pub(crate) name: &'static str,
    pub(crate) mechanism: usize,
    pub(crate) interval: Duration,
    /// The first delay after a failed refresh. It doubles up to the interval.
    pub(crate) retry_delay_min: Duration,
    pub(crate) last: Arc<LastRefresh>,
    pub(crate) updates: mpsc::Sender<Update>,
    pub(crate) failures: Counter,
    pub(crate) problem: ProblemSlot,
}

impl Poller {
    /// Runs until the job's task is gone. What an origin had last stays while there is no answer for it.
    pub(crate) async fn run<T: Into<OriginGroups>, E: Into<Failure>>(
        self,
        mut ask: impl AsyncFnMut() -> Result<Vec<T>, E>,
    ) {
        let mechanism = self.mechanism;
        loop {
            // Cancel-safe because the next job that gets the lock finds the refresh still due.
            let mut last = self.last.lock().await;
            let began = Instant::now();
            let refresh = match last.clone().filter(|last| last.next > began) {
                Some(current) => current,
                None => {
                    let answer = match task::survive("polled discovery", ask()).await {
                        Some(Ok(found)) => Ok(found.into_iter().map(Into::into).collect()),
                        Some(Err(error)) => Err(error.into()),
                        None => Err("the refresh has panicked".into()),
                    };
                    let failures = last.as_ref().map_or(0, |last| last.failures_in_a_row);
                    last.insert(self.refresh(answer, began, failures)).clone()
                }
            };
            drop(last);
            let found = match &*refresh.answer {
                Ok(found) => {
                    self.problem.clear();
                    found.clone()
                }
                Err(failure) => {
                    self.failures.inc();
                    self.problem.fail(&failure.message);
                    Vec::new()
                }
            };
            for OriginGroups { origin, groups } in found {
                if self.updates.send(Update::Groups { mechanism, origin, groups }).await.is_err() {
                    return;
                }
            }
            if self.updates.send(Update::Completed { mechanism }).await.is_err() {
                return;
            }
            sleep_until(refresh.next).await;
        }
    }

    fn refresh(&self, answer: Result<Vec<OriginGroups>, Failure>, began: Instant, failures: u32) -> Refresh {
        let now = Instant::now();
        let mut next = began + self.interval;
        let mut failures_in_a_row = 0;
        if let Err(Failure { message: error, retry_after }) = &answer {
            error!(mechanism = self.name, %error, "refresh targets failed, the last good ones stay");
            next = next.min(now + self.retry_delay_min * (1 << failures.min(10)));
            next = next.max(now + retry_after.unwrap_or_default());
            failures_in_a_row = failures.saturating_add(1);
        }
        Refresh { answer: Arc::new(answer), failures_in_a_row, next: next.max(now + self.interval.min(SHARING_TIME)) }
    }
}
