//! The samples that the formats other than blocks can hold.

use std::io;

use chunkenc::{DecodeError, decode_xor};
use model::{Labels, SampleValue};
use storage::{Chunk, ChunkEncoding};

use crate::export::ExportCounts;

/// The floats of a chunk, without staleness markers.
#[derive(Default)]
pub(crate) struct ChunkFloats {
    pub(crate) times: Vec<i64>,
    pub(crate) values: Vec<f64>,
}

pub(crate) trait FloatFile {
    /// `floats` is not empty.
    fn add(&mut self, labels: &Labels, floats: &ChunkFloats) -> io::Result<()>;
    /// Makes the file durable.
    fn finish(self: Box<Self>) -> io::Result<()>;
}

impl ChunkFloats {
    pub(crate) fn decode(&mut self, chunk: &Chunk, counts: &mut ExportCounts) -> Result<(), DecodeError> {
        self.times.clear();
        self.values.clear();
        if chunk.encoding == ChunkEncoding::Xor {
            decode_xor(&chunk.data, &mut self.times, &mut self.values)?;
        }
        if chunk.encoding != ChunkEncoding::Xor || self.values.iter().any(|value| model::is_stale(*value)) {
            self.decode_mixed(chunk, counts)?;
        }
        counts.samples += self.times.len() as u64;
        Ok(())
    }

    fn decode_mixed(&mut self, chunk: &Chunk, counts: &mut ExportCounts) -> Result<(), DecodeError> {
        self.times.clear();
        self.values.clear();
        for (at, value) in storage::chunks::decode(chunk)? {
            match value {
                _ if value.is_stale() => counts.stale_markers_left_out += 1,
                SampleValue::Histogram(_) | SampleValue::FloatHistogram(_) => counts.histograms_left_out += 1,
                SampleValue::Float(value) => {
                    self.times.push(at);
                    self.values.push(value);
                }
            }
        }
        Ok(())
    }
}
