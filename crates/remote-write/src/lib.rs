//! Remote write 1.0 and 2.0: snappy, decoders of `prometheus.WriteRequest` and `io.prometheus.write.v2.Request` that
//! borrow from the request, and [encoders](encode_v1) for a sender.
//!
//! Decoding allocates nothing per series: a series is looked up by the hash of its labels before anything is copied.
//! This crate does not handle HTTP. Source of the messages: `prompb/remote.proto` and `types.proto`,
//! `prompb/io/prometheus/write/v2/types.proto`.

mod decode;
mod encode;
mod histogram;
mod size;
mod snappy;
#[cfg(test)]
mod testing;
pub mod v2;
mod words;

pub use decode::{DecodedCounts, WriteRequest};
pub use encode::{SentItem, SentValue, encode_metadata, encode_v1, encode_v2, put_histogram};
pub use histogram::read as read_histogram;
pub use snappy::{DECODED_BYTES_MAX, SnappyError, compress, decompress, decompressed_len};

#[doc(hidden)]
pub mod fuzzing {
    //! Entry points for fuzzing.

    /// Fuzzes the body of a request.
    pub fn fuzz_body(bytes: &[u8]) {
        if let Ok(decompressed) = super::decompress(bytes) {
            assert!(decompressed.len() <= super::DECODED_BYTES_MAX);
            fuzz_write_request(&decompressed);
        }
    }

    /// Fuzzes an uncompressed request of version 2.0.
    pub fn fuzz_v2_request(bytes: &[u8]) {
        if let Ok(request) = super::v2::Request::new(bytes) {
            request.memory_bytes();
            drop(request.validate());
        }
    }

    /// Fuzzes an uncompressed request of version 1.0.
    pub fn fuzz_write_request(bytes: &[u8]) {
        let request = super::WriteRequest::new(bytes);
        request.memory_bytes();
        drop(request.validate());
    }
}
