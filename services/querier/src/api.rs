//! Prometheus' HTTP API over a `Queryable`: routes, methods and headers. The modules below implement the endpoints.
//!
//! The distributor serves writes (`/api/v1/write`).

mod across;
mod admin;
mod admission;
mod agent;
mod blocked;
mod cached;
mod changes;
mod delivery;
mod episodes;
mod error;
mod explain;
mod features;
mod federate;
mod form;
mod global;
mod held;
mod limits;
mod live_notifications;
mod metadata;
mod openapi;
mod origin;
mod params;
mod patterns;
mod preview;
mod queries;
mod query;
mod query_limits;
mod raw;
mod read;
mod reasons;
mod response;
mod result;
mod rules;
mod selectors;
mod self_metrics;
mod senders;
mod series;
mod status;
mod status_routes;
mod store_api;
mod targets;
mod tenant_status;
mod usage;
mod usage_series;

use std::sync::Arc;
use std::time::Duration;

use ::limits::{Budget, MemoryPurpose};
use axum::Router;
use axum::body::HttpBody;
use axum::extract::Request;
use axum::http::{HeaderValue, Method, StatusCode, header};
use axum::response::Response;
use axum::routing::{MethodRouter, any};
use evaluator::Evaluator;
use evaluator::result_cache::ResultCache;
use futures::future::BoxFuture;
use model::DurationMs;
use process::{ComputePool, Priority, Process};
use promql::ParseOptions;
use promql_engine as engine;
use regexp::Regexp;
use tenant_access::Caller;
use tenants::FairSemaphore;
use tokio::sync::Semaphore;
use tokio::time::Instant;
use tracing::error;

use crate::metrics::HttpMetrics;
use crate::{
    Administration, ExemplarSource, Lifecycle, MetadataSource, Readiness, RuleSource, StatusSource, TargetSource,
    UsageKeeper,
};
use admission::QueryAdmission;
pub use agent::reject_queries;
use error::{ApiError, ErrorType};
use form::Form;
pub(crate) use params::fuzz as fuzz_parameters;
pub use queries::QueryListsService;
pub use read::RemoteReadLimits;
use response::{ApiResponse, ApiResult, ContentEncoding};
pub use status::process_routes;

/// Settings of the API.
#[derive(Clone)]
pub struct ApiOptions {
    /// Maximum duration of a query (`--query.timeout`).
    pub query_timeout: Duration,
    /// A query that takes this long is logged, unless it is zero (`--query.log-slower-than`).
    pub slow_query_threshold: Duration,
    /// How old the newest sample may be to count at an instant (`--query.lookback-delta`).
    pub lookback: DurationMs,
    /// Default step of subqueries: the configuration's `evaluation_interval`, which a reload may change.
    pub subquery_step: Arc<dyn Fn() -> DurationMs + Send + Sync>,
    /// The configuration's `rule_query_offset`, for previews of rules.
    pub rule_query_offset: Arc<dyn Fn() -> DurationMs + Send + Sync>,
    /// The URL of the server for users, for the templates of previews.
    pub external_url: String,
    /// Limits of one query, such as `--query.max-samples`.
    pub query_limits: engine::Limits,
    /// The cache for results of range queries.
    pub cache: evaluator::result_cache::Options,
    /// The default of the parameter `partial_response` (`--query.partial-response`).
    pub partial_response: Option<bool>,
    /// Optional behaviour of the engine.
    pub engine: engine::Options,
    /// Optional parts of the language.
    pub parse: ParseOptions,
    /// Origins whose pages may read responses in a browser (`--web.cors.origin`).
    pub cors_origin: Regexp,
    /// Whether `/-/reload` and `/-/quit` are allowed (`--web.enable-lifecycle`).
    pub lifecycle_enabled: bool,
    /// The admin API; `None` without `--web.enable-admin-api`.
    pub administration: Option<Arc<dyn Administration>>,
    /// What queries read beside the store of the evaluator.
    pub external: Arc<global_view::ExternalSources>,
    pub remote_read: RemoteReadLimits,
    /// Records what requests read.
    pub usage: Arc<UsageKeeper>,
    /// The nodes that know the connections of senders.
    pub receivers: sender_stats::Receivers,
    /// Maximum size of a form in a request body, in bytes. Prometheus allows 10 MiB.
    pub body_bytes_max: usize,
    /// Maximum number of connections (`--web.max-connections`). Each waiting query holds one.
    pub connections_max: usize,
    /// Reads the cores of the process. The number of queries that start at once follows them. `None` keeps the configured number.
    pub cores: Option<fn() -> f64>,
}

impl Default for ApiOptions {
    fn default() -> ApiOptions {
        ApiOptions {
            query_timeout: Duration::from_secs(120),
            slow_query_threshold: Duration::ZERO,
            lookback: DurationMs::mins(5),
            subquery_step: Arc::new(|| DurationMs::mins(1)),
            rule_query_offset: Arc::new(|| DurationMs::ZERO),
            external_url: String::new(),
            query_limits: engine::Limits::default(),
            cache: evaluator::result_cache::Options::default(),
            partial_response: None,
            engine: engine::Options::default(),
            parse: ParseOptions::default(),
            cors_origin: Regexp::matcher(".*").expect("a pattern"),
            lifecycle_enabled: false,
            administration: None,
            external: Arc::default(),
            remote_read: RemoteReadLimits::default(),
            usage: Arc::default(),
            receivers: sender_stats::Receivers::default(),
            body_bytes_max: 10 << 20,
            connections_max: server::Limits::default().connections_max,
            cores: None,
        }
    }
}

/// Where the API gets everything but series. If a role lacks a source, its endpoints respond with `not_found`.
#[derive(Clone)]
pub struct ApiSources {
    pub status: Arc<dyn StatusSource>,
    pub lifecycle: Arc<dyn Lifecycle>,
    pub targets: Option<Arc<dyn TargetSource>>,
    /// Type, help text and unit of metric families.
    pub metadata: Option<Arc<dyn MetadataSource>>,
    pub exemplars: Option<Arc<dyn ExemplarSource>>,
    pub rules: Option<Arc<dyn RuleSource>>,
    /// Serves `/metrics`.
    pub process: Process,
}

/// The HTTP API.
pub struct Api {
    evaluator: Evaluator,
    cache: ResultCache,
    sources: ApiSources,
    options: ApiOptions,
    metrics: HttpMetrics,
    admission: QueryAdmission,
    remote_reads: FairSemaphore,
    queries: Arc<queries::QueryTracker>,
    /// Held while the label values of the heads are counted, which copies all of them.
    counting: FairSemaphore,
    /// A permit for each client of `notifications/live`.
    subscribers: Arc<Semaphore>,
    /// A permit for each `match[]` that a request reads beside its first.
    further_selectors: Semaphore,
}

type Endpoint = for<'a> fn(&'a Api, &'a Form) -> BoxFuture<'a, ApiResult>;

/// The middleware of an endpoint.
#[derive(Clone, Copy, PartialEq)]
enum Middleware {
    /// Readiness, compression and CORS: for nearly all endpoints.
    All,
    /// Readiness and CORS: for the search API.
    ReadinessAndCors,
    /// Only CORS: for endpoints that are needed while the process starts.
    Cors,
}

const GET: &[Method] = &[Method::GET];
const GET_POST: &[Method] = &[Method::GET, Method::POST];
const POST_PUT: &[Method] = &[Method::POST, Method::PUT];

/// An asynchronous endpoint.
macro_rules! async_endpoint {
    ($f:path) => {
        |api, form| Box::pin($f(api, form))
    };
}

/// An endpoint that evaluates PromQL, or that waits for something else than a permit of the API.
macro_rules! query_endpoint {
    ($f:path) => {
        |api, form| Box::pin(api.admitted(&form.caller, $f(api, form)))
    };
}

/// Like `query_endpoint`, within the timeout and the concurrency of the tenant.
macro_rules! limited_endpoint {
    ($f:path) => {
        |api, form| Box::pin(api.limited(&form.caller, $f(api, form)))
    };
}

/// An endpoint that reads the data of tenants without PromQL.
macro_rules! lookup_endpoint {
    ($f:path) => {
        |api, form| Box::pin(api.lookup(&form.caller, $f(api, form)))
    };
}

/// A synchronous endpoint.
macro_rules! sync_endpoint {
    (|$api:ident, $form:ident| $response:expr) => {
        |$api, $form| {
            let response = $response;
            Box::pin(async move { response })
        }
    };
}

/// An endpoint that only needs the status of the process.
macro_rules! process_endpoint {
    ($f:path) => {
        sync_endpoint!(|api, _form| $f(&*api.sources.status).map(ApiResponse::Data))
    };
}

/// An endpoint of Prometheus that is not implemented.
macro_rules! missing {
    ($what:literal) => {
        sync_endpoint!(|_api, _form| Err(ApiError::missing($what)))
    };
}

impl Api {
    /// The API over the store of `evaluator`. Registers metrics, so it must be called once per process.
    pub fn new(evaluator: Evaluator, sources: ApiSources, options: ApiOptions) -> Api {
        let tenants = evaluator.tenants().clone();
        let slots = Some(options.remote_read.concurrency_max).filter(|slots| *slots > 0);
        let remote_reads = FairSemaphore::new(slots.unwrap_or(usize::MAX), tenants.clone());
        let pattern_bytes_max = sources.process.memory.plan().bytes_max(::limits::MemoryPurpose::Patterns);
        let parser_count = admission::parser_count(evaluator.pool().threads(), pattern_bytes_max);
        let admission =
            QueryAdmission::new(&tenants, evaluator.limits().concurrency_max, parser_count, &options, &sources.process);
        let metrics = HttpMetrics::register(&sources.process.metrics);
        evaluator.register(&sources.process, admission.gate.limit());
        let cache = ResultCache::new(options.cache, &sources.process.memory);
        sources.process.metrics.register(|registry| cache.register(registry));
        let slow_log =
            queries::SlowLog { threshold: options.slow_query_threshold, peers: options.receivers.peers.clone() };
        Api {
            evaluator: evaluator.with_summary_samples_min(options.cache.samples_min),
            cache,
            sources,
            options,
            metrics,
            admission,
            remote_reads,
            queries: Arc::new(queries::QueryTracker::new(tenants.clone(), slow_log)),
            counting: FairSemaphore::new(1, tenants),
            subscribers: Arc::new(Semaphore::new(live_notifications::SUBSCRIBERS_MAX)),
            further_selectors: Semaphore::new(selectors::FURTHER_SELECTORS_MAX),
        }
    }

    /// All routes, with a fallback for unknown paths. Routes of other services are merged in.
    pub fn router(self: &Arc<Api>) -> Router {
        status_routes::routes(self)
            .merge(federate::routes(self))
            .merge(read::routes(self))
            .merge(live_notifications::routes(self))
            .merge(openapi::routes(self))
            .merge(self.series_routes())
            .merge(self.status_routes())
            .merge(self.admin_routes())
            .merge(self.missing_routes())
            .fallback(any({
                let api = self.clone();
                move |request: Request| async move { api.no_such_route(&request) }
            }))
    }

    fn series_routes(self: &Arc<Api>) -> Router {
        let both = |endpoint| self.route(GET_POST, Middleware::All, endpoint);
        Router::new()
            .route("/api/v1/query", both(query_endpoint!(query::instant)))
            .route("/api/v1/query_range", both(query_endpoint!(query::range)))
            .route("/api/v1/query_exemplars", both(lookup_endpoint!(query::exemplars)))
            .route("/api/v1/explain", both(limited_endpoint!(explain::explain)))
            .route("/api/v1/preview", both(limited_endpoint!(preview::preview)))
            .route("/api/v1/changes", both(limited_endpoint!(changes::changes)))
            .route("/api/v1/format_query", both(query_endpoint!(query::format)))
            .route("/api/v1/parse_query", both(query_endpoint!(query::parse)))
            .route("/api/v1/status/limits", self.get(async_endpoint!(limits::limits)))
            .route("/api/v1/status/queries", self.get(async_endpoint!(queries::list)))
            .route("/api/v1/labels", both(lookup_endpoint!(series::names)))
            .route("/api/v1/series", both(lookup_endpoint!(series::series)))
            .route("/api/v1/label/{name}/values", self.get(lookup_endpoint!(series::values)))
    }

    fn admin_routes(self: &Arc<Api>) -> Router {
        let admin = |endpoint| self.route(POST_PUT, Middleware::All, endpoint);
        Router::new()
            .route("/api/v1/admin/tsdb/delete_series", admin(query_endpoint!(admin::delete_series)))
            .route("/api/v1/admin/tsdb/clean_tombstones", admin(async_endpoint!(admin::clean_tombstones)))
            .route("/api/v1/admin/tsdb/snapshot", admin(async_endpoint!(admin::snapshot)))
            .route("/api/v1/status/queries/{id}/cancel", admin(async_endpoint!(queries::cancel)))
    }

    fn status_routes(self: &Arc<Api>) -> Router {
        let early = |endpoint| self.route(GET, Middleware::Cors, endpoint);
        Router::new()
            .route("/api/v1/targets", self.get(async_endpoint!(targets::targets)))
            .route("/api/v1/targets/metadata", self.get(async_endpoint!(targets::target_metadata)))
            .route("/api/v1/targets/relabel_steps", self.get(async_endpoint!(targets::relabel_steps)))
            .route("/api/v1/next_scrape", self.get(async_endpoint!(targets::next_scrape)))
            .route("/api/v1/scrape_pools", self.get(async_endpoint!(targets::scrape_pools)))
            .route("/api/v1/metadata", self.get(lookup_endpoint!(targets::metadata)))
            .route("/api/v1/stores", self.get(sync_endpoint!(|api, _form| global::stores(api))))
            .route("/api/v1/rules", self.get(async_endpoint!(rules::rules)))
            .route("/api/v1/alerts", self.get(async_endpoint!(rules::alerts)))
            .route("/api/v1/episodes", self.get(lookup_endpoint!(episodes::episodes)))
            .route("/api/v1/alertmanagers", self.get(async_endpoint!(rules::alertmanagers)))
            .route(
                "/api/v1/status/config",
                self.get(sync_endpoint!(|api, form| tenant_status::config(api, &form.caller))),
            )
            .route(
                "/api/v1/status/flags",
                self.get(sync_endpoint!(|api, form| tenant_status::flags(api, &form.caller))),
            )
            .route(
                "/api/v1/status/runtimeinfo",
                self.get(sync_endpoint!(|api, form| tenant_status::runtime_info(api, &form.caller))),
            )
            .route("/api/v1/status/buildinfo", self.get(process_endpoint!(status::build_info)))
            .route("/api/v1/status/tsdb", self.get(query_endpoint!(status::tsdb)))
            .route("/api/v1/status/tsdb/blocks", self.get(lookup_endpoint!(status::blocks)))
            .route("/api/v1/status/self_metrics", self.get(query_endpoint!(self_metrics::self_metrics)))
            .route("/api/v1/status/senders", self.get(lookup_endpoint!(senders::senders)))
            .route("/api/v1/status/usage", self.get(lookup_endpoint!(usage::usage)))
            .route("/api/v1/status/walreplay", early(sync_endpoint!(|api, _form| status::wal_replay(api))))
            .route("/api/v1/notifications", early(process_endpoint!(status::notifications)))
            .route("/api/v1/features", self.get(sync_endpoint!(|api, _form| features::features(api))))
    }

    fn missing_routes(self: &Arc<Api>) -> Router {
        // The responses of Prometheus when the flags for these APIs are not set.
        const SEARCH: Endpoint = sync_endpoint!(|_api, _form| Err(ApiError::unavailable("search API disabled")));
        let search = || self.route(GET_POST, Middleware::ReadinessAndCors, SEARCH);
        Router::new()
            .route("/api/v1/search/metric_names", search())
            .route("/api/v1/search/label_names", search())
            .route("/api/v1/search/label_values", search())
            // Where the distributor is merged in, its route handles POST. The middleware is the same.
            .route("/api/v1/write", self.route(&[Method::POST], Middleware::All, missing!("remote write in this role")))
    }

    fn get(self: &Arc<Api>, endpoint: Endpoint) -> MethodRouter {
        self.route(GET, Middleware::All, endpoint)
    }

    /// `methods` are sorted by name. `OPTIONS` is always served.
    fn route(self: &Arc<Api>, methods: &'static [Method], middleware: Middleware, endpoint: Endpoint) -> MethodRouter {
        let api = self.clone();
        any(move |request: Request| async move {
            if methods.contains(request.method()) {
                let path = request.uri().path().to_owned();
                let received = Instant::now();
                let response = api.respond(middleware, endpoint, request).await;
                let bytes = response.body().size_hint().exact();
                api.metrics.record_response(&path, response.status().as_u16(), received.elapsed().as_secs_f64(), bytes);
                response
            } else if *request.method() == Method::OPTIONS {
                api.options_response(methods, &request)
            } else {
                method_not_allowed(methods)
            }
        })
    }

    async fn respond(&self, middleware: Middleware, endpoint: Endpoint, request: Request) -> Response {
        if let (Middleware::All | Middleware::ReadinessAndCors, Some(response)) = (middleware, self.not_ready()) {
            return response;
        }
        let (parts, body) = request.into_parts();
        let compressed = middleware == Middleware::All;
        let encoding =
            if compressed { ContentEncoding::from_headers(&parts.headers) } else { ContentEncoding::Identity };
        let result = match self.read_form(&parts, body).await {
            Ok(form) => {
                let reply = role_api::ReadScope::run(role_api::ReadScopeKind::OfRequest, endpoint(self, &form)).await;
                reply.and_then(|reply| held::count(self, &form.caller, reply))
            }
            Err(error) => Err(error),
        };
        if let Err(ApiError { error_type: ErrorType::Internal, text }) = &result {
            error!(path = parts.uri.path(), error = text, "request failed with an internal error");
        }
        let mut response = response::respond(result, encoding, self.evaluator.pool()).await;
        if compressed {
            response::vary_by_encoding(response.headers_mut());
        }
        self.set_cors(&mut response, parts.headers.get(header::ORIGIN));
        response
    }

    fn bodies(&self, caller: &Caller) -> Budget {
        self.sources.process.memory.budget(MemoryPurpose::ReadBodies).for_tenant(caller.account())
    }

    /// A memory reservation for a response that the evaluator does not build.
    fn reservation(&self, caller: &Caller) -> engine::Reservation {
        engine::Reservation::new(&self.evaluator.memory_of(caller.account()))
    }

    /// The limits for the replies of scrapers and rulers to one request.
    fn reply_limits(&self, caller: &Caller) -> role_api::ReplyLimits {
        role_api::ReplyLimits::new(engine::Reservation::urgent(&self.evaluator.memory_of(caller.account())))
    }

    async fn compute<T: Send + 'static>(&self, f: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
        run_on(self.evaluator.pool(), f).await
    }

    /// Runs a parser or a printer. A few bytes of a regular expression can take a second to compile.
    async fn parse<T: Send + 'static>(
        &self,
        caller: &Caller,
        f: impl FnOnce() -> T + Send + 'static,
    ) -> Result<T, ApiError> {
        let permit = self.admission.parser(caller).await;
        // The job keeps the permit if the client leaves.
        let parse = move || {
            let _permit = permit;
            f()
        };
        run_on(&self.evaluator.pool().with_priority(Priority::Parsing), parse).await
    }

    fn set_cors(&self, response: &mut Response, origin: Option<&HeaderValue>) {
        response::set_cors(response.headers_mut(), &self.options.cors_origin, origin);
    }

    /// The response while the process starts or stops.
    fn not_ready(&self) -> Option<Response> {
        let stopping = match self.sources.lifecycle.readiness() {
            Readiness::Ready => return None,
            Readiness::NotReady => "false",
            Readiness::Stopping => "true",
        };
        let mut response = response::text(StatusCode::SERVICE_UNAVAILABLE, "Service Unavailable");
        response.headers_mut().insert("x-prometheus-stopping", HeaderValue::from_static(stopping));
        Some(response)
    }

    /// Below `/api/v1/`, browsers send a preflight request for any path.
    fn options_response(&self, methods: &[Method], request: &Request) -> Response {
        if !request.uri().path().starts_with("/api/v1/") {
            let mut response = response::empty(StatusCode::OK);
            response.headers_mut().insert(header::ALLOW, allow(methods));
            return response;
        }
        if let Some(response) = self.not_ready() {
            return response;
        }
        let mut response = response::empty(StatusCode::NO_CONTENT);
        response::vary_by_encoding(response.headers_mut());
        self.set_cors(&mut response, request.headers().get(header::ORIGIN));
        response
    }

    fn no_such_route(&self, request: &Request) -> Response {
        if *request.method() == Method::OPTIONS && request.uri().path().starts_with("/api/v1/") {
            return self.options_response(&[], request);
        }
        // Clients with a trailing slash in the configured address request such paths. They follow the redirect.
        let path = clean(request.uri().path());
        if path != request.uri().path() {
            let query = request.uri().query().map_or(String::new(), |query| format!("?{query}"));
            if let Ok(location) = HeaderValue::from_str(&format!("{path}{query}")) {
                let mut response = response::empty(StatusCode::TEMPORARY_REDIRECT);
                response.headers_mut().insert(header::LOCATION, location);
                return response;
            }
        }
        response::error_text(StatusCode::NOT_FOUND, "404 page not found\n")
    }
}

async fn run_on<T: Send + 'static>(pool: &ComputePool, f: impl FnOnce() -> T + Send + 'static) -> Result<T, ApiError> {
    let jobs = admission::jobs_of_request();
    let _job = jobs.count();
    pool.run(f).await.ok_or_else(panicked)
}

fn panicked() -> ApiError {
    ApiError::internal("internal error: the request panicked, see the logs")
}

/// A path without `//`, `.` and `..`.
fn clean(path: &str) -> String {
    let mut parts: Vec<&str> = Vec::new();
    for part in path.split('/') {
        match part {
            "" | "." => {}
            ".." => drop(parts.pop()),
            part => parts.push(part),
        }
    }
    let end = if path.ends_with('/') && !parts.is_empty() { "/" } else { "" };
    format!("/{}{end}", parts.join("/"))
}

/// The value of the `Allow` header, such as `GET, OPTIONS, POST`.
fn allow(methods: &[Method]) -> HeaderValue {
    let mut names: Vec<&str> = methods.iter().map(Method::as_str).chain(["OPTIONS"]).collect();
    names.sort_unstable();
    HeaderValue::from_str(&names.join(", ")).expect("names of methods are header text")
}

fn method_not_allowed(methods: &[Method]) -> Response {
    let mut response = response::error_text(StatusCode::METHOD_NOT_ALLOWED, "Method Not Allowed\n");
    response.headers_mut().insert(header::ALLOW, allow(methods));
    response
}
