//! What `targets` adds to Prometheus' response, and who may see it.

use std::sync::Arc;

use axum::Extension;
use axum::body::Body;
use axum::http::Request;
use http_body_util::BodyExt;
use querier::{ApiOptions, DroppedTarget};
use serde_json::{Value, json};
use target_status::{JobStatus, ScrapeErrorKind};
use tenant_access::Caller;
use tower::ServiceExt;

use crate::store::MemoryStore;
use crate::{labels, router_of, scraping_process};

#[derive(Clone, Copy, PartialEq)]
enum Client {
    Operator,
    Tenant,
    /// In an operator's browser.
    ForeignPage,
}

async fn get(client: Client, route: &str) -> Value {
    let mut process = scraping_process();
    let details = &mut process.targets.active[2].details;
    details.last_error_kind = Some(ScrapeErrorKind::WebPage);
    details.last_response = Some("<secret>".to_owned());
    let job = JobStatus { discovery_errors: vec!["/etc/secret".to_owned()], ..JobStatus::default() };
    process.targets.jobs.insert("a".to_owned(), job);
    let dropped = |n: u32| DroppedTarget {
        discovered_labels: labels(&[("pod", &format!("Pod-{n}"))]),
        scrape_pool: "x".to_owned(),
        relabel_rule: None,
    };
    process.targets.dropped = (0..30).map(dropped).collect();
    let caller = Caller::for_tests(&["anonymous"], client != Client::Tenant);
    let router = router_of(MemoryStore::default(), ApiOptions::default(), &Arc::new(process)).layer(Extension(caller));
    let mut request = Request::get(format!("/api/v1/{route}"));
    if client == Client::ForeignPage {
        request = request.header("origin", "http://other.example");
    }
    let response = router.oneshot(request.body(Body::empty()).unwrap()).await.unwrap();
    serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
}

#[tokio::test]
async fn only_operators_who_ask_see_responses_and_errors_of_discovery() {
    let data = &get(Client::Operator, "targets?details=true").await["data"];
    assert_eq!(data["activeTargets"][0]["details"], json!({"lastErrorKind": "webPage"}), "the admin API is off");
    assert_eq!(data["jobs"]["a"]["discoveryErrors"], json!(["/etc/secret"]));
    for client in [Client::Tenant, Client::ForeignPage] {
        let data = &get(client, "targets?details=true").await["data"];
        assert_eq!(data["activeTargets"][0]["details"], json!({"lastErrorKind": "webPage"}));
        assert_eq!(data["jobs"]["a"]["discoveryErrors"], json!(["Discovery fails. An operator can see why."]));
        assert_eq!(get(client, "next_scrape?scrapePool=x&labels=%7B%7D").await["errorType"], "forbidden");
    }
    let plain = get(Client::Operator, "targets").await.to_string();
    assert!(["details", "jobs", "droppedMatches"].iter().all(|member| !plain.contains(member)), "{plain}");
    let closed = get(Client::Operator, "next_scrape?scrapePool=x&labels=%7B%7D").await;
    assert_eq!(closed["error"], "admin APIs disabled: the next scrape needs --web.enable-admin-api");
}

#[tokio::test]
async fn a_tenant_gets_only_the_counts_of_dropped_targets() {
    let counts = get(Client::Operator, "targets").await["data"]["droppedTargetCounts"].take();
    for route in ["targets", "targets?state=dropped&droppedLimit=5"] {
        let data = &get(Client::Tenant, route).await["data"];
        assert_eq!((&data["droppedTargets"], &data["droppedTargetCounts"]), (&json!([]), &counts));
    }
}

#[tokio::test]
async fn dropped_targets_come_in_pages() {
    for (parameters, pods, matches) in [
        ("droppedLimit=2", "Pod-0 Pod-1", 30),
        ("droppedLimit=2&droppedOffset=29", "Pod-29", 30),
        ("droppedOffset=9999999999", "", 30),
        ("droppedSearch=x+POD%3Dpod-2+-pod-21&droppedOffset=1&droppedLimit=2", "Pod-20 Pod-22", 10),
        ("droppedSearch=nothing", "", 0),
    ] {
        let data = &get(Client::Operator, &format!("targets?state=dropped&{parameters}")).await["data"];
        let found = data["droppedTargets"].as_array().unwrap().iter();
        let found = Vec::from_iter(found.map(|target| target["discoveredLabels"]["pod"].as_str().unwrap()));
        assert_eq!((found.join(" ").as_str(), &data["droppedMatches"]), (pods, &json!(matches)), "{parameters}");
    }
    for parameters in ["droppedLimit=-1", "droppedOffset=x", &format!("droppedSearch={}", "x".repeat(1025))] {
        assert_eq!(get(Client::Tenant, &format!("targets?{parameters}")).await["errorType"], "bad_data");
    }
}

#[tokio::test]
async fn dropped_targets_are_filtered_by_terms() {
    let filtered = async |terms: &str| {
        get(Client::Operator, &format!("targets?state=dropped&droppedFilter={}", harness::percent(terms))).await
    };
    for (terms, matches) in [
        (r#"[["POD","equal","pod-2",false]]"#, 1),
        (r#"[["pod","prefix","pod-2",false],["","contains","D-21",true]]"#, 10),
        (r#"[["pod","regex","pod-1|pod-2.",true]]"#, 19),
        (r#"[["job","equal","x",false],["zone","equal","",false]]"#, 30),
        (r#"[["zone","prefix","",false]]"#, 0),
    ] {
        assert_eq!(filtered(terms).await["data"]["droppedMatches"], matches, "{terms}");
    }
    let too_many = format!("[{}]", [r#"["a","equal","",false]"#; 17].join(","));
    for terms in ["pod", r#"[["a","like","",false]]"#, r#"[["a","regex","(",false]]"#, &too_many] {
        assert_eq!(filtered(terms).await["errorType"], "bad_data", "{terms}");
    }
}
