//! The endpoint `status/self_metrics`: the metrics of `/metrics` as ProtoJSON of `io.prometheus.client.MetricFamily`.

use std::collections::BTreeMap;

use exposition::{Entry, ExpositionFormat, LabelsScratch, Parser};
use model::MetricType;
use regexp::Regexp;
use serde_json::{Value, json};

use super::Api;
use super::error::ApiError;
use super::form::Form;
use super::response::{ApiResponse, ApiResult};

pub(crate) async fn self_metrics(api: &Api, form: &Form) -> ApiResult {
    let pattern = String::from_utf8_lossy(form.get("metric_name_pattern")).into_owned();
    let filter = api.parse_parameter(form, move |memory| {
        let filter = Regexp::matcher(if pattern.is_empty() { ".*" } else { &pattern });
        filter.inspect(|filter| _ = memory.grow(filter.memory()))
    });
    let filter = filter.await?.map_err(|error| ApiError::bad_data(format!("invalid metric_name_pattern: {error}")))?;
    let metrics = api.sources.process.metrics.clone();
    let json = api.compute(move || families(&metrics.encode(), &filter).map(|all| all.to_string())).await??;
    Ok(ApiResponse::data(|out| out.extend_from_slice(json.as_bytes())))
}

struct Family {
    help: String,
    metric_type: MetricType,
    /// The values by labels, without `le` and `quantile`.
    metrics: BTreeMap<Vec<(String, String)>, Value>,
}

/// Converts our own page of OpenMetrics, in which `HELP` precedes `TYPE`. Families without metrics are left out.
fn families(page: &str, filter: &Regexp) -> Result<Value, ApiError> {
    let mut families: BTreeMap<String, Family> = BTreeMap::new();
    let mut parser = Parser::new(ExpositionFormat::OpenMetrics, page.as_bytes());
    let mut labels = LabelsScratch::new();
    let mut help = String::new();
    let mut name = String::new();
    while let Some(entry) = parser.next().map_err(ApiError::internal)? {
        match entry {
            Entry::Help { text, .. } => help = text.into_owned(),
            Entry::Type { family, metric_type } => {
                let suffix = match metric_type {
                    MetricType::Counter => "_total",
                    MetricType::Info => "_info",
                    _ => "",
                };
                name = format!("{}{suffix}", String::from_utf8_lossy(family));
                if filter.is_match(&name) {
                    let family = Family { help: std::mem::take(&mut help), metric_type, metrics: BTreeMap::new() };
                    families.entry(name.clone()).or_insert(family);
                }
            }
            Entry::Series(series) => {
                if let Some(family) = families.get_mut(&name) {
                    series.labels(&mut labels).map_err(ApiError::internal)?;
                    family.add(&name, &labels, series.sample.value);
                }
            }
            Entry::Unit { .. } | Entry::Comment(_) => {}
        }
    }
    Ok(families
        .iter()
        .filter(|(_, family)| !family.metrics.is_empty())
        .map(|(name, family)| family.json(name))
        .collect())
}

impl Family {
    fn add(&mut self, name: &str, labels: &LabelsScratch, value: f64) {
        let label = |wanted: &str| labels.iter().find(|(name, _)| *name == wanted).map_or("", |(_, value)| value);
        let bound_label = match self.metric_type {
            MetricType::Histogram => "le",
            MetricType::Summary => "quantile",
            _ => "",
        };
        let others = labels.iter().filter(|(name, _)| !["__name__", bound_label].contains(name));
        let metric = self.metrics.entry(others.map(|(name, value)| (name.into(), value.into())).collect()).or_default();
        // ProtoJSON writes integers of 64 bits as texts.
        let count = (value as u64).to_string();
        match (label("__name__").strip_prefix(name), label(bound_label).parse::<f64>()) {
            (Some("_count"), _) => metric["sampleCount"] = json!(count),
            (Some("_sum"), _) => metric["sampleSum"] = number(value),
            // `sampleCount` stands for the last bucket.
            (Some("_bucket"), Ok(f64::INFINITY)) => {}
            (Some("_bucket"), Ok(bound)) => {
                push(&mut metric["bucket"], json!({"cumulativeCount": count, "upperBound": number(bound)}));
            }
            (_, Ok(quantile)) => push(&mut metric["quantile"], json!({"quantile": quantile, "value": number(value)})),
            (_, Err(_)) => metric["value"] = number(value),
        }
    }

    fn json(&self, name: &str) -> Value {
        let type_name = match self.metric_type {
            MetricType::Counter => "counter",
            MetricType::Histogram => "histogram",
            MetricType::Summary => "summary",
            MetricType::Unknown => "untyped",
            _ => "gauge",
        };
        let mut metrics = Vec::new();
        for (labels, values) in &self.metrics {
            let mut metric = json!({type_name: values});
            for (name, value) in labels {
                push(&mut metric["label"], json!({"name": name, "value": value}));
            }
            metrics.push(metric);
        }
        json!({"name": name, "help": self.help, "type": type_name.to_uppercase(), "metric": metrics})
    }
}

/// Appends to a list that may not exist yet.
fn push(list: &mut Value, item: Value) {
    match list {
        Value::Array(items) => items.push(item),
        _ => *list = json!([item]),
    }
}

fn number(value: f64) -> Value {
    match value {
        f64::INFINITY => json!("Infinity"),
        f64::NEG_INFINITY => json!("-Infinity"),
        _ if value.is_nan() => json!("NaN"),
        _ => json!(value),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_type_has_its_message() {
        let page = "# HELP c C.\n# TYPE c counter\nc_total{a=\"\\\"\"} 3\n# HELP empty E.\n# TYPE empty gauge\n\
            # HELP h H.\n# TYPE h histogram\nh_sum 0.25\nh_count 2\nh_bucket{le=\"0.5\"} 1\nh_bucket{le=\"+Inf\"} 2\n\
            # HELP other O.\n# TYPE other gauge\nother 1\n# HELP g G.\n# TYPE g gauge\ng{le=\"1\"} +Inf\n\
            # HELP s S.\n# TYPE s summary\ns{quantile=\"0.5\"} NaN\ns_sum 0\ns_count 0\n# EOF\n";
        let expected = json!([
            {"name": "c_total", "help": "C.", "type": "COUNTER",
             "metric": [{"label": [{"name": "a", "value": "\""}], "counter": {"value": 3.0}}]},
            {"name": "g", "help": "G.", "type": "GAUGE",
             "metric": [{"label": [{"name": "le", "value": "1"}], "gauge": {"value": "Infinity"}}]},
            {"name": "h", "help": "H.", "type": "HISTOGRAM", "metric": [{"histogram":
                {"sampleCount": "2", "sampleSum": 0.25, "bucket": [{"cumulativeCount": "1", "upperBound": 0.5}]}}]},
            {"name": "s", "help": "S.", "type": "SUMMARY", "metric": [{"summary":
                {"sampleCount": "0", "sampleSum": 0.0, "quantile": [{"quantile": 0.5, "value": "NaN"}]}}]},
        ]);
        assert_eq!(families(page, &Regexp::matcher(".|c_total|empty").unwrap()).ok(), Some(expected));
    }
}
