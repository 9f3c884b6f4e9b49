//! Annotations of histogram functions, and the reasons why they return nothing.

use model::{CombineOutcome, FloatHistogram, MixedSchemas};
use promql::ast::Pos;

use crate::annotations::{Annotations, HistogramOperation};
use crate::error::QueryError;
use crate::limits::Ticker;

/// Number of floats that take as long as one histogram.
pub(crate) const FLOATS_PER_HISTOGRAM: usize = 20;

/// Why a window has no result.
#[derive(Debug)]
pub(crate) enum NoResult {
    /// There is no histogram. An annotation says why.
    Empty,
    /// The whole query fails.
    Failed(QueryError),
}

impl From<QueryError> for NoResult {
    fn from(error: QueryError) -> NoResult {
        NoResult::Failed(error)
    }
}

/// The result of a window, or why it has none.
pub(crate) type WindowResult<T> = Result<T, NoResult>;

/// Collects annotations and checks for cancellation.
pub(crate) struct Notes<'a> {
    pub(crate) annotations: &'a mut Annotations,
    pub(crate) ticker: &'a mut Ticker,
    /// Position for annotations.
    pub(crate) pos: Pos,
    /// Metric name for annotations.
    pub(crate) name: &'a str,
}

impl Notes<'_> {
    /// Counts a histogram as processed, and checks for cancellation if it is due.
    pub(crate) fn tick_histogram(&mut self) -> Result<(), QueryError> {
        self.ticker.tick(FLOATS_PER_HISTOGRAM)
    }

    /// Unwraps the result of combining histograms, and adds an annotation if their schemas do not match.
    pub(crate) fn unmixed<T>(&mut self, combined: Result<T, MixedSchemas>) -> WindowResult<T> {
        combined.map_err(|_| {
            self.annotations.mixed_schemas(self.pos, self.name);
            NoResult::Empty
        })
    }

    pub(crate) fn add(&mut self, to: &mut FloatHistogram, other: &FloatHistogram) -> WindowResult<()> {
        self.combined(to.add(other), HistogramOperation::Addition)
    }

    pub(crate) fn sub(&mut self, from: &mut FloatHistogram, other: &FloatHistogram) -> WindowResult<()> {
        self.combined(from.sub(other), HistogramOperation::Subtraction)
    }

    fn combined(
        &mut self,
        combined: Result<CombineOutcome, MixedSchemas>,
        operation: HistogramOperation,
    ) -> WindowResult<()> {
        if self.unmixed(combined)?.bounds_reconciled {
            self.annotations.bounds_reconciled(self.pos, operation);
        }
        Ok(())
    }
}
