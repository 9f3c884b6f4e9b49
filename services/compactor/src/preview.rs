//! `POST /api/v1/status/retention`: what another retention of a tenant would remove. It changes nothing.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use axum::extract::State;
use axum::http::StatusCode;
use axum::response::{IntoResponse, Response};
use axum::routing::post;
use bucket::{Bucket, RetentionEntry, RetentionLists, tenant_of};
use config::tenants::{SelectorError, SelectorParser};
use model::TimestampMs;
use serde::Deserialize;
use serde_json::json;
use storage::chain;
use tokio::sync::Semaphore;
use tracing::warn;

use crate::backup_api::as_json;
use crate::census::{Censuses, RetentionChange, SizedBlock};
use crate::compactor::BucketView;
use crate::retention::Ages;
use crate::schedule::RetentionSchedule;
use crate::{Compactor, CompactorPolicy, CompactorProgress};

/// Maximum size of a request body: enough for the longest list, with escapes.
const BODY_BYTES_MAX: usize = 256 << 10;
/// A slow client must not hold the only request slot for long.
const BODY_TIMEOUT: Duration = Duration::from_secs(10);
/// Time for which a request opens blocks. The tool waits twice as long.
const COUNTING_TIME: Duration = Duration::from_secs(300);

/// The blocks that can expire, as of the last round.
pub(crate) struct Holdings {
    pub(crate) bucket: Bucket,
    cluster: String,
    policy: CompactorPolicy,
    now: TimestampMs,
    /// By tenant, the newest first.
    blocks: BTreeMap<String, Vec<SizedBlock>>,
}

/// One tenant's retention settings from a tenants file.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct Proposal {
    /// The name under which its data is stored.
    tenant: String,
    /// The retention, as in [`bucket::TenantRetention`].
    retention_ms: Option<u64>,
    retention_by_series: Vec<RetentionEntry>,
}

struct Api {
    progress: CompactorProgress,
    /// Allows one request at a time, because each opens a block.
    place: Semaphore,
}

#[derive(Debug, thiserror::Error)]
enum PreviewError {
    #[error("another preview is under way")]
    Busy,
    #[error("the compactor has not listed the bucket yet")]
    NotListed,
    #[error("the body is incomplete, or larger than 256KiB")]
    Body,
    #[error("the body must be JSON with tenant, retention_ms and retention_by_series")]
    Json,
    #[error(transparent)]
    Selector(#[from] SelectorError),
    #[error("the server cannot read its bucket; its logs have the cause")]
    Bucket(#[from] bucket::Error),
}

impl Compactor {
    /// Hands the blocks of this round to the route.
    pub(crate) fn publish_holdings(&self, view: &BucketView) -> Arc<Holdings> {
        let mut blocks = BTreeMap::<String, Vec<SizedBlock>>::new();
        for (ulid, meta) in &view.metas {
            let is_gone = view.superseded.contains_key(ulid) || view.deleted.contains(ulid) || view.has_mark(*ulid);
            if !is_gone && !self.marks.contains_key(ulid) && self.expires(view, meta) {
                let bytes = view.listed.get(ulid).map_or(0, |listed| listed.bytes);
                blocks.entry(tenant_of(meta).to_owned()).or_default().push(SizedBlock { meta: meta.clone(), bytes });
            }
        }
        for of_tenant in blocks.values_mut() {
            of_tenant.sort_by_key(|block| std::cmp::Reverse(block.meta.max_time));
        }
        let cluster = self.config.cluster.clone();
        let bucket = self.bucket().clone();
        let holdings = Arc::new(Holdings { bucket, cluster, policy: view.policy, now: view.now, blocks });
        self.config.progress.set_holdings(holdings.clone());
        holdings
    }
}

impl Holdings {
    pub(crate) fn blocks_of(&self, tenant: &str) -> &[SizedBlock] {
        self.blocks.get(tenant).map_or(&[], Vec::as_slice)
    }

    async fn preview(&self, proposal: Proposal) -> Result<serde_json::Value, PreviewError> {
        let Holdings { bucket, cluster, policy, now, .. } = self;
        let Proposal { tenant, retention_ms, retention_by_series: current } = proposal;
        let mut parser = SelectorParser::default();
        for entry in &current {
            parser.parse(&entry.selector)?;
        }
        let entries = current.len();
        let wanted = RetentionLists { current, earlier: Vec::new() };
        let ages = bucket.retentions(cluster).await?.map_or(Ages::OfCluster, Ages::ByTenant);
        let stored = bucket.series_retentions(cluster).await?.and_then(|mut all| all.tenants.remove(&tenant));
        let change = Arc::new(RetentionChange {
            in_force: RetentionSchedule::new(&stored.unwrap_or_default(), ages.retention(&tenant, policy), policy),
            wanted: RetentionSchedule::new(&wanted, policy.retention_of(retention_ms), policy),
        });
        let blocks = self.blocks_of(&tenant);
        let mut censuses = Censuses::default();
        censuses.allow(COUNTING_TIME);
        let loss = censuses.loss(bucket, blocks, &change, *now + policy.grace()).await;
        let unused = censuses.unused_entries(bucket, blocks, &change, entries).await;
        Ok(json!({
            "series": loss.series,
            "bytes": loss.bytes,
            "blocks": loss.blocks,
            "uncountedBlocks": loss.uncounted_blocks,
            "storedBlocks": blocks.len(),
            "text": loss.text(),
            "unusedEntries": unused,
        }))
    }
}

impl std::fmt::Debug for Holdings {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Holdings").field("now", &self.now).finish_non_exhaustive()
    }
}

impl CompactorProgress {
    /// The preview for `narthex tool check tenants`. Only operators may use it.
    pub fn routes(&self) -> Router {
        let api = Arc::new(Api { progress: self.clone(), place: Semaphore::new(1) });
        Router::new().route("/api/v1/status/retention", post(preview)).with_state(api)
    }
}

async fn preview(State(api): State<Arc<Api>>, body: Body) -> Result<Response, PreviewError> {
    let _place = api.place.try_acquire().map_err(|_| PreviewError::Busy)?;
    let body = tokio::time::timeout(BODY_TIMEOUT, axum::body::to_bytes(body, BODY_BYTES_MAX)).await;
    let body = body.ok().and_then(Result::ok).ok_or(PreviewError::Body)?;
    let proposal = serde_json::from_slice(&body).map_err(|_| PreviewError::Json)?;
    let holdings = api.progress.holdings().ok_or(PreviewError::NotListed)?;
    let preview = holdings.preview(proposal).await?;
    Ok(as_json(StatusCode::OK, &json!({ "status": "success", "data": preview })))
}

impl IntoResponse for PreviewError {
    fn into_response(self) -> Response {
        let (status, kind) = match &self {
            PreviewError::Body | PreviewError::Json | PreviewError::Selector(_) => {
                (StatusCode::BAD_REQUEST, "bad_data")
            }
            PreviewError::Busy => (StatusCode::TOO_MANY_REQUESTS, "unavailable"),
            PreviewError::NotListed => (StatusCode::SERVICE_UNAVAILABLE, "unavailable"),
            PreviewError::Bucket(_) => {
                warn!(error = chain(&self), "preview of a retention failed");
                (StatusCode::SERVICE_UNAVAILABLE, "unavailable")
            }
        };
        as_json(status, &json!({ "status": "error", "errorType": kind, "error": self.to_string() }))
    }
}
