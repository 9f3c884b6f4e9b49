//! `allowed_source_tenants`: which tenants the rule groups of another tenant may read.

use model::TenantId;

use super::TenantsFile;

/// Why a group must not read its `source_tenants`. The texts do not reveal whether a tenant exists.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum GrantError {
    #[error("source_tenants needs multi-tenancy, which is not enabled")]
    TenantsOff,
    #[error("source tenant {name} is not in allowed_source_tenants of tenant {owner} in the tenants file")]
    Missing { owner: String, name: TenantId },
    #[error("source_tenants needs the cluster feature federated-rules, which is enabled once all nodes support it")]
    Waiting,
}

impl TenantsFile {
    pub fn has_grants(&self) -> bool {
        self.enabled && self.tenants.values().any(|tenant| !tenant.allowed_source_tenants.is_empty())
    }

    /// The stored name of each of a group's `source_tenants`. Fails unless `owner` may read all of them.
    pub fn granted_sources(&self, owner: &TenantId, names: &[TenantId]) -> Result<Vec<TenantId>, GrantError> {
        names.iter().map(|name| self.granted_source(owner, name)).collect()
    }

    /// Whether a request without a tenant's credentials can read what rules have copied from other tenants, unless the
    /// listener requires a password.
    pub fn exposes_source_tenants(&self) -> bool {
        let default_tenant = self.tenants.get(&TenantId::anonymous());
        let reads_others =
            default_tenant.is_some_and(|of| of.allowed_source_tenants.iter().any(|id| !id.is_anonymous()));
        self.enabled && reads_others && !self.require_tenant && self.operator_name.is_none()
    }

    fn granted_source(&self, owner: &TenantId, name: &TenantId) -> Result<TenantId, GrantError> {
        if self.are_grants_waiting {
            return Err(GrantError::Waiting);
        }
        if !self.enabled {
            return Err(GrantError::TenantsOff);
        }
        // An owner needs some grant even to name itself, because only a grant enables the cluster feature.
        let grants = self.tenants.get(owner).map(|of| &of.allowed_source_tenants).filter(|grants| !grants.is_empty());
        let source = grants.and_then(|grants| grants.iter().chain([owner]).find(|id| self.name(id) == name.as_str()));
        source.cloned().ok_or_else(|| GrantError::Missing { owner: self.name(owner).to_owned(), name: name.clone() })
    }
}
