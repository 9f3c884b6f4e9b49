//! Runs the discovery mechanisms of a job.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use config::{HttpClientConfig, ServiceDiscovery};
use futures::FutureExt;
use httpclient::{Client, EnvironmentProxy, UnsupportedOption};
use model::DurationMs;
use parking_lot::Mutex;
use process::task;
use tokio::sync::{mpsc, watch};

use crate::Delays;
use crate::azure::Azure;
use crate::consul::{Consul, ConsulEnvironment};
use crate::dns::{self, DnsServers};
use crate::docker::Docker;
use crate::ec2::Ec2;
use crate::eureka::Eureka;
use crate::file::{self, Files};
use crate::gce::Gce;
use crate::group::{Group, Sources, Update, groups_of};
use crate::http;
use crate::kubernetes::{Identity, Kubernetes, ServiceAccount, Watches};
use crate::metrics::DiscoveryMetrics;
use crate::nomad::Nomad;
use crate::poll::{Poller, Refreshes};
use crate::problems::Problems;

/// Capacity of the channel for updates. When it is full, mechanisms wait.
const UPDATES_MAX: usize = 64;

/// Time to wait for more updates after the first, because a deployment changes several files at once. It is short
/// compared with scrape intervals, so that new targets are scraped within one interval.
const DEBOUNCE: Duration = Duration::from_millis(20);

/// What mechanisms need from the process.
#[derive(Clone, Default)]
pub struct Dependencies {
    /// Proxies from environment variables.
    pub environment: EnvironmentProxy,
    /// The `User-Agent` of HTTP clients.
    pub user_agent: String,
    /// The service account of the pod in which the process runs.
    pub service_account: ServiceAccount,
    /// Where names are looked up.
    pub dns: DnsServers,
    /// Without it, `ec2_sd_configs` finds nothing and asks no metadata service.
    pub aws: Option<cloud_login::aws::Environment>,
    /// For Azure and Google. The default asks no metadata service.
    pub logins: cloud_login::Environment,
    pub consul: ConsulEnvironment,
    pub delays: Delays,
    /// What all discoveries have counted.
    pub metrics: DiscoveryMetrics,
    /// Names the job or the list of Alertmanagers in metrics.
    pub config: String,
    /// What discoveries share.
    pub shared: Shared,
}

impl Dependencies {
    /// Lists the problems of all discoveries that have clones of these dependencies. To be called once.
    pub fn report_problems(&self, health: &health::Registry) {
        let problems = self.shared.problems.clone();
        health.add_source(move || problems.current());
    }

    /// Names a mechanism such as `dns_sd_configs` in problems.
    pub(crate) fn subject(&self, mechanism: &str) -> String {
        format!("{mechanism} of {:?}", self.config)
    }

    pub(crate) fn client(&self, http_client: &HttpClientConfig) -> Result<Client, UnsupportedOption> {
        Client::new(http_client, &self.environment, &self.user_agent)
    }

    /// What clients of an API server need.
    pub(crate) fn identity(&self) -> Identity {
        Identity {
            environment: self.environment.clone(),
            user_agent: self.user_agent.clone(),
            service_account: self.service_account.clone(),
            delays: self.delays,
            problems: self.shared.problems.clone(),
        }
    }
}

/// What discoveries with clones of the same [`Dependencies`] share.
#[derive(Clone, Default)]
pub struct Shared {
    pub(crate) watches: Watches,
    pub(crate) refreshes: Refreshes,
    pub(crate) problems: Problems,
}

/// The current state of a job's discovery.
#[derive(Clone, Debug, Default)]
pub struct TargetGroups {
    pub groups: Arc<Vec<Arc<Group>>>,
    /// Whether every mechanism has looked for targets at least once. Until then, a missing target may still exist.
    pub is_complete: bool,
}

/// The discovery of one job. Dropping it ends its tasks.
pub struct Discovery {
    mechanisms: Vec<ServiceDiscovery>,
    found: Arc<Mutex<GroupsByMechanism>>,
    known: watch::Receiver<TargetGroups>,
    problems: Problems,
    _tasks: Vec<task::Owned>,
}

/// The results of each mechanism.
#[derive(Clone, Debug, Default)]
struct GroupsByMechanism {
    sources: Sources,
    /// Mechanisms that have not looked for targets yet.
    waiting: BTreeSet<usize>,
}

impl Discovery {
    /// Starts tasks for `mechanisms`. Must be called within a Tokio runtime. Targets from the configuration are known
    /// immediately. Mechanisms with the same configuration as in `before` start with its results, so that no target is
    /// lost if their source is down.
    pub fn start(
        mechanisms: &[ServiceDiscovery],
        dependencies: &Dependencies,
        before: Option<&Discovery>,
    ) -> Result<Discovery, UnsupportedOption> {
        let GroupsByMechanism { mut sources, mut waiting } = GroupsByMechanism::default();
        let problems = dependencies.shared.problems.for_job();
        let mut tasks = Vec::new();
        let mut start = |work| tasks.push(task::spawn_owned("discovery", work));
        let (updates, inbox) = mpsc::channel(UPDATES_MAX);
        for (number, mechanism) in mechanisms.iter().enumerate() {
            let was_known = before.is_some_and(|before| before.copy_found(mechanism, number, &mut sources));
            if !was_known && !matches!(mechanism, ServiceDiscovery::Static(_)) {
                waiting.insert(number);
            }
            let slot = |name| problems.slot(dependencies.subject(name));
            let polling = |name: &'static str, interval: DurationMs| Poller {
                name,
                mechanism: number,
                interval: interval.to_std().max(Duration::from_millis(1)),
                retry_delay_min: dependencies.delays.refresh_retry_min,
                last: dependencies.shared.refreshes.of(mechanism),
                updates: updates.clone(),
                failures: dependencies
                    .metrics
                    .refresh_failures(name.trim_end_matches("_sd_configs"), &dependencies.config),
                problem: slot(name),
            };
            match mechanism {
                ServiceDiscovery::Static(groups) => {
                    sources.replace(number, "", groups_of("", groups.clone(), None));
                }
                ServiceDiscovery::File(files) => {
                    let known = Files::after(sources.origins(number));
                    // No alert: files may be absent on purpose, such as those of a service that is not deployed.
                    let problem = problems.own_slot(dependencies.subject("file_sd_configs"));
                    start(file::run(files.clone(), known, problem, number, updates.clone()).boxed());
                }
                ServiceDiscovery::Http(http) => {
                    let client = dependencies.client(&http.http_client)?;
                    start(
                        http::run((**http).clone(), client, polling("http_sd_configs", http.refresh_interval)).boxed(),
                    );
                }
                ServiceDiscovery::Kubernetes(kubernetes) => {
                    let identity = dependencies.identity();
                    let watches = dependencies.shared.watches.clone();
                    let metrics = dependencies.metrics.clone();
                    let kubernetes = Kubernetes::new((**kubernetes).clone(), identity, watches, metrics)?;
                    start(kubernetes.run(sources.origins(number), problems.clone(), number, updates.clone()).boxed());
                }
                ServiceDiscovery::Dns(dns) => {
                    // Each job has problems of its own for single names.
                    let polling = Poller { last: Arc::default(), ..polling("dns_sd_configs", dns.refresh_interval) };
                    let dns = dns.clone();
                    let servers = dependencies.dns.clone();
                    let metrics = dependencies.metrics.clone();
                    let problem = slot("dns_sd_configs");
                    start(polling.run(async move || dns::look_up(&dns, &servers, &metrics, &problem).await).boxed());
                }
                ServiceDiscovery::Consul(consul) => {
                    let consul = Consul::new((**consul).clone(), dependencies, problems.clone())?;
                    start(consul.run(sources.origins(number), number, updates.clone()).boxed());
                }
                ServiceDiscovery::Docker(docker) => {
                    let polling = polling("docker_sd_configs", docker.refresh_interval);
                    let docker = Docker::new((**docker).clone(), &dependencies.environment, &dependencies.user_agent)?;
                    start(polling.run(async move || docker.ask().await).boxed());
                }
                ServiceDiscovery::Ec2(ec2) => {
                    let polling = polling("ec2_sd_configs", ec2.refresh_interval);
                    let mut ec2 = Ec2::new((**ec2).clone(), dependencies)?;
                    start(polling.run(async move || ec2.ask().await).boxed());
                }
                ServiceDiscovery::Gce(gce) => {
                    let polling = polling("gce_sd_configs", gce.refresh_interval);
                    let gce = Gce::new((**gce).clone(), dependencies)?;
                    start(polling.run(async move || gce.ask().await).boxed());
                }
                ServiceDiscovery::Azure(azure) => {
                    let polling = polling("azure_sd_configs", azure.refresh_interval);
                    let mut azure = Azure::new((**azure).clone(), dependencies)?;
                    start(polling.run(async move || azure.ask().await).boxed());
                }
                ServiceDiscovery::Nomad(nomad) => {
                    let polling = polling("nomad_sd_configs", nomad.refresh_interval);
                    let nomad = Nomad::new((**nomad).clone(), dependencies)?;
                    start(polling.run(async move || nomad.ask().await).boxed());
                }
                ServiceDiscovery::Eureka(eureka) => {
                    let polling = polling("eureka_sd_configs", eureka.refresh_interval);
                    let eureka = Eureka::new(eureka, dependencies)?;
                    start(polling.run(async move || eureka.ask().await).boxed());
                }
            }
        }
        let first = TargetGroups { groups: Arc::new(sources.groups()), is_complete: waiting.is_empty() };
        let (publish, known) = watch::channel(first);
        let found = Arc::new(Mutex::new(GroupsByMechanism { sources, waiting }));
        start(Collector { found: found.clone(), publish }.run(inbox).boxed());
        Ok(Discovery { mechanisms: mechanisms.to_vec(), found, known, problems, _tasks: tasks })
    }

    /// Copies the results of the mechanism with the same configuration into `sources`. Returns false if there is no
    /// such mechanism or it has not looked for targets yet.
    fn copy_found(&self, mechanism: &ServiceDiscovery, number: usize, sources: &mut Sources) -> bool {
        let Some(own) = self.mechanisms.iter().position(|own| own == mechanism) else { return false };
        let found = self.found.lock();
        sources.adopt(number, &found.sources, own);
        !found.waiting.contains(&own)
    }

    /// What was started.
    #[cfg(test)]
    pub(crate) fn mechanisms(&self) -> &[ServiceDiscovery] {
        &self.mechanisms
    }

    /// What does not work now, in a sentence for each mechanism.
    pub fn errors(&self) -> Vec<String> {
        self.problems.current().into_iter().map(|problem| problem.description).collect()
    }

    /// The current state, and a notification of each change.
    pub fn known(&self) -> watch::Receiver<TargetGroups> {
        self.known.clone()
    }
}

struct Collector {
    found: Arc<Mutex<GroupsByMechanism>>,
    publish: watch::Sender<TargetGroups>,
}

impl Collector {
    async fn run(self, mut inbox: mpsc::Receiver<Update>) {
        while let Some(update) = inbox.recv().await {
            let mut changed = self.take(update);
            let until = tokio::time::Instant::now() + DEBOUNCE;
            // Cancel-safe because `recv` is: an update that it does not return stays in the channel.
            while let Ok(Some(more)) = tokio::time::timeout_at(until, inbox.recv()).await {
                changed |= self.take(more);
            }
            if changed {
                let known = {
                    let found = self.found.lock();
                    TargetGroups { groups: Arc::new(found.sources.groups()), is_complete: found.waiting.is_empty() }
                };
                self.publish.send_replace(known);
            }
        }
        // All mechanisms have ended. The channel stays open, because receivers treat its end as a stop.
        self.publish.closed().await;
    }

    fn take(&self, update: Update) -> bool {
        let mut found = self.found.lock();
        match update {
            Update::Groups { mechanism, origin, groups } => found.sources.replace(mechanism, &origin, groups),
            Update::Completed { mechanism } => found.waiting.remove(&mechanism),
        }
    }
}
