//! Rule groups that users have created over the API. Rulers have them beside the cluster map, and evaluate them beside
//! the groups of rule files.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::TenantId;

use crate::codec::{DecodeError, Decoder, Encoder};
use crate::map_codec::get_named_tenant;
use crate::tenant_share::is_within_share;
use crate::{COMMAND_BYTES_MAX, CommandRejection, Feature, Features, RuleGroups};

/// A namespace, and the name of a group in it.
type Key = (Arc<str>, Arc<str>);

/// The definitions of one tenant.
type Groups = BTreeMap<Key, Arc<str>>;

/// A group that a user creates or replaces.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewRuleGroup {
    pub tenant: TenantId,
    pub namespace: String,
    pub name: String,
    /// The group's definition as YAML.
    pub definition: String,
    /// `max_rule_groups` of the tenant. It is part of the command, so that concurrent requests cannot exceed it. With
    /// [`Feature::MoreRules`], the tenant gets this part of all groups and bytes, however little stays free.
    pub groups_max: Option<u64>,
}

impl NewRuleGroup {
    /// Adapts the group for a cluster with these features that gets a copy of all groups. The groups were within the
    /// shares of their tenants, but may exceed them when created in another order. So the share is unlimited.
    #[must_use]
    pub fn restored(self, features: Features) -> NewRuleGroup {
        NewRuleGroup { groups_max: features.contains(Feature::Tenants).then_some(u64::MAX), ..self }
    }

    /// Whether binaries without tenants cannot read the command.
    pub(crate) fn needs_tenants(&self) -> bool {
        !self.tenant.is_anonymous() || self.groups_max.is_some()
    }
}

/// All rule groups that users have created. Each change is published as a clone, so clones share all texts.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct StoredRules {
    /// The index of the command that last changed a group.
    version: u64,
    /// Only tenants that have groups.
    tenants: BTreeMap<TenantId, Groups>,
}

impl StoredRules {
    pub const GROUPS_MAX: usize = 6000;
    /// Maximum length of a namespace and of a name.
    pub const NAME_BYTES_MAX: usize = 1000;
    /// Maximum size of a definition, so that it fits into a command.
    pub const GROUP_BYTES_MAX: usize = 60_000;
    /// Maximum total size of all definitions, so that a snapshot can be sent to other rulers.
    pub const BYTES_MAX: usize = 20 << 20;
    /// The limits of groups and of bytes until [`Feature::MoreRules`] is enabled.
    const EARLIER_LIMITS: (usize, usize) = (2000, 8 << 20);

    /// A version that changes whenever a group changes.
    pub fn version(&self) -> u64 {
        self.version
    }

    /// Whether [`Feature::MoreRules`] is needed: half of an earlier limit is used. Tenant shares reject groups from
    /// three quarters on.
    pub fn needs_more_capacity(&self) -> bool {
        let (groups_max, bytes_max) = StoredRules::EARLIER_LIMITS;
        let lengths = self.tenants.values().flat_map(Groups::values).map(|definition| definition.len());
        self.tenants.values().map(Groups::len).sum::<usize>() > groups_max / 2 || lengths.sum::<usize>() > bytes_max / 2
    }

    /// The tenants that have groups, in ascending order.
    pub fn tenants(&self) -> impl Iterator<Item = &TenantId> {
        self.tenants.keys()
    }

    /// The groups of a tenant by namespace and name: each with its definition, which is YAML.
    pub fn groups(&self, tenant: &TenantId) -> impl Iterator<Item = (&str, &str, &str)> + use<'_> {
        let groups = self.tenants.get(tenant).into_iter().flatten();
        groups.map(|((namespace, name), definition)| (&**namespace, &**name, &**definition))
    }

    /// The groups of all tenants, as commands would create them.
    pub fn all(&self) -> impl Iterator<Item = NewRuleGroup> {
        self.tenants().flat_map(|tenant| {
            self.groups(tenant).map(|(namespace, name, definition)| NewRuleGroup {
                tenant: tenant.clone(),
                namespace: namespace.to_owned(),
                name: name.to_owned(),
                definition: definition.to_owned(),
                groups_max: None,
            })
        })
    }

    /// The definition of a group.
    pub fn group(&self, tenant: &TenantId, namespace: &str, name: &str) -> Option<&str> {
        self.tenants.get(tenant)?.get(&(namespace.into(), name.into())).map(|definition| &**definition)
    }

    /// Creates or replaces a group. `index` is the command's index in the Raft log.
    pub(crate) fn set(&mut self, index: u64, group: &NewRuleGroup, features: Features) -> Result<(), CommandRejection> {
        let NewRuleGroup { tenant, namespace, name, definition, groups_max } = group;
        let old = self.group(tenant, namespace, name);
        let own = self.tenants.get(tenant);
        if old == Some(definition) {
            return Ok(());
        }
        let has_more = features.contains(Feature::MoreRules);
        let (all_groups_max, all_bytes_max) =
            if has_more { (StoredRules::GROUPS_MAX, StoredRules::BYTES_MAX) } else { StoredRules::EARLIER_LIMITS };
        let granted_groups = groups_max.filter(|_| has_more).unwrap_or(0);
        let check = |what, own: usize, total: usize, max: usize| {
            if total > max {
                return Err(CommandRejection::Limit { what, max });
            }
            let is_granted = own as u64 <= granted_groups.saturating_mul(max as u64) / all_groups_max as u64;
            let is_allowed = !features.contains(Feature::Tenants) || is_granted || is_within_share(own, total, max);
            if is_allowed { Ok(()) } else { Err(CommandRejection::TenantShare { what }) }
        };
        if old.is_none() {
            let own = own.map_or(0, Groups::len);
            let total = self.tenants.values().map(Groups::len).sum::<usize>();
            if let Some(max) = groups_max.filter(|max| own as u64 >= *max) {
                return Err(CommandRejection::TenantRuleGroups { max });
            }
            check("stored rule groups", own + 1, total + 1, all_groups_max)?;
        }
        let growth = definition.len().saturating_sub(old.map_or(0, str::len));
        if growth > 0 {
            let bytes = |groups: &Groups| groups.values().map(|definition| definition.len()).sum::<usize>();
            let own = own.map_or(0, bytes);
            let total = self.tenants.values().map(bytes).sum::<usize>();
            check("bytes of stored rule groups", own + growth, total + growth, all_bytes_max)?;
        }
        let key = (namespace.as_str().into(), name.as_str().into());
        self.tenants.entry(tenant.clone()).or_default().insert(key, definition.as_str().into());
        self.version = index;
        Ok(())
    }

    /// Deletes a group, or all groups of a namespace.
    pub(crate) fn delete(&mut self, index: u64, tenant: &TenantId, namespace: &str, name: Option<&str>) {
        let Some(groups) = self.tenants.get_mut(tenant) else { return };
        let count = groups.len();
        groups.retain(|(of, own), _| **of != *namespace || name.is_some_and(|name| *name != **own));
        if groups.len() != count {
            self.version = index;
        }
        if groups.is_empty() {
            self.tenants.remove(tenant);
        }
    }

    pub(crate) fn has_named_tenants(&self) -> bool {
        self.tenants().any(|tenant| !tenant.is_anonymous())
    }

    /// Encodes the groups of the default tenant.
    pub(crate) fn encode(&self, e: &mut Encoder) {
        e.u64(self.version);
        put_groups(e, self.tenants.get(&TenantId::anonymous()).unwrap_or(&Groups::new()));
    }

    pub(crate) fn decode(d: &mut Decoder<'_>) -> Result<StoredRules, DecodeError> {
        let version = d.u64()?;
        let groups = get_groups(d)?;
        let tenants = (!groups.is_empty()).then(|| (TenantId::anonymous(), groups));
        Ok(StoredRules { version, tenants: tenants.into_iter().collect() })
    }

    /// Encodes the groups of all other tenants.
    pub(crate) fn encode_tenants(&self, e: &mut Encoder) {
        let named = || self.tenants.iter().filter(|(tenant, _)| !tenant.is_anonymous());
        e.count(named().count());
        for (tenant, groups) in named() {
            e.text(tenant.as_str());
            put_groups(e, groups);
        }
    }

    pub(crate) fn decode_tenants(&mut self, d: &mut Decoder<'_>) -> Result<(), DecodeError> {
        let mut last = None;
        for _ in 0..d.count(7)? {
            let tenant = get_named_tenant(d)?;
            let groups = get_groups(d)?;
            if groups.is_empty() || last.replace(tenant.clone()).is_some_and(|last| last >= tenant) {
                return Err(DecodeError::Rule { rule: "tenants have stored rule groups, and are in ascending order" });
            }
            self.tenants.insert(tenant, groups);
        }
        Ok(())
    }
}

fn put_groups(e: &mut Encoder, groups: &Groups) {
    e.count(groups.len());
    for ((namespace, name), definition) in groups {
        e.text(namespace);
        e.text(name);
        e.text(definition);
    }
}

fn get_groups(d: &mut Decoder<'_>) -> Result<Groups, DecodeError> {
    let mut groups = Groups::new();
    for _ in 0..d.count(6)? {
        let key: Key = (get_name(d)?.into(), get_name(d)?.into());
        if groups.last_key_value().is_some_and(|(last, _)| *last >= key) {
            return Err(DecodeError::Rule { rule: "stored rule groups are in ascending order" });
        }
        groups.insert(key, get_definition(d)?.into());
    }
    Ok(groups)
}

/// A command has a tenant, a namespace, a name and a definition, each after its length.
const _: () = assert!(
    TenantId::BYTES_MAX + 2 * StoredRules::NAME_BYTES_MAX + StoredRules::GROUP_BYTES_MAX + 64 < COMMAND_BYTES_MAX
);

/// Rulers also evaluate the groups of files.
const _: () = assert!(StoredRules::GROUPS_MAX < RuleGroups::GROUPS_MAX);

/// Reads a namespace or the name of a group.
pub(crate) fn get_name(d: &mut Decoder<'_>) -> Result<String, DecodeError> {
    get_text(d, "name of a rule group", StoredRules::NAME_BYTES_MAX)
}

pub(crate) fn get_definition(d: &mut Decoder<'_>) -> Result<String, DecodeError> {
    get_text(d, "definition of a rule group", StoredRules::GROUP_BYTES_MAX)
}

fn get_text(d: &mut Decoder<'_>, field: &'static str, bytes_max: usize) -> Result<String, DecodeError> {
    let text = d.text(field)?;
    if text.is_empty() || text.len() > bytes_max { Err(DecodeError::Text { field }) } else { Ok(text.to_owned()) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn group(tenant: &str, namespace: &str, name: &str, definition: &str) -> NewRuleGroup {
        let [namespace, name, definition] = [namespace, name, definition].map(str::to_owned);
        NewRuleGroup { tenant: TenantId::new(tenant).unwrap(), namespace, name, definition, groups_max: None }
    }

    #[test]
    fn tenants_have_their_own_groups_and_a_limit() {
        let mut rules = StoredRules::default();
        let [a, b] = ["a", "b"].map(|name| TenantId::new(name).unwrap());
        let of_a = |name, definition| NewRuleGroup { groups_max: Some(1), ..group("a", "n", name, definition) };
        rules.set(1, &group("b", "n", "x", "of b"), Features::ALL).unwrap();
        rules.set(2, &of_a("x", "first"), Features::ALL).unwrap();
        rules.set(3, &of_a("x", "of a"), Features::ALL).unwrap();
        assert_eq!(rules.set(4, &of_a("y", "more"), Features::ALL), Err(CommandRejection::TenantRuleGroups { max: 1 }));
        assert_eq!((rules.group(&a, "n", "x"), rules.group(&b, "n", "x")), (Some("of a"), Some("of b")));
        rules.delete(5, &a, "n", None);
        assert_eq!(Vec::from_iter(rules.tenants()), [&b]);
    }

    /// How many groups of this length three tenants can store, one after the other.
    fn fill(features: Features, bytes: usize, groups_max: Option<u64>) -> [usize; 3] {
        let definition = "d".repeat(bytes);
        let mut rules = StoredRules::default();
        ["a", "anonymous", "c"].map(|tenant| {
            let new = |n: usize| NewRuleGroup { groups_max, ..group(tenant, "n", &n.to_string(), &definition) };
            (0..=StoredRules::GROUPS_MAX).take_while(|n| rules.set(1, &new(*n), features).is_ok()).count()
        })
    }

    #[test]
    fn a_tenant_leaves_room_for_the_stored_groups_of_others() {
        assert_eq!(fill(Features::ALL, 1, None), [4500, 1125, 281]);
        assert_eq!(fill(Features::ALL, 60_000, None), [262, 65, 16]);
    }

    #[test]
    fn the_limit_of_a_tenant_sets_its_share_of_groups_and_bytes() {
        assert_eq!(fill(Features::ALL, 1, Some(2900)), [2900, 2900, 200]);
        assert_eq!(fill(Features::ALL, 60_000, Some(5400)), [314, 35, 0]);
        assert_eq!(fill(Features::ALL, 60_000, Some(u64::MAX)), [349, 0, 0]);
    }

    #[test]
    fn without_the_feature_groups_are_rejected_as_by_released_rulers() {
        let features = Features::default().with(Feature::Tenants);
        assert_eq!(fill(features, 1, Some(2900)), [1500, 375, 93]);
        assert_eq!(fill(features, 60_000, Some(2900)), [104, 26, 7]);
    }

    #[test]
    fn groups_are_replaced_deleted_and_limited() {
        let mut rules = StoredRules::default();
        let tenant = &TenantId::anonymous();
        let features = Features::default().with(Feature::MoreRules);
        for (index, namespace, name) in [(1, "a", "x"), (2, "a", "y"), (3, "b", "x")] {
            rules.set(index, &group("anonymous", namespace, name, "first"), features).unwrap();
        }
        rules.set(4, &group("anonymous", "a", "x", "first"), features).unwrap();
        assert_eq!(rules.version(), 3, "nothing has changed");
        rules.set(5, &group("anonymous", "a", "x", "second"), features).unwrap();
        assert_eq!(
            (rules.version(), rules.group(tenant, "a", "x"), rules.group(tenant, "a", "z")),
            (5, Some("second"), None)
        );
        rules.delete(6, tenant, "a", Some("y"));
        rules.delete(7, tenant, "c", None);
        assert_eq!((rules.version(), rules.groups(tenant).count()), (6, 2));
        rules.delete(8, tenant, "a", None);
        assert_eq!(rules.groups(tenant).collect::<Vec<_>>(), [("b", "x", "first")]);

        let long = "l".repeat(StoredRules::GROUP_BYTES_MAX);
        let full = (0..)
            .find(|n| rules.set(9, &group("anonymous", "many", &n.to_string(), &long), features).is_err())
            .unwrap();
        assert_eq!(full, (StoredRules::BYTES_MAX - 5) / StoredRules::GROUP_BYTES_MAX);
        rules.set(9, &group("anonymous", "many", "0", &long[1..]), features).unwrap();
        rules.delete(9, tenant, "many", None);
        let full =
            (0..).find(|n| rules.set(9, &group("anonymous", "many", &n.to_string(), "s"), features).is_err()).unwrap();
        assert_eq!(full + 1, StoredRules::GROUPS_MAX);
    }
}
