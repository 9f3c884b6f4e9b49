//! Sends the requests of the client library with the HTTP client of scrapes, so that certificates and proxies work alike.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use config::HttpClientConfig;
use config::http_client::{TlsConfig, ValueSource};
use config::object_store::StoreHttp;
use http_body_util::BodyExt;
use httpclient::{
    Client, ConnectionOptions, EnvironmentProxy, FetchCause, FetchError, Progress, RequestBody, Response,
};
use object_store::client::{HttpError, HttpErrorKind, HttpRequest, HttpResponse};

use crate::client::ClientError;

const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);
const USER_AGENT: &str = concat!("Narthex/", env!("CARGO_PKG_VERSION"));

/// The connections to a store.
#[derive(Clone)]
pub(crate) struct Transport(Arc<Client>);

impl Transport {
    /// `variable` reads an environment variable.
    pub(crate) fn new(http: &StoreHttp, variable: &dyn Fn(&str) -> Option<String>) -> Result<Transport, ClientError> {
        fn file<T>(name: &str) -> Option<ValueSource<T>> {
            (!name.is_empty()).then(|| ValueSource::File(name.to_owned()))
        }
        if http.cert_file.is_empty() != http.key_file.is_empty() {
            return Err(ClientError::HalfKeyPair);
        }
        let mut config = HttpClientConfig::parse("{}", "").expect("an empty mapping is a client with defaults");
        let has_tls_files = !http.ca_file.is_empty() || !http.cert_file.is_empty();
        config.tls = TlsConfig {
            ca: file(&http.ca_file),
            cert: file(&http.cert_file),
            key: file(&http.key_file),
            server_name: Some(http.server_name.clone()).filter(|name| !name.is_empty()),
            insecure_skip_verify: http.insecure_skip_verify,
            ..config.tls
        };
        config.proxy.from_environment = true;
        // As in Thanos' clients. Parallel transfers are faster on connections of their own, and a signature does not fit
        // the target of a redirect.
        (config.enable_http2, config.follow_redirects) = (false, false);
        let client = Client::new(&config, &EnvironmentProxy::read(variable), USER_AGENT)?;
        let client = client.with_connections(ConnectionOptions {
            idle_timeout: http.idle_timeout.to_std(),
            idle_per_host_max: usize::try_from(http.idle_per_host_max).unwrap_or(usize::MAX),
            connect_timeout: CONNECT_TIMEOUT,
            ..ConnectionOptions::default()
        });
        if has_tls_files {
            client.load_tls().map_err(|e| ClientError::Tls(e.to_string()))?;
        }
        Ok(Transport(Arc::new(client)))
    }

    /// Returns once the head of the response has arrived.
    pub(crate) async fn send(&self, request: HttpRequest, progress: &Progress) -> Result<Response, HttpError> {
        let (head, mut body) = request.into_parts();
        let mut pieces = Vec::new();
        while let Some(frame) = body.frame().await {
            pieces.extend(frame?.into_data());
        }
        let body = RequestBody::new(pieces).with_progress(progress);
        let url = head.uri.to_string();
        let response = self.0.upload(head.method, &url, &head.headers, body).await.map_err(request_error)?;
        progress.note();
        Ok(response)
    }
}

/// Reads the body of a response, which the callers need in memory anyway.
pub(crate) async fn receive(
    mut response: Response,
    expected_bytes: usize,
    progress: &Progress,
) -> Result<HttpResponse, HttpError> {
    let mut body = Vec::with_capacity(expected_bytes);
    while let Some(bytes) = response.chunk().await.map_err(|e| HttpError::new(HttpErrorKind::Interrupted, e))? {
        body.extend_from_slice(&bytes);
        progress.note();
    }
    let mut whole = HttpResponse::new(body.into());
    (*whole.status_mut(), *whole.headers_mut()) = (response.status(), response.headers().clone());
    Ok(whole)
}

/// `object_store` repeats a request that fails with either of these kinds.
fn request_error(error: FetchError) -> HttpError {
    let kind = match error.cause() {
        FetchCause::Connection => HttpErrorKind::Request,
        _ => HttpErrorKind::Connect,
    };
    // The URL can contain a shared access signature.
    HttpError::new_boxed(kind, error.without_url().into())
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}
