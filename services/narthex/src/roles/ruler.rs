//! `narthex ruler`: a voter of the control plane. With a configuration, it also evaluates its share of the rules.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::bail;
use clap::Args;
use cluster::{LeaseTimes, Replica};
use control_plane::{Config, Ruler};
use deletions::{Deletions, WithoutDeleted};
use fanout::Timing;
use futures::FutureExt;
use grpc::{Connections, Own, RulesService};
use membership::CallError;
use model::DurationMs;
use proto::Dialer;
use role_api::{Answer, EvaluatingNode, RulerStatus};
use rule_runner::{ClusterRuler, Propose, ProposeError};
use server::{Metrics, clock};
use tonic::service::Routes;
use tracing::info;

use super::distributor::writer_to;
use crate::active_config::{ActiveConfig, Components, Source};
use crate::flags::{
    CONCURRENT_RULES, KubernetesFlags, NodeFlags, QueryFlags, RULES_API_FLAG, ReloadFlags, RuleFlags, duration,
    duration_text, to_map,
};
use crate::process::{self, ProcessStatus};
use crate::rule_config::{RaftRuleConfig, propose_by};
use crate::rules::{AlertState, RuleDependencies, Rules};
use crate::startup::{self, CloseListeners, RunningProcess};
use crate::{configuration, data_dir, lifecycle, machine_metrics, node};

/// Stored in the cluster map when the cluster is created; later changes have no effect.
const PARTITION_COUNT: u32 = 64;

/// A ruler without contact to the leader for longer gives up its rule groups. An election takes less.
const MAP_AGE_MAX: Duration = Duration::from_secs(20);

/// The minimum of `--cluster.move-after`. Nodes get a new cluster map within milliseconds while they reach a ruler.
const MOVE_AFTER_MIN: Duration = Duration::from_secs(5);

#[derive(Args, Debug, Clone)]
pub(crate) struct RulerFlags {
    #[command(flatten)]
    pub(crate) node: NodeFlags,
    /// Ingesters that hold each sample. Read at the cluster's birth only.
    #[arg(long = "cluster.replication-factor", value_name = "N", default_value_t = 3, value_parser = clap::value_parser!(u8).range(1..=3))]
    pub(crate) replication_factor: u8,
    /// Ingesters to wait for before partitions are placed over them. Read at the cluster's birth only.
    #[arg(long = "cluster.bootstrap-ingesters", value_name = "N", default_value_t = 3)]
    pub(crate) bootstrap_ingesters: u32,
    /// After an upgrade, how long all nodes must have run the new version before the cluster uses what older ones do
    /// not read. Until then nodes can go back.
    #[arg(long = "cluster.downgrade-window", value_name = "DURATION", default_value = "1h", value_parser = duration)]
    pub(crate) downgrade_window: Duration,
    /// Configuration in the format of prometheus.yml, the same for all rulers: `rule_files` and `alerting` are read.
    /// Without it, the ruler evaluates no rules.
    #[arg(long = "config.file", value_name = "FILE")]
    pub(crate) config_file: Option<PathBuf>,
    #[command(flatten)]
    pub(crate) reload: ReloadFlags,
    /// Let users create and delete rules with Mimir's ruler API.
    #[arg(long = "web.enable-rules-api")]
    pub(crate) enable_rules_api: bool,
    #[command(flatten)]
    pub(crate) query: QueryFlags,
    #[command(flatten)]
    pub(crate) rules: RuleFlags,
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

impl RulerFlags {
    /// Names and values for `/api/v1/status/flags`.
    pub(crate) fn as_map(&self) -> BTreeMap<String, String> {
        let file = self.config_file.as_deref().unwrap_or(Path::new(""));
        let mut flags = self.node.as_pairs();
        flags.push(("cluster.replication-factor", self.replication_factor.to_string()));
        flags.push(("cluster.bootstrap-ingesters", self.bootstrap_ingesters.to_string()));
        flags.push(("cluster.downgrade-window", duration_text(self.downgrade_window)));
        flags.push(("config.file", file.to_string_lossy().into_owned()));
        flags.push((RULES_API_FLAG, self.enable_rules_api.to_string()));
        flags.extend(self.reload.as_pairs());
        flags.extend(self.query.as_pairs());
        flags.extend(self.rules.as_pairs());
        flags.extend(self.kubernetes.as_pairs());
        flags.push(("cluster.replace-after", duration_text(self.replace_after)));
        flags.push(("cluster.move-after", duration_text(self.move_after)));
        to_map(flags)
    }
}

pub(crate) fn run(flags: &RulerFlags) -> anyhow::Result<()> {
    startup::block_on(serve(flags))
}

async fn serve(flags: &RulerFlags) -> anyhow::Result<()> {
    if flags.bootstrap_ingesters < u32::from(flags.replication_factor) {
        bail!("--cluster.bootstrap-ingesters must be at least --cluster.replication-factor");
    }
    let metrics = Metrics::default();
    process::register_build_info(&metrics);
    let source = flags.config_file.as_deref().map(Source::for_node);
    let active_config = source.map(|source| ActiveConfig::load(source, &metrics)).transpose()?;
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
    let (server_tls, client_tls) = node::grpc_tls(&flags.node)?;
    let data = data_dir::open(&flags.node.storage_path)?;
    machine_metrics::register(&metrics, Some(&flags.node.storage_path));
    let http = startup::listen_http(&flags.node.web).await?;
    let dialer = Dialer::new(client_tls.clone());
    let config = Config {
        cluster: flags.node.cluster_name.clone(),
        node: flags.node.node_id.clone(),
        zone: flags.node.zone().await?,
        incarnation: data.incarnation,
        storage: flags.node.storage_path.clone(),
        grpc_listen,
        address,
        control_plane: flags.node.control_plane.clone(),
        replication_factor: flags.replication_factor,
        bootstrap_ingesters: flags.bootstrap_ingesters,
        partition_count: PARTITION_COUNT,
        lease_times,
        downgrade_window: flags.downgrade_window,
        move_lead: DurationMs(i64::try_from(flags.move_after.as_millis()).unwrap_or(i64::MAX)),
        evaluates_rules: active_config.is_some(),
        server_tls,
        client_tls,
    };
    let started_rules = Arc::new(StartedRules::default());
    let replica = Replica { node: flags.node.node_id.clone(), incarnation: data.incarnation };
    let mut services = Routes::builder();
    services.add_service(RulesService::server(
        Own { cluster: flags.node.cluster_name.clone(), replica },
        started_rules.clone(),
    ));
    let ruler = Ruler::start(config, services, &metrics).await?;
    let mut process = RunningProcess::new(Some(data), CloseListeners::AfterWindDown);
    let (status, rules) = match active_config {
        None => {
            info!("this ruler evaluates no rules, because it has no --config.file");
            (process::routes(ProcessStatus::new(flags.as_map(), None)), None)
        }
        Some(active_config) => {
            let rules = start_rules(flags, &ruler, dialer, &active_config, &metrics).await?;
            drop(started_rules.0.set(rules.clone()));
            let running = tokio::spawn(rules.clone().run(process.stopped.clone()));
            drop(tokio::spawn(rules.clone().follow_stored(process.stopped.clone())));
            let stopped = process.stopped.clone();
            drop(tokio::spawn(active_config.clone().reload_on_sighup(stopped.clone())));
            drop(tokio::spawn(active_config.clone().reload_on_change(flags.reload.interval(), stopped)));
            drop(tokio::spawn(active_config.clone().follow_monitors(process.stopped.clone())));
            let (stop, enable_lifecycle) = (process.stop.clone(), flags.query.enable_lifecycle);
            let mut routes = lifecycle::routes(flags.as_map(), active_config.clone(), stop, enable_lifecycle);
            if flags.enable_rules_api {
                let rules = rules.clone();
                let store = RaftRuleConfig {
                    stored: ruler.node().stored_rules(),
                    propose: propose_by(ruler.reporter()),
                    options: Box::new(move || rules.load_options(&active_config.config())),
                };
                routes = routes.merge(querier::rule_config_routes(Arc::new(store)));
            }
            (routes, Some((rules, running)))
        }
    };
    process.serve_http(http, web_ui::in_front_of(ruler.router().merge(status), &flags.node.web.page_title));
    process.wait(startup::stop_signal()).await?;
    let wind_down = async {
        if let Some((rules, running)) = rules {
            // The task only fails if it panics, which is logged.
            drop(running.await);
            rules.stop().await;
        }
        ruler.stop().await;
    };
    process.stop(wind_down, async { Ok(()) }).await
}

/// The rules of this process, for queriers. They start after the gRPC listener.
#[derive(Default)]
struct StartedRules(OnceLock<Arc<Rules>>);

impl EvaluatingNode for StartedRules {
    fn status(&self) -> Answer<RulerStatus> {
        let status = self.0.get().map(|rules| rules.status()).unwrap_or_default();
        futures::future::ready(Ok(status)).boxed()
    }
}

/// Starts to evaluate the rules that the cluster assigns. They read and write as queriers and distributors do.
async fn start_rules(
    flags: &RulerFlags,
    ruler: &Ruler,
    dialer: Dialer,
    active_config: &Arc<ActiveConfig>,
    metrics: &Metrics,
) -> anyhow::Result<Arc<Rules>> {
    let map = ruler.node().map();
    let connections = Connections::new(&flags.node.cluster_name, dialer, map.clone(), grpc::Limits::default());
    let fanout_metrics = fanout::Metrics::default();
    metrics.register(|registry| fanout_metrics.register(registry));
    let timing = Timing { recent: active_config.window(), ..Timing::default() };
    let (members, stores) = (connections.clone(), connections.clone());
    let cluster = fanout::Cluster::new(map.clone(), members, stores, timing, Arc::new(clock::now), fanout_metrics);
    let store = WithoutDeleted::new(Arc::new(cluster), Deletions::new(map.clone()));
    let writer = writer_to(map.clone(), connections, metrics, active_config);
    let reporter = ruler.reporter();
    let cluster_ruler = ClusterRuler {
        replica: reporter.replica(),
        process: rand::random(),
        map,
        rule_groups: ruler.node().rule_groups(),
        is_current: {
            let node = ruler.node();
            Box::new(move || node.map_age().is_some_and(|age| age < MAP_AGE_MAX))
        },
        propose: propose(reporter),
    };
    let discovery = configuration::discovery_outside();
    active_config.read_monitors(&flags.kubernetes, &discovery).await?;
    let rules = Rules::open(RuleDependencies {
        flags: &flags.rules,
        external_url: flags.node.web.external_url(),
        state: AlertState::Cluster(cluster_ruler),
        active_config,
        evaluator: flags.query.evaluator(Arc::new(store), &flags.node.storage_path)?,
        writer: writer.clone(),
        stored: ruler.node().stored_rules(),
        discovery,
        queries: &flags.query.api_options(active_config)?,
        is_concurrent: flags.query.enables(CONCURRENT_RULES),
        metrics,
    })?;
    active_config
        .start(Components { writer: Some(writer), rules: Some(rules.clone()), ..Components::default() })
        .await?;
    Ok(rules)
}

/// Sends commands about rules to the leader of the control plane.
fn propose(reporter: membership::Reporter) -> Propose {
    Arc::new(move |command| {
        let reporter = reporter.clone();
        async move {
            reporter.report_rules(&command).await.map_err(|error| match error {
                CallError::Refused(status) => ProposeError::Refused(status.message().to_owned()),
                CallError::Unavailable(last) => {
                    ProposeError::NoLeader(last.map(|status| status.message().to_owned()).unwrap_or_default())
                }
            })
        }
        .boxed()
    })
}
