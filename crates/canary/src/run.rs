//! Sends the writes and queries of a ledger, once a second.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::{Duration, Instant};

use httpclient::{Client, HeaderMap, HeaderName, HeaderValue, Method, header};
use model::DurationMs;
use parking_lot::Mutex;
use process::clock;
use tokio::sync::Notify;

use crate::error::shown;
use crate::ledger::{LedgerWindow, STEP_MS, SampleLedger};
use crate::rotation::Rotation;
use crate::{
    CanaryVerdict, DowntimeTracker, InstantResponse, METRIC, QUERY_HEADERS, RequestError, RequestOutcome, query_form,
};

const WRITE_HEADERS: [(&str, &str); 3] = [
    ("content-type", "application/x-protobuf"),
    ("content-encoding", "snappy"),
    ("x-prometheus-remote-write-version", "0.1.0"),
];
/// A correct response has about 50 kB.
const RESPONSE_BYTES_MAX: usize = 4 << 20;
/// After the grace, the last check goes on for this many timeouts.
const LAST_CHECK_TIMEOUTS: u32 = 5;

pub struct Options {
    /// The client must not follow redirects: a login page would acknowledge writes.
    pub client: Client,
    /// Added to each request.
    pub headers: HeaderMap,
    /// How long an acknowledged sample may be missing from complete responses.
    pub grace: DurationMs,
    /// Timeout of one request.
    pub timeout: Duration,
    /// The run fails after a longer time without writes or without complete responses.
    pub downtime_max: Option<Duration>,
}

/// One address of the system under test.
#[derive(Clone)]
pub struct ServerUrls {
    pub write_url: String,
    pub query_url: String,
}

/// Writes samples and reads them back. It never holds one of its locks while it takes another.
pub struct Canary {
    options: Options,
    run: String,
    servers: Mutex<Vec<ServerUrls>>,
    /// The index of the server that acknowledged the last write.
    preferred: AtomicUsize,
    rotation: Mutex<Rotation>,
    ledger: Mutex<SampleLedger>,
    writes: Mutex<DowntimeTracker>,
    reads: Mutex<DowntimeTracker>,
    began: Instant,
}

impl Canary {
    pub fn new(options: Options) -> Canary {
        let run = format!("{:08x}", rand::random::<u32>());
        Canary {
            ledger: Mutex::new(SampleLedger::new(run.clone(), options.grace.0)),
            options,
            run,
            servers: Mutex::default(),
            preferred: AtomicUsize::new(0),
            rotation: Mutex::default(),
            writes: Mutex::default(),
            reads: Mutex::default(),
            began: Instant::now(),
        }
    }

    /// Reads rotate over the servers. A failed request is retried at the next one.
    pub fn set_servers(&self, servers: Vec<ServerUrls>) {
        self.rotation.lock().set_urls(servers.iter().map(|server| server.query_url.clone()).collect());
        *self.servers.lock() = servers;
    }

    /// Selects the series of this run.
    pub fn selector(&self) -> String {
        format!("{METRIC}{{run=\"{}\"}}", self.run)
    }

    pub fn verdict(&self) -> CanaryVerdict {
        let writes = self.writes.lock().clone();
        let reads = self.reads.lock().clone();
        let skipped = self.rotation.lock().skipped();
        let describe = |(url, error): &(String, String)| {
            format!("not reading from {}: {error}", httpclient::without_password(url))
        };
        let unreachable = skipped.iter().map(describe).collect();
        let downtime_max = self.options.downtime_max;
        let ledger = self.ledger.lock();
        CanaryVerdict {
            counts: ledger.counts(),
            example: ledger.example.clone(),
            writes,
            reads,
            downtime_max,
            unreachable,
        }
    }

    /// Writes at least once, and goes on writing and reading while `work` runs.
    pub async fn run_during<T>(&self, work: impl Future<Output = T>) -> T {
        self.write().await;
        let written = Notify::new();
        written.notify_one();
        let write = async || {
            self.write().await;
            written.notify_one();
        };
        let read = async || {
            let starts = self.ledger.lock().next_reads();
            self.read(starts).await;
        };
        let result = tokio::select! {
            // Cancel-safe because no query covers a write that was not recorded.
            result = work => result,
            never = each_second(write) => never,
            never = each_second(async || self.probe_skipped().await) => never,
            never = after_each_write(&written, read) => never,
        };
        self.writes.lock().end(self.began.elapsed(), self.options.timeout + DurationMs(STEP_MS).to_std());
        result
    }

    /// Reads all windows once more, and waits for samples that are late.
    pub async fn finish(&self) -> CanaryVerdict {
        let patience = self.options.grace.to_std() + self.options.timeout * LAST_CHECK_TIMEOUTS;
        let began = Instant::now();
        self.ledger.lock().mark_all_unchecked();
        loop {
            let is_last = began.elapsed() >= patience;
            let starts = self.ledger.lock().unchecked();
            let is_rejected = self.read(starts).await.is_some_and(|error| !error.is_transient());
            if is_last || is_rejected || self.ledger.lock().unchecked().is_empty() {
                return self.verdict();
            }
            tokio::time::sleep(DurationMs(STEP_MS).to_std()).await;
        }
    }

    async fn write(&self) {
        let Some(write) = self.ledger.lock().next_write(clock::now().0) else { return };
        let body = write.plan.request_body(0, write.request);
        let error = self.push(&body).await.err();
        let outcome = if error.is_none() { RequestOutcome::Acked } else { RequestOutcome::GivenUp };
        self.ledger.lock().record_write(write, outcome, clock::now().0);
        self.writes.lock().record(self.began.elapsed(), error.map(|error| error.to_string()));
    }

    /// Stops at the first failed query, and returns its error. After an incomplete response, complete responses for
    /// other windows do not end the outage.
    async fn read(&self, starts: Vec<i64>) -> Option<RequestError> {
        let mut problem = None;
        for start_ms in starts {
            let result = self.read_window(start_ms).await;
            problem = match &result {
                Ok(warning) => warning.clone().or(problem),
                Err(error) => Some(error.to_string()),
            };
            self.reads.lock().record(self.began.elapsed(), problem.clone());
            if let Err(error) = result {
                return Some(error);
            }
        }
        None
    }

    /// Returns the warning of an incomplete response.
    async fn read_window(&self, start_ms: i64) -> Result<Option<String>, RequestError> {
        let Some(window) = self.ledger.lock().begin_read(start_ms, clock::now().0) else { return Ok(None) };
        let [raw, sum] = window.queries();
        let raw = self.query(&raw, &window).await?;
        let sum = self.query(&sum, &window).await?;
        let warning = raw.warning().or(sum.warning());
        self.ledger.lock().record_read(&window, raw, &sum);
        Ok(warning.map(|warning| format!("a response has the warning {}", shown(&warning))))
    }

    /// Tries each server once.
    async fn query(&self, query: &str, window: &LedgerWindow) -> Result<InstantResponse, RequestError> {
        let urls = self.rotation.lock().order(window.turn());
        let mut errors = Vec::new();
        for url in urls {
            match self.query_server(&url, query, window.end_ms()).await {
                Ok(response) => return Ok(response),
                Err(error) => errors.push(error),
            }
        }
        Err(prefer_transient(errors))
    }

    /// Returns servers to the rotation. It runs beside the reads, so that a server that hangs delays only one of them.
    async fn probe_skipped(&self) {
        let skipped = self.rotation.lock().skipped();
        for (url, _) in skipped {
            drop(self.query_server(&url, &format!("count({})", self.selector()), clock::now().0).await);
        }
    }

    async fn query_server(&self, url: &str, query: &str, at_ms: i64) -> Result<InstantResponse, RequestError> {
        let body = self.post(url, &QUERY_HEADERS, query_form(query, at_ms).as_bytes()).await;
        let response = body.and_then(|body| InstantResponse::parse(&body));
        self.rotation.lock().record(url, response.as_ref().err().map(ToString::to_string));
        response
    }

    /// Tries each server once.
    async fn push(&self, body: &[u8]) -> Result<(), RequestError> {
        let servers = self.servers.lock().clone();
        let first = self.preferred.load(Ordering::Relaxed);
        let mut errors = Vec::new();
        for (index, server) in servers.iter().enumerate().cycle().skip(first).take(servers.len()) {
            match self.post(&server.write_url, &WRITE_HEADERS, body).await {
                Ok(_) => {
                    self.preferred.store(index, Ordering::Relaxed);
                    return Ok(());
                }
                Err(error) => errors.push(error),
            }
        }
        Err(prefer_transient(errors))
    }

    /// Returns the body of a response with status 2xx.
    async fn post(
        &self,
        url: &str,
        own: &[(&'static str, &'static str)],
        body: &[u8],
    ) -> Result<Vec<u8>, RequestError> {
        let mut headers = self.options.headers.clone();
        for (name, value) in own {
            headers.insert(HeaderName::from_static(name), HeaderValue::from_static(value));
        }
        let timeout = self.options.timeout;
        let response = tokio::time::timeout(timeout, self.exchange(url, &headers, body)).await;
        response.map_err(|_| RequestError::Timeout { url: httpclient::without_password(url), timeout })?
    }

    async fn exchange(&self, url: &str, headers: &HeaderMap, body: &[u8]) -> Result<Vec<u8>, RequestError> {
        let response = self.options.client.send(Method::POST, url, headers, body.to_vec().into()).await;
        let response = response.map_err(|error| RequestError::Send(Box::new(error)))?;
        let url = httpclient::without_password(url);
        let status = response.status();
        if status.is_redirection() {
            let location = httpclient::without_password(response.header(&header::LOCATION));
            return Err(RequestError::Redirect { url, location });
        }
        match response.read(RESPONSE_BYTES_MAX, 0).await {
            Ok(body) if status.is_success() => Ok(body),
            Ok(body) => Err(RequestError::Status {
                url,
                status: status.as_u16(),
                body: String::from_utf8_lossy(&body).into_owned(),
            }),
            Err(source) => Err(RequestError::Body { url, source }),
        }
    }
}

fn prefer_transient(errors: Vec<RequestError>) -> RequestError {
    errors.into_iter().max_by_key(RequestError::is_transient).unwrap_or(RequestError::NoServer)
}

/// Runs `step` at each whole second, unless it still runs. Never returns.
async fn each_second<T>(step: impl AsyncFn()) -> T {
    loop {
        tokio::time::sleep(DurationMs(STEP_MS - clock::now().0 % STEP_MS).to_std()).await;
        step().await;
    }
}

/// Reads at once, because a pause would hide a server that acknowledges too early. Goes on while a write hangs. Never returns.
async fn after_each_write<T>(written: &Notify, read: impl AsyncFn()) -> T {
    loop {
        tokio::time::timeout(DurationMs(STEP_MS).to_std(), written.notified()).await.ok();
        read().await;
    }
}

#[cfg(test)]
mod tests {
    use tokio::time::{Instant, sleep};

    use super::*;

    #[tokio::test(start_paused = true)]
    async fn a_read_follows_a_write_at_once_and_does_not_wait_for_a_hanging_one() {
        let began = Instant::now();
        let written = Notify::new();
        let reads_ms = Mutex::new(Vec::new());
        let read = async || reads_ms.lock().push(began.elapsed().as_millis());
        let write_once = async {
            sleep(Duration::from_millis(30)).await;
            written.notify_one();
            sleep(Duration::from_millis(1500)).await;
        };
        tokio::select! {
            () = write_once => {}
            () = after_each_write::<()>(&written, read) => {}
        }
        assert_eq!(*reads_ms.lock(), [30, 1030]);
    }
}
