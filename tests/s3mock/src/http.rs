//! HTTP/1.1, as far as clients of object stores use it.

use std::collections::BTreeMap;
use std::io::{self, BufRead, BufReader, Read, Write};
use std::net::TcpStream;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Request {
    /// In upper case.
    pub method: String,
    /// Key of the object, decoded. Empty for the bucket itself.
    pub key: String,
    /// Query parameters, decoded.
    pub query: BTreeMap<String, String>,
    /// Headers by name in lower case.
    pub headers: BTreeMap<String, String>,
    /// The length of the longest chain of requests that ends with this one, in which each arrived after the one before
    /// got its response. Chains begin anew when the requests are taken.
    pub in_a_row: usize,
}

impl Request {
    /// The value of a header, or an empty text.
    pub fn header(&self, name: &str) -> &str {
        self.headers.get(name).map_or("", String::as_str)
    }

    /// Whether the request lists objects.
    pub fn is_listing(&self) -> bool {
        self.method == "GET" && self.key.is_empty() && !self.query.contains_key("comp")
    }
}

/// Reads a request and its body. Returns `None` if the client closed the connection.
pub(crate) fn read(from: &mut BufReader<&TcpStream>) -> io::Result<Option<(Request, Vec<u8>)>> {
    let bad = || io::Error::from(io::ErrorKind::InvalidData);
    let mut line = String::new();
    if from.read_line(&mut line)? == 0 {
        return Ok(None);
    }
    let mut parts = line.split(' ');
    let (method, target) = parts.next().zip(parts.next()).ok_or_else(bad)?;
    let (path, query) = target.split_once('?').unwrap_or((target, ""));
    // "/bucket/key"
    let key = path.trim_start_matches('/').split_once('/').map_or("", |(_, key)| key);
    let mut request = Request { method: method.to_owned(), key: decoded(key), ..Request::default() };
    for pair in query.split('&').filter(|pair| !pair.is_empty()) {
        let (name, value) = pair.split_once('=').unwrap_or((pair, ""));
        request.query.insert(decoded(name), decoded(&value.replace('+', " ")));
    }
    loop {
        let mut line = String::new();
        from.read_line(&mut line)?;
        let line = line.trim_end();
        if line.is_empty() {
            break;
        }
        let (name, value) = line.split_once(':').ok_or_else(bad)?;
        request.headers.insert(name.to_lowercase(), value.trim().to_owned());
    }
    let mut body = vec![0; request.header("content-length").parse().unwrap_or(0)];
    from.read_exact(&mut body)?;
    Ok(Some((request, body)))
}

pub(crate) fn decoded(text: &str) -> String {
    let mut bytes = Vec::with_capacity(text.len());
    let mut rest = text.as_bytes();
    while let Some((first, after)) = rest.split_first() {
        let hex = after.get(..2).and_then(|hex| std::str::from_utf8(hex).ok());
        let escaped = hex.filter(|_| *first == b'%').and_then(|hex| u8::from_str_radix(hex, 16).ok());
        bytes.push(escaped.unwrap_or(*first));
        rest = if escaped.is_some() { &after[2..] } else { after };
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

pub(crate) struct Response {
    pub(crate) status: u16,
    pub(crate) headers: Vec<(&'static str, String)>,
    pub(crate) body: Vec<u8>,
}

impl Response {
    /// Writes the response with the first `body_bytes` of the body. With `is_head`, the body is omitted, but not its
    /// length.
    pub(crate) fn write(&self, mut to: &TcpStream, is_head: bool, body_bytes: usize) -> io::Result<()> {
        // Clients ignore the reason phrase.
        let mut bytes = format!("HTTP/1.1 {} -\r\n", self.status).into_bytes();
        for (name, value) in &self.headers {
            write!(bytes, "{name}: {value}\r\n")?;
        }
        write!(bytes, "Content-Length: {}\r\n\r\n", self.body.len())?;
        if !is_head {
            bytes.extend_from_slice(&self.body[..body_bytes.min(self.body.len())]);
        }
        to.write_all(&bytes)
    }
}
