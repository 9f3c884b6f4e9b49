//! Sends requests to Alertmanagers.

use std::sync::Arc;

use bytes::Bytes;
use cloud_login::aws::Signer;
use config::AlertmanagerConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::header::CONTENT_TYPE;
use httpclient::{Client, EnvironmentProxy, HeaderMap, HeaderValue, Response, UnsupportedOption};
use hyper::Method;
use model::TenantId;

/// The header that names the tenant of alerts.
pub(crate) const TENANT_HEADER: &str = "x-scope-orgid";

const BAD_STATUS: &str = "bad response status";

/// Maximum length of a response that is read. Alertmanager's responses are empty, and reading them to the end keeps the
/// connection open.
const RESPONSE_BYTES_MAX: usize = 64 << 10;

/// Maximum length of a list of active alerts, about 20,000 of them. Protects memory.
const LIST_BYTES_MAX: usize = 16 << 20;

/// Creates clients for Alertmanagers.
pub trait AlertmanagerTransport: Send + Sync + 'static {
    /// Creates a client with the settings of `config`.
    fn open(&self, config: &AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption>;
}

pub trait AlertmanagerClient: Send + Sync + 'static {
    /// Sends JSON in a `POST` request. Returns an error message unless the status is 2xx. `tenant` replaces a
    /// configured `X-Scope-OrgID`.
    fn post(&self, url: String, tenant: Option<TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>>;

    /// Returns the body of the response to a `GET` request, or `None` if that fails.
    fn get(&self, _url: String, _tenant: Option<TenantId>) -> BoxFuture<'_, Option<Vec<u8>>> {
        futures::future::ready(None).boxed()
    }
}

/// Sends requests over HTTP.
#[derive(Clone, Default)]
pub struct HttpTransport {
    /// Proxies from environment variables.
    pub environment: EnvironmentProxy,
    /// The `User-Agent` of requests.
    pub user_agent: String,
    /// The AWS environment for `sigv4`.
    pub aws: cloud_login::aws::AwsEnvironment,
}

struct HttpPost {
    client: Client,
    signer: Option<Signer>,
}

impl AlertmanagerTransport for HttpTransport {
    fn open(&self, config: &AlertmanagerConfig) -> Result<Arc<dyn AlertmanagerClient>, UnsupportedOption> {
        let client = Client::new(&config.http_client, &self.environment, &self.user_agent)?;
        let signer = config.sigv4.as_ref().map(|sigv4| Signer::new(sigv4, &self.aws)).transpose()?;
        Ok(Arc::new(HttpPost { client, signer }))
    }
}

impl HttpPost {
    async fn send(&self, method: Method, url: &str, mut headers: HeaderMap, body: Bytes) -> Result<Response, String> {
        if let Some(signer) = &self.signer {
            headers = signer.sign(method.clone(), url, headers, &body).await.map_err(|e| format!("sigv4: {e}"))?;
        }
        self.client.send(method, url, &headers, body).await.map_err(|e| e.to_string())
    }
}

impl AlertmanagerClient for HttpPost {
    fn post(&self, url: String, tenant: Option<TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let mut headers = headers_of(tenant.as_ref());
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            let response = self.send(Method::POST, &url, headers, body).await?;
            let status = response.status();
            let text = response.status_text();
            let reply = response.read(RESPONSE_BYTES_MAX, 0).await.unwrap_or_default();
            if status.is_success() {
                return Ok(());
            }
            let reply = String::from_utf8_lossy(&reply);
            Err(format!("{BAD_STATUS} {text}: {}", reply.lines().next().unwrap_or("")))
        }
        .boxed()
    }

    fn get(&self, url: String, tenant: Option<TenantId>) -> BoxFuture<'_, Option<Vec<u8>>> {
        async move {
            let response = self.send(Method::GET, &url, headers_of(tenant.as_ref()), Bytes::new()).await.ok();
            response.filter(|response| response.status().is_success())?.read(LIST_BYTES_MAX, 0).await.ok()
        }
        .boxed()
    }
}

/// An error of [`AlertmanagerClient::post`] without the response that it quotes, which only operators may see.
pub(crate) fn without_response(error: &str) -> &str {
    error.split_once(": ").filter(|_| error.starts_with(BAD_STATUS)).map_or(error, |(status, _)| status)
}

/// Whether an error of [`AlertmanagerClient::post`] is one with which Alertmanager rejects invalid alerts. Its response
/// is JSON, unlike that of a proxy.
pub(crate) fn is_about_alerts(error: &str) -> bool {
    let Some((status, response)) = error.strip_prefix(BAD_STATUS).and_then(|rest| rest.split_once(": ")) else {
        return false;
    };
    (status.starts_with(" 400") || status.starts_with(" 422")) && response.starts_with(['"', '{'])
}

fn headers_of(tenant: Option<&TenantId>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(tenant) = tenant {
        headers.insert(TENANT_HEADER, HeaderValue::from_str(tenant.as_str()).expect("names of tenants are ASCII"));
    }
    headers
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};

    use super::*;

    #[tokio::test]
    async fn the_request_for_active_alerts_is_signed() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/api/v2/alerts", listener.local_addr().unwrap());
        let text = "alerting: {alertmanagers: [{sigv4: {region: eu-west-1, access_key: key, secret_key: fake}}]}";
        let config = config::parse(text, "", &config::Defaults::default(), &|_| None).unwrap();
        let client = HttpTransport::default().open(&config.alerting.alertmanagers[0]).unwrap();
        let serve = async {
            let mut stream = BufReader::new(listener.accept().await.unwrap().0);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > 2 {}
            stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 2\r\n\r\n[]").await.unwrap();
            head
        };
        let (head, body) = tokio::join!(serve, client.get(url, None));
        assert!(head.starts_with("GET ") && head.contains("Authorization: AWS4-HMAC-SHA256 Credential=key/"), "{head}");
        assert_eq!(body.unwrap(), b"[]");
    }
}
