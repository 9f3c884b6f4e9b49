//! Which blocks to merge next.
//!
//! Time is divided into windows of 8 hours, 2 days and 8 days, aligned to the epoch. The blocks within a window are merged into one,
//! the shortest windows first. In a large window, blocks with different partitions stay apart, so that several stores can
//! work on a query.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use block::BlockMeta;
use model::{DurationMs, PartitionId, TimeRange, TimestampMs};

/// Lengths of the windows. Each is a multiple of the one before.
pub const LENGTHS: [DurationMs; 3] = [DurationMs::hours(8), DurationMs::hours(2 * 24), DurationMs::hours(8 * 24)];

/// Length of the longest merged block.
pub const LENGTH_MAX: DurationMs = LENGTHS[LENGTHS.len() - 1];

/// A block spans at most the retention divided by this number, because it is deleted only when all of it has expired.
const RETENTION_PARTS: i64 = 7;

/// A block that may be merged.
#[derive(Clone, Debug)]
pub struct MergeCandidate {
    /// Its `meta.json`.
    pub meta: Arc<BlockMeta>,
    /// Bytes of all its files.
    pub bytes: u64,
    /// The partitions of its series; `None` for all.
    pub partitions: Option<Vec<PartitionId>>,
    /// Length of the longest window of its tenant.
    pub length_max: DurationMs,
}

/// Limits of a plan.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Windows that end later are left alone, because blocks may still be added to them.
    pub settled: TimestampMs,
    /// Maximum total size of the blocks that are merged at once. It limits the free space that a merge needs.
    pub bytes_max: u64,
    /// Maximum number of blocks that are merged at once. They are all open.
    pub blocks_max: usize,
    /// A tenant's blocks in a window are merged regardless of their partitions if their total size is at most this.
    pub small_window_bytes: u64,
}

/// Blocks to merge into one.
#[derive(Clone, Debug, PartialEq)]
pub struct CompactionJob {
    /// The window in which they lie.
    pub window: TimeRange,
    /// At least two.
    pub blocks: Vec<Arc<BlockMeta>>,
}

/// The longest window for blocks that are deleted after `retention`; `None`: they are kept.
pub fn length_max(retention: Option<DurationMs>) -> DurationMs {
    let allowed = retention.map_or(LENGTH_MAX, |retention| DurationMs(retention.0 / RETENTION_PARTS));
    LENGTHS.into_iter().rfind(|length| *length <= allowed).unwrap_or_default()
}

/// The next merges: for each tenant those of its shortest windows, the newest first. They do not depend on each other.
/// When they are done, there may be more.
pub fn plan(candidates: &[MergeCandidate], limits: &Limits) -> Vec<CompactionJob> {
    let mut planned: Vec<CompactionJob> = Vec::new();
    for length in LENGTHS {
        let busy: BTreeSet<_> = planned.iter().map(|job| labels(&job.blocks[0])).collect();
        let is_due = |block: &&MergeCandidate| length <= block.length_max && !busy.contains(&labels(&block.meta));
        let found = jobs(candidates.iter().filter(is_due), length, limits);
        planned.extend(found);
    }
    planned
}

/// The external labels, which name the tenant.
fn labels(meta: &BlockMeta) -> Option<&BTreeMap<String, String>> {
    meta.thanos.as_ref().map(|thanos| &thanos.labels)
}

fn jobs<'a>(
    candidates: impl Iterator<Item = &'a MergeCandidate>,
    length: DurationMs,
    limits: &Limits,
) -> Vec<CompactionJob> {
    // Group the blocks by window start and labels, because only blocks of one tenant are merged.
    let mut windows: BTreeMap<_, Vec<&MergeCandidate>> = BTreeMap::new();
    for candidate in candidates {
        let meta = &candidate.meta;
        let start = meta.min_time.div_euclid(length.0) * length.0;
        let end = start.saturating_add(length.0);
        if meta.max_time <= end && end <= limits.settled.0 {
            windows.entry((start, labels(meta))).or_default().push(candidate);
        }
    }
    let job = |((start, _), blocks): (_, Vec<&MergeCandidate>)| {
        let blocks = fitting(blocks, limits);
        let window = TimeRange::new(TimestampMs(start), TimestampMs(start) + length);
        (blocks.len() > 1).then_some(CompactionJob { window, blocks })
    };
    let parts = |(window, blocks)| by_partitions(blocks, limits).into_iter().map(move |part| (window, part));
    windows.into_iter().rev().flat_map(parts).filter_map(job).collect()
}

/// Divides the blocks of a window into those that may be merged with each other.
fn by_partitions<'a>(blocks: Vec<&'a MergeCandidate>, limits: &Limits) -> Vec<Vec<&'a MergeCandidate>> {
    if blocks.iter().map(|block| block.bytes).fold(0, u64::saturating_add) <= limits.small_window_bytes {
        return vec![blocks];
    }
    let mut parts: BTreeMap<_, Vec<&MergeCandidate>> = BTreeMap::new();
    blocks.into_iter().for_each(|block| parts.entry(&block.partitions).or_default().push(block));
    parts.into_values().collect()
}

/// The smallest blocks, as many as fit. A window may end up with several blocks that are too large to be merged.
fn fitting(mut blocks: Vec<&MergeCandidate>, limits: &Limits) -> Vec<Arc<BlockMeta>> {
    blocks.sort_by_key(|candidate| (candidate.bytes, candidate.meta.ulid));
    let mut bytes = 0u64;
    let fits = |candidate: &&&MergeCandidate| {
        bytes = bytes.saturating_add(candidate.bytes);
        bytes <= limits.bytes_max
    };
    blocks.iter().take(limits.blocks_max).take_while(fits).map(|candidate| candidate.meta.clone()).collect()
}

#[cfg(test)]
mod tests {
    use block::{BlockStats, Compaction, ThanosMeta};
    use ulid::Ulid;

    use super::*;

    const HOUR: i64 = 3_600_000;

    /// A block of `tenant` from one hour to another.
    fn candidate(name: u128, from: i64, to: i64, tenant: &str) -> MergeCandidate {
        let labels = [("tenant_id".to_owned(), tenant.to_owned())].into();
        let meta = BlockMeta {
            ulid: Ulid(name),
            min_time: from * HOUR,
            max_time: to * HOUR,
            stats: BlockStats::default(),
            compaction: Compaction::default(),
            version: 1,
            digest: None,
            thanos: Some(ThanosMeta { labels, ..ThanosMeta::default() }),
        };
        MergeCandidate { meta: Arc::new(meta), bytes: 10, partitions: None, length_max: LENGTH_MAX }
    }

    fn limits(settled: i64) -> Limits {
        let settled = TimestampMs(settled * HOUR);
        Limits { settled, bytes_max: 1000, blocks_max: 100, small_window_bytes: 0 }
    }

    /// The jobs as hours of their windows and names of their blocks.
    fn planned(candidates: &[MergeCandidate], limits: &Limits) -> Vec<(i64, i64, Vec<u128>)> {
        let one = |job: CompactionJob| {
            let names = job.blocks.iter().map(|meta| meta.ulid.0).collect();
            (job.window.mint.0 / HOUR, job.window.maxt.0 / HOUR, names)
        };
        plan(candidates, limits).into_iter().map(one).collect()
    }

    #[test]
    fn the_shortest_windows_are_merged_first_and_the_newest_of_them() {
        let mut blocks: Vec<MergeCandidate> = (0..24).map(|n| candidate(n as u128, 2 * n, 2 * n + 2, "a")).collect();
        let names = |from: u128| (from..from + 4).collect::<Vec<_>>();
        assert_eq!(planned(&blocks, &limits(16)), [(8, 16, names(4)), (0, 8, names(0))]);
        assert_eq!(planned(&blocks, &limits(15)), [(0, 8, names(0))], "the next window is not over");
        blocks = (0..6).map(|n| candidate(n as u128, 8 * n, 8 * n + 8, "a")).collect();
        assert_eq!(planned(&blocks, &limits(47)), []);
        assert_eq!(planned(&blocks, &limits(48)), [(0, 48, (0..6).collect())]);
        // Blocks of 2 days that are not aligned to anything longer than they are.
        blocks = (0..4).map(|n| candidate(n as u128, 48 * n, 48 * n + 48, "a")).collect();
        assert_eq!(planned(&blocks, &limits(192)), [(0, 192, (0..4).collect())]);
        blocks.iter_mut().for_each(|block| block.length_max = LENGTHS[1]);
        assert_eq!(planned(&blocks, &limits(192)), []);
    }

    #[test]
    fn each_tenant_has_its_own_longest_window_and_waits_for_no_other() {
        let short = |name, from| MergeCandidate { length_max: LENGTHS[0], ..candidate(name, from, from + 8, "c") };
        let [a, b] = [[1, 2], [3, 4]];
        let blocks = [
            candidate(a[0], 0, 2, "a"),
            candidate(a[1], 2, 4, "a"),
            candidate(b[0], 0, 8, "b"),
            candidate(b[1], 8, 16, "b"),
            short(5, 0),
            short(6, 8),
        ];
        assert_eq!(planned(&blocks, &limits(48)), [(0, 8, a.to_vec()), (0, 48, b.to_vec())]);
    }

    #[test]
    fn overlapping_blocks_of_one_tenant_are_merged() {
        let blocks = [
            candidate(1, 0, 2, "a"),
            candidate(2, 0, 2, "b"),
            candidate(3, 0, 2, "a"),
            candidate(4, 2, 4, "c"),
            // It crosses the end of the first window.
            candidate(5, 6, 10, "c"),
        ];
        assert_eq!(planned(&blocks, &limits(8)), [(0, 8, vec![1, 3])]);
    }

    #[test]
    fn blocks_with_different_partitions_are_merged_only_in_a_small_window() {
        let lists: [Option<&[u32]>; 7] = [Some(&[0]), Some(&[1, 2]), Some(&[0]), Some(&[1, 2]), Some(&[1]), None, None];
        let block = |(name, list): (u128, Option<&[u32]>)| {
            let partitions = list.map(|list| list.iter().copied().map(PartitionId).collect());
            MergeCandidate { partitions, ..candidate(name, 0, 2, "a") }
        };
        let blocks: Vec<MergeCandidate> = (0..).zip(lists).map(block).collect();
        let with = |small_window_bytes| planned(&blocks, &Limits { small_window_bytes, ..limits(8) });
        assert_eq!(with(69), [(0, 8, vec![5, 6]), (0, 8, vec![0, 2]), (0, 8, vec![1, 3])]);
        assert_eq!(with(70), [(0, 8, (0..7).collect())]);
    }

    #[test]
    fn a_late_block_is_merged_with_the_long_one_of_its_time() {
        let blocks = [candidate(1, 0, 192, "a"), candidate(2, 100, 102, "a")];
        assert_eq!(planned(&blocks, &limits(200)), [(0, 192, vec![1, 2])]);
    }

    #[test]
    fn what_is_merged_at_once_is_limited() {
        let mut blocks: Vec<MergeCandidate> = (0..4).map(|n| candidate(n as u128, 2 * n, 2 * n + 2, "a")).collect();
        blocks[0].bytes = 971;
        assert_eq!(planned(&blocks, &limits(8)), [(0, 8, vec![1, 2, 3])]);
        assert_eq!(planned(&blocks, &Limits { blocks_max: 2, ..limits(8) }), [(0, 8, vec![1, 2])]);
        blocks.truncate(2);
        blocks[0].bytes = 991;
        assert_eq!(planned(&blocks, &limits(8)), []);
    }

    #[test]
    fn a_block_holds_a_seventh_of_the_retention_at_most() {
        let check = |days: i64, hours: i64| {
            let found = length_max(Some(DurationMs::hours(24 * days)));
            assert_eq!(found, DurationMs::hours(hours), "{days} days");
        };
        check(2, 0);
        check(3, 8);
        check(15, 48);
        check(56, 192);
        assert_eq!(length_max(None), LENGTH_MAX);
    }
}
