//! Builds only the histograms that `rate`, `increase` and `irate` read: those at the edges of windows and chunks.
//!
//! Within a chunk of counters, all histograms have one layout and the hint that there was no reset. So the functions need
//! only the number of the others. A chunk's header cannot be trusted for resets: the last histogram of each chunk and the
//! first of the next are built, and compared as usual.

use chunkenc::{DecodeError, HistogramSkimmer};
use model::{CounterResetHint, TimeRange};
use storage::StepWindows;

use super::DecodedHists;
use crate::error::QueryError;
use crate::hists::weight;
use crate::limits::Ticker;
use crate::node::Source;
use crate::skeletons::all_windows;
use crate::window::{FLOATS_PER_HISTOGRAM, OmittedHists, WindowFn};
use crate::{PlanState, Shortcuts};

/// A leaf with more different windows builds all histograms. Bounds the work at each edge.
const WINDOWS_MAX: usize = 4;

/// Where the windows of a leaf begin and end. An edge lies between its millisecond and the next.
#[derive(Clone, Copy, Debug)]
pub(crate) struct WindowEdges {
    windows: [Option<StepWindows>; WINDOWS_MAX],
    /// Number of histograms that are read at the end of a window: two for `irate`, else one.
    pub(crate) last_count: u16,
}

impl WindowEdges {
    /// `None` if a pipeline of the leaf reads other histograms.
    pub(crate) fn for_leaf(plan: &PlanState, leaf: usize) -> Option<WindowEdges> {
        if plan.params.shortcuts == Shortcuts::None {
            return None;
        }
        let mut edges = WindowEdges { windows: [None; WINDOWS_MAX], last_count: 1 };
        for pipeline in plan.planned.leaf_plans[leaf].pipelines.iter().map(|at| &plan.planned.pipelines[*at]) {
            let Source::Window(call) = &pipeline.source else { return None };
            match call.function {
                WindowFn::Rate | WindowFn::Increase => {}
                WindowFn::Irate => edges.last_count = 2,
                _ => return None,
            }
            let windows = all_windows(&pipeline.source, pipeline.grid, &plan.params)?;
            let is_free = |known: &Option<StepWindows>| known.is_none_or(|known| known.numbers() == windows.numbers());
            *edges.windows.iter_mut().find(|known| is_free(known))? = Some(windows);
        }
        Some(edges)
    }

    /// The edges of other windows, for the same functions.
    pub(crate) fn with_windows(mut self, windows: StepWindows) -> WindowEdges {
        self.windows = [None; WINDOWS_MAX];
        self.windows[0] = Some(windows);
        self
    }

    /// The first start and the first end of a window at or after `t`.
    fn next(&self, t: i64) -> (i64, i64) {
        let mut start = i64::MAX;
        let mut end = i64::MAX;
        for [first_end, step, count, width] in self.windows.iter().flatten().map(StepWindows::numbers) {
            let next = |first: i64| {
                let ahead = t.saturating_sub(first);
                let steps = if ahead <= 0 { 0 } else { (ahead - 1) / step + 1 };
                if steps < count { first + steps * step } else { i64::MAX }
            };
            start = start.min(next(first_end - width));
            end = end.min(next(first_end));
        }
        (start, end)
    }
}

impl DecodedHists {
    /// Adds the histograms of a chunk at the `edges` and at those of `range`, and counts the others within `range`.
    /// Windows have no staleness markers, so it adds none. Returns the number of samples in the chunk.
    pub(in crate::decode) fn skim(
        &mut self,
        mut chunk: HistogramSkimmer<'_>,
        edges: &WindowEdges,
        range: TimeRange,
        corrupt: impl Fn(DecodeError) -> QueryError,
        ticker: &mut Ticker,
    ) -> Result<usize, QueryError> {
        let mut count = 0;
        // Histograms after the last built one. `None` if the next one must be built.
        let mut pending: Option<u16> = None;
        let mut next_start = i64::MIN;
        let mut next_end = i64::MIN;
        while let Some(sample) = chunk.advance().map_err(&corrupt)? {
            ticker.tick(FLOATS_PER_HISTOGRAM)?;
            count += 1;
            let at = sample.timestamp_ms;
            self.is_unordered |= self.last_skimmed.replace(at) >= Some(at);
            let is_read = !sample.is_stale && (range.mint.0..range.maxt.0).contains(&at);
            if let Some(passed) = pending.filter(|_| !is_read || at > next_end) {
                self.build_last(&chunk, 1, passed, edges.last_count).map_err(&corrupt)?;
                pending = is_read.then_some(0);
            }
            if !is_read {
                continue;
            }
            match pending {
                Some(passed) if at <= next_start && sample.hint == CounterResetHint::NotReset => {
                    pending = Some(passed + 1);
                }
                _ => {
                    // This histogram may also be the last of another window.
                    self.build_last(&chunk, 0, pending.unwrap_or(0) + 1, edges.last_count).map_err(&corrupt)?;
                    pending = Some(0);
                }
            }
            if at > next_start.min(next_end) {
                (next_start, next_end) = edges.next(at);
            }
        }
        self.build_last(&chunk, 0, pending.unwrap_or(0), edges.last_count).map_err(&corrupt)?;
        Ok(count)
    }

    /// Whether all histograms must be built after all, because another sample lies among those that were skimmed.
    pub(in crate::decode) fn needs_all(&self, float_ts: &[i64]) -> bool {
        let is_among_omitted = |t: &i64| {
            let next = self.ts.partition_point(|at| at < t);
            (1..self.ts.len()).contains(&next) && self.omitted[next] != self.omitted[next - 1]
        };
        self.is_unordered || !self.omitted.is_empty() && float_ts.iter().any(is_among_omitted)
    }

    /// Of the `pending` histograms that end `back` samples before the current one, builds the last `built_max` and
    /// omits the others.
    fn build_last(
        &mut self,
        chunk: &HistogramSkimmer<'_>,
        back: u16,
        pending: u16,
        built_max: u16,
    ) -> Result<(), DecodeError> {
        let built = pending.min(built_max);
        let mut omitted = u64::from(pending - built);
        for back in (back..back + built).rev() {
            let (at, h) = chunk.build(back)?;
            // The histograms of a chunk have the same weight.
            let run = OmittedHists { count: omitted, weight: omitted * weight(&h) as u64 };
            self.omitted.push(self.omitted.last().map_or(run, |before| before.and(run)));
            self.push(0, at, h);
            omitted = 0;
        }
        Ok(())
    }
}
