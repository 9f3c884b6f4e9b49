//! A partition of a tenant: its series, indexed by id and by labels.

use std::collections::btree_set;
use std::ops::Range;
use std::sync::Arc;

use batch::{FloatColumn, ShortIdBytes};
use hashbrown::HashTable;
use hashbrown::hash_table::Entry;
use model::{DurationMs, PackedLabels, SampleValue, SeriesId, TimeRange, TimestampMs};

use crate::Error;
use crate::chunk_counts::{ChunkCounts, ChunkListEnds};
use crate::chunk_files::ChunkFiles;
use crate::condition::Condition;
use crate::cuts::HiddenBatches;
use crate::held_ranges::HeldRanges;
use crate::open_chunks::OpenChunks;
use crate::postings::{Postings, SeriesRef};
use crate::series::{MemSeries, Visible};
use crate::symbols::reserve_eighth;

/// The series of one partition of a tenant, or of all partitions of a small tenant. The caller holds its lock.
#[derive(Default)]
pub(crate) struct Partition {
    /// Maps ids to positions in `ids` and `series`. Short ids find their series here, too.
    by_id: HashTable<SeriesRef>,
    /// The series IDs. They are separate from `series`, so that a lookup touches only a fifth of the memory.
    ids: Vec<SeriesId>,
    series: Vec<MemSeries>,
    open_chunks: OpenChunks,
    /// Number of series that are retiring.
    retiring_count: usize,
    /// For each series, the one that came after it last time. Senders repeat the order of their series, however they
    /// divide it into requests. A lookup by id costs three dependent cache misses. The expected series is usually
    /// adjacent to the previous one.
    next: Vec<SeriesRef>,
    /// Copied on write: see [`crate::tenant::UnlockedIndex`].
    postings: Arc<Postings>,
    /// The metric names of the series that had histograms.
    histogram_metrics: foldhash::HashSet<Box<str>>,
    /// The cached time ranges with samples. Code that changes samples must record them here, or reset this field.
    held: HeldRanges,
    /// Incremented when series get new numbers.
    epoch: u32,
    removed: RemovedCounts,
    /// The position of the batch that is being applied.
    pub(crate) applying: u64,
}

/// Counts of series and chunks that were removed since the process started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct RemovedCounts {
    pub(crate) series: u64,
    /// Chunks of removed series.
    pub(crate) chunks: u64,
}

/// The state of a partition when a reader starts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    epoch: u32,
    pub(crate) series_count: u32,
}

impl Bounds {
    pub(crate) fn to_bits(self) -> u64 {
        u64::from(self.epoch) << 32 | u64::from(self.series_count)
    }

    pub(crate) fn from_bits(bits: u64) -> Bounds {
        Bounds { epoch: (bits >> 32) as u32, series_count: bits as u32 }
    }

    /// The series that were added since `earlier`. `None` if `earlier` is not an earlier state, or series were
    /// renumbered.
    pub(crate) fn added_since(self, earlier: Bounds) -> Option<Range<SeriesRef>> {
        let is_continued = self.epoch == earlier.epoch && self.series_count >= earlier.series_count;
        is_continued.then_some(earlier.series_count..self.series_count)
    }
}

/// A selected series, and the part of it that the reader may see.
#[derive(Clone, Copy, Debug)]
pub(crate) struct SelectedSeries {
    pub(crate) id: SeriesId,
    r: SeriesRef,
    pub(crate) visible: Visible,
}

fn hash(id: SeriesId) -> u64 {
    // The hash table also needs distinct high bits.
    (ShortIdBytes::MIN.shorten(id).0 as u64).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}

impl Partition {
    pub(crate) fn find(&self, id: SeriesId) -> Option<SeriesRef> {
        self.by_id.find(hash(id), |r| self.ids[*r as usize] == id).copied()
    }

    /// Returns the series, unless it needs a new definition first.
    pub(crate) fn find_live(&self, id: SeriesId) -> Option<SeriesRef> {
        self.find(id).filter(|r| self.is_live(*r))
    }

    /// Finds the series of a column and appends their positions to `refs`. Series that are unknown or need a
    /// definition are passed to `on_missing` and get the position `SeriesRef::MAX`.
    pub(crate) fn find_all(
        &mut self,
        column: &FloatColumn<'_>,
        refs: &mut Vec<SeriesRef>,
        mut on_missing: impl FnMut(SeriesId),
    ) {
        let mut before = None;
        let mut expected = SeriesRef::MAX;
        refs.reserve(column.run_count());
        for id in column.ids() {
            let is_there = self.ids.get(expected as usize) == Some(&id) && self.is_live(expected);
            let Some(found) = (if is_there { Some(expected) } else { self.find_live(id) }) else {
                on_missing(id);
                refs.push(SeriesRef::MAX);
                continue;
            };
            if let Some(before) = before.filter(|_| !is_there) {
                self.next[before as usize] = found;
            }
            refs.push(found);
            (before, expected) = (Some(found), self.next[found as usize]);
        }
    }

    /// Replaces short IDs with the IDs that they stand for, up to the first unknown one. If several series match, the
    /// order of the last batches decides.
    pub(crate) fn complete_ids(&self, ids: &mut [SeriesId], stands_for: impl Fn(SeriesId, SeriesId) -> bool) {
        let fits = |short: SeriesId, r: SeriesRef| self.ids.get(r as usize).is_some_and(|id| stands_for(short, *id));
        let mut expected = SeriesRef::MAX;
        for at in 0..ids.len() {
            let short = ids[at];
            if !fits(short, expected) {
                let is_followed = |r: SeriesRef| ids.get(at + 1).is_some_and(|next| fits(*next, self.next[r as usize]));
                let candidates = self.by_id.iter_hash(hash(short)).copied().filter(|r| fits(short, *r));
                let Some(found) = candidates.reduce(|a, b| if is_followed(a) { a } else { b }) else { return };
                expected = found;
            }
            ids[at] = self.ids[expected as usize];
            expected = self.next[expected as usize];
        }
    }

    fn is_live(&self, r: SeriesRef) -> bool {
        self.retiring_count == 0 || !self.series[r as usize].marks.is_retiring()
    }

    pub(crate) fn removed(&self) -> RemovedCounts {
        self.removed
    }

    pub(crate) fn series(&self) -> &[MemSeries] {
        &self.series
    }

    pub(crate) fn ids(&self) -> &[SeriesId] {
        &self.ids
    }

    pub(crate) fn get(&self, r: SeriesRef) -> &MemSeries {
        &self.series[r as usize]
    }

    /// The bytes of a series' open chunk of floats.
    pub(crate) fn open_chunk(&self, r: SeriesRef) -> &[u8] {
        self.open_chunks.get(r)
    }

    /// The times of the oldest and the newest sample of a series; `None` if there is none.
    pub(crate) fn time_bounds(&self, r: SeriesRef) -> Option<(i64, i64)> {
        self.get(r).time_bounds(self.open_chunk(r))
    }

    /// See [`crate::Head::range_starts`].
    pub(crate) fn range_starts(&mut self, from: TimestampMs, length: DurationMs) -> btree_set::Range<'_, TimestampMs> {
        self.held.starts(&self.series, from, length)
    }

    pub(crate) fn chunk_counts(&mut self, length: DurationMs) -> &ChunkCounts {
        let counts = ChunkCounts::reuse_or_count(self.held.chunk_counts.take(), &self.series, length);
        self.held.chunk_counts.insert(counts)
    }

    pub(crate) fn postings(&self) -> &Arc<Postings> {
        &self.postings
    }

    /// Adds a series. Returns false if its id has other labels already.
    pub(crate) fn define(&mut self, id: SeriesId, labels: PackedLabels<'_>) -> bool {
        match self.find(id) {
            Some(r) => {
                let series = &mut self.series[r as usize];
                self.retiring_count -= usize::from(series.marks.set_retiring(false));
                self.postings.has_labels(r, labels)
            }
            None => {
                self.insert(id, labels, MemSeries::default(), &[]);
                true
            }
        }
    }

    /// Builds a partition from the parts of its series in a snapshot. `None` if two series have the same ID.
    pub(crate) fn restore(
        ids: Vec<SeriesId>,
        next: Vec<SeriesRef>,
        postings: Postings,
        series: Vec<MemSeries>,
        open_chunks: OpenChunks,
    ) -> Option<Partition> {
        let mut by_id = HashTable::with_capacity(ids.len());
        for (r, id) in (0..).zip(&ids) {
            let id_of = |r: &SeriesRef| ids[*r as usize];
            let Entry::Vacant(entry) = by_id.entry(hash(*id), |r| id_of(r) == *id, |r| hash(id_of(r))) else {
                return None;
            };
            entry.insert(r);
        }
        Some(Partition { by_id, ids, series, open_chunks, next, postings: Arc::new(postings), ..Partition::default() })
    }

    /// For each series, the one that is expected after it.
    pub(crate) fn next(&self) -> &[SeriesRef] {
        &self.next
    }

    /// Reserves capacity for exactly `count` more series.
    pub(crate) fn reserve(&mut self, count: usize) {
        self.ids.reserve_exact(count);
        self.next.reserve_exact(count);
        self.series.reserve_exact(count);
        self.open_chunks.reserve(count);
        let ids = &self.ids;
        self.by_id.reserve(count, |r| hash(ids[*r as usize]));
    }

    pub(crate) fn insert(&mut self, id: SeriesId, labels: PackedLabels<'_>, series: MemSeries, open_chunk: &[u8]) {
        Arc::make_mut(&mut self.postings).add(labels);
        self.push(id, series, open_chunk);
    }

    /// Adds the next series, whose labels the index has already.
    fn push(&mut self, id: SeriesId, series: MemSeries, open_chunk: &[u8]) {
        if !series.is_empty() {
            self.held = HeldRanges::default();
        }
        let r = self.bounds().series_count;
        self.retiring_count += usize::from(series.marks.is_retiring());
        reserve_eighth(&mut self.ids, 1);
        reserve_eighth(&mut self.next, 1);
        reserve_eighth(&mut self.series, 1);
        // Series are usually defined in the order in which they are sent.
        self.next.push(r.saturating_add(1));
        self.ids.push(id);
        let ids = &self.ids;
        self.by_id.insert_unique(hash(id), r, |r| hash(ids[*r as usize]));
        if series.marks.had_histograms() {
            self.histogram_metrics.insert(self.postings.metric_name(r).into());
        }
        self.series.push(series);
        self.open_chunks.push(open_chunk);
    }

    /// Records that a series has histograms. `None` if there is no such series.
    pub(crate) fn note_histograms(&mut self, r: SeriesRef) -> Option<()> {
        let marks = &mut self.series.get_mut(r as usize)?.marks;
        if !marks.had_histograms() {
            marks.note_histograms();
            self.histogram_metrics.insert(self.postings.metric_name(r).into());
        }
        Some(())
    }

    /// Whether no series of the metric, or no series at all, has histograms, a type or a unit.
    pub(crate) fn has_only_plain_floats(&self, metric: Option<&str>) -> bool {
        metric.map_or(self.histogram_metrics.is_empty(), |metric| !self.histogram_metrics.contains(metric))
            && ["__type__", "__unit__"].iter().all(|name| self.postings.find_name(name).is_none())
    }

    /// Appends samples to series `id`. `hint` is its expected position. Returns false if the series is unknown.
    pub(crate) fn append(
        &mut self,
        hint: SeriesRef,
        id: SeriesId,
        samples: &mut dyn Iterator<Item = (i64, f64)>,
        files: &ChunkFiles,
    ) -> Result<bool, Error> {
        let at_hint = self.ids.get(hint as usize) == Some(&id);
        let r = if at_hint { Some(hint) } else { self.find(id) };
        let Some(r) = r else { return Ok(false) };
        let series = &mut self.series[r as usize];
        let mut chunk = self.open_chunks.appender(r);
        let ends = ChunkListEnds::from_series(series);
        for (t, v) in samples {
            self.held.note_sample(t);
            if series.newest().is_none_or(|(newest, _)| t > newest) {
                series.marks.set_written(self.applying);
            }
            series.append(t, v, &mut chunk, files)?;
        }
        if let Some(counts) = &mut self.held.chunk_counts {
            counts.add_since(series, ends);
        }
        Ok(true)
    }

    /// Like [`Partition::append`], for one histogram.
    pub(crate) fn append_value(
        &mut self,
        hint: SeriesRef,
        id: SeriesId,
        (t, value): (i64, SampleValue),
        files: &ChunkFiles,
    ) -> Result<bool, Error> {
        let at_hint = self.ids.get(hint as usize) == Some(&id);
        let r = if at_hint { Some(hint) } else { self.find(id) };
        let Some(r) = r else { return Ok(false) };
        self.held.note_sample(t);
        if !matches!(value, SampleValue::Float(_)) {
            self.note_histograms(r);
        }
        let series = &mut self.series[r as usize];
        let ends = ChunkListEnds::from_series(series);
        if series.newest().is_none_or(|(newest, _)| t > newest) {
            series.marks.set_written(self.applying);
        }
        series.append_value(t, value, &mut self.open_chunks.appender(r), files)?;
        if let Some(counts) = &mut self.held.chunk_counts {
            counts.add_since(series, ends);
        }
        Ok(true)
    }

    /// Returns the series at a position, while a snapshot is loaded.
    pub(crate) fn series_at(&mut self, r: u32) -> Option<&mut MemSeries> {
        self.held = HeldRanges::default();
        self.series.get_mut(r as usize)
    }

    pub(crate) fn bounds(&self) -> Bounds {
        Bounds { epoch: self.epoch, series_count: u32::try_from(self.series.len()).expect("checked at insertion") }
    }

    /// Returns matching series that were added between `earlier` and `bounds`. `None` if series got new numbers since.
    pub(crate) fn select_added(
        &self,
        conditions: &mut [Condition<'_>],
        earlier: Bounds,
        bounds: Bounds,
    ) -> Option<Vec<SeriesRef>> {
        let added = bounds.added_since(earlier).filter(|_| self.epoch == bounds.epoch)?;
        Some(self.postings.select_among(added, conditions))
    }

    /// Returns the part of `refs` that is visible now, without the newest samples from the batches `hidden`, and
    /// without the series that ended before `since`. `None` if series got new numbers since `bounds`.
    pub(crate) fn visible(
        &self,
        refs: &[SeriesRef],
        bounds: Bounds,
        since: TimestampMs,
        hidden: &HiddenBatches,
    ) -> Option<impl DoubleEndedIterator<Item = SelectedSeries>> {
        if self.epoch != bounds.epoch {
            return None;
        }
        let selected = |r: &SeriesRef| {
            let s = &self.series[*r as usize];
            SelectedSeries { id: self.ids[*r as usize], r: *r, visible: s.visible_without(hidden) }
        };
        Some(refs.iter().filter(move |r| self.get(**r).has_samples_from(since.0)).map(selected))
    }

    /// Finds a selected series, which may have moved. `None` if it was removed.
    pub(crate) fn position(&self, s: &SelectedSeries) -> Option<SeriesRef> {
        let here = self.ids.get(s.r as usize) == Some(&s.id);
        if here { Some(s.r) } else { self.find(s.id) }
    }

    pub(crate) fn selected(&self, s: &SelectedSeries) -> Option<&MemSeries> {
        self.position(s).map(|r| self.get(r))
    }

    /// Prefetches these series and the ends of their open chunks, before samples are appended.
    pub(crate) fn fetch_open(&self, refs: &[SeriesRef]) {
        let known = || refs.iter().copied().filter(|r| (*r as usize) < self.series.len());
        let counts = known().fold(0, |all, r| all ^ self.get(r).open.sample_count());
        let ends = known().filter_map(|r| self.open_chunk(r).last()).fold(0, |all, byte| all ^ byte);
        std::hint::black_box((counts, ends));
    }

    /// Prefetches these series with their labels and, if `samples` is set, their open chunks. They are scattered in
    /// memory. A loop that does nothing else loads many at once.
    pub(crate) fn fetch<'a>(&self, selected: impl Iterator<Item = &'a SelectedSeries> + Clone, samples: bool) {
        let refs = || selected.clone().filter_map(|s| self.position(s));
        let counts = refs().fold(0, |all, r| all ^ self.get(r).open.sample_count());
        let labels = refs().filter_map(|r| self.postings.symbols_of(r).last()).fold(0, |a, b| a ^ b);
        let bytes = if samples { refs().filter_map(|r| self.open_chunk(r).first()).fold(0, |a, b| a ^ b) } else { 0 };
        std::hint::black_box((counts, labels, bytes));
    }

    /// Prefetches the texts of all labels of these series, after [`Partition::fetch`].
    pub(crate) fn fetch_labels<'a>(&self, selected: impl Iterator<Item = &'a SelectedSeries>) {
        let mut sum = 0;
        for r in selected.filter_map(|s| self.position(s)) {
            for symbol in self.postings.symbols_of(r) {
                if let [first, .., last] = self.postings.symbols().bytes(*symbol) {
                    sum ^= first ^ last;
                }
            }
        }
        std::hint::black_box(sum);
    }

    /// Drops chunks that end before `t`, and marks the series that are empty.
    pub(crate) fn drop_before(&mut self, t: i64) {
        self.held.drop_before(TimestampMs(t));
        self.retiring_count = 0;
        for (r, s) in (0..).zip(&mut self.series) {
            let is_empty = !s.drop_before(t, r, &mut self.open_chunks);
            s.marks.set_retiring(is_empty);
            self.retiring_count += usize::from(is_empty);
        }
    }

    /// Whether a series is marked for removal, and has received no sample since.
    pub(crate) fn is_removable(&self, r: SeriesRef) -> bool {
        !self.is_live(r) && self.get(r).is_empty()
    }

    /// Drops all samples of those series that have none outside of `range`, and marks them. Returns their number.
    pub(crate) fn empty_within(&mut self, refs: Vec<SeriesRef>, range: TimeRange) -> usize {
        let mut emptied = 0;
        for r in refs {
            if self.time_bounds(r).is_some_and(|(mint, maxt)| range.mint.0 <= mint && maxt < range.maxt.0) {
                self.held = HeldRanges::default();
                let series = &mut self.series[r as usize];
                series.drop_before(i64::MAX, r, &mut self.open_chunks);
                self.retiring_count += usize::from(!series.marks.set_retiring(true));
                emptied += 1;
            }
        }
        emptied
    }

    /// Divides the series by their partitions, and gives them new numbers.
    pub(crate) fn split(self, partition_count: u32) -> Vec<Partition> {
        let empty = |_| Partition { epoch: self.epoch + 1, ..Partition::default() };
        let mut parts: Vec<Partition> = (0..partition_count).map(empty).collect();
        let mut buffer = Vec::new();
        parts[0].removed = self.removed;
        for ((r, id), s) in (0..).zip(self.ids).zip(self.series) {
            let part = &mut parts[id.partition(partition_count).0 as usize];
            part.insert(id, self.postings.pack(r, &mut buffer), s, self.open_chunks.get(r));
        }
        parts
    }

    /// Keeps only these series, numbered in this order. `postings` has their labels in the same order.
    pub(crate) fn retain(&mut self, kept: &[SeriesRef], postings: Postings) {
        let empty = Partition {
            epoch: self.epoch + 1,
            removed: self.removed,
            postings: Arc::new(postings),
            ..Partition::default()
        };
        let mut old = std::mem::replace(self, empty);
        self.reserve(kept.len());
        for r in kept.iter().copied() {
            self.push(old.ids[r as usize], std::mem::take(&mut old.series[r as usize]), old.open_chunks.get(r));
        }
        self.removed.series += (old.ids.len() - kept.len()) as u64;
        self.removed.chunks += old.series.iter().map(|s| u64::from(s.dropped)).sum::<u64>();
    }
}

#[cfg(test)]
mod tests {
    use batch::{Batch, BatchBuilder, BatchHeader, SectionColumn};
    use model::{Labels, PartitionId, TenantId};

    use super::*;

    fn id(n: u32) -> SeriesId {
        SeriesId(u128::from(n).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835) >> 4)
    }

    /// Positions of the series with these numbers; 99 for unknown ones.
    fn find(partition: &mut Partition, numbers: &[u32]) -> Vec<SeriesRef> {
        let mut builder = BatchBuilder::new();
        numbers.iter().for_each(|n| builder.push(PartitionId(0), id(*n), 1, 1.0));
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: 1, seq: 1 }, &TenantId::anonymous(), &mut bytes);
        let batch = Batch::parse(bytes.into()).unwrap();
        let mut refs = Vec::new();
        let mut missing = Vec::new();
        for column in batch.sections().flat_map(|section| section.columns()) {
            let SectionColumn::Floats(floats) = column else { panic!("floats alone") };
            partition.find_all(&floats, &mut refs, |id| missing.push(id));
        }
        let not_there = numbers.iter().zip(&refs).filter(|(_, r)| **r == SeriesRef::MAX).map(|(n, _)| id(*n));
        assert_eq!(missing, not_there.collect::<Vec<_>>());
        refs.iter().map(|r| *r.min(&99)).collect()
    }

    #[test]
    fn series_are_found_in_any_order() {
        let mut partition = Partition::default();
        (0..10).for_each(|n| partition.insert(id(n), Labels::default().packed(), MemSeries::default(), &[]));
        for numbers in [&[0, 1, 2, 3][..], &[3, 2, 1, 0], &[3, 2, 1, 0], &[5], &[9, 0, 9, 4], &[1, 3, 5, 7], &[9]] {
            assert_eq!(find(&mut partition, numbers), numbers);
        }
        assert_eq!(find(&mut partition, &[0, 1, 77, 2, 78]), [0, 1, 99, 2, 99]);
    }

    #[test]
    fn the_order_of_a_sender_is_remembered_across_its_requests() {
        let mut partition = Partition::default();
        (0..6).for_each(|n| partition.insert(id(n), Labels::default().packed(), MemSeries::default(), &[]));
        find(&mut partition, &[0, 2, 4, 1, 3, 5]);
        assert_eq!([0, 2, 4, 1, 3].map(|r: usize| partition.next[r]), [2, 4, 1, 3, 5]);
        // Divided differently.
        find(&mut partition, &[2, 4]);
        find(&mut partition, &[1, 3]);
        assert_eq!([0, 2, 4, 1, 3].map(|r: usize| partition.next[r]), [2, 4, 1, 3, 5]);
    }
}
