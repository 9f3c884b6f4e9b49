//! Samples that Prometheus has not written into blocks yet, collected from its chunk files and WALs in the order in
//! which Prometheus reads them.
//!
//! Samples are kept encoded. Full chunks stay in their mapped files, so a series takes a few hundred bytes.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::Path;
use std::sync::Arc;

use block::{BlockMeta, LocalDirectory, Origin, SymbolsBuilder, WriteError, Writer, WriterLimits};
use chunkenc::XorEncoder;
use hashbrown::HashMap;
use model::{Exemplar, Labels, Metadata, SampleValue, TimeRange, TimestampMs};
use storage::values::EncodedChunk;
use storage::{Chunk, ChunkEncoding};
use ulid::Ulid;

use crate::chunk_files::HeadChunk;
use crate::record::{self, RecordEntry};

/// The time range of a block.
pub(crate) const BLOCK_MS: i64 = 2 * 3600 * 1000;
/// Maximum number of samples per chunk, as in Prometheus.
const CHUNK_SAMPLES_MAX: u16 = 120;
/// Maximum number of exemplars: as many as Narthex and Prometheus keep by default.
const EXEMPLARS_MAX: usize = 100_000;

/// The samples by series.
#[derive(Default)]
pub(crate) struct Unwritten {
    /// In-order samples before this time are in blocks.
    since: Option<TimestampMs>,
    series: Vec<Series>,
    /// Positions in `series`.
    by_labels: HashMap<Labels, usize>,
    by_id: HashMap<u64, usize>,
    /// Chunks of series that no WAL record has defined yet.
    undefined: HashMap<u64, Vec<HeadChunk>>,
    /// The newest exemplars with their series, in WAL order.
    pub(crate) exemplars: VecDeque<(Labels, Exemplar)>,
    /// Metric metadata by metric name.
    pub(crate) metadata: BTreeMap<String, Metadata>,
    pub(crate) lost: LostCounts,
}

/// Counts what could not be read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LostCounts {
    /// Samples whose series is not defined: its definition was in a corrupt part of the WAL.
    pub(crate) unknown_series_samples: u64,
    pub(crate) chunks: u64,
}

struct Series {
    labels: Labels,
    chunks: Vec<Chunk>,
    /// The chunk to which in-order floats are appended.
    floats: XorEncoder,
    /// Histograms and late samples, until there are enough for a chunk.
    others: Vec<(i64, SampleValue)>,
    /// The newest in-order sample. As in Prometheus, older samples in the in-order WAL are ignored: if they were
    /// accepted, the out-of-order WAL (`wbl/`) has them.
    newest: Option<i64>,
    /// Deleted intervals, with both ends.
    deleted: Vec<(i64, i64)>,
}

impl Unwritten {
    /// Leaves out in-order samples before `since`, which are in blocks.
    pub(crate) fn after(since: Option<TimestampMs>) -> Unwritten {
        Unwritten { since, ..Unwritten::default() }
    }

    /// Adds a chunk of the head. Must be called for all chunks before any record is added.
    pub(crate) fn add_chunk(&mut self, chunk: HeadChunk) {
        if chunk.is_late || !self.is_in_blocks(chunk.chunk.maxt.0) {
            self.undefined.entry(chunk.series).or_default().push(chunk);
        }
    }

    /// Adds a record of the in-order WAL (`wal/`). Returns false if it is malformed.
    pub(crate) fn add_record(&mut self, record: &[u8]) -> bool {
        record::decode(record, &mut |entry| match entry {
            RecordEntry::Series { id, labels } => self.define(id, labels),
            RecordEntry::Sample { at, .. } if self.is_in_blocks(at) => {}
            RecordEntry::Sample { id, at, value } => {
                if let Some(series) = self.find(id) {
                    series.append(at, value);
                }
            }
            // Prometheus has written a block with all samples of this series so far.
            RecordEntry::Deleted { id, first: i64::MIN, last: i64::MAX } => {
                if let Some(series) = self.by_id.get(&id).copied() {
                    self.series[series] = Series::new(self.series[series].labels.clone());
                }
            }
            RecordEntry::Deleted { id, first, last } => {
                if let Some(series) = self.by_id.get(&id).copied() {
                    self.series[series].deleted.push((first, last));
                }
            }
            RecordEntry::Exemplar { id, exemplar } => {
                if let Some(series) = self.by_id.get(&id) {
                    if self.exemplars.len() == EXEMPLARS_MAX {
                        self.exemplars.pop_front();
                    }
                    self.exemplars.push_back((self.series[*series].labels.clone(), exemplar));
                }
            }
            RecordEntry::Metadata { id, metadata } => {
                if let Some(name) = self.by_id.get(&id).and_then(|series| self.series[*series].labels.metric_name()) {
                    self.metadata.insert(name.to_owned(), metadata);
                }
            }
        })
    }

    /// Adds a record of the out-of-order WAL (`wbl/`). Returns false if it is malformed.
    pub(crate) fn add_late_record(&mut self, record: &[u8]) -> bool {
        record::decode(record, &mut |entry| {
            if let RecordEntry::Sample { id, at, value } = entry
                && let Some(series) = self.find(id)
            {
                series.add(at, value);
            }
        })
    }

    fn is_in_blocks(&self, at: i64) -> bool {
        self.since.is_some_and(|since| at < since.0)
    }

    fn define(&mut self, id: u64, labels: Labels) {
        let series = *self.by_labels.entry(labels).or_insert_with_key(|labels| {
            self.series.push(Series::new(labels.clone()));
            self.series.len() - 1
        });
        self.by_id.insert(id, series);
        let series = &mut self.series[series];
        for HeadChunk { is_late, chunk, .. } in self.undefined.remove(&id).unwrap_or_default() {
            if !is_late {
                series.newest = series.newest.max(Some(chunk.maxt.0));
            }
            series.chunks.push(chunk);
        }
    }

    fn find(&mut self, id: u64) -> Option<&mut Series> {
        let found = self.by_id.get(&id);
        self.lost.unknown_series_samples += u64::from(found.is_none());
        found.map(|series| &mut self.series[*series])
    }

    /// Sorts everything, and applies deletions. Must be called when everything is added.
    pub(crate) fn finish(&mut self) {
        // Prometheus keeps files with chunks of late samples for a while after it has written these into blocks.
        let in_order = self.undefined.drain().flat_map(|(_, chunks)| chunks).filter(|chunk| !chunk.is_late);
        self.lost.chunks += in_order.count() as u64;
        (self.by_labels, self.by_id) = Default::default();
        self.lost.chunks += self.series.iter_mut().map(Series::finish).sum::<u64>();
        self.series.retain(|series| !series.chunks.is_empty());
        self.series.sort_unstable_by(|a, b| a.labels.cmp(&b.labels));
    }

    /// The ranges that have samples.
    pub(crate) fn ranges(&self) -> Vec<TimeRange> {
        let starts = self.series.iter().flat_map(|series| &series.chunks).map(|chunk| start_of_block(chunk.mint.0));
        let starts: BTreeSet<i64> = starts.collect();
        let range = |start| TimeRange::new(TimestampMs(start), TimestampMs(start.saturating_add(BLOCK_MS)));
        starts.into_iter().map(range).collect()
    }

    /// Writes the block of a range into `folder`. `None` if its samples cannot be read.
    pub(crate) fn write(
        &mut self,
        range: TimeRange,
        folder: &Path,
        name: Ulid,
        origin: Origin,
    ) -> Result<Option<BlockMeta>, WriteError> {
        let mut symbols = SymbolsBuilder::new();
        for series in self.series.iter().filter(|series| !series.chunks_in(range).is_empty()) {
            symbols.add_labels(&series.labels)?;
        }
        let disk = Arc::new(LocalDirectory);
        let mut writer = Writer::create(disk, folder, name, range, symbols.finish(), WriterLimits::default())?;
        for series in &self.series {
            let chunks = series.chunks_in(range);
            if chunks.is_empty() {
                continue;
            }
            match writer.add_series(&series.labels, chunks) {
                Err(WriteError::Chunk { .. }) => self.lost.chunks += chunks.len() as u64,
                added => added?,
            }
        }
        if writer.series_count() == 0 {
            writer.abort()?;
            return Ok(None);
        }
        writer.finish(origin).map(Some)
    }
}

impl Series {
    fn new(labels: Labels) -> Series {
        Series {
            labels,
            chunks: Vec::new(),
            floats: XorEncoder::new(),
            others: Vec::new(),
            newest: None,
            deleted: Vec::new(),
        }
    }

    /// Appends a sample in order.
    fn append(&mut self, at: i64, value: SampleValue) {
        if self.newest.is_some_and(|newest| at <= newest) {
            return;
        }
        self.newest = Some(at);
        let SampleValue::Float(value) = value else { return self.add(at, value) };
        let is_in_next_block = |last: i64| start_of_block(last) != start_of_block(at);
        let is_full = self.floats.sample_count() >= CHUNK_SAMPLES_MAX;
        if is_full || self.floats.last().is_some_and(|(last, _)| is_in_next_block(last)) {
            self.close_floats();
        }
        self.floats.append(at, value);
    }

    /// Adds a sample in any order.
    fn add(&mut self, at: i64, value: SampleValue) {
        self.others.push((at, value));
        if self.others.len() >= usize::from(CHUNK_SAMPLES_MAX) {
            let samples = std::mem::take(&mut self.others);
            self.chunks.extend(encode(samples));
        }
    }

    fn close_floats(&mut self) {
        if let (Some(mint), Some((maxt, _))) = (self.floats.first_timestamp(), self.floats.last()) {
            let data = std::mem::take(&mut self.floats).into_bytes().into();
            let mint = TimestampMs(mint);
            let maxt = TimestampMs(maxt);
            self.chunks.push(Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data });
        }
    }

    /// Makes chunks that ascend, do not overlap, and are each within the range of a block. Returns the number of
    /// unreadable chunks.
    fn finish(&mut self) -> u64 {
        self.close_floats();
        self.chunks.extend(encode(std::mem::take(&mut self.others)));
        self.chunks.sort_by_key(|chunk| chunk.mint);
        let is_in_one_block = |chunk: &Chunk| start_of_block(chunk.mint.0) == start_of_block(chunk.maxt.0);
        let is_ascending = self.chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint);
        if self.deleted.is_empty() && is_ascending && self.chunks.iter().all(is_in_one_block) {
            return 0;
        }
        let is_kept = |at: i64| !self.deleted.iter().any(|(first, last)| (*first..=*last).contains(&at));
        let mut samples = Vec::new();
        let mut unreadable = 0;
        for chunk in std::mem::take(&mut self.chunks) {
            match storage::values::decode(chunk.encoding, &chunk.data) {
                Ok(decoded) => samples.extend(decoded.into_iter().filter(|(at, _)| is_kept(*at))),
                Err(_) => unreadable += 1,
            }
        }
        self.chunks = encode(samples).collect();
        unreadable
    }

    fn chunks_in(&self, range: TimeRange) -> &[Chunk] {
        let first = self.chunks.partition_point(|chunk| chunk.mint < range.mint);
        let end = self.chunks.partition_point(|chunk| chunk.mint < range.maxt);
        &self.chunks[first..end]
    }
}

fn start_of_block(at: i64) -> i64 {
    // Near the minimum, the result would not fit.
    at.max(i64::MIN + BLOCK_MS).div_euclid(BLOCK_MS) * BLOCK_MS
}

/// Sorts samples, and encodes them into chunks that do not overlap.
fn encode(samples: Vec<(i64, SampleValue)>) -> impl Iterator<Item = Chunk> {
    storage::values::encode(samples).into_iter().map(|EncodedChunk { encoding, mint, maxt, data }| Chunk {
        encoding,
        mint: TimestampMs(mint),
        maxt: TimestampMs(maxt),
        data: data.into(),
    })
}
