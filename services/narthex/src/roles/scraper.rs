//! `narthex scraper`: discovers targets and scrapes its share of them.

use std::sync::Arc;
use std::time::Duration;

use active_config::{Source, SupportedParts};
use anyhow::Context;
use clap::Args;
use cluster::Role;
use grpc::ScraperService;
use scraper::{Scraper, ShareInputs};
use tonic::service::Routes;
use tracing::warn;

use super::wiring::{cluster_writer, scraper_environment, scraper_limits, unplaced_partitions, writer_reloader};
use crate::flags::{
    ConfigFlags, FeatureFlags, FlagValues, KubernetesFlags, MemoryFlags, NodeFlags, reload_together, scrape_features,
};
use crate::node::{self, Kind, Node, RunningRole};
use crate::status::config_routes;

/// A scraper joins the cluster when it has discovered its targets, or after this time.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml; the same for all scrapers";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP)))]
pub(crate) struct ScraperFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) kubernetes: KubernetesFlags,
    #[command(flatten)]
    pub(crate) memory: MemoryFlags,
    #[command(flatten)]
    pub(crate) features: FeatureFlags,
}

pub(crate) fn run(flags: &ScraperFlags, values: FlagValues) -> anyhow::Result<()> {
    let kind = Kind { role: Role::Scraper, has_disk: false, stays_member: false };
    let memory = flags.memory.open(limits::Role::Scraper);
    node::run(kind, &flags.node, memory, async |node| start_role(node, flags, values).await)
}

async fn start_role(node: &Node, flags: &ScraperFlags, values: FlagValues) -> anyhow::Result<RunningRole> {
    let source = Source { scrape_features: scrape_features(&flags.features.enable_feature), ..flags.config.source() };
    let active_config = ConfigFlags::load_source(source, SupportedParts::default(), &node.process)?;
    reload_together(&active_config, &node.access);
    let writer = cluster_writer(node, &active_config);
    let sharing = ShareInputs { me: node.own.replica.node.clone(), map: node.map.clone() };
    let settings = scraper_environment(node.access.tenants());
    flags.kubernetes.follow(&active_config, &settings.discovery).await?;
    let limits = scraper_limits(&node.process.memory);
    let scraper = Scraper::of_cluster(writer.clone(), settings, limits, &node.process, sharing);
    let scraper = Arc::new(scraper.context("start the scraper")?);
    active_config.start(writer_reloader(&writer).with("scrape_configs", scraper.clone()), node.stopped.clone()).await?;
    if tokio::time::timeout(DISCOVERY_TIMEOUT, scraper.discovered()).await.is_err() {
        warn!("discovery of some jobs takes long; their targets come later");
    }
    let mut services = Routes::builder();
    services.add_service(ScraperService::server(node.own.clone(), scraper.clone()));
    Ok(RunningRole {
        router: config_routes(values, active_config, node.stop.clone(), flags.config.enable_lifecycle),
        services,
        not_ready_reasons: unplaced_partitions(node.map.clone()),
        // Scrapes until the other scrapers must have the new cluster map, and one interval longer.
        wind_down: Box::pin(async move {
            scraper.leave().await;
            Ok(())
        }),
        ..RunningRole::idle()
    })
}
