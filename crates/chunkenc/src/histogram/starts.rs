//! Chunks of histograms with start timestamps: `EncHistogramST` (5) and `EncFloatHistogramST` (6).
//!
//! ```text
//! 2 bits counter reset information · 14 bits number of samples
//! 1 bit whether the first start timestamp is known · 7 bits index of the first sample with a written start timestamp; 0 for none
//! bits as in a chunk without start timestamps, with these additions:
//!   after the first sample, if its start timestamp is known: the distance to it as a varint
//!   after that indexed sample: the distance from the previous sample's timestamp; after later ones, its change
//! ```
//! Source: `tsdb/chunkenc/st.go`, `histogram_st.go`, `float_histogram_st.go`.

use model::varint::{read_uvarint, unzigzag, write_uvarint, zigzag};

use super::{CounterReset, HEADER_BYTES, RESET_AT};
use crate::SAMPLES_PER_CHUNK_MAX;
use crate::bits::BitReader;
use crate::varbit::{BitWriter, take_int};

/// The bits of the sample count in a chunk with start timestamps.
const COUNT_MASK: u16 = 0x3fff;
/// Largest sample index in the header. If start timestamps are equal for longer, they are written from here on.
const EQUAL_MAX: u16 = 0x7f;
const FIRST_IS_KNOWN: u8 = 0x80;
/// Offset of the header byte with the start timestamp information.
const STARTS_AT: usize = 2;

/// The format of the header.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Header {
    Plain,
    WithStarts,
}

impl Header {
    /// Maximum number of samples in a chunk.
    pub(super) fn samples_max(self) -> u16 {
        match self {
            Header::Plain => SAMPLES_PER_CHUNK_MAX,
            Header::WithStarts => COUNT_MASK,
        }
    }

    /// Number of samples; 0 if the chunk is too short.
    pub(super) fn count(self, bytes: &[u8]) -> u16 {
        bytes.first_chunk().map_or(0, |count| u16::from_be_bytes(*count)) & self.samples_max()
    }

    pub(super) fn set_count(self, bytes: &mut [u8], count: u16) {
        let others = u16::from_be_bytes([bytes[0], bytes[1]]) & !self.samples_max();
        bytes[..2].copy_from_slice(&(others | count).to_be_bytes());
    }

    pub(super) fn counter_reset(self, bytes: &[u8]) -> CounterReset {
        CounterReset::from_byte(bytes.get(self.reset_at()).copied().unwrap_or(0))
    }

    /// The header of an empty chunk.
    pub(super) fn bytes(self, counter_reset: CounterReset) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[self.reset_at()] = counter_reset.byte();
        bytes
    }

    fn reset_at(self) -> usize {
        match self {
            Header::Plain => RESET_AT,
            Header::WithStarts => 0,
        }
    }
}

/// The start timestamp of the last sample in milliseconds, and the state for encoding the next.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Starts {
    pub(super) start_ms: i64,
    /// Distance from the start timestamp to the previous sample.
    distance_ms: i64,
    /// Index of the first sample whose start timestamp is written; 0 if there is none.
    written_from: u16,
}

impl Starts {
    /// Encodes the start timestamp of sample `at`, counted from 0, after the sample. `before_ms` is the timestamp of
    /// the previous sample.
    pub(super) fn put(&mut self, out: &mut BitWriter, at: u16, before_ms: i64, timestamp_ms: i64, start_ms: i64) {
        let is_equal = start_ms == self.start_ms;
        self.start_ms = start_ms;
        if at == 0 {
            if start_ms != 0 {
                put_varint(out, timestamp_ms.wrapping_sub(start_ms));
                out.bytes[STARTS_AT] = FIRST_IS_KNOWN;
            }
            return;
        }
        let distance_ms = before_ms.wrapping_sub(start_ms);
        if self.written_from > 0 {
            out.put_int(distance_ms.wrapping_sub(self.distance_ms));
        } else if !is_equal || at == EQUAL_MAX {
            out.put_int(distance_ms);
            out.bytes[STARTS_AT] |= at.min(EQUAL_MAX) as u8;
            self.written_from = at;
        } else {
            return;
        }
        self.distance_ms = distance_ms;
    }

    /// The inverse of [`Starts::put`]. `bytes` is the chunk. Returns `None` if a distance exceeds 64 bits.
    pub(super) fn take(
        &mut self,
        bits: &mut BitReader<'_>,
        bytes: &[u8],
        at: u16,
        before_ms: i64,
        timestamp_ms: i64,
    ) -> Option<()> {
        let header = bytes[STARTS_AT];
        if at == 0 {
            if header & FIRST_IS_KNOWN != 0 {
                self.start_ms = timestamp_ms.wrapping_sub(take_varint(bits)?);
            }
            self.written_from = u16::from(header & !FIRST_IS_KNOWN);
            return Some(());
        }
        if self.written_from == 0 || at < self.written_from {
            return Some(());
        }
        let read = take_int(bits);
        self.distance_ms = if at == self.written_from { read } else { self.distance_ms.wrapping_add(read) };
        self.start_ms = before_ms.wrapping_sub(self.distance_ms);
        Some(())
    }
}

fn put_varint(out: &mut BitWriter, value: i64) {
    write_uvarint(zigzag(value), |byte| out.put(byte.into(), 8));
}

fn take_varint(bits: &mut BitReader<'_>) -> Option<i64> {
    read_uvarint(|| Ok::<_, ()>(bits.take(8) as u8)).ok()?.map(unzigzag)
}
