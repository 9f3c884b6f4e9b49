//! The cluster map: nodes, groups with their generations, owners of partitions, and holes. Every node has a copy.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::sync::Arc;

use model::{PartitionId, SeriesId, TenantId, TimestampMs};

use crate::{
    Address, BinaryVersion, ClusterId, Deletion, FailoverRecord, Feature, Features, Group, GroupId, HaPairs, Holes,
    Homes, Incarnation, NodeId, Replica, Role, Roles, Zone,
};

/// The index of the command that last changed the map. Of two maps of one cluster, the one with the greater version is
/// newer. Maps with equal versions are equal.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct MapVersion(pub u64);

impl fmt::Display for MapVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.0)
    }
}

/// The state of a node, as the control plane has decided.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[repr(u8)]
pub enum NodeState {
    /// The node sends heartbeats.
    Up = 0,
    /// No heartbeat for the time of a lease. The node's targets and rule groups move to others.
    Down = 1,
    /// The node has been silent for too long. An ingester has to be replaced.
    Lost = 2,
    /// The node has left and holds nothing that is needed. The map shows it for a while.
    Left = 3,
}

impl NodeState {
    /// The name in API responses and metrics.
    pub fn as_str(self) -> &'static str {
        match self {
            NodeState::Up => "up",
            NodeState::Down => "down",
            NodeState::Lost => "lost",
            NodeState::Left => "left",
        }
    }
}

/// A node as it last joined.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Node {
    pub roles: Roles,
    /// Nodes in one zone can fail together.
    pub zone: Zone,
    pub address: Address,
    pub incarnation: Incarnation,
    pub state: NodeState,
    /// When this record last changed.
    pub changed: MapVersion,
}

/// The group that owns a partition from a timestamp on, until the next owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Ownership {
    /// First timestamp of its samples. For the first owner of a partition it is [`TimestampMs::MIN`].
    pub since: TimestampMs,
    pub group: GroupId,
}

/// The state of a group that an operator drains.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GroupDrain {
    /// Its partitions move to other groups, or it still has samples that are not in blocks.
    Draining,
    /// It owns nothing, and all of its samples are in blocks. It takes no part in writes and queries.
    Drained {
        /// All of its samples are older.
        until: TimestampMs,
    },
}

/// The settings that never change after the cluster is created.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct FixedSettings {
    pub(crate) cluster: ClusterId,
    /// A power of two.
    pub(crate) partition_count: u32,
    /// Members of each group.
    pub(crate) replication_factor: u8,
    /// Ingesters for which the first groups wait.
    pub(crate) bootstrap_ingesters: u32,
}

/// The cluster as all its nodes see it.
///
/// The map is empty until [`crate::ClusterCommand::CreateCluster`] sets its id and fixed settings. Nodes then join, the
/// leader forms groups from them, and partitions get owners. Only [`crate::ReplicatedState::apply`] changes the map,
/// and each change raises its version. A node that is not a Raft voter follows a copy, and accepts only newer versions.
/// The rulers keep the map across restarts in their Raft log and snapshots. If all of those are lost,
/// [`crate::ClusterCommand::RestoreMap`] continues from a node's copy.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterMap {
    pub(crate) version: MapVersion,
    pub(crate) fixed: Option<FixedSettings>,
    pub(crate) nodes: BTreeMap<NodeId, Node>,
    /// By number, without gaps.
    pub(crate) groups: Vec<Group>,
    /// Owners by partition. The list is empty until the partition has an owner.
    pub(crate) placement: Vec<Vec<Ownership>>,
    pub(crate) holes: Holes,
    /// Features that all nodes can read. Their parts may be in the Raft log and in the fields below.
    pub(crate) features: Features,
    /// Part of [`Feature::NodeVersions`].
    pub(crate) versions: BTreeMap<NodeId, BinaryVersion>,
    /// Part of [`Feature::Compaction`] and [`Feature::DatedDeletions`]. Keyed by deletion id.
    pub(crate) deletions: BTreeMap<u64, Deletion>,
    /// Part of [`Feature::PartitionMoves`].
    pub(crate) drains: BTreeMap<GroupId, GroupDrain>,
    /// Part of [`Feature::Learners`]. Keyed by name, because a node that was replaced comes back with a new data
    /// directory.
    pub(crate) drained_nodes: BTreeSet<NodeId>,
    /// Part of [`Feature::HaPairs`]. Shared between copies of the map.
    pub(crate) pairs: Arc<HaPairs>,
    /// Part of [`Feature::Takeover`].
    pub(crate) taken_over_at: Option<TimestampMs>,
    /// Part of [`Feature::Homes`]. Shared between copies of the map.
    pub(crate) homes: Arc<Homes>,
    /// Part of [`Feature::GroupFailover`].
    pub(crate) failover: Option<FailoverRecord>,
}

/// The group to which a sample of a series is written. `None` until the partition has an owner.
pub fn owner(tenant: &TenantId, id: SeriesId, timestamp: TimestampMs, map: &ClusterMap) -> Option<GroupId> {
    let settings = map.fixed.as_ref()?;
    let owners = map.write_owners(map.homes.get(tenant), id.partition(settings.partition_count));
    let after = owners.partition_point(|o| o.since <= timestamp);
    after.checked_sub(1).map(|last| owners[last].group)
}

impl ClusterMap {
    /// Maximum number of recorded nodes, including those that have left.
    pub const NODES_MAX: usize = 1024;
    pub const GROUPS_MAX: usize = 256;
    pub const PARTITIONS_MAX: u32 = 4096;
    /// Maximum number of recorded owners of one partition.
    pub const OWNERS_MAX: usize = 16;

    /// The index of the command that last changed the map.
    pub fn version(&self) -> MapVersion {
        self.version
    }

    /// The same map with a version that no map of its control plane has reached. New rulers restore the result, because
    /// nodes accept only newer versions, and a node that has not reported may hold a later map.
    #[must_use]
    pub fn ahead_of_later_versions(self) -> ClusterMap {
        ClusterMap { version: MapVersion(self.version.0.saturating_add(1 << 32)), ..self }
    }

    /// `None` until the cluster is created.
    pub fn cluster(&self) -> Option<ClusterId> {
        self.fixed.map(|settings| settings.cluster)
    }

    /// Zero until the cluster is created.
    pub fn partition_count(&self) -> u32 {
        self.fixed.map_or(0, |settings| settings.partition_count)
    }

    /// Members of each group. Zero until the cluster is created.
    pub fn replication_factor(&self) -> u8 {
        self.fixed.map_or(0, |settings| settings.replication_factor)
    }

    /// The number of ingesters for which the first groups wait. Zero until the cluster is created.
    pub fn bootstrap_ingesters(&self) -> usize {
        self.fixed.map_or(0, |settings| usize::try_from(settings.bootstrap_ingesters).unwrap_or(usize::MAX))
    }

    pub fn nodes(&self) -> impl ExactSizeIterator<Item = (&NodeId, &Node)> {
        self.nodes.iter()
    }

    /// Whether there are nodes, and all are all-in-one nodes. Messages then use different wording.
    pub fn has_only_all_in_one_nodes(&self) -> bool {
        let mut nodes = self.nodes().map(|(_, node)| node).filter(|node| node.state != NodeState::Left).peekable();
        nodes.peek().is_some() && nodes.all(Node::is_all_in_one)
    }

    /// Whether the node was drained, and has left its group.
    pub fn is_replaced(&self, node: &NodeId) -> bool {
        self.is_node_drained(node) && self.group_of(node).is_none()
    }

    pub fn node(&self, id: &NodeId) -> Option<&Node> {
        self.nodes.get(id)
    }

    /// Whether the node is up. Unlike [`crate::is_up`], this does not check which data directory it runs on.
    pub fn is_node_up(&self, id: &NodeId) -> bool {
        self.node(id).is_some_and(|node| node.state == NodeState::Up)
    }

    /// All groups there ever were. See also [`ClusterMap::groups_in_use`].
    pub fn groups(&self) -> &[Group] {
        &self.groups
    }

    /// The groups that may have samples which are not in blocks: all but the drained ones.
    pub fn groups_in_use(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter().filter(|group| !self.is_drained(group.id()))
    }

    /// The groups that own or owned partitions, as far as their samples are not all in blocks. Queries read these
    /// groups.
    pub fn groups_with_samples(&self) -> impl Iterator<Item = &Group> {
        let mut are_owners = vec![false; self.groups.len()];
        for owner in self.placement.iter().flatten() {
            are_owners[usize::try_from(owner.group.0).expect("groups are at most 256")] = true;
        }
        self.groups.iter().zip(are_owners).filter(|(_, is_owner)| *is_owner).map(|(group, _)| group)
    }

    /// The groups that are draining or drained.
    pub fn drains(&self) -> impl Iterator<Item = (GroupId, GroupDrain)> {
        self.drains.iter().map(|(group, drain)| (*group, *drain))
    }

    /// Whether the drain of a group has finished, which is permanent.
    pub fn is_drained(&self, group: GroupId) -> bool {
        matches!(self.drains.get(&group), Some(GroupDrain::Drained { .. }))
    }

    /// Whether an operator has drained the node. Then it is replaced if it is a member, and joins no group.
    pub fn is_node_drained(&self, node: &NodeId) -> bool {
        self.drained_nodes.contains(node)
    }

    pub fn group(&self, id: GroupId) -> Option<&Group> {
        self.groups.get(usize::try_from(id.0).ok()?)
    }

    /// The groups that own or owned a partition, oldest first. Empty until the partition has an owner.
    pub fn ownership(&self, partition: PartitionId) -> &[Ownership] {
        usize::try_from(partition.0).ok().and_then(|p| self.placement.get(p)).map_or(&[], Vec::as_slice)
    }

    /// When the group of `member` last got a partition of another group, by a move or a failover, up to `until`.
    pub fn last_gain(&self, member: &Replica, until: TimestampMs) -> Option<TimestampMs> {
        let group = self.groups().iter().find(|group| group.newest().position(member).is_some())?.id();
        let moves = self.placement.iter().flat_map(|owners| owners.iter().skip(1));
        let moved_at = moves.filter(|owner| owner.group == group).map(|owner| owner.since);
        let switched_at = self.last_failover().and_then(|failover| {
            if failover.substitutes.contains(&group) {
                Some(failover.since)
            } else {
                failover.until.filter(|_| failover.group == group)
            }
        });
        moved_at.chain(switched_at).filter(|at| *at <= until).max()
    }

    /// The partitions without an owner.
    pub fn unplaced(&self) -> impl Iterator<Item = PartitionId> + '_ {
        (0..).zip(&self.placement).filter(|(_, owners)| owners.is_empty()).map(|(p, _)| PartitionId(p))
    }

    /// The newest owner of each partition that has one.
    pub fn owners(&self) -> impl Iterator<Item = GroupId> + '_ {
        self.placement.iter().filter_map(|owners| owners.last()).map(|owner| owner.group)
    }

    /// The time ranges in which acknowledged samples were lost.
    pub fn holes(&self) -> &Holes {
        &self.holes
    }

    /// The enabled features. Parts of other features may not be proposed.
    pub fn features(&self) -> Features {
        self.features
    }

    /// Since when the bucket has the samples of a single process that this cluster continues. No ingester has them, however
    /// young they are, and an earlier listing lacks them.
    pub fn taken_over_at(&self) -> Option<TimestampMs> {
        self.taken_over_at
    }

    /// The binary version that a node was last known to run. `None` until [`Feature::NodeVersions`] is enabled and the
    /// node has sent a heartbeat.
    pub fn version_of(&self, node: &NodeId) -> Option<&BinaryVersion> {
        self.versions.get(node)
    }

    pub fn homes(&self) -> &Arc<Homes> {
        &self.homes
    }

    pub fn pairs(&self) -> &Arc<HaPairs> {
        &self.pairs
    }

    /// The deletions of which some node or block may still have samples.
    pub fn deletions(&self) -> impl Iterator<Item = &Deletion> {
        self.deletions.values()
    }

    /// The group that has a replica of this node in a generation that still counts, or as its learner. `None` if that
    /// group is drained.
    pub fn group_of(&self, node: &NodeId) -> Option<&Group> {
        self.groups_in_use().find(|g| g.involves(node))
    }

    /// Whether a replica was left over when its group was drained. It stays idle until it gets a new data directory.
    /// Otherwise the nodes of a drained group would form the next group.
    pub fn is_left_over(&self, replica: &Replica) -> bool {
        let of_drained = self.groups.iter().filter(|group| self.is_drained(group.id()));
        of_drained.flat_map(|group| &group.newest().members).any(|member| member.replica == *replica)
    }

    /// Whether an ingester holds nothing and joins no group, because it or its group was drained.
    pub fn is_idle(&self, id: &NodeId) -> bool {
        self.is_replaced(id) || self.node(id).is_some_and(|node| self.is_left_over(&node.replica(id)))
    }

    /// Checks the invariants. `Err` names the one that is broken.
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        let rule = |holds: bool, rule: &'static str| if holds { Ok(()) } else { Err(rule) };
        let Some(settings) = &self.fixed else {
            let blank = ClusterMap { version: self.version, ..ClusterMap::default() };
            return rule(*self == blank, "the map is empty until the cluster is created");
        };
        settings.check()?;
        rule(self.nodes.len() <= ClusterMap::NODES_MAX, "there are at most 1024 nodes")?;
        rule(self.nodes.values().all(|n| n.changed <= self.version), "no node record is newer than the map")?;
        rule(self.groups.len() <= ClusterMap::GROUPS_MAX, "there are at most 256 groups")?;
        let mut members = BTreeMap::<&NodeId, GroupId>::new();
        for (number, group) in (0..).zip(&self.groups) {
            rule(group.id() == GroupId(number), "groups are numbered without a gap")?;
            group.check()?;
            // The nodes of a drained group may have left.
            if self.is_drained(group.id()) {
                continue;
            }
            self.check_members(settings, group)?;
            let replicas = group.generations().iter().flat_map(|g| &g.members).map(|member| &member.replica);
            for replica in replicas.chain(group.learner().map(|learner| &learner.replica)) {
                let at = *members.entry(&replica.node).or_insert(group.id());
                rule(at == group.id(), "a node is in one group")?;
            }
        }
        self.check_placement(settings)?;
        rule(self.holes.iter().all(|h| self.group(h.group).is_some()), "a hole belongs to an existing group")?;
        let has_versions = self.features.contains(Feature::NodeVersions);
        rule(has_versions || self.versions.is_empty(), "node versions need their feature")?;
        rule(self.versions.keys().all(|id| self.nodes.contains_key(id)), "a version belongs to a recorded node")?;
        let has_feature = |deletion: &Deletion| self.features.contains(deletion.feature());
        rule(self.deletions().all(has_feature), "deletions are there where their feature is")?;
        rule(Deletion::exceeded_limit(self.deletions()).is_none(), "deletions are under their bound")?;
        rule(self.deletions.iter().all(|(id, deletion)| *id == deletion.id), "a deletion has its own id")?;
        self.deletions.values().try_for_each(Deletion::check)?;
        rule(
            self.features.contains(Feature::Takeover) || self.taken_over_at.is_none(),
            "a takeover needs its feature",
        )?;
        let has_moves = self.features.contains(Feature::PartitionMoves);
        rule(has_moves || self.drains.is_empty(), "drained groups need their feature")?;
        rule(self.drains.keys().all(|group| self.group(*group).is_some()), "a drained group exists")?;
        let is_owner = |group: GroupId| self.placement.iter().flatten().any(|owner| owner.group == group);
        let drained = self.groups.iter().map(Group::id).filter(|group| self.is_drained(*group));
        rule(!drained.into_iter().any(is_owner), "a drained group owns nothing")?;
        self.check_learners()?;
        rule(self.features.contains(Feature::HaPairs) || self.pairs.iter().len() == 0, "pairs need their feature")?;
        self.pairs.check(self.version)?;
        rule(self.features.contains(Feature::Homes) || *self.homes == Homes::default(), "homes need their feature")?;
        self.homes.check(self)?;
        if let Some(failover) = &self.failover {
            rule(self.features.contains(Feature::GroupFailover), "a failover needs its feature")?;
            failover.check(self)?;
        }
        self.holes.check()
    }

    fn check_learners(&self) -> Result<(), &'static str> {
        let mut learners = self.groups.iter().filter_map(Group::learner).peekable();
        if !self.features.contains(Feature::Learners) && (learners.peek().is_some() || !self.drained_nodes.is_empty()) {
            return Err("learners and drained nodes need their feature");
        }
        let is_ingester = |node: &Node| node.roles.contains(Role::Ingester) && node.state != NodeState::Left;
        if !learners.all(|learner| self.nodes.get(&learner.replica.node).is_some_and(is_ingester)) {
            return Err("a learner is an ingester that has not left");
        }
        if !self.drained_nodes.iter().all(|id| self.nodes.contains_key(id)) {
            return Err("a drained node is a recorded node");
        }
        Ok(())
    }

    fn check_members(&self, settings: &FixedSettings, group: &Group) -> Result<(), &'static str> {
        // The first generation may have only the member from which the group continues.
        for generation in group.generations().iter().skip(usize::from(group.survivor().is_some())) {
            if generation.members.len() != usize::from(settings.replication_factor) {
                return Err("a group has as many members as the replication factor");
            }
            let mut zones = BTreeSet::new();
            for member in &generation.members {
                let Some(node) = self.nodes.get(&member.replica.node) else {
                    return Err("a member is a recorded node");
                };
                if !node.roles.contains(Role::Ingester) {
                    return Err("a member is an ingester");
                }
                if node.state == NodeState::Left {
                    return Err("a member has not left");
                }
                zones.insert(&node.zone);
            }
            if zones.len() != generation.members.len() {
                return Err("the members of a generation are in different zones");
            }
        }
        Ok(())
    }

    fn check_placement(&self, settings: &FixedSettings) -> Result<(), &'static str> {
        if u32::try_from(self.placement.len()) != Ok(settings.partition_count) {
            return Err("the map lists the owners of each partition");
        }
        for owners in self.placement.iter().filter(|owners| !owners.is_empty()) {
            if owners.len() > ClusterMap::OWNERS_MAX || owners[0].since != TimestampMs::MIN {
                return Err("a partition has an owner at all times, and at most 16 owners");
            }
            if owners.windows(2).any(|w| w[0].since >= w[1].since) {
                return Err("owners follow each other in time");
            }
            if owners.iter().any(|o| self.group(o.group).is_none()) {
                return Err("an owner is an existing group");
            }
        }
        Ok(())
    }
}

impl FixedSettings {
    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if !self.partition_count.is_power_of_two() || self.partition_count > ClusterMap::PARTITIONS_MAX {
            return Err("the number of partitions is a power of two and at most 4096");
        }
        if !(1..=Group::MEMBERS_MAX).contains(&usize::from(self.replication_factor)) {
            return Err("the replication factor is one to three");
        }
        let awaited = usize::try_from(self.bootstrap_ingesters).unwrap_or(usize::MAX);
        if !(usize::from(self.replication_factor)..=ClusterMap::NODES_MAX).contains(&awaited) {
            return Err("the number of bootstrap ingesters is at least that of one group, and at most 1024");
        }
        Ok(())
    }
}

impl Node {
    /// Whether the node runs `narthex all`. Such a node keeps the ingester and ruler roles when it shuts down.
    pub fn is_all_in_one(&self) -> bool {
        self.roles.contains(Role::Ingester) && self.roles.contains(Role::Ruler)
    }

    /// The node with its current data directory.
    pub fn replica(&self, id: &NodeId) -> Replica {
        Replica { node: id.clone(), incarnation: self.incarnation }
    }
}
