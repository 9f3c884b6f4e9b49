//! Two groups and two stores in memory, with real runners. The cluster can change before any call.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use chunkenc::XorEncoder;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, GroupId, Incarnation, NodeId, Replica, Role,
    Roles,
};
use cluster::{ReplicatedState, Zone};
use fanout::{Cluster, ReadTimeouts};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, StreamExt};
use harness::Random;
use model::{ExemplarSeries, Labels, Matcher, Metadata, PartitionId, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::{Mutex, MutexGuard};
use replication::alone::Voucher;
use replication::manifest::BlockName;
use replication::quorum::ReplicaFlags;
use replication::range::{RANGE, span_of};
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{
    BlockOutline, FetchReply, FetchRequest, HeadCardinality, IndexEntry, LabelReply, LabelRequest, RpcFuture,
    TenantBlockIndex,
};
use role_api::{ManifestReply, Member, Members, SelectReply, Store, StoreLabels, StoreSeries, Stores};
use role_api::{TaskMessage, TaskNode, TaskRequest};
use storage::{Chunk, ChunkEncoding, PartitionSet, SelectError, SelectRequest, Series, SeriesBatch};
use tokio::sync::watch;

use crate::{Limits, Metrics, Runner, TaskSource};

pub(super) const HOUR: i64 = 3_600_000;
/// Each series has a sample in the middle of each of these hours.
pub(super) const HOURS: i64 = 72;
pub(super) const SERIES: usize = 60;
pub(super) const PARTITIONS: u32 = 4;

/// Timestamps by series.
type Held = BTreeMap<SeriesId, BTreeSet<i64>>;

/// Runs before a call, with the name of the call.
type Hook = Box<dyn FnMut(&mut World, &str) + Send>;

#[derive(Default)]
struct Head {
    held: Held,
    /// The blocks of each range that it has dropped.
    dropped: Vec<BlockName>,
}

struct Block {
    held: Held,
    range: TimeRange,
    origin: Option<(GroupId, TimestampMs)>,
    /// The block that has replaced it.
    merged: Option<BlockName>,
}

pub(super) struct World {
    pub(super) random: Random,
    pub(super) labels: BTreeMap<SeriesId, Labels>,
    heads: [Head; 2],
    blocks: Vec<Block>,
    control: ReplicatedState,
    map: watch::Sender<Arc<ClusterMap>>,
    pub(super) hook: Option<Hook>,
    pub(super) calls: BTreeMap<String, usize>,
    /// One of this many streams breaks; 0 for none.
    pub(super) breaks_one_in: u64,
    /// The response of all nodes to a task, instead of running it.
    pub(super) rejection: Option<&'static str>,
    /// The first replica of each group has no samples, and no peer vouches for it.
    pub(super) first_lags: bool,
    /// Stores reach no ingester.
    pub(super) stores_are_cut_off: bool,
}

fn replica(group: usize, number: usize) -> Replica {
    Replica { node: NodeId::new(&format!("ingester-{group}{number}")).unwrap(), incarnation: Incarnation(1) }
}

fn stores() -> [NodeId; 2] {
    ["store-0", "store-1"].map(|name| NodeId::new(name).unwrap())
}

fn partitions_of(held: &Held, range: TimeRange) -> PartitionSet {
    let within = held.iter().filter(|(_, samples)| samples.range(range.mint.0..range.maxt.0).next().is_some());
    PartitionSet::new(PARTITIONS, within.map(|(id, _)| id.partition(PARTITIONS)))
}

impl World {
    fn new(seed: u64) -> World {
        let mut world = World {
            random: Random::new(seed),
            labels: BTreeMap::new(),
            heads: Default::default(),
            blocks: Vec::new(),
            control: ReplicatedState::default(),
            map: watch::Sender::new(Arc::default()),
            hook: None,
            calls: BTreeMap::new(),
            breaks_one_in: 0,
            rejection: None,
            first_lags: false,
            stores_are_cut_off: false,
        };
        let cluster = ClusterId(7);
        let partition_count = PARTITIONS;
        world.decide(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        });
        world.decide(&ClusterCommand::EnableFeature {
            feature: cluster::Feature::Compaction,
            seen: world.control.map().version(),
        });
        for group in 0..2 {
            let members: Vec<Replica> = (0..3).map(|number| replica(group, number)).collect();
            for (number, Replica { node, incarnation }) in members.iter().cloned().enumerate() {
                let zone = Zone::new(&format!("z{number}")).unwrap();
                let address = Address::new("host:1").unwrap();
                world.decide(&ClusterCommand::Join {
                    node,
                    roles: Roles::one(Role::Ingester),
                    zone,
                    address,
                    incarnation,
                });
            }
            world.decide(&ClusterCommand::CreateGroup { group: GroupId(group as u32), members });
        }
        let owners = (0..PARTITIONS).map(|partition| (PartitionId(partition), GroupId(partition % 2))).collect();
        world.decide(&ClusterCommand::PlacePartitions { owners });
        for n in 0..SERIES {
            world.add_series(Labels::from_pairs([("__name__", "x"), ("n", n.to_string().as_str())]).unwrap());
        }
        world
    }

    pub(super) fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.control.apply(self.control.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command:?}: {outcome:?}");
        self.map.send_replace(Arc::new(self.control.map().clone()));
    }

    pub(super) fn add_series(&mut self, labels: Labels) {
        let id = SeriesId::compute(&TenantId::anonymous(), &labels, &mut Vec::new());
        let samples = (0..HOURS).map(|hour| hour * HOUR + HOUR / 2).collect();
        self.heads[id.partition(PARTITIONS).0 as usize % 2].held.insert(id, samples);
        self.labels.insert(id, labels);
    }

    /// Writes the next range of a group to a block, and drops it.
    pub(super) fn close(&mut self, group: usize) {
        let head = &mut self.heads[group];
        let range = span_of(TimestampMs(head.dropped.len() as i64 * RANGE.0));
        if range.maxt.0 > (HOURS - 4) * HOUR {
            return;
        }
        let take = |(id, samples): (&SeriesId, &mut BTreeSet<i64>)| {
            let later = samples.split_off(&range.maxt.0);
            (*id, std::mem::replace(samples, later))
        };
        let held = head.held.iter_mut().map(take).collect();
        head.dropped.push(self.blocks.len() as BlockName);
        self.blocks.push(Block { held, range, origin: Some((GroupId(group as u32), range.mint)), merged: None });
    }

    /// The other group gets the partition. A sender repeats the last samples there.
    pub(super) fn move_partition(&mut self, partition: u32) {
        for id in self.labels.keys().filter(|id| id.partition(PARTITIONS).0 == partition) {
            let repeated = (HOURS - 3..HOURS).map(|hour| hour * HOUR + HOUR / 2);
            self.heads[1 - partition as usize % 2].held.entry(*id).or_default().extend(repeated);
        }
    }

    /// Merges all blocks that begin in this range, of both groups.
    pub(super) fn compact(&mut self, within: TimeRange) {
        let name = self.blocks.len() as BlockName;
        let mut held = Held::new();
        let mut range = None;
        for block in self.blocks.iter_mut().filter(|block| block.merged.is_none() && within.contains(block.range.mint))
        {
            block.merged = Some(name);
            block.held.iter().for_each(|(id, samples)| held.entry(*id).or_default().extend(samples));
            let known: TimeRange = range.unwrap_or(block.range);
            range = Some(TimeRange::new(known.mint.min(block.range.mint), known.maxt.max(block.range.maxt)));
        }
        self.blocks.extend(range.map(|range| Block { held, range, origin: None, merged: None }));
    }

    fn served(&self, name: BlockName) -> &Block {
        let block = &self.blocks[name as usize];
        block.merged.map_or(block, |merged| self.served(merged))
    }

    fn reply(&self, group: usize, entry: &GroupEntry, range: TimeRange) -> ReadReply {
        let starts = (0..self.heads[group].dropped.len()).map(|number| (TimestampMs(number as i64 * RANGE.0), number));
        let named = starts.filter(|(start, _)| span_of(*start).overlaps(&range));
        ReadReply::Held {
            flags: ReplicaFlags { generation: entry.newest().number, filled: true },
            dropped: named.map(|(start, number)| (start, format!("{group}/{number}").into())).collect(),
            watermark: TimestampMs::MIN,
        }
    }

    fn breaks(&mut self) -> bool {
        self.breaks_one_in > 0 && self.random.one_in(self.breaks_one_in)
    }

    fn series(&mut self, held: &Held, request: &SelectRequest) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        let mut all = Vec::new();
        for (id, samples) in held {
            let labels = self.labels[id].clone();
            let within: Vec<i64> = samples.range(request.range.mint.0..request.range.maxt.0).copied().collect();
            if within.is_empty() || !request.matchers.iter().all(|matcher| matcher.matches_labels(&labels)) {
                continue;
            }
            let mut encoder = XorEncoder::new();
            within.iter().for_each(|t| encoder.append(*t, (t / HOUR) as f64));
            let mint = TimestampMs(within[0]);
            let maxt = TimestampMs(within[within.len() - 1]);
            let chunk = Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: encoder.into_bytes().into() };
            all.push(Series { id: *id, labels, chunks: vec![chunk] });
        }
        let mut batches: Vec<_> = all.chunks(16).map(|batch| Ok(batch.to_vec())).collect();
        if all.len() > request.series_max {
            batches = vec![Err(SelectError::TooManySeries { limit: request.series_max })];
        } else if self.breaks() {
            batches.truncate(self.random.index(batches.len() + 1));
            batches.push(Err(SelectError::Unavailable("the source".to_owned())));
        }
        stream::iter(batches).boxed()
    }
}

/// The cluster as its nodes see it.
#[derive(Clone)]
pub(super) struct Fake {
    world: Arc<Mutex<World>>,
    runners: Arc<OnceLock<BTreeMap<NodeId, Runner>>>,
    is_in_store: bool,
}

impl Fake {
    pub(super) fn start(seed: u64) -> Fake {
        let fake = Fake { world: Arc::new(Mutex::new(World::new(seed))), runners: Arc::default(), is_in_store: false };
        let heads = (0..6).map(|n| replica(n / 3, n % 3)).map(|replica| {
            (replica.node.clone(), TaskSource::Head { member: fake.member(&replica).unwrap(), replica })
        });
        let blocks = stores().map(|node| {
            let own = fake.clone();
            let store: crate::OwnStore = Box::new(move |_| Arc::new(own.clone()));
            (
                node.clone(),
                TaskSource::Blocks { node, store, cluster: Fake { is_in_store: true, ..fake.clone() }.cluster() },
            )
        });
        let start = |source| {
            Runner::start(
                source,
                Limits::for_ingester(1),
                limits::Budget::default(),
                tenants::Tenants::default(),
                Metrics::default(),
            )
        };
        fake.runners.get_or_init(|| heads.chain(blocks).map(|(node, source)| (node, start(source).unwrap())).collect());
        fake
    }

    pub(super) fn world(&self) -> MutexGuard<'_, World> {
        self.world.lock()
    }

    /// Starts again with all samples in the heads. The runners and their threads stay.
    pub(super) fn reset(&self, seed: u64) {
        let mut world = self.world();
        let map = world.map.clone();
        let blocks = std::mem::take(&mut world.blocks);
        // Names of blocks are never used again.
        let gone = |block: Block| Block { held: Held::new(), range: block.range, origin: None, merged: Some(0) };
        *world = World { map, blocks: blocks.into_iter().map(gone).collect(), ..World::new(seed) };
        world.map.send_replace(Arc::new(world.control.map().clone()));
    }

    pub(super) fn map(&self) -> watch::Receiver<Arc<ClusterMap>> {
        self.world().map.subscribe()
    }

    pub(super) fn cluster(&self) -> Cluster {
        // No node is slow, however busy the machine is.
        let never = Duration::from_secs(600);
        let fake = Arc::new(self.clone());
        let timing =
            ReadTimeouts { hedge_after: never, give_up_after: never, silence_max: never, ..ReadTimeouts::default() };
        let clock = Arc::new(|| TimestampMs(HOURS * HOUR));
        Cluster::new(self.map(), fake.clone(), fake, timing, clock, fanout::Metrics::default())
    }

    /// Counts a call, and lets the cluster change before it.
    fn call(&self, name: &str) -> MutexGuard<'_, World> {
        let mut world = self.world();
        *world.calls.entry(name.to_owned()).or_default() += 1;
        if let Some(mut hook) = world.hook.take() {
            hook(&mut world, name);
            world.hook = Some(hook);
        }
        world
    }

    fn node(&self, node: &NodeId) -> Option<Arc<dyn TaskNode>> {
        Some(Arc::new(FakeNode { fake: self.clone(), runner: self.runners.get()?.get(node)?.clone() }))
    }
}

fn ready<T: Send + 'static>(value: T) -> RpcFuture<T> {
    std::future::ready(Ok(value)).boxed()
}

struct FakeNode {
    fake: Fake,
    runner: Runner,
}

impl TaskNode for FakeNode {
    fn run(&self, request: TaskRequest) -> BoxStream<'static, TaskMessage> {
        let mut world = self.fake.call("run");
        if let Some(reason) = world.rejection {
            return stream::iter([TaskMessage::Rejected(reason.to_owned())]).boxed();
        }
        let breaks = world.breaks();
        let is_lost = move |message: &TaskMessage| breaks && matches!(message, TaskMessage::End { .. });
        self.runner.run(request).take_while(move |message| std::future::ready(!is_lost(message))).boxed()
    }
}

struct FakeMember {
    fake: Fake,
    group: usize,
    number: usize,
}

impl FakeMember {
    fn respond(&self, entry: &GroupEntry, request: &SelectRequest, is_alone: bool) -> RpcFuture<SelectReply> {
        let mut world = self.fake.call("select");
        let reply = world.reply(self.group, entry, request.range);
        let lags = world.first_lags && self.number == 0;
        let peer = (replica(self.group, (self.number + 1) % 3), reply.clone());
        let held = if lags { Held::new() } else { world.heads[self.group].held.clone() };
        let vouched = if is_alone && !lags { vec![peer] } else { Vec::new() };
        ready(SelectReply { reply, vouched, series: world.series(&held, request) })
    }
}

impl Member for FakeMember {
    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        self.respond(&entry, &request, false)
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        self.respond(&entry, &request, true)
    }

    fn partitions(&self, entry: GroupEntry, _: TenantId, range: TimeRange) -> RpcFuture<(ReadReply, PartitionSet)> {
        let world = self.fake.call("partitions");
        let lags = world.first_lags && self.number == 0;
        let held = if lags { PartitionSet::default() } else { partitions_of(&world.heads[self.group].held, range) };
        ready((world.reply(self.group, &entry, range), held))
    }

    fn push(&self, _: GroupEntry, _: batch::Batch) -> RpcFuture<PushReply> {
        unreachable!("queries do not call it")
    }

    fn list(&self, _: Replica, _: GroupEntry, _: Position) -> RpcFuture<ListReply> {
        unreachable!("queries do not call it")
    }

    fn fetch(&self, _: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        unreachable!("queries do not call it")
    }

    fn seal(&self, _: GroupEntry, _: TimestampMs) -> RpcFuture<SealReply> {
        unreachable!("queries do not call it")
    }

    fn vouch(&self, _: GroupEntry, _: TimeRange, _: Position) -> RpcFuture<Voucher> {
        unreachable!("queries do not call it")
    }

    fn labels(&self, _: GroupEntry, _: LabelRequest) -> RpcFuture<LabelReply> {
        unreachable!("queries do not call it")
    }

    fn exemplars(&self, _: TenantId, _: TimeRange, _: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        unreachable!("queries do not call it")
    }

    fn metadata(&self, _: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        unreachable!("queries do not call it")
    }

    fn cardinality(&self, _: TenantId) -> RpcFuture<HeadCardinality> {
        unreachable!("queries do not call it")
    }
}

impl Members for Fake {
    fn member(&self, wanted: &Replica) -> Option<Arc<dyn Member>> {
        if self.is_in_store && self.world().stores_are_cut_off {
            return None;
        }
        let n = (0..6).find(|n| replica(n / 3, n % 3) == *wanted)?;
        Some(Arc::new(FakeMember { fake: self.clone(), group: n / 3, number: n % 3 }))
    }

    fn task_node(&self, replica: &Replica) -> Option<Arc<dyn TaskNode>> {
        self.node(&replica.node)
    }
}

impl Store for Fake {
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries> {
        let mut world = self.call("select blocks");
        let mut held = Held::new();
        for (id, samples) in blocks.iter().flat_map(|name| &world.served(*name).held) {
            held.entry(*id).or_default().extend(samples);
        }
        ready(StoreSeries { served: blocks, series: world.series(&held, &request) })
    }

    fn labels(&self, _: Vec<BlockName>, _: LabelRequest) -> RpcFuture<StoreLabels> {
        unreachable!("queries do not call it")
    }

    fn manifest(&self, _: TenantId, name: String) -> RpcFuture<ManifestReply> {
        let [group, number] = [0, 1].map(|at| name.split('/').nth(at).unwrap().parse::<usize>().unwrap());
        let blocks = vec![self.world().heads[group].dropped[number]];
        ready(ManifestReply { start: TimestampMs(number as i64 * RANGE.0), blocks, hole: false })
    }

    fn index(&self, _: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let world = self.call("index");
        let listed =
            (0..).zip(&world.blocks).filter(|(_, block)| block.merged.is_none() && block.range.overlaps(&range));
        let entries =
            listed.map(|(block, of)| IndexEntry { block, origin: of.origin, range: of.range, unreadable: None });
        ready(TenantBlockIndex { entries: entries.collect(), ..TenantBlockIndex::default() })
    }

    fn describe(&self, blocks: Vec<BlockName>) -> RpcFuture<Vec<(BlockName, BlockOutline)>> {
        let world = self.call("describe");
        let outline = |Block { held, range, .. }: &Block| BlockOutline {
            partitions: partitions_of(held, *range),
            range: *range,
            samples: held.values().map(|samples| samples.len() as u64).sum(),
        };
        ready(blocks.into_iter().map(|name| (name, outline(world.served(name)))).collect())
    }
}

impl Stores for Fake {
    fn stores(&self) -> Vec<(NodeId, Arc<dyn Store>)> {
        stores().map(|node| (node, Arc::new(self.clone()) as Arc<dyn Store>)).into()
    }

    fn task_node(&self, store: &NodeId) -> Option<Arc<dyn TaskNode>> {
        self.node(store)
    }
}
