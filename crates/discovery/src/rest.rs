//! Requests to the REST APIs that are polled: login, timeout, and retries after a rate limit or a server error.

use std::time::Duration;

use bytes::Bytes;
use cloud_login::Login;
use config::{CloudLogin, HttpClientConfig};
use httpclient::header::{ACCEPT, ACCEPT_ENCODING, RETRY_AFTER};
use httpclient::{
    BodyError, Client, FetchError, HeaderMap, HeaderName, HeaderValue, Method, Response, UnsupportedOption,
    without_password,
};
use hyper::StatusCode;
use parking_lot::Mutex;
use serde::de::DeserializeOwned;
use serde_json::Value;
use tokio::time::Instant;

use crate::Dependencies;

/// Maximum number of pages of a list. Ends a list that never names a last page.
pub(crate) const PAGES_MAX: usize = 1000;
/// Maximum length of a response. Protects memory.
const BODY_BYTES_MAX: usize = 256 << 20;
const REQUEST_TIMEOUT: Duration = Duration::from_secs(60);
const RETRIES_MAX: u32 = 3;
/// If a server requests a longer delay, the refresh fails, so that the status shows it.
const RETRY_DELAY_MAX: Duration = Duration::from_secs(60);
/// Protects against a `Retry-After` that ends discovery for good.
pub(crate) const PAUSE_MAX: Duration = Duration::from_secs(3600);
/// How much of a server's error is shown.
pub(crate) const MESSAGE_CHARS_MAX: usize = 300;

/// Declares structs whose JSON fields are named in `camelCase` and may be absent.
macro_rules! camel_case {
    ($($name:ident { $($(#[$meta:meta])* $field:ident: $type:ty,)* })*) => {$(
        #[derive(Default, serde::Deserialize)]
        #[serde(default, rename_all = "camelCase")]
        pub(crate) struct $name {
            $($(#[$meta])* pub(crate) $field: $type,)*
        }
    )*};
}

pub(crate) use camel_case;

/// A failed request.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestError {
    #[error(transparent)]
    Login(#[from] cloud_login::Error),
    #[error(transparent)]
    Fetch(#[from] FetchError),
    #[error("{method} {url:?}: {error}")]
    Response { method: &'static str, url: String, error: RestResponseError },
}

/// What is wrong with a response.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestResponseError {
    #[error("no response within {0:?}")]
    Timeout(Duration),
    #[error("not sent: the server has responded 429 or 5xx with a Retry-After that has not passed")]
    Paused,
    #[error("HTTP status {status}: {message:?}")]
    Status { status: StatusCode, message: String, retry_after: Option<Duration> },
    #[error(transparent)]
    Body(#[from] BodyError),
    #[error("invalid JSON: {0}")]
    Json(#[from] serde_json::Error),
    #[error("invalid XML: {0}")]
    Xml(#[from] quick_xml::Error),
    #[error("invalid XML: it is incomplete, is nested too deeply, or has an unknown entity")]
    Malformed,
    #[error("the response has no valid element <{0}>")]
    Element(&'static str),
    #[error("the response has no valid field {0:?}")]
    Field(&'static str),
    #[error("{method} has failed: {message:?}")]
    Fault { method: &'static str, message: String },
    #[error("the response has no list {0:?}")]
    NoList(String),
    #[error("the list has more than {PAGES_MAX} pages")]
    TooManyPages,
    #[error("the next page is one that was already read")]
    RepeatedPage,
}

impl RestResponseError {
    pub(crate) fn is_rate_limit(&self) -> bool {
        // Amazon reports a rate limit with status 400.
        matches!(self, RestResponseError::Status { message, .. } if message.contains("Throttling"))
            || matches!(
                self,
                RestResponseError::Paused | RestResponseError::Status { status: StatusCode::TOO_MANY_REQUESTS, .. }
            )
    }

    pub(crate) fn at(self, url: &str) -> RestError {
        RestRequest::get(url).error(self)
    }
}

pub(crate) struct RestRequest<'a> {
    pub(crate) url: &'a str,
    pub(crate) headers: HeaderMap,
    /// With a body, the method is `POST`. The request must be safe to repeat.
    pub(crate) body: Option<Bytes>,
}

impl RestRequest<'_> {
    pub(crate) fn get(url: &str) -> RestRequest<'_> {
        RestRequest { url, headers: HeaderMap::new(), body: None }
    }

    pub(crate) fn error(&self, fault: RestResponseError) -> RestError {
        let method = if self.body.is_some() { "Post" } else { "Get" };
        RestError::Response { method, url: without_password(self.url), error: fault }
    }
}

/// A successful response.
pub(crate) struct RestResponse {
    pub(crate) body: Vec<u8>,
    /// The header `X-Subject-Token`, in which OpenStack returns a token.
    pub(crate) subject_token: String,
    /// The header `Opc-Next-Page`, in which Oracle Cloud names the next page.
    pub(crate) next_page: String,
}

pub(crate) struct RestClient {
    client: Client,
    login: Option<Login>,
    timeout: Duration,
    retry_delay_min: Duration,
    /// The end of a long `Retry-After`.
    paused_until: Mutex<Option<Instant>>,
}

impl RestClient {
    pub(crate) fn new(
        http_client: &HttpClientConfig,
        login: Option<CloudLogin>,
        dependencies: &Dependencies,
    ) -> Result<RestClient, UnsupportedOption> {
        Ok(RestClient {
            client: dependencies.client(http_client)?,
            login: login.map(|login| Login::new(&login, &dependencies.logins)).transpose()?,
            timeout: REQUEST_TIMEOUT,
            retry_delay_min: dependencies.delays.rest_retry_min,
            paused_until: Mutex::default(),
        })
    }

    /// For a server that waits up to `wait` for a change before it responds.
    pub(crate) fn for_long_polls(self, wait: Duration) -> RestClient {
        RestClient { timeout: wait + REQUEST_TIMEOUT, ..self }
    }

    pub(crate) async fn get_json<T: DeserializeOwned>(&self, url: &str) -> Result<T, RestError> {
        let body = self.get(url, "application/json").await?;
        serde_json::from_slice(&body).map_err(|error| RestResponseError::from(error).at(url))
    }

    /// The body of a successful response.
    pub(crate) async fn get(&self, url: &str, media_type: &'static str) -> Result<Vec<u8>, RestError> {
        let headers = HeaderMap::from_iter([(ACCEPT, HeaderValue::from_static(media_type))]);
        Ok(self.send(&RestRequest { url, headers, body: None }).await?.body)
    }

    pub(crate) async fn send(&self, request: &RestRequest<'_>) -> Result<RestResponse, RestError> {
        if self.paused_until.lock().is_some_and(|until| Instant::now() < until) {
            return Err(request.error(RestResponseError::Paused));
        }
        let mut retries = 0;
        loop {
            let result = tokio::time::timeout(self.timeout, self.send_once(request)).await;
            let result = result.unwrap_or_else(|_| Err(request.error(RestResponseError::Timeout(self.timeout))));
            let Err(RestError::Response {
                error: fault @ RestResponseError::Status { status, retry_after, .. }, ..
            }) = &result
            else {
                return result;
            };
            let is_transient = fault.is_rate_limit() || status.is_server_error();
            let delay = retry_after.unwrap_or(self.retry_delay_min * (1 << retries));
            if is_transient && delay > RETRY_DELAY_MAX {
                *self.paused_until.lock() = Some(Instant::now() + delay.min(PAUSE_MAX));
            }
            if !is_transient || retries == RETRIES_MAX || delay > RETRY_DELAY_MAX {
                return result;
            }
            tokio::time::sleep(delay).await;
            retries += 1;
        }
    }

    async fn send_once(&self, request: &RestRequest<'_>) -> Result<RestResponse, RestError> {
        let url = request.url;
        let method = if request.body.is_some() { Method::POST } else { Method::GET };
        let body = request.body.clone().unwrap_or_default();
        let mut headers = request.headers.clone();
        headers.entry(ACCEPT).or_insert(HeaderValue::from_static("application/json"));
        // The token is fetched for each request, because it can expire between two pages.
        if let Some(login) = &self.login {
            headers = login.authorize(url, headers, &body).await?;
        }
        headers.insert(ACCEPT_ENCODING, HeaderValue::from_static("gzip"));
        let response = self.client.send(method, url, &headers, body).await?;
        let status = response.status();
        if let Some(login) = &self.login {
            login.record_status(status.as_u16());
        }
        let retry_after = retry_after(&response);
        let subject_token = response.header(&HeaderName::from_static("x-subject-token")).to_owned();
        let next_page = response.header(&HeaderName::from_static("opc-next-page")).to_owned();
        let body = response.read(BODY_BYTES_MAX, 0).await.map_err(|error| request.error(error.into()))?;
        if status.is_success() {
            return Ok(RestResponse { body, subject_token, next_page });
        }
        Err(request.error(RestResponseError::Status { status, message: error_message(&body), retry_after }))
    }
}

pub(crate) fn retry_after(response: &Response) -> Option<Duration> {
    response.header(&RETRY_AFTER).parse().ok().map(Duration::from_secs)
}

/// Google and Azure send `{"error": {"message": …}}`; Nomad and Eureka send text.
fn error_message(body: &[u8]) -> String {
    let body = &body[..body.len().min(64 << 10)];
    let json: Value = serde_json::from_slice(body).unwrap_or_default();
    let text = String::from_utf8_lossy(body);
    json["error"]["message"].as_str().unwrap_or(&text).trim().chars().take(MESSAGE_CHARS_MAX).collect()
}
