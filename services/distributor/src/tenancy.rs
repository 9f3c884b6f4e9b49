//! What the distributor keeps for each tenant: its known metadata and its metrics.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use model::{DurationMs, TenantId};
use parking_lot::RwLock;
use process::Process;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use remote_write::v2::KnownFamilies;
use sender_stats::WriteTable;
use storage::AppendOutcome;
use tenants::{BacklogPermit, Tenants};

use crate::write::WriteRejection;

/// A request whose first sample is so old is part of a backlog.
const BACKLOG_AGE: DurationMs = DurationMs::mins(5);

/// What the distributor needs to know about tenants. The default has them off.
#[derive(Clone)]
pub struct DistributorTenancy {
    pub tenants: Tenants,
    /// The number of nodes that share each tenant's rate, this one included.
    pub receivers: Arc<dyn Fn() -> usize + Send + Sync>,
    /// Records who writes.
    pub writes: WriteTable,
}

impl DistributorTenancy {
    /// For a process that receives all writes.
    pub fn alone(tenants: Tenants) -> DistributorTenancy {
        DistributorTenancy { tenants, receivers: Arc::new(|| 1), writes: WriteTable::default() }
    }
}

impl Default for DistributorTenancy {
    fn default() -> DistributorTenancy {
        DistributorTenancy::alone(Tenants::default())
    }
}

#[derive(Clone)]
pub(crate) struct TenantState {
    pub(crate) id: TenantId,
    /// Families of remote write 2.0 and OTLP whose metadata is stored already.
    pub(crate) known_families: Arc<KnownFamilies>,
    /// Set in the copy for a request whose token routes by this label. The rate limit and the counters of samples then
    /// apply to each tenant's part, and not to the request.
    pub(crate) route_by: Option<Arc<str>>,
}

impl TenantState {
    /// The memory to reserve for a request that takes `bytes` without routing, which copies its series and samples.
    pub(crate) fn with_routing_memory(&self, bytes: usize) -> usize {
        if self.route_by.is_some() { 2 * bytes } else { bytes }
    }
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Tenant {
    tenant: String,
}

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct TenantReason {
    tenant: String,
    reason: &'static str,
}

pub(crate) struct TenantStates {
    tenancy: DistributorTenancy,
    by_id: RwLock<HashMap<TenantId, Arc<TenantState>>>,
    received: Family<Tenant, Counter>,
    rejected_samples: Family<TenantReason, Counter>,
    rejected_requests: Family<TenantReason, Counter>,
    /// Samples that relabelling has dropped, of all tenants and of each.
    pub(crate) dropped: Counter,
    dropped_by_tenant: Family<Tenant, Counter>,
}

impl TenantStates {
    pub(crate) fn new(tenancy: DistributorTenancy, process: &Process) -> TenantStates {
        let received = Family::default();
        let rejected_samples = Family::default();
        let rejected_requests = Family::default();
        let dropped = Counter::default();
        let dropped_by_tenant = Family::default();
        process.metrics.register(|r| {
            let name = "narthex_distributor_relabel_dropped_samples";
            r.register(name, "Pushed samples that metric_relabel_configs have dropped", dropped.clone());
            let name = "narthex_distributor_tenant_relabel_dropped_samples";
            r.register(name, "Samples of a tenant that metric_relabel_configs have dropped", dropped_by_tenant.clone());
            let name = "narthex_distributor_tenant_received_samples";
            r.register(name, "Samples of a tenant that were acknowledged", received.clone());
            let name = "narthex_distributor_tenant_rejected_samples";
            r.register(name, "Samples of a tenant that were permanently rejected, by reason", rejected_samples.clone());
            let name = "narthex_distributor_tenant_refused_requests";
            r.register(
                name,
                "Write requests of a tenant that it has to repeat, by the limit",
                rejected_requests.clone(),
            );
        });
        TenantStates {
            tenancy,
            by_id: RwLock::default(),
            received,
            rejected_samples,
            rejected_requests,
            dropped,
            dropped_by_tenant,
        }
    }

    pub(crate) fn get(&self, id: &TenantId) -> Arc<TenantState> {
        if let Some(state) = self.by_id.read().get(id) {
            return state.clone();
        }
        let file = self.tenancy.tenants.current();
        let mut by_id = self.by_id.write();
        // Only a new tenant makes the map grow, so this is the time to remove tenants that the file no longer has.
        by_id.retain(|known, _| known.is_anonymous() || file.tenants.contains_key(known));
        let new = || TenantState { id: id.clone(), known_families: Arc::default(), route_by: None };
        by_id.entry(id.clone()).or_insert_with(|| Arc::new(new())).clone()
    }

    /// The state for a request of the tenant, whose token may route by a label.
    pub(crate) fn for_request(&self, id: &TenantId, route_by: Option<&Arc<str>>) -> Arc<TenantState> {
        let state = self.get(id);
        let Some(label) = route_by else { return state };
        Arc::new(TenantState { route_by: Some(label.clone()), ..TenantState::clone(&state) })
    }

    /// Fails while the tenant is above its rate limit.
    pub(crate) fn check_rate(&self, tenant: &TenantState) -> Result<(), WriteRejection> {
        let Some((max, share)) = self.rate(tenant) else { return Ok(()) };
        let checked = self.tenancy.tenants.rates().check(&tenant.id, share);
        checked.map_err(|wait| self.rate_rejection(tenant, max, share, wait))
    }

    /// Fails if a request has to leave the rate to current samples. `lag` is the age of its first sample. Keep the result
    /// until the request is stored.
    pub(crate) fn admit_backlog<'a>(
        &'a self,
        tenant: &'a TenantState,
        lag: Option<DurationMs>,
        count_samples: impl FnOnce() -> u64,
    ) -> Result<Option<BacklogPermit<'a>>, WriteRejection> {
        let rate = lag.filter(|lag| *lag >= BACKLOG_AGE).and_then(|_| self.rate(tenant));
        let Some((max, share)) = rate else { return Ok(None) };
        let admitted = self.tenancy.tenants.rates().admit_backlog(&tenant.id, count_samples(), share);
        admitted.map(Some).map_err(|wait| self.rate_rejection(tenant, max, share, wait))
    }

    fn rate_rejection(&self, tenant: &TenantState, max: u64, share: f64, wait: Duration) -> WriteRejection {
        let tenants = &self.tenancy.tenants;
        let share = tenants.rates().admitted(&tenant.id, share);
        WriteRejection::Rate { tenant: tenants.current().name(&tenant.id).to_owned(), max, share, wait }
    }

    /// Records the age of a request's first sample, unless nothing was stored.
    pub(crate) fn record_lag(&self, tenant: &TenantState, lag: Option<DurationMs>, outcome: &AppendOutcome) {
        if let Some(lag) = lag.filter(|_| outcome.stored_samples > 0) {
            self.tenancy.writes.record_lag(&tenant.id, lag);
        }
    }

    /// Takes stored samples out of the tenant's token bucket.
    pub(crate) fn charge(&self, tenant: &TenantState, samples: u64) {
        if let Some((_, share)) = self.rate(tenant) {
            self.tenancy.tenants.rates().take(&tenant.id, samples, share);
        }
    }

    /// The tenant's limit in samples per second, and this node's share of it. Routed requests bypass the token bucket.
    fn rate(&self, tenant: &TenantState) -> Option<(u64, f64)> {
        let max =
            self.tenancy.tenants.limits(&tenant.id).max_samples_per_second.filter(|_| tenant.route_by.is_none())?;
        Some((max, max as f64 / (self.tenancy.receivers)().max(1) as f64))
    }

    pub(crate) fn count(&self, tenant: &TenantId, outcome: &AppendOutcome) {
        if let Some(tenant) = self.label(tenant) {
            self.received.get_or_create(&Tenant { tenant }).inc_by(outcome.stored_samples);
        }
    }

    pub(crate) fn count_dropped(&self, tenant: &TenantState, sample_count: Option<u64>) {
        let Some(sample_count) = sample_count.filter(|_| tenant.route_by.is_none()) else { return };
        self.dropped.inc_by(sample_count);
        if let Some(tenant) = self.label(&tenant.id) {
            self.dropped_by_tenant.get_or_create(&Tenant { tenant }).inc_by(sample_count);
        }
    }

    pub(crate) fn count_rejected_samples(&self, tenant: &TenantId, reason: &'static str, sample_count: u64) {
        if let Some(tenant) = self.label(tenant) {
            self.rejected_samples.get_or_create(&TenantReason { tenant, reason }).inc_by(sample_count);
        }
    }

    pub(crate) fn count_rejected_request(&self, tenant: &TenantId, reason: &'static str) {
        if let Some(tenant) = self.label(tenant) {
            self.rejected_requests.get_or_create(&TenantReason { tenant, reason }).inc();
        }
    }

    /// `None` while tenants are off.
    fn label(&self, tenant: &TenantId) -> Option<String> {
        let file = self.tenancy.tenants.current();
        file.enabled.then(|| file.name(tenant).to_owned())
    }
}
