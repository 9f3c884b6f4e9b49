//! `narthex querier`: PromQL and Prometheus' HTTP API for the whole cluster. Also accepts remote write and OTLP.

mod administration;
mod cluster_sources;
mod local_sources;

use std::sync::Arc;
use std::time::Duration;

use active_config::SupportedParts;
use clap::Args;
use cluster::Role;
use compactor_proxy::EnabledApis;
use fanout::Cluster;
use process::task;
use querier::{Administration, Api, ApiOptions, ApiSources, ClusterRules, ClusterRulesApi, ClusterScrapers};

use super::read_path::ReadPath;
use crate::flags::{
    ApiFlags, BackupApiFlags, ConfigFlags, FlagValues, ForeignFlags, NodeFlags, PageCacheFlags, QueryFlags,
    ReceiverFlags,
};
use crate::node::{self, LocalStorage, RunningNode, Setup};
use crate::status::{QueryApiStatus, RecentSamples};
use administration::Admin;
use cluster_sources::ClusterSources;
use local_sources::LocalSources;

/// How long `/-/ready` of a single process waits for the list of blocks in a remote bucket. Samples are accepted before.
const BLOCKS_TIMEOUT: Duration = Duration::from_secs(2);

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml: global, otlp, remote_read and \
    storage.tsdb.out_of_order_time_window are read";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
#[command(mut_arg("enable_backup_api", |flag| flag.help("Proxy /api/v1/backup to a compactor, which needs it too")))]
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
    #[command(flatten)]
    backup: BackupApiFlags,
    /// Proxy /api/v1/upload to a compactor, which needs the flag too.
    #[arg(long = "web.enable-block-upload")]
    enable_block_upload: bool,
}

pub(crate) fn run(flags: &QuerierFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup = Setup::for_role(
        Role::Querier,
        &flags.node,
        values,
        flags.api.memory(&flags.query.memory, limits::MemoryRole::Querier),
    );
    let setup = setup.with_config(&flags.config, flags.config.source(), SupportedParts::default());
    node::run(setup, async |node| add(node, flags).await)
}

/// Adds the querier. Call it after the other roles are added, because it serves their state.
pub(super) async fn add(node: &mut RunningNode, flags: &QuerierFlags) -> anyhow::Result<()> {
    let features = &flags.query.enable_feature;
    super::distributor::add(
        node,
        &flags.receiver,
        Some(&flags.api),
        features,
        flags.query.lookback_delta,
        &flags.query.site_labels,
    )
    .await?;
    let active_config = node.config();
    if flags.foreign.is_given() {
        node.page_cache(&flags.page_cache, true);
    }
    let (recent, ReadPath { evaluator, external, .. }) = node.reads(&flags.query, &flags.foreign).await?;
    let status = QueryApiStatus::new(
        node.values.clone(),
        active_config.clone(),
        recent.clone(),
        node.stop.clone(),
        node.listeners_closed.clone(),
    );
    let sources = match &recent {
        RecentSamples::Local(local) => connect_locally(node, local.clone(), status),
        RecentSamples::Cluster(cluster) => connect_to_cluster(node, flags, cluster.clone(), status),
    };
    let administration = Admin { mode: node.mode.clone(), recent, tenants: node.access.tenants().clone() };
    let administration = flags.api.enable_admin_api.then(|| Arc::new(administration) as Arc<dyn Administration>);
    let cors_origin = node.flags.web.cors_origin()?;
    let lifecycle_enabled = flags.config.enable_lifecycle;
    let cache = flags.api.cache(&node.process.memory);
    let has_fixed_concurrency = node.flags.web.given.names.iter().any(|name| name == "query.max-concurrency");
    // The scaled limit protects the heartbeats between nodes. In a single process it would only delay cheap queries.
    let is_single = node.mode.member().is_none();
    let options = ApiOptions {
        connections_max: crate::startup::listener_limits(&flags.node.web, &node.process).connections_max,
        cores: if has_fixed_concurrency || is_single { None } else { Some(limits::usable_cores) },
        cache,
        cors_origin,
        administration,
        lifecycle_enabled,
        external_url: flags.node.web.external_url(),
        partial_response: flags.api.partial_response,
        slow_query_threshold: flags.api.log_slower_than,
        external,
        remote_read: flags.api.raw_reads.remote_read(),
        usage: node.usage(),
        receivers: node.receivers(),
        ..flags.query.api_options(&active_config)
    };
    let api = Arc::new(Api::new(evaluator, sources, options));
    if let Some(member) = node.mode.member() {
        node.parts.services.add_service(querier::QueryListsService::server(member.own.cluster.clone(), &api));
    }
    flags.api.raw_reads.serve_store_api(&api, &node.flags.web, &node.access, &node.listeners_closed).await?;
    let recording = api.clone().record_usage(node.writer(), node.stopped.clone());
    task::spawn_loop("usage series of tenants", &node.stopped, recording);
    node.route(api.router());
    Ok(())
}

fn connect_locally(node: &mut RunningNode, local: Arc<LocalStorage>, status: QueryApiStatus) -> ApiSources {
    let status = Arc::new(status);
    node.process.metrics.register_readiness(&status, QueryApiStatus::is_ready);
    let sources = Arc::new(LocalSources {
        scraper: node.parts.scraper.clone().expect("a single process has a scraper"),
        rules: node.parts.rules.clone().expect("a single process has a ruler"),
        ingester: local.ingester.clone(),
    });
    let waiting = status.clone();
    node.parts.on_serving.push(Box::pin(async move {
        // Clients send queries when `/-/ready` succeeds. Most buckets are listed by then, so that the results are complete.
        drop(tokio::time::timeout(BLOCKS_TIMEOUT, local.until_bucket_read()).await);
        waiting.set_ready();
        Ok(())
    }));
    ApiSources {
        status: status.clone(),
        lifecycle: status,
        targets: Some(sources.clone()),
        metadata: Some(sources.clone()),
        exemplars: Some(sources.clone()),
        rules: Some(sources),
        process: node.process.clone(),
    }
}

fn connect_to_cluster(
    node: &mut RunningNode,
    flags: &QuerierFlags,
    cluster: Cluster,
    status: QueryApiStatus,
) -> ApiSources {
    let member = node.member();
    let rules_api = ClusterRulesApi::new(member.connections.clone(), &node.process.memory);
    let announcing = rules_api.clone().announce(node.flags.web.external_url(), node.stopped.clone());
    task::spawn_loop("announcements to rulers", &node.stopped, announcing);
    let status = Arc::new(status.in_cluster(rules_api.clone(), member.compactors.clone()));
    node.route(rules_api.router());
    let apis = EnabledApis {
        uploads: flags.enable_block_upload,
        backups: flags.backup.enable_backup_api,
        admin: flags.api.enable_admin_api,
    };
    super::one_address::pass_on(node, apis);
    let waiting = status.clone();
    node.parts.on_configured.push(Box::pin(async move {
        waiting.set_ready();
        Ok(())
    }));
    let sources = Arc::new(ClusterSources(cluster));
    ApiSources {
        status: status.clone(),
        lifecycle: status,
        targets: Some(Arc::new(ClusterScrapers::new(member.connections.clone()))),
        metadata: Some(sources.clone()),
        exemplars: Some(sources),
        rules: Some(Arc::new(ClusterRules::new(member.connections.clone()))),
        process: node.process.clone(),
    }
}
