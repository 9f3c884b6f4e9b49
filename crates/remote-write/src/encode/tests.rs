use model::{CounterResetHint, FloatHistogram, Histogram, MetricType, Span};

use crate::testing::{Stored, write};
use crate::{WriteRequest, v2};

use super::*;

fn labels(pairs: &[(&str, &str)]) -> Labels {
    Labels::from_pairs(pairs.iter().copied()).unwrap()
}

fn item(name: &str, timestamp: i64, value: SentValue) -> SentItem {
    SentItem { labels: labels(&[("__name__", name), ("job", "a")]), timestamp, value }
}

fn histograms() -> [SampleValue; 2] {
    let integer = Histogram {
        counter_reset_hint: CounterResetHint::Gauge,
        schema: 1,
        zero_threshold: 0.25,
        zero_count: 1,
        count: 10,
        sum: -1.5,
        positive_spans: vec![Span { offset: -1, length: 2 }, Span { offset: 3, length: 1 }],
        negative_spans: vec![Span { offset: 0, length: 1 }],
        positive_buckets: vec![3, -1, 0],
        negative_buckets: vec![2],
        ..Histogram::default()
    };
    let float = FloatHistogram {
        schema: -53,
        count: 4.5,
        sum: 300.0,
        positive_spans: vec![Span { offset: 0, length: 2 }],
        positive_buckets: vec![2.5, 2.0],
        custom_values: vec![0.5, 7.0],
        ..FloatHistogram::default()
    };
    [SampleValue::Histogram(Box::new(integer)), SampleValue::FloatHistogram(Box::new(float))]
}

#[test]
fn the_receiver_reads_back_what_was_encoded_in_both_versions() {
    let float = |value| SentValue::Sample(SampleValue::Float(value));
    let [integer, custom] = histograms();
    let trace = labels(&[("trace_id", "x".repeat(100).as_str())]);
    let items = [
        item("up", 1, float(1.0)),
        item("up", 2, float(0.0)),
        item("up", 2, SentValue::Exemplar { labels: trace.clone(), value: 0.5 }),
        item("h", 3, SentValue::Sample(integer.clone())),
        item("c", 4, SentValue::Sample(custom.clone())),
    ];
    let first = encode_v1(&items);
    let second = encode_v2(&items, |_| None);
    let request = v2::Request::new(&second).unwrap();
    for (version, (Stored { mut lines, histograms }, outcome)) in
        [("1.0", write(Ok(&WriteRequest::new(&first)))), ("2.0", write(Ok(&request)))]
    {
        lines.retain(|line| line.contains(" @") && !line.contains(" integers ") && !line.contains(" floats "));
        let exemplar = format!("exemplar {trace} 0.5 @2");
        let expected = [exemplar.as_str(), r#"{__name__="up", job="a"} 0 @2"#, r#"{__name__="up", job="a"} 1 @1"#];
        assert_eq!(lines, expected, "{version}");
        assert_eq!(histograms.len(), 2, "{version}");
        assert!(histograms.contains(&integer) && histograms.contains(&custom), "{version}: {histograms:?}");
        assert_eq!(outcome.unwrap().stored_samples, 4, "{version}");
    }
}

#[test]
fn symbols_are_in_the_order_of_their_first_use() {
    let one = |name| item(name, 1, SentValue::Sample(SampleValue::Float(1.0)));
    let encoded = encode_v2(&[one("up"), one("a")], |_| None);
    let symbols = ["", "__name__", "up", "job", "a"].iter().flat_map(|text| {
        let len = u8::try_from(text.len()).unwrap();
        [&[4 << 3 | 2, len], text.as_bytes()].concat()
    });
    assert!(encoded.starts_with(&symbols.collect::<Vec<_>>()));
}

#[test]
fn metadata_is_read_back() {
    let metadata = |metric_type, help: &str| Metadata { metric_type, help: help.into(), unit: String::new() };
    let families = [("a", metadata(MetricType::Counter, "Some help.")), ("b", metadata(MetricType::Unknown, ""))];
    let encoded = encode_metadata(families.iter().map(|(name, metadata)| (*name, metadata)));
    let (Stored { lines, .. }, _) = write(Ok(&WriteRequest::new(&encoded)));
    assert_eq!(lines, [r#"family a counter "Some help." """#, r#"family b unknown "" """#]);
}

#[test]
fn series_of_the_second_version_have_the_metadata_of_their_family() {
    let one = |name| item(name, 1, SentValue::Sample(SampleValue::Float(1.0)));
    let typed = SentItem { labels: labels(&[("__name__", "t"), ("__type__", "gauge"), ("__unit__", "u")]), ..one("t") };
    let family = |name: &str| {
        let metric_type = [("c", MetricType::Counter), ("h", MetricType::Histogram)].iter().find(|f| f.0 == name)?.1;
        Some(Metadata { metric_type, help: format!("About {name}."), unit: "seconds".into() })
    };
    let encoded = encode_v2(&[one("c_total"), one("c_sum"), one("h_bucket"), one("up"), typed], family);
    let (Stored { mut lines, .. }, _) = write(Ok(&v2::Request::new(&encoded).unwrap()));
    lines.retain(|line| line.starts_with("family"));
    let expected = [
        r#"family c_total counter "About c." "seconds""#,
        r#"family h histogram "About h." "seconds""#,
        r#"family t gauge "" "u""#,
    ];
    assert_eq!(lines, expected);
}
