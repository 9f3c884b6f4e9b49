//! Commands of the control plane, as they are stored in the Raft log.

use std::fmt;

use model::{PartitionId, TenantId, TimeRange, TimestampMs};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map_codec::{
    get_address, get_binary_version, get_deletion, get_incarnation, get_learner, get_named_tenant, get_node_id,
    get_node_state, get_replica, get_roles, get_tenant, get_zone, more_than_one_group, put_deletion, put_learner,
    put_replica,
};
use crate::pairs::{PairChange, get_changes, put_changes};
use crate::rule_groups::{get_commit, get_report, put_commit, put_report};
use crate::stored_rules::{get_definition, get_name};
use crate::{
    Address, BinaryVersion, ClusterId, ClusterMap, Deletion, FailoverRecord, Feature, GenerationNumber, Group, GroupId,
    Hole, HomeStep, Incarnation, Learner, MapVersion, NewRuleGroup, NodeId, NodeState, Replica, Roles, RuleGroupCommit,
    RuleGroups, RulerReport, Zone,
};

/// A decision to replicate. It contains all random ids and times, so that applying it is deterministic.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClusterCommand {
    /// Creates the cluster. Once only.
    CreateCluster {
        /// Random.
        cluster: ClusterId,
        /// A power of two. Never changes.
        partition_count: u32,
        /// Members of each group. Never changes.
        replication_factor: u8,
        /// The first groups are created when this many ingesters are up, and partitions are spread over all of these
        /// groups. At least enough for one group.
        bootstrap_ingesters: u32,
    },
    /// A node joins, comes back, or has new roles, another address or another data directory. It is up.
    Join { node: NodeId, roles: Roles, zone: Zone, address: Address, incarnation: Incarnation },
    /// The state of a node, as heartbeats or an operator report it.
    SetNodeState {
        node: NodeId,
        /// The data directory that the command applies to. A node with another directory is not affected.
        incarnation: Incarnation,
        state: NodeState,
    },
    /// Creates a group that owns no partitions yet.
    CreateGroup {
        /// The next unused group number.
        group: GroupId,
        /// As many ingesters as the replication factor, in different zones and in no other group.
        members: Vec<Replica>,
    },
    /// Starts the next generation of a group: a new replica, which is not filled, takes the place of a member.
    ReplaceMember {
        group: GroupId,
        /// The newest generation that the proposer knew.
        seen: GenerationNumber,
        leaving: Replica,
        joining: Replica,
    },
    /// A member reports that it holds every sample acknowledged at earlier generations.
    ReportFilled {
        group: GroupId,
        /// The newest generation that the member knew.
        seen: GenerationNumber,
        replica: Replica,
    },
    /// An operator lets a group continue from one member, because a majority is permanently lost. Belongs to
    /// [`Feature::MemberReplacement`].
    RecoverGroup {
        group: GroupId,
        /// The newest generation that the proposer knew.
        seen: GenerationNumber,
        survivor: Replica,
        leaving: Replica,
        joining: Replica,
        /// The time range that is not in blocks yet. Samples that only the lost members had are missing in it.
        hole: TimeRange,
    },
    /// New rulers take over the map of an earlier control plane, whose disks are all lost. They have no groups of their
    /// own. Belongs to [`Feature::MemberReplacement`].
    RestoreMap(Box<ClusterMap>),
    /// Gives partitions their first owners.
    PlacePartitions {
        /// Partitions without an owner, in ascending order.
        owners: Vec<(PartitionId, GroupId)>,
    },
    /// Acknowledged samples of a group were lost permanently.
    RecordHole(Hole),
    /// From this command on, the Raft log and the map may contain the parts of this feature. A feature is never
    /// disabled. A leader may propose this only if all nodes and voters have reported that they can read the feature.
    /// Other nodes cannot even read this command.
    EnableFeature {
        feature: Feature,
        /// The version of the map whose nodes were checked. If a node has joined since, the command is rejected.
        seen: MapVersion,
    },
    /// Records which binary version a node runs. Belongs to [`Feature::NodeVersions`].
    RecordVersion {
        node: NodeId,
        /// The data directory that the command applies to. A node with another directory is not affected.
        incarnation: Incarnation,
        version: BinaryVersion,
    },
    /// A user creates or replaces a rule group. Belongs to [`Feature::Rules`]. With a named tenant or a limit it also needs
    /// [`Feature::Tenants`], as the other commands about rules do with a named tenant.
    SetRuleGroup(NewRuleGroup),
    /// A user deletes rule groups. Belongs to [`Feature::Rules`].
    DeleteRuleGroups {
        tenant: TenantId,
        namespace: String,
        /// `None` deletes all groups of the namespace.
        name: Option<String>,
    },
    /// A ruler process reports the rule groups that it can evaluate. Belongs to [`Feature::Rules`].
    ReportRuleGroups { ruler: Replica, report: RulerReport },
    /// A ruler commits what it has evaluated. Belongs to [`Feature::Rules`].
    CommitRuleGroups {
        ruler: Replica,
        /// Increases with each commit of the ruler's process.
        sequence: u64,
        /// The tenant of all groups whose alerts change. Groups without changes may belong to any tenant.
        tenant: TenantId,
        commits: Vec<RuleGroupCommit>,
    },
    /// Deletes samples of series. This command and the next belong to [`Feature::Compaction`].
    DeleteSeries(Deletion),
    /// No block has the samples of these deletions any more.
    ForgetDeletions {
        /// Unknown ids are ignored.
        ids: Vec<u64>,
    },
    /// Partitions get another owner from a time on. This command and the next two belong to
    /// [`Feature::PartitionMoves`].
    MovePartitions {
        /// First timestamp of the new owners. Late enough for all nodes to learn of the move in advance.
        since: TimestampMs,
        /// In ascending order of partitions.
        owners: Vec<(PartitionId, GroupId)>,
    },
    /// An operator starts or cancels the drain of a group. The partitions of a draining group move to other groups, and
    /// it gets no new ones.
    DrainGroup { group: GroupId, drains: bool },
    /// Past ownerships of a group that ended at this time or before are removed from the map: their samples are in
    /// blocks. A drained group that has no others left takes no part in queries any more.
    ForgetOwners { group: GroupId, before: TimestampMs },
    /// Sets, replaces or removes the learner of a group. This command and the next belong to [`Feature::Learners`].
    SetLearner {
        group: GroupId,
        /// The newest generation that the proposer knew.
        seen: GenerationNumber,
        learner: Option<Learner>,
    },
    /// An operator drains a node, which takes it out of all groups, or cancels the drain. Cancelling removes the
    /// learner that would replace the node, if there is one.
    DrainNode { node: NodeId, drains: bool },
    /// Belongs to [`Feature::HaPairs`].
    ChangePairs(Vec<PairChange>),
    /// Since this time, the bucket has all samples of a single process. Every rule group starts a term, so that its owner
    /// reads the alerts of that process. Belongs to [`Feature::Takeover`].
    RecordTakeover(TimestampMs),
    /// Belongs to [`Feature::Homes`].
    ChangeHomes {
        /// The version of the homes for which the step was decided.
        seen: MapVersion,
        step: HomeStep,
    },
    /// Reroutes the writes of a group. This command and the next belong to [`Feature::GroupFailover`].
    FailOver(FailoverRecord),
    /// The group takes its writes again.
    EndFailover { group: GroupId, at: TimestampMs },
}

/// Upper limit of an encoded command. Names, lists and addresses are limited.
pub const COMMAND_BYTES_MAX: usize = 64 << 10;
/// Upper limit of an encoded [`ClusterCommand::RestoreMap`]. A map of 1024 nodes and 256 groups has less than 1 MiB,
/// and its HA pairs less than 1.5 MiB.
const MAP_COMMAND_BYTES_MAX: usize = (5 << 19) + crate::Homes::BYTES_MAX;

/// The largest commands give an owner to all partitions, with 8 bytes each.
const _: () = assert!(ClusterMap::PARTITIONS_MAX as usize * 8 + 1024 < COMMAND_BYTES_MAX);
/// A report of all rule groups also has 8 bytes for each group.
const _: () = assert!(RuleGroups::GROUPS_MAX * 8 + 1024 < COMMAND_BYTES_MAX);

const VERSION: u8 = 1;

impl ClusterCommand {
    /// The feature that must be enabled before this command may be in the Raft log. `None` if all binaries can read it.
    pub fn feature(&self) -> Option<Feature> {
        match self {
            ClusterCommand::CreateCluster { .. }
            | ClusterCommand::Join { .. }
            | ClusterCommand::SetNodeState { .. }
            | ClusterCommand::CreateGroup { .. }
            | ClusterCommand::ReplaceMember { .. }
            | ClusterCommand::ReportFilled { .. }
            | ClusterCommand::PlacePartitions { .. }
            | ClusterCommand::RecordHole(_) => None,
            // This command enables features. The leader has checked that all nodes can read it.
            ClusterCommand::EnableFeature { .. } => None,
            ClusterCommand::RecordVersion { .. } => Some(Feature::NodeVersions),
            ClusterCommand::RecoverGroup { .. } | ClusterCommand::RestoreMap(_) => Some(Feature::MemberReplacement),
            ClusterCommand::SetRuleGroup(group) if group.needs_tenants() => Some(Feature::Tenants),
            ClusterCommand::DeleteRuleGroups { tenant, .. } | ClusterCommand::CommitRuleGroups { tenant, .. }
                if !tenant.is_anonymous() =>
            {
                Some(Feature::Tenants)
            }
            ClusterCommand::SetRuleGroup(_)
            | ClusterCommand::DeleteRuleGroups { .. }
            | ClusterCommand::ReportRuleGroups { .. }
            | ClusterCommand::CommitRuleGroups { .. } => Some(Feature::Rules),
            ClusterCommand::DeleteSeries(deletion) => Some(deletion.feature()),
            ClusterCommand::ForgetDeletions { .. } => Some(Feature::Compaction),
            ClusterCommand::MovePartitions { .. }
            | ClusterCommand::DrainGroup { .. }
            | ClusterCommand::ForgetOwners { .. } => Some(Feature::PartitionMoves),
            ClusterCommand::SetLearner { .. } | ClusterCommand::DrainNode { .. } => Some(Feature::Learners),
            ClusterCommand::ChangePairs(_) => Some(Feature::HaPairs),
            ClusterCommand::RecordTakeover(_) => Some(Feature::Takeover),
            ClusterCommand::ChangeHomes { .. } => Some(Feature::Homes),
            ClusterCommand::FailOver(_) | ClusterCommand::EndFailover { .. } => Some(Feature::GroupFailover),
        }
    }

    /// Maximum size of the encoded command.
    pub fn bytes_max(&self) -> usize {
        if matches!(self, ClusterCommand::RestoreMap(_)) { MAP_COMMAND_BYTES_MAX } else { COMMAND_BYTES_MAX }
    }

    /// Encodes the command for the Raft log.
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::new(VERSION);
        match self {
            ClusterCommand::CreateCluster { cluster, partition_count, replication_factor, bootstrap_ingesters } => {
                // Kind 0, the oldest, waits for the ingesters of one group.
                let one_group = *bootstrap_ingesters == u32::from(*replication_factor);
                e.u8(if one_group { 0 } else { 8 });
                e.u128(cluster.0);
                e.u32(*partition_count);
                e.u8(*replication_factor);
                if !one_group {
                    e.u32(*bootstrap_ingesters);
                }
            }
            ClusterCommand::Join { node, roles, zone, address, incarnation } => {
                e.u8(1);
                e.text(node.as_str());
                e.u8(roles.bits());
                e.text(zone.as_str());
                e.text(address.as_str());
                e.u64(incarnation.0);
            }
            ClusterCommand::SetNodeState { node, incarnation, state } => {
                e.u8(2);
                e.text(node.as_str());
                e.u64(incarnation.0);
                e.u8(*state as u8);
            }
            ClusterCommand::CreateGroup { group, members } => {
                e.u8(3);
                e.u32(group.0);
                e.count(members.len());
                members.iter().for_each(|m| put_replica(&mut e, m));
            }
            ClusterCommand::ReplaceMember { group, seen, leaving, joining } => {
                e.u8(4);
                e.u32(group.0);
                e.u64(seen.0);
                put_replica(&mut e, leaving);
                put_replica(&mut e, joining);
            }
            ClusterCommand::ReportFilled { group, seen, replica } => {
                e.u8(5);
                e.u32(group.0);
                e.u64(seen.0);
                put_replica(&mut e, replica);
            }
            ClusterCommand::RecoverGroup { group, seen, survivor, leaving, joining, hole } => {
                e.u8(20);
                e.u32(group.0);
                e.u64(seen.0);
                [survivor, leaving, joining].iter().for_each(|replica| put_replica(&mut e, replica));
                e.i64(hole.mint.0);
                e.i64(hole.maxt.0);
            }
            ClusterCommand::RestoreMap(map) => {
                e.u8(21);
                e.rest(&map.encode());
            }
            ClusterCommand::PlacePartitions { owners } => {
                e.u8(6);
                put_owners(&mut e, owners);
            }
            ClusterCommand::RecordHole(hole) => {
                e.u8(7);
                e.u32(hole.group.0);
                e.i64(hole.range.mint.0);
                e.i64(hole.range.maxt.0);
            }
            // Kind 8 creates a cluster, above.
            ClusterCommand::EnableFeature { feature, seen } => {
                e.u8(9);
                e.u8(*feature as u8);
                e.u64(seen.0);
            }
            ClusterCommand::RecordVersion { node, incarnation, version } => {
                e.u8(10);
                e.text(node.as_str());
                e.u64(incarnation.0);
                e.text(version.as_str());
            }
            ClusterCommand::SetRuleGroup(group) => {
                e.u8(if group.needs_tenants() { 55 } else { 13 });
                if group.needs_tenants() {
                    e.text(group.tenant.as_str());
                    e.bool(group.groups_max.is_some());
                    if let Some(max) = &group.groups_max {
                        e.u64(*max);
                    }
                }
                e.text(&group.namespace);
                e.text(&group.name);
                e.text(&group.definition);
            }
            ClusterCommand::DeleteRuleGroups { tenant, namespace, name } => {
                put_kind_of_tenant(&mut e, tenant, 14, 56);
                e.text(namespace);
                e.bool(name.is_some());
                if let Some(name) = name {
                    e.text(name);
                }
            }
            ClusterCommand::ReportRuleGroups { ruler, report } => {
                e.u8(11);
                put_replica(&mut e, ruler);
                put_report(&mut e, report);
            }
            ClusterCommand::CommitRuleGroups { ruler, sequence, tenant, commits } => {
                put_kind_of_tenant(&mut e, tenant, 12, 57);
                put_replica(&mut e, ruler);
                e.u64(*sequence);
                e.count(commits.len());
                commits.iter().for_each(|commit| put_commit(&mut e, commit));
            }
            ClusterCommand::DeleteSeries(deletion) => {
                e.u8(if deletion.requested.is_some() { 40 } else { 15 });
                put_deletion(&mut e, deletion);
            }
            ClusterCommand::ForgetDeletions { ids } => {
                e.u8(16);
                e.count(ids.len());
                ids.iter().for_each(|id| e.u64(*id));
            }
            ClusterCommand::MovePartitions { since, owners } => {
                e.u8(17);
                e.i64(since.0);
                put_owners(&mut e, owners);
            }
            ClusterCommand::DrainGroup { group, drains } => {
                e.u8(18);
                e.u32(group.0);
                e.bool(*drains);
            }
            ClusterCommand::ForgetOwners { group, before } => {
                e.u8(19);
                e.u32(group.0);
                e.i64(before.0);
            }
            ClusterCommand::SetLearner { group, seen, learner } => {
                e.u8(45);
                e.u32(group.0);
                e.u64(seen.0);
                put_learner(&mut e, learner.as_ref());
            }
            ClusterCommand::ChangePairs(changes) => {
                e.u8(65);
                put_changes(&mut e, changes);
            }
            ClusterCommand::ChangeHomes { seen, step } => {
                e.u8(75);
                e.u64(seen.0);
                step.encode(&mut e);
            }
            ClusterCommand::FailOver(failover) => {
                e.u8(80);
                failover.encode(&mut e);
            }
            ClusterCommand::EndFailover { group, at } => {
                e.u8(81);
                e.u32(group.0);
                e.i64(at.0);
            }
            ClusterCommand::RecordTakeover(at) => {
                e.u8(70);
                e.i64(at.0);
            }
            ClusterCommand::DrainNode { node, drains } => {
                e.u8(46);
                e.text(node.as_str());
                e.bool(*drains);
            }
        }
        e.finish()
    }

    /// Decodes what [`ClusterCommand::encode`] wrote. Invalid names and lists over their limit are rejected here.
    /// Whether the command is legal is decided when it is applied.
    pub fn decode(bytes: &[u8]) -> Result<ClusterCommand, DecodeError> {
        let mut d = Decoder::new(bytes, "command", VERSION)?;
        let command = match d.u8()? {
            kind @ (0 | 8) => {
                let cluster = ClusterId(d.u128()?);
                let partition_count = d.u32()?;
                let replication_factor = d.u8()?;
                let one_group = u32::from(replication_factor);
                let bootstrap_ingesters =
                    if kind == 0 { one_group } else { more_than_one_group(d.u32()?, replication_factor)? };
                ClusterCommand::CreateCluster { cluster, partition_count, replication_factor, bootstrap_ingesters }
            }
            1 => ClusterCommand::Join {
                node: get_node_id(&mut d)?,
                roles: get_roles(&mut d)?,
                zone: get_zone(&mut d)?,
                address: get_address(&mut d)?,
                incarnation: get_incarnation(&mut d)?,
            },
            2 => ClusterCommand::SetNodeState {
                node: get_node_id(&mut d)?,
                incarnation: get_incarnation(&mut d)?,
                state: get_node_state(&mut d)?,
            },
            3 => ClusterCommand::CreateGroup { group: GroupId(d.u32()?), members: get_members(&mut d)? },
            4 => ClusterCommand::ReplaceMember {
                group: GroupId(d.u32()?),
                seen: GenerationNumber(d.u64()?),
                leaving: get_replica(&mut d)?,
                joining: get_replica(&mut d)?,
            },
            5 => ClusterCommand::ReportFilled {
                group: GroupId(d.u32()?),
                seen: GenerationNumber(d.u64()?),
                replica: get_replica(&mut d)?,
            },
            6 => ClusterCommand::PlacePartitions { owners: get_owners(&mut d)? },
            7 => ClusterCommand::RecordHole(Hole {
                group: GroupId(d.u32()?),
                range: TimeRange::new(TimestampMs(d.i64()?), TimestampMs(d.i64()?)),
            }),
            9 => ClusterCommand::EnableFeature { feature: get_feature(&mut d)?, seen: MapVersion(d.u64()?) },
            10 => ClusterCommand::RecordVersion {
                node: get_node_id(&mut d)?,
                incarnation: get_incarnation(&mut d)?,
                version: get_binary_version(&mut d)?,
            },
            11 => ClusterCommand::ReportRuleGroups { ruler: get_replica(&mut d)?, report: get_report(&mut d)? },
            kind @ (12 | 57) => {
                let tenant = if kind == 12 { TenantId::anonymous() } else { get_named_tenant(&mut d)? };
                let ruler = get_replica(&mut d)?;
                let sequence = d.u64()?;
                let count = d.count(28)?;
                let commits = (0..count).map(|_| get_commit(&mut d)).collect::<Result<_, _>>()?;
                ClusterCommand::CommitRuleGroups { ruler, sequence, tenant, commits }
            }
            13 => ClusterCommand::SetRuleGroup(get_new_rule_group(&mut d, TenantId::anonymous(), None)?),
            55 => {
                let tenant = get_tenant(&mut d)?;
                let groups_max = if d.bool("limit")? { Some(d.u64()?) } else { None };
                let group = get_new_rule_group(&mut d, tenant, groups_max)?;
                if !group.needs_tenants() {
                    return Err(DecodeError::Rule {
                        rule: "a group of the default tenant without a limit has kind 13",
                    });
                }
                ClusterCommand::SetRuleGroup(group)
            }
            kind @ (14 | 56) => ClusterCommand::DeleteRuleGroups {
                tenant: if kind == 14 { TenantId::anonymous() } else { get_named_tenant(&mut d)? },
                namespace: get_name(&mut d)?,
                name: if d.bool("name")? { Some(get_name(&mut d)?) } else { None },
            },
            15 => ClusterCommand::DeleteSeries(get_deletion(&mut d, Feature::Compaction)?),
            40 => ClusterCommand::DeleteSeries(get_deletion(&mut d, Feature::DatedDeletions)?),
            16 => {
                let count = d.count(8)?;
                ClusterCommand::ForgetDeletions { ids: (0..count).map(|_| d.u64()).collect::<Result<_, _>>()? }
            }
            17 => ClusterCommand::MovePartitions { since: TimestampMs(d.i64()?), owners: get_owners(&mut d)? },
            18 => ClusterCommand::DrainGroup { group: GroupId(d.u32()?), drains: d.bool("drains")? },
            19 => ClusterCommand::ForgetOwners { group: GroupId(d.u32()?), before: TimestampMs(d.i64()?) },
            20 => ClusterCommand::RecoverGroup {
                group: GroupId(d.u32()?),
                seen: GenerationNumber(d.u64()?),
                survivor: get_replica(&mut d)?,
                leaving: get_replica(&mut d)?,
                joining: get_replica(&mut d)?,
                hole: TimeRange::new(TimestampMs(d.i64()?), TimestampMs(d.i64()?)),
            },
            21 => ClusterCommand::RestoreMap(Box::new(ClusterMap::decode(d.rest())?)),
            45 => ClusterCommand::SetLearner {
                group: GroupId(d.u32()?),
                seen: GenerationNumber(d.u64()?),
                learner: get_learner(&mut d)?,
            },
            46 => ClusterCommand::DrainNode { node: get_node_id(&mut d)?, drains: d.bool("drains")? },
            65 => ClusterCommand::ChangePairs(get_changes(&mut d)?),
            70 => ClusterCommand::RecordTakeover(TimestampMs(d.i64()?)),
            75 => ClusterCommand::ChangeHomes { seen: MapVersion(d.u64()?), step: HomeStep::decode(&mut d)? },
            80 => ClusterCommand::FailOver(FailoverRecord::decode(&mut d)?),
            81 => ClusterCommand::EndFailover { group: GroupId(d.u32()?), at: TimestampMs(d.i64()?) },
            found => return Err(DecodeError::Unknown { field: "command", found: u64::from(found) }),
        };
        d.finish()?;
        Ok(command)
    }
}

/// Writes the command's kind, and the tenant if it is named. The default tenant keeps the kind that binaries without
/// tenants can read.
fn put_kind_of_tenant(e: &mut Encoder, tenant: &TenantId, of_default: u8, of_named: u8) {
    if tenant.is_anonymous() {
        e.u8(of_default);
    } else {
        e.u8(of_named);
        e.text(tenant.as_str());
    }
}

fn get_new_rule_group(
    d: &mut Decoder<'_>,
    tenant: TenantId,
    groups_max: Option<u64>,
) -> Result<NewRuleGroup, DecodeError> {
    Ok(NewRuleGroup { tenant, namespace: get_name(d)?, name: get_name(d)?, definition: get_definition(d)?, groups_max })
}

/// Names a tenant in a line for logs, unless it is the default tenant.
fn in_tenant(tenant: &TenantId) -> String {
    if tenant.is_anonymous() { String::new() } else { format!(" in tenant {tenant}") }
}

fn get_feature(d: &mut Decoder<'_>) -> Result<Feature, DecodeError> {
    let number = d.u8()?;
    Feature::from_number(number).ok_or(DecodeError::Unknown { field: "feature", found: u64::from(number) })
}

fn get_members(d: &mut Decoder<'_>) -> Result<Vec<Replica>, DecodeError> {
    let count = d.count(10)?;
    if count > Group::MEMBERS_MAX {
        return Err(DecodeError::Value { field: "number of members", found: count as u64 });
    }
    (0..count).map(|_| get_replica(d)).collect()
}

fn put_owners(e: &mut Encoder, owners: &[(PartitionId, GroupId)]) {
    e.count(owners.len());
    for (partition, group) in owners {
        e.u32(partition.0);
        e.u32(group.0);
    }
}

fn get_owners(d: &mut Decoder<'_>) -> Result<Vec<(PartitionId, GroupId)>, DecodeError> {
    let count = d.count(8)?;
    if count as u64 > u64::from(ClusterMap::PARTITIONS_MAX) {
        return Err(DecodeError::Value { field: "number of partitions", found: count as u64 });
    }
    (0..count).map(|_| Ok((PartitionId(d.u32()?), GroupId(d.u32()?)))).collect()
}

/// One line for logs.
impl fmt::Display for ClusterCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            ClusterCommand::CreateCluster { cluster, partition_count, replication_factor, bootstrap_ingesters } => {
                write!(
                    f,
                    "create cluster {cluster}: {partition_count} partitions, replication factor {replication_factor}, first \
                 groups at {bootstrap_ingesters} ingesters"
                )
            }
            ClusterCommand::Join { node, roles, zone, address, incarnation } => {
                write!(f, "join {node}/{incarnation} as {roles} in {zone} at {address}")
            }
            ClusterCommand::SetNodeState { node, incarnation, state } => {
                write!(f, "{node}/{incarnation} is {}", state.as_str())
            }
            ClusterCommand::CreateGroup { group, members } => write!(f, "group {group} of {members:?}"),
            ClusterCommand::ReplaceMember { group, seen, leaving, joining } => {
                write!(f, "group {group} after generation {seen}: {joining} for {leaving}")
            }
            ClusterCommand::ReportFilled { group, seen, replica } => {
                write!(f, "group {group} at generation {seen}: {replica} is filled")
            }
            ClusterCommand::RecoverGroup { group, seen, survivor, leaving, joining, hole } => write!(
                f,
                "group {group} after generation {seen} continues from {survivor}: {joining} for {leaving}, gap from {} to {}",
                hole.mint, hole.maxt
            ),
            ClusterCommand::RestoreMap(map) => write!(f, "restore version {} of the cluster map", map.version()),
            ClusterCommand::PlacePartitions { owners } => write!(f, "place {} partitions", owners.len()),
            ClusterCommand::RecordHole(hole) => {
                write!(f, "gap in group {} from {} to {}", hole.group, hole.range.mint, hole.range.maxt)
            }
            ClusterCommand::EnableFeature { feature, .. } => write!(f, "enable {feature}, which every node can read"),
            ClusterCommand::RecordVersion { node, incarnation, version } => {
                write!(f, "{node}/{incarnation} runs version {version}")
            }
            ClusterCommand::SetRuleGroup(NewRuleGroup { tenant, namespace, name, .. }) => {
                write!(f, "set rule group {name:?} of {namespace:?}{}", in_tenant(tenant))
            }
            ClusterCommand::DeleteRuleGroups { tenant, namespace, name: Some(name) } => {
                write!(f, "delete rule group {name:?} of {namespace:?}{}", in_tenant(tenant))
            }
            ClusterCommand::DeleteRuleGroups { tenant, namespace, name: None } => {
                write!(f, "delete rule groups of {namespace:?}{}", in_tenant(tenant))
            }
            ClusterCommand::ReportRuleGroups { ruler, report } => {
                write!(f, "{ruler} can evaluate {} rule groups", report.groups.len())
            }
            ClusterCommand::CommitRuleGroups { ruler, commits, .. } => {
                write!(f, "{ruler} has evaluated {} rule groups", commits.len())
            }
            ClusterCommand::DeleteSeries(Deletion { id, selector, range, .. }) => {
                write!(f, "deletion {id:016x} of {selector} from {} to {}", range.mint, range.maxt)
            }
            ClusterCommand::ForgetDeletions { ids } => write!(f, "{} deletions are done", ids.len()),
            ClusterCommand::MovePartitions { since, owners } => {
                write!(f, "{} partitions have another owner from {since} on:", owners.len())?;
                owners.iter().try_for_each(|(partition, group)| write!(f, " {}→{group}", partition.0))
            }
            ClusterCommand::DrainGroup { group, drains: true } => write!(f, "group {group} is emptied"),
            ClusterCommand::DrainGroup { group, drains: false } => write!(f, "group {group} is not emptied any more"),
            ClusterCommand::ForgetOwners { group, before } => {
                write!(f, "what group {group} owned until {before} is in blocks")
            }
            ClusterCommand::SetLearner { group, seen, learner: Some(Learner { replica, leaving }) } => {
                write!(f, "group {group} after generation {seen}: {replica} is the learner for {leaving}")
            }
            ClusterCommand::SetLearner { group, seen, learner: None } => {
                write!(f, "group {group} after generation {seen}: no learner")
            }
            ClusterCommand::DrainNode { node, drains: true } => write!(f, "{node} is drained"),
            ClusterCommand::DrainNode { node, drains: false } => write!(f, "{node} is not drained any more"),
            ClusterCommand::RecordTakeover(at) => write!(f, "a single process was taken over at {at}"),
            ClusterCommand::ChangeHomes { step, .. } => write!(f, "{step}"),
            ClusterCommand::FailOver(FailoverRecord { group, survivor, substitutes, .. }) => {
                write!(f, "group {group}, with the survivor {survivor}, fails over to groups")?;
                substitutes.iter().try_for_each(|substitute| write!(f, " {substitute}"))
            }
            ClusterCommand::EndFailover { group, .. } => write!(f, "group {group} takes its writes again"),
            ClusterCommand::ChangePairs(changes) => {
                f.write_str(&changes.iter().map(PairChange::to_string).collect::<Vec<_>>().join("; "))
            }
        }
    }
}
