//! Merges the collected series of endpoints with the stream of the cluster's own.

use std::collections::VecDeque;
use std::sync::Arc;

use deletions::{DeletedRange, DeletedSeries};
use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use model::{Labels, SeriesId};
use read_protocol::RawSeries;
use storage::{Chunk, Missing, SelectError, SelectRequest, Selection, Series, SeriesBatch, WantedSamples};

use crate::budget::Charge;
use crate::call::Reply;

/// A batch is complete with this many parts, or bytes of chunks.
const BATCH_PARTS: usize = 512;
const BATCH_BYTES: usize = 4 << 20;

/// Chunks that one replica has of a series.
struct Part {
    /// Its id and labels are without the replica labels.
    series: Series,
    replica: Labels,
}

/// What endpoints have returned for a selector.
pub(crate) struct EndpointSeries {
    /// Sorted by id, and then by replica.
    parts: VecDeque<Part>,
    _charges: Vec<Charge>,
}

impl EndpointSeries {
    /// Removes deleted samples and replica labels, and sorts. Nothing depends on the order of a response.
    pub(crate) fn new(
        [of_endpoints, own]: [Vec<Reply>; 2],
        request: &SelectRequest,
        replica_labels: &[String],
        deleted: &[DeletedRange],
    ) -> Result<EndpointSeries, SelectError> {
        let deleted: DeletedSeries = deleted.iter().collect();
        let none = DeletedSeries::default();
        let mut parts = Vec::new();
        let mut charges = Vec::new();
        let mut scratch = Vec::new();
        let replies = of_endpoints.into_iter().map(|reply| (reply, &deleted));
        for (reply, deleted) in replies.chain(own.into_iter().map(|reply| (reply, &none))) {
            charges.push(reply.charge);
            for RawSeries { labels: all, mut chunks } in reply.series {
                let (labels, replica) = replicas::split(&all, replica_labels);
                let ranges = [deleted.ranges(&all), deleted.ranges(&labels)].concat();
                if !ranges.is_empty() && !chunks.is_empty() {
                    let left: Result<Vec<_>, _> =
                        chunks.into_iter().map(|chunk| compaction::without_deleted(chunk, &ranges)).collect();
                    chunks = left.map_err(|e| unreadable(&all, &e))?.concat();
                    if chunks.is_empty() {
                        continue;
                    }
                }
                let id = SeriesId::compute(&request.tenant, &labels, &mut scratch);
                if request.shard.contains(id) {
                    parts.push(Part { series: Series { id, labels, chunks }, replica });
                }
            }
        }
        parts.sort_unstable_by(|a, b| a.series.id.cmp(&b.series.id).then_with(|| a.replica.cmp(&b.replica)));
        Ok(EndpointSeries { parts: parts.into(), _charges: charges })
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.parts.is_empty()
    }

    /// Whether the chunks of some series are chosen by their gaps.
    pub(crate) fn has_replicas(&self) -> bool {
        self.parts.iter().any(|part| !part.replica.is_empty())
    }

    /// The series of `own` must have no replica label. What it lacks is added to `missing` at its end.
    pub(crate) fn merge(
        self,
        own: Selection,
        request: SelectRequest,
        missing: Missing,
    ) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        let merger = Merger {
            collected: self,
            own: Some(own),
            read: VecDeque::new(),
            request: Arc::new(request),
            missing,
            count: 0,
        };
        let next = |mut merger: Merger| async move { Ok(merger.next_batch().await?.map(|batch| (batch, merger))) };
        stream::try_unfold(merger, next).boxed()
    }
}

struct Merger {
    collected: EndpointSeries,
    /// `None` after its end.
    own: Option<Selection>,
    /// Series of `own` that are not merged yet.
    read: VecDeque<Series>,
    request: Arc<SelectRequest>,
    missing: Missing,
    /// Series that were returned.
    count: usize,
}

impl Merger {
    async fn next_batch(&mut self) -> Result<Option<SeriesBatch>, SelectError> {
        loop {
            while let Some(own) = self.own.as_mut().filter(|_| self.read.is_empty()) {
                match own.next().await {
                    Some(batch) => self.read = batch?.into(),
                    None => self.own.take().into_iter().for_each(|own| own.copy_missing(&self.missing)),
                }
            }
            let parts = self.take_parts();
            let request = self.request.clone();
            if parts.is_empty() {
                return Ok(None);
            }
            let batch = blocking(move || join(parts, &request)).await?;
            self.count += batch.len();
            if self.count > self.request.series_max {
                return Err(SelectError::TooManySeries { limit: self.request.series_max });
            }
            if !batch.is_empty() {
                return Ok(Some(batch));
            }
        }
    }

    /// All parts of the next series, as far as `own` has been read.
    fn take_parts(&mut self) -> Vec<Part> {
        let mut parts = Vec::new();
        let mut bytes = 0;
        while parts.len() < BATCH_PARTS && bytes < BATCH_BYTES && (self.own.is_none() || !self.read.is_empty()) {
            let heads = self.read.front().into_iter().chain(self.collected.parts.front().map(|part| &part.series));
            let Some(id) = heads.map(|series| series.id).min() else { break };
            let first = parts.len();
            parts.extend(
                self.read
                    .pop_front_if(|series| series.id == id)
                    .map(|series| Part { series, replica: Labels::empty() }),
            );
            parts.extend(std::iter::from_fn(|| self.collected.parts.pop_front_if(|part| part.series.id == id)));
            bytes +=
                parts[first..].iter().flat_map(|part| &part.series.chunks).map(|chunk| chunk.data.len()).sum::<usize>();
        }
        parts
    }
}

/// Joins the parts of each series. Parts with equal labels are one replica.
fn join(mut parts: Vec<Part>, request: &SelectRequest) -> Result<SeriesBatch, SelectError> {
    let mut batch = Vec::with_capacity(parts.len());
    for parts in parts.chunk_by_mut(|a, b| a.series.id == b.series.id) {
        let id = parts[0].series.id;
        let labels = parts[0].series.labels.clone();
        let has_chunks = parts.iter().any(|part| !part.series.chunks.is_empty());
        let of_replica = |parts: &mut [Part]| -> Vec<Chunk> {
            parts.iter_mut().flat_map(|part| std::mem::take(&mut part.series.chunks)).collect()
        };
        let replicas = parts.chunk_by_mut(|a, b| a.replica == b.replica).map(of_replica).collect();
        let mut chunks = replicas::merge(replicas).map_err(|e| unreadable(&labels, &e))?;
        chunks.retain(|chunk| chunk.mint < request.range.maxt && request.range.mint <= chunk.maxt);
        if request.samples == WantedSamples::None {
            if !has_chunks || !chunks.is_empty() {
                batch.push(Series { id, labels, chunks: Vec::new() });
            }
        } else if !chunks.is_empty() {
            batch.push(Series { id, labels, chunks });
        }
    }
    Ok(batch)
}

fn unreadable(labels: &Labels, error: &dyn std::error::Error) -> SelectError {
    SelectError::Unreadable { what: format!("a chunk of {labels}"), reason: error.to_string() }
}

/// Runs `work` on a thread that may block.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, SelectError> + Send + 'static,
) -> Result<T, SelectError> {
    let panicked = |e: tokio::task::JoinError| SelectError::Unreadable {
        what: "the series of endpoints".to_owned(),
        reason: e.to_string(),
    };
    tokio::task::spawn_blocking(work).await.map_err(panicked)?
}
