//! Runs a task, and reports its progress and its result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bucket::BytesRead;
use bytes::Bytes;
use cluster::{NodeId, Replica};
use evaluator::{CpuTime, PlannedTask, QueryProgress, TaskRejection};
use fanout::Cluster;
use futures::future::BoxFuture;
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use limits::Budget;
use process::ComputePool;
use promql_engine::Reservation;
use role_api::{Member, Store, TaskInput, TaskMessage, TaskNode, TaskRequest};
use storage::{PartitionSet, SelectRequest, Selection, SelectionSources, TaskCost};
use tenants::Tenants;

use crate::admission::TaskSlots;
use crate::{Limits, Metrics};

/// Time between two reports of progress.
const REPORT_INTERVAL: Duration = Duration::from_millis(250);

/// Length of the pieces in which a result is sent.
const PIECE_BYTES: usize = 256 << 10;

/// Jobs that wait for a thread. Each running task has at most one for each thread.
const COMPUTE_QUEUE_MAX: usize = 256;

/// Returns the store of this process, which counts what it reads in the argument.
pub type OwnStore = Box<dyn Fn(BytesRead) -> Arc<dyn Store> + Send + Sync>;

/// Where a node gets the series of its tasks.
pub enum TaskSource {
    /// An ingester reads its head.
    Head { replica: Replica, member: Arc<dyn Member> },
    /// A store reads the blocks that are placed on it, and fetches the chunks of other sources from `cluster`.
    Blocks { node: NodeId, store: OwnStore, cluster: Cluster },
}

/// Clones share their threads and limits.
#[derive(Clone)]
pub struct Runner(Arc<Shared>);

struct Shared {
    source: TaskSource,
    pool: ComputePool,
    memory: Budget,
    admission: TaskSlots,
    metrics: Metrics,
}

/// What a task has used so far.
#[derive(Default)]
struct Usage {
    is_admitted: AtomicBool,
    series: QueryProgress,
    cpu: CpuTime,
    blocks: BytesRead,
    sources: SelectionSources,
}

impl Usage {
    /// Grows as long as the task advances. Waiting for its turn counts as advancing, because that ends in time.
    fn progress(&self, before: u64) -> u64 {
        if !self.is_admitted.load(Ordering::Relaxed) {
            return before + 1;
        }
        let cpu_us = u64::try_from(self.cpu.get().as_micros()).unwrap_or(0);
        before.max(self.series.series_read() + cpu_us + self.blocks.bucket() + self.blocks.cache())
    }
}

impl Runner {
    /// Starts the threads. Tasks share `memory`.
    pub fn start(
        source: TaskSource,
        limits: Limits,
        memory: Budget,
        tenants: Tenants,
        metrics: Metrics,
    ) -> std::io::Result<Runner> {
        let pool = ComputePool::start(limits.threads, COMPUTE_QUEUE_MAX)?.with_spare_threads();
        let admission = TaskSlots::new(limits, &tenants);
        Ok(Runner(Arc::new(Shared { source, pool, memory, admission, metrics })))
    }
}

/// The runners of a node that is an ingester and a store.
pub struct Runners {
    pub head: Arc<dyn TaskNode>,
    pub blocks: Arc<dyn TaskNode>,
}

impl TaskNode for Runners {
    fn run(&self, request: TaskRequest) -> BoxStream<'static, TaskMessage> {
        match request.input {
            TaskInput::Head(_) => self.head.run(request),
            TaskInput::Blocks { .. } => self.blocks.run(request),
        }
    }
}

/// The messages that follow the reports of progress.
type Outcome = BoxStream<'static, TaskMessage>;

impl TaskNode for Runner {
    fn run(&self, request: TaskRequest) -> BoxStream<'static, TaskMessage> {
        let usage = Arc::new(Usage::default());
        let work: BoxFuture<'static, Outcome> = self.0.clone().outcome(request, usage.clone()).boxed();
        let reports = stream::unfold(Some((work, usage, 0)), |state| async move {
            let (mut work, usage, before) = state?;
            // Cancel-safe because the work is only borrowed.
            match tokio::time::timeout(REPORT_INTERVAL, &mut work).await {
                Ok(outcome) => Some((outcome, None)),
                Err(_) => {
                    let progress = usage.progress(before);
                    Some((stream::iter([TaskMessage::Progress(progress)]).boxed(), Some((work, usage, progress))))
                }
            }
        });
        stream::iter([TaskMessage::Progress(0)]).chain(reports.flatten()).boxed()
    }
}

impl Shared {
    async fn outcome(self: Arc<Shared>, request: TaskRequest, usage: Arc<Usage>) -> Outcome {
        // Even rules leave the memory of a full process to writes.
        let memory = Reservation::new(&self.memory.for_tenant(&request.tenant));
        let evaluated = self.evaluate(request, memory.clone(), &usage).await;
        self.metrics.cpu_seconds.inc_by(usage.cpu.get().as_secs_f64());
        let (counter, message) = match evaluated {
            Ok((state, lost)) => {
                self.metrics.completed.inc();
                let state_bytes = state.len();
                let cost = self.cost(&usage, state.len());
                let piece = move |at: usize| {
                    // The result counts until it is sent.
                    let _memory = &memory;
                    TaskMessage::State(state.slice(at..state_bytes.min(at + PIECE_BYTES)))
                };
                let pieces = (0..state_bytes).step_by(PIECE_BYTES).map(piece);
                return stream::iter(pieces.chain([TaskMessage::End { state_bytes, cost, lost }])).boxed();
            }
            Err(TaskRejection::Busy) => (&self.metrics.busy, TaskMessage::Rejected("busy".to_owned())),
            Err(TaskRejection::Here(reason)) => (&self.metrics.declined, TaskMessage::Rejected(reason)),
            Err(TaskRejection::Everywhere(reason)) => (&self.metrics.declined, TaskMessage::Failed(reason)),
        };
        counter.inc();
        stream::iter([message]).boxed()
    }

    async fn evaluate(
        &self,
        request: TaskRequest,
        memory: Reservation,
        usage: &Usage,
    ) -> Result<(Bytes, Vec<String>), TaskRejection> {
        let TaskRequest { tenant, query, partitions, input, deleted, series_max, is_rule, deadline, cut } = request;
        let _permit = self.admission.admit(&tenant, is_rule).await.ok_or(TaskRejection::Busy)?;
        usage.is_admitted.store(true, Ordering::Relaxed);
        let task = PlannedTask::plan(query, self.pool.clone(), memory, usage.series.clone(), usage.cpu.clone()).await?;
        let select = |request| self.select(input, partitions, request, usage);
        let request = SelectRequest { cut, ..task.request(&tenant, series_max, deadline) };
        let series = deletions::select_without(deleted, request, select).await?;
        task.evaluate(series).await
    }

    async fn select(
        &self,
        input: TaskInput,
        partitions: PartitionSet,
        request: SelectRequest,
        usage: &Usage,
    ) -> Result<Selection, TaskRejection> {
        match (&self.source, input) {
            (TaskSource::Head { replica, member }, TaskInput::Head(head)) => {
                let series = fanout::select_of_head(replica, &**member, head, partitions, request).await;
                series.map_err(|failed| TaskRejection::Here(failed.0))
            }
            (TaskSource::Blocks { node, store, cluster }, TaskInput::Blocks { blocks, groups }) => {
                let own = (node.clone(), store(usage.blocks.clone()));
                Ok(cluster.select_of_task(own, blocks, groups, partitions, request, usage.sources.clone()))
            }
            (TaskSource::Head { .. }, TaskInput::Blocks { .. }) | (TaskSource::Blocks { .. }, TaskInput::Head(_)) => {
                Err(TaskRejection::Here("the task is for a node of another role".to_owned()))
            }
        }
    }

    fn cost(&self, usage: &Usage, state_bytes: usize) -> TaskCost {
        let is_own = |name: &str| matches!(&self.source, TaskSource::Blocks { node, .. } if node.as_str() == name);
        let fetched: u64 =
            usage.sources.counts().iter().filter(|(name, _)| !is_own(name)).map(|(_, of)| of.bytes).sum();
        TaskCost {
            cpu: usage.cpu.get(),
            bucket_bytes: usage.blocks.bucket(),
            cache_bytes: usage.blocks.cache(),
            network_bytes: fetched + state_bytes as u64,
        }
    }
}
