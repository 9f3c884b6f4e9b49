//! Remote write senders and a query client that run during the failures, and record the outages that they see.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard};
use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::{Result, ensure};
use harness::{Client, now_ms};
use rig::cluster::Cluster;
use rig::{api, write};

use crate::fleet::{Fleet, SERIES_PER_TARGET};
use crate::phases::{History, STEP_MS};
use crate::wire::Batch;

/// As in Prometheus, each shard has its own series and one request in flight.
const SHARDS: usize = 30;
/// The default of Prometheus' remote write.
const CLIENT_TIMEOUT: Duration = Duration::from_secs(30);
/// The time before a retry, and between two queries. It is the resolution of the results.
const PAUSE: Duration = Duration::from_millis(250);
/// Counts the stored scrapes, because each target has one such series.
const QUERY: &str = "sum(count_over_time(node_boot_time_seconds[2h]))";

/// The worst that the clients have seen. Each duration is the longest of its kind.
#[derive(Default)]
pub(super) struct ClientOutages {
    /// From the first attempt of a request until its acknowledgement.
    pub(super) write: Duration,
    /// From the time at which a request was due until its acknowledgement.
    pub(super) write_lag: Duration,
    pub(super) failed_writes: u64,
    /// Between two query results, with or without warnings.
    pub(super) without_result: Duration,
    /// Between two query results without warnings.
    pub(super) without_complete_result: Duration,
}

pub(super) struct LiveTraffic {
    distributors: Vec<String>,
    queriers: Vec<String>,
    scrape_interval: Duration,
    is_stopped: AtomicBool,
    /// No other lock is taken while this one is held.
    progress: Mutex<Progress>,
}

struct Progress {
    /// Acknowledged scrapes of all targets, including the history.
    scrapes: u64,
    /// For each shard, when its oldest unacknowledged request is due.
    next_due: [Instant; SHARDS],
    last_result: Instant,
    last_complete_result: Instant,
    outages: ClientOutages,
    /// The first error that ended a client.
    error: Option<anyhow::Error>,
}

impl LiveTraffic {
    pub(super) fn new(cluster: &Cluster, fleet: &Fleet, history: History, scrape_interval: Duration) -> LiveTraffic {
        let addresses = |role| cluster.running_as(role).map(|(node, _)| node.http.clone()).collect();
        let now = Instant::now();
        LiveTraffic {
            distributors: addresses("distributor"),
            queriers: addresses("querier"),
            scrape_interval,
            is_stopped: AtomicBool::new(false),
            progress: Mutex::new(Progress {
                scrapes: history.steps * fleet.targets() as u64,
                next_due: [now; SHARDS],
                last_result: now,
                last_complete_result: now,
                outages: ClientOutages::default(),
                error: None,
            }),
        }
    }

    /// Writes and queries until `work` returns. On success, each request that was sent is acknowledged.
    pub(super) fn run_during(&self, fleet: &Fleet, work: impl FnOnce() -> Result<()>) -> Result<()> {
        ensure!(fleet.targets() >= SHARDS, "each of the {SHARDS} shards needs a target");
        let scrape = |target| {
            let members = Vec::from_iter((0..SERIES_PER_TARGET).map(|template| (target, template)));
            Batch::new(fleet, &members, 1, now_ms())
        };
        let shards: [Vec<Batch>; SHARDS] =
            std::array::from_fn(|shard| (shard..fleet.targets()).step_by(SHARDS).map(scrape).collect());
        let began = Instant::now();
        std::thread::scope(|scope| {
            for (shard, batches) in shards.into_iter().enumerate() {
                scope.spawn(move || self.record_end(self.write(fleet, shard, batches, began)));
            }
            scope.spawn(|| self.record_end(self.query()));
            let result = work();
            self.is_stopped.store(true, Ordering::Relaxed);
            result
        })?;
        self.ensure_running()
    }

    /// Fails if a client has ended with an error.
    pub(super) fn ensure_running(&self) -> Result<()> {
        self.progress().error.take().map_or(Ok(()), Err)
    }

    pub(super) fn scrapes(&self) -> u64 {
        self.progress().scrapes
    }

    /// Returns the outages that have ended since the last call.
    pub(super) fn take_outages(&self) -> ClientOutages {
        std::mem::take(&mut self.progress().outages)
    }

    /// Whether all requests that were due until `time` are acknowledged.
    pub(super) fn has_written_until(&self, time: Instant) -> bool {
        self.progress().next_due.iter().all(|due| *due > time)
    }

    pub(super) fn has_result_since(&self, time: Instant) -> bool {
        self.progress().last_result > time
    }

    pub(super) fn has_complete_result_since(&self, time: Instant) -> bool {
        self.progress().last_complete_result > time
    }

    fn progress(&self) -> MutexGuard<'_, Progress> {
        self.progress.lock().expect("no holder panics")
    }

    fn record_end(&self, result: Result<()>) {
        if let Err(error) = result {
            self.progress().error.get_or_insert(error);
        }
    }

    /// Sends one request for each scrape. The targets are spread evenly over the scrape interval.
    fn write(&self, fleet: &Fleet, shard: usize, mut batches: Vec<Batch>, began: Instant) -> Result<()> {
        let mut clients = connect(&self.distributors);
        clients.rotate_left(shard % self.distributors.len());
        let began_ms = now_ms() - began.elapsed().as_millis() as i64;
        let spacing = self.scrape_interval / fleet.targets() as u32;
        let mut offset = spacing * shard as u32;
        for index in (0..batches.len()).cycle() {
            let due = began + offset;
            self.progress().next_due[shard] = due;
            sleep(due.saturating_duration_since(Instant::now()));
            if self.is_stopped.load(Ordering::Relaxed) {
                break;
            }
            batches[index].fill(fleet, began_ms + offset.as_millis() as i64, STEP_MS);
            let body = write::compress(batches[index].request().message())?;
            let first_attempt = Instant::now();
            self.send(&mut clients, &body)?;
            let mut progress = self.progress();
            progress.scrapes += 1;
            progress.outages.write = progress.outages.write.max(first_attempt.elapsed());
            progress.outages.write_lag = progress.outages.write_lag.max(due.elapsed());
            offset += self.scrape_interval / batches.len() as u32;
        }
        Ok(())
    }

    /// Retries until the request is acknowledged. After a connection error, the next distributor becomes the first client.
    fn send(&self, clients: &mut [Client], body: &[u8]) -> Result<()> {
        loop {
            match clients[0].request("POST", "/api/v1/write", &write::HEADERS, body) {
                Ok(response) if response.status == 429 || response.status >= 500 => {}
                Ok(response) => return response.success("remote write").map(drop),
                Err(_) => clients.rotate_left(1),
            }
            self.progress().outages.failed_writes += 1;
            ensure!(!self.is_stopped.load(Ordering::Relaxed), "writes still fail at the end");
            sleep(PAUSE);
        }
    }

    /// Queries the queriers in turn. A result without a warning must have all scrapes that were acknowledged before the query.
    fn query(&self) -> Result<()> {
        let mut clients = connect(&self.queriers);
        while !self.is_stopped.load(Ordering::Relaxed) {
            sleep(PAUSE);
            clients.rotate_left(1);
            let acknowledged = self.scrapes();
            // The offset covers the jitter of the newest timestamps.
            let Ok(result) = api::query(&mut clients[0], QUERY, now_ms() + 1_000) else { continue };
            let now = Instant::now();
            let progress = &mut *self.progress();
            let outages = &mut progress.outages;
            outages.without_result = outages.without_result.max(now - progress.last_result);
            progress.last_result = now;
            if !result.annotations.is_empty() {
                continue;
            }
            let found = result.result.number().unwrap_or_default();
            ensure!(found >= acknowledged as f64, "a result without a warning has {found} of {acknowledged} scrapes");
            outages.without_complete_result = outages.without_complete_result.max(now - progress.last_complete_result);
            progress.last_complete_result = now;
        }
        Ok(())
    }
}

fn connect(addresses: &[String]) -> Vec<Client> {
    addresses.iter().map(|address| Client::new(address, CLIENT_TIMEOUT)).collect()
}
