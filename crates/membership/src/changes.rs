//! Logs changes of the cluster: its promise, and what endangers it.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, Promise, Shortcoming, shortcomings};
use futures::future::BoxFuture;
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::Instant;

/// When this node noticed each shortcoming of the cluster. Clones share the record.
#[derive(Clone, Debug, Default)]
pub struct ShortcomingTimes(Arc<Mutex<Vec<(Shortcoming, Instant)>>>);

impl ShortcomingTimes {
    /// How long ago this node noticed `shortcoming`. `None` if it was there before the node started.
    pub fn age(&self, shortcoming: &Shortcoming) -> Option<Duration> {
        let noticed = self.0.lock();
        noticed.iter().find(|(known, _)| is_same(known, shortcoming)).map(|(_, at)| at.elapsed())
    }

    fn update(&self, changes: &[Change]) {
        let mut noticed = self.0.lock();
        for change in changes {
            match change {
                Change::Appeared(shortcoming) if noticed.iter().any(|(known, _)| is_same(known, shortcoming)) => {}
                Change::Appeared(shortcoming) => noticed.push((shortcoming.clone(), Instant::now())),
                Change::Resolved(shortcoming) => noticed.retain(|(known, _)| !is_same(known, shortcoming)),
                Change::Promise(_) => {}
            }
        }
    }
}

/// Logs each change, and records it in `noticed`, until no one updates the map any more.
#[inline(never)]
pub fn log_changes(mut map: watch::Receiver<Arc<ClusterMap>>, noticed: ShortcomingTimes) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let mut last_logged = LastLogged::default();
        loop {
            let current = map.borrow_and_update().clone();
            let is_first = last_logged.promise.is_none();
            let changes = last_logged.changes(&current);
            changes.iter().for_each(log);
            if !is_first {
                noticed.update(&changes);
            }
            if map.changed().await.is_err() {
                return;
            }
        }
    })
}

fn log(change: &Change) {
    match change {
        Change::Promise(promise) => tracing::info!(%promise, "the cluster's promise"),
        Change::Appeared(shortcoming) if is_startup(shortcoming) => {
            tracing::info!(reason = %shortcoming, "the cluster is not complete yet");
        }
        Change::Appeared(shortcoming) => tracing::warn!(reason = %shortcoming, "the cluster is degraded"),
        Change::Resolved(shortcoming) => tracing::info!(was = %shortcoming, "a shortcoming of the cluster has ended"),
    }
}

/// Whether two shortcomings are the same one. They are if only their numbers or the state of their member differ.
fn is_same(a: &Shortcoming, b: &Shortcoming) -> bool {
    (a.kind(), a.group(), a.member()) == (b.kind(), b.group(), b.member())
}

/// Whether each new cluster has this shortcoming for a while.
fn is_startup(shortcoming: &Shortcoming) -> bool {
    match shortcoming {
        Shortcoming::NotCreated
        | Shortcoming::Waiting { .. }
        | Shortcoming::NotPlaced { .. }
        | Shortcoming::OwnsNothing { .. } => true,
        Shortcoming::TooFewZones { .. }
        | Shortcoming::MemberMissing { .. }
        | Shortcoming::MemberWiped { .. }
        | Shortcoming::MemberUnfilled { .. } => false,
    }
}

/// A change to log.
#[derive(Clone, Debug, PartialEq, Eq)]
enum Change {
    /// The cluster has this promise now.
    Promise(Promise),
    Appeared(Shortcoming),
    Resolved(Shortcoming),
}

/// What was logged last.
#[derive(Debug, Default)]
struct LastLogged {
    promise: Option<Promise>,
    shortcomings: Vec<Shortcoming>,
}

impl LastLogged {
    /// The changes since the last map. None until there is a map. Until then, `/-/ready` gives the reason.
    fn changes(&mut self, map: &ClusterMap) -> Vec<Change> {
        if map.cluster().is_none() {
            return Vec::new();
        }
        let mut changes = Vec::new();
        let promise = Promise::from_map(map);
        if promise != self.promise {
            self.promise = promise;
            changes.extend(promise.map(Change::Promise));
        }
        let before = std::mem::replace(&mut self.shortcomings, shortcomings(map));
        changes.extend(self.shortcomings.iter().filter(|now| !before.contains(now)).cloned().map(Change::Appeared));
        let goes_on = |then: &Shortcoming| self.shortcomings.iter().any(|now| is_same(now, then));
        changes.extend(before.into_iter().filter(|then| !goes_on(then)).map(Change::Resolved));
        changes
    }
}

#[cfg(test)]
mod tests;
