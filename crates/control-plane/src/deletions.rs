//! The leader's part in forgetting deletions. A compactor knows the blocks; only the leader knows what ingesters hold.

use cluster::{ClosedRanges, ClusterCommand, Replica};
use model::TimestampMs;

use crate::leader::Leader;

impl Leader {
    /// Filters a command that a node reports: removes from `ForgetDeletions` the deletions whose samples an ingester
    /// may still hold. The compactor reports them again in each round.
    pub(crate) fn without_held_deletions(&self, command: ClusterCommand) -> ClusterCommand {
        let ClusterCommand::ForgetDeletions { ids } = command else { return command };
        let map = self.map();
        let not_held = self.with_settled_reports(|reports| {
            let closed = |member: &Replica| {
                let status = reports.status_of(member)?;
                Some(ClosedRanges { before: TimestampMs(status.closed_before_ms), is_empty: status.empty })
            };
            map.deletions_not_held(&ids, &closed)
        });
        ClusterCommand::ForgetDeletions { ids: not_held.unwrap_or_default() }
    }
}
