//! Metrics of what the queries and the rules of each tenant cost.

use std::sync::atomic::AtomicU64;

use limits::MemoryPurpose;
use model::TenantId;
use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::registry::Registry;
use tenants::TenantsFile;
use tokio::time::Instant;

#[derive(Clone, Debug, Hash, PartialEq, Eq, EncodeLabelSet)]
struct Account {
    tenant: String,
    source: &'static str,
}

/// Clones share the metrics.
#[derive(Clone, Debug, Default)]
pub(crate) struct TenantCosts {
    queries: Family<Account, Counter>,
    seconds: Family<Account, Counter<f64, AtomicU64>>,
    samples: Family<Account, Counter>,
}

/// Charges a tenant for the time until this is dropped, so that failed and cancelled queries count too.
pub struct QueryCharge {
    queries: Counter,
    seconds: Counter<f64, AtomicU64>,
    samples: Counter,
    began: Instant,
}

impl TenantCosts {
    pub(crate) fn register(&self, registry: &mut Registry) {
        registry.register("narthex_querier_tenant_queries", "Queries of a tenant", self.queries.clone());
        let help = "Time that the queries of a tenant have run, without their wait for a start";
        registry.register("narthex_querier_tenant_query_seconds", help, self.seconds.clone());
        let help = "Samples that the successful queries of a tenant have decoded";
        registry.register("narthex_querier_tenant_read_samples", help, self.samples.clone());
    }

    /// `None` while multi-tenancy is off.
    pub(crate) fn begin(&self, file: &TenantsFile, tenant: &TenantId, purpose: MemoryPurpose) -> Option<QueryCharge> {
        let source = if purpose == MemoryPurpose::Rules { "rules" } else { "api" };
        let account = file.enabled.then(|| Account { tenant: file.name(tenant).to_owned(), source })?;
        let queries = self.queries.get_or_create(&account).clone();
        let seconds = self.seconds.get_or_create(&account).clone();
        let samples = self.samples.get_or_create(&account).clone();
        Some(QueryCharge { queries, seconds, samples, began: Instant::now() })
    }
}

impl QueryCharge {
    /// The API counts its queries itself: the result cache evaluates one in any number of parts, or not at all.
    pub fn count_query(&self) {
        self.queries.inc();
    }

    pub(crate) fn count_samples(&self, count: u64) {
        self.samples.inc_by(count);
    }
}

impl Drop for QueryCharge {
    fn drop(&mut self) {
        self.seconds.inc_by(self.began.elapsed().as_secs_f64());
    }
}
