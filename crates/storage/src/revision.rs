//! The state of a store as far as a query depends on it. Comparing two states gives the time from which query results
//! may differ.

use std::collections::HashSet;

use model::{Matcher, TenantId, TimeRange, TimestampMs};

/// A request for a [`Revision`].
#[derive(Clone, Debug)]
pub struct RevisionRequest {
    /// Owner of the series.
    pub tenant: TenantId,
    /// The time of all samples that the query reads.
    pub range: TimeRange,
    /// The matchers of each selector of the query.
    pub selectors: Vec<Vec<Matcher>>,
    /// The marks of the revision that the new one will be compared with.
    pub since: Vec<WalMark>,
}

/// What a store holds in a time range. It is taken before a query reads, so that it misses no later change.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revision {
    /// The blocks, deletions and heads that determine which samples exist.
    pub parts: HashSet<RevisionPart>,
    /// The progress of each head.
    pub marks: Vec<WalMark>,
    /// The oldest sample that the heads have received after [`RevisionRequest::since`].
    pub appended_from: Option<TimestampMs>,
}

/// A block, a deletion or a head. If it changes other than by appends, it is another part.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct RevisionPart {
    /// The kind of the part. It separates the IDs of different kinds.
    pub kind: &'static str,
    /// The ID of the part within its kind.
    pub id: u128,
    /// Distinguishes the states of the part.
    pub version: u64,
    /// The time of the samples that depend on it.
    pub range: TimeRange,
}

/// A position among the batches that a replica has applied since its start.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct WalMark {
    /// The incarnation of the replica.
    pub replica: u64,
    /// Chosen at random at each start.
    pub run: u64,
    /// The WAL position of the last batch that counts.
    pub position: u64,
}

/// A head's report of its changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct HeadChanges {
    /// The progress of the head.
    pub mark: WalMark,
    /// The start of its samples. It moves when the head drops a range.
    pub held_from: TimestampMs,
    /// Its oldest sample after the requested mark of the same run, if there is such a mark and such a sample.
    pub appended_from: Option<TimestampMs>,
}

impl Revision {
    /// Adds a head. `generation` is that of its group. Without an earlier mark of its run, the head is a new part.
    pub fn add_head(&mut self, head: HeadChanges, generation: u64) {
        let range = TimeRange::new(head.held_from, TimestampMs::MAX);
        self.parts.insert(RevisionPart { kind: "head", id: head.mark.run.into(), version: generation, range });
        self.marks.push(head.mark);
        self.appended_from = self.appended_from.into_iter().chain(head.appended_from).min();
    }

    /// Adds the revision of another store.
    pub fn add(&mut self, other: Revision) {
        self.parts.extend(other.parts);
        self.marks.extend(other.marks);
        self.appended_from = self.appended_from.into_iter().chain(other.appended_from).min();
    }

    /// The time before which the samples in `range` are those of `earlier`. `range` must lie in the ranges of both
    /// requests, and this revision must have been requested with the marks of `earlier`.
    pub fn unchanged_before(&self, earlier: &Revision, range: TimeRange) -> TimestampMs {
        let changed = self.parts.symmetric_difference(&earlier.parts).filter(|part| part.range.overlaps(&range));
        changed.map(|part| part.range.mint).chain(self.appended_from).fold(range.maxt, TimestampMs::min)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_earliest_change_within_the_range_counts() {
        let range = |mint, maxt| TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        let of = |blocks: &[(i64, i64)], appended_from: Option<i64>| Revision {
            parts: blocks
                .iter()
                .map(|b| RevisionPart { kind: "block", id: 1, version: 0, range: range(b.0, b.1) })
                .collect(),
            marks: Vec::new(),
            appended_from: appended_from.map(TimestampMs),
        };
        let earlier = of(&[(0, 10), (20, 30)], Some(1));
        for (later, expected) in [
            (of(&[(0, 10), (20, 30)], None), 50),
            (of(&[(20, 30), (50, 60)], None), 50),
            (of(&[(20, 30), (40, 60)], None), 40),
            (of(&[(0, 10)], Some(45)), 20),
            (of(&[(20, 30)], Some(15)), 15),
        ] {
            assert_eq!(later.unchanged_before(&earlier, range(10, 50)), TimestampMs(expected), "{later:?}");
        }
    }
}
