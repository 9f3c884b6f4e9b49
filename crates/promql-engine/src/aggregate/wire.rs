//! The state of an aggregation in the result of a task.

use promql::ast::AggregateOp;

use super::histograms::HistTotals;
use super::{Aggregator, Columns, NameDrop, Totals};
use crate::annotations::Annotations;
use crate::hists::{NO_HISTS, View};
use crate::limits::Tally;
use crate::wire::{Reader, TaskError, Writer};

impl Aggregator {
    pub(crate) fn put(self, out: &mut Writer) {
        self.annotations.put(out);
        out.bool(self.kept.is_some());
        if let Some(kept) = &self.kept {
            return out.rows(kept);
        }
        out.index(self.groups.len());
        for (group, Totals { columns, hists, name_drop }) in self.grouper.into_groups().iter().zip(&self.groups) {
            out.labels(group);
            columns.put(out);
            hists.put(out);
            out.index(name_drop.at.map_or(0, |at| at + 1));
            out.bool(name_drop.is_due);
        }
    }

    /// Fills an empty aggregator.
    pub(crate) fn get(&mut self, from: &mut Reader<'_>, tally: &mut Tally<'_>) -> Result<(), TaskError> {
        self.annotations = Annotations::get(from)?;
        if from.bool()? {
            return from.rows(self.n, |row| self.add(0, &row.key, row.view(), tally));
        }
        self.kept = None;
        for _ in 0..from.length()? {
            let labels = from.labels()?;
            tally.budget.hold_row(&labels)?;
            if self.grouper.adopt(&labels) != self.groups.len() {
                return Err(TaskError::Malformed("group"));
            }
            let columns = Columns::get(from, self.op, self.n, tally)?;
            let hists = HistTotals::get(from, self.op, self.n, tally)?;
            let name_drop = NameDrop { at: from.index(self.n + 1)?.checked_sub(1), is_due: from.bool()? };
            self.groups.push(Totals { columns, hists, name_drop });
        }
        Ok(())
    }
}

impl Columns {
    fn put(&self, out: &mut Writer) {
        match self {
            Columns::Sum { sum, c } => [sum, c].into_iter().for_each(|column| out.column(column)),
            Columns::Avg { sum, c, count, incremental } => {
                [sum, c, count].into_iter().for_each(|column| out.column(column));
                out.flags(incremental);
            }
            Columns::Least(column) | Columns::Largest(column) | Columns::Count(column) | Columns::Group(column) => {
                out.column(column);
            }
            Columns::Moments { count, mean, m2 } => [count, mean, m2].into_iter().for_each(|column| out.column(column)),
            Columns::Rows(rows) => out.list(rows, |out, row| out.column(row)),
        }
    }

    fn get(from: &mut Reader<'_>, op: AggregateOp, n: usize, tally: &mut Tally<'_>) -> Result<Columns, TaskError> {
        tally.hold(Columns::cost(op, n))?;
        // Columns of no steps tell the kind, and take no memory.
        Ok(match Columns::new(op, 0) {
            Columns::Sum { .. } => Columns::Sum { sum: from.column(n)?, c: from.column(n)? },
            Columns::Avg { .. } => Columns::Avg {
                sum: from.column(n)?,
                c: from.column(n)?,
                count: from.column(n)?,
                incremental: from.flags(n)?,
            },
            Columns::Least(_) => Columns::Least(from.column(n)?),
            Columns::Largest(_) => Columns::Largest(from.column(n)?),
            Columns::Count(_) => Columns::Count(from.column(n)?),
            Columns::Group(_) => Columns::Group(from.column(n)?),
            Columns::Moments { .. } => {
                Columns::Moments { count: from.column(n)?, mean: from.column(n)?, m2: from.column(n)? }
            }
            Columns::Rows(_) => Columns::Rows(from.list(|from| {
                let values = from.column(n)?;
                tally.hold(View { values: &values, hists: &NO_HISTS }.cost())?;
                Ok(values.into())
            })?),
        })
    }
}
