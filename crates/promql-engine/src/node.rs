//! The plan: pipelines, which run series by series while storage responds, and the tree of nodes over their results.

use std::sync::Arc;

use model::{Matcher, TimeRange};
use promql::ast::{AggregateOp, BinaryOp, Pos, VectorMatching};
use regexp::Regexp;

use super::annotations::Parameter;
use super::column::Grid;
use super::error::QueryError;
use super::extended::Extension;
use super::histogram::HistogramStat;
use super::info::InfoNode;
use super::math::{self, Keep, MathFn};
use super::result::QueryResult;
use super::row::{Key, Uniqueness};
use super::steps::Readers;
use super::time::TimeFn;
use super::window::{WindowEnd, WindowFn, WindowSpec};

/// A scalar with a value per step.
#[derive(Clone, Debug)]
pub(crate) enum Scalar {
    /// The same at every step.
    Const(f64),
    /// Computed during planning.
    Column(Arc<[f64]>),
    /// Depends on series, so it is computed after storage has responded.
    Deferred(Arc<ScalarNode>),
}

/// A scalar that depends on series.
#[derive(Clone, Debug)]
pub(crate) enum ScalarNode {
    /// `scalar(v)`. The node returns one row.
    Of(Node),
    /// An operator between scalars.
    Binary(BinaryOp, Scalar, Scalar),
    /// `-s`
    Negate(Scalar),
    /// `max_of(a, b)`
    Max(Scalar, Scalar),
    /// `min_of(a, b)`
    Min(Scalar, Scalar),
    /// The first value, at all steps.
    Repeat(Scalar),
}

/// How a pipeline computes a row from the samples of a series.
#[derive(Clone, Debug)]
pub(crate) enum Source {
    /// The newest sample of each step, at most `lookback` old.
    Instant { end: WindowEnd, lookback: i64 },
    /// The timestamp of that sample.
    Timestamp { end: WindowEnd, lookback: i64 },
    /// The start timestamp of that sample.
    Start { end: WindowEnd, lookback: i64 },
    /// The value interpolated between the neighbouring samples, at most `lookback` away.
    Smoothed { end: WindowEnd, lookback: i64, pos: Pos },
    /// The timestamp, in milliseconds, of the newest sample within `range`. For info series.
    Info { range: TimeRange, lookback: i64 },
    /// A function over the window of each step.
    Window(WindowCall),
}

impl Source {
    pub(crate) fn is_ready(&self) -> bool {
        match self {
            Source::Instant { .. }
            | Source::Timestamp { .. }
            | Source::Start { .. }
            | Source::Smoothed { .. }
            | Source::Info { .. } => true,
            Source::Window(call) => call.is_ready(),
        }
    }
}

/// A window function with its arguments.
#[derive(Clone, Debug)]
pub(crate) struct WindowCall {
    pub(crate) function: WindowFn,
    pub(crate) spec: WindowSpec,
    pub(crate) numbers: [Scalar; 2],
    /// Position of the first argument, for annotations.
    pub(crate) pos: Pos,
    /// Position of the whole call.
    pub(crate) whole: Pos,
    /// Set if the function uses samples outside the range.
    pub(crate) extension: Option<Extension>,
    /// Set if all steps read the samples of one window: the end of that window. The edges of the range still move
    /// with the steps.
    pub(crate) samples_until: Option<i64>,
}

impl WindowCall {
    pub(crate) fn is_ready(&self) -> bool {
        !self.numbers.iter().any(Scalar::is_deferred)
    }
}

/// An operation on a single row.
#[derive(Clone, Debug)]
pub(crate) enum MapOp {
    /// `-v`
    Negate,
    /// A function of each value.
    Math(MathFn),
    /// `round(v, s)`
    Round(Scalar),
    /// `clamp(v, min, max)`
    Clamp {
        min: Scalar,
        max: Scalar,
    },
    /// `v op s`, or `s op v` if `scalar_first`.
    Scalar {
        op: BinaryOp,
        keep: Keep,
        scalar: Scalar,
        scalar_first: bool,
        pos: Pos,
    },
    /// A calendar function.
    Time(TimeFn),
    /// `timestamp(v)` of anything but a selector, which is the time of the step.
    StepTime,
    LabelReplace(Arc<LabelReplace>),
    LabelJoin(Arc<LabelJoin>),
    /// A function over the windows of a subquery with the steps `from`. Its points count `repeat` times in the
    /// statistics.
    Subquery {
        call: WindowCall,
        from: Grid,
        repeat: u64,
    },
    /// The value of the only step, at this many steps.
    Repeat(usize),
    LimitRatio(Scalar),
    /// A statistic of each native histogram. Floats have no result.
    HistogramStat(HistogramStat),
    /// Removes all values.
    Nothing,
    /// Removes histograms.
    FloatsOnly,
}

impl MapOp {
    /// Whether Prometheus applies it to whole series instead of step by step.
    pub(crate) fn runs_on_whole_series(&self) -> bool {
        matches!(self, MapOp::LabelReplace(_) | MapOp::LabelJoin(_) | MapOp::Negate)
    }

    /// Whether it is `1 </ x`, which has no result. Its annotations depend on all rows.
    pub(crate) fn trims_number(&self) -> bool {
        matches!(self, MapOp::Scalar { op, scalar_first: true, .. } if math::is_trim(*op))
    }

    /// Whether all its arguments are known before storage returns series.
    pub(crate) fn is_ready(&self) -> bool {
        match self {
            _ if self.trims_number() => false,
            MapOp::Round(s) | MapOp::Scalar { scalar: s, .. } | MapOp::LimitRatio(s) => !s.is_deferred(),
            MapOp::Clamp { min, max } => !min.is_deferred() && !max.is_deferred(),
            MapOp::Subquery { call, .. } => call.is_ready(),
            MapOp::Negate
            | MapOp::Math(_)
            | MapOp::Time(_)
            | MapOp::StepTime
            | MapOp::LabelReplace(_)
            | MapOp::LabelJoin(_)
            | MapOp::Repeat(_)
            | MapOp::HistogramStat(_)
            | MapOp::Nothing
            | MapOp::FloatsOnly => true,
        }
    }
}

/// An operation on rows, and the check that follows it.
#[derive(Clone, Debug)]
pub(crate) struct Step {
    pub(crate) op: MapOp,
    /// Steps of the result.
    pub(crate) grid: Grid,
    /// How to check for duplicate labels afterwards.
    pub(crate) unique: Option<Uniqueness>,
}

/// Arguments of `label_replace`.
#[derive(Debug)]
pub(crate) struct LabelReplace {
    pub(crate) dst: String,
    pub(crate) replacement: String,
    pub(crate) src: String,
    pub(crate) regexp: Regexp,
}

/// Arguments of `label_join`.
#[derive(Debug)]
pub(crate) struct LabelJoin {
    pub(crate) dst: String,
    pub(crate) separator: String,
    pub(crate) srcs: Vec<String>,
}

/// The grouping clause of an aggregation.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Groups {
    pub(crate) without: bool,
    /// Sorted, unique.
    pub(crate) names: Vec<String>,
}

/// What consumes the rows of a pipeline or node.
#[derive(Clone, Debug)]
pub(crate) enum SinkSpec {
    /// Keeps the rows.
    Collect,
    /// Keeps the samples of each series, for a function whose arguments are not known yet.
    Raw,
    /// Keeps the samples of the window, for a query like `x[5m]`.
    Points(WindowSpec, Option<Extension>),
    /// Returns one row per group.
    Aggregate { op: AggregateOp, groups: Groups, param: Scalar, pos: Pos },
    /// Returns some rows of each group at each step.
    TopK { op: AggregateOp, groups: Groups, k: Scalar, pos: Pos },
    /// Returns one row per group and value.
    CountValues { groups: Groups, label: String },
    /// Returns 1 at steps at which no row has a value.
    Absent(Key),
    /// Returns the value if exactly one row has one, else NaN.
    ScalarOf,
}

/// The operations on one selector's series, from storage to a sink.
#[derive(Clone, Debug)]
pub(crate) struct Pipeline {
    pub(crate) leaf: usize,
    pub(crate) source: Source,
    /// Steps of the source.
    pub(crate) grid: Grid,
    /// How to check the source for duplicate labels.
    pub(crate) unique: Option<Uniqueness>,
    pub(crate) steps: Vec<Step>,
    pub(crate) sink: SinkSpec,
    /// Number of steps that use the result, for the statistics.
    pub(crate) repeat: u64,
    /// Which step of the query first reads each step of the source. `None` if the steps are the same.
    pub(crate) reads: Option<Arc<Readers>>,
    /// Whether its samples count in the statistics. Within subqueries, the points of the subquery count instead.
    pub(crate) counts: bool,
    /// Only counts and sums of histograms are needed.
    pub(crate) stats_only: bool,
    /// Number of nodes that read its rows.
    pub(crate) uses: usize,
}

impl Pipeline {
    /// Whether both pipelines return the samples of the same selector at the same steps.
    pub(crate) fn is_same_selector(&self, other: &Pipeline) -> bool {
        let plain = |pipeline: &Pipeline| match &pipeline.source {
            Source::Instant { end, lookback }
                if pipeline.steps.is_empty()
                    && pipeline.unique.is_none()
                    && matches!(pipeline.sink, SinkSpec::Collect) =>
            {
                Some((*end, *lookback))
            }
            _ => None,
        };
        let scope = |pipeline: &Pipeline| (pipeline.leaf, pipeline.grid, pipeline.repeat, pipeline.counts);
        plain(self).is_some()
            && plain(self) == plain(other)
            && scope(self) == scope(other)
            && (&self.reads, self.stats_only) == (&other.reads, other.stats_only)
    }

    /// Whether several rows may have the same labels, at different steps. Prometheus treats them as one series.
    pub(crate) fn may_repeat(&self) -> bool {
        let uniques = self.steps.iter().map(|step| step.unique).chain([self.unique]);
        uniques.flatten().any(|unique| unique != Uniqueness::Strict)
    }

    /// Steps of the sink.
    pub(crate) fn out_grid(&self) -> Grid {
        self.steps.last().map_or(self.grid, |step| step.grid)
    }
}

/// A node of the tree, evaluated after storage has responded.
#[derive(Clone, Debug)]
pub(crate) enum Node {
    /// The output of a pipeline.
    Pipeline(usize),
    /// The output of a part of the tree that was evaluated partition by partition.
    Partitioned(usize),
    /// A source whose arguments depended on other selectors, over the samples that a pipeline kept.
    Deferred { pipeline: usize, source: Box<Source>, grid: Grid, unique: Option<Uniqueness> },
    /// An operation on each row.
    Map { input: Box<Node>, from: Grid, step: Box<Step> },
    /// A sink over rows.
    Reduce { input: Box<Node>, spec: Box<SinkSpec>, grid: Grid },
    /// A vector that the caller has evaluated, see [`crate::plan_with_buckets`].
    Evaluated(Arc<QueryResult>, Grid),
    /// `vector(s)`
    Vector(Scalar, usize),
    /// An operator between two vectors.
    Binary(Box<BinaryNode>),
    /// `histogram_quantile`, `histogram_quantiles`, `histogram_fraction`.
    Histogram(Box<HistogramNode>),
    /// `info(v, {…})`
    Info(Box<InfoNode>),
    /// `sort` and related functions.
    Sort { input: Box<Node>, by: SortBy, descending: bool },
    /// `limit_ratio` at a single step. As Prometheus: rows are in the order of its heaps.
    LimitRatio { input: Box<Node>, ratio: Scalar, groups: Groups },
    /// Fails if it is evaluated at one or more steps.
    Fail(Box<QueryError>, usize),
    /// Evaluates the warning, and returns the node's rows.
    WithWarning(Box<Warning>, Box<Node>),
}

/// A warning or error that depends on scalars of the query.
#[derive(Clone, Debug)]
pub(crate) enum Warning {
    /// `quantile(φ, x)`
    Quantile(Scalar, Parameter),
    /// `limit_ratio(r, x)`
    Ratio(Scalar, Parameter),
    /// `topk(k, x)`: fails if `k` is not a valid count.
    Count(Scalar),
    /// `sort(x)` in a range query.
    Sort(Pos),
}

/// An operator between vectors.
#[derive(Clone, Debug)]
pub(crate) struct BinaryNode {
    pub(crate) op: BinaryOp,
    pub(crate) lhs: Box<Node>,
    pub(crate) rhs: Box<Node>,
    pub(crate) matching: VectorMatching,
    pub(crate) return_bool: bool,
    /// Matchers that all left and all right rows must satisfy, because the other side was narrowed by them.
    pub(crate) assumed: [Vec<Matcher>; 2],
    pub(crate) grid: Grid,
    pub(crate) pos: Pos,
}

/// A function of classic and native histograms.
#[derive(Clone, Debug)]
pub(crate) struct HistogramNode {
    pub(crate) function: HistogramFn,
    pub(crate) input: Node,
    pub(crate) grid: Grid,
    /// Position of the vector, for annotations about classic histograms.
    pub(crate) pos: Pos,
    /// Position of the first argument, for annotations about native histograms.
    pub(crate) first_pos: Pos,
}

/// The functions of classic and native histograms.
#[derive(Clone, Debug)]
pub(crate) enum HistogramFn {
    /// `histogram_quantile(φ, v)`
    Quantile(Scalar, Parameter),
    /// `histogram_quantiles(v, label, φ, …)`
    Quantiles(String, Vec<(Scalar, Parameter)>),
    /// `histogram_fraction(lower, upper, v)`
    Fraction(Scalar, Scalar),
}

/// The sort key of rows.
#[derive(Clone, Debug)]
pub(crate) enum SortBy {
    Value,
    Labels(Vec<String>),
}

/// The consumers of a leaf.
#[derive(Clone, Debug, Default)]
pub(crate) struct LeafPlan {
    pub(crate) pipelines: Vec<usize>,
    /// The part of the tree for which the series are buffered.
    pub(crate) buffered_for: Option<usize>,
    /// The windows of all its pipelines, if they have the same and storage can return less for them.
    pub(crate) windows: Option<storage::StepWindows>,
    /// Each of its selectors could get summaries in a leaf of its own.
    pub(crate) suits_summaries: bool,
    /// Series that do not satisfy these find no match in their join.
    pub(crate) narrowed_by: Vec<Matcher>,
}

/// The outermost expression.
#[derive(Clone, Debug)]
pub(crate) enum Root {
    Vector {
        node: Node,
        ordered: bool,
    },
    Scalar(Scalar),
    String(String),
    /// `x[5m]`
    Points(usize),
    /// `x[5m:1m]`
    Subquery {
        node: Node,
        grid: Grid,
        /// As Prometheus: `(x[5m:1m] @ 0)` fails if a series has several samples. Prometheus evaluates expressions
        /// with `@` once, and does not see the subquery inside the parentheses.
        is_single: bool,
    },
}
