//! The compactor's records of retention: how far each tenant's blocks have expired, and which retention is in force.

use std::collections::BTreeMap;

use model::TenantId;
use object_store::path::Path as Key;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use ulid::Ulid;

use crate::{Bucket, Error};

/// How far the blocks of a cluster have expired. Blocks that end by these times, in milliseconds since 1970, may have
/// been deleted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ExpiryTimes {
    /// The expiry time of the default tenant. Versions without multi-tenancy read only this field.
    before: i64,
    /// The expiry times of the other tenants.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    tenants: BTreeMap<String, i64>,
}

impl Default for ExpiryTimes {
    fn default() -> ExpiryTimes {
        ExpiryTimes { before: i64::MIN, tenants: BTreeMap::new() }
    }
}

impl ExpiryTimes {
    /// Whether a block of the tenant that ends at `maxt` may have been deleted.
    pub fn covers(&self, tenant: &str, maxt: i64) -> bool {
        self.before(tenant).is_some_and(|before| maxt <= before)
    }

    /// The latest end of a block of the tenant that may have been deleted.
    pub fn before(&self, tenant: &str) -> Option<i64> {
        if tenant == TenantId::ANONYMOUS { Some(self.before) } else { self.tenants.get(tenant).copied() }
    }

    /// Notes that a block of the tenant that ends at `maxt` has expired.
    pub fn add(&mut self, tenant: &str, maxt: i64) {
        if self.covers(tenant, maxt) {
            return;
        }
        if tenant == TenantId::ANONYMOUS {
            self.before = maxt;
        } else {
            self.tenants.insert(tenant.to_owned(), maxt);
        }
    }

    pub fn merge(&mut self, other: &ExpiryTimes) {
        self.add(TenantId::ANONYMOUS, other.before);
        other.tenants.iter().for_each(|(tenant, before)| self.add(tenant, *before));
    }
}

/// The retention of each tenant that `--tenants.file` listed when a compactor last looked.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Retentions {
    pub tenants: BTreeMap<String, TenantRetention>,
}

/// Durations are in milliseconds. `None` is the retention of the cluster, and 0 is for ever.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TenantRetention {
    pub in_force_ms: Option<u64>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<PendingRetention>,
}

/// A shorter retention that is not in force yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingRetention {
    pub retention_ms: Option<u64>,
    /// When it takes effect, in milliseconds since 1970.
    pub from: i64,
}

fn expired_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/expired.json"))
}

fn retentions_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/retention.json"))
}

fn removals_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/removals.json"))
}

impl Bucket {
    /// The compactor's note of announced removals. Nothing else reads it, so the compactor defines its contents.
    pub async fn removals<T: DeserializeOwned>(&self, cluster: &str) -> Result<Option<T>, Error> {
        self.read_json(&removals_key(cluster)).await
    }

    pub async fn set_removals(&self, cluster: &str, note: &impl Serialize) -> Result<(), Error> {
        self.write_json(&removals_key(cluster), note).await
    }

    /// Whether a block that ends at `maxt` is gone because it has expired, or all of its samples were deleted.
    pub async fn is_deleted_on_purpose(
        &self,
        cluster: &str,
        tenant: &str,
        ulid: Ulid,
        maxt: i64,
    ) -> Result<bool, Error> {
        if self.has(ulid).await? {
            return Ok(false);
        }
        Ok(self.expired(cluster).await?.covers(tenant, maxt) || self.is_emptied(cluster, ulid).await?)
    }

    pub async fn expired(&self, cluster: &str) -> Result<ExpiryTimes, Error> {
        Ok(self.read_json(&expired_key(cluster)).await?.unwrap_or_default())
    }

    /// Stores the expiry times. Call it before the expired blocks are deleted.
    pub async fn set_expired(&self, cluster: &str, expired: &ExpiryTimes) -> Result<(), Error> {
        self.write_json(&expired_key(cluster), expired).await
    }

    /// `None` if no compactor of the cluster has seen tenants.
    pub async fn retentions(&self, cluster: &str) -> Result<Option<Retentions>, Error> {
        self.read_json(&retentions_key(cluster)).await
    }

    pub async fn set_retentions(&self, cluster: &str, retentions: &Retentions) -> Result<(), Error> {
        self.write_json(&retentions_key(cluster), retentions).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_tenant_expires_by_itself_and_the_default_tenant_as_in_versions_without_tenants() {
        let mut expired: ExpiryTimes = serde_json::from_str(r#"{"before":7}"#).unwrap();
        assert_eq!(serde_json::to_string(&expired).unwrap(), r#"{"before":7}"#);
        expired.add("a", 20);
        expired.add("a", 10);
        let covered = [("anonymous", 7), ("anonymous", 8), ("a", 20), ("a", 21), ("b", 1)];
        assert_eq!(covered.map(|(tenant, maxt)| expired.covers(tenant, maxt)), [true, false, true, false, false]);
        assert_eq!(serde_json::to_string(&expired).unwrap(), r#"{"before":7,"tenants":{"a":20}}"#);
    }
}
