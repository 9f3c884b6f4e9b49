//! Instant queries and their responses.

use std::collections::BTreeMap;

use serde::Deserialize;

use crate::{Classifier, RequestError, WritePlan};

pub const QUERY_HEADERS: [(&str, &str); 1] = [("content-type", "application/x-www-form-urlencoded")];

/// The body of an instant query.
pub fn query_form(query: &str, at_ms: i64) -> String {
    let query = model::percent::escape(query);
    // Only VictoriaMetrics knows `nocache`. Others ignore it. A window without any series needs its warning, too.
    format!("query={query}&time={}.{:03}&nocache=1&partial_response=true", at_ms / 1000, at_ms % 1000)
}

#[derive(Deserialize)]
pub struct InstantResponse {
    status: String,
    #[serde(default)]
    data: Results,
    #[serde(default)]
    error: String,
    #[serde(default)]
    warnings: Vec<String>,
    /// VictoriaMetrics sets this instead of a warning.
    #[serde(default, rename = "isPartial")]
    is_partial: bool,
    /// Narthex sets this if no later response will have the data that the warnings name.
    #[serde(default, rename = "missingIsPermanent")]
    missing_is_permanent: bool,
}

#[derive(Default, Deserialize)]
struct Results {
    result: Vec<Series>,
}

#[derive(Deserialize)]
struct Series {
    metric: BTreeMap<String, String>,
    #[serde(default)]
    values: Vec<(f64, String)>,
    value: Option<(f64, String)>,
}

impl InstantResponse {
    pub fn parse(body: &[u8]) -> Result<InstantResponse, RequestError> {
        let response: InstantResponse = serde_json::from_slice(body)?;
        if response.status == "success" { Ok(response) } else { Err(RequestError::Query(response.error)) }
    }

    /// `None` if the response is complete.
    pub fn warning(&self) -> Option<String> {
        self.warnings.first().cloned().or_else(|| self.is_partial.then(|| "the response is partial".to_owned()))
    }

    /// Whether missing samples will not return: the response is complete, or says that what it lacks is permanent.
    pub fn is_final(&self) -> bool {
        !self.is_partial && (self.warnings.is_empty() || self.missing_is_permanent)
    }

    /// Gives the samples of `(start, end]` to the classifier.
    pub fn add_samples(&self, plan: &WritePlan, start_ms: i64, end_ms: i64, classifier: &mut Classifier<'_>) {
        for series in &self.data.result {
            let key = plan.find(series.metric.iter().map(|(name, value)| (name.as_str(), value.as_str())));
            for (seconds, text) in &series.values {
                let at_ms = (seconds * 1000.0).round() as i64;
                // In Prometheus 2, range selectors include the start.
                if at_ms <= start_ms || at_ms > end_ms {
                    continue;
                }
                match key {
                    Some(key) => classifier.add(key, at_ms, number(text)),
                    None => classifier.add_phantom(&format!("{:?}", series.metric), at_ms, number(text)),
                }
            }
        }
    }

    /// Servers such as Thanos add their external labels to all series.
    pub(crate) fn remove_added_labels(&mut self) {
        for series in &mut self.data.result {
            series.metric.retain(|name, _| matches!(name.as_str(), "__name__" | "connection" | "run" | "series"));
        }
    }

    /// The sum of an instant vector.
    pub(crate) fn total(&self) -> f64 {
        self.data
            .result
            .iter()
            .filter_map(|series| series.value.as_ref())
            .fold(0.0, |total, (_, text)| total + number(text))
    }
}

/// No sample of a plan is NaN, so text that is no number counts as a wrong value.
fn number(text: &str) -> f64 {
    text.parse().unwrap_or(f64::NAN)
}
