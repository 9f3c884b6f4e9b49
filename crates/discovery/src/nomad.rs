//! `nomad_sd_configs`: service registrations of Nomad become targets. Source: Nomad's HTTP API, "Services".
//!
//! Nomad paginates a list only on request, so each list is one response.

use config::NomadDiscovery;
use httpclient::UnsupportedOption;
use model::{Labels, LabelsBuilder};
use serde::Deserialize;

use crate::Dependencies;
use crate::group::OriginTargets;
use crate::label_names::{enclosed, host_and_port};
use crate::listing::TargetListing;
use crate::query::{path, query, split_at_path};
use crate::rest::{RestClient, RestError};

/// Nomad writes an empty list as `null` or as `[]`.
type List<T> = Option<Vec<T>>;

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Namespace {
    namespace: String,
    services: List<Service>,
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct Service {
    service_name: String,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct Registration {
    #[serde(rename = "ID")]
    id: String,
    service_name: String,
    namespace: String,
    #[serde(rename = "NodeID")]
    node_id: String,
    datacenter: String,
    tags: List<String>,
    address: String,
    port: i64,
}

pub(crate) struct Nomad {
    discovery: NomadDiscovery,
    client: RestClient,
}

impl Nomad {
    pub(crate) fn new(discovery: NomadDiscovery, dependencies: &Dependencies) -> Result<Nomad, UnsupportedOption> {
        Ok(Nomad { client: RestClient::new(&discovery.http_client, None, dependencies)?, discovery })
    }

    /// Fetches all targets.
    pub(crate) async fn refresh(&self) -> Result<TargetListing, RestError> {
        let namespaces: List<Namespace> =
            self.client.get_json(&self.url("services", &self.discovery.namespace)).await?;
        let mut listing = TargetListing::default();
        for Namespace { namespace, services } in namespaces.unwrap_or_default() {
            for service in services.unwrap_or_default() {
                // Use the namespace of the service, because the configured one may be `*`.
                let url = self.url(&format!("service/{}", service.service_name), &namespace);
                let origin = format!("service {namespace}/{}", service.service_name);
                let result = self.client.get_json::<List<Registration>>(&url).await;
                if let Some(registrations) = listing.tolerate(&origin, result)? {
                    let targets = registrations.iter().flatten().map(|one| target(one, &self.discovery.tag_separator));
                    listing.found.push(OriginTargets { origin, targets: targets.collect() });
                }
            }
        }
        Ok(listing)
    }

    fn url(&self, resource: &str, namespace: &str) -> String {
        let NomadDiscovery { server, region, allow_stale, .. } = &self.discovery;
        let scope = [("namespace", namespace), ("region", region)].into_iter().filter(|(_, value)| !value.is_empty());
        let query = query(scope.chain(allow_stale.then_some(("stale", ""))));
        // As in Prometheus, a path in `server` is ignored.
        format!("{}/v1/{}{query}", split_at_path(server).0, path(resource))
    }
}

fn target(registration: &Registration, tag_separator: &str) -> Labels {
    let Registration { id, service_name, namespace, node_id, datacenter, tags, address, port } = registration;
    let mut labels = LabelsBuilder::default();
    for (name, value) in [
        ("address", address),
        ("dc", datacenter),
        ("namespace", namespace),
        ("node_id", node_id),
        ("service", service_name),
        ("service_address", address),
        ("service_id", id),
        ("service_port", &port.to_string()),
        ("tags", &enclosed(tags.as_deref().unwrap_or_default(), tag_separator)),
    ] {
        labels.set(&format!("__meta_nomad_{name}"), value);
    }
    labels.set("__address__", &host_and_port(address, port)).build()
}

/// Reads a body as the registrations of a service, for fuzzing.
pub(crate) fn targets_in(body: &[u8]) -> Vec<Labels> {
    let registrations: Vec<Registration> = serde_json::from_slice(body).unwrap_or_default();
    registrations.iter().map(|registration| target(registration, ",")).collect()
}
