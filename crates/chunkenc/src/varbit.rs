//! Integers of variable length, from one bit to nine bytes. Source: `tsdb/chunkenc/varbit.go`.
//!
//! A run of ones, ended by a zero unless it has eight, gives the number of bits that follow: 0, 3, 6, 9, 12, 18, 25,
//! 56 or 64.

use crate::bits::{BitReader, PEEK_BITS, put_bits};

/// Number of bits that follow a run of this many ones.
const SIZES: [u32; 9] = [0, 3, 6, 9, 12, 18, 25, 56, 64];

/// Writes a bit stream.
#[derive(Clone, Debug, Default)]
pub(crate) struct BitWriter {
    pub(crate) bytes: Vec<u8>,
    /// Number of unused bits in the last byte.
    pub(crate) free: u8,
}

impl BitWriter {
    /// Appends the low `n` bits, `1 <= n <= 64`. Higher bits must be zero.
    pub(crate) fn put(&mut self, bits: u64, n: u32) {
        self.free = put_bits(&mut self.bytes, self.free, bits, n);
    }

    /// The largest positive value of each size is one more than two's complement allows. Decoders handle this.
    pub(crate) fn put_int(&mut self, value: i64) {
        let fits = |n: u32| (1 - (1i64 << (n - 1))..=1i64 << (n - 1)).contains(&value);
        let ones = match value {
            0 => 0,
            _ => (1..8).find(|i| fits(SIZES[*i as usize])).unwrap_or(8),
        };
        self.put_sized(ones, value.cast_unsigned());
    }

    pub(crate) fn put_uint(&mut self, value: u64) {
        let bits = 64 - value.leading_zeros();
        let ones = (0..8).find(|i| bits <= SIZES[*i as usize]).unwrap_or(8);
        self.put_sized(ones, value);
    }

    fn put_sized(&mut self, ones: u32, value: u64) {
        if ones == 8 {
            self.put(0xff, 8);
            self.put(value, 64);
            return;
        }
        let size = SIZES[ones as usize];
        let prefix = (1 << (ones + 1)) - 2;
        self.put(prefix << size | value & ((1 << size) - 1), ones + 1 + size);
    }
}

/// The inverse of [`BitWriter::put_int`].
pub(crate) fn take_int(bits: &mut BitReader<'_>) -> i64 {
    let (raw, size) = take_sized(bits);
    if size == 0 || size == 64 || raw <= 1 << (size - 1) {
        return raw.cast_signed();
    }
    raw.cast_signed() - (1 << size)
}

/// Reads an integer for each item, as [`take_int`] does. Skips runs of zeros at once, so `apply` may not be called for
/// a zero. The sizes of small integers cause no branches, which the processor could not predict.
#[inline(always)]
pub(crate) fn take_ints<T>(bits: &mut BitReader<'_>, items: &mut [T], apply: impl Fn(&mut T, i64)) {
    /// Integers with up to this many leading ones take at most 32 bits.
    const ONES_MAX: u32 = 6;
    const ZEROS_MAX: u32 = PEEK_BITS - (ONES_MAX + 1 + SIZES[ONES_MAX as usize]);
    // A local copy stays in registers.
    let mut reader = *bits;
    let mut at = 0;
    while at < items.len() {
        let word = reader.peek();
        let zeros = word.leading_zeros().min(ZEROS_MAX);
        let Some(item) = items.get_mut(at + zeros as usize) else {
            reader.consume((items.len() - at) as u32);
            break;
        };
        at += zeros as usize + 1;
        reader.consume(zeros);
        let word = word << zeros;
        let ones = word.leading_ones();
        if ones > ONES_MAX {
            *bits = reader;
            apply(item, take_int(bits));
            reader = *bits;
            continue;
        }
        let size = SIZES[ones as usize];
        reader.consume(ones + 1 + size);
        // The zero that ends the ones stays in front.
        let raw = (word << ones >> (63 - size)).cast_signed();
        apply(item, raw - (i64::from(2 * raw > 1 << size) << size));
    }
    *bits = reader;
}

/// The inverse of [`BitWriter::put_uint`].
pub(crate) fn take_uint(bits: &mut BitReader<'_>) -> u64 {
    take_sized(bits).0
}

#[inline]
fn take_sized(bits: &mut BitReader<'_>) -> (u64, u32) {
    let ones = (!bits.peek()).leading_zeros().min(8);
    bits.consume((ones + 1).min(8));
    let size = SIZES[ones as usize];
    let raw = if size == 0 { 0 } else { bits.take(size) };
    (raw, size)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn integers_are_the_same_together_and_one_by_one(
            bytes in prop::collection::vec(prop_oneof![Just(0u8), Just(0), Just(0xff), any::<u8>()], 8..120),
            count in 0..200usize,
        ) {
            let mut singly = BitReader::new(&bytes, 0);
            let expected: Vec<i64> = (0..count).map(|_| take_int(&mut singly)).collect();
            let mut together = BitReader::new(&bytes, 0);
            let mut found = vec![0; count];
            take_ints(&mut together, &mut found, |item, value| *item = value);
            prop_assert_eq!((found, together.position_bits()), (expected, singly.position_bits()));
        }
    }
}
