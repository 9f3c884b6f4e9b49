//! `limit_ratio` at a single step. As Prometheus: the result is ordered by group, and each group has the order of a
//! heap.
//!
//! Source: Prometheus `aggregationK` of `promql/engine.go`.

use super::Evaluator;
use crate::aggregate::{Grouper, heap_order};
use crate::error::QueryError;
use crate::load::Count;
use crate::map::is_in_ratio;
use crate::node::{Groups, MapOp, Scalar};
use crate::row::{Row, sort_in_storage_order};

impl Evaluator<'_> {
    #[inline(never)]
    pub(super) fn limit_ratio(
        &mut self,
        mut rows: Vec<Row>,
        in_order: bool,
        ratio: &Scalar,
        groups: &Groups,
    ) -> Result<Vec<Row>, QueryError> {
        let load = self.load;
        let ratio = self.resolve(ratio)?;
        let delayed = self.delayed();
        if !in_order {
            sort_in_storage_order(&mut rows, self.ticker)?;
        }
        let mut grouper = Grouper::new(groups, delayed);
        let mut kept: Vec<Vec<Row>> = Vec::new();
        for mut row in rows {
            self.ticker.tick(1)?;
            // Groups are ordered by their first row, whether that row is selected or not.
            let group = grouper.find(&row.key);
            if group == kept.len() {
                kept.push(Vec::new());
            }
            if !delayed {
                row.key.apply_name_drop();
            }
            if row.view().any() && is_in_ratio(ratio.numbers().at(0), &row.key) {
                kept[group].push(row);
            } else {
                self.plan.budget.release(row.view().cost());
            }
        }
        let mut rows = Vec::new();
        for group in kept {
            rows.extend(heap_order(group, self.ticker)?);
        }
        self.load = load.step(&MapOp::LimitRatio(ratio), Count::from_rows(&rows, self.ticker)?, 1);
        Ok(rows)
    }
}
