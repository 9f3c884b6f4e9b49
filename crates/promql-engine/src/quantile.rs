//! Quantiles of long lists, with checks for cancellation in between.

use super::error::QueryError;
use super::go_sort;
use super::limits::Ticker;
use super::math;

/// Like [`math::quantile`], which is used for short lists.
pub(crate) fn quantile(q: f64, values: &mut [f64], ticker: &mut Ticker) -> Result<f64, QueryError> {
    if !Ticker::is_long(values.len()) {
        ticker.tick(values.len())?;
        return Ok(math::quantile(q, values));
    }
    let mut interrupted = None;
    let found = math::quantile_with(q, values.len(), |at| {
        nth(values, at, ticker).unwrap_or_else(|error| {
            interrupted = Some(error);
            0.0
        })
    });
    interrupted.map_or(Ok(found), Err)
}

/// Whether the values contain -0. Sorting treats 0 and -0 as equal, so the sign of a zero quantile depends on their
/// order.
pub(crate) fn has_signed_zero(values: &[f64]) -> bool {
    values.iter().any(|v| v.to_bits() == (-0.0f64).to_bits())
}

/// The quantile with the correct sign of zero. As Prometheus: the values are sorted in the same way as in Go.
pub(crate) fn quantile_in_order(q: f64, values: &mut [f64], ticker: &mut Ticker) -> Result<f64, QueryError> {
    go_sort::sort(values, ticker, |a, b| a.is_nan() || a < b)?;
    Ok(math::quantile_with(q, values.len(), |at| values[at]))
}

/// Maps values to integers in the same order: NaN first, then ascending; 0 and -0 are equal.
fn order(v: f64) -> u64 {
    const SIGN: u64 = 1 << 63;
    if v.is_nan() {
        return 0;
    }
    let bits = (v + 0.0).to_bits();
    if bits & SIGN == 0 { bits | SIGN } else { !bits }
}

/// The value of rank `n`, counted from 0. Finds its key by radix selection, 16 bits at a time.
fn nth(values: &[f64], n: usize, ticker: &mut Ticker) -> Result<f64, QueryError> {
    const BITS: u32 = 16;
    let mut prefix = 0u64;
    let mut rank = n;
    let mut found = math::quantile(0.0, &mut []);
    for shift in [48, 32, 16, 0] {
        let mut counts = vec![0usize; 1 << BITS];
        ticker.each_part(values, |part| {
            for v in part {
                let key = order(*v);
                // Only count values whose higher bits match those found so far.
                if shift == 48 || key >> (shift + BITS) == prefix {
                    counts[(key >> shift & 0xffff) as usize] += 1;
                    found = *v;
                }
            }
        })?;
        let mut digit = 0;
        for (at, count) in (0u64..).zip(&counts) {
            if rank < *count {
                digit = at;
                break;
            }
            rank -= count;
        }
        prefix = prefix << BITS | digit;
    }
    ticker.each_part(values, |part| {
        if let Some(v) = part.iter().find(|v| order(**v) == prefix) {
            found = *v;
        }
    })?;
    Ok(found)
}

#[cfg(test)]
mod tests {
    use super::super::limits::Interrupt;
    use super::*;

    #[test]
    fn radix_selection_gives_the_same_quantiles() {
        let mut x = 7u64;
        let mut values: Vec<f64> = (0..100_000)
            .map(|_| {
                x = x.wrapping_mul(0x5851_f42d_4c95_7f2d).wrapping_add(0x1405_7b7e_f767_814f);
                match x >> 60 {
                    0 => f64::NAN,
                    1 => f64::NEG_INFINITY,
                    2 => -0.0,
                    3..8 => -((x >> 40) as f64),
                    _ => (x >> 40) as f64 / 8.0,
                }
            })
            .collect();
        let mut ticker = Ticker::new(&Interrupt::default());
        for q in [0.0, 0.01, 0.1, 0.123_456, 0.25, 0.5, 0.75, 0.9, 0.999, 1.0, -1.0, 2.0] {
            let found = quantile(q, &mut values, &mut ticker).unwrap();
            let expected = math::quantile(q, &mut values.clone());
            assert!(found == expected || found.is_nan() && expected.is_nan(), "{q}: {found}, not {expected}");
        }
    }
}
