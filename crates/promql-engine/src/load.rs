//! Computes how many samples Prometheus would hold in memory, for the statistic `peakSamples`.
//!
//! Prometheus materialises the result of each node and counts its samples. This engine mostly does not, so it
//! computes the number from the samples that go into and come out of each operation. The result is exact if all
//! windows contain the same number of samples. For parts that are evaluated partition by partition, the peaks of the
//! partitions are added.

use promql::ast::AggregateOp;

use super::error::QueryError;
use super::hists::View;
use super::limits::Ticker;
use super::node::{MapOp, SinkSpec, Source, Step};
use super::row::Row;

/// Number of samples that an operation returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Count {
    /// At all steps.
    pub(crate) points: u64,
    /// At the last step.
    pub(crate) last: u64,
    /// Size of the largest window that it read.
    pub(crate) window: u64,
}

impl Count {
    pub(crate) fn from_column(column: View<'_>, window: u64) -> Count {
        Count { points: column.weight() as u64, last: column.last_weight() as u64, window }
    }

    pub(crate) fn from_rows(rows: &[Row], ticker: &mut Ticker) -> Result<Count, QueryError> {
        let mut all = Count::default();
        for row in rows {
            ticker.tick(row.values.len())?;
            all.add(Count::from_column(row.view(), 0));
        }
        Ok(all)
    }

    pub(crate) fn add(&mut self, other: Count) {
        self.points += other.points;
        self.last += other.last;
        self.window = self.window.max(other.window);
    }
}

/// Number of samples that a node holds at the end, and the most it held before.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Load {
    pub(crate) held: u64,
    pub(crate) last: u64,
    pub(crate) peak: u64,
}

impl Load {
    fn done(out: Count, peak: u64) -> Load {
        Load { held: out.points, last: out.last, peak: peak.max(out.points) }
    }

    /// A selector, or a window function over it, at `n` steps.
    pub(crate) fn source(source: &Source, out: Count, n: usize) -> Load {
        let load = Load::done(out, out.points + out.window);
        match source {
            Source::Window(call) => load.with_numbers(call.function.number_count(), n),
            Source::Instant { .. }
            | Source::Timestamp { .. }
            | Source::Start { .. }
            | Source::Smoothed { .. }
            | Source::Info { .. } => load,
        }
    }

    /// Adds what another partition of the same rows holds.
    pub(crate) fn add(&mut self, other: Load) {
        self.held += other.held;
        self.last += other.last;
        self.peak += other.peak;
    }

    /// A scalar at `n` steps.
    pub(crate) fn numbers(n: usize) -> Load {
        let n = n as u64;
        Load { held: n, last: n.min(1), peak: n }
    }

    /// An operation that Prometheus runs step by step over its inputs.
    pub(crate) fn stepwise(inputs: &[Load], out: Count) -> Load {
        let mut held = 0;
        let mut peak = 0;
        let mut last = 0;
        for input in inputs {
            peak = peak.max(held + input.peak);
            held += input.held;
            last += input.last;
        }
        Load::done(out, peak.max(held + out.points + last))
    }

    /// An aggregation. Its parameter, if any, is evaluated first.
    pub(crate) fn aggregate(self, param: Load, out: Count) -> Load {
        Load::done(out, param.peak.max(param.held + self.peak))
    }

    /// A window function with this many scalar arguments at `n` steps.
    pub(crate) fn with_numbers(self, numbers: usize, n: usize) -> Load {
        let held = (numbers * n) as u64;
        Load { peak: self.peak + held, ..self }
    }

    /// An operation on rows at `n` steps.
    pub(crate) fn step(self, op: &MapOp, out: Count, n: usize) -> Load {
        let number = Load::numbers(n);
        match op {
            MapOp::Negate
            | MapOp::LabelReplace(_)
            | MapOp::LabelJoin(_)
            | MapOp::Repeat(_)
            | MapOp::LimitRatio(_)
            | MapOp::FloatsOnly => Load::done(out, self.peak),
            MapOp::Subquery { call, .. } => {
                let load = Load::done(out, self.peak.max(self.held + out.points + out.window));
                load.with_numbers(call.function.number_count(), n)
            }
            MapOp::Math(_) | MapOp::Time(_) | MapOp::StepTime | MapOp::HistogramStat(_) | MapOp::Nothing => {
                Load::stepwise(&[self], out)
            }
            MapOp::Round(_) | MapOp::Scalar { .. } => Load::stepwise(&[self, number], out),
            MapOp::Clamp { .. } => Load::stepwise(&[self, number, number], out),
        }
    }

    /// The operations of a pipeline.
    pub(crate) fn steps(self, steps: &[Step], counts: &[Count]) -> Load {
        steps.iter().zip(counts).fold(self, |load, (step, out)| load.step(&step.op, *out, step.grid.count))
    }

    /// The sink of a pipeline or node.
    pub(crate) fn sink(self, spec: &SinkSpec, out: Count, n: usize) -> Load {
        match spec {
            SinkSpec::Collect | SinkSpec::Raw | SinkSpec::Points(..) => self,
            SinkSpec::Aggregate { op: AggregateOp::Quantile, .. } | SinkSpec::TopK { .. } => {
                self.aggregate(Load::numbers(n), out)
            }
            SinkSpec::Aggregate { .. } => self.aggregate(Load::default(), out),
            SinkSpec::CountValues { .. } | SinkSpec::Absent { .. } | SinkSpec::ScalarOf => Load::stepwise(&[self], out),
        }
    }
}

/// Whether an operation may remove values of a row without histograms.
pub(crate) fn filters(op: &MapOp) -> bool {
    match op {
        MapOp::Scalar { op, .. } => super::math::is_comparison(*op) || super::math::is_trim(*op),
        MapOp::Clamp { .. } | MapOp::Subquery { .. } | MapOp::Repeat(_) | MapOp::LimitRatio(_) => true,
        MapOp::Negate
        | MapOp::Math(_)
        | MapOp::Round(_)
        | MapOp::Time(_)
        | MapOp::StepTime
        | MapOp::LabelReplace(_)
        | MapOp::LabelJoin(_)
        | MapOp::HistogramStat(_)
        | MapOp::Nothing
        | MapOp::FloatsOnly => false,
    }
}
