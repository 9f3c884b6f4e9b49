//! The revision of a cluster, by which cached results are validated.
//!
//! A read may go to any replica, so the marks of one replica are not enough: it may have applied a batch before its
//! mark that the read missed elsewhere. But a batch that a majority has applied is in every read. So marks are taken
//! from a majority, and one of them precedes each batch that the read missed. Peers vouch for each of these replicas,
//! so that it has applied all acknowledged batches when it is queried again.

use std::sync::Arc;
use std::time::Duration;

use cluster::{GroupId, Replica as ReplicaId};
use futures::FutureExt;
use model::{DurationMs, TenantId, TimeRange, TimestampMs};
use replication::manifest::BlockName;
use replication::reader::{GroupReader, ReadTiming};
use replication::{GroupEntry, ProtocolRules};
use role_api::{ChangesReply, ChangesRequest, Member, ReadScope, RpcFuture, Store};
use storage::{Revision, RevisionPart, RevisionRequest};
use tokio::sync::Notify;

use crate::barrier;
use crate::cluster::FanoutState;
use crate::gather::{BlockList, gather};
use crate::request::{FanoutRequest, ReplicaCall, ReplicaReplies};
use crate::stores::StoreClients;

/// If validation takes longer, the query runs without the cache. It is less than a read waits for a missing source.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(2);

/// `None` if data is missing, or a replica cannot say what has changed.
pub(crate) async fn revision(shared: Arc<FanoutState>, request: RevisionRequest) -> Option<Revision> {
    let RevisionRequest { tenant, range, since, .. } = request;
    let changes = Changes {
        request: ChangesRequest { tenant, range, since, cut: shared.cut_time() },
        unsupported: Arc::default(),
    };
    // Cancel-safe because they only read.
    tokio::select! {
        revision = cluster_revision(&shared, &changes) => revision,
        () = changes.unsupported.notified() => None,
        () = tokio::time::sleep(VALIDATION_TIMEOUT) => None,
    }
}

async fn cluster_revision(shared: &FanoutState, changes: &Changes) -> Option<Revision> {
    let gathered = gather(shared, changes).await;
    if !gathered.missing.is_empty() || !gathered.foreign.is_empty() {
        return None;
    }
    let ChangesRequest { tenant, range, .. } = &changes.request;
    if matches!(gathered.index, BlockList::NotNeeded) && !gathered.contents.is_empty() {
        // A manifest keeps naming a block that was rewritten without deleted samples.
        StoreClients::live(shared).index(shared, tenant, *range).await?;
    }
    let mut revision = Revision { parts: shared.seen_written.parts(tenant, *range), ..Revision::default() };
    revision.parts.extend(shared.seen_imported.parts(tenant, *range));
    if let Some(since) = shared.map().homes().get(tenant).and_then(|home| home.since) {
        let range = TimeRange::new(TimestampMs::MIN, TimestampMs::MAX);
        revision.parts.insert(RevisionPart { kind: "home", id: 0, version: since.0.cast_unsigned(), range });
    }
    let mut replies: Vec<(GroupId, ReplicaId, (GroupEntry, ChangesReply))> =
        gathered.members.into_iter().filter_map(|(group, from, part)| Some((group, from, part?))).collect();
    replies.sort_by_key(|(group, ..)| *group);
    let mut passed = Vec::new();
    for of_group in replies.chunk_by(|a, b| a.0 == b.0) {
        let (_, _, (entry, _)) = &of_group[0];
        let members = &entry.newest().members;
        let mut count = 0;
        for member in members.iter().map(|member| &member.replica) {
            let reply = match of_group.iter().find(|(_, from, _)| from == member) {
                Some((_, _, (_, reply))) => reply.clone(),
                // In a group of two, one replica is enough for a read, but is no majority.
                None if members.len() == 2 => {
                    shared.reachable_member(member)?.changes(entry.clone(), changes.request.clone()).await.ok()??
                }
                None => continue,
            };
            if is_vouched_for(entry, *range, member, &reply) {
                revision.add_head(reply.head, entry.newest().number.0);
                passed.push(barrier::passed(member, entry, *range, reply.vouched));
                count += 1;
            }
        }
        if count * 2 <= members.len() {
            return None;
        }
    }
    if let Some(scope) = ReadScope::current() {
        if shared.prefers_zone_of.get().is_some() {
            // Reads follow their barrier. Marks stay with their replicas, which may both be in other zones.
            passed.retain(|barrier| shared.preferred(&barrier.entry, &[]).first() == Some(&barrier.replica));
        }
        let own = shared.members.own();
        passed.sort_by_key(|barrier| own.as_ref() == Some(&barrier.replica));
        barrier::on_revision(&scope, &revision.marks, passed);
    }
    Some(revision)
}

/// Whether the replica could serve a read for its whole group.
fn is_vouched_for(entry: &GroupEntry, range: TimeRange, replica: &ReplicaId, reply: &ChangesReply) -> bool {
    let timing = ReadTiming { hedge_after: DurationMs::ZERO, give_up_after: DurationMs::ZERO };
    let mut reader = GroupReader::new(entry.clone(), range, timing, TimestampMs(0), ProtocolRules::ALL);
    reader.begin_alone(std::slice::from_ref(replica));
    reader.on_reply(replica, &reply.reply, &reply.vouched) && reader.replicas_done()
}

/// Requests the changes from a quorum of each group.
#[derive(Clone)]
struct Changes {
    request: ChangesRequest,
    /// Notified if a replica does not support the call. Such a replica works, so it must not count as unresponsive.
    unsupported: Arc<Notify>,
}

impl FanoutRequest for Changes {
    /// Stores have no part.
    type Part = Option<(GroupEntry, ChangesReply)>;

    const READS_DATA: bool = false;

    fn tenant(&self) -> &TenantId {
        &self.request.tenant
    }

    fn range(&self) -> TimeRange {
        self.request.range
    }

    fn prefers(&self, replica: &ReplicaId) -> bool {
        self.request.since.iter().any(|mark| mark.replica == replica.incarnation.0)
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        _: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, Self::Part)> {
        let response = member.changes(entry.clone(), self.request.clone());
        let unsupported = self.unsupported.clone();
        async move {
            let Some(reply) = response.await? else {
                unsupported.notify_one();
                return futures::future::pending().await;
            };
            // Vouching peers do not count for the quorum here, because they return no mark.
            Ok(((reply.reply.clone(), Vec::new()), Some((entry, reply))))
        }
        .boxed()
    }

    /// Sends nothing, because blocks do not change. A store's block list names the blocks that it has found corrupt.
    fn send_to_store(&self, _: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, Self::Part)> {
        futures::future::ready(Ok((blocks, None))).boxed()
    }
}
