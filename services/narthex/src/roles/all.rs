//! `narthex all`: all roles in one process. With `--cluster.control-plane`, it is an [`equal_node`] of a cluster.

mod cluster_status;
mod equal_node;
mod flags;
mod local_administration;
mod local_control_plane;
mod local_sources;
mod local_storage;
mod taking_over;

use std::sync::Arc;
use std::time::Duration;

use active_config::{ActiveConfig, Cause, Reloaders, SupportedParts};
use anyhow::Context;
use axum::Router;
use compactor::BlockLocation;
use config::Config;
use data_dir::DataDir;
use distributor::Distributor;
use evaluator::Evaluator;
use global_view::{Endpoints, ForeignBuckets};
use ingester::ReplayProgress;
use process::{Process, clock};
use querier::{Administration, Api, ApiOptions, ApiSources, UsageKeeper};
use rule_runner::{AlertState, Components, Manager};
use scraper::Scraper;
use tenant_access::Access;
use tokio::sync::watch;
use tracing::info;

use super::read_path::{ReadInputs, ReadPath};
use super::wiring::{otlp_reloader, scraper_environment, scraper_limits, writer_reloader};
use crate::environment;
use crate::flags::{ConfigFlags, FlagValues, UploadInputs, reload_together};
use crate::startup::{CloseListeners, RunningProcess, block_on, listen_http, listen_otlp, stop_signal};
use crate::startup_router::StartupRouter;
use crate::status::{QueryApiStatus, RecentSamples, problem_routes, register_process, retention_text};
pub(crate) use flags::AllFlags;
use local_administration::LocalAdministration;
use local_sources::LocalSources;
use local_storage::{LocalStorage, StorageInputs};

/// How long `/-/ready` waits for the list of blocks in a remote bucket. Samples are accepted before.
const BLOCKS_TIMEOUT: Duration = Duration::from_secs(2);

pub(crate) fn run(flags: &AllFlags, values: FlagValues) -> anyhow::Result<()> {
    let flags = flags.for_mode()?;
    if flags.is_node() {
        return equal_node::run(&flags, values);
    }
    block_on(serve(&flags, values, flags.api.memory(&flags.query.memory, limits::Role::All)))
}

async fn serve(flags: &AllFlags, values: FlagValues, memory: limits::Memory) -> anyhow::Result<()> {
    // Report mistakes of the user before anything starts.
    let process = &crate::environment::process(memory);
    let active_config = load_config(flags, process)?;
    let access = &flags.tenants.open(process)?;
    reload_together(&active_config, access);
    let retention =
        if flags.is_agent() { "none: agent mode".to_owned() } else { retention_text(&active_config.config()) };
    info!(retention = if retention.is_empty() { "for ever" } else { &retention }, "configuration loaded");
    let data = DataDir::open(&flags.storage.path)?;
    data_dir::claim_for_role(&flags.storage.path, "all")?;
    let incarnation = data.incarnation;
    let bucket = flags.bucket.open_to_write(&flags.storage, bucket::Writers::One, process)?;
    let cache = flags.page_cache.open(&flags.storage, bucket.is_remote() || flags.foreign.is_given(), process);
    let foreign = flags.foreign.open(Some(&cache), process)?;
    let bucket = bucket.with_cache(&cache);

    // Listen, so that the progress of the start can be seen.
    let replay = ReplayProgress::default();
    let startup_router = StartupRouter::new(replay.clone(), &flags.web.page_title);
    let mut running = RunningProcess::new(Some(data), CloseListeners::First);
    running.serve_http(listen_http(&flags.web, access, process).await?, startup_router.router());
    process.metrics.register_process();
    register_process(&process.metrics, Some(&flags.storage.path));

    // Open the storage, and connect the roles to it.
    let (reloaded, config) = watch::channel(active_config.config());
    let inputs = StorageInputs { flags, incarnation, bucket, config, replay, process, access, now: clock::now() };
    let mut storage = LocalStorage::open(inputs).await?;
    let roles = Roles::open(flags, &storage, foreign, &active_config, access, process).await?;
    let status = Arc::new(QueryApiStatus::new(values, active_config.clone(), recent(&storage), running.stop.clone()));
    process.metrics.register_readiness(&status, QueryApiStatus::is_ready);
    let (routes, api) = roles.routes(flags, &storage, &active_config, &status, process)?;
    let serves_store_api = flags.api.raw_reads.thanos_listen_address.is_some();
    anyhow::ensure!(
        !(flags.is_agent() && serves_store_api),
        "an agent answers no queries: leave out --thanos.listen-address"
    );
    flags.api.raw_reads.serve_store_api(&api, access, &running.stopped).await?;
    let routes =
        routes.merge(super::pairs::serve_alone(&roles.distributor, &storage.control_plane, running.stopped.clone()));
    let routes = routes.merge(flags.upload.routes(UploadInputs {
        storage: &flags.storage,
        blocks: storage.blocks.clone(),
        map: storage.control_plane.map(),
        tenants: access.tenants().clone(),
        retention: storage.retention.clone(),
        stopped: running.stopped.clone(),
        process,
    })?);
    let backups =
        flags.backup.routes(storage.backup_source(), access.tenants().clone(), storage.retention.clone(), process);
    let routes = routes.merge(backups);
    let routes = routes.merge(storage.compaction.routes());
    let routes =
        routes.merge(flags.api.guard(storage.compaction.removal_routes(flags.api.enable_admin_api), &flags.web)?);
    let routes = if flags.is_agent() { querier::refuse_queries(routes) } else { routes };
    let otlp = listen_otlp(&flags.receiver, &flags.web, access, &roles.distributor).await?;

    // Work.
    storage.start(flags, &running.stopped);
    active_config.start(roles.reloaders(flags, &storage, reloaded), running.stopped.clone()).await?;
    let evaluating = tokio::spawn(roles.rules.clone().run(running.stopped.clone()));
    drop(tokio::spawn(roles.queries.usage.clone().run(running.stopped.clone())));
    startup_router.set_routes(routes);
    if let Some((listener, router)) = otlp {
        running.serve(listener, router);
    }
    // Clients send queries when `/-/ready` succeeds. Most buckets are listed by then, so that the results are complete.
    drop(tokio::time::timeout(BLOCKS_TIMEOUT, storage.until_bucket_read()).await);
    status.set_ready();
    info!("ready");

    // Stop.
    running.wait(stop_signal()).await?;
    let sender = storage.sender.clone();
    let wind_down = async {
        // The task only fails if it panics, which is logged.
        drop(evaluating.await);
        roles.rules.stop().await;
        roles.queries.usage.save().await;
        roles.scraper.stop().await;
        // Last, so that the samples of the others are sent, too.
        sender.stop().await;
    };
    running.stop(wind_down, storage.stop()).await
}

fn load_config(flags: &AllFlags, process: &Process) -> anyhow::Result<Arc<ActiveConfig>> {
    flags.receiver_options()?;
    let retention_by_disk = flags.block_location() == BlockLocation::Disk;
    let supported = SupportedParts { rules: true, retention: true, retention_by_disk };
    let active_config = ConfigFlags::load_source(flags.config_source(), supported, process)?;
    active_config::check_clients(&active_config.config(), &environment::proxies())?;
    if flags.is_agent() {
        active_config.config().check_for_agent()?;
    }
    Ok(active_config)
}

fn recent(storage: &LocalStorage) -> RecentSamples {
    let ingester = storage.ingester.clone();
    let bucket = storage.bucket_status.clone();
    let time = storage.time.clone();
    RecentSamples::Local { ingester, blocks: storage.blocks.clone(), bucket, time }
}

/// The parts that write to the storage and read from it.
struct Roles {
    scraper: Arc<Scraper>,
    distributor: Arc<Distributor>,
    rules: Arc<Manager>,
    evaluator: Evaluator,
    endpoints: Arc<Endpoints>,
    queries: ApiOptions,
    access: Access,
}

impl Roles {
    async fn open(
        flags: &AllFlags,
        storage: &LocalStorage,
        buckets: Option<ForeignBuckets>,
        active_config: &Arc<ActiveConfig>,
        access: &Access,
        process: &Process,
    ) -> anyhow::Result<Roles> {
        let settings = scraper_environment(access.tenants());
        flags.kubernetes.follow(active_config, &settings.discovery).await?;
        let scraper = Scraper::new(storage.writer.clone(), settings.clone(), scraper_limits(&process.memory), process);
        let scraper = Arc::new(scraper.context("start the scraper")?);
        let inputs = ReadInputs {
            own: storage.own.clone(),
            buckets,
            flags: &flags.query,
            folder: &flags.storage.path,
            active_config,
            tenants: access.tenants(),
            process,
        };
        let reads = ReadPath::open(inputs).await?;
        // An agent answers no queries.
        let usage =
            UsageKeeper::open(Some(flags.storage.path.as_path()).filter(|_| !flags.is_agent()), &process.memory);
        let of_rules = reads.evaluator_for_rules_beside_api(access.tenants()).with_rule_usage(usage.table().clone());
        let ReadPath { evaluator, external, endpoints } = reads;
        let queries = ApiOptions { external, usage, ..flags.query.api_options(active_config) };
        let components = Components {
            state: AlertState::Folder(&flags.storage.path.join("alerts")),
            active_config,
            evaluator: of_rules,
            writer: storage.writer.clone(),
            stored: storage.control_plane.stored_rules(),
            tenants: settings.tenants,
            discovery: settings.discovery,
            process,
        };
        let rules = Manager::open(flags.rules.options(&flags.web, &flags.query, &queries), components);
        let limits = distributor::Limits::within(process.memory.plan());
        let options = flags.receiver_options()?;
        let tenancy = distributor::Tenancy::alone(access.tenants().clone());
        let distributor = Distributor::with_options(storage.writer.clone(), limits, options, tenancy, process);
        Ok(Roles {
            scraper,
            distributor,
            rules: rules.context("open the state of alerts")?,
            evaluator,
            endpoints,
            queries,
            access: access.clone(),
        })
    }

    /// `remote_write` comes before the jobs, so that all samples of the first scrape are sent.
    fn reloaders(&self, flags: &AllFlags, storage: &LocalStorage, reloaded: watch::Sender<Arc<Config>>) -> Reloaders {
        let sender = storage.sender.clone();
        let reloaders = otlp_reloader(writer_reloader(Reloaders::default(), &storage.writer), &self.distributor)
            .with_channel("storage", reloaded)
            .with_entries("remote_write", move |config| sender.apply(config).into_iter().map(Cause::from).collect())
            .with("scrape_configs", self.scraper.clone());
        if flags.is_agent() {
            reloaders.with_check("agent", |config| Ok(config.check_for_agent()?))
        } else {
            reloaders.with("endpoints", self.endpoints.clone()).with("rules", self.rules.clone())
        }
    }

    fn routes(
        &self,
        flags: &AllFlags,
        storage: &LocalStorage,
        active_config: &Arc<ActiveConfig>,
        status: &Arc<QueryApiStatus>,
        process: &Process,
    ) -> anyhow::Result<(Router, Arc<Api>)> {
        let scraper = self.scraper.clone();
        let rules = self.rules.clone();
        let local = Arc::new(LocalSources { scraper, ingester: storage.ingester.clone(), rules });
        let sources = ApiSources {
            status: status.clone(),
            lifecycle: status.clone(),
            targets: Some(local.clone()),
            metadata: Some(local.clone()),
            exemplars: Some(local.clone()),
            rules: Some(local),
            process: process.clone(),
        };
        let administration = LocalAdministration {
            control_plane: storage.control_plane.clone(),
            ingester: storage.ingester.clone(),
            blocks: storage.blocks.clone(),
            snapshots: flags.storage.path.join("snapshots"),
            compact: storage.compact.clone(),
            tenants: self.access.tenants().clone(),
        };
        let options = ApiOptions {
            administration: flags.api.enable_admin_api.then(|| Arc::new(administration) as Arc<dyn Administration>),
            cache: flags.api.cache(&process.memory),
            cors_origin: flags.api.cors_origin()?,
            external_url: flags.web.external_url(),
            lifecycle_enabled: flags.config.enable_lifecycle,
            partial_response: flags.api.partial_response,
            remote_read: flags.api.raw_reads.remote_read(),
            ..self.queries.clone()
        };
        let api = Arc::new(Api::new(self.evaluator.clone(), sources, options));
        let location = flags.block_location();
        let bucket = (location != BlockLocation::Disk).then(|| storage.bucket_status.clone());
        let cluster_status =
            cluster_status::routes(bucket, &storage.ingester, location.merges().then(|| storage.compaction.clone()));
        let routes = flags.api.guard(api.router(), &flags.web)?.merge(self.distributor.router()).merge(cluster_status);
        let unused_flags = membership::flags_problem(&flags.web.given.without_effect);
        process.health.add_source(move || unused_flags.clone());
        let routes = routes.merge(problem_routes(process, &flags.web.given));
        if !flags.rules.enable_rules_api {
            return Ok((routes.merge(ruler::rules_api_off()), api));
        }
        let voter = storage.control_plane.clone();
        Ok((routes.merge(ruler::single_rules_api(voter, self.rules.clone(), active_config.clone())), api))
    }
}

#[cfg(test)]
mod expansion;
#[cfg(test)]
mod tests;
