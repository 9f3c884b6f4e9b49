//! Writes fields of protobuf messages.

pub(crate) use protowire::write::{put_bytes, put_message};
use protowire::write::{put_fixed64, put_number};

/// Omits a zero.
pub(crate) fn put_int(out: &mut Vec<u8>, number: u64, value: i64) {
    if value != 0 {
        put_number(out, number, value.cast_unsigned());
    }
}

pub(crate) fn put_double(out: &mut Vec<u8>, number: u64, value: f64) {
    put_fixed64(out, number, value.to_bits());
}
