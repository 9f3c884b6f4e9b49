//! Sends the requests of the credential providers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::cloud_login::AzureCertificate;
use http_body_util::BodyExt;
use httpclient::Client;
use object_store::client::{
    HttpClient, HttpConnector, HttpError, HttpErrorKind, HttpRequest, HttpResponse, HttpService,
};
use object_store::{ClientOptions, RetryConfig};

use crate::azure_certificate::with_assertion;
use crate::{Error, LoginEnvironment};

/// Maximum size of a response, to protect memory. A token has a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;
const TIMEOUT: Duration = Duration::from_secs(10);

/// A change to each request of a provider, for options that the providers lack.
#[derive(Clone, Debug)]
pub(crate) enum RequestOverride {
    None,
    /// Send the request to this host and port instead.
    Host(String),
    /// Request this scope instead. Azure's providers always request a token for storage accounts.
    AzureScope(String),
    /// Request this scope, and send a signed assertion instead of a secret.
    AzureCertificate(String, Box<AzureCertificate>),
}

#[derive(Clone)]
pub(crate) struct LoginTransport {
    /// Uses the proxy of the environment for `https` only. Metadata services speak `http`, and no proxy reaches them.
    client: Arc<Client>,
    change: RequestOverride,
}

impl LoginTransport {
    pub(crate) fn new(environment: &LoginEnvironment, change: RequestOverride) -> Result<LoginTransport, Error> {
        let (http_client, proxies) = environment.aws.http_client();
        Ok(LoginTransport { client: Arc::new(Client::new(&http_client, &proxies, "Narthex")?), change })
    }

    /// Retries once. The caller retries its own request anyway.
    pub(crate) fn retry() -> RetryConfig {
        RetryConfig { max_retries: 1, retry_timeout: TIMEOUT, ..RetryConfig::default() }
    }

    async fn exchange(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let (head, body) = request.into_parts();
        let mut url = head.uri.to_string();
        let mut body = body.collect().await?.to_bytes();
        match (&self.change, head.uri.query()) {
            (RequestOverride::None, _) => {}
            (RequestOverride::Host(host), _) => {
                url = format!("http://{host}{}", head.uri.path_and_query().map_or("/", |path| path.as_str()));
            }
            // A managed identity sends a `resource` in the query string. Other identities send a `scope` in the form
            // body.
            (RequestOverride::AzureScope(scope), Some(query)) => {
                let resource = scope.strip_suffix("/.default").unwrap_or(scope);
                url = url.replace(query, &with_value(query.as_bytes(), "resource", resource));
            }
            (RequestOverride::AzureScope(scope), None) => body = Bytes::from(with_value(&body, "scope", scope)),
            (RequestOverride::AzureCertificate(scope, certificate), _) => {
                let form = with_assertion(with_value(&body, "scope", scope).as_bytes(), &url, certificate).await;
                body = Bytes::from(form.map_err(|e| HttpError::new(HttpErrorKind::Unknown, e))?);
            }
        }
        let sent = self.client.send(head.method, &url, &head.headers, body).await;
        let response = sent.map_err(|e| HttpError::new(HttpErrorKind::Connect, e))?;
        let status = response.status();
        let body = response.read(RESPONSE_BYTES_MAX, 0).await.map_err(|e| HttpError::new(HttpErrorKind::Decode, e))?;
        let mut response = HttpResponse::new(Bytes::from(body).into());
        *response.status_mut() = status;
        Ok(response)
    }
}

/// A form in which the field `name` has another value.
fn with_value(form: &[u8], name: &str, value: &str) -> String {
    let others = form_urlencoded::parse(form).filter(|(of, _)| of != name);
    form_urlencoded::Serializer::new(String::new()).extend_pairs(others).append_pair(name, value).finish()
}

impl HttpConnector for LoginTransport {
    fn connect(&self, _: &ClientOptions) -> object_store::Result<HttpClient> {
        Ok(HttpClient::new(self.clone()))
    }
}

#[async_trait::async_trait]
impl HttpService for LoginTransport {
    async fn call(&self, request: HttpRequest) -> Result<HttpResponse, HttpError> {
        let exchanged = tokio::time::timeout(TIMEOUT, self.exchange(request)).await;
        exchanged.map_err(|e| HttpError::new(HttpErrorKind::Timeout, e))?
    }
}

impl fmt::Debug for LoginTransport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Requests").field("change", &self.change).finish_non_exhaustive()
    }
}
