//! A cluster that grows by a group, and whose first group is then drained: real ingesters, closers and writers, and the
//! planner of the control plane, over hours of simulated time. Writers and ingesters have old cluster maps, calls fail,
//! and clocks differ. Every acknowledged sample must be where a reader looks for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use bucket::{Blocks, Bucket};
use cluster::{
    Address, ClosedRanges, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Feature, Group, GroupDrain,
    GroupId, Replica as ReplicaId, ReplicatedState, Role, Roles, Zone, next_forgotten, next_growth, next_move,
};
use disk::SimDisk;
use futures::{Stream, StreamExt};
use harness::Random;
use model::{DurationMs, TenantId, TimestampMs};
use object_store::memory::InMemory;
use parking_lot::Mutex;
use role_api::{Member, Members};
use storage::{Queryable as _, SelectError, SeriesBatch};
use tokio::sync::watch;
use writer::{Limits, Writer};

use super::Samples;
use super::closing::FaultyStore;
use super::test_group::{NOW, everything, id};
use crate::pull::PullLimits;
use crate::{Config, Ingester, RangeCloser};

const WINDOW: DurationMs = DurationMs::hours(1);
/// Between two rounds of the test.
const ROUND: DurationMs = DurationMs::mins(10);
/// Readers have a map that is at most this old.
const LEAD: DurationMs = DurationMs::mins(20);
const SERIES: u32 = 48;
/// The first group is drained in this round.
const DRAINED_FROM: i32 = 16;

#[derive(Default)]
struct Network {
    nodes: Mutex<BTreeMap<ReplicaId, Arc<Ingester>>>,
    random: Mutex<Option<Random>>,
}

impl Members for Network {
    fn member(&self, replica: &ReplicaId) -> Option<Arc<dyn Member>> {
        let fails = self.random.lock().as_mut().is_some_and(|random| random.one_in(12));
        self.nodes.lock().get(replica).filter(|_| !fails).map(|node| node.clone() as Arc<dyn Member>)
    }
}

struct Node {
    ingester: Arc<Ingester>,
    closer: RangeCloser,
    disk: SimDisk,
    _stop: watch::Sender<bool>,
}

struct Growing {
    random: Random,
    control: ReplicatedState,
    now: Arc<AtomicI64>,
    network: Arc<Network>,
    nodes: BTreeMap<ReplicaId, Node>,
    objects: Arc<InMemory>,
    /// The same, as closers see it.
    bucket: Arc<FaultyStore>,
    scratch: tempfile::TempDir,
    writers: Vec<(watch::Sender<Arc<ClusterMap>>, Writer)>,
    /// The maps of the last rounds, newest first.
    maps: Vec<Arc<ClusterMap>>,
    acked: BTreeSet<(String, i64)>,
}

impl Growing {
    fn new(seed: u64) -> Growing {
        let network = Arc::new(Network::default());
        let objects = Arc::<InMemory>::default();
        *network.random.lock() = Some(Random::new(seed + 1000));
        let mut growing = Growing {
            random: Random::new(seed),
            control: ReplicatedState::default(),
            now: Arc::new(AtomicI64::new(NOW)),
            network,
            nodes: BTreeMap::new(),
            bucket: FaultyStore::new(objects.clone()),
            objects,
            scratch: tempfile::tempdir().unwrap(),
            writers: Vec::new(),
            maps: Vec::new(),
            acked: BTreeSet::new(),
        };
        let cluster = ClusterId(7);
        let partition_count = 16;
        let replication_factor = 3;
        let bootstrap_ingesters = 3;
        growing.decide(&ClusterCommand::CreateCluster {
            cluster,
            partition_count,
            replication_factor,
            bootstrap_ingesters,
        });
        growing
            .decide(&ClusterCommand::EnableFeature { feature: Feature::PartitionMoves, seen: growing.map().version() });
        growing.add_ingesters(0);
        for number in 0..3 {
            let (sender, map) = watch::channel(growing.map());
            growing.writers.push((sender, Writer::new(number, map, growing.network.clone(), Limits::default())));
        }
        growing
    }

    fn map(&self) -> Arc<ClusterMap> {
        Arc::new(self.control.map().clone())
    }

    fn now(&self) -> TimestampMs {
        TimestampMs(self.now.load(Ordering::SeqCst))
    }

    fn decide(&mut self, command: &ClusterCommand) {
        let outcome = self.control.apply(self.control.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    /// Three ingesters join, form a group, and start.
    fn add_ingesters(&mut self, first: usize) {
        for n in first..first + 3 {
            let ReplicaId { node, incarnation } = id(n);
            let roles = Roles::one(Role::Ingester);
            let zone = Zone::new(&format!("z{}", n % 3)).unwrap();
            self.decide(&ClusterCommand::Join {
                node,
                roles,
                zone,
                address: Address::new("host:1").unwrap(),
                incarnation,
            });
        }
        while let Some(command) = next_growth(&self.map()) {
            self.decide(&command);
        }
        for n in first..first + 3 {
            self.start(id(n), SimDisk::new(), &self.map());
        }
    }

    fn start(&mut self, replica: ReplicaId, disk: SimDisk, map: &Arc<ClusterMap>) {
        let entry = Arc::new(map.groups().iter().find(|group| group.involves(&replica.node)).unwrap().clone());
        let clock = self.now.clone();
        let skew = self.random.between(-25_000, 25_001);
        let config = Config {
            disk: Arc::new(disk.clone()),
            replica: replica.clone(),
            entry,
            clock: Arc::new(move || TimestampMs(clock.load(Ordering::SeqCst) + skew)),
            window: Arc::new(|| WINDOW),
            ..Config::new("/data".into())
        };
        let ingester = Ingester::open(config).unwrap();
        ingester.follow_owners(map.clone());
        let (stop, stopped) = watch::channel(false);
        let limits =
            PullLimits { interval: Duration::from_millis(5), delay: Duration::from_millis(1), ..PullLimits::default() };
        drop(tokio::spawn(ingester.clone().pull_loop(self.network.clone(), limits, stopped)));
        let blocks = Arc::new(Blocks::new(Bucket::from_store(self.bucket.clone())));
        let scratch = self.scratch.path().join(replica.node.as_str());
        let record = Arc::new(|range| panic!("samples {range} are lost"));
        let closer = RangeCloser::new(ingester.clone(), self.network.clone(), blocks, scratch, ClusterId(7), record);
        self.network.nodes.lock().insert(replica.clone(), ingester.clone());
        self.nodes.insert(replica, Node { ingester, closer, disk, _stop: stop });
    }

    /// Writes a sample, mostly a recent one, through any writer. If replicas reject its map as old, the writer may get
    /// a new one meanwhile.
    async fn write(&mut self) {
        let writer = self.random.index(self.writers.len());
        let back = match self.random.below(6) {
            0 => self.random.between(0, WINDOW.0 - 60_000),
            // Ahead of time.
            1 => -self.random.between(0, 300_000),
            _ => self.random.between(0, 60_000),
        };
        let series = self.random.below(u64::from(SERIES)) as u32;
        let at = self.now().0 - back;
        let gets_map = self.random.one_in(2);
        let map = self.map();
        let now = self.now() + DurationMs(self.random.between(-30_000, 30_001));
        let (maps, writer) = &self.writers[writer];
        let tenant = TenantId::anonymous();
        let samples = Samples(vec![(series, at, at as f64)]);
        let written = tokio::select! {
            written = writer.write(&tenant, &samples, now) => written.ok(),
            () = async {
                tokio::time::sleep(Duration::from_millis(100)).await;
                if gets_map {
                    maps.send_replace(map);
                    tokio::time::sleep(Duration::from_millis(200)).await;
                }
            } => None,
        };
        if written.is_some_and(|outcome| outcome.stored_samples == 1) {
            self.acked.insert((series.to_string(), at));
        }
    }

    /// The leader's work.
    fn lead(&mut self) {
        while let Ok(Some(command)) = next_move(&self.map(), self.now(), LEAD, &|_| true) {
            self.decide(&command);
        }
        let closed = |group: &Group| {
            let members = group.newest().members.iter().map(|member| &member.replica);
            let mut reports = members.map(|replica| self.nodes.get(replica)?.ingester.closed_ranges());
            let least = |a: ClosedRanges, b: ClosedRanges| ClosedRanges {
                before: a.before.min(b.before),
                is_empty: a.is_empty && b.is_empty,
            };
            reports
                .try_fold(ClosedRanges { before: TimestampMs::MAX, is_empty: true }, |all, one| Some(least(all, one?)))
        };
        if let Some(command) = next_forgotten(&self.map(), self.now(), &closed) {
            self.decide(&command);
        }
    }

    async fn round(&mut self) {
        self.now.fetch_add(ROUND.0, Ordering::SeqCst);
        self.lead();
        self.maps.insert(0, self.map());
        self.maps.truncate(usize::try_from(LEAD.0 / ROUND.0).unwrap());
        for n in 0..self.writers.len() {
            // The last writer gets a map only if a replica says that its own is old.
            if n + 1 < self.writers.len() && self.random.one_in(3) {
                self.writers[n].0.send_replace(self.map());
            }
        }
        let replicas: Vec<ReplicaId> = self.nodes.keys().cloned().collect();
        for replica in &replicas {
            if self.random.one_in(3) {
                self.nodes[replica].ingester.follow_owners(self.map());
            }
        }
        if self.random.one_in(8) {
            let replica = &replicas[self.random.index(replicas.len())];
            let node = self.nodes.remove(replica).unwrap();
            self.network.nodes.lock().remove(replica);
            // A node writes each map to its disk. Here it may have an older one.
            let map = self.maps[self.random.index(self.maps.len())].clone();
            self.start(replica.clone(), node.disk.after_power_loss(), &map);
        }
        for _ in 0..6 {
            self.write().await;
        }
        for node in self.nodes.values() {
            // The run fails while members do not respond.
            drop(node.closer.run().await);
        }
    }

    /// Checks that a reader with a map of the last rounds finds every acknowledged sample.
    async fn check(&mut self) {
        let map = self.maps[self.random.index(self.maps.len())].clone();
        let blocks = Blocks::new(Bucket::from_store(self.objects.clone()));
        blocks.refresh().await.unwrap();
        let mut found = times(blocks.select(everything())).await;
        for group in map.groups_with_samples() {
            let mut members: Vec<_> = group.newest().members.iter().map(|member| &member.replica).collect();
            members.remove(self.random.index(3));
            for replica in members {
                let selected =
                    Member::select(&*self.nodes[replica].ingester, Arc::new(group.clone()), everything()).await;
                found.extend(times(selected.unwrap().series).await);
            }
        }
        let now = self.now().0;
        let missing: Vec<_> =
            self.acked.iter().filter(|(n, at)| *at <= now && !found.contains(&(n.clone(), *at))).collect();
        assert!(missing.is_empty(), "{missing:?} at {now}, by map {}", map.version());
    }
}

async fn times(mut batches: impl Stream<Item = Result<SeriesBatch, SelectError>> + Unpin) -> BTreeSet<(String, i64)> {
    let mut found = BTreeSet::new();
    while let Some(batch) = batches.next().await {
        for series in batch.unwrap() {
            let n = series.labels.get("n").unwrap().to_owned();
            for chunk in series.chunks {
                let mut samples = chunkenc::XorDecoder::new(&chunk.data).unwrap();
                while let Some((at, _)) = samples.next().unwrap() {
                    found.insert((n.clone(), at));
                }
            }
        }
    }
    found
}

async fn grow_and_drain(seed: u64) {
    let mut growing = Growing::new(seed);
    for round in 0.. {
        match round {
            3 => growing.add_ingesters(3),
            DRAINED_FROM => growing.decide(&ClusterCommand::DrainGroup { group: GroupId(0), drains: true }),
            // The last ranges of the group are due meanwhile, and cannot be closed.
            _ => growing.bucket.down.store((28..50).contains(&round), Ordering::SeqCst),
        }
        growing.round().await;
        growing.check().await;
        let map = growing.map();
        let shares: Vec<usize> = [0, 1].map(|g| map.owners().filter(|owner| *owner == GroupId(g)).count()).to_vec();
        match round {
            2 => assert_eq!(shares, [16, 0]),
            DRAINED_FROM => assert_eq!(shares, [7, 9]),
            _ => {}
        }
        if map.drains().any(|(_, drain)| matches!(drain, GroupDrain::Drained { .. })) {
            break;
        }
        assert!(round < 80, "seed {seed}: the group is not empty after eleven hours");
    }
    // Writers with old maps still reach the machines, until these are switched off.
    growing.maps.clear();
    for _ in 0..5 {
        growing.round().await;
        growing.check().await;
    }
    for n in 0..3 {
        growing.nodes.remove(&id(n));
        growing.network.nodes.lock().remove(&id(n));
    }
    for _ in 0..2 {
        growing.round().await;
        growing.check().await;
    }
    assert!(growing.acked.len() > 200, "seed {seed}: {} samples", growing.acked.len());
    assert!((0..16).all(|p| growing.map().ownership(model::PartitionId(p)).len() == 1), "past owners are forgotten");
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_are_found_while_a_cluster_grows_and_its_first_group_is_drained() {
    for seed in harness::seeds(2) {
        grow_and_drain(seed).await;
    }
}
