//! The loops of dashboards' panels. They pay for selectors, series and points, and read few samples.

use std::hint::black_box;
use std::path::Path;
use std::sync::Arc;

use batch::{Batch, BatchBuilder, BatchHeader};
use disk::SimDisk;
use head::{Head, Limits, Order};
use model::{Labels, SeriesId, TenantId, TimeRange, TimestampMs};
use storage::{SelectRequest, Shard, WantedLabels, WantedSamples};

use crate::loops::{counter, evaluate};

pub(crate) const PODS: u64 = 400;
pub(crate) const POINTS: u64 = 10_000;
/// Metrics of each pod in the head.
const METRICS: u64 = 20;

/// Labels as long and as many as those of a container.
fn labels_of(metric: &str, pod: u64) -> Labels {
    Labels::from_pairs([
        ("__name__", metric),
        ("container", "main"),
        ("id", &format!("/pods.slice/pod-{:032x}.slice/main.scope", pod * 0x9e37_79b9)),
        ("image", "registry.example/app:1.2.3"),
        ("job", "agent"),
        ("namespace", &format!("ns-{}", pod % 20)),
        ("node", &format!("node-{}", pod % 10)),
        ("pod", &format!("app-{pod}")),
        ("site", "a"),
    ])
    .expect("names are unique")
}

/// A head with one sample of each metric of each pod.
fn head() -> Arc<Head> {
    let limits = Limits::default();
    let partition_count = limits.partition_count;
    let (head, _) = Head::open(Arc::new(SimDisk::new()), Path::new("/data"), limits).expect("the disk is empty");
    let tenant = TenantId::anonymous();
    for metric in 0..METRICS {
        let mut builder = BatchBuilder::new();
        for pod in 0..PODS {
            let labels = labels_of(&format!("m{metric}"), pod);
            let id = SeriesId::compute(&tenant, &labels, &mut Vec::new());
            builder.define(id.partition(partition_count), id, labels.as_packed());
            builder.push(id.partition(partition_count), id, 1, 1.0);
        }
        let seq = metric + 1;
        let mut bytes = Vec::new();
        builder.finish(BatchHeader { group: 1, generation: 1, writer: 1, seq }, &tenant, &mut bytes);
        let batch = Batch::parse(bytes.into()).expect("the batch is good");
        head.apply(seq, &batch, &head.check(&batch).expect("it defines its series")).expect("the disk has room");
    }
    Arc::new(head)
}

/// Reads `expected` series from the head, `times` times.
fn select(selector: &str, expected: u64, times: u64) {
    let head = head();
    let request = SelectRequest {
        tenant: TenantId::anonymous(),
        range: TimeRange::new(TimestampMs(0), TimestampMs(2)),
        matchers: promql::parse_selector(selector).expect("the selector parses"),
        shard: Shard::ALL,
        samples: WantedSamples::All,
        labels: WantedLabels::All,
        series_max: usize::MAX,
        deadline: None,
        sources: None,
        narrowed_by: Vec::new(),
        cut: None,
    };
    for _ in 0..times {
        let mut selection = head.select(&request, Order::Id).expect("there is no limit");
        let batches = std::iter::from_fn(|| selection.next_batch().expect("no chunk is sealed"));
        assert_eq!(batches.flatten().count() as u64, expected);
    }
}

pub(crate) fn select_one(rounds: u64) {
    select(r#"m1{site="a", job="agent", pod="app-7", container!=""}"#, 1, rounds * PODS);
}

pub(crate) fn select_many(rounds: u64) {
    select(r#"m1{site="a", job="agent", node=~"node-[0-9]+", container!=""}"#, PODS, rounds);
}

pub(crate) fn join_pods(rounds: u64) {
    let of_pod = |pod| ["memory_bytes", "pod_info"].map(|metric| (labels_of(metric, pod), pod + 1));
    let pairs = |labels: &Labels, seed| counter(&Vec::from_iter(labels.iter().map(|l| (l.name, l.value))), seed);
    let series: Vec<_> = (0..PODS).flat_map(of_pod).map(|(labels, seed)| pairs(&labels, seed)).collect();
    let text = "sum by (namespace) (memory_bytes * on (site, namespace, pod) group_left () \
                topk by (site, namespace, pod) (1, max by (site, namespace, pod) (pod_info)))";
    evaluate(text, &series, 1, rounds);
}

/// Each value comes twice, and every other is whole.
pub(crate) fn write_points(rounds: u64) {
    let point =
        |n: u64| (TimestampMs(1_700_000_000_000 + n as i64 * 30_000), (n / 2) as f64 / (1 + n / 2 % 2 * 6) as f64);
    let mut out = Vec::new();
    for _ in 0..rounds {
        out.clear();
        json::put_points(&mut out, (0..POINTS).map(point));
        black_box(&out);
    }
}
