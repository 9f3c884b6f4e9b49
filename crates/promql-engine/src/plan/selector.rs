//! Plans selectors: which samples they read, and where their windows end.

use std::sync::Arc;

use model::{METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs};
use promql::ast::{AtModifier, Edges, Expr, Pos, Subquery, VectorSelector};
use promql::duration::NS_PER_MS;
use storage::SampleUse;

use super::{BuiltKind, Changes, PlannedVector, Planner, Scope, StorageRange};
use crate::column::Grid;
use crate::error::QueryError;
use crate::extended::Extension;
use crate::invariant::unparen;
use crate::node::{Node, Pipeline, SinkSpec, Source};
use crate::steps::Readers;
use crate::window::{ExactEnd, WindowEnd, WindowFn, WindowSpec};

/// What a selector returns of a sample.
#[derive(Clone, Copy)]
pub(super) enum Instant {
    Value,
    Timestamp,
    Start,
}

impl Planner<'_> {
    /// Returns the window end of a selector at the steps of `grid`, and its matchers.
    pub(super) fn selector(
        &mut self,
        selector: &VectorSelector,
        grid: Grid,
    ) -> Result<(ExactEnd, Vec<Matcher>), QueryError> {
        let offset = self.times.offset_ns(selector.offset.as_ref())?;
        let ending = self.ending(selector.at, offset, grid, self.moved_ns);
        if let Some(at) = self.at_timestamp(selector.at) {
            let ahead = if selector.edges == Edges::Smoothed { self.params.lookback.0 } else { 0 };
            let last = at.saturating_sub(offset / NS_PER_MS).saturating_add(ahead);
            let unmoved = self.ending(selector.at, offset, grid, 0);
            let moved_by = ending.end.for_step(grid.start).saturating_sub(unmoved.end.for_step(grid.start));
            self.storage_range = StorageRange { until: self.within_param.then_some(last), moved_by };
        }
        Ok((ending, selector.matchers.clone()))
    }

    /// The timestamp that `@` refers to, in milliseconds. See `Planner::within_param`.
    fn at_timestamp(&self, at: Option<AtModifier>) -> Option<i64> {
        at.filter(|at| !self.within_param || matches!(at, AtModifier::Timestamp(_))).map(|at| self.at(at))
    }

    /// The window end for an offset of `offset_ns`. As Prometheus: `@` is converted to an offset from the first step,
    /// shifted by `moved_ns` and truncated to milliseconds.
    fn ending(&self, at: Option<AtModifier>, offset_ns: i64, grid: Grid, moved_ns: i64) -> ExactEnd {
        let Some(at) = self.at_timestamp(at) else {
            return ExactEnd { end: WindowEnd::Before(offset_ns / NS_PER_MS), offset_ns: i128::from(offset_ns) };
        };
        let to_first = (i128::from(grid.start) - i128::from(at)) * i128::from(NS_PER_MS);
        let offset_ns = to_first + i128::from(offset_ns) - i128::from(moved_ns);
        let offset = offset_ns / i128::from(NS_PER_MS);
        let offset = i64::try_from(offset).unwrap_or(if offset < 0 { i64::MIN } else { i64::MAX });
        let pinned = || WindowEnd::At(grid.start.saturating_sub(offset));
        ExactEnd { end: if self.within_param { WindowEnd::Before(offset) } else { pinned() }, offset_ns }
    }

    /// As Prometheus: in the parameter of an aggregation, the samples of an expression with `@` are read once, for
    /// the first step, while the window moves on. Returns the end of these samples.
    pub(super) fn samples_until(&self, at: Option<AtModifier>, spec: WindowSpec, grid: Grid) -> Option<i64> {
        let is_pinned = self.within_param && matches!(at, Some(AtModifier::Timestamp(_)));
        is_pinned.then(|| spec.end.for_step(grid.start))
    }

    /// The position of an expression, for annotations.
    pub(super) fn pos_of(&self, expr: &Expr) -> Pos {
        if self.within_param { expr.pos } else { unparen(expr).pos }
    }

    pub(super) fn at(&self, at: AtModifier) -> i64 {
        match at {
            AtModifier::Timestamp(t) => t,
            AtModifier::Start => self.times.start,
            AtModifier::End => self.times.end,
        }
    }

    #[inline(never)]
    pub(super) fn instant(
        &mut self,
        selector: &VectorSelector,
        pos: Pos,
        grid: Grid,
        scope: Scope,
        what: Instant,
    ) -> Result<PlannedVector, QueryError> {
        let (ExactEnd { end, .. }, matchers) = self.selector(selector, grid)?;
        let (end, lookback) = match what {
            Instant::Value => (end, self.params.lookback.0),
            Instant::Timestamp | Instant::Start => self.timestamp_window(selector, end)?,
        };
        let smoothed = Extension::new(Edges::Smoothed, lookback).filter(|_| selector.edges == Edges::Smoothed);
        let (source, extension) = match (what, smoothed) {
            (Instant::Value, Some(_)) => (Source::Smoothed { end, lookback, pos }, smoothed),
            (Instant::Value, None) => (Source::Instant { end, lookback }, None),
            (Instant::Timestamp, _) => (Source::Timestamp { end, lookback }, None),
            (Instant::Start, _) => (Source::Start { end, lookback }, None),
        };
        let changes = match what {
            Instant::Value => Changes::Nothing,
            Instant::Timestamp | Instant::Start => Changes::DropsName,
        };
        // A selector with `smoothed` reads samples like a range of zero width.
        let width = if extension.is_some() { 0 } else { lookback };
        let range = samples_of(grid, WindowSpec::new(width, end), extension);
        Ok(self.stream(matchers, range, source, grid, scope, changes))
    }

    /// The window end and lookback for `timestamp()` of a selector. As Prometheus: for a selector with `@`, the
    /// offset applies to the samples requested from storage, but not to the time at which the newest one is searched.
    fn timestamp_window(&self, selector: &VectorSelector, end: WindowEnd) -> Result<(WindowEnd, i64), QueryError> {
        let lookback = self.params.lookback.0;
        let at = match selector.at {
            Some(AtModifier::Timestamp(at)) => at,
            Some(at) if !self.within_param => self.at(at),
            _ => return Ok((end, lookback)),
        };
        let offset = self.times.offset(selector.offset.as_ref())?;
        // With `smoothed`, Prometheus also requests later samples.
        let ahead = if selector.edges == Edges::Smoothed { lookback } else { 0 };
        let requested = at.saturating_sub(offset);
        let from = at.max(requested).saturating_sub(lookback);
        let end = at.min(requested.saturating_add(ahead));
        Ok((WindowEnd::At(end), end.saturating_sub(from).max(0)))
    }

    /// Plans a pipeline that reads series from storage.
    #[inline(never)]
    pub(super) fn stream(
        &mut self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        source: Source,
        grid: Grid,
        scope: Scope,
        changes: Changes,
    ) -> PlannedVector {
        let names_vary =
            self.types_vary() || !matchers.iter().any(|m| m.name() == METRIC_NAME && m.op() == MatchOp::Equal);
        let strict = matches!(source, Source::Window(_));
        let (unique, names_vary) = self.uniqueness(&changes, names_vary, strict);
        let leaf = self.leaf(matchers, range, self.sample_use(&source), Some((&source, grid)));
        let mut pipeline = Pipeline {
            leaf,
            source,
            grid,
            unique,
            steps: Vec::new(),
            sink: SinkSpec::Collect,
            repeat: scope.repeat,
            reads: self.reads[scope.reads].clone(),
            counts: scope.counts,
            stats_only: scope.within_stats && !scope.needs_buckets,
            uses: 1,
        };
        if pipeline.source.is_ready() {
            return PlannedVector { kind: BuiltKind::Stream(Box::new(pipeline)), grid, names_vary };
        }
        pipeline.sink = SinkSpec::Raw;
        let source = pipeline.source.clone();
        let node = Node::Deferred { pipeline: self.register(pipeline), source: Box::new(source), grid, unique };
        PlannedVector { kind: BuiltKind::Node(Box::new(node)), grid, names_vary }
    }

    /// Records which steps of the query read the points of a subquery with the steps `from`. Returns the index in
    /// `reads`.
    pub(super) fn record_readers(&mut self, from: Grid, grid: Grid, window: (i64, i64), outer_reads: usize) -> usize {
        let around = self.reads[outer_reads].clone();
        let Some(readers) = Readers::new(from, grid, window, around, self.params.counts_steps) else { return 0 };
        self.reads.push(Some(Arc::new(readers)));
        self.reads.len() - 1
    }

    /// Plans the inner expression of a subquery at its steps. Series by series, a long subquery allocates nothing
    /// before the first series. Other nodes allocate whole columns, so the length is checked here.
    pub(super) fn within(
        &mut self,
        subquery: &Subquery,
        outer: Grid,
        grid: Grid,
        until: i64,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        let mut moved_ns = 0;
        if grid.start == outer.start {
            moved_ns =
                self.times.offset_ns(subquery.offset.as_ref())?.saturating_add(match self.at_timestamp(subquery.at) {
                    Some(at) => outer.start.saturating_sub(at).saturating_mul(NS_PER_MS),
                    None => self.moved_ns,
                });
        }
        let previous = std::mem::replace(&mut self.moved_ns, moved_ns);
        let built = self.evaluated_until(until, |planner| planner.vector(&subquery.expr, grid, scope));
        self.moved_ns = previous;
        let built = built?;
        if !matches!(built.kind, BuiltKind::Stream(_)) {
            self.params.limits.check_column(grid.count)?;
        }
        Ok(built)
    }

    /// Returns the steps of a subquery, the time until which it is evaluated, and the windows that the outer steps
    /// read.
    pub(super) fn subquery_windows(
        &self,
        subquery: &Subquery,
        outer: Grid,
    ) -> Result<(Grid, i64, WindowSpec), QueryError> {
        let range = self.times.positive(&subquery.range)?;
        let offset = self.times.offset_ns(subquery.offset.as_ref())?;
        // Steps below a millisecond count as unspecified.
        let step = subquery.step.as_ref().map_or(Ok(0), |step| self.times.positive(step))?;
        let step = if step > 0 { step } else { self.params.subquery_step.0.max(1) };
        let end = self.ending(subquery.at, offset, outer, self.moved_ns).end;
        let before = end.for_step(outer.start).saturating_sub(range);
        let mut start = step * (before / step);
        if start <= before {
            start = start.saturating_add(step);
        }
        let last = end.for_step(outer.last());
        let inner = if outer.count == 0 {
            Grid { start, step, count: 0, is_instant: false }
        } else {
            Grid::new(start, last, step)
        };
        // As Prometheus: the windows of the surrounding function are not shifted by `moved_ns`.
        let spec = self.times.window(&subquery.range, self.ending(subquery.at, offset, outer, 0))?;
        Ok((inner, last, spec))
    }

    fn sample_use(&self, source: &Source) -> Option<SampleUse> {
        match source {
            Source::Window(call) => sample_use(call.function),
            _ if self.feeds_counter_function => Some(SampleUse::CounterLookback),
            _ => Some(SampleUse::Lookback),
        }
    }
}

pub(super) fn sample_use(function: WindowFn) -> Option<SampleUse> {
    match function {
        WindowFn::Rate | WindowFn::Increase | WindowFn::Irate | WindowFn::Resets => Some(SampleUse::Counter),
        WindowFn::Count => Some(SampleUse::Count),
        WindowFn::Sum => Some(SampleUse::Sum),
        WindowFn::Min => Some(SampleUse::Min),
        WindowFn::Max => Some(SampleUse::Max),
        _ => None,
    }
}

/// The time range of all samples that the windows read.
pub(super) fn samples_of(grid: Grid, spec: WindowSpec, extension: Option<Extension>) -> TimeRange {
    let WindowSpec { range, end, .. } = extension.map_or(spec, |extension| extension.widen(spec));
    window_range(grid, end, range)
}

/// The time range of all samples in windows of `width` milliseconds.
pub(super) fn window_range(grid: Grid, end: WindowEnd, width: i64) -> TimeRange {
    let first = end.for_step(grid.start).saturating_sub(width).saturating_add(1);
    let last = end.for_step(grid.last()).saturating_add(1);
    TimeRange::new(TimestampMs(first), TimestampMs(last))
}
