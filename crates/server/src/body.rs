//! Reads the body of a request, within limits of size, memory and time.

use std::pin::pin;
use std::time::Duration;

use axum::body::{Body, Bytes, HttpBody};
use axum::http::{Extensions, StatusCode};
use http_body_util::BodyExt;
use limits::{Budget, Exceeded, Reservation};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

/// How long a client may take to send a body. Listeners add it to each request.
#[derive(Clone, Copy, Debug)]
pub struct ReadTimeout(pub(crate) Duration);

/// For requests without a [`ReadTimeout`]: the default of Prometheus' `--web.read-timeout`.
const READ_TIMEOUT: ReadTimeout = ReadTimeout(Duration::from_secs(300));

/// Stands for "no timeout".
const NO_TIMEOUT: Duration = Duration::from_secs(365 * 86_400);
/// A client that sends or reads nothing for this long loses its connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

/// This many bytes of a body need no reservation, so that usual requests pass while large ones hold the budget.
const FREE_BYTES: usize = 32 << 10;

/// An upload that takes longer gives up its memory when other requests lack memory.
const SLOW_UPLOAD: Duration = Duration::from_secs(5);
const SHORTAGE_INTERVAL: Duration = Duration::from_millis(250);

impl ReadTimeout {
    /// Zero means no timeout.
    pub fn new(timeout: Duration) -> ReadTimeout {
        ReadTimeout(if timeout.is_zero() { NO_TIMEOUT } else { timeout })
    }

    pub(crate) fn stall_timeout(self) -> Duration {
        self.0.min(STALL_TIMEOUT)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    #[error("too long")]
    TooLong,
    /// The connection ended before the body was complete.
    #[error("ended too early")]
    CutOff,
    #[error("did not arrive in time")]
    Late,
    #[error("arrived too slowly while other requests needed its memory")]
    Slow,
    #[error("cannot be read: {0}")]
    Memory(Exceeded),
}

impl BodyError {
    pub fn status(&self) -> StatusCode {
        match self {
            BodyError::TooLong | BodyError::Memory(Exceeded::TooLarge { .. }) => StatusCode::PAYLOAD_TOO_LARGE,
            BodyError::CutOff | BodyError::Late => StatusCode::BAD_REQUEST,
            BodyError::Slow | BodyError::Memory(_) => StatusCode::SERVICE_UNAVAILABLE,
        }
    }
}

/// Reads the body of the request with these `extensions`: at most `bytes_max` bytes, within the listener's
/// `read_timeout`. What has arrived is reserved from `budget`, until the result is dropped.
pub async fn read_body(
    extensions: &Extensions,
    body: Body,
    bytes_max: usize,
    budget: &Budget,
) -> Result<Bytes, BodyError> {
    let announced = body.size_hint().upper().and_then(|bytes| usize::try_from(bytes).ok());
    let capacity_max = announced.map_or(bytes_max, |bytes| bytes.min(bytes_max));
    let slow_from = Instant::now() + SLOW_UPLOAD;
    let mut reader = BodyReader::new(extensions, body, bytes_max);
    let mut all = ReservedBody { bytes: Vec::new(), reservation: budget.reservation() };
    let mut shortage = pin!(shortage(budget, slow_from));
    loop {
        let part = tokio::select! {
            // Cancel-safe because the request is rejected.
            part = reader.next_part() => part?,
            () = &mut shortage, if all.reservation.bytes() > 0 => return Err(BodyError::Slow),
        };
        match part {
            Some(part) => all.append(&part, capacity_max).map_err(BodyError::Memory)?,
            None => return Ok(Bytes::from_owner(all)),
        }
    }
}

/// The body of a response, reserved from `budget` until it is sent or its connection ends.
pub fn reserved_body(bytes: Vec<u8>, budget: &Budget) -> Result<Bytes, Exceeded> {
    let mut reservation = budget.reservation();
    reservation.resize_urgently(bytes.len().saturating_sub(FREE_BYTES))?;
    Ok(Bytes::from_owner(ReservedBody { bytes, reservation }))
}

/// Resolves once the budget has rejected a request after `from`.
async fn shortage(budget: &Budget, from: Instant) {
    sleep_until(from).await;
    let rejections = budget.rejections();
    while budget.rejections() == rejections {
        sleep(SHORTAGE_INTERVAL).await;
    }
}

struct ReservedBody {
    bytes: Vec<u8>,
    reservation: Reservation,
}

impl ReservedBody {
    fn append(&mut self, part: &[u8], capacity_max: usize) -> Result<(), Exceeded> {
        let len = self.bytes.len() + part.len();
        if len > self.bytes.capacity() {
            let capacity = (2 * self.bytes.capacity()).min(capacity_max).max(len);
            self.reservation.resize(capacity.saturating_sub(FREE_BYTES))?;
            self.bytes.reserve_exact(capacity - self.bytes.len());
        }
        self.bytes.extend_from_slice(part);
        Ok(())
    }
}

impl AsRef<[u8]> for ReservedBody {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

/// Reads a body in parts, with the limits of size and time of [`read_body`].
pub struct BodyReader {
    body: Body,
    bytes_left: usize,
    deadline: Instant,
    stall_timeout: Duration,
}

impl BodyReader {
    pub fn new(extensions: &Extensions, body: Body, bytes_max: usize) -> BodyReader {
        let timeout = extensions.get().copied().unwrap_or(READ_TIMEOUT);
        let deadline = Instant::now() + timeout.0;
        BodyReader { body, bytes_left: bytes_max, deadline, stall_timeout: timeout.stall_timeout() }
    }

    /// Replaces the time for the whole body. The time for which it may stall stays.
    pub fn within(self, timeout: Duration) -> BodyReader {
        BodyReader { deadline: Instant::now() + timeout, ..self }
    }

    /// `None` at the end of the body.
    pub async fn next_part(&mut self) -> Result<Option<Bytes>, BodyError> {
        let deadline = self.deadline.min(Instant::now() + self.stall_timeout);
        let Some(frame) = timeout_at(deadline, self.body.frame()).await.map_err(|_| BodyError::Late)? else {
            return Ok(None);
        };
        // Trailers are ignored.
        let part = frame.map_err(|_| BodyError::CutOff)?.into_data().unwrap_or_default();
        self.bytes_left = self.bytes_left.checked_sub(part.len()).ok_or(BodyError::TooLong)?;
        Ok(Some(part))
    }
}

#[cfg(test)]
mod tests {
    use limits::MemoryPurpose;

    use super::*;

    const MIB: usize = 1 << 20;

    /// Sends its bytes and never ends.
    struct Unfinished(Option<Bytes>);

    impl hyper::body::Body for Unfinished {
        type Data = Bytes;
        type Error = std::convert::Infallible;

        fn poll_frame(
            mut self: std::pin::Pin<&mut Self>,
            _: &mut std::task::Context<'_>,
        ) -> std::task::Poll<Option<Result<hyper::body::Frame<Bytes>, Self::Error>>> {
            match self.0.take() {
                Some(bytes) => std::task::Poll::Ready(Some(Ok(hyper::body::Frame::data(bytes)))),
                None => std::task::Poll::Pending,
            }
        }
    }

    async fn read(body: Body, budget: Budget) -> Result<Bytes, BodyError> {
        read_body(&Extensions::new(), body, 10 * MIB, &budget).await
    }

    #[tokio::test]
    async fn a_body_holds_its_budget_until_it_is_dropped() {
        let budget = Budget::new(MemoryPurpose::ReadBodies, MIB);
        let read = |bytes: usize| read(Body::from(vec![0; bytes]), budget.clone());
        let held = read(MIB + FREE_BYTES).await.unwrap();
        assert!(matches!(read(MIB).await, Err(BodyError::Memory(Exceeded::InUse { .. }))));
        assert_eq!(read(FREE_BYTES).await.unwrap().len(), FREE_BYTES);
        drop(held);
        assert_eq!(budget.used_bytes(), 0);
        assert!(matches!(read(2 * MIB).await, Err(BodyError::Memory(Exceeded::TooLarge { .. }))));
    }

    #[tokio::test(start_paused = true)]
    async fn an_unfinished_body_gives_way_only_to_one_that_needs_its_memory() {
        let budget = Budget::new(MemoryPurpose::ReadBodies, MIB);
        let unfinished = |bytes: usize| Body::new(Unfinished(Some(vec![0; bytes].into())));
        let large = tokio::spawn(read(unfinished(MIB), budget.clone()));
        let small = tokio::spawn(read(unfinished(100), budget.clone()));
        sleep(3 * SLOW_UPLOAD).await;
        assert!(!large.is_finished());
        assert!(read(Body::from(vec![0; MIB]), budget.clone()).await.is_err());
        assert_eq!(large.await.unwrap(), Err(BodyError::Slow));
        assert!(read(Body::from(vec![0; MIB]), budget.clone()).await.is_ok());
        assert_eq!(small.await.unwrap(), Err(BodyError::Late));
    }
}
