//! Blocking requests to one server.

use std::io;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use httpclient::header::{CONTENT_ENCODING, CONTENT_TYPE};
use httpclient::{Client, HeaderMap, HeaderName, HeaderValue, Inflate, Method, Progress, RequestBody};
use tokio::runtime::Runtime;

use crate::Error;

/// How long a server may neither send nor read anything. It collects all series of a request before it sends the first.
const SILENCE_MAX: Duration = Duration::from_secs(600);
/// Maximum number of characters of a server's text that an error shows.
const SHOWN_MAX: usize = 500;

/// The URL of an endpoint. It is in two parts, because the path of the API is inserted before the query.
pub struct Endpoint {
    url: String,
    /// The query in the user's URL.
    query: String,
}

pub struct Connection {
    url: String,
    client: Client,
    headers: HeaderMap,
    runtime: Runtime,
    has_responded: AtomicBool,
}

/// A response whose body has not been read.
pub struct Response<'a> {
    connection: &'a Connection,
    url: String,
    inner: httpclient::Response,
}

impl Endpoint {
    /// Adds the path of the endpoint to the URL of the server, which can lack the scheme.
    pub fn new(server: &str, path: &str) -> Endpoint {
        let with_scheme = if server.contains("://") {
            server.to_owned()
        } else {
            format!("http://{}", server.trim_start_matches('/'))
        };
        let before_fragment = with_scheme.split('#').next().unwrap_or_default();
        let (base, query) = before_fragment.split_once('?').unwrap_or((before_fragment, ""));
        Endpoint { url: format!("{}{path}", base.trim_end_matches('/')), query: query.to_owned() }
    }

    pub fn with_query(&self, more: &str) -> String {
        let queries: Vec<&str> = [&self.query, more].into_iter().filter(|query| !query.is_empty()).collect();
        if queries.is_empty() { self.url.clone() } else { format!("{}?{}", self.url, queries.join("&")) }
    }
}

impl Connection {
    /// `headers` are added to each request. Nothing is sent yet.
    pub fn new(url: &str, client: Client, headers: HeaderMap) -> io::Result<Connection> {
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
        Ok(Connection { url: url.to_owned(), client, headers, runtime, has_responded: AtomicBool::new(false) })
    }

    /// The server's URL without its password.
    pub fn name(&self) -> String {
        httpclient::without_password(&Endpoint::new(&self.url, "").url)
    }

    /// Sets a header of all later requests, such as the tenant.
    pub fn set_header(&mut self, name: HeaderName, value: HeaderValue) {
        self.headers.insert(name, value);
    }

    /// Runs other async work, such as a call to a bucket. `work` must not use the connection.
    pub fn block_on<T>(&self, work: impl Future<Output = T>) -> T {
        self.runtime.block_on(work)
    }

    /// `path` can have a query. A status other than 2xx is [`Error::Rejected`].
    pub fn get(&self, path: &str) -> Result<Response<'_>, Error> {
        self.send(Method::GET, path, HeaderMap::new(), Bytes::new())
    }

    /// Like [`Connection::get`].
    pub fn post_json(&self, path: &str, body: &serde_json::Value) -> Result<Response<'_>, Error> {
        let headers = HeaderMap::from_iter([(CONTENT_TYPE, HeaderValue::from_static("application/json"))]);
        self.send(Method::POST, path, headers, body.to_string().into())
    }

    /// Like [`Connection::get`]. `form` is encoded already.
    pub fn post_form(&self, path: &str, form: String) -> Result<Response<'_>, Error> {
        let content_type = HeaderValue::from_static("application/x-www-form-urlencoded");
        self.send(Method::POST, path, HeaderMap::from_iter([(CONTENT_TYPE, content_type)]), form.into())
    }

    /// Like [`Connection::get`]. `headers` replace those of the connection.
    pub fn send(&self, method: Method, path: &str, headers: HeaderMap, body: Bytes) -> Result<Response<'_>, Error> {
        let (path, query) = path.split_once('?').unwrap_or((path, ""));
        let endpoint = Endpoint::new(&self.url, path);
        let url = httpclient::without_password(&endpoint.url);
        let mut all = self.headers.clone();
        all.extend(headers);
        let progress = Progress::start();
        let body = RequestBody::new([body]).with_progress(&progress);
        let inner =
            self.wait(&url, &progress, self.client.upload(method, &endpoint.with_query(query), &all, body))??;
        self.has_responded.store(true, Ordering::Relaxed);
        let status = inner.status();
        let mut response = Response { connection: self, url, inner };
        if status.is_success() {
            return Ok(response);
        }
        let text = shown(&response.chunk().ok().flatten().unwrap_or_default());
        Err(Error::Rejected { url: response.url, status: status.as_u16(), text })
    }

    /// Whether the server has ever responded. Until it has, a failed connection means a wrong URL.
    pub(crate) fn has_responded(&self) -> bool {
        self.has_responded.load(Ordering::Relaxed)
    }

    fn wait<T>(&self, url: &str, progress: &Progress, work: impl Future<Output = T>) -> Result<T, Error> {
        let done = self.block_on(progress.unless_stalled(SILENCE_MAX, work));
        done.ok_or_else(|| Error::Timeout { url: url.to_owned(), after: SILENCE_MAX })
    }
}

impl Response<'_> {
    /// The URL of the request, without password and query.
    pub fn url(&self) -> &str {
        &self.url
    }

    /// The first value of a header, whose name is in lower case. Empty if it is missing.
    pub fn header(&self, name: &'static str) -> &str {
        self.inner.header(&HeaderName::from_static(name))
    }

    /// The next piece of the body, as the server sent it; `None` at the end.
    pub fn chunk(&mut self) -> Result<Option<Bytes>, Error> {
        let piece = self.connection.wait(&self.url, &Progress::start(), self.inner.chunk())?;
        piece.map_err(|source| Error::Body { url: self.url.clone(), source })
    }

    /// The whole body, which must be shorter than `bytes_max`. Decompresses gzip.
    pub fn read(mut self, bytes_max: usize) -> Result<Vec<u8>, Error> {
        let mut body = Inflate::new(self.inner.header(&CONTENT_ENCODING), bytes_max, 0);
        while let Some(piece) = self.chunk()? {
            body.push(&piece).map_err(|source| Error::Body { url: self.url.clone(), source })?;
        }
        body.finish().map_err(|source| Error::Body { url: self.url, source })
    }
}

/// A server's text in one line, without control characters. A long one loses its middle, because causes come last.
pub(crate) fn shown(text: &[u8]) -> String {
    let text = String::from_utf8_lossy(text);
    let chars = text.trim().chars().map(|c| if c.is_control() { ' ' } else { c });
    let count = chars.clone().count();
    if count <= SHOWN_MAX {
        return chars.collect();
    }
    chars.clone().take(SHOWN_MAX / 4).chain(['…']).chain(chars.skip(count - SHOWN_MAX * 3 / 4)).collect()
}
