//! Snappy's block format. The length is checked before anything is allocated.

/// Maximum length of a request after decompression, as in Prometheus since 3.12.
pub const DECODED_BYTES_MAX: usize = 32 << 20;

/// Why a body was not decompressed. The texts are those of the library that Prometheus uses.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum SnappyError {
    /// The decompressed length would exceed [`DECODED_BYTES_MAX`].
    #[error("s2: decoded size {0} exceeds the limit of {DECODED_BYTES_MAX} bytes")]
    TooLong(usize),
    /// The body is not in snappy's block format.
    #[error("s2: corrupt input")]
    Corrupt,
}

/// Decompresses a request body. Checks the length that the header claims first.
pub fn decompress(body: &[u8]) -> Result<Vec<u8>, SnappyError> {
    decompressed_len(body)?;
    snap::raw::Decoder::new().decompress_vec(body).map_err(|_| SnappyError::Corrupt)
}

/// The length that the header of a request body claims, if it is possible and allowed.
pub fn decompressed_len(body: &[u8]) -> Result<usize, SnappyError> {
    let len = snap::raw::decompress_len(body).map_err(|_| SnappyError::Corrupt)?;
    if len > DECODED_BYTES_MAX {
        return Err(SnappyError::TooLong(len));
    }
    // Snappy expands data at most about 22 times. A much larger claim is false and would waste memory.
    if len > body.len().saturating_mul(64) {
        return Err(SnappyError::Corrupt);
    }
    Ok(len)
}

/// Compresses a request body. Requests are at most a few MiB long; snappy cannot compress 4 GiB at once.
pub fn compress(body: &[u8]) -> Vec<u8> {
    snap::raw::Encoder::new().compress_vec(body).expect("shorter than 4 GiB")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn decompression_bombs_are_rejected_without_allocation() {
        let zeros = snap::raw::Encoder::new().compress_vec(&vec![0; 100 << 20]).unwrap();
        assert_eq!(decompress(&zeros), Err(SnappyError::TooLong(100 << 20)));
        // The header claims 32 MiB, three bytes follow.
        assert_eq!(decompress(&[0x80, 0x80, 0x80, 0x10, 1, 2, 3]), Err(SnappyError::Corrupt));
        assert_eq!(decompress(b""), Err(SnappyError::Corrupt));
        let text = b"some text some text some text";
        assert_eq!(decompress(&snap::raw::Encoder::new().compress_vec(text).unwrap()).unwrap(), text);
    }
}
