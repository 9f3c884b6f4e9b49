//! Groups over real sockets. Each connection between two voters goes through a proxy that a test can pause.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Feature, Incarnation, NewRuleGroup, NodeId, Replica,
    Roles, RuleGroupCommit, RuleGroupId, RuleGroups, RulerReport, StoredRules, Zone,
};
use futures::StreamExt as _;
use futures::future::BoxFuture;
use harness::free_address;
use model::TenantId;
use proto::v1::raft_client::RaftClient;
use proto::v1::{DescribeRequest, Frame, RaftRequest};
use proto::{Dialer, seal};
use server::{Limits, Server};
use tempfile::TempDir;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tonic::Code;
use tonic::service::Routes;

use super::*;
use crate::Bootstrap;
use crate::grpc::{GrpcRaftTransport, MESSAGE_BYTES_MAX};
use crate::node::Options;
use crate::service::RaftService;
use crate::transport::{RaftCallKind, RaftTransport, TransportError};

/// Longer than anything takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);

/// Forwards bytes from one voter to another. While it is paused, it holds the bytes.
struct Proxy {
    address: String,
    open: watch::Sender<bool>,
}

impl Proxy {
    async fn start(to: String) -> Proxy {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap().to_string();
        let (open, opened) = watch::channel(true);
        tokio::spawn(async move {
            while let Ok((inbound, _)) = listener.accept().await {
                let to = to.clone();
                let opened = opened.clone();
                tokio::spawn(async move {
                    let Ok(outbound) = TcpStream::connect(to).await else { return };
                    let (from_in, to_in) = inbound.into_split();
                    let (from_out, to_out) = outbound.into_split();
                    tokio::spawn(forward(from_in, to_out, opened.clone()));
                    tokio::spawn(forward(from_out, to_in, opened));
                });
            }
        });
        Proxy { address, open }
    }
}

async fn forward(
    mut from: tokio::net::tcp::OwnedReadHalf,
    mut to: tokio::net::tcp::OwnedWriteHalf,
    mut open: watch::Receiver<bool>,
) {
    let mut buffer = vec![0; 16 << 10];
    while let Ok(count @ 1..) = from.read(&mut buffer).await {
        if open.wait_for(|open| *open).await.is_err() || to.write_all(&buffer[..count]).await.is_err() {
            return;
        }
    }
}

/// The transport of one voter. It reaches each peer through the proxy between the two.
struct ProxiedTransport {
    inner: GrpcRaftTransport,
    routes: Arc<BTreeMap<(String, String), Proxy>>,
    own: String,
}

impl RaftTransport for ProxiedTransport {
    fn send(
        &self,
        peer: &RaftPeer,
        call: RaftCallKind,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let route = self.routes.get(&(self.own.clone(), peer.name.clone()));
        let address = route.map_or_else(|| peer.address.clone(), |proxy| proxy.address.clone());
        self.inner.send(&RaftPeer { address, ..peer.clone() }, call, request, timeout)
    }
}

struct Voter {
    node: Arc<RaftNode>,
    stop: watch::Sender<bool>,
    listener: JoinHandle<()>,
}

/// Directories, addresses, and the voters that run on them.
struct Group {
    names: Vec<&'static str>,
    dirs: TempDir,
    addresses: BTreeMap<&'static str, String>,
    routes: Arc<BTreeMap<(String, String), Proxy>>,
    voters: BTreeMap<&'static str, Voter>,
}

impl Group {
    /// Voters that run and are empty.
    async fn empty(names: &[&'static str]) -> Group {
        let addresses: BTreeMap<&str, String> = names.iter().map(|name| (*name, free_address().unwrap())).collect();
        let mut routes = BTreeMap::new();
        for from in names {
            for to in names.iter().filter(|to| *to != from) {
                let proxy = Proxy::start(addresses[to].clone()).await;
                routes.insert(((*from).to_owned(), (*to).to_owned()), proxy);
            }
        }
        let dirs = TempDir::new().unwrap();
        let voters = BTreeMap::new();
        let mut group = Group { names: names.to_vec(), dirs, addresses, routes: Arc::new(routes), voters };
        for name in names {
            group.open(name).await;
        }
        group
    }

    /// Voters of which the `first` have initialised a group.
    async fn initialized(names: &[&'static str], first: &[&'static str]) -> Group {
        let group = Group::empty(names).await;
        let listed: Vec<String> = first.iter().map(|name| group.addresses[name].clone()).collect();
        let mut initialized = 0;
        for name in first {
            let outcome = group.node(name).try_bootstrap("c", &Dialer::default(), &listed).await.unwrap();
            initialized += i32::from(outcome == Bootstrap::Initialized);
        }
        assert_eq!(initialized, 1, "one voter initialises the group");
        group
    }

    fn dir(&self, name: &str) -> PathBuf {
        self.dirs.path().join(name).join("raft")
    }

    async fn open(&mut self, name: &'static str) {
        let via = ProxiedTransport {
            inner: GrpcRaftTransport::new("c", Dialer::default()),
            routes: Arc::clone(&self.routes),
            own: name.to_owned(),
        };
        let options = Options {
            dir: self.dir(name),
            name: NodeId::new(name).unwrap(),
            address: Address::new(&self.addresses[name]).unwrap(),
        };
        let node = Arc::new(RaftNode::open(options, Arc::new(via)).await.unwrap());
        let (stop, stopped) = watch::channel(false);
        let router = Routes::new(RaftService::server("c", Arc::clone(&node))).into_axum_router();
        let server = Server::bind(&self.addresses[name], None, Limits::default()).await.unwrap();
        let listener = node.threads().spawn(server.serve(router, stopped));
        self.voters.insert(name, Voter { node, stop, listener });
    }

    async fn stop(&mut self, name: &str) {
        let Voter { node, stop, listener } = self.voters.remove(name).unwrap();
        stop.send_replace(true);
        listener.abort();
        node.shutdown().await;
        // The port is free when the listener is gone.
        drop(listener.await);
    }

    fn node(&self, name: &str) -> Arc<RaftNode> {
        Arc::clone(&self.voters[name].node)
    }

    /// Stops all voters. A process that ends while RocksDB's threads run is aborted.
    async fn stop_all(mut self) {
        for name in self.names.clone() {
            if self.voters.contains_key(name) {
                self.stop(name).await;
            }
        }
    }

    /// Resumes or pauses all proxies between a voter and the others.
    fn set_connected(&self, name: &str, open: bool) {
        let touching = self.routes.iter().filter(|((from, to), _)| from == name || to == name);
        for (_, proxy) in touching {
            proxy.open.send_replace(open);
        }
    }

    /// The voter among these that leads, confirmed by a majority.
    async fn leader(&self, among: &[&str]) -> String {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for name in among {
                if self.node(name).confirm_leadership(Duration::from_secs(2)).await.is_ok() {
                    return (*name).to_owned();
                }
            }
            assert!(Instant::now() < deadline, "no voter leads among {among:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn wait_for_node(&self, name: &str, joined: &str) {
        let joined = NodeId::new(joined).unwrap();
        let mut map = self.node(name).map();
        let held = map.wait_for(|map| map.node(&joined).is_some());
        tokio::time::timeout(PATIENCE, held).await.expect("the command arrives in time").unwrap();
    }

    fn others(&self, but: &str) -> Vec<&'static str> {
        self.names.iter().copied().filter(|name| *name != but && self.voters.contains_key(name)).collect()
    }

    /// Commits a command through the current leader.
    async fn commit(&self, among: &[&str], command: ClusterCommand) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.leader(among).await;
            match tokio::time::timeout(Duration::from_secs(5), self.node(&leader).propose(command.clone())).await {
                Ok(Ok(ClusterCommandOutcome::Changed(_) | ClusterCommandOutcome::Unchanged)) => return,
                other => assert!(Instant::now() < deadline, "{other:?}"),
            }
        }
    }

    async fn admit(&self, among: &[&str], peer: &RaftPeer) {
        let deadline = Instant::now() + PATIENCE;
        loop {
            let leader = self.leader(among).await;
            match self.node(&leader).admit_voter(peer, Duration::from_secs(2)).await {
                Ok(()) => return,
                Err(error) => assert!(Instant::now() < deadline, "{error}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn voters_seen_by(&self, name: &str, expected: &[VoterId]) {
        let expected: BTreeSet<VoterId> = expected.iter().copied().collect();
        let deadline = Instant::now() + PATIENCE;
        loop {
            let seen: BTreeSet<VoterId> = self.node(name).metrics().voters.iter().map(|voter| voter.id).collect();
            if seen == expected {
                return;
            }
            assert!(Instant::now() < deadline, "{name} sees {seen:?}, not {expected:?}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Removes a voter's log, except for a snapshot.
    async fn compact(&self, name: &str) {
        let node = self.node(name);
        let raft = node.raft.clone();
        let last = node.metrics().last_applied.unwrap();
        let compact = async move {
            raft.trigger().snapshot().await.unwrap();
            let built = |m: &openraft::RaftMetrics<TypeConfig>| m.snapshot.is_some_and(|id| id.index >= last);
            raft.wait(Some(PATIENCE)).metrics(built, "a snapshot").await.unwrap();
            raft.trigger().purge_log(last).await.unwrap();
            let purged = |m: &openraft::RaftMetrics<TypeConfig>| m.purged.is_some_and(|id| id.index >= last);
            raft.wait(Some(PATIENCE)).metrics(purged, "a purge").await.unwrap();
        };
        node.on_own_threads(compact).await.unwrap();
    }
}

fn create_cluster() -> ClusterCommand {
    ClusterCommand::CreateCluster {
        cluster: ClusterId(5),
        partition_count: 16,
        replication_factor: 3,
        bootstrap_ingesters: 3,
    }
}

fn join(name: &str) -> ClusterCommand {
    ClusterCommand::Join {
        node: NodeId::new(name).unwrap(),
        roles: Roles::ALL,
        zone: Zone::new("z").unwrap(),
        address: Address::new("x:1").unwrap(),
        incarnation: Incarnation(1),
    }
}

const THREE: [&str; 3] = ["a", "b", "c"];

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn one_voter_initialises_the_group_and_only_if_all_are_empty() {
    let group = Group::empty(&THREE).await;
    let dialer = Dialer::default();
    let mut listed: Vec<String> = THREE.iter().map(|name| group.addresses[name].clone()).collect();
    // One listed voter does not respond, so none initialises the group.
    let absent = [listed.clone(), vec![free_address().unwrap()]].concat();
    for name in THREE {
        let outcome = group.node(name).try_bootstrap("c", &dialer, &absent).await.unwrap();
        assert!(matches!(outcome, Bootstrap::Unknown { rejected: false, .. }), "{outcome:?}");
        let outcome = group.node(name).try_bootstrap("another", &dialer, &listed).await.unwrap();
        assert!(matches!(outcome, Bootstrap::Unknown { rejected: true, .. }), "{outcome:?}");
    }
    let lowest = THREE.into_iter().min_by_key(|name| group.node(name).peer().id).unwrap();
    let others = group.others(lowest);
    for name in &others {
        let outcome = group.node(name).try_bootstrap("c", &dialer, &listed).await.unwrap();
        assert_eq!(outcome, Bootstrap::WaitFor(group.node(lowest).peer().id));
    }
    assert_eq!(group.node(lowest).try_bootstrap("c", &dialer, &listed).await.unwrap(), Bootstrap::Initialized);
    assert_eq!(group.node(lowest).try_bootstrap("c", &dialer, &listed).await.unwrap(), Bootstrap::AlreadyMember);
    group.commit(&THREE, create_cluster()).await;
    group.commit(&THREE, join("x")).await;
    for name in THREE {
        group.wait_for_node(name, "x").await;
    }
    // A voter that is still empty now has to be admitted.
    let late = Group::empty(&["d"]).await;
    listed.push(late.addresses["d"].clone());
    assert_eq!(late.node("d").try_bootstrap("c", &dialer, &listed).await.unwrap(), Bootstrap::NeedsAdmission);
    late.stop_all().await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_majority_continues_a_minority_rejects_and_a_returning_voter_disturbs_no_one() {
    let group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    let first = group.leader(&THREE).await;
    let rest = group.others(&first);

    // The leader is disconnected. The others elect a leader, and the old one rejects commands.
    group.set_connected(&first, false);
    group.commit(&rest, join("without-first")).await;
    let alone = group.node(&first);
    assert!(alone.confirm_leadership(Duration::from_secs(5)).await.is_err());
    let proposed = tokio::time::timeout(Duration::from_secs(5), alone.propose(join("alone"))).await;
    assert!(!matches!(proposed, Ok(Ok(_))), "{proposed:?}");
    let second = group.leader(&rest).await;
    let term = group.node(&second).metrics().term;

    // The disconnected voter starts elections again and again. It reaches no one, and its term does not grow beyond
    // that of the group.
    for _ in 0..3 {
        let raft = alone.raft.clone();
        alone.on_own_threads(async move { raft.trigger().elect(true).await }).await.unwrap().unwrap();
    }
    group.set_connected(&first, true);
    group.wait_for_node(&first, "without-first").await;
    group.commit(&THREE, join("together")).await;
    for name in THREE {
        group.wait_for_node(name, "together").await;
        assert_eq!(group.node(name).metrics().term, term, "{name}");
    }
    assert_eq!(group.leader(&THREE).await, second, "the one that returned did not depose the leader");
    assert!(group.node(&first).map().borrow().node(&NodeId::new("alone").unwrap()).is_none());
    assert!(group.node(&first).map_age().unwrap() < Duration::from_secs(60));
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_voter_comes_back_as_another_with_a_snapshot() {
    let mut group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    for i in 0..20 {
        group.commit(&THREE, join(&format!("n{i}"))).await;
    }
    let leader = group.leader(&THREE).await;
    let wiped = group.others(&leader)[0];
    let old = group.node(wiped).peer().id;
    group.stop(wiped).await;
    std::fs::remove_dir_all(group.dir(wiped)).unwrap();
    let rest = group.others(wiped);
    group.commit(&rest, join("meanwhile")).await;
    for name in &rest {
        group.wait_for_node(name, "meanwhile").await;
        group.compact(name).await;
    }

    group.open(wiped).await;
    let new = group.node(wiped).peer();
    assert_ne!(new.id, old);
    let listed: Vec<String> = THREE.iter().map(|name| group.addresses[name].clone()).collect();
    assert_eq!(
        group.node(wiped).try_bootstrap("c", &Dialer::default(), &listed).await.unwrap(),
        Bootstrap::NeedsAdmission
    );
    group.admit(&rest, &new).await;
    group.wait_for_node(wiped, "n19").await;
    group.wait_for_node(wiped, "meanwhile").await;
    let ids: Vec<VoterId> = THREE.iter().map(|name| group.node(name).peer().id).collect();
    for name in THREE {
        group.voters_seen_by(name, &ids).await;
    }
    assert!(group.node(wiped).metrics().snapshot.is_some(), "it came as a snapshot");
    // The new voter counts: after the leader stops, it is a majority together with the other one.
    let leader = group.leader(&rest).await;
    group.stop(&leader).await;
    let two = group.others(&leader);
    group.commit(&two, join("by-the-new")).await;
    group.wait_for_node(wiped, "by-the-new").await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_voter_gets_a_snapshot_with_the_most_rule_groups_and_alerts() {
    let group = Group::initialized(&["a", "b"], &["a"]).await;
    let leader = group.node("a");
    group.commit(&["a"], create_cluster()).await;
    group.commit(&["a"], join("r")).await;
    for feature in [Feature::Rules, Feature::MoreRules] {
        let seen = leader.map().borrow().version();
        group.commit(&["a"], ClusterCommand::EnableFeature { feature, seen }).await;
    }
    let ruler = Replica { node: NodeId::new("r").unwrap(), incarnation: Incarnation(1) };
    let groups = (0..RuleGroups::GROUPS_MAX as u64).map(RuleGroupId).collect();
    let report = RulerReport { groups, ..RulerReport::default() };
    group.commit(&["a"], ClusterCommand::ReportRuleGroups { ruler: ruler.clone(), report }).await;
    let term = leader.rule_groups().borrow().version();
    let alert_bytes = 32 << 10;
    let alerts = (0..RuleGroups::ALERT_BYTES_MAX / alert_bytes).map(|n| {
        let changes = vec![(vec![0], Some(vec![1; alert_bytes - 1]))];
        let commits = vec![RuleGroupCommit { group: RuleGroupId(n as u64), term, evaluated_at: 1, changes }];
        ClusterCommand::CommitRuleGroups { ruler: ruler.clone(), sequence: 1, tenant: TenantId::anonymous(), commits }
    });
    let definitions = (0..StoredRules::GROUPS_MAX).map(|n| {
        let name = format!("{n:<0$}", StoredRules::NAME_BYTES_MAX);
        ClusterCommand::SetRuleGroup(NewRuleGroup {
            tenant: TenantId::anonymous(),
            namespace: name.clone(),
            name,
            definition: "d".repeat(StoredRules::BYTES_MAX / StoredRules::GROUPS_MAX),
            groups_max: None,
        })
    });
    let mut outcomes =
        futures::stream::iter(definitions.chain(alerts)).map(|command| leader.propose(command)).buffered(100);
    while let Some(outcome) = outcomes.next().await {
        assert!(!matches!(outcome.unwrap(), ClusterCommandOutcome::Rejected(_)));
    }
    group.compact("a").await;

    let new = group.node("b");
    group.admit(&["a"], &new.peer()).await;
    let snapshot = new.raft.get_snapshot().await.unwrap().unwrap().snapshot;
    assert!(snapshot.len() > 63 << 20, "{} bytes", snapshot.len());
    let stored = new.stored_rules().borrow().clone();
    assert!(stored.all().count() == 6000 && stored == *leader.stored_rules().borrow());
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_come_and_go_while_the_group_runs() {
    let five = ["a", "b", "c", "d", "e"];
    let mut group = Group::initialized(&five, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    for name in ["d", "e"] {
        group.admit(&THREE, &group.node(name).peer()).await;
        // Admitting it again is harmless.
        group.admit(&THREE, &group.node(name).peer()).await;
    }
    let ids: Vec<VoterId> = five.iter().map(|name| group.node(name).peer().id).collect();
    for name in five {
        group.voters_seen_by(name, &ids).await;
    }
    // Another voter does not get the name of a live one.
    let leader = group.leader(&five).await;
    let used = group.others(&leader)[0];
    let thief = RaftPeer { id: VoterId(1), ..group.node(used).peer() };
    let rejected = group.node(&leader).admit_voter(&thief, Duration::from_secs(30)).await;
    assert!(matches!(rejected, Err(ChangeVotersError::InUse { .. })), "{rejected:?}");
    let unknown = group.node(&leader).remove_voter(VoterId(1)).await;
    assert!(matches!(unknown, Err(ChangeVotersError::Unknown(_))), "{unknown:?}");

    // The leader removes itself. The other four continue, and lose one more.
    group.node(&leader).remove_voter(group.node(&leader).peer().id).await.unwrap();
    let four = group.others(&leader);
    group.commit(&four, join("without-the-leader")).await;
    let ids: Vec<VoterId> = four.iter().map(|name| group.node(name).peer().id).collect();
    for name in &four {
        group.voters_seen_by(name, &ids).await;
    }
    let second = group.leader(&four).await;
    group.stop(&second).await;
    let three = group.others(&leader).into_iter().filter(|name| *name != second).collect::<Vec<_>>();
    group.commit(&three, join("three-of-four")).await;

    // A leader that stops transfers leadership, so that the others need not wait for a timeout.
    let third = group.leader(&three).await;
    group.node(&third).transfer_leadership().await;
    let rest: Vec<&str> = three.iter().copied().filter(|name| *name != third).collect();
    group.leader(&rest).await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn spoiled_messages_end_the_call_and_change_nothing() {
    let group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    let leader = group.leader(&THREE).await;
    let victim = group.others(&leader)[0];
    // A majority has what was committed. The victim may have it a moment later.
    let last_log = group.node(&leader).metrics().last_log;
    let caught_up = async {
        while group.node(victim).metrics().last_log != last_log {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(PATIENCE, caught_up).await.unwrap();
    let before = group.node(victim).metrics();
    let channel = Dialer::default().dial(&group.addresses[victim], Duration::from_secs(10)).unwrap();
    let mut client = RaftClient::new(channel);
    let good = seal(crate::codec::encode_request(group.node(victim).peer().id.0, |_| {}));
    let request = |frame: Option<Frame>| RaftRequest { cluster: "c".into(), frame, total_bytes: 9 };
    let large = seal(vec![1; MESSAGE_BYTES_MAX + 1].into());
    let cases = [
        (request(None), Code::InvalidArgument),
        (request(Some(Frame { version: 2, ..good.clone() })), Code::Unimplemented),
        (request(Some(Frame { crc32c: 1, ..good.clone() })), Code::DataLoss),
        (request(Some(Frame { payload: good.payload.slice(1..), ..good.clone() })), Code::DataLoss),
        // The frame is intact, but is not a valid request.
        (request(Some(good.clone())), Code::InvalidArgument),
        (request(Some(seal(Bytes::from_static(b"\x09nonsense")))), Code::InvalidArgument),
        // For the voter that was here before.
        (request(Some(seal(crate::codec::encode_request(1, |_| {})))), Code::FailedPrecondition),
        (RaftRequest { cluster: "another".into(), ..request(Some(good.clone())) }, Code::PermissionDenied),
        (request(Some(large)), Code::OutOfRange),
    ];
    for (request, code) in cases {
        for rejected in [
            client.append_entries(request.clone()).await,
            client.vote(request.clone()).await,
            client.pre_vote(request.clone()).await,
            client.transfer_leader(request.clone()).await,
        ] {
            let status = rejected.unwrap_err();
            assert_eq!(status.code(), code, "{status:?}");
        }
    }
    // Snapshots that end early, contradict themselves, or are too large.
    let chunk =
        |total_bytes, frame: &Frame| RaftRequest { cluster: "c".into(), frame: Some(frame.clone()), total_bytes };
    let size = good.payload.len() as u64;
    let snapshots = [
        (vec![], Code::InvalidArgument),
        (vec![chunk(size + 1, &good)], Code::DataLoss),
        (vec![chunk(2 * size, &good), chunk(3 * size, &good)], Code::InvalidArgument),
        (vec![chunk(size, &good), chunk(size, &good)], Code::InvalidArgument),
        (vec![chunk(u64::MAX, &good)], Code::InvalidArgument),
        (vec![chunk(size, &good)], Code::InvalidArgument),
    ];
    for (chunks, code) in snapshots {
        let status = client.install_snapshot(futures::stream::iter(chunks.clone())).await.unwrap_err();
        assert_eq!(status.code(), code, "{status:?} {chunks:?}");
    }
    // Another ruler with the same name.
    let sender = proto::v1::Voter { id: 1, name: victim.to_owned(), address: "h:1".into() };
    let status = client.describe(DescribeRequest { cluster: "c".into(), sender: Some(sender) }).await.unwrap_err();
    assert_eq!(status.code(), Code::AlreadyExists);

    let after = group.node(victim).metrics();
    assert_eq!((after.term, after.last_log, after.voters), (before.term, before.last_log, before.voters));
    group.commit(&THREE, join("x")).await;
    group.wait_for_node(victim, "x").await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_peer_that_the_leader_does_not_reach_gets_no_vote() {
    let group = Group::initialized(&["a", "b"], &["a"]).await;
    group.commit(&["a"], create_cluster()).await;
    group.set_connected("b", false);
    let leader = group.node("a");
    let peer = group.node("b").peer();
    let added = leader.add_learner(&peer, Duration::from_millis(300)).await;
    assert!(matches!(added, Err(ChangeVotersError::Unreachable { .. })), "{added:?}");
    group.commit(&["a"], join("x")).await;
    assert_eq!((leader.metrics().voters, leader.metrics().learners), (vec![leader.peer()], vec![]));
    group.set_connected("b", true);
    group.admit(&["a"], &peer).await;
    group.wait_for_node("b", "x").await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn voters_that_have_all_moved_elect_a_leader() {
    let mut group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    group.commit(&THREE, join("x")).await;
    for name in THREE {
        group.wait_for_node(name, "x").await;
    }
    group.routes = Arc::default();
    for name in THREE {
        group.stop(name).await;
        group.addresses.insert(name, free_address().unwrap());
        group.open(name).await;
    }
    let listed: Vec<String> = group.addresses.values().cloned().collect();
    for name in THREE {
        assert!(group.node(name).find_moved_voters("c", &Dialer::default(), &listed).await);
    }
    group.commit(&THREE, join("y")).await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_reaches_a_follower_at_the_address_that_it_has_logged() {
    let mut group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    group.commit(&THREE, join("w")).await;
    // Proxies would hide the addresses.
    group.routes = Arc::default();
    for name in THREE {
        group.wait_for_node(name, "w").await;
        group.stop(name).await;
        group.open(name).await;
    }
    let moved = group.others(&group.leader(&THREE).await)[0];
    group.stop(moved).await;
    group.addresses.insert(moved, free_address().unwrap());
    group.open(moved).await;
    let others = group.others(moved);
    group.admit(&others, &group.node(moved).peer()).await;
    group.commit(&others, join("x")).await;
    group.wait_for_node(moved, "x").await;
    group.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_that_returns_on_an_old_copy_of_its_directory_catches_up() {
    let mut group = Group::initialized(&THREE, &THREE).await;
    group.commit(&THREE, create_cluster()).await;
    let leader = group.leader(&THREE).await;
    let follower = group.others(&leader)[0];
    let dir = group.dir(follower);
    let copy = dir.with_file_name("copy");
    group.commit(&THREE, join("before")).await;
    group.wait_for_node(follower, "before").await;
    group.stop(follower).await;
    assert!(std::process::Command::new("cp").arg("-a").args([&dir, &copy]).status().unwrap().success());
    group.open(follower).await;
    for name in ["lost", "last"] {
        group.commit(&THREE, join(name)).await;
        group.wait_for_node(follower, name).await;
    }
    group.stop(follower).await;
    std::fs::remove_dir_all(&dir).unwrap();
    std::fs::rename(&copy, &dir).unwrap();
    let leader = group.leader(&group.others(follower)).await;
    group.open(follower).await;
    group.commit(&THREE, join("after")).await;
    // A leader that has stopped gets no command.
    for name in [follower, &leader] {
        group.wait_for_node(name, "after").await;
    }
    group.stop_all().await;
}

#[test]
fn leadership_goes_to_a_follower_that_responds() {
    let next = |followers: &[(u64, u64, u64)]| {
        next_leader(followers.iter().map(|(id, index, silence_ms)| (*id, *index, Duration::from_millis(*silence_ms))))
    };
    assert_eq!(next(&[(1, 9, 400), (2, 8, 100)]), Some(1));
    assert_eq!(next(&[(1, 9, 100), (2, 9, 1500)]), Some(1));
    assert_eq!(next(&[(1, 8, 100), (2, 9, 5000)]), Some(1));
    assert_eq!(next(&[(2, 9, 5000)]), None);
}
