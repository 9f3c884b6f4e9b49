//! Parameters of a request, in the order of Go's `ParseForm` and `FormValue`: from the body, then from the URL, then
//! from a body of the type `multipart/form-data` (`curl -F`).
//!
//! Values are bytes, because PromQL reports invalid UTF-8 itself.

use std::convert::Infallible;
use std::ops::Range;

use axum::body::{Body, HttpBody};
use axum::http::request::Parts;
use axum::http::{Extensions, HeaderValue, Method, header};
use bytes::Bytes;
use futures::stream;
use model::percent::unescape_query;
use server::BodyError;
use tenant_access::Caller;

use super::Api;
use super::error::ApiError;
use super::origin::QueryOrigin;

/// Maximum number of parameters in a URL or a body. Each takes many times the memory of its text. Prometheus allows
/// half as many.
const PAIRS_MAX: usize = 20_000;
/// The parser, the messages of a query and each source of series get a copy of a value.
pub(super) const COPIES: usize = 7;
/// This many bytes of a form need no reservation, so that usual queries work while the budget is full.
const FREE_BYTES: usize = 64 << 10;

impl Api {
    /// Reads the parameters of a request, and reserves their memory.
    pub(super) async fn read_form(&self, request: &Parts, body: Body) -> Result<Form, ApiError> {
        let has_body = matches!(request.method, Method::POST | Method::PUT) && !body.is_end_stream();
        let form = match request
            .headers
            .get(header::CONTENT_TYPE)
            .filter(|_| has_body)
            .and_then(FormEncoding::from_content_type)
        {
            None => Form::from_request(request, None),
            Some(FormEncoding::Url) => {
                Form::from_request(request, Some(&self.read_form_body(request, body).await?[..]))
            }
            // Prometheus ignores it there, so prom-label-proxy does not add its matcher to the parts.
            Some(FormEncoding::Multipart { .. }) if request.uri.path() == "/api/v1/series" => {
                Form::from_request(request, None)
            }
            Some(FormEncoding::Multipart { boundary }) => {
                let body = self.read_form_body(request, body).await?;
                let mut form = Form::from_request(request, None);
                form.add_parts(body, boundary).await;
                form
            }
        };
        let bytes: usize = form.pairs.iter().map(|pair| size_of_val(pair) + pair.0.len() + pair.1.len()).sum();
        if COPIES * bytes > FREE_BYTES {
            let reservation = self.bodies(&form.caller).reserve(COPIES * bytes).map_err(BodyError::Memory)?;
            form.reservations.lock().push(reservation);
        }
        Ok(form)
    }

    /// An unfinished form counts as a request of its tenant.
    async fn read_form_body(&self, request: &Parts, body: Body) -> Result<Bytes, ApiError> {
        let caller = Caller::from_extensions(&request.extensions);
        let _admitted = self.admission.admit(&caller)?;
        let budget = self.bodies(&caller);
        let body = server::read_body(&request.extensions, body, self.options.body_bytes_max, &budget);
        body.await.map_err(|error| match error {
            BodyError::TooLong => ApiError::bad_data("error parsing form values: http: POST too large"),
            BodyError::CutOff => ApiError::bad_data("error parsing form values: unexpected EOF"),
            BodyError::Late => ApiError::bad_data("error parsing form values: i/o timeout"),
            BodyError::Slow | BodyError::Memory(_) => error.into(),
        })
    }
}

/// The encoding of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum FormEncoding {
    /// Like the query of a URL.
    Url,
    /// In parts, separated by `boundary`.
    Multipart { boundary: String },
}

impl FormEncoding {
    /// The encoding for a `Content-Type`; `None` if it is not that of a form.
    pub(crate) fn from_content_type(content_type: &HeaderValue) -> Option<FormEncoding> {
        let content_type = content_type.to_str().ok()?;
        let media_type = content_type.split(';').next()?.trim();
        if media_type.eq_ignore_ascii_case("application/x-www-form-urlencoded") {
            return Some(FormEncoding::Url);
        }
        multer::parse_boundary(content_type).ok().map(|boundary| FormEncoding::Multipart { boundary })
    }
}

/// All parameters of a request.
#[derive(Debug)]
pub(crate) struct Form {
    pairs: Vec<(Vec<u8>, Vec<u8>)>,
    /// The range of `pairs` that came from the URL.
    url: Range<usize>,
    problem: Option<String>,
    path: String,
    /// The request has `Cache-Control: no-store`.
    pub(crate) no_store: bool,
    pub(crate) caller: Caller,
    pub(crate) origin: QueryOrigin,
    /// For the parameters and what is parsed from them, until the request ends.
    pub(crate) reservations: parking_lot::Mutex<Vec<limits::Reservation>>,
}

impl Form {
    /// The parameters and the caller of a request. `body` is encoded like a query string.
    pub(crate) fn from_request(request: &Parts, body: Option<&[u8]>) -> Form {
        let form = Form::parse(request.uri.path(), request.uri.query().unwrap_or(""), body);
        Form {
            no_store: super::cached::has_no_store(&request.headers),
            caller: Caller::from_extensions(&request.extensions),
            origin: QueryOrigin::from_request(request),
            ..form
        }
    }

    /// Parses the query string and the body of a form. `path` is the raw path. Handlers use [`Api::read_form`].
    pub(crate) fn parse(path: &str, query: &str, body: Option<&[u8]>) -> Form {
        let path = path.to_owned();
        let caller = Caller::from_extensions(&Extensions::new());
        let origin = QueryOrigin::default();
        let mut form = Form {
            pairs: Vec::new(),
            url: 0..0,
            problem: None,
            path,
            no_store: false,
            caller,
            origin,
            reservations: parking_lot::Mutex::default(),
        };
        if let Some(body) = body {
            form.add(body);
        }
        let before = form.pairs.len();
        form.add(query.as_bytes());
        form.url = before..form.pairs.len();
        form
    }

    /// Adds the parameters of a multipart body, without files. As in Go, a malformed body adds nothing.
    pub(crate) async fn add_parts(&mut self, body: Bytes, boundary: String) {
        let body = stream::iter([Ok::<_, Infallible>(body)]);
        let mut parts = multer::Multipart::new(body, boundary);
        let mut pairs = Vec::new();
        loop {
            let Ok(part) = parts.next_field().await else { return };
            let Some(part) = part else { break };
            if pairs.len() == PAIRS_MAX {
                return;
            }
            let name = part.name().unwrap_or("").as_bytes().to_vec();
            let is_file = part.file_name().is_some();
            let Ok(value) = part.bytes().await else { return };
            if !name.is_empty() && !is_file {
                pairs.push((name, value.to_vec()));
            }
        }
        self.pairs.append(&mut pairs);
    }

    /// Skips pairs that cannot be decoded, and remembers the first problem.
    fn add(&mut self, text: &[u8]) {
        if text.split(|b| *b == b'&').nth(PAIRS_MAX).is_some() {
            self.problem.get_or_insert_with(|| "number of URL query parameters exceeded limit".to_owned());
            return;
        }
        for pair in text.split(|b| *b == b'&').filter(|p| !p.is_empty()) {
            match parse_pair(pair) {
                Ok(pair) => self.pairs.push(pair),
                Err(problem) => {
                    self.problem.get_or_insert(problem);
                }
            }
        }
    }

    /// The first problem of the form, with Go's text.
    pub(crate) fn problem(&self) -> Option<&str> {
        self.problem.as_deref()
    }

    /// The raw path.
    pub(crate) fn path(&self) -> &str {
        &self.path
    }

    /// The first value of `name`, or an empty one.
    pub(crate) fn get(&self, name: &str) -> &[u8] {
        first(&self.pairs, name)
    }

    /// The first value of `name` in the URL.
    pub(crate) fn url_get(&self, name: &str) -> &[u8] {
        first(&self.pairs[self.url.clone()], name)
    }

    /// The name of a parameter that is not one of `known`.
    pub(crate) fn unknown(&self, known: &[&str]) -> Option<&[u8]> {
        self.pairs.iter().map(|(name, _)| name.as_slice()).find(|name| !known.iter().any(|one| one.as_bytes() == *name))
    }

    pub(crate) fn all<'a>(&'a self, name: &'a str) -> impl Iterator<Item = &'a [u8]> {
        self.pairs.iter().filter(move |(n, _)| n == name.as_bytes()).map(|(_, v)| v.as_slice())
    }
}

fn first<'a>(pairs: &'a [(Vec<u8>, Vec<u8>)], name: &str) -> &'a [u8] {
    pairs.iter().find(|(n, _)| n == name.as_bytes()).map_or(&[], |(_, v)| v)
}

fn parse_pair(pair: &[u8]) -> Result<(Vec<u8>, Vec<u8>), String> {
    if pair.contains(&b';') {
        return Err("invalid semicolon separator in query".to_owned());
    }
    let (name, value) = match pair.iter().position(|b| *b == b'=') {
        Some(at) => (&pair[..at], &pair[at + 1..]),
        None => (pair, &[][..]),
    };
    let unescape = |text| unescape_query(text).map_err(|e| e.to_string());
    Ok((unescape(name)?, unescape(value)?))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn too_many_parameters_add_none() {
        let form = Form::parse("/p", "b=2", Some("a=1&".repeat(PAIRS_MAX).as_bytes()));
        assert_eq!(form.problem(), Some("number of URL query parameters exceeded limit"));
        assert_eq!(form.pairs, [(b"b".to_vec(), b"2".to_vec())]);
    }

    #[test]
    fn the_body_precedes_the_url_and_invalid_pairs_are_skipped() {
        let form = Form::parse("/p", "a=1&b=%zz&c&a=%c3+x&=e&d=x;y", Some(b"a=0&m[]=1&m%5B%5D=2"));
        assert_eq!(form.get("a"), b"0");
        assert_eq!(form.url_get("a"), b"1");
        assert_eq!(form.all("a").collect::<Vec<_>>(), [&b"0"[..], b"1", b"\xc3 x"]);
        assert_eq!(form.all("m[]").collect::<Vec<_>>(), [b"1", b"2"]);
        assert_eq!(
            (form.get("b"), form.get("c"), form.get(""), form.get("d")),
            (&b""[..], &b""[..], &b"e"[..], &b""[..])
        );
        assert_eq!(form.problem(), Some("invalid URL escape \"%zz\""));
        assert_eq!(Form::parse("/p", "a=%4", None).problem(), Some("invalid URL escape \"%4\""));
        assert_eq!(Form::parse("/p", "a;b", None).problem(), Some("invalid semicolon separator in query"));
    }

    #[tokio::test]
    async fn multipart_parameters_come_last_without_files() {
        let content_type = HeaderValue::from_static("multipart/form-data; boundary=XX");
        let Some(FormEncoding::Multipart { boundary }) = FormEncoding::from_content_type(&content_type) else {
            panic!("parts")
        };
        let part =
            |about: &str, value: &str| format!("--XX\r\nContent-Disposition: form-data; {about}\r\n\r\n{value}\r\n");
        let body =
            part("name=\"query\"", "up == 1") + &part("name=\"a\"", "2") + &part("name=\"f\"; filename=\"x\"", "y");
        let read = async |body: String| {
            let mut form = Form::parse("/p", "a=1", None);
            form.add_parts(body.into(), boundary.clone()).await;
            (form.get("query").to_vec(), form.get("a").to_vec(), form.get("f").to_vec(), form.url_get("query").to_vec())
        };
        let text = |text: &str| text.as_bytes().to_vec();
        assert_eq!(read(format!("{body}--XX--\r\n")).await, (text("up == 1"), text("1"), text(""), text("")));
        assert_eq!(read(body).await, (text(""), text("1"), text(""), text("")), "truncated");
    }
}
