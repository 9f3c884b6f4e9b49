//! Creates, lists and deletes rule groups, as Mimir's ruler API does. `mimirtool rules` uses the paths below
//! `/prometheus`, and Grafana the others.
//!
//! Source: `pkg/ruler/api.go` of Mimir. Clients look for some of the texts.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use axum::extract::{FromRequestParts, Path, Request, State};
use axum::http::request::Parts;
use axum::http::{HeaderMap, HeaderValue, StatusCode, header};
use axum::response::Response;
use axum::routing::{MethodRouter, any, get};
use cluster::StoredRules;
use model::TenantId;
use server::BodyError;
use tenant_access::Caller;

use crate::rule_store::{RuleStore, StoreError};

const PREFIXES: [&str; 2] = ["/prometheus/config/v1/rules", "/config/v1/rules"];

type Store = Arc<RuleStore>;

/// The tenant whose groups a request is about: that of its caller, or the one that a querier has passed on.
#[derive(Clone)]
pub(crate) struct OwnerTenant(pub(crate) TenantId);

impl<S: Sync> FromRequestParts<S> for OwnerTenant {
    type Rejection = Response;

    async fn from_request_parts(parts: &mut Parts, _: &S) -> Result<OwnerTenant, Response> {
        if let Some(passed_on) = parts.extensions.remove::<OwnerTenant>() {
            return Ok(passed_on);
        }
        let tenant = Caller::from_extensions(&parts.extensions).tenant().cloned();
        tenant.map(OwnerTenant).map_err(|denied| text(denied.status(), &denied.to_string()))
    }
}

/// The routes of the API.
pub(crate) fn routes(store: Store) -> Router {
    let all: MethodRouter<Store> = get(list);
    let namespace: MethodRouter<Store> = get(list_namespace).post(set).delete(delete_namespace);
    let group: MethodRouter<Store> = get(show).delete(delete_group);
    let mut router = Router::new();
    for prefix in PREFIXES {
        router = router
            .route(prefix, all.clone())
            .route(&format!("{prefix}/{{namespace}}"), namespace.clone())
            .route(&format!("{prefix}/{{namespace}}/{{group}}"), group.clone());
    }
    router.with_state(store)
}

/// The routes of the API while it is switched off. They name the flag.
pub fn rules_api_off() -> Router {
    let paths = PREFIXES.into_iter().flat_map(|prefix| [prefix.to_owned(), format!("{prefix}/{{*rest}}")]);
    paths.fold(Router::new(), |router, path| router.route(&path, any(name_flag)))
}

async fn name_flag() -> Response {
    text(StatusCode::NOT_FOUND, "the rules API is off: start this process with --web.enable-rules-api")
}

async fn list(State(store): State<Store>, OwnerTenant(tenant): OwnerTenant) -> Response {
    store.list(tenant, None).await.map_or_else(failed, yaml)
}

async fn list_namespace(
    State(store): State<Store>,
    OwnerTenant(tenant): OwnerTenant,
    Path(namespace): Path<String>,
) -> Response {
    store.list(tenant, Some(namespace)).await.map_or_else(failed, yaml)
}

async fn show(
    State(store): State<Store>,
    OwnerTenant(tenant): OwnerTenant,
    Path((namespace, group)): Path<(String, String)>,
) -> Response {
    store.group(&tenant, &namespace, &group).await.map_or_else(failed, |found| found.map_or_else(no_such_group, yaml))
}

async fn set(
    State(store): State<Store>,
    OwnerTenant(tenant): OwnerTenant,
    Path(namespace): Path<String>,
    request: Request,
) -> Response {
    let (parts, body) = request.into_parts();
    if let Some(rejection) = reject_web_pages(&parts.headers) {
        return rejection;
    }
    let bytes_max = StoredRules::GROUP_BYTES_MAX;
    let group = match server::read_body(&parts.extensions, body, bytes_max, &store.responses.for_tenant(&tenant)).await
    {
        Ok(body) => String::from_utf8(body.into()),
        Err(BodyError::TooLong) => {
            let problem = format!("the rule group is longer than {bytes_max} bytes: split it into several");
            return text(StatusCode::PAYLOAD_TOO_LARGE, &problem);
        }
        Err(e) => return text(e.status(), &format!("the request {e}")),
    };
    match group {
        Ok(group) => changed(store.set(tenant, namespace, group).await),
        Err(_) => text(StatusCode::BAD_REQUEST, "the rule group is not UTF-8"),
    }
}

async fn delete_namespace(
    State(store): State<Store>,
    OwnerTenant(tenant): OwnerTenant,
    Path(namespace): Path<String>,
    headers: HeaderMap,
) -> Response {
    if let Some(rejection) = reject_web_pages(&headers) {
        return rejection;
    }
    match store.delete(tenant, namespace, None).await {
        Ok(false) => text(StatusCode::NOT_FOUND, "group namespace does not exist"),
        result => changed(result.map(drop)),
    }
}

async fn delete_group(
    State(store): State<Store>,
    OwnerTenant(tenant): OwnerTenant,
    Path((namespace, group)): Path<(String, String)>,
    headers: HeaderMap,
) -> Response {
    if let Some(rejection) = reject_web_pages(&headers) {
        return rejection;
    }
    match store.delete(tenant, namespace, Some(group)).await {
        Ok(false) => no_such_group(),
        result => changed(result.map(drop)),
    }
}

/// Rejects requests from web pages, because any page that a user opens in a browser can send requests to this server.
/// Only browsers set `Origin`.
fn reject_web_pages(headers: &HeaderMap) -> Option<Response> {
    let problem = "web pages may not change rules";
    headers.contains_key(header::ORIGIN).then(|| text(StatusCode::FORBIDDEN, problem))
}

fn changed(result: Result<(), StoreError>) -> Response {
    match result {
        Ok(()) => {
            let body = r#"{"status":"success","data":null,"errorType":"","error":""}"#;
            respond(StatusCode::ACCEPTED, "application/json", body.to_owned())
        }
        Err(error) => failed(error),
    }
}

fn failed(error: StoreError) -> Response {
    let status = match error {
        StoreError::Rejected(_) => StatusCode::BAD_REQUEST,
        StoreError::Unavailable(_) => StatusCode::SERVICE_UNAVAILABLE,
        StoreError::Panicked => StatusCode::INTERNAL_SERVER_ERROR,
    };
    text(status, &error.to_string())
}

fn no_such_group() -> Response {
    text(StatusCode::NOT_FOUND, "group does not exist")
}

fn yaml(body: impl Into<Body>) -> Response {
    respond(StatusCode::OK, "application/yaml", body)
}

fn text(status: StatusCode, body: &str) -> Response {
    respond(status, "text/plain; charset=utf-8", format!("{body}\n"))
}

fn respond(status: StatusCode, content_type: &'static str, body: impl Into<Body>) -> Response {
    let mut response = Response::new(body.into());
    *response.status_mut() = status;
    response.headers_mut().insert(header::CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}
