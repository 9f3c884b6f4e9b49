//! A fake cluster: groups of three members that lag, move to new generations and drop ranges while they are queried,
//! and stores over one bucket. All of them can be slow, silent or unreachable, or fail in the middle of a response.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use bytes::Bytes;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Feature, GroupId, Hole, Incarnation, NodeId,
    Replica as ReplicaId, ReplicatedState, Role, Roles, Zone,
};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use harness::Random;
use model::{
    Exemplar, ExemplarSeries, Labels, Matcher, Metadata, PartitionId, SeriesId, TenantId, TimeRange, TimestampMs,
};
use parking_lot::Mutex;
use replication::alone::Voucher;
use replication::manifest::BlockName;
use replication::quorum::ReplicaFlags;
use replication::range::{RANGE, span_of};
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{ChangesReply, ChangesRequest};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, IndexEntry, LabelReply, LabelRequest, ManifestReply, MapSummary, Member,
    Members, RpcError, RpcFuture, SelectReply, Store, StoreLabels, StoreSeries, Stores, TenantBlockIndex,
};
use storage::{Chunk, ChunkEncoding, HeadChanges, SelectError, SelectRequest, Series, SeriesBatch, WalMark};

pub(crate) const HOUR: i64 = 3_600_000;
/// Start of the first range.
pub(crate) const BASE: i64 = 80 * HOUR;
pub(crate) const NOW: i64 = 96 * HOUR;
/// Number of ranges with samples; the last one includes the present.
pub(crate) const RANGES: i64 = 8;
/// Series per batch of a fake response.
const BATCH: usize = 3;

/// Timestamps by series.
pub(crate) type Held = BTreeMap<u128, BTreeSet<i64>>;

/// A fault of a member or store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Fault {
    None,
    Unknown,
    Fails,
    NeverResponds,
    Slow(u64),
    /// The stream fails after this many batches.
    BreaksOff(usize),
    /// The stream sends nothing more after this many batches.
    Silent(usize),
}

impl Fault {
    pub(crate) fn pick(random: &mut Random) -> Fault {
        match random.below(6) {
            0 => Fault::Unknown,
            1 => Fault::Fails,
            2 => Fault::NeverResponds,
            3 => Fault::Slow(100 + random.below(2_000)),
            4 => Fault::BreaksOff(random.below(4) as usize),
            _ => Fault::Silent(random.below(4) as usize),
        }
    }
}

#[derive(Debug)]
pub(crate) struct MemberState {
    pub(crate) held: Held,
    pub(crate) filled: bool,
    /// The member has dropped the ranges before this one (by number).
    pub(crate) dropped: i64,
    /// The member no longer lists the ranges before this one individually.
    pub(crate) watermark: i64,
    /// The oldest timestamp of each batch that it reports as applied.
    pub(crate) applied: Vec<i64>,
    /// It cannot say what has changed.
    pub(crate) is_released: bool,
    pub(crate) fault: Fault,
}

#[derive(Debug)]
pub(crate) struct GroupState {
    pub(crate) entry: GroupEntry,
    pub(crate) members: BTreeMap<ReplicaId, MemberState>,
    pub(crate) acked: Held,
    /// The ranges before this one are in blocks.
    pub(crate) closed: i64,
    /// Blocks of each closed range, by its number.
    pub(crate) manifests: BTreeMap<i64, Vec<BlockName>>,
}

#[derive(Clone, Debug)]
pub(crate) struct BlockState {
    pub(crate) held: Held,
    pub(crate) origin: Option<(GroupId, TimestampMs)>,
    pub(crate) range: TimeRange,
    pub(crate) sources: Vec<BlockName>,
    /// Reading it fails after some series; the store then marks it as unreadable.
    pub(crate) corrupt: bool,
}

#[derive(Debug)]
pub(crate) struct StoreState {
    pub(crate) fault: Fault,
    pub(crate) index_age: Duration,
    pub(crate) unreadable: BTreeSet<BlockName>,
    /// Blocks that the store fails to load.
    pub(crate) lacks: BTreeSet<BlockName>,
}

pub(crate) struct FakeCluster {
    pub(crate) random: Random,
    pub(crate) groups: BTreeMap<GroupId, GroupState>,
    pub(crate) blocks: BTreeMap<BlockName, BlockState>,
    pub(crate) stores: BTreeMap<NodeId, StoreState>,
    pub(crate) control: ReplicatedState,
    /// Whether ranges are closed and dropped while requests are in progress.
    pub(crate) moves: bool,
    /// Whether members still return the samples of dropped ranges.
    pub(crate) returns_dropped: bool,
    pub(crate) next_block: BlockName,
    pub(crate) calls: BTreeMap<String, usize>,
    /// The member that runs in the process of the reader.
    pub(crate) own: Option<ReplicaId>,
}

/// The cluster as the fan-out sees it.
#[derive(Clone)]
pub(crate) struct Fake {
    pub(crate) fake_cluster: Arc<Mutex<FakeCluster>>,
    /// Number of calls and streams in progress.
    pub(crate) live: Arc<AtomicUsize>,
}

/// Counts one call or stream until it is dropped.
struct Live(Arc<AtomicUsize>);

impl Live {
    fn new(count: &Arc<AtomicUsize>) -> Live {
        count.fetch_add(1, Ordering::SeqCst);
        Live(count.clone())
    }
}

impl Drop for Live {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

pub(crate) fn start_of(range: i64) -> TimestampMs {
    TimestampMs(BASE + range * RANGE.0)
}

fn number_of(at: i64) -> i64 {
    (at - BASE).div_euclid(RANGE.0)
}

pub(crate) fn replica(group: u32, number: usize) -> ReplicaId {
    ReplicaId { node: NodeId::new(&format!("g{group}m{number}")).unwrap(), incarnation: Incarnation(1 + number as u64) }
}

impl FakeCluster {
    pub(crate) fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.control.apply(self.control.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command:?}: {outcome:?}");
    }

    pub(crate) fn map(&self) -> Arc<ClusterMap> {
        Arc::new(self.control.map().clone())
    }

    pub(crate) fn entry_of(&self, group: GroupId) -> GroupEntry {
        Arc::new(self.control.map().group(group).unwrap().clone())
    }

    /// Groups of three healthy members without samples, and healthy stores.
    pub(crate) fn new(seed: u64, groups: u32, stores: usize) -> FakeCluster {
        let mut fake_cluster = FakeCluster {
            random: Random::new(seed),
            groups: BTreeMap::new(),
            blocks: BTreeMap::new(),
            stores: BTreeMap::new(),
            control: ReplicatedState::default(),
            moves: false,
            returns_dropped: false,
            next_block: 1,
            calls: BTreeMap::new(),
            own: None,
        };
        let cluster = ClusterId(7);
        let partition_count = 4;
        fake_cluster.decide(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        });
        for group in 0..groups {
            for number in 0..4 {
                let ReplicaId { node, incarnation } = replica(group, number);
                let zone = Zone::new(&format!("z{}", number.min(2))).unwrap();
                let roles = Roles::one(Role::Ingester);
                let address = Address::new("host:1").unwrap();
                fake_cluster.decide(&ClusterCommand::Join { node, roles, zone, address, incarnation });
            }
            let members: Vec<ReplicaId> = (0..3).map(|number| replica(group, number)).collect();
            fake_cluster.decide(&ClusterCommand::CreateGroup { group: GroupId(group), members: members.clone() });
            let state = GroupState {
                entry: fake_cluster.entry_of(GroupId(group)),
                members: members.into_iter().map(|id| (id, MemberState::new(true))).collect(),
                acked: Held::new(),
                closed: 0,
                manifests: BTreeMap::new(),
            };
            fake_cluster.groups.insert(GroupId(group), state);
        }
        let owners = (0..partition_count).map(|p| (PartitionId(p), GroupId(p % groups))).collect();
        fake_cluster.decide(&ClusterCommand::PlacePartitions { owners });
        for number in 0..stores {
            let state = StoreState {
                fault: Fault::None,
                index_age: Duration::from_secs(30),
                unreadable: BTreeSet::new(),
                lacks: BTreeSet::new(),
            };
            fake_cluster.stores.insert(NodeId::new(&format!("s{number}")).unwrap(), state);
        }
        fake_cluster
    }

    /// Writes samples. Two or all members hold the acknowledged ones; a single member holds each of the others.
    pub(crate) fn write(&mut self, series: u64, samples: u64) {
        let groups = self.groups.len() as u64;
        for id in 0..series {
            for _ in 0..samples {
                let ts = BASE + self.random.below((RANGES * RANGE.0 / 60_000) as u64) as i64 * 60_000;
                let left_out = self.random.below(4) as usize;
                let acked = !self.random.one_in(8);
                let group = self.groups.get_mut(&GroupId((id % groups) as u32)).unwrap();
                let id = u128::from(id * 7 + 1);
                if acked {
                    group.acked.entry(id).or_default().insert(ts);
                }
                for (number, member) in group.members.values_mut().enumerate() {
                    if acked && number != left_out || !acked && number == left_out {
                        member.held.entry(id).or_default().insert(ts);
                    }
                }
            }
        }
    }

    pub(crate) fn add_block(&mut self, block: BlockState) -> BlockName {
        let name = self.next_block;
        self.next_block += 1;
        self.blocks.insert(name, block);
        name
    }

    /// Closes the next range of a group: writes its samples to one or two blocks, and adds the manifest.
    pub(crate) fn close(&mut self, id: GroupId) {
        let group = &self.groups[&id];
        let number = group.closed;
        if number >= RANGES - 2 {
            return;
        }
        let mut parts = [Held::new(), Held::new()];
        for member in group.members.values() {
            for (series, samples) in &member.held {
                let within = samples.iter().copied().filter(|ts| number_of(*ts) == number);
                let part = &mut parts[usize::from(series % 5 == 0)];
                part.entry(*series).or_default().extend(within);
            }
        }
        let start = start_of(number);
        let mut names = Vec::new();
        for mut held in parts {
            held.retain(|_, samples| !samples.is_empty());
            if !held.is_empty() {
                let range = span_of(start);
                let origin = Some((id, start));
                names.push(self.add_block(BlockState { held, origin, range, sources: vec![], corrupt: false }));
            }
        }
        let group = self.groups.get_mut(&id).unwrap();
        group.closed += 1;
        group.manifests.insert(number, names);
    }

    /// Replaces two blocks by one that contains both.
    pub(crate) fn compact(&mut self, a: BlockName, b: BlockName) {
        let (Some(a_block), Some(b_block)) = (self.blocks.remove(&a), self.blocks.remove(&b)) else { return };
        let mut held = a_block.held;
        for (series, samples) in b_block.held {
            held.entry(series).or_default().extend(samples);
        }
        let mint = a_block.range.mint.min(b_block.range.mint);
        let range = TimeRange::new(mint, a_block.range.maxt.max(b_block.range.maxt));
        self.add_block(BlockState { held, origin: None, range, sources: vec![a, b], corrupt: false });
    }

    /// Replaces the last member by a new one, which is not filled.
    pub(crate) fn replace_last(&mut self, id: GroupId) {
        let seen = self.groups[&id].entry.newest().number;
        let leaving = replica(id.0, 2);
        let joining = replica(id.0, 3);
        self.decide(&ClusterCommand::ReplaceMember { group: id, seen, leaving, joining: joining.clone() });
        let entry = self.entry_of(id);
        let group = self.groups.get_mut(&id).unwrap();
        group.entry = entry;
        let mut state = MemberState::new(false);
        let first = &group.members[&replica(id.0, 0)];
        (state.held, state.dropped, state.watermark) = (first.held.clone(), first.dropped, first.watermark);
        group.members.insert(joining, state);
    }

    /// The new member has received everything that was acknowledged.
    pub(crate) fn fill(&mut self, id: GroupId) {
        let seen = self.groups[&id].entry.newest().number;
        let replica = replica(id.0, 3);
        self.decide(&ClusterCommand::ReportFilled { group: id, seen, replica: replica.clone() });
        let entry = self.entry_of(id);
        let group = self.groups.get_mut(&id).unwrap();
        group.entry = entry;
        let member = group.members.get_mut(&replica).unwrap();
        member.filled = true;
        for (series, samples) in &group.acked {
            member.held.entry(*series).or_default().extend(samples);
        }
    }

    /// Empties a group. It gets no samples of the last two ranges; all others are in blocks, and its members are
    /// switched off.
    pub(crate) fn drain(&mut self, id: GroupId, to: GroupId) {
        let group = self.groups.get_mut(&id).unwrap();
        let held = group.members.values_mut().map(|member| &mut member.held);
        for samples in held.chain([&mut group.acked]).flat_map(|held| held.values_mut()) {
            samples.retain(|ts| number_of(*ts) < RANGES - 2);
        }
        group.members.values_mut().for_each(|member| member.fault = Fault::Unknown);
        (0..RANGES).for_each(|_| self.close(id));
        let seen = self.control.map().version();
        self.decide(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen });
        self.decide(&ClusterCommand::DrainGroup { group: id, drains: true });
        let partitions = (0..self.control.map().partition_count()).map(PartitionId);
        let is_own = |p: &PartitionId| self.control.map().ownership(*p).last().is_some_and(|owner| owner.group == id);
        let owners: Vec<_> = partitions.filter(is_own).map(|partition| (partition, to)).collect();
        self.decide(&ClusterCommand::MovePartitions { since: start_of(RANGES - 2), owners });
        self.decide(&ClusterCommand::ForgetOwners { group: id, before: TimestampMs(NOW) });
        assert!(self.control.map().is_drained(id));
    }

    pub(crate) fn record_hole(&mut self, group: GroupId, range: TimeRange) {
        self.decide(&ClusterCommand::RecordHole(Hole { group, range }));
    }

    /// While a request is in progress, the group may close a range, and the queried replica may drop one.
    fn advance(&mut self, id: GroupId, queried: &ReplicaId) {
        if !self.moves {
            return;
        }
        if self.random.one_in(3) {
            self.close(id);
        }
        let dropping = self.random.one_in(2);
        let group = self.groups.get_mut(&id).unwrap();
        if let Some(member) = group.members.get_mut(queried).filter(|m| dropping && m.dropped < group.closed) {
            member.dropped += 1;
            member.watermark = member.watermark.max(member.dropped - 3);
        }
    }
}

impl MemberState {
    fn new(filled: bool) -> MemberState {
        MemberState {
            held: Held::new(),
            filled,
            dropped: 0,
            watermark: 0,
            applied: Vec::new(),
            is_released: false,
            fault: Fault::None,
        }
    }
}

/// Series with one chunk per range. The label `n` has the id of the series.
fn batches(held: &Held, range: TimeRange, with: impl Fn(i64) -> bool) -> Vec<SeriesBatch> {
    let mut all = Vec::new();
    for (id, samples) in held {
        let mut by_range: BTreeMap<i64, Vec<i64>> = BTreeMap::new();
        for ts in samples.iter().filter(|ts| with(**ts) && range.contains(TimestampMs(**ts))) {
            by_range.entry(number_of(*ts)).or_default().push(*ts);
        }
        let chunk = |samples: Vec<i64>| Chunk {
            encoding: ChunkEncoding::Xor,
            mint: TimestampMs(samples[0]),
            maxt: TimestampMs(samples[samples.len() - 1]),
            data: Bytes::from(samples.iter().flat_map(|ts| ts.to_le_bytes()).collect::<Vec<u8>>()),
        };
        let labels = Labels::from_pairs([("n", id.to_string().as_str())]).unwrap();
        let chunks: Vec<Chunk> = by_range.into_values().map(chunk).collect();
        if !chunks.is_empty() {
            all.push(Series { id: SeriesId(*id), labels, chunks });
        }
    }
    all.chunks(BATCH).map(<[Series]>::to_vec).collect()
}

fn values(batches: &[SeriesBatch]) -> Vec<String> {
    batches.iter().flatten().map(|series| series.labels.get("n").unwrap().to_owned()).collect()
}

type Item = Result<SeriesBatch, SelectError>;

/// A stream of the batches with its fault.
fn streamed(batches: Vec<SeriesBatch>, fault: Fault, corrupt: bool, live: Live) -> BoxStream<'static, Item> {
    let unreadable = || SelectError::Unreadable { what: "it".to_owned(), reason: "broken".to_owned() };
    let (kept, end): (usize, BoxStream<'static, Item>) = match fault {
        Fault::BreaksOff(after) => (after, futures::stream::iter([Err(unreadable())]).boxed()),
        Fault::Silent(after) => (after, futures::stream::pending().boxed()),
        _ if corrupt => (1, futures::stream::iter([Err(unreadable())]).boxed()),
        _ => (usize::MAX, futures::stream::empty().boxed()),
    };
    let given = futures::stream::iter(batches.into_iter().take(kept).map(Ok)).chain(end);
    given.map(move |item| (item, &live).0).boxed()
}

/// Returns `response`, delayed or failed according to the fault.
fn respond<T: Send + 'static>(fault: Fault, live: Live, response: impl FnOnce() -> T + Send + 'static) -> RpcFuture<T> {
    async move {
        let _live = live;
        match fault {
            Fault::NeverResponds => futures::future::pending().await,
            Fault::Unknown | Fault::Fails => {
                tokio::time::sleep(Duration::from_millis(3)).await;
                return Err(RpcError("refused".to_owned()));
            }
            Fault::Slow(ms) => tokio::time::sleep(Duration::from_millis(ms)).await,
            Fault::None | Fault::BreaksOff(_) | Fault::Silent(_) => {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
        }
        Ok(response())
    }
    .boxed()
}

struct FakeMember {
    fake: Fake,
    group: GroupId,
    id: ReplicaId,
}

impl FakeMember {
    fn fault(&self, what: &str) -> Fault {
        let mut fake_cluster = self.fake.fake_cluster.lock();
        *fake_cluster.calls.entry(format!("{what} {}", self.id.node)).or_default() += 1;
        fake_cluster.groups[&self.group].members[&self.id].fault
    }
}

/// The current reply of a member.
fn current_reply(
    fake: &Fake,
    id: GroupId,
    replica: &ReplicaId,
    entry: &GroupEntry,
    range: TimeRange,
) -> (ReadReply, Vec<SeriesBatch>) {
    let mut fake_cluster = fake.fake_cluster.lock();
    fake_cluster.advance(id, replica);
    let returns_dropped = fake_cluster.returns_dropped;
    let group = fake_cluster.groups.get_mut(&id).unwrap();
    let generation = entry.newest().number;
    if group.entry.newest().number > generation {
        return (ReadReply::Stale(group.entry.clone()), Vec::new());
    }
    let member = &group.members[replica];
    let named = (member.watermark..member.dropped).filter(|number| span_of(start_of(*number)).overlaps(&range));
    let name = |number: i64| format!("closed/{}/{number}", id.0).into();
    let reply = ReadReply::Held {
        flags: ReplicaFlags { generation, filled: member.filled },
        dropped: named.map(|number| (start_of(number), name(number))).collect(),
        watermark: start_of(member.watermark),
    };
    (reply, batches(&member.held, range, |ts| returns_dropped || number_of(ts) >= member.dropped))
}

/// The replies of the members that vouch for `replica`, which then holds their samples as well. Sometimes none responds
/// in time.
fn vouched(
    fake: &Fake,
    id: GroupId,
    replica: &ReplicaId,
    entry: &GroupEntry,
    range: TimeRange,
) -> Vec<(ReplicaId, ReadReply)> {
    let others: Vec<ReplicaId> = {
        let fake_cluster = &mut *fake.fake_cluster.lock();
        let responses =
            |member: &MemberState| matches!(member.fault, Fault::None | Fault::BreaksOff(_) | Fault::Silent(_));
        let members = fake_cluster.groups[&id].members.iter();
        let others =
            members.filter(|(other, member)| *other != replica && responses(member)).map(|(other, _)| other.clone());
        if fake_cluster.moves && fake_cluster.random.one_in(5) { Vec::new() } else { others.collect() }
    };
    let mut replies = Vec::new();
    for other in others {
        let (reply, _) = current_reply(fake, id, &other, entry, range);
        let mut fake_cluster = fake.fake_cluster.lock();
        let members = &mut fake_cluster.groups.get_mut(&id).unwrap().members;
        let theirs = members[&other].held.clone();
        let own = &mut members.get_mut(replica).unwrap().held;
        theirs.into_iter().for_each(|(series, samples)| own.entry(series).or_default().extend(samples));
        replies.push((other, reply));
    }
    replies
}

impl Member for FakeMember {
    fn push(&self, _: GroupEntry, _: batch::Batch) -> RpcFuture<PushReply> {
        unreachable!("reads only")
    }
    fn list(&self, _: ReplicaId, _: GroupEntry, _: Position) -> RpcFuture<ListReply> {
        unreachable!("reads only")
    }
    fn fetch(&self, _: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        unreachable!("reads only")
    }
    fn seal(&self, _: GroupEntry, _: TimestampMs) -> RpcFuture<SealReply> {
        unreachable!("reads only")
    }

    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let fault = self.fault("select");
        let fake = self.fake.clone();
        let group = self.group;
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            let (reply, batches) = current_reply(&fake, group, &id, &entry, request.range);
            SelectReply { reply, vouched: Vec::new(), series: streamed(batches, fault, false, Live::new(&fake.live)) }
        })
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let fault = self.fault("select");
        let fake = self.fake.clone();
        let group = self.group;
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            *fake.fake_cluster.lock().calls.entry("vouch".to_owned()).or_default() += 1;
            let vouched = vouched(&fake, group, &id, &entry, request.range);
            let (reply, batches) = current_reply(&fake, group, &id, &entry, request.range);
            SelectReply { reply, vouched, series: streamed(batches, fault, false, Live::new(&fake.live)) }
        })
    }

    fn changes(&self, entry: GroupEntry, request: ChangesRequest) -> RpcFuture<Option<ChangesReply>> {
        let fake = self.fake.clone();
        let group = self.group;
        let id = self.id.clone();
        respond(self.fault("changes"), Live::new(&self.fake.live), move || {
            let vouched = vouched(&fake, group, &id, &entry, request.range);
            let (reply, _) = current_reply(&fake, group, &id, &entry, request.range);
            let fake_cluster = fake.fake_cluster.lock();
            let member = &fake_cluster.groups[&group].members[&id];
            let run = id.incarnation.0;
            let since = request.since.iter().find(|mark| mark.run == run);
            let appended_from = since.and_then(|mark| member.applied[mark.position as usize..].iter().min());
            let head = HeadChanges {
                mark: WalMark { replica: run, run, position: member.applied.len() as u64 },
                held_from: start_of(member.dropped),
                appended_from: appended_from.copied().map(TimestampMs),
            };
            (!member.is_released).then_some(ChangesReply { reply, vouched, head })
        })
    }

    fn vouch(&self, _: GroupEntry, _: TimeRange, _: Position) -> RpcFuture<Voucher> {
        unreachable!("queriers do not call it")
    }

    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply> {
        let fault = self.fault("labels");
        let fake = self.fake.clone();
        let group = self.group;
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            let (reply, batches) = current_reply(&fake, group, &id, &entry, request.query.range);
            LabelReply { reply, values: values(&batches) }
        })
    }

    fn exemplars(&self, _: TenantId, _: TimeRange, _: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        let fault = self.fault("exemplars");
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            let exemplar = |value: f64| Exemplar { labels: Labels::empty(), value, timestamp: Some(TimestampMs(1)) };
            let labels = Labels::from_pairs([("group", &id.node.as_str()[..2])]).unwrap();
            let own = f64::from(id.node.as_str().as_bytes()[3]);
            vec![ExemplarSeries { labels, exemplars: vec![exemplar(1.0), exemplar(own)] }]
        })
    }

    fn metadata(&self, _: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        let fault = self.fault("metadata");
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            [(id.node.as_str()[..2].to_owned(), Metadata::default())].into()
        })
    }

    fn cardinality(&self, _: TenantId) -> RpcFuture<HeadCardinality> {
        let fault = self.fault("cardinality");
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            let labels = vec![("group".to_owned(), vec![(id.node.as_str()[..2].to_owned(), 1)])];
            HeadCardinality { labels, ..HeadCardinality::default() }
        })
    }
}

impl Members for Fake {
    fn member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        let fake_cluster = self.fake_cluster.lock();
        let (group, member) =
            fake_cluster.groups.iter().find_map(|(id, group)| Some((*id, group.members.get(replica)?)))?;
        let known = member.fault != Fault::Unknown;
        known.then(|| Arc::new(FakeMember { fake: self.clone(), group, id: replica.clone() }) as Arc<dyn Member>)
    }

    fn is_dead(&self, replica: &ReplicaId) -> bool {
        let fake_cluster = self.fake_cluster.lock();
        let member = fake_cluster.groups.values().find_map(|group| group.members.get(replica));
        member.is_some_and(|member| member.fault == Fault::NeverResponds)
            && !cluster::is_up(fake_cluster.control.map(), replica)
    }

    fn own(&self) -> Option<ReplicaId> {
        self.fake_cluster.lock().own.clone()
    }

    fn newest_map(&self) -> Option<Arc<MapSummary>> {
        Some(Arc::new(MapSummary::from_map(self.fake_cluster.lock().control.map())))
    }
}

struct FakeStore {
    fake: Fake,
    id: NodeId,
}

impl FakeStore {
    fn fault(&self, what: &str) -> Fault {
        let mut fake_cluster = self.fake.fake_cluster.lock();
        *fake_cluster.calls.entry(format!("{what} {}", self.id)).or_default() += 1;
        fake_cluster.stores[&self.id].fault
    }
}

fn manifest(fake: &Fake, name: &str) -> Result<ManifestReply, RpcError> {
    let mut parts = name.split('/').skip(1).map(|part| part.parse::<i64>().unwrap());
    let group = parts.next().unwrap();
    let number = parts.next().unwrap();
    let fake_cluster = fake.fake_cluster.lock();
    let group = &fake_cluster.groups[&GroupId(u32::try_from(group).unwrap())];
    let blocks = group.manifests.get(&number).ok_or(RpcError("no such manifest".to_owned()))?.clone();
    Ok(ManifestReply { start: start_of(number), blocks, hole: false })
}

/// Which of the requested blocks the store serves, their series, and whether the stream fails.
fn serve_blocks(
    fake: &Fake,
    store: &NodeId,
    blocks: &[BlockName],
    range: TimeRange,
) -> (Vec<BlockName>, Vec<SeriesBatch>, bool) {
    let mut fake_cluster = fake.fake_cluster.lock();
    let fake_cluster = &mut *fake_cluster;
    let state = fake_cluster.stores.get_mut(store).unwrap();
    let mut served = Vec::new();
    let mut held = Held::new();
    let mut corrupt = false;
    for name in blocks {
        let compacted = || fake_cluster.blocks.iter().find(|(_, block)| block.sources.contains(name));
        let Some((name_found, block)) = fake_cluster.blocks.get_key_value(name).or_else(compacted) else { continue };
        if state.lacks.contains(name_found) || state.unreadable.contains(name_found) {
            continue;
        }
        if block.corrupt {
            state.unreadable.insert(*name_found);
            corrupt = true;
        }
        served.push(*name);
        for (series, samples) in &block.held {
            held.entry(*series).or_default().extend(samples);
        }
    }
    (served, batches(&held, range, |_| true), corrupt)
}

impl Store for FakeStore {
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries> {
        let fault = self.fault("select");
        let fake = self.fake.clone();
        let id = self.id.clone();
        *fake.fake_cluster.lock().calls.entry(format!("blocks {id}")).or_default() += blocks.len();
        respond(fault, Live::new(&self.fake.live), move || {
            let (served, batches, corrupt) = serve_blocks(&fake, &id, &blocks, request.range);
            StoreSeries { served, series: streamed(batches, fault, corrupt, Live::new(&fake.live)) }
        })
    }

    fn labels(&self, blocks: Vec<BlockName>, request: LabelRequest) -> RpcFuture<StoreLabels> {
        let fault = self.fault("labels");
        let fake = self.fake.clone();
        let id = self.id.clone();
        respond(fault, Live::new(&self.fake.live), move || {
            let (served, batches, _) = serve_blocks(&fake, &id, &blocks, request.query.range);
            StoreLabels { served, values: values(&batches) }
        })
    }

    fn manifests(&self, _: TenantId, names: Vec<String>) -> RpcFuture<Vec<(String, ManifestReply)>> {
        let fake = self.fake.clone();
        respond(self.fault("manifests"), Live::new(&self.fake.live), move || {
            names.into_iter().filter_map(|name| Some((name.clone(), manifest(&fake, &name).ok()?))).collect()
        })
    }

    fn manifest(&self, _: TenantId, name: String) -> RpcFuture<ManifestReply> {
        let fake = self.fake.clone();
        let found = async move { manifest(&fake, &name) };
        let late = respond(self.fault("manifest"), Live::new(&self.fake.live), || ());
        async move {
            late.await?;
            found.await
        }
        .boxed()
    }

    fn index(&self, _: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let fake = self.fake.clone();
        let id = self.id.clone();
        respond(self.fault("index"), Live::new(&self.fake.live), move || {
            let fake_cluster = fake.fake_cluster.lock();
            let state = &fake_cluster.stores[&id];
            let listed = fake_cluster.blocks.iter().filter(|(_, block)| block.range.overlaps(&range));
            let entry = |(name, block): (&BlockName, &BlockState)| IndexEntry {
                block: *name,
                origin: block.origin,
                range: block.range,
                unreadable: state.unreadable.contains(name).then(|| "damaged".to_owned()),
            };
            TenantBlockIndex {
                entries: listed.map(entry).collect(),
                age: state.index_age,
                ..TenantBlockIndex::default()
            }
        })
    }
}

impl Stores for Fake {
    fn stores(&self) -> Vec<(NodeId, Arc<dyn Store>)> {
        let fake_cluster = self.fake_cluster.lock();
        let up = fake_cluster.stores.iter().filter(|(_, state)| state.fault != Fault::Unknown);
        up.map(|(id, _)| (id.clone(), Arc::new(FakeStore { fake: self.clone(), id: id.clone() }) as Arc<dyn Store>))
            .collect()
    }
}
