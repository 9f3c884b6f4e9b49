//! `narthex admin check-restart` and `check-removal`. They only read, with calls that the last release has, because the
//! Helm chart runs the new binary against the old cluster.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use cluster::NodeId;
use cluster_health::{Observation, restart_obstacles};
use membership::probe_nodes;
use proto::v1::Voter;

use crate::drain::missing_copies;
use crate::ingesters::{ClusterSnapshot, PROGRESS_INTERVAL, reported_status, samples};
use crate::{AdminClient, Error, print};

/// The result of the restart check for a cluster that has no redundancy to protect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unreplicated {
    Fail,
    Pass,
}

impl AdminClient {
    /// Succeeds as soon as every group and the Raft quorum can lose a member. Fails with the reasons after `wait`.
    pub async fn check_restart(&self, wait: Duration, unreplicated: Unreplicated) -> Result<(), Error> {
        let started = Instant::now();
        let mut caught_up = BTreeSet::new();
        loop {
            let reply = self.status_within(self.timeout.max(wait.saturating_sub(started.elapsed()))).await?;
            let voters = reply.status.voters.clone();
            let snapshot = self.snapshot_of(reply, self.timeout).await?;
            let map = &snapshot.map;
            for (node, _) in map.nodes().filter(|(node, _)| map.is_node_up(node)) {
                if let Some(version) = map.version_of(node).filter(|version| version.is_unsupported()) {
                    return Err(Error::SkipsRelease(node.clone(), version.clone()));
                }
            }
            if unreplicated == Unreplicated::Pass && (map.replication_factor() < 3 || map.groups().is_empty()) {
                return print("The cluster has no group of three, so there is no redundancy to protect.");
            }
            let probes = self.probe(&snapshot, &voters).await;
            let is_probed = !probes.is_empty();
            let mut obstacles = restart_obstacles(&Observation {
                map,
                age: Some(Duration::ZERO),
                has_leader: true,
                problems: &snapshot.problems,
                probes,
                voters: Some(voters.into_iter().map(|voter| voter.name).collect()),
                rulers: &[],
            });
            if obstacles.is_empty() {
                obstacles = lagging_members(&snapshot, &mut caught_up);
            } else {
                caught_up.clear();
            }
            if obstacles.is_empty() {
                if !is_probed {
                    print(
                        "No node is reachable at its advertised address, so a failure in the last seconds is not seen.",
                    )?;
                }
                return print("Every group and the Raft quorum can lose a member.");
            }
            if started.elapsed() >= wait {
                return Err(Error::UnsafeRestart(obstacles));
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    /// Fails if the cluster needs the samples or the vote of one of these nodes.
    pub async fn check_removal(&self, nodes: &[NodeId]) -> Result<(), Error> {
        let reply = self.status_within(self.timeout).await?;
        let voters = reply.status.voters.clone();
        let snapshot = self.snapshot_of(reply, self.timeout).await?;
        let obstacles = Vec::from_iter(nodes.iter().filter_map(|node| removal_obstacle(&snapshot, &voters, node)));
        if !obstacles.is_empty() {
            return Err(Error::UnsafeRemoval(obstacles));
        }
        for node in nodes {
            // A pod that was never scheduled is unknown, and may be removed.
            let state = if snapshot.map.node(node).is_some() { "can be removed" } else { "is not in the cluster" };
            print(&format!("{node} {state}"))?;
        }
        Ok(())
    }

    /// Which nodes respond. Empty behind a port forward, where no node is reachable at its advertised address.
    async fn probe(&self, snapshot: &ClusterSnapshot, voters: &[Voter]) -> BTreeMap<NodeId, bool> {
        let mut probes = probe_nodes(&snapshot.map, &self.cluster, &self.dialer).await;
        if !probes.values().any(|responds| *responds) {
            return BTreeMap::new();
        }
        for voter in voters {
            let Some(node) = NodeId::new(&voter.name).filter(|node| probes.get(node) == Some(&true)) else { continue };
            // A ruler that has lost its disk responds under its old name, but cannot cast its old vote.
            let found = self.ruler_status(&voter.address).await.ok().and_then(|status| status.voter);
            probes.insert(node, found.is_some_and(|found| found.id == voter.id));
        }
        probes
    }
}

/// Describes the members that lack samples of their peers. Under load, each member lags briefly, so `caught_up`
/// remembers the members that were complete in an earlier round.
fn lagging_members(snapshot: &ClusterSnapshot, caught_up: &mut BTreeSet<NodeId>) -> Vec<String> {
    let ClusterSnapshot { map, replication, .. } = snapshot;
    let mut lines = Vec::new();
    for group in map.groups_in_use() {
        for replica in group.newest().members.iter().map(|member| &member.replica) {
            if reported_status(replication, replica).is_some_and(|status| status.repaired) {
                caught_up.insert(replica.node.clone());
            }
            if let Some(node) = map.node(&replica.node).filter(|_| !caught_up.contains(&replica.node)) {
                let state = samples(map, group, replica, node, replication);
                lines.push(format!("Group {} is not fully replicated: {}: {state}", group.id(), replica.node));
            }
        }
    }
    lines
}

fn removal_obstacle(snapshot: &ClusterSnapshot, voters: &[Voter], node: &NodeId) -> Option<String> {
    let map = &snapshot.map;
    if let Some(group) = map.group_of(node) {
        let id = group.id();
        let advice = format!("To remove the whole group, run `narthex admin drain --group {id}` until it ends");
        return Some(format!("{node} is in group {id}: replace it first. {advice}"));
    }
    if voters.iter().any(|voter| voter.name == node.as_str()) {
        return Some(format!("{node} is a Raft voter"));
    }
    if !map.is_node_drained(node) {
        return None;
    }
    // The map does not record which group a drained node has left.
    let missing = map.groups_in_use().find_map(|group| missing_copies(snapshot, group.id()))?;
    Some(format!("{node} is drained, but its samples may still be needed: {missing}"))
}

#[cfg(test)]
mod tests {
    use proto::v1::MemberStatus;

    use super::*;
    use crate::test_cluster::{TestCluster, replica};

    #[test]
    fn each_member_has_to_catch_up_once() {
        let mut cluster = TestCluster::new("a@z1 b@z2 c@z3 spare@z1", 3);
        let status = |behind| MemberStatus { repaired: behind == 0, behind, ..Default::default() };
        let mut caught_up = BTreeSet::new();
        cluster.report("a", status(0));
        cluster.report("b", status(7));
        assert_eq!(
            lagging_members(&cluster.snapshot(), &mut caught_up),
            [
                "Group 0 is not fully replicated: b: 7 batches behind",
                "Group 0 is not fully replicated: c: not reported"
            ]
        );
        cluster.report("a", status(1));
        cluster.report("b", status(0));
        cluster.report("c", status(0));
        assert!(lagging_members(&cluster.snapshot(), &mut caught_up).is_empty());
    }

    #[test]
    fn members_and_voters_cannot_be_removed() {
        let snapshot = TestCluster::new("a@z1 b@z2 c@z3 spare@z1 voter@z2", 3).snapshot();
        let voters = [Voter { id: 1, name: "voter".to_owned(), address: "voter:1".to_owned() }];
        for (node, expected) in [
            (
                "a",
                Some(
                    "a is in group 0: replace it first. To remove the whole group, run `narthex admin drain --group 0` until it ends",
                ),
            ),
            ("voter", Some("voter is a Raft voter")),
            ("spare", None),
            ("never-joined", None),
        ] {
            assert_eq!(removal_obstacle(&snapshot, &voters, &replica(node).node).as_deref(), expected);
        }
    }
}
