use model::TenantId;
use std::sync::atomic::{AtomicI64, Ordering};
use std::time::Duration;

use axum::Router;
use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use cluster::{ClusterCommand, ClusterId, Feature, NodeId, ReplicatedState};
use futures::FutureExt;
use futures::future::BoxFuture;
use ha_pairs::Election;
use model::{Histogram, Labels, SampleValue};
use process::clock;
use remote_write::{SentItem, SentValue};
use tenants::{TenantConfig, Tenants};
use tower::ServiceExt;
use writer::testing::{ACCEPTED, replying};

use super::*;
use crate::{DistributorTenancy, Limits, Options};

/// A distributor with pairs and a rate of one sample per second, its status route, and the future that stops it.
fn distributor(has_leader: bool) -> (Arc<Distributor>, Router, BoxFuture<'static, ()>) {
    reporting_to(has_leader, Arc::default())
}

/// `newest` gets the newest sample that a report has named.
fn reporting_to(has_leader: bool, newest: Arc<AtomicI64>) -> (Arc<Distributor>, Router, BoxFuture<'static, ()>) {
    let cluster_labels = vec!["cluster".to_owned()];
    let replica_label = "__replica__".to_owned();
    let ha_pairs = Some(PairLabels { cluster_labels, replica_label, failover_timeout: DurationMs::secs(30) });
    let mut tenant = TenantConfig { ha_pairs, ..TenantConfig::default() };
    tenant.limits.max_samples_per_second = Some(1);
    let file = TenantsFile { enabled: true, tenants: [(TenantId::anonymous(), tenant)].into(), ..Default::default() };
    let writer = replying(|_| ACCEPTED, writer::Limits::default());
    let tenancy = DistributorTenancy::alone(Tenants::new(file));
    let distributor = Distributor::with_options(
        Arc::new(writer),
        Limits::default(),
        Options::default(),
        tenancy,
        &Process::default(),
    );

    let mut state = ReplicatedState::default();
    let cluster = ClusterId(1);
    state.apply(
        1,
        &ClusterCommand::CreateCluster { cluster, partition_count: 1, replication_factor: 1, bootstrap_ingesters: 1 },
    );
    state.apply(2, &ClusterCommand::EnableFeature { feature: Feature::HaPairs, seen: state.map().version() });
    let (publish, map) = watch::channel(Arc::new(state.map().clone()));
    let control_plane = Mutex::new((state, Election::default()));
    let leader = move |reports: Vec<ha_pairs::PairReport>| {
        for replica in reports.iter().flat_map(|report| &report.replicas) {
            newest.fetch_max(replica.newest.0, Ordering::SeqCst);
        }
        let (state, election) = &mut *control_plane.lock();
        let of_standbys = Vec::from_iter(reports.iter().flat_map(|report| report.sites.of_standbys.clone()));
        let mut reply = election.on_reports(state.map(), &NodeId::new("d").unwrap(), reports, Duration::ZERO);
        // The election would take a minute to find these.
        for progress in &mut reply {
            progress.discarded_sites.clone_from(&of_standbys);
        }
        if let Some(command) = election.next_command(state.map(), Duration::ZERO).filter(|_| has_leader) {
            state.apply(state.applied() + 1, &command);
            publish.send_replace(Arc::new(state.map().clone()));
        }
        futures::future::ready(reply).boxed()
    };
    let (status, stop) = distributor.serve_pairs(map, Box::new(leader), vec!["site".to_owned()]);
    (distributor, status, stop)
}

/// Sends a float, a histogram and an exemplar. Returns the status, and how many of each were written.
async fn send(distributor: &Arc<Distributor>, replica: &str) -> (u16, [u64; 3]) {
    let item = |name, value| {
        let labels = Labels::from_pairs([("__name__", name), ("__replica__", replica), ("cluster", "eu")]).unwrap();
        SentItem { labels, timestamp: clock::now().0, value }
    };
    let items = [
        item("h", SentValue::Sample(SampleValue::Histogram(Box::<Histogram>::default()))),
        item("m", SentValue::Sample(SampleValue::Float(1.0))),
        item("m", SentValue::Exemplar { labels: Labels::from_pairs([("id", "1")]).unwrap(), value: 1.0 }),
    ];
    let request = Request::post("/api/v1/write")
        .header(header::CONTENT_TYPE, "application/x-protobuf;proto=io.prometheus.write.v2.Request")
        .body(Body::from(remote_write::compress(&remote_write::encode_v2(&items, |_| None))));
    let response = distributor.router().oneshot(request.unwrap()).await.unwrap();
    let written = |kind| response.headers()[format!("x-prometheus-remote-write-{kind}-written")].to_str().unwrap();
    (response.status().as_u16(), ["samples", "histograms", "exemplars"].map(|kind| written(kind).parse().unwrap()))
}

#[tokio::test(flavor = "multi_thread")]
async fn samples_of_the_standby_count_as_written_but_not_for_the_rate() {
    let (distributor, _, _stop) = distributor(true);
    // The first request waits for the owner, unless the machine is very busy.
    if send(&distributor, "a").await.0 == 503 {
        assert_eq!(send(&distributor, "a").await, (204, [1; 3]));
    }
    for _ in 0..100 {
        assert_eq!(send(&distributor, "b").await, (202, [1; 3]));
    }
    assert_eq!(distributor.pairs.metrics.dropped.get(), 200);
    assert_eq!(send(&distributor, "a").await, (204, [1; 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn relabelling_comes_after_pairs() {
    let (distributor, _, _stop) = distributor(true);
    let rules =
        "{source_labels: [__name__, __replica__], regex: 'h;', action: drop}, {action: labeldrop, regex: cluster}";
    let file = format!("defaults: {{ha_pairs: {{enabled: true}}, metric_relabel_configs: [{rules}]}}");
    distributor.tenancy.tenants.set(Arc::new(config::tenants::parse_tenants(&file, "").unwrap()));
    if send(&distributor, "a").await.0 == 503 {
        assert_eq!(send(&distributor, "a").await, (204, [1; 3]));
    }
    assert_eq!(send(&distributor, "b").await, (202, [1; 3]));
    assert_eq!((distributor.pairs.metrics.dropped.get(), distributor.states.dropped.get()), (2, 1));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_node_that_stops_reports_the_last_sample_of_the_owner() {
    let newest = Arc::new(AtomicI64::default());
    let (distributor, _, stop) = reporting_to(true, newest.clone());
    send(&distributor, "a").await;
    // Between two regular reports.
    tokio::time::sleep(Duration::from_millis(200)).await;
    let last = clock::now();
    assert_eq!(send(&distributor, "a").await.0, 204);
    stop.await;
    assert!(newest.load(Ordering::SeqCst) >= last.0);
}

#[tokio::test(flavor = "multi_thread")]
async fn without_a_leader_a_new_pair_is_asked_to_retry() {
    let (distributor, _, _stop) = distributor(false);
    assert_eq!(send(&distributor, "a").await, (503, [0; 3]));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_shows_no_owner_once_pairs_are_off() {
    let (distributor, status, _stop) = distributor(true);
    let shows_owner = async || {
        let request = Request::get("/api/v1/status/pairs").body(Body::empty()).unwrap();
        let body = to_bytes(status.clone().oneshot(request).await.unwrap().into_body(), usize::MAX).await.unwrap();
        String::from_utf8_lossy(&body).contains(r#""replica":"a""#)
    };
    if send(&distributor, "a").await.0 == 503 {
        assert_eq!(send(&distributor, "a").await.0, 204);
    }
    assert!(shows_owner().await);
    let tenants = [(TenantId::anonymous(), TenantConfig::default())].into();
    distributor.tenancy.tenants.set(Arc::new(TenantsFile { enabled: true, tenants, ..Default::default() }));
    assert!(!shows_owner().await);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_site_that_the_leader_finds_discarded_raises_a_problem() {
    let (distributor, _, _stop) = distributor(true);
    send(&distributor, "a").await;
    let labels = [("__name__", "up"), ("__replica__", "b"), ("cluster", "eu"), ("site", "paris")];
    let value = SentValue::Sample(SampleValue::Float(1.0));
    let up = SentItem { labels: Labels::from_pairs(labels).unwrap(), timestamp: clock::now().0, value };
    let body = remote_write::compress(&remote_write::encode_v2(&[up], |_| None));
    let reported = async {
        loop {
            let request = Request::post("/api/v1/write")
                .header(header::CONTENT_TYPE, "application/x-protobuf;proto=io.prometheus.write.v2.Request");
            drop(distributor.router().oneshot(request.body(Body::from(body.clone())).unwrap()).await);
            let mut problems = distributor.pairs.health.own(clock::now()).into_iter();
            if let Some(listed) = problems.find(|listed| listed.problem.name == "NarthexPairDiscardsSite") {
                return listed.problem.description;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let description = timeout(Duration::from_secs(30), reported).await.unwrap();
    assert!(
        description.starts_with(r#"The HA pair "eu""#) && description.contains(r#"{site="paris"}"#),
        "{description}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn a_metric_with_its_own_cluster_label_raises_a_problem_that_names_the_label() {
    let (distributor, _, _stop) = distributor(true);
    let item = |name, cluster, timestamp| {
        let labels = Labels::from_pairs([("__name__", name), ("__replica__", "a"), ("cluster", cluster)]).unwrap();
        SentItem { labels, timestamp, value: SentValue::Sample(SampleValue::Float(1.0)) }
    };
    let reported = async {
        let mut at = clock::now().0 - 600_000;
        loop {
            at += 5000;
            let items = [item("up", "eu", at), item("health", "search", at)];
            let request = Request::post("/api/v1/write")
                .header(header::CONTENT_TYPE, "application/x-protobuf;proto=io.prometheus.write.v2.Request")
                .body(Body::from(remote_write::compress(&remote_write::encode_v2(&items, |_| None))));
            drop(distributor.router().oneshot(request.unwrap()).await);
            let mut problems = distributor.pairs.health.own(clock::now()).into_iter();
            if let Some(listed) = problems.find(|listed| listed.problem.name == "NarthexPairLabelCollision") {
                return listed.problem.description;
            }
            tokio::time::sleep(Duration::from_millis(100)).await;
        }
    };
    let description = timeout(Duration::from_secs(30), reported).await.unwrap();
    assert!(
        description.starts_with(r#"The HA pair "search""#) && description.contains(r#"own label "cluster""#),
        "{description}"
    );
}
