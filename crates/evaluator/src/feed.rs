//! Pushes the series of a leaf into one worker per thread, in a querier or in the node that runs a task.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Instant;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use model::TenantId;
use process::ComputePool;
use promql_engine::{Leaf, LeafWorker, Plan, QueryError};
use storage::{Missing, SelectRequest, Selection, Series, SeriesBatch, Shard};

use crate::evaluate::JobCounter;
use crate::inline::InlineBudget;
use crate::{CpuTime, EvaluateError, QueryProgress};

/// A batch of series is divided into jobs of about this estimated effort, so that queries take turns on the threads.
/// The estimate is rather too high. One series is never divided.
const JOB_EFFORT_MAX_NS: usize = 100_000_000;

pub(crate) struct Feeder {
    pub(crate) pool: ComputePool,
    pub(crate) progress: Option<QueryProgress>,
    pub(crate) cpu: Option<CpuTime>,
    pub(crate) jobs: JobCounter,
    pub(crate) inline: InlineBudget,
    /// Whether to drop series that find no match in their join. Only valid for a selection with all series of the leaf.
    pub(crate) narrows: bool,
}

/// Workers that have received all series of a selection.
pub(crate) struct Fed {
    pub(crate) workers: Vec<LeafWorker>,
    pub(crate) missing: Missing,
    /// Includes series that were dropped because they have no match in their join.
    pub(crate) selected_series: usize,
    pub(crate) chunk_bytes: u64,
    pub(crate) has_only_floats: bool,
}

/// The request for the series of a leaf.
pub(crate) fn request_of(
    leaf: &Leaf,
    tenant: &TenantId,
    series_max: usize,
    deadline: Option<Instant>,
) -> SelectRequest {
    let Leaf { matchers, range, samples, labels } = leaf.clone();
    SelectRequest {
        tenant: tenant.clone(),
        range,
        matchers,
        shard: Shard::ALL,
        samples,
        labels,
        series_max,
        deadline,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

pub(crate) fn bytes_of(batch: &[Series]) -> usize {
    batch.iter().flat_map(|series| &series.chunks).map(|chunk| chunk.data.len()).sum()
}

impl Feeder {
    /// Runs `work`, and counts its CPU time if that was requested.
    pub(crate) fn timed<T, F: FnOnce() -> T>(&self, work: F) -> impl FnOnce() -> T + use<T, F> {
        let cpu = self.cpu.clone();
        move || match cpu {
            Some(cpu) => cpu.count(work),
            None => work(),
        }
    }

    pub(crate) async fn feed(
        &self,
        plan: &Arc<Plan>,
        leaf: usize,
        mut series: Selection,
    ) -> Result<Fed, EvaluateError> {
        let mut idle: VecDeque<LeafWorker> = VecDeque::new();
        let mut started = 0;
        let mut selected_series = 0;
        let mut chunk_bytes = 0;
        let mut has_only_floats = true;
        let mut busy = FuturesUnordered::new();
        loop {
            let mut worker = match idle.pop_front() {
                Some(worker) => worker,
                None if started < self.pool.threads() => {
                    started += 1;
                    plan.worker(leaf)
                }
                None => match busy.next().await {
                    Some(done) => returned(done)?,
                    None => return Err(EvaluateError::Panicked),
                },
            };
            // Work handed to the pool starts when it is first polled, so poll it before the store, which may take a
            // while.
            let batch = loop {
                tokio::select! {
                    biased;
                    Some(done) = busy.next() => idle.push_back(returned(done)?),
                    batch = series.next() => break batch,
                }
            };
            match batch {
                Some(batch) => {
                    let mut batch: SeriesBatch = batch?;
                    self.progress.iter().for_each(|progress| progress.add_series(batch.len()));
                    selected_series += batch.len();
                    chunk_bytes += bytes_of(&batch) as u64;
                    if self.narrows {
                        worker.narrow(&mut batch)?;
                    }
                    let chunks = || batch.iter().flat_map(|series| &series.chunks);
                    let bytes = chunks().map(storage::Chunk::effort_bytes).sum();
                    has_only_floats &= chunks().all(|chunk| chunk.encoding.has_floats());
                    let effort_ns = plan.effort_ns(batch.len(), bytes);
                    let closer_ns = if has_only_floats { plan.float_effort_ns(batch.len(), bytes) } else { effort_ns };
                    let is_free = batch.is_empty() || plan.buffers_series(leaf);
                    if let Some(_turn) = self.inline.admit(if is_free { 0 } else { closer_ns }) {
                        idle.push_back(returned(self.pool.run_here(self.timed(|| push(worker, batch))))?);
                    } else {
                        busy.push(self.push_in_jobs(worker, batch, effort_ns.div_ceil(JOB_EFFORT_MAX_NS)));
                    }
                }
                None => {
                    idle.push_back(worker);
                    break;
                }
            }
        }
        while let Some(done) = busy.next().await {
            idle.push_back(returned(done)?);
        }
        idle.iter_mut().for_each(LeafWorker::end);
        let missing = Missing::new();
        series.copy_missing(&missing);
        Ok(Fed { workers: idle.into(), missing, selected_series, chunk_bytes, has_only_floats })
    }

    /// Pushes a batch in at most `jobs` parts. Each part goes to the end of the pool's queue when the one before is
    /// done. Returns `None` after a panic.
    async fn push_in_jobs(
        &self,
        mut worker: LeafWorker,
        batch: SeriesBatch,
        jobs: usize,
    ) -> Option<Result<LeafWorker, QueryError>> {
        let _job = self.jobs.count();
        let part_len = batch.len().div_ceil(jobs);
        let mut rest = batch.into_iter();
        while rest.len() > 0 {
            let part: SeriesBatch = rest.by_ref().take(part_len).collect();
            worker = match self.pool.run(self.timed(move || push(worker, part))).await? {
                Ok(worker) => worker,
                failed => return Some(failed),
            };
        }
        Some(Ok(worker))
    }
}

fn push(mut worker: LeafWorker, batch: SeriesBatch) -> Result<LeafWorker, QueryError> {
    worker.push(batch)?;
    Ok(worker)
}

fn returned(done: Option<Result<LeafWorker, QueryError>>) -> Result<LeafWorker, EvaluateError> {
    Ok(done.ok_or(EvaluateError::Panicked)??)
}
