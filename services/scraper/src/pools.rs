//! Read access to all pools, for the HTTP API of the process or for the queriers of the cluster.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::FutureExt;
use model::Labels;
use parking_lot::Mutex;
use relabel::Rule;
use role_api::{Answer, ScrapingNode, Unanswered};
use target_status::{TargetFilter, TargetMetadata, TargetsSnapshot};

use crate::Scraper;
use crate::pool::Pool;
use crate::snapshot::PoolSnapshot;

/// Pools by job. The lock is never held across an await.
#[derive(Clone, Default)]
pub(crate) struct Pools(Arc<Mutex<BTreeMap<String, Arc<Mutex<Pool>>>>>);

impl Pools {
    pub(crate) fn set(&self, pools: BTreeMap<String, Arc<Mutex<Pool>>>) {
        *self.0.lock() = pools;
    }

    fn all(&self) -> Vec<Arc<Mutex<Pool>>> {
        self.0.lock().values().cloned().collect()
    }

    pub(crate) fn names(&self) -> Vec<String> {
        self.0.lock().keys().cloned().collect()
    }

    pub(crate) fn snapshot(&self) -> Vec<PoolSnapshot> {
        self.all().iter().map(|pool| pool.lock().snapshot()).collect()
    }

    pub(crate) fn relabel_rules(&self, job: &str) -> Option<Vec<Rule>> {
        let pool = self.0.lock().get(job).cloned()?;
        let settings = pool.lock().settings().clone();
        Some(settings.relabel.clone())
    }

    pub(crate) fn metadata(&self, wanted: impl Fn(&Labels) -> bool) -> Vec<TargetMetadata> {
        let mut out = Vec::new();
        for pool in self.all() {
            let loops: Vec<_> = pool.lock().scrape_loops().filter(|l| wanted(&l.target.labels)).cloned().collect();
            for scrape_loop in loops {
                let memory = scrape_loop.memory.lock();
                out.extend(memory.families.list(&memory.cache).into_iter().map(|(family, metadata)| TargetMetadata {
                    target: scrape_loop.target.labels.clone(),
                    family,
                    metadata,
                }));
            }
        }
        out
    }

    pub(crate) fn targets(&self, wanted: &TargetFilter) -> TargetsSnapshot {
        let mut all = TargetsSnapshot::default();
        for pool in self.snapshot() {
            all.dropped_counts.insert(pool.name.clone(), pool.dropped_count as u64);
            if !wanted.takes_pool(&pool.name) {
                continue;
            }
            if wanted.active {
                all.active.extend(pool.active);
            }
            if wanted.dropped {
                all.dropped.extend(pool.dropped);
            }
        }
        all
    }
}

impl Scraper {
    /// Reads the pools on a thread that may block, because ten thousand targets take milliseconds.
    fn read<T: Send + 'static>(&self, read: impl FnOnce(&Pools) -> T + Send + 'static) -> Answer<T> {
        let pools = self.pools().clone();
        let done = tokio::task::spawn_blocking(move || read(&pools));
        done.map(|done| done.map_err(|e| Unanswered(e.to_string()))).boxed()
    }
}

impl ScrapingNode for Scraper {
    fn targets(&self, wanted: TargetFilter) -> Answer<TargetsSnapshot> {
        self.read(move |pools| pools.targets(&wanted))
    }

    fn scrape_pools(&self) -> Answer<Vec<String>> {
        self.read(Pools::names)
    }

    fn relabel_rules(&self, scrape_pool: String) -> Answer<Option<Vec<Rule>>> {
        self.read(move |pools| pools.relabel_rules(&scrape_pool))
    }

    fn metadata(&self, family: Option<String>) -> Answer<Vec<TargetMetadata>> {
        self.read(move |pools| {
            let mut all = pools.metadata(|_| true);
            all.retain(|m| family.as_ref().is_none_or(|f| *f == m.family));
            all
        })
    }
}
