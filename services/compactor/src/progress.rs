//! What a compactor is doing, for the web UI.

use std::sync::Arc;

use block::Format;
use health::Problem;
use model::{TimeRange, TimestampMs};
use parking_lot::Mutex;
use ulid::Ulid;

use crate::gate::Removals;
use crate::preview::Holdings;

/// Maximum number of corrupt blocks in a report, and of characters for each. The control plane sends the report to all
/// nodes.
const CORRUPT_BLOCKS_MAX: usize = 8;
const PROBLEM_CHARS_MAX: usize = 300;

/// The merge that is under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct CurrentMerge {
    pub window: TimeRange,
    /// Blocks that become one.
    pub blocks: usize,
    /// Series written so far.
    pub series: u64,
}

/// A block that is not merged because it cannot be read.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CorruptBlock {
    pub ulid: Ulid,
    pub problem: String,
}

/// The formats of the cluster's blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FormatReport {
    /// The value of `--compactor.format`.
    pub wanted: Option<Format>,
    /// Number of Parquet blocks. It includes those that wait for their deletion, because other tools fail on them too.
    pub parquet_blocks: usize,
    pub pending_conversions: usize,
    /// Estimated savings, compared with the same samples in Prometheus' format.
    pub saved_bytes: u64,
}

/// A state of [`CompactorProgress`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ProgressReport {
    pub merge: Option<CurrentMerge>,
    /// Merges that are due, with the current one.
    pub pending_merges: usize,
    pub formats: FormatReport,
    /// The first corrupt blocks, up to a limit.
    pub corrupt: Vec<CorruptBlock>,
    /// When the last round ended without an error.
    pub last_round: Option<TimestampMs>,
}

/// The current activity and problems of a compactor. Clones share the state.
#[derive(Clone, Debug, Default)]
pub struct CompactorProgress {
    report: Arc<Mutex<ProgressReport>>,
    /// Conversions that have stopped or failed.
    format_problems: Arc<Mutex<Vec<Problem>>>,
    /// Retentions that are about to get shorter, or are not applied.
    retention_problems: Arc<Mutex<Vec<Problem>>>,
    /// Lists of `retention_by_series` that are about to get shorter, or are not applied.
    series_problems: Arc<Mutex<Vec<Problem>>>,
    holdings: Arc<Mutex<Option<Arc<Holdings>>>>,
    /// Imported blocks that are kept because they have no owner.
    owner_problem: Arc<Mutex<Option<Problem>>>,
    pub(crate) removals: Arc<Removals>,
}

impl CompactorProgress {
    pub fn report(&self) -> ProgressReport {
        self.report.lock().clone()
    }

    pub(crate) fn begin_merge(&self, window: TimeRange, blocks: usize) {
        self.report.lock().merge = Some(CurrentMerge { window, blocks, series: 0 });
    }

    pub(crate) fn add_series(&self, written: u64) {
        if let Some(merge) = &mut self.report.lock().merge {
            merge.series += written;
        }
    }

    pub(crate) fn end_merge(&self) {
        self.report.lock().merge = None;
    }

    pub(crate) fn set_pending(&self, merges: usize) {
        self.report.lock().pending_merges = merges;
    }

    pub(crate) fn set_formats(&self, formats: FormatReport, problems: Vec<Problem>) {
        self.report.lock().formats = formats;
        *self.format_problems.lock() = problems;
    }

    pub(crate) fn format_problems(&self) -> Vec<Problem> {
        self.format_problems.lock().clone()
    }

    pub(crate) fn set_corrupt<'a>(&self, blocks: impl Iterator<Item = (&'a Ulid, &'a String)>) {
        let named = blocks.take(CORRUPT_BLOCKS_MAX);
        let corrupt = named.map(|(ulid, problem)| CorruptBlock {
            ulid: *ulid,
            problem: problem.chars().take(PROBLEM_CHARS_MAX).collect(),
        });
        self.report.lock().corrupt = corrupt.collect();
    }

    pub(crate) fn retention_problems(&self) -> Vec<Problem> {
        let mut problems = self.retention_problems.lock().clone();
        problems.extend_from_slice(&self.series_problems.lock());
        problems
    }

    pub(crate) fn set_retention_problems(&self, problems: Vec<Problem>) {
        *self.retention_problems.lock() = problems;
    }

    pub(crate) fn set_series_problems(&self, problems: Vec<Problem>) {
        *self.series_problems.lock() = problems;
    }

    pub(crate) fn holdings(&self) -> Option<Arc<Holdings>> {
        self.holdings.lock().clone()
    }

    pub(crate) fn set_holdings(&self, holdings: Arc<Holdings>) {
        *self.holdings.lock() = Some(holdings);
    }

    pub(crate) fn owner_problem(&self) -> Option<Problem> {
        self.owner_problem.lock().clone()
    }

    pub(crate) fn set_owner_problem(&self, problem: Option<Problem>) {
        *self.owner_problem.lock() = problem;
    }

    pub(crate) fn end_round(&self, at: TimestampMs) {
        self.report.lock().last_round = Some(at);
    }
}
