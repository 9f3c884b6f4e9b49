//! The guard in front of all HTTP routes of a process.

use std::time::Instant;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, HeaderName, HeaderValue, Method, StatusCode, Uri, Version, header};
use axum::response::{IntoResponse, Response};
use model::TenantId;
use serde_json::{Value, json};
use server::{LoginStatus, TokenName};
use tenants::{FairSemaphore, Permission, TenancyPause};
use tower::ServiceExt;

use crate::access::{InForce, TenancyMode};
use crate::audit::AuditRecord;
use crate::identity::{self, AllTenants, RequestIdentity, TENANT_HEADER};
use crate::routes::{self, Route};
use crate::{Access, Caller, Denial, Need};

/// A path without a handler, for which the query API responds to preflight requests as for any other path.
const PREFLIGHT_PATH: &str = "/api/v1/preflight";

#[derive(Clone)]
struct Guard {
    access: Access,
    routes: Router,
    is_page: fn(&Request) -> bool,
    /// A permit for each connection of HTTP/1 whose request waits for its response.
    connections: FairSemaphore,
}

impl Access {
    /// Checks each request before `routes` get it. Also serves Mimir's paths and `/api/v1/status/tenants`. `is_page`
    /// recognises requests for the files of the web UI, which are public so that users can enter a token. Tenants share
    /// the `connections_max` of the listener.
    pub fn guard(&self, routes: Router, is_page: fn(&Request) -> bool, connections_max: usize) -> Router {
        let connections = FairSemaphore::new(connections_max, self.tenants().clone());
        let guard = Guard { access: self.clone(), routes, is_page, connections };
        Router::new().fallback(move |request: Request| guard.clone().respond(request))
    }
}

impl Guard {
    async fn respond(self, mut request: Request) -> Response {
        if let Some(uri) = routes::from_mimir(request.uri().path()).and_then(|path| with_path(request.uri(), path)) {
            *request.uri_mut() = uri;
        }
        let in_force = self.access.in_force();
        // The listener adds the result of basic authentication. Without it, the request is not authenticated.
        let login = request.extensions().get().copied().unwrap_or(LoginStatus::Missing);
        let (request, record) = AuditRecord::begin(request, &in_force, login);
        let response = self.authorize(request, &in_force, login).await;
        if let Some(record) = record {
            record.end(response.status());
        }
        response
    }

    async fn authorize(&self, mut request: Request, in_force: &InForce, login: LoginStatus) -> Response {
        let route = routes::route(request.method(), request.uri().path());
        if route == Some(Route::Needs(Need::Permission(Permission::Write))) {
            self.apply_thanos_header(in_force, request.headers_mut(), login);
        }
        if in_force.loaded.file.enabled
            && let Ok(Some((_, token))) = identity::token(&in_force.loaded, request.headers())
        {
            request.extensions_mut().insert(TokenName(token.name.clone()));
        }
        let method = request.method();
        let path = request.uri().path();
        let origin = request.headers().get(header::ORIGIN).cloned();
        if route == Some(Route::Tenants) && matches!(*method, Method::GET | Method::HEAD) {
            let response = match list_tenants(in_force, request.headers(), login) {
                Ok(data) => as_json(StatusCode::OK, &json!({ "status": "success", "data": data })),
                Err(denied) => self.denial_response(denied, &request, login),
            };
            return self.with_cors(response, origin).await;
        }
        if in_force.mode == TenancyMode::Off && login != LoginStatus::Missing {
            return self.pass(request).await;
        }
        if *method == Method::OPTIONS && path.starts_with("/api/v1/") {
            return self.preflight(origin).await;
        }
        if (self.is_page)(&request) {
            return self.pass(request).await;
        }
        let is_counted = in_force.mode == TenancyMode::On
            && request.version() < Version::HTTP_2
            && matches!(route, Some(Route::Needs(Need::Permission(_))));
        let admitted = admit(in_force, route, &request, login).and_then(|caller| {
            let take = || self.connections.try_acquire(caller.account(), 1).ok_or(Denial::TooManyConnections);
            Ok((is_counted.then(take).transpose()?, caller))
        });
        match admitted {
            Ok((_connection, caller)) => {
                let hides_text = route == Some(Route::Probe) && !caller.is_operator();
                request.extensions_mut().insert(caller);
                let response = self.pass(request).await;
                if hides_text { without_details(response).await } else { response }
            }
            Err(denied) => {
                if let Some(to) = routes::meant(method, path).filter(|_| route.is_none()) {
                    let query = request.uri().query().map_or_else(String::new, |query| format!("?{query}"));
                    return (StatusCode::TEMPORARY_REDIRECT, [(header::LOCATION, to + &query)]).into_response();
                }
                let response = if denied == Denial::NotOperator && route.is_none() && !routes::is_for_operators(path) {
                    (StatusCode::NOT_FOUND, "404 page not found\n").into_response()
                } else {
                    self.denial_response(denied, &request, login)
                };
                self.with_cors(response, origin).await
            }
        }
    }

    /// `THANOS-TENANT` stands for `X-Scope-OrgID` where that alone would name the tenant of a write.
    fn apply_thanos_header(&self, in_force: &InForce, headers: &mut HeaderMap, login: LoginStatus) {
        let file = &in_force.loaded.file;
        let names = identity::thanos_names(file, headers);
        if names.is_empty() {
            return;
        }
        let token = identity::token(&in_force.loaded, headers).ok().flatten().filter(|_| login != LoginStatus::User);
        // A gateway sets or removes only `X-Scope-OrgID`.
        if file.enabled && file.trust_header && file.operator_name.is_none() && token.is_none() {
            for name in names {
                headers.append(HeaderName::try_from(TENANT_HEADER).expect("a valid name"), name);
            }
            return;
        }
        let tenant = token.filter(|_| file.enabled).map_or_else(TenantId::anonymous, |(id, _)| id.clone());
        if names.iter().any(|name| name != file.name(&tenant)) {
            *self.access.0.header_ignored_at.lock() = Some(Instant::now());
        }
    }

    async fn pass(&self, request: Request) -> Response {
        self.routes.clone().oneshot(request).await.into_response()
    }

    /// Browsers send no credentials with a preflight request. So it reaches no handler.
    async fn preflight(&self, origin: Option<HeaderValue>) -> Response {
        let mut request = Request::new(Body::empty());
        (*request.method_mut(), *request.uri_mut()) = (Method::OPTIONS, Uri::from_static(PREFLIGHT_PATH));
        request.headers_mut().extend(origin.map(|origin| (header::ORIGIN, origin)));
        let mut response = self.pass(request).await;
        let allowed =
            response.headers().get(header::ACCESS_CONTROL_ALLOW_HEADERS).and_then(|names| names.to_str().ok());
        if let Some(Ok(names)) = allowed.map(|names| HeaderValue::try_from(format!("{names}, {TENANT_HEADER}"))) {
            response.headers_mut().insert(header::ACCESS_CONTROL_ALLOW_HEADERS, names);
        }
        response
    }

    /// Adds the CORS header, so that web pages that may read the API can also read the guard's responses.
    async fn with_cors(&self, mut response: Response, origin: Option<HeaderValue>) -> Response {
        if origin.is_some() {
            let allowed = self.preflight(origin).await.headers_mut().remove(header::ACCESS_CONTROL_ALLOW_ORIGIN);
            response.headers_mut().extend(allowed.map(|origin| (header::ACCESS_CONTROL_ALLOW_ORIGIN, origin)));
        }
        response
    }

    fn denial_response(&self, denied: Denial, request: &Request, login: LoginStatus) -> Response {
        let denied = &self.access.unless_files_differ(denied);
        self.access.record_denial(denied, request);
        let body = json!({ "status": "error", "errorType": denied.error_type(), "error": denied.to_string() });
        let mut response = as_json(denied.status(), &body);
        let mut add = |name, value| response.headers_mut().append(name, HeaderValue::from_static(value));
        if denied.status() == StatusCode::SERVICE_UNAVAILABLE {
            add(header::RETRY_AFTER, "1");
        } else if denied.status() == StatusCode::UNAUTHORIZED {
            let scheme = request.headers().get(header::AUTHORIZATION).and_then(|value| value.as_bytes().get(..6));
            // `Basic` makes a browser prompt for a password, which helps neither a page with a token nor a known user.
            if login != LoginStatus::User && !scheme.is_some_and(|scheme| scheme.eq_ignore_ascii_case(b"bearer")) {
                add(header::WWW_AUTHENTICATE, "Basic realm=\"Narthex\"");
            }
            add(header::WWW_AUTHENTICATE, "Bearer realm=\"Narthex\"");
        }
        response
    }
}

/// The metrics show all tenants. A gateway may add a tenant's credentials to every request, so any credentials are checked.
fn are_metrics_open(in_force: &InForce, request: &Request) -> bool {
    let file = &in_force.loaded.file;
    let headers = request.headers();
    let has_credentials = headers.contains_key(header::AUTHORIZATION) || headers.contains_key(TENANT_HEADER);
    file.operator_name.is_none() && !(file.enabled && has_credentials)
}

fn admit(in_force: &InForce, route: Option<Route>, request: &Request, login: LoginStatus) -> Result<Caller, Denial> {
    let unlisted = routes::unlisted_tenants(request.method(), request.uri().path());
    if route == Some(Route::Metrics) && login == LoginStatus::NotNeeded && are_metrics_open(in_force, request) {
        return Ok(Caller::new(Vec::new(), false));
    }
    let identity = match RequestIdentity::resolve(in_force, request.headers(), login, unlisted) {
        Err(_) if route == Some(Route::Probe) && login == LoginStatus::NotNeeded => {
            return Ok(Caller::new(Vec::new(), false));
        }
        identity => identity?,
    };
    let need = match route {
        Some(Route::Probe | Route::Tenants) => Need::Nothing,
        Some(Route::Overview) if identity.is_operator && identity.named.is_empty() => Need::Operator,
        Some(Route::ProcessStatus) if identity.is_operator => Need::Operator,
        Some(Route::Overview | Route::ProcessStatus) => Need::Permission(Permission::Read),
        Some(Route::Needs(need)) => need,
        None if identity.reads_all() && !request.method().is_safe() => return Err(Denial::AllOnlyReads),
        Some(Route::Metrics) | None => Need::Operator,
    };
    let right = if request.method().is_safe() { Permission::Read } else { Permission::Admin };
    if need == Need::Operator && identity.is_operator && !identity.has(right) {
        return Err(Denial::MissingPermission(right));
    }
    let is_unnamed = in_force.loaded.file.enabled && identity.named.is_empty();
    let is_open_to_guests = routes::is_open_to_guests(request.uri().path());
    let caller = if is_open_to_guests { identity.admit_with_guests(need)? } else { identity.admit(need)? };
    if is_unnamed && routes::needs_named_tenant(request.uri().path()) {
        return Err(Denial::UnnamedDeletion);
    }
    Ok(caller)
}

/// The status of a probe, and the words for which a rolling restart waits.
async fn without_details(response: Response) -> Response {
    let (head, body) = response.into_parts();
    let text = to_bytes(body, usize::MAX).await.unwrap_or_default();
    let is_awaited = |line: &&str| ["repaired", "this ingester is a member of no group"].contains(line);
    if let Some(line) = String::from_utf8_lossy(&text).lines().find(is_awaited).filter(|_| head.status.is_success()) {
        return format!("OK\n{line}\n").into_response();
    }
    server::status_only(Response::from_parts(head, Body::empty()))
}

/// The tenants that the credentials of a request may use.
fn list_tenants(in_force: &InForce, headers: &HeaderMap, login: LoginStatus) -> Result<Value, Denial> {
    let file = &*in_force.loaded.file;
    let default = TenantId::anonymous();
    if in_force.mode == TenancyMode::Paused(TenancyPause::FileMissing) {
        return Err(Denial::FileMissing);
    }
    let enabled = in_force.mode == TenancyMode::On;
    let identity = match RequestIdentity::from_request(in_force, headers, login) {
        Err(Denial::NoCredentials) => {
            return Ok(json!({ "enabled": enabled, "operator": false, "default": TenantId::ANONYMOUS, "tenants": [] }));
        }
        identity => identity?,
    };
    let name = |id| if file.enabled { file.name(id) } else { TenantId::ANONYMOUS };
    let entry = |id| {
        let permissions = Permission::ALL.into_iter().filter(|right| identity.has(*right)).map(Permission::as_str);
        json!({ "name": name(id), "rights": permissions.collect::<Vec<_>>() })
    };
    let mut tenants: Vec<Value> = match identity.is_operator {
        true if enabled => file.tenants.keys().map(entry).collect(),
        true => vec![entry(&default)],
        false => identity.guest_from.map_or(&identity.named[..], std::slice::from_ref).iter().map(entry).collect(),
    };
    tenants.sort_by(|a, b| a["name"].as_str().cmp(&b["name"].as_str()));
    let mut list =
        json!({ "enabled": enabled, "operator": identity.is_operator, "default": name(&default), "tenants": tenants });
    if enabled && identity.all_tenants != AllTenants::Forbidden {
        list["canReadAll"] = Value::Bool(true);
    }
    if let Some(token) = identity.token.filter(|token| !token.also_reads.is_empty()) {
        list["alsoReads"] = token.also_reads.iter().map(name).collect();
    }
    // The default tenant is not listed, because a backup takes the list for all that it has to save.
    if identity.is_anonymous() && !file.require_tenant {
        list["anonymous"] = Value::Bool(true);
    }
    Ok(list)
}

fn as_json(status: StatusCode, body: &Value) -> Response {
    let headers = [(header::CONTENT_TYPE, "application/json"), (header::CACHE_CONTROL, "no-store")];
    (status, headers, body.to_string()).into_response()
}

fn with_path(uri: &Uri, path: &str) -> Option<Uri> {
    let mut parts = uri.clone().into_parts();
    let target = uri.query().map_or_else(|| path.to_owned(), |query| format!("{path}?{query}"));
    parts.path_and_query = Some(target.try_into().ok()?);
    Uri::from_parts(parts).ok()
}
