//! Estimates the memory of definitions, alerts and recorded series.

use std::collections::BTreeMap;

use limits::{Exceeded, Reservation};
use promql_engine::VectorSample;
use rule_status::Alert;

use crate::definition::{GroupDefinition, RuleDefinition};

/// The memory of an alert besides its texts: its copies in the state, the status and the changes, and its map of
/// annotations.
const ALERT_BYTES: usize = 1024;
/// Labels are in the alert, the stored state, the encoded changes, and the series `ALERTS` and `ALERTS_FOR_STATE`.
pub(crate) const LABEL_COPIES: usize = 3 + SERIES_OF_ALERT;
const SERIES_OF_ALERT: usize = 2;
/// Annotations are in the alert, the stored state, and the result of the next evaluation.
pub(crate) const ANNOTATION_COPIES: usize = 3;
/// The memory of a recorded series besides its labels.
const SERIES_BYTES: usize = 64;
/// The memory of a map entry besides its texts.
const ENTRY_BYTES: usize = 64;
/// The memory of a rule besides its expression and texts: its definition, state and status.
const RULE_BYTES: usize = 1024;
/// The memory of a parsed template that has actions, and of each byte between their braces.
const TEMPLATE_BYTES: usize = 1024;
const ACTION_BYTES_PER_BYTE: usize = 32;
/// Growth up to this size takes precedence over other purposes, so that dashboards cannot fail usual rules.
const URGENT_BYTES_MAX: usize = 1 << 20;

impl GroupDefinition {
    /// Estimated memory of the loaded group without its alerts. It is held twice: by its source and by its evaluation.
    pub fn memory(&self) -> usize {
        let of_rule = if self.failure.is_none() { RuleDefinition::memory } else { RuleDefinition::memory_unparsed };
        self.rules.iter().map(of_rule).sum()
    }
}

impl RuleDefinition {
    pub(crate) fn memory(&self) -> usize {
        let templates = self.alerting().into_iter().flat_map(|a| a.annotations.values().chain(self.labels.values()));
        self.memory_unparsed() + templates.map(|text| template_bytes(text)).sum::<usize>()
    }

    /// Estimated memory of the rule without parsed templates.
    fn memory_unparsed(&self) -> usize {
        let annotations = self.alerting().map_or(0, |alerting| map_bytes(&alerting.annotations));
        let texts = self.name.len() + self.query.len() + map_bytes(&self.labels) + annotations;
        RULE_BYTES + 2 * self.expr.memory() + 4 * texts
    }
}

/// The minimum memory of the alerts or series that the rule makes of these elements, without the texts that its
/// templates give.
pub(crate) fn result_bytes(rule: &RuleDefinition, elements: &[VectorSample]) -> usize {
    // The rule drops the name of the metric, or replaces it.
    let of_element = |element: &VectorSample| {
        let kept = element.labels.iter().filter(|label| label.name != model::METRIC_NAME);
        kept.filter(|label| !rule.labels.contains_key(label.name)).map(|l| l.name.len() + l.value.len()).sum::<usize>()
    };
    let labels: usize = elements.iter().map(of_element).sum();
    let Some(alerting) = rule.alerting() else {
        let added = rule.labels.iter().filter(|(_, value)| !value.is_empty());
        let added: usize = added.map(|(name, value)| name.len() + value.len()).sum();
        return labels + elements.len() * (SERIES_BYTES + rule.name.len() + added);
    };
    let names: usize = alerting.annotations.keys().map(|name| ENTRY_BYTES + name.len()).sum();
    LABEL_COPIES * labels + elements.len() * (ALERT_BYTES + LABEL_COPIES * rule.name.len() + ANNOTATION_COPIES * names)
}

/// Estimated memory of an alert without its series.
pub(crate) fn alert_bytes(alert: &Alert) -> usize {
    let labels = (LABEL_COPIES - SERIES_OF_ALERT) * alert.labels.as_packed().len();
    ALERT_BYTES + labels + ANNOTATION_COPIES * map_bytes(&alert.annotations)
}

pub(crate) fn series_bytes(labels: &model::Labels) -> usize {
    SERIES_BYTES + labels.as_packed().len()
}

/// Resizes a reservation, urgently if it is small. The budget's own limit and the tenant's share always apply.
pub(crate) fn resize(reservation: &mut Reservation, bytes: usize) -> Result<(), Exceeded> {
    if bytes <= URGENT_BYTES_MAX { reservation.resize_urgently(bytes) } else { reservation.resize(bytes) }
}

fn map_bytes(map: &BTreeMap<String, String>) -> usize {
    map.iter().map(|(name, value)| ENTRY_BYTES + name.len() + value.len()).sum()
}

fn template_bytes(text: &str) -> usize {
    let actions = text.split("{{").skip(1).map(|rest| rest.rfind("}}").unwrap_or(rest.len()) + "{{}}".len());
    // The nodes of a shorter action take as much memory as those of one of this length.
    const ACTION_LEN_MIN: usize = 24;
    match actions.map(|len| len.max(ACTION_LEN_MIN)).sum::<usize>() {
        0 => 0,
        bytes => TEMPLATE_BYTES + bytes * ACTION_BYTES_PER_BYTE,
    }
}
