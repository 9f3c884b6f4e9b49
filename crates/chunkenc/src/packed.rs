//! Packed chunks: the floats of one row of a Parquet block, with the bodies of its two pages as they are in the files.
//!
//! ```text
//! chunk = count u16 · scale u8 · values' plain size · levels' size · levels · values' size · values · times
//! ```
//!
//! Sizes are varints. `values` leave out staleness markers, which `levels` place. They are compressed with zstd: scaled
//! integers in `DELTA_BINARY_PACKED`, or else floats in `BYTE_STREAM_SPLIT`. `times` are in `DELTA_BINARY_PACKED`.

mod delta;
mod levels;

use std::cell::RefCell;
use std::ops::{Range, RangeInclusive};

use model::varint::put_uvarint;
use zstd::bulk::{Compressor, Decompressor};

use crate::cursor::Cursor;
use crate::{DecodeError, Scale};

pub use self::levels::put_level_run;

pub const PACKED_SAMPLES_MAX: usize = 1 << 15;
/// The value of the scale byte if the values are floats.
const FLOATS: u8 = 0xff;
const ZSTD_LEVEL: i32 = 3;

/// The values of a packed chunk, still compressed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PackedValues<'a> {
    /// Number of samples, including staleness markers.
    pub count: u16,
    /// `None` for floats.
    pub scale: Option<Scale>,
    /// Parquet's definition levels.
    pub levels: &'a [u8],
    pub compressed: &'a [u8],
    /// Size of `compressed` after decompression.
    pub plain_bytes: usize,
}

/// Encodes packed chunks, and reuses its memory.
pub struct Packer {
    zstd: Compressor<'static>,
    present: Vec<f64>,
    integers: Vec<i64>,
    levels: Vec<u8>,
    plain: Vec<u8>,
    compressed: Vec<u8>,
}

/// Memory for decoding. Creating zstd's context takes longer than decoding a chunk, so each thread keeps one.
#[derive(Default)]
struct Unpacker {
    zstd: Decompressor<'static>,
    plain: Vec<u8>,
    integers: Vec<i64>,
}

thread_local! {
    static UNPACKER: RefCell<Unpacker> = RefCell::default();
}

/// Appends the samples of a packed chunk, and returns their number. After an error, nothing is appended.
pub fn decode_packed(chunk: &[u8], timestamps: &mut Vec<i64>, values: &mut Vec<f64>) -> Result<usize, DecodeError> {
    decode_packed_in(chunk, i64::MIN..=i64::MAX, timestamps, values)
}

/// Like [`decode_packed`], with only the samples in `range`. A chunk spans hours, of which many queries need little.
pub fn decode_packed_in(
    chunk: &[u8],
    range: RangeInclusive<i64>,
    timestamps: &mut Vec<i64>,
    values: &mut Vec<f64>,
) -> Result<usize, DecodeError> {
    let (packed, times) = PackedValues::split(chunk)?;
    let start = timestamps.len();
    let wanted = decode_packed_times(times, packed.count, timestamps).and_then(|()| {
        let from = timestamps[start..].partition_point(|t| t < range.start());
        let to = from + timestamps[start + from..].partition_point(|t| t <= range.end());
        packed.decode(from..to, values)?;
        Ok(from..to)
    });
    let Range { start: from, end: to } = wanted.inspect_err(|_| timestamps.truncate(start))?;
    timestamps.truncate(start + to);
    timestamps.drain(start..start + from);
    Ok(to - from)
}

/// Appends the `count` timestamps that rows share. After an error, the list may have grown.
pub fn decode_packed_times(encoded: &[u8], count: u16, timestamps: &mut Vec<i64>) -> Result<(), DecodeError> {
    delta::decode(encoded, count.into(), 0..count.into(), timestamps).ok_or(DecodeError::Packed("timestamps"))
}

impl<'a> PackedValues<'a> {
    /// Splits a chunk into its values and its encoded timestamps.
    pub fn split(chunk: &'a [u8]) -> Result<(PackedValues<'a>, &'a [u8]), DecodeError> {
        let ([high, low, scale], rest) =
            chunk.split_first_chunk().ok_or(DecodeError::NoHeader { bytes: chunk.len() })?;
        let corrupt = DecodeError::Packed("header");
        let count = u16::from_be_bytes([*high, *low]);
        let scale = if *scale == FLOATS { None } else { Some(Scale::new(*scale).ok_or(corrupt)?) };
        let mut cursor = Cursor::new(rest);
        let plain_bytes = cursor.uvarint().and_then(|bytes| usize::try_from(bytes).ok()).ok_or(corrupt)?;
        let levels = cursor.text().ok_or(corrupt)?;
        let compressed = cursor.text().ok_or(corrupt)?;
        // This bounds what zstd may write.
        let samples = usize::from(count);
        if !(1..=PACKED_SAMPLES_MAX).contains(&samples) || plain_bytes > delta::bytes_max(samples) {
            return Err(corrupt);
        }
        Ok((PackedValues { count, scale, levels, compressed, plain_bytes }, cursor.rest))
    }

    /// Writes the start of a chunk. The encoded timestamps complete it.
    pub fn put(&self, out: &mut Vec<u8>) {
        out.extend_from_slice(&self.count.to_be_bytes());
        out.push(self.scale.map_or(FLOATS, Scale::digits));
        put_uvarint(out, self.plain_bytes as u64);
        for part in [self.levels, self.compressed] {
            put_uvarint(out, part.len() as u64);
            out.extend_from_slice(part);
        }
    }

    /// Appends the values at the positions `wanted`, which are less than their count, or nothing after an error.
    pub fn decode(&self, wanted: Range<usize>, values: &mut Vec<f64>) -> Result<(), DecodeError> {
        UNPACKER.with_borrow_mut(|unpacker| unpacker.unpack(self, wanted, values))
    }

    /// The number of staleness markers.
    pub fn markers(&self) -> Result<usize, DecodeError> {
        levels::count_markers(self.levels, usize::from(self.count)).ok_or(DecodeError::Packed("levels"))
    }
}

impl Default for Packer {
    fn default() -> Packer {
        Packer {
            zstd: Compressor::new(ZSTD_LEVEL).expect("a valid level"),
            present: Vec::new(),
            integers: Vec::new(),
            levels: Vec::new(),
            plain: Vec::new(),
            compressed: Vec::new(),
        }
    }
}

impl Packer {
    /// Encodes at least one sample, and at most [`PACKED_SAMPLES_MAX`].
    pub fn pack(&mut self, timestamps: &[i64], values: &[f64]) -> Vec<u8> {
        assert!(timestamps.len() == values.len() && (1..=PACKED_SAMPLES_MAX).contains(&values.len()));
        self.levels.clear();
        levels::encode(values, &mut self.levels);
        self.present.clear();
        self.present.extend(values.iter().filter(|value| !model::is_stale(**value)));
        self.plain.clear();
        let scale = Scale::find(&self.present, &mut self.integers);
        if scale.is_some() {
            delta::encode(&self.integers, &mut self.plain);
        } else {
            for byte in 0..8 {
                self.plain.extend(self.present.iter().map(|value| (value.to_bits() >> (8 * byte)) as u8));
            }
        }
        self.compressed.clear();
        self.compressed.reserve(zstd::zstd_safe::compress_bound(self.plain.len()));
        self.zstd.compress_to_buffer(&self.plain, &mut self.compressed).expect("room for the worst case");

        let Packer { levels, compressed, plain, .. } = self;
        let mut chunk = Vec::with_capacity(64 + compressed.len() + timestamps.len());
        let count = values.len() as u16;
        PackedValues { count, scale, levels, compressed, plain_bytes: plain.len() }.put(&mut chunk);
        delta::encode(timestamps, &mut chunk);
        chunk
    }
}

impl Unpacker {
    /// Appends the values at the positions `wanted`, or nothing after an error.
    fn unpack(
        &mut self,
        packed: &PackedValues<'_>,
        wanted: Range<usize>,
        out: &mut Vec<f64>,
    ) -> Result<(), DecodeError> {
        let corrupt = DecodeError::Packed("values");
        let markers = packed.markers()?;
        let present = usize::from(packed.count) - markers;
        if self.plain.len() < packed.plain_bytes {
            self.plain.resize(packed.plain_bytes, 0);
        }
        let plain = &mut self.plain[..packed.plain_bytes];
        if self.zstd.decompress_to_buffer(packed.compressed, plain).ok() != Some(packed.plain_bytes) {
            return Err(corrupt);
        }
        // Markers shift the positions.
        let needed = if markers == 0 { wanted.clone() } else { 0..present };
        match packed.scale {
            Some(scale) => {
                self.integers.clear();
                delta::decode(plain, present, needed, &mut self.integers).ok_or(corrupt)?;
                let values = self.integers.iter().map(|integer| scale.to_float(*integer));
                append(packed.levels, markers, wanted, values, out);
            }
            None if plain.len() == 8 * present => {
                let streams: [&[u8]; 8] = std::array::from_fn(|byte| &plain[byte * present..][needed.clone()]);
                let value = |at: usize| f64::from_le_bytes(std::array::from_fn(|byte| streams[byte][at]));
                append(packed.levels, markers, wanted, (0..needed.len()).map(value), out);
            }
            None => return Err(corrupt),
        }
        Ok(())
    }
}

/// Without staleness markers, `values` are only the wanted values. With markers, they are all values except the
/// markers.
fn append(levels: &[u8], markers: usize, wanted: Range<usize>, values: impl Iterator<Item = f64>, out: &mut Vec<f64>) {
    if markers == 0 {
        return out.extend(values);
    }
    let start = out.len();
    levels::insert_markers(levels, values, out);
    out.truncate(start + wanted.end);
    out.drain(start..start + wanted.start);
}

#[cfg(test)]
mod tests;
