//! A member of a group of ingesters. Writers, queriers and the other members call it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use batch::{Batch, SeriesIndex};
use cluster::{ClusterMap, Group, GroupId, MapVersion, Replica as ReplicaId};
use futures::stream::BoxStream;
use model::{ExemplarSeries, Matcher, Metadata, SeriesId, TenantId, TimeRange, TimestampMs};
use replication::alone::Voucher;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply, SnapshotHead};
use replication::{GroupEntry, Position};
use storage::{HeadChanges, LabelQuery, PartitionSet, SelectError, SelectRequest, SeriesBatch, WalMark};

use crate::{RpcError, RpcFuture, SendingStatus, TaskNode};

/// Requests batches that the caller's WAL lacks from a member.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FetchRequest {
    /// The group whose WAL holds the batches.
    pub group: GroupId,
    /// Positions of the batches, ascending.
    pub positions: Vec<Position>,
    /// Series of these batches whose definitions the caller lacks.
    pub define: Vec<SeriesId>,
}

/// Batches with definitions and no samples. Each has a name of its own and respects the size limit of a batch. Any node
/// may append them to its WAL and apply them like other batches, any number of times.
pub type DefinitionBatches = Vec<Batch>;

/// The reply to a [`FetchRequest`].
#[derive(Clone, Debug)]
pub struct FetchReply {
    /// The batches of the first positions: as many as fit into one reply, at least one.
    pub batches: Vec<Batch>,
    /// The requested definitions, except those that the member lacks.
    pub definitions: DefinitionBatches,
}

/// The reply to a member that copies all samples of this replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotReply {
    /// The state that belongs to the samples; `Err` is a newer entry, and the caller starts again.
    pub reply: Result<SnapshotHead, GroupEntry>,
    /// Tenants that have or had samples.
    pub tenants: Vec<TenantId>,
}

/// A replica's reply to a query for series.
pub struct SelectReply {
    /// Whether the replica's data counts for the query, and which ranges it has dropped.
    pub reply: ReadReply,
    /// The replies of other members that this replica vouches for.
    pub vouched: Vec<(ReplicaId, ReadReply)>,
    /// The series, sorted by id; empty unless `reply` is [`ReadReply::Held`]. They include every sample that was
    /// acknowledged before the request arrived.
    pub series: BoxStream<'static, Result<SeriesBatch, SelectError>>,
}

/// Requests what a head has received since an earlier reply.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangesRequest {
    /// Owner of the samples.
    pub tenant: TenantId,
    /// The time range of the query.
    pub range: TimeRange,
    /// Marks of earlier replies, of any replicas.
    pub since: Vec<WalMark>,
    /// No later than the cut of the query that follows. The reply counts only batches that are visible by then.
    pub cut: Option<TimestampMs>,
}

/// The reply to a [`ChangesRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ChangesReply {
    /// As in [`SelectReply`].
    pub reply: ReadReply,
    /// As in [`SelectReply`].
    pub vouched: Vec<(ReplicaId, ReadReply)>,
    /// The changes of the head. They count every batch that [`Member::select_alone`] would return.
    pub head: HeadChanges,
}

/// Requests label names or label values.
#[derive(Clone, Debug)]
pub struct LabelRequest {
    /// The label whose values to return; `None` returns label names.
    pub name: Option<String>,
    /// Selects the series.
    pub query: LabelQuery,
}

/// The reply to a [`LabelRequest`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LabelReply {
    /// Whether the replica's data counts for the query, and which ranges it has dropped.
    pub reply: ReadReply,
    /// Names or values, sorted and unique.
    pub values: Vec<String>,
}

/// Cardinality statistics of a replica's head, which show what makes it large.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct HeadCardinality {
    /// Number of series.
    pub series_count: u64,
    /// Number of chunks.
    pub chunk_count: u64,
    /// Times of the oldest and the newest sample.
    pub bounds: Option<(TimestampMs, TimestampMs)>,
    /// For each label name: its values, each with the number of series that have it. A name may occur again with
    /// other values.
    pub labels: Vec<(String, Vec<(String, u64)>)>,
}

/// A replica of a group of ingesters. Calls that depend on the membership carry the caller's generation entry.
pub trait Member: Send + Sync + 'static {
    /// Sends a batch to be stored.
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply>;

    /// Sends batches that share a call and a sync, and returns their replies in order. A batch without a reply needs
    /// [`Member::push`].
    fn push_many(&self, _entry: GroupEntry, _batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// Lists the WAL after the position `after`. `puller` has stored everything up to there durably. Fails if the
    /// replica belongs to another group.
    fn list(&self, puller: ReplicaId, entry: GroupEntry, after: Position) -> RpcFuture<ListReply>;

    /// Returns batches of the WAL; `None` if the WAL no longer holds the first of them.
    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>>;

    /// Like `fetch`, for a caller that has most of the series in `known`. That saves bytes between nodes.
    fn fetch_known(&self, fetch: FetchRequest, _known: Arc<dyn SeriesIndex>) -> RpcFuture<Option<FetchReply>> {
        self.fetch(fetch)
    }

    /// The series of a member in this process, with which compact batches are read.
    fn series_index(&self) -> Option<Arc<dyn SeriesIndex>> {
        None
    }

    /// Returns the state of the replica for a copy of all its samples. Later calls of [`Member::select`] contain
    /// everything that the state stands for, except in ranges that were dropped since. Fails if the replica belongs to
    /// another group.
    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        let unsupported = RpcError(format!("no samples of group {} can be copied from here", entry.id()));
        Box::pin(std::future::ready(Err(unsupported)))
    }

    /// Seals the time range that starts at `start`. Fails if the replica belongs to another group.
    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply>;

    /// Returns series with their chunks.
    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply>;

    /// Like `select`, for a selection that is probably small. It may share a call with others.
    fn select_small(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        self.select(entry, request)
    }

    /// Like `select`, but the reply counts for a quorum if enough members vouch for this replica in time
    /// ([`replication::alone`]).
    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply>;

    /// Vouches for a peer that holds this replica's WAL up to the position `after`.
    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher>;

    /// Returns what has changed, for the result cache. `None` if the member keeps no record of changes.
    fn changes(&self, _entry: GroupEntry, _request: ChangesRequest) -> RpcFuture<Option<ChangesReply>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Exchanges the progress of `remote_write`.
    fn sending(&self, _status: SendingStatus) -> RpcFuture<SendingStatus> {
        Box::pin(std::future::ready(Err(crate::RpcError("this member sends for no group".to_owned()))))
    }

    /// For each series, whether the head has a sample after this time.
    fn has_later_samples(&self, _tenant: TenantId, _samples: Vec<(SeriesId, TimestampMs)>) -> RpcFuture<Vec<bool>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }

    /// The last time that writes were accepted before an outage, while the member keeps ranges open for its backlog.
    fn outage(&self) -> RpcFuture<Option<TimestampMs>> {
        Box::pin(std::future::ready(Ok(None)))
    }

    /// Returns label names or label values.
    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply>;

    /// Returns the partitions of which the head may have samples in the range.
    fn partitions(
        &self,
        _entry: GroupEntry,
        _tenant: TenantId,
        _range: TimeRange,
    ) -> RpcFuture<(ReadReply, PartitionSet)> {
        Box::pin(std::future::ready(Err(crate::RpcError("this member reports no partitions".to_owned()))))
    }

    /// Returns the exemplars of series that match one of the sets of matchers.
    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>>;

    /// Returns metadata by the name of the metric family.
    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>>;

    /// Counts series, chunks and label values of the head.
    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality>;

    /// How much of its series limits the member uses. By default it has no limits.
    fn limits(&self) -> RpcFuture<crate::LimitStatus> {
        Box::pin(std::future::ready(Ok(crate::LimitStatus::default())))
    }

    /// What the member holds of these tenants, or of all if the list is empty. A tenant of which it has nothing may be
    /// missing.
    fn tenant_limits(&self, _tenants: Vec<TenantId>) -> RpcFuture<Vec<crate::TenantStatus>> {
        Box::pin(std::future::ready(Ok(Vec::new())))
    }
}

/// Finds members.
pub trait Members: Send + Sync + 'static {
    /// The member, if its address is known. Another incarnation may respond at that address; the call then fails.
    fn member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>>;

    /// Whether the cluster map shows the member as down, and it does not respond to this node either.
    fn is_dead(&self, _replica: &ReplicaId) -> bool {
        false
    }

    /// The ingester of this process, if it has one.
    fn own(&self) -> Option<ReplicaId> {
        None
    }

    /// The member as a node that runs tasks, if its address is known.
    fn task_node(&self, _replica: &ReplicaId) -> Option<Arc<dyn TaskNode>> {
        None
    }

    /// The newest cluster map that a member had when it served a read. `None` if no member has reported its map.
    fn newest_map(&self) -> Option<Arc<MapSummary>> {
        None
    }
}

/// What a reader has to know about the cluster map of a member, to notice that its own is outdated.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct MapSummary {
    /// The version of the map.
    pub version: MapVersion,
    /// The groups that queries read.
    pub groups: Vec<GroupId>,
    /// See [`cluster::Homes::widened`].
    pub homes_widened: MapVersion,
}

impl MapSummary {
    /// The summary of this map.
    pub fn from_map(map: &ClusterMap) -> MapSummary {
        let groups = groups_to_read(map).map(Group::id).collect();
        MapSummary { version: map.version(), groups, homes_widened: map.homes().widened() }
    }
}

/// The groups that queries read.
pub fn groups_to_read(map: &ClusterMap) -> impl Iterator<Item = &Group> {
    map.groups_with_samples().chain(new_groups(map))
}

/// The groups that own no partitions, but can get some with the next version of the map (`cluster::next_move`). So they
/// may have samples, if this map is outdated.
pub fn new_groups(map: &ClusterMap) -> impl Iterator<Item = &Group> {
    let can_move = map.unplaced().next().is_none();
    let with_samples = map.groups_with_samples().map(Group::id);
    let others: BTreeSet<GroupId> = with_samples.chain(map.drains().map(|(group, _)| group)).collect();
    let is_complete =
        move |group: &Group| group.newest().members.iter().all(|m| m.filled && cluster::is_up(map, &m.replica));
    map.groups().iter().filter(move |group| can_move && !others.contains(&group.id()) && is_complete(group))
}
