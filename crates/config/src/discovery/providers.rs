//! Providers whose APIs list machines or services.

use model::DurationMs;

use super::{Ec2Discovery, Kuma, Marathon, Oci, Outscale, Stackit, Triton, Uyuni};
use crate::http_client::{HttpClientConfig, TlsConfig};
use crate::raw::discovery::RawDiscoveries;
use crate::raw::discovery::aws::{AwsSd, Ec2Sd, EcsSd, ElasticacheSd, MskSd, RdsSd};
use crate::raw::discovery::hosting::{OpenStackSd, OvhCloudSd, ScalewaySd};
use crate::raw::http_client::RawHttpClient;
use crate::secret::Secret;

#[derive(Clone, Debug, PartialEq)]
pub struct ProviderDiscovery {
    pub provider: DiscoveryProvider,
    pub port: i64,
    pub refresh_interval: DurationMs,
    pub http_client: HttpClientConfig,
}

/// A mechanism with its role.
#[derive(Clone, Debug, PartialEq)]
pub enum DiscoveryProvider {
    DigitalOceanDatabases,
    DigitalOceanDroplets,
    /// `aws_sd_configs` with the role `ec2`.
    Ec2(Box<Ec2Discovery>),
    Ecs(AwsClusters),
    ElastiCache(AwsClusters),
    HetznerCloud {
        label_selector: String,
    },
    HetznerRobot,
    Ionos {
        datacenter_id: String,
    },
    Kuma(Kuma),
    /// Has the settings of EC2, without filters.
    Lightsail(Box<Ec2Discovery>),
    Linode {
        region: String,
        tag_separator: String,
    },
    Marathon(Marathon),
    Msk(AwsClusters),
    Oci(Oci),
    OpenStack(Box<OpenStack>),
    Outscale(Outscale),
    OvhDedicatedServers(OvhCloud),
    OvhVps(OvhCloud),
    PuppetDb(PuppetDb),
    Rds(AwsClusters),
    ScalewayBaremetal(Scaleway),
    ScalewayInstances(Scaleway),
    Stackit(Stackit),
    Triton(Triton),
    Uyuni(Uyuni),
    Vultr,
}

/// A service of Amazon that has clusters.
#[derive(Clone, Debug, PartialEq)]
pub struct AwsClusters {
    /// Region, endpoint, credentials and filters.
    pub access: Box<Ec2Discovery>,
    /// Empty for all clusters.
    pub clusters: Vec<String>,
    pub request_concurrency: i64,
}

#[derive(Clone, Debug, PartialEq)]
pub struct OpenStack {
    pub role: OpenStackRole,
    /// `None` uses the credentials of the environment.
    pub login: Option<KeystoneLogin>,
    pub region: String,
    /// `public`, `internal` or `admin`.
    pub availability: String,
    pub all_tenants: bool,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenStackRole {
    Hypervisor,
    Instance,
    LoadBalancer,
}

/// Credentials for OpenStack. Empty fields are not set.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct KeystoneLogin {
    pub identity_endpoint: String,
    pub username: String,
    pub userid: String,
    pub password: Secret,
    pub project_name: String,
    pub project_id: String,
    pub domain_name: String,
    pub domain_id: String,
    pub application_credential_name: String,
    pub application_credential_id: String,
    pub application_credential_secret: Secret,
    pub has_system_scope: bool,
}

#[derive(Clone, Debug, PartialEq)]
pub struct OvhCloud {
    /// A name such as `ovh-eu`, or a URL.
    pub endpoint: String,
    pub application_key: String,
    pub application_secret: Secret,
    pub consumer_key: Secret,
}

#[derive(Clone, Debug, PartialEq)]
pub struct PuppetDb {
    pub url: String,
    pub query: String,
    pub include_parameters: bool,
}

/// The secret key is a header of the HTTP client.
#[derive(Clone, Debug, PartialEq)]
pub struct Scaleway {
    pub api_url: String,
    pub zone: String,
    pub name_filter: String,
    pub tags_filter: Vec<String>,
}

impl DiscoveryProvider {
    pub fn name(&self) -> &'static str {
        match self {
            DiscoveryProvider::DigitalOceanDatabases | DiscoveryProvider::DigitalOceanDroplets => "digitalocean",
            DiscoveryProvider::Ec2(_) => "ec2",
            DiscoveryProvider::Ecs(_) => "ecs",
            DiscoveryProvider::ElastiCache(_) => "elasticache",
            DiscoveryProvider::HetznerCloud { .. } | DiscoveryProvider::HetznerRobot => "hetzner",
            DiscoveryProvider::Ionos { .. } => "ionos",
            DiscoveryProvider::Kuma(_) => "kuma",
            DiscoveryProvider::Lightsail(_) => "lightsail",
            DiscoveryProvider::Linode { .. } => "linode",
            DiscoveryProvider::Marathon(_) => "marathon",
            DiscoveryProvider::Msk(_) => "msk",
            DiscoveryProvider::Oci(_) => "oci",
            DiscoveryProvider::OpenStack(_) => "openstack",
            DiscoveryProvider::Outscale(_) => "outscale",
            DiscoveryProvider::OvhDedicatedServers(_) | DiscoveryProvider::OvhVps(_) => "ovhcloud",
            DiscoveryProvider::PuppetDb(_) => "puppetdb",
            DiscoveryProvider::Rds(_) => "rds",
            DiscoveryProvider::ScalewayBaremetal(_) | DiscoveryProvider::ScalewayInstances(_) => "scaleway",
            DiscoveryProvider::Stackit(_) => "stackit",
            DiscoveryProvider::Triton(_) => "triton",
            DiscoveryProvider::Uyuni(_) => "uyuni",
            DiscoveryProvider::Vultr => "vultr",
        }
    }
}

impl KeystoneLogin {
    /// `variable` reads an environment variable.
    pub fn read(variable: &dyn Fn(&str) -> Option<String>) -> KeystoneLogin {
        let given = |name: &str| variable(name).filter(|value| !value.is_empty());
        let value = |name: &str| given(name).unwrap_or_default();
        KeystoneLogin {
            identity_endpoint: value("OS_AUTH_URL"),
            username: value("OS_USERNAME"),
            userid: value("OS_USERID"),
            password: Secret::new(value("OS_PASSWORD")),
            project_name: given("OS_PROJECT_NAME").unwrap_or_else(|| value("OS_TENANT_NAME")),
            project_id: given("OS_PROJECT_ID").unwrap_or_else(|| value("OS_TENANT_ID")),
            domain_name: value("OS_DOMAIN_NAME"),
            domain_id: value("OS_DOMAIN_ID"),
            application_credential_name: value("OS_APPLICATION_CREDENTIAL_NAME"),
            application_credential_id: value("OS_APPLICATION_CREDENTIAL_ID"),
            application_credential_secret: Secret::new(value("OS_APPLICATION_CREDENTIAL_SECRET")),
            has_system_scope: value("OS_SYSTEM_SCOPE") == "all",
        }
    }
}

/// The fields that the records of Amazon's services have in common.
macro_rules! ec2_fields {
    ($sd:ident) => {
        Ec2Sd {
            endpoint: $sd.endpoint.clone(),
            region: $sd.region.clone(),
            access_key: $sd.access_key.clone(),
            secret_key: $sd.secret_key.clone(),
            profile: $sd.profile.clone(),
            role_arn: $sd.role_arn.clone(),
            external_id: $sd.external_id.clone(),
            http_client: $sd.http_client.clone(),
            ..Ec2Sd::defaults()
        }
    };
}

/// Converts the record of a service with clusters to the provider `$variant`.
macro_rules! from_clusters {
    ($variant:ident, $sd:ident, $filters:expr) => {{
        let access = Box::new(Ec2Discovery::from_raw(&Ec2Sd { filters: $filters, ..ec2_fields!($sd) }));
        let clusters =
            AwsClusters { access, clusters: $sd.clusters.clone(), request_concurrency: $sd.request_concurrency };
        Self::new(DiscoveryProvider::$variant(clusters), $sd.port, $sd.refresh_interval, &$sd.http_client)
    }};
}

impl ProviderDiscovery {
    pub(super) fn from_raw(raw: &RawDiscoveries) -> Vec<ProviderDiscovery> {
        let mut out = Vec::from_iter(raw.aws_sd_configs.iter().flatten().map(Self::from_aws));
        for sd in raw.digitalocean_sd_configs.iter().flatten() {
            let provider = if sd.role.0 == "databases" {
                DiscoveryProvider::DigitalOceanDatabases
            } else {
                DiscoveryProvider::DigitalOceanDroplets
            };
            out.push(Self::new(provider, sd.port, sd.refresh_interval, &sd.http_client));
        }
        out.extend(raw.ecs_sd_configs.iter().flatten().map(|sd| from_clusters!(Ecs, sd, Vec::new())));
        out.extend(raw.elasticache_sd_configs.iter().flatten().map(|sd| from_clusters!(ElastiCache, sd, Vec::new())));
        for sd in raw.hetzner_sd_configs.iter().flatten() {
            let label_selector = sd.label_selector.clone();
            let provider = if sd.role.0 == "robot" {
                DiscoveryProvider::HetznerRobot
            } else {
                DiscoveryProvider::HetznerCloud { label_selector }
            };
            out.push(Self::new(provider, sd.port, sd.refresh_interval, &sd.http_client));
        }
        for sd in raw.ionos_sd_configs.iter().flatten() {
            let provider = DiscoveryProvider::Ionos { datacenter_id: sd.datacenter_id.clone() };
            out.push(Self::new(provider, sd.port, sd.refresh_interval, &sd.http_client));
        }
        out.extend(raw.kuma_sd_configs.iter().flatten().map(Self::from_kuma));
        for sd in raw.lightsail_sd_configs.iter().flatten() {
            let provider = DiscoveryProvider::Lightsail(Box::new(Ec2Discovery::from_raw(&ec2_fields!(sd))));
            out.push(Self::new(provider, sd.port, sd.refresh_interval, &sd.http_client));
        }
        for sd in raw.linode_sd_configs.iter().flatten() {
            let provider =
                DiscoveryProvider::Linode { region: sd.region.clone(), tag_separator: sd.tag_separator.clone() };
            out.push(Self::new(provider, sd.port, sd.refresh_interval, &sd.http_client));
        }
        out.extend(raw.marathon_sd_configs.iter().flatten().map(Self::from_marathon));
        out.extend(raw.msk_sd_configs.iter().flatten().map(|sd| from_clusters!(Msk, sd, Vec::new())));
        out.extend(raw.oci_sd_configs.iter().flatten().map(Self::from_oci));
        out.extend(raw.openstack_sd_configs.iter().flatten().map(Self::from_openstack));
        out.extend(raw.outscale_sd_configs.iter().flatten().map(Self::from_outscale));
        out.extend(raw.ovhcloud_sd_configs.iter().flatten().map(Self::from_ovhcloud));
        for sd in raw.puppetdb_sd_configs.iter().flatten() {
            let puppet =
                PuppetDb { url: sd.url.clone(), query: sd.query.clone(), include_parameters: sd.include_parameters };
            out.push(Self::new(DiscoveryProvider::PuppetDb(puppet), sd.port, sd.refresh_interval, &sd.http_client));
        }
        out.extend(raw.rds_sd_configs.iter().flatten().map(|sd| from_clusters!(Rds, sd, sd.filters.clone())));
        out.extend(raw.scaleway_sd_configs.iter().flatten().map(Self::from_scaleway));
        out.extend(raw.stackit_sd_configs.iter().flatten().map(Self::from_stackit));
        out.extend(raw.triton_sd_configs.iter().flatten().map(Self::from_triton));
        out.extend(raw.uyuni_sd_configs.iter().flatten().map(Self::from_uyuni));
        for sd in raw.vultr_sd_configs.iter().flatten() {
            out.push(Self::new(DiscoveryProvider::Vultr, sd.port, sd.refresh_interval, &sd.http_client));
        }
        out
    }

    fn from_aws(sd: &AwsSd) -> ProviderDiscovery {
        let mut ec2 = Ec2Sd { filters: sd.filters.clone(), ..ec2_fields!(sd) };
        if sd.port != 0 {
            ec2.port = sd.port;
        }
        if sd.refresh_interval != DurationMs::ZERO {
            ec2.refresh_interval = sd.refresh_interval;
        }
        let access = Box::new(Ec2Discovery::from_raw(&ec2));
        let clusters = |request_concurrency| AwsClusters {
            access: access.clone(),
            clusters: sd.clusters.clone(),
            request_concurrency,
        };
        let provider = match sd.role.0.as_str() {
            "ec2" => DiscoveryProvider::Ec2(access),
            "ecs" => DiscoveryProvider::Ecs(clusters(EcsSd::defaults().request_concurrency)),
            "elasticache" => DiscoveryProvider::ElastiCache(clusters(ElasticacheSd::defaults().request_concurrency)),
            "lightsail" => DiscoveryProvider::Lightsail(access),
            "msk" => DiscoveryProvider::Msk(clusters(MskSd::defaults().request_concurrency)),
            // `rds`. Validation has rejected other roles.
            _ => DiscoveryProvider::Rds(clusters(RdsSd::defaults().request_concurrency)),
        };
        Self::new(provider, ec2.port, ec2.refresh_interval, &sd.http_client)
    }

    fn from_openstack(sd: &OpenStackSd) -> ProviderDiscovery {
        let role = match sd.role.0.as_str() {
            "hypervisor" => OpenStackRole::Hypervisor,
            "instance" => OpenStackRole::Instance,
            _ => OpenStackRole::LoadBalancer,
        };
        let login = (!sd.identity_endpoint.is_empty()).then(|| KeystoneLogin {
            identity_endpoint: sd.identity_endpoint.clone(),
            username: sd.username.clone(),
            userid: sd.userid.clone(),
            password: sd.password.clone(),
            project_name: sd.project_name.clone(),
            project_id: sd.project_id.clone(),
            domain_name: sd.domain_name.clone(),
            domain_id: sd.domain_id.clone(),
            application_credential_name: sd.application_credential_name.clone(),
            application_credential_id: sd.application_credential_id.clone(),
            application_credential_secret: sd.application_credential_secret.clone(),
            has_system_scope: false,
        });
        let openstack = Box::new(OpenStack {
            role,
            login,
            region: sd.region.clone(),
            availability: sd.availability.clone(),
            all_tenants: sd.all_tenants,
        });
        let mut discovery = Self::new(
            DiscoveryProvider::OpenStack(openstack),
            sd.port,
            sd.refresh_interval,
            &RawHttpClient::defaults(),
        );
        discovery.http_client.tls = TlsConfig::from_raw(&sd.tls_config);
        discovery
    }

    fn from_ovhcloud(sd: &OvhCloudSd) -> ProviderDiscovery {
        let ovh = OvhCloud {
            endpoint: sd.endpoint.clone(),
            application_key: sd.application_key.clone(),
            application_secret: sd.application_secret.clone(),
            consumer_key: sd.consumer_key.clone(),
        };
        let provider = if sd.service == "vps" {
            DiscoveryProvider::OvhVps(ovh)
        } else {
            DiscoveryProvider::OvhDedicatedServers(ovh)
        };
        // The targets of this mechanism have no port.
        let mut discovery = Self::new(provider, 0, sd.refresh_interval, &RawHttpClient::defaults());
        discovery.http_client.proxy.from_environment = true;
        discovery
    }

    fn from_scaleway(sd: &ScalewaySd) -> ProviderDiscovery {
        let scaleway = Scaleway {
            api_url: sd.api_url.clone(),
            zone: sd.zone.clone(),
            name_filter: sd.name_filter.clone(),
            tags_filter: sd.tags_filter.clone(),
        };
        let of_role = if sd.role.0 == "baremetal" {
            DiscoveryProvider::ScalewayBaremetal
        } else {
            DiscoveryProvider::ScalewayInstances
        };
        let mut discovery = Self::new(of_role(scaleway), sd.port, sd.refresh_interval, &sd.http_client);
        let token = discovery.http_client.headers.entry("X-Auth-Token".to_owned()).or_default();
        if sd.secret_key_file.is_empty() {
            token.secrets.push(sd.secret_key.clone());
        } else {
            token.files.push(sd.secret_key_file.clone());
        }
        discovery
    }

    pub(super) fn new(
        provider: DiscoveryProvider,
        port: i64,
        refresh_interval: DurationMs,
        client: &RawHttpClient,
    ) -> ProviderDiscovery {
        let mut http_client = HttpClientConfig::from_raw(client);
        // These providers send credentials in bodies or headers that a redirect would take to another host.
        http_client.follow_redirects &= !matches!(
            provider.name(),
            "ecs"
                | "elasticache"
                | "lightsail"
                | "msk"
                | "oci"
                | "openstack"
                | "ovhcloud"
                | "rds"
                | "scaleway"
                | "stackit"
                | "uyuni"
        );
        ProviderDiscovery { provider, port, refresh_interval, http_client }
    }
}
