//! `digitalocean_sd_configs`: droplets and database clusters of DigitalOcean's API v2.

use super::fields::{Meta, find, items, text, texts};
use super::refresh::{PagedList, Paging, Refresh, Result};

const PARAMETERS: &[(&str, &str)] = &[("per_page", "100")];

pub(super) async fn droplets(refresh: &Refresh<'_>) -> Result {
    let url = "https://api.digitalocean.com/v2/droplets";
    for droplet in
        &refresh.list(PagedList { url, parameters: PARAMETERS, key: "droplets", paging: Paging::Link }).await?
    {
        if items(&droplet["networks"]["v4"]).is_empty() {
            continue;
        }
        let address = |family: &str, kind: &str| text(&find(&droplet["networks"][family], "type", kind)["ip_address"]);
        let mut meta = Meta::new("digitalocean");
        meta.copy(
            droplet,
            &[
                ("droplet_id", "/id"),
                ("droplet_name", "/name"),
                ("image", "/image/slug"),
                ("image_name", "/image/name"),
                ("region", "/region/slug"),
                ("size", "/size_slug"),
                ("status", "/status"),
                ("vpc", "/vpc_uuid"),
            ],
        );
        meta.set("private_ipv4", address("v4", "private"));
        meta.set("public_ipv4", address("v4", "public"));
        meta.set("public_ipv6", address("v6", "public"));
        meta.set_list("features", &droplet["features"]);
        meta.set_list("tags", &droplet["tags"]);
        refresh.add(meta, refresh.address(address("v4", "public")))?;
    }
    Ok(())
}

pub(super) async fn databases(refresh: &Refresh<'_>) -> Result {
    let url = "https://api.digitalocean.com/v2/databases";
    for cluster in
        &refresh.list(PagedList { url, parameters: PARAMETERS, key: "databases", paging: Paging::Numbers }).await?
    {
        let mut meta = Meta::new("digitalocean_db");
        meta.copy(
            cluster,
            &[
                ("id", "/id"),
                ("name", "/name"),
                ("engine", "/engine"),
                ("version", "/version"),
                ("status", "/status"),
                ("region", "/region"),
                ("size", "/size"),
                ("host", "/connection/host"),
                ("private_host", "/private_connection/host"),
            ],
        );
        meta.copy_integers(cluster, &[("num_nodes", "/num_nodes")]);
        for tag in texts(&cluster["tags"]) {
            // As in Prometheus, the name keeps all characters of the tag.
            meta.set_exactly(format!("__meta_digitalocean_db_tag_{tag}"), "true");
        }
        let hosts = ["private_connection", "connection"].map(|connection| text(&cluster[connection]["host"]));
        let host = hosts.into_iter().find(|host| !host.is_empty());
        refresh.add(meta, host.map(|host| refresh.address(host)).unwrap_or_default())?;
    }
    Ok(())
}
