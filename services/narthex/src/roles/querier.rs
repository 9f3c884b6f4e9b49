//! `narthex querier`: PromQL and Prometheus' HTTP API for the whole cluster. Also accepts remote write and OTLP.

mod administration;
mod cluster_sources;

use std::sync::Arc;

use active_config::SupportedParts;
use clap::Args;
use cluster::Role;
use querier::{Administration, Api, ApiOptions, ApiSources, ClusterRules, ClusterRulesApi, ClusterScrapers};
use relay::EnabledApis;

use super::read_path::ReadPath;
use crate::flags::{
    ApiFlags, BackupApiFlags, ConfigFlags, FlagValues, ForeignFlags, NodeFlags, PageCacheFlags, QueryFlags,
    ReceiverFlags,
};
use crate::node::{self, Node, Setup};
use crate::status::{QueryApiStatus, RecentSamples};
use administration::ClusterAdministration;
use cluster_sources::ClusterSources;

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml: global, otlp, remote_read and \
    storage.tsdb.out_of_order_time_window are read";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
#[command(mut_arg("enable_backup_api", |flag| flag.help("Pass /api/v1/backup on to a compactor, which needs the flag too")))]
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
    /// Pass /api/v1/upload on to a compactor, which needs the flag too.
    #[arg(long = "web.enable-block-upload")]
    enable_block_upload: bool,
}

pub(crate) fn run(flags: &QuerierFlags, values: FlagValues) -> anyhow::Result<()> {
    let setup =
        Setup::of(Role::Querier, &flags.node, values, flags.api.memory(&flags.query.memory, limits::Role::Querier));
    let setup = setup.with_config(&flags.config, flags.config.source(), SupportedParts::default());
    node::run(setup, async |node| add(node, flags).await)
}

pub(super) async fn add(node: &mut Node, flags: &QuerierFlags) -> anyhow::Result<()> {
    super::distributor::add(node, &flags.receiver, &flags.query.enable_feature, flags.query.lookback_delta).await?;
    let active_config = node.config();
    if flags.foreign.is_given() {
        node.page_cache(&flags.page_cache, true);
    }
    let (cluster, ReadPath { evaluator, external, .. }) = node.reads(&flags.query, &flags.foreign).await?;
    let recent = RecentSamples::Cluster(cluster.clone());
    let rules_api = ClusterRulesApi::new(node.connections.clone(), &node.process.memory);
    drop(tokio::spawn(rules_api.clone().announce(node.flags.web.external_url(), node.stopped.clone())));
    let state = QueryApiStatus::new(node.values.clone(), active_config.clone(), recent, node.stop.clone());
    let state = Arc::new(state.with_rules_api(rules_api.clone()).with_compactors(node.compactors.clone()));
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
        external,
        remote_read: flags.api.raw_reads.remote_read(),
        usage: node.usage(),
        ..flags.query.api_options(&active_config)
    };
    let api = Arc::new(Api::new(evaluator, sources, options));
    flags.api.raw_reads.serve_store_api(&api, &node.access, &node.stopped).await?;
    node.route(flags.api.guard(api.router(), &node.flags.web)?.merge(rules_api.router()));
    let apis = EnabledApis {
        uploads: flags.enable_block_upload,
        backups: flags.backup.enable_backup_api,
        admin: flags.api.enable_admin_api,
    };
    super::one_address::pass_on(node, apis);
    node.parts.on_configured.push(Box::pin(async move {
        state.set_ready();
        Ok(())
    }));
    Ok(())
}
