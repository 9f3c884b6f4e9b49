//! Runs the mechanisms that poll at each refresh interval.

use std::collections::HashSet;
use std::fmt::Display;
use std::sync::Arc;
use std::time::Duration;

use process::task;
use tokio::time::{Instant, sleep_until};
use tracing::error;

use crate::DiscoveryMetrics;
use crate::feed::Subscribers;
use crate::group::OriginGroups;
use crate::listing::TargetListing;
use crate::problems::ProblemSlot;
use crate::publisher::Publisher;

/// Why a refresh has failed.
pub(crate) struct RefreshFailure {
    pub(crate) message: String,
    /// The delay that the server has requested before a retry.
    pub(crate) retry_after: Option<Duration>,
}

impl<E: Display> From<E> for RefreshFailure {
    fn from(error: E) -> RefreshFailure {
        RefreshFailure { message: error.to_string(), retry_after: None }
    }
}

/// The result of a refresh.
pub(crate) trait Refreshed {
    /// `Err` if a part of the refresh has failed.
    fn publish(self, publisher: &Publisher) -> Result<(), RefreshFailure>;
}

/// For a fixed set of origins. Those that are left out keep their targets.
impl<T: Into<OriginGroups>> Refreshed for Vec<T> {
    fn publish(self, publisher: &Publisher) -> Result<(), RefreshFailure> {
        for found in self {
            publisher.replace(found);
        }
        Ok(())
    }
}

impl Refreshed for TargetListing {
    fn publish(self, publisher: &Publisher) -> Result<(), RefreshFailure> {
        let found: HashSet<&String> = self.found.iter().map(|found| &found.origin).collect();
        for origin in publisher.origins() {
            if !found.contains(&origin) && !self.keeps(&origin) {
                publisher.replace(OriginGroups { origin, groups: Vec::new() });
            }
        }
        let error = self.error();
        self.found.publish(publisher)?;
        error.map_or(Ok(()), |error| Err(error.into()))
    }
}

/// Polls one mechanism and publishes its results.
pub(crate) struct Poller {
    pub(crate) name: &'static str,
    pub(crate) interval: Duration,
    /// The first delay after a failed refresh. It doubles up to the interval.
    pub(crate) retry_delay_min: Duration,
    pub(crate) publisher: Arc<Publisher>,
    pub(crate) metrics: DiscoveryMetrics,
    pub(crate) subscribers: Subscribers,
    pub(crate) problem: ProblemSlot,
}

impl Poller {
    /// Never returns.
    pub(crate) async fn run<T: Refreshed, E: Into<RefreshFailure>>(
        self,
        mut request: impl AsyncFnMut() -> Result<T, E>,
    ) {
        let mut retry_delay = self.retry_delay_min;
        loop {
            let mut next = Instant::now() + self.interval;
            let response = match task::survive("polled discovery", request()).await {
                Some(response) => response.map_err(Into::into),
                None => Err(RefreshFailure::from("the refresh has panicked")),
            };
            match response.and_then(|found| found.publish(&self.publisher)) {
                Ok(()) => {
                    self.problem.clear();
                    retry_delay = self.retry_delay_min;
                }
                Err(RefreshFailure { message, retry_after }) => {
                    self.report(&message);
                    let now = Instant::now();
                    next = next.min(now + retry_delay).max(now + retry_after.unwrap_or_default());
                    retry_delay = self.interval.min(2 * retry_delay);
                }
            }
            self.publisher.complete();
            sleep_until(next).await;
        }
    }

    fn report(&self, error: &str) {
        let mechanism = format!("{}_sd_configs", self.name);
        error!(mechanism, %error, "refresh targets failed, the last good ones stay");
        self.problem.fail_refresh(error);
        for job in self.subscribers.names() {
            self.metrics.refresh_failures(self.name, &job).inc();
        }
    }
}
