//! Evaluates alerting rules: from elements of a query to alerts. Source: `AlertingRule.Eval` of `rules/alerting.go`.

use std::collections::{BTreeMap, HashSet};

use model::{Labels, LabelsBuilder, METRIC_NAME, SampleValue};
use promql_engine::{Value, VectorSample};
use rule_status::{Alert, AlertDelays, TimeNs};
use template::{ExternalUrl, Query, Sample};

use crate::definition::{AlertingDefinition, GroupDefinition, RuleDefinition};
use crate::error::RuleError;
use crate::group::{RuleSample, elements_of, value_of};
use crate::holds::{Holds, unless_held};

/// Name of the series with active alerts.
pub(crate) const ALERTS: &str = "ALERTS";
/// Name of the series that store when alerts became active.
pub(crate) const ALERTS_FOR_STATE: &str = "ALERTS_FOR_STATE";
pub(crate) const ALERT_NAME: &str = "alertname";
const ALERT_STATE: &str = "alertstate";

/// Alerts of a rule by their labels.
pub type Alerts = BTreeMap<Labels, Alert>;

/// What templates need from the server.
#[derive(Clone, Copy)]
pub struct TemplateContext<'a> {
    /// The URL of the server for users.
    pub external_url: &'a ExternalUrl,
    /// Evaluates queries in templates, at the time of the evaluation without `query_offset`.
    pub query: &'a Query<'a>,
    /// Called with the result of each expansion, for metrics.
    pub on_expanded: &'a dyn Fn(Result<(), ()>),
}

/// Converts the result of a query for the template function `query`.
pub fn template_samples(value: Value) -> Result<Vec<Sample>, RuleError> {
    let elements = elements_of(value)?;
    Ok(elements.iter().map(|element| Sample { labels: element.labels.clone(), value: value_of(element) }).collect())
}

/// An evaluation of an alerting rule.
pub(crate) struct AlertEvaluation<'a> {
    pub(crate) group: &'a GroupDefinition,
    pub(crate) rule: &'a RuleDefinition,
    pub(crate) alerting: &'a AlertingDefinition,
    pub(crate) at: TimeNs,
}

impl AlertingDefinition {
    pub(crate) fn delays(&self) -> AlertDelays {
        AlertDelays { for_duration: self.for_duration, keep_firing_for: self.keep_firing_for }
    }
}

impl AlertEvaluation<'_> {
    /// The alerts after this evaluation, whose query returned `elements`. `texts` are the expanded templates of all
    /// elements.
    pub(crate) fn next_alerts(
        &self,
        alerts: &Alerts,
        holds: Option<&dyn Holds>,
        elements: &[VectorSample],
        texts: Vec<String>,
    ) -> Result<Alerts, RuleError> {
        let mut texts = texts.into_iter();
        let delays = self.alerting.delays();
        let mut seen: HashSet<Labels> = HashSet::with_capacity(elements.len());
        let mut next = Alerts::new();
        let mut insert = |old: Option<&Alert>, new: Option<Alert>| {
            if let Some(alert) = unless_held(holds, old, new, self.at) {
                next.insert(alert.labels.clone(), alert);
            }
        };
        for element in elements {
            let new = self.alert_of(element, &mut texts);
            if !seen.insert(new.labels.clone()) {
                return Err(RuleError::DuplicateAlerts);
            }
            let old = alerts.get(&new.labels);
            let alert = match old {
                Some(old) => old.seen(new, delays, self.at),
                None => new.held(delays, self.at),
            };
            insert(old, Some(alert));
        }
        for alert in alerts.values().filter(|alert| !seen.contains(&alert.labels)) {
            insert(Some(alert), alert.unseen(delays, self.at));
        }
        Ok(next)
    }

    /// Creates the alert for an element, as if the element were new.
    fn alert_of(&self, element: &VectorSample, texts: &mut impl Iterator<Item = String>) -> Alert {
        let labels = self.labels_of(element, texts);
        let names = self.alerting.annotation_templates.iter().map(|template| template.name.clone());
        Alert::new(labels, names.zip(texts).collect(), element.value, self.at)
    }

    /// The labels of the alert for an element. Takes one of `texts` for each label of the rule.
    pub(crate) fn labels_of(&self, element: &VectorSample, texts: &mut impl Iterator<Item = String>) -> Labels {
        let mut labels = LabelsBuilder::from_labels(&element.labels);
        labels.del(METRIC_NAME);
        for (template, text) in self.alerting.label_templates.iter().zip(texts) {
            labels.set(&template.name, &text);
        }
        labels.set(ALERT_NAME, &self.rule.name);
        self.group.with_source_label(labels.build())
    }

    /// The samples of `ALERTS` and `ALERTS_FOR_STATE` for an alert.
    pub(crate) fn samples(&self, alert: &Alert) -> [RuleSample; 2] {
        let mut labels = self.series_labels(alert);
        labels.set(METRIC_NAME, ALERTS_FOR_STATE);
        #[expect(clippy::cast_precision_loss, reason = "2^53 s are 285 million years")]
        let since = alert.active_at.to_secs() as f64;
        let for_state = RuleSample { labels: labels.build(), value: SampleValue::Float(since) };
        labels.set(METRIC_NAME, ALERTS).set(ALERT_STATE, alert.state.as_str());
        [RuleSample { labels: labels.build(), value: SampleValue::Float(1.0) }, for_state]
    }

    /// The labels of the rule as written, replaced by those of the alert. If the template of a label expands to an
    /// empty text, the alert does not have the label, and its series have the text of the template, as in Prometheus.
    fn series_labels(&self, alert: &Alert) -> LabelsBuilder {
        let mut labels = LabelsBuilder::default();
        for (name, value) in &self.rule.labels {
            labels.set(name, value);
        }
        for label in &alert.labels {
            labels.set(label.name, label.value);
        }
        labels.set(ALERT_NAME, &self.rule.name);
        labels
    }
}
