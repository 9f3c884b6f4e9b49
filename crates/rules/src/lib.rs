//! Evaluates rule groups like Prometheus 3.14, without a clock and without I/O. The input is times, query results and
//! the previous state. The output is samples, changes of alerts, and notifications.
//!
//! An evaluation of a group at the time `at` has these steps for each rule:
//!
//! 1. The caller evaluates the query of the rule at [`RuleGroupState::query_time`].
//! 2. [`RuleResult`] expands the templates. [`RuleGroupState::decide`] determines the consequences, without applying
//!    them.
//! 3. The caller stores [`RuleDecision::changes`], so that alerts survive a restart.
//! 4. [`RuleGroupState::apply`] applies the decision and returns the samples to write. [`RuleGroupState::written`]
//!    records what the storage rejected.
//! 5. [`RuleGroupState::notify`] returns the alerts to send.
//!
//! After the last rule, the caller ends [`RuleGroupState::removed_series`], the series of rules that a reload removed.
//!
//! [`simulation`] runs these steps with series in memory, for `narthex tool test rules` and for tests.
//! [`AlertPreview`] finds the episodes of a rule in the past.

mod alerting;
mod annotations;
mod collisions;
mod definition;
mod dependencies;
mod empty_selectors;
mod error;
mod expansion;
#[doc(hidden)]
pub mod fuzzing;
mod grants;
mod group;
mod holds;
mod load;
mod memory;
mod preview;
mod recording;
mod restore;
mod schedule;
mod sending;
pub mod simulation;
mod state;
mod tenancy;

pub use alerting::{Alerts, TemplateContext, template_samples};
pub use config::rule_files::RuleFileError;
pub use definition::{AlertingDefinition, GroupDefinition, RuleDefinition, RuleKind};
pub use dependencies::{SharedSelector, batches, reads, shared_selectors};
pub use error::RuleError;
pub use expansion::{EVALUATION_STEPS_MAX, RuleResult};
pub use grants::propagate_missing_grants;
pub use group::{RejectedSample, RuleDecision, RuleGroupState, RuleSample, RuleWrite};
pub use holds::{Holds, Transition};
pub use load::{LoadOptions, LoadedFile, load, load_failing_group, load_group, load_group_within, load_wrapped};
pub use preview::{AlertPreview, Episode, PreviewError, PreviewOptions, PreviewOutcome};
pub use restore::ForState;
pub use rule_status::{
    Alert, AlertState, AlertingStatus, Delivery, Diagnosis, DiagnosisReason, EmptySelector, EvaluationTiming,
    GroupStatus, Notification, QueryFix, RuleHealth, RuleStatus, TimeNs,
};
pub use schedule::{EvaluationSchedule, EvaluationSlot};
pub use sending::SendSettings;
pub use state::{AlertChange, AlertStates, BadChanges, RuleKey};
pub use template::ExternalUrl;

#[cfg(test)]
mod tests;
