//! Verifies the certificates of clients. Webpki rejects two kinds that Go accepts and openssl makes by default: version
//! 1 certificates, and certificates that are marked as an authority. These are verified here.

use std::sync::Arc;

use model::TimestampMs;
use rustls::client::danger::HandshakeSignatureValid;
use rustls::crypto::{
    CryptoProvider, WebPkiSupportedAlgorithms, verify_tls12_signature, verify_tls13_signature,
    verify_tls13_signature_with_raw_key,
};
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::WebPkiClientVerifier;
use rustls::server::danger::{ClientCertVerified, ClientCertVerifier};
use rustls::{CertificateError, DigitallySignedStruct, DistinguishedName, RootCertStore, SignatureScheme};

use super::x509::Certificate;

/// A client must always prove that it holds the key of its certificate.
#[derive(Debug)]
pub(super) struct ClientVerifier {
    pub(super) is_mandatory: bool,
    /// With `None`, any certificate is accepted: for `RequestClientCert` and `RequireAnyClientCert`.
    pub(super) trust: Option<Trust>,
    pub(super) algorithms: WebPkiSupportedAlgorithms,
}

/// The content of `client_ca_file`.
#[derive(Debug)]
pub(super) struct Trust {
    listed: Vec<CertificateDer<'static>>,
    subjects: Vec<DistinguishedName>,
    provider: Arc<CryptoProvider>,
}

impl Trust {
    pub(super) fn new(
        listed: Vec<CertificateDer<'static>>,
        provider: Arc<CryptoProvider>,
    ) -> Result<Trust, rustls::Error> {
        let mut all = RootCertStore::empty();
        for der in &listed {
            all.add(der.clone())?;
        }
        Ok(Trust { listed, subjects: all.subjects(), provider })
    }

    fn verify_chain(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let mut roots = RootCertStore::empty();
        for (der, _) in self.authorities(now) {
            roots.add(der.clone())?;
        }
        let builder = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), self.provider.clone());
        // Building the verifier fails if there are no roots.
        let webpki = builder.build().map_err(|_| CertificateError::UnknownIssuer)?;
        webpki.verify_client_cert(end_entity, intermediates, now)
    }

    /// The issuer must be listed itself. Intermediate certificates that the client sends do not count.
    fn has_issued(&self, client: &Certificate<'_>, now: UnixTime) -> bool {
        let algorithms = self.provider.signature_verification_algorithms.all;
        // Only webpki checks name constraints. Version 1 has no names that they apply to.
        let is_constrained = |issuer: &Certificate<'_>| {
            issuer.has_critical_name_constraints || issuer.has_name_constraints && !client.is_version_1
        };
        let mut issuers = self.authorities(now).filter(|(_, issuer)| !is_constrained(issuer));
        issuers.any(|(_, issuer)| issuer.has_issued(client, algorithms))
    }

    /// The listed certificates that may sign those of clients at `now`. Webpki checks none of this for a root.
    fn authorities(&self, now: UnixTime) -> impl Iterator<Item = (&CertificateDer<'static>, Certificate<'_>)> {
        let parsed = self.listed.iter().filter_map(|der| Some((der, Certificate::parse(der)?)));
        parsed.filter(move |(_, certificate)| certificate.may_issue && check_use(certificate, now).is_ok())
    }
}

impl ClientCertVerifier for ClientVerifier {
    fn client_auth_mandatory(&self) -> bool {
        self.is_mandatory
    }

    fn root_hint_subjects(&self) -> &[DistinguishedName] {
        self.trust.as_ref().map_or(&[], |trust| trust.subjects.as_slice())
    }

    fn verify_client_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        now: UnixTime,
    ) -> Result<ClientCertVerified, rustls::Error> {
        let Some(trust) = &self.trust else { return Ok(ClientCertVerified::assertion()) };
        let rejection = match trust.verify_chain(end_entity, intermediates, now) {
            Ok(verified) => return Ok(verified),
            Err(rejection) => rejection,
        };
        let is_listed = trust.listed.contains(end_entity);
        let client = Certificate::parse(end_entity)
            .filter(|client| is_listed || client.is_version_1 || client.is_authority)
            .ok_or(rejection)?;
        check_use(&client, now)?;
        if !is_listed && !trust.has_issued(&client, now) {
            return Err(CertificateError::UnknownIssuer.into());
        }
        Ok(ClientCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        let Some(client) = parse_version_1(cert) else {
            return verify_tls12_signature(message, cert, dss, &self.algorithms);
        };
        let of_scheme = self.algorithms.mapping.iter().filter(|(scheme, _)| *scheme == dss.scheme);
        let mut algorithms = of_scheme.flat_map(|(_, algorithms)| *algorithms);
        if algorithms.any(|algorithm| client.has_signed(*algorithm, message, dss.signature())) {
            Ok(HandshakeSignatureValid::assertion())
        } else {
            Err(CertificateError::BadSignature.into())
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        match parse_version_1(cert) {
            Some(client) => {
                verify_tls13_signature_with_raw_key(message, &client.encoded_key.into(), dss, &self.algorithms)
            }
            None => verify_tls13_signature(message, cert, dss, &self.algorithms),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.algorithms.supported_schemes()
    }
}

fn parse_version_1(der: &[u8]) -> Option<Certificate<'_>> {
    Certificate::parse(der).filter(|certificate| certificate.is_version_1)
}

/// What Go requires of each certificate of a chain.
fn check_use(certificate: &Certificate<'_>, now: UnixTime) -> Result<(), CertificateError> {
    let now = TimestampMs(i64::try_from(now.as_secs()).unwrap_or(i64::MAX).saturating_mul(1000));
    if now < certificate.not_before {
        Err(CertificateError::NotValidYet)
    } else if now > certificate.not_after {
        Err(CertificateError::Expired)
    } else if certificate.has_unknown_critical_extension {
        Err(CertificateError::UnhandledCriticalExtension)
    } else if !certificate.is_for_clients {
        Err(CertificateError::InvalidPurpose)
    } else {
        Ok(())
    }
}
