//! Starts a new Raft group: an empty voter first contacts all voters that should form the group.

use std::time::Duration;

use futures::future::BoxFuture;
use proto::Dialer;
use proto::v1::DescribeRequest;
use proto::v1::raft_client::RaftClient;
use tonic::{Code, Request, Status};

use crate::node::{InitializeError, RaftNode};
use crate::service::DESCRIBE_BYTES_MAX;
use crate::transport::{RaftPeer, VoterId};

/// Time for one peer to describe itself.
const DESCRIBE_TIMEOUT: Duration = Duration::from_secs(2);

/// What an empty voter has to do, according to the replies of all first voters.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Bootstrap {
    /// This voter has the lowest id, and has initialised the group.
    Initialized,
    /// This voter belongs to a group already. It may have been admitted a moment ago.
    AlreadyMember,
    /// All voters are empty. The one with this id, the lowest, will initialise the group.
    WaitFor(VoterId),
    /// Another voter belongs to a group. This one has to be admitted to it.
    NeedsAdmission,
    /// A voter did not reply, so the group must not be initialised yet.
    Unknown {
        /// The address of that voter.
        address: String,
        reason: String,
        /// Whether the voter rejected the request. Then a flag is wrong. Otherwise the voter may not have started yet.
        rejected: bool,
    },
    /// The list of first voters does not contain this node, or contains one twice.
    WrongList(&'static str),
    /// Two voters have one name.
    SameName { name: String, addresses: [String; 2] },
}

#[derive(Debug)]
pub(crate) struct PeerDescription {
    pub(crate) peer: RaftPeer,
    initialized: bool,
}

impl RaftNode {
    /// Tries once to initialise the group of the voters at these addresses, which include this node's own. The voter
    /// with the lowest id does so if all of them reply that they are empty. So a voter whose directory was wiped cannot
    /// start a second group besides the first.
    #[inline(never)]
    pub fn try_bootstrap<'a>(
        &'a self,
        cluster: &'a str,
        dialer: &'a Dialer,
        voters: &'a [String],
    ) -> BoxFuture<'a, Result<Bootstrap, InitializeError>> {
        Box::pin(async move {
            if self.is_initialized().await.map_err(InitializeError::Stopped)? {
                return Ok(Bootstrap::AlreadyMember);
            }
            let mut described = Vec::new();
            let mut unknown = None;
            for address in voters {
                match describe(dialer, address, cluster, self.peer()).await {
                    Ok(voter) if voter.initialized => return Ok(Bootstrap::NeedsAdmission),
                    Ok(voter) => described.push(voter),
                    Err(status) => {
                        let rejected = matches!(status.code(), Code::PermissionDenied | Code::AlreadyExists);
                        let reason = status.message().to_owned();
                        unknown = unknown.or(Some(Bootstrap::Unknown { address: address.clone(), reason, rejected }));
                    }
                }
            }
            if let Some(unknown) = unknown {
                return Ok(unknown);
            }
            let peers: Vec<RaftPeer> = described.into_iter().map(|d| d.peer).collect();
            match decide(&peers, self.peer().id) {
                Bootstrap::Initialized => match self.initialize(&peers).await {
                    Ok(()) => Ok(Bootstrap::Initialized),
                    Err(InitializeError::AlreadyInitialized) => Ok(Bootstrap::AlreadyMember),
                    Err(e) => Err(e),
                },
                other => Ok(other),
            }
        })
    }
}

/// What the voter `own` has to do if all these voters are empty.
fn decide(peers: &[RaftPeer], own: VoterId) -> Bootstrap {
    let ids: std::collections::BTreeSet<VoterId> = peers.iter().map(|peer| peer.id).collect();
    if ids.len() != peers.len() {
        return Bootstrap::WrongList("two addresses belong to the same ruler");
    }
    for (at, peer) in peers.iter().enumerate() {
        if let Some(first) = peers[..at].iter().find(|first| first.name == peer.name) {
            return Bootstrap::SameName {
                name: peer.name.clone(),
                addresses: [first.address.clone(), peer.address.clone()],
            };
        }
    }
    if !ids.contains(&own) {
        return Bootstrap::WrongList("no address belongs to this ruler");
    }
    match ids.first() {
        Some(lowest) if *lowest != own => Bootstrap::WaitFor(*lowest),
        _ => Bootstrap::Initialized,
    }
}

pub(crate) async fn describe(
    dialer: &Dialer,
    address: &str,
    cluster: &str,
    own: RaftPeer,
) -> Result<PeerDescription, Status> {
    let channel = dialer.dial(address, DESCRIBE_TIMEOUT).map_err(|e| Status::unavailable(e.to_string()))?;
    let mut client = RaftClient::new(channel).max_decoding_message_size(DESCRIBE_BYTES_MAX);
    let request = Request::new(DescribeRequest { cluster: cluster.to_owned(), sender: Some(own.into()) });
    let described = tokio::time::timeout(DESCRIBE_TIMEOUT, client.describe(request)).await;
    let reply = described.map_err(|_| Status::deadline_exceeded("no reply in time"))??.into_inner();
    let voter = reply.voter.ok_or_else(|| Status::data_loss("the reply names no voter"))?;
    Ok(PeerDescription { peer: voter.into(), initialized: reply.initialized })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_voter_with_the_lowest_id_initialises_the_group() {
        let peer = |id, name: &str| RaftPeer { id: VoterId(id), name: name.into(), address: format!("{name}:1") };
        let three = [peer(7, "a"), peer(3, "b"), peer(9, "c")];
        assert_eq!(decide(&three, VoterId(3)), Bootstrap::Initialized);
        assert_eq!(decide(&three, VoterId(7)), Bootstrap::WaitFor(VoterId(3)));
        assert_eq!(decide(&three, VoterId(1)), Bootstrap::WrongList("no address belongs to this ruler"));
        let twice = [peer(3, "b"), peer(3, "b"), peer(9, "c")];
        assert_eq!(decide(&twice, VoterId(3)), Bootstrap::WrongList("two addresses belong to the same ruler"));
        let same = [peer(3, "b"), peer(9, "c"), RaftPeer { address: "d:1".into(), ..peer(4, "b") }];
        let addresses = ["b:1", "d:1"].map(str::to_owned);
        assert_eq!(decide(&same, VoterId(9)), Bootstrap::SameName { name: "b".into(), addresses });
    }
}
