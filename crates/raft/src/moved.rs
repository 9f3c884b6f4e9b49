//! Finds voters whose address differs from the one in the Raft log. Only a leader can change the Raft log, so after
//! most voters have moved, they must first find each other to elect one.

use std::collections::BTreeMap;
use std::sync::{Arc, OnceLock};

use futures::future::BoxFuture;
use parking_lot::Mutex;
use proto::Dialer;

use crate::bootstrap::describe;
use crate::node::RaftNode;
use crate::transport::{RaftPeer, VoterId};

type AddressInLog = Box<dyn Fn(VoterId) -> Option<String> + Send + Sync>;

/// The current addresses of voters. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct MovedVoters {
    /// New addresses, by the id of the voter and its address in the Raft log.
    found: Arc<Mutex<BTreeMap<(VoterId, String), String>>>,
    /// Looks up a voter's address in the Raft log. openraft keeps the links of a leader for its whole term, even when
    /// an entry changes an address.
    in_log: Arc<OnceLock<AddressInLog>>,
}

impl MovedVoters {
    pub(crate) fn follow_log(&self, address_of: impl Fn(VoterId) -> Option<String> + Send + Sync + 'static) {
        self.in_log.get_or_init(|| Box::new(address_of));
    }

    /// The peer of a link with its current address.
    pub(crate) fn locate(&self, linked: &RaftPeer) -> RaftPeer {
        let in_log = self.in_log.get().and_then(|address_of| address_of(linked.id));
        let stored = in_log.unwrap_or_else(|| linked.address.clone());
        let found = self.found.lock().get(&(linked.id, stored.clone())).cloned();
        RaftPeer { address: found.unwrap_or(stored), ..linked.clone() }
    }
}

impl RaftNode {
    /// Fetches the identities of the rulers at these addresses. Requests to a voter among them go to the address that
    /// it names, until its address in the Raft log changes. Returns whether the Raft log has an outdated address.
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
                    self.moved.found.lock().insert((stored.id, stored.address.clone()), found.peer.address);
                }
            }
            let mut moved = self.moved.found.lock();
            moved.retain(|(id, old), new| old != new && voters.iter().any(|v| v.id == *id && v.address == *old));
            !moved.is_empty()
        })
    }
}
