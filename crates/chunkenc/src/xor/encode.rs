//! Encodes a chunk.

use super::{HEADER_BYTES, XorState};
use crate::DecodeError;

const EMPTY: [u8; HEADER_BYTES] = [0; HEADER_BYTES];

/// Encodes a chunk.
#[derive(Clone, Debug, Default)]
pub struct XorEncoder {
    /// Empty before the first sample.
    bytes: Vec<u8>,
    state: XorState,
}

impl XorEncoder {
    /// Creates an empty chunk without allocating.
    pub fn new() -> XorEncoder {
        XorEncoder::default()
    }

    /// Continues an encoded chunk. Appending gives the same bytes as a single encoder. Bits after the last sample are
    /// dropped.
    pub fn from_bytes(encoded: &[u8]) -> Result<XorEncoder, DecodeError> {
        let mut bytes = Vec::new();
        let state = XorState::decode(encoded, &mut bytes)?;
        Ok(XorEncoder { bytes, state })
    }

    /// Appends a sample. The caller ensures that timestamps ascend.
    ///
    /// # Panics
    /// If the chunk has [`SAMPLES_PER_CHUNK_MAX`](super::SAMPLES_PER_CHUNK_MAX) samples.
    pub fn append(&mut self, timestamp_ms: i64, value: f64) {
        self.state.append(&mut self.bytes, timestamp_ms, value);
    }

    pub fn sample_count(&self) -> u16 {
        self.state.sample_count()
    }

    /// The encoded chunk.
    pub fn bytes(&mut self) -> &[u8] {
        if self.bytes.is_empty() {
            return &EMPTY;
        }
        self.state.put_count(&mut self.bytes);
        &self.bytes
    }

    /// Appends a copy of the chunk's first `sample_count` samples to `out`.
    pub fn copy_first(&self, sample_count: u16, out: &mut Vec<u8>) {
        self.state.copy_first(&self.bytes, sample_count, out);
    }

    pub fn last(&self) -> Option<(i64, f64)> {
        self.state.last()
    }

    pub fn first_timestamp(&self) -> Option<i64> {
        self.state.first_timestamp(&self.bytes)
    }

    /// Returns the finished chunk without spare memory.
    pub fn into_bytes(mut self) -> Vec<u8> {
        if self.bytes.is_empty() {
            return EMPTY.to_vec();
        }
        self.state.put_count(&mut self.bytes);
        self.bytes.shrink_to_fit();
        self.bytes
    }
}
