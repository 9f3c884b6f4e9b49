//! Reads outages from the cluster map and the leader's replies. Every ruler sees them there, also if none of its groups
//! is evaluated meanwhile, or if its queries only hang.

use std::collections::BTreeSet;

use cluster::{ClusterMap, Feature, NodeId, NodeState, Role, is_loopback, live_scrapers, split_port};
use model::DurationMs;
use rules::{Outage, TimeNs};
use tracing::{info, warn};

use crate::outage_tracker::OutageTracker;
use crate::runner::Runner;

/// The map shows a failure when the lease of the node has ended.
const LEASE: DurationMs = DurationMs::secs(10);
/// How long a stop of the last scraper counts as an outage. It may be gone for good; the map keeps failed ones as long.
const STOP_MAX: DurationMs = DurationMs::hours(1);
/// How long a single process counts as stopped before the map shows its takeover. That gives the longest settling time.
const TAKEOVER_LEAD: DurationMs = DurationMs::secs(20);

/// Follows the cluster map.
#[derive(Default)]
pub(crate) struct OutageDetector {
    /// The scrapers that were up in the last map.
    scrapers: BTreeSet<NodeId>,
    /// When the last scraper ceased to be up.
    without_scrapers_since: Option<TimeNs>,
    /// The start and end of the last time in which the map was not current.
    outdated: Option<(TimeNs, TimeNs)>,
}

impl OutageDetector {
    /// Records an outage if scrapers have failed since the last [`OutageDetector::observe`], unless the others have
    /// covered them.
    pub(crate) async fn observe_failures(
        &self,
        map: &ClusterMap,
        scrapers: &dyn covering::CoveringTransport,
        runner: &Runner,
    ) {
        let failed = BTreeSet::from_iter(failed_scrapers(map).filter(|id| self.scrapers.contains(*id)).cloned());
        if failed.is_empty() {
            return;
        }
        let now = runner.now();
        let outage = Outage::closed(self.outdated_since(now) - LEASE, now).with_lost_scrapes();
        let names = Vec::from_iter(failed.iter().map(NodeId::as_str)).join(",");
        if covering::covered_since(scrapers, map, &failed).await.is_some() {
            info!(scrapers = names, "failed scrapers were covered");
            let nodes = failed.iter().filter_map(|id| map.node(id));
            for node in nodes.filter(|node| node.is_all_in_one() && !is_loopback(node.address.as_str())) {
                runner.outages().add_host_outage(split_port(node.address.as_str()).0, outage);
            }
        } else {
            warn!(
                scrapers = names,
                "failed scrapers were not covered completely; active alerts are held. If no scraper logs \"covering misses \
                 scrapes\", check that this ruler reaches the scrapers, and that all are upgraded"
            );
            runner.outages().add_outage(outage);
        }
    }

    /// A new leader shows a failure a lease after its election, however long ago that failure was.
    fn outdated_since(&self, now: TimeNs) -> TimeNs {
        self.outdated.filter(|(_, until)| !now.is_past(*until + LEASE, LEASE)).map_or(now, |(since, _)| since)
    }

    /// Records in `gaps` the other outages that the map shows. If the map is not current, ingesters may be back without
    /// a change of the map. `loses_scrapes` is the leader's report that a scraper which is up cannot store its samples.
    pub(crate) fn observe(
        &mut self,
        map: &ClusterMap,
        is_current: bool,
        loses_scrapes: bool,
        now: TimeNs,
        outages: &OutageTracker,
    ) {
        if !is_current {
            self.outdated = Some((self.outdated_since(now), now));
        }
        let were_up = std::mem::replace(&mut self.scrapers, live_scrapers(map).cloned().collect());
        if !self.scrapers.is_empty() || !were_up.is_empty() {
            self.without_scrapers_since = self.scrapers.is_empty().then_some(now);
        }
        let is_last_stopped = self.without_scrapers_since.is_some_and(|since| !now.is_past(since, STOP_MAX));
        let is_unscraped = self.scrapers.is_empty() && (failed_scrapers(map).next().is_some() || is_last_stopped);
        let without_quorum = if is_current { membership::groups_without_quorum(map) } else { Vec::new() };
        if map.features().contains(Feature::Takeover) && map.unplaced().next().is_some() {
            outages.add_outage(Outage::open(now - TAKEOVER_LEAD));
        } else if is_unscraped || loses_scrapes && without_quorum.iter().all(|group| map.has_failed_over(*group)) {
            outages.add_outage(Outage::open(now - LEASE).with_lost_scrapes());
        } else {
            outages.set_failed_groups(map, &without_quorum, now - LEASE, now);
        }
    }
}

/// The scrapers that are down or lost. Excludes those that were stopped: they hand their targets over, if there is
/// another scraper.
fn failed_scrapers(map: &ClusterMap) -> impl Iterator<Item = &NodeId> {
    let scrapers = map.nodes().filter(|(_, node)| node.roles.contains(Role::Scraper));
    scrapers.filter(|(_, node)| matches!(node.state, NodeState::Down | NodeState::Lost)).map(|(id, _)| id)
}
