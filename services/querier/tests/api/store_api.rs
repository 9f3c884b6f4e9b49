//! The API as a server of StoreAPI.

use std::sync::Arc;

use axum::Router;
use axum::body::Body;
use bytes::Bytes;
use evaluator::Evaluator;
use futures::future::BoxFuture;
use futures::{StreamExt, stream};
use http_body_util::BodyExt;
use model::{Matcher, SampleValue, SeriesId, TimeRange, TimestampMs};
use process::{ComputePool, Process};
use querier::{Api, ApiOptions, ApiSources};
use read_protocol::grpc::{self, GrpcCompression};
use read_protocol::store_api::{self, ResponseItem, StoreApiMethod, StoreApiRequest};
use read_protocol::{DecodeError, remote_read};
use serde_json::json;
use storage::{
    Chunk, ChunkEncoding, LabelQuery, LabelQueryResult, Queryable, SelectError, SelectRequest, Selection, Series,
};
use tenant_access::Access;
use tower::ServiceExt;

use crate::global_view::{ALL_TIME, Querier, labels, options, serve, store};
use crate::sources::FakeProcess;

pub(crate) fn api(store: impl Queryable, options: ApiOptions) -> Arc<Api> {
    let evaluator = Evaluator::new(Arc::new(store), ComputePool::start(1, 64).unwrap(), evaluator::Limits::default());
    let fake = Arc::new(FakeProcess::default());
    let status = fake.clone();
    let process = Process::default();
    let sources =
        ApiSources { status, lifecycle: fake, targets: None, metadata: None, exemplars: None, rules: None, process };
    Arc::new(Api::new(evaluator, sources, options))
}

/// Each series with the seconds of its chunks, or the status of a failed call.
async fn call(router: &Router, request: &StoreApiRequest) -> Vec<String> {
    let mut body = Vec::new();
    grpc::put_frame(&mut body, &request.encode(), GrpcCompression::Identity);
    let sent = axum::http::Request::post(request.method.path()).body(Body::from(body)).unwrap();
    let (parts, body) = router.clone().oneshot(sent).await.unwrap().into_parts();
    if let Some(status) = parts.headers.get("grpc-status") {
        return vec![format!("{}: {}", status.to_str().unwrap(), parts.headers["grpc-message"].to_str().unwrap())];
    }
    let body = body.collect().await.unwrap();
    let mut lines = Vec::new();
    assert_eq!(body.trailers().unwrap()["grpc-status"], "0");
    let each = |item| {
        lines.push(match item {
            ResponseItem::Series(series) => {
                let pairs = series.labels.iter().map(|label| format!("{}={}", label.name, label.value));
                let chunks =
                    series.chunks.iter().map(|chunk| format!("{}-{}", chunk.mint.0 / 1000, chunk.maxt.0 / 1000));
                pairs.skip(1).chain(chunks).collect::<Vec<_>>().join(" ")
            }
            ResponseItem::Downsampled(labels, _) => panic!("{labels} is served with aggregates"),
            ResponseItem::Text(text) => text,
            ResponseItem::Warning(text) => format!("warning: {text}"),
        });
        Ok::<(), DecodeError>(())
    };
    store_api::read_response(request.method, &body.to_bytes(), each).unwrap();
    lines
}

fn request(method: StoreApiMethod, matchers: &[(&str, &str)]) -> StoreApiRequest {
    StoreApiRequest::new(method, ALL_TIME, matchers.iter().map(|(name, value)| Matcher::equal(name, value)).collect())
}

const SERIES: [&str; 4] =
    [r#"x{a="1",z="b"} 1 2"#, r#"x{a="2",z="aa"} 1"#, r#"x{a="3",z="b",site="old"} _ _ 3"#, r#"x{a="3",z="b"} 1"#];

#[tokio::test]
async fn series_get_the_announced_labels_lose_the_replica_labels_and_are_then_sorted() {
    let router = api(store(&SERIES), ApiOptions::default()).store_api(labels("site=eu"), Access::default());
    let all = request(StoreApiMethod::Series, &[("site", "eu")]);
    let expected = ["a=1 site=eu z=b 0-10", "a=2 site=eu z=aa 0-0", "a=3 site=eu z=b 0-0 20-20"];
    assert_eq!(call(&router, &all).await, expected);
    assert_eq!(call(&router, &StoreApiRequest { batch_size: 2, ..all.clone() }).await, expected);
    assert_eq!(
        call(&router, &StoreApiRequest { limit: 1, skip_chunks: true, ..all.clone() }).await,
        ["a=1 site=eu z=b"]
    );
    let range = TimeRange::new(TimestampMs(20_000), TimestampMs(20_001));
    assert_eq!(call(&router, &StoreApiRequest { range, ..all.clone() }).await, ["a=3 site=eu z=b 20-20"]);
    let without = StoreApiRequest { without_labels: vec!["site".to_owned(), "a".to_owned()], ..all };
    assert_eq!(call(&router, &without).await, ["z=aa 0-0", "z=b 0-10", "z=b 0-0 20-20"]);
    assert!(call(&router, &request(StoreApiMethod::Series, &[("site", "old")])).await.is_empty());
}

#[tokio::test]
async fn names_and_values_include_the_announced_labels() {
    let router = api(store(&SERIES), ApiOptions::default()).store_api(labels("site=eu tier=1"), Access::default());
    let values = |label: &str, matchers| StoreApiRequest {
        label: label.to_owned(),
        ..request(StoreApiMethod::LabelValues, matchers)
    };
    let names = StoreApiRequest { without_labels: vec!["a".to_owned()], ..request(StoreApiMethod::LabelNames, &[]) };
    assert_eq!(call(&router, &names).await, ["__name__", "site", "tier", "z"]);
    assert_eq!(call(&router, &values("site", &[])).await, ["eu"]);
    assert_eq!(call(&router, &StoreApiRequest { limit: 1, ..values("a", &[("z", "b"), ("tier", "1")]) }).await, ["1"]);
    assert!(call(&router, &values("site", &[("a", "9")])).await.is_empty());
}

/// Has one row of a Parquet block, with a gap.
struct Row;

impl Queryable for Row {
    fn select(&self, _: SelectRequest) -> Selection {
        let data = chunkenc::Packer::default().pack(&[10_000, 20_000, 90_000], &[1.0; 3]).into();
        let row = Chunk { encoding: ChunkEncoding::Packed, mint: TimestampMs(10_000), maxt: TimestampMs(90_000), data };
        let batch = vec![Series { id: SeriesId(1), labels: labels("__name__=x"), chunks: vec![row] }];
        Selection::new(stream::iter([Ok(batch)]).boxed(), storage::Missing::new())
    }

    fn label_names(&self, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Incomplete.label_names(query)
    }

    fn label_values(&self, _: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.label_names(query)
    }
}

#[tokio::test]
async fn a_row_is_served_as_chunks_of_the_requested_range() {
    let router = api(Row, ApiOptions::default()).store_api(model::Labels::empty(), Access::default());
    let within = |mint, maxt| {
        let range = TimeRange::new(TimestampMs(mint), TimestampMs(maxt));
        StoreApiRequest { range, ..request(StoreApiMethod::Series, &[("__name__", "x")]) }
    };
    assert_eq!(call(&router, &within(15_000, 100_000)).await, ["20-90"]);
    assert!(call(&router, &within(30_000, 40_000)).await.is_empty());
}

/// Has one series with a late sample and a chunk with start timestamps, and misses data.
struct Incomplete;

impl Queryable for Incomplete {
    fn select(&self, _: SelectRequest) -> Selection {
        let floats = |times: &[i64]| {
            storage::chunks::encode(times.iter().map(|at| (at * 1000, SampleValue::Float(1.0))).collect())
        };
        let mut with_starts = chunkenc::Xor2Encoder::new();
        with_starts.append(1000, 50_000, 1.0);
        let at = TimestampMs(50_000);
        let data = Bytes::from(with_starts.into_bytes());
        let chunks =
            [floats(&[10, 30]), floats(&[20]), vec![Chunk { encoding: ChunkEncoding::Xor2, mint: at, maxt: at, data }]]
                .concat();
        let batch = vec![Series { id: SeriesId(1), labels: labels("__name__=x"), chunks }];
        Selection::new(stream::iter([Ok(batch)]).boxed(), ["group 1 is down"].into_iter().collect())
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(async {
            Ok(LabelQueryResult { values: Vec::new(), missing: storage::Missing::from_iter(["group 1 is down"]) })
        })
    }

    fn label_values(&self, _: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.label_names(query)
    }
}

#[tokio::test]
async fn missing_data_is_a_warning_or_an_error_and_chunks_are_plain_and_do_not_overlap() {
    let api = api(Incomplete, ApiOptions::default());
    let router = api.store_api(labels(""), Access::default());
    let incomplete = "the result would be incomplete: group 1 is down";
    assert_eq!(call(&router, &request(StoreApiMethod::Series, &[])).await, ["warning: group 1 is down", "10-30 50-50"]);
    assert_eq!(call(&router, &request(StoreApiMethod::LabelNames, &[])).await, ["warning: group 1 is down"]);
    for method in StoreApiMethod::ALL {
        assert_eq!(
            call(&router, &StoreApiRequest { aborts: true, ..request(method, &[]) }).await,
            [format!("10: {incomplete}")]
        );
    }

    let query = remote_read::RemoteReadQuery {
        range: ALL_TIME,
        matchers: vec![Matcher::equal("a", "b")],
        is_labels_only: false,
    };
    let sent = axum::http::Request::post("/api/v1/read").body(Body::from(query.to_request())).unwrap();
    let (parts, body) = api.router().oneshot(sent).await.unwrap().into_parts();
    assert_eq!(
        (parts.status.as_u16(), body.collect().await.unwrap().to_bytes()),
        (503, format!("{incomplete}\n").into())
    );
}

#[tokio::test]
async fn served_series_count_against_the_limits_of_a_query() {
    let query_limits = promql_engine::Limits { chunk_bytes_max: 300, ..Default::default() };
    let router = api(store(&SERIES), ApiOptions { query_limits, ..ApiOptions::default() })
        .store_api(labels(""), Access::default());
    assert_eq!(
        call(&router, &request(StoreApiMethod::Series, &[])).await,
        ["8: the series of the request exceed 300 bytes"]
    );
}

#[tokio::test]
async fn a_querier_reads_another_which_does_not_pass_on_its_own_endpoints() {
    let far = serve(api(store(&["x 9"]), ApiOptions::default()).store_api(labels("site=far"), Access::default())).await;
    let endpoints = crate::global_view::open(options(&[&far.to_string()]), None, &Process::default());
    crate::global_view::configure(&endpoints, "").await.unwrap();
    let near = api(
        store(&["x 1 2"]),
        ApiOptions { external: crate::global_view::external(&endpoints), ..ApiOptions::default() },
    );
    let near = serve(near.store_api(labels("site=near"), Access::default())).await;

    let querier = Querier::start(&[r#"x{site="own"} 5"#], options(&[&near.to_string()])).await;
    assert_eq!(querier.samples("x", &[]).await, ["site=near: 0=1 10=2", "site=own: 0=5"]);
    assert_eq!(querier.get("/api/v1/label/site/values", &[]).await.1["data"], json!(["near", "own"]));
    let listed = querier.get("/api/v1/stores", &[]).await.1["data"]["receive"][0].take();
    assert_eq!(
        [&listed["labelSets"], &listed["series"], &listed["maxTime"]],
        [&json!([{ "site": "near" }]), &json!(1), &json!(null)]
    );
}

/// Counts selections, and ends none.
struct Endless(tokio::sync::watch::Sender<usize>);

impl Queryable for Endless {
    fn select(&self, _: SelectRequest) -> Selection {
        self.0.send_modify(|count| *count += 1);
        stream::pending().boxed().into()
    }

    fn label_names(&self, _: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        Box::pin(std::future::pending())
    }

    fn label_values(&self, _: &str, query: LabelQuery) -> BoxFuture<'static, Result<LabelQueryResult, SelectError>> {
        self.label_names(query)
    }
}

#[tokio::test]
async fn remote_reads_beyond_the_concurrency_limit_wait_until_another_only_waits_for_its_store() {
    let (counter, mut selections) = tokio::sync::watch::channel(0);
    let limits = querier::RemoteReadLimits { concurrency_max: 1, ..Default::default() };
    let router = api(Endless(counter), ApiOptions { remote_read: limits, ..ApiOptions::default() }).router();
    let query = remote_read::RemoteReadQuery {
        range: ALL_TIME,
        matchers: vec![Matcher::equal("a", "b")],
        is_labels_only: false,
    };
    let read = || {
        let sent = axum::http::Request::post("/api/v1/read").body(Body::from(query.to_request())).unwrap();
        tokio::spawn(router.clone().oneshot(sent))
    };
    let began = std::time::Instant::now();
    let _reads = [read(), read()];
    let both = selections.wait_for(|count| *count == 2);
    assert!(tokio::time::timeout(std::time::Duration::from_secs(60), both).await.unwrap().is_ok());
    assert!(began.elapsed() >= std::time::Duration::from_millis(100));
}
