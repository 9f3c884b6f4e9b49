//! Merges sorted streams of series, one batch at a time: the responses of stores, replicas and blocks.
//!
//! It buffers at most one batch per source. Sources can be added and removed during the merge. If a source fails,
//! another one can replace it. That is read from its beginning, and series that were already returned are skipped.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::task::{Context, Poll};

use futures::stream::BoxStream;
use model::SeriesId;

use crate::{Chunk, SelectError, Series, SeriesBatch};

/// Maximum number of series in a merged batch.
const BATCH_SERIES: usize = 512;

/// Bytes of chunks at which a merged batch is complete.
const BATCH_BYTES: usize = 4 << 20;

/// A source failed and was removed from the merge.
#[derive(Clone, Debug)]
pub struct SourceError<T> {
    /// The caller's name for the source.
    pub tag: T,
    /// The error that ended the stream of the source.
    pub error: SelectError,
}

/// A merge of several sources. `T` is the caller's name for a source.
pub struct SeriesMerge<T> {
    sources: BTreeMap<usize, Source<T>>,
    next_number: usize,
    /// The sources whose next series is known, ordered by its id.
    heads: BinaryHeap<Reverse<(SeriesId, usize)>>,
    /// The sources that must be read before the merge can continue.
    pending: Vec<usize>,
    failed: VecDeque<SourceError<T>>,
    /// The current batch. It is kept if a call is dropped.
    batch: SeriesBatch,
    batch_bytes: usize,
    /// The last series that was added to a batch.
    last: Option<SeriesId>,
}

/// A source, which is read one batch at a time.
struct Source<T> {
    tag: T,
    stream: BoxStream<'static, Result<SeriesBatch, SelectError>>,
    read: VecDeque<Series>,
    /// The last series that was read.
    before: Option<SeriesId>,
}

impl<T> Default for SeriesMerge<T> {
    fn default() -> SeriesMerge<T> {
        SeriesMerge {
            sources: BTreeMap::new(),
            next_number: 0,
            heads: BinaryHeap::new(),
            pending: Vec::new(),
            failed: VecDeque::new(),
            batch: Vec::new(),
            batch_bytes: 0,
            last: None,
        }
    }
}

impl<T> SeriesMerge<T> {
    /// Creates a merge without sources.
    pub fn new() -> SeriesMerge<T> {
        SeriesMerge::default()
    }

    /// Adds a source. Its series before the current position are skipped.
    pub fn add(&mut self, tag: T, stream: BoxStream<'static, Result<SeriesBatch, SelectError>>) {
        let number = self.next_number;
        self.next_number += 1;
        self.sources.insert(number, Source { tag, stream, read: VecDeque::new(), before: None });
        self.pending.push(number);
    }

    /// The names of the sources that have not ended.
    pub fn tags(&self) -> impl Iterator<Item = &T> {
        self.sources.values().map(|source| &source.tag)
    }

    /// Removes sources with their buffered series.
    pub fn remove(&mut self, which: impl Fn(&T) -> bool) {
        self.sources.retain(|_, source| !which(&source.tag));
        let sources = &self.sources;
        self.pending.retain(|number| sources.contains_key(number));
        self.heads.retain(|Reverse((_, number))| sources.contains_key(number));
        self.failed.retain(|failed| !which(&failed.tag));
    }

    /// Fails all sources that the merge is waiting for. Call it after a timeout.
    pub fn fail_pending(&mut self, error: &SelectError) {
        for number in std::mem::take(&mut self.pending) {
            if let Some(source) = self.sources.remove(&number) {
                self.failed.push_back(SourceError { tag: source.tag, error: error.clone() });
            }
        }
    }

    /// Returns the next series, sorted by id. An empty batch is the end. If a source fails, it is removed and
    /// returned in the error. The other sources continue, so the caller can add a replacement. Dropping the future
    /// loses nothing.
    pub async fn next_batch(&mut self) -> Result<SeriesBatch, SourceError<T>> {
        while self.batch.len() < BATCH_SERIES && self.batch_bytes < BATCH_BYTES {
            // Series that are ready are returned before waiting, so that the caller can process them meanwhile.
            let has_more = std::future::poll_fn(|cx| match self.poll_pending(cx) {
                Poll::Pending if self.batch.is_empty() => Poll::Pending,
                waited => Poll::Ready(waited.is_ready()),
            });
            if !has_more.await || !self.failed.is_empty() {
                break;
            }
            let is_first = self.batch.is_empty();
            let is_run = self.take_run();
            // A batch of a single source is returned unchanged, because the source may keep batches small to
            // distribute them over threads.
            if is_run && is_first || !is_run && !self.take_next() {
                break;
            }
        }
        // A series is only added to a batch when all sources have returned theirs. So batches completed before a
        // failure are valid.
        match self.failed.pop_front() {
            Some(failed) if self.batch.is_empty() => Err(failed),
            failed => {
                if let Some(failed) = failed {
                    self.failed.push_front(failed);
                }
                self.batch_bytes = 0;
                Ok(std::mem::take(&mut self.batch))
            }
        }
    }

    /// Reads all sources without buffered series concurrently. Ready when there are none.
    fn poll_pending(&mut self, cx: &mut Context<'_>) -> Poll<()> {
        let mut at = 0;
        while let Some(number) = self.pending.get(at).copied() {
            let Some(source) = self.sources.get_mut(&number) else {
                self.pending.swap_remove(at);
                continue;
            };
            match source.poll_head(cx, self.last) {
                Poll::Pending => {
                    at += 1;
                    continue;
                }
                Poll::Ready(Ok(Some(id))) => self.heads.push(Reverse((id, number))),
                Poll::Ready(Ok(None)) => drop(self.sources.remove(&number)),
                Poll::Ready(Err(error)) => {
                    if let Some(source) = self.sources.remove(&number) {
                        self.failed.push_back(SourceError { tag: source.tag, error });
                    }
                }
            }
            self.pending.swap_remove(at);
        }
        if self.pending.is_empty() || !self.failed.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    }

    /// If only one source has series left, moves as many of them to the batch as fit. Returns false if there are
    /// several. This is the common case, because blocks have no data of the recent past.
    fn take_run(&mut self) -> bool {
        let Some(Reverse((_, number))) = self.heads.peek().copied() else { return false };
        if self.heads.len() > 1 || !self.pending.is_empty() {
            return false;
        }
        let Some(source) = self.sources.get_mut(&number) else { return false };
        self.heads.clear();
        self.batch.reserve(source.read.len().min(BATCH_SERIES - self.batch.len()));
        while self.batch.len() < BATCH_SERIES && self.batch_bytes < BATCH_BYTES {
            let Some(series) = source.read.pop_front() else { break };
            self.batch_bytes += series.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>();
            self.last = Some(series.id);
            self.batch.push(series);
        }
        match source.read.front() {
            Some(next) => self.heads.push(Reverse((next.id, number))),
            None => self.pending.push(number),
        }
        true
    }

    /// Adds the series with the smallest id to the batch. Returns false if there is none.
    fn take_next(&mut self) -> bool {
        let Some(Reverse((id, _))) = self.heads.peek().copied() else { return false };
        let mut merged: Option<Series> = None;
        let mut parts = 0;
        while let Some(Reverse((head, number))) = self.heads.peek().copied() {
            if head != id {
                break;
            }
            self.heads.pop();
            let Some(source) = self.sources.get_mut(&number) else { continue };
            if let Some(series) = source.read.pop_front() {
                parts += 1;
                match &mut merged {
                    None => merged = Some(series),
                    Some(known) => known.chunks.extend(series.chunks),
                }
            }
            match source.read.front() {
                Some(next) => self.heads.push(Reverse((next.id, number))),
                None => self.pending.push(number),
            }
        }
        if let Some(mut series) = merged {
            if parts > 1 {
                join_equal(&mut series.chunks);
            }
            self.batch_bytes += series.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>();
            self.batch.push(series);
        }
        self.last = Some(id);
        true
    }
}

impl<T> Source<T> {
    /// Returns the next series after `last`, or `None` at the end.
    fn poll_head(
        &mut self,
        cx: &mut Context<'_>,
        last: Option<SeriesId>,
    ) -> Poll<Result<Option<SeriesId>, SelectError>> {
        loop {
            while let Some(series) = self.read.front() {
                if last.is_none_or(|last| last < series.id) {
                    return Poll::Ready(Ok(Some(series.id)));
                }
                self.read.pop_front();
            }
            match self.stream.as_mut().poll_next(cx) {
                Poll::Pending => return Poll::Pending,
                Poll::Ready(None) => return Poll::Ready(Ok(None)),
                Poll::Ready(Some(Err(error))) => return Poll::Ready(Err(error)),
                Poll::Ready(Some(Ok(batch))) => {
                    for series in &batch {
                        if self.before.is_some_and(|before| series.id <= before) {
                            let what = "the response of a source".to_owned();
                            let reason = format!("series {:?} is out of order", series.id);
                            return Poll::Ready(Err(SelectError::Unreadable { what, reason }));
                        }
                        self.before = Some(series.id);
                    }
                    self.read = batch.into();
                }
            }
        }
    }
}

/// Sorts chunks and removes duplicates by comparing their bytes, without decoding them.
fn join_equal(chunks: &mut Vec<Chunk>) {
    let number = |chunk: &Chunk| chunk.encoding.number();
    chunks.sort_by(|a, b| {
        (a.mint, a.maxt, number(a), a.data.len())
            .cmp(&(b.mint, b.maxt, number(b), b.data.len()))
            .then_with(|| a.data.cmp(&b.data))
    });
    chunks.dedup();
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ChunkEncoding;
    use futures::{FutureExt, StreamExt};
    use model::{Labels, TimestampMs};

    type Item = Result<SeriesBatch, SelectError>;

    fn series(id: u128, bytes: &[u8]) -> Series {
        let chunk = |b: &u8| Chunk {
            encoding: ChunkEncoding::Xor,
            mint: TimestampMs(0),
            maxt: TimestampMs(9),
            data: vec![*b].into(),
        };
        Series { id: SeriesId(id), labels: Labels::empty(), chunks: bytes.iter().map(chunk).collect() }
    }

    fn broken() -> SelectError {
        SelectError::Unavailable("it".to_owned())
    }

    fn stream(items: Vec<Item>) -> BoxStream<'static, Item> {
        futures::stream::iter(items).boxed()
    }

    fn next(merge: &mut SeriesMerge<&'static str>) -> Result<Vec<(u128, Vec<u8>)>, &'static str> {
        let batch = merge.next_batch().now_or_never().expect("all is there").map_err(|failed| failed.tag)?;
        let bytes = |s: &Series| s.chunks.iter().map(|c| c.data[0]).collect();
        Ok(batch.iter().map(|s| (s.id.0, bytes(s))).collect())
    }

    #[test]
    fn failed_sources_can_be_replaced_without_gaps_or_duplicates() {
        let mut merge = SeriesMerge::new();
        merge.add("a", stream(vec![Ok(vec![series(1, &[1]), series(4, &[1])]), Ok(vec![series(5, &[1])])]));
        merge.add("b", stream(vec![Ok(vec![series(1, &[2]), series(3, &[2])]), Err(broken())]));
        assert_eq!(next(&mut merge), Ok(vec![(1, vec![1, 2]), (3, vec![2])]));
        assert_eq!(next(&mut merge), Err("b"));
        merge.add("c", stream(vec![Ok(vec![series(1, &[2]), series(3, &[2]), series(4, &[1, 2]), series(6, &[2])])]));
        assert_eq!(next(&mut merge), Ok(vec![(4, vec![1, 2]), (5, vec![1]), (6, vec![2])]));
        assert_eq!(next(&mut merge), Ok(vec![]));
    }

    #[test]
    fn sources_out_of_order_fail() {
        for ids in [[2, 1], [2, 2]] {
            let mut merge = SeriesMerge::new();
            merge.add("a", stream(vec![Ok(vec![series(ids[0], &[1])]), Ok(vec![series(ids[1], &[1])])]));
            assert_eq!(next(&mut merge), Ok(vec![(2, vec![1])]));
            assert_eq!(next(&mut merge), Err("a"));
            assert_eq!(next(&mut merge), Ok(vec![]));
        }
    }

    #[test]
    fn slow_sources_fail_and_the_others_continue() {
        let mut merge = SeriesMerge::new();
        merge.add("slow", futures::stream::pending().boxed());
        merge.add("quick", stream(vec![Ok(vec![series(1, &[1])])]));
        merge.add("gone", stream(vec![Ok(vec![series(1, &[2])])]));
        assert!(merge.next_batch().now_or_never().is_none());
        merge.fail_pending(&broken());
        merge.remove(|tag| *tag == "gone");
        assert_eq!(next(&mut merge), Err("slow"));
        assert_eq!(merge.tags().collect::<Vec<_>>(), [&"quick"]);
        assert_eq!(next(&mut merge), Ok(vec![(1, vec![1])]));
        assert_eq!(next(&mut merge), Ok(vec![]));
    }

    #[test]
    fn batches_are_bounded() {
        let mut merge = SeriesMerge::new();
        let many: SeriesBatch = (0..2000).map(|id| series(id, &[1])).collect();
        merge.add("a", stream(vec![Ok(many)]));
        let mut lengths = Vec::new();
        while let Ok(batch) = next(&mut merge) {
            if batch.is_empty() {
                break;
            }
            lengths.push(batch.len());
        }
        assert_eq!(lengths, [512, 512, 512, 464]);
    }
}
