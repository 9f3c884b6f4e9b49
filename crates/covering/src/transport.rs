//! The messages and calls between scrapers.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use cluster::NodeId;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use model::{DurationMs, TimestampMs};

use crate::unwritten::{ReportError, UnwrittenCounts, UnwrittenReport};

/// A scrape that began this shortly before a confirmation may not be written yet.
pub(crate) const IN_FLIGHT: DurationMs = DurationMs(500);

/// A hash of each job that a scraper runs. Jobs with equal hashes write the same series.
pub type JobDigests = Arc<BTreeSet<u64>>;

/// The peers for which a scraper has covered without missing a scrape, each with the time of its last confirmation.
pub type CoveredPeers = BTreeMap<NodeId, TimestampMs>;

/// A scraper's statement that it scrapes its share of the targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ScraperConfirmation {
    /// Random for each start, so that watchers notice a quick restart.
    pub process: u64,
    /// The time of the confirmation, by the clock that schedules the sender's scrapes.
    pub at: TimestampMs,
    pub jobs: JobDigests,
}

/// Calls scrapers and rulers.
pub trait CoveringTransport: Send + Sync + 'static {
    /// Streams the confirmations of `peer`. The stream ends when the connection fails.
    fn watch(&self, peer: &NodeId) -> BoxStream<'static, ScraperConfirmation>;

    /// Ignores failures, because a recipient that misses the report does not count as having covered.
    fn report_silence(&self, recipient: &NodeId, silent: &NodeId, last: &ScraperConfirmation)
    -> BoxFuture<'static, ()>;

    /// Returns nothing if the call fails.
    fn list_covered(&self, scraper: &NodeId) -> BoxFuture<'static, CoveredPeers>;

    /// Returns `None` if the call fails.
    fn count_unwritten(&self, scraper: &NodeId) -> BoxFuture<'static, Option<UnwrittenCounts>>;

    fn report_unwritten(
        &self,
        ruler: &NodeId,
        scraper: &NodeId,
        report: UnwrittenReport,
    ) -> BoxFuture<'static, Result<(), ReportError>>;
}
