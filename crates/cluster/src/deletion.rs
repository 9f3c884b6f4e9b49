//! Series deletions: samples that query results omit until no node or block has them any more.

use model::{TenantId, TimeRange, TimestampMs};

use crate::{ClosedRanges, ClusterMap, Feature, Replica};

/// Samples of some series that were deleted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Deletion {
    /// A random number. A command that is proposed twice is one deletion.
    pub id: u64,
    /// Owner of the series.
    pub tenant: TenantId,
    /// A PromQL selector. This crate does not parse it.
    pub selector: String,
    /// The time range of the samples. Not empty.
    pub range: TimeRange,
    /// Blocks that are imported after this time keep their samples. Needs [`Feature::DatedDeletions`].
    pub requested: Option<TimestampMs>,
}

impl Deletion {
    pub const SELECTOR_BYTES_MAX: usize = 4 << 10;
    /// Maximum number of pending deletions without a date. Binaries that do not support dates reject a map with more.
    pub const UNDATED_MAX: usize = 256;
    /// Maximum number of pending deletions with a date. Each query checks them, and each node receives them with the
    /// map.
    pub const DATED_MAX: usize = 4096;
    /// Maximum total size of the selectors of dated deletions. A restored map has to fit into one command.
    pub const DATED_BYTES_MAX: usize = 512 << 10;

    /// The limit that these deletions exceed, with what it counts.
    pub(crate) fn exceeded_limit<'a>(all: impl Iterator<Item = &'a Deletion>) -> Option<(&'static str, usize)> {
        let mut undated = 0;
        let mut dated = 0;
        let mut dated_bytes = 0;
        for deletion in all {
            match deletion.requested {
                None => undated += 1,
                Some(_) => (dated, dated_bytes) = (dated + 1, dated_bytes + deletion.selector.len()),
            }
        }
        let limits = [
            (undated, "deletions that wait for compaction", Deletion::UNDATED_MAX),
            (dated, "deletions that wait for compaction", Deletion::DATED_MAX),
            (dated_bytes, "bytes of selectors of deletions that wait for compaction", Deletion::DATED_BYTES_MAX),
        ];
        limits.into_iter().find(|(used, _, max)| used > max).map(|(_, what, max)| (what, max))
    }

    /// The feature whose part of the map stores this deletion.
    pub(crate) fn feature(&self) -> Feature {
        if self.requested.is_some() { Feature::DatedDeletions } else { Feature::Compaction }
    }

    pub(crate) fn check(&self) -> Result<(), &'static str> {
        if self.range.mint >= self.range.maxt {
            return Err("the range of a deletion is not empty");
        }
        if self.selector.is_empty() || self.selector.len() > Deletion::SELECTOR_BYTES_MAX {
            return Err("the selector of a deletion has 1 to 4096 bytes");
        }
        Ok(())
    }
}

impl ClusterMap {
    /// Filters `ids` to the deletions whose samples no ingester holds any more, or can copy from another. `closed`
    /// returns a member's last report. A member that has not reported may hold anything.
    pub fn deletions_not_held(&self, ids: &[u64], closed: &dyn Fn(&Replica) -> Option<ClosedRanges>) -> Vec<u64> {
        let generations = self.groups_with_samples().flat_map(|group| group.generations());
        let held_since = |replica: &Replica| match closed(replica) {
            Some(closed) if closed.is_empty => TimestampMs::MAX,
            Some(closed) => closed.before,
            None => TimestampMs::MIN,
        };
        let members = generations.flat_map(|generation| &generation.members);
        let learners = self.groups_with_samples().filter_map(|group| Some(&group.learner()?.replica));
        let held_since =
            members.map(|member| &member.replica).chain(learners).map(held_since).min().unwrap_or(TimestampMs::MAX);
        let is_gone = |id: &u64| self.deletions.get(id).is_some_and(|deletion| deletion.range.maxt <= held_since);
        ids.iter().copied().filter(is_gone).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::test_cluster::TestCluster;

    #[test]
    fn a_deletion_stays_while_an_ingester_that_is_away_may_hold_its_samples() {
        let mut map = TestCluster::new(4, 3, 3).grow("a@x b@y c@z").map().clone();
        for (id, maxt) in [(1, 10), (2, 20)] {
            let tenant = TenantId::anonymous();
            let range = TimeRange::new(TimestampMs(0), TimestampMs(maxt));
            map.deletions.insert(id, Deletion { id, tenant, selector: "m".to_owned(), range, requested: None });
        }
        for (of_c, expected) in [(None, vec![]), (Some(9), vec![]), (Some(10), vec![1]), (Some(99), vec![1, 2])] {
            let closed = |replica: &Replica| {
                let before = if replica.node.as_str() == "c" { of_c? } else { 99 };
                Some(ClosedRanges { before: TimestampMs(before), is_empty: false })
            };
            assert_eq!(map.deletions_not_held(&[1, 2, 3], &closed), expected, "{of_c:?}");
        }
    }
}
