//! Skeletons: a subset of the floats of a series, with the count and the sum of the omitted ones.
//!
//! Time is divided into *cells*, `(T - 30m, T]`. The ends of a skeleton also end cells. A window that ends at the end of
//! a cell, and begins in the last minute of one, has either all omitted samples of a cell or none. Most functions then
//! have the same result as over all samples. `docs/internals/formats.md` has the layout.

mod cells;
mod columns;
mod decode;
mod encode;

pub use decode::{OmittedSums, decode_skeleton, skeleton_has_falls};
pub use encode::SkeletonEncoder;

/// Length of a cell.
pub const CELL_MS: i64 = 30 * 60_000;
/// A skeleton has all samples of this last part of a cell.
pub const CELL_TAIL_MS: i64 = 60_000;

/// The samples of one cell that a skeleton omits.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Omitted {
    /// Timestamp of the first sample of the cell, which is kept. A window that fits the cells contains the omitted
    /// samples if it contains that sample.
    pub after: i64,
    pub count: u32,
    /// The sum of the omitted samples, and its rounding error. Zero if sums were not decoded.
    pub sum: (f64, f64),
}

/// The flag of a skeleton that has both samples around each fall.
const HAS_FALLS: u8 = 1;
/// Stands for the scale of floats that are stored as their bits.
const NO_SCALE: u8 = u8::MAX;

/// `a + b` and the rounding error. Source: Knuth, TAOCP 2, 4.2.2, theorem B.
#[inline(always)]
pub fn two_sum(a: f64, b: f64) -> (f64, f64) {
    let s = a + b;
    let bb = s - a;
    (s, (a - (s - bb)) + (b - bb))
}

#[cfg(test)]
mod tests;
