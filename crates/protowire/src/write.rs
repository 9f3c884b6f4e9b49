//! Writes fields of protobuf messages. Numbers are written even if they are zero.

use model::varint::{put_uvarint, zigzag};

const VARINT: u64 = 0;
const FIXED64: u64 = 1;
const BYTES: u64 = 2;

#[inline]
pub fn put_number(out: &mut Vec<u8>, number: u64, value: u64) {
    put_uvarint(out, number << 3 | VARINT);
    put_uvarint(out, value);
}

/// Writes a `sint32` or `sint64`.
pub fn put_zigzag(out: &mut Vec<u8>, number: u64, value: i64) {
    put_number(out, number, zigzag(value));
}

#[inline]
pub fn put_fixed64(out: &mut Vec<u8>, number: u64, bits: u64) {
    put_uvarint(out, number << 3 | FIXED64);
    out.extend_from_slice(&bits.to_le_bytes());
}

/// Begins a field whose content the caller appends.
#[inline]
pub fn put_length(out: &mut Vec<u8>, number: u64, content_bytes: usize) {
    put_uvarint(out, number << 3 | BYTES);
    put_uvarint(out, content_bytes as u64);
}

#[inline]
pub fn put_bytes(out: &mut Vec<u8>, number: u64, bytes: &[u8]) {
    put_length(out, number, bytes.len());
    out.extend_from_slice(bytes);
}

/// Writes a field with whatever `put` appends.
pub fn put_message<T>(out: &mut Vec<u8>, number: u64, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    put_uvarint(out, number << 3 | BYTES);
    put_delimited(out, put)
}

/// Writes whatever `put` appends, after its length.
pub fn put_delimited<T>(out: &mut Vec<u8>, put: impl FnOnce(&mut Vec<u8>) -> T) -> T {
    let at = out.len();
    // Most lengths take one byte.
    out.push(0);
    let result = put(out);
    let len = out.len() - at - 1;
    if len < 0x80 {
        out[at] = len as u8;
    } else {
        let mut length = Vec::new();
        put_uvarint(&mut length, len as u64);
        out.splice(at..=at, length);
    }
    result
}
