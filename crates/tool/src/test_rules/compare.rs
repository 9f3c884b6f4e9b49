//! Compares alerts and samples with the expected ones.

use std::collections::BTreeMap;

use config::rule_tests::{AlertTest, ExpectedSample, ExpressionTest};
use model::quote::Quoted;
use model::{SampleValue, TimestampMs};
use promql::numbers::format_e;
use promql::{SequenceValue, parse_expr, parse_metric, parse_series_desc, test_expression};
use rules::simulation::Simulation;
use rules::template_samples;

use super::Run;
use super::print::{indented, labels_text};

/// A firing alert.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Fired {
    pub(super) labels: BTreeMap<String, String>,
    pub(super) annotations: BTreeMap<String, String>,
}

/// Compares firing alerts with the expected ones. The error describes the difference.
pub(super) fn alerts(test: &AlertTest, test_name: &str, mut fired: Vec<Fired>, diff: bool) -> Result<(), String> {
    let expected = test.expected.iter().map(|(labels, annotations)| {
        let mut labels = labels.clone();
        labels.insert("alertname".to_owned(), test.alertname.clone());
        Fired { labels, annotations: annotations.clone() }
    });
    let mut expected: Vec<Fired> = expected.collect();
    expected.sort();
    fired.sort();
    if expected == fired {
        return Ok(());
    }
    let test_name = if test_name.is_empty() { String::new() } else { format!("    name: {test_name},\n") };
    let head = format!("{test_name}    alertname: {}, time: {}, \n", test.alertname, test.eval_time);
    const INDENT: &str = "            ";
    if diff {
        let diff = super::diff::alerts(&expected, &fired);
        return Err(format!("{head}        diff: {}", indented(&diff, INDENT)));
    }
    let [expected, fired] = [expected, fired].map(|alerts| indented(&alerts_text(&alerts), INDENT));
    Err(format!("{head}        exp:{expected}, \n        got:{fired}"))
}

fn alerts_text(alerts: &[Fired]) -> String {
    let text = |(index, alert): (usize, &Fired)| {
        let [labels, annotations] = [&alert.labels, &alert.annotations].map(labels_text);
        format!("{index}:{}", indented(&format!("\nLabels:{labels}\nAnnotations:{annotations}"), "  "))
    };
    if alerts.is_empty() {
        return "[]".to_owned();
    }
    format!("[\n{}\n]", alerts.iter().enumerate().map(text).collect::<Vec<_>>().join(",\n"))
}

/// An expected or actual sample.
#[derive(Clone, Debug)]
struct ComparedSample {
    labels: BTreeMap<String, String>,
    value: f64,
    /// The histogram in the notation of test scripts. Empty for a float.
    histogram: String,
}

/// Compares the result of a query with the expected samples. The error describes the difference.
pub(super) fn expression(test: &ExpressionTest, run: &Run<'_>, simulation: &Simulation) -> Result<(), String> {
    let head = format!("    expr: {}, time: {},", Quoted(test.expr.as_bytes()), test.eval_time);
    let failed = |e: String| format!("{head} err: {e}");
    let mut found = query(test, run, simulation).map_err(failed)?;
    let expected = test
        .expected
        .iter()
        .map(|sample| expected_sample(sample).map_err(|e| format!("labels {}: {e}", Quoted(sample.labels.as_bytes()))));
    let mut expected = expected.collect::<Result<Vec<ComparedSample>, String>>().map_err(failed)?;
    expected.sort_by(|a, b| a.labels.cmp(&b.labels));
    found.sort_by(|a, b| a.labels.cmp(&b.labels));
    let same = |(a, b): (&ComparedSample, &ComparedSample)| {
        let near = |a: f64, b: f64| run.tests.file.fuzzy_compare && (a.next_down() == b || a.next_up() == b);
        a.labels == b.labels && a.histogram == b.histogram && (a.value == b.value || near(a.value, b.value))
    };
    if expected.len() == found.len() && expected.iter().zip(&found).all(same) {
        return Ok(());
    }
    Err(format!("{head}\n        exp: {}\n        got: {}", samples_text(&expected), samples_text(&found)))
}

fn query(test: &ExpressionTest, run: &Run<'_>, simulation: &Simulation) -> Result<Vec<ComparedSample>, String> {
    let expr = parse_expr(&test.expr, &run.options.promql).map_err(|e| e.to_string())?;
    let at = TimestampMs(run.begin().0 + test.eval_time.0);
    let result = simulation.query(&expr, at).map_err(|e| e.to_string())?;
    let found = template_samples(result.value).map_err(|e| e.to_string())?.into_iter().map(|sample| {
        let (value, histogram) = match &sample.value {
            SampleValue::Float(v) => (*v, String::new()),
            SampleValue::FloatHistogram(h) => (0.0, test_expression(h)),
            SampleValue::Histogram(h) => (0.0, test_expression(&h.to_float())),
        };
        let labels = sample.labels.iter().map(|label| (label.name.to_owned(), label.value.to_owned())).collect();
        ComparedSample { labels, value, histogram }
    });
    Ok(found.collect())
}

fn expected_sample(sample: &ExpectedSample) -> Result<ComparedSample, String> {
    let metric = parse_metric(&sample.labels).map_err(|e| e.to_string())?;
    let labels = metric.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    if sample.histogram.is_empty() {
        return Ok(ComparedSample { labels, value: sample.value, histogram: String::new() });
    }
    let series = parse_series_desc(format!("{{}} {}", sample.histogram), &|a, _, _| Ok(a.clone()));
    let values = series.map_err(|e| e.to_string())?.values;
    let histogram = match values.as_slice() {
        [SequenceValue::Histogram { histogram, .. }] => test_expression(histogram),
        [SequenceValue::Float(v)] => return Err(format!("expected histogram, got {v:.6}")),
        [SequenceValue::Omitted] => return Err("expected histogram, got _".to_owned()),
        values => return Err(format!("expected 1 value, got {}", values.len())),
    };
    Ok(ComparedSample { labels, value: sample.value, histogram })
}

fn samples_text(samples: &[ComparedSample]) -> String {
    let text = |sample: &ComparedSample| {
        let labels = labels_text(&sample.labels);
        if sample.histogram.is_empty() {
            format!("{labels} {}", format_e(sample.value).replace('e', "E"))
        } else {
            format!("{labels} {}", sample.histogram)
        }
    };
    if samples.is_empty() { "nil".to_owned() } else { samples.iter().map(text).collect::<Vec<_>>().join(", ") }
}
