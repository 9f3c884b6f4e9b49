//! `route_by` and `route_values`: which tenant gets the series of a shared sender, and the rules of a namespace.

use std::collections::{BTreeSet, HashMap};

use model::{Matcher, TenantId};

use super::{PairLabels, TenantsFile};

#[derive(Clone, Debug, Default)]
pub struct Routing {
    /// The tenants that have `route_values`.
    pub(super) teams: Vec<TenantId>,
    /// The index in `teams` for each value.
    pub(super) by_value: HashMap<Box<[u8]>, usize>,
    /// The tenants that have a token with `route_by`.
    pub(super) routers: BTreeSet<TenantId>,
    /// The `route_by` of all tokens.
    pub(super) labels: BTreeSet<String>,
    /// `route_rule_objects`
    pub(super) has_rule_objects: bool,
}

impl Routing {
    /// The tenants that have `route_values`.
    pub fn teams(&self) -> &[TenantId] {
        &self.teams
    }

    /// The index in [`Routing::teams`] of the tenant that lists this value.
    #[inline]
    pub fn team_index(&self, value: &[u8]) -> Option<usize> {
        self.by_value.get(value).copied()
    }

    /// A selector for each label and value by which series are routed to `team`.
    pub fn route_selectors(&self, team: &TenantId) -> Vec<Vec<Matcher>> {
        let values = self.by_value.iter().filter(|(_, index)| self.teams[**index] == *team);
        let values = values.map(|(value, _)| String::from_utf8_lossy(value));
        values.flat_map(|value| self.labels.iter().map(move |label| vec![Matcher::equal(label, &value)])).collect()
    }
}

impl TenantsFile {
    pub fn has_routing(&self) -> bool {
        self.enabled && !self.routing.routers.is_empty()
    }

    /// The other tenants whose senders may write to `team`.
    pub fn routers_of<'a>(&'a self, team: &'a TenantId) -> impl Iterator<Item = &'a TenantId> {
        let is_routed = self.has_routing() && self.routing.teams.contains(team);
        self.routing.routers.iter().filter(move |router| is_routed && *router != team)
    }

    /// The settings of all HA pairs whose samples a tenant gets: its own, and those of its routers.
    pub fn pairs_of<'a>(&'a self, tenant: &'a TenantId) -> impl Iterator<Item = &'a PairLabels> {
        let senders = [tenant].into_iter().chain(self.routers_of(tenant));
        senders.filter_map(|sender| self.tenants.get(sender)?.ha_pairs.as_ref())
    }

    /// The tenant of the `PrometheusRule` objects in a namespace, although it may not run yet.
    pub fn rule_object_owner(&self, namespace: &str) -> TenantId {
        let is_on = self.routing.has_rule_objects && self.is_enabled_or_paused();
        let index = self.routing.team_index(namespace.as_bytes()).filter(|_| is_on);
        index.map_or_else(TenantId::anonymous, |index| self.routing.teams[index].clone())
    }
}
