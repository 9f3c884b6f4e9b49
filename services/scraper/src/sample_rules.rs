//! Converts the labels in a body to those of the stored series. Source: `mutateSampleLabels`,
//! `mutateReportSampleLabels` and `verifyLabelLimits` of Prometheus `scrape/scrape.go`.

use std::sync::Arc;

use config::{NameValidation, RelabelAction};
use exposition::{LabelsError, LabelsScratch};
use model::{Labels, LabelsBuilder, METRIC_NAME};
use relabel::Verdict;

use crate::body::BodyReadError;
use crate::settings::JobSettings;

const EXPORTED_PREFIX: &str = "exported_";

/// The rules for one target.
#[derive(Clone)]
pub(crate) struct SampleRules {
    pub(crate) job: Arc<JobSettings>,
    /// Labels that are added to all series of the target.
    pub(crate) target_labels: Labels,
}

/// Why a series is invalid. The whole scrape fails then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum SeriesError {
    #[error("missing metric name (__name__ label)")]
    NoName,
    #[error("invalid metric name or label names: {0}")]
    Names(String),
    #[error("label_limit exceeded (metric: {metric}, number of labels: {count}, limit: {limit})")]
    Labels { metric: String, count: usize, limit: u64 },
    #[error(
        "label_name_length_limit exceeded (metric: {metric}, label name: {name}, length: {length}, limit: {limit})"
    )]
    NameLength { metric: String, name: String, length: usize, limit: u64 },
    #[error(
        "label_value_length_limit exceeded (metric: {metric}, label name: {name}, value: {value:?}, length: {length}, limit: {limit})"
    )]
    ValueLength { metric: String, name: String, value: String, length: usize, limit: u64 },
}

impl SeriesError {
    /// Whether a limit of the configuration was exceeded.
    pub(crate) fn is_limit(&self) -> bool {
        !matches!(self, SeriesError::NoName | SeriesError::Names(_))
    }
}

impl SampleRules {
    /// Returns the labels to store, or `None` if relabelling drops the series.
    pub(crate) fn apply(&self, exposed: &LabelsScratch) -> Result<Option<Labels>, BodyReadError> {
        let Some(labels) = self.relabelled(exposed)? else { return Ok(None) };
        let Some(name) = labels.metric_name() else { return Err(SeriesError::NoName.into()) };
        let scheme = self.job.config.name_validation;
        if !has_valid_names(scheme, name, &labels) {
            return Err(SeriesError::Names(labels.to_string()).into());
        }
        self.check_limits(name, &labels)?;
        Ok(Some(labels))
    }

    /// Like [`SampleRules::apply`], for labels that were checked before.
    pub(crate) fn relabelled(&self, exposed: &LabelsScratch) -> Result<Option<Labels>, LabelsError> {
        let mut builder = self.with_target_labels(exposed)?;
        if relabel::process(&self.job.metric_relabel, &mut builder) == Verdict::Drop {
            return Ok(None);
        }
        Ok(Some(builder.build()).filter(|labels| !labels.is_empty()))
    }

    /// The index of the rule that drops a series. `None` also if the rules only remove all of its labels.
    pub(crate) fn dropping_rule(&self, exposed: &LabelsScratch) -> Option<usize> {
        relabel::dropping_rule(&self.job.metric_relabel, &mut self.with_target_labels(exposed).ok()?)
    }

    fn with_target_labels(&self, exposed: &LabelsScratch) -> Result<LabelsBuilder, LabelsError> {
        let labels = exposed.to_labels()?;
        let mut builder = LabelsBuilder::from_labels(&labels);
        if self.job.config.honor_labels {
            // A label that is exposed with an empty value stays absent. `/federate` uses this to keep series free of
            // the target's labels.
            for l in self.target_labels.iter().filter(|l| exposed.iter().all(|(name, _)| name != l.name)) {
                builder.set(l.name, l.value);
            }
        } else {
            self.set_target_labels(&labels, &mut builder);
        }
        Ok(builder)
    }

    /// Whether `metric_relabel_configs` do more than drop series.
    pub(crate) fn changes_labels(&self) -> bool {
        use RelabelAction::{Drop, DropEqual, Keep, KeepEqual};
        self.job.metric_relabel.iter().any(|rule| !matches!(rule.action(), Keep | Drop | KeepEqual | DropEqual))
    }

    /// The value that all series of the target have for this label. `None` if they may differ.
    pub(crate) fn fixed_value(&self, name: &str) -> Option<&str> {
        let may_change =
            self.job.config.honor_labels || self.job.metric_relabel.iter().any(|rule| rule.may_change(name));
        self.target_labels.get(name).filter(|_| !may_change)
    }

    fn set_target_labels(&self, labels: &Labels, builder: &mut LabelsBuilder) {
        let mut conflicts: Vec<(&str, &str)> = Vec::new();
        for l in &self.target_labels {
            if let Some(exposed) = labels.get(l.name) {
                conflicts.push((l.name, exposed));
            }
            builder.set(l.name, l.value);
        }
        // Shorter names first: `exported_a` must exist before a free name for `exported_a` itself is chosen.
        conflicts.sort_by_key(|(name, _)| name.len());
        for (name, exposed) in conflicts {
            let mut name = format!("{EXPORTED_PREFIX}{name}");
            while !builder.get(&name).is_empty() {
                name.insert_str(0, EXPORTED_PREFIX);
            }
            builder.set(&name, exposed);
        }
    }

    fn check_limits(&self, name: &str, labels: &Labels) -> Result<(), SeriesError> {
        let limits = &self.job.config.limits;
        let metric = || first_chars(name);
        let count = if limits.labels > 0 { labels.len() } else { 0 };
        if limits.labels > 0 && count as u64 > limits.labels {
            return Err(SeriesError::Labels { metric: metric(), count, limit: limits.labels });
        }
        if limits.label_name_length == 0 && limits.label_value_length == 0 {
            return Ok(());
        }
        for l in labels {
            let length = l.name.len();
            let limit = limits.label_name_length;
            if limit > 0 && length as u64 > limit {
                return Err(SeriesError::NameLength { metric: metric(), name: first_chars(l.name), length, limit });
            }
            let length = l.value.len();
            let limit = limits.label_value_length;
            if limit > 0 && length as u64 > limit {
                let name = first_chars(l.name);
                let value = first_chars(l.value);
                return Err(SeriesError::ValueLength { metric: metric(), name, value, length, limit });
            }
        }
        Ok(())
    }

    /// The labels of `up` and the other report series. As in Prometheus, a label `exported_x` of the target is removed
    /// if the target also has a label `x`.
    pub(crate) fn report_labels(&self, name: &str) -> Labels {
        let mut builder = LabelsBuilder::default();
        builder.set(METRIC_NAME, name);
        for l in &self.target_labels {
            builder.del(&format!("{EXPORTED_PREFIX}{}", l.name));
            builder.set(l.name, l.value);
        }
        builder.build()
    }
}

fn has_valid_names(scheme: NameValidation, name: &str, labels: &Labels) -> bool {
    scheme.allows_metric_name(name) && labels.iter().all(|l| scheme.allows_label_name(l.name))
}

/// The first 50 characters, like Go's `%.50s`.
fn first_chars(text: &str) -> String {
    text.chars().take(50).collect()
}
