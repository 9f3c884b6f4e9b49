//! Encodes both requests for a sender. As in Prometheus, each sample is a series of its own, with all its labels.

mod fields;
mod v1;
mod v2;

use model::{Labels, Metadata, SampleValue};
use protowire::write::put_bytes;

pub use fields::put_histogram;
use fields::{put_double, put_nonzero};

/// A sample or exemplar for a request.
#[derive(Clone, Debug, PartialEq)]
pub struct SentItem {
    /// The labels of the series.
    pub labels: Labels,
    /// Timestamp in ms.
    pub timestamp: i64,
    pub value: SentValue,
}

#[derive(Clone, Debug, PartialEq)]
pub enum SentValue {
    Sample(SampleValue),
    Exemplar { labels: Labels, value: f64 },
}

/// Encodes `prometheus.WriteRequest`, without compression.
pub fn encode_v1(items: &[SentItem]) -> Vec<u8> {
    v1::encode(items)
}

/// Encodes `io.prometheus.write.v2.Request`, without compression. An exemplar joins the sample in front of it if both
/// have the same labels. `family` returns the metadata of a family by its name.
pub fn encode_v2(items: &[SentItem], family: impl Fn(&str) -> Option<Metadata>) -> Vec<u8> {
    v2::encode(items, family)
}

/// Encodes a `prometheus.WriteRequest` that contains only metadata, without compression.
pub fn encode_metadata<'a>(families: impl IntoIterator<Item = (&'a str, &'a Metadata)>) -> Vec<u8> {
    let mut out = Vec::new();
    let mut family = Vec::new();
    for (name, metadata) in families {
        family.clear();
        put_nonzero(&mut family, 1, metadata.metric_type as u64);
        for (number, text) in [(2, name), (4, &metadata.help), (5, &metadata.unit)] {
            if !text.is_empty() {
                put_bytes(&mut family, number, text.as_bytes());
            }
        }
        put_bytes(&mut out, 3, &family);
    }
    out
}

/// Writes a float sample, which both versions encode alike. As in Prometheus, -0 becomes 0.
fn put_sample(out: &mut Vec<u8>, timestamp: i64, value: f64) {
    put_double(out, 1, value);
    put_nonzero(out, 2, timestamp.cast_unsigned());
}

#[cfg(test)]
mod tests;
