//! HTTP requests to object stores, with features that the client library lacks: a slow read is hedged, the server's
//! response corrects the region of the bucket, listings are repaired, and a rejected condition is not retried.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use http_body_util::BodyExt;
use httpclient::header::CONTENT_LENGTH;
use httpclient::{HeaderValue, Method, Progress, StatusCode};
use md5::{Digest, Md5};
use object_store::ClientOptions;
use object_store::aws::{AwsAuthorizer, AwsCredentialProvider};
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpRequestBody, HttpResponse, HttpService,
};
use parking_lot::{Mutex, RwLock};
use tokio::time::Instant;
use tracing::info;

use crate::hedging::Hedging;
use crate::listing::{self, ListingRequest};
use crate::transport::{Transport, receive};

/// Maximum number of concurrent attempts of a read.
const TRIES_MAX: u32 = 3;
/// Maximum size that is preallocated for a body based on its `Content-Length`.
const ANNOUNCED_BYTES_MAX: usize = 64 << 20;

/// Settings of the requests to a bucket. Clones share the region that they learn.
#[derive(Clone, Debug)]
pub(crate) struct BucketRequests {
    pub(crate) transport: Transport,
    /// Host and port of the bucket.
    pub(crate) authority: String,
    /// If no byte of a response arrives for this long, another attempt starts in parallel.
    pub(crate) stalled_after: Duration,
    /// If no byte arrives for this long after the last attempt, a read fails. So does a write that makes no
    /// progress for this long.
    pub(crate) timeout_after: Duration,
    /// Uploads carry the MD5 of their bodies, as Thanos' do. S3 requires a checksum if Object Lock is enabled by
    /// default, and every store supports this one.
    pub(crate) sends_checksums: bool,
    /// Whether listings use `ListObjects` instead of `ListObjectsV2`.
    pub(crate) lists_by_marker: bool,
    pub(crate) region: Arc<Region>,
}

/// The region of the bucket.
#[derive(Debug, Default)]
pub(crate) struct Region {
    /// The region that the server named when it rejected a signature.
    learned: RwLock<Option<String>>,
    /// Sign requests for the learned region.
    pub(crate) credentials: OnceLock<AwsCredentialProvider>,
}

#[derive(Debug, thiserror::Error)]
#[error("no response to {tries} requests")]
struct StallError {
    tries: u32,
}

#[derive(Debug, thiserror::Error)]
#[error("the request made no progress for {0:?} (http_config.response_header_timeout)")]
struct WriteStalled(Duration);

#[derive(Debug, thiserror::Error)]
#[error("the server has no conditional writes (If-None-Match)")]
struct ConditionRejected;

/// Whether a write has failed because the server does not implement its condition.
pub(crate) fn is_condition_rejected(e: &object_store::Error) -> bool {
    std::iter::successors(std::error::Error::source(e), |e| e.source()).any(|e| e.is::<ConditionRejected>())
}

#[derive(Debug)]
struct Service {
    requests: BucketRequests,
    /// The hedging state for range reads. The lock is never held across a wait.
    hedging: Mutex<Hedging>,
}

impl HttpConnector for BucketRequests {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(Service { requests: self.clone(), hedging: Mutex::default() }))
    }
}

#[async_trait::async_trait]
impl HttpService for Service {
    async fn call(&self, mut request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let mut listing = request.uri().query().and_then(ListingRequest::from_query);
        if listing == Some(ListingRequest::ByToken) && self.requests.lists_by_marker {
            *request.uri_mut() = listing::by_marker(&request.uri().to_string()).parse().map_err(lasting)?;
            listing = Some(ListingRequest::ByMarker);
        }
        let url = request.uri().clone();
        let is_conditional = request.method() == Method::PUT && request.headers().contains_key("if-none-match");
        let response = self.send_signed(request, listing).await?;
        if let Some(listing) = listing.filter(|_| response.status().is_success()) {
            let (parts, body) = response.into_parts();
            let page = listing.repair(&url.to_string(), body.bytes().await?).map_err(lasting)?;
            return Ok(HttpResponse::from_parts(parts, page.into()));
        }
        if is_conditional { check_condition(response).await } else { Ok(response) }
    }
}

impl Service {
    /// Signs the request again if it was changed, or if the bucket has another region.
    async fn send_signed(
        &self,
        mut request: HttpRequest,
        listing: Option<ListingRequest>,
    ) -> Result<HttpResponse, HttpError> {
        let BucketRequests { authority, region, .. } = &self.requests;
        let has_checksum = self.requests.sends_checksums && request.method() == Method::PUT;
        if has_checksum {
            let md5 = md5_of(request.body().clone()).await?;
            request.headers_mut().insert("content-md5", md5);
        }
        let learned = region.learned.read().clone();
        if learned.is_some() || has_checksum || listing == Some(ListingRequest::ByMarker) {
            let region = learned.or_else(|| signed_for(&request).map(str::to_owned));
            self.sign(&mut request, &region.unwrap_or_default()).await?;
        }
        let (response, named) = named_region(self.send(request.clone()).await?).await?;
        let Some(named) = named.filter(|named| signed_for(&request) != Some(named.as_str())) else {
            return Ok(response);
        };
        self.sign(&mut request, &named).await?;
        if region.learned.write().replace(named.clone()).is_none() {
            info!(
                region = named,
                host = authority,
                "the server named the region of the bucket; set `region` in the bucket's file to save a request"
            );
        }
        self.send(request).await
    }

    async fn send(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        if request.method().is_safe() { self.read(request).await } else { self.write(request).await }
    }

    /// A write takes as long as the link needs for it.
    async fn write(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let BucketRequests { transport, timeout_after, .. } = &self.requests;
        let progress = Progress::start();
        let exchange = async { receive(transport.send(request, &progress).await?, 0, &progress).await };
        let done = progress.unless_stalled(*timeout_after, exchange).await;
        done.unwrap_or_else(|| Err(lasting(WriteStalled(*timeout_after))))
    }

    /// The first attempt that succeeds wins.
    async fn read(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let BucketRequests { stalled_after, timeout_after, .. } = self.requests;
        let progress = Progress::start();
        let began = progress.last();
        let mut tries = 1;
        let mut running = FuturesUnordered::from_iter([self.read_once(request.clone(), &progress).boxed()]);
        loop {
            let last = progress.last();
            let wait = if tries < TRIES_MAX { stalled_after * tries } else { timeout_after };
            let may_hedge = tries == 1 && last == began && is_for_range(&request);
            let slow_after = self.hedging.lock().delay();
            tokio::select! {
                // Cancel-safe because the requests stay in `running`, and the other branches only wait for time to
                // pass.
                biased;
                Some(done) = running.next() => {
                    if done.is_ok() || running.is_empty() {
                        return done;
                    }
                }
                () = tokio::time::sleep_until(last + wait) => {
                    if progress.last() > last {
                        continue;
                    }
                    if tries == TRIES_MAX {
                        return Err(lasting(StallError { tries }));
                    }
                    tries += 1;
                    running.push(self.read_once(request.clone(), &progress).boxed());
                }
                () = tokio::time::sleep(slow_after), if may_hedge => {
                    if progress.last() == last && self.hedging.lock().admit_copy() {
                        tries += 1;
                        running.push(self.read_once(request.clone(), &progress).boxed());
                    }
                }
            }
        }
    }

    async fn read_once(&self, request: HttpRequest, progress: &Progress) -> Result<HttpResponse, HttpError> {
        let is_for_range = is_for_range(&request);
        let sent = Instant::now();
        let response = self.requests.transport.send(request, progress).await?;
        let mut expected_bytes = 0;
        if is_for_range {
            self.hedging.lock().record(sent.elapsed());
            // The reader has reserved this size, and no more.
            expected_bytes = ANNOUNCED_BYTES_MAX.min(response.header(&CONTENT_LENGTH).parse().unwrap_or(0));
        }
        receive(response, expected_bytes, progress).await
    }

    /// Replaces the signature of a request.
    async fn sign(&self, request: &mut HttpRequest, region: &str) -> Result<(), HttpError> {
        let Some(credentials) = self.requests.region.credentials.get() else { return Ok(()) };
        let credential = credentials.get_credential().await.map_err(lasting)?;
        // The digest of the body does not depend on the region.
        let digest = request.headers().get("x-amz-content-sha256").and_then(|hex| digest(hex.as_bytes()));
        AwsAuthorizer::new(&credential, "s3", region).try_authorize(request, digest.as_deref()).map_err(lasting)
    }
}

fn is_for_range(request: &HttpRequest) -> bool {
    request.headers().contains_key("range")
}

/// An error after which the library does not retry.
fn lasting(e: impl std::error::Error + Send + Sync + 'static) -> HttpError {
    HttpError::new(HttpErrorKind::Unknown, e)
}

/// Detects unsupported conditional writes. Backblaze B2 rejects them with 501, and Alibaba OSS with 400
/// `NotImplemented`.
async fn check_condition(response: HttpResponse) -> Result<HttpResponse, HttpError> {
    let (parts, body) = response.into_parts();
    let body = body.bytes().await?;
    if parts.status == StatusCode::NOT_IMPLEMENTED || String::from_utf8_lossy(&body).contains("NotImplemented") {
        return Err(lasting(ConditionRejected));
    }
    Ok(HttpResponse::from_parts(parts, body.into()))
}

async fn md5_of(mut body: HttpRequestBody) -> Result<HeaderValue, HttpError> {
    let mut md5 = Md5::new();
    while let Some(frame) = body.frame().await {
        if let Some(bytes) = frame?.data_ref() {
            md5.update(bytes);
        }
    }
    Ok(HeaderValue::from_str(&BASE64_STANDARD.encode(md5.finalize())).expect("base64 is visible ASCII"))
}

fn digest(hex: &[u8]) -> Option<Vec<u8>> {
    let pairs = hex.chunks(2).map(|pair| u8::from_str_radix(std::str::from_utf8(pair).ok()?, 16).ok());
    pairs.collect::<Option<Vec<u8>>>().filter(|digest| digest.len() == 32)
}

/// The region in `AWS4-HMAC-SHA256 Credential=KEY/20260102/REGION/s3/aws4_request, …`.
fn signed_for(request: &HttpRequest) -> Option<&str> {
    let authorization = request.headers().get("authorization")?.to_str().ok()?;
    authorization.split(',').next()?.rsplit('/').nth(2)
}

/// The region that an error response names.
async fn named_region(response: HttpResponse) -> Result<(HttpResponse, Option<String>), HttpError> {
    if !matches!(response.status(), StatusCode::BAD_REQUEST | StatusCode::MOVED_PERMANENTLY) {
        return Ok((response, None));
    }
    let (parts, body) = response.into_parts();
    let body = body.bytes().await?;
    let header = parts.headers.get("x-amz-bucket-region").and_then(|region| region.to_str().ok());
    let region = header.map(str::to_owned).or_else(|| region_in(&String::from_utf8_lossy(&body)));
    Ok((HttpResponse::from_parts(parts, body.into()), region))
}

/// Amazon's error format, and that of others: `the region 'us-east-1' is wrong; expecting 'fr-par'`.
fn region_in(error: &str) -> Option<String> {
    let between = |start: &str, end: &str| error.split_once(start)?.1.split_once(end).map(|(region, _)| region);
    let region = between("<Region>", "</Region>").or_else(|| between("expecting '", "'"))?;
    let is_name = |region: &&str| !region.is_empty() && region.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'-');
    Some(region).filter(is_name).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_region_is_found_in_rejections() {
        for (error, expected) in [
            ("<Error><Code>AuthorizationHeaderMalformed</Code><Region>eu-west-1</Region></Error>", Some("eu-west-1")),
            ("the region 'us-east-1' is wrong; expecting 'fr-par'", Some("fr-par")),
            ("<Region></Region>", None),
            ("<Region>a b</Region>", None),
            ("<Code>InvalidRequest</Code>", None),
        ] {
            assert_eq!(region_in(error).as_deref(), expected, "{error}");
        }
    }
}
