//! The newest map that a node has, and when the control plane confirmed it.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use cluster::{ClusterId, ClusterMap, ImportEnds, MapVersion};
use parking_lot::Mutex;
use tokio::sync::watch;

/// Where a map comes from: a voter of the control plane, or the map that a node has.
pub trait MapSource: Send + Sync + 'static {
    /// The newest map, with a notification of each newer one. Empty until there is one.
    fn map(&self) -> watch::Receiver<Arc<ClusterMap>>;

    /// How long ago the control plane is known to have had this map. `None` without a map.
    fn age(&self) -> Option<Duration>;

    /// The map version that is on disk. After a restart, the node has at least this version.
    fn saved(&self) -> MapVersion {
        MapVersion::default()
    }

    /// The end time of each tenant's imported blocks, as this node knows it. Each map update carries it to followers.
    fn import_ends(&self) -> ImportEnds {
        ImportEnds::default()
    }
}

/// Why a map was rejected.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum AdoptError {
    #[error("the map belongs to cluster {found}, but this node is in cluster {own}")]
    OtherCluster {
        /// The cluster of the new map.
        found: ClusterId,
        /// The cluster of the current map.
        own: ClusterId,
    },
}

/// The newest map that a node has.
#[derive(Debug)]
pub struct HeldMap {
    map: watch::Sender<Arc<ClusterMap>>,
    /// The lock guards two numbers. No other lock is taken while it is held.
    confirmation: Mutex<Option<Confirmation>>,
    /// The version of the copy on disk.
    pub(crate) saved: AtomicU64,
    import_ends: ImportEnds,
}

/// When the last confirmation arrived, and how old it was then.
#[derive(Clone, Copy, Debug)]
struct Confirmation {
    at: Instant,
    age: Duration,
}

impl Default for HeldMap {
    fn default() -> HeldMap {
        HeldMap {
            map: watch::Sender::new(Arc::default()),
            confirmation: Mutex::new(None),
            saved: AtomicU64::new(0),
            import_ends: ImportEnds::default(),
        }
    }
}

impl HeldMap {
    /// Replaces the map if this one is newer. Updates the age if this confirmation is newer. Returns whether the map is
    /// newer.
    ///
    /// A map without groups binds this node to nothing. New rulers have such a map until they have restored the map of
    /// an earlier control plane.
    pub fn adopt(&self, map: ClusterMap, age: Duration) -> Result<bool, AdoptError> {
        let Some(found) = map.cluster() else { return Ok(false) };
        let own = self.map.borrow().clone();
        if let Some(own) = own.cluster().filter(|id| *id != found && !own.groups().is_empty()) {
            return Err(AdoptError::OtherCluster { found, own });
        }
        let version = map.version();
        let newer = self.map.send_if_modified(|held| {
            let newer = held.cluster() != Some(found) || held.version() < version;
            if newer {
                *held = Arc::new(map);
                // Set before the receivers wake up, because they read the age too.
                *self.confirmation.lock() = Some(Confirmation { at: Instant::now(), age });
            }
            newer
        });
        if !newer {
            self.confirm(version, age);
        }
        Ok(newer)
    }

    /// Records that the control plane had this version `age` ago. Has no effect unless it is the current version.
    pub fn confirm(&self, version: MapVersion, age: Duration) {
        if self.map.borrow().version() != version {
            return;
        }
        let mut confirmation = self.confirmation.lock();
        if confirmation.is_none_or(|confirmation| age < confirmation.age + confirmation.at.elapsed()) {
            *confirmation = Some(Confirmation { at: Instant::now(), age });
        }
    }
}

impl MapSource for HeldMap {
    fn import_ends(&self) -> ImportEnds {
        self.import_ends.clone()
    }

    fn saved(&self) -> MapVersion {
        MapVersion(self.saved.load(Ordering::Relaxed))
    }

    fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.map.subscribe()
    }

    fn age(&self) -> Option<Duration> {
        self.confirmation.lock().map(|confirmation| confirmation.age + confirmation.at.elapsed())
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use cluster::{Address, ClusterCommand, Incarnation, NodeId, ReplicatedState, Role, Roles, Zone};

    use super::*;

    /// A map of cluster 1 after this many commands. The last one joined the node `n<version>` at `address`.
    pub(crate) fn map_at(version: u64, address: &str) -> ClusterMap {
        let mut state = ReplicatedState::default();
        let create = ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        };
        state.apply(1, &create);
        for index in 2..=version {
            let join = ClusterCommand::Join {
                node: NodeId::new(&format!("n{index}")).unwrap(),
                roles: Roles::one(Role::Ruler),
                zone: Zone::new("z").unwrap(),
                address: Address::new(address).unwrap(),
                incarnation: Incarnation(index),
            };
            state.apply(index, &join);
        }
        state.map().clone()
    }

    pub(crate) fn map(version: u64) -> ClusterMap {
        map_at(version, "127.0.0.1:1")
    }

    /// The map of cluster 1 with a group.
    pub(crate) fn map_with_group() -> ClusterMap {
        let mut state = ReplicatedState::default();
        let cluster = ClusterId(1);
        let group = cluster::GroupId(0);
        let replica = cluster::Replica { node: NodeId::new("a").unwrap(), incarnation: Incarnation(1) };
        let roles = Roles::one(Role::Ingester);
        let zone = Zone::new("z").unwrap();
        let node = replica.node.clone();
        let incarnation = replica.incarnation;
        let address = Address::new("a:1").unwrap();
        let commands = [
            ClusterCommand::CreateCluster {
                cluster,
                partition_count: 4,
                replication_factor: 1,
                bootstrap_ingesters: 1,
            },
            ClusterCommand::Join { node, roles, zone, address, incarnation },
            ClusterCommand::CreateGroup { group, members: vec![replica] },
        ];
        for (index, command) in (1..).zip(&commands) {
            state.apply(index, command);
        }
        state.map().clone()
    }

    fn other_cluster() -> ClusterMap {
        let mut state = ReplicatedState::default();
        let create = ClusterCommand::CreateCluster {
            cluster: ClusterId(2),
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        };
        state.apply(9, &create);
        state.map().clone()
    }

    #[test]
    fn the_newest_map_is_held() {
        let held = HeldMap::default();
        assert_eq!(held.age(), None);
        let age = Duration::from_secs;
        assert_eq!(held.adopt(ClusterMap::default(), age(0)), Ok(false), "an empty map is refused");
        assert_eq!(held.adopt(map(3), age(50)), Ok(true));
        assert_eq!(held.adopt(map(2), age(0)), Ok(false));
        assert_eq!(held.map().borrow().version(), MapVersion(3));
        assert!(held.age().unwrap() >= age(50), "a confirmation of an older version does not count");
        held.confirm(MapVersion(2), age(1));
        assert!(held.age().unwrap() >= age(50));
        held.confirm(MapVersion(3), age(20));
        assert!((age(20)..age(50)).contains(&held.age().unwrap()));
        held.confirm(MapVersion(3), age(40));
        assert!(held.age().unwrap() < age(40), "an older confirmation changes nothing");
        assert_eq!(held.adopt(map(4), age(90)), Ok(true));
        assert!(held.age().unwrap() >= age(90));
    }

    #[test]
    fn another_clusters_map_is_rejected_by_a_node_of_a_cluster_with_groups() {
        let held = HeldMap::default();
        // New rulers have an empty cluster, until they restore the one that was there before.
        held.adopt(other_cluster(), Duration::ZERO).unwrap();
        assert_eq!(held.adopt(map_with_group(), Duration::ZERO), Ok(true));
        let rejected = held.adopt(other_cluster(), Duration::ZERO);
        assert_eq!(rejected, Err(AdoptError::OtherCluster { found: ClusterId(2), own: ClusterId(1) }));
        assert_eq!(*held.map().borrow(), Arc::new(map_with_group()));
    }

    struct AgeAtWake(HeldMap, Mutex<Option<Duration>>);

    impl std::task::Wake for AgeAtWake {
        fn wake(self: Arc<Self>) {
            *self.1.lock() = self.0.age();
        }
    }

    #[test]
    fn a_map_has_its_age_when_it_is_published() {
        let receiver = Arc::new(AgeAtWake(HeldMap::default(), Mutex::new(None)));
        let waker = std::task::Waker::from(receiver.clone());
        let mut maps = receiver.0.map();
        let changed = std::pin::pin!(maps.changed());
        assert!(changed.poll(&mut std::task::Context::from_waker(&waker)).is_pending());
        receiver.0.adopt(map_at(3, "a:1"), Duration::ZERO).unwrap();
        assert!(receiver.1.lock().is_some());
    }
}
