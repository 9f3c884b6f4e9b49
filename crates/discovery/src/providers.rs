//! Providers whose APIs list machines or services. Each has a function that sends the requests of a `refresh`, and copies
//! `fields` of the responses to labels.

mod aws;
mod digitalocean;
mod ecs;
mod elasticache;
mod fields;
mod hetzner;
mod ionos;
mod keystone;
mod kuma;
mod lightsail;
mod linode;
mod login_cache;
mod marathon;
mod msk;
mod oci;
mod openstack;
mod outscale;
mod ovhcloud;
mod pages;
pub(crate) mod puppetdb;
mod rds;
mod refresh;
mod scaleway;
mod secrets;
mod stackit;
mod triton;
mod uyuni;
mod vultr;
pub(crate) mod xml;
pub(crate) mod xml_rpc;

use cloud_login::LoginEnvironment;
use cloud_login::aws::{AwsEnvironment, Credentials};
use config::discovery::{AwsClusters, DiscoveryProvider, KeystoneLogin, ProviderDiscovery};
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::UnsupportedOption;
use limits::Budget;
use parking_lot::Mutex;

use crate::Dependencies;
use crate::ec2::{self, Ec2};
use crate::group::OriginTargets;
use crate::listing::TargetListing;
use crate::poll::Poller;
use crate::rest::RestClient;
use aws::Aws;
use login_cache::LoginCache;
use refresh::{Refresh, Result};

/// An unsupported setting of the client fails each refresh, because released versions load such an entry.
pub(crate) fn run(discovery: ProviderDiscovery, dependencies: &Dependencies, poller: Poller) -> BoxFuture<'static, ()> {
    let error = match &discovery.provider {
        DiscoveryProvider::Ec2(ec2) => match Ec2::new((**ec2).clone(), dependencies) {
            Ok(mut ec2) => return poller.run(async move || ec2.refresh().await).boxed(),
            Err(error) => error,
        },
        _ => match ProviderClient::new(discovery, dependencies) {
            Ok(client) => return poller.run(async move || client.refresh().await).boxed(),
            Err(error) => error,
        },
    };
    poller.run(async move || Err::<Vec<OriginTargets>, _>(error.clone())).boxed()
}

struct ProviderClient {
    discovery: ProviderDiscovery,
    client: RestClient,
    budget: Budget,
    aws: Option<(AwsEnvironment, Credentials)>,
    /// The OpenStack login from environment variables.
    keystone: KeystoneLogin,
    logins: LoginEnvironment,
    host_name: String,
    /// The token of STACKIT or Uyuni.
    token: LoginCache<String>,
    oci_signer: LoginCache<oci::Signer>,
    /// The last response of Kuma. Empty after a failure.
    kuma_response: Mutex<Vec<u8>>,
}

impl ProviderClient {
    fn new(discovery: ProviderDiscovery, dependencies: &Dependencies) -> Result<ProviderClient, UnsupportedOption> {
        let aws = match &discovery.provider {
            DiscoveryProvider::Ecs(AwsClusters { access, .. })
            | DiscoveryProvider::ElastiCache(AwsClusters { access, .. })
            | DiscoveryProvider::Msk(AwsClusters { access, .. })
            | DiscoveryProvider::Rds(AwsClusters { access, .. })
            | DiscoveryProvider::Lightsail(access) => ec2::credentials(access, dependencies)?,
            _ => None,
        };
        let mut client = RestClient::new(&discovery.http_client, None, dependencies)?;
        if let DiscoveryProvider::Kuma(kuma) = &discovery.provider {
            client = client.for_long_polls(kuma.fetch_timeout.to_std());
        }
        Ok(ProviderClient {
            discovery,
            client,
            budget: dependencies.budget.clone(),
            aws,
            keystone: dependencies.openstack.clone(),
            logins: dependencies.logins.clone(),
            host_name: dependencies.host_name.clone(),
            token: LoginCache::default(),
            oci_signer: LoginCache::default(),
            kuma_response: Mutex::default(),
        })
    }

    async fn refresh(&self) -> Result<TargetListing> {
        let refresh = &Refresh::new(&self.client, &self.budget, self.discovery.port);
        match &self.discovery.provider {
            DiscoveryProvider::DigitalOceanDatabases => digitalocean::databases(refresh).await?,
            DiscoveryProvider::DigitalOceanDroplets => digitalocean::droplets(refresh).await?,
            DiscoveryProvider::Ec2(_) => unreachable!("EC2 has its own client"),
            DiscoveryProvider::Ecs(ecs) => {
                ecs::tasks(&Aws::new(refresh, &ecs.access, self.aws.as_ref()).await?, ecs).await?
            }
            DiscoveryProvider::ElastiCache(config) => {
                elasticache::caches(&Aws::new(refresh, &config.access, self.aws.as_ref()).await?, config).await?
            }
            DiscoveryProvider::HetznerCloud { label_selector } => hetzner::cloud(refresh, label_selector).await?,
            DiscoveryProvider::HetznerRobot => hetzner::robot(refresh).await?,
            DiscoveryProvider::Ionos { datacenter_id } => ionos::servers(refresh, datacenter_id).await?,
            DiscoveryProvider::Kuma(config) => {
                kuma::dataplanes(refresh, config, &self.host_name, &self.kuma_response).await?
            }
            DiscoveryProvider::Lightsail(access) => {
                lightsail::instances(&Aws::new(refresh, access, self.aws.as_ref()).await?).await?
            }
            DiscoveryProvider::Linode { region, tag_separator } => {
                linode::instances(refresh, region, tag_separator).await?
            }
            DiscoveryProvider::Marathon(config) => marathon::tasks(refresh, config).await?,
            DiscoveryProvider::Msk(config) => {
                msk::nodes(&Aws::new(refresh, &config.access, self.aws.as_ref()).await?, config).await?
            }
            DiscoveryProvider::Oci(config) => oci::instances(refresh, config, &self.logins, &self.oci_signer).await?,
            DiscoveryProvider::OpenStack(config) => openstack::targets(refresh, config, &self.keystone).await?,
            DiscoveryProvider::Outscale(config) => outscale::machines(refresh, config).await?,
            DiscoveryProvider::OvhDedicatedServers(config) => ovhcloud::dedicated_servers(refresh, config).await?,
            DiscoveryProvider::OvhVps(config) => ovhcloud::vps(refresh, config).await?,
            DiscoveryProvider::PuppetDb(config) => puppetdb::resources(refresh, config).await?,
            DiscoveryProvider::Rds(config) => {
                rds::instances(&Aws::new(refresh, &config.access, self.aws.as_ref()).await?, config).await?
            }
            DiscoveryProvider::ScalewayBaremetal(config) => scaleway::baremetal(refresh, config).await?,
            DiscoveryProvider::ScalewayInstances(config) => scaleway::instances(refresh, config).await?,
            DiscoveryProvider::Stackit(config) => stackit::servers(refresh, config, &self.logins, &self.token).await?,
            DiscoveryProvider::Triton(config) => triton::machines(refresh, config).await?,
            DiscoveryProvider::Uyuni(config) => uyuni::endpoints(refresh, config, &self.token).await?,
            DiscoveryProvider::Vultr => vultr::instances(refresh).await?,
        }
        refresh.finish_origin(self.discovery.provider.name().to_owned(), Ok(()))?;
        Ok(std::mem::take(&mut *refresh.listing.lock()))
    }
}
