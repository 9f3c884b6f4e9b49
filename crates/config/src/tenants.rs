//! The file of `--tenants.file`: tenants with their tokens, limits, scrape jobs and rule files.

mod blocked_queries;
mod grants;
mod inherited_lists;
mod read;
mod routing;
mod series_retention;
#[cfg(test)]
mod tests;
mod values;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{DurationMs, Labels, LabelsBuilder, TenantId};

use crate::{AlertmanagerConfig, RelabelConfig};
pub use blocked_queries::{BlockedQuery, IncomingQuery};
pub use grants::GrantError;
pub use inherited_lists::OmittedDefaults;
pub use read::{parse_next_tenants, parse_tenants};
pub use routing::Routing;
pub use series_retention::{SelectorError, SelectorParser, SeriesRetention};

/// Names the tenant of a series in a read across tenants, and that of an alert at a shared Alertmanager.
pub const TENANT_LABEL: &str = "__tenant_id__";

/// With `record_usage`, this tenant stores the usage series of all tenants.
pub const USAGE_TENANT: &str = "__usage__";

/// The checked file. The default is that of a process without the flag.
#[derive(Clone, Debug, Default)]
pub struct TenantsFile {
    /// If false, `X-Scope-OrgID` and tokens are ignored, and so are limits and all tenants but the default one.
    pub enabled: bool,
    /// Whether `X-Scope-OrgID` names a tenant without a token.
    pub trust_header: bool,
    /// With `trust_header`, the value of `X-Scope-OrgID` that stands for an operator. Requests without the header are
    /// then rejected.
    pub operator_name: Option<TenantId>,
    /// Their holders are operators. The permissions limit what they may do with the data of tenants.
    pub operator_tokens: Vec<TenantToken>,
    /// Whether requests without header and token are rejected. Otherwise they belong to the default tenant.
    pub require_tenant: bool,
    /// The default tenant's name in requests, if it is not `anonymous`.
    pub default_tenant: Option<TenantId>,
    /// The tenants, keyed by the name under which their data is stored, with `defaults` applied. A parsed file always
    /// has `anonymous`.
    pub tenants: BTreeMap<TenantId, TenantConfig>,
    pub routing: Routing,
    /// [`USAGE_TENANT`], if the file has `record_usage`.
    pub usage_tenant: Option<TenantId>,
    /// Whether the operator wants multi-tenancy off although the cluster has had it on. Never set together with
    /// `enabled`.
    pub switched_off: bool,
    /// Not a key of the file: a process sets it, and clears `enabled`, while its file and the cluster map disagree.
    pub pause: Option<TenancyPause>,
    /// Not a key of the file: a process sets it while the file has grants, and the cluster map lacks their feature.
    pub are_grants_waiting: bool,
}

/// Why a process must not treat anything of a named tenant as the default tenant's, although tenants are not enabled.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TenancyPause {
    /// The file enables tenants, and the cluster map has not recorded that yet.
    Waiting,
    /// The cluster map has tenants on, and the process has no file that enables them.
    FileMissing,
}

#[derive(Clone, Debug, Default)]
pub struct TenantConfig {
    pub tokens: Vec<TenantToken>,
    pub limits: TenantLimits,
    /// The number of groups in the tenant's home, a power of two. `None` if it uses all groups.
    pub groups: Option<usize>,
    /// Settings for HA deduplication. `None` if samples of HA pairs are stored as they come.
    pub ha_pairs: Option<PairLabels>,
    /// Relabelling rules for the series that the tenant pushes by remote write and OTLP.
    pub metric_relabel_configs: Vec<RelabelConfig>,
    /// The first entry that matches a series decides how long it is kept.
    pub retention_by_series: Arc<[SeriesRetention]>,
    /// Queries that the API rejects. They do not apply to the tenant's rules.
    pub blocked_queries: Arc<[BlockedQuery]>,
    /// The entries of `defaults` that do not apply, because the tenant has its own lists.
    pub omitted_defaults: Vec<OmittedDefaults>,
    /// Labels that the tenant's queries remove to merge replicas, besides those of `--query.replica-label`.
    pub replica_labels: Vec<String>,
    /// Names of jobs. A job belongs to at most one tenant, and otherwise to the default tenant.
    pub scrape_jobs: Vec<String>,
    /// Patterns as in `rule_files` of `prometheus.yml`, joined with the folder of this file.
    pub rule_files: Vec<String>,
    /// If empty, the tenant's alerts go to the Alertmanagers of `prometheus.yml`.
    pub alertmanagers: Vec<AlertmanagerConfig>,
    /// The stored names of the tenants that this tenant's rule groups may read. All are listed in the file.
    pub allowed_source_tenants: BTreeSet<TenantId>,
    /// Labels that override the global external labels in the tenant's alerts and templates. An empty value removes a
    /// label.
    pub external_labels: BTreeMap<String, String>,
}

/// `None` means that the tenant has no limit of its own.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct TenantLimits {
    /// Series in the heads of the cluster, not counting replicas.
    pub max_series: Option<u64>,
    pub max_samples_per_second: Option<u64>,
    pub max_exemplars: Option<u64>,
    /// Metric families with metadata.
    pub max_metadata: Option<u64>,
    pub max_rule_groups: Option<u64>,
    pub max_samples_per_query: Option<u64>,
    /// The time from the first to the last sample that a client's query reads.
    pub max_query_range: Option<DurationMs>,
    /// Series that the selectors of a client's query read.
    pub max_series_per_query: Option<u64>,
    /// Lowers `--query.timeout` for the queries of clients.
    pub query_timeout: Option<DurationMs>,
    /// Queries of clients that one querier runs at once.
    pub max_concurrent_queries: Option<u64>,
    /// Replaces the retention of the cluster.
    pub retention: Option<DurationMs>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TenantToken {
    /// The token's name, for people and logs.
    pub name: String,
    pub sha256: [u8; 32],
    pub permissions: BTreeSet<Permission>,
    /// The label whose value decides to which tenant a written series goes.
    pub route_by: Option<Arc<str>>,
    /// The stored names of further tenants that the token may query.
    pub also_reads: BTreeSet<TenantId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Permission {
    Read,
    Write,
    /// Create and delete rule groups.
    Rules,
    /// Delete series and cancel queries.
    Admin,
    /// Upload blocks.
    Upload,
    /// List and read blocks, with the deleted samples that are still in them.
    Backup,
}

impl Permission {
    pub const ALL: [Permission; 6] = [
        Permission::Read,
        Permission::Write,
        Permission::Rules,
        Permission::Admin,
        Permission::Upload,
        Permission::Backup,
    ];

    /// The name in the tenants file.
    pub fn as_str(self) -> &'static str {
        match self {
            Permission::Read => "read",
            Permission::Write => "write",
            Permission::Rules => "rules",
            Permission::Admin => "admin",
            Permission::Upload => "upload",
            Permission::Backup => "backup",
        }
    }

    pub fn from_name(name: &str) -> Option<Permission> {
        Permission::ALL.into_iter().find(|right| right.as_str() == name)
    }
}

/// The labels by which the samples of an HA pair are recognised.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PairLabels {
    /// The labels that together name the pair. Sorted, and at least one.
    pub cluster_labels: Vec<String>,
    /// Names one server of the pair. It is not stored.
    pub replica_label: String,
    /// How far the owner may be behind another replica.
    pub failover_timeout: DurationMs,
}

impl TenantsFile {
    /// The limits in force. There are none while tenants are off, or for a tenant that the file does not list.
    ///
    /// `max_series` does not wait for the cluster map to record tenants. An ingester can learn that seconds after the
    /// other nodes, and the series that it admits meanwhile would stay.
    pub fn limits(&self, tenant: &TenantId) -> TenantLimits {
        let limits = self.tenants.get(tenant).map(|tenant| tenant.limits).unwrap_or_default();
        let max_series = limits.max_series.filter(|_| self.pause == Some(TenancyPause::Waiting));
        if self.enabled { limits } else { TenantLimits { max_series, ..TenantLimits::default() } }
    }

    /// The external labels of a tenant's alerts and templates. `None` if it has only the `global` ones.
    pub fn external_labels(&self, tenant: &TenantId, global: &Labels) -> Option<Labels> {
        let tenant = self.tenants.get(tenant).filter(|of| self.enabled && !of.external_labels.is_empty())?;
        let mut labels = LabelsBuilder::from_labels(global);
        for (name, value) in &tenant.external_labels {
            labels.set(name, value);
        }
        Some(labels.build())
    }

    /// Whether data and limits belong to tenants, although these may not run yet.
    pub fn is_enabled_or_paused(&self) -> bool {
        self.enabled || self.pause.is_some()
    }

    /// Whether these settings may differ from the cluster's. Nothing may then be deleted based on them.
    /// `map_has_tenants` says whether the caller's cluster map has the feature, which a handle learns a moment later.
    pub fn is_behind(&self, map_has_tenants: bool) -> bool {
        self.pause.is_some() || (map_has_tenants && !self.enabled && !self.switched_off)
    }

    /// The tenants for which `groups` has an effect.
    pub fn home_sizes(&self) -> BTreeMap<TenantId, usize> {
        let named = self.tenants.iter().filter(|(id, _)| self.enabled && !id.is_anonymous());
        named.filter_map(|(id, tenant)| Some((id.clone(), tenant.groups?))).collect()
    }

    /// Whether `ha_pairs` has an effect for some tenant.
    pub fn has_pairs(&self) -> bool {
        self.tenants.iter().any(|(id, tenant)| tenant.ha_pairs.is_some() && (self.enabled || id.is_anonymous()))
    }

    /// `None` if the tenant is not listed, or needs `enabled`.
    pub fn retention_by_series(&self, tenant: &TenantId) -> Option<&[SeriesRetention]> {
        self.tenants.get(tenant).filter(|_| self.enabled || tenant.is_anonymous()).map(|of| &*of.retention_by_series)
    }

    /// The tenant's blocked queries that are in force. Those of the default tenant apply even without `enabled`.
    pub fn blocked_queries(&self, tenant: &TenantId) -> &[BlockedQuery] {
        self.tenants.get(tenant).filter(|_| self.enabled || tenant.is_anonymous()).map_or(&[], |of| &of.blocked_queries)
    }

    /// Whether `retention_by_series` has an effect for some tenant.
    pub fn has_retention_by_series(&self) -> bool {
        self.tenants.keys().any(|id| self.retention_by_series(id).is_some_and(|list| !list.is_empty()))
    }

    /// A sentence for each entry of `retention_by_series` that an earlier one hides, by its line.
    pub fn hidden_retentions(&self) -> BTreeMap<usize, String> {
        let describe = |SeriesRetention { line, hidden_by, .. }: &SeriesRetention| {
            let earlier = (*hidden_by)?;
            Some((*line, format!("retention_by_series in line {line} has no effect: line {earlier} matches first")))
        };
        self.tenants.values().flat_map(|tenant| tenant.retention_by_series.iter()).filter_map(describe).collect()
    }

    /// The default tenant's `retention`, if it has no effect for lack of `enabled`. `retention_by_series` beside it has
    /// one, so this is easily overlooked.
    pub fn ignored_retention(&self) -> Option<DurationMs> {
        let default_tenant = self.tenants.get(&TenantId::anonymous())?;
        default_tenant.limits.retention.filter(|_| !self.enabled && !self.switched_off)
    }

    /// The name of a stored tenant in requests, responses and messages.
    pub fn name<'a>(&'a self, tenant: &'a TenantId) -> &'a str {
        self.default_tenant.as_ref().filter(|_| tenant.is_anonymous()).unwrap_or(tenant).as_str()
    }

    /// Tenants that are probably keys which are indented too far, or not far enough.
    pub fn tenants_named_like_keys(&self) -> impl Iterator<Item = &str> {
        let keys = ["defaults", "tenants", "ha_pairs", "tokens", "scrape_jobs", "rule_files", "alertmanagers"];
        self.tenants.keys().map(TenantId::as_str).filter(move |name| keys.contains(name))
    }

    /// Whether the rules of a tenant are evaluated, and their alerts sent.
    pub fn runs(&self, tenant: &TenantId) -> bool {
        match tenant.is_anonymous() {
            true => self.pause != Some(TenancyPause::FileMissing),
            false => self.enabled && self.tenants.contains_key(tenant),
        }
    }

    /// The tenants whose scrape jobs and rule files are not the default tenant's, although they may not run yet.
    pub fn owners(&self) -> impl Iterator<Item = (&TenantId, &TenantConfig)> {
        self.tenants.iter().filter(|_| self.is_enabled_or_paused())
    }
}
