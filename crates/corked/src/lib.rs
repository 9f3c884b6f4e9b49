//! Sends the HTTP/2 frames of a request or response in one packet.
//!
//! hyper flushes the headers of a request before another task adds its body, and the body of a response before its trailers.
//! Each packet wakes the other node, which costs more than most calls do.

use std::io::{self, IoSlice};
use std::pin::{Pin, pin};
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncRead, AsyncWrite, BufWriter, ReadBuf};

/// Maximum number of times that one flush yields to other tasks before it sends the buffer. Three yields collect the
/// headers, the body and the end of a message. Without a limit, other calls on a busy connection would keep adding
/// frames and delay the flush until the buffer is full.
const YIELDS_MAX: usize = 3;

/// A connection whose flush first yields to other tasks, until they write no more frames. A full buffer is sent at
/// once.
pub struct Corked<S> {
    stream: BufWriter<S>,
    /// The length of the buffer when a flush last yielded.
    seen_bytes: usize,
    /// Number of times that the pending flush has yielded to other tasks. Reset when the flush completes.
    yields: usize,
}

impl<S: AsyncWrite> Corked<S> {
    /// Frames beyond `buffer_bytes` take further packets. With 0, each frame is sent at once.
    pub fn new(stream: S, buffer_bytes: usize) -> Corked<S> {
        Corked { stream: BufWriter::with_capacity(buffer_bytes, stream), seen_bytes: 0, yields: 0 }
    }
}

impl<S: AsyncRead + AsyncWrite + Unpin> AsyncRead for Corked<S> {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_read(cx, buf)
    }
}

impl<S: AsyncWrite + Unpin> AsyncWrite for Corked<S> {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buf: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(cx, buf)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        cx: &mut Context<'_>,
        bufs: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(cx, bufs)
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        let bytes = self.stream.buffer().len();
        if bytes > self.seen_bytes && self.yields < YIELDS_MAX {
            self.seen_bytes = bytes;
            self.yields += 1;
            // Unlike `wake_by_ref`, `yield_now` wakes no other thread.
            ready!(pin!(tokio::task::yield_now()).poll(cx));
        }
        let flushed = ready!(Pin::new(&mut self.stream).poll_flush(cx));
        self.seen_bytes = 0;
        self.yields = 0;
        Poll::Ready(flushed)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(cx)
    }
}

#[cfg(test)]
mod tests {
    use std::task::Waker;

    use tokio::io::AsyncWriteExt as _;

    use super::*;

    #[tokio::test]
    async fn a_flush_sends_when_nothing_more_was_written() {
        let mut connection = Corked::new(Vec::<u8>::new(), 100);
        for _ in 0..2 {
            for frame in ["headers", "body"] {
                connection.write_all(frame.as_bytes()).await.unwrap();
                assert!(Pin::new(&mut connection).poll_flush(&mut Context::from_waker(Waker::noop())).is_pending());
            }
            assert!(connection.stream.get_ref().is_empty());
            connection.write_all(b"end").await.unwrap();
            connection.flush().await.unwrap();
            assert_eq!(std::mem::take(connection.stream.get_mut()), b"headersbodyend");
        }
    }

    #[tokio::test]
    async fn frames_that_keep_coming_delay_a_flush_only_three_times() {
        let mut connection = Corked::new(Vec::<u8>::new(), 100);
        let mut are_flushed = Vec::new();
        for _ in 0..8 {
            connection.write_all(b"frame").await.unwrap();
            are_flushed.push(Pin::new(&mut connection).poll_flush(&mut Context::from_waker(Waker::noop())).is_ready());
        }
        assert_eq!(are_flushed, [false, false, false, true, false, false, false, true]);
    }
}
