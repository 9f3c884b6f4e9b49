//! Decodes `prometheus.WriteRequest` into samples.

use model::{Labels, METRIC_NAME, Metadata, MetricType, PackedLabels, SeriesId, TimestampMs};
use protowire::{Content, Fields, Malformed};
use storage::{Appender, RejectReason, SampleSource};

use crate::histogram;
use crate::words::{invalid_exemplar, labels_in_words};

/// A decompressed request. It is decoded while it is read.
#[derive(Clone, Copy)]
pub struct WriteRequest<'a> {
    bytes: &'a [u8],
}

/// Numbers of items in a request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DecodedCounts {
    pub series: u64,
    /// Number of float samples.
    pub samples: u64,
    /// Number of native histograms.
    pub histograms: u64,
    pub exemplars: u64,
}

/// A series of the request. Its vectors are reused for the next one.
#[derive(Default)]
struct Series<'a> {
    labels: Vec<(&'a [u8], &'a [u8])>,
    samples: Vec<(i64, f64)>,
    exemplars: Vec<&'a [u8]>,
    histograms: Vec<&'a [u8]>,
}

impl<'a> WriteRequest<'a> {
    /// Creates a request from uncompressed bytes.
    pub fn new(bytes: &'a [u8]) -> WriteRequest<'a> {
        WriteRequest { bytes }
    }

    /// Estimates the memory that decoding and writing the request takes, beside its own bytes.
    pub fn memory_bytes(&self) -> usize {
        crate::size::estimate_v1(self.bytes)
    }

    /// The time of the first sample. Decodes nothing after it.
    pub fn first_timestamp(&self) -> Option<TimestampMs> {
        first_timestamp(self.bytes, 1, 4)
    }

    /// Decodes everything and returns the numbers of items.
    pub fn validate(&self) -> Result<DecodedCounts, String> {
        let mut counts = DecodedCounts::default();
        self.for_each(
            |series| {
                counts.series += 1;
                counts.samples += series.samples.len() as u64;
                counts.histograms += series.histograms.len() as u64;
                counts.exemplars += series.exemplars.len() as u64;
                series.histograms.iter().try_for_each(|h| histogram::read(h).map(|_| ()))?;
                series.exemplars.iter().try_for_each(|e| read_exemplar(e).map(|_| ()))
            },
            |_, _| {},
        )
        .map_err(|e| e.to_string())?;
        Ok(counts)
    }

    fn for_each(
        &self,
        mut on_series: impl FnMut(&mut Series<'a>) -> Result<(), Malformed>,
        mut on_metadata: impl FnMut(&str, &Metadata),
    ) -> Result<(), Malformed> {
        let mut fields = Fields::new(self.bytes);
        let mut series = Series::default();
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Bytes(bytes)) => {
                    series.read(bytes)?;
                    on_series(&mut series)?;
                }
                (3, Content::Bytes(bytes)) => {
                    let (name, metadata) = read_metadata(bytes)?;
                    on_metadata(&name, &metadata);
                }
                (1 | 3, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }
}

impl<'a> Series<'a> {
    fn read(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        self.labels.clear();
        self.samples.clear();
        self.exemplars.clear();
        self.histograms.clear();
        let mut fields = Fields::new(bytes);
        fields.plain_labels(|name, value| self.labels.push((name, value)));
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, Content::Bytes(label)) => self.labels.push(protowire::label(label)?),
                (2, Content::Bytes(sample)) => self.samples.push(read_sample(sample)?),
                (3, Content::Bytes(exemplar)) => self.exemplars.push(exemplar),
                (4, Content::Bytes(histogram)) => self.histograms.push(histogram),
                (1..=4, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }

    /// Sorts labels and removes empty ones. Prometheus sends sorted labels, but others may not.
    fn normalise(&mut self) {
        if self.labels.iter().any(|(_, v)| v.is_empty()) {
            self.labels.retain(|(_, v)| !v.is_empty());
        }
        if !self.labels.is_sorted() {
            self.labels.sort_unstable();
        }
    }

    fn give(&mut self, appender: &mut impl Appender) -> Result<(), Malformed> {
        let count = (self.samples.len() + self.histograms.len()) as u64;
        if count == 0 && self.exemplars.is_empty() {
            return Ok(());
        }
        self.normalise();
        let labels = &self.labels;
        let pack = |out: &mut Vec<u8>| {
            for (name, value) in labels {
                put_text(out, name);
                put_text(out, value);
            }
        };
        let in_words = || labels_in_words(labels.iter().copied());
        let check = |packed: &[u8]| check_labels(packed, in_words);
        let Some(id) = appender.packed_series(pack, check, count) else { return Ok(()) };
        for (t, v) in &self.samples {
            appender.sample(id, *t, *v);
        }
        for bytes in &self.histograms {
            let (t, value) = histogram::read(bytes)?;
            appender.histogram(id, t, value);
        }
        self.exemplars.iter().try_for_each(|e| give_exemplar(e, id, in_words, appender))
    }
}

impl SampleSource for WriteRequest<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut families = Vec::new();
        let walked = self.for_each(
            |series| series.give(appender),
            |name, metadata| families.push((name.to_owned(), metadata.clone())),
        );
        walked.map_err(|e| e.to_string())?;
        for (name, metadata) in families {
            appender.metadata(&name, &metadata);
        }
        Ok(())
    }
}

/// Versions 1.0 and 2.0 differ only in the numbers of these fields.
pub(crate) fn first_timestamp(request: &[u8], series_field: u64, histogram_field: u64) -> Option<TimestampMs> {
    let mut request = Fields::new(request);
    loop {
        let mut series = match request.next().ok()?? {
            (number, Content::Bytes(series)) if number == series_field => Fields::new(series),
            _ => continue,
        };
        while let Some(field) = series.next().ok()? {
            match field {
                (2, Content::Bytes(bytes)) => return read_sample(bytes).ok().map(|(t, _)| TimestampMs(t)),
                (number, Content::Bytes(bytes)) if number == histogram_field => {
                    return histogram::read(bytes).ok().map(|(t, _)| TimestampMs(t));
                }
                _ => {}
            }
        }
    }
}

pub(crate) fn put_text(out: &mut Vec<u8>, text: &[u8]) {
    let mut n = text.len();
    while n >= 0x80 {
        out.push((n & 0x7f) as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
    out.extend_from_slice(text);
}

/// Validates the labels of a new series. [`Series::normalise`] has sorted them.
fn check_labels(packed: &[u8], in_words: impl Fn() -> String) -> Result<(), String> {
    let Some(labels) = PackedLabels::check(packed) else {
        return Err(format!("labels are empty, duplicated or not UTF-8: {}", in_words()));
    };
    if labels.to_labels().get(METRIC_NAME).is_none() {
        return Err(format!("labels without a metric name: {}", in_words()));
    }
    Ok(())
}

pub(crate) fn read_sample(bytes: &[u8]) -> Result<(i64, f64), Malformed> {
    let mut t = 0;
    let mut v = 0.0;
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Fixed64(bits)) => v = f64::from_bits(bits),
            (2, Content::Varint(n)) => t = n.cast_signed(),
            (1 | 2, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((t, v))
}

/// Labels, timestamp and value.
type RawExemplar<'a> = (Vec<(&'a [u8], &'a [u8])>, i64, f64);

fn read_exemplar(bytes: &[u8]) -> Result<RawExemplar<'_>, Malformed> {
    let mut labels = Vec::new();
    let mut t = 0;
    let mut v = 0.0;
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Bytes(label)) => labels.push(protowire::label(label)?),
            (2, Content::Fixed64(bits)) => v = f64::from_bits(bits),
            (3, Content::Varint(n)) => t = n.cast_signed(),
            (1..=3, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((labels, t, v))
}

/// Maximum number of characters in the labels of an exemplar, from OpenMetrics.
pub(crate) const EXEMPLAR_LABEL_CHARS_MAX: usize = 128;

fn give_exemplar(
    bytes: &[u8],
    id: SeriesId,
    in_words: impl Fn() -> String,
    appender: &mut impl Appender,
) -> Result<(), Malformed> {
    let (labels, t, v) = read_exemplar(bytes)?;
    let texts: Result<Vec<_>, _> = labels
        .iter()
        .map(|(n, v)| Ok((std::str::from_utf8(n)?, std::str::from_utf8(v)?)))
        .collect::<Result<_, std::str::Utf8Error>>();
    let chars =
        |texts: &Vec<(&str, &str)>| texts.iter().map(|(n, v)| n.chars().count() + v.chars().count()).sum::<usize>();
    match texts.ok().filter(|t| chars(t) <= EXEMPLAR_LABEL_CHARS_MAX).and_then(Labels::from_pairs) {
        Some(labels) => appender.exemplar(id, t, v, &labels),
        None => appender.reject(RejectReason::InvalidExemplar, 0, || invalid_exemplar(&in_words())),
    }
    Ok(())
}

fn read_metadata(bytes: &[u8]) -> Result<(String, Metadata), Malformed> {
    let text = |b: &[u8]| String::from_utf8_lossy(b).into_owned();
    let mut name = String::new();
    let mut metadata = Metadata::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Varint(n)) => metadata.metric_type = MetricType::from_code(n),
            (2, Content::Bytes(b)) => name = text(b),
            (4, Content::Bytes(b)) => metadata.help = text(b),
            (5, Content::Bytes(b)) => metadata.unit = text(b),
            (1 | 2 | 4 | 5, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((name, metadata))
}

#[cfg(test)]
mod tests;
