//! Each tenant reads its own data, within its limits and in its turn. Some requests read several.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use ::global_view::{ExternalSources, ReplicaLabels};
use axum::body::Body;
use axum::http::Request;
use axum::{Extension, Router};
use evaluator::{AcrossTenants, Evaluator, Limits, NamedTenant, QueryLog};
use futures::future::BoxFuture;
use futures::{FutureExt, StreamExt, TryStreamExt};
use http_body_util::BodyExt;
use model::{ExemplarSeries, Matcher, Metadata, MetricType, SeriesId, TenantId, TimeRange};
use parking_lot::Mutex;
use process::{ComputePool, Process};
use querier::{Api, ApiOptions, ApiSources, ExemplarSource, MetadataSource};
use read_protocol::{DecodeError, remote_read};
use serde_json::{Value, json};
use storage::{
    LabelQuery, LabelQueryResult, Missing, Queryable, SelectError, SelectRequest, Selection, Shard, WantedLabels,
    WantedSamples,
};
use tenant_access::{Access, Caller};
use tenants::{TenantConfig, TenantLimits, Tenants, TenantsFile};
use tokio::sync::Semaphore;
use tower::ServiceExt;

use crate::global_view::{ALL_TIME, labels, open, options, serve, store};
use crate::sources::FakeProcess;
use crate::store::MemoryStore;

fn id(name: &str) -> TenantId {
    TenantId::new(name).unwrap()
}

/// A store for each tenant.
#[derive(Default)]
struct Stores {
    by_tenant: BTreeMap<TenantId, MemoryStore>,
    /// If set, each selection takes a permit before it responds.
    gate: Option<Arc<Semaphore>>,
    /// Whether a selection makes progress before the gate, and so keeps its slot.
    is_busy: bool,
    /// The tenants of all selections so far.
    selected: Mutex<Vec<String>>,
}

impl Stores {
    fn from_tenants(tenants: &[(&str, &[&str])]) -> Stores {
        Stores {
            by_tenant: tenants.iter().map(|(name, series)| (id(name), store(series))).collect(),
            ..Stores::default()
        }
    }

    fn get(&self, tenant: &TenantId) -> MemoryStore {
        self.by_tenant.get(tenant).cloned().unwrap_or_default()
    }
}

fn missing_of(tenant: &TenantId) -> Missing {
    let missing = Missing::new();
    match tenant.as_str() {
        "lossy" => missing.add("a block of lossy".to_owned()),
        "down" => missing.add_failed_over("a group of down".to_owned()),
        "holed" => missing.add_permanent("blocks of équipe\n".to_owned()),
        _ => {}
    }
    missing
}

impl Queryable for Stores {
    fn select(&self, request: SelectRequest) -> Selection {
        assert!(!request.matchers.iter().all(Matcher::matches_empty));
        self.selected.lock().push(request.tenant.to_string());
        let tenant = request.tenant.clone();
        let gate = self.gate.clone();
        let is_busy = self.is_busy;
        let missing = missing_of(&tenant);
        let found = self.get(&tenant).select(request);
        let batch = async move {
            if let Some(gate) = gate {
                while is_busy && gate.available_permits() == 0 {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
                gate.acquire().await.unwrap().forget();
            }
            let mut all = found.try_concat().await?;
            all.iter_mut().for_each(|series| series.id = SeriesId::compute(&tenant, &series.labels, &mut Vec::new()));
            all.sort_by_key(|series| series.id);
            Ok(all)
        };
        Selection::new(batch.into_stream().boxed(), missing)
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        let missing = missing_of(&query.tenant);
        let found = self.get(&query.tenant).label_names(query);
        Box::pin(async move { Ok(LabelQueryResult { missing, ..found.await? }) })
    }

    fn label_values(&self, name: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.get(&query.tenant).label_values(name, query)
    }
}

impl ExemplarSource for Stores {
    /// Each series, without exemplars.
    fn exemplars(
        &self,
        tenant: &TenantId,
        _: TimeRange,
        sets: Vec<Vec<Matcher>>,
        _: &storage::Missing,
    ) -> BoxFuture<'static, Result<Vec<ExemplarSeries>, SelectError>> {
        let all = self.get(tenant).all_series().into_iter().map(|series| series.labels);
        let found = all.filter(|labels| sets.iter().any(|set| set.iter().all(|m| m.matches_labels(labels))));
        std::future::ready(Ok(found.map(|labels| ExemplarSeries { labels, exemplars: Vec::new() }).collect())).boxed()
    }
}

impl MetadataSource for Stores {
    fn metadata(
        &self,
        tenant: &TenantId,
        _: Option<&str>,
        _: &storage::Missing,
    ) -> BoxFuture<'_, BTreeMap<String, Vec<Metadata>>> {
        let of =
            |help: &str| vec![Metadata { metric_type: MetricType::Gauge, help: help.to_owned(), unit: String::new() }];
        std::future::ready([("own".to_owned(), of(tenant.as_str())), ("same".to_owned(), of("same"))].into()).boxed()
    }
}

/// The default tenant is called `main`, and `small` may hold 20 samples.
fn tenants() -> Tenants {
    let small = TenantConfig {
        limits: TenantLimits { max_samples_per_query: Some(20), ..TenantLimits::default() },
        ..TenantConfig::default()
    };
    let default_tenant = Some(id("main"));
    let tenants = [(id("small"), small)].into();
    Tenants::new(TenantsFile { enabled: true, default_tenant, tenants, ..TenantsFile::default() })
}

fn evaluator(stores: &Arc<Stores>, concurrency_max: usize) -> Evaluator {
    let limits = Limits { concurrency_max, ..Limits::default() };
    Evaluator::new(stores.clone(), ComputePool::start(1, 64).unwrap(), limits).with_tenants(tenants())
}

fn api(stores: &Arc<Stores>, evaluator: Evaluator, options: ApiOptions) -> Arc<Api> {
    api_in(Process::default(), stores, evaluator, options)
}

fn api_in(process: Process, stores: &Arc<Stores>, evaluator: Evaluator, options: ApiOptions) -> Arc<Api> {
    let fake = Arc::new(FakeProcess { external_labels: Some(labels("")), ..FakeProcess::default() });
    let sources = ApiSources {
        status: fake.clone(),
        lifecycle: fake,
        targets: None,
        metadata: Some(stores.clone()),
        exemplars: Some(stores.clone()),
        rules: None,
        process,
    };
    Arc::new(Api::new(evaluator, sources, options))
}

fn router(stores: Stores) -> Router {
    let stores = Arc::new(stores);
    api(&stores, evaluator(&stores, 4), ApiOptions::default()).router()
}

/// `@all:a|b` stands for `@all` with these tenants in the file.
async fn send(router: &Router, tenants: &str, request: Request<Body>) -> (u16, Vec<u8>) {
    let caller = match tenants.strip_prefix("@all:") {
        Some(listed) => Caller::reading_all(listed.split('|').map(id).collect()),
        None => Caller::for_tests(&tenants.split('|').collect::<Vec<_>>(), false),
    };
    let response = router.clone().layer(Extension(caller)).oneshot(request).await.unwrap();
    (response.status().as_u16(), response.into_body().collect().await.unwrap().to_bytes().into())
}

/// `route` is below `/api/v1/`, and its parameters are not encoded.
async fn get(router: &Router, tenants: &str, route: &str) -> Value {
    let target: String = route
        .bytes()
        .map(|b| if b"\"{}| +".contains(&b) { format!("%{b:02X}") } else { char::from(b).into() })
        .collect();
    serde_json::from_slice(
        &send(router, tenants, Request::get(format!("/api/v1/{target}")).body(Body::empty()).unwrap()).await.1,
    )
    .unwrap()
}

/// The series of an instant query, sorted, each as `name=value … number`. Or the error.
async fn query(router: &Router, tenants: &str, expr: &str) -> Vec<String> {
    let response = get(router, tenants, &format!("query?time=0&query={expr}")).await;
    let Some(result) = response["data"]["result"].as_array() else {
        return vec![response["error"].as_str().unwrap().into()];
    };
    let mut lines: Vec<_> =
        result.iter().map(|one| format!("{} {}", shown(&one["metric"]), one["value"][1].as_str().unwrap())).collect();
    lines.sort();
    lines
}

fn shown(labels: &Value) -> String {
    let named = labels.as_object().unwrap().iter().filter(|(name, _)| *name != "__name__");
    named.map(|(name, value)| format!("{name}={}", value.as_str().unwrap())).collect::<Vec<_>>().join(" ")
}

fn three() -> Stores {
    Stores::from_tenants(&[
        ("anonymous", &[r#"x{n="1"} 1"#]),
        ("a", &[r#"x{n="1"} 10"#, r#"x{n="2"} 20"#]),
        ("b", &[r#"x{n="1"} 100"#, r#"y{__tenant_id__="a"} 5"#, r#"y{original___tenant_id__="a"} 6"#]),
    ])
}

#[tokio::test]
async fn a_query_reads_its_tenants_and_tells_several_apart_by_a_label() {
    let router = router(three());
    for (tenants, expr, expected) in [
        ("a", "x", &["n=1 10", "n=2 20"][..]),
        ("b", "x", &["n=1 100"]),
        ("c", "x", &[]),
        ("@all:anonymous", "x", &["__tenant_id__=main n=1 1"]),
        ("b", r#"x{__tenant_id__="a"}"#, &[]),
        ("a|b", "x", &["__tenant_id__=a n=1 10", "__tenant_id__=a n=2 20", "__tenant_id__=b n=1 100"]),
        ("a|anonymous", "sum by (__tenant_id__) (x)", &["__tenant_id__=a 30", "__tenant_id__=main 1"]),
        ("a|anonymous", r#"{__tenant_id__="main"}"#, &["__tenant_id__=main n=1 1"]),
        ("a|anonymous", r#"{__tenant_id__="anonymous"}"#, &[]),
        ("a|anonymous", r#"x{__tenant_id__="b"}"#, &[]),
        ("a|b", r#"x{__tenant_id__!~"a|c"}"#, &["__tenant_id__=b n=1 100"]),
        ("a|b", r#"y{__tenant_id__="a"}"#, &[]),
        ("a|b", r#"{original___tenant_id__=~"a.*"}"#, &["__tenant_id__=b original___tenant_id__=a 5"]),
        ("a|b", r#"y{original___tenant_id__=""}"#, &["__tenant_id__=b original_original___tenant_id__=a 6"]),
    ] {
        assert_eq!(query(&router, tenants, expr).await, expected, "{tenants}: {expr}");
    }
    assert_eq!(
        get(&router, "a|lossy", "query?query=x&partial_response=true").await["warnings"],
        json!(["a block of lossy"])
    );
    assert_eq!(get(&router, "a|b", "explain?time=0&query=x").await["data"]["parts"][0]["series"], 3);
}

#[tokio::test]
async fn lists_have_the_tenants_of_the_request() {
    let router = router(three());
    let described = |help| json!({"type": "gauge", "help": help, "unit": ""});
    let of = |tenant| json!({"__name__": "x", "__tenant_id__": tenant, "n": "1"});
    for (tenants, route, expected) in [
        ("a", "labels", json!(["__name__", "n"])),
        (
            "a|b",
            "labels",
            json!(["__name__", "__tenant_id__", "n", "original___tenant_id__", "original_original___tenant_id__"]),
        ),
        ("a|b", r#"labels?match[]={__tenant_id__="a"}"#, json!(["__name__", "__tenant_id__", "n"])),
        ("a|b", r#"labels?match[]={__tenant_id__="c"}"#, json!([])),
        ("a", "label/__name__/values", json!(["x"])),
        ("a|b", "label/__name__/values", json!(["x", "y"])),
        ("a|anonymous|b|c", "label/__tenant_id__/values", json!(["a", "b", "main"])),
        ("a|b", "label/__tenant_id__/values?match[]=y", json!(["b"])),
        ("a|b", "label/original___tenant_id__/values", json!(["a"])),
        ("b", "series?match[]=x", json!([{"__name__": "x", "n": "1"}])),
        ("a|b", r#"series?match[]=x{n="1"}"#, json!([of("a"), of("b")])),
        ("b", "query_exemplars?query=x", json!([{"seriesLabels": {"__name__": "x", "n": "1"}, "exemplars": []}])),
        ("a|b", r#"query_exemplars?query=x{__tenant_id__="b"}"#, json!([{"seriesLabels": of("b"), "exemplars": []}])),
        ("b", "metadata", json!({"own": [described("b")], "same": [described("same")]})),
        ("a|b", "metadata", json!({"own": [described("a"), described("b")], "same": [described("same")]})),
    ] {
        assert_eq!(get(&router, tenants, route).await["data"], expected, "{tenants}: {route}");
    }
    for route in ["status/tsdb", "status/tsdb/blocks"] {
        assert_eq!(get(&router, "a|b", route).await["errorType"], "bad_data");
    }
}

#[tokio::test]
async fn the_limit_of_100_tenants_counts_after_matchers() {
    let router = router(three());
    let teams: Vec<_> = (0..98).map(|n| format!("t{n:02}")).collect();
    let all = format!("@all:a|anonymous|b|{}", teams.join("|"));
    for route in ["query?query", "query_exemplars?query", "series?match[]", "labels?match[]", "label/n/values?match[]"]
    {
        let rejected = get(&router, &all, &format!("{route}=x")).await.to_string();
        let reason = "selects 101 tenants, and the limit is 100, counted after matchers on __tenant_id__";
        assert!(rejected.contains(reason), "{route}: {rejected}");
        let accepted = get(&router, &all, &format!(r#"{route}=x{{__tenant_id__!="a"}}"#)).await;
        assert_eq!(accepted["status"], "success", "{route}: {accepted}");
    }
    assert_eq!(query(&router, &all, r#"sum(x{__tenant_id__!="a"})"#).await, [" 101"]);
    assert_eq!(get(&router, &all, "labels").await["errorType"], "execution");
    assert_eq!(get(&router, &all, "label/__tenant_id__/values").await["data"], json!(["a", "b", "main"]));
}

#[tokio::test]
async fn a_query_of_all_tenants_is_listed_only_for_operators() {
    let router = router(three());
    let all = "@all:a|anonymous";
    assert_eq!(query(&router, all, "sum(x)").await, [" 31"]);
    assert!(get(&router, all, "status/queries").await.to_string().contains(r#""tenant":"@all""#));
    for tenants in ["a", "anonymous", "a|anonymous"] {
        let listed = get(&router, tenants, "status/queries").await;
        assert!(listed["status"] == "success" && !listed.to_string().contains("sum(x)"), "{listed}");
    }
}

async fn remote_read(router: &Router, tenants: &str) -> Vec<String> {
    let query = remote_read::RemoteReadQuery {
        range: ALL_TIME,
        matchers: vec![Matcher::equal("__name__", "x")],
        is_labels_only: false,
    };
    let (_, body) = send(router, tenants, Request::post("/api/v1/read").body(query.to_request().into()).unwrap()).await;
    let mut found = Vec::new();
    let each = |_, series: read_protocol::RawSeries| {
        found.push(series.labels.iter().map(|label| label.value).collect::<Vec<_>>().join(" "));
        Ok::<_, DecodeError>(())
    };
    remote_read::read_frames(&body.into(), 1 << 20, each).unwrap();
    found
}

#[tokio::test]
async fn remote_read_names_lost_data_in_any_alphabet() {
    let query = remote_read::RemoteReadQuery {
        range: ALL_TIME,
        matchers: vec![Matcher::equal("__name__", "x")],
        is_labels_only: false,
    };
    let request = Request::post("/api/v1/read?stored=true").body(Body::from(query.to_request())).unwrap();
    let router = router(three()).layer(Extension(Caller::for_tests(&["holed"], false)));
    assert_eq!(router.oneshot(request).await.unwrap().headers()[remote_read::WARNING_HEADER], "blocks of ?quipe?");
}

#[tokio::test]
async fn remote_read_and_federation_have_the_tenants_of_the_request() {
    let mut stores = three();
    let now = process::clock::now().0;
    stores.by_tenant.values_mut().zip(1..).for_each(|(store, n)| store.load_series(&format!("now {n}"), now, 1));
    let router = router(stores);
    assert_eq!(remote_read(&router, "b").await, ["x 1"]);
    assert_eq!(remote_read(&router, "anonymous|b|a").await, ["x a 1", "x a 2", "x b 1", "x main 1"]);
    for (tenants, expected) in [
        ("b", format!("now{{instance=\"\"}} 3 {now}\n")),
        (
            "a|b",
            format!(
                "now{{__tenant_id__=\"a\",instance=\"\"}} 1 {now}\nnow{{__tenant_id__=\"b\",instance=\"\"}} 3 {now}\n"
            ),
        ),
    ] {
        let (_, body) =
            send(&router, tenants, Request::get("/federate?match[]=now").body(Body::empty()).unwrap()).await;
        assert_eq!(String::from_utf8(body).unwrap(), format!("# TYPE now untyped\n{expected}"));
    }
}

#[tokio::test]
async fn many_tenants_are_read_in_rounds_with_sorted_ids_and_one_limit_for_series() {
    let ids: Vec<_> = (0..100).map(|n| id(&format!("t{n}"))).collect();
    let by_tenant = ids.iter().map(|id| (id.clone(), store(&["x 1", r#"x{n="1"} 1"#]))).collect();
    let stores = Arc::new(Stores { by_tenant, ..Stores::default() });
    let across = AcrossTenants::new(stores.clone(), NamedTenant::all(&ids, &TenantsFile::default()));
    let select = |series_max| {
        let matchers = vec![Matcher::equal("__name__", "x")];
        let samples = WantedSamples::All;
        let labels = WantedLabels::All;
        across.select(SelectRequest {
            tenant: id("t0"),
            range: ALL_TIME,
            matchers,
            shard: Shard::ALL,
            samples,
            labels,
            series_max,
            deadline: None,
            sources: None,
            narrowed_by: Vec::new(),
            cut: None,
        })
    };
    select(200).next().await.unwrap().unwrap();
    assert_eq!(stores.selected.lock().len(), 8);
    let all = select(200).try_concat().await.unwrap();
    assert!(all.len() == 200 && all.is_sorted_by(|a, b| a.id < b.id));
    assert!(matches!(select(199).try_concat().await, Err(SelectError::TooManySeries { limit: 199 })));
}

#[tokio::test]
async fn the_strictest_limit_for_samples_applies_and_the_query_log_names_the_tenants() {
    let stores = Arc::new(Stores::from_tenants(&[("a", &["x 1+1x30"]), ("small", &["y 1+1x30"])]));
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("log");
    let logged = folder.path().join("log");
    let evaluator = evaluator(&stores, 4).with_query_log(QueryLog::new(move || Some(logged.clone())));
    let router = api(&stores, evaluator, ApiOptions::default()).router();
    let rejected = "query processing would load too many samples into memory in query execution: max_samples_per_query of tenant small is 20";
    for (tenants, expr, error) in [("a", "x", None), ("small", "y", Some(rejected)), ("a|small", "x", Some(rejected))] {
        let response = get(&router, tenants, &format!("query_range?start=0&end=300&step=10&query={expr}")).await;
        assert_eq!(response["error"].as_str(), error, "{tenants}");
    }
    let lines = || std::fs::read_to_string(&file).unwrap_or_default();
    until(|| lines().matches('\n').count() == 3).await;
    let tenants: Vec<_> =
        lines().lines().map(|line| serde_json::from_str::<Value>(line).unwrap()["tenant"].clone()).collect();
    assert_eq!(tenants, ["a", "small", "a|small"]);
}

async fn until(holds: impl Fn() -> bool) {
    let wait = async {
        while !holds() {
            tokio::time::sleep(Duration::from_millis(1)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(60), wait).await.unwrap();
}

#[tokio::test]
async fn while_one_tenant_floods_queries_another_waits_for_at_most_one_permit() {
    // With four permits the flood leaves one free. With one, the other tenant gets the next.
    for (route, permits, before) in [("query?query=x", 4, 3), ("query?query=x", 1, 1), ("series?match[]=x", 4, 3)] {
        let gate = Arc::new(Semaphore::new(0));
        let stores = Arc::new(Stores { gate: Some(gate.clone()), is_busy: true, ..three() });
        let router = api(&stores, evaluator(&stores, permits), ApiOptions::default()).router();
        let query = |tenant: &'static str| {
            let router = router.clone();
            tokio::spawn(async move { get(&router, tenant, route).await })
        };
        let (first, _, running) = futures::future::select_all((0..=permits + 100).map(|_| query("a"))).await;
        assert_eq!(
            first.unwrap()["error"],
            format!("tenant a has {} queries that run or wait: try again", permits + 100)
        );
        // A query is listed when it is about to wait for its permit.
        let until_listed = async |tenant, count| {
            while route.starts_with("query")
                && get(&router, tenant, "status/queries").await["data"]["running"][count - 1].is_null()
            {
                tokio::task::yield_now().await;
            }
        };
        until_listed("a", permits + 100).await;
        until(|| stores.selected.lock().len() == permits.min(3)).await;
        let other = query("b");
        until_listed("b", 1).await;
        gate.add_permits(if permits == 1 { 2 } else { 0 });
        until(|| stores.selected.lock().len() > before).await;
        assert_eq!(stores.selected.lock().iter().position(|tenant| tenant == "b"), Some(before), "{route}");
        gate.add_permits(1000);
        for request in running.into_iter().chain([other]) {
            assert_eq!(request.await.unwrap()["status"], "success");
        }
        assert_eq!(get(&router, "a", route).await["status"], "success");
    }
}

#[tokio::test]
async fn a_lookup_that_waits_for_its_store_holds_no_permit() {
    let stores = Arc::new(Stores { gate: Some(Arc::new(Semaphore::new(0))), ..three() });
    let router = api(&stores, evaluator(&stores, 1), ApiOptions::default()).router();
    let of_waiting = router.clone();
    let _waiting = tokio::spawn(async move { get(&of_waiting, "a", "series?match[]=x").await });
    until(|| !stores.selected.lock().is_empty()).await;
    let other = tokio::time::timeout(Duration::from_secs(60), get(&router, "b", "labels")).await;
    assert_eq!(other.unwrap()["status"], "success");
}

#[tokio::test]
async fn endpoints_belong_to_the_default_tenant_also_for_rules() {
    let far = Arc::new(Stores::from_tenants(&[("anonymous", &["x 7"])]));
    let far =
        serve(api(&far, evaluator(&far, 4), ApiOptions::default()).store_api(labels("site=far"), Access::default()))
            .await;
    let endpoints = open(options(&[&far.to_string()]), None, &Process::default());
    crate::global_view::configure(&endpoints, "").await.unwrap();
    let stores = Arc::new(three());
    let of_queries = api(
        &stores,
        evaluator(&stores, 4),
        ApiOptions { external: crate::global_view::external(&endpoints), ..ApiOptions::default() },
    );
    let view = crate::global_view::external(&endpoints).view_for_rules(stores.clone(), Default::default());
    let of_rules = api(&stores, evaluator(&stores, 4).over(view), ApiOptions::default());
    for router in [of_queries.router(), of_rules.router()] {
        while query(&router, "anonymous", "x").await != ["n=1 1", "site=far 7"] {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        assert_eq!(query(&router, "b", "x").await, ["n=1 100"]);
        assert_eq!(get(&router, "b", "label/site/values").await["data"], json!([]));
        assert_eq!(query(&router, "anonymous|b", r#"x{site="far"}"#).await, ["__tenant_id__=main site=far 7"]);
    }
}

#[tokio::test]
async fn a_query_that_lacks_data_fails_unless_partial_responses_are_chosen() {
    let stores = Arc::new(Stores::from_tenants(&[("a", &[r#"ALERTS{alertstate="firing"} 1"#])]));
    for (default, parameter, tenants, expected) in [
        (None, "", "lossy", 503),
        (None, "", "a|lossy", 503),
        (None, "", "a|down", 200),
        (None, "", "holed", 200),
        (None, "", "empty", 200),
        (None, "false", "down", 503),
        (None, "false", "holed", 503),
        (None, "true", "lossy", 200),
        (Some(true), "", "lossy", 200),
        (Some(true), "false", "a|lossy", 503),
        (Some(false), "", "a|lossy", 503),
        (Some(false), "true", "lossy", 200),
    ] {
        let options = ApiOptions { partial_response: default, ..ApiOptions::default() };
        let router = api(&stores, evaluator(&stores, 4), options).router();
        let requested = "query=absent(ALERTS)&match[]=ALERTS&time=0&start=0&end=9&step=9\
                     &group=%7Bname:+g,+rules:+[%7Balert:+A,+expr:+absent(ALERTS)%7D]%7D";
        for route in ["query", "query_range", "series", "labels", "episodes", "preview"] {
            let request = Request::get(format!("/api/v1/{route}?{requested}&partial_response={parameter}"));
            let (status, body) = send(&router, tenants, request.body(Body::empty()).unwrap()).await;
            let body = String::from_utf8(body).unwrap();
            assert_eq!(status, expected, "{route} of {tenants}, {default:?}, {parameter:?}: {body}");
            assert_eq!(body.contains("a block of lossy"), tenants.contains("lossy"), "{body}");
            assert_eq!(body.contains("a group of down"), tenants.contains("down"), "{body}");
        }
    }
}

#[tokio::test]
async fn a_query_says_if_all_that_it_lacks_is_permanent() {
    let stores = Arc::new(Stores::from_tenants(&[("a", &["m 1"])]));
    let router = api(&stores, evaluator(&stores, 4), ApiOptions::default()).router();
    for (tenants, expected) in [("a", None), ("holed", Some(true)), ("down", None), ("holed|lossy", None)] {
        for route in ["query", "query_range"] {
            let target = format!("{route}?query=m&time=0&start=0&end=9&step=9&partial_response=true");
            let body = get(&router, tenants, &target).await;
            assert_eq!(body["status"], "success", "{route} of {tenants}: {body}");
            assert_eq!(body["missingIsPermanent"].as_bool(), expected, "{route} of {tenants}: {body}");
        }
    }
}

#[tokio::test]
async fn federation_has_no_warnings_and_so_fails_while_any_data_can_return() {
    let stores = Arc::new(Stores::default());
    let router = api(&stores, evaluator(&stores, 4), ApiOptions::default()).router();
    for (tenant, parameter, expected) in
        [("lossy", "", 503), ("down", "", 503), ("holed", "", 200), ("lossy", "true", 200), ("holed", "false", 503)]
    {
        let request = Request::get(format!("/federate?match[]=m&partial_response={parameter}"));
        let (status, _) = send(&router, tenant, request.body(Body::empty()).unwrap()).await;
        assert_eq!(status, expected, "{tenant}, {parameter:?}");
    }
}

#[tokio::test]
async fn a_preview_divides_a_range_with_too_many_series_and_names_missing_data() {
    let pods = [r#"m{q="a"} 1 1"#, r#"m{q="b"} _x100 1 1"#, r#"m{q="c"} _x200 1 1"#];
    let stores = Arc::new(Stores::from_tenants(&[("lossy", &pods)]));
    let limits = Limits { series_max: 1, ..Limits::default() };
    let evaluator = Evaluator::new(stores.clone(), ComputePool::start(1, 64).unwrap(), limits);
    let router = api(&stores, evaluator.with_tenants(tenants()), ApiOptions::default()).router();
    let route = "preview?partial_response=true&start=0&end=3000&group={name: g, rules: [{alert: A, expr: m}]}";
    let response = get(&router, "lossy", route).await;
    assert_eq!(response["data"]["rules"][0]["firings"], 3, "{response}");
    assert_eq!(response["warnings"], json!(["a block of lossy"]));
}

#[tokio::test]
async fn a_tenant_sees_intervals_and_its_own_retention_in_the_status_of_the_process() {
    let keeping = |days: i64| TenantConfig {
        limits: TenantLimits { retention: Some(model::DurationMs::hours(24 * days)), ..TenantLimits::default() },
        ..TenantConfig::default()
    };
    let tenants =
        [(id("short"), keeping(3)), (id("forever"), keeping(0)), (id("usual"), TenantConfig::default())].into();
    let tenants = Tenants::new(TenantsFile { enabled: true, tenants, ..TenantsFile::default() });
    let stores = Arc::new(three());
    let router = api(&stores, evaluator(&stores, 4).with_tenants(tenants), ApiOptions::default()).router();
    for (caller, flag, text) in
        [("short", "3d", "3d"), ("usual", "15d", "15d"), ("forever", "0s", ""), ("forever|usual", "15d", "15d")]
    {
        assert_eq!(get(&router, caller, "status/flags").await["data"], json!({"storage.tsdb.retention.time": flag}));
        assert_eq!(get(&router, caller, "status/runtimeinfo").await["data"]["storageRetention"], text);
    }
    let yaml = "global:\n  scrape_interval: 30s\n  scrape_timeout: 10s\n  evaluation_interval: 1m\n";
    assert_eq!(get(&router, "short", "status/config").await["data"], json!({ "yaml": yaml }));
}

#[tokio::test]
async fn roles_without_the_query_api_show_tenants_nothing_of_their_process() {
    let source: Arc<dyn querier::ProcessSource> = Arc::new(FakeProcess::default());
    for route in ["status/config", "status/flags", "status/runtimeinfo"] {
        assert_eq!(get(&querier::process_routes(&source), "a", route).await["errorType"], "forbidden");
    }
}

#[tokio::test]
async fn the_metric_shows_the_concurrency_limit_of_a_small_node() {
    let process = Process::default();
    let stores = Arc::new(Stores::default());
    let options = ApiOptions { cores: Some(|| 0.5), ..ApiOptions::default() };
    let _api = api_in(process.clone(), &stores, evaluator(&stores, 20), options);
    assert!(process.metrics.encode().contains("\nprometheus_engine_queries_concurrent_max 10\n"));
}

/// An evaluator whose tenant `a` has these settings.
fn with_limits_of_a(stores: &Arc<Stores>, settings: &str) -> Evaluator {
    let file = config::tenants::parse_tenants(&format!("{{enabled: true, tenants: {{a: {{{settings}}}, b: }}}}"), "");
    evaluator(stores, 4).with_tenants(Tenants::new(file.unwrap()))
}

/// The error of a remote read of `x` from time 0 on.
async fn remote_read_error(router: &Router, tenants: &str, end_ms: i64) -> Option<String> {
    let range = model::TimeRange::new(model::TimestampMs(0), model::TimestampMs(end_ms + 1));
    let matchers = vec![model::Matcher::equal("__name__", "x")];
    let body = remote_read::RemoteReadQuery { range, matchers, is_labels_only: false }.to_request();
    let (status, body) = send(router, tenants, Request::post("/api/v1/read").body(body.into()).unwrap()).await;
    (status != 200).then(|| String::from_utf8_lossy(&body).trim().to_owned())
}

#[tokio::test]
async fn the_range_of_a_query_includes_its_windows_and_subqueries() {
    let stores = Arc::new(three());
    let router = api(&stores, with_limits_of_a(&stores, "max_query_range: 1h"), ApiOptions::default()).router();
    let error = "the query reads too long a time range: max_query_range of tenant a is 1h";
    for (route, is_rejected) in [
        ("query_range?start=0&end=3600&step=60&query=x", false),
        ("query_range?start=0&end=3660&step=60&query=x", true),
        ("query_range?start=0&end=3000&step=60&query=rate(x[10m])", false),
        ("query_range?start=0&end=3000&step=60&query=rate(x[11m])", true),
        ("query?time=0&query=x[1h]", false),
        ("query?time=0&query=x + x offset 1w", false),
        ("query?time=0&query=rate(x[1h]) / rate(x[1h] offset 1h)", false),
        ("query_range?start=0&end=3600&step=60&query=x - x offset 5m", false),
        ("query?time=0&query=x + sum_over_time(x[61m])", true),
        ("query?time=0&query=max_over_time(rate(x[20m])[30m:1m])", false),
        ("query?time=0&query=max_over_time(rate(x[40m])[30m:1m])", true),
        ("query?time=0&query=x&lookback_delta=2h", true),
        ("explain?time=0&query=rate(x[2h])", true),
        ("changes?start=0&end=7200&match[]=x", true),
    ] {
        for tenants in ["a", "a|b"] {
            assert_eq!(get(&router, tenants, route).await["error"].as_str(), is_rejected.then_some(error), "{route}");
        }
        for tenants in ["b", "@all:a|anonymous|b"] {
            assert_eq!(get(&router, tenants, route).await["status"], "success", "{route}");
        }
    }
    assert_eq!(remote_read_error(&router, "a", 3_600_000).await, None);
    assert_eq!(remote_read_error(&router, "a", 3_600_001).await.as_deref(), Some(error));
    assert_eq!(remote_read_error(&router, "b", 3_600_001).await, None);
}

#[tokio::test]
async fn the_series_of_queries_and_remote_reads_are_limited_but_not_those_of_rules() {
    let stores = Arc::new(three());
    let error = "the query reads too many series: max_series_per_query of tenant a is 1";
    for (max, error) in [(2, None), (1, Some(error))] {
        let evaluator = with_limits_of_a(&stores, &format!("max_series_per_query: {max}"));
        let router = api(&stores, evaluator.clone(), ApiOptions::default()).router();
        for route in ["query?time=0", "query_range?start=0&end=60&step=1", "explain?time=0"] {
            assert_eq!(get(&router, "a", &format!("{route}&query=sum(x)")).await["error"].as_str(), error, "{route}");
        }
        assert_eq!(remote_read_error(&router, "a", 1000).await.as_deref(), error);
        assert_eq!(get(&router, "a", "status/limits").await["data"]["tenants"][0]["seriesPerQueryLimit"], max);
        let changes = get(&router, "a", "changes?match[]=x&start=0&end=60").await.to_string();
        assert_eq!(changes.contains("max_series_per_query of tenant a"), error.is_some(), "{changes}");
        let expr = promql::parse_expr("x", &promql::ParseOptions::STABLE).unwrap();
        let params = promql_engine::QueryParams::instant(model::TimestampMs(0));
        evaluator.evaluate(&id("a"), &expr, params, Duration::from_secs(60)).await.unwrap();
    }
}

#[tokio::test]
async fn the_timeout_of_a_tenant_is_named_unless_the_client_has_set_less() {
    let stores = Arc::new(Stores { gate: Some(Arc::new(Semaphore::new(0))), ..three() });
    let router = |timeout| api(&stores, with_limits_of_a(&stores, timeout), ApiOptions::default()).router();
    let short = router("query_timeout: 50ms");
    let mut errors = vec![remote_read_error(&short, "a", 1000).await.unwrap()];
    for route in ["query?query=x", "query?query=x&timeout=1h", "explain?query=x"] {
        errors.push(get(&short, "a", route).await["error"].as_str().unwrap().to_owned());
    }
    assert!(errors.iter().all(|error| error.ends_with(": query_timeout of tenant a is 50ms")), "{errors:?}");
    let response = get(&router("query_timeout: 2m"), "a", "query?query=x&timeout=0.01").await;
    assert!(response["errorType"] == "timeout" && !response.to_string().contains("query_timeout"), "{response}");
}

#[tokio::test]
async fn queries_and_remote_reads_share_the_concurrency_of_their_tenant() {
    let gate = Arc::new(Semaphore::new(0));
    let stores = Arc::new(Stores { gate: Some(gate.clone()), ..three() });
    let router = api(&stores, with_limits_of_a(&stores, "max_concurrent_queries: 1"), ApiOptions::default()).router();
    let of_read = router.clone();
    let read = tokio::spawn(async move { remote_read_error(&of_read, "a", 1000).await });
    until(|| stores.selected.lock().len() == 1).await;
    assert_eq!(get(&router, "a", "query?query=1&timeout=0.05").await["errorType"], "timeout");
    assert_eq!(get(&router, "b", "query?query=1").await["status"], "success");
    gate.add_permits(1000);
    assert_eq!(get(&router, "a", "query?query=x").await["status"], "success");
    assert_eq!(read.await.unwrap(), None);
}

#[tokio::test]
async fn selectors_are_read_together_unless_each_reads_several_tenants_or_collects_its_series() {
    let begun = async |tenants: &'static str, route: &'static str, replica_labels: &[&str]| {
        let stores = Arc::new(Stores { gate: Some(Arc::new(Semaphore::new(0))), ..Stores::default() });
        let common = replica_labels.iter().map(ToString::to_string).collect();
        let replica_labels = ReplicaLabels { common, ..ReplicaLabels::default() };
        let external = Arc::new(ExternalSources { replica_labels, ..ExternalSources::default() });
        let router = api(&stores, evaluator(&stores, 4), ApiOptions { external, ..ApiOptions::default() }).router();
        let selectors = String::from_iter((0..8).map(|number| format!("match[]=m{number}&")));
        let request = Request::get(format!("{route}?{selectors}")).body(Body::empty()).unwrap();
        tokio::spawn(async move { send(&router, tenants, request).await });
        while stores.selected.lock().is_empty() {
            tokio::task::yield_now().await;
        }
        stores.selected.lock().len()
    };
    for route in ["/api/v1/series", "/federate"] {
        assert_eq!(begun("a", route, &[]).await, 8, "{route}");
        assert_eq!(begun("a|b", route, &[]).await, 2, "{route}");
        assert_eq!(begun("a", route, &["replica"]).await, 1, "{route}");
    }
}
