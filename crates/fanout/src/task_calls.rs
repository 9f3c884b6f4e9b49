//! Sends a task to one node after another, until one has completed it.
//!
//! A response counts whole or not at all, and only the first of two. The task is hedged to the next node when it does
//! not advance, not when it takes long. Otherwise every large task would run twice.

use std::time::Duration;

use cluster::NodeId;
use futures::StreamExt;
use futures::stream::{BoxStream, FuturesUnordered};
use role_api::{TaskMessage, TaskRequest};
use storage::TaskResult;
use tokio::sync::Notify;
use tokio::time::Instant;
use tracing::debug;

use crate::ReadTimeouts;
use crate::cluster::FanoutState;
use crate::task::TaskNodes;

/// If a task does not advance for this long, it is also sent to the next node.
const STALL: Duration = Duration::from_secs(2);

/// Timeout for a silent node. Nodes report their progress several times a second.
const SILENCE_MAX: Duration = Duration::from_secs(5);

type HasCapacity<'a> = &'a (dyn Fn(usize) -> bool + Send + Sync);

/// Why a node has given no result.
enum NoResult {
    Rejected(String),
    /// No other node would give one.
    Failed(String),
}

/// The first complete result, or the reasons of all nodes.
pub(crate) async fn first_result(
    shared: &FanoutState,
    nodes: TaskNodes,
    request: &TaskRequest,
    has_capacity: HasCapacity<'_>,
) -> Result<TaskResult, String> {
    let hedge_after = nodes.first().map_or(shared.timing.hedge_after, |(node, _)| shared.hedge_after(node));
    let timing = ReadTimeouts { hedge_after, ..shared.timing };
    let stalled = Notify::new();
    let mut reasons = Vec::new();
    let mut untried = nodes.into_iter();
    let mut calls = FuturesUnordered::new();
    loop {
        // Each further iteration means that a node has rejected the task or stalled.
        match untried.next() {
            Some((id, node)) => calls.push(call(id, node.run(request.clone()), &timing, has_capacity, &stalled)),
            None if !calls.is_empty() => {}
            None if reasons.is_empty() => return Err("no node that could run it is up".to_owned()),
            None => return Err(reasons.join("; ")),
        }
        // Cancel-safe because the calls stay in their set.
        tokio::select! {
            Some((node, outcome)) = calls.next() => match outcome {
                Ok(result) => return Ok(result),
                Err(NoResult::Failed(reason)) => return Err(format!("{node}: {reason}")),
                Err(NoResult::Rejected(reason)) => {
                    debug!(%node, error = reason, "node did not run a task");
                    reasons.push(format!("{node}: {reason}"));
                }
            },
            () = stalled.notified() => {
                shared.metrics.hedged.inc_by(u64::from(untried.len() > 0));
            }
        }
    }
}

async fn call(
    node: NodeId,
    messages: BoxStream<'static, TaskMessage>,
    timing: &ReadTimeouts,
    has_capacity: HasCapacity<'_>,
    stalled: &Notify,
) -> (NodeId, Result<TaskResult, NoResult>) {
    let outcome = read(&node, messages, timing, has_capacity, stalled).await;
    (node, outcome)
}

/// Reads a response. Notifies `stalled` at most once.
async fn read(
    node: &NodeId,
    mut messages: BoxStream<'static, TaskMessage>,
    timing: &ReadTimeouts,
    has_capacity: HasCapacity<'_>,
    stalled: &Notify,
) -> Result<TaskResult, NoResult> {
    let mut state = Vec::new();
    let mut progress = None;
    let mut has_stalled = false;
    let mut received = Instant::now();
    let mut advanced = Instant::now();
    loop {
        let until = match (has_stalled, progress) {
            (false, None) => advanced + timing.hedge_after,
            (false, Some(_)) => advanced + STALL,
            (true, _) => (received + SILENCE_MAX).min(advanced + timing.silence_max),
        };
        let Ok(message) = tokio::time::timeout_at(until, messages.next()).await else {
            if std::mem::replace(&mut has_stalled, true) {
                return Err(NoResult::Rejected("the task does not advance".to_owned()));
            }
            stalled.notify_one();
            continue;
        };
        received = Instant::now();
        match message {
            Some(TaskMessage::Progress(count)) if Some(count) > progress => {
                (progress, advanced) = (Some(count), received)
            }
            Some(TaskMessage::Progress(_)) => {}
            Some(TaskMessage::State(piece)) if has_capacity(state.len() + piece.len()) => {
                state.extend_from_slice(&piece);
                advanced = received;
            }
            Some(TaskMessage::State(_)) => {
                return Err(NoResult::Failed("the querier has no memory for the result".into()));
            }
            Some(TaskMessage::End { state_bytes, cost, lost }) if state_bytes == state.len() => {
                return Ok(TaskResult { node: node.to_string(), state: state.into(), cost, lost });
            }
            Some(TaskMessage::End { .. }) | None => {
                return Err(NoResult::Rejected("the response was cut short".into()));
            }
            Some(TaskMessage::Rejected(reason)) => return Err(NoResult::Rejected(reason)),
            Some(TaskMessage::Failed(reason)) => return Err(NoResult::Failed(reason)),
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use bytes::Bytes;
    use model::{TenantId, TimestampMs};
    use role_api::{Members, Stores, TaskInput, TaskNode};
    use storage::{PartitionSet, TaskCost};

    use super::*;
    use crate::{Cluster, Metrics};

    /// Sends a message every 100 ms. Then it ends, or is silent.
    struct Scripted(Vec<TaskMessage>, bool);

    impl TaskNode for Scripted {
        fn run(&self, _: TaskRequest) -> BoxStream<'static, TaskMessage> {
            let late = |message| async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                message
            };
            let rest = futures::stream::pending().take(usize::from(self.1));
            futures::stream::iter(self.0.clone()).then(late).chain(rest).boxed()
        }
    }

    struct Nobody;

    impl Members for Nobody {
        fn member(&self, _: &cluster::Replica) -> Option<Arc<dyn role_api::Member>> {
            None
        }
    }

    impl Stores for Nobody {
        fn stores(&self) -> Vec<(NodeId, Arc<dyn role_api::Store>)> {
            Vec::new()
        }
    }

    fn result(progress: impl Iterator<Item = u64>, state: &'static str) -> Vec<TaskMessage> {
        let end = TaskMessage::End { state_bytes: state.len(), cost: TaskCost::default(), lost: Vec::new() };
        progress.map(TaskMessage::Progress).chain([TaskMessage::State(state.into()), end]).collect()
    }

    /// Returns the outcome if the second node responds at once, and the number of hedged requests to it.
    async fn check(first: Scripted) -> (String, u64) {
        let map = tokio::sync::watch::channel(Arc::default()).1;
        let metrics = Metrics::default();
        let nobody = Arc::new(Nobody);
        let clock = Arc::new(|| TimestampMs(0));
        let cluster = Cluster::new(map, nobody.clone(), nobody, ReadTimeouts::default(), clock, metrics.clone());
        let node = |name, node: Scripted| (NodeId::new(name).unwrap(), Arc::new(node) as Arc<dyn TaskNode>);
        let nodes = vec![node("a", first), node("b", Scripted(result(0..1, "second"), false))];
        let request = TaskRequest {
            cut: None,
            tenant: TenantId::anonymous(),
            query: Bytes::new(),
            partitions: PartitionSet::all(),
            input: TaskInput::Blocks { blocks: Vec::new(), groups: Vec::new() },
            deleted: Vec::new(),
            series_max: 1,
            is_rule: false,
            deadline: None,
        };
        let outcome = first_result(cluster.shared(), nodes, &request, &|bytes| bytes < 10).await;
        let text = outcome.map(|result| format!("{} {}", result.node, String::from_utf8_lossy(&result.state)));
        (text.unwrap_or_else(|reason| reason), metrics.hedged.get())
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_is_hedged_when_it_does_not_advance_and_not_when_it_takes_long() {
        assert_eq!(check(Scripted(result(0..600, "first"), false)).await, ("a first".to_owned(), 0));
        assert_eq!(
            check(Scripted(result(std::iter::repeat_n(7, 600), "first"), false)).await,
            ("b second".to_owned(), 1)
        );
        assert_eq!(check(Scripted(Vec::new(), true)).await, ("b second".to_owned(), 1));
    }

    #[tokio::test(start_paused = true)]
    async fn a_response_counts_whole_or_not_at_all() {
        let whole = result(0..1, "first");
        let without_end = whole[..2].to_vec();
        let without_state = vec![whole[0].clone(), whole[2].clone()];
        let rejected = [&without_end[..], &[TaskMessage::Rejected("busy".to_owned())]].concat();
        for messages in [without_end, without_state, rejected] {
            assert_eq!(check(Scripted(messages, false)).await, ("b second".to_owned(), 0));
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_task_that_would_fail_everywhere_is_left_to_the_querier() {
        assert_eq!(check(Scripted(vec![TaskMessage::Failed("why".to_owned())], false)).await.0, "a: why");
        let too_large = check(Scripted(result(0..1, "a large result"), false)).await.0;
        assert_eq!(too_large, "a: the querier has no memory for the result");
    }
}
