//! Requests from writers, readers and peers to an ingester as a member of its group.

use std::collections::BTreeMap;
use std::sync::Arc;

use batch::{Batch, SeriesIndex};
use cluster::Replica as ReplicaId;
use futures::{FutureExt, StreamExt};
use model::{ExemplarSeries, Matcher, Metadata, TenantId, TimeRange, TimestampMs};
use replication::alone::Voucher;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{ChangesReply, ChangesRequest};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, Member, RpcError, RpcFuture, SelectReply,
    SnapshotReply,
};
use storage::{PartitionSet, SelectRequest};

use crate::Ingester;
use crate::alone::vouched;
use crate::changes::head_changes;
use crate::group::ReplyWaiter;
use crate::ingester::wal_failed;
use crate::queryable;

impl Ingester {
    /// Submits a read to the core, which decides what this replica may return for a time range. The reply comes when
    /// everything that it depends on is durable, which is usually at once.
    fn read(&self, entry: &GroupEntry, range: TimeRange) -> RpcFuture<ReadReply> {
        if let Err(failed) = self.check_complete() {
            return futures::future::ready(Err(failed)).boxed();
        }
        let reply = self.submit(ReplyWaiter::Read, |core, token| core.read(token, entry, range.mint, range.maxt, 0));
        self.response(reply)
    }

    /// Fails if the head could not apply all WAL records, or the WAL has lost its end.
    pub(crate) fn check_complete(&self) -> Result<(), RpcError> {
        self.check_end(0)?;
        self.shared.failures.lock().apply.clone().map_or(Ok(()), |why| Err(RpcError(why)))
    }

    /// See [`Ingester::lost_end`].
    fn check_end(&self, held_by_a_peer: Position) -> Result<(), RpcError> {
        self.shared.check_end(held_by_a_peer).map_err(|corruption| RpcError(corruption.to_string()))
    }

    fn response<T: Send + 'static>(&self, reply: tokio::sync::oneshot::Receiver<T>) -> RpcFuture<T> {
        let shared = self.shared.clone();
        async move { reply.await.map_err(|_| RpcError(wal_failed(&shared).0)) }.boxed()
    }
}

/// Runs work that locks the head or reads files on a thread that may block.
async fn blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, RpcError> {
    tokio::task::spawn_blocking(work).await.map_err(|e| RpcError(e.to_string()))
}

impl Member for Ingester {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        let response = self.submit_batch(&entry, batch);
        async { Ok(response.wait().await) }.boxed()
    }

    fn push_many(&self, entry: GroupEntry, batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        let responses = Vec::from_iter(batches.into_iter().map(|batch| self.queue_batch(&entry, batch)));
        self.shared.wake.notify_one();
        async {
            let mut replies = Vec::with_capacity(responses.len());
            for response in responses {
                replies.push(Some(response.wait().await));
            }
            Ok(replies)
        }
        .boxed()
    }

    fn list(&self, puller: ReplicaId, entry: GroupEntry, after: Position) -> RpcFuture<ListReply> {
        if let Err(failed) = self.check_end(after) {
            return futures::future::ready(Err(failed)).boxed();
        }
        let mut last = 0;
        let reply = self.submit(ReplyWaiter::List, |core, token| {
            last = core.durable().data_position;
            core.list(token, &puller, &entry, after)
        });
        self.pulls.on_listed(&puller, after, last, self.now());
        // The request shows how much of the WAL the peer has.
        self.shared.request_truncation();
        self.response(reply)
    }

    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        if fetch.group != self.group {
            let why = format!("{} is a member of group {}, not {}", self.replica, self.group, fetch.group);
            return futures::future::ready(Err(RpcError(why))).boxed();
        }
        let shared = self.shared.clone();
        async move {
            let synced = shared.lock().core.synced_position();
            blocking(move || shared.bodies.fetch(&shared.head, &fetch, synced)).await?
        }
        .boxed()
    }

    fn series_index(&self) -> Option<Arc<dyn SeriesIndex>> {
        Some(self.head().clone())
    }

    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        if let Err(failed) = self.check_complete() {
            return futures::future::ready(Err(failed)).boxed();
        }
        let reply = self.submit(ReplyWaiter::Snapshot, |core, token| core.snapshot_for(token, &entry));
        let shared = self.shared.clone();
        let head = self.head().clone();
        async move {
            let failed = || RpcError(wal_failed(&shared).0);
            let reply = reply.await.map_err(|_| failed())?;
            // The reply counts everything that is synced, and some of it may not be applied yet.
            let settled = shared.lock().settled();
            shared.wake.notify_one();
            settled.await.map_err(|_| failed())?;
            Ok(SnapshotReply { reply, tenants: head.tenants() })
        }
        .boxed()
    }

    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply> {
        let sealed = self.seal_at(Some(entry), start, self.closing_window(), (self.clock)());
        async { sealed.await.map_err(|e| RpcError(e.0)) }.boxed()
    }

    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let guard = self.reads.begin();
        let reply = self.read(&entry, request.range);
        let head = self.head().clone();
        async move {
            let reply = reply.await?;
            let series = match reply {
                ReadReply::Held { .. } => guard.attach(queryable::select(head, request)),
                ReadReply::Stale(_) => futures::stream::empty().boxed(),
            };
            Ok(SelectReply { reply, vouched: Vec::new(), series })
        }
        .boxed()
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let shared = self.shared.clone();
        let pulls = self.pulls.clone();
        let range = request.range;
        let guard = self.reads.begin();
        let checked = self.check_complete();
        async move {
            checked?;
            let (until, vouched) = vouched(shared.clone(), pulls, entry.clone(), range).await;
            let reply =
                shared.submit(ReplyWaiter::Read, |core, token| core.read(token, &entry, range.mint, range.maxt, until));
            let reply = reply.await.map_err(|_| RpcError(wal_failed(&shared).0))?;
            let series = match reply {
                ReadReply::Held { .. } => guard.attach(queryable::select(shared.head.clone(), request)),
                ReadReply::Stale(_) => futures::stream::empty().boxed(),
            };
            Ok(SelectReply { reply, vouched, series })
        }
        .boxed()
    }

    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher> {
        if let Err(failed) = self.check_end(after) {
            return futures::future::ready(Err(failed)).boxed();
        }
        let reply =
            self.submit(ReplyWaiter::Vouch, |core, token| core.vouch(token, &entry, range.mint, range.maxt, after));
        self.response(reply)
    }

    fn changes(&self, entry: GroupEntry, request: ChangesRequest) -> RpcFuture<Option<ChangesReply>> {
        let shared = self.shared.clone();
        let pulls = self.pulls.clone();
        let replica = self.replica.incarnation;
        let checked = self.check_complete();
        let ChangesRequest { tenant, range, since, cut } = request;
        async move {
            checked?;
            let (until, vouched) = vouched(shared.clone(), pulls, entry.clone(), range).await;
            let reply =
                shared.submit(ReplyWaiter::Read, |core, token| core.read(token, &entry, range.mint, range.maxt, until));
            let reply = reply.await.map_err(|_| RpcError(wal_failed(&shared).0))?;
            Ok(Some(ChangesReply { reply, vouched, head: head_changes(&shared, replica, &tenant, &since, cut) }))
        }
        .boxed()
    }

    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply> {
        let guard = self.reads.begin();
        let reply = self.read(&entry, request.query.range);
        let head = self.head().clone();
        async move {
            let _guard = guard;
            let reply = reply.await?;
            let values = match reply {
                ReadReply::Stale(_) => Vec::new(),
                ReadReply::Held { .. } => {
                    let LabelRequest { name, query } = request;
                    blocking(move || match name {
                        Some(name) => head.label_values(&name, &query),
                        None => head.label_names(&query),
                    })
                    .await?
                    .map_err(|e| RpcError(e.to_string()))?
                }
            };
            Ok(LabelReply { reply, values })
        }
        .boxed()
    }

    fn partitions(
        &self,
        entry: GroupEntry,
        tenant: TenantId,
        range: TimeRange,
    ) -> RpcFuture<(ReadReply, PartitionSet)> {
        let guard = self.reads.begin();
        let reply = self.read(&entry, range);
        let head = self.head().clone();
        async move {
            let _guard = guard;
            let reply = reply.await?;
            Ok((reply, blocking(move || head.partitions(&tenant, range)).await?))
        }
        .boxed()
    }

    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        let head: Arc<head::Head> = self.head().clone();
        blocking(move || head.exemplars(&tenant, range, &sets)).boxed()
    }

    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        let head = self.head().clone();
        blocking(move || head.metadata(&tenant)).boxed()
    }

    fn has_later_samples(
        &self,
        tenant: TenantId,
        samples: Vec<(model::SeriesId, TimestampMs)>,
    ) -> RpcFuture<Vec<bool>> {
        let head = self.head().clone();
        blocking(move || head.has_later_samples(&tenant, &samples)).boxed()
    }

    fn outage(&self) -> RpcFuture<Option<TimestampMs>> {
        futures::future::ready(Ok(self.outage_start())).boxed()
    }

    fn limits(&self) -> RpcFuture<role_api::LimitStatus> {
        futures::future::ready(Ok(self.limit_status())).boxed()
    }

    fn tenant_limits(&self, tenants: Vec<TenantId>) -> RpcFuture<Vec<role_api::TenantStatus>> {
        futures::future::ready(Ok(self.tenant_status(tenants))).boxed()
    }

    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality> {
        let head = self.head().clone();
        blocking(move || {
            let head::TenantStats { series_count, chunk_count, bounds } = head.stats_of(&tenant);
            HeadCardinality { series_count, chunk_count, bounds, labels: head.label_values_counted(&tenant) }
        })
        .boxed()
    }
}
