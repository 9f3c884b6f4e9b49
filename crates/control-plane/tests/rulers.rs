//! Three rulers in one process over real sockets, with nodes that join them.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "all of it is a test")]

use std::sync::Arc;
use std::time::{Duration, Instant};

use cluster::{
    Address, ClusterMap, GroupId, Incarnation, JoiningNode, LeaseTimes, NodeBinary, NodeId, NodeState, Role, Roles,
    Zone,
};
use control_plane::{Config, ControlPlaneNode};
use harness::free_address;
use membership::{
    CallError, ClusterClock, JoinState, LeaderCaller, MapFollower, MapService, MapSource as _, NodeIdentity, Presence,
    RoleStatus,
};
use model::{DurationMs, TimestampMs};
use process::Process;
use proto::Dialer;
use proto::v1::control_plane_client::ControlPlaneClient;
use proto::v1::{HeartbeatRequest, Node, RecoverGroupRequest, RestoreMapRequest};
use server::{Limits, Server};
use tempfile::TempDir;
use tokio::sync::watch;
use tonic::service::Routes;

const PATIENCE: Duration = Duration::from_secs(90);

struct Rulers {
    dirs: TempDir,
    addresses: Vec<String>,
    running: Vec<Option<Ruler>>,
    processes: Vec<Process>,
}

/// A voter with what its node adds.
struct Ruler {
    voter: ControlPlaneNode,
    presence: Presence,
    stop: watch::Sender<bool>,
    listener: tokio::task::JoinHandle<()>,
}

impl Rulers {
    async fn start(count: usize) -> Rulers {
        let addresses: Vec<String> = (0..count).map(|_| free_address().unwrap()).collect();
        let processes = vec![Process::default(); count];
        let mut rulers = Rulers { dirs: TempDir::new().unwrap(), addresses, running: Vec::new(), processes };
        for i in 0..count {
            rulers.running.push(None);
            rulers.open(i).await;
        }
        rulers
    }

    async fn open(&mut self, i: usize) {
        let config = Config {
            cluster: "c".into(),
            node: NodeId::new(&format!("ruler-{i}")).unwrap(),
            storage: self.dirs.path().join(format!("{i}")),
            address: Address::new(&self.addresses[i]).unwrap(),
            control_plane: self.addresses.clone(),
            replication_factor: 3,
            bootstrap_ingesters: 3,
            partition_count: 64,
            lease_times: LeaseTimes::default(),
            downgrade_window: Duration::ZERO,
            move_lead: DurationMs::secs(2),
            tenants: Default::default(),
            evaluates_rules: false,
            has_all_roles: false,
            dialer: Default::default(),
        };
        std::fs::create_dir_all(&config.storage).unwrap();
        self.processes[i] = Process::default();
        let joining = JoiningNode {
            node: config.node.clone(),
            roles: Roles::one(Role::Ruler),
            zone: Zone::new(&format!("z{i}")).unwrap(),
            address: config.address.clone(),
            incarnation: Incarnation(100 + u64::try_from(i).unwrap()),
            binary: NodeBinary::this(),
        };
        let mut services = Routes::builder();
        let voter = ControlPlaneNode::start(config, &mut services, &self.processes[i]).await.unwrap();
        let (stop, stopped) = watch::channel(false);
        services.add_service(MapService::server("c", voter.map_source(), stopped.clone()));
        let server = Server::bind(&self.addresses[i], None, Limits::default()).await.unwrap();
        let listener = tokio::spawn(server.serve(services.routes().into_axum_router(), stopped));
        let caller = LeaderCaller::new(Dialer::default(), &self.addresses, voter.node().map());
        let status = voter.status().clone();
        let status =
            Arc::new(move || RoleStatus { redirected_nodes: status.redirected_nodes(), ..RoleStatus::default() });
        let identity = NodeIdentity { cluster: "c".into(), joining, fallback_zone: None };
        let presence = Presence::start_with_status(identity, caller, status, ClusterClock::new(process::clock::now));
        self.running[i] = Some(Ruler { voter, presence, stop, listener });
    }

    async fn stop(&mut self, i: usize) {
        let Ruler { voter, presence, stop, listener } = self.running[i].take().unwrap();
        drop(presence);
        voter.hand_over().await;
        stop.send_replace(true);
        listener.await.unwrap();
        voter.stop().await;
    }

    /// Stops all rulers. A process that ends while RocksDB's threads run is aborted.
    async fn stop_all(mut self) {
        for i in 0..self.running.len() {
            if self.running[i].is_some() {
                self.stop(i).await;
            }
        }
    }

    fn ruler(&self, i: usize) -> &ControlPlaneNode {
        &self.running[i].as_ref().unwrap().voter
    }

    async fn leader(&self) -> usize {
        let deadline = Instant::now() + PATIENCE;
        loop {
            for (i, ruler) in self.running.iter().enumerate().filter_map(|(i, r)| Some((i, r.as_ref()?))) {
                if ruler.voter.node().confirm_leadership(Duration::from_secs(2)).await.is_ok() {
                    return i;
                }
            }
            assert!(Instant::now() < deadline, "no ruler leads");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Waits until a ruler reports that it reaches a leader, or that it does not.
    async fn wait_for_leader_metric(&self, i: usize, expected: u8) {
        let line = format!("\nnarthex_ruler_raft_has_leader {expected}\n");
        let deadline = Instant::now() + PATIENCE;
        while !self.processes[i].metrics.encode().contains(&line) {
            assert!(Instant::now() < deadline, "ruler {i} does not report {line}");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn map(&self, i: usize, what: &str, holds: impl FnMut(&Arc<ClusterMap>) -> bool) -> Arc<ClusterMap> {
        let mut map = self.ruler(i).node().map();
        let held = tokio::time::timeout(PATIENCE, map.wait_for(holds)).await;
        held.unwrap_or_else(|_| panic!("{what}")).unwrap().clone()
    }
}

/// A node of another role, which is only a member of the cluster.
struct Member {
    presence: Presence,
    follower: MapFollower,
}

fn clock() -> TimestampMs {
    TimestampMs(0)
}

fn ingester(name: &str, zone: &str, address: &str, incarnation: u64) -> JoiningNode {
    JoiningNode {
        node: NodeId::new(name).unwrap(),
        roles: Roles::one(Role::Ingester),
        zone: Zone::new(zone).unwrap(),
        address: Address::new(address).unwrap(),
        incarnation: Incarnation(incarnation),
        binary: NodeBinary::this(),
    }
}

async fn member(rulers: &Rulers, cluster: &str, name: &str, zone: &str, address: &str, incarnation: u64) -> Member {
    let joining = ingester(name, zone, address, incarnation);
    start_member(rulers, NodeIdentity { cluster: cluster.into(), joining, fallback_zone: None }).await
}

async fn start_member(rulers: &Rulers, identity: NodeIdentity) -> Member {
    let node = identity.joining.node.clone();
    let follower = MapFollower::start(&identity.cluster, node, &rulers.addresses, Dialer::default(), None, clock).await;
    let caller = LeaderCaller::new(Dialer::default(), &rulers.addresses, follower.held().map());
    let presence = Presence::start(identity, caller);
    Member { presence, follower }
}

impl Member {
    async fn wait_for_standing(&self, expected: &JoinState) {
        let mut join_state = self.presence.join_state();
        let reached = tokio::time::timeout(PATIENCE, join_state.wait_for(|join_state| join_state == expected)).await;
        assert!(reached.is_ok(), "{:?}, not {expected:?}", self.presence.join_state().borrow().clone());
    }
}

fn state(map: &ClusterMap, name: &str) -> Option<NodeState> {
    map.node(&NodeId::new(name).unwrap()).map(|node| node.state)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn three_rulers_create_a_cluster_that_survives_its_leader() {
    let mut rulers = Rulers::start(3).await;
    let leader = rulers.leader().await;
    rulers.map(leader, "the cluster is created", |map| map.cluster().is_some()).await;
    let mut members = Vec::new();
    for (name, zone) in [("a", "z0"), ("b", "z1"), ("c", "z2")] {
        members.push(member(&rulers, "c", name, zone, &format!("{name}:1"), 1).await);
    }
    for m in &members {
        m.wait_for_standing(&JoinState::Joined).await;
    }
    let map =
        rulers.map(leader, "partitions are placed", |m| !m.groups().is_empty() && m.unplaced().count() == 0).await;
    assert_eq!((map.groups().len(), map.partition_count()), (1, 64));
    assert!(map.owners().all(|group| group == GroupId(0)));
    // The rulers are members, too, and followers have the map.
    for i in 0..3 {
        rulers.map(i, "all rulers join", |map| (0..3).all(|i| state(map, &format!("ruler-{i}")).is_some())).await;
    }
    let version = rulers.ruler(leader).node().map().borrow().version();
    let mut followed = members[0].follower.held().map();
    tokio::time::timeout(PATIENCE, followed.wait_for(|map| map.version() >= version)).await.unwrap().unwrap();

    // The nodes learn why they are rejected.
    let stranger = member(&rulers, "another", "x", "z0", "x:1", 1).await;
    stranger.wait_for_standing(&JoinState::Rejected("this is cluster \"c\", not \"another\"".into())).await;
    let reused = member(&rulers, "c", "a", "z0", "elsewhere:1", 2).await;
    let in_use = "node id a is in use by the node at a:1 with directory 0000000000000001";
    reused.wait_for_standing(&JoinState::Rejected(in_use.into())).await;
    drop((stranger, reused));
    let moved = member(&rulers, "c", "b", "z9", "b:1", 1).await;
    let other_zone = "node b with directory 0000000000000001 is in zone z1, not z9; start it with --cluster.zone=z1";
    moved.wait_for_standing(&JoinState::Rejected(other_zone.into())).await;
    drop(moved);

    // A member whose zone label has changed joins with its recorded zone.
    let joining = ingester("b", "z9", "b:1", 1);
    let relabelled = NodeIdentity { cluster: "c".into(), joining, fallback_zone: Zone::new("z1") };
    start_member(&rulers, relabelled).await.wait_for_standing(&JoinState::Joined).await;

    // The leader stops. The others elect a new one, and the map and the states of the members do not change.
    rulers.stop(leader).await;
    let second = rulers.leader().await;
    assert_ne!(second, leader);
    let late = member(&rulers, "c", "d", "z1", "d:1", 1).await;
    late.wait_for_standing(&JoinState::Joined).await;
    let map = rulers.map(second, "the stopped ruler is down", |map| {
        state(map, &format!("ruler-{leader}")) == Some(NodeState::Down)
    });
    let map = map.await;
    for name in ["a", "b", "c", "d"] {
        assert_eq!(state(&map, name), Some(NodeState::Up), "{name}");
    }
    assert_eq!(map.groups().len(), 1, "d is a spare");

    // The stopped ruler comes back as the same voter.
    rulers.open(leader).await;
    rulers.map(second, "it is up again", |map| state(map, &format!("ruler-{leader}")) == Some(NodeState::Up)).await;
    // A node without heartbeats is down. A node that leaves has left.
    late.presence.leave(Duration::from_secs(20)).await.unwrap();
    rulers.map(second, "d has left", |map| state(map, "d") == Some(NodeState::Left)).await;
    drop(members.pop());
    rulers.map(second, "c is down", |map| state(map, "c") == Some(NodeState::Down)).await;
    // A leader that loses its majority renews no leases, and does not count as a leader.
    rulers.wait_for_leader_metric(second, 1).await;
    for i in (0..3).filter(|i| *i != second) {
        rulers.stop(i).await;
    }
    members[0].wait_for_standing(&JoinState::Unreachable).await;
    rulers.wait_for_leader_metric(second, 0).await;
    rulers.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_ruler_is_admitted_as_a_new_voter() {
    let mut rulers = Rulers::start(3).await;
    let leader = rulers.leader().await;
    rulers.map(leader, "the cluster is created", |map| map.cluster().is_some()).await;
    let wiped = (leader + 1) % 3;
    rulers.map(wiped, "it has the map", |map| map.cluster().is_some()).await;
    let old = rulers.ruler(wiped).node().peer().id;
    rulers.stop(wiped).await;
    let directory = rulers.dirs.path().join(format!("{wiped}"));
    let old_directory = rulers.dirs.path().join("old");
    std::fs::rename(&directory, &old_directory).unwrap();
    rulers.open(wiped).await;
    let new = rulers.ruler(wiped).node().peer().id;
    assert_ne!(old, new);
    rulers.map(wiped, "it has the map again", |map| map.cluster().is_some()).await;
    let deadline = Instant::now() + PATIENCE;
    loop {
        let voters: Vec<_> = rulers.ruler(wiped).node().metrics().voters.iter().map(|voter| voter.id).collect();
        if voters.len() == 3 && voters.contains(&new) && !voters.contains(&old) {
            break;
        }
        assert!(Instant::now() < deadline, "{voters:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let advises_add_voter = |rulers: &Rulers| {
        let problems = rulers.processes[wiped].health.own(process::clock::now());
        let command = format!("`narthex admin add-voter {}`", rulers.addresses[wiped]);
        problems.iter().any(|listed| listed.problem.advice.contains(&command))
    };
    assert!(!advises_add_voter(&rulers));
    // The old directory comes back, and has no vote.
    rulers.stop(wiped).await;
    std::fs::remove_dir_all(&directory).unwrap();
    std::fs::rename(&old_directory, &directory).unwrap();
    rulers.open(wiped).await;
    let peer = rulers.ruler(wiped).node().peer();
    let deadline = Instant::now() + PATIENCE;
    while !advises_add_voter(&rulers) {
        assert!(Instant::now() < deadline, "the lost vote is not reported");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    while advises_add_voter(&rulers) {
        let admitted = rulers.ruler(rulers.leader().await).node().admit_voter(&peer, Duration::ZERO).await;
        assert!(Instant::now() < deadline, "the problem does not end: {admitted:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    rulers.wait_for_leader_metric(wiped, 1).await;
    rulers.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_that_hears_no_node_hands_over_to_the_ruler_that_does() {
    let rulers = Rulers::start(3).await;
    let joined = member(&rulers, "c", "a", "z0", "a:1", 1).await;
    joined.wait_for_standing(&JoinState::Joined).await;
    drop(joined);
    // From now on the node reaches only one follower.
    let follower = (rulers.leader().await + 1) % 3;
    let mut client = ControlPlaneClient::new(Dialer::default().dial(&rulers.addresses[follower], PATIENCE).unwrap());
    let binary = Some(membership::wire::binary_message(&NodeBinary::this()));
    let node = Some(Node { name: "a".into(), incarnation: 1, address: "a:1".into(), program: binary });
    let heartbeat = HeartbeatRequest { cluster: "c".into(), node, ..HeartbeatRequest::default() };
    let deadline = Instant::now() + PATIENCE;
    while client.heartbeat(heartbeat.clone()).await.is_err() {
        assert!(Instant::now() < deadline, "the follower does not lead");
        tokio::time::sleep(Duration::from_millis(200)).await;
    }
    assert_eq!(rulers.leader().await, follower);
    rulers.stop_all().await;
}

/// Lets a member serve its map, as every node does, until the result is dropped.
async fn serve_map(member: &Member, address: &str) -> watch::Sender<bool> {
    let (running, stop) = watch::channel(false);
    let mut routes = Routes::builder();
    routes.add_service(MapService::server("c", member.follower.held(), stop.clone()));
    let server = Server::bind(address, None, Limits::default()).await.unwrap();
    drop(tokio::spawn(server.serve(routes.routes().into_axum_router(), stop)));
    running
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ruler_without_its_disk_restores_the_map_of_the_ingesters() {
    let mut rulers = Rulers::start(1).await;
    let mut members = Vec::new();
    let mut services = Vec::new();
    for (name, zone) in [("a", "z0"), ("b", "z1"), ("c", "z2")] {
        let address = free_address().unwrap();
        members.push(member(&rulers, "c", name, zone, &address, 1).await);
        services.push(serve_map(members.last().unwrap(), &address).await);
    }
    let is_placed = |map: &Arc<ClusterMap>| !map.groups().is_empty() && map.unplaced().count() == 0;
    let before = rulers.map(0, "partitions are placed", is_placed).await;
    for member in &members {
        let mut map = member.follower.held().map();
        let current = map.wait_for(|map| map.version() >= before.version());
        tokio::time::timeout(PATIENCE, current).await.unwrap().unwrap();
    }
    rulers.stop(0).await;
    std::fs::remove_dir_all(rulers.dirs.path().join("0")).unwrap();
    rulers.open(0).await;
    let restored = rulers.map(0, "the map is restored", |map| !map.groups().is_empty()).await;
    assert_eq!(restored.cluster(), before.cluster());
    assert!(restored.version() > before.version());
    let names = |map: &ClusterMap| {
        let members = map.groups()[0].newest().members.iter().map(|member| member.replica.clone());
        members.collect::<Vec<_>>()
    };
    assert_eq!(names(&restored), names(&before));
    for member in &members {
        member.wait_for_standing(&JoinState::Joined).await;
        let mut map = member.follower.held().map();
        let current = map.wait_for(|map| map.version() >= restored.version());
        tokio::time::timeout(PATIENCE, current).await.unwrap().unwrap();
    }
    rulers.stop_all().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_ruler_without_its_disk_waits_for_a_majority_until_an_operator_ends_the_wait() {
    let mut rulers = Rulers::start(1).await;
    let address = free_address().unwrap();
    let left = member(&rulers, "c", "a", "z0", &address, 1).await;
    let _service = serve_map(&left, &address).await;
    let lost = [member(&rulers, "c", "b", "z1", "b:1", 1).await, member(&rulers, "c", "c", "z2", "c:1", 1).await];
    let mut held = left.follower.held().map();
    let is_placed = held.wait_for(|map| !map.groups().is_empty() && map.unplaced().count() == 0);
    let before = tokio::time::timeout(PATIENCE, is_placed).await.unwrap().unwrap().clone();
    drop(lost);
    rulers.stop(0).await;
    std::fs::remove_dir_all(rulers.dirs.path().join("0")).unwrap();
    rulers.open(0).await;
    let deadline = Instant::now() + PATIENCE;
    let problems = || rulers.processes[0].health.own(process::clock::now());
    while !problems().iter().any(|listed| listed.problem.description.ends_with("they wait for b, c.")) {
        assert!(Instant::now() < deadline, "{:?}", problems());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let caller = LeaderCaller::new(Dialer::default(), &rulers.addresses, left.follower.held().map());
    let restore = async |force| loop {
        let request = || RestoreMapRequest { cluster: "c".into(), force };
        match caller.call(|mut client| async move { client.restore_map(request()).await }).await {
            Err(CallError::Unavailable(last)) => assert!(Instant::now() < deadline, "{last:?}"),
            reply => break reply.map(|reply| reply.source).map_err(|rejected| rejected.to_string()),
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    };
    assert!(restore(false).await.unwrap_err().contains("the rulers wait for b, c, which may have a newer"));
    assert_eq!(restore(true).await.as_deref(), Ok("a"));
    // The restored map still shows the lost members as up.
    let request = || RecoverGroupRequest { cluster: "c".into(), survivor: "a".into(), force: true };
    let early = caller.call(|mut client| async move { client.recover_group(request()).await }).await;
    assert!(!format!("{early:?}").contains("has a majority"), "{early:?}");
    assert!(restore(true).await.unwrap_err().ends_with("there is none to restore"));
    let restored = rulers.map(0, "the map is restored", |map| map.cluster() == before.cluster()).await;
    assert!(restored.version().0 > before.version().0 + 1_000_000, "a node with a later map takes it too");
    assert!(problems().iter().all(|listed| listed.problem.name != "NarthexMapNotRestored"));
    rulers.stop_all().await;
}
