//! Fake implementations of the traits, and servers for them.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::{Batch, BatchBuilder, BatchHeader, SeriesIndex};
use bytes::Bytes;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, GenerationNumber, Incarnation, NodeId,
    NodeState, Replica, ReplicatedState, Role, Roles, Zone, next_growth,
};
use futures::StreamExt;
use futures::stream::BoxStream;
use model::{
    Exemplar, ExemplarSeries, Labels, Matcher, Metadata, MetricType, PartitionId, SeriesId, TenantId, TimeRange,
    TimestampMs,
};
use parking_lot::Mutex;
use proto::Dialer;
use relabel::Rule;
use replication::alone::{Voucher, VoucherExtent};
use replication::manifest::BlockName;
use replication::quorum::ReplicaFlags;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply, SnapshotHead};
use replication::{BatchKey, GroupEntry, Position, PositionContent};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, IndexEntry, LabelReply, LabelRequest, ManifestReply, Member, Members,
    RpcError, RpcFuture, ScrapingNode, SelectReply, SnapshotReply, Store, StoreLabels, StoreSeries, TenantBlockIndex,
};
use server::{Limits as ServerLimits, Server};
use storage::{
    Chunk, ChunkEncoding, SelectError, SelectRequest, Series, SeriesBatch, Shard, WantedLabels, WantedSamples,
};
use target_status::{NextScrape, NextScrapeRequest, TargetFilter, TargetMetadata, TargetsSnapshot};
use tokio::runtime::Runtime;
use tokio::sync::watch;
use tonic::service::Routes;

use crate::{Connections, IngesterService, Limits, RejectedBatches, ScraperService, ServingNode, StoreService};

pub(super) const TIMEOUT: Duration = Duration::from_secs(60);

pub(super) fn replica(name: &str, incarnation: u64) -> Replica {
    Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(incarnation) }
}

/// A cluster with these nodes, given as `name role address`. Ingesters form groups of three.
#[derive(Default)]
pub(super) struct TestCluster(ReplicatedState);

impl TestCluster {
    pub(super) fn new() -> TestCluster {
        let mut cluster = TestCluster::default();
        let birth = ClusterCommand::CreateCluster {
            cluster: ClusterId(1),
            partition_count: 4,
            replication_factor: 3,
            bootstrap_ingesters: 3,
        };
        cluster.apply(&birth);
        cluster
    }

    pub(super) fn apply(&mut self, command: &ClusterCommand) {
        let outcome = self.0.apply(self.0.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
    }

    pub(super) fn join(&mut self, name: &str, role: Role, address: &str) {
        self.apply(&ClusterCommand::Join {
            node: NodeId::new(name).unwrap(),
            roles: Roles::one(role),
            zone: Zone::new(name).unwrap(),
            address: Address::new(address).unwrap(),
            incarnation: Incarnation(1),
        });
        while let Some(command) = next_growth(self.0.map()) {
            self.apply(&command);
        }
    }

    pub(super) fn set(&mut self, name: &str, state: NodeState) {
        self.apply(&ClusterCommand::SetNodeState {
            node: NodeId::new(name).unwrap(),
            incarnation: Incarnation(1),
            state,
        });
    }

    pub(super) fn map(&self) -> Arc<ClusterMap> {
        Arc::new(self.0.map().clone())
    }
}

/// A map in which ingester `a` has this address, and the entry of its group.
pub(super) fn group_of_a(address: &str) -> (Arc<ClusterMap>, GroupEntry) {
    let mut cluster = TestCluster::new();
    for (name, address) in [("a", address), ("b", "127.0.0.1:1"), ("c", "127.0.0.1:1")] {
        cluster.join(name, Role::Ingester, address);
    }
    let entry = Arc::new(cluster.map().groups()[0].clone());
    (cluster.map(), entry)
}

pub(super) fn labels(name: &str) -> Labels {
    Labels::from_pairs([("__name__", name), ("job", "some job")]).unwrap()
}

/// A batch of group 0 with the definition of one series and `samples` samples.
pub(super) fn batch(seq: u64, samples: i64) -> Batch {
    let tenant = TenantId::anonymous();
    let labels = labels("m");
    let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
    let mut builder = BatchBuilder::new();
    builder.define(PartitionId(0), id, labels.as_packed());
    (0..samples).for_each(|t| builder.push(PartitionId(0), id, t * 1000, 0.5));
    let mut bytes = Vec::new();
    builder.finish(BatchHeader { group: 0, generation: 1, writer: 7, seq }, &tenant, &mut bytes);
    Batch::parse(Bytes::from(bytes)).unwrap()
}

/// Series with consecutive ids and chunks of these sizes.
pub(super) fn series(first: u128, chunk_bytes: &[&[usize]]) -> SeriesBatch {
    let one = |(i, sizes): (usize, &&[usize])| Series {
        id: SeriesId(first + i as u128),
        labels: labels(&format!("m{i}")),
        chunks: (0..)
            .zip(*sizes)
            .map(|(n, size)| Chunk {
                encoding: [ChunkEncoding::Xor, ChunkEncoding::Histogram, ChunkEncoding::Packed][n as usize % 3],
                mint: TimestampMs(n * 100),
                maxt: TimestampMs(n * 100 + 99),
                data: (0..*size).map(|b| b as u8 ^ n as u8).collect(),
            })
            .collect(),
    };
    chunk_bytes.iter().enumerate().map(one).collect()
}

/// Series in a form that can be compared.
pub(super) fn comparable(series: &[Series]) -> Vec<(SeriesId, Labels, Vec<Chunk>)> {
    series.iter().map(|s| (s.id, s.labels.clone(), s.chunks.clone())).collect()
}

pub(super) fn select_request() -> SelectRequest {
    let matchers = [("=", "a"), ("!=", "b"), ("=~", "c.*|d"), ("!~", "e+")];
    let op = |text| match text {
        "=" => model::MatchOp::Equal,
        "!=" => model::MatchOp::NotEqual,
        "=~" => model::MatchOp::Regex,
        _ => model::MatchOp::NotRegex,
    };
    SelectRequest {
        tenant: TenantId::new("some-tenant").unwrap(),
        range: TimeRange::new(TimestampMs(-5), TimestampMs(1 << 40)),
        matchers: matchers.iter().map(|(o, value)| Matcher::new("job", op(o), value).unwrap()).collect(),
        shard: Shard { index: 3, count: 8 },
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: 1_000_000,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    }
}

pub(super) fn label_request() -> LabelRequest {
    let SelectRequest { tenant, range, matchers, .. } = select_request();
    let query = storage::LabelQuery { tenant, range, matcher_sets: vec![matchers, Vec::new()], limit: None };
    LabelRequest { name: Some("job".into()), query }
}

pub(super) fn held() -> ReadReply {
    ReadReply::Held {
        flags: ReplicaFlags { generation: GenerationNumber(4), filled: true },
        dropped: vec![(TimestampMs(7_200_000), "closed/c/0/7200000.json".into())],
        watermark: TimestampMs(3_600_000),
    }
}

type Batches = Vec<Result<SeriesBatch, SelectError>>;

/// A fake member, store, scraper and ruler. It records requests and returns the configured responses.
#[derive(Default)]
pub(super) struct Fake {
    /// The recorded requests.
    pub(super) requests: Mutex<Vec<String>>,
    pub(super) pushed: Mutex<Vec<(GroupEntry, Bytes)>>,
    /// Responses to pushes. Without one, it returns `Ok` at the generation of the entry.
    pub(super) push_replies: Mutex<VecDeque<PushReply>>,
    pub(super) series: Mutex<Batches>,
    pub(super) index: Option<Arc<dyn SeriesIndex>>,
    /// The only batch of a fetch.
    pub(super) logged: Option<Batch>,
    /// If not 0, responses are endless streams of batches of this length, and `sent_batches` counts them.
    pub(super) endless: usize,
    pub(super) sent_batches: Arc<AtomicUsize>,
    /// Whether it never responds.
    pub(super) hangs: bool,
    /// Number of responses in progress.
    pub(super) active: Arc<AtomicUsize>,
    pub(super) values: Vec<String>,
    pub(super) exemplars: Vec<ExemplarSeries>,
    pub(super) targets: TargetsSnapshot,
    pub(super) rules: role_api::RulerStatus,
    /// For replies about targets and rules.
    pub(super) budget: limits::Budget,
}

/// Counts a response in progress until it is dropped.
struct Active(Arc<AtomicUsize>);

impl Active {
    fn begin(count: &Arc<AtomicUsize>) -> Active {
        count.fetch_add(1, Ordering::SeqCst);
        Active(count.clone())
    }
}

impl Drop for Active {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Fake {
    fn respond<T: Send + 'static>(&self, request: String, value: T) -> RpcFuture<T> {
        self.requests.lock().push(request);
        let work = Active::begin(&self.active);
        let hangs = self.hangs;
        Box::pin(async move {
            let _work = work;
            if hangs {
                std::future::pending::<()>().await;
            }
            Ok(value)
        })
    }

    fn stream(&self) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        let work = Active::begin(&self.active);
        let sent = self.sent_batches.clone();
        let bytes = self.endless;
        if bytes == 0 {
            return futures::stream::iter(self.series.lock().clone()).boxed();
        }
        let endless = (0u128..).map(move |n| {
            let _work = &work;
            sent.fetch_add(1, Ordering::SeqCst);
            Ok(series(n, &[&[bytes]]))
        });
        futures::stream::iter(endless).boxed()
    }
}

impl Member for Fake {
    fn push(&self, entry: GroupEntry, batch: Batch) -> RpcFuture<PushReply> {
        let ok = PushReply::Ok(entry.newest().number);
        self.pushed.lock().push((entry, batch.bytes().clone()));
        let reply = self.push_replies.lock().pop_front().unwrap_or(ok);
        if reply == (PushReply::Full { limit_bytes: 0 }) {
            return Box::pin(async { Err(RpcError("the log is closed".into())) });
        }
        self.respond("push".into(), reply)
    }

    fn push_many(&self, _: GroupEntry, batches: Vec<Batch>) -> RpcFuture<Vec<Option<PushReply>>> {
        let replies = batches.iter().map(|batch| Some(PushReply::Ok(GenerationNumber(batch.header().seq))));
        self.respond("push many".into(), replies.collect())
    }

    fn changes(&self, _: GroupEntry, request: role_api::ChangesRequest) -> RpcFuture<Option<role_api::ChangesReply>> {
        let reply = |mark: &storage::WalMark| {
            let head = storage::HeadChanges { mark: *mark, held_from: TimestampMs(0), appended_from: None };
            role_api::ChangesReply { reply: held(), vouched: Vec::new(), head }
        };
        self.respond("changes".into(), request.since.first().map(reply))
    }

    fn series_index(&self) -> Option<Arc<dyn SeriesIndex>> {
        self.index.clone()
    }

    fn sending(&self, status: role_api::SendingStatus) -> RpcFuture<role_api::SendingStatus> {
        self.respond("sending".into(), status)
    }

    fn list(&self, puller: Replica, entry: GroupEntry, after: Position) -> RpcFuture<ListReply> {
        let batch = PositionContent::Batch {
            key: BatchKey { writer: 7, seq: 9 },
            bounds: Some((TimestampMs(1), TimestampMs(2))),
        };
        let merged = PositionContent::Merged { of: puller.clone(), position: 11 };
        let unbounded = PositionContent::Batch { key: BatchKey { writer: 7, seq: 10 }, bounds: None };
        let reply = match after {
            0 => ListReply::Truncated,
            _ => ListReply::Listed { to: after + 3, items: vec![(1, batch), (2, merged), (3, unbounded)] },
        };
        self.respond(format!("list {puller} {entry:?} {after}"), reply)
    }

    fn fetch(&self, fetch: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        let there = fetch.positions.first().is_some_and(|first| *first > 0);
        let fetched = there.then(|| FetchReply {
            batches: match &self.logged {
                Some(logged) => vec![logged.clone()],
                None => (0..9).map(|seq| batch(seq, 5_000)).collect(),
            },
            definitions: vec![batch(100, 0)],
        });
        self.respond(format!("fetch {fetch:?}"), fetched)
    }

    fn snapshot(&self, entry: GroupEntry) -> RpcFuture<SnapshotReply> {
        let head = SnapshotHead {
            of: replica("a", 1),
            flags: ReplicaFlags { generation: entry.newest().number, filled: true },
            position: 77,
            covers: [(replica("b", 1), 5), (replica("c", 1), 6)].into(),
            sealed_before: TimestampMs(7_200_000),
            dropped: [(TimestampMs(0), "closed/c/0/0.json".into())].into(),
            watermark: TimestampMs::MIN,
        };
        let tenants = vec![TenantId::anonymous(), TenantId::new("some-tenant").unwrap()];
        self.respond(format!("snapshot {entry:?}"), SnapshotReply { reply: Ok(head), tenants })
    }

    fn seal(&self, entry: GroupEntry, start: TimestampMs) -> RpcFuture<SealReply> {
        let reply = match start.0 {
            0 => SealReply::Early,
            1 => SealReply::Stale(entry.clone()),
            _ => SealReply::Sealed {
                flags: ReplicaFlags { generation: entry.newest().number, filled: false },
                position: 77,
            },
        };
        self.respond(format!("seal {entry:?} {start}"), reply)
    }

    fn select(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let selected = SelectReply { reply: held(), vouched: Vec::new(), series: self.stream() };
        self.respond(format!("select {entry:?} {request:?}"), selected)
    }

    fn select_alone(&self, entry: GroupEntry, request: SelectRequest) -> RpcFuture<SelectReply> {
        let selected = SelectReply { reply: held(), vouched: vouched(&entry), series: self.stream() };
        self.respond(format!("select alone {entry:?} {request:?}"), selected)
    }

    fn vouch(&self, entry: GroupEntry, range: TimeRange, after: Position) -> RpcFuture<Voucher> {
        let listed = PositionContent::Batch { key: BatchKey { writer: 7, seq: after }, bounds: None };
        let voucher = Voucher {
            reply: held(),
            holds: (after > 0).then(|| vec![listed]),
            page: Some(VoucherExtent { to: after + 1, end: 9 }),
        };
        self.respond(format!("vouch {entry:?} {range:?} {after}"), voucher)
    }

    fn labels(&self, entry: GroupEntry, request: LabelRequest) -> RpcFuture<LabelReply> {
        let reply = ReadReply::Stale(entry.clone());
        self.respond(format!("labels {entry:?} {request:?}"), LabelReply { reply, values: self.values.clone() })
    }

    fn exemplars(&self, tenant: TenantId, range: TimeRange, sets: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        self.respond(format!("exemplars {tenant} {range:?} {sets:?}"), self.exemplars.clone())
    }

    fn metadata(&self, tenant: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        self.respond(format!("metadata {tenant}"), metadata())
    }

    fn cardinality(&self, tenant: TenantId) -> RpcFuture<HeadCardinality> {
        let mut whole = cardinality();
        let others = whole.labels.drain(1..3).flat_map(|(_, values)| values).collect::<Vec<_>>();
        whole.labels[0].1.extend(others);
        self.respond(format!("cardinality {tenant}"), whole)
    }
}

/// The replies of the replicas on whose behalf the member responds.
pub(super) fn vouched(entry: &GroupEntry) -> Vec<(Replica, ReadReply)> {
    let other = entry.newest().members[0].replica.clone();
    vec![(other.clone(), held()), (other, ReadReply::Stale(entry.clone()))]
}

pub(super) fn metadata() -> BTreeMap<String, Metadata> {
    let of = |metric_type, help: &str| Metadata { metric_type, help: help.into(), unit: "seconds".into() };
    BTreeMap::from([
        ("a".into(), of(MetricType::StateSet, "")),
        ("b".into(), of(MetricType::Unknown, "unknown")),
        ("c".into(), of(MetricType::GaugeHistogram, "ü")),
    ])
}

/// A label with three hundred values, which takes several items, and one with a single value.
pub(super) fn cardinality() -> HeadCardinality {
    let piece = |from: u64| ("a".into(), (from..from + 100).map(|n| (format!("v{n}"), n + 1)).collect());
    let labels = vec![piece(0), piece(100), piece(200), ("b".into(), vec![("ü".into(), 9)])];
    HeadCardinality { series_count: 7, chunk_count: 8, bounds: Some((TimestampMs(-1), TimestampMs(2))), labels }
}

pub(super) fn exemplars(count: i64) -> ExemplarSeries {
    let one = |n: i64| Exemplar {
        labels: labels("trace"),
        value: n as f64,
        timestamp: (n % 2 == 0).then_some(TimestampMs(n)),
    };
    ExemplarSeries { labels: labels("m"), exemplars: (0..count).map(one).collect() }
}

impl Store for Fake {
    fn select(&self, blocks: Vec<BlockName>, request: SelectRequest) -> RpcFuture<StoreSeries> {
        let selected = StoreSeries { served: blocks.clone(), series: self.stream() };
        self.respond(format!("select {blocks:?} {request:?}"), selected)
    }

    fn labels(&self, blocks: Vec<BlockName>, request: LabelRequest) -> RpcFuture<StoreLabels> {
        let labels = StoreLabels { served: blocks.clone(), values: self.values.clone() };
        self.respond(format!("labels {blocks:?} {request:?}"), labels)
    }

    fn manifest(&self, tenant: TenantId, name: String) -> RpcFuture<ManifestReply> {
        let response = ManifestReply { start: TimestampMs(7), blocks: vec![u128::MAX, 3], hole: true };
        if name == "none" {
            return Box::pin(async { Err(RpcError("there is no such manifest".into())) });
        }
        self.respond(format!("manifest {tenant} {name}"), response)
    }

    fn index(&self, tenant: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let ours =
            IndexEntry { block: 5, origin: Some((cluster::GroupId(2), TimestampMs(9))), range, unreadable: None };
        let foreign = IndexEntry { block: 6, origin: None, range, unreadable: Some("no index".into()) };
        let imported = vec![storage::ImportedBlock { block: 7, imported: TimestampMs(8), spared_by: vec![9] }];
        let cause = storage::ForeignCause::Folder;
        let entries = vec![ours, foreign];
        let age = Duration::from_millis(1234);
        let foreign = vec![storage::ForeignBlocks { cause, range, block: 3, path: "a/b".into() }];
        let index = TenantBlockIndex { entries, age, imported, foreign };
        self.respond(format!("index {tenant} {range:?}"), index)
    }
}

impl ScrapingNode for Fake {
    fn targets(&self, _: &[TenantId], wanted: TargetFilter, _: role_api::ReplyLimits) -> RpcFuture<TargetsSnapshot> {
        self.respond(format!("targets {wanted:?}"), self.targets.clone())
    }

    fn scrape_pools(&self, tenants: &[TenantId]) -> RpcFuture<Vec<String>> {
        self.respond(format!("scrape pools of {}", tenants[0]), self.values.clone())
    }

    fn relabel_rules(&self, _: &[TenantId], scrape_pool: String) -> RpcFuture<Option<Vec<Rule>>> {
        let rules = self.values.contains(&scrape_pool).then(Vec::new);
        self.respond(format!("relabel rules {scrape_pool}"), rules)
    }

    fn metadata(
        &self,
        _: &[TenantId],
        wanted: target_status::MetadataFilter,
        _: role_api::ReplyLimits,
    ) -> RpcFuture<Vec<TargetMetadata>> {
        let all =
            metadata().into_iter().map(|(family, metadata)| TargetMetadata { target: labels("m"), family, metadata });
        self.respond(format!("metadata of targets {wanted:?}"), all.collect())
    }

    fn next_scrape(&self, _: &[TenantId], request: NextScrapeRequest) -> RpcFuture<Option<NextScrape>> {
        self.respond("next scrape".to_owned(), Some(NextScrape { labels: request.labels, ..NextScrape::default() }))
    }
}

impl role_api::EvaluatingNode for Fake {
    fn status(
        &self,
        _: &[TenantId],
        wanted: role_api::RuleFilter,
        limits: role_api::ReplyLimits,
    ) -> RpcFuture<Vec<role_api::RulerStatus>> {
        let is_soon = |deadline| deadline <= tokio::time::Instant::now() + TIMEOUT;
        let request = format!("rules {wanted:?}, soon: {}", limits.deadline().is_some_and(is_soon));
        self.respond(request, vec![self.rules.clone()])
    }

    fn announce(&self, _: String) -> RpcFuture<bool> {
        self.respond("announce".to_owned(), false)
    }

    fn configure(&self, _: &TenantId, _: role_api::RulesApiRequest) -> RpcFuture<Option<role_api::RulesApiResponse>> {
        self.respond("configure".to_owned(), None)
    }
}

/// A node with its own threads, which can be killed.
pub(super) struct TestNode {
    pub(super) address: String,
    pub(super) rejected: RejectedBatches,
    /// The methods that were called.
    pub(super) calls: Arc<Mutex<Vec<String>>>,
    runtime: Option<Runtime>,
    _stop: watch::Sender<bool>,
}

impl TestNode {
    /// Serves a fake in all roles as `replica` of cluster `c`, at the given address or at any.
    pub(super) fn start(
        replica: &Replica,
        fake: &Arc<Fake>,
        address: Option<&str>,
        tls: Option<Arc<rustls::ServerConfig>>,
        map: Option<watch::Receiver<Arc<ClusterMap>>>,
    ) -> TestNode {
        let runtime = tokio::runtime::Builder::new_multi_thread().worker_threads(2).enable_all().build().unwrap();
        let own = ServingNode { cluster: "c".into(), replica: replica.clone() };
        let mut routes = Routes::builder();
        let rejected = RejectedBatches::default();
        routes.add_service(IngesterService::server(own.clone(), fake.clone(), map, rejected.clone()));
        routes.add_service(StoreService::server(own.clone(), fake.clone()));
        routes.add_service(crate::RulesService::server(own.clone(), fake.clone(), fake.budget.clone()));
        routes.add_service(ScraperService::server(own, fake.clone(), fake.budget.clone()));
        let calls = Arc::<Mutex<Vec<String>>>::default();
        let record = {
            let calls = calls.clone();
            move |request: axum::extract::Request| {
                let method = request.uri().path().rsplit('/').next().unwrap().to_owned();
                calls.lock().push(method);
                std::future::ready(request)
            }
        };
        let router = routes.routes().into_axum_router().layer(axum::middleware::map_request(record));
        let (stop, stopped) = watch::channel(false);
        let (sender, receiver) = std::sync::mpsc::channel();
        let address = address.unwrap_or("127.0.0.1:0").to_owned();
        runtime.spawn(async move {
            let server = loop {
                // A killed node may occupy its address for a moment.
                match Server::bind(&address, tls.clone(), ServerLimits::default()).await {
                    Ok(server) => break server.corked(),
                    Err(_) => tokio::time::sleep(Duration::from_millis(10)).await,
                }
            };
            sender.send(server.address().unwrap().to_string()).unwrap();
            server.serve(router, stopped).await;
        });
        let address = receiver.recv_timeout(TIMEOUT).unwrap();
        TestNode { address, rejected, calls, runtime: Some(runtime), _stop: stop }
    }

    pub(super) fn plain(fake: &Arc<Fake>) -> TestNode {
        TestNode::start(&replica("a", 1), fake, None, None, None)
    }

    /// Stops everything at once, including connections.
    pub(super) fn kill(&mut self) {
        if let Some(runtime) = self.runtime.take() {
            runtime.shutdown_background();
        }
    }
}

impl Drop for TestNode {
    fn drop(&mut self) {
        self.kill();
    }
}

/// Connections of another node in cluster `c`.
pub(super) fn connections(map: Arc<ClusterMap>, limits: Limits) -> (Arc<Connections>, watch::Sender<Arc<ClusterMap>>) {
    let (sender, map) = watch::channel(map);
    (Connections::new("c", Dialer::default(), map, limits), sender)
}

/// A client for ingester `a` from another node, and the entry of its group.
pub(super) fn member_at(address: &str, limits: Limits) -> (Arc<dyn Member>, GroupEntry) {
    let (map, entry) = group_of_a(address);
    let (connections, _map) = connections(map, limits);
    (connections.member(&replica("a", 1)).unwrap(), entry)
}

/// Polls until the condition is true.
pub(super) async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while !holds() {
        assert!(std::time::Instant::now() < deadline, "{what}");
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
}

/// Pushes until there is a response, because the first call on an interrupted connection may fail.
pub(super) async fn push_until_response(member: &dyn Member, entry: &GroupEntry) {
    let deadline = std::time::Instant::now() + TIMEOUT;
    while let Err(error) = member.push(entry.clone(), batch(50, 3)).await {
        assert!(std::time::Instant::now() < deadline, "{error}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}
