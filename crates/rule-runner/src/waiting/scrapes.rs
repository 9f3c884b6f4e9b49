//! Keeps the scrapers' reports of unwritten scrapes. Evaluations wait for those, and open a gap if they do not come.

use std::collections::BTreeMap;
use std::time::Duration;

use cluster::{ClusterMap, Feature, NodeId, NodeState, Role};
use covering::{UNWRITTEN_WAIT_MAX, UnwrittenReport};
use model::{TenantId, TimestampMs};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::holds::{GapCause, GapScope};
use crate::runner::RunnerShared;

/// The next report arrives within this time, unless the scraper cannot reach this ruler.
const REPORT_AGE_MAX: Duration = Duration::from_secs(5);
/// A scraper that is up again reports its dropped scrapes for less than this time.
const REJOINED_WITHIN: Duration = Duration::from_secs(10);
/// How long a stop of the last scraper counts as a gap. It may be gone for good; the map keeps failed ones as long.
const STOP_MAX: Duration = Duration::from_secs(3600);

/// No other lock is taken with its lock, except that of the gaps.
#[derive(Default)]
pub(crate) struct ScrapeReports(Mutex<State>);

#[derive(Default)]
struct State {
    scrapers: BTreeMap<NodeId, Scraper>,
    /// When the map last had a scraper that was up.
    scraped_at: Option<Instant>,
    /// When this ruler last had no current map, so that any scraper may have been down.
    outdated_at: Option<Instant>,
    is_outdated: bool,
}

#[derive(Default)]
struct Scraper {
    /// Its ages count from when the scraper was last down. Others have scraped its targets until then.
    last: Option<(UnwrittenReport, Instant)>,
    is_down: bool,
    down_at: Option<Instant>,
    drains: BTreeMap<TenantId, Drain>,
}

/// The writes of a tenant's buffered scrapes, from the first success after a minute without one.
struct Drain {
    began_at: Instant,
    succeeded_at: Instant,
}

impl ScrapeReports {
    /// The oldest scrape of `tenant` that queries should wait for. With `has_just_recovered`, they wait however long writes
    /// have failed, because those are about to succeed.
    pub(super) fn oldest_awaited(&self, tenant: &TenantId, has_just_recovered: bool) -> Option<TimestampMs> {
        let awaited = |scraper: &Scraper| {
            let (report, received_at) = scraper.last.as_ref()?;
            let oldest = report.oldest.get(tenant)?;
            let report_age = received_at.elapsed();
            // The report that ends this wait opens the gap.
            let is_recent =
                oldest.age < UNWRITTEN_WAIT_MAX && oldest.age + report_age < UNWRITTEN_WAIT_MAX + REPORT_AGE_MAX;
            let is_draining = scraper.drains.get(tenant).is_some_and(|of| of.began_at.elapsed() < UNWRITTEN_WAIT_MAX);
            (is_recent || is_draining || has_just_recovered && report_age < REPORT_AGE_MAX).then_some(oldest.timestamp)
        };
        self.0.lock().scrapers.values().filter_map(awaited).min()
    }
}

impl RunnerShared {
    pub(crate) fn record_unwritten(&self, id: &NodeId, mut report: UnwrittenReport) {
        let has_leader = self.control_plane.get().is_none_or(|view| view.has_leader_contact());
        let now = self.now();
        let mut state = self.scrapes.0.lock();
        let (scope, outdated_at) =
            if state.is_outdated { (GapScope::KeptGroups, None) } else { (GapScope::AllGroups, state.outdated_at) };
        let scraper = state.scrapers.entry(id.clone()).or_default();
        let is_newer = |last: &UnwrittenReport| last.process != report.process || last.sequence < report.sequence;
        if scraper.is_down || !scraper.last.as_ref().is_none_or(|(last, _)| is_newer(last)) {
            return;
        }
        let responsible_for = scraper.down_at.max(outdated_at).map_or(Duration::MAX, |at| at.elapsed());
        scraper.drains.retain(|tenant, drain| {
            report.oldest.contains_key(tenant) && drain.succeeded_at.elapsed() < UNWRITTEN_WAIT_MAX
        });
        for (tenant, oldest) in &mut report.oldest {
            if oldest.is_draining {
                let succeeded_at = Instant::now();
                let new = Drain { began_at: succeeded_at, succeeded_at };
                scraper.drains.entry(tenant.clone()).or_insert(new).succeeded_at = succeeded_at;
            }
            oldest.age = oldest.age.min(responsible_for);
            if oldest.age >= UNWRITTEN_WAIT_MAX {
                self.gaps.record(scope, Some(tenant), GapCause::ScrapesUnwritten, now);
            }
        }
        for tenant in report.dropping_tenants.iter().filter(|_| responsible_for >= REJOINED_WITHIN) {
            self.gaps.record(scope, Some(tenant), GapCause::ScrapesDropped, now);
        }
        // If this ruler has a leader, the scraper is the one that is cut off.
        if report.has_uncovered_peer && !has_leader {
            self.gaps.record(GapScope::KeptGroups, None, GapCause::UncoveredScrapers, now);
        }
        scraper.last = Some((report, Instant::now()));
    }

    /// Forgets the reports of scrapers that are not up, and records a gap while none is. Call it regularly.
    pub(crate) fn observe_scrapers(&self, map: &ClusterMap, is_current: bool) {
        let now = self.now();
        let mut state = self.scrapes.0.lock();
        state.scrapers.retain(|id, _| map.node(id).is_some());
        if std::mem::replace(&mut state.is_outdated, !is_current) {
            state.outdated_at = Some(Instant::now());
        }
        let mut has_live = false;
        let mut has_failed = false;
        for (id, node) in map.nodes().filter(|(_, node)| node.roles.contains(Role::Scraper)) {
            let scraper = state.scrapers.entry(id.clone()).or_default();
            // A scraper that is stopping has left, and still writes its buffer.
            scraper.is_down = matches!(node.state, NodeState::Down | NodeState::Lost);
            if scraper.is_down {
                *scraper = Scraper { is_down: true, down_at: Some(Instant::now()), ..Scraper::default() };
            }
            has_live |= node.state == NodeState::Up;
            has_failed |= scraper.is_down;
        }
        if has_live {
            state.scraped_at = Some(Instant::now());
        } else if has_failed || state.scraped_at.is_some_and(|at| at.elapsed() < STOP_MAX) {
            self.gaps.record(GapScope::AllGroups, None, GapCause::NoScraper, now);
        }
        // The single process has stopped, and the cluster accepts no samples yet.
        if map.features().contains(Feature::Takeover) && map.unplaced().next().is_some() {
            self.gaps.record(GapScope::AllGroups, None, GapCause::NothingRan, now);
        }
    }
}
