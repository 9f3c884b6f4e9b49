//! TLS between nodes, from a file in the format of Prometheus' web configuration.
//!
//! A node uses its certificate as a server and as a client. It trusts a peer if an authority in `client_ca_file` has
//! signed the peer's certificate or, without `client_ca_file`, if the peer has the same certificate. No
//! `client_auth_type` can turn this check off. The files are read again when they change. Settings that have no
//! meaning between nodes (passwords, headers) are errors.
//!
//! A peer's certificate must name the host under which it is called, unless the nodes use [`SHARED_NAME`].

mod expiry;
mod renewal;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use config::Secret;
use config::http_client::{TlsVersion, ValueSource};
use config::web::{ClientAuth, ServerTls};
use model::TimestampMs;
use proto::ClientTls;
use rustls::pki_types::pem::PemObject as _;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::server::danger::ClientCertVerifier;
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::{RootCertStore, ServerConfig, SupportedProtocolVersion};

pub use renewal::NodeTls;

/// A node whose certificate has this name expects it of all others, whatever their addresses. Pods need that: their
/// addresses are not known when a certificate is made.
pub const SHARED_NAME: &str = "narthex-node";

/// Why a file cannot be used for TLS between nodes.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("read {}", .0.display())]
    Read(PathBuf, #[source] std::io::Error),
    #[error("parse {}", .0.display())]
    Parse(PathBuf, #[source] config::TextError),
    #[error("{}: passwords, headers and rate limits have no meaning between nodes", .0.display())]
    WebSettings(PathBuf),
    #[error("{} has no tls_server_config", .0.display())]
    NoTls(PathBuf),
    #[error("read {}", .0.display())]
    Settings(PathBuf, #[source] SettingsError),
}

/// What is wrong with `tls_server_config`.
#[derive(Debug, thiserror::Error)]
pub enum SettingsError {
    #[error("client_allowed_sans, cipher_suites and curve_preferences are not supported between nodes")]
    Unsupported,
    #[error("certificates of other nodes are always requested and checked: use RequireAndVerifyClientCert")]
    ClientAuth,
    #[error("read {0}")]
    Read(String, #[source] std::io::Error),
    #[error("read the key")]
    Key(#[source] rustls::pki_types::pem::Error),
    #[error("read certificates")]
    Certificates(#[source] rustls::pki_types::pem::Error),
    #[error("there is no certificate in it")]
    NoCertificate,
    #[error(transparent)]
    Verifier(#[from] rustls::server::VerifierBuilderError),
    #[error(transparent)]
    Rustls(#[from] rustls::Error),
}

/// The content of the files at one time.
struct Credentials {
    server: ServerConfig,
    verifier: Arc<dyn ClientCertVerifier>,
    versions: Vec<&'static SupportedProtocolVersion>,
    client: ClientTls,
    /// When the first certificate of the node's chain expires.
    expires_at: Option<TimestampMs>,
}

fn load(file: &Path) -> Result<Credentials, Error> {
    let text = std::fs::read(file).and_then(config::text_of).map_err(|e| Error::Read(file.into(), e))?;
    let folder = file.parent().unwrap_or(Path::new("")).to_string_lossy().into_owned();
    let web = config::parse_web(&text, &folder).map_err(|e| Error::Parse(file.into(), e))?;
    if !web.users.is_empty() || !web.headers.is_empty() || web.rate_limit.is_some() {
        return Err(Error::WebSettings(file.into()));
    }
    let tls = web.tls.ok_or_else(|| Error::NoTls(file.into()))?;
    build(&tls).map_err(|e| Error::Settings(file.into(), e))
}

fn build(tls: &ServerTls) -> Result<Credentials, SettingsError> {
    if tls.client_allowed_sans.is_some() || !tls.cipher_suites.is_empty() || !tls.curve_preferences.is_empty() {
        return Err(SettingsError::Unsupported);
    }
    let certificate = read(&tls.cert, Clone::clone)?;
    let key = read(&tls.key, |secret: &Secret| secret.reveal().to_owned())?;
    let authorities = match &tls.client_ca {
        Some(authorities) => read(authorities, Clone::clone)?,
        None => certificate.clone(),
    };
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    match tls.client_auth {
        // `NoClientCert` is the default.
        ClientAuth::NoClientCert | ClientAuth::RequireAndVerifyClientCert => {}
        ClientAuth::RequestClientCert | ClientAuth::RequireAnyClientCert | ClientAuth::VerifyClientCertIfGiven => {
            return Err(SettingsError::ClientAuth);
        }
    }
    let mut roots = RootCertStore::empty();
    for authority in certificates(&authorities)? {
        roots.add(authority)?;
    }
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone()).build()?;
    let builder = ServerConfig::builder_with_provider(provider).with_protocol_versions(&versions(tls))?;
    let builder = builder.with_client_cert_verifier(verifier.clone());
    let private = PrivateKeyDer::from_pem_slice(key.as_bytes()).map_err(SettingsError::Key)?;
    let chain = certificates(&certificate)?;
    let server_name = has_shared_name(&chain[0]).then(|| SHARED_NAME.to_owned());
    let expires_at = chain.iter().filter_map(|certificate| expiry::expires_at(certificate)).min();
    let server = builder.with_single_cert(chain, private)?;
    let client = ClientTls { authorities, identity: Some((certificate, key)), server_name };
    Ok(Credentials { server, verifier, versions: versions(tls), client, expires_at })
}

fn has_shared_name(certificate: &CertificateDer<'_>) -> bool {
    let name = ServerName::try_from(SHARED_NAME).expect("it is a host name");
    ParsedCertificate::try_from(certificate)
        .is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &name).is_ok())
}

fn versions(tls: &ServerTls) -> Vec<&'static SupportedProtocolVersion> {
    let wanted =
        |v: TlsVersion| tls.min_version.is_none_or(|min| min <= v) && tls.max_version.is_none_or(|max| v <= max);
    let known = [(TlsVersion::Tls13, &rustls::version::TLS13), (TlsVersion::Tls12, &rustls::version::TLS12)];
    known.into_iter().filter(|(version, _)| wanted(*version)).map(|(_, version)| version).collect()
}

fn read<T>(source: &ValueSource<T>, inline: impl Fn(&T) -> String) -> Result<String, SettingsError> {
    match source {
        ValueSource::Inline(text) => Ok(inline(text)),
        ValueSource::File(file) | ValueSource::Reference(file) => {
            std::fs::read(file).and_then(config::text_of).map_err(|e| SettingsError::Read(file.clone(), e))
        }
    }
}

fn certificates(pem: &str) -> Result<Vec<CertificateDer<'static>>, SettingsError> {
    let all: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    let all = all.map_err(SettingsError::Certificates)?;
    if all.is_empty() {
        return Err(SettingsError::NoCertificate);
    }
    Ok(all)
}

#[cfg(test)]
mod tests {
    use rustls::{ClientConfig, ClientConnection, ServerConnection};

    use super::*;

    /// Whether the server accepts the client. The client finishes its handshake before the server checks the
    /// certificate.
    fn accepts(server: &Arc<ServerConfig>, client: ClientConfig) -> bool {
        let mut server = ServerConnection::new(server.clone()).unwrap();
        let mut client = ClientConnection::new(Arc::new(client), "node".try_into().unwrap()).unwrap();
        while client.wants_write() || server.wants_write() {
            let mut to_server = Vec::new();
            let mut to_client = Vec::new();
            while client.wants_write() {
                client.write_tls(&mut to_server).unwrap();
            }
            let mut rest = to_server.as_slice();
            while !rest.is_empty() {
                server.read_tls(&mut rest).unwrap();
                if server.process_new_packets().is_err() {
                    return false;
                }
            }
            while server.wants_write() {
                server.write_tls(&mut to_client).unwrap();
            }
            let mut rest = to_client.as_slice();
            while !rest.is_empty() {
                client.read_tls(&mut rest).unwrap();
                client.process_new_packets().unwrap();
            }
        }
        !server.is_handshaking()
    }

    #[test]
    fn only_a_certificate_with_the_shared_name_replaces_the_check_of_hosts() {
        for (name, expected) in [("node", false), (SHARED_NAME, true)] {
            let node = rcgen::generate_simple_self_signed(vec!["other".to_owned(), name.to_owned()]).unwrap();
            assert_eq!(has_shared_name(node.cert.der()), expected, "{name}");
        }
    }

    #[test]
    fn only_clients_with_the_certificate_are_accepted() {
        let folder = tempfile::tempdir().unwrap();
        let node = rcgen::generate_simple_self_signed(vec!["node".to_owned()]).unwrap();
        let stranger = rcgen::generate_simple_self_signed(vec!["node".to_owned()]).unwrap();
        std::fs::write(folder.path().join("node.crt"), node.cert.pem()).unwrap();
        std::fs::write(folder.path().join("node.key"), node.signing_key.serialize_pem()).unwrap();
        let file = folder.path().join("grpc.yml");
        let client = || {
            let mut roots = RootCertStore::empty();
            roots.add(node.cert.der().clone()).unwrap();
            let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
            let builder = ClientConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
            builder.with_root_certificates(roots)
        };
        let client_with = |identity: &rcgen::CertifiedKey<rcgen::KeyPair>| {
            let key = PrivateKeyDer::try_from(identity.signing_key.serialize_der()).unwrap();
            client().with_client_auth_cert(vec![identity.cert.der().clone()], key).unwrap()
        };
        for (client_auth, is_valid) in [
            ("", true),
            ("client_auth_type: RequireAndVerifyClientCert, ", true),
            ("client_auth_type: VerifyClientCertIfGiven, ", false),
            ("client_auth_type: RequireAnyClientCert, ", false),
        ] {
            let text = format!("tls_server_config: {{{client_auth}cert_file: node.crt, key_file: node.key}}\n");
            std::fs::write(&file, text).unwrap();
            let loaded = NodeTls::load(&file);
            assert_eq!(loaded.is_ok(), is_valid, "{client_auth}");
            let Ok(tls) = loaded else { continue };
            let server = tls.server();
            assert!(accepts(&server, client_with(&node)), "{client_auth}");
            assert!(!accepts(&server, client_with(&stranger)), "{client_auth}");
            assert!(!accepts(&server, client().with_no_client_auth()), "{client_auth}");
        }
    }
}
