//! `marathon_sd_configs`: each port of each task of Marathon's apps.

use config::discovery::Marathon;
use rand::seq::SliceRandom;
use serde_json::Value;

use super::fields::{Meta, integer, items, text};
use super::refresh::{Refresh, Result, headers};
use super::secrets::reveal;
use crate::label_names::host_and_port;
use crate::rest::RestRequest;

pub(super) async fn tasks(refresh: &Refresh<'_>, config: &Marathon) -> Result {
    apps(refresh, config).await?.iter().try_for_each(|app| add_tasks(refresh, app))
}

/// Tries the servers in a random order, until one responds.
async fn apps(refresh: &Refresh<'_>, config: &Marathon) -> Result<Vec<Value>> {
    let token = format!("token={}", reveal(config.auth_token.as_ref()).await?);
    let headers = headers(config.auth_token.as_ref().map(|_| ("authorization", token.as_str())).as_slice())?;
    let mut servers = config.servers.clone();
    servers.shuffle(&mut rand::rng());
    let mut apps = Ok(Vec::new());
    for server in servers {
        let url = format!("{}/v2/apps/?embed=apps.tasks", server.trim_end_matches('/'));
        apps = refresh.items(&RestRequest { url: &url, headers: headers.clone(), body: None }, "apps").await;
        if apps.is_ok() {
            break;
        }
    }
    apps
}

fn add_tasks(refresh: &Refresh<'_>, app: &Value) -> Result {
    let has_own_network = app["networks"][0]["mode"] == "container";
    // Marathon 1.5 has moved the mappings out of `docker`.
    let mappings = [&app["container"]["portMappings"], &app["container"]["docker"]["portMappings"]].map(items);
    let (declared, prefix, field) = match mappings.into_iter().find(|mappings| !mappings.is_empty()) {
        Some(mappings) => {
            (mappings, "port_mapping_label", Some(if has_own_network { "containerPort" } else { "hostPort" }))
        }
        None => {
            (items(&app["portDefinitions"]), "port_definition_label", (app["requirePorts"] == true).then_some("port"))
        }
    };
    for task in items(&app["tasks"]) {
        let own_address = task["ipAddresses"].get(0).filter(|_| has_own_network);
        let host = text(own_address.map_or(&task["host"], |address| &address["ipAddress"]));
        let assigned = items(&task["ports"]);
        let count = if declared.is_empty() { assigned.len() } else { declared.len() };
        for index in 0..count {
            let declaration = declared.get(index).unwrap_or(&Value::Null);
            let port = match field.map_or(0, |field| integer(&declaration[field])) {
                0 if assigned.len() == count => integer(&assigned[index]),
                port => port,
            };
            let mut meta = Meta::new("marathon");
            meta.copy(app, &[("app", "/id"), ("image", "/container/docker/image")]);
            meta.set_entries("app_label", &app["labels"]);
            meta.set("task", text(&task["id"]));
            meta.set("port_index", index);
            meta.set_entries(prefix, &declaration["labels"]);
            refresh.add(meta, host_and_port(host, port))?;
        }
    }
    Ok(())
}
