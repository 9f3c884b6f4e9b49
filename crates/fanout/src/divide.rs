//! Divides a selection into tasks.
//!
//! A *source* is the head of a group, or a block. Sources that share a partition belong to one task, so that one worker
//! sees all samples of a series. Tasks follow the partitions that the sources report, never the cluster map, which may
//! be outdated.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use cluster::{ClusterMap, GroupId};
use futures::FutureExt;
use model::{PartitionId, TenantId, TimeRange, TimestampMs};
use replication::GroupEntry;
use replication::manifest::BlockName;
use replication::replica::ReadReply;
use role_api::{Member, RpcFuture, Store};
use storage::{DividedSelection, PartitionSet, SelectRequest, SelectionSize, SliceBoundary, Task, Tasks};

use crate::cluster::FanoutState;
use crate::few::select_if_few;
use crate::gather::{ResponseSources, gather};
use crate::placement::{BlockPlacement, day_of};
use crate::request::{FanoutRequest, ReplicaCall, ReplicaReplies};
use crate::stream::{self, ChosenSources};
use crate::task::{ClusterTask, DroppedRanges};

/// If the sources are not known after this time, some group or store is silent. Tasks would wait for it once more.
const TIMEOUT: Duration = Duration::from_secs(3);

pub(crate) async fn divide(shared: Arc<FanoutState>, request: SelectRequest, size: SelectionSize) -> DividedSelection {
    if size == SelectionSize::Unknown && shared.node_with_all(request.range).is_some() {
        return DividedSelection::Whole { series: stream::select(shared, request), reason: "this node has all series" };
    }
    if size == SelectionSize::Unknown
        && let Some(series) = select_if_few(&shared, &request).await
    {
        return DividedSelection::Whole { series, reason: "few series match" };
    }
    let survey = Survey { tenant: request.tenant.clone(), range: request.range };
    // Cancel-safe because the selection starts again.
    match tokio::time::timeout(TIMEOUT, gather(&shared, &survey)).await {
        Ok(gathered) => DividedSelection::Tasks(tasks_of(&shared, &request, gathered)),
        Err(_) => {
            let reason = "a group or store is slow to respond";
            DividedSelection::Whole { series: stream::select(shared, request), reason }
        }
    }
}

/// Finds the sources of a selection, and what is missing from it, without reading series.
#[derive(Clone)]
struct Survey {
    tenant: TenantId,
    range: TimeRange,
}

/// A replica's report on its head. `None` for stores.
type HeadReply = Option<(ReadReply, PartitionSet)>;

impl FanoutRequest for Survey {
    type Part = HeadReply;

    const READS_DATA: bool = false;

    fn tenant(&self) -> &TenantId {
        &self.tenant
    }

    fn range(&self) -> TimeRange {
        self.range
    }

    fn send_to_member(
        &self,
        member: &dyn Member,
        entry: GroupEntry,
        _: ReplicaCall,
    ) -> RpcFuture<(ReplicaReplies, HeadReply)> {
        let response = member.partitions(entry, self.tenant.clone(), self.range);
        async move {
            let (reply, partitions) = response.await?;
            Ok(((reply.clone(), Vec::new()), Some((reply, partitions))))
        }
        .boxed()
    }

    /// Each block goes to a task, which reports it if it cannot be read.
    fn send_to_store(&self, _: &dyn Store, blocks: Vec<BlockName>) -> RpcFuture<(Vec<BlockName>, HeadReply)> {
        std::future::ready(Ok((blocks, None))).boxed()
    }
}

/// Sources that share partitions.
#[derive(Default)]
struct SourceSet {
    partitions: PartitionSet,
    groups: Vec<GroupId>,
    blocks: BlockPlacement,
}

/// Adds a source. No two of `all` share a partition.
fn join(all: &mut Vec<SourceSet>, mut source: SourceSet) {
    if source.partitions.lowest().is_none() {
        return;
    }
    let own = source.partitions.clone();
    for mut other in all.extract_if(.., |other| other.partitions.intersects(&own)) {
        other.partitions.add(&source.partitions);
        other.groups.append(&mut source.groups);
        other.blocks.extend(source.blocks);
        source = other;
    }
    all.push(source);
}

fn tasks_of(shared: &Arc<FanoutState>, request: &SelectRequest, gathered: ResponseSources<HeadReply>) -> Tasks {
    let missing = gathered.all_missing();
    shared.metrics.record_response(!missing.is_empty());
    let mut heads: BTreeMap<GroupId, (PartitionSet, DroppedRanges)> = BTreeMap::new();
    for (group, _, held) in &gathered.members {
        let Some((reply, partitions)) = held else { continue };
        let (of_group, dropped) = heads.entry(*group).or_default();
        of_group.add(partitions);
        dropped.add(reply);
    }
    let mut joined = Vec::new();
    for (group, (partitions, _)) in &heads {
        join(&mut joined, SourceSet { partitions: partitions.clone(), groups: vec![*group], ..SourceSet::default() });
    }
    for (store, block) in gathered.stores.iter().flat_map(|(store, blocks, _)| blocks.iter().map(move |b| (store, b))) {
        let partitions = gathered.outlines.get(block).map_or_else(PartitionSet::all, |known| known.partitions.clone());
        join(&mut joined, SourceSet { partitions, groups: Vec::new(), blocks: [(*block, store.clone())].into() });
    }
    joined.sort_by_key(|task| task.partitions.lowest());
    let turn = shared.task_turn.fetch_add(1, Ordering::Relaxed);
    let task = |SourceSet { partitions, mut groups, blocks }| -> Arc<dyn Task> {
        groups.sort_unstable();
        let samples = |block: &BlockName| gathered.outlines.get(block).map_or(0, |outline| outline.samples);
        let contents =
            blocks.keys().filter_map(|block| Some((*block, gathered.contents.get(block)?.clone()))).collect();
        Arc::new(ClusterTask {
            shared: shared.clone(),
            // Tasks evaluate all series, also if the querier runs them.
            request: SelectRequest { narrowed_by: Vec::new(), ..request.clone() },
            partitions,
            largest: blocks.keys().copied().max_by_key(samples),
            dropped: groups.first().map(|group| heads[group].1.clone()).unwrap_or_default(),
            turn,
            sources: ChosenSources { groups, blocks, contents, index: gathered.index.clone(), own: None },
        })
    };
    // Each slice would repeat a warning, and wait for the same nodes.
    let cuts = if missing.temporary().is_empty() { cuts(&shared.map(), request, &gathered) } else { Vec::new() };
    Tasks { tasks: joined.into_iter().map(task).collect(), missing, cuts }
}

/// Finds the times at which to cut a query into slices: between the blocks of different days, where only heads have the
/// samples, and around partition moves. Cuts only affect speed, so the moves may come from the cluster map.
fn cuts(map: &ClusterMap, request: &SelectRequest, gathered: &ResponseSources<HeadReply>) -> Vec<SliceBoundary> {
    let range = request.range;
    let mut days: BTreeMap<i64, TimestampMs> = BTreeMap::new();
    for outline in gathered.outlines.values() {
        let first = days.entry(day_of(outline)).or_insert(outline.range.mint);
        *first = outline.range.mint.min(*first);
    }
    let mut cuts: BTreeSet<SliceBoundary> = days.into_values().skip(1).map(SliceBoundary::Reaching).collect();
    let has_head =
        gathered.members.iter().any(|(_, _, held)| held.as_ref().is_some_and(|held| held.1.lowest().is_some()));
    let end_of_blocks = gathered.outlines.values().map(|outline| outline.range.maxt).max();
    cuts.extend(end_of_blocks.filter(|_| has_head).map(SliceBoundary::Beyond));
    let home = map.homes().get(&request.tenant);
    let owners =
        (0..map.partition_count()).flat_map(|partition| map.ownership_in(home, PartitionId(partition)).into_owned());
    let moves = owners
        .map(|owner| owner.since)
        .chain(home.and_then(|home| home.since))
        .filter(|since| range.mint < *since && *since < range.maxt);
    cuts.extend(moves.flat_map(|since| [SliceBoundary::Reaching(since), SliceBoundary::Beyond(since)]));
    cuts.into_iter().collect()
}
