//! Records of a write-ahead log. Sources of the format: Prometheus `tsdb/docs/format/wal.md`, `tsdb/record`.
//!
//! ```text
//! record      = kind u8 · entries                            (big-endian; varints as in protobuf, signed ones zigzag)
//!  1 series     : (id u64 · labels)*
//!  2 floats     : id u64 · time i64 · (id difference · time difference · value f64)*
//!  3 tombstones : (id u64 · first varint · last varint)*
//!  4 exemplars  : id u64 · time i64 · (id difference · time difference · value f64 · labels)*
//!  6 metadata   : (id uvarint · type u8 · count uvarint · (name · text)*)*
//!  7, 9 integer histograms, 8, 10 float histograms: as floats, with a histogram instead of the value
//! 11 floats, 12 integer histograms, 13 float histograms: id · time · start, all varint, and the value of the first
//!               sample; then (id difference to the last one · time difference to the first one · start · value)*
//! start       = 0 | 1, as before | 2 · difference to the first one varint
//! labels      = count uvarint · (length uvarint · text)*
//! ```
//!
//! References to chunk files (5) are ignored.

use model::varint::{take_uvarint, take_varint};
use model::{
    CounterResetHint, Exemplar, FloatHistogram, Histogram, Labels, Metadata, MetricType, SampleValue, Span, TimestampMs,
};

/// An entry of a record. Series have the number that Prometheus gave them.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum RecordEntry {
    Series {
        id: u64,
        labels: Labels,
    },
    Sample {
        id: u64,
        at: i64,
        value: SampleValue,
    },
    /// The samples of a series from `first` to `last`, both inclusive, were deleted.
    Deleted {
        id: u64,
        first: i64,
        last: i64,
    },
    Exemplar {
        id: u64,
        exemplar: Exemplar,
    },
    Metadata {
        id: u64,
        metadata: Metadata,
    },
}

/// The kind of a sample's value.
#[derive(Clone, Copy)]
enum Kind {
    Float,
    Integers,
    Floats,
}

/// Passes the entries of a record to `f`. Returns false if the record is malformed; `f` has then received the entries
/// before the error.
pub(crate) fn decode(record: &[u8], f: &mut impl FnMut(RecordEntry)) -> bool {
    let Some((kind, rest)) = record.split_first() else { return true };
    let mut rest = Reader(rest);
    let decoded = match kind {
        1 => series(&mut rest, f),
        2 => samples(&mut rest, Kind::Float, f),
        3 => tombstones(&mut rest, f),
        4 => exemplars(&mut rest, f),
        6 => metadata(&mut rest, f),
        7 | 9 => samples(&mut rest, Kind::Integers, f),
        8 | 10 => samples(&mut rest, Kind::Floats, f),
        11 => samples_with_starts(&mut rest, Kind::Float, f),
        12 => samples_with_starts(&mut rest, Kind::Integers, f),
        13 => samples_with_starts(&mut rest, Kind::Floats, f),
        _ => Some(()),
    };
    decoded.is_some()
}

fn series(rest: &mut Reader<'_>, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    while !rest.is_empty() {
        let id = rest.u64()?;
        f(RecordEntry::Series { id, labels: Labels::from_pairs(rest.pairs()?)? });
    }
    Some(())
}

fn exemplars(rest: &mut Reader<'_>, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    if rest.is_empty() {
        return Some(());
    }
    let first_id = rest.u64()?;
    let first_at = rest.u64()?.cast_signed();
    while !rest.is_empty() {
        let id = first_id.wrapping_add_signed(rest.varint()?);
        let timestamp = Some(TimestampMs(first_at.wrapping_add(rest.varint()?)));
        let value = rest.f64()?;
        let labels = Labels::from_pairs(rest.pairs()?)?;
        f(RecordEntry::Exemplar { id, exemplar: Exemplar { labels, value, timestamp } });
    }
    Some(())
}

fn metadata(rest: &mut Reader<'_>, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    while !rest.is_empty() {
        let id = rest.uvarint()?;
        let metric_type = MetricType::from_code(rest.u8()?.into());
        let fields = rest.pairs()?;
        let field = |name| fields.iter().find(|(field, _)| *field == name).map_or("", |(_, text)| text).to_owned();
        let help = field("HELP");
        let unit = field("UNIT");
        f(RecordEntry::Metadata { id, metadata: Metadata { metric_type, help, unit } });
    }
    Some(())
}

fn samples(rest: &mut Reader<'_>, kind: Kind, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    if rest.is_empty() {
        return Some(());
    }
    let first_id = rest.u64()?;
    let first_at = rest.u64()?.cast_signed();
    while !rest.is_empty() {
        let id = first_id.wrapping_add_signed(rest.varint()?);
        let at = first_at.wrapping_add(rest.varint()?);
        if let Some(value) = rest.value(kind)? {
            f(RecordEntry::Sample { id, at, value });
        }
    }
    Some(())
}

fn samples_with_starts(rest: &mut Reader<'_>, kind: Kind, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    if rest.is_empty() {
        return Some(());
    }
    let mut id = rest.varint()?.cast_unsigned();
    let first_at = rest.varint()?;
    let _start = rest.varint()?;
    let mut at = first_at;
    loop {
        if let Some(value) = rest.value(kind)? {
            f(RecordEntry::Sample { id, at, value });
        }
        if rest.is_empty() {
            return Some(());
        }
        id = id.wrapping_add_signed(rest.varint()?);
        at = first_at.wrapping_add(rest.varint()?);
        if rest.u8()? > 1 {
            rest.varint()?;
        }
    }
}

fn tombstones(rest: &mut Reader<'_>, f: &mut impl FnMut(RecordEntry)) -> Option<()> {
    while !rest.is_empty() {
        f(RecordEntry::Deleted { id: rest.u64()?, first: rest.varint()?, last: rest.varint()? });
    }
    Some(())
}

/// Reads from the front of a record. All methods return `None` at its end.
struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    fn u8(&mut self) -> Option<u8> {
        let (first, rest) = self.0.split_first()?;
        self.0 = rest;
        Some(*first)
    }

    fn u64(&mut self) -> Option<u64> {
        let (first, rest) = self.0.split_first_chunk()?;
        self.0 = rest;
        Some(u64::from_be_bytes(*first))
    }

    fn f64(&mut self) -> Option<f64> {
        self.u64().map(f64::from_bits)
    }

    fn uvarint(&mut self) -> Option<u64> {
        take_uvarint(&mut self.0)
    }

    fn varint(&mut self) -> Option<i64> {
        take_varint(&mut self.0)
    }

    /// Reads the number of elements that follow, each of at least `bytes_min` bytes.
    fn count(&mut self, bytes_min: usize) -> Option<usize> {
        let count = usize::try_from(self.uvarint()?).ok()?;
        (count <= self.0.len() / bytes_min).then_some(count)
    }

    fn text(&mut self) -> Option<&'a str> {
        let len = self.count(1)?;
        let (text, rest) = self.0.split_at(len);
        self.0 = rest;
        std::str::from_utf8(text).ok()
    }

    /// Reads names with their texts.
    fn pairs(&mut self) -> Option<Vec<(&'a str, &'a str)>> {
        self.list(2, |r| Some((r.text()?, r.text()?)))
    }

    fn list<T>(&mut self, bytes_min: usize, mut one: impl FnMut(&mut Reader<'a>) -> Option<T>) -> Option<Vec<T>> {
        let count = self.count(bytes_min)?;
        (0..count).map(|_| one(self)).collect()
    }

    fn spans(&mut self) -> Option<Vec<Span>> {
        self.list(2, |r| {
            // Prometheus keeps 32 bits of each number.
            Some(Span { offset: r.varint()? as i32, length: r.uvarint()? as u32 })
        })
    }

    /// The inner `None` is a histogram that Prometheus would not have accepted either.
    fn value(&mut self, kind: Kind) -> Option<Option<SampleValue>> {
        if let Kind::Float = kind {
            return Some(Some(SampleValue::Float(self.f64()?)));
        }
        let counter_reset_hint = match self.u8()? {
            1 => CounterResetHint::Reset,
            2 => CounterResetHint::NotReset,
            3 => CounterResetHint::Gauge,
            _ => CounterResetHint::Unknown,
        };
        let schema = self.varint()? as i32;
        let zero_threshold = self.f64()?;
        let is_custom = schema == model::CUSTOM_BUCKETS_SCHEMA;
        if let Kind::Integers = kind {
            let mut histogram = Histogram {
                counter_reset_hint,
                schema,
                zero_threshold,
                zero_count: self.uvarint()?,
                count: self.uvarint()?,
                sum: self.f64()?,
                positive_spans: self.spans()?,
                negative_spans: self.spans()?,
                positive_buckets: self.list(1, Reader::varint)?,
                negative_buckets: self.list(1, Reader::varint)?,
                custom_values: if is_custom { self.list(8, Reader::f64)? } else { Vec::new() },
            };
            let is_valid = histogram.normalize().is_ok();
            return Some(is_valid.then(|| SampleValue::Histogram(Box::new(histogram))));
        }
        let mut histogram = FloatHistogram {
            counter_reset_hint,
            schema,
            zero_threshold,
            zero_count: self.f64()?,
            count: self.f64()?,
            sum: self.f64()?,
            positive_spans: self.spans()?,
            negative_spans: self.spans()?,
            positive_buckets: self.list(8, Reader::f64)?,
            negative_buckets: self.list(8, Reader::f64)?,
            custom_values: if is_custom { self.list(8, Reader::f64)? } else { Vec::new() },
        };
        let is_valid = histogram.normalize().is_ok();
        Some(is_valid.then(|| SampleValue::FloatHistogram(Box::new(histogram))))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fuzzing::{float_record, histogram_record, series_record};
    use model::varint::{put_uvarint, put_varint};

    fn entries(record: &[u8]) -> Option<Vec<RecordEntry>> {
        let mut entries = Vec::new();
        decode(record, &mut |entry| entries.push(entry)).then_some(entries)
    }

    fn float(id: u64, at: i64, value: f64) -> RecordEntry {
        RecordEntry::Sample { id, at, value: SampleValue::Float(value) }
    }

    #[test]
    fn series_samples_and_deletions_are_decoded() {
        let labels = Labels::from_pairs([("__name__", "up"), ("job", "ü")]).unwrap();
        let record = series_record(&[(7, &labels), (u64::MAX, &Labels::empty())]);
        let series = |id, labels| RecordEntry::Series { id, labels };
        assert_eq!(entries(&record).unwrap(), [series(7, labels), series(u64::MAX, Labels::empty())]);
        assert_eq!(entries(&record[..record.len() - 1]), None);

        let samples = [(9, 1_700_000_000_000, 1.5), (3, 1_700_000_000_001, -0.0), (1 << 40, 5, f64::INFINITY)];
        let decoded = entries(&float_record(&samples)).unwrap();
        assert_eq!(decoded, samples.map(|(id, at, value)| float(id, at, value)));

        let mut record = vec![3, 0, 0, 0, 0, 0, 0, 0, 7];
        put_varint(&mut record, -5);
        put_varint(&mut record, i64::MAX);
        assert_eq!(entries(&record).unwrap(), [RecordEntry::Deleted { id: 7, first: -5, last: i64::MAX }]);
        assert_eq!(entries(&[5, 1, 2, 3]).unwrap(), [], "references to chunk files are ignored");
    }

    #[test]
    fn samples_with_start_times_are_decoded() {
        let mut record = vec![11];
        let value = |record: &mut Vec<u8>, v: f64| record.extend_from_slice(&v.to_bits().to_be_bytes());
        [5, 1000, 900].iter().for_each(|n| put_varint(&mut record, *n));
        value(&mut record, 1.0);
        for (id, at, start) in [(2, 10, &[0][..]), (-1, 20, &[1]), (1, 30, &[2, 8])] {
            put_varint(&mut record, id);
            put_varint(&mut record, at);
            record.extend_from_slice(start);
            value(&mut record, 2.0);
        }
        let expected = [float(5, 1000, 1.0), float(7, 1010, 2.0), float(6, 1020, 2.0), float(7, 1030, 2.0)];
        assert_eq!(entries(&record).unwrap(), expected);
    }

    #[test]
    fn histograms_are_decoded_and_invalid_ones_left_out() {
        // Custom buckets; the second histogram has a count that its buckets do not have.
        let mut record = [&[9][..], &[0; 16]].concat();
        for count in [3, 4] {
            record.extend_from_slice(&[2, 4, 0]);
            put_varint(&mut record, model::CUSTOM_BUCKETS_SCHEMA.into());
            record.extend_from_slice(&[0; 8]);
            put_uvarint(&mut record, 0);
            put_uvarint(&mut record, count);
            record.extend_from_slice(&2.5f64.to_bits().to_be_bytes());
            // One span of two buckets, no negative ones, the differences 1 and 1.
            record.extend_from_slice(&[1, 0, 2, 0, 2, 2, 2, 0]);
            record.push(1);
            record.extend_from_slice(&10f64.to_bits().to_be_bytes());
        }
        let histogram = Histogram {
            schema: model::CUSTOM_BUCKETS_SCHEMA,
            count: 3,
            sum: 2.5,
            positive_spans: vec![Span { offset: 0, length: 2 }],
            positive_buckets: vec![1, 1],
            custom_values: vec![10.0],
            ..Histogram::default()
        };
        let record_of_both = histogram_record(1, &[(2, histogram.clone()), (3, Histogram::stale())]);
        let value = SampleValue::Histogram(Box::new(histogram));
        let expected = RecordEntry::Sample { id: 1, at: 2, value };
        assert_eq!(entries(&record).unwrap(), std::slice::from_ref(&expected));
        let decoded = entries(&record_of_both).unwrap();
        assert!(matches!(&decoded[1], RecordEntry::Sample { at: 3, value, .. } if value.is_stale()));
        assert_eq!(decoded[0], expected);
    }
}
