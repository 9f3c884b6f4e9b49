//! `narthex scraper`: discovers targets and scrapes its share of them.

use std::sync::Arc;
use std::time::Duration;

use active_config::{ConfigSource, SupportedParts};
use anyhow::Context;
use clap::Args;
use cluster::Role;
use covering::{Covering, CoveringInputs, CoveringService};
use futures::FutureExt;
use grpc::ScraperService;
use process::task;
use scraper::{Scraper, ShareInputs};
use tracing::warn;

use super::wiring::scraper_limits;
use crate::flags::{ConfigFlags, FeatureFlags, FlagValues, KubernetesFlags, MemoryFlags, NodeFlags, scrape_features};
use crate::node::{self, ClusterLink, NodeMode, RunningNode, Setup};

/// A scraper joins the cluster when it has discovered its targets, or after this time.
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Maximum time that an all-in-one node keeps scraping when it stops. Its ingester's group is degraded afterwards, and
/// supervisors give the node a minute or more.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(30);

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
    let setup = Setup::for_role(Role::Scraper, &flags.node, values, flags.memory.open(limits::MemoryRole::Scraper));
    let source =
        ConfigSource { scrape_features: scrape_features(&flags.features.enable_feature), ..flags.config.source() };
    node::run(setup.with_config(&flags.config, source, SupportedParts::default()), async |node| add(node, flags).await)
}

pub(super) async fn add(node: &mut RunningNode, flags: &ScraperFlags) -> anyhow::Result<()> {
    let settings = node.scraper_settings(&flags.kubernetes).await?;
    let limits = scraper_limits(&node.process.memory);
    let writer = node.writer();
    let scraper = match &node.mode {
        NodeMode::Single(local) => Scraper::new(writer, settings, limits, &node.process, local.cluster),
        NodeMode::Cluster(member) => {
            // A clock that is ahead would put samples into the future, and remote write destinations would then reject
            // current samples.
            let clock = member.clock.clone();
            let process = process::Process { clock: Arc::new(move || clock.now()), ..node.process.clone() };
            let me = member.own.replica.node.clone();
            let covering = Covering::new(CoveringInputs {
                me: me.clone(),
                process: rand::random(),
                map: member.held.clone(),
                transport: member.covering_transport(),
                clock: process.clock.clone(),
                stalls: member.stalls.clone(),
            });
            task::spawn_on(&member.membership, "covering", covering.clone().run());
            node.parts.services.add_service(CoveringService::server(&member.own.cluster, &me, covering.clone()));
            let sharing = ShareInputs { me, map: node.map.clone(), covering };
            Scraper::in_cluster(writer, settings, limits, &process, sharing)
        }
    };
    let scraper = Arc::new(scraper.context("start the scraper")?);
    node.reload(|reloaders| reloaders.with("scrape_configs", scraper.clone()));
    node.parts.scraper = Some(scraper.clone());
    match node.mode.clone() {
        NodeMode::Single(_) => {
            if let Some(rules) = &node.parts.rules {
                task::spawn(
                    "reports of unwritten scrapes",
                    scraper.unwritten().report_within_process(rules.on_unwritten_report()),
                );
            }
            node.parts.wind_down.push(Box::pin(async move { scraper.stop().map(Ok).await }));
        }
        NodeMode::Cluster(member) => share_targets(node, &member, scraper),
    }
    Ok(())
}

fn share_targets(node: &mut RunningNode, member: &ClusterLink, scraper: Arc<Scraper>) {
    let replies = node.process.memory.budget(limits::MemoryPurpose::Queries);
    node.parts.services.add_service(ScraperService::server(member.own.clone(), scraper.clone(), replies));
    member.connections.set_own(&member.own.replica, |own| own.scraper = Some(scraper.clone()));
    let reported = scraper.clone();
    node.parts.status.push(Box::new(move |status| {
        status.work.jobs = reported.job_targets();
        status.work.summary.get_or_insert_default().targets = status.work.jobs.iter().map(|job| job.scraped).sum();
    }));
    let discovering = scraper.clone();
    node.parts.on_configured.push(Box::pin(async move {
        if tokio::time::timeout(DISCOVERY_TIMEOUT, discovering.discovered()).await.is_err() {
            warn!("discovery of some jobs takes long; their targets come later");
        }
        Ok(())
    }));
    // Scrapes until the other scrapers must have the new cluster map, and one interval longer.
    let time_max = if node.has_all_roles() { HANDOVER_TIMEOUT } else { Duration::MAX };
    let mut skips_handover = member.skips_handover.subscribe();
    node.parts.wind_down.push(Box::pin(async move {
        tokio::select! {
            // Cancel-safe because `stop` ends all loops.
            () = scraper.leave() => {}
            _ = tokio::time::timeout(time_max, process::stopped(&mut skips_handover)) => scraper.stop().await,
        }
        Ok(())
    }));
}
