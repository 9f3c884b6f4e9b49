//! Plans function calls.

use std::sync::Arc;

use promql::REGEXP_BYTES_MAX;
use promql::ast::{Call, Expr, ExprKind, Pos};
use regexp::Regexp;
use storage::SampleUse;

use super::selector::{Instant, sample_use, samples_of};
use super::{BuiltKind, Changes, PlannedVector, Planner, Scope, absent_labels, keep_both_kinds};
use crate::annotations::Parameter;
use crate::column::Grid;
use crate::error::QueryError;
use crate::extended::{self, Extension};
use crate::histogram::HistogramStat;
use crate::invariant::unparen;
use crate::math::MathFn;
use crate::node::{
    HistogramFn, HistogramNode, LabelJoin, LabelReplace, MapOp, Node, Scalar, SinkSpec, SortBy, Source, Warning,
    WindowCall,
};
use crate::row::Key;
use crate::time::TimeFn;
use crate::window::WindowFn;

/// Argument `at` of a call, without parentheses.
fn arg(call: &Call, at: usize) -> Result<&Expr, QueryError> {
    call.args.get(at).map(unparen).ok_or(QueryError::Malformed("a missing argument"))
}

/// Argument `at`, which must be a string.
fn text(call: &Call, at: usize) -> Result<&str, QueryError> {
    match &arg(call, at)?.kind {
        ExprKind::String(literal) => Ok(&literal.text),
        _ => Err(QueryError::Malformed("a missing string")),
    }
}

/// Whether a string argument is valid UTF-8, so that its text contains all of its bytes.
fn is_utf8(call: &Call, at: usize) -> bool {
    matches!(arg(call, at).map(|arg| &arg.kind), Ok(ExprKind::String(literal)) if literal.exact.is_none())
}

impl Planner<'_> {
    #[inline(never)]
    pub(super) fn call(
        &mut self,
        expr: &Expr,
        call: &Call,
        grid: Grid,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        if let Some(function) = WindowFn::from_name(call.function) {
            return self.window(expr, call, function, grid, scope);
        }
        if let Some(function) = MathFn::from_name(call.function) {
            return self.map_first(call, MapOp::Math(function), grid, scope);
        }
        if let Some(stat) = HistogramStat::from_name(call.function) {
            let scope = Scope { within_stats: scope.within_stats || stat.needs_no_buckets(), ..scope };
            return self.map_first(call, MapOp::HistogramStat(stat), grid, scope);
        }
        if let Some(function) = TimeFn::from_name(call.function) {
            if !call.args.is_empty() {
                return self.map_first(call, MapOp::Time(function), grid, scope);
            }
            let now = self.times_of(grid)?;
            let built = node(Node::Vector(now, grid.count), grid);
            return Ok(self.map(built, MapOp::Time(function), grid, Changes::DropsName));
        }
        self.other(expr, call, grid, scope)
    }

    #[inline(never)]
    fn other(&mut self, expr: &Expr, call: &Call, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let inf = Scalar::Const(f64::INFINITY);
        let neg_inf = Scalar::Const(f64::NEG_INFINITY);
        match call.function {
            "round" => {
                let to_nearest = match call.args.len() {
                    1 => Scalar::Const(1.0),
                    _ => self.scalar(arg(call, 1)?, grid, scope)?,
                };
                self.map_first(call, MapOp::Round(to_nearest), grid, scope)
            }
            "clamp" => {
                let min = self.scalar(arg(call, 1)?, grid, scope)?;
                let max = self.scalar(arg(call, 2)?, grid, scope)?;
                self.map_first(call, MapOp::Clamp { min, max }, grid, scope)
            }
            "clamp_min" => {
                let min = self.scalar(arg(call, 1)?, grid, scope)?;
                self.map_first(call, MapOp::Clamp { min, max: inf }, grid, scope)
            }
            "clamp_max" => {
                let max = self.scalar(arg(call, 1)?, grid, scope)?;
                self.map_first(call, MapOp::Clamp { min: neg_inf, max }, grid, scope)
            }
            "timestamp" => match &self.written(call, 0)?.kind {
                ExprKind::Vector(selector) => self.instant(selector, expr.pos, grid, scope, Instant::Timestamp),
                _ => self.map_first(call, MapOp::StepTime, grid, scope),
            },
            // Only stored samples have start timestamps. The results of other expressions do not.
            "start_timestamp" => match &self.written(call, 0)?.kind {
                ExprKind::Vector(selector) if self.params.options.start_timestamps => {
                    self.instant(selector, expr.pos, grid, scope, Instant::Start)
                }
                _ => self.map_first(call, MapOp::Nothing, grid, scope),
            },
            "vector" => {
                let number = self.scalar(arg(call, 0)?, grid, scope)?;
                Ok(node(Node::Vector(number, grid.count), grid))
            }
            "absent" => self.absent(self.written(call, 0)?, grid, scope),
            "label_replace" | "label_join" => {
                let is_replace = call.function == "label_replace";
                let plan = if is_replace { Self::label_replace } else { Self::label_join };
                let built = plan(self, call, grid, scope)?;
                Ok(if self.invariants.is_outermost(expr) { built.with_one_sample_each() } else { built })
            }
            "sort" => self.sort(expr, call, SortBy::Value, false, grid, scope),
            "sort_desc" => self.sort(expr, call, SortBy::Value, true, grid, scope),
            "sort_by_label" | "sort_by_label_desc" => {
                let names: Result<Vec<String>, QueryError> =
                    (1..call.args.len()).map(|at| text(call, at).map(str::to_owned)).collect();
                let descending = call.function == "sort_by_label_desc";
                self.sort(expr, call, SortBy::Labels(names?), descending, grid, scope)
            }
            "histogram_quantile" => {
                let q = self.scalar(arg(call, 0)?, grid, scope)?;
                self.histogram(
                    call,
                    HistogramFn::Quantile(q, Parameter { pos: self.arg_pos(call, 0)?, call: expr.pos }),
                    1,
                    grid,
                    scope,
                )
            }
            "histogram_fraction" => {
                let lower = self.scalar(arg(call, 0)?, grid, scope)?;
                let upper = self.scalar(arg(call, 1)?, grid, scope)?;
                self.histogram(call, HistogramFn::Fraction(lower, upper), 2, grid, scope)
            }
            "histogram_quantiles" => {
                let label = text(call, 1)?.to_owned();
                let qs: Result<Vec<_>, QueryError> = (2..call.args.len())
                    .map(|at| {
                        let parameter = Parameter { pos: self.arg_pos(call, at)?, call: expr.pos };
                        Ok((self.scalar(arg(call, at)?, grid, scope)?, parameter))
                    })
                    .collect();
                self.histogram(call, HistogramFn::Quantiles(label, qs?), 0, grid, scope)
            }
            "info" => self.info(call, grid, scope),
            _ => Err(QueryError::Malformed("an unknown function")),
        }
    }

    /// As Prometheus: argument `at` without parentheses, except in the parameter of an aggregation, where they stay.
    fn written<'e>(&self, call: &'e Call, at: usize) -> Result<&'e Expr, QueryError> {
        let bare = arg(call, at)?;
        Ok(if self.within_param { &call.args[at] } else { bare })
    }

    /// The position of argument `at`, for annotations.
    fn arg_pos(&self, call: &Call, at: usize) -> Result<Pos, QueryError> {
        let arg = call.args.get(at).ok_or(QueryError::Malformed("a missing argument"))?;
        Ok(self.pos_of(arg))
    }

    /// Applies an operation to each row of the first argument, and drops the metric name.
    #[inline(never)]
    fn map_first(&mut self, call: &Call, op: MapOp, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let built = self.vector(arg(call, 0)?, grid, scope)?;
        Ok(self.map(built, op, grid, Changes::DropsName))
    }

    /// Plans a window function over a selector or subquery.
    #[inline(never)]
    fn window(
        &mut self,
        expr: &Expr,
        call: &Call,
        function: WindowFn,
        grid: Grid,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        let whole = expr.pos;
        let is_range = |e: &&Expr| matches!(unparen(e).kind, ExprKind::Matrix(_) | ExprKind::Subquery(_));
        let Some(written) = call.args.iter().find(is_range) else {
            return Err(QueryError::Malformed("a missing range vector"));
        };
        let range = unparen(written);
        let mut numbers = [Scalar::Const(0.0), Scalar::Const(0.0)];
        let others = call.args.iter().filter(|e| !is_range(e));
        for (slot, number) in numbers.iter_mut().zip(others) {
            *slot = self.scalar(number, grid, scope)?;
        }
        let pos = match &arg(call, 0)?.kind {
            // As Prometheus: the subquery is replaced by its value, which has no position. The end is only kept to
            // order annotations.
            ExprKind::Subquery(_) => Pos { start: 0, end: arg(call, 0)?.pos.end },
            _ => self.arg_pos(call, 0)?,
        };
        let is_absent = call.function == "absent_over_time";
        let keeps_labels = function.keeps_name() || is_absent;
        let changes = || if keeps_labels { Changes::Nothing } else { Changes::DropsName };
        // As Prometheus: if parentheses around a range remain, the function does not recognise the range and gets no
        // samples.
        let is_hidden = self.within_param && matches!(written.kind, ExprKind::Paren(_));
        let is_lost = is_hidden || self.invariants.is_lost(range);
        let (built, labels) = match &range.kind {
            ExprKind::Matrix(_) if is_lost && self.until != grid.start => return Err(QueryError::RangeInParentheses),
            _ if is_hidden && function.needs_range() => {
                return Err(QueryError::HiddenRange { function: call.function });
            }
            ExprKind::Matrix(matrix) if is_lost => {
                let built = self.instant(&matrix.selector, expr.pos, grid, scope, Instant::Value)?;
                (self.map(built, MapOp::Nothing, grid, Changes::Nothing), model::Labels::empty())
            }
            ExprKind::Matrix(matrix) => {
                let (ending, matchers) = self.selector(&matrix.selector, grid)?;
                let spec = self.times.window(&matrix.range, ending)?;
                if let Some(error) = extended::unsupported(matrix.selector.edges, call.function) {
                    return Err(error);
                }
                let extension = Extension::new(matrix.selector.edges, self.params.lookback.0);
                let labels = absent_labels(&matchers);
                let samples = samples_of(grid, spec, extension);
                let samples_until = self.samples_until(matrix.selector.at, spec, grid);
                let source =
                    Source::Window(WindowCall { function, spec, numbers, pos, whole, extension, samples_until });
                (self.stream(matchers, samples, source, grid, scope, changes()), labels)
            }
            ExprKind::Subquery(subquery) => {
                let (from, until, spec) = self.subquery_windows(subquery, grid)?;
                let offset = self.times.offset(subquery.offset.as_ref())?;
                let reads = self.record_readers(from, grid, (offset, spec.range), scope.reads);
                let within = Scope { reads, counts: false, needs_buckets: true, ..scope };
                self.feeds_counter_function = sample_use(function) == Some(SampleUse::Counter)
                    && matches!(unparen(&subquery.expr).kind, ExprKind::Vector(_));
                let mut inner = self.within(subquery, grid, from, until, within)?;
                self.feeds_counter_function = false;
                if let BuiltKind::Node(node) = &mut inner.kind {
                    keep_both_kinds(node);
                }
                if is_lost {
                    inner = self.map(inner, MapOp::Nothing, from, Changes::Nothing);
                }
                // Each window may cover all steps of the subquery.
                self.cells = self.cells.saturating_add(from.count.saturating_mul(grid.count));
                let repeat = if scope.counts { scope.repeat } else { 0 };
                let samples_until = self.samples_until(subquery.at, spec, grid);
                let op = MapOp::Subquery {
                    call: WindowCall { function, spec, numbers, pos, whole, extension: None, samples_until },
                    from,
                    repeat,
                };
                let changes = if function.keeps_name() { Changes::DropsAgain } else { changes() };
                (self.map(inner, op, grid, changes), model::Labels::empty())
            }
            _ => return Err(QueryError::Malformed("a missing range vector")),
        };
        if is_absent {
            let mut key = Key::new(labels);
            (key.drop_name, key.was_dropped) = (self.params.options.delayed_name_removal, true);
            return Ok(self.reduce(built, SinkSpec::Absent(key), false));
        }
        Ok(built)
    }

    #[inline(never)]
    fn absent(&mut self, vector: &Expr, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let labels = match &vector.kind {
            ExprKind::Vector(selector) => absent_labels(&selector.matchers),
            _ => model::Labels::empty(),
        };
        let built = self.vector(vector, grid, scope)?;
        Ok(self.reduce(built, SinkSpec::Absent(Key::new(labels)), false))
    }

    #[inline(never)]
    fn label_replace(&mut self, call: &Call, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let dst = text(call, 1)?;
        let replacement = text(call, 2)?;
        let src = text(call, 3)?;
        let pattern = text(call, 4)?;
        self.params.memory.grow_to((self.regexp_bytes + regexp::compiling_bytes(pattern.as_bytes())) as u64)?;
        let regexp = Regexp::wrapped(pattern).ok().filter(|_| is_utf8(call, 4));
        self.regexp_bytes += regexp.as_ref().map_or(0, Regexp::memory);
        // The same error as for a single regular expression that is too large.
        let regexp = regexp.filter(|_| self.regexp_bytes <= REGEXP_BYTES_MAX);
        let regexp = regexp.ok_or_else(|| QueryError::InvalidRegexp(pattern.to_owned()))?;
        self.params.memory.grow_to(self.regexp_bytes as u64)?;
        self.check_label("label_replace", "destination", call, 1)?;
        let built = self.vector(arg(call, 0)?, grid, scope)?;
        let arguments =
            LabelReplace { dst: dst.to_owned(), replacement: replacement.to_owned(), src: src.to_owned(), regexp };
        Ok(self.map(built, MapOp::LabelReplace(Arc::new(arguments)), grid, Changes::Label { name: dst }))
    }

    #[inline(never)]
    fn label_join(&mut self, call: &Call, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let dst = text(call, 1)?;
        let separator = text(call, 2)?;
        let mut srcs = Vec::new();
        for at in 3..call.args.len() {
            self.check_label("label_join", "source", call, at)?;
            srcs.push(text(call, at)?.to_owned());
        }
        self.check_label("label_join", "destination", call, 1)?;
        let built = self.vector(arg(call, 0)?, grid, scope)?;
        let arguments = LabelJoin { dst: dst.to_owned(), separator: separator.to_owned(), srcs };
        Ok(self.map(built, MapOp::LabelJoin(Arc::new(arguments)), grid, Changes::Label { name: dst }))
    }

    /// Fails if argument `at` is not a valid label name.
    fn check_label(
        &self,
        function: &'static str,
        role: &'static str,
        call: &Call,
        at: usize,
    ) -> Result<(), QueryError> {
        match &arg(call, at)?.kind {
            ExprKind::String(literal) if !literal.text.is_empty() && literal.exact.is_none() => Ok(()),
            ExprKind::String(literal) => Err(QueryError::InvalidLabel { role, function, name: literal.text.clone() }),
            _ => Err(QueryError::Malformed("a missing string")),
        }
    }

    #[inline(never)]
    fn sort(
        &mut self,
        expr: &Expr,
        call: &Call,
        by: SortBy,
        descending: bool,
        grid: Grid,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        let mut built = self.vector(arg(call, 0)?, grid, scope)?;
        if matches!(by, SortBy::Value) {
            built = self.map(built, MapOp::FloatsOnly, grid, Changes::Nothing);
        }
        if !grid.is_instant && !self.invariants.is_wrapped(expr) {
            return Ok(self.with_warning(built, Some(Warning::Sort(expr.pos))));
        }
        let names_vary = built.names_vary;
        let input = Box::new(self.close(built));
        let kind = BuiltKind::Node(Box::new(Node::Sort { input, by, descending }));
        Ok(PlannedVector { kind, grid, names_vary })
    }

    #[inline(never)]
    fn histogram(
        &mut self,
        call: &Call,
        function: HistogramFn,
        vector: usize,
        grid: Grid,
        scope: Scope,
    ) -> Result<PlannedVector, QueryError> {
        let pos = self.arg_pos(call, vector)?;
        let first_pos = self.arg_pos(call, 0)?;
        let input = match self.buckets.iter().find(|(evaluated, _)| *evaluated == pos) {
            Some((_, result)) => Node::Evaluated(Arc::clone(result), grid),
            None => {
                let built = self.vector(arg(call, vector)?, grid, Scope { needs_buckets: true, ..scope })?;
                self.close(built)
            }
        };
        Ok(node(Node::Histogram(Box::new(HistogramNode { function, input, grid, pos, first_pos })), grid))
    }
}

/// Wraps a node whose rows never differ in the name only, or that checks for duplicates itself.
fn node(node: Node, grid: Grid) -> PlannedVector {
    PlannedVector { kind: BuiltKind::Node(Box::new(node)), grid, names_vary: true }
}
