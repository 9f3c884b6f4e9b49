use axum::body::{Body, to_bytes};
use axum::http::Request;
use batch::Batch;
use futures::FutureExt;
use model::{DurationMs, TenantId};
use process::{Process, clock};
use replication::GroupEntry;
use replication::replica::{NotNow, PushReply};
use role_api::RpcFuture;
use tenant_access::Caller;
use tenants::Tenants;
use tower::ServiceExt;
use writer::testing::{ACCEPTED, PushOnly, alone};

use super::*;
use crate::{DistributorTenancy, Limits, Options};

/// One of three distributors. The replica rejects the batches of the tenant `down`.
fn distributor() -> Arc<Distributor> {
    let file = "enabled: true
defaults: {max_samples_per_second: 1}
tenants:
  p: {metric_relabel_configs: [{source_labels: [__name__], regex: noise, action: drop}]}
  a: {route_values: [shop], metric_relabel_configs: [{source_labels: [__name__], regex: debug, action: drop}]}
  b: {route_values: [search]}
  down: {route_values: [down]}";
    let tenants = Tenants::new(config::tenants::parse_tenants(file, "").unwrap());
    let push = |_: GroupEntry, batch: Batch| -> RpcFuture<PushReply> {
        let reply = if batch.tenant().to_string() == "down" { PushReply::NotNow(NotNow::Unfilled) } else { ACCEPTED };
        std::future::ready(Ok(reply)).boxed()
    };
    let writer = Arc::new(alone(Arc::new(PushOnly(push)), writer::Limits::default()));
    let tenancy = DistributorTenancy { receivers: Arc::new(|| 3), ..DistributorTenancy::alone(tenants) };
    Distributor::with_options(writer, Limits::default(), Options::default(), tenancy, &Process::default())
}

fn lines(metric: &str, namespace: &str, count: usize, at: TimestampMs) -> String {
    String::from_iter((0..count).map(|n| format!("{metric}{{namespace=\"{namespace}\",n=\"{n}\"}} 1 {}\n", at.0)))
}

async fn push(distributor: &Arc<Distributor>, lines: &[String]) -> (u16, String) {
    let caller = Caller::for_tests(&["p"], false).routing_by(Some("namespace".into()));
    let request = Request::post("/api/v1/import/prometheus").extension(caller).body(Body::from(lines.concat()));
    let response = distributor.router().oneshot(request.unwrap()).await.unwrap();
    let status = response.status().as_u16();
    (status, String::from_utf8(to_bytes(response.into_body(), 10_000).await.unwrap().to_vec()).unwrap())
}

fn rejections(distributor: &Distributor, tenant: &str) -> Vec<String> {
    let connections = distributor.tenancy.writes.connections(&TenantId::new(tenant).unwrap());
    connections.into_iter().flat_map(|connection| connection.refusals.into_keys()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_excess_of_one_tenant_is_rejected_for_good_and_recorded_only_there() {
    let distributor = distributor();
    let at = clock::now();
    for (metric, count) in [("debug", 400), ("noise", 299), ("last", 2)] {
        assert_eq!(push(&distributor, &[lines(metric, "shop", count, at)]).await.0, 204, "{metric}");
    }
    let (status, text) = push(&distributor, &[lines("m", "shop", 5, at), lines("debug", "search", 65, at)]).await;
    let why = "5 samples rejected: tenant \"a\" is above its max_samples_per_second of 1 (65 samples of the request are stored)\n";
    assert_eq!((status, text.as_str()), (400, why));
    let problems = distributor.tenancy.writes.problems(&distributor.tenancy.tenants.current());
    let problems = Vec::from_iter(problems.iter().map(|problem| (problem.subject.as_str(), problem.severity)));
    assert_eq!(problems, [("a", health::Severity::Warning)]);
    assert_eq!(
        ["a", "b", "p"].map(|tenant| rejections(&distributor, tenant).join(" ")),
        ["max_samples_per_second", "", ""]
    );

    assert_eq!(push(&distributor, &[lines("m", "other", 300, at)]).await.0, 204);
    let (status, text) = push(&distributor, &[lines("more", "other", 1, at), lines("more", "search", 60, at)]).await;
    assert!(status == 400 && text.contains("tenant \"p\"") && text.contains("(60 samples of"), "{text}");
    assert_eq!(push(&distributor, &[lines("m", "search", 15, at)]).await.0, 204, "the token's tenant stalls nobody");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_backlog_within_the_limit_is_stored_however_fast_and_often_it_is_sent() {
    let distributor = distributor();
    let now = clock::now();
    for minutes in (1..=30).rev() {
        let backlog = lines("m", "shop", 60, now - DurationMs::mins(minutes));
        assert_eq!(
            push(&distributor, &[backlog.clone(), lines("m", "down", 1, now - DurationMs::mins(minutes))]).await.0,
            503
        );
        assert_eq!(push(&distributor, &[backlog]).await, (204, String::new()));
    }
    for (metric, count, status) in [("burst", 239, 204), ("last", 1, 204), ("more", 1, 400)] {
        assert_eq!(push(&distributor, &[lines(metric, "shop", count, now - DurationMs::mins(9))]).await.0, status);
    }
    let report = distributor.tenancy.writes.report();
    assert!(report[&TenantId::new("p").unwrap()].unavailable_age.is_some(), "rulers learn that the sender is held up");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_tenant_gets_its_burst_once_however_its_requests_are_spread() {
    let team = TenantId::new("a").unwrap();
    let at = clock::now();
    for spread in [[300, 0, 0], [100, 100, 100], [1, 49, 250]] {
        let nodes = [(); 3].map(|()| distributor());
        for ((node, count), metric) in nodes.iter().zip(spread).zip(["x", "y", "z"]) {
            let earlier = lines(metric, "shop", 1, at - DurationMs::mins(1));
            assert_eq!(push(node, &[earlier, lines(metric, "shop", count, at)]).await, (204, String::new()));
        }
        let reports = [&nodes[0], &nodes[1]].map(|node| node.tenancy.writes.report());
        nodes[2].tenancy.writes.add_routed_elsewhere(&team, reports.iter());
        assert_eq!(push(&nodes[2], &[lines("more", "shop", 1, at)]).await.0, 400, "{spread:?}");
        assert_eq!(push(&nodes[2], &[lines("more", "shop", 57, at - DurationMs::mins(1))]).await.0, 204);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_that_is_stored_and_sent_again_counts_once_on_every_node() {
    let team = TenantId::new("a").unwrap();
    let at = clock::now();
    let nodes = [(); 3].map(|()| distributor());
    let exchange = || {
        let reports = nodes.each_ref().map(|node| node.tenancy.writes.report());
        nodes.iter().for_each(|node| node.tenancy.writes.add_routed_elsewhere(&team, reports.iter()));
    };
    for metric in ["first", "second", "third"] {
        let request = [lines(metric, "shop", 100, at)];
        for (node, has_reports) in [(0, false), (0, false), (1, false), (2, true), (0, true)] {
            if has_reports {
                exchange();
            }
            assert_eq!(push(&nodes[node], &request).await, (204, String::new()), "{metric} on {node}");
        }
    }
    for node in &nodes {
        assert_eq!(push(node, &[lines("more", "shop", 1, at)]).await.0, 400);
    }
}
