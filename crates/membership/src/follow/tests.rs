//! Maps that nodes pass on over real sockets and read from disk.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use cluster::{ClusterCommand, ClusterCommandOutcome, MapVersion};
use server::{Limits, Server};
use tokio::sync::watch;
use tonic::service::Routes;

use super::*;
use crate::MapService;
use crate::held::tests::{map, map_at, map_with_group};

const PATIENCE: Duration = Duration::from_secs(60);

/// A node that serves a map.
struct Peer {
    address: String,
    held: Arc<HeldMap>,
    stop: watch::Sender<bool>,
}

impl Peer {
    async fn start(cluster: &str, held: Arc<HeldMap>) -> Peer {
        Peer::serving(cluster, held.clone(), held).await
    }

    async fn serving(cluster: &str, held: Arc<HeldMap>, source: Arc<dyn MapSource>) -> Peer {
        let (stop, stopped) = watch::channel(false);
        let server = Server::bind("127.0.0.1:0", None, Limits::default()).await.unwrap();
        let address = server.address().unwrap().to_string();
        let service = MapService::server(cluster, source, stopped.clone());
        tokio::spawn(server.serve(Routes::new(service).into_axum_router(), stopped));
        Peer { address, held, stop }
    }
}

fn clock() -> TimestampMs {
    TimestampMs(1_000_000)
}

async fn follow(peers: &[&str], file: Option<MapFile>) -> MapFollower {
    let peers: Vec<String> = peers.iter().map(|p| (*p).to_owned()).collect();
    MapFollower::start("c", NodeId::new("me").unwrap(), &peers, Dialer::default(), file, clock).await
}

async fn wait_for_version(follower: &MapFollower, version: u64) {
    let mut map = follower.held().map();
    let reached = map.wait_for(|map| map.version() == MapVersion(version));
    tokio::time::timeout(PATIENCE, reached).await.expect("the map comes in time").unwrap();
}

/// Waits for a condition that has no notification.
async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn each_newer_map_arrives_and_is_saved() {
    let peer = Peer::start("c", Arc::default()).await;
    let dir = tempfile::tempdir().unwrap();
    let follower = follow(&[&peer.address], Some(MapFile::in_directory(dir.path()))).await;
    for version in [1, 2, 7] {
        peer.held.adopt(map(version), Duration::from_secs(100)).unwrap();
        wait_for_version(&follower, version).await;
    }
    assert!(follower.held().age().unwrap() >= Duration::from_secs(100));
    assert_eq!(*follower.held().map().borrow(), *peer.held.map().borrow());
    // A newer confirmation of the same map arrives, too.
    peer.held.confirm(MapVersion(7), Duration::ZERO);
    until("a newer confirmation", || follower.held().age().unwrap() < Duration::from_secs(50)).await;
    until("the copy on disk", || {
        MapFile::in_directory(dir.path()).load().unwrap().is_some_and(|(kept, _)| kept.version() == MapVersion(7))
    })
    .await;
    drop(follower);
    // If no peer responds, the follower has the copy, with its age.
    peer.stop.send_replace(true);
    let without_peers = follow(&["127.0.0.1:1"], Some(MapFile::in_directory(dir.path()))).await;
    assert_eq!(without_peers.held().map().borrow().version(), MapVersion(7));
    assert!(without_peers.held().age().unwrap() >= Duration::from_secs(100));
}

#[tokio::test]
async fn a_new_node_gets_the_map_from_a_follower_that_is_not_configured() {
    // A peer whose address is in the map that another peer serves.
    let ruler = Peer::start("c", Arc::default()).await;
    let other = Peer::start("c", Arc::default()).await;
    ruler.held.adopt(map_at(4, &other.address), Duration::ZERO).unwrap();
    let follower = follow(&[&ruler.address], None).await;
    wait_for_version(&follower, 4).await;
    // The ruler stops. The other peer, which is in the map, has a newer one.
    other.held.adopt(map_at(6, &other.address), Duration::ZERO).unwrap();
    ruler.stop.send_replace(true);
    wait_for_version(&follower, 6).await;
    // A new follower that can only reach another follower gets the map, too.
    let serving = Peer::start("c", follower.held()).await;
    wait_for_version(&follow(&["127.0.0.1:1", &serving.address], None).await, 6).await;
}

#[tokio::test]
async fn a_new_node_knows_the_imports_as_soon_as_it_has_a_map() {
    let tenant = model::TenantId::anonymous();
    let peer = Peer::start("c", Arc::default()).await;
    peer.held.adopt(map(3), Duration::ZERO).unwrap();
    peer.held.import_ends().record(tenant.as_str(), TimestampMs(7));
    let follower = follow(&[&peer.address], None).await;
    wait_for_version(&follower, 3).await;
    assert_eq!(follower.held().import_ends().of(&tenant), Some(TimestampMs(7)));
}

#[tokio::test]
async fn a_follower_leaves_a_peer_with_an_old_map() {
    let old = Peer::start("c", Arc::default()).await;
    let new = Peer::start("c", Arc::default()).await;
    old.held.adopt(map(3), Duration::from_secs(1000)).unwrap();
    new.held.adopt(map(5), Duration::ZERO).unwrap();
    let follower = follow(&[&old.address, &new.address], None).await;
    wait_for_version(&follower, 5).await;
}

/// A ruler that stops after the first message to its first follower, and then returns with a newer map.
struct Returning {
    maps: [ClusterMap; 2],
    streams: AtomicUsize,
}

impl MapSource for Returning {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        watch::channel(Arc::new(self.maps[self.streams.fetch_add(1, Ordering::SeqCst).min(1)].clone())).1
    }

    fn age(&self) -> Option<Duration> {
        Some(Duration::from_secs(1000))
    }
}

#[tokio::test]
async fn a_follower_returns_to_the_rulers_before_it_has_asked_all_peers_with_old_maps() {
    let old = Peer::start("c", Arc::default()).await;
    old.held.adopt(map(3), Duration::from_secs(1000)).unwrap();
    let last = Peer::start("c", Arc::default()).await;
    last.held.adopt(map(9), Duration::ZERO).unwrap();
    let mut state = cluster::ReplicatedState::default();
    let cluster = cluster::ClusterId(1);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 4, replication_factor: 3, bootstrap_ingesters: 3 },
    );
    let join = ClusterCommand::Join {
        node: NodeId::new("old").unwrap(),
        roles: cluster::Roles::one(Role::Ingester),
        zone: cluster::Zone::new("z").unwrap(),
        address: cluster::Address::new(&old.address).unwrap(),
        incarnation: cluster::Incarnation(1),
    };
    state.apply(4, &join);
    let source = Returning { maps: [state.map().clone(), map(5)], streams: AtomicUsize::new(0) };
    let ruler = Peer::serving("c", Arc::default(), Arc::new(source)).await;
    let follower = follow(&[&ruler.address, &old.address, &last.address], None).await;
    let mut maps = follower.held().map();
    let newer = tokio::time::timeout(PATIENCE, maps.wait_for(|map| map.version() > MapVersion(4))).await;
    assert_eq!(newer.unwrap().unwrap().version(), MapVersion(5));
}

/// A ruler that has read its map from disk, and reaches no leader.
struct Unconfirmed(Arc<HeldMap>);

impl MapSource for Unconfirmed {
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.0.map()
    }

    fn age(&self) -> Option<Duration> {
        None
    }
}

#[tokio::test]
async fn a_follower_leaves_a_ruler_whose_map_was_never_confirmed() {
    let held = Arc::<HeldMap>::default();
    let old = Peer::serving("c", held.clone(), Arc::new(Unconfirmed(held))).await;
    let new = Peer::start("c", Arc::default()).await;
    old.held.adopt(map(3), Duration::ZERO).unwrap();
    new.held.adopt(map(5), Duration::ZERO).unwrap();
    let follower = follow(&[&old.address, &new.address], None).await;
    wait_for_version(&follower, 5).await;
}

#[tokio::test]
async fn maps_of_another_cluster_are_neither_served_nor_accepted() {
    let peer = Peer::start("other", Arc::default()).await;
    peer.held.adopt(map(3), Duration::ZERO).unwrap();
    let follow_task = FollowTask {
        cluster: "c".into(),
        own: NodeId::new("me").unwrap(),
        control_plane: Vec::new(),
        dialer: Dialer::default(),
        held: Arc::default(),
        file: None,
        clock,
    };
    let error = follow_task.watch(&peer.address).await;
    assert_eq!(error.to_string(), "this is cluster \"other\", not \"c\"");
    // A map of another cluster with the same name.
    follow_task.held.adopt(map_with_group(), Duration::ZERO).unwrap();
    let mut state = cluster::ReplicatedState::default();
    let create = ClusterCommand::CreateCluster {
        cluster: cluster::ClusterId(9),
        partition_count: 4,
        replication_factor: 1,
        bootstrap_ingesters: 1,
    };
    assert!(matches!(state.apply(8, &create), ClusterCommandOutcome::Changed(_)));
    let frame = Some(proto::seal(state.map().encode().into()));
    let rejected = follow_task.apply_update(MapUpdate { map: frame, version: 8, ..MapUpdate::default() }).await;
    assert!(matches!(rejected, Err(WatchError::Adopt(_))), "{rejected:?}");
    assert_eq!(**follow_task.held.map().borrow(), map_with_group());
}

#[tokio::test]
async fn corrupt_maps_change_nothing() {
    let follow_task = FollowTask {
        cluster: "c".into(),
        own: NodeId::new("me").unwrap(),
        control_plane: Vec::new(),
        dialer: Dialer::default(),
        held: Arc::default(),
        file: None,
        clock,
    };
    follow_task.held.adopt(map(2), Duration::ZERO).unwrap();
    let good = proto::seal(map(5).encode().into());
    let mut of_version = map(5).encode();
    of_version[0] = 9;
    let corrupt = [
        proto::v1::Frame { version: 7, ..good.clone() },
        proto::v1::Frame { crc32c: 0, ..good.clone() },
        proto::v1::Frame { payload: good.payload.slice(..good.payload.len() - 1), ..good.clone() },
        proto::seal(of_version.into()),
        proto::seal(good.payload.slice(..good.payload.len() - 1)),
        proto::seal(vec![1; MAP_BYTES_MAX + 1].into()),
    ];
    for frame in corrupt {
        let update = MapUpdate { map: Some(frame), version: 5, ..MapUpdate::default() };
        assert!(follow_task.apply_update(update).await.is_err());
        assert_eq!(follow_task.held.map().borrow().version(), MapVersion(2));
    }
    follow_task.apply_update(MapUpdate { map: Some(good), version: 5, ..MapUpdate::default() }).await.unwrap();
    assert_eq!(follow_task.held.map().borrow().version(), MapVersion(5));
}
