//! Checks with the other scrapers whether they have covered for this one, so that it does not replace their samples.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, live_scrapers};
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use model::TimestampMs;

use crate::transport::{CoveredPeers, CoveringTransport, IN_FLIGHT};

/// Timeout for the scrapers' responses. Scrapes wait for them.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The time from which the other scrapers have scraped each tick of `me`. `None` if they have not, or do not respond in
/// time.
pub(crate) async fn covered_since(
    transport: &dyn CoveringTransport,
    map: &ClusterMap,
    me: &NodeId,
) -> Option<TimestampMs> {
    let remaining = Vec::from_iter(live_scrapers(map).filter(|id| *id != me));
    let mut calls = FuturesUnordered::new();
    for scraper in remaining.iter().copied() {
        calls.push(transport.list_covered(scraper).map(move |covered| (scraper, covered)));
    }
    let collect = async {
        let mut witnesses = BTreeMap::<&NodeId, CoveredPeers>::new();
        while let Some((scraper, covered)) = calls.next().await {
            if !covered.contains_key(me) {
                continue;
            }
            witnesses.insert(scraper, covered);
            // The map shows the nodes of a failed zone as down one by one. The witnesses have skipped all of them.
            let is_skipped = |id: &NodeId| witnesses.values().all(|covered| covered.contains_key(id));
            if remaining.iter().all(|id| witnesses.contains_key(id) || is_skipped(id)) {
                return witnesses.values().map(|covered| covered[me] - IN_FLIGHT).max();
            }
        }
        None
    };
    // Cancel-safe because the calls only read.
    tokio::time::timeout(TIMEOUT, collect).await.ok()?
}

#[cfg(test)]
mod tests {
    use futures::future::{BoxFuture, pending, ready};
    use futures::stream::BoxStream;

    use super::*;
    use crate::test_map::{TestMap, node};
    use crate::transport::ScraperConfirmation;

    /// Each scraper with the peers that it has covered. Other scrapers hang.
    struct Lists(&'static [(&'static str, &'static str)]);

    impl CoveringTransport for Lists {
        fn watch(&self, _: &NodeId) -> BoxStream<'static, ScraperConfirmation> {
            unreachable!("a verdict only lists")
        }

        fn report_silence(&self, _: &NodeId, _: &NodeId, _: &ScraperConfirmation) -> BoxFuture<'static, ()> {
            unreachable!("a verdict only lists")
        }

        fn count_unwritten(&self, _: &NodeId) -> BoxFuture<'static, Option<crate::UnwrittenCounts>> {
            unreachable!("a verdict only lists")
        }

        fn report_unwritten(
            &self,
            _: &NodeId,
            _: &NodeId,
            _: crate::UnwrittenReport,
        ) -> BoxFuture<'static, Result<(), crate::ReportError>> {
            unreachable!("a verdict only lists")
        }

        fn list_covered(&self, scraper: &NodeId) -> BoxFuture<'static, CoveredPeers> {
            match self.0.iter().find(|(name, _)| *name == scraper.as_str()) {
                Some((_, peers)) => {
                    ready(peers.split_whitespace().map(|id| (node(id), TimestampMs(505))).collect()).boxed()
                }
                None => pending().boxed(),
            }
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_failure_is_covered_if_each_other_scraper_has_covered_it_or_was_skipped_too() {
        let map = TestMap::new(&["a", "b", "c", "d"]).get();
        for (lists, is_covered) in [
            (&[("b", "a"), ("c", "a"), ("d", "a")][..], true),
            (&[("b", "a"), ("c", "a"), ("d", "")], false),
            (&[("b", "a"), ("c", "a")], false),
            (&[("b", "a d"), ("c", "a d")], true),
            (&[("b", "a d"), ("c", "a d"), ("d", "")], true),
            (&[("b", "a d"), ("c", "a")], false),
            (&[], false),
        ] {
            let since = covered_since(&Lists(lists), &map, &node("a")).await;
            assert_eq!(since, is_covered.then_some(TimestampMs(5)), "{lists:?}");
        }
    }
}
