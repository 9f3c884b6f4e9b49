//! `status/config`, `status/flags` and `status/runtimeinfo` by caller. Clients of tenants, such as pint and Kiali, read
//! intervals and the retention there. A tenant's response is built from a list of what it may see, so that a new
//! setting is hidden by default.

use std::collections::BTreeMap;

use model::DurationMs;
use tenant_access::Caller;

use super::response::{ApiResponse, ApiResult};
use super::{Api, status};
use crate::{PublicSettings, RuntimeInfo};

pub(crate) fn config(api: &Api, caller: &Caller) -> ApiResult {
    let source = &*api.sources.status;
    if caller.is_operator() {
        return status::config(source).map(ApiResponse::Data);
    }
    let PublicSettings { scrape_interval, scrape_timeout, evaluation_interval, .. } = source.public_settings();
    let mut yaml = format!(
        "global:\n  scrape_interval: {scrape_interval}\n  scrape_timeout: {scrape_timeout}\n  \
         evaluation_interval: {evaluation_interval}\n"
    );
    // Remote read adds them to a tenant's series, and `tool import` learns here which labels to remove.
    let external = source.external_labels();
    if !external.is_empty() {
        yaml.push_str("  external_labels:\n");
    }
    for label in external.iter() {
        yaml.push_str(&format!("    {}: {}\n", quoted(label.name), quoted(label.value)));
    }
    Ok(ApiResponse::Data(status::config_data(&yaml)))
}

pub(crate) fn flags(api: &Api, caller: &Caller) -> ApiResult {
    if caller.is_operator() {
        return status::flags(&*api.sources.status).map(ApiResponse::Data);
    }
    let retention = retention(api, caller).unwrap_or(DurationMs::ZERO);
    let flags = BTreeMap::from([("storage.tsdb.retention.time".to_owned(), retention.to_string())]);
    Ok(ApiResponse::Data(status::flags_data(&flags)))
}

pub(crate) fn runtime_info(api: &Api, caller: &Caller) -> ApiResult {
    if caller.is_operator() {
        return status::runtime_info(&*api.sources.status).map(ApiResponse::Data);
    }
    let full = api.sources.status.runtime_info();
    let reduced = RuntimeInfo {
        start_time: full.start_time,
        server_time: full.server_time,
        // Reloads concern the files of all tenants.
        reload_config_success: true,
        last_config_time: full.start_time,
        storage_retention: retention(api, caller).map(|retention| retention.to_string()).unwrap_or_default(),
        ..RuntimeInfo::default()
    };
    Ok(ApiResponse::Data(status::runtime_info_data(&reduced)))
}

/// The shortest retention of the caller's tenants. `None` is no limit.
fn retention(api: &Api, caller: &Caller) -> Option<DurationMs> {
    let file = api.evaluator.tenants().current();
    let default = api.sources.status.public_settings().retention;
    let retentions = caller.tenants().iter().filter_map(|tenant| file.limits(tenant).retention.or(default));
    retentions.filter(|retention| *retention > DurationMs::ZERO).min()
}

/// A JSON string is a YAML scalar, too.
fn quoted(text: &str) -> serde_json::Value {
    text.into()
}
