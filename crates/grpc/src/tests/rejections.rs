//! Calls for another node and invalid messages must fail with a status and have no effect.

use std::sync::Arc;

use bytes::Bytes;
use cluster::{ClusterMap, Role};
use proto::v1::ingester_client::IngesterClient;
use proto::v1::{Frame, PeerRequest, PushRequest, Recipient};
use proto::{Channel, Dialer};
use replication::replica::PushReply;
use role_api::{Members as _, RpcError};
use tokio::sync::watch;
use tonic::Code;

use super::support::{
    Fake, TIMEOUT, TestCluster, TestNode, batch, connections, group_of_a, labels, replica, select_request,
};
use crate::entries::NamedEntry;
use crate::record::{PushResponse, decode, encode};
use crate::{Connections, Limits};

#[tokio::test]
async fn calls_for_another_cluster_node_or_incarnation_have_no_effect() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let (map, entry) = group_of_a(&node.address);
    let (_say, other) = watch::channel(map.clone());
    let elsewhere = Connections::new("other", Dialer::default(), other, Limits::default());
    let (ours, _say) = connections(map, Limits::default());
    // A node that took over the address of another.
    let mut cluster = TestCluster::new();
    cluster.join("b", Role::Ingester, &node.address);
    let (moved, _say) = connections(cluster.map(), Limits::default());
    for (member, expected) in [
        (elsewhere.member(&replica("a", 1)), "this is cluster \"c\", not \"other\""),
        (ours.member(&replica("a", 2)), "this is a/0000000000000001, not a/0000000000000002"),
        (moved.member(&replica("b", 1)), "this is a/0000000000000001, not b/0000000000000001"),
    ] {
        let member = member.unwrap();
        let errors = [
            member.push(entry.clone(), batch(1, 3)).await.map(drop),
            member.select(entry.clone(), select_request()).await.map(drop),
            member.metadata(select_request().tenant).await.map(drop),
        ];
        for error in errors {
            let Err(RpcError(why)) = error else { panic!("refused: {expected}") };
            assert!(why.ends_with(expected), "{why}");
        }
    }
    assert!(fake.requests.lock().is_empty() && fake.pushed.lock().is_empty());
}

async fn raw(node: &TestNode) -> IngesterClient<Channel> {
    IngesterClient::new(Dialer::default().dial(&node.address, TIMEOUT).unwrap())
}

fn to_a() -> Option<Recipient> {
    Some(Recipient { cluster: "c".into(), node: "a".into(), incarnation: 1 })
}

/// A valid push.
fn good() -> PushRequest {
    let (_, entry) = group_of_a("x:1");
    let named = NamedEntry::from_entry(&entry);
    PushRequest {
        visible_from_ms: 0,
        to: to_a(),
        group: named.name.group,
        generation: named.name.generation,
        entry_crc32c: named.name.crc32c,
        entry: Some(named.frame),
        batch: Some(proto::seal(batch(1, 10).bytes().clone())),
    }
}

#[tokio::test]
async fn invalid_pushes_have_no_effect() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let mut client = raw(&node).await;
    let frame = |bytes: Bytes| Some(proto::seal(bytes));
    let bytes = batch(1, 10).bytes().clone();
    type Spoil = Box<dyn Fn(&mut PushRequest)>;
    let spoiled: [(&str, Code, Spoil); 13] = [
        ("no recipient", Code::InvalidArgument, Box::new(|p| p.to = None)),
        ("no batch", Code::InvalidArgument, Box::new(|p| p.batch = None)),
        ("cut short", Code::DataLoss, {
            let bytes = bytes.clone();
            Box::new(move |p| p.batch.as_mut().unwrap().payload = bytes.slice(..bytes.len() - 1))
        }),
        ("one bit", Code::DataLoss, Box::new(|p| p.batch.as_mut().unwrap().crc32c ^= 1)),
        ("unknown frame", Code::Unimplemented, Box::new(|p| p.batch.as_mut().unwrap().version = 2)),
        ("too large", Code::InvalidArgument, Box::new(move |p| p.batch = frame(vec![1; (1 << 20) + 1].into()))),
        ("far too large", Code::OutOfRange, Box::new(move |p| p.batch = frame(vec![1; 5 << 20].into()))),
        ("unknown batch", Code::InvalidArgument, Box::new(move |p| p.batch = frame(vec![9; 100].into()))),
        ("no batch at all", Code::InvalidArgument, Box::new(move |p| p.batch = frame(Bytes::new()))),
        ("another group", Code::InvalidArgument, Box::new(|p| p.group = 3)),
        ("another generation", Code::InvalidArgument, Box::new(|p| p.generation = 3)),
        ("another entry", Code::InvalidArgument, Box::new(|p| p.entry_crc32c ^= 1)),
        ("no entry", Code::InvalidArgument, Box::new(move |p| p.entry = frame(Bytes::from_static(b"entry")))),
    ];
    for (what, code, spoil) in spoiled {
        let mut push = good();
        spoil(&mut push);
        let status = client.push(push).await.expect_err(what);
        assert_eq!(status.code(), code, "{what}: {}", status.message());
    }
    assert!(fake.pushed.lock().is_empty());
    client.push(good()).await.unwrap();
    assert_eq!(fake.pushed.lock().len(), 1);
    // Labels with the id of others, in an otherwise valid message.
    let mut push = good();
    let mut forged = bytes.to_vec();
    let packed = labels("m").as_packed().to_vec();
    let at = forged.windows(packed.len()).position(|window| window == packed).unwrap();
    forged[at + packed.len() - 1] ^= 1;
    push.batch = Some(proto::seal(forged.into()));
    let before = node.rejected.get();
    let rejected = client.push(push).await.unwrap_err();
    assert_eq!(rejected.message(), "read batch: malformed batch: a definition's labels have another id");
    assert_eq!((rejected.code(), node.rejected.get()), (Code::InvalidArgument, before + 1), "it is counted");
    // A batch for another group than that of the entry.
    let mut push = good();
    let mut bytes = bytes.to_vec();
    bytes[1] = 3;
    push.batch = Some(proto::seal(bytes.into()));
    assert_eq!(client.push(push).await.unwrap_err().code(), Code::InvalidArgument);
    assert_eq!(fake.pushed.lock().len(), 1);
}

#[tokio::test]
async fn receivers_request_entries_that_they_do_not_know() {
    let known: [(Option<Arc<ClusterMap>>, bool); 2] = [(None, false), (Some(group_of_a("x:1").0), true)];
    for (map, is_known) in known {
        let fake = Arc::new(Fake::default());
        let channel = map.map(watch::channel);
        let map = channel.as_ref().map(|(_, map)| map.clone());
        let node = TestNode::start(&replica("a", 1), &fake, None, None, map);
        let mut client = raw(&node).await;
        let mut push_response = async |push: PushRequest| -> PushResponse {
            let reply = client.push(push).await.unwrap().into_inner();
            decode(&proto::open(reply.frame, 1000).unwrap()).unwrap()
        };
        let ok = PushResponse::Replied(PushReply::Ok(cluster::GenerationNumber(1)));
        let first = push_response(PushRequest { entry: None, ..good() }).await;
        assert_eq!(first, if is_known { ok.clone() } else { PushResponse::SendEntry });
        assert_eq!(push_response(good()).await, ok);
        assert_eq!(push_response(PushRequest { entry: None, ..good() }).await, ok);
        let unknown = PushRequest { entry: None, generation: 2, ..good() };
        assert_eq!(push_response(unknown).await, PushResponse::SendEntry);
        let (_, entry) = group_of_a("x:1");
        assert!(fake.pushed.lock().iter().all(|(came, _)| *came == entry));
        assert_eq!(fake.pushed.lock().len(), if is_known { 3 } else { 2 });
    }
}

#[tokio::test]
async fn invalid_requests_do_not_reach_the_member() {
    let fake = Arc::new(Fake::default());
    let node = TestNode::plain(&fake);
    let mut client = raw(&node).await;
    let (_, entry) = group_of_a("x:1");
    let request = encode(&(entry, select_request()));
    let sealed = |bytes: Bytes| Some(proto::seal(bytes));
    let other_version = [&[9], &request[1..]].concat();
    let longer = [&request[..], &[0]].concat();
    let spoiled: [(&str, Code, Option<Frame>); 6] = [
        ("none", Code::InvalidArgument, None),
        ("cut short", Code::InvalidArgument, sealed(request.slice(..request.len() - 1))),
        ("too long", Code::InvalidArgument, sealed(longer.into())),
        ("another version", Code::Unimplemented, sealed(other_version.into())),
        ("one bit", Code::DataLoss, sealed(request.clone()).map(|f| Frame { crc32c: f.crc32c ^ 1, ..f })),
        ("unknown frame", Code::Unimplemented, sealed(request.clone()).map(|f| Frame { version: 7, ..f })),
    ];
    for (what, code, frame) in spoiled {
        let status = client.select(PeerRequest { to: to_a(), frame, fields: None }).await.expect_err(what);
        assert_eq!(status.code(), code, "{what}: {}", status.message());
    }
    assert!(fake.requests.lock().is_empty());
    client.select(PeerRequest { to: to_a(), frame: sealed(request), fields: None }).await.unwrap();
    assert_eq!(fake.requests.lock().len(), 1);
}
