//! Numbers, strings and checksums in the encoding of Prometheus' TSDB.

pub(crate) use chunkenc::cursor::{Cursor, put_text};
pub(crate) use model::varint::{put_uvarint, put_varint};

/// Appends the checksum of `out[from..]`.
pub(crate) fn put_crc(out: &mut Vec<u8>, from: usize) {
    let crc = crc32c::crc32c(&out[from..]);
    out.extend_from_slice(&crc.to_be_bytes());
}

/// Splits `bytes` into the content and the checksum at its end.
pub(crate) fn split_crc(bytes: &[u8]) -> Option<(&[u8], u32)> {
    let (body, crc) = bytes.split_last_chunk::<4>()?;
    Some((body, u32::from_be_bytes(*crc)))
}
