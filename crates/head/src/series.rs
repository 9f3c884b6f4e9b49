//! A series in memory: the open chunk, references to sealed ones, and late samples.

use chunkenc::{CounterReset, XorEncoder, XorState};
use model::{SampleValue, join_values};
use storage::ChunkEncoding;

use crate::Error;
use crate::cuts::HiddenBatches;
use storage::values::{self, ChunkCut, OpenHistograms};
pub(crate) use storage::values::{CHUNK_ALIGN_MS, CHUNK_SAMPLES_MAX};

use crate::chunk_files::{ChunkFiles, SealedChunk};
use crate::marks::SeriesMarks;
use crate::open_chunks::{Appender, OPEN_CHUNK_BYTES_MAX, OpenChunks};
use crate::postings::SeriesRef;

/// A float takes at most 160 bits: the count, a varint and a value, if it is the first.
pub(crate) const SAMPLE_BYTES_MAX: usize = 20;
const _: () = assert!(CHUNK_SAMPLES_MAX as usize * SAMPLE_BYTES_MAX <= OPEN_CHUNK_BYTES_MAX);
/// Maximum number of late samples that are kept unsorted. Then they are encoded.
const LATE_SAMPLES_MAX: usize = 64;

/// The samples of a series. Its partition has its labels, and the bytes of its open chunk of floats.
#[derive(Default)]
pub(crate) struct MemSeries {
    pub(crate) open: XorState,
    /// Sealed chunks, ordered by time.
    pub(crate) sealed: Box<[SealedChunk]>,
    /// Number of sealed chunks removed from the front. `dropped + sealed.len()` never decreases.
    pub(crate) dropped: u32,
    pub(crate) marks: SeriesMarks,
    pub(crate) rare: Option<Box<Rare>>,
}

// There are millions of series, so fields that few of them need are behind the pointer.
const _: () = assert!(size_of::<MemSeries>() <= 64);

/// Data that few series have: histograms, samples older than the newest one, and further values for an existing
/// timestamp.
#[derive(Default)]
pub(crate) struct Rare {
    /// The open chunk of histograms. If it exists, that of floats is empty.
    pub(crate) open: Option<OpenHistograms>,
    /// Encoded late samples. They may overlap any other chunk.
    pub(crate) chunks: Vec<SealedChunk>,
    /// Late floats in the order of arrival. Late histograms are encoded at once, because they are few and large.
    pub(crate) samples: Vec<(i64, f64)>,
}

/// The part of a series that a reader may see: its state at one moment, although more is appended later.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Visible {
    /// Number of sealed chunks since the series was created.
    pub(crate) sealed: u32,
    /// Number of samples in the open chunk.
    pub(crate) open_samples: u16,
    /// Number of encoded late chunks, and of late samples that are not encoded.
    pub(crate) late_chunks: u32,
    pub(crate) late_samples: u16,
}

impl MemSeries {
    /// Appends a sample in any order. A repeat of the newest sample has no effect.
    #[inline]
    pub(crate) fn append(&mut self, t: i64, v: f64, chunk: &mut Appender<'_>, files: &ChunkFiles) -> Result<(), Error> {
        match self.newest() {
            Some((last, value)) if t <= last => {
                if t == last && value.is_some_and(|value| v.to_bits() == value.to_bits()) {
                    return Ok(());
                }
                return self.append_late(t, v, files);
            }
            _ => {}
        }
        if self.open_histograms().is_some() {
            self.seal_histograms(files)?;
        }
        if let Some((last, _)) = self.open.last() {
            let crosses = last.div_euclid(CHUNK_ALIGN_MS) != t.div_euclid(CHUNK_ALIGN_MS);
            if crosses || self.open.sample_count() >= CHUNK_SAMPLES_MAX {
                self.seal(chunk, files)?;
            }
        }
        self.open.append(chunk.tail(), t, v);
        Ok(())
    }

    /// Appends a sample of any kind.
    pub(crate) fn append_value(
        &mut self,
        t: i64,
        value: SampleValue,
        chunk: &mut Appender<'_>,
        files: &ChunkFiles,
    ) -> Result<(), Error> {
        if let SampleValue::Float(v) = value {
            return self.append(t, v, chunk, files);
        }
        if self.newest().is_some_and(|(last, _)| t <= last) {
            if self.open_histograms().is_some_and(|open| open.ends_with(t, &value)) {
                return Ok(());
            }
            let late = self.rare.get_or_insert_default();
            // Readers rely on this order: when there is a new late chunk, the late floats that they know of are
            // encoded.
            late.encode_floats(files)?;
            return late.encode(vec![(t, value)], files);
        }
        self.seal(chunk, files)?;
        let open = self.rare.as_deref_mut().and_then(|rare| rare.open.as_mut());
        let counter_reset = match open.map(|open| open.push(t, &value)) {
            Some(Ok(())) => return Ok(()),
            Some(Err(ChunkCut(counter_reset))) => counter_reset,
            None => CounterReset::Unknown,
        };
        self.seal_histograms(files)?;
        self.rare.get_or_insert_default().open = OpenHistograms::start(t, &value, counter_reset);
        Ok(())
    }

    pub(crate) fn open_histograms(&self) -> Option<&OpenHistograms> {
        self.rare.as_deref().and_then(|rare| rare.open.as_ref())
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.sealed.is_empty() && self.open.sample_count() == 0 && self.rare.is_none()
    }

    pub(crate) fn time_bounds(&self, open_chunk: &[u8]) -> Option<(i64, i64)> {
        let rare = self.rare.as_deref();
        let chunks = self.sealed.iter().chain(rare.into_iter().flat_map(|rare| &rare.chunks));
        let late = rare.into_iter().flat_map(|rare| &rare.samples).map(|(t, _)| (*t, *t));
        let open = self.open.first_timestamp(open_chunk).zip(self.open.last().map(|(t, _)| t));
        let open = open.into_iter().chain(self.open_histograms().map(OpenHistograms::bounds));
        let all = chunks.map(|chunk| (chunk.mint(), chunk.maxt())).chain(late).chain(open);
        all.reduce(|a, b| (a.0.min(b.0), a.1.max(b.1)))
    }

    /// Whether a sample has the time `t` or a later one.
    pub(crate) fn has_samples_from(&self, t: i64) -> bool {
        let is_late = |rare: &Rare| rare.chunks.iter().any(|c| c.maxt() >= t) || rare.samples.iter().any(|s| s.0 >= t);
        self.newest().is_some_and(|(newest, _)| newest >= t) || self.rare.as_deref().is_some_and(is_late)
    }

    /// The newest sample. Its value is unknown if it is in a sealed chunk. A repeat then becomes a late sample and is
    /// merged by readers.
    pub(crate) fn newest(&self) -> Option<(i64, Option<f64>)> {
        let open = self.open.last().map(|(t, v)| (t, Some(v)));
        let histogram = || self.open_histograms().map(|open| (open.bounds().1, None));
        open.or_else(histogram).or_else(|| self.sealed.last().map(|c| (c.maxt(), None)))
    }

    fn seal_histograms(&mut self, files: &ChunkFiles) -> Result<(), Error> {
        let Some(rare) = &mut self.rare else { return Ok(()) };
        if let Some(open) = &rare.open {
            let (mint, maxt) = open.bounds();
            let chunk = files.append(mint, maxt, open.encoding(), open.bytes())?;
            self.sealed = [&self.sealed[..], &[chunk]].concat().into();
            rare.open = None;
        }
        if rare.is_empty() {
            self.rare = None;
        }
        Ok(())
    }

    fn seal(&mut self, chunk: &mut Appender<'_>, files: &ChunkFiles) -> Result<(), Error> {
        let bytes = chunk.whole();
        if let (Some(mint), Some((maxt, _))) = (self.open.first_timestamp(bytes), self.open.last()) {
            self.open.put_count(bytes);
            let sealed = files.append(mint, maxt, ChunkEncoding::Xor, bytes)?;
            self.sealed = [&self.sealed[..], &[sealed]].concat().into();
            self.open = XorState::default();
            chunk.clear();
        }
        Ok(())
    }

    fn append_late(&mut self, t: i64, v: f64, files: &ChunkFiles) -> Result<(), Error> {
        let late = self.rare.get_or_insert_default();
        late.samples.push((t, v));
        if late.samples.len() >= LATE_SAMPLES_MAX {
            late.encode_floats(files)?;
        }
        Ok(())
    }

    /// The part that is visible now.
    pub(crate) fn visible(&self) -> Visible {
        let late = self.rare.as_deref();
        let open_histograms = late.and_then(|rare| rare.open.as_ref()).map_or(0, OpenHistograms::sample_count);
        Visible {
            sealed: self.dropped + u32::try_from(self.sealed.len()).unwrap_or(u32::MAX),
            // At least one of the two counts is zero.
            open_samples: self.open.sample_count() + open_histograms,
            late_chunks: late.map_or(0, |l| u32::try_from(l.chunks.len()).unwrap_or(u32::MAX)),
            late_samples: late.map_or(0, |l| u16::try_from(l.samples.len()).unwrap_or(u16::MAX)),
        }
    }

    /// Like [`MemSeries::visible`], without the newest sample if a hidden batch has brought it.
    pub(crate) fn visible_without(&self, hidden: &HiddenBatches) -> Visible {
        let visible = self.visible();
        if !hidden.has_newest_sample(self.marks) {
            return visible;
        }
        // While a target moves, two scrapers can write one tick. The second value must not show it early.
        let newest = self.newest().map(|(t, _)| t);
        let late = self.rare.iter().flat_map(|rare| rare.samples.iter().rev());
        let repeats = late.take_while(|(t, _)| Some(*t) == newest).count();
        Visible {
            // The newest sample is always in the open chunk.
            open_samples: visible.open_samples.saturating_sub(1),
            late_samples: visible.late_samples.saturating_sub(u16::try_from(repeats).unwrap_or(u16::MAX)),
            ..visible
        }
    }

    /// Drops chunks that end before `t`. `r` is the number of this series. Returns whether anything is left.
    pub(crate) fn drop_before(&mut self, t: i64, r: SeriesRef, open_chunks: &mut OpenChunks) -> bool {
        let old = self.sealed.partition_point(|c| c.maxt() < t);
        if old > 0 {
            self.sealed = self.sealed[old..].into();
            self.dropped = self.dropped.saturating_add(u32::try_from(old).unwrap_or(u32::MAX));
        }
        let mut open_ends_before = self.open.last().is_some_and(|(last, _)| last < t);
        if let Some(rare) = &mut self.rare {
            rare.chunks.retain(|c| c.maxt() >= t);
            rare.samples.retain(|s| s.0 >= t);
            if rare.open.take_if(|open| open.bounds().1 < t).is_some() {
                open_ends_before = true;
            }
            if rare.is_empty() {
                self.rare = None;
            }
        }
        if open_ends_before {
            self.open = XorState::default();
            open_chunks.remove(r);
            // Readers count chunks since the series was created. This one was dropped without being sealed.
            self.dropped = self.dropped.saturating_add(1);
        }
        !self.is_empty()
    }
}

impl Rare {
    pub(crate) fn is_empty(&self) -> bool {
        self.open.is_none() && self.chunks.is_empty() && self.samples.is_empty()
    }

    fn encode(&mut self, samples: Vec<(i64, SampleValue)>, files: &ChunkFiles) -> Result<(), Error> {
        for c in values::encode(samples) {
            self.chunks.push(files.append(c.mint, c.maxt, c.encoding, &c.data)?);
        }
        Ok(())
    }

    fn encode_floats(&mut self, files: &ChunkFiles) -> Result<(), Error> {
        for (mint, maxt, mut encoder) in encode_sorted(&mut self.samples) {
            self.chunks.push(files.append(mint, maxt, ChunkEncoding::Xor, encoder.bytes())?);
        }
        self.samples.clear();
        Ok(())
    }
}

/// Sorts and merges samples, and encodes them into chunks with the usual limits. Returns (mint, maxt, chunk).
pub(crate) fn encode_sorted(samples: &mut Vec<(i64, f64)>) -> Vec<(i64, i64, XorEncoder)> {
    samples.sort_by_key(|s| s.0);
    samples.dedup_by(|b, a| {
        let same = a.0 == b.0;
        if same {
            a.1 = join_values(a.1, b.1);
        }
        same
    });
    let mut chunks = Vec::new();
    for slot in samples.chunk_by(|a, b| a.0.div_euclid(CHUNK_ALIGN_MS) == b.0.div_euclid(CHUNK_ALIGN_MS)) {
        for part in slot.chunks(usize::from(CHUNK_SAMPLES_MAX)) {
            let mut encoder = XorEncoder::new();
            part.iter().for_each(|(t, v)| encoder.append(*t, *v));
            let first = part.first().expect("chunks are not empty");
            let last = part.last().expect("chunks are not empty");
            chunks.push((first.0, last.0, encoder));
        }
    }
    chunks
}
