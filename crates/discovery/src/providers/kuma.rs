//! `kuma_sd_configs`: data planes that Kuma's Monitoring Assignment Discovery Service lists, by xDS over HTTP.

use config::discovery::Kuma;
use parking_lot::Mutex;
use serde_json::{Value, json};

use super::fields::{Meta, items, text};
use super::refresh::{Refresh, RefreshError, Result, post};
use crate::query::{query, with_path};
use crate::rest::{RestRequest, RestResponseError};

const TYPE_URL: &str = "type.googleapis.com/kuma.observability.v1.MonitoringAssignment";

/// The request names the version of `last_response`, and the server waits for a newer one. The request after a failure
/// names none, so that the recovery shows at once.
pub(super) async fn dataplanes(
    refresh: &Refresh<'_>,
    config: &Kuma,
    host_name: &str,
    last_response: &Mutex<Vec<u8>>,
) -> Result {
    let base = with_path(config.server.split('?').next().unwrap_or_default(), "v3/discovery:monitoringassignments");
    let url = base + &query([("fetch-timeout", config.fetch_timeout.to_string().as_str())]);
    let mut body = std::mem::take(&mut *last_response.lock());
    let mut input = json!({"node": {"id": config.client_id.as_deref().unwrap_or(host_name)}, "type_url": TYPE_URL});
    let mut response = Value::Null;
    if !body.is_empty() {
        response = refresh.parse(&RestRequest::get(&url), &body)?;
        input["version_info"] = field(&response, "versionInfo", "version_info").into();
        input["response_nonce"] = text(&response["nonce"]).into();
    }
    let request = post(&url, &input)?;
    match refresh.client.send(&request).await.map_err(RefreshError::from) {
        Ok(changed) => {
            body = changed.body;
            response = refresh.parse(&request, &body)?;
        }
        Err(error) if error.status() == Some(304) && !body.is_empty() => {}
        Err(error) => return Err(error),
    }
    if field(&response, "typeUrl", "type_url") != TYPE_URL {
        return Err(request.error(RestResponseError::Field("typeUrl")).into());
    }
    items(&response["resources"]).iter().try_for_each(|assignment| add_assignment(refresh, assignment))?;
    *last_response.lock() = body;
    Ok(())
}

fn add_assignment(refresh: &Refresh<'_>, assignment: &Value) -> Result {
    for target in items(&assignment["targets"]) {
        let mut meta = Meta::new("kuma");
        meta.set_entries("label", &target["labels"]);
        meta.set_entries("label", &assignment["labels"]);
        meta.copy(assignment, &[("mesh", "/mesh"), ("service", "/service")]);
        meta.set("dataplane", text(&target["name"]));
        meta.set_exactly("instance", text(&target["name"]));
        meta.set_exactly("__scheme__", text(&target["scheme"]));
        meta.set_exactly("__metrics_path__", field(target, "metricsPath", "metrics_path"));
        refresh.add(meta, text(&target["address"]).to_owned())?;
    }
    Ok(())
}

/// The JSON form of protobuf allows both names.
fn field<'a>(message: &'a Value, json_name: &str, proto_name: &str) -> &'a str {
    text(message.get(json_name).unwrap_or(&message[proto_name]))
}
