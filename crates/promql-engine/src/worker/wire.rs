//! The state of a worker in the result of a task.

use std::sync::Arc;

use super::{LeafWorker, PipelineError, PipelineState};
use crate::PlanState;
use crate::annotations::Annotations;
use crate::error::QueryError;
use crate::finish::Diagnostics;
use crate::limits::{Budget, Ticker};
use crate::load::Count;
use crate::node::Pipeline;
use crate::wire::{Reader, TaskError, Writer};

impl LeafWorker {
    /// Encodes the only worker of a task.
    pub(crate) fn put(mut self, out: &mut Writer) -> Result<(), TaskError> {
        let Diagnostics { annotations, stats, steps } = &self.diagnostics;
        annotations.put(out);
        for count in [stats.series, stats.samples_decoded, stats.samples_read, stats.total_queryable_samples] {
            out.u64(count);
        }
        out.u64(stats.skeleton_samples);
        out.u64(stats.omitted_samples);
        steps.iter().flat_map(|steps| steps.total.iter().chain(&steps.read)).for_each(|count| out.u64(*count));
        out.u64(self.plan.budget.chunk_bytes());
        out.u64(self.steps_and_points.0);
        out.u64(self.steps_and_points.1);
        self.states.into_iter().try_for_each(|state| state.put(out, &mut self.ticker))
    }

    pub(crate) fn get(plan: Arc<PlanState>, leaf: usize, mut from: Reader<'_>) -> Result<LeafWorker, TaskError> {
        let mut worker = LeafWorker::new(Arc::clone(&plan), leaf);
        let Diagnostics { annotations, stats, steps } = &mut worker.diagnostics;
        *annotations = Annotations::get(&mut from)?;
        (stats.series, stats.samples_decoded, stats.samples_read) = (from.count()?, from.count()?, from.count()?);
        stats.total_queryable_samples = from.u64()?;
        stats.skeleton_samples = from.count()?;
        stats.omitted_samples = from.count()?;
        for count in steps.iter_mut().flat_map(|steps| steps.total.iter_mut().chain(&mut steps.read)) {
            *count = from.count()?;
        }
        let series = stats.series;
        let chunk_bytes = from.count()?;
        worker.steps_and_points = (from.count()?, from.count()?);
        for (at, state) in plan.planned.leaf_plans[leaf].pipelines.iter().zip(&mut worker.states) {
            state.get(&mut from, &plan.planned.pipelines[*at], &plan.budget)?;
        }
        from.finish()?;
        plan.budget.count_read(series, chunk_bytes)?;
        Ok(worker)
    }
}

impl PipelineState {
    fn put(self, out: &mut Writer, ticker: &mut Ticker) -> Result<(), TaskError> {
        match &self.first_error {
            None => out.index(0),
            Some(PipelineError { stage, error: QueryError::DuplicateLabelset, .. }) => out.index(stage + 1),
            // The other faults come from invalid arguments. The querier finds them when it runs the task.
            Some(PipelineError { error, .. }) => return Err(TaskError::Failed(error.to_string())),
        }
        [&self.source_seen].into_iter().chain(&self.step_seen).for_each(|seen| seen.put(out));
        for Count { points, last, window } in [self.source_count].into_iter().chain(self.step_counts) {
            [points, last, window].into_iter().for_each(|count| out.u64(count));
        }
        self.sink.put(out, ticker)
    }

    fn get(&mut self, from: &mut Reader<'_>, pipeline: &Pipeline, budget: &Budget) -> Result<(), TaskError> {
        let stage = from.index(pipeline.steps.len() + 2)?.checked_sub(1);
        self.first_error =
            stage.map(|stage| PipelineError { stage, labels: None, error: QueryError::DuplicateLabelset });
        [&mut self.source_seen].into_iter().chain(&mut self.step_seen).try_for_each(|seen| seen.get(from, budget))?;
        for count in [&mut self.source_count].into_iter().chain(&mut self.step_counts) {
            *count = Count { points: from.count()?, last: from.count()?, window: from.count()? };
        }
        self.sink.get(from, pipeline.out_grid().count, budget)
    }
}
