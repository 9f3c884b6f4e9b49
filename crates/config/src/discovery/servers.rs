//! Mechanisms that poll a server: DNS, Consul, Docker, EC2.

use std::collections::BTreeMap;

use model::DurationMs;

use crate::http_client::HttpClientConfig;
use crate::raw::discovery::aws::Ec2Sd;
use crate::raw::discovery::containers::{DockerFilter, DockerSd, DockerSwarmSd};
use crate::raw::discovery::services::{ConsulSd, DnsSd};
use crate::secret::Secret;

/// `dns_sd_configs`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DnsDiscovery {
    /// Names that are looked up; not empty.
    pub names: Vec<String>,
    /// The type of the records.
    pub record: DnsRecordType,
    /// The port of all targets; SRV records have their own.
    pub port: i64,
    /// How often the names are looked up.
    pub refresh_interval: DurationMs,
}

/// A type of DNS records.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DnsRecordType {
    /// IPv4 addresses.
    A,
    /// IPv6 addresses.
    Aaaa,
    /// Mail servers.
    Mx,
    /// Name servers.
    Ns,
    /// Hosts and ports of a service.
    Srv,
}

/// `consul_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct ConsulDiscovery {
    /// Host and port, or a URL.
    pub server: String,
    /// `http` or `https`
    pub scheme: String,
    /// The prefix of the API's paths.
    pub path_prefix: String,
    /// The ACL token.
    pub token: Secret,
    /// If empty, the agent's own datacenter is used.
    pub datacenter: String,
    /// Only in Consul Enterprise.
    pub namespace: String,
    /// Only in Consul Enterprise.
    pub partition: String,
    /// The text between, before and after tags.
    pub tag_separator: String,
    /// Whether any server may respond, not only the leader.
    pub allow_stale: bool,
    /// Minimum time between two requests for the same service.
    pub refresh_interval: DurationMs,
    /// Services that are searched; all, if empty.
    pub services: Vec<String>,
    /// Tags that a service must have.
    pub tags: Vec<String>,
    /// Metadata that a node must have.
    pub node_meta: BTreeMap<String, String>,
    /// Filters services, in Consul's language.
    pub filter: String,
    /// Filters instances, in Consul's language.
    pub health_filter: String,
    pub http_client: HttpClientConfig,
}

/// `docker_sd_configs` and `dockerswarm_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct DockerDiscovery {
    /// Where the daemon listens: `unix:///var/run/docker.sock`, `tcp://…`, `http://…` or `https://…`.
    pub host: String,
    /// The kind of objects that become targets.
    pub role: DockerRole,
    /// The port of targets that publish none.
    pub port: i64,
    /// The filters that the daemon applies: values by name.
    pub filters: BTreeMap<String, Vec<String>>,
    /// How often the daemon is polled.
    pub refresh_interval: DurationMs,
    /// Client settings. If `host` is a socket, no proxy is used.
    pub http_client: HttpClientConfig,
}

/// A kind of Docker object that becomes targets.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum DockerRole {
    /// Containers of one daemon.
    Containers {
        /// The address of containers in the network of the host.
        host_networking_host: String,
        /// Whether only the first network of a container counts.
        match_first_network: bool,
    },
    /// Nodes of a swarm.
    Nodes,
    /// Services of a swarm.
    Services,
    /// Tasks of a swarm.
    Tasks,
}

/// `ec2_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct Ec2Discovery {
    /// URL of the API. If empty, the region's URL is used.
    pub endpoint: String,
    /// If empty, the region comes from the environment.
    pub region: String,
    /// The key with which requests are signed. If it or its secret is empty, the key comes from the environment.
    pub access_key: String,
    /// The secret of the key.
    pub secret_key: Secret,
    /// The profile of the credentials file.
    pub profile: String,
    /// The role that is assumed.
    pub role_arn: String,
    /// A condition of the role.
    pub external_id: String,
    /// How often the API is polled.
    pub refresh_interval: DurationMs,
    /// The port of all targets.
    pub port: i64,
    /// The filters that the API applies: values by name.
    pub filters: Vec<(String, Vec<String>)>,
    pub http_client: HttpClientConfig,
}

impl DnsDiscovery {
    pub(super) fn from_raw(raw: &DnsSd) -> DnsDiscovery {
        let record = match raw.kind.to_uppercase().as_str() {
            "A" => DnsRecordType::A,
            "AAAA" => DnsRecordType::Aaaa,
            "MX" => DnsRecordType::Mx,
            "NS" => DnsRecordType::Ns,
            // Validation has rejected other types.
            _ => DnsRecordType::Srv,
        };
        DnsDiscovery { names: raw.names.clone(), record, port: raw.port, refresh_interval: raw.refresh_interval }
    }
}

impl ConsulDiscovery {
    pub(super) fn from_raw(raw: &ConsulSd) -> ConsulDiscovery {
        ConsulDiscovery {
            server: raw.server.clone(),
            scheme: raw.scheme.clone(),
            path_prefix: raw.path_prefix.clone(),
            token: raw.token.clone(),
            datacenter: raw.datacenter.clone(),
            namespace: raw.namespace.clone(),
            partition: raw.partition.clone(),
            tag_separator: raw.tag_separator.clone(),
            allow_stale: raw.allow_stale,
            refresh_interval: raw.refresh_interval,
            services: raw.services.clone(),
            tags: raw.tags.clone(),
            node_meta: raw.node_meta.clone(),
            filter: raw.filter.clone(),
            health_filter: raw.health_filter.clone(),
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}

fn docker_filters(filters: &[DockerFilter]) -> BTreeMap<String, Vec<String>> {
    let mut by_name: BTreeMap<String, Vec<String>> = BTreeMap::new();
    for filter in filters.iter().filter(|filter| !filter.values.is_empty()) {
        by_name.entry(filter.name.clone()).or_default().extend(filter.values.iter().cloned());
    }
    by_name
}

impl DockerDiscovery {
    pub(super) fn from_raw(raw: &DockerSd) -> DockerDiscovery {
        DockerDiscovery {
            host: raw.host.clone(),
            role: DockerRole::Containers {
                host_networking_host: raw.host_networking_host.clone(),
                match_first_network: raw.match_first_network,
            },
            port: raw.port,
            filters: docker_filters(&raw.filters),
            refresh_interval: raw.refresh_interval,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }

    pub(super) fn from_raw_swarm(raw: &DockerSwarmSd) -> DockerDiscovery {
        let role = match raw.role.as_str() {
            "nodes" => DockerRole::Nodes,
            "services" => DockerRole::Services,
            // Validation has rejected other roles.
            _ => DockerRole::Tasks,
        };
        DockerDiscovery {
            host: raw.host.clone(),
            role,
            port: raw.port,
            filters: docker_filters(&raw.filters),
            refresh_interval: raw.refresh_interval,
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}

impl Ec2Discovery {
    pub(super) fn from_raw(raw: &Ec2Sd) -> Ec2Discovery {
        let filters = raw.filters.iter().flatten().map(|filter| (filter.name.clone(), filter.values.clone()));
        Ec2Discovery {
            endpoint: raw.endpoint.clone(),
            region: raw.region.clone(),
            access_key: raw.access_key.clone(),
            secret_key: raw.secret_key.clone(),
            profile: raw.profile.clone(),
            role_arn: raw.role_arn.clone(),
            external_id: raw.external_id.clone(),
            refresh_interval: raw.refresh_interval,
            port: raw.port,
            filters: filters.collect(),
            http_client: HttpClientConfig::from_raw(&raw.http_client),
        }
    }
}
