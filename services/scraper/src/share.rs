//! Decides which targets belong to this scraper, and how long it continues with those that move to another one.
//!
//! A hash ring of the live scrapers assigns targets to scrapers. Each scraper uses the newest map that it has, so for a
//! moment two of them may hold a target, or none. So the old scraper of a target continues until the new one must have
//! received the map. Scraping a tick twice does no harm, because both scrapers write the same timestamps (`schedule`),
//! and ingesters keep one sample for each. A scraper that receives no maps keeps its targets.
//!
//! Among all-in-one nodes, a loopback target stands for one target on each host, which only that host's node scrapes.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::sync::Arc;
use std::time::Duration;

use cluster::{
    ClusterId, ClusterMap, NodeId, NodeState, Ring, Role, is_loopback, live_scrapers, scraper_ring, split_port,
};
use covering::{Cover, CoveredTarget, Covering};
use model::{DurationMs, TimestampMs};
use tokio::sync::watch;

use crate::schedule::ScrapeSchedule;
use crate::target::{Target, TargetHost};

/// What a scraper needs to share the targets with others.
#[derive(Clone)]
pub struct ShareInputs {
    /// The name of this node in the map.
    pub me: NodeId,
    /// The newest cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
    /// The caller runs the covering, and the scraper stops it.
    pub covering: Covering,
}

/// How long both scrapers scrape a target that moves.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Overlap {
    /// How much later than this scraper another one may apply a map.
    pub(crate) propagation: Duration,
    /// Maximum overlap.
    pub(crate) max: Duration,
}

/// The targets of one scraper.
#[derive(Clone, Debug)]
pub(crate) enum TargetShare {
    /// All targets, for a scraper outside of a cluster.
    Everything { offset_seed: u64 },
    /// No targets, because the map has no scraper yet.
    Nothing,
    /// The targets that the ring assigns to this scraper. `me` is `None` once the scraper leaves.
    Arcs { me: Option<NodeId>, ring: Arc<Ring<NodeId>>, layout: Arc<ScraperLayout> },
}

/// What a scraper does with a target.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Duty {
    Scrape,
    /// Writes `up 0` with this error, because the only node that reaches the target is down.
    ReportDown(Arc<str>),
    /// Another scraper has the target.
    Remote,
}

/// What the cluster map says about targets, beside the live scrapers.
#[derive(Debug, Default, PartialEq, Eq)]
pub(crate) struct ScraperLayout {
    offset_seed: u64,
    /// The hosts of all-in-one nodes, each with a node that is up there.
    hosts: BTreeMap<Arc<str>, Option<NodeId>>,
    /// Whether separate scrapers run on several hosts, so that `localhost` changes with the owner of a target.
    mixes_hosts: bool,
}

impl ScraperLayout {
    fn from_map(map: &ClusterMap) -> ScraperLayout {
        let offset_seed = map.cluster().map_or(0, offset_seed);
        let mut hosts = BTreeMap::<Arc<str>, Option<NodeId>>::new();
        let mut scraper_hosts = BTreeSet::new();
        for (id, node) in map.nodes().filter(|(_, node)| !is_loopback(node.address.as_str())) {
            let (host, _) = split_port(node.address.as_str());
            let is_up = node.state == NodeState::Up;
            if node.is_all_in_one() && (is_up || node.state != NodeState::Left && !map.is_replaced(id)) {
                let running = hosts.entry(host.into()).or_default();
                if is_up {
                    running.get_or_insert_with(|| id.clone());
                }
            } else if is_up && node.roles.contains(Role::Scraper) {
                scraper_hosts.insert(host);
            }
        }
        let mixes_hosts = hosts.is_empty() && scraper_hosts.len() > 1;
        ScraperLayout { offset_seed, hosts, mixes_hosts }
    }
}

/// Shifts the times of scrapes, so that two clusters or servers do not scrape a target at the same moment.
pub(crate) fn offset_seed(cluster: ClusterId) -> u64 {
    u64::try_from(cluster.0 >> 64).expect("the upper half")
}

impl TargetShare {
    /// The share of `me` according to `map`. Nothing if no scraper is live.
    pub(crate) fn from_map(me: &NodeId, map: &ClusterMap) -> TargetShare {
        TargetShare::Nothing.updated(me, map).unwrap_or(TargetShare::Nothing)
    }

    /// The share according to a newer map; `None` if it is the same. A map without live scrapers changes nothing: no
    /// other scraper could take over, and a restarted control plane has received no heartbeats yet.
    pub(crate) fn updated(&self, me: &NodeId, map: &ClusterMap) -> Option<TargetShare> {
        live_scrapers(map).next()?;
        let new = ScraperLayout::from_map(map);
        let is_same = match self {
            TargetShare::Everything { .. } | TargetShare::Nothing => false,
            TargetShare::Arcs { ring, layout, .. } => ring.owners().iter().eq(live_scrapers(map)) && **layout == new,
        };
        (!is_same).then(|| TargetShare::Arcs {
            me: Some(me.clone()),
            ring: Arc::new(scraper_ring(map)),
            layout: Arc::new(new),
        })
    }

    /// Gives up all targets.
    pub(crate) fn leave(&mut self) {
        if let TargetShare::Arcs { me, .. } = self {
            *me = None;
        }
    }

    /// Whether this point of the ring belongs to the share.
    pub(crate) fn is_mine(&self, hash: u64) -> bool {
        match self {
            TargetShare::Everything { .. } => true,
            TargetShare::Nothing => false,
            TargetShare::Arcs { me, ring, .. } => me.is_some() && ring.owner(hash) == me.as_ref(),
        }
    }

    /// Replaces each loopback target by a copy for each host of all-in-one nodes, unless the job has that target
    /// already.
    pub(crate) fn expand(&self, mut targets: Vec<Target>) -> Vec<Target> {
        let TargetShare::Arcs { layout, .. } = self else { return targets };
        let is_expanded = |target: &mut Target| target.host == TargetHost::Loopback && !layout.hosts.is_empty();
        let local = Vec::from_iter(targets.extract_if(.., is_expanded));
        if !local.is_empty() {
            let mut known = HashSet::<_>::from_iter(targets.iter().map(Target::page_hash));
            let copies = local.iter().flat_map(|target| layout.hosts.keys().map(|host| target.pinned_to(host)));
            targets.extend(copies.filter(|copy| known.insert(copy.page_hash())));
        }
        targets
    }

    pub(crate) fn duty(&self, target: &Target) -> Duty {
        let scrape_if = |is_mine| if is_mine { Duty::Scrape } else { Duty::Remote };
        let TargetShare::Arcs { me, layout, .. } = self else { return scrape_if(self.is_mine(target.hash)) };
        let is_mine = self.is_mine(target.ring_hash);
        let TargetHost::Pinned(host) = &target.host else { return scrape_if(is_mine) };
        match layout.hosts.get(host).and_then(Option::as_ref) {
            Some(node) => scrape_if(me.as_ref() == Some(node)),
            None if is_mine => {
                Duty::ReportDown(format!("the node on {host} is down, and no other reaches its localhost").into())
            }
            None => Duty::Remote,
        }
    }

    /// Returns `Some` if this scraper covers the target for a silent peer. No other node reaches a pinned target.
    pub(crate) fn covered(&self, target: &Target, cover: &Cover, job_digest: u64) -> Option<CoveredTarget> {
        match (self, &target.host) {
            (TargetShare::Arcs { me: Some(me), ring, .. }, TargetHost::Fixed | TargetHost::Loopback) => {
                cover.target(me, ring, target.ring_hash, job_digest)
            }
            _ => None,
        }
    }

    /// Whether the target is the localhost of a node that stops or starts, and so reports no targets.
    pub(crate) fn is_unreported(&self, target: &Target) -> bool {
        let (TargetShare::Arcs { ring, layout, .. }, TargetHost::Pinned(host)) = (self, &target.host) else {
            return false;
        };
        layout.hosts.get(host).and_then(Option::as_ref).is_some_and(|node| !ring.owners().contains(node))
    }

    pub(crate) fn schedule(&self, target: &Target) -> ScrapeSchedule {
        let seeded = |seed: u64| ScrapeSchedule::new(target.interval, target.hash ^ seed);
        match self {
            TargetShare::Everything { offset_seed } => seeded(*offset_seed),
            TargetShare::Nothing => seeded(0).for_several_scrapers(),
            TargetShare::Arcs { layout, .. } => seeded(layout.offset_seed).for_several_scrapers(),
        }
    }

    pub(crate) fn mixes_hosts(&self) -> bool {
        matches!(self, TargetShare::Arcs { layout, .. } if layout.mixes_hosts)
    }

    /// Whether there are other scrapers.
    pub(crate) fn has_others(&self) -> bool {
        match self {
            TargetShare::Everything { .. } | TargetShare::Nothing => false,
            TargetShare::Arcs { me, ring, .. } => ring.owners().iter().any(|owner| Some(owner) != me.as_ref()),
        }
    }

    /// Number of scrapers that share the targets.
    pub(crate) fn scrapers(&self) -> usize {
        match self {
            TargetShare::Everything { .. } => 1,
            TargetShare::Nothing => 0,
            TargetShare::Arcs { ring, .. } => ring.owners().len(),
        }
    }
}

impl Overlap {
    /// The last tick that this scraper may scrape after it finds at `now` that another one has the target. The new
    /// scraper starts at the first tick after it has received the map, which is at most `propagation` later. One more
    /// interval covers a first scrape that is late.
    pub(crate) fn last_tick_max(&self, now: TimestampMs, interval: DurationMs) -> TimestampMs {
        let ms = |d: Duration| i64::try_from(d.as_millis()).unwrap_or(i64::MAX);
        let overlap = interval.0.saturating_add(ms(self.propagation)).min(ms(self.max));
        TimestampMs(now.0.saturating_add(overlap))
    }
}

#[cfg(test)]
mod tests;
