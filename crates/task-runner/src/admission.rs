//! Bounds the tasks that run and wait.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// How long a task waits for its turn. A rule has a short time, and must not spend it here.
const QUERY_WAIT_MAX: Duration = Duration::from_secs(10);
const RULE_WAIT_MAX: Duration = Duration::from_secs(1);

/// The bounds of a node. Rules have as many places again, so that queries cannot keep them waiting.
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
    pub fn of_ingester(cores: usize) -> Limits {
        let threads = (cores / 2).max(1);
        Limits { threads, running_max: threads + 1, waiting_max: 64 }
    }

    /// Tasks of a store also wait for the bucket, so more of them run than there are cores.
    pub fn of_store(cores: usize) -> Limits {
        Limits { threads: cores, running_max: 2 * cores + 2, waiting_max: 128 }
    }
}

pub(crate) struct Admission {
    queries: Queue,
    rules: Queue,
}

struct Queue {
    running: Arc<Semaphore>,
    waiting: Semaphore,
    wait_max: Duration,
}

impl Admission {
    pub(crate) fn new(limits: Limits) -> Admission {
        let queue = |wait_max| Queue {
            running: Arc::new(Semaphore::new(limits.running_max)),
            waiting: Semaphore::new(limits.waiting_max),
            wait_max,
        };
        Admission { queries: queue(QUERY_WAIT_MAX), rules: queue(RULE_WAIT_MAX) }
    }

    /// Waits for the turn of a task. `None` if the node is busy.
    pub(crate) async fn admit(&self, is_rule: bool) -> Option<OwnedSemaphorePermit> {
        let queue = if is_rule { &self.rules } else { &self.queries };
        if let Ok(permit) = queue.running.clone().try_acquire_owned() {
            return Some(permit);
        }
        let _place = queue.waiting.try_acquire().ok()?;
        tokio::time::timeout(queue.wait_max, queue.running.clone().acquire_owned()).await.ok()?.ok()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn tasks_beyond_the_queue_are_refused_and_rules_do_not_wait_for_queries() {
        let admission = Admission::new(Limits { threads: 1, running_max: 1, waiting_max: 1 });
        let running = admission.admit(false).await;
        let mut waiting = Box::pin(admission.admit(false));
        assert!(running.is_some() && (&mut waiting).now_or_never().is_none());
        assert!(matches!(admission.admit(false).now_or_never(), Some(None)));
        assert!(matches!(admission.admit(true).now_or_never(), Some(Some(_))));
        drop(running);
        assert!(waiting.await.is_some());
    }
}
