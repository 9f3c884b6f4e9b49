//! Decides which targets belong to this scraper, and how long it continues with those that move to another one.
//!
//! A hash ring of the live scrapers assigns targets to scrapers. Each scraper uses the newest map that it has, so for a
//! moment two of them may hold a target, or none. So the old scraper of a target continues until the new one must have
//! received the map. Scraping a tick twice does no harm, because both scrapers write the same timestamps (`schedule`),
//! and ingesters keep one sample for each. A scraper that receives no maps keeps its targets.

use std::sync::Arc;
use std::time::Duration;

use cluster::{ClusterMap, NodeId, Ring, live_scrapers, scraper_ring};
use model::{DurationMs, TimestampMs};
use tokio::sync::watch;

/// What a scraper needs to share the targets with others.
#[derive(Clone, Debug)]
pub struct ShareInputs {
    /// The name of this node in the map.
    pub me: NodeId,
    /// The newest cluster map.
    pub map: watch::Receiver<Arc<ClusterMap>>,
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
pub(crate) enum Share {
    /// All targets, for a scraper outside of a cluster. Only such a scraper has a seed for the times of its scrapes:
    /// those of a cluster must agree on the times, whatever their versions.
    Everything { offset_seed: u64 },
    /// None: the scraper is not in the map yet, or was removed from it.
    Nothing,
    /// The targets that the ring assigns to it.
    Arcs { me: NodeId, ring: Arc<Ring<NodeId>> },
}

impl Share {
    /// The share of `me` according to `map`. Nothing if no scraper is live.
    pub(crate) fn of(me: &NodeId, map: &ClusterMap) -> Share {
        Share::Nothing.updated(me, map).unwrap_or(Share::Nothing)
    }

    /// The share according to a newer map; `None` if it is the same. A map without live scrapers changes nothing: no
    /// other scraper could take over, and a restarted control plane has received no heartbeats yet.
    pub(crate) fn updated(&self, me: &NodeId, map: &ClusterMap) -> Option<Share> {
        let is_same = match self {
            Share::Everything { .. } | Share::Nothing => live_scrapers(map).next().is_none(),
            Share::Arcs { ring, .. } => {
                live_scrapers(map).next().is_none() || ring.owners().iter().eq(live_scrapers(map))
            }
        };
        (!is_same).then(|| Share::Arcs { me: me.clone(), ring: Arc::new(scraper_ring(map)) })
    }

    /// Whether a target with this hash belongs to the share.
    pub(crate) fn is_mine(&self, hash: u64) -> bool {
        match self {
            Share::Everything { .. } => true,
            Share::Nothing => false,
            Share::Arcs { me, ring } => ring.owner(hash) == Some(me),
        }
    }

    /// Whether there are other scrapers.
    pub(crate) fn has_others(&self) -> bool {
        match self {
            Share::Everything { .. } | Share::Nothing => false,
            Share::Arcs { me, ring } => ring.owners().iter().any(|owner| owner != me),
        }
    }

    /// Number of scrapers that share the targets.
    pub(crate) fn scrapers(&self) -> usize {
        match self {
            Share::Everything { .. } => 1,
            Share::Nothing => 0,
            Share::Arcs { ring, .. } => ring.owners().len(),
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
