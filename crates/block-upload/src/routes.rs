//! The routes. Source: "Start block upload" and what follows in Mimir's reference of its HTTP API.

use std::sync::Arc;

use axum::Router;
use axum::extract::{Path, Query, Request, State};
use axum::http::header::CONTENT_TYPE;
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use block::BlockMeta;
use model::{TenantId, TimestampMs};
use serde::Deserialize;
use serde_json::{Value, json};
use server::{BodyError, BodyReader, read_body};
use tenant_access::Caller;
use ulid::Ulid;

use crate::Uploads;
use crate::error::Error;
use crate::retention::AcceptedLoss;
use crate::uploads::UploadPhase;

/// Maximum size of `meta.json`: enough for 30,000 sources.
const META_BYTES_MAX: usize = 1 << 20;

type Shared = State<Arc<Uploads>>;

#[derive(Deserialize)]
struct StartQuery {
    /// Milliseconds since 1970.
    as_of: Option<i64>,
}

#[derive(Deserialize)]
struct FileQuery {
    path: String,
}

impl Uploads {
    pub fn router(self: &Arc<Self>) -> Router {
        let routes = Router::new()
            .route("/api/v1/upload/limits", get(limits))
            .route("/api/v1/upload/block/{block}/start", post(start))
            .route("/api/v1/upload/block/{block}/files", post(files))
            .route("/api/v1/upload/block/{block}/finish", post(finish))
            .route("/api/v1/upload/block/{block}/check", get(check));
        routes.with_state(self.clone())
    }

    fn respond(&self, caller: &Caller, result: Result<Value, Error>) -> Response {
        match result {
            Ok(Value::Null) => ().into_response(),
            Ok(json) => ([(CONTENT_TYPE, "application/json")], json.to_string()).into_response(),
            Err(e) => {
                self.note_failure(&caller.tenants()[0], &e);
                (e.status(), format!("{e}\n")).into_response()
            }
        }
    }
}

fn target<'a>(caller: &'a Caller, block: &str) -> Result<(&'a TenantId, Ulid), Error> {
    Ok((caller.tenant()?, block.parse().map_err(|_| Error::Name)?))
}

async fn limits(State(uploads): Shared, caller: Caller) -> Response {
    let limits = caller.tenant().map_err(Error::from).map(|tenant| {
        let retention = (uploads.options.retention)(tenant.as_str());
        let file = uploads.options.tenants.current();
        let entries = file.retention_by_series(tenant).unwrap_or_default().iter();
        let entries = entries.map(|entry| (entry.selector.as_str(), Some(entry.retention.0).filter(|ms| *ms > 0)));
        let entries = entries.chain([("", retention.time_unmatched.map(|time| time.0))]);
        let by_series = Vec::from_iter(entries.map(|(selector, ms)| json!({ "match": selector, "retention_ms": ms })));
        let format_max = (uploads.options.format_max)();
        json!({
            "retention_by_series": by_series,
            "retention_ms": retention.time.map(|time| time.0),
            "retention_min_ms": retention.time_min.map(|time| time.0),
            "retention_bytes": retention.bytes,
            "block_bytes_max": uploads.options.bytes_max,
            "parquet": format_max.is_parquet(),
            "block_version_max": format_max.version(),
            "spreads_within_ms": uploads.options.spreads_within.as_millis() as u64,
        })
    });
    uploads.respond(&caller, limits)
}

async fn start(
    State(uploads): Shared,
    caller: Caller,
    Path(block): Path<String>,
    Query(query): Query<StartQuery>,
    request: Request,
) -> Response {
    let started = async {
        let (tenant, ulid) = target(&caller, &block)?;
        let _permit = uploads.starting.acquire(tenant, 1).await;
        let (head, body) = request.into_parts();
        let budget = uploads.bodies.for_tenant(tenant);
        let text = read_body(&head.extensions, body, META_BYTES_MAX, &budget).await?;
        let _parsed = budget.reserve(parsed_bytes(&text)).map_err(BodyError::Memory)?;
        let mut meta = BlockMeta { ulid, ..BlockMeta::parse(&text)? };
        // Keep only `partition_info`. Parsed, the other extensions could take many times their size for the whole
        // upload.
        if let Some(extensions) = meta.thanos.as_mut().and_then(|thanos| thanos.extensions.as_mut()) {
            let partition = &extensions["partition_info"];
            *extensions = match (partition["partition_id"].as_u64(), partition["partition_count"].as_u64()) {
                (Some(id), Some(count)) => {
                    json!({ "partition_info": { "partition_id": id, "partition_count": count } })
                }
                _ => Value::Null,
            };
        }
        uploads
            .start(tenant, meta, query.as_of.map(TimestampMs), AcceptedLoss::from_headers(&head.headers))
            .await
            .map(|()| Value::Null)
    };
    let started = started.await;
    uploads.respond(&caller, started)
}

/// Upper bound for the memory of `json` once it is parsed into a tree. An object takes at least one node of a map.
fn parsed_bytes(json: &[u8]) -> usize {
    let of_byte = |byte: &u8| match byte {
        b'{' => 700,
        b'[' | b':' => 128,
        b',' => 64,
        _ => 1,
    };
    json.iter().map(of_byte).sum()
}

/// A file can have gigabytes, and its link can be slow.
const FILE_TIMEOUT: std::time::Duration = std::time::Duration::from_hours(24);

async fn files(
    State(uploads): Shared,
    caller: Caller,
    Path(block): Path<String>,
    Query(query): Query<FileQuery>,
    request: Request,
) -> Response {
    let received = async {
        let (tenant, ulid) = target(&caller, &block)?;
        let (head, body) = request.into_parts();
        let body = move |bytes| BodyReader::new(&head.extensions, body, bytes).within(FILE_TIMEOUT);
        uploads.receive(tenant, ulid, &query.path, body).await.map(|()| Value::Null)
    };
    let received = received.await;
    uploads.respond(&caller, received)
}

async fn finish(State(uploads): Shared, caller: Caller, Path(block): Path<String>) -> Response {
    let finished = target(&caller, &block).and_then(|(tenant, ulid)| uploads.finish(tenant, ulid));
    uploads.respond(&caller, finished.map(|()| Value::Null))
}

async fn check(State(uploads): Shared, caller: Caller, Path(block): Path<String>) -> Response {
    let checked = async {
        let (tenant, ulid) = target(&caller, &block)?;
        Ok::<_, Error>(match uploads.phase(tenant, ulid) {
            Some(UploadPhase::Uploading(_)) => json!({ "result": "uploading" }),
            Some(UploadPhase::Validating(_)) => json!({ "result": "validating" }),
            Some(UploadPhase::Failed(e)) => {
                json!({ "result": "failed", "error": e.to_string(), "status": e.status().as_u16() })
            }
            None if uploads.held(tenant).await?.has_name(ulid) => json!({ "result": "complete" }),
            None => return Err(Error::NotStarted),
        })
    };
    let checked = checked.await;
    uploads.respond(&caller, checked)
}
