//! A data page of version 2 with one list. Source: `parquet.thrift` of parquet-format.
//!
//! ```text
//! page      = header · repetition levels · definition levels · values
//! extension = scale · times · crc32c
//! ```
//!
//! The header is a `PageHeader` in Thrift's compact protocol, always with the same fields. It ends with the
//! extension, which other readers skip. The checksum covers the header up to it, and all that follows the header.
//!
//! In [`Format::CompactParquet`], the extension is three fields of integers. In [`Format::Parquet`], it is one binary field
//! with a u8, a varint and a u32, or only the u32 in a page of timestamps. Polars cannot skip that, as it is no UTF-8.

use chunkenc::cursor::Cursor;
use chunkenc::{DecodeError, PackedValues, Scale, put_level_run};
use model::varint::{put_uvarint, put_varint};

use crate::Format;
use crate::parquet_pages::PageKind;

/// Maximum size of a page header.
pub const HEADER_BYTES_MAX: usize = 80;
/// Twice the size of the largest row, so that a corrupt header cannot cause a large read.
const BODY_BYTES_MAX: usize = 20 * chunkenc::PACKED_SAMPLES_MAX;

/// A field begins with the distance of its number from the one before, and its type.
const NEXT_I32: u8 = 0x15;
const NEXT_I64: u8 = 0x16;
const NEXT_TRUE: u8 = 0x11;
const NEXT_FALSE: u8 = 0x12;
/// Field 8 after field 3: `data_page_header_v2`.
const PAGE_V2_STRUCT: u8 = 0x5c;
/// Field 32767, a binary.
const BINARY_EXTENSION: [u8; 4] = [0x08, 0xfe, 0xff, 0x03];
/// Field 32764, an `i32`.
const INTEGER_EXTENSION: [u8; 4] = [0x05, 0xf8, 0xff, 0x03];
const STOP: u8 = 0;

const DATA_PAGE_V2: usize = 3;
const DELTA_BINARY_PACKED: usize = 5;
const BYTE_STREAM_SPLIT: usize = 9;

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum PageError {
    #[error("no valid page begins there")]
    Header,
    #[error("checksum is {computed:08x}, {stored:08x} is stored")]
    Checksum { stored: u32, computed: u32 },
}

/// One half of a packed chunk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Page<'a> {
    /// `times` is the key of the page with their timestamps.
    Values {
        values: PackedValues<'a>,
        times: u64,
    },
    Times {
        count: u16,
        encoded: &'a [u8],
    },
}

struct Header {
    /// Sizes of the body with its levels, before and after compression.
    plain_bytes: usize,
    body_bytes: usize,
    count: u16,
    encoding: usize,
    definition_bytes: usize,
    repetition_bytes: usize,
    extension: Extension,
    /// Size of the header.
    bytes: usize,
}

struct Extension {
    /// The digits of the scale, and the key of the timestamps. `None` in a page of timestamps.
    values: Option<(u8, u64)>,
    crc: u32,
    /// The bytes from the checksum to the end of the extension.
    crc_bytes: usize,
}

impl<'a> Page<'a> {
    /// The size of the page that `start` begins with. It needs at most [`HEADER_BYTES_MAX`] bytes.
    pub fn size(start: &[u8]) -> Result<usize, PageError> {
        Header::parse(start).map(|header| header.bytes + header.body_bytes).ok_or(PageError::Header)
    }

    /// Parses the page that `bytes` begin with, and compares its checksum.
    pub fn parse(bytes: &'a [u8]) -> Result<Page<'a>, PageError> {
        let header = Header::parse(bytes).ok_or(PageError::Header)?;
        let body = bytes[header.bytes..].get(..header.body_bytes).ok_or(PageError::Header)?;
        let Extension { crc: stored, crc_bytes, .. } = header.extension;
        let computed = crc32c::crc32c_append(crc32c::crc32c(&bytes[..header.bytes - 1 - crc_bytes]), body);
        if computed != stored {
            return Err(PageError::Checksum { stored, computed });
        }
        header.page(body).ok_or(PageError::Header)
    }

    /// For fuzzing: the code behind the checksum must handle any bytes as well.
    pub(crate) fn parse_unchecked(bytes: &'a [u8]) -> Option<Page<'a>> {
        let header = Header::parse(bytes)?;
        header.page(bytes[header.bytes..].get(..header.body_bytes)?)
    }

    pub fn kind(&self) -> PageKind {
        match self {
            Page::Values { values, .. } if values.scale.is_some() => PageKind::Integers,
            Page::Values { .. } => PageKind::Floats,
            Page::Times { .. } => PageKind::Times,
        }
    }

    /// The length of the list.
    pub fn count(&self) -> u16 {
        match self {
            Page::Values { values, .. } => values.count,
            Page::Times { count, .. } => *count,
        }
    }

    /// Appends the page. Returns the size that it has without compression.
    pub fn put(&self, format: Format, out: &mut Vec<u8>) -> Result<usize, DecodeError> {
        let count = usize::from(self.count());
        let mut levels = Vec::new();
        put_level_run(&mut levels, 0, 1);
        put_level_run(&mut levels, 1, count.saturating_sub(1));
        let repetition_bytes = levels.len();
        let mut extension = None;
        let (nulls, stored, plain_bytes) = match *self {
            Page::Values { values, times } => {
                levels.extend_from_slice(values.levels);
                extension = Some((values.scale.map_or(0, Scale::digits), times));
                (values.markers()?, values.compressed, values.plain_bytes)
            }
            Page::Times { encoded, .. } => {
                put_level_run(&mut levels, 1, count);
                (0, encoded, encoded.len())
            }
        };
        if levels.len() + stored.len() > BODY_BYTES_MAX {
            return Err(DecodeError::Packed("size"));
        }
        let encoding = if self.kind() == PageKind::Floats { BYTE_STREAM_SPLIT } else { DELTA_BINARY_PACKED };
        let start = out.len();
        put_fields(out, &[DATA_PAGE_V2, levels.len() + plain_bytes, levels.len() + stored.len()]);
        out.push(PAGE_V2_STRUCT);
        put_fields(out, &[count, nulls, 1, encoding, levels.len() - repetition_bytes, repetition_bytes]);
        let is_compressed = if self.kind() == PageKind::Times { NEXT_FALSE } else { NEXT_TRUE };
        out.extend([is_compressed, STOP]);
        let crc = |out: &[u8]| [&out[start..], &levels, stored].into_iter().fold(0, crc32c::crc32c_append);
        if format == Format::CompactParquet {
            put_integer_extension(out, extension, crc);
        } else {
            put_binary_extension(out, extension, crc);
        }
        out.push(STOP);
        let header_bytes = out.len() - start;
        assert!(header_bytes <= HEADER_BYTES_MAX);
        out.extend_from_slice(&levels);
        out.extend_from_slice(stored);
        Ok(header_bytes + levels.len() + plain_bytes)
    }
}

impl Header {
    fn parse(bytes: &[u8]) -> Option<Header> {
        let start = &bytes[..bytes.len().min(HEADER_BYTES_MAX)];
        let mut cursor = Cursor::new(start);
        let [page_type, plain_bytes, body_bytes] = take_fields(&mut cursor)?;
        expect(&mut cursor, &[PAGE_V2_STRUCT])?;
        let [count, _nulls, rows, encoding, definition_bytes, repetition_bytes] = take_fields(&mut cursor)?;
        let is_compressed = cursor.take(1)? == [NEXT_TRUE];
        expect(&mut cursor, &[STOP])?;
        let extension = match cursor.take(BINARY_EXTENSION.len())?.try_into().ok()? {
            BINARY_EXTENSION => take_binary_extension(&mut cursor)?,
            INTEGER_EXTENSION => take_integer_extension(&mut cursor, is_compressed)?,
            _ => return None,
        };
        expect(&mut cursor, &[STOP])?;
        if page_type != DATA_PAGE_V2 || rows != 1 || body_bytes > BODY_BYTES_MAX {
            return None;
        }
        Some(Header {
            plain_bytes,
            body_bytes,
            count: u16::try_from(count).ok()?,
            encoding,
            definition_bytes,
            repetition_bytes,
            extension,
            bytes: start.len() - cursor.rest.len(),
        })
    }

    fn page<'a>(&self, body: &'a [u8]) -> Option<Page<'a>> {
        let count = self.count;
        let mut cursor = Cursor::new(body);
        cursor.take(self.repetition_bytes)?;
        let levels = cursor.take(self.definition_bytes)?;
        let Some((scale, times)) = self.extension.values else {
            return (self.encoding == DELTA_BINARY_PACKED).then_some(Page::Times { count, encoded: cursor.rest });
        };
        let scale = match self.encoding {
            DELTA_BINARY_PACKED => Some(Scale::new(scale)?),
            BYTE_STREAM_SPLIT => None,
            _ => return None,
        };
        let plain_bytes = self.plain_bytes.checked_sub(body.len() - cursor.rest.len())?;
        let values = PackedValues { count, scale, levels, compressed: cursor.rest, plain_bytes };
        Some(Page::Values { values, times })
    }
}

/// Appends the extension as integer fields. `crc` is called with the content of `out` up to the checksum.
fn put_integer_extension(out: &mut Vec<u8>, values: Option<(u8, u64)>, crc: impl Fn(&[u8]) -> u32) {
    let (digits, times) = values.unwrap_or_default();
    out.extend(INTEGER_EXTENSION);
    put_varint(out, digits.into());
    out.push(NEXT_I64);
    put_varint(out, times.cast_signed());
    out.push(NEXT_I32);
    let crc = crc(out);
    put_varint(out, crc.cast_signed().into());
}

/// Only pages of values are compressed.
fn take_integer_extension(cursor: &mut Cursor<'_>, is_compressed: bool) -> Option<Extension> {
    let digits = u8::try_from(cursor.varint()?).ok()?;
    expect(cursor, &[NEXT_I64])?;
    let times = cursor.varint()?.cast_unsigned();
    expect(cursor, &[NEXT_I32])?;
    let before = cursor.rest.len();
    let crc = i32::try_from(cursor.varint()?).ok()?.cast_unsigned();
    Some(Extension { values: is_compressed.then_some((digits, times)), crc, crc_bytes: before - cursor.rest.len() })
}

fn put_binary_extension(out: &mut Vec<u8>, values: Option<(u8, u64)>, crc: impl Fn(&[u8]) -> u32) {
    let mut content = Vec::new();
    if let Some((digits, times)) = values {
        content.push(digits);
        put_uvarint(&mut content, times);
    }
    out.extend(BINARY_EXTENSION);
    put_uvarint(out, content.len() as u64 + 4);
    out.extend(content);
    let crc = crc(out);
    out.extend(crc.to_be_bytes());
}

fn take_binary_extension(cursor: &mut Cursor<'_>) -> Option<Extension> {
    let (content, crc) = cursor.text()?.split_last_chunk()?;
    let values = match content.split_first() {
        Some((digits, times)) => Some((*digits, Cursor::new(times).uvarint()?)),
        None => None,
    };
    Some(Extension { values, crc: u32::from_be_bytes(*crc), crc_bytes: crc.len() })
}

/// Writes fields of the type `i32` whose numbers follow each other.
fn put_fields(out: &mut Vec<u8>, values: &[usize]) {
    for value in values {
        out.push(NEXT_I32);
        put_varint(out, *value as i64);
    }
}

fn take_fields<const N: usize>(cursor: &mut Cursor<'_>) -> Option<[usize; N]> {
    let mut values = [0; N];
    for value in &mut values {
        expect(cursor, &[NEXT_I32])?;
        *value = usize::try_from(i32::try_from(cursor.varint()?).ok()?).ok()?;
    }
    Some(values)
}

fn expect(cursor: &mut Cursor<'_>, bytes: &[u8]) -> Option<()> {
    (cursor.take(bytes.len())? == bytes).then_some(())
}
