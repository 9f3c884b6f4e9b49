//! Plans `info()`.

use std::collections::BTreeMap;

use model::{METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs};
use promql::ast::{AtModifier, Call, DurationExpr, Expr, ExprKind};

use super::selector::window_range;
use super::{BuiltKind, PlannedVector, Planner, Scope};
use crate::column::Grid;
use crate::error::QueryError;
use crate::info::{InfoNode, name_matchers};
use crate::invariant::unparen;
use crate::node::{Node, Pipeline, SinkSpec, Source};
use crate::window::WindowEnd;

impl Planner<'_> {
    #[inline(never)]
    pub(super) fn info(&mut self, call: &Call, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let Some(vector) = call.args.first() else { return Err(QueryError::Malformed("info() without arguments")) };
        let written = match call.args.get(1).map(|arg| &unparen(arg).kind) {
            None => Vec::new(),
            Some(ExprKind::Vector(selector)) => selector.matchers.clone(),
            Some(_) => return Err(QueryError::Malformed("a missing label selector")),
        };
        let (names, others): (Vec<Matcher>, Vec<Matcher>) = written.into_iter().partition(|m| m.name() == METRIC_NAME);
        let names = name_matchers(names);
        let mut matchers = [names.clone(), others.clone()].concat();
        if matchers.iter().all(Matcher::matches_empty) {
            // Selections without any condition are not allowed. Every info series has a name.
            matchers.push(Matcher::new(METRIC_NAME, MatchOp::NotEqual, "").map_err(|_| NOT_A_MATCHER)?);
        }
        let mut data: BTreeMap<String, Vec<Matcher>> = BTreeMap::new();
        for matcher in others {
            data.entry(matcher.name().to_owned()).or_default().push(matcher);
        }
        let range = self.info_range(vector, grid)?;
        let built = self.vector(vector, grid, scope)?;
        let input = self.close(built);
        let leaf = self.leaf(matchers, range, Some(storage::SampleUse::Lookback), None);
        let source = Source::Info { range, lookback: self.params.lookback.0 };
        let pipeline = self.register(Pipeline {
            leaf,
            source,
            grid,
            unique: None,
            steps: Vec::new(),
            sink: SinkSpec::Collect,
            repeat: scope.repeat,
            reads: self.reads[scope.reads].clone(),
            counts: scope.counts,
            stats_only: false,
            uses: 1,
        });
        let node = InfoNode { input, pipeline, names, data, grid };
        Ok(PlannedVector { kind: BuiltKind::Node(Box::new(Node::Info(Box::new(node)))), grid, names_vary: true })
    }

    /// The time range of the samples of info series. As Prometheus: `@` and offset of the first selector in `vector`
    /// shift this range, although the samples are read at the time of each step.
    fn info_range(&self, vector: &Expr, grid: Grid) -> Result<TimeRange, QueryError> {
        let mut start = grid.start;
        let mut end = self.until;
        let mut offset = 0;
        if let Some((at, by)) = self.first_modifiers(vector) {
            // See `Planner::within_param`.
            if let Some(at) = at.filter(|at| !self.within_param || matches!(at, AtModifier::Timestamp(_))) {
                (start, end) = (self.at(at), self.at(at));
            }
            offset = self.times.offset(by)?;
        }
        let moved = |t: i64| TimestampMs(t.saturating_sub(offset));
        let first = start.saturating_sub(self.params.lookback.0).saturating_add(1);
        let moved = TimeRange::new(moved(first), moved(end.saturating_add(1)));
        let read_range = window_range(grid, WindowEnd::Before(0), self.params.lookback.0);
        let mint = moved.mint.max(read_range.mint);
        Ok(TimeRange::new(mint, moved.maxt.min(read_range.maxt).max(mint)))
    }

    /// `@` and offset of the first selector in the text. As Prometheus: for a subquery in a function call these are
    /// the modifiers of the subquery, because it has been replaced by its value before.
    fn first_modifiers<'e>(&self, expr: &'e Expr) -> Option<(Option<AtModifier>, Option<&'e DurationExpr>)> {
        match &expr.kind {
            ExprKind::Vector(selector) => Some((selector.at, selector.offset.as_ref())),
            ExprKind::Matrix(matrix) => Some((matrix.selector.at, matrix.selector.offset.as_ref())),
            ExprKind::Subquery(subquery) if self.invariants.is_lost(expr) => self.first_modifiers(&subquery.expr),
            ExprKind::Subquery(subquery) => Some((subquery.at, subquery.offset.as_ref())),
            ExprKind::Aggregate(aggregate) => {
                // As Prometheus: the parameter is visited last, although it comes first in the text.
                let param = || aggregate.param.as_deref().and_then(|param| self.first_modifiers(param));
                self.first_modifiers(&aggregate.expr).or_else(param)
            }
            ExprKind::Binary(binary) => self.first_modifiers(&binary.lhs).or_else(|| self.first_modifiers(&binary.rhs)),
            ExprKind::Call(call) => call.args.iter().find_map(|arg| self.first_modifiers(arg)),
            ExprKind::Paren(inner) | ExprKind::Unary(_, inner) => self.first_modifiers(inner),
            ExprKind::Number(_) | ExprKind::String(_) => None,
        }
    }
}

const NOT_A_MATCHER: QueryError = QueryError::Malformed("an invalid matcher");
