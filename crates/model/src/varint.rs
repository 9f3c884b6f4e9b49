//! LEB128 varints, as in Go's `encoding/binary`, protobuf and Parquet: seven bits per byte, the lowest first.

/// Makes numbers near zero small.
#[inline]
pub fn zigzag(n: i64) -> u64 {
    (n << 1 ^ n >> 63).cast_unsigned()
}

/// The inverse of [`zigzag`].
#[inline(always)]
pub fn unzigzag(n: u64) -> i64 {
    (n >> 1).cast_signed() ^ -(n & 1).cast_signed()
}

/// The number of bytes that [`put_uvarint`] appends.
#[inline]
pub fn uvarint_len(n: usize) -> usize {
    (usize::BITS - (n | 1).leading_zeros()).div_ceil(7) as usize
}

/// Writes a varint byte by byte, for streams of bits in which it may begin inside a byte.
#[inline]
pub fn write_uvarint(mut n: u64, mut put_byte: impl FnMut(u8)) {
    while n >= 0x80 {
        put_byte(n as u8 | 0x80);
        n >>= 7;
    }
    put_byte(n as u8);
}

/// Appends an unsigned number.
#[inline]
pub fn put_uvarint(out: &mut Vec<u8>, n: u64) {
    write_uvarint(n, |byte| out.push(byte));
}

/// Appends a signed number, after [`zigzag`].
#[inline]
pub fn put_varint(out: &mut Vec<u8>, n: i64) {
    put_uvarint(out, zigzag(n));
}

/// Reads a varint from any source of bytes. Returns `None` if the number exceeds 64 bits.
#[inline]
pub fn read_uvarint<E>(mut next_byte: impl FnMut() -> Result<u8, E>) -> Result<Option<u64>, E> {
    let mut n = 0;
    for i in 0..10 {
        let byte = next_byte()?;
        // The tenth byte can hold only one bit.
        if i == 9 && byte > 1 {
            break;
        }
        n |= u64::from(byte & 0x7f) << (7 * i);
        if byte < 0x80 {
            return Ok(Some(n));
        }
    }
    Ok(None)
}

/// Returns `None`, and takes nothing, if the varint is incomplete or exceeds 64 bits.
#[inline(always)]
pub fn take_uvarint(bytes: &mut &[u8]) -> Option<u64> {
    // Most varints have one or two bytes.
    let (n, rest) = match *bytes {
        [low @ ..0x80, rest @ ..] => (u64::from(*low), rest),
        [low, high @ ..0x80, rest @ ..] => (u64::from(low & 0x7f) | u64::from(*high) << 7, rest),
        _ => return take_long_uvarint(bytes),
    };
    *bytes = rest;
    Some(n)
}

#[inline]
fn take_long_uvarint(bytes: &mut &[u8]) -> Option<u64> {
    let mut rest = bytes.iter();
    let n = read_uvarint(|| rest.next().copied().ok_or(())).ok()??;
    *bytes = rest.as_slice();
    Some(n)
}

/// Reads what [`put_varint`] wrote.
#[inline]
pub fn take_varint(bytes: &mut &[u8]) -> Option<i64> {
    take_uvarint(bytes).map(unzigzag)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_have_the_bytes_of_go() {
        let largest = [0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x01];
        for (n, bytes) in [(0, &[0][..]), (-1, &[1]), (63, &[0x7e]), (64, &[0x80, 1]), (i64::MIN, &largest)] {
            let mut out = Vec::new();
            put_varint(&mut out, n);
            assert_eq!(out, bytes);
            assert_eq!(uvarint_len(zigzag(n) as usize), bytes.len());
            out.push(7);
            let mut rest = &out[..];
            assert_eq!(take_varint(&mut rest), Some(n));
            assert_eq!(rest, [7]);
        }
    }

    #[test]
    fn an_incomplete_or_too_large_varint_is_not_taken() {
        for bytes in [&[][..], &[0x80], &[0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0xff, 0x02], &[0x80; 11]] {
            let mut rest = bytes;
            assert_eq!(take_uvarint(&mut rest), None);
            assert_eq!(rest, bytes);
        }
    }
}
