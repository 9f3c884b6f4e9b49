//! The calls to replicas. Batches that leave for a replica at the same moment share one.

use std::sync::Arc;

use batch::{BATCH_BYTES_MAX, Batch};
use cluster::Replica as ReplicaId;
use futures::FutureExt;
use futures::future::Shared;
use limits::Reservation;
use replication::GroupEntry;
use replication::replica::PushReply;
use role_api::{Member, Members, RpcError, RpcFuture};

use super::Key;

/// Limits of the batches in one call. They keep the call and its reply well below the 4 MiB of a message.
const SHARED_BYTES_MAX: usize = 2 * BATCH_BYTES_MAX;
const SHARED_BATCHES_MAX: usize = 256;

type SharedReplies = Shared<RpcFuture<Arc<Vec<Option<PushReply>>>>>;

/// A call that sends a batch to a replica, after the definitions that the replica requested.
pub(crate) struct PushCall {
    pub(super) key: Key,
    pub(super) to: ReplicaId,
    pub(super) entry: GroupEntry,
    pub(super) batch: Batch,
    pub(super) definitions: Option<(Vec<Batch>, Reservation)>,
    pub(super) number: u64,
    /// The call that carries this batch among others, and its position there.
    pub(super) shared: Option<(SharedReplies, usize)>,
}

/// The result of a [`PushCall`].
pub(crate) struct PushCallResult {
    pub(super) key: Key,
    pub(super) from: ReplicaId,
    pub(super) number: u64,
    pub(super) reply: Result<PushReply, RpcError>,
}

impl PushCall {
    pub(crate) async fn run(self, members: Arc<dyn Members>) -> PushCallResult {
        let key = self.key;
        let from = self.to.clone();
        let number = self.number;
        let reply = match members.member(&self.to) {
            Some(member) => self.push(&*member).await,
            None => Err(RpcError("its address is unknown".to_owned())),
        };
        PushCallResult { key, from, number, reply }
    }

    async fn push(self, member: &dyn Member) -> Result<PushReply, RpcError> {
        if let Some((replies, at)) = self.shared
            && let Some(Some(reply)) = replies.await?.get(at)
        {
            return Ok(reply.clone());
        }
        let (definitions, _reserved) = self.definitions.unzip();
        for definition in definitions.unwrap_or_default() {
            match member.push(self.entry.clone(), definition).await {
                Ok(PushReply::Ok(_)) => {}
                other => return other,
            }
        }
        member.push(self.entry, self.batch).await
    }
}

/// Combines calls to the same replica into one `PushMany`. Cancelling the first call cancels the `PushMany` and frees
/// its batches. The other calls then send their batches separately.
pub(super) fn share(calls: &mut [PushCall], members: &Arc<dyn Members>) {
    calls.sort_by(|a, b| a.to.cmp(&b.to));
    let mut rest = calls;
    while !rest.is_empty() {
        let (sharing, later) = rest.split_at_mut(sharing_count(rest).max(1));
        rest = later;
        let [first, _, ..] = &*sharing else { continue };
        let to = first.to.clone();
        let entry = first.entry.clone();
        let batches = sharing.iter().map(|call| call.batch.clone()).collect();
        let members = members.clone();
        let (sender, receiver) = tokio::sync::oneshot::channel();
        let own = async move {
            let Some(member) = members.member(&to) else { return Ok(Arc::default()) };
            let replies = member.push_many(entry, batches).await.map(Arc::new);
            drop(sender.send(replies.clone()));
            replies
        };
        sharing[0].shared = Some((own.boxed().shared(), 0));
        let replies = receiver.map(|replies| replies.unwrap_or_else(|_| Ok(Arc::default()))).boxed().shared();
        for (at, call) in sharing.iter_mut().enumerate().skip(1) {
            call.shared = Some((replies.clone(), at));
        }
    }
}

/// How many of the first calls can share one `PushMany`.
fn sharing_count(calls: &[PushCall]) -> usize {
    let mut bytes = 0;
    let fits = |call: &&PushCall| {
        bytes += call.batch.bytes().len();
        let is_same = call.to == calls[0].to && call.entry == calls[0].entry;
        is_same && call.definitions.is_none() && bytes <= SHARED_BYTES_MAX
    };
    calls.iter().take(SHARED_BATCHES_MAX).take_while(fits).count()
}
