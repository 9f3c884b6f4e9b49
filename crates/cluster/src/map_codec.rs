//! Encodes the cluster map for snapshots, for the copy on each node's disk, and for the stream to other nodes.
//!
//! Equal maps have equal bytes. Decoding checks all invariants of the map.

use std::collections::BTreeMap;

use model::{TenantId, TimeRange, TimestampMs};

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map::FixedSettings;
use crate::{
    Address, BinaryVersion, ClusterId, ClusterMap, Deletion, FailoverRecord, Feature, Features, Generation,
    GenerationNumber, Group, GroupDrain, GroupId, Holes, Incarnation, Learner, MapVersion, Member, Node, NodeId,
    NodeState, Ownership, Replica, Roles, Zone,
};

/// Layout of a map without features. Released binaries read it.
const VERSION: u8 = 1;
/// The first layout, followed by the enabled features and the part of each feature, by number.
const VERSION_WITH_FEATURES: u8 = 2;

impl ClusterMap {
    /// Encodes the map. Equal maps have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::new(if self.features.is_empty() { VERSION } else { VERSION_WITH_FEATURES });
        e.u64(self.version.0);
        put_settings(&mut e, self.fixed.as_ref());
        e.count(self.nodes.len());
        self.nodes.iter().for_each(|(id, node)| put_node(&mut e, id, node));
        e.count(self.groups.len());
        self.groups.iter().for_each(|group| put_group(&mut e, group));
        e.count(self.placement.len());
        for owners in &self.placement {
            e.count(owners.len());
            for owner in owners {
                e.i64(owner.since.0);
                e.u32(owner.group.0);
            }
        }
        e.count(self.holes.by_group().len());
        for (group, ranges) in self.holes.by_group() {
            e.u32(group.0);
            e.count(ranges.len());
            for range in ranges {
                e.i64(range.mint.0);
                e.i64(range.maxt.0);
            }
        }
        if !self.features.is_empty() {
            e.u64(self.features.bits());
            self.features.iter().for_each(|feature| self.put_part(feature, &mut e));
        }
        e.finish()
    }

    /// Writes the part of the map that belongs to an enabled feature.
    fn put_part(&self, feature: Feature, e: &mut Encoder) {
        match feature {
            Feature::NodeVersions => {
                e.count(self.versions.len());
                for (id, version) in &self.versions {
                    e.text(id.as_str());
                    e.text(version.as_str());
                }
            }
            Feature::Rules
            | Feature::StableTargets
            | Feature::MoreRules
            | Feature::FederatedRules
            | Feature::WriteRouting => {}
            Feature::Compaction | Feature::DatedDeletions => {
                let part = || self.deletions().filter(|deletion| deletion.feature() == feature);
                e.count(part().count());
                part().for_each(|deletion| put_deletion(e, deletion));
            }
            Feature::MemberReplacement | Feature::SeriesLimits | Feature::CompactFormats => {}
            Feature::Tenants | Feature::ParquetBlocks | Feature::RetentionBySeries => {}
            Feature::HaPairs => self.pairs.encode(e),
            Feature::Homes => self.homes.encode(e),
            Feature::GroupFailover => {
                e.bool(self.failover.is_some());
                if let Some(failover) = &self.failover {
                    failover.encode(e);
                }
            }
            Feature::Takeover => {
                e.bool(self.taken_over_at.is_some());
                if let Some(at) = self.taken_over_at {
                    e.i64(at.0);
                }
            }
            Feature::PartitionMoves => {
                e.count(self.drains.len());
                for (group, drain) in &self.drains {
                    e.u32(group.0);
                    match drain {
                        GroupDrain::Draining => e.u8(0),
                        GroupDrain::Drained { until } => {
                            e.u8(1);
                            e.i64(until.0);
                        }
                    }
                }
            }
            Feature::Learners => {
                self.groups.iter().for_each(|group| put_learner(e, group.learner()));
                e.count(self.drained_nodes.len());
                self.drained_nodes.iter().for_each(|id| e.text(id.as_str()));
            }
        }
    }

    /// Reads what [`ClusterMap::put_part`] wrote.
    fn get_part(&mut self, feature: Feature, d: &mut Decoder<'_>) -> Result<(), DecodeError> {
        match feature {
            Feature::NodeVersions => self.versions = get_versions(d)?,
            Feature::Rules
            | Feature::StableTargets
            | Feature::MoreRules
            | Feature::FederatedRules
            | Feature::WriteRouting => {}
            Feature::Compaction | Feature::DatedDeletions => {
                let mut last = None;
                for _ in 0..d.count(28)? {
                    let deletion = get_deletion(d, feature)?;
                    if last.replace(deletion.id) >= Some(deletion.id) || self.deletions.contains_key(&deletion.id) {
                        return Err(DecodeError::Rule { rule: "deletions are in ascending order" });
                    }
                    self.deletions.insert(deletion.id, deletion);
                }
            }
            Feature::MemberReplacement | Feature::SeriesLimits | Feature::CompactFormats => {}
            Feature::Tenants | Feature::ParquetBlocks | Feature::RetentionBySeries => {}
            Feature::HaPairs => self.pairs = crate::HaPairs::decode(d)?.into(),
            Feature::Homes => self.homes = crate::Homes::decode(d)?.into(),
            Feature::GroupFailover => {
                self.failover = d.bool("failover")?.then(|| FailoverRecord::decode(d)).transpose()?
            }
            Feature::Takeover => {
                self.taken_over_at = d.bool("takeover")?.then(|| d.i64().map(TimestampMs)).transpose()?
            }
            Feature::PartitionMoves => self.drains = get_drains(d)?,
            Feature::Learners => {
                for group in &mut self.groups {
                    if let Some(learner) = get_learner(d)? {
                        group.restore_learner(learner);
                    }
                }
                for _ in 0..d.count(3)? {
                    let id = get_node_id(d)?;
                    if self.drained_nodes.last().is_some_and(|last| *last >= id) {
                        return Err(DecodeError::Rule { rule: "drained nodes are in ascending order" });
                    }
                    self.drained_nodes.insert(id);
                }
            }
        }
        Ok(())
    }

    /// Decodes what [`ClusterMap::encode`] wrote, and checks all invariants of a map.
    pub fn decode(bytes: &[u8]) -> Result<ClusterMap, DecodeError> {
        let (layout, mut d) = Decoder::with_versions(bytes, "cluster map", VERSION_WITH_FEATURES)?;
        let version = MapVersion(d.u64()?);
        let fixed = get_settings(&mut d)?;
        let nodes = get_nodes(&mut d)?;
        let group_count = d.count(8)?;
        let groups = (0..group_count).map(|n| get_group(&mut d, n)).collect::<Result<Vec<_>, _>>()?;
        let partition_count = d.count(4)?;
        let placement = (0..partition_count).map(|_| get_owners(&mut d)).collect::<Result<Vec<_>, _>>()?;
        let holes = get_holes(&mut d)?;
        let mut map = ClusterMap { version, fixed, nodes, groups, placement, holes, ..ClusterMap::default() };
        if layout == VERSION_WITH_FEATURES {
            map.features = get_features(&mut d)?;
            map.features.iter().try_for_each(|feature| map.get_part(feature, &mut d))?;
        }
        d.finish()?;
        map.check().map_err(|rule| DecodeError::Rule { rule })?;
        Ok(map)
    }
}

pub(crate) fn put_deletion(e: &mut Encoder, deletion: &Deletion) {
    e.u64(deletion.id);
    e.text(deletion.tenant.as_str());
    e.text(&deletion.selector);
    e.i64(deletion.range.mint.0);
    e.i64(deletion.range.maxt.0);
    if let Some(requested) = deletion.requested {
        e.i64(requested.0);
    }
}

/// Reads a deletion. `feature` determines whether it has a date.
pub(crate) fn get_deletion(d: &mut Decoder<'_>, feature: Feature) -> Result<Deletion, DecodeError> {
    let id = d.u64()?;
    let tenant = get_tenant(d)?;
    let selector = d.text("selector")?.to_owned();
    let range = TimeRange::new(TimestampMs(d.i64()?), TimestampMs(d.i64()?));
    let requested = if feature == Feature::DatedDeletions { Some(TimestampMs(d.i64()?)) } else { None };
    let deletion = Deletion { id, tenant, selector, range, requested };
    deletion.check().map_err(|rule| DecodeError::Rule { rule })?;
    Ok(deletion)
}

pub(crate) fn get_tenant(d: &mut Decoder<'_>) -> Result<TenantId, DecodeError> {
    TenantId::new(d.text("tenant")?).ok_or(DecodeError::Text { field: "tenant" })
}

/// Reads a tenant in a layout that the default tenant does not use.
pub(crate) fn get_named_tenant(d: &mut Decoder<'_>) -> Result<TenantId, DecodeError> {
    Some(get_tenant(d)?).filter(|tenant| !tenant.is_anonymous()).ok_or(DecodeError::Text { field: "named tenant" })
}

/// Layout of a group on its own.
const GROUP_VERSION: u8 = 1;
/// The first layout, followed by the learner. Used only if the group has a learner.
const GROUP_VERSION_WITH_LEARNER: u8 = 2;

impl Group {
    /// Longest encoding: the maximum of generations, with three members and the longest names.
    pub const ENCODED_BYTES_MAX: usize =
        9 + Group::GENERATIONS_MAX * (12 + Group::MEMBERS_MAX * (11 + NodeId::BYTES_MAX));

    /// Encodes the group for messages between members and writers. Equal groups have equal bytes.
    pub fn encode(&self) -> Vec<u8> {
        let mut e = Encoder::new(if self.learner().is_some() { GROUP_VERSION_WITH_LEARNER } else { GROUP_VERSION });
        e.u32(self.id().0);
        put_group(&mut e, self);
        if self.learner().is_some() {
            put_learner(&mut e, self.learner());
        }
        e.finish()
    }

    /// Decodes what [`Group::encode`] wrote, and checks all invariants of a group.
    pub fn decode(bytes: &[u8]) -> Result<Group, DecodeError> {
        let (layout, mut d) = Decoder::with_versions(bytes, "group", GROUP_VERSION_WITH_LEARNER)?;
        let id = d.u32()?;
        let mut group = get_group(&mut d, usize::try_from(id).expect("usize has at least 32 bits here"))?;
        if layout == GROUP_VERSION_WITH_LEARNER {
            let missing = DecodeError::Rule { rule: "a group without a learner has the first layout" };
            group.restore_learner(get_learner(&mut d)?.ok_or(missing)?);
        }
        d.finish()?;
        group.check().map_err(|rule| DecodeError::Rule { rule })?;
        Ok(group)
    }
}

/// Writes the fixed settings. The first layout has no field for the number of bootstrap ingesters, and is used if that
/// number is the size of one group.
fn put_settings(e: &mut Encoder, settings: Option<&FixedSettings>) {
    let Some(settings) = settings else { return e.u8(0) };
    let one_group = settings.bootstrap_ingesters == u32::from(settings.replication_factor);
    e.u8(if one_group { 1 } else { 2 });
    e.u128(settings.cluster.0);
    e.u32(settings.partition_count);
    e.u8(settings.replication_factor);
    if !one_group {
        e.u32(settings.bootstrap_ingesters);
    }
}

fn get_settings(d: &mut Decoder<'_>) -> Result<Option<FixedSettings>, DecodeError> {
    let form = d.u8()?;
    if form == 0 {
        return Ok(None);
    }
    let cluster = ClusterId(d.u128()?);
    let partition_count = d.u32()?;
    let replication_factor = d.u8()?;
    let bootstrap_ingesters = match form {
        1 => u32::from(replication_factor),
        2 => more_than_one_group(d.u32()?, replication_factor)?,
        found => return Err(DecodeError::Value { field: "layout of the cluster settings", found: u64::from(found) }),
    };
    Ok(Some(FixedSettings { cluster, partition_count, replication_factor, bootstrap_ingesters }))
}

/// Rejects a value that has a shorter encoding, so that equal values have equal bytes.
pub(crate) fn more_than_one_group(bootstrap_ingesters: u32, replication_factor: u8) -> Result<u32, DecodeError> {
    if bootstrap_ingesters == u32::from(replication_factor) {
        return Err(DecodeError::Rule { rule: "cluster settings have the shortest encoding" });
    }
    Ok(bootstrap_ingesters)
}

fn put_node(e: &mut Encoder, id: &NodeId, node: &Node) {
    e.text(id.as_str());
    e.u8(node.roles.bits());
    e.text(node.zone.as_str());
    e.text(node.address.as_str());
    e.u64(node.incarnation.0);
    e.u8(node.state as u8);
    e.u64(node.changed.0);
}

fn get_nodes(d: &mut Decoder<'_>) -> Result<BTreeMap<NodeId, Node>, DecodeError> {
    let count = d.count(20)?;
    let mut nodes = BTreeMap::new();
    for _ in 0..count {
        let id = get_node_id(d)?;
        let node = Node {
            roles: get_roles(d)?,
            zone: get_zone(d)?,
            address: get_address(d)?,
            incarnation: get_incarnation(d)?,
            state: get_node_state(d)?,
            changed: MapVersion(d.u64()?),
        };
        if nodes.last_key_value().is_some_and(|(last, _)| *last >= id) {
            return Err(DecodeError::Rule { rule: "nodes are in ascending order" });
        }
        nodes.insert(id, node);
    }
    Ok(nodes)
}

fn put_group(e: &mut Encoder, group: &Group) {
    e.count(group.generations().len());
    for generation in group.generations() {
        e.u64(generation.number.0);
        e.count(generation.members.len());
        for member in &generation.members {
            put_replica(e, &member.replica);
            e.bool(member.filled);
        }
    }
}

fn get_group(d: &mut Decoder<'_>, number: usize) -> Result<Group, DecodeError> {
    let id = u32::try_from(number).expect("counts have 32 bits");
    let generation_count = d.count(12)?;
    let generations = (0..generation_count).map(|_| {
        let number = GenerationNumber(d.u64()?);
        let member_count = d.count(11)?;
        let members = (0..member_count).map(|_| Ok(Member { replica: get_replica(d)?, filled: d.bool("filled")? }));
        Ok(Generation { number, members: members.collect::<Result<_, DecodeError>>()? })
    });
    Ok(Group::from_parts(GroupId(id), generations.collect::<Result<_, DecodeError>>()?))
}

pub(crate) fn put_learner(e: &mut Encoder, learner: Option<&Learner>) {
    e.bool(learner.is_some());
    if let Some(Learner { replica, leaving }) = learner {
        put_replica(e, replica);
        put_replica(e, leaving);
    }
}

pub(crate) fn get_learner(d: &mut Decoder<'_>) -> Result<Option<Learner>, DecodeError> {
    if !d.bool("learner")? {
        return Ok(None);
    }
    Ok(Some(Learner { replica: get_replica(d)?, leaving: get_replica(d)? }))
}

fn get_owners(d: &mut Decoder<'_>) -> Result<Vec<Ownership>, DecodeError> {
    let count = d.count(12)?;
    (0..count).map(|_| Ok(Ownership { since: TimestampMs(d.i64()?), group: GroupId(d.u32()?) })).collect()
}

fn get_holes(d: &mut Decoder<'_>) -> Result<Holes, DecodeError> {
    let group_count = d.count(8)?;
    let mut by_group = BTreeMap::new();
    for _ in 0..group_count {
        let group = GroupId(d.u32()?);
        let count = d.count(16)?;
        let ranges = (0..count).map(|_| Ok(TimeRange::new(TimestampMs(d.i64()?), TimestampMs(d.i64()?))));
        let ranges = ranges.collect::<Result<Vec<_>, DecodeError>>()?;
        if by_group.last_key_value().is_some_and(|(last, _)| *last >= group) {
            return Err(DecodeError::Rule { rule: "holes are in ascending order" });
        }
        by_group.insert(group, ranges);
    }
    Ok(Holes::from_parts(by_group))
}

fn get_features(d: &mut Decoder<'_>) -> Result<Features, DecodeError> {
    let features = Features::from_bits(d.u64()?);
    let unknown = features.except(Features::ALL);
    if !unknown.is_empty() {
        return Err(DecodeError::Feature { unknown });
    }
    if features.is_empty() {
        return Err(DecodeError::Rule { rule: "a map without features has the first layout" });
    }
    Ok(features)
}

fn get_versions(d: &mut Decoder<'_>) -> Result<BTreeMap<NodeId, BinaryVersion>, DecodeError> {
    let count = d.count(6)?;
    let mut versions = BTreeMap::new();
    for _ in 0..count {
        let id = get_node_id(d)?;
        if versions.last_key_value().is_some_and(|(last, _)| *last >= id) {
            return Err(DecodeError::Rule { rule: "versions are in ascending order of nodes" });
        }
        versions.insert(id, get_binary_version(d)?);
    }
    Ok(versions)
}

fn get_drains(d: &mut Decoder<'_>) -> Result<BTreeMap<GroupId, GroupDrain>, DecodeError> {
    let count = d.count(5)?;
    let mut drains = BTreeMap::new();
    for _ in 0..count {
        let group = GroupId(d.u32()?);
        let drain = match d.u8()? {
            0 => GroupDrain::Draining,
            1 => GroupDrain::Drained { until: TimestampMs(d.i64()?) },
            found => return Err(DecodeError::Value { field: "state of a drained group", found: u64::from(found) }),
        };
        if drains.last_key_value().is_some_and(|(last, _)| *last >= group) {
            return Err(DecodeError::Rule { rule: "drained groups are in ascending order" });
        }
        drains.insert(group, drain);
    }
    Ok(drains)
}

pub(crate) fn put_replica(e: &mut Encoder, replica: &Replica) {
    e.text(replica.node.as_str());
    e.u64(replica.incarnation.0);
}

pub(crate) fn get_replica(d: &mut Decoder<'_>) -> Result<Replica, DecodeError> {
    Ok(Replica { node: get_node_id(d)?, incarnation: get_incarnation(d)? })
}

pub(crate) fn get_node_id(d: &mut Decoder<'_>) -> Result<NodeId, DecodeError> {
    NodeId::new(d.text("node id")?).ok_or(DecodeError::Text { field: "node id" })
}

pub(crate) fn get_zone(d: &mut Decoder<'_>) -> Result<Zone, DecodeError> {
    Zone::new(d.text("zone")?).ok_or(DecodeError::Text { field: "zone" })
}

pub(crate) fn get_address(d: &mut Decoder<'_>) -> Result<Address, DecodeError> {
    Address::new(d.text("address")?).ok_or(DecodeError::Text { field: "address" })
}

pub(crate) fn get_incarnation(d: &mut Decoder<'_>) -> Result<Incarnation, DecodeError> {
    Ok(Incarnation(d.u64()?))
}

pub(crate) fn get_binary_version(d: &mut Decoder<'_>) -> Result<BinaryVersion, DecodeError> {
    BinaryVersion::new(d.text("program version")?).ok_or(DecodeError::Text { field: "program version" })
}

pub(crate) fn get_roles(d: &mut Decoder<'_>) -> Result<Roles, DecodeError> {
    let bits = d.u8()?;
    Roles::from_bits(bits).ok_or(DecodeError::Value { field: "roles", found: u64::from(bits) })
}

pub(crate) fn get_node_state(d: &mut Decoder<'_>) -> Result<NodeState, DecodeError> {
    match d.u8()? {
        0 => Ok(NodeState::Up),
        1 => Ok(NodeState::Down),
        2 => Ok(NodeState::Lost),
        3 => Ok(NodeState::Left),
        found => Err(DecodeError::Value { field: "node state", found: u64::from(found) }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_group_by_itself_reads_back_and_nothing_less_does() {
        let cluster = TestCluster::new(4, 3, 6).grow("a@x b@y c@z d@x e@y f@z");
        assert_eq!(cluster.map().groups().len(), 2);
        for group in cluster.map().groups() {
            let bytes = group.encode();
            assert!(bytes.len() <= Group::ENCODED_BYTES_MAX);
            assert_eq!(Group::decode(&bytes).as_ref(), Ok(group));
            for len in 0..bytes.len() {
                assert!(Group::decode(&bytes[..len]).is_err(), "{len}");
            }
            assert_eq!(Group::decode(&[&bytes[..], &[0]].concat()), Err(DecodeError::Trailing { count: 1 }));
            let mut twice = bytes.clone();
            let last = twice.len() - 1;
            twice[last] = 0;
            assert!(matches!(Group::decode(&twice), Err(DecodeError::Rule { .. })), "a founding member is filled");
        }
    }
}
