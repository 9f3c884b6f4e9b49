//! Fills this replica if it is a new member of its group, or its learner (*Replace*).

use std::sync::Arc;
use std::time::Duration;

use cluster::{GenerationNumber, NodeId, Replica as ReplicaId};
use replication::fill::Filler;
use replication::replica::ReplicaEffects;
use role_api::{Members, RpcFuture};
use tokio::sync::watch;
use tracing::{info, warn};

use crate::Ingester;
use crate::group::Core;
use crate::pull::PullError;

/// How often the replica checks whether it has to be filled.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// How often a learner checks whether it has to be filled. Once it is a member, writes need all other members until it
/// is filled.
const LEARNER_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Reports to the control plane that this replica holds everything that was acknowledged before this generation.
pub type ReportFilled = Arc<dyn Fn(GenerationNumber) -> RpcFuture<()> + Send + Sync>;

impl Ingester {
    /// Fills the replica whenever it is an unfilled member, until stopped.
    pub async fn fill_loop(
        self: Arc<Ingester>,
        members: Arc<dyn Members>,
        report: ReportFilled,
        mut stop: watch::Receiver<bool>,
    ) {
        let mut last_error = None;
        loop {
            let fill = async {
                self.fill(&*members, &report, &mut last_error).await;
                let is_waiting = self.entry().is_learner(self.replica()) && !self.needs_snapshot();
                tokio::time::sleep(if is_waiting { LEARNER_CHECK_INTERVAL } else { CHECK_INTERVAL }).await;
            };
            tokio::select! {
                // Cancel-safe because a replica that is not filled starts again.
                () = fill => {}
                _ = stop.wait_for(|stopped| *stopped) => return,
            }
        }
    }

    /// Copies from one peer after the other, until enough of them fill the replica. Only the first copy is long.
    async fn fill(&self, members: &dyn Members, report: &ReportFilled, last_error: &mut Option<String>) {
        for peer in self.peers_to_copy() {
            if !self.needs_snapshot() {
                break;
            }
            match self.fill_from(members, &peer).await {
                Ok(()) => *last_error = None,
                Err(e) => {
                    if record_error(last_error, &self.replica().node, &peer.node, &e) {
                        warn!(error = last_error.as_deref(), "cannot copy the samples of a peer");
                    }
                }
            }
        }
        self.pulls.set_fill_error(last_error.clone().filter(|_| self.needs_snapshot()));
        let filled = Filler::report(&self.shared.lock().core);
        let Some(generation) = filled else { return };
        match report(generation).await {
            Ok(()) => info!(%generation, "this replica is filled"),
            // The next check reports it again.
            Err(error) => warn!(%generation, %error, "the control plane does not know yet that this replica is filled"),
        }
    }

    /// Whether this replica is a member that does not hold everything yet.
    pub fn is_filling(&self) -> bool {
        Filler::is_due(&self.shared.lock().core)
    }

    pub(crate) fn needs_snapshot(&self) -> bool {
        let group = self.shared.lock();
        Filler::is_due(&group.core) || Filler::is_empty_learner(&group.core)
    }

    fn peers_to_copy(&self) -> Vec<ReplicaId> {
        let mut group = self.shared.lock();
        let group = &mut *group;
        group.filler.snapshot_sources(&group.core)
    }

    async fn fill_from(&self, members: &dyn Members, peer: &ReplicaId) -> Result<(), PullError> {
        let member = members.member(peer).ok_or(PullError::UnknownAddress)?;
        let Some(head) = self.pull_or_copy_from(&*member, peer).await? else { return Ok(()) };
        let at = (self.clock)();
        self.change_filler(|filler, core| filler.on_snapshot(core, head, at).1).await?;
        // The merge is synced.
        self.change_filler(Filler::finish).await?;
        info!(replica = %peer, "copied the samples of a peer");
        Ok(())
    }

    async fn change_filler(
        &self,
        change: impl FnOnce(&mut Filler, &mut Core) -> ReplicaEffects<Arc<batch::Batch>>,
    ) -> Result<(), PullError> {
        {
            let mut group = self.shared.lock();
            let group = &mut *group;
            let effects = change(&mut group.filler, &mut group.core);
            group.queue_for_wal(effects);
        }
        self.settled().await
    }
}

/// Updates the error that operators see, and returns whether it has changed. A node that has lost its disk finds its
/// former self among its peers. That copy always fails, which must not hide why another one does.
fn record_error(last: &mut Option<String>, own: &NodeId, peer: &NodeId, error: &PullError) -> bool {
    if peer == own && last.is_some() {
        return false;
    }
    let error = format!("copying from {peer}: {error}");
    last.replace(error.clone()) != Some(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_former_self_of_a_node_does_not_hide_why_a_copy_fails() {
        let [own, peer] = ["own", "peer"].map(|name| NodeId::new(name).unwrap());
        let mut last = None;
        let round = [(&own, PullError::Timeout), (&peer, PullError::OutOfMemory)];
        let two_rounds = round.iter().chain(&round);
        let changes: Vec<bool> = two_rounds.map(|(from, error)| record_error(&mut last, &own, from, error)).collect();
        assert_eq!(changes, [true, true, false, false]);
        assert_eq!(last, Some(format!("copying from peer: {}", PullError::OutOfMemory)));
    }
}
