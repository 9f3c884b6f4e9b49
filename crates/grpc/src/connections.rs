//! Finds members, stores and scrapers at the addresses in the cluster map.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cluster::{Address, ClusterMap, Incarnation, MapVersion, NodeId, NodeState, Replica, Role};
use parking_lot::Mutex;
use proto::{Channel, Dialer};
use role_api::{
    EvaluatingNode, EvaluatingNodes, MapSummary, Member, Members, ScrapingNode, ScrapingNodes, Store, Stores, TaskNode,
    UsageNode, UsageNodes,
};
use tokio::runtime::Handle;
use tokio::sync::watch;

use crate::client::{NodeLink, RemoteMember, RemoteRuler, RemoteScraper, RemoteStore, RemoteTaskNode, RemoteUsage};
use crate::map_summary::NewestMap;
use crate::{Limits, Traffic};

/// Maximum number of incarnations of a node that can be called at the same time. After a node lost its data directory,
/// earlier generations still refer to the old incarnation.
const INCARNATIONS_MAX: usize = 4;

/// A node that is not up in the map counts as dead after this time without a response. A reachable node responds to
/// probes more often (`membership/src/reach/probe.rs`).
const SILENCE_MAX: std::time::Duration = std::time::Duration::from_secs(10);

/// Connections to the nodes of a cluster. Each node of the map has one, and an ingester a second one for writes and
/// replication. The first call establishes a connection.
pub struct Connections {
    cluster: Bytes,
    dialer: Dialer,
    limits: Limits,
    map: watch::Receiver<Arc<ClusterMap>>,
    /// The runtime that owns the connections, whichever thread opens them first: the threads of a scraper end before
    /// the runtime does.
    runtime: Handle,
    /// The lock guards short maps. It is never held across an await, and no other lock is taken while it is held.
    pool: Mutex<Pool>,
    newest_map: Arc<NewestMap>,
    traffic: Traffic,
}

#[derive(Default)]
struct Pool {
    /// Version of the map with which the connections were last compared.
    version: Option<MapVersion>,
    nodes: BTreeMap<NodeId, NodeConnection>,
    own: Option<(Replica, OwnRoles)>,
}

/// The roles in this process, which are called directly.
#[derive(Clone, Default)]
pub struct OwnRoles {
    pub member: Option<Arc<dyn Member>>,
    pub store: Option<Arc<dyn Store>>,
    pub tasks: Option<Arc<dyn TaskNode>>,
    pub scraper: Option<Arc<dyn ScrapingNode>>,
    pub ruler: Option<Arc<dyn EvaluatingNode>>,
}

struct NodeConnection {
    address: Address,
    channel: Channel,
    replication_channel: Channel,
    /// Members by incarnation. They contain what is known about the replica.
    members: BTreeMap<Incarnation, Arc<dyn Member>>,
}

impl Connections {
    /// Creates connections within the cluster of this name. Must be called on the runtime that will own them.
    pub fn new(
        cluster: &str,
        dialer: Dialer,
        map: watch::Receiver<Arc<ClusterMap>>,
        limits: Limits,
    ) -> Arc<Connections> {
        let cluster = Bytes::copy_from_slice(cluster.as_bytes());
        let runtime = Handle::current();
        let pool = Mutex::default();
        let newest_map = Arc::default();
        let traffic = Traffic { calls: dialer.calls.clone(), ..Traffic::default() };
        Arc::new(Connections { cluster, dialer, limits, map, runtime, pool, newest_map, traffic })
    }

    pub fn traffic(&self) -> &Traffic {
        &self.traffic
    }

    /// Changes the roles of `replica`, which is this process.
    pub fn set_own(&self, replica: &Replica, change: impl FnOnce(&mut OwnRoles)) {
        change(&mut self.pool.lock().own.get_or_insert_with(|| (replica.clone(), OwnRoles::default())).1);
    }

    /// The connection to a node, for a service whose client is in another crate.
    pub fn channel(&self, node: &NodeId) -> Option<Channel> {
        let map = self.map.borrow().clone();
        let mut pool = self.pool.lock();
        pool.follow(&map);
        Some(pool.connect(self, &map, node)?.channel.clone())
    }

    fn link(&self, replica: &Replica, address: &Address, channel: Channel) -> Arc<NodeLink> {
        Arc::new(NodeLink::new(&self.cluster, replica, address, channel, self.limits, self.newest_map.clone()))
    }

    /// Live nodes with the role.
    fn up(map: &ClusterMap, role: Role) -> Vec<(NodeId, Incarnation)> {
        let up = map.nodes().filter(|(_, node)| node.state == NodeState::Up && node.roles.contains(role));
        up.map(|(id, node)| (id.clone(), node.incarnation)).collect()
    }

    /// Returns a client for each of these nodes, or the role of this process.
    fn each<T: ?Sized>(
        &self,
        map: &ClusterMap,
        nodes: Vec<(NodeId, Incarnation)>,
        own: impl Fn(&OwnRoles) -> Option<Arc<T>>,
        remote: impl Fn(Arc<NodeLink>) -> Arc<T>,
    ) -> Vec<(NodeId, Arc<T>)> {
        let mut pool = self.pool.lock();
        pool.follow(map);
        let found = nodes.into_iter().filter_map(|(node, incarnation)| {
            let replica = Replica { node: node.clone(), incarnation };
            if let Some(role) = pool.own(&replica).and_then(&own) {
                return Some((node, role));
            }
            let connected = pool.connect(self, map, &node)?;
            let link = self.link(&replica, &connected.address, connected.channel.clone());
            Some((node, remote(link)))
        });
        found.collect()
    }
}

impl Pool {
    fn own(&self, replica: &Replica) -> Option<&OwnRoles> {
        self.own.as_ref().filter(|(own, _)| own == replica).map(|(_, roles)| roles)
    }

    /// Drops connections to nodes that left or have a new address.
    fn follow(&mut self, map: &ClusterMap) {
        if self.version == Some(map.version()) {
            return;
        }
        let stays = |id: &NodeId, connected: &mut NodeConnection| {
            map.node(id).is_some_and(|node| node.state != NodeState::Left && node.address == connected.address)
        };
        self.nodes.retain(stays);
        self.version = Some(map.version());
    }

    fn connect(&mut self, with: &Connections, map: &ClusterMap, id: &NodeId) -> Option<&mut NodeConnection> {
        if !self.nodes.contains_key(id) {
            let node = map.node(id).filter(|node| node.state != NodeState::Left)?;
            let _on_its_runtime = with.runtime.enter();
            // Calls have timeouts of their own, which are at most this long.
            let dial = || with.dialer.dial(node.address.as_str(), with.limits.stream_timeout).ok();
            let connected = NodeConnection {
                address: node.address.clone(),
                channel: dial()?,
                replication_channel: dial()?,
                members: BTreeMap::new(),
            };
            self.nodes.insert(id.clone(), connected);
        }
        self.nodes.get_mut(id)
    }
}

impl Members for Connections {
    fn member(&self, replica: &Replica) -> Option<Arc<dyn Member>> {
        let map = self.map.borrow().clone();
        let mut pool = self.pool.lock();
        pool.follow(&map);
        if let Some(member) = pool.own(replica).and_then(|own| own.member.clone()) {
            return Some(member);
        }
        let connected = pool.connect(self, &map, &replica.node)?;
        if let Some(member) = connected.members.get(&replica.incarnation) {
            return Some(member.clone());
        }
        let link = self.link(replica, &connected.address, connected.channel.clone());
        let replication_link = self.link(replica, &connected.address, connected.replication_channel.clone());
        let member: Arc<dyn Member> =
            Arc::new(RemoteMember::new(link, replication_link, self.map.clone(), self.traffic.clone()));
        if connected.members.len() >= INCARNATIONS_MAX {
            connected.members.clear();
        }
        connected.members.insert(replica.incarnation, member.clone());
        Some(member)
    }

    fn is_dead(&self, replica: &Replica) -> bool {
        let map = self.map.borrow().clone();
        let Some(node) = map.node(&replica.node).filter(|node| node.state != NodeState::Up) else { return false };
        let responded = self.dialer.contact(node.address.as_str()).answered;
        responded.is_none_or(|at| at.elapsed() > SILENCE_MAX) && self.pool.lock().own(replica).is_none()
    }

    fn own(&self) -> Option<Replica> {
        self.pool.lock().own.as_ref().filter(|(_, roles)| roles.member.is_some()).map(|(replica, _)| replica.clone())
    }

    fn task_node(&self, replica: &Replica) -> Option<Arc<dyn TaskNode>> {
        let map = self.map.borrow().clone();
        let nodes = vec![(replica.node.clone(), replica.incarnation)];
        self.each::<dyn TaskNode>(&map, nodes, |own| own.tasks.clone(), |link| Arc::new(RemoteTaskNode(link)))
            .pop()
            .map(|(_, node)| node)
    }

    fn newest_map(&self) -> Option<Arc<MapSummary>> {
        self.newest_map.get()
    }
}

impl Stores for Connections {
    fn stores(&self) -> Vec<(NodeId, Arc<dyn Store>)> {
        let map = self.map.borrow().clone();
        let stores = map.nodes().filter(|(_, node)| node.state != NodeState::Left && node.roles.contains(Role::Store));
        let nodes = stores.map(|(id, node)| (id.clone(), node.incarnation)).collect();
        self.each::<dyn Store>(&map, nodes, |own| own.store.clone(), |link| Arc::new(RemoteStore(link)))
    }

    fn task_node(&self, store: &NodeId) -> Option<Arc<dyn TaskNode>> {
        let incarnation = self.map.borrow().node(store)?.incarnation;
        Members::task_node(self, &Replica { node: store.clone(), incarnation })
    }
}

impl EvaluatingNodes for Connections {
    fn rulers(&self) -> Vec<(NodeId, Arc<dyn EvaluatingNode>)> {
        let map = self.map.borrow().clone();
        let nodes = Connections::up(&map, Role::Ruler);
        self.each::<dyn EvaluatingNode>(&map, nodes, |own| own.ruler.clone(), |link| Arc::new(RemoteRuler(link)))
    }
}

impl UsageNodes for Connections {
    fn usage_nodes(&self, role: Role) -> Vec<(NodeId, Arc<dyn UsageNode>)> {
        let map = self.map.borrow().clone();
        self.each::<dyn UsageNode>(&map, Connections::up(&map, role), |_| None, |link| Arc::new(RemoteUsage(link)))
    }
}

impl ScrapingNodes for Connections {
    fn scrapers(&self) -> Vec<(NodeId, Arc<dyn ScrapingNode>)> {
        let map = self.map.borrow().clone();
        let nodes = Connections::up(&map, Role::Scraper);
        self.each::<dyn ScrapingNode>(&map, nodes, |own| own.scraper.clone(), |link| Arc::new(RemoteScraper(link)))
    }
}
