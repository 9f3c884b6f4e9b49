//! Applies a query's tenant: fair queuing, its memory budget, and its sample limit.

use std::sync::Arc;

use limits::Budget;
use model::{Labels, TenantId};
use promql_engine::{QueryError, QueryParams};
use tenants::{FairSemaphore, TENANT_LABEL, Tenants};

use super::{EvaluateError, Evaluator};
use crate::QueryCharge;

/// Whose `max_samples_per_query` applies to a query that reads other tenants than its owner.
#[derive(Clone, Copy)]
pub(super) enum SampleLimit {
    Lowest,
    AtLeastOwners,
    Owners,
}

impl Evaluator {
    /// Serves tenants in turn and applies their limits. The queue is a new one, which earlier clones do not share.
    pub fn with_tenants(self, tenants: Tenants) -> Evaluator {
        Evaluator { running: FairSemaphore::new(self.limits.concurrency_max, tenants.clone()), tenants, ..self }
    }

    pub fn tenants(&self) -> &Tenants {
        &self.tenants
    }

    /// For a store that reads all these tenants ([`crate::AcrossTenants`]): the strictest of their limits applies. A query
    /// takes the turn and the memory of the tenant that is given to [`Evaluator::evaluate`].
    pub fn across(self, tenants: &[TenantId]) -> Evaluator {
        Evaluator { across: Some(Arc::from(tenants)), ..self }
    }

    /// For federated rules: the `max_samples_per_query` of the tenant that is given to [`Evaluator::evaluate`] applies if it
    /// is higher than that of a tenant that is read. Otherwise one small source would stop the alerts of all.
    pub fn with_owner_limit(self) -> Evaluator {
        Evaluator { sample_limit: SampleLimit::AtLeastOwners, ..self }
    }

    /// Only the `max_samples_per_query` of the tenant that is given to [`Evaluator::evaluate`] applies.
    pub fn with_only_owner_limit(self) -> Evaluator {
        Evaluator { sample_limit: SampleLimit::Owners, ..self }
    }

    /// For a process without the query API. [`Evaluator::register`] includes these metrics.
    pub fn register_tenant_costs(&self, process: &process::Process) {
        process.metrics.register(|registry| self.metrics.tenant_costs.register(registry));
    }

    /// Begins to charge a tenant in the metrics. `None` while multi-tenancy is off.
    pub fn charge(&self, tenant: &TenantId) -> Option<QueryCharge> {
        self.metrics.tenant_costs.begin(&self.tenants.current(), tenant, self.memory.purpose())
    }

    /// The tenant's view of the query memory budget.
    pub fn memory_of(&self, tenant: &TenantId) -> Budget {
        self.memory.for_tenant(tenant)
    }

    /// Lowers the limits to those of the tenant. [`Evaluator::evaluate`] does this itself.
    pub fn within_tenant_limits(&self, tenant: &TenantId, mut params: QueryParams) -> QueryParams {
        if let Some((limit, _)) = self.samples_limit(tenant) {
            params.limits.samples_max = params.limits.samples_max.min(limit);
        }
        params
    }

    /// The lowest `max_samples_per_query` of the tenants that a query reads, and the tenant that has it. See also
    /// [`Evaluator::with_owner_limit`].
    pub fn samples_limit<'a>(&'a self, tenant: &'a TenantId) -> Option<(u64, &'a TenantId)> {
        let limit = |tenant| Some((self.tenants.limits(tenant).max_samples_per_query?, tenant));
        let lowest = || self.read_tenants(tenant).iter().filter_map(limit).min();
        match self.sample_limit {
            SampleLimit::Lowest => lowest(),
            SampleLimit::AtLeastOwners => Some(limit(tenant)?.max(lowest()?)),
            SampleLimit::Owners => limit(tenant),
        }
    }

    pub(super) fn naming_tenant_limit(
        &self,
        tenant: &TenantId,
        params: &QueryParams,
        error: EvaluateError,
    ) -> EvaluateError {
        match (error, self.samples_limit(tenant)) {
            (EvaluateError::Query(QueryError::TooManySamples), Some((limit, tenant)))
                if limit == params.limits.samples_max =>
            {
                QueryError::TooManySamplesOfTenant { tenant: self.tenants.current().name(tenant).to_owned(), limit }
                    .into()
            }
            (error, _) => error,
        }
    }

    /// The names of the tenants that a query reads, in the format of `X-Scope-OrgID`. `None` while multi-tenancy is
    /// off.
    pub(super) fn tenant_names(&self, tenant: &TenantId) -> Option<String> {
        let file = self.tenants.current();
        file.enabled
            .then(|| self.read_tenants(tenant).iter().map(|tenant| file.name(tenant)).collect::<Vec<_>>().join("|"))
    }

    /// The tenant that stores a series which a query of `tenant` has selected.
    pub(crate) fn tenant_of<'a>(&'a self, tenant: &'a TenantId, series: &Labels) -> Option<&'a TenantId> {
        let Some(tenants) = self.across.as_deref() else { return Some(tenant) };
        let name = series.get(TENANT_LABEL)?;
        let file = self.tenants.current();
        tenants.iter().find(|id| file.name(id) == name)
    }

    pub(super) fn read_tenants<'a>(&'a self, tenant: &'a TenantId) -> &'a [TenantId] {
        self.across.as_deref().unwrap_or(std::slice::from_ref(tenant))
    }
}
