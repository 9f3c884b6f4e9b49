//! Decides the next step of homes, from the map, the tenants file and the reports of members.

use std::collections::{BTreeMap, BTreeSet};

use model::{DurationMs, TenantId, TimestampMs};

use super::{Home, HomeStep, Homes, entry_bytes};
use crate::{COMMAND_BYTES_MAX, ClusterCommand, ClusterMap, Feature, Group, GroupId, MapVersion, Replica, is_up};

/// The least share of a group's memory that a tenant is expected to take. It spreads tenants that have no series yet.
const TENANT_LOAD_MIN: f64 = 0.01;

/// A filled member's report about the map that is on its disk, and by which it rejects samples.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HomesReport {
    /// [`Homes::version`] of that map.
    pub version: MapVersion,
    /// Some tenants that have left the member's group, and of which its head has no samples.
    pub vacated: BTreeSet<TenantId>,
    /// The end of the newest range that the member has dropped.
    pub closed_before: TimestampMs,
}

/// Why homes that should change do not.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum HomesBlocked {
    #[error("tenants' groups do not change until {} is up, is filled and has stored the newest cluster map", .0.node)]
    Member(Replica),
    #[error("tenants' groups fill their 256 KiB of the cluster map: remove `groups` from some tenants")]
    Full,
}

/// Plans changes of homes from the leader's view of the cluster.
pub struct HomePlanner<'a> {
    pub map: &'a ClusterMap,
    /// The number of groups that each tenant should have. With `None`, homes keep their sizes.
    pub sizes: Option<&'a BTreeMap<TenantId, usize>>,
    pub report: &'a dyn Fn(&Replica) -> Option<HomesReport>,
    /// The share of a group's memory for series that is used.
    pub load: &'a dyn Fn(&Group) -> f64,
}

impl HomePlanner<'_> {
    /// The next step of a change. New owners begin `lead` after `now`, and the next change waits as long again.
    pub fn next_change(&self, now: TimestampMs, lead: DurationMs) -> Result<Option<ClusterCommand>, HomesBlocked> {
        let features = self.map.features();
        if !features.contains(Feature::Homes) || !features.contains(Feature::PartitionMoves) {
            return Ok(None);
        }
        let homes = self.map.homes();
        if let Some(since) = homes.changing().find_map(|home| home.since) {
            // A start far in the future was set by a leader whose clock was ahead.
            let is_due = since + lead <= now || now + lead + lead < since;
            // The old groups may be the only substitutes of the new ones.
            let is_due = is_due && self.map.failover().is_none();
            return Ok(is_due.then(|| self.command(HomeStep::Settle)));
        }
        let step = match (self.changes(), homes.changing().next()) {
            (Ok(changes), _) if !changes.is_empty() => HomeStep::Announce(changes),
            (_, Some(_)) => HomeStep::Begin(now + lead),
            (changes, None) => return changes.map(|_| None),
        };
        // One member can serve a read for its whole group, so each member must be able to notify a reader that its map
        // is stale.
        for group in self.map.groups_with_samples() {
            self.reports_of(group)?;
        }
        Ok(Some(self.command(step)))
    }

    /// The next former group that readers of some tenants no longer need to query.
    pub fn next_forgotten(&self) -> Option<ClusterCommand> {
        self.map.groups_with_samples().find_map(|group| {
            let reports = self.reports_of(group).ok()?;
            let is_vacated = |tenant: &&TenantId| {
                self.map.homes().get(tenant).is_some_and(|home| home.former.contains(&group.id()))
                    && reports.iter().all(|report| report.vacated.contains(*tenant))
            };
            let tenants = Vec::from_iter(reports.first()?.vacated.iter().filter(is_vacated).cloned());
            let closed_before = reports.iter().map(|report| report.closed_before).max()?;
            (!tenants.is_empty()).then(|| self.command(HomeStep::Forget { group: group.id(), tenants, closed_before }))
        })
    }

    /// Whether no member of the group accepts samples by earlier homes. Only then may its drain end.
    pub fn is_known_to(&self, group: &Group) -> bool {
        self.map.homes().version == MapVersion::default() || self.reports_of(group).is_ok()
    }

    fn command(&self, step: HomeStep) -> ClusterCommand {
        ClusterCommand::ChangeHomes { seen: self.map.homes().version, step }
    }

    /// The reports of all members about the current homes.
    fn reports_of(&self, group: &Group) -> Result<Vec<HomesReport>, HomesBlocked> {
        let reports = group.newest().members.iter().map(|member| {
            let report = (self.report)(&member.replica).filter(|report| report.version == self.map.homes().version);
            let counts = member.filled && is_up(self.map, &member.replica);
            report.filter(|_| counts).ok_or_else(|| HomesBlocked::Member(member.replica.clone()))
        });
        reports.collect()
    }

    /// The tenants that need other groups, as many as fit into a command.
    fn changes(&self) -> Result<Vec<(TenantId, Vec<GroupId>)>, HomesBlocked> {
        let homes = self.map.homes();
        let tenants =
            BTreeSet::from_iter(homes.by_tenant.keys().chain(self.sizes.into_iter().flat_map(BTreeMap::keys)));
        let mut loads = Loads::new(self, tenants.len());
        let mut free_bytes = Homes::BYTES_MAX - homes.bytes();
        let mut command_bytes = 0;
        let mut is_full = false;
        let mut changes = Vec::new();
        for tenant in tenants {
            let home = homes.get(tenant);
            let current = home.map_or(&[][..], Home::newest);
            let size = self.sizes.map_or(current.len(), |sizes| sizes.get(tenant).copied().unwrap_or(0));
            let size = if size > loads.by_group.len() { 0 } else { size };
            let stays = size == current.len() && current.iter().all(|group| loads.by_group.contains_key(group));
            if stays || home.is_some_and(|home| home.next.is_some()) {
                continue;
            }
            let bytes = entry_bytes(tenant, size);
            let added_bytes = bytes.saturating_sub(home.map_or(0, |home| entry_bytes(tenant, home.width())));
            if added_bytes > free_bytes {
                is_full = true;
                continue;
            }
            free_bytes -= added_bytes;
            command_bytes += bytes;
            if command_bytes > COMMAND_BYTES_MAX {
                break;
            }
            changes.push((tenant.clone(), loads.choose(current, size)));
        }
        if is_full && changes.is_empty() { Err(HomesBlocked::Full) } else { Ok(changes) }
    }
}

/// Utilisation of the groups that can take homes. Each home adds the load of an average tenant, because its series may
/// not have arrived yet.
struct Loads {
    by_group: BTreeMap<GroupId, f64>,
    per_tenant: f64,
}

impl Loads {
    fn new(planner: &HomePlanner<'_>, tenant_count: usize) -> Loads {
        let map = planner.map;
        let owners = BTreeSet::from_iter(map.owners().filter(|group| !map.drains.contains_key(group)));
        let groups = owners.into_iter().filter_map(|group| map.group(group));
        let by_group = BTreeMap::from_iter(groups.map(|group| (group.id(), (planner.load)(group))));
        let per_tenant = (by_group.values().sum::<f64>() / tenant_count.max(1) as f64).max(TENANT_LOAD_MIN);
        let mut loads = Loads { by_group, per_tenant };
        for (_, home) in map.homes().iter() {
            loads.add(home.next.as_ref().unwrap_or(&home.groups), per_tenant);
        }
        loads
    }

    fn add(&mut self, groups: &[GroupId], load: f64) {
        for group in groups {
            self.by_group.entry(*group).and_modify(|sum| *sum += load / groups.len() as f64);
        }
    }

    /// A home of `size` groups. A current group stays if a new run of partitions begins where its own does. The emptiest
    /// groups get the other runs.
    fn choose(&mut self, current: &[GroupId], size: usize) -> Vec<GroupId> {
        self.add(current, -self.per_tenant);
        let kept = Vec::from_iter((0..size).map(|run| {
            let start = run * current.len();
            current.get(start / size).filter(|group| start.is_multiple_of(size) && self.by_group.contains_key(group))
        }));
        let mut others = Vec::from_iter(self.by_group.keys().filter(|group| !kept.contains(&Some(*group))));
        others.sort_by(|a, b| self.by_group[*a].total_cmp(&self.by_group[*b]));
        let mut others = others.into_iter();
        let groups = Vec::from_iter(kept.into_iter().filter_map(|kept| kept.or_else(|| others.next())).copied());
        self.add(&groups, self.per_tenant);
        groups
    }
}
