//! Reads from the head.

use std::collections::{BTreeSet, VecDeque};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use bytes::Bytes;
use foldhash::HashSet;
use model::{DurationMs, METRIC_NAME, MatchOp, Matcher, TenantId, TimeRange, TimestampMs};
use storage::{
    Chunk, ChunkEncoding, LabelQuery, RecentReads, SelectError, SelectRequest, Series, SeriesBatch, WantedLabels,
    WantedSamples, chain,
};

use crate::Error;
use crate::chunk_files::{ChunkData, ChunkFiles, SealedChunk};
use crate::condition::Condition;
use crate::head::Head;
use crate::label_order::sorted_by_labels;
use crate::matches::{self, Matches};
use crate::partition::{Bounds, Partition, SelectedSeries};
use crate::postings::{SeriesRef, ValueSet};
use crate::series::{CHUNK_ALIGN_MS, MemSeries, Visible, encode_sorted};
use crate::tenant::{Index, Tenant, UnlockedIndex};
use crate::work;

/// Maximum number of series per batch. A batch copies some hundred KiB of open chunks and holds a lock for less than
/// a millisecond.
const BATCH_SERIES: usize = 512;

/// Series in the first batch. Each following batch has twice as many, up to [`BATCH_SERIES`]. So evaluation starts
/// early, and few series are enough to use all threads.
const BATCH_SERIES_FIRST: usize = 64;

/// Sizes the buffer of the first batch.
const USUAL_OPEN_BYTES: usize = 128;
/// A batch keeps unused memory up to this size, because shrinking costs as much as reading several series.
const UNUSED_BYTES_MAX: usize = 16 << 10;

/// Maximum number of sealed chunks per batch. With a long range each series has many, and up to seven batches exist
/// at once.
const BATCH_CHUNKS: usize = 1536;

/// If a tenant has gained more series than this since a selector was searched, searching again is cheaper than checking
/// them all.
const ADDED_SERIES_MAX: usize = 4096;

/// A selection with more series records their visible part without the apply lock: see `isolation.rs`.
pub(crate) const LOCKED_SERIES_MAX: usize = 16_384;

/// A list of series, or of label names or values, up to this size is never rejected.
const LIST_BYTES_FREE: usize = 1 << 20;

/// A graph shows a series for the lookback, or the window of `rate`, after its last sample. Label values include it for
/// this long.
const ENDED_SERIES_MARGIN: DurationMs = DurationMs::hours(1);

/// Returns whether the process may allocate this many more bytes.
pub(crate) type HeadCapacityCheck = Box<dyn Fn(usize) -> bool + Send + Sync>;

/// The order of series in a selection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Order {
    /// By id, for queries.
    Id,
    /// Unspecified, for collecting the labels of a block.
    Any,
    /// By labels, for writing blocks.
    Labels,
}

/// Matching series, and the part of them that is visible. Chunks are read when a batch is requested.
pub struct Selection {
    head: Arc<Head>,
    tenant: Option<Arc<Tenant>>,
    range: TimeRange,
    samples: WantedSamples,
    labels: WantedLabels,
    /// The partitions that come after `series`.
    rest: Option<Box<UnfinishedSearch>>,
    /// Number of series in the batches so far.
    returned: usize,
    /// (partition, series), in the order of the selection, except for the last `unsorted`.
    series: VecDeque<(u32, SelectedSeries)>,
    /// Number of series that are only sorted by partition so far. A reader with a limit never needs most of them.
    unsorted: usize,
    /// Maximum number of series in the next batch.
    batch_series: usize,
    /// Expected size of the next batch in bytes, from the last one.
    batch_bytes: usize,
    /// Number of corrupt chunks that were skipped. `None` means that they are errors.
    skipped_chunks: Option<usize>,
    skipped_range: Option<TimeRange>,
}

/// A search that has stopped after some partitions.
struct UnfinishedSearch {
    request: SelectRequest,
    progress: SearchProgress,
}

#[derive(Clone, Copy, Default)]
struct SearchProgress {
    /// The first partition that is not searched yet.
    next_partition: u32,
    /// Number of matching series in the earlier partitions.
    matched: usize,
}

/// Matching series, sorted by partition.
struct Resolved {
    series: Vec<(u32, SelectedSeries)>,
    /// `None` if no partition is left.
    progress: Option<SearchProgress>,
}

impl Head {
    /// Selects series. The selection contains everything that was applied before the call, and no sample that is
    /// applied later. With a cut, it lacks the newest samples that came after the cut. Only a large selection without
    /// samples can list series that are created while it is read, as in Prometheus.
    pub fn select(self: &Arc<Head>, request: &SelectRequest, order: Order) -> Result<Selection, SelectError> {
        let mut selection = Selection {
            head: self.clone(),
            tenant: self.tenant(&request.tenant),
            range: request.range,
            samples: request.samples,
            labels: request.labels.clone(),
            rest: None,
            returned: 0,
            series: VecDeque::new(),
            unsorted: 0,
            batch_series: BATCH_SERIES_FIRST,
            batch_bytes: 0,
            skipped_chunks: None,
            skipped_range: None,
        };
        selection.search(request, order, SearchProgress::default())?;
        Ok(selection)
    }

    /// A time range that includes the corrupt chunks that selections have skipped. `None` once the head has dropped
    /// them.
    pub fn skipped_range(&self) -> Option<TimeRange> {
        let range = *self.skipped_range.lock();
        range.filter(|range| self.overlaps(*range))
    }

    /// Lets `has_capacity` reject long lists of labels, and large selections for queries: each holds a list of its
    /// series until it is read. `has_capacity` is called for one selection at a time. Only the first call has an
    /// effect.
    pub fn limit_selections(&self, has_capacity: impl Fn(usize) -> bool + Send + Sync + 'static) {
        self.has_capacity.get_or_init(|| Box::new(has_capacity));
    }

    /// Whether at most `few` series can match, estimated from the index only.
    pub fn selects_few(&self, tenant: &TenantId, matchers: &[Matcher], few: usize) -> bool {
        let Some(tenant) = self.tenant(tenant) else { return true };
        let mut left = Some(few);
        let conditions = Condition::all(matchers);
        tenant.indexes().all(|index| {
            let at_most = index.postings().at_most(&conditions, few / self.limits.partition_count as usize);
            left = left.zip(at_most).and_then(|(left, count)| left.checked_sub(count));
            left.is_some()
        })
    }

    /// Whether the cache has at most `few` series for the request, and few series were added since.
    pub fn knows_few(&self, request: &SelectRequest, few: usize) -> bool {
        let Some(tenant) = self.tenant(&request.tenant) else { return true };
        let bounds: Vec<Bounds> = (0..tenant.index_count()).map(|p| tenant.bounds(p)).collect();
        self.known_matches(&tenant, &request.series_key(), &bounds).is_some_and(|known| known.series_count() <= few)
    }

    fn known_matches(&self, tenant: &Arc<Tenant>, key: &[u8], bounds: &[Bounds]) -> Option<Arc<Matches>> {
        let known = self.matches.get(tenant, key)?;
        (known.added_until(bounds)? <= ADDED_SERIES_MAX).then_some(known)
    }

    /// Whether the head may apply [`SelectRequest::narrowed_by`].
    pub fn has_only_plain_floats(&self, request: &SelectRequest) -> bool {
        let name = request.matchers.iter().find(|m| m.name() == METRIC_NAME && m.op() == MatchOp::Equal);
        let is_plain = |index: Index<'_>| index.has_only_plain_floats(name.map(Matcher::value));
        self.tenant(&request.tenant).is_none_or(|tenant| tenant.indexes().all(is_plain))
    }

    /// The selections that have read sealed chunks lately. Readers record them, because the head has no clock.
    pub fn recent_reads(&self) -> &RecentReads {
        &self.recent_reads
    }

    /// The partitions in which a series of the tenant may have samples in the range.
    pub fn partitions(&self, tenant: &TenantId, range: TimeRange) -> storage::PartitionSet {
        let tenant = self.tenant(tenant).filter(|_| self.overlaps(range));
        let is_within = |bounds: Option<(i64, i64)>| bounds.is_some_and(|(mint, maxt)| overlaps(mint, maxt, range));
        let mut held = BTreeSet::new();
        for index in tenant.iter().flat_map(|tenant| tenant.walk()) {
            let within = index.ids().iter().zip(0..).filter(|(_, r)| is_within(index.time_bounds(*r)));
            let enough = if index.scope.is_shared() { usize::MAX } else { 1 };
            held.extend(within.take(enough).map(|(id, _)| index.scope.partition_of(*id)));
        }
        storage::PartitionSet::new(self.limits.partition_count, held)
    }

    /// The matching series from `progress` on.
    fn resolve(
        &self,
        tenant: &Arc<Tenant>,
        request: &SelectRequest,
        order: Order,
        progress: SearchProgress,
    ) -> Result<Resolved, SelectError> {
        let in_shard = |p: &u32| {
            let count = request.shard.count;
            let partitions = self.limits.partition_count;
            if count <= partitions { p / (partitions / count) == request.shard.index } else { true }
        };
        let partitions: Vec<u32> = (progress.next_partition..self.limits.partition_count).filter(in_shard).collect();
        let mut found = loop {
            if let Some(found) = self.try_resolve(tenant, &partitions, request, order, progress.matched)? {
                break found;
            }
        };
        if request.shard.count > 1 {
            found.series.retain(|(_, s)| request.shard.contains(s.id));
        }
        Ok(found)
    }

    /// Returns `None` if series got new numbers meanwhile. Earlier partitions had `matched` series.
    fn try_resolve(
        &self,
        tenant: &Arc<Tenant>,
        partitions: &[u32],
        request: &SelectRequest,
        order: Order,
        matched: usize,
    ) -> Result<Option<Resolved>, SelectError> {
        // Series created later are invisible. Otherwise a part of a target's first scrape could be seen.
        let guard = self.apply_lock.lock();
        let is_shared = !tenant.is_split();
        let partitions = if is_shared { &[0] } else { partitions };
        let bounds: Vec<Bounds> = partitions.iter().map(|p| tenant.bounds(*p)).collect();
        drop(guard);
        let Some(matches) = self.find_matches(tenant, partitions, &bounds, request, order, matched)? else {
            return Ok(None);
        };
        let count = matches.series_count();
        let next_partition = partitions.get(matches.indexes().len());
        let progress = next_partition.map(|p| SearchProgress { next_partition: *p, matched: matched + count });
        let mut found = Vec::with_capacity(count);
        // Large selections run one at a time, because `has_capacity` sees the memory of a list only once it is filled.
        let reader = (count > LOCKED_SERIES_MAX).then(|| self.isolation.reader());
        let bytes = count * size_of::<(u32, SelectedSeries)>();
        if order == Order::Id && bytes > LIST_BYTES_FREE && self.has_capacity.get().is_some_and(|has| !has(bytes)) {
            return Err(SelectError::Unavailable(format!("memory for {count} series (--memory.limit)")));
        }
        let guard = self.apply_lock.lock();
        let hidden = self.scrapes.lock().hidden_by(request.cut, *guard);
        let guard = match &reader {
            Some(reader) => {
                reader.begin(&request.tenant, hidden.clone(), guard);
                None
            }
            None => Some(guard),
        };
        let mut parts =
            Vec::from_iter(partitions.iter().zip(matches.indexes()).filter(|(_, (_, refs))| !refs.is_empty()));
        // Visit the partitions backwards, as `Tenant::walk` does.
        while let Some((p, (bounds, refs))) = parts.pop() {
            let index = tenant.lock(*p);
            let Some(visible) = index.visible(refs, bounds, request.range.mint, &hidden) else { return Ok(None) };
            found.extend(visible.rev().map(|s| (*p, s)));
        }
        drop(guard);
        found.reverse();
        if let Some(reader) = reader {
            reader.rewind(&mut found);
        }
        if is_shared {
            // The selection finds each series by its partition, also if the index is split before it is read.
            found.iter_mut().for_each(|(p, s)| *p = s.id.partition(self.limits.partition_count).0);
            found.sort_by_key(|(p, _)| *p);
        }
        Ok(Some(Resolved { series: found, progress }))
    }

    /// The matching series that existed at `bounds`, in all partitions or in the first ones. `None` if series got new
    /// numbers since.
    fn find_matches(
        &self,
        tenant: &Arc<Tenant>,
        partitions: &[u32],
        bounds: &[Bounds],
        request: &SelectRequest,
        order: Order,
        matched: usize,
    ) -> Result<Option<Arc<Matches>>, SelectError> {
        let within_limit = |matches: &Matches| matched + matches.series_count() <= request.series_max;
        // The reader of a listing often has a limit.
        let is_lazy = order == Order::Id && request.samples == WantedSamples::None;
        let has_enough = |matches: &Matches| match matched {
            // Ids are hashes, so the first partitions show whether all series would be too many for the cache.
            0 => matches.series_count() * partitions.len() > matches::SERIES_MAX * matches.indexes().len(),
            // Each search doubles the series, so a whole listing takes few searches.
            _ => matches.series_count() > matched,
        };
        let key = request.series_key();
        let known = self.known_matches(tenant, &key, bounds);
        if known.as_ref().is_some_and(|known| known.added_until(bounds) == Some(0) && within_limit(known)) {
            return Ok(known);
        }
        let mut earlier = known.iter().flat_map(|known| known.indexes());
        let mut matches = Matches::new(tenant, bounds.len());
        let mut conditions = Condition::all(&request.matchers);
        for (p, bounds) in partitions.iter().zip(bounds) {
            if is_lazy && has_enough(&matches) {
                return Ok(Some(Arc::new(matches)));
            }
            let found = match earlier.next() {
                Some((then, refs)) if then == *bounds => Some(refs.to_vec()),
                Some((then, refs)) => {
                    tenant.lock(*p).select_added(&mut conditions, then, *bounds).map(|new| [refs, &new].concat())
                }
                None => {
                    let index = tenant.lock(*p).unlock();
                    index.bounds.added_since(*bounds).map(|_| index.postings.select(&mut conditions))
                }
            };
            let Some(mut found) = found else { return Ok(None) };
            found.truncate(found.partition_point(|r| *r < bounds.series_count));
            if request.shard.count > 1 && partitions.len() == 1 {
                // The index may be shared, and have series of other shards.
                let index = tenant.lock(*p);
                if index.bounds().added_since(*bounds).is_none() {
                    return Ok(None);
                }
                found.retain(|r| request.shard.contains(index.ids()[*r as usize]));
            }
            matches.push(*bounds, &found);
            if !within_limit(&matches) {
                return Err(SelectError::TooManySeries { limit: request.series_max });
            }
        }
        let matches = Arc::new(matches);
        if matched == 0 && matches.series_count() <= matches::SERIES_MAX {
            self.matches.insert(key, matches.clone());
        }
        Ok(Some(matches))
    }

    fn overlaps(&self, range: TimeRange) -> bool {
        let mint = self.mint.load(Ordering::Relaxed);
        let maxt = self.maxt.load(Ordering::Relaxed);
        mint <= maxt && range.mint.0 <= maxt && range.maxt.0 > mint
    }

    /// Returns label names, sorted. As Prometheus: the time range only decides whether the head is queried at all.
    pub fn label_names(&self, query: &LabelQuery) -> Result<Vec<String>, SelectError> {
        self.collect_texts(query, |_, index, conditions, names| {
            let postings = &index.postings;
            if conditions.is_empty() {
                return postings.names().try_for_each(|name| names.add(name));
            }
            postings.find_label_names(conditions, names)
        })
    }

    /// Returns the values of the label `name`, sorted. Series that ended over [`ENDED_SERIES_MARGIN`] before the
    /// range do not count.
    pub fn label_values(&self, name: &str, query: &LabelQuery) -> Result<Vec<String>, SelectError> {
        let since = query.range.mint.0.saturating_sub(ENDED_SERIES_MARGIN.0);
        self.collect_texts(query, |tenant, index, conditions, values| {
            // A series that got a new number counts, because a store may use a less exact range.
            let counts = |r| tenant.relock(index).is_none_or(|index| index.get(r).has_samples_from(since));
            index.postings.find_values(name, conditions, counts, values)
        })
    }

    /// Calls `f` for each partition and set of matchers.
    fn collect_texts(
        &self,
        query: &LabelQuery,
        f: impl Fn(&Tenant, &UnlockedIndex, &mut [Condition<'_>], &mut Texts<'_>) -> Result<(), SelectError>,
    ) -> Result<Vec<String>, SelectError> {
        let Some(tenant) = self.tenant(&query.tenant).filter(|_| self.overlaps(query.range)) else {
            return Ok(Vec::new());
        };
        let mut texts = Texts {
            found: HashSet::default(),
            limit: query.limit.unwrap_or(usize::MAX),
            cutoff: None,
            unchecked_bytes: 0,
            has_capacity: self.has_capacity.get(),
        };
        let all_series = [Vec::new()];
        let sets = if query.matcher_sets.is_empty() { &all_series[..] } else { &query.matcher_sets };
        for set in sets {
            let mut conditions = Condition::all(set);
            for index in tenant.walk().map(Index::unlock) {
                f(&tenant, &index, &mut conditions, &mut texts)?;
            }
        }
        let mut sorted: Vec<String> = texts.found.into_iter().collect();
        sorted.sort_unstable();
        sorted.truncate(texts.limit);
        Ok(sorted)
    }

    /// Returns the start of each time range of `length` in which a chunk of any tenant may have samples. Ranges are
    /// aligned and not before `from`. `length` is a multiple of half an hour.
    pub fn range_starts(&self, from: TimestampMs, length: DurationMs) -> BTreeSet<TimestampMs> {
        assert!(length.0 % CHUNK_ALIGN_MS == 0, "an open chunk must be within one range");
        let tenants: Vec<_> = self.tenants.read().values().cloned().collect();
        let mut starts = BTreeSet::new();
        for mut partition in tenants.iter().flat_map(|t| t.walk()) {
            starts.extend(partition.range_starts(from, length));
        }
        starts
    }
}

fn sort_by_id(series: &mut [(u32, SelectedSeries)]) {
    work::note(|work| work.sorted_series += series.len());
    series.sort_unstable_by_key(|(_, s)| s.id);
}

/// Distinct label names or values. The set grows only while the process has free memory.
struct Texts<'a> {
    found: HashSet<String>,
    limit: usize,
    /// `found` has `limit` texts before this one, so it needs no later ones.
    cutoff: Option<String>,
    unchecked_bytes: usize,
    has_capacity: Option<&'a HeadCapacityCheck>,
}

impl ValueSet for Texts<'_> {
    fn has(&self, text: &str) -> bool {
        self.cutoff.as_deref().is_some_and(|cutoff| text >= cutoff) || self.found.contains(text)
    }

    fn add(&mut self, text: &str) -> Result<(), SelectError> {
        if self.has(text) {
            return Ok(());
        }
        self.found.insert(text.to_owned());
        if self.found.len() / 2 > self.limit {
            let mut all = Vec::from_iter(self.found.drain());
            self.cutoff = Some(all.select_nth_unstable(self.limit).1.clone());
            self.found.extend(all.into_iter().take(self.limit));
            self.unchecked_bytes = 0;
        }
        // Count each entry twice, because the table may be half full.
        self.unchecked_bytes += 2 * size_of::<String>() + text.len();
        if self.unchecked_bytes > LIST_BYTES_FREE {
            self.unchecked_bytes = 0;
            let count = self.found.len();
            if self.has_capacity.is_some_and(|has| !has(LIST_BYTES_FREE + 3 * count * size_of::<String>())) {
                return Err(SelectError::Unavailable(format!("memory for over {count} labels (--memory.limit)")));
            }
        }
        Ok(())
    }
}

fn widen(range: &mut Option<TimeRange>, chunk: SealedChunk) {
    let own = TimeRange::new(TimestampMs(chunk.mint()), TimestampMs(chunk.maxt() + 1));
    let known = range.unwrap_or(own);
    *range = Some(TimeRange::new(known.mint.min(own.mint), known.maxt.max(own.maxt)));
}

pub(crate) fn overlaps(mint: i64, maxt: i64, range: TimeRange) -> bool {
    mint < range.maxt.0 && maxt >= range.mint.0
}

/// The data of a batch. All copied bytes are in one allocation. So the threads that evaluate series do not write to a
/// reference counter that the selecting thread uses.
#[derive(Default)]
struct BatchBuffer {
    series: Vec<Series>,
    /// Chunks with the index of their series, in the order of series.
    parts: Vec<(usize, Part)>,
    /// Sealed chunks, to be read after the locks of partitions are released.
    sealed: Vec<SealedChunk>,
    data: Vec<u8>,
}

struct Part {
    encoding: ChunkEncoding,
    mint: i64,
    maxt: i64,
    place: Place,
}

enum Place {
    /// A range of `data`.
    Copied(Range<usize>),
    /// An index into `sealed`. If the chunk was still open when the query started, only its first samples are visible.
    Sealed(usize, Option<u16>),
}

impl Selection {
    /// Skips corrupt chunks instead of returning an error.
    pub fn without_corrupt(self) -> Selection {
        Selection { skipped_chunks: Some(0), ..self }
    }

    /// Number of corrupt chunks that were skipped.
    pub fn skipped_chunks(&self) -> usize {
        self.skipped_chunks.unwrap_or(0)
    }

    /// A time range that includes the skipped chunks.
    pub fn skipped_range(&self) -> Option<TimeRange> {
        self.skipped_range
    }

    /// Maximum number of remaining series. `None` if some partitions are not searched yet.
    pub fn series_count(&self) -> Option<usize> {
        self.rest.is_none().then_some(self.series.len())
    }

    /// Maximum length of the distinct labels of the series.
    pub fn symbol_bytes(&self) -> usize {
        self.tenant.as_ref().map_or(0, |tenant| tenant.symbol_bytes())
    }

    /// About how many sealed chunks must be read, which may require disk access.
    pub fn sealed_chunks(&self) -> usize {
        let Some(tenant) = self.tenant.as_ref().filter(|_| self.samples != WantedSamples::None) else { return 0 };
        let of_series = |s: &MemSeries| {
            let late = s.rare.as_ref().map_or(0, |rare| rare.chunks.len());
            let since_start = s.sealed.iter().rev().take_while(|c| c.maxt() >= self.range.mint.0);
            late + since_start.filter(|c| c.mint() < self.range.maxt.0).count()
        };
        let (front, back) = self.series.as_slices();
        let mut count = 0;
        for run in front.chunk_by(|a, b| a.0 == b.0).chain(back.chunk_by(|a, b| a.0 == b.0)) {
            let partition = tenant.lock(run[0].0);
            for (_, selected) in run {
                let series = partition.selected(selected).filter(|s| self.newest(s, selected.visible).is_none());
                count += series.map_or(0, of_series);
            }
        }
        count
    }

    /// Returns the next series, or `None` at the end. A batch is never empty.
    pub fn next_batch(&mut self) -> Result<Option<SeriesBatch>, SelectError> {
        let Some(tenant) = self.tenant.clone() else { return Ok(None) };
        loop {
            if self.series.is_empty() {
                let Some(rest) = self.rest.take() else { return Ok(None) };
                self.search(&rest.request, Order::Id, rest.progress)?;
                continue;
            }
            // The last batches are small again, so that no thread works alone for long at the end.
            let n = self.series.len().min(self.batch_series.min((self.series.len() / 4).max(BATCH_SERIES_FIRST)));
            self.sort_first(n);
            let grows = self.batch_series < BATCH_SERIES;
            self.batch_series = (2 * self.batch_series).min(BATCH_SERIES);
            let mut gathered = BatchBuffer::default();
            gathered.series.reserve_exact(n);
            let sealed_each = if self.samples == WantedSamples::Newest { 0 } else { 3 };
            gathered.sealed.reserve(n * sealed_each);
            gathered.parts.reserve(n * (sealed_each + 1));
            gathered.data.reserve(if self.batch_bytes == 0 { n * USUAL_OPEN_BYTES } else { self.batch_bytes });
            let mut at = 0;
            let mut packed = Vec::with_capacity(512);
            while at < n && gathered.sealed.len() < BATCH_CHUNKS {
                let p = self.series[at].0;
                let partition = tenant.lock(p);
                let run = self.series.range(at..n).take_while(|s| s.0 == p).map(|(_, selected)| selected);
                partition.fetch(run.clone(), matches!(self.samples, WantedSamples::All | WantedSamples::Windows(_)));
                if self.labels.for_series(self.returned).is_none() {
                    partition.fetch_labels(run);
                }
                let postings = partition.postings();
                let mut name_symbols = None;
                while at < n && self.series[at].0 == p && gathered.sealed.len() < BATCH_CHUNKS {
                    let selected = self.series[at].1;
                    if let Some(r) = partition.position(&selected)
                        && self.gather(&partition, r, selected.visible, &mut gathered)
                    {
                        let labels = match self.labels.for_series(self.returned) {
                            None => postings.pack(r, &mut packed),
                            Some(names) => {
                                let names = name_symbols.get_or_insert_with(|| postings.find_names(names));
                                postings.pack_only(r, names, &mut packed)
                            }
                        };
                        gathered.series.push(Series {
                            id: selected.id,
                            labels: labels.to_labels(),
                            chunks: Vec::new(),
                        });
                        self.returned += 1;
                    }
                    at += 1;
                }
            }
            self.series.drain(..at);
            let batch = self.read_sealed(gathered);
            self.batch_bytes *= if grows { 2 } else { 1 };
            let batch = batch.map_err(|e| SelectError::Unreadable { what: "head".to_owned(), reason: chain(&e) })?;
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    /// Replaces the series by those from `progress` on.
    fn search(&mut self, request: &SelectRequest, order: Order, progress: SearchProgress) -> Result<(), SelectError> {
        let Some(tenant) = &self.tenant else { return Ok(()) };
        let Resolved { mut series, progress } = self.head.resolve(tenant, request, order, progress)?;
        // Partitions are divided by the highest bits of ids, so each can be sorted by itself. Only a forged snapshot
        // breaks this.
        let is_in_place = |(p, s): &(u32, SelectedSeries)| s.id.partition(self.head.limits.partition_count).0 == *p;
        match order {
            Order::Id if series.iter().all(is_in_place) => self.unsorted = series.len(),
            Order::Id => sort_by_id(&mut series),
            Order::Labels => series = sorted_by_labels(tenant, &series, request.range),
            Order::Any => {}
        }
        self.series = series.into();
        self.rest = progress.map(|progress| Box::new(UnfinishedSearch { request: request.clone(), progress }));
        Ok(())
    }

    /// Sorts further partitions, until the first `count` series are in order.
    fn sort_first(&mut self, count: usize) {
        let series = self.series.make_contiguous();
        while series.len() - self.unsorted < count {
            let sorted = series.len() - self.unsorted;
            let partition = series[sorted..].chunk_by_mut(|a, b| a.0 == b.0).next().expect("some are unsorted");
            sort_by_id(partition);
            self.unsorted -= partition.len();
        }
    }

    fn read_sealed(&mut self, mut gathered: BatchBuffer) -> Result<SeriesBatch, Error> {
        let files = &self.head.files;
        let read = files.read(&gathered.sealed, &mut gathered.data);
        let (Err(_), Some(skipped_chunks)) = (&read, &mut self.skipped_chunks) else {
            return Ok(gathered.resolve(read?, &mut self.batch_bytes));
        };
        for chunk in gathered.skip_corrupt(files) {
            *skipped_chunks += 1;
            widen(&mut self.skipped_range, chunk);
            widen(&mut self.head.skipped_range.lock(), chunk);
        }
        let read = files.read(&gathered.sealed, &mut gathered.data)?;
        let mut batch = gathered.resolve(read, &mut self.batch_bytes);
        batch.retain(|series| !series.chunks.is_empty());
        Ok(batch)
    }

    /// The timestamp of the newest sample in the range, if only that is needed and no chunk must be read for it.
    fn newest(&self, s: &MemSeries, visible: Visible) -> Option<i64> {
        if self.samples != WantedSamples::Newest {
            return None;
        }
        newest_in_open_chunk(s, visible).filter(|newest| *newest < self.range.maxt.0)
    }

    /// Adds the chunks of the next series. Returns whether it has samples in the range.
    fn gather(&self, partition: &Partition, r: SeriesRef, v: Visible, gathered: &mut BatchBuffer) -> bool {
        let range = self.range;
        let s = partition.get(r);
        let BatchBuffer { series, parts, sealed, data } = gathered;
        let number = series.len();
        let before = parts.len();
        if let Some(newest) = self.newest(s, v) {
            if newest >= range.mint.0 {
                let start = data.len();
                s.open.copy_last(data);
                let place = Place::Copied(start..data.len());
                parts.push((number, Part { encoding: ChunkEncoding::Xor, mint: newest, maxt: newest, place }));
            }
            return newest >= range.mint.0;
        }
        let is_within = |newest: i64| range.contains(TimestampMs(newest));
        if self.samples == WantedSamples::None && newest_in_open_chunk(s, v).is_some_and(is_within) {
            return true;
        }
        let mut seal = |c: &SealedChunk, first: Option<u16>| {
            if overlaps(c.mint(), c.maxt(), range) {
                let place = Place::Sealed(sealed.len(), first);
                // Reading the chunk replaces this encoding.
                parts.push((number, Part { encoding: ChunkEncoding::Xor, mint: c.mint(), maxt: c.maxt(), place }));
                sealed.push(*c);
            }
        };
        let then_sealed = usize::try_from(v.sealed.saturating_sub(s.dropped)).unwrap_or(usize::MAX).min(s.sealed.len());
        // Most ranges begin in one of the last chunks.
        let first = s.sealed[..then_sealed].iter().rposition(|c| c.maxt() < range.mint.0).map_or(0, |at| at + 1);
        s.sealed[first..then_sealed].iter().for_each(|c| seal(c, None));
        let sealed_since = s.dropped as usize + s.sealed.len() > v.sealed as usize;
        if v.open_samples > 0 && sealed_since {
            let at = (v.sealed as usize).checked_sub(s.dropped as usize);
            if let Some(c) = at.and_then(|at| s.sealed.get(at)) {
                seal(c, Some(v.open_samples));
            }
        }
        if let Some(late) = &s.rare {
            // These chunks may contain late samples that arrived after the query started. They are few.
            late.chunks.iter().for_each(|c| seal(c, None));
        }
        let mut copy = |encoding, mint, maxt, write: &dyn Fn(&mut Vec<u8>)| {
            if overlaps(mint, maxt, range) {
                let start = data.len();
                if self.samples != WantedSamples::None {
                    write(data);
                }
                let place = Place::Copied(start..data.len());
                parts.push((number, Part { encoding, mint, maxt, place }));
            }
        };
        if v.open_samples > 0 && !sealed_since {
            let chunk = partition.open_chunk(r);
            if let Some((mint, (maxt, _))) = s.open.first_timestamp(chunk).zip(s.open.last()) {
                copy(ChunkEncoding::Xor, mint, maxt, &|out| s.open.copy_first(chunk, v.open_samples, out));
            } else if let Some(open) = s.open_histograms() {
                let (mint, maxt) = open.bounds();
                copy(open.encoding(), mint, maxt, &|out| {
                    let start = out.len();
                    out.extend_from_slice(open.bytes());
                    keep_first(&mut out[start..], v.open_samples);
                });
            }
        }
        if let Some(late) = &s.rare {
            let encoded_since = late.chunks.len() > v.late_chunks as usize;
            let n = usize::from(v.late_samples).min(late.samples.len());
            if !encoded_since && n > 0 {
                for (mint, maxt, encoder) in encode_sorted(&mut late.samples[..n].to_vec()) {
                    copy(ChunkEncoding::Xor, mint, maxt, &|out| encoder.copy_first(u16::MAX, out));
                }
            }
        }
        if parts.len() == before {
            return false;
        }
        if self.samples == WantedSamples::None {
            parts.clear();
            sealed.clear();
        }
        true
    }
}

/// The timestamp of the newest visible sample, if it is the last of the open chunk and nothing arrived since.
fn newest_in_open_chunk(s: &MemSeries, visible: Visible) -> Option<i64> {
    let is_last = s.rare.is_none()
        && visible.open_samples == s.open.sample_count()
        && visible.sealed as usize == s.dropped as usize + s.sealed.len();
    s.open.last().filter(|_| is_last).map(|(newest, _)| newest)
}

impl BatchBuffer {
    /// Removes sealed chunks that cannot be read, and returns them.
    fn skip_corrupt(&mut self, files: &ChunkFiles) -> Vec<SealedChunk> {
        let mut corrupt = Vec::new();
        let mut data = Vec::new();
        let mut good = Vec::with_capacity(self.sealed.len());
        // The new index of each chunk.
        let mut places = Vec::with_capacity(self.sealed.len());
        for chunk in &self.sealed {
            data.clear();
            let is_good = files.read(&[*chunk], &mut data).is_ok();
            places.push(is_good.then_some(good.len()));
            if is_good {
                good.push(*chunk);
            } else {
                corrupt.push(*chunk);
            }
        }
        self.parts.retain_mut(|(_, part)| match &mut part.place {
            Place::Sealed(at, _) => places[*at].is_some_and(|place| {
                *at = place;
                true
            }),
            Place::Copied(_) => true,
        });
        self.sealed = good;
        corrupt
    }

    /// `read` has the content of the sealed chunks.
    fn resolve(self, mut read: Vec<(ChunkEncoding, ChunkData)>, batch_bytes: &mut usize) -> SeriesBatch {
        let BatchBuffer { mut series, parts, mut data, .. } = self;
        for (_, part) in &parts {
            if let Place::Sealed(at, Some(first)) = part.place {
                let place = read[at].1.copy_to(&mut data);
                keep_first(&mut data[place], first);
            }
        }
        *batch_bytes = data.len() + data.len() / 8;
        // Some queries keep all batches until the last one has arrived.
        if data.capacity() - data.len() > UNUSED_BYTES_MAX {
            data.shrink_to_fit();
        }
        let data = Bytes::from(data);
        for of_series in parts.chunk_by(|(a, _), (b, _)| a == b) {
            let chunks = &mut series[of_series[0].0].chunks;
            chunks.reserve_exact(of_series.len());
            chunks.extend(of_series.iter().map(|(_, part)| {
                let (encoding, data) = match &part.place {
                    Place::Copied(place) => (part.encoding, data.slice(place.clone())),
                    Place::Sealed(at, _) => match &mut read[*at] {
                        (encoding, ChunkData::Copied(place)) => (*encoding, data.slice(place.clone())),
                        (encoding, ChunkData::Mapped(data)) => (*encoding, std::mem::take(data)),
                    },
                };
                Chunk { encoding, mint: TimestampMs(part.mint), maxt: TimestampMs(part.maxt), data }
            }));
            if !chunks.is_sorted_by_key(|c| c.mint) {
                chunks.sort_by_key(|c| c.mint);
            }
        }
        series
    }
}

/// Reduces a chunk to its first `n` samples. This is possible because a chunk only grows at its end, and starts with
/// the number of samples in two bytes. A chunk of histograms may also have been encoded again, with the same samples.
fn keep_first(chunk: &mut [u8], n: u16) {
    chunk[..2].copy_from_slice(&n.to_be_bytes());
}
