//! `narthex admin recover` and `replace`: the commands for all-in-one nodes. Each skips the steps that are done, so it
//! can be repeated.

use std::time::{Duration, Instant};

use cluster::{Group, NodeId, NodeState, names};
use membership::CallError;
use proto::v1::{LeaveRequest, ResetVoterRequest, StatusReply, Voter};

use crate::recovery::progress;
use crate::{AdminClient, Error, Safety, print};

impl AdminClient {
    /// Continues from the one node of a group that has kept its disk, after the others have come back empty.
    pub async fn recover(&self, survivor: &NodeId, safety: Safety) -> Result<(), Error> {
        // If the survivor has no vote and the voters have a leader, only its group needs recovery.
        let leader = self.status_within(Duration::ZERO).await;
        let is_raft_intact =
            leader.is_ok_and(|reply| reply.status.voters.iter().all(|voter| voter.name != survivor.as_str()));
        let mut has_begun = !is_raft_intact && self.reset_voter(survivor).await?;
        let started = Instant::now();
        loop {
            if !is_raft_intact {
                // The leader rejects the restore if its map has groups already.
                match self.restore_map(Safety::Force).await {
                    Err(Error::Call(CallError::Rejected(_))) => {}
                    restored => has_begun = restored.map(|()| true)?,
                }
            }
            match self.recover_group(survivor, safety).await {
                Err(Error::Call(CallError::Rejected(status))) => {
                    let snapshot = self.snapshot().await?;
                    let group = snapshot.map.group_of(survivor).map(Group::id);
                    if let Some(id) = group.filter(|id| progress(&snapshot, *id).is_none()) {
                        return print(&format!("group {id} of {survivor} takes writes: nothing is left to recover"));
                    }
                    if !has_begun {
                        return Err(CallError::Rejected(status).into());
                    }
                    // The empty nodes take a moment to join the restored cluster.
                    self.wait_to_retry(started, Some(status)).await?
                }
                recovered => return recovered,
            }
        }
    }

    /// Makes the survivor restart with an empty Raft log, unless that is done. Returns false if another node has a Raft
    /// log too.
    async fn reset_voter(&self, survivor: &NodeId) -> Result<bool, Error> {
        let mut nodes = Vec::<(Voter, StatusReply)>::new();
        let mut addresses = self.addresses.clone();
        let mut requested = 0;
        while let Some(address) = addresses.get(requested).cloned() {
            requested += 1;
            let Ok(status) = self.ruler_status(&address).await else { continue };
            addresses
                .extend(Vec::from_iter(status.listed.iter().filter(|listed| !addresses.contains(listed)).cloned()));
            nodes.extend(status.voter.clone().map(|voter| (voter, status)));
        }
        let found = nodes.iter().find(|(voter, _)| voter.name == survivor.as_str());
        let (voter, status) = found.ok_or_else(|| Error::NotRunning(survivor.clone()))?;
        match nodes.iter().find(|(other, status)| other.id != voter.id && status.initialized) {
            Some((other, _)) if !status.initialized => {
                return Err(Error::OtherSurvivor { named: survivor.clone(), survivor: other.name.clone() });
            }
            Some(_) => return Ok(false),
            None if !status.initialized => return Ok(true),
            None => {}
        }
        let request = ResetVoterRequest { cluster: self.cluster.clone(), id: voter.id };
        let reply = async { self.client(&voter.address, self.timeout)?.reset_voter(request).await }.await;
        reply.map_err(|status| Error::Denied(format!("{survivor} keeps its Raft log: {}", status.message())))?;
        print(&format!("{survivor} restarts with an empty Raft log, and keeps its samples"))?;
        // Until its restart, the survivor may still report itself as the leader.
        let started = Instant::now();
        while !self.ruler_status(&voter.address).await.is_ok_and(|now| now.voter.is_some_and(|new| new.id != voter.id))
        {
            self.wait_to_retry(started, Some(tonic::Status::unavailable(format!("{survivor} has not restarted"))))
                .await?;
        }
        Ok(true)
    }

    /// Gives `new` the samples and the vote of `old`, whether that still runs or not.
    pub async fn replace(&self, old: &NodeId, new: &NodeId) -> Result<(), Error> {
        let map = self.snapshot().await?.map;
        let running = map.node(new).filter(|node| old != new && node.is_all_in_one() && node.state == NodeState::Up);
        let address = &running.ok_or_else(|| Error::NoSuccessor(new.clone()))?.address;
        let voters = self.status().await?.voters;
        let has_vote = |node: &NodeId| voters.iter().any(|voter| voter.name == node.as_str());
        if map.node(old).is_none() && !has_vote(old) {
            return Err(Error::UnknownNode { name: old.clone(), nodes: names(map.nodes().map(|(id, _)| id)) });
        }
        let is_spare = map.is_node_up(old) && map.group_of(old).is_none() && !map.is_node_drained(old);
        if is_spare && !has_vote(old) && has_vote(new) {
            return Err(Error::NothingToReplace(old.clone()));
        }
        // An interrupted run leaves both with a vote, and so an even number of voters.
        if has_vote(old) && has_vote(new) && !voters.len().is_multiple_of(2) {
            return Err(Error::BothVote { old: old.clone(), new: new.clone() });
        }
        if map.group_of(old).is_some() {
            // `new` may be a node that was replaced earlier and now returns.
            if map.is_node_drained(new) && map.group_of(new).is_none() {
                self.cancel_node_drain(new).await?;
            }
            self.drain_node(old, Some(new), Safety::Check).await?;
        }
        // An even number means that the vote of `old` was removed by hand.
        if has_vote(old) || voters.len().is_multiple_of(2) {
            if self.snapshot().await?.map.group_of(new).is_none() {
                return Err(Error::OtherSuccessor { old: old.clone(), new: new.clone() });
            }
            if !has_vote(new) {
                self.admit_voter(address.as_str()).await?;
            }
        }
        if has_vote(old) {
            self.remove_voter(old.as_str(), Safety::Check).await?;
        }
        self.forget(old).await?;
        print(&format!(
            "{old} is replaced: switch it off for good, and write {address} in its place into --cluster.control-plane"
        ))
    }

    /// Removes a stopped node from the cluster map. A running node leaves by itself.
    async fn forget(&self, name: &NodeId) -> Result<(), Error> {
        let map = self.snapshot().await?.map;
        let is_gone = |node: &&cluster::Node| matches!(node.state, NodeState::Down | NodeState::Lost);
        let Some(node) = map.node(name).filter(is_gone) else { return Ok(()) };
        let address = node.address.to_string();
        let node = proto::v1::Node { name: name.to_string(), incarnation: node.incarnation.0, address, program: None };
        let request = LeaveRequest { cluster: self.cluster.clone(), node: Some(node) };
        let left = self.request(|mut client| {
            let request = request.clone();
            async move { client.leave(request).await }
        });
        left.await??;
        Ok(())
    }
}
