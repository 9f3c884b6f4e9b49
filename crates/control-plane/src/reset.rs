//! Lets the one all-in-one node that has kept its disk found a new control plane with the empty nodes. Its Raft log can
//! never get a majority again, so the node moves it away and restarts. The new leader then restores the node's cluster
//! map.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use process::clock;
use proto::Dialer;
use raft::RaftNode;
use tokio::sync::watch;

use crate::founders;

pub(crate) struct Reset {
    pub(crate) cluster: String,
    pub(crate) node: Arc<RaftNode>,
    /// The directory of the Raft log.
    pub(crate) dir: PathBuf,
    pub(crate) dialer: Dialer,
    pub(crate) listed: Vec<String>,
    pub(crate) lease: Duration,
    pub(crate) has_all_roles: bool,
    pub(crate) is_requested: watch::Sender<bool>,
}

impl Reset {
    /// Requests the reset. The error says why the node keeps its Raft log.
    pub(crate) async fn request(&self, id: u64) -> Result<(), String> {
        let own = self.node.peer();
        if !self.has_all_roles {
            return Err(format!("{} is a separate ruler, and this command is for all-in-one nodes", own.name));
        }
        if own.id.0 != id {
            return Ok(());
        }
        if self.node.map_age().is_some_and(|age| age < self.lease) {
            return Err(format!("{} has just reached a majority of the voters", own.name));
        }
        // After `admin replace`, a voter can be missing in the list with which this process was started.
        let voters =
            self.node.metrics().voters.into_iter().filter(|voter| voter.id != own.id).map(|voter| voter.address);
        let addresses = Vec::from_iter(BTreeSet::from_iter(self.listed.iter().cloned().chain(voters)));
        let replies = founders::fetch_statuses(&self.dialer, &self.cluster, &addresses).await;
        for (address, reply) in addresses.iter().zip(replies) {
            let reply = reply.map_err(|reason| {
                format!(
                    "{address} does not respond ({reason}), and may still have its data: start it, with an empty disk \
                     if that is lost. If it was replaced, restart {} with the current --cluster.control-plane",
                    own.name
                )
            })?;
            if reply.initialized && reply.voter.is_none_or(|voter| voter.id != id) {
                return Err(format!("the node at {address} is not empty"));
            }
        }
        tracing::warn!("an operator lets the cluster continue from this node; it restarts with an empty Raft log");
        self.is_requested.send_replace(true);
        Ok(())
    }

    /// Moves the Raft log away, if that was requested. The Raft node must have stopped.
    pub(crate) fn finish(&self) {
        if !*self.is_requested.borrow() {
            return;
        }
        let kept = self.dir.with_extension(format!("before-recovery-{}", clock::now().0 / 1000));
        match std::fs::rename(&self.dir, &kept) {
            Ok(()) => {
                tracing::info!(to = %kept.display(), "the Raft log is moved; delete it when the cluster is repaired")
            }
            Err(error) => tracing::error!(dir = %self.dir.display(), %error, "moving the Raft log failed"),
        }
    }
}
