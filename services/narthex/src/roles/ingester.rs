//! `narthex ingester`: holds the recent samples of its partitions.

use std::sync::Arc;

use active_config::SupportedParts;
use bucket::Binding;
use clap::Args;
use cluster::Role;
use control_plane::VoterStatus;
use futures::FutureExt;
use grpc::{IngesterService, RejectedBatches};
use ingester::NodeConfig;
use proto::v1::{BoundBucket, IngesterStatus};
use role_api::RpcError;
use tokio::sync::watch;

use super::wiring::{remote_write_transport, watch_bucket};
use crate::flags::{
    BucketFlags, ConfigFlags, FlagValues, MemoryFlags, NodeFlags, SeriesFlags, WalFlags, required_bucket,
};
use crate::node::{self, RunningNode, Setup};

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
    #[command(flatten)]
    member: MemberFlags,
}

#[derive(Args, Debug, Clone)]
pub(crate) struct MemberFlags {
    /// Maximum size of the write-ahead log (WAL). Three quarters are kept for unavailable replicas; a replica that has
    /// missed more copies all samples.
    #[arg(long = "wal.retention-bytes", value_name = "BYTES", default_value_t = 8 << 30, value_parser = clap::value_parser!(u64).range(LOG_BYTES_MIN..))]
    pub(crate) wal_retention_bytes: u64,
    /// Stay a spare: replace a lost ingester in the same zone, but never form a new group.
    #[arg(long = "cluster.spare")]
    pub(crate) spare: bool,
}

pub(crate) fn run(flags: &IngesterFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup = Setup::for_role(Role::Ingester, &flags.node, values, flags.memory.open(limits::MemoryRole::Ingester));
    let setup = setup.with_config(&flags.config, flags.config.source(), SupportedParts::default());
    node::run(setup, async |node| add(node, flags).await)
}

pub(super) async fn add(node: &mut RunningNode, flags: &IngesterFlags) -> anyhow::Result<()> {
    let member = node.member();
    let (reloaded, config) = watch::channel(node.config().config());
    let binding = node.binding()?;
    let ingester = Arc::new(ingester::IngesterNode::start(node_config(node, flags, config, binding.clone())).await?);
    node.set_settled_time(ingester.time());
    node.reload(|reloaders| reloaders.with_channel("storage", reloaded));
    let rejected = RejectedBatches::default();
    node.process.metrics.register(|registry| registry.register_collector(Box::new(rejected.clone())));
    let service = IngesterService::server(member.own.clone(), ingester.member(), Some(node.map.clone()), rejected);
    node.parts.services.add_service(service);
    let source = task_runner::TaskSource::Head { replica: member.own.replica.clone(), member: ingester.member() };
    node.run_tasks(source, task_runner::Limits::for_ingester)?;
    let [for_reasons, for_notes, for_status, for_leaving] = [(); 4].map(|()| ingester.clone());
    if node.has_all_roles() {
        // An all-in-one node is ready while it accepts writes, which the other members store.
        let voter = member.ruler().control_plane.status().clone();
        node.parts.notes.push(Box::new(move || notes_beside_voter(&for_notes, &voter)));
    } else {
        node.parts.not_ready_reasons.push(Box::new(move || for_reasons.not_ready_reasons()));
        node.parts.notes.push(Box::new(move || for_notes.notes()));
    }
    let stays_spare = flags.member.spare;
    let name = member.own.replica.node.to_string();
    let replication = member.replication.clone();
    let held = member.held.clone();
    node.parts.status.push(Box::new(move |status| {
        if let Some(news) = replication.get().and_then(|news| news.borrow().clone()) {
            for_status.end_if_readmitted(&news);
        }
        let series = for_status.series_memory();
        let bucket = bound_bucket(&binding, &name);
        let homes = for_status.homes_report(held.saved());
        status.ingester = Some(IngesterStatus { stays_spare, member: for_status.status(), bucket, series, homes });
    }));
    node.parts.is_replaced = Some(Box::new(move || for_leaving.is_replaced()));
    node.parts.stop.push(Box::pin(async move { Ok(ingester.stop().await?) }));
    Ok(())
}

/// The next node may be restarted only when the voter of this one takes part again, too.
fn notes_beside_voter(ingester: &ingester::IngesterNode, voter: &VoterStatus) -> Vec<String> {
    let mut lines = [voter.not_ready_reasons(), ingester.not_ready_reasons()].concat();
    let is_complete = lines.is_empty();
    lines.extend(ingester.notes().into_iter().filter(|note| is_complete || note != ingester::REPAIRED));
    lines
}

fn bound_bucket(binding: &Binding, node: &str) -> Option<BoundBucket> {
    let (mark, newest) = binding.bound_to()?;
    Some(BoundBucket {
        mark: mark.id,
        accepted_ms: mark.accepted,
        newest_start_ms: newest.map(|newest| newest.start),
        newest_group: newest.map_or(0, |newest| newest.group),
        node: node.to_owned(),
    })
}

fn node_config(
    node: &RunningNode,
    flags: &IngesterFlags,
    config: watch::Receiver<Arc<config::Config>>,
    binding: Binding,
) -> NodeConfig {
    let member = node.member();
    let bucket = flags.bucket.clone();
    let storage = node.flags.storage.clone();
    let process = node.process.clone();
    let held = member.held.clone();
    let reporter = member.reporter.clone();
    let connections = member.connections.clone();
    let replica = member.own.replica.clone();
    NodeConfig {
        storage: storage.path.clone(),
        replica: member.own.replica.clone(),
        wal_sync: flags.wal.sync(),
        cluster_series_max: flags.series.series_max(),
        tenants: node.access.tenants().clone(),
        wal_bytes_max: flags.member.wal_retention_bytes,
        config,
        open_bucket: Box::new(move || {
            let bucket = bucket.open_to_write(&storage, &process)?.with_binding(&binding);
            watch_bucket(&bucket, "samples stay in memory", &process);
            Ok(bucket)
        }),
        map: node.map.clone(),
        map_age: Box::new(move || held.age()),
        had_map: member.had_map,
        report: Arc::new(move |command| {
            let reporter = reporter.clone();
            async move { reporter.report(&command).await.map_err(|e| RpcError(storage::chain(&e))) }.boxed()
        }),
        members: member.connections.clone(),
        on_start: Box::new(move |member| connections.set_own(&replica, |own| own.member = Some(member))),
        transport: remote_write_transport(),
        process: node.process.clone(),
        replay: node.replay.clone(),
        stop: node.stop.clone(),
    }
}
