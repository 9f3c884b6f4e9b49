//! Polls the scrapers of version 0.9 during a rolling upgrade. They send no reports, and only count their unwritten
//! scrapes.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, live_scrapers};
use covering::{CoveringTransport, OldestUnwritten, UnwrittenReport};
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::{DurationMs, TenantId, TimestampMs};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use crate::runner::RunnerShared;

/// The pause between two polls, and the timeout of each.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A scrape is counted once its write has failed, which can take this long.
const COUNTED_AFTER: DurationMs = DurationMs::secs(10);

/// When unwritten scrapes were first counted, and their last count.
type Counted = BTreeMap<TenantId, (TimestampMs, u64)>;

impl RunnerShared {
    pub(crate) async fn poll_scrapers_of_0_9(
        &self,
        mut map: watch::Receiver<Arc<ClusterMap>>,
        transport: &dyn CoveringTransport,
    ) -> Infallible {
        let mut counted = BTreeMap::<NodeId, Counted>::new();
        let mut sequence = 0;
        while let Ok(scrapers) =
            map.wait_for(|map| !scrapers_of_0_9(map).is_empty()).await.map(|map| scrapers_of_0_9(&map))
        {
            counted.retain(|scraper, _| scrapers.contains(scraper));
            // Cancel-safe because the calls only read.
            let poll = async |scraper: &NodeId| {
                (scraper.clone(), timeout(POLL_INTERVAL, transport.count_unwritten(scraper)).await)
            };
            let mut replies = FuturesUnordered::from_iter(scrapers.iter().map(poll));
            while let Some((scraper, reply)) = replies.next().await {
                let Ok(Some(counts)) = reply else { continue };
                let now = self.now().to_ms();
                let before = counted.remove(&scraper).unwrap_or_default();
                sequence += 1;
                let mut report = UnwrittenReport { sequence, ..UnwrittenReport::default() };
                for (tenant, count) in counts {
                    let (since, last_count) = before.get(&tenant).copied().unwrap_or((now, count));
                    let age = (now - since).max(DurationMs::ZERO).to_std();
                    let oldest =
                        OldestUnwritten { timestamp: since - COUNTED_AFTER, age, is_draining: count < last_count };
                    report.oldest.insert(tenant.clone(), oldest);
                    counted.entry(scraper.clone()).or_default().insert(tenant, (since, count));
                }
                self.record_unwritten(&scraper, report);
            }
            sleep(POLL_INTERVAL).await;
        }
        std::future::pending().await
    }
}

fn scrapers_of_0_9(map: &ClusterMap) -> Vec<NodeId> {
    let runs_0_9 = |id: &&NodeId| map.version_of(id).is_some_and(|version| version.as_str().starts_with("0.9."));
    live_scrapers(map).filter(runs_0_9).cloned().collect()
}
