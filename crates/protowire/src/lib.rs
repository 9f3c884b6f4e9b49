//! Reads fields of protobuf messages, for decoders that are written by hand. Fields borrow from the bytes of the
//! message.
//!
//! Apart from labels and spans, which all of Prometheus' formats share, this crate knows no messages. Reading
//! does not allocate.

pub mod write;

use model::varint::unzigzag;

use std::fmt;

/// The fields of a message, in order. After an error there are no more fields.
pub struct Fields<'a> {
    rest: &'a [u8],
}

/// The content of a field.
#[derive(Clone, Copy, Debug)]
pub enum Content<'a> {
    /// A varint of up to ten bytes.
    Varint(u64),
    Fixed64(u64),
    /// A text, a message, or packed numbers.
    Bytes(&'a [u8]),
    /// Four bytes. None of our messages has such a field, so the value is not kept.
    Fixed32,
}

/// Why bytes are not a protobuf message. It takes one byte, because every field of every label passes it up.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Malformed {
    /// The message ends within a field.
    EndsEarly,
    /// The field has another wire type than the message declares.
    WrongWireType,
    /// The wire type does not exist or is obsolete.
    IllegalWireType(u8),
    /// The number of a field is 0.
    IllegalTag,
    /// A varint has more than ten bytes.
    Overflow,
}

impl std::error::Error for Malformed {}

impl fmt::Display for Malformed {
    /// The texts of Go's decoder.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Malformed::EndsEarly => f.write_str("unexpected EOF"),
            Malformed::WrongWireType => f.write_str("proto: wrong wireType"),
            Malformed::IllegalWireType(n) => write!(f, "proto: illegal wireType {n}"),
            Malformed::IllegalTag => f.write_str("proto: illegal tag 0"),
            Malformed::Overflow => f.write_str("proto: integer overflow"),
        }
    }
}

impl<'a> Fields<'a> {
    pub fn new(message: &'a [u8]) -> Fields<'a> {
        Fields { rest: message }
    }

    /// Returns the number and content of the next field, or `None` at the end.
    #[inline]
    #[expect(
        clippy::should_implement_trait,
        reason = "after an error there is nothing more, which an iterator could not say"
    )]
    pub fn next(&mut self) -> Result<Option<(u64, Content<'a>)>, Malformed> {
        if self.rest.is_empty() {
            return Ok(None);
        }
        let tag = self.varint()?;
        let content = match tag & 7 {
            0 => Content::Varint(self.varint()?),
            1 => Content::Fixed64(u64::from_le_bytes(self.array()?)),
            2 => {
                let n = usize::try_from(self.varint()?).map_err(|_| Malformed::EndsEarly)?;
                let (bytes, rest) = self.rest.split_at_checked(n).ok_or(Malformed::EndsEarly)?;
                self.rest = rest;
                Content::Bytes(bytes)
            }
            5 => {
                self.array::<4>()?;
                Content::Fixed32
            }
            other => return Err(Malformed::IllegalWireType(other as u8)),
        };
        if tag >> 3 == 0 {
            return Err(Malformed::IllegalTag);
        }
        Ok(Some((tag >> 3, content)))
    }

    /// Reads labels for as long as they have the form that all senders write: name, then value, each shorter than 128
    /// bytes. They are three quarters of a request.
    #[inline]
    pub fn plain_labels(&mut self, mut on_label: impl FnMut(&'a [u8], &'a [u8])) {
        while let Some((name, value, rest)) = plain_label(self.rest) {
            on_label(name, value);
            self.rest = rest;
        }
    }

    /// Reads the next of several varints that have no tags between them.
    #[inline]
    pub fn packed_varint(&mut self) -> Result<Option<u64>, Malformed> {
        if self.rest.is_empty() { Ok(None) } else { self.varint().map(Some) }
    }

    fn array<const N: usize>(&mut self) -> Result<[u8; N], Malformed> {
        let (head, rest) = self.rest.split_first_chunk::<N>().ok_or(Malformed::EndsEarly)?;
        self.rest = rest;
        Ok(*head)
    }

    #[inline]
    fn varint(&mut self) -> Result<u64, Malformed> {
        let (first, rest) = self.rest.split_first().ok_or(Malformed::EndsEarly)?;
        if *first < 0x80 {
            self.rest = rest;
            return Ok(u64::from(*first));
        }
        self.long_varint()
    }

    /// Unlike [`model::varint`], protobuf ignores the bits beyond 64.
    fn long_varint(&mut self) -> Result<u64, Malformed> {
        let mut n = 0u64;
        for (i, b) in self.rest.iter().enumerate() {
            if i == 10 {
                return Err(Malformed::Overflow);
            }
            n |= u64::from(b & 0x7f).checked_shl(7 * i as u32).unwrap_or(0);
            if b & 0x80 == 0 {
                self.rest = &self.rest[i + 1..];
                return Ok(n);
            }
        }
        Err(Malformed::EndsEarly)
    }
}

impl Content<'_> {
    /// Calls `each` for the numbers of a repeated `uint32` or `uint64`, packed or not.
    pub fn varints(self, mut each: impl FnMut(u64)) -> Result<(), Malformed> {
        match self {
            Content::Varint(n) => each(n),
            Content::Bytes(packed) => {
                let mut rest = Fields::new(packed);
                while let Some(n) = rest.packed_varint()? {
                    each(n);
                }
            }
            Content::Fixed64(_) | Content::Fixed32 => return Err(Malformed::WrongWireType),
        }
        Ok(())
    }

    /// Calls `each` for the numbers of a repeated `sint64`, packed or not.
    pub fn zigzags(self, mut each: impl FnMut(i64)) -> Result<(), Malformed> {
        self.varints(|n| each(unzigzag(n)))
    }

    /// Appends the numbers of a repeated `double`, packed or not.
    pub fn doubles(self, out: &mut Vec<f64>) -> Result<(), Malformed> {
        match self {
            Content::Fixed64(bits) => out.push(f64::from_bits(bits)),
            Content::Bytes(packed) => {
                let (all, rest) = packed.as_chunks::<8>();
                if !rest.is_empty() {
                    return Err(Malformed::EndsEarly);
                }
                out.extend(all.iter().map(|bits| f64::from_le_bytes(*bits)));
            }
            Content::Varint(_) | Content::Fixed32 => return Err(Malformed::WrongWireType),
        }
        Ok(())
    }
}

/// Splits a stream of messages with their lengths. Returns the first message and the rest.
pub fn delimited(stream: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let mut fields = Fields::new(stream);
    let n = usize::try_from(fields.varint()?).map_err(|_| Malformed::EndsEarly)?;
    fields.rest.split_at_checked(n).ok_or(Malformed::EndsEarly)
}

/// Decodes a label: field 1 is the name, field 2 the value. Source: `LabelPair` of `metrics.proto`, `Label` of
/// `types.proto`.
#[inline]
pub fn label(message: &[u8]) -> Result<(&[u8], &[u8]), Malformed> {
    let mut name: &[u8] = b"";
    let mut value: &[u8] = b"";
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Bytes(b)) => name = b,
            (2, Content::Bytes(b)) => value = b,
            (1 | 2, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((name, value))
}

/// Decodes a span of buckets of a native histogram as offset and length. Source: `BucketSpan` of both files.
#[inline]
pub fn span(message: &[u8]) -> Result<(i32, u32), Malformed> {
    let mut offset = 0;
    let mut length = 0;
    let mut fields = Fields::new(message);
    while let Some((number, content)) = fields.next()? {
        match (number, content) {
            (1, Content::Varint(n)) => offset = unzigzag(n) as i32,
            (2, Content::Varint(n)) => length = n as u32,
            (1 | 2, _) => return Err(Malformed::WrongWireType),
            _ => {}
        }
    }
    Ok((offset, length))
}

/// Decodes a label at the start of a series. Returns its name, its value and the remaining bytes.
#[inline(always)]
fn plain_label(bytes: &[u8]) -> Option<(&[u8], &[u8], &[u8])> {
    const FIELD_1: u8 = 1 << 3 | 2;
    const FIELD_2: u8 = 2 << 3 | 2;
    let [FIELD_1, len, FIELD_1, name_len, rest @ ..] = bytes else { return None };
    let len = usize::from(*len);
    let name_len = usize::from(*name_len);
    if len >= 0x80 || name_len >= 0x80 {
        return None;
    }
    let (name, rest) = rest.split_at_checked(name_len)?;
    let [FIELD_2, value_len, rest @ ..] = rest else { return None };
    let value_len = usize::from(*value_len);
    if value_len >= 0x80 || len != 4 + name_len + value_len {
        return None;
    }
    let (value, rest) = rest.split_at_checked(value_len)?;
    Some((name, value, rest))
}

#[cfg(test)]
mod tests;
