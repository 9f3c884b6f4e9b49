//! For tests of components that write samples: a model of the control plane, and members with given replies.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use batch::Batch;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, FailoverRecord, Feature, GroupId, HomeStep,
    Incarnation, NodeId, NodeState, Replica as ReplicaId, ReplicatedState, Role, Roles, Zone,
};
use futures::stream::FuturesOrdered;
use futures::{FutureExt, TryStreamExt};
use model::{ExemplarSeries, Matcher, Metadata, PartitionId, TenantId, TimeRange, TimestampMs};
use replication::alone::Voucher;
use replication::replica::{ListReply, PushReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, Member, Members, RpcError, RpcFuture,
    SelectReply,
};
use storage::SelectRequest;
use tokio::sync::watch;

use crate::{Limits, Writer};

/// A model of the control plane. Its nodes are `n0`, `n1` and so on, `factor` of them in each group. Partitions are
/// distributed over the groups in turn.
pub struct ControlPlaneModel {
    state: ReplicatedState,
    factor: u8,
}

impl ControlPlaneModel {
    /// Creates groups. Partitions have no owner before [`ControlPlaneModel::place`].
    pub fn new(groups: u32, factor: u8, partition_count: u32) -> ControlPlaneModel {
        let mut plane = ControlPlaneModel { state: ReplicatedState::default(), factor };
        let bootstrap_ingesters = groups * u32::from(factor);
        let cluster = ClusterId(7);
        let replication_factor = factor;
        plane.decide(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor,
            bootstrap_ingesters,
        });
        for group in 0..groups {
            let members = (0..u32::from(factor)).map(|i| plane.join(group * u32::from(factor) + i, i)).collect();
            plane.decide(&ClusterCommand::CreateGroup { group: GroupId(group), members });
        }
        plane
    }

    /// Assigns all partitions to groups.
    pub fn place(&mut self) {
        let groups = u32::try_from(self.state.map().groups().len()).expect("few");
        let owners = self.state.map().unplaced().map(|p: PartitionId| (p, GroupId(p.0 % groups))).collect();
        self.decide(&ClusterCommand::PlacePartitions { owners });
    }

    /// Gives the partitions of all other groups to this one, from a time on.
    pub fn move_all(&mut self, to: GroupId, since: TimestampMs) {
        let seen = self.state.map().version();
        if !self.state.map().features().contains(Feature::PartitionMoves) {
            self.decide(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
        }
        let partitions = (0..self.state.map().partition_count()).map(PartitionId);
        let owner = |partition| self.state.map().ownership(partition).last().map(|owner| owner.group);
        let owners = partitions.filter(|p| owner(*p) != Some(to)).map(|partition| (partition, to)).collect();
        self.decide(&ClusterCommand::MovePartitions { since, owners });
    }

    /// Gives a tenant a home in these groups, for all timestamps.
    pub fn set_home(&mut self, tenant: &TenantId, groups: &[u32]) {
        if !self.state.map().features().contains(Feature::Homes) {
            for feature in [Feature::PartitionMoves, Feature::SeriesLimits, Feature::Homes] {
                self.decide(&ClusterCommand::EnableFeature { feature, seen: self.state.map().version() });
            }
        }
        let announce = HomeStep::Announce(vec![(tenant.clone(), groups.iter().copied().map(GroupId).collect())]);
        for step in [announce, HomeStep::Begin(TimestampMs(0)), HomeStep::Settle] {
            self.change_homes(step);
        }
    }

    /// Needs an earlier [`ControlPlaneModel::set_home`], which enables the feature.
    pub fn change_homes(&mut self, step: HomeStep) {
        self.decide(&ClusterCommand::ChangeHomes { seen: self.state.map().homes().version(), step });
    }

    /// Reroutes the writes of a group to all others. Its first member is the survivor.
    pub fn fail_over(&mut self, group: GroupId) {
        for feature in [Feature::PartitionMoves, Feature::SeriesLimits, Feature::GroupFailover] {
            if !self.state.map().features().contains(feature) {
                self.decide(&ClusterCommand::EnableFeature { feature, seen: self.state.map().version() });
            }
        }
        let survivor = self.entry(group).newest().members[0].replica.clone();
        let substitutes = self.state.map().groups().iter().map(|other| other.id()).filter(|id| *id != group).collect();
        self.decide(&ClusterCommand::FailOver(FailoverRecord {
            group,
            survivor,
            substitutes,
            since: TimestampMs(0),
            until: None,
        }));
    }

    pub fn end_failover(&mut self, group: GroupId) {
        self.decide(&ClusterCommand::EndFailover { group, at: TimestampMs(0) });
    }

    pub fn mark_down(&mut self, number: u32) {
        let node = NodeId::new(&format!("n{number}")).expect("a name");
        self.decide(&ClusterCommand::SetNodeState { node, incarnation: Incarnation(1), state: NodeState::Down });
    }

    /// Adds an ingester.
    fn join(&mut self, number: u32, zone: u32) -> ReplicaId {
        let name = |text: String| NodeId::new(&text).expect("a name");
        let node = name(format!("n{number}"));
        let zone = Zone::new(&format!("z{zone}"));
        let address = Address::new("host:1");
        let zone = zone.expect("a zone");
        let address = address.expect("an address");
        let roles = Roles::one(Role::Ingester);
        let incarnation = Incarnation(1);
        self.decide(&ClusterCommand::Join { node: node.clone(), roles, zone, address, incarnation });
        ReplicaId { node, incarnation }
    }

    /// Replaces the last member of a group by a new node with this number.
    pub fn replace_last(&mut self, group: GroupId, number: u32) {
        let joining = self.join(number, u32::from(self.factor) - 1);
        let newest = self.state.map().group(group).expect("it is there").newest().clone();
        let leaving = newest.members.last().expect("it has members").replica.clone();
        self.decide(&ClusterCommand::ReplaceMember { group, seen: newest.number, leaving, joining });
    }

    /// Reports the last member of a group as filled.
    pub fn fill_last(&mut self, group: GroupId) {
        let newest = self.state.map().group(group).expect("it is there").newest().clone();
        let replica = newest.members.last().expect("it has members").replica.clone();
        self.decide(&ClusterCommand::ReportFilled { group, seen: newest.number, replica });
    }

    fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.state.apply(self.state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub fn map(&self) -> Arc<ClusterMap> {
        Arc::new(self.state.map().clone())
    }

    pub fn entry(&self, group: GroupId) -> GroupEntry {
        Arc::new(self.state.map().group(group).expect("it is there").clone())
    }
}

/// A member that replies to batches with a function, and fails all other requests.
pub struct PushOnly<F>(pub F);

fn rpc_failure<T: Send + 'static>() -> RpcFuture<T> {
    futures::future::ready(Err(RpcError("this member only answers pushes".to_owned()))).boxed()
}

impl<F: Fn(GroupEntry, Batch) -> RpcFuture<PushReply> + Send + Sync + 'static> Member for PushOnly<F> {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        (self.0)(entry, batch)
    }

    fn push_many(&self, entry: GroupEntry, batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        let replies = FuturesOrdered::from_iter(batches.into_iter().map(|batch| self.push(entry.clone(), batch)));
        replies.map_ok(Some).try_collect().boxed()
    }

    fn list(&self, _puller: ReplicaId, _entry: GroupEntry, _after: Position) -> RpcFuture<ListReply> {
        rpc_failure()
    }

    fn fetch(&self, _fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        rpc_failure()
    }

    fn seal(&self, _entry: GroupEntry, _start: TimestampMs) -> RpcFuture<SealReply> {
        rpc_failure()
    }

    fn select(&self, _entry: GroupEntry, _request: SelectRequest) -> RpcFuture<SelectReply> {
        rpc_failure()
    }

    fn select_alone(&self, _entry: GroupEntry, _request: SelectRequest) -> RpcFuture<SelectReply> {
        rpc_failure()
    }

    fn vouch(&self, _entry: GroupEntry, _range: TimeRange, _after: Position) -> RpcFuture<Voucher> {
        rpc_failure()
    }

    fn labels(&self, _entry: GroupEntry, _request: LabelRequest) -> RpcFuture<LabelReply> {
        rpc_failure()
    }

    fn exemplars(
        &self,
        _tenant: TenantId,
        _range: TimeRange,
        _sets: Vec<Vec<Matcher>>,
    ) -> RpcFuture<Vec<ExemplarSeries>> {
        rpc_failure()
    }

    fn metadata(&self, _tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        rpc_failure()
    }

    fn cardinality(&self, _tenant: TenantId) -> RpcFuture<HeadCardinality> {
        rpc_failure()
    }
}

/// Returns the same member for all replicas.
pub struct Only(pub Arc<dyn Member>);

impl Members for Only {
    fn member(&self, _replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        Some(self.0.clone())
    }
}

/// Creates a writer for a cluster with this member only: one group of generation 1 with 16 partitions. Must be called
/// within a runtime.
pub fn alone(member: Arc<dyn Member>, limits: Limits) -> Writer {
    static NEXT_ID: AtomicU64 = AtomicU64::new(7);
    let mut plane = ControlPlaneModel::new(1, 1, 16);
    plane.place();
    let (_, map) = watch::channel(plane.map());
    Writer::new(NEXT_ID.fetch_add(1, Ordering::Relaxed), map, Arc::new(Only(member)), limits)
}

/// Like [`alone`], with a member that replies with this function.
pub fn replying(reply: impl Fn(&Batch) -> PushReply + Send + Sync + 'static, limits: Limits) -> Writer {
    let push = move |_: GroupEntry, batch: Batch| futures::future::ready(Ok(reply(&batch))).boxed();
    alone(Arc::new(PushOnly(push)), limits)
}

/// The reply to an accepted batch, at generation 1.
pub const ACCEPTED: PushReply = PushReply::Ok(cluster::GenerationNumber::FIRST);
