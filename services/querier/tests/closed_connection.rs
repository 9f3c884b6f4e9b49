//! A client that closes its connection also cancels the query on the ingesters and stores of the cluster.
#![allow(clippy::disallowed_methods, reason = "tests start their own tasks")]
#![expect(clippy::unwrap_used, reason = "a test, though not all of it stands in test functions")]

#[path = "common/sources.rs"]
#[expect(dead_code, reason = "shared with the test of the API")]
mod sources;

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use batch::Batch;
use bytes::Bytes;
use chunkenc::XorEncoder;
use cluster::{
    Address, ClusterCommand, ClusterCommandOutcome, ClusterId, ClusterMap, Incarnation, NodeId, Replica,
    ReplicatedState, Role, Roles, Zone, next_growth,
};
use evaluator::Evaluator;
use fanout::{Cluster, ReadTimeouts};
use futures::stream::{self, BoxStream, StreamExt};
use grpc::{Connections, IngesterService, RejectedBatches, ServingNode, StoreService};
use model::{ExemplarSeries, Labels, Matcher, Metadata, SeriesId, TenantId, TimeRange, TimestampMs};
use process::{ComputePool, Process};
use proto::Dialer;
use querier::{Api, ApiOptions, ApiSources};
use replication::alone::Voucher;
use replication::manifest::BlockName;
use replication::quorum::ReplicaFlags;
use replication::replica::{ListReply, PushReply, ReadReply, SealReply};
use replication::{GroupEntry, Position};
use role_api::{
    FetchReply, FetchRequest, HeadCardinality, IndexEntry, LabelReply, LabelRequest, ManifestReply, Member, RpcError,
    RpcFuture, SelectReply, Store, StoreLabels, StoreSeries, TenantBlockIndex,
};
use server::Server;
use sources::FakeProcess;
use storage::{Chunk, ChunkEncoding, SelectError, SelectRequest, Series, SeriesBatch};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::sync::watch;
use tonic::service::Routes;

/// Forty other tests may run on the machine at the same time.
const TIMEOUT: Duration = Duration::from_secs(60);
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

/// A fake ingester and store whose responses never end.
#[derive(Default)]
struct Endless {
    /// Number of responses in progress.
    open: Arc<AtomicUsize>,
    /// Number of returned series.
    returned: Arc<AtomicUsize>,
}

/// Counts a response until it is dropped.
struct Open(Arc<AtomicUsize>);

impl Drop for Open {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::SeqCst);
    }
}

impl Endless {
    fn series(&self) -> BoxStream<'static, Result<SeriesBatch, SelectError>> {
        self.open.fetch_add(1, Ordering::SeqCst);
        let open = Open(self.open.clone());
        let returned = self.returned.clone();
        let series = stream::unfold((open, 0), move |(open, number)| {
            returned.fetch_add(1, Ordering::SeqCst);
            async move { Some((Ok(vec![one(number)]), (open, number + 1))) }
        });
        series.boxed()
    }

    fn selected(&self, entry: &GroupEntry) -> RpcFuture<SelectReply> {
        let flags = ReplicaFlags { generation: entry.newest().number, filled: true };
        let reply = ReadReply::Held { flags, dropped: Vec::new(), watermark: TimestampMs::MIN };
        let selected = SelectReply { reply, vouched: Vec::new(), series: self.series() };
        Box::pin(async { Ok(selected) })
    }
}

fn one(number: u32) -> Series {
    let labels = Labels::from_pairs([("__name__", "m"), ("n", &*number.to_string())]).unwrap();
    let mut encoder = XorEncoder::new();
    (0..100).for_each(|s| encoder.append(NOW.0 - s * 1000, 1.0));
    let mint = TimestampMs(NOW.0 - 99_000);
    let maxt = NOW;
    let chunk = Chunk { encoding: ChunkEncoding::Xor, mint, maxt, data: Bytes::copy_from_slice(encoder.bytes()) };
    Series { id: SeriesId(u128::from(number)), labels, chunks: vec![chunk] }
}

fn never_responds<T: Send + 'static>() -> RpcFuture<T> {
    Box::pin(async { Err(RpcError("it knows series only".to_owned())) })
}

impl Member for Endless {
    fn select(&self, entry: GroupEntry, _: SelectRequest) -> RpcFuture<SelectReply> {
        self.selected(&entry)
    }

    fn select_alone(&self, entry: GroupEntry, _: SelectRequest) -> RpcFuture<SelectReply> {
        self.selected(&entry)
    }

    fn push(&self, _: GroupEntry, _: Batch) -> RpcFuture<PushReply> {
        never_responds()
    }

    fn list(&self, _: Replica, _: GroupEntry, _: Position) -> RpcFuture<ListReply> {
        never_responds()
    }

    fn fetch(&self, _: FetchRequest) -> RpcFuture<Option<FetchReply>> {
        never_responds()
    }

    fn seal(&self, _: GroupEntry, _: TimestampMs) -> RpcFuture<SealReply> {
        never_responds()
    }

    fn vouch(&self, _: GroupEntry, _: TimeRange, _: Position) -> RpcFuture<Voucher> {
        never_responds()
    }

    fn labels(&self, _: GroupEntry, _: LabelRequest) -> RpcFuture<LabelReply> {
        never_responds()
    }

    fn exemplars(&self, _: TenantId, _: TimeRange, _: Vec<Vec<Matcher>>) -> RpcFuture<Vec<ExemplarSeries>> {
        never_responds()
    }

    fn metadata(&self, _: TenantId) -> RpcFuture<BTreeMap<String, Metadata>> {
        never_responds()
    }

    fn cardinality(&self, _: TenantId) -> RpcFuture<HeadCardinality> {
        never_responds()
    }
}

impl Store for Endless {
    fn select(&self, blocks: Vec<BlockName>, _: SelectRequest) -> RpcFuture<StoreSeries> {
        let selected = StoreSeries { served: blocks, series: self.series() };
        Box::pin(async { Ok(selected) })
    }

    fn labels(&self, _: Vec<BlockName>, _: LabelRequest) -> RpcFuture<StoreLabels> {
        never_responds()
    }

    fn manifest(&self, _: TenantId, _: String) -> RpcFuture<ManifestReply> {
        never_responds()
    }

    /// Lists a block from another system, which every query about its time reads.
    fn index(&self, _: TenantId, range: TimeRange) -> RpcFuture<TenantBlockIndex> {
        let entries = vec![IndexEntry { block: 1, origin: None, range, unreadable: None }];
        Box::pin(async { Ok(TenantBlockIndex { entries, age: Duration::ZERO, ..TenantBlockIndex::default() }) })
    }
}

/// Serves `node` as ingester and store with this name. Returns its address.
async fn serve(name: &str, node: &Arc<Endless>) -> String {
    let replica = Replica { node: NodeId::new(name).unwrap(), incarnation: Incarnation(1) };
    let own = ServingNode { cluster: "c".to_owned(), replica };
    let mut routes = Routes::builder();
    routes.add_service(IngesterService::server(own.clone(), node.clone(), None, RejectedBatches::default()));
    routes.add_service(StoreService::server(own, node.clone()));
    let server = Server::bind("127.0.0.1:0", None, server::Limits::default()).await.unwrap();
    let address = server.address().unwrap().to_string();
    tokio::spawn(async move {
        let (_stop, stopped) = watch::channel(false);
        server.serve(routes.routes().into_axum_router(), stopped).await;
    });
    address
}

/// A cluster of these nodes, with one group of three ingesters.
fn map(nodes: &[(&str, Role, String)]) -> Arc<ClusterMap> {
    let mut state = ReplicatedState::default();
    let mut apply = |command: &ClusterCommand| {
        let outcome = state.apply(state.applied() + 1, command);
        assert!(matches!(outcome, ClusterCommandOutcome::Changed(_)), "{command}: {outcome:?}");
        next_growth(state.map())
    };
    let cluster = ClusterId(1);
    apply(&ClusterCommand::CreateCluster {
        cluster,
        partition_count: 4,
        replication_factor: 3,
        bootstrap_ingesters: 3,
    });
    for (name, role, address) in nodes {
        let mut growth = apply(&ClusterCommand::Join {
            node: NodeId::new(name).unwrap(),
            roles: Roles::one(*role),
            zone: Zone::new(name).unwrap(),
            address: Address::new(address).unwrap(),
            incarnation: Incarnation(1),
        });
        while let Some(command) = growth {
            growth = apply(&command);
        }
    }
    Arc::new(state.map().clone())
}

/// The HTTP API over the cluster of `map`.
async fn serve_api(map: Arc<ClusterMap>) -> SocketAddr {
    let (sender, map) = watch::channel(map);
    let connections = Connections::new("c", Dialer::default(), map.clone(), grpc::Limits::default());
    let members = connections.clone();
    let stores = connections;
    let cluster =
        Cluster::new(map, members, stores, ReadTimeouts::default(), Arc::new(|| NOW), fanout::Metrics::default());
    let pool = ComputePool::start(2, 64).unwrap();
    let process = Arc::new(FakeProcess::default());
    let sources = ApiSources {
        status: process.clone(),
        lifecycle: process,
        targets: None,
        metadata: None,
        exemplars: None,
        rules: None,
        process: Process::default(),
    };
    let evaluator = Evaluator::new(Arc::new(cluster), pool, evaluator::Limits::default());
    let api = Arc::new(Api::new(evaluator, sources, ApiOptions::default()));
    let server = Server::bind("127.0.0.1:0", None, server::Limits::default()).await.unwrap();
    let address = server.address().unwrap();
    tokio::spawn(async move {
        let (_stop, stopped) = watch::channel(false);
        server.serve(api.router(), stopped).await;
        drop(sender);
    });
    address
}

async fn until(what: &str, holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(TIMEOUT, wait).await.unwrap_or_else(|_| panic!("{what}: not within {TIMEOUT:?}"));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_closed_connection_ends_the_query_on_ingesters_and_stores() {
    let ingesters = [(); 3].map(|()| Arc::new(Endless::default()));
    let store = Arc::new(Endless::default());
    let mut nodes = Vec::new();
    for (name, ingester) in ["a", "b", "c"].into_iter().zip(&ingesters) {
        nodes.push((name, Role::Ingester, serve(name, ingester).await));
    }
    nodes.push(("s", Role::Store, serve("s", &store).await));
    let address = serve_api(map(&nodes)).await;
    for path in ["query?query=sum(sum_over_time(m[1d]))", "query_range?query=sum(m)&step=3600&start=1699900000"] {
        let mut connection = TcpStream::connect(address).await.unwrap();
        let seconds = NOW.0 / 1000;
        let request = format!("GET /api/v1/{path}&time={seconds}&end={seconds} HTTP/1.1\r\nHost: x\r\n\r\n");
        connection.write_all(request.as_bytes()).await.unwrap();
        let is_read = |node: &Arc<Endless>| node.returned.load(Ordering::SeqCst) > 1000;
        until("a replica and the store are read", || ingesters.iter().any(is_read) && is_read(&store)).await;
        drop(connection);
        let all = || ingesters.iter().chain([&store]);
        until("all answers end", || all().all(|node| node.open.load(Ordering::SeqCst) == 0)).await;
        all().for_each(|node| node.returned.store(0, Ordering::SeqCst));
    }
}
