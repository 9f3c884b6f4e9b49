//! `triton_sd_configs`: containers or compute nodes that Triton's Container Monitor lists.

use config::discovery::{Triton, TritonRole};

use super::fields::{Meta, text};
use super::refresh::{Refresh, Result};
use crate::query::query;
use crate::rest::RestRequest;

pub(super) async fn machines(refresh: &Refresh<'_>, config: &Triton) -> Result {
    let (path, key, id) = match config.role {
        TritonRole::ComputeNode => ("gz/discover", "cns", "server_uuid"),
        TritonRole::Container => ("discover", "containers", "vm_uuid"),
    };
    let groups = config.groups.join(",");
    let url = format!("{}/{path}{}", config.url, query((!groups.is_empty()).then_some(("groups", groups.as_str()))));
    for machine in &refresh.items(&RestRequest::get(&url), key).await? {
        let mut meta = Meta::new("triton");
        meta.set("machine_id", text(&machine[id]));
        match config.role {
            TritonRole::ComputeNode => meta.copy(machine, &[("machine_alias", "/server_hostname")]),
            TritonRole::Container => {
                meta.copy(
                    machine,
                    &[
                        ("machine_alias", "/vm_alias"),
                        ("machine_brand", "/vm_brand"),
                        ("machine_image", "/vm_image_uuid"),
                        ("server_id", "/server_uuid"),
                    ],
                );
                meta.set_list("groups", &machine["groups"]);
            }
        }
        refresh.add(meta, refresh.address(&format!("{}.{}", text(&machine[id]), config.dns_suffix)))?;
    }
    Ok(())
}
