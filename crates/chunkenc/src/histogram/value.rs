//! Encodes the numbers of histograms from sample to sample. Source: `histogram.go`, `float_histogram.go` and `xor.go`
//! in `tsdb/chunkenc`.

use crate::bits::BitReader;
use crate::varbit::{BitWriter, take_int, take_ints, take_uint};

/// A number with the state left by previous samples. Reading and writing leave the same state.
pub(crate) trait Field: Copy + std::fmt::Debug + Default + 'static {
    /// Type of the number. Unsigned counts of 64 bits are stored as signed ones with the same bits.
    type Value: Copy + std::fmt::Debug + Default + PartialOrd + 'static;

    /// Whether counts are integers.
    const INTEGER: bool;

    /// Minimum number of bits for the first value of a bucket.
    const FIRST_BITS_MIN: usize;

    /// Encodes the total count or zero count of the first sample.
    fn put_first_count(out: &mut BitWriter, value: Self::Value) -> Self;
    /// Encodes a bucket of the first sample.
    fn put_first_bucket(out: &mut BitWriter, value: Self::Value) -> Self;
    /// Encodes any number of a later sample.
    fn put_next(&mut self, out: &mut BitWriter, value: Self::Value);
    /// Encodes a count of a staleness marker after the first sample.
    fn put_stale(&mut self, out: &mut BitWriter);

    /// The inverse of `put_first_count`.
    fn take_first_count(bits: &mut BitReader<'_>) -> Self;
    /// The inverse of `put_first_bucket`.
    fn take_first_bucket(bits: &mut BitReader<'_>) -> Self;
    /// The inverse of `put_next`. Returns `None` if the bits are invalid.
    fn take_next(&mut self, bits: &mut BitReader<'_>) -> Option<()>;
    /// Calls `take_next` for each bucket.
    fn take_next_buckets(buckets: &mut [Self], bits: &mut BitReader<'_>) -> Option<()> {
        buckets.iter_mut().try_for_each(|bucket| bucket.take_next(bits))
    }

    fn value(&self) -> Self::Value;
    /// Whether one total count is less than another.
    fn count_is_less(a: Self::Value, b: Self::Value) -> bool;
    /// The absolute count of a bucket, from the previous absolute count and the stored value.
    fn absolute(before: Self::Value, stored: Self::Value) -> Self::Value;
    /// The stored value of a bucket, from the absolute counts of the previous bucket and of itself.
    fn stored(before: Self::Value, absolute: Self::Value) -> Self::Value;
}

/// Counts and bucket differences, encoded as the change of their change.
#[derive(Clone, Copy, Debug, Default)]
pub struct IntegerField {
    value: i64,
    delta: i64,
}

impl Field for IntegerField {
    type Value = i64;

    const INTEGER: bool = true;
    const FIRST_BITS_MIN: usize = 1;

    fn put_first_count(out: &mut BitWriter, value: i64) -> IntegerField {
        out.put_uint(value.cast_unsigned());
        IntegerField { value, delta: 0 }
    }

    fn put_first_bucket(out: &mut BitWriter, value: i64) -> IntegerField {
        out.put_int(value);
        IntegerField { value, delta: 0 }
    }

    fn put_next(&mut self, out: &mut BitWriter, value: i64) {
        let delta = value.wrapping_sub(self.value);
        out.put_int(delta.wrapping_sub(self.delta));
        *self = IntegerField { value, delta };
    }

    fn put_stale(&mut self, out: &mut BitWriter) {
        out.put_int(0);
    }

    fn take_first_count(bits: &mut BitReader<'_>) -> IntegerField {
        IntegerField { value: take_uint(bits).cast_signed(), delta: 0 }
    }

    fn take_first_bucket(bits: &mut BitReader<'_>) -> IntegerField {
        IntegerField { value: take_int(bits), delta: 0 }
    }

    fn take_next(&mut self, bits: &mut BitReader<'_>) -> Option<()> {
        self.delta = self.delta.wrapping_add(take_int(bits));
        self.value = self.value.wrapping_add(self.delta);
        Some(())
    }

    fn take_next_buckets(buckets: &mut [IntegerField], bits: &mut BitReader<'_>) -> Option<()> {
        take_ints(bits, buckets, |bucket, change| bucket.delta = bucket.delta.wrapping_add(change));
        for bucket in buckets {
            bucket.value = bucket.value.wrapping_add(bucket.delta);
        }
        Some(())
    }

    fn value(&self) -> i64 {
        self.value
    }

    fn count_is_less(a: i64, b: i64) -> bool {
        a.cast_unsigned() < b.cast_unsigned()
    }

    fn absolute(before: i64, stored: i64) -> i64 {
        before.wrapping_add(stored)
    }

    fn stored(before: i64, absolute: i64) -> i64 {
        absolute.wrapping_sub(before)
    }
}

/// A float, encoded as the bits that differ from the previous value, within a window.
#[derive(Clone, Copy, Debug)]
pub struct FloatField {
    bits: u64,
    /// Number of zero bits before the window; [`NO_WINDOW`] if there is none.
    leading: u8,
    /// Number of zero bits after the window.
    trailing: u8,
}

const NO_WINDOW: u8 = 0xff;

impl Default for FloatField {
    fn default() -> FloatField {
        FloatField { bits: 0, leading: NO_WINDOW, trailing: 0 }
    }
}

impl FloatField {
    fn first(bits: u64) -> FloatField {
        FloatField { bits, ..FloatField::default() }
    }
}

impl Field for FloatField {
    type Value = f64;

    const INTEGER: bool = false;
    const FIRST_BITS_MIN: usize = 64;

    fn put_first_count(out: &mut BitWriter, value: f64) -> FloatField {
        out.put(value.to_bits(), 64);
        FloatField::first(value.to_bits())
    }

    fn put_first_bucket(out: &mut BitWriter, value: f64) -> FloatField {
        FloatField::put_first_count(out, value)
    }

    fn put_next(&mut self, out: &mut BitWriter, value: f64) {
        let differing = value.to_bits() ^ self.bits;
        self.bits = value.to_bits();
        if differing == 0 {
            out.put(0, 1);
            return;
        }
        // The number of leading zeros has five bits.
        let leading = differing.leading_zeros().min(31) as u8;
        let trailing = differing.trailing_zeros() as u8;
        if self.leading != NO_WINDOW && leading >= self.leading && trailing >= self.trailing {
            out.put(0b10, 2);
            out.put(differing >> self.trailing, 64 - u32::from(self.leading) - u32::from(self.trailing));
            return;
        }
        (self.leading, self.trailing) = (leading, trailing);
        let significant = 64 - u32::from(leading) - u32::from(trailing);
        // Six bits store 1 to 64, with 64 as 0.
        out.put(0b11 << 11 | u64::from(leading) << 6 | u64::from(significant & 63), 13);
        out.put(differing >> trailing, significant);
    }

    fn put_stale(&mut self, out: &mut BitWriter) {
        self.put_next(out, 0.0);
    }

    fn take_first_count(bits: &mut BitReader<'_>) -> FloatField {
        FloatField::first(bits.take(64))
    }

    fn take_first_bucket(bits: &mut BitReader<'_>) -> FloatField {
        FloatField::first(bits.take(64))
    }

    fn take_next(&mut self, bits: &mut BitReader<'_>) -> Option<()> {
        if bits.take(1) == 0 {
            return Some(());
        }
        if bits.take(1) == 1 {
            let header = bits.take(11) as u32;
            let leading = header >> 6;
            let significant = ((header & 63).wrapping_sub(1) & 63) + 1;
            if leading + significant > 64 {
                return None;
            }
            (self.leading, self.trailing) = (leading as u8, (64 - leading - significant) as u8);
        }
        // As Prometheus: when a decoded chunk is continued, its window is assumed to have all 64 bits.
        let (leading, trailing) = if self.leading == NO_WINDOW { (0, 0) } else { (self.leading, self.trailing) };
        let significant = 64 - u32::from(leading) - u32::from(trailing);
        self.bits ^= bits.take(significant) << trailing;
        Some(())
    }

    fn value(&self) -> f64 {
        f64::from_bits(self.bits)
    }

    fn count_is_less(a: f64, b: f64) -> bool {
        a < b
    }

    fn absolute(_: f64, stored: f64) -> f64 {
        stored
    }

    fn stored(_: f64, absolute: f64) -> f64 {
        absolute
    }
}
