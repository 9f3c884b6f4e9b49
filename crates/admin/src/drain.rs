//! `narthex admin drain NODE`: replaces an ingester with a spare.

use std::time::Instant;

use cluster::{ClusterMap, Group, GroupId, NodeId, NodeState, Replica};
use proto::v1::{DrainReply, DrainRequest};

use crate::ingesters::{ClusterSnapshot, PROGRESS_INTERVAL, copy_progress, reported_status, samples};
use crate::{AdminClient, CallError, Error, Safety, print};

impl AdminClient {
    /// Replaces an ingester with the spare `to`, or with any spare in its zone, and prints the progress.
    pub async fn drain_node(&self, node: &NodeId, to: Option<&NodeId>, safety: Safety) -> Result<(), Error> {
        let id = self.begin_drain(node, to, safety).await?;
        let mut last = String::new();
        loop {
            let snapshot = self.snapshot().await?;
            let progress = match snapshot.map.group_of(node) {
                Some(group) => Some(progress(&snapshot, group, node)?),
                None => missing_copies(&snapshot, id),
            };
            let Some(progress) = progress else { break };
            if progress != last {
                print(&progress)?;
                last = progress;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        print(&format!("{node} holds nothing that is needed, and exits: the node can be switched off"))
    }

    /// Lets a drained ingester stay in its group, or be a spare if it has left it.
    pub async fn cancel_node_drain(&self, node: &NodeId) -> Result<(), Error> {
        let map = self.snapshot().await?.map;
        if let Some(replica) =
            map.node(node).map(|known| known.replica(node)).filter(|replica| map.is_left_over(replica))
        {
            return if map.is_node_up(node) {
                self.readmit(&replica).await
            } else {
                Err(Error::NotReadmitted(replica.node))
            };
        }
        if !map.is_node_drained(node) {
            return Err(Error::NotDrained(node.clone()));
        }
        self.request_drain(DrainRequest { node: node.to_string(), cancel: true, ..DrainRequest::default() }).await??;
        match self.snapshot().await?.map.group_of(node) {
            Some(group) => print(&format!("{node} is not drained any more, and is in group {}", group.id())),
            None => print(&format!("{node} is not drained any more, and is a spare")),
        }
    }

    /// Makes a member of a drained group a spare. The request is repeated, because a new leader does not know it.
    async fn readmit(&self, replica: &Replica) -> Result<(), Error> {
        let node = &replica.node;
        let started = Instant::now();
        while !has_left(&self.snapshot().await?.map, replica) {
            if started.elapsed() >= self.timeout {
                return Err(Error::NotReadmitted(node.clone()));
            }
            self.request_drain(DrainRequest { node: node.to_string(), cancel: true, ..DrainRequest::default() })
                .await??;
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
        print(&format!("{node} ends, and is a spare after its next start"))
    }

    /// Requests the replacement, unless it has begun already. Returns the group.
    async fn begin_drain(&self, leaving: &NodeId, to: Option<&NodeId>, safety: Safety) -> Result<GroupId, Error> {
        let to = to.map(NodeId::to_string).unwrap_or_default();
        let node = leaving.to_string();
        let force = safety == Safety::Force;
        let reply = self.request_drain(DrainRequest { node, to, force, ..DrainRequest::default() }).await?;
        let map = self.snapshot().await?.map;
        let group = match reply {
            Ok(DrainReply { group, joining }) => {
                if !joining.is_empty() {
                    print(&format!("group {group}: {joining} takes the place of {leaving}"))?;
                }
                GroupId(group)
            }
            // An earlier request can succeed although its response was lost.
            Err(rejected) => {
                let has_begun = |group: &&Group| !is_member(group, leaving) || map.is_node_drained(leaving);
                map.group_of(leaving).filter(has_begun).ok_or(rejected)?.id()
            }
        };
        Ok(group)
    }

    /// Sends a drain request. The inner error is the leader's rejection.
    pub(crate) async fn request_drain(&self, request: DrainRequest) -> Result<Result<DrainReply, CallError>, Error> {
        let request = DrainRequest { cluster: self.cluster.clone(), ..request };
        self.request(|mut client| {
            let request = request.clone();
            async move { client.drain(request).await }
        })
        .await
    }
}

fn is_member(group: &Group, node: &NodeId) -> bool {
    group.newest().members.iter().any(|member| member.replica.node == *node)
}

/// What the drain of a node in this group does, or waits for.
fn progress(snapshot: &ClusterSnapshot, group: &Group, node: &NodeId) -> Result<String, Error> {
    if is_member(group, node) && !snapshot.map.is_node_drained(node) {
        return Err(Error::StaysMember { group: group.id(), node: node.clone() });
    }
    Ok(copy_progress(snapshot, group))
}

/// Explains why a group's samples are not known to be safe without the node that has left it. `None` if a majority of
/// the members is running with all samples, and no member is still copying. The map alone does not show that.
pub(crate) fn missing_copies(snapshot: &ClusterSnapshot, id: GroupId) -> Option<String> {
    let ClusterSnapshot { map, replication, .. } = snapshot;
    let Some(group) = map.group(id) else { return Some(format!("waiting: the rulers do not know group {id}")) };
    let mut complete = 0;
    let mut lines = Vec::new();
    for member in &group.newest().members {
        let replica = &member.replica;
        let Some(node) = map.node(&replica.node) else { continue };
        let runs = cluster::is_up(map, replica);
        let line = format!("{}: {}", replica.node, samples(map, group, replica, node, replication));
        match reported_status(replication, replica).filter(|_| runs) {
            Some(status) if member.filled && status.copies_from.is_empty() => complete += 1,
            None if !runs => lines.push(line),
            Some(_) | None => return Some(line),
        }
    }
    (complete < replication::acks_needed(group)).then(|| lines.join("\n"))
}

/// Whether the replica has left the cluster. Being down is not enough: such an ingester keeps its data directory, and
/// is idle again after its next start.
fn has_left(map: &ClusterMap, replica: &Replica) -> bool {
    map.node(&replica.node).is_none_or(|node| node.state == NodeState::Left || node.incarnation != replica.incarnation)
}

#[cfg(test)]
mod tests {
    use cluster::{ClusterCommand, GenerationNumber};
    use proto::v1::MemberStatus;

    use super::*;
    use crate::test_cluster::{TestCluster, replica};

    #[test]
    fn an_ingester_that_is_only_down_is_not_admitted_again() {
        let mut cluster = TestCluster::new("a@z1 b@z2 c@z3 d@z1", 3);
        for (state, expected) in [(NodeState::Down, false), (NodeState::Left, true)] {
            cluster.set("d", state);
            assert_eq!(has_left(&cluster.snapshot().map, &replica("d")), expected);
        }
    }

    #[test]
    fn a_drained_machine_is_needed_until_the_other_members_report_the_samples() {
        let mut cluster = TestCluster::new("a@z1 b@z2 c@z3 d@z1", 3);
        let group = GroupId(0);
        let seen = GenerationNumber::FIRST;
        cluster.apply(&ClusterCommand::ReplaceMember { group, seen, leaving: replica("a"), joining: replica("d") });
        cluster.apply(&ClusterCommand::ReportFilled { group, seen: GenerationNumber(2), replica: replica("d") });
        let check = |cluster: &TestCluster, expected: Option<&str>| {
            assert_eq!(missing_copies(&cluster.snapshot(), group).as_deref(), expected);
        };
        cluster.report("b", MemberStatus::default());
        cluster.report("c", MemberStatus::default());
        check(&cluster, Some("d: not reported"));
        cluster.report("d", MemberStatus { copies_from: "b".into(), copied_percent: 25, ..Default::default() });
        check(&cluster, Some("d: copies from b: 25 %"));
        cluster.report("d", MemberStatus::default());
        check(&cluster, None);
        cluster.set("b", NodeState::Down);
        check(&cluster, None);
        cluster.set("d", NodeState::Down);
        check(&cluster, Some("d: unknown\nb: unknown"));
        let unknown = missing_copies(&cluster.snapshot(), GroupId(1));
        assert_eq!(unknown.as_deref(), Some("waiting: the rulers do not know group 1"));
    }
}
