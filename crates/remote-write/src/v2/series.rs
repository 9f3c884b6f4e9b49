//! A series of a request.

use model::{Labels, METRIC_NAME, MetricType, SeriesId};
use protowire::{Content, Fields, Malformed};
use storage::{Appender, RejectReason};

use crate::decode::{EXEMPLAR_LABEL_CHARS_MAX, read_sample};
use crate::words::{invalid_exemplar, labels_in_words, shortened};

use super::symbols::{Symbol, Symbols};

/// A series while it is decoded. Its vectors are reused for the next one.
#[derive(Default)]
pub(crate) struct DecodingSeries<'a> {
    bytes: &'a [u8],
    label_refs: Vec<u64>,
    /// Sorted by name.
    labels: Vec<(Symbol<'a>, Symbol<'a>)>,
    pub(crate) samples: Vec<(i64, f64)>,
    pub(crate) histograms: Vec<&'a [u8]>,
    pub(crate) exemplars: Vec<&'a [u8]>,
    metadata: RawMetadata,
}

/// The metadata of the family. Help and unit are references to symbols.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct RawMetadata {
    pub(crate) metric_type: MetricType,
    pub(crate) help: u64,
    pub(crate) unit: u64,
}

impl<'a> DecodingSeries<'a> {
    pub(crate) fn read(&mut self, bytes: &'a [u8]) -> Result<(), Malformed> {
        self.bytes = bytes;
        self.label_refs.clear();
        self.samples.clear();
        self.histograms.clear();
        self.exemplars.clear();
        self.metadata = RawMetadata::default();
        let mut fields = Fields::new(bytes);
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (1, content) => content.varints(|n| self.label_refs.push(reference(n)))?,
                (2, Content::Bytes(sample)) => self.samples.push(read_sample(sample)?),
                (3, Content::Bytes(histogram)) => self.histograms.push(histogram),
                (4, Content::Bytes(exemplar)) => self.exemplars.push(exemplar),
                (5, Content::Bytes(metadata)) => read_metadata(metadata, &mut self.metadata)?,
                (2..=5, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }

    pub(crate) fn sample_count(&self) -> u64 {
        (self.samples.len() + self.histograms.len()) as u64
    }

    /// Resolves the labels. Must be called before they are used.
    pub(crate) fn resolve(&mut self, symbols: &Symbols<'a>) -> Result<(), String> {
        resolve(&self.label_refs, symbols, &mut self.labels)
            .map_err(|why| format!("parsing labels for series {}: {why}", refs_in_words(&self.label_refs)))
    }

    /// Replaces `__type__` and `__unit__` by the metadata, if there is a type or a unit.
    pub(crate) fn set_type_and_unit(&mut self, symbols: &Symbols<'a>) {
        let metric_type = Some(self.metadata.metric_type).filter(|known| *known != MetricType::Unknown);
        let unit = symbols.get(self.metadata.unit).filter(|unit| !unit.bytes().is_empty());
        if metric_type.is_none() && unit.is_none() {
            return;
        }
        for (name, value) in [("__type__", metric_type.map(|known| Symbol::Text(known.as_str()))), ("__unit__", unit)] {
            self.labels.retain(|label| label.0.bytes() != name.as_bytes());
            self.labels.extend(value.map(|value| (Symbol::Text(name), value)));
        }
        self.labels.sort_by(|a, b| a.0.bytes().cmp(b.0.bytes()));
    }

    /// The start timestamps of the samples and of the histograms. 0 is unknown.
    pub(crate) fn starts(&self) -> Result<[Vec<i64>; 2], Malformed> {
        let mut starts = [Vec::new(), Vec::new()];
        let mut fields = Fields::new(self.bytes);
        while let Some(field) = fields.next()? {
            let (list, wanted, message) = match field {
                (2, Content::Bytes(sample)) => (0, 3, sample),
                (3, Content::Bytes(histogram)) => (1, 17, histogram),
                _ => continue,
            };
            let mut start = 0;
            let mut fields = Fields::new(message);
            while let Some((number, content)) = fields.next()? {
                if let (true, Content::Varint(n)) = (number == wanted, content) {
                    start = n.cast_signed();
                }
            }
            starts[list].push(start);
        }
        Ok(starts)
    }

    /// Returns the metadata of the family, after checking its references.
    pub(crate) fn metadata(&self, symbols: &Symbols<'a>) -> Result<RawMetadata, String> {
        for (what, at) in [("unit", self.metadata.unit), ("help", self.metadata.help)] {
            if symbols.get(at).is_none() {
                return Err(format!(
                    "parsing metadata for series {}: metadata {what}_ref {at} outside of symbols table (size {})",
                    refs_in_words(&self.label_refs),
                    symbols.len()
                ));
            }
        }
        Ok(self.metadata)
    }

    /// Checks that the labels are valid and that there is something to store.
    pub(crate) fn check(&self) -> Result<(), String> {
        let is_text = |symbol: &Symbol<'_>| matches!(symbol, Symbol::Text(_));
        let can_be =
            |(name, value): &(Symbol<'_>, Symbol<'_>)| is_text(name) && is_text(value) && !name.bytes().is_empty();
        let is_name = |(name, value): &(Symbol<'_>, Symbol<'_>)| {
            name.bytes() == METRIC_NAME.as_bytes() && !value.bytes().is_empty()
        };
        if !self.labels.iter().all(can_be) || !self.labels.iter().any(is_name) {
            return Err(format!("invalid metric name or labels, got {}", self.in_words()));
        }
        if let Some([(twice, _), _]) = self.labels.array_windows().find(|[a, b]| a.0.bytes() == b.0.bytes()) {
            let twice = twice.bytes();
            let labels = self.in_words();
            return Err(format!("invalid labels for series, labels {labels}, duplicated label {}", shortened(twice)));
        }
        // Prometheus sends each exemplar in a series of its own, although it rejects such a series itself.
        if self.sample_count() == 0 && self.exemplars.is_empty() {
            return Err(format!(
                "TimeSeries must contain at least one sample or histogram for series {}",
                self.in_words()
            ));
        }
        Ok(())
    }

    /// Names and values of the labels, which must have been checked.
    pub(crate) fn texts(&self) -> impl Iterator<Item = (&'a str, &'a str)> + Clone + '_ {
        self.labels.iter().filter_map(|label| match label {
            (Symbol::Text(name), Symbol::Text(value)) => Some((*name, *value)),
            _ => None,
        })
    }

    pub(crate) fn give_exemplar(
        &self,
        bytes: &[u8],
        symbols: &Symbols<'a>,
        id: SeriesId,
        appender: &mut impl Appender,
    ) -> Result<(), Malformed> {
        let DecodingExemplar { label_refs, at, value } = read_exemplar(bytes)?;
        let mut labels = Vec::new();
        if let Err(why) = resolve(&label_refs, symbols, &mut labels) {
            let why = || format!("parsing exemplar for series {}: {why}", self.in_words());
            appender.reject(RejectReason::InvalidLabels, 0, why);
            return Ok(());
        }
        let texts: Option<Vec<(&str, &str)>> = labels
            .iter()
            .map(|label| match label {
                (Symbol::Text(name), Symbol::Text(value)) => Some((*name, *value)),
                _ => None,
            })
            .collect();
        let chars =
            |texts: &Vec<(&str, &str)>| texts.iter().map(|(n, v)| n.chars().count() + v.chars().count()).sum::<usize>();
        let fits = |texts: &Vec<(&str, &str)>| chars(texts) <= EXEMPLAR_LABEL_CHARS_MAX;
        match texts.filter(fits).and_then(Labels::from_pairs) {
            Some(labels) => appender.exemplar(id, at, value, &labels),
            // Prometheus also logs this and stores the rest.
            None => appender.reject(RejectReason::InvalidExemplar, 0, || invalid_exemplar(&self.in_words())),
        }
        Ok(())
    }

    fn in_words(&self) -> String {
        labels_in_words(self.labels.iter().map(|(name, value)| (name.bytes(), value.bytes())))
    }
}

/// References have 32 bits. As Go's decoder does, higher bits are dropped.
fn reference(n: u64) -> u64 {
    n & u64::from(u32::MAX)
}

fn resolve<'a>(refs: &[u64], symbols: &Symbols<'a>, labels: &mut Vec<(Symbol<'a>, Symbol<'a>)>) -> Result<(), String> {
    labels.clear();
    let (pairs, rest) = refs.as_chunks::<2>();
    if !rest.is_empty() {
        return Err(format!("invalid labelRefs length {}", refs.len()));
    }
    for [name, value] in pairs {
        let (Some(n), Some(v)) = (symbols.get(*name), symbols.get(*value)) else {
            let size = symbols.len();
            return Err(format!("labelRefs {name} (name) = {value} (value) outside of symbols table (size {size})"));
        };
        labels.push((n, v));
    }
    if !labels.is_sorted_by(|a, b| a.0.bytes() <= b.0.bytes()) {
        labels.sort_by(|a, b| a.0.bytes().cmp(b.0.bytes()));
    }
    Ok(())
}

/// Prints a list of numbers like Go.
fn refs_in_words(refs: &[u64]) -> String {
    let words: Vec<String> = refs.iter().take(200).map(u64::to_string).collect();
    let more = if refs.len() > words.len() { " ..." } else { "" };
    format!("[{}{more}]", words.join(" "))
}

fn read_metadata(bytes: &[u8], metadata: &mut RawMetadata) -> Result<(), Malformed> {
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Varint(n)) => metadata.metric_type = MetricType::from_code(n),
            (3, Content::Varint(n)) => metadata.help = reference(n),
            (4, Content::Varint(n)) => metadata.unit = reference(n),
            (1 | 3 | 4, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok(())
}

/// An exemplar while it is decoded.
#[derive(Default)]
pub(crate) struct DecodingExemplar {
    label_refs: Vec<u64>,
    at: i64,
    value: f64,
}

pub(crate) fn read_exemplar(bytes: &[u8]) -> Result<DecodingExemplar, Malformed> {
    let mut exemplar = DecodingExemplar::default();
    let mut fields = Fields::new(bytes);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, content) => content.varints(|n| exemplar.label_refs.push(reference(n)))?,
            (2, Content::Fixed64(bits)) => exemplar.value = f64::from_bits(bits),
            (3, Content::Varint(n)) => exemplar.at = n.cast_signed(),
            (2 | 3, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok(exemplar)
}
