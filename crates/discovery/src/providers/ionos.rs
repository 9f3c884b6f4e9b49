//! `ionos_sd_configs`: servers in a data centre of the IONOS Cloud API v6.

use std::collections::BTreeMap;

use model::percent::escape;
use serde_json::Value;

use super::fields::{Meta, items, text, texts};
use super::pages::PageTokens;
use super::refresh::{Refresh, Result, take_items};
use crate::label_names::enclosed;
use crate::rest::RestRequest;

pub(super) async fn servers(refresh: &Refresh<'_>, datacenter_id: &str) -> Result {
    let base = format!("https://api.ionos.com/cloudapi/v6/datacenters/{}/servers", escape(datacenter_id));
    let mut pages = PageTokens::default();
    let mut offset = 0;
    loop {
        let url = format!("{base}{}", pages.query(&[("depth", "3"), ("limit", "1000")], "offset"));
        let request = RestRequest::get(&url);
        let mut page = refresh.json(&request).await?;
        let servers = take_items(&mut page, "items").map_err(|error| request.error(error))?;
        servers.iter().try_for_each(|server| add_server(refresh, server, text(&page["id"])))?;
        if servers.is_empty() || text(&page["_links"]["next"]).is_empty() {
            return Ok(());
        }
        offset += servers.len();
        pages.follow(&offset.to_string(), &request)?;
    }
}

fn add_server(refresh: &Refresh<'_>, server: &Value, list_id: &str) -> Result {
    let mut ips = Vec::new();
    let mut ips_by_interface = BTreeMap::<_, Vec<_>>::new();
    // As in Prometheus, the last interface has the address of the target.
    for interface in items(&server["entities"]["nics"]["items"]).iter().rev() {
        let own = texts(&interface["properties"]["ips"]);
        let name = interface["properties"]["name"].as_str().unwrap_or("unnamed");
        ips_by_interface.entry(name).or_default().extend(own.clone());
        ips.extend(own);
    }
    let Some(host) = ips.first() else { return Ok(()) };
    let mut meta = Meta::new("ionos_server");
    meta.copy(
        server,
        &[
            ("id", "/id"),
            ("lifecycle", "/metadata/state"),
            ("availability_zone", "/properties/availabilityZone"),
            ("cpu_family", "/properties/cpuFamily"),
            ("name", "/properties/name"),
            ("state", "/properties/vmState"),
            ("type", "/properties/type"),
            ("boot_cdrom_id", "/properties/bootCdrom/id"),
            ("boot_volume_id", "/properties/bootVolume/id"),
            ("boot_image_id", "/entities/volumes/items/0/properties/image"),
        ],
    );
    meta.set("servers_id", list_id);
    meta.set("ip", enclosed(&ips, ","));
    for (name, ips) in ips_by_interface {
        meta.set(&format!("nic_ip_{name}"), format!(",{},", ips.join(",")));
    }
    refresh.add(meta, refresh.address(host))
}
