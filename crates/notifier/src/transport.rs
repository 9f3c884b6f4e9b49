//! Sends requests to Alertmanagers.

use std::sync::Arc;

use bytes::Bytes;
use cloud_login::aws::Signer;
use config::AlertmanagerConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::header::CONTENT_TYPE;
use httpclient::{Client, EnvironmentProxy, HeaderMap, HeaderValue, UnsupportedOption};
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

impl AlertmanagerClient for HttpPost {
    fn post(&self, url: String, tenant: Option<TenantId>, body: Bytes) -> BoxFuture<'_, Result<(), String>> {
        async move {
            let mut headers = headers_of(tenant.as_ref());
            headers.insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
            if let Some(signer) = &self.signer {
                headers = signer.sign_post(&url, headers, &body).await.map_err(|e| format!("sigv4: {e}"))?;
            }
            let response = self.client.send(Method::POST, &url, &headers, body).await.map_err(|e| e.to_string())?;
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
            let response = self.client.get(&url, &headers_of(tenant.as_ref())).await.ok();
            response.filter(|response| response.status().is_success())?.read(LIST_BYTES_MAX, 0).await.ok()
        }
        .boxed()
    }
}

/// An error of [`AlertmanagerClient::post`] without the response that it quotes, which only operators may see.
pub(crate) fn without_response(error: &str) -> &str {
    error.split_once(": ").filter(|_| error.starts_with(BAD_STATUS)).map_or(error, |(status, _)| status)
}

fn headers_of(tenant: Option<&TenantId>) -> HeaderMap {
    let mut headers = HeaderMap::new();
    if let Some(tenant) = tenant {
        headers.insert(TENANT_HEADER, HeaderValue::from_str(tenant.as_str()).expect("names of tenants are ASCII"));
    }
    headers
}
