//! `oci_sd_configs`: compute instances of Oracle Cloud Infrastructure.

mod regions;
mod signer;

use std::collections::HashSet;

use cloud_login::LoginEnvironment;
use config::discovery::Oci;
use model::percent::escape;
use serde_json::Value;

use super::fields::{Meta, entries, text, texts};
use super::login_cache::LoginCache;
use super::pages::PageTokens;
use super::refresh::{Refresh, Result};
use crate::label_names::enclosed;
use crate::rest::RestResponseError;
pub(super) use signer::Signer;

const VERSION: &str = "20160918";

pub(super) async fn instances(
    refresh: &Refresh<'_>,
    config: &Oci,
    environment: &LoginEnvironment,
    signers: &LoginCache<Signer>,
) -> Result {
    let signer = signers.take(Signer::log_in(refresh, config, environment)).await?;
    let api = Api { refresh, signer: &signer.value };
    let is_recursive = config.compartments.is_empty();
    let roots = if is_recursive { std::slice::from_ref(&api.signer.tenancy) } else { &config.compartments };
    // Origins are paths, so that a compartment whose list fails keeps the targets of all that it contains.
    let mut pending = Vec::from_iter(roots.iter().map(|id| (id.clone(), id.clone())));
    let mut visited = HashSet::new();
    while let Some((origin, id)) = pending.pop() {
        if !visited.insert(id.clone()) {
            continue;
        }
        api.add_instances(&format!("{origin}/instances"), &id).await?;
        if is_recursive {
            let origin = format!("{origin}/compartments");
            let children = refresh.tolerate(&origin, api.active_children(&id).await)?.unwrap_or_default();
            pending.extend(children.into_iter().map(|id| (format!("{origin}/{id}"), id)));
        }
    }
    if refresh.listing.lock().error().is_none() {
        signers.keep(signer);
    }
    Ok(())
}

struct Api<'a> {
    refresh: &'a Refresh<'a>,
    signer: &'a Signer,
}

impl Api<'_> {
    async fn active_children(&self, compartment: &str) -> Result<Vec<String>> {
        let url = format!(
            "https://identity.{}.oci.{}/{VERSION}/compartments",
            self.signer.region.name, self.signer.region.domain
        );
        let parameters =
            [("compartmentId", compartment), ("accessLevel", "ACCESSIBLE"), ("compartmentIdInSubtree", "false")];
        let children = self.list(&url, &parameters).await?;
        let active = children.iter().filter(|child| child["lifecycleState"] == "ACTIVE");
        Ok(active.filter_map(|child| child["id"].as_str().map(str::to_owned)).collect())
    }

    async fn add_instances(&self, origin: &str, compartment: &str) -> Result {
        let instances = self.list(&self.core_url("instances"), &[("compartmentId", compartment)]).await;
        for instance in &self.refresh.tolerate(origin, instances)?.unwrap_or_default() {
            if let Some(id) = instance["id"].as_str() {
                let result = self.primary_interface(instance).await.and_then(|vnic| self.add_instance(instance, &vnic));
                self.refresh.finish_origin(format!("{origin}/{id}"), result)?;
            }
        }
        Ok(())
    }

    /// `null` if there is none.
    async fn primary_interface(&self, instance: &Value) -> Result<Value> {
        let parameters = [("compartmentId", text(&instance["compartmentId"])), ("instanceId", text(&instance["id"]))];
        for attachment in &self.list(&self.core_url("vnicAttachments"), &parameters).await? {
            if attachment["lifecycleState"] == "ATTACHED"
                && let Some(id) = attachment["vnicId"].as_str()
            {
                let url = self.core_url(&format!("vnics/{}", escape(id)));
                let request = self.signer.get(&url)?;
                let vnic = self.refresh.json(&request).await?;
                if !vnic["id"].is_string() {
                    return Err(request.error(RestResponseError::Field("id")).into());
                }
                if vnic["isPrimary"] == true {
                    return Ok(vnic);
                }
            }
        }
        Ok(Value::Null)
    }

    fn add_instance(&self, instance: &Value, vnic: &Value) -> Result {
        let mut ipv6 = texts(&vnic["ipv6Addresses"]);
        ipv6.sort();
        let hosts = [text(&vnic["privateIp"]), text(&vnic["publicIp"]), ipv6.first().map_or("", String::as_str)];
        let Some(host) = hosts.into_iter().find(|host| !host.is_empty()) else { return Ok(()) };
        let mut meta = Meta::new("oci");
        meta.copy(
            instance,
            &[
                ("instance_id", "/id"),
                ("instance_name", "/displayName"),
                ("instance_state", "/lifecycleState"),
                ("instance_shape", "/shape"),
                ("availability_domain", "/availabilityDomain"),
                ("fault_domain", "/faultDomain"),
                ("region", "/region"),
                ("compartment_id", "/compartmentId"),
                ("image_id", "/imageId"),
            ],
        );
        meta.copy(
            vnic,
            &[
                ("vnic_id", "/id"),
                ("private_ip", "/privateIp"),
                ("public_ip", "/publicIp"),
                ("hostname_label", "/hostnameLabel"),
            ],
        );
        meta.set("tenancy_id", &self.signer.tenancy);
        meta.set("ipv6_addresses", enclosed(&ipv6, ","));
        meta.set_entries("tag", &instance["freeformTags"]);
        for (namespace, tags) in entries(&instance["definedTags"]) {
            for (name, value) in entries(tags) {
                let value = match value {
                    Value::Bool(value) => value.to_string(),
                    Value::Number(number) => number.as_f64().unwrap_or_default().to_string(),
                    _ => text(value).to_owned(),
                };
                meta.set(&format!("defined_tag_{namespace}_{name}"), value);
            }
        }
        self.refresh.add(meta, self.refresh.address(host))
    }

    fn core_url(&self, path: &str) -> String {
        format!("https://iaas.{}.{}/{VERSION}/{path}", self.signer.region.name, self.signer.region.domain)
    }

    async fn list(&self, url: &str, parameters: &[(&str, &str)]) -> Result<Vec<Value>> {
        let parameters = [parameters, &[("limit", "100")]].concat();
        let mut all = Vec::new();
        let mut pages = PageTokens::default();
        loop {
            let url = format!("{url}{}", pages.query(&parameters, "page"));
            let request = self.signer.get(&url)?;
            let response = self.refresh.client.send(&request).await?;
            let page = self.refresh.parse(&request, &response.body)?;
            all.extend(serde_json::from_value::<Vec<Value>>(page).map_err(|error| request.error(error.into()))?);
            if pages.follow(&response.next_page, &request)?.is_none() {
                return Ok(all);
            }
        }
    }
}
