//! The state of groups and rules for the API.

use std::collections::BTreeMap;
use std::sync::Arc;

use model::{DurationMs, TenantId, TimestampMs};

use crate::alert::{Alert, AlertState};
use crate::reason::Diagnosis;

/// The result of the last evaluation of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RuleHealth {
    /// The rule was not evaluated yet.
    #[default]
    Unknown,
    Good,
    Bad,
}

impl RuleHealth {
    /// The value in the API.
    pub fn as_str(self) -> &'static str {
        match self {
            RuleHealth::Unknown => "unknown",
            RuleHealth::Good => "ok",
            RuleHealth::Bad => "err",
        }
    }
}

/// When an evaluation started, and how long it took.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct EvaluationTiming {
    pub started: TimestampMs,
    /// The duration in seconds.
    pub seconds: f64,
}

/// The state of a group in the API.
#[derive(Clone, Debug, PartialEq)]
pub struct GroupStatus {
    pub file: String,
    pub name: String,
    /// Time between two evaluations.
    pub interval: DurationMs,
    /// Maximum number of series or alerts per rule.
    pub limit: i64,
    /// The names of the tenants that a federated group reads. Empty for other groups.
    pub source_tenants: Vec<TenantId>,
    /// The last evaluation.
    pub timing: Option<EvaluationTiming>,
    /// In the order of evaluation.
    pub rules: Vec<RuleStatus>,
}

/// The state of a rule in the API.
#[derive(Clone, Debug, PartialEq)]
pub struct RuleStatus {
    /// The name of the series or of the alert.
    pub name: String,
    /// The expression as Prometheus prints it.
    pub query: Arc<str>,
    /// Labels of rule and group as written.
    pub labels: BTreeMap<String, String>,
    pub health: RuleHealth,
    /// The error of the last evaluation.
    pub last_error: Option<String>,
    /// The last evaluation.
    pub timing: Option<EvaluationTiming>,
    /// The additional fields of alerting rules.
    pub alerting: Option<AlertingStatus>,
    /// Sorted by their text.
    pub empty_selectors: Vec<EmptySelector>,
    /// `None` if the rule has results, or was not diagnosed yet.
    pub diagnosis: Option<Arc<Diagnosis>>,
}

/// A selector that a rule needs, and that matched no series in the last evaluation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EmptySelector {
    /// The selector's text, without range and modifiers.
    pub selector: Arc<str>,
    /// The first of the evaluations in a row in which it matched nothing.
    pub since: TimestampMs,
    /// Whether it matched series in an earlier evaluation of this process.
    pub has_matched: bool,
}

/// The additional fields of alerting rules.
#[derive(Clone, Debug, PartialEq)]
pub struct AlertingStatus {
    /// `for` of the rule.
    pub for_duration: DurationMs,
    /// `keep_firing_for` of the rule.
    pub keep_firing_for: DurationMs,
    /// Annotations as written.
    pub annotations: BTreeMap<String, String>,
    /// Pending and firing alerts, sorted by labels.
    pub alerts: Vec<Alert>,
}

impl AlertingStatus {
    /// The most severe state of the alerts: firing, then pending, then inactive.
    pub fn state(&self) -> AlertState {
        self.alerts.iter().map(|alert| alert.state).max().unwrap_or(AlertState::Inactive)
    }
}
