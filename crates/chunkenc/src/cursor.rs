//! Numbers and strings in the encoding of Prometheus' TSDB: big-endian integers, LEB128 varints, strings with their
//! length. Parquet has the same varints.

/// Reads from the front of a slice. Returns `None` if the slice ends too early or a varint is too large.
#[derive(Clone, Copy)]
pub struct Cursor<'a> {
    pub rest: &'a [u8],
}

impl<'a> Cursor<'a> {
    #[inline]
    pub fn new(bytes: &'a [u8]) -> Cursor<'a> {
        Cursor { rest: bytes }
    }

    #[inline]
    pub fn take(&mut self, n: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.rest.split_at_checked(n)?;
        self.rest = rest;
        Some(taken)
    }

    #[inline]
    pub fn be32(&mut self) -> Option<u32> {
        let (taken, rest) = self.rest.split_first_chunk::<4>()?;
        self.rest = rest;
        Some(u32::from_be_bytes(*taken))
    }

    #[inline]
    pub fn be64(&mut self) -> Option<u64> {
        let (taken, rest) = self.rest.split_first_chunk::<8>()?;
        self.rest = rest;
        Some(u64::from_be_bytes(*taken))
    }

    #[inline]
    pub fn uvarint(&mut self) -> Option<u64> {
        // Most varints have one byte.
        if let [byte @ ..0x80, rest @ ..] = self.rest {
            self.rest = rest;
            return Some(u64::from(*byte));
        }
        self.long_uvarint()
    }

    fn long_uvarint(&mut self) -> Option<u64> {
        let mut n = 0;
        for (i, byte) in self.rest.iter().enumerate().take(10) {
            if i == 9 && *byte > 1 {
                return None;
            }
            n |= u64::from(byte & 0x7f) << (7 * i);
            if *byte < 0x80 {
                self.rest = &self.rest[i + 1..];
                return Some(n);
            }
        }
        None
    }

    #[inline]
    pub fn varint(&mut self) -> Option<i64> {
        let n = self.uvarint()?;
        Some((n >> 1).cast_signed() ^ -(n & 1).cast_signed())
    }

    /// A string: its length as a varint, then its bytes.
    #[inline]
    pub fn text(&mut self) -> Option<&'a [u8]> {
        let n = usize::try_from(self.uvarint()?).ok()?;
        self.take(n)
    }
}

#[inline]
pub fn put_uvarint(out: &mut Vec<u8>, mut n: u64) {
    while n >= 0x80 {
        out.push((n & 0x7f) as u8 | 0x80);
        n >>= 7;
    }
    out.push(n as u8);
}

pub fn put_varint(out: &mut Vec<u8>, n: i64) {
    put_uvarint(out, (n << 1 ^ n >> 63).cast_unsigned());
}

pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_uvarint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn encoded_numbers_are_decoded_unchanged() {
        for n in [0, 1, 127, 128, 300, u64::from(u32::MAX), u64::MAX] {
            let mut out = Vec::new();
            put_uvarint(&mut out, n);
            put_varint(&mut out, n.cast_signed());
            let mut cursor = Cursor::new(&out);
            assert_eq!((cursor.uvarint(), cursor.varint(), cursor.rest.len()), (Some(n), Some(n.cast_signed()), 0));
            let mut cut = Cursor::new(&out[..out.len() - 1]);
            assert!(cut.uvarint().is_some() && cut.varint().is_none());
        }
        assert_eq!(Cursor::new(&[0xff; 12]).uvarint(), None);
        assert_eq!(Cursor::new(&[5, b'a']).text(), None);
    }
}
