//! The discovery mechanisms of a job.

mod clouds;
mod hosting;
mod kubernetes;
mod orchestrators;
mod providers;
mod registries;
mod servers;
mod zookeeper;

use model::DurationMs;

pub use clouds::{AzureDiscovery, GceDiscovery};
pub use hosting::{Oci, OciApiKey, Outscale, Stackit, Triton, TritonRole};
pub use kubernetes::{AttachMetadata, KubernetesAccess, KubernetesDiscovery, KubernetesRole, KubernetesSelector};
pub use orchestrators::{Kuma, Marathon, Uyuni};
pub use providers::{
    AwsClusters, DiscoveryProvider, KeystoneLogin, OpenStack, OpenStackRole, OvhCloud, ProviderDiscovery, PuppetDb,
    Scaleway,
};
pub use registries::{EurekaDiscovery, NomadDiscovery};
pub use servers::{ConsulDiscovery, DnsDiscovery, DnsRecordType, DockerDiscovery, DockerRole, Ec2Discovery};
pub use zookeeper::{MemberFormat, ZooKeeperDiscovery};

use crate::http_client::HttpClientConfig;
use crate::raw::discovery::RawDiscoveries;
use crate::target_groups::TargetGroup;

#[derive(Clone, Debug, PartialEq)]
pub enum ServiceDiscovery {
    /// All groups in the configuration of the job, in order. The source of a group is its index.
    Static(Vec<TargetGroup>),
    File(FileDiscovery),
    Http(Box<HttpDiscovery>),
    /// Objects of a Kubernetes API server.
    Kubernetes(Box<KubernetesDiscovery>),
    /// Records of the DNS.
    Dns(DnsDiscovery),
    /// Services of Consul.
    Consul(Box<ConsulDiscovery>),
    /// Containers of a Docker daemon, or the objects of a swarm.
    Docker(Box<DockerDiscovery>),
    /// Instances of Amazon EC2.
    Ec2(Box<Ec2Discovery>),
    /// Instances of Google Compute Engine.
    Gce(Box<GceDiscovery>),
    /// Virtual machines of Azure.
    Azure(Box<AzureDiscovery>),
    /// Services of Nomad.
    Nomad(Box<NomadDiscovery>),
    /// Applications of Eureka.
    Eureka(Box<EurekaDiscovery>),
    /// Machines of the other clouds, and what PuppetDB, Marathon, Kuma and Uyuni list.
    Provider(Box<ProviderDiscovery>),
    /// Members of a serverset, or of Nerve.
    ZooKeeper(ZooKeeperDiscovery),
}

impl ServiceDiscovery {
    /// The mechanism's name in metrics and problems.
    pub fn name(&self) -> &'static str {
        match self {
            ServiceDiscovery::Static(_) => "static",
            ServiceDiscovery::File(_) => "file",
            ServiceDiscovery::Http(_) => "http",
            ServiceDiscovery::Kubernetes(_) => "kubernetes",
            ServiceDiscovery::Dns(_) => "dns",
            ServiceDiscovery::Consul(_) => "consul",
            ServiceDiscovery::Docker(_) => "docker",
            ServiceDiscovery::Ec2(_) => "ec2",
            ServiceDiscovery::Gce(_) => "gce",
            ServiceDiscovery::Azure(_) => "azure",
            ServiceDiscovery::Nomad(_) => "nomad",
            ServiceDiscovery::Eureka(_) => "eureka",
            ServiceDiscovery::Provider(discovery) => discovery.provider.name(),
            ServiceDiscovery::ZooKeeper(zookeeper) => zookeeper.format.name(),
        }
    }

    /// How often the mechanism polls for changes. Zero if it learns of them at once.
    pub fn polling_interval(&self) -> DurationMs {
        match self {
            ServiceDiscovery::Static(_)
            | ServiceDiscovery::File(_)
            | ServiceDiscovery::Kubernetes(_)
            | ServiceDiscovery::ZooKeeper(_) => DurationMs::ZERO,
            ServiceDiscovery::Http(http) => http.refresh_interval,
            ServiceDiscovery::Dns(dns) => dns.refresh_interval,
            ServiceDiscovery::Consul(consul) => consul.refresh_interval,
            ServiceDiscovery::Docker(docker) => docker.refresh_interval,
            ServiceDiscovery::Ec2(ec2) => ec2.refresh_interval,
            ServiceDiscovery::Gce(gce) => gce.refresh_interval,
            ServiceDiscovery::Azure(azure) => azure.refresh_interval,
            ServiceDiscovery::Nomad(nomad) => nomad.refresh_interval,
            ServiceDiscovery::Eureka(eureka) => eureka.refresh_interval,
            ServiceDiscovery::Provider(discovery) => discovery.refresh_interval,
        }
    }
}

/// `file_sd_configs`
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FileDiscovery {
    /// Patterns, with `*` only in the last part of the path. Not empty.
    pub files: Vec<String>,
    /// How often files are read, even without a notification of a change.
    pub refresh_interval: DurationMs,
}

/// `http_sd_configs`
#[derive(Clone, Debug, PartialEq)]
pub struct HttpDiscovery {
    /// A URL with the scheme http or https and a host.
    pub url: String,
    /// Time between two requests.
    pub refresh_interval: DurationMs,
    pub http_client: HttpClientConfig,
}

/// The names of all mechanisms, such as `dns`.
pub fn mechanisms() -> impl Iterator<Item = &'static str> {
    RawDiscoveries::KEYS.iter().map(|key| key.trim_end_matches("_configs").trim_end_matches("_sd"))
}

impl ServiceDiscovery {
    pub(crate) fn from_raw(raw: &RawDiscoveries) -> Vec<ServiceDiscovery> {
        let mut out = Vec::new();
        for file in raw.file_sd_configs.iter().flatten() {
            out.push(ServiceDiscovery::File(FileDiscovery {
                files: file.files.clone(),
                refresh_interval: file.refresh_interval,
            }));
        }
        for http in raw.http_sd_configs.iter().flatten() {
            out.push(ServiceDiscovery::Http(Box::new(HttpDiscovery {
                url: http.url.clone(),
                refresh_interval: http.refresh_interval,
                http_client: HttpClientConfig::from_raw(&http.http_client),
            })));
        }
        let kubernetes = raw.kubernetes_sd_configs.iter().flatten().filter_map(KubernetesDiscovery::from_raw);
        out.extend(kubernetes.map(|kubernetes| ServiceDiscovery::Kubernetes(Box::new(kubernetes))));
        out.extend(raw.dns_sd_configs.iter().flatten().map(|raw| ServiceDiscovery::Dns(DnsDiscovery::from_raw(raw))));
        let consul = raw.consul_sd_configs.iter().flatten().map(ConsulDiscovery::from_raw);
        out.extend(consul.map(|consul| ServiceDiscovery::Consul(Box::new(consul))));
        let docker = raw.docker_sd_configs.iter().flatten().map(DockerDiscovery::from_raw);
        let swarm = raw.dockerswarm_sd_configs.iter().flatten().map(DockerDiscovery::from_raw_swarm);
        out.extend(docker.chain(swarm).map(|docker| ServiceDiscovery::Docker(Box::new(docker))));
        let ec2 = raw.ec2_sd_configs.iter().flatten().map(Ec2Discovery::from_raw);
        out.extend(ec2.map(|ec2| ServiceDiscovery::Ec2(Box::new(ec2))));
        let gce = raw.gce_sd_configs.iter().flatten().map(GceDiscovery::from_raw);
        out.extend(gce.map(|gce| ServiceDiscovery::Gce(Box::new(gce))));
        let azure = raw.azure_sd_configs.iter().flatten().map(AzureDiscovery::from_raw);
        out.extend(azure.map(|azure| ServiceDiscovery::Azure(Box::new(azure))));
        let nomad = raw.nomad_sd_configs.iter().flatten().map(NomadDiscovery::from_raw);
        out.extend(nomad.map(|nomad| ServiceDiscovery::Nomad(Box::new(nomad))));
        let eureka = raw.eureka_sd_configs.iter().flatten().map(EurekaDiscovery::from_raw);
        out.extend(eureka.map(|eureka| ServiceDiscovery::Eureka(Box::new(eureka))));
        out.extend(ProviderDiscovery::from_raw(raw).into_iter().map(|one| ServiceDiscovery::Provider(Box::new(one))));
        out.extend(ZooKeeperDiscovery::from_raw(raw).map(ServiceDiscovery::ZooKeeper));
        if !raw.static_configs.is_empty() {
            out.push(ServiceDiscovery::Static(raw.static_configs.iter().flatten().cloned().collect()));
        }
        out
    }
}
