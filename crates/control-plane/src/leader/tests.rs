//! Three rulers in one process. Tests can disconnect one of them.

use std::collections::BTreeMap;

use bytes::Bytes;
use cluster::{Address, Feature, Features, Incarnation, NodeId, NodeState, Role, Roles, Zone};
use futures::future::BoxFuture;
use raft::{Options, RaftCallKind, RaftTransport, TransportError};
use tempfile::TempDir;

use super::*;

/// Longer than any election takes on a busy machine.
const PATIENCE: Duration = Duration::from_secs(90);
const DOWNGRADE_WINDOW: Duration = Duration::from_secs(3600);
const NAMES: [&str; 3] = ["a", "b", "c"];

#[derive(Default)]
struct FakeNetwork {
    nodes: BTreeMap<String, Arc<RaftNode>>,
    /// The address that is disconnected in both directions.
    cut: Option<String>,
    calls: usize,
}

struct FakeTransport {
    own: String,
    network: Arc<Mutex<FakeNetwork>>,
}

impl RaftTransport for FakeTransport {
    fn send(
        &self,
        peer: &RaftPeer,
        call: RaftCallKind,
        request: Bytes,
        _: Duration,
    ) -> BoxFuture<'static, Result<Bytes, TransportError>> {
        let mut network = self.network.lock();
        network.calls += 1;
        let cut = network.cut.as_ref().is_some_and(|cut| *cut == self.own || *cut == peer.address);
        let node = network.nodes.get(&peer.address).filter(|_| !cut).cloned();
        let peer = peer.clone();
        Box::pin(async move {
            let source = "cut".into();
            let unreachable = TransportError::Unreachable { peer: peer.name, address: peer.address, source };
            let node = node.ok_or(unreachable)?;
            node.handle(call, request).await.map_err(|e| TransportError::Rejected(e.into()))
        })
    }
}

async fn wait_for_leader(rulers: &[Arc<Leader>]) -> Arc<Leader> {
    let leads = async {
        loop {
            for ruler in rulers {
                if ruler.confirm().await.is_ok() {
                    return Arc::clone(ruler);
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, leads).await.unwrap()
}

fn joining(address: &str, incarnation: u64) -> JoiningNode {
    JoiningNode {
        node: NodeId::new("x").unwrap(),
        roles: Roles::one(Role::Ingester),
        zone: Zone::new("z").unwrap(),
        address: Address::new(address).unwrap(),
        incarnation: Incarnation(incarnation),
        binary: NodeBinary::this(),
    }
}

#[test]
fn a_node_is_not_down_if_the_leader_had_no_majority() {
    let mut state = cluster::ReplicatedState::default();
    let create_cluster = ClusterCommand::CreateCluster {
        cluster: ClusterId(1),
        partition_count: 16,
        replication_factor: 3,
        bootstrap_ingesters: 3,
    };
    for command in [create_cluster, joining("x:1", 1).command()] {
        state.apply(state.applied() + 1, &command);
    }
    // The seconds at which a majority confirmed the leader, and the number of nodes that are down at the last one. No
    // node sends heartbeats.
    for (confirmed, down) in [(vec![0, 4, 8, 12], 1), (vec![0, 4, 24], 0), (vec![0, 20, 24, 28, 32], 1)] {
        let mut held = None;
        let mut now = Duration::ZERO;
        for second in &confirmed {
            now = Duration::from_secs(*second);
            LeaderState::confirm(&mut held, 1, state.map(), LeaseTimes::default(), now);
        }
        assert_eq!(held.unwrap().leases.due(state.map(), now).len(), down, "{confirmed:?}");
    }
}

const SETTINGS: ClusterSettings =
    ClusterSettings { partition_count: 16, replication_factor: 3, bootstrap_ingesters: 3 };

/// A ruler whose leases never expire in a test.
fn start_ruler(node: Arc<RaftNode>) -> Leader {
    let times = LeaseTimes { lease: PATIENCE * 10, ..LeaseTimes::default() };
    Leader::new(node, times, DOWNGRADE_WINDOW, SETTINGS, DurationMs::mins(2), Default::default())
}

/// Three rulers that form a group.
async fn three_rulers(dirs: &TempDir, network: &Arc<Mutex<FakeNetwork>>) -> Vec<Arc<Leader>> {
    let mut rulers = Vec::new();
    for name in NAMES {
        let own = format!("{name}:1");
        let dir = dirs.path().join(name);
        let address = Address::new(&own).unwrap();
        let options = Options { dir, name: NodeId::new(name).unwrap(), address };
        let node = Arc::new(
            RaftNode::open(options, Arc::new(FakeTransport { own: own.clone(), network: network.clone() }))
                .await
                .unwrap(),
        );
        network.lock().nodes.insert(own, node.clone());
        rulers.push(Arc::new(start_ruler(node)));
    }
    let voters: Vec<RaftPeer> = rulers.iter().map(|ruler| ruler.node.peer()).collect();
    rulers[0].node.initialize(&voters).await.unwrap();
    rulers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn checks_of_an_idle_cluster_send_no_calls_besides_the_heartbeats_of_raft() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::new(Mutex::new(FakeNetwork::default()));
    let leader = wait_for_leader(&three_rulers(&dirs, &network).await).await;
    leader.check_cluster().await.unwrap();
    let calls = network.lock().calls;
    for _ in 0..200 {
        leader.check_cluster().await.unwrap();
    }
    let calls = network.lock().calls - calls;
    assert!(calls < 100, "{calls} calls");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_pause_between_handovers_begins_only_with_a_transfer() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::new(Mutex::new(FakeNetwork::default()));
    let rulers = three_rulers(&dirs, &network).await;
    let handover = Handover::new("a test", PATIENCE * 10);
    assert!(!handover.attempt(&wait_for_leader(&rulers).await.node, |_| false).await);
    let transfers = async {
        while !handover.attempt(&wait_for_leader(&rulers).await.node, |_| true).await {
            tokio::time::sleep(TICK).await;
        }
    };
    assert!(tokio::time::timeout(PATIENCE, transfers).await.is_ok(), "no transfer after one without a successor");
    assert!(!handover.attempt(&wait_for_leader(&rulers).await.node, |_| true).await);
    for ruler in &rulers {
        ruler.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_deposed_leader_decides_nothing_with_its_old_state() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::new(Mutex::new(FakeNetwork::default()));
    let rulers = three_rulers(&dirs, &network).await;
    let first = wait_for_leader(&rulers).await;
    let ClusterSettings { partition_count, replication_factor, bootstrap_ingesters, .. } = SETTINGS;
    let cluster = ClusterId(1);
    first
        .propose(ClusterCommand::CreateCluster { cluster, partition_count, replication_factor, bootstrap_ingesters })
        .await
        .unwrap();
    first.join(&joining("x:1", 1)).await.unwrap();
    let elsewhere = joining("elsewhere:1", 2);
    assert!(matches!(first.join(&elsewhere).await, Err(DecisionError::Join(JoinRejection::InUse { .. }))));

    // The others elect a new leader, which frees the name. The first ruler still believes that it leads.
    network.lock().cut = Some(first.node.peer().address);
    let rest: Vec<_> = rulers.iter().filter(|ruler| !Arc::ptr_eq(ruler, &first)).cloned().collect();
    let second = wait_for_leader(&rest).await;
    let node = elsewhere.node.clone();
    let incarnation = Incarnation(1);
    let state = NodeState::Left;
    second.propose(ClusterCommand::SetNodeState { node, incarnation, state }).await.unwrap();
    assert!(first.node.metrics().is_leader);
    let rejected = first.join(&elsewhere).await;
    assert!(matches!(rejected, Err(DecisionError::NotLeader(_) | DecisionError::Retry(_))), "{rejected:?}");
    second.join(&elsewhere).await.unwrap();

    for ruler in &rulers {
        ruler.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_returns_has_a_lease_before_its_join_is_committed() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::default();
    let rulers = three_rulers(&dirs, &network).await;
    let leader = wait_for_leader(&rulers).await;
    check_cluster(&leader).await;
    let node = joining("x:1", 1);
    leader.join(&node).await.unwrap();
    let mut map = leader.node.map();
    leader
        .propose(ClusterCommand::SetNodeState {
            node: node.node.clone(),
            incarnation: node.incarnation,
            state: NodeState::Down,
        })
        .await
        .unwrap();
    // A lease that began at zero expires before one that begins from now on.
    leader.state.lock().as_mut().unwrap().leases.on_join(&node, Duration::ZERO);
    let expired_at = leader.times().lease;
    tokio::select! {
        biased;
        // Before `join` sees its commit.
        up = map.wait_for(|map| map.is_node_up(&node.node)) => drop(up),
        joined = leader.join(&node) => joined.unwrap(),
    }
    let map = leader.map();
    assert_eq!(leader.state.lock().as_mut().unwrap().leases.due(&map, expired_at), []);
}

/// Retries, because a majority may respond slowly on a busy host.
async fn check_cluster(leader: &Leader) {
    let checked = async {
        while leader.check_cluster().await.is_err() {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(PATIENCE, checked).await.unwrap();
}

/// The nodes for which the leader waits, after a check.
async fn missing(leader: &Leader) -> Vec<String> {
    check_cluster(leader).await;
    let missing: BTreeSet<_> = leader.pending().iter().flat_map(|pending| &pending.missing).cloned().collect();
    missing.iter().map(ToString::to_string).collect()
}

async fn join(leader: &Leader, name: &str, binary: NodeBinary) -> Result<(), DecisionError> {
    let node = NodeId::new(name).unwrap();
    leader.join(&JoiningNode { node, binary, ..joining(&format!("{name}:1"), 1) }).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_feature_waits_for_the_last_old_node_and_stays_enabled_under_each_leader() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::new(Mutex::new(FakeNetwork::default()));
    let rulers = three_rulers(&dirs, &network).await;
    let first = wait_for_leader(&rulers).await;
    check_cluster(&first).await;
    assert_eq!(first.map().features(), Features::REQUIRED, "these wait for no heartbeat");
    let feature = Feature::HaPairs;
    let wanted = Features::default().with(feature);
    let older = NodeBinary { reads: Features::ALL.except(wanted), ..NodeBinary::this() };
    for name in ["a", "b", "x"] {
        join(&first, name, NodeBinary::this()).await.unwrap();
    }
    for name in ["c", "y"] {
        join(&first, name, older.clone()).await.unwrap();
    }
    first.on_demand(&NodeId::new("x").unwrap(), wanted);
    assert_eq!(missing(&first).await, ["c", "y"]);
    join(&first, "c", NodeBinary::this()).await.unwrap();
    assert_eq!(missing(&first).await, ["y"]);

    // No feature is enabled while a voter is admitted.
    join(&first, "y", NodeBinary::this()).await.unwrap();
    let admitting = first.admit_voters().unwrap();
    check_cluster(&first).await;
    assert!(!first.map().features().contains(feature));
    drop(admitting);
    while !first.map().features().contains(feature) {
        check_cluster(&first).await;
    }
    assert!(first.admit_voters().is_ok());

    // The next leader has received no heartbeats, but the map has the enabled features.
    network.lock().cut = Some(first.node.peer().address);
    let rest: Vec<_> = rulers.iter().filter(|ruler| !Arc::ptr_eq(ruler, &first)).cloned().collect();
    let second = wait_for_leader(&rest).await;
    assert_eq!(missing(&second).await, [""; 0]);
    let rejected = join(&second, "z", older).await.unwrap_err().to_string();
    assert!(rejected.starts_with("this cluster uses ha-pairs, which the binary of z does not read"), "{rejected}");
    let unsupported = NodeBinary { reads: Features::from_bits((1 << 20) - 1), ..NodeBinary::this() };
    let rejected = join(&second, "z", unsupported).await.unwrap_err().to_string();
    assert!(rejected.starts_with("z runs a version before 0.9"), "{rejected}");
    for ruler in &rulers {
        ruler.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_new_cluster_has_no_downgrade_window_under_its_second_leader() {
    let dirs = TempDir::new().unwrap();
    let network = Arc::new(Mutex::new(FakeNetwork::default()));
    let rulers = three_rulers(&dirs, &network).await;
    let first = wait_for_leader(&rulers).await;
    check_cluster(&first).await;
    network.lock().cut = Some(first.node.peer().address);
    let rest: Vec<_> = rulers.iter().filter(|ruler| !Arc::ptr_eq(ruler, &first)).cloned().collect();
    let second = wait_for_leader(&rest).await;

    // A process that finds a log may be an upgraded one.
    let restarted = start_ruler(second.node.clone());
    for (leader, window) in [(&restarted, DOWNGRADE_WINDOW), (&*second, Duration::ZERO)] {
        check_cluster(leader).await;
        assert_eq!(leader.downgrade_window(), window);
    }
    for ruler in &rulers {
        ruler.node.shutdown().await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn more_rules_is_enabled_only_when_stored_rules_need_room() {
    let dirs = TempDir::new().unwrap();
    let rulers = three_rulers(&dirs, &Arc::default()).await;
    let leader = wait_for_leader(&rulers).await;
    check_cluster(&leader).await;
    for name in NAMES {
        join(&leader, name, NodeBinary::this()).await.unwrap();
    }
    while leader.map().features() != Features::AUTOMATIC {
        check_cluster(&leader).await;
    }
    for count in 1..=70 {
        let group = cluster::NewRuleGroup {
            tenant: model::TenantId::anonymous(),
            namespace: "n".into(),
            name: count.to_string(),
            definition: "d".repeat(60_000),
            groups_max: None,
        };
        leader.node.propose(ClusterCommand::SetRuleGroup(group)).await.unwrap();
        join(&leader, "a", NodeBinary::this()).await.unwrap();
        leader.on_demand(&NodeId::new("a").unwrap(), Features::default());
        check_cluster(&leader).await;
        assert_eq!(leader.map().features().contains(Feature::MoreRules), count == 70);
    }
    for ruler in &rulers {
        ruler.node.shutdown().await;
    }
}
