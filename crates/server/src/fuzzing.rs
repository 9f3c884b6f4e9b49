//! Fuzz targets: the bytes of a connection before HTTP is parsed, and the certificates of clients.

use crate::raw_target::RequestLines;
use crate::web::x509::Certificate;

/// The result must not depend on how the bytes are split. Without characters to escape nothing changes.
pub fn fuzz_request_lines(bytes: &[u8]) {
    let whole = read(bytes, bytes.len().max(1));
    for piece in [1, 7] {
        assert_eq!(read(bytes, piece), whole, "in pieces of {piece}");
    }
    if !bytes.iter().any(|b| matches!(b, b'"' | b'<' | b'>')) {
        assert_eq!(whole, bytes);
    }
}

fn read(bytes: &[u8], piece_bytes: usize) -> Vec<u8> {
    let mut lines = RequestLines::new();
    bytes.chunks(piece_bytes).flat_map(|piece| lines.escape(piece).unwrap_or_else(|| piece.to_vec())).collect()
}

/// A certificate has exactly one length, and its signature can be checked whatever its key is.
pub fn fuzz_certificate(der: &[u8]) {
    let Some(certificate) = Certificate::parse(der) else { return };
    assert!(Certificate::parse(&der[..der.len() - 1]).is_none());
    assert!(Certificate::parse(&[der, &[0]].concat()).is_none());
    let algorithms = rustls::crypto::aws_lc_rs::default_provider().signature_verification_algorithms;
    certificate.has_issued(&certificate, algorithms.all);
}
