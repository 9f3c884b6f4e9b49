//! Requests over real sockets.

use std::sync::Arc;

use config::Defaults;
use hyper::HeaderMap;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, DnType, IsCa, KeyPair};
use rustls::ServerConfig;
use rustls::crypto::aws_lc_rs;
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, PrivatePkcs8KeyDer};
use rustls::sign::{CertifiedKey, SingleCertAndKey};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::net::TcpListener;
use tokio_rustls::TlsAcceptor;

use crate::{Client, EnvironmentProxy};

mod http2;
#[cfg(target_os = "linux")]
mod uploads;

/// Starts a server on 127.0.0.1 that handles one request per connection. A URL after `?` is the target of a redirect.
/// Without one, the response contains the head of the request. The server closes connections without ending TLS.
async fn site(tls: Option<TlsAcceptor>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        loop {
            let (stream, _) = listener.accept().await.unwrap();
            let tls = tls.clone();
            tokio::spawn(async move {
                match tls {
                    None => respond(stream).await,
                    Some(tls) => {
                        // Some clients reject the certificate.
                        if let Ok(stream) = tls.accept(stream).await {
                            respond(stream).await;
                        }
                    }
                }
            });
        }
    });
    port
}

/// TLS with this certificate and key, which are not verified.
fn tls(certificate: CertificateDer<'static>, key: &KeyPair) -> TlsAcceptor {
    let provider = aws_lc_rs::default_provider();
    let key = PrivateKeyDer::from(PrivatePkcs8KeyDer::from(key.serialize_der()));
    let key = CertifiedKey::new(vec![certificate], provider.key_provider.load_private_key(key).unwrap());
    let builder =
        ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions().unwrap();
    let config = builder.with_no_client_auth().with_cert_resolver(Arc::new(SingleCertAndKey::from(key)));
    TlsAcceptor::from(Arc::new(config))
}

async fn respond(mut stream: impl AsyncRead + AsyncWrite + Unpin) {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        if stream.read_buf(&mut head).await.unwrap_or(0) == 0 {
            return;
        }
    }
    let head = String::from_utf8(head).unwrap();
    let response = match head.lines().next().unwrap().split(' ').nth(1).unwrap().split_once('?') {
        Some((_, next)) => format!("HTTP/1.1 302 Found\r\nLocation: {next}\r\n\r\n"),
        None => format!("HTTP/1.1 200 OK\r\n\r\n{head}"),
    };
    stream.write_all(response.as_bytes()).await.unwrap();
    stream.flush().await.unwrap();
}

/// An X.509 v1 certificate, which `openssl x509 -req` creates without extensions. The test does not need its key.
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

/// Creates a client for a job with these settings.
fn client(settings: &str) -> Client {
    let yaml = format!("scrape_configs: [{{job_name: j, {settings}}}]");
    let parsed = config::parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap();
    Client::new(&parsed.scrape_configs[0].http_client, &EnvironmentProxy::default(), "x").unwrap()
}

/// Returns the body or the error.
async fn get(client: &Client, url: &str) -> Result<String, String> {
    let response = client.get(url, &HeaderMap::new()).await.map_err(|e| e.to_string())?;
    let body = response.read(1 << 20, 0).await.map_err(|e| e.to_string())?;
    Ok(String::from_utf8(body).unwrap())
}

#[tokio::test]
async fn credentials_and_cookies_stay_on_their_host() {
    let headers = "http_headers: {Cookie: {values: [a=b]}, Cookie2: {values: [c]}, X-Other: {values: [d]}}";
    let client = client(&format!("basic_auth: {{username: user, password: pass}}, {headers}"));
    let port = site(None).await;
    let other_port = site(None).await;
    let home = format!("http://127.0.0.1:{port}/");
    let elsewhere = format!("http://localhost:{port}/");
    for (url, is_sent) in [
        (home.clone(), true),
        (format!("{home}?http://127.0.0.1:{other_port}/"), true),
        (format!("{home}?{elsewhere}"), false),
        // Redirects back to the first host do not send them again.
        (format!("{home}?{elsewhere}?{home}"), false),
    ] {
        let head = get(&client, &url).await.unwrap();
        for secret in ["Authorization: Basic dXNlcjpwYXNz", "Cookie: a=b", "Cookie2: c"] {
            assert_eq!(head.contains(secret), is_sent, "{url}: {head}");
        }
        assert!(head.contains("X-Other: d"), "{head}");
    }
}

#[tokio::test]
async fn a_user_in_the_url_is_sent_and_its_password_not_shown() {
    let client = client("authorization: {credentials: x}");
    let port = site(None).await;
    let head = get(&client, &format!("http://user:pass@127.0.0.1:{port}/")).await.unwrap();
    assert!(head.contains("Authorization: Basic dXNlcjpwYXNz") && !head.contains('@'), "{head}");
    let closed = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    for (url, shown) in
        [(format!("http://user:pass@{closed}/"), "http://user:***@127"), ("ftp://u:pass@a".to_owned(), "ftp://u:***@a")]
    {
        let rejected = get(&client, &url).await.unwrap_err();
        assert!(rejected.contains(shown) && !rejected.contains("pass"), "{rejected}");
    }
}

#[tokio::test]
async fn a_body_may_end_with_its_tls_connection() {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    let port = site(Some(tls(certificate.der().clone(), &key))).await;
    let head = get(&client("tls_config: {insecure_skip_verify: true}"), &format!("https://127.0.0.1:{port}/")).await;
    assert!(head.as_ref().is_ok_and(|head| head.starts_with("GET / HTTP/1.1\r\n")), "{head:?}");
}

#[tokio::test]
async fn a_certificate_that_is_not_verified_may_be_anything() {
    let key = KeyPair::generate().unwrap();
    let port = site(Some(tls(CertificateDer::from_slice(b"of X.509 v1, say"), &key))).await;
    for version in ["TLS12", "TLS13"] {
        let settings =
            format!("tls_config: {{insecure_skip_verify: true, min_version: {version}, max_version: {version}}}");
        get(&client(&settings), &format!("https://127.0.0.1:{port}/")).await.unwrap();
    }
}

#[tokio::test]
async fn a_certificate_in_ca_file_is_trusted_itself() {
    let authority = IsCa::Ca(BasicConstraints::Unconstrained);
    let mut params = CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = authority;
    params.distinguished_name.push(DnType::CommonName, "stranger");
    let stranger = CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap();
    for (name, is_ca, last_year, expected) in [
        ("127.0.0.1", IsCa::NoCa, 4096, ""),
        // `openssl req -x509` creates such certificates.
        ("127.0.0.1", authority, 4096, ""),
        ("127.0.0.2", authority, 4096, "not valid for name"),
        ("127.0.0.1", authority, 2000, "expired"),
    ] {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![name.to_owned()]).unwrap();
        (params.is_ca, params.not_after) = (is_ca, rcgen::date_time_ymd(last_year, 1, 1));
        for certificate in [params.self_signed(&key).unwrap(), params.signed_by(&key, &stranger).unwrap()] {
            let client = client(&format!("tls_config: {{ca: {:?}}}", certificate.pem()));
            let port = site(Some(tls(certificate.der().clone(), &key))).await;
            let rejected = get(&client, &format!("https://127.0.0.1:{port}/")).await.err().unwrap_or_default();
            assert!(
                rejected.contains(expected) && rejected.is_empty() == expected.is_empty(),
                "{rejected}, not {expected}"
            );
        }
    }
}

#[tokio::test]
async fn a_client_may_show_an_old_certificate_but_none_of_another_key() {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    let port = site(Some(tls(certificate.der().clone(), &key))).await;
    let own = key.serialize_pem();
    let other = KeyPair::generate().unwrap().serialize_pem();
    for (shown, key, is_good) in
        [(OLD_CERTIFICATE, &own, true), (&certificate.pem(), &own, true), (&certificate.pem(), &other, false)]
    {
        let client = client(&format!("tls_config: {{insecure_skip_verify: true, cert: {shown:?}, key: {key:?}}}"));
        assert_eq!(get(&client, &format!("https://127.0.0.1:{port}/")).await.is_ok(), is_good);
    }
}

/// Starts a server that responds to every request with these bytes. It handles one connection at a time.
async fn saying(response: impl Into<Vec<u8>>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    let response = response.into();
    tokio::spawn(async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let response = response.clone();
            tokio::spawn(async move {
                let mut request = [0; 4096];
                while stream.read(&mut request).await.unwrap_or(0) > 0 {
                    stream.write_all(&response).await.unwrap();
                }
            });
        }
    });
    port
}

#[tokio::test]
async fn a_port_that_does_not_exist_is_an_error_and_never_port_80() {
    let client = client("");
    let home = format!("http://127.0.0.1:{}/", site(None).await);
    let by_proxy = self::client("proxy_url: 'http://127.0.0.1:91000'");
    for (client, url, expected) in [
        (
            &client,
            "http://127.0.0.1:91000/m",
            r#"Get "http://127.0.0.1:91000/m": dial tcp: address 91000: invalid port"#,
        ),
        (&client, "https://[::1]:65536/", r#"Get "https://[::1]:65536/": dial tcp: address 65536: invalid port"#),
        (&client, "http://a:b/m", r#"parse "http://a:b/m": invalid port ":b" after host"#),
        (&client, "http://a:-1/m", r#"parse "http://a:-1/m": invalid port ":-1" after host"#),
        (
            &client,
            &format!("{home}?http://127.0.0.1:91000/"),
            r#"Get "http://127.0.0.1:91000/": dial tcp: address 91000: invalid port"#,
        ),
        (
            &client,
            &format!("{home}?//127.0.0.1:x/"),
            "failed to parse Location header \"//127.0.0.1:x/\": parse \"//127.0.0.1:x/\": invalid port",
        ),
        (&by_proxy, "http://a/", r#"Get "http://a/": proxyconnect tcp: dial tcp: address 91000: invalid port"#),
        (&by_proxy, "https://a/", r#"Get "https://a/": proxyconnect tcp: dial tcp: address 91000: invalid port"#),
    ] {
        let rejected = get(client, url).await.unwrap_err();
        assert!(rejected.contains(expected), "{url}: {rejected}");
    }
    let environment = EnvironmentProxy { http: "127.0.0.1:x".to_owned(), ..EnvironmentProxy::default() };
    let settings = config::parse(
        "scrape_configs: [{job_name: j, proxy_from_environment: true}]",
        "/",
        &Defaults::default(),
        &|_| None,
    );
    assert!(Client::new(&settings.unwrap().scrape_configs[0].http_client, &environment, "x").is_err());
}

#[tokio::test]
async fn a_redirect_need_not_be_escaped() {
    let client = client("");
    let port = site(None).await;
    for (path, expected) in [
        ("/a b/\u{e9}", "GET /a%20b/%C3%A9 HTTP/1.1\r\n"),
        ("/metrics|x[]{}", "GET /metrics%7Cx%5B%5D%7B%7D HTTP/1.1\r\n"),
        ("/a#b c", "GET /a HTTP/1.1\r\n"),
        ("", "GET / HTTP/1.1\r\n"),
    ] {
        let location = format!("Location: http://127.0.0.1:{port}{path}");
        let target = saying(format!("HTTP/1.1 302 Found\r\n{location}\r\nContent-Length: 0\r\n\r\n")).await;
        let head = get(&client, &format!("http://127.0.0.1:{target}/")).await.unwrap();
        assert!(head.starts_with(expected), "{location}: {head}");
    }
    assert_eq!(crate::client::as_utf8(b"/caf\xe9 x"), "/caf%E9 x");
    // A redirect without a target is a normal response.
    let target = saying("HTTP/1.1 302 Found\r\nContent-Length: 1\r\n\r\nx").await;
    assert_eq!(get(&client, &format!("http://127.0.0.1:{target}/")).await.unwrap(), "x");
}

#[tokio::test]
async fn a_url_without_a_host_is_this_machine() {
    let port = site(None).await;
    let head = get(&client(""), &format!("http://:{port}/m")).await.unwrap();
    assert!(head.starts_with(&format!("GET /m HTTP/1.1\r\nHost: 127.0.0.1:{port}\r\n")), "{head}");
}

#[tokio::test]
async fn heads_are_taken_as_go_takes_them() {
    let client = client("");
    let many: String = (0..1000).map(|n| format!("X-{n}: v\r\n")).collect();
    for head in [
        "HTTP/1.1 200 OK\r\nX-Long: a\r\n b\r\n\tc\r\n",
        "HTTP/1.1 200 OK\r\nServer : x\r\n",
        "HTTP/1.1 200 OK\r\nPHP Warning:  Module x is already loaded\r\n",
        "HTTP/1.1  200 OK\r\n",
        "HTTP/1.0   200\r\nConnection: keep-alive\r\n",
        "HTTP/1.1 200 OK\nA: b\n",
        "HTTP/1.1 200 OK\r\nServer: caf\u{e9}\r\n",
        &format!("HTTP/1.1 200 OK\r\n{many}"),
    ] {
        let target = saying(format!("{head}Content-Length: 5\r\n\r\na  1\n")).await;
        // The second request uses the same connection.
        for _ in 0..2 {
            let body = get(&client, &format!("http://127.0.0.1:{target}/")).await;
            assert_eq!(body.as_deref(), Ok("a  1\n"), "{head:?}");
        }
    }
}

/// A certificate with a P-521 key, its authority's certificate, and the key. `openssl` signed both certificates with
/// SHA-256.
const P521: &str = include_str!("tests/p521.pem");

#[tokio::test]
async fn keys_on_p521_are_taken() {
    let chain: Vec<CertificateDer<'static>> =
        CertificateDer::pem_slice_iter(P521.as_bytes()).collect::<Result<_, _>>().unwrap();
    let key = PrivateKeyDer::from_pem_slice(P521.as_bytes()).unwrap();
    let mut provider = crate::crypto_provider();
    // As OpenSSL with such a key in TLS 1.2.
    provider.kx_groups = vec![crate::SECP521R1];
    let shown = crate::with_key(chain.clone(), key, &provider).unwrap();
    let builder =
        ServerConfig::builder_with_provider(Arc::new(provider)).with_safe_default_protocol_versions().unwrap();
    let server = builder.with_no_client_auth().with_cert_resolver(Arc::new(shown));
    let port = site(Some(TlsAcceptor::from(Arc::new(server)))).await;
    let authority = P521.split_inclusive("-----END CERTIFICATE-----\n").nth(1).unwrap();
    for version in ["TLS12", "TLS13"] {
        for trust in ["insecure_skip_verify: true".to_owned(), format!("ca: {authority:?}")] {
            let settings = format!("tls_config: {{{trust}, min_version: {version}, max_version: {version}}}");
            let response = get(&client(&settings), &format!("https://127.0.0.1:{port}/")).await;
            assert!(response.is_ok(), "{version}, {trust}: {response:?}");
        }
    }
    let stranger = CertificateParams::new(Vec::new()).unwrap().self_signed(&KeyPair::generate().unwrap()).unwrap();
    let client = client(&format!("tls_config: {{ca: {:?}}}", stranger.pem()));
    assert!(get(&client, &format!("https://127.0.0.1:{port}/")).await.unwrap_err().contains("UnknownIssuer"));
}

/// Starts an OAuth server that accepts the client in the header `Authorization`, or only in the body. Tokens are
/// numbered and expire after some seconds. Other URLs respond with the head of the request.
async fn oauth_site(accepts_header: bool, expires_in: u32) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let mut count = 0;
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut request = Vec::new();
            let ends = |request: &[u8]| match request.starts_with(b"POST") {
                true => request.ends_with(b"scope=a+b"),
                false => request.ends_with(b"\r\n\r\n"),
            };
            while !ends(&request) {
                assert!(stream.read_buf(&mut request).await.unwrap() > 0);
            }
            let request = String::from_utf8(request).unwrap();
            let basic = "Authorization: Basic aWQlM0E6c2VjcmV0"; // id%3A:secret
            let in_body = "client_id=id%3A&client_secret=secret&grant_type=client_credentials&scope=a+b";
            let is_known = if accepts_header { request.contains(basic) } else { request.contains(in_body) };
            let is_public = request.contains("client_id=public&grant_type=");
            let (status, body) = match request.starts_with("POST /token") {
                true if count > 0 && request.starts_with("POST /token/once ") => ("503 Unavailable", String::new()),
                true if is_known || is_public => {
                    count += 1;
                    let token =
                        format!(r#"{{"access_token":"t{count}","token_type":"bearer","expires_in":{expires_in}}}"#);
                    ("200 OK", token)
                }
                true => ("401 Unauthorized", "who?".to_owned()),
                false if request.starts_with("GET /never ") => ("401 Unauthorized", request),
                false if request.starts_with("GET /revoked ") && request.contains("Bearer t1") => {
                    ("401 Unauthorized", request)
                }
                false => ("200 OK", request),
            };
            let length = body.len();
            let response = format!("HTTP/1.1 {status}\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    });
    port
}

#[tokio::test]
async fn tokens_of_an_oauth_server_are_sent_until_they_expire() {
    for (accepts_header, expires_in, second) in [(true, 3600, "t1"), (false, 3600, "t1"), (true, 5, "t2")] {
        let port = oauth_site(accepts_header, expires_in).await;
        let oauth = |secret: &str| {
            let token_url = format!("http://127.0.0.1:{port}/token");
            format!("oauth2: {{client_id: 'id:', client_secret: {secret}, scopes: [a, b], token_url: '{token_url}'}}")
        };
        let url = format!("http://127.0.0.1:{port}/metrics");
        let client = client(&oauth("secret"));
        for token in ["t1", second] {
            let head = get(&client, &url).await.unwrap();
            assert!(head.contains(&format!("Authorization: Bearer {token}\r\n")), "{head}");
        }
        let rejected = get(&self::client(&oauth("wrong")), &url).await.unwrap_err();
        assert_eq!(rejected, "oauth2: cannot fetch token: 401 Unauthorized\nResponse: who?");
    }
}

#[tokio::test]
async fn an_oauth_client_without_a_secret_sends_none() {
    let site = format!("http://127.0.0.1:{}", oauth_site(false, 3600).await);
    let client = client(&format!("oauth2: {{client_id: public, scopes: [a, b], token_url: '{site}/token'}}"));
    assert!(get(&client, &format!("{site}/metrics")).await.unwrap().contains("Bearer t1"));
}

#[tokio::test]
async fn a_token_that_gets_401_is_renewed_but_not_for_each_request() {
    for (path, status) in [("revoked", 200), ("never", 401)] {
        let site = format!("http://127.0.0.1:{}", oauth_site(true, 3600).await);
        let client = client(&format!(
            "oauth2: {{client_id: 'id:', client_secret: secret, scopes: [a, b], token_url: '{site}/token'}}"
        ));
        for _ in 0..3 {
            let response = client.get(&format!("{site}/{path}"), &HeaderMap::new()).await.unwrap();
            assert_eq!(response.status(), status);
            let head = String::from_utf8(response.read(1 << 20, 0).await.unwrap()).unwrap();
            assert!(head.contains("Authorization: Bearer t2\r\n"), "{head}");
        }
    }
}

#[tokio::test]
async fn a_failed_renewal_is_named_and_tried_again_and_the_token_stays() {
    let site = format!("http://127.0.0.1:{}", oauth_site(true, 3600).await);
    let client = client(&format!(
        "oauth2: {{client_id: 'id:', client_secret: secret, scopes: [a, b], token_url: '{site}/token/once'}}"
    ));
    for _ in 0..2 {
        let error = get(&client, &format!("{site}/never")).await.unwrap_err();
        assert!(error.starts_with("oauth2: cannot fetch token: 503"), "{error}");
    }
    assert!(get(&client, &format!("{site}/metrics")).await.unwrap().contains("Bearer t1"));
}

#[tokio::test]
async fn a_dial_outlives_its_request_and_serves_the_next() {
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("https://{}/", listener.local_addr().unwrap());
    let client = client("tls_config: {insecure_skip_verify: true}");
    let first = format!("{url}first");
    let (stream, _) = tokio::select! {
        accepted = listener.accept() => accepted.unwrap(),
        early = get(&client, &first) => panic!("{early:?}"),
    };
    // The first request has timed out, and the server serves no other connection.
    let stream = tls(certificate.der().clone(), &key).accept(stream).await.unwrap();
    tokio::spawn(respond(stream));
    assert!(get(&client, &format!("{url}second")).await.unwrap().starts_with("GET /second "));
}

/// Starts a SOCKS proxy for one connection. It expects these requests, sends their replies, and then acts as the
/// target.
async fn socks_proxy(messages: Vec<(&'static [u8], &'static [u8])>, tls: Option<TlsAcceptor>) -> u16 {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let port = listener.local_addr().unwrap().port();
    tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        for (expected, reply) in messages {
            let mut request = vec![0; expected.len()];
            stream.read_exact(&mut request).await.unwrap();
            assert_eq!(request, expected);
            stream.write_all(reply).await.unwrap();
        }
        match tls {
            Some(tls) => respond(tls.accept(stream).await.unwrap()).await,
            None => respond(stream).await,
        }
    });
    port
}

#[tokio::test]
async fn a_socks_proxy_resolves_the_name_and_keeps_its_password() {
    type Message = (&'static [u8], &'static [u8]);
    const OPEN: Message = (b"\x05\x01\x00", b"\x05\x00");
    const CLOSED: Message = (b"\x05\x02\x00\x02", b"\x05\x02");
    const LOGIN: Message = (b"\x01\x01u\x02p@", b"\x01\x00");
    const BY_NAME: Message = (b"\x05\x01\x00\x03\x09localhost\x00\x01", b"\x05\x00\x00\x01\0\0\0\0\0\0");
    const BY_ADDRESS: Message = (b"\x05\x01\x00\x01\x7f\0\0\x01\x00\x01", b"\x05\x00\x00\x03\x01p\0\0");
    let key = KeyPair::generate().unwrap();
    let certificate = CertificateParams::new(Vec::new()).unwrap().self_signed(&key).unwrap();
    for (proxy, url, messages, expected) in [
        ("socks5://", "http://localhost:1/m", vec![OPEN, BY_NAME], "GET /m HTTP/1.1"),
        ("socks5h://", "https://127.0.0.1:1/m", vec![OPEN, BY_ADDRESS], "GET /m HTTP/1.1"),
        ("socks5://u:p%40@", "http://localhost:1/m", vec![CLOSED, LOGIN, BY_NAME], "GET /m HTTP/1.1"),
        (
            "socks5://u:p%40@",
            "http://localhost:1/m",
            vec![CLOSED, (LOGIN.0, b"\x01\x01")],
            "rejects the user and password",
        ),
        ("socks5://u@", "http://localhost:1/m", vec![CLOSED, (b"\x01\x01u\x00", LOGIN.1), BY_NAME], "GET /m HTTP/1.1"),
        ("socks5://", "http://localhost:1/m", vec![(OPEN.0, CLOSED.1)], "no acceptable authentication methods"),
        ("socks5://", "http://localhost:1/m", vec![(OPEN.0, b"\x05\xff")], "no acceptable authentication methods"),
        (
            "socks5://",
            "http://localhost:1/m",
            vec![OPEN, (BY_NAME.0, b"\x05\x05")],
            "socks connect: connection refused",
        ),
    ] {
        let port = socks_proxy(messages, url.starts_with("https").then(|| tls(certificate.der().clone(), &key))).await;
        let client =
            client(&format!("proxy_url: '{proxy}127.0.0.1:{port}', tls_config: {{insecure_skip_verify: true}}"));
        let text = get(&client, url).await.unwrap_or_else(|error| error);
        assert!(text.contains(expected) && !text.contains("Authorization"), "{proxy} {url}: {text}");
    }
}
