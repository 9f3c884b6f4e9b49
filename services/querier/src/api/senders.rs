//! `/api/v1/status/senders`: the sites and the connections that write for a tenant.

use json::{put_list, put_texts, put_tree};
use model::DurationMs;
use sender_stats::WriteConnection;
use serde_json::{Value, json};

use super::Api;
use super::form::Form;
use super::response::{ApiResponse, ApiResult};

pub(crate) async fn senders(api: &Api, form: &Form) -> ApiResult {
    let tenant = form.caller.tenant()?;
    let read_sites = async { Some(api.evaluator.sites()?.status(tenant).await) };
    let (sites, connections) = tokio::join!(read_sites, api.options.receivers.connections(tenant));
    let mut warnings = connections.warnings.clone();
    warnings.extend(sites.as_ref().and_then(|status| status.warning.clone()));
    let put = move |out: &mut Vec<u8>| {
        out.extend_from_slice(b"{\"siteLabels\":");
        put_texts(out, sites.iter().flat_map(|status| &status.labels));
        out.extend_from_slice(b",\"sites\":");
        put_list(out, b"[]", sites.iter().flat_map(|status| &status.sites), put_tree);
        out.extend_from_slice(b",\"connections\":");
        put_list(out, b"[]", connections.worst_first(), |out, connection| put_tree(out, &as_json(connection)));
        out.push(b'}');
    };
    api.compute(move || ApiResponse::with_warnings(warnings, put)).await
}

fn as_json(connection: &WriteConnection) -> Value {
    let last_rejection = connection.last_rejection.as_ref().map(|rejection| {
        let age = DurationMs(rejection.age_ms);
        json!({ "reason": rejection.reason, "message": rejection.message, "ageSeconds": age.as_secs_f64() })
    });
    json!({
        "state": connection.state().as_str(),
        "address": connection.address,
        "userAgent": connection.user_agent,
        "token": connection.token,
        "idleSeconds": connection.idle.as_secs_f64(),
        "samplesPerSecond": (connection.samples_per_second * 100.0).round() / 100.0,
        "refusals": connection.rejections,
        "lastRefusal": last_rejection,
        "nodes": Vec::from_iter(connection.nodes.iter().map(|node| node.as_str())),
    })
}
