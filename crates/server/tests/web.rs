//! Tests `--web.config.file` over real sockets: TLS, client certificates, passwords, headers, and changed files.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use rcgen::{
    BasicConstraints, CertificateParams, CustomExtension, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose,
};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use rustls::{ClientConfig, RootCertStore};
use server::{Limits, Server, Web};
use tempfile::TempDir;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpStream;
use tokio::sync::watch;
use tokio_rustls::TlsConnector;

/// The host name in the server certificates.
const NAME: &str = "narthex.test";

/// A certificate authority.
struct Authority {
    pem: String,
    issuer: Issuer<'static, KeyPair>,
}

/// A certificate and its key, in PEM.
struct Identity {
    cert: String,
    key: String,
}

impl Authority {
    fn new() -> Authority {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(Vec::new()).unwrap();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        let pem = params.self_signed(&key).unwrap().pem();
        Authority { pem, issuer: Issuer::new(params, key) }
    }

    fn sign(&self, name: &str) -> Identity {
        let key = KeyPair::generate().unwrap();
        let params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        Identity { cert: params.signed_by(&key, &self.issuer).unwrap().pem(), key: key.serialize_pem() }
    }
}

/// A folder with `web.yml`, and a server that uses it.
struct Running {
    folder: TempDir,
    address: SocketAddr,
    _stop: watch::Sender<bool>,
}

impl Running {
    /// Writes the files, then starts the server.
    async fn start(web: &str, files: &[(&str, &str)]) -> Running {
        let folder = tempfile::tempdir().unwrap();
        write(folder.path(), "web.yml", web);
        files.iter().for_each(|(name, text)| write(folder.path(), name, text));
        let web = Web::open(&folder.path().join("web.yml")).unwrap();
        let server = Server::bind("127.0.0.1:0", None, Limits::default()).await.unwrap().with_web(web);
        let address = server.address().unwrap();
        let (stop, stopped) = watch::channel(false);
        tokio::spawn(server.serve(Router::new().route("/", get(|| async { "hello" })), stopped));
        Running { folder, address, _stop: stop }
    }

    fn write(&self, name: &str, text: &str) {
        write(self.folder.path(), name, text);
    }

    /// The whole response over TLS, or an error that says which step failed.
    async fn get_tls(&self, roots: &str, identity: Option<&Identity>, headers: &str) -> Result<String, String> {
        let mut store = RootCertStore::empty();
        store.add(CertificateDer::from_pem_slice(roots.as_bytes()).unwrap()).unwrap();
        let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
        let builder =
            ClientConfig::builder_with_provider(provider.clone()).with_safe_default_protocol_versions().unwrap();
        let builder = builder.with_root_certificates(store);
        let config = match identity {
            None => builder.with_no_client_auth(),
            Some(identity) => {
                let chain = vec![CertificateDer::from_pem_slice(identity.cert.as_bytes()).unwrap()];
                let key = PrivateKeyDer::from_pem_slice(identity.key.as_bytes()).unwrap();
                // Whether certificate and key match is left to the server.
                let certified = CertifiedKey::new(chain, provider.key_provider.load_private_key(key).unwrap());
                builder.with_client_cert_resolver(Arc::new(SingleCertAndKey::from(certified)))
            }
        };
        let stream = TcpStream::connect(self.address).await.unwrap();
        let connector = TlsConnector::from(Arc::new(config));
        let name = ServerName::try_from(NAME).unwrap();
        let stream = connector.connect(name, stream).await.map_err(|e| format!("handshake: {e}"))?;
        get_over(stream, headers).await
    }

    async fn get_plain(&self, headers: &str) -> String {
        get_over(TcpStream::connect(self.address).await.unwrap(), headers).await.unwrap()
    }
}

/// Replaces a file atomically, as tools that renew certificates do.
fn write(folder: &Path, name: &str, text: &str) {
    fs::write(folder.join("new"), text).unwrap();
    fs::rename(folder.join("new"), folder.join(name)).unwrap();
}

async fn get_over(mut stream: impl AsyncRead + AsyncWrite + Unpin, headers: &str) -> Result<String, String> {
    let request = format!("GET / HTTP/1.1\r\nHost: {NAME}\r\nConnection: close\r\n{headers}\r\n");
    let mut response = Vec::new();
    let exchange = async {
        stream.write_all(request.as_bytes()).await?;
        stream.read_to_end(&mut response).await
    };
    exchange.await.map_err(|e| format!("request: {e}"))?;
    Ok(String::from_utf8(response).unwrap())
}

fn ok(response: Result<String, String>) {
    let response = response.unwrap();
    assert!(response.starts_with("HTTP/1.1 200 OK\r\n") && response.ends_with("\r\n\r\nhello"), "{response}");
}

const TLS: &str = "tls_server_config: {cert_file: server.crt, key_file: server.key}\n";

#[tokio::test]
async fn tls_is_spoken_and_headers_are_set() {
    let authority = Authority::new();
    let other = Authority::new();
    let server = authority.sign(NAME);
    let web = format!("{TLS}http_server_config: {{headers: {{X-Frame-Options: deny}}}}\n");
    let running = Running::start(&web, &[("server.crt", &server.cert), ("server.key", &server.key)]).await;
    let response = running.get_tls(&authority.pem, None, "").await;
    assert!(response.clone().unwrap().contains("\r\nx-frame-options: deny\r\n"), "{response:?}");
    ok(response);
    let distrusted = running.get_tls(&other.pem, None, "").await.unwrap_err();
    assert!(distrusted.starts_with("handshake: "), "{distrusted}");
    // Plain HTTP gets no response.
    let plain = get_over(TcpStream::connect(running.address).await.unwrap(), "").await;
    assert!(plain.as_ref().map_or(true, |response| !response.starts_with("HTTP/")), "{plain:?}");
}

#[tokio::test]
async fn clients_without_the_right_certificate_are_rejected() {
    let authority = Authority::new();
    let clients = Authority::new();
    let strangers = Authority::new();
    let server = authority.sign(NAME);
    let client = clients.sign("client");
    let stranger = strangers.sign("client");
    // The client authentication mode, whether there is a CA, and whether a client without a certificate and a stranger
    // are accepted.
    for (client_auth, ca, nobody, by_stranger) in [
        ("NoClientCert", false, true, true),
        ("RequestClientCert", false, true, true),
        ("RequireAnyClientCert", false, false, true),
        ("VerifyClientCertIfGiven", true, true, false),
        ("RequireAndVerifyClientCert", true, false, false),
    ] {
        let ca = if ca { ", client_ca_file: ca.crt" } else { "" };
        let web = format!(
            "tls_server_config: {{cert_file: server.crt, key_file: server.key, client_auth_type: {client_auth}{ca}}}\n"
        );
        let files = [("server.crt", server.cert.as_str()), ("server.key", &server.key), ("ca.crt", &clients.pem)];
        let running = Running::start(&web, &files).await;
        for (identity, expected) in [(None, nobody), (Some(&stranger), by_stranger), (Some(&client), true)] {
            let response = running.get_tls(&authority.pem, identity, "").await;
            assert_eq!(response.is_ok(), expected, "{client_auth}: {response:?}");
            if expected {
                ok(response);
            }
        }
    }
}

/// Made by OpenSSL 3.0 with its default extensions, and valid from 2020 to 2126, or to 2021. The first is marked as an
/// authority; those that it has signed are of version 1.
const OPENSSL_CA: &str = include_str!("openssl/ca.crt");
const OPENSSL_CA_KEY: &str = include_str!("openssl/ca.key");
const OPENSSL_CLIENT: &str = include_str!("openssl/client.crt");
const OPENSSL_EXPIRED: &str = include_str!("openssl/expired.crt");
const OPENSSL_CLIENT_KEY: &str = include_str!("openssl/client.key");

/// Whether a server with this `client_ca_file` serves each client, given as certificate and key. TLS 1.2 and 1.3 must agree.
async fn are_served(listed: &str, clients: &[(&str, &str)]) -> Vec<bool> {
    let authority = Authority::new();
    let server = authority.sign(NAME);
    let mut served = [Vec::new(), Vec::new()];
    for (version, served) in ["TLS12", "TLS13"].into_iter().zip(&mut served) {
        let web = format!(
            "tls_server_config: {{cert_file: server.crt, key_file: server.key, max_version: {version}, \
             client_auth_type: RequireAndVerifyClientCert, client_ca_file: ca.crt}}"
        );
        let running =
            Running::start(&web, &[("server.crt", &server.cert), ("server.key", &server.key), ("ca.crt", listed)])
                .await;
        for &(cert, key) in clients {
            let identity = Identity { cert: cert.to_owned(), key: key.to_owned() };
            served.push(
                running
                    .get_tls(&authority.pem, Some(&identity), "")
                    .await
                    .is_ok_and(|response| response.ends_with("hello")),
            );
        }
    }
    let [old, new] = served;
    assert_eq!(old, new);
    new
}

#[tokio::test]
async fn default_certificates_of_openssl_are_accepted_while_valid_and_with_their_keys() {
    let good = [(OPENSSL_CLIENT, OPENSSL_CLIENT_KEY), (OPENSSL_CA, OPENSSL_CA_KEY)];
    assert_eq!(are_served(OPENSSL_CA, &good).await, [true; 2]);
    assert_eq!(are_served(OPENSSL_CLIENT, &good).await, [true, false]);
    assert_eq!(are_served(&Authority::new().pem, &good).await, [false; 2]);
    let bad =
        [(OPENSSL_EXPIRED, OPENSSL_CLIENT_KEY), (OPENSSL_CLIENT, OPENSSL_CA_KEY), (OPENSSL_CA, OPENSSL_CLIENT_KEY)];
    assert_eq!(are_served(OPENSSL_CA, &bad).await, [false; 3]);
}

#[tokio::test]
async fn a_listed_certificate_must_be_fit_for_its_use() {
    type Change = fn(&mut CertificateParams);
    // Whether a client that it has signed is served, and one that shows the listed certificate itself.
    let cases: [(Change, [bool; 2]); 9] = [
        (|_| {}, [true, true]),
        (
            |ca| {
                ca.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth]
            },
            [true, true],
        ),
        (|ca| ca.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth], [false, false]),
        (|ca| ca.not_after = rcgen::date_time_ymd(2001, 1, 1), [false, false]),
        (|ca| ca.not_before = rcgen::date_time_ymd(4000, 1, 1), [false, false]),
        (|ca| ca.is_ca = IsCa::ExplicitNoCa, [false, true]),
        (|ca| ca.key_usages = vec![KeyUsagePurpose::DigitalSignature], [false, true]),
        (|ca| ca.distinguished_name.push(DnType::CommonName, "other"), [false, true]),
        (
            |ca| {
                ca.custom_extensions = vec![CustomExtension::from_oid_content(&[1, 2, 3], vec![5, 0])];
                ca.custom_extensions[0].set_criticality(true);
            },
            [false, false],
        ),
    ];
    let listed = |change: Change, key: &str| {
        let mut params = CertificateParams::default();
        params.distinguished_name.push(DnType::CommonName, "ca");
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        change(&mut params);
        params.self_signed(&KeyPair::from_pem(key).unwrap()).unwrap().pem()
    };
    let client = (OPENSSL_CLIENT, OPENSSL_CLIENT_KEY);
    let modern = authority_named("ca", OPENSSL_CA_KEY).sign("client");
    for (number, (change, expected)) in cases.into_iter().enumerate() {
        let listed = listed(change, OPENSSL_CA_KEY);
        assert_eq!(are_served(&listed, &[client, (&listed, OPENSSL_CA_KEY)]).await, expected, "case {number}");
        assert_eq!(
            are_served(&listed, &[(&modern.cert, &modern.key)]).await,
            expected[..1],
            "case {number}, version 3"
        );
    }
    assert_eq!(are_served(&listed(|_| {}, OPENSSL_CLIENT_KEY), &[client]).await, [false], "the same name, another key");
}

#[tokio::test]
async fn a_client_that_is_marked_as_an_authority_needs_a_listed_issuer() {
    let authority = Authority::new();
    let key = KeyPair::generate().unwrap();
    let mut params = CertificateParams::new(vec!["client".to_owned()]).unwrap();
    params.distinguished_name.push(DnType::CommonName, "client");
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    let signed = params.signed_by(&key, &authority.issuer).unwrap().pem();
    let forged = params.signed_by(&key, &Authority::new().issuer).unwrap().pem();
    let self_signed = params.self_signed(&key).unwrap().pem();
    let key = key.serialize_pem();
    let clients = [(&*signed, &*key), (&*forged, &*key), (&*self_signed, &*key), (&*signed, OPENSSL_CLIENT_KEY)];
    assert_eq!(are_served(&authority.pem, &clients).await, [true, false, false, false]);
}

/// Signs as the certificate with this name and key would.
fn authority_named(name: &str, key: &str) -> Authority {
    let mut params = CertificateParams::default();
    params.distinguished_name.push(DnType::CommonName, name);
    Authority { pem: String::new(), issuer: Issuer::new(params, KeyPair::from_pem(key).unwrap()) }
}

#[tokio::test]
async fn a_listed_certificate_of_version_1_is_an_authority_while_it_is_valid() {
    let client = authority_named("client", OPENSSL_CLIENT_KEY).sign("signed");
    for (listed, is_served) in [(OPENSSL_CLIENT, true), (OPENSSL_EXPIRED, false)] {
        assert_eq!(are_served(listed, &[(&client.cert, &client.key)]).await, [is_served]);
    }
}

#[tokio::test]
async fn no_byte_of_a_certificate_of_version_1_may_change() {
    let der = CertificateDer::from_pem_slice(OPENSSL_CLIENT.as_bytes()).unwrap();
    let mut corrupt = vec![[&der[..], &[0]].concat(), der[..der.len() - 1].to_vec()];
    for at in 0..der.len() {
        corrupt.push(der.to_vec());
        corrupt.last_mut().unwrap()[at] ^= 1 << (at % 8);
    }
    let pem =
        |der| format!("-----BEGIN CERTIFICATE-----\n{}\n-----END CERTIFICATE-----\n", BASE64_STANDARD.encode(der));
    let corrupt = Vec::from_iter(corrupt.iter().map(pem));
    let clients = Vec::from_iter(corrupt.iter().map(|cert| (cert.as_str(), OPENSSL_CLIENT_KEY)));
    assert!(!are_served(OPENSSL_CA, &clients).await.contains(&true));
}

#[tokio::test]
async fn users_come_in_with_their_password() {
    let users = |password: &str| format!("basic_auth_users: {{alice: {}}}\n", bcrypt::hash(password, 4).unwrap());
    let running = Running::start(&users("secret"), &[]).await;
    let secret = "Authorization: Basic YWxpY2U6c2VjcmV0\r\n";
    let wrong = "Authorization: Basic YWxpY2U6d3Jvbmc=\r\n";
    let stranger = "Authorization: Basic Ym9iOnNlY3JldA==\r\n";
    for rejected in ["", wrong, stranger, "Authorization: Bearer secret\r\n"] {
        let response = running.get_plain(rejected).await;
        assert!(response.starts_with("HTTP/1.1 401 Unauthorized\r\n"), "{rejected}: {response}");
        assert!(response.contains("\r\nwww-authenticate: Basic\r\n"), "{response}");
        assert!(response.ends_with("\r\n\r\nUnauthorized\n"), "{response}");
    }
    ok(Ok(running.get_plain(secret).await));
    // The file counts as it is now.
    running.write("web.yml", &users("wrong"));
    assert!(running.get_plain(secret).await.starts_with("HTTP/1.1 401 "));
    ok(Ok(running.get_plain(wrong).await));
    running.write("web.yml", "basic_auth_users: [\n");
    let response = running.get_plain(wrong).await;
    assert!(
        response.starts_with("HTTP/1.1 500 ") && response.ends_with("\r\n\r\nInternal Server Error\n"),
        "{response}"
    );
    running.write("web.yml", "");
    assert!(running.get_plain("").await.starts_with("HTTP/1.1 401 "), "an emptied file keeps the last users");
    ok(Ok(running.get_plain(wrong).await));
}

#[tokio::test]
async fn public_probes_get_the_status_without_a_password() {
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "web.yml", &format!("basic_auth_users: {{alice: {}}}\n", bcrypt::hash("secret", 4).unwrap()));
    let secret = "Authorization: Basic YWxpY2U6c2VjcmV0\r\n";
    for (path, are_public, headers, body) in [
        ("/", true, "", "OK\n"),
        ("/", true, secret, "hello"),
        ("/", false, "", "Unauthorized\n"),
        ("/-/ready", true, "", "Unauthorized\n"),
    ] {
        let server = Server::bind("127.0.0.1:0", None, Limits::default()).await.unwrap();
        let probes = server::Probes { paths: vec![path.trim_end_matches('/').to_owned()], are_public };
        let server = server.with_web(Web::open(&folder.path().join("web.yml")).unwrap()).with_probes(probes);
        let address = server.address().unwrap();
        let (_stop, stopped) = watch::channel(false);
        tokio::spawn(server.serve(Router::new().route("/", get(|| async { "hello" })), stopped));
        let response = get_over(TcpStream::connect(address).await.unwrap(), headers).await.unwrap();
        assert!(response.ends_with(&format!("\r\n\r\n{body}")), "{path} {are_public}: {response}");
    }
}

#[tokio::test]
async fn renewed_certificates_are_used_by_the_next_connection() {
    let before = Authority::new();
    let after = Authority::new();
    let old = before.sign(NAME);
    let new = after.sign(NAME);
    let running = Running::start(TLS, &[("server.crt", &old.cert), ("server.key", &old.key)]).await;
    ok(running.get_tls(&before.pem, None, "").await);
    running.write("server.crt", &new.cert);
    // A certificate without its key is nobody's.
    assert!(running.get_tls(&after.pem, None, "").await.is_err());
    running.write("server.key", &new.key);
    ok(running.get_tls(&after.pem, None, "").await);
    assert!(running.get_tls(&before.pem, None, "").await.is_err());
    // TLS does not go away by an edit.
    running.write("web.yml", "");
    assert!(running.get_tls(&after.pem, None, "").await.is_err());
    running.write("web.yml", TLS);
    ok(running.get_tls(&after.pem, None, "").await);
}

const OLD_CERTIFICATE: &str = "-----BEGIN CERTIFICATE-----
MIIBHzCBxQIUU/2qw4CmKUYL2FyamNMCXnc2eYowCgYIKoZIzj0EAwIwETEPMA0G
A1UEAwwGY2xpZW50MCAXDTI2MTIyMzIwMDY1MVoYDzIxMjYxMTI5MjAwNjUxWjAR
MQ8wDQYDVQQDDAZjbGllbnQwWTATBgcqhkjOPQIBBggqhkjOPQMBBwNCAASI+gEJ
0qUfS4dzFAmKD9nG1YIkXm39sd46PXf47PEP07nvsuv7AZz575xufpgHr4P5T9ih
aHpLlROhUCJERejiMAoGCCqGSM49BAMCA0kAMEYCIQCpEyL1Ycp5Ph25wQ/NsbJn
D5bJ8SP6F/Y2LQsuvPPWuwIhAPPaC6Ne/rLILGGJQS80j+1UMVCjvQsVHSobLJ6b
8rxh
-----END CERTIFICATE-----
";

#[test]
fn what_cannot_be_done_is_rejected_with_a_reason() {
    let server = Authority::new().sign(NAME);
    let folder = tempfile::tempdir().unwrap();
    write(folder.path(), "server.crt", &server.cert);
    write(folder.path(), "server.key", &server.key);
    write(folder.path(), "empty", "");
    let tls = |more: &str| format!("tls_server_config: {{cert_file: server.crt, key_file: server.key, {more}}}");
    for (web, expected) in [
        ("rate_limit: {burst: 1, interval: 1s}".to_owned(), "rate_limit is not supported by this version"),
        (
            tls("client_allowed_sans: [a], client_auth_type: RequireAnyClientCert"),
            "client_allowed_sans is not supported",
        ),
        (tls("client_auth_type: RequireAndVerifyClientCert"), "certificates without client_ca_file is not supported"),
        (tls("max_version: TLS11, min_version: TLS10"), "TLS before 1.2 is not supported"),
        (
            tls("cipher_suites: [TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA]"),
            "cipher suite TLS_ECDHE_RSA_WITH_AES_128_CBC_SHA is not supported",
        ),
        ("tls_server_config: {cert_file: empty, key_file: server.key}".to_owned(), "use cert: no certificate in it"),
        ("tls_server_config: {cert_file: server.crt, key_file: empty}".to_owned(), "use key: "),
        ("tls_server_config: {cert_file: gone, key_file: server.key}".to_owned(), "gone: No such file"),
        ("tls_server_config: {cert_file: server.crt}".to_owned(), "missing one of key or key_file"),
        ("basic_auth_users: {a: b}".to_owned(), "hashedSecret too short to be a bcrypted password"),
    ] {
        write(folder.path(), "web.yml", &web);
        let error = Web::open(&folder.path().join("web.yml")).err().map(|e| storage::chain(&e)).unwrap_or_default();
        assert!(error.contains("web.yml") || error.contains("gone"), "{web}: {error}");
        assert!(error.contains(expected), "{web}: {error}");
    }
    // As `openssl x509 -req` makes it without extensions: of X.509 v1.
    write(folder.path(), "old.crt", OLD_CERTIFICATE);
    write(folder.path(), "web.yml", "tls_server_config: {cert_file: old.crt, key_file: server.key}");
    assert!(Web::open(&folder.path().join("web.yml")).unwrap().has_tls());
    let good = "cipher_suites: [TLS_ECDHE_ECDSA_WITH_AES_128_GCM_SHA256], curve_preferences: [X25519, CurveP256, CurveP521], max_version: TLS12";
    write(folder.path(), "web.yml", &tls(good));
    assert!(Web::open(&folder.path().join("web.yml")).unwrap().has_tls());
}
