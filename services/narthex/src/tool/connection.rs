//! The connection of a command to a server.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context, bail};
use axum::http::Method;
use clap::Args;
use config::HttpClientConfig;
use httpclient::header::{AUTHORIZATION, CONTENT_TYPE};
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue};
use tokio::runtime::Runtime;
use tool::push::PushPost;
use tool::query::{HttpCall, HttpReply};
use tool::{CommandOutcome, Console};

use crate::environment;

/// The timeout of promtool's queries.
pub(super) const QUERY_TIMEOUT: Duration = Duration::from_secs(120);

pub(super) type Header = (HeaderName, HeaderValue);

#[derive(Args, Debug, Clone, PartialEq, Eq)]
pub(super) struct ConnectionFlags {
    /// HTTP client configuration file, in the format of `http_config`.
    #[arg(long = "http.config.file", value_name = "FILE", global = true)]
    pub(super) http_config_file: Option<PathBuf>,
    /// The tenant, sent as X-Scope-OrgID. Queries may name several: a|b, or @all.
    #[arg(long = "tenant", value_name = "NAME", global = true)]
    pub(super) tenant: Option<String>,
    /// A file with a token of the tenant.
    #[arg(long = "token-file", value_name = "FILE", global = true)]
    pub(super) token_file: Option<PathBuf>,
}

/// The same for the server that an import reads. It never gets the credentials of the destination.
#[derive(Args, Debug, Clone)]
pub(super) struct SourceConnectionFlags {
    /// HTTP client configuration file for the source, in the format of `http_config`.
    #[arg(long = "from.http.config.file", value_name = "FILE", conflicts_with = "objstore_config_file")]
    from_http_config_file: Option<PathBuf>,
    /// The tenant in the source, sent as X-Scope-OrgID.
    #[arg(long = "from.tenant", value_name = "NAME", conflicts_with = "objstore_config_file")]
    from_tenant: Option<String>,
    /// A file with a token for the source.
    #[arg(long = "from.token-file", value_name = "FILE", conflicts_with = "objstore_config_file")]
    from_token_file: Option<PathBuf>,
}

impl SourceConnectionFlags {
    pub(super) fn connect(&self, url: &str) -> anyhow::Result<sample_transfer::Connection> {
        let Self { from_http_config_file: http_config_file, from_tenant: tenant, from_token_file: token_file } =
            self.clone();
        ConnectionFlags { http_config_file, tenant, token_file }.connect(url)
    }
}

pub(super) struct ToolConnection {
    client: Client,
    headers: Vec<Header>,
    timeout: Duration,
    runtime: Runtime,
}

/// Parses `name=value` or `name:value`, as promtool does.
pub(super) fn header(text: &str) -> Result<Header, String> {
    let (name, value) = text.split_once(['=', ':']).ok_or_else(|| format!("expected KEY=VALUE got '{text}'"))?;
    let name = HeaderName::try_from(name).map_err(|e| e.to_string())?;
    Ok((name, HeaderValue::try_from(value).map_err(|e| e.to_string())?))
}

impl ConnectionFlags {
    /// Runs `command` with a connection that adds `headers` to each request.
    pub(super) fn with(
        &self,
        headers: &[Header],
        timeout: Duration,
        console: &mut Console<'_>,
        command: impl FnOnce(&ToolConnection, &mut Console<'_>) -> io::Result<CommandOutcome>,
    ) -> io::Result<CommandOutcome> {
        let client = match self.client() {
            Ok(client) => client,
            Err(problem) => return console.fail(format!("Failed to load HTTP config file: {problem}")),
        };
        let headers = match self.tenant_headers() {
            Ok(of_tenant) => [headers, &of_tenant].concat(),
            Err(problem) => return console.fail(format!("{problem:#}")),
        };
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        command(&ToolConnection { client, headers, timeout, runtime }, console)
    }

    /// A connection for the commands that move samples.
    pub(super) fn connect(&self, url: &str) -> anyhow::Result<sample_transfer::Connection> {
        let client = self.client().context("load the HTTP configuration")?;
        Ok(sample_transfer::Connection::new(url, client, HeaderMap::from_iter(self.tenant_headers()?))?)
    }

    /// The flag that selects the tenant, if any.
    pub(super) fn caller(&self) -> String {
        let tenant = self.tenant.as_ref().map(|name| format!("--tenant={name}"));
        tenant.or_else(|| Some(format!("--token-file={}", self.token_file.as_ref()?.display()))).unwrap_or_default()
    }

    pub(super) fn tenant_headers(&self) -> anyhow::Result<Vec<Header>> {
        let mut headers = Vec::new();
        if let Some(tenant) = &self.tenant {
            let value = HeaderValue::try_from(tenant).context("use --tenant")?;
            headers.push((HeaderName::try_from(tenant_access::TENANT_HEADER)?, value));
        }
        if let Some(file) = &self.token_file {
            let text = fs::read(file).and_then(config::text_of).with_context(|| format!("read {}", file.display()))?;
            let words: Vec<&str> = text.split_whitespace().collect();
            let [token] = words[..] else { bail!("{} must contain a token and nothing else", file.display()) };
            headers
                .push((AUTHORIZATION, HeaderValue::try_from(format!("Bearer {token}")).context("use --token-file")?));
        }
        Ok(headers)
    }

    pub(super) fn client(&self) -> anyhow::Result<Client> {
        Ok(Client::new(&self.http_config()?, &environment::proxies(), &environment::user_agent())?)
    }

    pub(super) fn client_without_redirects(&self) -> anyhow::Result<Client> {
        let mut config = self.http_config()?;
        config.follow_redirects = false;
        Ok(Client::new(&config, &environment::proxies(), &environment::user_agent())?)
    }

    fn http_config(&self) -> anyhow::Result<HttpClientConfig> {
        let config = match &self.http_config_file {
            None => HttpClientConfig::parse("proxy_from_environment: true", ""),
            Some(file) => {
                let text = fs::read_to_string(file).map_err(|e| anyhow::anyhow!("{}: {e}", file.display()))?;
                HttpClientConfig::parse(&text, &file.parent().unwrap_or(Path::new("")).to_string_lossy())
            }
        };
        // On a slow link, the pings of HTTP/2 would wait behind an upload and end it.
        Ok(HttpClientConfig { enable_http2: false, ..config.map_err(|e| anyhow::anyhow!("{e}"))? })
    }
}

impl ToolConnection {
    pub(super) fn send(&self, call: &HttpCall) -> Result<HttpReply, String> {
        let Some(form) = &call.form else { return self.exchange(Method::GET, &call.url, HeaderMap::new(), Vec::new()) };
        let headers = [(CONTENT_TYPE, HeaderValue::from_static("application/x-www-form-urlencoded"))];
        self.exchange(Method::POST, &call.url, HeaderMap::from_iter(headers), form.clone().into_bytes())
    }

    pub(super) fn post(&self, PushPost { url, headers, body }: PushPost) -> Result<HttpReply, String> {
        let headers = headers.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
        self.exchange(Method::POST, &url, HeaderMap::from_iter(headers), body)
    }

    fn exchange(&self, method: Method, url: &str, own: HeaderMap, body: Vec<u8>) -> Result<HttpReply, String> {
        let mut headers = HeaderMap::from_iter(self.headers.iter().cloned());
        headers.extend(own);
        let responded = async {
            let response = self.client.send(method, url, &headers, body.into()).await.map_err(|e| e.to_string())?;
            let status = response.status().as_u16();
            let body = response.read(usize::MAX, 0).await.map_err(|e| e.to_string())?;
            Ok(HttpReply { status, body })
        };
        let timed = self.runtime.block_on(async { tokio::time::timeout(self.timeout, responded).await });
        timed.unwrap_or_else(|_| Err("context deadline exceeded".to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tools_use_http1_whatever_the_file_says() {
        let file = tempfile::NamedTempFile::new().unwrap();
        fs::write(&file, "enable_http2: true").unwrap();
        for http_config_file in [None, Some(file.path().to_owned())] {
            let flags = ConnectionFlags { http_config_file, tenant: None, token_file: None };
            assert!(!flags.http_config().unwrap().enable_http2);
        }
    }
}
