//! Lets equal queries that arrive together wait for the first, whose result they then find in the cache.

use std::collections::HashMap;
use std::collections::hash_map::Entry;

use model::TimestampMs;
use parking_lot::Mutex;
use tokio::sync::watch;

use crate::result_cache::entry::ResultKey;

/// The queries that are running, each with its start. The lock is held for one look-up.
#[derive(Default)]
pub(crate) struct Running(Mutex<HashMap<(ResultKey, TimestampMs), watch::Receiver<()>>>);

/// Equal queries wait until this is dropped.
pub(crate) struct RunningGuard<'a> {
    running: &'a Running,
    query: (ResultKey, TimestampMs),
    _done: watch::Sender<()>,
}

impl Running {
    /// Returns at once if no equal query runs, and otherwise when that query has ended. All waiting queries continue
    /// together, because the first may have stored nothing.
    pub(crate) async fn enter(&self, key: &ResultKey, start: TimestampMs) -> Option<RunningGuard<'_>> {
        let query = (key.clone(), start);
        let mut done = match self.0.lock().entry(query.clone()) {
            Entry::Occupied(first) => first.get().clone(),
            Entry::Vacant(place) => {
                let (_done, receiver) = watch::channel(());
                place.insert(receiver);
                return Some(RunningGuard { running: self, query, _done });
            }
        };
        done.changed().await.ok();
        None
    }
}

impl Drop for RunningGuard<'_> {
    fn drop(&mut self) {
        self.running.0.lock().remove(&self.query);
    }
}
