//! Bodies of requests, and timeouts that apply only while a transfer makes no progress.

use std::collections::VecDeque;
use std::convert::Infallible;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

use bytes::{Buf, Bytes};
use hyper::body::{Body, Frame, SizeHint};
use parking_lot::Mutex;
use tokio::time::{Instant, timeout_at};

/// When a transfer last made progress. Clones share it.
#[derive(Clone, Debug)]
pub struct Progress(Arc<Mutex<Instant>>);

impl Progress {
    pub fn start() -> Progress {
        Progress(Arc::new(Mutex::new(Instant::now())))
    }

    pub fn note(&self) {
        *self.0.lock() = Instant::now();
    }

    pub fn last(&self) -> Instant {
        *self.0.lock()
    }

    /// Runs `transfer`, however long it takes. Returns `None` once it has made no progress for `timeout`.
    pub async fn unless_stalled<T>(&self, timeout: Duration, transfer: impl Future<Output = T>) -> Option<T> {
        let mut transfer = pin!(transfer);
        while self.last().elapsed() < timeout {
            if let Ok(done) = timeout_at(self.last() + timeout, &mut transfer).await {
                return Some(done);
            }
        }
        None
    }
}

/// The body of a request. It is cheap to clone, for a retry.
#[derive(Clone, Debug, Default)]
pub struct RequestBody {
    /// None of them is empty.
    pieces: VecDeque<Bytes>,
    progress: Option<Progress>,
}

impl RequestBody {
    pub fn new(pieces: impl IntoIterator<Item = Bytes>) -> RequestBody {
        RequestBody { pieces: pieces.into_iter().filter(|piece| !piece.is_empty()).collect(), progress: None }
    }

    /// Notes progress while the body is sent.
    pub fn with_progress(self, progress: &Progress) -> RequestBody {
        RequestBody { progress: Some(progress.clone()), ..self }
    }
}

/// A piece of a body. hyper advances it when the socket has taken bytes, which counts as progress.
pub struct BodyPiece {
    bytes: Bytes,
    progress: Option<Progress>,
}

impl Buf for BodyPiece {
    fn remaining(&self) -> usize {
        self.bytes.len()
    }

    fn chunk(&self) -> &[u8] {
        &self.bytes
    }

    fn advance(&mut self, count: usize) {
        self.progress.iter().for_each(Progress::note);
        self.bytes.advance(count);
    }
}

impl Body for RequestBody {
    type Data = BodyPiece;
    type Error = Infallible;

    fn poll_frame(mut self: Pin<&mut Self>, _: &mut Context<'_>) -> Poll<Option<Result<Frame<BodyPiece>, Infallible>>> {
        let piece = self.pieces.pop_front().map(|bytes| BodyPiece { bytes, progress: self.progress.clone() });
        Poll::Ready(piece.map(|piece| Ok(Frame::data(piece))))
    }

    fn is_end_stream(&self) -> bool {
        self.pieces.is_empty()
    }

    fn size_hint(&self) -> SizeHint {
        SizeHint::with_exact(self.pieces.iter().map(|piece| piece.len() as u64).sum())
    }
}
