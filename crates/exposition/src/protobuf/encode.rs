//! Writes samples without metadata as protobuf, for `/federate`.

use model::{CounterResetHint, FloatHistogram, TimestampMs};
use protowire::write::{put_bytes, put_delimited, put_fixed64, put_message, put_number, put_zigzag};

use super::Kind;

/// The `Content-Type` of a body, without the escaping.
pub const CONTENT_TYPE: &str =
    "application/vnd.google.protobuf; proto=io.prometheus.client.MetricFamily; encoding=delimited";

/// Writes a body. Adjacent samples with the same name and type become one family.
#[derive(Default)]
pub struct MessageEncoder {
    out: Vec<u8>,
    family: Option<(String, Kind)>,
    /// The metrics of that family.
    metrics: Vec<u8>,
}

impl MessageEncoder {
    /// Writes an untyped sample.
    pub fn float(&mut self, name: &str, labels: &[(&str, &str)], value: f64, at: TimestampMs) {
        self.metric(name, Kind::Untyped, labels, at, |out| put_message(out, 5, |out| put_double(out, 1, value)));
    }

    /// Writes a native histogram. One with custom buckets becomes a classic one.
    pub fn histogram(&mut self, name: &str, labels: &[(&str, &str)], histogram: &FloatHistogram, at: TimestampMs) {
        let is_gauge = histogram.counter_reset_hint == CounterResetHint::Gauge;
        let kind = if is_gauge { Kind::GaugeHistogram } else { Kind::Histogram };
        let put = |out: &mut Vec<u8>| {
            put_double(out, 2, histogram.sum);
            put_double(out, 4, histogram.count);
            if histogram.is_custom() { put_classic(out, histogram) } else { put_native(out, histogram) }
        };
        self.metric(name, kind, labels, at, |out| put_message(out, 7, put));
    }

    /// Roughly the number of bytes written.
    pub fn byte_len(&self) -> usize {
        self.out.len() + self.metrics.len()
    }

    pub fn finish(mut self) -> Vec<u8> {
        self.end_family();
        self.out
    }

    fn metric(
        &mut self,
        name: &str,
        kind: Kind,
        labels: &[(&str, &str)],
        at: TimestampMs,
        put_value: impl FnOnce(&mut Vec<u8>),
    ) {
        if self.family.as_ref().is_none_or(|family| family.0 != name || family.1 != kind) {
            self.end_family();
            self.family = Some((name.to_owned(), kind));
        }
        put_message(&mut self.metrics, 4, |out| {
            for (name, value) in labels {
                put_message(out, 1, |out| {
                    put_bytes(out, 1, name.as_bytes());
                    put_bytes(out, 2, value.as_bytes());
                });
            }
            put_value(out);
            put_number(out, 6, at.0.cast_unsigned());
        });
    }

    fn end_family(&mut self) {
        let Some((name, kind)) = self.family.take() else { return };
        put_delimited(&mut self.out, |out| {
            put_bytes(out, 1, name.as_bytes());
            put_number(out, 3, kind as u64);
            out.append(&mut self.metrics);
        });
    }
}

fn put_double(out: &mut Vec<u8>, number: u64, value: f64) {
    put_fixed64(out, number, value.to_bits());
}

/// The last bucket is left out, since it equals the count.
fn put_classic(out: &mut Vec<u8>, histogram: &FloatHistogram) {
    let mut buckets = histogram.positive().peekable();
    let mut below = 0.0;
    for bound in &histogram.custom_values {
        while let Some(bucket) = buckets.next_if(|bucket| bucket.upper <= *bound) {
            below += bucket.count;
        }
        put_message(out, 3, |out| {
            put_double(out, 2, *bound);
            put_double(out, 4, below);
        });
    }
}

fn put_native(out: &mut Vec<u8>, h: &FloatHistogram) {
    put_zigzag(out, 5, i64::from(h.schema));
    put_double(out, 6, h.zero_threshold);
    put_double(out, 8, h.zero_count);
    for (number, spans, counts) in
        [(9, &h.negative_spans, &h.negative_buckets), (12, &h.positive_spans, &h.positive_buckets)]
    {
        for span in spans {
            put_message(out, number, |out| {
                put_zigzag(out, 1, i64::from(span.offset));
                put_number(out, 2, u64::from(span.length));
            });
        }
        counts.iter().for_each(|count| put_double(out, number + 2, *count));
    }
    if h.negative_spans.is_empty() && h.positive_spans.is_empty() && h.zero_threshold == 0.0 {
        // Without this empty span, scrapers would read a classic histogram.
        put_bytes(out, 12, b"");
    }
}

#[cfg(test)]
mod tests {
    use model::{CUSTOM_BUCKETS_SCHEMA, SampleValue, Span};

    use super::*;
    use crate::HistogramChoice;

    #[test]
    fn a_scraper_reads_back_what_was_written() {
        let native = FloatHistogram {
            schema: 2,
            count: 7.5,
            sum: -3.0,
            zero_threshold: 0.5,
            zero_count: 1.0,
            positive_spans: vec![Span { offset: -2, length: 2 }],
            positive_buckets: vec![1.5, 2.0],
            negative_spans: vec![Span { offset: 4, length: 1 }],
            negative_buckets: vec![3.0],
            ..FloatHistogram::default()
        };
        let custom = FloatHistogram {
            schema: CUSTOM_BUCKETS_SCHEMA,
            count: 5.0,
            positive_spans: vec![Span { offset: 1, length: 2 }],
            positive_buckets: vec![2.0, 3.0],
            custom_values: vec![1.0, 2.5],
            ..FloatHistogram::default()
        };
        let mut encoder = MessageEncoder::default();
        let at = TimestampMs(9);
        let long = "x".repeat(200);
        encoder.float("a", &[("b", &long)], 0.5, at);
        encoder.float("a", &[], 1.0, at);
        encoder.histogram("a", &[("b", "c")], &native, at);
        encoder.histogram("c", &[], &custom, at);
        let choice = HistogramChoice { native: true, ..HistogramChoice::default() };
        let lines = crate::protobuf::lines(&encoder.finish(), choice);
        let expected = format!(
            "# TYPE a untyped\na{{b=\"{long}\"}} 0.5 9\na 1 9\n# TYPE a histogram\na{{b=\"c\"}} 0 9\n# TYPE c histogram\n\
             c_count 5 9\nc_sum 0 9\nc_bucket{{le=\"1.0\"}} 0 9\nc_bucket{{le=\"2.5\"}} 2 9\nc_bucket{{le=\"+Inf\"}} 5 9\n"
        );
        assert_eq!((String::from_utf8(lines.text).unwrap(), lines.error), (expected, None));
        assert_eq!(lines.histograms[0].value, SampleValue::FloatHistogram(Box::new(native)));
    }
}
