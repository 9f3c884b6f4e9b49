//! What each route needs. Only operators reach a path that is not listed.

use axum::http::Method;
use tenants::Permission::{Admin, Backup, Read, Rules, Upload, Write};

use crate::Need;
use crate::identity::Unlisted;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Route {
    /// A health probe. Everybody who passes the listener gets its status code, and operators also get its body.
    Probe,
    /// `/metrics`, which is open unless the listener has users, or operators have a name.
    Metrics,
    /// `/api/v1/status/tenants`, which the guard serves itself.
    Tenants,
    /// Shows all tenants to an operator, who therefore need not name one. Others need the permission `read`.
    Overview,
    /// Describes the process to an operator. Others need the permission `read`, and get a reduced response.
    ProcessStatus,
    Needs(Need),
}

/// `None` if the path is not listed. Paths are compared as the router does it: as sent, without decoding.
pub(crate) fn route(method: &Method, path: &str) -> Option<Route> {
    if let Some(rest) = path.strip_prefix("/api/v1/") {
        return below_api(rest);
    }
    let need = match path {
        "/-/healthy" | "/-/ready" => return Some(Route::Probe),
        "/metrics" => return Some(Route::Metrics),
        "/version" => Need::Nothing,
        "/federate" => Need::Permission(Read),
        "/otlp/v1/metrics" => Need::Permission(Write),
        // Cortex' write path. Its 404 names the right URL.
        "/api/prom/push" => Need::Permission(Write),
        _ if is_rules_api(path) => {
            Need::Permission(if matches!(*method, Method::GET | Method::HEAD) { Read } else { Rules })
        }
        _ => return None,
    };
    Some(Route::Needs(need))
}

/// Whether a path without a [`Route`] is served. Tenants get 403 for these, and 404 for all others.
pub(crate) fn is_for_operators(path: &str) -> bool {
    let Some(rest) = path.strip_prefix("/api/v1/") else {
        return matches!(path, "/cluster" | "/-/reload" | "/-/quit") || path.starts_with("/debug/pprof");
    };
    let status = ["cluster", "problems", "removals", "retention", "flags/given", "tenants/unlisted", "self_metrics"];
    rest.strip_prefix("status/").is_some_and(|name| status.contains(&name))
        || matches!(rest, "stores" | "next_scrape" | "notifications" | "notifications/live")
        || matches!(rest, "admin/tsdb/snapshot" | "admin/removals/now" | "admin/losses")
}

/// Whether a token may name the tenants of its `also_reads`.
pub(crate) fn is_open_to_guests(path: &str) -> bool {
    let Some(rest) = path.strip_prefix("/api/v1/") else { return false };
    matches!(rest, "query" | "query_range" | "query_exemplars" | "format_query" | "parse_query")
        || matches!(rest, "series" | "labels" | "metadata")
        || has_form(rest, "label/", "/values")
}

/// Whether `path` has one segment between these texts.
fn has_form(path: &str, before: &str, after: &str) -> bool {
    let parameter = path.strip_prefix(before).and_then(|rest| rest.strip_suffix(after));
    parameter.is_some_and(|parameter| !parameter.is_empty() && !parameter.contains('/'))
}

/// Whether a request changes nothing, although its method may say so.
pub fn only_reads(method: &Method, path: &str) -> bool {
    route(method, path) == Some(Route::Needs(Need::Permission(Read)))
}

/// Stored rule groups outlive their tenant's entry in the file, so operators can still list and delete them.
pub(crate) fn unlisted_tenants(method: &Method, path: &str) -> Unlisted {
    let is_cleanup = is_rules_api(path) && matches!(*method, Method::GET | Method::HEAD | Method::DELETE);
    if is_cleanup { Unlisted::Accept } else { Unlisted::Reject }
}

/// A forgotten header must not delete the series of the default tenant.
pub(crate) fn needs_named_tenant(path: &str) -> bool {
    path == "/api/v1/admin/tsdb/delete_series"
}

fn is_rules_api(path: &str) -> bool {
    let rest = path.strip_prefix("/prometheus").unwrap_or(path).strip_prefix("/config/v1/rules");
    rest.is_some_and(|rest| rest.is_empty() || rest.starts_with('/'))
}

fn below_api(path: &str) -> Option<Route> {
    let right = match path {
        "status/tenants" => return Some(Route::Tenants),
        "status/limits" | "status/pairs" | "status/queries" => return Some(Route::Overview),
        "status/config" | "status/flags" | "status/runtimeinfo" => return Some(Route::ProcessStatus),
        "status/buildinfo" | "status/walreplay" | "features" | "openapi.yaml" => {
            return Some(Route::Needs(Need::Nothing));
        }
        "write" | "otlp/v1/metrics" | "import/prometheus" => Write,
        // Thanos' write path. Its 404 names the right URL.
        "receive" => Write,
        "query" | "query_range" | "query_exemplars" | "explain" | "format_query" | "parse_query" => Read,
        "series" | "labels" | "metadata" | "read" | "status/tsdb" | "status/tsdb/blocks" | "status/usage" => Read,
        "search/metric_names" | "search/label_names" | "search/label_values" => Read,
        "targets" | "targets/metadata" | "targets/relabel_steps" | "scrape_pools" => Read,
        "rules" | "alerts" | "alertmanagers" => Read,
        "preview" | "episodes" | "changes" | "status/senders" | "status/deletions" => Read,
        "admin/tsdb/delete_series" | "admin/tsdb/clean_tombstones" => Admin,
        _ if path.starts_with("import/prometheus/metrics/") => Write,
        _ if path.starts_with("upload/") => Upload,
        _ if path == "backup" || path.starts_with("backup/") => Backup,
        _ if has_form(path, "label/", "/values") => Read,
        _ if has_form(path, "status/queries/", "/cancel") => Admin,
        _ => return None,
    };
    Some(Route::Needs(Need::Permission(right)))
}

/// The route that a path of Mimir stands for.
pub(crate) fn from_mimir(path: &str) -> Option<&str> {
    if path == "/api/v1/push" {
        return Some("/api/v1/write");
    }
    path.strip_prefix("/prometheus").filter(|rest| rest.starts_with("/api/v1/") || *rest == "/federate")
}

/// The listed route that `path` is without its empty segments. Clients with a slash at the end of their configured
/// address send such paths.
pub(crate) fn meant(method: &Method, path: &str) -> Option<String> {
    let cleaned: String = path.split('/').filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect();
    let is_listed = route(method, from_mimir(&cleaned).unwrap_or(&cleaned)).is_some();
    (is_listed && cleaned != path).then_some(cleaned)
}
