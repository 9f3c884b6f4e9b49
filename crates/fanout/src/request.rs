//! The requests to replicas and stores. Selects and label queries use the same path.

use cluster::Replica as ReplicaId;
use futures::stream::BoxStream;
use futures::{FutureExt, TryFutureExt};
use model::{TenantId, TimeRange};
use replication::GroupEntry;
use replication::manifest::BlockName;
use replication::replica::ReadReply;
use role_api::{LabelRequest, Member, RpcFuture, SelectReply, Store};
use storage::{SelectError, SelectRequest, SeriesBatch};

use crate::cluster::FanoutState;
use crate::dropped::without_dropped;

/// The reply of a replica, and the replies of the peers for which it also responds.
pub(crate) type ReplicaReplies = (ReadReply, Vec<(ReplicaId, ReadReply)>);

/// What a call requests from a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReplicaCall {
    /// The replica's own samples.
    Plain,
    /// The replica's own samples, if the response is probably small.
    Small,
    /// The samples of the replica's whole group.
    Alone,
}

/// A read request.
pub(crate) trait FanoutRequest: Clone + Send + Sync + 'static {
    /// The data that one replica or store returns.
    type Part: Send + 'static;

    /// Whether the parts are the result's data. Otherwise they describe the replicas and blocks.
    const READS_DATA: bool = true;

    fn tenant(&self) -> &TenantId;

    fn range(&self) -> TimeRange;

    /// The call for the first replicas. A replica that responds for its group sends a request to a peer, which pays off
    /// if responses are large.
    fn first_call(&self, _shared: &FanoutState) -> ReplicaCall {
        ReplicaCall::Plain
    }

    /// Whether to query this replica before the others.
    fn prefers(&self, _replica: &ReplicaId) -> bool {
        false
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        call: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, Self::Part)>;

    /// Returns which of the blocks the store serves, and their data.
    fn send_to_store(&self, store: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, Self::Part)>;
}

/// Requests series with their chunks.
#[derive(Clone, Debug)]
pub(crate) struct Select(pub(crate) SelectRequest);

/// Requests label names or values.
#[derive(Clone, Debug)]
pub(crate) struct SelectLabels(pub(crate) LabelRequest);

impl FanoutRequest for Select {
    type Part = BoxStream<'static, Result<SeriesBatch, SelectError>>;

    fn tenant(&self) -> &TenantId {
        &self.0.tenant
    }

    fn range(&self) -> TimeRange {
        self.0.range
    }

    fn first_call(&self, shared: &FanoutState) -> ReplicaCall {
        if shared.small.contains(&self.0) { ReplicaCall::Small } else { ReplicaCall::Alone }
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        call: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, Self::Part)> {
        let request = self.0.clone();
        let response = match call {
            ReplicaCall::Plain => member.select(entry, request),
            ReplicaCall::Small => member.select_small(entry, request),
            ReplicaCall::Alone => member.select_alone(entry, request),
        };
        let samples = self.0.samples;
        let split = move |SelectReply { reply, vouched, series }| {
            let series = without_dropped(series, &reply, samples);
            ((reply, vouched), series)
        };
        response.map_ok(split).boxed()
    }

    fn send_to_store(&self, store: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, Self::Part)> {
        store.select(blocks, self.0.clone()).map_ok(|selected| (selected.served, selected.series)).boxed()
    }
}

impl FanoutRequest for SelectLabels {
    type Part = Vec<String>;

    fn tenant(&self) -> &TenantId {
        &self.0.query.tenant
    }

    fn range(&self) -> TimeRange {
        self.0.query.range
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        _: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, Self::Part)> {
        member.labels(entry, self.0.clone()).map_ok(|labelled| ((labelled.reply, Vec::new()), labelled.values)).boxed()
    }

    fn send_to_store(&self, store: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, Self::Part)> {
        store.labels(blocks, self.0.clone()).map_ok(|labelled| (labelled.served, labelled.values)).boxed()
    }
}
