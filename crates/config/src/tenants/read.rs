//! Reads and checks the tenants file.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use model::{DurationMs, METRIC_NAME, TenantId};

use super::blocked_queries::{self, BlockedQuery, RawBlockedQuery};
use super::inherited_lists::DefaultList;
use super::series_retention::{self, RawEntry};
use super::values::{LimitValue, PositionedText, TextList};
use super::{
    PairLabels, Permission, Routing, TENANT_LABEL, TenantConfig, TenantLimits, TenantToken, TenantsFile, USAGE_TENANT,
};
use crate::error::{TextError, TextPosition};
use crate::glob::GlobPattern;
use crate::raw::alerting::{RawAlerting, RawAlertmanager};
use crate::read::read_document;
use crate::relabel_config::RawRelabelConfig;
use crate::yaml::record::Paths;
use crate::yaml::{Document, Encode, OutputValue, RecordRejection, record};
use crate::{AlertingConfig, AlertmanagerConfig, NameValidation, RelabelConfig, go};

const START: TextPosition = TextPosition { line: 1, column: 1 };
/// Maximum number of cluster labels. Distributors look for each of them in every series.
const CLUSTER_LABELS_MAX: usize = 8;

/// Parses the text of the file. File names in it are relative to `dir`.
pub fn parse_tenants(text: &str, dir: &str) -> Result<TenantsFile, TextError> {
    read(text)?.check(dir)
}

/// Like [`parse_tenants`], for a text that replaces `in_force`, with which multi-tenancy is on. It also rejects
/// omissions that would expose data to other tenants: a truncated file is often valid YAML.
pub fn parse_next_tenants(text: &str, dir: &str, in_force: &TenantsFile) -> Result<TenantsFile, TextError> {
    let raw = read(text)?;
    let file = raw.check(dir)?;
    if in_force.enabled && !file.switched_off {
        raw.check_change(in_force, &file)?;
    }
    Ok(file)
}

record! {
    struct RawFile as "the tenants file" in "the tenants file" [] {
        enabled: bool = "enabled" [];
        switched_off: bool = "switched_off" [];
        trust_header: bool = "trust_header" [];
        operator_name: Option<PositionedText> = "operator_name" [];
        operator_tokens: Vec<RawToken> = "operator_tokens" [];
        require_tenant: Option<bool> = "require_tenant" [];
        default_tenant: Option<PositionedText> = "default_tenant" [];
        route_rule_objects: bool = "route_rule_objects" [];
        record_usage: bool = "record_usage" [];
        defaults: RawSettings = "defaults" [];
        tenants: BTreeMap<PositionedText, RawTenant> = "tenants" [];
    }
}

record! {
    struct RawTenant as "tenant" in "tenant" [] {
        tokens: Vec<Option<RawToken>> = "tokens" [];
        settings: RawSettings = inline [];
        extra_metric_relabel_configs: Vec<Option<RawRelabelConfig>> = "extra_metric_relabel_configs" [];
        extra_blocked_queries: Vec<Option<RawBlockedQuery>> = "extra_blocked_queries" [];
        route_values: Vec<PositionedText> = "route_values" [];
        scrape_jobs: Vec<PositionedText> = "scrape_jobs" [];
        rule_files: Vec<PositionedText> = "rule_files" [];
        alertmanagers: Vec<Option<RawAlertmanager>> = "alertmanagers" [];
        allowed_source_tenants: Vec<PositionedText> = "allowed_source_tenants" [];
        external_labels: BTreeMap<String, PositionedText> = "external_labels" [];
    }
}

record! {
    /// What a tenant inherits from `defaults`, key by key.
    struct RawSettings as "defaults" in "defaults" [] {
        max_series: Option<LimitValue> = "max_series" [];
        max_samples_per_second: Option<LimitValue> = "max_samples_per_second" [];
        max_exemplars: Option<LimitValue> = "max_exemplars" [];
        max_metadata: Option<LimitValue> = "max_metadata" [];
        max_rule_groups: Option<LimitValue> = "max_rule_groups" [];
        max_samples_per_query: Option<LimitValue> = "max_samples_per_query" [];
        max_query_range: Option<DurationMs> = "max_query_range" [];
        max_series_per_query: Option<LimitValue> = "max_series_per_query" [];
        query_timeout: Option<DurationMs> = "query_timeout" [];
        max_concurrent_queries: Option<LimitValue> = "max_concurrent_queries" [];
        groups: Option<LimitValue> = "groups" [];
        retention: Option<DurationMs> = "retention" [];
        retention_by_series: Option<Vec<Option<RawEntry>>> = "retention_by_series" [];
        blocked_queries: Option<Vec<Option<RawBlockedQuery>>> = "blocked_queries" [];
        ha_pairs: RawPairs = "ha_pairs" [];
        metric_relabel_configs: Option<Vec<Option<RawRelabelConfig>>> = "metric_relabel_configs" [];
        replica_labels: Option<Vec<PositionedText>> = "replica_labels" [];
    }
}

record! {
    struct RawPairs as "ha_pairs" in "ha_pairs" [] {
        enabled: Option<bool> = "enabled" [];
        cluster_label: Option<TextList> = "cluster_label" [];
        replica_label: Option<PositionedText> = "replica_label" [];
        failover_timeout: Option<DurationMs> = "failover_timeout" [];
    }
}

record! {
    struct RawToken as "token" in "token" [] {
        name: String = "name" [];
        sha256: PositionedText = "sha256" [];
        rights: Vec<PositionedText> = "rights" [];
        route_by: Option<PositionedText> = "route_by" [];
        also_reads: Vec<PositionedText> = "also_reads" [];
    }
}

/// The file is never printed.
impl Encode for BTreeMap<PositionedText, RawTenant> {
    fn is_zero(&self) -> bool {
        self.is_empty()
    }
    fn encode(&self) -> OutputValue {
        OutputValue::Map(self.iter().map(|(name, tenant)| (name.text.clone(), tenant.encode())).collect())
    }
}

impl Paths for BTreeMap<PositionedText, RawTenant> {}

/// A null has no position, so errors name the first of `places` that has one.
pub(super) fn reject<T>(places: &[TextPosition], text: impl Into<String>) -> Result<T, TextError> {
    Err(TextError::Value { at: places.iter().copied().find(|at| at.line > 0).unwrap_or(START), text: text.into() })
}

fn read(text: &str) -> Result<RawFile, TextError> {
    let doc = Document::parse(text).map_err(|e| TextError::Syntax { at: e.at, text: e.text })?;
    let mut raw: Option<RawFile> = None;
    read_document(&doc, &mut raw)?;
    if doc.has_more() {
        let separators =
            text.lines().enumerate().filter(|(_, line)| line.starts_with("---") || line.starts_with("..."));
        let first = raw.map_or(0, |raw| raw.at.line);
        let line = separators.map(|(before, _)| before + 1).find(|line| *line > first).unwrap_or(1);
        return reject(&[TextPosition { line, column: 1 }], "a second YAML document would be ignored: make it one");
    }
    raw.map_or_else(|| reject(&[], "the file is empty: it needs at least `enabled: true` or `enabled: false`"), Ok)
}

impl RawFile {
    fn check(&self, dir: &str) -> Result<TenantsFile, TextError> {
        let default_tenant = self.default_tenant.as_ref().map(|name| self.tenant_id(name)).transpose()?;
        let default_tenant = default_tenant.filter(|name| !name.is_anonymous());
        let lists = self.defaults.default_lists()?;
        let mut unlisted = RawTenant::default().check(self.at, &self.defaults, &lists, dir)?;
        // Tenants share the lists of the defaults, so that their patterns are compiled once.
        let raw_list = self.defaults.retention_by_series.as_deref().unwrap_or_default();
        let default_list = series_retention::check(raw_list, self.defaults.at)?;
        unlisted.retention_by_series = default_list.clone();
        let mut tenants = BTreeMap::from([(TenantId::anonymous(), unlisted)]);
        let mut routing = Routing { has_rule_objects: self.route_rule_objects, ..Routing::default() };
        for (name, raw) in &self.tenants {
            let id = match (self.tenant_id(name)?, &default_tenant) {
                (id, Some(default)) if id.is_anonymous() => {
                    return reject(&[name.at], format!("default_tenant has renamed anonymous: list it as {default}"));
                }
                (id, Some(default)) if id == *default => TenantId::anonymous(),
                (id, _) => id,
            };
            if self.switched_off && !id.is_anonymous() {
                return reject(&[name.at], format!("switched_off: true allows no other tenants: remove {id}"));
            }
            if id.is_anonymous() && raw.settings.groups.is_some_and(|count| count.0 > 0) {
                return reject(&[name.at], "the default tenant always uses all groups: remove its `groups`");
            }
            let mut tenant = raw.check(name.at, &self.defaults, &lists, dir)?;
            tenant.allowed_source_tenants =
                self.grants("allowed_source_tenants", &raw.allowed_source_tenants, default_tenant.as_ref())?;
            for (token, raw) in tenant.tokens.iter_mut().zip(raw.tokens.iter().flatten()) {
                token.also_reads = self.grants("also_reads", &raw.also_reads, default_tenant.as_ref())?;
            }
            raw.add_routes(&id, name.at, &mut routing)?;
            if raw.settings.retention_by_series.is_none() {
                tenant.retention_by_series = default_list.clone();
            }
            tenants.insert(id, tenant);
        }
        if self.switched_off && (self.enabled || self.require_tenant == Some(true)) {
            return reject(&[self.at], "switched_off: true contradicts enabled: true and require_tenant: true");
        }
        self.check_unique()?;
        if let Some(token) =
            self.operator_tokens.iter().find(|one| one.route_by.is_some() || !one.also_reads.is_empty())
        {
            return reject(
                &[token.at],
                "route_by and also_reads are for the tokens of tenants, not for operator_tokens",
            );
        }
        let usage_tenant = TenantId::new(USAGE_TENANT).filter(|_| self.record_usage && self.enabled);
        if let Some(id) = &usage_tenant {
            // No limit of `defaults` may cost the teams their graphs.
            let tenant = tenants.entry(id.clone()).or_default();
            tenant.limits = TenantLimits { retention: tenant.limits.retention, ..TenantLimits::default() };
        }
        let operator_name = self.operator_name.as_ref().map(|name| self.tenant_id(name)).transpose()?;
        if let Some((name, text)) = operator_name.as_ref().zip(self.operator_name.as_ref()) {
            if !self.trust_header {
                return reject(&[text.at], "operator_name needs trust_header: true");
            }
            if tenants.contains_key(name) || default_tenant.as_ref() == Some(name) {
                return reject(&[text.at], format!("operator_name must not be a tenant, and {name} is one"));
            }
        }
        Ok(TenantsFile {
            enabled: self.enabled,
            trust_header: self.trust_header,
            operator_name,
            operator_tokens: self.operator_tokens.iter().map(RawToken::check).collect::<Result<_, _>>()?,
            require_tenant: self.require_tenant == Some(true),
            default_tenant,
            tenants,
            routing,
            usage_tenant,
            switched_off: self.switched_off,
            pause: None,
            are_grants_waiting: false,
        })
    }

    fn tenant_id(&self, name: &PositionedText) -> Result<TenantId, TextError> {
        let text = &name.text;
        let max = TenantId::BYTES_MAX;
        let problem = || format!("{text:?} is not the name of a tenant: use 1 to {max} of a-z A-Z 0-9 ! - _ . * ' ( )");
        TenantId::new(text).map_or_else(|| reject(&[name.at, self.at], problem()), Ok)
    }

    /// A grant for an unlisted name is rejected, because it would open the data of whoever gets that name later.
    fn grants(
        &self,
        key: &str,
        names: &[PositionedText],
        default_tenant: Option<&TenantId>,
    ) -> Result<BTreeSet<TenantId>, TextError> {
        let stored_name = |name: &PositionedText| -> Result<TenantId, TextError> {
            let id = self.tenant_id(name)?;
            if default_tenant.map_or(id.is_anonymous(), |default| *default == id) {
                Ok(TenantId::anonymous())
            } else if self.tenants.contains_key(name) {
                Ok(id)
            } else {
                reject(&[name.at], format!("{key} has {id}, which is not listed under tenants"))
            }
        };
        names.iter().map(stored_name).collect()
    }

    /// A token, a job and a routed value each name one tenant.
    fn check_unique(&self) -> Result<(), TextError> {
        let mut hashes = HashMap::new();
        let of_tenants = self.tenants.values().flat_map(|tenant| tenant.tokens.iter().flatten());
        for PositionedText { text, at } in self.operator_tokens.iter().chain(of_tenants).map(|token| &token.sha256) {
            if let Some(first) = hashes.insert(text.to_ascii_lowercase(), at.line) {
                return reject(&[*at], format!("this token is also in line {first}: make a new one for each entry"));
            }
        }
        let mut owners = HashMap::new();
        for (name, tenant) in &self.tenants {
            let jobs = tenant.scrape_jobs.iter().map(|job| ("job", job));
            let values = tenant.route_values.iter().map(|value| ("routed value", value));
            for (kind, PositionedText { text, at }) in jobs.chain(values) {
                if let Some(first) = owners.insert((kind, text), &name.text).filter(|first| **first != name.text) {
                    return reject(&[*at], format!("the {kind} {text:?} belongs to {first} and to {}", name.text));
                }
            }
        }
        Ok(())
    }

    fn check_change(&self, old: &TenantsFile, new: &TenantsFile) -> Result<(), TextError> {
        if !new.enabled {
            let text = "tenants are on, and the file lacks `enabled: true`. To switch them off, remove all tenants \
                        and write `switched_off: true`";
            return reject(&[self.at], text);
        }
        if old.require_tenant && self.require_tenant.is_none() {
            let text = "require_tenant is true, and the file no longer has the key. To open the default tenant to \
                        requests without a tenant, write `require_tenant: false`";
            return reject(&[self.at], text);
        }
        for (one, other) in [(old, new), (new, old)] {
            if let Some(name) = one.default_tenant.as_ref().filter(|name| other.tenants.contains_key(name)) {
                let at = self.default_tenant.as_ref().map_or(self.at, |name| name.at);
                let text = format!("this change of default_tenant would give {name} the data of another tenant");
                return reject(&[at], text);
            }
        }
        let listed: HashSet<_> = new.tenants.values().flat_map(|one| &one.scrape_jobs).collect();
        for (id, tenant) in old.tenants.iter().filter(|(id, _)| !id.is_anonymous()) {
            if let Some(job) = tenant.scrape_jobs.iter().find(|job| !listed.contains(job)) {
                let at = self.tenants.keys().find(|name| name.text == id.as_str()).map_or(self.at, |name| name.at);
                let default = TenantId::anonymous();
                let text = format!(
                    "the job {job:?} of {id} is no longer listed, and would write to the default tenant. If that is \
                     meant, or the job is gone, list it in scrape_jobs of {} for one reload",
                    new.name(&default)
                );
                return reject(&[at], text);
            }
        }
        Ok(())
    }
}

impl RawTenant {
    /// `at` is the position of the tenant's name.
    fn check(
        &self,
        at: TextPosition,
        defaults: &RawSettings,
        lists: &DefaultLists,
        dir: &str,
    ) -> Result<TenantConfig, TextError> {
        if self.scrape_jobs.iter().chain(&self.rule_files).any(|entry| entry.text.is_empty()) {
            return reject(&[at], "scrape_jobs and rule_files cannot have an empty entry");
        }
        if let Some(bad) = self.rule_files.iter().find(|pattern| GlobPattern::parse(&pattern.text).is_err()) {
            return reject(&[bad.at], format!("{:?} is not a valid pattern of file names", bad.text));
        }
        let token = |token: &Option<RawToken>| match token {
            Some(token) => token.check(),
            None => reject(&[at], "tokens has an empty entry"),
        };
        let own_list = self.settings.retention_by_series.as_deref().unwrap_or_default();
        let own_rules =
            self.settings.metric_relabel_configs.as_deref().map(|raw| relabel_rules(raw, at)).transpose()?;
        let (rules, omitted_rules) =
            lists.rules.for_tenant(own_rules, &relabel_rules(&self.extra_metric_relabel_configs, at)?);
        let own_blocked =
            self.settings.blocked_queries.as_deref().map(|raw| blocked_queries::check(raw, at)).transpose()?;
        let (blocked, omitted_blocked) =
            lists.blocked.for_tenant(own_blocked, &blocked_queries::check(&self.extra_blocked_queries, at)?);
        Ok(TenantConfig {
            tokens: self.tokens.iter().map(token).collect::<Result<_, _>>()?,
            limits: self.settings.limits(defaults),
            groups: self.settings.groups(at, defaults)?,
            ha_pairs: self.settings.ha_pairs.check(&defaults.ha_pairs)?,
            metric_relabel_configs: rules.to_vec(),
            retention_by_series: series_retention::check(own_list, at)?,
            blocked_queries: blocked,
            omitted_defaults: omitted_rules.into_iter().chain(omitted_blocked).collect(),
            replica_labels: self.settings.replica_labels(defaults)?,
            scrape_jobs: self.scrape_jobs.iter().map(|job| job.text.clone()).collect(),
            rule_files: self.rule_files.iter().map(|pattern| go::join_dir(dir, &pattern.text)).collect(),
            alertmanagers: self.alertmanagers(at, dir)?,
            allowed_source_tenants: BTreeSet::new(),
            external_labels: self.external_labels(at)?,
        })
    }

    fn add_routes(&self, id: &TenantId, at: TextPosition, routing: &mut Routing) -> Result<(), TextError> {
        for label in self.tokens.iter().flatten().filter_map(|token| token.route_by.as_ref()) {
            routing.routers.insert(id.clone());
            routing.labels.insert(label.text.clone());
        }
        for value in &self.route_values {
            if value.text.is_empty() {
                return reject(&[value.at, at], "route_values cannot have an empty entry");
            }
            routing.by_value.insert(value.text.as_bytes().into(), routing.teams.len());
        }
        if !self.route_values.is_empty() {
            routing.teams.push(id.clone());
        }
        Ok(())
    }

    fn external_labels(&self, at: TextPosition) -> Result<BTreeMap<String, String>, TextError> {
        let check = |(name, value): (&String, &PositionedText)| match name.as_str() {
            "" | METRIC_NAME | TENANT_LABEL => reject(&[value.at, at], format!("external_labels cannot set {name:?}")),
            _ => Ok((name.clone(), value.text.clone())),
        };
        self.external_labels.iter().map(check).collect()
    }

    fn alertmanagers(&self, at: TextPosition, dir: &str) -> Result<Vec<AlertmanagerConfig>, TextError> {
        let mut raw = RawAlerting { alertmanagers: self.alertmanagers.clone(), at, ..RawAlerting::default() };
        raw.set_directory(dir);
        let checked =
            raw.validate(NameValidation::Utf8).and_then(|()| AlertingConfig::from_raw(&raw, NameValidation::Utf8));
        checked
            .map(|config| config.alertmanagers)
            .or_else(|e: RecordRejection| reject(&[e.at().unwrap_or(at), at], e.into_text()))
    }
}

/// The lists of `defaults` to which a tenant can append.
struct DefaultLists {
    rules: DefaultList<RelabelConfig>,
    blocked: DefaultList<BlockedQuery>,
}

/// `at` is the position of the mapping that has the list.
fn relabel_rules(raw: &[Option<RawRelabelConfig>], at: TextPosition) -> Result<Arc<[RelabelConfig]>, TextError> {
    let check = |rule: &Option<RawRelabelConfig>| match rule {
        Some(rule) => rule.validate(NameValidation::Utf8).or_else(|e| reject(&[rule.at], e.into_text())),
        None => reject(&[at], "metric_relabel_configs has an empty entry"),
    };
    raw.iter().map(check).collect()
}

impl RawSettings {
    fn default_lists(&self) -> Result<DefaultLists, TextError> {
        let raw_rules = self.metric_relabel_configs.as_deref().unwrap_or_default();
        let rules = DefaultList {
            key: "metric_relabel_configs",
            entries: relabel_rules(raw_rules, self.at)?,
            lines: raw_rules.iter().flatten().map(|rule| rule.at.line).collect(),
            is_same: RelabelConfig::eq,
        };
        let blocked = blocked_queries::check_defaults(self.blocked_queries.as_deref().unwrap_or_default(), self.at)?;
        Ok(DefaultLists { rules, blocked })
    }

    fn groups(&self, at: TextPosition, defaults: &RawSettings) -> Result<Option<usize>, TextError> {
        match self.groups.or(defaults.groups) {
            None | Some(LimitValue(0)) => Ok(None),
            Some(LimitValue(count @ ..=256)) if count.is_power_of_two() => Ok(Some(count as usize)),
            Some(LimitValue(count)) => {
                let at = if self.groups.is_some() { at } else { defaults.at };
                reject(&[at], format!("groups cannot be {count}: use 1, 2, 4, … 256, or 0 for all groups"))
            }
        }
    }

    fn replica_labels(&self, defaults: &RawSettings) -> Result<Vec<String>, TextError> {
        let names = self.replica_labels.as_ref().or(defaults.replica_labels.as_ref());
        let check = |PositionedText { text, at }: &PositionedText| match text.as_str() {
            "" | METRIC_NAME => reject(&[*at, self.at], "a replica label cannot be empty or the name of the metric"),
            _ => Ok(text.clone()),
        };
        names.into_iter().flatten().map(check).collect()
    }

    fn limits(&self, defaults: &RawSettings) -> TenantLimits {
        let limit =
            |of: fn(&RawSettings) -> Option<LimitValue>| of(self).or(of(defaults)).map(|n| n.0).filter(|n| *n > 0);
        let duration = |of: fn(&RawSettings) -> Option<DurationMs>| of(self).or(of(defaults)).filter(|time| time.0 > 0);
        TenantLimits {
            max_series: limit(|raw| raw.max_series),
            max_samples_per_second: limit(|raw| raw.max_samples_per_second),
            max_exemplars: limit(|raw| raw.max_exemplars),
            max_metadata: limit(|raw| raw.max_metadata),
            max_rule_groups: limit(|raw| raw.max_rule_groups),
            max_samples_per_query: limit(|raw| raw.max_samples_per_query),
            max_query_range: duration(|raw| raw.max_query_range),
            max_series_per_query: limit(|raw| raw.max_series_per_query),
            query_timeout: duration(|raw| raw.query_timeout),
            max_concurrent_queries: limit(|raw| raw.max_concurrent_queries),
            retention: self.retention.or(defaults.retention),
        }
    }
}

impl RawPairs {
    fn check(&self, defaults: &RawPairs) -> Result<Option<PairLabels>, TextError> {
        let label = |PositionedText { text, at }: &PositionedText| {
            if text.is_empty() || text == METRIC_NAME {
                return reject(
                    &[*at, self.at, defaults.at],
                    "a label of ha_pairs cannot be empty or the name of the metric",
                );
            }
            Ok(text.clone())
        };
        let mut cluster_labels = match self.cluster_label.as_ref().or(defaults.cluster_label.as_ref()) {
            Some(TextList(names)) => names.iter().map(label).collect::<Result<Vec<_>, _>>()?,
            None => vec!["cluster".to_owned()],
        };
        cluster_labels.sort_unstable();
        cluster_labels.dedup();
        if !(1..=CLUSTER_LABELS_MAX).contains(&cluster_labels.len()) {
            let at = if self.cluster_label.is_some() { self.at } else { defaults.at };
            return reject(&[at], format!("cluster_label must name 1 to {CLUSTER_LABELS_MAX} labels"));
        }
        let replica_label = match self.replica_label.as_ref().or(defaults.replica_label.as_ref()) {
            Some(name) => label(name)?,
            None => "__replica__".to_owned(),
        };
        if cluster_labels.contains(&replica_label) {
            return reject(&[self.at, defaults.at], "cluster_label and replica_label must differ");
        }
        let failover_timeout = self.failover_timeout.or(defaults.failover_timeout).unwrap_or(DurationMs::secs(30));
        if !(DurationMs::secs(2)..=DurationMs::mins(5)).contains(&failover_timeout) {
            let at = if self.failover_timeout.is_some() { self.at } else { defaults.at };
            return reject(&[at], "failover_timeout of ha_pairs must be from 2s to 5m");
        }
        let labels = PairLabels { cluster_labels, replica_label, failover_timeout };
        Ok((self.enabled.or(defaults.enabled) == Some(true)).then_some(labels))
    }
}

impl RawToken {
    fn check(&self) -> Result<TenantToken, TextError> {
        // The message does not show the value, which may be the token itself.
        let Some(sha256) = from_hex(&self.sha256.text) else {
            let text = "sha256 must be the hash of a token, as 64 hexadecimal digits: `narthex tool token` makes both";
            return reject(&[self.sha256.at, self.at], text);
        };
        if self.rights.is_empty() {
            return reject(&[self.at], "a token needs `rights`: some of read, write, rules, admin, upload and backup");
        }
        let right = |PositionedText { text, at }: &PositionedText| match Permission::from_name(text) {
            Some(right) => Ok(right),
            None => reject(
                &[*at, self.at],
                format!("{text:?} is not a permission: use read, write, rules, admin, upload or backup"),
            ),
        };
        let permissions: BTreeSet<Permission> = self.rights.iter().map(right).collect::<Result<_, _>>()?;
        if self
            .route_by
            .as_ref()
            .is_some_and(|label| label.text.is_empty() || !permissions.contains(&Permission::Write))
        {
            return reject(&[self.at], "route_by needs the name of a label, and a token with the write permission");
        }
        if !self.also_reads.is_empty() && !permissions.contains(&Permission::Read) {
            return reject(&[self.at], "also_reads needs a token with the read permission");
        }
        let route_by = self.route_by.as_ref().map(|label| label.text.as_str().into());
        Ok(TenantToken { name: self.name.clone(), sha256, permissions, route_by, also_reads: BTreeSet::new() })
    }
}

fn from_hex(text: &str) -> Option<[u8; 32]> {
    let digits: Vec<u8> = text.chars().map(|c| u8::try_from(c.to_digit(16)?).ok()).collect::<Option<_>>()?;
    let (pairs, []) = digits.as_chunks::<2>() else { return None };
    pairs.iter().map(|[high, low]| high << 4 | low).collect::<Vec<_>>().try_into().ok()
}
