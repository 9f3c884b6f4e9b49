//! Entry points for fuzzing. They must return for any input.

use model::{Labels, SampleValue, TimestampMs};

use crate::{AlertData, Environment, ExternalUrl, Sample, Template};

/// Parses the input as the template of an alert and expands it twice. The results must be equal.
pub fn fuzz_template(bytes: &[u8]) {
    let text = String::from_utf8_lossy(bytes);
    let Ok(template) = Template::for_alert("Fuzz", &text) else { return };
    let labels = |pairs: &[(&str, &str)]| Labels::from_pairs(pairs.iter().copied()).expect("unique names");
    let sample =
        |instance: &str, value| Sample { labels: labels(&[("instance", instance)]), value: SampleValue::Float(value) };
    let query = |expression: &str| match expression {
        "fails" => Err("the query failed".to_owned()),
        "" => Ok(Vec::new()),
        _ => Ok(vec![sample("b", 1.5), sample("a", f64::NAN)]),
    };
    let external_url = ExternalUrl::new("http://prom.example/path");
    let environment = Environment { now: TimestampMs(1_700_000_000_123), external_url: &external_url, query: &query };
    let data = AlertData {
        labels: labels(&[("instance", "web-1:9090"), ("job", "api")]).into(),
        external_labels: labels(&[("cluster", "eu")]).into(),
        value: SampleValue::Float(42.5),
    };
    let expanded = template.expand(&data, &environment);
    if let Ok(text) = &expanded {
        assert!(text.len() <= 3 * crate::limits::TEXT_BYTES_MAX);
    }
    assert_eq!(expanded, template.expand(&data, &environment));
}
