//! Serves a read on behalf of the whole group: other members vouch that this replica has all of their samples
//! (`replication::alone`).

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::Replica as ReplicaId;
use futures::FutureExt;
use model::TimeRange;
use replication::alone::{QuorumRead, Voucher};
use replication::latency::patience;
use replication::replica::ReadReply;
use replication::{GroupEntry, Position, ProtocolRules};
use role_api::RoundLimits;
use tokio::time::timeout;

use crate::pipeline::PipelineShared;
use crate::pull::Pulls;

/// Timeout for a peer to vouch, and for the batches that it lists to arrive here. After the timeout, the replica tries
/// the next peer. If too few peers vouch, the reader queries other replicas itself and receives their samples, too. A
/// distant peer gets more time.
const VOUCH_TIMEOUT_MIN: Duration = Duration::from_millis(100);

/// Limits for reads that share a round of calls. The wait is short, so that a distant or hanging peer delays no read
/// twice. The number of reads costs the peer nothing.
const ROUND_LIMITS: RoundLimits = RoundLimits { wait_max: Duration::from_millis(2), requests_max: usize::MAX };

/// The position up to which the WAL must be applied before the replica responds, and the replies of the members.
pub(crate) type Vouchers = (Position, Vec<(ReplicaId, ReadReply)>);

/// Lets members vouch for this replica. Reads that arrive together share the calls.
pub(crate) async fn vouched(
    shared: Arc<PipelineShared>,
    pulls: Arc<Pulls>,
    entry: GroupEntry,
    range: TimeRange,
) -> Vouchers {
    let for_round = pulls.clone();
    let send = move |entry, ranges: Vec<TimeRange>| {
        let span = ranges.iter().fold(range, |a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)));
        collect_vouchers(shared, for_round, entry, span).boxed()
    };
    let ((until, mut replies), _) = pulls.vouching.join(entry, range, ROUND_LIMITS, send).await;
    for (_, reply) in &mut replies {
        reply.narrow_to(range);
    }
    (until, replies)
}

/// Requests vouchers from members until they form a quorum with this replica.
async fn collect_vouchers(
    shared: Arc<PipelineShared>,
    pulls: Arc<Pulls>,
    entry: GroupEntry,
    range: TimeRange,
) -> Vouchers {
    let mut alone = {
        let group = shared.lock();
        QuorumRead::new(&group.core, &entry, pulls.peers_to_vouch(&group.core), ProtocolRules::ALL)
    };
    // A peer's voucher omits the batches that this replica has already pulled from that peer. They are in this
    // replica's WAL, but may not be applied yet.
    let mut covered = 0;
    while let Some(peer) = alone.next_peer() {
        let wait = patience(pulls.latencies.lock().estimate(&peer.node), VOUCH_TIMEOUT_MIN);
        let requested = async {
            let member = pulls.members()?.member(&peer)?;
            loop {
                let after = {
                    let mut group = shared.lock();
                    covered = group.core.synced_position();
                    alone.begin_request(&mut group.core, &peer)
                };
                let voucher = pulls.measured(&peer, member.vouch(entry.clone(), range, after)).await.ok()?;
                held(&shared, &mut alone, &peer, &voucher).await;
                if alone.unfinished_peer().is_none() {
                    return Some(());
                }
            }
        };
        // Cancel-safe because a member counts only after its last page.
        let in_time = timeout(wait, requested).await.ok().flatten().is_some();
        pulls.vouched(&peer, in_time);
    }
    let (until, replies) = alone.finish();
    // Batches that this replica has acknowledged are applied. Those that only others have acknowledged may be in the
    // WAL but not yet applied.
    if shared.applied.load(Ordering::Acquire) < until.max(covered) {
        let settled = shared.lock().settled();
        shared.wake.notify_one();
        if settled.await.is_err() {
            return (0, Vec::new());
        }
    }
    (until, replies)
}

/// Waits until all batches that the voucher lists are appended to this replica's WAL. Missing ones are usually on their
/// way from the writer.
async fn held(shared: &PipelineShared, alone: &mut QuorumRead, peer: &ReplicaId, voucher: &Voucher) {
    let appended = shared.lock().appended.clone();
    loop {
        let mut next_append = std::pin::pin!(appended.notified());
        // Registered before the check, so that no append in between is missed.
        next_append.as_mut().enable();
        if alone.on_voucher(&mut shared.lock().core, peer, voucher) {
            return;
        }
        next_append.await;
    }
}
