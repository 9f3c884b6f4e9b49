//! The state of an encoder, for callers that store the bytes of the chunk themselves.

use model::varint::{write_uvarint, zigzag};

use super::{HEADER_BYTES, SAMPLES_PER_CHUNK_MAX, XorDecoder};
use crate::DecodeError;
use crate::bits::put_bits;

/// The value of `leading` before the first window.
const NO_WINDOW: u8 = 0xff;

/// Timestamp, difference and value of the last sample, the window, and the unused bits.
const SAVED_BYTES: usize = 3 * 8 + 3;
/// The longest varint.
const TIMESTAMP_BYTES_MAX: usize = 10;

/// An [`XorEncoder`](super::XorEncoder) without its bytes. There is one in memory for each active series.
///
/// A `chunk` in these methods is all that [`XorState::append`] has written. Its first two bytes are only a placeholder
/// for the count, because updating them would write to another cache line.
#[derive(Clone, Copy, Debug)]
pub struct XorState {
    timestamp_ms: i64,
    delta: u64,
    value_bits: u64,
    count: u16,
    leading: u8,
    trailing: u8,
    /// Number of unused bits in the last byte.
    free: u8,
}

impl Default for XorState {
    fn default() -> XorState {
        XorState { timestamp_ms: 0, delta: 0, value_bits: 0, count: 0, leading: NO_WINDOW, trailing: 0, free: 0 }
    }
}

impl XorState {
    /// Decodes a chunk to continue it, and replaces `chunk` by its bytes. Bits after the last sample are dropped.
    pub fn decode(encoded: &[u8], chunk: &mut Vec<u8>) -> Result<XorState, DecodeError> {
        chunk.clear();
        let mut decoder = XorDecoder::new(encoded)?;
        while decoder.next()?.is_some() {}
        let Some(end) = decoder.end() else { return Ok(XorState::default()) };
        let used = end.position_bits.div_ceil(8);
        let free = (used * 8 - end.position_bits) as u8;
        chunk.extend_from_slice(&encoded[..used]);
        chunk[used - 1] &= 0xff << free;
        let (leading, trailing) = end.window.unwrap_or((NO_WINDOW, 0));
        Ok(XorState {
            timestamp_ms: end.timestamp_ms,
            delta: end.delta,
            value_bits: end.value_bits,
            count: u16::from_be_bytes([encoded[0], encoded[1]]),
            leading,
            trailing,
            free,
        })
    }

    /// Appends the chunk and the state to `out`, for [`XorState::resume`]. Decoders ignore the state.
    pub fn save(&self, chunk: &[u8], out: &mut Vec<u8>) {
        self.copy_first(chunk, self.count, out);
        if self.count > 0 {
            for field in [self.timestamp_ms.cast_unsigned(), self.delta, self.value_bits] {
                out.extend_from_slice(&field.to_le_bytes());
            }
            out.extend_from_slice(&[self.leading, self.trailing, self.free]);
        }
    }

    /// Number of bytes that [`XorState::save`] writes.
    pub fn saved_bytes(&self, chunk: &[u8]) -> usize {
        if self.count > 0 { chunk.len() + SAVED_BYTES } else { HEADER_BYTES }
    }

    /// Returns the state and the chunk that [`XorState::save`] has written, without decoding the samples. It checks
    /// only that appending cannot panic, so the caller needs a checksum.
    pub fn resume(saved: &[u8]) -> Option<(XorState, &[u8])> {
        let count = u16::from_be_bytes(*saved.first_chunk()?);
        if count == 0 {
            return Some((XorState::default(), &[]));
        }
        let (chunk, state) = saved.split_last_chunk::<SAVED_BYTES>()?;
        let (&[timestamp_ms, delta, value_bits], &[leading, trailing, free]) = state.as_chunks() else { return None };
        let has_timestamp = chunk.get(HEADER_BYTES..)?.iter().take(TIMESTAMP_BYTES_MAX).any(|byte| byte & 0x80 == 0);
        let has_window = leading < 32 && trailing < 64 - leading;
        if !has_timestamp || !(has_window || leading == NO_WINDOW) || free > 7 || chunk.len() <= HEADER_BYTES + 8 {
            return None;
        }
        let state = XorState {
            timestamp_ms: i64::from_le_bytes(timestamp_ms),
            delta: u64::from_le_bytes(delta),
            value_bits: u64::from_le_bytes(value_bits),
            count,
            leading,
            trailing,
            free,
        };
        Some((state, chunk))
    }

    /// Appends a sample to `out`, which ends with the last byte of the chunk. The bytes before that need not be there.
    /// The caller ensures that timestamps ascend.
    ///
    /// # Panics
    /// If the chunk has [`SAMPLES_PER_CHUNK_MAX`] samples.
    #[inline]
    pub fn append(&mut self, out: &mut Vec<u8>, timestamp_ms: i64, value: f64) {
        let count = self.count;
        assert!(count < SAMPLES_PER_CHUNK_MAX, "chunk is full: {count} samples");
        let delta = timestamp_ms.wrapping_sub(self.timestamp_ms).cast_unsigned();
        match count {
            0 => self.put_first(out, timestamp_ms, value.to_bits()),
            1 => {
                self.put_uvarint(out, delta);
                self.put_value(out, value.to_bits());
            }
            _ => {
                self.put_delta_change(out, delta.wrapping_sub(self.delta).cast_signed());
                self.put_value(out, value.to_bits());
            }
        }
        self.timestamp_ms = timestamp_ms;
        self.value_bits = value.to_bits();
        self.delta = if count == 0 { 0 } else { delta };
        self.count = count + 1;
    }

    pub fn sample_count(&self) -> u16 {
        self.count
    }

    pub fn last(&self) -> Option<(i64, f64)> {
        (self.count > 0).then(|| (self.timestamp_ms, f64::from_bits(self.value_bits)))
    }

    /// Timestamp of the first sample, decoded from the chunk.
    pub fn first_timestamp(&self, chunk: &[u8]) -> Option<i64> {
        // The first sample starts with a varint.
        (self.count > 0).then(|| {
            let mut n = 0u64;
            for (i, byte) in chunk[HEADER_BYTES..].iter().enumerate() {
                n |= u64::from(byte & 0x7f) << (7 * i);
                if byte & 0x80 == 0 {
                    break;
                }
            }
            (n >> 1).cast_signed() ^ -((n & 1).cast_signed())
        })
    }

    /// Writes the count into a chunk that has samples. Then decoders can read it.
    pub fn put_count(&self, chunk: &mut [u8]) {
        chunk[..HEADER_BYTES].copy_from_slice(&self.count.to_be_bytes());
    }

    /// Appends a copy of the chunk's first `sample_count` samples to `out`. This is possible because a chunk only
    /// grows at its end. The bytes after these samples are ignored by decoders.
    pub fn copy_first(&self, chunk: &[u8], sample_count: u16, out: &mut Vec<u8>) {
        out.extend_from_slice(&sample_count.min(self.count).to_be_bytes());
        out.extend_from_slice(chunk.get(HEADER_BYTES..).unwrap_or_default());
    }

    /// Appends a chunk with only the last sample to `out`, or nothing if the chunk is empty.
    pub fn copy_last(&self, out: &mut Vec<u8>) {
        let Some((timestamp_ms, value)) = self.last() else { return };
        out.extend_from_slice(&1u16.to_be_bytes());
        let mut n = zigzag(timestamp_ms);
        while n >= 0x80 {
            out.push((n & 0x7f | 0x80) as u8);
            n >>= 7;
        }
        out.push(n as u8);
        out.extend_from_slice(&value.to_bits().to_be_bytes());
    }

    fn put(&mut self, out: &mut Vec<u8>, bits: u64, n: u32) {
        self.free = put_bits(out, self.free, bits, n);
    }

    fn put_first(&mut self, out: &mut Vec<u8>, timestamp_ms: i64, value_bits: u64) {
        self.put(out, 0, 16);
        self.put_uvarint(out, zigzag(timestamp_ms));
        self.put(out, value_bits, 64);
    }

    fn put_uvarint(&mut self, out: &mut Vec<u8>, n: u64) {
        write_uvarint(n, |byte| self.put(out, byte.into(), 8));
    }

    /// The largest positive value of each range is one more than two's complement allows. Decoders handle this.
    fn put_delta_change(&mut self, out: &mut Vec<u8>, change: i64) {
        let fits = |n: u32| (1 - (1 << (n - 1))..=1 << (n - 1)).contains(&change);
        let low = |n: u32| change.cast_unsigned() & ((1 << n) - 1);
        if change == 0 {
            self.put(out, 0, 1);
        } else if fits(14) {
            self.put(out, 0b10 << 14 | low(14), 16);
        } else if fits(17) {
            self.put(out, 0b110 << 17 | low(17), 20);
        } else if fits(20) {
            self.put(out, 0b1110 << 20 | low(20), 24);
        } else {
            self.put(out, 0b1111, 4);
            self.put(out, change.cast_unsigned(), 64);
        }
    }

    fn put_value(&mut self, out: &mut Vec<u8>, value_bits: u64) {
        let differing = value_bits ^ self.value_bits;
        if differing == 0 {
            self.put(out, 0, 1);
            return;
        }
        // The number of leading zeros has five bits.
        let leading = differing.leading_zeros().min(31) as u8;
        let trailing = differing.trailing_zeros() as u8;
        if self.leading != NO_WINDOW && leading >= self.leading && trailing >= self.trailing {
            let significant = 64 - u32::from(self.leading) - u32::from(self.trailing);
            self.put_joined(out, 0b10, 2, differing >> self.trailing, significant);
            return;
        }
        self.leading = leading;
        self.trailing = trailing;
        let significant = 64 - u32::from(leading) - u32::from(trailing);
        // Six bits store 1 to 64, with 64 as 0.
        let header = 0b11 << 11 | u64::from(leading) << 6 | u64::from(significant & 63);
        self.put_joined(out, header, 13, differing >> trailing, significant);
    }

    /// Writes the header and the bits after it in one step if they fit.
    fn put_joined(&mut self, out: &mut Vec<u8>, header: u64, header_bits: u32, body: u64, body_bits: u32) {
        if header_bits + body_bits <= 64 {
            self.put(out, header << body_bits | body, header_bits + body_bits);
        } else {
            self.put(out, header, header_bits);
            self.put(out, body, body_bits);
        }
    }
}
