//! Reads chunks from their files, and removes deleted samples.

use std::sync::Arc;

use bytes::{Buf, Bytes};
use chunkenc::{CounterReset, DecodeError, FloatHistogramBuilder, HistogramSamples, XorEncoder, decode_xor};
use model::{Labels, TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding, StepWindows};

use super::sparse::SparseRows;
use super::windows::Windows;
use super::{Block, ChunkMeta, SeriesRef};
use crate::cursor::{Cursor, split_crc};
use crate::source::OpenFile;
use crate::tombstones::Interval;
use crate::{
    BlockCorruption, BlockFile, BlockMeta, CRC_BYTES, Format, ReadError, SEGMENT_HEADER_BYTES, SEGMENT_MAGIC,
    SEGMENT_VERSION,
};

/// Assumed size of a chunk if `meta.json` has no file sizes.
const UNKNOWN_CHUNK_BYTES: u32 = 512;
/// If two chunks of a series are further apart than this, other chunks are probably between them.
const CHUNK_DISTANCE_MAX: u64 = 1 << 20;
/// Estimated size of a row's timestamps, which the index does not record.
const ROW_TIMES_BYTES: usize = 2 << 10;
/// Memory for the metadata of a chunk while it is read: its position, its copy, and the chunk in its series.
pub(super) const CHUNK_OVERHEAD_BYTES: usize = size_of::<WantedChunk>() + 2 * size_of::<Chunk>() + 16;
/// Memory for a series with typical labels, without its chunks.
pub(super) const SERIES_OVERHEAD_BYTES: usize = 256;

/// A chunk to read.
#[derive(Clone, Copy, Debug)]
pub(super) struct WantedChunk {
    pub(super) meta: ChunkMeta,
    /// Identifies the chunk for the caller.
    pub(super) tag: usize,
    /// Size of the chunk in its file, estimated from the index.
    pub(super) bytes: u32,
}

pub(super) fn usual_bytes(meta: &BlockMeta) -> u32 {
    let files = meta.thanos.iter().flat_map(|thanos| &thanos.files).filter(|file| file.rel_path.starts_with("chunks/"));
    let bytes = files.map(|file| file.size_bytes).fold(0, u64::saturating_add);
    let average = bytes.checked_div(meta.stats.num_chunks).filter(|bytes| (1..=CHUNK_DISTANCE_MAX).contains(bytes));
    average.map_or(UNKNOWN_CHUNK_BYTES, |bytes| bytes as u32)
}

pub(super) fn position(reference: u64) -> (u32, u64) {
    ((reference >> 32) as u32, reference & 0xffff_ffff)
}

impl Block {
    /// Labels and chunks of one series, sorted by time, without deleted samples.
    pub fn read_series(&self, series: SeriesRef) -> Result<(Labels, Vec<Chunk>), ReadError> {
        self.read_some_chunks(series, |_| true)
    }

    /// Like [`Block::read_series`], with only the chunks that overlap `range`.
    pub fn read_series_in(&self, series: SeriesRef, range: TimeRange) -> Result<(Labels, Vec<Chunk>), ReadError> {
        self.read_some_chunks(series, |meta| meta.overlaps(&range))
    }

    fn read_some_chunks(
        &self,
        series: SeriesRef,
        is_wanted: impl Fn(&ChunkMeta) -> bool,
    ) -> Result<(Labels, Vec<Chunk>), ReadError> {
        let (labels, metas) = self.series(series)?;
        let mut wanted: Vec<WantedChunk> = self.plan_chunks(&metas, 0, is_wanted).collect();
        let mut chunks = Vec::with_capacity(wanted.len());
        self.visit_chunks(&mut wanted, None, &mut |WantedChunk { meta, .. }, encoding, data| {
            let chunk = Chunk { encoding, mint: meta.mint, maxt: meta.maxt, data };
            self.without_deleted(chunk, meta.reference, self.tombstones.get(series), &mut |left| chunks.push(left))
        })?;
        chunks.sort_by_key(|chunk| chunk.mint);
        Ok((labels, chunks))
    }

    /// Selects the wanted chunks of a series and estimates their sizes. Writers store a series' chunks contiguously, so
    /// each ends where the next begins.
    pub(super) fn plan_chunks(
        &self,
        all: &[ChunkMeta],
        tag: usize,
        is_wanted: impl Fn(&ChunkMeta) -> bool,
    ) -> impl Iterator<Item = WantedChunk> {
        let distance = move |at: usize| {
            let bytes = all.get(at + 1)?.reference.checked_sub(all[at].reference)?;
            (bytes <= CHUNK_DISTANCE_MAX).then_some(bytes as u32)
        };
        all.iter().enumerate().filter(move |(_, meta)| is_wanted(meta)).map(move |(at, meta)| {
            let bytes = distance(at).or_else(|| distance(at.checked_sub(1)?)).unwrap_or(self.usual_chunk_bytes);
            WantedChunk { meta: *meta, tag, bytes }
        })
    }

    /// Whether the data of chunks takes memory of the process.
    pub(super) fn copies_chunks(&self) -> bool {
        !self.index.is_mapped() || self.meta.format().is_parquet()
    }

    /// The memory for the data of these chunks. The values of a row are copied twice.
    pub(super) fn data_bytes(&self, chunks: &[WantedChunk]) -> usize {
        let stored = || chunks.iter().map(|chunk| chunk.bytes as usize).sum::<usize>();
        match self.meta.format() {
            Format::Parquet | Format::CompactParquet => 2 * stored() + chunks.len() * ROW_TIMES_BYTES,
            Format::Prometheus if self.copies_chunks() => stored(),
            Format::Prometheus => 0,
        }
    }

    /// Calls `visit` with the data of each chunk, in the order of their positions, so that adjacent chunks are read
    /// together. The data shares memory with everything that was read together. Samples outside of `windows` may be
    /// removed from a row: `visit` then gets the time range of the remaining samples.
    pub(super) fn visit_chunks(
        &self,
        mut wanted: &mut [WantedChunk],
        windows: Option<StepWindows>,
        visit: &mut dyn FnMut(WantedChunk, ChunkEncoding, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        if self.meta.format().is_parquet() {
            wanted.sort_unstable_by_key(|w| w.meta.reference);
            let is_chunk =
                |w: &WantedChunk| matches!(Format::Parquet.file(position(w.meta.reference).0), BlockFile::Segment(_));
            let (chunks, rows) = wanted.split_at_mut(wanted.partition_point(is_chunk));
            self.visit_rows(rows, windows.and_then(SparseRows::new), visit)?;
            wanted = chunks;
        }
        self.visit_encoded(wanted, |one, encoding, data| {
            let Some(known) = ChunkEncoding::from_number(encoding) else {
                let (number, offset) = position(one.meta.reference);
                return Err(ReadError::UnknownEncoding { file: self.segment(number)?.name, offset, encoding });
            };
            visit(one, known, data)
        })
    }

    /// Like [`Block::visit_chunks`], but passes the encoding as a number and accepts any encoding.
    pub(super) fn visit_encoded(
        &self,
        wanted: &mut [WantedChunk],
        mut visit: impl FnMut(WantedChunk, u8, Bytes) -> Result<(), ReadError>,
    ) -> Result<(), ReadError> {
        wanted.sort_unstable_by_key(|w| w.meta.reference);
        let offset_of = |chunk: &WantedChunk| position(chunk.meta.reference).1;
        let number_of = |chunk: &WantedChunk| position(chunk.meta.reference).0;
        for of_file in wanted.chunk_by(|a, b| number_of(a) == number_of(b)) {
            let file = &*self.segment(number_of(&of_file[0]))?;
            let last = offset_of(&of_file[of_file.len() - 1]);
            if offset_of(&of_file[0]) < SEGMENT_HEADER_BYTES || last >= file.len {
                return Err(file.corrupt(last, BlockCorruption::Truncated));
            }
            let windows = Windows { file, sizes: &self.sizes, memory: &self.memory, end: file.len };
            let extent = |chunk: &WantedChunk| {
                offset_of(chunk)..offset_of(chunk) + u64::from(chunk.bytes) + self.sizes.last_chunk_bytes
            };
            windows.visit(of_file, extent, |together, start, window| {
                // Gives this call a reference count of its own, which threads that evaluate other chunks of the same
                // mapped file do not share.
                let window = if file.is_mapped() { Bytes::from_owner(window) } else { window };
                for one in together {
                    let offset = offset_of(one);
                    let at = usize::try_from(offset - start).expect("within a window");
                    let mut bytes = chunk_bytes(file, offset, &window, at)?;
                    let (body, crc) = split_crc(&bytes).expect("longer than a checksum");
                    file.check(offset, crc, crc32c::crc32c(body))?;
                    let encoding = body[0];
                    bytes.truncate(body.len());
                    bytes.advance(1);
                    visit(*one, encoding, bytes)?;
                }
                Ok(())
            })?;
        }
        Ok(())
    }

    /// Opens a file of chunks and checks its header, or opens a file of pages.
    pub(super) fn segment(&self, number: u32) -> Result<Arc<OpenFile>, ReadError> {
        let mut segments = self.segments.lock().expect("no code under this lock panics");
        if let Some(open) = segments.get(&number) {
            return Ok(open.clone());
        }
        let name = self.meta.format().file(number);
        let file = OpenFile::open_of(&self.meta, &*self.source, name, self.checksums)?;
        let opened = Arc::new(if matches!(name, BlockFile::Segment(_)) { check_header(file)? } else { file });
        segments.insert(number, opened.clone());
        Ok(opened)
    }

    /// Calls `add` with the rest of the chunk after removing the samples in `deleted`, which must be sorted. If nothing
    /// is left, it is not called. Histograms may need several chunks.
    pub(super) fn without_deleted(
        &self,
        chunk: Chunk,
        reference: u64,
        deleted: &[Interval],
        add: &mut dyn FnMut(Chunk),
    ) -> Result<(), ReadError> {
        let touched = |i: &&Interval| i.mint <= chunk.maxt.0 && chunk.mint.0 <= i.maxt;
        let deleted: Vec<Interval> = deleted.iter().filter(touched).copied().collect();
        if deleted.is_empty() {
            add(chunk);
            return Ok(());
        }
        let (number, offset) = position(reference);
        let file = &*self.segment(number)?;
        if deleted.iter().any(|i| i.contains(chunk.mint.0) && i.contains(chunk.maxt.0)) {
            return Ok(());
        }
        let is_deleted = |t: i64| deleted.iter().any(|i| i.contains(t));
        let left = match chunk.encoding {
            ChunkEncoding::Xor => floats_left(&chunk, is_deleted).map(Vec::from_iter),
            ChunkEncoding::Xor2 => floats_with_starts_left(&chunk, is_deleted).map(Vec::from_iter),
            ChunkEncoding::Packed => storage::chunks::decode(&chunk).map(|mut samples| {
                samples.retain(|(t, _)| !is_deleted(*t));
                storage::chunks::encode(samples)
            }),
            ChunkEncoding::Histogram
            | ChunkEncoding::FloatHistogram
            | ChunkEncoding::HistogramSt
            | ChunkEncoding::FloatHistogramSt => histograms_left(&chunk, is_deleted),
            ChunkEncoding::Skeleton => Err(DecodeError::NotAllSamples),
        };
        left.map_err(|error| file.corrupt(offset, BlockCorruption::Chunk(error)))?.into_iter().for_each(add);
        Ok(())
    }
}

/// An XOR chunk without the deleted samples; `None` if none is left.
fn floats_left(chunk: &Chunk, is_deleted: impl Fn(i64) -> bool) -> Result<Option<Chunk>, DecodeError> {
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    decode_xor(&chunk.data, &mut timestamps, &mut values)?;
    let mut kept = XorEncoder::new();
    for (t, v) in timestamps.into_iter().zip(values).filter(|(t, _)| !is_deleted(*t)) {
        kept.append(t, v);
    }
    let ends = kept.first_timestamp().zip(kept.last());
    Ok(ends.map(|(mint, (maxt, _))| Chunk {
        encoding: ChunkEncoding::Xor,
        mint: TimestampMs(mint),
        maxt: TimestampMs(maxt),
        data: kept.into_bytes().into(),
    }))
}

/// A chunk of histograms without the deleted samples. Integer histograms become float histograms, which queries use
/// anyway.
fn histograms_left(chunk: &Chunk, is_deleted: impl Fn(i64) -> bool) -> Result<Vec<Chunk>, DecodeError> {
    let is_float = matches!(chunk.encoding, ChunkEncoding::FloatHistogram | ChunkEncoding::FloatHistogramSt);
    let has_starts = matches!(chunk.encoding, ChunkEncoding::HistogramSt | ChunkEncoding::FloatHistogramSt);
    let (mut samples, encoding, begin): (_, _, fn(CounterReset) -> FloatHistogramBuilder) = if has_starts {
        let samples = HistogramSamples::with_starts(is_float, &chunk.data);
        (samples, ChunkEncoding::FloatHistogramSt, FloatHistogramBuilder::with_starts)
    } else {
        (HistogramSamples::new(is_float, &chunk.data), ChunkEncoding::FloatHistogram, FloatHistogramBuilder::new)
    };
    // Chunks with the timestamp of their first sample.
    let mut kept: Vec<(i64, FloatHistogramBuilder)> = Vec::new();
    while let Some(sample) = samples.next() {
        let (t, histogram) = sample?;
        if is_deleted(t) {
            continue;
        }
        let start = samples.start_ms();
        let pushed = kept.last_mut().map(|(_, last)| last.push_with_start(start, t, &histogram));
        let reset = match pushed {
            Some(Ok(())) => continue,
            Some(Err(needs)) => needs.counter_reset,
            None => CounterReset::Unknown,
        };
        let mut next = begin(reset);
        next.push_with_start(start, t, &histogram).expect("an empty chunk takes any");
        kept.push((t, next));
    }
    let chunk = |(mint, builder): (i64, FloatHistogramBuilder)| {
        let maxt = TimestampMs(builder.last_timestamp().unwrap_or(mint));
        Chunk { encoding, mint: TimestampMs(mint), maxt, data: builder.finish().into() }
    };
    Ok(kept.into_iter().map(chunk).collect())
}

/// An XOR2 chunk without the deleted samples; `None` if none is left.
fn floats_with_starts_left(chunk: &Chunk, is_deleted: impl Fn(i64) -> bool) -> Result<Option<Chunk>, DecodeError> {
    let mut decoder = chunkenc::Xor2Decoder::new(&chunk.data)?;
    let mut kept = chunkenc::Xor2Encoder::new();
    let mut mint = None;
    while let Some((start, t, v)) = decoder.next()? {
        if !is_deleted(t) {
            mint.get_or_insert(t);
            kept.append(start, t, v);
        }
    }
    Ok(mint.zip(kept.last()).map(|(mint, (_, maxt, _))| Chunk {
        encoding: ChunkEncoding::Xor2,
        mint: TimestampMs(mint),
        maxt: TimestampMs(maxt),
        data: kept.into_bytes().into(),
    }))
}

fn check_header(file: OpenFile) -> Result<OpenFile, ReadError> {
    let header = file.read(0, SEGMENT_HEADER_BYTES)?;
    let magic = Cursor::new(&header).be32().expect("as long as the header");
    if magic != SEGMENT_MAGIC {
        return Err(file.corrupt(0, BlockCorruption::Magic(magic)));
    }
    if header[4] != SEGMENT_VERSION {
        return Err(ReadError::UnknownVersion { file: file.name, version: u32::from(header[4]) });
    }
    Ok(file)
}

/// Reads encoding, data and checksum of the chunk at `offset`, which is at index `at` of the window.
fn chunk_bytes(file: &OpenFile, offset: u64, window: &Bytes, at: usize) -> Result<Bytes, ReadError> {
    let truncated = || file.corrupt(offset, BlockCorruption::Truncated);
    let mut cursor = Cursor::new(&window[at..]);
    let len = cursor.uvarint().ok_or_else(truncated)?;
    let start = window.len() - cursor.rest.len();
    let len = len.checked_add(1 + CRC_BYTES).ok_or_else(truncated)?;
    match usize::try_from(len).ok().and_then(|len| cursor.take(len)) {
        Some(bytes) => Ok(window.slice(start..start + bytes.len())),
        None => file.read(offset + (start - at) as u64, len),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use chunkenc::HistogramBuilder;
    use model::{FloatHistogram, Histogram};

    /// Timestamps, start timestamps and counts.
    fn samples(chunks: &[Chunk]) -> Vec<(i64, i64, f64)> {
        let mut out = Vec::new();
        for chunk in chunks {
            let mut samples = match chunk.encoding {
                ChunkEncoding::FloatHistogramSt => HistogramSamples::with_starts(true, &chunk.data),
                _ => HistogramSamples::new(true, &chunk.data),
            };
            while let Some(sample) = samples.next() {
                let (t, FloatHistogram { count, .. }) = sample.unwrap();
                assert!((chunk.mint.0..=chunk.maxt.0).contains(&t));
                out.push((t, samples.start_ms(), count));
            }
        }
        out
    }

    #[test]
    fn a_part_of_a_chunk_of_histograms_can_be_deleted() {
        for (has_starts, encoding) in [(false, ChunkEncoding::Histogram), (true, ChunkEncoding::HistogramSt)] {
            let reset = CounterReset::Unknown;
            let mut builder =
                if has_starts { HistogramBuilder::with_starts(reset) } else { HistogramBuilder::new(reset) };
            for t in 1..=5 {
                let histogram = Histogram { count: t as u64, zero_count: t as u64, ..Histogram::default() };
                builder.push_with_start(if has_starts { t - 1 } else { 0 }, t, &histogram).unwrap();
            }
            let mint = TimestampMs(1);
            let maxt = TimestampMs(5);
            let chunk = Chunk { encoding, mint, maxt, data: builder.finish().into() };
            let left = histograms_left(&chunk, |t| t == 1 || t == 3).unwrap();
            let start = |t: i64| if has_starts { t - 1 } else { 0 };
            assert_eq!(samples(&left), [2, 4, 5].map(|t| (t, start(t), t as f64)));
            assert!(histograms_left(&chunk, |_| true).unwrap().is_empty());
        }
    }
}
