//! Reads files, runs commands and sends HTTP requests for `reqsign`.

use std::fmt;
use std::process::Stdio;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use config::HttpClientConfig;
use httpclient::{Client, EnvironmentProxy, UnsupportedOption};
use hyper::{Request, Response};
use reqsign::{CommandExecute, CommandOutput, Context, Error, FileRead, HttpSend, Result, RustCryptoProvider, Sleep};

use crate::aws::AwsEnvironment;
use crate::aws::environment::fips_sts_host;

/// Maximum size of a response, to protect memory. Credentials have a few kilobytes.
const RESPONSE_BYTES_MAX: usize = 1 << 20;

/// Timeout of requests to the metadata service of an instance or a container. On other hosts, these requests are
/// dropped.
const METADATA_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Clone)]
pub(crate) struct Transport {
    /// The client for STS and SSO.
    services: Arc<Client>,
    /// The client for metadata services, which no proxy can reach.
    metadata: Arc<Client>,
    sts_endpoint: Option<String>,
    has_fips_sts: bool,
}

impl Transport {
    /// Takes TLS settings and proxy from `http_client`.
    pub(crate) fn new(
        environment: &AwsEnvironment,
        http_client: &HttpClientConfig,
        proxies: &EnvironmentProxy,
    ) -> std::result::Result<Transport, UnsupportedOption> {
        let direct = HttpClientConfig::parse("{}", "").expect("an empty mapping is a client with defaults");
        let tls = http_client.tls.clone();
        let proxy = http_client.proxy.clone();
        // The signature covers the `Host` header, which only HTTP/1.1 can send to another endpoint.
        let services = HttpClientConfig { tls, proxy, enable_http2: false, ..direct.clone() };
        let client = |config| Client::new(config, proxies, "Narthex").map(Arc::new);
        let sts_endpoint = environment.custom_endpoint("sts");
        Ok(Transport {
            services: client(&services)?,
            metadata: client(&direct)?,
            sts_endpoint,
            has_fips_sts: environment.has_fips_sts(),
        })
    }

    /// Where a request for `host` goes instead, if that is a host of STS. `reqsign` has no FIPS option for web identities
    /// and for roles of profiles.
    fn sts_endpoint(&self, host: &str) -> Option<String> {
        let ("sts" | "sts-fips", rest) = host.split_once('.')? else { return None };
        let region = match rest.split('.').next()? {
            // The global host is in this region.
            "amazonaws" => "us-east-1",
            region => region,
        };
        self.sts_endpoint.clone().or_else(|| self.has_fips_sts.then(|| format!("https://{}", fips_sts_host(region))))
    }

    pub(crate) fn context(&self) -> Context {
        Context::new()
            .with_crypto(RustCryptoProvider)
            .with_file_read(self.clone())
            .with_http_send(self.clone())
            .with_command_execute(self.clone())
            .with_sleep(self.clone())
    }
}

impl fmt::Debug for Transport {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transport").finish_non_exhaustive()
    }
}

impl HttpSend for Transport {
    async fn http_send(&self, request: Request<Bytes>) -> Result<Response<Bytes>> {
        let (head, body) = request.into_parts();
        let url = match (head.uri.host().and_then(|host| self.sts_endpoint(host)), head.uri.path_and_query()) {
            (Some(endpoint), Some(path)) => format!("{}{path}", endpoint.trim_end_matches('/')),
            _ => head.uri.to_string(),
        };
        let is_metadata = head.uri.scheme_str() == Some("http");
        let client = if is_metadata { &self.metadata } else { &self.services };
        let exchange = async {
            let response = client.send(head.method, &url, &head.headers, body).await.map_err(unexpected)?;
            let status = response.status();
            let mut response =
                Response::new(Bytes::from(response.read(RESPONSE_BYTES_MAX, 0).await.map_err(unexpected)?));
            *response.status_mut() = status;
            Ok(response)
        };
        if !is_metadata {
            return exchange.await;
        }
        tokio::time::timeout(METADATA_TIMEOUT, exchange)
            .await
            .map_err(|_| unexpected(format!("{url} does not respond")))?
    }
}

impl FileRead for Transport {
    async fn file_read(&self, path: &str) -> Result<Vec<u8>> {
        tokio::fs::read(path).await.map_err(|error| unexpected(format!("read {path}: {error}")))
    }
}

impl CommandExecute for Transport {
    async fn command_execute<'a>(&'a self, binary: &'a str, args: &'a [&'a str]) -> Result<CommandOutput> {
        let output = tokio::process::Command::new(binary).args(args).stdin(Stdio::null()).kill_on_drop(true).output();
        let output = output.await.map_err(|error| unexpected(format!("run {binary}: {error}")))?;
        Ok(CommandOutput { status: output.status.code().unwrap_or(-1), stdout: output.stdout, stderr: output.stderr })
    }
}

impl Sleep for Transport {
    async fn sleep(&self, duration: Duration) -> Result<()> {
        tokio::time::sleep(duration).await;
        Ok(())
    }
}

fn unexpected(error: impl fmt::Display) -> Error {
    Error::unexpected(error.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn with_fips_each_request_to_sts_goes_to_a_fips_host() {
        for (is_set, host, expected) in [
            (false, "sts.us-east-2.amazonaws.com", None),
            (true, "sts.us-east-2.amazonaws.com", Some("https://sts-fips.us-east-2.amazonaws.com")),
            (true, "sts.amazonaws.com", Some("https://sts-fips.us-east-1.amazonaws.com")),
            (true, "sts.us-gov-west-1.amazonaws.com", Some("https://sts.us-gov-west-1.amazonaws.com")),
            (true, "portal.sso.us-east-2.amazonaws.com", None),
        ] {
            let environment = AwsEnvironment::default().with_fips_sts(is_set);
            let (http_client, proxies) = environment.http_client();
            let transport = Transport::new(&environment, &http_client, &proxies).unwrap();
            assert_eq!(transport.sts_endpoint(host).as_deref(), expected, "{host}");
        }
    }
}
