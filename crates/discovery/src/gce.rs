//! `gce_sd_configs`: instances of Google Compute Engine become targets. Source: `instances.list` of its REST API v1.

use std::collections::{BTreeMap, HashSet};

use config::{CloudLogin, GceDiscovery};
use httpclient::UnsupportedOption;
use model::{Labels, LabelsBuilder};
use serde::Deserialize;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{enclosed, host_and_port, sanitized};
use crate::query::{path, query};
use crate::rest::{PAGES_MAX, RestClient, RestError, RestResponseError, camel_case};

/// A page of instances. GCE omits `items` from an empty page, so `kind` is required: otherwise a proxy's JSON error
/// would parse as an empty page.
#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct Page {
    #[serde(rename = "kind")]
    _kind: String,
    #[serde(default)]
    items: Vec<Instance>,
    #[serde(default)]
    next_page_token: String,
}

camel_case! {
    Instance {
        id: String,
        name: String,
        zone: String,
        status: String,
        machine_type: String,
        network_interfaces: Vec<Interface>,
        tags: Tags,
        metadata: Metadata,
        labels: BTreeMap<String, String>,
    }
    Interface {
        name: String,
        network: String,
        subnetwork: String,
        #[serde(rename = "networkIP")] network_ip: String,
        access_configs: Vec<AccessConfig>,
    }
    AccessConfig { r#type: String, #[serde(rename = "natIP")] nat_ip: String, }
    Tags { items: Vec<String>, }
    Metadata { items: Vec<MetadataItem>, }
    MetadataItem { key: String, value: Option<String>, }
}

pub(crate) struct Gce {
    discovery: GceDiscovery,
    client: RestClient,
    /// The URL of the list of instances.
    url: String,
}

impl Gce {
    pub(crate) fn new(discovery: GceDiscovery, dependencies: &Dependencies) -> Result<Gce, UnsupportedOption> {
        let login = CloudLogin::GoogleIam { credentials_file: None };
        let client = RestClient::new(&discovery.http_client, Some(login), dependencies)?;
        let instances = path(&format!("projects/{}/zones/{}/instances", discovery.project, discovery.zone));
        Ok(Gce { url: format!("{}/{instances}", dependencies.logins.compute_engine_url()), discovery, client })
    }

    /// Fetches all targets.
    pub(crate) async fn refresh(&self) -> Result<Vec<OriginTargets>, RestError> {
        let GceDiscovery { project, zone, filter, port, tag_separator, .. } = &self.discovery;
        let mut targets = Vec::new();
        let mut page_token = String::new();
        let mut followed = HashSet::new();
        for _ in 0..PAGES_MAX {
            let parameters = [("filter", filter.as_str()), ("pageToken", &page_token)];
            let query = query(parameters.into_iter().filter(|(_, value)| !value.is_empty()));
            let page: Page = self.client.get_json(&format!("{}{query}", self.url)).await?;
            targets.extend(page.items.iter().filter_map(|instance| target(instance, project, *port, tag_separator)));
            // A page without instances need not be the last.
            page_token = page.next_page_token;
            if page_token.is_empty() {
                return Ok(vec![OriginTargets { origin: format!("GCE_{project}_{zone}"), targets }]);
            }
            if !followed.insert(page_token.clone()) {
                return Err(RestResponseError::RepeatedPage.at(&self.url));
            }
        }
        Err(RestResponseError::TooManyPages.at(&self.url))
    }
}

fn target(instance: &Instance, project: &str, port: i64, tag_separator: &str) -> Option<Labels> {
    let primary = instance.network_interfaces.first()?;
    let nat = primary.access_configs.first().filter(|access| access.r#type == "ONE_TO_ONE_NAT");
    let mut labels = LabelsBuilder::default();
    let mut set = |name: &str, value: &str| {
        labels.set(&format!("__meta_gce_{}", sanitized(name)), value);
    };
    set("project", project);
    set("zone", &instance.zone);
    set("instance_id", &instance.id);
    set("instance_name", &instance.name);
    set("instance_status", &instance.status);
    set("machine_type", &instance.machine_type);
    set("network", &primary.network);
    set("subnetwork", &primary.subnetwork);
    set("private_ip", &primary.network_ip);
    set("public_ip", nat.map_or("", |nat| &nat.nat_ip));
    set("tags", &enclosed(&instance.tags.items, tag_separator));
    for interface in &instance.network_interfaces {
        set(&format!("interface_ipv4_{}", interface.name), &interface.network_ip);
    }
    for item in &instance.metadata.items {
        set(&format!("metadata_{}", item.key), item.value.as_deref().unwrap_or_default());
    }
    for (name, value) in &instance.labels {
        set(&format!("label_{name}"), value);
    }
    Some(labels.set("__address__", &host_and_port(&primary.network_ip, port)).build())
}

/// Reads a body as a page of instances, for fuzzing.
pub(crate) fn targets_in(body: &[u8]) -> Vec<Labels> {
    let Ok(page) = serde_json::from_slice::<Page>(body) else { return Vec::new() };
    page.items.iter().filter_map(|instance| target(instance, "p", 80, ",")).collect()
}
