//! Numbers and strings in the encoding of Prometheus' TSDB: big-endian integers, LEB128 varints, strings with their
//! length. Parquet has the same varints.

use model::varint::{put_uvarint, take_uvarint, take_varint};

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
        take_uvarint(&mut self.rest)
    }

    #[inline]
    pub fn varint(&mut self) -> Option<i64> {
        take_varint(&mut self.rest)
    }

    /// A string: its length as a varint, then its bytes.
    #[inline]
    pub fn text(&mut self) -> Option<&'a [u8]> {
        let n = usize::try_from(self.uvarint()?).ok()?;
        self.take(n)
    }
}

pub fn put_text(out: &mut Vec<u8>, text: &str) {
    put_uvarint(out, text.len() as u64);
    out.extend_from_slice(text.as_bytes());
}

#[cfg(test)]
mod tests {
    use model::varint::put_varint;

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
