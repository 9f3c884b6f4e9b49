//! Streams the series of one block, with one batch read ahead.
//!
//! A read never blocks a thread until its batch is consumed: a merge needs the first series of all its blocks before
//! it returns any, and there may be more blocks than threads. For the same reason no stream holds a resource that
//! another stream needs, because a query may merge the streams of several stores. So memory is bounded by the size of
//! the batches, which shrinks as the number of streams grows.

use std::sync::Arc;

use block::{Block, MatchedSeries, ReadError};
use futures::StreamExt;
use futures::stream::BoxStream;
use storage::{Merge, SelectError, SelectRequest, SeriesBatch, SourceError};
use tokio::sync::oneshot;

use crate::BytesRead;
use crate::threads::Threads;

/// Handles a read error of a block and converts it for the query.
pub type OnFailure = Arc<dyn Fn(ReadError) -> SelectError + Send + Sync>;

/// The result of one read: a batch, and the position to continue from.
type Step = Result<Option<(SeriesBatch, MatchedSeries)>, SelectError>;

/// Approximate bytes of chunks in the batches of all streams. Each stream has two batches: one that is being merged,
/// and one read ahead.
const BATCHES_BYTES: usize = 4 << 30;

/// Limits that all streams of a process share.
pub struct Readers {
    threads: Arc<Threads>,
    /// Each stream holds a clone, which counts it.
    streams: Arc<()>,
    bytes: Option<BytesRead>,
}

impl Readers {
    /// Allows `threads_max` reads at the same time; there may be more streams.
    pub fn new(threads_max: usize) -> Readers {
        Readers { threads: Threads::new(threads_max), streams: Arc::default(), bytes: None }
    }

    /// The same threads and limits. What they read for the result is added to `bytes`.
    pub fn counting(&self, bytes: BytesRead) -> Arc<Readers> {
        Arc::new(Readers { threads: self.threads.clone(), streams: self.streams.clone(), bytes: Some(bytes) })
    }

    /// Runs `work` on one of the threads. It is not started if the receiver is dropped before.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        match self.bytes.clone() {
            Some(bytes) => self.threads.run(move || bytes.count(work)),
            None => self.threads.run(work),
        }
    }

    /// Counts a stream that is about to start, for as long as the returned value lives.
    pub(crate) fn expect_stream(&self) -> Arc<()> {
        self.streams.clone()
    }

    /// Size limit of a stream's next batch, in bytes of chunks.
    fn batch_bytes(&self) -> usize {
        BATCHES_BYTES / 2 / Arc::strong_count(&self.streams)
    }
}

struct BlockRead {
    block: Arc<Block>,
    readers: Arc<Readers>,
    /// Counts this stream until its last batch was merged.
    _stream: Arc<()>,
    failed: OnFailure,
}

impl BlockRead {
    /// Starts to read the next batch on a thread that may block.
    fn begin(&self, from: Result<MatchedSeries, SelectRequest>) -> oneshot::Receiver<Step> {
        let block = self.block.clone();
        let readers = self.readers.clone();
        let failed = self.failed.clone();
        self.readers.run(move || {
            let mut matched = match from {
                Ok(matched) => matched,
                Err(request) => block.find_matching(&request).map_err(|e| failed(e))?,
            };
            matched.limit_batch(readers.batch_bytes());
            let batch = block.next_batch(&mut matched).map_err(|e| failed(e))?;
            Ok(batch.map(|batch| (batch, matched)))
        })
    }
}

/// The series of `block`, sorted by id. `failed` handles read errors.
pub fn stream_block(
    block: Arc<Block>,
    request: SelectRequest,
    readers: Arc<Readers>,
    failed: OnFailure,
) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    if block.lacks(&request.matchers) {
        return futures::stream::empty().boxed();
    }
    if request.samples.windows().is_some() {
        block.retry_skeletons(std::time::Instant::now());
    }
    let reading = BlockRead { block, _stream: readers.expect_stream(), readers, failed };
    let first = reading.begin(Err(request));
    futures::stream::unfold((reading, Some(first)), |(reading, step)| async {
        match step?.await {
            Ok(Ok(Some((batch, matched)))) => {
                // At the end, no thread is started only to find nothing.
                let next = (!matched.is_at_end()).then(|| reading.begin(Ok(matched)));
                Some((Ok(batch), (reading, next)))
            }
            Ok(Ok(None)) => None,
            Ok(Err(e)) => Some((Err(e), (reading, None))),
            Err(_) => Some((Err(SelectError::Unavailable("the reader of blocks".to_owned())), (reading, None))),
        }
    })
    .boxed()
}

/// The series of several blocks as one stream.
pub fn merged(
    mut streams: Vec<BoxStream<'static, Result<SeriesBatch, SelectError>>>,
) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    if streams.len() == 1 {
        return streams.remove(0);
    }
    let mut merge = Merge::new();
    streams.into_iter().for_each(|stream| merge.add((), stream));
    futures::stream::unfold(Some(merge), |merge| async {
        let mut merge = merge?;
        match merge.next_batch().await {
            Ok(batch) if batch.is_empty() => None,
            Ok(batch) => Some((Ok(batch), Some(merge))),
            Err(SourceError { error, .. }) => Some((Err(error), None)),
        }
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_more_streams_the_smaller_their_batches() {
        for (streams, expected) in [(1, 1 << 30), (127, 16 << 20), (4095, 512 << 10)] {
            let readers = Readers::new(1);
            let _streams: Vec<Arc<()>> = (0..streams).map(|_| readers.expect_stream()).collect();
            assert_eq!(readers.batch_bytes(), expected, "{streams}");
        }
    }
}
