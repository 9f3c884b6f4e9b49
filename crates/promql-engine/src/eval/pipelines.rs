//! Reads the output of pipelines.

use std::sync::Arc;

use super::{Evaluator, Key};
use crate::column::Grid;
use crate::error::QueryError;
use crate::load::{Count, Load};
use crate::map::Work;
use crate::merge_sort::sort_by_labels;
use crate::node::Source;
use crate::row::{Row, SeenLabels, Uniqueness, cost_of, merge_rows};
use crate::sink::{RawSeries, SinkOutput};
use crate::source::{self, Env};
use crate::worker::{check_unique, count_source};

impl Evaluator<'_> {
    /// Returns the output of a pipeline, or the error in its samples.
    pub(super) fn take_output(&mut self, pipeline: usize) -> Result<Option<SinkOutput>, QueryError> {
        self.load = self.pipelines.loads[pipeline];
        if let Some(fault) = self.pipelines.errors[pipeline].take() {
            return Err(fault);
        }
        self.pipelines.uses[pipeline] = self.pipelines.uses[pipeline].saturating_sub(1);
        if let (1.., Some(SinkOutput::Rows(rows))) = (self.pipelines.uses[pipeline], &self.pipelines.outputs[pipeline])
        {
            self.plan.budget.hold(cost_of(rows, self.ticker)?)?;
            let mut copies = Vec::with_capacity(rows.len());
            for row in rows {
                self.ticker.tick(row.values.len())?;
                copies.push(row.clone());
            }
            return Ok(Some(SinkOutput::Rows(copies)));
        }
        Ok(self.pipelines.outputs[pipeline].take())
    }

    #[inline(never)]
    pub(super) fn pipeline_rows(&mut self, at: usize) -> Result<Vec<Row>, QueryError> {
        let pipeline = &self.plan.planned.pipelines[at];
        let Some(SinkOutput::Rows(rows)) = self.take_output(at)? else { return Ok(Vec::new()) };
        // The pipeline has checked that rows with the same labels do not overlap. Here they are merged.
        if pipeline.may_repeat() { merge_rows(rows, self.ticker) } else { Ok(rows) }
    }

    /// Runs a source whose arguments depended on other selectors, over the series that a pipeline kept for it.
    #[inline(never)]
    pub(super) fn deferred(
        &mut self,
        pipeline: usize,
        source: &Source,
        grid: Grid,
        unique: Option<Uniqueness>,
    ) -> Result<Vec<Row>, QueryError> {
        let plan = self.plan;
        let Some(SinkOutput::Raw(mut series)) = self.take_output(pipeline)? else { return Ok(Vec::new()) };
        sort_by_labels(&mut series, self.ticker, |one| &one.labels)?;
        let source = match source {
            Source::Window(call) => Source::Window(self.resolve_call(call)?),
            other => other.clone(),
        };
        let kept = &plan.planned.pipelines[pipeline];
        let delayed = self.delayed();
        let mut seen = SeenLabels::default();
        let mut rows = Vec::new();
        let mut count = Count::default();
        let mut has_duplicates = false;
        for RawSeries { labels, samples } in series {
            let mut work = Work::new(Key::new(labels));
            let mut env = Env {
                delayed,
                type_and_unit_labels: plan.params.options.type_and_unit_labels,
                start_timestamps: plan.params.options.start_timestamps,
                counts_steps: self.diagnostics.steps.is_some() || kept.reads.is_some(),
                annotations: &mut self.diagnostics.annotations,
                ticker: self.ticker,
                buffers: &mut self.buffers,
            };
            plan.budget.limits().check_column(grid.count)?;
            let ran = source::run(&source, &samples, kept.stats_only, grid, &mut work, &mut env).and_then(|ran| {
                check_unique(unique.filter(|_| ran.0), &mut work, &mut seen, delayed, &plan.budget).map(|()| ran)
            });
            // The last of the sources that share the samples releases them.
            plan.budget.release(Arc::into_inner(samples).map_or(0, |samples| samples.weight()));
            let (any, samples_seen) = match ran {
                // As Prometheus: duplicates are only checked after all series.
                Err(QueryError::DuplicateLabelset) => {
                    has_duplicates = true;
                    continue;
                }
                ran => ran?,
            };
            count_source(
                kept,
                samples_seen,
                &env.buffers.counted,
                &mut self.diagnostics.stats,
                &mut self.diagnostics.steps,
            );
            count.add(samples_seen.out);
            if any {
                plan.budget.hold(work.view().cost())?;
                if !delayed {
                    work.key.apply_name_drop();
                }
                rows.push(Row { key: work.key, values: work.column.into(), hists: work.hists });
            }
        }
        if has_duplicates {
            return Err(QueryError::DuplicateLabelset);
        }
        seen.release(&plan.budget);
        self.load = Load::source(&source, count, grid.count);
        Ok(rows)
    }
}
