//! `hetzner_sd_configs`: servers of Hetzner's Cloud API and of its Robot web service.

use super::fields::{Index, Meta, entries, items, scalar, text};
use super::refresh::{PagedList, Paging, Refresh, Result};
use crate::rest::RestRequest;

/// What Prometheus shows for an address that a server lacks. Users' rules match it.
const NO_ADDRESS: &str = "<nil>";

pub(super) async fn cloud(refresh: &Refresh<'_>, label_selector: &str) -> Result {
    let paging = Paging::Token { pointer: "/meta/pagination/next_page", parameter: "page" };
    let parameters = &[("per_page", "50"), ("label_selector", label_selector)];
    let servers = refresh
        .list(PagedList { url: "https://api.hetzner.cloud/v1/servers", parameters, key: "servers", paging })
        .await?;
    let parameters = &[("per_page", "50")];
    let networks = PagedList { url: "https://api.hetzner.cloud/v1/networks", parameters, key: "networks", paging };
    let networks = Index::new(refresh.list(networks).await?, "/id");
    for server in &servers {
        let mut meta = Meta::new("hetzner");
        meta.set("role", "hcloud");
        meta.copy(
            server,
            &[
                ("server_id", "/id"),
                ("server_name", "/name"),
                ("server_status", "/status"),
                ("hcloud_location", "/location/name"),
                ("hcloud_location_network_zone", "/location/network_zone"),
                ("hcloud_datacenter_location", "/location/name"),
                ("hcloud_datacenter_location_network_zone", "/location/network_zone"),
                ("hcloud_server_type", "/server_type/name"),
                ("hcloud_cpu_type", "/server_type/cpu_type"),
                ("hcloud_image_name", "/image/name"),
                ("hcloud_image_description", "/image/description"),
                ("hcloud_image_os_version", "/image/os_version"),
                ("hcloud_image_os_flavor", "/image/os_flavor"),
            ],
        );
        meta.copy_integers(
            &server["server_type"],
            &[("hcloud_cpu_cores", "/cores"), ("hcloud_memory_size_gb", "/memory"), ("hcloud_disk_size_gb", "/disk")],
        );
        let public = |family: &str| server["public_net"][family]["ip"].as_str().unwrap_or(NO_ADDRESS);
        meta.set("public_ipv4", public("ipv4"));
        meta.set("public_ipv6_network", public("ipv6"));
        for private in items(&server["private_net"]) {
            if let Some(name) = networks.get(&scalar(&private["network"]))["name"].as_str() {
                meta.set(&format!("hcloud_private_ipv4_{name}"), text(&private["ip"]));
            }
        }
        for (name, value) in entries(&server["labels"]) {
            meta.set(&format!("hcloud_label_{name}"), text(value));
            meta.set(&format!("hcloud_labelpresent_{name}"), true);
        }
        refresh.add(meta, refresh.address(public("ipv4")))?;
    }
    Ok(())
}

pub(super) async fn robot(refresh: &Refresh<'_>) -> Result {
    for item in refresh.array(&RestRequest::get("https://robot-ws.your-server.de/server")).await? {
        let server = &item["server"];
        let mut meta = Meta::new("hetzner");
        meta.set("role", "robot");
        meta.copy(
            server,
            &[
                ("server_id", "/server_number"),
                ("server_name", "/server_name"),
                ("server_status", "/status"),
                ("public_ipv4", "/server_ip"),
                ("robot_product", "/product"),
            ],
        );
        for name in ["datacenter", "robot_datacenter"] {
            meta.set(name, text(&server["dc"]).to_lowercase());
        }
        meta.set("robot_cancelled", server["cancelled"] == true);
        if let Some(subnet) = items(&server["subnet"]).iter().find(|subnet| text(&subnet["ip"]).contains(':')) {
            meta.set("public_ipv6_network", format!("{}/{}", text(&subnet["ip"]), scalar(&subnet["mask"])));
        }
        refresh.add(meta, refresh.address(text(&server["server_ip"])))?;
    }
    Ok(())
}
