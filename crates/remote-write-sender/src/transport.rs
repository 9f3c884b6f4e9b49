//! Sends requests to destinations.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use cloud_login::Login;
use config::RemoteWriteConfig;
use futures::FutureExt;
use futures::future::BoxFuture;
use httpclient::{Client, EnvironmentProxy, HeaderMap, HeaderName, HeaderValue, UnsupportedOption};
use hyper::{Method, StatusCode};
use remote_write_queue::DestinationResponse;

/// Maximum length of a response that is read. Prometheus responds to remote write 2.0 with a line for each rejected
/// sample.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// Maximum length of the part of a response that is kept.
const MESSAGE_BYTES_MAX: usize = 64 << 10;
/// Maximum length of an error text in the logs. Source: `maxErrMsgLen` of `storage/remote/client.go`.
const ERROR_CHARS_MAX: usize = 1024;

/// Creates clients for destinations.
pub trait DestinationTransport: Send + Sync + 'static {
    /// Creates a client with the settings of `config`.
    fn open(&self, config: &RemoteWriteConfig) -> Result<Arc<dyn DestinationClient>, UnsupportedOption>;
}

/// There was no response. The request may have arrived.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct PostError(pub String);

pub trait DestinationClient: Send + Sync + 'static {
    /// Sends a compressed body with these headers, in addition to those of the configuration.
    fn post(
        &self,
        headers: BTreeMap<&'static str, String>,
        body: Bytes,
    ) -> BoxFuture<'_, Result<DestinationResponse, PostError>>;
}

/// The status and the first line of a response, for the logs.
pub(crate) fn describe_response(response: &DestinationResponse) -> String {
    let status = response.status;
    if (200..300).contains(&status) {
        return "the destination accepted the request, but did not confirm all samples".to_owned();
    }
    let status = StatusCode::from_u16(status).map_or(status.to_string(), |known| known.to_string());
    let line: String = response.message.lines().next().unwrap_or("").chars().take(ERROR_CHARS_MAX).collect();
    format!("server returned HTTP status {status}: {line}")
}

pub(crate) fn describe(posted: &Result<DestinationResponse, PostError>) -> String {
    posted.as_ref().map_or_else(PostError::to_string, describe_response)
}

/// Sends requests over HTTP.
#[derive(Clone, Default)]
pub struct HttpDestinationTransport {
    /// Proxies from environment variables.
    pub environment: EnvironmentProxy,
    /// The `User-Agent` of requests.
    pub user_agent: String,
    /// The cloud login environment for `sigv4`, `azuread` and `google_iam`.
    pub logins: cloud_login::LoginEnvironment,
}

struct HttpPost {
    client: Client,
    login: Option<Login>,
    url: String,
    headers: HeaderMap,
}

impl DestinationTransport for HttpDestinationTransport {
    fn open(&self, config: &RemoteWriteConfig) -> Result<Arc<dyn DestinationClient>, UnsupportedOption> {
        let mut headers = HeaderMap::new();
        for (name, value) in &config.headers {
            let rejected = || UnsupportedOption::Header(name.clone());
            let header = HeaderName::from_bytes(name.as_bytes()).map_err(|_| rejected())?;
            headers.insert(header, HeaderValue::from_str(value).map_err(|_| rejected())?);
        }
        let client = Client::new(&config.http_client, &self.environment, &self.user_agent)?;
        let login = config.login.as_ref().map(|login| Login::new(login, &self.logins)).transpose()?;
        Ok(Arc::new(HttpPost { client, login, url: config.url.reveal(), headers }))
    }
}

impl DestinationClient for HttpPost {
    fn post(
        &self,
        headers: BTreeMap<&'static str, String>,
        body: Bytes,
    ) -> BoxFuture<'_, Result<DestinationResponse, PostError>> {
        async move {
            let mut all = self.headers.clone();
            for (name, value) in headers {
                let value = HeaderValue::from_str(&value).map_err(|e| PostError(e.to_string()))?;
                all.insert(HeaderName::from_static(name), value);
            }
            if let Some(login) = &self.login {
                all = login.authorize(&self.url, all, &body).await.map_err(|e| PostError(e.to_string()))?;
            }
            let sent = self.client.send(Method::POST, &self.url, &all, body).await;
            let mut response = sent.map_err(|e| PostError(e.to_string()))?;
            if let Some(login) = &self.login {
                login.record_status(response.status().as_u16());
            }
            let header = |name: &'static str| response.header(&HeaderName::from_static(name)).to_owned();
            let mut found = DestinationResponse {
                status: response.status().as_u16(),
                retry_after: header("retry-after"),
                samples_written: header("x-prometheus-remote-write-samples-written"),
                histograms_written: header("x-prometheus-remote-write-histograms-written"),
                exemplars_written: header("x-prometheus-remote-write-exemplars-written"),
                message: String::new(),
            };
            // Reading to the end keeps the connection open.
            let mut body = Vec::new();
            let mut read_bytes = 0;
            while read_bytes < RESPONSE_BYTES_MAX
                && let Ok(Some(chunk)) = response.chunk().await
            {
                read_bytes += chunk.len();
                body.extend_from_slice(&chunk[..chunk.len().min(MESSAGE_BYTES_MAX - body.len())]);
            }
            found.message = String::from_utf8_lossy(&body).into_owned();
            Ok(found)
        }
        .boxed()
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
    use tokio::net::TcpListener;

    use super::*;

    /// Issues numbered tokens, and is a destination that rejects the first token with a long text.
    async fn serve(listener: TcpListener) {
        let mut tokens = 0;
        while let Ok((stream, _)) = listener.accept().await {
            let mut stream = BufReader::new(stream);
            let mut head = String::new();
            while stream.read_line(&mut head).await.unwrap() > "\r\n".len() {}
            let head = head.to_lowercase();
            let length = head.lines().find_map(|line| line.strip_prefix("content-length: ")?.parse().ok());
            stream.read_exact(&mut vec![0; length.unwrap_or(0)]).await.unwrap();
            tokens += usize::from(!head.starts_with("post /write "));
            let status = if head.contains("bearer t1") { 401 } else { 200 };
            let body = format!(r#"{{"access_token": "t{tokens}", "expires_in": 86400}}"#);
            let body = if status == 401 { "expired\n".repeat(10_000) } else { body };
            let response = format!("HTTP/1.1 {status} X\r\nConnection: close\r\n\r\n{body}");
            stream.write_all(response.as_bytes()).await.unwrap();
        }
    }

    #[tokio::test]
    async fn a_token_of_a_cloud_that_gets_401_is_renewed_and_a_long_response_is_cut() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        let oauth = "client_id: 00000000-0000-0000-0000-000000000001, tenant_id: t, client_secret: s";
        let text = format!("remote_write: [{{url: '{url}write', azuread: {{oauth: {{{oauth}}}}}}}]");
        let config = config::parse(&text, "", &config::Defaults::default(), &|_| None).unwrap();
        let logins =
            cloud_login::LoginEnvironment::read(&|name: &str| (name == "AZURE_AUTHORITY_HOST").then(|| url.clone()));
        let store = HttpDestinationTransport { logins, ..HttpDestinationTransport::default() }
            .open(&config.remote_write[0])
            .unwrap();
        let post = async || store.post(BTreeMap::new(), Bytes::new()).await.unwrap();
        tokio::select! {
            [first, second] = async { [post().await, post().await] } => {
                assert_eq!([first.status, second.status], [401, 200]);
                assert!(first.message.starts_with("expired") && first.message.len() <= MESSAGE_BYTES_MAX);
            }
            () = serve(listener) => panic!("the listener has failed"),
        }
    }
}
