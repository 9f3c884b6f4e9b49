//! Requests through the guard, and changes of the file and of the cluster map.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::extract::Request;
use axum::http::{HeaderMap, Uri, header};
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use cluster::{ClusterCommand, ClusterId, ClusterMap, Feature, ReplicatedState, TenantsNews, TenantsReporter};
use model::TimestampMs;
use process::Process;
use serde_json::{Value, json};
use server::LoginStatus::{self, Missing, NotNeeded, User};
use tenants::{Permission, TenancyPause};
use tokio::sync::watch;
use tower::ServiceExt;

use crate::{Access, Caller, Denial, Need, TenantsFileError, check_file, token_hash};

const ORG: &str = "x-scope-orgid";
const AUTH: &str = "authorization";
const READER: (&str, &str) = (AUTH, "Bearer reads-a");
const WRITER: (&str, &str) = (AUTH, "bearer writes-a");
const QUERY: &str = "GET /api/v1/query";

type Headers<'a> = &'a [(&'a str, &'a str)];

struct Node {
    access: Access,
    process: Process,
    map: watch::Sender<Arc<ClusterMap>>,
    file: PathBuf,
    _folder: tempfile::TempDir,
}

fn hash(token: &str) -> String {
    token_hash(token.as_bytes()).map(|byte| format!("{byte:02x}")).concat()
}

fn file(keys: &str) -> String {
    let reader = hash("reads-a");
    let writer = hash("writes-a");
    let tokens = format!("[{{sha256: {reader}, rights: [read]}}, {{sha256: {writer}, rights: [write, rules]}}]");
    format!("enabled: true\n{keys}\ntenants:\n  a: {{tokens: {tokens}}}\n  b:\n")
}

fn map(features: &[Feature]) -> Arc<ClusterMap> {
    let mut state = ReplicatedState::default();
    let cluster = ClusterId(1);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 4, replication_factor: 1, bootstrap_ingesters: 1 },
    );
    for (index, &feature) in (2..).zip(features) {
        state.apply(index, &ClusterCommand::EnableFeature { feature, seen: state.map().version() });
    }
    Arc::new(state.map().clone())
}

impl Node {
    fn new(text: Option<&str>, map: Arc<ClusterMap>) -> Node {
        let folder = tempfile::tempdir().unwrap();
        let process = Process::default();
        let map = watch::Sender::new(map);
        let file = folder.path().join("tenants.yml");
        std::fs::write(&file, text.unwrap_or_default()).unwrap();
        let access = Access::open(text.map(|_| &*file), &process).unwrap();
        access.follow_map(map.subscribe());
        Node { access, process, map, file, _folder: folder }
    }

    fn on(keys: &str) -> Node {
        Node::new(Some(&file(keys)), map(&[Feature::Tenants]))
    }

    /// Sends a request through the guard. Every route responds with its caller and its URI.
    async fn send(&self, login: LoginStatus, line: &str, headers: Headers<'_>) -> (u16, HeaderMap, String) {
        let routes = Router::new().fallback(|caller: Caller, uri: Uri| async move {
            let names: Vec<_> = caller.tenants().iter().map(model::TenantId::as_str).collect();
            let cors = [(header::ACCESS_CONTROL_ALLOW_HEADERS, "Accept"), (header::ACCESS_CONTROL_ALLOW_ORIGIN, "o")];
            let kind = if caller.is_operator() { "operator" } else { "tenant" };
            let note = match uri.query() {
                Some("repaired") => "\nrepaired\n",
                Some("spare") => "\nthis ingester is a member of no group\n",
                _ => "",
            };
            (cors, format!("{kind} {} {uri}{note}", names.join("|")))
        });
        let (method, uri) = line.split_once(' ').unwrap();
        let request = Request::builder().method(method).uri(uri).extension(login);
        let request = headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));
        let guard = self.access.guard(routes, |request| request.uri().path() == "/", 100);
        let (head, body) = guard.oneshot(request.body(Body::empty()).unwrap()).await.unwrap().into_parts();
        (head.status.as_u16(), head.headers, String::from_utf8(to_bytes(body, 4096).await.unwrap().into()).unwrap())
    }

    async fn check(&self, login: LoginStatus, cases: &[(&str, Headers<'_>, u16, &str)]) {
        for (line, headers, status, words) in cases {
            let (found, _, text) = self.send(login, line, headers).await;
            assert!(found == *status && text.contains(words), "{login:?} {line} {headers:?}: {found} {text}");
        }
    }

    async fn listed(&self, login: LoginStatus, headers: Headers<'_>) -> Value {
        let (_, _, text) = self.send(login, "GET /api/v1/status/tenants", headers).await;
        serde_json::from_str::<Value>(&text).unwrap()["data"].take()
    }

    fn problems(&self) -> Vec<String> {
        self.process.health.own(TimestampMs(0)).into_iter().map(|listed| listed.problem.name.to_string()).collect()
    }

    async fn reload(&self, text: &str) -> Result<(), String> {
        std::fs::write(&self.file, text).unwrap();
        self.access.reload().await.map_err(|e| e.to_string())
    }
}

#[tokio::test]
async fn while_tenants_are_off_only_the_paths_of_mimir_change() {
    let node = Node::new(None, map(&[]));
    let odd: Headers<'_> = &[(ORG, "a b"), (ORG, "c"), READER];
    let cases = [
        ("POST /api/v1/push", odd, 200, "operator anonymous /api/v1/write"),
        ("GET /prometheus/api/v1/query?query=up", odd, 200, "operator anonymous /api/v1/query?query=up"),
        ("GET /prometheus/metrics", odd, 200, " /prometheus/metrics"),
        ("OPTIONS /api/v1/query", odd, 200, " /api/v1/query"),
    ];
    node.check(NotNeeded, &cases).await;
    node.check(Missing, &[(QUERY, odd, 401, "")]).await;
    let all = json!([{ "name": "anonymous", "rights": ["read", "write", "rules", "admin", "upload", "backup"] }]);
    let expected = json!({ "enabled": false, "operator": true, "default": "anonymous", "tenants": all });
    assert_eq!((node.listed(NotNeeded, odd).await, node.problems()), (expected, Vec::new()));
}

#[tokio::test]
async fn a_token_gives_its_rights_at_its_tenant() {
    let node = Node::on("");
    let password = format!("Basic {}", BASE64_STANDARD.encode("anyone:reads-a"));
    for login in [NotNeeded, Missing] {
        let cases: &[(&str, Headers<'_>, u16, &str)] = &[
            (QUERY, &[READER], 200, "tenant a "),
            (QUERY, &[(AUTH, &password), (ORG, "a|a")], 200, "tenant a "),
            ("GET /prometheus/api/v1/label/job/values", &[READER], 200, "tenant a "),
            ("GET /api/v1/status/pairs", &[READER], 200, "tenant a "),
            ("GET /prometheus/config/v1/rules", &[READER], 200, "tenant a "),
            ("POST /config/v1/rules/n", &[WRITER], 200, "tenant a "),
            ("POST /api/v1/push", &[WRITER], 200, "tenant a "),
            ("POST /api/v1/push", &[READER], 403, "lacks the permission write"),
            ("POST /otlp/v1/metrics", &[READER], 403, "lacks the permission write"),
            ("DELETE /prometheus/config/v1/rules/n", &[READER], 403, "lacks the permission rules"),
            ("POST /api/v1/admin/tsdb/delete_series", &[WRITER], 403, "lacks the permission admin"),
            ("GET /api/v1/status/limits", &[WRITER], 403, "lacks the permission read"),
            (QUERY, &[READER, (ORG, "b")], 403, "another tenant"),
            (QUERY, &[READER, (ORG, "a|b")], 403, "another tenant"),
            (QUERY, &[READER, (ORG, "unknown")], 403, "another tenant"),
            (QUERY, &[(AUTH, "Bearer reads-b")], 401, r#""errorType":"unauthorized""#),
            (QUERY, &[(AUTH, "Bearer ")], 401, "is wrong"),
            (QUERY, &[(AUTH, "Digest reads-a")], 401, "is wrong"),
            (QUERY, &[READER, WRITER], 400, "repeated"),
            ("GET /-/ready", &[READER], 200, "OK\n"),
        ];
        node.check(login, cases).await;
        let tenants = json!([{ "name": "a", "rights": ["write", "rules"] }]);
        let expected = json!({ "enabled": true, "operator": false, "default": "anonymous", "tenants": tenants });
        assert_eq!(node.listed(login, &[WRITER]).await, expected);
    }
}

#[tokio::test]
async fn only_operators_reach_paths_that_are_not_listed_and_unknown_ones_get_404() {
    let node = Node::on("");
    for path in [
        "/-/reload",
        "/cluster",
        "/api/v1/status/flags/given",
        "/prometheus/api/v1/status/flags/given",
        "/api/v1/admin/tsdb/snapshot",
    ] {
        let line = format!("GET {path}");
        node.check(NotNeeded, &[(&line, &[READER], 403, "for operators"), (&line, &[], 403, "for operators")]).await;
        node.check(Missing, &[(&line, &[], 401, "needs a token")]).await;
        node.check(User, &[(&line, &[], 200, "operator")]).await;
    }
    for path in [
        "/metrics/x",
        "/api/v1/query/../status/config",
        "/api/v1/query/%2e%2e/status/config",
        "/api/v1/label/../status/config/values",
        "/api/v1/%71uery",
        "/config/v1/rulesx",
        "/api/v1/later",
    ] {
        let line = format!("GET {path}");
        node.check(NotNeeded, &[(&line, &[READER], 404, "page not found"), (&line, &[], 404, "page not found")]).await;
        node.check(Missing, &[(&line, &[], 401, "needs a token")]).await;
        node.check(User, &[(&line, &[], 200, "operator")]).await;
    }
    let (status, headers, _) = node.send(Missing, "POST //api/v1/query/?a=b", &[READER]).await;
    assert_eq!((status, headers[header::LOCATION].to_str().unwrap()), (307, "/api/v1/query?a=b"));
}

#[tokio::test]
async fn the_status_of_the_process_is_for_operators_and_for_tenants_that_may_read() {
    let node = Node::on("");
    for route in ["config", "flags", "runtimeinfo"] {
        let line = format!("GET /api/v1/status/{route}");
        node.check(Missing, &[(&line, &[READER], 200, "tenant a"), (&line, &[WRITER], 403, "read")]).await;
        node.check(Missing, &[(&line, &[], 401, "needs a token")]).await;
        node.check(User, &[(&line, &[], 200, "operator"), (&line, &[(ORG, "a")], 200, "operator")]).await;
    }
}

#[tokio::test]
async fn a_header_alone_counts_only_if_it_is_trusted() {
    let untrusted = Node::on("");
    let cases: &[(&str, Headers<'_>, u16, &str)] = &[
        (QUERY, &[(ORG, "a")], 401, "not trusted"),
        (QUERY, &[(ORG, "unknown")], 401, "not trusted"),
        (QUERY, &[(ORG, "anonymous")], 200, "tenant anonymous"),
        ("GET /-/healthy", &[(ORG, "a")], 200, "OK\n"),
    ];
    untrusted.check(NotNeeded, cases).await;
    untrusted.check(User, &[(QUERY, &[(ORG, "b|a")], 200, "operator a|b "), (QUERY, &[(ORG, "c")], 403, "c is")]).await;
    let listed = untrusted.listed(NotNeeded, &[]).await;
    assert_eq!((&listed["operator"], &listed["anonymous"]), (&json!(false), &json!(true)));
    assert_eq!(listed["tenants"], json!([]));

    let trusted = Node::on("trust_header: true\ndefault_tenant: main\nrequire_tenant: true");
    let most = ["a"; 100].join("|");
    let too_many = ["a"; 101].join("|");
    let cases: &[(&str, Headers<'_>, u16, &str)] = &[
        (QUERY, &[(ORG, "main|b")], 200, "tenant anonymous|b "),
        (QUERY, &[(ORG, &most), (ORG, &most)], 200, "tenant a "),
        (QUERY, &[(ORG, &too_many)], 400, "more than 100"),
        (QUERY, &[(ORG, "a"), (ORG, "b")], 400, "repeated"),
        (QUERY, &[(ORG, "a,b")], 400, "malformed"),
        (QUERY, &[(ORG, "a|")], 400, "malformed"),
        (QUERY, &[(ORG, "")], 400, "malformed"),
        (QUERY, &[(ORG, "anonymous")], 403, "not in the tenants file"),
        (QUERY, &[], 401, "names no tenant"),
        ("POST /api/v1/write", &[(ORG, "a|b")], 400, "several tenants"),
        ("POST /api/prom/push", &[(ORG, "a")], 200, "tenant a "),
        ("POST /api/v1/receive", &[(ORG, "a")], 200, "tenant a "),
        ("GET /cluster", &[(ORG, "a")], 403, "for operators"),
        ("GET /api/v1/status/limits", &[], 401, "names no tenant"),
    ];
    trusted.check(NotNeeded, cases).await;
    trusted.check(Missing, &[(QUERY, &[(ORG, "main")], 401, "needs a token"), ("GET /", &[], 200, "")]).await;
    let nothing = json!({ "enabled": true, "operator": false, "default": "anonymous", "tenants": [] });
    assert_eq!(trusted.listed(Missing, &[(ORG, "a")]).await, nothing);
    assert_eq!(
        trusted.access.identify(&HeaderMap::new(), Need::Permission(Permission::Read)).err(),
        Some(Denial::NoTenant)
    );
}

#[tokio::test]
async fn browsers_get_preflights_challenges_and_reasons() {
    let node = Node::on("");
    let (status, headers, text) = node.send(Missing, "OPTIONS /api/v1/status/config", &[("origin", "o")]).await;
    assert!(status == 200 && text.ends_with("/api/v1/preflight"), "{text}");
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_HEADERS], "Accept, X-Scope-OrgID");
    let (_, headers, _) = node.send(Missing, QUERY, &[]).await;
    assert_eq!(headers[header::WWW_AUTHENTICATE], "Basic realm=\"Narthex\"");
    let (_, headers, _) = node.send(Missing, QUERY, &[(AUTH, "Bearer x"), ("origin", "o")]).await;
    assert_eq!(headers[header::WWW_AUTHENTICATE], "Bearer realm=\"Narthex\"");
    assert_eq!(headers[header::ACCESS_CONTROL_ALLOW_ORIGIN], "o");
}

#[tokio::test]
async fn retention_by_series_asks_for_its_feature_and_a_hidden_entry_is_a_problem() {
    let text = "defaults: {retention_by_series: [{match: up, retention: 3d}, {match: up, retention: 3y}]}";
    let node = Node::new(Some(text), map(&[Feature::RetentionBySeries]));
    assert_eq!(node.access.report().wanted.to_string(), "retention-by-series");
    assert_eq!(node.problems(), ["NarthexSettingWithoutEffect"]);
}

#[tokio::test]
async fn a_list_of_cluster_labels_without_brackets_is_a_problem() {
    let problems = |labels: &str| {
        let text = format!("defaults:\n  ha_pairs:\n    enabled: true\n    cluster_label: {labels}");
        Node::new(Some(&text), map(&[Feature::HaPairs])).problems()
    };
    assert_eq!(problems("a, b"), ["NarthexSettingWithoutEffect"]);
    assert!(problems("[a, b]").is_empty());
}

#[tokio::test]
async fn a_retention_without_enabled_is_a_problem() {
    let node = Node::new(Some("defaults: {retention: 1y}"), map(&[]));
    assert_eq!(node.problems(), ["NarthexSettingWithoutEffect"]);
    assert!(Node::on("defaults: {retention: 1y}").problems().is_empty());
}

#[tokio::test]
async fn named_tenants_wait_for_the_cluster_map() {
    let node = Node::new(Some(&file("defaults: {ha_pairs: {enabled: true}}")), map(&[]));
    assert_eq!(node.access.report().wanted.to_string(), "tenants, ha-pairs");
    node.check(NotNeeded, &[(QUERY, &[READER], 503, "not on yet"), (QUERY, &[], 200, "anonymous")]).await;
    let waiting = node.access.tenants().current();
    assert_eq!((waiting.enabled, waiting.pause, waiting.tenants.len()), (false, Some(TenancyPause::Waiting), 3));
    assert_eq!(node.problems(), ["NarthexTenantsFileWaiting"]);
    node.map.send_replace(map(&[Feature::Tenants, Feature::HaPairs]));
    node.check(NotNeeded, &[(QUERY, &[READER], 200, "tenant a")]).await;
    assert!(node.access.tenants().are_enabled() && node.problems().is_empty());
}

#[tokio::test]
async fn a_node_that_starts_says_that_it_may_lack_the_map() {
    let node = Node::new(Some(&file("")), Arc::default());
    node.check(NotNeeded, &[(QUERY, &[READER], 503, "no cluster map")]).await;
}

#[tokio::test]
async fn a_node_without_the_file_never_takes_a_named_tenant_for_the_default() {
    for text in [None, Some("enabled: false")] {
        let node = Node::new(text, Arc::default());
        node.check(NotNeeded, &[(QUERY, &[(ORG, "a")], 503, "no cluster map"), (QUERY, &[], 200, "")]).await;
        node.map.send_replace(map(&[Feature::Tenants]));
        let cases: &[(&str, Headers<'_>, u16, &str)] = &[
            ("POST /api/v1/write", &[WRITER], 503, "no --tenants.file"),
            (QUERY, &[], 503, "no --tenants.file"),
            ("GET /metrics", &[], 200, ""),
            ("POST /-/reload", &[], 403, "for operators"),
        ];
        node.check(NotNeeded, cases).await;
        node.check(Missing, &cases[..1]).await;
        assert_eq!(node.access.tenants().current().pause, Some(TenancyPause::FileMissing));
        assert_eq!(node.problems(), ["NarthexTenantsFileMissing"]);
    }
}

#[tokio::test]
async fn a_process_that_switches_tenants_on_itself_never_lacks_the_file() {
    let node = Node::new(Some("enabled: false"), map(&[]));
    let access = node.access.clone();
    let maps = node.map.clone();
    let enable: crate::EnableFeatures = Box::new(move |features| {
        maps.send_replace(map(&features));
        assert_eq!(access.blanket_denial(), None);
        assert_eq!(access.tenants().are_enabled(), features.contains(&Feature::Tenants));
        Box::pin(async { Ok(()) })
    });
    node.access.follow_own_map(node.map.subscribe(), enable).await.unwrap();
    node.reload(&file("")).await.unwrap();
    node.check(NotNeeded, &[(QUERY, &[READER], 200, "tenant a")]).await;
}

#[tokio::test]
async fn a_rejected_file_leaves_the_old_one_in_force() {
    let node = Node::on("");
    for (text, words) in
        [("", "tenants.yml:1:1: the file is empty"), ("\nenabled: false", "tenants.yml:2:1: tenants are on")]
    {
        let error = node.reload(text).await.unwrap_err();
        assert!(error.contains(words), "{error}");
        node.check(NotNeeded, &[(QUERY, &[READER], 200, "tenant a")]).await;
        assert_eq!(node.problems(), ["NarthexTenantsFileRejected"]);
    }
    node.reload("enabled: true").await.unwrap();
    node.check(NotNeeded, &[(QUERY, &[READER], 401, "is wrong")]).await;
    node.reload("switched_off: true").await.unwrap();
    node.access.on_news(TenantsNews { checksums: Vec::new(), are_enabled: Some(false) });
    node.check(NotNeeded, &[(QUERY, &[READER], 200, "operator anonymous")]).await;
    assert!(node.problems().is_empty() && !node.access.tenants().current().is_behind(true));
}

#[tokio::test(start_paused = true)]
async fn a_link_that_is_swapped_is_followed() {
    let node = Node::on("");
    let target = node.file.with_file_name("new.yml");
    let link = node.file.with_file_name("link");
    std::fs::write(&target, file("trust_header: true")).unwrap();
    std::os::unix::fs::symlink(&target, &link).unwrap();
    let mut changes = node.access.tenants().changes();
    std::fs::rename(&link, &node.file).unwrap();
    tokio::time::timeout(Duration::from_secs(10), changes.wait_for(|file| file.trust_header)).await.unwrap().unwrap();
}

#[tokio::test]
async fn grants_ask_for_their_feature_and_have_no_effect_before_it() {
    assert!(!Node::on("").access.report().wanted.contains(Feature::FederatedRules));
    let text = file("") + "  p: {allowed_source_tenants: [a]}\n";
    let node = Node::new(Some(&text), map(&[Feature::Tenants]));
    assert!(node.access.report().wanted.contains(Feature::FederatedRules));
    let id = |name: &str| model::TenantId::new(name).unwrap();
    let sources = || node.access.tenants().current().granted_sources(&id("p"), &[id("a")]);
    assert_eq!(sources(), Err(tenants::GrantError::Waiting));
    assert_eq!(node.problems(), ["NarthexTenantsFileWaiting"]);
    let mut changes = node.access.tenants().changes();
    node.map.send_replace(map(&[Feature::Tenants, Feature::FederatedRules]));
    tokio::time::timeout(Duration::from_secs(10), changes.changed()).await.unwrap().unwrap();
    assert_eq!(sources(), Ok(vec![id("a")]));
}

#[tokio::test]
async fn a_grant_to_a_tenant_that_anyone_can_read_is_a_problem() {
    for (keys, owner, has_users, is_listed) in [
        ("", "anonymous", false, true),
        ("", "anonymous", true, false),
        ("require_tenant: true", "anonymous", false, false),
        ("", "p", false, false),
    ] {
        let text = format!("{}  {owner}: {{allowed_source_tenants: [a]}}\n", file(keys));
        let node = Node::new(Some(&text), map(&[Feature::Tenants, Feature::FederatedRules]));
        node.access.warn_of_exposed_sources(&node.process.health, move || has_users);
        assert_eq!(node.problems().iter().any(|name| name == "NarthexSourceTenantsExposed"), is_listed, "{text}");
    }
}

#[tokio::test]
async fn an_operator_token_has_its_rights_at_every_tenant_and_on_the_routes_of_operators() {
    let node = Node::on(&format!("operator_tokens: [{{sha256: {}, rights: [read]}}]", hash("operates")));
    let operator = (AUTH, "Bearer operates");
    let cases: &[(&str, Headers<'_>, u16, &str)] = &[
        ("GET /api/v1/status/cluster", &[operator], 200, "operator anonymous"),
        ("POST /-/quit", &[operator], 403, "lacks the permission admin"),
        (QUERY, &[operator, (ORG, "b")], 200, "operator b "),
        (QUERY, &[operator, (ORG, "@all")], 200, "operator a|anonymous|b "),
        ("POST /api/v1/write", &[operator, (ORG, "b")], 403, "lacks the permission write"),
    ];
    node.check(NotNeeded, cases).await;
    node.check(Missing, cases).await;
    node.check(NotNeeded, &[(QUERY, &[], 200, "tenant anonymous"), ("GET /-/ready", &[], 200, "OK\n")]).await;
    let twice = format!("operator_tokens: [{{sha256: {}, rights: [read]}}]", hash("reads-a"));
    assert!(node.reload(&file(&twice)).await.unwrap_err().contains("also in line 2"));
}

#[tokio::test]
async fn behind_a_gateway_only_the_name_of_operators_opens_their_routes() {
    let node = Node::new(Some("{enabled: true, trust_header: true}"), map(&[Feature::Tenants]));
    node.check(NotNeeded, &[("POST /-/quit", &[], 403, "for operators"), ("GET /metrics", &[], 200, "")]).await;
    for (header, status) in
        [((ORG, "anonymous"), 403), ((ORG, "removed"), 403), ((ORG, "a/b"), 400), ((AUTH, "Bearer x"), 401)]
    {
        node.check(NotNeeded, &[("GET /metrics", &[header], status, "error")]).await;
    }
    for (keys, error) in
        [("operator_name: ops", "needs trust_header"), ("trust_header: true\noperator_name: a", "a is one")]
    {
        assert!(node.reload(&file(keys)).await.unwrap_err().contains(error));
    }
    node.reload(&file("trust_header: true\noperator_name: ops")).await.unwrap();
    assert!(node.problems().is_empty());
    let cases: &[(&str, Headers<'_>, u16, &str)] = &[
        ("POST /-/quit", &[], 401, "names no tenant"),
        (QUERY, &[], 401, "names no tenant"),
        ("GET /metrics", &[], 401, "names no tenant"),
        ("GET /-/ready", &[], 200, "OK\n"),
        ("GET /-/ready?repaired", &[], 200, "OK\nrepaired\n"),
        ("GET /-/ready?spare", &[], 200, "OK\nthis ingester is a member of no group\n"),
        ("POST /api/v1/write", &[("thanos-tenant", "a")], 401, "names no tenant"),
        ("POST /-/quit", &[(ORG, "a")], 403, "for operators"),
        ("POST /-/quit", &[(ORG, "ops")], 200, "operator anonymous"),
        (QUERY, &[(ORG, "ops|b")], 200, "operator b "),
        (QUERY, &[(ORG, "ops"), READER], 403, "another tenant"),
    ];
    node.check(NotNeeded, cases).await;
    node.check(Missing, &[("POST /-/quit", &[(ORG, "ops")], 401, "needs a token")]).await;
}

#[test]
fn a_tenants_file_has_at_most_16_mib() {
    let file = tempfile::NamedTempFile::new().unwrap();
    file.as_file().set_len(crate::file::FILE_BYTES_MAX + 1).unwrap();
    assert!(matches!(check_file(file.path()), Err(TenantsFileError::TooLarge { .. })));
}

#[tokio::test]
async fn while_files_differ_a_rejection_by_the_file_is_a_503() {
    let node = Node::on("trust_header: true");
    let own = node.access.report().checksum;
    let new_token: Headers<'_> = &[(AUTH, "Bearer new")];
    for (checksums, unknown, forbidden) in [(vec![own, 1], 503, 503), (vec![own], 401, 403)] {
        node.access.on_news(TenantsNews { checksums, are_enabled: Some(true) });
        let cases: &[(&str, Headers<'_>, u16, &str)] = &[
            ("POST /api/v1/write", new_token, unknown, "is wrong"),
            ("POST /api/v1/write", &[(ORG, "new")], forbidden, "not in the tenants file"),
            ("POST /api/v1/write", &[READER], forbidden, "lacks the permission"),
            ("POST /api/v1/write", &[WRITER], 200, "tenant a"),
            ("GET /api/v1/status/cluster", &[READER], 403, "for operators"),
        ];
        node.check(NotNeeded, cases).await;
    }
}

#[tokio::test]
async fn switched_off_waits_until_no_node_has_tenants_on() {
    let reloaded = Node::on("");
    reloaded.reload("switched_off: true").await.unwrap();
    assert!(reloaded.access.report().wanted.is_empty());
    let started = Node::new(Some("switched_off: true"), map(&[Feature::Tenants]));
    for (node, status, words) in [(reloaded, 200, "tenant a"), (started, 503, "tenants are on")] {
        for are_enabled in [None, Some(true), None] {
            node.access.on_news(TenantsNews { checksums: Vec::new(), are_enabled });
            node.check(NotNeeded, &[("POST /api/v1/write", &[WRITER], status, words)]).await;
            assert_eq!(node.problems(), ["NarthexTenantsFileWaiting"]);
        }
        for are_enabled in [Some(false), None] {
            node.access.on_news(TenantsNews { checksums: Vec::new(), are_enabled });
            node.check(NotNeeded, &[("POST /api/v1/write", &[WRITER], 200, "operator anonymous")]).await;
            assert!(node.problems().is_empty() && node.access.tenants().current().switched_off);
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_switched_off_node_starts_without_a_leader() {
    let node = Node::new(Some("switched_off: true"), map(&[Feature::Tenants]));
    tokio::time::sleep(Duration::from_secs(21)).await;
    assert_eq!(node.access.blanket_denial(), None);
}

#[tokio::test]
async fn a_tenant_that_is_named_like_a_key_loads_with_a_warning() {
    for key in ["defaults: {max_series: 5}", "ha_pairs:"] {
        let node = Node::new(Some(&format!("{}  {key}\n", file(""))), map(&Feature::ALL));
        assert_eq!(node.problems(), ["NarthexSettingWithoutEffect"]);
        node.check(NotNeeded, &[(QUERY, &[READER], 200, "tenant a")]).await;
    }
}

#[tokio::test]
async fn the_header_of_thanos_counts_for_writes_if_it_is_trusted_and_is_a_problem_otherwise() {
    const THANOS: &str = "thanos-tenant";
    let trusted = file("trust_header: true");
    let cases: [(Option<&str>, Headers<'_>, &str, bool); 8] = [
        (Some(&trusted), &[(THANOS, "b")], "tenant b", false),
        (Some(&trusted), &[(THANOS, "default-tenant")], " anonymous", false),
        (Some(&trusted), &[(THANOS, "b"), (ORG, "a")], "tenant a", false),
        (Some(&trusted), &[(THANOS, "a"), WRITER], "tenant a", false),
        (Some(&trusted), &[(THANOS, "b"), WRITER], "tenant a", true),
        (Some(&file("")), &[(THANOS, "b")], " anonymous", true),
        (None, &[(THANOS, "b")], " anonymous", true),
        (None, &[(THANOS, "default-tenant")], " anonymous", false),
    ];
    for (text, headers, words, is_problem) in cases {
        let node = Node::new(text, map(if text.is_some() { &[Feature::Tenants] } else { &[] }));
        node.check(NotNeeded, &[("POST /api/v1/write", headers, 200, words)]).await;
        assert_eq!(node.problems() == ["NarthexTenantHeaderIgnored"], is_problem, "{headers:?}");
    }
}

#[tokio::test]
async fn the_requests_of_one_tenant_leave_connections_to_others() {
    use futures::FutureExt;
    let node = Node::on("trust_header: true");
    let guard = node.access.guard(Router::new().fallback(std::future::pending::<()>), |_| false, 4);
    let mut requests = ["a", "a", "a", "a", "b"].map(|tenant| {
        let request = Request::post("/api/v1/write").header(ORG, tenant).extension(NotNeeded);
        Box::pin(guard.clone().oneshot(request.body(Body::empty()).unwrap()))
    });
    let responded = requests.iter_mut().map(|request| Some(request.now_or_never()?.unwrap().status().as_u16()));
    assert_eq!(Vec::from_iter(responded), [None, None, None, Some(503), None]);
}

#[tokio::test]
async fn a_write_with_a_removed_token_is_a_problem_until_the_token_is_back() {
    const WRITE: &str = "POST /api/v1/write";
    let node = Node::on("");
    node.check(NotNeeded, &[(WRITE, &[READER], 403, "")]).await;
    node.reload("enabled: true\ntenants: {a: , b: }").await.unwrap();
    node.check(NotNeeded, &[(WRITE, &[(AUTH, "Bearer guessed")], 401, ""), (QUERY, &[WRITER], 401, "")]).await;
    assert!(node.problems().is_empty());
    node.check(NotNeeded, &[(WRITE, &[WRITER], 401, "the token or password is wrong")]).await;
    assert_eq!(node.problems(), ["NarthexRemovedTokenInUse"]);
    let connections = node.access.writes().connections(&model::TenantId::new("a").unwrap());
    let mut rejections = Vec::from_iter(connections.into_iter().flat_map(|connection| connection.refusals));
    rejections.sort();
    assert_eq!(rejections, [("forbidden".to_owned(), 1), ("removed_token".to_owned(), 1)]);
    node.reload(&file("")).await.unwrap();
    assert!(node.problems().is_empty());
}

#[tokio::test]
async fn only_an_authenticated_operator_reads_all_tenants() {
    let all = (ORG, "@all");
    for keys in ["", "require_tenant: true", "trust_header: true", "trust_header: true\noperator_name: ops"] {
        let node = Node::on(keys);
        let cases: &[(&str, Headers<'_>, u16, &str)] = &[
            (QUERY, &[all], 200, "operator a|anonymous|b "),
            (QUERY, &[(ORG, "a|@all")], 400, "both @all and a tenant"),
            (QUERY, &[(ORG, "@ALL")], 400, "malformed"),
            (QUERY, &[(ORG, "*")], 403, "not in the tenants file"),
        ];
        node.check(User, cases).await;
        for login in [NotNeeded, Missing] {
            let cases: &[(&str, Headers<'_>, u16, &str)] = &[
                (QUERY, &[all], 401, "password"),
                (QUERY, &[(ORG, "anonymous|@all")], 401, "password"),
                (QUERY, &[READER, all], 403, "another tenant"),
                (QUERY, &[READER, (ORG, "a|@all")], 403, "another tenant"),
                (QUERY, &[READER, (ORG, "ops|@all")], 403, "another tenant"),
            ];
            node.check(login, cases).await;
            assert!(node.listed(login, &[]).await["canReadAll"].is_null());
        }
        assert_eq!(node.listed(User, &[]).await["canReadAll"], true);
    }
    let gateway = Node::on("trust_header: true\noperator_name: ops");
    gateway.check(NotNeeded, &[(QUERY, &[(ORG, "ops|@all")], 200, "operator a|anonymous|b ")]).await;
    gateway.check(Missing, &[(QUERY, &[(ORG, "ops|@all")], 401, "password")]).await;
    assert_eq!(gateway.listed(NotNeeded, &[(ORG, "ops")]).await["canReadAll"], true);
}

#[tokio::test]
async fn all_tenants_are_only_read_and_the_default_tenant_is_charged() {
    let only_default = Node::new(Some("enabled: true"), map(&[Feature::Tenants]));
    let all: Headers<'_> = &[(ORG, "@all")];
    for node in [Node::on(""), only_default] {
        for line in [
            "POST /api/v1/push",
            "POST /config/v1/rules/n",
            "DELETE /config/v1/rules/n",
            "POST /api/v1/admin/tsdb/delete_series",
            "POST /api/v1/admin/tsdb/snapshot",
            "POST /api/v1/upload/block/b/start",
            "GET /api/v1/backup",
            "POST /-/quit",
        ] {
            node.check(User, &[(line, all, 400, "only reads")]).await;
        }
        node.check(User, &[("POST /api/v1/query", all, 200, ""), ("GET /api/v1/status/flags", all, 200, "")]).await;
        let mut headers = HeaderMap::new();
        headers.insert(ORG, "@all".parse().unwrap());
        let caller = node.access.identify_after(User, &headers, Need::Permission(Permission::Read)).unwrap();
        assert!(caller.account().is_anonymous());
        assert_eq!(caller.tenant(), Err(Denial::SeveralTenants));
    }
}

#[tokio::test]
async fn an_operator_lists_and_deletes_the_rules_of_an_unlisted_tenant() {
    let node = Node::on("trust_header: true\noperator_name: ops\ndefault_tenant: main");
    let delete = "DELETE /prometheus/config/v1/rules/n";
    for (login, name) in [(User, "gone"), (NotNeeded, "ops|gone")] {
        let cases: &[(&str, Headers<'_>, u16, &str)] = &[
            ("GET /config/v1/rules", &[(ORG, name)], 200, "operator gone "),
            (delete, &[(ORG, name)], 200, "operator gone "),
            ("POST /config/v1/rules/n", &[(ORG, name)], 403, "not in the tenants file"),
            (QUERY, &[(ORG, name)], 403, "not in the tenants file"),
            (delete, &[(ORG, "ops|anonymous")], 403, "not in the tenants file"),
        ];
        node.check(login, cases).await;
    }
    node.check(NotNeeded, &[(delete, &[(ORG, "gone")], 403, "not in the tenants file")]).await;
    node.check(NotNeeded, &[(delete, &[WRITER, (ORG, "gone")], 403, "another tenant")]).await;
}

#[tokio::test]
async fn with_tenants_a_deletion_names_its_tenant() {
    let node = Node::on("");
    for delete in ["POST /api/v1/admin/tsdb/delete_series", "PUT /prometheus/api/v1/admin/tsdb/delete_series"] {
        for login in [NotNeeded, User] {
            let cases: &[(&str, Headers<'_>, u16, &str)] =
                &[(delete, &[], 400, "must name its tenant"), (delete, &[(ORG, "anonymous")], 200, " anonymous ")];
            node.check(login, cases).await;
        }
        node.check(User, &[(delete, &[(ORG, "a")], 200, "operator a ")]).await;
        Node::new(None, map(&[])).check(NotNeeded, &[(delete, &[], 200, "operator anonymous ")]).await;
    }
}

#[tokio::test]
async fn a_routing_token_requests_its_feature_and_writes_only_with_it() {
    let token = format!("{{sha256: {}, rights: [read, write], route_by: namespace}}", hash("routes"));
    let node = Node::new(Some(&format!("{}  p: {{tokens: [{token}]}}\n", file(""))), map(&[Feature::Tenants]));
    assert!(node.access.report().wanted.contains(Feature::WriteRouting));
    let router: Headers<'_> = &[(AUTH, "Bearer routes")];
    node.check(Missing, &[("POST /api/v1/write", router, 503, "write-routing"), (QUERY, router, 200, "tenant p")])
        .await;
    node.map.send_replace(map(&[Feature::Tenants, Feature::WriteRouting]));
    node.check(Missing, &[("POST /api/v1/write", router, 200, "tenant p")]).await;
}

#[tokio::test]
async fn a_token_only_queries_its_further_tenants() {
    let token = format!("{{sha256: {}, rights: [read, write, admin], also_reads: [a]}}", hash("guest"));
    let node = Node::new(Some(&format!("{}  g: {{tokens: [{token}]}}\n", file(""))), map(&[Feature::Tenants]));
    let at = |tenants| [(AUTH, "Bearer guest"), (ORG, tenants)];
    let cases: &[(&str, Headers<'_>, u16, &str)] = &[
        (QUERY, &at("a")[..1], 200, "tenant g "),
        (QUERY, &at("a"), 200, "tenant a "),
        (QUERY, &at("g|a"), 200, "tenant a|g "),
        (QUERY, &at("a|b"), 403, "another tenant"),
        (QUERY, &at("unknown"), 403, "another tenant"),
        (QUERY, &at("@all"), 403, "another tenant"),
        ("GET /api/v1/rules", &at("a"), 403, "also_reads allows only"),
        ("POST /api/v1/write", &at("a"), 403, "also_reads allows only"),
    ];
    node.check(Missing, cases).await;
    let listed = node.listed(Missing, &at("a")).await;
    assert_eq!([&listed["tenants"][0]["name"], &listed["alsoReads"]], [&json!("g"), &json!(["a"])]);
}
