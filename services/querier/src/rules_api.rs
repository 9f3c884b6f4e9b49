//! Passes the rules API on to the rulers, so that Grafana needs one address for queries and for editing rules.
//!
//! The querier also announces itself to the rulers. They learn where the links of alerts lead, and it learns whether
//! they have the API.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use axum::Router;
use axum::extract::{Request, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::any;
use futures::{StreamExt, stream};
use limits::{Budget, Memory, MemoryPurpose};
use model::TenantId;
use role_api::{EvaluatingNodes, RulesApiRequest, RulesApiResponse};
use server::BodyError;
use tenant_access::Caller;
use tokio::sync::watch;
use tokio::time::timeout;

use crate::rulers::CONCURRENT_REQUESTS_MAX;

const PREFIXES: [&str; 2] = ["/prometheus/config/v1/rules", "/config/v1/rules"];

/// Maximum size of a body. It is above the rulers' limit for a rule group, so that their response can name that limit.
const BODY_BYTES_MAX: usize = 128 << 10;
/// How long a ruler may take before the next one is tried. It may have to wait for an election.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(15);
/// Time between announcements. Rulers forget a querier after ten seconds.
const ANNOUNCE_INTERVAL: Duration = Duration::from_secs(4);
/// Timeout of an announcement, and the pause after an announcement to which no ruler has responded.
const ANNOUNCE_TIMEOUT: Duration = Duration::from_secs(2);

/// The rules API of a cluster.
pub struct ClusterRulesApi {
    rulers: Arc<dyn EvaluatingNodes>,
    is_enabled: AtomicBool,
    bodies: Budget,
}

impl ClusterRulesApi {
    pub fn new(rulers: Arc<dyn EvaluatingNodes>, memory: &Memory) -> Arc<ClusterRulesApi> {
        let bodies = memory.budget(MemoryPurpose::ReadBodies);
        Arc::new(ClusterRulesApi { rulers, is_enabled: AtomicBool::new(false), bodies })
    }

    /// Whether any ruler had the API when rulers last responded.
    pub fn is_enabled(&self) -> bool {
        self.is_enabled.load(Ordering::Relaxed)
    }

    pub fn router(self: &Arc<ClusterRulesApi>) -> Router {
        let paths = PREFIXES.into_iter().flat_map(|prefix| [prefix.to_owned(), format!("{prefix}/{{*rest}}")]);
        paths.fold(Router::new(), |router, path| router.route(&path, any(serve))).with_state(Arc::clone(self))
    }

    /// Announces periodically to the rulers that users reach this querier at `url`, until `stopped` is true.
    pub async fn announce(self: Arc<ClusterRulesApi>, url: String, stopped: watch::Receiver<bool>) {
        while !*stopped.borrow() {
            let rulers = self.rulers.rulers();
            // Cancel-safe because another announcement follows.
            let calls: Vec<_> =
                rulers.iter().map(|(_, ruler)| timeout(ANNOUNCE_TIMEOUT, ruler.announce(url.clone()))).collect();
            let replies: Vec<_> = stream::iter(calls).buffer_unordered(CONCURRENT_REQUESTS_MAX).collect().await;
            let is_enabled = replies.into_iter().flatten().flatten().max();
            if let Some(is_enabled) = is_enabled {
                self.is_enabled.store(is_enabled, Ordering::Relaxed);
            }
            tokio::time::sleep(if is_enabled.is_some() { ANNOUNCE_INTERVAL } else { ANNOUNCE_TIMEOUT }).await;
        }
    }

    /// Tries the rulers in the order of their names, so that a client reads from the ruler to which it has written.
    /// Repeating a change at another ruler does no harm.
    async fn pass_on(&self, tenant: &TenantId, request: &RulesApiRequest) -> Response {
        let mut failures = Vec::new();
        let mut is_disabled = false;
        for (name, ruler) in self.rulers.rulers() {
            match timeout(REQUEST_TIMEOUT, ruler.configure(tenant, request.clone())).await {
                Ok(Ok(Some(response))) => return response_of(response, &self.bodies.for_tenant(tenant)),
                Ok(Ok(None)) => is_disabled = true,
                Ok(Err(error)) => failures.push(error.to_string()),
                Err(_) => failures.push(format!("{name}: no response within {REQUEST_TIMEOUT:?}")),
            }
        }
        match (is_disabled, failures.is_empty()) {
            (true, true) => {
                text(StatusCode::NOT_FOUND, "the rules API is off: start the rulers with --web.enable-rules-api")
            }
            (false, true) => text(StatusCode::SERVICE_UNAVAILABLE, "no ruler that evaluates rules is up"),
            (_, false) => {
                text(StatusCode::SERVICE_UNAVAILABLE, &format!("no ruler responded: {}", failures.join("; ")))
            }
        }
    }
}

async fn serve(State(api): State<Arc<ClusterRulesApi>>, caller: Caller, request: Request) -> Response {
    let tenant = match caller.tenant() {
        Ok(tenant) => tenant,
        Err(denied) => return text(denied.status(), &denied.to_string()),
    };
    let (parts, body) = request.into_parts();
    let body = match server::read_body(&parts.extensions, body, BODY_BYTES_MAX, &api.bodies.for_tenant(tenant)).await {
        Ok(body) => String::from_utf8(body.into()),
        Err(BodyError::TooLong) => {
            return text(StatusCode::PAYLOAD_TOO_LARGE, "the rule group is too long: split it into several");
        }
        Err(e) => return text(e.status(), &format!("the request {e}")),
    };
    let Ok(body) = body else { return text(StatusCode::BAD_REQUEST, "the rule group is not UTF-8") };
    let origin = parts.headers.get(header::ORIGIN).map(|origin| origin.to_str().unwrap_or("null").to_owned());
    let method = parts.method.to_string();
    let path = parts.uri.path().to_owned();
    api.pass_on(tenant, &RulesApiRequest { method, path, origin, body }).await
}

fn response_of(RulesApiResponse { status, content_type, body }: RulesApiResponse, budget: &Budget) -> Response {
    let body = match server::reserved_body(body.into_bytes(), budget) {
        Ok(body) => axum::body::Body::from(body),
        Err(exceeded) => return text(StatusCode::SERVICE_UNAVAILABLE, &exceeded.to_string()),
    };
    let status = u16::try_from(status).ok().and_then(|status| StatusCode::from_u16(status).ok());
    let status = status.unwrap_or(StatusCode::BAD_GATEWAY);
    if content_type.is_empty() {
        return (status, body).into_response();
    }
    (status, [(header::CONTENT_TYPE, content_type)], body).into_response()
}

fn text(status: StatusCode, problem: &str) -> Response {
    (status, format!("{problem}\n")).into_response()
}
