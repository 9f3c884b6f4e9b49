//! Decides whether storage may skip chunks, or replace them by skeletons.

use chunkenc::CELL_MS;
use model::{DurationMs, TimestampMs};
use storage::{SkeletonUse, StepWindows};

use crate::column::Grid;
use crate::node::Source;
use crate::window::{WindowEnd, WindowFn};
use crate::{Plan, QueryParams, starts};

/// A skeleton covers up to two days. Over less than this, the chunks have about as few samples.
const RANGE_MIN: DurationMs = DurationMs::hours(6);
/// Few chunks lie within a shorter gap between windows.
const GAP_MIN: DurationMs = DurationMs::mins(20);

/// Which samples storage may leave out.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shortcuts {
    /// Storage leaves out nothing: the plain path. Each series is also computed by itself, at all steps.
    None,
    /// The chunks that no window reads.
    SkipChunks,
    /// The chunks that no window reads, and the samples that skeletons omit.
    Skeletons,
}

impl Shortcuts {
    /// All variants, in the order of their numbers.
    pub(crate) const ALL: [Shortcuts; 3] = [Shortcuts::None, Shortcuts::SkipChunks, Shortcuts::Skeletons];
}

/// Why a query reads no skeletons, from the most to the least fundamental reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Obstacle {
    Function,
    ShortRange,
    Steps,
    Shared,
    Blocks,
}

impl Plan {
    /// Why no skeletons were read, if none were. With several selectors, the reason is that of the one that came
    /// closest.
    pub fn why_no_skeletons(&self) -> &'static str {
        let params = self.params();
        let planned = &self.state.planned;
        let obstacles =
            planned.pipelines.iter().map(|pipeline| match all_windows(&pipeline.source, pipeline.grid, params) {
                None => Obstacle::Function,
                Some(windows) => {
                    obstacle(&windows).unwrap_or_else(|| match planned.leaf_plans[pipeline.leaf].windows {
                        None => Obstacle::Shared,
                        Some(_) => Obstacle::Blocks,
                    })
                }
            });
        match (params.shortcuts, obstacles.max()) {
            (_, None) => "the query reads no series",
            (Shortcuts::None, _) => "the request has pushdown=false",
            (Shortcuts::SkipChunks, _) => "a series has histograms, or samples of the same time in several blocks",
            (_, Some(Obstacle::Function)) => "the function needs all samples",
            (_, Some(Obstacle::ShortRange)) => "the query reads less than 6 hours",
            (_, Some(Obstacle::Steps)) => "windows do not end on the half hour, or begin over a minute before one",
            (_, Some(Obstacle::Shared)) => "the query reads a selector with different windows, over at most a day",
            (_, Some(Obstacle::Blocks)) => {
                "the samples are in no merged block with skeletons that fit, or deletions or replicas change them"
            }
        }
    }
}

/// The windows of a source, if storage can return less for them than all samples.
pub(crate) fn windows_of(source: &Source, grid: Grid, params: &QueryParams) -> Option<StepWindows> {
    let mut windows = all_windows(source, grid, params).filter(|_| params.shortcuts != Shortcuts::None)?;
    let [.., width] = windows.numbers();
    let may_fit = match obstacle(&windows) {
        None => true,
        // Whole skeletons may lie between the edges of long windows.
        Some(Obstacle::Steps) => width >= RANGE_MIN.0,
        Some(_) => false,
    };
    if !may_fit || params.shortcuts != Shortcuts::Skeletons {
        windows.skeletons = SkeletonUse::Never;
    }
    (windows.skeletons != SkeletonUse::Never || windows.gap_ms() >= GAP_MIN.0).then_some(windows)
}

/// Whether a source reads the sums of omitted samples.
pub(crate) fn needs_sums(source: &Source) -> bool {
    matches!(source, Source::Window(call) if matches!(call.function, WindowFn::Sum | WindowFn::Avg))
}

/// `None` if the source also depends on samples outside of its windows.
pub(crate) fn all_windows(source: &Source, grid: Grid, params: &QueryParams) -> Option<StepWindows> {
    let (end, width, skeletons) = match source {
        Source::Instant { end, lookback } | Source::Timestamp { end, lookback } => {
            (*end, *lookback, SkeletonUse::Newest)
        }
        Source::Window(call) => {
            let reads_starts = params.options.start_timestamps && starts::applies_to(call.function);
            if reads_starts || call.extension.is_some() || call.samples_until.is_some() {
                return None;
            }
            (call.spec.end, call.spec.range, skeleton_use(call.function))
        }
        Source::Start { .. } | Source::Smoothed { .. } | Source::Info { .. } => return None,
    };
    let count = if matches!(end, WindowEnd::At(_)) { grid.count.min(1) } else { grid.count };
    StepWindows::new(end.for_step(grid.start), grid.step, i64::try_from(count).ok()?, width, skeletons)
}

fn skeleton_use(function: WindowFn) -> SkeletonUse {
    use WindowFn as F;
    match function {
        F::Rate | F::Increase | F::Resets => SkeletonUse::Falls,
        F::Delta | F::Irate | F::Idelta | F::Sum | F::Avg | F::Count | F::Min | F::Max => SkeletonUse::Summary,
        F::First | F::Last | F::TsOfFirst | F::TsOfLast | F::Present => SkeletonUse::Summary,
        F::TsOfMin | F::TsOfMax | F::Stddev | F::Stdvar | F::Mad | F::Quantile | F::Changes => SkeletonUse::Never,
        F::Deriv | F::PredictLinear | F::DoubleExponentialSmoothing => SkeletonUse::Never,
    }
}

/// `None` if skeletons fit, apart from those at the edges of a single long window.
fn obstacle(windows: &StepWindows) -> Option<Obstacle> {
    let [_, step, count, width] = windows.numbers();
    let span = (count - 1) * step;
    let fits_everywhere = || step % CELL_MS == 0 && windows.fit(TimestampMs(i64::MIN), TimestampMs(i64::MAX));
    if windows.skeletons == SkeletonUse::Never {
        Some(Obstacle::Function)
    } else if span + width < RANGE_MIN.0 {
        Some(Obstacle::ShortRange)
    } else if width - span >= RANGE_MIN.0 || fits_everywhere() {
        None
    } else {
        Some(Obstacle::Steps)
    }
}
