//! What a step-local query reads.

use model::{DurationMs, Matcher, TimeRange};
use promql::ast::Expr;
use promql_engine::{self as engine, QueryError, QueryParams};

pub(crate) struct QueryReads {
    /// The time range that all selectors read together.
    pub(crate) range: TimeRange,
    pub(crate) selectors: Vec<Vec<Matcher>>,
    /// The step at `t` reads no sample after `t` plus this.
    pub(crate) look_ahead: DurationMs,
}

impl QueryReads {
    /// `None` if the query is not step-local, or has no selector.
    pub(crate) fn from_expr(expr: &Expr, params: QueryParams) -> Result<Option<QueryReads>, QueryError> {
        let plan = engine::plan(expr, params)?;
        let ranges = plan.leaves().iter().map(|leaf| leaf.range);
        let range = ranges.reduce(|a, b| TimeRange::new(a.mint.min(b.mint), a.maxt.max(b.maxt)));
        let selectors = plan.leaves().iter().map(|leaf| leaf.matchers.clone()).collect();
        Ok(range.zip(plan.look_ahead(expr)).map(|(range, look_ahead)| QueryReads { range, selectors, look_ahead }))
    }
}
