//! `narthex ruler`: a voter of the control plane. With a configuration, it also evaluates its share of the rules.

use std::sync::Arc;
use std::time::Duration;

use active_config::{ActiveConfig, SupportedParts};
use anyhow::{Context, bail};
use clap::Args;
use cluster::{ClusterMap, Incarnation, LeaseTimes, Replica, Role};
use control_plane::Config;
use data_dir::DataDir;
use grpc::{Connections, Own, UsageService};
use model::DurationMs;
use process::Process;
use querier::UsageKeeper;
use rule_runner::{Components, Manager};
use ruler::Ruler;
use tenant_access::Access;
use tonic::service::Routes;
use tracing::info;

use super::read_path::{OwnStorage, ReadInputs, ReadPath};
use super::wiring::{cluster_reader, expect_scraper, writer_reloader, writer_to};
use crate::environment;
use crate::flags::{
    ConfigFlags, FlagValues, ForeignFlags, KubernetesFlags, NodeFlags, QueryFlags, RuleFlags, duration, duration_text,
    reload_together,
};
use crate::route_log::log_routes;
use crate::startup::{self, CloseListeners, RunningProcess};
use crate::status::{config_routes, problem_routes, process_routes, register_process};

/// The minimum of `--cluster.move-after`. Nodes get a new cluster map within milliseconds while they reach a ruler.
const MOVE_AFTER_MIN: Duration = Duration::from_secs(5);

const CONFIG_HELP: &str = "Configuration in the format of prometheus.yml, the same for all rulers: rule_files and \
    alerting are read. Without it, the ruler evaluates no rules";

#[derive(Args, Debug, Clone)]
#[command(mut_arg("config_file", |flag| flag.help(CONFIG_HELP).default_value(None)))]
pub(crate) struct RulerFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    /// Ingesters that hold each sample. Read at the cluster's birth only.
    #[arg(long = "cluster.replication-factor", value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(crate) replication_factor: u8,
    /// Partitions of the series: a power of two, about five for each group of ingesters that the cluster will ever have.
    /// Read at the cluster's birth only.
    #[arg(long = "cluster.partitions", value_name = "N", default_value_t = 64, value_parser = partition_count)]
    pub(crate) partition_count: u32,
    /// Ingesters to wait for before partitions are placed over them. Read at the cluster's birth only.
    #[arg(long = "cluster.bootstrap-ingesters", value_name = "N", default_value_t = 3)]
    pub(crate) bootstrap_ingesters: u32,
    /// After an upgrade, how long all nodes must have run the new version before the cluster uses what older ones do
    /// not read. Until then nodes can go back.
    #[arg(long = "cluster.downgrade-window", value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub(crate) downgrade_window: Duration,
    #[command(flatten)]
    pub(crate) config: ConfigFlags,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
    #[command(flatten)]
    pub(crate) foreign: ForeignFlags,
    #[command(flatten)]
    pub(crate) kubernetes: KubernetesFlags,
    /// After how long without a sign of life an ingester is lost, and replaced by a spare. Set it higher before long
    /// maintenance.
    #[arg(long = "cluster.replace-after", value_name = "DURATION", default_value = "5m", value_parser = duration)]
    pub(crate) replace_after: Duration,
    /// How long all nodes have to learn that partitions move to another group, before they do. Clocks must differ by
    /// less.
    #[arg(long = "cluster.move-after", value_name = "DURATION", default_value = "2m", value_parser = duration)]
    pub(crate) move_after: Duration,
}

fn partition_count(text: &str) -> anyhow::Result<u32> {
    match text.parse::<u32>() {
        Ok(count) if count.is_power_of_two() && count <= ClusterMap::PARTITIONS_MAX => Ok(count),
        _ => bail!("expected a power of two up to {}", ClusterMap::PARTITIONS_MAX),
    }
}

pub(crate) fn run(flags: &RulerFlags, values: FlagValues) -> anyhow::Result<()> {
    startup::block_on(serve(flags, values))
}

async fn serve(flags: &RulerFlags, values: FlagValues) -> anyhow::Result<()> {
    let process = crate::environment::process(flags.query.memory.open(limits::Role::Ruler));
    let supported = SupportedParts { rules: true, ..SupportedParts::default() };
    let load = |_| ConfigFlags::load_source(flags.config.source(), supported, &process);
    let active_config = flags.config.config_file.as_ref().map(load).transpose()?;
    let access = flags.node.tenants.open(&process)?;
    let data = DataDir::open(&flags.node.storage.path)?;
    data_dir::claim_for_role(&flags.node.storage.path, Role::Ruler.as_str())?;
    let config = control_plane_config(flags, data.incarnation, &process).await?;
    register_process(&process.metrics, Some(&flags.node.storage.path));
    let http = startup::listen_http(&flags.node.web, &access, &process).await?;
    let dialer = config.dialer.clone();
    let usage = UsageKeeper::open(Some(&flags.node.storage.path), &process.memory);
    let replica = Replica { node: config.node.clone(), incarnation: config.incarnation };
    let mut services = Routes::builder();
    services.add_service(UsageService::server(Own { cluster: config.cluster.clone(), replica }, usage.clone()));
    let mut ruler = Ruler::start(config, services, &process).await?;
    let connections = Connections::new(&flags.node.cluster_name, dialer, ruler.map(), grpc::Limits::default());
    usage.join(flags.node.node_id.clone(), Role::Ruler, connections.clone());
    access.follow_map(ruler.map());
    ruler.report_tenants(Arc::new(access.clone()));
    let mut running = RunningProcess::new(Some(data), CloseListeners::AfterWindDown);
    drop(tokio::spawn(usage.clone().run(running.stopped.clone())));
    let routes = match active_config {
        None => {
            info!("this ruler evaluates no rules, because it has no --config.file");
            process_routes(values, None)
        }
        Some(config) => {
            reload_together(&config, &access);
            let node = RulerNode { connections, access: &access, running: &running, process: &process, usage: &usage };
            let rules = start_rules(flags, &mut ruler, &config, node).await?;
            let api = if flags.rules.enable_rules_api {
                ruler.rules_api(rules, config.clone())
            } else {
                ruler::rules_api_off()
            };
            config_routes(values, config, running.stop.clone(), flags.config.enable_lifecycle).merge(api)
        }
    };
    let routes = routes.merge(problem_routes(&process, &flags.node.web.given));
    let routes = ruler.router().merge(routes);
    log_routes(&routes);
    let routes = web_ui::in_front_of(routes, &flags.node.web.page_title);
    running.serve_http(http, ruler.with_links_to_querier(routes));
    running.wait(startup::stop_signal()).await?;
    let save = async {
        usage.save().await;
        Ok(())
    };
    running.stop(ruler.stop(), save).await
}

async fn control_plane_config(
    flags: &RulerFlags,
    incarnation: Incarnation,
    process: &Process,
) -> anyhow::Result<Config> {
    if flags.bootstrap_ingesters < u32::from(flags.replication_factor) {
        bail!("--cluster.bootstrap-ingesters must be at least --cluster.replication-factor");
    }
    let lease_times = LeaseTimes { lost_after: flags.replace_after, ..LeaseTimes::default() };
    if lease_times.lost_after < lease_times.lease {
        bail!(
            "--cluster.replace-after must be at least {}: until then, a node may only be slow",
            duration_text(lease_times.lease)
        );
    }
    if flags.move_after < MOVE_AFTER_MIN {
        bail!("--cluster.move-after must be at least {}: nodes need time to learn it", duration_text(MOVE_AFTER_MIN));
    }
    let (grpc_listen, address) = flags.node.grpc_addresses()?;
    let (server_tls, dialer) = flags.node.grpc_tls(process)?;
    Ok(Config {
        program: crate::environment::program(),
        cluster: flags.node.cluster_name.clone(),
        node: flags.node.node_id.clone(),
        zone: flags.node.zone().await?,
        incarnation,
        storage: flags.node.storage.path.clone(),
        grpc_listen,
        address,
        control_plane: flags.node.control_plane.clone(),
        replication_factor: flags.replication_factor,
        bootstrap_ingesters: flags.bootstrap_ingesters,
        partition_count: flags.partition_count,
        lease_times,
        downgrade_window: flags.downgrade_window,
        move_lead: DurationMs(i64::try_from(flags.move_after.as_millis()).unwrap_or(i64::MAX)),
        evaluates_rules: flags.config.config_file.is_some(),
        server_tls,
        dialer,
    })
}

/// The parts that a ruler has with or without rules.
struct RulerNode<'a> {
    connections: Arc<Connections>,
    access: &'a Access,
    running: &'a RunningProcess,
    process: &'a Process,
    usage: &'a UsageKeeper,
}

/// Starts to evaluate the rules that the cluster assigns. They read and write as queriers and distributors do.
async fn start_rules(
    flags: &RulerFlags,
    ruler: &mut Ruler,
    active_config: &Arc<ActiveConfig>,
    node: RulerNode<'_>,
) -> anyhow::Result<Arc<Manager>> {
    let RulerNode { connections, access, running, process, usage } = node;
    let cluster = cluster_reader(ruler.map(), connections.clone(), process, active_config);
    // No page cache: it could fill the disk of the Raft log.
    let buckets = flags.foreign.open(None, process)?;
    let writer = writer_to(ruler.map(), connections, process, active_config);
    expect_scraper(ruler.map(), process, active_config);
    let discovery = environment::discovery();
    discovery.report_problems(&process.health);
    flags.kubernetes.follow(active_config, &discovery).await?;
    let options = flags.rules.options(&flags.node.web, &flags.query, &flags.query.api_options(active_config));
    let inputs = ReadInputs {
        own: OwnStorage::of_cluster(cluster, ruler.map()),
        buckets,
        flags: &flags.query,
        folder: &flags.node.storage.path,
        active_config,
        tenants: access.tenants(),
        process,
    };
    let reads = ReadPath::open(inputs).await?;
    let components = Components {
        state: ruler.alert_state(),
        active_config,
        evaluator: reads
            .evaluator
            .over(reads.store_for_rules())
            .with_precedence()
            .with_rule_usage(usage.table().clone()),
        writer: writer.clone(),
        stored: ruler.stored_rules(),
        tenants: access.tenants().clone(),
        discovery,
        process,
    };
    let rules = Manager::open(options, components).context("open the state of alerts")?;
    let reloaders = writer_reloader(&writer).with("endpoints", reads.endpoints).with("rules", rules.clone());
    active_config.start(reloaders, running.stopped.clone()).await?;
    if flags.node.web.external_url.as_deref().is_none_or(str::is_empty) {
        ruler.link_alerts_to_querier();
    }
    ruler.evaluate(rules.clone(), running.stopped.clone());
    Ok(rules)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn partitions_are_a_power_of_two_that_the_map_allows() {
        let parsed = ["1", "1024", "4096", "0", "200", "8192", "many"].map(|text| partition_count(text).ok());
        assert_eq!(parsed, [Some(1), Some(1024), Some(4096), None, None, None, None]);
    }
}
