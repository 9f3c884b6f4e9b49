//! Runs a mechanism once for all jobs that configure it equally.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use config::ServiceDiscovery;
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::UnsupportedOption;
use parking_lot::Mutex;
use process::task;
use tokio::sync::watch;

use crate::azure::Azure;
use crate::consul::Consul;
use crate::docker::Docker;
use crate::ec2::Ec2;
use crate::eureka::Eureka;
use crate::gce::Gce;
use crate::group::groups_of;
use crate::kubernetes::Kubernetes;
use crate::nomad::Nomad;
use crate::poll::Poller;
use crate::problems::Problems;
use crate::publisher::Publisher;
use crate::{Dependencies, TargetGroups, dns, file, http, providers, zookeeper};

/// A running mechanism. Dropping it ends its tasks.
pub(crate) struct Feed {
    mechanism: ServiceDiscovery,
    subscribers: Subscribers,
    pub(crate) known: watch::Sender<TargetGroups>,
    pub(crate) problems: Problems,
    tasks: Vec<task::Owned>,
}

/// The feeds that are in use. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Feeds(Arc<Mutex<Vec<Weak<Feed>>>>);

/// The names of the jobs that use a feed. Clones share them.
#[derive(Clone, Default)]
pub(crate) struct Subscribers(Arc<Mutex<Vec<Weak<str>>>>);

impl Subscribers {
    pub(crate) fn names(&self) -> BTreeSet<Arc<str>> {
        self.0.lock().iter().filter_map(Weak::upgrade).collect()
    }

    fn add(&self, job: &Arc<str>) {
        let mut jobs = self.0.lock();
        jobs.retain(|job| job.strong_count() > 0);
        jobs.push(Arc::downgrade(job));
    }
}

impl Feeds {
    /// Starts the mechanism unless it runs already. Problems and metrics name `job` until it is dropped.
    pub(crate) fn subscribe(
        &self,
        job: &Arc<str>,
        mechanism: &ServiceDiscovery,
        dependencies: &Dependencies,
    ) -> Result<Arc<Feed>, UnsupportedOption> {
        if !polling_interval(mechanism).is_zero() && !matches!(mechanism, ServiceDiscovery::Consul(_)) {
            // Alerts read the counter's increase, which needs a zero before the first failure.
            dependencies.metrics.refresh_failures(mechanism.name(), job);
        }
        let mut feeds = self.0.lock();
        feeds.retain(|feed| feed.strong_count() > 0);
        if let Some(feed) = feeds.iter().filter_map(Weak::upgrade).find(|feed| feed.mechanism == *mechanism) {
            feed.subscribers.add(job);
            return Ok(feed);
        }
        let feed = Arc::new(Feed::start(job, mechanism, dependencies)?);
        // Thousands of jobs can have static targets, which are not worth a search.
        if !feed.tasks.is_empty() {
            feeds.push(Arc::downgrade(&feed));
        }
        Ok(feed)
    }
}

impl Feed {
    fn start(
        job: &Arc<str>,
        mechanism: &ServiceDiscovery,
        dependencies: &Dependencies,
    ) -> Result<Feed, UnsupportedOption> {
        let subscribers = Subscribers::default();
        subscribers.add(job);
        let problems = dependencies.shared.problems.for_feed(subscribers.clone());
        let known = watch::Sender::default();
        let mut feed = Feed { mechanism: mechanism.clone(), subscribers, known, problems, tasks: Vec::new() };
        if let ServiceDiscovery::Static(groups) = mechanism {
            let groups = groups_of("", groups.clone(), None).into_iter().map(Arc::new).collect();
            feed.known.send_replace(TargetGroups { groups: Arc::new(groups), is_complete: true });
            return Ok(feed);
        }
        let publisher = Arc::new(Publisher::new(&dependencies.budget, feed.problems.slot(feed.key())));
        for work in [feed.discover(publisher.clone(), dependencies)?, publisher.run(feed.known.clone()).boxed()] {
            feed.tasks.push(task::spawn_owned("discovery", work));
        }
        Ok(feed)
    }

    fn key(&self) -> String {
        format!("{}_sd_configs", self.mechanism.name())
    }

    /// The work of the mechanism's task.
    fn discover(
        &self,
        publisher: Arc<Publisher>,
        dependencies: &Dependencies,
    ) -> Result<BoxFuture<'static, ()>, UnsupportedOption> {
        let metrics = dependencies.metrics.clone();
        let poller = Poller {
            name: self.mechanism.name(),
            interval: polling_interval(&self.mechanism).max(Duration::from_millis(1)),
            retry_delay_min: dependencies.delays.refresh_retry_min,
            publisher: publisher.clone(),
            metrics: metrics.clone(),
            subscribers: self.subscribers.clone(),
            problem: self.problems.slot(self.key()),
        };
        Ok(match self.mechanism.clone() {
            ServiceDiscovery::Static(_) => unreachable!("static targets need no task"),
            // No alert: files may be absent on purpose, such as those of a service that is not deployed.
            ServiceDiscovery::File(files) => file::run(files, self.problems.own_slot(self.key()), publisher).boxed(),
            ServiceDiscovery::Http(http) => {
                let client = dependencies.client(&http.http_client)?;
                http::run(*http, client, poller).boxed()
            }
            ServiceDiscovery::Kubernetes(kubernetes) => {
                let watches = dependencies.shared.watches.clone();
                let kubernetes = Kubernetes::new(*kubernetes, dependencies.identity(), watches, metrics)?;
                kubernetes.run(self.problems.clone(), publisher).boxed()
            }
            ServiceDiscovery::Dns(dns) => {
                let servers = dependencies.dns.clone();
                let problem = self.problems.slot(self.key());
                poller.run(async move || dns::look_up(&dns, &servers, &metrics, &problem).await).boxed()
            }
            ServiceDiscovery::Consul(consul) => {
                Consul::new(*consul, dependencies, self.problems.clone())?.run(publisher).boxed()
            }
            ServiceDiscovery::Docker(docker) => {
                let docker = Docker::new(*docker, &dependencies.environment, &dependencies.user_agent)?;
                poller.run(async move || docker.refresh().await).boxed()
            }
            ServiceDiscovery::Ec2(ec2) => {
                let mut ec2 = Ec2::new(*ec2, dependencies)?;
                poller.run(async move || ec2.refresh().await).boxed()
            }
            ServiceDiscovery::Gce(gce) => {
                let gce = Gce::new(*gce, dependencies)?;
                poller.run(async move || gce.refresh().await).boxed()
            }
            ServiceDiscovery::Azure(azure) => {
                let mut azure = Azure::new(*azure, dependencies)?;
                poller.run(async move || azure.refresh().await).boxed()
            }
            ServiceDiscovery::Nomad(nomad) => {
                let nomad = Nomad::new(*nomad, dependencies)?;
                poller.run(async move || nomad.refresh().await).boxed()
            }
            ServiceDiscovery::Provider(discovery) => providers::run(*discovery, dependencies, poller),
            ServiceDiscovery::ZooKeeper(config) => {
                zookeeper::run(config, dependencies.budget.clone(), dependencies.delays.zookeeper_resync, poller)
                    .boxed()
            }
            ServiceDiscovery::Eureka(eureka) => {
                let eureka = Eureka::new(&eureka, dependencies)?;
                poller.run(async move || eureka.refresh().await).boxed()
            }
        })
    }
}

/// A provider takes zero as its default of a minute, because polling without a pause uses up a cloud's rate limit.
fn polling_interval(mechanism: &ServiceDiscovery) -> Duration {
    match (mechanism, mechanism.polling_interval().to_std()) {
        (ServiceDiscovery::Provider(_), Duration::ZERO) => Duration::from_secs(60),
        (ServiceDiscovery::ZooKeeper(_), _) => zookeeper::REFRESH_INTERVAL_MIN,
        (_, interval) => interval,
    }
}
