//! Evaluates a task, on the node that holds its series.

use std::sync::Arc;
use std::time::Instant;

use bytes::Bytes;
use model::TenantId;
use process::ComputePool;
use promql_engine::{Interrupt, Plan, QueryError, Reservation, TaskError, plan_task};
use storage::{ErrorClass, SelectRequest, Selection};

use crate::evaluate::CancelOnDrop;
use crate::feed::{Feeder, request_of};
use crate::{CpuTime, EvaluateError, QueryProgress};

/// Why a node does not complete a task.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum TaskRejection {
    /// The node has no free thread or memory for the task now.
    Busy,
    /// This node cannot complete the task, but another node may.
    Here(String),
    /// No node would complete the task.
    Everywhere(String),
}

impl From<TaskError> for TaskRejection {
    fn from(error: TaskError) -> TaskRejection {
        match error {
            TaskError::Version => TaskRejection::Here(error.to_string()),
            _ => TaskRejection::Everywhere(error.to_string()),
        }
    }
}

/// A task that waits for its series. Dropping it stops its workers.
pub struct PlannedTask {
    feeder: Feeder,
    plan: Arc<Plan>,
    leaf: usize,
    _cancel: CancelOnDrop,
}

impl PlannedTask {
    /// Plans the query of a task. All computing takes place on `pool`, and counts in `memory`, `progress` and `cpu`.
    pub async fn plan(
        query: Bytes,
        pool: ComputePool,
        memory: Reservation,
        progress: QueryProgress,
        cpu: CpuTime,
    ) -> Result<PlannedTask, TaskRejection> {
        let feeder = Feeder {
            pool,
            progress: Some(progress),
            cpu: Some(cpu),
            jobs: Default::default(),
            inline: Default::default(),
            narrows: false,
        };
        let interrupt = Interrupt::default();
        let cancel = CancelOnDrop(interrupt.clone());
        let planned = feeder.pool.run(feeder.timed(move || plan_task(&query, memory, interrupt))).await;
        let (plan, leaf) = planned.ok_or_else(panicked)??;
        Ok(PlannedTask { feeder, plan: Arc::new(plan), leaf, _cancel: cancel })
    }

    /// The request for the series of its leaf.
    pub fn request(&self, tenant: &TenantId, series_max: usize, deadline: Option<Instant>) -> SelectRequest {
        request_of(&self.plan.leaves()[self.leaf], tenant, series_max, deadline)
    }

    /// Returns the encoded result, and the descriptions of data that is lost for good. A task that lacks other data is
    /// declined, because the querier may reach what this node does not.
    pub async fn evaluate(self, series: Selection) -> Result<(Bytes, Vec<String>), TaskRejection> {
        let (outcome, lost) = match self.feeder.feed(&self.plan, self.leaf, series).await {
            Ok(fed) => match fed.missing.temporary().into_iter().next() {
                Some(missing) => return Err(TaskRejection::Everywhere(missing)),
                None => (Ok(fed.workers), fed.missing.to_vec()),
            },
            Err(EvaluateError::Query(
                QueryError::MemoryInUse { .. } | QueryError::MemoryExhausted | QueryError::TooMuchMemory { .. },
            )) => return Err(TaskRejection::Busy),
            Err(EvaluateError::Query(error)) => (Err(error), Vec::new()),
            Err(EvaluateError::Select(error)) if error.class() != ErrorClass::Caller => {
                return Err(TaskRejection::Here(error.to_string()));
            }
            Err(error) => return Err(TaskRejection::Everywhere(error.to_string())),
        };
        let plan = Arc::clone(&self.plan);
        let leaf = self.leaf;
        let encoded = self.feeder.pool.run(self.feeder.timed(move || plan.encode_result(leaf, outcome))).await;
        let state = encoded.ok_or_else(panicked)??;
        self.plan.params().memory.grow_to(state.len() as u64).map_err(|_| TaskRejection::Busy)?;
        Ok((state.into(), lost))
    }
}

fn panicked() -> TaskRejection {
    TaskRejection::Everywhere(EvaluateError::Panicked.to_string())
}
