//! Counts the series of blocks by their retention: which have expired, and which a change is going to remove.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use block::{Block, BlockMeta, ReadError};
use bucket::{Bucket, is_transient};
use model::{DurationMs, TimestampMs};
use storage::chain;
use tracing::warn;
use ulid::Ulid;

use crate::schedule::{RetentionSchedule, age};

/// The retention of a tenant's series now, and after the one-day grace period.
#[derive(Debug)]
pub(crate) struct RetentionChange {
    pub(crate) in_force: RetentionSchedule,
    /// The schedule after the grace period. It has exactly one list.
    pub(crate) wanted: RetentionSchedule,
}

/// A block that can expire.
#[derive(Clone, Debug)]
pub(crate) struct SizedBlock {
    pub(crate) meta: Arc<BlockMeta>,
    pub(crate) bytes: u64,
}

/// The series of one block, counted by retention.
#[derive(Default)]
pub(crate) struct Census {
    /// Numbers of series, by the retention in force and the wanted retention.
    series: BTreeMap<(DurationMs, DurationMs), u64>,
    /// The indexes of the wanted entries that apply to at least one series.
    entries: BTreeSet<usize>,
}

/// The data that a change removes and that would stay without it.
#[derive(Debug, Default)]
pub(crate) struct RetentionLoss {
    /// The largest number of removed series in one block. A series is usually in many blocks.
    pub(crate) series: u64,
    /// Removed bytes, estimated from the share of the series in each block.
    pub(crate) bytes: u64,
    pub(crate) blocks: usize,
    /// Blocks that could not be read, or not in time.
    pub(crate) uncounted_blocks: usize,
}

/// Takes the census of a block once for each change.
#[derive(Default)]
pub(crate) struct Censuses {
    /// The census of each block, with the IDs of the schedules. The census is `None` if the block is corrupt.
    known: BTreeMap<Ulid, ([u64; 2], Option<Arc<Census>>)>,
    /// No further block is opened after this time.
    deadline: Option<Instant>,
}

impl Census {
    pub(crate) fn has_expired(&self, age: DurationMs) -> bool {
        self.series.keys().any(|(in_force, _)| *in_force <= age)
    }

    /// For each wanted retention, the shortest one in force.
    pub(crate) fn retentions(&self) -> BTreeMap<DurationMs, DurationMs> {
        let mut retentions = BTreeMap::new();
        for (in_force, wanted) in self.series.keys() {
            retentions.entry(*wanted).or_insert(*in_force);
        }
        retentions
    }

    /// Counts the series of a block. Needs about 40 bytes for each series.
    fn take(block: &Block, change: &RetentionChange) -> Result<Census, ReadError> {
        let mut series = block.postings(&[])?;
        series.sort_unstable();
        let in_force = change.in_force.decisions(block, &series)?;
        let mut census = Census::default();
        for (in_force, wanted) in in_force.iter().zip(change.wanted.decisions(block, &series)?) {
            *census.series.entry((in_force.retention, wanted.retention)).or_default() += 1;
            census.entries.insert(wanted.entry);
        }
        Ok(census)
    }
}

impl Censuses {
    /// Lets the next calls open blocks for this time.
    pub(crate) fn allow(&mut self, time: Duration) {
        self.deadline = Some(Instant::now() + time);
    }

    pub(crate) fn retain(&mut self, is_listed: impl Fn(&Ulid) -> bool) {
        self.known.retain(|ulid, _| is_listed(ulid));
    }

    /// Returns the census of a block. `None` if the block cannot be read, or the deadline has passed.
    pub(crate) async fn get(
        &mut self,
        bucket: &Bucket,
        meta: &Arc<BlockMeta>,
        change: &Arc<RetentionChange>,
    ) -> Option<Arc<Census>> {
        let ids = [change.in_force.id, change.wanted.id];
        if let Some((_, census)) = self.known.get(&meta.ulid).filter(|(known, _)| *known == ids) {
            return census.clone();
        }
        self.deadline.filter(|deadline| Instant::now() < *deadline)?;
        let source = bucket.source(meta.ulid);
        let opened = meta.clone();
        let change = change.clone();
        let take = move || Census::take(&Block::open_known(source, opened)?, &change);
        let census = match tokio::task::spawn_blocking(take).await.ok()? {
            Ok(census) => Some(Arc::new(census)),
            Err(e) if is_transient(&e) => return None,
            Err(e) => {
                warn!(block_ulid = %meta.ulid, error = chain(&e), "block cannot be read, and keeps its expired series");
                None
            }
        };
        self.known.insert(meta.ulid, (ids, census.clone()));
        census
    }

    /// What `change` removes if it takes effect `at` this time.
    pub(crate) async fn loss(
        &mut self,
        bucket: &Bucket,
        blocks: &[SizedBlock],
        change: &Arc<RetentionChange>,
        at: TimestampMs,
    ) -> RetentionLoss {
        let mut loss = RetentionLoss::default();
        for SizedBlock { meta, bytes } in blocks {
            let age = age(meta, at);
            if change.wanted.expired_id(age).is_none() || change.wanted.id == change.in_force.id {
                continue;
            }
            let Some(census) = self.get(bucket, meta, change).await else {
                loss.uncounted_blocks += 1;
                continue;
            };
            let lost = census.series.iter().filter(|((in_force, wanted), _)| *wanted <= age && age < *in_force);
            let lost: u64 = lost.map(|(_, series)| series).sum();
            if lost > 0 {
                let all: u64 = census.series.values().sum();
                loss.series = loss.series.max(lost);
                loss.bytes += u64::try_from(u128::from(*bytes) * u128::from(lost) / u128::from(all)).unwrap_or(*bytes);
                loss.blocks += 1;
            }
        }
        loss
    }

    /// The indexes of the wanted `entries` that apply to no series. `None` if that is not known.
    pub(crate) async fn unused_entries(
        &mut self,
        bucket: &Bucket,
        blocks: &[SizedBlock],
        change: &Arc<RetentionChange>,
        entries: usize,
    ) -> Option<BTreeSet<usize>> {
        let mut unused: BTreeSet<usize> = (0..entries).collect();
        for block in blocks {
            if unused.is_empty() {
                break;
            }
            let census = self.get(bucket, &block.meta, change).await?;
            unused.retain(|entry| !census.entries.contains(entry));
        }
        (!blocks.is_empty()).then_some(unused)
    }
}

impl RetentionLoss {
    /// Describes the loss in a sentence for users.
    pub(crate) fn text(&self) -> String {
        let RetentionLoss { series, blocks, uncounted_blocks, .. } = self;
        // Choose a unit that gives at most four digits.
        let unit = 1 << (self.bytes.max(1).ilog2().saturating_sub(3) / 10 * 10);
        let size = config::ByteSize(i64::try_from(self.bytes / unit * unit).unwrap_or(i64::MAX));
        let counted = match blocks {
            0 => "No stored series is removed by that.".to_owned(),
            _ => format!("That removes at least {series} series and about {size} from {blocks} blocks."),
        };
        match uncounted_blocks {
            0 => counted,
            _ if *blocks == 0 => format!("What that removes from {uncounted_blocks} blocks is not counted yet."),
            _ => format!("{counted} {uncounted_blocks} more blocks are not counted yet."),
        }
    }
}
