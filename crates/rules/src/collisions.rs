//! Handles rules of a group that write the same series with the same timestamp. Prometheus' storage keeps the first
//! value and rejects the others. Narthex' storage would join the values, as it must for repeated remote writes, so the
//! group rejects them itself.

use std::collections::HashMap;

use model::{Labels, SampleValue, TimestampMs, stale_nan};
use promql::numbers::format_g;

use crate::group::RuleSample;

/// The values that rules with the same series name wrote for one timestamp.
#[derive(Debug, Default)]
pub(crate) struct SampleCollisions {
    at: TimestampMs,
    written: HashMap<Labels, SampleValue>,
}

impl SampleCollisions {
    /// Removes samples from `samples` that differ from an earlier value for `at`. Returns the last error.
    pub(crate) fn reject(&mut self, at: TimestampMs, samples: &mut Vec<RuleSample>) -> Option<String> {
        if at != self.at {
            self.at = at;
            self.written.clear();
        }
        let mut error = None;
        samples.retain(|sample| match self.written.get(&sample.labels) {
            None => {
                self.written.insert(sample.labels.clone(), sample.value.clone());
                true
            }
            Some(existing) if existing.means(&sample.value) => true,
            Some(existing) => {
                error = Some(duplicate_error(at, existing, &sample.value));
                false
            }
        });
        error
    }

    /// Removes series from `ended` that have a value for `at`. Call it after [`SampleCollisions::reject`].
    pub(crate) fn retain_ended(&mut self, ended: &mut Vec<Labels>) {
        ended.retain(|labels| match self.written.get(labels) {
            None => {
                self.written.insert(labels.clone(), SampleValue::Float(stale_nan()));
                true
            }
            Some(_) => false,
        });
    }
}

/// Prometheus' error for a second value with the same timestamp.
pub(crate) fn duplicate_error(at: TimestampMs, existing: &SampleValue, new: &SampleValue) -> String {
    match (existing, new) {
        (SampleValue::Float(existing), SampleValue::Float(new)) => format!(
            "duplicate sample for timestamp {at}; overrides not allowed: existing {}, new value {}",
            format_g(*existing),
            format_g(*new)
        ),
        _ => "duplicate sample for timestamp".to_owned(),
    }
}
