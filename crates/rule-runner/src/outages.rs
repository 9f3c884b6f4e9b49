//! Reads outages from the cluster map and the leader's replies. Every ruler sees them there, also if none of its groups
//! is evaluated meanwhile, or if its queries only hang.

use std::collections::BTreeSet;

use cluster::{ClusterMap, Feature, NodeId, NodeState, Role};
use model::DurationMs;
use rules::{Gap, TimeNs};

use crate::gaps::Gaps;

/// The map shows a failure when the lease of the node has ended.
const LEASE: DurationMs = DurationMs::secs(10);
/// How long a stop of the last scraper counts as an outage. It may be gone for good; the map keeps failed ones as long.
const STOP_MAX: DurationMs = DurationMs::hours(1);
/// How long a single process counts as stopped before the map shows its takeover. That gives the longest wait for scrapes.
const TAKEOVER_LEAD: DurationMs = DurationMs::secs(20);

/// Follows the cluster map.
#[derive(Default)]
pub(crate) struct Outages {
    /// The scrapers that were up in the last map.
    scrapers: BTreeSet<NodeId>,
    /// When the last scraper ceased to be up.
    without_scrapers_since: Option<TimeNs>,
}

impl Outages {
    /// Records in `gaps` what the map shows. If it is not current, ingesters may be back without a change of the map.
    /// `loses_scrapes` is the leader's word that a scraper which is up cannot store its samples.
    pub(crate) fn observe(
        &mut self,
        map: &ClusterMap,
        is_current: bool,
        loses_scrapes: bool,
        now: TimeNs,
        gaps: &Gaps,
    ) {
        let scrapers = || map.nodes().filter(|(_, node)| node.roles.contains(Role::Scraper));
        let up = scrapers().filter(|(_, node)| node.state == NodeState::Up).map(|(id, _)| id.clone());
        let were_up = std::mem::replace(&mut self.scrapers, up.collect());
        if !self.scrapers.is_empty() || !were_up.is_empty() {
            self.without_scrapers_since = self.scrapers.is_empty().then_some(now);
        }
        let is_last_stopped = self.without_scrapers_since.is_some_and(|since| !now.is_past(since, STOP_MAX));
        // A scraper that is stopped hands its targets over, if there is another.
        let failed = scrapers().filter(|(_, node)| matches!(node.state, NodeState::Down | NodeState::Lost));
        let failed: Vec<&NodeId> = failed.map(|(id, _)| id).collect();
        // Its targets were not scraped until now.
        if failed.iter().any(|id| were_up.contains(*id)) {
            gaps.add_outage(Gap::closed(now - LEASE, now));
        }
        let is_unscraped = self.scrapers.is_empty() && (!failed.is_empty() || is_last_stopped);
        let without_quorum = if is_current { membership::groups_without_quorum(map) } else { Vec::new() };
        if map.features().contains(Feature::Takeover) && map.unplaced().next().is_some() {
            gaps.add_outage(Gap::open(now - TAKEOVER_LEAD));
        } else if is_unscraped || loses_scrapes && without_quorum.is_empty() {
            gaps.add_outage(Gap::open(now - LEASE));
        } else {
            gaps.set_failed_groups(map.homes(), &without_quorum, now - LEASE, now);
        }
    }
}
