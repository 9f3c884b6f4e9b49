//! Parquet's `DELTA_BINARY_PACKED`, with one size of blocks. Source: `Encodings.md` of parquet-format.
//!
//! ```text
//! list  = block size · miniblocks in a block · count · first value · block*      all varints, the last one zigzag
//! block = least difference · a width for each miniblock · miniblock*
//! ```
//!
//! A miniblock has the differences above the least one, with `width` bits each, lowest bit first. Sums wrap around.

use std::ops::Range;

use model::varint::{put_uvarint, put_varint};

use crate::cursor::Cursor;

const BLOCK: usize = 128;
const MINIBLOCKS: usize = 4;
const MINIBLOCK: usize = BLOCK / MINIBLOCKS;
const MINIBLOCK_BYTES_MAX: usize = MINIBLOCK * 8;
/// Size of a miniblock, with padding for a load of 16 bytes at any position in it.
const WINDOW_BYTES: usize = MINIBLOCK_BYTES_MAX + 16;

/// The most bytes that `count` values take.
pub(super) fn bytes_max(count: usize) -> usize {
    20 + count.div_ceil(BLOCK) * (10 + MINIBLOCKS * (1 + MINIBLOCK_BYTES_MAX))
}

pub(super) fn encode(values: &[i64], out: &mut Vec<u8>) {
    for number in [BLOCK, MINIBLOCKS, values.len()] {
        put_uvarint(out, number as u64);
    }
    let (mut last, rest) = values.split_first().map_or((0, values), |(first, rest)| (*first, rest));
    put_varint(out, last);
    for block in rest.chunks(BLOCK) {
        let mut differences = [0; BLOCK];
        for (difference, value) in differences.iter_mut().zip(block) {
            *difference = value.wrapping_sub(last);
            last = *value;
        }
        let least = *differences[..block.len()].iter().min().expect("a block is not empty");
        for difference in &mut differences[..block.len()] {
            *difference = difference.wrapping_sub(least);
        }
        put_varint(out, least);
        let (miniblocks, _) = differences.as_chunks::<MINIBLOCK>();
        let width = |miniblock: &[i64; MINIBLOCK]| 64 - miniblock.iter().fold(0, |all, d| all | d).leading_zeros();
        out.extend(miniblocks.iter().map(|miniblock| width(miniblock) as u8));
        for miniblock in miniblocks {
            pack(miniblock, width(miniblock), out);
        }
    }
}

/// Appends those of `count` values that are at the positions `wanted`. `None` if the bytes are not such a list.
pub(super) fn decode(bytes: &[u8], count: usize, wanted: Range<usize>, out: &mut Vec<i64>) -> Option<()> {
    let mut cursor = Cursor::new(bytes);
    for expected in [BLOCK, MINIBLOCKS, count] {
        if cursor.uvarint()? != expected as u64 {
            return None;
        }
    }
    let mut last = cursor.varint()?;
    // The first value is in no miniblock. The others that are partly wanted are unpacked whole.
    let skipped = wanted.start.saturating_sub(1) / MINIBLOCK;
    let needed = wanted.end.saturating_sub(1).div_ceil(MINIBLOCK);
    let start = out.len();
    out.resize(start + 1 + (needed - skipped) * MINIBLOCK, last);
    let (before, unpacked) = out[start..].split_first_mut()?;
    let (unpacked, _) = unpacked.as_chunks_mut::<MINIBLOCK>();
    let mut padded = [0; WINDOW_BYTES];
    for first in (0..needed).step_by(MINIBLOCKS) {
        let least = cursor.varint()?;
        for (at, width) in (first..needed).zip(cursor.take(MINIBLOCKS)?) {
            let width = usize::from(*width);
            if width > 64 {
                return None;
            }
            let window = cursor.rest.first_chunk();
            let own = cursor.take(width * MINIBLOCK / 8)?;
            if window.is_none() {
                padded[..own.len()].copy_from_slice(own);
            }
            let window = window.unwrap_or(&padded);
            if at < skipped {
                last = last.wrapping_add(least.wrapping_mul(MINIBLOCK as i64)).wrapping_add(total(window, width));
                *before = last;
            } else {
                last = unpack(window, width, least, last, &mut unpacked[at - skipped]);
            }
        }
    }
    out.truncate(start + wanted.end - skipped * MINIBLOCK);
    out.drain(start..start + wanted.start - skipped * MINIBLOCK);
    Some(())
}

fn pack(miniblock: &[i64; MINIBLOCK], width: u32, out: &mut Vec<u8>) {
    let mut pending = 0u128;
    let mut pending_bits = 0;
    for difference in miniblock {
        pending |= u128::from(difference.cast_unsigned()) << pending_bits;
        pending_bits += width;
        if pending_bits >= 64 {
            out.extend_from_slice(&(pending as u64).to_le_bytes());
            pending >>= 64;
            pending_bits -= 64;
        }
    }
    out.extend_from_slice(&pending.to_le_bytes()[..pending_bits as usize / 8]);
}

/// The sum of the numbers of a miniblock, without unpacking them if their width is a usual one.
fn total(window: &[u8; WINDOW_BYTES], width: usize) -> i64 {
    macro_rules! by_width {
        ($($constant:literal)*) => {
            match width {
                0 => 0,
                1 => (word(window, 0) as u32).count_ones().into(),
                $($constant => total_in_lanes(window, $constant),)*
                _ => unpack(window, width, 0, 0, &mut [0; MINIBLOCK]),
            }
        };
    }
    by_width!(2 3 4 5 6 7 8 9 10 11 12 13 14)
}

/// Adds several numbers with each addition. Every second number is masked out, which leaves space for the carries if
/// `width` is at least 2. Four numbers fit into a word at any bit if `width` is at most 14.
#[inline(always)]
fn total_in_lanes(window: &[u8; WINDOW_BYTES], width: usize) -> i64 {
    let in_word = if width <= 8 { 8 } else { 4 };
    let lanes = (0..in_word / 2).map(|lane| 2 * width * lane);
    let mask = lanes.clone().fold(0, |mask, shift| mask | ((1 << width) - 1) << shift);
    let mut even = 0;
    let mut odd = 0;
    for at in 0..MINIBLOCK / in_word {
        let numbers = word(window, at * in_word * width);
        even += numbers & mask;
        odd += numbers >> width & mask;
    }
    let lane = |sums: u64, shift: usize| sums >> shift & ((1 << (2 * width)) - 1);
    lanes.map(|shift| lane(even, shift) + lane(odd, shift)).sum::<u64>().cast_signed()
}

/// Returns at least 57 bits, starting at `bit`.
#[inline(always)]
fn word(window: &[u8; WINDOW_BYTES], bit: usize) -> u64 {
    u64::from_le_bytes(*window[bit / 8..].first_chunk().expect("within the window")) >> (bit % 8)
}

/// Returns the last value. The usual widths get code with constant shifts.
fn unpack(window: &[u8; WINDOW_BYTES], width: usize, least: i64, last: i64, out: &mut [i64; MINIBLOCK]) -> i64 {
    macro_rules! by_width {
        ($($constant:literal)*) => {
            match width {
                $($constant => sum_up(window, $constant, least, last, out),)*
                _ => sum_up(window, width, least, last, out),
            }
        };
    }
    by_width!(0 1 2 3 4 5 6 7 8 9 10 11 12 13 14 15 16)
}

#[inline(always)]
fn sum_up(window: &[u8; WINDOW_BYTES], width: usize, least: i64, mut last: i64, out: &mut [i64; MINIBLOCK]) -> i64 {
    let mask = ((1u128 << width) - 1) as u64;
    for (at, value) in out.iter_mut().enumerate() {
        let bit = at * width;
        // The remainder changes nothing, and saves the check of bounds.
        let from = &window[bit / 8 % MINIBLOCK_BYTES_MAX..];
        let bits = if width <= 56 {
            u64::from_le_bytes(*from.first_chunk().expect("within the window")) >> (bit % 8)
        } else {
            (u128::from_le_bytes(*from.first_chunk().expect("within the window")) >> (bit % 8)) as u64
        };
        last = last.wrapping_add(least.wrapping_add((bits & mask).cast_signed()));
        *value = last;
    }
    last
}
