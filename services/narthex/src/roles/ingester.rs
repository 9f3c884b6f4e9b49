//! `narthex ingester`: holds the recent samples of its partitions.

use std::sync::Arc;

use active_config::Reloaders;
use clap::Args;
use cluster::Role;
use futures::FutureExt;
use grpc::{IngesterService, RefusedBatches};
use ingester::NodeConfig;
use membership::{MapSource as _, RoleStatus};
use proto::v1::IngesterStatus;
use role_api::Unanswered;
use tokio::sync::watch;
use tonic::service::Routes;

use super::wiring::remote_write_transport;
use crate::flags::{
    BucketFlags, ConfigFlags, FlagValues, MemoryFlags, NodeFlags, SeriesFlags, WalFlags, reload_together,
    required_bucket,
};
use crate::node::{self, Kind, Node, RunningRole};
use crate::status::config_routes;

/// The minimum of `--wal.retention-bytes`: a few batches of the largest size must fit.
const LOG_BYTES_MIN: u64 = 8 << 20;

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml: global.external_labels, remote_write, \
    storage.tsdb.out_of_order_time_window and storage.exemplars are read";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
#[command(mut_arg("objstore_config_file", required_bucket))]
pub(crate) struct IngesterFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) bucket: BucketFlags,
    #[command(flatten)]
    pub(crate) wal: WalFlags,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,
    #[command(flatten)]
    pub(crate) series: SeriesFlags,
    /// Limit of the log. Three quarters of it are kept for members that are away; one that has missed more copies all
    /// samples.
    #[arg(long = "wal.retention-bytes", value_name = "BYTES", default_value_t = 8 << 30, value_parser = clap::value_parser!(u64).range(LOG_BYTES_MIN..))]
    pub(crate) wal_retention_bytes: u64,
    /// Stay a spare: take the place of a lost ingester of the zone, but form no new group.
    #[arg(long = "cluster.spare")]
    pub(crate) spare: bool,
}

pub(crate) fn run(flags: &IngesterFlags, values: FlagValues) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Ingester, has_disk: true, stays_member: true };
    let memory = flags.memory.open(limits::Role::Ingester);
    node::run(kind, &flags.node, memory, async |node| start_role(node, flags, values).await)
}

async fn start_role(node: &Node, flags: &IngesterFlags, values: FlagValues) -> anyhow::Result<RunningRole> {
    let active_config = flags.config.load(&node.process)?;
    reload_together(&active_config, &node.access);
    let (reloaded, config) = watch::channel(active_config.config());
    let binding = super::binding::open(node, &flags.node.storage)?;
    let ingester = Arc::new(ingester::Node::start(node_config(node, flags, config, binding.clone())).await?);
    active_config.start(Reloaders::default().with_channel("storage", reloaded), node.stopped.clone()).await?;
    let mut services = Routes::builder();
    let refused = RefusedBatches::default();
    node.process.metrics.register(|registry| registry.register_collector(Box::new(refused.clone())));
    services.add_service(IngesterService::server(node.own.clone(), ingester.member(), Some(node.map.clone()), refused));
    let source = task_runner::Source::Head { replica: node.own.replica.clone(), member: ingester.member() };
    super::wiring::add_task_service(node, &mut services, source, task_runner::Limits::of_ingester)?;
    let [for_reasons, for_notes, for_status, for_leaving] = [(); 4].map(|()| ingester.clone());
    let stays_spare = flags.spare;
    Ok(RunningRole {
        router: config_routes(values, active_config, node.stop.clone(), flags.config.enable_lifecycle),
        services,
        not_ready_reasons: Arc::new(move || for_reasons.not_ready_reasons()),
        notes: Arc::new(move || for_notes.notes()),
        status: Arc::new(move || {
            let bucket = super::binding::for_heartbeat(&binding);
            let ingester = Some(IngesterStatus { stays_spare, member: for_status.status(), bucket });
            RoleStatus { ingester, ..RoleStatus::default() }
        }),
        leaves: Arc::new(move || for_leaving.is_replaced()),
        stop: Box::pin(async move { Ok(ingester.stop().await?) }),
        ..RunningRole::idle()
    })
}

fn node_config(
    node: &Node,
    flags: &IngesterFlags,
    config: watch::Receiver<Arc<config::Config>>,
    binding: bucket::Binding,
) -> NodeConfig {
    let bucket = flags.bucket.clone();
    let storage = flags.node.storage.clone();
    let process = node.process.clone();
    let held = node.held.clone();
    let reporter = node.reporter.clone();
    let connections = node.connections.clone();
    NodeConfig {
        storage: storage.path.clone(),
        replica: node.own.replica.clone(),
        wal_sync: flags.wal.sync(),
        series_max: flags.series.series_max(),
        tenants: node.access.tenants().clone(),
        log_bytes_max: flags.wal_retention_bytes,
        config,
        open_bucket: Box::new(move || {
            let bucket = bucket.open_to_write(&storage, bucket::Writers::Several, &process)?.with_binding(&binding);
            tokio::spawn(bucket.clone().watch("samples stay in memory", process.health.clone()));
            Ok(bucket)
        }),
        map: node.map.clone(),
        map_age: Box::new(move || held.age()),
        had_map: node.had_map,
        report: Arc::new(move |command| {
            let reporter = reporter.clone();
            async move { reporter.report(&command).await.map_err(|e| Unanswered(storage::chain(&e))) }.boxed()
        }),
        members: node.connections.clone(),
        on_joined: Box::new(move |ingester| connections.set_own_member(ingester.replica().clone(), ingester)),
        transport: remote_write_transport(),
        process: node.process.clone(),
        replay: node.replay.clone(),
        stop: node.stop.clone(),
    }
}
