//! A request that is encoded once. For each further use only values and timestamps are overwritten, which have a fixed
//! width, so that a generator takes little CPU from the system under test.

use anyhow::{Context, Result};
use harness::protobuf::put_varint;

/// Tag and length, then the value (tag and 8 bytes) and the timestamp (tag and 6 bytes).
const SAMPLE_BYTES: usize = 2 + SAMPLE_BODY_BYTES;
const SAMPLE_BODY_BYTES: usize = 9 + 1 + TIMESTAMP_BYTES;
/// The varint of a time between 1971 and 2109 in milliseconds.
const TIMESTAMP_BYTES: usize = 6;

#[derive(Debug, Default)]
pub struct ReusableRequest {
    message: Vec<u8>,
}

/// The position in the message where the labels of a series end and its samples begin.
#[derive(Clone, Copy, Debug)]
pub struct Slot(usize);

impl ReusableRequest {
    /// Adds a series with encoded labels, and space for samples. Each of them must be set before the request is sent.
    pub fn push_series(&mut self, labels: &[u8], samples: usize) -> Slot {
        self.message.push(0x0a);
        put_varint(&mut self.message, (labels.len() + samples * SAMPLE_BYTES) as u64);
        self.message.extend_from_slice(labels);
        let slot = Slot(self.message.len());
        let mut sample = [0; SAMPLE_BYTES];
        sample[..3].copy_from_slice(&[0x12, SAMPLE_BODY_BYTES as u8, 0x09]);
        sample[11] = 0x10;
        self.message.extend(std::iter::repeat_n(sample, samples).flatten());
        slot
    }

    #[inline]
    pub fn set_sample(&mut self, slot: Slot, index: usize, at_ms: i64, value: f64) {
        let sample = &mut self.message[slot.0 + index * SAMPLE_BYTES..][..SAMPLE_BYTES];
        sample[3..11].copy_from_slice(&value.to_le_bytes());
        sample[12..].copy_from_slice(&timestamp(at_ms));
    }

    /// Overwrites a part of the encoded labels that begins `from_end` bytes before their end.
    pub fn patch_labels(&mut self, slot: Slot, from_end: usize, bytes: &[u8]) {
        self.message[slot.0 - from_end..][..bytes.len()].copy_from_slice(bytes);
    }

    pub fn message(&self) -> &[u8] {
        &self.message
    }

    /// Replaces `out` by the compressed request.
    pub fn compress(&self, encoder: &mut snap::raw::Encoder, out: &mut Vec<u8>) -> Result<()> {
        out.resize(snap::raw::max_compress_len(self.message.len()), 0);
        let length = encoder.compress(&self.message, out).context("compress a request")?;
        out.truncate(length);
        Ok(())
    }
}

#[inline]
fn timestamp(at_ms: i64) -> [u8; TIMESTAMP_BYTES] {
    assert!((1 << 35..1 << 42).contains(&at_ms), "{at_ms} takes another number of bytes");
    let group = |index: usize| (at_ms >> (7 * index)) as u8 & 0x7f;
    std::array::from_fn(|index| if index + 1 < TIMESTAMP_BYTES { group(index) | 0x80 } else { group(index) })
}
