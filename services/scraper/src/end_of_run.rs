//! Writes staleness markers for a target that is gone. It waits first, because the target may come back. Source:
//! `scrapeLoop.endOfRunStaleness` of Prometheus `scrape/scrape.go`.
//!
//! Prometheus' storage rejects a marker that is older than the last sample of its series, but ours accepts it. So no
//! markers are written for series that another loop has taken over.

use std::collections::HashSet;
use std::sync::{Arc, OnceLock};

use model::{SeriesId, TimestampMs, stale_nan};
use tokio::time::Instant;

use crate::body::Row;
use crate::coalesce;
use crate::scrape_loop::ScrapeLoop;
use crate::source::Scrape;

/// Waits, then ends all series of `ended` that no other loop writes now. `last` is the last tick that was scraped.
pub(crate) async fn run(ended: Arc<ScrapeLoop>, last: Option<TimestampMs>) {
    // No scrape, so no series.
    let Some(last) = last else { return };
    let interval = ended.schedule.interval();
    let stale_at = last + interval;
    let due = stale_at + interval + model::DurationMs(interval.0 / 10);
    tokio::time::sleep((due - (ended.shared.clock)()).to_std()).await;
    // The target may have come back or changed, and now belong to another scraper.
    if ended.shared.remote_targets.has(&ended.tenant, &ended.target.labels) {
        return;
    }
    let scrape = markers(&ended, stale_at);
    if !scrape.rows.markers.is_empty() || !scrape.rows.samples.is_empty() {
        let deadline = Instant::now() + interval.to_std().max(std::time::Duration::from_secs(10));
        coalesce::write(&ended.shared, &[Arc::new(scrape)], deadline).await;
    }
}

fn markers(ended: &ScrapeLoop, at: TimestampMs) -> Scrape {
    let mut rows = ended.memory.lock().end_all(at);
    let mut left: HashSet<SeriesId> = rows.markers.iter().map(|m| m.id).collect();
    left.extend(ended.report.all().iter().map(|(id, _)| *id));
    let successors = ended.shared.loops.possible_successors(ended);
    for other in successors.iter().filter(|other| ended.rules.may_share_series(&other.rules)) {
        if left.is_empty() {
            break;
        }
        if other.status.lock().last_scrape.is_some() {
            other.memory.lock().live_ids(|id| {
                left.remove(&id);
            });
            for (id, _) in other.report.all() {
                left.remove(id);
            }
        }
    }
    rows.markers.retain(|m| left.contains(&m.id));
    for (id, labels) in ended.report.all().iter().filter(|(id, _)| left.contains(id)) {
        let fresh = u32::try_from(rows.fresh.len()).expect("a target has few report series");
        rows.fresh.push(labels.clone());
        rows.samples.push(Row { id: *id, at: at.0, value: stale_nan(), fresh, has_timestamp: false, line: 0 });
    }
    Scrape {
        tenant: ended.tenant.clone(),
        rules: ended.rules.clone(),
        body: Vec::new(),
        format: None,
        rows,
        report: (ended.report.clone(), at.0, Vec::new()),
        written_at: None,
        known_labels: OnceLock::new(),
    }
}
