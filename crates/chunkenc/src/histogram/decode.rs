//! Decodes chunks.

use model::{CounterResetHint, FloatHistogram, Histogram, SCHEMA_MAX, reduce_resolution};

use super::layout::Layout;
use super::sample::{ChunkHistogram, Counts, State, absolute};
use super::starts::{Header, Starts};
use super::value::{Field, FloatField, IntegerField};
use super::{CounterReset, HEADER_BYTES};
use crate::DecodeError;
use crate::bits::BitReader;

/// Number of samples before the current one that a [`HistogramSkimmer`] can still build.
const SKIMMED_BACK_MAX: usize = 2;

/// Decodes a chunk sample by sample.
#[derive(Clone, Debug)]
pub(super) struct Reader<'a, F: Field> {
    bytes: &'a [u8],
    bits: BitReader<'a>,
    sample_count: u16,
    read_count: u16,
    counter_reset: CounterReset,
    read: Option<(Layout, State<F>)>,
    /// The states before that in `read`, at the number of their sample modulo the length. Only set by `skim`.
    earlier: [Option<State<F>>; SKIMMED_BACK_MAX],
    /// `None` for a chunk without start timestamps.
    starts: Option<Starts>,
    failed: Option<DecodeError>,
}

impl<'a, F: Field> Reader<'a, F> {
    pub(super) fn new(header: Header, bytes: &'a [u8]) -> Reader<'a, F> {
        let no_header = (bytes.len() < HEADER_BYTES).then_some(DecodeError::NoHeader { bytes: bytes.len() });
        Reader {
            bytes,
            bits: BitReader::new(bytes, HEADER_BYTES),
            sample_count: header.count(bytes),
            read_count: 0,
            counter_reset: header.counter_reset(bytes),
            read: None,
            earlier: Default::default(),
            starts: (header == Header::WithStarts).then(Starts::default),
            failed: no_header,
        }
    }

    /// Reads the next sample. Returns `false` after the last. After an error, all further calls fail.
    pub(super) fn advance(&mut self) -> Result<bool, DecodeError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        if self.read_count == self.sample_count {
            return Ok(false);
        }
        if let Err(error) = self.read_one() {
            self.failed = Some(error);
            return Err(error);
        }
        self.read_count += 1;
        Ok(true)
    }

    fn read_one(&mut self) -> Result<(), DecodeError> {
        let sample = self.read_count;
        let sample_count = self.sample_count;
        // The bit reader requires eight bytes. A sample takes more.
        if self.bytes.len() < 8 {
            return Err(DecodeError::Truncated { sample, sample_count });
        }
        let (before_ms, timestamp_ms) = match &mut self.read {
            None => {
                let layout = Layout::take(&mut self.bits)?;
                let state = State::take_first(&mut self.bits, &layout)?;
                let timestamp_ms = state.timestamp_ms;
                self.read = Some((layout, state));
                (0, timestamp_ms)
            }
            Some((_, state)) => {
                let before_ms = state.timestamp_ms;
                let fits = state.take_next(&mut self.bits).is_some();
                if !fits && !self.bits.overrun() {
                    return Err(DecodeError::HistogramWindow { sample, sample_count });
                }
                (before_ms, state.timestamp_ms)
            }
        };
        if let Some(starts) = &mut self.starts {
            let fits = starts.take(&mut self.bits, self.bytes, sample, before_ms, timestamp_ms).is_some();
            if !fits && !self.bits.overrun() {
                return Err(DecodeError::VarintOverflow { sample, sample_count });
            }
        }
        if self.bits.overrun() { Err(DecodeError::Truncated { sample, sample_count }) } else { Ok(()) }
    }

    /// Timestamp and counts of the last sample read.
    pub(super) fn counts(&self) -> Option<(i64, Counts<'static, F::Value>)> {
        let (_, state) = self.read.as_ref()?;
        Some((state.timestamp_ms, state.counts()))
    }

    /// Start timestamp of the last sample read; 0 if unknown.
    pub(super) fn start_ms(&self) -> i64 {
        self.starts.map_or(0, |starts| starts.start_ms)
    }

    /// Number of bits read.
    pub(super) fn position_bits(&self) -> usize {
        self.bits.position_bits()
    }

    pub(super) fn into_parts(self) -> Option<(Layout, State<F>)> {
        self.read
    }

    /// The hint of the sample with this number, counted from 1. Only the first sample of a chunk can follow a reset.
    /// The previous chunk may be missing, so that hint is unknown.
    fn hint(&self, number: u16) -> CounterResetHint {
        match self.counter_reset {
            CounterReset::Gauge => CounterResetHint::Gauge,
            _ if number > 1 => CounterResetHint::NotReset,
            CounterReset::Unknown | CounterReset::NotReset | CounterReset::Reset => CounterResetHint::Unknown,
        }
    }

    fn next_histogram<H: ChunkHistogram<Field = F>>(&mut self) -> Option<Result<(i64, H), DecodeError>> {
        match self.advance() {
            Err(error) => Some(Err(error)),
            Ok(false) => None,
            Ok(true) => self.histogram(0).map(Ok),
        }
    }

    /// Like [`Reader::advance`], but keeps the states of the samples before.
    fn skim(&mut self) -> Result<Option<SkimmedHistogram>, DecodeError> {
        if let Some((_, state)) = self.read.as_ref().filter(|_| self.read_count < self.sample_count) {
            state.copy_to(&mut self.earlier[usize::from(self.read_count) % SKIMMED_BACK_MAX]);
        }
        let has_next = self.advance()?;
        Ok(self.read.as_ref().filter(|_| has_next).map(|(_, state)| SkimmedHistogram {
            timestamp_ms: state.timestamp_ms,
            is_stale: model::is_stale(state.sum()),
            hint: self.hint(self.read_count),
        }))
    }

    /// Builds the sample that lies `back` samples before the last one read.
    fn histogram<H: ChunkHistogram<Field = F>>(&self, back: u16) -> Option<(i64, H)> {
        let (layout, last) = self.read.as_ref()?;
        let number = self.read_count.checked_sub(back)?;
        let state = if back == 0 { last } else { self.earlier[usize::from(number) % SKIMMED_BACK_MAX].as_ref()? };
        let counts = state.counts();
        let histogram = match counts.is_stale() {
            true => H::from_parts(CounterResetHint::Unknown, &Layout::default(), counts),
            false => H::from_parts(self.hint(number), layout, counts),
        };
        Some((state.timestamp_ms, histogram))
    }
}

/// Decodes histograms of either encoding with float counts. Ends after an error.
#[derive(Clone, Debug)]
pub struct HistogramSamples<'a> {
    reader: Either<'a>,
    ended: bool,
}

#[derive(Clone, Debug)]
enum Either<'a> {
    Integer(Reader<'a, IntegerField>),
    Float(Reader<'a, FloatField>),
}

impl<'a> HistogramSamples<'a> {
    /// Decodes a chunk of float histograms (encoding 3) or integer histograms (encoding 2).
    pub fn new(is_float: bool, bytes: &'a [u8]) -> HistogramSamples<'a> {
        HistogramSamples::from_header(is_float, Header::Plain, bytes)
    }

    /// Like [`HistogramSamples::new`], for a chunk with start timestamps (encodings 6 and 5).
    pub fn with_starts(is_float: bool, bytes: &'a [u8]) -> HistogramSamples<'a> {
        HistogramSamples::from_header(is_float, Header::WithStarts, bytes)
    }

    fn from_header(is_float: bool, header: Header, bytes: &'a [u8]) -> HistogramSamples<'a> {
        let reader = match is_float {
            true => Either::Float(Reader::new(header, bytes)),
            false => Either::Integer(Reader::new(header, bytes)),
        };
        HistogramSamples { reader, ended: false }
    }

    /// Start timestamp of the last returned histogram in milliseconds; 0 if unknown.
    pub fn start_ms(&self) -> i64 {
        match &self.reader {
            Either::Integer(reader) => reader.start_ms(),
            Either::Float(reader) => reader.start_ms(),
        }
    }

    /// Number of samples in the header.
    pub fn sample_count(&self) -> u16 {
        match &self.reader {
            Either::Integer(reader) => reader.sample_count,
            Either::Float(reader) => reader.sample_count,
        }
    }
}

impl Iterator for HistogramSamples<'_> {
    type Item = Result<(i64, FloatHistogram), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = match &mut self.reader {
            Either::Float(reader) => reader.next_histogram(),
            Either::Integer(reader) => reader.next_histogram().map(|next| next.map(|(t, h)| (t, to_float(h)))),
        };
        let next = next.map(|next| next.and_then(|(t, h)| Ok((t, reduce_float(h)?))));
        self.ended = matches!(next, Some(Err(_)));
        next
    }
}

/// Reads all samples of a chunk, but builds a histogram only on request. Building takes most of the time.
#[derive(Clone, Debug)]
pub struct HistogramSkimmer<'a>(Either<'a>);

/// What is known of a sample before it is built.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SkimmedHistogram {
    pub timestamp_ms: i64,
    pub is_stale: bool,
    /// The hint of the histogram, unless it is a staleness marker.
    pub hint: CounterResetHint,
}

impl<'a> HistogramSkimmer<'a> {
    /// `samples` must not have been read from.
    pub fn new(samples: HistogramSamples<'a>) -> HistogramSkimmer<'a> {
        HistogramSkimmer(samples.reader)
    }

    /// Reads the next sample. Returns `None` after the last. After an error, all further calls fail.
    pub fn advance(&mut self) -> Result<Option<SkimmedHistogram>, DecodeError> {
        match &mut self.0 {
            Either::Integer(reader) => reader.skim(),
            Either::Float(reader) => reader.skim(),
        }
    }

    /// Builds the sample that lies `back` samples before the last one read, as [`HistogramSamples`] returns it.
    ///
    /// # Panics
    /// If `back` is more than 2, or if there is no such sample.
    pub fn build(&self, back: u16) -> Result<(i64, FloatHistogram), DecodeError> {
        assert!(usize::from(back) <= SKIMMED_BACK_MAX, "the sample {back} before the last is gone");
        let built = match &self.0 {
            Either::Integer(reader) => reader.histogram(back).map(|(t, h)| (t, to_float(h))),
            Either::Float(reader) => reader.histogram(back),
        };
        let (timestamp_ms, histogram) = built.expect("the sample was read");
        Ok((timestamp_ms, reduce_float(histogram)?))
    }
}

/// Decodes integer histograms, to encode them again. Ends after an error.
#[derive(Clone, Debug)]
pub struct IntegerHistogramSamples<'a> {
    reader: Reader<'a, IntegerField>,
    ended: bool,
}

impl<'a> IntegerHistogramSamples<'a> {
    pub fn new(bytes: &'a [u8]) -> IntegerHistogramSamples<'a> {
        IntegerHistogramSamples { reader: Reader::new(Header::Plain, bytes), ended: false }
    }

    /// Decodes a chunk with start timestamps.
    pub fn with_starts(bytes: &'a [u8]) -> IntegerHistogramSamples<'a> {
        IntegerHistogramSamples { reader: Reader::new(Header::WithStarts, bytes), ended: false }
    }
}

impl Iterator for IntegerHistogramSamples<'_> {
    type Item = Result<(i64, Histogram), DecodeError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.ended {
            return None;
        }
        let next = self.reader.next_histogram().map(|next| {
            next.and_then(|(t, mut h): (i64, Histogram)| {
                if h.schema > SCHEMA_MAX {
                    h.reduce_resolution(SCHEMA_MAX).map_err(DecodeError::Layout)?;
                }
                Ok((t, h))
            })
        });
        self.ended = matches!(next, Some(Err(_)));
        next
    }
}

/// Like [`Histogram::to_float`], but adds buckets as integers, as Prometheus does when it reads a chunk.
fn to_float(h: Histogram) -> FloatHistogram {
    let floats = |deltas: Vec<i64>| absolute::<IntegerField>(deltas.into_iter()).map(|n| n as f64).collect();
    FloatHistogram {
        counter_reset_hint: h.counter_reset_hint,
        schema: h.schema,
        zero_threshold: h.zero_threshold,
        zero_count: h.zero_count as f64,
        count: h.count as f64,
        sum: h.sum,
        positive_spans: h.positive_spans,
        negative_spans: h.negative_spans,
        positive_buckets: floats(h.positive_buckets),
        negative_buckets: floats(h.negative_buckets),
        custom_values: h.custom_values,
    }
}

/// Newer versions of Prometheus may have written finer resolutions than queries support.
fn reduce_float(mut h: FloatHistogram) -> Result<FloatHistogram, DecodeError> {
    if h.schema > SCHEMA_MAX {
        reduce_resolution(&mut h.positive_spans, &mut h.positive_buckets, h.schema, SCHEMA_MAX)
            .and_then(|()| reduce_resolution(&mut h.negative_spans, &mut h.negative_buckets, h.schema, SCHEMA_MAX))
            .map_err(DecodeError::Layout)?;
        h.schema = SCHEMA_MAX;
    }
    Ok(h)
}
