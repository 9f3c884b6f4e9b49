//! Serves calls to this node's ingester. The slot is empty until the cluster map names the node as a member of a group.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use batch::{Batch, SeriesIndex};
use cluster::{ClusterMap, Replica};
use futures::FutureExt;
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use remote_write_sender::Statuses;
use replication::alone::Voucher;
use replication::replica::{ListReply, NotNow, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position, takes_part};
use role_api::{
    ChangesReply, ChangesRequest, FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, Member,
    RpcError, RpcFuture, SelectReply, SendingStatus, SnapshotReply,
};
use storage::{PartitionSet, SelectRequest};

use crate::Ingester;

/// The ingester of this node, once it is a member of a group.
#[derive(Clone, Default)]
pub(crate) struct MemberSlot {
    ingester: Arc<OnceLock<Arc<Ingester>>>,
    /// Acknowledged samples of this time were lost, and the cluster map does not have the loss yet. Queries for this
    /// time are rejected, because their results would seem complete.
    unrecorded_loss: Arc<Mutex<Option<TimeRange>>>,
    /// Set while this is a new member of a group that has lost all its disks: the end of the closed ranges that it has
    /// taken over from the bucket, or why it could not.
    pub(crate) inherited: Arc<Mutex<Option<Result<TimestampMs, String>>>>,
    /// The last report about homes. Its map may not be on disk yet.
    pub(crate) homes: Arc<Mutex<Option<proto::v1::HomesReport>>>,
    /// The members' progress with `remote_write`.
    pub(crate) statuses: Arc<Statuses>,
}

/// The group of which this replica is the learner, or a member in any generation that counts.
pub(crate) fn entry_of(map: &ClusterMap, replica: &Replica) -> Option<GroupEntry> {
    map.groups().iter().find(|group| takes_part(group, replica)).map(|group| Arc::new(group.clone()))
}

fn not_a_member<T: Send + 'static>() -> RpcFuture<T> {
    futures::future::ready(Err(RpcError("this ingester is a member of no group".to_owned()))).boxed()
}

impl MemberSlot {
    /// Passes calls to `ingester` from now on. `lost` is the time of acknowledged samples that it lost, if any.
    pub(crate) fn fill(&self, ingester: Arc<Ingester>, lost: Option<TimeRange>) {
        *self.unrecorded_loss.lock() = lost;
        drop(self.ingester.set(ingester));
    }

    /// Call this when the cluster map has recorded the loss.
    pub(crate) fn on_loss_recorded(&self) {
        *self.unrecorded_loss.lock() = None;
    }

    pub(crate) fn ingester(&self) -> Option<&Arc<Ingester>> {
        self.ingester.get()
    }

    /// Why the ingester cannot serve queries for `range`; `None` if it can.
    pub(crate) fn unrecorded_loss(&self, range: TimeRange) -> Option<String> {
        let lost = self.unrecorded_loss.lock().filter(|lost| lost.overlaps(&range))?;
        Some(format!("samples {lost} were lost, and the control plane does not know it yet"))
    }

    /// The ingester, if it can serve queries for `range`.
    fn reader<T: Send + 'static>(&self, range: TimeRange) -> Result<&Arc<Ingester>, RpcFuture<T>> {
        let ingester = self.ingester().ok_or_else(not_a_member)?;
        match self.unrecorded_loss(range) {
            Some(reason) => Err(futures::future::ready(Err(RpcError(reason))).boxed()),
            None => Ok(ingester),
        }
    }
}

impl Member for MemberSlot {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        match self.ingester() {
            Some(ingester) => ingester.push(entry, batch),
            None => futures::future::ready(Ok(PushReply::NotNow(NotNow::NoMember))).boxed(),
        }
    }

    fn push_many(&self, entry: GroupEntry, batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        match self.ingester() {
            Some(ingester) => ingester.push_many(entry, batches),
            None => futures::future::ready(Ok(Vec::new())).boxed(),
        }
    }

    fn list(&self, puller: Replica, entry: GroupEntry, after: Position) -> RpcFuture<ListReply> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.list(puller, entry, after))
    }

    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.fetch(fetch))
    }

    fn series_index(&self) -> Option<Arc<dyn SeriesIndex>> {
        self.ingester()?.series_index()
    }

    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.snapshot(entry))
    }

    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.seal(entry, start))
    }

    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        match self.reader(request.range) {
            Ok(ingester) => Member::select(&**ingester, entry, request),
            Err(response) => response,
        }
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        match self.reader(request.range) {
            Ok(ingester) => ingester.select_alone(entry, request),
            Err(response) => response,
        }
    }

    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.vouch(entry, range, after))
    }

    fn changes(&self, entry: GroupEntry, request: ChangesRequest) -> RpcFuture<Option<ChangesReply>> {
        match self.reader(request.range) {
            Ok(ingester) => ingester.changes(entry, request),
            Err(response) => response,
        }
    }

    fn sending(&self, status: SendingStatus) -> RpcFuture<SendingStatus> {
        self.statuses.exchange(status).map_or_else(not_a_member, |own| futures::future::ready(Ok(own)).boxed())
    }

    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply> {
        match self.reader(request.query.range) {
            Ok(ingester) => ingester.labels(entry, request),
            Err(response) => response,
        }
    }

    fn partitions(
        &self,
        entry: GroupEntry,
        tenant: TenantId,
        range: TimeRange,
    ) -> RpcFuture<(ReadReply, PartitionSet)> {
        match self.reader(range) {
            Ok(ingester) => Member::partitions(&**ingester, entry, tenant, range),
            Err(response) => response,
        }
    }

    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.exemplars(tenant, range, sets))
    }

    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.metadata(tenant))
    }

    fn has_later_samples(
        &self,
        tenant: TenantId,
        samples: Vec<(model::SeriesId, TimestampMs)>,
    ) -> RpcFuture<Vec<bool>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.has_later_samples(tenant, samples))
    }

    fn outage(&self) -> RpcFuture<Option<TimestampMs>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.outage())
    }

    fn limits(&self) -> RpcFuture<role_api::LimitStatus> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.limits())
    }

    fn tenant_limits(&self, tenants: Vec<TenantId>) -> RpcFuture<Vec<role_api::TenantStatus>> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.tenant_limits(tenants))
    }

    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality> {
        self.ingester().map_or_else(not_a_member, |ingester| ingester.cardinality(tenant))
    }
}
