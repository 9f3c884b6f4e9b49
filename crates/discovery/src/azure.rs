//! `azure_sd_configs`: virtual machines of Azure, also those of scale sets, become targets. Source: the REST APIs of
//! Azure Compute and Virtual Networks.

mod resources;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use config::cloud_login::AzureAd;
use config::{AzureDiscovery, CloudLogin};
use futures::StreamExt;
use futures::stream::FuturesOrdered;
use httpclient::UnsupportedOption;
use hyper::StatusCode;
use model::{Labels, LabelsBuilder};
use serde::de::DeserializeOwned;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{host_and_port, sanitized};
use crate::listing::TargetListing;
use crate::query::{path, query, split_at_path};
use crate::rest::{PAGES_MAX, RestClient, RestError, RestResponseError};
use resources::{Interface, IpProperties, Machine, Page, ScaleSet};

const COMPUTE_VERSION: &str = "2024-03-01";
const NETWORK_VERSION: &str = "2023-05-01";
/// The network interfaces of scale sets need a different API version.
const SCALE_SET_NETWORK_VERSION: &str = "2018-10-01";
/// Maximum number of concurrent requests for network interfaces.
const REQUESTS_MAX: usize = 8;
/// For how many refreshes an interface is cached, as in Prometheus. Each costs a request, and Azure limits their rate.
/// The number is random, so that interfaces do not expire together.
const CACHED_REFRESHES: Range<u32> = 10..14;

#[derive(Debug, thiserror::Error)]
pub(crate) enum AzureError {
    #[error("environment {0:?} is none of AzurePublicCloud, AzureChinaCloud and AzureUSGovernmentCloud")]
    Environment(String),
    #[error(transparent)]
    Request(#[from] RestError),
    #[error("the primary network interface of machine {0:?} has no private IP address")]
    NoAddress(String),
}

pub(crate) struct Azure {
    discovery: AzureDiscovery,
    /// `None` if the configuration names an unknown cloud.
    api: Option<ResourceManager>,
    /// The interfaces of the current machines, by id.
    interfaces: BTreeMap<String, CachedInterface>,
}

struct CachedInterface {
    interface: Interface,
    refreshes_left: u32,
}

impl Azure {
    pub(crate) fn new(discovery: AzureDiscovery, dependencies: &Dependencies) -> Result<Azure, UnsupportedOption> {
        let api = discovery.cloud().map(|cloud| {
            let scope = Some(cloud_login::resource_manager_scope(cloud));
            let login = CloudLogin::AzureAd(AzureAd { identity: discovery.identity.clone(), cloud, scope });
            let client = RestClient::new(&discovery.http_client, Some(login), dependencies);
            client.map(|client| ResourceManager { client, url: dependencies.logins.resource_manager_url(cloud) })
        });
        Ok(Azure { api: api.transpose()?, discovery, interfaces: BTreeMap::new() })
    }

    /// Fetches all targets.
    pub(crate) async fn refresh(&mut self) -> Result<TargetListing, AzureError> {
        let api = self.api.as_ref().ok_or_else(|| AzureError::Environment(self.discovery.environment.clone()))?;
        let mut listing = TargetListing::default();
        let machines = api.virtual_machines(&self.discovery, &mut listing).await?;
        let ids: BTreeSet<&str> = machines.iter().flat_map(interface_ids).collect();
        self.interfaces.retain(|id, cached| {
            cached.refreshes_left -= 1;
            cached.refreshes_left > 0 && ids.contains(id.as_str())
        });
        let missing: Vec<&str> = ids.into_iter().filter(|id| !self.interfaces.contains_key(*id)).collect();
        // Interfaces are cached as they arrive, so that a refresh that meets a rate limit helps the next one.
        for ids in missing.chunks(REQUESTS_MAX) {
            let requests = FuturesOrdered::from_iter(ids.iter().map(|id| api.interface(id)));
            let interfaces: Vec<_> = requests.collect().await;
            for (id, interface) in ids.iter().zip(interfaces) {
                let Some(interface) = listing.tolerate("network interface", interface)? else { continue };
                // A machine that starts must show at the next refresh.
                let is_running = interface.properties.primary.is_some();
                let refreshes_left = if is_running { rand::random_range(CACHED_REFRESHES) } else { 1 };
                self.interfaces.insert((*id).to_owned(), CachedInterface { interface, refreshes_left });
            }
        }
        for machine in &machines {
            let origin = format!("{}/{}", scale_set_origin(&machine.scale_set), machine.id);
            if !interface_ids(machine).all(|id| self.interfaces.contains_key(id)) {
                listing.keep(origin);
                continue;
            }
            let interfaces = interface_ids(machine).map(|id| &self.interfaces[id].interface);
            let Some(addresses) = primary_addresses(interfaces) else { continue };
            match self.target(machine, addresses) {
                Ok(target) => listing.found.push(OriginTargets { origin, targets: vec![target] }),
                Err(error) => {
                    listing.report(error);
                    listing.keep(origin);
                }
            }
        }
        Ok(listing)
    }

    fn target(&self, machine: &Machine, addresses: &IpProperties) -> Result<Labels, AzureError> {
        if addresses.private_ip_address.is_empty() {
            return Err(AzureError::NoAddress(machine.name.clone()));
        }
        let mut labels = LabelsBuilder::default();
        let mut set = |name: &str, value: &str| {
            labels.set(&format!("__meta_azure_{}", sanitized(name)), value);
        };
        set("subscription_id", &self.discovery.subscription_id);
        set("tenant_id", &self.discovery.tenant_id);
        set("machine_id", &machine.id);
        set("machine_name", &machine.name);
        set("machine_location", &machine.location);
        // An id starts with `/subscriptions/ID/resourceGroups/NAME`.
        set("machine_resource_group", machine.id.split('/').nth(4).unwrap_or_default());
        set("machine_scale_set", &machine.scale_set);
        set("machine_computer_name", &machine.properties.os_profile.computer_name);
        set("machine_os_type", &machine.properties.storage_profile.os_disk.os_type);
        set("machine_size", &machine.properties.hardware_profile.vm_size);
        set("machine_private_ip", &addresses.private_ip_address);
        set("machine_public_ip", addresses.public_ip_address.as_ref().map_or("", |ip| &ip.properties.ip_address));
        for (name, value) in machine.tags.iter().flatten() {
            set(&format!("machine_tag_{name}"), value.as_deref().unwrap_or_default());
        }
        Ok(labels.set("__address__", &host_and_port(&addresses.private_ip_address, self.discovery.port)).build())
    }
}

/// The parent origin of a scale set's virtual machines. `name` is empty for machines outside a scale set.
fn scale_set_origin(name: &str) -> String {
    format!("scale set {name}")
}

fn interface_ids(machine: &Machine) -> impl Iterator<Item = &str> {
    machine.properties.network_profile.network_interfaces.iter().map(|interface| interface.id.as_str())
}

/// The first addresses of the primary interface. `None` for a deallocated machine, whose interfaces lack `primary`.
fn primary_addresses<'a>(mut interfaces: impl Iterator<Item = &'a Interface>) -> Option<&'a IpProperties> {
    let interface = &interfaces.find(|interface| interface.properties.primary != Some(false))?.properties;
    Some(&interface.primary.and(interface.ip_configurations.first())?.properties)
}

/// The API of one cloud.
struct ResourceManager {
    client: RestClient,
    url: String,
}

impl ResourceManager {
    async fn virtual_machines(
        &self,
        discovery: &AzureDiscovery,
        listing: &mut TargetListing,
    ) -> Result<Vec<Machine>, RestError> {
        let mut scope = format!("subscriptions/{}", discovery.subscription_id);
        if !discovery.resource_group.is_empty() {
            scope = format!("{scope}/resourceGroups/{}", discovery.resource_group);
        }
        let compute = format!("{scope}/providers/Microsoft.Compute");
        let mut machines: Vec<Machine> = self.list(&format!("{compute}/virtualMachines")).await?;
        for scale_set in self.list::<ScaleSet>(&format!("{compute}/virtualMachineScaleSets")).await? {
            // The machines of a flexible scale set are in the first list, and only there with their interfaces.
            if scale_set.properties.orchestration_mode == "Flexible" {
                continue;
            }
            let result = self.list::<Machine>(&format!("{}/virtualMachines", scale_set.id)).await;
            for machine in listing.tolerate(&scale_set_origin(&scale_set.name), result)?.unwrap_or_default() {
                machines.push(Machine { scale_set: scale_set.name.clone(), ..machine });
            }
        }
        Ok(machines)
    }

    async fn list<T: DeserializeOwned>(&self, resource: &str) -> Result<Vec<T>, RestError> {
        let mut url = self.url_of(resource, &[("api-version", COMPUTE_VERSION)]);
        let mut items = Vec::new();
        let mut followed = BTreeSet::new();
        for _ in 0..PAGES_MAX {
            let page: Page<T> = self.client.get_json(&url).await?;
            items.extend(page.value);
            let Some(link) = page.next_link.filter(|link| !link.is_empty()) else { return Ok(items) };
            // The token goes only to our endpoint, whichever host the link names.
            url = format!("{}{}", split_at_path(&self.url).0, split_at_path(&link).1);
            if !followed.insert(link) {
                return Err(RestResponseError::RepeatedPage.at(&url));
            }
        }
        Err(RestResponseError::TooManyPages.at(&url))
    }

    /// An interface that was deleted after its machine was listed is like that of a deallocated machine.
    async fn interface(&self, id: &str) -> Result<Interface, RestError> {
        let is_of_scale_set = id.to_lowercase().contains("/virtualmachinescalesets/");
        let version = if is_of_scale_set { SCALE_SET_NETWORK_VERSION } else { NETWORK_VERSION };
        let url = self.url_of(id, &[("api-version", version), ("$expand", "IPConfigurations/PublicIPAddress")]);
        match self.client.get_json(&url).await {
            Err(RestError::Response {
                error: RestResponseError::Status { status: StatusCode::NOT_FOUND, .. }, ..
            }) => Ok(Interface::default()),
            result => result,
        }
    }

    fn url_of(&self, resource: &str, parameters: &[(&str, &str)]) -> String {
        format!("{}/{}{}", self.url, path(resource.trim_start_matches('/')), query(parameters.iter().copied()))
    }
}

/// Reads a body as a page of machines and as an interface, for fuzzing.
pub(crate) fn read(body: &[u8]) {
    drop(serde_json::from_slice::<Page<Machine>>(body));
    let interface: Interface = serde_json::from_slice(body).unwrap_or_default();
    let has_addresses = primary_addresses(std::iter::once(&interface)).is_some();
    assert!(!has_addresses || interface.properties.primary == Some(true));
}
