//! Summaries of long windows. A later evaluation of the query takes most samples from them, and reads only the newest.
//!
//! The summaries of a leaf divide its time in three. Later windows begin in the first part, so all its samples are
//! kept. Every window has the whole second part, so that is reduced like one cell of a skeleton. The third part is read
//! from storage each time. The caller decides whether the samples of the first two are still those of storage.

mod histograms;
mod series;

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use model::{DurationMs, Matcher, TimeRange, TimestampMs};
use storage::{Series, SkeletonUse, StepWindows, WantedLabels, WantedSamples};

use crate::column::Grid;
use crate::decode::{DecodedSeries, Wanted, WindowEdges};
use crate::limits::Ticker;
use crate::node::Source;
use crate::skeletons::{all_windows, needs_sums};
use crate::{Leaf, Plan, QueryError, QueryParams, Shortcuts};
use histograms::HistogramSummary;
use series::Summary;

/// A shorter window has about as few chunks as its newest samples have.
const WINDOW_MIN: DurationMs = DurationMs::mins(90);

/// The usual distance between evaluations.
const INTERVAL: DurationMs = DurationMs::secs(30);

/// The summaries of all series of a leaf.
#[derive(Debug)]
pub struct Summaries {
    content: Content,
    /// The time range of the samples that the summaries replace.
    range: TimeRange,
    /// All samples before this time are kept.
    reduced_from: TimestampMs,
    /// Sorted by id, once the recording has ended.
    series: Vec<Summary>,
    memory: limits::Reservation,
}

/// Which series summaries have, and what they know besides the edges, the extremes and the count.
#[derive(Debug, PartialEq, Eq)]
struct Content {
    matchers: Vec<Matcher>,
    narrowed_by: Vec<Matcher>,
    has_falls: bool,
    has_sums: bool,
    /// [`WindowEdges::last_count`]. `None` if the functions cannot read summaries of histograms.
    last_histograms: Option<u16>,
}

/// What the workers of a leaf do with summaries.
#[derive(Debug)]
pub(crate) enum SummaryMode {
    Reuse(Arc<Summaries>),
    Record(Box<Recording>),
}

#[derive(Debug)]
pub(crate) struct Recording {
    /// The first millisecond that the leaf reads.
    mint: TimestampMs,
    /// The time of the samples that are reduced.
    reduced: TimeRange,
    /// Every window that may use the summaries begins and ends where one of these does.
    windows: StepWindows,
    keeps_falls: bool,
    bytes_max: usize,
    /// `None` after a series that has no summary, or whose summary does not fit into memory. The lock is held to add
    /// one series.
    summaries: Mutex<Option<Summaries>>,
}

impl Summaries {
    /// The time range of the samples that the summaries replace.
    pub fn range(&self) -> TimeRange {
        self.range
    }

    /// The series with samples from `mint` on, sorted by id and without chunks. Storage does not return those that have
    /// ended.
    pub fn series_from(&self, mint: TimestampMs) -> Vec<Series> {
        let within = self.series.iter().filter(|summary| summary.last() >= Some(mint.0));
        within.map(|summary| Series { id: summary.id, labels: summary.labels.clone(), chunks: Vec::new() }).collect()
    }
}

impl Plan {
    /// How far the windows of a leaf can move until its summaries must be recorded again. `None` if it can have none.
    pub fn summary_lifetime(&self, leaf: usize) -> Option<DurationMs> {
        lifetime(self.common_time(leaf)?, self.leaves()[leaf].range)
    }

    /// Lets the workers of a leaf take old samples from `summaries`. Returns what is left to select, or `None` if they
    /// do not fit the leaf. The workers must also get [`Summaries::series_from`], merged with that selection.
    pub fn reuse_summaries(&self, leaf: usize, summaries: &Arc<Summaries>) -> Option<Leaf> {
        let common = self.common_time(leaf)?;
        let wanted = &self.leaves()[leaf];
        let fits = summaries.range.mint <= wanted.range.mint
            && common.mint <= summaries.reduced_from
            && summaries.range.maxt <= common.maxt
            && summaries.content == self.content(leaf);
        if !fits {
            return None;
        }
        self.state.summaries[leaf].set(SummaryMode::Reuse(Arc::clone(summaries))).ok()?;
        let range = TimeRange::new(summaries.range.maxt, wanted.range.maxt);
        Some(Leaf { range, samples: WantedSamples::All, ..wanted.clone() })
    }

    /// Lets the workers of a leaf record summaries of the samples before `until`, in at most `bytes_max` of `memory`.
    /// Returns what to select in place of the leaf, or `None` if summaries would stand for too little.
    pub fn record_summaries(
        &self,
        leaf: usize,
        until: TimestampMs,
        memory: &limits::Budget,
        bytes_max: usize,
    ) -> Option<Leaf> {
        let common = self.common_time(leaf)?;
        let wanted = &self.leaves()[leaf];
        let until = until.min(common.maxt);
        let reduced_from = common.mint + self.summary_lifetime(leaf)?;
        if until.0 < common.mint.0.midpoint(common.maxt.0) {
            return None;
        }
        // Skeletons and omitted histograms must fit every window that may use the summaries.
        let count = (reduced_from.0 - wanted.range.mint.0).max(wanted.range.maxt.0 - until.0) + 1;
        let skeletons = wanted.samples.windows().map(|windows| windows.skeletons);
        let width = until.0 - wanted.range.mint.0;
        let windows = StepWindows::new(until.0 - 1, 1, count, width, skeletons.unwrap_or(SkeletonUse::Never))?;
        let samples = if skeletons.is_some() { WantedSamples::Windows(windows) } else { WantedSamples::All };
        let content = self.content(leaf);
        let keeps_falls = content.has_falls;
        let range = TimeRange::new(wanted.range.mint, until);
        let summaries = Summaries { content, range, reduced_from, series: Vec::new(), memory: memory.reservation() };
        let reduced = TimeRange::new(reduced_from, until);
        let recording = Recording {
            mint: range.mint,
            reduced,
            windows,
            keeps_falls,
            bytes_max,
            summaries: Mutex::new(Some(summaries)),
        };
        self.state.summaries[leaf].set(SummaryMode::Record(Box::new(recording))).ok()?;
        Some(Leaf { samples, labels: WantedLabels::All, ..wanted.clone() })
    }

    /// Returns what the workers of a leaf have recorded. Call it when the query has its result. `None` if a series has
    /// histograms of which a function needs all, or if the memory was too small.
    pub fn take_summaries(&self, leaf: usize) -> Option<Summaries> {
        let SummaryMode::Record(recording) = self.state.summaries[leaf].get()? else { return None };
        let mut summaries = recording.lock().take()?;
        summaries.series.sort_unstable_by_key(|summary| summary.id);
        summaries.series.shrink_to_fit();
        Some(summaries)
    }

    fn common_time(&self, leaf: usize) -> Option<TimeRange> {
        // Downsampled and deduplicated samples depend on the range that is read.
        if self.params().names_functions {
            return None;
        }
        let planned = &self.state.planned;
        let pipelines = planned.leaf_plans[leaf].pipelines.iter().map(|at| &planned.pipelines[*at]);
        common_time(pipelines.map(|p| (&p.source, p.grid)), planned.leaves[leaf].range, self.params())
    }

    fn content(&self, leaf: usize) -> Content {
        let planned = &self.state.planned;
        let of_leaf = &planned.leaf_plans[leaf];
        let pipelines = || of_leaf.pipelines.iter().map(|at| &planned.pipelines[*at]);
        let mut windows = pipelines().filter_map(|p| all_windows(&p.source, p.grid, self.params()));
        Content {
            matchers: planned.leaves[leaf].matchers.clone(),
            narrowed_by: of_leaf.narrowed_by.clone(),
            has_falls: windows.any(|windows| windows.skeletons == SkeletonUse::Falls),
            has_sums: pipelines().any(|pipeline| needs_sums(&pipeline.source)),
            last_histograms: WindowEdges::for_leaf(&self.state, leaf).map(|edges| edges.last_count),
        }
    }
}

/// Whether a selector that reads `range` could get summaries in a leaf of its own.
pub(crate) fn suit(source: &Source, grid: Grid, range: TimeRange, params: &QueryParams) -> bool {
    common_time([(source, grid)], range, params).and_then(|common| lifetime(common, range)).is_some()
}

/// The time that all windows of the sources have, if it is long and all their functions can read summaries.
fn common_time<'a>(
    sources: impl IntoIterator<Item = (&'a Source, Grid)>,
    range: TimeRange,
    params: &QueryParams,
) -> Option<TimeRange> {
    if params.shortcuts != Shortcuts::Skeletons {
        return None;
    }
    let mut mint = i64::MIN;
    let mut maxt = i64::MAX;
    for (source, grid) in sources {
        let windows = all_windows(source, grid, params)?;
        if !matches!(source, Source::Window(_)) || windows.skeletons == SkeletonUse::Never {
            return None;
        }
        let [first_end, step, count, width] = windows.numbers();
        mint = mint.max(first_end + (count - 1) * step - width + 1);
        maxt = maxt.min(first_end + 1);
    }
    let is_read = range.mint.0 <= mint && maxt <= range.maxt.0;
    (is_read && maxt.saturating_sub(mint) >= WINDOW_MIN.0).then(|| TimeRange::new(TimestampMs(mint), TimestampMs(maxt)))
}

/// `None` if too much of `range` lies outside of the `common` time of its windows.
fn lifetime(common: TimeRange, range: TimeRange) -> Option<DurationMs> {
    let length = common.maxt.0 - common.mint.0;
    // Each evaluation pays for the two edges, and one in a lifetime for the whole window. This minimises the sum.
    let lifetime = length.saturating_mul(INTERVAL.0).isqrt();
    let edges = range.maxt.0.saturating_sub(range.mint.0).saturating_sub(length);
    (edges <= 2 * lifetime).then_some(DurationMs(lifetime))
}

impl SummaryMode {
    /// Takes the place of [`DecodedSeries::fill`].
    pub(crate) fn fill(
        &self,
        decoded: &mut DecodedSeries,
        series: &Series,
        wanted: &Wanted,
        ticker: &mut Ticker,
    ) -> Result<usize, QueryError> {
        match self {
            SummaryMode::Record(recording) => {
                let edges = wanted.edges.map(|edges| edges.with_windows(recording.windows));
                let count = decoded.fill(series, &Wanted { edges, ..*wanted }, ticker)?;
                if edges.is_some() || decoded.hists_with_markers(false).ts.is_empty() {
                    recording.add(series, decoded);
                } else {
                    *recording.lock() = None;
                }
                Ok(count)
            }
            SummaryMode::Reuse(summaries) => {
                let range = TimeRange::new(summaries.range.maxt, wanted.range.maxt);
                let count = decoded.fill(series, &Wanted { range, windows: None, ..*wanted }, ticker)?;
                let Ok(at) = summaries.series.binary_search_by_key(&series.id, |summary| summary.id) else {
                    return Ok(count);
                };
                let summary = &summaries.series[at];
                let samples = summary.samples_from(wanted.range.mint);
                decoded.prepend(samples, summary.omitted);
                let none = HistogramSummary::default();
                let hists = summary.histograms.as_deref().unwrap_or(&none).samples_from(wanted.range.mint);
                decoded.prepend_hists(hists, wanted, ticker)?;
                let kept = samples.ts.len() + hists.ts.len();
                ticker.tick(kept)?;
                Ok(count + kept)
            }
        }
    }
}

impl Recording {
    fn add(&self, series: &Series, decoded: &DecodedSeries) {
        if self.lock().is_none() {
            return;
        }
        let summary = Summary::from_series(series, decoded, self.mint, self.reduced, self.keeps_falls);
        let mut recorded = self.lock();
        let Some(summaries) = &mut *recorded else { return };
        let Some(summary) = summary else { return *recorded = None };
        if summary.last().is_none() {
            return;
        }
        let bytes = summaries.memory.bytes() + summary.memory_bytes();
        if bytes > self.bytes_max || summaries.memory.try_resize_leaving(bytes, 0).is_err() {
            return *recorded = None;
        }
        summaries.series.push(summary);
    }

    fn lock(&self) -> MutexGuard<'_, Option<Summaries>> {
        // If a worker panics, the query fails and the evaluator discards its summaries.
        self.summaries.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
