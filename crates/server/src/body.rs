//! Reads the body of a request, within limits of size and time.

use std::time::Duration;

use axum::body::{Body, Bytes};
use axum::http::Extensions;
use http_body_util::BodyExt;
use tokio::time::{Instant, timeout_at};

/// How long a client may take to send a body. Listeners add it to each request.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadTimeout(pub(crate) Duration);

/// For requests without a [`ReadTimeout`]: the default of Prometheus' `--web.read-timeout`.
const READ_TIMEOUT: ReadTimeout = ReadTimeout(Duration::from_secs(300));

/// A client that sends or reads nothing for this long loses its connection.
const STALL_TIMEOUT: Duration = Duration::from_secs(60);

impl ReadTimeout {
    pub(crate) fn of_stall(self) -> Duration {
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
}

/// Reads the body of the request with these `extensions`: at most `bytes_max` bytes, within the listener's
/// `read_timeout`.
pub async fn read_body(extensions: &Extensions, body: Body, bytes_max: usize) -> Result<Bytes, BodyError> {
    let mut reader = BodyReader::new(extensions, body, bytes_max);
    let mut all = Vec::new();
    while let Some(part) = reader.next_part().await? {
        all.extend_from_slice(&part);
    }
    Ok(all.into())
}

/// Reads a body in parts, with the limits of [`read_body`].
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
        BodyReader { body, bytes_left: bytes_max, deadline, stall_timeout: timeout.of_stall() }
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
