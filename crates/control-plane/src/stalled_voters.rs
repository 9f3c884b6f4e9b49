//! Finds voters that are behind the leader's Raft log and make no progress.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use raft::VoterId;

const STALLED_AFTER: Duration = Duration::from_secs(60);

/// The last replicated index of each lagging voter, and when it was first seen.
#[derive(Default)]
pub(crate) struct StalledVoters(BTreeMap<VoterId, (Option<u64>, Instant)>);

impl StalledVoters {
    /// Records the result of [`raft::RaftNode::lagging_voters`], and returns the stalled voters.
    pub(crate) fn update(&mut self, lagging: BTreeMap<VoterId, Option<u64>>, now: Instant) -> Vec<VoterId> {
        self.0.retain(|voter, (index, _)| lagging.get(voter) == Some(index));
        for (voter, index) in lagging {
            self.0.entry(voter).or_insert((index, now));
        }
        self.0.iter().filter(|(_, (_, since))| now - *since >= STALLED_AFTER).map(|(voter, _)| *voter).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_minute_without_progress_is_a_stall() {
        let mut voters = StalledVoters::default();
        let began = Instant::now();
        let steps = [(0, Some(1), 0), (50, Some(2), 0), (109, Some(2), 0), (110, Some(2), 1), (111, None, 0)];
        for (second, index, stalled) in steps {
            let lagging = BTreeMap::from_iter(index.map(|index| (VoterId(7), Some(index))));
            assert_eq!(voters.update(lagging, began + Duration::from_secs(second)).len(), stalled, "at {second} s");
        }
    }
}
