//! `scaleway_sd_configs`: servers of Scaleway's Instance and Elastic Metal APIs v1.

use config::discovery::Scaleway;
use serde_json::Value;

use super::fields::{Index, Meta, find, items, text, without_prefix};
use super::refresh::{PagedList, Paging, Refresh, Result};

/// Maximum number of interfaces in one request. Keeps the URL short.
const INTERFACES_MAX: usize = 50;

pub(super) async fn instances(refresh: &Refresh<'_>, config: &Scaleway) -> Result {
    let base = format!("{}/instance/v1/zones/{}", config.api_url, config.zone);
    let tags = config.tags_filter.join(",");
    let servers = list(refresh, &base, "servers", &[("name", &config.name_filter), ("tags", &tags)]).await?;
    let private = private_addresses(refresh, config, &servers).await?;
    for server in &servers {
        let mut meta = Meta::new("scaleway_instance");
        meta.copy(
            server,
            &[
                ("boot_type", "/boot_type"),
                ("hostname", "/hostname"),
                ("id", "/id"),
                ("name", "/name"),
                ("organization_id", "/organization"),
                ("project_id", "/project"),
                ("status", "/state"),
                ("type", "/commercial_type"),
                ("zone", "/zone"),
                ("image_arch", "/image/arch"),
                ("image_id", "/image/id"),
                ("image_name", "/image/name"),
                ("location_cluster_id", "/location/cluster_id"),
                ("location_hypervisor_id", "/location/hypervisor_id"),
                ("location_node_id", "/location/node_id"),
                ("security_group_id", "/security_group/id"),
                ("security_group_name", "/security_group/name"),
                ("public_ipv6", "/ipv6/address"),
                ("private_ipv4", "/private_ip"),
            ],
        );
        meta.set("region", region(text(&server["zone"])));
        meta.set_list("tags", &server["tags"]);
        for (name, family) in [("public_ipv4_addresses", "inet"), ("public_ipv6_addresses", "inet6")] {
            let of_family = items(&server["public_ips"]).iter().filter(|ip| ip["family"] == family);
            meta.set_list(name, &of_family.map(|ip| ip["address"].clone()).collect());
        }
        if server["public_ip"]["family"] != "inet6" {
            meta.set("public_ipv4", text(&server["public_ip"]["address"]));
        }
        if let Some(host) = own_address(server) {
            refresh.add(meta, refresh.address(host))?;
        } else if let Some(ip) = interface_ids(server).find_map(|id| private.all(id).last()) {
            let host = without_prefix(&ip["address"]);
            meta.set("private_ipv4", host);
            refresh.add(meta, refresh.address(host))?;
        }
    }
    Ok(())
}

pub(super) async fn baremetal(refresh: &Refresh<'_>, config: &Scaleway) -> Result {
    let base = format!("{}/baremetal/v1/zones/{}", config.api_url, config.zone);
    let mut filters = vec![("name", config.name_filter.as_str())];
    filters.extend(config.tags_filter.iter().map(|tag| ("tags", tag.as_str())));
    let servers = list(refresh, &base, "servers", &filters).await?;
    let offers = Index::new(list(refresh, &base, "offers", &[]).await?, "/id");
    let systems = Index::new(list(refresh, &base, "os", &[]).await?, "/id");
    for server in &servers {
        let mut meta = Meta::new("scaleway_baremetal");
        meta.copy(
            server,
            &[
                ("id", "/id"),
                ("name", "/name"),
                ("zone", "/zone"),
                ("status", "/status"),
                ("project_id", "/project_id"),
            ],
        );
        meta.copy(offers.get(text(&server["offer_id"])), &[("type", "/name")]);
        meta.copy(systems.get(text(&server["install"]["os_id"])), &[("os_name", "/name"), ("os_version", "/version")]);
        meta.set_list("tags", &server["tags"]);
        let [ipv4, ipv6] = ["IPv4", "IPv6"].map(|version| find(&server["ips"], "version", version)["address"].as_str());
        meta.set("public_ipv4", ipv4.unwrap_or_default());
        meta.set("public_ipv6", ipv6.unwrap_or_default());
        refresh.add(meta, ipv4.or(ipv6).map(|host| refresh.address(host)).unwrap_or_default())?;
    }
    Ok(())
}

/// The IPv4 addresses of servers that have only private networks, by interface.
async fn private_addresses(refresh: &Refresh<'_>, config: &Scaleway, servers: &[Value]) -> Result<Index> {
    let base = format!("{}/ipam/v1/regions/{}", config.api_url, region(&config.zone));
    let ids = Vec::from_iter(servers.iter().filter(|server| own_address(server).is_none()).flat_map(interface_ids));
    let mut addresses = Vec::new();
    for ids in ids.chunks(INTERFACES_MAX) {
        let mut filters = vec![("resource_types", "instance_private_nic")];
        filters.extend(ids.iter().map(|id| ("resource_ids", *id)));
        addresses.extend(list(refresh, &base, "ips", &filters).await?);
    }
    addresses.retain(|ip| ip["is_ipv6"] != true);
    Ok(Index::new(addresses, "/resource/id"))
}

async fn list(refresh: &Refresh<'_>, base: &str, key: &str, parameters: &[(&str, &str)]) -> Result<Vec<Value>> {
    refresh.list(PagedList { url: &format!("{base}/{key}"), parameters, key, paging: Paging::Numbers }).await
}

fn own_address(server: &Value) -> Option<&str> {
    ["/private_ip", "/public_ip/address", "/ipv6/address"].iter().find_map(|pointer| server.pointer(pointer)?.as_str())
}

fn interface_ids(server: &Value) -> impl Iterator<Item = &str> {
    items(&server["private_nics"]).iter().filter_map(|interface| interface["id"].as_str())
}

fn region(zone: &str) -> &str {
    zone.rsplit_once('-').map_or("", |(region, _)| region)
}
