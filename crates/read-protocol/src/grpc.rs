//! Messages in the body of a gRPC call, and its status. Source: "gRPC over HTTP2".

use std::io::{Read, Write};

use percent_encoding::{AsciiSet, CONTROLS, percent_decode_str, utf8_percent_encode};
use protowire::Malformed;

use crate::error::{DecodeError, at_most};

/// Limit of a request, before and after decompression. It is gRPC's default.
pub const REQUEST_BYTES_MAX: usize = 4 << 20;
const HEADER_BYTES: usize = 5;

/// The `grpc-encoding` of a call.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcCompression {
    Identity,
    /// Snappy's framing format, which Thanos registers.
    Snappy,
}

/// The codes of `grpc-status` that Narthex sends.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum GrpcCode {
    Ok = 0,
    InvalidArgument = 3,
    DeadlineExceeded = 4,
    PermissionDenied = 7,
    ResourceExhausted = 8,
    Aborted = 10,
    Unimplemented = 12,
    Internal = 13,
    Unavailable = 14,
    Unauthenticated = 16,
}

/// Appends a message with its header.
pub fn put_frame(out: &mut Vec<u8>, message: &[u8], compression: GrpcCompression) {
    let start = out.len();
    out.extend_from_slice(&[u8::from(compression == GrpcCompression::Snappy), 0, 0, 0, 0]);
    match compression {
        GrpcCompression::Identity => out.extend_from_slice(message),
        GrpcCompression::Snappy => {
            let mut encoder = snap::write::FrameEncoder::new(&mut *out);
            encoder.write_all(message).and_then(|()| encoder.flush()).expect("a vector takes all bytes");
        }
    }
    let length = u32::try_from(out.len() - start - HEADER_BYTES).expect("messages are shorter than 4 GiB");
    out[start + 1..start + HEADER_BYTES].copy_from_slice(&length.to_be_bytes());
}

/// The only message of a request.
pub fn read_request(mut body: &[u8], compression: GrpcCompression) -> Result<Vec<u8>, DecodeError> {
    let (is_compressed, message) = take_frame(&mut body)?;
    let mut plain = Vec::new();
    match (is_compressed, compression) {
        (false, _) => plain.extend_from_slice(message),
        (true, GrpcCompression::Identity) => return Err(DecodeError::Compressed),
        (true, GrpcCompression::Snappy) => {
            let mut decoder = snap::read::FrameDecoder::new(message).take(REQUEST_BYTES_MAX as u64 + 1);
            decoder.read_to_end(&mut plain).map_err(|_| DecodeError::Snappy)?;
        }
    }
    at_most(plain.len(), REQUEST_BYTES_MAX, "bytes in a request")?;
    Ok(plain)
}

/// Takes the next message of a response to a request without compression.
pub fn take_message<'a>(body: &mut &'a [u8]) -> Result<&'a [u8], DecodeError> {
    match take_frame(body)? {
        (false, message) => Ok(message),
        (true, _) => Err(DecodeError::Compressed),
    }
}

/// Takes the next message, and returns whether it is compressed.
pub fn take_frame<'a>(body: &mut &'a [u8]) -> Result<(bool, &'a [u8]), DecodeError> {
    let ([flag, length @ ..], rest) = body.split_first_chunk::<HEADER_BYTES>().ok_or(Malformed::EndsEarly)?;
    let (message, rest) = rest.split_at_checked(u32::from_be_bytes(*length) as usize).ok_or(Malformed::EndsEarly)?;
    *body = rest;
    Ok((*flag != 0, message))
}

/// A text as `grpc-message` has it: all but printable ASCII is percent-encoded.
pub fn escape(text: &str) -> String {
    const ESCAPED: &AsciiSet = &CONTROLS.add(b'%');
    utf8_percent_encode(text, ESCAPED).collect()
}

/// Decodes a `grpc-message`. Invalid escapes stay unchanged.
pub fn unescape(header: &str) -> String {
    percent_decode_str(header).decode_utf8_lossy().into_owned()
}
