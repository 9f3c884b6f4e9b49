//! `narthex distributor`: takes remote write and OTLP.

use std::sync::Arc;

use active_config::SupportedParts;
use clap::Args;
use cluster::{NodeState, Role};
use control_plane::LocalElection;
use distributor::{Distributor, DistributorTenancy, PairsLeader};
use futures::FutureExt;
use model::DurationMs;
use process::task;
use sender_stats::ReceiverService;

use crate::flags::{ConfigFlags, FeatureFlags, FlagValues, MemoryFlags, NodeFlags, ReceiverFlags};
use crate::node::{self, NodeMode, RunningNode, Setup};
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
    let setup =
        Setup::for_role(Role::Distributor, &flags.node, values, flags.memory.open(limits::MemoryRole::Distributor));
    let setup = setup.with_config(&flags.config, flags.config.source(), SupportedParts::default());
    let lookback = querier::ApiOptions::default().lookback;
    node::run(setup, async |node| {
        add(node, &flags.receiver, None, &flags.features.enable_feature, lookback, sites::DEFAULT_LABELS).await
    })
}

/// `features` are those of `--enable-feature`, and `lookback` and `site_labels` are those of queries.
pub(super) async fn add(
    node: &mut RunningNode,
    flags: &ReceiverFlags,
    api: Option<&crate::flags::ApiFlags>,
    features: &[String],
    lookback: DurationMs,
    site_labels: &str,
) -> anyhow::Result<()> {
    let alone = DistributorTenancy {
        writes: node.access.writes().clone(),
        ..DistributorTenancy::alone(node.access.tenants().clone())
    };
    let (options, tenancy) = match &node.mode {
        NodeMode::Single(_) => (flags.options(features, lookback)?, alone),
        NodeMode::Cluster(_) => (flags.node_options(features, lookback)?, share_rates(node, alone)),
    };
    let cores = node.mode.member().map(|_| limits::usable_cores as fn() -> f64);
    let limits = distributor::Limits { cores, ..distributor::Limits::within(node.process.memory.plan()) };
    let distributor = Distributor::with_options(node.writer(), limits, options, tenancy, &node.process);
    let reloaded = distributor.clone();
    node.reload(|reloaders| reloaders.with_fn("otlp", move |config| reloaded.apply(config)));
    let site_labels = site_labels.split(',').map(|name| name.trim().to_owned()).collect();
    let (pairs, finish) = distributor.serve_pairs(node.map.clone(), pairs_leader(&node.mode), site_labels);
    node.parts.stop.push(finish.map(Ok).boxed());
    let is_closed = node.mode.local().is_some()
        && api.is_some_and(|api| !api.enable_remote_write_receiver)
        && !features.iter().any(|feature| feature == crate::flags::RECEIVER);
    let router = if is_closed {
        distributor::only_with_credentials(distributor.router(), &node.process.health)
    } else {
        distributor.router()
    };
    node.route(router.merge(pairs));
    let otlp = listen_otlp(flags, &node.flags.web, &node.access, &distributor, &node.process).await?;
    node.parts.otlp = otlp.map(|(listener, routes)| match node.mode {
        NodeMode::Single(_) => (listener, routes),
        NodeMode::Cluster(_) => (listener.with_connection_age_max(server::CONNECTION_AGE_MAX), routes),
    });
    Ok(())
}

/// Senders write to distributors or to queriers, so the nodes of one role share the rate of a tenant.
fn share_rates(node: &mut RunningNode, alone: DistributorTenancy) -> DistributorTenancy {
    let role = if node.has(Role::Querier) { Role::Querier } else { Role::Distributor };
    let service = ReceiverService::server(node.member().own.cluster.clone(), alone.writes.clone());
    node.parts.services.add_service(service);
    task::spawn("rates of tenants", node.receivers().share_rates(role, alone.tenants.clone()));
    let map = node.map.clone();
    let receives = move |node: &cluster::Node| node.state == NodeState::Up && node.roles.contains(role);
    let receivers = move || map.borrow().nodes().filter(|(_, node)| receives(node)).count();
    DistributorTenancy { receivers: Arc::new(receivers), ..alone }
}

/// The leader chooses the owners of HA pairs.
fn pairs_leader(mode: &NodeMode) -> PairsLeader {
    match mode.clone() {
        NodeMode::Single(local) => {
            let election = Arc::new(LocalElection::new(local.control_plane.clone()));
            Box::new(move |reports| {
                let election = election.clone();
                async move { election.report(reports).await }.boxed()
            })
        }
        NodeMode::Cluster(member) => Box::new(move |reports| {
            let member = member.clone();
            let log = |error: &_| tracing::debug!(%error, "no ruler took the report of HA pairs");
            async move { member.reporter.report_pairs(&reports).await.inspect_err(log).unwrap_or_default() }.boxed()
        }),
    }
}
