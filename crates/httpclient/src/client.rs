//! The client: credentials, headers, redirects, responses.

use std::borrow::Cow;
use std::error::Error;
use std::sync::Arc;

use bytes::Bytes;
use config::HttpClientConfig;
use config::http_client::{Authentication, ValueSource};
use config::url::Url;
use futures::future::BoxFuture;
use http_body_util::BodyExt;
use hyper::header::{
    AUTHORIZATION, CONTENT_ENCODING, CONTENT_TYPE, HOST, HeaderMap, HeaderName, HeaderValue, LOCATION,
};
use hyper::{Method, Request, StatusCode, Uri};
use hyper_util::client::legacy;
use parking_lot::Mutex;
use percent_encoding::{AsciiSet, percent_encode};

use crate::address::{host_and_port, uri_of};
use crate::address_order::AddressOrder;
use crate::body::{BodyError, Inflate};
use crate::connect::{ConnectError, Connector, proxy_authorization};
use crate::lookup::AwaitedNames;
use crate::oauth2::OAuth2Tokens;
use crate::pool::{ConnectionOptions, Pool, StreamSlot};
use crate::proxy::{EnvironmentProxy, ProxyRule};
use crate::tls::{Tls, TlsError, TlsFilesStamp, is_too_old};
use crate::upload::RequestBody;
use crate::userinfo::{self, without_password};
use crate::{redirect, resend, socks};

/// As in Go, a request fails after ten redirects.
const REDIRECTS_MAX: usize = 10;

/// Headers that are not sent to other hosts after a redirect. Source: `sensitiveHeadersOnRedirect` of
/// `prometheus/common`, without names that `http_headers` does not allow.
const SECRET_HEADERS: [&str; 3] = ["authorization", "cookie", "cookie2"];

/// A valid option of `http_config` that is not supported.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UnsupportedOption {
    #[error("oauth2 with the grant type jwt-bearer is not supported")]
    JwtBearer,
    /// A reference to a secret manager.
    #[error("secrets by reference ({0:?}) are not supported: there is no secret manager")]
    Reference(String),
    /// Another scheme, or an invalid URL.
    #[error("only proxies with an http, https or socks5 URL are supported")]
    Proxy,
    /// TLS 1.0 or 1.1.
    #[error("TLS before 1.2 is not supported")]
    OldTls,
    /// A header name that HTTP does not allow.
    #[error("header {0:?} cannot be sent")]
    Header(String),
}

/// Why a request failed.
#[derive(Debug, thiserror::Error)]
pub enum FetchError {
    /// The URL cannot be parsed. Contains Go's message.
    #[error("{0}")]
    NoUrl(String),
    /// A request to the URL cannot be created.
    #[error("{method} {url:?}: {why}")]
    Url {
        /// The method as Go writes it, such as `Get`.
        method: String,
        /// The URL, without password.
        url: String,
        why: String,
    },
    /// A file with credentials or a header value cannot be read.
    #[error("unable to read {what} file {file}: {source}")]
    File {
        /// The option for which the file is read.
        what: &'static str,
        file: String,
        source: std::io::Error,
    },
    /// The OAuth server did not return a token.
    #[error("oauth2: {0}")]
    Token(String),
    /// A credential or header value that HTTP does not allow.
    #[error("{0} holds characters that a header cannot")]
    Header(&'static str),
    /// The certificates are not usable.
    #[error("{0}")]
    Tls(#[source] Box<dyn Error + Send + Sync>),
    /// The connection failed, or ended before the response.
    #[error("{method} {url:?}: {}", root_text(.source))]
    Send {
        /// The method as Go writes it, such as `Get`.
        method: String,
        /// The URL, without password.
        url: String,
        source: legacy::Error,
    },
    /// The server sent too many redirects.
    #[error("Get {url:?}: stopped after {REDIRECTS_MAX} redirects")]
    Redirects {
        /// The URL of the last redirect.
        url: String,
    },
}

/// The step at which a request failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FetchCause {
    Credentials,
    Lookup,
    ConnectionRefused,
    Unreachable,
    Timeout,
    Proxy,
    Tls,
    /// The connection was open, but brought no valid response.
    Connection,
    Other,
}

impl FetchError {
    /// The message, for a request whose URL is secret.
    pub fn without_url(&self) -> String {
        match self {
            FetchError::NoUrl(_) => "the URL is invalid".to_owned(),
            FetchError::Url { why, .. } => why.clone(),
            FetchError::Send { source, .. } => root_text(source),
            FetchError::Redirects { .. } => format!("stopped after {REDIRECTS_MAX} redirects"),
            FetchError::File { .. } | FetchError::Token(_) | FetchError::Header(_) | FetchError::Tls(_) => {
                self.to_string()
            }
        }
    }

    pub fn cause(&self) -> FetchCause {
        match self {
            FetchError::NoUrl(_) | FetchError::Url { .. } | FetchError::Redirects { .. } => FetchCause::Other,
            FetchError::File { .. } | FetchError::Token(_) | FetchError::Header(_) => FetchCause::Credentials,
            FetchError::Tls(_) => FetchCause::Tls,
            FetchError::Send { source, .. } => {
                resend::causes(source).find_map(cause_of).unwrap_or(FetchCause::Connection)
            }
        }
    }
}

fn cause_of(error: &(dyn Error + 'static)) -> Option<FetchCause> {
    if let Some(error) = error.downcast_ref::<ConnectError>() {
        return Some(error.cause());
    }
    // With TLS 1.3, a server rejects the certificate of a client only after the handshake.
    error.downcast_ref::<std::io::Error>()?.get_ref()?.is::<rustls::Error>().then_some(FetchCause::Tls)
}

/// The text of the innermost error, or of the first [`ConnectError`].
fn root_text(error: &legacy::Error) -> String {
    let mut source = error.source();
    let mut text = error.to_string();
    while let Some(inner) = source {
        text = inner.to_string();
        if inner.is::<ConnectError>() {
            break;
        }
        source = inner.source();
    }
    text
}

/// An HTTP client with its connections. Each job has one.
pub struct Client {
    config: HttpClientConfig,
    proxy: ProxyRule,
    awaited: AwaitedNames,
    /// For requests without TLS. It reads no files.
    plain: Arc<Pool>,
    /// For requests with TLS. It is created at the first request and again when a file has changed. The lock is held
    /// while it is created, which takes a few milliseconds, and never across an await.
    with_tls: Mutex<Option<(TlsFilesStamp, Arc<Pool>)>>,
    /// For `oauth2`.
    tokens: Option<Box<OAuth2Tokens>>,
    user_agent: HeaderValue,
    options: ConnectionOptions,
}

/// A response whose body has not been read.
pub struct Response {
    inner: hyper::Response<hyper::body::Incoming>,
    _slot: StreamSlot,
}

impl Client {
    /// Creates a client without connecting or reading files.
    pub fn new(
        config: &HttpClientConfig,
        environment: &EnvironmentProxy,
        user_agent: &str,
    ) -> Result<Client, UnsupportedOption> {
        reject_unsupported(config)?;
        let proxy = ProxyRule::new(&config.proxy, environment)?;
        let awaited = AwaitedNames::default();
        let connector = Connector {
            proxy: proxy.clone(),
            tls: None,
            socket: None,
            awaited: awaited.clone(),
            order: AddressOrder::from_config(config),
        };
        let options = ConnectionOptions::default();
        let plain = Pool::new(connector, options);
        let tokens = match &config.authentication {
            Some(Authentication::OAuth2(oauth2)) => Some(Box::new(OAuth2Tokens::new(oauth2, environment, user_agent)?)),
            _ => None,
        };
        let user_agent =
            HeaderValue::from_str(user_agent).map_err(|_| UnsupportedOption::Header("User-Agent".to_owned()))?;
        Ok(Client {
            config: config.clone(),
            proxy,
            awaited,
            plain,
            with_tls: Mutex::new(None),
            tokens,
            user_agent,
            options,
        })
    }

    /// The same client with HTTP/2 only, even without TLS, as gRPC needs it.
    pub fn for_grpc(mut self) -> Client {
        (self.config.enable_http2, self.config.follow_redirects) = (true, false);
        self.with_connections(ConnectionOptions { is_http2_only: true, ..ConnectionOptions::default() })
    }

    /// The same client with other options. Must be called before the first request.
    pub fn with_connections(self, options: ConnectionOptions) -> Client {
        Client { plain: Pool::new(self.connector(None), options), options, ..self }
    }

    /// Reads the files of the TLS configuration now, instead of at the first request.
    pub fn load_tls(&self) -> Result<(), FetchError> {
        self.tls_pool().map(drop)
    }

    /// A client whose `http` URLs all lead to a Unix socket.
    pub fn for_socket(config: &HttpClientConfig, path: &str, user_agent: &str) -> Result<Client, UnsupportedOption> {
        let client = Client::new(config, &EnvironmentProxy::default(), user_agent)?;
        let connector =
            Connector { proxy: ProxyRule::default(), socket: Some(path.to_owned()), ..client.connector(None) };
        Ok(Client { plain: Pool::new(connector, client.options), proxy: ProxyRule::default(), ..client })
    }

    /// The name whose look-up holds up requests to `url`, for the error after a timeout.
    pub fn pending_lookup(&self, url: &str) -> Option<String> {
        self.awaited.get(&uri_of(&parse(url).ok()?).ok()?)
    }

    /// Sends a `GET` request. `headers` replace those of the configuration.
    pub async fn get(&self, url: &str, headers: &HeaderMap) -> Result<Response, FetchError> {
        self.send(Method::GET, url, headers, Bytes::new()).await
    }

    /// Sends a request and follows redirects if the configuration allows it. Credentials are only sent to the first
    /// host and its subdomains.
    pub fn send<'a>(
        &'a self,
        method: Method,
        url: &'a str,
        headers: &'a HeaderMap,
        body: Bytes,
    ) -> BoxFuture<'a, Result<Response, FetchError>> {
        self.upload(method, url, headers, RequestBody::new([body]))
    }

    /// Like [`Client::send`], for a body in pieces or with a [`Progress`](crate::Progress).
    #[inline(never)]
    pub fn upload<'a>(
        &'a self,
        method: Method,
        url: &'a str,
        headers: &'a HeaderMap,
        body: RequestBody,
    ) -> BoxFuture<'a, Result<Response, FetchError>> {
        Box::pin(async move {
            let mut head = self.headers(headers).await?;
            let first = parse(url)?;
            let mut method = method;
            let mut url = first.clone();
            let mut body = body;
            let mut renewable = self.tokens.as_ref().filter(|_| !headers.contains_key(AUTHORIZATION));
            for _ in 0..=REDIRECTS_MAX {
                let request = self.request(&method, &url, &head, &body)?;
                let sent = resend::send(&*self.pool_for(request.uri())?, &request).await;
                let (inner, _slot) =
                    sent.map_err(|source| FetchError::Send { method: go_name(&method), url: shown(&url), source })?;
                // The token may have been revoked. The request is sent once more, with a new one.
                if inner.status() == StatusCode::UNAUTHORIZED
                    && let Some((tokens, rejected)) = renewable.take().zip(head.get(AUTHORIZATION))
                    && let Some(renewed) = tokens.renew(rejected).await?
                {
                    head.insert(AUTHORIZATION, renewed);
                    continue;
                }
                let next =
                    if self.config.follow_redirects { redirect::next_method(inner.status(), &method) } else { None };
                let Some((next_method, keeps_body)) = next else { return Ok(Response { inner, _slot }) };
                let Some(location) = inner.headers().get(LOCATION).filter(|location| !location.is_empty()) else {
                    return Ok(Response { inner, _slot });
                };
                let location = as_utf8(location.as_bytes());
                let next = url.join(&location).map_err(|e| FetchError::Url {
                    method: go_name(&method),
                    url: shown(&url),
                    why: format!("failed to parse Location header {:?}: {e}", without_password(&location)),
                })?;
                // The headers stay removed, even if a later redirect returns to the first host.
                if !redirect::is_same_or_subdomain(&first, &next) {
                    for name in SECRET_HEADERS {
                        head.remove(name);
                    }
                }
                (method, url) = (next_method, next);
                if !keeps_body {
                    body = RequestBody::default();
                }
            }
            Err(FetchError::Redirects { url: shown(&url) })
        })
    }

    fn request(
        &self,
        method: &Method,
        url: &Url,
        head: &HeaderMap,
        body: &RequestBody,
    ) -> Result<Request<RequestBody>, FetchError> {
        let uri = uri_of(url).map_err(|why| FetchError::Url { method: go_name(method), url: shown(url), why })?;
        let is_https = uri.scheme_str() == Some("https");
        let mut headers = HeaderMap::with_capacity(head.len() + 2);
        // Embedded servers expect `Host` as the first header. For https, hyper sets it, because HTTP/2 has no such
        // header.
        if let Some(host) = HeaderValue::from_str(host_and_port(&uri)).ok().filter(|_| !is_https) {
            headers.insert(HOST, host);
        }
        headers.extend(head.clone());
        // As in Go, a user in the URL takes precedence over the configuration.
        let (_, of_user) = userinfo::split(&url.reveal());
        if let Some(mut value) = of_user.and_then(|text| HeaderValue::from_str(&text).ok()) {
            value.set_sensitive(true);
            headers.insert(AUTHORIZATION, value);
        }
        // Through a tunnel, the header would reach the target.
        let proxy = self.proxy.proxy_of(&uri).filter(|proxy| !is_https && !socks::is_socks(proxy));
        let for_proxy = proxy.and_then(proxy_authorization).and_then(|text| HeaderValue::from_str(&text).ok());
        if let Some(value) = for_proxy {
            headers.insert(hyper::header::PROXY_AUTHORIZATION, value);
        }
        let mut request = Request::new(body.clone());
        *request.method_mut() = method.clone();
        *request.uri_mut() = uri;
        *request.headers_mut() = headers;
        Ok(request)
    }

    fn connector(&self, tls: Option<Tls>) -> Connector {
        Connector {
            proxy: self.proxy.clone(),
            tls,
            socket: None,
            awaited: self.awaited.clone(),
            order: AddressOrder::from_config(&self.config),
        }
    }

    fn pool_for(&self, uri: &Uri) -> Result<Arc<Pool>, FetchError> {
        let proxy_speaks_tls = self.proxy.proxy_of(uri).is_some_and(|p| p.scheme_str() == Some("https"));
        if uri.scheme_str() == Some("https") || proxy_speaks_tls { self.tls_pool() } else { Ok(self.plain.clone()) }
    }

    fn tls_pool(&self) -> Result<Arc<Pool>, FetchError> {
        let stamp = TlsFilesStamp::from_config(&self.config.tls);
        let mut made = self.with_tls.lock();
        if let Some((made_of, pool)) = made.as_ref()
            && *made_of == stamp
        {
            return Ok(pool.clone());
        }
        let tls =
            Tls::new(&self.config.tls, self.config.enable_http2).map_err(|e: TlsError| FetchError::Tls(Box::new(e)))?;
        let pool = Pool::new(self.connector(Some(tls)), self.options);
        *made = Some((stamp, pool.clone()));
        Ok(pool)
    }

    async fn headers(&self, headers: &HeaderMap) -> Result<HeaderMap, FetchError> {
        let mut out = HeaderMap::new();
        out.insert(hyper::header::USER_AGENT, self.user_agent.clone());
        for (name, values) in &self.config.headers {
            let Ok(name) = HeaderName::from_bytes(name.as_bytes()) else { continue };
            let mut all: Vec<String> = values.values.clone();
            all.extend(values.secrets.iter().map(|s| s.reveal().to_owned()));
            for file in &values.files {
                all.push(read_trimmed("http_headers", file).await?);
            }
            for value in all {
                let value = HeaderValue::from_str(&value).map_err(|_| FetchError::Header("http_headers"))?;
                out.append(name.clone(), value);
            }
        }
        for (name, value) in headers {
            out.insert(name.clone(), value.clone());
        }
        if let Some(tokens) = &self.tokens {
            let value = tokens.authorization().await?;
            out.entry(AUTHORIZATION).or_insert(value);
        } else if let Some(value) = self.authorization().await? {
            let mut value = HeaderValue::from_str(&value).map_err(|_| FetchError::Header("authorization"))?;
            value.set_sensitive(true);
            out.entry(AUTHORIZATION).or_insert(value);
        }
        Ok(out)
    }

    async fn authorization(&self) -> Result<Option<String>, FetchError> {
        match &self.config.authentication {
            Some(Authentication::Basic(basic)) => {
                let user = secret("username", basic.username.as_ref(), |t| t.clone()).await?.unwrap_or_default();
                let password =
                    secret("password", basic.password.as_ref(), |s| s.reveal().to_owned()).await?.unwrap_or_default();
                Ok(Some(format!("Basic {}", base64(format!("{user}:{password}").as_bytes()))))
            }
            Some(Authentication::Header(header)) => {
                let credentials = secret("credentials", header.credentials.as_ref(), |s| s.reveal().to_owned()).await?;
                Ok(credentials.map(|credentials| format!("{} {credentials}", header.scheme)))
            }
            // OAuth 2 gets its header from `tokens`.
            Some(Authentication::OAuth2(_)) | None => Ok(None),
        }
    }
}

impl Response {
    pub fn status(&self) -> StatusCode {
        self.inner.status()
    }

    /// Status code and reason as the server sent them, such as `404 Not Found`.
    pub fn status_text(&self) -> String {
        let code = self.inner.status();
        let said = self.inner.extensions().get::<hyper::ext::ReasonPhrase>();
        let reason = match said {
            Some(reason) => String::from_utf8_lossy(reason.as_bytes()).into_owned(),
            None => code.canonical_reason().unwrap_or("").to_owned(),
        };
        format!("{} {reason}", code.as_u16()).trim_end().to_owned()
    }

    pub fn headers(&self) -> &HeaderMap {
        self.inner.headers()
    }

    /// The value of a header. Empty if it is missing or not ASCII.
    pub fn header(&self, name: &HeaderName) -> &str {
        self.inner.headers().get(name).and_then(|v| v.to_str().ok()).unwrap_or("")
    }

    /// The `Content-Type`. Empty if it is missing.
    pub fn content_type(&self) -> &str {
        self.header(&CONTENT_TYPE)
    }

    /// The next piece of the body, as the server sent it; `None` at the end. Trailers are added to the headers.
    pub async fn chunk(&mut self) -> Result<Option<Bytes>, BodyError> {
        // Cancel-safe because a frame that was not returned stays in the body.
        while let Some(frame) = self.inner.body_mut().frame().await {
            match frame.map_err(BodyError::Connection)?.into_data() {
                Ok(data) => return Ok(Some(data)),
                Err(other) => self.inner.headers_mut().extend(other.into_trailers().unwrap_or_default()),
            }
        }
        Ok(None)
    }

    /// Reads the whole body and decompresses gzip. It is an error if the uncompressed body has `limit_bytes` or more.
    #[inline(never)]
    pub fn read(mut self, limit_bytes: usize, expected_bytes: usize) -> BoxFuture<'static, Result<Vec<u8>, BodyError>> {
        Box::pin(async move {
            let encoding = self.header(&CONTENT_ENCODING).to_owned();
            let mut inflate = Inflate::new(&encoding, limit_bytes, expected_bytes);
            while let Some(data) = self.chunk().await? {
                inflate.push(&data)?;
            }
            inflate.finish()
        })
    }
}

fn reject_unsupported(config: &HttpClientConfig) -> Result<(), UnsupportedOption> {
    fn reference<T>(source: &Option<ValueSource<T>>) -> Result<(), UnsupportedOption> {
        match source {
            Some(ValueSource::Reference(name)) => Err(UnsupportedOption::Reference(name.clone())),
            _ => Ok(()),
        }
    }
    match &config.authentication {
        Some(Authentication::OAuth2(oauth2)) => reference(&oauth2.client_secret)?,
        Some(Authentication::Basic(basic)) => {
            reference(&basic.username)?;
            reference(&basic.password)?;
        }
        Some(Authentication::Header(header)) => reference(&header.credentials)?,
        None => {}
    }
    reference(&config.tls.ca)?;
    reference(&config.tls.cert)?;
    reference(&config.tls.key)?;
    if is_too_old(&config.tls) {
        return Err(UnsupportedOption::OldTls);
    }
    match config.headers.keys().find(|name| HeaderName::from_bytes(name.as_bytes()).is_err()) {
        Some(name) => Err(UnsupportedOption::Header(name.clone())),
        None => Ok(()),
    }
}

/// The value of a setting, which may be in a file.
pub(crate) async fn secret<T>(
    what: &'static str,
    source: Option<&ValueSource<T>>,
    inline: impl Fn(&T) -> String,
) -> Result<Option<String>, FetchError> {
    match source {
        None => Ok(None),
        Some(ValueSource::Inline(value)) => Ok(Some(inline(value))),
        Some(ValueSource::File(file) | ValueSource::Reference(file)) => read_trimmed(what, file).await.map(Some),
    }
}

async fn read_trimmed(what: &'static str, file: &str) -> Result<String, FetchError> {
    let bytes = tokio::fs::read(file).await;
    let text =
        bytes.and_then(config::text_of).map_err(|source| FetchError::File { what, file: file.to_owned(), source })?;
    Ok(text.trim().to_owned())
}

/// Parses a URL. The error does not contain the password.
fn parse(text: &str) -> Result<Url, FetchError> {
    Url::parse(text).map_err(|_| match Url::parse(&without_password(text)) {
        Err(e) => FetchError::NoUrl(e.to_string()),
        Ok(_) => FetchError::NoUrl(format!("parse {:?}: net/url: invalid userinfo", without_password(text))),
    })
}

fn shown(url: &Url) -> String {
    without_password(&url.reveal())
}

/// A method as Go writes it in errors, such as `Get`.
fn go_name(method: &Method) -> String {
    let text = method.as_str().to_ascii_lowercase();
    text[..1].to_ascii_uppercase() + &text[1..]
}

/// A `Location`. As in Go, bytes that are not UTF-8 are escaped one by one.
pub(crate) fn as_utf8(location: &[u8]) -> Cow<'_, str> {
    std::str::from_utf8(location).map_or_else(|_| percent_encode(location, &AsciiSet::EMPTY).into(), Cow::Borrowed)
}

/// Standard base64 with padding.
pub(crate) fn base64(bytes: &[u8]) -> String {
    const DIGITS: &[u8; 64] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let mut out = String::with_capacity(bytes.len().div_ceil(3) * 4);
    for chunk in bytes.chunks(3) {
        let byte = |i: usize| u32::from(chunk.get(i).copied().unwrap_or(0));
        let word = byte(0) << 16 | byte(1) << 8 | byte(2);
        for i in 0..4u32 {
            let digit = DIGITS[(word >> (18 - 6 * i) & 63) as usize];
            out.push(if i as usize <= chunk.len() { char::from(digit) } else { '=' });
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};

    /// Responds to the first request of each connection and closes the connection at the second.
    async fn serve_one_each(listener: tokio::net::TcpListener) {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            tokio::spawn(async move {
                let mut request = [0; 4096];
                assert!(stream.read(&mut request).await.unwrap() > 0);
                stream.write_all(b"HTTP/1.1 200 OK\r\nContent-Length: 1\r\n\r\nx").await.unwrap();
                drop(stream.read(&mut request).await);
            });
        }
    }

    #[tokio::test]
    async fn what_a_closing_connection_swallows_is_asked_again() {
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let url = format!("http://{}/", listener.local_addr().unwrap());
        tokio::spawn(serve_one_each(listener));
        let yaml = "scrape_configs: [{job_name: j}]";
        let parsed = config::parse(yaml, "/", &config::Defaults::default(), &|_| None).unwrap();
        let http_client = &parsed.scrape_configs[0].http_client;
        let client = Client::new(http_client, &EnvironmentProxy::default(), "x").unwrap();
        for _ in 0..5 {
            let response = client.get(&url, &HeaderMap::new()).await.unwrap();
            assert_eq!(response.read(100, 1).await.unwrap(), b"x");
        }
    }

    #[test]
    fn base64_is_padded() {
        for (text, expected) in
            [("", ""), ("f", "Zg=="), ("fo", "Zm8="), ("foo", "Zm9v"), ("user:pa\u{df}", "dXNlcjpwYcOf")]
        {
            assert_eq!(base64(text.as_bytes()), expected);
        }
    }
}
