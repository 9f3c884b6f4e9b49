//! Converts `tls_server_config` to rustls.

use std::path::Path;
use std::sync::Arc;

use config::Secret;
use config::http_client::{TlsVersion, ValueSource};
use config::web::{ClientAuth, ServerTls, TlsCurve};
use rustls::crypto::CryptoProvider;
use rustls::crypto::aws_lc_rs::kx_group;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::server::danger::ClientCertVerifier;
use rustls::{ServerConfig, SupportedProtocolVersion};

use super::clients::{ClientVerifier, Trust};
use super::{WebError, read};

/// The TLS settings of the listener. Errors name `file`.
pub(super) fn server_config(file: &Path, tls: &ServerTls, http2: bool) -> Result<ServerConfig, WebError> {
    let unusable = |what, e: rustls::Error| WebError::Tls { path: file.to_owned(), what, why: e.to_string() };
    let provider = Arc::new(provider(file, tls)?);
    let builder = ServerConfig::builder_with_provider(provider.clone())
        .with_protocol_versions(&versions(file, tls)?)
        .map_err(|e| unusable("TLS versions and ciphers", e))?;
    let builder = match client_verifier(file, tls, &provider)? {
        None => builder.with_no_client_auth(),
        Some(verifier) => builder.with_client_cert_verifier(verifier),
    };
    let chain = certificates(file, "cert", &source(&tls.cert, |text: &String| text.clone())?)?;
    let key = source(&tls.key, |secret: &Secret| secret.reveal().to_owned())?;
    let key = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(|e| WebError::Tls {
        path: file.to_owned(),
        what: "key",
        why: e.to_string(),
    })?;
    let resolver = httpclient::with_key(chain, key, &provider).map_err(|e| unusable("cert and key", e))?;
    let mut config = builder.with_cert_resolver(Arc::new(resolver));
    config.ignore_client_order = tls.prefer_server_cipher_suites;
    config.alpn_protocols = if http2 { vec![b"h2".to_vec(), b"http/1.1".to_vec()] } else { vec![b"http/1.1".to_vec()] };
    Ok(config)
}

fn unsupported<T>(file: &Path, what: impl Into<String>) -> Result<T, WebError> {
    Err(WebError::Unsupported { path: file.to_owned(), what: what.into() })
}

fn versions(file: &Path, tls: &ServerTls) -> Result<Vec<&'static SupportedProtocolVersion>, WebError> {
    let wanted =
        |v: TlsVersion| tls.min_version.is_none_or(|min| min <= v) && tls.max_version.is_none_or(|max| v <= max);
    let all = [(TlsVersion::Tls13, &rustls::version::TLS13), (TlsVersion::Tls12, &rustls::version::TLS12)];
    let versions: Vec<_> = all.into_iter().filter(|(v, _)| wanted(*v)).map(|(_, version)| version).collect();
    if versions.is_empty() { unsupported(file, "TLS before 1.2") } else { Ok(versions) }
}

/// Cipher suites and key exchange groups. As in Go, `cipher_suites` only selects suites of TLS 1.2.
fn provider(file: &Path, tls: &ServerTls) -> Result<CryptoProvider, WebError> {
    let mut provider = httpclient::crypto_provider();
    let is_tls13 = |name: &str| !name.contains("_WITH_");
    // rustls names the suites of TLS 1.3 `TLS13_AES_…`.
    let name = |suite: &rustls::SupportedCipherSuite| format!("{:?}", suite.suite()).replace("TLS13_", "TLS_");
    if !tls.cipher_suites.is_empty() {
        let known: Vec<String> = provider.cipher_suites.iter().map(name).collect();
        if let Some(unknown) = tls.cipher_suites.iter().find(|wanted| !known.contains(wanted)) {
            return unsupported(file, format!("cipher suite {unknown}"));
        }
        provider.cipher_suites.retain(|suite| is_tls13(&name(suite)) || tls.cipher_suites.contains(&name(suite)));
    }
    if !tls.curve_preferences.is_empty() {
        provider.kx_groups.clear();
        for curve in &tls.curve_preferences {
            provider.kx_groups.push(match curve {
                TlsCurve::P256 => kx_group::SECP256R1,
                TlsCurve::P384 => kx_group::SECP384R1,
                TlsCurve::X25519 => kx_group::X25519,
                TlsCurve::P521 => httpclient::SECP521R1,
            });
        }
    }
    Ok(provider)
}

fn client_verifier(
    file: &Path,
    tls: &ServerTls,
    provider: &Arc<CryptoProvider>,
) -> Result<Option<Arc<dyn ClientCertVerifier>>, WebError> {
    if tls.client_allowed_sans.is_some() {
        return unsupported(file, "client_allowed_sans");
    }
    let verifier = |is_mandatory, trust| -> Arc<dyn ClientCertVerifier> {
        Arc::new(ClientVerifier { is_mandatory, trust, algorithms: provider.signature_verification_algorithms })
    };
    let is_mandatory = match tls.client_auth {
        ClientAuth::NoClientCert => return Ok(None),
        ClientAuth::RequestClientCert => return Ok(Some(verifier(false, None))),
        ClientAuth::RequireAnyClientCert => return Ok(Some(verifier(true, None))),
        ClientAuth::VerifyClientCertIfGiven => false,
        ClientAuth::RequireAndVerifyClientCert => true,
    };
    let Some(ca) = &tls.client_ca else {
        return unsupported(file, "checking clients' certificates without client_ca_file");
    };
    let unusable = |why: String| WebError::Tls { path: file.to_owned(), what: "client_ca", why };
    let listed = certificates(file, "client_ca", &source(ca, |text: &String| text.clone())?)?;
    let trust = Trust::new(listed, provider.clone()).map_err(|e| unusable(e.to_string()))?;
    Ok(Some(verifier(is_mandatory, Some(trust))))
}

fn source<T>(source: &ValueSource<T>, inline: impl Fn(&T) -> String) -> Result<String, WebError> {
    match source {
        ValueSource::Inline(text) => Ok(inline(text)),
        ValueSource::File(file) | ValueSource::Reference(file) => read(Path::new(file)),
    }
}

fn certificates(file: &Path, what: &'static str, pem: &str) -> Result<Vec<CertificateDer<'static>>, WebError> {
    let unusable = |why: String| WebError::Tls { path: file.to_owned(), what, why };
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(|e| unusable(e.to_string()))?;
    if all.is_empty() { Err(unusable("no certificate in it".to_owned())) } else { Ok(all) }
}
