//! `uyuni_sd_configs`: the exporters on the systems that Uyuni or SUSE Manager manages.

use config::discovery::Uyuni;
use serde_json::{Value, json};

use super::fields::{Index, Meta, integer, items, scalar, text};
use super::login_cache::{LOGIN_REUSE, LoginCache};
use super::refresh::{Refresh, Result, headers};
use super::xml_rpc;
use crate::query::with_path;
use crate::rest::{RestRequest, RestResponseError};

pub(super) async fn endpoints(refresh: &Refresh<'_>, config: &Uyuni, tokens: &LoginCache<String>) -> Result {
    let api = Api { refresh, url: with_path(&config.server, "rpc/api") };
    let token = tokens.take(api.log_in(config)).await?;
    let method = "system.listSystemGroupsForSystemsWithEntitlement";
    let systems = api.list(method, &token.value, json!(config.entitlement)).await?;
    let ids = Value::from_iter(systems.iter().map(|system| integer(&system["id"])));
    let endpoints = api.list("system.monitoring.listEndpoints", &token.value, ids.clone()).await?;
    let networks = Index::new(api.list("system.getNetworkForSystems", &token.value, ids).await?, "/system_id");
    tokens.keep(token);
    let systems = Index::new(systems, "/id");
    for endpoint in &endpoints {
        let id = scalar(&endpoint["system_id"]);
        let network = networks.get(&id);
        let mut meta = Meta::new("uyuni");
        meta.copy(network, &[("minion_hostname", "/hostname"), ("primary_fqdn", "/primary_fqdn")]);
        meta.copy(
            endpoint,
            &[
                ("system_id", "/system_id"),
                ("endpoint_name", "/endpoint_name"),
                ("exporter", "/exporter_name"),
                ("proxy_module", "/module"),
                ("metrics_path", "/path"),
            ],
        );
        let groups = Vec::from_iter(items(&systems.get(&id)["system_groups"]).iter().map(|group| text(&group["name"])));
        meta.set("groups", groups.join(&config.separator));
        meta.set("scheme", if endpoint["tls_enabled"] == true { "https" } else { "http" });
        refresh.add(meta, format!("{}:{}", text(&network["hostname"]), integer(&endpoint["port"])))?;
    }
    Ok(())
}

struct Api<'a> {
    refresh: &'a Refresh<'a>,
    url: String,
}

impl Api<'_> {
    async fn log_in(&self, config: &Uyuni) -> Result<String> {
        let parameters = [json!(config.username), json!(config.password.reveal()), json!(2 * LOGIN_REUSE.as_secs())];
        self.call("auth.login", &parameters).await
    }

    async fn list(&self, method: &'static str, token: &str, parameter: Value) -> Result<Vec<Value>> {
        self.call(method, &[json!(token), parameter]).await
    }

    async fn call<T: serde::de::DeserializeOwned>(&self, method: &'static str, parameters: &[Value]) -> Result<T> {
        let headers = headers(&[("content-type", "text/xml"), ("accept", "text/xml")])?;
        let request = RestRequest { url: &self.url, headers, body: Some(xml_rpc::call(method, parameters).into()) };
        let result =
            xml_rpc::result(method, &self.refresh.xml(&request).await?).map_err(|error| request.error(error))?;
        Ok(serde_json::from_value(result).map_err(|_| request.error(RestResponseError::Element("value")))?)
    }
}
