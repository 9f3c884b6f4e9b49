//! Evaluates recording rules: from elements of a query to samples. Source: `RecordingRule.Eval` of
//! `rules/recording.go`.

use std::collections::HashSet;

use model::{LabelsBuilder, METRIC_NAME};
use promql_engine::VectorSample;

use crate::definition::RuleDefinition;
use crate::error::RuleError;
use crate::group::{RuleSample, value_of};

/// Returns the samples to write, or the error of the rule.
pub(crate) fn samples(rule: &RuleDefinition, elements: Vec<VectorSample>) -> Result<Vec<RuleSample>, RuleError> {
    let mut seen = HashSet::with_capacity(elements.len());
    let mut samples = Vec::with_capacity(elements.len());
    for element in elements {
        let mut labels = LabelsBuilder::from_labels(&element.labels);
        labels.set(METRIC_NAME, &rule.name);
        for (name, value) in &rule.labels {
            labels.set(name, value);
        }
        let labels = labels.build();
        if !seen.insert(labels.clone()) {
            return Err(RuleError::DuplicateSeries);
        }
        samples.push(RuleSample { labels, value: value_of(&element) });
    }
    Ok(samples)
}
