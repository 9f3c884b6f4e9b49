//! Changes the voters while the group runs, and confirms leadership before a leader decides anything.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::BoxFuture;
use openraft::async_runtime::watch::WatchReceiver as _;
use openraft::errors::{ChangeMembershipError, ClientWriteError, LinearizableReadError, RaftError};
use openraft::raft::ClientWriteResponse;
use openraft::{Instant as _, ReadPolicy};

use crate::node::{ProposeError, RaftNode, leader};
use crate::transport::{RaftPeer, VoterId};
use crate::types::{Raft, TypeConfig, VoterRecord};

/// Maximum number of voters. More would slow down each decision and hardly make the group safer.
pub const VOTERS_MAX: usize = 7;

/// How long a new voter may take to catch up with the Raft log.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// How long a follower may take to become the leader.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A follower that has not responded for this long, four heartbeats, does not get the leadership.
const SILENCE_MAX: Duration = Duration::from_secs(2);

/// Selects a follower by its id, its last index and the time since its last response. A dead follower can still have all
/// entries, and a transfer to it would leave the group without a leader.
fn next_leader(followers: impl Iterator<Item = (u64, u64, Duration)>) -> Option<u64> {
    let responding = followers.filter(|(.., silence)| *silence < SILENCE_MAX);
    responding.max_by_key(|(_, index, silence)| (*index, Reverse(*silence))).map(|(id, ..)| id)
}

type Changes = openraft::ChangeMembers<u64, VoterRecord>;

/// Why a change of voters failed, or may have failed.
#[derive(Debug, thiserror::Error)]
pub enum ChangeVotersError {
    /// The change was not proposed, or its outcome is unknown, as with any command.
    #[error(transparent)]
    Propose(#[from] ProposeError),
    #[error("another change of voters is under way")]
    InProgress,
    /// The new voter did not receive the whole Raft log in time.
    #[error("{peer} did not catch up with the Raft log within {timeout:?}")]
    Lagging {
        peer: String,
        /// The time that the voter had to catch up.
        timeout: Duration,
    },
    /// The leader has had no response from the new voter.
    #[error("{peer} gets no vote: the leader does not reach it at {address}; check its --grpc.advertise-address")]
    Unreachable { peer: String, address: String },
    /// A voter with this name responded to the leader recently.
    #[error("node id {name} is in use by voter {id}, which responded {silence:?} ago")]
    InUse {
        name: String,
        id: VoterId,
        /// Time since its last response.
        silence: Duration,
    },
    #[error("there are {VOTERS_MAX} voters, which is the maximum")]
    TooMany,
    #[error("there is no voter {0}")]
    Unknown(VoterId),
    #[error("the last voter cannot be removed")]
    Last,
}

impl RaftNode {
    /// Whether the directory of this voter has ever belonged to a group.
    #[inline(never)]
    pub fn is_initialized(&self) -> BoxFuture<'_, Result<bool, Box<dyn std::error::Error + Send + Sync>>> {
        Box::pin(async move {
            let raft = self.raft.clone();
            Ok(self.on_own_threads(async move { raft.is_initialized().await }).await??)
        })
    }

    /// Waits until a majority confirms that this node leads, and the node has applied everything that was committed
    /// before the call. Then its map is current (ReadIndex).
    #[inline(never)]
    pub fn confirm_leadership(&self, timeout: Duration) -> BoxFuture<'_, Result<(), ProposeError>> {
        Box::pin(async move {
            let raft = self.raft.clone();
            let confirmed = async move { raft.ensure_linearizable(ReadPolicy::ReadIndex).await };
            let confirmed = self.on_own_threads(async move { tokio::time::timeout(timeout, confirmed).await });
            match confirmed.await.map_err(ProposeError::interrupted)? {
                Ok(Ok(_)) => Ok(()),
                Ok(Err(RaftError::APIError(LinearizableReadError::ForwardToLeader(to)))) => {
                    Err(ProposeError::NotLeader { leader: leader(to) })
                }
                Err(_) | Ok(Err(RaftError::APIError(LinearizableReadError::QuorumNotEnough(_)))) => {
                    Err(ProposeError::NoMajority)
                }
                Ok(Err(RaftError::Fatal(fatal))) => Err(ProposeError::Stopped(fatal.into())),
            }
        })
    }

    /// Makes a peer a voter. The peer first receives the Raft log, and gets a vote when it has caught up. If another
    /// voter has the same name, its directory must be gone, and the same step removes it. So a node never counts twice.
    /// Call this on the leader.
    #[inline(never)]
    pub fn admit_voter<'a>(
        &'a self,
        peer: &'a RaftPeer,
        in_use_for: Duration,
    ) -> BoxFuture<'a, Result<(), ChangeVotersError>> {
        Box::pin(async move {
            let metrics = self.raft.metrics().borrow_watched().clone();
            let membership = metrics.membership_config.membership().clone();
            let record = VoterRecord { name: peer.name.clone(), address: peer.address.clone() };
            let voters: BTreeSet<u64> = membership.voter_ids().collect();
            let known = membership.get_node(&peer.id.0);
            if voters.contains(&peer.id.0) && membership.get_joint_config().len() == 1 {
                if known == Some(&record) {
                    return Ok(());
                }
                tracing::info!(voter = %peer.id, name = peer.name, address = peer.address, "voter has a new address");
                return self.change_voters(Changes::SetNodes(BTreeMap::from([(peer.id.0, record)]))).await;
            }
            let namesakes: BTreeSet<u64> = membership
                .nodes()
                .filter(|(id, n)| **id != peer.id.0 && n.name == peer.name)
                .map(|(id, _)| *id)
                .collect();
            for id in namesakes.intersection(&voters) {
                let last_response =
                    metrics.heartbeat.as_ref().and_then(|responses| responses.get(id).copied().flatten());
                let silence = last_response.map(|at| at.elapsed());
                // If the voter has never responded to this leader, it was gone before the election.
                if let Some(silence) = silence.filter(|silence| *silence < in_use_for) {
                    return Err(ChangeVotersError::InUse { name: peer.name.clone(), id: VoterId(*id), silence });
                }
            }
            let replaced: BTreeSet<u64> = namesakes.intersection(&voters).copied().collect();
            if voters.len() - replaced.len() >= VOTERS_MAX {
                return Err(ChangeVotersError::TooMany);
            }
            self.add_learner(peer, CATCH_UP_TIMEOUT).await?;
            tracing::info!(voter = %peer.id, name = peer.name, ?replaced, "admitting a voter");
            let added = Changes::AddVoterIds(BTreeSet::from([peer.id.0]));
            self.change_voters(Changes::Batch(vec![added, Changes::RemoveVoters(replaced.clone())])).await?;
            // Learners of this name that never became voters.
            let learners: BTreeSet<u64> = namesakes.difference(&replaced).copied().collect();
            if learners.is_empty() { Ok(()) } else { self.change_voters(Changes::RemoveNodes(learners)).await }
        })
    }

    /// Removes a voter. Call this on the leader, which may remove itself.
    #[inline(never)]
    pub fn remove_voter(&self, id: VoterId) -> BoxFuture<'_, Result<(), ChangeVotersError>> {
        Box::pin(async move {
            let metrics = self.raft.metrics().borrow_watched().clone();
            let voters: BTreeSet<u64> = metrics.membership_config.membership().voter_ids().collect();
            if !voters.contains(&id.0) {
                return Err(ChangeVotersError::Unknown(id));
            }
            if voters.len() == 1 {
                return Err(ChangeVotersError::Last);
            }
            tracing::info!(voter = %id, "removing a voter");
            self.change_voters(Changes::RemoveVoters(BTreeSet::from([id.0]))).await
        })
    }

    /// Finishes a change of voters that an earlier leader did not finish. Until then each decision needs two
    /// majorities.
    #[inline(never)]
    pub fn finish_voter_change(&self) -> BoxFuture<'_, Result<(), ChangeVotersError>> {
        Box::pin(async move {
            let metrics = self.raft.metrics().borrow_watched().clone();
            let configs = metrics.membership_config.membership().get_joint_config().clone();
            match configs.last() {
                Some(last) if configs.len() > 1 && metrics.state.is_leader() => {
                    tracing::info!("finishing a change of voters that an earlier leader started");
                    self.change_voters(Changes::ReplaceAllVoters(last.clone())).await
                }
                _ => Ok(()),
            }
        })
    }

    /// If this node leads, transfers leadership to the follower with the longest Raft log. Without this, the others
    /// elect a leader a little later.
    #[inline(never)]
    pub fn transfer_leadership(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            self.transfer_leadership_among(|_| true).await;
        })
    }

    /// Like [`RaftNode::transfer_leadership`], to one of the followers that `is_eligible` accepts. Returns whether
    /// a transfer has begun, which needs such a follower that has just responded.
    pub async fn transfer_leadership_among(&self, is_eligible: impl Fn(&RaftPeer) -> bool) -> bool {
        let metrics = self.raft.metrics().borrow_watched().clone();
        if !metrics.state.is_leader() {
            return false;
        }
        let voters: BTreeSet<u64> =
            self.metrics().voters.into_iter().filter(is_eligible).map(|peer| peer.id.0).collect();
        let replicated = metrics.replication.into_iter().flatten();
        let followers = replicated.filter(|(id, _)| *id != self.id.0 && voters.contains(id));
        let responses = metrics.heartbeat.unwrap_or_default();
        let silence = |id| Some(responses.get(&id).copied()??.elapsed());
        let followers = followers.filter_map(|(id, last)| Some((id, last?.index, silence(id)?)));
        let Some(next) = next_leader(followers) else { return false };
        let raft = self.raft.clone();
        let transferred = self.on_own_threads(async move {
            raft.trigger().transfer_leader(next).await.map_err(|e| e.to_string())?;
            let other = |m: &openraft::RaftMetrics<TypeConfig>| !m.state.is_leader();
            raft.wait(Some(TRANSFER_TIMEOUT)).metrics(other, "another leads").await.map_err(|e| e.to_string())
        });
        match transferred.await {
            Ok(Ok(_)) => tracing::info!(to = %VoterId(next), "leadership transferred"),
            Ok(Err(error)) => tracing::debug!(error, "leadership not transferred"),
            Err(error) => tracing::debug!(error, "leadership not transferred"),
        }
        true
    }

    /// The voters that lack entries of this node's Raft log, with the last index that each has. Empty unless this node
    /// leads.
    pub fn lagging_voters(&self) -> BTreeMap<VoterId, Option<u64>> {
        let metrics = self.raft.metrics().borrow_watched().clone();
        let replicated = metrics.replication.into_iter().flatten();
        let indexes = replicated.map(|(id, last)| (VoterId(id), last.map(|log_id| log_id.index)));
        indexes.filter(|(id, index)| *id != self.id && *index < metrics.last_log_index).collect()
    }

    /// Sends the Raft log to a peer that does not vote yet, and waits until the peer holds the entry that added it.
    /// openraft's own wait ends thousands of entries earlier, so in a young group even for a peer that has received
    /// nothing.
    async fn add_learner(&self, peer: &RaftPeer, timeout: Duration) -> Result<(), ChangeVotersError> {
        let id = peer.id.0;
        let record = VoterRecord { name: peer.name.clone(), address: peer.address.clone() };
        self.change_voters(Changes::AddNodes(BTreeMap::from([(id, record)]))).await?;
        let holds_entry = move |m: &openraft::RaftMetrics<TypeConfig>| {
            let matched = m.replication.as_ref().and_then(|all| all.get(&id).copied().flatten());
            let added = m.membership_config.log_id().as_ref();
            matched.zip(added).is_some_and(|(matched, added)| matched.index >= added.index)
        };
        let raft = self.raft.clone();
        let held =
            async move { raft.wait(Some(timeout)).metrics(holds_entry, "the learner has the log").await.is_ok() };
        if self.on_own_threads(held).await.map_err(ProposeError::interrupted)? {
            return Ok(());
        }
        let metrics = self.raft.metrics().borrow_watched().clone();
        if metrics.heartbeat.is_none_or(|responses| responses.get(&id).is_some_and(Option::is_some)) {
            return Err(ChangeVotersError::Lagging { peer: peer.name.clone(), timeout });
        }
        // A learner that stayed would keep its wrong address, and features would wait for it.
        self.change_voters(Changes::RemoveNodes(BTreeSet::from([id]))).await?;
        Err(ChangeVotersError::Unreachable { peer: peer.name.clone(), address: peer.address.clone() })
    }

    async fn change_voters(&self, changes: Changes) -> Result<(), ChangeVotersError> {
        let raft: Raft = self.raft.clone();
        let changed = async move { raft.change_membership(changes, false).await };
        let changed = self.on_own_threads(async move { tokio::time::timeout(CATCH_UP_TIMEOUT, changed).await });
        match changed.await.map_err(ProposeError::interrupted)? {
            Ok(written) => outcome(written),
            Err(_) => Err(ProposeError::NoMajority.into()),
        }
    }
}

type WriteResult = Result<ClientWriteResponse<TypeConfig>, RaftError<TypeConfig, ClientWriteError<TypeConfig>>>;

fn outcome(written: WriteResult) -> Result<(), ChangeVotersError> {
    match written {
        Ok(_) => Ok(()),
        Err(RaftError::APIError(ClientWriteError::ChangeMembershipError(error))) => match error {
            ChangeMembershipError::InProgress(_) => Err(ChangeVotersError::InProgress),
            other => Err(ProposeError::Stopped(other.into()).into()),
        },
        Err(error) => Err(crate::node::propose_error(error).into()),
    }
}

#[cfg(test)]
mod tests;
