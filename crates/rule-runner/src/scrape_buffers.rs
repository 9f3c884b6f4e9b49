//! Lets rules wait while scrapers write the scrapes that they have buffered in a write outage. Until then, healthy groups
//! have their part of each scrape, and the others do not.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, live_scrapers};
use covering::{CoveringTransport, UnwrittenCounts};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use model::TenantId;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use tokio::time::{Instant, sleep, timeout};

/// Rules wait this long after an outage at most.
const WAIT_MAX: Duration = Duration::from_secs(60);
/// Rules stop waiting if the buffers have not shrunk for this long. A scraper retries a write sooner.
const PROGRESS_TIMEOUT: Duration = Duration::from_secs(5);
/// The pause between two polls, and the timeout of each.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const CHECK_INTERVAL: Duration = Duration::from_millis(200);

/// What the scrapers that are up have buffered. A ruler of a cluster polls them at its start and after a failure, until
/// their buffers are empty.
#[derive(Default)]
pub(crate) struct ScrapeBuffers {
    /// Only tenants with buffered scrapes. No other lock is taken while it is held.
    by_tenant: Mutex<BTreeMap<TenantId, Buffered>>,
    poll_requested: Notify,
}

struct Buffered {
    scrape_count: u64,
    /// When the buffers were first seen, or writes last failed.
    outage_at: Instant,
    shrank_at: Instant,
}

impl ScrapeBuffers {
    pub(crate) fn request_poll(&self) {
        self.poll_requested.notify_one();
    }

    pub(crate) fn record_outage(&self, is_affected: impl Fn(&TenantId) -> bool) {
        for (_, buffered) in self.by_tenant.lock().iter_mut().filter(|(tenant, _)| is_affected(tenant)) {
            buffered.outage_at = Instant::now();
        }
        self.request_poll();
    }

    /// Whether a rule that reads these tenants has to wait. Its own last failure, `failed_at`, counts as an outage. Those of
    /// other rules do not, so that one that always fails delays no other.
    pub(crate) fn are_draining(&self, tenants: &[TenantId], failed_at: Option<Instant>) -> bool {
        let by_tenant = self.by_tenant.lock();
        tenants.iter().filter_map(|tenant| by_tenant.get(tenant)).any(|buffered| {
            let outage_at = failed_at.map_or(buffered.outage_at, |at| at.max(buffered.outage_at));
            outage_at.elapsed() < WAIT_MAX && outage_at.max(buffered.shrank_at).elapsed() < PROGRESS_TIMEOUT
        })
    }

    /// Returns when the tenants' buffers are empty, or have stopped shrinking.
    pub(crate) async fn wait(&self, tenants: &[TenantId], failed_at: Option<Instant>) {
        let began = Instant::now();
        while began.elapsed() < WAIT_MAX && self.are_draining(tenants, failed_at) {
            sleep(CHECK_INTERVAL).await;
        }
    }

    /// Polls the buffers of the scrapers. Never ends.
    pub(crate) async fn poll(&self, map: &watch::Receiver<Arc<ClusterMap>>, scrapers: &dyn CoveringTransport) {
        let mut by_scraper = BTreeMap::<NodeId, UnwrittenCounts>::new();
        loop {
            let live = Vec::from_iter(live_scrapers(&map.borrow()).cloned());
            // Cancel-safe because the calls only read.
            let calls = live.iter().map(|scraper| timeout(POLL_INTERVAL, scrapers.count_unwritten(scraper)));
            let replies: Vec<_> = FuturesOrdered::from_iter(calls).collect().await;
            // A scraper that is too busy to respond still has its buffer.
            by_scraper.retain(|scraper, _| live.contains(scraper));
            by_scraper
                .extend(live.into_iter().zip(replies).filter_map(|(scraper, reply)| Some((scraper, reply.ok()??))));
            self.record_counts(by_scraper.values());
            sleep(POLL_INTERVAL).await;
            if by_scraper.values().all(UnwrittenCounts::is_empty) {
                self.poll_requested.notified().await;
            }
        }
    }

    fn record_counts<'a>(&self, of_scrapers: impl Iterator<Item = &'a UnwrittenCounts>) {
        let mut sums = UnwrittenCounts::new();
        for (tenant, count) in of_scrapers.flatten() {
            let sum = sums.entry(tenant.clone()).or_default();
            *sum = sum.saturating_add(*count);
        }
        let now = Instant::now();
        let mut by_tenant = self.by_tenant.lock();
        by_tenant.retain(|tenant, _| sums.contains_key(tenant));
        for (tenant, scrape_count) in sums {
            let buffered = by_tenant.entry(tenant).or_insert(Buffered { scrape_count, outage_at: now, shrank_at: now });
            if scrape_count < std::mem::replace(&mut buffered.scrape_count, scrape_count) {
                buffered.shrank_at = now;
            }
        }
    }
}
