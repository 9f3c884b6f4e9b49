//! A node: a process to which roles add their [`RoleParts`].
//!
//! It is a [`member`] of a cluster, or a single process with a [`LocalStorage`]. Both get their roles from the same
//! functions `add`, which check [`NodeMode`] where the two differ.

mod disk_space;
mod local_storage;
mod member;
mod metrics;
mod mode;
mod shared;
mod site_watch;
mod status_routes;

use std::sync::Arc;

use active_config::{ActiveConfig, ConfigSource, Reloaders, SupportedParts};
use axum::Router;
use cluster::{ClusterMap, Incarnation, Role, Roles};
use data_dir::DataDir;
use futures::future::BoxFuture;
use ingester::ReplayProgress;
use limits::Memory;
use membership::{NodeFunction, RoleStatus};
use process::Process;
use rule_runner::Manager;
use scraper::Scraper;
use server::Server;
use tenant_access::Access;
use tokio::sync::{oneshot, watch};
use tokio::task::JoinHandle;
use tonic::service::RoutesBuilder;
use tracing::error;

use crate::environment;
use crate::flags::{ConfigFlags, FlagValues, NodeFlags, VoterFlags, reload_together};
use crate::startup::RunningProcess;
use crate::startup_router::StartupRouter;
use crate::status::{config_routes, process_routes};
pub(crate) use local_storage::{LocalStorage, StorageInputs};
pub(crate) use member::{ClusterLink, Restart, run, run_until};
pub(crate) use mode::NodeMode;

/// The roles of `narthex ruler`.
const RULER: Roles = Roles::one(Role::Ruler);

/// What a node needs before its roles are added.
pub(crate) struct Setup {
    pub(crate) roles: Roles,
    pub(crate) flags: NodeFlags,
    pub(crate) values: FlagValues,
    pub(crate) memory: Memory,
    /// `None` if no role reads a configuration.
    pub(crate) config: Option<ConfigSetup>,
    /// Set only for a ruler.
    pub(crate) voter: Option<VoterFlags>,
}

pub(crate) struct ConfigSetup {
    pub(crate) source: ConfigSource,
    pub(crate) supported: SupportedParts,
    pub(crate) enable_lifecycle: bool,
}

impl Setup {
    /// A node with one role, and without a configuration.
    pub(crate) fn for_role(role: Role, flags: &NodeFlags, values: FlagValues, memory: Memory) -> Setup {
        Setup { roles: Roles::one(role), flags: flags.clone(), values, memory, config: None, voter: None }
    }

    pub(crate) fn with_config(self, flags: &ConfigFlags, source: ConfigSource, supported: SupportedParts) -> Setup {
        Setup { config: Some(ConfigSetup { source, supported, enable_lifecycle: flags.enable_lifecycle }), ..self }
    }

    /// The data directory holds the node's incarnation. Without one, each start has a new incarnation.
    fn has_disk(&self) -> bool {
        self.roles.iter().any(|role| matches!(role, Role::Ingester | Role::Ruler | Role::Store | Role::Compactor))
    }

    /// The role's name on the command line.
    fn role_name(&self) -> &'static str {
        if self.roles == Roles::ALL { "all" } else { self.job().name() }
    }

    fn job(&self) -> NodeFunction {
        match Vec::from_iter(self.roles.iter())[..] {
            [Role::Ruler] if self.config.is_none() => NodeFunction::Voter,
            [role] => NodeFunction::Of(role),
            _ => NodeFunction::All,
        }
    }
}

/// The configuration, the tenants and the state of the process, loaded and checked before any role starts.
pub(crate) struct Basics {
    pub(crate) process: Process,
    pub(crate) config: Option<Arc<ActiveConfig>>,
    pub(crate) access: Access,
    pub(crate) incarnation: Incarnation,
    /// Shown while the node starts. An ingester updates it during WAL replay.
    pub(crate) replay: ReplayProgress,
    pub(crate) http: StartupRouter,
}

impl Basics {
    /// Also locks the data directory, if the roles have one, and claims it for `owner`.
    pub(crate) fn open(setup: &Setup, owner: &str) -> anyhow::Result<(Basics, Option<DataDir>)> {
        let flags = &setup.flags;
        let process = environment::process(setup.memory.clone());
        let access = flags.tenants.open(&process)?;
        let load = |config: &ConfigSetup| ConfigFlags::load_source(config.source.clone(), config.supported, &process);
        let config = setup.config.as_ref().map(load).transpose()?;
        if let Some(config) = &config {
            reload_together(config, &access);
            active_config::check_supported(&config.config(), &environment::proxies())?;
            if setup.roles == Roles::ALL {
                active_config::check_clients(&config.config(), &environment::proxies())?;
            }
        }
        let data = setup.has_disk().then(|| DataDir::open(&flags.storage.path)).transpose()?;
        if data.is_some() {
            data_dir::claim_for_role(&flags.storage.path, owner)?;
        }
        let incarnation = data.as_ref().map_or_else(|| Incarnation(rand::random()), |data| data.incarnation);
        let replay = ReplayProgress::default();
        let http = StartupRouter::new(replay.clone(), flags.web.page());
        Ok((Basics { process, config, access, incarnation, replay, http }, data))
    }
}

/// A node that listens and has a cluster map, but serves no role yet.
pub(crate) struct RunningNode {
    roles: Roles,
    pub(crate) mode: NodeMode,
    pub(crate) flags: NodeFlags,
    pub(crate) values: FlagValues,
    pub(crate) incarnation: Incarnation,
    /// The newest cluster map. In a cluster it is empty until a peer or the copy on disk provides one.
    pub(crate) map: watch::Receiver<Arc<ClusterMap>>,
    pub(crate) process: Process,
    pub(crate) access: Access,
    /// Send `true` to stop the node as a signal would.
    pub(crate) stop: watch::Sender<bool>,
    /// True once the node stops. The loops of a role end then, unless `wind_down` needs them.
    pub(crate) stopped: watch::Receiver<bool>,
    /// True once the node accepts no more requests.
    pub(crate) listeners_closed: watch::Receiver<bool>,
    pub(crate) replay: ReplayProgress,
    pub(crate) http: StartupRouter,
    config: Option<Arc<ActiveConfig>>,
    shared: shared::SharedResources,
    pub(crate) parts: RoleParts,
}

/// Makes lines for `/-/ready`.
pub(crate) type StatusLines = Box<dyn Fn() -> Vec<String> + Send + Sync>;
/// Adds what a role reports about itself to a heartbeat.
pub(crate) type StatusPart = Box<dyn Fn(&mut RoleStatus) + Send + Sync>;
/// A step of starting or stopping. It begins when it is awaited.
pub(crate) type LifecycleStep = BoxFuture<'static, anyhow::Result<()>>;

/// What roles add to their node.
#[derive(Default)]
pub(crate) struct RoleParts {
    pub(crate) router: Router,
    reloaders: Reloaders,
    /// gRPC services, besides those for the cluster map, the voter and tasks.
    pub(crate) services: RoutesBuilder,
    /// The routes of this node's compactor, for its querier.
    pub(crate) compactor_routes: Option<compactor_proxy::Receiver>,
    pub(crate) rules: Option<Arc<Manager>>,
    pub(crate) scraper: Option<Arc<Scraper>>,
    /// The listener of OTLP over gRPC, with its router.
    pub(crate) otlp: Option<(Server, Router)>,
    /// Run when the reloaders have the configuration, before the node joins.
    pub(crate) on_configured: Vec<LifecycleStep>,
    /// Run when a single process serves its routes.
    pub(crate) on_serving: Vec<LifecycleStep>,
    /// One line for each reason why a role cannot do its job.
    pub(crate) not_ready_reasons: Vec<StatusLines>,
    /// Other lines for `/-/ready`, which do not change its status.
    pub(crate) notes: Vec<StatusLines>,
    pub(crate) status: Vec<StatusPart>,
    /// Whether the node leaves the cluster when it stops, although it is an ingester.
    pub(crate) is_replaced: Option<Box<dyn Fn() -> bool + Send + Sync>>,
    /// Run when the node has given up its roles but still serves requests: a scraper continues until others have taken
    /// over its targets.
    pub(crate) wind_down: Vec<LifecycleStep>,
    /// Run in reverse order, when the node no longer serves requests.
    pub(crate) stop: Vec<LifecycleStep>,
}

impl RoleParts {
    /// Lets the node wait for a task when it stops.
    pub(crate) fn await_at_stop(&mut self, task: JoinHandle<()>) {
        self.stop.push(Box::pin(async move { Ok(task.await?) }));
    }

    /// Defers tasks that change stored data. They must not have run if startup fails because of a flag or a file.
    pub(crate) fn start_when_configured(&mut self, start: impl FnOnce() -> Vec<JoinHandle<()>> + Send + 'static) {
        let (started, tasks) = oneshot::channel();
        self.on_configured.push(Box::pin(async move {
            drop(started.send(start()));
            Ok(())
        }));
        self.stop.push(Box::pin(async move {
            for task in tasks.await? {
                task.await?;
            }
            Ok(())
        }));
    }
}

impl RunningNode {
    pub(crate) fn new(setup: &Setup, basics: Basics, running: &RunningProcess, mode: NodeMode) -> RunningNode {
        let Basics { process, config, access, incarnation, replay, http } = basics;
        RunningNode {
            roles: setup.roles,
            map: mode.map(),
            mode,
            flags: setup.flags.clone(),
            values: setup.values.clone(),
            incarnation,
            process,
            access,
            stop: running.stop.clone(),
            stopped: running.stopped.clone(),
            listeners_closed: running.listeners_closed.clone(),
            replay,
            http,
            config,
            shared: shared::SharedResources::default(),
            parts: RoleParts::default(),
        }
    }

    pub(crate) fn has(&self, role: Role) -> bool {
        self.roles.contains(role)
    }

    pub(crate) fn has_all_roles(&self) -> bool {
        self.roles == Roles::ALL
    }

    /// Panics unless the node's [`Setup`] has a configuration.
    pub(crate) fn config(&self) -> Arc<ActiveConfig> {
        self.config.clone().expect("the role has a configuration")
    }

    /// Panics in a single process, so only roles that a single process lacks may call it.
    pub(crate) fn member(&self) -> Arc<ClusterLink> {
        self.mode.member().expect("the node is a member of a cluster").clone()
    }

    /// An agent has no queries, rules or long-term storage.
    pub(crate) fn is_agent(&self) -> bool {
        self.mode.local().is_some_and(|local| local.is_agent)
    }

    /// Adds HTTP routes. Those of every member (`/-/healthy`, `/-/ready`, `/metrics`, `/cluster`,
    /// `/api/v1/status/cluster`) take precedence.
    pub(crate) fn route(&mut self, router: Router) {
        self.parts.router = std::mem::take(&mut self.parts.router).merge(router);
    }

    /// Appends reloaders.
    pub(crate) fn reload(&mut self, append: impl FnOnce(Reloaders) -> Reloaders) {
        self.parts.reloaders = append(std::mem::take(&mut self.parts.reloaders));
    }
}

/// Gives the configuration to the roles. Adds the routes about the process, unless a querier has them.
pub(crate) async fn configure(node: &mut RunningNode, setup: &Setup) -> anyhow::Result<()> {
    node.watch_sites();
    let storage = setup.has_disk().then(|| node.flags.storage.path.clone());
    node.process.measure_load(setup.role_name(), storage, &node.stopped);
    if node.config.is_some() {
        export_traces(node, setup);
    }
    if let Some(config) = &node.config {
        config.start(std::mem::take(&mut node.parts.reloaders), node.stopped.clone()).await?;
    }
    for step in std::mem::take(&mut node.parts.on_configured) {
        step.await?;
    }
    if !node.has(Role::Querier) {
        let values = node.values.clone();
        node.route(match &setup.config {
            Some(config) => config_routes(values, node.config(), node.stop.clone(), config.enable_lifecycle),
            None => process_routes(values, None),
        });
    }
    Ok(())
}

fn export_traces(node: &mut RunningNode, setup: &Setup) {
    let name = node.mode.member().map_or_else(server::host_name, |member| member.own.replica.node.to_string());
    let resource = trace_export::Resource { node: name, role: setup.role_name() };
    let exporter = trace_export::Exporter::start(resource, &node.process);
    node.reload(|reloaders| {
        reloaders.with_entries("tracing", move |config| Vec::from_iter(exporter.apply(config.tracing.as_ref()).err()))
    });
}

/// Logs errors, so that the next steps still run.
pub(crate) async fn run_to_stop(steps: impl IntoIterator<Item = LifecycleStep>) {
    for step in steps {
        if let Err(e) = step.await {
            error!(error = format!("{e:#}"), "stopping a role failed");
        }
    }
}
