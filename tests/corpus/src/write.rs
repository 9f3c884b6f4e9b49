//! Remote write from the HTTP request to the batch. The replica accepts every batch.

use std::sync::{Arc, LazyLock};

use axum::Router;
use axum::body::Body;
use axum::http::header::{CONTENT_ENCODING, CONTENT_TYPE};
use axum::http::{HeaderValue, Request};
use batch::Batch;
use distributor::Distributor;
use process::Process;
use tokio::runtime::Runtime;
use tower::ServiceExt;
use writer::testing::{ACCEPTED, replying};

static RUNTIME: LazyLock<Runtime> = LazyLock::new(|| {
    let built =
        tokio::runtime::Builder::new_multi_thread().worker_threads(1).max_blocking_threads(1).enable_time().build();
    built.expect("a thread can be started")
});

/// The input is a line with the content type, a line with the content encoding, and the body of the request.
pub(crate) fn request(bytes: &[u8]) {
    let mut parts = bytes.splitn(3, |b| *b == b'\n');
    let mut part = || parts.next().unwrap_or_default();
    let (Ok(content_type), Ok(encoding)) = (HeaderValue::from_bytes(part()), HeaderValue::from_bytes(part())) else {
        return;
    };
    // Each input needs its own writer, because the writer remembers series.
    let _within = RUNTIME.enter();
    let take = |batch: &Batch| {
        batch::fuzzing::fuzz_batch(batch.bytes());
        ACCEPTED
    };
    let writer = Arc::new(replying(take, writer::Limits::default()));
    let router: Router = Distributor::new(writer, distributor::Limits::default(), &Process::default()).router();
    let request = Request::post("/api/v1/write")
        .header(CONTENT_TYPE, content_type)
        .header(CONTENT_ENCODING, encoding)
        .body(Body::from(part().to_vec()))
        .expect("all of it is valid");
    let response = RUNTIME.block_on(router.oneshot(request)).expect("a router answers");
    let status = response.status().as_u16();
    assert!([204, 400, 415].contains(&status), "status {status}");
}
