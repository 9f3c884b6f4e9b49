//! One request to an endpoint, with its whole response.

use std::time::Duration;

use bytes::Bytes;
use httpclient::{Client, HeaderMap, Method, Response};
use model::DurationMs;
use parking_lot::Mutex;
use read_protocol::store_api::Item;
use read_protocol::{DecodeError, RawSeries};

use crate::budget::{Charge, NoMemory};
use crate::metrics::CallMetrics;

/// Limit of the warnings that are kept of a response, and of the characters of each text from an endpoint.
const WARNINGS_MAX: usize = 10;
const TEXT_CHARS_MAX: usize = 1000;

#[derive(Debug, thiserror::Error)]
pub(crate) enum CallError {
    /// The query fails. All other errors are warnings.
    #[error("{}", .0.0)]
    NoMemory(NoMemory),
    /// The connection failed, or the stream ended early. A second request may succeed.
    #[error("{0}")]
    Broken(String),
    /// The endpoint returned an error.
    #[error("{0}")]
    Refused(String),
    #[error("no answer for {}", DurationMs(.0.as_millis() as i64))]
    Silent(Duration),
    #[error("invalid response: {}", clipped(&.0.to_string()))]
    Invalid(#[from] DecodeError),
}

impl From<NoMemory> for CallError {
    fn from(error: NoMemory) -> CallError {
        CallError::NoMemory(error)
    }
}

/// What an endpoint has returned.
pub(crate) struct Reply {
    pub(crate) series: Vec<RawSeries>,
    /// Label names or values.
    pub(crate) texts: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The length of the body.
    pub(crate) bytes: usize,
    pub(crate) charge: Charge,
}

impl Reply {
    pub(crate) fn new(charge: Charge) -> Reply {
        Reply { series: Vec::new(), texts: Vec::new(), warnings: Vec::new(), bytes: 0, charge }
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
            self.charge.add(piece.len())?;
            body.extend_from_slice(&piece);
        }
        self.bytes = body.len();
        Ok((response, body.into()))
    }

    /// Runs `read` on a thread that may block.
    pub(crate) async fn decode(
        mut self,
        read: impl FnOnce(&mut Reply) -> Result<(), CallError> + Send + 'static,
    ) -> Result<Reply, CallError> {
        let decoded = tokio::task::spawn_blocking(move || read(&mut self).map(|()| self)).await;
        decoded.map_err(|e| CallError::Refused(format!("decode the response: {e}")))?
    }

    /// The bytes of chunks are not charged: they are a part of the body.
    pub(crate) fn add(&mut self, item: Item) -> Result<(), CallError> {
        match item {
            Item::Series(series) => {
                self.charge.add(series.overhead_bytes())?;
                self.series.push(series);
            }
            Item::Text(text) => {
                self.charge.add(2 * size_of::<String>() + text.len())?;
                self.texts.push(text);
            }
            Item::Warning(text) => {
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
    text.trim().chars().take(TEXT_CHARS_MAX).collect()
}

/// What queries have got from an endpoint.
#[derive(Clone, Default)]
pub(crate) struct Totals {
    pub(crate) calls: u64,
    pub(crate) failures: u64,
    pub(crate) series: u64,
    pub(crate) bytes: u64,
    /// Of the last call.
    pub(crate) error: Option<String>,
}

/// Makes and counts the calls to an endpoint.
pub(crate) struct Calls {
    totals: Mutex<Totals>,
    metrics: CallMetrics,
}

impl Calls {
    pub(crate) fn new(metrics: CallMetrics) -> Calls {
        Calls { totals: Mutex::default(), metrics }
    }

    pub(crate) fn totals(&self) -> Totals {
        self.totals.lock().clone()
    }

    /// A broken response is discarded, and requested once more.
    pub(crate) async fn run<F>(&self, attempt: impl Fn() -> F) -> Result<Reply, CallError>
    where
        F: Future<Output = Result<Reply, CallError>>,
    {
        match self.count(attempt().await) {
            Err(CallError::Broken(_)) => self.count(attempt().await),
            done => done,
        }
    }

    fn count(&self, result: Result<Reply, CallError>) -> Result<Reply, CallError> {
        let mut totals = self.totals.lock();
        totals.calls += 1;
        self.metrics.calls.inc();
        match &result {
            Ok(reply) => {
                totals.series += reply.series.len() as u64;
                totals.bytes += reply.bytes as u64;
                totals.error = None;
                self.metrics.bytes.inc_by(reply.bytes as u64);
            }
            Err(CallError::NoMemory(_)) => {
                self.metrics.refusals.inc();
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
