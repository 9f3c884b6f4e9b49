//! Streams the series of blocks, with one batch of each read ahead.
//!
//! A read never blocks a thread until its batch is consumed: a merge needs the first series of all its blocks before
//! it returns any, and there may be more blocks than threads. For the same reason no stream holds a resource that
//! another stream needs, because a query may merge the streams of several stores. So memory is bounded by the size of
//! the batches, which shrinks as the number of streams grows.

use std::sync::Arc;
use std::time::Instant;

use block::{Block, MatchedSeries, ReadError, ReadMemory};
use futures::StreamExt;
use futures::stream::BoxStream;
use storage::{Chunk, RecentReads, SelectError, SelectRequest, SeriesBatch, SeriesMerge, SourceError};
use tokio::sync::oneshot;

use crate::BytesRead;
use crate::threads::ReaderThreads;

/// Handles a read error of a block and converts it for the query.
pub type OnFailure = Arc<dyn Fn(ReadError) -> SelectError + Send + Sync>;

/// The result of one read: a batch, and the position to continue from.
type Step = Result<Option<(SeriesBatch, MatchedSeries)>, SelectError>;

/// The first read of a block, and whether it has succeeded without a request to the bucket.
type FirstStep = (Step, bool);

/// A stream holds about this many batches: one that is evaluated, one that is merged, and one that is read ahead, with
/// its responses and their pages.
const BATCHES_PER_STREAM: usize = 5;
/// With smaller batches, thousands of streams would take a request for each series.
const BATCH_BYTES_MIN: usize = 64 << 10;

/// A read is small if at most this many series match, and their chunks have at most this size. Waking a thread costs more
/// than repeating it.
const SMALL_READ_SERIES_MAX: usize = 128;
const SMALL_READ_BYTES_MAX: usize = 256 << 10;
/// Maximum number of small reads in one job.
const READS_PER_JOB_MAX: usize = 16;
/// Maximum number of small reads that a selection does on the calling thread, which also serves sockets.
const INLINE_READS_MAX: usize = 32;

/// Limits that all streams of a process share.
pub struct BlockReaders {
    threads: Arc<ReaderThreads>,
    /// Each stream holds a clone, so the reference count gives the number of streams.
    streams: Arc<()>,
    bytes: Option<BytesRead>,
    /// Small reads of blocks that are mapped or have a page cache.
    recent: Arc<RecentReads>,
}

impl BlockReaders {
    /// Allows `threads_max` reads at the same time; there may be more streams.
    pub fn new(threads_max: usize) -> BlockReaders {
        BlockReaders {
            threads: ReaderThreads::new(threads_max),
            streams: Arc::default(),
            bytes: None,
            recent: Arc::default(),
        }
    }

    /// Returns readers that share these threads and limits, and add the bytes that they read to `bytes`.
    pub fn counting(&self, bytes: BytesRead) -> Arc<BlockReaders> {
        let recent = self.recent.clone();
        Arc::new(BlockReaders {
            threads: self.threads.clone(),
            streams: self.streams.clone(),
            bytes: Some(bytes),
            recent,
        })
    }

    /// Runs `work` on one of the threads. It is not started if the receiver is dropped before.
    pub fn run<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> oneshot::Receiver<T> {
        self.threads.run(self.counted(work))
    }

    /// Makes `work` add the bytes that it reads to those of the query.
    fn counted<T, F: FnOnce() -> T>(&self, work: F) -> impl FnOnce() -> T + use<T, F> {
        let bytes = self.bytes.clone();
        move || match bytes {
            Some(bytes) => bytes.count(work),
            None => work(),
        }
    }

    /// Runs `reads` in one job, until one fails or needs the bucket because its pages were evicted. Then each of the
    /// others gets its own job, so that their waits overlap.
    fn run_together<R: FnOnce() -> FirstStep + Send + 'static>(
        self: &Arc<BlockReaders>,
        reads: Vec<(R, oneshot::Sender<Step>)>,
    ) {
        let readers = self.clone();
        self.threads.spawn(self.counted(move || {
            let mut reads = reads.into_iter().filter(|(_, to)| !to.is_closed());
            let mut steps = Vec::new();
            for (read, to) in reads.by_ref() {
                let (step, was_local) = read();
                steps.push((step, to));
                if !was_local {
                    break;
                }
            }
            reads.for_each(|read| readers.run_together(vec![read]));
            // Sent together, so that they wake the merge once.
            for (step, to) in steps {
                drop(to.send(step));
            }
        }));
    }

    /// Counts a stream that is about to start, for as long as the returned value lives.
    pub(crate) fn expect_stream(&self) -> Arc<()> {
        self.streams.clone()
    }

    /// The memory for a stream's next batch.
    fn batch_bytes(&self, memory: &ReadMemory) -> usize {
        let streams = Arc::strong_count(&self.streams) - 1;
        (memory.bytes_max() / BATCHES_PER_STREAM / streams.max(1)).max(BATCH_BYTES_MIN)
    }
}

struct BlockRead {
    block: Arc<Block>,
    readers: Arc<BlockReaders>,
    /// Counts this stream until its last batch was merged.
    _stream: Arc<()>,
    failed: OnFailure,
    /// Holds the reservation of the last batches until they were merged.
    _finished: Option<MatchedSeries>,
}

impl BlockRead {
    /// Returns the work of reading the first batch. `known` is the result of [`known_small`].
    fn first_step(&self, request: SelectRequest, known: Option<MatchedSeries>) -> impl FnOnce() -> FirstStep + use<> {
        let block = self.block.clone();
        let readers = self.readers.clone();
        let failed = self.failed.clone();
        move || {
            let (step, fetched_bytes) = BytesRead::measure(|| {
                let matched = known.map_or_else(|| block.find_matching(&request), Ok)?;
                next_step(&block, &readers, matched)
            });
            let step = match step {
                Ok(step) => step,
                Err(e) => return (Err(failed(e)), false),
            };
            let needs_no_request = block.is_mapped() || block.has_page_cache() && fetched_bytes == 0;
            let is_small = |(batch, matched): &(SeriesBatch, MatchedSeries)| {
                let bytes: usize = batch.iter().flat_map(|series| &series.chunks).map(Chunk::effort_bytes).sum();
                matched.is_at_end() && bytes <= SMALL_READ_BYTES_MAX
            };
            if needs_no_request && step.as_ref().is_none_or(is_small) {
                readers.recent.note(block.meta().ulid.0, &request, Instant::now());
            }
            (Ok(step), needs_no_request)
        }
    }

    /// Starts to read the next batch on a thread that may block.
    fn proceed(&self, matched: MatchedSeries) -> oneshot::Receiver<Step> {
        let block = self.block.clone();
        let readers = self.readers.clone();
        let failed = self.failed.clone();
        self.readers.run(move || next_step(&block, &readers, matched).map_err(|e| failed(e)))
    }
}

fn next_step(
    block: &Block,
    readers: &BlockReaders,
    mut matched: MatchedSeries,
) -> Result<Option<(SeriesBatch, MatchedSeries)>, ReadError> {
    matched.limit_batch(readers.batch_bytes(block.read_memory()));
    Ok(block.next_batch(&mut matched)?.map(|batch| (batch, matched)))
}

/// The series of a small read that was done a moment ago, so that its bytes are in memory or in the page cache.
fn known_small(block: &Block, request: &SelectRequest, readers: &BlockReaders, now: Instant) -> Option<MatchedSeries> {
    let is_recent = readers.recent.has(block.meta().ulid.0, request, now);
    let matched = is_recent.then(|| block.known_matching(request))??;
    (matched.series_count() <= SMALL_READ_SERIES_MAX).then_some(matched)
}

/// The series of `block`, sorted by id. `failed` handles read errors.
pub fn stream_block(
    block: Arc<Block>,
    request: SelectRequest,
    readers: Arc<BlockReaders>,
    failed: OnFailure,
) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    merged(stream_blocks([(block, failed)], &request, &readers))
}

/// A stream for each block, with the handler of its read errors. Small reads that were done a moment ago are repeated on
/// the calling thread if their block is mapped. Otherwise they share jobs.
pub fn stream_blocks(
    blocks: impl IntoIterator<Item = (Arc<Block>, OnFailure)>,
    request: &SelectRequest,
    readers: &Arc<BlockReaders>,
) -> Vec<BoxStream<'static, Result<SeriesBatch, SelectError>>> {
    let now = Instant::now();
    let mut streams = Vec::new();
    let mut inline_reads = 0;
    let mut cached_reads = Vec::new();
    for (block, failed) in blocks {
        let request = request.clone().narrowed(|_| block.has_only_plain_floats());
        let known = known_small(&block, &request, readers, now);
        if known.is_none() && block.lacks(&request.matchers) {
            continue;
        }
        if request.samples.windows().is_some() {
            block.retry_skeletons(now);
        }
        let is_known = known.is_some();
        let reading =
            BlockRead { block, _stream: readers.expect_stream(), readers: readers.clone(), failed, _finished: None };
        let read = reading.first_step(request, known);
        let first = if is_known {
            let (sender, receiver) = oneshot::channel();
            if reading.block.is_mapped() && inline_reads < INLINE_READS_MAX {
                inline_reads += 1;
                drop(sender.send(readers.counted(read)().0));
            } else {
                cached_reads.push((read, sender));
            }
            receiver
        } else {
            readers.run(|| read().0)
        };
        streams.push(batches(reading, first));
    }
    while !cached_reads.is_empty() {
        readers.run_together(cached_reads.split_off(cached_reads.len().saturating_sub(READS_PER_JOB_MAX)));
    }
    streams
}

fn batches(reading: BlockRead, first: oneshot::Receiver<Step>) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
    futures::stream::unfold((reading, Some(first)), |(reading, step)| async move {
        match step?.await {
            // After the last batch, do not start another read that would find nothing.
            Ok(Ok(Some((batch, matched)))) if matched.is_at_end() => {
                Some((Ok(batch), (BlockRead { _finished: Some(matched), ..reading }, None)))
            }
            Ok(Ok(Some((batch, matched)))) => {
                let next = reading.proceed(matched);
                Some((Ok(batch), (reading, Some(next))))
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
    let mut merge = SeriesMerge::new();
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
        let memory = ReadMemory::new(limits::Budget::new(limits::MemoryPurpose::BlockReads, 320 << 20));
        for (streams, expected) in [(1, 32 << 20), (32, 1 << 20), (4096, 64 << 10)] {
            let readers = BlockReaders::new(1);
            let _streams: Vec<Arc<()>> = (0..streams).map(|_| readers.expect_stream()).collect();
            assert_eq!(readers.batch_bytes(&memory), expected, "{streams}");
        }
    }
}
