//! Columns of numbers: their width in bytes, then the lowest byte of each number, then the next. Equal bytes are then
//! neighbours, which zstd packs well, and reading has no branches.

pub(super) fn put(numbers: impl Iterator<Item = u64> + Clone, out: &mut Vec<u8>) {
    let bits = u64::BITS - numbers.clone().fold(0, |all, n| all | n).leading_zeros();
    let width = bits.div_ceil(8) as u8;
    out.push(width);
    for byte in 0..width {
        out.extend(numbers.clone().map(|n| (n >> (8 * byte)) as u8));
    }
}

/// Replaces the content of `into` with the next column of `rest`.
pub(super) fn take(rest: &mut &[u8], count: usize, into: &mut Vec<u64>) -> Option<()> {
    let width = usize::from(*rest.split_off_first().filter(|width| **width <= 8)?);
    let bytes = rest.split_off(..width * count)?;
    into.clear();
    into.resize(count, 0);
    for byte in 0..width {
        for (n, part) in into.iter_mut().zip(&bytes[byte * count..]) {
            *n |= u64::from(*part) << (8 * byte);
        }
    }
    Some(())
}

/// Upper bound for the size of a column.
pub(super) fn bytes_max(count: usize) -> usize {
    1 + 8 * count
}
