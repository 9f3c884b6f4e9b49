//! The chunks that several blocks have of one series: joined where they overlap, and cut where samples were deleted.

use chunkenc::{DecodeError, XorEncoder, decode_xor};
use model::{TimeRange, TimestampMs};
use storage::{Chunk, ChunkEncoding};

/// Samples of a chunk of floats, as in Prometheus. An ingester ends chunks at each half hour, so that with a sample a minute they have
/// 30. A quarter as many chunks make a smaller index and faster queries.
const CHUNK_SAMPLES_MAX: usize = 120;

/// A chunk, and the number of the block that has it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct SourceChunk {
    pub(crate) block: usize,
    pub(crate) chunk: Chunk,
}

/// A chunk cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Undecodable {
    pub(crate) block: usize,
    pub(crate) mint: TimestampMs,
    pub(crate) source: DecodeError,
}

impl SourceChunk {
    fn undecodable(&self) -> impl FnOnce(DecodeError) -> Undecodable + use<> {
        let block = self.block;
        let mint = self.chunk.mint;
        move |source| Undecodable { block, mint, source }
    }
}

/// Chunks in order of time that do not overlap. Of two samples with the same timestamp, [`model::join`] selects one, as in queries.
/// Chunks that need no change are kept as they are.
pub(crate) fn join_overlapping(mut parts: Vec<SourceChunk>) -> Result<Vec<SourceChunk>, Undecodable> {
    parts.sort_by_key(|part| (part.chunk.mint, part.chunk.maxt));
    parts.dedup_by(|next, kept| next.chunk == kept.chunk);
    if parts.windows(2).all(|pair| pair[0].chunk.maxt < pair[1].chunk.mint) {
        return Ok(parts);
    }
    let mut joined = Vec::with_capacity(parts.len());
    let mut overlapping = Vec::new();
    let mut end = TimestampMs::MIN;
    for part in parts {
        if part.chunk.mint > end {
            joined.extend(encode_again(&mut overlapping)?);
        }
        end = end.max(part.chunk.maxt);
        overlapping.push(part);
    }
    joined.extend(encode_again(&mut overlapping)?);
    Ok(joined)
}

/// Drains `overlapping` and re-encodes its samples. A single chunk stays as it is.
fn encode_again(overlapping: &mut Vec<SourceChunk>) -> Result<Vec<SourceChunk>, Undecodable> {
    let parts = std::mem::take(overlapping);
    let [first, _, ..] = parts.as_slice() else { return Ok(parts) };
    let mut samples = Vec::new();
    for part in &parts {
        let read = storage::values::decode(part.chunk.encoding, &part.chunk.data).map_err(part.undecodable())?;
        samples.extend(read);
    }
    let block = first.block;
    Ok(storage::values::encode(samples)
        .into_iter()
        .map(|encoded| SourceChunk { block, chunk: chunk(encoded) })
        .collect())
}

fn chunk(encoded: storage::values::EncodedChunk) -> Chunk {
    Chunk {
        encoding: encoded.encoding,
        mint: TimestampMs(encoded.mint),
        maxt: TimestampMs(encoded.maxt),
        data: encoded.data.into(),
    }
}

/// Joins neighbours that have few floats. `parts` do not overlap.
pub(crate) fn join_small(parts: Vec<SourceChunk>) -> Result<Vec<SourceChunk>, Undecodable> {
    let mut joined = Vec::with_capacity(parts.len());
    let mut run = Vec::new();
    let mut samples = 0;
    for part in parts {
        let count = usize::from(part.chunk.sample_count());
        let is_float = part.chunk.encoding == ChunkEncoding::Xor;
        if !is_float || samples + count > CHUNK_SAMPLES_MAX {
            joined.extend(encode_run(&mut run)?);
            samples = 0;
        }
        if is_float {
            samples += count;
            run.push(part);
        } else {
            joined.push(part);
        }
    }
    joined.extend(encode_run(&mut run)?);
    Ok(joined)
}

/// Drains `run`, which has chunks of floats, and encodes it as one chunk.
fn encode_run(run: &mut Vec<SourceChunk>) -> Result<Option<SourceChunk>, Undecodable> {
    if run.len() < 2 {
        return Ok(run.pop());
    }
    let mut timestamps = Vec::new();
    let mut values = Vec::new();
    for part in run.iter() {
        decode_xor(&part.chunk.data, &mut timestamps, &mut values).map_err(part.undecodable())?;
    }
    let mut encoder = XorEncoder::new();
    timestamps.iter().zip(&values).for_each(|(t, v)| encoder.append(*t, *v));
    let block = run[0].block;
    let mint = run[0].chunk.mint;
    let maxt = run[run.len() - 1].chunk.maxt;
    run.clear();
    let chunk = Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() };
    Ok(Some(SourceChunk { block, chunk }))
}

/// Removes the samples in `deleted` from a chunk. Returns the chunk unchanged, one or several new chunks, or none.
pub fn without_deleted(whole: Chunk, deleted: &[TimeRange]) -> Result<Vec<Chunk>, DecodeError> {
    let is_deleted = |t: TimestampMs| deleted.iter().any(|range| range.contains(t));
    if deleted.iter().any(|range| range.contains(whole.mint) && range.contains(whole.maxt)) {
        return Ok(Vec::new());
    }
    if !deleted.iter().any(|range| range.mint <= whole.maxt && whole.mint < range.maxt) {
        return Ok(vec![whole]);
    }
    let mut samples = storage::values::decode(whole.encoding, &whole.data)?;
    let before = samples.len();
    samples.retain(|(t, _)| !is_deleted(TimestampMs(*t)));
    if samples.len() == before {
        return Ok(vec![whole]);
    }
    Ok(storage::values::encode(samples).into_iter().map(chunk).collect())
}

pub(crate) fn leave_out(parts: Vec<SourceChunk>, deleted: &[TimeRange]) -> Result<Vec<SourceChunk>, Undecodable> {
    if deleted.is_empty() {
        return Ok(parts);
    }
    let mut left = Vec::with_capacity(parts.len());
    for part in parts {
        let block = part.block;
        let undecodable = part.undecodable();
        let chunks = without_deleted(part.chunk, deleted).map_err(undecodable)?;
        left.extend(chunks.into_iter().map(|chunk| SourceChunk { block, chunk }));
    }
    Ok(left)
}

#[cfg(test)]
mod tests {
    use chunkenc::XorDecoder;
    use model::{Histogram, SampleValue};
    use proptest::prelude::*;

    use super::*;

    fn join(parts: Vec<SourceChunk>) -> Result<Vec<SourceChunk>, Undecodable> {
        join_small(join_overlapping(parts)?)
    }

    fn floats(samples: &[(i64, f64)]) -> Chunk {
        let mut encoder = XorEncoder::new();
        samples.iter().for_each(|(t, v)| encoder.append(*t, *v));
        let mint = TimestampMs(samples[0].0);
        let maxt = TimestampMs(samples[samples.len() - 1].0);
        Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() }
    }

    fn histograms(times: &[i64]) -> Chunk {
        let one = |t: &i64| {
            let histogram = Histogram { count: 7, zero_count: 7, ..Histogram::default() };
            (*t, SampleValue::Histogram(Box::new(histogram)))
        };
        chunk(storage::values::encode(times.iter().map(one).collect()).remove(0))
    }

    fn parts(chunks: &[Chunk]) -> Vec<SourceChunk> {
        chunks.iter().enumerate().map(|(block, chunk)| SourceChunk { block, chunk: chunk.clone() }).collect()
    }

    fn times(parts: &[SourceChunk]) -> Vec<Vec<i64>> {
        let of = |part: &SourceChunk| {
            let samples = storage::values::decode(part.chunk.encoding, &part.chunk.data).unwrap();
            samples.into_iter().map(|(t, _)| t).collect()
        };
        parts.iter().map(of).collect()
    }

    #[test]
    fn chunks_are_joined_up_to_120_samples() {
        let chunk = |from: i64, count: i64| floats(&(from..from + count).map(|t| (t, t as f64)).collect::<Vec<_>>());
        let joined = join(parts(&[chunk(0, 30), chunk(100, 30), chunk(200, 60), chunk(300, 1), chunk(400, 120)]));
        let joined = joined.unwrap();
        assert_eq!(joined.iter().map(|part| part.chunk.sample_count()).collect::<Vec<_>>(), [120, 1, 120]);
        assert_eq!((joined[0].chunk.mint, joined[0].chunk.maxt), (TimestampMs(0), TimestampMs(259)));
        assert_eq!(joined[2].block, 4, "kept as it was");
        let times: Vec<i64> = times(&joined).concat();
        assert!(times.is_sorted() && times.len() == 241);
    }

    #[test]
    fn equal_chunks_are_kept_once_and_a_histogram_ends_a_run() {
        let a = floats(&[(1, 1.0)]);
        let b = floats(&[(9, 1.0)]);
        let joined = join(parts(&[b, histograms(&[4, 5]), a.clone(), histograms(&[4, 5]), a])).unwrap();
        assert_eq!(times(&joined), [vec![1], vec![4, 5], vec![9]]);
    }

    #[test]
    fn a_corrupt_chunk_names_its_block() {
        let corrupt = Chunk { data: vec![0, 9, 1].into(), ..floats(&[(5, 1.0)]) };
        let error = join(parts(&[floats(&[(1, 1.0)]), corrupt.clone()])).unwrap_err();
        assert_eq!((error.block, error.mint), (1, TimestampMs(5)));
        assert_eq!(join(parts(&[floats(&[(1, 1.0), (6, 1.0)]), corrupt])).unwrap_err().block, 1);
    }

    #[test]
    fn deleted_samples_are_left_out() {
        let range = |mint, maxt| TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        let whole = floats(&[(1, 1.0), (2, 2.0), (3, 3.0), (9, 4.0)]);
        let left = |deleted: &[TimeRange]| without_deleted(whole.clone(), deleted).unwrap();
        assert_eq!(left(&[range(4, 9), range(10, 20)]), std::slice::from_ref(&whole), "kept as it was");
        assert_eq!(left(&[range(2, 4)]), [floats(&[(1, 1.0), (9, 4.0)])]);
        assert_eq!(left(&[range(0, 3), range(3, 10)]), []);
        assert_eq!(left(&[range(0, 10)]), []);
        let left = without_deleted(histograms(&[1, 2, 3]), &[range(1, 2)]).unwrap();
        assert_eq!(left[0].encoding, ChunkEncoding::Histogram, "integer counts stay integers");
    }

    fn any_chunk() -> impl Strategy<Value = Chunk> {
        let samples = proptest::collection::btree_map(0..200i64, 0..3u8, 1..40);
        samples.prop_map(|samples| floats(&samples.into_iter().map(|(t, v)| (t, f64::from(v))).collect::<Vec<_>>()))
    }

    proptest! {
        #[test]
        fn joining_gives_each_timestamp_once_with_the_greatest_value(
            chunks in proptest::collection::vec(any_chunk(), 1..6),
            deleted in (0..200i64, 0..50i64),
        ) {
            let deleted = TimeRange::new(TimestampMs(deleted.0), TimestampMs(deleted.0 + deleted.1));
            let mut expected = std::collections::BTreeMap::new();
            for chunk in &chunks {
                let mut decoder = XorDecoder::new(&chunk.data).unwrap();
                while let Some((t, v)) = decoder.next().unwrap() {
                    let held = expected.entry(t).or_insert(v);
                    *held = v.max(*held);
                }
            }
            expected.retain(|t, _| !deleted.contains(TimestampMs(*t)));
            let joined = join(leave_out(parts(&chunks), &[deleted]).unwrap()).unwrap();
            let mut found = Vec::new();
            for part in &joined {
                let mut decoder = XorDecoder::new(&part.chunk.data).unwrap();
                while let Some(sample) = decoder.next().unwrap() {
                    found.push(sample);
                }
            }
            prop_assert_eq!(found, expected.into_iter().collect::<Vec<_>>());
            prop_assert!(joined.windows(2).all(|pair| pair[0].chunk.maxt < pair[1].chunk.mint));
        }
    }
}
