//! Plans an expression: which series it needs, which operations run on each series, and which nodes combine the
//! results.

mod aggregate;
mod binary;
mod call;
mod info;
mod labels;
mod scalar;
mod selector;

use std::collections::BTreeSet;
use std::sync::Arc;

use hashbrown::HashMap;
use model::{DurationMs, Labels, LabelsBuilder, METRIC_NAME, MatchOp, Matcher, TimeRange, TimestampMs};
use promql::ast::{BinaryOp, Cardinality, Expr, ExprKind, Pos, UnaryOp, ValueType};
use storage::{SampleUse, StepWindows, WantedLabels, WantedSamples};

use super::column::Grid;
use super::duration::QueryTimes;
use super::error::QueryError;
use super::extended::Extension;
use super::invariant::{Invariants, unparen};
use super::limits::Ticker;
use super::narrow::narrow_joins;
use super::node::{LeafPlan, MapOp, Node, Pipeline, Root, SinkSpec, Source, Step};
use super::partition::{self, PartitionedNode};
use super::row::{METADATA_LABELS, Uniqueness};
use super::steps::Readers;
use super::window::WindowEnd;
use super::{Leaf, QueryParams, QueryResult, effort, skeletons, summaries};
use selector::{Instant, samples_of};

/// Over a longer time, selectors with different windows share no leaf: each would have to read all samples.
const SHARED_RANGE_MAX: DurationMs = DurationMs::hours(24);

#[derive(Debug)]
pub(crate) struct PlanTree {
    pub(crate) root: Root,
    pub(crate) grid: Grid,
    pub(crate) leaves: Vec<Leaf>,
    pub(crate) leaf_plans: Vec<LeafPlan>,
    pub(crate) pipelines: Vec<Pipeline>,
    /// Subtrees that are evaluated partition by partition.
    pub(crate) partitioned: Vec<PartitionedNode>,
    /// Steps of all vectors and scalars, including the subquery steps that windows read.
    pub(crate) cells: usize,
    /// See [`effort::is_simple`].
    pub(crate) is_simple: bool,
    /// Total size of the regular expressions of `label_replace`.
    pub(crate) regexp_bytes: usize,
    /// The plan is only valid as long as no series has `__type__` or `__unit__`.
    pub(crate) assumes_one_type: bool,
    /// Some rows conflict even if they have values at different steps ([`Uniqueness::Strict`]).
    pub(crate) checks_whole_series: bool,
    /// A selector has several leaves only because of [`QueryParams::names_functions`].
    pub(crate) is_split: bool,
}

/// A vector during planning: either still evaluated series by series, or a node that needs all rows.
struct PlannedVector {
    kind: BuiltKind,
    /// The steps of the vector.
    grid: Grid,
    /// Rows may differ in the metric name alone.
    names_vary: bool,
}

impl PlannedVector {
    /// For results of label replacement and negation, see [`Uniqueness::OneSample`].
    fn with_one_sample_each(mut self) -> PlannedVector {
        let last = match &mut self.kind {
            BuiltKind::Stream(pipeline) => pipeline.steps.last_mut(),
            BuiltKind::Node(node) => match node.as_mut() {
                Node::Map { step, .. } => Some(step.as_mut()),
                _ => None,
            },
        };
        if let Some(unique) = last.and_then(|step| step.unique.as_mut()) {
            *unique = Uniqueness::OneSample;
        }
        self
    }
}

enum BuiltKind {
    Stream(Box<Pipeline>),
    Node(Box<Node>),
}

/// The surroundings of an expression in the query.
#[derive(Clone, Copy)]
struct Scope {
    /// Number of steps at which the result is used.
    repeat: u64,
    /// Index into `Planner::reads`: which steps of the query read these samples.
    reads: usize,
    /// Whether samples of selectors are added to the query statistics.
    counts: bool,
    /// The expression is an argument of a function that only reads counts and sums of histograms.
    within_stats: bool,
    /// An outer expression needs the buckets of histograms.
    needs_buckets: bool,
}

/// As Prometheus: the samples that it requests from storage, in cases in which its request does not cover all samples
/// that the selector reads.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct StorageRange {
    /// Upper bound in milliseconds, because `@` moves with the steps.
    until: Option<i64>,
    /// Offset in milliseconds between the samples read and the samples requested.
    moved_by: i64,
}

impl StorageRange {
    /// Restricts `range`, which the selector reads, to the samples that Prometheus requests.
    fn restrict(self, range: TimeRange) -> TimeRange {
        let shifted = |t: TimestampMs| TimestampMs(t.0.saturating_sub(self.moved_by));
        let maxt = self.until.map_or(range.maxt, |last| TimestampMs(last.saturating_add(1)));
        let maxt = range.maxt.min(shifted(range.maxt)).min(maxt);
        TimeRange::new(range.mint.max(shifted(range.mint)).min(maxt), maxt)
    }
}

struct Planner<'a> {
    params: &'a QueryParams,
    /// See [`crate::plan_with_buckets`].
    buckets: &'a [(Pos, Arc<QueryResult>)],
    times: QueryTimes,
    invariants: Invariants,
    leaves: Vec<Leaf>,
    leaf_plans: Vec<LeafPlan>,
    pipelines: Vec<Pipeline>,
    /// For each subquery, which step of the query first reads each of its steps. Index 0 is the query itself.
    reads: Vec<Option<Arc<Readers>>>,
    /// As Prometheus: it does not preprocess the parameter of an aggregation. There, `@ start()` and `@ end()` have
    /// no effect, `@ t` applies to the first step only and then moves with the steps, and positions include
    /// parentheses.
    within_param: bool,
    /// The current selector is all of a subquery whose function takes a fall for a counter reset.
    feeds_counter_function: bool,
    /// Which samples exist for the current selector.
    storage_range: StorageRange,
    /// As Prometheus: nanoseconds by which it shifts an expression with `@`. This is the sum of the offsets of the
    /// outer subqueries, as long as each starts at the same time as the query around it. Prometheus only recomputes
    /// `@` for subqueries that start at another time.
    moved_ns: i64,
    /// Time until which Prometheus evaluates the current expression: the requested end, even if the last step lies
    /// before it.
    until: i64,
    /// The leaves of each [`matcher_set`]. Leaves with a restricted range cannot be shared, and are not listed.
    shareable_leaves: HashMap<Vec<Matcher>, Vec<usize>>,
    /// Steps of all vectors and scalars planned so far.
    cells: usize,
    /// Scalars computed so far. All are held until the query ends.
    numbers: usize,
    /// See [`PlanTree::assumes_one_type`].
    assumes_one_type: bool,
    /// See [`PlanTree::checks_whole_series`].
    checks_whole_series: bool,
    /// See [`PlanTree::is_split`].
    is_split: bool,
    /// Total size of the regular expressions of `label_replace`.
    regexp_bytes: usize,
    ticker: Ticker,
}

pub(crate) fn plan(
    expr: &Expr,
    params: &QueryParams,
    buckets: &[(Pos, Arc<QueryResult>)],
) -> Result<PlanTree, QueryError> {
    let start = params.start.0;
    let end = params.end.0;
    let is_instant = params.is_instant();
    let grid = if is_instant { Grid::new(start, start, 1) } else { Grid::new(start, end, params.step.0.max(1)) };
    if grid.count.saturating_sub(1) as u64 > params.limits.steps_max {
        return Err(QueryError::TooManySteps(params.limits.steps_max));
    }
    let mut planner = Planner {
        params,
        buckets,
        times: QueryTimes { start, end, step: if is_instant { 0 } else { params.step.0 } },
        invariants: Invariants::from_expr(expr),
        leaves: Vec::new(),
        leaf_plans: Vec::new(),
        pipelines: Vec::new(),
        reads: vec![None],
        within_param: false,
        feeds_counter_function: false,
        storage_range: StorageRange::default(),
        moved_ns: 0,
        until: end,
        shareable_leaves: HashMap::new(),
        cells: 0,
        numbers: 0,
        assumes_one_type: false,
        checks_whole_series: false,
        is_split: false,
        regexp_bytes: 0,
        ticker: Ticker::new(&params.interrupt),
    };
    let root = planner.root(expr, grid, is_instant)?;
    let Planner { mut leaves, leaf_plans, pipelines, cells, assumes_one_type, checks_whole_series, is_split, .. } =
        planner;
    for (leaf, plan) in leaves.iter_mut().zip(&leaf_plans) {
        if plan.pipelines.iter().all(|at| wants_newest(&pipelines[*at], leaf.range)) {
            leaf.samples = WantedSamples::Newest;
        } else if let Some(mut windows) = plan.windows {
            if let WantedSamples::For(used) = leaf.samples {
                windows.used = Some(used);
            }
            leaf.samples = WantedSamples::Windows(windows);
        }
        leaf.labels = labels::wanted(plan.pipelines.iter().map(|at| &pipelines[*at]), params.cached);
    }
    let mut planned = PlanTree {
        root,
        grid,
        leaves,
        leaf_plans,
        pipelines,
        partitioned: Vec::new(),
        cells,
        is_simple: effort::is_simple(expr),
        regexp_bytes: planner.regexp_bytes,
        assumes_one_type,
        checks_whole_series,
        is_split,
    };
    if params.narrows_joins {
        narrow_joins(&mut planned, params);
    }
    if params.partition_series.is_some() {
        partition::extract(&mut planned);
    }
    Ok(planned)
}

/// Lets label replacement and negation return a float series and a histogram series with equal labels, because the
/// consumer evaluates all steps at once. Returns whether `node` is such an operation.
fn keep_both_kinds(node: &mut Node) -> bool {
    let Node::Map { step, .. } = node else { return false };
    if step.unique == Some(Uniqueness::OverlapOfKind) {
        step.unique = Some(Uniqueness::OverlapOfKindKept);
    }
    step.op.runs_on_whole_series()
}

/// Whether a pipeline reads only the newest sample of the range.
fn wants_newest(pipeline: &Pipeline, range: TimeRange) -> bool {
    let (Source::Instant { end, .. } | Source::Timestamp { end, .. } | Source::Start { end, .. }) = &pipeline.source
    else {
        return false;
    };
    let is_one_moment = pipeline.grid.count == 1 || matches!(end, WindowEnd::At(_));
    let takes_all = matches!(pipeline.sink, SinkSpec::Raw | SinkSpec::Points(..));
    is_one_moment && !takes_all && end.for_step(pipeline.grid.start).saturating_add(1) == range.maxt.0
}

impl Planner<'_> {
    fn root(&mut self, expr: &Expr, grid: Grid, is_instant: bool) -> Result<Root, QueryError> {
        let is_in_parentheses = matches!(expr.kind, ExprKind::Paren(_));
        let expr = unparen(expr);
        let scope = Scope { repeat: 1, reads: 0, counts: true, within_stats: false, needs_buckets: false };
        let not_for_range = |found| Err(QueryError::NotForRangeQuery { found });
        match expr.value_type() {
            ValueType::String if !is_instant => return not_for_range("string"),
            ValueType::Matrix if !is_instant => return not_for_range("range vector"),
            _ => self.times.check(expr)?,
        }
        match (expr.value_type(), &expr.kind) {
            (ValueType::String, ExprKind::String(literal)) => Ok(Root::String(literal.text.clone())),
            (ValueType::Matrix, ExprKind::Matrix(matrix)) => {
                let (ending, matchers) = self.selector(&matrix.selector, grid)?;
                let spec = self.times.window(&matrix.range, ending)?;
                let extension = Extension::new(matrix.selector.edges, self.params.lookback.0);
                let leaf = self.leaf(matchers, samples_of(grid, spec, extension), None, None);
                let source = Source::Instant { end: spec.end, lookback: spec.range };
                let pipeline = Pipeline {
                    leaf,
                    source,
                    grid,
                    unique: None,
                    steps: Vec::new(),
                    sink: SinkSpec::Points(spec, extension),
                    repeat: 1,
                    reads: None,
                    counts: true,
                    stats_only: false,
                    uses: 1,
                };
                Ok(Root::Points(self.register(pipeline)))
            }
            (ValueType::Matrix, ExprKind::Subquery(subquery)) => {
                let (inner, until, _) = self.subquery_windows(subquery, grid)?;
                let scope = Scope { needs_buckets: true, ..scope };
                let built = self.within(subquery, grid, inner, until, scope)?;
                let mut node = self.close(built);
                keep_both_kinds(&mut node);
                Ok(Root::Subquery { node, grid: inner, is_single: is_in_parentheses && subquery.at.is_some() })
            }
            (ValueType::Scalar, _) => Ok(Root::Scalar(self.scalar(expr, grid, scope)?)),
            (ValueType::Vector, _) => {
                let built = self.vector(expr, grid, scope)?;
                let mut node = self.close(built);
                keep_both_kinds(&mut node);
                let ordered = self.is_ordered(&node);
                Ok(Root::Vector { node, ordered })
            }
            _ => Err(QueryError::Malformed("an expression without a type")),
        }
    }

    /// Whether the order of rows is part of the result.
    fn is_ordered(&self, node: &Node) -> bool {
        match node {
            Node::Sort { .. } | Node::LimitRatio { .. } => true,
            Node::Pipeline(at) => matches!(self.pipelines[*at].sink, SinkSpec::TopK { .. }),
            Node::Reduce { input, spec, .. } => match **spec {
                SinkSpec::TopK { .. } => true,
                SinkSpec::Aggregate { .. } => self.is_ordered(input),
                _ => false,
            },
            // The order of the "many" side counts. `or` returns rows of both sides.
            Node::Binary(binary) => match (binary.op, &binary.matching) {
                (BinaryOp::Or, _) => self.is_ordered(&binary.lhs) || self.is_ordered(&binary.rhs),
                (_, matching) if matching.cardinality == Cardinality::OneToMany => self.is_ordered(&binary.rhs),
                _ => self.is_ordered(&binary.lhs),
            },
            Node::Map { input, .. } | Node::WithWarning(_, input) => self.is_ordered(input),
            Node::Partitioned(_)
            | Node::Deferred { .. }
            | Node::Evaluated(..)
            | Node::Vector(..)
            | Node::Histogram(_)
            | Node::Info(_)
            | Node::Fail(..) => false,
        }
    }

    /// Plans a vector. If it has the same value at all steps, it is evaluated once.
    fn vector(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        let expr = unparen(expr);
        self.cells = self.cells.saturating_add(grid.count);
        if grid.count < 2 || !self.invariants.contains(expr) {
            return self.vector_each(expr, grid, scope);
        }
        let once = Scope { repeat: scope.repeat.saturating_mul(grid.count as u64), ..scope };
        let built = self.evaluated_until(grid.start, |planner| planner.vector_each(expr, grid.first(), once))?;
        Ok(self.map(built, MapOp::Repeat(grid.count), grid, Changes::Nothing))
    }

    /// Runs `plan` for an expression that is evaluated until `until`.
    fn evaluated_until<T>(&mut self, until: i64, plan: impl FnOnce(&mut Self) -> T) -> T {
        let previous = std::mem::replace(&mut self.until, until);
        let planned = plan(self);
        self.until = previous;
        planned
    }

    /// Plans a vector at all steps. As Prometheus: some errors are raised only when the node is evaluated, after
    /// those of earlier nodes.
    #[inline(never)]
    fn vector_each(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        match self.vector_of(expr, grid, scope) {
            Err(error) if error.is_raised_during_evaluation() => {
                let node = Node::Fail(Box::new(error), grid.count);
                Ok(PlannedVector { kind: BuiltKind::Node(Box::new(node)), grid, names_vary: true })
            }
            planned => planned,
        }
    }

    fn vector_of(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<PlannedVector, QueryError> {
        match &expr.kind {
            ExprKind::Vector(selector) => self.instant(selector, expr.pos, grid, scope, Instant::Value),
            ExprKind::Aggregate(aggregate) => self.aggregate(expr, aggregate, grid, scope),
            ExprKind::Binary(binary) if binary.matching.is_some() => self.join(expr, binary, grid, scope),
            ExprKind::Binary(binary) => self.binary(expr, binary, grid, scope),
            ExprKind::Call(call) => self.call(expr, call, grid, scope),
            ExprKind::Paren(inner) => self.vector(inner, grid, scope),
            ExprKind::Unary(UnaryOp::Plus, inner) => self.vector(inner, grid, scope),
            ExprKind::Unary(UnaryOp::Minus, inner) => {
                let built = self.vector(inner, grid, scope)?;
                let built = self.map(built, MapOp::Negate, grid, Changes::Negates);
                Ok(if self.invariants.is_outermost(expr) { built.with_one_sample_each() } else { built })
            }
            ExprKind::Matrix(_) | ExprKind::Subquery(_) | ExprKind::Number(_) | ExprKind::String(_) => {
                Err(QueryError::Malformed("a missing vector"))
            }
        }
    }

    /// Whether series of one name may differ only in type and unit, which are dropped with the name.
    fn types_vary(&self) -> bool {
        self.params.options.type_and_unit_labels || self.params.types_vary
    }

    /// How to check for duplicate labels after an operation, and whether names still vary after it.
    fn uniqueness(&mut self, changes: &Changes, names_vary: bool, strict: bool) -> (Option<Uniqueness>, bool) {
        let drops_name = matches!(changes, Changes::DropsName | Changes::Negates);
        let is_dropped_now = drops_name && !self.params.options.delayed_name_removal;
        self.assumes_one_type |= is_dropped_now && !names_vary && !self.types_vary();
        let (unique, names_vary) = match changes {
            Changes::Nothing => (None, names_vary),
            Changes::DropsAgain if self.params.options.delayed_name_removal => (None, names_vary),
            Changes::DropsAgain => (names_vary.then_some(Uniqueness::Strict), names_vary),
            Changes::DropsName | Changes::Negates if self.params.options.delayed_name_removal => (None, names_vary),
            Changes::Negates => (names_vary.then_some(Uniqueness::OverlapOfKind), false),
            Changes::DropsName => {
                let mode = if strict { Uniqueness::Strict } else { Uniqueness::Overlap };
                (names_vary.then_some(mode), false)
            }
            Changes::Label { name } => (Some(Uniqueness::OverlapOfKind), names_vary || METADATA_LABELS.contains(name)),
        };
        self.checks_whole_series |= unique == Some(Uniqueness::Strict);
        (unique, names_vary)
    }

    /// Returns a leaf with the same matchers and an overlapping range, or adds one.
    fn leaf(
        &mut self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        used: Option<SampleUse>,
        reader: Option<(&Source, Grid)>,
    ) -> usize {
        let windows = reader.and_then(|(source, grid)| skeletons::windows_of(source, grid, self.params));
        let suits_summaries = reader.is_some_and(|(source, grid)| summaries::suit(source, grid, range, self.params));
        let samples = used.filter(|_| self.params.names_functions).map_or(WantedSamples::All, WantedSamples::For);
        let storage_range = std::mem::take(&mut self.storage_range);
        if storage_range != StorageRange::default() {
            return self.new_leaf(matchers, storage_range.restrict(range), samples, None);
        }
        let same_series = self.shareable_leaves.entry(matcher_set(&matchers)).or_default();
        #[cfg(test)]
        crate::work::note(|work| work.compared_leaves += same_series.len());
        let touches = |(_, leaf): &(usize, &Leaf)| leaf.range.mint <= range.maxt && range.mint <= leaf.range.maxt;
        let others = || same_series.iter().map(|at| (*at, &self.leaves[*at])).filter(touches);
        self.is_split |= others().any(|(_, leaf)| leaf.samples != samples);
        let joined = |known: TimeRange| TimeRange::new(known.mint.min(range.mint), known.maxt.max(range.maxt));
        let length = |range: TimeRange| range.maxt.0.saturating_sub(range.mint.0);
        let is_short = |range: TimeRange| length(range) <= SHARED_RANGE_MAX.0;
        let can_share = |(at, leaf): &(usize, &Leaf)| {
            let known = &self.leaf_plans[*at];
            // A much shorter selector would cost a long window its summaries, and reading it twice costs little.
            let loses_summaries = known.suits_summaries && length(range) <= length(leaf.range) / 2
                || suits_summaries && length(leaf.range) <= length(range) / 2;
            leaf.samples == samples && !loses_summaries && (known.windows == windows || is_short(joined(leaf.range)))
        };
        if let Some(at) = others().find(can_share).map(|(at, _)| at) {
            self.leaves[at].range = joined(self.leaves[at].range);
            self.leaf_plans[at].windows.take_if(|known| Some(*known) != windows);
            self.leaf_plans[at].suits_summaries &= suits_summaries;
            return at;
        }
        same_series.push(self.leaves.len());
        let at = self.new_leaf(matchers, range, samples, windows);
        self.leaf_plans[at].suits_summaries = suits_summaries;
        at
    }

    fn new_leaf(
        &mut self,
        matchers: Vec<Matcher>,
        range: TimeRange,
        samples: WantedSamples,
        windows: Option<StepWindows>,
    ) -> usize {
        self.leaves.push(Leaf { matchers, range, samples, labels: WantedLabels::All });
        self.leaf_plans.push(LeafPlan { windows, ..LeafPlan::default() });
        self.leaves.len() - 1
    }

    fn register(&mut self, pipeline: Pipeline) -> usize {
        let at = self.pipelines.len();
        self.leaf_plans[pipeline.leaf].pipelines.push(at);
        self.pipelines.push(pipeline);
        at
    }

    /// Turns a vector into a node.
    fn close(&mut self, built: PlannedVector) -> Node {
        match built.kind {
            BuiltKind::Stream(pipeline) => {
                let mut of_leaf = self.leaf_plans[pipeline.leaf].pipelines.iter().copied();
                let known = of_leaf.find(|at| self.pipelines[*at].is_same_selector(&pipeline));
                if let Some(at) = known {
                    self.pipelines[at].uses += 1;
                }
                Node::Pipeline(known.unwrap_or_else(|| self.register(*pipeline)))
            }
            BuiltKind::Node(node) => *node,
        }
    }

    /// Adds an operation on single rows.
    #[inline(never)]
    fn map(&mut self, built: PlannedVector, op: MapOp, grid: Grid, changes: Changes) -> PlannedVector {
        let strict = matches!(op, MapOp::Subquery { .. });
        let (unique, mut names_vary) = self.uniqueness(&changes, built.names_vary, strict);
        // `histogram_count` and related functions only drop the name. Series with different types remain distinct.
        names_vary |= built.names_vary && matches!(op, MapOp::HistogramStat(_));
        let is_kept = self.params.keeps_relabelled && unique == Some(Uniqueness::OverlapOfKind);
        let step = Step { op, grid, unique };
        let from = built.grid;
        // Prometheus treats rows with the same labels as one series, so windows must cover all of them.
        let can_stream = |pipeline: &Pipeline| !matches!(step.op, MapOp::Subquery { .. }) || !pipeline.may_repeat();
        let kind = match built.kind {
            BuiltKind::Stream(mut pipeline) if step.op.is_ready() && !is_kept && can_stream(&pipeline) => {
                pipeline.steps.push(step);
                BuiltKind::Stream(pipeline)
            }
            other => {
                let mut input = self.close(PlannedVector { kind: other, grid: from, names_vary });
                let mut step = step;
                if step.op.runs_on_whole_series() && keep_both_kinds(&mut input) {
                    // As Prometheus: its result has only one of float and histogram at a step.
                    step.unique.get_or_insert(Uniqueness::OverlapOfKind);
                }
                BuiltKind::Node(Box::new(Node::Map { input: Box::new(input), from, step: Box::new(step) }))
            }
        };
        PlannedVector { kind, grid, names_vary }
    }

    /// Adds the operation that consumes the rows.
    #[inline(never)]
    fn reduce(&mut self, built: PlannedVector, spec: SinkSpec, names_vary: bool) -> PlannedVector {
        let is_deferred = match &spec {
            SinkSpec::Aggregate { param, .. } => param.is_deferred(),
            SinkSpec::TopK { k, .. } => k.is_deferred(),
            _ => false,
        };
        let grid = built.grid;
        let node = match built.kind {
            BuiltKind::Stream(mut pipeline) if !is_deferred => {
                pipeline.sink = spec;
                Node::Pipeline(self.register(*pipeline))
            }
            other => {
                let input = self.close(PlannedVector { kind: other, grid, names_vary });
                Node::Reduce { input: Box::new(input), spec: Box::new(spec), grid }
            }
        };
        PlannedVector { kind: BuiltKind::Node(Box::new(node)), grid, names_vary }
    }

    /// Plans a vector whose consumer needs all rows.
    #[inline(never)]
    fn vector_node(&mut self, expr: &Expr, grid: Grid, scope: Scope) -> Result<Box<Node>, QueryError> {
        let built = self.vector(expr, grid, scope)?;
        Ok(Box::new(self.close(built)))
    }
}

/// Effect of an operation on the labels of rows.
enum Changes<'a> {
    Nothing,
    DropsName,
    /// Drops the name again, if another operation set it after it was dropped.
    DropsAgain,
    /// Drops the name. Prometheus evaluates this for all steps at once.
    Negates,
    Label {
        name: &'a str,
    },
}

/// The labels of `absent(selector)`: those that the selector fixes to one value. Source: Prometheus
/// `createLabelsForAbsentFunction`.
/// As Prometheus: the order of matchers matters, because `PostingsForMatchers` moves those that only exclude series
/// to the end.
fn absent_labels(matchers: &[Matcher]) -> Labels {
    let mut builder = LabelsBuilder::default();
    let mut seen = BTreeSet::new();
    let required: BTreeSet<&str> = matchers.iter().filter(|m| !m.matches_empty()).map(Matcher::name).collect();
    let only_excludes = |m: &&Matcher| {
        !required.contains(m.name()) || matches!(m.op(), MatchOp::NotEqual | MatchOp::NotRegex) && m.matches_empty()
    };
    let (last, first): (Vec<&Matcher>, Vec<&Matcher>) = matchers.iter().partition(only_excludes);
    for m in first.into_iter().chain(last).filter(|m| m.name() != METRIC_NAME) {
        if m.op() == MatchOp::Equal && seen.insert(m.name()) {
            builder.set(m.name(), m.value());
        } else {
            builder.del(m.name());
        }
    }
    builder.build()
}

/// Equal for selectors that differ only in the order or the repetition of matchers.
fn matcher_set(matchers: &[Matcher]) -> Vec<Matcher> {
    let mut set = matchers.to_vec();
    set.sort_unstable_by(|a, b| (a.name(), a.op(), a.value()).cmp(&(b.name(), b.op(), b.value())));
    set.dedup();
    set
}
