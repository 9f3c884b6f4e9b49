//! Decides how a group continues after most of its members are permanently lost.
//!
//! A group without a majority cannot know what was acknowledged, so it never continues by itself. An operator names the
//! member whose samples are left. A new member copies them, and then the group takes writes again. If no member is
//! left, [`crate::restart_group`] first makes one.

use model::TimeRange;

use crate::growth::spares_for;
use crate::replacement::is_up;
use crate::{ClusterCommand, ClusterMap, Generation, Group, GroupId, NodeId, NodeState, Replica, Zone};

/// Why a group does not continue from a member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum NotRecovered {
    #[error("{0} is a member of no group")]
    NoMember(NodeId),
    /// The survivor itself is missing, or has lost its disk.
    #[error("{0} does not run with the disk that has the samples of group {1}")]
    SurvivorMissing(NodeId, GroupId),
    /// An empty ingester is never preferred to one that has the samples.
    #[error("{survivor} runs with the samples of group {group}, and {named} does not: name {survivor}")]
    OtherSurvivor { group: GroupId, named: NodeId, survivor: NodeId },
    #[error(
        "no running ingester has the samples of group {0}: start one with its disk. If all disks are lost, --force lets \
         the group continue without the samples that are not in the bucket"
    )]
    NoSurvivor(GroupId),
    /// No ingester can become the first member of a group without a survivor.
    #[error(
        "group {group} needs an empty ingester: start one in zone {}, with the name of a lost one or with --cluster.spare",
        one_of(.zones)
    )]
    NoFirstMember { group: GroupId, zones: Vec<Zone> },
    /// The group repairs itself.
    #[error("group {0} has a majority of its members, and loses no samples: a missing member is replaced by a spare")]
    HasMajority(GroupId),
    /// A member may come back.
    #[error(
        "{node} was up a short time ago, and may have samples that {survivor} does not have: start it with its disk. If that \
         is impossible, wait until it counts as lost (--cluster.replace-after, 5m by default), or use --force"
    )]
    MayComeBack { node: NodeId, survivor: NodeId },
    /// No ingester can become the second member.
    #[error("group {group} needs a second member before it takes writes: start an ingester in zone {}", one_of(.zones))]
    NoSpare {
        group: GroupId,
        /// The zones of the lost members.
        zones: Vec<Zone>,
    },
    /// An invariant of the group prevents the recovery.
    #[error("group {group}: {reason}")]
    Group { group: GroupId, reason: crate::ChangeError },
}

fn one_of(zones: &[Zone]) -> String {
    zones.iter().map(Zone::as_str).collect::<Vec<_>>().join(" or ")
}

/// What an operator accepts when a group continues from a survivor.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RecoveryMode {
    /// Requires that all other members are lost.
    Safe,
    /// Members that have been silent for only a short time also count as lost.
    Forced,
}

/// The command by which the group of `survivor` continues from it. `unclosed` is the time range of the survivor's
/// samples that are not in blocks.
pub fn recover_group(
    map: &ClusterMap,
    survivor: &NodeId,
    unclosed: TimeRange,
    how: RecoveryMode,
) -> Result<ClusterCommand, NotRecovered> {
    let group = map.group_of(survivor).ok_or_else(|| NotRecovered::NoMember(survivor.clone()))?;
    let id = group.id();
    let missing = || NotRecovered::SurvivorMissing(survivor.clone(), id);
    let replica = map.node(survivor).ok_or_else(missing)?.replica(survivor);
    let members =
        || group.generations().iter().flat_map(|generation| &generation.members).map(|member| &member.replica);
    if !is_up(map, &replica) || !members().any(|member| *member == replica) {
        return Err(missing());
    }
    if group.generations().iter().all(|generation| has_majority(map, generation)) {
        return Err(NotRecovered::HasMajority(id));
    }
    let may_come_back = |member: &&Replica| {
        map.node(&member.node).is_some_and(|n| n.state == NodeState::Down && n.incarnation == member.incarnation)
    };
    if let Some(member) = members().find(may_come_back).filter(|_| how == RecoveryMode::Safe) {
        return Err(NotRecovered::MayComeBack { node: member.node.clone(), survivor: survivor.clone() });
    }
    continue_from(map, group, &replica, unclosed)
}

/// The command that gives the only filled member of a group a second one.
pub fn continue_from(
    map: &ClusterMap,
    group: &Group,
    survivor: &Replica,
    hole: TimeRange,
) -> Result<ClusterCommand, NotRecovered> {
    let (leaving, joining) = next_member(map, group, survivor)?;
    let id = group.id();
    let seen = group.newest().number;
    match group.recovered(seen, survivor, &leaving, &joining) {
        Ok(_) => {
            Ok(ClusterCommand::RecoverGroup { group: id, seen, survivor: survivor.clone(), leaving, joining, hole })
        }
        Err(reason) => Err(NotRecovered::Group { group: id, reason }),
    }
}

/// Whether so many members are up that the group knows everything that was acknowledged in this generation.
fn has_majority(map: &ClusterMap, generation: &Generation) -> bool {
    let up = generation.members.iter().filter(|member| is_up(map, &member.replica));
    match generation.members.len() {
        // Both members of a group of two have acknowledged each write.
        2 => up.into_iter().any(|member| member.filled),
        all => up.count() * 2 > all,
    }
}

/// A lost member, and the ingester that takes its place. An unfilled member goes first.
pub(crate) fn next_member(
    map: &ClusterMap,
    group: &Group,
    survivor: &Replica,
) -> Result<(Replica, Replica), NotRecovered> {
    let mut others: Vec<_> = group.newest().members.iter().filter(|member| member.replica != *survivor).collect();
    let zone = |replica: &Replica| map.node(&replica.node).map(|node| node.zone.clone());
    // A member that was being replaced gets its place back from the new one.
    others.retain(|member| zone(&member.replica) != zone(survivor));
    if others.iter().any(|member| !member.filled) {
        others.retain(|member| !member.filled);
    }
    let found =
        others.iter().find_map(|member| Some((member.replica.clone(), substitute(map, group, &member.replica)?)));
    let zones = || others.iter().filter_map(|member| zone(&member.replica)).collect();
    found.ok_or_else(|| NotRecovered::NoSpare { group: group.id(), zones: zones() })
}

/// The ingester that takes the place of a member. A learner or an unfilled member that is up continues to copy. A node
/// with a new disk takes its own place.
pub(crate) fn substitute(map: &ClusterMap, group: &Group, leaving: &Replica) -> Option<Replica> {
    let node = map.node(&leaving.node)?;
    let itself = (node.state == NodeState::Up).then(|| node.replica(&leaving.node));
    let learner = group.learner().filter(|learner| learner.leaving == *leaving && is_up(map, &learner.replica));
    let learner = learner.map(|learner| learner.replica.clone());
    learner.or(itself).or_else(|| spares_for(map, group, &node.zone).into_iter().next())
}

#[cfg(test)]
mod tests {
    use model::TimestampMs;

    use super::*;
    use crate::test_cluster::{TestCluster, join, node};
    use crate::{Feature, GenerationNumber, Hole, Role, Roles, next_replacement};

    /// A group of `a`, `b` and `c`, whose nodes can read all features.
    fn cluster(ingesters: &str) -> TestCluster {
        let mut cluster = TestCluster::new(16, 3, 3).grow(ingesters);
        let feature = Feature::MemberReplacement;
        let seen = cluster.map().version();
        cluster.apply(&ClusterCommand::EnableFeature { feature, seen });
        cluster
    }

    fn lose(cluster: &mut TestCluster, nodes: &[&str]) {
        nodes.iter().for_each(|name| cluster.set(name, NodeState::Lost));
    }

    fn recover(cluster: &TestCluster, survivor: &str, how: RecoveryMode) -> Result<ClusterCommand, String> {
        let unclosed = TimeRange::new(TimestampMs(5), TimestampMs(9));
        recover_group(cluster.map(), &node(survivor), unclosed, how).map_err(|e| e.to_string())
    }

    /// Shows the members with their generation. Those in brackets are not filled.
    fn members(cluster: &TestCluster) -> String {
        let newest = cluster.map().groups()[0].newest();
        let member = |m: &crate::Member| if m.filled { m.replica.to_string() } else { format!("({})", m.replica) };
        let members: Vec<String> = newest.members.iter().map(member).collect();
        format!("{}: {}", newest.number, members.join(" ")).replace("000000000000000", "")
    }

    fn fill(cluster: &mut TestCluster) {
        let newest = cluster.map().groups()[0].newest();
        let replica = newest.members.iter().find(|member| !member.filled).unwrap().replica.clone();
        cluster.apply(&ClusterCommand::ReportFilled { group: GroupId(0), seen: newest.number, replica });
    }

    #[test]
    fn a_group_continues_from_one_member_and_gets_two_others() {
        let mut cluster = cluster("a@z1 b@z2 c@z3 d@z2 e@z1");
        lose(&mut cluster, &["a", "b"]);
        assert!(next_replacement(cluster.map(), &|_| true).next.is_none(), "only an operator can decide this");
        cluster.apply(&recover(&cluster, "c", RecoveryMode::Safe).unwrap());
        assert_eq!(members(&cluster), "3: (e/1) b/1 c/1");
        assert_eq!(cluster.map().groups()[0].survivor().map(|replica| &replica.node), Some(&node("c")));
        let hole = Hole { group: GroupId(0), range: TimeRange::new(TimestampMs(5), TimestampMs(9)) };
        assert_eq!(cluster.map().holes().iter().collect::<Vec<_>>(), [hole]);
        let decoded = crate::ClusterMap::decode(&cluster.map().encode()).unwrap();
        assert_eq!(decoded, *cluster.map());
        fill(&mut cluster);
        assert_eq!(cluster.map().groups()[0].survivor(), None);
        // From here on, the group repairs itself.
        cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
        assert_eq!(members(&cluster), "4: e/1 (d/1) c/1");
    }

    #[test]
    fn nodes_with_a_new_disk_take_their_own_places() {
        let mut cluster = cluster("a@z1 b@z2 c@z3");
        for (name, zone) in [("a", "z1"), ("b", "z2")] {
            cluster.apply(&join(name, zone, Roles::one(Role::Ingester), 2));
        }
        cluster.apply(&recover(&cluster, "c", RecoveryMode::Safe).unwrap());
        assert_eq!(members(&cluster), "3: (a/2) b/1 c/1");
        fill(&mut cluster);
        cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
        assert_eq!(members(&cluster), "4: a/2 (b/2) c/1");
    }

    #[test]
    fn a_loss_during_a_replacement_leaves_the_new_member_with_one_source() {
        let mut cluster = cluster("a@z1 b@z2 c@z3 d@z2 e@z1 f@z2");
        lose(&mut cluster, &["b"]);
        cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
        lose(&mut cluster, &["a"]);
        let never = "group 0: d/0000000000000001 has never held all samples of the group";
        assert_eq!(recover(&cluster, "d", RecoveryMode::Safe).unwrap_err(), never);
        cluster.apply(&recover(&cluster, "c", RecoveryMode::Safe).unwrap());
        assert_eq!(members(&cluster), "4: a/1 (d/1) c/1");
        // It is lost too, and replaced as always.
        lose(&mut cluster, &["d"]);
        let newest = cluster.map().groups()[0].newest().number;
        assert_eq!(newest, GenerationNumber(4));
        cluster.set("a", NodeState::Up);
        cluster.apply(&next_replacement(cluster.map(), &|_| true).next.unwrap());
        assert_eq!(members(&cluster), "5: a/1 (f/1) c/1");
    }

    #[test]
    fn a_member_that_was_drained_gets_its_place_back() {
        let mut cluster = cluster("a@z1 b@z2 c@z3 d@z3 e@z1");
        cluster.apply(&crate::drain(cluster.map(), &node("c"), crate::Drain::Safe).unwrap());
        lose(&mut cluster, &["a", "b"]);
        cluster.apply(&recover(&cluster, "c", RecoveryMode::Safe).unwrap());
        assert_eq!(members(&cluster), "4: (e/1) b/1 c/1");
    }

    #[test]
    fn a_group_that_can_repair_itself_is_left_alone() {
        let mut cluster = cluster("a@z1 b@z2 c@z3");
        let has_majority =
            "group 0 has a majority of its members, and loses no samples: a missing member is replaced by a spare";
        assert_eq!(recover(&cluster, "c", RecoveryMode::Forced).unwrap_err(), has_majority);
        lose(&mut cluster, &["a"]);
        assert_eq!(recover(&cluster, "c", RecoveryMode::Forced).unwrap_err(), has_majority);
        cluster.set("b", NodeState::Down);
        let rejected = recover(&cluster, "c", RecoveryMode::Safe).unwrap_err();
        assert!(rejected.starts_with("b was up a short time ago"), "{rejected}");
        let no_spare =
            "group 0 needs a second member before it takes writes: start an ingester in zone z1 or z2".to_owned();
        assert_eq!(recover(&cluster, "c", RecoveryMode::Forced), Err(no_spare));
        let gone = "a does not run with the disk that has the samples of group 0";
        assert_eq!(recover(&cluster, "a", RecoveryMode::Forced).unwrap_err(), gone);
        assert_eq!(recover(&cluster, "x", RecoveryMode::Forced).unwrap_err(), "x is a member of no group");
    }
}
