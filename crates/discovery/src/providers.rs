//! Providers whose APIs list machines as JSON. Each has a function that sends the requests of a `refresh`, and copies
//! `fields` of the responses to labels.

mod aws;
mod digitalocean;
mod ecs;
mod fields;
mod hetzner;
mod keystone;
mod lightsail;
mod linode;
mod openstack;
mod ovhcloud;
pub(crate) mod puppetdb;
mod refresh;
mod scaleway;
mod vultr;

use cloud_login::aws::{AwsEnvironment, Credentials};
use config::discovery::{DiscoveryProvider, Ecs, KeystoneLogin, ProviderDiscovery};
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::UnsupportedOption;
use limits::Budget;

use crate::Dependencies;
use crate::ec2::{self, Ec2};
use crate::group::OriginTargets;
use crate::listing::TargetListing;
use crate::poll::Poller;
use crate::rest::RestClient;
use aws::Aws;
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
}

impl ProviderClient {
    fn new(discovery: ProviderDiscovery, dependencies: &Dependencies) -> Result<ProviderClient, UnsupportedOption> {
        let aws = match &discovery.provider {
            DiscoveryProvider::Ecs(Ecs { access, .. }) | DiscoveryProvider::Lightsail(access) => {
                ec2::credentials(access, dependencies)?
            }
            _ => None,
        };
        let client = RestClient::new(&discovery.http_client, None, dependencies)?;
        Ok(ProviderClient {
            discovery,
            client,
            budget: dependencies.budget.clone(),
            aws,
            keystone: dependencies.openstack.clone(),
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
            DiscoveryProvider::HetznerCloud { label_selector } => hetzner::cloud(refresh, label_selector).await?,
            DiscoveryProvider::HetznerRobot => hetzner::robot(refresh).await?,
            DiscoveryProvider::Lightsail(access) => {
                lightsail::instances(&Aws::new(refresh, access, self.aws.as_ref()).await?).await?
            }
            DiscoveryProvider::Linode { region, tag_separator } => {
                linode::instances(refresh, region, tag_separator).await?
            }
            DiscoveryProvider::OpenStack(config) => openstack::targets(refresh, config, &self.keystone).await?,
            DiscoveryProvider::OvhDedicatedServers(config) => ovhcloud::dedicated_servers(refresh, config).await?,
            DiscoveryProvider::OvhVps(config) => ovhcloud::vps(refresh, config).await?,
            DiscoveryProvider::PuppetDb(config) => puppetdb::resources(refresh, config).await?,
            DiscoveryProvider::ScalewayBaremetal(config) => scaleway::baremetal(refresh, config).await?,
            DiscoveryProvider::ScalewayInstances(config) => scaleway::instances(refresh, config).await?,
            DiscoveryProvider::Vultr => vultr::instances(refresh).await?,
        }
        refresh.finish_origin(self.discovery.provider.name().to_owned(), Ok(()))?;
        Ok(std::mem::take(&mut *refresh.listing.lock()))
    }
}
