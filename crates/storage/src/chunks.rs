//! The chunks of one series.

use chunkenc::DecodeError;
use model::{SampleValue, TimestampMs};
use storage::Chunk;

/// Sorts chunks, and encodes those that overlap again. Of two samples with the same timestamp, [`model::join`] selects
/// one.
pub fn disjoint(mut chunks: Vec<Chunk>) -> Result<Vec<Chunk>, DecodeError> {
    if chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint) {
        return Ok(chunks);
    }
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    chunks.dedup();
    let mut joined = Vec::with_capacity(chunks.len());
    let mut overlapping = Vec::new();
    let mut end = TimestampMs::MIN;
    for chunk in chunks {
        if chunk.mint > end {
            joined.extend(join(std::mem::take(&mut overlapping))?);
        }
        end = end.max(chunk.maxt);
        overlapping.push(chunk);
    }
    joined.extend(join(overlapping)?);
    Ok(joined)
}

/// The samples of a chunk, without start timestamps.
pub fn decode(chunk: &Chunk) -> Result<Vec<(i64, SampleValue)>, DecodeError> {
    head::decode_values(chunk.encoding, &chunk.data)
}

/// Sorts valid samples, and encodes them into chunks that do not overlap.
pub fn encode(samples: Vec<(i64, SampleValue)>) -> Vec<Chunk> {
    let chunk = |encoded: head::EncodedChunk| Chunk {
        encoding: encoded.encoding,
        mint: TimestampMs(encoded.mint),
        maxt: TimestampMs(encoded.maxt),
        data: encoded.data.into(),
    };
    head::encode_values(samples).into_iter().map(chunk).collect()
}

fn join(overlapping: Vec<Chunk>) -> Result<Vec<Chunk>, DecodeError> {
    if overlapping.len() < 2 {
        return Ok(overlapping);
    }
    let mut samples = Vec::new();
    for chunk in &overlapping {
        samples.extend(decode(chunk)?);
    }
    Ok(encode(samples))
}
