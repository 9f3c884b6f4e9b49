//! Limits how often a leader hands over to another ruler, because each transfer interrupts commits.

use std::time::{Duration, Instant};

use parking_lot::Mutex;
use raft::{RaftNode, RaftPeer};

/// The handovers of one ruler for one reason.
pub(crate) struct Handover {
    reason: &'static str,
    pause: Duration,
    /// When the last transfer ended. The lock guards a copy, and is never held over an await.
    last: Mutex<Option<Instant>>,
}

impl Handover {
    pub(crate) fn new(reason: &'static str, pause: Duration) -> Handover {
        Handover { reason, pause, last: Mutex::default() }
    }

    /// Transfers leadership to a follower that `is_eligible` accepts. Returns whether a transfer has begun.
    ///
    /// Only then does the pause begin. A leader that waits for its disk may have no recent response of any follower,
    /// and have one a moment later.
    pub(crate) async fn attempt(&self, node: &RaftNode, is_eligible: impl Fn(&RaftPeer) -> bool) -> bool {
        let is_paused = self.last.lock().is_some_and(|at| at.elapsed() < self.pause);
        if is_paused || !node.transfer_leadership_among(is_eligible).await {
            return false;
        }
        *self.last.lock() = Some(Instant::now());
        tracing::warn!(reason = self.reason, "this ruler has asked another one to become the Raft leader");
        true
    }
}
