//! Requests for series and their responses.

use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Instant;

use bytes::Bytes;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{Stream, StreamExt};
use model::{DurationMs, Labels, Matcher, SeriesId, TenantId, TimeRange, TimestampMs};

use crate::{
    DividedSelection, Division, ErrorClass, Missing, Revision, RevisionRequest, SelectionSize, SelectionSources,
    StepWindows,
};

/// The encoding of a chunk. The numbers are those of Prometheus' chunk files.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ChunkEncoding {
    /// 1: float samples, XOR.
    Xor,
    /// 2: integer native histograms.
    Histogram,
    /// 3: float native histograms.
    FloatHistogram,
    /// 4: float samples with start timestamps, XOR2.
    Xor2,
    /// 5: integer native histograms with start timestamps.
    HistogramSt,
    /// 6: float native histograms with start timestamps.
    FloatHistogramSt,
    /// 128: the floats of a row of a Parquet block.
    Packed,
    /// 129: some of the floats of a series. Only in a response to [`WantedSamples::Windows`].
    Skeleton,
}

impl ChunkEncoding {
    /// Prometheus' encodings, ordered by number from 1.
    pub const ALL: [ChunkEncoding; 6] = [
        ChunkEncoding::Xor,
        ChunkEncoding::Histogram,
        ChunkEncoding::FloatHistogram,
        ChunkEncoding::Xor2,
        ChunkEncoding::HistogramSt,
        ChunkEncoding::FloatHistogramSt,
    ];

    /// The encodings that Prometheus does not have. Its files and the responses of other systems must not have them.
    pub const OWN: &[ChunkEncoding] = &[ChunkEncoding::Packed, ChunkEncoding::Skeleton];

    /// The number in Prometheus' chunk files, and between nodes.
    pub const fn number(self) -> u8 {
        match self {
            ChunkEncoding::Packed => 128,
            ChunkEncoding::Skeleton => 129,
            _ => self as u8 + 1,
        }
    }

    /// Prometheus' encoding with this number, if it exists.
    pub fn from_number(number: u8) -> Option<ChunkEncoding> {
        Self::ALL.get(usize::from(number).checked_sub(1)?).copied()
    }

    /// Whether the chunk has floats, and no histograms.
    pub fn has_floats(self) -> bool {
        match self {
            ChunkEncoding::Xor | ChunkEncoding::Xor2 | ChunkEncoding::Packed | ChunkEncoding::Skeleton => true,
            ChunkEncoding::Histogram
            | ChunkEncoding::FloatHistogram
            | ChunkEncoding::HistogramSt
            | ChunkEncoding::FloatHistogramSt => false,
        }
    }
}

/// Encoded samples of one series, sorted by timestamp, without duplicates.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Chunk {
    /// Encoding of `data`.
    pub encoding: ChunkEncoding,
    /// Timestamp of the first sample.
    pub mint: TimestampMs,
    /// Timestamp of the last sample. It is inclusive, unlike the end of a range.
    pub maxt: TimestampMs,
    /// The encoded samples. They share memory with the store.
    pub data: Bytes,
}

impl Chunk {
    /// The number of samples. Every encoding starts with it.
    pub fn sample_count(&self) -> u16 {
        self.data.first_chunk().map_or(0, |count| u16::from_be_bytes(*count))
    }

    /// A size that stands for the work of decoding. A packed chunk can have thousands of samples in a few bytes, so it
    /// counts about as much as XOR chunks of its samples would.
    pub fn effort_bytes(&self) -> usize {
        if self.encoding == ChunkEncoding::Packed { 2 * usize::from(self.sample_count()) } else { self.data.len() }
    }
}

/// A chunk that Thanos has downsampled: for each aggregate that it has, a chunk with one sample for each window of time.
/// The bytes are not checked yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Aggregates {
    /// The number of raw samples.
    pub count: Option<(ChunkEncoding, Bytes)>,
    /// The sum of the raw samples.
    pub sum: Option<(ChunkEncoding, Bytes)>,
    /// The minimum of the raw samples.
    pub min: Option<(ChunkEncoding, Bytes)>,
    /// The maximum of the raw samples.
    pub max: Option<(ChunkEncoding, Bytes)>,
    /// The last value, as if no counter reset had happened since the start of the chunk. For floats, the first raw sample
    /// comes before these, and the last raw value after them with the last timestamp again.
    pub counter: Option<(ChunkEncoding, Bytes)>,
}

/// A series with its chunks that overlap the requested range.
#[derive(Clone, Debug)]
pub struct Series {
    /// The id of the series.
    pub id: SeriesId,
    /// All labels, or those that [`WantedLabels`] requested.
    pub labels: Labels,
    /// Sorted by `mint`. Chunks may overlap each other and exceed the requested range. If two have the same
    /// timestamp, `model::join_values` selects the value.
    pub chunks: Vec<Chunk>,
}

/// Prefetches the labels and chunks of each series. They are usually in memory or in another core's cache. A loop
/// that does nothing else loads many cache lines at once.
pub fn fetch(batch: &[Series]) {
    let of_chunks = |series: &Series| series.chunks.iter().map(|chunk| sum_of_lines(&chunk.data)).sum::<usize>();
    let seen: usize = batch.iter().map(|series| sum_of_lines(series.labels.as_packed()) + of_chunks(series)).sum();
    std::hint::black_box(seen);
}

/// Size of a cache line.
pub const LINE_BYTES: usize = 64;

/// Reads each cache line of `bytes` to load it. The caller passes the sum to `black_box`, so that the compiler keeps
/// the reads.
pub fn sum_of_lines(bytes: &[u8]) -> usize {
    bytes.iter().step_by(LINE_BYTES).map(|byte| usize::from(*byte)).sum()
}

/// A part of a response. Series are sorted by id within the whole response of a shard.
pub type SeriesBatch = Vec<Series>;

/// The requested part of the ids: those whose highest bits equal `index`, out of `count` parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Shard {
    /// Number of the part, in `0..count`.
    pub index: u32,
    /// The number of parts, a power of two.
    pub count: u32,
}

impl Shard {
    /// The only part, with all series.
    pub const ALL: Shard = Shard { index: 0, count: 1 };

    /// Whether `id` belongs to this shard.
    pub fn contains(self, id: SeriesId) -> bool {
        id.partition(self.count).0 == self.index
    }
}

/// The requested samples of a series. A response may contain more.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WantedSamples {
    /// None, only labels (`/api/v1/series`). `chunks` may stay empty.
    None,
    /// The newest sample, for instant queries. Series with histograms return all, because earlier ones determine
    /// counter resets.
    Newest,
    /// All samples in the requested range.
    All,
    /// Like `All`, for one kind of function. Only for a store that [depends on it](Queryable::depends_on_function).
    For(SampleUse),
    /// The floats in these windows, and all histograms in the range. Skeletons that the windows accept may replace
    /// chunks, so a store that changes series must request `All` instead.
    Windows(StepWindows),
}

impl WantedSamples {
    /// The windows, if the request names them.
    pub fn windows(self) -> Option<StepWindows> {
        match self {
            WantedSamples::Windows(windows) => Some(windows),
            WantedSamples::None | WantedSamples::Newest | WantedSamples::All | WantedSamples::For(_) => None,
        }
    }
}

/// What a query computes from samples. It selects the aggregate of downsampled blocks, which is otherwise the average.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SampleUse {
    /// The newest sample at each step, as for a plain selector.
    Lookback,
    /// `count_over_time`
    Count,
    /// `sum_over_time`
    Sum,
    /// `min_over_time`
    Min,
    /// `max_over_time`
    Max,
    /// A function that treats a decrease as a counter reset.
    Counter,
    /// Such a function of a subquery of a plain selector, as in `rate(x[2d:5m])`.
    CounterLookback,
}

impl SampleUse {
    /// Whether a decrease is treated as a counter reset.
    pub fn is_counter(self) -> bool {
        matches!(self, SampleUse::Counter | SampleUse::CounterLookback)
    }

    /// Whether the newest sample at each step is read.
    pub fn looks_back(self) -> bool {
        matches!(self, SampleUse::Lookback | SampleUse::CounterLookback)
    }
}

/// The requested labels of a series. A response may contain more. Local stores always return all labels. Over the
/// network, labels are half of the data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum WantedLabels {
    /// All labels of all series.
    All,
    /// All labels for the first `whole` series of a response, and only the labels in `names` for the others.
    Named {
        /// Label names, sorted and unique.
        names: Vec<String>,
        /// Number of series with all labels.
        whole: usize,
    },
}

impl WantedLabels {
    /// The requested names for series number `at` of a response; `None` for all.
    pub fn for_series(&self, at: usize) -> Option<&[String]> {
        match self {
            WantedLabels::Named { names, whole } if at >= *whole => Some(names),
            WantedLabels::Named { .. } | WantedLabels::All => None,
        }
    }
}

/// A request for series.
#[derive(Clone, Debug)]
pub struct SelectRequest {
    /// Owner of the series.
    pub tenant: TenantId,
    /// Time range of the samples: `mint <= t < maxt`.
    pub range: TimeRange,
    /// Series must satisfy all these matchers. At least one must not match the empty text.
    pub matchers: Vec<Matcher>,
    /// The requested part of the series IDs.
    pub shard: Shard,
    /// The requested samples of each series.
    pub samples: WantedSamples,
    /// The requested labels of each series.
    pub labels: WantedLabels,
    /// If more series match, the response ends with [`SelectError::TooManySeries`].
    pub series_max: usize,
    /// Time after which the response is no longer needed. With `None`, the responding component uses its own limit.
    pub deadline: Option<Instant>,
    /// Counts what each node returns. A store in this process has no nodes. It is not sent to other nodes.
    pub sources: Option<SelectionSources>,
    /// Only series that also satisfy these can find a match in their join. A store may leave out the others, if it knows
    /// that they have no histograms and neither `__type__` nor `__unit__`. Empty unless [`Queryable::can_narrow`].
    pub narrowed_by: Vec<Matcher>,
    /// From [`Queryable::cut`]. Without it, the response has all that is written when the store reads it.
    pub cut: Option<WriteCut>,
}

/// A moment between two writes. Selections with the same cut see the same scrapes, whenever they run: each series
/// leaves out its newest sample if that came later.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteCut {
    /// In a single process: the position of the last batch that is visible.
    Position(u64),
    /// In a cluster, whose groups apply a scrape at different moments: hides the batches that are visible from a later time.
    Time(TimestampMs),
}

impl WriteCut {
    /// The time between the start of a scrape's write and its visibility in a cluster. By then all groups have it.
    pub const SCRAPE_DELAY: DurationMs = DurationMs::secs(1);

    /// The part that other nodes understand.
    pub fn time(self) -> Option<TimestampMs> {
        match self {
            WriteCut::Position(_) => None,
            WriteCut::Time(time) => Some(time),
        }
    }
}

impl SelectRequest {
    /// Moves `narrowed_by` into the matchers if all series of the request are plain floats.
    #[must_use]
    pub fn narrowed(mut self, has_only_plain_floats: impl FnOnce(&SelectRequest) -> bool) -> SelectRequest {
        if !self.narrowed_by.is_empty() && has_only_plain_floats(&self) {
            self.matchers.append(&mut self.narrowed_by);
        }
        self
    }

    /// Equal for requests that select the same series, whatever their range is. It has the texts of the matchers, because
    /// compiled regular expressions may take megabytes.
    pub fn series_key(&self) -> Vec<u8> {
        let tenant = self.tenant.as_str();
        let bytes = |m: &Matcher| 1 + 2 * size_of::<usize>() + m.name().len() + m.value().len();
        let mut key = Vec::with_capacity(16 + tenant.len() + self.matchers.iter().map(bytes).sum::<usize>());
        let put = |key: &mut Vec<u8>, text: &str| {
            key.extend_from_slice(&text.len().to_le_bytes());
            key.extend_from_slice(text.as_bytes());
        };
        key.extend_from_slice(&self.shard.index.to_le_bytes());
        key.extend_from_slice(&self.shard.count.to_le_bytes());
        put(&mut key, tenant);
        for matcher in &self.matchers {
            key.push(matcher.op() as u8);
            put(&mut key, matcher.name());
            put(&mut key, matcher.value());
        }
        key
    }
}

/// A request for names or values of labels.
#[derive(Clone, Debug)]
pub struct LabelQuery {
    /// Owner of the series.
    pub tenant: TenantId,
    /// Only series with data in this range. A store may use a less exact range.
    pub range: TimeRange,
    /// Series must satisfy all matchers of any set. Without sets, all series match.
    pub matcher_sets: Vec<Vec<Matcher>>,
    /// The caller needs only this many of the first values. A store may return more.
    pub limit: Option<usize>,
}

/// Names or values, and missing data.
#[derive(Clone, Debug, Default)]
pub struct LabelQueryResult {
    /// Names or values, sorted and unique.
    pub values: Vec<String>,
    /// The data that could not be read.
    pub missing: Missing,
}

/// Why series could not be returned.
#[derive(Clone, Debug, thiserror::Error)]
pub enum SelectError {
    /// More series match than requested at most.
    #[error("query processing would load more than {limit} series into memory")]
    TooManySeries {
        /// The requested maximum number of series.
        limit: usize,
    },
    /// Stored data could not be read.
    #[error("read {what}: {reason}")]
    Unreadable {
        /// What could not be read: a block or a chunk file.
        what: String,
        /// The error of the disk, the object store or the decoder.
        reason: String,
    },
    /// The store is not ready or stopping.
    #[error("{0} is not available")]
    Unavailable(String),
    /// Series that must be collected before they are returned exceed a limit. The text names it.
    #[error("{0}")]
    Limit(String),
}

impl SelectError {
    /// Maximum number of attempts of a selection that fails with [`SelectError::Unreadable`]. A store excludes each
    /// corrupt block that it finds.
    pub const UNREADABLE_ATTEMPTS_MAX: usize = 4;

    /// The class of the error, which determines whether a retry is useful.
    pub fn class(&self) -> ErrorClass {
        match self {
            SelectError::TooManySeries { .. } | SelectError::Limit(_) => ErrorClass::Caller,
            SelectError::Unreadable { .. } => ErrorClass::Corrupt,
            SelectError::Unavailable(_) => ErrorClass::Unavailable,
        }
    }
}

/// A response: a stream of batches, sorted by id, and a list of missing data.
///
/// The stream ends after an error. Dropping it cancels the work behind it.
pub struct Selection {
    series: BoxStream<'static, Result<SeriesBatch, SelectError>>,
    missing: Vec<Missing>,
}

impl Selection {
    /// Creates a response from `series`. `missing` may grow while it is read.
    pub fn new(series: BoxStream<'static, Result<SeriesBatch, SelectError>>, missing: Missing) -> Selection {
        Selection { series, missing: vec![missing] }
    }

    /// Creates a response from several others, with all their missing data.
    pub(crate) fn from_parts(
        series: BoxStream<'static, Result<SeriesBatch, SelectError>>,
        missing: Vec<Missing>,
    ) -> Selection {
        Selection { series, missing }
    }

    pub(crate) fn into_parts(self) -> (BoxStream<'static, Result<SeriesBatch, SelectError>>, Vec<Missing>) {
        (self.series, self.missing)
    }

    /// The same response with each batch changed. Batches that become empty are left out.
    pub fn map_batches(
        self,
        mut change: impl FnMut(SeriesBatch) -> Result<SeriesBatch, SelectError> + Send + 'static,
    ) -> Selection {
        let changed = self.series.map(move |batch| batch.and_then(&mut change));
        let is_kept = |batch: &Result<SeriesBatch, SelectError>| {
            let is_empty = batch.as_ref().is_ok_and(Vec::is_empty);
            std::future::ready(!is_empty)
        };
        Selection { series: changed.filter(is_kept).boxed(), missing: self.missing }
    }

    /// Sources that could not be queried and may have samples for the response, for `warnings`. If the stream has
    /// ended without an error and the list is empty, the response is complete. Before the end, the list may grow.
    pub fn missing(&self) -> Vec<String> {
        let all = Missing::new();
        self.copy_missing(&all);
        all.to_vec()
    }

    /// Adds what [`Selection::missing`] lists to `into`, which keeps permanent and temporary gaps apart.
    pub fn copy_missing(&self, into: &Missing) {
        self.missing.iter().for_each(|missing| into.add_all(missing));
    }
}

/// A response that is always complete.
impl From<BoxStream<'static, Result<SeriesBatch, SelectError>>> for Selection {
    fn from(series: BoxStream<'static, Result<SeriesBatch, SelectError>>) -> Selection {
        Selection { series, missing: Vec::new() }
    }
}

impl Stream for Selection {
    type Item = Result<SeriesBatch, SelectError>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        self.series.as_mut().poll_next(cx)
    }
}

/// A store of series. A response contains every sample acknowledged before the call, or lists what is missing.
pub trait Queryable: Send + Sync + 'static {
    /// Returns the matching series in batches of limited size, sorted by id, and a list of missing data.
    fn select(&self, request: SelectRequest) -> Selection;

    /// The state of the store for a query. `None` if the store cannot track its changes, or if data is missing. Then
    /// the query is not cached.
    fn revision(&self, _request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        Box::pin(std::future::ready(None))
    }

    /// Whether the samples of a tenant may depend on the function that reads them. Queries then name the function
    /// ([`WantedSamples::For`]), and read a selector once for each.
    fn depends_on_function(&self, _tenant: &TenantId) -> bool {
        false
    }

    /// Whether the request may have [`SelectRequest::narrowed_by`]. False for a store that changes the labels of the stores
    /// below it.
    fn can_narrow(&self, _request: &SelectRequest) -> bool {
        false
    }

    /// The cut for the selections of a query that begins now. Take it after a [`Queryable::revision`], which must not
    /// count samples that the cut hides.
    fn cut(&self) -> Option<WriteCut> {
        None
    }

    /// Whether [`Queryable::divide`] can return tasks.
    fn has_tasks(&self) -> bool {
        false
    }

    /// Like [`Queryable::select`], but divides many series into tasks for the nodes that hold them. A store that adds
    /// to the series of another, or changes them, must not pass this call on unless its tasks do the same.
    fn divide(&self, request: SelectRequest, _size: SelectionSize) -> Division {
        let series = self.select(request);
        Box::pin(std::future::ready(DividedSelection::Whole { series, reason: "no other node has the series" }))
    }

    /// Returns label names.
    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>>;

    /// Returns the values of the label `name`.
    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>>;
}
