//! The endpoints about the process and its configuration: `status/…` and `notifications`.

use std::collections::BTreeMap;
use std::sync::Arc;

use axum::Router;
use axum::routing::get;
use json::{put_date, put_int, put_list, put_text, put_uint};
use model::TimestampMs;
use process::task;
use tenant_access::{Caller, Denial};

use super::Api;
use super::error::ApiError;
use super::form::Form;
use super::params;
use super::response::{ApiResponse, ApiResult, enveloped, respond_short};
use crate::{Notification, ProcessSource, Ranking, RuntimeInfo, TsdbStatus, WithWarnings};

/// The data of a process endpoint, with its envelope.
type Data = Result<Vec<u8>, ApiError>;

/// The endpoints about the process alone, for roles that serve no queries.
pub fn process_routes(source: &Arc<dyn ProcessSource>) -> Router {
    let route = |endpoint: fn(&dyn ProcessSource) -> Data| {
        let source = source.clone();
        get(move || async move { respond_short(endpoint(&*source)) })
    };
    // Tenants pass the guard, because the query API has reduced responses for them.
    let for_operators = |endpoint: fn(&dyn ProcessSource) -> Data| {
        let source = source.clone();
        get(move |caller: Caller| async move {
            respond_short(if caller.is_operator() { endpoint(&*source) } else { Err(Denial::NotOperator.into()) })
        })
    };
    Router::new()
        .route("/api/v1/status/config", for_operators(config))
        .route("/api/v1/status/flags", for_operators(flags))
        .route("/api/v1/status/runtimeinfo", for_operators(runtime_info))
        .route("/api/v1/status/buildinfo", route(build_info))
        .route("/api/v1/notifications", route(notifications))
}

/// The value of a member of a JSON object.
enum Member<'a> {
    Text(&'a str),
    Uint(u64),
    Int(i64),
    Bool(bool),
    Date(TimestampMs),
}

fn put_object(out: &mut Vec<u8>, members: &[(&str, Member<'_>)]) {
    put_list(out, b"{}", members, |out, (name, value)| {
        put_text(out, name);
        out.push(b':');
        match value {
            Member::Text(text) => put_text(out, text),
            Member::Uint(n) => put_uint(out, *n),
            Member::Int(n) => put_int(out, *n),
            Member::Bool(b) => put_bool(out, *b),
            Member::Date(at) => put_date(out, *at),
        }
    });
}

fn put_bool(out: &mut Vec<u8>, b: bool) {
    out.extend_from_slice(if b { b"true" } else { b"false" });
}

/// The endpoint `status/config`.
pub(crate) fn config(source: &dyn ProcessSource) -> Data {
    let yaml = source.config_yaml().ok_or_else(|| ApiError::missing("a configuration in this role"))?;
    Ok(config_data(&yaml))
}

pub(super) fn config_data(yaml: &str) -> Vec<u8> {
    enveloped(&[], |out| put_object(out, &[("yaml", Member::Text(yaml))]))
}

/// The endpoint `status/flags`.
pub(crate) fn flags(source: &dyn ProcessSource) -> Data {
    Ok(flags_data(&source.flags()))
}

pub(super) fn flags_data(flags: &BTreeMap<String, String>) -> Vec<u8> {
    enveloped(&[], |out| {
        put_list(out, b"{}", flags, |out, (name, value)| {
            put_text(out, name);
            out.push(b':');
            put_text(out, value);
        });
    })
}

/// The endpoint `status/runtimeinfo`.
pub(crate) fn runtime_info(source: &dyn ProcessSource) -> Data {
    Ok(runtime_info_data(&source.runtime_info()))
}

pub(super) fn runtime_info_data(info: &RuntimeInfo) -> Vec<u8> {
    let members = [
        ("startTime", Member::Date(info.start_time)),
        ("CWD", Member::Text(&info.working_directory)),
        ("hostname", Member::Text(&info.hostname)),
        ("serverTime", Member::Date(info.server_time)),
        ("reloadConfigSuccess", Member::Bool(info.reload_config_success)),
        ("lastConfigTime", Member::Date(info.last_config_time)),
        ("corruptionCount", Member::Uint(info.corruption_count)),
        ("goroutineCount", Member::Uint(info.task_count)),
        ("GOMAXPROCS", Member::Uint(info.threads)),
        ("GOMEMLIMIT", Member::Int(info.memory_limit_bytes)),
        // These exist in Go only.
        ("GOGC", Member::Text("")),
        ("GODEBUG", Member::Text("")),
        ("storageRetention", Member::Text(&info.storage_retention)),
        ("narthexVersion", Member::Text(info.narthex_version)),
    ];
    enveloped(&[], |out| put_object(out, &members))
}

/// The endpoint `status/buildinfo`.
pub(crate) fn build_info(source: &dyn ProcessSource) -> Data {
    Ok(enveloped(&[], |out| {
        put_build_info(source, out);
        if source.build_info().has_rule_config {
            // Grafana allows editing rules if Mimir's API says this.
            out.pop();
            out.extend_from_slice(b",\"features\":{\"ruler_config_api\":\"true\"}}");
        }
    }))
}

/// Writes the build information, also for `/version`.
pub(crate) fn put_build_info(source: &dyn ProcessSource, out: &mut Vec<u8>) {
    let info = source.build_info();
    let members = [
        ("version", Member::Text(&info.version)),
        ("revision", Member::Text(&info.revision)),
        ("branch", Member::Text(&info.branch)),
        ("buildUser", Member::Text(&info.build_user)),
        ("buildDate", Member::Text(&info.build_date)),
        ("goVersion", Member::Text(&info.compiler_version)),
    ];
    put_object(out, &members);
}

/// The endpoint `status/tsdb`.
pub(crate) async fn tsdb(api: &Api, form: &Form) -> ApiResult {
    const INVALID_LIMIT: &str = "limit must be a positive number";
    const LIMIT_MAX: usize = 10_000;
    const LIMIT_DEFAULT: usize = 10;
    let limit = match params::number(form, "limit", INVALID_LIMIT)? {
        None => LIMIT_DEFAULT,
        Some(limit) => {
            usize::try_from(limit).ok().filter(|l| *l > 0).ok_or_else(|| ApiError::bad_data(INVALID_LIMIT))?
        }
    };
    if limit > LIMIT_MAX {
        return Err(ApiError::bad_data(format!("limit must not exceed {LIMIT_MAX}")));
    }
    let tenant = form.caller.tenant()?;
    let permit = api.counting.acquire(tenant, 1).await;
    let counting = api.sources.status.cardinality(tenant);
    // A task of its own keeps the permit if the client leaves: the heads go on counting.
    let counted = task::spawn_short(async move { (counting.await, permit) }).await.map_err(ApiError::internal)?;
    let (WithWarnings { value: groups, warnings }, permit) = counted;
    // Counting iterates over all label values, so it runs on the pool.
    let (status, _permit) = api.compute(move || (TsdbStatus::from_groups(&groups, limit), permit)).await?;
    // Without samples, Prometheus returns a maximum that is below the minimum.
    let head = [
        ("numSeries", Member::Uint(status.series_count)),
        ("numLabelPairs", Member::Uint(status.label_pair_count)),
        ("chunkCount", Member::Uint(status.chunk_count)),
        ("minTime", Member::Int(status.mint.map_or(i64::MAX, |t| t.0))),
        ("maxTime", Member::Int(status.maxt.map_or(i64::MIN, |t| t.0))),
    ];
    Ok(ApiResponse::with_warnings(warnings, |out| {
        out.extend_from_slice(b"{\"headStats\":");
        put_object(out, &head);
        put_ranking(out, "seriesCountByMetricName", &status.series_by_metric, limit);
        put_ranking(out, "labelValueCountByLabelName", &status.values_by_label, limit);
        put_ranking(out, "memoryInBytesByLabelName", &status.bytes_by_label, limit);
        put_ranking(out, "seriesCountByLabelValuePair", &status.series_by_pair, limit);
        out.push(b'}');
    }))
}

/// The endpoint `status/tsdb/blocks`.
pub(crate) async fn blocks(api: &Api, form: &Form) -> ApiResult {
    let WithWarnings { value: blocks, warnings } = api.sources.status.blocks(form.caller.tenant()?).await;
    Ok(ApiResponse::with_warnings(warnings, |out| {
        out.extend_from_slice(b"{\"blocks\":");
        put_list(out, b"[]", &blocks, |out, block| out.extend_from_slice(block.as_bytes()));
        out.push(b'}');
    }))
}

fn put_ranking(out: &mut Vec<u8>, name: &str, ranking: &Ranking, limit: usize) {
    out.push(b',');
    put_text(out, name);
    out.push(b':');
    put_list(out, b"[]", ranking.iter().take(limit), |out, (name, count)| {
        put_object(out, &[("name", Member::Text(name)), ("value", Member::Uint(*count))]);
    });
}

/// The endpoint `status/walreplay`.
pub(crate) fn wal_replay(api: &Api) -> ApiResult {
    let replay = api.sources.status.wal_replay();
    let members = [
        ("min", Member::Uint(replay.min)),
        ("max", Member::Uint(replay.max)),
        ("current", Member::Uint(replay.current)),
    ];
    Ok(ApiResponse::data(|out| put_object(out, &members)))
}

pub(crate) fn notifications(source: &dyn ProcessSource) -> Data {
    Ok(enveloped(&[], |out| put_list(out, b"[]", &source.notifications(), put_notification)))
}

pub(super) fn put_notification(out: &mut Vec<u8>, Notification { text, date, active }: &Notification) {
    put_object(out, &[("text", Member::Text(text)), ("date", Member::Date(*date)), ("active", Member::Bool(*active))]);
}
