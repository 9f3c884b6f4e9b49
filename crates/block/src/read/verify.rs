//! Checks a whole block that comes from outside, with bounded memory.

use std::collections::HashMap;
use std::hash::{BuildHasher, RandomState};
use std::ops::ControlFlow;
use std::sync::Arc;

use chunkenc::{DecodeError, PackedValues};
use model::{DurationMs, Labels, LabelsWriter, TimestampMs};
use storage::ChunkEncoding;
use storage::values::SampleDecoder;

use super::chunks::WantedChunk;
use super::table::{ListRange, PostingsTable, Values};
use super::{Block, ChunkMeta, read_toc};
use crate::cursor::Cursor;
use crate::source::{BlockSource, Checksums, OpenFile};
use crate::{BlockFile, BlockMeta, BlockStats, ReadError};

/// Maximum size of a series in the index: enough for half a million chunks, whose positions are in memory together.
const ENTRY_BYTES_MAX: usize = 4 << 20;
/// Maximum size of the labels of a series. Each query that selects the series copies them.
const LABELS_BYTES_MAX: usize = 1 << 20;
/// A chunk must fit into a message between nodes, and merges decode it whole.
const CHUNK_BYTES_MAX: usize = 3 << 20;
/// Series with samples in the same window were in a head together.
const WINDOW: DurationMs = DurationMs::hours(2);

/// The statistics that [`Block::verify`] collects. Samples under tombstones are included.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Verified {
    pub stats: BlockStats,
    pub last_sample: TimestampMs,
    /// The most series that have samples within the same two hours.
    pub series_at_once: u64,
}

#[derive(Debug, thiserror::Error)]
pub enum VerifyError {
    #[error(transparent)]
    Read(#[from] ReadError),
    #[error("its index needs about {needed_bytes} bytes of memory, and {bytes_max} are allowed")]
    Memory { needed_bytes: u64, bytes_max: u64 },
    #[error("a series has more than {LABELS_BYTES_MAX} bytes of labels, or {ENTRY_BYTES_MAX} in the index")]
    SeriesTooLarge,
    #[error("it has no samples")]
    Empty,
    #[error("series {0} is repeated or out of order")]
    SeriesOrder(Labels),
    #[error("series {labels} has a chunk at {mint} that {defect}")]
    Chunk { labels: Labels, mint: TimestampMs, defect: ChunkDefect },
    #[error("its postings do not match the labels of its series")]
    Postings,
    #[error("the check was stopped")]
    Stopped,
}

#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ChunkDefect {
    #[error("overlaps the one before")]
    Overlaps,
    #[error("lies outside of the block's time range")]
    Outside,
    #[error("has more than {CHUNK_BYTES_MAX} bytes")]
    TooLarge,
    #[error("shares its bytes with other chunks")]
    Shared,
    #[error("has samples out of order, or at other times than the index says")]
    Times,
    #[error("cannot be decoded: {0}")]
    Undecodable(#[from] DecodeError),
}

/// An order-independent hash of label pairs with their series. The sum over the series entries must equal the sum over
/// the postings.
#[derive(Default, PartialEq, Eq)]
struct PairSum {
    count: u64,
    hashes: u64,
}

struct Verifier<'a> {
    block: &'a Block,
    progress: &'a dyn Fn() -> ControlFlow<()>,
    hasher: RandomState,
    pairs: PairSum,
    /// Bytes of the chunk files that are not accounted for yet. This bounds the work for an index that references a
    /// chunk many times.
    chunk_bytes_left: u64,
    stats: BlockStats,
    last_sample: TimestampMs,
    series_by_window: HashMap<i64, u64>,
}

impl Block {
    /// Reads every series, sample and postings list. The files of `source` must be mapped, and `meta` must have their
    /// sizes. `progress` is called often, and decides whether to go on.
    pub fn verify(
        source: Arc<dyn BlockSource>,
        meta: Arc<BlockMeta>,
        memory_bytes_max: u64,
        progress: &dyn Fn() -> ControlFlow<()>,
    ) -> Result<Verified, VerifyError> {
        let mut needed_bytes = 0;
        let mut reserve = |bytes: u64| {
            needed_bytes += bytes;
            let fits = needed_bytes <= memory_bytes_max;
            if fits { Ok(()) } else { Err(VerifyError::Memory { needed_bytes, bytes_max: memory_bytes_max }) }
        };
        // The factors are the most memory that a byte of these sections, or a label name, takes while it is read.
        let index = OpenFile::open(&*source, BlockFile::Index, Checksums::Compared)?.content(meta.format())?;
        let toc = read_toc(&index)?;
        let tombstone_bytes = meta.size_of(BlockFile::Tombstones).unwrap_or(0);
        reserve(3 * (toc.series - toc.symbols) + 2 * (toc.end - toc.table) + 32 * tombstone_bytes)?;
        reserve(200 * PostingsTable::count_names(&index, &toc)?)?;
        let block = Block::open_known(source, meta)?;
        block.index.limit_reads(memory_bytes_max);
        let all = block.table.find(&block.index, "", "")?.ok_or(VerifyError::Empty)?;
        let all_bytes = block.list_bytes(all)?;
        reserve(2 * all_bytes)?;

        let files = block.meta.thanos.iter().flat_map(|thanos| &thanos.files);
        let chunk_files = files.filter(|file| file.rel_path.starts_with("chunks/"));
        let mut verifier = Verifier {
            block: &block,
            progress,
            hasher: RandomState::new(),
            pairs: PairSum::default(),
            chunk_bytes_left: chunk_files.map(|file| file.size_bytes).sum(),
            stats: BlockStats::default(),
            last_sample: TimestampMs::MIN,
            series_by_window: HashMap::new(),
        };
        verifier.check_series(&block.union(vec![all])?)?;
        verifier.check_postings(all_bytes)?;
        let series_at_once = verifier.series_by_window.into_values().max().ok_or(VerifyError::Empty)?;
        let stats = BlockStats { num_tombstones: block.tombstones.count(), ..verifier.stats };
        Ok(Verified { stats, last_sample: verifier.last_sample, series_at_once })
    }

    fn list_bytes(&self, list: ListRange) -> Result<u64, ReadError> {
        Ok(u64::from(Cursor::new(&self.index.read(list.start, 4)?).be32().expect("four bytes")))
    }
}

impl PairSum {
    fn add(&mut self, hasher: &RandomState, pair: u64, series: u32) {
        self.count += 1;
        self.hashes = self.hashes.wrapping_add(hasher.hash_one((pair, series)));
    }
}

impl Verifier<'_> {
    fn check_series(&mut self, all: &[u32]) -> Result<(), VerifyError> {
        let mut writer = LabelsWriter::default();
        let mut chunks = Vec::new();
        let mut last: Option<Labels> = None;
        for series in all {
            let mut fits = false;
            self.block.visit_series(&[*series], &mut |entry| {
                fits = entry.body().len() <= ENTRY_BYTES_MAX && entry.label_bytes()? <= LABELS_BYTES_MAX;
                if fits { entry.labels(None, &mut writer).and_then(|()| entry.chunks(&mut chunks)) } else { Ok(()) }
            })?;
            if !fits {
                return Err(VerifyError::SeriesTooLarge);
            }
            let labels = writer.to_labels();
            if last.is_some_and(|last| labels <= last) {
                return Err(VerifyError::SeriesOrder(labels));
            }
            for pair in labels.iter() {
                self.pairs.add(&self.hasher, self.hasher.hash_one(pair), *series);
            }
            self.go_on()?;
            self.check_chunks(&labels, &chunks)?;
            self.stats.num_series += 1;
            last = Some(labels);
        }
        Ok(())
    }

    fn go_on(&self) -> Result<(), VerifyError> {
        if (self.progress)().is_break() { Err(VerifyError::Stopped) } else { Ok(()) }
    }

    fn check_chunks(&mut self, labels: &Labels, chunks: &[ChunkMeta]) -> Result<(), VerifyError> {
        let block = self.block;
        let mut previous = None;
        for meta in chunks {
            self.go_on()?;
            let mut checked = Ok(());
            block.visit_chunks(
                &mut [WantedChunk { meta: *meta, tag: 0, bytes: 0 }],
                None,
                &mut |_, encoding, data| {
                    checked = self.check_chunk(meta, previous, encoding, &data);
                    Ok(())
                },
            )?;
            checked.map_err(|defect| VerifyError::Chunk { labels: labels.clone(), mint: meta.mint, defect })?;
            previous = Some(meta.maxt);
        }
        Ok(())
    }

    /// `previous` is the last sample of the series so far.
    fn check_chunk(
        &mut self,
        meta: &ChunkMeta,
        previous: Option<TimestampMs>,
        encoding: ChunkEncoding,
        data: &[u8],
    ) -> Result<(), ChunkDefect> {
        let range = self.block.meta.range();
        if previous.is_some_and(|previous| meta.mint <= previous) {
            return Err(ChunkDefect::Overlaps);
        }
        if !range.contains(meta.mint) || !range.contains(meta.maxt) {
            return Err(ChunkDefect::Outside);
        }
        // Rows share their timestamps.
        let own = if encoding == ChunkEncoding::Packed { PackedValues::split(data)?.0.compressed } else { data };
        self.chunk_bytes_left = self.chunk_bytes_left.checked_sub(own.len() as u64).ok_or(ChunkDefect::Shared)?;
        if data.len() > CHUNK_BYTES_MAX {
            return Err(ChunkDefect::TooLarge);
        }
        let times: Vec<i64> =
            SampleDecoder::new(encoding, data)?.map(|sample| sample.map(|(t, _)| t)).collect::<Result<_, _>>()?;
        let has_ends = times.first() == Some(&meta.mint.0) && times.last() == Some(&meta.maxt.0);
        if !has_ends || !times.is_sorted_by(|a, b| a < b) {
            return Err(ChunkDefect::Times);
        }
        let mut counted = previous.map(|previous| previous.0.div_euclid(WINDOW.0));
        for window in times.iter().map(|t| t.div_euclid(WINDOW.0)) {
            if counted.replace(window) != Some(window) {
                *self.series_by_window.entry(window).or_default() += 1;
            }
        }
        let is_float = encoding.has_floats();
        let of_kind = if is_float { &mut self.stats.num_float_samples } else { &mut self.stats.num_histogram_samples };
        *of_kind += times.len() as u64;
        self.stats.num_samples += times.len() as u64;
        self.stats.num_chunks += 1;
        self.last_sample = self.last_sample.max(meta.maxt);
        Ok(())
    }

    /// Checks the postings lists. No list may be longer than the list of all series, whose size is `all_bytes`.
    fn check_postings(&self, all_bytes: u64) -> Result<(), VerifyError> {
        let block = self.block;
        let mut sum = PairSum::default();
        let mut add = |pair: (&str, &str), list: ListRange| -> Result<(), VerifyError> {
            self.go_on()?;
            if block.list_bytes(list)? > all_bytes || sum.count > self.pairs.count {
                return Err(VerifyError::Postings);
            }
            let pair = self.hasher.hash_one(pair);
            for series in block.union(vec![list])? {
                sum.add(&self.hasher, pair, series);
            }
            Ok(())
        };
        for name in block.table.names() {
            let mut added = Ok(());
            block.table.scan(&block.index, name, &Values { prefix: "", wanted: &|_| true }, &mut |value, list| {
                if added.is_ok() {
                    added = add((name, value), list);
                }
            })?;
            added?;
        }
        if sum == self.pairs { Ok(()) } else { Err(VerifyError::Postings) }
    }
}

#[cfg(test)]
mod tests {
    use harness::Random;

    use super::*;
    use crate::testing::*;
    use crate::{MemoryBlock, WriterLimits};

    fn verify(memory: &MemoryBlock, memory_bytes_max: u64) -> Result<Verified, VerifyError> {
        let meta = Arc::new(Block::read_meta(memory).unwrap());
        Block::verify(Arc::new(memory.clone()), meta, memory_bytes_max, &|| ControlFlow::Continue(()))
    }

    fn change(memory: &MemoryBlock, file: BlockFile, change: impl FnOnce(&mut Vec<u8>)) -> MemoryBlock {
        let mut changed = memory.clone();
        let mut bytes = memory.0[&file].to_vec();
        change(&mut bytes);
        changed.0.insert(file, bytes.into());
        changed
    }

    fn series(value: &str, chunks: &[&[i64]]) -> Written {
        let chunks = chunks.iter().map(|times| times.iter().map(|t| (*t, 0)).collect()).collect();
        Written { labels: Labels::from_pairs([("n", value)]).unwrap(), chunks }
    }

    #[test]
    fn a_sound_block_has_the_numbers_of_its_writer() {
        let memory = in_memory(&random_series(&mut Random::new(5), 300), WriterLimits::default());
        let verified = verify(&memory, 1 << 20).unwrap();
        assert_eq!((verified.stats, verified.series_at_once), (Block::read_meta(&memory).unwrap().stats, 300));
        assert!(matches!(verify(&memory, 1 << 10), Err(VerifyError::Memory { .. })));
    }

    #[test]
    fn a_changed_bit_is_found_or_changes_nothing_that_is_read() {
        let written = random_series(&mut Random::new(6), 4);
        let memory = in_memory(&written, WriterLimits::default());
        let all = request(Vec::new());
        for file in [BlockFile::Index, BlockFile::Segment(1)] {
            for at in 0..memory.0[&file].len() {
                let changed = change(&memory, file, |bytes| bytes[at] ^= 1);
                if verify(&changed, 1 << 20).is_ok() {
                    let read = select(&open(&changed).unwrap(), &all).unwrap();
                    assert!(select_result(&read) == naive(&written, &all), "{file} at {at}");
                }
            }
        }
    }

    #[test]
    fn contradictions_behind_valid_checksums_are_found() {
        let memory = in_memory(&[series("a", &[&[1, 5], &[7, 9]]), series("b", &[&[3]])], WriterLimits::default());
        let block = open(&memory).unwrap();
        let error = |memory: &MemoryBlock| verify(memory, 1 << 20).unwrap_err().to_string();
        let with_crc = |bytes: &mut Vec<u8>, start: usize, len: usize| {
            let crc = crc32c::crc32c(&bytes[start..start + len]).to_be_bytes();
            bytes[start + len..start + len + 4].copy_from_slice(&crc);
        };
        // The entry has its length, one pair, the number of chunks, and three numbers for each.
        let entry = block.all_series().unwrap()[0] as usize * 16;
        let with_number = |at: usize, number: u8| {
            change(&memory, BlockFile::Index, |bytes| {
                bytes[entry + at] = number;
                let len = usize::from(bytes[entry]);
                with_crc(bytes, entry + 1, len);
            })
        };
        assert!(error(&with_number(8, 0)).ends_with("overlaps the one before"));
        assert!(error(&with_number(6, 3)).ends_with("at other times than the index says"));

        let list = |value| block.table.find(&block.index, "n", value).unwrap().unwrap().start as usize;
        let other_series = change(&memory, BlockFile::Index, |bytes| {
            bytes.copy_within(list("b")..list("b") + 16, list("a"));
        });
        assert_eq!(error(&other_series), "its postings do not match the labels of its series");

        let shorter = change(&memory, BlockFile::Meta, |bytes| {
            *bytes = serde_json::to_vec(&BlockMeta { max_time: 9, ..block.meta().clone() }).unwrap();
        });
        assert!(error(&shorter).ends_with("lies outside of the block's time range"));
        let unordered = in_memory(&[series("a", &[&[1, 8, 8, 9]])], WriterLimits::default());
        assert!(error(&unordered).contains("has samples out of order"));
        let large = in_memory(&[series(&"a".repeat(2 << 20), &[&[1]])], WriterLimits::default());
        assert!(matches!(verify(&large, 1 << 30), Err(VerifyError::SeriesTooLarge)));
    }
}
