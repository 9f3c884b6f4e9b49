//! Groups of one and of three voters in one process. Tests can disconnect each voter.

use std::collections::{BTreeMap, BTreeSet};

use cluster::{ClusterId, Incarnation, NodeState, Roles, SingleNode, Zone, next_step};
use futures::future::BoxFuture;
use tempfile::TempDir;

use super::*;
use crate::transport::{NoPeers, TransportError};

/// Longer than any election takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(30);

/// Carries requests between the nodes of a test, by address.
#[derive(Default)]
struct FakeNetwork {
    state: Mutex<NetworkState>,
    /// Which node has made which kinds of calls, delivered or not.
    calls: watch::Sender<BTreeSet<(String, &'static str)>>,
}

#[derive(Default)]
struct NetworkState {
    nodes: BTreeMap<String, Arc<RaftNode>>,
    /// Addresses that are disconnected in both directions.
    cut: BTreeSet<String>,
    /// The time that entries need to reach a peer.
    append_delay: Duration,
    /// The time that the last snapshot was given.
    snapshot_timeout: Duration,
}

/// The transport of one node.
struct FakeTransport {
    own: String,
    network: Arc<FakeNetwork>,
}

impl RaftTransport for FakeTransport {
    fn send(
        &self,
        peer: &RaftPeer,
        call: RaftCallKind,
        request: Bytes,
        timeout: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        self.network.calls.send_modify(|calls| {
            calls.insert((self.own.clone(), call.as_str()));
        });
        let mut state = self.network.state.lock().unwrap();
        if call == RaftCallKind::FullSnapshot {
            state.snapshot_timeout = timeout;
        }
        let cut = state.cut.contains(&self.own) || state.cut.contains(&peer.address);
        let node = state.nodes.get(&peer.address).filter(|_| !cut).cloned();
        let peer = peer.clone();
        let delay = state.append_delay;
        Box::pin(async move {
            if call == RaftCallKind::AppendEntries && !delay.is_zero() {
                let sent = tokio::time::timeout(timeout, tokio::time::sleep(delay)).await;
                sent.map_err(|_| TransportError::TimedOut { timeout })?;
            }
            let Some(node) = node else {
                let source = "cut".into();
                return Err(TransportError::Unreachable { peer: peer.name, address: peer.address, source });
            };
            node.handle(call, request).await.map_err(|e| TransportError::Rejected(e.into()))
        })
    }
}

/// Three directories, and the nodes that run on them.
struct ThreeNodes {
    network: Arc<FakeNetwork>,
    dirs: BTreeMap<&'static str, TempDir>,
}

const NAMES: [&str; 3] = ["a", "b", "c"];

impl ThreeNodes {
    async fn start() -> ThreeNodes {
        let dirs = NAMES.map(|name| (name, TempDir::new().unwrap())).into();
        let three = ThreeNodes { network: Arc::default(), dirs };
        for name in NAMES {
            three.open(name).await;
        }
        let voters: Vec<RaftPeer> = NAMES.iter().map(|name| three.node(name).peer()).collect();
        three.node("a").initialize(&voters).await.unwrap();
        three
    }

    async fn open(&self, name: &'static str) -> Arc<RaftNode> {
        let transport = FakeTransport { own: format!("{name}:1"), network: Arc::clone(&self.network) };
        let node = Arc::new(RaftNode::open(options(&self.dirs[name], name), Arc::new(transport)).await.unwrap());
        self.network.state.lock().unwrap().nodes.insert(format!("{name}:1"), Arc::clone(&node));
        node
    }

    fn node(&self, name: &str) -> Arc<RaftNode> {
        Arc::clone(&self.network.state.lock().unwrap().nodes[&format!("{name}:1")])
    }

    fn nodes(&self) -> Vec<Arc<RaftNode>> {
        self.network.state.lock().unwrap().nodes.values().cloned().collect()
    }

    async fn stop(&self, name: &str) {
        let node = self.network.state.lock().unwrap().nodes.remove(&format!("{name}:1")).unwrap();
        node.shutdown().await;
    }

    fn cut(&self, name: &str) {
        self.network.state.lock().unwrap().cut.insert(format!("{name}:1"));
    }

    fn reconnect_all(&self) {
        self.network.state.lock().unwrap().cut.clear();
    }

    /// Waits until a node has made a call of this kind.
    async fn wait_for_call(&self, node: &RaftNode, call: RaftCallKind) {
        let made = (node.peer().address, call.as_str());
        let mut calls = self.network.calls.subscribe();
        tokio::time::timeout(PATIENCE, calls.wait_for(|calls| calls.contains(&made))).await.unwrap().unwrap();
    }

    /// Waits until `node` knows a leader that is not in `but`. Returns the leader's name.
    async fn leader_seen_by(&self, node: &RaftNode, but: &[VoterId]) -> String {
        let but: Vec<u64> = but.iter().map(|id| id.0).collect();
        let raft = node.raft.clone();
        let known = move |m: &openraft::RaftMetrics<TypeConfig>| m.current_leader.is_some_and(|id| !but.contains(&id));
        let wait = async move { raft.wait(Some(PATIENCE)).metrics(known, "a leader").await.unwrap() };
        node.on_own_threads(wait).await.unwrap();
        let name = node.metrics().leader.unwrap().name;
        // The leader accepts proposals once a majority has acknowledged it.
        let raft = self.node(&name).raft.clone();
        let responded = |m: &openraft::RaftMetrics<TypeConfig>| m.state.is_leader() && m.last_quorum_acked.is_some();
        let wait = async move { raft.wait(Some(PATIENCE)).metrics(responded, "an answer").await.unwrap() };
        node.on_own_threads(wait).await.unwrap();
        name
    }

    /// Waits until `node` has the same map as `leader`. The metrics are no use here: they may lag behind the outcome of
    /// a command.
    async fn wait_for_same_map(&self, node: &RaftNode, leader: &RaftNode) {
        let target = Arc::clone(&leader.map().borrow());
        let mut map = node.map();
        tokio::time::timeout(PATIENCE, map.wait_for(|map| *map == target)).await.unwrap().unwrap();
    }
}

fn options(dir: &TempDir, name: &str) -> Options {
    let address = Address::new(&format!("{name}:1")).unwrap();
    Options { dir: dir.path().join("raft"), name: NodeId::new(name).unwrap(), address }
}

fn create_cluster() -> ClusterCommand {
    ClusterCommand::CreateCluster {
        cluster: ClusterId(5),
        partition_count: 16,
        replication_factor: 1,
        bootstrap_ingesters: 1,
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

fn has(node: &RaftNode, name: &str) -> bool {
    node.map().borrow().node(&NodeId::new(name).unwrap()).is_some()
}

async fn open_single(dir: &TempDir) -> RaftNode {
    RaftNode::open(options(dir, "one"), Arc::new(NoPeers)).await.unwrap()
}

async fn propose_change(node: &RaftNode, command: ClusterCommand) {
    let outcome = node.propose(command).await.unwrap();
    assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{outcome:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_group_of_one_commits_restarts_and_has_the_same_state() {
    let dir = TempDir::new().unwrap();
    let node = open_single(&dir).await;
    assert!(!node.metrics().initialized);
    let early = node.propose(create_cluster()).await;
    assert!(matches!(early, Err(ProposeError::NotLeader { leader: None })), "{early:?}");
    node.initialize_single().await.unwrap();
    node.wait_for_recovery(PATIENCE).await.unwrap();
    assert!(matches!(node.initialize_single().await, Err(InitializeError::AlreadyInitialized)));

    let incarnation = Incarnation(9);
    let single = SingleNode {
        cluster: ClusterId(5),
        partition_count: 16,
        node: NodeId::new("one").unwrap(),
        zone: Zone::new("z").unwrap(),
        address: Address::new("one:1").unwrap(),
        incarnation,
        features: cluster::Features::default(),
    };
    let mut map = node.map();
    loop {
        let Some(command) = next_step(&map.borrow_and_update().clone(), &single) else { break };
        propose_change(&node, command).await;
        assert!(map.has_changed().unwrap(), "the map changes before the outcome is known");
    }
    let state = NodeState::Up;
    let set = ClusterCommand::SetNodeState { node: single.node.clone(), incarnation: Incarnation(1), state };
    assert!(matches!(node.propose(set).await.unwrap(), ClusterCommandOutcome::Rejected(_)));

    let before = Arc::clone(&node.map().borrow());
    let metrics = node.metrics();
    assert_eq!((metrics.is_leader, metrics.leader, metrics.running), (true, Some(node.peer()), true));
    assert_eq!(metrics.voters, [node.peer()]);
    let id = node.peer().id;
    node.shutdown().await;
    assert!(matches!(node.propose(create_cluster()).await, Err(ProposeError::Stopped(_))));
    assert!(!node.metrics().running);
    node.shutdown().await;

    let node = open_single(&dir).await;
    assert_eq!(node.peer().id, id);
    assert!(node.metrics().initialized);
    assert_eq!(*node.map().borrow(), before, "the state is there before anybody is asked");
    node.wait_for_recovery(PATIENCE).await.unwrap();
    assert_eq!(*node.map().borrow(), before);
    propose_change(&node, join("two")).await;
    assert!(has(&node, "two"));
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_second_node_on_the_directory_is_rejected() {
    let dir = TempDir::new().unwrap();
    let node = open_single(&dir).await;
    let error = RaftNode::open(options(&dir, "one"), Arc::new(NoPeers)).await.err().unwrap();
    assert!(matches!(error, OpenError::Locked { .. }), "{error:?}");
    node.shutdown().await;
    open_single(&dir).await.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn unreadable_records_are_damage_and_not_a_panic() {
    for key in ["vote", "committed", "purged", "snapshot"] {
        let dir = TempDir::new().unwrap();
        let db = Db::open(&dir.path().join("raft"), VoterId(1)).unwrap();
        db.write(|batch| batch.put(key, b"\x01nonsense")).unwrap();
        drop(db);
        let error = RaftNode::open(options(&dir, "one"), Arc::new(NoPeers)).await.err().unwrap();
        assert!(matches!(error, OpenError::Corrupt { .. }), "{key}: {error:?}");
        assert!(Db::open(&dir.path().join("raft"), VoterId(1)).is_ok(), "{key}: the database is still open");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_directory_with_a_command_of_a_newer_version_is_no_damage() {
    let dir = TempDir::new().unwrap();
    let node = open_single(&dir).await;
    node.initialize_single().await.unwrap();
    node.wait_for_recovery(PATIENCE).await.unwrap();
    propose_change(&node, create_cluster()).await;
    node.shutdown().await;
    let db = Db::open(&options(&dir, "one").dir, VoterId(1)).unwrap();
    let (index, entry) = db.last_entry().unwrap().unwrap();
    let kind_at = entry.len() - create_cluster().encode().len() + 1;
    let mut entry = entry.to_vec();
    assert_eq!(entry[kind_at..], create_cluster().encode()[1..]);
    entry[kind_at] = 200;
    db.write(|batch| batch.put_entry(index, &entry)).unwrap();
    drop(db);
    let error = RaftNode::open(options(&dir, "one"), Arc::new(NoPeers)).await.err().unwrap();
    let OpenError::Newer { source, .. } = error else { panic!("{error:?}") };
    assert_eq!(source.to_string(), "command 200 is not known: it came with a newer version of Narthex");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn many_proposals_at_once_all_have_their_outcome() {
    let dir = TempDir::new().unwrap();
    let node = Arc::new(open_single(&dir).await);
    node.initialize_single().await.unwrap();
    node.wait_for_recovery(PATIENCE).await.unwrap();
    propose_change(&node, create_cluster()).await;
    let proposals: Vec<_> = (0..500)
        .map(|i| {
            let node = Arc::clone(&node);
            tokio::spawn(async move { node.propose(join(&format!("n{i}"))).await.unwrap() })
        })
        .collect();
    for proposal in proposals {
        assert!(matches!(proposal.await.unwrap(), ClusterCommandOutcome::Changed(_)));
    }
    assert_eq!(node.map().borrow().nodes().len(), 500);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn snapshots_replace_the_log_and_a_restart_reads_them() {
    let dir = TempDir::new().unwrap();
    let node = open_single(&dir).await;
    node.initialize_single().await.unwrap();
    node.wait_for_recovery(PATIENCE).await.unwrap();
    propose_change(&node, create_cluster()).await;
    // Enough commands for the snapshot policy and for a purge. openraft's batches need few fsyncs.
    for round in 0..3 {
        let names: Vec<_> = (0..900).map(|i| join(&format!("n{}", i + 20 * round))).collect();
        let raft = node.raft.clone();
        let write = async move {
            let outcomes = raft.client_write_many(names, Default::default()).await.unwrap();
            futures::StreamExt::count(outcomes).await
        };
        assert_eq!(node.on_own_threads(write).await.unwrap(), 900);
    }
    let raft = node.raft.clone();
    let purged = |m: &openraft::RaftMetrics<TypeConfig>| m.purged.is_some();
    let wait = async move { raft.wait(Some(PATIENCE)).metrics(purged, "a purge").await.unwrap() };
    node.on_own_threads(wait).await.unwrap();
    let metrics = node.metrics();
    assert!(metrics.snapshot >= Some(SNAPSHOT_EVERY) && metrics.purged >= Some(SNAPSHOT_EVERY - KEPT_BEHIND_SNAPSHOT));
    let before = Arc::clone(&node.map().borrow());
    node.shutdown().await;

    let node = open_single(&dir).await;
    assert_eq!(*node.map().borrow(), before);
    assert_eq!(node.metrics().snapshot, metrics.snapshot);
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn three_elect_and_the_two_left_go_on_without_their_leader() {
    let three = ThreeNodes::start().await;
    let first = three.leader_seen_by(&three.node("a"), &[]).await;
    let leader = three.node(&first);
    propose_change(&leader, create_cluster()).await;
    propose_change(&leader, join("before")).await;

    // A follower names the leader.
    let follower = three.nodes().into_iter().find(|n| n.peer().name != first).unwrap();
    three.wait_for_same_map(&follower, &leader).await;
    let Err(ProposeError::NotLeader { leader: Some(peer) }) = follower.propose(join("x")).await else {
        panic!("a follower must name the leader")
    };
    assert_eq!(peer, leader.peer());

    let gone = leader.peer().id;
    drop(leader);
    three.stop(&first).await;
    let second = three.leader_seen_by(&follower, &[gone]).await;
    assert_ne!(second, first);
    let leader = three.node(&second);
    propose_change(&leader, join("after")).await;
    assert!(has(&leader, "before") && has(&leader, "after"));

    // The stopped node comes back with its directory and catches up.
    let name = NAMES.into_iter().find(|name| *name == first).unwrap();
    let back = three.open(name).await;
    assert_eq!(back.peer().id, gone);
    assert!(has(&back, "before"));
    three.wait_for_same_map(&back, &leader).await;
    assert!(has(&back, "after"));
    assert_eq!(*back.map().borrow(), *leader.map().borrow());

    // All three restart when each has everything. A majority is enough for an outcome, so the third may lag.
    for node in three.nodes() {
        three.wait_for_same_map(&node, &leader).await;
    }
    let before = Arc::clone(&leader.map().borrow());
    drop((back, leader, follower));
    for name in NAMES {
        three.stop(name).await;
    }
    for name in NAMES {
        three.open(name).await;
    }
    for name in NAMES {
        three.node(name).wait_for_recovery(PATIENCE).await.unwrap();
        assert_eq!(*three.node(name).map().borrow(), before);
    }
    let calls: BTreeSet<_> = three.network.calls.borrow().iter().map(|(_, call)| *call).collect();
    assert!(["append_entries", "heartbeat", "pre_vote", "vote"].iter().all(|call| calls.contains(call)), "{calls:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_voter_that_was_cut_off_raises_no_term_and_catches_up() {
    let three = ThreeNodes::start().await;
    let first = three.leader_seen_by(&three.node("a"), &[]).await;
    let leader = three.node(&first);
    propose_change(&leader, create_cluster()).await;
    let disconnected = three.nodes().into_iter().find(|n| n.peer().name != first).unwrap();
    three.wait_for_same_map(&disconnected, &leader).await;
    let term = leader.metrics().term;
    three.cut(&disconnected.peer().name);
    // The disconnected voter starts an election. It gets no pre-vote, so it keeps its term.
    let raft = disconnected.raft.clone();
    let requested = async move { raft.trigger().elect(true).await };
    disconnected.on_own_threads(requested).await.unwrap().unwrap();
    three.wait_for_call(&disconnected, RaftCallKind::PreVote).await;
    // Meanwhile the others commit so much that they have it only in a snapshot.
    let snapshot = leader.raft.clone();
    for i in 0..10 {
        propose_change(&leader, join(&format!("n{i}"))).await;
    }
    let compact = async move {
        snapshot.trigger().snapshot().await.unwrap();
        let built = |m: &openraft::RaftMetrics<TypeConfig>| m.snapshot.is_some();
        let last = snapshot.wait(Some(PATIENCE)).metrics(built, "a snapshot").await.unwrap().snapshot.unwrap().index;
        snapshot.trigger().purge_log(last).await.unwrap();
        let purged = |m: &openraft::RaftMetrics<TypeConfig>| m.purged.is_some_and(|id| id.index >= last);
        snapshot.wait(Some(PATIENCE)).metrics(purged, "a purge").await.unwrap();
        last
    };
    let last = leader.on_own_threads(compact).await.unwrap();
    three.reconnect_all();
    three.wait_for_same_map(&disconnected, &leader).await;
    assert_eq!(*disconnected.map().borrow(), *leader.map().borrow());
    three.wait_for_call(&leader, RaftCallKind::FullSnapshot).await;
    assert_eq!((leader.metrics().term, leader.metrics().is_leader), (term, true), "the leader stays");
    let raft = disconnected.raft.clone();
    let installed = move |m: &openraft::RaftMetrics<TypeConfig>| m.snapshot.is_some_and(|id| id.index == last);
    let wait = async move { raft.wait(Some(PATIENCE)).metrics(installed, "the snapshot").await.unwrap() };
    disconnected.on_own_threads(wait).await.unwrap();
    let seconds = three.network.state.lock().unwrap().snapshot_timeout.as_secs() as usize;
    assert!(seconds * (300 << 10) > crate::grpc::SNAPSHOT_BYTES_MAX, "the largest snapshot arrives at 300 KiB/s");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn a_wiped_voter_is_another_voter_and_does_not_count() {
    let three = ThreeNodes::start().await;
    let first = three.leader_seen_by(&three.node("a"), &[]).await;
    let leader = three.node(&first);
    propose_change(&leader, create_cluster()).await;
    let (wiped, third) = match NAMES.into_iter().filter(|name| *name != first).collect::<Vec<_>>()[..] {
        [wiped, third] => (wiped, third),
        _ => panic!("two follow"),
    };
    let old = three.node(wiped).peer().id;
    three.stop(wiped).await;
    std::fs::remove_dir_all(three.dirs[wiped].path().join("raft")).unwrap();
    let new = three.open(wiped).await;
    assert_ne!(new.peer().id, old);
    // A request for the old voter is rejected. The two others continue.
    let request = codec_request(old);
    let rejected = new.handle(RaftCallKind::Vote, request).await;
    assert!(matches!(rejected, Err(HandleError::OtherVoter { meant, .. }) if meant == old), "{rejected:?}");
    propose_change(&leader, join("two-of-three")).await;
    assert!(!new.metrics().initialized && !has(&new, "two-of-three"));
    // If the third is disconnected, too, there is no majority, although two processes run.
    three.cut(third);
    let proposal = tokio::time::timeout(Duration::from_secs(5), leader.propose(join("one-of-three"))).await;
    assert!(!matches!(proposal, Ok(Ok(_))), "{proposal:?}");
    assert!(!has(&leader, "one-of-three"));
}

fn codec_request(target: VoterId) -> Bytes {
    crate::codec::encode_request(target.0, |_| {})
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn nonsense_from_a_peer_is_rejected() {
    let dir = TempDir::new().unwrap();
    let node = open_single(&dir).await;
    let calls = [
        RaftCallKind::AppendEntries,
        RaftCallKind::Heartbeat,
        RaftCallKind::Vote,
        RaftCallKind::PreVote,
        RaftCallKind::FullSnapshot,
        RaftCallKind::TransferLeader,
    ];
    for call in calls {
        for request in [Bytes::new(), Bytes::from_static(b"\x01nonsense"), codec_request(node.peer().id)] {
            let response = node.handle(call, request).await;
            let rejected = matches!(response, Err(HandleError::Malformed(_) | HandleError::OtherVoter { .. }));
            assert!(rejected, "{call:?}: {response:?}");
        }
    }
    node.shutdown().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 1)]
async fn entries_are_committed_over_a_link_that_is_slower_than_heartbeats() {
    let three = ThreeNodes::start().await;
    let leader = three.node(&three.leader_seen_by(&three.node("a"), &[]).await);
    propose_change(&leader, create_cluster()).await;
    let absent = NAMES.into_iter().find(|name| *name != leader.peer().name).unwrap();
    three.cut(absent);
    three.network.state.lock().unwrap().append_delay = Duration::from_millis(3 * HEARTBEAT_MS);
    tokio::time::timeout(PATIENCE, propose_change(&leader, join("late"))).await.unwrap();
    assert!(leader.lagging_voters().contains_key(&three.node(absent).id));
    for name in NAMES {
        three.stop(name).await;
    }
}
