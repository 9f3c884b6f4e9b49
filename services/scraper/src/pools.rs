//! Read access to all pools, for the HTTP API of the process or for the queriers of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use model::TenantId;
use parking_lot::Mutex;
use relabel::Rule;
use role_api::{RpcError, RpcFuture, ScrapingNode};
use target_status::{MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};

use crate::Scraper;
use crate::next_scrape;
use crate::pool::ScrapePool;
use crate::scrape_loop::ScrapeLoop;
use crate::snapshot::PoolSnapshot;

/// Memory for the selector of a request, which no budget counts.
const SELECTOR_BYTES_MAX: usize = 1 << 20;

/// Pools by job. The lock is never held across an await.
#[derive(Clone, Default)]
pub(crate) struct Pools(Arc<Mutex<BTreeMap<String, Arc<Mutex<ScrapePool>>>>>);

impl Pools {
    pub(crate) fn set(&self, pools: BTreeMap<String, Arc<Mutex<ScrapePool>>>) {
        *self.0.lock() = pools;
    }

    /// What `read` returns for each pool of `tenants`. A pool stays locked meanwhile, so that it keeps its tenant.
    pub(crate) fn read<T>(&self, tenants: &[TenantId], read: impl Fn(&ScrapePool) -> T) -> Vec<T> {
        let all: Vec<_> = self.0.lock().values().cloned().collect();
        all.iter().map(|pool| pool.lock()).filter(|pool| pool.is_of(tenants)).map(|pool| read(&pool)).collect()
    }

    pub(crate) fn names(&self, tenants: &[TenantId]) -> Vec<String> {
        self.read(tenants, |pool| pool.settings().config.job_name.clone())
    }

    pub(crate) fn snapshot(&self, tenants: &[TenantId]) -> Vec<PoolSnapshot> {
        self.read(tenants, |pool| pool.snapshot(&TargetFilter::all(), 1))
    }

    pub(crate) fn relabel_rules(&self, tenants: &[TenantId], job: &str) -> Option<Vec<Rule>> {
        let pool = self.0.lock().get(job).cloned()?;
        let pool = pool.lock();
        pool.is_of(tenants).then(|| pool.settings().relabel.clone())
    }

    fn scrape_loop(&self, tenants: &[TenantId], request: &NextScrapeRequest) -> Option<Arc<ScrapeLoop>> {
        let pool = self.0.lock().get(&request.scrape_pool).cloned()?;
        let pool = pool.lock();
        next_scrape::choose(pool.scrape_loops(), request).filter(|_| pool.is_of(tenants))
    }

    /// A selector that needs more than [`SELECTOR_BYTES_MAX`] is left to the querier, and so is the limit.
    pub(crate) fn metadata(&self, tenants: &[TenantId], wanted: &MetadataFilter) -> Vec<TargetMetadata> {
        let used = AtomicUsize::new(0);
        let reserve = |bytes| used.fetch_add(bytes, Ordering::Relaxed) + bytes <= SELECTOR_BYTES_MAX;
        let (matchers, limit) = match promql::parse_selectors_within(&wanted.match_target, &reserve) {
            Ok(sets) => (sets.concat(), wanted.limit),
            Err(_) => (Vec::new(), None),
        };
        let mut out = Vec::new();
        for scrape_loop in self.read(tenants, |pool| Vec::from_iter(pool.scrape_loops().cloned())).into_iter().flatten()
        {
            let target = &scrape_loop.target.labels;
            if limit.is_some_and(|limit| out.len() >= limit) {
                break;
            }
            if matchers.iter().all(|matcher| matcher.matches_labels(target)) {
                let memory = scrape_loop.memory.lock();
                let families = memory.families.list(&memory.cache).into_iter();
                let selected = families.filter(|(family, _)| wanted.family.as_ref().is_none_or(|name| name == family));
                out.extend(selected.map(|(family, metadata)| TargetMetadata {
                    target: target.clone(),
                    family,
                    metadata,
                }));
            }
        }
        out
    }

    pub(crate) fn targets(&self, tenants: &[TenantId], wanted: &TargetFilter) -> TargetsSnapshot {
        let mut all = TargetsSnapshot::default();
        let lists_dropped =
            |pool: &ScrapePool| wanted.takes_pool(&pool.settings().config.job_name) && pool.dropped_count() > 0;
        let pool_count = self.read(tenants, lists_dropped).into_iter().filter(|lists| *lists).count();
        for pool in self.read(tenants, |pool| pool.snapshot(wanted, pool_count)) {
            all.active.extend(pool.active);
            all.dropped.extend(pool.dropped);
            all.dropped_counts.insert(pool.name.clone(), pool.dropped_count as u64);
            all.jobs.insert(pool.name, pool.job);
        }
        all
    }
}

impl Scraper {
    /// Reads the pools on a thread that may block, because ten thousand targets take milliseconds.
    fn read<T: Send + 'static>(
        &self,
        tenants: &[TenantId],
        read: impl FnOnce(&Pools, &[TenantId]) -> T + Send + 'static,
    ) -> RpcFuture<T> {
        let pools = self.pools().clone();
        let tenants = tenants.to_vec();
        let done = tokio::task::spawn_blocking(move || read(&pools, &tenants));
        done.map(|done| done.map_err(|e| RpcError(e.to_string()))).boxed()
    }
}

impl ScrapingNode for Scraper {
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter) -> RpcFuture<TargetsSnapshot> {
        self.read(tenants, move |pools, tenants| pools.targets(tenants, &wanted))
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.read(tenants, Pools::names)
    }

    fn relabel_rules(&self, tenants: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        self.read(tenants, move |pools, tenants| pools.relabel_rules(tenants, &scrape_pool))
    }

    fn metadata(&self, tenants: &[TenantId], wanted: MetadataFilter) -> RpcFuture<Vec<TargetMetadata>> {
        self.read(tenants, move |pools, tenants| pools.metadata(tenants, &wanted))
    }

    fn next_scrape(&self, tenants: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        let search = request.search.clone();
        let found = self.read(tenants, move |pools, tenants| pools.scrape_loop(tenants, &request));
        async move {
            let Some(scrape_loop) = found.await? else { return Ok(None) };
            next_scrape::wait(scrape_loop, search).await.map(Some)
        }
        .boxed()
    }
}
