//! A task in a cluster: the nodes that can run it, and its series for the querier or for one of these nodes.

use std::collections::BTreeSet;
use std::sync::Arc;

use cluster::{GroupId, NodeId, Replica as ReplicaId};
use futures::FutureExt;
use futures::future::BoxFuture;
use model::{DurationMs, TimeRange, TimestampMs};
use replication::ProtocolRules;
use replication::manifest::BlockName;
use replication::reader::{GroupReader, ReadTiming};
use replication::replica::ReadReply;
use role_api::{HeadInput, Member, RpcError, SelectReply, Store, TaskInput, TaskNode, TaskRequest};
use storage::{PartitionSet, SelectRequest, Selection, SelectionSources, Task, TaskResult, TaskSources, TaskWork};

use crate::Cluster;
use crate::cluster::FanoutState;
use crate::gather::BlockList;
use crate::missing::{MissingData, MissingReason};
use crate::stores::{BlockFailures, StoreClients};
use crate::stream::{ChosenSources, select_chosen};
use crate::task_calls::first_result;

/// Maximum number of replicas or stores to which a task is sent before the querier runs it itself.
const NODES_MAX: usize = 2;

/// The ranges that the replicas of a group had dropped when the tasks were made.
#[derive(Clone)]
pub(crate) struct DroppedRanges {
    starts: BTreeSet<TimestampMs>,
    watermark: TimestampMs,
}

impl Default for DroppedRanges {
    fn default() -> DroppedRanges {
        DroppedRanges { starts: BTreeSet::new(), watermark: TimestampMs::MIN }
    }
}

impl DroppedRanges {
    pub(crate) fn add(&mut self, reply: &ReadReply) {
        if let ReadReply::Held { dropped, watermark, .. } = reply {
            self.starts.extend(dropped.iter().map(|(start, _)| *start));
            self.watermark = self.watermark.max(*watermark);
        }
    }
}

pub(crate) struct ClusterTask {
    pub(crate) shared: Arc<FanoutState>,
    pub(crate) request: SelectRequest,
    pub(crate) partitions: PartitionSet,
    pub(crate) sources: ChosenSources,
    /// The block with the most samples.
    pub(crate) largest: Option<BlockName>,
    /// The dropped ranges of the task's first group.
    pub(crate) dropped: DroppedRanges,
    /// Selects the replica that is tried first.
    pub(crate) turn: usize,
}

/// Nodes in the order in which they are tried.
pub(crate) type TaskNodes = Vec<(NodeId, Arc<dyn TaskNode>)>;

impl ClusterTask {
    /// A task with blocks runs on the store of the largest. One with nothing but a head runs on a replica.
    fn nodes(&self) -> Result<(TaskInput, TaskNodes), &'static str> {
        let shared = &self.shared;
        let ChosenSources { groups, blocks, .. } = &self.sources;
        if let Some(largest) = self.largest {
            let mut clients = StoreClients::live(shared);
            clients.placement = blocks.clone();
            let stores = clients.order_of_block(largest, &BlockFailures::new()).into_iter();
            let nodes = stores.filter_map(|store| shared.stores.task_node(&store).map(|node| (store, node)));
            let input = TaskInput::Blocks { blocks: blocks.clone().into_iter().collect(), groups: groups.clone() };
            return Ok((input, nodes.take(NODES_MAX).collect()));
        }
        let [group] = groups[..] else { return Err("partitions have moved, so several groups hold their samples") };
        let entry = Arc::new(shared.map().group(group).ok_or("its group is gone")?.clone());
        let replicas = shared.preferred_in_turn(&entry, &[], self.turn).into_iter();
        let replicas = replicas.filter(|replica| !shared.members.is_dead(replica));
        let nodes = replicas.filter_map(|replica| shared.members.task_node(&replica).map(|node| (replica.node, node)));
        let dropped = self.dropped.starts.iter().copied().collect();
        let watermark = self.dropped.watermark;
        Ok((TaskInput::Head(HeadInput { entry, dropped, watermark }), nodes.take(NODES_MAX).collect()))
    }
}

impl Task for ClusterTask {
    fn sources(&self) -> TaskSources {
        TaskSources {
            groups: self.sources.groups.iter().map(|group| group.0).collect(),
            blocks: self.sources.blocks.keys().copied().collect(),
            partitions: self.partitions.len_of(self.shared.map().partition_count()),
        }
    }

    fn run(&self, work: TaskWork) -> BoxFuture<'static, Result<TaskResult, String>> {
        let shared = self.shared.clone();
        let groups = self.sources.groups.clone();
        let range = self.request.range;
        let TaskWork { query, deleted, is_rule, has_capacity } = work;
        let SelectRequest { tenant, series_max, deadline, cut, .. } = self.request.clone();
        let nodes = self.nodes();
        let partitions = self.partitions.clone();
        async move {
            let (input, nodes) = nodes?;
            let request = TaskRequest { tenant, query, partitions, input, deleted, series_max, is_rule, deadline, cut };
            let call = first_result(&shared, nodes, &request, &*has_capacity);
            let mut result = match &request.input {
                TaskInput::Head(head) => shared.wait_for_group(head.entry.id(), call).await?,
                TaskInput::Blocks { .. } => call.await?,
            };
            shared.metrics.remote_tasks.inc();
            shared.metrics.task_bytes.inc_by(result.state.len() as u64);
            // A replica may have lost samples since the tasks were made.
            result.lost.extend(groups.into_iter().flat_map(|group| holes(&shared, group, range)));
            Ok(result)
        }
        .boxed()
    }

    fn select(&self) -> Selection {
        self.shared.metrics.own_tasks.inc();
        let series = select_chosen(self.shared.clone(), self.request.clone(), self.sources.clone());
        only(series, self.partitions.clone())
    }
}

fn holes(shared: &FanoutState, group: GroupId, range: TimeRange) -> Vec<String> {
    let within = |hole: &TimeRange| TimeRange::new(hole.mint.max(range.mint), hole.maxt.min(range.maxt));
    let text = |range| MissingData { group: Some(group), range, reason: MissingReason::Hole }.to_string();
    shared.map().holes().for_group(group).iter().filter(|hole| hole.overlaps(&range)).map(within).map(text).collect()
}

/// Leaves out the series of other tasks. Since the tasks were made, a partition may have moved into a head, or a store may
/// have replaced a block by a merged one. Their series would count twice.
fn only(series: Selection, partitions: PartitionSet) -> Selection {
    series.map_batches(move |mut batch| {
        batch.retain(|series| partitions.contains(series.id));
        Ok(batch)
    })
}

/// For an ingester: the series of a task from its own head. Fails unless the head has all their samples.
pub async fn select_of_head(
    replica: &ReplicaId,
    member: &dyn Member,
    input: HeadInput,
    partitions: PartitionSet,
    request: SelectRequest,
) -> Result<Selection, RpcError> {
    let range = request.range;
    let SelectReply { reply, vouched, series } = member.select_alone(input.entry.clone(), request).await?;
    let no_timers = ReadTiming { hedge_after: DurationMs::ZERO, give_up_after: DurationMs::ZERO };
    let mut reader = GroupReader::new(input.entry.clone(), range, no_timers, TimestampMs(0), ProtocolRules::ALL);
    reader.begin_alone(std::slice::from_ref(replica));
    if !reader.on_reply(replica, &reply, &vouched) || !reader.replicas_done() {
        return Err(RpcError("it cannot respond for a quorum of its group".to_owned()));
    }
    let mut now = DroppedRanges::default();
    vouched.iter().map(|(_, reply)| reply).chain([&reply]).for_each(|reply| now.add(reply));
    let was_dropped = |start: &TimestampMs| *start < input.watermark || input.dropped.contains(start);
    if now.watermark > input.watermark.max(range.mint) || !now.starts.iter().all(was_dropped) {
        return Err(RpcError("samples of the task have moved into blocks".to_owned()));
    }
    Ok(only(series.into(), partitions))
}

impl Cluster {
    /// For the store `own`: the series of a task. It reads the blocks that are placed on it, and fetches the chunks of the
    /// other sources. `sources` counts what each node returns.
    pub fn select_of_task(
        &self,
        own: (NodeId, Arc<dyn Store>),
        blocks: Vec<(BlockName, NodeId)>,
        groups: Vec<GroupId>,
        partitions: PartitionSet,
        request: SelectRequest,
        sources: SelectionSources,
    ) -> Selection {
        let contents = blocks.iter().map(|(block, _)| (*block, vec![(None, request.range)])).collect();
        let blocks = blocks.into_iter().collect();
        let index = BlockList::NotNeeded;
        let chosen = ChosenSources { groups, blocks, contents, index, own: Some(own) };
        let request = SelectRequest { sources: Some(sources), ..request };
        only(select_chosen(self.shared().clone(), request, chosen), partitions)
    }
}
