//! `openstack_sd_configs`: hypervisors and instances of Nova, and load balancers of Octavia.

use std::collections::{HashMap, HashSet};

use config::discovery::{KeystoneLogin, OpenStack, OpenStackRole};
use serde_json::Value;

use super::fields::{Index, Meta, entries, integer, items, text, texts};
use super::keystone::Token;
use super::refresh::{PagedList, Paging, Refresh, Result};
use crate::label_names::host_and_port;

pub(super) async fn targets(refresh: &Refresh<'_>, config: &OpenStack, of_environment: &KeystoneLogin) -> Result {
    let login = config.login.as_ref().unwrap_or(of_environment);
    let mut cloud = Cloud { refresh, config, login, token: Token::request(refresh, login).await? };
    match config.role {
        OpenStackRole::Hypervisor => cloud.hypervisors().await,
        OpenStackRole::Instance => cloud.instances().await,
        OpenStackRole::LoadBalancer => cloud.load_balancers().await,
    }
}

struct Cloud<'a> {
    refresh: &'a Refresh<'a>,
    config: &'a OpenStack,
    login: &'a KeystoneLogin,
    token: Token,
}

impl Cloud<'_> {
    async fn hypervisors(&mut self) -> Result {
        for hypervisor in &self.list("compute", "os-hypervisors/detail", "hypervisors", &[]).await? {
            let mut meta = Meta::new("openstack_hypervisor");
            meta.copy(
                hypervisor,
                &[
                    ("id", "/id"),
                    ("hostname", "/hypervisor_hostname"),
                    ("host_ip", "/host_ip"),
                    ("status", "/status"),
                    ("state", "/state"),
                    ("type", "/hypervisor_type"),
                ],
            );
            self.refresh.add(meta, self.refresh.address(text(&hypervisor["host_ip"])))?;
        }
        Ok(())
    }

    /// Each address of an instance is a target, except for floating ones.
    async fn instances(&mut self) -> Result {
        let ports = self.list("network", "v2.0/ports", "ports", &[("fields", "id"), ("fields", "device_id")]).await?;
        let ports = Index::new(ports, "/id");
        let floating = self.list("network", "v2.0/floatingips", "floatingips", &[]).await?;
        let all_tenants = if self.config.all_tenants { "true" } else { "" };
        let servers = self.list("compute", "servers/detail", "servers", &[("all_tenants", all_tenants)]).await?;
        let mut by_device_and_address = HashMap::new();
        let mut attached = HashSet::new();
        for ip in &floating {
            let device = ports.get(text(&ip["port_id"]))["device_id"].as_str();
            if let Some(key) = device.zip(ip["fixed_ip_address"].as_str()) {
                by_device_and_address.insert(key, text(&ip["floating_ip_address"]));
                attached.insert(text(&ip["floating_ip_address"]));
            }
        }
        for server in &servers {
            let flavor = &server["flavor"];
            let Some(flavor) = flavor["original_name"].as_str().or(flavor["id"].as_str()) else { continue };
            let mut meta = Meta::new("openstack");
            meta.set("instance_flavor", flavor);
            meta.copy(
                server,
                &[
                    ("instance_id", "/id"),
                    ("instance_status", "/status"),
                    ("instance_name", "/name"),
                    ("instance_image", "/image/id"),
                    ("project_id", "/tenant_id"),
                    ("user_id", "/user_id"),
                ],
            );
            for (name, value) in entries(&server["metadata"]) {
                meta.set(&format!("tag_{name}"), text(value));
            }
            for (pool, addresses) in entries(&server["addresses"]) {
                let hosts = items(addresses).iter().filter_map(|address| address["addr"].as_str());
                for host in hosts.filter(|host| !attached.contains(host)) {
                    meta.set("address_pool", pool);
                    meta.set("private_ip", host);
                    meta.set("public_ip", by_device_and_address.get(&(text(&server["id"]), host)).unwrap_or(&""));
                    self.refresh.add(meta.clone(), self.refresh.address(host))?;
                }
            }
        }
        Ok(())
    }

    /// Adds the load balancers that have a listener for Prometheus.
    async fn load_balancers(&mut self) -> Result {
        let balancers = self.list("load-balancer", "v2.0/lbaas/loadbalancers", "loadbalancers", &[]).await?;
        let mut listeners = self.list("load-balancer", "v2.0/lbaas/listeners", "listeners", &[]).await?;
        listeners.retain(|listener| listener["protocol"] == "PROMETHEUS");
        // A listener belongs to one load balancer.
        let listeners = Index::new(listeners, "/loadbalancers/0/id");
        let floating = Index::new(self.list("network", "v2.0/floatingips", "floatingips", &[]).await?, "/port_id");
        for balancer in &balancers {
            let Some(listener) = listeners.all(text(&balancer["id"])).first() else { continue };
            let mut meta = Meta::new("openstack_loadbalancer");
            meta.copy(
                balancer,
                &[
                    ("id", "/id"),
                    ("name", "/name"),
                    ("operating_status", "/operating_status"),
                    ("provisioning_status", "/provisioning_status"),
                    ("availability_zone", "/availability_zone"),
                    ("vip", "/vip_address"),
                    ("provider", "/provider"),
                ],
            );
            meta.copy(floating.get(text(&balancer["vip_port_id"])), &[("floating_ip", "/floating_ip_address")]);
            meta.set("tags", texts(&balancer["tags"]).join(","));
            meta.set_exactly("__meta_openstack_project_id", text(&balancer["project_id"]));
            self.refresh
                .add(meta, host_and_port(text(&balancer["vip_address"]), integer(&listener["protocol_port"])))?;
        }
        Ok(())
    }

    /// Logs in again if the token has expired.
    async fn list(&mut self, service: &str, path: &str, key: &str, parameters: &[(&str, &str)]) -> Result<Vec<Value>> {
        // Some catalogs include the version.
        let url = &format!("{}/{path}", self.token.endpoint(service, self.config)?).replace("/v2.0/v2.0/", "/v2.0/");
        let list = PagedList { url, parameters, key, paging: Paging::Link };
        match self.refresh.list_with(list, &self.token.headers).await {
            Err(error) if error.status() == Some(401) => {}
            result => return result,
        }
        self.token = Token::request(self.refresh, self.login).await?;
        self.refresh.list_with(list, &self.token.headers).await
    }
}
