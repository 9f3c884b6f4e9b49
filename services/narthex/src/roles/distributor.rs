//! `narthex distributor`: takes remote write and OTLP.

use clap::Args;
use cluster::Role;
use distributor::Distributor;

use super::wiring::{cluster_writer, receiver_reloaders, receiver_tenancy, unplaced_partitions};
use crate::flags::{ConfigFlags, FeatureFlags, FlagValues, MemoryFlags, NodeFlags, ReceiverFlags, reload_together};
use crate::node::{self, Kind, Node, RunningRole};
use crate::status::config_routes;

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml: otlp and \
    storage.tsdb.out_of_order_time_window are read";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
pub(crate) struct DistributorFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,
    #[command(flatten)]
    pub(crate) receiver: ReceiverFlags,
    #[command(flatten)]
    pub(crate) features: FeatureFlags,
}

pub(crate) fn run(flags: &DistributorFlags, values: FlagValues) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Distributor, has_disk: false, stays_member: false };
    let memory = flags.memory.open(limits::Role::Distributor);
    node::run(kind, &flags.node, memory, async |node| start_role(node, flags, values).await)
}

async fn start_role(node: &Node, flags: &DistributorFlags, values: FlagValues) -> anyhow::Result<RunningRole> {
    let active_config = flags.config.load(&node.process)?;
    reload_together(&active_config, &node.access);
    let writer = cluster_writer(node, &active_config);
    let options = flags.receiver.of_node(&flags.features.enable_feature, querier::ApiOptions::default().lookback)?;
    let limits = distributor::Limits::within(node.process.memory.plan());
    let tenancy = receiver_tenancy(node, Role::Distributor);
    let distributor = Distributor::with_options(writer.clone(), limits, options, tenancy, &node.process);
    active_config.start(receiver_reloaders(&writer, &distributor), node.stopped.clone()).await?;
    let lifecycle = config_routes(values, active_config, node.stop.clone(), flags.config.enable_lifecycle);
    Ok(RunningRole {
        router: distributor.router().merge(super::pairs::serve_in_cluster(&distributor, node)).merge(lifecycle),
        otlp: crate::startup::listen_otlp(&flags.receiver, &flags.node.web, &node.access, &distributor).await?,
        not_ready_reasons: unplaced_partitions(node.map.clone()),
        ..RunningRole::idle()
    })
}
