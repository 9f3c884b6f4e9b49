//! Assigns two watchers to each scraper, so that the cost of confirmations grows linearly with the cluster.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterMap, NodeId, Zone, live_scrapers};

/// Number of watchers of each scraper. One of them may fail together with the scraper.
const WATCHERS: usize = 2;

/// The live scrapers that `me` watches.
pub(crate) fn watched_by(map: &ClusterMap, me: &NodeId) -> BTreeSet<NodeId> {
    let circle = interleave_zones(map);
    let is_watched = |place: &usize| watchers(&circle, *place).any(|watcher| watcher == me);
    (0..circle.len()).filter(is_watched).map(|place| circle[place].1.clone()).collect()
}

/// Lists the first scraper of each zone, then the second of each, and so on.
fn interleave_zones(map: &ClusterMap) -> Vec<(&Zone, &NodeId)> {
    let mut counts = BTreeMap::<&Zone, usize>::new();
    let mut ranked = Vec::new();
    for (id, node) in live_scrapers(map).filter_map(|id| Some((id, map.node(id)?))) {
        let rank = counts.entry(&node.zone).or_default();
        ranked.push((*rank, &node.zone, id));
        *rank += 1;
    }
    ranked.sort_unstable();
    ranked.into_iter().map(|(_, zone, id)| (zone, id)).collect()
}

/// The next scrapers on the circle. Those of other zones come first, because they survive the loss of the zone.
fn watchers<'a>(circle: &'a [(&Zone, &'a NodeId)], place: usize) -> impl Iterator<Item = &'a NodeId> {
    let zone = circle[place].0;
    let following = circle[place + 1..].iter().chain(&circle[..place]);
    let elsewhere = following.clone().filter(move |(other, _)| *other != zone);
    elsewhere.chain(following.filter(move |(other, _)| *other == zone)).take(WATCHERS).map(|(_, id)| *id)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_map::{TestMap, node};

    /// Takes each scraper with those that it watches. The first letter of a name is its zone.
    fn check(expected: &[(&str, &str)]) {
        let map = TestMap::new(&Vec::from_iter(expected.iter().map(|(name, _)| *name)));
        for (name, watched) in expected {
            assert_eq!(watched_by(&map.get(), &node(name)), watched.split_whitespace().map(node).collect(), "{name}");
        }
    }

    #[test]
    fn each_scraper_has_two_watchers_from_other_zones_where_possible() {
        check(&[("a1", "")]);
        check(&[("a1", "a2"), ("a2", "a1")]);
        check(&[("a1", "a3 a4"), ("a2", "a1 a4"), ("a3", "a1 a2"), ("a4", "a2 a3")]);
        check(&[("a1", "a3"), ("a2", "a1 b1"), ("a3", "a2 b1"), ("b1", "a1 a2 a3")]);
        check(&[("a1", "b2 c2"), ("a2", "b1 c1"), ("b1", "a1 c2"), ("b2", "a2 c1"), ("c1", "a1 b1"), ("c2", "a2 b2")]);
    }
}
