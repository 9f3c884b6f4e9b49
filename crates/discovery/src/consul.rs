//! `consul_sd_configs`: instances of services become targets. Each service is watched by blocking queries. Source:
//! `discovery/consul/consul.go` of Prometheus.

mod access;

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;
use std::time::Duration;

use config::ConsulDiscovery;
use httpclient::{BodyError, Client, FetchError, HeaderMap, HeaderName, HeaderValue, UnsupportedOption};
use model::{Labels, LabelsBuilder};
use process::task;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio::sync::mpsc;
use tokio::time::MissedTickBehavior;
use tracing::error;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{host_and_port, sanitized};
use crate::metrics::DiscoveryMetrics;
use crate::problems::{ProblemSlot, Problems};
use crate::publisher::Publisher;
use crate::query::{path, query};
pub use access::ConsulEnvironment;

const SUBJECT: &str = "consul_sd_configs";

/// How long Consul waits for a change before it responds to a blocking query.
const WAIT: Duration = Duration::from_secs(120);
/// How long a response may take beyond [`WAIT`].
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(15);

/// Maximum length of a response. Protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, thiserror::Error)]
enum ConsulError {
    #[error("{0}")]
    Fetch(#[from] FetchError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    #[error("HTTP status {0}: {1}")]
    Status(String, String),
    #[error("{0}")]
    Token(#[from] access::TokenFileError),
    #[error("no response")]
    Timeout,
}

/// One entry of `consul_sd_configs`.
#[derive(Clone)]
pub(crate) struct Consul {
    discovery: ConsulDiscovery,
    environment: ConsulEnvironment,
    client: Arc<Client>,
    retry_delay: Duration,
    metrics: DiscoveryMetrics,
    problems: Problems,
    /// Each watched service has a separate slot.
    problem: ProblemSlot,
}

/// A response body, with the index of the Consul state that it shows.
struct ConsulResponse<T> {
    value: T,
    index: u64,
}

impl Consul {
    pub(crate) fn new(
        mut discovery: ConsulDiscovery,
        dependencies: &Dependencies,
        problems: Problems,
    ) -> Result<Consul, UnsupportedOption> {
        let environment = dependencies.consul.clone();
        let defaults =
            [(&mut discovery.namespace, &environment.namespace), (&mut discovery.partition, &environment.partition)];
        for (configured, variable) in defaults {
            if configured.is_empty() {
                configured.clone_from(variable);
            }
        }
        let client = Arc::new(match access::socket(&discovery) {
            Some(path) => Client::for_socket(&discovery.http_client, path, &dependencies.user_agent)?,
            None => dependencies.client(&discovery.http_client)?,
        });
        let retry_delay = dependencies.delays.consul_retry;
        let metrics = dependencies.metrics.clone();
        let problem = problems.slot(SUBJECT.to_owned());
        Ok(Consul { discovery, environment, client, retry_delay, metrics, problems, problem })
    }

    pub(crate) async fn run(self, publisher: Arc<Publisher>) {
        let datacenter = loop {
            match self.datacenter().await {
                Ok(datacenter) => break datacenter,
                Err(error) => {
                    self.failed("read the datacenter", &error);
                    publisher.complete();
                    tokio::time::sleep(self.retry_delay).await;
                }
            }
        };
        // The channel closes when every service in the first response has been queried once.
        let (first_round, mut has_looked) = mpsc::channel::<()>(1);
        let mut services = Services { consul: self, datacenter, publisher, watched: HashMap::new() };
        let discovery = &services.consul.discovery;
        if discovery.services.is_empty() || !discovery.tags.is_empty() || !discovery.filter.is_empty() {
            services.follow_catalog(first_round, has_looked).await;
        } else {
            let names = discovery.services.clone();
            names.into_iter().for_each(|name| services.watch(name, first_round.clone()));
            drop(first_round);
            // The channel carries no messages. It closes when all first requests are finished.
            has_looked.recv().await;
            services.publisher.complete();
            // `services` owns the tasks.
            std::future::pending::<()>().await;
        }
    }

    async fn datacenter(&self) -> Result<String, ConsulError> {
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct Agent {
            config: AgentConfig,
        }
        #[derive(Deserialize)]
        #[serde(rename_all = "PascalCase")]
        struct AgentConfig {
            datacenter: String,
        }
        if !self.discovery.datacenter.is_empty() {
            return Ok(self.discovery.datacenter.clone());
        }
        let agent: ConsulResponse<Agent> = self.get("/v1/agent/self", &[]).await?;
        Ok(agent.value.config.datacenter)
    }

    /// Sends a blocking query, which waits for a change after `index`.
    async fn next<T: DeserializeOwned>(
        &self,
        path: &str,
        index: u64,
        filter: &str,
        tags: &[String],
    ) -> Result<ConsulResponse<T>, ConsulError> {
        let node_meta = self.discovery.node_meta.iter().map(|(name, value)| format!("{name}:{value}"));
        let node_meta: Vec<String> = node_meta.collect();
        let index_text: String = index.to_string();
        let wait = format!("{}ms", WAIT.as_millis());
        let mut parameters = vec![("wait", wait.as_str())];
        if index > 0 {
            parameters.push(("index", index_text.as_str()));
        }
        if self.discovery.allow_stale {
            parameters.push(("stale", ""));
        }
        if !filter.is_empty() {
            parameters.push(("filter", filter));
        }
        parameters.extend(node_meta.iter().map(|meta| ("node-meta", meta.as_str())));
        parameters.extend(tags.iter().map(|tag| ("tag", tag.as_str())));
        self.get(path, &parameters).await
    }

    async fn get<T: DeserializeOwned>(
        &self,
        path: &str,
        parameters: &[(&str, &str)],
    ) -> Result<ConsulResponse<T>, ConsulError> {
        let ConsulDiscovery { token, datacenter, namespace, partition, .. } = &self.discovery;
        let own = [("dc", datacenter), ("ns", namespace), ("partition", partition)];
        let own = own.into_iter().filter(|(_, value)| !value.is_empty()).map(|(name, value)| (name, value.as_str()));
        let query = query(own.chain(parameters.iter().copied()));
        let url = format!("{}{path}{query}", access::base_url(&self.discovery));
        let token = self.environment.token(token).await?;
        let mut headers = HeaderMap::new();
        if let Ok(mut value) = HeaderValue::from_str(token.reveal())
            && !token.is_empty()
        {
            value.set_sensitive(true);
            headers.insert(HeaderName::from_static("x-consul-token"), value);
        }
        let requested = async {
            let response = self.client.get(&url, &headers).await?;
            let index = response.header(&HeaderName::from_static("x-consul-index")).parse().unwrap_or(0);
            let status = response.status();
            let text = response.status_text();
            let body = response.read(BODY_BYTES_MAX, 0).await?;
            if status.as_u16() != 200 {
                return Err(ConsulError::Status(text, String::from_utf8_lossy(&body).into_owned()));
            }
            let value = serde_json::from_slice(&body)?;
            self.problem.clear();
            Ok(ConsulResponse { value, index })
        };
        tokio::time::timeout(WAIT + RESPONSE_TIMEOUT, requested).await.unwrap_or(Err(ConsulError::Timeout))
    }

    fn failed(&self, what: &str, error: &ConsulError) {
        self.metrics.consul_failures.inc();
        self.problem.fail_refresh(format_args!("{what}: {error}"));
        error!(server = httpclient::without_password(&self.discovery.server), %error, "{what} from Consul failed, known targets stay");
    }
}

/// The services that are watched.
struct Services {
    consul: Consul,
    datacenter: String,
    publisher: Arc<Publisher>,
    watched: HashMap<String, task::Owned>,
}

impl Services {
    fn watch(&mut self, name: String, first_round: mpsc::Sender<()>) {
        let service = Service {
            consul: Consul { problem: self.consul.problems.slot(SUBJECT.to_owned()), ..self.consul.clone() },
            name: name.clone(),
            datacenter: self.datacenter.clone(),
            publisher: self.publisher.clone(),
        };
        let follow = async move {
            let mut first_round = Some(first_round);
            while task::survive("Consul service", service.follow(first_round.take())).await.is_none() {}
        };
        self.watched.insert(name, task::spawn_owned("discovery", follow));
    }

    /// Watches the services that the catalog lists.
    async fn follow_catalog(&mut self, first_round: mpsc::Sender<()>, mut has_looked: mpsc::Receiver<()>) {
        let mut first_round = Some(first_round);
        let mut refresh = interval(&self.consul.discovery);
        let mut index = 0;
        loop {
            refresh.tick().await;
            let consul = &self.consul;
            let catalog = consul.next("/v1/catalog/services", index, &consul.discovery.filter, &[]).await;
            let catalog: ConsulResponse<BTreeMap<String, Option<Vec<String>>>> = match catalog {
                Ok(catalog) => catalog,
                Err(error) => {
                    self.consul.failed("read the services", &error);
                    self.publisher.complete();
                    tokio::time::sleep(self.consul.retry_delay).await;
                    // The next request returns at once, so that the problem ends when Consul is back.
                    index = 0;
                    continue;
                }
            };
            if catalog.index == index && index > 0 {
                continue;
            }
            index = catalog.index;
            for (origin, task) in self.watched.extract_if(|name, _| !catalog.value.contains_key(name)) {
                drop(task);
                self.publisher.replace(OriginTargets { origin, targets: Vec::new() });
            }
            let (of_round, _) = mpsc::channel(1);
            let of_round = first_round.take().unwrap_or(of_round);
            for (name, tags) in catalog.value {
                let ConsulDiscovery { services, tags: wanted, .. } = &self.consul.discovery;
                let tags = tags.unwrap_or_default();
                let is_wanted =
                    (services.is_empty() || services.contains(&name)) && wanted.iter().all(|t| tags.contains(t));
                if is_wanted && !self.watched.contains_key(&name) {
                    self.watch(name, of_round.clone());
                }
            }
            drop(of_round);
            // The channel carries no messages, and stays closed after the first round.
            has_looked.recv().await;
            self.publisher.complete();
        }
    }
}

fn interval(discovery: &ConsulDiscovery) -> tokio::time::Interval {
    let mut interval = tokio::time::interval(discovery.refresh_interval.to_std().max(Duration::from_millis(1)));
    interval.set_missed_tick_behavior(MissedTickBehavior::Delay);
    interval
}

struct Service {
    consul: Consul,
    name: String,
    datacenter: String,
    publisher: Arc<Publisher>,
}

impl Service {
    /// Watches the service's instances. Drops `first_round` after the first response.
    async fn follow(&self, mut first_round: Option<mpsc::Sender<()>>) {
        let ConsulDiscovery { health_filter, tags, .. } = &self.consul.discovery;
        let address = format!("/v1/health/service/{}", path(&self.name));
        let mut refresh = interval(&self.consul.discovery);
        let mut index = 0;
        loop {
            refresh.tick().await;
            let instances: Result<ConsulResponse<Vec<Instance>>, _> =
                self.consul.next(&address, index, health_filter, tags).await;
            match instances {
                Ok(instances) if instances.index == index && index > 0 => {}
                Ok(instances) => {
                    let targets = instances.value.iter().map(|instance| self.target(instance)).collect();
                    let is_stored = self.publisher.replace(OriginTargets { origin: self.name.clone(), targets });
                    index = if is_stored { instances.index } else { 0 };
                    self.publisher.flush();
                }
                Err(error) => {
                    self.consul.failed(&format!("read service {:?}", self.name), &error);
                    (first_round, index) = (None, 0);
                    tokio::time::sleep(self.consul.retry_delay).await;
                }
            }
            drop(first_round.take());
        }
    }

    fn target(&self, instance: &Instance) -> Labels {
        let Instance { node, service, checks } = instance;
        let mut labels = LabelsBuilder::default();
        let mut set = |name: &str, value: &str| {
            labels.set(&format!("__meta_consul_{name}"), value);
        };
        set("service", &self.name);
        set("dc", &self.datacenter);
        set("address", &node.address);
        set("node", &node.node);
        set("namespace", &service.namespace);
        set("partition", &service.partition);
        let separator = &self.consul.discovery.tag_separator;
        let tags = service.tags.as_deref().unwrap_or_default().join(separator);
        set("tags", &format!("{separator}{tags}{separator}"));
        set("service_address", &service.address);
        set("service_port", &service.port.to_string());
        set("service_id", &service.id);
        set("health", health(checks));
        let texts =
            [("metadata", &node.meta), ("service_metadata", &service.meta), ("tagged_address", &node.tagged_addresses)];
        for (prefix, texts) in texts {
            for (name, value) in texts.iter().flatten() {
                set(&format!("{prefix}_{}", sanitized(name)), value);
            }
        }
        let host = if service.address.is_empty() { &node.address } else { &service.address };
        labels.set("__address__", &host_and_port(host, service.port)).build()
    }
}

#[derive(Debug, Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Instance {
    node: Node,
    service: ServiceOfInstance,
    #[serde(default)]
    checks: Vec<Check>,
}

type Texts = Option<BTreeMap<String, String>>;

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Node {
    node: String,
    address: String,
    meta: Texts,
    tagged_addresses: Texts,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct ServiceOfInstance {
    #[serde(rename = "ID")]
    id: String,
    address: String,
    port: i64,
    tags: Option<Vec<String>>,
    meta: Texts,
    namespace: String,
    partition: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Check {
    #[serde(rename = "CheckID")]
    id: String,
    status: String,
}

/// The worst state of all checks. Source: `AggregatedStatus` of `github.com/hashicorp/consul/api`.
fn health(checks: &[Check]) -> &'static str {
    const STATES: [&str; 3] = ["passing", "warning", "critical"];
    let mut worst = 0;
    for check in checks {
        if check.id == "_node_maintenance" || check.id.starts_with("_service_maintenance:") {
            worst = STATES.len();
        } else if let Some(state) = STATES.iter().position(|state| *state == check.status) {
            worst = worst.max(state);
        } else {
            return "";
        }
    }
    STATES.get(worst).unwrap_or(&"maintenance")
}

/// Whether a body lists instances, for fuzzing.
pub(crate) fn parses(body: &[u8]) -> bool {
    serde_json::from_slice::<Vec<Instance>>(body).is_ok_and(|all| all.iter().all(|i| health(&i.checks).len() < 12))
}
