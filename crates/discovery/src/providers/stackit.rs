//! `stackit_sd_configs`: servers of STACKIT's IaaS API.

mod login;

use cloud_login::LoginEnvironment;
use config::discovery::Stackit;
use model::percent::escape;
use serde_json::Value;

use super::fields::{Meta, entries, items, text};
use super::login_cache::LoginCache;
use super::refresh::{Refresh, Result, headers};
use crate::query::with_path;
use crate::rest::RestRequest;

pub(super) async fn servers(
    refresh: &Refresh<'_>,
    config: &Stackit,
    environment: &LoginEnvironment,
    tokens: &LoginCache<String>,
) -> Result {
    let mut url = with_path(&config.endpoint, &format!("v1/projects/{}/servers", escape(&config.project)));
    url += if url.contains('?') { "&details=true" } else { "?details=true" };
    let mut request = RestRequest::get(&url);
    let mut token = None;
    if config.service_account_key.is_some() {
        let token = token.insert(tokens.take(login::token(refresh, config, environment)).await?);
        request.headers = headers(&[("authorization", &format!("Bearer {}", token.value))])?;
    }
    let servers = refresh.items(&request, "items").await?;
    if let Some(token) = token {
        tokens.keep(token);
    }
    servers.iter().try_for_each(|server| add_server(refresh, server, &config.project))
}

fn add_server(refresh: &Refresh<'_>, server: &Value, project: &str) -> Result {
    let interfaces = items(&server["nics"]);
    let first = |field: &str| interfaces.iter().map(|interface| text(&interface[field])).find(|ip| !ip.is_empty());
    let Some(host) = first("publicIp").or_else(|| first("ipv4")) else { return Ok(()) };
    let mut meta = Meta::new("stackit");
    meta.copy(
        server,
        &[
            ("id", "/id"),
            ("name", "/name"),
            ("availability_zone", "/availabilityZone"),
            ("status", "/status"),
            ("power_status", "/powerStatus"),
            ("type", "/machineType"),
        ],
    );
    meta.set("project", project);
    meta.set("public_ipv4", first("publicIp").unwrap_or_default());
    for interface in interfaces.iter().filter(|interface| !text(&interface["ipv4"]).is_empty()) {
        meta.set(&format!("private_ipv4_{}", text(&interface["networkName"])), text(&interface["ipv4"]));
    }
    for (name, value) in entries(&server["labels"]).filter(|(_, value)| value.is_string()) {
        meta.set(&format!("label_{name}"), text(value));
        meta.set(&format!("labelpresent_{name}"), true);
    }
    refresh.add(meta, refresh.address(host))
}
