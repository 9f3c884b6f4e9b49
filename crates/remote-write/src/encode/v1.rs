//! `prometheus.WriteRequest`. Source: `prompb/remote.proto` and `types.proto`.

use model::{Labels, SampleValue};
use protowire::write::put_bytes;

use super::fields::{put_double, put_histogram, put_label, put_nonzero};
use super::{SentItem, SentValue, put_sample};

pub(super) fn encode(items: &[SentItem]) -> Vec<u8> {
    let mut out = Vec::with_capacity(items.len() * 256);
    let mut series = Vec::new();
    let mut value = Vec::new();
    for item in items {
        series.clear();
        value.clear();
        put_labels(&mut series, &item.labels);
        let number = match &item.value {
            SentValue::Sample(SampleValue::Float(v)) => {
                put_sample(&mut value, item.timestamp, *v);
                2
            }
            SentValue::Sample(histogram) => {
                put_histogram(&mut value, item.timestamp, histogram);
                4
            }
            SentValue::Exemplar { labels, value: v } => {
                put_labels(&mut value, labels);
                put_double(&mut value, 2, *v);
                put_nonzero(&mut value, 3, item.timestamp.cast_unsigned());
                3
            }
        };
        put_bytes(&mut series, number, &value);
        put_bytes(&mut out, 1, &series);
    }
    out
}

fn put_labels(out: &mut Vec<u8>, labels: &Labels) {
    for label in labels {
        put_label(out, 1, label.name, label.value);
    }
}
