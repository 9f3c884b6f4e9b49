//! `vultr_sd_configs`: instances of Vultr's API v2.

use super::fields::{Meta, text};
use super::refresh::{PagedList, Paging, Refresh, Result};

pub(super) async fn instances(refresh: &Refresh<'_>) -> Result {
    let url = "https://api.vultr.com/v2/instances";
    let paging = Paging::Token { pointer: "/meta/links/next", parameter: "cursor" };
    for instance in
        &refresh.list(PagedList { url, parameters: &[("per_page", "100")], key: "instances", paging }).await?
    {
        let mut meta = Meta::new("vultr_instance");
        meta.copy(
            instance,
            &[
                ("id", "/id"),
                ("label", "/label"),
                ("os", "/os"),
                ("region", "/region"),
                ("plan", "/plan"),
                ("main_ip", "/main_ip"),
                ("main_ipv6", "/v6_main_ip"),
                ("internal_ip", "/internal_ip"),
                ("hostname", "/hostname"),
                ("server_status", "/server_status"),
            ],
        );
        meta.copy_integers(
            instance,
            &[
                ("os_id", "/os_id"),
                ("vcpu_count", "/vcpu_count"),
                ("ram_mb", "/ram"),
                ("allowed_bandwidth_gb", "/allowed_bandwidth"),
                ("disk_gb", "/disk"),
            ],
        );
        meta.set_list("features", &instance["features"]);
        meta.set_list("tags", &instance["tags"]);
        refresh.add(meta, refresh.address(text(&instance["main_ip"])))?;
    }
    Ok(())
}
