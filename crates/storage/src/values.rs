//! Converts samples of any kind to and from chunks. A chunk contains one kind. The limits are those of float chunks,
//! and chunks of histograms end earlier if they are large.

use std::vec::IntoIter;

use chunkenc::{
    CounterReset, DecodeError, FloatHistogramBuilder, HistogramBuilder, HistogramSamples, IntegerHistogramSamples,
    Xor2Decoder, XorDecoder, XorEncoder, decode_packed,
};
use model::{SampleValue, join};

use crate::ChunkEncoding;

/// Maximum number of samples per chunk, as in Prometheus.
pub const CHUNK_SAMPLES_MAX: u16 = 120;
/// Chunks are also cut at multiples of half an hour. So replicas have identical chunks again soon after a
/// disturbance, and no chunk crosses a two-hour range.
pub const CHUNK_ALIGN_MS: i64 = 30 * 60 * 1000;

/// As in Prometheus, a chunk of histograms with at least this many samples ends at [`HISTOGRAM_CHUNK_BYTES_AIM`].
const HISTOGRAM_SAMPLES_MIN: u16 = 10;
const HISTOGRAM_CHUNK_BYTES_AIM: usize = 1024;
/// Size at which a chunk ends even with fewer samples. Prometheus has no such limit, but here a chunk must fit into a
/// message between nodes (4 MiB). The next histogram adds at most 0.7 MiB, or up to 2 MiB if 119 small ones are
/// encoded again with its buckets.
const HISTOGRAM_CHUNK_BYTES_MAX: usize = 256 << 10;

/// An encoded chunk with its time range.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct EncodedChunk {
    /// Encoding of `data`.
    pub encoding: ChunkEncoding,
    /// Timestamp of the first sample.
    pub mint: i64,
    /// Timestamp of the last sample.
    pub maxt: i64,
    /// The encoded samples.
    pub data: Vec<u8>,
}

/// The chunk to which the histograms of a series are appended.
#[derive(Clone, Debug)]
pub struct OpenHistograms {
    mint: i64,
    maxt: i64,
    builder: Builder,
}

#[derive(Clone, Debug)]
enum Builder {
    Integer(HistogramBuilder),
    Float(FloatHistogramBuilder),
}

/// A histogram requires a new chunk. Contains what is known about a counter reset before it.
pub struct ChunkCut(pub CounterReset);

impl OpenHistograms {
    /// Starts a chunk. Returns `None` for a float.
    pub fn start(t: i64, value: &SampleValue, counter_reset: CounterReset) -> Option<OpenHistograms> {
        let builder = match value {
            SampleValue::Float(_) => return None,
            SampleValue::Histogram(h) => {
                let mut builder = HistogramBuilder::new(counter_reset);
                builder.push(t, h).expect("an empty chunk takes any");
                Builder::Integer(builder)
            }
            SampleValue::FloatHistogram(h) => {
                let mut builder = FloatHistogramBuilder::new(counter_reset);
                builder.push(t, h).expect("an empty chunk takes any");
                Builder::Float(builder)
            }
        };
        Some(OpenHistograms { mint: t, maxt: t, builder })
    }

    /// Continues a chunk that was encoded before. Returns `None` if it is corrupt, empty, or contains floats.
    pub fn from_bytes(encoding: ChunkEncoding, bytes: &[u8]) -> Option<OpenHistograms> {
        let mut samples = HistogramSamples::new(encoding == ChunkEncoding::FloatHistogram, bytes);
        let (mint, _) = samples.next()?.ok()?;
        let builder = match encoding {
            // The head has no start timestamps.
            ChunkEncoding::Xor | ChunkEncoding::Xor2 | ChunkEncoding::HistogramSt | ChunkEncoding::FloatHistogramSt => {
                return None;
            }
            ChunkEncoding::Packed | ChunkEncoding::Skeleton => return None,
            ChunkEncoding::Histogram => Builder::Integer(HistogramBuilder::from_bytes(bytes).ok()?),
            ChunkEncoding::FloatHistogram => Builder::Float(FloatHistogramBuilder::from_bytes(bytes).ok()?),
        };
        let maxt = match &builder {
            Builder::Integer(b) => b.last_timestamp()?,
            Builder::Float(b) => b.last_timestamp()?,
        };
        Some(OpenHistograms { mint, maxt, builder })
    }

    /// Appends a newer histogram, unless it requires a new chunk.
    pub fn push(&mut self, t: i64, value: &SampleValue) -> Result<(), ChunkCut> {
        let ends = self.maxt.div_euclid(CHUNK_ALIGN_MS) != t.div_euclid(CHUNK_ALIGN_MS)
            || self.sample_count() >= CHUNK_SAMPLES_MAX
            || self.sample_count() >= HISTOGRAM_SAMPLES_MIN && self.bytes().len() >= HISTOGRAM_CHUNK_BYTES_AIM
            || self.bytes().len() >= HISTOGRAM_CHUNK_BYTES_MAX;
        match (&mut self.builder, value) {
            (Builder::Integer(builder), SampleValue::Histogram(h)) => {
                if ends {
                    return Err(ChunkCut(builder.counter_reset_before(h)));
                }
                builder.push(t, h).map_err(|needs| ChunkCut(needs.counter_reset))?;
            }
            (Builder::Float(builder), SampleValue::FloatHistogram(h)) => {
                if ends {
                    return Err(ChunkCut(builder.counter_reset_before(h)));
                }
                builder.push(t, h).map_err(|needs| ChunkCut(needs.counter_reset))?;
            }
            _ => return Err(ChunkCut(CounterReset::Unknown)),
        }
        self.maxt = t;
        Ok(())
    }

    /// Whether the newest sample is `value` at `t`.
    pub fn ends_with(&self, t: i64, value: &SampleValue) -> bool {
        let last = decode(self.encoding(), self.bytes()).ok().and_then(|mut all| all.pop());
        last.is_some_and(|(last, held)| last == t && held.means(value))
    }

    /// Encoding of [`OpenHistograms::bytes`].
    pub fn encoding(&self) -> ChunkEncoding {
        match self.builder {
            Builder::Integer(_) => ChunkEncoding::Histogram,
            Builder::Float(_) => ChunkEncoding::FloatHistogram,
        }
    }

    /// The chunk so far.
    pub fn bytes(&self) -> &[u8] {
        match &self.builder {
            Builder::Integer(b) => b.bytes(),
            Builder::Float(b) => b.bytes(),
        }
    }

    /// The number of histograms so far.
    pub fn sample_count(&self) -> u16 {
        match &self.builder {
            Builder::Integer(b) => b.sample_count(),
            Builder::Float(b) => b.sample_count(),
        }
    }

    /// Timestamps of the first and the last sample.
    pub fn bounds(&self) -> (i64, i64) {
        (self.mint, self.maxt)
    }

    fn finish(self) -> EncodedChunk {
        let encoding = self.encoding();
        let (mint, maxt) = self.bounds();
        let data = match self.builder {
            Builder::Integer(b) => b.finish(),
            Builder::Float(b) => b.finish(),
        };
        EncodedChunk { encoding, mint, maxt, data }
    }
}

/// Decodes the samples of a chunk one by one. Start timestamps are left out. After an error, it must not be used.
pub struct SampleDecoder<'a>(Reader<'a>);

enum Reader<'a> {
    Xor(XorDecoder<'a>),
    Xor2(Xor2Decoder<'a>),
    Packed(std::iter::Zip<IntoIter<i64>, IntoIter<f64>>),
    Integer(Box<IntegerHistogramSamples<'a>>),
    Float(Box<HistogramSamples<'a>>),
}

impl<'a> SampleDecoder<'a> {
    /// Creates a decoder. Fails if the header is corrupt. A packed chunk is decoded at once.
    pub fn new(encoding: ChunkEncoding, bytes: &'a [u8]) -> Result<SampleDecoder<'a>, DecodeError> {
        Ok(SampleDecoder(match encoding {
            ChunkEncoding::Xor => Reader::Xor(XorDecoder::new(bytes)?),
            ChunkEncoding::Xor2 => Reader::Xor2(Xor2Decoder::new(bytes)?),
            ChunkEncoding::Histogram => Reader::Integer(Box::new(IntegerHistogramSamples::new(bytes))),
            ChunkEncoding::HistogramSt => Reader::Integer(Box::new(IntegerHistogramSamples::with_starts(bytes))),
            ChunkEncoding::FloatHistogram => Reader::Float(Box::new(HistogramSamples::new(true, bytes))),
            ChunkEncoding::FloatHistogramSt => Reader::Float(Box::new(HistogramSamples::with_starts(true, bytes))),
            ChunkEncoding::Packed => {
                let mut timestamps = Vec::new();
                let mut values = Vec::new();
                decode_packed(bytes, &mut timestamps, &mut values)?;
                Reader::Packed(timestamps.into_iter().zip(values))
            }
            ChunkEncoding::Skeleton => return Err(DecodeError::NotAllSamples),
        }))
    }
}

impl Iterator for SampleDecoder<'_> {
    type Item = Result<(i64, SampleValue), DecodeError>;

    #[inline]
    fn next(&mut self) -> Option<Self::Item> {
        Some(match &mut self.0 {
            Reader::Xor(floats) => floats.next().transpose()?.map(|(t, v)| (t, SampleValue::Float(v))),
            Reader::Xor2(floats) => floats.next().transpose()?.map(|(_start, t, v)| (t, SampleValue::Float(v))),
            Reader::Packed(floats) => Ok(floats.next().map(|(t, v)| (t, SampleValue::Float(v)))?),
            Reader::Integer(all) => all.next()?.map(|(t, h)| (t, SampleValue::Histogram(Box::new(h)))),
            Reader::Float(all) => all.next()?.map(|(t, h)| (t, SampleValue::FloatHistogram(Box::new(h)))),
        })
    }
}

/// Decodes all samples of a chunk.
pub fn decode(encoding: ChunkEncoding, bytes: &[u8]) -> Result<Vec<(i64, SampleValue)>, DecodeError> {
    SampleDecoder::new(encoding, bytes)?.collect()
}

/// Sorts and merges samples, and encodes them into chunks that do not overlap.
pub fn encode(mut samples: Vec<(i64, SampleValue)>) -> Vec<EncodedChunk> {
    samples.sort_by_key(|s| s.0);
    let mut joined: Vec<(i64, SampleValue)> = Vec::with_capacity(samples.len());
    for (t, value) in samples {
        match joined.pop_if(|last| last.0 == t) {
            Some((_, held)) => joined.push((t, join(held, value))),
            None => joined.push((t, value)),
        }
    }
    let mut chunks = Vec::new();
    let mut floats = XorEncoder::new();
    let mut histograms = None::<OpenHistograms>;
    for (t, value) in joined {
        match value {
            SampleValue::Float(v) => {
                chunks.extend(histograms.take().map(OpenHistograms::finish));
                let crosses = |last: i64| last.div_euclid(CHUNK_ALIGN_MS) != t.div_euclid(CHUNK_ALIGN_MS);
                let full = floats.sample_count() >= CHUNK_SAMPLES_MAX;
                if floats.last().is_some_and(|(last, _)| full || crosses(last)) {
                    chunks.extend(finish_floats(&mut floats));
                }
                floats.append(t, v);
            }
            value @ (SampleValue::Histogram(_) | SampleValue::FloatHistogram(_)) => {
                chunks.extend(finish_floats(&mut floats));
                let cut = match histograms.as_mut().map(|open| open.push(t, &value)) {
                    Some(Ok(())) => continue,
                    Some(Err(ChunkCut(counter_reset))) => counter_reset,
                    None => CounterReset::Unknown,
                };
                chunks.extend(histograms.take().map(OpenHistograms::finish));
                histograms = OpenHistograms::start(t, &value, cut);
            }
        }
    }
    chunks.extend(histograms.map(OpenHistograms::finish));
    chunks.extend(finish_floats(&mut floats));
    chunks
}

fn finish_floats(open: &mut XorEncoder) -> Option<EncodedChunk> {
    let (mint, (maxt, _)) = open.first_timestamp().zip(open.last())?;
    let data = std::mem::take(open).into_bytes();
    Some(EncodedChunk { encoding: ChunkEncoding::Xor, mint, maxt, data })
}
