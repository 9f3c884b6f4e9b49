use std::io;
use std::sync::Mutex;

use model::{Labels, Matcher, SampleValue, TimeRange};
use storage::{SelectRequest, Series, SkeletonUse, WantedSamples};
use ulid::Ulid;

use super::*;
use crate::testing::{ULID, request, select, xor_chunk};
use crate::{
    BlockSource, LocalDirectory, MemoryBlock, Origin, RangeRead, SkeletonWriter, SymbolsBuilder, WriteError, Writer,
    WriterLimits,
};

const HOUR: i64 = 3_600_000;
/// The block has the last four hours of one period, and the first four of the next.
const START: i64 = 44 * HOUR;
const END: i64 = 52 * HOUR;

/// The chunks of series `n`. Series 0 is a gauge, series 1 is sparse, and the others are counters.
fn chunks(n: usize) -> Vec<Chunk> {
    let times = (START..END).step_by(if n == 1 { 600_000 } else { 30_000 });
    let value = |t: i64| if n == 0 { t % 7 } else { t + n as i64 };
    let samples: Vec<(i64, u64)> = times.map(|t| (t, (value(t) as f64).to_bits())).collect();
    samples.chunks(if n == 1 { 12 } else { 120 }).map(xor_chunk).collect()
}

/// A block in memory whose skeletons name the block `owner`.
fn files_of(series: &[Vec<Chunk>], owner: Ulid) -> MemoryBlock {
    files_in(Format::Prometheus, series, owner)
}

fn files_in(format: Format, series: &[Vec<Chunk>], owner: Ulid) -> MemoryBlock {
    let dir = tempfile::tempdir().unwrap();
    let labels = |n: usize| Labels::from_pairs([("n", format!("{n:03}").as_str())]).unwrap();
    let mut symbols = SymbolsBuilder::new();
    (0..series.len()).for_each(|n| symbols.add_labels(&labels(n)).unwrap());
    let range = TimeRange::new(TimestampMs(START), TimestampMs(END));
    let disk: Arc<dyn crate::Directory> = Arc::new(LocalDirectory);
    let limits = WriterLimits::default();
    let writer = Writer::create(disk.clone(), dir.path(), ULID, range, symbols.finish(), limits);
    let mut writer = writer.unwrap().with_format(format);
    let skeletons = storage::SkeletonBuilder::default().build(&series[0]);
    assert!(matches!(writer.add_series(&labels(0), &skeletons), Err(WriteError::Chunk { .. })));
    series.iter().enumerate().for_each(|(n, chunks)| writer.add_series(&labels(n), chunks).unwrap());
    writer.finish(Origin::default()).unwrap();

    let folder = dir.path().join(ULID.to_string());
    let block = Block::open(Arc::new(crate::LocalBlock::new(&folder))).unwrap();
    let mut writer = SkeletonWriter::create(&disk, folder.join("skeletons"), owner, format).unwrap();
    block.postings(&[]).unwrap().into_iter().zip(series).for_each(|(s, chunks)| writer.add_series(s, chunks).unwrap());
    writer.finish().unwrap();
    let names = [BlockFile::Meta, BlockFile::Index, BlockFile::Segment(1), BlockFile::Skeletons];
    MemoryBlock(names.map(|name| (name, std::fs::read(folder.join(name.to_string())).unwrap().into())).into())
}

fn files(count: usize) -> MemoryBlock {
    files_of(&(0..count).map(chunks).collect::<Vec<_>>(), ULID)
}

/// A bucket whose files can be replaced.
struct Remote(Mutex<MemoryBlock>);

struct RemoteFile(Arc<dyn RangeRead>);

impl BlockSource for Remote {
    fn open(&self, file: BlockFile) -> io::Result<Arc<dyn RangeRead>> {
        Ok(Arc::new(RemoteFile(self.0.lock().unwrap().open(file)?)))
    }
}

impl RangeRead for RemoteFile {
    fn len(&self) -> io::Result<u64> {
        self.0.len()
    }

    fn read(&self, offset: u64, len: usize) -> io::Result<Bytes> {
        self.0.read(offset, len)
    }
}

fn hourly(skeletons: SkeletonUse) -> StepWindows {
    StepWindows::new(START, HOUR, 9, HOUR, skeletons).unwrap()
}

fn read(block: &Block, windows: StepWindows) -> Vec<Series> {
    let mut all =
        select(block, &SelectRequest { samples: WantedSamples::Windows(windows), ..request(vec![]) }).unwrap();
    all.sort_by(|a, b| a.labels.cmp(&b.labels));
    all
}

/// For each series, an `s` for each skeleton, a `c` for each chunk of floats and an `h` for each of histograms.
fn kinds(block: &Block, windows: StepWindows) -> Vec<String> {
    let kind = |chunk: &Chunk| match chunk.encoding {
        ChunkEncoding::Skeleton => 's',
        ChunkEncoding::Xor => 'c',
        _ => 'h',
    };
    read(block, windows).iter().map(|series| series.chunks.iter().map(kind).collect()).collect()
}

fn open(files: &MemoryBlock) -> Block {
    Block::open(Arc::new(files.clone())).unwrap()
}

#[test]
fn skeletons_replace_the_chunks_where_the_windows_fit() {
    let block = open(&files(3));
    assert_eq!(kinds(&block, hourly(SkeletonUse::Summary)), ["ss", "cccc", "ss"]);
    assert_eq!(kinds(&block, hourly(SkeletonUse::Falls)), ["cccccccc", "cccc", "ss"]);
    assert_eq!(kinds(&block, hourly(SkeletonUse::Never)), ["cccccccc", "cccc", "cccccccc"]);
    let from_within_a_cell = StepWindows::new(END + 5, 1, 1, 6 * HOUR, SkeletonUse::Summary).unwrap();
    assert_eq!(kinds(&block, from_within_a_cell), ["ccs", "ccc", "ccs"]);
    let all = select(&block, &request(vec![])).unwrap();
    assert!(all.iter().flat_map(|series| &series.chunks).all(|chunk| chunk.encoding == ChunkEncoding::Xor));
}

#[test]
fn each_series_of_several_pages_gets_its_own_skeletons() {
    let all: Vec<_> = (0..600).map(chunks).collect();
    let [plain, compressed] = [Format::Prometheus, Format::CompactParquet].map(|format| files_in(format, &all, ULID));
    assert!(2 * compressed.0[&BlockFile::Skeletons].len() < plain.0[&BlockFile::Skeletons].len());
    let remote = |files: &MemoryBlock| Block::open(Arc::new(Remote(Mutex::new(files.clone())))).unwrap();
    for block in [open(&plain), remote(&plain), open(&compressed), remote(&compressed).with_cache(Arc::default())] {
        for (n, series) in read(&block, hourly(SkeletonUse::Falls)).iter().enumerate().skip(2) {
            assert_eq!(series.chunks, storage::SkeletonBuilder::default().build(&chunks(n)), "{n}");
        }
    }
}

#[test]
fn floats_between_windows_are_skipped_and_histograms_are_not() {
    let sparse = StepWindows::new(START + HOUR / 2, 4 * HOUR, 2, 60_000, SkeletonUse::Never).unwrap();
    assert_eq!(kinds(&open(&files(1)), sparse), ["cc"]);
    let histogram = (START + 3 * HOUR, SampleValue::Histogram(Box::default()));
    let mixed = [chunks(2)[..2].to_vec(), storage::chunks::encode(vec![histogram])].concat();
    assert_eq!(kinds(&open(&files_of(&[chunks(0), mixed], ULID)), sparse), ["cc", "ch"]);
}

#[test]
fn a_series_with_deleted_samples_reads_chunks() {
    let mut block = open(&files(3));
    block.hide(&[Matcher::equal("n", "002")], TimeRange::new(TimestampMs(START), TimestampMs(START + 1))).unwrap();
    assert_eq!(kinds(&block, hourly(SkeletonUse::Summary)), ["ss", "cccc", "cccccccc"]);
}

#[test]
fn a_corrupt_file_or_that_of_another_block_is_not_used() {
    let hourly = hourly(SkeletonUse::Summary);
    assert_eq!(kinds(&open(&files_of(&[chunks(0)], Ulid(7))), hourly), ["cccccccc"]);
    for format in [Format::Prometheus, Format::CompactParquet] {
        let mut files = files_in(format, &[chunks(0)], ULID);
        let whole = files.0[&BlockFile::Skeletons].clone();
        for at in 0..whole.len() {
            let mut flipped = whole.to_vec();
            flipped[at] ^= 1 << (at % 8);
            for corrupt in [flipped.into(), whole.slice(..at)] {
                crate::fuzzing::fuzz_skeletons(&corrupt);
                files.0.insert(BlockFile::Skeletons, corrupt);
                assert_eq!(kinds(&open(&files), hourly), ["cccccccc"], "{at}");
            }
        }
    }
}

#[test]
fn a_remote_block_looks_for_a_missing_file_again_after_an_hour() {
    let complete = files(1);
    let mut without = complete.clone();
    without.0.remove(&BlockFile::Skeletons);
    let remote = Arc::new(Remote(Mutex::new(without)));
    let block = Block::open(remote.clone()).unwrap();
    let start = Instant::now();
    for (minutes, expected) in [(0, "cccccccc"), (59, "cccccccc"), (60, "ss")] {
        block.retry_skeletons(start + Duration::from_secs(60 * minutes));
        assert_eq!(kinds(&block, hourly(SkeletonUse::Summary)), [expected], "{minutes}");
        *remote.0.lock().unwrap() = complete.clone();
    }
}
