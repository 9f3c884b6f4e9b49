//! Estimates the time that a query takes, to decide whether another thread is worth it.

use promql::ast::{AggregateOp, BinaryOp, Expr, ExprKind};

use crate::{Plan, invariant};

/// Estimated time for one step of one series in one operation, of any kind.
const CELL_NS: usize = 500;
/// Like [`CELL_NS`], for a float in a query that [`is_simple`].
const SIMPLE_CELL_NS: usize = 20;
/// Estimated time per byte of chunks. Decoding takes a third of it, sorting a long window the rest.
const BYTE_NS: usize = 16;
/// Each further byte of the patterns of `label_replace` costs about a nanosecond for each series.
const SMALL_REGEXP_BYTES: usize = 64 << 10;

/// Functions whose work for a step is small, and does not grow with their window.
const SIMPLE_FUNCTIONS: [&str; 20] = [
    "abs",
    "avg_over_time",
    "ceil",
    "clamp",
    "clamp_max",
    "clamp_min",
    "delta",
    "floor",
    "histogram_quantile",
    "increase",
    "irate",
    "max_over_time",
    "min_over_time",
    "rate",
    "round",
    "scalar",
    "sort_desc",
    "sum_over_time",
    "time",
    "vector",
];

/// Whether each operation takes a few instructions for a step of floats.
pub(crate) fn is_simple(expr: &Expr) -> bool {
    !invariant::contains(expr, |kind| match kind {
        ExprKind::Subquery(_) => true,
        ExprKind::Call(call) => !SIMPLE_FUNCTIONS.contains(&call.function),
        ExprKind::Aggregate(aggregate) => aggregate.op == AggregateOp::CountValues,
        ExprKind::Binary(binary) => matches!(binary.op, BinaryOp::Mod | BinaryOp::Pow | BinaryOp::Atan2),
        _ => false,
    })
}

impl Plan {
    /// Estimated nanoseconds to evaluate this many series with this many bytes of chunks. The estimate is rather too
    /// high.
    pub fn effort_ns(&self, series_count: usize, bytes: usize) -> usize {
        let planned = &self.state.planned;
        let regexp_ns = planned.regexp_bytes.saturating_sub(SMALL_REGEXP_BYTES);
        effort_ns(planned.cells.saturating_mul(CELL_NS).saturating_add(regexp_ns), series_count, bytes)
    }

    /// Like [`Plan::effort_ns`], for series without histograms.
    pub fn float_effort_ns(&self, series_count: usize, bytes: usize) -> usize {
        let planned = &self.state.planned;
        if !planned.is_simple {
            return self.effort_ns(series_count, bytes);
        }
        // The first step of each operation pays for its labels.
        let operations = planned.cells.div_ceil(planned.grid.count.max(1));
        effort_ns(operations * CELL_NS + (planned.cells - operations) * SIMPLE_CELL_NS, series_count, bytes)
    }
}

fn effort_ns(series_ns: usize, series_count: usize, bytes: usize) -> usize {
    series_ns.saturating_mul(series_count + 1).saturating_add(bytes.saturating_mul(BYTE_NS))
}
