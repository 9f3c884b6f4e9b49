//! `outscale_sd_configs`: virtual machines of the OUTSCALE API, which uses Amazon's signatures.

use cloud_login::aws::{Credential, sign_with};
use config::discovery::Outscale;
use httpclient::Method;
use serde_json::{Value, json};

use super::fields::{Meta, items, text};
use super::pages::PageTokens;
use super::refresh::{Refresh, Result, post, take_items};
use super::secrets::reveal;
use crate::query::with_path;

pub(super) async fn machines(refresh: &Refresh<'_>, config: &Outscale) -> Result {
    let secret_access_key = reveal(config.secret_key.as_ref()).await?;
    let keys = Credential { access_key_id: config.access_key.clone(), secret_access_key, ..Credential::default() };
    let url = with_path(&config.endpoint, "ReadVms");
    let mut input = json!({});
    let mut pages = PageTokens::default();
    loop {
        let mut request = post(&url, &input)?;
        let body = request.body.as_deref().unwrap_or_default();
        request.headers = sign_with(&keys, Method::POST, "oapi", &config.region, &url, request.headers, body).await?;
        let mut page = refresh.json(&request).await?;
        // An empty page may lack the list.
        if page["ResponseContext"].is_object() && page["Vms"].is_null() {
            page["Vms"] = json!([]);
        }
        for machine in &take_items(&mut page, "Vms").map_err(|error| request.error(error))? {
            add_machine(refresh, machine, &config.region)?;
        }
        let Some(token) = pages.follow(text(&page["NextPageToken"]), &request)? else { return Ok(()) };
        input["NextPageToken"] = token.into();
    }
}

fn add_machine(refresh: &Refresh<'_>, machine: &Value, region: &str) -> Result {
    let hosts = [text(&machine["PrivateIp"]), text(&machine["PublicIp"])];
    let Some(host) = hosts.into_iter().find(|host| !host.is_empty()) else { return Ok(()) };
    let mut meta = Meta::new("outscale_vm");
    meta.copy(
        machine,
        &[
            ("instance_id", "/VmId"),
            ("state", "/State"),
            ("subregion", "/Placement/SubregionName"),
            ("private_ip", "/PrivateIp"),
            ("public_ip", "/PublicIp"),
        ],
    );
    meta.set("region", region);
    for tag in items(&machine["Tags"]).iter().filter(|tag| !text(&tag["Key"]).is_empty()) {
        meta.set(&format!("tag_{}", text(&tag["Key"])), text(&tag["Value"]));
    }
    refresh.add(meta, refresh.address(host))
}
