//! `io.prometheus.write.v2.Request`: texts are in a table of symbols. Source:
//! `prompb/io/prometheus/write/v2/types.proto`.

use std::collections::HashMap;

use model::varint::put_uvarint;
use model::{Labels, Metadata, MetricType, SampleValue};
use protowire::write::put_bytes;

use super::fields::{put_double, put_histogram, put_nonzero};
use super::{SentItem, SentValue, put_sample};

/// The table of symbols. The first one is the empty text.
struct Symbols<'a> {
    texts: Vec<&'a str>,
    refs: HashMap<&'a str, u64>,
}

impl<'a> Symbols<'a> {
    fn reference(&mut self, text: &'a str) -> u64 {
        let next = self.texts.len() as u64;
        let reference = *self.refs.entry(text).or_insert(next);
        if reference == next {
            self.texts.push(text);
        }
        reference
    }

    /// Writes the content of `Metadata`. The labels `__type__` and `__unit__` win over the family.
    fn put_metadata(&mut self, labels: &'a Labels, family: Option<&'a Metadata>, out: &mut Vec<u8>) {
        let (mut metric_type, help, mut unit) =
            family.map_or((MetricType::Unknown, "", ""), |family| (family.metric_type, &family.help, &family.unit));
        for label in labels.iter().take_while(|label| label.name <= "__unit__") {
            if label.name == "__type__" {
                let named = (1..=7).map(MetricType::from_code).find(|known| known.as_str() == label.value);
                metric_type = named.unwrap_or(metric_type);
            } else if label.name == "__unit__" {
                unit = label.value;
            }
        }
        put_nonzero(out, 1, metric_type as u64);
        for (number, text) in [(3, help), (4, unit)].into_iter().filter(|(_, text)| !text.is_empty()) {
            put_nonzero(out, number, self.reference(text));
        }
    }

    /// Writes the labels as packed references.
    fn put_labels(&mut self, labels: &'a Labels, packed: &mut Vec<u8>, out: &mut Vec<u8>) {
        packed.clear();
        for text in labels.iter().flat_map(|label| [label.name, label.value]) {
            put_uvarint(packed, self.reference(text));
        }
        if !packed.is_empty() {
            put_bytes(out, 1, packed);
        }
    }
}

pub(super) fn encode(items: &[SentItem], family: impl Fn(&str) -> Option<Metadata>) -> Vec<u8> {
    let mut families = HashMap::new();
    for name in items.iter().filter_map(|item| item.labels.metric_name()) {
        families.entry(name).or_insert_with(|| metadata_of(name, &family));
    }
    let mut symbols = Symbols { texts: vec![""], refs: HashMap::from([("", 0)]) };
    let mut all_series = Vec::with_capacity(items.len() * 64);
    let mut series = Vec::new();
    let mut value = Vec::new();
    let mut packed = Vec::new();
    let mut items = items.iter().peekable();
    while let Some(item) = items.next() {
        series.clear();
        symbols.put_labels(&item.labels, &mut packed, &mut series);
        let mut next = Some(item);
        while let Some(item) = next {
            value.clear();
            let number = put_value(item, &mut symbols, &mut packed, &mut value);
            put_bytes(&mut series, number, &value);
            // Receivers reject a series that has only exemplars.
            next = items.next_if(|next| matches!(next.value, SentValue::Exemplar { .. }) && next.labels == item.labels);
        }
        value.clear();
        let family = item.labels.metric_name().and_then(|name| families.get(name)?.as_ref());
        symbols.put_metadata(&item.labels, family, &mut value);
        if !value.is_empty() {
            put_bytes(&mut series, 5, &value);
        }
        put_bytes(&mut all_series, 5, &series);
    }
    let mut out = Vec::with_capacity(all_series.len() + symbols.texts.len() * 16);
    symbols.texts.iter().for_each(|text| put_bytes(&mut out, 4, text.as_bytes()));
    out.extend_from_slice(&all_series);
    out
}

/// The metadata for a metric name. The name of its family may lack a suffix that the type allows.
fn metadata_of(name: &str, family: impl Fn(&str) -> Option<Metadata>) -> Option<Metadata> {
    use MetricType::{Counter, GaugeHistogram, Histogram, Info, Summary};
    family(name).or_else(|| {
        let (stem, suffix) = name.rsplit_once('_')?;
        let types: &[MetricType] = match suffix {
            "total" => &[Counter],
            "bucket" | "gcount" | "gsum" => &[Histogram, GaugeHistogram],
            "count" | "sum" => &[Histogram, GaugeHistogram, Summary],
            "info" => &[Info],
            _ => return None,
        };
        family(stem).filter(|metadata| types.contains(&metadata.metric_type))
    })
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
