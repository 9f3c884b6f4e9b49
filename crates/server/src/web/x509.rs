//! The facts about a certificate that [`super::clients`] checks, as Go reads them.

use model::TimestampMs;
use rustls::pki_types::SignatureVerificationAlgorithm;
use x509_parser::asn1_rs::{BitString, Sequence, ToDer};
use x509_parser::prelude::{AlgorithmIdentifier, FromDer, ParsedExtension, X509Certificate, X509Version};

pub(crate) struct Certificate<'a> {
    parsed: X509Certificate<'a>,
    pub(super) is_version_1: bool,
    pub(super) not_before: TimestampMs,
    pub(super) not_after: TimestampMs,
    /// The whole `SubjectPublicKeyInfo`.
    pub(super) encoded_key: &'a [u8],
    pub(super) is_authority: bool,
    pub(super) may_issue: bool,
    pub(super) is_for_clients: bool,
    pub(super) has_name_constraints: bool,
    pub(super) has_critical_name_constraints: bool,
    pub(super) has_unknown_critical_extension: bool,
}

impl<'a> Certificate<'a> {
    /// `None` unless `der` is exactly one certificate of version 1 or 3, and the extensions that restrict its use can be read.
    pub(crate) fn parse(der: &'a [u8]) -> Option<Certificate<'a>> {
        let (_, parsed) = X509Certificate::from_der(der).ok()?;
        let is_version_1 = parsed.version == X509Version::V1 && parsed.extensions().is_empty();
        let is_authority = parsed.basic_constraints().ok()?.is_some_and(|basic| basic.value.ca);
        let signs_certificates = parsed.key_usage().ok()?.is_none_or(|usage| usage.value.key_cert_sign());
        let purposes = parsed.extended_key_usage().ok()?;
        let name_constraints = parsed.name_constraints().ok()?;
        let mut critical = parsed.extensions().iter().filter(|extension| extension.critical);
        ((is_version_1 || parsed.version == X509Version::V3) && encode(&parsed)? == der).then_some(Certificate {
            is_version_1,
            not_before: TimestampMs(parsed.validity.not_before.timestamp() * 1000),
            not_after: TimestampMs(parsed.validity.not_after.timestamp() * 1000),
            encoded_key: parsed.subject_pki.raw,
            is_authority,
            // Version 1 cannot say whether it is an authority.
            may_issue: is_version_1 || is_authority && signs_certificates,
            is_for_clients: purposes.is_none_or(|purposes| purposes.value.any || purposes.value.client_auth),
            has_name_constraints: name_constraints.is_some(),
            has_critical_name_constraints: name_constraints.is_some_and(|constraints| constraints.critical),
            has_unknown_critical_extension: critical.any(|extension| !may_be_critical(extension.parsed_extension())),
            parsed,
        })
    }

    /// Whether the key of this certificate has signed `other`.
    pub(crate) fn has_issued(
        &self,
        other: &Certificate<'_>,
        supported: &[&dyn SignatureVerificationAlgorithm],
    ) -> bool {
        let X509Certificate { tbs_certificate: signed, signature_algorithm, signature_value, .. } = &other.parsed;
        let mut named = supported
            .iter()
            .filter(|algorithm| identifier(signature_algorithm).as_deref() == Some(&algorithm.signature_alg_id()));
        self.parsed.subject.as_raw() == signed.issuer.as_raw()
            && named.any(|algorithm| self.has_signed(*algorithm, signed.as_ref(), &signature_value.data))
    }

    pub(super) fn has_signed(
        &self,
        algorithm: &dyn SignatureVerificationAlgorithm,
        message: &[u8],
        signature: &[u8],
    ) -> bool {
        let key = &self.parsed.subject_pki;
        identifier(&key.algorithm).as_deref() == Some(&algorithm.public_key_alg_id())
            && algorithm.verify_signature(&key.subject_public_key.data, message, signature).is_ok()
    }
}

fn may_be_critical(extension: &ParsedExtension<'_>) -> bool {
    matches!(
        extension,
        ParsedExtension::BasicConstraints(_)
            | ParsedExtension::KeyUsage(_)
            | ParsedExtension::ExtendedKeyUsage(_)
            | ParsedExtension::SubjectAlternativeName(_)
            | ParsedExtension::NameConstraints(_)
            | ParsedExtension::CRLDistributionPoints(_)
            | ParsedExtension::CertificatePolicies(_)
            | ParsedExtension::PolicyMappings(_)
            | ParsedExtension::PolicyConstraints(_)
            | ParsedExtension::InhibitAnyPolicy(_)
    )
}

/// The parser tolerates other encodings of what is not signed.
fn encode(certificate: &X509Certificate<'_>) -> Option<Vec<u8>> {
    let sequence = |content: Vec<u8>| Sequence::new(content.into()).to_der_vec().ok();
    let algorithm = sequence(identifier(&certificate.signature)?)?;
    let signature = BitString::new(0, &certificate.signature_value.data).to_der_vec().ok()?;
    sequence([certificate.tbs_certificate.as_ref(), &algorithm, &signature].concat())
}

/// The OID and the parameters of an algorithm, as rustls names it.
fn identifier(algorithm: &AlgorithmIdentifier<'_>) -> Option<Vec<u8>> {
    let parameters = algorithm.parameters.as_ref().map(ToDer::to_der_vec).transpose().ok()?;
    Some([algorithm.algorithm.to_der_vec().ok()?, parameters.unwrap_or_default()].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_version_3_may_have_extensions() {
        let params = rcgen::CertificateParams::new(["a".to_owned()]).unwrap();
        let mut der = params.self_signed(&rcgen::KeyPair::generate().unwrap()).unwrap().der().to_vec();
        let at = der.windows(5).position(|field| field == [0xa0, 3, 2, 1, 2]).unwrap() + 4;
        for version in 1..=4 {
            der[at] = version - 1;
            assert_eq!(Certificate::parse(&der).is_some(), version == 3, "version {version}");
        }
    }
}
