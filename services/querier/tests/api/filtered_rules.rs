//! The responses about rules are the same whether or not the rulers apply their filter.

use std::sync::Arc;

use axum::body::Body;
use axum::http::Request;
use axum::{Extension, Router};
use http_body_util::BodyExt;
use model::DurationMs;
use querier::ApiOptions;
use rules::{Alert, AlertState, AlertingStatus, GroupStatus, RuleHealth, RuleStatus, TimeNs};
use serde_json::Value;
use tenant_access::Caller;
use tower::ServiceExt;

use crate::sources::FakeProcess;
use crate::store::MemoryStore;
use crate::{labels, router_of};

/// A recording rule, or an alerting rule with up to three alerts, of which the second fires.
fn rule(n: usize) -> RuleStatus {
    let alert = |at: usize| Alert {
        state: if at == 1 { AlertState::Firing } else { AlertState::Pending },
        ..Alert::new(labels(&[("n", &at.to_string())]), Default::default(), 1.0, TimeNs(0))
    };
    let zero = DurationMs::ZERO;
    let alerts = (0..n % 5).map(alert).collect();
    RuleStatus {
        name: format!("r{}", n % 7),
        query: "up".into(),
        labels: [("team".to_owned(), format!("t{}", n % 3))].into(),
        health: RuleHealth::Unknown,
        last_error: None,
        timing: None,
        alerting: (n % 5 < 4).then(|| AlertingStatus {
            for_duration: zero,
            keep_firing_for: zero,
            annotations: [].into(),
            alerts,
        }),
        empty_selectors: Vec::new(),
        diagnosis: None,
    }
}

fn router(ignores_rule_filter: bool, tenants: &[&str]) -> Router {
    let group = |n: usize| {
        Arc::new(GroupStatus {
            file: format!("f{}", n / 4),
            name: format!("g{}", n % 4),
            interval: DurationMs::mins(1),
            limit: 0,
            source_tenants: Vec::new(),
            timing: None,
            rules: (2 * n..2 * n + n % 4).map(rule).collect(),
        })
    };
    let process = FakeProcess { groups: (0..12).map(group).collect(), ignores_rule_filter, ..FakeProcess::default() };
    router_of(MemoryStore::default(), ApiOptions::default(), &Arc::new(process))
        .layer(Extension(Caller::for_tests(tenants, true)))
}

async fn get(router: &Router, route: &str) -> Value {
    let request = Request::get(format!("/api/v1/{route}")).body(Body::empty()).unwrap();
    let response = router.clone().oneshot(request).await.unwrap();
    assert_eq!(response.status(), 200, "{route}");
    serde_json::from_slice(&response.into_body().collect().await.unwrap().to_bytes()).unwrap()
}

#[tokio::test]
async fn all_pages_of_rules_are_those_of_a_ruler_that_sends_everything() {
    let filters = [
        "",
        "type=alert",
        "type=record",
        "exclude_alerts=true",
        "rule_name[]=r2",
        "rule_group[]=g3&file[]=f1",
        "match[]=%7Bteam=%22t1%22%7D",
    ];
    for tenants in [&["anonymous"][..], &["a", "b"]] {
        let [plain, filtering] = [true, false].map(|ignores| router(ignores, tenants));
        assert_eq!(get(&plain, "alerts").await, get(&filtering, "alerts").await);
        for (filter, limit) in filters.iter().flat_map(|filter| [1, 2, 100].map(|limit| (filter, limit))) {
            let mut token = Some(String::new());
            while let Some(start) = token {
                let route = format!("rules?{filter}&group_limit={limit}&group_next_token={start}");
                let page = get(&plain, &route).await;
                assert_eq!(get(&filtering, &route).await, page, "{route}");
                assert!(page["data"]["groups"][0].is_object(), "{route}");
                token = page["data"]["groupNextToken"].as_str().map(str::to_owned);
            }
        }
    }
}

#[tokio::test]
async fn the_count_of_firing_alerts_is_that_of_the_list() {
    let router = router(false, &["a", "b"]);
    let list = get(&router, "alerts").await;
    let alerts = list["data"]["alerts"].as_array().unwrap();
    let firing = alerts.iter().filter(|alert| alert["state"] == "firing").count();
    assert!((1..alerts.len()).contains(&firing));
    assert_eq!(get(&router, "alerts?only=count").await["data"], serde_json::json!({ "firing": firing }));
}
