//! Homes: tenants that use only some groups. `docs/internals/tenants.md` explains why the steps of a change lose nothing.

mod codec;
mod plan;
#[cfg(test)]
mod tests;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use model::{PartitionId, TenantId, TimestampMs};

use crate::{ClusterMap, CommandRejection, Group, GroupId, MapVersion, Ownership};
pub use plan::{HomePlanner, HomesBlocked, HomesReport};

/// The groups of a tenant. An empty list stands for all groups, as for a tenant without a home.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Home {
    /// Each owns an equal run of the tenant's partitions, in this order.
    pub groups: Vec<GroupId>,
    /// The groups after the change that is under way.
    pub next: Option<Vec<GroupId>>,
    /// When the last change began. `None` while it is only announced.
    pub since: Option<TimestampMs>,
    /// Groups that take no more samples of the tenant, but may have some that are not in blocks.
    pub former: BTreeSet<GroupId>,
}

/// The part of the map that belongs to [`crate::Feature::Homes`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Homes {
    by_tenant: BTreeMap<TenantId, Home>,
    version: MapVersion,
    widened: MapVersion,
    listed_before: Option<TimestampMs>,
}

/// The steps of a change, in their order.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum HomeStep {
    /// Readers also query the announced groups.
    Announce(Vec<(TenantId, Vec<GroupId>)>),
    /// The announced groups own the samples from this timestamp on.
    Begin(TimestampMs),
    /// The announced groups own late samples, too.
    Settle,
    /// Readers no longer query a former group. Its blocks end at `closed_before` or earlier.
    Forget { group: GroupId, tenants: Vec<TenantId>, closed_before: TimestampMs },
}

impl Home {
    /// The groups that own the newest samples.
    pub fn newest(&self) -> &[GroupId] {
        self.next.as_ref().filter(|_| self.since.is_some()).unwrap_or(&self.groups)
    }

    /// Whether the entry names the group.
    pub fn involves(&self, group: GroupId) -> bool {
        self.named().any(|named| named == group)
    }

    /// Whether writes may go to the group, now or after the change.
    pub fn writes_to(&self, group: GroupId) -> bool {
        self.next.iter().chain([&self.groups]).any(|groups| groups.is_empty() || groups.contains(&group))
    }

    fn named(&self) -> impl Iterator<Item = GroupId> {
        self.groups.iter().chain(self.next.iter().flatten()).chain(&self.former).copied()
    }

    fn width(&self) -> usize {
        self.groups.len().max(self.next.as_ref().map_or(0, Vec::len))
    }
}

/// Maximum size of an entry, even while it changes to as many other groups. So a drain needs no further space.
fn entry_bytes(tenant: &TenantId, width: usize) -> usize {
    tenant.as_str().len() + 52 + 2 * width
}

impl Homes {
    /// Maximum size of all homes. It is limited because every node gets the whole map after each change.
    pub const BYTES_MAX: usize = 256 << 10;

    pub fn get(&self, tenant: &TenantId) -> Option<&Home> {
        self.by_tenant.get(tenant)
    }

    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&TenantId, &Home)> {
        self.by_tenant.iter()
    }

    /// The version of the map at the last step other than [`HomeStep::Forget`]. Zero if there never was a home.
    pub fn version(&self) -> MapVersion {
        self.version
    }

    /// The map version of the last announced change to an existing home. A reader with an older map may omit a group
    /// that has samples of a tenant with a home.
    pub fn widened(&self) -> MapVersion {
        self.widened
    }

    /// The time before which samples of the tenant may be in blocks of groups that its readers do not query.
    pub fn listed_before(&self, tenant: &TenantId) -> Option<TimestampMs> {
        self.get(tenant).and(self.listed_before)
    }

    /// Whether a group may have samples of the tenant that are not in listed blocks. Readers query these groups.
    pub fn may_hold(&self, tenant: &TenantId, group: GroupId) -> bool {
        self.get(tenant).is_none_or(|home| home.writes_to(group) || home.former.contains(&group))
    }

    /// Whether some entry names the group.
    pub fn involve(&self, group: GroupId) -> bool {
        self.by_tenant.values().any(|home| home.involves(group))
    }

    /// The homes whose change is under way.
    pub fn changing(&self) -> impl Iterator<Item = &Home> {
        self.by_tenant.values().filter(|home| home.next.is_some())
    }

    fn bytes(&self) -> usize {
        self.iter().map(|(tenant, home)| entry_bytes(tenant, home.width())).sum()
    }

    /// The homes of `map` after a step that gives it this version.
    pub(crate) fn after(map: &ClusterMap, step: &HomeStep, version: MapVersion) -> Result<Homes, CommandRejection> {
        let mut homes = Homes { version, ..Homes::clone(map.homes()) };
        match step {
            HomeStep::Announce(changes) => {
                for (tenant, groups) in changes {
                    let home = homes.by_tenant.entry(tenant.clone()).or_default();
                    if home.next.replace(groups.clone()).is_some() {
                        return Err(CommandRejection::Homes("a home has one change at a time"));
                    }
                    home.since = None;
                    if !home.groups.is_empty() {
                        homes.widened = version;
                    }
                }
            }
            HomeStep::Begin(since) => {
                for home in homes.by_tenant.values_mut() {
                    home.since.get_or_insert(*since);
                }
            }
            HomeStep::Settle => {
                let all = Vec::from_iter(map.groups_with_samples().map(Group::id));
                for home in homes.by_tenant.values_mut().filter(|home| home.since.is_some()) {
                    let Some(next) = home.next.take() else { continue };
                    home.former.extend(if home.groups.is_empty() { &all } else { &home.groups });
                    home.former.retain(|group| !next.contains(group));
                    home.groups = next;
                }
                homes.by_tenant.retain(|_, home| !home.groups.is_empty() || home.next.is_some());
            }
            HomeStep::Forget { group, tenants, closed_before } => {
                for tenant in tenants {
                    if let Some(home) = homes.by_tenant.get_mut(tenant) {
                        home.former.remove(group);
                    }
                }
                homes.listed_before = homes.listed_before.max(Some(*closed_before));
                // The reports of the other groups stay valid.
                homes.version = map.homes().version;
            }
        }
        homes.check(map).map_err(CommandRejection::Homes)?;
        Ok(homes)
    }

    /// Checks the invariants. `Err` names the one that is broken.
    pub(crate) fn check(&self, map: &ClusterMap) -> Result<(), &'static str> {
        let owners = BTreeSet::from_iter(map.groups_with_samples().map(Group::id));
        if !self.by_tenant.values().flat_map(Home::named).all(|group| owners.contains(&group)) {
            return Err("the groups of a home own or owned partitions");
        }
        if self.by_tenant.keys().any(TenantId::is_anonymous) {
            return Err("the default tenant has no home");
        }
        if self.bytes() > Homes::BYTES_MAX {
            return Err("homes take at most 256 KiB");
        }
        Ok(())
    }
}

impl ClusterMap {
    /// Like [`ClusterMap::ownership`], for a tenant with this home or without one.
    pub fn ownership_in(&self, home: Option<&Home>, partition: PartitionId) -> Cow<'_, [Ownership]> {
        let usual = self.ownership(partition);
        let Some(home) = home.filter(|_| !usual.is_empty()) else { return Cow::Borrowed(usual) };
        let among = |groups: &[GroupId]| match groups.get(partition.0 as usize * groups.len() / self.placement.len()) {
            Some(group) => vec![Ownership { since: TimestampMs::MIN, group: *group }],
            None => usual.to_vec(),
        };
        let mut owners = among(&home.groups);
        if let (Some(next), Some(since)) = (&home.next, home.since) {
            let later = among(next);
            let first = later.partition_point(|owner| owner.since <= since) - 1;
            owners.retain(|owner| owner.since < since);
            owners.extend(later[first..].iter().map(|owner| Ownership { since: owner.since.max(since), ..*owner }));
            owners.dedup_by_key(|owner| owner.group);
        }
        Cow::Owned(owners)
    }
}

/// One line for logs.
impl fmt::Display for HomeStep {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            HomeStep::Announce(changes) => write!(f, "the groups of {} tenants will change", changes.len()),
            HomeStep::Begin(since) => write!(f, "tenants' groups change from {since} on"),
            HomeStep::Settle => f.write_str("tenants' groups have changed"),
            HomeStep::Forget { group, tenants, .. } => {
                write!(f, "group {group} holds no more samples of {} tenants", tenants.len())
            }
        }
    }
}
