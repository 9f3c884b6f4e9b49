//! Lets one replica serve all reads of a [`ReadScope`] after its peers have vouched for it once.
//!
//! The barrier is the call `changes`. It returns when the replica has applied everything that the vouching peers held.
//! A replica forgets nothing, so its later responses count for these peers, too.

use std::sync::Arc;
use std::time::Duration;

use cluster::{Group, GroupId, Replica as ReplicaId};
use futures::FutureExt;
use model::{TenantId, TimeRange, TimestampMs};
use replication::GroupEntry;
use replication::replica::ReadReply;
use role_api::{Barrier, ChangesRequest, Member, ReadScope, ReadScopeKind, RpcFuture, Vouched};
use storage::WalMark;
use tokio::time::Instant;

use crate::cluster::FanoutState;
use crate::request::{FanoutRequest, ReplicaCall, ReplicaReplies};

/// An older barrier is not used, so that the last rules of a slow group see late samples, as in one process.
const AGE_MAX: Duration = Duration::from_secs(1);

/// The replica whose barrier serves this read.
pub(crate) fn replica_behind_barrier(scope: &ReadScope, entry: &Group, range: TimeRange) -> Option<ReplicaId> {
    let barriers = scope.barriers.lock();
    let barrier = barriers.by_group.get(&entry.id()).filter(|barrier| serves(barrier, entry, range))?;
    Some(barrier.replica.clone())
}

fn serves(barrier: &Barrier, entry: &Group, range: TimeRange) -> bool {
    let covers = barrier.range.mint <= range.mint && range.maxt <= barrier.range.maxt;
    covers && *barrier.entry == *entry && barrier.requested_at.elapsed() < AGE_MAX
}

/// Whether to read from this replica behind a barrier. A barrier on another node takes one more round trip, which only
/// pays off for a rule group.
pub(crate) fn pays(
    shared: &FanoutState,
    scope: &ReadScope,
    entry: &Group,
    range: TimeRange,
    replica: &ReplicaId,
) -> bool {
    scope.reads == ReadScopeKind::OfRuleGroup
        || shared.members.own().as_ref() == Some(replica)
        || replica_behind_barrier(scope, entry, range).as_ref() == Some(replica)
}

/// Sends a request when the replica has passed the barrier of the scope, or a new one.
pub(crate) fn send_behind<Q: FanoutRequest>(
    scope: &ReadScope,
    (replica, member): (&ReplicaId, Arc<dyn Member>),
    entry: GroupEntry,
    request: Q,
    call: ReplicaCall,
) -> RpcFuture<(ReplicaReplies, Q::Part)> {
    let range = request.range();
    let vouched = {
        let by_group = &mut scope.barriers.lock().by_group;
        let known =
            by_group.remove(&entry.id()).filter(|known| known.replica == *replica && serves(known, &entry, range));
        let barrier = known.unwrap_or_else(|| request_barrier(replica, member.clone(), entry.clone()));
        by_group.entry(entry.id()).or_insert(barrier).vouched.clone()
    };
    async move {
        let Some(mut vouched) = vouched.await else {
            return request.send_to_member(&*member, entry, ReplicaCall::Alone).await;
        };
        for (_, reply) in &mut vouched {
            reply.narrow_to(range);
        }
        let ((reply, _), part) = request.send_to_member(&*member, entry, call).await?;
        Ok(((reply, vouched), part))
    }
    .boxed()
}

fn request_barrier(replica: &ReplicaId, member: Arc<dyn Member>, entry: GroupEntry) -> Barrier {
    let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
    let barrier_entry = entry.clone();
    let vouched = async move {
        let request = ChangesRequest { tenant: TenantId::anonymous(), range, since: Vec::new(), cut: None };
        let changes = member.changes(barrier_entry, request).await.ok()??;
        matches!(changes.reply, ReadReply::Held { .. }).then_some(changes.vouched)
    };
    Barrier { replica: replica.clone(), entry, range, requested_at: Instant::now(), vouched: vouched.boxed().shared() }
}

/// The barrier that a replica has passed for a revision.
pub(crate) fn passed(replica: &ReplicaId, entry: &GroupEntry, range: TimeRange, vouched: Vouched) -> Barrier {
    let vouched = futures::future::ready(Some(vouched)).boxed().shared();
    Barrier { replica: replica.clone(), entry: entry.clone(), range, requested_at: Instant::now(), vouched }
}

/// Drops a group's barrier. Called when the replica is late, has failed, or too few peers have vouched for it.
pub(crate) fn forget(scope: &ReadScope, group: GroupId) {
    scope.barriers.lock().by_group.remove(&group);
}

/// Called with the marks of a revision, and the barriers that their replicas have passed, the best one last.
///
/// A batch that a later read misses must follow one of the marks. That holds for a read behind a new barrier, and for a
/// read from a replica that has a mark. A second revision adds no barrier, because its replica may have no mark in the first.
pub(crate) fn on_revision(scope: &ReadScope, marks: &[WalMark], passed: Vec<Barrier>) {
    let mut barriers = scope.barriers.lock();
    barriers.by_group.retain(|_, barrier| marks.iter().any(|mark| mark.replica == barrier.replica.incarnation.0));
    if !std::mem::replace(&mut barriers.has_revision, true) {
        barriers.by_group.extend(passed.into_iter().map(|barrier| (barrier.entry.id(), barrier)));
    }
}
