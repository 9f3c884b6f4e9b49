//! The samples of series in a snapshot: references to sealed chunks, open chunks, and late samples.

use chunkenc::XorState;
use storage::ChunkEncoding;
use storage::values::OpenHistograms;

use super::frames::{Fields, put_bytes, put_count};
use crate::chunk_files::{ChunkFiles, SealedChunk};
use crate::partition::Partition;
use crate::postings::SeriesRef;
use crate::series::{CHUNK_ALIGN_MS, CHUNK_SAMPLES_MAX, MemSeries, Rare, SAMPLE_BYTES_MAX};

/// Reads an open chunk of floats, which may need the buffer.
pub(super) type ReadOpen = for<'a> fn(&'a [u8], &'a mut Vec<u8>) -> Option<(XorState, &'a [u8])>;

pub(super) fn put_samples(out: &mut Vec<u8>, partition: &Partition, r: SeriesRef) {
    let s = partition.get(r);
    out.extend_from_slice(&s.dropped.to_le_bytes());
    put_count(out, s.sealed.len());
    s.sealed.iter().for_each(|c| out.extend_from_slice(&c.to_bytes()));
    put_count(out, s.open.saved_bytes(partition.open_chunk(r)));
    s.open.save(partition.open_chunk(r), out);
    let nothing = Rare::default();
    let late = s.rare.as_deref().unwrap_or(&nothing);
    put_count(out, late.chunks.len());
    late.chunks.iter().for_each(|c| out.extend_from_slice(&c.to_bytes()));
    put_count(out, late.samples.len());
    for (t, v) in &late.samples {
        out.extend_from_slice(&t.to_le_bytes());
        out.extend_from_slice(&v.to_bits().to_le_bytes());
    }
}

/// Returns a series and the bytes of its open chunk of floats.
pub(super) fn read_samples<'a, 'f: 'a>(
    f: &mut Fields<'f>,
    read_open: ReadOpen,
    buffer: &'a mut Vec<u8>,
) -> Option<(MemSeries, &'a [u8])> {
    let dropped = f.u32()?;
    let sealed = read_sealed(f)?.into();
    let (open, open_chunk) = read_open(f.bytes()?, buffer)?;
    let mut s = MemSeries { open, sealed, dropped, ..MemSeries::default() };
    if !can_be_continued(&open, open_chunk) || s.dropped > u32::MAX / 2 {
        return None;
    }
    let chunks = read_sealed(f)?;
    let mut samples = Vec::new();
    for _ in 0..f.u32()? {
        samples.push((f.i64()?, f64::from_bits(f.u64()?)));
    }
    if !(chunks.is_empty() && samples.is_empty()) {
        s.rare = Some(Box::new(Rare { open: None, chunks, samples }));
    }
    Some((s, open_chunk))
}

fn read_sealed(f: &mut Fields<'_>) -> Option<Vec<SealedChunk>> {
    let n = usize::try_from(f.u32()?).ok()?;
    // The frame contains the chunk references, so its length limits the allocation.
    let mut sealed = Vec::with_capacity(n.min(f.0.len() / 16));
    for _ in 0..n {
        sealed.push(SealedChunk::from_bytes(f.array()?));
    }
    Some(sealed)
}

/// Checks what appending and sealing rely on.
fn can_be_continued(open: &XorState, chunk: &[u8]) -> bool {
    let Some((first, (last, _))) = open.first_timestamp(chunk).zip(open.last()) else { return true };
    first <= last
        && first.div_euclid(CHUNK_ALIGN_MS) == last.div_euclid(CHUNK_ALIGN_MS)
        && open.sample_count() <= CHUNK_SAMPLES_MAX
        && chunk.len() <= usize::from(open.sample_count()) * SAMPLE_BYTES_MAX
}

pub(super) fn put_open_histograms(out: &mut Vec<u8>, partition: &Partition, refs: impl Iterator<Item = u32> + Clone) {
    let all = || refs.clone().enumerate().filter_map(|(place, r)| Some((place, partition.get(r).open_histograms()?)));
    let count = all().count();
    let has_earlier = |s: &MemSeries| s.marks.had_histograms() && s.open_histograms().is_none();
    let earlier: Vec<_> = refs.clone().enumerate().filter(|(_, r)| has_earlier(partition.get(*r))).collect();
    if count == 0 && earlier.is_empty() {
        return;
    }
    put_count(out, count);
    for (place, open) in all() {
        put_count(out, place);
        out.push(if open.encoding() == ChunkEncoding::FloatHistogram { 3 } else { 2 });
        put_bytes(out, open.bytes());
    }
    earlier.into_iter().for_each(|(place, _)| put_count(out, place));
}

/// Reads the rest of a frame, whose first series has the number `first`.
pub(super) fn read_open_histograms(f: &mut Fields<'_>, partition: &mut Partition, first: u32) -> Option<()> {
    if f.0.is_empty() {
        return Some(());
    }
    for _ in 0..f.u32()? {
        let place = first.checked_add(f.u32()?)?;
        let [code] = f.array()?;
        let encoding = match code {
            2 => ChunkEncoding::Histogram,
            3 => ChunkEncoding::FloatHistogram,
            _ => return None,
        };
        let open = OpenHistograms::from_bytes(encoding, f.bytes()?)?;
        partition.series_at(place)?.rare.get_or_insert_default().open = Some(open);
        partition.note_histograms(place)?;
    }
    while !f.0.is_empty() {
        partition.note_histograms(first.checked_add(f.u32()?)?)?;
    }
    Some(())
}

/// Keeps new chunk files from taking the number of a lost one that these series refer to.
pub(super) fn reserve_file_numbers(files: &ChunkFiles, series: &[MemSeries]) {
    let chunks = |s: &MemSeries| {
        let late = s.rare.iter().flat_map(|late| &late.chunks).map(|c| c.file()).max();
        s.sealed.iter().map(|c| c.file()).max().max(late)
    };
    if let Some(file) = series.iter().filter_map(chunks).max() {
        files.number_files_after(file);
    }
}
