//! Finds voters that have another address than the log says. Only a leader can change the log, so after most voters
//! have moved, they must first find each other to elect one.

use std::collections::BTreeMap;
use std::sync::Arc;

use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::Dialer;

use crate::bootstrap::describe;
use crate::node::Node;
use crate::transport::{Peer, VoterId};

/// New addresses of voters, by their id and their address in the log. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct MovedVoters(Arc<Mutex<BTreeMap<(VoterId, String), String>>>);

impl MovedVoters {
    /// The peer with the address at which it was found.
    pub(crate) fn locate(&self, stored: &Peer) -> Peer {
        let found = self.0.lock().get(&(stored.id, stored.address.clone())).cloned();
        Peer { address: found.unwrap_or_else(|| stored.address.clone()), ..stored.clone() }
    }
}

impl Node {
    /// Asks the rulers at these addresses who they are. Requests to a voter among them go to the address that it names,
    /// until the log changes its address. Returns whether the log has an outdated address.
    #[inline(never)]
    pub fn find_moved_voters<'a>(
        &'a self,
        cluster: &'a str,
        dialer: &'a Dialer,
        addresses: &'a [String],
    ) -> BoxFuture<'a, bool> {
        Box::pin(async move {
            let voters = self.metrics().voters;
            for address in addresses {
                let Ok(found) = describe(dialer, address, cluster, self.peer()).await else { continue };
                if let Some(stored) = voters.iter().find(|voter| voter.id == found.peer.id) {
                    self.moved.0.lock().insert((stored.id, stored.address.clone()), found.peer.address);
                }
            }
            let mut moved = self.moved.0.lock();
            moved.retain(|(id, old), new| old != new && voters.iter().any(|v| v.id == *id && v.address == *old));
            !moved.is_empty()
        })
    }
}
