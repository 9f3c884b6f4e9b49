//! A semaphore that serves waiting tenants in turn.

use std::collections::{HashMap, VecDeque};
use std::sync::Arc;

use model::TenantId;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::Sharing;

/// Permits that tenants share. Each tenant's requests are served in order, and the tenants in turn. While tenants are
/// enabled, one tenant holds at most three quarters of the permits, or one request of any size.
///
/// Callers bound the number of waiting requests.
#[derive(Clone)]
pub struct FairSemaphore(Arc<Shared>);

/// Permits that return when this is dropped.
pub struct Permit {
    shared: Arc<Shared>,
    tenant: TenantId,
    request: u64,
    permits: usize,
}

struct Shared {
    permits: usize,
    sharing: Sharing,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    held: usize,
    requests: u64,
    /// Tenants that hold permits or wait for some.
    accounts: HashMap<TenantId, Account>,
    /// Tenants that wait, the next one first.
    order: VecDeque<TenantId>,
}

#[derive(Default)]
struct Account {
    held: usize,
    /// The tenant's waiting requests, in order.
    waiting: VecDeque<Waiter>,
}

struct Waiter {
    request: u64,
    permits: usize,
    wake: oneshot::Sender<()>,
}

impl FairSemaphore {
    pub fn new(permits: usize, tenants: impl Into<Sharing>) -> FairSemaphore {
        FairSemaphore(Arc::new(Shared { permits: permits.max(1), sharing: tenants.into(), state: Mutex::default() }))
    }

    /// Waits for `permits`, or for all of them if there are fewer. Cancel-safe.
    pub async fn acquire(&self, tenant: &TenantId, permits: usize) -> Permit {
        let (permit, granted) = self.enqueue(tenant, permits);
        granted.await.expect("only the `Permit` removes its waiter without waking it");
        permit
    }

    /// `None` if the request would have to wait.
    pub fn try_acquire(&self, tenant: &TenantId, permits: usize) -> Option<Permit> {
        let (permit, mut granted) = self.enqueue(tenant, permits);
        granted.try_recv().is_ok().then_some(permit)
    }

    /// Permits that all tenants hold.
    pub fn held(&self) -> usize {
        self.0.state.lock().held
    }

    /// Requests of this tenant that wait.
    pub fn waiting(&self, tenant: &TenantId) -> usize {
        self.0.state.lock().accounts.get(tenant).map_or(0, |account| account.waiting.len())
    }

    fn enqueue(&self, tenant: &TenantId, permits: usize) -> (Permit, oneshot::Receiver<()>) {
        let permits = permits.clamp(1, self.0.permits);
        let (wake, granted) = oneshot::channel();
        let mut guard = self.0.state.lock();
        let state = &mut *guard;
        state.requests += 1;
        let request = state.requests;
        let account = state.accounts.entry(tenant.clone()).or_default();
        if account.waiting.is_empty() {
            state.order.push_back(tenant.clone());
        }
        account.waiting.push_back(Waiter { request, permits, wake });
        self.0.grant(state);
        (Permit { shared: self.0.clone(), tenant: tenant.clone(), request, permits }, granted)
    }
}

impl Shared {
    fn grant(&self, state: &mut State) {
        let share = self.sharing.share_of(self.permits);
        let mut next = 0;
        while let Some(account) = state.order.get(next).and_then(|tenant| state.accounts.get_mut(tenant)) {
            let permits = account.waiting[0].permits;
            if account.held > 0 && permits > share.saturating_sub(account.held) {
                next += 1;
                continue;
            }
            // Smaller requests do not overtake this one, or it might wait for ever.
            if permits > self.permits - state.held {
                return;
            }
            account.held += permits;
            state.held += permits;
            if let Some(waiter) = account.waiting.pop_front() {
                // If the request was cancelled, its `Permit` returns the permits.
                waiter.wake.send(()).unwrap_or_default();
            }
            let served = state.order.remove(next);
            state.order.extend(served.filter(|_| !account.waiting.is_empty()));
        }
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        let mut guard = self.shared.state.lock();
        let state = &mut *guard;
        let account = state.accounts.get_mut(&self.tenant).expect("a `Permit` keeps its account");
        if let Ok(place) = account.waiting.binary_search_by_key(&self.request, |waiter| waiter.request) {
            account.waiting.remove(place);
            if account.waiting.is_empty() {
                state.order.retain(|tenant| *tenant != self.tenant);
            }
        } else {
            account.held -= self.permits;
            state.held -= self.permits;
        }
        if account.held == 0 && account.waiting.is_empty() {
            state.accounts.remove(&self.tenant);
        }
        self.shared.grant(state);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    fn enabled(permits: usize) -> (FairSemaphore, [TenantId; 3]) {
        let tenants = Sharing::new(|| true);
        (FairSemaphore::new(permits, tenants), ["a", "b", "c"].map(|name| TenantId::new(name).unwrap()))
    }

    #[test]
    fn a_tenant_holds_three_quarters_only_if_tenants_are_enabled() {
        let take_all = |semaphore: &FairSemaphore, tenant| {
            std::iter::from_fn(|| semaphore.try_acquire(tenant, 1)).collect::<Vec<_>>()
        };
        let (semaphore, [a, b, _]) = enabled(8);
        let held = take_all(&semaphore, &a);
        assert_eq!((held.len(), take_all(&semaphore, &b).len()), (6, 2));
        assert_eq!(take_all(&FairSemaphore::new(8, Sharing::default()), &a).len(), 8);
        assert_eq!(take_all(&enabled(1).0, &a).len(), 1);
    }

    #[test]
    fn a_flood_delays_another_tenant_by_one_request() {
        let (semaphore, [a, b, c]) = enabled(1);
        let first = semaphore.try_acquire(&c, 1).unwrap();
        let mut waiting = [&a, &a, &a, &b].map(|tenant| Box::pin(semaphore.acquire(tenant, 1)));
        assert!(waiting.iter_mut().all(|request| request.now_or_never().is_none()));
        assert_eq!(semaphore.waiting(&a), 3);
        drop(first);
        for next in [0, 3, 1, 2] {
            assert!((&mut waiting[next]).now_or_never().is_some(), "{next}");
        }
        assert_eq!(semaphore.held(), 0);
    }

    #[test]
    fn a_large_request_is_not_overtaken_and_a_cancelled_one_holds_nothing() {
        let (semaphore, [a, b, c]) = enabled(8);
        let small = semaphore.try_acquire(&a, 1).unwrap();
        let mut large = Box::pin(semaphore.acquire(&b, 100));
        assert!((&mut large).now_or_never().is_none());
        assert!(semaphore.try_acquire(&c, 1).is_none());
        drop(small);
        assert_eq!(semaphore.held(), 8);
        drop(large);
        assert_eq!(semaphore.held(), 0);
        assert!(semaphore.0.state.lock().accounts.is_empty());
    }
}
