//! Bounds the tasks that run and wait.

use std::time::Duration;

use model::TenantId;
use tenants::{FairSemaphore, Permit, Tenants};

/// How long a task waits for its turn. A rule has a short time, and must not spend it here.
const QUERY_WAIT_MAX: Duration = Duration::from_secs(10);
const RULE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The task limits of a node. Rules have the same limits separately, so that queries cannot keep them waiting.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Threads that compute.
    pub threads: usize,
    /// Tasks that read and compute at the same time.
    pub running_max: usize,
    /// Tasks that wait for their turn.
    pub waiting_max: usize,
}

impl Limits {
    /// Half of the cores stay free for writes. Each running task takes the locks of the head, so there are few.
    pub fn for_ingester(cores: usize) -> Limits {
        let threads = (cores / 2).max(1);
        Limits { threads, running_max: threads + 1, waiting_max: 64 }
    }

    /// Tasks of a store also wait for the bucket, so more of them run than there are cores.
    pub fn for_store(cores: usize) -> Limits {
        Limits { threads: cores, running_max: 2 * cores + 2, waiting_max: 128 }
    }
}

pub(crate) struct TaskSlots {
    queries: Queue,
    rules: Queue,
}

struct Queue {
    running: FairSemaphore,
    /// A task is rejected at once if it gets none of these permits. One tenant cannot take all.
    waiting: FairSemaphore,
    wait_max: Duration,
}

impl TaskSlots {
    pub(crate) fn new(limits: Limits, tenants: &Tenants) -> TaskSlots {
        let queue = |wait_max| Queue {
            running: FairSemaphore::new(limits.running_max, tenants.clone()),
            waiting: FairSemaphore::new(limits.waiting_max, tenants.clone()),
            wait_max,
        };
        TaskSlots { queries: queue(QUERY_WAIT_MAX), rules: queue(RULE_WAIT_MAX) }
    }

    /// Waits for the turn of a task. `None` if the node is busy.
    pub(crate) async fn admit(&self, tenant: &TenantId, is_rule: bool) -> Option<Permit> {
        let queue = if is_rule { &self.rules } else { &self.queries };
        if let Some(permit) = queue.running.try_acquire(tenant, 1) {
            return Some(permit);
        }
        let _place = queue.waiting.try_acquire(tenant, 1)?;
        tokio::time::timeout(queue.wait_max, queue.running.acquire(tenant, 1)).await.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;
    use tenants::TenantsFile;

    use super::*;

    #[tokio::test]
    async fn tasks_beyond_the_queue_are_rejected_and_rules_do_not_wait_for_queries() {
        let admission = TaskSlots::new(Limits { threads: 1, running_max: 1, waiting_max: 1 }, &Tenants::default());
        let tenant = &TenantId::anonymous();
        let running = admission.admit(tenant, false).await;
        let mut waiting = Box::pin(admission.admit(tenant, false));
        assert!(running.is_some() && (&mut waiting).now_or_never().is_none());
        assert!(matches!(admission.admit(tenant, false).now_or_never(), Some(None)));
        assert!(matches!(admission.admit(tenant, true).now_or_never(), Some(Some(_))));
        drop(running);
        assert!(waiting.await.is_some());
    }

    #[tokio::test]
    async fn the_tasks_of_one_tenant_neither_fill_the_queue_nor_all_come_first() {
        let tenants = Tenants::new(TenantsFile { enabled: true, ..TenantsFile::default() });
        let admission = TaskSlots::new(Limits { threads: 1, running_max: 1, waiting_max: 4 }, &tenants);
        let [a, b] = &["a", "b"].map(|name| TenantId::new(name).unwrap());
        let running = admission.admit(a, false).await;
        let mut waiting = [a, a, a].map(|tenant| Box::pin(admission.admit(tenant, false)));
        assert!(waiting.iter_mut().all(|task| task.now_or_never().is_none()));
        assert!(matches!(admission.admit(a, false).now_or_never(), Some(None)));
        let mut other = Box::pin(admission.admit(b, false));
        assert!((&mut other).now_or_never().is_none());
        drop(running);
        assert!((&mut waiting[0]).await.is_some());
        assert!(matches!(other.now_or_never(), Some(Some(_))));
    }
}
