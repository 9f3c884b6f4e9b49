//! Builds one batch of a query result: series with their labels and chunks. The index gives the size of each series, so
//! the batch is planned and its memory reserved before any chunk is fetched.

use bytes::Bytes;
use limits::Reservation;
use model::LabelsWriter;
use storage::{Chunk, SelectRequest, Series, SeriesBatch, WantedLabels, WantedSamples};

use super::chunks::{CHUNK_OVERHEAD_BYTES, SERIES_OVERHEAD_BYTES, WantedChunk};
use super::memory::Allowance;
use super::select::MatchingSeries;
use super::series::SeriesEntry;
use super::skeletons::SeriesSkeletons;
use super::{Block, ChunkMeta, SeriesRef};
use crate::ReadError;

/// Builds a batch. All copied chunks share one allocation, so that threads that evaluate series do not share a
/// reference count with the thread that reads the block.
pub(super) struct BatchBuilder<'a> {
    block: &'a Block,
    request: &'a SelectRequest,
    found: &'a [MatchingSeries],
    /// Symbols of the requested label names; `None` for all labels.
    names: Option<Vec<u64>>,
    /// `None` if the series has no samples in the range.
    series: Vec<Option<Series>>,
    /// The skeletons of each series. Empty if the block has none for the request.
    skeletons: Vec<SeriesSkeletons>,
    skeleton_bytes: usize,
    /// The chunks to read, with the index of their series.
    wanted: Vec<WantedChunk>,
    allowance: Allowance,
    /// The memory that each series needs, and their sum. Beyond the allowance, series are only measured.
    series_bytes: Vec<usize>,
    planned_bytes: usize,
    /// Number of series that are certain to be in the result, whatever their chunks contain.
    certain_series: usize,
    /// Buffers that are reused for each series.
    labels: LabelsWriter,
    chunks: Vec<ChunkMeta>,
}

/// The result of an attempt to read some series.
pub(super) enum BatchRead {
    Done(Batch),
    /// The series need too much memory. The first `fitting` of them may fit.
    TooLarge {
        fitting: usize,
    },
}

pub(super) struct Batch {
    pub(super) series: SeriesBatch,
    /// Number of matching series that it covers, also those without samples in the range.
    pub(super) processed: usize,
    pub(super) chunk_bytes: usize,
    /// How many series of this size would have fit into the memory.
    pub(super) fitting: usize,
    pub(super) memory: Reservation,
}

/// Returns how many leading items fit together. The first item always counts as fitting.
pub(super) fn fitting_count(item_bytes: &[usize], fits: &mut dyn FnMut(usize) -> bool) -> usize {
    let mut sum = 0;
    let beyond = item_bytes.iter().position(|bytes| {
        sum += bytes;
        !fits(sum)
    });
    beyond.map_or(item_bytes.len(), |count| count.max(1))
}

/// A chunk whose samples were copied.
struct CopiedChunk {
    at: usize,
    /// The chunk without its data.
    chunk: Chunk,
    /// End of its data in the copy.
    end: usize,
}

impl<'a> BatchBuilder<'a> {
    /// `returned` is the number of series in earlier batches of the result.
    pub(super) fn new(
        block: &'a Block,
        request: &'a SelectRequest,
        returned: usize,
        found: &'a [MatchingSeries],
        mut allowance: Allowance,
    ) -> BatchBuilder<'a> {
        let names = match &request.labels {
            WantedLabels::Named { names, whole } if returned >= *whole => {
                Some(names.iter().filter_map(|name| block.symbols.find(name)).collect())
            }
            WantedLabels::Named { .. } | WantedLabels::All => None,
        };
        let skeletons = request.samples.windows().map_or_else(Vec::new, |windows| {
            let series: Vec<SeriesRef> = found.iter().map(|found| found.series).collect();
            block.read_skeletons(&series, &windows, &mut |bytes| allowance.allows(bytes))
        });
        let found = if skeletons.is_empty() { found } else { &found[..skeletons.len()] };
        BatchBuilder {
            block,
            request,
            found,
            names,
            series: found.iter().map(|_| None).collect(),
            skeletons,
            skeleton_bytes: 0,
            wanted: Vec::with_capacity(found.len()),
            allowance,
            series_bytes: vec![0; found.len()],
            planned_bytes: 0,
            certain_series: returned,
            labels: LabelsWriter::default(),
            chunks: Vec::new(),
        }
    }

    /// The series to add: a prefix of those passed to [`BatchBuilder::new`].
    pub(super) fn found(&self) -> &'a [MatchingSeries] {
        self.found
    }

    /// Adds the series at index `at`, unless it has no samples in the range.
    pub(super) fn add(&mut self, at: usize, entry: &SeriesEntry<'_>) -> Result<(), ReadError> {
        let BatchBuilder { block, request, found, chunks, .. } = self;
        let skeletons = self.skeletons.get_mut(at).map(std::mem::take).unwrap_or_default();
        if skeletons.are_all {
            chunks.clear();
        } else {
            entry.chunks(chunks)?;
        }
        let deleted = block.tombstones.get(found[at].series);
        let is_gone = |chunk: &ChunkMeta| deleted.iter().any(|i| i.contains(chunk.mint.0) && i.contains(chunk.maxt.0));
        let windows = request.samples.windows();
        let is_in_window = |chunk: &ChunkMeta| windows.is_none_or(|windows| windows.overlap(chunk.mint, chunk.maxt));
        // The index does not record which chunks have histograms, and all histogram chunks are needed.
        let may_skip = block.has_only_floats();
        let is_wanted = |chunk: &ChunkMeta| {
            chunk.overlaps(&request.range)
                && !is_gone(chunk)
                && !skeletons.cover(chunk)
                && (!may_skip || is_in_window(chunk))
        };
        let Some(first) = chunks.iter().position(is_wanted).or(skeletons.accepted.first().map(|_| chunks.len())) else {
            return Ok(());
        };
        let is_certain = !skeletons.accepted.is_empty() || deleted.is_empty() && is_in_window(&chunks[first]);
        self.certain_series += usize::from(is_certain);
        if self.certain_series > request.series_max {
            return Err(ReadError::TooManySeries { limit: request.series_max });
        }
        let before = self.wanted.len();
        if request.samples != WantedSamples::None {
            // Include the chunk before the first one, because it may give an estimate of the first one's size.
            self.wanted.extend(block.plan_chunks(&chunks[first.saturating_sub(1)..], at, is_wanted));
        }
        let wanted = &self.wanted[before..];
        entry.labels(self.names.as_deref(), &mut self.labels)?;
        let own_bytes = SERIES_OVERHEAD_BYTES + self.labels.as_packed().len() + skeletons.memory_bytes;
        self.series_bytes[at] = own_bytes + wanted.len() * CHUNK_OVERHEAD_BYTES + block.data_bytes(wanted);
        self.planned_bytes += self.series_bytes[at];
        if !self.allowance.allows(self.planned_bytes) && found.len() > 1 {
            self.wanted.truncate(before);
            return Ok(());
        }
        let mut own = skeletons.accepted;
        self.skeleton_bytes += own.iter().map(|skeleton| skeleton.data.len()).sum::<usize>();
        own.reserve_exact(wanted.len());
        self.series[at] = Some(Series { id: found[at].id(), labels: self.labels.to_labels(), chunks: own });
        Ok(())
    }

    /// Reads the chunks of all added series, if they fit.
    pub(super) fn finish(mut self) -> Result<BatchRead, ReadError> {
        let processed = self.found.len();
        let bytes_max = self.allowance.bytes_max();
        if self.planned_bytes > bytes_max && processed > 1 {
            let fitting = fitting_count(&self.series_bytes, &mut |bytes| bytes <= bytes_max);
            return Ok(BatchRead::TooLarge { fitting });
        }
        let chunk_bytes = match self.read_chunks() {
            Err(ReadError::Memory(_)) if processed > 1 => return Ok(BatchRead::TooLarge { fitting: processed / 2 }),
            read => read?,
        };
        let mut series: SeriesBatch = self.series.into_iter().flatten().collect();
        series.retain(|series| self.request.samples == WantedSamples::None || !series.chunks.is_empty());
        for series in &mut series {
            if !series.chunks.is_sorted_by_key(|chunk| chunk.mint) {
                series.chunks.sort_by_key(|chunk| chunk.mint);
            }
        }
        let fitting = bytes_max / self.planned_bytes.div_ceil(processed).max(1);
        let memory = self.allowance.settle(self.planned_bytes);
        Ok(BatchRead::Done(Batch { series, processed, chunk_bytes, fitting, memory }))
    }

    /// Adds the chunks to their series. Returns their size.
    fn read_chunks(&mut self) -> Result<usize, ReadError> {
        let block = self.block;
        let found = self.found;
        let range = self.request.range;
        let windows = self.request.samples.windows();
        // A remote read may contain more than the requested chunks, so these are copied. Mapped data is not copied.
        let is_mapped = block.index.is_mapped();
        let copies_chunks = block.copies_chunks();
        let data_bytes = block.data_bytes(&self.wanted);
        let mut used_bytes = self.planned_bytes - data_bytes;
        self.allowance.require(self.planned_bytes, found.len()).map_err(ReadError::Memory)?;
        let mut data = Vec::with_capacity(if is_mapped { 0 } else { data_bytes });
        let mut copied = Vec::with_capacity(if is_mapped { 0 } else { self.wanted.len() });
        let mut chunk_bytes = self.skeleton_bytes;
        let series = &mut self.series;
        let mut add =
            |at: usize, chunk| series[at].as_mut().expect("a series with requested chunks").chunks.push(chunk);
        block.visit_chunks(
            &mut self.wanted,
            windows,
            &mut |WantedChunk { meta, tag: at, .. }, encoding, samples| {
                if encoding.has_floats() && windows.is_some_and(|windows| !windows.overlap(meta.mint, meta.maxt)) {
                    return Ok(());
                }
                used_bytes += if copies_chunks { samples.len() } else { 0 };
                if used_bytes > self.planned_bytes {
                    // The size of a series' last chunk is a guess.
                    self.planned_bytes = used_bytes;
                    self.allowance.require(used_bytes, found.len()).map_err(ReadError::Memory)?;
                }
                let complete = Chunk { encoding, mint: meta.mint, maxt: meta.maxt, data: samples };
                block.without_deleted(
                    complete,
                    meta.reference,
                    block.tombstones.get(found[at].series),
                    &mut |mut chunk| {
                        // The rest of a chunk with deletions may be outside of the range.
                        if chunk.mint >= range.maxt || chunk.maxt < range.mint {
                            return;
                        }
                        chunk_bytes += chunk.data.len();
                        if is_mapped {
                            add(at, chunk);
                        } else {
                            data.extend_from_slice(&std::mem::take(&mut chunk.data));
                            copied.push(CopiedChunk { at, chunk, end: data.len() });
                        }
                    },
                )
            },
        )?;
        // Some callers keep all batches in memory.
        data.shrink_to_fit();
        let data = Bytes::from(data);
        let mut start = 0;
        for CopiedChunk { at, chunk, end } in copied {
            add(at, Chunk { data: data.slice(start..end), ..chunk });
            start = end;
        }
        Ok(chunk_bytes)
    }
}
