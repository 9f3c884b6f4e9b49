//! Encodes XOR2 chunks.

use model::varint::{write_uvarint, zigzag};

use super::{
    FIRST_CHANGE_MAX, FIRST_START_KNOWN, HEADER_BYTES, STALE_NAN, START_BYTE, StartSample, VARYING_BITS, Xor2Decoder,
};
use crate::bits::put_bits;
use crate::{DecodeError, SAMPLES_PER_CHUNK_MAX};

/// The value of `leading` before the first window.
const NO_WINDOW: u8 = 0xff;

/// Encodes an XOR2 chunk.
#[derive(Clone, Debug)]
pub struct Xor2Encoder {
    bytes: Vec<u8>,
    start_ms: i64,
    timestamp_ms: i64,
    delta: u64,
    /// Value of the last sample other than a staleness marker.
    value_bits: u64,
    /// Value of the last sample.
    last_bits: u64,
    /// Distance from the last start timestamp to the timestamp of the sample before.
    start_distance: i64,
    /// Index of the first sample whose start timestamp changed; 0 if there is none.
    first_change: u16,
    leading: u8,
    trailing: u8,
    /// Number of unused bits in the last byte.
    free: u8,
}

impl Default for Xor2Encoder {
    fn default() -> Xor2Encoder {
        Xor2Encoder::new()
    }
}

impl Xor2Encoder {
    /// Creates an empty chunk.
    pub fn new() -> Xor2Encoder {
        Xor2Encoder {
            bytes: vec![0; HEADER_BYTES],
            start_ms: 0,
            timestamp_ms: 0,
            delta: 0,
            value_bits: 0,
            last_bits: 0,
            start_distance: 0,
            first_change: 0,
            leading: NO_WINDOW,
            trailing: 0,
            free: 0,
        }
    }

    /// Continues an encoded chunk. Appending gives the same bytes as a single encoder. Bits after the last sample are
    /// dropped.
    pub fn from_bytes(bytes: &[u8]) -> Result<Xor2Encoder, DecodeError> {
        let mut decoder = Xor2Decoder::new(bytes)?;
        while decoder.next()?.is_some() {}
        let Some(end) = decoder.end() else { return Ok(Xor2Encoder::new()) };
        let used = end.position_bits.div_ceil(8);
        let free = (used * 8 - end.position_bits) as u8;
        let mut own = bytes[..used].to_vec();
        let last = own.last_mut().expect("a sample takes bytes");
        *last &= 0xff << free;
        let (leading, trailing) = end.window.unwrap_or((NO_WINDOW, 0));
        // The header may announce a change after the last sample.
        let first_change = if end.first_change < end.sample_count { end.first_change } else { 0 };
        own[START_BYTE] = own[START_BYTE] & FIRST_START_KNOWN | first_change as u8;
        Ok(Xor2Encoder {
            bytes: own,
            start_ms: end.start_ms,
            timestamp_ms: end.timestamp_ms,
            delta: end.delta,
            value_bits: end.value_bits,
            last_bits: end.last_bits,
            start_distance: end.start_distance,
            first_change,
            leading,
            trailing,
            free,
        })
    }

    /// Appends a sample. `start_ms` is 0 if the start timestamp is unknown. The caller ensures that timestamps
    /// ascend.
    ///
    /// # Panics
    /// If the chunk has [`SAMPLES_PER_CHUNK_MAX`] samples.
    pub fn append(&mut self, start_ms: i64, timestamp_ms: i64, value: f64) {
        let count = self.sample_count();
        assert!(count < SAMPLES_PER_CHUNK_MAX, "chunk is full: {count} samples");
        let value_bits = value.to_bits();
        let delta = timestamp_ms.wrapping_sub(self.timestamp_ms).cast_unsigned();
        match count {
            0 => self.put_first(start_ms, timestamp_ms, value_bits),
            1 => {
                self.put_uvarint(delta);
                self.put_value(value_bits);
            }
            _ => self.put_joint(delta.wrapping_sub(self.delta).cast_signed(), value_bits),
        }
        if count > 0 {
            self.put_start(count, start_ms);
        }
        self.start_ms = start_ms;
        self.timestamp_ms = timestamp_ms;
        self.delta = if count == 0 { 0 } else { delta };
        self.last_bits = value_bits;
        if value_bits != STALE_NAN {
            self.value_bits = value_bits;
        }
        self.bytes[..2].copy_from_slice(&(count + 1).to_be_bytes());
    }

    pub fn sample_count(&self) -> u16 {
        u16::from_be_bytes([self.bytes[0], self.bytes[1]])
    }

    /// The encoded chunk. It is valid at any time.
    pub fn bytes(&self) -> &[u8] {
        &self.bytes
    }

    pub fn last(&self) -> Option<StartSample> {
        (self.sample_count() > 0).then(|| (self.start_ms, self.timestamp_ms, f64::from_bits(self.last_bits)))
    }

    /// Returns the finished chunk without spare memory.
    pub fn into_bytes(mut self) -> Vec<u8> {
        self.bytes.shrink_to_fit();
        self.bytes
    }

    fn put(&mut self, bits: u64, n: u32) {
        self.free = put_bits(&mut self.bytes, self.free, bits, n);
    }

    fn put_uvarint(&mut self, n: u64) {
        write_uvarint(n, |byte| self.put(byte.into(), 8));
    }

    fn put_first(&mut self, start_ms: i64, timestamp_ms: i64, value_bits: u64) {
        self.put_uvarint(zigzag(timestamp_ms));
        self.put(value_bits, 64);
        if start_ms != 0 {
            self.put_uvarint(zigzag(timestamp_ms.wrapping_sub(start_ms)));
            self.bytes[START_BYTE] = FIRST_START_KNOWN;
        }
    }

    /// Encodes timestamp and value of any sample after the second.
    fn put_joint(&mut self, change: i64, value_bits: u64) {
        let low = |n: u32| change.cast_unsigned() & ((1 << n) - 1);
        let fits = |n: u32| (-(1 << (n - 1))..1 << (n - 1)).contains(&change);
        if change == 0 {
            if value_bits == STALE_NAN {
                self.put(0b11111, 5);
            } else if value_bits == self.value_bits {
                self.put(0, 1);
            } else {
                self.put(0b10, 2);
                self.put_window((0, 1), (1, 1), value_bits ^ self.value_bits);
            }
            return;
        }
        if fits(13) {
            self.put(0b110 << 13 | low(13), 16);
        } else if fits(20) {
            self.put(0b1110 << 20 | low(20), 24);
        } else {
            self.put(0b11110, 5);
            self.put(change.cast_unsigned(), 64);
        }
        self.put_value(value_bits);
    }

    fn put_value(&mut self, value_bits: u64) {
        if value_bits == STALE_NAN {
            self.put(0b111, 3);
        } else if value_bits == self.value_bits {
            self.put(0, 1);
        } else {
            self.put_window((0b10, 2), (0b110, 3), value_bits ^ self.value_bits);
        }
    }

    /// Encodes the differing bits after the prefix for the current window or for a new one.
    fn put_window(&mut self, same: (u64, u32), new: (u64, u32), differing: u64) {
        let leading = differing.leading_zeros().min(31) as u8;
        let trailing = differing.trailing_zeros() as u8;
        if self.leading != NO_WINDOW && leading >= self.leading && trailing >= self.trailing {
            self.put(same.0, same.1);
            self.put(differing >> self.trailing, 64 - u32::from(self.leading) - u32::from(self.trailing));
            return;
        }
        (self.leading, self.trailing) = (leading, trailing);
        let significant = 64 - u32::from(leading) - u32::from(trailing);
        self.put(new.0, new.1);
        self.put(u64::from(leading) << 6 | u64::from(significant & 63), 11);
        self.put(differing >> trailing, significant);
    }

    /// Encodes the start timestamp of any sample after the first.
    fn put_start(&mut self, count: u16, start_ms: i64) {
        let distance = self.timestamp_ms.wrapping_sub(start_ms);
        if self.first_change > 0 {
            self.put_varying(distance.wrapping_sub(self.start_distance));
        } else if start_ms != self.start_ms || count == FIRST_CHANGE_MAX {
            self.first_change = count;
            self.bytes[START_BYTE] |= count as u8;
            self.put_varying(distance);
        } else {
            return;
        }
        self.start_distance = distance;
    }

    /// The largest positive value of each range is one more than two's complement allows. Decoders handle this.
    fn put_varying(&mut self, n: i64) {
        let fits = |bits: u32| (1 - (1i64 << (bits - 1))..=1 << (bits - 1)).contains(&n);
        if n == 0 {
            return self.put(0, 1);
        }
        for (ones, bits) in (1u32..).zip(&VARYING_BITS[1..8]) {
            if fits(*bits) {
                self.put((1 << (ones + 1)) - 2, ones + 1);
                return self.put(n.cast_unsigned() & ((1 << bits) - 1), *bits);
            }
        }
        self.put(0xff, 8);
        self.put(n.cast_unsigned(), 64);
    }
}
