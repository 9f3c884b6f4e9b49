//! The start-up sequence that all roles share, and how a process stops.
//!
//! 1. [`block_on`] starts the runtime. The role reads what a user can get wrong (flags, configuration, TLS files) and
//!    locks its data directory.
//! 2. [`listen_http`] binds the address, and [`RunningProcess::serve`] serves requests. Until the role sets its routes,
//!    a [`StartupRouter`](crate::startup_router::StartupRouter) responds.
//! 3. The role starts its parts. Its loops run until [`RunningProcess::stopped`] is true.
//! 4. [`RunningProcess::wait`] waits for a reason to stop, and [`RunningProcess::stop`] stops everything in order.
//!
//! A role of a cluster gets all of this, and its membership, from [`node::run`](crate::node::run).

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use anyhow::{Context, bail};
use axum::Router;
use data_dir::DataDir;
use distributor::Distributor;
use futures::FutureExt as _;
use process::{Process, stopped, task};
use server::{ListenerMetrics, Probes, RoutePrefix, Server, Web};
use tenant_access::Access;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;
use tokio::task::JoinHandle;
use tracing::{error, info};

use crate::flags::{ReceiverFlags, WebFlags};
use crate::route_log::log_routes;
use crate::startup_router::prepared;

/// How long shutdown waits for tasks that still run when a role has stopped.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long a process that fails after a panic waits for the name of the task.
const UNWIND_TIMEOUT: Duration = Duration::from_secs(2);

static HAS_PANICKED: AtomicBool = AtomicBool::new(false);

/// Runs a future on a new runtime, with TLS set up. Ends the process if a named task fails.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    if rustls::crypto::aws_lc_rs::default_provider().install_default().is_err() {
        bail!("another TLS provider is installed");
    }
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .thread_stack_size(process::STACK_BYTES)
        .enable_all()
        .build()
        .context("start runtime")?;
    let report = std::panic::take_hook();
    std::panic::set_hook(Box::new(move |panic| {
        if !task::is_cancellation(panic.payload()) {
            HAS_PANICKED.store(true, Ordering::SeqCst);
            report(panic);
        }
    }));
    let result = runtime.block_on(async {
        // Not dropped after a failure, because its parts may wait for the failed task.
        let mut work = std::pin::pin!(work);
        let ended = async {
            let result = work.as_mut().await;
            // A task closes its channels while it unwinds, so the work can end, even well, before its failure is known.
            if HAS_PANICKED.load(Ordering::SeqCst) {
                tokio::time::sleep(UNWIND_TIMEOUT).await;
            }
            result
        };
        tokio::select! {
            // Cancel-safe because the process ends as in a crash, which loses nothing that was acknowledged.
            biased;
            failure = task::failure() => {
                error!("{failure}");
                crate::fail_at_once()
            }
            result = ended => result,
        }
    });
    // A write that still waits for replicas blocks a thread, but its client is gone. So does a read of the bucket.
    runtime.shutdown_timeout(SHUTDOWN_TIMEOUT);
    result
}

/// Starts threads for work that must not queue behind queries. They end with the process.
pub(crate) fn own_threads(name: &str, count: usize) -> anyhow::Result<tokio::runtime::Handle> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(count)
        .thread_name(name)
        .thread_stack_size(process::STACK_BYTES)
        .enable_all()
        .build()
        .with_context(|| format!("start the threads for {name}"))?;
    Ok(Box::leak(Box::new(runtime)).handle().clone())
}

/// Bound addresses of HTTP. Connections wait until they are served.
pub(crate) struct HttpListeners {
    listeners: Vec<Server>,
    prefix: RoutePrefix,
    access: Access,
    connections_max: usize,
    profiles: Option<Router>,
    is_trusted: Box<dyn Fn(&str) -> bool + Send + Sync>,
}

impl HttpListeners {
    /// Limits the age of connections, for a node of a cluster; see [`Server::with_connection_age_max`].
    pub(crate) fn behind_load_balancer(mut self) -> HttpListeners {
        let limited =
            self.listeners.into_iter().map(|listener| listener.with_connection_age_max(server::CONNECTION_AGE_MAX));
        self.listeners = limited.collect();
        self
    }
}

/// Binds the addresses.
pub(crate) async fn listen_http(flags: &WebFlags, access: &Access, process: &Process) -> anyhow::Result<HttpListeners> {
    let prefix = RoutePrefix::new(flags.route_prefix.as_deref(), flags.external_url.as_deref());
    let prefix = prefix.context("use --web.external-url")?;
    let limits = listener_limits(flags, process);
    let probes = Probes { paths: prefix.probe_paths(), are_public: flags.public_probes };
    let web = open_web(flags)?;
    let users = web.clone();
    access.warn_of_exposed_sources(&process.health, move || users.as_deref().is_some_and(Web::has_users));
    let metrics = ListenerMetrics::register(process);
    let mut listeners = Vec::new();
    for address in &flags.listen_addresses {
        let tls = web.as_deref().is_some_and(Web::has_tls);
        let mut listener =
            Server::bind(address, None, limits).await?.with_probes(probes.clone()).with_metrics(metrics.clone());
        if let Some(web) = &web {
            listener = listener.with_web(web.clone()).with_tokens(Arc::new(access.clone()));
        }
        info!(address = %listener.address()?, tls, "listening");
        listeners.push(listener);
    }
    Ok(HttpListeners {
        listeners,
        prefix,
        access: access.clone(),
        connections_max: limits.connections_max,
        is_trusted: Box::new(flags.trusted_origins()?),
        profiles: flags.enable_pprof.then(|| profiling::routes(&process.memory)),
    })
}

/// Binds the address of OTLP over gRPC, if there is one. Returns the listener with its router.
pub(crate) async fn listen_otlp(
    receiver: &ReceiverFlags,
    flags: &WebFlags,
    access: &Access,
    distributor: &Arc<Distributor>,
    process: &Process,
) -> anyhow::Result<Option<(Server, Router)>> {
    let Some(address) = &receiver.otlp_listen_address else { return Ok(None) };
    let web = open_web(flags)?;
    let limits = listener_limits(flags, process);
    let mut listener = Server::bind(address, None, limits).await.context("use --otlp.listen-address")?;
    info!(address = %listener.address()?, tls = web.as_deref().is_some_and(Web::has_tls), "serving OTLP over gRPC");
    if let Some(web) = web {
        listener = listener.with_web(web).with_tokens(Arc::new(access.clone()));
    }
    Ok(Some((
        listener,
        distributor::otlp_over_grpc(access.guard(distributor.router(), |_| false, limits.connections_max)),
    )))
}

pub(crate) fn listener_limits(flags: &WebFlags, process: &Process) -> server::Limits {
    let connections_max = match flags.max_connections {
        0 => server::default_connections_max(
            process::ProcessStats::read().open_fds_max,
            process.memory.plan().limit_bytes(),
        ),
        given => given,
    };
    server::Limits { connections_max, read_timeout: flags.read_timeout, ..server::Limits::default() }
}

pub(crate) fn open_web(flags: &WebFlags) -> anyhow::Result<Option<Arc<Web>>> {
    let file = flags.web_config_file.as_ref().filter(|file| !file.as_os_str().is_empty());
    Ok(file.map(|file| Web::open(file)).transpose().context("use --web.config.file")?.map(Arc::new))
}

/// When a process that stops closes its listeners.
pub(crate) enum CloseListeners {
    /// At once, while the role winds down.
    First,
    /// When the role has wound down, because other nodes need the process until then.
    AfterWindDown,
}

/// The listeners of a process, and what stops its parts in order.
pub(crate) struct RunningProcess {
    /// Send `true` to stop the process as a signal would.
    pub(crate) stop: watch::Sender<bool>,
    /// True once the process stops.
    pub(crate) stopped: watch::Receiver<bool>,
    close_listeners: watch::Sender<bool>,
    /// True once the listeners accept no more requests.
    pub(crate) listeners_closed: watch::Receiver<bool>,
    listeners: Vec<JoinHandle<()>>,
    /// Locked until everything has stopped.
    data: Option<DataDir>,
}

impl RunningProcess {
    pub(crate) fn new(data: Option<DataDir>, close: CloseListeners) -> RunningProcess {
        let (stop, stopped) = watch::channel(false);
        let (close_listeners, listeners_closed) = match close {
            CloseListeners::First => (stop.clone(), stopped.clone()),
            CloseListeners::AfterWindDown => watch::channel(false),
        };
        RunningProcess { stop, stopped, close_listeners, listeners_closed, listeners: Vec::new(), data }
    }

    /// Serves HTTP requests with `router`, behind the tenant guard.
    pub(crate) fn serve_http(&mut self, http: HttpListeners, router: Router) {
        let router = match http.profiles {
            Some(profiles) => {
                log_routes(&router);
                prepared(profiles.fallback_service(router))
            }
            None => router,
        };
        log_routes(&router);
        let router = server::reject_foreign_pages(router, tenant_access::only_reads, http.is_trusted);
        for listener in http.listeners {
            let guarded = http.access.guard(router.clone(), web_ui::is_page, http.connections_max);
            self.serve(listener, distributor::with_otlp_responses(http.prefix.clone().in_front_of(guarded)));
        }
    }

    /// Serves the requests of a listener with `router`.
    pub(crate) fn serve(&mut self, listener: Server, router: Router) {
        let serving = listener.serve(router, self.listeners_closed.clone());
        self.listeners.push(task::spawn_loop("listener", &self.listeners_closed, serving));
    }

    /// Waits until `signal` resolves or `stop` is true.
    pub(crate) async fn wait(&self, signal: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<()> {
        let mut stop = self.stopped.clone();
        tokio::select! {
            // Cancel-safe because both only wait.
            signalled = signal => signalled,
            () = stopped(&mut stop) => Ok(()),
        }
    }

    /// Frees the addresses, after open requests have finished.
    pub(crate) async fn close_listeners(&mut self) -> anyhow::Result<()> {
        self.close_listeners.send_replace(true);
        for listener in self.listeners.drain(..) {
            listener.await?;
        }
        Ok(())
    }

    /// Stops the loops, runs `wind_down`, waits for open requests, runs `stop_role`, and unlocks the data directory.
    pub(crate) async fn stop(
        mut self,
        wind_down: impl Future<Output = ()>,
        stop_role: impl Future<Output = ()>,
    ) -> anyhow::Result<()> {
        info!("stopping");
        self.stop.send_replace(true);
        wind_down.await;
        self.close_listeners().await?;
        stop_role.await;
        drop(self.data);
        info!("stopped");
        Ok(())
    }
}

/// Resolves at SIGTERM or SIGINT.
pub(crate) async fn stop_signal() -> anyhow::Result<()> {
    let mut terminate = signal(SignalKind::terminate())?;
    tokio::select! {
        // Cancel-safe because both only wait.
        interrupted = tokio::signal::ctrl_c() => Ok(interrupted?),
        _ = terminate.recv() => Ok(()),
    }
}

/// Polls `signal` once. That installs the handlers of [`stop_signal`], without which a signal kills the process.
pub(crate) fn with_handlers<T>(signal: impl Future<Output = T>) -> impl Future<Output = T> {
    let mut signal = Box::pin(signal);
    let received = signal.as_mut().now_or_never();
    async {
        match received {
            Some(received) => received,
            None => signal.await,
        }
    }
}
