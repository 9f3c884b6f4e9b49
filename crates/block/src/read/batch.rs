//! Builds a batch of an answer: series with their labels and chunks.

use bytes::Bytes;
use model::LabelsWriter;
use storage::{Chunk, SelectRequest, Series, SeriesBatch, WantedLabels, WantedSamples};

use super::chunks::WantedChunk;
use super::select::MatchingSeries;
use super::series::SeriesEntry;
use super::{Block, ChunkMeta};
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
        BatchBuilder {
            block,
            request,
            found,
            names,
            series: found.iter().map(|_| None).collect(),
            wanted: Vec::with_capacity(found.len()),
            labels: LabelsWriter::default(),
            chunks: Vec::new(),
        }
    }

    /// Adds the series at index `at`, unless it has no samples in the range.
    pub(super) fn add(&mut self, at: usize, entry: &SeriesEntry<'_>) -> Result<(), ReadError> {
        let BatchBuilder { block, request, found, chunks, .. } = self;
        entry.chunks(chunks)?;
        let deleted = block.tombstones.get(found[at].series);
        let is_gone = |chunk: &ChunkMeta| deleted.iter().any(|i| i.contains(chunk.mint.0) && i.contains(chunk.maxt.0));
        chunks.retain(|chunk| chunk.overlaps(&request.range) && !is_gone(chunk));
        if chunks.is_empty() {
            return Ok(());
        }
        entry.labels(self.names.as_deref(), &mut self.labels)?;
        let mut own = Vec::new();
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
        // A remote read may contain more than the requested chunks, so these are copied. Mapped data is not copied.
        let is_mapped = block.index.is_mapped();
        let mut data = Vec::with_capacity(if is_mapped { 0 } else { bytes });
        let mut copied = Vec::new();
        let mut chunk_bytes = 0;
        let series = &mut self.series;
        let mut add =
            |at: usize, chunk| series[at].as_mut().expect("a series with requested chunks").chunks.push(chunk);
        block.visit_chunks(&mut self.wanted, &mut |WantedChunk { meta, tag: at }, encoding, samples| {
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
