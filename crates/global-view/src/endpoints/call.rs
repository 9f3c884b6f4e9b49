//! One request to an endpoint, with its whole response.

use std::time::Duration;

use bytes::Bytes;
use httpclient::{Client, HeaderMap, Method, Response};
use model::{DurationMs, Labels};
use parking_lot::Mutex;
use read_protocol::store_api::ResponseItem;
use read_protocol::{DecodeError, RawSeries};
use storage::{Aggregates, SelectError};

use super::metrics::CallMetrics;
use crate::source::ViewMemory;

/// Limit of the warnings that are kept of a response, and of the characters of each text from an endpoint.
const WARNINGS_MAX: usize = 10;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The query fails. All other errors are warnings.
    #[error(transparent)]
    NoMemory(#[from] SelectError),
    /// The connection failed, or the stream ended early. A second request may succeed.
    #[error("{0}")]
    Broken(String),
    /// The endpoint returned an error.
    #[error("{0}")]
    Rejected(String),
    #[error("no response for {}", DurationMs(.0.as_millis() as i64))]
    Silent(Duration),
    #[error("invalid response: {}", clipped(&.0.to_string()))]
    Invalid(#[from] DecodeError),
}

/// What an endpoint has returned.
pub(crate) struct EndpointReply {
    pub(crate) series: Vec<RawSeries>,
    pub(crate) downsampled: Vec<(Labels, Vec<Aggregates>)>,
    /// Label names or values.
    pub(crate) texts: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The length of the body.
    pub(crate) bytes: usize,
    pub(crate) memory: ViewMemory,
}

impl EndpointReply {
    pub(crate) fn new(memory: ViewMemory) -> EndpointReply {
        EndpointReply {
            series: Vec::new(),
            downsampled: Vec::new(),
            texts: Vec::new(),
            warnings: Vec::new(),
            bytes: 0,
            memory,
        }
    }

    /// Sends a request and reads the body of its response. Fails if nothing arrives for `silence_max`.
    pub(crate) async fn post(
        &mut self,
        client: &Client,
        url: &str,
        headers: &HeaderMap,
        request: Bytes,
        silence_max: Duration,
    ) -> Result<(Response, Bytes), CallError> {
        let sent = within(silence_max, client.send(Method::POST, url, headers, request)).await?;
        let mut response = sent.map_err(|e| CallError::Broken(e.to_string()))?;
        let mut body = Vec::new();
        let broken = |e| CallError::Broken(storage::chain(&e));
        while let Some(piece) = within(silence_max, response.chunk()).await?.map_err(broken)? {
            self.memory.keep(piece.len())?;
            body.extend_from_slice(&piece);
        }
        self.bytes = body.len();
        Ok((response, body.into()))
    }

    /// Runs `read` on a thread that may block.
    pub(crate) async fn decode(
        mut self,
        read: impl FnOnce(&mut EndpointReply) -> Result<(), CallError> + Send + 'static,
    ) -> Result<EndpointReply, CallError> {
        let decoded = tokio::task::spawn_blocking(move || read(&mut self).map(|()| self)).await;
        decoded.map_err(|e| CallError::Rejected(format!("decode the response: {e}")))?
    }

    /// The bytes of chunks are not charged: they are a part of the body.
    pub(crate) fn add(&mut self, item: ResponseItem) -> Result<(), CallError> {
        match item {
            ResponseItem::Series(series) => {
                self.memory.keep(series.overhead_bytes())?;
                self.series.push(series);
            }
            ResponseItem::Downsampled(_, chunks) if chunks.is_empty() => {}
            ResponseItem::Downsampled(labels, chunks) => {
                self.memory.keep(labels.as_packed().len() + (1 + chunks.capacity()) * size_of::<Aggregates>())?;
                self.downsampled.push((labels, chunks));
            }
            ResponseItem::Text(text) => {
                self.memory.keep(2 * size_of::<String>() + text.len())?;
                self.texts.push(text);
            }
            ResponseItem::Warning(text) => {
                if self.warnings.len() < WARNINGS_MAX {
                    self.warnings.push(clipped(&text));
                }
            }
        }
        Ok(())
    }
}

pub(crate) async fn within<T>(timeout: Duration, work: impl Future<Output = T>) -> Result<T, CallError> {
    tokio::time::timeout(timeout, work).await.map_err(|_| CallError::Silent(timeout))
}

pub(crate) fn clipped(text: &str) -> String {
    limits::quote(text.trim()).into_owned()
}

/// The totals of the calls that queries have made to an endpoint.
#[derive(Clone, Default)]
pub(crate) struct CallTotals {
    pub(crate) calls: u64,
    pub(crate) failures: u64,
    pub(crate) series: u64,
    pub(crate) bytes: u64,
    /// The error of the last call.
    pub(crate) error: Option<String>,
}

/// Makes and counts the calls to an endpoint.
pub(crate) struct CallTracker {
    totals: Mutex<CallTotals>,
    metrics: CallMetrics,
    /// How long the last call waited before it timed out. The lock is held only briefly.
    silence: Mutex<Option<Duration>>,
    /// Held by the call that tests whether the silence has ended.
    testing: tokio::sync::Mutex<()>,
}

/// How long other calls wait for the test of a silent endpoint.
const TEST_WAIT_MAX: Duration = Duration::from_secs(2);

impl CallTracker {
    pub(crate) fn new(metrics: CallMetrics) -> CallTracker {
        CallTracker {
            totals: Mutex::default(),
            metrics,
            silence: Mutex::default(),
            testing: tokio::sync::Mutex::default(),
        }
    }

    pub(crate) fn totals(&self) -> CallTotals {
        self.totals.lock().clone()
    }

    /// A broken response is discarded, and requested once more. After a silence, one call at a time waits for the
    /// endpoint. The others fail after `TEST_WAIT_MAX`, so that they do not hold up all queries and rules.
    pub(crate) async fn run<F>(&self, attempt: impl Fn() -> F) -> Result<EndpointReply, CallError>
    where
        F: Future<Output = Result<EndpointReply, CallError>>,
    {
        let silence = *self.silence.lock();
        let mut _test = None;
        if let Some(waited) = silence {
            let Ok(test) = tokio::time::timeout(TEST_WAIT_MAX, self.testing.lock()).await else {
                self.metrics.failures.inc();
                return Err(CallError::Silent(waited));
            };
            _test = self.silence.lock().is_some().then_some(test);
        }
        match self.count(attempt().await) {
            Err(CallError::Broken(_)) => self.count(attempt().await),
            done => done,
        }
    }

    fn count(&self, result: Result<EndpointReply, CallError>) -> Result<EndpointReply, CallError> {
        *self.silence.lock() = if let Err(CallError::Silent(waited)) = &result { Some(*waited) } else { None };
        let mut totals = self.totals.lock();
        totals.calls += 1;
        self.metrics.calls.inc();
        match &result {
            Ok(reply) => {
                totals.series += (reply.series.len() + reply.downsampled.len()) as u64;
                totals.bytes += reply.bytes as u64;
                totals.error = None;
                self.metrics.bytes.inc_by(reply.bytes as u64);
            }
            Err(CallError::NoMemory(_)) => {
                self.metrics.rejections.inc();
            }
            Err(error) => {
                totals.failures += 1;
                totals.error = Some(error.to_string());
                self.metrics.failures.inc();
            }
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn after_a_silence_only_one_call_waits_until_the_endpoint_answers() {
        let calls = CallTracker::new(CallMetrics::default());
        let response = || async { Ok(EndpointReply::new(ViewMemory::new(promql_engine::Reservation::default()))) };
        let hang = || calls.run(std::future::pending).boxed();
        calls.run(|| async { Err(CallError::Silent(Duration::from_secs(30))) }).now_or_never();
        let mut waiting = hang();
        assert!((&mut waiting).now_or_never().is_none());
        assert!(matches!(hang().await, Err(CallError::Silent(_))));
        drop(waiting);
        assert!(matches!(calls.run(response).now_or_never(), Some(Ok(_))));
        let mut both = [hang(), hang()];
        assert!(both.iter_mut().all(|call| call.now_or_never().is_none()));
    }
}
