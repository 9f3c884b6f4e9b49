//! Read access to all pools, for the HTTP API of the process or for the queriers of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use futures::FutureExt;
use model::{Matcher, TenantId};
use parking_lot::Mutex;
use relabel::Rule;
use role_api::{ReplyLimits, RpcError, RpcFuture, ScrapingNode};
use target_status::{
    DroppedTarget, MetadataFilter, NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot,
};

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
    pub(crate) fn read<T>(&self, tenants: &[TenantId], mut read: impl FnMut(&ScrapePool) -> T) -> Vec<T> {
        let all: Vec<_> = self.0.lock().values().cloned().collect();
        all.iter().map(|pool| pool.lock()).filter(|pool| pool.is_of(tenants)).map(|pool| read(&pool)).collect()
    }

    pub(crate) fn names(&self, tenants: &[TenantId]) -> Vec<String> {
        self.read(tenants, |pool| pool.settings().config.job_name.clone())
    }

    pub(crate) fn snapshot(
        &self,
        tenants: &[TenantId],
        wanted: &TargetFilter,
        limits: &ReplyLimits,
    ) -> Result<Vec<PoolSnapshot>, RpcError> {
        let lists_dropped = |pool: &ScrapePool| {
            wanted.dropped && wanted.takes_pool(&pool.settings().config.job_name) && pool.dropped_count() > 0
        };
        let pool_count = self.read(tenants, lists_dropped).into_iter().filter(|lists| *lists).count();
        let selection = &wanted.dropped_selection;
        // With an invalid filter the querier gets all targets, and reports the error.
        let filter = if pool_count > 0 { selection.filter().ok() } else { None };
        let mut left = selection.limit.filter(|_| filter.is_some()).unwrap_or(usize::MAX);
        let pools = self.read(tenants, |pool| {
            let mut snapshot = pool.snapshot(wanted, limits)?;
            if !lists_dropped(pool) {
                return Ok(snapshot);
            }
            let matches = &mut snapshot.dropped;
            let listing = limits.temporary();
            listing.keep(0)?;
            for target in pool.dropped(pool_count) {
                let is_match = filter.as_ref().is_none_or(|filter| filter.matches(&target));
                listing.keep(if is_match { target.bytes() } else { 0 })?;
                matches.extend(is_match.then_some(target));
            }
            if selection.by_labels && (1..matches.len()).contains(&left) {
                matches.select_nth_unstable_by(left, |a, b| a.discovered_labels.cmp(&b.discovered_labels));
            }
            snapshot.unlisted_matches = matches.len().saturating_sub(left);
            matches.truncate(left);
            matches.shrink_to_fit();
            left -= matches.len();
            drop(listing);
            limits.keep(matches.iter().map(DroppedTarget::bytes).sum())?;
            Ok(snapshot)
        });
        pools.into_iter().collect()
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

    /// The metadata of each target that satisfies `matchers`. A target is read when it is requested.
    pub(crate) fn metadata_by_target(
        &self,
        tenants: &[TenantId],
        family: Option<&str>,
        matchers: &[Matcher],
    ) -> impl Iterator<Item = Vec<TargetMetadata>> {
        let loops = self.read(tenants, |pool| Vec::from_iter(pool.scrape_loops().cloned())).into_iter().flatten();
        loops.filter(|one| matchers.iter().all(|matcher| matcher.matches_labels(&one.target.labels))).map(move |one| {
            let memory = one.memory.lock();
            let selected = memory.families.list(&memory.cache, family).into_iter();
            let entry = |(family, metadata)| TargetMetadata { target: one.target.labels.clone(), family, metadata };
            selected.map(entry).collect()
        })
    }

    /// A selector that needs more than [`SELECTOR_BYTES_MAX`] is left to the querier, and so is the limit.
    pub(crate) fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: &MetadataFilter,
        limits: &ReplyLimits,
    ) -> Result<Vec<TargetMetadata>, RpcError> {
        let used = AtomicUsize::new(0);
        let reserve = |bytes| used.fetch_add(bytes, Ordering::Relaxed) + bytes <= SELECTOR_BYTES_MAX;
        let (matchers, limit) = match promql::parse_selectors_within(&wanted.match_target, &reserve) {
            Ok(sets) => (sets.concat(), wanted.limit),
            Err(_) => (Vec::new(), None),
        };
        let mut targets = self.metadata_by_target(tenants, wanted.family.as_deref(), &matchers);
        let mut all = Vec::new();
        while limit.is_none_or(|limit| all.len() < limit)
            && let Some(entries) = targets.next()
        {
            limits.keep(entries.iter().map(TargetMetadata::own_bytes).sum())?;
            all.extend(entries);
        }
        Ok(all)
    }

    pub(crate) fn targets(
        &self,
        tenants: &[TenantId],
        wanted: &TargetFilter,
        limits: &ReplyLimits,
    ) -> Result<TargetsSnapshot, RpcError> {
        let mut all = TargetsSnapshot::default();
        for pool in self.snapshot(tenants, wanted, limits)? {
            all.active.extend(pool.active);
            all.dropped.extend(pool.dropped);
            all.unlisted_matches += pool.unlisted_matches;
            all.dropped_counts.insert(pool.name.clone(), pool.dropped_count as u64);
            all.jobs.insert(pool.name, pool.job);
        }
        Ok(all)
    }
}

impl Scraper {
    /// Reads the pools on a thread that may block, because ten thousand targets take milliseconds.
    fn read<T: Send + 'static>(
        &self,
        tenants: &[TenantId],
        read: impl FnOnce(&Pools, &[TenantId]) -> Result<T, RpcError> + Send + 'static,
    ) -> RpcFuture<T> {
        let pools = self.pools().clone();
        let tenants = tenants.to_vec();
        let done = tokio::task::spawn_blocking(move || read(&pools, &tenants));
        done.map(|done| done.map_err(|e| RpcError(e.to_string()))?).boxed()
    }
}

impl ScrapingNode for Scraper {
    fn targets(&self, tenants: &[TenantId], wanted: TargetFilter, limits: ReplyLimits) -> RpcFuture<TargetsSnapshot> {
        self.read(tenants, move |pools, tenants| pools.targets(tenants, &wanted, &limits))
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.read(tenants, |pools, tenants| Ok(pools.names(tenants)))
    }

    fn relabel_rules(&self, tenants: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        self.read(tenants, move |pools, tenants| Ok(pools.relabel_rules(tenants, &scrape_pool)))
    }

    fn metadata(
        &self,
        tenants: &[TenantId],
        wanted: MetadataFilter,
        limits: ReplyLimits,
    ) -> RpcFuture<Vec<TargetMetadata>> {
        self.read(tenants, move |pools, tenants| pools.metadata(tenants, &wanted, &limits))
    }

    fn next_scrape(&self, tenants: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        let search = request.search.clone();
        let found = self.read(tenants, move |pools, tenants| Ok(pools.scrape_loop(tenants, &request)));
        async move {
            let Some(scrape_loop) = found.await? else { return Ok(None) };
            next_scrape::wait(scrape_loop, search).await.map(Some)
        }
        .boxed()
    }
}
