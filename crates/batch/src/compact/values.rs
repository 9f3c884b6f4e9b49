//! Values of floats in the compact form: a tag for each, and for some tags further bytes. Every bit is kept.
//!
//! | tag | value |
//! |---|---|
//! | 0 to 63 | this integer |
//! | 64 + 8 × scale + n | an integer of n bytes, divided by `SCALES[scale]` |
//! | 127 | the eight bytes of the float |
//! | 128 + slot | the last value of the batch that had further bytes and this slot |

use crate::parse::BatchCursor;

const DECIMAL: u8 = 64;
const FLOAT: u8 = 127;
const RECENT: u8 = 128;
/// Divisors for integers: 1, and those for seconds that were measured in ms, µs or ns.
const SCALES: [f64; 4] = [1.0, 1e3, 1e6, 1e9];
/// A longer integer would save nothing.
const INTEGER_BYTES_MAX: usize = 7;

/// The bits of recent values by their slot.
pub(super) struct RecentValues([u64; 128]);

impl Default for RecentValues {
    fn default() -> RecentValues {
        RecentValues([0; 128])
    }
}

fn slot(bits: u64) -> u8 {
    (bits.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 57) as u8
}

fn decimal(integer: i64, scale: f64) -> u64 {
    (integer as f64 / scale).to_bits()
}

impl RecentValues {
    /// Returns the tag of a value, and appends its further bytes.
    #[inline]
    pub(super) fn put(&mut self, bits: u64, bytes: &mut Vec<u8>) -> u8 {
        let value = f64::from_bits(bits);
        let small = value as u8;
        if small < DECIMAL && f64::from(small).to_bits() == bits {
            return small;
        }
        let slot = slot(bits);
        if std::mem::replace(&mut self.0[usize::from(slot)], bits) == bits {
            return RECENT + slot;
        }
        for (index, scale) in (0..).zip(SCALES) {
            let integer = (value * scale + 0.5) as i64;
            let len = 8 - integer.leading_zeros() as usize / 8;
            if len <= INTEGER_BYTES_MAX && decimal(integer, scale) == bits {
                bytes.extend_from_slice(&integer.to_le_bytes());
                bytes.truncate(bytes.len() - (8 - len));
                return DECIMAL + 8 * index + len as u8;
            }
        }
        bytes.extend_from_slice(&bits.to_le_bytes());
        FLOAT
    }

    #[inline]
    pub(super) fn take(&mut self, tag: u8, bytes: &mut BatchCursor<'_>) -> Option<u64> {
        let bits = match tag {
            ..DECIMAL => return Some(f64::from(tag).to_bits()),
            RECENT.. => return Some(self.0[usize::from(tag - RECENT)]),
            FLOAT => bytes.u64()?,
            _ => {
                let digits = bytes.take(usize::from(tag % 8))?;
                let integer = digits.iter().rev().fold(0, |integer, byte| integer << 8 | i64::from(*byte));
                decimal(integer, *SCALES.get(usize::from((tag - DECIMAL) / 8))?)
            }
        };
        self.0[usize::from(slot(bits))] = bits;
        Some(bits)
    }
}
