//! Which ruler evaluates each rule group, and the state of the groups' alerts. Rulers have this beside the cluster map;
//! other nodes do not need it.
//!
//! Each ruler process reports the groups of its rule files. A group belongs to one of the rulers that are up and have
//! reported it. The owner commits what it has evaluated. Each choice of an owner starts a term, and commits of earlier
//! terms are rejected, so the next owner continues from exactly what was committed.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use model::TenantId;
use xxhash_rust::xxh3::xxh3_64;

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map_codec::{get_named_tenant, get_node_id};
use crate::tenant_share::{TenantShareMode, is_within_share};
use crate::{ClusterMap, CommandRejection, NodeId, NodeState, Role};

/// Identifies a rule group on all rulers: a hash of its tenant, file and name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct RuleGroupId(pub u64);

impl fmt::Display for RuleGroupId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:016x}", self.0)
    }
}

/// The rule groups that a ruler process can evaluate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RulerReport {
    /// Random. A process that was restarted is another owner, because it has lost what it had not committed.
    pub process: u64,
    /// Whether the process gives up its groups, because it stops or has lost the control plane.
    pub is_leaving: bool,
    /// A hash of all definitions. Rulers with equal rule files report the same.
    pub digest: u64,
    /// In ascending order, at most [`RuleGroups::GROUPS_MAX`].
    pub groups: Vec<RuleGroupId>,
}

/// What a ruler has evaluated since its last commit for this group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleGroupCommit {
    pub group: RuleGroupId,
    /// The term under which the ruler evaluates the group.
    pub term: u64,
    /// Time of the last evaluation whose changes are all committed, in nanoseconds since the Unix epoch.
    pub evaluated_at: i64,
    /// The new state of alerts by their keys, in an encoding of the rulers. `None` deletes the alert.
    pub changes: Vec<(Vec<u8>, Option<Vec<u8>>)>,
}

/// The owner of a rule group and what it has committed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RuleGroupRecord {
    pub owner: NodeId,
    /// The process of the owner, as in its [`RulerReport`].
    pub process: u64,
    /// The index of the command that chose the owner.
    pub term: u64,
    /// The sequence number of the last commit in this term.
    sequence: u64,
    /// Time of the last evaluation, in nanoseconds since the Unix epoch. [`RuleGroupRecord::NEVER`] before the first.
    pub evaluated_at: i64,
    /// Alerts by key, in an encoding of the rulers.
    pub alerts: BTreeMap<Vec<u8>, Vec<u8>>,
}

impl RuleGroupRecord {
    pub const NEVER: i64 = i64::MIN;
}

/// All rule groups of the cluster. Clones share the groups.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuleGroups {
    /// The index of the command that last changed a report or an owner.
    version: u64,
    reports: BTreeMap<NodeId, Arc<RulerReport>>,
    groups: BTreeMap<RuleGroupId, Arc<RuleGroupRecord>>,
    /// Total length of keys and alerts.
    alert_bytes: usize,
    /// The groups that have alerts of a named tenant, each with the length of its keys and alerts.
    of_tenants: BTreeMap<RuleGroupId, (TenantId, usize)>,
}

impl RuleGroups {
    /// Maximum number of groups in a report, so that it fits into a command.
    pub const GROUPS_MAX: usize = 7000;
    /// Maximum total size of all alerts, so that a snapshot can be sent to other rulers.
    pub const ALERT_BYTES_MAX: usize = 32 << 20;

    /// A version that changes with the reports and owners, but not with the alerts.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// The reports of all rulers that may come back.
    pub fn reports(&self) -> impl ExactSizeIterator<Item = (&NodeId, &RulerReport)> {
        self.reports.iter().map(|(id, report)| (id, &**report))
    }

    pub fn report_of(&self, ruler: &NodeId) -> Option<&RulerReport> {
        self.reports.get(ruler).map(|report| &**report)
    }

    pub fn groups(&self) -> impl ExactSizeIterator<Item = (RuleGroupId, &Arc<RuleGroupRecord>)> {
        self.groups.iter().map(|(id, group)| (*id, group))
    }

    pub fn group(&self, id: RuleGroupId) -> Option<&Arc<RuleGroupRecord>> {
        self.groups.get(&id)
    }

    pub(crate) fn is_empty(&self) -> bool {
        *self == RuleGroups::default()
    }

    /// Records the report of a ruler. `index` is the command's index in the Raft log.
    pub(crate) fn report(&mut self, index: u64, map: &ClusterMap, ruler: &NodeId, report: &RulerReport) {
        if self.report_of(ruler) != Some(report) {
            self.reports.insert(ruler.clone(), Arc::new(report.clone()));
            self.version = index;
            self.assign(index, map);
        }
    }

    /// Assigns each group to one of the rulers that are up, have reported it and are not leaving: the one whose hash
    /// with the group is the highest. So if a ruler fails, only its groups move. A group that no ruler has is deleted.
    /// If the rulers that have it are all down, it keeps its last owner, which may still be evaluating.
    pub(crate) fn assign(&mut self, index: u64, map: &ClusterMap) {
        let state = |id: &NodeId| map.node(id).filter(|n| n.roles.contains(Role::Ruler)).map(|node| node.state);
        let reports = self.reports.len();
        self.reports.retain(|id, _| matches!(state(id), Some(NodeState::Up | NodeState::Down)));
        let mut has_changed = self.reports.len() != reports;
        let mut owners: BTreeMap<RuleGroupId, Option<(u64, &NodeId, u64)>> = BTreeMap::new();
        for (ruler, report) in &self.reports {
            let is_up = state(ruler) == Some(NodeState::Up) && !report.is_leaving;
            for group in &report.groups {
                let owner = owners.entry(*group).or_default();
                if is_up {
                    *owner = (*owner).max(Some((weight(ruler, *group), ruler, report.process)));
                }
            }
        }
        let groups = self.groups.len();
        self.groups.retain(|id, _| owners.contains_key(id));
        if self.groups.len() != groups {
            has_changed = true;
            self.of_tenants.retain(|id, _| owners.contains_key(id));
            self.alert_bytes = self.groups.values().map(|group| bytes_of(&group.alerts)).sum();
        }
        for (id, owner) in owners {
            let Some((_, owner, process)) = owner else { continue };
            let group = self.groups.get(&id);
            if group.is_some_and(|group| group.owner == *owner && group.process == process) {
                continue;
            }
            let (evaluated_at, alerts) =
                group.map_or_else(|| (RuleGroupRecord::NEVER, BTreeMap::new()), |g| (g.evaluated_at, g.alerts.clone()));
            let owner = owner.clone();
            let group = RuleGroupRecord { owner, process, term: index, sequence: 0, evaluated_at, alerts };
            self.groups.insert(id, Arc::new(group));
            has_changed = true;
        }
        if has_changed {
            self.version = index;
        }
    }

    /// Makes each owner start again from what is committed.
    pub(crate) fn start_terms(&mut self, index: u64) {
        for group in self.groups.values_mut() {
            let group = Arc::make_mut(group);
            group.term = index;
            group.sequence = 0;
            self.version = index;
        }
    }

    /// Applies the commits of a ruler, and returns the groups that it does not evaluate any more. A commit that arrives
    /// twice, or after a later one, has no effect. If the alerts of `tenant` would take too much memory, nothing changes.
    pub(crate) fn commit(
        &mut self,
        sequence: u64,
        tenant: &TenantId,
        commits: &[RuleGroupCommit],
        shares: TenantShareMode,
    ) -> Result<Vec<RuleGroupId>, CommandRejection> {
        let new = commits.iter().flat_map(|commit| &commit.changes);
        let new_bytes: usize = new.filter_map(|(key, alert)| Some(key.len() + alert.as_ref()?.len())).sum();
        let what = "bytes of alerts";
        let total = self.alert_bytes + new_bytes;
        let max = RuleGroups::ALERT_BYTES_MAX;
        if new_bytes > 0 && total > max {
            return Err(CommandRejection::Limit { what, max });
        }
        if new_bytes > 0
            && shares == TenantShareMode::On
            && !is_within_share(self.alert_bytes_of(tenant) + new_bytes, total, max)
        {
            return Err(CommandRejection::TenantShare { what });
        }
        let mut rejected = Vec::new();
        for RuleGroupCommit { group: id, term, evaluated_at, changes } in commits {
            let Some(group) = self.groups.get_mut(id).filter(|group| group.term == *term) else {
                rejected.push(*id);
                continue;
            };
            if group.sequence >= sequence {
                continue;
            }
            let group = Arc::make_mut(group);
            (group.sequence, group.evaluated_at) = (sequence, *evaluated_at);
            let bytes_before = self.alert_bytes;
            for (key, alert) in changes {
                let old = match alert {
                    Some(alert) => {
                        self.alert_bytes += key.len() + alert.len();
                        group.alerts.insert(key.clone(), alert.clone())
                    }
                    None => group.alerts.remove(key),
                };
                self.alert_bytes -= old.map_or(0, |old| key.len() + old.len());
            }
            if !changes.is_empty() {
                let known = self.of_tenants.remove(id);
                if !tenant.is_anonymous() && !group.alerts.is_empty() {
                    let changed = |(_, bytes)| bytes + self.alert_bytes - bytes_before;
                    let bytes = known.map_or_else(|| bytes_of(&group.alerts), changed);
                    self.of_tenants.insert(*id, (tenant.clone(), bytes));
                }
            }
        }
        Ok(rejected)
    }

    fn alert_bytes_of(&self, tenant: &TenantId) -> usize {
        let named = self.of_tenants.values().filter(|(of, _)| tenant.is_anonymous() || of == tenant);
        let bytes = named.map(|(_, bytes)| bytes).sum();
        if tenant.is_anonymous() { self.alert_bytes - bytes } else { bytes }
    }

    pub(crate) fn has_named_tenants(&self) -> bool {
        !self.of_tenants.is_empty()
    }

    /// Encodes the tenant of each group that has alerts of a named tenant.
    pub(crate) fn encode_tenants(&self, e: &mut Encoder) {
        e.count(self.of_tenants.len());
        for (id, (tenant, _)) in &self.of_tenants {
            e.u64(id.0);
            e.text(tenant.as_str());
        }
    }

    pub(crate) fn decode_tenants(&mut self, d: &mut Decoder<'_>) -> Result<(), DecodeError> {
        for _ in 0..d.count(11)? {
            let id = RuleGroupId(d.u64()?);
            let tenant = get_named_tenant(d)?;
            let group = self.groups.get(&id).ok_or(DecodeError::Rule { rule: "a group with a tenant exists" })?;
            insert_last(&mut self.of_tenants, id, (tenant, bytes_of(&group.alerts)))?;
        }
        Ok(())
    }

    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.u64(self.version);
        e.count(self.reports.len());
        for (ruler, report) in &self.reports {
            e.text(ruler.as_str());
            put_report(e, report);
        }
        e.count(self.groups.len());
        for (id, group) in &self.groups {
            e.u64(id.0);
            e.text(group.owner.as_str());
            e.u64(group.process);
            e.u64(group.term);
            e.u64(group.sequence);
            e.i64(group.evaluated_at);
            e.count(group.alerts.len());
            for (key, alert) in &group.alerts {
                e.bytes(key);
                e.bytes(alert);
            }
        }
    }

    /// Decodes what [`RuleGroups::encode`] wrote.
    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<RuleGroups, DecodeError> {
        let mut all = RuleGroups { version: d.u64()?, ..RuleGroups::default() };
        for _ in 0..d.count(24)? {
            let ruler = get_node_id(d)?;
            insert_last(&mut all.reports, ruler, Arc::new(get_report(d)?))?;
        }
        for _ in 0..d.count(47)? {
            let id = RuleGroupId(d.u64()?);
            let owner = get_node_id(d)?;
            let process = d.u64()?;
            let term = d.u64()?;
            let sequence = d.u64()?;
            let evaluated_at = d.i64()?;
            let mut alerts = BTreeMap::new();
            for _ in 0..d.count(8)? {
                let key = d.bytes()?.to_vec();
                insert_last(&mut alerts, key, d.bytes()?.to_vec())?;
            }
            all.alert_bytes += bytes_of(&alerts);
            let group = RuleGroupRecord { owner, process, term, sequence, evaluated_at, alerts };
            insert_last(&mut all.groups, id, Arc::new(group))?;
        }
        Ok(all)
    }
}

/// The weight of a ruler for a group in rendezvous hashing.
fn weight(ruler: &NodeId, group: RuleGroupId) -> u64 {
    let mut bytes = ruler.as_str().as_bytes().to_vec();
    bytes.extend_from_slice(&group.0.to_le_bytes());
    xxh3_64(&bytes)
}

fn bytes_of(alerts: &BTreeMap<Vec<u8>, Vec<u8>>) -> usize {
    alerts.iter().map(|(key, alert)| key.len() + alert.len()).sum()
}

fn insert_last<K: Ord, V>(map: &mut BTreeMap<K, V>, key: K, value: V) -> Result<(), DecodeError> {
    if map.last_key_value().is_some_and(|(last, _)| *last >= key) {
        return Err(DecodeError::Rule { rule: "rulers, rule groups and alerts are in ascending order" });
    }
    map.insert(key, value);
    Ok(())
}

pub(crate) fn put_report(e: &mut Encoder, report: &RulerReport) {
    e.u64(report.process);
    e.bool(report.is_leaving);
    e.u64(report.digest);
    e.count(report.groups.len());
    report.groups.iter().for_each(|group| e.u64(group.0));
}

pub(crate) fn get_report(d: &mut Decoder<'_>) -> Result<RulerReport, DecodeError> {
    let process = d.u64()?;
    let is_leaving = d.bool("whether the ruler leaves")?;
    let digest = d.u64()?;
    let count = d.count(8)?;
    if count > RuleGroups::GROUPS_MAX {
        return Err(DecodeError::Value { field: "number of rule groups", found: count as u64 });
    }
    let groups = (0..count).map(|_| d.u64().map(RuleGroupId)).collect::<Result<Vec<_>, _>>()?;
    if groups.windows(2).any(|pair| pair[0] >= pair[1]) {
        return Err(DecodeError::Rule { rule: "a ruler reports rule groups in ascending order" });
    }
    Ok(RulerReport { process, is_leaving, digest, groups })
}

pub(crate) fn put_commit(e: &mut Encoder, commit: &RuleGroupCommit) {
    e.u64(commit.group.0);
    e.u64(commit.term);
    e.i64(commit.evaluated_at);
    e.count(commit.changes.len());
    for (key, alert) in &commit.changes {
        e.bytes(key);
        e.bool(alert.is_some());
        if let Some(alert) = alert {
            e.bytes(alert);
        }
    }
}

pub(crate) fn get_commit(d: &mut Decoder<'_>) -> Result<RuleGroupCommit, DecodeError> {
    let group = RuleGroupId(d.u64()?);
    let term = d.u64()?;
    let evaluated_at = d.i64()?;
    let count = d.count(5)?;
    let changes = (0..count).map(|_| {
        let key = d.bytes()?.to_vec();
        let alert = if d.bool("alert")? { Some(d.bytes()?.to_vec()) } else { None };
        Ok((key, alert))
    });
    Ok(RuleGroupCommit { group, term, evaluated_at, changes: changes.collect::<Result<_, DecodeError>>()? })
}

#[cfg(test)]
mod tests;
