//! Requests and memory for blocks of eight days, in which a series has 110 kB.

use std::io;

use block::{Block, BlockFile, BlockSource, Format, LocalBlock, RangeRead, ReadMemory, RowBuilder};
use limits::{Budget, MemoryPurpose};

use super::*;
use crate::remote::REQUESTS_MAX;
use crate::{BlockReaders, PageCache, stream_block};

const MIB: usize = 1 << 20;
const HOUR_MS: i64 = 3_600_000;
const HOURS: i64 = 192;
const SAMPLES_PER_HOUR: i64 = 70;

/// A block or a file whose reads are counted like those of an object store.
struct Counted<T> {
    inner: T,
    budget: Budget,
    counts: Arc<Mutex<Counts>>,
}

#[derive(Debug, Default)]
struct Counts {
    requests: usize,
    in_a_row: usize,
    bytes: usize,
    /// The most by which a round of requests has exceeded all reservations.
    unreserved_bytes: usize,
}

struct LongBlock {
    folder: TempDir,
    meta: Arc<block::BlockMeta>,
}

impl BlockSource for Counted<LocalBlock> {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(Counted {
            inner: self.inner.open(file)?,
            budget: self.budget.clone(),
            counts: self.counts.clone(),
        }))
    }
}

impl RangeRead for Counted<Arc<dyn RangeRead>> {
    fn len(&self) -> io::Result<u64> {
        self.inner.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        let range = offset..offset + len as u64;
        Ok(self.read_many(&[range])?.remove(0))
    }

    fn read_many(&self, ranges: &[Range<u64>]) -> io::Result<Vec<Bytes>> {
        let bytes: usize = ranges.iter().map(|range| (range.end - range.start) as usize).sum();
        let mut counts = self.counts.lock();
        counts.requests += ranges.len();
        counts.in_a_row += ranges.len().div_ceil(REQUESTS_MAX);
        counts.bytes += bytes;
        counts.unreserved_bytes = counts.unreserved_bytes.max(bytes.saturating_sub(self.budget.used_bytes()));
        self.inner.read_many(ranges)
    }
}

/// A chunk for each of so many hours. The values cannot be compressed.
fn chunks(hours: i64, samples: i64) -> Vec<Chunk> {
    let mut random = harness::Random::new(1);
    let chunk = |hour| {
        let mint = hour * HOUR_MS;
        let mut encoder = XorEncoder::new();
        (0..samples).for_each(|n| encoder.append(mint + n, f64::from_bits(random.bits())));
        let data = encoder.into_bytes().into();
        Chunk { encoding: ChunkEncoding::Xor, mint: TimestampMs(mint), maxt: TimestampMs(mint + samples - 1), data }
    };
    (0..hours).map(chunk).collect()
}

impl LongBlock {
    fn usual(series: usize, format: Format) -> LongBlock {
        let chunks = chunks(HOURS, SAMPLES_PER_HOUR);
        let chunks = if format.is_parquet() { RowBuilder::default().pack(&chunks).unwrap() } else { chunks };
        LongBlock::write(series, &chunks, format)
    }

    fn write(series: usize, chunks: &[Chunk], format: Format) -> LongBlock {
        let folder = tempfile::tempdir().unwrap();
        let labels = |n| Labels::from_pairs([("__name__", "m"), ("n", &format!("{n:05}"))]).unwrap();
        let mut symbols = SymbolsBuilder::new();
        (0..series).for_each(|n| symbols.add_labels(&labels(n)).unwrap());
        let range = TimeRange::new(TimestampMs(0), TimestampMs(HOURS * HOUR_MS));
        let disk = Arc::new(LocalDirectory);
        let writer =
            block::Writer::create(disk, folder.path(), Ulid(1), range, symbols.finish(), WriterLimits::default());
        let mut writer = writer.unwrap().with_format(format);
        (0..series).for_each(|n| writer.add_series(&labels(n), chunks).unwrap());
        LongBlock { meta: Arc::new(writer.finish(Origin::default()).unwrap()), folder }
    }

    /// Opens the block with an empty cache, and counts the samples of the result.
    async fn read(
        &self,
        request: SelectRequest,
        budget: &Budget,
        cache_bytes: u64,
    ) -> (Result<i64, SelectError>, Counts) {
        let counts = Arc::<Mutex<Counts>>::default();
        let inner = LocalBlock::new(self.folder.path().join(Ulid(1).to_string()));
        let mut source: Arc<dyn BlockSource> =
            Arc::new(Counted { inner, budget: budget.clone(), counts: counts.clone() });
        if let Some(cache) = PageCache::open(self.folder.path(), cache_bytes).add_bucket() {
            source = cache.block(Ulid(1), source);
        }
        let block = Block::open_known(source, self.meta.clone()).unwrap().with_memory(ReadMemory::new(budget.clone()));
        let failed = Arc::new(|e: block::ReadError| e.into_select_error("b"));
        let mut batches = stream_block(Arc::new(block), request, Arc::new(BlockReaders::new(1)), failed);
        let samples = async {
            let mut samples = 0;
            while let Some(batch) = batches.next().await {
                let chunks = Vec::from_iter(batch?.into_iter().flat_map(|series| series.chunks));
                assert!(chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>() <= budget.used_bytes());
                samples += chunks.iter().map(|chunk| i64::from(chunk.sample_count())).sum::<i64>();
            }
            Ok(samples)
        };
        let samples = samples.await;
        (samples, std::mem::take(&mut *counts.lock()))
    }
}

#[tokio::test]
async fn a_cold_hour_takes_few_requests_in_a_row() {
    let range = TimeRange::new(TimestampMs(50 * HOUR_MS), TimestampMs(51 * HOUR_MS));
    for format in Format::ALL {
        let block = LongBlock::usual(300, format);
        for cache_bytes in [0, 1 << 30] {
            let budget = Budget::new(MemoryPurpose::BlockReads, 358 * MIB);
            let (samples, counts) = block.read(SelectRequest { range, ..everything(300) }, &budget, cache_bytes).await;
            assert!(samples.unwrap() >= 300 * SAMPLES_PER_HOUR);
            assert!(counts.requests <= 45 && counts.in_a_row <= 10, "{format}, {cache_bytes}: {counts:?}");
            assert!(counts.unreserved_bytes < MIB, "{format}, {cache_bytes}: {counts:?}");
        }
        // Here the size of a round decides. Over Parquet pages, the size of a batch does.
        if format == Format::Prometheus {
            let small = Budget::new(MemoryPurpose::BlockReads, 16 * MIB);
            let (_, counts) = block.read(SelectRequest { range, ..everything(300) }, &small, 1 << 30).await;
            assert!(counts.in_a_row <= 12, "with little memory: {counts:?}");
        }
    }
}

#[tokio::test]
async fn a_query_that_is_larger_than_memory_streams_even_while_others_fill_the_budget() {
    for format in Format::ALL {
        let block = LongBlock::usual(200, format);
        for (cache_bytes, others_bytes, own_bytes_max) in
            [(0, 0, 9 * MIB), (1 << 30, 0, 9 * MIB), (0, 16 * MIB, 2 * MIB)]
        {
            let budget = Budget::new(MemoryPurpose::BlockReads, 16 * MIB);
            let _others = budget.reserve(others_bytes).unwrap();
            let (samples, counts) = block.read(everything(200), &budget, cache_bytes).await;
            assert_eq!(samples.unwrap(), 200 * HOURS * SAMPLES_PER_HOUR);
            let own_bytes = budget.memory().take_peak_bytes() - others_bytes;
            assert!(own_bytes <= own_bytes_max && counts.unreserved_bytes < MIB, "{format}: {own_bytes}, {counts:?}");
            assert_eq!((budget.used_bytes(), budget.rejections()), (others_bytes, 0));
        }
    }
}

#[tokio::test]
async fn chunks_that_are_larger_than_the_index_suggests_stay_within_the_budget() {
    let small_then_large = [chunks(1, 1).remove(0), chunks(2, 10_000).remove(1)];
    let budget = Budget::new(MemoryPurpose::BlockReads, 8 * MIB);
    let (samples, _) =
        LongBlock::write(150, &small_then_large, Format::Prometheus).read(everything(150), &budget, 0).await;
    assert_eq!(samples.unwrap(), 150 * 10_001);
    assert!(budget.memory().take_peak_bytes() <= 6 * MIB);
}

#[tokio::test]
async fn too_many_series_and_too_large_a_series_are_rejected_before_any_chunk_is_fetched() {
    let block = LongBlock::write(2, &chunks(HOURS, 2000), Format::Prometheus);
    for (series_max, expected) in [(1, "more than 1 series"), (2, "more than the 2 MiB that --memory.limit allows")] {
        let (samples, counts) =
            block.read(everything(series_max), &Budget::new(MemoryPurpose::BlockReads, 2 * MIB), 0).await;
        let error = samples.unwrap_err().to_string();
        assert!(error.contains(expected) && counts.bytes < 20_000, "{error}: {counts:?}");
    }
}

#[tokio::test]
async fn a_small_read_of_a_local_block_is_repeated_without_a_thread() {
    for (series, hours, needs_thread) in [(128, 2, false), (129, 2, true), (3, HOURS, true)] {
        let written = LongBlock::write(series, &chunks(hours, SAMPLES_PER_HOUR), Format::Prometheus);
        let source = Arc::new(LocalBlock::new(written.folder.path().join(Ulid(1).to_string())));
        let block = Arc::new(Block::open(source).unwrap().with_cache(Arc::default()));
        assert!(block.has_only_plain_floats());
        let readers = Arc::new(BlockReaders::new(1));
        let failed = Arc::new(|e: block::ReadError| e.into_select_error("b"));
        let read = || stream_block(block.clone(), everything(series), readers.clone(), failed.clone());
        read().count().await;

        let (release, released) = std::sync::mpsc::channel::<()>();
        let _busy = readers.run(move || released.recv());
        let first = futures::FutureExt::now_or_never(read().next()).map(|batch| batch.unwrap().unwrap().len());
        assert_eq!(first, (!needs_thread).then_some(series), "{series} series");
        drop(release);
    }
}

#[tokio::test]
async fn a_block_of_floats_leaves_out_the_series_that_a_join_cannot_match() {
    let written = LongBlock::write(3, &chunks(1, 10), Format::Prometheus);
    let source = Arc::new(LocalBlock::new(written.folder.path().join(Ulid(1).to_string())));
    let block = Arc::new(Block::open(source).unwrap());
    let request = SelectRequest { narrowed_by: vec![Matcher::equal("n", "00001")], ..everything(3) };
    let failed = Arc::new(|e: block::ReadError| e.into_select_error("b"));
    let series =
        stream_block(block, request, Arc::new(BlockReaders::new(1)), failed).map(Result::unwrap).concat().await;
    assert_eq!(Vec::from_iter(series.iter().map(|series| series.labels.get("n"))), [Some("00001")]);
}
