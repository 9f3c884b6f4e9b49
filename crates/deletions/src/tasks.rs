//! Deletions in tasks. They travel with each task, because its node may have an older cluster map than the querier.

use std::sync::Arc;

use futures::future::BoxFuture;
use model::{Matcher, TenantId, TimeRange};
use storage::{
    DividedSelection, SelectRequest, Selection, Task, TaskResult, TaskSources, TaskWork, Tasks, WantedSamples,
};

use crate::filter::{filter, widened};
use crate::{DeletedRange, DeletedSeries};

/// For the node that runs a task: the series of `select` without the samples that the task lists as deleted.
pub async fn select_without<F: Future<Output = Result<Selection, E>>, E>(
    deleted: Vec<(Vec<Matcher>, TimeRange)>,
    request: SelectRequest,
    select: impl FnOnce(SelectRequest) -> F,
) -> Result<Selection, E> {
    if deleted.is_empty() {
        return select(request).await;
    }
    let range = request.range;
    let samples = request.samples;
    let request = widened(request, deleted.iter().map(|(_, range)| *range));
    let series = Arc::new(series_of(&request.tenant, deleted));
    let all = select(request).await?;
    Ok(filtered(all, series, range, samples))
}

fn series_of(tenant: &TenantId, deleted: Vec<(Vec<Matcher>, TimeRange)>) -> DeletedSeries {
    let one = |(matchers, range): (Vec<Matcher>, TimeRange)| DeletedRange {
        id: 0,
        tenant: tenant.clone(),
        matchers: matchers.into(),
        range,
        requested: None,
    };
    deleted.into_iter().map(one).collect::<Vec<_>>().iter().collect()
}

fn filtered(all: Selection, series: Arc<DeletedSeries>, range: TimeRange, samples: WantedSamples) -> Selection {
    all.map_batches(move |batch| filter(batch, &series, range, samples))
}

/// Applies deletions that spare no block to the selection of a [`widened`] request.
pub(crate) fn without_deleted_tasks(
    divided: DividedSelection,
    deleted: &Arc<[DeletedRange]>,
    range: TimeRange,
    samples: WantedSamples,
) -> DividedSelection {
    let of_deleted: Arc<DeletedSeries> = Arc::new(deleted.iter().collect());
    match divided {
        DividedSelection::Whole { series, reason } => {
            DividedSelection::Whole { series: filtered(series, of_deleted, range, samples), reason }
        }
        DividedSelection::Tasks(Tasks { tasks, missing, cuts }) => {
            let wrap = |task| -> Arc<dyn Task> {
                Arc::new(FilteredTask { task, deleted: deleted.clone(), series: of_deleted.clone(), range, samples })
            };
            DividedSelection::Tasks(Tasks { tasks: tasks.into_iter().map(wrap).collect(), missing, cuts })
        }
    }
}

struct FilteredTask {
    task: Arc<dyn Task>,
    deleted: Arc<[DeletedRange]>,
    series: Arc<DeletedSeries>,
    range: TimeRange,
    samples: WantedSamples,
}

impl Task for FilteredTask {
    fn sources(&self) -> TaskSources {
        self.task.sources()
    }

    fn run(&self, mut work: TaskWork) -> BoxFuture<'static, Result<TaskResult, String>> {
        work.deleted.extend(self.deleted.iter().map(|deleted| (deleted.matchers.to_vec(), deleted.range)));
        self.task.run(work)
    }

    fn select(&self) -> Selection {
        filtered(self.task.select(), self.series.clone(), self.range, self.samples)
    }
}
