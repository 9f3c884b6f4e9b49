//! Reads the end of a certificate's validity (RFC 5280, section 4.1), which rustls checks but does not return.

use model::TimestampMs;

/// `None` if the bytes are no certificate in DER.
pub(super) fn expires_at(der: &[u8]) -> Option<TimestampMs> {
    let (_, certificate) = x509_parser::parse_x509_certificate(der).ok()?;
    Some(TimestampMs(certificate.validity().not_after.timestamp() * 1000))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn both_forms_of_time_are_read_and_a_truncated_certificate_has_none() {
        for year in [1999, 2049, 2050] {
            let mut params = rcgen::CertificateParams::default();
            params.not_after = rcgen::date_time_ymd(year, 3, 4);
            let certificate = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap();
            let der: &[u8] = certificate.der();
            assert_eq!(model::date::format(expires_at(der).unwrap()), format!("{year}-03-04T00:00:00Z"));
            assert!((0..der.len()).all(|end| expires_at(&der[..end]).is_none()));
        }
    }
}
