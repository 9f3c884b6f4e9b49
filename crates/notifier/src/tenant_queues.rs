//! The alerts that wait for one Alertmanager: a queue for each tenant. Tenants take turns.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use model::TenantId;
use tokio::time::Instant;

use crate::queue::AlertQueue;

/// `X-Scope-OrgID` of a request. `None` sends the configured one, if there is any.
pub(crate) type SendingTenant = Option<TenantId>;

/// Counts the items of all [`TenantQueues`] that share one allowance for bursts. Clones share the count.
#[derive(Clone, Debug, Default)]
pub(crate) struct BurstBudget(Arc<AtomicUsize>);

/// Together, the queues hold as much as a single [`AlertQueue`] would. Beyond that, the longest drops its oldest items.
pub(crate) struct TenantQueues<T> {
    /// None of the queues is empty.
    queues: HashMap<SendingTenant, AlertQueue<T>>,
    /// The keys of `queues`, the next one first.
    order: VecDeque<SendingTenant>,
    len: usize,
    capacity: usize,
    burst_max: usize,
    budget: BurstBudget,
}

impl<T> TenantQueues<T> {
    pub(crate) fn new(capacity: usize, burst_max: usize, budget: BurstBudget) -> TenantQueues<T> {
        TenantQueues { queues: HashMap::new(), order: VecDeque::new(), len: 0, capacity, burst_max, budget }
    }

    /// Adds items. Returns the number of dropped items, old or new.
    pub(crate) fn push(&mut self, sender: SendingTenant, items: Vec<T>, now: Instant) -> usize {
        if items.is_empty() {
            return 0;
        }
        let of_others = self.budget.0.load(Ordering::Relaxed) - self.len;
        let burst_max = self.burst_max.saturating_sub(of_others);
        let offered = self.len + items.len();
        let queue = self.queues.entry(sender).or_insert_with_key(|sender| {
            self.order.push_back(sender.clone());
            AlertQueue::new(self.capacity, burst_max)
        });
        queue.set_burst_max(burst_max);
        let mut len = offered - queue.push(items.into_iter(), now);
        let len_max = self.capacity.saturating_add(burst_max);
        while len > len_max
            && let Some(longest) = self.queues.values_mut().max_by_key(|queue| queue.len())
        {
            len -= longest.take((len - len_max).min(longest.len().div_ceil(2))).len();
        }
        if len < offered {
            self.remove_empty();
        }
        self.set_len(len);
        offered - len
    }

    /// Drops the late items of a sender. Returns their number.
    pub(crate) fn drop_late(&mut self, sender: &SendingTenant, now: Instant) -> usize {
        let Some(queue) = self.queues.get_mut(sender) else { return 0 };
        let dropped = queue.take(queue.late_count(now)).len();
        self.remove_empty();
        self.set_len(self.len - dropped);
        dropped
    }

    /// Removes the oldest items of the next tenant, at most `count`.
    pub(crate) fn take(&mut self, count: usize) -> Option<(SendingTenant, Vec<T>)> {
        let sender = self.order.pop_front()?;
        let queue = self.queues.get_mut(&sender).expect("the order lists the queues");
        let taken = queue.take(count);
        if queue.len() == 0 {
            self.queues.remove(&sender);
        } else {
            self.order.push_back(sender.clone());
        }
        self.set_len(self.len - taken.len());
        Some((sender, taken))
    }

    pub(crate) fn clear(&mut self) {
        self.queues.clear();
        self.order.clear();
        self.set_len(0);
    }

    pub(crate) fn len(&self) -> usize {
        self.len
    }

    fn remove_empty(&mut self) {
        self.queues.retain(|_, queue| queue.len() > 0);
        self.order.retain(|sender| self.queues.contains_key(sender));
    }

    fn set_len(&mut self, len: usize) {
        self.budget.0.fetch_add(len, Ordering::Relaxed);
        self.budget.0.fetch_sub(std::mem::replace(&mut self.len, len), Ordering::Relaxed);
    }
}

impl<T> Drop for TenantQueues<T> {
    fn drop(&mut self) {
        self.set_len(0);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tenants_take_turns_and_a_flood_drops_only_its_own_alerts() {
        let mut queues = TenantQueues::new(4, 2, BurstBudget::default());
        let now = Instant::now();
        let [a, b] = ["a", "b"].map(TenantId::new);
        assert_eq!(queues.push(a.clone(), (1..=7).collect(), now), 1);
        assert_eq!(queues.push(b.clone(), vec![10, 11], now), 2);
        assert_eq!(queues.push(a.clone(), vec![8], now), 1);
        let requests = Vec::from_iter(std::iter::from_fn(|| queues.take(3)));
        assert_eq!(requests, [(a.clone(), vec![5, 6, 7]), (b, vec![10, 11]), (a, vec![8])]);
        assert_eq!(queues.len(), 0);
    }

    #[test]
    fn alertmanagers_of_tenants_share_one_burst() {
        let budget = BurstBudget::default();
        let now = Instant::now();
        let [mut first, mut second] = [(); 2].map(|()| TenantQueues::new(2, 10, budget.clone()));
        assert_eq!(first.push(None, vec![0; 12], now), 0);
        assert_eq!(second.push(None, vec![0; 12], now), 10);
        drop(first);
        assert_eq!(second.push(None, vec![0; 10], now), 0);
    }
}
