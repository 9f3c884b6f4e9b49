//! Builds a batch of an answer: series with their labels and chunks.

use bytes::Bytes;
use model::LabelsWriter;
use storage::{Chunk, SelectRequest, Series, SeriesBatch, WantedLabels, WantedSamples};

use super::chunks::WantedChunk;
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
    /// Of each series; empty if the block has none for the request.
    skeletons: Vec<SeriesSkeletons>,
    skeleton_bytes: usize,
    /// The chunks to read, with the index of their series.
    wanted: Vec<WantedChunk>,
    /// Buffers that are reused for each series.
    labels: LabelsWriter,
    chunks: Vec<ChunkMeta>,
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
    /// `returned` is the number of series in earlier batches of the answer.
    pub(super) fn new(
        block: &'a Block,
        request: &'a SelectRequest,
        returned: usize,
        found: &'a [MatchingSeries],
    ) -> BatchBuilder<'a> {
        let names = match &request.labels {
            WantedLabels::Named { names, whole } if returned >= *whole => {
                Some(names.iter().filter_map(|name| block.symbols.find(name)).collect())
            }
            WantedLabels::Named { .. } | WantedLabels::All => None,
        };
        let skeletons = request.samples.windows().map_or_else(Vec::new, |windows| {
            let series: Vec<SeriesRef> = found.iter().map(|found| found.series).collect();
            block.read_skeletons(&series, &windows)
        });
        BatchBuilder {
            block,
            request,
            found,
            names,
            series: found.iter().map(|_| None).collect(),
            skeletons,
            skeleton_bytes: 0,
            wanted: Vec::with_capacity(found.len()),
            labels: LabelsWriter::default(),
            chunks: Vec::new(),
        }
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
        chunks.retain(|chunk| chunk.overlaps(&request.range) && !is_gone(chunk));
        if let Some(windows) = request.samples.windows() {
            // The index does not say which chunks have histograms, and those are all needed.
            let stats = &block.meta.stats;
            let may_skip = stats.num_samples > 0 && stats.num_float_samples == stats.num_samples;
            chunks.retain(|chunk| !skeletons.cover(chunk) && (!may_skip || windows.overlap(chunk.mint, chunk.maxt)));
        }
        if chunks.is_empty() && skeletons.accepted.is_empty() {
            return Ok(());
        }
        entry.labels(self.names.as_deref(), &mut self.labels)?;
        let mut own = skeletons.accepted;
        self.skeleton_bytes += own.iter().map(|skeleton| skeleton.data.len()).sum::<usize>();
        if request.samples != WantedSamples::None {
            own.reserve_exact(chunks.len());
            self.wanted.extend(chunks.iter().map(|meta| WantedChunk { meta: *meta, tag: at }));
        }
        self.series[at] = Some(Series { id: found[at].id(), labels: self.labels.to_labels(), chunks: own });
        Ok(())
    }

    /// Reads the chunks, about `bytes` bytes. Returns the batch and the actual size of its chunks.
    pub(super) fn read_chunks(mut self, bytes: usize) -> Result<(SeriesBatch, usize), ReadError> {
        if self.request.samples == WantedSamples::None {
            return Ok((self.series.into_iter().flatten().collect(), 0));
        }
        let block = self.block;
        let found = self.found;
        let range = self.request.range;
        let windows = self.request.samples.windows();
        // A remote read may contain more than the requested chunks, so these are copied. Mapped data is not copied.
        let is_mapped = block.index.is_mapped();
        let mut data = Vec::with_capacity(if is_mapped { 0 } else { bytes.saturating_sub(self.skeleton_bytes) });
        let mut copied = Vec::new();
        let mut chunk_bytes = self.skeleton_bytes;
        let series = &mut self.series;
        let mut add =
            |at: usize, chunk| series[at].as_mut().expect("a series with requested chunks").chunks.push(chunk);
        block.visit_chunks(&mut self.wanted, &mut |WantedChunk { meta, tag: at }, encoding, samples| {
            if encoding.has_floats() && windows.is_some_and(|windows| !windows.overlap(meta.mint, meta.maxt)) {
                return Ok(());
            }
            let complete = Chunk { encoding, mint: meta.mint, maxt: meta.maxt, data: samples };
            block.without_deleted(complete, meta.reference, block.tombstones.get(found[at].series), &mut |mut chunk| {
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
            })
        })?;
        // Some callers keep all batches in memory.
        data.shrink_to_fit();
        let data = Bytes::from(data);
        let mut start = 0;
        for CopiedChunk { at, chunk, end } in copied {
            add(at, Chunk { data: data.slice(start..end), ..chunk });
            start = end;
        }
        let mut batch: SeriesBatch = self.series.into_iter().flatten().collect();
        batch.retain(|series| !series.chunks.is_empty());
        for series in &mut batch {
            if !series.chunks.is_sorted_by_key(|chunk| chunk.mint) {
                series.chunks.sort_by_key(|chunk| chunk.mint);
            }
        }
        Ok((batch, chunk_bytes))
    }
}
