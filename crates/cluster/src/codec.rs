//! The little-endian layout that commands, maps and snapshots share on disk and in messages.
//!
//! Integers have a fixed width, texts a length of 16 bits, and lists a count of 32 bits. Each record starts with a
//! version byte. Decoding is strict: bytes after the end are an error. So is a count for which too few bytes are left,
//! so a decoder never allocates more than its input.

use crate::Features;

/// Why bytes cannot be decoded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DecodeError {
    /// The record ends too early.
    #[error("record ends early at byte {at}")]
    Truncated { at: usize },
    /// More bytes follow the end of the record.
    #[error("{count} bytes follow the end of the record")]
    Trailing { count: usize },
    /// The record has a layout that this binary does not know.
    #[error("{record} has version {found}, which this binary does not read")]
    Version { record: &'static str, found: u8 },
    /// The cluster uses features that this binary cannot read.
    #[error("the cluster uses {unknown}, which this binary does not read: run a newer version of Narthex")]
    Feature { unknown: Features },
    /// A kind that this binary does not know. A newer binary wrote it, unless the bytes are corrupt.
    #[error("{field} {found} is not known: it came with a newer version of Narthex")]
    Unknown { field: &'static str, found: u64 },
    /// The value is not valid.
    #[error("{field} cannot be {found}")]
    Value { field: &'static str, found: u64 },
    /// The text is not valid.
    #[error("{field} is not valid text")]
    Text { field: &'static str },
    /// The record can be decoded, but its parts break an invariant.
    #[error("state breaks the rule: {rule}")]
    Rule { rule: &'static str },
}

impl DecodeError {
    /// Whether a newer binary may be able to read the record.
    pub fn is_newer(&self) -> bool {
        match self {
            DecodeError::Version { .. } | DecodeError::Feature { .. } | DecodeError::Unknown { .. } => true,
            DecodeError::Truncated { .. }
            | DecodeError::Trailing { .. }
            | DecodeError::Value { .. }
            | DecodeError::Text { .. }
            | DecodeError::Rule { .. } => false,
        }
    }
}

#[derive(Debug, Default)]
pub struct Encoder {
    out: Vec<u8>,
}

impl Encoder {
    pub fn new(version: u8) -> Encoder {
        Encoder { out: vec![version] }
    }

    /// `bytes` is the expected length.
    pub fn with_capacity(version: u8, bytes: usize) -> Encoder {
        let mut out = Vec::with_capacity(bytes);
        out.push(version);
        Encoder { out }
    }

    pub fn finish(self) -> Vec<u8> {
        self.out
    }

    pub fn byte_len(&self) -> usize {
        self.out.len()
    }

    pub fn u8(&mut self, v: u8) {
        self.out.push(v);
    }

    pub fn bool(&mut self, v: bool) {
        self.out.push(u8::from(v));
    }

    pub fn u32(&mut self, v: u32) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    pub fn u64(&mut self, v: u64) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    pub fn i64(&mut self, v: i64) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    pub fn u128(&mut self, v: u128) {
        self.out.extend_from_slice(&v.to_le_bytes());
    }

    /// Writes a text of at most 65,535 bytes.
    pub fn text(&mut self, v: &str) {
        let len =
            u16::try_from(v.len()).expect("names and addresses are bounded far below 64 KiB by their constructors");
        self.out.extend_from_slice(&len.to_le_bytes());
        self.out.extend_from_slice(v.as_bytes());
    }

    /// Writes the number of items that follow.
    pub fn count(&mut self, v: usize) {
        self.u32(u32::try_from(v).expect("lists in records are bounded far below 2^32"));
    }

    /// Writes the length, then the bytes.
    pub fn bytes(&mut self, v: &[u8]) {
        self.count(v.len());
        self.out.extend_from_slice(v);
    }

    /// Writes the rest of the record, without a length.
    pub fn rest(&mut self, v: &[u8]) {
        self.out.extend_from_slice(v);
    }
}

#[derive(Debug)]
pub struct Decoder<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl<'a> Decoder<'a> {
    /// Reads the version byte and rejects all versions but `version`. `record` names the record in the error.
    pub fn new(bytes: &'a [u8], record: &'static str, version: u8) -> Result<Decoder<'a>, DecodeError> {
        let mut decoder = Decoder { bytes, at: 0 };
        let found = decoder.u8()?;
        if found == version { Ok(decoder) } else { Err(DecodeError::Version { record, found }) }
    }

    /// Reads the version byte of a record that has several layouts, numbered from 1, and rejects all above `newest`.
    pub fn with_versions(bytes: &'a [u8], record: &'static str, newest: u8) -> Result<(u8, Decoder<'a>), DecodeError> {
        let mut decoder = Decoder { bytes, at: 0 };
        let found = decoder.u8()?;
        if (1..=newest).contains(&found) { Ok((found, decoder)) } else { Err(DecodeError::Version { record, found }) }
    }

    /// Whether no bytes are left.
    pub fn is_at_end(&self) -> bool {
        self.at == self.bytes.len()
    }

    /// Fails if bytes are left.
    pub fn finish(self) -> Result<(), DecodeError> {
        match self.bytes.len() - self.at {
            0 => Ok(()),
            count => Err(DecodeError::Trailing { count }),
        }
    }

    fn take(&mut self, len: usize) -> Result<&'a [u8], DecodeError> {
        let rest = &self.bytes[self.at..];
        if rest.len() < len {
            return Err(DecodeError::Truncated { at: self.bytes.len() });
        }
        self.at += len;
        Ok(&rest[..len])
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], DecodeError> {
        Ok(self.take(N)?.try_into().expect("take gives the length asked for"))
    }

    pub fn u8(&mut self) -> Result<u8, DecodeError> {
        Ok(self.array::<1>()?[0])
    }

    /// Any byte but 0 and 1 is an error, so that equal values have equal bytes.
    pub fn bool(&mut self, field: &'static str) -> Result<bool, DecodeError> {
        match self.u8()? {
            0 => Ok(false),
            1 => Ok(true),
            found => Err(DecodeError::Value { field, found: u64::from(found) }),
        }
    }

    pub fn u32(&mut self) -> Result<u32, DecodeError> {
        Ok(u32::from_le_bytes(self.array()?))
    }

    pub fn u64(&mut self) -> Result<u64, DecodeError> {
        Ok(u64::from_le_bytes(self.array()?))
    }

    pub fn i64(&mut self) -> Result<i64, DecodeError> {
        Ok(i64::from_le_bytes(self.array()?))
    }

    pub fn u128(&mut self) -> Result<u128, DecodeError> {
        Ok(u128::from_le_bytes(self.array()?))
    }

    /// `field` names the text in the error.
    pub fn text(&mut self, field: &'static str) -> Result<&'a str, DecodeError> {
        let len = u16::from_le_bytes(self.array()?);
        std::str::from_utf8(self.take(usize::from(len))?).map_err(|_| DecodeError::Text { field })
    }

    /// A count of items, each at least `item_bytes_min` bytes long. Fails if too few bytes are left, before the caller
    /// allocates anything.
    pub fn count(&mut self, item_bytes_min: usize) -> Result<usize, DecodeError> {
        let count = usize::try_from(self.u32()?).expect("usize has at least 32 bits here");
        let rest = self.bytes.len() - self.at;
        if count.saturating_mul(item_bytes_min.max(1)) > rest {
            return Err(DecodeError::Truncated { at: self.bytes.len() });
        }
        Ok(count)
    }

    /// Reads a length, then that many bytes.
    pub fn bytes(&mut self) -> Result<&'a [u8], DecodeError> {
        let len = self.count(1)?;
        self.take(len)
    }

    /// The rest of the record.
    pub fn rest(&mut self) -> &'a [u8] {
        let rest = &self.bytes[self.at..];
        self.at = self.bytes.len();
        rest
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_was_written_is_read_and_nothing_else() {
        let mut e = Encoder::new(7);
        e.u8(1);
        e.bool(true);
        e.u32(2);
        e.u64(3);
        e.i64(-4);
        e.u128(5);
        e.text("six");
        e.bytes(b"seven");
        let bytes = e.finish();
        let read = |bytes: &[u8]| -> Result<(), DecodeError> {
            let mut d = Decoder::new(bytes, "test", 7)?;
            assert_eq!((d.u8()?, d.bool("b")?, d.u32()?, d.u64()?, d.i64()?, d.u128()?), (1, true, 2, 3, -4, 5));
            assert_eq!((d.text("t")?, d.bytes()?), ("six", &b"seven"[..]));
            d.finish()
        };
        assert_eq!(read(&bytes), Ok(()));
        for len in 0..bytes.len() {
            assert!(matches!(read(&bytes[..len]), Err(DecodeError::Truncated { .. })), "{len}");
        }
        let longer = [&bytes[..], &[0]].concat();
        assert_eq!(read(&longer), Err(DecodeError::Trailing { count: 1 }));
    }

    #[test]
    fn a_count_beyond_the_rest_is_rejected() {
        let bytes = [1, 255, 255, 255, 255, 0, 0];
        let mut d = Decoder::new(&bytes, "test", 1).unwrap();
        assert_eq!(d.count(4), Err(DecodeError::Truncated { at: 7 }));
    }

    #[test]
    fn another_version_is_rejected() {
        let error = Decoder::new(&[9], "snapshot", 1).unwrap_err();
        assert_eq!(error.to_string(), "snapshot has version 9, which this binary does not read");
    }
}
