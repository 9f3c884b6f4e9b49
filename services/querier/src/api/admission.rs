//! Admission control for reads. It keeps the requests of one tenant from delaying those of others.
//!
//! A request across tenants counts as one of the first of them.

mod gate;

use std::collections::HashMap;

use evaluator::{JobCounter, run_in_slot};
use limits::Cores;
use model::TenantId;
use parking_lot::Mutex;
use process::Process;
use tenant_access::Caller;
use tenants::{FairSemaphore, Permit, Tenants};

use super::error::{ApiError, ErrorType};
use super::{Api, ApiOptions};
use gate::{GateLimits, QueryGate, Shed, Ticket};

/// Maximum number of one tenant's requests beyond `--query.max-concurrency`. Each holds one of the connections that all
/// tenants share.
const WAITING_MAX: usize = 100;
/// Maximum number of queries that wait at the gate while multi-tenancy is off.
const SINGLE_TENANT_WAITING_MAX: usize = 1000;

tokio::task_local! {
    /// The request's jobs on the pool, while it runs within [`Api::in_turn`].
    static JOBS: JobCounter;
}

/// The request keeps its permit while it has one of these jobs.
pub(super) fn jobs_of_request() -> JobCounter {
    JOBS.try_with(JobCounter::clone).unwrap_or_default()
}

/// The queues and permits for reads. While multi-tenancy is off, only the gate applies.
pub(crate) struct QueryAdmission {
    tenants: Tenants,
    /// The number of running or waiting requests of each tenant that has any. The lock is held for one look-up.
    requests: Mutex<HashMap<TenantId, usize>>,
    requests_max: usize,
    pub(super) gate: QueryGate,
    /// Maximum number of queries of all tenants that wait at the gate. They leave a quarter of the connections to other
    /// requests.
    waiting_max: usize,
    /// Permits for requests for series, labels, exemplars, metadata and federation.
    lookups: FairSemaphore,
    parsers: FairSemaphore,
    /// Runs one deletion at a time, so that each sees the earlier ones in the share of its tenant.
    deletions: FairSemaphore,
}

/// Counts a request until it is dropped.
pub(crate) struct AdmissionGuard<'a>(&'a QueryAdmission, &'a TenantId);

/// How many requests are parsed at once. Patterns are reserved only when they are compiled, so each parser needs memory
/// for its largest pattern. The memory limit never lowers the count below two, so that one tenant cannot take all
/// parsers.
pub(crate) fn parser_count(threads: usize, pattern_bytes_max: usize) -> usize {
    threads.min((pattern_bytes_max / promql::REGEXP_BYTES_MAX).max(2))
}

impl QueryAdmission {
    pub(crate) fn new(
        tenants: &Tenants,
        concurrency_max: usize,
        parser_count: usize,
        options: &ApiOptions,
        process: &Process,
    ) -> QueryAdmission {
        let [lookups, parsers, deletions] =
            [concurrency_max, parser_count, 1].map(|count| FairSemaphore::new(count, tenants.clone()));
        let requests = Mutex::default();
        let requests_max = concurrency_max.saturating_add(WAITING_MAX);
        let gate = QueryGate::new(GateLimits { concurrency_max, cores: options.cores.map(Cores::new) }, process);
        let waiting_max = options.connections_max.saturating_mul(3) / 4;
        QueryAdmission {
            tenants: tenants.clone(),
            requests,
            requests_max,
            gate,
            waiting_max,
            lookups,
            parsers,
            deletions,
        }
    }

    pub(crate) fn admit<'a>(&'a self, caller: &'a Caller) -> Result<Option<AdmissionGuard<'a>>, ApiError> {
        if !self.tenants.are_enabled() {
            return Ok(None);
        }
        let tenant = caller.account();
        let mut requests = self.requests.lock();
        let count = requests.entry(tenant.clone()).or_default();
        if *count >= self.requests_max && !self.gate.shed_oldest(tenant) {
            return Err(self.tenant_overloaded(tenant, *count));
        }
        *count += 1;
        Ok(Some(AdmissionGuard(self, tenant)))
    }

    /// Waits until a PromQL query of a client may start.
    pub(crate) async fn start_query<'a>(&'a self, tenant: &'a TenantId) -> Result<Ticket<'a>, ApiError> {
        let has_tenants = self.tenants.are_enabled();
        let waiting_max = if has_tenants { self.waiting_max } else { self.waiting_max.min(SINGLE_TENANT_WAITING_MAX) };
        let started_max = self.tenants.limits(tenant).max_concurrent_queries;
        match self.gate.enter_within(tenant, waiting_max, started_max).await {
            Ok(ticket) => Ok(ticket),
            Err(Shed) if has_tenants => {
                let count = self.requests.lock().get(tenant).copied().unwrap_or(0);
                Err(self.tenant_overloaded(tenant, count.min(self.requests_max)))
            }
            Err(Shed) => {
                let text = format!("the server is overloaded, and {waiting_max} newer queries wait: try again");
                Err(ApiError::new(ErrorType::Overloaded, text))
            }
        }
    }

    fn tenant_overloaded(&self, tenant: &TenantId, count: usize) -> ApiError {
        let file = self.tenants.current();
        let limit = file.limits(tenant).max_concurrent_queries;
        let limit = limit.map(|max| format!(", and its max_concurrent_queries is {max}")).unwrap_or_default();
        let text = format!("tenant {} has {count} queries that run or wait{limit}: try again", file.name(tenant));
        ApiError::new(ErrorType::Overloaded, text)
    }

    pub(crate) async fn parser(&self, caller: &Caller) -> Option<Permit> {
        self.permit(&self.parsers, caller).await
    }

    pub(crate) async fn deletion(&self, caller: &Caller) -> Option<Permit> {
        self.permit(&self.deletions, caller).await
    }

    async fn permit(&self, semaphore: &FairSemaphore, caller: &Caller) -> Option<Permit> {
        if self.tenants.are_enabled() { Some(semaphore.acquire(caller.account(), 1).await) } else { None }
    }
}

impl Drop for AdmissionGuard<'_> {
    fn drop(&mut self) {
        let mut requests = self.0.requests.lock();
        match requests.get_mut(self.1) {
            Some(count) if *count > 1 => *count -= 1,
            _ => drop(requests.remove(self.1)),
        }
    }
}

impl Api {
    /// Runs `work` unless the tenant has too many requests.
    pub(crate) async fn admitted<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let _admitted = self.admission.admit(caller)?;
        work.await
    }

    /// Like [`Api::admitted`], for a read that is no PromQL query. While multi-tenancy is on, the read waits for a
    /// permit.
    pub(crate) async fn lookup<T>(
        &self,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        match self.admission.admit(caller)? {
            Some(_admitted) => self.in_turn(&self.admission.lookups, caller, work).await,
            None => work.await,
        }
    }

    /// Waits for a permit, and then for `work`, both within `--query.timeout`. As a query does, it gives the permit to
    /// others while it only waits for a store.
    pub(crate) async fn in_turn<T>(
        &self,
        semaphore: &FairSemaphore,
        caller: &Caller,
        work: impl Future<Output = Result<T, ApiError>>,
    ) -> Result<T, ApiError> {
        let jobs = JobCounter::default();
        let acquire = || semaphore.acquire(caller.account(), 1);
        let in_turn = async { run_in_slot(acquire().await, acquire, &jobs, JOBS.scope(jobs.clone(), work)).await };
        let late = |_| ApiError::new(ErrorType::Timeout, "the request took longer than --query.timeout");
        tokio::time::timeout(self.options.query_timeout, in_turn).await.map_err(late)?
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn many_cores_parse_only_as_much_as_the_memory_holds() {
        let counts = [64 << 20, 512 << 20, usize::MAX].map(|bytes| super::parser_count(32, bytes));
        assert_eq!(counts, [2, 8, 32]);
    }
}
