//! TLS of a client, configured by `tls_config`.

use std::fs;
use std::io;
use std::sync::{Arc, OnceLock};
use std::time::SystemTime;

use config::Secret;
use config::http_client::{TlsConfig, TlsVersion, ValueSource};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_name};
use rustls::crypto::CryptoProvider;
use rustls::pki_types::pem::{self, PemObject};
use rustls::pki_types::{CertificateDer, InvalidDnsNameError, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::ParsedCertificate;
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{
    CertificateError, ClientConfig, DigitallySignedStruct, RootCertStore, SignatureScheme, SupportedProtocolVersion,
};
use tokio_rustls::TlsConnector;

use crate::p521::crypto_provider;

/// Why TLS is not available. The next request tries again, because files may have changed.
#[derive(Debug, thiserror::Error)]
pub(crate) enum TlsError {
    #[error("unable to load specified {what} {file}: {source}")]
    Read { what: &'static str, file: String, source: io::Error },
    #[error("unable to use specified {what}: {source}")]
    Pem { what: &'static str, source: pem::Error },
    #[error("unable to use specified {what}: no certificate in it")]
    Empty { what: &'static str },
    #[error("unable to use TLS configuration: {0}")]
    Rustls(#[from] rustls::Error),
    #[error("unable to use server_name: {0}")]
    ServerName(#[from] InvalidDnsNameError),
    #[error("unable to load system's root certificates")]
    NoSystemRoots,
}

/// TLS with the current content of the files.
pub(crate) struct Tls {
    pub(crate) connector: TlsConnector,
    /// The name that the server's certificate must have, if it differs from the host.
    pub(crate) server_name: Option<ServerName<'static>>,
}

/// Modification time and length of each file of a TLS configuration.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct TlsFilesStamp(Vec<Option<(SystemTime, u64)>>);

impl TlsFilesStamp {
    pub(crate) fn from_config(config: &TlsConfig) -> TlsFilesStamp {
        fn file<T>(source: &Option<ValueSource<T>>) -> Option<&str> {
            match source {
                Some(ValueSource::File(file)) => Some(file),
                _ => None,
            }
        }
        let files = [file(&config.ca), file(&config.cert), file(&config.key)];
        let stamp = |file: &str| fs::metadata(file).ok().and_then(|m| Some((m.modified().ok()?, m.len())));
        TlsFilesStamp(files.into_iter().flatten().map(stamp).collect())
    }
}

/// Whether the configuration allows only versions that rustls does not support.
pub(crate) fn is_too_old(config: &TlsConfig) -> bool {
    config.max_version.is_some_and(|max| max < TlsVersion::Tls12)
}

impl Tls {
    pub(crate) fn new(config: &TlsConfig, http2: bool) -> Result<Tls, TlsError> {
        let provider = Arc::new(crypto_provider());
        let wanted = |v: TlsVersion| {
            config.min_version.is_none_or(|min| min <= v) && config.max_version.is_none_or(|max| v <= max)
        };
        let mut versions: Vec<&'static SupportedProtocolVersion> = Vec::new();
        if wanted(TlsVersion::Tls13) {
            versions.push(&rustls::version::TLS13);
        }
        if wanted(TlsVersion::Tls12) {
            versions.push(&rustls::version::TLS12);
        }
        let builder = ClientConfig::builder_with_provider(provider.clone()).with_protocol_versions(&versions)?;
        let verifier: Arc<dyn ServerCertVerifier> = match &config.ca {
            _ if config.insecure_skip_verify => Arc::new(AnyServerCertificate(provider.clone())),
            Some(ca) => {
                let listed = certificates("CA cert", &text("CA cert", ca, |t| t.clone())?)?;
                let mut roots = RootCertStore::empty();
                listed.iter().try_for_each(|certificate| roots.add(certificate.clone()))?;
                Arc::new(RootsVerifier::new(roots, listed))
            }
            None => system_verifier()?,
        };
        let builder = builder.dangerous().with_custom_certificate_verifier(verifier);
        let mut client = match (&config.cert, &config.key) {
            (Some(cert), Some(key)) => {
                let chain = certificates("client cert", &text("client cert", cert, |t| t.clone())?)?;
                let key = text("client key", key, |secret: &Secret| secret.reveal().to_owned())?;
                let key = PrivateKeyDer::from_pem_slice(key.as_bytes())
                    .map_err(|source| TlsError::Pem { what: "client key", source })?;
                builder.with_client_cert_resolver(Arc::new(with_key(chain, key, &provider)?))
            }
            _ => builder.with_no_client_auth(),
        };
        client.alpn_protocols = if http2 { vec![b"h2".to_vec(), b"http/1.1".to_vec()] } else { Vec::new() };
        let server_name = config.server_name.clone().map(ServerName::try_from).transpose()?;
        Ok(Tls { connector: TlsConnector::from(Arc::new(client)), server_name })
    }
}

/// Creates a client certificate with its key. Go accepts X.509 v1 certificates, but webpki cannot read them. For these,
/// only the server checks whether certificate and key match.
pub fn with_key(
    chain: Vec<CertificateDer<'static>>,
    key: PrivateKeyDer<'static>,
    provider: &CryptoProvider,
) -> Result<SingleCertAndKey, rustls::Error> {
    let certified = CertifiedKey::new(chain, provider.key_provider.load_private_key(key)?);
    match certified.keys_match() {
        Err(rustls::Error::InvalidCertificate(CertificateError::Other(e)))
            if e.to_string() == "UnsupportedCertVersion" => {}
        done => done?,
    }
    Ok(SingleCertAndKey::from(certified))
}

fn text<T>(what: &'static str, source: &ValueSource<T>, inline: impl Fn(&T) -> String) -> Result<String, TlsError> {
    match source {
        ValueSource::Inline(text) => Ok(inline(text)),
        ValueSource::File(file) | ValueSource::Reference(file) => fs::read(file)
            .and_then(config::text_of)
            .map_err(|source| TlsError::Read { what, file: file.clone(), source }),
    }
}

fn certificates(what: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(|source| TlsError::Pem { what, source })?;
    if all.is_empty() { Err(TlsError::Empty { what }) } else { Ok(all) }
}

/// The system's certificate authorities. They are read once, because some hundred certificates take several
/// milliseconds.
fn system_verifier() -> Result<Arc<RootsVerifier>, TlsError> {
    static VERIFIER: OnceLock<Option<Arc<RootsVerifier>>> = OnceLock::new();
    let verifier = VERIFIER.get_or_init(|| {
        let listed = rustls_native_certs::load_native_certs().certs;
        let mut roots = RootCertStore::empty();
        roots.add_parsable_certificates(listed.iter().cloned());
        (!roots.is_empty()).then(|| Arc::new(RootsVerifier::new(roots, listed)))
    });
    verifier.clone().ok_or(TlsError::NoSystemRoots)
}

/// Verifies servers with the roots of `ca_file` or of the system: the certificate must be issued by one of them or, as in
/// Go, be listed itself. Webpki rejects a listed certificate of an authority, and `openssl req -x509` creates no others.
#[derive(Debug)]
struct RootsVerifier {
    by_authority: Arc<WebPkiServerVerifier>,
    listed: Vec<CertificateDer<'static>>,
}

impl RootsVerifier {
    fn new(roots: RootCertStore, listed: Vec<CertificateDer<'static>>) -> RootsVerifier {
        let by_authority = WebPkiServerVerifier::builder_with_provider(roots.into(), crypto_provider().into()).build();
        RootsVerifier { by_authority: by_authority.expect("there are roots and no revocation lists"), listed }
    }
}

impl ServerCertVerifier for RootsVerifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        let by_authority = &self.by_authority;
        match by_authority.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now) {
            Err(e) if lacks_only_an_authority(&e) && self.listed.contains(end_entity) => {
                verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
                Ok(ServerCertVerified::assertion())
            }
            verified => verified,
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.by_authority.verify_tls12_signature(message, cert, dss)
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        cert: &CertificateDer<'_>,
        dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        self.by_authority.verify_tls13_signature(message, cert, dss)
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.by_authority.supported_verify_schemes()
    }
}

/// Whether webpki rejected a certificate only because of its issuer, or because it belongs to an authority. Webpki
/// checks the dates before that and the name after it.
fn lacks_only_an_authority(rejected: &rustls::Error) -> bool {
    match rejected {
        rustls::Error::InvalidCertificate(CertificateError::UnknownIssuer) => true,
        rustls::Error::InvalidCertificate(CertificateError::Other(e)) => e.to_string() == "CaUsedAsEndEntity",
        _ => false,
    }
}

/// Implements `insecure_skip_verify`: accepts every server.
#[derive(Debug)]
struct AnyServerCertificate(Arc<CryptoProvider>);

impl ServerCertVerifier for AnyServerCertificate {
    fn verify_server_cert(
        &self,
        _end_entity: &CertificateDer<'_>,
        _intermediates: &[CertificateDer<'_>],
        _server_name: &ServerName<'_>,
        _ocsp_response: &[u8],
        _now: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    // Webpki supports neither X.509 v1 certificates nor short keys. Skipping the signature loses nothing: someone who
    // can forge it can also present another certificate.
    fn verify_tls12_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _message: &[u8],
        _cert: &CertificateDer<'_>,
        _dss: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.0.signature_verification_algorithms.supported_schemes()
    }
}
