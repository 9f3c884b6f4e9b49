//! Encodes chunks. Source: `AppendHistogram`, `AppendFloatHistogram`, `appendable`, `appendableGauge` and `recode` in
//! `tsdb/chunkenc`.

use std::borrow::Cow;

use model::{CUSTOM_BUCKETS_SCHEMA, CounterResetHint, FloatHistogram, Histogram, Span};

use super::decode::Reader;
use super::layout::Layout;
use super::sample::{ChunkHistogram, Counts, LayoutRef, State, absolute, stored};
use super::spans::{MissingBuckets, bucket_count, compare, compare_layouts, spread, union};
use super::starts::{Header, Starts};
use super::value::{Field, FloatField};
use super::{CounterReset, HEADER_BYTES};
use crate::DecodeError;
use crate::varbit::BitWriter;

/// Encodes a chunk of integer histograms.
pub type HistogramBuilder = Builder<Histogram>;

/// Encodes a chunk of float histograms.
pub type FloatHistogramBuilder = Builder<FloatHistogram>;

type Value<H> = <<H as ChunkHistogram>::Field as Field>::Value;

type Spans<'a> = Cow<'a, [Span]>;

/// The histogram requires a new chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the histogram requires a new chunk ({counter_reset:?})")]
pub struct NeedsNewChunk {
    /// The counter reset information for the new chunk's header. Pass it to [`Builder::new`].
    pub counter_reset: CounterReset,
}

/// Encodes histograms into one chunk.
#[derive(Clone, Debug)]
pub struct Builder<H: ChunkHistogram> {
    out: BitWriter,
    layout: Layout,
    /// `None` before the first sample.
    state: Option<State<H::Field>>,
    counter_reset: CounterReset,
    /// `None` for a chunk without start timestamps.
    starts: Option<Box<Starts>>,
}

/// Whether a histogram can be appended, and which buckets are missing on either side.
enum Fit {
    Fits { positive: MissingBuckets, negative: MissingBuckets },
    Not { counter_reset: CounterReset },
}

impl<H: ChunkHistogram> Default for Builder<H> {
    fn default() -> Builder<H> {
        Builder::new(CounterReset::Unknown)
    }
}

impl<H: ChunkHistogram> Builder<H> {
    /// Creates an empty chunk. `counter_reset` is used unless the first histogram has a hint of its own.
    pub fn new(counter_reset: CounterReset) -> Builder<H> {
        Builder { out: BitWriter::default(), layout: Layout::default(), state: None, counter_reset, starts: None }
    }

    /// Like [`Builder::new`], for a chunk with start timestamps.
    pub fn with_starts(counter_reset: CounterReset) -> Builder<H> {
        Builder { starts: Some(Box::default()), ..Builder::new(counter_reset) }
    }

    /// Continues an encoded chunk without start timestamps. Appending gives the same bytes as a single builder. Bits
    /// after the last sample are dropped.
    pub fn from_bytes(bytes: &[u8]) -> Result<Builder<H>, DecodeError> {
        let mut reader = Reader::<H::Field>::new(Header::Plain, bytes);
        while reader.advance()? {}
        let mut builder = Builder::new(CounterReset::from_chunk(bytes));
        let position_bits = reader.position_bits();
        let Some((layout, state)) = reader.into_parts() else { return Ok(builder) };
        let used = position_bits.div_ceil(8);
        let free = (used * 8 - position_bits) as u8;
        let mut own = bytes[..used].to_vec();
        *own.last_mut().expect("a sample takes bytes") &= 0xff << free;
        builder.out = BitWriter { bytes: own, free };
        (builder.layout, builder.state) = (layout, Some(state));
        Ok(builder)
    }

    /// Appends a validated histogram or a staleness marker. The caller ensures that timestamps ascend. On an error
    /// the chunk is unchanged, and the histogram requires a new one.
    ///
    /// # Panics
    /// If the number of buckets does not match the spans.
    pub fn push(&mut self, timestamp_ms: i64, histogram: &H) -> Result<(), NeedsNewChunk> {
        self.push_with_start(0, timestamp_ms, histogram)
    }

    /// Like [`Builder::push`], with the start timestamp of the histogram, or 0 if unknown. Only a chunk created by
    /// [`Builder::with_starts`] stores it.
    pub fn push_with_start(&mut self, start_ms: i64, timestamp_ms: i64, histogram: &H) -> Result<(), NeedsNewChunk> {
        if self.state.is_none() {
            self.push_first(start_ms, timestamp_ms, histogram);
            return Ok(());
        }
        let mut counts = histogram.counts();
        if self.sample_count() == self.header().samples_max() {
            return Err(NeedsNewChunk { counter_reset: self.counter_reset_before(histogram) });
        }
        let (positive, negative) = match self.fit(histogram) {
            Fit::Fits { positive, negative } => (positive, negative),
            Fit::Not { counter_reset } => return Err(NeedsNewChunk { counter_reset }),
        };
        if !counts.is_stale() {
            check_buckets::<H>(&histogram.layout(), &counts);
            let Some((positive_spans, negative_spans)) = self.join(histogram, positive, negative) else {
                return Err(NeedsNewChunk { counter_reset: self.counter_reset_before(histogram) });
            };
            let layout = histogram.layout();
            if positive.in_new {
                counts.positive = Cow::Owned(respread::<H::Field>(&counts.positive, layout.positive, &positive_spans));
            }
            if negative.in_new {
                counts.negative = Cow::Owned(respread::<H::Field>(&counts.negative, layout.negative, &negative_spans));
            }
            if positive.in_chunk || negative.in_chunk {
                self.recode(positive_spans.into_owned(), negative_spans.into_owned());
            }
        }
        self.put_next(start_ms, timestamp_ms, &counts);
        Ok(())
    }

    /// The counter reset information for a new chunk that starts with `histogram` for other reasons, such as the size
    /// of this chunk.
    pub fn counter_reset_before(&self, histogram: &H) -> CounterReset {
        if self.state.is_none() {
            return CounterReset::Unknown;
        }
        match self.fit_counter(histogram) {
            Fit::Fits { .. } => CounterReset::NotReset,
            // As Prometheus: its float chunks report `NotReset` in all other cases.
            Fit::Not { counter_reset: CounterReset::Unknown } if !H::Field::INTEGER => CounterReset::NotReset,
            Fit::Not { counter_reset } => counter_reset,
        }
    }

    pub fn sample_count(&self) -> u16 {
        self.header().count(&self.out.bytes)
    }

    /// The encoded chunk. It is valid at any time.
    pub fn bytes(&self) -> &[u8] {
        const EMPTY: [u8; HEADER_BYTES] = [0; HEADER_BYTES];
        if self.out.bytes.is_empty() { &EMPTY } else { &self.out.bytes }
    }

    /// Timestamp of the last sample.
    pub fn last_timestamp(&self) -> Option<i64> {
        self.state.as_ref().map(|state| state.timestamp_ms)
    }

    /// Returns the finished chunk.
    pub fn finish(self) -> Vec<u8> {
        if self.out.bytes.is_empty() {
            return self.bytes().to_vec();
        }
        self.out.bytes
    }

    fn header(&self) -> Header {
        if self.starts.is_some() { Header::WithStarts } else { Header::Plain }
    }

    fn push_first(&mut self, start_ms: i64, timestamp_ms: i64, histogram: &H) {
        let counts = histogram.counts();
        let layout = if counts.is_stale() {
            Layout::default()
        } else {
            check_buckets::<H>(&histogram.layout(), &counts);
            histogram.layout().to_layout()
        };
        match histogram.hint() {
            CounterResetHint::Gauge => self.counter_reset = CounterReset::Gauge,
            CounterResetHint::Reset => self.counter_reset = CounterReset::Reset,
            CounterResetHint::Unknown | CounterResetHint::NotReset => {}
        }
        self.begin(layout, start_ms, timestamp_ms, &counts);
    }

    fn begin(&mut self, layout: Layout, start_ms: i64, timestamp_ms: i64, counts: &Counts<'_, Value<H>>) {
        self.out = BitWriter { bytes: self.header().bytes(self.counter_reset).to_vec(), free: 0 };
        self.state = Some(State::put_first(&mut self.out, &layout, timestamp_ms, counts));
        self.layout = layout;
        self.count_one(0, timestamp_ms, start_ms);
    }

    fn put_next(&mut self, start_ms: i64, timestamp_ms: i64, counts: &Counts<'_, Value<H>>) {
        let state = self.state.as_mut().expect("there was a sample");
        let before_ms = state.timestamp_ms;
        state.put_next(&mut self.out, timestamp_ms, counts);
        self.count_one(before_ms, timestamp_ms, start_ms);
    }

    /// Writes the start timestamp of a sample and counts the sample in the header.
    fn count_one(&mut self, before_ms: i64, timestamp_ms: i64, start_ms: i64) {
        let header = self.header();
        let at = self.sample_count();
        if let Some(starts) = &mut self.starts {
            starts.put(&mut self.out, at, before_ms, timestamp_ms, start_ms);
        }
        header.set_count(&mut self.out.bytes, at + 1);
    }

    fn fit(&self, histogram: &H) -> Fit {
        match histogram.hint() {
            CounterResetHint::Gauge => self.fit_gauge(histogram),
            CounterResetHint::Unknown | CounterResetHint::Reset | CounterResetHint::NotReset => {
                self.fit_counter(histogram)
            }
        }
    }

    fn fit_counter(&self, histogram: &H) -> Fit {
        let not = |counter_reset| Fit::Not { counter_reset };
        let state = self.state.as_ref().expect("there was a sample");
        let new = histogram.counts();
        if self.counter_reset == CounterReset::Gauge {
            // As Prometheus: its integer chunks report `NotReset` here.
            return not(if H::Field::INTEGER { CounterReset::NotReset } else { CounterReset::Unknown });
        }
        if histogram.hint() == CounterResetHint::Reset {
            return not(CounterReset::Reset);
        }
        if new.is_stale() {
            return Fit::Fits { positive: MissingBuckets::default(), negative: MissingBuckets::default() };
        }
        if model::is_stale(state.sum()) {
            return not(CounterReset::Unknown);
        }
        if H::Field::count_is_less(new.count, state.count.value()) {
            return not(CounterReset::Reset);
        }
        let layout = histogram.layout();
        if !self.same_resolution(&layout) {
            return not(CounterReset::Unknown);
        }
        if !self.same_bounds(&layout) || H::Field::count_is_less(new.zero_count, state.zero_count.value()) {
            return not(CounterReset::Reset);
        }
        let new_positive = absolute::<H::Field>(new.positive.iter().copied());
        let new_negative = absolute::<H::Field>(new.negative.iter().copied());
        let positive = (&self.layout.positive[..], absolute::<H::Field>(state.positive()));
        let negative = (&self.layout.negative[..], absolute::<H::Field>(state.negative()));
        let positive = compare(positive, (layout.positive, new_positive));
        let negative = compare(negative, (layout.negative, new_negative));
        match (positive, negative) {
            (Some(positive), Some(negative)) => Fit::Fits { positive, negative },
            _ => not(CounterReset::Reset),
        }
    }

    fn fit_gauge(&self, histogram: &H) -> Fit {
        let state = self.state.as_ref().expect("there was a sample");
        let not = Fit::Not { counter_reset: CounterReset::Gauge };
        if self.counter_reset != CounterReset::Gauge {
            return not;
        }
        if histogram.counts().is_stale() {
            return Fit::Fits { positive: MissingBuckets::default(), negative: MissingBuckets::default() };
        }
        let layout = histogram.layout();
        if model::is_stale(state.sum()) || !self.same_resolution(&layout) || !self.same_bounds(&layout) {
            return not;
        }
        Fit::Fits {
            positive: compare_layouts(&self.layout.positive, layout.positive),
            negative: compare_layouts(&self.layout.negative, layout.negative),
        }
    }

    fn same_resolution(&self, layout: &LayoutRef<'_>) -> bool {
        self.layout.schema == layout.schema && self.layout.zero_threshold == layout.zero_threshold
    }

    fn same_bounds(&self, layout: &LayoutRef<'_>) -> bool {
        layout.schema != CUSTOM_BUCKETS_SCHEMA || self.layout.custom_values == layout.custom_values
    }

    /// The union of the spans of the chunk and of the new histogram, for positive and negative buckets. `None` if no
    /// layout can represent it.
    fn join<'a>(
        &self,
        histogram: &'a H,
        positive: MissingBuckets,
        negative: MissingBuckets,
    ) -> Option<(Spans<'a>, Spans<'a>)> {
        let layout = histogram.layout();
        if !positive.in_new && !negative.in_new {
            return Some((Cow::Borrowed(layout.positive), Cow::Borrowed(layout.negative)));
        }
        let gauge = histogram.hint() == CounterResetHint::Gauge;
        let in_chunk = positive.in_chunk || negative.in_chunk;
        let join = |chunk: &[Span], new: &[Span], missing: MissingBuckets| match (gauge, in_chunk) {
            (false, false) => Some(Cow::Owned(chunk.to_vec())),
            (false, true) if !missing.in_new => Some(Cow::Owned(new.to_vec())),
            (false, true) | (true, _) => union(chunk, new).map(Cow::Owned),
        };
        let positive = join(&self.layout.positive, layout.positive, positive)?;
        Some((positive, join(&self.layout.negative, layout.negative, negative)?))
    }

    /// Encodes all samples again with more buckets.
    fn recode(&mut self, positive: Vec<Span>, negative: Vec<Span>) {
        let bytes = std::mem::take(&mut self.out.bytes);
        let old = std::mem::take(&mut self.layout);
        let layout = Layout { positive, negative, custom_values: old.custom_values.clone(), ..old };
        self.state = None;
        let mut reader = Reader::<H::Field>::new(self.header(), &bytes);
        if let Some(starts) = &mut self.starts {
            **starts = Starts::default();
        }
        while reader.advance().expect("our own chunk is whole") {
            let start_ms = reader.start_ms();
            let (timestamp_ms, mut counts) = reader.counts().expect("a sample was read");
            if !counts.is_stale() {
                counts.positive = Cow::Owned(respread::<H::Field>(&counts.positive, &old.positive, &layout.positive));
                counts.negative = Cow::Owned(respread::<H::Field>(&counts.negative, &old.negative, &layout.negative));
            }
            match self.state {
                None => self.begin(layout.clone(), start_ms, timestamp_ms, &counts),
                Some(_) => self.put_next(start_ms, timestamp_ms, &counts),
            }
        }
    }
}

/// Stored buckets, converted to another layout.
fn respread<F: Field>(buckets: &[F::Value], from: &[Span], to: &[Span]) -> Vec<F::Value> {
    let laid_out = stored::<F>(spread(absolute::<F>(buckets.iter().copied()), from, to));
    assert_eq!(laid_out.len(), bucket_count(to), "the new layout holds all of the old");
    laid_out
}

fn check_buckets<H: ChunkHistogram>(layout: &LayoutRef<'_>, counts: &Counts<'_, Value<H>>) {
    assert_eq!(counts.positive.len(), bucket_count(layout.positive), "positive buckets");
    assert_eq!(counts.negative.len(), bucket_count(layout.negative), "negative buckets");
}

// Each histogram series has a builder in memory. The millions of float series have none.
const _: () = assert!(size_of::<Builder<FloatHistogram>>() <= 256);
const _: () = assert!(size_of::<FloatField>() == 16);
