//! `narthex all`: all roles in one process.

mod cluster_status;
mod local_administration;
mod local_compactor;
mod local_control_plane;
mod local_members;

use std::sync::Arc;
use std::time::Duration;

use anyhow::Context;
use cluster::{Feature, Features};
use deletions::{Deletions, WithoutDeleted};
use distributor::Distributor;
use evaluator::Evaluator;
use ingester::{Closer, Recent, ReplayProgress};
use model::DurationMs;
use querier::{Administration, Api, ApiOptions, ApiSources};
use scraper::Scraper;
use server::{Metrics, clock};
use storage::{Queryable, Union};
use tokio::sync::Notify;
use tracing::info;
use writer::Writer;

use super::scraper::{scraper_environment, scraper_limits};
use crate::active_config::{ActiveConfig, Components, Source};
use crate::flags::{AllFlags, CONCURRENT_RULES};
use crate::rule_config::{RaftRuleConfig, propose_to};
use crate::rules::{self, AlertState, Rules};
use crate::settled_time::SettledTime;
use crate::startup::{CloseListeners, RunningProcess, block_on, listen_http, stop_signal};
use crate::startup_router::StartupRouter;
use crate::state::{LocalSources, RecentSamples, State, StateLifecycle};
use crate::storage_parts::{self, IngesterOptions, SNAPSHOT_INTERVAL};
use crate::upkeep::{BucketStatus, Upkeep, UpkeepMetrics};
use crate::{configuration, data_dir, import, process_metrics, remote_write, writer_metrics};
use local_administration::LocalAdministration;
use local_compactor::LocalCompactor;
use local_members::LocalMembers;

/// How long `/-/ready` waits for the list of blocks in a remote bucket. Samples are accepted before.
const BLOCKS_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum size of the log without what waits for `remote_write`.
const LOG_BYTES_MAX: u64 = 4 << 30;

pub(crate) fn run(flags: &AllFlags) -> anyhow::Result<()> {
    block_on(serve(flags))
}

async fn serve(flags: &AllFlags) -> anyhow::Result<()> {
    let metrics = Metrics::default();
    // Mistakes of the user are reported before anything starts.
    flags.check()?;
    let (retention, retention_size) = (flags.retention_time, flags.retention_size);
    let source = Source { file: flags.config_file.clone(), retention, retention_size };
    let active_config = ActiveConfig::load(source, &metrics)?;
    configuration::check_supported(&active_config.config()).map_err(anyhow::Error::msg)?;
    let data = data_dir::open(&flags.storage_path)?;
    let time = SettledTime::open(&flags.storage_path)?;
    let bucket = storage_parts::open_bucket(flags.objstore_config_file.as_deref(), &flags.storage_path)?;
    let http = listen_http(&flags.web).await?;
    let progress = ReplayProgress::default();
    let startup_router = StartupRouter::new(progress.clone(), &flags.web.page_title);
    let incarnation = data.incarnation;
    let mut process = RunningProcess::new(Some(data), CloseListeners::First);
    process.serve_http(http, startup_router.router());
    let stopped = process.stopped.clone();

    let features = if flags.enable_rules_api { Features::default().with(Feature::Rules) } else { Features::default() };
    let control_plane = control_plane::open(&flags.storage_path, incarnation, features).await?;
    let options = IngesterOptions {
        storage: &flags.storage_path,
        replica: control_plane::replica(incarnation)?,
        entry: control_plane::group(&control_plane)?,
        partition_count: control_plane::PARTITION_COUNT,
        wal_sync: flags.wal_sync,
        log_bytes_max: Some(LOG_BYTES_MAX.saturating_add(flags.remote_write.backlog_bytes())),
        progress: progress.clone(),
        time: time.clone(),
    };
    let ingester = storage_parts::open_ingester(options, &active_config).await?;
    let forwarder = remote_write::open(&ingester, &flags.storage_path, flags.remote_write.options(), &metrics).await?;
    control_plane::record_losses(&control_plane, &ingester, clock::now()).await?;
    let members = Arc::new(LocalMembers::new(&ingester));
    let limits = writer_limits(active_config.window());
    let writer = Writer::new(rand::random(), control_plane.map(), members.clone(), limits);
    let writer = Arc::new(writer.with_settled_clock(time.clock()));
    let blocks = storage_parts::open_blocks(bucket).await?;
    let cluster = control_plane.map().borrow().cluster().context("the cluster map has no cluster id")?;
    let uploads = import::run(&flags.storage_path, &blocks, &writer, cluster, progress).await?;
    let settings = scraper_environment();
    active_config.read_monitors(&flags.kubernetes, &settings.discovery).await?;
    let scraper = Scraper::new(writer.clone(), settings.clone(), scraper_limits(), &metrics);
    let scraper = Arc::new(scraper.context("start the scraper")?);
    let distributor = Distributor::new(writer.clone(), distributor::Limits::default(), &metrics);
    process_metrics::register(&metrics, &ingester, &flags.storage_path);
    writer_metrics::register(&metrics, &writer);
    let compactor_metrics = compactor::Metrics::default();
    metrics.register(|registry| compactor_metrics.register(registry));
    let upkeep_metrics = UpkeepMetrics::new(&metrics, &blocks, &active_config);
    let bucket_status = BucketStatus::default();
    let recent = RecentSamples::Local { ingester: ingester.clone(), bucket: bucket_status.clone(), time: time.clone() };
    let state = Arc::new(State::new(flags.as_map(), active_config.clone(), recent, process.stop.clone()));
    let local_sources = Arc::new(LocalSources { scraper: scraper.clone(), ingester: ingester.clone() });
    let scratch = flags.storage_path.join("cut");
    let record_loss = control_plane::record_loss(&control_plane, &ingester)?;
    let closer = Closer::new(ingester.clone(), members, blocks.clone(), scratch, cluster, record_loss);
    let recent = Recent { ingester: ingester.clone(), blocks: blocks.clone(), closed: closer.closed() };
    let mut stores: Vec<Arc<dyn Queryable>> = vec![Arc::new(recent), blocks.clone()];
    stores.extend(uploads.iter().map(|uploads| uploads.clone() as Arc<dyn Queryable>));
    let store = Arc::new(WithoutDeleted::new(Arc::new(Union::new(stores)), Deletions::new(control_plane.map())));
    let evaluator = flags.query.evaluator(store.clone(), &flags.storage_path)?;
    let options = ApiOptions { cors_origin: flags.api.cors_origin()?, ..flags.query.api_options(&active_config)? };
    let rules = Rules::open(rules::RuleDependencies {
        flags: &flags.rules,
        external_url: flags.web.external_url(),
        state: AlertState::Folder(&flags.storage_path.join("alerts")),
        active_config: &active_config,
        // Rules share the threads of other queries, but have their own queue, so that dashboards do not delay alerts.
        evaluator: Evaluator::new(store, evaluator.pool().clone(), *evaluator.limits()).with_metrics_of(&evaluator),
        writer: writer.clone(),
        stored: control_plane.stored_rules(),
        discovery: settings.discovery,
        queries: &options,
        is_concurrent: flags.query.enables(CONCURRENT_RULES),
        metrics: &metrics,
    })?;
    let compact = Arc::new(Notify::new());
    let progress = compactor::Progress::default();
    let compactor = LocalCompactor {
        flags,
        blocks: blocks.clone(),
        active_config: active_config.clone(),
        cluster,
        incarnation,
        time: time.clone(),
        control_plane: control_plane.clone(),
        wake: compact.clone(),
        metrics: compactor_metrics,
        progress: progress.clone(),
    };
    let compactor = compactor.open();
    let sources = sources(&state, &local_sources, &rules, metrics);
    let administration = LocalAdministration {
        control_plane: control_plane.clone(),
        ingester: ingester.clone(),
        blocks: blocks.clone(),
        snapshots: flags.storage_path.join("snapshots"),
        compact: compact.clone(),
    };
    let administration = flags.api.enable_admin_api.then(|| Arc::new(administration) as Arc<dyn Administration>);
    let api = Api::new(evaluator, sources, ApiOptions { administration, ..options });

    let shown_bucket = flags.objstore_config_file.is_some().then(|| bucket_status.clone());
    let cluster_status = cluster_status::routes(shown_bucket, flags.merges_blocks().then_some(progress));
    let mut routes = Arc::new(api).router().merge(distributor.router()).merge(cluster_status);
    if flags.enable_rules_api {
        let (rules, active_config) = (rules.clone(), active_config.clone());
        let options = Box::new(move || rules.load_options(&active_config.config()));
        let (stored, propose) = (control_plane.stored_rules(), propose_to(control_plane.clone()));
        let store = RaftRuleConfig { stored, propose, options };
        routes = routes.merge(querier::rule_config_routes(Arc::new(store)));
    }
    startup_router.set_routes(routes);
    let upkeep = Upkeep {
        closer,
        active_config: active_config.clone(),
        blocks: blocks.clone(),
        compact: Some(compact),
        bucket_status,
        metrics: upkeep_metrics,
    };
    let mut background = vec![
        tokio::spawn(ingester.clone().snapshot_loop(SNAPSHOT_INTERVAL, stopped.clone())),
        tokio::spawn(upkeep.run(stopped.clone())),
        tokio::spawn(compactor.run(stopped.clone())),
        tokio::spawn(time.keep(stopped.clone())),
        tokio::spawn(active_config.clone().reload_on_sighup(stopped.clone())),
        tokio::spawn(active_config.clone().reload_on_change(flags.reload_interval(), stopped.clone())),
        tokio::spawn(active_config.clone().follow_monitors(stopped.clone())),
        tokio::spawn(rules.clone().run(stopped.clone())),
        tokio::spawn(rules.clone().follow_stored(stopped.clone())),
    ];
    if let Some(uploads) = uploads {
        let (storage, stop) = (flags.storage_path.clone(), stopped.clone());
        background.push(tokio::spawn(import::upload(storage, uploads, blocks.clone(), stop)));
    }
    active_config
        .start(Components {
            scraper: Some(scraper.clone()),
            writer: Some(writer),
            rules: Some(rules.clone()),
            forwarder: Some(forwarder.clone()),
            expires_blocks: true,
            has_blocks_on_disk: flags.objstore_config_file.is_none(),
        })
        .await?;
    // Clients send queries when `/-/ready` succeeds. Most buckets are listed by then, so that the results are complete.
    drop(tokio::time::timeout(BLOCKS_TIMEOUT, blocks.until_refreshed()).await);
    state.set_ready();
    info!("ready");

    process.wait(stop_signal()).await?;
    let wind_down = async {
        rules.stop().await;
        scraper.stop().await;
        // Last, so that the samples of the others are sent, too.
        forwarder.stop().await;
    };
    let stop_role = async {
        for task in background {
            task.await?;
        }
        tokio::task::spawn_blocking(move || ingester.stop()).await?;
        control_plane.shutdown().await;
        anyhow::Ok(())
    };
    process.stop(wind_down, stop_role).await
}

/// The only replica may use the whole limit for batches in flight: there are no other replicas that could need a part
/// of it.
fn writer_limits(window: DurationMs) -> writer::Limits {
    let mut in_flight = replication::writer::Limits::default();
    in_flight.replica_bytes_max = in_flight.in_flight_bytes_max;
    writer::Limits { window, in_flight, ..writer::Limits::default() }
}

fn sources(state: &Arc<State>, local_sources: &Arc<LocalSources>, rules: &Arc<Rules>, metrics: Metrics) -> ApiSources {
    ApiSources {
        status: state.clone(),
        lifecycle: Arc::new(StateLifecycle(state.clone())),
        targets: Some(local_sources.clone()),
        metadata: Some(local_sources.clone()),
        exemplars: Some(local_sources.clone()),
        rules: Some(rules.clone()),
        metrics,
    }
}

#[cfg(test)]
mod tests;
