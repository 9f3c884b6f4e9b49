//! Selects series, and returns them in batches, sorted by id.

use std::ops::ControlFlow;
use std::sync::Arc;

use limits::Reservation;
use model::{LabelsWriter, MatchOp, Matcher, SeriesId};
use storage::{SelectRequest, SeriesBatch};

use super::batch::{BatchBuilder, BatchRead};
use super::series::SeriesEntry;
use super::{Block, SeriesRef};
use crate::ReadError;
use crate::source::with_refetch;

/// Index entries up to this total size stay in memory between the search and the batches.
const ENTRIES_BYTES_MAX: usize = 256 << 10;
/// If more series match, their index entries are read again for the batches.
const ENTRIES_MAX: usize = 1024;

/// The memory of a batch while the budget is full.
pub(super) const BATCH_BYTES_MIN: usize = 256 << 10;
const BATCH_BYTES_MAX: usize = 32 << 20;

/// A series that satisfies the matchers. It takes 24 bytes, so that millions can be sorted. `id` has the upper and the
/// lower half of the series id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct MatchingSeries {
    id: [u64; 2],
    pub(super) series: SeriesRef,
}

const _: () = assert!(size_of::<MatchingSeries>() == 24, "memory per matching series");

impl MatchingSeries {
    #[expect(clippy::cast_possible_truncation, reason = "the lower half is meant")]
    fn new(id: SeriesId, series: SeriesRef) -> MatchingSeries {
        MatchingSeries { id: [(id.0 >> 64) as u64, id.0 as u64], series }
    }

    pub(super) fn id(&self) -> SeriesId {
        SeriesId(u128::from(self.id[0]) << 64 | u128::from(self.id[1]))
    }
}

/// The series that satisfy the matchers of a request, and how many of them were returned.
pub struct MatchedSeries {
    /// The request, without its matchers.
    request: SelectRequest,
    /// Sorted by id.
    found: Arc<[MatchingSeries]>,
    /// Index entries of the series, if there are few. They need not be read again then.
    entries: Option<Vec<Box<[u8]>>>,
    /// Number of elements of `found` that were processed.
    processed: usize,
    /// Number of returned series. Series without samples in the range are not returned.
    returned: usize,
    /// Maximum number of series in the next batch.
    batch_series: usize,
    batch_bytes_max: usize,
    /// Reservations of the last two batches, which the caller may still be using.
    memory: [Option<Reservation>; 2],
}

impl MatchedSeries {
    /// Number of matching series, including those without samples in the range.
    pub fn series_count(&self) -> usize {
        self.found.len()
    }

    /// Whether all series were processed.
    pub fn is_at_end(&self) -> bool {
        self.processed == self.found.len()
    }

    /// Limits the memory of the next batches. Each still has at least one series.
    pub fn limit_batch(&mut self, bytes: usize) {
        self.batch_bytes_max = bytes.min(BATCH_BYTES_MAX);
    }
}

impl Block {
    /// Calls `visit` with the series that satisfy all matchers and have a chunk that overlaps the range, until it
    /// returns `Break`. The series of all batches together are sorted by id. Chunks may have samples outside of the
    /// range, but no deleted ones. If the request does not need samples, the series have no chunks. Uses 24 bytes for
    /// each matching series, and the memory of one batch.
    pub fn select(
        &self,
        request: &SelectRequest,
        visit: &mut dyn FnMut(SeriesBatch) -> ControlFlow<()>,
    ) -> Result<(), ReadError> {
        let mut matched = self.find_matching(request)?;
        while let Some(batch) = self.next_batch(&mut matched)? {
            if visit(batch).is_break() {
                break;
            }
        }
        Ok(())
    }

    /// Whether the matchers require a label value that does not occur in the block, so that no series can match. Needs
    /// no reads.
    pub fn lacks(&self, matchers: &[Matcher]) -> bool {
        let wants = |matcher: &&Matcher| matcher.op() == MatchOp::Equal && !matcher.matches_empty();
        matchers.iter().filter(wants).any(|matcher| self.symbols.find(matcher.value()).is_none())
    }

    /// Whether the block may apply [`SelectRequest::narrowed_by`]. Needs no reads.
    pub fn has_only_plain_floats(&self) -> bool {
        self.has_only_floats() && ["__type__", "__unit__"].iter().all(|name| self.table.extent(name).0 == 0)
    }

    /// Whether all samples are floats. Returns false if `meta.json` does not record it.
    pub(super) fn has_only_floats(&self) -> bool {
        let stats = &self.meta.stats;
        stats.num_samples > 0 && stats.num_float_samples == stats.num_samples
    }

    /// Whether the block is on a local disk, and is read without a request.
    pub fn is_mapped(&self) -> bool {
        self.index.is_mapped()
    }

    /// Whether the block is read through a page cache.
    pub fn has_page_cache(&self) -> bool {
        self.source.has_cache()
    }

    /// Finds the series that satisfy the matchers, whether they have samples in the range or not.
    pub fn find_matching(&self, request: &SelectRequest) -> Result<MatchedSeries, ReadError> {
        if let Some(known) = self.known_matching(request) {
            return Ok(known);
        }
        let (found, entries) = with_refetch(&*self.source, || self.find(request))?;
        Ok(MatchedSeries { entries, ..self.matched(request, found) })
    }

    /// Like [`Block::find_matching`], but returns only a cached result. Needs no reads.
    pub fn known_matching(&self, request: &SelectRequest) -> Option<MatchedSeries> {
        let found = self.cache.as_ref()?.matches(self.meta.ulid, request)?;
        Some(self.matched(request, found))
    }

    fn matched(&self, request: &SelectRequest, found: Arc<[MatchingSeries]>) -> MatchedSeries {
        let SelectRequest { tenant, labels, sources, .. } = request;
        MatchedSeries {
            request: SelectRequest {
                tenant: tenant.clone(),
                matchers: Vec::new(),
                labels: labels.clone(),
                sources: sources.clone(),
                narrowed_by: Vec::new(),
                cut: None,
                ..*request
            },
            found,
            entries: None,
            processed: 0,
            returned: 0,
            batch_series: self.sizes.batch_series_first,
            batch_bytes_max: (self.memory.bytes_max() / 4).min(BATCH_BYTES_MAX),
            memory: [None, None],
        }
    }

    /// Checks each candidate. Also returns their index entries if there are few.
    #[expect(clippy::type_complexity, reason = "two fields of `MatchedSeries`")]
    fn find(&self, request: &SelectRequest) -> Result<(Arc<[MatchingSeries]>, Option<Vec<Box<[u8]>>>), ReadError> {
        let candidates = self.candidates(&request.matchers)?;
        let mut found: Vec<(MatchingSeries, usize)> = Vec::new();
        let mut entries: Vec<Box<[u8]>> = Vec::new();
        let mut entries_bytes = 0;
        let mut labels = LabelsWriter::default();
        let mut text = Vec::new();
        SeriesId::put_tenant(&request.tenant, &mut text);
        let tenant_bytes = text.len();
        self.visit_series(&candidates.series, &mut |entry| {
            if !entry.matches(&candidates.unchecked)? {
                return Ok(());
            }
            entry.labels(None, &mut labels)?;
            text.truncate(tenant_bytes);
            text.extend_from_slice(labels.as_packed());
            let id = SeriesId::from_packed(&text);
            if request.shard.contains(id) {
                entries_bytes += entry.body().len();
                if entries.len() < ENTRIES_MAX && entries_bytes <= ENTRIES_BYTES_MAX {
                    entries.push(entry.body().into());
                }
                found.push((MatchingSeries::new(id, entry.series()), found.len()));
            }
            Ok(())
        })?;
        found.sort_unstable();
        let are_few = entries.len() == found.len();
        let entries = are_few.then(|| found.iter().map(|(_, at)| std::mem::take(&mut entries[*at])).collect());
        let found: Arc<[MatchingSeries]> = found.into_iter().map(|(found, _)| found).collect();
        if let Some(cache) = &self.cache {
            cache.insert_matches(self.meta.ulid, request, &found);
        }
        Ok((found, entries))
    }

    /// Returns the next batch, or `None` at the end.
    pub fn next_batch(&self, matched: &mut MatchedSeries) -> Result<Option<SeriesBatch>, ReadError> {
        while !matched.is_at_end() {
            // The last batches are smaller, so that all threads finish at about the same time.
            let left = matched.found.len() - matched.processed;
            let count = left.min(matched.batch_series.min((left / 4).max(self.sizes.batch_series_first)));
            let batch = match with_refetch(&*self.source, || self.read_batch(matched, count))? {
                BatchRead::Done(batch) => batch,
                BatchRead::TooLarge { fitting } => {
                    matched.batch_series = fitting;
                    continue;
                }
            };
            matched.processed += batch.processed;
            let usual = self.sizes.batch_bytes / batch.chunk_bytes.div_ceil(batch.processed).max(1);
            // Leave headroom for larger series, so that a batch is seldom planned twice.
            let fitting = batch.fitting - batch.fitting / 8;
            matched.batch_series = (2 * count).min(self.sizes.batch_series).min(usual).min(fitting).max(1);
            matched.returned += batch.series.len();
            if matched.returned > matched.request.series_max {
                return Err(ReadError::TooManySeries { limit: matched.request.series_max });
            }
            if !batch.series.is_empty() {
                matched.memory = [matched.memory[1].take(), Some(batch.memory)];
                return Ok(Some(batch.series));
            }
        }
        Ok(None)
    }

    /// Reads up to `count` further series.
    fn read_batch(&self, matched: &MatchedSeries, count: usize) -> Result<BatchRead, ReadError> {
        let next = &matched.found[matched.processed..][..count];
        let allowance = self.memory.allowance(BATCH_BYTES_MIN, matched.batch_bytes_max);
        let mut builder = BatchBuilder::new(self, &matched.request, matched.returned, next, allowance);
        let found = builder.found();
        match &matched.entries {
            Some(entries) => {
                for ((at, found), body) in found.iter().enumerate().zip(&entries[matched.processed..]) {
                    builder.add(at, &SeriesEntry::new(self, found.series, body))?;
                }
            }
            None => {
                // Read the entries in the order of their positions, so that adjacent ones are read together.
                let mut places: Vec<(u32, usize)> = found.iter().map(|found| found.series.0).zip(0..).collect();
                places.sort_unstable();
                let (places, order): (Vec<u32>, Vec<usize>) = places.into_iter().unzip();
                let mut order = order.into_iter();
                self.visit_series(&places, &mut |entry| builder.add(order.next().expect("as many as places"), &entry))?;
            }
        }
        builder.finish()
    }
}
