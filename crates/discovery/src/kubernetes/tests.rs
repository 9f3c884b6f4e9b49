//! Discovery against an API server that a test controls.

pub(crate) mod mock;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use config::{Defaults, HttpClientConfig, KubernetesAccess, ServiceDiscovery};
use model::Labels;
use serde_json::{Value, json};

use crate::tests::{cases, check_case, expected, quick, read_json, recorded, targets, wait_for};
use crate::{Dependencies, Discovery, ServiceAccount, TargetGroups};
use mock::{MockApi, Served};

/// What a configuration finds at a server, whatever it says about the server itself.
fn start(sd_config: &Value, server: &str, dependencies: &Dependencies) -> Discovery {
    let yaml = format!("scrape_configs: [{{job_name: j, kubernetes_sd_configs: [{sd_config}]}}]");
    let mut parsed = config::parse(&yaml, "/", &Defaults::default(), &|_| None).unwrap();
    let mut mechanisms = parsed.scrape_configs.remove(0).service_discoveries;
    let ServiceDiscovery::Kubernetes(kubernetes) = &mut mechanisms[0] else { panic!("{mechanisms:?}") };
    let http_client = Box::new(HttpClientConfig::parse("{}", "").unwrap());
    kubernetes.access = KubernetesAccess::Server { url: server.to_owned(), http_client };
    Discovery::start(&mechanisms, dependencies).unwrap()
}

fn addresses(known: &TargetGroups) -> Vec<String> {
    targets(known).iter().map(|target| target.get("__address__").unwrap().to_owned()).collect()
}

fn pod(name: &str, address: &str) -> Value {
    json!({
        "kind": "Pod",
        "metadata": {"name": name, "namespace": "n", "uid": name},
        "spec": {"containers": [{"name": "c", "ports": [{"containerPort": 80}]}]},
        "status": {"podIP": address},
    })
}

fn added(object: Value) -> Value {
    json!({"type": "ADDED", "object": object})
}

fn two_pods() -> Served {
    let pods = vec![pod("a", "10.0.0.1"), pod("b", "10.0.0.2")];
    Served { objects: BTreeMap::from([("pods".to_owned(), pods)]), ..Served::default() }
}

#[tokio::test]
async fn targets_outlive_the_api_server_and_follow_it_when_it_is_back() {
    let mut api = MockApi::start(two_pods()).await;
    let dependencies = quick();
    let discovery = start(&json!({"role": "pod"}), &api.url(), &dependencies);
    let mut known = discovery.known();
    wait_for(&mut known, "at first", |known| known.is_complete).await;
    assert_eq!(addresses(&known.borrow_and_update()), ["10.0.0.1:80", "10.0.0.2:80"]);

    api.stop().await;
    while dependencies.metrics.kubernetes_failures.get() < 3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert!(!known.has_changed().unwrap());

    // The watch goes on where it was, without another list.
    api.send([added(pod("c", "10.0.0.3")), json!({"type": "DELETED", "object": pod("a", "")})]);
    api.resume().await;
    wait_for(&mut known, "after a restart", |known| addresses(known) == ["10.0.0.2:80", "10.0.0.3:80"]).await;
    assert_eq!(api.lists("/api/v1/pods"), 1);
}

#[tokio::test]
async fn a_forgotten_version_is_listed_again() {
    let mut api = MockApi::start(two_pods()).await;
    let discovery = start(&json!({"role": "pod"}), &api.url(), &quick());
    let mut known = discovery.known();
    wait_for(&mut known, "at first", |known| addresses(known).len() == 2).await;
    api.stop().await;
    api.send([added(pod("c", "10.0.0.3")), json!({"type": "DELETED", "object": pod("b", "")})]);
    api.change(|served| served.oldest_version = 2);
    api.resume().await;
    wait_for(&mut known, "after the list", |known| addresses(known) == ["10.0.0.1:80", "10.0.0.3:80"]).await;
    assert_eq!(api.lists("/api/v1/pods"), 2);
}

#[tokio::test]
async fn targets_outlive_revoked_rights() {
    let mut api = MockApi::start(two_pods()).await;
    let dependencies = quick();
    let discovery = start(&json!({"role": "pod"}), &api.url(), &dependencies);
    let mut known = discovery.known();
    wait_for(&mut known, "at first", |known| addresses(known).len() == 2).await;
    api.stop().await;
    api.change(|served| served.forbidden.push("pods".to_owned()));
    api.resume().await;
    let failures = dependencies.metrics.kubernetes_failures.get();
    while dependencies.metrics.kubernetes_failures.get() < failures + 3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(addresses(&known.borrow_and_update()).len(), 2);
    api.send([added(pod("c", "10.0.0.3"))]);
    assert!(dependencies.shared.problems.current()[0].description.contains("no permission to list \"pods\""));
    assert!(discovery.errors()[0].contains("no permission to list \"pods\""));
    api.change(|served| served.forbidden.clear());
    wait_for(&mut known, "with rights", |known| addresses(known).len() == 3).await;
    while !dependencies.shared.problems.current().is_empty() {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

#[tokio::test]
async fn objects_are_listed_again_after_an_error_of_the_watch() {
    for code in [403, 500, 504] {
        let api = MockApi::start(Served { watch_error: Some(code), ..two_pods() }).await;
        let discovery = start(&json!({"role": "pod"}), &api.url(), &quick());
        let mut known = discovery.known();
        wait_for(&mut known, "at first", |known| addresses(known).len() == 2).await;
        api.send([added(pod("c", "10.0.0.3"))]);
        wait_for(&mut known, &format!("after {code}"), |known| addresses(known).len() == 3).await;
    }
}

#[tokio::test]
async fn an_overloaded_server_gets_no_further_list() {
    let api = MockApi::start(Served { watch_error: Some(429), ..two_pods() }).await;
    let dependencies = quick();
    let _discovery = start(&json!({"role": "pod"}), &api.url(), &dependencies);
    while dependencies.metrics.kubernetes_failures.get() < 3 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(api.lists("/api/v1/pods"), 1);
}

#[tokio::test]
async fn a_program_of_the_kubeconfig_makes_the_token_and_renews_it() {
    let mut api = MockApi::start(Served { token: Some("first"), ..two_pods() }).await;
    let folder = tempfile::tempdir().unwrap();
    let file = folder.path().join("config");
    let credential = folder.path().join("credential");
    let write_token =
        |token: &str| std::fs::write(&credential, json!({"status": {"token": token}}).to_string()).unwrap();
    write_token("first");
    let exec = json!({"apiVersion": "client.authentication.k8s.io/v1", "command": "cat", "args": [credential]});
    let kubeconfig = json!({
        "clusters": [{"name": "k", "cluster": {"server": api.url()}}],
        "users": [{"name": "k", "user": {"exec": exec}}],
        "contexts": [{"name": "k", "context": {"cluster": "k", "user": "k"}}],
        "current-context": "k",
    });
    std::fs::write(&file, kubeconfig.to_string()).unwrap();
    let discovery = crate::tests::start("kubernetes", &json!({"role": "pod", "kubeconfig_file": file}), "", &quick());
    let mut known = discovery.known();
    wait_for(&mut known, "at first", |known| addresses(known).len() == 2).await;
    api.stop().await;
    write_token("second");
    api.change(|served| served.token = Some("second"));
    api.send([added(pod("c", "10.0.0.3"))]);
    api.resume().await;
    wait_for(&mut known, "with the new token", |known| addresses(known).len() == 3).await;
}

#[tokio::test]
async fn jobs_share_lists_watches_and_groups() {
    let api = MockApi::start(two_pods()).await;
    let dependencies = quick();
    let discoveries: Vec<Discovery> =
        (0..5).map(|_| start(&json!({"role": "pod"}), &api.url(), &dependencies)).collect();
    for discovery in &discoveries {
        wait_for(&mut discovery.known(), "each", |known| addresses(known).len() == 2).await;
    }
    assert_eq!(api.lists("/api/v1/pods"), 1);
    let groups = |discovery: &Discovery| discovery.known().borrow().groups.clone();
    assert!(std::sync::Arc::ptr_eq(&groups(&discoveries[0]), &groups(&discoveries[4])));
    // Another entry with the same selection shares the watch.
    let later = start(&json!({"role": "pod", "attach_metadata": {"job": true}}), &api.url(), &dependencies);
    wait_for(&mut later.known(), "a later one", |known| addresses(known).len() == 2).await;
    assert_eq!(api.lists("/api/v1/pods"), 1);
}

#[tokio::test]
async fn what_an_earlier_discovery_found_stays_until_the_server_says_otherwise() {
    let mut api = MockApi::start(two_pods()).await;
    let dependencies = quick();
    let first = start(&json!({"role": "pod"}), &api.url(), &dependencies);
    wait_for(&mut first.known(), "at first", |known| addresses(known).len() == 2).await;
    api.stop().await;
    let second = start(&json!({"role": "pod"}), &api.url(), &dependencies);
    drop(first);
    let mut known = second.known();
    assert_eq!(addresses(&known.borrow()).len(), 2);
    api.send([json!({"type": "DELETED", "object": pod("b", "")})]);
    api.resume().await;
    wait_for(&mut known, "after the list", |known| addresses(known) == ["10.0.0.1:80"]).await;
}

#[tokio::test]
async fn pods_beyond_the_budget_are_a_problem_and_follow_when_there_is_room() {
    let api = MockApi::start(two_pods()).await;
    let budget = limits::Budget::new(limits::MemoryPurpose::Discovery, 1 << 20);
    let discovery = start(&json!({"role": "pod"}), &api.url(), &Dependencies { budget: budget.clone(), ..quick() });
    let mut known = discovery.known();
    wait_for(&mut known, "at first", |known| addresses(known).len() == 2).await;
    let rest = budget.reserve((1 << 20) - budget.used_bytes()).unwrap();
    api.send([added(pod("c", "10.0.0.3")), added(pod("a", "10.0.0.9"))]);
    wait_for(&mut known, "a change that fits", |known| addresses(known) == ["10.0.0.2:80", "10.0.0.9:80"]).await;
    assert!(discovery.errors()[0].contains("--memory.limit allows for discovery"));
    drop(rest);
    wait_for(&mut known, "with room", |known| addresses(known).len() == 3).await;
    assert!(discovery.errors().is_empty());
}

#[tokio::test]
async fn the_own_namespace_is_read_until_it_is_there() {
    let api = MockApi::start(two_pods()).await;
    let home = tempfile::tempdir().unwrap();
    let service_account = ServiceAccount { folder: home.path().to_owned(), ..ServiceAccount::default() };
    let sd_config = json!({"role": "pod", "namespaces": {"own_namespace": true}});
    let discovery = start(&sd_config, &api.url(), &Dependencies { service_account, ..quick() });
    wait_for(&mut discovery.known(), "an attempt", |known| known.is_complete).await;
    assert!(discovery.errors()[0].contains("own namespace"));
    std::fs::write(home.path().join("namespace"), "n").unwrap();
    wait_for(&mut discovery.known(), "the pods", |known| addresses(known).len() == 2).await;
    assert!(discovery.errors().is_empty());
}

fn objects_in(folder: &Path) -> Served {
    let mut served = Served::default();
    for entry in std::fs::read_dir(folder).unwrap() {
        let path = entry.unwrap().path();
        let Value::Array(items) = read_json(&path)["items"].take() else { panic!("{path:?}") };
        served.objects.insert(path.file_stem().unwrap().to_str().unwrap().to_owned(), items);
    }
    served
}

#[tokio::test]
async fn the_targets_are_those_of_prometheus() {
    let Some(folder) = recorded("kubernetes") else { return };
    let home = tempfile::tempdir().unwrap();
    std::fs::write(home.path().join("namespace"), "monitoring").unwrap();
    let service_account = ServiceAccount { folder: home.path().to_owned(), ..ServiceAccount::default() };
    let api = MockApi::start(objects_in(&folder.join("objects"))).await;
    for (name, case) in cases("kubernetes") {
        let rejected = case["requests"].as_array().into_iter().flatten().filter(|request| request["status"] == 403);
        let resource = |request: &Value| {
            let path = request["request"].as_str().unwrap().split('?').next().unwrap();
            path.split_once("/v1/").unwrap().1.to_owned()
        };
        let forbidden = rejected.map(resource).collect();
        api.change(|served| served.forbidden = forbidden);
        let dependencies = Dependencies { service_account: service_account.clone(), ..quick() };
        let discovery = start(&case["sd_config"], &api.url(), &dependencies);
        check_case(&discovery, &case, &name).await;
    }
}

#[tokio::test]
async fn changes_show_as_in_prometheus() {
    let Some(folder) = recorded("kubernetes") else { return };
    let changes = read_json(&folder.join("changes/changes.json"));
    let api = MockApi::start(objects_in(&folder.join("changes/objects"))).await;
    let dependencies = quick();
    let configs = changes["sd_configs"].as_object().unwrap();
    let mut all: Vec<_> = configs
        .iter()
        .map(|(name, config)| {
            let discovery = start(config, &api.url(), &dependencies);
            (name, (discovery.known(), discovery), expected(&changes["before"][name]))
        })
        .collect();
    let apply = |targets: &mut Vec<Labels>, change: &Value| {
        for removed in change["removed"].as_array().into_iter().flatten() {
            let removed = expected(&json!([removed])).remove(0);
            let at = targets.iter().position(|target| *target == removed).unwrap();
            targets.remove(at);
        }
        targets.extend(change["added"].as_array().into_iter().flatten().flat_map(|one| expected(&json!([one]))));
        targets.sort();
    };
    for (name, (known, _), expected) in &mut all {
        wait_for(known, name, |known| known.is_complete && targets(known) == *expected).await;
    }
    for step in changes["steps"].as_array().unwrap() {
        api.send(step["events"].as_array().unwrap().iter().cloned());
        for (name, (known, _), expected) in &mut all {
            apply(expected, &step["changes"][&**name]);
            // A running Prometheus misses some changes; one that starts then does not.
            let mut now = expected.clone();
            apply(&mut now, &step["not_noticed"][&**name]);
            let what = format!("{}: {name}", step["step"]);
            wait_for(known, &what, |known| targets(known) == now).await;
        }
    }
}
