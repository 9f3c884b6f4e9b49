//! The replicated state machine: takes commands, returns events.
//!
//! An illegal command is rejected with a reason and changes nothing. The proposer finds the reason in the outcome.
//! Limits are constants here and not configurable, because every replica must reject the same commands.

mod failover;
mod learners;
mod moves;

use model::{PartitionId, TimeRange, TimestampMs};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map::FixedSettings;
use crate::tenant_share::TenantShareMode;
use crate::{
    BinaryVersion, ChangeError, ClusterCommand, ClusterId, ClusterMap, Deletion, Feature, GenerationNumber, Group,
    GroupId, Hole, Homes, Incarnation, MapVersion, Node, NodeId, NodeState, Ownership, Replica, Role, RuleGroupId,
    RuleGroups, StoredRules,
};

/// The state that Raft replicates: the cluster map, stored rules and rule groups.
///
/// Each voter starts from the empty default state, or from a Raft snapshot with [`ReplicatedState::decode`], and passes
/// every committed command to [`ReplicatedState::apply`] in order. All commands are rejected until
/// [`ClusterCommand::CreateCluster`] has been applied. From then on a command changes the map, changes the rules, has
/// no effect, or is rejected. The state does no I/O. It survives a restart as a snapshot from
/// [`ReplicatedState::encode`] plus the later entries of the Raft log.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ReplicatedState {
    /// Raft log index of the last applied command.
    applied: u64,
    /// How far versions of the map are ahead of Raft log indices. Zero unless the map was restored from an earlier
    /// control plane.
    version_offset: u64,
    map: ClusterMap,
    /// Part of [`Feature::Rules`].
    stored_rules: StoredRules,
    rule_groups: RuleGroups,
}

/// The outcome of a command.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommandOutcome {
    /// The map has changed. Its version is now the index of the command.
    Changed(MapEvent),
    /// The map has not changed: it is already as the command wants it, or the command is about rules.
    Unchanged,
    /// The commits of a ruler are applied, except for these groups, which the ruler no longer owns.
    Committed { rejected: Vec<RuleGroupId> },
    /// The command is illegal. Nothing has changed.
    Rejected(CommandRejection),
}

/// A change of the map.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum MapEvent {
    ClusterCreated(ClusterId),
    /// A node joined, or joined again.
    Joined(NodeId),
    NodeState(NodeId, NodeState),
    /// A group started a generation, its first or the next.
    GenerationBegan(GroupId, GenerationNumber),
    /// All members of the newest generation are filled. Earlier generations no longer count.
    GroupFilled(GroupId, GenerationNumber),
    /// Partitions got their first owners.
    Placed,
    HoleOpened(Hole),
    /// The map of an earlier control plane was restored.
    Restored(ClusterId),
    FeatureEnabled(Feature),
    VersionRecorded(NodeId),
    /// Samples of series were deleted.
    SeriesDeleted(u64),
    /// This many completed deletions were removed from the map.
    DeletionsForgotten(usize),
    /// Partitions get other owners.
    Moved,
    /// The drain of a group has started (`true`) or was cancelled.
    Drains(GroupId, bool),
    /// Past owners were removed from the map.
    OwnersForgotten(GroupId),
    /// A group has another learner, or none.
    LearnerSet(GroupId),
    /// The drain of a node has started (`true`) or was cancelled.
    NodeDrained(NodeId, bool),
    PairsChanged,
    TakenOver,
    HomesChanged,
    FailedOver(GroupId),
    FailoverEnded(GroupId),
}

/// Why a command is illegal.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CommandRejection {
    #[error("cluster {0} exists already")]
    AlreadyCreated(ClusterId),
    #[error("the cluster does not exist yet")]
    NotCreated,
    /// The settings of the new cluster are not valid.
    #[error("{0}")]
    Settings(&'static str),
    /// A limit is reached.
    #[error("no more than {max} {what}")]
    Limit { what: &'static str, max: usize },
    /// The tenant uses much more than is still free for other tenants.
    #[error("the tenant has used its share of the {what} that all tenants can have")]
    TenantShare { what: &'static str },
    #[error("the tenant may have {max} rule groups (max_rule_groups): delete or join some")]
    TenantRuleGroups { max: u64 },
    #[error("node {0} is unknown")]
    UnknownNode(NodeId),
    #[error("group {0} is unknown")]
    UnknownGroup(GroupId),
    /// The command is for an earlier data directory of the node.
    #[error("the command is for {meant}, but the node's directory is now {current}")]
    OtherIncarnation { meant: Replica, current: Incarnation },
    /// The node is a member of a group. So it cannot leave, change its zone or stop being an ingester.
    #[error("node {node} is a member of group {group}")]
    IsMember { node: NodeId, group: GroupId },
    /// The node has left. It has to join first.
    #[error("node {0} has left")]
    HasLeft(NodeId),
    /// Only an ingester that is up can become a member.
    #[error("node {0} is not an ingester that is up")]
    NoIngester(NodeId),
    /// Groups are numbered without gaps.
    #[error("the next group is {next}, not {requested}")]
    GroupNumber { requested: GroupId, next: GroupId },
    /// A group has as many members as the replication factor.
    #[error("a group has {expected} members, not {found}")]
    MemberCount { expected: usize, found: usize },
    /// The members of a generation are in different zones.
    #[error("another member is in the zone of {0}")]
    SameZone(NodeId),
    /// The change breaks a rule of groups.
    #[error("group {group}: {change}")]
    Group { group: GroupId, change: ChangeError },
    #[error("partition {0} does not exist")]
    UnknownPartition(u32),
    /// The partition has an owner already, or the command lists it twice or out of order.
    #[error("partition {0} has an owner already, or is listed twice or out of order")]
    Placed(u32),
    #[error("partition {partition} cannot move to group {group}: {reason}")]
    Move { partition: u32, group: GroupId, reason: &'static str },
    /// No other group can take the partitions.
    #[error(
        "group {0} is the only one that takes partitions, so it cannot be emptied: first start the ingesters of another \
         group, in as many zones, without --cluster.spare"
    )]
    OnlyGroup(GroupId),
    #[error("group {0} is emptied")]
    Drained(GroupId),
    /// The learner has become a member in place of the node.
    #[error(
        "another ingester has taken the place of {node} in group {group} already: wait until {node} has ended, then \
         cancel again to make it a spare"
    )]
    HandedOver { node: NodeId, group: GroupId },
    /// The deletion is invalid.
    #[error("{0}")]
    Deletion(&'static str),
    /// The step breaks this rule of homes.
    #[error("{0}")]
    Homes(&'static str),
    /// The record breaks this rule of failovers.
    #[error("{0}")]
    Failover(&'static str),
    #[error("group {0} has failed over; this change waits until it takes its writes again")]
    FailedOver(GroupId),
    /// The map of an earlier control plane comes too late.
    #[error("the cluster has groups of its own")]
    HasGroups,
    /// The hole covers no time.
    #[error("the time range is empty")]
    EmptyRange,
    /// The command belongs to a feature that some nodes may not be able to read.
    #[error("{0} is not enabled: some nodes cannot read it, or have not sent a heartbeat yet")]
    NotEnabled(Feature),
    /// The map has changed since its nodes were checked. A node that cannot read the feature may have joined.
    #[error("the cluster map has changed from version {seen} to {current} since its nodes were checked")]
    MapChanged { seen: MapVersion, current: MapVersion },
}

/// Layout of a snapshot without rules. Released binaries read it.
const SNAPSHOT_VERSION: u8 = 1;
/// The first layout, followed by the rule groups and the stored rules.
const SNAPSHOT_VERSION_WITH_RULES: u8 = 2;
/// Layout after a map was restored: with the version offset, and with rules if their feature is enabled.
const SNAPSHOT_VERSION_RESTORED: u8 = 3;

/// By how much a restored map raises the numbers of generations. Members may know later generations than the map, and
/// must follow the control plane again.
const GENERATIONS_SKIPPED: u64 = 1000;

impl ReplicatedState {
    pub fn map(&self) -> &ClusterMap {
        &self.map
    }

    pub fn stored_rules(&self) -> &StoredRules {
        &self.stored_rules
    }

    pub fn rule_groups(&self) -> &RuleGroups {
        &self.rule_groups
    }

    /// Raft log index of the last applied command. Zero before the first.
    pub fn applied(&self) -> u64 {
        self.applied
    }

    /// Applies the command at `index` of the Raft log. Indices increase. They have gaps, because Raft has entries of
    /// its own.
    pub fn apply(&mut self, index: u64, command: &ClusterCommand) -> ClusterCommandOutcome {
        assert!(index > self.applied, "command {index} applied after {}", self.applied);
        self.applied = index;
        let outcome = match self.change(self.version_at(index), command) {
            Ok(Some(event)) => {
                self.map.version = self.version_at(index);
                if matches!(event, MapEvent::Joined(_) | MapEvent::NodeState(..)) && !self.rule_groups.is_empty() {
                    self.rule_groups.assign(index, &self.map);
                }
                if event == MapEvent::TakenOver {
                    self.rule_groups.start_terms(index);
                }
                ClusterCommandOutcome::Changed(event)
            }
            Ok(None) => self.change_rules(index, command),
            Err(rejection) => ClusterCommandOutcome::Rejected(rejection),
        };
        debug_assert_eq!(self.map.check(), Ok(()), "after {command}");
        outcome
    }

    /// The version of the map after a change by the command at this index.
    fn version_at(&self, index: u64) -> MapVersion {
        MapVersion(self.version_offset + index)
    }

    /// Encodes the state. Equal states have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let has_rules = self.map.features.contains(Feature::Rules);
        let is_restored = self.version_offset > 0;
        let mut e = Encoder::new(match (is_restored, has_rules) {
            (true, _) => SNAPSHOT_VERSION_RESTORED,
            (false, true) => SNAPSHOT_VERSION_WITH_RULES,
            (false, false) => SNAPSHOT_VERSION,
        });
        e.u64(self.applied);
        if is_restored {
            e.u64(self.version_offset);
        }
        e.bytes(&self.map.encode());
        if has_rules {
            self.rule_groups.encode(&mut e);
            self.stored_rules.encode(&mut e);
            // This part needs no new layout: binaries that cannot read it have rejected the map already.
            if self.map.features.contains(Feature::Tenants) {
                self.rule_groups.encode_tenants(&mut e);
                self.stored_rules.encode_tenants(&mut e);
            }
        }
        e.finish()
    }

    /// Decodes what [`ReplicatedState::encode`] wrote, and checks all invariants of the state.
    pub fn decode(bytes: &[u8]) -> Result<ReplicatedState, DecodeError> {
        let (layout, mut d) = Decoder::with_versions(bytes, "snapshot", SNAPSHOT_VERSION_RESTORED)?;
        let applied = d.u64()?;
        let version_offset = if layout == SNAPSHOT_VERSION_RESTORED { d.u64()? } else { 0 };
        let map = ClusterMap::decode(d.bytes()?)?;
        let has_rules = map.features.contains(Feature::Rules);
        if layout == SNAPSHOT_VERSION_RESTORED {
            if version_offset == 0 || version_offset > u64::MAX / 2 {
                return Err(DecodeError::Rule { rule: "a restored map has a possible offset" });
            }
        } else if has_rules != (layout == SNAPSHOT_VERSION_WITH_RULES) {
            return Err(DecodeError::Rule { rule: "a snapshot has rules if their feature is enabled" });
        }
        let mut rule_groups = if has_rules { RuleGroups::decode(&mut d)? } else { RuleGroups::default() };
        let mut stored_rules = if has_rules { StoredRules::decode(&mut d)? } else { StoredRules::default() };
        if has_rules && map.features.contains(Feature::Tenants) {
            rule_groups.decode_tenants(&mut d)?;
            stored_rules.decode_tenants(&mut d)?;
        }
        d.finish()?;
        let state = ReplicatedState { applied, version_offset, map, stored_rules, rule_groups };
        if state.map.version.0 > state.applied.saturating_add(version_offset) {
            return Err(DecodeError::Rule { rule: "the map changes only by commands applied" });
        }
        Ok(state)
    }

    /// Decides first, then changes the map: an `Err` leaves it as it was. `None` means that there was nothing to
    /// change.
    fn change(&mut self, version: MapVersion, command: &ClusterCommand) -> Result<Option<MapEvent>, CommandRejection> {
        if let ClusterCommand::CreateCluster { cluster, partition_count, replication_factor, bootstrap_ingesters } =
            command
        {
            return self.create_cluster(FixedSettings {
                cluster: *cluster,
                partition_count: *partition_count,
                replication_factor: *replication_factor,
                bootstrap_ingesters: *bootstrap_ingesters,
            });
        }
        let settings = self.map.fixed.ok_or(CommandRejection::NotCreated)?;
        if let Some(feature) = command.feature().filter(|feature| !self.map.features.contains(*feature)) {
            return Err(CommandRejection::NotEnabled(feature));
        }
        match command {
            ClusterCommand::CreateCluster { .. } => unreachable!("handled above"),
            ClusterCommand::Join { node, roles, zone, address, incarnation } => {
                let zone = zone.clone();
                let address = address.clone();
                let state = NodeState::Up;
                let record = Node { roles: *roles, zone, address, incarnation: *incarnation, state, changed: version };
                self.join(node, record)
            }
            ClusterCommand::SetNodeState { node, incarnation, state } => {
                let meant = Replica { node: node.clone(), incarnation: *incarnation };
                self.set_node_state(version, &meant, *state)
            }
            ClusterCommand::CreateGroup { group, members } => self.create_group(settings, *group, members),
            ClusterCommand::ReplaceMember { group, seen, leaving, joining } => {
                self.replace(*group, *seen, leaving, joining)
            }
            ClusterCommand::RecoverGroup { group, seen, survivor, leaving, joining, hole } => {
                self.recover(*group, *seen, [survivor, leaving, joining], *hole)
            }
            ClusterCommand::RestoreMap(map) => self.restore(map),
            ClusterCommand::ReportFilled { group, seen, replica } => self.fill(*group, *seen, replica),
            ClusterCommand::PlacePartitions { owners } => self.place(owners),
            ClusterCommand::RecordHole(hole) => self.record_hole(*hole),
            ClusterCommand::EnableFeature { feature, seen } => self.enable(*feature, *seen),
            ClusterCommand::RecordVersion { node, incarnation, version } => {
                let meant = Replica { node: node.clone(), incarnation: *incarnation };
                self.record_version(&meant, version)
            }
            // Commands of named tenants need both features.
            ClusterCommand::SetRuleGroup(_)
            | ClusterCommand::DeleteRuleGroups { .. }
            | ClusterCommand::CommitRuleGroups { .. }
                if !self.map.features.contains(Feature::Rules) =>
            {
                Err(CommandRejection::NotEnabled(Feature::Rules))
            }
            ClusterCommand::SetRuleGroup(_) | ClusterCommand::DeleteRuleGroups { .. } => Ok(None),
            ClusterCommand::ReportRuleGroups { ruler, .. } | ClusterCommand::CommitRuleGroups { ruler, .. } => {
                self.find_node(ruler).map(|_| None)
            }
            ClusterCommand::DeleteSeries(deletion) => self.delete_series(deletion),
            ClusterCommand::ForgetDeletions { ids } => {
                let forgotten = ids.iter().filter(|id| self.map.deletions.remove(id).is_some()).count();
                Ok((forgotten > 0).then_some(MapEvent::DeletionsForgotten(forgotten)))
            }
            ClusterCommand::MovePartitions { since, owners } => self.move_partitions(*since, owners),
            ClusterCommand::DrainGroup { group, drains } => self.drain_group(*group, *drains),
            ClusterCommand::ForgetOwners { group, before } => self.forget_owners(*group, *before),
            ClusterCommand::SetLearner { group, seen, learner } => self.set_learner(*group, *seen, learner.as_ref()),
            ClusterCommand::DrainNode { node, drains: true } => self.drain_node(node),
            ClusterCommand::DrainNode { node, drains: false } => self.cancel_node_drain(node),
            ClusterCommand::ChangePairs(changes) => {
                let pairs = std::sync::Arc::make_mut(&mut self.map.pairs);
                let applied = changes.iter().filter(|change| pairs.apply(version, change)).count();
                Ok((applied > 0).then_some(MapEvent::PairsChanged))
            }
            ClusterCommand::ChangeHomes { seen, step } => {
                if *seen != self.map.homes.version() {
                    return Err(CommandRejection::MapChanged { seen: *seen, current: self.map.version });
                }
                self.map.homes = Homes::after(&self.map, step, version)?.into();
                Ok(Some(MapEvent::HomesChanged))
            }
            ClusterCommand::FailOver(failover) => self.fail_over(failover),
            ClusterCommand::EndFailover { group, at } => Ok(self.end_failover(*group, *at)),
            ClusterCommand::RecordTakeover(at) => {
                self.map.taken_over_at = self.map.taken_over_at.max(Some(*at));
                Ok(Some(MapEvent::TakenOver))
            }
        }
    }

    /// Applies a legal command that does not change the map, but may change the rules.
    fn change_rules(&mut self, index: u64, command: &ClusterCommand) -> ClusterCommandOutcome {
        let shares =
            if self.map.features.contains(Feature::Tenants) { TenantShareMode::On } else { TenantShareMode::Off };
        match command {
            ClusterCommand::SetRuleGroup(group) => {
                let set = self.stored_rules.set(index, group, self.map.features);
                set.map_or_else(ClusterCommandOutcome::Rejected, |()| ClusterCommandOutcome::Unchanged)
            }
            ClusterCommand::DeleteRuleGroups { tenant, namespace, name } => {
                self.stored_rules.delete(index, tenant, namespace, name.as_deref());
                ClusterCommandOutcome::Unchanged
            }
            ClusterCommand::ReportRuleGroups { ruler, report } => {
                self.rule_groups.report(index, &self.map, &ruler.node, report);
                ClusterCommandOutcome::Unchanged
            }
            ClusterCommand::CommitRuleGroups { sequence, tenant, commits, .. } => {
                let committed = self.rule_groups.commit(*sequence, tenant, commits, shares);
                committed.map_or_else(ClusterCommandOutcome::Rejected, |rejected| ClusterCommandOutcome::Committed {
                    rejected,
                })
            }
            _ => ClusterCommandOutcome::Unchanged,
        }
    }

    fn create_cluster(&mut self, settings: FixedSettings) -> Result<Option<MapEvent>, CommandRejection> {
        if let Some(known) = self.map.fixed {
            return if known == settings { Ok(None) } else { Err(CommandRejection::AlreadyCreated(known.cluster)) };
        }
        settings.check().map_err(CommandRejection::Settings)?;
        self.map.placement = (0..settings.partition_count).map(|_| Vec::new()).collect();
        self.map.fixed = Some(settings);
        Ok(Some(MapEvent::ClusterCreated(settings.cluster)))
    }

    fn restore(&mut self, map: &ClusterMap) -> Result<Option<MapEvent>, CommandRejection> {
        if !self.map.groups.is_empty() {
            return Err(CommandRejection::HasGroups);
        }
        let cluster = map.cluster().ok_or(CommandRejection::Settings("the map to restore is empty"))?;
        let newest = map.groups.iter().map(|group| group.newest().number.0).chain([map.version.0]).max();
        if newest > Some(u64::MAX / 2) {
            return Err(CommandRejection::Settings("the map to restore has an impossible version"));
        }
        // Nodes take only newer versions.
        self.version_offset = map.version.0;
        self.map = map.clone();
        self.map.features = map.features.with(Feature::MemberReplacement);
        self.map.groups.iter_mut().for_each(|group| group.renumber(GENERATIONS_SKIPPED));
        // The new rulers may have rules of tenants already, which snapshots must keep.
        if self.stored_rules.has_named_tenants() || self.rule_groups.has_named_tenants() {
            self.map.features = self.map.features.with(Feature::Tenants);
        }
        if !self.map.features.contains(Feature::Rules) {
            (self.stored_rules, self.rule_groups) = Default::default();
        }
        Ok(Some(MapEvent::Restored(cluster)))
    }

    fn join(&mut self, id: &NodeId, record: Node) -> Result<Option<MapEvent>, CommandRejection> {
        if let Some(known) = self.map.nodes.get(id) {
            if *known == (Node { changed: known.changed, ..record.clone() }) {
                return Ok(None);
            }
            let stays = known.zone == record.zone && record.roles.contains(Role::Ingester);
            if !stays && let Some(group) = self.map.group_of(id) {
                return Err(CommandRejection::IsMember { node: id.clone(), group: group.id() });
            }
        } else if self.map.nodes.len() >= ClusterMap::NODES_MAX {
            let left = self.map.nodes.iter().filter(|(_, node)| node.state == NodeState::Left);
            let Some((longest, _)) = left.min_by_key(|(_, node)| node.changed) else {
                return Err(CommandRejection::Limit { what: "nodes", max: ClusterMap::NODES_MAX });
            };
            let longest = longest.clone();
            self.map.nodes.remove(&longest);
            self.map.versions.remove(&longest);
            self.map.drained_nodes.remove(&longest);
        }
        self.map.nodes.insert(id.clone(), record);
        Ok(Some(MapEvent::Joined(id.clone())))
    }

    fn set_node_state(
        &mut self,
        version: MapVersion,
        meant: &Replica,
        state: NodeState,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        let group = self.map.group_of(&meant.node).map(Group::id);
        let id = &meant.node;
        self.find_node(meant)?;
        let node = self.map.nodes.get_mut(id).ok_or_else(|| CommandRejection::UnknownNode(id.clone()))?;
        if node.state == state {
            return Ok(None);
        }
        if node.state == NodeState::Left {
            return Err(CommandRejection::HasLeft(id.clone()));
        }
        if state == NodeState::Left
            && let Some(group) = group
        {
            return Err(CommandRejection::IsMember { node: id.clone(), group });
        }
        node.state = state;
        node.changed = version;
        Ok(Some(MapEvent::NodeState(id.clone(), state)))
    }

    fn create_group(
        &mut self,
        settings: FixedSettings,
        id: GroupId,
        members: &[Replica],
    ) -> Result<Option<MapEvent>, CommandRejection> {
        let next = GroupId(u32::try_from(self.map.groups.len()).expect("groups are at most 256"));
        if id != next {
            return Err(CommandRejection::GroupNumber { requested: id, next });
        }
        if self.map.groups.len() >= ClusterMap::GROUPS_MAX {
            return Err(CommandRejection::Limit { what: "groups", max: ClusterMap::GROUPS_MAX });
        }
        let expected = usize::from(settings.replication_factor);
        if members.len() != expected {
            return Err(CommandRejection::MemberCount { expected, found: members.len() });
        }
        for (i, member) in members.iter().enumerate() {
            self.check_eligible(member, members[..i].iter())?;
            if let Some(group) = self.map.group_of(&member.node) {
                return Err(CommandRejection::IsMember { node: member.node.clone(), group: group.id() });
            }
        }
        let group = Group::new(id, members.iter().cloned());
        let number = group.newest().number;
        self.map.groups.push(group);
        Ok(Some(MapEvent::GenerationBegan(id, number)))
    }

    /// The node, if it still has the data directory that the command is for.
    fn find_node(&self, meant: &Replica) -> Result<&Node, CommandRejection> {
        let node = self.map.nodes.get(&meant.node).ok_or_else(|| CommandRejection::UnknownNode(meant.node.clone()))?;
        if node.incarnation != meant.incarnation {
            return Err(CommandRejection::OtherIncarnation { meant: meant.clone(), current: node.incarnation });
        }
        Ok(node)
    }

    /// Whether a replica can become a member together with `others`. It must be an ingester that is up, still have its
    /// data directory, and be in another zone.
    fn check_eligible<'a>(
        &self,
        replica: &Replica,
        others: impl Iterator<Item = &'a Replica>,
    ) -> Result<(), CommandRejection> {
        let id = &replica.node;
        let node = self.find_node(replica)?;
        if node.state != NodeState::Up || !node.roles.contains(Role::Ingester) {
            return Err(CommandRejection::NoIngester(id.clone()));
        }
        let mut zones = others.filter_map(|r| self.map.nodes.get(&r.node)).map(|n| &n.zone);
        if zones.any(|zone| *zone == node.zone) { Err(CommandRejection::SameZone(id.clone())) } else { Ok(()) }
    }

    fn replace(
        &mut self,
        id: GroupId,
        seen: GenerationNumber,
        leaving: &Replica,
        joining: &Replica,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        if self.map.is_drained(id) {
            return Err(CommandRejection::Drained(id));
        }
        let group = self.map.group(id).ok_or(CommandRejection::UnknownGroup(id))?;
        let generation =
            group.successor(seen, leaving, joining).map_err(|change| CommandRejection::Group { group: id, change })?;
        if let Some(other) = self.map.group_of(&joining.node).filter(|other| other.id() != id) {
            return Err(CommandRejection::IsMember { node: joining.node.clone(), group: other.id() });
        }
        let staying = generation.members.iter().map(|m| &m.replica).filter(|r| *r != joining);
        self.check_eligible(joining, staying)?;
        let number = generation.number;
        self.group_mut(id).begin(generation);
        Ok(Some(MapEvent::GenerationBegan(id, number)))
    }

    fn recover(
        &mut self,
        id: GroupId,
        seen: GenerationNumber,
        [survivor, leaving, joining]: [&Replica; 3],
        hole: TimeRange,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        if hole.mint >= hole.maxt {
            return Err(CommandRejection::EmptyRange);
        }
        let group = self.map.group(id).ok_or(CommandRejection::UnknownGroup(id))?;
        let recovered = group.recovered(seen, survivor, leaving, joining);
        let recovered = recovered.map_err(|change| CommandRejection::Group { group: id, change })?;
        if let Some(other) = self.map.group_of(&joining.node).filter(|other| other.id() != id) {
            return Err(CommandRejection::IsMember { node: joining.node.clone(), group: other.id() });
        }
        let staying = recovered.newest().members.iter().map(|m| &m.replica).filter(|r| *r != joining);
        self.check_eligible(joining, staying)?;
        let number = recovered.newest().number;
        *self.group_mut(id) = recovered;
        self.map.holes.insert(Hole { group: id, range: hole });
        Ok(Some(MapEvent::GenerationBegan(id, number)))
    }

    fn fill(
        &mut self,
        id: GroupId,
        seen: GenerationNumber,
        replica: &Replica,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        let group = self.map.group(id).ok_or(CommandRejection::UnknownGroup(id))?;
        let place =
            group.unfilled_place(seen, replica).map_err(|change| CommandRejection::Group { group: id, change })?;
        let Some(place) = place else { return Ok(None) };
        // At most one member of a generation is unfilled, so this report fills the group.
        self.group_mut(id).fill(place);
        Ok(Some(MapEvent::GroupFilled(id, seen)))
    }

    fn group_mut(&mut self, id: GroupId) -> &mut Group {
        let index = usize::try_from(id.0).expect("group numbers are small");
        self.map.groups.get_mut(index).expect("the caller has checked that the group exists")
    }

    fn place(&mut self, owners: &[(PartitionId, GroupId)]) -> Result<Option<MapEvent>, CommandRejection> {
        let mut last = None;
        for (partition, group) in owners {
            if partition.0 >= self.map.partition_count() {
                return Err(CommandRejection::UnknownPartition(partition.0));
            }
            if self.map.group(*group).is_none() {
                return Err(CommandRejection::UnknownGroup(*group));
            }
            if self.map.drains.contains_key(group) {
                return Err(CommandRejection::Drained(*group));
            }
            if last >= Some(*partition) || !self.map.ownership(*partition).is_empty() {
                return Err(CommandRejection::Placed(partition.0));
            }
            last = Some(*partition);
        }
        if owners.is_empty() {
            return Ok(None);
        }
        for (partition, group) in owners {
            let index = usize::try_from(partition.0).expect("partition numbers are small");
            self.map.placement[index].push(Ownership { since: TimestampMs::MIN, group: *group });
        }
        Ok(Some(MapEvent::Placed))
    }

    fn record_hole(&mut self, hole: Hole) -> Result<Option<MapEvent>, CommandRejection> {
        if self.map.group(hole.group).is_none() {
            return Err(CommandRejection::UnknownGroup(hole.group));
        }
        if hole.range.mint >= hole.range.maxt {
            return Err(CommandRejection::EmptyRange);
        }
        Ok(self.map.holes.insert(hole).then_some(MapEvent::HoleOpened(hole)))
    }

    fn enable(&mut self, feature: Feature, seen: MapVersion) -> Result<Option<MapEvent>, CommandRejection> {
        if self.map.features.contains(feature) {
            return Ok(None);
        }
        if self.map.version != seen {
            return Err(CommandRejection::MapChanged { seen, current: self.map.version });
        }
        self.map.features = self.map.features.with(feature);
        Ok(Some(MapEvent::FeatureEnabled(feature)))
    }

    fn delete_series(&mut self, deletion: &Deletion) -> Result<Option<MapEvent>, CommandRejection> {
        deletion.check().map_err(CommandRejection::Deletion)?;
        if self.map.deletions.contains_key(&deletion.id) {
            return Ok(None);
        }
        if let Some((what, max)) = Deletion::exceeded_limit(self.map.deletions().chain([deletion])) {
            return Err(CommandRejection::Limit { what, max });
        }
        self.map.deletions.insert(deletion.id, deletion.clone());
        Ok(Some(MapEvent::SeriesDeleted(deletion.id)))
    }

    fn record_version(
        &mut self,
        meant: &Replica,
        version: &BinaryVersion,
    ) -> Result<Option<MapEvent>, CommandRejection> {
        self.find_node(meant)?;
        if self.map.versions.get(&meant.node) == Some(version) {
            return Ok(None);
        }
        self.map.versions.insert(meant.node.clone(), version.clone());
        Ok(Some(MapEvent::VersionRecorded(meant.node.clone())))
    }
}

#[cfg(test)]
mod tests;
