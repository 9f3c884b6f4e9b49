//! Tests which nodes are found while the map changes.

use std::sync::Arc;

use cluster::{NodeState, Role};
use futures::FutureExt;
use proto::{ClientTls, Dialer};
use role_api::{MapSummary, Member, Members as _, ScrapingNodes as _, Stores as _};
use rustls::pki_types::PrivateKeyDer;
use tokio::sync::watch;

use super::support::{Fake, TestCluster, TestNode, batch, connections, group_of_a, metadata, replica, select_request};
use crate::{Connections, Limits};

fn names<T: ?Sized>(found: Vec<(cluster::NodeId, Arc<T>)>) -> String {
    found.iter().map(|(name, _)| name.as_str().to_owned()).collect::<Vec<_>>().join(" ")
}

#[tokio::test]
async fn nodes_are_found_by_role_and_state() {
    let mut cluster = TestCluster::new();
    let (found, say) = connections(cluster.map(), Limits::default());
    assert_eq!((names(found.stores()), names(found.scrapers())), (String::new(), String::new()));
    assert!(found.member(&replica("a", 1)).is_none(), "nobody knows it");
    for name in ["t", "s", "u"] {
        cluster.join(name, Role::Store, "127.0.0.1:1");
    }
    cluster.join("x", Role::Scraper, "127.0.0.1:1");
    say.send_replace(cluster.map());
    assert_eq!((names(found.stores()), names(found.scrapers())), ("s t u".into(), "x".into()));
    cluster.set("t", NodeState::Down);
    cluster.set("u", NodeState::Left);
    cluster.set("x", NodeState::Down);
    say.send_replace(cluster.map());
    // A store or member that is down may still respond. One that left cannot.
    assert_eq!((names(found.stores()), names(found.scrapers())), ("s t".into(), String::new()));
    assert!(found.member(&replica("t", 1)).is_some());
    assert!(found.member(&replica("u", 1)).is_none());
}

#[tokio::test]
async fn nodes_are_called_at_their_current_address() {
    let first = Arc::new(Fake::default());
    let second = Arc::new(Fake::default());
    let here = TestNode::plain(&first);
    let there = TestNode::plain(&second);
    let (map, entry) = group_of_a(&here.address);
    let (found, say) = connections(map, Limits::default());
    let member = || found.member(&replica("a", 1)).unwrap();
    assert!(Arc::ptr_eq(&member(), &member()), "one client for a replica");
    member().push(entry.clone(), batch(1, 3)).await.unwrap();
    let mut cluster = TestCluster::new();
    for (name, address) in [("a", there.address.as_str()), ("b", "x:1"), ("c", "x:1"), ("d", "x:1")] {
        cluster.join(name, Role::Ingester, address);
    }
    say.send_replace(cluster.map());
    member().push(entry, batch(2, 3)).await.unwrap();
    assert_eq!((first.pushed.lock().len(), second.pushed.lock().len()), (1, 1));
}

#[tokio::test]
async fn a_reader_learns_the_map_of_the_members_that_answer() {
    let (theirs, entry) = group_of_a("127.0.0.1:1");
    let (_say, map) = watch::channel(theirs.clone());
    let node = TestNode::start(&replica("a", 1), &Arc::new(Fake::default()), None, None, Some(map));
    let (found, _say) = connections(group_of_a(&node.address).0, Limits::default());
    assert_eq!(found.newest_map(), None);
    found.member(&replica("a", 1)).unwrap().select_alone(entry, select_request()).await.unwrap();
    assert_eq!(found.newest_map().as_deref(), Some(&MapSummary::from_map(&theirs)));
}

#[tokio::test]
async fn the_local_member_is_called_directly() {
    let mut cluster = TestCluster::new();
    cluster.join("a", Role::Ingester, "127.0.0.1:1");
    let (found, _say) = connections(cluster.map(), Limits::default());
    let fake = Arc::new(Fake::default());
    found.set_own(&replica("a", 1), |own| own.member = Some(fake.clone()));
    let tenant = select_request().tenant;
    assert_eq!(found.member(&replica("a", 1)).unwrap().metadata(tenant.clone()).await, Ok(metadata()));
    assert!(found.member(&replica("a", 2)).unwrap().metadata(tenant).await.is_err(), "another incarnation");
    assert_eq!(fake.requests.lock().len(), 1);
}

#[tokio::test]
async fn nodes_speak_tls_with_certificates_of_both_sides() {
    let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
    params.is_ca = rcgen::IsCa::Ca(rcgen::BasicConstraints::Unconstrained);
    let authority = rcgen::CertifiedIssuer::self_signed(params, rcgen::KeyPair::generate().unwrap()).unwrap();
    let key = rcgen::KeyPair::generate().unwrap();
    let certificate =
        rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap().signed_by(&key, &authority).unwrap();
    let provider = Arc::new(rustls::crypto::aws_lc_rs::default_provider());
    let mut roots = rustls::RootCertStore::empty();
    roots.add(authority.der().clone()).unwrap();
    let verifier = rustls::server::WebPkiClientVerifier::builder_with_provider(Arc::new(roots), provider.clone());
    let mut tls = rustls::ServerConfig::builder_with_provider(provider)
        .with_safe_default_protocol_versions()
        .unwrap()
        .with_client_cert_verifier(verifier.build().unwrap())
        .with_single_cert(vec![certificate.der().clone()], PrivateKeyDer::try_from(key.serialize_der()).unwrap())
        .unwrap();
    tls.alpn_protocols = vec![b"h2".to_vec()];
    let fake = Arc::new(Fake::default());
    let node = TestNode::start(&replica("a", 1), &fake, None, Some(Arc::new(tls)), None);
    let (map, entry) = group_of_a(&node.address);
    let identity = Some((certificate.pem(), key.serialize_pem()));
    let trusted = ClientTls { authorities: authority.pem(), identity, server_name: None };
    let unknown = ClientTls { authorities: authority.pem(), identity: None, server_name: None };
    for (client, is_trusted) in [(Some(trusted), true), (Some(unknown), false), (None, false)] {
        let (_say, map) = watch::channel(map.clone());
        let found = Connections::new("c", Dialer::new(client), map, Limits::default());
        let member: Arc<dyn Member> = found.member(&replica("a", 1)).unwrap();
        let pushed = member.push(entry.clone(), batch(1, 1000)).await;
        assert_eq!(pushed.is_ok(), is_trusted, "{pushed:?}");
    }
    assert_eq!(fake.pushed.lock().len(), 1);
}

#[tokio::test]
async fn new_connections_use_renewed_certificates_and_open_ones_stay() {
    let folder = tempfile::tempdir().unwrap();
    let write = |name: &str, text: &str| std::fs::write(folder.path().join(name), text).unwrap();
    let issue = |year| {
        let mut params = rcgen::CertificateParams::new(vec!["127.0.0.1".to_owned()]).unwrap();
        params.not_after = rcgen::date_time_ymd(year, 1, 15);
        let key = rcgen::KeyPair::generate().unwrap();
        write("tls.crt", &params.self_signed(&key).unwrap().pem());
        write("tls.key", &key.serialize_pem());
    };
    write("grpc.yml", "tls_server_config: {cert_file: tls.crt, key_file: tls.key}");
    issue(2100);
    let [server, client] = [(); 2].map(|()| crate::tls::NodeTls::load(&folder.path().join("grpc.yml")).unwrap());
    let severity =
        |day| Some(server.expiry(model::date::parse(&format!("{day}T12:00:00Z")).unwrap())?.severity.as_str());
    assert_eq!(["2099-12-31", "2100-01-01", "2100-01-15"].map(severity), [None, Some("warning"), Some("critical")]);

    let node = TestNode::start(&replica("a", 1), &Arc::new(Fake::default()), None, Some(server.server()), None);
    let (map, entry) = group_of_a(&node.address);
    let (_say, map) = watch::channel(map);
    let dial =
        || Connections::new("c", client.dialer(), map.clone(), Limits::default()).member(&replica("a", 1)).unwrap();
    let works = async |member: &Arc<dyn Member>| member.push(entry.clone(), batch(1, 1000)).await.is_ok();
    let [open, later] = [dial(), dial()];
    assert!(works(&open).await);
    issue(2101);
    server.reload();
    assert!(works(&open).await && !works(&later).await);
    client.reload();
    assert!(works(&later).await);
    assert_eq!(severity("2100-01-15"), None);

    write("tls.key", &rcgen::KeyPair::generate().unwrap().serialize_pem());
    server.reload();
    assert!(server.rejection().is_some() && works(&dial()).await, "a key that does not fit is not used");
}

#[tokio::test]
async fn a_connection_between_nodes_survives_many_calls_that_are_cancelled_before_they_are_read() {
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    // Types of HTTP/2 frames.
    const HEADERS: u8 = 1;
    const RESET: u8 = 3;
    const SETTINGS: u8 = 4;
    const GO_AWAY: u8 = 7;
    let frame = |kind: u8, flags: u8, stream: u8, payload: &[u8]| {
        [&[0, 0, payload.len() as u8, kind, flags, 0, 0, 0, stream], payload].concat()
    };
    // `GET http /` from the static table, with the end of the headers and of the stream.
    let request = |stream| frame(HEADERS, 5, stream, &[0x82, 0x86, 0x84]);
    let mut sent = [&b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"[..], &frame(SETTINGS, 0, 0, &[])].concat();
    for stream in (1..200).step_by(2) {
        sent.extend(request(stream));
        sent.extend(frame(RESET, 0, stream, &[0, 0, 0, 8]));
    }
    sent.extend(request(201));
    for (limits, expected) in [(server::Limits::between_nodes(), HEADERS), (server::Limits::default(), GO_AWAY)] {
        let server = server::Server::bind("127.0.0.1:0", None, limits).await.unwrap();
        let mut socket = tokio::net::TcpStream::connect(server.address().unwrap()).await.unwrap();
        socket.write_all(&sent).await.unwrap();
        let (_running, stop) = tokio::sync::watch::channel(false);
        drop(tokio::spawn(server.serve(axum::Router::new(), stop)));
        let mut head = [0; 9];
        while head[3] != GO_AWAY && (head[3], head[8]) != (HEADERS, 201) {
            socket.read_exact(&mut head).await.unwrap();
            socket.read_exact(&mut vec![0; usize::from(u16::from_be_bytes([head[1], head[2]]))]).await.unwrap();
        }
        assert_eq!(head[3], expected);
    }
}

#[tokio::test]
async fn waiting_reads_hold_up_neither_writes_nor_replication() {
    /// The streams of a connection.
    const STREAMS: usize = 200;
    let fake = Arc::new(Fake { hangs: true, ..Fake::default() });
    let node = TestNode::plain(&fake);
    let (map, entry) = group_of_a(&node.address);
    let (found, _say) = connections(map, Limits::default());
    let member = found.member(&replica("a", 1)).unwrap();
    let arrivals = async {
        for count in 1..=STREAMS {
            process::task::spawn_short(member.select(entry.clone(), select_request()).map(drop));
            while fake.requests.lock().len() < count {
                tokio::task::yield_now().await;
            }
        }
        process::task::spawn_short(member.push(entry.clone(), batch(1, 3)).map(drop));
        process::task::spawn_short(member.list(replica("b", 1), entry.clone(), 1).map(drop));
        while fake.pushed.lock().is_empty() || !fake.requests.lock().iter().any(|request| request.starts_with("list")) {
            tokio::task::yield_now().await;
        }
    };
    tokio::time::timeout(super::support::TIMEOUT, arrivals).await.unwrap();
}
