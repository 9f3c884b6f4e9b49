//! Definitions of rules and groups. They do not change; a reload creates new ones.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{DurationMs, Labels, TenantId};
use promql::ast::Expr;
use sha2::{Digest, Sha256};
use template::{ParseError, Template};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::RuleError;
use crate::schedule::EvaluationSchedule;

#[derive(Clone, Debug)]
pub struct GroupDefinition {
    /// The owner, which gets the results and alerts.
    pub tenant: TenantId,
    /// The tenants that a federated group reads instead of its owner, by the names that requests use. Sorted and
    /// unique.
    pub source_tenants: Vec<TenantId>,
    /// The stored name of each of `source_tenants`. Empty unless [`GroupDefinition::apply_tenants`] has found all granted.
    pub granted_sources: Vec<TenantId>,
    /// The name and stored name of each granted source, even if the group fails for another source. Their outages and
    /// senders still hold the alerts over this group's recorded series. Queries must use `granted_sources`.
    pub watched_sources: Vec<(TenantId, TenantId)>,
    /// Those of `source_tenants` that the owner has no grant for.
    pub ungranted_sources: BTreeSet<TenantId>,
    /// The file that contains the group.
    pub file: String,
    /// The name, which is unique in the file.
    pub name: String,
    /// Time between two evaluations.
    pub interval: DurationMs,
    /// Whether evaluation times are multiples of the interval.
    pub is_aligned: bool,
    /// How far back in time queries are evaluated. `None` uses `rule_query_offset` of the configuration.
    pub query_offset: Option<DurationMs>,
    /// Maximum number of series or alerts per rule. 0 or less means no limit.
    pub limit: i64,
    /// The labels in `$externalLabels` of templates, as of the last load.
    pub external_labels: Labels,
    /// The owner's own external labels, if it has any. They replace `external_labels`.
    pub tenant_external_labels: Option<Labels>,
    /// In the order of evaluation.
    pub rules: Vec<RuleDefinition>,
    /// Why the group cannot be evaluated. Each of its rules fails with this text.
    pub failure: Option<String>,
}

#[derive(Clone, Debug)]
pub struct RuleDefinition {
    /// The name of the series or of the alert.
    pub name: String,
    pub expr: Expr,
    /// The expression as Prometheus prints it.
    pub query: Arc<str>,
    /// Labels of rule and group. In alerting rules, the values are templates. Values can be empty.
    pub labels: BTreeMap<String, String>,
    pub kind: RuleKind,
    /// The `ungranted_sources` of its group, and of the groups whose series it reads.
    pub ungranted_inputs: BTreeSet<TenantId>,
}

#[derive(Clone, Debug)]
pub enum RuleKind {
    /// Writes its result as series.
    Recording,
    /// Creates alerts from its result.
    Alerting(AlertingDefinition),
}

/// The additional fields of alerting rules.
#[derive(Clone, Debug)]
pub struct AlertingDefinition {
    /// How long an element must exist before the alert fires (`for`).
    pub for_duration: DurationMs,
    /// How long an alert keeps firing after its element has disappeared.
    pub keep_firing_for: DurationMs,
    /// Annotations as written. The values are templates.
    pub annotations: BTreeMap<String, String>,
    pub(crate) label_templates: Arc<[NamedTemplate]>,
    pub(crate) annotation_templates: Arc<[NamedTemplate]>,
}

/// The template of a label or annotation.
#[derive(Debug)]
pub(crate) struct NamedTemplate {
    pub(crate) name: String,
    /// As in Prometheus, the labels of a group are not checked when they are loaded. The error becomes the value.
    pub(crate) template: Result<Template, ParseError>,
}

impl GroupDefinition {
    /// The times at which the group is evaluated.
    pub fn schedule(&self) -> EvaluationSchedule {
        if self.is_aligned {
            return EvaluationSchedule::aligned(self.interval);
        }
        if self.tenant.is_anonymous() {
            return EvaluationSchedule::new(&self.file, &self.name, self.interval);
        }
        // Many tenants may have the same groups.
        EvaluationSchedule::new(&format!("{}/{}", self.tenant, self.file), &self.name, self.interval)
    }

    /// Identifies the group in all processes.
    pub fn id(&self) -> u64 {
        let text = format!("{}\0{}", self.file, self.name);
        if self.tenant.is_anonymous() {
            return xxh3_64(text.as_bytes());
        }
        (self.hash_in_tenant(text.as_bytes()) >> 64) as u64
    }

    /// A hash for named tenants. It is cryptographic, because a tenant could choose names with the XXH3 of another's.
    pub(crate) fn hash_in_tenant(&self, bytes: &[u8]) -> u128 {
        let hash = Sha256::new().chain_update(self.tenant.as_str()).chain_update([0]).chain_update(bytes).finalize();
        u128::from_le_bytes(*hash.first_chunk().expect("SHA-256 has 32 bytes"))
    }

    pub(crate) fn check_limit(&self, count: usize, of: &'static str) -> Result<(), RuleError> {
        let limit = self.limit;
        if limit > 0 && i64::try_from(count).is_ok_and(|count| count > limit) {
            return Err(RuleError::Limit { limit, count, of });
        }
        Ok(())
    }

    /// Whether the group does not change if a reload returns `other`. As in Prometheus, global external labels are ignored.
    pub fn is_same(&self, other: &GroupDefinition) -> bool {
        let settings = |g: &GroupDefinition| (g.interval, g.is_aligned, g.query_offset, g.limit);
        (&self.tenant, &self.file, &self.name) == (&other.tenant, &other.file, &other.name)
            && settings(self) == settings(other)
            && self.source_tenants == other.source_tenants
            && self.granted_sources == other.granted_sources
            && self.watched_sources == other.watched_sources
            && self.ungranted_sources == other.ungranted_sources
            && self.tenant_external_labels == other.tenant_external_labels
            && self.failure == other.failure
            && self.rules.len() == other.rules.len()
            && self.rules.iter().zip(&other.rules).all(|(a, b)| a.is_same(b))
    }
}

impl AlertingDefinition {
    /// The texts from which its templates may build queries.
    pub fn query_texts(&self) -> impl Iterator<Item = String> {
        let templates = self.label_templates.iter().chain(self.annotation_templates.iter());
        templates.flat_map(|named| &named.template).flat_map(Template::query_texts)
    }

    /// Whether templates of the rule contain queries. `labels` are the labels of the rule.
    pub fn has_queries(&self, labels: &BTreeMap<String, String>) -> bool {
        labels.values().chain(self.annotations.values()).any(|text| text.contains("{{") && text.contains("query"))
    }
}

impl RuleDefinition {
    /// The additional fields, if this is an alerting rule.
    pub fn alerting(&self) -> Option<&AlertingDefinition> {
        match &self.kind {
            RuleKind::Recording => None,
            RuleKind::Alerting(alerting) => Some(alerting),
        }
    }

    fn is_same(&self, other: &RuleDefinition) -> bool {
        let of_both =
            |r: &RuleDefinition| r.alerting().map(|a| (a.for_duration, a.keep_firing_for, a.annotations.clone()));
        (&self.name, &self.query, &self.labels) == (&other.name, &other.query, &other.labels)
            && of_both(self) == of_both(other)
            && self.ungranted_inputs == other.ungranted_inputs
    }

    /// Whether this rule continues the state of `other` after a reload. Both must have the same name and labels.
    pub(crate) fn continues(&self, other: &RuleDefinition) -> bool {
        (&self.name, &self.labels) == (&other.name, &other.labels)
    }
}
