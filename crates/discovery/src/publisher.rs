//! Stores the last groups of each origin of a mechanism within a budget, and publishes them.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use limits::{Budget, Reservation};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tracing::warn;

use crate::TargetGroups;
use crate::group::{DiscoveredGroup, OriginGroups};
use crate::problems::ProblemSlot;

/// Time to wait for more changes after the first, because a deployment changes several files at once. It is short
/// compared with scrape intervals, so that new targets are scraped within one interval.
const DEBOUNCE: Duration = Duration::from_millis(20);

pub(crate) struct Publisher {
    /// The lock is never held across an await.
    state: Mutex<State>,
    due: Notify,
    problem: ProblemSlot,
}

#[derive(Default)]
struct State {
    by_origin: BTreeMap<String, Vec<Arc<DiscoveredGroup>>>,
    reservation: Reservation,
    /// Origins whose newest groups did not fit into the budget.
    rejected: BTreeSet<String>,
    is_complete: bool,
    has_changed: bool,
}

impl Publisher {
    pub(crate) fn new(budget: &Budget, problem: ProblemSlot) -> Publisher {
        let state = State { reservation: budget.reservation(), ..State::default() };
        Publisher { state: Mutex::new(state), due: Notify::new(), problem }
    }

    /// Replaces the groups of an origin. Returns false if they exceed the budget: then the old ones stay, and the
    /// mechanism must offer them again.
    pub(crate) fn replace(&self, found: impl Into<OriginGroups>) -> bool {
        let OriginGroups { origin, groups } = found.into();
        let state = &mut *self.state.lock();
        let old = state.by_origin.get(&origin).map_or(&[][..], Vec::as_slice);
        let other_bytes = state.reservation.bytes() - old.iter().map(|group| group.bytes()).sum::<usize>();
        if let Err(error) =
            state.reservation.resize(other_bytes + groups.iter().map(DiscoveredGroup::bytes).sum::<usize>())
        {
            if state.rejected.is_empty() {
                warn!(%error, "new targets wait for memory");
            }
            self.problem.fail(error);
            state.rejected.insert(origin);
            return false;
        }
        if state.rejected.remove(&origin) && state.rejected.is_empty() {
            self.problem.clear();
        }
        let reused = |(index, group): (usize, DiscoveredGroup)| match old.get(index) {
            Some(same) if **same == group => same.clone(),
            _ => Arc::new(group),
        };
        let groups = Vec::from_iter(groups.into_iter().enumerate().map(reused));
        state.has_changed |= groups != old;
        if groups.is_empty() {
            state.by_origin.remove(&origin);
        } else {
            state.by_origin.insert(origin, groups);
        }
        true
    }

    /// The origins that have groups, or wait for memory.
    pub(crate) fn origins(&self) -> Vec<String> {
        let state = self.state.lock();
        state.by_origin.keys().chain(&state.rejected).cloned().collect()
    }

    pub(crate) fn has_rejected(&self) -> bool {
        !self.state.lock().rejected.is_empty()
    }

    /// Publishes the changes soon. Returns whether there are any.
    pub(crate) fn flush(&self) -> bool {
        let has_changed = std::mem::take(&mut self.state.lock().has_changed);
        if has_changed {
            self.due.notify_one();
        }
        has_changed
    }

    /// Flushes, and records that the mechanism has read all of its origins, successfully or not.
    pub(crate) fn complete(&self) {
        if !std::mem::replace(&mut self.state.lock().is_complete, true) {
            self.due.notify_one();
        }
        self.flush();
    }

    pub(crate) async fn run(self: Arc<Self>, known: watch::Sender<TargetGroups>) {
        loop {
            self.due.notified().await;
            tokio::time::sleep(DEBOUNCE).await;
            let current = self.current();
            if *known.borrow() != current {
                known.send_replace(current);
            }
        }
    }

    fn current(&self) -> TargetGroups {
        let state = self.state.lock();
        let groups = state.by_origin.values().flatten().cloned().collect();
        TargetGroups { groups: Arc::new(groups), is_complete: state.is_complete }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::problems::Problems;

    #[test]
    fn an_origin_replaces_its_groups_and_unchanged_ones_keep_their_address() {
        let budget = Budget::default();
        let publisher = Publisher::new(&budget, Problems::default().slot(String::new()));
        let replace = |addresses: &[&str]| {
            let group = |address: &&str| DiscoveredGroup {
                targets: vec![crate::target(address)],
                ..DiscoveredGroup::default()
            };
            publisher.replace(OriginGroups { origin: "f".to_owned(), groups: addresses.iter().map(group).collect() });
            publisher.flush()
        };
        assert!(replace(&["a", "b"]) && !replace(&["a", "b"]));
        let before = publisher.current().groups;
        assert!(replace(&["a", "c"]));
        let after = publisher.current().groups;
        assert!(Arc::ptr_eq(&before[0], &after[0]) && after[1].targets == [crate::target("c")]);
        assert!(replace(&[]) && !replace(&[]));
        assert_eq!((publisher.current().groups.len(), budget.used_bytes()), (0, 0));
    }
}
