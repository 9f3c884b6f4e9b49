//! Merges the collected series with the stream of the cluster's own.

use std::cell::Cell;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use model::{Labels, SeriesId, TimeRange};
use storage::chunks::{self, Charge};
use storage::{Chunk, SampleUse, SelectError, SelectRequest, Selection, Series, SeriesBatch, WantedSamples};

use crate::downsampled::CoarseChunk;
use crate::source::{ChunkOrigin, ReplicaPart, ReplicatedSeries, ViewContext, blocking};
use crate::{ViewScope, dedup, downsampled};

/// A batch is complete with this many series, or bytes of chunks.
const BATCH_SERIES: usize = 512;
const BATCH_BYTES: usize = 4 << 20;

/// What the merged series are for.
pub(crate) struct MergeOutput {
    /// The request as the view's caller made it.
    pub(crate) request: SelectRequest,
    pub(crate) used: Option<SampleUse>,
    pub(crate) context: ViewContext,
}

/// The series of `own` must have no replica label. What is missing from `own` is added to the context's list.
pub(crate) fn merge(
    collected: BTreeMap<SeriesId, ReplicatedSeries>,
    own: Selection,
    output: MergeOutput,
) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    let merger = Merger { collected, own: Some(own), read: VecDeque::new(), output: Arc::new(output), count: 0 };
    let next = |mut merger: Merger| async move { Ok(merger.next_batch().await?.map(|batch| (batch, merger))) };
    stream::try_unfold(merger, next).boxed()
}

struct Merger {
    collected: BTreeMap<SeriesId, ReplicatedSeries>,
    /// `None` once the stream has ended.
    own: Option<Selection>,
    /// Series of `own` that are not merged yet.
    read: VecDeque<Series>,
    output: Arc<MergeOutput>,
    /// Number of series returned so far.
    count: usize,
}

struct UnmergedSeries {
    id: SeriesId,
    labels: Labels,
    /// `None` if the own stream does not have the series.
    own: Option<Vec<Chunk>>,
    parts: Vec<ReplicaPart>,
}

impl Merger {
    async fn next_batch(&mut self) -> Result<Option<SeriesBatch>, SelectError> {
        loop {
            while let Some(own) = self.own.as_mut().filter(|_| self.read.is_empty()) {
                let next = own.next().await;
                own.copy_missing(&self.output.context.missing);
                match next {
                    Some(batch) => self.read = batch?.into(),
                    None => self.own = None,
                }
            }
            let unmerged = self.take();
            if unmerged.is_empty() {
                return Ok(None);
            }
            let output = self.output.clone();
            let batch = blocking(move || output.join_all(unmerged)).await?;
            self.count += batch.len();
            if self.count > self.output.request.series_max {
                return Err(SelectError::TooManySeries { limit: self.output.request.series_max });
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    /// The next series by id, as far as no own series can come before them.
    fn take(&mut self) -> Vec<UnmergedSeries> {
        let mut taken = Vec::new();
        let mut bytes = 0;
        while taken.len() < BATCH_SERIES && bytes < BATCH_BYTES && (self.own.is_none() || !self.read.is_empty()) {
            let own_id = self.read.front().map(|series| series.id);
            let first = self.collected.first_entry().filter(|first| own_id.is_none_or(|id| *first.key() <= id));
            let series = match first.map(|first| first.remove_entry()) {
                Some((id, ReplicatedSeries { labels, parts })) => {
                    let own = self.read.pop_front_if(|series| series.id == id);
                    UnmergedSeries { id, labels, own: own.map(|own| own.chunks), parts }
                }
                None => {
                    let Some(Series { id, labels, chunks }) = self.read.pop_front() else { break };
                    UnmergedSeries { id, labels, own: Some(chunks), parts: Vec::new() }
                }
            };
            bytes += series.own.as_deref().map_or(0, bytes_of);
            bytes += series.parts.iter().map(|part| bytes_of(&part.chunks)).sum::<usize>();
            bytes += series.parts.iter().flat_map(|part| &part.coarse).map(CoarseChunk::bytes).sum::<usize>();
            taken.push(series);
        }
        taken
    }
}

impl MergeOutput {
    /// Leaves out what only lies in the margin around the range.
    fn join_all(&self, unmerged: Vec<UnmergedSeries>) -> Result<SeriesBatch, SelectError> {
        let range = self.request.range;
        let mut batch = Vec::with_capacity(unmerged.len());
        let mut batch_bytes = 0;
        for UnmergedSeries { id, labels, own, parts } in unmerged {
            // If only labels were requested, the source has applied the range itself.
            let has_only_labels = parts.iter().any(|part| part.chunks.is_empty() && part.coarse.is_empty())
                || own.as_ref().is_some_and(Vec::is_empty);
            let mut chunks = own.unwrap_or_default();
            if !parts.is_empty() {
                // The decoded samples of a series are freed before the next.
                let bytes = Cell::new(batch_bytes);
                let charge = |more| {
                    bytes.set(bytes.get() + more);
                    self.context.memory.grow_to(bytes.get())
                };
                chunks = self.join(chunks, parts, &charge).map_err(|error| naming(&labels, error))?;
            }
            chunks.retain(|chunk| chunk.mint < range.maxt && range.mint <= chunk.maxt);
            batch_bytes += bytes_of(&chunks);
            if self.request.samples == WantedSamples::None {
                if has_only_labels || !chunks.is_empty() {
                    batch.push(Series { id, labels, chunks: Vec::new() });
                }
            } else if !chunks.is_empty() {
                batch.push(Series { id, labels, chunks });
            }
        }
        Ok(batch)
    }

    fn join(
        &self,
        own: Vec<Chunk>,
        mut parts: Vec<ReplicaPart>,
        charge: Charge<'_>,
    ) -> Result<Vec<Chunk>, SelectError> {
        let replica = (Labels::empty(), ChunkOrigin::Own);
        parts.push(ReplicaPart { replica, chunks: own, coarse: Vec::new(), deleted: Vec::new() });
        parts.sort_by(|a, b| a.replica.cmp(&b.replica));
        parts.dedup_by(|next, kept| {
            let is_same = next.replica == kept.replica;
            if is_same {
                kept.chunks.append(&mut next.chunks);
                kept.coarse.append(&mut next.coarse);
                kept.deleted.append(&mut next.deleted);
            }
            is_same
        });
        let fine_starts = downsampled::fine_starts(&parts);
        let mut replicas = Vec::with_capacity(parts.len());
        for ReplicaPart { chunks, coarse, deleted, .. } in parts {
            let raw = chunks::disjoint(chunks, charge)?;
            let replica = downsampled::join(raw, coarse, &deleted, &fine_starts, self.used, charge)?;
            self.note_downsampled(&replica.coarse);
            replicas.push(replica);
        }
        dedup::merge(replicas, self.used, charge)
    }

    fn note_downsampled(&self, spans: &[(model::DurationMs, TimeRange)]) {
        for (resolution, span) in spans {
            self.context.infos.lock().add_downsampled(*resolution, *span, self.request.range);
            if self.context.scope == ViewScope::Served && span.overlaps(&self.request.range) {
                let text = format!("some samples are averages of data that is downsampled to {resolution}");
                self.context.missing.add_permanent(text);
            }
        }
    }
}

fn bytes_of(chunks: &[Chunk]) -> usize {
    chunks.iter().map(|chunk| size_of::<Chunk>() + chunk.data.len()).sum()
}

fn naming(labels: &Labels, error: SelectError) -> SelectError {
    match error {
        SelectError::Unreadable { what, reason } => {
            SelectError::Unreadable { what: format!("{what} of {labels}"), reason }
        }
        other => other,
    }
}
