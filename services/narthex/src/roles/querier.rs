//! `narthex querier`: PromQL and Prometheus' HTTP API for the whole cluster. Also accepts remote write and OTLP.

mod administration;
mod cluster_sources;

use std::sync::Arc;

use clap::Args;
use cluster::Role;
use distributor::Distributor;
use grpc::UsageService;
use querier::{
    Administration, Api, ApiOptions, ApiSources, ClusterRules, ClusterRulesApi, ClusterScrapers, UsageKeeper,
};
use tonic::service::Routes;

use super::read_path::{OwnStorage, ReadInputs, ReadPath};
use super::wiring::{
    cluster_reader, cluster_writer, expect_scraper, receiver_reloaders, receiver_tenancy, unplaced_partitions,
};
use crate::flags::{
    ApiFlags, ConfigFlags, FlagValues, ForeignFlags, NodeFlags, PageCacheFlags, QueryFlags, ReceiverFlags,
    reload_together,
};
use crate::node::{self, Kind, Node, RunningRole};
use crate::status::{QueryApiStatus, RecentSamples};
use administration::ClusterAdministration;
use cluster_sources::ClusterSources;

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml: global, otlp, remote_read and \
    storage.tsdb.out_of_order_time_window are read";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
pub(crate) struct QuerierFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) api: ApiFlags,
    #[command(flatten)]
    pub(crate) foreign: ForeignFlags,
    #[command(flatten)]
    pub(crate) page_cache: PageCacheFlags,
    #[command(flatten)]
    pub(crate) receiver: ReceiverFlags,
}

pub(crate) fn run(flags: &QuerierFlags, values: FlagValues) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Querier, has_disk: false, stays_member: false };
    let memory = flags.api.memory(&flags.query.memory, limits::Role::Querier);
    node::run(kind, &flags.node, memory, async |node| start_role(node, flags, values).await)
}

async fn start_role(node: &Node, flags: &QuerierFlags, values: FlagValues) -> anyhow::Result<RunningRole> {
    let active_config = flags.config.load(&node.process)?;
    reload_together(&active_config, &node.access);
    let cluster = cluster_reader(node.map.clone(), node.connections.clone(), &node.process, &active_config);
    expect_scraper(node.map.clone(), &node.process, &active_config);
    let writer = cluster_writer(node, &active_config);
    let receiver = flags.receiver.of_node(&flags.query.enable_feature, flags.query.lookback_delta)?;
    let limits = distributor::Limits::within(node.process.memory.plan());
    let tenancy = receiver_tenancy(node, Role::Querier);
    let distributor = Distributor::with_options(writer.clone(), limits, receiver, tenancy, &node.process);
    let recent = RecentSamples::Cluster(cluster.clone());
    let rules_api = ClusterRulesApi::new(node.connections.clone(), &node.process.memory);
    drop(tokio::spawn(rules_api.clone().announce(flags.node.web.external_url(), node.stopped.clone())));
    let state = QueryApiStatus::new(values, active_config.clone(), recent, node.stop.clone());
    let state = Arc::new(state.with_rules_api(rules_api.clone()));
    let cluster_sources = Arc::new(ClusterSources(cluster.clone()));
    let sources = ApiSources {
        status: state.clone(),
        lifecycle: state.clone(),
        targets: Some(Arc::new(ClusterScrapers::new(node.connections.clone()))),
        metadata: Some(cluster_sources.clone()),
        exemplars: Some(cluster_sources),
        rules: Some(Arc::new(ClusterRules::new(node.connections.clone()))),
        process: node.process.clone(),
    };
    let cache = flags.foreign.is_given().then(|| flags.page_cache.open(&flags.node.storage, true, &node.process));
    let inputs = ReadInputs {
        own: OwnStorage::of_cluster(cluster.clone(), node.map.clone()),
        buckets: flags.foreign.open(cache.as_ref(), &node.process)?,
        flags: &flags.query,
        folder: &flags.node.storage.path,
        active_config: &active_config,
        tenants: node.access.tenants(),
        process: &node.process,
    };
    let ReadPath { evaluator, external, endpoints } = ReadPath::open(inputs).await?;
    let administration = ClusterAdministration {
        cluster,
        reporter: node.reporter.clone(),
        map: node.map.clone(),
        tenants: node.access.tenants().clone(),
    };
    let administration = flags.api.enable_admin_api.then(|| Arc::new(administration) as Arc<dyn Administration>);
    let cors_origin = flags.api.cors_origin()?;
    let lifecycle_enabled = flags.config.enable_lifecycle;
    let cache = flags.api.cache(&node.process.memory);
    let options = ApiOptions {
        cache,
        cors_origin,
        administration,
        lifecycle_enabled,
        external_url: flags.node.web.external_url(),
        partial_response: flags.api.partial_response,
        ..flags.query.api_options(&active_config)
    };
    let usage = UsageKeeper::open(None, &node.process.memory);
    usage.join(flags.node.node_id.clone(), Role::Querier, node.connections.clone());
    drop(tokio::spawn(usage.clone().run(node.stopped.clone())));
    let mut services = Routes::builder();
    services.add_service(UsageService::server(node.own.clone(), usage.clone()));
    let options =
        ApiOptions { external, remote_read: flags.api.raw_reads.remote_read(), usage: usage.clone(), ..options };
    let api = Arc::new(Api::new(evaluator, sources, options));
    flags.api.raw_reads.serve_store_api(&api, &node.access, &node.stopped).await?;
    let reloaders = receiver_reloaders(&writer, &distributor).with("endpoints", endpoints);
    active_config.start(reloaders, node.stopped.clone()).await?;
    let writes = distributor.router().merge(super::pairs::serve_in_cluster(&distributor, node));
    state.set_ready();
    Ok(RunningRole {
        router: flags.api.guard(api.router(), &flags.node.web)?.merge(writes).merge(rules_api.router()),
        otlp: crate::startup::listen_otlp(&flags.receiver, &flags.node.web, &node.access, &distributor).await?,
        not_ready_reasons: unplaced_partitions(node.map.clone()),
        services,
        stop: Box::pin(async move {
            usage.hand_over().await;
            Ok(())
        }),
        ..RunningRole::idle()
    })
}
