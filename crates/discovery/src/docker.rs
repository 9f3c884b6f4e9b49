//! `docker_sd_configs` and `dockerswarm_sd_configs`: the objects of a Docker daemon become targets.

mod api;
mod targets;

use std::collections::BTreeMap;
use std::time::Duration;

use config::{DockerDiscovery, DockerRole};
use httpclient::{BodyError, Client, EnvironmentProxy, FetchError, HeaderMap, HeaderName, UnsupportedOption};
use model::Labels;
use serde::Deserialize;
use serde::de::DeserializeOwned;

use crate::group::OriginTargets;
use crate::query::query;
use api::{Container, Network, Node, Service, Task};
use targets::ContainerRules;

/// Maximum length of a response. Protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;

#[derive(Debug, thiserror::Error)]
pub(crate) enum DockerError {
    #[error("{0}")]
    Fetch(#[from] FetchError),
    #[error("{0}")]
    Body(#[from] BodyError),
    #[error("{0}")]
    Json(#[from] serde_json::Error),
    #[error("HTTP status {0}: {1}")]
    Status(String, String),
    #[error("no response within the refresh interval")]
    Timeout,
}

/// A Docker daemon.
pub(crate) struct Docker {
    discovery: DockerDiscovery,
    server: String,
    client: Client,
}

impl Docker {
    pub(crate) fn new(
        discovery: DockerDiscovery,
        environment: &EnvironmentProxy,
        user_agent: &str,
    ) -> Result<Docker, UnsupportedOption> {
        let host = discovery.host.trim_end_matches('/');
        let (server, client) = match host.split_once("://") {
            Some(("unix", path)) => {
                ("http://docker".to_owned(), Client::for_socket(&discovery.http_client, path, user_agent)?)
            }
            scheme => {
                let server = match scheme {
                    Some(("tcp", address)) => format!("http://{address}"),
                    Some(_) => host.to_owned(),
                    None => format!("http://{host}"),
                };
                (server, Client::new(&discovery.http_client, environment, user_agent)?)
            }
        };
        Ok(Docker { discovery, server, client })
    }

    /// Fetches all targets.
    pub(crate) async fn refresh(&self) -> Result<Vec<OriginTargets>, DockerError> {
        let limit = self.discovery.refresh_interval.to_std().max(Duration::from_secs(1));
        let targets = tokio::time::timeout(limit, self.targets()).await.unwrap_or(Err(DockerError::Timeout))?;
        let is_swarm = !matches!(self.discovery.role, DockerRole::Containers { .. });
        Ok(vec![OriginTargets { origin: if is_swarm { "DockerSwarm" } else { "Docker" }.to_owned(), targets }])
    }

    async fn targets(&self) -> Result<Vec<Labels>, DockerError> {
        let DockerDiscovery { port, role, .. } = &self.discovery;
        let filtered = &self.filters();
        let api = self.api().await?;
        Ok(match role {
            DockerRole::Containers { host_networking_host, match_first_network } => {
                let containers: Vec<Container> = api.get("/containers/json", filtered).await?;
                let rules =
                    ContainerRules { host_networking_host, match_first_network: *match_first_network, port: *port };
                targets::container_targets(&containers, &api.networks().await?, &rules)
            }
            DockerRole::Nodes => targets::node_targets(&api.get::<Vec<Node>>("/nodes", filtered).await?, *port),
            DockerRole::Services => {
                let services: Vec<Service> = api.get("/services", filtered).await?;
                targets::service_targets(&services, &api.networks().await?, *port)
            }
            DockerRole::Tasks => {
                let tasks: Vec<Task> = api.get("/tasks", filtered).await?;
                let services: Vec<Service> = api.get("/services", "").await?;
                let nodes: Vec<Node> = api.get("/nodes", "").await?;
                targets::task_targets(&tasks, &services, &nodes, &api.networks().await?, *port)
            }
        })
    }

    /// Encodes the filters as JSON, such as `{"label": {"app": true}}`.
    fn filters(&self) -> String {
        let with_true = |values: &Vec<String>| values.iter().map(|value| (value.clone(), true)).collect();
        let filters = self.discovery.filters.iter().map(|(name, values)| (name, with_true(values)));
        let filters: BTreeMap<&String, BTreeMap<String, bool>> = filters.collect();
        if filters.is_empty() { String::new() } else { serde_json::json!(filters).to_string() }
    }

    /// The API in the version that the daemon names.
    async fn api(&self) -> Result<Api<'_>, DockerError> {
        let response = self.client.get(&format!("{}/_ping", self.server), &HeaderMap::new()).await?;
        let version = response.header(&HeaderName::from_static("api-version"));
        // A proxy may omit the version. Without a version in the path, the daemon uses its own.
        let base = if version.is_empty() { self.server.clone() } else { format!("{}/v{version}", self.server) };
        Ok(Api { client: &self.client, base })
    }
}

struct Api<'a> {
    client: &'a Client,
    base: String,
}

impl Api<'_> {
    async fn networks(&self) -> Result<Vec<Network>, DockerError> {
        self.get("/networks", "").await
    }

    async fn get<T: DeserializeOwned>(&self, path: &str, filters: &str) -> Result<T, DockerError> {
        let query = query((!filters.is_empty()).then_some(("filters", filters)));
        let response = self.client.get(&format!("{}{path}{query}", self.base), &HeaderMap::new()).await?;
        let status = response.status();
        let text = response.status_text();
        let body = response.read(BODY_BYTES_MAX, 0).await?;
        if status.as_u16() == 200 {
            return Ok(serde_json::from_slice(&body)?);
        }
        #[derive(Default, Deserialize)]
        #[serde(default)]
        struct Problem {
            message: String,
        }
        let problem: Problem = serde_json::from_slice(&body).unwrap_or_default();
        Err(DockerError::Status(text, problem.message))
    }
}

/// Reads a body as each list of the API and makes targets of it, for fuzzing.
pub(crate) fn targets_in(body: &[u8]) -> Vec<Labels> {
    fn list<T: DeserializeOwned>(body: &[u8]) -> Vec<T> {
        serde_json::from_slice(body).unwrap_or_default()
    }
    let networks = list(body);
    let rules = ContainerRules { host_networking_host: "h", match_first_network: false, port: 80 };
    let mut all = targets::container_targets(&list(body), &networks, &rules);
    all.extend(targets::node_targets(&list(body), 80));
    all.extend(targets::service_targets(&list(body), &networks, 80));
    all.extend(targets::task_targets(&list(body), &list(body), &list(body), &networks, 80));
    all
}
