//! Gives the sender of `remote_write` the group of the ingester in the same process.

use std::sync::Arc;

use cluster::{ClusterMap, Replica};
use futures::FutureExt;
use model::DurationMs;
use remote_write_sender::{SenderGroup, SenderMembership, WalCoverage};
use replication::takes_part;
use role_api::{Members, RpcError, RpcFuture, SendingStatus};
use tokio::sync::watch;

use crate::{Ingester, PeerStatus};

/// A member whose pulls from all peers have failed for this long may lack samples.
const PULL_AGE_MAX: DurationMs = DurationMs::secs(10);

pub(crate) struct SendingGroup {
    pub(crate) ingester: Arc<Ingester>,
    pub(crate) members: Arc<dyn Members>,
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
}

impl SenderGroup for SendingGroup {
    fn membership(&self) -> SenderMembership {
        let state = self.ingester.state();
        let status = self.ingester.status();
        let now = self.ingester.now();
        let is_stuck =
            |peer: &PeerStatus| peer.failure.is_some() && peer.pulled.is_none_or(|at| now - at > PULL_AGE_MAX);
        let pulls_fail = !status.peers.is_empty() && status.peers.values().all(is_stuck);
        // The first pulls bring the batches whose samples were written during the copy, and may be in it.
        let has_pulled = status.peers.values().all(|peer| peer.pulled.is_some() || peer.failure.is_some());
        let has_copied = status.copying.is_none() && !self.ingester.needs_snapshot();
        // A batch can be durable before the cover that stands for it.
        let appended = self.ingester.shared.lock().core.appended_state().clone();
        let only_pulls = has_copied && has_pulled && appended.entry.is_learner(self.ingester.replica());
        SenderMembership {
            gained_at: self.map.borrow().last_gain(self.ingester.replica(), now + DurationMs::secs(2)),
            has_left: !takes_part(&appended.entry, self.ingester.replica()),
            pulled: only_pulls.then_some(WalCoverage { end: appended.data_position, covers: appended.covers }),
            is_filling: status.is_filling || state.entry.is_learner(self.ingester.replica()),
            is_receiving: status.wal_failure.is_none(),
            pulls_fail,
            peers: status.peers.into_keys().collect(),
            coverage: WalCoverage { end: state.data_position, covers: state.covers },
        }
    }

    fn exchange(&self, peer: &Replica, own: SendingStatus) -> RpcFuture<SendingStatus> {
        match self.members.member(peer) {
            Some(member) => member.sending(own),
            None => futures::future::ready(Err(RpcError(format!("the address of {peer} is unknown")))).boxed(),
        }
    }
}
