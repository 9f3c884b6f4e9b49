//! `narthex distributor`: takes remote write and OTLP.

use std::sync::Arc;

use active_config::SupportedParts;
use clap::Args;
use cluster::{NodeState, Role};
use distributor::{Distributor, Tenancy};
use model::DurationMs;

use super::wiring::otlp_reloader;
use crate::flags::{ConfigFlags, FeatureFlags, FlagValues, MemoryFlags, NodeFlags, ReceiverFlags};
use crate::node::{self, Node, Setup};
use crate::startup::listen_otlp;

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
    let setup = Setup::of(Role::Distributor, &flags.node, values, flags.memory.open(limits::Role::Distributor));
    let setup = setup.with_config(&flags.config, flags.config.source(), SupportedParts::default());
    let lookback = querier::ApiOptions::default().lookback;
    node::run(setup, async |node| add(node, &flags.receiver, &flags.features.enable_feature, lookback).await)
}

/// `features` are those of `--enable-feature`, and `lookback` is that of queries.
pub(super) async fn add(
    node: &mut Node,
    flags: &ReceiverFlags,
    features: &[String],
    lookback: DurationMs,
) -> anyhow::Result<()> {
    let options = flags.of_node(features, lookback)?;
    let limits = distributor::Limits::within(node.process.memory.plan());
    let distributor = Distributor::with_options(node.writer(), limits, options, tenancy(node), &node.process);
    node.reload(|reloaders| otlp_reloader(reloaders, &distributor));
    node.route(distributor.router().merge(super::pairs::serve_in_cluster(&distributor, node)));
    node.parts.otlp = listen_otlp(flags, &node.flags.web, &node.access, &distributor).await?;
    Ok(())
}

/// Senders write to distributors or to queriers, so the nodes of one role share the rate of a tenant.
fn tenancy(node: &Node) -> Tenancy {
    let role = if node.has(Role::Querier) { Role::Querier } else { Role::Distributor };
    let map = node.map.clone();
    let receives = move |node: &cluster::Node| node.state == NodeState::Up && node.roles.contains(role);
    let receivers = move || map.borrow().nodes().filter(|(_, node)| receives(node)).count();
    Tenancy { tenants: node.access.tenants().clone(), receivers: Arc::new(receivers) }
}
