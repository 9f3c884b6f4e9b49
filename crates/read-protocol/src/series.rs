//! Labels and chunks from another system.

use bytes::Bytes;
use chunkenc::{HistogramSamples, decode_xor};
use model::{Labels, TimestampMs};
use protowire::{Content, Fields};
use storage::{Chunk, ChunkEncoding};

use crate::error::{DecodeError, at_most, text};
use crate::write::{put_bytes, put_message};

/// Limit of labels in a series. It bounds the memory for sorting them.
const LABELS_MAX: usize = 4096;
/// Limit of buckets, spans and bounds in all histograms of a chunk. An unchanged bucket takes one bit there, and eight
/// bytes when it is decoded.
const CHUNK_BUCKETS_MAX: usize = 8 << 20;
/// Differences of timestamps within this limit do not overflow.
const TIMESTAMP_MAX: u64 = 1 << 61;

/// A series, or a part of one.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RawSeries {
    pub labels: Labels,
    pub chunks: Vec<Chunk>,
}

impl RawSeries {
    /// Roughly the memory that it takes in a growing list, with the bytes of its chunks.
    pub fn memory_bytes(&self) -> usize {
        self.overhead_bytes() + self.chunks.iter().map(|chunk| chunk.data.len()).sum::<usize>()
    }

    /// Like [`RawSeries::memory_bytes`], without the bytes of the chunks, which may be slices of a response.
    pub fn overhead_bytes(&self) -> usize {
        160 + self.labels.as_packed().len() + self.chunks.capacity() * size_of::<Chunk>()
    }
}

/// Writes each label as field 1.
pub(crate) fn put_labels(out: &mut Vec<u8>, labels: &Labels) {
    for label in labels {
        put_message(out, 1, |out| {
            put_bytes(out, 1, label.name.as_bytes());
            put_bytes(out, 2, label.value.as_bytes());
        });
    }
}

/// Reads the labels of a message that has them as field 1, in any order.
pub(crate) fn read_labels(message: &[u8]) -> Result<Labels, DecodeError> {
    let mut fields = Fields::new(message);
    let mut pairs = Vec::with_capacity(16);
    while let Some(field) = fields.next()? {
        if let (1, Content::Bytes(label)) = field {
            let (name, value) = protowire::label(label)?;
            pairs.push((text(name)?, text(value)?));
            at_most(pairs.len(), LABELS_MAX, "labels in a series")?;
        }
    }
    Labels::from_pairs(pairs).ok_or(DecodeError::LabelNames)
}

/// Finds the encoding and the bytes in the message of a chunk. The error is a reason for [`DecodeError::Series`].
pub(crate) type ReadChunk = fn(&[u8]) -> Result<(ChunkEncoding, &[u8]), String>;

/// Reads series whose chunks are field 2. Chunks share the memory of `body`.
pub(crate) struct SeriesReader<'a> {
    body: &'a Bytes,
    read_chunk: ReadChunk,
    timestamps: Vec<i64>,
    values: Vec<f64>,
}

impl<'a> SeriesReader<'a> {
    pub(crate) fn new(body: &'a Bytes, read_chunk: ReadChunk) -> SeriesReader<'a> {
        SeriesReader { body, read_chunk, timestamps: Vec::new(), values: Vec::new() }
    }

    /// `message` is a part of the body.
    pub(crate) fn read(&mut self, message: &[u8]) -> Result<RawSeries, DecodeError> {
        let labels = read_labels(message)?;
        let mut chunks = Vec::new();
        let mut fields = Fields::new(message);
        while let Some(field) = fields.next()? {
            if let (2, Content::Bytes(chunk)) = field {
                let checked = (self.read_chunk)(chunk).and_then(|(encoding, data)| self.check(encoding, data));
                chunks.extend(checked.map_err(|reason| DecodeError::Series { labels: labels.clone(), reason })?);
            }
        }
        Ok(RawSeries { labels, chunks })
    }

    /// Decodes a chunk, and takes its time from its samples. `None` if it has none.
    fn check(&mut self, encoding: ChunkEncoding, data: &[u8]) -> Result<Option<Chunk>, String> {
        self.timestamps.clear();
        self.values.clear();
        match encoding {
            ChunkEncoding::Xor => {
                decode_xor(data, &mut self.timestamps, &mut self.values).map_err(|e| e.to_string())?;
            }
            ChunkEncoding::Xor2 => {
                let mut decoder = chunkenc::Xor2Decoder::new(data).map_err(|e| e.to_string())?;
                while let Some((_, at, _)) = decoder.next().map_err(|e| e.to_string())? {
                    self.timestamps.push(at);
                }
            }
            ChunkEncoding::Histogram => self.check_histograms(HistogramSamples::new(false, data))?,
            ChunkEncoding::FloatHistogram => self.check_histograms(HistogramSamples::new(true, data))?,
            ChunkEncoding::HistogramSt => self.check_histograms(HistogramSamples::with_starts(false, data))?,
            ChunkEncoding::FloatHistogramSt => self.check_histograms(HistogramSamples::with_starts(true, data))?,
            ChunkEncoding::Packed => return Err("only nodes of a cluster exchange packed chunks".to_owned()),
            ChunkEncoding::Skeleton => return Err(chunkenc::DecodeError::NotAllSamples.to_string()),
        }
        let Some((mint, maxt)) = self.timestamps.first().zip(self.timestamps.last()) else { return Ok(None) };
        if !self.timestamps.is_sorted_by(|a, b| a < b) {
            return Err("the timestamps of a chunk do not ascend".to_owned());
        }
        let mint = check_timestamp(*mint)?;
        let maxt = check_timestamp(*maxt)?;
        Ok(Some(Chunk { encoding, mint, maxt, data: self.body.slice_ref(data) }))
    }

    fn check_histograms(&mut self, samples: HistogramSamples<'_>) -> Result<(), String> {
        let mut buckets = 0;
        for sample in samples {
            let (at, h) = sample.map_err(|e| e.to_string())?;
            buckets += h.positive_buckets.len() + h.negative_buckets.len() + h.custom_values.len();
            buckets += h.positive_spans.len() + h.negative_spans.len();
            at_most(buckets, CHUNK_BUCKETS_MAX, "buckets in a chunk").map_err(|e| e.to_string())?;
            self.timestamps.push(at);
        }
        Ok(())
    }
}

pub(crate) fn check_timestamp(at: i64) -> Result<TimestampMs, String> {
    if at.unsigned_abs() > TIMESTAMP_MAX { Err(format!("timestamp {at} is out of range")) } else { Ok(TimestampMs(at)) }
}

/// Reads a number and bytes from a message. They are zero and empty if they are missing.
pub(crate) fn number_and_bytes(message: &[u8], of_number: u64, of_bytes: u64) -> Result<(u64, &[u8]), String> {
    let mut fields = Fields::new(message);
    let mut number = 0;
    let mut bytes = &message[..0];
    while let Some(field) = fields.next().map_err(|e| e.to_string())? {
        match field {
            (at, Content::Varint(found)) if at == of_number => number = found,
            (at, Content::Bytes(found)) if at == of_bytes => bytes = found,
            _ => {}
        }
    }
    Ok((number, bytes))
}
