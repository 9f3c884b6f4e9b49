pub(crate) mod tenants;

use std::sync::Arc;
use std::time::Duration;

use axum::body::{Body, to_bytes};
use axum::http::{Request, header};
use batch::Batch;
use futures::{FutureExt, StreamExt};
use limits::{Memory, MemoryPlan, MemoryPurpose};
use model::TimestampMs;
use process::{Process, clock};
use replication::GroupEntry;
use replication::replica::{NotNow, PushReply};
use role_api::RpcFuture;
use tokio::sync::Semaphore;
use tower::ServiceExt;
use writer::testing::{ACCEPTED, PushOnly, alone};

use crate::{Distributor, Limits};

const LIMITS: Limits = Limits {
    body_bytes_max: 1000,
    requests_max: 1,
    request_memory_bytes_max: 5000,
    wait_max: Duration::from_millis(100),
    cores: None,
};

fn small_process() -> Process {
    Process::new(Memory::new(MemoryPlan::default().with_part(MemoryPurpose::Writes, 6000)))
}

fn distributor(reply: PushReply) -> Arc<Distributor> {
    slow_distributor(reply, Arc::new(Semaphore::new(0)), Arc::new(Semaphore::new(1)), &small_process())
}

/// A distributor whose replica always sends the same reply, each after a permit of `may`. It adds a permit to `arrived`
/// for each batch.
fn slow_distributor(
    reply: PushReply,
    arrived: Arc<Semaphore>,
    may: Arc<Semaphore>,
    process: &Process,
) -> Arc<Distributor> {
    let push = move |_: GroupEntry, _: Batch| -> RpcFuture<PushReply> {
        let reply = reply.clone();
        let may = may.clone();
        arrived.add_permits(1);
        async move {
            drop(may.acquire().await);
            Ok(reply)
        }
        .boxed()
    };
    let writer = alone(Arc::new(PushOnly(push)), writer::Limits::default());
    Distributor::new(Arc::new(writer), LIMITS, process)
}

/// A request with one series `m` and samples at these times, relative to now; compressed with snappy.
fn request(offsets_ms: &[i64]) -> Vec<u8> {
    let mut series = b"\x0a\x0d\x0a\x08__name__\x12\x01m".to_vec();
    for offset in offsets_ms {
        let at = clock::now().0 + offset;
        let mut sample = vec![0x09, 0, 0, 0, 0, 0, 0, 0xf0, 0x3f, 0x10];
        let mut n = at.cast_unsigned();
        while n >= 0x80 {
            sample.push(n as u8 | 0x80);
            n >>= 7;
        }
        sample.push(n as u8);
        series.extend([0x12, sample.len() as u8]);
        series.extend(sample);
    }
    let message = [vec![0x0a, series.len() as u8], series].concat();
    snap::raw::Encoder::new().compress_vec(&message).unwrap()
}

/// Status, `Retry-After` and text of the response.
async fn post(distributor: &Arc<Distributor>, body: impl Into<Body>) -> (u16, Option<String>, String) {
    let request = Request::post("/api/v1/write").body(body.into()).unwrap();
    let response = distributor.router().oneshot(request).await.unwrap();
    let retry = response.headers().get(header::RETRY_AFTER).map(|v| v.to_str().unwrap().to_owned());
    let status = response.status().as_u16();
    let text = to_bytes(response.into_body(), 10_000).await.unwrap();
    (status, retry, String::from_utf8(text.to_vec()).unwrap())
}

const HOUR: i64 = 3_600_000;

fn rejection_reasons(distributor: &Distributor) -> Vec<String> {
    let connections = distributor.tenancy.writes.connections(&model::TenantId::anonymous());
    connections.into_iter().flat_map(|connection| connection.refusals.into_keys()).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sender_that_disconnects_before_the_response_is_recorded() {
    let arrived = Arc::new(Semaphore::new(0));
    let may = Arc::new(Semaphore::new(0));
    let distributor = slow_distributor(ACCEPTED, arrived.clone(), may.clone(), &small_process());
    tokio::select! {
        response = post(&distributor, request(&[0])) => panic!("{response:?}"),
        _ = arrived.acquire() => {}
    }
    may.add_permits(1);
    assert_eq!(rejection_reasons(&distributor), ["timeout"]);
}

#[tokio::test(flavor = "multi_thread")]
async fn zstd_is_a_rejection_unless_the_sender_falls_back_to_snappy() {
    for (protocol, rejections) in [("victoriametrics", 0), ("prometheus", 1)] {
        let distributor = distributor(ACCEPTED);
        let request = Request::post("/api/v1/write").header(header::CONTENT_ENCODING, "zstd");
        let request = request.header(format!("x-{protocol}-remote-write-version"), "1").body(Body::empty()).unwrap();
        assert_eq!(distributor.router().oneshot(request).await.unwrap().status(), 415);
        assert_eq!(rejection_reasons(&distributor).len(), rejections);
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_problem_about_rejected_samples_names_sender_job_and_series() {
    let process = small_process();
    let accept = |_: GroupEntry, _: Batch| -> RpcFuture<PushReply> { std::future::ready(Ok(ACCEPTED)).boxed() };
    let writer = alone(Arc::new(PushOnly(accept)), writer::Limits::default()).with_health(&process.health);
    let distributor = Distributor::new(Arc::new(writer), LIMITS, &process);
    let series = |job: &str, offset_ms| {
        let plain = snap::raw::Decoder::new().decompress_vec(&request(&[offset_ms])).unwrap();
        let (name, sample) = plain[2..].split_at(15);
        let series = [name, b"\x0a\x0a\x0a\x03job\x12\x03", job.as_bytes(), sample].concat();
        [vec![0x0a, series.len() as u8], series].concat()
    };
    let message = [series("now", 0), series("old", -100 * HOUR), series("new", HOUR)].concat();
    let request = Request::post("/api/v1/write")
        .header(header::USER_AGENT, "Prometheus/3.14.0")
        .extension(axum::extract::ConnectInfo(std::net::SocketAddr::from(([10, 0, 0, 7], 1))));
    let body = Body::from(snap::raw::Encoder::new().compress_vec(&message).unwrap());
    assert_eq!(distributor.router().oneshot(request.body(body).unwrap()).await.unwrap().status(), 400);
    let problems = process.health.own(clock::now());
    assert_eq!(problems.len(), 2);
    for (listed, job) in problems.iter().zip(["new", "old"]) {
        let expected = format!("The sender is 10.0.0.7 (Prometheus/3.14.0). One series of job {job:?} is {{");
        assert!(listed.problem.description.contains(&expected), "{listed}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_status_says_whether_to_retry() {
    for (reply, status, retry, text) in [
        (ACCEPTED, 204, None, ""),
        (
            PushReply::Full { limit_bytes: 0 },
            503,
            Some("1"),
            "an ingester has nearly used up --memory.limit, or its share for old samples\n",
        ),
        (PushReply::Full { limit_bytes: 9 }, 503, Some("1"), "too many bytes in flight (limit 9)\n"),
        (
            PushReply::NotNow(NotNow::Unavailable),
            503,
            Some("1"),
            "ingester unavailable: n0/0000000000000001 accepts no samples now: unavailable\n",
        ),
        // The sender must not retry these.
        (
            PushReply::Rejected("m{} is held with other labels".to_owned()),
            400,
            None,
            "n0/0000000000000001: m{} is held with other labels\n",
        ),
    ] {
        let got = post(&distributor(reply.clone()), request(&[0])).await;
        assert_eq!(got, (status, retry.map(str::to_owned), text.to_owned()), "{reply:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn what_is_rejected_for_good_is_told_in_prometheus_words() {
    let taking = distributor(ACCEPTED);
    for (offsets, expected) in
        [(&[-4 * HOUR][..], "out of bounds"), (&[HOUR], "out of bounds: timestamp is too far in the future")]
    {
        let expected = format!("{expected} for series {{__name__=\"m\"}}\n");
        assert_eq!(post(&taking, request(offsets)).await, (400, None, expected), "{offsets:?}");
    }
    // If some samples are stored, the text says how many.
    let (status, _, text) = post(&taking, request(&[-4 * HOUR, 0, -5 * HOUR, HOUR])).await;
    assert_eq!(status, 400);
    let parts: Vec<&str> = text.split("; ").collect();
    assert!(parts[0].starts_with("out of bounds: 2 samples rejected: sample at 20"), "{text}");
    assert!(parts[0].contains("Z is older than 20") && parts[0].contains("Z for series {"), "times are dates: {text}");
    assert!(parts[1].starts_with("out of bounds: timestamp is too far in the future: 1 samples rejected: "), "{text}");
    assert!(parts[1].ends_with(" (1 samples of the request are stored)\n"), "{text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn each_reason_for_a_rejection_names_a_series() {
    fn field(number: u8, bytes: &[u8]) -> Vec<u8> {
        [&[number << 3 | 2, bytes.len() as u8 | 0x80, (bytes.len() >> 7) as u8], bytes].concat()
    }
    let label = |name: &str, value: &[u8]| field(1, &[field(1, name.as_bytes()), field(2, value)].concat());
    let good = snap::raw::Decoder::new().decompress_vec(&request(&[0])).unwrap();
    let (sample, time) = (&good[17..], &good[29..]);
    // A count of 9, and no buckets.
    let histogram = field(4, &[b"\x08\x09\x78", time].concat());
    let exemplar = field(3, &label("trace", &[b'a'; 200]));
    for (reason, rest) in [
        ("invalid_histogram", histogram),
        ("invalid_exemplar", [sample, &exemplar].concat()),
        ("invalid_labels", [&label("a", b"\xff"), sample].concat()),
    ] {
        let distributor = distributor(ACCEPTED);
        let message = [good.clone(), field(1, &[label("__name__", b"culprit"), rest].concat())].concat();
        let (status, _, text) = post(&distributor, snap::raw::Encoder::new().compress_vec(&message).unwrap()).await;
        assert_eq!((status == 400, text.contains("culprit")), (reason == "invalid_histogram", status == 400), "{text}");
        let request = remote_write::WriteRequest::new(&message);
        let outcome = distributor.writer.write(&model::TenantId::anonymous(), &request, clock::now()).await.unwrap();
        let [rejection] = &outcome.rejections[..] else { panic!("{outcome:?}") };
        assert!(rejection.reason.as_str() == reason && rejection.describe().contains("culprit"), "{rejection:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_error_reports_a_range_that_was_closed_too_early() {
    // In the year 2100.
    let sealed = distributor(PushReply::Sealed(TimestampMs(4_102_444_800_000)));
    let text = "out of bounds: the time range before 2100-01-01T00:00:00Z was closed too early because the clock was ahead; samples are \
                accepted again from 2100-01-01T00:00:00Z on for series {__name__=\"m\"}\n";
    assert_eq!(post(&sealed, request(&[0])).await, (400, None, text.to_owned()));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_size_and_number_of_requests_are_limited() {
    let arrived = Arc::new(Semaphore::new(0));
    let may = Arc::new(Semaphore::new(0));
    let process = small_process();
    let distributor = slow_distributor(ACCEPTED, arrived.clone(), may.clone(), &process);
    let too_long = (413, None, "request body is longer than 1000 bytes\n".to_owned());
    assert_eq!(post(&distributor, vec![0; 1001]).await, too_long, "by its length");
    let endless = futures::stream::repeat_with(|| Ok::<_, std::io::Error>(vec![0; 100]));
    assert_eq!(post(&distributor, Body::from_stream(endless)).await, too_long, "without a length");
    // One request waits for its acknowledgement, so the next one is rejected.
    let first = tokio::spawn({
        let distributor = distributor.clone();
        async move { post(&distributor, request(&[0])).await }
    });
    drop(arrived.acquire().await.unwrap());
    let busy = post(&distributor, request(&[0])).await;
    assert_eq!(busy, (503, Some("1".to_owned()), "too many write requests at once\n".to_owned()));
    assert!(!first.is_finished());
    may.add_permits(1);
    assert_eq!(first.await.unwrap().0, 204);
    let page = process.metrics.encode();
    for (code, count) in [(204, 1), (413, 2), (503, 1)] {
        let line = format!("narthex_distributor_requests_total{{code=\"{code}\"}} {count}\n");
        assert!(page.contains(&line), "no {line} in {page}");
    }
}

#[tokio::test(start_paused = true)]
async fn a_slow_or_incomplete_body_is_answered_with_503() {
    let distributor = distributor(ACCEPTED);
    let beginning = |end: futures::stream::BoxStream<'static, std::io::Result<Vec<u8>>>| {
        Body::from_stream(futures::stream::iter([Ok(vec![0; 10])]).chain(end))
    };
    let cut_off = futures::stream::iter([Err(std::io::Error::from(std::io::ErrorKind::UnexpectedEof))]).boxed();
    for (end, text) in [
        (futures::stream::pending().boxed(), "the request body did not arrive in time (--web.read-timeout)\n"),
        (cut_off, "the request body ended too early\n"),
    ] {
        let got = post(&distributor, beginning(end)).await;
        assert_eq!(got, (503, Some("1".to_owned()), text.to_owned()));
    }
}

/// Like [`request`], for remote write 2.0: the symbols, and series with references and samples.
fn request_2(symbols: &[&str], series: &[(&[u8], &[i64])]) -> Vec<u8> {
    let mut message = Vec::new();
    for symbol in symbols {
        message.extend([4 << 3 | 2, symbol.len() as u8]);
        message.extend(symbol.as_bytes());
    }
    for (refs, offsets_ms) in series {
        let mut one = vec![0x0a, refs.len() as u8];
        one.extend(*refs);
        for offset in *offsets_ms {
            let mut sample = vec![0x10];
            let mut n = (clock::now().0 + offset).cast_unsigned();
            while n >= 0x80 {
                sample.push(n as u8 | 0x80);
                n >>= 7;
            }
            sample.push(n as u8);
            one.extend([0x12, sample.len() as u8]);
            one.extend(sample);
        }
        message.extend([5 << 3 | 2, one.len() as u8]);
        message.extend(one);
    }
    snap::raw::Encoder::new().compress_vec(&message).unwrap()
}

/// Status, written counts (samples, histograms, exemplars) and text of the response.
async fn post_2(distributor: &Arc<Distributor>, body: Vec<u8>) -> (u16, String, String) {
    let request = Request::post("/api/v1/write")
        .header(header::CONTENT_TYPE, "application/x-protobuf;proto=io.prometheus.write.v2.Request")
        .body(Body::from(body))
        .unwrap();
    let response = distributor.router().oneshot(request).await.unwrap();
    let status = response.status().as_u16();
    let written = |what: &str| {
        let name = format!("X-Prometheus-Remote-Write-{what}-Written");
        response.headers().get(name).map_or("none", |v| v.to_str().unwrap()).to_owned()
    };
    let written = ["Samples", "Histograms", "Exemplars"].map(written).join(" ");
    let text = to_bytes(response.into_body(), 10_000).await.unwrap();
    (status, written, String::from_utf8(text.to_vec()).unwrap())
}

#[tokio::test(flavor = "multi_thread")]
async fn a_response_to_2_0_reports_written_counts_and_rejections() {
    let symbols = &["", "__name__", "m", "job", "a"];
    let taking = distributor(ACCEPTED);
    for (series, status, written, text) in [
        (&[(&[1, 2][..], &[0, -1][..])][..], 204, "2 0 0", ""),
        (&[(&[3, 4][..], &[0][..])][..], 400, "0 0 0", "invalid metric name or labels, got {job=\"a\"}\n"),
        (
            &[(&[1, 2][..], &[HOUR][..])][..],
            400,
            "0 0 0",
            "out of bounds: timestamp is too far in the future for series {__name__=\"m\"}\n",
        ),
        (
            &[(&[1, 2][..], &[0][..]), (&[1, 9][..], &[0, 0][..])][..],
            400,
            "1 0 0",
            "2 samples rejected: parsing labels for series [1 9]: labelRefs 1 (name) = 9 (value) outside of symbols \
             table (size 5) (1 samples of the request are stored)\n",
        ),
    ] {
        let got = post_2(&taking, request_2(symbols, series)).await;
        assert_eq!(got, (status, written.to_owned(), text.to_owned()), "{series:?}");
    }
    let torn = snap::raw::Encoder::new().compress_vec(&[5 << 3 | 2, 9, 1]).unwrap();
    assert_eq!(post_2(&taking, torn).await, (400, "0 0 0".to_owned(), "unexpected EOF\n".to_owned()));
    let full = distributor(PushReply::Full { limit_bytes: 9 });
    let got = post_2(&full, request_2(symbols, &[(&[1, 2], &[0])])).await;
    assert_eq!(got, (503, "0 0 0".to_owned(), "too many bytes in flight (limit 9)\n".to_owned()));
}

fn stalled(bytes: usize) -> Body {
    Body::from_stream(
        futures::stream::iter([Ok::<_, std::io::Error>(vec![0; bytes])]).chain(futures::stream::pending()),
    )
}

#[tokio::test(start_paused = true)]
async fn stalled_uploads_block_nobody() {
    let distributor = distributor(ACCEPTED);
    let upload = |bytes| {
        let distributor = distributor.clone();
        tokio::spawn(async move { post(&distributor, stalled(bytes)).await })
    };
    let small: Vec<_> = (0..100).map(|_| upload(10)).collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    assert_eq!(post(&distributor, request(&[0])).await.0, 204);
    // These take the rest of the budget, until they count as slow.
    let large: Vec<_> = (0..5).map(|_| upload(1000)).collect();
    tokio::time::sleep(Duration::from_secs(1)).await;
    let busy = (503, Some("1".to_owned()), "write requests use all their memory\n".to_owned());
    assert_eq!(post(&distributor, request(&[0])).await, busy);
    tokio::time::sleep(Duration::from_secs(5)).await;
    assert_eq!(post(&distributor, request(&[0])).await.0, 204);
    for upload in small.into_iter().chain(large) {
        assert!(upload.await.unwrap().2.starts_with("the request body arrives too slowly"));
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_request_is_limited_by_what_it_becomes() {
    let distributor = distributor(ACCEPTED);
    let long = "x".repeat(120);
    let series: (&[u8], &[i64]) = (&[1, 2, 3, 4], &[0]);
    let naming = |count| request_2(&["", "__name__", "m", "stack", &long], &vec![series; count]);
    assert_eq!(post_2(&distributor, naming(2)).await.0, 204);
    assert_eq!(post_2(&distributor, naming(12)).await.0, 413, "references to one symbol");
    let empty_labels = [&[0x0a, 0x90, 0x03][..], &[0x0a, 0].repeat(200)].concat();
    let (status, _, text) = post(&distributor, remote_write::compress(&empty_labels)).await;
    assert!(status == 413 && text.contains("more than 5000; send fewer series at once"), "{status} {text}");
}

#[tokio::test(flavor = "multi_thread")]
async fn decompressed_bodies_share_one_budget() {
    let arrived = Arc::new(Semaphore::new(0));
    let may = Arc::new(Semaphore::new(0));
    let process = small_process();
    let distributor = slow_distributor(ACCEPTED, arrived.clone(), may.clone(), &process);
    // An unknown field of 700 zeros, which take a few bytes when they are compressed.
    let message = [remote_write::decompress(&request(&[0])).unwrap(), vec![0x7a, 0xbc, 0x05], vec![0; 700]].concat();
    let body = remote_write::compress(&message);
    let first = tokio::spawn({
        let distributor = distributor.clone();
        let body = body.clone();
        async move { post(&distributor, body).await }
    });
    drop(arrived.acquire().await.unwrap());
    assert_eq!(post(&distributor, body.clone()).await.2, "write requests use all their memory\n");
    assert_eq!(process.health.all(clock::now())[0].problem.name, "NarthexWritesOverloaded");
    may.add_permits(1);
    assert_eq!((first.await.unwrap().0, post(&distributor, body).await.0), (204, 204));
}
