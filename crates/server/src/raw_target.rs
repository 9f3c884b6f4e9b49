//! Escapes characters in request lines that URIs must not contain: `GET /api/v1/query?query=up{job="x"}`, as curl sends
//! it.
//!
//! Go's servers accept such requests, so they work against Prometheus. The `http` crate rejects `"`, `<` and `>` in a
//! URI, and `hyper` responds with 400 before any code of ours runs. So these characters are escaped between the socket
//! and `hyper`.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::Duration;

use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::time::Sleep;

/// What the next byte of an HTTP/1 connection belongs to.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Part {
    RequestLine,
    Headers,
    /// The number of bytes left before the next request.
    Body(u64),
    /// The rest is passed through: HTTP/2, or a body without a known length.
    Rest,
}

/// Finds the request lines of a connection and escapes them.
#[derive(Debug)]
pub(crate) struct RequestLines {
    part: Part,
    /// The first bytes of the current line.
    line: Vec<u8>,
    /// Length of the body according to the headers so far; `None` if it is unknown.
    body: Option<u64>,
}

/// Enough for the headers that are evaluated.
const LINE_BYTES_MAX: usize = 64;

impl RequestLines {
    pub(crate) fn new() -> RequestLines {
        RequestLines { part: Part::RequestLine, line: Vec::new(), body: Some(0) }
    }

    /// Processes `bytes`. Returns their replacement if something was escaped.
    pub(crate) fn escape(&mut self, bytes: &[u8]) -> Option<Vec<u8>> {
        let mut out: Option<Vec<u8>> = None;
        let mut at = 0;
        while at < bytes.len() {
            let rest = bytes.len() - at;
            let passed = match self.part {
                Part::Rest => rest,
                Part::Body(left) => {
                    let passed = usize::try_from(left).map_or(rest, |left| left.min(rest));
                    let left = left - passed as u64;
                    self.part = if left == 0 { Part::RequestLine } else { Part::Body(left) };
                    passed
                }
                Part::RequestLine | Part::Headers => {
                    let escaped: Option<&[u8]> = match bytes[at] {
                        b'"' => Some(b"%22"),
                        b'<' => Some(b"%3C"),
                        b'>' => Some(b"%3E"),
                        _ => None,
                    };
                    let escaped = escaped.filter(|_| self.part == Part::RequestLine);
                    self.follow(bytes[at]);
                    if let Some(escaped) = escaped {
                        out.get_or_insert_with(|| bytes[..at].to_vec()).extend_from_slice(escaped);
                        at += 1;
                        continue;
                    }
                    1
                }
            };
            if let Some(out) = &mut out {
                out.extend_from_slice(&bytes[at..at + passed]);
            }
            at += passed;
        }
        out
    }

    /// Processes one byte of a line.
    fn follow(&mut self, byte: u8) {
        if byte != b'\n' {
            if self.line.len() < LINE_BYTES_MAX {
                self.line.push(byte);
            }
            return;
        }
        let line = self.line.trim_ascii();
        match self.part {
            // Empty lines before a request are ignored.
            Part::RequestLine if line.is_empty() => {}
            Part::RequestLine if line.starts_with(b"PRI ") => self.part = Part::Rest,
            Part::RequestLine => self.part = Part::Headers,
            _ if line.is_empty() => {
                self.part = match self.body {
                    Some(0) => Part::RequestLine,
                    Some(length) => Part::Body(length),
                    None => Part::Rest,
                };
                self.body = Some(0);
            }
            _ => {
                // A line without a colon is no header; `hyper` rejects the request.
                let mut parts = line.splitn(2, |b| *b == b':');
                let name = parts.next().unwrap_or_default();
                let value = parts.next().unwrap_or_default();
                if name.eq_ignore_ascii_case(b"transfer-encoding") {
                    self.body = None;
                } else if name.eq_ignore_ascii_case(b"content-length") {
                    let length = std::str::from_utf8(value).ok().and_then(|value| value.trim().parse().ok());
                    self.body = self.body.and(length);
                }
            }
        }
        self.line.clear();
    }
}

/// A connection whose request lines are escaped as they are read.
pub(crate) struct EscapedStream<S> {
    stream: S,
    lines: RequestLines,
    /// Escaped bytes that did not fit into the reader's buffer yet.
    pending: Vec<u8>,
    /// Fails the connection if the client sends nothing at all. `hyper`'s timeout for the head only starts with the
    /// first byte.
    first_byte_timeout: Option<Pin<Box<Sleep>>>,
}

impl<S> EscapedStream<S> {
    /// Reads fail if nothing arrives within `timeout`.
    pub(crate) fn new(stream: S, timeout: Duration) -> EscapedStream<S> {
        let first_byte_timeout = Some(Box::pin(tokio::time::sleep(timeout)));
        EscapedStream { stream, lines: RequestLines::new(), pending: Vec::new(), first_byte_timeout }
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for EscapedStream<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = &mut *self;
        if this.pending.is_empty() {
            let before = buf.filled().len();
            if Pin::new(&mut this.stream).poll_read(cx, buf)?.is_pending() {
                let timeout =
                    this.first_byte_timeout.as_mut().map_or(Poll::Pending, |timeout| timeout.as_mut().poll(cx));
                return timeout.map(|()| Err(io::ErrorKind::TimedOut.into()));
            }
            this.first_byte_timeout = None;
            let Some(escaped) = this.lines.escape(&buf.filled()[before..]) else { return Poll::Ready(Ok(())) };
            buf.set_filled(before);
            this.pending = escaped;
        }
        let fits = this.pending.len().min(buf.remaining());
        buf.put_slice(&this.pending[..fits]);
        this.pending.drain(..fits);
        Poll::Ready(Ok(()))
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for EscapedStream<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Tests all ways to split the input into parts of equal size.
    fn check(sent: &str, expected: &str) {
        for size in 1..=sent.len() {
            let mut lines = RequestLines::new();
            let parts = sent.as_bytes().chunks(size);
            let read: Vec<u8> = parts.flat_map(|part| lines.escape(part).unwrap_or_else(|| part.to_vec())).collect();
            assert_eq!(String::from_utf8(read).unwrap(), expected, "in parts of {size}");
        }
    }

    #[test]
    fn only_request_lines_are_escaped() {
        let get = "GET /api/v1/query?query=up{job=\"x\"}>0 HTTP/1.1\r\nHost: \"a\"\r\n\r\n";
        let escaped = "GET /api/v1/query?query=up{job=%22x%22}%3E0 HTTP/1.1\r\nHost: \"a\"\r\n\r\n";
        check(get, escaped);
        check(&get.repeat(2), &escaped.repeat(2));
        check(&format!("\r\n{get}"), &format!("\r\n{escaped}"));
        let post = "POST /api/v1/query HTTP/1.1\r\ncontent-LENGTH: 10\r\n\r\nquery=\"<>\"";
        check(&format!("{post}{get}"), &format!("{post}{escaped}"));
        let chunked = "POST / HTTP/1.1\r\nTransfer-Encoding: chunked\r\n\r\n3\r\n\"<>\r\n0\r\n\r\n";
        check(&format!("{chunked}{get}"), &format!("{chunked}{get}"));
        let http2 = "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n\"<>\n\"";
        check(http2, http2);
        let no_header = "GET / HTTP/1.1\r\nContent-Length\r\n\r\n";
        check(no_header, no_header);
    }
}
