//! The leader's part in HA pairs: it passes reports to the election, and commits what that decides.

use std::sync::Arc;
use std::time::Instant;

use cluster::NodeId;
use ha_pairs::{Election, OwnerProgress, PairReport};
use parking_lot::Mutex;
use raft::RaftNode;

use crate::leader::{DecisionError, Leader};
use crate::single;

impl Leader {
    pub(crate) fn on_pair_reports(
        &self,
        node: &RaftNode,
        from: &NodeId,
        reports: Vec<PairReport>,
    ) -> Result<Vec<OwnerProgress>, DecisionError> {
        let metrics = node.metrics();
        let map = self.map();
        // A leader without a majority must redirect distributors to the next leader.
        if !metrics.is_leader || node.map_age().is_none_or(|age| age >= self.times().lease) {
            return Err(DecisionError::NotLeader(metrics.leader.filter(|_| !metrics.is_leader)));
        }
        let reply = self.with_election(|election, now| election.on_reports(&map, from, reports, now));
        reply.ok_or_else(|| DecisionError::Retry("this ruler has just become the leader".into()))
    }

    pub(crate) async fn change_pairs(&self) -> Result<(), DecisionError> {
        let map = self.map();
        match self.with_election(|election, now| election.next_command(&map, now)).flatten() {
            Some(command) => self.propose(command).await.map(drop),
            None => Ok(()),
        }
    }
}

/// The election of `narthex all`, whose only distributor calls it about once a second.
pub struct LocalElection {
    node: Arc<RaftNode>,
    started: Instant,
    /// Never locked over an await.
    election: Mutex<Election>,
}

impl LocalElection {
    pub fn new(node: Arc<RaftNode>) -> LocalElection {
        LocalElection { node, started: Instant::now(), election: Mutex::default() }
    }

    /// Records reports, and commits what follows from them.
    pub async fn report(&self, reports: Vec<PairReport>) -> Vec<OwnerProgress> {
        let map = self.node.map().borrow().clone();
        let now = self.started.elapsed();
        let Some((own, _)) = map.nodes().next() else { return Vec::new() };
        let reply = self.election.lock().on_reports(&map, own, reports, now);
        let command = self.election.lock().next_command(&map, now);
        if let Some(command) = command
            && let Err(error) = single::propose(&self.node, command).await
        {
            tracing::warn!(%error, "the owners of HA pairs cannot be changed");
        }
        reply
    }
}
