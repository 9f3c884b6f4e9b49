//! The format and the compression of a request.

use std::io::{ErrorKind, Read};

use axum::extract::Request;
use axum::http::{HeaderMap, header};
use flate2::bufread::{MultiGzDecoder, ZlibDecoder};
use read_protocol::grpc;
use remote_write::DECODED_BYTES_MAX;
use server::truncated_header;
use storage::AppendError;
use zstd::zstd_safe::{self, zstd_sys::ZSTD_ErrorCode};

use super::STEP_BYTES;
use crate::write::WriteRejection;

pub(super) const JSON: &str = "application/json";
pub(super) const PROTOBUF: &str = "application/x-protobuf";
pub(super) const COMPRESSIONS: &str = "gzip,deflate,zstd,identity";
/// The assumed compression ratio, for formats that do not announce their length.
const USUAL_RATIO: usize = 8;
/// The tables and the buffer of a decoder of zstd, without a window.
const ZSTD_DECODER_BYTES: usize = 192 << 10;
/// The functions of zstd return their errors negated.
const ZSTD_BUFFER_TOO_SMALL: usize = (ZSTD_ErrorCode::ZSTD_error_dstSize_tooSmall as usize).wrapping_neg();

/// Raises the request's share of the budget.
type Reserve<'a> = &'a mut dyn FnMut(usize) -> Result<(), WriteRejection>;

/// The format and compression of a request. A gRPC call has them as an extension, other requests in their headers.
#[derive(Clone, Copy)]
pub(super) struct OtlpEncoding {
    pub(super) format: OtlpFormat,
    compression: BodyCompression,
    is_grpc: bool,
}

#[derive(Clone, Copy)]
pub(super) enum OtlpFormat {
    Json,
    Protobuf,
}

#[derive(Clone, Copy)]
pub(crate) enum BodyCompression {
    Identity,
    Gzip,
    /// The format of zlib, in HTTP as in gRPC.
    Deflate,
    Zstd,
}

impl OtlpEncoding {
    pub(super) fn from_request(request: &Request) -> Result<OtlpEncoding, String> {
        if let Some(of_call) = request.extensions().get() {
            return Ok(*of_call);
        }
        let format = OtlpFormat::from_headers(request.headers())?;
        let compression = BodyCompression::from_headers(request.headers(), header::CONTENT_ENCODING.as_str())?;
        Ok(OtlpEncoding { format, compression, is_grpc: false })
    }

    pub(super) fn from_call(headers: &HeaderMap) -> Result<OtlpEncoding, String> {
        let compression = BodyCompression::from_headers(headers, "grpc-encoding")?;
        Ok(OtlpEncoding { format: OtlpFormat::Protobuf, compression, is_grpc: true })
    }

    /// Leaves only the message of a call of gRPC in its body. Returns the compression of the body.
    pub(super) fn remove_frame(self, body: &mut Vec<u8>) -> Result<BodyCompression, String> {
        if !self.is_grpc {
            return Ok(self.compression);
        }
        let mut rest = body.as_slice();
        let (is_compressed, message) = grpc::take_frame(&mut rest).map_err(|error| error.to_string())?;
        if !rest.is_empty() {
            return Err("the call has more than one message".to_owned());
        }
        let header_bytes = body.len() - message.len();
        body.drain(..header_bytes);
        Ok(if is_compressed { self.compression } else { BodyCompression::Identity })
    }
}

impl OtlpFormat {
    /// Parameters such as `charset` are ignored: JSON is always UTF-8.
    pub(super) fn from_headers(headers: &HeaderMap) -> Result<OtlpFormat, String> {
        let content_type = truncated_header(headers, header::CONTENT_TYPE.as_str()).unwrap_or_default();
        match content_type.split(';').next().unwrap_or("").trim().to_ascii_lowercase().as_str() {
            JSON => Ok(OtlpFormat::Json),
            PROTOBUF => Ok(OtlpFormat::Protobuf),
            _ => Err(format!("unsupported content type: {content_type}, supported: [{JSON}, {PROTOBUF}]")),
        }
    }
}

impl BodyCompression {
    pub(crate) fn from_headers(headers: &HeaderMap, header: &str) -> Result<BodyCompression, String> {
        let name = truncated_header(headers, header).unwrap_or_default();
        match name.to_ascii_lowercase().as_str() {
            "" | "identity" => Ok(BodyCompression::Identity),
            "gzip" => Ok(BodyCompression::Gzip),
            "deflate" => Ok(BodyCompression::Deflate),
            "zstd" => Ok(BodyCompression::Zstd),
            _ => Err(format!("unsupported compression: {name}. Supported: {COMPRESSIONS}")),
        }
    }

    /// The likely length of the decompressed body. gzip has it at its end, but that may be wrong.
    pub(crate) fn expected_len(self, body: &[u8]) -> usize {
        const DEFLATE_RATIO_MAX: usize = 1032;
        let len = match self {
            BodyCompression::Identity => return body.len(),
            BodyCompression::Gzip => {
                let announced = body.last_chunk().map_or(0, |len| u32::from_le_bytes(*len)) as usize;
                announced.min(body.len().saturating_mul(DEFLATE_RATIO_MAX))
            }
            BodyCompression::Deflate | BodyCompression::Zstd => body.len().saturating_mul(USUAL_RATIO),
        };
        len.min(DECODED_BYTES_MAX)
    }

    /// Decompresses a body, and reserves the memory for that first.
    pub(crate) fn undo(self, body: Vec<u8>, reserve: Reserve<'_>) -> Result<Vec<u8>, WriteRejection> {
        let len = self.expected_len(&body);
        let body_bytes = body.capacity();
        let reserve = &mut |bytes| reserve(body_bytes + bytes);
        match self {
            BodyCompression::Identity => Ok(body),
            BodyCompression::Gzip if !body.starts_with(&[0x1f, 0x8b]) => {
                Err(malformed("gzip: invalid header".to_owned()))
            }
            BodyCompression::Gzip => inflate("gzip", MultiGzDecoder::new(body.as_slice()), len, reserve),
            BodyCompression::Deflate => inflate("deflate", ZlibDecoder::new(body.as_slice()), len, reserve),
            BodyCompression::Zstd => unzstd(&body, len, reserve),
        }
    }
}

fn inflate(
    name: &str,
    mut decoder: impl Read,
    expected_len: usize,
    reserve: Reserve<'_>,
) -> Result<Vec<u8>, WriteRejection> {
    let mut out = Vec::new();
    let mut capacity = expected_len + 1;
    loop {
        reserve(capacity)?;
        let more = capacity - out.len();
        out.reserve_exact(more);
        match decoder.by_ref().take(more as u64).read_to_end(&mut out) {
            Ok(read) if read < more => return Ok(out),
            Ok(_) if out.len() > DECODED_BYTES_MAX => return Err(too_long()),
            Ok(_) => capacity = (2 * capacity + STEP_BYTES).min(DECODED_BYTES_MAX + 1),
            Err(e) if e.kind() == ErrorKind::UnexpectedEof => return Err(malformed(format!("{name}: unexpected EOF"))),
            Err(e) => return Err(malformed(format!("{name}: {e}"))),
        }
    }
}

/// Decodes in one pass, with the result as the window: a streaming decoder would allocate whatever window a frame
/// announces. It begins again if the result is too long, which at most triples the work.
fn unzstd(body: &[u8], expected_len: usize, reserve: Reserve<'_>) -> Result<Vec<u8>, WriteRejection> {
    let mut capacity = expected_len;
    loop {
        reserve(capacity + ZSTD_DECODER_BYTES)?;
        let mut out = Vec::with_capacity(capacity);
        match zstd_safe::decompress(&mut out, body) {
            Ok(_) => return Ok(out),
            Err(ZSTD_BUFFER_TOO_SMALL) if capacity == DECODED_BYTES_MAX => return Err(too_long()),
            Err(ZSTD_BUFFER_TOO_SMALL) => capacity = (2 * capacity + STEP_BYTES).min(DECODED_BYTES_MAX),
            Err(code) => return Err(malformed(format!("zstd: {}", zstd_safe::get_error_name(code)))),
        }
    }
}

fn too_long() -> WriteRejection {
    malformed(format!("the decompressed body is longer than {DECODED_BYTES_MAX} bytes"))
}

fn malformed(why: String) -> WriteRejection {
    AppendError::Malformed(why).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_window_that_a_frame_of_zstd_announces_costs_no_memory() {
        // The magic number, no flags, a window of 1 GiB, and a last block with one raw byte.
        let frame = vec![0x28, 0xb5, 0x2f, 0xfd, 0, 20 << 3, 9, 0, 0, b'a'];
        let mut reserved = 0;
        let undone = BodyCompression::Zstd.undo(frame, &mut |bytes| {
            reserved = bytes;
            Ok(())
        });
        assert!(undone.is_ok_and(|body| body == b"a" && body.capacity() < reserved) && reserved < 1 << 20);
    }
}
