//! Writes staleness markers for a target that is gone. It waits first, because the target may come back. Source:
//! `scrapeLoop.endOfRunStaleness` of Prometheus `scrape/scrape.go`.
//!
//! Prometheus' storage rejects a marker that is older than the last sample of its series, but ours accepts it. So no
//! markers are written for series that another loop has taken over. Finding those takes a pass over all series with
//! `honor_labels`, so the targets that are due share one pass, on a thread that may block.

use std::collections::{BTreeMap, HashSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use foldhash::fast::RandomState;
use model::{DurationMs, SeriesId, TimestampMs, stale_nan};
use parking_lot::Mutex;
use tokio::sync::oneshot;
use tokio::time::Instant;

use crate::body::{Rows, ScrapedRow};
use crate::coalesce;
use crate::scrape_loop::{ScrapeLoop, ScraperShared};
use crate::source::Scrape;

/// A target that is due waits for others for a fifth of its interval, and at most this long.
const GATHER_MAX: Duration = Duration::from_secs(3);

/// The targets that wait for the next pass.
#[derive(Default)]
pub(crate) struct Endings {
    /// By the number of their loop. No other lock is taken with it.
    due: Mutex<BTreeMap<u64, Ending>>,
    /// How often the series of a running loop were read.
    #[cfg(test)]
    pub(crate) visits: prometheus_client::metrics::counter::Counter,
}

impl Endings {
    /// Takes all targets, unless a running pass has the loop with this number already.
    fn take_with(&self, number: u64) -> Option<Vec<Ending>> {
        let mut due = self.due.lock();
        due.contains_key(&number).then(|| std::mem::take(&mut *due).into_values().collect())
    }
}

struct Ending {
    scrape_loop: Arc<ScrapeLoop>,
    stale_at: TimestampMs,
    markers: oneshot::Sender<Scrape>,
}

/// How long after the last scrape [`run`] starts its write at the latest.
pub(crate) fn duration_max(interval: DurationMs) -> DurationMs {
    DurationMs(interval.0.saturating_mul(3))
}

/// Waits, then ends all series of `ended` that no other loop writes now. `last` is the last tick that was scraped.
pub(crate) async fn run(ended: Arc<ScrapeLoop>, last: Option<TimestampMs>) {
    // No scrape, so no series.
    let Some(last) = last else { return };
    let interval = ended.schedule.interval();
    let stale_at = last + interval;
    let due = stale_at + interval + DurationMs(interval.0 / 10);
    tokio::time::sleep((due - (ended.shared.clock)()).to_std()).await;
    let shared = ended.shared.clone();
    let number = ended.number;
    let (markers, mut found) = oneshot::channel();
    shared.endings.due.lock().insert(number, Ending { scrape_loop: ended, stale_at, markers });
    // Cancel-safe because the receiver is awaited again.
    let found = match tokio::time::timeout(GATHER_MAX.min(interval.to_std() / 5), &mut found).await {
        Ok(found) => found,
        Err(_) => {
            if let Some(due) = shared.endings.take_with(number) {
                let shared = shared.clone();
                tokio::task::spawn_blocking(move || end_together(&shared, due));
            }
            found.await
        }
    };
    if let Ok(scrape) = found
        && (!scrape.rows.markers.is_empty() || !scrape.rows.samples.is_empty())
    {
        let deadline = Instant::now() + interval.to_std().max(Duration::from_secs(10));
        coalesce::write_coalesced(&shared, Arc::new(scrape), interval, deadline).await;
    }
}

fn end_together(shared: &ScraperShared, mut due: Vec<Ending>) {
    // A target may have come back or changed, and now belong to another scraper.
    due.retain(|Ending { scrape_loop, .. }| {
        !shared.remote_targets.has(&scrape_loop.tenant, &scrape_loop.target.labels)
    });
    let ended = Vec::from_iter(due.iter().map(|ending| &*ending.scrape_loop));
    let rows = Vec::from_iter(due.iter().map(|ending| ending.scrape_loop.memory.lock().end_all(ending.stale_at)));
    // The id of a series includes its tenant.
    let mut left: HashSet<SeriesId, RandomState> = rows.iter().flat_map(|rows| &rows.markers).map(|m| m.id).collect();
    left.extend(ended.iter().flat_map(|one| one.report.all()).map(|(id, _)| *id));
    for other in shared.loops.possible_successors(&ended) {
        if other.status.lock().last_scrape.is_some() {
            #[cfg(test)]
            shared.endings.visits.inc();
            other.memory.lock().live_ids(|id| {
                left.remove(&id);
            });
            for (id, _) in other.report.all() {
                left.remove(id);
            }
        }
    }
    for (ending, rows) in due.into_iter().zip(rows) {
        // The scraper may have stopped.
        ending.markers.send(markers(&ending.scrape_loop, ending.stale_at, rows, &left)).ok();
    }
}

fn markers(ended: &ScrapeLoop, at: TimestampMs, mut rows: Rows, left: &HashSet<SeriesId, RandomState>) -> Scrape {
    rows.markers.retain(|m| left.contains(&m.id));
    for (id, labels) in ended.report.all().iter().filter(|(id, _)| left.contains(id)) {
        let fresh = u32::try_from(rows.fresh.len()).expect("a target has few report series");
        rows.fresh.push(labels.clone());
        rows.samples.push(ScrapedRow { id: *id, at: at.0, value: stale_nan(), fresh, has_timestamp: false, line: 0 });
    }
    Scrape {
        tenant: ended.tenant.clone(),
        rules: ended.rules.clone(),
        body: Vec::new(),
        format: None,
        rows,
        report: (ended.report.clone(), at.0, Vec::new()),
        written_at: None,
        yields_to_peers: false,
        known_labels: OnceLock::new(),
    }
}
