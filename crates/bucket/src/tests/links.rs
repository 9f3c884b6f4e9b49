//! S3 behind TLS, proxies and slow links.

use rcgen::{BasicConstraints, CertificateParams, IsCa, KeyPair};
use rustls::pki_types::PrivatePkcs8KeyDer;
use rustls::server::WebPkiClientVerifier;
use rustls::{RootCertStore, ServerConfig};
use s3mock::{MockS3, Trouble};
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::{TcpListener, TcpSocket, TcpStream};
use tokio_rustls::TlsAcceptor;

use super::*;
use crate::s3;

/// A request may stall for 15 times this.
const STALLED_AFTER: Duration = Duration::from_millis(200);

fn store(settings: &str, variable: &dyn Fn(&str) -> Option<String>) -> Arc<dyn ObjectStore> {
    let text =
        format!("type: S3\nconfig: {{bucket: blocks, access_key: a, secret_key: b, max_retries: 1, {settings}}}");
    let config::object_store::BucketBackend::S3(s3) = config::parse_object_store(&text).unwrap().bucket else {
        panic!("S3")
    };
    s3::stores_with(&s3, "", variable, STALLED_AFTER).unwrap().store
}

#[tokio::test(flavor = "multi_thread")]
async fn certificates_work_as_for_scrapes() {
    // As `openssl req -x509` creates it.
    let mut params = CertificateParams::new(["store.example".to_owned()]).unwrap();
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let (key, client_key) = (KeyPair::generate().unwrap(), KeyPair::generate().unwrap());
    let certificate = params.self_signed(&key).unwrap();
    let issuer = rcgen::Issuer::from_params(&params, &key);
    let mut client_params = CertificateParams::default();
    client_params.distinguished_name.push(rcgen::DnType::CommonName, "client");
    let client = client_params.signed_by(&client_key, &issuer).unwrap();
    let folder = tempfile::tempdir().unwrap();
    for (name, pem) in [("ca", certificate.pem()), ("cert", client.pem()), ("key", client_key.serialize_pem())] {
        std::fs::write(folder.path().join(name), pem).unwrap();
    }
    let provider = Arc::new(httpclient::crypto_provider());
    let mut roots = RootCertStore::empty();
    roots.add(certificate.der().clone()).unwrap();
    let clients = WebPkiClientVerifier::builder_with_provider(roots.into(), provider.clone()).build().unwrap();
    let builder = ServerConfig::builder_with_provider(provider).with_safe_default_protocol_versions().unwrap();
    let der = PrivatePkcs8KeyDer::from(key.serialize_der()).into();
    let config = builder.with_client_cert_verifier(clients).with_single_cert(vec![certificate.der().clone()], der);
    let tls = TlsAcceptor::from(Arc::new(config.unwrap()));

    let mock = MockS3::start().unwrap();
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let (address, behind) = (listener.local_addr().unwrap(), mock.address().to_owned());
    tokio::spawn(async move {
        loop {
            let Ok(mut stream) = tls.accept(listener.accept().await.unwrap().0).await else { continue };
            let mut behind = TcpStream::connect(&behind).await.unwrap();
            tokio::spawn(async move { tokio::io::copy_bidirectional(&mut stream, &mut behind).await });
        }
    });
    let dir = folder.path().display();
    let files = format!("ca_file: {dir}/ca, cert_file: {dir}/cert, key_file: {dir}/key");
    for (name, works) in [("store.example", true), ("other.example", false)] {
        let settings = format!("endpoint: '{address}', http_config: {{tls_config: {{{files}, server_name: {name}}}}}");
        let stored = store(&settings, &|_| None).put(&Key::from(name), "x".into()).await;
        assert_eq!((stored.is_ok(), mock.get(name).is_some()), (works, works), "{stored:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_proxy_of_the_environment_is_used() {
    let proxy = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let url = format!("http://{}", proxy.local_addr().unwrap());
    let store = store("endpoint: store.invalid", &|name| (name == "https_proxy").then(|| url.clone()));
    tokio::spawn(async move { store.put(&Key::from("a"), "x".into()).await });
    let mut line = [0; 25];
    tokio::time::timeout(Duration::from_secs(60), proxy.accept())
        .await
        .unwrap()
        .unwrap()
        .0
        .read_exact(&mut line)
        .await
        .unwrap();
    assert_eq!(&line, b"CONNECT store.invalid:443");
}

#[tokio::test(flavor = "multi_thread")]
async fn an_upload_fails_only_if_it_makes_no_progress() {
    let mock = MockS3::start().unwrap();
    let socket = TcpSocket::new_v4().unwrap();
    socket.set_recv_buffer_size(64 << 10).unwrap();
    socket.bind("127.0.0.1:0".parse().unwrap()).unwrap();
    let listener = socket.listen(8).unwrap();
    let (address, behind) = (listener.local_addr().unwrap(), mock.address().to_owned());
    tokio::spawn(async move {
        loop {
            let (mut from_client, mut to_client) = listener.accept().await.unwrap().0.into_split();
            let (mut from_store, mut to_store) = TcpStream::connect(&behind).await.unwrap().into_split();
            tokio::spawn(async move { tokio::io::copy(&mut from_store, &mut to_client).await });
            tokio::spawn(async move {
                let mut buffer = vec![0; 64 << 10];
                while let Ok(count @ 1..) = from_client.read(&mut buffer).await {
                    to_store.write_all(&buffer[..count]).await.unwrap();
                    // 2 MB/s.
                    tokio::time::sleep(Duration::from_nanos(500 * count as u64)).await;
                }
            });
        }
    });
    let settings = format!("endpoint: '{address}', insecure: true, http_config: {{response_header_timeout: 1s}}");
    let store = store(&settings, &|_| None);
    mock.doom(Trouble::Stall, usize::MAX, |request| request.key == "stalls");
    let (slow, stalls) = (Key::from("slow"), Key::from("stalls"));
    let (slow, stalls) = tokio::join!(store.put(&slow, vec![7; 10 << 20].into()), store.put(&stalls, "x".into()));
    slow.unwrap();
    assert_eq!(mock.get("slow").unwrap().len(), 10 << 20);
    assert!(stalls.unwrap_err().to_string().contains("no progress for 3s"));
    assert_eq!(mock.take_requests().iter().filter(|request| request.key == "stalls").count(), 1);
}
