use std::collections::BTreeMap;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use batch::{Batch, SectionColumn};
use limits::{Memory, MemoryPlan};
use model::{Metadata, MetricType, SampleValue, SeriesId};
use process::clock;
use remote_write::{SentItem, SentValue};
use tenant_access::Caller;
use tower::ServiceExt;
use writer::testing::{ACCEPTED, replying};

use super::*;
use crate::content::WriteMessage;
use crate::tests::tenants::with_rules;
use crate::{Distributor, DistributorTenancy, Limits, Options};

const DROP_DEV: &str = "{source_labels: [env], regex: dev, action: drop}";
const WITHOUT_POD: &str = "{action: labeldrop, regex: pod}";

/// A distributor, and what its replica has got.
struct Server {
    distributor: Arc<Distributor>,
    process: Process,
    stored: Arc<Mutex<Vec<String>>>,
}

impl Server {
    fn new(rules: &str, bytes_max: usize) -> Server {
        let stored = Arc::<Mutex<Vec<String>>>::default();
        let lines = stored.clone();
        let defined = Mutex::new(BTreeMap::<SeriesId, Labels>::new());
        let take = move |batch: &Batch| {
            let mut lines = lines.lock();
            let mut labels = defined.lock();
            for column in batch.sections().flat_map(|section| section.columns()) {
                match column {
                    SectionColumn::Definitions(all) => labels.extend(all.map(|d| (d.id, d.labels.to_labels()))),
                    SectionColumn::Floats(all) => {
                        all.for_each_run(|id, run| lines.extend(run.map(|_| labels[&id].to_string())))
                    }
                    SectionColumn::Histograms(all) => lines.extend(all.map(|h| format!("histogram {}", labels[&h.id]))),
                    SectionColumn::Exemplars(all) => lines.extend(all.map(|e| format!("exemplar {}", labels[&e.id]))),
                    SectionColumn::Metadata(all) => lines.extend(all.map(|family| format!("family {}", family.name))),
                }
            }
            ACCEPTED
        };
        let writer = Arc::new(replying(take, writer::Limits::default()));
        let process =
            Process::new(Memory::new(MemoryPlan::default().with_part(MemoryPurpose::RelabelledSeries, bytes_max)));
        let tenancy = DistributorTenancy::default();
        tenancy.tenants.set(with_rules(rules));
        let distributor = Distributor::with_options(writer, Limits::default(), Options::default(), tenancy, &process);
        Server { distributor, process, stored }
    }

    /// Returns the status, the written counts and the text of the response.
    async fn send(&self, tenant: &str, message: WriteMessage, items: &[SentItem]) -> String {
        let gauge =
            |name: &str| (name == "m").then(|| Metadata { metric_type: MetricType::Gauge, ..Metadata::default() });
        let (proto, body) = match message {
            WriteMessage::V1 => ("prometheus.WriteRequest", remote_write::encode_v1(items)),
            WriteMessage::V2 => ("io.prometheus.write.v2.Request", remote_write::encode_v2(items, gauge)),
        };
        let request = Request::post("/api/v1/write")
            .header(header::CONTENT_TYPE, format!("application/x-protobuf;proto={proto}"))
            .extension(Caller::for_tests(&[tenant], false))
            .body(Body::from(remote_write::compress(&body)));
        let (head, body) = self.distributor.router().oneshot(request.unwrap()).await.unwrap().into_parts();
        let written = |kind| head.headers.get(format!("x-prometheus-remote-write-{kind}-written"))?.to_str().ok();
        let written = Vec::from_iter(["samples", "histograms", "exemplars"].into_iter().filter_map(written));
        let text = to_bytes(body, 10_000).await.unwrap();
        format!("{} {} {}", head.status.as_u16(), written.join(" "), String::from_utf8_lossy(&text)).trim().to_owned()
    }

    /// Sends a float of each series, and returns what is stored.
    async fn floats(&self, tenant: &str, series: &[&str]) -> Vec<String> {
        let items = Vec::from_iter(series.iter().map(|series| float(series)));
        assert_eq!(self.send(tenant, WriteMessage::V1, &items).await, "204");
        self.take_stored()
    }

    fn take_stored(&self) -> Vec<String> {
        let mut lines = Vec::from_iter(self.stored.lock().drain(..).map(|line| line.replace(['"', ' '], "")));
        lines.sort();
        lines
    }

    fn problems(&self) -> Vec<Problem> {
        self.process.health.own(clock::now()).into_iter().map(|listed| listed.problem).collect()
    }

    fn remembered_bytes(&self) -> usize {
        self.process.memory.budget(MemoryPurpose::RelabelledSeries).used_bytes()
    }
}

/// `series` is a name and labels, such as `m a=1 b=2`.
fn item(series: &str, value: SentValue) -> SentItem {
    let labels = series.split(' ').map(|word| word.split_once('=').unwrap_or(("__name__", word)));
    SentItem { labels: Labels::from_pairs(labels).unwrap(), timestamp: clock::now().0, value }
}

fn float(series: &str) -> SentItem {
    item(series, SentValue::Sample(SampleValue::Float(1.0)))
}

/// A float with an exemplar, and a histogram.
fn one_of_each(labels: &str) -> [SentItem; 3] {
    let exemplar = SentValue::Exemplar { labels: Labels::from_pairs([("pod", "kept")]).unwrap(), value: 1.0 };
    let histogram = SentValue::Sample(SampleValue::Histogram(Box::default()));
    [float(&format!("m {labels}")), item(&format!("m {labels}"), exemplar), item(&format!("h {labels}"), histogram)]
}

#[tokio::test(flavor = "multi_thread")]
async fn all_items_of_a_series_follow_it_and_dropped_ones_count_as_written() {
    let kept = ["exemplar{__name__=m,env=prod}", "histogram{__name__=h,env=prod}", "{__name__=m,env=prod}"];
    // Results are the same whether they are new, cached, or do not fit into the cache.
    for bytes_max in [1 << 20, 0] {
        for (message, both, only_dropped) in
            [(WriteMessage::V1, "204", "204"), (WriteMessage::V2, "204 2 2 2", "204 1 1 1")]
        {
            let server = Server::new(&format!("{DROP_DEV}, {WITHOUT_POD}"), bytes_max);
            let items = [one_of_each("env=dev"), one_of_each("env=prod pod=a")].concat();
            for round in 0..2 {
                assert_eq!(server.send("anonymous", message, &items).await, both);
                let (families, stored): (Vec<_>, Vec<_>) =
                    server.take_stored().into_iter().partition(|l| l == "familym");
                assert_eq!(stored, kept);
                assert_eq!(families.len(), usize::from(message == WriteMessage::V2 && round == 0));
            }
            assert_eq!(server.send("anonymous", message, &items[..3]).await, only_dropped);
            assert_eq!((server.take_stored(), server.problems()), (vec![], vec![]));
            assert_eq!(server.distributor.states.dropped.get(), 6);
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_series_that_loses_its_name_is_rejected_and_one_without_labels_is_dropped() {
    let server = Server::new("{action: labeldrop, regex: __name__}", 1 << 20);
    for _ in 0..2 {
        let response = server.send("anonymous", WriteMessage::V2, &[float("a"), float("b job=j")]).await;
        assert!(
            response.starts_with(r#"400 1 0 0 metric_relabel_configs leave {__name__="b", job="j"} or"#),
            "{response}"
        );
    }
    server.distributor.tenancy.tenants.set(with_rules("{action: labelmap, regex: 'job(.*)'}"));
    assert_eq!(server.floats("anonymous", &["a", "b job=j", "job=nameless"]).await, ["{__name__=a}"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_rules_and_dropped_samples_use_none_of_its_rate() {
    let server = Server::new("", 1 << 20);
    let a = format!("{{max_samples_per_second: 1, metric_relabel_configs: [{DROP_DEV}]}}");
    let file = config::tenants::parse_tenants(&format!("{{enabled: true, tenants: {{a: {a}, b: {{}}}}}}"), "");
    server.distributor.tenancy.tenants.set(Arc::new(file.unwrap()));
    for _ in 0..3 {
        assert_eq!(server.floats("a", &["m env=dev"; 100]).await, [""; 0]);
        assert_eq!(server.floats("b", &["m env=dev"]).await, ["{__name__=m,env=dev}"]);
    }
    assert!(server.process.metrics.encode().contains("tenant_relabel_dropped_samples_total{tenant=\"a\"} 300\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_reload_forgets_the_results() {
    let server = Server::new(DROP_DEV, 1 << 20);
    let sent = ["m env=dev pod=a"];
    assert_eq!(server.floats("anonymous", &sent).await, [""; 0]);
    for (rules, stored, bytes) in [(WITHOUT_POD, "{__name__=m,env=dev}", 83), ("", "{__name__=m,env=dev,pod=a}", 0)] {
        server.distributor.tenancy.tenants.set(with_rules(rules));
        assert_eq!(server.floats("anonymous", &sent).await, [stored]);
        assert_eq!(server.remembered_bytes(), bytes);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn series_that_take_turns_are_mixed_and_one_that_succeeds_another_is_not() {
    for (requests, mixed) in [
        (&[&["m pod=a", "m pod=b", "n pod=a", "n pod=b", "o pod=a"][..]][..], &["m", "n"][..]),
        (&[&["m pod=a"], &["m pod=b"], &["m pod=a"]], &["m"]),
        (&[&["m"], &["m pod=b"], &["m"]], &["m"]),
        (&[&["m pod=a"], &["m"], &["m pod=a"]], &["m"]),
        (&[&["m pod=a"], &["m pod=a"], &["m pod=b"], &["m pod=b"], &["m"], &["m"]], &[]),
        (&[&["m env=dev pod=a", "m env=dev pod=b"], &["m env=dev pod=a", "m env=dev pod=b"]], &[]),
    ] {
        let server = Server::new(&format!("{WITHOUT_POD}, {DROP_DEV}"), 1 << 20);
        for request in requests {
            server.floats("anonymous", request).await;
        }
        let problems = server.problems();
        assert_eq!(Vec::from_iter(problems.iter().map(|problem| &problem.subject)), mixed, "{requests:?}");
        assert!(problems.iter().all(|problem| problem.description.contains("and others become {__name__=")));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn results_stay_within_their_budget_and_those_of_ended_series_are_forgotten() {
    let server = Server::new(WITHOUT_POD, 10 * 83);
    let send = async |n: i32| {
        let stored = server.floats("anonymous", &[&format!("m n={n} pod=a")]).await;
        assert_eq!(stored, [format!("{{__name__=m,n={n}}}")]);
    };
    for n in 0..20 {
        send(n).await;
    }
    assert_eq!(server.remembered_bytes(), 10 * 83);
    let rules = server.distributor.relabelling.rules_of(&TenantId::anonymous()).unwrap().unwrap();
    rules.known.write().forget_unused();
    for n in [7, 3] {
        send(n).await;
    }
    server.distributor.relabelling.forget_ended(clock::now() + FORGET_PERIOD);
    assert_eq!(server.remembered_bytes(), 2 * 83);
    for n in [3, 7, 19] {
        send(n).await;
    }
    assert_eq!(server.remembered_bytes(), 3 * 83);
}

#[tokio::test(flavor = "multi_thread")]
async fn rules_see_the_tenant_and_one_that_drops_all_its_series_is_a_problem() {
    let server = Server::new("", 1 << 20);
    let rules = "{source_labels: [__meta_tenant_id], regex: shop, action: keep}, \
                 {source_labels: [__meta_tenant_id], target_label: team}";
    let file =
        format!("{{enabled: true, defaults: {{metric_relabel_configs: [{rules}]}}, tenants: {{shop: {{}}, b: {{}}}}}}");
    server.distributor.tenancy.tenants.set(Arc::new(config::tenants::parse_tenants(&file, "").unwrap()));
    assert_eq!(server.floats("shop", &["m"]).await, ["{__name__=m,team=shop}"]);
    assert_eq!(server.problems(), []);
    assert_eq!(server.floats("b", &["m __meta_tenant_id=shop"]).await, [""; 0]);
    assert_eq!(server.problems()[0].name, "NarthexAllSeriesDropped");
}
