//! Restores the cluster map from other nodes, after the rulers have lost their disks.
//!
//! A node that was away holds an old map, which lacks deletions and members. So the leader reads the newest map that is
//! reported, and restores it only when a majority of each of its groups has reported no newer one.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use cluster::{Address, ClusterCommand, ClusterMap, NodeId, Replica, names};
use health::{Advice, Problem, ProblemName, ProblemRegistry};
use membership::read_map;
use proto::{Dialer, v1};

use crate::leader::{DecisionError, Leader};

/// How often the leader checks whether it has to restore the cluster map.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Time for further nodes to report, after the last new ingester has reported. Nodes report at least every three
/// seconds.
const REPORTS_TIMEOUT: Duration = Duration::from_secs(5);
/// A report counts for this long, so that a node that was stopped does not hold up a new cluster.
const REPORT_AGE_MAX: Duration = Duration::from_secs(15);

/// Time until the node states of a restored map are current. It shows nodes as up until their leases have expired.
const STATES_SETTLE_AFTER: Duration = Duration::from_secs(15);

/// Why an operator's request to restore the map is rejected.
#[derive(Debug, thiserror::Error)]
pub(crate) enum NotRestored {
    #[error("the rulers have a cluster map with groups, so there is none to restore")]
    HasGroups,
    #[error(
        "the rulers wait for {}, which may have a newer cluster map: start them. With --force, deletions and changes of \
         members that only they know are lost",
        names(.0)
    )]
    Awaited(Vec<NodeId>),
}

/// Whether to restore a map before a majority of each group has reported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Restoration {
    Safe,
    Forced,
}

/// The maps that nodes hold of a cluster that these rulers do not know. Times are as in [`cluster::Leases`].
#[derive(Default)]
pub(crate) struct EarlierMaps {
    /// The last report of each node, for at most as many nodes as a cluster can have.
    reports: BTreeMap<Replica, NodeMapReport>,
    /// When the most recently arrived ingester sent its first report.
    last_arrival: Duration,
    /// The newest map that was read, and its node.
    newest: Option<(NodeId, Arc<ClusterMap>)>,
    restored_at: Option<Duration>,
}

/// What a node has reported about its map.
pub(crate) struct NodeMapReport {
    pub(crate) address: Address,
    pub(crate) held: v1::HeldMap,
    pub(crate) is_ingester: bool,
    pub(crate) at: Duration,
}

impl EarlierMaps {
    pub(crate) fn on_report(&mut self, from: &Replica, report: NodeMapReport) {
        let is_new = !self.reports.contains_key(from);
        if is_new && self.reports.len() >= ClusterMap::NODES_MAX {
            return;
        }
        if is_new && report.is_ingester {
            self.last_arrival = report.at;
        }
        self.reports.insert(from.clone(), report);
    }

    /// The cluster to restore: that of most ingesters, or else of most nodes. The map of any role may name ingesters that
    /// are still away.
    pub(crate) fn cluster(&self) -> Option<&str> {
        let mut counts = BTreeMap::<&str, (usize, usize)>::new();
        for report in self.reports.values() {
            let (ingesters, nodes) = counts.entry(&report.held.cluster_id).or_default();
            *ingesters += usize::from(report.is_ingester);
            *nodes += 1;
        }
        counts.into_iter().max_by_key(|(_, count)| *count).map(|(cluster, _)| cluster)
    }

    /// Forgets nodes that have stopped reporting. A map that was read from one of them still counts.
    fn expire(&mut self, now: Duration) {
        self.reports.retain(|_, report| now.saturating_sub(report.at) < REPORT_AGE_MAX);
        if self.newest.as_ref().is_some_and(|(_, map)| !self.is_of_cluster(map)) {
            self.newest = None;
        }
    }

    fn is_of_cluster(&self, map: &ClusterMap) -> bool {
        map.cluster().is_some_and(|id| self.cluster() == Some(id.to_string().as_str()))
    }

    /// The nodes that have a newer map than the one that was read, newest first.
    fn unread(&self) -> Vec<(NodeId, Address)> {
        let cluster = self.cluster();
        let read = self.newest.as_ref().map_or(0, |(_, map)| map.version().0);
        let is_newer = |held: &v1::HeldMap| cluster == Some(held.cluster_id.as_str()) && held.version > read;
        let mut newer: Vec<_> = self.reports.iter().filter(|(_, report)| is_newer(&report.held)).collect();
        newer.sort_by_key(|(_, report)| std::cmp::Reverse(report.held.version));
        newer.into_iter().map(|(from, report)| (from.node.clone(), report.address.clone())).collect()
    }

    fn on_map(&mut self, from: NodeId, map: ClusterMap) {
        let is_newer = self.newest.as_ref().is_none_or(|(_, read)| read.version() < map.version());
        // A map without groups binds no node, and has nothing to restore.
        if is_newer && self.is_of_cluster(&map) && !map.groups().is_empty() {
            self.newest = Some((from, Arc::new(map)));
        }
    }

    /// The nodes whose maps are missing: those that have a newer one, or else the silent members of groups without a
    /// majority.
    fn awaited(&self) -> Vec<NodeId> {
        let mut awaited: Vec<NodeId> = self.unread().into_iter().map(|(node, _)| node).collect();
        let Some((_, map)) = self.newest.as_ref().filter(|_| awaited.is_empty()) else { return awaited };
        for group in map.groups_in_use() {
            let members = &group.newest().members;
            let silent = members.iter().filter(|member| !self.reports.contains_key(&member.replica));
            if silent.clone().count() * 2 >= members.len() {
                awaited.extend(silent.map(|member| member.replica.node.clone()));
            }
        }
        awaited
    }

    /// Whether the states of nodes may still be those of the restored map.
    pub(crate) fn was_just_restored(&self, now: Duration) -> bool {
        self.restored_at.is_some_and(|at| now.saturating_sub(at) < STATES_SETTLE_AFTER)
    }

    fn is_due(&self, now: Duration) -> bool {
        self.newest.is_some() && self.awaited().is_empty() && now.saturating_sub(self.last_arrival) >= REPORTS_TIMEOUT
    }
}

impl Leader {
    /// Restores the newest map that was read. Returns its node.
    pub(crate) async fn restore_map(&self, how: Restoration) -> Result<NodeId, DecisionError> {
        self.confirm().await?;
        if !self.map().groups().is_empty() {
            return Err(NotRestored::HasGroups.into());
        }
        let found = self.with_earlier_maps(|maps, _| Some((maps.newest.clone()?, maps.awaited()))).flatten();
        let unread = || DecisionError::Retry("the rulers have read the cluster map of no node".into());
        let ((source, map), awaited) = found.ok_or_else(unread)?;
        if how == Restoration::Safe && !awaited.is_empty() {
            return Err(NotRestored::Awaited(awaited).into());
        }
        self.propose(ClusterCommand::RestoreMap(Box::new(ClusterMap::clone(&map).ahead_of_later_versions()))).await?;
        self.with_earlier_maps(|maps, now| *maps = EarlierMaps { restored_at: Some(now), ..EarlierMaps::default() });
        let version = map.version();
        tracing::warn!(%source, %version, "the cluster map is restored; a compactor restores the rule groups of the API");
        Ok(source)
    }

    fn awaited_for_restoration(&self) -> Vec<NodeId> {
        self.with_earlier_maps(|maps, _| maps.awaited()).unwrap_or_default()
    }
}

/// Reports a problem while the leader waits for maps.
pub(crate) fn report_awaited(leader: &Arc<Leader>, health: &ProblemRegistry) {
    let leader = Arc::downgrade(leader);
    health.add_source(move || {
        let awaited = Some(leader.upgrade()?.awaited_for_restoration()).filter(|awaited| !awaited.is_empty())?;
        let awaited = names(&awaited);
        let description =
            format!("The rulers have lost the cluster map. To restore the newest, they wait for {awaited}.");
        let advice = Advice::from("Start these nodes with their data directories. If those are lost, run ")
            .command("narthex admin restore-map --force")
            .then(".");
        Some(Problem::critical(ProblemName::MapNotRestored, "", description, advice))
    });
}

/// Reads the maps that nodes report, and restores the newest when it is due. Never returns.
pub(crate) async fn run(leader: Arc<Leader>, dialer: Dialer, cluster: String) {
    let mut logged = Vec::new();
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        leader.with_earlier_maps(EarlierMaps::expire);
        for (node, address) in leader.with_earlier_maps(|maps, _| maps.unread()).unwrap_or_default() {
            match read_map(&dialer, &cluster, address.as_str()).await {
                Ok(map) => {
                    leader.with_earlier_maps(|maps, _| maps.on_map(node, map));
                    break;
                }
                Err(error) => tracing::warn!(%node, %error, "cannot read the cluster map of a node; trying again"),
            }
        }
        let awaited = leader.awaited_for_restoration();
        if awaited != logged && !awaited.is_empty() {
            tracing::warn!(awaited = names(&awaited), "the cluster map is restored when more nodes have reported");
        }
        logged = awaited;
        if leader.with_earlier_maps(|maps, now| maps.is_due(now)) == Some(true)
            && let Err(error) = leader.restore_map(Restoration::Safe).await
        {
            tracing::warn!(%error, "cannot restore the cluster map; trying again");
        }
    }
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterId, GenerationNumber, GroupId, Incarnation, ReplicatedState, Role, Roles, Zone};

    use super::*;

    fn replica(name: &str) -> Replica {
        Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) }
    }

    fn address() -> Address {
        Address::new("h:1").unwrap()
    }

    /// A map with the groups `a b c` and `d e f`, and a later one in which `g` has replaced `a`.
    fn old_and_new(cluster: ClusterId) -> [ClusterMap; 2] {
        let mut commands = vec![ClusterCommand::CreateCluster {
            cluster,
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        }];
        for (name, zone) in ["a", "b", "c", "d", "e", "f", "g"].into_iter().zip(["x", "y", "z"].into_iter().cycle()) {
            let Replica { node, incarnation } = replica(name);
            let roles = Roles::one(Role::Ingester);
            commands.push(ClusterCommand::Join {
                node,
                roles,
                zone: Zone::new(zone).unwrap(),
                address: address(),
                incarnation,
            });
        }
        let group = GroupId(0);
        commands.push(ClusterCommand::CreateGroup { group, members: ["a", "b", "c"].map(replica).into() });
        commands.push(ClusterCommand::CreateGroup { group: GroupId(1), members: ["d", "e", "f"].map(replica).into() });
        let mut state = ReplicatedState::default();
        for (index, command) in (1..).zip(&commands) {
            state.apply(index, command);
        }
        let old = state.map().clone();
        let seen = GenerationNumber::FIRST;
        state.apply(20, &ClusterCommand::ReplaceMember { group, seen, leaving: replica("a"), joining: replica("g") });
        [old, state.map().clone()]
    }

    /// A node reports at this second. `q` is no ingester.
    fn report(maps: &mut EarlierMaps, name: &str, map: &ClusterMap, second: u64) {
        let held = v1::HeldMap { cluster_id: map.cluster().unwrap().to_string(), version: map.version().0 };
        let at = Duration::from_secs(second);
        maps.on_report(&replica(name), NodeMapReport { address: address(), held, is_ingester: name != "q", at });
    }

    fn check(maps: &mut EarlierMaps, second: u64, awaited: &str, is_due: bool) {
        let now = Duration::from_secs(second);
        maps.expire(now);
        assert_eq!((names(&maps.awaited()).as_str(), maps.is_due(now)), (awaited, is_due));
    }

    #[test]
    fn the_newest_map_is_restored_when_a_majority_of_each_of_its_groups_has_reported() {
        let [old, new] = old_and_new(ClusterId(1));
        let maps = &mut EarlierMaps::default();
        report(maps, "a", &old, 0);
        maps.on_map(replica("a").node, old.clone());
        check(maps, 6, "b, c, d, e, f", false);
        report(maps, "b", &old, 6);
        report(maps, "q", &new, 6);
        check(maps, 6, "q", false);
        maps.on_map(replica("q").node, new.clone());
        check(maps, 6, "g, c, d, e, f", false);
        for name in ["c", "d"] {
            report(maps, name, &new, 7);
        }
        check(maps, 13, "e, f", false);
        report(maps, "f", &old, 13);
        check(maps, 14, "none", false);
        check(maps, 18, "none", true);
        assert_eq!(maps.newest.as_ref().map(|(_, map)| &**map), Some(&new));
    }

    #[test]
    fn the_map_of_another_cluster_or_of_nodes_that_are_gone_is_not_restored() {
        let [_, other] = old_and_new(ClusterId(2));
        let [own, _] = old_and_new(ClusterId(1));
        let maps = &mut EarlierMaps::default();
        report(maps, "q", &own, 0);
        assert_eq!(maps.cluster(), Some(ClusterId(1).to_string().as_str()));
        report(maps, "g", &other, 0);
        maps.on_map(replica("g").node, other);
        report(maps, "a", &own, 0);
        report(maps, "b", &own, 0);
        check(maps, 1, "a, b, q", false);
        check(maps, 15, "none", false);
        assert_eq!(maps.cluster(), None);
    }
}
