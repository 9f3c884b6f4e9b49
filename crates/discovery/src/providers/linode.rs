//! `linode_sd_configs`: instances of Linode's API v4.

use httpclient::HeaderMap;
use serde_json::{Value, json};

use super::fields::{Index, Meta, integer, items, text, texts, without_prefix};
use super::refresh::{PagedList, Paging, Refresh, Result, headers};
use crate::label_names::enclosed;

pub(super) async fn instances(refresh: &Refresh<'_>, region: &str, separator: &str) -> Result {
    let instances = list(refresh, "linode/instances", region).await?;
    let addresses = Index::new(list(refresh, "networking/ips", region).await?, "/address");
    let ranges = Index::new(list(refresh, "networking/ipv6/ranges", region).await?, "/route_target");
    for instance in instances.iter().filter(|instance| !items(&instance["ipv4"]).is_empty()) {
        let mut meta = Meta::new("linode");
        meta.copy(
            instance,
            &[
                ("instance_id", "/id"),
                ("instance_label", "/label"),
                ("image", "/image"),
                ("region", "/region"),
                ("type", "/type"),
                ("status", "/status"),
                ("group", "/group"),
                ("hypervisor", "/hypervisor"),
            ],
        );
        meta.copy_integers(&instance["specs"], &[("gpus", "/gpus"), ("specs_vcpus", "/vcpus")]);
        for size in ["disk", "memory", "transfer"] {
            meta.set(&format!("specs_{size}_bytes"), integer(&instance["specs"][size]) << 20);
        }
        meta.set("backups", if instance["backups"]["enabled"] == true { "enabled" } else { "disabled" });
        meta.set("tags", enclosed(&texts(&instance["tags"]), separator));
        let mut public = &Value::Null;
        let mut private = &Value::Null;
        let mut extra = Vec::new();
        for address in items(&instance["ipv4"]).iter().filter_map(|address| addresses.all(text(address)).first()) {
            let first = if address["public"] == true { &mut public } else { &mut private };
            if first.is_null() {
                *first = address;
            } else {
                extra.push(text(&address["address"]).to_owned());
            }
        }
        meta.set("extra_ips", enclosed(&extra, separator));
        let ipv6 = without_prefix(&instance["ipv6"]);
        for (name, address) in
            [("public_ipv4", public), ("private_ipv4", private), ("public_ipv6", addresses.get(ipv6))]
        {
            meta.set(name, text(&address["address"]));
            if address["rdns"] != "null" {
                meta.set(&format!("{name}_rdns"), text(&address["rdns"]));
            }
        }
        let routed = ranges.all(ipv6).iter().map(|range| format!("{}/{}", text(&range["range"]), range["prefix"]));
        meta.set("ipv6_ranges", enclosed(&Vec::from_iter(routed), separator));
        refresh.add(meta, refresh.address(text(&public["address"])))?;
    }
    Ok(())
}

async fn list(refresh: &Refresh<'_>, resource: &str, region: &str) -> Result<Vec<Value>> {
    let filter = json!({"region": region}).to_string();
    let headers = if region.is_empty() { HeaderMap::new() } else { headers(&[("x-filter", &filter)])? };
    let url = &format!("https://api.linode.com/v4/{resource}");
    let list = PagedList { url, parameters: &[("page_size", "500")], key: "data", paging: Paging::Numbers };
    refresh.list_with(list, &headers).await
}
