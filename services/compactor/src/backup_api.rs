//! The routes that list and read the blocks of a tenant, for `narthex tool backup` and `restore`.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::{Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{get, post};
use bucket::ServerRetention;
use futures::StreamExt;
use model::TenantId;
use process::task;
use serde_json::json;
use storage::chain;
use tenant_access::{Caller, Denial};
use tenants::{FairSemaphore, Permit, Tenants, TenantsFile};
use tracing::warn;
use ulid::Ulid;

use crate::contents::{ContentsError, bucket_message};
use crate::{BackupMetrics, BackupSource};

const CONTENTS: &str = "/api/v1/backup";
const FILES: &str = "/api/v1/backup/blocks/{block}";
const FILE: &str = "/api/v1/backup/blocks/{block}/{*path}";
const EMPTIED: &str = "/api/v1/backup/emptied/{block}";
const COMPLETE: &str = "/api/v1/backup/complete";
/// These routes are outside `/api/v1/backup`, because they are for operators only.
const LOSSES: &str = "/api/v1/admin/losses";
const UNLISTED: &str = "/api/v1/status/tenants/unlisted";

/// Maximum number of concurrent requests. Each holds a piece of a file, or a list of blocks.
const REQUESTS_MAX: usize = 8;
/// Time between two listings of the backups that other compactors, or earlier runs of this one, have recorded.
const TIMES_INTERVAL: Duration = Duration::from_secs(300);

struct Api {
    source: BackupSource,
    retention: Box<dyn Fn(&TenantId) -> ServerRetention + Send + Sync>,
    requests: FairSemaphore,
    tenants: Tenants,
    metrics: BackupMetrics,
}

/// The message is sent to the client. Its error sources contain paths and bucket names, so they are only logged.
#[derive(Debug, thiserror::Error)]
enum ApiError {
    #[error(transparent)]
    Denied(#[from] Denial),
    #[error("too many requests of backups are under way")]
    Busy,
    #[error("the tenant has no such block, or the block no such file")]
    NotFound,
    #[error("the body must be a list of at most {} pairs of milliseconds", cluster::Holes::PER_GROUP_MAX)]
    Losses,
    #[error(transparent)]
    Contents(#[from] ContentsError),
    #[error("{}", bucket_message(.0))]
    Bucket(#[from] bucket::Error),
    #[error("the server cannot read the meta.json of the block; its logs have the cause")]
    Meta(#[from] block::ReadError),
}

impl BackupSource {
    /// Must be called within a runtime, which keeps `metrics` current as long as the routes exist.
    pub fn routes(
        self,
        tenants: Tenants,
        metrics: BackupMetrics,
        retention: impl Fn(&TenantId) -> ServerRetention + Send + Sync + 'static,
    ) -> Router {
        let requests = FairSemaphore::new(REQUESTS_MAX, tenants.clone());
        let api = Arc::new(Api { source: self, retention: Box::new(retention), requests, tenants, metrics });
        task::spawn("times of backups", follow_times(Arc::downgrade(&api)));
        Router::new()
            .route(CONTENTS, get(contents))
            .route(FILES, get(files))
            .route(FILE, get(file))
            .route(EMPTIED, get(emptied))
            .route(COMPLETE, post(complete))
            .route(LOSSES, post(record_losses))
            .route(UNLISTED, get(unlisted_tenants))
            .with_state(api)
    }
}

async fn contents(State(api): State<Arc<Api>>, caller: Caller) -> Result<Response, ApiError> {
    let tenant = caller.tenant()?;
    let _permit = api.admit(tenant)?;
    let mut contents = api.source.contents(tenant).await?;
    contents.retention = Some((api.retention)(tenant));
    Ok(as_json(StatusCode::OK, &json!({ "status": "success", "data": contents })))
}

async fn files(State(api): State<Arc<Api>>, caller: Caller, Path(block): Path<String>) -> Result<Response, ApiError> {
    let tenant = caller.tenant()?;
    let _permit = api.admit(tenant)?;
    let files = api.source.blocks.bucket().block_files(api.find(tenant, &block).await?).await?;
    Ok(as_json(StatusCode::OK, &json!({ "status": "success", "data": files })))
}

async fn file(
    State(api): State<Arc<Api>>,
    caller: Caller,
    Path((block, path)): Path<(String, String)>,
) -> Result<Response, ApiError> {
    let tenant = caller.tenant()?;
    let permit = api.admit(tenant)?;
    let ulid = api.find(tenant, &block).await?;
    let (bytes, pieces) = api.source.blocks.bucket().block_file(ulid, &path).await?.ok_or(ApiError::NotFound)?;
    let pieces = pieces.inspect(move |piece| {
        let _held_until_the_end = &permit;
        if let Err(e) = piece {
            warn!(error = chain(e), "read a file for a backup failed");
        }
    });
    let headers =
        [(header::CONTENT_TYPE, "application/octet-stream".to_owned()), (header::CONTENT_LENGTH, bytes.to_string())];
    Ok((headers, Body::from_stream(pieces)).into_response())
}

async fn emptied(State(api): State<Arc<Api>>, caller: Caller, Path(block): Path<String>) -> Result<Response, ApiError> {
    let _permit = api.admit(caller.tenant()?)?;
    let block = block.parse().map_err(|_| ApiError::NotFound)?;
    let is_emptied = api.source.blocks.bucket().is_emptied(&api.cluster()?, block).await?;
    Ok(as_json(StatusCode::OK, &json!({ "status": "success", "data": is_emptied })))
}

async fn record_losses(State(api): State<Arc<Api>>, body: axum::body::Bytes) -> Result<StatusCode, ApiError> {
    let losses: Vec<(i64, i64)> = serde_json::from_slice(&body).map_err(|_| ApiError::Losses)?;
    if losses.len() > cluster::Holes::PER_GROUP_MAX {
        return Err(ApiError::Losses);
    }
    api.source.record_losses(&losses).await?;
    Ok(StatusCode::NO_CONTENT)
}

async fn complete(State(api): State<Arc<Api>>, caller: Caller) -> Result<StatusCode, ApiError> {
    let tenant = caller.tenant()?;
    let _permit = api.admit(tenant)?;
    api.source.blocks.bucket().note_backup(&api.cluster()?, tenant).await?;
    api.metrics.set(api.tenants.current().name(tenant), (api.source.wall_clock)());
    Ok(StatusCode::NO_CONTENT)
}

/// The tenants that have blocks, and that no request can name.
async fn unlisted_tenants(State(api): State<Arc<Api>>, caller: Caller) -> Result<Response, ApiError> {
    let _permit = api.admit(caller.tenant()?)?;
    api.source.blocks.refresh().await?;
    let file = api.tenants.current();
    let metas = api.source.blocks.all_metas();
    let mut names: BTreeSet<&str> = metas.iter().map(|meta| bucket::tenant_of(meta)).collect();
    names.retain(|name| TenantId::new(name).is_none_or(|tenant| !is_served(&file, &tenant)));
    Ok(as_json(StatusCode::OK, &json!({ "status": "success", "data": names })))
}

async fn follow_times(api: Weak<Api>) {
    let Some(mut map) = api.upgrade().map(|api| api.source.map.clone()) else { return };
    drop(map.wait_for(|map| map.cluster().is_some()).await);
    while let Some(api) = api.upgrade() {
        if let Err(e) = api.read_times().await {
            warn!(error = chain(&e), "list the times of backups failed");
        }
        drop(api);
        tokio::time::sleep(TIMES_INTERVAL).await;
    }
}

impl Api {
    fn cluster(&self) -> Result<String, ContentsError> {
        Ok(self.source.map.borrow().cluster().ok_or(ContentsError::NotKnownYet)?.to_string())
    }

    async fn read_times(&self) -> Result<(), ContentsError> {
        let times = self.source.blocks.bucket().backup_times(&self.cluster()?).await?;
        let file = self.tenants.current();
        for (tenant, time) in times {
            if is_served(&file, &tenant) {
                self.metrics.set(file.name(&tenant), time);
            } else {
                self.metrics.remove(file.name(&tenant));
            }
        }
        Ok(())
    }

    fn admit(&self, tenant: &TenantId) -> Result<Permit, ApiError> {
        self.requests.try_acquire(tenant, 1).ok_or(ApiError::Busy)
    }

    /// Finds a block of the tenant. A block of another tenant gets the same response as one that does not exist.
    async fn find(&self, tenant: &TenantId, name: &str) -> Result<Ulid, ApiError> {
        let ulid = name.parse().map_err(|_| ApiError::NotFound)?;
        let meta = self.source.blocks.bucket().meta(ulid).await?;
        let is_own = meta.is_some_and(|meta| bucket::belongs(&meta, tenant) && !bucket::foreign_labels(&meta));
        if is_own { Ok(ulid) } else { Err(ApiError::NotFound) }
    }
}

fn is_served(file: &TenantsFile, tenant: &TenantId) -> bool {
    tenant.is_anonymous() || file.enabled && file.tenants.contains_key(tenant)
}

impl IntoResponse for ApiError {
    fn into_response(self) -> Response {
        let (status, kind) = match &self {
            ApiError::Denied(denied) => (denied.status(), "bad_data"),
            ApiError::Losses => (StatusCode::BAD_REQUEST, "bad_data"),
            ApiError::NotFound => (StatusCode::NOT_FOUND, "not_found"),
            ApiError::Busy => (StatusCode::TOO_MANY_REQUESTS, "unavailable"),
            ApiError::Contents(_) | ApiError::Bucket(_) | ApiError::Meta(_) => {
                warn!(error = chain(&self), "request of a backup failed");
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
        };
        as_json(status, &json!({ "status": "error", "errorType": kind, "error": self.to_string() }))
    }
}

pub(crate) fn as_json(status: StatusCode, body: &serde_json::Value) -> Response {
    (status, [(header::CONTENT_TYPE, "application/json")], body.to_string()).into_response()
}
