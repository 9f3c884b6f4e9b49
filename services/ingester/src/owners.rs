//! Checks that the samples of a batch belong to this group, by the newest cluster map that the replica has.
//!
//! A writer with an older map would send samples of a partition that has moved. Queries leave out
//! a drained group, so they would not find these samples.

use std::sync::Arc;

use batch::{Batch, Section, SectionColumn};
use cluster::{ClusterMap, GroupId, Ownership};
use model::{DurationMs, SeriesId, TenantId, TimestampMs};
use replication::range::{SLACK, end_of, range_of};
use replication::replica::{NotNow, PushReply};

/// The owners of all partitions.
pub(crate) struct PartitionOwners {
    group: GroupId,
    pub(crate) map: Arc<ClusterMap>,
    /// When this process saw the last home leave the group. The largest timestamp while the group is in any home.
    homes_until: TimestampMs,
}

/// What to do with a sample.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    Own,
    /// Another group owns it.
    Foreign,
    /// The group owned the partition until this time, and its last range is due to be closed. So the group accepts no
    /// more samples from before that time, even if it has none that would have to be closed.
    Over(TimestampMs),
}

impl PartitionOwners {
    pub(crate) fn new(
        group: GroupId,
        map: Arc<ClusterMap>,
        before: Option<&PartitionOwners>,
        now: TimestampMs,
    ) -> PartitionOwners {
        let homes_until = match map.homes().involve(group) {
            true => TimestampMs::MAX,
            false => before.map_or(TimestampMs::MIN, |before| before.homes_until.min(now)),
        };
        PartitionOwners { group, map, homes_until }
    }

    /// Whether this group gets samples of the series only as a substitute.
    pub(crate) fn is_rerouted(&self, tenant: &TenantId, id: SeriesId) -> bool {
        let owners = || self.map.ownership_in(self.map.homes().get(tenant), id.partition(self.map.partition_count()));
        self.map.failover().is_some_and(|failover| owners().last().is_some_and(|owner| owner.group == failover.group))
    }

    /// Why a batch is not accepted. `None` if all of its samples belong here.
    pub(crate) fn rejection(&self, batch: &Batch, time: impl Fn() -> (TimestampMs, DurationMs)) -> Option<PushReply> {
        let (mint, maxt) = batch.time_bounds()?;
        let home = self.map.homes().get(batch.tenant());
        let mut over = None;
        for section in batch.sections() {
            let owners = &*self.map.write_owners(home, section.partition);
            let verdict = |at: i64| {
                let (now, window) = time();
                self.verdict(owners, TimestampMs(at), now, window)
            };
            // Most batches lie between two changes of owners.
            let is_own = match owners {
                // The writer has a newer map: partitions get their first owners just now.
                [] => true,
                [only] => only.group == self.group,
                _ => {
                    index_at(owners, TimestampMs(mint)) == index_at(owners, TimestampMs(maxt))
                        && verdict(mint) == Verdict::Own
                }
            };
            if is_own {
                continue;
            }
            for at in timestamps(&section) {
                match verdict(at) {
                    Verdict::Own => {}
                    Verdict::Foreign => return Some(PushReply::NotNow(NotNow::Moved)),
                    Verdict::Over(until) => over = over.max(Some(until)),
                }
            }
        }
        over.map(PushReply::Sealed)
    }

    fn verdict(&self, owners: &[Ownership], at: TimestampMs, now: TimestampMs, window: DurationMs) -> Verdict {
        let index = index_at(owners, at);
        if owners[index].group != self.group {
            return Verdict::Foreign;
        }
        match owners.get(index + 1) {
            Some(next) if is_over(next.since, now, window) => Verdict::Over(next.since),
            _ => Verdict::Own,
        }
    }

    /// Whether the group owns nothing any more, and accepts no late samples for partitions that it used to own either.
    pub(crate) fn are_over(&self, now: TimestampMs, window: DurationMs) -> bool {
        let partitions = (0..self.map.partition_count()).map(model::PartitionId);
        self.homes_until <= now
            && partitions.map(|partition| self.map.ownership(partition)).all(|owners| {
                let ends = owners.windows(2).filter(|pair| pair[0].group == self.group).map(|pair| pair[1].since);
                owners.last().is_some_and(|last| last.group != self.group)
                    && ends.into_iter().all(|end| is_over(end, now, window))
            })
    }
}

/// The owner at this time. There is always one, because the first one begins at the smallest timestamp.
fn index_at(owners: &[Ownership], at: TimestampMs) -> usize {
    owners.partition_point(|owner| owner.since <= at).saturating_sub(1)
}

/// Whether a replica closes the range in which an ownership ended, or has closed it.
fn is_over(end: TimestampMs, now: TimestampMs, window: DurationMs) -> bool {
    now >= end_of(range_of(end)) + window + SLACK
}

/// The timestamps of all samples.
fn timestamps(section: &Section<'_>) -> Vec<i64> {
    let mut all = Vec::new();
    for column in section.columns() {
        match column {
            SectionColumn::Floats(floats) => floats.for_each_run(|_, samples| all.extend(samples.map(|(at, _)| at))),
            SectionColumn::Histograms(histograms) => all.extend(histograms.map(|histogram| histogram.timestamp)),
            SectionColumn::Definitions(_) | SectionColumn::Exemplars(_) | SectionColumn::Metadata(_) => {}
        }
    }
    all
}
