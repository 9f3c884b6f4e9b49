//! Notices clients that do not read. Their connections are closed, which frees the responses that wait for them.

use std::io;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use axum::body::{Body, Bytes};
use hyper::body::{Body as HttpBody, Frame, SizeHint};
use process::task;
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::sync::{Notify, watch};
use tokio::time::{Sleep, sleep, timeout};

/// The part of a response that a client of HTTP/2 must take within the timeout.
const PIECE_BYTES: usize = 64 << 10;

/// The timeout of a connection, and the signal that it has expired.
#[derive(Clone)]
pub(crate) struct Stall {
    timeout: Duration,
    expired: Arc<Notify>,
}

impl Stall {
    pub(crate) fn new(timeout: Duration) -> Stall {
        Stall { timeout, expired: Arc::default() }
    }

    pub(crate) async fn expired(&self) {
        self.expired.notified().await;
    }

    /// Watches for a socket that takes no bytes.
    pub(crate) fn watch_socket<S>(&self, stream: S) -> WatchedSocket<S> {
        WatchedSocket { stream, stall: self.clone(), blocked: None }
    }

    /// Watches for a client of HTTP/2 that reads its socket, but grants a response no window.
    pub(crate) fn watch_body(&self, body: Body) -> Body {
        if body.size_hint().upper().is_some_and(|bytes| bytes <= PIECE_BYTES as u64) {
            return body;
        }
        let (waits_for_client, mut changes) = watch::channel(true);
        let stall = self.clone();
        // This task ends when the body is dropped.
        task::spawn_short(async move {
            loop {
                match timeout(stall.timeout, changes.changed()).await {
                    Ok(Err(_)) => return,
                    Err(_) if *changes.borrow() => return stall.expired.notify_one(),
                    Ok(Ok(())) | Err(_) => {}
                }
            }
        });
        Body::new(WatchedBody { body, rest: Bytes::new(), waits_for_client })
    }
}

pub(crate) struct WatchedSocket<S> {
    stream: S,
    stall: Stall,
    /// The timer that runs while writes are pending.
    blocked: Option<Pin<Box<Sleep>>>,
}

impl<S> WatchedSocket<S> {
    fn note<T>(&mut self, cx: &mut Context<'_>, written: Poll<T>) -> Poll<T> {
        let timeout = self.stall.timeout;
        if written.is_ready() {
            self.blocked = None;
        } else if self.blocked.get_or_insert_with(|| Box::pin(sleep(timeout))).as_mut().poll(cx).is_ready() {
            self.stall.expired.notify_one();
        }
        written
    }
}

impl<S: AsyncRead + Unpin> AsyncRead for WatchedSocket<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for WatchedSocket<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write(cx, buf);
        self.note(cx, written)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[io::IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        let written = Pin::new(&mut self.stream).poll_write_vectored(cx, bufs);
        self.note(cx, written)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }
}

/// Yields a body in pieces. `hyper` polls for the next piece when the client has capacity for it.
struct WatchedBody {
    body: Body,
    rest: Bytes,
    /// False while the body itself is not ready.
    waits_for_client: watch::Sender<bool>,
}

impl HttpBody for WatchedBody {
    type Data = Bytes;
    type Error = axum::Error;

    fn poll_frame(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Result<Frame<Bytes>, axum::Error>>> {
        if self.rest.is_empty() {
            let polled = Pin::new(&mut self.body).poll_frame(cx);
            self.waits_for_client.send_replace(polled.is_ready());
            match ready!(polled).map(|frame| frame.map(Frame::into_data)) {
                Some(Ok(Ok(data))) => self.rest = data,
                Some(Ok(Err(trailers))) => return Poll::Ready(Some(Ok(trailers))),
                Some(Err(e)) => return Poll::Ready(Some(Err(e))),
                None => return Poll::Ready(None),
            }
        }
        self.waits_for_client.send_replace(true);
        let len = self.rest.len().min(PIECE_BYTES);
        Poll::Ready(Some(Ok(Frame::data(self.rest.split_to(len)))))
    }

    fn is_end_stream(&self) -> bool {
        self.rest.is_empty() && self.body.is_end_stream()
    }

    fn size_hint(&self) -> SizeHint {
        let exact = self.body.size_hint().exact();
        exact.map_or_else(SizeHint::default, |bytes| SizeHint::with_exact(bytes + self.rest.len() as u64))
    }
}
