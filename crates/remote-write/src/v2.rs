//! Decodes `io.prometheus.write.v2.Request` into samples. Texts are in a table of symbols, to which everything else
//! refers.
//!
//! As Prometheus: an invalid series is rejected with its error text, and the others are stored. Source:
//! `prompb/io/prometheus/write/v2/types.proto` and `codec.go`,
//! `appendV2` of `storage/remote/write_handler.go`.

mod families;
mod series;
mod symbols;

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};

use model::{METRIC_NAME, Metadata, MetricType, SampleValue, TimestampMs};
use protowire::{Content, Fields, Malformed};
use storage::start_zeros::{StartZeros, Walk};
use storage::{Appender, RejectReason, SampleSource};

use crate::decode::{DecodedCounts, put_text};
use crate::histogram;
use series::DecodingSeries;
pub(crate) use symbols::Symbols;

pub use families::KnownFamilies;
pub use symbols::SYMBOLS_MAX;

/// A decompressed request with its symbols. The rest is decoded while it is read.
pub struct Request<'a> {
    bytes: &'a [u8],
    symbols: Symbols<'a>,
    known: Option<&'a KnownFamilies>,
    zeros: Option<&'a StartZeros<'a>>,
    type_and_unit_labels: bool,
    /// Hashes of the metadata that was new when the request was last read. The lock guards a list that one pass
    /// writes and the caller takes afterwards. It is never held together with another lock.
    new_metadata: Mutex<Vec<u64>>,
    /// See [`Request::walked`]. Locked like `new_metadata`.
    walked: Mutex<DecodedCounts>,
}

/// Metadata by family name, for families that were or will be written.
type Families<'a> = HashMap<&'a str, (MetricType, u64, u64)>;

impl<'a> Request<'a> {
    /// Creates a request from uncompressed bytes. Fails if its symbols are invalid.
    pub fn new(bytes: &'a [u8]) -> Result<Request<'a>, String> {
        Ok(Request {
            bytes,
            symbols: Symbols::read(bytes)?,
            known: None,
            zeros: None,
            type_and_unit_labels: false,
            new_metadata: Mutex::default(),
            walked: Mutex::default(),
        })
    }

    /// Skips metadata that is known already.
    pub fn leaving_out(mut self, known: &'a KnownFamilies, now: TimestampMs) -> Request<'a> {
        known.forget_old(now);
        self.known = Some(known);
        self
    }

    /// Adds zeros at the start timestamps of series.
    pub fn add_zeros(&mut self, zeros: &'a StartZeros<'a>) {
        self.zeros = Some(zeros);
    }

    /// Adds the labels `__type__` and `__unit__` to series with such metadata.
    pub fn add_type_and_unit_labels(&mut self) {
        self.type_and_unit_labels = true;
    }

    /// Marks the metadata as known. Call it after the request was stored.
    pub fn is_stored(&self) {
        if let Some(known) = self.known {
            known.remember(std::mem::take(&mut *self.new_metadata.lock().unwrap_or_else(PoisonError::into_inner)));
        }
    }

    /// The numbers of items that the last walk has read, whatever became of them.
    pub fn walked(&self) -> DecodedCounts {
        *self.walked.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Estimates the memory that decoding and writing the request takes, beside its own bytes.
    pub fn memory_bytes(&self) -> usize {
        crate::size::estimate_v2(self.bytes, &self.symbols, self.type_and_unit_labels)
    }

    /// The time of the first sample. Decodes nothing after it.
    pub fn first_timestamp(&self) -> Option<TimestampMs> {
        crate::decode::first_timestamp(self.bytes, 5, 3)
    }

    /// Decodes everything and returns the numbers of items, without rejected series.
    pub fn validate(&self) -> Result<DecodedCounts, String> {
        let mut counts = DecodedCounts::default();
        let decoded = self.for_each(|series| {
            for histogram in &series.histograms {
                histogram::read(histogram)?;
            }
            for exemplar in &series.exemplars {
                series::read_exemplar(exemplar)?;
            }
            let is_taken = series.resolve(&self.symbols).is_ok()
                && series.metadata(&self.symbols).is_ok()
                && series.check().is_ok();
            if is_taken {
                count(series, &mut counts);
            }
            Ok(())
        });
        decoded.map_err(|e| e.to_string())?;
        Ok(counts)
    }

    fn for_each(
        &self,
        mut on_series: impl FnMut(&mut DecodingSeries<'a>) -> Result<(), Malformed>,
    ) -> Result<(), Malformed> {
        let mut fields = Fields::new(self.bytes);
        let mut series = DecodingSeries::default();
        while let Some((number, content)) = fields.next()? {
            match (number, content) {
                (5, Content::Bytes(bytes)) => {
                    series.read(bytes)?;
                    on_series(&mut series)?;
                }
                (5, _) => return Err(Malformed::WrongWireType),
                _ => {}
            }
        }
        Ok(())
    }

    fn give(
        &self,
        series: &mut DecodingSeries<'a>,
        families: &mut Families<'a>,
        mut zeros: Option<&mut Walk<'_>>,
        appender: &mut impl Appender,
    ) -> Result<(), Malformed> {
        let count = series.sample_count();
        let metadata = match series.resolve(&self.symbols).and_then(|()| series.metadata(&self.symbols)) {
            Ok(metadata) => metadata,
            Err(why) => {
                appender.reject(RejectReason::InvalidLabels, count, || why);
                return Ok(());
            }
        };
        if self.type_and_unit_labels {
            series.set_type_and_unit(&self.symbols);
        }
        if let Err(why) = series.check() {
            appender.reject(RejectReason::InvalidLabels, count, || why);
            return Ok(());
        }
        self.note_family(series, metadata, families);
        let labels = series.texts();
        let pack = |out: &mut Vec<u8>| {
            for (name, value) in labels.filter(|(_, value)| !value.is_empty()) {
                put_text(out, name.as_bytes());
                put_text(out, value.as_bytes());
            }
        };
        // The labels were just checked, so it is known that their symbols are text.
        let Some(id) = appender.packed_series(pack, |_| Ok(()), count) else { return Ok(()) };
        let [sample_starts, histogram_starts] = if zeros.is_some() { series.starts()? } else { Default::default() };
        for (n, (t, v)) in series.samples.iter().enumerate() {
            if let Some(zeros) = &mut zeros {
                zeros.add(appender, id, sample_starts[n], *t, &SampleValue::Float(*v));
            }
            appender.sample(id, *t, *v);
        }
        for (n, bytes) in series.histograms.iter().enumerate() {
            let (t, value) = histogram::read(bytes)?;
            if let Some(zeros) = &mut zeros {
                zeros.add(appender, id, histogram_starts[n], t, &value);
            }
            appender.histogram(id, t, value);
        }
        for bytes in &series.exemplars {
            series.give_exemplar(bytes, &self.symbols, id, appender)?;
        }
        Ok(())
    }

    /// Usually, all series of a family have the same metadata.
    fn note_family(&self, series: &DecodingSeries<'a>, metadata: series::RawMetadata, families: &mut Families<'a>) {
        let is_empty = |at: u64| self.symbols.get(at).is_none_or(|symbol| symbol.bytes().is_empty());
        if metadata.metric_type == MetricType::Unknown && is_empty(metadata.help) && is_empty(metadata.unit) {
            return;
        }
        let Some((_, name)) = series.texts().find(|(name, _)| *name == METRIC_NAME) else { return };
        families.insert(family_of(name, metadata.metric_type), (metadata.metric_type, metadata.help, metadata.unit));
    }

    fn metadata(&self, (metric_type, help, unit): (MetricType, u64, u64)) -> Metadata {
        let text = |at| {
            self.symbols.get(at).map(|symbol| String::from_utf8_lossy(symbol.bytes()).into_owned()).unwrap_or_default()
        };
        Metadata { metric_type, help: text(help), unit: text(unit) }
    }
}

fn count(series: &DecodingSeries<'_>, counts: &mut DecodedCounts) {
    counts.series += 1;
    counts.samples += series.samples.len() as u64;
    counts.histograms += series.histograms.len() as u64;
    counts.exemplars += series.exemplars.len() as u64;
}

/// The family of a series. For a histogram or summary, its name has no suffix.
pub fn family_of(name: &str, metric_type: MetricType) -> &str {
    let suffixes: &[&str] = match metric_type {
        MetricType::Histogram | MetricType::GaugeHistogram => &["_bucket", "_count", "_sum"],
        MetricType::Summary => &["_count", "_sum"],
        MetricType::Unknown | MetricType::Counter | MetricType::Gauge | MetricType::Info | MetricType::StateSet => &[],
    };
    suffixes.iter().find_map(|suffix| name.strip_suffix(suffix)).filter(|base| !base.is_empty()).unwrap_or(name)
}

impl SampleSource for Request<'_> {
    fn walk(&self, appender: &mut impl Appender) -> Result<(), String> {
        let mut families = Families::new();
        let mut zeros = self.zeros.map(StartZeros::walk);
        let mut counts = DecodedCounts::default();
        let walked = self.for_each(|series| {
            count(series, &mut counts);
            self.give(series, &mut families, zeros.as_mut(), appender)
        });
        walked.map_err(|e| e.to_string())?;
        *self.walked.lock().unwrap_or_else(PoisonError::into_inner) = counts;
        let mut new_metadata = Vec::new();
        for (name, metadata) in families {
            let metadata = self.metadata(metadata);
            if let Some(known) = self.known {
                let hash = known.hash((name, &metadata));
                if known.has(hash) {
                    continue;
                }
                new_metadata.push(hash);
            }
            appender.metadata(name, &metadata);
        }
        *self.new_metadata.lock().unwrap_or_else(PoisonError::into_inner) = new_metadata;
        Ok(())
    }
}

#[cfg(test)]
mod tests;
