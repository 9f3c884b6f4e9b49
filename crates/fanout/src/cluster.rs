//! The cluster as a `Queryable`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use cluster::{ClusterMap, Group, GroupId, ImportEnds, MapVersion, NodeId, NodeState, Replica as ReplicaId, Ring};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{Clock, DurationMs, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use replication::latency::PeerLatencies;
use replication::live_members;
use role_api::{LabelRequest, Member, Members, ReadScope, Stores, groups_to_read};
use storage::{LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection};
use storage::{Revision, RevisionRequest, SeenBlocks};
use tokio::sync::watch;
use tokio::time::Instant;

use crate::block_lists::SharedBlockLists;
use crate::gather::gather;
use crate::imports::RecentBlocks;
use crate::placement::KnownOutlines;
use crate::request::SelectLabels;
use crate::small::SmallSelections;
use crate::{Metrics, stream};

/// Timeouts of reads.
#[derive(Clone, Copy, Debug)]
pub struct ReadTimeouts {
    /// If a replica or store has not started to respond after this time, others are queried, too. A node that usually
    /// takes long gets more time.
    pub hedge_after: Duration,
    /// If a source has not started to respond after this time, its data is reported as missing.
    pub give_up_after: Duration,
    /// A stream that sends nothing for this long has broken.
    pub silence_max: Duration,
    /// How long a query waits for the cluster map if ingesters have a newer one.
    pub map_wait: Duration,
    /// Maximum age of a bucket listing that counts as complete. An older listing may lack blocks.
    pub index_age_max: Duration,
    /// Younger time ranges need no store, unless they were closed early, or an imported block is known to reach into them.
    /// Not less than the out-of-order window of the ingesters.
    pub recent: DurationMs,
}

impl Default for ReadTimeouts {
    fn default() -> ReadTimeouts {
        ReadTimeouts {
            hedge_after: Duration::from_millis(300),
            give_up_after: Duration::from_secs(30),
            silence_max: Duration::from_secs(30),
            map_wait: Duration::from_secs(5),
            index_age_max: Duration::from_secs(300),
            recent: DurationMs::hours(3),
        }
    }
}

/// How long a replica that did not respond is queried last.
const UNRESPONSIVE_TIME: Duration = Duration::from_secs(10);

/// From this degree of [`PeerLatencies::slow`] on, a node is avoided even if that costs a cache: it takes over eight
/// times as long as the quickest.
const VERY_SLOW: u32 = 3;

/// How many unresponsive replicas are remembered.
const UNRESPONSIVE_MAX: usize = 1024;

/// A node that holds all recent samples reads ranges up to this length from its own store. Longer ones are worth the
/// cores and caches of the other nodes.
const OWN_RANGE_MAX: DurationMs = DurationMs::hours(7 * 24);

/// With several groups, all reads of a node go to the same replicas for this long (a turn), so that they can share
/// calls.
const TURN_MS: u128 = 1000;

/// Points per store on the hash ring of blocks. The shares of stores then differ by about ten percent, and building a
/// ring of ten stores takes a fraction of a millisecond.
const STORE_POINTS: u32 = 128;

/// Reads from all groups and stores of a cluster. Clones share their state.
///
/// A node creates one at startup for its queries and rules, and a store creates one for its tasks. It spawns no
/// background task; each read drives itself. A read takes the newest cluster map, collects the first replies of the
/// groups and then of the stores, records what is missing, and merges the streams. Dropping a read cancels its
/// requests. Between reads, the `Cluster` keeps only what it has learned: latencies, unresponsive replicas, small
/// selections, and facts about blocks. None of that is persisted, so a restarted node learns it again.
#[derive(Clone)]
pub struct Cluster {
    shared: Arc<FanoutState>,
}

/// State shared by all queries.
pub(crate) struct FanoutState {
    map: watch::Receiver<Arc<ClusterMap>>,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) stores: Arc<dyn Stores>,
    pub(crate) timing: ReadTimeouts,
    pub(crate) clock: Clock,
    pub(crate) metrics: Metrics,
    /// This node, if it prefers the replicas in its zone.
    pub(crate) prefers_zone_of: OnceLock<NodeId>,
    /// The last version of the cluster map for which a query's wait has timed out.
    missed_map: Mutex<MapVersion>,
    /// Counts queries, to spread them evenly over the replicas of a group.
    turn: AtomicUsize,
    /// The time from which turns of [`TURN_MS`] are counted.
    started: Instant,
    /// The number of the first turn. It differs between nodes, even if they start in the same second.
    first_turn: usize,
    /// When each unresponsive replica last failed to respond.
    unresponsive: Mutex<BTreeMap<ReplicaId, Instant>>,
    /// No other lock is taken while it is held.
    pub(crate) group_waits: Mutex<BTreeMap<GroupId, crate::busy::GroupWaits>>,
    /// No other lock is taken while it is held.
    pub(crate) latencies: Arc<Mutex<PeerLatencies>>,
    /// The ring of the stores that were live at the last query.
    ring: Mutex<Arc<Ring<NodeId>>>,
    pub(crate) outlines: KnownOutlines,
    /// Counts divided selections, to spread their tasks evenly over the replicas of a group.
    pub(crate) task_turn: AtomicUsize,
    pub(crate) recent_blocks: RecentBlocks,
    pub(crate) import_ends: OnceLock<ImportEnds>,
    pub(crate) block_lists: SharedBlockLists,
    pub(crate) small: SmallSelections,
    /// Blocks that groups have written. Reads without a listing get them from manifests.
    pub(crate) seen_written: SeenBlocks,
    /// Blocks that no group has written. Reads without a listing do not read them.
    pub(crate) seen_imported: SeenBlocks,
}

impl Cluster {
    /// Reads the groups that `map` names through `members`, and blocks through `stores`.
    pub fn new(
        map: watch::Receiver<Arc<ClusterMap>>,
        members: Arc<dyn Members>,
        stores: Arc<dyn Stores>,
        timing: ReadTimeouts,
        clock: Clock,
        metrics: Metrics,
    ) -> Cluster {
        let turn = AtomicUsize::new(0);
        let ring = Mutex::new(Arc::new(Ring::new([], STORE_POINTS)));
        let (missed_map, unresponsive, recent_blocks) = Default::default();
        let shared = FanoutState {
            started: Instant::now(),
            first_turn: clock().0.rem_euclid(1000) as usize,
            map,
            members,
            stores,
            timing,
            clock,
            metrics,
            prefers_zone_of: OnceLock::new(),
            missed_map,
            turn,
            unresponsive,
            group_waits: Mutex::default(),
            latencies: Arc::default(),
            ring,
            outlines: KnownOutlines::default(),
            task_turn: AtomicUsize::new(0),
            recent_blocks,
            import_ends: OnceLock::new(),
            block_lists: SharedBlockLists::default(),
            small: SmallSelections::new(),
            seen_written: SeenBlocks::default(),
            seen_imported: SeenBlocks::default(),
        };
        Cluster { shared: Arc::new(shared) }
    }

    /// Makes reads prefer the replica in the zone of `own`, among equally healthy and fast replicas.
    pub fn prefer_zone_of(&self, own: NodeId) {
        self.shared.prefers_zone_of.get_or_init(|| own);
    }

    /// Makes a query that starts before the end of an import require the block list, so that it fails without a store.
    pub fn follow_imports(&self, ends: ImportEnds) {
        self.shared.import_ends.get_or_init(|| ends);
    }

    pub(crate) fn shared(&self) -> &Arc<FanoutState> {
        &self.shared
    }

    fn labels(
        &self,
        name: Option<String>,
        query: LabelQuery,
    ) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let shared = self.shared.clone();
        async move {
            let gathered = gather(&shared, &SelectLabels(LabelRequest { name, query })).await;
            let missing = gathered.all_missing();
            let values: BTreeSet<String> = gathered.parts().flatten().collect();
            shared.metrics.record_response(!missing.is_empty());
            Ok(LabelQueryResult { values: values.into_iter().collect(), missing })
        }
        .boxed()
    }
}

impl Queryable for Cluster {
    fn cut(&self) -> Option<storage::WriteCut> {
        self.shared.cut_time().map(storage::WriteCut::Time)
    }

    fn select(&self, request: SelectRequest) -> Selection {
        stream::select(self.shared.clone(), request)
    }

    fn can_narrow(&self, _: &SelectRequest) -> bool {
        true
    }

    fn has_tasks(&self) -> bool {
        true
    }

    fn divide(&self, request: SelectRequest, size: storage::SelectionSize) -> storage::Division {
        crate::divide::divide(self.shared.clone(), request, size).boxed()
    }

    fn revision(&self, request: &RevisionRequest) -> BoxFuture<'static, Option<Revision>> {
        crate::revision::revision(self.shared.clone(), request.clone()).boxed()
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.labels(None, query)
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.labels(Some(name.to_owned()), query)
    }
}

/// Whether the Raft leader has lost contact with the node. The node may still respond to this one.
pub(crate) fn is_down(map: &ClusterMap, node: &NodeId) -> bool {
    map.node(node).is_some_and(|node| node.state != NodeState::Up)
}

impl FanoutState {
    /// Whether a listing of the bucket can be taken as complete.
    pub(crate) fn is_recent(&self, index: &role_api::TenantBlockIndex) -> bool {
        self.is_recent_age(index.age)
    }

    pub(crate) fn is_recent_age(&self, age: Duration) -> bool {
        let is_after = |at: TimestampMs| age <= ((self.clock)() - at).max(DurationMs::ZERO).to_std();
        age <= self.timing.index_age_max && self.map().taken_over_at().is_none_or(is_after)
    }

    /// `None` during an upgrade from 0.9: its replicas ignore a cut, and would disagree with their peers.
    pub(crate) fn cut_time(&self) -> Option<TimestampMs> {
        let map = self.map();
        let members = map.groups_in_use().flat_map(|group| &group.newest().members);
        let mut versions = members.filter_map(|member| map.version_of(&member.replica.node));
        (!versions.any(|version| version.as_str().starts_with("0.9."))).then(|| (self.clock)())
    }

    /// The newest map.
    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        self.map.borrow().clone()
    }

    /// `None` if the address of the member is unknown, or if a call could only time out.
    pub(crate) fn reachable_member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        self.members.member(replica).filter(|_| !self.members.is_dead(replica))
    }

    /// The number of groups with samples, at least 1.
    pub(crate) fn group_count(&self) -> usize {
        self.map.borrow().groups_with_samples().count().max(1)
    }

    /// The number of groups among which the series of a tenant are divided.
    pub(crate) fn group_count_of(&self, tenant: &TenantId) -> usize {
        let of_home = self.map().homes().get(tenant).map(|home| home.newest().len());
        of_home.filter(|count| *count > 0).unwrap_or_else(|| self.group_count())
    }

    /// This node, if it reads a range as a single process would: it has all roles, and is a member of the only group.
    pub(crate) fn node_with_all(&self, range: TimeRange) -> Option<NodeId> {
        let own = self.members.own().filter(|_| range.maxt.0.saturating_sub(range.mint.0) <= OWN_RANGE_MAX.0)?;
        let map = self.map();
        groups_to_read(&map).all(|group| group.newest().position(&own).is_some()).then_some(own.node)
    }

    /// The newest map, if possible at least this version. Once a version has not arrived in time, no query waits for it
    /// again: without a control plane that can take long.
    pub(crate) async fn wait_for_map(&self, version: MapVersion) -> Arc<ClusterMap> {
        if *self.missed_map.lock() < version {
            let mut map = self.map.clone();
            // Cancel-safe because it only waits.
            let arrives = tokio::time::timeout(self.timing.map_wait, map.wait_for(|map| map.version() >= version));
            if arrives.await.is_err() {
                let mut missed = self.missed_map.lock();
                *missed = version.max(*missed);
            }
        }
        self.map()
    }

    /// The members of a group in the order in which to query them: this node, those in the preferred zone, the others
    /// rotated for each turn, slow ones, those that are being filled, unresponsive ones, those that are down, those in `avoid`.
    pub(crate) fn preferred(&self, group: &Group, avoid: &[ReplicaId]) -> Vec<ReplicaId> {
        self.preferring(group, avoid, |_| false)
    }

    /// Like [`FanoutState::preferred`], with the members that are `wanted` first, unless they are very slow.
    pub(crate) fn preferring(
        &self,
        group: &Group,
        avoid: &[ReplicaId],
        wanted: impl Fn(&ReplicaId) -> bool,
    ) -> Vec<ReplicaId> {
        let next_turn = || match self.group_count() {
            1 => self.turn.fetch_add(1, Ordering::Relaxed),
            _ => self.first_turn + (self.started.elapsed().as_millis() / TURN_MS) as usize,
        };
        let turn = ReadScope::current().map_or_else(next_turn, |scope| *scope.turn.get_or_init(next_turn));
        self.order(group, avoid, turn + group.id().0 as usize, wanted)
    }

    pub(crate) fn preferred_in_turn(&self, group: &Group, avoid: &[ReplicaId], turn: usize) -> Vec<ReplicaId> {
        self.order(group, avoid, turn, |_| false)
    }

    fn order(
        &self,
        group: &Group,
        avoid: &[ReplicaId],
        turn: usize,
        wanted: impl Fn(&ReplicaId) -> bool,
    ) -> Vec<ReplicaId> {
        let mut members = live_members(group);
        let turn = turn % members.len().max(1);
        members.rotate_left(turn);
        let map = self.map();
        let now = Instant::now();
        let slow = self.slow(members.iter().map(|id| &id.node).filter(|node| !is_down(&map, node)));
        let unresponsive = self.unresponsive.lock();
        let is_unresponsive =
            |id: &ReplicaId| unresponsive.get(id).is_some_and(|since| now.duration_since(*since) < UNRESPONSIVE_TIME);
        // A quorum of filled members of the newest generation is also a quorum of all earlier ones.
        let is_full = |id: &ReplicaId| group.newest().members.iter().any(|m| m.replica == *id && m.filled);
        let zone_of = |node: &NodeId| map.node(node).map(|node| &node.zone);
        let own_zone = self.prefers_zone_of.get().and_then(zone_of);
        members.sort_by_cached_key(|id| {
            let slowness = slow.get(&id.node).copied();
            let is_first = wanted(id) && slowness < Some(VERY_SLOW);
            let health = (is_down(&map, &id.node), is_unresponsive(id), !is_full(id));
            let is_in_other_zone = own_zone.is_some() && zone_of(&id.node) != own_zone;
            (!is_first, avoid.contains(id), health, slowness, is_in_other_zone)
        });
        members
    }

    /// Records that a replica did not respond.
    pub(crate) fn mark_unresponsive(&self, replica: &ReplicaId) {
        let now = Instant::now();
        let mut unresponsive = self.unresponsive.lock();
        unresponsive.retain(|_, since| now.duration_since(*since) < UNRESPONSIVE_TIME);
        if unresponsive.len() < UNRESPONSIVE_MAX {
            unresponsive.insert(replica.clone(), now);
        }
    }

    /// The ring of these stores; built again if they changed since the last query.
    pub(crate) fn ring<'a>(&self, stores: impl Iterator<Item = &'a NodeId> + Clone) -> Arc<Ring<NodeId>> {
        let mut ring = self.ring.lock();
        if !ring.owners().iter().eq(stores.clone()) {
            *ring = Arc::new(Ring::new(stores.cloned(), STORE_POINTS));
        }
        ring.clone()
    }
}
