//! Parts that several roles build in the same way.

use std::sync::Arc;

use active_config::{ActiveConfig, Reloaders};
use anyhow::Context;
use cluster::{ClusterMap, NodeState, Role};
use distributor::{Distributor, Tenancy};
use fanout::{Cluster, Timing};
use grpc::Connections;
use limits::{Memory, Purpose};
use process::Process;
use process::clock::SettledClock;
use remote_write_sender::HttpTransport;
use scraper::ProcessSettings;
use tenants::Tenants;
use tokio::sync::watch;
use writer::Writer;

use crate::environment;
use crate::node::{Node, StatusLines};

/// Reads series from the ingesters and stores of a map.
pub(crate) fn cluster_reader(
    map: watch::Receiver<Arc<ClusterMap>>,
    connections: Arc<Connections>,
    process: &Process,
    active_config: &ActiveConfig,
) -> Cluster {
    let fanout_metrics = fanout::Metrics::default();
    process.metrics.register(|registry| fanout_metrics.register(registry));
    let timing = Timing { recent: active_config.window(), ..Timing::default() };
    Cluster::new(map, connections.clone(), connections, timing, process.clock.clone(), fanout_metrics)
}

/// Whether tenants share the bucket. They do as soon as the file or the map says so: their blocks stay when they are
/// switched off, and the handle follows the map a moment later.
pub(crate) fn tenancy(
    tenants: tenants::Tenants,
    map: watch::Receiver<Arc<ClusterMap>>,
) -> impl Fn() -> bucket::Tenancy + Send + Sync + 'static {
    move || {
        let file = tenants.current();
        let is_recorded = map.borrow().features().contains(cluster::Feature::Tenants);
        if is_recorded || file.enabled || file.pause.is_some() { bucket::Tenancy::On } else { bucket::Tenancy::Off }
    }
}

/// The service by which queriers run tasks on this node.
pub(crate) fn add_task_service(
    node: &Node,
    services: &mut tonic::service::RoutesBuilder,
    source: task_runner::Source,
    limits: fn(usize) -> task_runner::Limits,
) -> anyhow::Result<()> {
    let metrics = task_runner::Metrics::default();
    node.process.metrics.register(|registry| metrics.register(registry));
    let cores = std::thread::available_parallelism().map_or(1, std::num::NonZero::get);
    let memory = node.process.memory.budget(Purpose::Queries);
    let runner = task_runner::Runner::start(source, limits(cores), memory, node.access.tenants().clone(), metrics)
        .context("start threads for tasks")?;
    services.add_service(grpc::TasksService::server(node.own.clone(), Arc::new(runner)));
    Ok(())
}

/// The first reloader of every role that writes samples.
pub(crate) fn writer_reloader(writer: &Arc<Writer>) -> Reloaders {
    let writer = writer.clone();
    Reloaders::default().with_fn("writer", move |config| writer.set_window(config.storage.window()))
}

/// The first reloaders of every role that receives samples.
pub(crate) fn receiver_reloaders(writer: &Arc<Writer>, distributor: &Arc<Distributor>) -> Reloaders {
    let distributor = distributor.clone();
    writer_reloader(writer).with_fn("otlp", move |config| distributor.apply(config))
}

/// Senders write to distributors or to queriers, so the nodes of one role share the rate of a tenant.
pub(crate) fn receiver_tenancy(node: &Node, role: Role) -> Tenancy {
    let map = node.map.clone();
    let receives = move |node: &cluster::Node| node.state == NodeState::Up && node.roles.contains(role);
    let receivers = move || map.borrow().nodes().filter(|(_, node)| receives(node)).count();
    Tenancy { tenants: node.access.tenants().clone(), receivers: Arc::new(receivers) }
}

pub(crate) fn remote_write_transport() -> Arc<HttpTransport> {
    let logins = cloud_login::Environment::read(&environment::variable);
    Arc::new(HttpTransport { environment: environment::proxies(), user_agent: environment::user_agent(), logins })
}

/// A writer that sends samples to the ingesters of the cluster.
pub(crate) fn cluster_writer(node: &Node, active_config: &ActiveConfig) -> Arc<Writer> {
    writer_to(node.map.clone(), node.connections.clone(), &node.process, active_config)
}

/// A writer that sends samples to the ingesters of a map.
pub(crate) fn writer_to(
    map: watch::Receiver<Arc<ClusterMap>>,
    connections: Arc<Connections>,
    process: &Process,
    active_config: &ActiveConfig,
) -> Arc<Writer> {
    let limits = writer::Limits { window: active_config.window(), ..writer::Limits::within(&process.memory) };
    let writer = Writer::new(rand::random(), map, connections, limits);
    let clock = SettledClock::new(None);
    let writer = Arc::new(writer.with_settled_clock(Arc::new(move || clock.now())).with_health(&process.health));
    process.metrics.register(|registry| writer.register(registry));
    writer
}

/// Why a role that writes samples is not ready: partitions without a group.
pub(crate) fn unplaced_partitions(map: watch::Receiver<Arc<ClusterMap>>) -> StatusLines {
    Arc::new(move || {
        let map = map.borrow();
        let unplaced = map.unplaced().count();
        let waits = map.cluster().is_some() && (unplaced > 0 || map.groups().is_empty());
        if waits {
            vec![format!("{unplaced} partitions are not placed yet: writes to them are refused")]
        } else {
            Vec::new()
        }
    })
}

/// Lists jobs of the configuration that no scraper runs.
pub(crate) fn expect_scraper(map: watch::Receiver<Arc<ClusterMap>>, process: &Process, config: &Arc<ActiveConfig>) {
    let config = Arc::downgrade(config);
    process.health.add_source(move || {
        let has_jobs = !config.upgrade()?.config().scrape_configs.is_empty();
        membership::scraper_missing(&map.borrow()).filter(|_| has_jobs)
    });
}

/// Half of the cores scrape. One thread reads about 800,000 samples per second; the other cores store and query them.
pub(crate) fn scraper_limits(memory: &Memory) -> scraper::Limits {
    let threads = std::thread::available_parallelism().map_or(1, |cores| cores.get().div_ceil(2));
    let body_bytes_max = memory.plan().bytes_max(Purpose::Scrapes);
    scraper::Limits { threads, body_bytes_max, ..scraper::Limits::default() }
}

pub(crate) fn scraper_environment(tenants: &Tenants) -> ProcessSettings {
    ProcessSettings { tenants: tenants.clone(), discovery: environment::discovery() }
}
