//! Mechanisms that ask at each refresh interval.

use std::fmt::Display;
use std::time::Duration;

use model::{DurationMs, Labels};
use process::task;
use prometheus_client::metrics::counter::Counter;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tracing::error;

use crate::group::{Group, Update};
use crate::problems::ProblemSlot;

/// What an origin has now.
#[derive(Debug, PartialEq)]
pub(crate) struct OriginTargets {
    /// One of a fixed set: a name, a region.
    pub(crate) origin: String,
    pub(crate) targets: Vec<Labels>,
}

/// How a mechanism is asked.
pub(crate) struct Poller {
    /// Its key in the configuration.
    pub(crate) name: &'static str,
    pub(crate) mechanism: usize,
    pub(crate) interval: DurationMs,
    pub(crate) updates: mpsc::Sender<Update>,
    /// Counts them.
    pub(crate) failures: Counter,
    pub(crate) problem: ProblemSlot,
}

impl Poller {
    /// Runs until the job's task is gone. What an origin had last stays while there is no answer for it.
    pub(crate) async fn run<E: Display>(self, mut ask: impl AsyncFnMut() -> Result<Vec<OriginTargets>, E>) {
        let Poller { name, mechanism, interval, updates, failures, problem } = self;
        let mut refresh = tokio::time::interval(interval.to_std().max(Duration::from_millis(1)));
        refresh.set_missed_tick_behavior(MissedTickBehavior::Delay);
        loop {
            refresh.tick().await;
            let Some(answer) = task::survive("polled discovery", ask()).await else { continue };
            let found = answer.inspect(|_| problem.clear()).unwrap_or_else(|error| {
                error!(mechanism = name, %error, "refresh targets failed, the last good ones stay");
                failures.inc();
                problem.fail(error);
                Vec::new()
            });
            for OriginTargets { origin, targets } in found {
                let group = Group { source: origin.clone(), targets, ..Group::default() };
                let groups = if group.targets.is_empty() { Vec::new() } else { vec![group] };
                if updates.send(Update::Groups { mechanism, origin, groups }).await.is_err() {
                    return;
                }
            }
            if updates.send(Update::Completed { mechanism }).await.is_err() {
                return;
            }
        }
    }
}
