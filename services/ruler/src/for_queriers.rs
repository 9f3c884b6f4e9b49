//! What a ruler does for queriers: shows its rules, serves the rules API, and points the links of alerts to a querier.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::{Request, State};
use axum::http::{HeaderValue, StatusCode, header};
use axum::middleware::Next;
use axum::response::{IntoResponse, Response};
use control_plane::VoterStatus;
use futures::FutureExt;
use futures::future::ready;
use model::TenantId;
use parking_lot::Mutex;
use role_api::{
    EvaluatingNode, ReplyLimits, RpcError, RpcFuture, RuleFilter, RulerStatus, RulesApiRequest, RulesApiResponse,
};
use rule_runner::Manager;
use tokio::time::Instant;
use tower::ServiceExt;

use crate::rules_api::OwnerTenant;

/// Links lead to another querier after so long without an announcement. Queriers announce themselves every few seconds.
const QUERIER_SILENCE_MAX: Duration = Duration::from_secs(10);

/// Serves the requests of queriers. The rules and the rules API are set after the gRPC listener has started.
pub(crate) struct ForQueriers {
    voter: VoterStatus,
    pub(crate) rules: OnceLock<Arc<Manager>>,
    pub(crate) rules_api: OnceLock<Router>,
    /// Whether alerts link to a querier instead of the ruler's external URL.
    pub(crate) links_to_querier: AtomicBool,
    /// The URL of the querier to which links lead, and its last announcement.
    querier: Mutex<Option<(String, Instant)>>,
}

impl ForQueriers {
    pub(crate) fn new(voter: VoterStatus) -> ForQueriers {
        let links_to_querier = AtomicBool::new(false);
        ForQueriers {
            voter,
            rules: OnceLock::new(),
            rules_api: OnceLock::new(),
            links_to_querier,
            querier: Mutex::default(),
        }
    }
}

impl EvaluatingNode for ForQueriers {
    /// The groups are shared with the rules that run, so they take no memory.
    fn status(&self, tenants: &[TenantId], _: RuleFilter, _: ReplyLimits) -> RpcFuture<Vec<RulerStatus>> {
        let status = |tenant| self.rules.get().map(|rules| rules.status(tenant)).unwrap_or_default();
        ready(Ok(tenants.iter().map(status).collect())).boxed()
    }

    fn announce(&self, querier_url: String) -> RpcFuture<bool> {
        let mut querier = self.querier.lock();
        if querier.as_ref().is_none_or(|(url, at)| *url == querier_url || at.elapsed() > QUERIER_SILENCE_MAX) {
            if let Some(rules) = self.rules.get().filter(|_| self.links_to_querier.load(Ordering::Relaxed)) {
                rules.set_link_url(&querier_url);
            }
            *querier = Some((querier_url, Instant::now()));
        }
        ready(Ok(self.rules_api.get().is_some())).boxed()
    }

    fn configure(&self, tenant: &TenantId, request: RulesApiRequest) -> RpcFuture<Option<RulesApiResponse>> {
        let Some(api) = self.rules_api.get().cloned() else { return ready(Ok(None)).boxed() };
        if !self.voter.has_vote() {
            return ready(Err(RpcError("a node without a vote lacks the stored rule groups".to_owned()))).boxed();
        }
        // This ruler would not know the limit for a new group. The querier tries the next ruler.
        let needs_limit = request.method == "POST";
        if !self.rules.get().is_some_and(|rules| !needs_limit || rules.tenants().current().runs(tenant)) {
            return ready(Err(RpcError("--tenants.file of this ruler does not have the tenant".to_owned()))).boxed();
        }
        respond(api, tenant.clone(), request).map(|responded| responded.map(Some)).boxed()
    }
}

async fn respond(api: Router, tenant: TenantId, request: RulesApiRequest) -> Result<RulesApiResponse, RpcError> {
    let RulesApiRequest { method, path, origin, body } = request;
    let mut request = Request::builder().method(method.as_str()).uri(path).extension(OwnerTenant(tenant));
    if let Some(origin) = origin {
        request = request.header(header::ORIGIN, origin);
    }
    let request = request.body(Body::from(body)).map_err(|e| RpcError(e.to_string()))?;
    let Ok(response) = api.oneshot(request).await;
    let (parts, body) = response.into_parts();
    // The body is in memory already.
    let body = to_bytes(body, usize::MAX).await.map_err(|e| RpcError(e.to_string()))?;
    let content_type = parts.headers.get(header::CONTENT_TYPE).and_then(|value| value.to_str().ok());
    Ok(RulesApiResponse {
        status: parts.status.as_u16().into(),
        content_type: content_type.unwrap_or_default().to_owned(),
        body: String::from_utf8_lossy(&body).into_owned(),
    })
}

/// Redirects links with an expression to a querier, because a ruler serves no queries. Templates make such links from
/// `$externalURL`, and alerts have them until a querier has announced itself.
pub(crate) async fn redirect_graphs(State(ruler): State<Arc<ForQueriers>>, request: Request, next: Next) -> Response {
    let path = request.uri().path();
    let query = request.uri().query().unwrap_or("");
    let is_link = matches!(path, "/graph" | "/query") && query.contains("g0.expr=") && ruler.rules.get().is_some();
    let querier = is_link.then(|| ruler.querier.lock().clone()).flatten();
    match querier.and_then(|(url, _)| HeaderValue::from_str(&format!("{url}{path}?{query}")).ok()) {
        Some(location) => (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, location)]).into_response(),
        None => next.run(request).await,
    }
}
