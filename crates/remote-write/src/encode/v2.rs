//! `io.prometheus.write.v2.Request`: texts are in a table of symbols. Source:
//! `prompb/io/prometheus/write/v2/types.proto`.

use std::collections::HashMap;

use model::{Labels, SampleValue};

use super::fields::{put_bytes, put_double, put_histogram, put_nonzero, put_varint};
use super::{SentItem, SentValue, put_sample};

/// The table of symbols. The first one is the empty text.
struct Symbols<'a> {
    texts: Vec<&'a str>,
    refs: HashMap<&'a str, u64>,
}

impl<'a> Symbols<'a> {
    /// Writes the labels as packed references.
    fn put_labels(&mut self, labels: &'a Labels, packed: &mut Vec<u8>, out: &mut Vec<u8>) {
        packed.clear();
        for text in labels.iter().flat_map(|label| [label.name, label.value]) {
            let next = self.texts.len() as u64;
            let reference = *self.refs.entry(text).or_insert(next);
            if reference == next {
                self.texts.push(text);
            }
            put_varint(packed, reference);
        }
        if !packed.is_empty() {
            put_bytes(out, 1, packed);
        }
    }
}

pub(super) fn encode(items: &[SentItem]) -> Vec<u8> {
    let mut symbols = Symbols { texts: vec![""], refs: HashMap::from([("", 0)]) };
    let (mut all_series, mut series) = (Vec::with_capacity(items.len() * 64), Vec::new());
    let (mut value, mut packed) = (Vec::new(), Vec::new());
    let mut items = items.iter().peekable();
    while let Some(item) = items.next() {
        series.clear();
        symbols.put_labels(&item.labels, &mut packed, &mut series);
        let mut next = Some(item);
        while let Some(item) = next {
            value.clear();
            let number = put_value(item, &mut symbols, &mut packed, &mut value);
            put_bytes(&mut series, number, &value);
            // Receivers refuse a series that has only exemplars.
            next = items.next_if(|next| matches!(next.value, SentValue::Exemplar { .. }) && next.labels == item.labels);
        }
        put_bytes(&mut all_series, 5, &series);
    }
    let mut out = Vec::with_capacity(all_series.len() + symbols.texts.len() * 16);
    symbols.texts.iter().for_each(|text| put_bytes(&mut out, 4, text.as_bytes()));
    out.extend_from_slice(&all_series);
    out
}

/// Writes the content of a sample, histogram or exemplar. Returns the number of its field in `TimeSeries`.
fn put_value<'a>(item: &'a SentItem, symbols: &mut Symbols<'a>, packed: &mut Vec<u8>, out: &mut Vec<u8>) -> u64 {
    match &item.value {
        SentValue::Sample(SampleValue::Float(value)) => {
            put_sample(out, item.timestamp, *value);
            2
        }
        SentValue::Sample(histogram) => {
            put_histogram(out, item.timestamp, histogram);
            3
        }
        SentValue::Exemplar { labels, value } => {
            symbols.put_labels(labels, packed, out);
            put_double(out, 2, *value);
            put_nonzero(out, 3, item.timestamp.cast_unsigned());
            4
        }
    }
}
