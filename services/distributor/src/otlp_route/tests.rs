//! OTLP from the HTTP request to the batches, with a replica that keeps what it gets.

mod recorded;
mod responses;

use std::collections::BTreeMap;
use std::io::Write;

use axum::body::{Body, to_bytes};
use axum::http::header;
use batch::{Batch, SectionColumn};
use flate2::Compression;
use flate2::write::{GzEncoder, ZlibEncoder};
use limits::{Memory, MemoryPlan, MemoryPurpose};
use model::{Labels, SampleValue, SeriesId};
use serde_json::{Value, json};
use tower::ServiceExt;
use writer::testing::{ACCEPTED, replying};

use super::encoding::{JSON, PROTOBUF};
use super::*;
use crate::{Limits, Options};

/// The time of the samples in these tests, and that of the first recorded ones.
const AT_MS: i64 = 1_700_000_400_000;

#[derive(Default)]
struct Stored {
    labels: BTreeMap<SeriesId, Labels>,
    samples: BTreeMap<(SeriesId, i64), SampleValue>,
    exemplars: Vec<(SeriesId, i64, f64, Labels)>,
    families: Vec<String>,
}

impl Stored {
    fn take(&mut self, batch: &Batch) {
        for column in batch.sections().flat_map(|section| section.columns()) {
            match column {
                SectionColumn::Definitions(all) => self.labels.extend(all.map(|d| (d.id, d.labels.to_labels()))),
                SectionColumn::Floats(all) => all.for_each_run(|id, samples| {
                    samples.for_each(|(at, value)| self.add(id, at, SampleValue::Float(value)));
                }),
                SectionColumn::Histograms(all) => all.for_each(|h| self.add(h.id, h.timestamp, h.value)),
                SectionColumn::Exemplars(all) => {
                    self.exemplars.extend(all.map(|e| (e.id, e.timestamp, e.value, e.labels.to_labels())));
                }
                SectionColumn::Metadata(all) => self.families.extend(all.map(|family| {
                    let model::Metadata { metric_type, help, unit } = family.metadata;
                    format!("{} {metric_type} {help:?} {unit:?}", family.name)
                })),
            }
        }
    }

    fn add(&mut self, id: SeriesId, at: i64, value: SampleValue) {
        let known = self.samples.remove(&(id, at));
        self.samples.insert((id, at), known.into_iter().fold(value, model::join));
    }

    /// Each sample as labels, milliseconds after [`AT_MS`] and value, sorted.
    fn lines(&self) -> Vec<String> {
        let line = |((id, at), value): (&(SeriesId, i64), &SampleValue)| {
            let value = match value {
                _ if value.is_stale() => "stale".to_owned(),
                SampleValue::Float(value) => promql::numbers::format_g(*value),
                SampleValue::Histogram(histogram) => promql::test_expression(&histogram.to_float()),
                SampleValue::FloatHistogram(_) => unreachable!("OTLP has integer counts"),
            };
            format!("{} {} {value}", self.labels[id], at - AT_MS)
        };
        let mut lines: Vec<String> = self.samples.iter().map(line).collect();
        lines.sort();
        lines
    }
}

struct Server {
    distributor: Arc<Distributor>,
    stored: Arc<Mutex<Stored>>,
    process: Process,
}

impl Server {
    /// `flags` is any text with the names of features.
    fn new(flags: &str, config: &str, limits: Limits) -> Server {
        Server::planned(flags, config, limits, MemoryPlan::default())
    }

    fn with_totals_of(bytes_max: usize, flags: &str) -> Server {
        Server::planned(flags, "", Limits::default(), MemoryPlan::default().with_part(MemoryPurpose::Deltas, bytes_max))
    }

    fn planned(flags: &str, config: &str, limits: Limits, plan: MemoryPlan) -> Server {
        let stored = Arc::<Mutex<Stored>>::default();
        let process = Process::new(Memory::new(plan));
        let replica = stored.clone();
        let take = move |batch: &Batch| {
            replica.lock().take(batch);
            ACCEPTED
        };
        let window = clock::now() - TimestampMs(AT_MS - 3_600_000);
        let writer = Arc::new(replying(take, writer::Limits { window, ..writer::Limits::default() }));
        let deltas = match (flags.contains("otlp-deltatocumulative"), flags.contains("otlp-native-delta")) {
            (true, _) => Deltas::Summed,
            (_, true) => Deltas::Stored,
            _ => Deltas::Rejected,
        };
        let options = Options {
            otlp: Some(OtlpOptions { deltas, lookback: DurationMs::mins(5) }),
            start_zeros: flags.contains("created-timestamp-zero-ingestion"),
            type_and_unit_labels: flags.contains("type-and-unit-labels"),
        };
        let tenants =
            if flags.contains("tenants") { crate::tests::tenants::two_tenants(None) } else { Default::default() };
        process.memory.share_among(tenants.clone());
        let distributor =
            Distributor::with_options(writer, limits, options, crate::DistributorTenancy::alone(tenants), &process);
        distributor.apply(&config::parse(config, "", &config::Defaults::default(), &|_| None).unwrap());
        Server { distributor, stored, process }
    }

    fn with(flags: &str) -> Server {
        Server::new(flags, "", Limits::default())
    }

    async fn send(&self, request: Request) -> (u16, String) {
        let response = self.distributor.router().oneshot(request).await.unwrap();
        let status = response.status().as_u16();
        (status, String::from_utf8(to_bytes(response.into_body(), 100_000).await.unwrap().to_vec()).unwrap())
    }

    async fn post(&self, content_type: &str, encoding: &str, body: Vec<u8>) -> (u16, String) {
        let request = Request::post("/otlp/v1/metrics").header(header::CONTENT_TYPE, content_type);
        self.send(request.header(header::CONTENT_ENCODING, encoding).body(Body::from(body)).unwrap()).await
    }

    /// Sends one metric named `m`, of a resource with these attributes.
    async fn metric_of(&self, resource: Value, kind: &str, data: Value) -> (u16, String) {
        let scopes = json!([{"metrics": [{"name": "m", "description": "Help.", kind: data}]}]);
        let request = json!({"resourceMetrics": [{"resource": {"attributes": resource}, "scopeMetrics": scopes}]});
        self.post(JSON, "", request.to_string().into_bytes()).await
    }

    async fn metric(&self, kind: &str, data: Value) -> (u16, String) {
        self.metric_of(json!([]), kind, data).await
    }

    fn lines(&self) -> Vec<String> {
        self.stored.lock().lines()
    }
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn deflate(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = ZlibEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).unwrap();
    encoder.finish().unwrap()
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 1).unwrap()
}

/// A point with its start and time in milliseconds after [`AT_MS`].
fn point(start: i64, at: i64, mut fields: Value) -> Value {
    fields["startTimeUnixNano"] = json!((AT_MS + start) * 1_000_000);
    fields["timeUnixNano"] = json!((AT_MS + at) * 1_000_000);
    fields
}

fn attribute(key: &str, value: &str) -> Value {
    json!({"key": key, "value": {"stringValue": value}})
}

fn deltas(points: &[Value]) -> Value {
    json!({"aggregationTemporality": "AGGREGATION_TEMPORALITY_DELTA", "dataPoints": points})
}

#[tokio::test(flavor = "multi_thread")]
async fn metadata_is_written_once_and_floats_of_json_are_exact() {
    let server = Server::with("");
    for at in [0, 1] {
        let points = [point(0, at, json!({"asDouble": 0.000_1 + 0.000_2}))];
        assert_eq!(server.metric("gauge", json!({"dataPoints": points})).await, (200, String::new()));
    }
    assert_eq!(server.lines()[0], r#"{__name__="m"} 0 0.00030000000000000003"#);
    assert_eq!(server.stored.lock().families, [r#"m gauge "Help." """#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_unit_label_is_translated_twice_as_in_prometheus() {
    let server = Server::with("type-and-unit-labels");
    let metrics = json!([{"name": "m", "unit": "µs", "gauge": {"dataPoints": [point(0, 0, json!({"asInt": 0}))]}}]);
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]});
    assert_eq!(server.post(JSON, "", request.to_string().into_bytes()).await.0, 200);
    assert_eq!(server.lines(), [r#"{__name__="m_s", __type__="gauge", __unit__="seconds"} 0 0"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn counts_stay_in_their_range_when_the_scale_is_reduced() {
    let server = Server::with("");
    let fields = json!({"count": 1, "scale": 9, "positive": {"offset": 1, "bucketCounts": [0, 1, 0]}});
    let data = json!({"aggregationTemporality": 2, "dataPoints": [point(0, 0, fields)]});
    assert_eq!(server.metric("exponentialHistogram", data).await.0, 200);
    assert_eq!(server.lines(), [r#"{__name__="m"} 0 {{schema:8 count:1 z_bucket_w:1e-128 offset:2 buckets:[1]}}"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_repeated_delta_counts_once_and_a_late_one_is_counted_as_rejected() {
    let server = Server::with("otlp-deltatocumulative");
    for (start, at, value) in [(0, 10, 5), (10, 20, 2), (10, 20, 2), (5, 15, 100), (20, 30, 1)] {
        assert_eq!(server.metric("sum", deltas(&[point(start, at, json!({"asInt": value}))])).await.0, 200);
    }
    assert_eq!(server.lines(), [r#"{__name__="m"} 10 5"#, r#"{__name__="m"} 20 7"#, r#"{__name__="m"} 30 8"#]);
    assert!(server.process.metrics.encode().contains("rejected_samples_total{reason=\"late_delta\"} 1\n"));
}

#[tokio::test(flavor = "multi_thread")]
async fn deltas_of_histograms_are_added_at_the_coarser_scale_and_start_again_with_other_bounds() {
    let server = Server::with("otlp-deltatocumulative");
    let exponential = |scale: i32, offset: i32| json!({"count": 3, "scale": scale, "positive": {"offset": offset, "bucketCounts": [0, 1, 2]}});
    let points = [point(0, 1, exponential(1, -1)), point(1, 2, exponential(0, 0))];
    assert_eq!(server.metric("exponentialHistogram", deltas(&points)).await.0, 200);
    assert_eq!(server.lines()[1], r#"{__name__="m"} 2 {{count:6 z_bucket_w:1e-128 offset:1 buckets:[3 1 2]}}"#);

    let classic = |bound: i32| json!({"count": 1, "explicitBounds": [bound], "bucketCounts": [1, 0]});
    let points = [point(0, 1, classic(1)), point(1, 2, classic(1)), point(2, 3, classic(2))];
    assert_eq!(server.metric("histogram", deltas(&points)).await.0, 200);
    let counts = [r#"{__name__="m_count"} 1 1"#, r#"{__name__="m_count"} 2 2"#, r#"{__name__="m_count"} 3 1"#];
    assert!(server.lines().ends_with(&counts.map(str::to_owned)), "{:#?}", server.lines());
}

#[tokio::test(flavor = "multi_thread")]
async fn copies_of_a_total_count_in_the_memory_of_their_request() {
    let limits = Limits { request_memory_bytes_max: 4 << 20, ..Limits::default() };
    let server = Server::new("otlp-deltatocumulative", "", limits);
    for (repeats, expected) in [(10, 200), (1000, 413)] {
        let mut points =
            vec![point(0, 1, json!({"count": 1000, "scale": 8, "positive": {"bucketCounts": vec![1; 1000]}}))];
        points.resize(repeats, point(0, 1, json!({})));
        assert_eq!(server.metric("exponentialHistogram", deltas(&points)).await.0, expected);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn totals_of_deltas_are_limited_and_known_series_go_on() {
    let server = Server::with_totals_of(1000, "otlp-deltatocumulative");
    let of = |n: i32, at| point(0, at, json!({"asInt": 1, "attributes": [attribute("n", &n.to_string())]}));
    let (status, text) = server.metric("sum", deltas(&Vec::from_iter((0..20).map(|n| of(n, 1))))).await;
    assert!(status == 500 && text.starts_with("the totals of delta metrics use all their 1000 bytes"), "{text}");
    assert_eq!(server.metric("sum", deltas(&[of(0, 2)])).await.0, 200);
    assert_eq!(server.lines()[1], r#"{__name__="m", n="0"} 2 2"#);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_tenant_has_its_own_metadata_and_zeros_and_room_for_totals() {
    let server = Server::with_totals_of(20_000, "tenants otlp-deltatocumulative created-timestamp-zero-ingestion");
    let send = async |tenant: &str, series: i32| {
        let of = |n: i32| point(0, 1, json!({"asInt": 1, "attributes": [attribute("n", &n.to_string())]}));
        let metric = json!({"name": "m", "sum": deltas(&Vec::from_iter((0..series).map(of)))});
        let body = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": [metric]}]}]}).to_string();
        let request = Request::post("/otlp/v1/metrics").extension(tenant_access::Caller::for_tests(&[tenant], false));
        server.send(request.header(header::CONTENT_TYPE, JSON).body(Body::from(body)).unwrap()).await.0
    };
    assert_eq!([send("a", 500).await, send("b", 10).await], [500, 200]);
    let first = [r#"{__name__="m", n="0"} 0 0"#, r#"{__name__="m", n="0"} 1 1"#];
    assert_eq!(server.lines()[..4], [first[0], first[0], first[1], first[1]]);
    assert_eq!(server.stored.lock().families.len(), 2);
}

#[tokio::test(flavor = "multi_thread")]
async fn points_and_their_zeros_are_relabelled() {
    let server = Server::with("created-timestamp-zero-ingestion");
    let rules = "{source_labels: [env], regex: dev, action: drop}, {action: labeldrop, regex: env}";
    server.distributor.tenancy.tenants.set(crate::tests::tenants::with_rules(rules));
    for at in [10, 20] {
        let of = |env, value: i32| point(5, at, json!({"asInt": value, "attributes": [attribute("env", env)]}));
        assert_eq!(server.metric("gauge", json!({"dataPoints": [of("dev", 7), of("prod", 1)]})).await.0, 200);
    }
    assert_eq!(server.lines(), ["10 1", "20 1", "5 0"].map(|sample| format!(r#"{{__name__="m"}} {sample}"#)));
    let page = server.process.metrics.encode();
    assert!(
        page.contains("relabel_dropped_samples_total 2\n") && page.contains("received_samples_total 2\n"),
        "{page}"
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn no_zero_is_put_between_samples_or_outside_the_window() {
    let server = Server::with("created-timestamp-zero-ingestion");
    for (start, at) in [(-7_200_000, 10), (5, 20), (25, 30), (25, 40)] {
        let points = [point(start, at, json!({"asInt": 1}))];
        assert_eq!(server.metric("gauge", json!({"dataPoints": points})).await.0, 200);
    }
    let expected = ["10 1", "20 1", "25 0", "30 1", "40 1"].map(|sample| format!(r#"{{__name__="m"}} {sample}"#));
    assert_eq!(server.lines(), expected);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_without_a_time_is_rejected_and_does_not_stretch_target_info() {
    let server = Server::with("");
    let resource = json!([attribute("service.name", "s"), attribute("Zone", "a")]);
    let points = [json!({"asInt": 1}), point(0, 0, json!({"asInt": 2}))];
    let (status, text) = server.metric_of(resource, "gauge", json!({"dataPoints": points})).await;
    assert!(status == 400 && text.starts_with("out of bounds: 1 samples rejected"), "{text}");
    assert_eq!(
        server.lines(),
        [r#"{Zone="a", __name__="target_info", job="s"} 0 1"#, r#"{__name__="m", job="s"} 0 2"#]
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn otlp_is_limited_by_what_it_becomes() {
    let limits = Limits { request_memory_bytes_max: 1 << 20, ..Limits::default() };
    let server = Server::new("", "otlp: {promote_all_resource_attributes: true}", limits);
    let resource = json!([attribute("long", &"x".repeat(10_000))]);
    let one = point(0, 0, json!({"asInt": 0}));
    let (status, text) = server.metric_of(resource.clone(), "gauge", json!({"dataPoints": vec![&one; 100]})).await;
    assert!(status == 413 && text.contains("more than 1048576"), "{text}");
    assert_eq!(server.lines().len(), 0);
    assert_eq!(server.metric_of(resource, "gauge", json!({"dataPoints": [one]})).await.0, 200);
}

#[tokio::test(flavor = "multi_thread")]
async fn each_compression_is_undone_up_to_the_limit() {
    let server = Server::with("");
    let spaces = vec![b' '; 1 << 20];
    let metrics = json!([{"name": "m", "gauge": {"dataPoints": [point(0, 0, json!({"asInt": 1}))]}}]);
    let request = json!({"resourceMetrics": [{"scopeMetrics": [{"metrics": metrics}]}]}).to_string().into_bytes();
    for (name, body, bomb) in [
        ("gzip", [gzip(&spaces), gzip(&request)].concat(), gzip(&spaces).repeat(33)),
        ("Deflate", deflate(&[&spaces[..], &request].concat()), deflate(&spaces.repeat(33))),
        ("zstd", [zstd(&spaces), zstd(&request)].concat(), zstd(&spaces).repeat(33)),
    ] {
        let too_long = "the decompressed body is longer than 33554432 bytes\n".to_owned();
        assert_eq!(server.post(JSON, name, bomb).await, (400, too_long), "{name}");
        assert_eq!(server.post(JSON, name, body[..body.len() - 20].to_vec()).await.0, 400, "{name}");
        assert_eq!(server.post(JSON, name, body).await, (200, String::new()), "{name}");
    }
    assert_eq!(server.post("Application/JSON; charset=utf-8", "identity", request).await.0, 200);
    assert_eq!(server.lines(), [r#"{__name__="m"} 0 1"#]);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_point_without_a_value_is_not_stored_as_zero_and_its_rejection_is_a_problem() {
    let server = Server::with("");
    let points = [point(0, 0, json!({"asDouble": null})), point(0, 1, json!({})), point(0, 2, json!({"flags": 1}))];
    let (status, text) = server.metric("gauge", json!({"dataPoints": points})).await;
    assert!(status == 500 && text.starts_with("a point of metric \"m\" has no value\n"), "{text}");
    assert_eq!(server.lines(), [r#"{__name__="m"} 2 stale"#]);
    let listed = || server.process.health.own(clock::now()).remove(0).problem.description;
    assert!(listed().ends_with("are rejected and lost: a point of metric \"m\" has no value."), "{}", listed());
    assert_eq!(server.post(JSON, "br", Vec::new()).await.0, 400);
    assert!(listed().contains("unsupported compression: br"), "{}", listed());
}

#[tokio::test(flavor = "multi_thread")]
async fn points_beyond_a_limit_are_left_out_and_the_others_are_stored() {
    let nested = (0..34).fold(json!({}), |inner, _| json!({"arrayValue": {"values": [inner]}}));
    for (mut fields, error) in [
        (json!({"attributes": vec![attribute("a", "b"); 1025]}), "more than 1024 attributes"),
        (json!({"attributes": [attribute("a", &"b".repeat(256 << 10))]}), "more than 262144 bytes of names"),
        (json!({"attributes": [{"key": "a", "value": nested}]}), "more than 32 levels"),
        (json!({"exemplars": vec![json!({"asInt": 1}); 1025]}), "more than 1024 exemplars"),
    ] {
        let server = Server::with("");
        fields["asInt"] = json!(0);
        let points = [point(0, 0, fields), point(0, 1, json!({"asInt": 1}))];
        let (status, text) = server.metric("sum", json!({"aggregationTemporality": 2, "dataPoints": points})).await;
        assert!(status == 500 && text.starts_with(error), "{text}");
        assert!(text.ends_with("\n(1 samples of the request are stored)\n"), "{text}");
        assert_eq!(server.lines(), [r#"{__name__="m"} 1 1"#]);
    }
}
