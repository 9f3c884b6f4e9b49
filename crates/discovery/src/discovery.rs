//! Joins the results of a job's mechanisms.

use std::collections::BTreeSet;
use std::sync::Arc;

use config::{HttpClientConfig, ServiceDiscovery};
use httpclient::{Client, EnvironmentProxy, UnsupportedOption};
use process::task;
use tokio::sync::watch;

use crate::DiscoveryDelays;
use crate::consul::ConsulEnvironment;
use crate::dns::DnsServers;
use crate::feed::{Feed, Feeds};
use crate::group::DiscoveredGroup;
use crate::kubernetes::{ClientIdentity, ServiceAccount, Watches};
use crate::metrics::DiscoveryMetrics;
use crate::problems::Problems;

/// The resources and settings that discovery mechanisms need from the process.
#[derive(Clone, Default)]
pub struct Dependencies {
    /// Proxies from environment variables.
    pub environment: EnvironmentProxy,
    /// The `User-Agent` of HTTP clients.
    pub user_agent: String,
    /// Identifies the process to Kuma, unless `client_id` is set.
    pub host_name: String,
    /// The service account of the pod in which the process runs.
    pub service_account: ServiceAccount,
    /// Where names are looked up.
    pub dns: DnsServers,
    /// If this is `None`, `ec2_sd_configs` finds nothing and calls no metadata service.
    pub aws: Option<cloud_login::aws::AwsEnvironment>,
    /// The login environment for Azure, Google, Oracle and STACKIT. The default calls no metadata service.
    pub logins: cloud_login::LoginEnvironment,
    pub openstack: config::discovery::KeystoneLogin,
    pub consul: ConsulEnvironment,
    pub delays: DiscoveryDelays,
    /// The memory budget for discovered target groups.
    pub budget: limits::Budget,
    /// The metrics that all discoveries share.
    pub metrics: DiscoveryMetrics,
    /// Names the job or the list of Alertmanagers in metrics.
    pub config: String,
    pub shared: SharedDiscovery,
}

impl Dependencies {
    /// Lists the problems of all discoveries that have clones of these dependencies. To be called once.
    pub fn report_problems(&self, health: &health::ProblemRegistry) {
        let problems = self.shared.problems.clone();
        health.add_source(move || problems.current());
    }

    pub(crate) fn client(&self, http_client: &HttpClientConfig) -> Result<Client, UnsupportedOption> {
        Client::new(http_client, &self.environment, &self.user_agent)
    }

    /// The settings that Kubernetes API clients need.
    pub(crate) fn identity(&self) -> ClientIdentity {
        ClientIdentity {
            environment: self.environment.clone(),
            user_agent: self.user_agent.clone(),
            service_account: self.service_account.clone(),
            delays: self.delays,
            problems: self.shared.problems.clone(),
        }
    }
}

/// The state shared by all discoveries that have clones of the same [`Dependencies`].
#[derive(Clone, Default)]
pub struct SharedDiscovery {
    pub(crate) watches: Watches,
    pub(crate) feeds: Feeds,
    pub(crate) problems: Problems,
}

/// The current state of a job's discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct TargetGroups {
    /// Ordered by mechanism and origin. A group keeps its address until it changes.
    pub groups: Arc<Vec<Arc<DiscoveredGroup>>>,
    /// Whether every mechanism has looked for targets at least once. Until then, a missing target may still exist.
    pub is_complete: bool,
}

/// The discovery of one job. Dropping it ends the mechanisms that no other job uses.
pub struct Discovery {
    job: Arc<str>,
    feeds: Vec<Arc<Feed>>,
    known: watch::Sender<TargetGroups>,
    _task: Option<task::Owned>,
}

impl Discovery {
    /// Must be called within a Tokio runtime. Targets from the configuration are known immediately, as are those of
    /// mechanisms that run already. So a discovery that starts before its predecessor is dropped loses no target.
    pub fn start(mechanisms: &[ServiceDiscovery], dependencies: &Dependencies) -> Result<Discovery, UnsupportedOption> {
        let job = Arc::from(dependencies.config.as_str());
        let feeds =
            mechanisms.iter().map(|mechanism| dependencies.shared.feeds.subscribe(&job, mechanism, dependencies));
        let feeds = feeds.collect::<Result<Vec<_>, _>>()?;
        if let [only] = &feeds[..] {
            return Ok(Discovery { job, known: only.known.clone(), feeds, _task: None });
        }
        let mut parts = Vec::from_iter(feeds.iter().map(|feed| feed.known.subscribe()));
        let known = watch::Sender::new(join(&mut parts));
        let task = (!parts.is_empty()).then(|| task::spawn_owned("discovery", follow(parts, known.clone())));
        Ok(Discovery { job, feeds, known, _task: task })
    }

    /// The current errors of the job's mechanisms, one sentence each.
    pub fn errors(&self) -> Vec<String> {
        let problems = self.feeds.iter().flat_map(|feed| feed.problems.for_job(&self.job));
        BTreeSet::from_iter(problems.map(|problem| problem.description)).into_iter().collect()
    }

    /// The current state, and a notification of each later change.
    pub fn known(&self) -> watch::Receiver<TargetGroups> {
        self.known.subscribe()
    }
}

async fn follow(mut parts: Vec<watch::Receiver<TargetGroups>>, known: watch::Sender<TargetGroups>) {
    // Cancel-safe because a change that was not received stays in its channel.
    while futures::future::select_all(parts.iter_mut().map(|part| Box::pin(part.changed()))).await.0.is_ok() {
        known.send_replace(join(&mut parts));
    }
}

fn join(parts: &mut [watch::Receiver<TargetGroups>]) -> TargetGroups {
    let parts = Vec::from_iter(parts.iter_mut().map(|part| part.borrow_and_update().clone()));
    let groups = parts.iter().flat_map(|part| part.groups.iter().cloned()).collect();
    TargetGroups { groups: Arc::new(groups), is_complete: parts.iter().all(|part| part.is_complete) }
}
