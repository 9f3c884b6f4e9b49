//! The chunks of one series. Few bytes can hold many samples, so samples are decoded only as they are needed.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use chunkenc::DecodeError;
use model::{SampleValue, TimeRange, TimestampMs, join};

use crate::values::{self, CHUNK_SAMPLES_MAX, EncodedChunk, SampleDecoder};
use crate::{Chunk, ChunkEncoding, SelectError};

/// Histograms of this many bytes are encoded even if they do not fill a chunk.
const PENDING_BYTES_MAX: usize = 1 << 20;
/// Roughly the memory of a decoder, and what an allocation takes besides its bytes.
const DECODER_BYTES: usize = 512;
const ALLOCATION_BYTES: usize = 32;

/// A timestamp in milliseconds with its value.
pub type Sample = (i64, SampleValue);

/// Charges more bytes to the memory of a query, or rejects them.
pub type Charge<'a> = &'a dyn Fn(usize) -> Result<(), SelectError>;

impl From<DecodeError> for SelectError {
    fn from(error: DecodeError) -> SelectError {
        SelectError::Unreadable { what: "a chunk".to_owned(), reason: error.to_string() }
    }
}

/// Sorts chunks, and encodes those that overlap again. Of two samples with the same timestamp, [`model::join`] selects
/// one. The new chunks can be much larger than the old ones.
pub fn disjoint(mut chunks: Vec<Chunk>, charge: Charge<'_>) -> Result<Vec<Chunk>, SelectError> {
    if chunks.windows(2).all(|pair| pair[0].maxt < pair[1].mint) {
        return Ok(chunks);
    }
    chunks.sort_by_key(|chunk| (chunk.mint, chunk.maxt));
    chunks.dedup();
    let mut writer = ChunkListWriter::new(charge);
    let mut rest = &chunks[..];
    while let Some(first) = rest.first() {
        let mut end = first.maxt;
        let mut count = 1;
        while let Some(next) = rest.get(count).filter(|next| next.mint <= end) {
            end = end.max(next.maxt);
            count += 1;
        }
        if count == 1 {
            writer.push_chunk(first.clone())?;
        } else {
            join_into(&mut writer, &rest[..count], charge)?;
        }
        rest = &rest[count..];
    }
    writer.finish()
}

/// Replaces packed chunks, which other systems cannot read, with XOR chunks of their samples in `range`. Those can be
/// much larger.
pub fn unpacked(chunks: Vec<Chunk>, range: TimeRange, charge: Charge<'_>) -> Result<Vec<Chunk>, SelectError> {
    if chunks.iter().all(|chunk| chunk.encoding != ChunkEncoding::Packed) {
        return Ok(chunks);
    }
    let mut writer = ChunkListWriter::new(charge);
    for chunk in chunks {
        if chunk.encoding == ChunkEncoding::Packed {
            writer.pending = decode(&chunk)?;
            writer.pending.retain(|(at, _)| range.contains(TimestampMs(*at)));
            writer.flush()?;
        } else {
            writer.push_chunk(chunk)?;
        }
    }
    writer.finish()
}

/// The samples of a chunk, without start timestamps.
pub fn decode(chunk: &Chunk) -> Result<Vec<Sample>, DecodeError> {
    values::decode(chunk.encoding, &chunk.data)
}

/// Sorts valid samples, and encodes them into chunks that do not overlap.
pub fn encode(samples: Vec<Sample>) -> Vec<Chunk> {
    let chunk = |EncodedChunk { encoding, mint, maxt, data }| Chunk {
        encoding,
        mint: TimestampMs(mint),
        maxt: TimestampMs(maxt),
        data: data.into(),
    };
    values::encode(samples).into_iter().map(chunk).collect()
}

/// Roughly the memory of a decoded sample.
#[inline]
pub fn sample_bytes(value: &SampleValue) -> usize {
    /// The fields of a histogram, with its allocations.
    const HISTOGRAM_BYTES: usize = 320;
    let numbers = match value {
        SampleValue::Float(_) => return size_of::<Sample>(),
        SampleValue::Histogram(h) => {
            let spans = h.positive_spans.len() + h.negative_spans.len();
            spans + h.positive_buckets.len() + h.negative_buckets.len() + h.custom_values.len()
        }
        SampleValue::FloatHistogram(h) => {
            let spans = h.positive_spans.len() + h.negative_spans.len();
            spans + h.positive_buckets.len() + h.negative_buckets.len() + h.custom_values.len()
        }
    };
    HISTOGRAM_BYTES + 8 * numbers
}

/// Builds a list of chunks from samples and whole chunks that come in the order of time.
pub struct ChunkListWriter<'a> {
    chunks: Vec<Chunk>,
    pending: Vec<Sample>,
    pending_bytes: usize,
    charge: Charge<'a>,
}

impl<'a> ChunkListWriter<'a> {
    /// `charge` gets the size of each new chunk.
    pub fn new(charge: Charge<'a>) -> ChunkListWriter<'a> {
        ChunkListWriter { chunks: Vec::new(), pending: Vec::new(), pending_bytes: 0, charge }
    }

    /// Adds a sample.
    pub fn push(&mut self, sample: Sample) -> Result<(), SelectError> {
        self.pending_bytes += sample_bytes(&sample.1);
        self.pending.push(sample);
        if self.pending.len() >= usize::from(CHUNK_SAMPLES_MAX) || self.pending_bytes >= PENDING_BYTES_MAX {
            self.flush()?;
        }
        Ok(())
    }

    /// Adds a chunk as it is.
    pub fn push_chunk(&mut self, chunk: Chunk) -> Result<(), SelectError> {
        self.flush()?;
        self.chunks.push(chunk);
        Ok(())
    }

    /// Returns all chunks.
    pub fn finish(mut self) -> Result<Vec<Chunk>, SelectError> {
        self.flush()?;
        Ok(self.chunks)
    }

    fn flush(&mut self) -> Result<(), SelectError> {
        self.pending_bytes = 0;
        for chunk in encode(std::mem::take(&mut self.pending)) {
            // Both the list and the encoder double their capacity.
            (self.charge)(2 * (size_of::<Chunk>() + chunk.data.len()) + ALLOCATION_BYTES)?;
            self.chunks.push(chunk);
        }
        Ok(())
    }
}

/// Merges overlapping chunks into `writer`. Keeps one sample of each chunk in memory at a time, but all samples of a
/// packed chunk.
fn join_into(writer: &mut ChunkListWriter<'_>, overlapping: &[Chunk], charge: Charge<'_>) -> Result<(), SelectError> {
    let mut decoders = Vec::with_capacity(overlapping.len());
    let mut earliest = BinaryHeap::new();
    for chunk in overlapping {
        if chunk.encoding == ChunkEncoding::Packed {
            charge(usize::from(chunk.sample_count()) * size_of::<(i64, f64)>())?;
        }
        let mut decoder = SampleDecoder::new(chunk.encoding, &chunk.data)?;
        if let Some((at, value)) = decoder.next().transpose()? {
            charge(DECODER_BYTES + 2 * sample_bytes(&value))?;
            earliest.push(Reverse((at, decoders.len())));
            decoders.push((decoder, value));
        }
    }
    let mut newest = None::<Sample>;
    while let Some(Reverse((at, index))) = earliest.pop() {
        let (decoder, held) = &mut decoders[index];
        let value = std::mem::replace(held, SampleValue::Float(0.0));
        if let Some((next_at, next)) = decoder.next().transpose()? {
            *held = next;
            earliest.push(Reverse((next_at, index)));
        }
        newest = Some(match newest {
            Some((before, other)) if before == at => (at, join(other, value)),
            Some(complete) => {
                writer.push(complete)?;
                (at, value)
            }
            None => (at, value),
        });
    }
    newest.map_or(Ok(()), |last| writer.push(last))
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    #[test]
    fn packed_chunks_become_xor_chunks_of_the_range_and_are_charged() {
        let times: Vec<i64> = (0..1000).collect();
        let data = chunkenc::Packer::default().pack(&times, &[1.5; 1000]).into();
        let row = Chunk { encoding: ChunkEncoding::Packed, mint: TimestampMs(0), maxt: TimestampMs(999), data };
        let floats = |times: std::ops::Range<i64>| encode(times.map(|t| (t, SampleValue::Float(1.5))).collect());
        let later = floats(1000..1500);
        let range = TimeRange::new(TimestampMs(700), TimestampMs(1100));
        let charged = Cell::new(0);
        let charge = |bytes| {
            charged.set(charged.get() + bytes);
            Ok(())
        };
        let found = unpacked([std::slice::from_ref(&row), &later[..]].concat(), range, &charge).unwrap();
        assert_eq!(found, [floats(700..1000), later].concat());
        assert!(charged.get() > found[..3].iter().map(|chunk| chunk.data.len()).sum());
        assert!(row.effort_bytes() > 10 * row.data.len());
        assert_eq!(ChunkEncoding::from_number(row.encoding.number()), None);
    }
}
