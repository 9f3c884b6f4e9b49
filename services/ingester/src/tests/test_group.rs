//! A group of three ingesters on simulated disks, connected by a simulated network with faults.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, AtomicUsize, Ordering};
use std::time::Duration;

use batch::{Batch, BatchBuilder, BatchHeader};
use chunkenc::XorDecoder;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, Feature, GenerationNumber, GroupId, Incarnation,
    Learner, NodeId, Replica as ReplicaId, Role, Roles, Zone,
};
use deletions::Deletions;
use disk::SimDisk;
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt};
use harness::Random;
use model::{DurationMs, ExemplarSeries, Labels, Matcher, Metadata, SeriesId, TenantId, TimeRange, TimestampMs};
use parking_lot::Mutex;
use replication::alone::Voucher;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, LabelReply, LabelRequest, Member, Members, RpcError, RpcFuture,
    SelectReply, SnapshotReply,
};
use storage::{SelectRequest, Shard, WantedLabels, WantedSamples};
use tokio::sync::watch;

use crate::pull::PullLimits;
use crate::{Config, Ingester, ReportFilled};

pub(super) const NOW: i64 = 1_700_000_000_000;
/// Like the default, with shorter pauses.
pub(super) const PULLING: PullLimits = PullLimits {
    interval: Duration::from_millis(5),
    delay: Duration::from_millis(1),
    timeout: Duration::from_millis(500),
    fetch_timeout: Duration::from_millis(500),
    rounds_max: 64,
};

pub(super) fn id(n: usize) -> ReplicaId {
    ReplicaId { node: NodeId::new(&format!("n{n}")).unwrap(), incarnation: Incarnation(1) }
}

/// A model of the control plane with one group of n0, n1 and n2. n3 is a spare.
pub(super) struct ControlPlaneModel(cluster::ReplicatedState);

impl ControlPlaneModel {
    pub(super) fn new() -> ControlPlaneModel {
        let mut control = ControlPlaneModel(cluster::ReplicatedState::default());
        control.decide(&ClusterCommand::CreateCluster {
            cluster: ClusterId(7),
            partition_count: 16,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        });
        for n in 0..4 {
            let ReplicaId { node, incarnation } = id(n);
            let roles = Roles::one(Role::Ingester);
            let zone = Zone::new(&format!("z{}", n.min(2))).unwrap();
            control.decide(&ClusterCommand::Join {
                node,
                roles,
                zone,
                address: Address::new("host:1").unwrap(),
                incarnation,
            });
        }
        control.decide(&ClusterCommand::CreateGroup { group: GroupId(0), members: (0..3).map(id).collect() });
        control
    }

    fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(super) fn replace(&mut self, leaving: usize, joining: usize) {
        let seen = self.entry().newest().number;
        let leaving = id(leaving);
        let joining = id(joining);
        self.decide(&ClusterCommand::ReplaceMember { group: GroupId(0), seen, leaving, joining });
    }

    pub(super) fn set_learner(&mut self, leaving: usize, joining: usize) {
        self.decide(&ClusterCommand::EnableFeature { feature: Feature::Learners, seen: self.0.map().version() });
        let seen = self.entry().newest().number;
        let learner = Learner { replica: id(joining), leaving: id(leaving) };
        self.decide(&ClusterCommand::SetLearner { group: GroupId(0), seen, learner: Some(learner) });
    }

    /// Deletes all samples of the metric `m` up to [`NOW`].
    pub(super) fn delete(&mut self) -> Deletions {
        self.decide(&ClusterCommand::EnableFeature { feature: Feature::Compaction, seen: self.0.map().version() });
        let tenant = TenantId::anonymous();
        let range = TimeRange::new(TimestampMs(0), TimestampMs(NOW + 1));
        let selector = "m".to_owned();
        self.decide(&ClusterCommand::DeleteSeries(cluster::Deletion {
            id: 1,
            tenant,
            selector,
            range,
            requested: None,
        }));
        Deletions::new(watch::channel(Arc::new(self.0.map().clone())).1)
    }

    /// A member reports that it is filled.
    pub(super) fn on_filled(&mut self, member: usize, seen: GenerationNumber) {
        let outcome = self.0.apply(
            self.0.applied() + 1,
            &ClusterCommand::ReportFilled { group: GroupId(0), seen, replica: id(member) },
        );
        assert!(!matches!(outcome, ClusterCommandOutcome::Rejected(_)), "{outcome:?}");
    }

    pub(super) fn entry(&self) -> GroupEntry {
        Arc::new(self.0.map().group(GroupId(0)).unwrap().clone())
    }
}

/// Waits until the condition holds.
pub(super) async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(2)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.expect(what);
}

/// Two of the three ingesters.
pub(super) fn two_of_three(random: &mut Random) -> [usize; 2] {
    let without = random.index(3);
    [(without + 1) % 3, (without + 2) % 3]
}

/// What happens to a call on the network.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Fault {
    #[default]
    None,
    /// The request is lost.
    Cut,
    /// The request is executed, and the response is lost.
    ResponseLost,
    Delayed(Duration),
}

#[derive(Default)]
pub(super) struct Network {
    pub(super) nodes: Mutex<BTreeMap<usize, Arc<Ingester>>>,
    /// By caller and callee.
    pub(super) faults: Mutex<BTreeMap<(usize, usize), Fault>>,
    /// Counts the selects between nodes, of which copies consist.
    pub(super) selects: AtomicUsize,
    /// Counts the lists, with which pulls begin.
    pub(super) lists: AtomicUsize,
    /// The time that the reply to a fetch takes on the link.
    pub(super) fetch_duration: Mutex<Duration>,
}

pub(super) struct TestGroup {
    pub(super) network: Arc<Network>,
    pub(super) disks: Vec<SimDisk>,
    pub(super) entry: GroupEntry,
    pub(super) configure: fn(Config) -> Config,
    /// The time of all clocks, in ms.
    clock: Arc<AtomicI64>,
    stops: BTreeMap<usize, watch::Sender<bool>>,
    fill_stops: BTreeMap<usize, watch::Sender<bool>>,
    seq: u64,
}

impl TestGroup {
    pub(super) fn new() -> TestGroup {
        TestGroup::configured(|config| config)
    }

    pub(super) fn configured(configure: fn(Config) -> Config) -> TestGroup {
        let disks = (0..4).map(|_| SimDisk::new()).collect();
        let entry = ControlPlaneModel::new().entry();
        let clock = Arc::new(AtomicI64::new(NOW));
        let mut group = TestGroup {
            network: Arc::default(),
            disks,
            entry,
            configure,
            clock,
            stops: BTreeMap::new(),
            fill_stops: BTreeMap::new(),
            seq: 0,
        };
        (0..3).for_each(|n| group.start(n));
        group
    }

    pub(super) fn config(&self, n: usize) -> Config {
        let clock = self.clock.clone();
        let config = Config {
            disk: Arc::new(self.disks[n].clone()),
            replica: id(n),
            entry: self.entry.clone(),
            clock: Arc::new(move || TimestampMs(clock.load(Ordering::SeqCst))),
            window: Arc::new(|| DurationMs::hours(1)),
            snapshot_after_bytes: 4096,
            ..Config::new("/data".into())
        };
        (self.configure)(config)
    }

    pub(super) fn set_clock(&self, now: TimestampMs) {
        self.clock.store(now.0, Ordering::SeqCst);
    }

    pub(super) fn start(&mut self, n: usize) {
        let ingester = Ingester::open(self.config(n)).unwrap();
        self.network.nodes.lock().insert(n, ingester);
    }

    /// Stops a node, which loses everything that was not synced.
    pub(super) fn crash(&mut self, n: usize) {
        self.disks[n] = self.disks[n].after_power_loss();
        self.stops.remove(&n);
        self.fill_stops.remove(&n);
        self.network.nodes.lock().remove(&n);
    }

    pub(super) fn pull(&mut self, n: usize) {
        self.pull_within(n, PULLING);
    }

    pub(super) fn pull_within(&mut self, n: usize, limits: PullLimits) {
        let (stop, stopped) = watch::channel(false);
        let members = Arc::new(MembersFrom { network: self.network.clone(), from: n });
        tokio::spawn(self.node(n).pull_loop(members, limits, stopped));
        self.stops.insert(n, stop);
    }

    pub(super) async fn pull_once(&self, n: usize) {
        let members = MembersFrom { network: self.network.clone(), from: n };
        let node = self.node(n);
        for peer in node.peers().keys() {
            node.pull_from(&members, peer, PullLimits { delay: Duration::ZERO, ..PullLimits::default() }).await;
        }
    }

    /// Starts to fill a node, which reports to `control`.
    pub(super) fn fill(&mut self, n: usize, control: &Arc<Mutex<ControlPlaneModel>>) {
        let (stop, stopped) = watch::channel(false);
        let members = Arc::new(MembersFrom { network: self.network.clone(), from: n });
        let control = control.clone();
        let report: ReportFilled = Arc::new(move |generation| {
            control.lock().on_filled(n, generation);
            futures::future::ready(Ok(())).boxed()
        });
        tokio::spawn(self.node(n).fill_loop(members, report, stopped));
        self.fill_stops.insert(n, stop);
    }

    pub(super) fn node(&self, n: usize) -> Arc<Ingester> {
        self.network.nodes.lock()[&n].clone()
    }

    pub(super) fn fault(&self, from: usize, to: usize, fault: Fault) {
        self.network.faults.lock().insert((from, to), fault);
    }

    pub(super) fn batch(&mut self, define: bool, samples: &[(u32, i64, f64)]) -> Batch {
        self.batch_of("m", define, samples)
    }

    pub(super) fn batch_of(&mut self, metric: &str, define: bool, samples: &[(u32, i64, f64)]) -> Batch {
        self.seq += 1;
        let mut builder = BatchBuilder::new();
        let tenant = TenantId::anonymous();
        for (n, at, value) in samples {
            let id = series_of(metric, *n);
            let labels = labels_of(metric, *n);
            if define {
                builder.define(id.partition(16), id, labels.as_packed());
            }
            builder.push(id.partition(16), id, *at, *value);
        }
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 0, generation: 1, writer: 99, seq: self.seq }, &tenant, &mut bytes);
        Batch::parse(bytes.into()).unwrap()
    }

    /// Sends a batch to these nodes and returns their replies.
    pub(super) async fn push(&self, to: &[usize], batch: &Batch) -> Vec<PushReply> {
        let mut replies = Vec::new();
        for n in to {
            replies.push(self.node(*n).push(self.entry.clone(), batch.clone()).await.unwrap());
        }
        replies
    }

    /// Writes samples to these nodes, with definitions if a node requests them. Returns whether all nodes accepted
    /// them.
    pub(super) async fn write(&mut self, to: &[usize], samples: &[(u32, i64, f64)]) -> bool {
        let batch = self.batch(false, samples);
        let definitions = self.batch(true, samples);
        let mut all = true;
        for n in to {
            let mut reply = self.push(&[*n], &batch).await.remove(0);
            if matches!(reply, PushReply::Need(_)) {
                reply = self.push(&[*n], &definitions).await.remove(0);
            }
            all &= matches!(reply, PushReply::Ok(_));
        }
        all
    }

    pub(super) async fn read(&self, n: usize) -> BTreeMap<(String, i64), u64> {
        let node = self.node(n);
        let selected = node.select(self.entry.clone(), everything()).await.unwrap();
        assert!(matches!(selected.reply, ReadReply::Held { .. }));
        samples(selected).await
    }

    /// Waits until each node has covered the WALs of all others, so that all have the same samples.
    pub(super) async fn settled(&self) {
        let settled = async {
            loop {
                let mut behind = Vec::new();
                for n in 0..3 {
                    let node = self.node(n);
                    let covers = node.state().covers;
                    for peer in (0..3).filter(|peer| *peer != n) {
                        let last = self.node(peer).state().data_position;
                        if covers.get(&id(peer)).copied().unwrap_or(0) < last {
                            behind.push((n, peer));
                        }
                    }
                }
                if behind.is_empty() {
                    return;
                }
                tokio::task::yield_now().await;
                tokio::time::sleep(Duration::from_millis(2)).await;
            }
        };
        if tokio::time::timeout(Duration::from_secs(60), settled).await.is_err() {
            let peers: Vec<_> = (0..3).map(|n| self.node(n).peers()).collect();
            panic!("the group does not settle: {peers:#?}");
        }
    }
}

pub(super) fn labels(n: u32) -> Labels {
    labels_of("m", n)
}

fn labels_of(metric: &str, n: u32) -> Labels {
    Labels::from_pairs([("__name__", metric), ("n", &n.to_string())]).unwrap()
}

pub(super) fn series(n: u32) -> SeriesId {
    series_of("m", n)
}

pub(super) fn series_of(metric: &str, n: u32) -> SeriesId {
    SeriesId::compute(&TenantId::anonymous(), &labels_of(metric, n), &mut Vec::new())
}

pub(super) fn everything() -> SelectRequest {
    SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs::MIN, TimestampMs::MAX),
        matchers: vec![Matcher::equal("__name__", "m")],
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1_000_000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

/// Returns samples by series and time. If chunks have different values for a time, the greater one counts.
pub(super) async fn samples(mut selected: SelectReply) -> BTreeMap<(String, i64), u64> {
    let mut out = BTreeMap::new();
    while let Some(batch) = selected.series.next().await {
        for s in batch.unwrap() {
            for c in s.chunks {
                let mut d = XorDecoder::new(&c.data).unwrap();
                while let Some((t, v)) = d.next().unwrap() {
                    let held = out.entry((s.labels.get("n").unwrap().to_owned(), t)).or_insert(v.to_bits());
                    *held = v.to_bits().max(*held);
                }
            }
        }
    }
    out
}

/// The members of the group, as seen from one node.
pub(super) struct MembersFrom {
    pub(super) network: Arc<Network>,
    pub(super) from: usize,
}

impl Members for MembersFrom {
    fn member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        let to = (0..4).find(|n| id(*n) == *replica)?;
        Some(Arc::new(Link { network: self.network.clone(), from: self.from, to }))
    }
}

/// Calls one node from another, with the faults between them.
struct Link {
    network: Arc<Network>,
    from: usize,
    to: usize,
}

impl Link {
    fn call<T: Send + 'static>(
        &self,
        call: impl FnOnce(&Ingester) -> RpcFuture<T> + Send + 'static,
    ) -> BoxFuture<'static, Result<T, RpcError>> {
        let fault = self.network.faults.lock().get(&(self.from, self.to)).copied().unwrap_or_default();
        let node = self.network.nodes.lock().get(&self.to).cloned();
        let lost = || Err(RpcError("the network is cut".to_owned()));
        async move {
            let Some(node) = node.filter(|_| fault != Fault::Cut) else { return lost() };
            if let Fault::Delayed(delay) = fault {
                tokio::time::sleep(delay).await;
            }
            let response = call(&node).await;
            if fault == Fault::ResponseLost { lost() } else { response }
        }
        .boxed()
    }
}

impl Member for Link {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        self.call(move |node| node.push(entry, batch))
    }
    fn list(&self, puller: ReplicaId, entry: GroupEntry, after: Position) -> RpcFuture<ListReply> {
        self.network.lists.fetch_add(1, Ordering::SeqCst);
        self.call(move |node| node.list(puller, entry, after))
    }
    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        let duration = *self.network.fetch_duration.lock();
        let fetched = self.call(move |node| node.fetch(fetch));
        if duration.is_zero() { fetched } else { tokio::time::sleep(duration).then(|()| fetched).boxed() }
    }
    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        self.call(move |node| node.snapshot(entry))
    }
    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply> {
        self.call(move |node| node.seal(entry, start))
    }
    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        self.network.selects.fetch_add(1, Ordering::SeqCst);
        self.call(move |node| node.select(entry, request))
    }
    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        self.call(move |node| node.select_alone(entry, request))
    }
    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher> {
        self.call(move |node| node.vouch(entry, range, after))
    }
    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply> {
        self.call(move |node| node.labels(entry, request))
    }
    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        self.call(move |node| node.exemplars(tenant, range, sets))
    }
    fn outage(&self) -> RpcFuture<Option<TimestampMs>> {
        self.call(|node| node.outage())
    }
    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        self.call(move |node| node.metadata(tenant))
    }
    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality> {
        self.call(move |node| node.cardinality(tenant))
    }
}

/// The ids whose definitions a reply requests.
pub(super) fn needed(reply: &PushReply) -> BTreeSet<SeriesId> {
    match reply {
        PushReply::Need(ids) => ids.iter().copied().collect(),
        other => panic!("{other:?}"),
    }
}

pub(super) fn with_part(purpose: limits::MemoryPurpose, bytes_max: usize, config: Config) -> Config {
    Config { memory: limits::Memory::new(limits::MemoryPlan::default().with_part(purpose, bytes_max)), ..config }
}
