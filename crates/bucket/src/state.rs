//! The state of a cluster that the blocks do not have. With it, the bucket alone restores the cluster.

use cluster::{Deletion, NewRuleGroup};
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use object_store::path::Path as Key;
use serde::{Deserialize, Serialize};

use crate::{Bucket, Error};

/// The file `closed/<cluster>/state.json`. Times are in milliseconds since 1970.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct ClusterState {
    pub cluster: String,
    /// When the cluster first wrote this file.
    pub since: i64,
    /// When the cluster last wrote the file, or last confirmed it: see [`Bucket::confirm_state`].
    pub written: i64,
    /// The time in the file, if `written` is that of a confirmation.
    #[serde(skip)]
    pub changed: Option<i64>,
    /// The groups of ingesters that take samples.
    pub groups: Vec<u32>,
    /// Start and end of the time ranges in which the cluster has lost samples.
    pub holes: Vec<(i64, i64)>,
    pub deletions: Vec<StoredDeletion>,
    pub rule_groups: Vec<StoredRuleGroup>,
    /// Versions that the control plane had at least committed. Zero if an earlier version of Narthex wrote the file.
    pub versions: StateVersions,
    /// Whether the feature `compact-formats` is enabled, so that the cluster may adopt blocks that need it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub compact_formats: bool,
}

/// The versions of the cluster map and of the stored rule groups.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StateVersions {
    pub map: u64,
    pub rules: u64,
}

impl StateVersions {
    /// Rulers that have restored the map count the versions of rule groups anew. The upper half of the map's version
    /// counts such restorations: see [`cluster::ClusterMap::ahead_of_later_versions`].
    pub fn has_older_rules_than(self, other: StateVersions) -> bool {
        (self.map >> 32, self.rules) < (other.map >> 32, other.rules)
    }
}

impl ClusterState {
    /// Time between writes.
    pub const INTERVAL: DurationMs = DurationMs::mins(1);
    /// A cluster counts as running for this long after a write.
    pub const FRESH_FOR: DurationMs = DurationMs::mins(3);

    pub fn is_fresh(&self, now: TimestampMs) -> bool {
        now < TimestampMs(self.written) + ClusterState::FRESH_FOR
    }
}

/// A [`Deletion`] in the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredDeletion {
    /// 16 hexadecimal digits, as in `meta.json`.
    pub id: String,
    pub tenant: String,
    pub selector: String,
    pub mint: i64,
    pub maxt: i64,
    pub requested: Option<i64>,
}

impl StoredDeletion {
    pub fn new(deletion: &Deletion) -> StoredDeletion {
        StoredDeletion {
            id: format!("{:016x}", deletion.id),
            tenant: deletion.tenant.to_string(),
            selector: deletion.selector.clone(),
            mint: deletion.range.mint.0,
            maxt: deletion.range.maxt.0,
            requested: deletion.requested.map(|requested| requested.0),
        }
    }

    /// `None` if no cluster can have written it.
    pub fn deletion(&self) -> Option<Deletion> {
        let range = TimeRange { mint: TimestampMs(self.mint), maxt: TimestampMs(self.maxt) };
        let id = u64::from_str_radix(&self.id, 16).ok()?;
        let tenant = TenantId::new(&self.tenant)?;
        let requested = self.requested.map(TimestampMs);
        let is_valid = self.mint < self.maxt && self.selector.len() <= Deletion::SELECTOR_BYTES_MAX;
        is_valid.then(|| Deletion { id, tenant, selector: self.selector.clone(), range, requested })
    }
}

/// A rule group of the API in the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredRuleGroup {
    pub tenant: String,
    pub namespace: String,
    pub name: String,
    /// The rule group as YAML.
    pub definition: String,
}

impl StoredRuleGroup {
    pub fn new(group: NewRuleGroup) -> StoredRuleGroup {
        let NewRuleGroup { tenant, namespace, name, definition, .. } = group;
        StoredRuleGroup { tenant: tenant.to_string(), namespace, name, definition }
    }

    /// `None` if no cluster can have written it.
    pub fn group(&self) -> Option<NewRuleGroup> {
        let StoredRuleGroup { tenant, namespace, name, definition } = self.clone();
        let is_name = |name: &str| (1..=cluster::StoredRules::NAME_BYTES_MAX).contains(&name.len());
        let is_valid =
            is_name(&namespace) && is_name(&name) && definition.len() <= cluster::StoredRules::GROUP_BYTES_MAX;
        let tenant = TenantId::new(&tenant).filter(|_| is_valid)?;
        Some(NewRuleGroup { tenant, namespace, name, definition, groups_max: None })
    }
}

/// The file `closed/<cluster>/alive.json`.
#[derive(Serialize, Deserialize)]
struct Confirmation {
    /// [`ClusterState::written`] of the file that it confirms.
    state_written: i64,
    time: i64,
}

fn confirmation_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/alive.json"))
}

fn state_key(cluster: &str) -> Key {
    Key::from(format!("closed/{cluster}/state.json"))
}

impl Bucket {
    /// `None` if the cluster has not written one.
    pub async fn state(&self, cluster: &str) -> Result<Option<ClusterState>, Error> {
        let Some(mut state) = self.stored_state(cluster).await? else { return Ok(None) };
        let confirmation: Option<Confirmation> = match self.read_json(&confirmation_key(cluster)).await {
            Err(Error::Json { .. }) => None,
            read => read?,
        };
        if let Some(confirmation) = confirmation.filter(|confirmation| confirmation.state_written == state.written) {
            (state.changed, state.written) = (Some(state.written), confirmation.time);
        }
        Ok(Some(state))
    }

    /// Like [`Bucket::state`], but ignores the confirmation.
    pub async fn stored_state(&self, cluster: &str) -> Result<Option<ClusterState>, Error> {
        self.read_json(&state_key(cluster)).await
    }

    /// Confirms that `stored` is current at `now`, without writing it again: it can have megabytes, and a bucket may
    /// keep each version.
    pub async fn confirm_state(&self, stored: &ClusterState, now: TimestampMs) -> Result<(), Error> {
        let confirmation = Confirmation { state_written: stored.written, time: now.0 };
        self.write_json(&confirmation_key(&stored.cluster), &confirmation).await
    }

    pub async fn set_state(&self, state: &ClusterState) -> Result<(), Error> {
        self.write_json(&state_key(&state.cluster), state).await
    }
}
