//! Writes samples. Each connection sends its requests in order, and waits until the outcome of a request is on disk.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use canary::{RequestOutcome, WritePlan, WriteRecord};
use harness::{Client, Random, now_ms};

use crate::record::{self, PLAN_FILE, Recorder};

/// The ledger stops when this file is in its folder.
pub const STOP_FILE: &str = "stop";
/// Samples are at least this old when they are sent.
const BEHIND_CLOCK_MS: i64 = 1_000;
const RETRY_PAUSE_MIN_MS: u64 = 20;
const RETRY_PAUSE_MAX_MS: u64 = 500;

/// How a ledger writes the samples of its plan.
#[derive(Clone, Debug)]
pub struct Options {
    /// Receivers of remote write, as host:port. Connections start with different ones, and use the next one after a failure.
    pub addresses: Vec<String>,
    pub folder: PathBuf,
    /// The ledger stops after this time.
    pub most: Duration,
    /// A connection stops after this number of requests.
    pub requests_max: u64,
    /// How long a failed request is repeated.
    pub retry_for: Duration,
    /// Limit for a response.
    pub timeout: Duration,
    /// Wait between a response and the next request.
    pub pause: Duration,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Written {
    /// Acknowledged samples.
    pub acked: u64,
    pub rejected: u64,
    pub given_up: u64,
    /// Requests that were sent more than once.
    pub retried: u64,
}

/// The host:port of a URL without a path.
pub fn address_of(url: &str) -> Result<String> {
    ensure!(!url.starts_with("https://"), "{url}: TLS is not spoken here");
    let address = url.strip_prefix("http://").unwrap_or(url).trim_end_matches('/');
    let (host, port) = address.rsplit_once(':').with_context(|| format!("{url}: no port"))?;
    ensure!(!host.is_empty() && port.parse::<u16>().is_ok() && !address.contains('/'), "{url}: not http://HOST:PORT");
    Ok(address.to_string())
}

/// Creates the folder of a ledger and returns its plan. An existing ledger keeps its own plan.
pub fn create(folder: &Path, plan: &WritePlan) -> Result<WritePlan> {
    plan.check().map_err(anyhow::Error::msg)?;
    std::fs::create_dir_all(folder).with_context(|| format!("create {}", folder.display()))?;
    if folder.join(PLAN_FILE).exists() {
        return record::load_plan(folder);
    }
    let unfinished = folder.join("plan.unfinished");
    std::fs::write(&unfinished, serde_json::to_vec_pretty(plan)?).context("write the plan")?;
    std::fs::File::open(&unfinished).and_then(|file| file.sync_all()).context("sync the plan")?;
    std::fs::rename(&unfinished, folder.join(PLAN_FILE)).context("name the plan")?;
    record::sync_folder(folder)?;
    Ok(plan.clone())
}

/// Writes until a limit of the options, or until [`STOP_FILE`] exists.
pub fn write(plan: &WritePlan, options: &Options) -> Result<Written> {
    ensure!(!options.addresses.is_empty(), "no address to write to");
    // A connection without a file has sent nothing, so all files must exist before the first request.
    let opened: Vec<_> =
        (0..plan.connections).map(|c| Recorder::open(&options.folder, c)).collect::<Result<Vec<_>>>()?;
    record::sync_folder(&options.folder)?;
    let failed = AtomicBool::new(false);
    let written = std::thread::scope(|scope| {
        let threads: Vec<_> = opened
            .into_iter()
            .enumerate()
            .map(|(connection, (recorder, account))| {
                let sender = Sender::new(plan, options, connection as u64, recorder, &failed);
                scope.spawn(move || sender.run(account.requests.len() as u64))
            })
            .collect();
        threads.into_iter().map(|thread| thread.join().expect("a sender does not panic")).collect::<Vec<_>>()
    });
    let mut total = Written::default();
    for one in written {
        let one = one?;
        total.acked += one.acked;
        total.rejected += one.rejected;
        total.given_up += one.given_up;
        total.retried += one.retried;
    }
    Ok(total)
}

struct Sender<'a> {
    plan: &'a WritePlan,
    options: &'a Options,
    connection: u64,
    recorder: Recorder,
    /// One per address.
    clients: Vec<Client>,
    /// Index of the current client.
    at: usize,
    random: Random,
    /// Set when a sender fails, to stop the others.
    failed: &'a AtomicBool,
}

impl<'a> Sender<'a> {
    fn new(
        plan: &'a WritePlan,
        options: &'a Options,
        connection: u64,
        recorder: Recorder,
        failed: &'a AtomicBool,
    ) -> Sender<'a> {
        let clients: Vec<Client> =
            options.addresses.iter().map(|address| Client::new(address, options.timeout)).collect();
        let at = usize::try_from(connection).expect("few connections") % clients.len();
        let random = Random::new(plan.seed ^ connection);
        Sender { plan, options, connection, recorder, clients, at, random, failed }
    }

    fn run(mut self, first: u64) -> Result<Written> {
        let result = self.send_all(first);
        if result.is_err() {
            self.failed.store(true, Ordering::SeqCst);
        }
        result.with_context(|| format!("connection {}", self.connection))
    }

    fn send_all(&mut self, first: u64) -> Result<Written> {
        let began = Instant::now();
        let mut written = Written::default();
        let last = self.plan.requests_max().min(self.options.requests_max);
        let mut request = first;
        while request < last && self.wait_for_clock(request, began) {
            let body = self.plan.request_body(self.connection, request);
            let (outcome, attempts) = self.send(&body);
            self.recorder.append(&WriteRecord { outcome, attempts, request, at_ms: now_ms() })?;
            let samples = self.plan.request_samples();
            match outcome {
                RequestOutcome::Acked => written.acked += samples,
                RequestOutcome::Rejected(_) => written.rejected += samples,
                RequestOutcome::GivenUp | RequestOutcome::Finished => written.given_up += samples,
            }
            written.retried += u64::from(attempts > 1);
            request += 1;
            std::thread::sleep(self.options.pause);
        }
        if request == first && self.recorder.in_flight() {
            // A previous run may have sent this request, and this one does not.
            self.recorder.append(&WriteRecord {
                outcome: RequestOutcome::GivenUp,
                attempts: 0,
                request,
                at_ms: now_ms(),
            })?;
            written.given_up += self.plan.request_samples();
            request += 1;
        }
        self.recorder.append(&WriteRecord {
            outcome: RequestOutcome::Finished,
            attempts: 0,
            request,
            at_ms: now_ms(),
        })?;
        Ok(written)
    }

    /// Waits until the samples of a request are old enough. False if the ledger has to stop.
    fn wait_for_clock(&self, request: u64, began: Instant) -> bool {
        let newest_ms = self.plan.base_ms
            + self.plan.step_ms * i64::try_from(self.plan.numbers_of(request + 1).start).expect("numbers have 24 bits");
        loop {
            let stop = self.failed.load(Ordering::SeqCst)
                || began.elapsed() >= self.options.most
                || self.options.folder.join(STOP_FILE).exists();
            if stop {
                return false;
            }
            if newest_ms + BEHIND_CLOCK_MS <= now_ms() {
                return true;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// Sends a request until it is acknowledged or rejected, or the time for retries is over.
    fn send(&mut self, body: &[u8]) -> (RequestOutcome, u32) {
        let began = Instant::now();
        let mut pause_ms = RETRY_PAUSE_MIN_MS;
        let mut attempts = 0;
        loop {
            attempts += 1;
            let response = self.clients[self.at].request("POST", "/api/v1/write", &rig::write::HEADERS, body);
            match response.map(|response| response.status) {
                Ok(200..=299) => return (RequestOutcome::Acked, attempts),
                Ok(429 | 500..) | Err(_) => {}
                Ok(status) => return (RequestOutcome::Rejected(status), attempts),
            }
            if began.elapsed() >= self.options.retry_for || self.failed.load(Ordering::SeqCst) {
                return (RequestOutcome::GivenUp, attempts);
            }
            self.at = (self.at + 1) % self.clients.len();
            std::thread::sleep(Duration::from_millis(pause_ms / 2 + self.random.below(pause_ms)));
            pause_ms = (pause_ms * 2).min(RETRY_PAUSE_MAX_MS);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_address_is_host_and_port() {
        for (url, expected) in [
            ("http://127.0.0.1:9090", Some("127.0.0.1:9090")),
            ("http://localhost:1/", Some("localhost:1")),
            ("host:80", Some("host:80")),
            ("https://host:80", None),
            ("http://host", None),
            ("http://host:80/api", None),
        ] {
            assert_eq!(address_of(url).ok().as_deref(), expected, "{url}");
        }
    }
}
