//! Admission control for the threads that decode and write requests.
//!
//! In a cluster, the bytes in progress are limited by the node's cores. Without that, senders with a backlog starve
//! heartbeats and rules. These permits are separate from threads, so that a request that only waits holds none of them.

use std::pin::pin;
use std::sync::Arc;

use futures::FutureExt;
use limits::Cores;
use model::TenantId;
use parking_lot::Mutex;
use tenants::{FairSemaphore, Permit, Tenants};
use tokio::runtime::Handle;
use writer::Writer;

use crate::Limits;

/// Decompressed bytes that may be in progress for each core.
const BYTES_PER_CORE: f64 = 12e6;
/// A request rounds its share of the permits up, so there are far more permits than requests.
const CPU_PERMITS: usize = 1 << 16;

pub(crate) struct Workers {
    writer: Arc<Writer>,
    threads: FairSemaphore,
    cpu: FairSemaphore,
    cores: Option<Cores>,
}

/// The permits of one request.
pub(crate) struct Worker {
    writer: Arc<Writer>,
    tenant: TenantId,
    runtime: Handle,
    cpu: Mutex<Option<Permit>>,
    _thread: Permit,
}

impl Workers {
    pub(crate) fn new(writer: Arc<Writer>, limits: &Limits, tenants: &Tenants) -> Workers {
        Workers {
            writer,
            threads: FairSemaphore::new(limits.requests_max, tenants.clone()),
            cpu: FairSemaphore::new(CPU_PERMITS, tenants.clone()),
            cores: limits.cores.map(Cores::new),
        }
    }

    /// `bytes` is the decompressed size of the request. Cancel-safe.
    pub(crate) async fn acquire(&self, tenant: &TenantId, bytes: usize) -> Worker {
        let _thread = self.threads.acquire(tenant, 1).await;
        let mut cpu = None;
        if let Some(cores) = &self.cores {
            let share = bytes as f64 / (BYTES_PER_CORE * cores.get());
            cpu = Some(self.cpu.acquire(tenant, (share * CPU_PERMITS as f64).ceil() as usize).await);
        }
        let writer = self.writer.clone();
        Worker { writer, tenant: tenant.clone(), runtime: Handle::current(), cpu: Mutex::new(cpu), _thread }
    }
}

impl Worker {
    /// Runs `work` on this thread. Releases the CPU permits if it waits while a group of the tenant has no quorum.
    pub(crate) fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        self.runtime.block_on(async {
            tokio::select! {
                // Cancel-safe because `work` is kept.
                biased;
                done = &mut work => done,
                () = self.writer.wait_for_lost_quorum(&self.tenant) => self.release_cpu_if_pending(work).await,
            }
        })
    }

    /// Releases the CPU permits unless `wait` is ready at once. Use it for a wait that is no sign of load, and for
    /// memory, which the requests that wait for CPU permits may hold.
    pub(crate) async fn release_cpu_if_pending<T>(&self, wait: impl Future<Output = T>) -> T {
        let mut wait = pin!(wait);
        if let Some(done) = wait.as_mut().now_or_never() {
            return done;
        }
        *self.cpu.lock() = None;
        wait.await
    }
}

#[cfg(test)]
mod tests {
    use replication::replica::PushReply;
    use role_api::RpcFuture;
    use writer::testing::{PushOnly, alone};

    use super::*;

    fn workers(cores: Option<fn() -> f64>) -> Workers {
        let push =
            |_: replication::GroupEntry, _: batch::Batch| -> RpcFuture<PushReply> { std::future::pending().boxed() };
        let writer = alone(Arc::new(PushOnly(push)), writer::Limits::default());
        Workers::new(Arc::new(writer), &Limits { cores, ..Limits::default() }, &Tenants::default())
    }

    fn admit_all(workers: &Workers, bytes: usize) -> Vec<Worker> {
        let tenant = TenantId::anonymous();
        std::iter::from_fn(|| tokio::task::unconstrained(workers.acquire(&tenant, bytes)).now_or_never()).collect()
    }

    #[tokio::test]
    async fn only_nodes_of_a_cluster_admit_fewer_large_requests() {
        let counts = |cores| [0, 750_000, 32 << 20].map(|bytes| admit_all(&workers(cores), bytes).len());
        assert_eq!(counts(None), [64, 64, 64]);
        assert_eq!(counts(Some(|| 0.5)), [64, 8, 1]);
        assert_eq!(counts(Some(|| 8.0)), [64, 64, 2]);
    }

    #[tokio::test]
    async fn rounding_leaves_no_bytes_of_the_limit_unused() {
        assert_eq!(admit_all(&workers(Some(|| 2.0)), 390_000).len(), 61);
    }

    #[tokio::test]
    async fn a_request_that_only_waits_does_not_block_the_largest_request() {
        let workers = workers(Some(|| 0.5));
        let first = admit_all(&workers, 32 << 20).remove(0);
        first.release_cpu_if_pending(std::future::ready(())).await;
        assert_eq!(admit_all(&workers, 1).len(), 0);
        first.release_cpu_if_pending(tokio::task::yield_now()).await;
        assert_eq!(admit_all(&workers, 32 << 20).len(), 1);
    }
}
