//! `narthex admin drain --group N`: moves the partitions of a group to the others.

use std::collections::BTreeMap;

use cluster::{ClusterMap, FailoverRecord, GroupDrain, GroupId, moves};
use model::{TimestampMs, date};
use process::clock;
use proto::v1::{DrainRequest, Replication};

use crate::ingesters::PROGRESS_INTERVAL;
use crate::{AdminClient, Error, Safety, print};

impl AdminClient {
    /// Drains a group, and shows the progress until its nodes can be shut down.
    pub async fn drain_group(&self, group: GroupId, safety: Safety) -> Result<(), Error> {
        let force = safety == Safety::Force;
        self.request_drain(DrainRequest { group: Some(group.0), force, ..DrainRequest::default() }).await??;
        let mut last = String::new();
        loop {
            let snapshot = self.snapshot().await?;
            let mut progress = match snapshot.map.drains().find(|(drained, _)| *drained == group) {
                Some((_, GroupDrain::Draining)) => progress(&snapshot.map, group, &snapshot.replication, clock::now()),
                Some((_, GroupDrain::Drained { .. })) => break print(&switched_off(&snapshot.map, group)),
                None => return Err(Error::Cancelled(group)),
            };
            let has_to_move = snapshot.map.owners().any(|owner| owner == group) || homes_in(&snapshot.map, group) > 0;
            for reason in snapshot.replication.waiting.iter().filter(|_| has_to_move) {
                progress.push_str(&format!("\nwaiting: {reason}"));
            }
            if progress != last {
                print(&progress)?;
                last = progress;
            }
            tokio::time::sleep(PROGRESS_INTERVAL).await;
        }
    }

    /// Cancels the drain of a group, which then keeps its partitions.
    pub async fn cancel_group_drain(&self, group: GroupId) -> Result<(), Error> {
        self.request_drain(DrainRequest { group: Some(group.0), cancel: true, ..DrainRequest::default() }).await??;
        print(&format!("group {group} takes partitions again"))
    }
}

fn homes_in(map: &ClusterMap, group: GroupId) -> usize {
    map.homes().iter().filter(|(_, home)| home.groups.contains(&group)).count()
}

fn progress(map: &ClusterMap, group: GroupId, replication: &Replication, now: TimestampMs) -> String {
    let left = map.owners().filter(|owner| *owner == group).count();
    if left > 0 {
        return format!("group {group}: {left} partitions have no other group yet");
    }
    if let Some(last) =
        moves(map).filter(|moved| moved.from == group).map(|moved| moved.last).max().filter(|at| *at > now)
    {
        return format!("group {group}: all partitions have another group from {} on", date::format(last));
    }
    if let homes @ 1.. = homes_in(map, group) {
        return format!("group {group}: {homes} tenants have not moved to other groups yet");
    }
    let mut loads = replication.load.iter().flat_map(|load| &load.groups);
    let end = loads.find(|load| load.group == group.0).and_then(|load| load.freed_at_ms);
    if let Some(end) = end.map(TimestampMs).filter(|end| *end > now) {
        return format!("group {group}: owns nothing any more, but holds samples until about {}", date::format(end));
    }
    let members = replication.members.iter().filter_map(|member| member.status.as_ref());
    let closed = members.filter(|status| status.group == group.0).map(|status| status.closed_before_ms).min();
    match closed.filter(|closed| *closed > 0) {
        Some(closed) => format!(
            "group {group}: owns nothing any more; waits until its samples are in blocks, which are complete until {}",
            date::format(TimestampMs(closed))
        ),
        None => format!("group {group}: owns nothing any more; waits until its samples are in blocks"),
    }
}

fn switched_off(map: &ClusterMap, group: GroupId) -> String {
    let members = map.group(group).map(|group| &group.newest().members[..]).unwrap_or_default();
    // With a new data directory, a node may have joined another group since.
    let idle = members.iter().map(|member| &member.replica.node).filter(|node| map.group_of(node).is_none());
    let nodes: Vec<&str> = idle.map(cluster::NodeId::as_str).collect();
    if nodes.is_empty() {
        return format!("group {group} is empty, and its nodes are in other groups");
    }
    format!("group {group} is empty: {} can be switched off", nodes.join(", "))
}

/// Lines for `narthex admin status`.
pub(crate) fn lines(map: &ClusterMap, replication: &Replication, now: TimestampMs) -> Vec<String> {
    let under_way = moves(map).filter(|moved| moved.last > now);
    let mut lines: Vec<String> = under_way
        .map(|moved| {
            let from = moved.from;
            let to = moved.to;
            let until = date::format(moved.last);
            format!("{} partitions move from group {from} to group {to} until {until}", moved.partitions)
        })
        .collect();
    let draining = map.drains().filter(|(_, drain)| *drain == GroupDrain::Draining);
    lines.extend(draining.map(|(group, _)| progress(map, group, replication, now)));
    lines.extend(failover_lines(map, replication));
    lines
}

/// The current failover, or which groups could fail over. Empty in a cluster with one group.
fn failover_lines(map: &ClusterMap, replication: &Replication) -> Vec<String> {
    if let Some(FailoverRecord { group, survivor, substitutes, since, .. }) = map.failover() {
        let since = date::format(*since);
        let substitutes = group_names(substitutes.iter().map(|group| group.0));
        return vec![format!(
            "failover: since {since}, the writes of group {group} go to {substitutes}; its survivor is {}",
            survivor.node
        )];
    }
    let mut by_obstacle = BTreeMap::<&str, Vec<u32>>::new();
    for load in replication.load.iter().filter(|load| load.groups.len() > 1).flat_map(|load| &load.groups) {
        if let Some(obstacle) = &load.failover_obstacle {
            by_obstacle.entry(obstacle).or_default().push(load.group);
        }
    }
    let line = |(obstacle, groups): (&str, Vec<u32>)| match obstacle {
        "" => format!("failover: {} can fail over", group_names(groups.into_iter())),
        _ => format!("failover: {} cannot fail over: {obstacle}", group_names(groups.into_iter())),
    };
    by_obstacle.into_iter().map(line).collect()
}

fn group_names(groups: impl ExactSizeIterator<Item = u32>) -> String {
    let noun = if groups.len() == 1 { "group" } else { "groups" };
    format!("{noun} {}", Vec::from_iter(groups.map(|group| group.to_string())).join(", "))
}

#[cfg(test)]
mod tests {
    use cluster::{
        Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Feature, HomeStep, Incarnation, NodeId, Replica,
        ReplicatedState, Role, Roles, Zone,
    };
    use model::{PartitionId, TenantId};
    use proto::v1::{GroupLoad, Load, MemberReport, MemberStatus};

    use super::*;

    /// Two groups of one ingester each. The second one owns the two last of four partitions.
    fn two_groups() -> ReplicatedState {
        let mut state = ReplicatedState::default();
        let mut apply = |command: ClusterCommand| decide(&mut state, &command);
        let cluster = ClusterId(1);
        let partition_count = 4;
        apply(ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor: 1,
            bootstrap_ingesters: 2,
        });
        for (number, name) in (0..).zip(["a", "b"]) {
            let node = NodeId::new(name).unwrap();
            let incarnation = Incarnation(1);
            let zone = Zone::new("z").unwrap();
            let roles = Roles::one(Role::Ingester);
            let address = Address::new("h:1").unwrap();
            apply(ClusterCommand::Join { node: node.clone(), roles, zone, address, incarnation });
            let members = vec![Replica { node, incarnation }];
            apply(ClusterCommand::CreateGroup { group: GroupId(number), members });
        }
        let owners = (0..4).map(|p| (PartitionId(p), GroupId(p / 2))).collect();
        apply(ClusterCommand::PlacePartitions { owners });
        let seen = state.map().version();
        decide(&mut state, &ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
        state
    }

    fn decide(state: &mut ReplicatedState, command: &ClusterCommand) {
        let outcome = state.apply(state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    #[test]
    fn the_status_shows_homes_and_a_drain_that_waits_for_them() {
        let mut state = two_groups();
        let seen = state.map().version();
        decide(&mut state, &ClusterCommand::EnableFeature { feature: Feature::Homes, seen });
        let group = GroupId(1);
        let since = TimestampMs(1);
        let home = |name: char, group| (TenantId::new(&name.to_string()).unwrap(), vec![group]);
        for step in [
            HomeStep::Announce(('a'..='m').map(|name| home(name, group)).collect()),
            HomeStep::Begin(since),
            HomeStep::Settle,
            HomeStep::Announce(vec![home('a', GroupId(0))]),
        ] {
            let seen = state.map().homes().version();
            decide(&mut state, &ClusterCommand::ChangeHomes { seen, step });
        }
        let load = |group, share| GroupLoad { group, share: Some(share), ..GroupLoad::default() };
        let load = Load { roles: Vec::new(), groups: vec![load(0, 0.9), load(1, 0.25)] };
        let replication = Replication { load: Some(load), ..Replication::default() };
        let expected = [
            "",
            "HOME     FULL  CHANGE                     TENANTS",
            "group 1  25 %  queries still use group 0  b, c, d, e, f, g, h, i, j, k and 2 more",
            "group 1  25 %  moving to group 0          a",
        ];
        assert_eq!(Vec::from_iter(crate::homes::table(state.map(), &replication).lines()), expected);
        let mut data = serde_json::json!({});
        membership::add_replication(&mut data, state.map(), Some(&replication));
        let expected =
            serde_json::json!({"tenant": "a", "groups": [1], "nextGroups": [0], "formerGroups": [0], "share": 0.25});
        assert_eq!(data["homes"][0], expected);

        decide(&mut state, &ClusterCommand::DrainGroup { group, drains: true });
        let owners = vec![(PartitionId(2), GroupId(0)), (PartitionId(3), GroupId(0))];
        decide(&mut state, &ClusterCommand::MovePartitions { since, owners });
        assert_eq!(lines(state.map(), &replication, since), ["group 1: 13 tenants have not moved to other groups yet"]);
    }

    #[test]
    fn each_step_of_draining_a_group_has_a_line() {
        let mut state = two_groups();
        let group = GroupId(1);
        let since = TimestampMs(7_200_000);
        let mut replication = Replication::default();
        let before = since - model::DurationMs(1);
        let check = |state: &ReplicatedState, replication: &Replication, now, expected: &[&str]| {
            assert_eq!(lines(state.map(), replication, now), expected);
        };
        check(&state, &replication, before, &[]);
        decide(&mut state, &ClusterCommand::DrainGroup { group, drains: true });
        check(&state, &replication, before, &["group 1: 2 partitions have no other group yet"]);
        let owners = vec![(PartitionId(2), GroupId(0)), (PartitionId(3), GroupId(0))];
        decide(&mut state, &ClusterCommand::MovePartitions { since, owners });
        let moving = "2 partitions move from group 1 to group 0 until 1970-01-01T02:00:00Z";
        let moved = "group 1: all partitions have another group from 1970-01-01T02:00:00Z on";
        check(&state, &replication, before, &[moving, moved]);
        check(&state, &replication, since, &["group 1: owns nothing any more; waits until its samples are in blocks"]);
        let status = MemberStatus { group: 1, closed_before_ms: 3_600_000, ..MemberStatus::default() };
        replication.members = vec![MemberReport { node: "b".into(), incarnation: 1, status: Some(status) }];
        let waits = "group 1: owns nothing any more; waits until its samples are in blocks, which are complete until \
                     1970-01-01T01:00:00Z";
        check(&state, &replication, since, &[waits]);
        decide(&mut state, &ClusterCommand::ForgetOwners { group, before: since });
        check(&state, &replication, since, &[]);
        assert_eq!(switched_off(state.map(), group), "group 1 is empty: b can be switched off");

        let node = NodeId::new("b").unwrap();
        let incarnation = Incarnation(2);
        let zone = Zone::new("z").unwrap();
        let roles = Roles::one(Role::Ingester);
        let address = Address::new("h:1").unwrap();
        decide(&mut state, &ClusterCommand::Join { node: node.clone(), roles, zone, address, incarnation });
        decide(
            &mut state,
            &ClusterCommand::CreateGroup { group: GroupId(2), members: vec![Replica { node, incarnation }] },
        );
        assert_eq!(switched_off(state.map(), group), "group 1 is empty, and its nodes are in other groups");
    }
}
